//! The request and the results of [`Client::watch`]: every change of relationships, once and in order.
//!
//! A watch is one stream after another. Each stream begins after the last zookie that the application has received, at any node.
//!
//! A node that is frozen or cut off from its cluster keeps its streams open, and looks like a cluster without changes. So the watch
//! probes the node of a quiet stream. Behind a load balancer, those probes reach other nodes. So the watch also asks for the
//! cluster's zookie whenever its node repeats a checkpoint, and leaves a node that is behind.

use std::fmt;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_convert::history_hash;
use quorate_core::model::Backoff;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::watch_service_client::WatchServiceClient;
use quorate_wire::authzed::v1::{RelationshipUpdate, WatchKind, WatchRequest, WatchResponse, ZedToken};
use quorate_wire::metadata;
use quorate_wire::quorate::v1::GetFloorsRequest;
use quorate_wire::quorate::v1::consistency_service_client::ConsistencyServiceClient;
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Status, Streaming};

use crate::client::{Client, MAX_RESPONSE_BYTES};
use crate::error::{Error, ErrorKind};
use crate::internal::{Attempt, CallError, CallKind, DEFAULT_TIMEOUT, Health, MAX_SILENCE, MAX_TIMEOUT, NodeChannel};
use crate::nodes::ServingNode;
use crate::relationships::Relationship;

const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// A stream that has lasted this long was no failed attempt: a proxy may end each stream before its first checkpoint.
const MIN_SERVED: Duration = Duration::from_secs(1);
/// How long a stream may be quiet before each probe of its node, and how long the probe may take.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// A node repeats its checkpoint every 20 seconds. After this many probes without one, the stream itself is dead.
const MAX_PROBES: usize = 9;
/// After this many streams in a row have timed out without a message, the next change is probably too large for the link.
const MAX_FRUITLESS_STREAMS: usize = 2;

/// The request of [`Client::watch`]: where the watch begins, and what it is about.
#[derive(Debug, Clone)]
pub struct Watch {
    start: Start,
    types: Vec<String>,
}

#[derive(Debug, Clone)]
enum Start {
    Existing,
    After(String),
    Now,
}

impl Watch {
    /// Begins with all existing relationships, as touches. These changes have no zookie; a checkpoint after them has the first.
    #[must_use]
    pub fn existing() -> Self {
        Self { start: Start::Existing, types: Vec::new() }
    }

    /// Begins after the state of a zookie, such as that of a [`Change`] or of a write.
    #[must_use]
    pub fn after(zookie: impl Into<String>) -> Self {
        Self { start: Start::After(zookie.into()), types: Vec::new() }
    }

    /// Begins with a checkpoint of the state in which [`Client::watch`] was called.
    #[must_use]
    pub fn from_now() -> Self {
        Self { start: Start::Now, types: Vec::new() }
    }

    /// Only the relationships whose resources have one of these types. Without any, all relationships.
    #[must_use]
    pub fn types(mut self, types: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.types.extend(types.into_iter().map(Into::into));
        self
    }
}

/// One transaction, a part of the existing relationships, or a checkpoint without updates.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Change {
    /// What has changed.
    pub updates: Vec<Update>,
    /// Where to [resume](Watch::after) after this change. `None` for a part of the existing relationships.
    pub zookie: Option<String>,
}

/// The change of one relationship.
#[derive(Debug, Clone, PartialEq)]
pub enum Update {
    /// The relationship exists now, with this caveat and this expiration.
    Touch(Relationship),
    /// The relationship no longer exists.
    Delete(Relationship),
}

/// A running watch. Dropping it ends the watch.
pub struct Changes(BoxStream<'static, Result<Change, Error>>);

impl Changes {
    /// Waits for the next change, and resumes at any node after a failure. No change is lost if the future is dropped, as in
    /// `tokio::select!`.
    ///
    /// # Errors
    /// After each of these errors, the next call tries again from the same zookie:
    /// - No node has served the watch within the [time limit](crate::ClientBuilder::wait_timeout).
    /// - A node refuses the watch, for example because the cluster no longer has the history after the zookie.
    /// - Two streams in a row have timed out without a message, as they do if a change is too large for a slow link.
    ///
    /// If the existing relationships break off, every call fails with the [code](Error::code) [`Code::Aborted`]: discard them, and
    /// begin a new watch.
    pub async fn next(&mut self) -> Result<Change, Error> {
        self.0.next().await.expect("the stream of a watch has no end")
    }

    /// The results of [`Self::next`] as a `Stream`. The stream never ends, also not after an error.
    ///
    /// ```no_run
    /// use futures::TryStreamExt as _;
    /// use quorate_client::watches::Watch;
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let mut changes = client.watch(&Watch::from_now()).await?.into_stream();
    /// while let Some(change) = changes.try_next().await? {
    ///     println!("{:?}", change.updates);
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn into_stream(self) -> BoxStream<'static, Result<Change, Error>> {
        self.0
    }
}

impl fmt::Debug for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}

impl Client {
    /// Begins a watch. It reports relationships only, and no suspensions.
    ///
    /// ```no_run
    /// use std::collections::HashMap;
    ///
    /// use quorate_client::watches::{Update, Watch};
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let mut copy = HashMap::new();
    /// let mut changes = client.watch(&Watch::existing()).await?;
    /// loop {
    ///     for update in changes.next().await?.updates {
    ///         match update {
    ///             Update::Touch(relationship) => copy.insert(relationship.key(), relationship),
    ///             Update::Delete(relationship) => copy.remove(&relationship.key()),
    ///         };
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the zookie or a type is empty, or for [`Watch::from_now`] if no node answers. [`Changes::next`] reports all else.
    pub async fn watch(&self, watch: &Watch) -> Result<Changes, Error> {
        if watch.types.iter().any(String::is_empty) || matches!(&watch.start, Start::After(it) if it.is_empty()) {
            return Err(Error::new(ErrorKind::InvalidInput, "the watch has an empty zookie or type"));
        }
        let (after, checkpoint) = match &watch.start {
            Start::Existing => (None, None),
            Start::After(zookie) => (Some(zookie.clone()), None),
            // Without a zookie, a watch that broke before its first message would resume with a gap.
            Start::Now => {
                let zookie = Some(self.current_zookie().await?);
                (zookie.clone(), Some(Ok(Change { updates: Vec::new(), zookie })))
            }
        };
        let follower = Follower {
            client: self.clone(),
            types: watch.types.clone(),
            after,
            history_hash: AsciiMetadataValue::from_static(""),
            is_in_snapshot: false,
            fruitless_streams: 0,
            stream: None,
        };
        // The stream keeps the future of an unfinished `next`.
        let changes = futures::stream::unfold((follower, false), |(mut follower, has_failed)| async move {
            // A loop that ignores errors must not spin.
            if has_failed {
                sleep(MAX_PAUSE).await;
            }
            let change = follower.next_change().await;
            let has_failed = change.is_err();
            Some((change, (follower, has_failed)))
        });
        Ok(Changes(futures::stream::iter(checkpoint).chain(changes).boxed()))
    }

    async fn current_zookie(&self) -> Result<String, Error> {
        let send = |channel: NodeChannel| async move {
            ConsistencyServiceClient::new(channel).get_floors(GetFloorsRequest {}).await
        };
        let zookie = self.read(&[], send).await?.read_at.map(|zookie| zookie.token);
        zookie.ok_or_else(|| Error::new(ErrorKind::Internal, "the answer has no zookie"))
    }
}

/// The position of a watch, and its current stream.
struct Follower {
    client: Client,
    types: Vec<String>,
    /// `None` until all existing relationships have arrived.
    after: Option<String>,
    history_hash: AsciiMetadataValue,
    /// Whether the application has a part of the existing relationships. No other stream can continue those.
    is_in_snapshot: bool,
    /// How many streams in a row have timed out without a message, although the cluster had a change for them.
    fruitless_streams: usize,
    stream: Option<OpenStream>,
}

impl Follower {
    async fn next_change(&mut self) -> Result<Change, Error> {
        let patience = self.client.wait_timeout;
        let (mut deadline, mut backoff) = (Instant::now() + patience, Backoff::new(FIRST_PAUSE, MAX_PAUSE));
        loop {
            let error = match self.stream.take() {
                Some(mut stream) => match stream.receive().await {
                    Ok(response) => {
                        (self.stream, self.fruitless_streams) = (Some(stream), 0);
                        return Ok(self.advance(response));
                    }
                    Err(error) => {
                        let (lasted, is_fruitless) =
                            (stream.opened.elapsed(), stream.has_timed_out && !stream.has_delivered);
                        drop(stream.responses);
                        let is_fruitless =
                            is_fruitless && has_missed_a_change(&stream.client, self.after.as_deref()).await;
                        self.count_fruitless(is_fruitless)?;
                        if lasted >= MIN_SERVED {
                            deadline = Instant::now() + patience;
                            backoff.reset();
                        } else if may_resume(&error) {
                            stream.node.pass_over("it has ended a watch at once");
                        }
                        error
                    }
                },
                None if self.is_in_snapshot => {
                    let message = "the existing relationships broke off: discard them, and begin a new watch";
                    return Err(Error::new(ErrorKind::Unavailable, message).with_code(Code::Aborted));
                }
                None => match self.open(deadline).await {
                    Ok(stream) => {
                        self.stream = Some(stream);
                        continue;
                    }
                    Err(error) => error,
                },
            };
            let pause = backoff.next_pause();
            if !may_resume(&error) || Instant::now() + pause >= deadline {
                return Err(Error::from_call(error));
            }
            tracing::info!(cause = %error, "a watch is interrupted");
            sleep(pause).await;
        }
    }

    /// Counts a stream that has ended. Fails if further streams would probably time out too.
    fn count_fruitless(&mut self, is_fruitless: bool) -> Result<(), Error> {
        self.fruitless_streams = if is_fruitless { self.fruitless_streams + 1 } else { 0 };
        if self.fruitless_streams < MAX_FRUITLESS_STREAMS {
            return Ok(());
        }
        self.fruitless_streams = 0;
        let message = "the watch has timed out twice without a message; the next change may be too large for this link: \
                       begin a new watch with the existing relationships, which arrive in small parts";
        Err(Error::new(ErrorKind::Unavailable, message).with_code(Code::DeadlineExceeded))
    }

    fn open(&self, deadline: Instant) -> impl Future<Output = Result<OpenStream, CallError>> + use<> {
        let request = WatchRequest {
            optional_object_types: self.types.clone(),
            optional_start_cursor: self.after.clone().map(|token| ZedToken { token }),
            optional_update_kinds: vec![
                WatchKind::IncludeRelationshipUpdates.into(),
                WatchKind::IncludeCheckpoints.into(),
            ],
            ..Default::default()
        };
        let mut metadata = self.client.metadata.clone();
        metadata.insert(metadata::WATCH_HISTORY_HASH, self.history_hash.clone());
        if self.after.is_none() {
            metadata.insert(metadata::WATCH_SNAPSHOT, AsciiMetadataValue::from_static("true"));
        }
        // The question for the cluster's zookie must end before the next checkpoint, whatever timeout the application has chosen.
        let (client, checkpoint) = (self.client.with_timeout(DEFAULT_TIMEOUT), self.after.clone());
        async move {
            let send = |attempt: Attempt| {
                // The time limit is for the beginning of the stream, and must not end it.
                let channel = Attempt { timeout: MAX_TIMEOUT, ..attempt }.channel(metadata.clone());
                let mut node = WatchServiceClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
                let request = request.clone();
                async move { node.watch(request).await }
            };
            let limit = DEFAULT_TIMEOUT.min(deadline.saturating_duration_since(Instant::now()));
            let responses = client.nodes.call(CallKind::Read, limit, send).await?.into_inner();
            Ok(OpenStream {
                responses,
                node: client.nodes.serving(),
                client,
                opened: Instant::now(),
                checkpoint,
                is_checkpoint_repeated: false,
                has_delivered: false,
                has_timed_out: false,
            })
        }
    }

    /// Moves the position past a response.
    fn advance(&mut self, response: WatchResponse) -> Change {
        let zookie = response.changes_through.as_ref().map(|zookie| zookie.token.clone());
        if zookie.is_some() {
            self.after.clone_from(&zookie);
            let hash = history_hash(&response).and_then(|hash| hash.parse().ok());
            self.history_hash = hash.unwrap_or_else(|| AsciiMetadataValue::from_static(""));
        }
        self.is_in_snapshot = self.after.is_none();
        Change { updates: response.updates.into_iter().map(to_update).collect(), zookie }
    }
}

fn to_update(update: RelationshipUpdate) -> Update {
    let is_deleted = update.operation() == Operation::Delete;
    let relationship = Relationship(update.relationship.unwrap_or_default());
    if is_deleted { Update::Delete(relationship) } else { Update::Touch(relationship) }
}

fn may_resume(error: &CallError) -> bool {
    error.is_transient() || error.is_unexplained()
}

/// One call of `Watch` that a node has accepted.
struct OpenStream {
    responses: Streaming<WatchResponse>,
    node: ServingNode,
    /// Asks for the cluster's zookie.
    client: Client,
    opened: Instant,
    /// The zookie of the last checkpoint; at first, the zookie after which the stream began.
    checkpoint: Option<String>,
    /// Whether the last message only repeated that zookie. The checkpoint after a transaction has the transaction's zookie, and is
    /// no repetition.
    is_checkpoint_repeated: bool,
    has_delivered: bool,
    has_timed_out: bool,
}

impl OpenStream {
    async fn receive(&mut self) -> Result<WatchResponse, CallError> {
        let repeated = self.checkpoint.as_deref().filter(|_| self.is_checkpoint_repeated);
        let status = tokio::select! {
            biased;
            response = self.responses.message() => match response {
                Ok(Some(response)) => {
                    self.note(&response);
                    return Ok(response);
                }
                Ok(None) => Status::unavailable("the node has ended the watch"),
                Err(status) => status,
            },
            fault = wait_for_fault(&self.node) => {
                self.node.pass_over(fault.cause());
                self.has_timed_out = fault != NodeFault::NotServing;
                Status::unavailable(fault.cause())
            }
            // The next stream begins where the cluster's zookie came from, so no node needs to be passed over.
            () = wait_for_lag(&self.client, repeated) => Status::unavailable("the node of the watch is behind its cluster"),
        };
        Err(CallError::in_stream(status))
    }

    fn note(&mut self, response: &WatchResponse) {
        (self.has_delivered, self.is_checkpoint_repeated) = (true, false);
        if response.is_checkpoint {
            let zookie = response.changes_through.as_ref().map(|zookie| zookie.token.clone());
            self.is_checkpoint_repeated = zookie == self.checkpoint;
            self.checkpoint = zookie;
        }
    }
}

/// Why the node of a quiet stream is left.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NodeFault {
    NotServing,
    Silent,
    NoCheckpoints,
}

impl NodeFault {
    fn cause(self) -> &'static str {
        match self {
            Self::NotServing => "the node of the watch is unreachable, or not ready",
            Self::Silent => "the node of the watch is silent",
            Self::NoCheckpoints => "the watch gets no checkpoints",
        }
    }
}

async fn wait_for_fault(node: &ServingNode) -> NodeFault {
    for _ in 0..MAX_PROBES {
        sleep(PROBE_INTERVAL).await;
        match timeout(PROBE_INTERVAL, node.health()).await {
            Ok(Health::Serving) => {}
            Ok(Health::NotServing | Health::Unreachable) => return NodeFault::NotServing,
            Err(_) => return NodeFault::Silent,
        }
    }
    NodeFault::NoCheckpoints
}

/// Whether the cluster has a state after `zookie`. The cluster's zookie is fully consistent, so if it differs, it is newer. False
/// without an answer.
async fn is_behind(client: &Client, zookie: Option<&str>) -> bool {
    client.current_zookie().await.is_ok_and(|newest| Some(newest.as_str()) != zookie)
}

/// Whether a stream that has timed out had anything to deliver. The stream of a frozen node times out in a quiet cluster too.
async fn has_missed_a_change(client: &Client, after: Option<&str>) -> bool {
    // On the stream's connection, the answer would wait behind a large change. After this time, a silent connection is replaced.
    sleep(MAX_SILENCE).await;
    is_behind(client, after).await
}

/// Returns only if the cluster is beyond the `repeated` checkpoint. Without an answer, the stream stays: reopening it would need a
/// quorum.
async fn wait_for_lag(client: &Client, repeated: Option<&str>) {
    if repeated.is_some() && is_behind(client, repeated).await {
        return;
    }
    std::future::pending().await
}
