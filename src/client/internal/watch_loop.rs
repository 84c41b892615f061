//! The loop that resumes a watch, for the client, `quorate watch`, outputs and migrations.
//!
//! A watch is one stream after another. Each stream begins after the last zookie that has arrived, at any node, so no change is
//! lost or repeated. A node that is cut off from its cluster ends its streams by itself.

use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use quorate_convert::history_hash;
use quorate_core::model::Backoff;
use quorate_wire::authzed::v1::{WatchRequest, WatchResponse};
use quorate_wire::metadata;
use tokio::time::{Instant, sleep};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Status, Streaming};

use super::call_error::CallError;
use super::failover::{MAX_TIMEOUT, ServingNode};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), MAX_PAUSE);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// A stream that has lasted this long was no failed attempt: a proxy may end each stream before its first checkpoint.
const MIN_SERVED: Duration = Duration::from_secs(1);

/// What happens next in a watch.
#[derive(Debug)]
pub enum WatchEvent {
    /// A node has accepted a stream.
    Opened,
    /// A message of the current stream.
    Message(WatchResponse),
    /// A stream has ended, or no node has accepted one. The watch resumes.
    Interrupted(CallError),
    /// The watch should end. If it is read further, it tries again from the same zookie.
    Failed(WatchError),
}

/// Why a stream or a watch has ended.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    /// The error of a node or of the connection.
    #[error(transparent)]
    Call(#[from] CallError),
    /// No other stream can continue a snapshot.
    #[error("the existing relationships broke off: discard them, and begin a new watch")]
    BrokenSnapshot,
    /// Further streams would probably time out too.
    #[error(
        "the watch has timed out twice without a message; the next change may be too large for this link: begin a new \
         watch with the existing relationships, which arrive in small parts"
    )]
    ChangeTooLarge,
}

impl From<WatchError> for CallError {
    fn from(error: WatchError) -> Self {
        match error {
            WatchError::Call(error) => error,
            WatchError::BrokenSnapshot => Self::in_stream(Status::aborted(error.to_string())),
            WatchError::ChangeTooLarge => Self::in_stream(Status::deadline_exceeded(error.to_string())),
        }
    }
}

/// The events of a watch, without an end. No event is lost if a future of the stream is dropped.
pub type WatchEvents = BoxStream<'static, WatchEvent>;

/// One call of `Watch`.
pub struct WatchAttempt {
    /// Has the zookie after which this stream begins.
    pub request: WatchRequest,
    /// To be sent beside the client's own metadata.
    pub metadata: MetadataMap,
    /// The time that is left for a node to accept the stream.
    pub timeout: Duration,
}

/// A call of `Watch` that a node has accepted.
pub struct OpenWatch {
    /// Ends with an error.
    pub(crate) messages: BoxStream<'static, Result<WatchResponse, WatchError>>,
    pub(crate) node: ServingNode,
}

impl OpenWatch {
    /// The stream of `node`, on a connection that notices by itself when the node is frozen.
    pub fn new(responses: Streaming<WatchResponse>, node: ServingNode) -> Self {
        Self { messages: responses.map(|response| Ok(response.map_err(CallError::in_stream)?)).boxed(), node }
    }
}

/// Where a watch begins, and how long it keeps trying.
pub struct WatchOptions {
    /// Without a start cursor, the watch begins with a snapshot.
    pub request: WatchRequest,
    /// The hash that came with the start cursor, or empty.
    pub history_hash: AsciiMetadataValue,
    /// The watch fails once no node has served it for this long.
    pub patience: Duration,
}

impl WatchOptions {
    /// A watch without a known hash, which keeps trying for as long as its errors are transient.
    pub fn new(request: WatchRequest) -> Self {
        Self { request, history_hash: AsciiMetadataValue::from_static(""), patience: MAX_TIMEOUT }
    }
}

type Opener = Box<dyn Fn(WatchAttempt) -> BoxFuture<'static, Result<OpenWatch, CallError>> + Send>;

/// Runs a watch, whose streams `open` begins.
pub fn resuming_watch(
    options: WatchOptions,
    open: impl Fn(WatchAttempt) -> BoxFuture<'static, Result<OpenWatch, CallError>> + Send + 'static,
) -> WatchEvents {
    let watch = ResumingWatch {
        options,
        open: Box::new(open),
        stream: None,
        is_in_snapshot: false,
        deadline: None,
        backoff: BACKOFF,
        pause: Duration::ZERO,
    };
    futures::stream::unfold(watch, |mut watch| async move { Some((watch.next_event().await, watch)) }).boxed()
}

struct ResumingWatch {
    /// The start cursor and the hash are those of the last message that had a zookie.
    options: WatchOptions,
    open: Opener,
    /// The current stream, and when it was accepted.
    stream: Option<(OpenWatch, Instant)>,
    /// Whether a part of the snapshot has arrived, and its end has not.
    is_in_snapshot: bool,
    /// The end of the patience; `None` unless the last attempt has failed.
    deadline: Option<Instant>,
    backoff: Backoff,
    /// The pause before the next stream.
    pause: Duration,
}

impl ResumingWatch {
    async fn next_event(&mut self) -> WatchEvent {
        let Some((mut stream, opened)) = self.stream.take() else { return self.open().await };
        let ended = || Err(CallError::in_stream(Status::unavailable("the node has ended the watch")).into());
        let error = match stream.messages.next().await.unwrap_or_else(ended) {
            Ok(message) => {
                self.stream = Some((stream, opened));
                self.advance(&message);
                return WatchEvent::Message(message);
            }
            Err(WatchError::Call(error)) => error,
            Err(error) => return self.fail(error),
        };
        let has_served = opened.elapsed() >= MIN_SERVED;
        if has_served {
            self.reset_patience();
        }
        // Such a node would hold the next stream until its deadline.
        if error.is_of_unavailable_node() {
            stream.node.pass_over(error.message());
        } else if !has_served && may_resume(&error) {
            stream.node.pass_over("it has ended a watch at once");
        }
        self.interrupt(error)
    }

    async fn open(&mut self) -> WatchEvent {
        if !self.pause.is_zero() {
            sleep(self.pause).await;
        }
        if self.is_in_snapshot {
            return self.fail(WatchError::BrokenSnapshot);
        }
        let mut metadata = MetadataMap::new();
        metadata.insert(metadata::WATCH_HISTORY_HASH, self.options.history_hash.clone());
        if self.options.request.optional_start_cursor.is_none() {
            metadata.insert(metadata::WATCH_SNAPSHOT, AsciiMetadataValue::from_static("true"));
        }
        let deadline = *self.deadline.get_or_insert(Instant::now() + self.options.patience);
        let timeout = deadline.saturating_duration_since(Instant::now());
        let opening = (self.open)(WatchAttempt { request: self.options.request.clone(), metadata, timeout });
        match opening.await {
            Ok(stream) => {
                self.stream = Some((stream, Instant::now()));
                WatchEvent::Opened
            }
            Err(error) => self.interrupt(error),
        }
    }

    /// Moves the position past a message.
    fn advance(&mut self, message: &WatchResponse) {
        self.reset_patience();
        let WatchOptions { request, history_hash: hash, .. } = &mut self.options;
        if message.changes_through.as_ref().is_some_and(|zookie| !zookie.token.is_empty()) {
            request.optional_start_cursor.clone_from(&message.changes_through);
            let given = history_hash(message).and_then(|hash| hash.parse().ok());
            *hash = given.unwrap_or_else(|| AsciiMetadataValue::from_static(""));
        }
        self.is_in_snapshot = request.optional_start_cursor.is_none();
    }

    fn interrupt(&mut self, error: CallError) -> WatchEvent {
        self.pause = self.backoff.next_pause();
        let is_late = self.deadline.is_some_and(|deadline| Instant::now() + self.pause >= deadline);
        if is_late || !may_resume(&error) { self.fail(error.into()) } else { WatchEvent::Interrupted(error) }
    }

    fn fail(&mut self, error: WatchError) -> WatchEvent {
        self.reset_patience();
        // A loop that ignores errors must not spin.
        self.pause = MAX_PAUSE;
        WatchEvent::Failed(error)
    }

    fn reset_patience(&mut self) {
        self.deadline = None;
        self.backoff.reset();
    }
}

fn may_resume(error: &CallError) -> bool {
    error.is_transient() || error.is_unexplained()
}
