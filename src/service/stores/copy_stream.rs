//! Streams everything that decides a store's answers to the migration of a copy, in the order of the log: relationships, schemas,
//! rollouts, suspensions, and the news that floors have changed.
//!
//! Invariant: unless a message says that more of its entry follows, everything up to its position was sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_consistency::{ChangeSource, Changes, Requirement, ViewSource, Zookie};
use quorate_convert::{from_object, from_timestamp, from_tuple};
use quorate_core::engine::CancelToken;
use quorate_core::model::{
    Error, ErrorCode, Language, ObjectRef, Revision, RolloutBy, Suspension, SuspensionHistory, SuspensionScope,
    TupleUpdate, UpdateKind, limits, other_spelling,
};
use quorate_runtime::clock::monotonic;
use quorate_runtime::sharing::Client;
use quorate_state_machine::FeatureLevel;
use quorate_storage::store::{ChangeRecord, ReadView, history_hashes};
use quorate_wire::authzed::v1::RelationshipUpdate;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::watch_store_response::Change;
use tokio::time::{Instant, sleep_until};

use super::{StoreService, require_live};
use crate::Call;
use crate::answer_bytes::StreamItem;
use crate::backend::Backend;
use crate::stale_streams::until_stale;
use crate::stream_sender::{StreamError, StreamReceiver, StreamSender};

/// Messages that wait for the reader.
const MESSAGES_AHEAD: usize = 16;
/// Transactions read from the changelog at once.
const TRANSACTIONS_AT_ONCE: usize = 128;
/// A message of relationships ends at about this size.
const MESSAGE_BYTES: usize = 128 << 10;
/// The shortest and the longest time between two reports of progress.
const MIN_PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
const MAX_PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

type Events = StreamSender<wire::WatchStoreResponse>;

impl StreamItem for wire::WatchStoreResponse {
    const EXPECTED_BYTES: usize = 0;

    fn bytes(&self) -> usize {
        /// About the memory of a relationship or a suspended subject, with names of the usual length.
        const ITEM_BYTES: usize = 512;
        match &self.change {
            Some(Change::Relationships(relationships)) => relationships.updates.len() * ITEM_BYTES,
            Some(Change::Suspensions(suspensions)) => suspensions.subjects.len() * ITEM_BYTES,
            Some(Change::Schema(schema)) => schema.text.len() + schema.rollout.as_ref().map_or(0, |it| it.text.len()),
            Some(Change::FloorsVersion(_) | Change::Progress(_)) | None => 0,
        }
    }
}

impl StoreService {
    /// Begins the stream. Unless the caller `may_list_suspensions`, the stream ends before the first suspension.
    pub fn watch_store(
        &self,
        call: Call,
        request: wire::WatchStoreRequest,
        may_list_suspensions: bool,
    ) -> BoxFuture<'_, Result<StreamReceiver<wire::WatchStoreResponse>, Error>> {
        Box::pin(async move {
            const LANGUAGE: &str = "only stores with SpiceDB's schema language have this stream";
            if call.language != Language::Spicedb {
                return Err(Error::new(ErrorCode::InvalidArgument, LANGUAGE));
            }
            self.backend
                .require_level(call.deadline, FeatureLevel::COPY_POSITIONS, "the stream of a copy needs")
                .await?;
            let at = self.start_of(call, request.after.as_ref()).await?;
            let (changes, store) = (self.backend.changes()?, call.store);
            // If the start is too old, the call fails at once, and not the stream.
            let source = Arc::clone(&changes);
            self.backend.pool.run(call.deadline, move || source.changes(store, at, 1).map(drop)).await?;
            let stream_limits = self.backend.stream_limits(call, "continue after the last position");
            let (sender, events) = StreamSender::new(MESSAGES_AHEAD, stream_limits);
            let (backend, views) = (Arc::clone(&self.backend), Arc::clone(self.backend.views()?));
            let mut feed = CopyFeed {
                backend: Arc::clone(&backend),
                views: Arc::clone(&views),
                changes,
                call,
                at,
                floors: Revision::ZERO,
                sends_suspensions: may_list_suspensions || !request.skip_suspensions,
                may_list_suspensions,
            };
            tokio::spawn(Client::current().serve(async move {
                const STOPPING: &str = "this node is stopping; continue at another one, after the last position";
                let ended = tokio::select! {
                    biased;
                    () = backend.stopping.cancelled() => Err(Some(Error::new(ErrorCode::Unavailable, STOPPING))),
                    ended = sender.over() => Err(ended),
                    ended = Box::pin(feed.run(&sender, request.with_state)) => ended,
                    error = until_stale(&*views, store) => Err(Some(error)),
                };
                sender.end(ended);
            }));
            Ok(events)
        })
    }

    /// The index after which the stream begins, if the store's history has that position.
    async fn start_of(&self, call: Call, after: Option<&wire::CopyPosition>) -> Result<Revision, Error> {
        const OTHER: &str = "the position is of another store or cluster";
        const LOST: &str =
            "the position is not part of this cluster's history, as after the volumes of all nodes were set back";
        let newest = self.backend.read_context(call, Requirement::FullyConsistent).await?.zookie;
        let Some(after) = after else { return Ok(newest.revision) };
        let Zookie { lineage, store, revision, .. } = Zookie::decode(&after.zookie)?;
        if (lineage, store) != (newest.lineage, newest.store) {
            return Err(Error::new(ErrorCode::ForeignZookie, OTHER));
        }
        // An expired state has no hash, and the changelog refuses it.
        let own = history_hashes::get(self.backend.views()?.key_values(), revision)?;
        if revision > newest.revision || (after.history_hash != 0 && own != 0 && own != after.history_hash) {
            return Err(Error::new(ErrorCode::ZookieFromFuture, LOST));
        }
        // The states of a refill are none that the store has answered from.
        quorate_consistency::require_complete(self.backend.views()?.key_values(), store, revision)?;
        Ok(revision)
    }
}

/// Writes the messages of one stream.
struct CopyFeed {
    backend: Arc<Backend>,
    views: Arc<dyn ViewSource>,
    changes: Arc<dyn ChangeSource>,
    call: Call,
    /// Everything up to here was sent.
    at: Revision,
    /// The version of the floors that was sent last.
    floors: Revision,
    sends_suspensions: bool,
    may_list_suspensions: bool,
}

impl CopyFeed {
    /// Runs until there is a reason to end.
    async fn run(&mut self, events: &Events, with_state: bool) -> Result<(), StreamError> {
        if with_state {
            self.send_schema(events, self.at, true).await?;
            self.send_all_suspensions(events).await?;
        }
        loop {
            self.send_floors(events).await?;
            let (reported, reported_at) = (self.at, Instant::now());
            let progress = wire::CopyProgress { is_silent: self.is_silent() };
            self.send(events, self.at, Change::Progress(progress), false).await?;
            loop {
                let interval = if self.at > reported { MIN_PROGRESS_INTERVAL } else { MAX_PROGRESS_INTERVAL };
                tokio::select! {
                    biased;
                    () = sleep_until(reported_at + interval) => break,
                    waited = self.changes.applied_after(self.at) => waited.map_err(Some)?,
                }
                let changes = self.read(events).await?;
                self.send_changes(events, changes).await?;
            }
        }
    }

    /// Whether this store has itself exceeded a maximum silence, so that a copy of it is not current either.
    fn is_silent(&self) -> bool {
        let (limits, now) = (self.views.silence_limits(self.call.store), self.views.time_bounds().latest);
        limits.is_some_and(|limits| limits.iter().any(|limit| limit.is_exceeded(now)))
    }

    async fn read(&self, events: &Events) -> Result<Changes, StreamError> {
        let (store, after) = (self.call.store, self.at);
        if let Some(known) = self.changes.remembered(store, after, TRANSACTIONS_AT_ONCE).map_err(Some)? {
            return Ok(known);
        }
        let source = Arc::clone(&self.changes);
        self.step(events, move |_: &CancelToken| source.changes(store, after, TRANSACTIONS_AT_ONCE)).await
    }

    async fn step<T, W>(&self, events: &Events, work: W) -> Result<T, StreamError>
    where
        T: Send + 'static,
        W: FnOnce(&CancelToken) -> Result<T, Error> + Send + 'static,
    {
        events.step(&self.backend.pool, self.backend.limits.request_timeout, work).await
    }

    async fn send_changes(&mut self, events: &Events, changes: Changes) -> Result<(), StreamError> {
        self.send_floors(events).await?;
        let history = self.suspensions()?;
        let changed = history.changes(self.call.store, self.at, changes.through).into_iter();
        let mut entries = BTreeMap::<Revision, (Vec<ObjectRef>, Option<&ChangeRecord>)>::new();
        for change in changed.filter(|_| self.sends_suspensions) {
            entries.entry(change.index).or_default().0.extend(change.subjects.into_iter().map(|(subject, _)| subject));
        }
        for (index, record) in &changes.records {
            entries.entry(*index).or_default().1 = Some(record);
        }
        for (index, (subjects, record)) in entries {
            let changes_schema = record.is_some_and(|record| record.schema_changed);
            let written = record.filter(|record| !record.updates.is_empty());
            let subjects = subjects.into_iter().filter(can_be_named).map(|subject| {
                let all = history.holding(self.call.store, &subject, index);
                from_suspended(&subject, &all)
            });
            let subjects: Vec<_> = subjects.collect();
            if !subjects.is_empty() {
                self.send_suspensions(events, index, subjects, changes_schema || written.is_some()).await?;
            }
            if changes_schema {
                self.send_schema(events, index, written.is_some()).await?;
            }
            if let Some(record) = written {
                self.send_relationships(events, index, record).await?;
            }
        }
        self.at = changes.through;
        Ok(())
    }

    async fn send_relationships(
        &self,
        events: &Events,
        at: Revision,
        record: &ChangeRecord,
    ) -> Result<(), StreamError> {
        let mut rest = &record.updates[..];
        while !rest.is_empty() {
            let mut bytes = 0;
            let is_full = |update: &TupleUpdate| {
                bytes += update.tuple.text_bytes() + 32;
                bytes >= MESSAGE_BYTES
            };
            let (part, later) = rest.split_at(rest.iter().position(is_full).map_or(rest.len(), |last| last + 1));
            rest = later;
            let metadata_json = if rest.is_empty() { record.metadata_json.clone() } else { String::new() };
            let part = wire::CopiedRelationships { updates: part.iter().map(from_update).collect(), metadata_json };
            self.send(events, at, Change::Relationships(part), !rest.is_empty()).await?;
        }
        Ok(())
    }

    /// Sends the schema and the rollout of the state `at`.
    async fn send_schema(&self, events: &Events, at: Revision, has_more: bool) -> Result<(), StreamError> {
        require_live(&*self.views, self.call.store).map_err(Some)?;
        let call = Call { deadline: monotonic() + self.backend.limits.request_timeout, ..self.call };
        let view = events.while_read(self.backend.read_context(call, Requirement::AtExactSnapshot(at))).await?.view;
        let schema = self.step(events, move |_: &CancelToken| schema_of(&*view)).await?;
        self.send(events, at, Change::Schema(schema), has_more).await
    }

    /// Sends the suspensions of the first state. A copy takes one new suspension of a subject at a time, so the second ones follow
    /// after all first ones.
    async fn send_all_suspensions(&self, events: &Events) -> Result<(), StreamError> {
        let (history, store, at) = (self.suspensions()?, self.call.store, self.at);
        if !self.sends_suspensions {
            return Ok(());
        }
        let list = move |_: &CancelToken| {
            let all = SuspensionScope::covering(store).into_iter().flat_map(|scope| history.of_scope(scope));
            let subjects: BTreeSet<ObjectRef> = all.map(|it| it.subject.clone()).filter(can_be_named).collect();
            Ok(subjects.into_iter().map(|subject| (history.holding(store, &subject, at), subject)).collect::<Vec<_>>())
        };
        let mut suspended = self.step(events, list).await?;
        for count in 1.. {
            suspended.retain(|(all, _)| all.len() >= count);
            if suspended.is_empty() {
                break;
            }
            for page in suspended.chunks(limits::SUSPENDED_PER_CALL) {
                let subjects = page.iter().map(|(all, subject)| from_suspended(subject, &all[..count])).collect();
                self.send_suspensions(events, at, subjects, true).await?;
            }
        }
        Ok(())
    }

    async fn send_suspensions(
        &self,
        events: &Events,
        at: Revision,
        subjects: Vec<wire::CopiedSubject>,
        has_more: bool,
    ) -> Result<(), StreamError> {
        const HIDDEN: &str = "the store has suspensions, and the key lacks the scope `suspend`";
        if !self.may_list_suspensions {
            return Err(Some(Error::new(ErrorCode::ScopeMissing, HIDDEN)));
        }
        self.send(events, at, Change::Suspensions(wire::CopiedSuspensions { subjects }), has_more).await
    }

    /// The suspensions, if they are all known from the last sent state on.
    fn suspensions(&self) -> Result<Arc<SuspensionHistory>, StreamError> {
        let history = self.views.suspensions();
        if self.at < history.complete_from {
            let message = format!("it is no longer known who was suspended at index {}", self.at);
            return Err(Some(Error::new(ErrorCode::RevisionExpired, message)));
        }
        Ok(history)
    }

    /// Floors have no history, so a change is sent as soon as this node has it.
    async fn send_floors(&mut self, events: &Events) -> Result<(), StreamError> {
        let version = self.views.floors(self.call.store).version;
        if version > self.floors {
            self.floors = version;
            self.send(events, self.at, Change::FloorsVersion(version.index()), true).await?;
        }
        Ok(())
    }

    async fn send(&self, events: &Events, at: Revision, change: Change, has_more: bool) -> Result<(), StreamError> {
        let zookie = self.backend.zookie(self.call.store, at).map_err(Some)?.encode();
        let history_hash =
            history_hashes::get(self.views.key_values(), at).map_err(|error| Some(Error::from(error)))?;
        let position = Some(wire::CopyPosition { zookie, history_hash });
        let gate = self.gate(at).map_err(Some)?;
        events.reserve().await?.send(wire::WatchStoreResponse { position, has_more, gate, change: Some(change) });
        Ok(())
    }

    /// The relations on which no answer from the state `at` may depend.
    fn gate(&self, at: Revision) -> Result<Vec<String>, Error> {
        let jobs = self.views.jobs(self.call.store)?.unwrap_or_default();
        let gates = jobs.gates_since(at).iter().filter(|gate| gate.covers(at));
        Ok(gates.flat_map(|gate| &gate.relations).map(ToString::to_string).collect())
    }
}

/// Whether a suspension of `subject` can match in a store with SpiceDB's language. One in all stores may name another id.
fn can_be_named(subject: &ObjectRef) -> bool {
    other_spelling(subject).is_some()
        || ObjectRef::of(Language::Spicedb, subject.object_type.as_str(), subject.object_id.as_str()).is_ok()
}

/// A store's tenant must not read the reason of a suspension in all stores.
fn from_suspended(subject: &ObjectRef, all: &[Arc<Suspension>]) -> wire::CopiedSubject {
    let copied = |suspension: &Arc<Suspension>| {
        let (terms, all_stores) = (&suspension.terms, suspension.scope == SuspensionScope::AllStores);
        wire::CopiedSuspension {
            origin: terms.origin.as_ref().map(ToString::to_string).unwrap_or_default(),
            reason: if all_stores { String::new() } else { terms.reason.clone() },
            until: terms.until.map(from_timestamp),
            all_stores,
        }
    };
    wire::CopiedSubject { subject: Some(from_object(subject)), suspensions: all.iter().map(copied).collect() }
}

fn from_update(update: &TupleUpdate) -> RelationshipUpdate {
    let mut relationship = from_tuple(&update.tuple);
    let operation = if update.kind == UpdateKind::Delete { Operation::Delete } else { Operation::Touch };
    if operation == Operation::Delete {
        (relationship.optional_caveat, relationship.optional_expires_at) = (None, None);
    }
    RelationshipUpdate { operation: operation.into(), relationship: Some(relationship) }
}

/// Reads a disk.
fn schema_of(view: &dyn ReadView) -> Result<wire::CopiedSchema, Error> {
    let metadata = view.metadata();
    let text = metadata.schema()?.map(|schema| schema.text.to_string()).unwrap_or_default();
    let releases = metadata.releases()?.unwrap_or_default();
    let Some(rollout) = releases.rollout else { return Ok(wire::CopiedSchema { text, rollout: None }) };
    let kept = releases.kept(rollout.version).map(|kept| metadata.kept_schema(kept.kept_at)).transpose()?.flatten();
    let kept = kept.ok_or_else(|| Error::new(ErrorCode::Internal, "the version of the rollout has no text"))?;
    let rollout = wire::CopiedRollout {
        written_at: rollout.version.written_at().index(),
        text: kept.text.to_string(),
        by_resource: rollout.by == RolloutBy::Resource,
        share: rollout.share.hundredths().into(),
    };
    Ok(wire::CopiedSchema { text, rollout: Some(rollout) })
}
