//! Brings a node into the cluster without an operator, from the list of the voters' addresses (`cluster.peers`). An
//! *empty* node (one without data) forms the cluster, joins it, or replaces the member that was at its address before
//! the volume was lost.
//!
//! Invariants:
//! - Only the first listed node forms a cluster, and only if every listed node has just said that it is empty and has the same
//!   list. Silence is never taken for an empty node.
//! - A node joins only if all listed members that answer belong to one cluster.
//! - An empty node always gets a new id. The leader decides whether the node is configured for this cluster, and
//!   whether the node's predecessor is removed: see `replacement`.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_core::model::{Lineage, NodeId, NodeIdentity};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_info;
use quorate_state_machine::NodeAddress;

use super::MemberChanges;
use super::join::ask_for_id;
use super::replacement::{VacateRequest, request_vacancy};
use crate::leader_confirmation::read_core;
use crate::network::{Announcement, EmptyNode, Introduction, Peers, Transport, ask_introduction};
use crate::state_machine::metrics_of;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);
/// Pause between two checks that the listed nodes belong to this member's cluster.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time limit for one attempt to become a learner or a voter; longer than the leader waits for a node to catch up.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The way into a cluster that is open to a node without data: forming the cluster, or joining it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Opening {
    Form,
    Join(FoundCluster),
}

/// A cluster, with the listed addresses at which its members have answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundCluster {
    lineage: Lineage,
    members: Vec<String>,
}

/// What answered at each listed address, in the order of the list.
type Answers = Vec<(String, Result<Introduction, String>)>;

/// Brings one node into the cluster of the listed addresses.
pub struct Enrollment {
    transport: Arc<dyn Transport>,
    address: NodeAddress,
    announcement: Announcement,
    me: EmptyNode,
    /// Then it forms no cluster by itself, whatever becomes of that member.
    has_seen_member: AtomicBool,
    /// Whether [`Self::complete`] has returned.
    is_complete: AtomicBool,
    /// The last logged reason to wait.
    obstacle: Mutex<String>,
}

impl Enrollment {
    /// For the node at `address`; `listed` has the peer addresses of the voters.
    pub fn new(
        transport: Arc<dyn Transport>,
        address: NodeAddress,
        announcement: Announcement,
        listed: Vec<String>,
    ) -> Self {
        let me = EmptyNode { process: rand::random(), address: address.peer.clone(), listed };
        Self {
            transport,
            address,
            announcement,
            me,
            has_seen_member: AtomicBool::new(false),
            is_complete: AtomicBool::new(false),
            obstacle: Mutex::default(),
        }
    }

    /// What this node says of itself until it is a member.
    pub fn introduction(&self) -> EmptyNode {
        self.me.clone()
    }

    /// Asks the listed nodes once. The error says why this node can neither form a cluster nor join one.
    pub async fn survey(&self) -> Result<Opening, String> {
        let answers = self.ask_all().await;
        if !clusters_in(&answers).is_empty() {
            self.has_seen_member.store(true, Ordering::Relaxed);
        }
        opening(&self.me, &answers)
    }

    /// Asks the listed nodes until this one can join their cluster or, with `may_form`, form it.
    pub async fn await_opening(&self, may_form: bool) -> Opening {
        loop {
            let why = match self.survey().await {
                Ok(Opening::Form) if !may_form || self.has_seen_member.load(Ordering::Relaxed) => {
                    "all listed nodes are empty. Restore a backup into one of them; for a new, empty cluster, run `quorate \
                     cluster init` at this node"
                        .to_owned()
                }
                Ok(opening) => return opening,
                Err(why) => why,
            };
            self.wait(why).await;
        }
    }

    /// Asks `cluster` to remove this node's predecessor, and for an id. If that fails, pauses and returns `None`.
    pub async fn enter(&self, cluster: &FoundCluster) -> Option<NodeIdentity> {
        // With its lineage, so that no other cluster accepts the requests.
        let peers = self.stranger(cluster.lineage);
        let entered = async {
            let leader = request_vacancy(&peers, &cluster.members, &VacateRequest(self.me.clone())).await?;
            ask_for_id(&peers, &[leader], self.address.clone()).await.map_err(|error| error.to_string())
        };
        match entered.await {
            Ok(identity) => Some(identity),
            Err(why) => {
                self.wait(why).await;
                None
            }
        }
    }

    /// For a node that has an id: returns once it is a voter, or a learner if it is not listed, or once it is removed.
    pub async fn complete(&self, members: &MemberChanges) {
        members.discovery.look_also_at(self.me.listed.clone());
        self.get_promoted(members).await;
        self.is_complete.store(true, Ordering::Relaxed);
    }

    /// Whether this node is listed as a voter, and has no vote yet. It must not be ready then: whoever replaces machines one
    /// by one would take the next voter, and lose the quorum.
    pub fn awaits_vote(&self, members: &MemberChanges) -> bool {
        let has_vote = || {
            let stored = metrics_of(&members.raft).membership_config;
            let voters = stored.membership().get_joint_config();
            !voters.is_empty() && voters.iter().all(|voters| voters.contains(&members.peers.node_id()))
        };
        self.me.is_listed() && !self.is_complete.load(Ordering::Relaxed) && !has_vote()
    }

    /// For a member: keeps asking the listed nodes for their cluster, so that the status can warn of a second one.
    pub async fn watch_listed(&self, members: &MemberChanges) -> Infallible {
        loop {
            let foreign = self.ask_all().await.into_iter().filter_map(|(address, answer)| match answer {
                Ok(Introduction::Member { lineage }) if lineage != members.peers.me().lineage => {
                    Some((address, lineage))
                }
                Ok(Introduction::Member { .. } | Introduction::Empty(_)) | Err(_) => None,
            });
            members.peers.foreign_calls().observe_listed(foreign.collect());
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn get_promoted(&self, members: &MemberChanges) {
        let NodeIdentity { lineage, node_id } = members.peers.me();
        let voter = self.me.is_listed();
        // Committed, since another leader may drop the last change of the members.
        let known = read_core(&members.raft, |state| Arc::clone(state.membership_state.committed())).await;
        let Some(known) = known else { return };
        let has_vote = known.membership().voter_ids().any(|id| id == node_id);
        // A member at another address than its own may be a copy, and reports its move by itself.
        if known.get_node(&node_id).is_some_and(|known| has_vote || !voter || known.peer != self.address.peer) {
            return;
        }
        let mut attempts = 0;
        while !*members.peers.removed().borrow() {
            let own = clusters_in(&self.ask_all().await).into_iter().find(|found| found.lineage == lineage);
            let Some(FoundCluster { members: mut asked, .. }) = own else {
                self.wait("no member of its cluster answers at a listed address".to_owned()).await;
                continue;
            };
            // The first that refuses ends an attempt, and a fenced member always does.
            attempts += 1;
            let first = attempts % asked.len();
            asked.rotate_left(first);
            match members.request_promotion(&asked, self.address.clone(), voter, monotonic() + PROMOTION_TIMEOUT).await
            {
                Ok(()) => {
                    log_info!(node_id = node_id.0, voter, "this node has joined the cluster");
                    return;
                }
                Err(why) => self.wait(why).await,
            }
        }
    }

    fn stranger(&self, lineage: Lineage) -> Peers {
        Peers::new(
            NodeIdentity { lineage, node_id: NodeId::NONE },
            self.announcement.clone(),
            Arc::clone(&self.transport),
        )
    }

    async fn ask_all(&self) -> Answers {
        let peers = self.stranger(Lineage::NONE);
        let mut queries = Vec::new();
        for address in &self.me.listed {
            queries.push(ask_introduction(&peers, address));
        }
        self.me.listed.iter().cloned().zip(join_all(queries).await).collect()
    }

    async fn wait(&self, why: String) {
        let before = std::mem::replace(&mut *self.obstacle.lock(), why.clone());
        if before != why {
            log_info!("this node waits to become a member: {why}");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn clusters_in(answers: &Answers) -> Vec<FoundCluster> {
    let mut clusters: Vec<FoundCluster> = Vec::new();
    for (address, answer) in answers {
        let Ok(Introduction::Member { lineage }) = answer else { continue };
        match clusters.iter_mut().find(|found| found.lineage == *lineage) {
            Some(found) => found.members.push(address.clone()),
            None => clusters.push(FoundCluster { lineage: *lineage, members: vec![address.clone()] }),
        }
    }
    clusters
}

/// What the empty node `me` can do after these answers, or else why it waits.
fn opening(me: &EmptyNode, answers: &Answers) -> Result<Opening, String> {
    let mut clusters = clusters_in(answers);
    if clusters.len() > 1 {
        let each = clusters.iter().map(|found| format!("{:016x} at {}", found.lineage, found.members.join(", ")));
        return Err(format!(
            "the listed nodes belong to different clusters ({}): stop those of the cluster that should no longer run, and move \
             their data directories away",
            Vec::from_iter(each).join("; ")
        ));
    }
    if let Some(found) = clusters.pop() {
        return Ok(Opening::Join(found));
    }
    for (address, answer) in answers {
        match answer {
            Err(_) if Mutant::FormsBesideSilence.is_on() => {}
            Err(why) => return Err(format!("no member answers, and a new cluster needs all listed nodes: {why}")),
            Ok(Introduction::Empty(other)) if other.listed != me.listed => {
                return Err(format!(
                    "the node at {address} has another cluster.peers: give all nodes the same, in one order"
                ));
            }
            Ok(Introduction::Empty(other)) if other.address != *address => {
                return Err(format!(
                    "cluster.peers has {address} for the node whose peer.advertise is {}",
                    other.address
                ));
            }
            Ok(Introduction::Empty(other)) if *address == me.address && other != me => {
                return Err(format!("another process answers at {address}, the address of this node"));
            }
            Ok(Introduction::Empty(_) | Introduction::Member { .. }) => {}
        }
    }
    match me.listed.first() {
        Some(first) if *first == me.address => Ok(Opening::Form),
        Some(first) => Err(format!("all listed nodes are empty, and only the first, {first}, can form a cluster")),
        None => Err("cluster.peers is empty".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED: [&str; 3] = ["a:1", "b:1", "c:1"];

    fn node(address: &str) -> EmptyNode {
        EmptyNode { process: 1, address: address.to_owned(), listed: LISTED.map(str::to_owned).to_vec() }
    }

    /// What the node at `own` does if all are empty, except for `others`.
    fn decided(own: &str, others: &[(usize, Result<Introduction, String>)]) -> Result<Opening, String> {
        let mut answers: Answers = LISTED.map(|at| (at.to_owned(), Ok(Introduction::Empty(node(at))))).to_vec();
        for (position, answer) in others {
            answers[*position].1.clone_from(answer);
        }
        opening(&node(own), &answers)
    }

    #[test]
    fn only_the_first_forms_and_only_if_all_are_empty_and_agree() {
        assert_eq!(decided("a:1", &[]), Ok(Opening::Form));
        for own in ["b:1", "unlisted:1"] {
            assert!(decided(own, &[]).unwrap_err().contains("only the first, a:1"));
        }
        let empty = |node| Ok(Introduction::Empty(node));
        let reordered = ["b:1", "a:1", "c:1"].map(str::to_owned).to_vec();
        for (other, why) in [
            ((2, Err("c:1 is silent".to_owned())), "c:1 is silent"),
            ((0, Err("a:1 is silent".to_owned())), "a:1 is silent"),
            ((1, empty(EmptyNode { listed: reordered, ..node("b:1") })), "another cluster.peers"),
            ((1, empty(EmptyNode::default())), "another cluster.peers"),
            ((2, empty(node("b:1"))), "whose peer.advertise is b:1"),
            ((0, empty(EmptyNode { process: 2, ..node("a:1") })), "another process"),
        ] {
            let message = decided("a:1", &[other]).unwrap_err();
            assert!(message.contains(why), "{message}");
        }
    }

    #[test]
    fn a_node_joins_the_one_cluster_that_answers_and_neither_of_two() {
        let member = |lineage| Ok(Introduction::Member { lineage: Lineage(lineage) });
        let found = FoundCluster { lineage: Lineage(7), members: vec!["c:1".to_owned()] };
        assert_eq!(decided("a:1", &[(1, Err("silent".to_owned())), (2, member(7))]), Ok(Opening::Join(found)));
        let message = decided("a:1", &[(1, member(7)), (2, member(8))]).unwrap_err();
        assert!(message.contains("0000000000000007 at b:1; 0000000000000008 at c:1"), "{message}");
    }
}
