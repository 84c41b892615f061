//! Tracks the current Raft leader, term and members, as far as this node knows them, and lets tasks wait for a change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use openraft::ServerState;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use parking_lot::Mutex;
use quorate_core::model::NodeId;
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::{METRICS, note_election};
use quorate_runtime::{log_info, log_warn};
use quorate_state_machine::NodeAddress;
use tokio::sync::watch;

use crate::network::Peers;
use crate::openraft_types::{TypeConfig, Vote};
use crate::tasks;

/// Follows the leader. The result may be outdated when it is used; a node that no longer leads says so when asked.
///
/// Code that waits for a change here must also read the new values here: openraft updates its full metrics a moment
/// later, so a reader of those could miss the change, and wait on.
#[derive(Clone)]
pub(crate) struct LeaderWatch {
    metrics: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    /// Signals the changes of `metrics` that matter.
    changes: watch::Receiver<()>,
    heard_at: Arc<Mutex<Instant>>,
}

/// Signals each change of the leader, the term or the members. The metrics also change with each append that a follower takes.
async fn signal_changes(
    mut metrics: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    changes: watch::Sender<()>,
) {
    let mut known = None;
    loop {
        let mut current = metrics.borrow_watched().clone();
        current.last_leader_contact = None;
        if known.as_ref() != Some(&current) {
            known = Some(current);
            changes.send_replace(());
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

impl LeaderWatch {
    pub(crate) fn new(metrics: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>) -> Self {
        let (signal, changes) = watch::channel(());
        tasks::spawn(signal_changes(metrics.clone(), signal));
        Self { metrics, changes, heard_at: Arc::new(Mutex::new(monotonic())) }
    }

    /// When this node last accepted a message from a leader.
    pub(crate) fn heard_at(&self) -> Instant {
        *self.heard_at.lock()
    }

    pub(crate) fn note_heard(&self) {
        *self.heard_at.lock() = monotonic();
    }

    /// Waits for the next change of the leader, the term or the members; `false` if there will be none.
    pub(crate) async fn changed(&mut self) -> bool {
        self.changes.changed().await.is_ok()
    }

    pub(crate) fn leads(&self) -> bool {
        self.metrics.borrow_watched().state == ServerState::Leader
    }

    /// The term in which this node leads.
    pub(crate) fn leads_in(&self) -> Option<u64> {
        let metrics = self.metrics.borrow_watched();
        (metrics.state == ServerState::Leader).then_some(metrics.vote.leader_id.term)
    }

    /// Whether this node leads, and is not the only member.
    pub(crate) fn leads_others(&self) -> bool {
        let metrics = self.metrics.borrow_watched();
        metrics.state == ServerState::Leader && metrics.membership_config.membership().nodes().nth(1).is_some()
    }

    /// The ids of all members, including learners, in ascending order.
    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.metrics.borrow_watched().membership_config.membership().nodes().map(|(id, _)| *id).collect()
    }

    /// The voters; two sets while one is replacing the other.
    pub(crate) fn voters(&self) -> Vec<BTreeSet<NodeId>> {
        self.metrics.borrow_watched().membership_config.membership().get_joint_config().clone()
    }

    /// The address of a member; `None` if the node is not a member.
    pub(crate) fn address_of(&self, node_id: NodeId) -> Option<NodeAddress> {
        self.metrics.borrow_watched().membership_config.membership().get_node(&node_id).cloned()
    }

    /// Whether this node leads, and one set of voters is replacing another.
    pub(crate) fn leads_joint_membership(&self) -> bool {
        let metrics = self.metrics.borrow_watched();
        let joint = metrics.membership_config.membership().get_joint_config().len() > 1;
        metrics.state == ServerState::Leader && joint
    }

    /// Keeps the members' addresses in `peers` up to date, for as long as the replica lives.
    pub(crate) async fn publish_addresses(mut self, peers: Arc<Peers>) {
        loop {
            let addresses = {
                let metrics = self.metrics.borrow_watched();
                let members = metrics.membership_config.membership().nodes();
                members.map(|(id, address)| (*id, address.peer.clone())).collect()
            };
            peers.learn(addresses);
            if !self.changed().await {
                return;
            }
        }
    }

    pub(crate) fn current(&self) -> Option<(NodeId, NodeAddress)> {
        let metrics = self.metrics.borrow_watched();
        let leader = metrics.current_leader?;
        let address = metrics.membership_config.membership().get_node(&leader)?.clone();
        Some((leader, address))
    }

    /// The present leader, and the term in which it leads.
    pub(crate) fn current_with_term(&self) -> Option<(NodeId, u64)> {
        let metrics = self.metrics.borrow_watched();
        Some((metrics.current_leader?, metrics.vote.leader_id.term))
    }

    /// The leader that this node follows, and the vote by which it leads; `None` where this node has no vote.
    pub(crate) fn followed(&self) -> Option<(NodeId, NodeAddress, Vote)> {
        let metrics = self.metrics.borrow_watched();
        let follows = |leader: &NodeId| metrics.state == ServerState::Follower && *leader != metrics.id;
        let leader = metrics.current_leader.filter(follows)?;
        let address = metrics.membership_config.membership().get_node(&leader)?.clone();
        Some((leader, address, metrics.vote))
    }

    /// Returns once this node knows another leader than the one with this id and address; otherwise never.
    pub(crate) async fn await_other_leader(&self, leader: NodeId, peer: &str) {
        let mut watch = self.clone();
        while watch.current().is_none_or(|(id, address)| id == leader && address.peer == peer) {
            if !watch.changed().await {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Logs each change of the leader, for as long as the replica lives.
    pub(crate) async fn log_changes(mut self, node_id: NodeId) {
        let mut logged = None;
        loop {
            let (leader, term) = {
                let metrics = self.metrics.borrow_watched();
                (metrics.current_leader, metrics.vote.leader_id.term)
            };
            if logged != Some(leader) {
                METRICS.leader_changes.inc();
                match leader {
                    Some(leader) if leader == node_id => log_info!(node_id = node_id.0, term, "this node leads"),
                    Some(leader) => log_info!(node_id = node_id.0, leader = leader.0, term, "this node follows"),
                    None => log_warn!(node_id = node_id.0, term, "no leader is known"),
                }
                if let Some(leader) = leader {
                    note_election(leader.0, term, leader == node_id);
                }
                logged = Some(leader);
            }
            if !self.changed().await {
                return;
            }
        }
    }

    /// Waits for a leader; `None` if there is none before `deadline`.
    pub(crate) async fn wait(&self, deadline: Instant) -> Option<(NodeId, NodeAddress)> {
        let mut changes = self.changes.clone();
        loop {
            if let Some(leader) = self.current() {
                return Some(leader);
            }
            let changed = tokio::time::timeout_at(deadline.into(), changes.changed()).await;
            if !matches!(changed, Ok(Ok(()))) {
                return self.current();
            }
        }
    }
}
