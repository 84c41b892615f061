//! Manages the gRPC connections to the other nodes. Each connection carries one class of traffic, and is replaced when
//! it no longer carries answers.
//!
//! One lazily opened HTTP/2 connection for each address and [`TrafficClass`], so that a snapshot or a large append never delays
//! a heartbeat. A late answer does not end a connection, but [silence](MAX_SILENCE) does: after a partition the next
//! call starts with a new connection instead of waiting for TCP's backoff. A connection is also replaced if the wrong node
//! may be at its end: see [`Transport::reconnect`].
//!
//! Messages that are frequent go over one long-lived [stream](MessageStream) of their connection. Whatever cannot go there at
//! the moment is a unary call: while the stream is being opened, or if the other node's version has none.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::io;
use std::io::IoSlice;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::rt::{Read, ReadBufCursor, Write};
use parking_lot::{Mutex, MutexGuard};
use quorate_io::Resolver;
use quorate_runtime::clock::monotonic;
use quorate_runtime::security::{Pem, Tls};
use quorate_state_machine::codec::RECORD_BYTES;
use quorate_wire::quorate::peer::peer_service_client::PeerServiceClient;
use quorate_wire::quorate::peer::{Envelope, Reply, SnapshotPart};
use tokio::sync::watch;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Code, Response, Status};
use tower::util::MapResponse;

use super::envelope::NodeRemoval;
use super::foreign_servers::is_foreign_server;
use super::message_stream::MessageStream;
use super::peers::PEER_MESSAGE_BYTES;
use super::transport::{CallError, OrderedStream, Rpc, Transport};
use crate::tasks::Unattended;

/// Longer than the one second after which TCP retries when the first packet was lost.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a heartbeat's late answer is awaited: it is useless to the sender, but shows that the connection works.
const LATE_HEARTBEAT: Duration = Duration::from_secs(5);
/// A younger connection is not replaced on request. A fenced node refuses every call, and so does a wrong one while DNS lags.
const MIN_CONNECTION_AGE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Connections {
    tls: Option<Arc<Tls>>,
    pool: ConnectionPool,
    resolver: Resolver,
}

#[derive(Default, Clone)]
struct ConnectionPool(Arc<Mutex<OpenConnections>>);

#[derive(Default)]
struct OpenConnections {
    /// The certificates that the connections below present and trust.
    pem: Option<Arc<Pem>>,
    connections: BTreeMap<(TrafficClass, String), PeerConnection>,
}

impl Connections {
    /// Creates connections that are encrypted with the certificates that `tls` has when each one is opened; unencrypted
    /// without `tls`.
    pub fn new(tls: Option<Arc<Tls>>) -> Self {
        Self { tls, ..Self::default() }
    }

    /// The connections that have the current certificates.
    fn open(&self) -> MutexGuard<'_, OpenConnections> {
        let pem = self.tls.as_ref().map(|tls| tls.pem());
        let mut open = self.pool.0.lock();
        // A channel reconnects by itself, and would keep using its original certificate.
        if pem.as_ref().map(Arc::as_ptr) != open.pem.as_ref().map(Arc::as_ptr) {
            *open = OpenConnections { pem, connections: BTreeMap::new() };
        }
        open
    }

    fn connection(&self, lane: TrafficClass, address: &str) -> Result<PeerConnection, CallError> {
        let mut open = self.open();
        let key = (lane, address.to_owned());
        let known = open.connections.get(&key);
        if let Some(connection) = known.filter(|connection| !connection.is_silent()) {
            return Ok(connection.clone());
        }
        let connection =
            PeerConnection::new(lane, connect(lane, address, open.pem.as_deref(), &self.resolver)?, known.is_some());
        open.connections.insert(key, connection.clone());
        Ok(connection)
    }
}

impl ConnectionPool {
    /// Waits for the outcome of `call` on `connection`, until the connection is abandoned.
    async fn outcome<T>(
        &self,
        connection: &PeerConnection,
        address: String,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        connection.asked();
        let outcome = tokio::select! {
            outcome = call => outcome,
            () = connection.abandoned() => {
                return Err(CallError::Lost { address, reason: "the connection was interrupted".into() });
            }
        };
        let answered = outcome.as_ref().err().is_none_or(CallError::is_refusal);
        // Appends that were pending when the connections were interrupted may be waiting for TCP's backoff; they can be
        // repeated safely.
        if connection.ended(answered)
            && connection.lane() == TrafficClass::Control
            && let Some(log) = self.0.lock().connections.remove(&(TrafficClass::Log, address))
        {
            log.abandon();
        }
        outcome
    }
}

fn client(connection: &PeerConnection) -> PeerServiceClient<Channel> {
    let client = PeerServiceClient::new(connection.channel());
    client.max_decoding_message_size(PEER_MESSAGE_BYTES).max_encoding_message_size(PEER_MESSAGE_BYTES)
}

/// Sends `envelope` over the stream of `connection`, or else as a call of its own.
async fn deliver(connection: &PeerConnection, rpc: Rpc, address: &str, envelope: Envelope) -> Result<Reply, CallError> {
    let envelope = match connection.over_stream(address, envelope).await {
        Ok(outcome) => return outcome,
        Err(envelope) => *envelope,
    };
    let mut client = client(connection);
    let outcome = match rpc {
        Rpc::Heartbeat | Rpc::Raft | Rpc::Snapshot => client.raft(envelope).await,
        Rpc::Propose => client.propose(envelope).await,
        Rpc::ProposeMany => client.propose_many(envelope).await,
        Rpc::ReadIndex => client.read_index(envelope).await,
        Rpc::Admit => client.admit(envelope).await,
        Rpc::Promote => client.promote(envelope).await,
        Rpc::ChangeMembers => client.change_members(envelope).await,
        Rpc::Status => client.status(envelope).await,
        Rpc::Points => client.points(envelope).await,
    };
    outcome.map(Response::into_inner).map_err(|status| classify(address.to_owned(), &status))
}

impl Transport for Connections {
    fn call(&self, rpc: Rpc, address: &str, envelope: Envelope) -> BoxFuture<'_, Result<Reply, CallError>> {
        let lane = TrafficClass::of(rpc);
        let pool = self.pool.clone();
        let address = address.to_owned();
        let connection = self.connection(lane, &address);
        let (lost, resolver) = (address.clone(), self.resolver.clone());
        let call = async move {
            let connection = connection?;
            match pool.outcome(&connection, address.clone(), deliver(&connection, rpc, &address, envelope)).await {
                // A closed port counts as proof that the process has ended, but the node may run at a newer IP address.
                Err(CallError::NobodyListens { address, reason }) if resolver.is_unconfirmed(&address) => {
                    Err(CallError::NotSent { address, reason })
                }
                outcome => outcome,
            }
        };
        if rpc != Rpc::Heartbeat {
            return call.boxed();
        }
        // The caller may not need a late answer, but the connection does.
        async move {
            let heard = Unattended::new(tokio::time::timeout(LATE_HEARTBEAT, call)).await;
            let late = || Err(CallError::Lost { address: lost, reason: format!("no reply within {LATE_HEARTBEAT:?}") });
            heard.unwrap_or_else(|_| late())
        }
        .boxed()
    }

    fn send_snapshot(
        &self,
        address: &str,
        parts: ReceiverStream<SnapshotPart>,
    ) -> BoxFuture<'_, Result<Reply, CallError>> {
        let connection = self.connection(TrafficClass::Snapshot, address);
        let address = address.to_owned();
        async move {
            let connection = connection?;
            let mut client = client(&connection);
            let installed = async {
                let outcome = client.install_snapshot(parts).await;
                outcome.map(Response::into_inner).map_err(|status| classify(address.clone(), &status))
            };
            self.pool.outcome(&connection, address.clone(), installed).await
        }
        .boxed()
    }

    fn reconnect(&self, rpc: Rpc, address: &str) {
        let (key, mut open) = ((TrafficClass::of(rpc), address.to_owned()), self.pool.0.lock());
        if open
            .connections
            .get(&key)
            .is_some_and(|connection| monotonic().duration_since(connection.opened) >= MIN_CONNECTION_AGE)
        {
            open.connections.remove(&key);
        }
    }

    fn interrupted(&self, address: &str) -> BoxFuture<'_, ()> {
        let connection = self
            .pool
            .0
            .lock()
            .connections
            .get(&(TrafficClass::Control, address.to_owned()))
            .map(PeerConnection::sockets);
        async move {
            if let Some(sockets) = connection {
                sockets.closed().await;
            }
        }
        .boxed()
    }

    fn is_foreign_server<'a>(&'a self, address: &'a str) -> BoxFuture<'a, bool> {
        is_foreign_server(address, self.tls.is_some()).boxed()
    }

    fn ordered_stream(&self, address: &str) -> Option<Arc<dyn OrderedStream>> {
        // A silent connection is not replaced from here: a large append may still be on its way.
        let connection = self
            .open()
            .connections
            .get(&(TrafficClass::Log, address.to_owned()))
            .filter(|connection| !connection.is_silent())?
            .clone();
        let messages = match &*connection.stream.lock() {
            StreamState::Open(messages) if !messages.is_closed() => Arc::clone(messages),
            StreamState::Open(_) | StreamState::Absent | StreamState::Opening => {
                return None;
            }
        };
        Some(Arc::new(LogStream { pool: self.pool.clone(), connection, messages }))
    }
}

/// The open stream of a connection for the log.
struct LogStream {
    pool: ConnectionPool,
    connection: PeerConnection,
    messages: Arc<MessageStream>,
}

impl OrderedStream for LogStream {
    fn id(&self) -> usize {
        self.messages.id()
    }

    fn address(&self) -> &str {
        self.messages.address()
    }

    fn enqueue(&self, envelope: Envelope) -> BoxFuture<'static, Result<Reply, CallError>> {
        let reply = self.messages.enqueue(envelope);
        let (pool, connection, address) = (self.pool.clone(), self.connection.clone(), self.address().to_owned());
        async move { pool.outcome(&connection, address, reply).await }.boxed()
    }
}

/// Creates a connection that opens with the first call, and the count of its sockets.
fn connect(
    lane: TrafficClass,
    address: &str,
    pem: Option<&Pem>,
    resolver: &Resolver,
) -> Result<(Channel, Sockets), CallError> {
    let scheme = if pem.is_some() { "https" } else { "http" };
    let mut endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))
        .map_err(|e| CallError::NotSent { address: address.into(), reason: format!("not an address: {e}") })?;
    if let Some(pem) = pem {
        let mut tls = ClientTlsConfig::new().identity(Identity::from_pem(&pem.certificate, &pem.key));
        if let Some(ca) = &pem.ca {
            tls = tls.ca_certificate(Certificate::from_pem(ca));
        }
        endpoint = endpoint
            .tls_config(tls)
            .map_err(|e| CallError::NotSent { address: address.into(), reason: format!("no TLS: {e}") })?;
    }
    let (interval, timeout) = lane.pings();
    let endpoint = endpoint
        .http2_keep_alive_interval(interval)
        .keep_alive_timeout(timeout)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20);
    let mut tcp = resolver.connector();
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let sockets = Sockets::default();
    let counting = sockets.clone();
    let channel = endpoint.connect_with_connector_lazy(MapResponse::new(tcp, move |io| counting.opened(io)));
    Ok((channel, sockets))
}

/// The causes of `status`, with the root last. A status from the other node has none; a local one has the underlying
/// error.
fn causes(status: &Status) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(status.source(), |&error| error.source())
}

fn classify(address: String, status: &Status) -> CallError {
    if let Some(error) = causes(status).find(|error| error.is::<tonic::ConnectError>()) {
        let reason = with_root(error.to_string(), causes(status).last());
        let refused = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        return if causes(status).filter_map(|error| error.downcast_ref()).any(refused) {
            CallError::NobodyListens { address, reason }
        } else {
            CallError::NotSent { address, reason }
        };
    }
    match CallError::from_status(address, status) {
        CallError::Lost { address, reason } => {
            CallError::Lost { address, reason: with_root(reason, causes(status).last()) }
        }
        reply => reply,
    }
}

/// Adds the root cause: "transport error" alone does not show what to check.
fn with_root(reason: String, root: Option<&(dyn std::error::Error + 'static)>) -> String {
    match root.map(ToString::to_string) {
        Some(root) if !reason.contains(&root) => format!("{reason}: {root}"),
        _ => reason,
    }
}

impl CallError {
    /// Converts a status that the other node itself answered.
    pub fn from_status(address: String, status: &Status) -> Self {
        let reason = status.message().to_owned();
        if let Some(removal) = NodeRemoval::from_status(status) {
            return Self::Removed { address, removal };
        }
        if let Some(abandonment) = crate::Abandonment::from_status(status) {
            return Self::Abandoned { address, reason, abandonment };
        }
        match status.code() {
            // The other node's code returns these only before it acts.
            Code::FailedPrecondition | Code::OutOfRange => Self::Refused { address, reason },
            Code::Unimplemented | Code::InvalidArgument => Self::NotUnderstood { address, reason },
            Code::AlreadyExists => Self::AddressTaken { reason },
            _ => Self::Lost { address, reason },
        }
    }
}

// One connection to another node: its purpose, and whether it still carries answers.

/// A connection for short messages is abandoned after this long without any answer while one is due. TCP would retry by
/// itself, but after a partition it would wait as long again as the partition lasted.
const MAX_SILENCE: Duration = Duration::from_secs(3);
/// The limit of silence for a connection that carries much data. A message on it gets the time that it needs: only a call
/// replaces the connection, and the next call begins after all answers or a timeout.
const LONG_SILENCE: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TrafficClass {
    /// Short messages that must not be delayed: heartbeats, votes, read indexes, and queries.
    Control,
    Log,
    Snapshot,
    /// Writes on their way to the leader.
    Writes,
    /// Changes to the members, which take long.
    Members,
}

impl TrafficClass {
    pub(super) fn of(rpc: Rpc) -> Self {
        match rpc {
            Rpc::Heartbeat | Rpc::ReadIndex | Rpc::Status | Rpc::Points => Self::Control,
            Rpc::Raft => Self::Log,
            Rpc::Snapshot => Self::Snapshot,
            Rpc::Propose | Rpc::ProposeMany => Self::Writes,
            Rpc::Admit | Rpc::Promote | Rpc::ChangeMembers => Self::Members,
        }
    }

    /// The interval between pings on a connection with pending calls, and the time limit for each ping. A ping waits
    /// behind data that was sent before it, which takes long over a narrow link.
    pub(super) fn pings(self) -> (Duration, Duration) {
        match self {
            Self::Control => (Duration::from_secs(2), Duration::from_secs(3)),
            Self::Writes | Self::Members => (Duration::from_secs(2), Duration::from_secs(10)),
            Self::Log | Self::Snapshot => (Duration::from_secs(10), Duration::from_secs(60)),
        }
    }

    /// Whether messages go over one long-lived stream. The others are rare, or take long.
    fn has_stream(self) -> bool {
        match self {
            Self::Control | Self::Log | Self::Writes => true,
            Self::Snapshot | Self::Members => false,
        }
    }

    fn silence(self) -> Duration {
        match self {
            Self::Control | Self::Writes | Self::Members => MAX_SILENCE,
            Self::Log | Self::Snapshot => LONG_SILENCE,
        }
    }
}

/// A connection. Cheap to clone.
#[derive(Clone)]
pub(super) struct PeerConnection {
    lane: TrafficClass,
    opened: Instant,
    channel: Channel,
    sockets: Sockets,
    state: Arc<Mutex<ConnectionState>>,
    stream: Arc<Mutex<StreamState>>,
    /// Where replies are received: with Raft's threads, whoever sends the first message.
    runtime: tokio::runtime::Handle,
    abandoned: CancellationToken,
}

#[derive(Default)]
enum StreamState {
    /// The next message opens it.
    #[default]
    Absent,
    /// The other node has not accepted it yet.
    Opening,
    Open(Arc<MessageStream>),
}

/// Lets the next message open a stream if the stream being opened is not accepted, or its sender gives up before.
struct StreamOpening<'a>(&'a Mutex<StreamState>);

impl Drop for StreamOpening<'_> {
    fn drop(&mut self) {
        let mut stream = self.0.lock();
        if matches!(*stream, StreamState::Opening) {
            *stream = StreamState::Absent;
        }
    }
}

#[derive(Default)]
struct ConnectionState {
    /// When the first call since the last answer began.
    unanswered_since: Option<Instant>,
    /// Whether the connection was silent, and has not answered since.
    interrupted: bool,
}

impl PeerConnection {
    /// Creates a connection over `channel`, whose sockets are counted. `interrupted` says that it replaces a silent connection.
    pub(super) fn new(lane: TrafficClass, (channel, sockets): (Channel, Sockets), interrupted: bool) -> Self {
        let state = ConnectionState { unanswered_since: None, interrupted };
        let state = Arc::new(Mutex::new(state));
        let stream = Arc::default();
        let runtime = tokio::runtime::Handle::current();
        Self {
            lane,
            opened: monotonic(),
            channel,
            sockets,
            state,
            stream,
            runtime,
            abandoned: CancellationToken::new(),
        }
    }

    /// Sends `envelope` over the stream, and waits for the outcome. Returns the envelope if it must be a call.
    async fn over_stream(&self, address: &str, envelope: Envelope) -> Result<Result<Reply, CallError>, Box<Envelope>> {
        // A payload that is too long for a message would end the stream.
        if !self.lane.has_stream() || envelope.payload.len() > RECORD_BYTES {
            return Err(Box::new(envelope));
        }
        let sent = {
            let mut stream = self.stream.lock();
            match &*stream {
                StreamState::Open(open) if !open.is_closed() => Ok(open.send(envelope)?),
                StreamState::Opening => return Err(Box::new(envelope)),
                StreamState::Open(_) | StreamState::Absent => {
                    *stream = StreamState::Opening;
                    Err(envelope)
                }
            }
        };
        match sent {
            Ok(pending) => Ok(pending.await),
            Err(first) => self.open_stream(address, first).await,
        }
    }

    /// Opens the stream with its first message, and waits for the outcome. The other node accepts or refuses the stream
    /// after that message.
    async fn open_stream(&self, address: &str, first: Envelope) -> Result<Result<Reply, CallError>, Box<Envelope>> {
        let opening = StreamOpening(&self.stream);
        let (stream, requests) = MessageStream::new(address.to_owned());
        let pending = stream.send(first)?;
        match client(self).exchange(requests).await {
            Ok(response) => {
                self.runtime.spawn(stream.receive(response.into_inner(), self.abandoned.clone()));
                *self.stream.lock() = StreamState::Open(Arc::new(stream));
                drop(opening);
                Ok(pending.await)
            }
            Err(status) => Ok(Err(classify(address.to_owned(), &status))),
        }
    }

    pub(super) fn lane(&self) -> TrafficClass {
        self.lane
    }

    pub(super) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// The count of its sockets: one while it is connected.
    pub(super) fn sockets(&self) -> Sockets {
        self.sockets.clone()
    }

    /// Records that a call begins.
    pub(super) fn asked(&self) {
        self.state.lock().unanswered_since.get_or_insert_with(monotonic);
    }

    /// Records that a call ended, with or without an answer from the other node. Returns whether this was the first
    /// answer after an interruption.
    pub(super) fn ended(&self, answered: bool) -> bool {
        let mut state = self.state.lock();
        state.unanswered_since = None;
        let was_interrupted = std::mem::replace(&mut state.interrupted, !answered);
        answered && was_interrupted
    }

    /// Whether an answer has been due for so long that none can be expected.
    pub(super) fn is_silent(&self) -> bool {
        self.state.lock().unanswered_since.is_some_and(|since| monotonic().duration_since(since) >= self.lane.silence())
    }

    /// Abandons the connection, and ends its pending calls.
    pub(super) fn abandon(&self) {
        self.abandoned.cancel();
    }

    /// Returns once the connection is abandoned.
    pub(super) fn abandoned(&self) -> WaitForCancellationFuture<'_> {
        self.abandoned.cancelled()
    }
}

// Counts the open sockets of one connection, so that others can see whether it is connected.

/// The number of open sockets. Cheap to clone.
#[derive(Clone)]
pub(super) struct Sockets(Arc<watch::Sender<usize>>);

impl Default for Sockets {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(0)))
    }
}

impl Sockets {
    /// Counts `io` as open until it is dropped.
    pub(super) fn opened<T>(&self, io: T) -> Socket<T> {
        self.0.send_modify(|open| *open += 1);
        Socket { io, sockets: self.clone() }
    }

    /// Returns once no socket is open.
    pub(super) async fn closed(&self) {
        // `self` holds the sender, so this cannot fail.
        let _ = self.0.subscribe().wait_for(|open| *open == 0).await;
    }
}

pub(super) struct Socket<T> {
    io: T,
    sockets: Sockets,
}

impl<T> Drop for Socket<T> {
    fn drop(&mut self) {
        self.sockets.0.send_modify(|open| *open -= 1);
    }
}

impl<T: Read + Unpin> Read for Socket<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, into)
    }
}

impl<T: Write + Unpin> Write for Socket<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bytes)
    }
}

#[cfg(test)]
mod tests;
