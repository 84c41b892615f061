//! Starts an election at once when the leader's process has ended: voters need not wait, as they do for a leader that
//! is only silent.
//!
//! A process that ends closes its connections, and its machine refuses new ones. A voter that sees both stops following
//! that leader, and the voters stand for election in turn. Each first asks whether it would be elected, and voters that
//! still follow the leader refuse: so a voter that was refused a connection by mistake changes nothing while a majority
//! reaches the leader.
//!
//! Invariant: no guarantee depends on how long a node follows a leader. Reads and writes are confirmed by a majority
//! each time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::TransferLeaderRequest;
use quorate_core::model::NodeId;
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_warn;
use quorate_runtime::telemetry::EventKind;

use super::Elections;
use crate::leader_confirmation::read_core;
use crate::network::{CallError, Peers};
use crate::openraft_types::Vote;
use crate::state_machine::Raft;

/// Time limit for the leader to answer.
const LEADER_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two queries to a leader that does not answer, or whose connections end repeatedly.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of probes that follow quickly: a connection that has just ended may still accept a probe, and then fail.
const QUICK_PROBES: u32 = 5;
const QUICK_PROBE_INTERVAL: Duration = Duration::from_millis(2);
/// The number of attempts of a voter in its turn: the others may notice a little later that the leader is gone.
const ATTEMPTS: u32 = 4;
/// Pause between two attempts, in addition to the round-trip time.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(10);

/// Returns once the process of node `id` at `address` has ended. A probe opens a connection to the node; the end of
/// that connection is the sign.
async fn ended(peers: &Peers, id: NodeId, address: &str) {
    let mut soon = 0;
    let mut rested = monotonic();
    loop {
        match peers.ask_status(address, id, LEADER_ANSWER_TIMEOUT).await {
            Err(CallError::NobodyListens { .. }) => return,
            Err(_) if soon > 0 => {
                soon -= 1;
                tokio::time::sleep(QUICK_PROBE_INTERVAL).await;
            }
            Err(_) => tokio::time::sleep(PROBE_INTERVAL).await,
            Ok(_) => {
                tokio::time::sleep_until(rested.into()).await;
                peers.interrupted(address).await;
                (soon, rested) = (QUICK_PROBES, monotonic() + PROBE_INTERVAL);
            }
        }
    }
}

/// The voters that may succeed `leader`, in the order of their turns: those in the home region first, then by id.
fn line(voters: impl IntoIterator<Item = NodeId>, leader: NodeId, is_home: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let others: BTreeSet<(bool, NodeId)> =
        voters.into_iter().filter(|id| *id != leader).map(|id| (!is_home(id), id)).collect();
    others.into_iter().map(|(_, id)| id).collect()
}

/// Stops refusing other candidates than `leader`, for the rest of the term. `None` if Raft has stopped.
async fn release(raft: &Raft, leader: NodeId, vote: Vote) -> Option<()> {
    // The message that a leader sends on a hand-over to the nodes that are not chosen. The answer only confirms receipt.
    raft.handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None)).await.ok().map(drop)
}

impl Elections {
    /// Checks whether the leader's process has ended, and then starts the succession, for as long as the replica lives.
    pub(crate) async fn watch_leader_exit(self: Arc<Self>) {
        let mut leader = self.leader.clone();
        let mut reported = None;
        if Mutant::RestartEndsLeaderLease.is_on()
            && let Some(vote) = read_core(&self.raft, |state| *state.vote_ref()).await
            && vote.leader_id.voted_for != self.peers.node_id()
        {
            release(&self.raft, vote.leader_id.voted_for, vote).await;
        }
        loop {
            let Some((id, address, vote)) = leader.followed() else {
                if leader.changed().await { continue } else { return }
            };
            tokio::select! {
                () = ended(&self.peers, id, &address.peer) => {}
                lives = leader.changed() => if lives { continue } else { return },
            }
            if reported.replace(vote) != Some(vote) {
                log_warn!(leader = id.0, address = address.peer, "the leader's process has ended");
                EventKind::ElectionCause.note(format!("the process of the leader, node {}, has ended", id.0));
            }
            if self.follow_after(id, vote).await.is_none() {
                return;
            }
            // From here on openraft's timeouts handle the election, unless the leader is still alive.
            if tokio::time::timeout(PROBE_INTERVAL, leader.changed()).await == Ok(false) {
                return;
            }
        }
    }

    /// Stops following the leader of `vote`, and stands for election when it is this node's turn. `None` if Raft has
    /// stopped on this node.
    async fn follow_after(&self, leader: NodeId, vote: Vote) -> Option<()> {
        let raft = &self.raft;
        release(raft, leader, vote).await?;
        let settings = self.tables.settings();
        let cannot_lead = self.peers.cannot_lead();
        let able = self.leader.voters().into_iter().flatten().filter(|id| !cannot_lead.contains_key(id));
        let line = line(able, leader, |id| settings.is_home(id));
        let Some(index) = line.iter().position(|id| *id == self.peers.node_id()) else { return Some(()) };
        if self.too_far().is_some_and(|found| found.fatal) {
            return Some(());
        }
        let round_trips = self.peers.round_trips();
        let slowest = line.iter().filter_map(|id| round_trips.get(id)).max().copied().unwrap_or_default();
        let pause = ATTEMPT_PAUSE + slowest;
        let index = u32::try_from(index).expect("there are few voters");
        tokio::time::sleep(pause * ATTEMPTS * index).await;
        for _ in 0..ATTEMPTS {
            // Once this node has voted for another one, or is a candidate itself, another attempt would only interfere.
            if read_core(raft, move |state| *state.vote_ref() != vote).await? {
                break;
            }
            raft.trigger().elect(true).await.ok()?;
            tokio::time::sleep(pause).await;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everybody_has_one_turn_and_those_at_home_come_first() {
        assert_eq!(
            line([3, 1, 2, 4, 2].map(NodeId), NodeId(1), |_| true),
            [2, 3, 4].map(NodeId),
            "two sets of voters may share some"
        );
        assert_eq!(line([1, 2, 3, 4].map(NodeId), NodeId(3), |id| id.0 > 2), [4, 1, 2].map(NodeId));
        assert!(line([1].map(NodeId), NodeId(1), |_| true).is_empty());
    }
}
