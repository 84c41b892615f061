//! The `ViewSource` trait, through which the services read: it takes a consistency requirement, and returns a view (a
//! read-only snapshot of one store) that satisfies the requirement.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{self, BoxFuture};
use futures::{FutureExt as _, TryFutureExt as _};
use quorate_core::model::{
    Error, Floors, Lineage, Revision, SilenceLimit, StoreId, SuspensionHistory, TimeBounds, TimestampMs,
};
use quorate_raft::PreviousCluster;
use quorate_state_machine::{FeatureLevel, Shadow, StoreJobs};
use quorate_storage::recent_changes::TrackedView;
use quorate_storage::store::{KeyValues, ReadView, RequestIndex, StoreCatalog};

use crate::{Requirement, Zookie};

/// A view with every write that was acknowledged before it was asked for.
pub enum LocalView {
    /// Its revision is stable.
    Stable(Arc<dyn ReadView>),
    /// Its revision was not stable. Nothing that follows from it may be answered, not even an error, before
    /// [`TrackedView::unchanged_since`] is.
    Unstable(TrackedView),
}

/// The relation of a zookie to a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ZookieOrigin {
    /// Its index names the same state here.
    Shared,
    /// It is from a cluster that this one replaces, and the restore or recovery has not kept its state.
    Lost {
        /// The last index in the backup.
        through: Revision,
    },
    /// It is from an unrelated cluster, and means nothing here.
    Foreign,
}

/// Provides views that satisfy a requirement. The provided methods are right where no node holds a read lease.
pub trait ViewSource: Send + Sync {
    /// Returns a view of `store` that satisfies `requirement`. Waits for it until `deadline` if needed, then fails with
    /// `Unavailable`, `DeadlineExceeded`, `ZookieFromFuture` or `RevisionExpired`. A fully consistent view is confirmed
    /// by the leader, and stable.
    fn view(
        &self,
        store: StoreId,
        requirement: Requirement,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Arc<dyn ReadView>, Error>>;

    /// A fully consistent view that may rest on this node's read lease, and need not be stable yet. It includes `seen`, if that
    /// is committed.
    fn local_view(
        &self,
        store: StoreId,
        _seen: Revision,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<LocalView, Error>> {
        self.view(store, Requirement::FullyConsistent, deadline).map_ok(LocalView::Stable).boxed()
    }

    /// Whether this node knows that every node which may hold a read lease has applied a revision.
    fn is_stable(&self, _: Revision) -> bool {
        true
    }

    /// Waits for that; `false` at the deadline. [`await_stable`](crate::await_stable) has the error for it.
    fn becomes_stable(&self, _: Revision, _: Instant) -> BoxFuture<'_, bool> {
        future::ready(true).boxed()
    }

    /// The revision that has to be stable before anything is reported that was read beside a view until now.
    fn stored_revision(&self) -> Result<Revision, Error> {
        Ok(Revision::ZERO)
    }

    /// The floors of `store` that this node has applied: at least all that were set up to the revision of any view that
    /// it has returned.
    fn floors(&self, store: StoreId) -> Arc<Floors>;

    /// The suspensions that this node has applied: at least all changes up to the revision of any view that it has
    /// returned.
    fn suspensions(&self) -> Arc<SuspensionHistory>;

    /// The maximum silences of the sources of a store, in the state that this node has applied; `None` if the store never had
    /// one.
    fn silence_limits(&self, _: StoreId) -> Option<Arc<[SilenceLimit]>> {
        None
    }

    /// The jobs of a store, and all their gates up to the revision of any view that this node has returned; `None` if there are
    /// neither.
    fn jobs(&self, store: StoreId) -> Result<Option<Arc<StoreJobs>>, Error> {
        Ok(StoreJobs::read(self.key_values(), store)?.map(Arc::new))
    }

    /// The shadow schema that checks of `store` are also tried with. Costs next to nothing if there is none.
    fn shadow(&self, store: StoreId) -> Option<Arc<Shadow>>;

    /// The stores in the state that this node has applied, which is at least as new as any view that it has returned.
    fn directory(&self) -> &dyn StoreCatalog;

    /// The records that commands keep beside relationships, in the state that this node has applied.
    fn key_values(&self) -> &dyn KeyValues;

    /// The idempotency keys in the state that this node has applied; `None` if the state cannot list them.
    fn requests(&self) -> Option<&dyn RequestIndex> {
        None
    }

    /// The greatest age of the state that any read of the present is answered from.
    fn ceiling(&self) -> Duration;

    /// The maximum possible age of the state that this node has applied; `None` while it is unknown.
    fn age(&self) -> Option<Duration>;

    /// Whether the state that this node has applied is within the ceiling, and has every write that has waited for this node.
    fn is_current(&self) -> bool {
        self.age().is_some_and(|age| age <= self.ceiling())
    }

    fn lineage(&self) -> Lineage;

    /// The feature level of the state that this node has applied. The cluster never loses it.
    fn level(&self) -> FeatureLevel;

    /// Whether the cluster waits for an operator to open it, in the state that this node has applied. A backup is never
    /// closed: its answers let nobody in.
    fn is_closed(&self) -> bool {
        false
    }

    /// The clusters that this one replaces, the oldest first.
    fn previous_clusters(&self) -> Result<Vec<PreviousCluster>, Error> {
        Ok(Vec::new())
    }

    /// Determines the relation of a zookie to this cluster.
    fn zookie_origin(&self, zookie: Zookie) -> Result<ZookieOrigin, Error> {
        Ok(if zookie.lineage == self.lineage() { ZookieOrigin::Shared } else { ZookieOrigin::Foreign })
    }

    /// [`ViewSource::clock_time`], but at least the largest leader time in the applied state, so that no slow clock lets a
    /// relationship outlive its time.
    fn now(&self) -> TimestampMs;

    /// This node's clock; while it doubts a jump, the earlier of the two times.
    fn clock_time(&self) -> TimestampMs {
        self.now()
    }

    /// The time of checks and lookups: [`ViewSource::now`], and the same with the later of the two times.
    fn time_bounds(&self) -> TimeBounds {
        self.now().into()
    }

    /// The largest leader time in the applied state. Later entries are applied with no earlier time, up to a repair.
    fn log_time(&self) -> TimestampMs;
}
