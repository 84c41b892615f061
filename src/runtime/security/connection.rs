//! One connection, with or without TLS. It ends by itself if the client sends no request, or does not read the answers.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_io::ServerStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tonic::transport::server::Connected;

use super::Protocol;
use super::connection_limits::{CloseReason, ConnectionHandle, ConnectionSlot};

/// The number of bytes that must arrive within [`FIRST_BYTES_TIMEOUT`]: the preface of HTTP/2 (RFC 9113, 3.4). An
/// HTTP/1 request with a method, a path, a version and a host is no shorter.
const FIRST_BYTES: u64 = 24;
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the first request. It is long because gRPC clients connect before they have a request.
const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(60);
const FIRST_PAGE_TIMEOUT: Duration = Duration::from_secs(8);
/// Time limit for a client that reads nothing of the sent data.
const READER_TIMEOUT: Duration = Duration::from_secs(120);

/// An accepted connection.
#[derive(Debug)]
pub struct Connection {
    io: ServerStream,
    slot: ConnectionSlot,
    first_request: Option<FirstRequestTimer>,
    received: u64,
    /// The timer that runs while nothing can be sent.
    stalled: Option<Pin<Box<Sleep>>>,
}

/// The time until the first request.
#[derive(Debug)]
struct FirstRequestTimer {
    timer: Pin<Box<Sleep>>,
    first_request_by: Instant,
}

impl Connection {
    pub(super) fn new(io: ServerStream, slot: ConnectionSlot, protocol: Protocol) -> Self {
        let first_request_timeout = match protocol {
            Protocol::Http2 => FIRST_CALL_TIMEOUT,
            Protocol::Http1 => FIRST_PAGE_TIMEOUT,
        };
        let timer = Box::pin(sleep(FIRST_BYTES_TIMEOUT));
        let first_request = FirstRequestTimer { timer, first_request_by: Instant::now() + first_request_timeout };
        Self { io, slot, first_request: Some(first_request), received: 0, stalled: None }
    }

    /// The connection's handle at its listener.
    #[must_use]
    pub fn handle(&self) -> &ConnectionHandle {
        self.slot.handle()
    }

    fn check(&self, context: &mut Context<'_>) -> io::Result<()> {
        match self.handle().poll_ended(context) {
            Poll::Ready(()) => {
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the connection was closed to accept new ones"))
            }
            Poll::Pending => Ok(()),
        }
    }

    /// Called while nothing arrives: ready with an error if the first request is too late.
    fn wait_for_request(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        let Some(first_request) = &mut self.first_request else { return Poll::Pending };
        loop {
            if self.slot.handle().has_asked() {
                self.first_request = None;
                return Poll::Pending;
            }
            ready!(first_request.timer.as_mut().poll(context));
            if self.received < FIRST_BYTES || Instant::now() >= first_request.first_request_by {
                self.slot.handle().end(CloseReason::Silent);
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, "no request arrived in time"));
            }
            first_request.timer = Box::pin(sleep_until(first_request.first_request_by));
        }
    }

    /// Returns `outcome`, or an error if nothing could be written for too long.
    fn limit_stall<T>(&mut self, outcome: Poll<io::Result<T>>, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        if outcome.is_ready() {
            self.stalled = None;
            return outcome;
        }
        let timer = self.stalled.get_or_insert_with(|| Box::pin(sleep(READER_TIMEOUT)));
        ready!(timer.as_mut().poll(context));
        self.handle().end(CloseReason::Stalled);
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the other side did not read for too long")))
    }
}

impl AsyncRead for Connection {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.check(context)?;
        let before = into.filled().len();
        let read = Pin::new(&mut this.io).poll_read(context, into);
        if read.is_ready() {
            this.received = this.received.saturating_add((into.filled().len() - before) as u64);
            return read;
        }
        this.wait_for_request(context).map(Err)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.check(context)?;
        let outcome = Pin::new(&mut this.io).poll_write(context, bytes);
        this.limit_stall(outcome, context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.check(context)?;
        let outcome = Pin::new(&mut this.io).poll_write_vectored(context, slices);
        this.limit_stall(outcome, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.check(context)?;
        let flushed = Pin::new(&mut this.io).poll_flush(context);
        this.limit_stall(flushed, context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.check(context)?;
        let shut = Pin::new(&mut this.io).poll_shutdown(context);
        this.limit_stall(shut, context)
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

    use super::*;
    use crate::security::ConnectionLimits;
    use crate::security::connection_limits::Admission;

    /// An accepted connection, and its other end. The test clock advances only when all tasks wait for it.
    async fn connect(protocol: Protocol) -> (Connection, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("the system takes it");
        let (taken, from) = listener.accept().await.expect("it is there");
        (Connection::new(ServerStream::Left(taken), slot(from), protocol), client)
    }

    fn slot(from: SocketAddr) -> ConnectionSlot {
        let admission = Admission::new("test", ConnectionLimits { max_total: 1, max_per_address: None });
        admission.admit(from).expect("room")
    }

    /// The time until `connection` ends while nothing more arrives.
    async fn borne(connection: &mut Connection) -> Duration {
        let begin = Instant::now();
        let read = tokio::time::timeout(2 * FIRST_CALL_TIMEOUT, connection.read(&mut [0; 64])).await;
        let error = read.expect("not for ever").expect_err("it is given up");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        Duration::from_secs(begin.elapsed().as_secs_f64().round() as u64)
    }

    #[tokio::test(start_paused = true)]
    async fn who_says_little_and_who_asks_nothing_is_given_up() {
        for (protocol, bytes, expected) in [
            (Protocol::Http2, 0, FIRST_BYTES_TIMEOUT),
            (Protocol::Http2, FIRST_BYTES - 1, FIRST_BYTES_TIMEOUT),
            (Protocol::Http2, FIRST_BYTES, FIRST_CALL_TIMEOUT),
            (Protocol::Http1, FIRST_BYTES, FIRST_PAGE_TIMEOUT),
        ] {
            let (mut taken, mut client) = connect(protocol).await;
            let message = vec![0; bytes as usize];
            client.write_all(&message).await.expect("the other side is there");
            taken.read_exact(&mut vec![0; message.len()]).await.expect("it was said");
            assert_eq!(borne(&mut taken).await, expected, "{protocol:?} after {bytes} bytes");
            taken.write_all(b"late").await.expect_err("it has ended");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_has_asked_may_be_silent() {
        let (mut taken, _client) = connect(Protocol::Http2).await;
        taken.handle().asked();
        let silence = tokio::time::timeout(10 * FIRST_CALL_TIMEOUT, taken.read(&mut [0; 64])).await;
        silence.expect_err("nothing comes, and nothing ends it");
    }

    #[tokio::test(start_paused = true)]
    async fn who_takes_nothing_is_given_up() {
        let (mut taken, _client) = connect(Protocol::Http2).await;
        taken.handle().asked();
        // More than the system buffers for a reader.
        let much = vec![0; 64 << 20];
        let begin = Instant::now();
        let written = tokio::time::timeout(2 * READER_TIMEOUT, taken.write_all(&much)).await;
        let error = written.expect("not for ever").expect_err("nobody takes it");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(begin.elapsed() >= READER_TIMEOUT);
    }
}
