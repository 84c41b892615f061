//! The main loop of an output (a process that exports the cluster's changes): passes the changes from a watch stream to
//! the *target*, a database, file or webhook, until something fails. Never sends more at once than the target accepts.
//! Also defines the events that a target receives, and measures the target's lag.

use std::collections::BTreeSet;
use std::future::Future;
use std::time::{Duration, Instant};

use quorate_convert::{Zookie, history_hash, text_field};
use quorate_core::model::Revision;
use quorate_wire::authzed::v1::{Relationship, RelationshipUpdate, WatchKind, WatchRequest, WatchResponse, ZedToken};
use tokio_util::sync::CancellationToken;

use super::config::RelationshipSelection;
use super::metrics::Metrics;
use crate::cluster_api::{ChangeStreamError, MessageStream, StoreApi};
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::postgres::OutputPosition;

/// The most changes passed to a target before it must store them.
const MAX_UNSTORED_CHANGES: usize = 5_000;
/// How often the cluster is asked for its newest state.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A stream that is behind the cluster and sends nothing for this long is considered dead.
const STREAM_TIMEOUT: Duration = Duration::from_secs(60);

/// What an attempt needs besides the cluster and the target.
pub(super) struct OutputRun<'r> {
    pub(super) listener: EventListener<'r>,
    pub(super) metrics: &'r Metrics,
    pub(super) stop: &'r CancellationToken,
    /// Stop when the target has everything that the cluster had at the beginning.
    pub(super) once: bool,
}

/// The index in a zookie; zero if the zookie is invalid.
pub(super) fn index(zookie: &str) -> Revision {
    Zookie::decode(zookie).map_or(Revision::ZERO, |zookie| zookie.revision)
}

/// Measures how current a target is, by the cluster's newest state at some moments.
pub(super) struct LagMeter {
    /// The cluster's newest state, and when it was read.
    mark: Option<(Revision, Instant)>,
    /// The last time at which nothing was missing.
    current: Option<Instant>,
    /// When the stream last sent something, and how long the target has been busy since.
    heard: (Instant, Duration),
    ticks: tokio::time::Interval,
}

impl LagMeter {
    pub(super) fn new(poll_interval: Duration) -> Self {
        let mut ticks = tokio::time::interval(poll_interval);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        Self { mark: None, current: None, heard: (Instant::now(), Duration::ZERO), ticks }
    }

    /// Waits until the next poll of the cluster is due; the first is due at once.
    pub(super) async fn tick(&mut self) {
        self.ticks.tick().await;
    }

    /// Reads the cluster's newest state, unless the stream, which is at `at`, has yet to reach the last one.
    pub(super) async fn poll_newest_state<S: StoreApi>(
        &mut self,
        store: &S,
        at: Revision,
    ) -> Result<(), ConnectorError> {
        if self.mark.is_some() {
            let (heard, busy) = self.heard;
            let is_silent = heard.elapsed().saturating_sub(busy) > STREAM_TIMEOUT;
            return if is_silent { Err(ConnectorError::Later("the node does not respond".to_owned())) } else { Ok(()) };
        }
        let asked = Instant::now();
        self.mark = Some((index(&store.newest().await?), asked));
        self.note(at);
        Ok(())
    }

    /// Notes that the stream sent something.
    pub(super) fn note_message(&mut self) {
        self.heard = (Instant::now(), Duration::ZERO);
    }

    /// Notes that the stream has reached `at`.
    pub(super) fn reach(&mut self, at: Revision) {
        self.note_message();
        self.note(at);
    }

    fn note(&mut self, at: Revision) {
        if let Some((_, asked)) = self.mark.take_if(|(newest, _)| *newest <= at) {
            self.current = Some(asked);
        }
    }

    /// Notes that nothing was missing at `moment`.
    fn note_caught_up(&mut self, moment: Instant) {
        self.current = self.current.max(Some(moment));
    }

    /// Notes that the target has stored everything received, and was busy with that since `since`.
    pub(super) fn settled(&mut self, since: Instant, at: Revision, metrics: &Metrics) {
        self.heard.1 += since.elapsed();
        if let Some(current) = self.current {
            metrics.is_current(current);
        }
        metrics.index.set(i64::try_from(at.index()).unwrap_or(i64::MAX));
    }

    /// The last time at which nothing was missing, if it is known.
    pub(super) fn current(&self) -> Option<Instant> {
        self.current
    }

    /// The time since nothing was missing, if it is known.
    pub(super) fn age(&self) -> Option<Duration> {
        self.current.map(|current| current.elapsed())
    }
}

/// Passes everything after the target's position to `target`, until `run.stop`.
pub(super) async fn follow<S: StoreApi, T: Target>(
    store: &S,
    changes: &RelationshipSelection,
    target: &mut T,
    run: &OutputRun<'_>,
) -> Result<(), ConnectorError> {
    run.metrics.is_active();
    let begun = Instant::now();
    let until = if run.once { Some(index(&store.newest().await?)) } else { None };
    let settings = changes.settings();
    let mut reason = match target.reached() {
        None => Some("the target has no position yet".to_owned()),
        Some(reached) if reached.settings != settings => Some("the configuration of the output has changed".to_owned()),
        Some(_) => target.obstacle_to_resuming(),
    };
    let after = target.reached().filter(|_| reason.is_none()).cloned();
    let mut reader = match WatchReader::open(store, changes, after.as_ref()).await {
        Err(ChangeStreamError::Lost(why)) if after.is_some() => {
            reason = Some(why);
            WatchReader::open(store, changes, None).await?
        }
        opened => opened?,
    };
    let mut at = after.filter(|_| reason.is_none()).map(|after| index(&after.zookie)).unwrap_or_default();
    match reason {
        Some(reason) => {
            run.metrics.snapshots.inc();
            (run.listener)(ConnectorEvent::Note(format!("everything is written again: {reason}")));
            target.receive(TargetEvent::SnapshotBegin).await?;
        }
        None => (run.listener)(ConnectorEvent::Following { from: at.to_string() }),
    }
    let mut lag = LagMeter::new(POLL_INTERVAL);
    loop {
        // Progress without changes is stored only from time to time.
        let mut ahead = 0;
        let mut is_due = true;
        tokio::select! {
            biased;
            () = run.stop.cancelled() => return target.settle(&reader.history_hash, lag.age()).await,
            () = lag.tick() => lag.poll_newest_state(store, at).await?,
            event = reader.next() => {
                let event = event?;
                is_due = !matches!(event, TargetEvent::Reached(_)) || until.is_some();
                receive(target, event, &mut at, &mut ahead).await?;
                lag.reach(at);
            }
        }
        // Messages that are already available are included.
        while ahead > 0 && ahead < MAX_UNSTORED_CHANGES {
            let Ok(event) = tokio::time::timeout(Duration::ZERO, reader.next()).await else { break };
            receive(target, event?, &mut at, &mut ahead).await?;
            lag.reach(at);
        }
        let is_done = until.is_some_and(|until| until <= at);
        if is_done {
            lag.note_caught_up(begun);
        }
        if is_due {
            let since = Instant::now();
            target.settle(&reader.history_hash, lag.age()).await?;
            lag.settled(since, at, run.metrics);
            run.metrics.changes.inc_by(ahead as u64);
        }
        if is_done {
            return Ok(());
        }
    }
}

async fn receive<T: Target>(
    target: &mut T,
    event: TargetEvent,
    at: &mut Revision,
    ahead: &mut usize,
) -> Result<(), ConnectorError> {
    match &event {
        TargetEvent::SnapshotBegin => {}
        TargetEvent::SnapshotRows(relationships) => *ahead += relationships.len(),
        TargetEvent::SnapshotEnd(zookie) | TargetEvent::Reached(zookie) => *at = index(zookie),
        TargetEvent::Changed(transaction) => {
            *ahead += transaction.updates.len();
            *at = index(&transaction.zookie);
        }
    }
    target.receive(event).await
}

// The events that a target receives, in order: either all relationships and then the changes, or only the changes
// after a state.

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum TargetEvent {
    /// A snapshot of all relationships follows. The target must remove every relationship that is not in the snapshot.
    SnapshotBegin,
    /// A part of the snapshot.
    SnapshotRows(Vec<Relationship>),
    /// The snapshot is complete. The zookie names its state.
    SnapshotEnd(String),
    Changed(Transaction),
    /// Nothing else changed up to this state.
    Reached(String),
}

/// The relevant changes of one transaction.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Transaction {
    pub(crate) updates: Vec<RelationshipUpdate>,
    /// The metadata from the writer, or the source that wrote it.
    pub(crate) metadata: Option<prost_types::Struct>,
    /// The state after it.
    pub(crate) zookie: String,
}

/// A system that receives events.
pub(crate) trait Target: Send {
    /// The position up to which the target has stored everything.
    fn reached(&self) -> Option<&OutputPosition>;
    /// Why the output must not resume from that position.
    fn obstacle_to_resuming(&self) -> Option<String> {
        None
    }
    /// Passes an event to the target. It may be lost until [`Self::settle`] returns.
    fn receive(&mut self, event: TargetEvent) -> impl Future<Output = Result<(), ConnectorError>> + Send;
    /// Returns when all events and the position are stored. `history_hash` belongs to the last zookie, and `age` is the time
    /// since nothing was missing, if it is known.
    fn settle(
        &mut self,
        history_hash: &str,
        age: Option<Duration>,
    ) -> impl Future<Output = Result<(), ConnectorError>> + Send;
}

/// Reads a watch, and converts it to events for a target.
pub(super) struct WatchReader<M> {
    messages: M,
    without: Vec<String>,
    /// The relations that the sources in `without` own: nobody else writes to them.
    owned: BTreeSet<(String, String)>,
    is_past_snapshot: bool,
    /// The hash of the history up to the last zookie; empty if the cluster keeps none.
    history_hash: String,
}

impl<M: MessageStream<WatchResponse>> WatchReader<M> {
    /// Reads the changes after the state `after`; without it, first all relationships and then the changes.
    pub(super) async fn open<S: StoreApi<Changes = M>>(
        store: &S,
        changes: &RelationshipSelection,
        after: Option<&OutputPosition>,
    ) -> Result<Self, ChangeStreamError> {
        let mut owned = BTreeSet::new();
        if !changes.without.is_empty() && after.is_none() {
            let sources = store.sources().await?;
            let left_out = sources.into_iter().filter(|source| changes.without.contains(&source.name));
            owned.extend(left_out.flat_map(|source| source.relations).map(|it| (it.object_type, it.relation)));
        }
        let kinds = [WatchKind::IncludeRelationshipUpdates, WatchKind::IncludeCheckpoints];
        let request = WatchRequest {
            optional_object_types: Vec::new(),
            optional_start_cursor: after.map(|after| ZedToken { token: after.zookie.clone() }),
            optional_relationship_filters: changes.filters(),
            optional_update_kinds: kinds.into_iter().map(i32::from).collect(),
        };
        let history_hash = after.map(|after| after.history_hash.clone()).unwrap_or_default();
        let messages = store.watch(request, &history_hash).await?;
        Ok(Self { messages, without: changes.without.clone(), owned, is_past_snapshot: after.is_some(), history_hash })
    }

    /// The next event. Nothing is lost if the caller drops the future.
    pub(super) async fn next(&mut self) -> Result<TargetEvent, ChangeStreamError> {
        let message = self.messages.next().await?;
        history_hash(&message).unwrap_or_default().clone_into(&mut self.history_hash);
        let zookie = message.changes_through.unwrap_or_default().token;
        let updates = message.updates;
        let metadata = message.optional_transaction_metadata;
        if self.is_past_snapshot {
            let source = metadata.as_ref().and_then(|metadata| text_field(metadata, "source"));
            let is_left_out = source.is_some_and(|source| self.without.iter().any(|name| name == source));
            return Ok(if updates.is_empty() || is_left_out {
                TargetEvent::Reached(zookie)
            } else {
                TargetEvent::Changed(Transaction { updates, metadata, zookie })
            });
        }
        if message.is_checkpoint {
            self.is_past_snapshot = true;
            return Ok(TargetEvent::SnapshotEnd(zookie));
        }
        let is_owned = |relationship: &Relationship| {
            let object_type = relationship.resource.as_ref().map(|object| object.object_type.clone());
            self.owned.contains(&(object_type.unwrap_or_default(), relationship.relation.clone()))
        };
        let rows = updates.into_iter().filter_map(|update| update.relationship);
        Ok(TargetEvent::SnapshotRows(rows.filter(|relationship| !is_owned(relationship)).collect()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use quorate_wire::authzed::v1::ObjectReference;

    use super::*;

    struct Said(VecDeque<WatchResponse>);

    impl MessageStream<WatchResponse> for Said {
        async fn next(&mut self) -> Result<WatchResponse, ChangeStreamError> {
            self.0.pop_front().ok_or_else(|| ChangeStreamError::Lost("it is over".to_owned()))
        }
    }

    fn message(relation: &str, source: &str, zookie: &str) -> WatchResponse {
        let resource = Some(ObjectReference { object_type: "document".to_owned(), object_id: "1".to_owned() });
        let relationship = Relationship { resource, relation: relation.to_owned(), ..Relationship::default() };
        let value = prost_types::Value::from(source.to_owned());
        WatchResponse {
            updates: vec![RelationshipUpdate { relationship: Some(relationship), ..RelationshipUpdate::default() }],
            changes_through: (!zookie.is_empty()).then(|| ZedToken { token: zookie.to_owned() }),
            optional_transaction_metadata: Some(prost_types::Struct { fields: [("source".to_owned(), value)].into() }),
            ..WatchResponse::default()
        }
    }

    #[tokio::test]
    async fn relationships_of_an_excluded_source_are_left_out_of_snapshot_and_changes() {
        let checkpoint =
            |zookie: &str| WatchResponse { updates: vec![], is_checkpoint: true, ..message("", "", zookie) };
        let messages = [
            message("viewer", "", ""),
            message("parent", "", ""),
            checkpoint("a"),
            message("viewer", "crm", "b"),
            message("viewer", "hr", "c"),
            checkpoint("d"),
        ];
        let mut reader = WatchReader {
            messages: Said(messages.into()),
            without: vec!["crm".to_owned()],
            owned: [("document".to_owned(), "parent".to_owned())].into(),
            is_past_snapshot: false,
            history_hash: String::new(),
        };
        let mut events = Vec::new();
        while let Ok(next) = reader.next().await {
            events.push(match next {
                TargetEvent::SnapshotBegin => "begin".to_owned(),
                TargetEvent::SnapshotRows(rows) => format!("{} rows", rows.len()),
                TargetEvent::SnapshotEnd(zookie) => format!("end {zookie}"),
                TargetEvent::Changed(transaction) => format!("changed {}", transaction.zookie),
                TargetEvent::Reached(zookie) => format!("reached {zookie}"),
            });
        }
        assert_eq!(events, ["1 rows", "0 rows", "end a", "reached b", "changed c", "reached d"]);
    }
}
