//! Implements openraft's network traits: sends Raft's requests over the connections to the other nodes.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, Shared};
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, Stream, StreamExt as _};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use quorate_core::model::NodeId;
use quorate_core::mutant::Mutant;
use quorate_runtime::log_warn;
use quorate_state_machine::{NodeAddress, codec};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::append_limits::{AppendSizeLimits, NearNodes};
use super::append_pipeline::{AppendOutcome, Target, decode_reply};
use super::envelope::MessageKind;
use super::peers::Peers;
use super::snapshot_delegation::{Delegation, delegate};
use super::snapshot_sender::send_snapshot;
use super::transport::{CallError, Rpc};
use crate::formats::{self, TransferRefusal, TransferRequest};
use crate::log_retention::{SnapshotTransfer, SnapshotTransfers};
use crate::openraft_types::{LogId, Snapshot, TypeConfig, Vote};
use crate::snapshot::SnapshotFiles;
use crate::tasks;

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
        RaftPeerClient { target, transfers: Arc::clone(&self.transfers), interruptions: Arc::default(), transfer: None }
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
    /// How often nearby members have failed to deliver the snapshot that the node needs now.
    interruptions: Arc<AtomicU32>,
    transfer: Option<RunningTransfer>,
}

/// A snapshot on its way, in a task that ends when this is dropped.
///
/// A leader without a quorum falls silent again and again. Each time, openraft drops its call of `full_snapshot`, keeps the
/// connection, and calls again later. The snapshot may be what restores the quorum, so the transfer goes on meanwhile.
struct RunningTransfer {
    /// The leader's vote, and the end of the snapshot.
    subject: (Vote, Option<LogId>),
    reply: Shared<BoxFuture<'static, Result<Vec<u8>, CallError>>>,
    _task: DropGuard,
    /// The node will need the log after the snapshot.
    _kept_log: SnapshotTransfer,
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
        let (node_id, last) = (self.target.node_id, snapshot.meta.last_log_id);
        let bytes: u64 = snapshot.snapshot.list().iter().map(|file| file.bytes).sum();
        let running = self.transfer.take().filter(|running| running.subject == (vote, last));
        let is_resumed = running.is_some();
        let transfer = running.unwrap_or_else(|| self.start_transfer(vote, snapshot));
        let reply = transfer.reply.clone();
        let _ends_with_this_call = match Mutant::SnapshotStartsOver.is_on() {
            true => Some(transfer),
            false => self.transfer.replace(transfer),
        };
        let reply = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            reply = reply => reply,
        };
        let answer = reply.map_err(|error| {
            // A stopped receiver is tried again every second, and the failed heartbeats have already reported it.
            if !matches!(error, CallError::NobodyListens { .. }) {
                log_warn!(
                    target_node = node_id.0, %error, bytes,
                    "sending a snapshot was interrupted; the rest of it is sent again"
                );
            }
            StreamingError::Unreachable(Unreachable::new(&error))
        });
        let answer = answer.and_then(|reply| {
            codec::decode::<Vote>(&reply).map_err(|error| StreamingError::Network(NetworkError::new(&error)))
        });
        let mut receivers_vote = answer.inspect_err(|_| self.transfer = None)?;
        if receivers_vote == vote {
            self.target.peers.acknowledgements().note_snapshot(node_id, vote, last);
            // openraft takes the answer for proof that the node followed this leader after this call began.
            if is_resumed {
                receivers_vote = self.current_vote(vote).await?;
            }
        }
        self.transfer = None;
        self.interruptions.store(0, Ordering::Relaxed);
        Ok(SnapshotResponse::new(receivers_vote))
    }
}

impl RaftPeerClient {
    fn start_transfer(&self, vote: Vote, snapshot: Snapshot) -> RunningTransfer {
        let (to, address, last) = (self.target.node_id, self.target.address(), snapshot.meta.last_log_id);
        let (peers, interruptions) = (Arc::clone(&self.target.peers), Arc::clone(&self.interruptions));
        let delegation = Delegation { to, vote, covering: last.map_or(0, |id| id.index) };
        let _kept_log = self.transfers.begin(to, delegation.covering);
        let sending = async move {
            match delegate(&peers, &address, &delegation, &interruptions).await? {
                Some(reply) => Ok(reply),
                None => send_snapshot(&peers, to, &address, vote, &snapshot).await,
            }
        };
        let (reply, ended) = (sending.boxed().shared(), CancellationToken::new());
        tasks::spawn_until(&ended, reply.clone().map(drop));
        RunningTransfer { subject: (vote, last), reply, _task: ended.drop_guard(), _kept_log }
    }

    /// The node's vote after a heartbeat of the leader of `vote`.
    async fn current_vote(&self, vote: Vote) -> Result<Vote, StreamingError<TypeConfig>> {
        let heartbeat = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        match self.target.append_all(stream::iter([heartbeat]).boxed()).next().await {
            Some(Ok(Ok(_))) => Ok(vote),
            Some(Ok(Err(AppendError::HigherVote(higher)))) => Ok(higher),
            Some(Ok(Err(_)) | Err(_)) | None => {
                let reason = "it has the snapshot, but did not answer a heartbeat".to_owned();
                let error = CallError::Lost { address: self.target.address(), reason };
                Err(StreamingError::Unreachable(Unreachable::new(&error)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use parking_lot::Mutex;
    use quorate_core::model::{Lineage, NodeIdentity};
    use quorate_wire::quorate::peer::{Envelope, Reply};
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::Announcement;
    use crate::formats::AppendResponse;
    use crate::openraft_types::SnapshotMeta;
    use crate::testing::Answers;

    /// A transfer takes 5 s, and the leader is silent for 2 s of every 4. The receiver answers heartbeats with `heartbeat`.
    /// Returns the vote that openraft gets within a minute, and the number of transfers that began.
    fn send_while_falling_silent(vote: Vote, heartbeat: AppendResponse) -> (Option<Vote>, u32) {
        let transfers = Arc::new(Mutex::new(0));
        let (counted, heartbeat) = (Arc::clone(&transfers), codec::encode(&heartbeat));
        let transport = Answers(move |_, _, envelope: Envelope| {
            let (seconds, payload) = match MessageKind::of(&envelope) {
                Ok(MessageKind::SnapshotHave) => (0, codec::encode(&Vec::<u64>::new())),
                Ok(_) => (0, heartbeat.clone()),
                Err(_) => {
                    *counted.lock() += 1;
                    (5, codec::encode(&vote))
                }
            };
            sleep(Duration::from_secs(seconds)).map(|()| Ok(Reply { payload, ..Reply::default() })).boxed()
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let answer = runtime.block_on(async {
            let me = NodeIdentity { lineage: Lineage(7), node_id: NodeId(1) };
            let peers = Arc::new(Peers::new(me, Announcement::none(), Arc::new(transport)));
            let mut client = Network::new(peers, Arc::default()).new_client(NodeId(2), &NodeAddress::default()).await;
            for _ in 0..15 {
                let period = Duration::from_secs(2);
                let snapshot = Snapshot { meta: SnapshotMeta::default(), snapshot: SnapshotFiles::none() };
                let call = client.full_snapshot(vote, snapshot, pending(), RPCOption::new(period));
                if let Ok(response) = timeout(period, call).await {
                    return Some(response.unwrap().vote);
                }
                sleep(period).await;
            }
            None
        });
        (answer, *transfers.lock())
    }

    #[test]
    fn a_transfer_goes_on_while_the_leader_is_silent() {
        let vote = Vote::new_committed(1, NodeId(1));
        let send = || send_while_falling_silent(vote, AppendResponse::Success);
        assert_eq!(send(), (Some(vote), 1));
        assert_eq!(Mutant::SnapshotStartsOver.during(send), (None, 15));
    }

    #[test]
    fn the_answer_to_an_earlier_call_confirms_no_leader() {
        let (vote, higher) = (Vote::new_committed(1, NodeId(1)), Vote::new(2, NodeId(3)));
        assert_eq!(send_while_falling_silent(vote, AppendResponse::HigherVote(higher)), (Some(higher), 1));
    }
}
