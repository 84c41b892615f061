//! Replaces a leader that is heard, but cannot lead.
//!
//! Example: the round trips of the leader take 500 ms, or it can send but not receive. It commits nothing, and cannot hand over.
//! But each of its messages restarts the election timeouts of its followers. A leader without a quorum does fall silent now
//! and then (`timeouts`), but not for long enough for voters outside the home region, and delays can fill that silence.
//!
//! So if a quorum of voters reach each other, and none of them gets timely answers from the leader, one of them starts an
//! election as if the leader had handed over to it. That election is an ordinary one: no guarantee depends on how long a node
//! follows a leader.

use std::sync::Arc;

use openraft::raft::TransferLeaderRequest;
use quorate_core::model::{Backoff, NodeId};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;

use super::Elections;
use super::probes::PROBE_INTERVAL;
use crate::handover::{HandoverReason, RecentHandovers};
use crate::openraft_types::Vote;

/// For how many timeouts of a probe the reason for a takeover must hold.
const PATIENCE: u32 = 2;
/// The same while a voter needs a snapshot, doubled with each recent takeover of that kind. The transfer itself may delay the
/// leader's answers, and each new leader starts another transfer.
const SNAPSHOT_PATIENCE: u32 = 8;
const MAX_SNAPSHOT_PATIENCE: u32 = 512;

impl Elections {
    /// Takes over from each leader that answers a quorum too late, for as long as the replica lives.
    pub(crate) async fn run_takeovers(self: Arc<Self>) {
        let mut found = None;
        let mut during_snapshot = RecentHandovers::default();
        let timeout = self.probes.timeout();
        let snapshot_backoff = Backoff::new(timeout * SNAPSHOT_PATIENCE, timeout * MAX_SNAPSHOT_PATIENCE);
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            let now = monotonic();
            let needs_snapshot = !self.probes.voters_that_need_snapshot().is_empty();
            let Some((leader, vote)) = self.leader_to_challenge() else {
                found = None;
                continue;
            };
            // After a partition, the links heal one after the other. And the election timeouts get their turn first.
            let since = found.filter(|(known, _)| *known == vote).map_or(now, |(_, since)| since);
            found = Some((vote, since));
            let patience =
                if needs_snapshot { snapshot_backoff.nth(during_snapshot.count(now)) } else { timeout * PATIENCE };
            if now.duration_since(since) < patience {
                continue;
            }
            if needs_snapshot {
                during_snapshot.note(now);
            }
            found = None;
            let me = self.peers.node_id();
            let detail = format!("node {leader} did not answer a quorum of the voters in time");
            self.handovers.record(HandoverReason::Unresponsive, leader, me, detail);
            if self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, me, None)).await.is_err() {
                return;
            }
        }
    }

    fn leader_to_challenge(&self) -> Option<(NodeId, Vote)> {
        if Mutant::FollowsUnresponsiveLeader.is_on() {
            return None;
        }
        let (leader, _, vote) = self.leader.followed()?;
        let (me, settings) = (self.peers.node_id(), self.tables.settings());
        let late_for = self.probes.timeout() * 2;
        let challenger = self.probes.latencies().challenger(me, leader, late_for, &|id| settings.is_home(id));
        let may_vote = self.peers.standing().obstacle(crate::network::MessageKind::Vote).is_none();
        (challenger == Some(me) && may_vote).then_some((leader, vote))
    }
}
