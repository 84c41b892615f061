//! Accepts connections: HTTP/1.1 and HTTP/2 on one port, with TLS if there is a certificate. The time for the handshake
//! and for the head of a request is limited, and so is the number of connections.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::BoxError;
use axum::body::{Bytes, HttpBody};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use quorate_gate::authzen::PublicAddress;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::Service;

use super::tls::Certificate;

/// The most connections at a time. More wait in the system's queue.
const CONNECTIONS: usize = 10_000;
const HANDSHAKE: Duration = Duration::from_secs(5);
const HEAD: Duration = Duration::from_secs(10);
/// The pause after an error of the listener, such as too many open files.
const PAUSE: Duration = Duration::from_millis(100);
/// The time limit for requests in progress when the edge stops.
const LAST_ANSWERS: Duration = Duration::from_secs(5);

/// What answers the requests of a port.
pub trait HttpService:
    Service<Request<Incoming>, Response = Response<Self::Body>, Error = Infallible, Future: Send + 'static>
    + Clone
    + Send
    + 'static
{
    /// The body of its responses.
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

/// An open port.
pub struct EdgeListener {
    listener: TcpListener,
    tls: Option<Arc<Certificate>>,
    advertised: Option<PublicAddress>,
}

impl EdgeListener {
    /// Opens a port. Without TLS, only loopback addresses are allowed, unless `plaintext` is set.
    pub async fn open(at: SocketAddr, tls: Option<Arc<Certificate>>, plaintext: bool) -> io::Result<Self> {
        if tls.is_none() && !plaintext && !at.ip().is_loopback() {
            const MESSAGE: &str = "others on the network could read keys and answers; give the edge a certificate";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, MESSAGE));
        }
        Ok(Self { listener: TcpListener::bind(at).await?, tls, advertised: None })
    }

    /// Where clients reach the port, if not at the address that it listens on.
    #[must_use]
    pub fn advertise(self, address: PublicAddress) -> Self {
        Self { advertised: Some(address), ..self }
    }

    /// Where clients reach the port; `None` if it listens on all addresses of the machine, and nobody says which counts.
    pub(super) fn public_address(&self) -> Option<PublicAddress> {
        let listening = || PublicAddress::of_listener(self.address().ok()?, self.tls.is_some());
        self.advertised.clone().or_else(listening)
    }

    /// The address of the port.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until `stop`, and then finishes the requests in progress.
    pub async fn serve(self, services: impl HttpService, stop: CancellationToken) {
        self.serve_peers(move |_| services.clone(), stop).await;
    }

    /// The same with services that know the address which their connection comes from.
    pub(super) async fn serve_peers<S: HttpService>(self, services: impl Fn(SocketAddr) -> S, stop: CancellationToken) {
        let places = Arc::new(Semaphore::new(CONNECTIONS));
        let open = TaskTracker::new();
        loop {
            let accept = async {
                let place = Arc::clone(&places).acquire_owned().await;
                (place.expect("nobody closes it"), self.listener.accept().await)
            };
            let (place, connection) = tokio::select! {
                accepted = accept => accepted,
                () = stop.cancelled() => break,
            };
            let (connection, peer) = match connection {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            let tls = self.tls.as_deref().map(Certificate::acceptor);
            let services = services(peer);
            let stop = stop.clone();
            open.spawn(async move {
                one(connection, tls, services, stop).await;
                drop(place);
            });
        }
        open.close();
        let _ = tokio::time::timeout(LAST_ANSWERS, open.wait()).await;
    }
}

async fn one(connection: TcpStream, tls: Option<TlsAcceptor>, services: impl HttpService, stop: CancellationToken) {
    // If the system refuses this, only the latency suffers.
    let _ = connection.set_nodelay(true);
    let Some(tls) = tls else { return answer(connection, services, stop).await };
    match tokio::time::timeout(HANDSHAKE, tls.accept(connection)).await {
        Ok(Ok(connection)) => answer(connection, services, stop).await,
        Ok(Err(error)) => tracing::debug!(%error, "a TLS handshake failed"),
        Err(_) => tracing::debug!("a TLS handshake took too long"),
    }
}

async fn answer(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    services: impl HttpService,
    stop: CancellationToken,
) {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD);
    let http2 = &mut builder.http2();
    http2.timer(TokioTimer::new()).keep_alive_interval(HEAD).keep_alive_timeout(HEAD).max_header_list_size(64 << 10);
    let served = builder.serve_connection(TokioIo::new(connection), TowerToHyperService::new(services));
    let mut served = pin!(served);
    let ended = tokio::select! {
        ended = &mut served => ended,
        () = stop.cancelled() => {
            served.as_mut().graceful_shutdown();
            served.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended early");
    }
}
