//! Calls to the other nodes, with their time limits and the logging of failures. The answers measure the round trip to each
//! member, and its wall clock.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::{NodeId, NodeIdentity};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::{part_of_trace, traceparent};
use quorate_runtime::{log_error, log_info, log_warn};
use quorate_state_machine::codec::{self, RECORD_BYTES};
use quorate_wire::quorate::peer::{Announcement as Announced, Envelope, Reply, SnapshotPart};
use tokio::sync::watch;
use tokio_stream::wrappers::ReceiverStream;
use tracing::{Instrument as _, Span};

use super::acknowledgements::Acknowledgements;
use super::announcement::{Announcement, TOO_OLD};
use super::bulk_traffic::BulkTraffic;
use super::commit_demand::CommitDemand;
use super::envelope::MessageKind;
use super::foreign_calls::ForeignCalls;
use super::routes::Routes;
use super::snapshot_sender::SnapshotStreams;
use super::transport::{CallError, OrderedStream, Rpc, Transport};
use crate::disk::MemberDisks;
use crate::fencing::Standing;
use crate::peer_clocks::PeerClocks;

/// Largest message between nodes: a record and its envelope.
pub(super) const PEER_MESSAGE_BYTES: usize = RECORD_BYTES + (1 << 20);

/// Minimum interval between two log lines about an address that keeps failing, when the reason changes: a machine that
/// was down may come back with an expired certificate.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The last logged failure of an address.
struct Failing {
    /// Whether the other side refused the call.
    refused: bool,
    reason: String,
    announced: Instant,
}

/// The span for a message to `to` on behalf of a request; none if that is not traced.
pub(crate) fn forwarding(kind: MessageKind, to: NodeId) -> Span {
    part_of_trace!("forward", otel.kind = "client", quorate.message = ?kind, quorate.to = to.0)
}

/// Returns after `timeout`, with the reason why a call is given up.
async fn late(timeout: Duration) -> String {
    tokio::time::sleep(timeout).await;
    format!("no reply within {timeout:?}")
}

/// The connections of this node to all others.
pub(crate) struct Peers {
    me: NodeIdentity,
    /// The random number of this process.
    process: u64,
    standing: Standing,
    acknowledgements: Arc<Acknowledgements>,
    foreign_calls: ForeignCalls,
    announcement: Announcement,
    clocks: PeerClocks,
    disks: MemberDisks,
    commit_demand: Arc<CommitDemand>,
    transport: Arc<dyn Transport>,
    /// The last announcements of the others, each with the sending time of the message that it answered.
    heard: Mutex<BTreeMap<NodeId, (Instant, Announcement)>>,
    /// Counts changed announcements.
    announcement_changes: watch::Sender<u64>,
    /// The addresses at which the last call failed, and what was logged about them.
    failing: Mutex<BTreeMap<String, Failing>>,
    /// The current addresses of the members. openraft keeps the first address that it was given.
    addresses: Mutex<BTreeMap<NodeId, String>>,
    routes: Routes,
    /// The round-trip times of the members, their clocks, and whether they could lead.
    measured: Mutex<BTreeMap<NodeId, PeerMeasurements>>,
    /// Whether another node has reported that this one was removed. That never changes back.
    removed: watch::Sender<bool>,
    /// The snapshots that this node or a nearby member is sending, to receivers that have answered.
    pub(super) snapshot_streams: SnapshotStreams,
    pub(crate) bulk_traffic: BulkTraffic,
}

impl Peers {
    pub(crate) fn new(me: NodeIdentity, announcement: Announcement, transport: Arc<dyn Transport>) -> Self {
        Self {
            me,
            // Never 0, which earlier versions send.
            process: rand::random::<u64>().max(1),
            standing: Standing::new(None, None),
            acknowledgements: Arc::default(),
            foreign_calls: ForeignCalls::default(),
            announcement,
            clocks: PeerClocks::default(),
            disks: MemberDisks::default(),
            commit_demand: Arc::default(),
            transport,
            heard: Mutex::default(),
            announcement_changes: watch::Sender::new(0),
            failing: Mutex::default(),
            addresses: Mutex::default(),
            routes: Routes::default(),
            measured: Mutex::default(),
            removed: watch::Sender::new(false),
            snapshot_streams: SnapshotStreams::default(),
            bulk_traffic: BulkTraffic::default(),
        }
    }

    /// For a member, which may be fenced or at a new address.
    pub(crate) fn with_standing(self, standing: Standing) -> Self {
        Self { standing, ..self }
    }

    /// Decides which messages this node sends and accepts.
    pub(crate) fn standing(&self) -> &Standing {
        &self.standing
    }

    /// The random number of this process.
    pub(crate) fn process(&self) -> u64 {
        self.process
    }

    /// What the others have acknowledged to this process as their leader.
    pub(crate) fn acknowledgements(&self) -> &Arc<Acknowledgements> {
        &self.acknowledgements
    }

    pub(crate) fn foreign_calls(&self) -> &ForeignCalls {
        &self.foreign_calls
    }

    fn may_send(&self, kind: MessageKind, address: &str) -> Result<(), CallError> {
        let obstacle = self.standing.obstacle(kind);
        obstacle.map_or(Ok(()), |reason| Err(CallError::NotSent { address: address.into(), reason: reason.into() }))
    }

    pub(crate) fn announcement(&self) -> &Announcement {
        &self.announcement
    }

    /// The announcement as it is sent, with the time.
    pub(super) fn announced(&self) -> Announced {
        Announced {
            process: self.process,
            below_reserve: self.disks.is_below_reserve(),
            commit_may_wait: self.commit_demand.may_wait_here(),
            ..self.clocks.announce(self.announcement.to_message())
        }
    }

    /// Which members are short of disk space.
    pub(crate) fn disks(&self) -> &MemberDisks {
        &self.disks
    }

    pub(crate) fn commit_demand(&self) -> &Arc<CommitDemand> {
        &self.commit_demand
    }

    /// The wall clocks of the members.
    pub(crate) fn clocks(&self) -> &PeerClocks {
        &self.clocks
    }

    /// The last announcements of the members, each with the sending time of the message that it answered.
    pub(crate) fn heard(&self) -> BTreeMap<NodeId, (Instant, Announcement)> {
        self.heard.lock().clone()
    }

    /// Changes whenever the announcement of a member changes.
    pub(crate) fn announcement_changes(&self) -> watch::Receiver<u64> {
        self.announcement_changes.subscribe()
    }

    pub(crate) fn me(&self) -> NodeIdentity {
        self.me
    }

    pub(crate) fn node_id(&self) -> NodeId {
        self.me.node_id
    }

    /// The address of `node_id`, if it is a member.
    pub(crate) fn address(&self, node_id: NodeId) -> Option<String> {
        self.addresses.lock().get(&node_id).cloned()
    }

    /// Sets the addresses of the members.
    pub(crate) fn learn(&self, addresses: BTreeMap<NodeId, String>) {
        self.heard.lock().retain(|id, _| addresses.contains_key(id));
        self.measured.lock().retain(|id, _| addresses.contains_key(id));
        let mut known = self.addresses.lock();
        self.routes.settle(&addresses);
        *known = addresses;
    }

    /// Where members are reached that have moved. Calls follow these routes by themselves.
    pub(crate) fn routes(&self) -> &Routes {
        &self.routes
    }

    /// Records that `node_id` is said to be at `address`, if it is another member, and has another address.
    pub(crate) fn note_claim(&self, node_id: NodeId, address: &str) {
        let known = self.addresses.lock();
        if node_id != self.me.node_id && known.get(&node_id).is_some_and(|known| known != address) {
            self.routes.add_claim(node_id, address);
        }
    }

    /// All other members, with their addresses.
    pub(crate) fn others(&self) -> BTreeMap<NodeId, String> {
        let mut others = self.addresses.lock().clone();
        others.remove(&self.me.node_id);
        others
    }

    /// The recent round-trip times of the other members.
    pub(crate) fn round_trips(&self) -> RoundTrips {
        let measured = self.measured.lock();
        measured.iter().filter_map(|(id, measured)| Some((*id, measured.round_trip()?))).collect()
    }

    /// The recent round-trip time of this member.
    pub(crate) fn round_trip(&self, node_id: NodeId) -> Option<Duration> {
        self.measured.lock().get(&node_id)?.round_trip()
    }

    /// The members that report that they could not lead, and why.
    pub(crate) fn cannot_lead(&self) -> BTreeMap<NodeId, String> {
        let measured = self.measured.lock();
        measured.iter().filter_map(|(id, measured)| Some((*id, measured.cannot_lead.clone()?))).collect()
    }

    /// How far the wall clocks of the other members are ahead of this node's, in milliseconds, as far as they are known.
    pub(crate) fn clocks_ahead(&self) -> Vec<i64> {
        self.measured.lock().values().filter_map(|measured| measured.clock_ahead).collect()
    }

    pub(crate) fn clock_ahead_of(&self, node_id: NodeId) -> Option<i64> {
        self.measured.lock().get(&node_id)?.clock_ahead
    }

    /// Some other member, a different one for each `turn`.
    pub(crate) fn any(&self, turn: usize) -> Option<(NodeId, String)> {
        let addresses = self.addresses.lock();
        let others = addresses.iter().filter(|(id, _)| **id != self.me.node_id);
        let count = others.clone().count().max(1);
        others.skip(turn % count).map(|(id, address)| (*id, address.clone())).next()
    }

    /// Follows whether this node was removed from the cluster.
    pub(crate) fn removed(&self) -> watch::Receiver<bool> {
        self.removed.subscribe()
    }

    pub(super) fn envelope(&self, to: NodeId, kind: MessageKind, payload: Vec<u8>) -> Envelope {
        let announcement = Some(self.announced());
        Envelope {
            lineage: self.me.lineage.0,
            group: 1,
            from: self.me.node_id.0,
            to: to.0,
            kind: kind as u32,
            payload,
            announcement,
            traceparent: String::new(),
            author: if kind.changes_members() { crate::authors::encode_current() } else { Vec::new() },
            time_left_us: Vec::new(),
        }
    }

    /// Sends one message and waits for its reply.
    pub(crate) async fn call(
        &self,
        rpc: Rpc,
        address: &str,
        to: NodeId,
        kind: MessageKind,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, CallError> {
        self.send(rpc, address, kind, self.envelope(to, kind, payload), timeout).await
    }

    /// Forwards writes with these deadlines, and waits for the reply until the last one.
    pub(crate) async fn forward(
        &self,
        rpc: Rpc,
        (to, address): &(NodeId, String),
        kind: MessageKind,
        payload: Vec<u8>,
        deadlines: &[Instant],
    ) -> Result<Vec<u8>, CallError> {
        let now = monotonic();
        let left = |deadline: &Instant| deadline.saturating_duration_since(now);
        let time_left_us = deadlines.iter().map(|at| u64::try_from(left(at).as_micros()).unwrap_or(u64::MAX)).collect();
        let timeout = deadlines.iter().map(left).max().unwrap_or_default();
        self.send(rpc, address, kind, Envelope { time_left_us, ..self.envelope(*to, kind, payload) }, timeout).await
    }

    async fn send(
        &self,
        rpc: Rpc,
        address: &str,
        kind: MessageKind,
        envelope: Envelope,
        timeout: Duration,
    ) -> Result<Vec<u8>, CallError> {
        let to = NodeId(envelope.to);
        let address = self.routes.resolve(to, address);
        let address = address.as_str();
        self.may_send(kind, address)?;
        let span = if kind.is_for_a_request() { forwarding(kind, to) } else { Span::none() };
        let envelope = Envelope { traceparent: traceparent(&span), ..envelope };
        let asked = monotonic();
        let call = self.until(rpc, kind, address, late(timeout), self.transport.call(rpc, address, envelope));
        let reply = call.instrument(span).await?;
        Ok(self.record_reply(to, asked, reply))
    }

    /// The stream on which appends to member `to` may overlap.
    pub(super) fn ordered_stream(&self, address: &str, to: NodeId) -> Option<Arc<dyn OrderedStream>> {
        self.transport.ordered_stream(&self.routes.resolve(to, address))
    }

    /// As [`Peers::call`] for an append, which is on `stream` when this returns. The time limit begins when the reply is
    /// awaited.
    pub(super) fn append_on(
        &self,
        stream: &dyn OrderedStream,
        to: NodeId,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<u8>, CallError>> + use<'_> {
        let kind = MessageKind::Append;
        let address = stream.address().to_owned();
        let asked = monotonic();
        let sent = self.may_send(kind, &address).map(|()| stream.enqueue(self.envelope(to, kind, payload)));
        async move {
            let reply = self.until(Rpc::Raft, kind, &address, late(timeout), sent?).await?;
            Ok(self.record_reply(to, asked, reply))
        }
    }

    /// Records what the reply of `to` to a message sent at `asked` says about that node, and returns its payload.
    fn record_reply(&self, to: NodeId, asked: Instant, reply: Reply) -> Vec<u8> {
        self.record_process(to, asked, &reply);
        self.record_answer(to, asked, Announcement::from_message(reply.announcement.as_ref()));
        self.disks.record(to, reply.announcement.as_ref().is_some_and(|announced| announced.below_reserve));
        self.clocks.note_jump(reply.announcement.as_ref());
        self.clocks.record_answer(to, asked, reply.announcement.as_ref());
        self.commit_demand.record(to, reply.announcement.as_ref().is_some_and(|announced| announced.commit_may_wait));
        reply.payload
    }

    /// Asks the member at `address` for its status. The caller handles failures; they are not logged.
    pub(crate) async fn ask_status(&self, address: &str, to: NodeId, timeout: Duration) -> Result<Vec<u8>, CallError> {
        self.status(address, to, timeout).await.map(|reply| reply.payload)
    }

    /// The number of the process that answers as member `to` at exactly `address`, whatever route the member has.
    pub(crate) async fn ask_process(&self, address: &str, to: NodeId, timeout: Duration) -> Result<u64, CallError> {
        let reply = self.ask_at(Rpc::Status, address, to, MessageKind::Status, Vec::new(), timeout).await?;
        Ok(reply.announcement.map_or(0, |announced| announced.process))
    }

    /// Whether the program at `address` shows by `deadline` that it is neither a node nor a proxy in front of one.
    pub(crate) async fn is_foreign_server(&self, address: &str, deadline: Instant) -> bool {
        let asked = self.transport.is_foreign_server(address);
        monotonic() < deadline && tokio::time::timeout_at(deadline.into(), asked).await.unwrap_or(false)
    }

    /// Returns once the connection to the member at `address` has ended.
    pub(crate) async fn interrupted(&self, address: &str) {
        self.transport.interrupted(address).await;
    }

    /// The cheapest request that every member answers: see `election::probes`.
    pub(crate) async fn probe(&self, address: &str, to: NodeId, timeout: Duration) -> Result<Reply, CallError> {
        self.ask(Rpc::Status, address, to, MessageKind::Status, codec::encode(&()), timeout).await
    }

    async fn status(&self, address: &str, to: NodeId, timeout: Duration) -> Result<Reply, CallError> {
        self.ask(Rpc::Status, address, to, MessageKind::Status, Vec::new(), timeout).await
    }

    /// As [`Peers::call`], for a query whose failure is normal: nothing is logged.
    pub(crate) async fn ask(
        &self,
        rpc: Rpc,
        address: &str,
        to: NodeId,
        kind: MessageKind,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<Reply, CallError> {
        let address = self.routes.resolve(to, address);
        let asked = monotonic();
        let reply = self.ask_at(rpc, &address, to, kind, payload, timeout).await?;
        self.record_process(to, asked, &reply);
        Ok(reply)
    }

    fn record_process(&self, node_id: NodeId, asked: Instant, reply: &Reply) {
        if self.addresses.lock().contains_key(&node_id) {
            self.routes.record_process(
                node_id,
                reply.announcement.as_ref().map_or(0, |announced| announced.process),
                asked,
            );
        }
    }

    /// As [`Peers::ask`], at exactly `address`.
    pub(crate) async fn ask_at(
        &self,
        rpc: Rpc,
        address: &str,
        to: NodeId,
        kind: MessageKind,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<Reply, CallError> {
        self.may_send(kind, address)?;
        let envelope = self.envelope(to, kind, payload);
        let asked = tokio::time::timeout(timeout, self.transport.call(rpc, address, envelope)).await;
        let late = || CallError::Lost { address: address.into(), reason: format!("no reply within {timeout:?}") };
        asked.unwrap_or_else(|_| Err(late())).inspect_err(|error| self.act_on_refusal(rpc, address, error))
    }

    fn act_on_refusal(&self, rpc: Rpc, address: &str, error: &CallError) {
        if let CallError::Abandoned { abandonment, .. } = error {
            self.standing.note_abandonment(self.me.lineage, *abandonment);
        }
        self.reconnect_if_refused(rpc, address, error);
    }

    /// Every message names its cluster and its node, and any other node refuses it. Such a connection would never break by
    /// itself, so it would outlast the stale DNS record that led to it.
    fn reconnect_if_refused(&self, rpc: Rpc, address: &str, error: &CallError) {
        if Mutant::KeepsWrongConnection.is_on() {
            return;
        }
        if matches!(error, CallError::Refused { .. } | CallError::Abandoned { .. }) {
            self.reconnect(rpc, address);
        }
    }

    pub(super) fn reconnect(&self, rpc: Rpc, address: &str) {
        self.transport.reconnect(rpc, address);
    }

    /// Measures the round-trip time of a member, compares its clock, and learns whether it could lead.
    pub(crate) async fn measure(&self, address: &str, to: NodeId, timeout: Duration) {
        let asked = monotonic();
        let reply = self.status(address, to, timeout).await;
        let took = monotonic().duration_since(asked);
        self.clocks.note_jump(reply.as_ref().ok().and_then(|reply| reply.announcement.as_ref()));
        let own = self.clocks.reported_time();
        if self.address(to).is_none() {
            return; // It is no member any more.
        }
        let mut measured = self.measured.lock();
        let measured = measured.entry(to).or_default();
        match reply {
            Ok(reply) => {
                let announced = reply.announcement.map_or(0, |announced| announced.clock_ms);
                measured.clock_ahead = clock_ahead(announced, own, took);
                measured.answered(took, reply.cannot_lead);
            }
            Err(_) => measured.failed(),
        }
    }

    /// Stores the announcement of `node_id`, in answer to a message sent at `asked`. Only for members, which bounds the
    /// number.
    pub(super) fn record_answer(&self, node_id: NodeId, asked: Instant, announced: Announcement) {
        if self.address(node_id).is_none() {
            return;
        }
        let mut heard = self.heard.lock();
        let known = heard.get(&node_id);
        if known.is_some_and(|(at, _)| *at > asked) {
            return; // An answer that another one has overtaken.
        }
        let is_new = known.is_none_or(|(_, known)| *known != announced);
        heard.insert(node_id, (asked, announced));
        drop(heard);
        if is_new {
            self.announcement_changes.send_modify(|count| *count += 1);
        }
    }

    /// Sends a snapshot and waits until it is installed, or until `stalled` returns the reason why it will not be.
    pub(super) async fn send_snapshot(
        &self,
        address: &str,
        parts: ReceiverStream<SnapshotPart>,
        stalled: impl Future<Output = String>,
    ) -> Result<Vec<u8>, CallError> {
        self.may_send(MessageKind::SnapshotRest, address)?;
        let sending = self.transport.send_snapshot(address, parts);
        let reply = self.until(Rpc::Snapshot, MessageKind::SnapshotRest, address, stalled, sending).await?;
        Ok(reply.payload)
    }

    /// The outcome of `call`, unless `late` ends the wait before.
    async fn until(
        &self,
        rpc: Rpc,
        kind: MessageKind,
        address: &str,
        late: impl Future<Output = String>,
        call: impl Future<Output = Result<Reply, CallError>>,
    ) -> Result<Reply, CallError> {
        let outcome = tokio::select! {
            biased;
            outcome = call => outcome,
            reason = late => Err(CallError::Lost { address: address.into(), reason }),
        };
        let error = match outcome {
            // Not a refusal: the old node may have acted on the message.
            Ok(reply) if kind != MessageKind::Status && self.announcement.refuses(reply.announcement.as_ref()) => {
                CallError::Lost { address: address.into(), reason: format!("the node {TOO_OLD}") }
            }
            Ok(reply) => {
                self.note(address, None);
                return Ok(reply);
            }
            Err(error) => self.ignore_foreign_removal(error),
        };
        self.act_on_refusal(rpc, address, &error);
        self.note(address, Some(&error));
        self.note_removal(&error);
        Err(error)
    }

    /// Records that this node was removed, if `error` says so.
    pub(crate) fn note_removal(&self, error: &CallError) {
        if matches!(error, CallError::Removed { removal, .. } if removal.is_of(self.me)) {
            self.removed.send_if_modified(|removed| {
                if !*removed {
                    log_error!(
                        node_id = self.me.node_id.0,
                        "this node was removed from the cluster and has stopped serving"
                    );
                }
                !std::mem::replace(removed, true)
            });
        }
    }

    /// Returns the error; a report that another node was removed counts as no answer.
    fn ignore_foreign_removal(&self, error: CallError) -> CallError {
        match error {
            CallError::Removed { address, removal } if !removal.is_of(self.me) => {
                let reason = "it reports the removal of another node".to_owned();
                CallError::Lost { address, reason }
            }
            error => error,
        }
    }

    /// Logs when an address begins to fail, to refuse, to fail for another reason, and to answer again, but not each
    /// call in between.
    fn note(&self, address: &str, error: Option<&CallError>) {
        let mut failing = self.failing.lock();
        let Some(error) = error else {
            if failing.remove(address).is_some() {
                log_info!(address, "a node answers again");
            }
            return;
        };
        let refused = error.is_refusal();
        let now = monotonic();
        let reason = error.to_string();
        let is_known = failing.get(address).is_some_and(|known| {
            known.refused == refused && (known.reason == reason || now.duration_since(known.announced) < LOG_INTERVAL)
        });
        if !is_known {
            log_warn!(address, error = %reason, "a node does not answer as a member of this cluster");
            failing.insert(address.to_owned(), Failing { refused, reason, announced: now });
        }
    }
}

// The round-trip time of another member, its wall clock, and whether that member could lead.

/// The number of recent answers of which the quickest counts: the extra time of slower answers is not due to distance.
const ROUND_TRIP_SAMPLES: usize = 6;
/// With fewer answers the time is unknown: the first ones may have waited for a connection, or for a node that had just
/// started.
const MIN_ROUND_TRIP_SAMPLES: usize = 3;
/// After this many consecutive failures the time is unknown.
const FAILURES: u32 = 3;

/// Round-trip times to other members, by id; unknown ones are absent.
pub(crate) type RoundTrips = BTreeMap<NodeId, Duration>;

#[derive(Debug, Default)]
pub(super) struct PeerMeasurements {
    took: VecDeque<Duration>,
    failures: u32,
    /// Why it could not lead, as it reports itself.
    pub(super) cannot_lead: Option<String>,
    /// How far its wall clock is ahead of this node's, in milliseconds; `None` if it does not report the time.
    pub(super) clock_ahead: Option<i64>,
}

/// How far a clock that reported `announced` is at least ahead of this node's clock, which reads `own` now, in milliseconds.
/// The answer took `took`, and may have been given at any time since the query. 0 stands for a time that is not
/// known.
pub(super) fn clock_ahead(announced: u64, own: u64, took: Duration) -> Option<i64> {
    if announced == 0 || own == 0 {
        return None;
    }
    let ahead = i64::try_from(announced).ok()?.checked_sub(i64::try_from(own).ok()?)?;
    let took = i64::try_from(took.as_millis()).unwrap_or(i64::MAX);
    Some(if ahead < 0 { ahead.saturating_add(took).min(0) } else { ahead })
}

impl PeerMeasurements {
    /// Records an answer after `took`; `cannot_lead` is empty if the member could lead.
    pub(super) fn answered(&mut self, took: Duration, cannot_lead: String) {
        self.failures = 0;
        self.took.push_back(took);
        if self.took.len() > ROUND_TRIP_SAMPLES {
            self.took.pop_front();
        }
        self.cannot_lead = Some(cannot_lead).filter(|why| !why.is_empty());
    }

    /// Records a missing answer.
    pub(super) fn failed(&mut self) {
        self.failures += 1;
        if self.failures >= FAILURES {
            *self = Self { failures: FAILURES, ..Self::default() };
        }
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.took.iter().min().copied().filter(|_| self.took.len() >= MIN_ROUND_TRIP_SAMPLES)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_core::model::Lineage;
    use quorate_state_machine::SupportedLevels;

    use super::super::envelope::NodeRemoval;
    use super::*;
    use crate::testing::Answers;

    /// Answers every call with this removal.
    fn remover(removal: NodeRemoval) -> Arc<dyn Transport> {
        Arc::new(Answers(move |_, address, _| std::future::ready(Err(CallError::Removed { address, removal })).boxed()))
    }

    #[tokio::test]
    async fn only_the_removal_of_this_node_of_this_cluster_counts() {
        let me = NodeIdentity { lineage: Lineage(7), node_id: NodeId(2) };
        for (lineage, node_id, expected) in [(7, 2, true), (7, 3, false), (8, 2, false), (0, 0, false)] {
            let peers =
                Peers::new(me, Announcement::none(), remover(NodeRemoval::new(Lineage(lineage), NodeId(node_id))));
            let called =
                peers.call(Rpc::Raft, "a:1", NodeId(1), MessageKind::Vote, Vec::new(), Duration::from_secs(1)).await;
            let error = called.expect_err("it refuses everything");
            assert_eq!(*peers.removed().borrow(), expected, "{lineage}/{node_id}: {error}");
            assert_eq!(matches!(error, CallError::Lost { .. }), !expected, "{error}");
        }
    }

    #[tokio::test]
    async fn the_vote_of_an_old_node_is_discarded() {
        let me = NodeIdentity { lineage: Lineage(7), node_id: NodeId(2) };
        let ours = Announcement { levels: SupportedLevels::OURS, ..Announcement::none() };
        for (highest_level, counts) in [(15, false), (16, true)] {
            let announcement = Some(Announced { highest_level, ..ours.to_message() });
            let reply = Reply { announcement, ..Reply::default() };
            let voter = Answers(move |_, _, _| std::future::ready(Ok::<_, CallError>(reply.clone())).boxed());
            let peers = Peers::new(me, ours.clone(), Arc::new(voter));
            let called =
                peers.call(Rpc::Raft, "a:1", NodeId(1), MessageKind::Vote, Vec::new(), Duration::from_secs(1)).await;
            assert_eq!(called.is_ok(), counts, "{called:?}");
        }
    }

    #[test]
    fn only_the_latest_announcement_of_each_member_is_kept() {
        let me = NodeIdentity { lineage: Lineage(7), node_id: NodeId(1) };
        let peers = Peers::new(me, Announcement::none(), remover(NodeRemoval::new(Lineage(0), NodeId(0))));
        peers.learn(BTreeMap::from([(NodeId(2), "a:1".to_owned())]));
        let newer = Announcement { levels: SupportedLevels::OURS, ..Announcement::none() };
        let later = monotonic();
        let earlier = later.checked_sub(Duration::from_secs(1)).expect("the machine has run for so long");
        peers.record_answer(NodeId(2), later, newer.clone());
        peers.record_answer(NodeId(2), earlier, Announcement::none());
        peers.record_answer(NodeId(3), later, newer.clone());
        assert_eq!(
            peers.heard(),
            BTreeMap::from([(NodeId(2), (later, newer))]),
            "one answer was overtaken, and 3 is no member"
        );
        peers.routes().record_process(NodeId(2), 20, later);
        peers.routes().record_process(NodeId(2), 10, earlier);
        assert_eq!(
            peers.routes().last_answer(NodeId(2)),
            Some((20, later)),
            "the reply of the earlier process came late"
        );
        peers.learn(BTreeMap::new());
        assert!(peers.heard().is_empty());
    }

    #[test]
    fn the_quickest_of_the_last_answers_counts_while_there_are_any() {
        let ms = Duration::from_millis;
        let mut measured = PeerMeasurements::default();
        assert_eq!(measured.round_trip(), None);
        measured.answered(ms(9), String::new());
        measured.answered(ms(5), String::new());
        assert_eq!(measured.round_trip(), None);
        measured.answered(ms(7), "too far".into());
        assert_eq!((measured.round_trip(), measured.cannot_lead.as_deref()), (Some(ms(5)), Some("too far")));
        for _ in 0..ROUND_TRIP_SAMPLES {
            measured.answered(ms(90), String::new());
        }
        assert_eq!((measured.round_trip(), measured.cannot_lead.as_deref()), (Some(ms(90)), None), "it moved away");
        for _ in 1..FAILURES {
            measured.failed();
            assert_eq!(measured.round_trip(), Some(ms(90)));
        }
        measured.failed();
        assert_eq!(measured.round_trip(), None);
    }

    #[test]
    fn an_answer_that_took_long_does_not_make_a_clock_wrong() {
        let ahead = |announced, own| clock_ahead(announced, own, Duration::from_millis(30));
        assert_eq!((ahead(5_100, 5_000), ahead(5_000, 5_000)), (Some(100), Some(0)));
        assert_eq!((ahead(4_900, 5_000), ahead(4_980, 5_000)), (Some(-70), Some(0)));
        assert_eq!((ahead(0, 5_000), ahead(5_000, 0), ahead(u64::MAX, 5_000)), (None, None, None));
    }
}
