//! The gRPC service that answers the other nodes of the cluster.
//!
//! Until this node is a member it only says that it is empty (has no data), and refuses all else: it has no vote and no
//! log.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::BoxStream;
use futures::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use openraft::raft::VoteRequest;
use openraft::storage::Snapshot as RaftSnapshot;
use quorate_core::model::{Lineage, NodeId};
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_error;
use quorate_runtime::telemetry::{EventKind, TRACE, continue_trace};
use quorate_state_machine::codec::{CodecError, RECORD_BYTES};
use quorate_state_machine::{CommandBody, SupportedLevels, codec};
use quorate_storage::store::FileEntry;
use quorate_wire::quorate::peer::peer_service_server::{PeerService, PeerServiceServer};
use quorate_wire::quorate::peer::{Envelope, Reply, SnapshotPart, StreamReply, StreamRequest, snapshot_part};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status, Streaming};
use tracing::{Instrument as _, Span};

use super::announcement::{Announcement, TOO_OLD};
use super::append_order::{AppendOrder, Turn};
use super::envelope::{AdmitReply, AdmitRequest, MessageKind, NodeRemoval, PromoteRequest, Rejection, check_receiver};
use super::introduction::{EmptyNode, Introduction};
use super::message_stream::replies;
use super::peers::PEER_MESSAGE_BYTES;
use super::snapshot_delegation::Delegation;
use super::snapshot_sender::is_of_later_term;
use crate::authors::{self, spawn_for_call, with_author};
use crate::enforcement::PointRequest;
use crate::formats::{
    self, AppendResponse, SnapshotRecord, TransferRefusal, TransferRequest, VoteResponse, decode_append,
};
use crate::forward::{ForwardedProposal, forwarded_deadline};
use crate::leader_confirmation::{AskerVote, read_core};
use crate::members::JoinRequest;
use crate::openraft_types::{LogId, TypeConfig, Vote, position_of};
use crate::replica::Replica;
use crate::snapshot::SnapshotFiles;
use crate::state_machine::metrics_of;
use crate::{Abandonment, MemberChange, MemberChangeError, blocking};

/// Time limit for the first message of a stream, which decides whether the stream is accepted.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for a forwarded request on this node; the sender has the real deadline and cancels by itself.
const FORWARDED_TIMEOUT: Duration = Duration::from_secs(30);

/// The service for the replica of this node, once there is one.
#[derive(Clone, Default)]
pub struct PeerServer {
    replica: Arc<OnceCell<Arc<Replica>>>,
    report: Arc<OnceCell<StatusReporter>>,
    empty: Arc<OnceCell<EmptyNode>>,
    /// Ends the streams of the other nodes.
    stop: CancellationToken,
}

/// Returns the node's status, in bytes that the API layer understands.
type StatusReporter = Box<dyn Fn() -> Vec<u8> + Send + Sync>;

impl PeerServer {
    /// Starts answering for `replica`. A node becomes a member only once.
    pub fn serve_for(&self, replica: Arc<Replica>) {
        let first = self.replica.set(replica).is_ok();
        assert!(first, "a node becomes a member only once");
    }

    /// Sets the function that reports the status of this node to others. Only the first call counts.
    pub fn report_with(&self, report: impl Fn() -> Vec<u8> + Send + Sync + 'static) {
        let _ = self.report.set(Box::new(report));
    }

    /// Sets what this node says of itself until it is a member. Only the first call counts.
    pub fn introduce_as(&self, node: EmptyNode) {
        let _ = self.empty.set(node);
    }

    fn introduction(&self) -> Introduction {
        match self.replica.get() {
            Some(replica) => Introduction::Member { lineage: replica.lineage() },
            None => Introduction::Empty(self.empty.get().cloned().unwrap_or_default()),
        }
    }

    /// Ends the streams of the other nodes as soon as what they have asked is answered. Without this, a stream would keep the
    /// listener from stopping.
    pub fn end_streams(&self) {
        self.stop.cancel();
    }

    /// Accepts a stream of messages from another node if the first one is for this node, and returns the replies.
    pub async fn take_stream(
        &self,
        mut requests: impl Stream<Item = Result<StreamRequest, Status>> + Send + Unpin + 'static,
    ) -> Result<BoxStream<'static, Result<StreamReply, Status>>, Status> {
        let first = tokio::time::timeout(FIRST_MESSAGE_TIMEOUT, requests.try_next()).await;
        let first =
            first.map_err(|_| Status::deadline_exceeded(format!("no message within {FIRST_MESSAGE_TIMEOUT:?}")))??;
        let nothing = || Status::invalid_argument("a stream begins with a message");
        let first = first.ok_or_else(nothing)?;
        let envelope = first.message.as_ref().ok_or_else(nothing)?;
        // To a node of 1.7.0, Unimplemented would mean that this version has no streams.
        self.open(envelope).map_err(|status| match status.code() {
            Code::Unimplemented => Status::invalid_argument(status.message()),
            _ => status,
        })?;
        let server = self.clone();
        let mut order = AppendOrder::default();
        let answer = move |envelope: Envelope| {
            let server = server.clone();
            let turn = if envelope.kind == MessageKind::Append as u32 { order.next_turn() } else { Turn::default() };
            async move { server.answer(envelope, turn).await }.boxed()
        };
        let replies = replies(first, requests, self.stop.clone(), answer)?;
        Ok(replies.map_ok(|reply| StreamReply { keeps_order: true, ..reply }).boxed())
    }

    /// Answers a message that came over a stream as the call for its kind does; an append in its turn.
    async fn answer(&self, envelope: Envelope, turn: Turn) -> Result<Reply, Status> {
        let kind = MessageKind::of(&envelope)?;
        let request = Request::new(envelope);
        let reply = match kind {
            MessageKind::Append => {
                let envelope = request.get_ref();
                append(self.open_as(envelope, kind)?, envelope, turn).await.map(Response::new)
            }
            MessageKind::Vote
            | MessageKind::PreVote
            | MessageKind::TransferLeader
            | MessageKind::ReportVote
            | MessageKind::ReadLeases
            | MessageKind::CompareClock
            | MessageKind::Compare
            | MessageKind::Discover
            | MessageKind::CopyNotice => self.raft(request).await,
            MessageKind::Propose => self.propose(request).await,
            MessageKind::ProposeMany => self.propose_many(request).await,
            MessageKind::ReadIndex => self.read_index(request).await,
            MessageKind::Status => self.status(request).await,
            MessageKind::Points => self.points(request).await,
            MessageKind::SnapshotHave
            | MessageKind::SnapshotRest
            | MessageKind::DelegateSnapshot
            | MessageKind::Admit
            | MessageKind::Introduce
            | MessageKind::Vacate
            | MessageKind::Promote
            | MessageKind::ChangeMembers => Err(unexpected(kind)),
        };
        let reply = reply?.into_inner();
        // The other node would end the stream, and with it all other calls.
        match reply.payload.len() {
            0..=RECORD_BYTES => Ok(reply),
            // Not a code that means a refusal: the work is done.
            bytes => Err(Status::internal(format!("the reply has {bytes} bytes, at most {RECORD_BYTES} are sent"))),
        }
    }

    /// Receives a snapshot from another node: a header, then the bytes of its files that are not here yet.
    pub async fn take_snapshot(
        &self,
        mut parts: impl Stream<Item = Result<SnapshotPart, Status>> + Unpin,
    ) -> Result<Reply, Status> {
        let Some(SnapshotPart { part: Some(snapshot_part::Part::Header(header)) }) = parts.try_next().await? else {
            return Err(Status::invalid_argument("a snapshot begins with its header"));
        };
        let (replica, kind) = self.open(&header)?;
        let (vote, meta, files, have): (Vote, SnapshotRecord, Vec<FileEntry>, Vec<u64>) = match kind {
            MessageKind::SnapshotRest => decode(&header.payload)?,
            other => return Err(unexpected(other)),
        };
        let meta = meta.into_meta().map_err(malformed)?;
        let failed = |error: std::io::Error| Status::internal(format!("the snapshot was not taken: {error}"));
        if is_of_later_term(&meta, vote) {
            return Err(failed(std::io::Error::other("it has entries of a later term than that of its leader")));
        }
        // A nearby member may start sending for a former leader after the new leader has started its own transfer.
        if replica.snapshots.directory.arrival().is_some()
            && vote.leader_id.term < metrics_of(&replica.raft).current_term
        {
            return Err(failed(std::io::Error::other("a later term has begun, and another snapshot is arriving")));
        }
        let mut receiving = replica
            .snapshots
            .directory
            .receive(files, have)
            .map_err(failed)?
            .sent_by(NodeId(header.from), vote.leader_id.voted_for);
        while let Some(part) = parts.try_next().await? {
            let Some(snapshot_part::Part::Chunk(chunk)) = part.part else {
                return Err(Status::invalid_argument("a snapshot has one header"));
            };
            blocking::run(|| receiving.write(&chunk)).map_err(failed)?;
        }
        let files = blocking::run_blocking(move || receiving.finish()).await.map_err(failed)?;
        self.verify_snapshot(replica, &files).await?;
        replica.fencing.check_leader_completeness(vote, meta.last_log_id.as_slice()).await;
        check_fence(replica, kind)?;
        if let Some(last) = meta.last_log_id {
            // openraft would end this node. The fence above knows only the entries that are applied.
            let committed = read_core(&replica.raft, |state| state.local_committed().copied()).await.flatten();
            if committed.is_some_and(|committed| last > committed && last.index <= committed.index) {
                return Err(failed(std::io::Error::other("it contradicts an entry that is committed here")));
            }
            // openraft may truncate the log before the snapshot is on disk. A power cut in between must fence nobody.
            replica.fencing.log.extend_waiver(position_of(last)).await.map_err(stopped)?;
        }
        let snapshot = RaftSnapshot { meta, snapshot: files };
        let own_vote = replica.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?.vote;
        // After a refusal, the sender may be elected again, and send the same files.
        if own_vote == vote {
            blocking::run(|| replica.snapshots.directory.clear_received());
        }
        Ok(reply(replica, &own_vote))
    }

    /// Refuses a snapshot that this binary cannot continue from, before it replaces anything.
    async fn verify_snapshot(&self, replica: &Arc<Replica>, files: &SnapshotFiles) -> Result<(), Status> {
        let verifier = Arc::clone(&replica.snapshots);
        let directory = files.clone();
        let verified = blocking::run_blocking(move || Ok(verifier.fits(directory.path()))).await;
        let refused = verified.map_err(stopped)?.err();
        refused.map_or(Ok(()), |error| {
            log_error!(%error, "a snapshot was refused");
            Err(Status::failed_precondition(error.to_string()))
        })
    }

    pub fn into_service(self) -> PeerServiceServer<impl PeerService> {
        PeerServiceServer::new(self)
            .max_decoding_message_size(PEER_MESSAGE_BYTES)
            .max_encoding_message_size(PEER_MESSAGE_BYTES)
    }

    fn replica(&self) -> Result<&Arc<Replica>, Status> {
        self.replica.get().ok_or_else(|| Status::failed_precondition("this node is not a member of any cluster"))
    }

    /// The replica and the kind of the message, if the message is for this node.
    fn open(&self, envelope: &Envelope) -> Result<(&Arc<Replica>, MessageKind), Status> {
        let replica = self.replica()?;
        let kind = MessageKind::of(envelope)?;
        replica.peers.foreign_calls().observe(replica.lineage(), envelope, kind);
        if let Some(abandonment) = Abandonment::of_sender(replica, Lineage(envelope.lineage), kind) {
            return Err(abandonment.to_status());
        }
        check_receiver(replica.peers.me(), envelope, kind)?;
        let from = NodeId(envelope.from);
        // Not even a vote request: the removal is known here, so it was committed, and no majority needs the sender any
        // more.
        if replica.tables.is_retired(from) {
            return Err(NodeRemoval::new(replica.lineage(), from).to_status());
        }
        // A status changes nothing, and lets `quorate cluster status` on the old node name this one.
        if kind != MessageKind::Status && replica.peers.announcement().refuses(envelope.announcement.as_ref()) {
            return Err(Status::failed_precondition(format!("the sender {TOO_OLD}")));
        }
        // A call for anyone may have come by an address that an operator gave.
        if NodeId(envelope.to) == replica.node_id() {
            replica.peers.standing().quorum_guard.note_call();
        }
        check_fence(replica, kind)?;
        replica
            .peers
            .disks()
            .record(from, envelope.announcement.as_ref().is_some_and(|announced| announced.below_reserve));
        replica.peers.clocks().note_jump(envelope.announcement.as_ref());
        // Only replies end a demand, so that only members are remembered.
        if !envelope.announcement.as_ref().is_some_and(|announced| announced.commit_may_wait) {
            replica.peers.commit_demand().record(from, false);
        }
        Ok((replica, kind))
    }

    /// The replica, if the message is for this node and of the expected kind.
    fn open_as(&self, envelope: &Envelope, expected: MessageKind) -> Result<&Arc<Replica>, Status> {
        let (replica, kind) = self.open(envelope)?;
        if kind == expected { Ok(replica) } else { Err(unexpected(kind)) }
    }
}

/// The span for work on behalf of another node, in the trace of the original request; none if that is not traced.
fn continued(from: u64, traceparent: &str, name: &'static str) -> Span {
    if traceparent.is_empty() {
        return Span::none();
    }
    let span = tracing::trace_span!(
        target: TRACE,
        "serve",
        otel.name = name,
        otel.kind = "server",
        quorate.from = from,
    );
    continue_trace(&span, traceparent);
    span
}

fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Status> {
    codec::decode(payload).map_err(malformed)
}

fn malformed(error: CodecError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn reply<T: Serialize>(replica: &Replica, value: &T) -> Reply {
    let announcement = Some(replica.peers.announced());
    Reply { payload: codec::encode(value), announcement, ..Reply::default() }
}

/// Refuses a message that a fenced node does not accept.
fn check_fence(replica: &Replica, kind: MessageKind) -> Result<(), Status> {
    let fence = replica.peers.standing().fence_against(kind);
    fence.map_or(Ok(()), |fence| Err(Status::failed_precondition(format!("this node is fenced: {fence}"))))
}

/// The number of the process that sent `envelope`.
fn process_of(envelope: &Envelope) -> u64 {
    envelope.announcement.as_ref().map_or(0, |announced| announced.process)
}

/// Refuses a change from any process but the one that this node reaches as that member: a copy that advertises its
/// original's address cannot know that it is one.
async fn check_sender(replica: &Replica, envelope: &Envelope) -> Result<(), Status> {
    let (node_id, process) = (NodeId(envelope.from), process_of(envelope));
    match replica.fencing.member_process(node_id, process).await {
        Some(there) if there == process => Ok(()),
        Some(_) => Err(copy_of(node_id)),
        None => Err(Status::failed_precondition(format!(
            "node {node_id} does not answer at its address, so the sender may be a copy of it: see `peer.advertise`"
        ))),
    }
}

fn copy_of(node_id: NodeId) -> Status {
    Status::failed_precondition(format!("another process answers as node {node_id}, so the sender is a copy of it"))
}

/// Hands an append to Raft in its turn, and answers it.
async fn append(replica: &Replica, envelope: &Envelope, mut turn: Turn) -> Result<Reply, Status> {
    turn.begin().await;
    let append = decode_append(&envelope.payload).map_err(malformed)?;
    replica.peers.standing().confirm_address();
    let entries = append.entries.iter().map(|entry| entry.log_id);
    let entries: Vec<LogId> = append.prev_log_id.into_iter().chain(entries).collect();
    replica.fencing.check_leader_completeness(append.vote, &entries).await;
    check_fence(replica, MessageKind::Append)?;
    let response = turn.end_with(pin!(replica.raft.append_entries(append))).await.map_err(stopped)?;
    let response = AppendResponse::from(response);
    if !matches!(response, AppendResponse::HigherVote(_)) {
        replica.leader.note_heard();
    }
    Ok(reply(replica, &response))
}

/// The request for a vote, once this node knows that it may give one.
async fn vote_request(replica: &Replica, envelope: &Envelope) -> Result<VoteRequest<TypeConfig>, Status> {
    let request: formats::VoteRequest = decode(&envelope.payload)?;
    replica.peers.standing().await_first_comparison().await;
    check_fence(replica, MessageKind::Vote)?;
    let held = if request.is_transfer { replica.proposer().confirmation().own_vote().await } else { None };
    let mut request = request.for_voter(held);
    replica.peers.standing().screen_candidate(&mut request);
    Ok(request)
}

/// Makes a pre-vote lose at the leader and at the receiver during a snapshot for a voter. Every voter refuses a candidate with an
/// empty log.
///
/// A leader that needs the receiver for its quorum falls silent now and then, if the transfer delays its heartbeats. Another voter
/// would be elected and start its own transfer, and so on for ever. Asking the former sender to resume would not do, since the
/// new leader may have no link to that sender. A `takeover` has no pre-vote, and so stays possible.
fn screen_during_snapshot(replica: &Replica, request: &mut VoteRequest<TypeConfig>) {
    let sent_for = replica.snapshots.directory.leader_heard_within(replica.elections.probes.timeout() * 2);
    let receives = replica.leader.followed().is_some_and(|(leader, ..)| sent_for == Some(leader));
    let mut voters = replica.leader.voters().into_iter().flatten();
    let sends = replica.leader.leads() && voters.any(|voter| replica.peers.snapshot_streams.has(voter));
    if receives || sends {
        request.last_log_id = None;
    }
}

/// Refuses a node whose binary does not support the cluster's level, as far as this node has applied.
fn check_level(replica: &Replica, levels: SupportedLevels) -> Result<(), String> {
    let level = replica.settings().level;
    if levels.include(level) {
        return Ok(());
    }
    Err(format!(
        "the cluster is at feature level {level}, but the node that wants to join runs a version that supports {levels}: \
         start another version on it"
    ))
}

/// Removes the member at the address of an empty node, unless that node could not take its place.
async fn vacate(replica: &Replica, envelope: &Envelope) -> Result<Reply, Status> {
    let request = decode(&envelope.payload)?;
    if let Err(why) = check_level(replica, Announcement::from_message(envelope.announcement.as_ref()).levels) {
        return Ok(reply(replica, &Err::<(), _>(Rejection::NotConfirmed(why))));
    }
    let members = Arc::clone(&replica.members);
    // In a task of its own, as a promotion is.
    let vacated = spawn_for_call(async move { members.vacate(request).await });
    Ok(reply(replica, &vacated.await.map_err(stopped)?))
}

/// Refuses a node with the address of a member. Most likely it is that member after losing its data, and would become
/// an additional member beside one that never answers again; or it has the address of another node by mistake, and
/// neither would be reachable.
fn address_taken(node_id: NodeId, peer: &str) -> Status {
    Status::already_exists(format!(
        "node {node_id} is already a member at {peer}, the address of this node. If this node was node {node_id} before \
         it lost its data, remove the old id, then join again: quorate cluster remove {node_id} --endpoint MEMBER. If \
         node {node_id} is another machine, give this one its own address in peer.advertise"
    ))
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("this node's replica has stopped: {error}"))
}

fn unexpected(kind: MessageKind) -> Status {
    Status::invalid_argument(format!("a message of kind {kind:?} does not belong here"))
}

impl PeerService for PeerServer {
    async fn raft(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let envelope = request.into_inner();
        let (replica, kind) = self.open(&envelope)?;
        let raft = &replica.raft;
        match kind {
            MessageKind::Append => Ok(Response::new(append(replica, &envelope, Turn::default()).await?)),
            MessageKind::Vote => {
                let vote = vote_request(replica, &envelope).await?;
                Ok(Response::new(reply(replica, &VoteResponse::from(raft.vote(vote).await.map_err(stopped)?))))
            }
            MessageKind::PreVote => {
                let mut vote = vote_request(replica, &envelope).await?;
                screen_during_snapshot(replica, &mut vote);
                Ok(Response::new(reply(replica, &VoteResponse::from(raft.pre_vote(vote).await.map_err(stopped)?))))
            }
            MessageKind::TransferLeader => {
                let transfer: TransferRequest = decode(&envelope.payload)?;
                EventKind::ElectionCause.note("the leader hands over to another voter");
                let response = raft.handle_transfer_leader(transfer.into()).await.map_err(stopped)?;
                Ok(Response::new(reply(replica, &response.map_err(TransferRefusal::from))))
            }
            MessageKind::Compare => {
                let answer = replica.fencing.answer_comparison(NodeId(envelope.from), decode(&envelope.payload)?).await;
                Ok(Response::new(reply(replica, &answer.ok_or_else(|| stopped("it is shutting down"))?)))
            }
            MessageKind::Discover => {
                let answer =
                    replica.members.discovery.answer_discovery(NodeId(envelope.from), decode(&envelope.payload)?).await;
                Ok(Response::new(reply(replica, &answer)))
            }
            MessageKind::CopyNotice => {
                replica.fencing.accept_copy_notice(decode(&envelope.payload)?).await;
                Ok(Response::new(reply(replica, &())))
            }
            MessageKind::ReportVote => {
                let report = replica.proposer().confirmation().report_vote(&replica.disk).await;
                let report = report.ok_or_else(|| stopped("it holds no vote"))?;
                Ok(Response::new(reply(replica, &report)))
            }
            MessageKind::ReadLeases => {
                let payload = replica.read_leases().answer(decode(&envelope.payload)?).await;
                Ok(Response::new(Reply { payload, announcement: Some(replica.peers.announced()), ..Reply::default() }))
            }
            MessageKind::CompareClock => {
                Ok(Response::new(reply(replica, &replica.time_repair().answer_about_clock(decode(&envelope.payload)?))))
            }
            MessageKind::SnapshotHave => {
                let files: Vec<FileEntry> = decode(&envelope.payload)?;
                let snapshots = Arc::clone(&replica.snapshots.directory);
                let have = blocking::run_blocking(move || snapshots.have(&files)).await;
                let failed = |error: std::io::Error| {
                    Status::internal(format!("cannot tell which part of the snapshot is here: {error}"))
                };
                Ok(Response::new(reply(replica, &have.map_err(failed)?)))
            }
            MessageKind::DelegateSnapshot => {
                let asked: Delegation = decode(&envelope.payload)?;
                Ok(Response::new(reply(replica, &replica.snapshots.send_for_leader(asked).await)))
            }
            MessageKind::SnapshotRest
            | MessageKind::Propose
            | MessageKind::ProposeMany
            | MessageKind::ReadIndex
            | MessageKind::Admit
            | MessageKind::Introduce
            | MessageKind::Vacate
            | MessageKind::Promote
            | MessageKind::ChangeMembers
            | MessageKind::Status
            | MessageKind::Points => Err(unexpected(kind)),
        }
    }

    async fn install_snapshot(&self, request: Request<Streaming<SnapshotPart>>) -> Result<Response<Reply>, Status> {
        Ok(Response::new(self.take_snapshot(request.into_inner()).await?))
    }

    async fn propose(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let envelope = request.into_inner();
        let deadline = forwarded_deadline(&envelope.time_left_us, 0, monotonic());
        let replica = self.open_as(&envelope, MessageKind::Propose)?;
        check_sender(replica, &envelope).await?;
        let (op_id, body): (u128, Arc<CommandBody>) = decode(&envelope.payload)?;
        let span = continued(envelope.from, &envelope.traceparent, "propose for another node");
        Ok(Response::new(reply(
            replica,
            &replica.proposer().propose_for_client(op_id, body, deadline).instrument(span).await,
        )))
    }

    async fn propose_many(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let (envelope, arrived) = (request.into_inner(), monotonic());
        let replica = self.open_as(&envelope, MessageKind::ProposeMany)?;
        check_sender(replica, &envelope).await?;
        let proposals: Vec<ForwardedProposal> = decode(&envelope.payload)?;
        let attempts = proposals.into_iter().enumerate().map(|(at, ForwardedProposal { op_id, traceparent, body })| {
            let deadline = forwarded_deadline(&envelope.time_left_us, at, arrived);
            let span = continued(envelope.from, &traceparent, "propose for another node");
            replica.proposer().propose_for_client(op_id, body, deadline).instrument(span)
        });
        Ok(Response::new(reply(replica, &join_all(attempts).await)))
    }

    async fn read_index(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let replica = self.open_as(request.get_ref(), MessageKind::ReadIndex)?;
        let envelope @ Envelope { from, traceparent, payload, .. } = request.get_ref();
        replica.points().record_read_index_request(NodeId(*from), process_of(envelope));
        let span = continued(*from, traceparent, "confirm for another node");
        // Learners and earlier versions send no vote.
        let asker = codec::decode(payload).ok().map(|vote| AskerVote {
            node_id: NodeId(*from),
            process: process_of(envelope),
            vote,
        });
        let confirmed = replica.proposer().confirmation().confirm_for(asker).instrument(span).await;
        Ok(Response::new(reply(replica, &confirmed)))
    }

    async fn admit(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let envelope = request.into_inner();
        if envelope.kind == MessageKind::Introduce as u32 {
            return Ok(Response::new(Reply { payload: codec::encode(&self.introduction()), ..Reply::default() }));
        }
        if envelope.kind == MessageKind::Vacate as u32 {
            return vacate(self.open_as(&envelope, MessageKind::Vacate)?, &envelope).await.map(Response::new);
        }
        let replica = self.open_as(&envelope, MessageKind::Admit)?;
        let AdmitRequest { address } = decode(&envelope.payload)?;
        let announced = Announcement::from_message(envelope.announcement.as_ref());
        if let Err(error) = check_level(replica, announced.levels) {
            return Ok(Response::new(reply(replica, &Err::<AdmitReply, _>(error))));
        }
        let deadline = monotonic() + FORWARDED_TIMEOUT;
        match replica.members.member_at(&address.peer, deadline).await {
            Ok(None) => {
                let admitted =
                    with_author(authors::decode(&envelope.author), replica.members.admit(address, deadline)).await;
                Ok(Response::new(reply(replica, &admitted)))
            }
            Ok(Some(node_id)) => Err(address_taken(node_id, &address.peer)),
            Err(why) => Ok(Response::new(reply(replica, &Err::<AdmitReply, _>(why)))),
        }
    }

    async fn promote(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let envelope = request.into_inner();
        let replica = self.open_as(&envelope, MessageKind::Promote)?;
        let PromoteRequest { node_id, address, voter } = decode(&envelope.payload)?;
        let process = process_of(&envelope);
        // A copy at another address is found when it is about to be moved.
        let stays = node_id == replica.node_id() || replica.peers.address(node_id).as_ref() == Some(&address.peer);
        if stays && replica.fencing.member_process(node_id, process).await.is_some_and(|there| there != process) {
            return Err(copy_of(node_id));
        }
        // Also without a leader, or under one that cannot commit: the member may be needed for a majority.
        replica.peers.note_claim(node_id, &address.peer);
        let levels = Announcement::from_message(envelope.announcement.as_ref()).levels;
        let joining = JoinRequest { node_id, address, voter, levels };
        let promoting = Arc::clone(replica);
        let author = authors::decode(&envelope.author);
        // In a task of its own: a joining node that disconnects must not leave a half-made change to the members.
        let promoted =
            spawn_for_call(with_author(author, async move { promoting.members.promote_here(joining).await }));
        match promoted.await.map_err(stopped)? {
            // A permanent error, so that the node does not ask again.
            Err(error @ MemberChangeError::LevelUnsupported { .. }) => {
                Err(Status::failed_precondition(error.to_string()))
            }
            promoted => Ok(Response::new(reply(replica, &promoted.map_err(Rejection::from)))),
        }
    }

    async fn change_members(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let envelope = request.into_inner();
        let replica = self.open_as(&envelope, MessageKind::ChangeMembers)?;
        check_sender(replica, &envelope).await?;
        let change: MemberChange = decode(&envelope.payload)?;
        let span = continued(envelope.from, &envelope.traceparent, "change members for another node");
        let changing = with_author(authors::decode(&envelope.author), replica.members.change_members_here(change));
        Ok(Response::new(reply(replica, &changing.instrument(span).await)))
    }

    async fn status(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let replica = self.open_as(request.get_ref(), MessageKind::Status)?;
        let announcement = Some(replica.peers.announced());
        if !request.get_ref().payload.is_empty() {
            let voter_report = codec::encode(&replica.elections.probes.report());
            return Ok(Response::new(Reply { announcement, voter_report, ..Reply::default() }));
        }
        let report = self.report.get().ok_or_else(|| Status::unavailable("this node is just starting"))?;
        let cannot_lead = replica.elections.too_far().filter(|found| found.fatal).map(|found| found.to_string());
        let cannot_lead =
            cannot_lead.or_else(|| replica.snapshots.directory.damage().get().map(|damage| damage.to_string()));
        let cannot_lead = cannot_lead.or_else(|| replica.disk.stall(monotonic()).map(|stall| stall.text));
        let cannot_lead = cannot_lead.unwrap_or_default();
        Ok(Response::new(Reply { payload: report(), announcement, cannot_lead, ..Reply::default() }))
    }

    async fn points(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let envelope = request.into_inner();
        let replica = self.open_as(&envelope, MessageKind::Points)?;
        let asked: PointRequest = decode(&envelope.payload)?;
        let payload = replica.points().answer(NodeId(envelope.from), asked).await;
        Ok(Response::new(Reply { payload, announcement: Some(replica.peers.announced()), ..Reply::default() }))
    }

    type ExchangeStream = BoxStream<'static, Result<StreamReply, Status>>;

    async fn exchange(
        &self,
        request: Request<Streaming<StreamRequest>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        Ok(Response::new(self.take_stream(request.into_inner()).await?))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::ChangeMembers;
    use quorate_state_machine::entry::LogPosition;
    use quorate_state_machine::{FeatureLevel, NodeAddress};

    use super::*;
    use crate::openraft_types::{SnapshotMeta, log_id_at};
    use crate::testing::lone_member;

    #[test]
    fn a_forwarded_write_is_not_proposed_after_its_deadline() {
        use crate::{ProposeError, attempt::Attempt};

        let (runtime, dir) = (tokio::runtime::Runtime::new().unwrap(), tempfile::tempdir().unwrap());
        let (server, replica) = runtime.block_on(lone_member(dir.path()));
        let expired = |time_left_us: Vec<u64>| -> Vec<bool> {
            let body = Arc::new(crate::testing::write(0, 1));
            let writes =
                [1, 2].map(|op_id| ForwardedProposal { op_id, traceparent: String::new(), body: body.clone() });
            let envelope =
                replica.peers.envelope(NodeId(1), MessageKind::ProposeMany, codec::encode(&Vec::from(writes)));
            let reply = runtime.block_on(server.propose_many(Request::new(Envelope { time_left_us, ..envelope })));
            let attempts: Vec<Attempt> = codec::decode(&reply.unwrap().into_inner().payload).unwrap();
            attempts.iter().map(|attempt| *attempt == Attempt::Abandoned(ProposeError::Expired)).collect()
        };
        assert_eq!(expired(vec![u64::MAX, 0]), [false, true]);
        assert_eq!(expired(Vec::new()), [false, false], "from an earlier version");
        assert_eq!(quorate_core::mutant::Mutant::ProposesExpiredWrite.during(|| expired(vec![0, 0])), [false, false]);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_call_takes_its_own_messages_for_this_node_and_no_others() {
        let dir = tempfile::tempdir().unwrap();
        let (server, replica) = lone_member(dir.path()).await;
        let me = replica.peers.me();
        let own = |kind| {
            replica.peers.envelope(me.node_id, kind, codec::encode(&MemberChange::Demote { node_id: NodeId(9) }))
        };
        let code = |answer: Result<Response<Reply>, Status>| answer.map_or_else(|status| status.code(), |_| Code::Ok);
        assert_eq!(code(server.change_members(Request::new(own(MessageKind::ChangeMembers))).await), Code::Ok);
        for kind in [MessageKind::Status, MessageKind::Append] {
            assert_eq!(code(server.change_members(Request::new(own(kind))).await), Code::InvalidArgument, "{kind:?}");
        }
        assert_eq!(code(server.raft(Request::new(own(MessageKind::Propose))).await), Code::InvalidArgument);
        for foreign in
            [Envelope { lineage: 8, ..own(MessageKind::Append) }, Envelope { to: 2, ..own(MessageKind::Append) }]
        {
            assert_eq!(code(server.raft(Request::new(foreign)).await), Code::FailedPrecondition);
        }
        assert_eq!(
            code(PeerServer::default().raft(Request::new(own(MessageKind::Append))).await),
            Code::FailedPrecondition
        );
        replica.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_snapshot_of_a_later_term_than_its_leader_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (server, replica) = lone_member(dir.path()).await;
        let last_log_id = Some(log_id_at(LogPosition { term: 9, index: 100 }));
        let meta = SnapshotRecord::from(&SnapshotMeta { last_log_id, ..SnapshotMeta::default() });
        let payload =
            codec::encode(&(Vote::new_committed(8, NodeId(2)), meta, Vec::<FileEntry>::new(), Vec::<u64>::new()));
        let header = replica.peers.envelope(replica.node_id(), MessageKind::SnapshotRest, payload);
        let part = SnapshotPart { part: Some(snapshot_part::Part::Header(header)) };
        let refused = server.take_snapshot(futures::stream::iter([Ok(part)])).await.unwrap_err();
        assert!(refused.message().contains("entries of a later term"), "{refused}");
        replica.shutdown().await;
    }

    /// A node that does not support the cluster's level is not admitted, and a removed node is refused.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn incompatible_and_removed_nodes_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (server, replica) = lone_member(dir.path()).await;
        let me = replica.peers.me();
        let leads = replica.raft.wait(Some(Duration::from_secs(10)));
        let led = leads.metrics(|metrics| metrics.last_applied.is_some_and(|id| id.index >= 1), "a leader of one");
        led.await.unwrap();

        let later = SupportedLevels { lowest: FeatureLevel::new(8), highest: FeatureLevel::new(9) };
        let announcement = Some(Announcement { levels: later, ..Announcement::none() }.to_message());
        let address = NodeAddress { client: "a:1".to_owned(), peer: "a:2".to_owned() };
        let admit = codec::encode(&AdmitRequest { address: address.clone() });
        let admit = Envelope {
            announcement: announcement.clone(),
            ..replica.peers.envelope(NodeId::NONE, MessageKind::Admit, admit)
        };
        let reply = server.admit(Request::new(admit)).await.unwrap().into_inner();
        let admitted: Result<AdmitReply, String> = decode(&reply.payload).unwrap();
        assert!(admitted.unwrap_err().contains("feature level"));
        let promote = codec::encode(&PromoteRequest { node_id: NodeId(2), address: address.clone(), voter: false });
        let promote = Envelope { announcement, ..replica.peers.envelope(NodeId::NONE, MessageKind::Promote, promote) };
        let refused = server.promote(Request::new(promote)).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");

        // No node is admitted at the address of a member, until that member was removed.
        let admit = codec::encode(&AdmitRequest { address: address.clone() });
        let announcement = Some(Announcement { levels: SupportedLevels::OURS, ..Announcement::none() }.to_message());
        let admit = Envelope { announcement, ..replica.peers.envelope(NodeId::NONE, MessageKind::Admit, admit) };
        let change = ChangeMembers::AddNodes(BTreeMap::from([(NodeId(2), address)]));
        replica.raft.change_membership(change, true).await.unwrap();
        // openraft may answer the requester before it updates its metrics.
        let known = replica.raft.wait(Some(Duration::from_secs(10)));
        let known = known.metrics(
            |metrics| metrics.membership_config.membership().get_node(&NodeId(2)).is_some(),
            "a second member",
        );
        known.await.unwrap();
        let taken = server.admit(Request::new(admit.clone())).await.unwrap_err();
        assert_eq!(taken.code(), Code::AlreadyExists, "{taken}");
        assert!(taken.message().contains("quorate cluster remove 2 "), "{taken}");
        let change = ChangeMembers::RemoveNodes(BTreeSet::from([NodeId(2)]));
        replica.raft.change_membership(change, true).await.unwrap();
        let reply = server.admit(Request::new(admit)).await.unwrap().into_inner();
        let admitted: Result<AdmitReply, String> = decode(&reply.payload).unwrap();
        admitted.unwrap();

        let index = metrics_of(&replica.raft).last_log_index.unwrap();
        replica.applied().wait_for(|mark| mark.revision.index() >= index).await.unwrap();
        let status = replica.peers.envelope(me.node_id, MessageKind::Status, Vec::new());
        let gone = server.status(Request::new(Envelope { from: 2, ..status })).await.unwrap_err();
        assert_eq!(NodeRemoval::from_status(&gone), Some(NodeRemoval::new(me.lineage, NodeId(2))), "{gone}");
        replica.shutdown().await;
    }
}
