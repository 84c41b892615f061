//! Implements openraft's state machine on the node's database: applies committed entries, and makes Raft snapshots from
//! RocksDB checkpoints. Entries that are quick to apply ("brief") run on the current thread, others on a thread that
//! may block.

use std::collections::BTreeSet;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{FutureExt, Stream, StreamExt};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::metrics::RaftMetrics;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use quorate_core::model::{
    NodeId, Revision, SubjectRelationFilter, SuspensionHistory, TimestampMs, TupleFilter, limits,
};
use quorate_runtime::log_info;
use quorate_runtime::telemetry::{METRICS, seconds};
use quorate_state_machine::apply::{
    AppliedState, Applier, Apply, ApplyError, ClusterSettings, FloorTable, HolderTable, PointTable, RecentHashes,
    RunningShadows,
};
use quorate_state_machine::entry::Entry;
use quorate_state_machine::{CommandBody, JobChange, JobTable, SilenceTable, SupportedLevels};
use quorate_storage::recent_changes::RecentChanges;
use quorate_storage::store::{CheckpointStore, StoreError};
use tokio::sync::watch;

use crate::blocking;
use crate::disk_health::DiskTimer;
use crate::log::LogStore;
use crate::openraft_types::{
    LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig, log_id_at, meta_of, to_apply,
};
use crate::snapshot::{SnapshotDirectory, SnapshotFiles, is_damage};

/// The maximum number of entries in one batch: limits the memory of a batch, and how long readers wait for the first.
const BATCH_ENTRIES: usize = 512;
/// The number of tuples at which a batch ends: an import, or the removal of expired tuples, has hundreds in each entry.
const BATCH_TUPLES: usize = limits::IMPORT_ENTRY_TUPLES;

/// After a batch that took longer, the disk may be slow, so even a brief batch hands this thread's other tasks to another
/// thread. That costs as much as applying it, so the limit is above the time for which a busy CPU preempts a thread.
const MAX_INLINE_TIME: Duration = Duration::from_millis(10);

/// The position up to which this node has applied. Published only after the effects are visible to readers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppliedMark {
    pub revision: Revision,
    /// The hash chain at that index.
    pub chain: [u8; 32],
    /// The largest leader time up to that index.
    pub cluster_time: TimestampMs,
}

impl AppliedMark {
    pub(crate) fn of(state: &AppliedState) -> Self {
        Self { revision: state.revision(), chain: state.chain, cluster_time: state.cluster_time }
    }
}

/// Follows what a node has applied. No table is ever behind `applied`.
#[derive(Clone)]
pub struct AppliedTables {
    /// The position.
    pub applied: watch::Receiver<AppliedMark>,
    pub floors: watch::Receiver<Arc<FloorTable>>,
    pub shadows: Arc<RunningShadows>,
    pub suspensions: watch::Receiver<Arc<SuspensionHistory>>,
    pub silences: watch::Receiver<Arc<SilenceTable>>,
    pub jobs: watch::Receiver<Arc<JobTable>>,
    pub settings: watch::Receiver<Arc<ClusterSettings>>,
    pub(crate) points: watch::Receiver<Arc<PointTable>>,
    pub(crate) holders: watch::Receiver<Arc<HolderTable>>,
    /// The removed members.
    pub(crate) retired: watch::Receiver<Arc<BTreeSet<NodeId>>>,
    pub(crate) hashes: Arc<RecentHashes>,
}

impl AppliedTables {
    pub(crate) fn settings(&self) -> Arc<ClusterSettings> {
        Arc::clone(&self.settings.borrow())
    }

    pub(crate) fn is_retired(&self, node_id: NodeId) -> bool {
        self.retired.borrow().contains(&node_id)
    }
}

/// openraft's interface to the Raft instance of one node.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// A copy of the metrics: holding the reference would block openraft's writer.
pub(crate) fn metrics_of(raft: &Raft) -> RaftMetrics<TypeConfig> {
    raft.metrics().borrow_watched().clone()
}

/// How long followers keep a leader that they do not hear from, and how long a leader counts a silent member as answering.
pub(crate) fn election_timeout(raft: &Raft) -> Duration {
    Duration::from_millis(raft.config().election_timeout_max)
}

/// The state machine of one node.
pub struct StateMachine {
    store: Arc<dyn CheckpointStore>,
    applier: Box<dyn Apply>,
    snapshots: Arc<SnapshotDirectory>,
    applied: watch::Sender<AppliedMark>,
    floors: watch::Sender<Arc<FloorTable>>,
    shadows: Arc<RunningShadows>,
    points: watch::Sender<Arc<PointTable>>,
    holders: watch::Sender<Arc<HolderTable>>,
    suspensions: watch::Sender<Arc<SuspensionHistory>>,
    silences: watch::Sender<Arc<SilenceTable>>,
    jobs: watch::Sender<Arc<JobTable>>,
    retired: watch::Sender<Arc<BTreeSet<NodeId>>>,
    settings: watch::Sender<Arc<ClusterSettings>>,
    levels: SupportedLevels,
    commits: Arc<DiskTimer>,
    recent_changes: Option<Arc<RecentChanges>>,
    /// Has the commands that were left out of the entries to apply. `None` in tests, which pass whole entries.
    log: Option<LogStore>,
    /// How long the last batch took to apply. Decides on which thread the next one is applied, never its result.
    took: Duration,
}

impl StateMachine {
    /// Resumes from the state in `store`, in a binary that supports `levels`. The caller checks that these include the
    /// level of the state.
    pub(crate) fn open<S: CheckpointStore>(
        store: Arc<S>,
        snapshots: Arc<SnapshotDirectory>,
        levels: SupportedLevels,
    ) -> Result<Self, StoreError> {
        let commits = Arc::<DiskTimer>::default();
        let applier = Box::new(Applier::open(Arc::clone(&store))?.supporting(levels).timed(Arc::clone(&commits) as _));
        let mark = AppliedMark::of(applier.state());
        let floors = watch::Sender::new(Arc::clone(applier.floors()));
        let shadows = Arc::<RunningShadows>::default();
        shadows.follow(applier.shadows());
        let points = watch::Sender::new(Arc::clone(applier.points()));
        let holders = watch::Sender::new(Arc::clone(applier.holders()));
        let suspensions = watch::Sender::new(Arc::clone(applier.suspensions()));
        let silences = watch::Sender::new(Arc::clone(applier.silences()));
        let jobs = watch::Sender::new(Arc::clone(applier.jobs()));
        let retired = watch::Sender::new(Arc::new(applier.state().retired.clone()));
        let settings = watch::Sender::new(Arc::clone(applier.settings()));
        let applied = watch::Sender::new(mark);
        let took = Duration::ZERO;
        Ok(Self {
            store,
            applier,
            snapshots,
            applied,
            floors,
            shadows,
            points,
            holders,
            suspensions,
            silences,
            jobs,
            retired,
            settings,
            levels,
            commits,
            recent_changes: None,
            log: None,
            took,
        })
    }

    /// Tells `recent_changes` of the entries that concern every check.
    pub(crate) fn recording(self, recent_changes: Arc<RecentChanges>) -> Self {
        Self { recent_changes: Some(recent_changes), ..self }
    }

    /// Completes the entries to apply from `log`.
    pub(crate) fn reading(self, log: LogStore) -> Self {
        Self { log: Some(log), ..self }
    }

    /// Lets apply accept missing entries, as openraft's own tests need. The state must be empty.
    #[cfg(test)]
    pub(crate) fn allowing_gaps<S: CheckpointStore>(self, store: Arc<S>) -> Result<Self, StoreError> {
        Ok(Self { applier: Box::new(Applier::open(store)?.supporting(self.levels).allowing_gaps()), ..self })
    }

    pub(crate) fn watch(&self) -> AppliedTables {
        AppliedTables {
            applied: self.applied.subscribe(),
            floors: self.floors.subscribe(),
            shadows: Arc::clone(&self.shadows),
            suspensions: self.suspensions.subscribe(),
            silences: self.silences.subscribe(),
            jobs: self.jobs.subscribe(),
            settings: self.settings.subscribe(),
            points: self.points.subscribe(),
            holders: self.holders.subscribe(),
            retired: self.retired.subscribe(),
            hashes: Arc::clone(self.applier.recent_hashes()),
        }
    }

    pub(crate) fn write_timer(&self) -> Arc<DiskTimer> {
        Arc::clone(&self.commits)
    }

    /// The last applied entry.
    pub(crate) fn last_applied(&self) -> Option<LogId> {
        self.applier.state().last.map(log_id_at)
    }

    fn publish(&self) {
        // Floors first: a reader at an index must find every floor that was set up to it.
        publish_change(&self.floors, self.applier.floors());
        self.shadows.follow(self.applier.shadows());
        publish_change(&self.points, self.applier.points());
        publish_change(&self.holders, self.applier.holders());
        publish_change(&self.suspensions, self.applier.suspensions());
        publish_change(&self.silences, self.applier.silences());
        publish_change(&self.jobs, self.applier.jobs());
        publish_change(&self.settings, self.applier.settings());
        let retired = &self.applier.state().retired;
        self.retired.send_if_modified(|known| {
            let changed = **known != *retired;
            if changed {
                *known = Arc::new(retired.clone());
            }
            changed
        });
        self.applied.send_replace(AppliedMark::of(self.applier.state()));
    }

    fn apply_chunk(&mut self, chunk: Vec<(Entry, Option<ApplyResponder<TypeConfig>>)>) -> io::Result<()> {
        let (entries, responders): (Vec<_>, Vec<_>) = chunk.into_iter().unzip();
        let begin = Instant::now();
        if let Some(recent_changes) = &self.recent_changes
            && let Some(entry) = entries.iter().rfind(|entry| concerns_every_check(entry))
        {
            recent_changes.note_change_of_everything(Revision::new(entry.position.index));
        }
        // openraft takes a panic of this task for a clean stop, and the node would run on without a replica. After an error,
        // nothing uses the applier again.
        let applied = catch_unwind(AssertUnwindSafe(|| self.applier.apply(&entries))).map_err(|_| {
            let index = entries.first().map_or(0, |entry| entry.position.index);
            io::Error::other(format!(
                "applying the log from index {index} panicked; see \"Every node stops at the same entry\" in the runbook"
            ))
        })?;
        let applied = applied.map_err(io::Error::other)?;
        self.publish();
        // Only measured, and never used by apply itself.
        self.took = begin.elapsed();
        METRICS.apply.observe(seconds(self.took));
        METRICS.entries_applied.inc_by(entries.len() as u64);
        for (responder, applied) in responders.into_iter().zip(applied) {
            if let Some(responder) = responder {
                responder.send(applied);
            }
        }
        Ok(())
    }
}

/// The first entry of a leader and a change of the members concern no check.
fn concerns_every_check(entry: &Entry) -> bool {
    entry.command().is_some_and(|command| command.body.concerns_every_check())
}

/// Publishes `value` to the watchers of the channel, if it has changed.
fn publish_change<T>(followed: &watch::Sender<Arc<T>>, value: &Arc<T>) {
    followed.send_if_modified(|known| {
        let changed = !Arc::ptr_eq(known, value);
        if changed {
            *known = Arc::clone(value);
        }
        changed
    });
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFiles;
    type SnapshotBuilder = StateSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let SnapshotMeta { last_log_id, last_membership } = meta_of(self.applier.state());
        Ok((last_log_id, last_membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        let log = self.log.clone();
        let mut entries = entries.map(move |next| {
            let (entry, responder) = next?;
            let entry = if let Some(log) = &log { log.complete(entry)? } else { entry };
            Ok::<_, io::Error>((to_apply(entry), responder))
        });
        while let Some(first) = entries.next().await {
            let mut chunk = vec![first?];
            let mut tuples = tuples_of(&chunk[0].0);
            while chunk.len() < BATCH_ENTRIES && tuples < BATCH_TUPLES {
                // Only entries that are already available: waiting for more would delay the answers to these.
                let Some(Some(next)) = entries.next().now_or_never() else { break };
                let next = next?;
                tuples += tuples_of(&next.0);
                chunk.push(next);
            }
            if self.took <= MAX_INLINE_TIME && are_brief(chunk.iter().map(|(entry, _)| entry)) {
                self.apply_chunk(chunk)?;
            } else {
                blocking::run(|| self.apply_chunk(chunk))?;
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        StateSnapshotBuilder { store: Arc::clone(&self.store), snapshots: Arc::clone(&self.snapshots) }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotFiles) -> Result<(), io::Error> {
        let store = Arc::clone(&self.store);
        let snapshots = Arc::clone(&self.snapshots);
        let kept = meta.clone();
        // The snapshot is kept before the state is replaced: after a crash in between, start-up finds a snapshot that
        // is ahead of the state and installs it again.
        let install = move || -> io::Result<()> {
            let files = snapshots.adopt(kept, snapshot)?;
            store.install(files.path()).map_err(io::Error::other)
        };
        blocking::run_blocking(install).await?;
        self.applier.reload().map_err(io::Error::other)?;
        let installed = self.last_applied();
        if installed != meta.last_log_id {
            let what = format!("the snapshot says {:?} and its files say {installed:?}", meta.last_log_id);
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        let level = self.applier.settings().level;
        if !self.levels.include(level) {
            return Err(io::Error::other(ApplyError::Level { level, supported: self.levels }));
        }
        log_info!(revision = %self.applier.state().revision(), "installed a snapshot");
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.snapshots.current())
    }
}

/// Makes a snapshot next to the running state: the checkpoint is consistent by itself, whatever is applied meanwhile.
pub struct StateSnapshotBuilder {
    store: Arc<dyn CheckpointStore>,
    snapshots: Arc<SnapshotDirectory>,
}

impl RaftSnapshotBuilder<TypeConfig> for StateSnapshotBuilder {
    type SnapshotData = SnapshotFiles;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let store = Arc::clone(&self.store);
        let snapshots = Arc::clone(&self.snapshots);
        match blocking::run_blocking(move || snapshots.build_within_disk_space(&*store)).await {
            Ok(snapshot) => {
                self.snapshots.build_status().succeeded();
                log_info!(last = ?snapshot.meta.last_log_id, "built a snapshot");
                Ok(snapshot)
            }
            Err(error) if is_damage(&error) => Err(error),
            Err(error) => {
                self.snapshots.build_status().failed(&error);
                // An error would end the replica. Returning the existing snapshot changes nothing, and neither does
                // returning an empty snapshot if none exists.
                let nothing = || Snapshot { meta: SnapshotMeta::default(), snapshot: SnapshotFiles::none() };
                Ok(self.snapshots.current().unwrap_or_else(nothing))
            }
        }
    }
}

// Decides which entries are applied on the current thread, and which on another one.
//
// Handing this thread's other tasks to another thread costs as much as applying most entries. But an entry that takes
// long delays those tasks, which may include a heartbeat. The time of earlier entries is no guide: a single entry may
// scan the whole store. So only entries that are small by their own content are applied on the current thread.

/// The number of tuples that can be looked up and changed in about a millisecond.
const INLINE_TUPLES: usize = 200;

/// Whether applying these entries takes only a moment, whatever is stored.
pub(crate) fn are_brief<'a>(entries: impl Iterator<Item = &'a Entry>) -> bool {
    let mut tuples = 0;
    for entry in entries {
        let more = entry.command().map_or(Some(0), |command| named_tuples(&command.body));
        tuples += more.unwrap_or(usize::MAX).min(INLINE_TUPLES + 1);
        if tuples > INLINE_TUPLES {
            return false;
        }
    }
    true
}

/// How many tuples an entry contains, which are held in memory while it is applied. An entry that works on scanned
/// tuples is a batch by itself.
pub(crate) fn tuples_of(entry: &Entry) -> usize {
    entry.command().and_then(|command| named_tuples(&command.body)).unwrap_or(0)
}

/// How many tuples a command names, if it works on no others; `None` if it works on scanned tuples.
pub(crate) fn named_tuples(body: &CommandBody) -> Option<usize> {
    match body {
        CommandBody::WriteTuples(write) => {
            let named = write.preconditions.iter().all(|condition| is_exact_filter(&condition.filter));
            named.then(|| write.updates.len() + write.preconditions.len())
        }
        CommandBody::RemoveExpired(remove) => Some(remove.keys.len()),
        // Each row with the relationships that it gave before, and those that it gives now.
        CommandBody::Ingest(ingest) => Some(2 * ingest.changes.len()),
        CommandBody::ChangeJob(job) => match &job.change {
            JobChange::Begin { .. } | JobChange::Abandon { .. } => Some(0),
            JobChange::BeginDeletion { filters, .. } => Some(filters.len()),
            JobChange::Stage(stage) => Some(stage.updates.len()),
            JobChange::Rows { ingest, .. } => Some(2 * ingest.changes.len()),
            JobChange::Publish(step) => Some(step.keys.len()),
            JobChange::Clear { leftovers, .. } => Some(leftovers.len()),
            JobChange::Source { .. } => None,
        },
        CommandBody::Modelled(change) => Some(change.tuples()),
        CommandBody::ChangeCopy(copy) => copy.change.tuples(),
        CommandBody::Authored(authored) => named_tuples(&authored.change),
        CommandBody::UndoTuples(undo) => Some(2 * undo.write.updates.len()),
        CommandBody::MoveTuples(step) => Some(2 * step.write.updates.len()),
        // It reads the intents since its plan.
        CommandBody::GuardedUndo(_) => None,
        CommandBody::AlterStore(alter) if alter.change.request().is_some() => None,
        CommandBody::AdmitNode(_)
        | CommandBody::ChangeCounter(_)
        | CommandBody::SetFloors(_)
        | CommandBody::SetLocality { .. }
        | CommandBody::SetHomeRegion { .. }
        | CommandBody::RepairTime(_)
        | CommandBody::OpenCluster
        | CommandBody::ChangeKeys(_)
        | CommandBody::AnnounceMemberChange
        | CommandBody::ChangeBackups(_)
        | CommandBody::AlterStore(_)
        | CommandBody::ChangeReadLeases(_)
        | CommandBody::CreateStore(_)
        | CommandBody::ChangePoints(_) => Some(0),
        CommandBody::DeleteTuples(_)
        | CommandBody::DeleteStep(_)
        | CommandBody::DeleteObject(_)
        | CommandBody::SetTuples(_)
        | CommandBody::Prescanned(_)
        | CommandBody::ChangeReleases(_)
        | CommandBody::ChangeSource(_)
        | CommandBody::WriteSchema(_)
        | CommandBody::SetShadow(_)
        | CommandBody::ChangeSuspensions(_)
        | CommandBody::KeyedSuspensions { .. }
        | CommandBody::AdvanceWatermark { .. }
        // It changes each key of the store.
        | CommandBody::DeleteStore(_)
        | CommandBody::RaiseLevel(_) => None,
    }
}

/// Whether at most one tuple can match.
fn is_exact_filter(filter: &TupleFilter) -> bool {
    let resource = filter.resource_type.is_some() && filter.resource_id.is_some() && filter.relation.is_some();
    resource
        && filter.subject.as_ref().is_some_and(|subject| {
            let any_relation = matches!(subject.relation, SubjectRelationFilter::Any);
            subject.subject_id.is_some() && !any_relation
        })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::stream;
    use openraft::EntryPayload;
    use openraft::impls::leader_id_std::LeaderId;
    use openraft::vote::RaftLeaderId;
    use quorate_core::model::{
        ObjectRef, Precondition, PreconditionKind, RelationName, Revision, StoreId, SubjectFilter, SubjectRef,
        TimestampMs, Tuple, TupleKey, TupleUpdate, UpdateKind,
    };
    use quorate_state_machine::{
        Command, CommandBody, DeleteTuples, FeatureLevel, NodeAddress, RaiseLevel, RemoveExpired, WriteSchema,
        WriteTuples,
    };
    use quorate_storage::store::{RocksStore, StoreOptions};

    use super::*;
    use crate::openraft_types::Entry;

    /// A node that comes back after a long import has very many entries to apply, each with thousands of tuples.
    #[tokio::test]
    async fn a_batch_ends_with_its_tuples() {
        let dir = tempfile::tempdir().unwrap();
        let store = RocksStore::open(&dir.path().join("state"), StoreOptions::default()).unwrap();
        let snapshots = SnapshotDirectory::open(&dir.path().join("snapshots")).unwrap();
        let mut machine = StateMachine::open(Arc::new(store), Arc::new(snapshots), SupportedLevels::OURS).unwrap();
        let key = TupleKey {
            resource: ObjectRef::new("document", "plan").unwrap(),
            relation: RelationName::new("viewer").unwrap(),
            subject: SubjectRef::new("user", "tom", "").unwrap(),
        };
        let entry = |index| {
            let keys = vec![key.clone(); BATCH_TUPLES / 2];
            let remove = RemoveExpired { store: StoreId::DEFAULT, until: TimestampMs(0), keys };
            let body = Arc::new(CommandBody::RemoveExpired(remove));
            let log_id = LogId { leader_id: LeaderId::new(1, NodeId(1)).to_committed(), index };
            let payload = EntryPayload::Normal(Command::new(1, TimestampMs(0), body));
            Ok((Entry { log_id, payload }, None))
        };
        let applied = machine.watch().applied;
        let mut before_each = Vec::new();
        let entries = stream::iter((1..=5).map(entry));
        let entries = entries.inspect(|_| before_each.push(applied.borrow().revision.index()));
        machine.apply(entries).await.unwrap();
        assert_eq!(before_each, [0, 0, 2, 2, 4]);
    }

    fn entry(body: CommandBody) -> Entry {
        let log_id = LogId { leader_id: LeaderId::new(1, NodeId(1)).to_committed(), index: 1 };
        let command = Command::new(1, TimestampMs(0), Arc::new(body));
        Entry { log_id, payload: EntryPayload::Normal(command) }
    }

    fn key() -> TupleKey {
        TupleKey {
            resource: ObjectRef::new("document", "plan").unwrap(),
            relation: RelationName::new("viewer").unwrap(),
            subject: SubjectRef::new("user", "tom", "").unwrap(),
        }
    }

    fn write(count: usize, conditions: &[&TupleFilter]) -> CommandBody {
        let update = TupleUpdate { kind: UpdateKind::Touch, tuple: Tuple::unqualified(key()) };
        let condition = |filter: &&TupleFilter| Precondition {
            kind: PreconditionKind::MustNotMatch,
            filter: TupleFilter::clone(filter),
        };
        CommandBody::WriteTuples(WriteTuples {
            store: StoreId::DEFAULT,
            schema_revision: Revision::new(1),
            preconditions: conditions.iter().map(condition).collect(),
            updates: vec![update; count],
            metadata_json: String::new(),
            request: None,
        })
    }

    #[test]
    fn only_commands_that_name_a_few_tuples_are_brief() {
        let TupleKey { resource, relation, subject } = key();
        let named = SubjectFilter {
            subject_type: subject.object.object_type,
            subject_id: Some(subject.object.object_id),
            relation: SubjectRelationFilter::Direct,
        };
        let one = TupleFilter {
            resource_type: Some(resource.object_type),
            resource_id: Some(resource.object_id),
            relation: Some(relation),
            subject: Some(named.clone()),
            ..TupleFilter::default()
        };
        let subject = |subject: SubjectFilter| TupleFilter { subject: Some(subject), ..one.clone() };
        let wide = [
            TupleFilter { resource_id: None, ..one.clone() },
            TupleFilter { relation: None, ..one.clone() },
            TupleFilter { subject: None, ..one.clone() },
            subject(SubjectFilter { subject_id: None, ..named.clone() }),
            subject(SubjectFilter { relation: SubjectRelationFilter::Any, ..named }),
        ];
        let brief = |bodies: Vec<CommandBody>| {
            let entries: Vec<_> = bodies.into_iter().map(entry).map(to_apply).collect();
            are_brief(entries.iter())
        };
        assert!(brief(vec![write(INLINE_TUPLES - 1, &[&one]), CommandBody::AdmitNode(NodeAddress::default())]));
        assert!(!brief(vec![write(INLINE_TUPLES, &[&one])]) && !brief(vec![write(1, &[]); INLINE_TUPLES + 1]));
        for filter in &wide {
            assert!(!brief(vec![write(1, &[&one, filter])]), "{filter:?}");
        }
        let store = StoreId::DEFAULT;
        for body in [
            CommandBody::DeleteTuples(DeleteTuples {
                store,
                preconditions: vec![],
                filter: one.clone(),
                limit: 1,
                allow_partial: true,
                metadata_json: String::new(),
                request: None,
            }),
            CommandBody::WriteSchema(WriteSchema {
                store,
                replaces: None,
                orphan_guards: vec![],
                validated_at: Revision::ZERO,
                expired_by: TimestampMs(0),
                text: String::new(),
                request: None,
            }),
            CommandBody::AdvanceWatermark { oldest: Revision::new(1) },
            CommandBody::RaiseLevel(RaiseLevel { to: FeatureLevel::EXPIRATION, members: [NodeId(1)].into() }),
        ] {
            assert!(!brief(vec![write(1, &[]), body.clone()]), "{body:?}");
        }
    }
}
