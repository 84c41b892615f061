//! A socket with a write buffer, so that answers that are ready together share one system call and one packet.
//!
//! `h2` flushes whenever it is polled, and after each large frame. This socket ignores those flushes: the connection keeps a
//! second handle, and decides when to send.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A buffer of this size is sent before it takes more bytes.
const FULL_BYTES: usize = 16 << 10;

/// Both handles belong to the connection's task, so nobody waits for the lock.
pub(super) struct BufferedSocket<T>(Arc<Mutex<Buffered<T>>>);

struct Buffered<T> {
    socket: T,
    unsent: Vec<u8>,
    /// Whether any bytes were written since the socket was flushed.
    needs_flush: bool,
    ignores_flushes: bool,
}

impl<T: AsyncWrite + Unpin> Buffered<T> {
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let sent = ready!(Pin::new(&mut self.socket).poll_write(context, &self.unsent))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unsent.drain(..sent);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.needs_flush {
            ready!(self.poll_drain(context))?;
            ready!(Pin::new(&mut self.socket).poll_flush(context))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> BufferedSocket<T> {
    /// Returns two handles. Until [`Self::ignore_flushes`], a flush sends the buffer.
    pub(super) fn pair(socket: T) -> (Self, Self) {
        let buffered = Buffered { socket, unsent: Vec::new(), needs_flush: false, ignores_flushes: false };
        let buffered = Arc::new(Mutex::new(buffered));
        (Self(Arc::clone(&buffered)), Self(buffered))
    }

    pub(super) fn ignore_flushes(&self) {
        self.0.lock().ignores_flushes = true;
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.0.lock().needs_flush
    }

    pub(super) fn poll_send(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().poll_send(context)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for BufferedSocket<T> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        Pin::new(&mut buffered.socket).poll_read(context, into)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for BufferedSocket<T> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut buffered = self.0.lock();
        if buffered.unsent.len() >= FULL_BYTES {
            ready!(buffered.poll_drain(context))?;
        }
        let taken = bytes.len().min(FULL_BYTES);
        buffered.unsent.extend_from_slice(&bytes[..taken]);
        buffered.needs_flush = true;
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        if buffered.ignores_flushes { Poll::Ready(Ok(())) } else { buffered.poll_send(context) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        ready!(buffered.poll_send(context))?;
        Pin::new(&mut buffered.socket).poll_shutdown(context)
    }
}
