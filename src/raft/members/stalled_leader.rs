//! Transfers leadership to another voter when the leader's disk stalls.
//!
//! The leader's heartbeats and confirmations need no disk, so the others would follow it for ever, while it applies
//! nothing. It keeps the lead only if the others could not elect anybody: they are no majority without it, or their
//! disks are slow as well. If the disk blocks Raft's own thread, the leader is silent, and is replaced like any
//! that has failed.

use std::sync::Arc;

use quorate_core::model::NodeId;
use quorate_runtime::clock::monotonic;

use crate::disk_health::{CHECK_INTERVAL, DiskHealth};
use crate::handover::{HandoverReason, Handovers};
use crate::leader::LeaderWatch;
use crate::network::Peers;
use crate::propose::Proposer;
use crate::state_machine::{AppliedTables, Raft, metrics_of};

pub(crate) struct StallTask {
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
    pub(crate) leader: LeaderWatch,
    pub(crate) tables: AppliedTables,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) disk: Arc<DiskHealth>,
    pub(crate) handovers: Arc<Handovers>,
}

impl StallTask {
    /// Hands over whenever this node leads and its disk stalls, for as long as the replica lives.
    pub(crate) async fn run(self) {
        let mut stalled_in = None;
        let mut handed_over = None;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let term = self.leader.leads_in().filter(|_| self.disk.stall(monotonic()).is_some());
            // Only a stall that is seen twice: after a pause of the process, an operation seems to have hung for a moment.
            if term.is_some() && term == stalled_in && term != handed_over && self.hand_over().await {
                handed_over = term;
            }
            stalled_in = term;
        }
    }

    /// Returns whether the hand-over has begun. Unlike an operator's, it waits for no proposal: those may never be applied
    /// here. If the successor then lacks an entry, the voters elect one by their timeouts.
    async fn hand_over(&self) -> bool {
        let replication = metrics_of(&self.raft).replication.unwrap_or_default();
        let matched = |id: NodeId| replication.get(&id).copied().flatten().map_or(0, |log_id| log_id.index);
        let confirmation = self.proposer.confirmation();
        let Some(able) = confirmation.successors().await else { return false };
        let settings = self.tables.settings();
        let too_far = self.peers.cannot_lead();
        let candidates = able.into_iter().filter(|id| !too_far.contains_key(id));
        let Some(successor) = candidates.max_by_key(|id| (matched(*id), settings.is_home(*id))) else { return false };
        let me = self.peers.node_id();
        self.handovers.record(
            HandoverReason::DiskStalled,
            me,
            successor,
            format!("node {me} hands over, because its disk stalls"),
        );
        self.raft.trigger().transfer_leader(successor).await.is_ok()
    }
}
