//! Serves HTTP/1.1 and HTTP/2 on one port, for edges and connectors. Connections, headers, and the time of silent and
//! stalled clients have the limits of a node's ports.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::TryFutureExt;
use http::header::CONNECTION;
use http::{HeaderMap, HeaderValue, Request, Response, Version};
use http_body_util::BodyExt;
use hyper::body::{Body as HttpBody, Bytes, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use quorate_core::model::limits;
use tokio::net::TcpListener;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::{Service, ServiceExt as _};
use tracing::Level;

use crate::certificate::Certificate;
use crate::connection::Connection;
use crate::connection_limits::{ConnectionLimiter, ConnectionLimits, ConnectionOwner, MAX_UNAUTHENTICATED_CALLS};
use crate::listener::TlsListener;
use crate::public_address::PublicAddress;
use crate::timed_stream::TimedStream;
use crate::{BoxError, http2_limits, open_files};

/// The name by which filters of the log know this module.
const LOG_TARGET: &str = "quorate_edge::server::listener";

const CONNECTIONS: ConnectionLimits = ConnectionLimits { max_total: 10_000, max_per_address: None };
/// A port accepts this many even if descriptors are scarce, so that probes reach it while clients fill another port.
const MIN_CONNECTIONS: usize = 4;
/// While descriptors are scarce: the time between two looks at them, and between two warnings.
const DESCRIPTOR_POLL: Duration = Duration::from_millis(50);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// While descriptors are scarce: the time that a client has to authenticate before its connection is closed for a new one.
const AUTHENTICATION_GRACE: Duration = Duration::from_secs(1);
/// The time in which the task of such a connection usually closes its descriptor.
const CLOSING_TIME: Duration = Duration::from_millis(1);
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of headers in a request of HTTP/1.1, at nodes too. Each contextual relationship is one.
pub const HTTP1_HEADERS: usize = 5 * limits::CONTEXTUAL_RELATIONSHIPS + 100;
/// The time between two pings of HTTP/2, and the time limit for each.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// The time limit for requests in progress after a stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The name of the key in a request, if that key is known. The connection of the request then counts for this key.
pub type OwnerLookup = Arc<dyn Fn(&HeaderMap) -> Option<Arc<str>> + Send + Sync>;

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

    /// The certificate; `None` without TLS.
    pub fn certificate(&self) -> Option<&Certificate> {
        self.listener.certificate().map(Arc::as_ref)
    }

    /// Serves until `stop`, and then finishes the requests in progress.
    pub async fn serve(self, services: impl HttpService, stop: CancellationToken) {
        let anybody: OwnerLookup = Arc::new(|_: &HeaderMap| Some("anybody".into()));
        self.serve_peers(move |_| services.clone(), anybody, stop).await;
    }

    /// Like [`Self::serve`], with services that know the address which their connection comes from. At a full port,
    /// the connections without an owner yield first.
    pub async fn serve_peers<S: HttpService>(
        self,
        services: impl Fn(SocketAddr) -> S,
        owners: OwnerLookup,
        stop: CancellationToken,
    ) {
        let limiter = ConnectionLimiter::new("http", CONNECTIONS);
        let connections = TaskTracker::new();
        let mut warned_at = None;
        loop {
            let accept = async {
                self.wait_for_descriptor(&limiter, &connections, &mut warned_at).await;
                self.listener.accept(log_accept_error).await
            };
            let accepted = tokio::select! {
                accepted = accept => accepted,
                () = stop.cancelled() => break,
            };
            // Without a slot, the connection is dropped and so closed.
            let Some(slot) = limiter.admit(accepted.peer) else { continue };
            let certificate = self.listener.certificate().cloned();
            let (services, owners, stop) = (services(accepted.peer), Arc::clone(&owners), stop.clone());
            connections.spawn(async move {
                // hyper's own time limits begin only once the first bytes have shown the version of HTTP.
                let established =
                    Connection::establish(accepted, slot, TimedStream::FIRST_CALL_TIMEOUT, certificate).await;
                if let Some(stream) = established {
                    serve_connection(stream, services, owners, stop).await;
                }
            });
        }
        connections.close();
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, connections.wait()).await;
    }

    /// Returns once one more connection leaves the process the descriptors for its own calls.
    async fn wait_for_descriptor(
        &self,
        limiter: &ConnectionLimiter,
        connections: &TaskTracker,
        warned_at: &mut Option<Instant>,
    ) {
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
            let is_closing = limiter.make_room_after(AUTHENTICATION_GRACE);
            tokio::time::sleep(if is_closing { CLOSING_TIME } else { DESCRIPTOR_POLL }).await;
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
    stream: Connection,
    services: S,
    owners: OwnerLookup,
    stop: CancellationToken,
) {
    let handle = stream.handle().clone();
    let distrusted = stream.distrusted();
    let state = Arc::new(Http1State::default());
    let on_request = Arc::clone(&state);
    let service = service_fn(move |request: Request<Incoming>| {
        handle.asked();
        // Before the call is counted, because many may come at once over a new connection.
        handle.prove_as(|| Some(ConnectionOwner { key: owners(request.headers())?, is_administration: false }));
        let call = handle.open_call(MAX_UNAUTHENTICATED_CALLS);
        on_request.is_used.store(request.version() < Version::HTTP_2, Ordering::Relaxed);
        let on_response = Arc::clone(&on_request);
        TryFutureExt::map_ok(services.clone().oneshot(request), move |mut response: Response<S::Body>| {
            if on_response.is_closing.load(Ordering::Relaxed) {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            // The call is open until its body is dropped. Unlike `map_frame`, `map_err` keeps the body's length.
            let keep_open = move |error: <S::Body as HttpBody>::Error| {
                let _call = &call;
                error
            };
            response.map(|body| BodyExt::map_err(body, keep_open))
        })
    });
    let retired = async {
        stop.run_until_cancelled(distrusted.cancelled()).await;
        if state.is_used.load(Ordering::Relaxed) {
            state.is_closing.store(true, Ordering::Relaxed);
            stop.cancelled().await;
        }
    };
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(limits::REQUEST_HEADER_BYTES)
        .max_headers(HTTP1_HEADERS);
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
        .max_header_list_size(limits::REQUEST_HEADER_BYTES as u32);
    let connection = builder.serve_connection(TokioIo::new(stream), service);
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
