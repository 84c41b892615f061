//! Provides views (read-only snapshots of one store) from the files of a backup. A backup never changes, and includes
//! its history, also that of stores which were deleted since. Anyone who can read the files can read everything, so
//! floors (minimum consistency levels) do not apply to these queries.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_core::model::{
    Error, ErrorCode, Floors, Lineage, Revision, StoreId, StoreName, StoreRecord, StoreRef, StoreUlid, Suspension,
    SuspensionHistory, SuspensionScope, TimestampMs,
};
use quorate_raft::{AppliedMark, BackupState, RestorePoint};
use quorate_state_machine::{DeletedStore, FeatureLevel, Shadow};
use quorate_storage::store::{KeyValues, ReadView, StateStore as _, StoreCatalog, StoreError};

use crate::timeline::require_past;
use crate::{Requirement, ViewSource, is_incomplete_copy, require_complete, revision_at};

/// Provides the views of a backup.
pub struct BackupViews {
    state: BackupState,
    taken: TimestampMs,
    /// Whether a store is being copied, with its floors.
    has_floors: bool,
}

impl BackupViews {
    /// Views of the backup that was taken at this time, for queries about `point`: a name means the store that had it then.
    pub fn new(mut state: BackupState, taken: TimestampMs, point: RestorePoint) -> Self {
        state.deleted.retain(|store| point == RestorePoint::Latest || point.is_before(store.at, store.time));
        Self { state, taken, has_floors: false }
    }

    /// Makes the state of a store at `point` the newest one, so that it can be copied like that of a running cluster.
    /// Returns the store, and that state.
    pub fn rewind(
        &mut self,
        called: &StoreRef,
        point: RestorePoint,
    ) -> Result<(StoreRecord, Arc<dyn ReadView>), Error> {
        let found = if called.is_default() { Some(StoreRecord::of_default()) } else { self.find_store(called)? };
        let unknown = || Error::new(ErrorCode::UnknownStore, format!("it has no store {called} at that time"));
        let store = found.ok_or_else(unknown)?;
        if is_incomplete_copy(&*self, &*self.state.store, store.id)? {
            return Err(unknown());
        }
        let at = match point {
            RestorePoint::Latest => self.deleted(store.id).map_or(self.state.applied.revision, |gone| before(gone.at)),
            RestorePoint::Index(index) => index.min(self.state.applied.revision),
            RestorePoint::Time(time) => revision_at(&*self.state.store, store.id, time)?,
        };
        require_complete(&*self.state.store, store.id, at)?;
        let jobs = self.jobs(store.id)?.unwrap_or_default();
        if let Some(gate) = jobs.gates.iter().find(|gate| gate.covers(at)) {
            let later = gate.until.map(|until| format!(", or one from {until} on")).unwrap_or_default();
            let message = format!(
                "at index {at}, a large job had written only a part of its restrictions to the store {called}; choose an index \
                 before {}{later}",
                gate.from
            );
            return Err(Error::new(ErrorCode::WrongState, message));
        }
        let view = self.state.store.view(store.id, at)?;
        if view.metadata().schema_revision()?.is_none() {
            let message = format!("at that time the store {called} had no schema, and so no relationships");
            return Err(Error::new(ErrorCode::SchemaNotFound, message));
        }
        if at < self.state.suspensions.complete_from {
            return Err(Error::new(ErrorCode::RevisionExpired, "it no longer knows who was suspended at that time"));
        }
        let mut then = SuspensionHistory::default();
        for scope in SuspensionScope::covering(store.id) {
            let holding =
                self.state.suspensions.of_scope(scope).filter(|it| it.from <= at && it.to.is_none_or(|to| at < to));
            holding.for_each(|it| then.insert(Suspension { to: None, ..Suspension::clone(it) }));
        }
        (self.state.applied.revision, self.state.suspensions, self.has_floors) = (at, Arc::new(then), true);
        Ok((store, view))
    }

    pub fn applied(&self) -> AppliedMark {
        self.state.applied
    }

    /// Whether the backup has the deletion of this store.
    pub fn has_deletion_of(&self, called: &StoreRef) -> bool {
        self.state.deleted.iter().any(|gone| gone.record.is_called(called))
    }

    fn deleted(&self, store: StoreId) -> Option<&DeletedStore> {
        self.state.deleted.iter().find(|gone| gone.record.id == store)
    }
}

fn before(revision: Revision) -> Revision {
    Revision::new(revision.index().saturating_sub(1))
}

/// Deleted stores can be named, but are not listed.
impl StoreCatalog for BackupViews {
    fn has_store(&self, store: StoreId) -> Result<bool, StoreError> {
        Ok(self.deleted(store).is_some() || self.state.store.has_store(store)?)
    }

    fn store(&self, store: StoreId) -> Result<Option<StoreRecord>, StoreError> {
        self.deleted(store).map_or_else(|| self.state.store.store(store), |gone| Ok(Some(gone.record.clone())))
    }

    fn find_store(&self, called: &StoreRef) -> Result<Option<StoreRecord>, StoreError> {
        let deleted = self.state.deleted.iter().find(|gone| gone.record.is_called(called));
        deleted.map_or_else(|| self.state.store.find_store(called), |gone| Ok(Some(gone.record.clone())))
    }

    fn list_stores(&self, after: Option<&StoreName>, limit: usize) -> Result<Vec<StoreRecord>, StoreError> {
        self.state.store.list_stores(after, limit)
    }

    fn list_stores_by_id(&self, after: Option<StoreUlid>, limit: usize) -> Result<Vec<StoreRecord>, StoreError> {
        self.state.store.list_stores_by_id(after, limit)
    }
}

impl ViewSource for BackupViews {
    fn view(
        &self,
        store: StoreId,
        requirement: Requirement,
        _: Instant,
    ) -> BoxFuture<'_, Result<Arc<dyn ReadView>, Error>> {
        let last = self.state.applied.revision;
        let revision = match requirement {
            Requirement::AtLeastAsFresh(asked) | Requirement::AtExactSnapshot(asked) if asked > last => {
                let message = format!("the zookie names revision {asked}, but the backup ends at {last}");
                Err(Error::new(ErrorCode::ZookieFromFuture, message))
            }
            // Every query names an exact state. Other views of the default store also serve calls about other stores.
            Requirement::AtExactSnapshot(asked) => require_past(self, &*self.state.store, store).map(|()| asked),
            Requirement::FullyConsistent
            | Requirement::AtLeastAsFresh(_)
            | Requirement::MaxStaleness { .. }
            | Requirement::MaxLag(_)
            | Requirement::MinimizeLatency => Ok(last),
        };
        std::future::ready(revision.and_then(|revision| Ok(self.state.store.view(store, revision)?))).boxed()
    }

    fn floors(&self, store: StoreId) -> Arc<Floors> {
        let floors = self.deleted(store).map_or_else(|| self.state.floors.of(store), |gone| &gone.floors);
        if self.has_floors { Arc::clone(floors) } else { Arc::default() }
    }

    fn suspensions(&self) -> Arc<SuspensionHistory> {
        Arc::clone(&self.state.suspensions)
    }

    fn shadow(&self, _: StoreId) -> Option<Arc<Shadow>> {
        None
    }

    fn directory(&self) -> &dyn StoreCatalog {
        self
    }

    fn key_values(&self) -> &dyn KeyValues {
        &*self.state.store
    }

    fn ceiling(&self) -> Duration {
        Duration::MAX
    }

    fn age(&self) -> Option<Duration> {
        None
    }

    fn lineage(&self) -> Lineage {
        self.state.lineage
    }

    fn level(&self) -> FeatureLevel {
        self.state.level
    }

    fn now(&self) -> TimestampMs {
        self.taken.max(self.log_time())
    }

    fn log_time(&self) -> TimestampMs {
        self.state.applied.cluster_time
    }
}
