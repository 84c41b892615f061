//! Pipelines the appends (AppendEntries requests) of one openraft replication session to a follower, and returns the
//! answers in their order. A follower is *near* if its round trip is short, and otherwise *distant* (`append_limits`).
//!
//! An append to a distant node does not wait for the answer to the one before it, so an entry or a commit index arrives
//! after half a round trip. A near node gets one append at a time: its answer comes at once, and meanwhile the next
//! batch gathers, which saves messages and fsyncs.
//!
//! Half of the appends of a single writer would carry only a commit index. So while entries follow closely on commit indexes,
//! such an append to a near node is held back for [`COMMIT_HOLD`], and the next request replaces it. It is sent at once if
//! anything on that node waits for entries (`commit_demand`).
//!
//! Invariants:
//! - Appends overlap only on one [`OrderedStream`]. Any other append is alone: one that is a unary call, that opens a
//!   stream, or that goes to a node of an earlier version.
//! - The bytes on their way never exceed the [window](AppendSizeLimits::window), unless they are a single entry. A larger
//!   request is sent in parts, and each part has its own answer.
//! - A request is taken from openraft only when it can be sent, so it holds all that has gathered until then.
//! - A request is dropped only if it has no entries, and only for a later one, whose commit index is at least as high.
//! - Answers are awaited one after the other. So the time limit of an append begins with the answer before it.
//! - The session ends with the first append that is not accepted.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, OptionFuture};
use futures::stream::{self, BoxStream, Fuse};
use futures::{FutureExt as _, StreamExt as _};
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use quorate_core::model::NodeId;
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_state_machine::codec;
use serde::de::DeserializeOwned;

use super::acknowledgements::AcknowledgedConflict;
use super::append_limits::{AppendSizeLimits, NearNodes, answer_timeout};
use super::bulk_traffic::{BulkKind, InFlight};
use super::envelope::MessageKind;
use super::message_stream::REQUESTS_IN_FLIGHT;
use super::peers::Peers;
use super::transport::{CallError, OrderedStream, Rpc};
use crate::formats::{AppendResponse, encode_append};
use crate::openraft_types::{Entry, LogId, TypeConfig, Vote, record_of};

/// The average time between overlapping appends, at least. Under load, a batch gathers in it.
const SPACING: Duration = Duration::from_millis(2);
/// So many appends may come earlier than that: a commit index often follows its entry closely.
const BURST: u32 = 4;
/// The longest time for which a commit index waits for entries.
const COMMIT_HOLD: Duration = Duration::from_millis(3);
/// The most appends that wait for their answers: more than are sent during the longest round trip between voters.
const APPENDS_IN_FLIGHT: usize = 256;
const _: () = assert!(APPENDS_IN_FLIGHT < REQUESTS_IN_FLIGHT);
/// With so many bytes on their way, appends are a large transfer (`bulk_traffic`).
const BULK_BYTES: usize = 4 << 10;
/// A distant follower always lacks a few committed entries. A follower that lacks so many bytes is catching up.
const CATCH_UP_BYTES: usize = 64 << 10;

type Request = AppendEntriesRequest<TypeConfig>;
/// What openraft is told about one append.
pub(super) type AppendOutcome = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// The node that openraft sends to.
pub(super) struct Target {
    pub(super) peers: Arc<Peers>,
    pub(super) node_id: NodeId,
    /// Its address when openraft asked for the connection; it may have moved since.
    pub(super) first_address: String,
    /// The call for appends: heartbeats have one of their own, which the log does not delay.
    pub(super) rpc: Rpc,
    pub(super) limits: Arc<AppendSizeLimits>,
    pub(super) near: Arc<NearNodes>,
}

impl Target {
    /// The current address of the node.
    pub(super) fn address(&self) -> String {
        self.peers.address(self.node_id).unwrap_or_else(|| self.first_address.clone())
    }

    /// Sends `requests`, and returns the outcomes. Dropping those gives up all appends that are not answered.
    pub(super) fn append_all(&self, requests: BoxStream<'static, Request>) -> BoxStream<'_, AppendOutcome> {
        let pipeline = Pipeline {
            target: self,
            requests: requests.fuse(),
            unsent: None,
            needed_bytes: 0,
            in_flight: VecDeque::new(),
            bytes_in_flight: 0,
            stream: None,
            is_accepted: false,
            due: monotonic(),
            hold_end: None,
            expects_entries: false,
            paused_as: None,
        };
        let outcomes = stream::unfold(Some(pipeline), |pipeline| async move {
            let mut pipeline = pipeline?;
            let outcome = pipeline.next().await?;
            let rest = matches!(outcome, Ok(Ok(_))).then_some(pipeline);
            Some((outcome, rest))
        });
        outcomes.boxed()
    }
}

/// One session.
struct Pipeline<'a> {
    target: &'a Target,
    requests: Fuse<BoxStream<'static, Request>>,
    /// A request that was taken, or the rest of it.
    unsent: Option<Request>,
    /// The size of its first entry, if that did not fit into the window.
    needed_bytes: usize,
    /// The oldest first.
    in_flight: VecDeque<SentAppend<'a>>,
    bytes_in_flight: usize,
    /// The id of the stream that all of those are on, if another append may follow them there.
    stream: Option<usize>,
    /// Whether the node has accepted an append of this session. Until then it may be down, or have another log.
    is_accepted: bool,
    /// When the next append would be sent, had all kept their spacing.
    due: Instant,
    /// [`COMMIT_HOLD`] after the first request without entries since the last one with entries.
    hold_end: Option<Instant>,
    /// Whether entries came before `hold_end` the last time. If writes are rarer, holding back would save nothing.
    expects_entries: bool,
    /// Set while the unsent request waits for the end of a pause of large transfers.
    paused_as: Option<BulkKind>,
}

/// An append that waits for its answer.
struct SentAppend<'a> {
    reply: BoxFuture<'a, Result<Vec<u8>, CallError>>,
    vote: Vote,
    prev_log_id: Option<LogId>,
    last_log_id: Option<LogId>,
    /// The last index that the node had acknowledged before this append was sent.
    acknowledged: Option<u64>,
    sent: Instant,
    bytes: usize,
    /// The bytes on their way when it was sent, its own included, and their limit at that time.
    backlog: usize,
    window: usize,
    _bulk: Option<InFlight<'a>>,
}

/// When the next append may be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Clearance {
    Now,
    At(Instant),
    AfterAnswer,
    AfterPause(BulkKind),
}

impl Pipeline<'_> {
    /// Sends what it may, until the oldest append has an outcome; `None` after the last.
    async fn next(&mut self) -> Option<AppendOutcome> {
        loop {
            let (clearance, held_until) = (self.clearance(), self.held_until());
            if let Some(request) = self.unsent.take_if(|_| clearance == Clearance::Now && held_until.is_none()) {
                self.send(request);
                continue;
            }
            if self.in_flight.is_empty() && self.unsent.is_none() && self.requests.is_done() {
                return None;
            }
            let oldest = OptionFuture::from(self.in_flight.front_mut().map(|append| &mut append.reply));
            let target = self.target;
            let paused = async move {
                match (held_until, clearance) {
                    (Some(_), _) if Mutant::CommitIndexStaysHeld.is_on() => std::future::pending().await,
                    (Some(until), _) => {
                        let demanded = target.peers.commit_demand().arises_at(target.node_id);
                        let _ = tokio::time::timeout_at(until.into(), demanded).await;
                    }
                    (None, Clearance::At(at)) => tokio::time::sleep_until(at.into()).await,
                    (None, Clearance::AfterPause(kind)) => target.peers.bulk_traffic.resumed(kind).await,
                    (None, Clearance::Now | Clearance::AfterAnswer) => std::future::pending().await,
                }
            };
            let takes_request = clearance == Clearance::Now && !self.requests.is_done();
            tokio::select! {
                biased;
                Some(reply) = oldest => return Some(self.conclude_oldest(reply)),
                request = self.requests.next(), if takes_request => if let Some(request) = request {
                    self.take(request);
                },
                () = paused => self.paused_as = None,
            }
        }
    }

    /// Makes `request` the next to be sent, in place of one that is held back.
    fn take(&mut self, request: Request) {
        if request.entries.is_empty() {
            self.hold_end.get_or_insert_with(|| monotonic() + COMMIT_HOLD);
        } else if let Some(end) = self.hold_end.take() {
            self.expects_entries = monotonic() < end;
        }
        self.unsent = Some(request);
    }

    /// Until when the unsent request is held back, if it is.
    fn held_until(&self) -> Option<Instant> {
        let Target { peers, node_id, near, .. } = self.target;
        let is_commit_alone = self.unsent.as_ref()?.entries.is_empty();
        let is_replaceable = is_commit_alone && self.expects_entries && !self.requests.is_done();
        let (end, now) = (self.hold_end.filter(|_| is_replaceable)?, monotonic());
        (now < end && near.contains(*node_id, now) && peers.commit_demand().may_wait_at(*node_id)).then_some(end)
    }

    fn clearance(&self) -> Clearance {
        if let Some(kind) = self.paused_as {
            return Clearance::AfterPause(kind);
        }
        if self.in_flight.is_empty() {
            return Clearance::Now;
        }
        if self.stream.is_none()
            || self.in_flight.len() >= APPENDS_IN_FLIGHT
            || self.bytes_in_flight + self.needed_bytes > self.target.limits.window(self.target.node_id)
        {
            return Clearance::AfterAnswer;
        }
        match self.due.checked_sub(BURST * SPACING) {
            Some(earliest) if earliest > monotonic() => Clearance::At(earliest),
            _ => Clearance::Now,
        }
    }

    /// The stream for an append that others may follow before it is answered.
    fn ordered_stream(&self, address: &str, now: Instant) -> Option<Arc<dyn OrderedStream>> {
        let Target { peers, node_id, rpc, near, .. } = self.target;
        let may_overlap = self.is_accepted && *rpc == Rpc::Raft && !near.contains(*node_id, now);
        may_overlap.then(|| peers.ordered_stream(address, *node_id))?
    }

    /// Sends as much of `request` as the window has room for, and keeps the rest. If it sends nothing, the next clearance
    /// is after an answer or a pause.
    fn send(&mut self, mut request: Request) {
        let target = self.target;
        let (node_id, address, now) = (target.node_id, target.address(), monotonic());
        let is_alone = self.in_flight.is_empty();
        let stream = self.ordered_stream(&address, now);
        let id = stream.as_ref().map(|stream| stream.id());
        if !is_alone && id != self.stream {
            (self.stream, self.unsent) = (None, Some(request));
            return;
        }
        let window = target.limits.window(node_id);
        let records = records_within(&request.entries, window.saturating_sub(self.bytes_in_flight));
        let (count, bytes) = (records.len(), records.iter().map(|record| record.len()).sum::<usize>());
        let backlog = self.bytes_in_flight + bytes;
        if !is_alone && backlog > window {
            (self.needed_bytes, self.unsent) = (bytes, Some(request));
            return;
        }
        let Request { vote, prev_log_id, .. } = request;
        let last_log_id = request.entries[..count].last().map(|entry| entry.log_id).or(prev_log_id);
        let mut bulk = None;
        if count > 0 && backlog >= BULK_BYTES {
            let is_far_behind =
                last_log_id < request.leader_commit || (prev_log_id < request.leader_commit && bytes >= CATCH_UP_BYTES);
            let kind = if is_far_behind || !is_alone { BulkKind::CatchUp } else { BulkKind::Uncommitted };
            bulk = target.peers.bulk_traffic.begin(kind);
            if bulk.is_none() {
                (self.paused_as, self.unsent) = (Some(kind), Some(request));
                return;
            }
        }
        let payload = encode_append(&request, &records);
        if count < request.entries.len() {
            request.entries.drain(..count);
            self.unsent = Some(Request { prev_log_id: last_log_id, ..request });
        }
        let acknowledged = target.peers.acknowledgements().index_of(node_id, vote);
        let timeout = answer_timeout(payload.len());
        let reply = match stream {
            Some(stream) => target.peers.append_on(&*stream, node_id, payload, timeout).boxed(),
            None => {
                let kind = MessageKind::Append;
                async move { target.peers.call(target.rpc, &address, node_id, kind, payload, timeout).await }.boxed()
            }
        };
        let append = SentAppend {
            reply,
            vote,
            prev_log_id,
            last_log_id,
            acknowledged,
            sent: now,
            bytes,
            backlog,
            window,
            _bulk: bulk,
        };
        self.in_flight.push_back(append);
        (self.stream, self.bytes_in_flight, self.needed_bytes) = (id, backlog, 0);
        self.due = if id.is_some() { self.due.max(now) + SPACING } else { now };
    }

    fn conclude_oldest(&mut self, reply: Result<Vec<u8>, CallError>) -> AppendOutcome {
        let append = self.in_flight.pop_front().expect("the reply is that of the oldest append");
        // The unsent request may now be one that a commit needs.
        self.paused_as = None;
        self.bytes_in_flight -= append.bytes;
        let response = decode_reply::<AppendResponse>(reply);
        self.measure(&append, &response);
        let SentAppend { vote, prev_log_id, last_log_id, acknowledged, .. } = append;
        let Target { peers, node_id, .. } = self.target;
        match (response?, prev_log_id) {
            (AppendResponse::Success, _) => {
                self.is_accepted = true;
                peers.acknowledgements().note(*node_id, vote, last_log_id);
                Ok(Ok(last_log_id))
            }
            (AppendResponse::HigherVote(higher), _) => Ok(Err(AppendError::HigherVote(higher))),
            (AppendResponse::Conflict, Some(missing)) => {
                match peers.acknowledgements().conflict(*node_id, vote, missing, acknowledged) {
                    Ok(()) => Ok(Err(AppendError::Conflict { log_id: missing, hint: None })),
                    Err(lost @ AcknowledgedConflict::Lost(_)) => Err(RPCError::Unreachable(Unreachable::new(&lost))),
                    Err(early @ AcknowledgedConflict::Overtaking { .. }) => {
                        Err(RPCError::Network(NetworkError::new(&early)))
                    }
                }
            }
            (response @ (AppendResponse::Conflict | AppendResponse::PartialSuccess(_)), _) => {
                let reason = format!("{response:?} is no answer to this append");
                Err(rpc_error(&CallError::Lost { address: self.target.address(), reason }))
            }
        }
    }

    /// Records what the fate of `append` shows about the link.
    fn measure<T>(&self, append: &SentAppend<'_>, response: &Result<T, RPCError<TypeConfig>>) {
        let Target { peers, node_id, limits, near, .. } = self.target;
        let now = monotonic();
        let took = now.saturating_duration_since(append.sent);
        if response.is_ok() {
            near.answered(*node_id, append.bytes, took, now);
        }
        // The appends of one window wait in the same queue: each of them would change it again, for the same reason.
        if append.window != limits.window(*node_id) {
            return;
        }
        match response {
            Ok(_) => limits.answered(*node_id, append.backlog, took, peers.round_trip(*node_id).unwrap_or_default()),
            Err(RPCError::Network(_)) => limits.lost(*node_id, append.backlog),
            Err(_) => {}
        }
    }
}

/// The answer of another node, or the error in openraft's terms.
pub(super) fn decode_reply<A: DeserializeOwned>(reply: Result<Vec<u8>, CallError>) -> Result<A, RPCError<TypeConfig>> {
    let payload = reply.map_err(|error| rpc_error(&error))?;
    codec::decode(&payload).map_err(|error| RPCError::Network(NetworkError::new(&error)))
}

fn rpc_error(error: &CallError) -> RPCError<TypeConfig> {
    match error {
        CallError::Lost { .. } => RPCError::Network(NetworkError::new(error)),
        CallError::NotSent { .. }
        | CallError::NobodyListens { .. }
        | CallError::Refused { .. }
        | CallError::NotUnderstood { .. }
        | CallError::Abandoned { .. }
        | CallError::AddressTaken { .. }
        | CallError::Removed { .. } => RPCError::Unreachable(Unreachable::new(error)),
    }
}

/// The records of the first entries, as many as fit into `limit` bytes; at least one, if there is an entry.
fn records_within(entries: &[Entry], limit: usize) -> Vec<Cow<'_, [u8]>> {
    let mut records = Vec::with_capacity(entries.len());
    let mut bytes = 0;
    for record in entries.iter().map(record_of) {
        bytes += record.len();
        if bytes > limit && !records.is_empty() {
            break;
        }
        records.push(record);
    }
    records
}

#[cfg(test)]
mod tests;
