//! Sends a membership change from any node to the leader: finds the leader and asks it, as for writes.
//!
//! Invariant: a change that may have begun is repeated only by the operator. Every change can be repeated: if the
//! requested state is already reached, nothing is done.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use quorate_core::model::NodeId;
use quorate_runtime::clock::monotonic;
use quorate_state_machine::codec;

use super::MemberChanges;
use super::change::{MemberChange, MemberChangeError, MemberChangeResult};
use crate::authors::spawn_for_call;
use crate::network::{CallError, MessageKind, Rpc};
use crate::state_machine::metrics_of;

/// Pause before asking again after the leader changed.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

impl MemberChanges {
    /// Has the leader make `change`, until it is done or refused, or `deadline` passes.
    pub async fn change_members(
        self: &Arc<Self>,
        change: MemberChange,
        deadline: Instant,
    ) -> Result<MemberChangeResult, MemberChangeError> {
        let mut begun = false;
        let mut led = None;
        loop {
            if *self.peers.removed().borrow() {
                return Err(operator_error(MemberChangeError::Removed { node_id: self.peers.node_id() }, begun));
            }
            let Some((leader, address)) = self.leader.wait(deadline).await else {
                return Err(operator_error(MemberChangeError::NotLeader { leader: None }, begun));
            };
            if change == (MemberChange::TransferLeader { to: None }) && *led.get_or_insert(leader) != leader {
                // The previous leader no longer leads, and no particular successor was requested.
                return Ok(MemberChangeResult { leader, term: metrics_of(&self.raft).current_term, changed: true });
            }
            let asked = if leader == self.peers.node_id() {
                // The task continues after the deadline.
                let changing = tokio::time::timeout_at(deadline.into(), self.change_members_here(change));
                changing.await.unwrap_or_else(|_| {
                    Err(MemberChangeError::Unknown("it did not finish within the time limit".into()))
                })
            } else {
                self.ask_leader(leader, &address.peer, change, deadline).await
            };
            match asked {
                // The next leader may have finished what was begun for this request.
                Ok(done) => return Ok(MemberChangeResult { changed: done.changed || begun, ..done }),
                Err(error) if error.is_retryable(begun) => {
                    begun |= error == MemberChangeError::Interrupted;
                    if monotonic() + RETRY_PAUSE >= deadline {
                        return Err(operator_error(error, begun));
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(operator_error(error, begun)),
            }
        }
    }

    /// Makes `change` on the leader.
    pub(crate) async fn change_members_here(
        self: &Arc<Self>,
        change: MemberChange,
    ) -> Result<MemberChangeResult, MemberChangeError> {
        let members = Arc::clone(self);
        self.run_in_turn(Box::pin(async move {
            match change {
                MemberChange::TransferLeader { to } => members.transfer_here(to).await,
                MemberChange::Promote { node_id } => members.promote_member(node_id).await,
                MemberChange::Demote { node_id } => members.demote_member(node_id).await,
                MemberChange::Remove { node_id } => members.remove_member(node_id).await,
                MemberChange::RaiseLevel { to } => members.raise_level(to).await,
            }
        }))
        .await
    }

    /// Runs `change` unless another change is under way. It gets a task of its own: the requester may disconnect, and a half-made
    /// change would remain.
    pub(super) async fn run_in_turn(
        self: &Arc<Self>,
        change: BoxFuture<'static, Result<MemberChangeResult, MemberChangeError>>,
    ) -> Result<MemberChangeResult, MemberChangeError> {
        let members = Arc::clone(self);
        let changing = spawn_for_call(async move {
            let _turn = members.turn.try_lock().map_err(|_| MemberChangeError::Busy)?;
            change.await
        });
        changing.await.unwrap_or_else(|_| Err(MemberChangeError::Unknown("this node is stopping".into())))
    }

    async fn ask_leader(
        &self,
        leader: NodeId,
        address: &str,
        change: MemberChange,
        deadline: Instant,
    ) -> Result<MemberChangeResult, MemberChangeError> {
        let left = deadline.saturating_duration_since(monotonic());
        let payload = codec::encode(&change);
        match self.peers.call(Rpc::ChangeMembers, address, leader, MessageKind::ChangeMembers, payload, left).await {
            Ok(reply) => {
                codec::decode(&reply).unwrap_or_else(|error| Err(MemberChangeError::Unknown(error.to_string())))
            }
            Err(CallError::Lost { address, reason }) => {
                Err(MemberChangeError::Unknown(format!("the leader at {address} did not answer: {reason}")))
            }
            Err(CallError::Removed { .. }) => Err(MemberChangeError::Removed { node_id: self.peers.node_id() }),
            // Its version does not know this change, and it will not answer differently later.
            Err(CallError::NotUnderstood { .. }) => Err(MemberChangeError::LeaderTooOld { leader }),
            Err(
                CallError::NotSent { .. }
                | CallError::NobodyListens { .. }
                | CallError::Refused { .. }
                | CallError::Abandoned { .. }
                | CallError::AddressTaken { .. },
            ) => Err(MemberChangeError::NotLeader { leader: None }),
        }
    }
}

/// The error for the operator: after a change was begun, it must not say that nothing was changed.
fn operator_error(error: MemberChangeError, begun: bool) -> MemberChangeError {
    if begun { error.into_interrupted() } else { error }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_core::model::{Lineage, NodeIdentity};
    use quorate_state_machine::FeatureLevel;
    use tonic::Status;

    use super::*;
    use crate::Replica;
    use crate::testing::{Answers, quick_replica};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_leader_too_old_for_a_change_is_distinguished_from_no_leader() {
        let nobody = MemberChangeError::NotLeader { leader: None };
        for (message, expected) in [
            // The answer of a version that does not know this change, and of one that knows no changes at all.
            (Status::invalid_argument("an unknown variant"), MemberChangeError::LeaderTooOld { leader: NodeId(1) }),
            (Status::unimplemented("message kind 10"), MemberChangeError::LeaderTooOld { leader: NodeId(1) }),
            (Status::failed_precondition("another node"), nobody),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let options = quick_replica(dir.path(), NodeIdentity { lineage: Lineage(7), node_id: NodeId(2) });
            Replica::format(dir.path(), options.membership, &options.store).await.unwrap();
            // Every member answers with this status.
            let says = Answers(move |_, address, _| {
                std::future::ready(Err(CallError::from_status(address, &message))).boxed()
            });
            let replica = Replica::open(options, Arc::new(says)).await.unwrap();
            let change = MemberChange::RaiseLevel { to: FeatureLevel::LOCALITIES };
            let asked =
                replica.members.ask_leader(NodeId(1), "a:1", change, monotonic() + Duration::from_secs(5)).await;
            assert_eq!(asked, Err(expected));
            replica.shutdown().await;
        }
    }
}
