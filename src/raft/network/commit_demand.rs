//! Tracks which followers need each new commit index at once (have a *demand*), so that the leader does not delay it.
//!
//! During a run of writes, the leader holds back an append that carries only the commit index, because the next entries will
//! carry that index too (`append_pipeline`). That would delay a read at a follower. So a follower announces, with every
//! message, whether its commit indexes may wait: they may not while anything there waits for an entry, nor for [`LINGER`]
//! afterwards. Versions up to 1.0 announce nothing, and get each commit index at once.
//!
//! Only latency depends on this. A commit index that is held back is sent after a few milliseconds in any case.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::NodeId;
use quorate_runtime::clock::monotonic;
use tokio::sync::{Notify, watch};

use super::peers::Peers;
use crate::leader::LeaderWatch;

/// For how long after a wait this node still needs each commit index at once, so that the next read need not ask for it.
const LINGER: Duration = Duration::from_secs(2);
/// Time limit for the message that tells the leader of a wait.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// This node's need for commit indexes, and what the other nodes have announced of theirs.
#[derive(Debug, Default)]
pub struct CommitDemand {
    own: Mutex<OwnDemand>,
    /// Notified when a wait begins while the leader may be holding back a commit index.
    begun: Notify,
    /// The nodes whose commit indexes may wait.
    deferrable: watch::Sender<BTreeSet<NodeId>>,
}

#[derive(Debug, Default)]
struct OwnDemand {
    waiters: usize,
    lingers_until: Option<Instant>,
}

impl OwnDemand {
    fn is_absent(&self) -> bool {
        self.waiters == 0 && self.lingers_until.is_none_or(|until| until <= monotonic())
    }
}

/// While this value lives, its node gets each commit index at once.
pub struct CommitWaiter<'a>(&'a CommitDemand);

impl Drop for CommitWaiter<'_> {
    fn drop(&mut self) {
        // In this order, so that the demand has no gap.
        self.0.note_request();
        self.0.own.lock().waiters -= 1;
    }
}

impl CommitDemand {
    /// Begins a wait for this node to apply an entry.
    pub fn waiter(&self) -> CommitWaiter<'_> {
        let mut own = self.own.lock();
        if own.is_absent() {
            self.begun.notify_one();
        }
        own.waiters += 1;
        CommitWaiter(self)
    }

    /// Records that this node is about to send the leader a client's request, whose envelope then announces the demand.
    pub(crate) fn note_request(&self) {
        self.own.lock().lingers_until = Some(monotonic() + LINGER);
    }

    /// What this node announces.
    pub(super) fn may_wait_here(&self) -> bool {
        self.own.lock().is_absent()
    }

    /// Records what another node has announced.
    pub(super) fn record(&self, node_id: NodeId, may_wait: bool) {
        self.deferrable.send_if_modified(|nodes| if may_wait { nodes.insert(node_id) } else { nodes.remove(&node_id) });
    }

    pub(super) fn may_wait_at(&self, node_id: NodeId) -> bool {
        self.deferrable.borrow().contains(&node_id)
    }

    /// Returns once the commit indexes of that node may not wait.
    pub(super) async fn arises_at(&self, node_id: NodeId) {
        let mut deferrable = self.deferrable.subscribe();
        // The sender is in `self`, so this cannot fail.
        let _ = deferrable.wait_for(|nodes| !nodes.contains(&node_id)).await;
    }
}

/// Sends the leader a message, for the announcement on it, whenever a demand begins on this node.
pub(crate) async fn announce_demand(peers: Arc<Peers>, leader: LeaderWatch) {
    loop {
        peers.commit_demand().begun.notified().await;
        if let Some((id, address)) = leader.current().filter(|(id, _)| *id != peers.node_id()) {
            // After a failure, the reply to the next append tells the leader.
            let _ = peers.ask_status(&address.peer, id, NOTIFY_TIMEOUT).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_demand_outlasts_its_waits_and_only_its_beginning_costs_a_message() {
        let demand = CommitDemand::default();
        let tells_leader = || demand.begun.notified().now_or_never().is_some();
        assert!(demand.may_wait_here());
        let watcher = demand.waiter();
        assert!(tells_leader());
        drop(demand.waiter());
        sleep(2 * LINGER).await;
        assert!(!demand.may_wait_here(), "the watcher still waits");
        drop(watcher);
        sleep(LINGER / 2).await;
        assert!(!demand.may_wait_here());
        sleep(LINGER).await;
        assert!(demand.may_wait_here());

        demand.note_request();
        assert!(!demand.may_wait_here());
        drop(demand.waiter());
        assert!(!tells_leader(), "the request has told it");
    }
}
