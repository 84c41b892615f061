//! Replaces a member that lost its volume. Before an empty node (one without data) with `cluster.peers` joins under a
//! new id, the leader checks that the node is configured for this cluster, and removes the member that was at the
//! node's address.
//!
//! The removal is the same as one that an operator requests, so it loses no acknowledged write even if the old member
//! turns up again: its id is retired. The rules here only keep the cluster from removing members needlessly.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::model::NodeId;
use quorate_core::mutant::Mutant;
use quorate_runtime::log_warn;
use quorate_state_machine::codec;
use serde::{Deserialize, Serialize};

use super::MemberChanges;
use super::change::MemberChangeError;
use super::safety_rules::{self, MembershipView};
use crate::network::{EmptyNode, Introduction, MessageKind, Peers, Rejection, Rpc, ask_introduction};
use crate::state_machine::metrics_of;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// An empty node's request to remove the member, if any, that has the node's address.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct VacateRequest(pub(super) EmptyNode);

/// Sends `request` to the leader, which it finds through `members`. Returns the leader's address.
pub(super) async fn request_vacancy(
    peers: &Peers,
    members: &[String],
    request: &VacateRequest,
) -> Result<String, String> {
    let mut failure = String::new();
    for member in members {
        let (asked, answer) = match ask_to_vacate(peers, member, request).await {
            Ok(Err(Rejection::NotLeader { leader: Some((_, leader)) })) => {
                let answer = ask_to_vacate(peers, &leader.peer, request).await;
                (leader.peer, answer)
            }
            answer => (member.clone(), answer),
        };
        failure = match answer {
            Ok(Ok(())) => return Ok(asked),
            Ok(Err(Rejection::NotConfirmed(why))) => return Err(why),
            Ok(Err(Rejection::NotLeader { .. })) => {
                "the cluster has no leader; is a majority of the voters up?".to_owned()
            }
            Err(why) => format!("no leader answers; is a majority of the voters up? {why}"),
        };
    }
    Err(failure)
}

async fn ask_to_vacate(peers: &Peers, address: &str, request: &VacateRequest) -> Result<Result<(), Rejection>, String> {
    let asked =
        peers.ask_at(Rpc::Admit, address, NodeId::NONE, MessageKind::Vacate, codec::encode(request), REQUEST_TIMEOUT);
    let reply = asked.await.map_err(|error| error.to_string())?;
    codec::decode(&reply.payload).map_err(|error| format!("{address}: {error}"))
}

impl MemberChanges {
    /// On the leader: refuses an empty node of another cluster. Removes the member at the node's address, if there is one.
    pub(crate) async fn vacate(&self, VacateRequest(node): VacateRequest) -> Result<(), Rejection> {
        if !self.membership().leads {
            return Err(self.not_leader().into());
        }
        let _turn = self.turn.try_lock().map_err(|_| MemberChangeError::Busy)?;
        let membership = self.settled_membership().await?;
        let stored = metrics_of(&self.raft).membership_config;
        let addresses: BTreeMap<NodeId, String> =
            stored.membership().nodes().map(|(id, at)| (*id, at.peer.clone())).collect();
        let own_list = self.discovery.listed.get().map_or(&[][..], Vec::as_slice);
        let is_meant = if Mutant::AdmitsAnyList.is_on() {
            true
        } else {
            means_this_cluster(&membership, &addresses, own_list, &node)
        };
        if !is_meant {
            return Err(Rejection::NotConfirmed(format!(
                "the cluster that answers, {:016x}, does not list this node, and its members ({}) do not match this node's \
                 cluster.peers. Either a name leads to the wrong cluster, or cluster.peers does not spell the addresses as \
                 the members' peer.advertise does",
                self.peers.me().lineage,
                Vec::from_iter(addresses.into_values()).join(", ")
            )));
        }
        let Some(old) = addresses.iter().find(|(_, at)| **at == node.address).map(|(id, _)| *id) else { return Ok(()) };
        let is_moving = self.peers.routes().claims().iter().any(|(id, _)| *id == old);
        may_replace(&membership, &addresses, old, is_moving, &node).map_err(Rejection::NotConfirmed)?;
        // A request may be late: by now its sender may be the member at that address.
        if ask_introduction(&self.peers, &node.address).await != Ok(Introduction::Empty(node.clone())) {
            let why = format!("the leader does not reach this node at {}: see peer.advertise", node.address);
            return Err(Rejection::NotConfirmed(why));
        }
        self.remove_member(old).await?;
        log_warn!(member = old.0, address = %node.address, "a member was removed, since an empty node runs at its address");
        Ok(())
    }
}

/// Whether this cluster knows the address of the empty `node`, or the node's list describes this cluster. One stale DNS record
/// is enough to lead a node here, so it proves nothing that a member has answered at a listed name.
fn means_this_cluster(
    membership: &MembershipView,
    addresses: &BTreeMap<NodeId, String>,
    own_list: &[String],
    node: &EmptyNode,
) -> bool {
    let is_member = |address: &String| addresses.values().any(|known| known == address);
    let listed_voters =
        membership.voters.iter().filter(|id| addresses.get(id).is_some_and(|at| node.listed.contains(at)));
    let mut others = node.listed.iter().filter(|listed| **listed != node.address).peekable();
    is_member(&node.address)
        || own_list.contains(&node.address)
        || 2 * listed_voters.count() > membership.voters.len()
        || (others.peek().is_some() && others.all(is_member))
}

/// Whether the empty `node` may take the place of member `old`. The removal itself asks for a majority.
fn may_replace(
    membership: &MembershipView,
    addresses: &BTreeMap<NodeId, String>,
    old: NodeId,
    is_moving: bool,
    node: &EmptyNode,
) -> Result<(), String> {
    if is_moving || safety_rules::answers(membership, old).is_ok() {
        return Err(format!("node {old}, the member with this node's address, has answered lately"));
    }
    if !membership.voters.contains(&old) {
        return Ok(());
    }
    if !node.is_listed() {
        return Err(format!(
            "voter {old} has this node's address, which cluster.peers does not list: list it, or run `quorate cluster remove {old}`"
        ));
    }
    let has_voter = |listed: &&String| membership.voters.iter().any(|id| addresses.get(id) == Some(*listed));
    match node.listed.iter().find(|listed| !has_voter(listed)) {
        Some(_) if Mutant::ReplacesTwoAtOnce.is_on() => Ok(()),
        Some(vacant) => {
            Err(format!("voters are replaced one at a time, and there is none at {vacant} yet, so node {old} stays"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::members::safety_rules::MemberHealth;

    /// Whether node `old` is replaced, among nodes 1 to 5 that are each at the address of their id, and of which 1 and 2 answer.
    fn decided(old: u64, voters: &[u64], listed: &[u64], is_moving: bool) -> Result<(), String> {
        let (membership, addresses, node) = cluster_and_node(old, voters, listed);
        may_replace(&membership, &addresses, NodeId(old), is_moving, &node)
    }

    fn cluster_and_node(
        old: u64,
        voters: &[u64],
        listed: &[u64],
    ) -> (MembershipView, BTreeMap<NodeId, String>, EmptyNode) {
        let health = |id| (NodeId(id), MemberHealth { matched: 0, answers: id <= 2, heard: None });
        let membership = MembershipView {
            me: NodeId(1),
            leads: true,
            term: 1,
            last_log: 0,
            recent_commit: 0,
            voters: voters.iter().copied().map(NodeId).collect(),
            joint: false,
            members: (1..=5).map(health).collect(),
            cannot_lead: BTreeMap::new(),
            below_reserve: Default::default(),
        };
        let addresses = (1..=5).map(|id| (NodeId(id), id.to_string())).collect();
        let node =
            EmptyNode { process: 1, address: old.to_string(), listed: listed.iter().map(u64::to_string).collect() };
        (membership, addresses, node)
    }

    #[test]
    fn a_node_is_admitted_only_if_it_is_known_or_lists_this_cluster() {
        for (address, listed, own_list, expected) in [
            (3, &[7, 8, 9][..], None, true),
            (6, &[6, 7, 8], Some("6"), true),
            (6, &[1, 2, 3, 6, 7], None, true),
            (6, &[1], None, true),
            (6, &[6, 7, 8], Some("1"), false),
            (6, &[6, 7, 3], None, false),
            (6, &[6], None, false),
        ] {
            let (membership, addresses, node) = cluster_and_node(address, &[1, 2, 3], listed);
            let own_list = Vec::from_iter(own_list.map(str::to_owned));
            assert_eq!(
                means_this_cluster(&membership, &addresses, &own_list, &node),
                expected,
                "{address} with {listed:?}"
            );
        }
    }

    #[test]
    fn a_silent_member_is_replaced_and_a_voter_only_while_no_other_is_missing() {
        let three = [1, 2, 3];
        assert_eq!(decided(3, &three, &three, false), Ok(()));
        assert_eq!(decided(4, &[1, 2], &three, false), Ok(()), "a learner waits for no voter");
        for (refused, why) in [
            (decided(2, &three, &three, false), "has answered lately"),
            (decided(3, &three, &three, true), "has answered lately"),
            (decided(4, &[1, 2, 3, 4], &three, false), "does not list"),
            (decided(4, &[1, 2, 3, 4], &[1, 2, 3, 4, 5], false), "none at 5"),
            (decided(3, &three, &[1, 2, 3, 6], false), "none at 6"),
        ] {
            assert!(refused.as_ref().is_err_and(|message| message.contains(why)), "{refused:?}: {why}");
        }
    }
}
