//! One accepted connection of a node, an edge or a connector, with or without TLS. The connection is closed when it exceeds a time limit, or
//! when its listener evicts it to admit another one.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use crate::certificate::Certificate;
use crate::connection_limits::{CloseReason, ConnectionHandle, ConnectionSlot};
use crate::listener::{AcceptedConnection, HandshakeError, ServerStream};
use crate::timed_stream::{StreamTimeout, TimedStream};

/// The target by which filters of the log know these lines.
const LOG_TARGET: &str = "quorate::security::listener";

/// An accepted connection.
#[derive(Debug)]
pub struct Connection {
    io: TimedStream,
    slot: ConnectionSlot,
}

impl Connection {
    /// Time limit for the first request on a port with only HTTP/1.
    pub const FIRST_PAGE_TIMEOUT: Duration = Duration::from_secs(8);

    /// Makes the handshake at a listener with this certificate. `None` if that fails, or the connection loses its slot
    /// meanwhile.
    pub async fn establish(
        accepted: AcceptedConnection,
        slot: ConnectionSlot,
        first_request_timeout: Duration,
        certificate: Option<Arc<Certificate>>,
    ) -> Option<Self> {
        let from = accepted.peer;
        let outcome = tokio::select! {
            outcome = accepted.establish() => outcome,
            () = poll_fn(|context| slot.handle().poll_ended(context)) => return None,
        };
        let failed = |failure: &HandshakeError| match failure {
            HandshakeError::Failed(error) => {
                tracing::debug!(target: LOG_TARGET, %from, %error, "a TLS handshake failed")
            }
            HandshakeError::TimedOut => tracing::debug!(target: LOG_TARGET, %from, "a TLS handshake took too long"),
        };
        let stream = outcome.inspect_err(failed).ok()?;
        if certificate.as_ref().is_some_and(|certificate| certificate.files().ca.is_some()) {
            slot.handle().prove();
        }
        Some(Self::new(stream, slot, first_request_timeout, certificate))
    }

    fn new(
        io: ServerStream,
        slot: ConnectionSlot,
        first_request_timeout: Duration,
        certificate: Option<Arc<Certificate>>,
    ) -> Self {
        let io = TimedStream::new(io, first_request_timeout, slot.handle().has_asked());
        Self { io: io.verified_by(certificate, slot.handle().from()), slot }
    }

    /// See [`TimedStream::distrusted`].
    pub fn distrusted(&self) -> CancellationToken {
        self.io.distrusted()
    }

    /// The connection's handle at its listener.
    pub fn handle(&self) -> &ConnectionHandle {
        self.slot.handle()
    }

    /// Polls the stream, unless the listener has ended the connection. A time limit ends it at the listener too.
    fn poll_io<T>(
        &mut self,
        context: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut TimedStream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if self.handle().poll_ended(context).is_ready() {
            const MESSAGE: &str = "the connection was closed to accept new ones";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, MESSAGE)));
        }
        let outcome = poll(Pin::new(&mut self.io), context);
        match self.io.timeout() {
            Some(StreamTimeout::Silent) => self.handle().end(CloseReason::Silent),
            Some(StreamTimeout::Stalled) => self.handle().end(CloseReason::Stalled),
            Some(StreamTimeout::Distrusted) => self.handle().end(CloseReason::Distrusted),
            None => {}
        }
        outcome
    }
}

impl AsyncRead for Connection {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_io(context, |io, context| io.poll_read(context, into))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll_io(context, |io, context| io.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll_io(context, |io, context| io.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_io(context, TimedStream::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_io(context, TimedStream::poll_shutdown)
    }
}

impl Connected for Connection {
    type ConnectInfo = ConnectionHandle;

    fn connect_info(&self) -> ConnectionHandle {
        self.handle().clone()
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::Instant;

    use super::*;
    use crate::connection_limits::{ConnectionLimiter, ConnectionLimits};

    /// An accepted connection, and its other end. The test clock advances only when all tasks wait for it.
    async fn connect(timeout: Duration) -> (Connection, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("the system takes it");
        let (taken, from) = listener.accept().await.expect("it is there");
        (Connection::new(ServerStream::Left(taken), slot(from), timeout, None), client)
    }

    fn slot(from: SocketAddr) -> ConnectionSlot {
        let admission = ConnectionLimiter::new("test", ConnectionLimits { max_total: 1, max_per_address: None });
        admission.admit(from).expect("room")
    }

    /// The time until `connection` ends while nothing more arrives.
    async fn borne(connection: &mut Connection) -> Duration {
        let begin = Instant::now();
        let read = tokio::time::timeout(2 * TimedStream::FIRST_CALL_TIMEOUT, connection.read(&mut [0; 64])).await;
        let error = read.expect("not for ever").expect_err("it is given up");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        Duration::from_secs(begin.elapsed().as_secs_f64().round() as u64)
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_without_a_complete_request_is_closed() {
        for (timeout, bytes, expected) in [
            (TimedStream::FIRST_CALL_TIMEOUT, 0, TimedStream::FIRST_BYTES_TIMEOUT),
            (TimedStream::FIRST_CALL_TIMEOUT, TimedStream::FIRST_BYTES - 1, TimedStream::FIRST_BYTES_TIMEOUT),
            (TimedStream::FIRST_CALL_TIMEOUT, TimedStream::FIRST_BYTES, TimedStream::FIRST_CALL_TIMEOUT),
            (Connection::FIRST_PAGE_TIMEOUT, TimedStream::FIRST_BYTES, Connection::FIRST_PAGE_TIMEOUT),
        ] {
            let (mut taken, mut client) = connect(timeout).await;
            let message = vec![0; bytes as usize];
            client.write_all(&message).await.expect("the other side is there");
            taken.read_exact(&mut vec![0; message.len()]).await.expect("it was said");
            assert_eq!(borne(&mut taken).await, expected, "{timeout:?} after {bytes} bytes");
            taken.write_all(b"late").await.expect_err("it has ended");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_may_be_silent_after_its_first_request() {
        let (mut taken, _client) = connect(TimedStream::FIRST_CALL_TIMEOUT).await;
        taken.handle().asked();
        let silence = tokio::time::timeout(10 * TimedStream::FIRST_CALL_TIMEOUT, taken.read(&mut [0; 64])).await;
        silence.expect_err("nothing comes, and nothing ends it");
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_reads_nothing_is_closed() {
        let (mut taken, _client) = connect(TimedStream::FIRST_CALL_TIMEOUT).await;
        taken.handle().asked();
        // More than the system buffers for a reader.
        let much = vec![0; 64 << 20];
        let begin = Instant::now();
        let written = tokio::time::timeout(2 * TimedStream::READER_TIMEOUT, taken.write_all(&much)).await;
        let error = written.expect("not for ever").expect_err("nobody takes it");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(begin.elapsed() >= TimedStream::READER_TIMEOUT);
    }
}
