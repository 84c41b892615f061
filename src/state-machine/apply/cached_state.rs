//! The part of the replicated state that the applier also keeps in memory. Whoever changes a field writes the change to
//! the batch too, except that the applier writes `applied` and `trail` once, at the end of each batch.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::model::{NodeId, SuspensionHistory};
use quorate_storage::store::{StateStore, StoreError};

use super::{
    AppliedState, ClusterSettings, FloorTable, HolderTable, JobTable, PointTable, ShadowTable, SourceTable, jobs,
    suspensions,
};
use crate::TrailHead;

pub(super) struct CachedState {
    pub(super) applied: AppliedState,
    pub(super) floors: Arc<FloorTable>,
    pub(super) shadows: Arc<ShadowTable>,
    pub(super) sources: Arc<SourceTable>,
    pub(super) jobs: Arc<JobTable>,
    pub(super) points: Arc<PointTable>,
    pub(super) holders: Arc<HolderTable>,
    pub(super) suspensions: Arc<SuspensionHistory>,
    pub(super) settings: Arc<ClusterSettings>,
    /// `None` below [`FeatureLevel::TRAIL`](crate::FeatureLevel::TRAIL).
    pub(super) trail: Option<TrailHead>,
}

impl CachedState {
    pub(super) fn read<S: StateStore>(store: &S) -> Result<Self, StoreError> {
        Ok(Self {
            applied: AppliedState::read(store)?,
            floors: Arc::new(FloorTable::read(store)?),
            shadows: Arc::new(ShadowTable::read(store)?),
            sources: Arc::new(SourceTable::read(store)?),
            jobs: Arc::new(jobs::read(store)?),
            points: Arc::new(PointTable::read(store)?),
            holders: Arc::new(HolderTable::read(store)?),
            suspensions: Arc::new(suspensions::read(store)?),
            settings: Arc::new(ClusterSettings::read(store)?),
            trail: TrailHead::read(store)?,
        })
    }

    /// The members, including learners, as of the last applied entry.
    pub(super) fn members(&self) -> BTreeSet<NodeId> {
        self.applied.members.nodes.keys().copied().collect()
    }
}
