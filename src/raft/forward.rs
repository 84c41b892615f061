//! Forwards proposals from a node that does not lead to the leader.
//!
//! A few messages are pending at a time. Proposals that arrive meanwhile are collected for the next one, so that a busy
//! node sends few messages and an idle one sends each proposal at once.
//! Bulk writes have a lane of their own: they wait at the leader, and a message is answered only as a whole.
//!
//! Invariant: a proposal that was not sent by its deadline certainly did not enter a log, and is withdrawn. A proposal
//! that was sent and not answered may have.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::NodeId;
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::traceparent;
use quorate_state_machine::{CommandBody, codec};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tracing::{Instrument as _, Span};

use crate::attempt::Attempt;
use crate::flow_control::bulk_tuples;
use crate::network::{CallError, MessageKind, Peers, Rejection, Rpc, forwarding};
use crate::proposal::ProposeError;
use crate::tasks;

/// The maximum number of unanswered messages in one lane. More than one: the leader commits the proposals of the
/// second while the answer to the first is being sent.
const MAX_MESSAGES_IN_FLIGHT: usize = 4;
/// A distant leader gets one message for each such part of the round trip, so that a proposal seldom waits for the answer to
/// an earlier one; but no more than [`MAX_DISTANT_MESSAGES`].
const ROUND_TRIP_PER_MESSAGE: Duration = Duration::from_millis(5);
const MAX_DISTANT_MESSAGES: usize = 32;
/// The maximum number of proposals in a message.
const MAX_PROPOSALS_PER_MESSAGE: usize = 256;
/// The maximum number of bytes that a message proposes, if it has more than one proposal.
const MAX_BYTES: usize = 1 << 20;

/// How long the answer to a sent proposal is awaited once another node leads. A leader that handed over answers at
/// once; a frozen leader never does, and the client can repeat a write only after it was told that the outcome is
/// unknown.
const DEPOSED_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// One of the proposals in a message. The answer has one [`Attempt`] for each, in order.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ForwardedProposal {
    pub(crate) op_id: u128,
    /// The context of its trace (W3C Trace Context); empty if it is in none.
    pub(crate) traceparent: String,
    pub(crate) body: Arc<CommandBody>,
}

/// The deadline of the proposal at `position` in a message that `arrived` at the leader. Versions before 1.5 send none.
pub(crate) fn forwarded_deadline(time_left_us: &[u64], position: usize, arrived: Instant) -> Option<Instant> {
    arrived.checked_add(Duration::from_micros(*time_left_us.get(position)?))
}

/// A proposal that waits for its turn.
struct QueuedProposal {
    op_id: u128,
    body: Arc<CommandBody>,
    bytes: usize,
    deadline: Instant,
    /// The span that it belongs to.
    span: Span,
    answer: oneshot::Sender<Attempt>,
}

/// Empty once the proposal was taken, either to be sent, or by its proposer that no longer waits.
type Slot = Arc<Mutex<Option<QueuedProposal>>>;

/// Withdraws an unsent proposal when its proposer goes away.
struct WithdrawGuard(Slot);

impl WithdrawGuard {
    /// Withdraws the proposal; returns whether it was still unsent.
    fn now(&self) -> bool {
        self.0.lock().take().is_some()
    }
}

impl Drop for WithdrawGuard {
    fn drop(&mut self) {
        self.now();
    }
}

type Leader = (NodeId, String);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Lane {
    leader: Leader,
    is_bulk: bool,
}

#[derive(Default)]
struct LeaderQueue {
    /// Bounded by the proposers: each has a permit.
    waiting: VecDeque<Slot>,
    under_way: usize,
    /// How many messages the distance of the leader allows. Looked up when the usual number is not enough.
    distant_limit: Option<usize>,
}

impl LeaderQueue {
    /// Takes the proposals for the next message; empty if none waits.
    fn take(&mut self) -> Vec<QueuedProposal> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        let now = monotonic();
        while let Some(slot) = self.waiting.front() {
            let mut content = slot.lock();
            if let Some(late) = content.take_if(|waiting| waiting.deadline <= now) {
                let _ = late.answer.send(Attempt::Abandoned(not_sent()));
            }
            let more = content.as_ref().map_or(0, |waiting| waiting.bytes);
            if taken.len() == MAX_PROPOSALS_PER_MESSAGE || (!taken.is_empty() && bytes + more > MAX_BYTES) {
                break;
            }
            bytes += more;
            taken.extend(content.take());
            drop(content);
            self.waiting.pop_front();
        }
        taken
    }
}

/// Sends proposals to the leader.
pub(crate) struct Forwarder {
    peers: Arc<Peers>,
    lanes: Mutex<BTreeMap<Lane, LeaderQueue>>,
}

impl Forwarder {
    pub(crate) fn new(peers: Arc<Peers>) -> Self {
        Self { peers, lanes: Mutex::default() }
    }

    /// Sends a proposal of `bytes` to `leader`, and waits for the answer until `deadline`. Once `deposed` is ready, an
    /// unsent proposal is withdrawn, for the next leader, and the outcome of one that was sent is soon *unknown*.
    pub(crate) async fn forward(
        self: &Arc<Self>,
        leader: Leader,
        op_id: u128,
        body: &Arc<CommandBody>,
        bytes: usize,
        deadline: Instant,
        deposed: impl Future<Output = ()>,
    ) -> Attempt {
        let (answer, mut answered) = oneshot::channel();
        let lane = Lane { leader: leader.clone(), is_bulk: bulk_tuples(body).is_some() };
        let body = Arc::clone(body);
        let span = Span::current();
        let waiting = QueuedProposal { op_id, body, bytes, deadline, span, answer };
        let slot = Arc::new(Mutex::new(Some(waiting)));
        let withdraw = WithdrawGuard(Arc::clone(&slot));
        self.enqueue(lane, slot);
        let attempt = async {
            tokio::select! {
                biased;
                answered = &mut answered => return answered,
                () = deposed => {}
            }
            if withdraw.now() {
                return Ok(Attempt::Rejected(Rejection::NotLeader { leader: None }));
            }
            let late = || Attempt::Abandoned(unknown(&leader.1, "another node leads now"));
            tokio::time::timeout(DEPOSED_ANSWER_TIMEOUT, answered).await.unwrap_or_else(|_| Ok(late()))
        };
        match tokio::time::timeout_at(deadline.into(), attempt).await {
            Ok(Ok(attempt)) => attempt,
            Ok(Err(_)) => Attempt::Abandoned(ProposeError::Unknown("this node is stopping".into())),
            Err(_) if withdraw.now() => Attempt::Abandoned(not_sent()),
            Err(_) => Attempt::Abandoned(unknown(&leader.1, "no reply before the deadline")),
        }
    }

    fn enqueue(self: &Arc<Self>, to: Lane, slot: Slot) {
        let mut lanes = self.lanes.lock();
        let lane = lanes.entry(to.clone()).or_default();
        // Nothing removes withdrawn proposals while the leader does not answer, and their proposers have made room for
        // others.
        while lane.waiting.front().is_some_and(|slot| slot.lock().is_none()) {
            lane.waiting.pop_front();
        }
        lane.waiting.push_back(slot);
        let by_distance = || messages_for(self.peers.round_trip(to.leader.0).unwrap_or_default());
        if lane.under_way < MAX_MESSAGES_IN_FLIGHT
            || lane.under_way < *lane.distant_limit.get_or_insert_with(by_distance)
        {
            lane.under_way += 1;
            tasks::spawn(Arc::clone(self).drain_queue(to));
        }
    }

    /// Sends messages one after another until no proposal waits.
    async fn drain_queue(self: Arc<Self>, to: Lane) {
        // Clients that were answered together ask again together. Without this pause, the runtime runs this task before
        // those of the other requests, and sends the first few alone: a message costs far more than a proposal in it.
        tokio::task::yield_now().await;
        while let Some(message) = self.next(&to) {
            self.send(&to.leader, message).await;
        }
    }

    /// Returns the next message of a lane; if there is none, counts one less pending message.
    fn next(&self, to: &Lane) -> Option<Vec<QueuedProposal>> {
        let mut lanes = self.lanes.lock();
        let lane = lanes.get_mut(to).expect("it is there while something is under way");
        let message = lane.take();
        if !message.is_empty() {
            return Some(message);
        }
        lane.under_way -= 1;
        if lane.under_way == 0 {
            lanes.remove(to);
        }
        None
    }

    async fn send(&self, leader: &Leader, message: Vec<QueuedProposal>) {
        let message = match <[QueuedProposal; 1]>::try_from(message) {
            Ok([one]) => return self.send_one(leader, one).await,
            Err(several) => several,
        };
        let span = |one: &QueuedProposal| one.span.in_scope(|| forwarding(MessageKind::Propose, leader.0));
        let spans: Vec<Span> = message.iter().map(span).collect();
        let proposals = message.iter().zip(&spans).map(|(one, span)| ForwardedProposal {
            op_id: one.op_id,
            traceparent: traceparent(span),
            body: Arc::clone(&one.body),
        });
        let payload = codec::encode(&proposals.collect::<Vec<_>>());
        let deadlines: Vec<Instant> = message.iter().map(|one| one.deadline).collect();
        let sent = self.peers.forward(Rpc::ProposeMany, leader, MessageKind::ProposeMany, payload, &deadlines).await;
        drop(spans);
        match sent {
            Ok(reply) => {
                let attempts: Option<Vec<Attempt>> = codec::decode(&reply).ok();
                let attempts = attempts.filter(|attempts| attempts.len() == message.len());
                let mut attempts = attempts.map(Vec::into_iter);
                for one in message {
                    let answered = attempts.as_mut().and_then(Iterator::next);
                    let unread = || Attempt::Abandoned(unknown(&leader.1, "its answer cannot be read"));
                    let _ = one.answer.send(answered.unwrap_or_else(unread));
                }
            }
            Err(error) => {
                for one in message {
                    let _ = one.answer.send(failed(&error));
                }
            }
        }
    }

    async fn send_one(&self, leader: &Leader, one: QueuedProposal) {
        let payload = codec::encode(&(one.op_id, &one.body));
        let deadlines = [one.deadline];
        let call = self.peers.forward(Rpc::Propose, leader, MessageKind::Propose, payload, &deadlines);
        let attempt = match call.instrument(one.span).await {
            Ok(reply) => codec::decode(&reply).unwrap_or_else(|error| Attempt::Abandoned(unknown(&leader.1, error))),
            Err(error) => failed(&error),
        };
        let _ = one.answer.send(attempt);
    }
}

/// How many messages may be unanswered by a leader at this distance.
fn messages_for(round_trip: Duration) -> usize {
    let parts = round_trip.as_micros() / ROUND_TRIP_PER_MESSAGE.as_micros();
    usize::try_from(parts).unwrap_or(usize::MAX).clamp(MAX_MESSAGES_IN_FLIGHT, MAX_DISTANT_MESSAGES)
}

/// The result of the attempts in a message that failed with this error.
fn failed(error: &CallError) -> Attempt {
    match error {
        CallError::Lost { address, reason } => Attempt::Abandoned(unknown(address, reason)),
        CallError::Removed { .. } => Attempt::Abandoned(removed()),
        CallError::NotSent { .. }
        | CallError::NobodyListens { .. }
        | CallError::Refused { .. }
        | CallError::NotUnderstood { .. }
        | CallError::Abandoned { .. }
        | CallError::AddressTaken { .. } => Attempt::Rejected(Rejection::NotLeader { leader: None }),
    }
}

fn unknown(address: &str, why: impl std::fmt::Display) -> ProposeError {
    ProposeError::Unknown(format!("the leader at {address} did not answer: {why}"))
}

fn not_sent() -> ProposeError {
    ProposeError::NotProposed("the leader has not answered earlier requests; it may be overloaded".into())
}

/// The error for proposals on a node that was removed.
pub(crate) fn removed() -> ProposeError {
    ProposeError::NotProposed("this node was removed from the cluster; ask another one".into())
}

#[cfg(test)]
mod tests;
