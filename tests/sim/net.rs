//! The simulated network, and what all hosts share: the time, the seeded random choices, and the trace.
//!
//! A message is delivered when it is due, unless the connection is cut at that time. It is never damaged. Messages
//! overtake each other, except within a stream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use futures::future::{BoxFuture, select};
use parking_lot::Mutex;
use quorate_core::model::Error;
use quorate_raft::simulation::MessageStream;
use quorate_raft::{CallError, OrderedStream, Rpc, Transport};
use quorate_service::{PointEvent, Services, WatchEvent};
use quorate_wire::quorate::peer::{Envelope, Reply, SnapshotPart};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use crate::client::Answer;
use crate::history::Moment;
use crate::links::{self, LinkFault, MESSAGE_BYTES};
use crate::log_streams::{self, Frame};
use crate::observer::Observer;
use crate::trace::Trace;
use crate::uplinks::{self, Uplinks};

/// The clients' host; the nodes are 1 and up.
pub const CLIENTS: usize = 0;

/// Time until a dead connection is noticed, with the settings of `quorate_raft`.
const KEEPALIVE_MS: u64 = 4_000;

/// A client's request to a node.
pub type Request = Box<dyn FnOnce(Arc<Services>) -> BoxFuture<'static, Result<Answer, Error>> + Send>;

/// A message on its way.
pub enum Packet {
    Peer {
        call: u64,
        rpc: Rpc,
        envelope: Envelope,
    },
    /// `later` has the parts of a slow transfer that follow, as they arrive in packets of their own.
    Snapshot {
        call: u64,
        parts: Vec<SnapshotPart>,
        later: mpsc::UnboundedReceiver<SnapshotPart>,
    },
    SnapshotParts {
        parts: Vec<SnapshotPart>,
        transfer: mpsc::UnboundedSender<SnapshotPart>,
    },
    Client {
        call: u64,
        request: Request,
    },
    Answer {
        call: u64,
        answer: Answered,
    },
    Event {
        stream: u64,
        event: Option<Result<Event, Error>>,
    },
    Frame(Frame),
}

/// One message of a stream.
#[derive(Debug)]
pub enum Event {
    Watch(WatchEvent),
    Point(PointEvent),
}

/// The result of a call.
pub enum Answered {
    Peer(Result<Reply, CallError>),
    Client(Result<Answer, Error>),
    /// The connection broke, or was never made.
    Broken {
        sent: bool,
    },
}

struct Delivery {
    from: usize,
    to: usize,
    packet: Packet,
}

struct Call {
    to: usize,
    from: usize,
    answer: oneshot::Sender<Answered>,
    /// Whether this is an open connection without a request: the end of the connection is the answer.
    held: bool,
}

struct Stream {
    node: usize,
    last: u64,
    events: mpsc::UnboundedSender<Result<Event, Error>>,
}

struct Inner {
    /// In milliseconds since the beginning.
    now: u64,
    next: u64,
    rng: StdRng,
    queue: BTreeMap<(u64, u64), Delivery>,
    calls: BTreeMap<u64, Call>,
    streams: BTreeMap<u64, Stream>,
    conditions: Conditions,
    /// How often all connections between nodes have ended.
    breaks: u64,
    /// The shortest time of a message between two nodes. In half of the runs, nodes are so far apart that appends overlap.
    quickest: u64,
    /// How much longer the messages between a node and any other one take, in milliseconds.
    distances: BTreeMap<usize, u64>,
    /// The votes since [`Net::take_votes`] was last called.
    votes: Vec<Vote>,
    counters: BTreeMap<&'static str, u64>,
    trace: Trace,
}

/// An answer to a request for a vote, whatever it says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vote {
    pub voter: usize,
    pub candidate: usize,
}

/// The conditions of the network and the disks, which the faults change.
#[derive(Debug, Clone, Default)]
pub struct Conditions {
    /// Connections that are cut, each in one direction.
    pub cut: BTreeSet<(usize, usize)>,
    /// Connections that delay their messages, each in one direction.
    pub links: BTreeMap<(usize, usize), LinkFault>,
    /// Nodes behind a narrow link, each with the milliseconds that a snapshot takes to reach it.
    pub snapshot_ms: BTreeMap<usize, u64>,
    /// How long other messages then wait behind that snapshot.
    pub snapshot_queue_ms: u64,
    /// `None` for unlimited bandwidth.
    pub uplinks: Option<Uplinks>,
    /// Nodes with a slow network.
    pub slow: BTreeSet<usize>,
    /// Nodes with a slow disk.
    pub stalled: BTreeSet<usize>,
    /// Nodes on which every fsync takes as long as the slowest of those.
    pub crawling: BTreeSet<usize>,
    /// Nodes that run but refuse connections. Their own connections to others still work.
    pub refusing: BTreeSet<usize>,
    /// The names that DNS resolves to another host than their own.
    pub stale_names: BTreeMap<usize, usize>,
    /// How many of a thousand messages are lost.
    pub lost: u32,
    /// Whether every message takes one millisecond.
    pub is_steady: bool,
}

#[derive(Clone)]
pub struct Net {
    inner: Arc<Mutex<Inner>>,
    observer: Arc<Mutex<Observer>>,
}

impl Net {
    pub fn new(seed: u64, trace: Trace) -> Self {
        let inner = Inner {
            now: 0,
            next: 0,
            rng: StdRng::seed_from_u64(seed),
            queue: BTreeMap::new(),
            calls: BTreeMap::new(),
            streams: BTreeMap::new(),
            conditions: Conditions::default(),
            breaks: 0,
            quickest: if seed.is_multiple_of(2) { 1 } else { 3 },
            distances: BTreeMap::new(),
            votes: Vec::new(),
            counters: BTreeMap::new(),
            trace,
        };
        Self { inner: Arc::new(Mutex::new(inner)), observer: Arc::default() }
    }

    /// The same network, with an observer that nobody reads.
    pub fn unobserved(&self) -> Self {
        Self { inner: Arc::clone(&self.inner), observer: Arc::default() }
    }

    /// Makes every node resolve the names of the others again.
    pub fn break_connections(&self) {
        self.inner.lock().breaks += 1;
    }

    pub fn now(&self) -> u64 {
        self.inner.lock().now
    }

    /// The present time, with its place in the order of all events.
    pub fn moment(&self) -> Moment {
        let mut inner = self.inner.lock();
        inner.next += 1;
        Moment { number: inner.next, ms: inner.now }
    }

    pub fn set_now(&self, now: u64) {
        self.inner.lock().now = now;
    }

    pub fn random<T>(&self, choose: impl FnOnce(&mut StdRng) -> T) -> T {
        choose(&mut self.inner.lock().rng)
    }

    pub fn count(&self, what: &'static str, by: u64) {
        *self.inner.lock().counters.entry(what).or_default() += by;
    }

    pub fn counters(&self) -> BTreeMap<&'static str, u64> {
        self.inner.lock().counters.clone()
    }

    /// Writes a line into the trace.
    pub fn tell(&self, line: impl FnOnce() -> String) {
        let mut inner = self.inner.lock();
        let now = inner.now;
        inner.trace.tell(now, line);
    }

    pub fn trace_hash(&self) -> Option<String> {
        self.inner.lock().trace.hash()
    }

    pub fn conditions(&self, change: impl FnOnce(&mut Conditions)) {
        change(&mut self.inner.lock().conditions);
    }

    /// Moves `node` away for good. A message between two nodes takes the distances of both longer; clients are near to all.
    pub fn set_distance(&self, node: usize, ms: u64) {
        self.inner.lock().distances.insert(node, ms);
    }

    pub fn observe<T>(&self, with: impl FnOnce(&mut Observer) -> T) -> T {
        with(&mut self.observer.lock())
    }

    /// Notes that an entry was written to a node's log.
    pub fn appended(&self, node: usize, entry: &[u8], at: impl Fn(u64) -> Option<Vec<u8>>) {
        self.tell(|| format!("node {node} appends {}", blake3::hash(entry).to_hex()));
        self.observe(|observer| observer.log_matching.appended(node, entry, at));
    }

    /// The duration of a sync that begins now.
    pub fn sync_time(&self, node: usize) -> u64 {
        let mut inner = self.inner.lock();
        if inner.conditions.crawling.contains(&node) {
            return crate::slow_disks::SYNC_MS;
        }
        let stalled = inner.conditions.stalled.contains(&node);
        if stalled { inner.rng.random_range(50..1500) } else { inner.rng.random_range(1..6) }
    }

    /// The time of the next delivery.
    pub fn next_delivery(&self) -> Option<u64> {
        self.inner.lock().queue.keys().next().map(|(at, _)| *at)
    }

    pub fn send(&self, from: usize, to: usize, packet: Packet) {
        let bytes = if let Packet::Peer { envelope, .. } = &packet { envelope.payload.len() } else { 0 };
        self.send_in_order(from, to, 0, bytes, packet);
    }

    /// Sends a packet with a payload of so many `bytes`, to arrive at `earliest` or later. Returns when it does.
    pub fn send_in_order(&self, from: usize, to: usize, earliest: u64, bytes: usize, packet: Packet) -> u64 {
        let mut inner = self.inner.lock();
        let now = inner.now;
        let uplinks = inner.conditions.uplinks.as_mut().filter(|_| from != CLIENTS && to != CLIENTS);
        let queued = uplinks.map_or(0, |uplinks| uplinks.delay(now, from, to, bytes));
        let at = (inner.arrival(from, to) + queued).max(earliest);
        inner.enqueue(at, Delivery { from, to, packet });
        at
    }

    /// Calls `to`. The receiver gets the answer, or nothing if a message was lost.
    pub fn call(&self, from: usize, to: usize, packet: impl FnOnce(u64) -> Packet) -> oneshot::Receiver<Answered> {
        let (answer, answered) = oneshot::channel();
        let call = {
            let mut inner = self.inner.lock();
            inner.next += 1;
            let call = inner.next;
            inner.calls.insert(call, Call { to, from, answer, held: false });
            call
        };
        self.send(from, to, packet(call));
        answered
    }

    /// Holds a connection to `to`, and returns its number. The receiver is notified when it ends, but perhaps not if the
    /// machine stops.
    pub fn connect(&self, from: usize, to: usize) -> (u64, oneshot::Receiver<Answered>) {
        let (answer, answered) = oneshot::channel();
        let mut inner = self.inner.lock();
        inner.next += 1;
        let call = inner.next;
        inner.calls.insert(call, Call { to, from, answer, held: true });
        (call, answered)
    }

    /// Makes `node` refuse connections, and ends those that others hold.
    pub fn refuse(&self, node: usize) {
        let mut inner = self.inner.lock();
        inner.conditions.refusing.insert(node);
        let held = inner.calls.iter().filter(|(_, call)| call.held && call.to == node);
        let held: Vec<(u64, usize)> = held.map(|(id, call)| (*id, call.from)).collect();
        for (call, from) in held {
            let at = inner.arrival(node, from);
            let packet = Packet::Answer { call, answer: Answered::Broken { sent: true } };
            inner.enqueue(at, Delivery { from: node, to: from, packet });
        }
    }

    pub fn answer(&self, from: usize, to: usize, call: u64, answer: Answered) {
        self.send(from, to, Packet::Answer { call, answer });
    }

    /// Notes that a node has answered a request for its vote.
    pub fn voted(&self, vote: Vote) {
        self.inner.lock().votes.push(vote);
    }

    pub fn take_votes(&self) -> Vec<Vote> {
        std::mem::take(&mut self.inner.lock().votes)
    }

    /// The node that waits for the answer to `call`.
    pub fn caller(&self, call: u64) -> usize {
        self.inner.lock().calls.get(&call).map_or(CLIENTS, |call| call.from)
    }

    /// Gives the answer to the caller.
    pub fn answered(&self, call: u64, answer: Answered) {
        let waiting = self.inner.lock().calls.remove(&call);
        if let Some(waiting) = waiting {
            // A caller that gave up has dropped its end.
            let _ = waiting.answer.send(answer);
        }
    }

    /// A new stream from `node` to the clients.
    pub fn open_stream(&self, node: usize) -> (u64, mpsc::UnboundedReceiver<Result<Event, Error>>) {
        let (events, receiver) = mpsc::unbounded_channel();
        let mut inner = self.inner.lock();
        inner.next += 1;
        let stream = inner.next;
        inner.streams.insert(stream, Stream { node, last: 0, events });
        (stream, receiver)
    }

    /// Sends the next event of a stream. If it is lost, the stream breaks. Returns `false` if nobody listens any more.
    pub fn stream(&self, from: usize, stream: u64, event: Option<Result<Event, Error>>) -> bool {
        let mut inner = self.inner.lock();
        let at = inner.arrival(from, CLIENTS);
        let Some(open) = inner.streams.get_mut(&stream) else { return false };
        let at = at.max(open.last);
        open.last = at;
        inner.enqueue(at, Delivery { from, to: CLIENTS, packet: Packet::Event { stream, event } });
        true
    }

    pub fn streamed(&self, stream: u64, event: Option<Result<Event, Error>>) {
        let mut inner = self.inner.lock();
        let Some(event) = event else {
            inner.streams.remove(&stream);
            return;
        };
        let gone = inner.streams.get(&stream).is_some_and(|open| open.events.send(event).is_err());
        if gone {
            inner.streams.remove(&stream);
        }
    }

    /// Whether a message for `host` is due.
    pub fn is_due(&self, host: usize) -> bool {
        let inner = self.inner.lock();
        inner.queue.range(..(inner.now + 1, 0)).any(|(_, delivery)| delivery.to == host)
    }

    /// The messages for `host` that are due.
    pub fn due(&self, host: usize) -> Vec<Packet> {
        let mut inner = self.inner.lock();
        let now = inner.now;
        let due = inner.queue.range(..(now + 1, 0)).filter(|(_, delivery)| delivery.to == host);
        let keys: Vec<_> = due.map(|(key, _)| *key).collect();
        let mut packets = Vec::with_capacity(keys.len());
        for key in keys {
            let Some(Delivery { from, to, packet }) = inner.queue.remove(&key) else { continue };
            if matches!(&packet, Packet::Frame(frame) if frame.is_broken.load(Ordering::Relaxed)) {
                continue;
            }
            let lost = inner.conditions.lost;
            let unlucky = from != CLIENTS && to != CLIENTS && inner.rng.random_range(0..1000) < lost;
            if inner.conditions.cut.contains(&(from, to)) || unlucky {
                if let Packet::Event { stream, .. } = &packet {
                    inner.streams.remove(stream);
                }
                *inner.counters.entry("messages lost").or_default() += 1;
                inner.notice(from, to, &packet);
                continue;
            }
            inner.trace.tell(now, || format!("{from} -> {to}: {}", describe(&packet)));
            if let Packet::Peer { call, .. } | Packet::Snapshot { call, .. } = &packet
                && inner.conditions.refusing.contains(&to)
            {
                let at = inner.arrival(to, from);
                let packet = Packet::Answer { call: *call, answer: Answered::Broken { sent: false } };
                inner.enqueue(at, Delivery { from: to, to: from, packet });
                *inner.counters.entry("refused by the living").or_default() += 1;
                continue;
            }
            packets.push(packet);
        }
        packets
    }

    /// Notes a crash of `node`: messages to it are lost. Its callers get an error, or else only nodes notice, by their keepalive.
    pub fn crashed(&self, node: usize) {
        let mut inner = self.inner.lock();
        let gone: Vec<_> =
            inner.queue.iter().filter(|(_, delivery)| delivery.to == node).map(|(key, _)| *key).collect();
        for key in gone {
            inner.queue.remove(&key);
        }
        inner.streams.retain(|_, stream| stream.node != node);
        let waiting: Vec<_> =
            inner.calls.iter().filter(|(_, call)| call.to == node).map(|(id, c)| (*id, c.from)).collect();
        for (call, from) in waiting {
            let packet = Packet::Answer { call, answer: Answered::Broken { sent: true } };
            if inner.rng.random_bool(0.7) {
                let at = inner.arrival(node, from);
                inner.enqueue(at, Delivery { from: node, to: from, packet });
            } else if from != CLIENTS {
                let at = inner.now + KEEPALIVE_MS;
                inner.enqueue(at, Delivery { from, to: from, packet });
            }
        }
        inner.calls.retain(|_, call| call.from != node);
    }
}

impl Inner {
    fn arrival(&mut self, from: usize, to: usize) -> u64 {
        let slow = self.conditions.slow.contains(&from) || self.conditions.slow.contains(&to);
        let distance = |node| self.distances.get(&node).copied().unwrap_or(0);
        let is_of_client = from == CLIENTS || to == CLIENTS;
        let (quickest, way) = if is_of_client { (1, 0) } else { (self.quickest, distance(from) + distance(to)) };
        let delay = match self.rng.random_range(0..100) {
            _ if self.conditions.is_steady => 1,
            _ if slow => self.rng.random_range(20..400),
            0 => self.rng.random_range(10..200),
            _ => self.rng.random_range(quickest..6),
        };
        let fault = self.conditions.links.get_mut(&(from, to));
        self.now + way + delay + fault.map_or(0, |fault| fault.delay(self.now, MESSAGE_BYTES, &mut self.rng))
    }

    /// A caller notices a lost message by its connection's keepalive.
    fn notice(&mut self, from: usize, to: usize, packet: &Packet) {
        let (caller, call) = match packet {
            Packet::Peer { call, .. } | Packet::Snapshot { call, .. } => (from, *call),
            Packet::Answer { call, .. } => (to, *call),
            Packet::Frame(frame) => {
                frame.is_broken.store(true, Ordering::Relaxed);
                (frame.caller, frame.call)
            }
            Packet::Client { .. } | Packet::Event { .. } | Packet::SnapshotParts { .. } => return,
        };
        let packet = Packet::Answer { call, answer: Answered::Broken { sent: true } };
        self.enqueue(self.now + KEEPALIVE_MS, Delivery { from: caller, to: caller, packet });
    }

    fn enqueue(&mut self, at: u64, delivery: Delivery) {
        self.next += 1;
        self.queue.insert((at, self.next), delivery);
    }
}

/// A payload in the trace.
pub fn short_hash(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex()[..16].to_owned()
}

fn describe(packet: &Packet) -> String {
    match packet {
        Packet::Peer { rpc, envelope, .. } => {
            format!("{rpc:?} kind {} {}", envelope.kind, short_hash(&envelope.payload))
        }
        Packet::Snapshot { parts, .. } => format!("a snapshot in {} parts", parts.len()),
        Packet::SnapshotParts { parts, .. } => format!("{} more parts of a snapshot", parts.len()),
        Packet::Client { call, .. } => format!("request {call}"),
        Packet::Answer { call, answer } => match answer {
            Answered::Peer(Ok(reply)) => format!("reply to {call} {}", short_hash(&reply.payload)),
            Answered::Peer(Err(error)) => format!("reply to {call}: {error}"),
            Answered::Client(answer) => format!("answer to {call}: {answer:?}"),
            Answered::Broken { sent } => format!("call {call} is broken, sent: {sent}"),
        },
        Packet::Event { stream, event } => format!("stream {stream}: {event:?}"),
        Packet::Frame(Frame { call, what, .. }) => format!("stream of the log {call}: {what}"),
    }
}

/// One node's transport to the others.
pub struct Wire {
    net: Net,
    me: usize,
    /// The connection to each name.
    connections: Mutex<BTreeMap<usize, Connection>>,
}

/// A connection stays with the host that its name had when it was opened.
#[derive(Clone)]
struct Connection {
    host: usize,
    /// The value of [`Inner::breaks`] at that time.
    breaks: u64,
    /// The last stream for the log.
    stream: Option<Arc<MessageStream>>,
}

impl Connection {
    fn open_stream(self) -> Option<Arc<MessageStream>> {
        self.stream.filter(|stream| !stream.is_closed())
    }
}

/// The peer address of a node.
pub fn address_of(node: usize) -> String {
    format!("node-{node}:1")
}

impl Wire {
    pub fn new(net: Net, me: usize) -> Self {
        Self { net, me, connections: Mutex::default() }
    }

    fn connection(&self, address: &str) -> Connection {
        let (name, inner, mut connections) = (Self::name(address), self.net.inner.lock(), self.connections.lock());
        connections.retain(|_, connection| connection.breaks == inner.breaks);
        let host = inner.conditions.stale_names.get(&name).copied().unwrap_or(name);
        connections.entry(name).or_insert(Connection { host, breaks: inner.breaks, stream: None }).clone()
    }

    fn name(address: &str) -> usize {
        let number = address.strip_prefix("node-").and_then(|rest| rest.strip_suffix(":1"));
        number.and_then(|number| number.parse().ok()).expect("the simulation gave out all addresses")
    }

    async fn reply(address: String, answered: oneshot::Receiver<Answered>) -> Result<Reply, CallError> {
        match answered.await {
            Ok(Answered::Peer(reply)) => reply,
            Ok(Answered::Broken { sent: false }) => {
                Err(CallError::NobodyListens { address, reason: "connection refused".into() })
            }
            Ok(Answered::Broken { sent: true } | Answered::Client(_)) => {
                Err(CallError::Lost { address, reason: "connection reset".into() })
            }
            // Dropped together with the caller, so nobody gets this error.
            Err(_) => Err(CallError::Lost { address, reason: "gone".into() }),
        }
    }
}

impl Transport for Wire {
    fn call(&self, rpc: Rpc, address: &str, envelope: Envelope) -> BoxFuture<'_, Result<Reply, CallError>> {
        let (name, connection) = (Self::name(address), self.connection(address));
        let to = connection.host;
        if let Some(stream) = connection.open_stream().filter(|_| rpc == Rpc::Raft) {
            return stream.enqueue(envelope);
        }
        let answered = self.net.call(self.me, to, |call| Packet::Peer { call, rpc, envelope });
        let open_stream = move |reply: &Result<Reply, CallError>| {
            if rpc == Rpc::Raft && reply.is_ok() {
                let stream = Some(log_streams::open(&self.net, self.me, to));
                if let Some(connection) = self.connections.lock().get_mut(&name).filter(|it| it.host == to) {
                    connection.stream = stream;
                }
            }
        };
        Self::reply(address.to_owned(), answered).inspect(open_stream).boxed()
    }

    fn ordered_stream(&self, address: &str) -> Option<Arc<dyn OrderedStream>> {
        self.connection(address).open_stream().filter(|stream| !stream.is_closed()).map(|stream| stream as _)
    }

    fn send_snapshot(
        &self,
        address: &str,
        parts: ReceiverStream<SnapshotPart>,
    ) -> BoxFuture<'_, Result<Reply, CallError>> {
        let to = self.connection(address).host;
        let address = address.to_owned();
        if self.net.inner.lock().conditions.uplinks.is_some() {
            let (transfer, later) = mpsc::unbounded_channel();
            let answered = self.net.call(self.me, to, |call| Packet::Snapshot { call, parts: Vec::new(), later });
            let sending = uplinks::stream_snapshot(self.net.clone(), (self.me, to), parts, transfer);
            let sending = sending.then(|()| std::future::pending()).boxed();
            return select(Self::reply(address, answered).boxed(), sending).map(|first| first.factor_first().0).boxed();
        }
        async move {
            let parts: Vec<SnapshotPart> = parts.collect().await;
            let answered = links::carry_snapshot(&self.net, self.me, to, parts).await;
            Self::reply(address, answered).await
        }
        .boxed()
    }

    /// A connection to the right host stays: the new one would be the same.
    fn reconnect(&self, _: Rpc, address: &str) {
        let name = Self::name(address);
        self.connections.lock().retain(|known, connection| *known != name || connection.host == name);
    }

    fn interrupted(&self, address: &str) -> BoxFuture<'_, ()> {
        let (_, ended) = self.net.connect(self.me, self.connection(address).host);
        ended.map(drop).boxed()
    }
}
