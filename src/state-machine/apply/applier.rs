//! Applies committed log entries to the node's database. Many entries share one write batch where that does not change
//! the result.
//!
//! Commands that look at more than single keys (preconditions, deletion by filter, checks that a new schema leaves no
//! tuple invalid) scan the committed state. So a batch is committed before each of them: they see exactly the state
//! that the previous entry left. The records of idempotency keys are looked up by key, through the batch, so they do
//! not end a batch. Adding or deleting a store ends its batch, so that the committed state shows whether a store
//! exists.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::model::{Language, NodeId, Revision, StoreId, SuspensionHistory, TimestampMs, TupleKey};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{MetaKey, StateBatch, StateStore, StoreError, history_hashes};

use super::applied_state::AppliedState;
use super::command_context::CommandContext;
use super::{
    ClusterSettings, FloorTable, HolderTable, PointTable, RecentHashes, ShadowTable, SilenceTable, SourceTable,
    backups, cluster_settings, counters, enforcement_points, floors, history, idempotency, intents, openfga,
    read_leases, read_only_stores, schema_versions, shadows, sources, store_sizes, stores, suspensions, time_repair,
    trail, tuples,
};
use crate::entry::{Entry, LogPosition, Payload};
use crate::{
    Applied, Command, CommandBody, FeatureLevel, OpenfgaChange, Outcome, Refusal, SupportedLevels, TrailHead, codec,
};

/// The only writer of the state.
pub struct Applier<S> {
    store: Arc<S>,
    state: AppliedState,
    hashes: Arc<RecentHashes>,
    floors: Arc<FloorTable>,
    shadows: Arc<ShadowTable>,
    points: Arc<PointTable>,
    holders: Arc<HolderTable>,
    sources: Arc<SourceTable>,
    suspensions: Arc<SuspensionHistory>,
    settings: Arc<ClusterSettings>,
    /// `None` below [`FeatureLevel::TRAIL`].
    trail: Option<TrailHead>,
    supported: SupportedLevels,
    /// Whether entries may be missing, as in openraft's own tests.
    allows_gaps: bool,
    commits: Option<Arc<dyn CommitTimer>>,
}

/// Times the writes to the store, for whoever watches the disk. Apply learns nothing from it.
pub trait CommitTimer: Send + Sync {
    fn commit_begins(&self);
    fn commit_ends(&self);
}

/// Why entries were not applied. The node must stop.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Entries are missing before this one. A state that lacks them must not continue.
    #[error(
        "entry {index} of the log was to be applied after entry {last}: this node lacks what is between. Move its data \
         directory away, and join as a new node with an empty one"
    )]
    Gap { index: u64, last: u64 },
    /// Later entries may have a meaning that this binary does not know.
    #[error(
        "the cluster is at feature level {level}, but this version only supports {supported}: start the previous version, \
         or a newer one"
    )]
    Level {
        level: FeatureLevel,
        /// The levels that this binary supports.
        supported: SupportedLevels,
    },
}

/// Applies entries, for any kind of state store.
pub trait Apply: Send + Sync {
    /// The position in the log, and the cluster's records.
    fn state(&self) -> &AppliedState;

    /// The hash chain at the last entries, always up to date.
    fn recent_hashes(&self) -> &Arc<RecentHashes>;

    /// The floors in force. Each change makes a new table.
    fn floors(&self) -> &Arc<FloorTable>;

    /// The running shadows. Each change makes a new table.
    fn shadows(&self) -> &Arc<ShadowTable>;

    /// The enforcement points. Each change makes a new table.
    fn points(&self) -> &Arc<PointTable>;

    /// The regions with local reads, and the holders of read leases. Each change makes a new table.
    fn holders(&self) -> &Arc<HolderTable>;

    /// The suspensions. Each change makes a new value.
    fn suspensions(&self) -> &Arc<SuspensionHistory>;

    /// The maximum silences of sources. Each change makes a new table.
    fn silences(&self) -> &Arc<SilenceTable>;

    /// The cluster's settings in force. Each change makes a new value.
    fn settings(&self) -> &Arc<ClusterSettings>;

    /// Reads the state again, after the content of the store was replaced.
    fn reload(&mut self) -> Result<(), StoreError>;

    /// Applies consecutive entries, and returns one result for each, in order. On an error the node must stop: the
    /// memory is then ahead of the store.
    fn apply(&mut self, entries: &[Entry]) -> Result<Vec<Applied>, ApplyError>;
}

impl<S: StateStore> Apply for Applier<S> {
    fn state(&self) -> &AppliedState {
        &self.state
    }

    fn recent_hashes(&self) -> &Arc<RecentHashes> {
        &self.hashes
    }

    fn floors(&self) -> &Arc<FloorTable> {
        &self.floors
    }

    fn shadows(&self) -> &Arc<ShadowTable> {
        &self.shadows
    }

    fn points(&self) -> &Arc<PointTable> {
        &self.points
    }

    fn holders(&self) -> &Arc<HolderTable> {
        &self.holders
    }

    fn suspensions(&self) -> &Arc<SuspensionHistory> {
        &self.suspensions
    }

    fn silences(&self) -> &Arc<SilenceTable> {
        &self.sources.silences
    }

    fn settings(&self) -> &Arc<ClusterSettings> {
        &self.settings
    }

    fn reload(&mut self) -> Result<(), StoreError> {
        self.state = read_state(&*self.store)?;
        self.hashes.record(self.state.last, self.state.chain);
        self.floors = Arc::new(FloorTable::read(&*self.store)?);
        self.shadows = Arc::new(ShadowTable::read(&*self.store)?);
        self.sources = Arc::new(SourceTable::read(&*self.store)?);
        self.points = Arc::new(PointTable::read(&*self.store)?);
        self.holders = Arc::new(HolderTable::read(&*self.store)?);
        self.suspensions = Arc::new(suspensions::read(&*self.store)?);
        self.settings = Arc::new(ClusterSettings::read(&*self.store)?);
        self.trail = TrailHead::read(&*self.store)?;
        Ok(())
    }

    fn apply(&mut self, entries: &[Entry]) -> Result<Vec<Applied>, ApplyError> {
        let mut applied = Vec::with_capacity(entries.len());
        let mut rest = entries;
        while !rest.is_empty() {
            let ends = |pair: &[Entry]| changes_stores(&pair[0]) || scans(&pair[1]);
            let cut = rest.windows(2).position(ends).map_or(rest.len(), |at| at + 1);
            let (segment, later) = rest.split_at(cut);
            self.apply_segment(segment, &mut applied)?;
            rest = later;
        }
        Ok(applied)
    }
}

impl<S: StateStore> Applier<S> {
    /// Resumes from the state in `store`.
    pub fn open(store: Arc<S>) -> Result<Self, StoreError> {
        let mut applier = Self {
            store,
            state: AppliedState::default(),
            hashes: Arc::default(),
            floors: Arc::default(),
            shadows: Arc::default(),
            points: Arc::default(),
            holders: Arc::default(),
            sources: Arc::default(),
            suspensions: Arc::default(),
            settings: Arc::default(),
            trail: None,
            supported: SupportedLevels::OURS,
            allows_gaps: false,
            commits: None,
        };
        applier.reload()?;
        Ok(applier)
    }

    /// Tells `commits` of each write to the store.
    pub fn timed(self, commits: Arc<dyn CommitTimer>) -> Self {
        Self { commits: Some(commits), ..self }
    }

    pub fn supporting(self, supported: SupportedLevels) -> Self {
        Self { supported, ..self }
    }

    /// Also applies entries that do not follow the last one.
    #[cfg(any(test, feature = "testing"))]
    pub fn allowing_gaps(self) -> Self {
        Self { allows_gaps: true, ..self }
    }

    /// Applies entries of which only the first may scan, as one batch.
    fn apply_segment(&mut self, segment: &[Entry], applied: &mut Vec<Applied>) -> Result<(), ApplyError> {
        let store = Arc::clone(&self.store);
        let mut batch = store.batch();
        batch.fetch(&mut segment.iter().flat_map(written))?;
        for entry in segment {
            applied.push(self.step(&*store, &mut batch, entry)?);
            let level = self.settings.level;
            let supported = self.supported;
            if !supported.include(level) {
                return Err(ApplyError::Level { level, supported });
            }
        }
        if let Some(head) = &self.trail {
            head.write(&mut batch)?;
        }
        batch.put_meta(MetaKey::Applied, &codec::encode_at(self.settings.level, &self.state))?;
        self.commits.iter().for_each(|timer| timer.commit_begins());
        let committed = batch.commit(self.state.revision());
        self.commits.iter().for_each(|timer| timer.commit_ends());
        Ok(committed?)
    }

    fn step(&mut self, store: &S, batch: &mut S::Batch<'_>, entry: &Entry) -> Result<Applied, ApplyError> {
        let index = entry.position.index;
        // An empty state begins with whatever entry comes first.
        let last = self.state.last.map(|last| last.index).filter(|last| last + 1 != index && !self.allows_gaps);
        if let Some(last) = last {
            return Err(ApplyError::Gap { index, last });
        }
        let at = Revision::new(index);
        let applied = match &entry.payload {
            Payload::Blank => Applied::first(at, Outcome::Done),
            Payload::Command(command) => self.command(store, batch, entry.position, command)?,
            Payload::Members(after) => {
                let before = std::mem::replace(&mut self.state.members, after.clone());
                self.state.members_since = Some(entry.position);
                let kept = self.members();
                self.state.retired.extend(before.nodes.keys().filter(|id| !kept.contains(id)));
                if let Some(head) = &mut self.trail {
                    trail::record_members(batch, head, entry.position, self.state.cluster_time, &before, after)?;
                }
                cluster_settings::retain(batch, &mut self.settings, &kept)?;
                Applied::first(at, Outcome::Done)
            }
        };
        let mut hash = blake3::Hasher::new();
        hash.update(&self.state.chain).update(&entry.record()).update(&codec::encode(&applied));
        self.state.chain = *hash.finalize().as_bytes();
        self.state.last = Some(entry.position);
        self.hashes.record(self.state.last, self.state.chain);
        if self.settings.level >= FeatureLevel::HISTORY_HASHES {
            history_hashes::put(batch, at, &self.state.chain)?;
        }
        Ok(applied)
    }

    fn command(
        &mut self,
        store: &S,
        batch: &mut S::Batch<'_>,
        position: LogPosition,
        command: &Command,
    ) -> Result<Applied, StoreError> {
        let at = Revision::new(position.index);
        let is_first_command = self.state.cluster_time == TimestampMs(0);
        self.state.cluster_time = self.state.cluster_time.max(command.proposed_at);
        let now = self.state.cluster_time;
        let level = self.settings.level;
        let sources = &*Arc::clone(&self.sources);
        let author = history::author(&command.body, level);
        let write_time = (author.is_some() || self.keeps_write_times(store, &command.body)?).then_some(now);
        let op_id = command.op_id;
        let term = position.term;
        let is_in_changelog = &Cell::new(false);
        let growth = &Cell::new(0);
        let context =
            CommandContext { at, now, write_time, author, op_id, level, term, sources, is_in_changelog, growth };
        let applied = match command.body.keyed() {
            _ if self.lacks_store(store, &command.body)? => Applied::first(at, Outcome::Refused(Refusal::UnknownStore)),
            None => Applied::first(at, self.body(store, batch, context, &command.body)?),
            Some((id, request)) => match batch.request(id, &request.key)? {
                Some(_) if Mutant::DedupeInMemory.is_on() => {
                    Applied::first(at, self.body(store, batch, context, &command.body)?)
                }
                Some(record) => idempotency::recall(&record, request, at)?,
                None => {
                    let outcome = self.body(store, batch, context, &command.body)?;
                    idempotency::remember(batch, &mut self.state, context, id, request, &outcome)?;
                    Applied::first(at, outcome)
                }
            },
        };
        if level < FeatureLevel::PROVENANCE && self.settings.level >= FeatureLevel::PROVENANCE {
            history::begin(batch, context)?;
        }
        if level < FeatureLevel::INTENTS && self.settings.level >= FeatureLevel::INTENTS {
            history::begin_intents(batch, context)?;
        }
        if level < FeatureLevel::UNDO_INTENTS && self.settings.level >= FeatureLevel::UNDO_INTENTS {
            history::begin_undo_intents(batch, context)?;
        }
        if level >= FeatureLevel::STORE_SIZES {
            if let Some(id) = command.body.store().filter(|_| growth.get() != 0) {
                store_sizes::update(batch, id, |size| size.counted = size.counted.saturating_add(growth.get()))?;
            }
        } else if self.settings.level >= FeatureLevel::STORE_SIZES && is_first_command {
            store_sizes::begin(batch, StoreId::DEFAULT)?;
        }
        // A repair has changed the time.
        let context = CommandContext { now: self.state.cluster_time, ..context };
        if self.trail.is_none() && self.settings.level >= FeatureLevel::TRAIL {
            self.trail = Some(trail::begin(at, is_first_command));
        }
        if let Some(head) = self.trail.as_mut().filter(|_| !applied.repeated && applied.outcome.refusal().is_none()) {
            let change = command.body.change();
            let command = trail::AppliedCommand { change, outcome: &applied.outcome, suspensions: &self.suspensions };
            trail::record_command(store, batch, head, context, &command)?;
        }
        idempotency::forget(batch, &mut self.state, context)?;
        Ok(applied)
    }

    /// Whether a command names a store that does not exist. Below [`FeatureLevel::STORES`], only the default store
    /// exists.
    fn lacks_store(&self, store: &S, body: &CommandBody) -> Result<bool, StoreError> {
        match body.store().filter(|_| self.settings.level >= FeatureLevel::STORES) {
            Some(id) => Ok(!store.has_store(id)?),
            None => Ok(false),
        }
    }

    /// Whether a command concerns a store whose language shows when relationships were written.
    fn keeps_write_times(&self, store: &S, body: &CommandBody) -> Result<bool, StoreError> {
        match body.store().filter(|_| self.settings.level >= FeatureLevel::WRITE_TIMES) {
            Some(id) => Ok(store.store(id)?.is_some_and(|store| store.language == Language::Openfga)),
            None => Ok(false),
        }
    }

    fn body(
        &mut self,
        store: &S,
        batch: &mut S::Batch<'_>,
        context: CommandContext<'_>,
        body: &CommandBody,
    ) -> Result<Outcome, StoreError> {
        if body.level() > self.settings.level {
            return Ok(Outcome::Refused(Refusal::WrongLevel { current: self.settings.level }));
        }
        // An authored change comes here again without its wrapper.
        if let Some(id) = body.store().filter(|_| body.author().is_none())
            && let Some(refusal) = read_only_stores::refuse(batch, context, id, body)?
        {
            return Ok(Outcome::Refused(refusal));
        }
        let outcome = match body {
            CommandBody::WriteTuples(write) => tuples::write(store, batch, context, write, None),
            CommandBody::DeleteTuples(delete) => tuples::delete(store, batch, context, delete, None),
            CommandBody::WriteSchema(write) => tuples::write_schema(store, batch, context, write),
            CommandBody::ChangeCounter(change) => counters::change(batch, context.at, change),
            CommandBody::AdmitNode(_) => {
                let node_id = self.state.next_node_id;
                self.state.next_node_id = node_id.next();
                Ok(Outcome::Admitted { node_id })
            }
            CommandBody::AdvanceWatermark { oldest } => {
                // The state right before this entry is the newest that certainly exists.
                let oldest = (*oldest).min(Revision::new(context.at.index().saturating_sub(1)));
                batch.expire_below(oldest);
                suspensions::forget_ended(batch, &mut self.suspensions, oldest)?;
                Ok(Outcome::Done)
            }
            CommandBody::SetFloors(set) => floors::set(batch, &mut self.floors, context.at, set),
            CommandBody::RaiseLevel(raise) => {
                let members = self.members();
                cluster_settings::raise(batch, &mut self.settings, &members, raise)
            }
            CommandBody::SetLocality { node_id, locality } => {
                let members = self.members();
                cluster_settings::set_locality(batch, &mut self.settings, &members, *node_id, locality)
            }
            CommandBody::SetHomeRegion { region } => {
                cluster_settings::set_home(batch, &mut self.settings, region.as_ref())
            }
            CommandBody::RepairTime(repair) => {
                time_repair::repair(batch, &mut self.state, &mut self.sources, context, *repair)
            }
            CommandBody::AnnounceMemberChange => Ok(Outcome::Done),
            CommandBody::RemoveExpired(remove) => tuples::remove_expired(batch, context, remove),
            CommandBody::DeleteStep(step) => tuples::delete_step(store, batch, context, step, None),
            CommandBody::DeleteObject(delete) => tuples::delete_object(store, batch, context, delete),
            CommandBody::Prescanned(change) => tuples::apply_prescanned(store, batch, context, change),
            CommandBody::CreateStore(create) => stores::create(store, batch, context, create, ""),
            CommandBody::DeleteStore(delete) => {
                let Self { floors, shadows, points, sources, suspensions, .. } = self;
                stores::delete(store, batch, (floors, shadows, points, sources, suspensions), context, *delete)
            }
            CommandBody::SetShadow(set) => shadows::set(batch, &mut self.shadows, context.at, set),
            CommandBody::ChangeSuspensions(change) | CommandBody::KeyedSuspensions { change, .. } => {
                history::note_time(batch, context)?;
                suspensions::change(batch, &mut self.suspensions, context, change)
            }
            CommandBody::ChangeReleases(change) => schema_versions::change(store, batch, context, change),
            CommandBody::Ingest(ingest) => sources::ingest(batch, context, ingest),
            CommandBody::ChangeSource(change) => sources::change(batch, &mut self.sources, context, change),
            CommandBody::ChangePoints(change) => enforcement_points::change(batch, &mut self.points, context, change),
            CommandBody::ChangeReadLeases(change) => {
                read_leases::change(batch, &mut self.holders, &self.settings, context, change)
            }
            CommandBody::ChangeBackups(change) => backups::change(batch, context, change),
            CommandBody::AlterStore(alter) => {
                stores::alter(store, batch, (&mut self.state, &mut self.sources), context, alter)
            }
            CommandBody::Modelled(change) => openfga::change(store, batch, context, change),
            CommandBody::Authored(authored) => self.body(store, batch, context, &authored.change),
            CommandBody::UndoTuples(undo) => history::undo(store, batch, context, undo),
            CommandBody::GuardedUndo(undo) => history::guarded_undo(store, batch, context, undo),
        }?;
        if outcome.refusal().is_none() {
            intents::record_command(batch, context, body)?;
        }
        Ok(outcome)
    }

    /// The members, including learners, as of the last applied entry.
    fn members(&self) -> BTreeSet<NodeId> {
        self.state.members.nodes.keys().copied().collect()
    }
}

pub fn log_time(store: &dyn StateStore) -> Result<TimestampMs, StoreError> {
    Ok(read_state(store)?.cluster_time)
}

/// The last entry whose effects can be read from `store`, also while its commit has not returned.
pub fn stored_revision(store: &dyn StateStore) -> Result<Revision, StoreError> {
    Ok(read_state(store)?.revision())
}

fn read_state<S: StateStore + ?Sized>(store: &S) -> Result<AppliedState, StoreError> {
    let Some(record) = store.meta(MetaKey::Applied)? else { return Ok(AppliedState::default()) };
    codec::decode(&record).map_err(|e| StoreError::Corrupt { location: "applied state", what: e.to_string() })
}

/// Whether an entry needs the committed state of the previous entry.
fn scans(entry: &Entry) -> bool {
    let Some(command) = entry.command() else { return false };
    match command.body.change() {
        CommandBody::WriteTuples(write) => !write.preconditions.is_empty() || write.replaces_values(),
        CommandBody::Authored(_) | CommandBody::UndoTuples(_) | CommandBody::GuardedUndo(_) => true,
        CommandBody::DeleteTuples(_)
        | CommandBody::DeleteStep(_)
        | CommandBody::DeleteObject(_)
        | CommandBody::Prescanned(_)
        | CommandBody::ChangeReleases(_) => true,
        CommandBody::WriteSchema(write) => !write.orphan_guards.is_empty(),
        CommandBody::ChangeCounter(_)
        | CommandBody::AdmitNode(_)
        | CommandBody::AdvanceWatermark { .. }
        | CommandBody::SetFloors(_)
        | CommandBody::RaiseLevel(_)
        | CommandBody::SetLocality { .. }
        | CommandBody::SetHomeRegion { .. }
        | CommandBody::RepairTime(_)
        | CommandBody::AnnounceMemberChange
        | CommandBody::ChangeBackups(_)
        | CommandBody::AlterStore(_)
        | CommandBody::ChangeReadLeases(_)
        | CommandBody::RemoveExpired(_)
        | CommandBody::CreateStore(_)
        | CommandBody::DeleteStore(_)
        | CommandBody::SetShadow(_)
        | CommandBody::ChangeSuspensions(_)
        | CommandBody::KeyedSuspensions { .. }
        | CommandBody::ChangePoints(_)
        | CommandBody::Ingest(_)
        | CommandBody::ChangeSource(_)
        | CommandBody::Modelled(_) => false,
    }
}

/// Whether an entry may add, rename or delete a store.
fn changes_stores(entry: &Entry) -> bool {
    let Some(command) = entry.command() else { return false };
    matches!(
        command.body.change(),
        CommandBody::CreateStore(_)
            | CommandBody::DeleteStore(_)
            | CommandBody::AlterStore(_)
            | CommandBody::Modelled(OpenfgaChange::CreateStore { .. })
    )
}

/// The tuples that applying an entry looks up.
fn written(entry: &Entry) -> impl Iterator<Item = (StoreId, &TupleKey)> {
    let body = entry.command().map(|command| command.body.change());
    let write = body.and_then(|body| if let CommandBody::WriteTuples(write) = body { Some(write) } else { None });
    let remove = body.and_then(|body| if let CommandBody::RemoveExpired(remove) = body { Some(remove) } else { None });
    let strict =
        body.and_then(|body| if let CommandBody::Modelled(change) = body { change.write_of_tuples() } else { None });
    let strict = strict.into_iter().flat_map(|write| write.keys().map(|key| (write.store, key)));
    let written =
        write.into_iter().flat_map(|write| write.updates.iter().map(|update| (write.store, &update.tuple.key)));
    written.chain(strict).chain(remove.into_iter().flat_map(|remove| remove.keys.iter().map(|key| (remove.store, key))))
}
