//! The test server's store for one API key: a log of its own, and the tuples that result from that log, both in memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_consistency::{ReplicaChanges, Requirement, ViewSource};
use quorate_core::model::{Error, ErrorCode, Floors, Lineage, Revision, StoreId, SuspensionHistory, TimestampMs};
use quorate_raft::{AppliedMark, InMemoryLog};
use quorate_runtime::clock::wall_clock;
use quorate_service::Services;
use quorate_state_machine::{FeatureLevel, Shadow};
use quorate_storage::store::{KeyValues, MemoryStore, ReadView, StateStore as _, StoreCatalog};
use tokio::sync::watch;

/// The default of a node.
const CEILING: Duration = Duration::from_secs(10);

pub(super) struct TestStore {
    tuples: Arc<MemoryStore>,
    log: Arc<InMemoryLog<MemoryStore>>,
    applied: watch::Receiver<AppliedMark>,
    lineage: Lineage,
}

impl TestStore {
    /// Creates a store that continues from `tuples`, and attaches it to `services`.
    pub(super) fn begin(services: &Services, tuples: Arc<MemoryStore>) -> Result<Arc<Self>, Error> {
        let log = Arc::new(InMemoryLog::open(Arc::clone(&tuples))?);
        let applied = log.applied();
        // Never 0, which stands for "none". Random, so that a zookie of one store is not valid for another.
        let lineage = Lineage(rand::random::<u64>().max(1));
        let never_removed = watch::Sender::new(false).subscribe();
        let changes = ReplicaChanges::from_store(Arc::clone(&tuples) as _, applied.clone(), never_removed);
        let store = Arc::new(Self { tuples, log: Arc::clone(&log), applied, lineage });
        services.attach(Arc::clone(&store) as _, log, Arc::new(changes));
        services.set_ready(true);
        Ok(store)
    }

    pub(super) fn applied(&self) -> AppliedMark {
        *self.applied.borrow()
    }

    /// Nothing is ever pending: what is applied is all that there is.
    fn revision(&self, requirement: Requirement) -> Result<Revision, Error> {
        self.log.end_due_suspensions()?;
        let applied = self.applied().revision;
        match requirement {
            Requirement::FullyConsistent
            | Requirement::MaxStaleness { .. }
            | Requirement::MaxLag(_)
            | Requirement::MinimizeLatency => Ok(applied),
            Requirement::AtLeastAsFresh(asked) | Requirement::AtExactSnapshot(asked) if asked > applied => {
                let message = format!("the zookie names revision {asked}, and this store has only reached {applied}");
                Err(Error::new(ErrorCode::ZookieFromFuture, message))
            }
            Requirement::AtLeastAsFresh(_) => Ok(applied),
            Requirement::AtExactSnapshot(asked) => Ok(asked),
        }
    }
}

impl ViewSource for TestStore {
    fn view(
        &self,
        store: StoreId,
        requirement: Requirement,
        _: Instant,
    ) -> BoxFuture<'_, Result<Arc<dyn ReadView>, Error>> {
        let view = self.revision(requirement).and_then(|revision| Ok(self.tuples.view(store, revision)?));
        std::future::ready(view).boxed()
    }

    fn floors(&self, store: StoreId) -> Arc<Floors> {
        Arc::clone(self.log.floors().of(store))
    }

    fn suspensions(&self) -> Arc<SuspensionHistory> {
        self.log.suspensions()
    }

    fn shadow(&self, store: StoreId) -> Option<Arc<Shadow>> {
        self.log.shadows().of(store)
    }

    fn directory(&self) -> &dyn StoreCatalog {
        &*self.tuples
    }

    fn key_values(&self) -> &dyn KeyValues {
        &*self.tuples
    }

    fn ceiling(&self) -> Duration {
        CEILING
    }

    fn age(&self) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    fn lineage(&self) -> Lineage {
        self.lineage
    }

    fn level(&self) -> FeatureLevel {
        self.log.level()
    }

    fn now(&self) -> TimestampMs {
        wall_clock().max(self.log_time())
    }

    fn log_time(&self) -> TimestampMs {
        self.applied().cluster_time
    }
}
