//! Views of a backup: one state that never changes, with the history that it had. Whoever can read its files can read
//! everything, so there are no floors.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_core::model::{Error, ErrorCode, Floors, StoreId, SuspensionHistory, TimestampMs};
use quorate_raft::{BackupState, FeatureLevel, Shadow};
use quorate_storage::store::{KeyValues, ReadView, StateStore as _, StoreCatalog};

use crate::{Requirement, ViewSource};

/// Provides the views of a backup.
pub struct BackupViews {
    state: BackupState,
    taken: TimestampMs,
}

impl BackupViews {
    /// Views of the backup that was taken at this time.
    #[must_use]
    pub fn new(state: BackupState, taken: TimestampMs) -> Self {
        Self { state, taken }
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
            Requirement::AtExactSnapshot(asked) => Ok(asked),
            Requirement::FullyConsistent
            | Requirement::AtLeastAsFresh(_)
            | Requirement::MaxStaleness { .. }
            | Requirement::MaxLag(_)
            | Requirement::MinimizeLatency => Ok(last),
        };
        std::future::ready(revision.and_then(|revision| Ok(self.state.store.view(store, revision)?))).boxed()
    }

    fn floors(&self, _: StoreId) -> Arc<Floors> {
        Arc::default()
    }

    fn suspensions(&self) -> Arc<SuspensionHistory> {
        Arc::clone(&self.state.suspensions)
    }

    fn shadow(&self, _: StoreId) -> Option<Arc<Shadow>> {
        None
    }

    fn directory(&self) -> &dyn StoreCatalog {
        &*self.state.store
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

    fn lineage(&self) -> u64 {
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
