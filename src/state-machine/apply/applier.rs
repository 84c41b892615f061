//! Applies committed log entries to the node's database. Many entries share one write batch where that does not change
//! the result. `steps` applies each command.
//!
//! Commands that look at more than single keys (preconditions, deletion by filter, checks that a new schema leaves no
//! tuple invalid) scan the committed state. So a batch is committed before each of them: they see exactly the state
//! that the previous entry left. The records of idempotency keys are looked up by key, through the batch, so they do
//! not end a batch. Adding or deleting a store ends its batch, so that the committed state shows whether a store
//! exists.

use std::sync::Arc;

use quorate_core::model::{Revision, StoreId, SuspensionHistory, TimestampMs, TupleKey};
use quorate_storage::store::{MetaKey, StateBatch, StateStore, StoreError, history_hashes};

use super::applied_state::AppliedState;
use super::cached_state::CachedState;
use super::{
    ClusterSettings, FloorTable, HolderTable, JobTable, PointTable, RecentHashes, ShadowTable, SilenceTable,
    cluster_settings, steps, trail,
};
use crate::commands::descriptor::Batching;
use crate::entry::{Entry, LogPosition, Members, Payload};
use crate::{Applied, FeatureLevel, Outcome, SupportedLevels, codec};

/// The only writer of the state.
pub struct Applier<S> {
    store: Arc<S>,
    state: CachedState,
    hashes: Arc<RecentHashes>,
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

    /// The jobs and their gates. Each change makes a new table.
    fn jobs(&self) -> &Arc<JobTable>;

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
        &self.state.applied
    }

    fn recent_hashes(&self) -> &Arc<RecentHashes> {
        &self.hashes
    }

    fn floors(&self) -> &Arc<FloorTable> {
        &self.state.floors
    }

    fn shadows(&self) -> &Arc<ShadowTable> {
        &self.state.shadows
    }

    fn points(&self) -> &Arc<PointTable> {
        &self.state.points
    }

    fn holders(&self) -> &Arc<HolderTable> {
        &self.state.holders
    }

    fn suspensions(&self) -> &Arc<SuspensionHistory> {
        &self.state.suspensions
    }

    fn silences(&self) -> &Arc<SilenceTable> {
        &self.state.sources.silences
    }

    fn jobs(&self) -> &Arc<JobTable> {
        &self.state.jobs
    }

    fn settings(&self) -> &Arc<ClusterSettings> {
        &self.state.settings
    }

    fn reload(&mut self) -> Result<(), StoreError> {
        self.state = CachedState::read(&*self.store)?;
        self.hashes.record(self.state.applied.last, self.state.applied.chain);
        Ok(())
    }

    fn apply(&mut self, entries: &[Entry]) -> Result<Vec<Applied>, ApplyError> {
        let mut applied = Vec::with_capacity(entries.len());
        let mut rest = entries;
        while !rest.is_empty() {
            let ends = |pair: &[Entry]| batching(&pair[0]) == Batching::Last || batching(&pair[1]) == Batching::First;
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
        let state = CachedState::read(&*store)?;
        let hashes = Arc::<RecentHashes>::default();
        hashes.record(state.applied.last, state.applied.chain);
        Ok(Self { store, state, hashes, supported: SupportedLevels::OURS, allows_gaps: false, commits: None })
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
        batch.fetch(&mut segment.iter().flat_map(prefetched))?;
        for entry in segment {
            applied.push(self.apply_entry(&*store, &mut batch, entry)?);
            let level = self.state.settings.level;
            let supported = self.supported;
            if !supported.include(level) {
                return Err(ApplyError::Level { level, supported });
            }
        }
        if let Some(head) = &self.state.trail {
            head.write(&mut batch)?;
        }
        batch.put_meta(MetaKey::Applied, &codec::encode_at(self.state.settings.level, &self.state.applied))?;
        self.commits.iter().for_each(|timer| timer.commit_begins());
        let committed = batch.commit(self.state.applied.revision());
        self.commits.iter().for_each(|timer| timer.commit_ends());
        Ok(committed?)
    }

    fn apply_entry(&mut self, store: &S, batch: &mut S::Batch<'_>, entry: &Entry) -> Result<Applied, ApplyError> {
        let index = entry.position.index;
        // An empty state begins with whatever entry comes first.
        let last = self.state.applied.last.map(|last| last.index).filter(|last| last + 1 != index && !self.allows_gaps);
        if let Some(last) = last {
            return Err(ApplyError::Gap { index, last });
        }
        let at = Revision::new(index);
        let applied = match &entry.payload {
            Payload::Blank => Applied::first(at, Outcome::Done),
            Payload::Command(command) => steps::apply_command(store, batch, &mut self.state, entry.position, command)?,
            Payload::Members(after) => {
                self.change_members(batch, entry.position, after)?;
                Applied::first(at, Outcome::Done)
            }
        };
        self.extend_chain(batch, entry, &applied)?;
        Ok(applied)
    }

    /// Replaces the members by those of the entry at `position`.
    fn change_members(
        &mut self,
        batch: &mut S::Batch<'_>,
        position: LogPosition,
        after: &Members,
    ) -> Result<(), StoreError> {
        let state = &mut self.state;
        let before = std::mem::replace(&mut state.applied.members, after.clone());
        state.applied.members_since = Some(position);
        let kept = state.members();
        state.applied.retired.extend(before.nodes.keys().filter(|id| !kept.contains(id)));
        if let Some(head) = &mut state.trail {
            trail::record_members(batch, head, position, state.applied.cluster_time, &before, after)?;
        }
        cluster_settings::retain(batch, &mut state.settings, &kept)
    }

    /// Adds an entry and its result to the hash chain, and makes the entry the last applied one.
    fn extend_chain(&mut self, batch: &mut S::Batch<'_>, entry: &Entry, applied: &Applied) -> Result<(), StoreError> {
        let state = &mut self.state.applied;
        let mut hash = blake3::Hasher::new();
        hash.update(&state.chain).update(&entry.record()).update(&codec::encode(applied));
        state.chain = *hash.finalize().as_bytes();
        state.last = Some(entry.position);
        self.hashes.record(state.last, state.chain);
        if self.state.settings.level >= FeatureLevel::HISTORY_HASHES {
            history_hashes::put(batch, state.revision(), &state.chain)?;
        }
        Ok(())
    }
}

pub fn log_time(store: &dyn StateStore) -> Result<TimestampMs, StoreError> {
    Ok(AppliedState::read(store)?.cluster_time)
}

/// The last entry whose effects can be read from `store`, also while its commit has not returned.
pub fn stored_revision(store: &dyn StateStore) -> Result<Revision, StoreError> {
    Ok(AppliedState::read(store)?.revision())
}

fn batching(entry: &Entry) -> Batching {
    entry.command().map_or(Batching::Anywhere, |command| command.body.descriptor().batching)
}

/// The tuples that applying an entry looks up.
fn prefetched(entry: &Entry) -> impl Iterator<Item = (StoreId, &TupleKey)> {
    let descriptor = entry.command().map(|command| command.body.descriptor());
    let prefetch = descriptor.and_then(|descriptor| Some((descriptor.store?, descriptor.prefetch)));
    prefetch.into_iter().flat_map(|(store, prefetch)| prefetch.keys().map(move |key| (store, key)))
}
