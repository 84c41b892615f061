//! The listener below every port of a node, an edge and a connector: accepts connections, and makes the TLS handshake in
//! a bounded time. Its callers decide which connections to admit, and log the failures.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use crate::certificate::Certificate;

/// The time limit for a handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The limits for reading the rest from a refused client.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_DRAIN_BYTES: u64 = 64 << 10;
/// The pause after an error of the socket, such as too many open files.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// An established connection, without or with TLS.
pub type ServerStream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// A listening socket, with TLS if there is a certificate.
#[derive(Debug)]
pub struct TlsListener {
    socket: TcpListener,
    certificate: Option<Arc<Certificate>>,
}

pub struct AcceptedConnection {
    /// The address that the connection comes from.
    pub peer: SocketAddr,
    stream: TcpStream,
    acceptor: Option<TlsAcceptor>,
}

/// Why a connection was not established.
#[derive(Debug)]
pub enum HandshakeError {
    /// One side refused the other, or the connection broke.
    Failed(io::Error),
    /// [`HANDSHAKE_TIMEOUT`] has passed.
    TimedOut,
}

impl TlsListener {
    /// Listens on `socket`. Each connection uses the certificate that is in force when it is accepted.
    pub fn new(socket: TcpListener, certificate: Option<Arc<Certificate>>) -> Self {
        Self { socket, certificate }
    }

    pub fn address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// The certificate; `None` without TLS.
    pub fn certificate(&self) -> Option<&Arc<Certificate>> {
        self.certificate.as_ref()
    }

    /// The next connection. Passes each error of the socket to `on_error`, and tries again after a pause.
    pub async fn accept(&self, on_error: impl Fn(&io::Error)) -> AcceptedConnection {
        loop {
            match self.socket.accept().await {
                Ok((stream, peer)) => {
                    // If the system refuses this, only the latency suffers.
                    let _ = stream.set_nodelay(true);
                    let config = self.certificate().map(|certificate| Arc::clone(&certificate.current().server_config));
                    return AcceptedConnection { peer, stream, acceptor: config.map(TlsAcceptor::from) };
                }
                Err(error) => on_error(&error),
            }
            tokio::time::sleep(ACCEPT_BACKOFF).await;
        }
    }
}

impl AsFd for TlsListener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl AcceptedConnection {
    /// Makes the TLS handshake; returns at once if the listener has no certificate.
    pub async fn establish(self) -> Result<ServerStream, HandshakeError> {
        let Some(acceptor) = self.acceptor else { return Ok(Either::Left(self.stream)) };
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(self.stream).into_fallible()).await {
            Ok(Ok(stream)) => Ok(Either::Right(Box::new(stream))),
            Ok(Err((error, stream))) => {
                let _ = tokio::time::timeout(DRAIN_TIMEOUT, drain(stream)).await;
                Err(HandshakeError::Failed(error))
            }
            Err(_) => Err(HandshakeError::TimedOut),
        }
    }
}

/// Lets a refused client read the reason: closing a connection with unread bytes may lose the last bytes sent.
async fn drain(mut stream: TcpStream) -> io::Result<()> {
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(MAX_DRAIN_BYTES), &mut tokio::io::sink()).await?;
    Ok(())
}
