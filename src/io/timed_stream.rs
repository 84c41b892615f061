//! The time limits of an accepted connection, on every port of a node, an edge and a connector: it fails if the client sends no
//! request, does not read the answers, or has a certificate that no longer verifies.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::certificate::Certificate;
use crate::certificate_check::handshake_time;
use crate::listener::ServerStream;
use crate::peer_verification::PeerCertificate;

/// Which time limit has ended a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamTimeout {
    /// The client sent no request in time.
    Silent,
    /// The client did not read the sent data for too long.
    Stalled,
    /// The client's certificate no longer verifies, and the grace period is over.
    Distrusted,
}

#[derive(Debug)]
pub struct TimedStream {
    io: ServerStream,
    first_request: Option<FirstRequestTimer>,
    received: u64,
    /// The timer that runs while nothing can be sent.
    stalled: Option<Pin<Box<Sleep>>>,
    timeout: Option<StreamTimeout>,
    distrusted: CancellationToken,
    /// With mTLS, the task that ends when the connection must be closed.
    verification: Option<AbortOnDropHandle<()>>,
}

/// The time until the first request.
#[derive(Debug)]
struct FirstRequestTimer {
    timer: Pin<Box<Sleep>>,
    deadline: Instant,
    has_arrived: Arc<AtomicBool>,
}

impl TimedStream {
    /// The number of bytes that must arrive within [`Self::FIRST_BYTES_TIMEOUT`]: the preface of HTTP/2 (RFC 9113, 3.4). An
    /// HTTP/1 request with a method, a path, a version and a host is no shorter.
    pub const FIRST_BYTES: u64 = 24;
    /// Time limit for the first bytes.
    pub const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(5);
    /// Time limit for the first request on a port with HTTP/2. It is long because gRPC clients connect before they have one.
    pub const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(60);
    /// Time limit for a client that reads nothing of the sent data.
    pub const READER_TIMEOUT: Duration = Duration::from_secs(120);

    /// Limits a new connection. Its server must set `has_request` when a request arrives, within `first_request_timeout`.
    pub fn new(io: ServerStream, first_request_timeout: Duration, has_request: Arc<AtomicBool>) -> Self {
        let timer = Box::pin(sleep(Self::FIRST_BYTES_TIMEOUT));
        let deadline = Instant::now() + first_request_timeout;
        let first_request = Some(FirstRequestTimer { timer, deadline, has_arrived: has_request });
        Self {
            io,
            first_request,
            received: 0,
            stalled: None,
            timeout: None,
            distrusted: CancellationToken::new(),
            verification: None,
        }
    }

    /// Keeps verifying the client's certificate, if it has presented one, against the CAs of `listener`.
    pub fn verified_by(mut self, listener: Option<Arc<Certificate>>, from: SocketAddr) -> Self {
        if let (ServerStream::Right(tls), Some(listener)) = (&self.io, listener)
            && let Some(chain) = tls.get_ref().1.peer_certificates()
        {
            let peer = PeerCertificate { chain: chain.to_vec(), verified_at: handshake_time() };
            self.verification =
                Some(AbortOnDropHandle::new(tokio::spawn(peer.watch(listener, from, self.distrusted()))));
        }
        self
    }

    /// Cancelled when the client's certificate no longer verifies. The server should then ask the client to reconnect.
    pub fn distrusted(&self) -> CancellationToken {
        self.distrusted.clone()
    }

    /// Fails from the end of the grace period on, at which the task of `context` is woken.
    fn require_trust(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if self.verification.take_if(|task| Pin::new(task).poll(context).is_ready()).is_some() {
            self.timeout = Some(StreamTimeout::Distrusted);
        }
        if self.timeout == Some(StreamTimeout::Distrusted) {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the client's certificate no longer verifies",
            ));
        }
        Ok(())
    }

    /// The time limit that has failed a read or a write, if any has.
    pub fn timeout(&self) -> Option<StreamTimeout> {
        self.timeout
    }

    /// Called while nothing arrives: ready with an error if the first request is too late.
    fn wait_for_request(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        let Some(first_request) = &mut self.first_request else { return Poll::Pending };
        loop {
            if first_request.has_arrived.load(Ordering::Relaxed) {
                self.first_request = None;
                return Poll::Pending;
            }
            ready!(first_request.timer.as_mut().poll(context));
            if self.received < Self::FIRST_BYTES || Instant::now() >= first_request.deadline {
                self.timeout = Some(StreamTimeout::Silent);
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, "no request arrived in time"));
            }
            first_request.timer = Box::pin(sleep_until(first_request.deadline));
        }
    }

    /// Returns `outcome`, or an error if nothing could be written for too long.
    fn limit_stall<T>(&mut self, outcome: Poll<io::Result<T>>, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        if outcome.is_ready() {
            self.stalled = None;
            return outcome;
        }
        let timer = self.stalled.get_or_insert_with(|| Box::pin(sleep(Self::READER_TIMEOUT)));
        ready!(timer.as_mut().poll(context));
        self.timeout = Some(StreamTimeout::Stalled);
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the other side did not read for too long")))
    }
}

impl AsyncRead for TimedStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.require_trust(context)?;
        let before = into.filled().len();
        let read = Pin::new(&mut this.io).poll_read(context, into);
        if read.is_ready() {
            this.received = this.received.saturating_add((into.filled().len() - before) as u64);
            return read;
        }
        this.wait_for_request(context).map(Err)
    }
}

impl AsyncWrite for TimedStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.require_trust(context)?;
        let outcome = Pin::new(&mut this.io).poll_write(context, bytes);
        this.limit_stall(outcome, context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.require_trust(context)?;
        let outcome = Pin::new(&mut this.io).poll_write_vectored(context, slices);
        this.limit_stall(outcome, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let flushed = Pin::new(&mut this.io).poll_flush(context);
        this.limit_stall(flushed, context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let shut = Pin::new(&mut this.io).poll_shutdown(context);
        this.limit_stall(shut, context)
    }
}
