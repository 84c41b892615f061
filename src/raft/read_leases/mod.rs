//! Read leases: the nodes of some regions answer linearizable reads from their own state, and every write waits for
//! them. A node with a lease is a *holder*. The *stable index* is the last index that every holder has applied.
//!
//! Modules, in the order of events: `regions` (an operator names them) → `holder` (a node of such a region registers,
//! renews and reports) → `grantor` (the leader grants leases, removes holders whose leases ended, and announces the
//! stable index) → `stable_index` (what each node knows of it). `notifier` carries reports and announcements,
//! `messages` has what nodes send each other, and `quorate_core::enforcement` the rules. While no region is named and
//! no holder remains, both tasks sleep and nothing is sent.

mod applied_history;
mod grantor;
mod holder;
pub(crate) mod messages;
mod notifier;
mod regions;
mod stable_index;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use grantor::GrantorState;
use messages::LeaseMessage;
use parking_lot::Mutex;
use quorate_core::enforcement::LeaseHolder;
use quorate_core::model::{LocalityName, NodeId, Revision};
use quorate_runtime::clock::{BootInstant, WallClock, monotonic};
use quorate_state_machine::apply::{ClusterSettings, HolderTable};
use quorate_state_machine::codec;
use serde::de::DeserializeOwned;
pub(crate) use stable_index::StableIndex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::leader::LeaderWatch;
use crate::network::{MessageKind, Peers, Rpc};
use crate::propose::Proposer;
use crate::read_index::ReadIndex;
use crate::snapshot::SnapshotDirectory;
use crate::state_machine::AppliedMark;
use crate::tasks;

/// Time limit for one message about leases.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after a message or a proposal that failed.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// What [`ReadLeases`] works with.
pub(crate) struct LeaseDependencies {
    pub(crate) peers: Arc<Peers>,
    pub(crate) leader: LeaderWatch,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) read_index: ReadIndex,
    pub(crate) stable: Arc<StableIndex>,
    pub(crate) applied: watch::Receiver<AppliedMark>,
    pub(crate) table: watch::Receiver<Arc<HolderTable>>,
    pub(crate) settings: watch::Receiver<Arc<ClusterSettings>>,
    /// Knows whether a file of this node is damaged.
    pub(crate) snapshots: Arc<SnapshotDirectory>,
    /// The machine's time of day as it is: a jump that the node distrusts may be the end of a freeze.
    pub(crate) time_of_day: Arc<dyn WallClock>,
}

/// One node's part in local reads: as a holder, as the leader, or only as one that knows the stable index.
pub struct ReadLeases {
    node: LeaseDependencies,
    /// The origin of the holder's times. They include the machine's sleep, or a lease would outlast it.
    booted: BootInstant,
    /// The origin of the leader's times. If they stop while the machine sleeps, the leader only waits longer.
    begun: Instant,
    holder: Mutex<LeaseHolder>,
    /// False if `holder` has no lease, so that reads on other nodes take no lock.
    may_hold: AtomicBool,
    /// Until when this node asks for no lease, since it is about to stop or to be removed.
    resigned_until: Mutex<Option<Instant>>,
    /// Since when a lease was missing whenever this node looked.
    missing_since: Mutex<Option<Instant>>,
    grantor: Mutex<GrantorState>,
}

/// Local reads, as one node knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalReadStatus {
    /// The regions whose nodes hold leases.
    pub regions: BTreeSet<LocalityName>,
    pub stable: Revision,
    /// For how long this node has had no usable lease, although it is in one of the regions and does not lead.
    pub lease_missing: Option<Duration>,
    /// How long its lease lasts without a renewal, if it has a usable one.
    pub lease_left: Option<Duration>,
    /// The holders that writes wait for, by node. After a crash, a node's earlier process is listed until it is evicted.
    pub holders: Vec<HolderStatus>,
}

/// A holder that writes wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HolderStatus {
    pub node_id: NodeId,
    pub registered_at: Revision,
    /// What only the leader knows.
    pub progress: Option<HolderProgress>,
}

/// What the leader knows of a holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HolderProgress {
    /// The last index that it has reported as applied, but at least its registration.
    pub applied: Revision,
    /// How long its lease may still last.
    pub lease_left: Duration,
    /// For how long the oldest entry that it lacks has waited for it; zero if it lacks none.
    pub delay: Duration,
}

impl ReadLeases {
    /// Starts the tasks of holder and leader, which end with `stopping`, or with Raft.
    pub(crate) fn start(node: LeaseDependencies, stopping: &CancellationToken) -> Arc<Self> {
        let leases = Arc::new(Self {
            node,
            booted: BootInstant::now(),
            begun: monotonic(),
            holder: Mutex::default(),
            may_hold: AtomicBool::new(false),
            resigned_until: Mutex::default(),
            missing_since: Mutex::default(),
            grantor: Mutex::default(),
        });
        tasks::spawn_until(stopping, Arc::clone(&leases).run_holder());
        tasks::spawn_until(stopping, Arc::clone(&leases).run_grantor());
        leases
    }

    /// Whether regions are named or holders remain, as far as this node has applied.
    pub fn is_on(&self) -> bool {
        self.node.table.borrow().is_on()
    }

    /// The last index that every possible holder of a lease has applied, as far as this node knows. It never goes back, and may
    /// be ahead of this node's applied index. Without holders, it is at least that.
    pub fn stable(&self) -> Revision {
        self.node.stable.get()
    }

    /// Waits until `revision` is stable; false if it is not by `deadline`, or this node stops.
    pub async fn await_stable(&self, revision: Revision, deadline: Instant) -> bool {
        self.node.stable.reach(revision, deadline).await
    }

    /// Local reads, as this node knows them now.
    pub fn status(&self) -> LocalReadStatus {
        let table = self.table();
        let mut holders = self.holders_as_leader().unwrap_or_else(|| {
            let listed = table.holders.values();
            listed
                .map(|holder| HolderStatus {
                    node_id: holder.node_id,
                    registered_at: holder.registered_at,
                    progress: None,
                })
                .collect()
        });
        holders.sort_by_key(|holder| (holder.node_id, holder.registered_at));
        LocalReadStatus {
            regions: table.regions.clone(),
            stable: self.stable(),
            lease_missing: self.lease_missing(),
            lease_left: self.lease().map(|(_, left)| left),
            holders,
        }
    }

    /// Answers a message from another node.
    pub(crate) async fn answer(&self, message: LeaseMessage) -> Vec<u8> {
        match message {
            LeaseMessage::Renew { instance, applied } => codec::encode(&self.grant(instance, applied).await),
            LeaseMessage::Applied { instance, applied } => codec::encode(&self.record_report(instance, applied)),
            LeaseMessage::Stable(index) => {
                self.node.stable.raise(index);
                codec::encode(&true)
            }
            LeaseMessage::Resign => {
                self.resign().await;
                codec::encode(&true)
            }
        }
    }

    /// Sends a message to a member; `None` if no answer arrived.
    async fn call<T: DeserializeOwned>(&self, to: NodeId, message: LeaseMessage) -> Option<T> {
        let address = self.node.leader.address_of(to)?.peer;
        let payload = codec::encode(&message);
        // Beside the heartbeats: neither a report nor a renewal may wait behind a large append.
        let reply = self.node.peers.call(Rpc::Heartbeat, &address, to, MessageKind::ReadLeases, payload, CALL_TIMEOUT);
        codec::decode(&reply.await.ok()?).ok()
    }

    fn table(&self) -> Arc<HolderTable> {
        Arc::clone(&self.node.table.borrow())
    }

    fn applied(&self) -> Revision {
        self.node.applied.borrow().revision
    }

    /// Waits until this node has applied `index`; false if it has not by `deadline`.
    async fn has_applied(&self, index: Revision, deadline: Instant) -> bool {
        let mut applied = self.node.applied.clone();
        let reached = applied.wait_for(|mark| mark.revision >= index);
        matches!(tokio::time::timeout_at(deadline.into(), reached).await, Ok(Ok(_)))
    }
}
