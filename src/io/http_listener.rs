//! Serves HTTP/1.1 and HTTP/2 on one port, for edges and connectors. The number of connections is limited, and so is the
//! time for the head of a request. Silent and stalled clients have the time limits of a node's ports.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, Version};
use hyper::body::{Body as HttpBody, Bytes, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::util::MapResponse;
use tower::{Service, ServiceExt as _};
use tracing::Level;

use crate::certificate::Certificate;
use crate::listener::{HandshakeError, ServerStream, TlsListener};
use crate::public_address::PublicAddress;
use crate::timed_stream::TimedStream;
use crate::{BoxError, http2_limits, open_files};

/// The name by which filters of the log know this module.
const LOG_TARGET: &str = "quorate_edge::server::listener";

/// Further connections wait in the system's queue.
const MAX_CONNECTIONS: usize = 10_000;
/// A port accepts this many even if descriptors are scarce, so that probes reach it while clients fill another port.
const MIN_CONNECTIONS: usize = 4;
/// While descriptors are scarce: the time between two looks at them, and between two warnings.
const DESCRIPTOR_POLL: Duration = Duration::from_millis(50);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_HEAD_BYTES: u32 = 64 << 10;
/// The time between two pings of HTTP/2, and the time limit for each.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// The time limit for requests in progress after a stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// What answers the requests of a port.
pub trait HttpService:
    Service<Request<Incoming>, Response = Response<Self::Body>, Error = Infallible, Future: Send + 'static>
    + Clone
    + Send
    + 'static
{
    type Body: HttpBody<Data = Bytes, Error: Into<BoxError> + Send> + Send + 'static;
}

impl<S, B> HttpService for S
where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible, Future: Send + 'static>
        + Clone
        + Send
        + 'static,
    B: HttpBody<Data = Bytes, Error: Into<BoxError> + Send> + Send + 'static,
{
    type Body = B;
}

pub struct HttpListener {
    listener: TlsListener,
    advertised: Option<PublicAddress>,
}

impl From<TcpListener> for HttpListener {
    /// A port without TLS, for what is no secret, such as metrics.
    fn from(socket: TcpListener) -> Self {
        Self { listener: TlsListener::new(socket, None), advertised: None }
    }
}

impl HttpListener {
    /// Opens a port. Without TLS, only loopback addresses are allowed, unless `plaintext` is set.
    pub async fn open(at: SocketAddr, tls: Option<Arc<Certificate>>, plaintext: bool) -> io::Result<Self> {
        if tls.is_none() && !plaintext && !at.ip().is_loopback() {
            const MESSAGE: &str = "others on the network could read keys and answers; give the edge a certificate";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, MESSAGE));
        }
        Ok(Self { listener: TlsListener::new(TcpListener::bind(at).await?, tls), advertised: None })
    }

    /// Where clients reach the port, if not at the address that it listens on.
    pub fn advertise(self, address: PublicAddress) -> Self {
        Self { advertised: Some(address), ..self }
    }

    /// Where clients reach the port; `None` if it listens on all addresses of the machine, and none is advertised.
    pub fn public_address(&self) -> Option<PublicAddress> {
        let listening = || PublicAddress::of_listener(self.address().ok()?, self.listener.certificate().is_some());
        self.advertised.clone().or_else(listening)
    }

    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.address()
    }

    /// Serves until `stop`, and then finishes the requests in progress.
    pub async fn serve(self, services: impl HttpService, stop: CancellationToken) {
        self.serve_peers(move |_| services.clone(), stop).await;
    }

    /// Like [`Self::serve`], with services that know the address which their connection comes from.
    pub async fn serve_peers<S: HttpService>(self, services: impl Fn(SocketAddr) -> S, stop: CancellationToken) {
        let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let connections = TaskTracker::new();
        let mut warned_at = None;
        loop {
            let accept = async {
                let slot = Arc::clone(&slots).acquire_owned().await.expect("nobody closes the semaphore");
                self.wait_for_descriptor(&connections, &mut warned_at).await;
                (slot, self.listener.accept(log_accept_error).await)
            };
            let (slot, connection) = tokio::select! {
                accepted = accept => accepted,
                () = stop.cancelled() => break,
            };
            let (from, certificate) = (connection.peer, self.listener.certificate().cloned());
            let services = services(from);
            let stop = stop.clone();
            connections.spawn(async move {
                match connection.establish().await {
                    Ok(stream) => serve_connection(stream, from, certificate, services, stop).await,
                    Err(HandshakeError::Failed(error)) => {
                        tracing::event!(target: LOG_TARGET, Level::DEBUG, %error, "a TLS handshake failed");
                    }
                    Err(HandshakeError::TimedOut) => {
                        tracing::event!(target: LOG_TARGET, Level::DEBUG, "a TLS handshake took too long");
                    }
                }
                drop(slot);
            });
        }
        connections.close();
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, connections.wait()).await;
    }

    /// Returns once one more connection leaves the process the descriptors for its own calls.
    async fn wait_for_descriptor(&self, connections: &TaskTracker, warned_at: &mut Option<Instant>) {
        while connections.len() >= MIN_CONNECTIONS && open_files::only_spare_ones_are_free(&self.listener) {
            if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                *warned_at = Some(Instant::now());
                tracing::event!(
                    target: LOG_TARGET,
                    Level::WARN,
                    files = open_files::limit(),
                    connections = connections.len(),
                    "new connections wait, since the limit of open files is nearly reached; raise it (`ulimit -n`, LimitNOFILE)"
                );
            }
            tokio::time::sleep(DESCRIPTOR_POLL).await;
        }
    }
}

fn log_accept_error(error: &io::Error) {
    tracing::event!(target: LOG_TARGET, Level::WARN, %error, "a connection could not be accepted");
}

/// HTTP/1 can ask a client to reconnect only in a response: closing an idle connection could lose a request on its way.
#[derive(Default)]
struct Http1State {
    is_used: AtomicBool,
    is_closing: AtomicBool,
}

async fn serve_connection<S: HttpService>(
    stream: ServerStream,
    from: SocketAddr,
    certificate: Option<Arc<Certificate>>,
    services: S,
    stop: CancellationToken,
) {
    // hyper's own time limits begin only once the first bytes have shown the version of HTTP.
    let has_request = Arc::new(AtomicBool::new(false));
    let stream = TimedStream::new(stream, TimedStream::FIRST_CALL_TIMEOUT, Arc::clone(&has_request));
    let stream = stream.verified_by(certificate, from);
    let distrusted = stream.distrusted();
    let state = Arc::new(Http1State::default());
    let (on_request, on_response) = (Arc::clone(&state), Arc::clone(&state));
    let services = services.map_request(move |request: Request<Incoming>| {
        has_request.store(true, Ordering::Relaxed);
        on_request.is_used.store(request.version() < Version::HTTP_2, Ordering::Relaxed);
        request
    });
    let services = MapResponse::new(services, move |mut response: Response<S::Body>| {
        if on_response.is_closing.load(Ordering::Relaxed) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    });
    let retired = async {
        stop.run_until_cancelled(distrusted.cancelled()).await;
        if state.is_used.load(Ordering::Relaxed) {
            state.is_closing.store(true, Ordering::Relaxed);
            stop.cancelled().await;
        }
    };
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .max_concurrent_streams(http2_limits::STREAMS)
        .initial_stream_window_size(http2_limits::STREAM_WINDOW_BYTES)
        // No call of these ports stops reading its request, so the window need not grow.
        .initial_connection_window_size(http2_limits::INITIAL_WINDOW_BYTES)
        .max_send_buf_size(http2_limits::SEND_BUFFER_BYTES)
        .max_pending_accept_reset_streams(http2_limits::PENDING_RESETS)
        .max_local_error_reset_streams(http2_limits::ERROR_RESETS)
        .max_header_list_size(MAX_HEAD_BYTES);
    let connection = builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(services));
    let mut connection = pin!(connection);
    let outcome = tokio::select! {
        outcome = &mut connection => outcome,
        () = retired => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = outcome {
        tracing::event!(target: LOG_TARGET, Level::DEBUG, %error, "a connection ended early");
    }
}
