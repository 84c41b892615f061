//! Adds a new node to the cluster: the node gets an id that was never used, becomes a learner, and then a voter, unless
//! it should stay a learner.
//!
//! The leader makes the changes one at a time, and refuses those that would lose the quorum. A joining node can be
//! interrupted at any point and ask again: its id is reserved once and kept on its disk, and completed steps are not
//! repeated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::ChangeMembers;
use quorate_core::model::{Effect, Error, ErrorCode, Lineage, NodeId, NodeIdentity};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::{Applied, CommandBody, NodeAddress, Outcome, SupportedLevels, codec};

use super::MemberChanges;
use super::change::MemberChangeError;
use crate::Propose as _;
use crate::authors::authored;
use crate::leader::LeaderWatch;
use crate::network::{
    AdmitReply, AdmitRequest, Announcement, CallError, MessageKind, Peers, PromoteRequest, Rejection, Rpc, Transport,
};
use crate::state_machine::metrics_of;

/// Time limit for one request to a member. Catching up may take longer; the request is then repeated.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two requests.
const PAUSE: Duration = Duration::from_millis(200);
/// Time limit for the leader to wait for a node to catch up before it reports an error; the node asks again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);

/// A node that asks to become a member.
pub(crate) struct JoinRequest {
    /// The id reserved for it.
    pub(crate) node_id: NodeId,
    pub(crate) address: NodeAddress,
    /// Whether it wants a vote.
    pub(crate) voter: bool,
    /// The feature levels that its binary supports.
    pub(crate) levels: SupportedLevels,
}

/// Why a node was not admitted. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AdmissionError {
    /// Another member has the address of this node.
    #[error("nothing was changed: {0}")]
    AddressTaken(String),
    /// No member admitted the node; the text has each one's reason.
    #[error("nothing was changed: no member admitted this node: {0}")]
    NotAdmitted(String),
}

impl From<AdmissionError> for Error {
    fn from(error: AdmissionError) -> Self {
        let code = match error {
            AdmissionError::AddressTaken(_) => ErrorCode::WrongState,
            AdmissionError::NotAdmitted(_) => ErrorCode::Unavailable,
        };
        Self::new(code, error.to_string()).with_effect(Effect::None)
    }
}

/// Asks the members at `addresses`, in order, to admit a node that will be reached at `address`.
pub async fn request_admission(
    transport: Arc<dyn Transport>,
    addresses: &[String],
    address: NodeAddress,
    announcement: Announcement,
) -> Result<NodeIdentity, AdmissionError> {
    // The joining node belongs to no cluster yet.
    let peers = Peers::new(NodeIdentity { lineage: Lineage::NONE, node_id: NodeId::NONE }, announcement, transport);
    ask_for_id(&peers, addresses, address).await
}

pub(super) async fn ask_for_id(
    peers: &Peers,
    addresses: &[String],
    address: NodeAddress,
) -> Result<NodeIdentity, AdmissionError> {
    let mut failures = Vec::new();
    for member in addresses {
        let payload = codec::encode(&AdmitRequest { address: address.clone() });
        let reply =
            match peers.call(Rpc::Admit, member, NodeId::NONE, MessageKind::Admit, payload, REQUEST_TIMEOUT).await {
                Ok(reply) => reply,
                // Every other member would give the same answer.
                Err(CallError::AddressTaken { reason }) => return Err(AdmissionError::AddressTaken(reason)),
                Err(error) => {
                    failures.push(error.to_string());
                    continue;
                }
            };
        let answer: Result<Result<AdmitReply, String>, _> = codec::decode(&reply);
        match answer {
            Ok(Ok(AdmitReply { lineage, node_id })) => return Ok(NodeIdentity { lineage, node_id }),
            Ok(Err(reason)) => failures.push(format!("{member}: {reason}")),
            Err(error) => failures.push(format!("{member}: {error}")),
        }
    }
    Err(AdmissionError::NotAdmitted(failures.join("; ")))
}

/// Returns once `watch` changes to another leader than `leader` at `peer`. What it knows now may be out of date.
async fn await_new_leader(mut watch: LeaderWatch, leader: NodeId, peer: &str) {
    let before = watch.current();
    while watch.changed().await {
        let now = watch.current();
        if now != before && now.is_some_and(|(id, address)| id != leader || address.peer != peer) {
            return;
        }
    }
    std::future::pending::<()>().await;
}

impl MemberChanges {
    /// Asks the cluster to make this node a learner that has caught up, and with `voter` a voter, until that is done or
    /// `deadline` passes.
    pub async fn request_promotion(
        &self,
        addresses: &[String],
        address: NodeAddress,
        voter: bool,
        deadline: Instant,
    ) -> Result<(), String> {
        let node_id = self.peers.node_id();
        let mut asked = 0;
        let mut leader: Option<(NodeId, String)> = None;
        // The last error from the leader: it is more useful than a timeout or another node's redirection.
        let mut refused = None;
        loop {
            let (to, member) =
                leader.take().unwrap_or_else(|| (NodeId::NONE, addresses[asked % addresses.len()].clone()));
            asked += 1;
            let payload = codec::encode(&PromoteRequest { node_id, address: address.clone(), voter });
            let left = deadline.saturating_duration_since(monotonic());
            let called = tokio::select! {
                biased;
                called = self.peers.call(Rpc::Promote, &member, to, MessageKind::Promote, payload, left) => called,
                // The address of a former leader may be silent until the deadline.
                () = await_new_leader(self.leader.clone(), to, &member), if to != NodeId::NONE => continue,
            };
            let failure = match called {
                Ok(reply) => match codec::decode::<Result<(), Rejection>>(&reply) {
                    Ok(Ok(())) => return Ok(()),
                    Ok(Err(Rejection::NotLeader { leader: Some((id, at)) })) => {
                        // A node that has moved may lead before its address is stored.
                        leader = Some((id, if id == node_id { address.peer.clone() } else { at.peer }));
                        "the leader changed".to_owned()
                    }
                    Ok(Err(Rejection::NotLeader { leader: None })) => "no leader is known".to_owned(),
                    Ok(Err(Rejection::NotConfirmed(reason))) => refused.insert(reason).clone(),
                    Err(error) => error.to_string(),
                },
                // A permanent error: that node belongs to another cluster, or to none.
                Err(error) if error.is_refusal() => return Err(error.to_string()),
                Err(error) => error.to_string(),
            };
            if monotonic() + PAUSE >= deadline {
                return Err(refused.unwrap_or(failure));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns the member at the peer address `peer`.
    ///
    /// A removed node does not count from the moment its removal is reported to the requester: operators remove a node
    /// right before another one comes to its address.
    pub(crate) async fn member_at(&self, peer: &str, deadline: Instant) -> Result<Option<NodeId>, String> {
        let found = || {
            let metrics = metrics_of(&self.raft);
            let members = metrics.membership_config.membership().nodes();
            let there = members.filter(|(_, address)| address.peer == peer).map(|(node_id, _)| *node_id);
            there.filter(|node_id| !self.tables.is_retired(*node_id)).min()
        };
        if found().is_none() {
            return Ok(None);
        }
        self.read_index.catch_up(&self.tables.applied, deadline).await.map_err(|error| error.message)?;
        Ok(found())
    }

    /// Reserves an id for the node at `address`.
    pub(crate) async fn admit(&self, address: NodeAddress, deadline: Instant) -> Result<AdmitReply, String> {
        let body = authored(self.tables.settings().level, CommandBody::AdmitNode(address));
        match self.proposer.propose(body, deadline).await {
            Ok(Applied { outcome: Outcome::Admitted { node_id }, .. }) => {
                Ok(AdmitReply { lineage: self.peers.me().lineage, node_id })
            }
            Ok(Applied { outcome, .. }) => Err(format!("the cluster answered an admission with {outcome:?}")),
            Err(error) => Err(error.to_string()),
        }
    }

    /// On the leader: makes `node_id` a learner, waits until it has caught up, and with `voter` makes it a voter. A
    /// node that already votes keeps its vote.
    pub(crate) async fn promote_here(&self, joining: JoinRequest) -> Result<(), MemberChangeError> {
        let JoinRequest { node_id, address, voter, levels } = joining;
        {
            let _turn = self.turn.lock().await;
            let membership = self.settled_membership().await?;
            // The node may have been removed while this waited for the lock, and openraft would take it back.
            self.is_member(&membership, node_id)?;
            // The level cannot be raised in the meantime: that takes the same lock.
            self.log_applied().await?;
            let level = self.tables.settings().level;
            if !levels.include(level) {
                return Err(MemberChangeError::LevelUnsupported { node_id, supported: levels, level });
            }
            let known = metrics_of(&self.raft).membership_config.membership().get_node(&node_id).cloned();
            match known {
                Some(known) if known == address => {}
                // The node joined before with wrong addresses, or it has moved.
                Some(_) => self.move_member(node_id, address).await?,
                None => {
                    let here = BTreeMap::from([(node_id, address)]);
                    self.commit(ChangeMembers::AddNodes(here)).await?;
                }
            }
        }
        // Without the lock, since catching up may take long, and others may change the members.
        let deadline = monotonic() + CATCH_UP_TIMEOUT;
        self.await_log(node_id, deadline).await?;
        if voter {
            let asked = self.may_vote(node_id, deadline).await?;
            let _turn = self.turn.lock().await;
            self.give_vote(node_id, asked).await?;
        }
        Ok(())
    }
}

impl From<MemberChangeError> for Rejection {
    fn from(error: MemberChangeError) -> Self {
        match error {
            MemberChangeError::NotLeader { leader } => Self::NotLeader { leader },
            other => Self::NotConfirmed(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::quick_replica;
    use crate::{Connections, Replica};

    fn address(port: u16) -> NodeAddress {
        NodeAddress { client: format!("127.0.0.1:{port}"), peer: format!("127.0.0.1:{port}") }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_promotion_that_waited_for_a_removal_does_not_restore_the_member() {
        let dir = tempfile::tempdir().unwrap();
        let options = quick_replica(dir.path(), NodeIdentity { lineage: Lineage(0xabc), node_id: NodeId::FIRST });
        Replica::format(dir.path(), options.membership, &options.store).await.unwrap();
        let replica = Replica::open(options, Arc::new(Connections::default())).await.unwrap();
        replica.bootstrap(address(1)).await.unwrap();
        let leads = replica.raft.wait(Some(Duration::from_secs(10)));
        // The members are the first entry, and the leader's own is the second.
        let led = leads.metrics(|metrics| metrics.last_applied.is_some_and(|id| id.index >= 1), "a leader of one");
        led.await.unwrap();
        let second =
            JoinRequest { node_id: NodeId(2), address: address(2), voter: false, levels: SupportedLevels::OURS };
        replica.members.commit(ChangeMembers::AddNodes([(NodeId(2), address(2))].into())).await.unwrap();

        let turn = replica.members.turn.lock().await;
        let waiting = {
            let replica = Arc::clone(&replica);
            tokio::spawn(async move { replica.members.promote_here(second).await })
        };
        assert!(replica.members.remove_member(NodeId(2)).await.unwrap().changed);
        drop(turn);
        let refused = waiting.await.unwrap().expect_err("it was removed");
        assert_eq!(refused, MemberChangeError::Removed { node_id: NodeId(2) });
        assert!(replica.status().members.iter().all(|member| member.node_id != NodeId(2)));
        replica.shutdown().await;
    }
}
