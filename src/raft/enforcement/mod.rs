//! Lets a write, such as a revocation, wait until it is enforced everywhere. An enforcement point ("point") is a
//! process, such as an edge, that answers checks next to an application, from its own copy of the data and under a
//! lease.
//!
//! Modules, from caller to callee: `wait` (a write waits, on any node) → `leases` (the leader knows which points are
//! missing) → `connections` (the points that are connected to one node). `renewals` forwards requests for leases to the
//! leader, `messages` has what nodes send each other, and `quorate_core::enforcement` the rules. A point may connect to
//! any node, and each node reports to the leader what its points confirm. `nodes` lets a write wait for the nodes, too:
//! `read_index_history` says how long to wait for a silent node, and `replica_age` whether this node answers at all. `slots`
//! counts the points against their limits.

mod connections;
mod leases;
pub(crate) mod messages;
mod nodes;
mod read_index_history;
mod renewals;
mod replica_age;
mod slots;
mod wait;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connections::LocalPoints;
pub use connections::{AwaitedRevisions, PointConnection, SharedDeliveryState};
use leases::LeaderLeases;
pub(super) use messages::PointRequest;
pub use messages::{PointState, RenewalResult};
use nodes::KnownNodes;
pub(super) use nodes::ask_if_applied;
use parking_lot::Mutex;
use quorate_core::model::{NodeId, Revision};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::apply::{PointRecord, PointTable};
use read_index_history::ReadIndexHistory;
pub use replica_age::ReplicaAge;
pub use slots::PointSlots;
use slots::Refusals;
use tokio::sync::{mpsc, watch};
pub use wait::Enforcement;

use super::leader::LeaderWatch;
use super::network::Peers;
use super::propose::Proposer;
use super::state_machine::{AppliedMark, Raft};
use crate::tasks;

/// One node's view of the enforcement points, and its service for them.
pub struct EnforcementPoints {
    raft: Raft,
    peers: Arc<Peers>,
    leader: LeaderWatch,
    proposer: Arc<Proposer>,
    applied: watch::Receiver<AppliedMark>,
    table: watch::Receiver<Arc<PointTable>>,
    /// The ids of the removed members.
    retired: watch::Receiver<Arc<BTreeSet<NodeId>>>,
    known_nodes: Mutex<KnownNodes>,
    read_indexes: Mutex<ReadIndexHistory>,
    replica_age: Arc<ReplicaAge>,
    /// The origin of the times that are passed to the rules in `quorate_core::enforcement`.
    begun: Instant,
    /// Whether the node had a state when it started.
    has_restarted: bool,
    here: LocalPoints,
    leader_leases: Mutex<LeaderLeases>,
    refusals: Mutex<Refusals>,
    /// Notified whenever this node, as the leader, learns of a confirmation.
    confirmed: watch::Sender<u64>,
    /// Notified whenever another write starts to wait for points at this node as the leader.
    begun_waiting: watch::Sender<u64>,
    renewals: mpsc::Sender<renewals::PendingRenewal>,
}

/// The dependencies of [`EnforcementPoints`].
pub(super) struct PointDependencies {
    pub(super) raft: Raft,
    pub(super) peers: Arc<Peers>,
    pub(super) leader: LeaderWatch,
    pub(super) proposer: Arc<Proposer>,
    pub(super) applied: watch::Receiver<AppliedMark>,
    pub(super) table: watch::Receiver<Arc<PointTable>>,
    pub(super) retired: watch::Receiver<Arc<BTreeSet<NodeId>>>,
}

impl EnforcementPoints {
    /// Starts the service for points, which runs until the last handle is dropped.
    pub(super) fn start(foundation: PointDependencies) -> Arc<Self> {
        let PointDependencies { raft, peers, leader, proposer, applied, table, retired } = foundation;
        let (renewals, waiting) = mpsc::channel(renewals::MAX_WAITING);
        let has_restarted = applied.borrow().revision > Revision::ZERO;
        let points = Arc::new(Self {
            raft,
            peers,
            leader,
            proposer,
            applied,
            table,
            retired,
            known_nodes: Mutex::default(),
            read_indexes: Mutex::default(),
            replica_age: Arc::default(),
            begun: monotonic(),
            has_restarted,
            here: LocalPoints::default(),
            leader_leases: Mutex::default(),
            refusals: Mutex::default(),
            confirmed: watch::Sender::new(0),
            begun_waiting: watch::Sender::new(0),
            renewals,
        });
        tasks::spawn(renewals::forward_renewals(Arc::downgrade(&points), waiting));
        tasks::spawn(leases::evict_silent_points(Arc::downgrade(&points)));
        tasks::spawn(nodes::track_leadership_and_removals(
            Arc::downgrade(&points),
            points.leader.clone(),
            points.retired.clone(),
        ));
        points
    }

    /// The points, as far as this node has applied.
    pub fn table(&self) -> Arc<PointTable> {
        Arc::clone(&self.table.borrow())
    }

    /// The age of this node's state, which its reads confirm and obey.
    pub fn replica_age(&self) -> Arc<ReplicaAge> {
        Arc::clone(&self.replica_age)
    }

    /// The revision up to which this node has applied.
    pub fn applied(&self) -> Revision {
        self.applied.borrow().revision
    }

    /// The point as the entry at `registered_at` has registered it; `None` if this node does not apply that entry in
    /// time.
    pub async fn registration(
        &self,
        instance: u64,
        registered_at: Revision,
        deadline: Instant,
    ) -> Option<Arc<PointRecord>> {
        let is_known = self.has_applied(registered_at, deadline).await;
        self.table().get(instance).filter(|_| is_known).cloned()
    }

    /// Follows the revision that writes wait for, in each store, so that points are informed at once.
    pub fn awaited(&self) -> watch::Receiver<Arc<AwaitedRevisions>> {
        self.here.awaited()
    }

    fn now(&self) -> Duration {
        monotonic().saturating_duration_since(self.begun)
    }

    /// Waits until this node has applied the entry at `index`; false if it has not before `deadline`.
    pub async fn has_applied(&self, index: Revision, deadline: Instant) -> bool {
        let _waiter = self.peers.commit_demand().waiter();
        let mut applied = self.applied.clone();
        let reached = applied.wait_for(|mark| mark.revision >= index);
        matches!(tokio::time::timeout_at(deadline.into(), reached).await, Ok(Ok(_)))
    }
}
