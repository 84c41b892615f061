//! Serves watches: streams the changes of a store, transaction by transaction, in the order of the log, on any node.
//!
//! Invariants: a transaction is sent whole or not at all; between the start and the last token, none is sent twice and
//! none is missing; the token of a message says that everything up to it was sent. A waiting watcher only costs a task.
//! A watcher that reads nothing keeps its position but no data, and gets an error after a while.
//!
//! What a watcher has read is charged to the memory for unread answers. A watcher that gets no memory for a transaction drops the
//! transaction, waits for its reader and then for memory, and reads the transaction again.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_consistency::{ChangeSource, Changes, Requirement, ViewSource, Zookie, ZookieError, ZookieOrigin};
use quorate_core::engine::CancelToken;
use quorate_core::model::{
    Error, ErrorCode, Lineage, Revision, StoreId, Tuple, TupleFilter, TupleKey, TupleUpdate, TypeName, UpdateKind,
    WriteRecord, limits,
};
use quorate_core::mutant::Mutant;
use quorate_runtime::sharing::{Client, UnreadBytes};
use quorate_storage::store::{ChangeRecord, ReadView, history_hashes};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::Call;
use crate::answer_bytes::StreamItem;
use crate::backend::Backend;
use crate::consistency::lost;
use crate::overload::EvaluationPool;
use crate::stale_streams::until_stale;
use crate::stores::require_live;
use crate::stream_sender::{FREE_BYTES, StreamError, StreamReceiver, StreamSender};
use crate::tuples::validation;

/// Messages that wait for the reader.
const MESSAGES_AHEAD: usize = 16;
/// Transactions read from the changelog at once.
const TRANSACTIONS_AT_ONCE: usize = 128;
/// The same while memory is short, when most of a larger read would be dropped.
const TRANSACTIONS_WITHOUT_MEMORY: usize = 8;
/// A batch of transactions ends at this much memory.
const BATCH_BYTES: usize = 256 << 10;
/// A watch with more unread changes reads no further until its reader has taken them.
const MAX_BACKLOG_BYTES: usize = 4 * BATCH_BYTES;
/// Tuples in one message of a snapshot.
const TUPLES_AT_ONCE: usize = 500;
/// Rows that are read at once for it, whether they match or not.
const ROWS_AT_ONCE: usize = if cfg!(test) { 700 } else { 50_000 };
/// Shortest interval between two checkpoints.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// After this long without changes, the last checkpoint is repeated, since proxies end silent streams.
const LONGEST_SILENCE: Duration = if cfg!(test) { Duration::from_millis(200) } else { Duration::from_secs(20) };

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watch {
    pub start: WatchStart,
    /// Only tuples of these resource types; empty for all.
    pub object_types: Vec<TypeName>,
    /// Only tuples that also match one of these; empty for all.
    pub filters: Vec<TupleFilter>,
    /// What is sent besides the changes of tuples.
    pub kinds: WatchKinds,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchStart {
    /// With what is written from now on.
    Now,
    /// After the state that the token names.
    After(String),
    /// With all tuples of the latest state, as touches, then what is written after it.
    Snapshot,
}

/// The kinds of event that are wanted besides the changes of tuples, which every watch gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WatchKinds {
    pub schema: bool,
    pub checkpoints: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchEvent {
    /// A part of the snapshot. It has no token: an interrupted snapshot must begin again.
    Snapshot {
        /// Existing tuples, each as a touch.
        updates: Vec<TupleUpdate>,
    },
    /// The changes of one transaction, as far as they were asked for.
    Tuples {
        /// The updates, in the order of the request that wrote them.
        updates: Vec<TupleUpdate>,
        /// The caller's metadata as JSON text; empty for none.
        metadata_json: String,
        /// Its time, key and reason, if it has a record.
        record: Option<WriteRecord>,
        /// The state after the transaction.
        zookie: Zookie,
    },
    Schema {
        /// The time, key and reason of the write, if it has a record.
        record: Option<WriteRecord>,
        /// The first state with the new schema.
        zookie: Zookie,
    },
    /// Everything up to this state was sent.
    Checkpoint { zookie: Zookie },
}

/// The messages of a watch. Ends only with an error, or when it is dropped.
pub type WatchStream = StreamReceiver<WatchEvent>;

/// Streams changes to watchers.
pub struct WatchService {
    backend: Arc<Backend>,
}

impl WatchService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend) }
    }

    /// A hash of the log up to `at`, which this node has applied; 0 if it keeps none. With it, whoever follows the changes
    /// can show later which history it has followed.
    pub fn history_hash(&self, at: Revision) -> Result<u64, Error> {
        Ok(history_hashes::get(self.backend.views()?.key_values(), at)?)
    }

    /// Begins to watch. `RevisionExpired` means that the start is older than the retained history.
    pub fn watch(&self, call: Call, watch: Watch) -> BoxFuture<'_, Result<WatchStream, Error>> {
        Box::pin(async move {
            check_shape(&watch)?;
            let lineage = self.backend.lineage()?;
            let requirement = match &watch.start {
                WatchStart::Now | WatchStart::Snapshot => Requirement::FullyConsistent,
                WatchStart::After(token) => {
                    let zookie = start_zookie(token, call.store)?;
                    Requirement::AtLeastAsFresh(start_revision(zookie, self.backend.views()?.zookie_origin(zookie)?)?)
                }
            };
            let read_context = self.backend.read_context(call, requirement).await?;
            let store = read_context.store;
            let view = Arc::clone(&read_context.view);
            let filters = watch.filters.clone();
            let check_names = move || {
                let ready = read_context.schema()?;
                filters.iter().try_for_each(|filter| ready.schema().check_filter(filter))
            };
            self.backend.pool.run(call.deadline, check_names).await?;
            let changes = self.backend.changes()?;
            let (from, snapshot) = match (&watch.start, requirement) {
                (WatchStart::After(_), Requirement::AtLeastAsFresh(start)) if Mutant::WatchOffByOne.is_on() => {
                    (Revision::new(start.index() + 1), None)
                }
                (WatchStart::After(_), Requirement::AtLeastAsFresh(start)) => (start, None),
                (WatchStart::Snapshot, _) => (view.revision(), Some(view)),
                (WatchStart::Now | WatchStart::After(_), _) => (view.revision(), None),
            };
            // If the start is too old, the call fails at once, and not the stream.
            quorate_consistency::require_complete(self.backend.views()?.key_values(), store, from)?;
            let source = Arc::clone(&changes);
            self.backend.pool.run(call.deadline, move || source.changes(store, from, 1).map(drop)).await?;
            let stream_limits = self.backend.stream_limits(call, "continue after the last token");
            let (sender, events) = StreamSender::new(MESSAGES_AHEAD, stream_limits);
            let watcher = Watcher {
                pool: self.backend.pool.clone(),
                read_timeout: self.backend.limits.request_timeout,
                stopping: self.backend.stopping.clone(),
                changes,
                store,
                lineage,
                wanted: watch,
                views: Arc::clone(self.backend.views()?),
            };
            tokio::spawn(Client::current().serve(async move {
                let ended = tokio::select! {
                    biased;
                    ended = watcher.run(&sender, from, snapshot) => ended,
                    error = until_stale(&*watcher.views, store) => Err(Some(error)),
                };
                sender.end(ended);
            }));
            Ok(events)
        })
    }
}

fn check_shape(watch: &Watch) -> Result<(), Error> {
    let given = watch.object_types.len().max(watch.filters.len());
    let max_filters = limits::WATCH_FILTERS;
    if given > max_filters {
        let message = format!("the watch has {given} filters, but the limit is {max_filters}");
        return Err(Error::new(ErrorCode::InvalidFilter, message));
    }
    watch.filters.iter().try_for_each(validation::check_filter_shape)
}

fn start_zookie(token: &str, store: StoreId) -> Result<Zookie, Error> {
    const OF_ANOTHER: &str = "this token is from another store; start again with a snapshot";
    const MESSAGE: &str = "this is a ZedToken from SpiceDB, which names no state of this cluster; start again with a \
                           snapshot, or without a token";
    let zookie = Zookie::decode(token).map_err(|error| match error {
        ZookieError::OfSpicedb => Error::new(ErrorCode::InvalidZookie, MESSAGE),
        ZookieError::NotAZookie | ZookieError::Damaged | ZookieError::OfShard(_) | ZookieError::NewerVersion(_) => {
            error.into()
        }
    })?;
    if zookie.store == store { Ok(zookie) } else { Err(Error::new(ErrorCode::InvalidZookie, OF_ANOTHER)) }
}

/// Refuses a token of another cluster: continuing after it would miss changes, or send wrong ones.
fn start_revision(zookie: Zookie, zookie_origin: ZookieOrigin) -> Result<Revision, Error> {
    const MESSAGE: &str = "this token is from another cluster; start again with a snapshot";
    match zookie_origin {
        ZookieOrigin::Shared => Ok(zookie.revision),
        ZookieOrigin::Lost { through } => Err(lost(zookie, through)),
        ZookieOrigin::Foreign => Err(Error::new(ErrorCode::ForeignZookie, MESSAGE)),
    }
}

type Events = StreamSender<WatchEvent>;

/// The events of consecutive transactions.
struct Batch {
    events: Vec<Result<WatchEvent, Error>>,
    through: Revision,
    memory: UnreadBytes,
}

struct Watcher {
    pool: EvaluationPool,
    read_timeout: Duration,
    stopping: CancellationToken,
    changes: Arc<dyn ChangeSource>,
    store: StoreId,
    lineage: Lineage,
    wanted: Watch,
    /// Provides the time by which relationships of a snapshot have expired, and whether the store still exists.
    views: Arc<dyn ViewSource>,
}

impl Watcher {
    /// Runs until there is a reason to end.
    async fn run(
        &self,
        events: &Events,
        from: Revision,
        snapshot: Option<Arc<dyn ReadView>>,
    ) -> Result<(), StreamError> {
        if let Some(view) = snapshot {
            self.send_snapshot(events, view).await?;
            // The only token of a snapshot: a client that gets it has the whole snapshot.
            self.send(events, WatchEvent::Checkpoint { zookie: self.zookie(from) }).await?;
        }
        let mut sent = from;
        let mut announced = from;
        let mut ticks = tokio::time::interval(CHECKPOINT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let checkpoints = self.wanted.kinds.checkpoints;
        loop {
            let due = checkpoints && sent > announced;
            tokio::select! {
                biased;
                () = self.stopping.cancelled() => return Err(Some(stopping())),
                ended = events.over() => return Err(ended),
                _ = ticks.tick(), if due => {
                    sent = self.changes.unchanged_through(self.store, sent);
                    announced = sent;
                    self.send(events, WatchEvent::Checkpoint { zookie: self.zookie(sent) }).await?;
                }
                () = tokio::time::sleep(LONGEST_SILENCE), if checkpoints => {
                    self.send(events, WatchEvent::Checkpoint { zookie: self.zookie(sent) }).await?;
                }
                unchanged = self.changes.store_changed_after(self.store, sent) => {
                    // Boxed, so that a waiting watcher stays small.
                    sent = Box::pin(self.send_changes(events, unchanged.map_err(Some)?)).await?;
                }
                // An entry of any store makes a checkpoint due.
                waited = async { self.changes.applied_after(sent).await }, if checkpoints && !due => {
                    waited.map_err(Some)?;
                    sent = Box::pin(self.send_changes(events, sent)).await?;
                }
            }
        }
    }

    async fn read(&self, events: &Events, after: Revision) -> Result<Changes, StreamError> {
        let has_memory = events.no_memory().try_read_ahead(BATCH_BYTES);
        let count = if has_memory { TRANSACTIONS_AT_ONCE } else { TRANSACTIONS_WITHOUT_MEMORY };
        if let Some(known) = self.changes.remembered(self.store, after, count).map_err(Some)? {
            return Ok(known);
        }
        let source = Arc::clone(&self.changes);
        let store = self.store;
        self.step(events, move |_: &CancelToken| source.changes(store, after, count)).await
    }

    async fn unless_stopping<R>(&self, wait: impl Future<Output = Result<R, StreamError>>) -> Result<R, StreamError> {
        tokio::select! {
            biased;
            () = self.stopping.cancelled() => Err(Some(stopping())),
            waited = wait => waited,
        }
    }

    /// Runs a step of the work, as long as it is of use. Every watch at the end of the log takes one at the same time,
    /// so it waits if the queue of evaluations is full.
    async fn step<T, W>(&self, events: &Events, work: W) -> Result<T, StreamError>
    where
        T: Send + 'static,
        W: FnOnce(&CancelToken) -> Result<T, Error> + Send + 'static,
    {
        self.unless_stopping(events.step(&self.pool, self.read_timeout, work)).await
    }

    /// Sends some transactions after `after`, and returns the revision up to which everything was sent.
    async fn send_changes(&self, events: &Events, after: Revision) -> Result<Revision, StreamError> {
        self.unless_stopping(events.await_backlog(MAX_BACKLOG_BYTES)).await?;
        let mut memory = events.no_memory();
        let mut batch = loop {
            match self.batch(self.read(events, after).await?, memory) {
                Ok(batch) => break batch,
                Err(bytes) => memory = self.unless_stopping(events.await_memory(bytes)).await?,
            }
        };
        for event in batch.events {
            let event = event.map_err(Some)?;
            let bytes = event.bytes();
            self.send(events, event).await?;
            batch.memory.resize(batch.memory.amount().saturating_sub(bytes));
        }
        Ok(batch.through)
    }

    /// The events of as many of `changes` as `memory` can grow for. The error is the memory that the first transaction needs.
    fn batch(&self, changes: Changes, memory: UnreadBytes) -> Result<Batch, usize> {
        let mut batch = Batch { events: Vec::new(), through: changes.through, memory };
        let (mut bytes, mut previous) = (0, None);
        for (at, record) in changes.records {
            let events = self.events_of(at, &record);
            let needed = bytes + events.iter().flatten().map(StreamItem::bytes).sum::<usize>();
            let lacking = needed.saturating_sub(batch.memory.amount());
            if bytes >= BATCH_BYTES || !batch.memory.try_read_ahead(lacking) {
                batch.through = previous.ok_or(needed)?;
                break;
            }
            batch.events.extend(events);
            (bytes, previous) = (needed, Some(at));
        }
        batch.memory.resize(bytes);
        Ok(batch)
    }

    fn events_of(&self, at: Revision, change: &ChangeRecord) -> Vec<Result<WatchEvent, Error>> {
        // A refill begins with such a change, and its states may have a grant without its ban.
        let is_complete = |()| quorate_consistency::require_complete(self.views.key_values(), self.store, at);
        if change.schema_changed
            && let Err(error) = require_live(&*self.views, self.store).and_then(is_complete)
        {
            return vec![Err(error)];
        }
        let (mut events, zookie) = (Vec::new(), self.zookie(at));
        let updates = self.wanted_updates(change);
        if !updates.is_empty() {
            let metadata_json = change.metadata_json.clone();
            events.push(Ok(WatchEvent::Tuples { updates, metadata_json, record: change.write_record(), zookie }));
        }
        if change.schema_changed && self.wanted.kinds.schema {
            events.push(Ok(WatchEvent::Schema { record: change.write_record(), zookie }));
        }
        events
    }

    async fn send_snapshot(&self, events: &Events, view: Arc<dyn ReadView>) -> Result<(), StreamError> {
        let filters = match self.wanted.filters.as_slice() {
            [] if self.wanted.object_types.is_empty() => vec![TupleFilter::default()],
            [] => {
                let of_type = |name: &TypeName| TupleFilter { resource_type: Some(name.clone()), ..Default::default() };
                self.wanted.object_types.iter().map(of_type).collect()
            }
            given => given.to_vec(),
        };
        for (position, filter) in filters.iter().enumerate() {
            let mut after = None;
            loop {
                let permit = self.unless_stopping(events.reserve()).await?;
                let max_bytes = if permit.is_memory_short { FREE_BYTES / 4 } else { BATCH_BYTES };
                let view = Arc::clone(&view);
                let filter = filter.clone();
                let page = move |_: &CancelToken| page_of(view.as_ref(), &filter, after.as_ref(), max_bytes);
                let (tuples, next) = self.step(events, page).await?;
                let now = self.views.now();
                // What an earlier filter matches was sent with it.
                let is_new = |Tuple { key, qualifiers }: &Tuple| {
                    !qualifiers.expired(now)
                        && self.is_of_wanted_type(key)
                        && !filters[..position].iter().any(|earlier| earlier.matches_qualified(key, qualifiers))
                };
                let touch = |tuple| TupleUpdate { kind: UpdateKind::Touch, tuple };
                let updates: Vec<TupleUpdate> = tuples.into_iter().filter(is_new).map(touch).collect();
                if !updates.is_empty() {
                    permit.send(WatchEvent::Snapshot { updates });
                }
                after = next;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }

    fn wanted_updates(&self, record: &ChangeRecord) -> Vec<TupleUpdate> {
        let filters = &self.wanted.filters;
        let wanted = |update: &&TupleUpdate| {
            let Tuple { key, qualifiers } = &update.tuple;
            self.is_of_wanted_type(key)
                && (filters.is_empty() || filters.iter().any(|filter| filter.matches_qualified(key, qualifiers)))
        };
        record.updates.iter().filter(wanted).cloned().collect()
    }

    fn is_of_wanted_type(&self, key: &TupleKey) -> bool {
        let types = &self.wanted.object_types;
        types.is_empty() || types.contains(&key.resource.object_type)
    }

    fn zookie(&self, revision: Revision) -> Zookie {
        Zookie { lineage: self.lineage, shard: 0, revision, store: self.store }
    }

    /// Sends an event that takes no memory, or whose batch has the memory.
    async fn send(&self, events: &Events, event: WatchEvent) -> Result<(), StreamError> {
        self.unless_stopping(events.reserve_slot()).await?.send(event);
        Ok(())
    }
}

fn stopping() -> Error {
    const MESSAGE: &str = "this node is stopping; continue at another one, after the last token";
    Error::new(ErrorCode::Unavailable, MESSAGE)
}

/// Some tuples, and the position to continue after; `None` at the end.
fn page_of(
    view: &dyn ReadView,
    filter: &TupleFilter,
    after: Option<&TupleKey>,
    max_bytes: usize,
) -> Result<(Vec<Tuple>, Option<TupleKey>), Error> {
    let mut page: Vec<Tuple> = Vec::new();
    let (mut bytes, mut is_full) = (0, false);
    let passed = view.tuples().scan_some(filter, after, ROWS_AT_ONCE, &mut |row| {
        bytes += row.tuple.text_bytes();
        page.push(row.tuple);
        is_full = page.len() == TUPLES_AT_ONCE || bytes >= max_bytes;
        if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    let full = page.last().filter(|_| is_full);
    let next = full.map(|last| last.key.clone()).or(passed);
    Ok((page, next))
}

#[cfg(test)]
mod tests;
