//! Lets an awaited write (one that is acknowledged only once it is enforced everywhere) wait for the cluster's nodes as
//! well as for the enforcement points: until no node answers from a state before the write.
//!
//! The wait for one node ends in one of three ways:
//!
//! - The node reports that it has applied the write.
//! - The node reports that its state is too old to answer from, and that its next answer will include the write. So does a node
//!   that joins or catches up (`replica_age`).
//! - The node does not respond, and enough time has passed. A node stops answering once the last read index that it has applied
//!   is older than the ceiling (the maximum staleness). If the node lacks the write, that read index is before the write. The
//!   leader knows the node's *silence*: the time since it last gave the node such an index. Without a leader, the wait counts from
//!   now, since the write is committed. A node that stops in order tells the leader, which then reports an endless silence.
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
/// Most nodes confirm a write within this time. Only after it are the other two ways tried.
const USUAL_RESPONSE_TIME: Duration = Duration::from_millis(20);
/// Pause before a node that lacks the write is asked again whether it is stale, and the leader whether it has stopped.
const STALENESS_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Another node's clock may be slower than this one by 1 / `CLOCK_DRIFT_DIVISOR`.
const CLOCK_DRIFT_DIVISOR: u32 = 20;

/// The present and former members, each with the time at which this process applied its removal. A removal from before the
/// process started gets the time of the start, since the log does not say how long ago it was.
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
    fn possibly_answering(&self, max_wait: Duration, now: Duration) -> Vec<NodeId> {
        let now = if Mutant::AwaitSkipsRemoved.is_on() { Duration::MAX } else { now };
        let is_recent = |removed: Duration| now < removed + 2 * max_wait;
        self.0.iter().filter(|(_, removed)| removed.is_none_or(is_recent)).map(|(node_id, _)| *node_id).collect()
    }
}

/// Records when this node begins to lead, and when members are removed, for as long as the replica lives.
pub(super) async fn track_leadership_and_removals(
    points: Weak<EnforcementPoints>,
    mut leader: LeaderWatch,
    mut retired: watch::Receiver<Arc<BTreeSet<NodeId>>>,
) {
    loop {
        match points.upgrade() {
            Some(points) => points.record_leadership_and_removals(),
            None => return,
        }
        let is_running = tokio::select! {
            biased;
            is_running = leader.changed() => is_running,
            changed = retired.changed() => changed.is_ok(),
        };
        if !is_running {
            return;
        }
    }
}

impl EnforcementPoints {
    /// The longest time for which a write waits for a node that does not respond, if nodes have this `ceiling`.
    pub fn max_node_wait(ceiling: Duration) -> Duration {
        ceiling + ceiling / CLOCK_DRIFT_DIVISOR
    }

    /// Waits until no enforcement point of `store`, or of any store, and no node answers from a state before the entry at `at`.
    /// This node must have applied that entry.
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
        let point_waits = join_all(stores.into_iter().map(|store| self.enforced(store, at, deadline)));
        let (store_results, missing_nodes) = tokio::join!(point_waits, self.missing_nodes(at, ceiling, deadline));
        let mut result =
            Enforcement { enforced: missing_nodes.is_empty(), missing_nodes, max_node_wait, ..Enforcement::default() };
        for store_result in store_results {
            result.enforced &= store_result.enforced;
            result.missing.extend(store_result.missing);
            result.unawaited.extend(store_result.unawaited);
        }
        result
    }

    /// Ends this node's answers from its own replica, and tells the leader, so that no write waits for this process. If the
    /// report is lost, writes wait as after a crash.
    pub async fn report_stop(&self) {
        self.replica_age.stop();
        let is_other_node = |(leader, _): &(NodeId, u64)| *leader != self.peers.node_id();
        if let Some((leader, term)) = self.leader.current_with_term().filter(is_other_node) {
            let stopped = PointRequest::Stopped { process: self.peers.process(), term };
            self.ask_node::<()>(leader, &stopped).await;
        }
    }

    /// Records that a process of a node asks for a read index. Must be called before that index is determined.
    pub(crate) fn record_read_index_request(&self, node_id: NodeId, process: u64) {
        let mut history = self.read_indexes.lock();
        // Read under the lock: once `silence` has seen an entry applied, no request is recorded with an earlier index.
        history.record(node_id, process, self.applied(), self.now());
    }

    /// As the leader: the time since a node was last given a read index before `at`. All later read indexes include `at`.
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

    fn record_leadership_and_removals(&self) {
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
        self.record_leadership_and_removals();
        let max_wait = Self::max_node_wait(ceiling);
        let nodes = self.known_nodes.lock().possibly_answering(max_wait, self.now());
        let nodes = if Mutant::AwaitSkipsNodes.is_on() { Vec::new() } else { nodes };
        let others = nodes.into_iter().filter(|node_id| *node_id != self.peers.node_id());
        let waits = others.map(|node_id| async move {
            tokio::select! {
                biased;
                () = self.until_applied(node_id, at) => None,
                () = self.until_reported_stale(node_id, at, ceiling) => None,
                () = self.until_surely_stale(node_id, at, max_wait) => None,
                () = sleep_until(deadline.into()) => Some(node_id),
            }
        });
        join_all(waits).await.into_iter().flatten().collect()
    }

    /// Returns once so much time has passed that a node without the entry at `at` must have stopped answering.
    async fn until_surely_stale(self: &Arc<Self>, node_id: NodeId, at: Revision, max_wait: Duration) {
        let mut stale_at = monotonic() + max_wait;
        let mut pause = USUAL_RESPONSE_TIME;
        // The leader is asked again, since the node may report its stop meanwhile.
        while timeout_at(stale_at.into(), sleep(pause)).await.is_ok() {
            let request = PointRequest::Silence { node_id, at };
            pause = RETRY_PAUSE;
            if let Some(Ok(silence)) = self.ask_leader::<NodeSilence>(&request, stale_at).await {
                stale_at = stale_at.min(monotonic() + max_wait.saturating_sub(silence));
                pause = STALENESS_POLL_INTERVAL;
            }
        }
    }

    /// Returns once a node has said that its state is too old to answer from, and that its next answer will have the entry at `at`.
    async fn until_reported_stale(&self, node_id: NodeId, at: Revision, ceiling: Duration) {
        sleep(USUAL_RESPONSE_TIME).await;
        while self.ask_node(node_id, &PointRequest::RequireIfStale { at, ceiling }).await != Some(true) {
            sleep(STALENESS_POLL_INTERVAL).await;
        }
    }

    /// Returns once `member` has said that it has applied the entry at `at`.
    async fn until_applied(&self, member: NodeId, at: Revision) {
        while ask_if_applied(&self.peers, &self.leader, member, at).await != Some(true) {
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Whether `member` applies the entry at `at` within [`APPLY_TIMEOUT`]; `None` if it does not answer.
pub(crate) async fn ask_if_applied(peers: &Peers, leader: &LeaderWatch, member: NodeId, at: Revision) -> Option<bool> {
    let address = leader.address_of(member)?;
    let request = codec::encode(&PointRequest::Applied { at, timeout: APPLY_TIMEOUT });
    let reply = peers.call(Rpc::Points, &address.peer, member, MessageKind::Points, request, APPLY_TIMEOUT * 2).await;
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
        let possibly_answering = |known: &KnownNodes, now: u32| -> Vec<u64> {
            known.possibly_answering(10 * second, now * second).iter().map(|id| id.0).collect()
        };
        assert_eq!([possibly_answering(&known, 20), possibly_answering(&known, 60)], [vec![1, 2, 3, 4], vec![1, 3, 4]]);
        known.update(&[1, 3].map(NodeId), &[2, 4].map(NodeId).into(), 60 * second);
        known.update(&[1, 3].map(NodeId), &[2, 4].map(NodeId).into(), 70 * second);
        assert_eq!([possibly_answering(&known, 79), possibly_answering(&known, 80)], [vec![1, 3, 4], vec![1, 3]]);
    }
}
