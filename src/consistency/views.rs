//! Provides views (read-only snapshots of one store) from this node's replica, after waiting until the replica is as
//! fresh as the request requires. One `match`, with an arm for each consistency requirement, implements all guarantees
//! of reads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_core::model::{
    Error, ErrorCode, Floors, Lineage, Revision, SilenceLimit, StoreId, SuspensionHistory, TimeBounds, TimestampMs,
};
use quorate_core::mutant::Mutant;
use quorate_raft::{
    AppliedMark, CommitDemand, Fence, PreviousCluster, ReadIndex, ReadLeases, Replica, ReplicaAge, previous_clusters,
};
use quorate_runtime::clock::{BootInstant, WallClock, monotonic};
use quorate_runtime::log_info;
use quorate_runtime::telemetry::{METRICS, part_of_trace, seconds};
use quorate_state_machine::{
    ClusterSettings, FeatureLevel, FloorTable, JobTable, RunningShadows, Shadow, SilenceTable, StoreJobs,
    stored_revision,
};
use quorate_storage::graph::Graphs;
use quorate_storage::recent_changes::{RecentChanges, TrackedView};
use quorate_storage::store::{KeyValues, ReadView, RequestIndex, StateStore, StoreCatalog};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tracing::Instrument as _;

use crate::view_source::{ViewSource, ZookieOrigin};
use crate::{LocalView, Requirement, Zookie, await_stable};

/// How long a read waits for a revision before it asks the leader whether that revision exists at all.
const LOCAL_WAIT: Duration = Duration::from_millis(100);

/// Time limit for one attempt to catch up; after it, the attempt is logged and repeated.
const CATCH_UP_TRY: Duration = Duration::from_secs(10);
/// Pause before the next attempt: some fail at once.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);

/// Provides the views of one node's replica.
pub struct ReplicaViews {
    store: Arc<dyn StateStore>,
    requests: Option<Arc<dyn RequestIndex>>,
    graphs: Arc<Graphs>,
    applied: watch::Receiver<AppliedMark>,
    commit_demand: Arc<CommitDemand>,
    floors: watch::Receiver<Arc<FloorTable>>,
    shadows: Arc<RunningShadows>,
    suspensions: watch::Receiver<Arc<SuspensionHistory>>,
    silences: watch::Receiver<Arc<SilenceTable>>,
    jobs: watch::Receiver<Arc<JobTable>>,
    read_index: ReadIndex,
    read_leases: Arc<ReadLeases>,
    recent_changes: Arc<RecentChanges>,
    settings: watch::Receiver<Arc<ClusterSettings>>,
    clock: Arc<dyn WallClock>,
    removed: watch::Receiver<bool>,
    fence: watch::Receiver<Option<Fence>>,
    lineage: Lineage,
    freshness: Arc<ReplicaAge>,
    ceiling: Duration,
    freshness_poll: Duration,
}

/// How a node keeps its own state fresh.
#[derive(Debug, Clone, Copy)]
pub struct StalenessOptions {
    /// The greatest age of the state that any read of the present is answered from.
    pub ceiling: Duration,
    /// How often the node confirms the age of its state, if no read does so before.
    pub poll: Duration,
}

impl ReplicaViews {
    pub fn new(replica: &Replica, options: StalenessOptions) -> Self {
        Self {
            store: Arc::clone(replica.store()),
            requests: replica.requests(),
            graphs: Arc::clone(replica.graphs()),
            applied: replica.applied(),
            commit_demand: Arc::clone(replica.commit_demand()),
            floors: replica.tables().floors.clone(),
            shadows: Arc::clone(&replica.tables().shadows),
            suspensions: replica.tables().suspensions.clone(),
            silences: replica.tables().silences.clone(),
            jobs: replica.tables().jobs.clone(),
            read_index: replica.read_index().clone(),
            read_leases: Arc::clone(replica.read_leases()),
            recent_changes: Arc::clone(replica.recent_changes()),
            settings: replica.tables().settings.clone(),
            clock: replica.clock(),
            removed: replica.removed(),
            fence: replica.fencing().fence(),
            lineage: replica.lineage(),
            freshness: replica.points().replica_age(),
            ceiling: options.ceiling,
            freshness_poll: options.poll,
        }
    }

    /// Waits until this node has applied everything that was committed when it started, as a quorum confirms. A node
    /// that was away does not know what it missed, and its latest state may be days old. Until it has caught up, it
    /// returns no view whose freshness it must verify itself. Also returns when the replica ends, which applies nothing
    /// any more.
    pub fn catch_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut applied = self.applied.clone();
            let caught_up = async {
                loop {
                    match self.confirm(monotonic() + CATCH_UP_TRY).await {
                        Ok(revision) => {
                            log_info!(%revision, "caught up with the cluster");
                            return;
                        }
                        Err(error) => log_info!(%error, "not caught up with the cluster yet"),
                    }
                    tokio::time::sleep(CATCH_UP_PAUSE).await;
                }
            };
            tokio::select! {
                () = caught_up => {}
                // Returns only when the sender is gone, and that ends with the replica.
                _ = applied.wait_for(|_| false) => {}
            }
        })
    }

    /// Whether this node's own state is within the maximum staleness.
    pub fn is_fresh(&self) -> bool {
        !*self.removed.borrow()
            && self.fence.borrow().is_none()
            && self.freshness.min_revision_within(self.ceiling).is_some()
    }

    /// Confirms the age of the state periodically, so that reads within a bound need not wait. Ends with the replica.
    pub fn keep_fresh(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut ticks = tokio::time::interval(self.freshness_poll);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            while self.applied.has_changed().is_ok() {
                ticks.tick().await;
                let deadline = monotonic() + CATCH_UP_TRY;
                // Errors are ignored: reads that need a confirmation ask for it themselves.
                let _ = self.confirm_by(self.read_index.get_in_background(deadline), deadline).await;
            }
        })
    }

    /// Fails if this node was removed or fenced: it receives no more changes, so its state is no answer to any request.
    fn is_member(&self) -> Result<(), Error> {
        if *self.removed.borrow() {
            Err(Error::new(ErrorCode::Unavailable, "this node was removed from the cluster; ask another one"))
        } else if self.fence.borrow().is_some() {
            Err(Fence::refusal())
        } else {
            Ok(())
        }
    }

    /// Makes sure that this node has applied everything that was acknowledged before the call. Trusts no read lease, and
    /// waits for no holder of one.
    async fn confirm(&self, deadline: Instant) -> Result<Revision, Error> {
        self.confirm_by(self.read_index.get(deadline), deadline).await
    }

    /// The same with a request for a read index that has not begun yet.
    async fn confirm_by(
        &self,
        read_index: impl Future<Output = Result<Revision, Error>>,
        deadline: Instant,
    ) -> Result<Revision, Error> {
        let asked = BootInstant::now();
        let confirmed = read_index.await?;
        let revision = self.applied_at_least(confirmed, deadline).await?;
        self.freshness.confirm(asked);
        Ok(revision)
    }

    /// The latest applied revision, of a state no older than `bound`.
    async fn within(&self, bound: Duration, local_only: bool, deadline: Instant) -> Result<Revision, Error> {
        if let Some(least) = self.freshness.min_revision_within(bound) {
            let applied = self.applied.borrow().revision;
            return if applied >= least { Ok(applied) } else { self.applied_at_least(least, deadline).await };
        }
        if !local_only {
            return self.confirm(deadline).await;
        }
        let age = self.freshness.age().map_or("of unknown age".to_owned(), |age| format!("up to {age:?} old"));
        let message =
            format!("the state of this node is {age}, but the request only allows {bound:?}; ask another node");
        Err(Error::new(ErrorCode::Unavailable, message))
    }

    /// The revision to read at: never below what the requirement demands.
    async fn revision(&self, requirement: Requirement, deadline: Instant) -> Result<Revision, Error> {
        match requirement {
            Requirement::FullyConsistent if Mutant::LocalToken.is_on() => Ok(self.applied.borrow().revision),
            Requirement::FullyConsistent => self.confirm(deadline).await,
            Requirement::AtLeastAsFresh(revision) => self.reached(revision, deadline).await,
            Requirement::AtExactSnapshot(revision) => {
                self.reached(revision, deadline).await?;
                Ok(revision)
            }
            Requirement::MaxStaleness { bound, local_only } => self.within(bound, local_only, deadline).await,
            Requirement::MaxLag(entries) => {
                let confirmed = self.read_index.get(deadline).await?;
                let oldest = Revision::new(confirmed.index().saturating_sub(entries));
                self.applied_at_least(oldest, deadline).await
            }
            Requirement::MinimizeLatency => self.within(self.ceiling, false, deadline).await,
        }
    }

    /// The revision of a linearizable read of a client. A lease says nothing about the age of the state: awaited writes count
    /// that from the node's read indexes. Nor does it cover an entry that is not stable yet, which the client may have `seen`.
    async fn local_revision(&self, seen: Revision, deadline: Instant) -> Result<Revision, Error> {
        let needed = if Mutant::LeaseIgnoresZookie.is_on() { Revision::ZERO } else { seen };
        let covers = |applied: &Revision| *applied >= needed;
        if let Some(applied) = self.read_leases.local_revision().filter(covers) {
            METRICS.local_reads.by_lease.inc();
            return Ok(applied);
        }
        METRICS.local_reads.by_read_index.inc();
        self.revision(Requirement::FullyConsistent, deadline).await
    }

    /// A view of `store` at the revision that was `found` for `requirement`, after a wait since `begin`.
    fn view_at(
        &self,
        store: StoreId,
        requirement: Requirement,
        begin: Instant,
        found: Result<Revision, Error>,
    ) -> Result<Arc<dyn ReadView>, Error> {
        METRICS.freshness_wait.observe(seconds(begin.elapsed()));
        let revision = match (requirement, found?) {
            (Requirement::AtExactSnapshot(_), revision) => revision,
            // Any later state will do, and is needed if the revision expired while the process was paused.
            (
                Requirement::FullyConsistent
                | Requirement::AtLeastAsFresh(_)
                | Requirement::MaxStaleness { .. }
                | Requirement::MaxLag(_)
                | Requirement::MinimizeLatency,
                revision,
            ) => revision.max(self.store.oldest()),
        };
        // Checked again: the node may have been removed while this read waited.
        self.is_member()?;
        Ok(self.graphs.view_over(store, self.store.view(store, revision)?))
    }

    /// Waits for a revision that a client claims to have seen. Distinguishes a revision that the cluster never reached
    /// from one that this node has yet to apply.
    async fn reached(&self, revision: Revision, deadline: Instant) -> Result<Revision, Error> {
        if Mutant::SkipWait.is_on() {
            return Ok(self.applied.borrow().revision);
        }
        let is_missing = self.applied.borrow().revision < revision;
        let _waiter = is_missing.then(|| self.commit_demand.waiter());
        let local_deadline = deadline.min(monotonic() + LOCAL_WAIT);
        if let Ok(applied) = self.applied_at_least(revision, local_deadline).await {
            return Ok(applied);
        }
        let confirmed = self.read_index.get(deadline).await?;
        if revision > confirmed {
            let message = format!(
                "the zookie names revision {revision}, but the cluster has only reached {confirmed}: the zookie is from \
                 another cluster, or this cluster lost data"
            );
            return Err(Error::new(ErrorCode::ZookieFromFuture, message));
        }
        self.applied_at_least(revision, deadline).await
    }

    async fn applied_at_least(&self, revision: Revision, deadline: Instant) -> Result<Revision, Error> {
        let span = part_of_trace!("wait until applied", quorate.index = revision.index());
        // Usually the revision is applied already, and no timer is needed.
        let here = span.in_scope(|| self.applied.borrow().revision);
        if here >= revision {
            return Ok(here);
        }
        let mut applied = self.applied.clone();
        let reached = applied.wait_for(|mark| mark.revision >= revision).instrument(span);
        match tokio::time::timeout_at(deadline.into(), reached).await {
            Ok(Ok(mark)) => Ok(mark.revision),
            Ok(Err(_)) => Err(Error::new(ErrorCode::Unavailable, "this node is stopping")),
            Err(_) => {
                let at = self.applied.borrow().revision;
                let message =
                    format!("this node has applied revision {at} and did not reach {revision} before the deadline");
                Err(Error::new(ErrorCode::Unavailable, message))
            }
        }
    }
}

impl ViewSource for ReplicaViews {
    fn view(
        &self,
        store: StoreId,
        requirement: Requirement,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Arc<dyn ReadView>, Error>> {
        async move {
            self.is_member()?;
            let begin = Instant::now();
            let found = self.revision(requirement, deadline).await;
            let view = self.view_at(store, requirement, begin, found)?;
            if requirement == Requirement::FullyConsistent {
                await_stable(self, view.revision(), deadline).await?;
            }
            Ok(view)
        }
        .boxed()
    }

    fn local_view(&self, store: StoreId, seen: Revision, deadline: Instant) -> BoxFuture<'_, Result<LocalView, Error>> {
        async move {
            self.is_member()?;
            let begin = Instant::now();
            let found = self.local_revision(seen, deadline).await;
            let view = self.view_at(store, Requirement::FullyConsistent, begin, found)?;
            Ok(if self.is_stable(view.revision()) {
                LocalView::Stable(view)
            } else {
                LocalView::Unstable(TrackedView::new(view, store, Arc::clone(&self.recent_changes)))
            })
        }
        .boxed()
    }

    fn is_stable(&self, revision: Revision) -> bool {
        revision <= self.read_leases.stable()
    }

    fn becomes_stable(&self, revision: Revision, deadline: Instant) -> BoxFuture<'_, bool> {
        let span = part_of_trace!("wait for read leases", quorate.index = revision.index());
        self.read_leases.await_stable(revision, deadline).instrument(span).boxed()
    }

    fn stored_revision(&self) -> Result<Revision, Error> {
        Ok(stored_revision(&*self.store)?)
    }

    fn floors(&self, store: StoreId) -> Arc<Floors> {
        Arc::clone(self.floors.borrow().of(store))
    }

    fn suspensions(&self) -> Arc<SuspensionHistory> {
        Arc::clone(&self.suspensions.borrow())
    }

    fn silence_limits(&self, store: StoreId) -> Option<Arc<[SilenceLimit]>> {
        self.silences.borrow().get(&store).cloned()
    }

    fn jobs(&self, store: StoreId) -> Result<Option<Arc<StoreJobs>>, Error> {
        Ok(self.jobs.borrow().get(&store).cloned())
    }

    fn shadow(&self, store: StoreId) -> Option<Arc<Shadow>> {
        self.shadows.of(store)
    }

    fn directory(&self) -> &dyn StoreCatalog {
        &*self.store
    }

    fn key_values(&self) -> &dyn KeyValues {
        &*self.store
    }

    fn requests(&self) -> Option<&dyn RequestIndex> {
        self.requests.as_deref()
    }

    fn ceiling(&self) -> Duration {
        self.ceiling
    }

    fn age(&self) -> Option<Duration> {
        self.freshness.age()
    }

    fn is_current(&self) -> bool {
        let least = self.freshness.min_revision_within(self.ceiling);
        least.is_some_and(|least| self.applied.borrow().revision >= least) && self.is_member().is_ok()
    }

    fn lineage(&self) -> Lineage {
        self.lineage
    }

    fn level(&self) -> FeatureLevel {
        self.settings.borrow().level
    }

    fn is_closed(&self) -> bool {
        self.settings.borrow().is_closed
    }

    fn previous_clusters(&self) -> Result<Vec<PreviousCluster>, Error> {
        Ok(previous_clusters(&*self.store)?)
    }

    fn zookie_origin(&self, zookie: Zookie) -> Result<ZookieOrigin, Error> {
        if zookie.lineage == self.lineage {
            return Ok(ZookieOrigin::Shared);
        }
        // The earlier lineages are part of the state: a node without state does not know them.
        if self.store.applied() == Revision::ZERO {
            const MESSAGE: &str = "this node has no data of its cluster yet; ask another one";
            return Err(Error::new(ErrorCode::Unavailable, MESSAGE));
        }
        let previous =
            previous_clusters(&*self.store)?.into_iter().rfind(|previous| previous.lineage == zookie.lineage);
        Ok(match previous {
            None => ZookieOrigin::Foreign,
            Some(PreviousCluster { through, .. }) if zookie.revision <= through => ZookieOrigin::Shared,
            Some(PreviousCluster { through, .. }) => ZookieOrigin::Lost { through },
        })
    }

    fn now(&self) -> TimestampMs {
        self.clock.now().max(self.log_time())
    }

    fn clock_time(&self) -> TimestampMs {
        self.clock.now()
    }

    fn time_bounds(&self) -> TimeBounds {
        self.clock.bounds().at_least(self.log_time().into())
    }

    fn log_time(&self) -> TimestampMs {
        self.applied.borrow().cluster_time
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{NodeId, NodeIdentity};
    use quorate_raft::{Connections, quick_replica};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_that_stops_before_it_has_caught_up_tries_no_longer() {
        let dir = tempfile::tempdir().expect("a directory");
        let options = quick_replica(dir.path(), NodeIdentity { lineage: Lineage(7), node_id: NodeId(2) });
        Replica::format(dir.path(), options.membership, &options.store).await.expect("an empty directory");
        // It belongs to no cluster that could tell it what is committed.
        let replica = Replica::open(options, Arc::new(Connections::default())).await.expect("its own directory");
        let options = StalenessOptions { ceiling: Duration::from_secs(10), poll: Duration::from_secs(1) };
        let views = ReplicaViews::new(&replica, options);
        let stopped = async {
            tokio::join!(views.catch_up(), replica.shutdown());
        };
        // Less than one attempt takes.
        tokio::time::timeout(CATCH_UP_TRY / 2, stopped).await.expect("it ends with the replica");
        assert!(!views.is_fresh());
    }
}
