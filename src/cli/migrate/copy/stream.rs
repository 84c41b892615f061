//! Reads the primary's one ordered stream, and puts the messages of each log entry together. After an interruption, the stream
//! continues after the last whole entry, at whichever node serves it.

use std::sync::Arc;
use std::time::Duration;

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, begun};
use quorate_convert::Zookie;
use quorate_wire::authzed::v1::RelationshipUpdate;
use quorate_wire::quorate::v1::watch_store_response::Change;
use quorate_wire::quorate::v1::{CopiedSchema, CopiedSuspensions, CopyPosition, WatchStoreRequest, WatchStoreResponse};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Status, Streaming};

use crate::retry_budget::RetryBudget;
use crate::source::Source;

/// The entries, and their relationships, that are read ahead. What has arrived during one step of the copy is its next step.
const ENTRIES_AHEAD: usize = 20_000;
const UPDATES_AHEAD: u32 = 100_000;
/// The primary sends a message twice a second.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

/// What one log entry of the primary has changed in the store; or several consecutive entries, or the state at the start.
#[derive(Debug, Default)]
pub(crate) struct StoreChange {
    /// The state after the change.
    pub(crate) position: CopyPosition,
    /// The index of that state.
    pub(crate) index: u64,
    /// The relations on which no answer from that state may depend.
    pub(crate) gate: Vec<String>,
    pub(crate) updates: Vec<RelationshipUpdate>,
    pub(crate) metadata_json: String,
    pub(crate) schema: Option<CopiedSchema>,
    pub(crate) suspensions: Vec<CopiedSuspensions>,
    pub(crate) has_new_floors: bool,
    /// Whether the primary has itself exceeded a maximum silence; `None` if it has not said so here.
    pub(crate) is_silent: Option<bool>,
}

/// The log index of a position; 0 if it has none.
pub(crate) fn index_of(zookie: &str) -> u64 {
    Zookie::decode(zookie).map_or(0, |zookie| zookie.revision.index())
}

/// One connection's stream.
pub(crate) struct OpenStream(Streaming<WatchStoreResponse>);

impl OpenStream {
    pub(crate) async fn open(primary: &Connection, request: &WatchStoreRequest) -> Result<Self, CallError> {
        primary.read(async |node| begun(node.stores().watch_store(request.clone())).await).await.map(Self)
    }

    pub(crate) async fn next(&mut self) -> Result<StoreChange, CallError> {
        let broken = |what: &str| CallError::in_stream(Status::unavailable(what));
        let mut change = StoreChange::default();
        loop {
            let message = tokio::time::timeout(IDLE_TIMEOUT, self.0.message()).await;
            let message =
                message.map_err(|_| broken("the primary's stream is silent"))?.map_err(CallError::in_stream)?;
            let message = message.ok_or_else(|| broken("the primary has ended its stream"))?;
            match message.change {
                Some(Change::Relationships(part)) => {
                    change.updates.extend(part.updates);
                    change.metadata_json = part.metadata_json;
                }
                Some(Change::Schema(schema)) => change.schema = Some(schema),
                Some(Change::Suspensions(page)) => change.suspensions.push(page),
                Some(Change::FloorsVersion(_)) => change.has_new_floors = true,
                Some(Change::Progress(progress)) => change.is_silent = Some(progress.is_silent),
                None => {
                    const UNKNOWN: &str =
                        "the primary has sent a change that this version does not know; upgrade `quorate`";
                    return Err(CallError::in_stream(Status::failed_precondition(UNKNOWN)));
                }
            }
            if !message.has_more {
                let position = message.position.unwrap_or_default();
                return Ok(StoreChange { index: index_of(&position.zookie), position, gate: message.gate, ..change });
            }
        }
    }
}

type Queued = Result<(StoreChange, OwnedSemaphorePermit), CallError>;

/// The changes of a primary, read ahead by a task. Dropping it ends the stream.
pub(crate) struct StoreStream {
    changes: mpsc::Receiver<Queued>,
    /// The item that has ended a batch.
    pending: Option<Queued>,
    _ends: DropGuard,
}

impl StoreStream {
    /// Ends with an error if the primary fails for longer than `patience`.
    pub(crate) fn open(source: &Source, mut request: WatchStoreRequest, patience: Duration) -> Self {
        let (sender, changes) = mpsc::channel(ENTRIES_AHEAD);
        let (primary, ended) = (source.streams(), CancellationToken::new());
        let guard = ended.clone().drop_guard();
        tokio::spawn(ended.run_until_cancelled_owned(async move {
            let (mut budget, room) = (RetryBudget::new(patience), Arc::new(Semaphore::new(UPDATES_AHEAD as usize)));
            loop {
                let error = read(&primary, &mut request, &mut budget, &room, &sender).await;
                if let Err(error) = budget.count(error) {
                    // Nobody may be listening any more.
                    let _ = sender.send(Err(error)).await;
                    return;
                }
                tokio::time::sleep(RECONNECT_PAUSE).await;
            }
        }));
        Self { changes, pending: None, _ends: guard }
    }

    pub(crate) async fn next(&mut self) -> Result<StoreChange, CallError> {
        let next = match self.pending.take() {
            Some(pending) => pending,
            None => self.changes.recv().await.expect("the task ends only after an error"),
        };
        next.map(|(change, _)| change)
    }

    /// The next change, if it has arrived and is wanted.
    pub(crate) fn next_if(&mut self, is_wanted: impl FnOnce(&StoreChange) -> bool) -> Option<StoreChange> {
        self.pending = self.pending.take().or_else(|| self.changes.try_recv().ok());
        let next = self.pending.take_if(|next| next.as_ref().is_ok_and(|(change, _)| is_wanted(change)))?;
        next.ok().map(|(change, _)| change)
    }
}

/// Passes on the changes of one connection, and moves `request` along. Returns why that has ended.
async fn read(
    primary: &Connection,
    request: &mut WatchStoreRequest,
    budget: &mut RetryBudget,
    room: &Arc<Semaphore>,
    sender: &mpsc::Sender<Queued>,
) -> CallError {
    let mut stream = match OpenStream::open(primary, request).await {
        Ok(stream) => stream,
        Err(error) => return error,
    };
    loop {
        let change = match stream.next().await {
            Ok(change) => change,
            Err(error) => return error,
        };
        budget.reset();
        (request.after, request.with_state) = (Some(change.position.clone()), false);
        let size = u32::try_from(change.updates.len()).map_or(UPDATES_AHEAD, |size| size.min(UPDATES_AHEAD));
        let permit = Arc::clone(room).acquire_many_owned(size).await.expect("nobody closes it");
        // Without a reader, the task is about to be cancelled.
        let _ = sender.send(Ok((change, permit))).await;
    }
}
