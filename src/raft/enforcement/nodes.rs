//! Lets an awaited write (one that is acknowledged only once it is enforced everywhere) wait for the cluster's nodes as
//! well as for the enforcement points: until no node answers from a state before the write.
//!
//! If a node does not respond, the write waits until that node must have stopped answering. A node counts the age of
//! its state from its last request for a read index that it has applied, and stops answering when that age reaches the
//! ceiling (the maximum staleness). If the node lacks the write, that read index is before the write. The leader knows
//! when it last gave the node such an index; without the leader, the wait counts from now, since the write is
//! committed.
//!
//! A node that answers no checks delays no write. One that joins or catches up says so when it is asked (`replica_age`). One
//! that stops in order has told the leader, which then counts it as silent for ever.
//!
//! A node that was removed may not know it, so the write waits for that node as for a member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_core::model::{NodeId, Revision, StoreId};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_state_machine::codec;
use tokio::sync::watch;
use tokio::time::{sleep, sleep_until, timeout_at};

use super::messages::{NodeSilence, PointRequest};
use super::{Enforcement, EnforcementPoints, leases};
use crate::leader::LeaderWatch;
use crate::leader_confirmation::read_core;
use crate::network::{MessageKind, Peers, Rejection, Rpc};

/// How long a node waits for the entry before it reports that it lacks the entry.
const APPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause before a node is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// How long a node has to respond before the leader is asked about it. Most do.
const SILENT_AFTER: Duration = Duration::from_millis(20);
/// Pause before a node that lacks the write is asked again whether it is stale, and the leader whether it has stopped.
const STALE_PAUSE: Duration = Duration::from_millis(250);
/// The clock of another node may be slower than this one by one part in this many.
const DRIFT: u32 = 20;

/// The nodes that this process has known as members or as removed, each with the time when it applied the removal.
/// Removals from before its start count as of then: the log does not say how long ago they were.
#[derive(Debug, Default)]
pub(super) struct KnownNodes(BTreeMap<NodeId, Option<Duration>>);

impl KnownNodes {
    fn update(&mut self, members: &[NodeId], retired: &BTreeSet<NodeId>, now: Duration) {
        for member in members {
            self.0.entry(*member).or_default();
        }
        for removed in retired {
            self.0.entry(*removed).or_default().get_or_insert(now);
        }
    }

    /// The nodes that may still answer. The leader gives read indexes to a removed node until it has applied the removal
    /// itself, which may be later than here: so such a node counts for twice `max_wait`.
    fn answering(&self, max_wait: Duration, now: Duration) -> Vec<NodeId> {
        let now = if Mutant::AwaitSkipsRemoved.is_on() { Duration::MAX } else { now };
        let is_recent = |removed: Duration| now < removed + 2 * max_wait;
        self.0.iter().filter(|(_, removed)| removed.is_none_or(is_recent)).map(|(node_id, _)| *node_id).collect()
    }
}

/// Notes when this node begins to lead, and when members are removed, for as long as the replica lives.
pub(super) async fn follow_cluster(
    points: Weak<EnforcementPoints>,
    mut leader: LeaderWatch,
    mut retired: watch::Receiver<Arc<BTreeSet<NodeId>>>,
) {
    loop {
        match points.upgrade() {
            Some(points) => points.note_cluster(),
            None => return,
        }
        let lives = tokio::select! {
            biased;
            lives = leader.changed() => lives,
            changed = retired.changed() => changed.is_ok(),
        };
        if !lives {
            return;
        }
    }
}

impl EnforcementPoints {
    /// The longest time for which a write waits for a node that does not respond, if nodes have this `ceiling`.
    pub fn max_node_wait(ceiling: Duration) -> Duration {
        ceiling + ceiling / DRIFT
    }

    /// Waits until every point of `store`, or of all stores, decides by the entry at `at`, and until every node has
    /// applied it or can no longer answer from a state that is `ceiling` old. This node must have applied it.
    pub async fn enforced_with_nodes(
        self: &Arc<Self>,
        store: Option<StoreId>,
        at: Revision,
        ceiling: Duration,
        deadline: Instant,
    ) -> Enforcement {
        let stores: BTreeSet<StoreId> = match store {
            Some(store) => [store].into(),
            None => self.table().registered().map(|(_, point)| point.store).collect(),
        };
        let max_node_wait = Self::max_node_wait(ceiling);
        let of_stores = join_all(stores.into_iter().map(|store| self.enforced(store, at, deadline)));
        let (of_stores, missing_nodes) = tokio::join!(of_stores, self.missing_nodes(at, ceiling, deadline));
        let enforced = missing_nodes.is_empty();
        let mut all = Enforcement { enforced, missing_nodes, max_node_wait, ..Enforcement::default() };
        for of_store in of_stores {
            all.enforced &= of_store.enforced;
            all.missing.extend(of_store.missing);
            all.unawaited.extend(of_store.unawaited);
        }
        all
    }

    /// Ends this node's answers from its own replica, and tells the leader, so that no write waits for this process. If the
    /// report is lost, writes wait as after a crash.
    pub async fn report_stop(&self) {
        self.replica_age.stop();
        let of_another = |(leader, _): &(NodeId, u64)| *leader != self.peers.node_id();
        if let Some((leader, term)) = self.leader.current_with_term().filter(of_another) {
            let stopped = PointRequest::Stopped { process: self.peers.process(), term };
            self.ask_node::<()>(leader, &stopped).await;
        }
    }

    /// Records that a process of a node asks for a read index. Must be called before that index is determined.
    pub(crate) fn note_read_index_request(&self, node_id: NodeId, process: u64) {
        let mut history = self.read_indexes.lock();
        // Read under the lock: once `silence` has seen an entry applied, no request is recorded with an earlier index.
        history.record(node_id, process, self.applied(), self.now());
    }

    /// As the leader: for how long a node has been given no read index before `at`. It gets none any more.
    pub(super) async fn silence(&self, node_id: NodeId, at: Revision) -> NodeSilence {
        if !self.has_applied(at, monotonic() + leases::APPLY_TIMEOUT).await {
            return Err(Rejection::NotConfirmed("the leader has not applied the write yet".into()));
        }
        // The entry must not be of a later term, whose leader has a history of its own. The metrics may lag behind that.
        let term = read_core(&self.raft, |state| state.vote_ref().leader_id.term).await;
        let Some(term) = term.filter(|term| self.leader.leads_in() == Some(*term)) else {
            return Err(Rejection::NotLeader { leader: self.leader.current() });
        };
        let mut history = self.read_indexes.lock();
        history.lead(term, self.now());
        Ok(history.silence(node_id, at, self.now()))
    }

    fn note_cluster(&self) {
        if let Some(term) = self.leader.leads_in() {
            let mut history = self.read_indexes.lock();
            history.lead(term, self.now());
        }
        let members = self.leader.members();
        let retired = Arc::clone(&self.retired.borrow());
        self.known_nodes.lock().update(&members, &retired, self.now());
    }

    /// The nodes that may still answer from a state before `at` at the deadline. This node must have applied that entry.
    pub async fn missing_nodes(self: &Arc<Self>, at: Revision, ceiling: Duration, deadline: Instant) -> Vec<NodeId> {
        self.note_cluster();
        let max_wait = Self::max_node_wait(ceiling);
        let me = self.peers.node_id();
        let nodes = self.known_nodes.lock().answering(max_wait, self.now());
        let nodes = if Mutant::AwaitSkipsNodes.is_on() { Vec::new() } else { nodes };
        let others = nodes.into_iter().filter(|node_id| *node_id != me);
        let waits = others.map(|node_id| async move {
            tokio::select! {
                biased;
                () = self.applied_by(node_id, at) => None,
                () = self.until_stale(node_id, at, ceiling) => None,
                () = self.wait_out(node_id, at, max_wait) => None,
                () = sleep_until(deadline.into()) => Some(node_id),
            }
        });
        join_all(waits).await.into_iter().flatten().collect()
    }

    /// Returns once the state of a node is too old to answer from, if it lacks the entry at `at`.
    async fn wait_out(self: &Arc<Self>, node_id: NodeId, at: Revision, max_wait: Duration) {
        let mut end = monotonic() + max_wait;
        let mut pause = SILENT_AFTER;
        // The leader is asked again, since the node may report its stop meanwhile.
        while timeout_at(end.into(), sleep(pause)).await.is_ok() {
            let asked = PointRequest::Silence { node_id, at };
            pause = RETRY_PAUSE;
            if let Some(Ok(silence)) = self.ask_leader::<NodeSilence>(&asked, end).await {
                end = end.min(monotonic() + max_wait.saturating_sub(silence));
                pause = STALE_PAUSE;
            }
        }
    }

    /// Returns once a node has said that its state is too old to answer from, and that its next answer will have the entry at `at`.
    async fn until_stale(&self, node_id: NodeId, at: Revision, ceiling: Duration) {
        sleep(SILENT_AFTER).await;
        while self.ask_node(node_id, &PointRequest::RequireIfStale { at, ceiling }).await != Some(true) {
            sleep(STALE_PAUSE).await;
        }
    }

    /// Returns once `member` has said that it has applied the entry at `at`.
    async fn applied_by(&self, member: NodeId, at: Revision) {
        while ask_if_applied(&self.peers, &self.leader, member, at).await != Some(true) {
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Whether `member` applies the entry at `at` within [`APPLY_TIMEOUT`]; `None` if it does not answer.
pub(crate) async fn ask_if_applied(peers: &Peers, leader: &LeaderWatch, member: NodeId, at: Revision) -> Option<bool> {
    let address = leader.address_of(member)?;
    let asked = codec::encode(&PointRequest::Applied { at, timeout: APPLY_TIMEOUT });
    let reply = peers.call(Rpc::Points, &address.peer, member, MessageKind::Points, asked, APPLY_TIMEOUT * 2).await;
    codec::decode(&reply.ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_counts_until_some_time_after_its_removal_was_applied() {
        let second = Duration::from_secs(1);
        let mut known = KnownNodes::default();
        known.update(&[1, 3, 4].map(NodeId), &[2].map(NodeId).into(), second);
        // The removal of 4 is in the log, but not committed.
        known.update(&[1, 3].map(NodeId), &[2].map(NodeId).into(), 2 * second);
        let answering = |known: &KnownNodes, now: u32| -> Vec<u64> {
            known.answering(10 * second, now * second).iter().map(|id| id.0).collect()
        };
        assert_eq!([answering(&known, 20), answering(&known, 60)], [vec![1, 2, 3, 4], vec![1, 3, 4]]);
        known.update(&[1, 3].map(NodeId), &[2, 4].map(NodeId).into(), 60 * second);
        known.update(&[1, 3].map(NodeId), &[2, 4].map(NodeId).into(), 70 * second);
        assert_eq!([answering(&known, 79), answering(&known, 80)], [vec![1, 3, 4], vec![1, 3]]);
    }
}
