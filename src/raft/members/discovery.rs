//! Finds members that have moved, before a leader can commit their addresses: without them there may be no majority.
//!
//! A node that has moved, knows of a move, or hears no leader sends its *sightings* (which member it has seen at which
//! address) to every address that it knows. Each receiver checks for itself, and answers with its own sightings. So one
//! known address at which any member runs is enough for all to find each other. Calls for a member then go to its new
//! address (`src/raft/network/routes.rs`), and elections and commits need no change of the membership first.
//!
//! A copy (a process started from a copy of a member's data directory) must not get the calls for the original. So
//! calls are routed to a new address only if all of these hold:
//! - This node has reached the member at the new address.
//! - Neither this node nor any that it reaches has seen the member anywhere else.
//! - No original can be part of a majority behind a partition (`src/raft/fencing/quorum_guard.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use quorate_core::model::NodeId;
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::{Warning, WarningKind};
use quorate_runtime::{log_info, log_warn};
use quorate_state_machine::codec;
use serde::{Deserialize, Serialize};

use crate::fencing::old_address::OLD_ADDRESS_TIMEOUT;
use crate::fencing::quorum_guard::{Placement, may_split};
use crate::fencing::{Fence, Fencing};
use crate::leader::LeaderWatch;
use crate::leader_confirmation::read_core;
use crate::network::{CallError, MessageKind, Peers, Route, Rpc};
use crate::state_machine::{Raft, election_timeout, metrics_of};

/// Pause between two rounds.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit for a member's answer, which may wait for a silent address.
const ANSWER_TIMEOUT: Duration = OLD_ADDRESS_TIMEOUT.saturating_add(Duration::from_millis(900));

/// A process of a member that has just answered at a peer address, or that says of itself that it is there.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Sighting {
    pub(crate) node_id: NodeId,
    pub(crate) address: String,
    pub(crate) process: u64,
}

/// The answer to another member's sightings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiscoveryAnswer {
    pub(crate) sightings: BTreeSet<Sighting>,
    /// The sender, if an operator has confirmed its move.
    pub(crate) confirmed: Option<Sighting>,
}

/// What one node sees.
#[derive(Debug, Default)]
struct Survey {
    sightings: BTreeSet<Sighting>,
    /// The members that may still run at their address in the membership, behind a partition: a call to that address found
    /// [`Occupant::Unknown`].
    ///
    /// A member stays in this set even if it answers at a new address, because the process there may be a copy. The member
    /// leaves the set once an operator has confirmed the move of that process.
    silent: BTreeSet<NodeId>,
}

/// Who is at an address at which a member is looked for.
enum Occupant {
    Member {
        process: u64,
    },
    /// Nobody, another node, or another program.
    NotTheMember,
    /// No answer came, or an error that a proxy in front of the member could give.
    Unknown,
}

/// The membership, as far as discovery needs it.
struct Roster {
    /// The peer addresses of all members, this one too.
    members: BTreeMap<NodeId, String>,
    voters: Vec<BTreeSet<NodeId>>,
}

/// The routes to the members that were seen at a new address alone.
#[derive(Debug, Default)]
struct Moves {
    safe: BTreeMap<NodeId, Route>,
    /// Those whose original may be in a majority behind a partition.
    withheld: BTreeMap<NodeId, Route>,
}

/// The moves by this node's `own` survey and by what the others have `reported`.
fn find_moves(
    members: &BTreeMap<NodeId, String>,
    voters: &[BTreeSet<NodeId>],
    own: &Survey,
    reported: &BTreeSet<Sighting>,
) -> Moves {
    let all: BTreeSet<&Sighting> = own.sightings.union(reported).collect();
    let count = |node_id: NodeId| all.iter().filter(|seen| seen.node_id == node_id).count();
    let route = |seen: &Sighting| {
        let old = members.get(&seen.node_id).filter(|old| **old != seen.address)?;
        let route = Route { old: old.clone(), new: seen.address.clone() };
        (count(seen.node_id) == 1).then_some((seen.node_id, route))
    };
    let (withheld, safe) =
        own.sightings.iter().filter_map(route).partition(|(node_id, _)| may_split(voters, &own.silent, *node_id));
    Moves { safe, withheld }
}

/// What the member at `own` says of a route that it withholds.
fn move_warning(node_id: NodeId, Route { old, new }: &Route, own: &str) -> Warning {
    WarningKind::MoveUnconfirmed.says(format_args!(
        "node {node_id} has moved from {old} to {new}, and counts for no majority: its old address and those of most voters \
         are silent, so it may be a copy whose original goes on behind a partition. Bring back those voters. Only if you know \
         that the process at {old} has ended for good, confirm the move: `quorate cluster join --endpoint \
         NEW_CLIENT_ADDRESS_OF_NODE_{node_id} --peer {own}`"
    ))
}

/// Looks for members that have moved, and routes their calls.
pub(crate) struct Discovery {
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
    pub(crate) leader: LeaderWatch,
    pub(crate) fencing: Arc<Fencing>,
    /// Further addresses at which members may be.
    pub(crate) listed: OnceLock<Vec<String>>,
}

impl Discovery {
    /// Looks for members that have moved, until this node stops or is removed. `own` is the peer address that it advertises.
    pub(crate) async fn run(self: Arc<Self>, own: String) {
        loop {
            if *self.peers.removed().borrow() {
                return;
            }
            let Moves { safe, withheld } =
                if self.needs_discovery(&own) { self.discover(&own).await } else { Moves::default() };
            let before = self.peers.routes().withhold(withheld.clone());
            for (member, route) in withheld.iter().filter(|(member, route)| before.get(member) != Some(route)) {
                log_warn!("{}", move_warning(*member, route, &own).text);
            }
            let before = self.peers.routes().replace(safe.clone());
            for (member, route) in safe {
                if before.get(&member) != Some(&route) {
                    log_info!(member = member.0, old = %route.old, new = %route.new, "a member is reached at its new address");
                }
            }
            tokio::time::sleep(DISCOVERY_INTERVAL).await;
        }
    }

    /// Adds the addresses of `cluster.peers`, so that members find each other even if all have moved.
    pub(super) fn look_also_at(&self, listed: Vec<String>) {
        self.listed.get_or_init(|| listed);
    }

    /// The warning that this node waits at a new address, or else one for each other member that does.
    pub(crate) fn move_warnings(&self) -> Vec<Warning> {
        if let Some(advice) = self.peers.standing().quorum_guard.advice() {
            return vec![WarningKind::MoveUnconfirmed.says(advice)];
        }
        let own = self.peers.standing().peer_address().unwrap_or_default();
        self.peers.routes().withheld().iter().map(|(member, route)| move_warning(*member, route, own)).collect()
    }

    fn needs_discovery(&self, own: &str) -> bool {
        if self.peers.standing().obstacle(MessageKind::Discover).is_some() {
            return false;
        }
        let has_moved = self.leader.address_of(self.peers.node_id()).is_some_and(|known| known.peer != own);
        let is_verified = self.peers.standing().quorum_guard.placement() == Placement::Verified;
        has_moved || !is_verified || !self.peers.routes().claims().is_empty() || self.is_out_of_touch()
    }

    /// Whether this node hears no leader, or as the leader no majority. The others may then have another address for it:
    /// its own move can be in its log alone.
    fn is_out_of_touch(&self) -> bool {
        let silence = if self.leader.leads() {
            metrics_of(&self.raft).last_quorum_acked.map(|at| openraft::Instant::elapsed(&*at))
        } else {
            Some(monotonic().saturating_duration_since(self.leader.heard_at()))
        };
        silence.is_none_or(|silence| silence > election_timeout(&self.raft))
    }

    async fn discover(&self, own: &str) -> Moves {
        let Some(Roster { mut members, voters }) = self.roster().await else { return Moves::default() };
        let me = self.peers.node_id();
        let guard = &self.peers.standing().quorum_guard;
        // Only a leader stores an address, after it has applied the same rule.
        if guard.placement() == Placement::Elsewhere && members.get(&me).is_some_and(|known| known == own) {
            guard.set_placement(Placement::Verified);
        }
        let is_verified = guard.placement() == Placement::Verified;
        if is_verified {
            members.remove(&me);
        }
        let asked = if is_verified { BTreeSet::new() } else { members.keys().copied().collect() };
        let survey = self.survey(&members, asked).await;
        // Any member may be at any of these addresses.
        let seen_at = survey.sightings.iter().map(|seen| seen.address.clone());
        let old = self.leader.address_of(self.peers.node_id()).map(|known| known.peer);
        let mut addresses: BTreeSet<String> = members.values().cloned().chain(seen_at).chain(old).collect();
        addresses.extend(self.listed.get().into_iter().flatten().cloned());
        addresses.retain(|address| address != own && !address.is_empty());
        let query = codec::encode(&survey.sightings);
        let mut answers = Vec::new();
        for address in &addresses {
            answers.push(self.exchange_sightings(address, query.clone()));
        }
        let reported: BTreeSet<Sighting> = join_all(answers).await.into_iter().flatten().flatten().collect();
        self.note_sightings(&reported);
        // First, so that a copy whose original any member reaches never counts.
        self.yield_to_original(&reported).await;
        self.yield_to_original(&survey.sightings).await;
        let was_waiting = guard.advice().is_some();
        guard.record(may_split(&voters, &survey.silent, me));
        if let Some(advice) = guard.advice().filter(|_| !was_waiting) {
            log_warn!("{advice}");
        }
        members.remove(&me);
        find_moves(&members, &voters, &survey, &reported)
    }

    /// From Raft's core: its metrics are empty for a moment after the start, and without voters nothing could split.
    async fn roster(&self) -> Option<Roster> {
        let stored = read_core(&self.raft, |state| Arc::clone(state.membership_state.effective())).await?;
        let membership = stored.membership();
        let members = membership.nodes().map(|(id, address)| (*id, address.peer.clone())).collect();
        Some(Roster { members, voters: membership.get_joint_config().clone() })
    }

    /// Whether storing a new address for `node_id` may make a second majority. Asks all members anew.
    pub(super) async fn move_may_split(&self, node_id: NodeId) -> bool {
        let Some(Roster { mut members, voters }) = self.roster().await else { return true };
        // In some networks a node never reaches itself.
        members.retain(|id, _| *id == node_id || *id != self.peers.node_id());
        let survey = self.survey(&members, members.keys().copied().collect()).await;
        may_split(&voters, &survey.silent, node_id)
    }

    /// Takes an operator's word that the process at this member's old address has ended for good. It holds until this
    /// process ends, and means nothing on a node that has not moved.
    pub(super) fn confirm_move(&self) {
        if self.peers.standing().quorum_guard.placement() == Placement::Elsewhere {
            log_info!("an operator has confirmed the move of this node");
            self.peers.routes().confirm(self.peers.node_id(), self.peers.process());
        }
    }

    /// `None` also from earlier versions, which do not know the message.
    async fn exchange_sightings(&self, address: &str, query: Vec<u8>) -> Option<BTreeSet<Sighting>> {
        match self.peers.ask(Rpc::Heartbeat, address, NodeId::NONE, MessageKind::Discover, query, ANSWER_TIMEOUT).await
        {
            Ok(reply) => {
                let DiscoveryAnswer { sightings, confirmed } = codec::decode(&reply.payload).ok()?;
                if let Some(sender) = confirmed.filter(|sender| self.peers.address(sender.node_id).is_some()) {
                    self.peers.routes().confirm(sender.node_id, sender.process);
                }
                Some(sightings)
            }
            Err(error) => {
                // A fenced node makes no other calls.
                self.peers.note_removal(&error);
                None
            }
        }
    }

    /// Answers the sightings of member `from` with fresh ones.
    pub(crate) async fn answer_discovery(&self, from: NodeId, sightings: BTreeSet<Sighting>) -> DiscoveryAnswer {
        self.note_sightings(&sightings);
        let sightings = self.survey(&self.peers.others(), BTreeSet::from([from])).await.sightings;
        DiscoveryAnswer { sightings, confirmed: self.own_sighting().filter(|own| self.is_confirmed(own)) }
    }

    fn own_sighting(&self) -> Option<Sighting> {
        let address = self.peers.standing().peer_address()?.to_owned();
        Some(Sighting { node_id: self.peers.node_id(), address, process: self.peers.process() })
    }

    fn is_confirmed(&self, seen: &Sighting) -> bool {
        self.peers.routes().is_confirmed(seen.node_id, seen.process)
    }

    fn note_sightings(&self, sightings: &BTreeSet<Sighting>) {
        for seen in sightings {
            self.peers.note_claim(seen.node_id, &seen.address);
        }
    }

    /// Fences this node if a second process was reached at this member's address. For a node that has lost entries any address
    /// counts: it compares itself with nobody any more, so it learns in no other way that the member has moved.
    async fn yield_to_original(&self, reported: &BTreeSet<Sighting>) {
        let node_id = self.peers.node_id();
        let Some(known) = self.leader.address_of(node_id) else { return };
        let process = self.peers.process();
        let has_lost_entries = matches!(self.peers.standing().fence(), Some(Fence::LostEntries { .. }));
        let is_original = |seen: &&Sighting| {
            seen.node_id == node_id && seen.process != process && (seen.address == known.peer || has_lost_entries)
        };
        if Mutant::CopiesTakePart.is_on() {
            return;
        }
        if let Some(original) = reported.iter().find(is_original) {
            self.fencing.raise_fence(Fence::Copy { node_id, original: original.address.clone() }).await;
        }
    }

    /// Asks who answers at each claimed address, and at those of `members`. Without claims, only the addresses of the members
    /// in `asked` are of interest.
    async fn survey(&self, members: &BTreeMap<NodeId, String>, asked: BTreeSet<NodeId>) -> Survey {
        let peers = &self.peers;
        let mut addresses = peers.routes().claims();
        let has_claims = !addresses.is_empty();
        addresses.extend(members.clone().into_iter().filter(|(id, _)| has_claims || asked.contains(id)));
        let mut queries = Vec::new();
        for (node_id, address) in &addresses {
            queries.push(self.look_at(address, *node_id));
        }
        let answers = join_all(queries).await;
        let mut survey = Survey::default();
        for ((node_id, address), answer) in addresses.into_iter().zip(answers) {
            match answer {
                Occupant::Member { process } => {
                    survey.sightings.insert(Sighting { node_id, address, process });
                }
                Occupant::NotTheMember | Occupant::Unknown if members.get(&node_id) != Some(&address) => {
                    peers.routes().drop_claim(node_id, &address);
                }
                Occupant::NotTheMember => {}
                Occupant::Unknown => {
                    survey.silent.insert(node_id);
                }
            }
        }
        survey.sightings.extend(self.own_sighting());
        for seen in survey.sightings.iter().filter(|seen| self.is_confirmed(seen)) {
            survey.silent.remove(&seen.node_id);
        }
        survey
    }

    /// Asks for member `node_id` at `address`.
    async fn look_at(&self, address: &str, node_id: NodeId) -> Occupant {
        let deadline = monotonic() + OLD_ADDRESS_TIMEOUT;
        match self.peers.ask_process(address, node_id, OLD_ADDRESS_TIMEOUT).await {
            Ok(process) => Occupant::Member { process },
            Err(CallError::NobodyListens { .. } | CallError::Refused { .. }) => Occupant::NotTheMember,
            Err(_) if self.peers.is_foreign_server(address, deadline).await => Occupant::NotTheMember,
            Err(_) => Occupant::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The members that node 1 of `size` voters gives a route. A sighting is a member and its address; each has `old` in
    /// the membership.
    fn routed(size: u64, own: &[(u64, &str)], silent: &[u64], reported: &[(u64, &str)]) -> Vec<u64> {
        let sightings = |all: &[(u64, &str)]| -> BTreeSet<Sighting> {
            all.iter()
                .map(|(node_id, at)| Sighting { node_id: NodeId(*node_id), address: (*at).to_owned(), process: 7 })
                .collect()
        };
        let members: BTreeMap<NodeId, String> = (2..=size).map(|id| (NodeId(id), "old".to_owned())).collect();
        let voters: BTreeSet<NodeId> = (1..=size).map(NodeId).collect();
        let own = Survey { sightings: sightings(own), silent: silent.iter().copied().map(NodeId).collect() };
        find_moves(&members, &[voters], &own, &sightings(reported)).safe.into_keys().map(|id| id.0).collect()
    }

    #[test]
    fn a_member_gets_a_route_where_it_alone_was_seen() {
        assert_eq!(routed(3, &[(1, "new"), (2, "new"), (3, "old")], &[], &[(2, "new")]), [2]);
        assert!(routed(3, &[], &[], &[(2, "new")]).is_empty(), "this node has not reached it");
        assert!(routed(3, &[(2, "new"), (2, "old")], &[], &[]).is_empty(), "its original answers");
        assert!(
            routed(3, &[(2, "new"), (3, "old")], &[2], &[(2, "old")]).is_empty(),
            "another node reaches its original"
        );
        assert!(routed(3, &[(2, "new")], &[], &[(2, "third")]).is_empty(), "there are two copies");
    }

    #[test]
    fn a_minority_gives_no_route_to_a_possible_copy() {
        assert!(routed(3, &[(2, "new")], &[2, 3], &[]).is_empty(), "2 and 3 may go on behind a partition");
        assert_eq!(routed(3, &[(2, "new")], &[3], &[]), [2], "no process is at its old address");
        assert_eq!(routed(3, &[(2, "new")], &[2], &[]), [2], "the other voter is down");
        assert!(routed(3, &[(2, "new"), (3, "new")], &[2, 3], &[]).is_empty(), "both may be copies");
        assert!(routed(3, &[(2, "new")], &[2, 3], &[(3, "old")]).is_empty(), "3 could not say whether it reaches 2");
        assert!(routed(5, &[(2, "new"), (3, "new"), (4, "new")], &[2, 3, 4, 5], &[]).is_empty());
        assert_eq!(routed(5, &[(2, "new"), (3, "new")], &[2, 3], &[]), [2, 3], "their originals are no majority");
    }
}
