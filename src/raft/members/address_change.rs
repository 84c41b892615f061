//! Updates a member's address in the Raft membership when the member restarts at another address, without an operator.
//!
//! Members know each other by the addresses in the membership. A member that moved can still reach the others, but they
//! cannot reach it; so it asks the leader to store its new address. The leader first checks that the member answers
//! there: a wrong setting must not cut off a member that was reachable before. It also asks the old address: a copy (a
//! process started from a copy of the member's data directory) must not take the place of its original. Until the
//! change is committed, `discovery` reaches the member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use openraft::ChangeMembers;
use quorate_core::model::NodeId;
use quorate_runtime::clock::monotonic;
use quorate_runtime::{log_info, log_warn};
use quorate_state_machine::NodeAddress;

use super::MemberChanges;
use super::change::MemberChangeError;
use super::join::JoinRequest;

const ATTEMPT: Duration = Duration::from_secs(5);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);
/// Time limit for an answer from the new address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

impl MemberChanges {
    /// Keeps the cluster informed that this node is reached at `address`, for as long as the replica lives.
    pub(crate) async fn keep_address(self: Arc<Self>, address: NodeAddress) {
        let mut leader = self.leader.clone();
        let mut reported = None;
        loop {
            let mut fence = self.fencing.fence();
            if self.is_known_elsewhere(&address) && !*self.peers.removed().borrow() && fence.borrow().is_none() {
                match self.report_address(&address).await {
                    Ok(()) => {
                        log_info!(client = %address.client, peer = %address.peer, "the cluster knows the new address")
                    }
                    Err(why) if reported.as_ref() == Some(&why) => {}
                    Err(why) => {
                        log_warn!(%why, peer = %address.peer, "the cluster does not know this node's new address yet");
                        reported = Some(why);
                    }
                }
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            reported = None;
            let lives = tokio::select! {
                lives = leader.changed() => lives,
                changed = fence.changed() => changed.is_ok(),
            };
            if !lives {
                return;
            }
        }
    }

    /// Takes an operator's word that the process at this member's old address has ended for good.
    pub fn confirm_move(&self) {
        self.discovery.confirm_move();
    }

    /// Whether this node is a member with another address.
    fn is_known_elsewhere(&self, address: &NodeAddress) -> bool {
        self.leader.address_of(self.peers.node_id()).is_some_and(|known| known != *address)
    }

    async fn report_address(&self, address: &NodeAddress) -> Result<(), String> {
        let membership = self.membership();
        if membership.leads {
            let levels = self.peers.announcement().levels;
            let me = JoinRequest { node_id: membership.me, address: address.clone(), voter: false, levels };
            return self.promote_here(me).await.map_err(|error| error.to_string());
        }
        // The leader first: a member that is paused or fenced would end each attempt.
        let leader = self.leader.current().map(|(id, _)| id);
        let mut others = Vec::from_iter(self.peers.others());
        others.sort_by_key(|(id, _)| Some(*id) != leader);
        let others: Vec<String> = others.iter().map(|(id, old)| self.peers.routes().resolve(*id, old)).collect();
        if others.is_empty() {
            return Err("this node is alone, and does not lead yet".to_owned());
        }
        // A voter keeps its vote.
        self.request_promotion(&others, address.clone(), false, monotonic() + ATTEMPT).await
    }

    /// On the leader: changes the address of `node_id` to `address`, where it must answer, and only there.
    pub(super) async fn move_member(&self, node_id: NodeId, address: NodeAddress) -> Result<(), MemberChangeError> {
        let process = if node_id == self.peers.node_id() {
            self.peers.process()
        } else {
            // Any answer proves that `node_id` is at the address: an envelope names its recipient, and other nodes refuse it.
            let answer = self.peers.ask_process(&address.peer, node_id, PROBE_TIMEOUT).await;
            answer.map_err(|error| MemberChangeError::NotThere { node_id, why: error.to_string() })?
        };
        let old = self.leader.address_of(node_id).unwrap_or_default().peer;
        // A leader that is cut off could commit the new address with the copy alone.
        let may_split =
            async { old != address.peer && !old.is_empty() && self.discovery.move_may_split(node_id).await };
        let (is_copy, may_split) =
            join(self.fencing.unmask_copy(node_id, process, &old, &address.peer), may_split).await;
        if is_copy {
            return Err(MemberChangeError::OriginalAnswers { node_id, address: old });
        }
        if may_split {
            return Err(MemberChangeError::MoveUnconfirmed { node_id, address: old });
        }
        self.commit(ChangeMembers::SetNodes(BTreeMap::from([(node_id, address)]))).await.map(drop)
    }
}
