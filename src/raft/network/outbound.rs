//! openraft's network over the connections to the other nodes.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, Stream, StreamExt as _};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use quorate_core::model::NodeId;
use quorate_runtime::log_warn;
use quorate_state_machine::{NodeAddress, codec};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::append_limits::{AppendSizeLimits, NearNodes};
use super::append_pipeline::{AppendOutcome, Target, decode_reply};
use super::envelope::MessageKind;
use super::peers::Peers;
use super::snapshot_delegation::{Delegation, delegate};
use super::snapshot_sender::send_snapshot;
use super::transport::{CallError, Rpc};
use crate::formats::{self, TransferRefusal, TransferRequest};
use crate::log_retention::SnapshotTransfers;
use crate::openraft_types::{Snapshot, TypeConfig, Vote};
use crate::snapshot::SnapshotFiles;

/// The number of interruptions of a snapshot from a nearby member after which the leader sends one itself.
const INTERRUPTIONS: u32 = 5;

/// Makes connections for openraft.
pub(crate) struct Network {
    peers: Arc<Peers>,
    transfers: Arc<SnapshotTransfers>,
    limits: Arc<AppendSizeLimits>,
    near: Arc<NearNodes>,
}

impl Network {
    pub(crate) fn new(peers: Arc<Peers>, transfers: Arc<SnapshotTransfers>) -> Self {
        Self { peers, transfers, limits: Arc::default(), near: Arc::default() }
    }

    fn connection(&self, node_id: NodeId, node: &NodeAddress, rpc: Rpc) -> RaftPeerClient {
        let target = Target {
            peers: Arc::clone(&self.peers),
            node_id,
            first_address: node.peer.clone(),
            rpc,
            limits: Arc::clone(&self.limits),
            near: Arc::clone(&self.near),
        };
        RaftPeerClient { target, transfers: Arc::clone(&self.transfers), interruptions: 0 }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = RaftPeerClient;

    async fn new_client(&mut self, target: NodeId, node: &NodeAddress) -> RaftPeerClient {
        self.connection(target, node, Rpc::Raft)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &NodeAddress) -> RaftPeerClient {
        self.connection(target, node, Rpc::Heartbeat)
    }
}

/// The connection to one other node.
pub(crate) struct RaftPeerClient {
    target: Target,
    transfers: Arc<SnapshotTransfers>,
    /// How often a nearby member began to send a snapshot to the node and failed.
    interruptions: u32,
}

impl RaftPeerClient {
    /// Sends a message that must not be delayed.
    async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        kind: MessageKind,
        request: &Q,
        timeout: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        let Target { peers, node_id, .. } = &self.target;
        let address = self.target.address();
        decode_reply(peers.call(Rpc::Heartbeat, &address, *node_id, kind, codec::encode(request), timeout).await)
    }

    async fn ask_for_vote(
        &self,
        kind: MessageKind,
        mut request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.target.peers.standing().screen_candidate(&mut request);
        // Not `soft_ttl`: nothing is left to clean up, and a distant voter needs all the time that there is.
        let response: formats::VoteResponse =
            self.ask(kind, &formats::VoteRequest::from(request), option.hard_ttl()).await?;
        Ok(response.into())
    }
}

impl NetBackoff<TypeConfig> for RaftPeerClient {
    /// The pauses of openraft's settings.
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

impl NetStreamAppend<TypeConfig> for RaftPeerClient {
    /// An append has a time limit that depends on its size. A heartbeat has openraft's shorter one, which openraft does not
    /// enforce: it would wait, and send the node no other heartbeat meanwhile.
    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendOutcome>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let mut outcomes = self.target.append_all(requests.boxed());
        if self.target.rpc == Rpc::Heartbeat {
            outcomes = outcomes.take_until(tokio::time::sleep(option.hard_ttl())).boxed();
        }
        std::future::ready(Ok(outcomes)).boxed()
    }
}

impl NetVote<TypeConfig> for RaftPeerClient {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_for_vote(MessageKind::Vote, request, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_for_vote(MessageKind::PreVote, request, option).await
    }
}

impl NetTransferLeader<TypeConfig> for RaftPeerClient {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let response: Result<(), TransferRefusal> =
            self.ask(MessageKind::TransferLeader, &TransferRequest::from(request), option.hard_ttl()).await?;
        Ok(response.map_err(Into::into))
    }
}

impl NetSnapshot<TypeConfig> for RaftPeerClient {
    type SnapshotData = SnapshotFiles;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let (peers, node_id) = (&self.target.peers, self.target.node_id);
        let files = snapshot.snapshot.clone();
        let last = snapshot.meta.last_log_id;
        // The node will need the log after the snapshot.
        let _transfer = self.transfers.begin(node_id, last.map_or(0, |id| id.index));
        let address = self.target.address();
        let delegation = Delegation { to: node_id, vote, covering: last.map_or(0, |id| id.index) };
        let interruptions = &mut self.interruptions;
        let sending = async {
            // If nearby members fail to reach the node this often, they may not be able to reach it at all.
            let is_asked = *interruptions < INTERRUPTIONS;
            let delegated = if is_asked { delegate(peers, &delegation).await } else { Ok(None) };
            match delegated {
                Ok(Some(reply)) => Ok(reply),
                Ok(None) => send_snapshot(peers, delegation.to, &address, vote, &snapshot).await,
                Err(reason) => {
                    *interruptions += 1;
                    Err(CallError::Lost { address: address.clone(), reason })
                }
            }
        };
        let reply = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            reply = sending => reply,
        };
        let reply = reply.map_err(|error| {
            let bytes: u64 = files.list().iter().map(|file| file.bytes).sum();
            log_warn!(target_node = node_id.0, %error, bytes, "sending a snapshot was interrupted; the rest of it \
                                                             is sent again");
            StreamingError::Unreachable(Unreachable::new(&error))
        })?;
        let receivers_vote: Vote =
            codec::decode(&reply).map_err(|error| StreamingError::Network(NetworkError::new(&error)))?;
        if receivers_vote == vote {
            peers.acknowledgements().note_snapshot(node_id, vote, last);
        }
        Ok(SnapshotResponse::new(receivers_vote))
    }
}
