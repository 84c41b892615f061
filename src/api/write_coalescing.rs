//! Lets the answers to concurrent calls on one connection share a write.
//!
//! A task that has an answer wakes the task of the connection, which the runtime then runs before all others. So each
//! answer would get a system call and a packet of its own, which cost more than a check does. Here the connection lets
//! the tasks that are ready run first, as gRPC for Go does. It waits for nothing else, and a client that makes one call
//! at a time is answered at once.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use crate::authority::AuthorityRewriter;

/// A write of this many bytes is worth its system call.
const FULL_BYTES: usize = 4 << 10;
/// For at most so many writes, a burst of requests shows that a client makes concurrent calls.
const MAX_CONCURRENCY: usize = 16;

/// A connection of a client that coalesces its writes.
#[derive(Debug)]
pub(crate) struct CoalescingConnection<T> {
    connection: AuthorityRewriter<T>,
    /// An estimate of the open calls: the most requests between two writes, less one for each write since.
    concurrency: usize,
    /// Whether other tasks have had their turn before the next write.
    has_yielded: bool,
}

impl<T> CoalescingConnection<T> {
    pub(crate) fn new(connection: AuthorityRewriter<T>) -> Self {
        Self { connection, concurrency: 0, has_yielded: false }
    }

    /// Ready when `bytes` are to be written; pending at most once for each write.
    fn poll_turn(&mut self, context: &mut Context<'_>, bytes: usize) -> Poll<()> {
        if std::mem::take(&mut self.has_yielded) {
            return Poll::Ready(());
        }
        let arrived = self.connection.take_requests().min(MAX_CONCURRENCY);
        self.concurrency = arrived.max(self.concurrency.saturating_sub(1));
        if self.concurrency < 2 || bytes >= FULL_BYTES {
            return Poll::Ready(());
        }
        self.has_yielded = true;
        // The first poll has the runtime wake this task once the others have run, also if the future is gone by then.
        pin!(tokio::task::yield_now()).poll(context)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for CoalescingConnection<T> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().connection).poll_read(context, into)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for CoalescingConnection<T> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_turn(context, bytes.len()));
        Pin::new(&mut this.connection).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_turn(context, slices.iter().map(|slice| slice.len()).sum()));
        Pin::new(&mut this.connection).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().connection).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().connection).poll_shutdown(context)
    }
}

impl<T: Connected> Connected for CoalescingConnection<T> {
    type ConnectInfo = T::ConnectInfo;

    fn connect_info(&self) -> T::ConnectInfo {
        self.connection.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    use super::*;

    /// A connection that has read the beginnings of so many requests, and its other end.
    async fn after_requests(count: usize) -> (CoalescingConnection<DuplexStream>, DuplexStream) {
        const EMPTY_HEADERS: [u8; 9] = [0, 0, 0, 1, 4, 0, 0, 0, 1];
        let (near, mut far) = tokio::io::duplex(1 << 16);
        let mut sent = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".as_slice(), &EMPTY_HEADERS.repeat(count)].concat();
        far.write_all(&sent).await.expect("room");
        let mut connection = CoalescingConnection::new(AuthorityRewriter::new(near));
        connection.read_exact(&mut sent).await.expect("it was sent");
        (connection, far)
    }

    #[tokio::test]
    async fn a_single_call_and_a_large_answer_do_not_wait() {
        for (requests, bytes) in [(1, 100), (8, FULL_BYTES)] {
            let (mut connection, _far) = after_requests(requests).await;
            assert!(connection.write(&vec![0; bytes]).now_or_never().is_some(), "{requests}");
        }
    }

    #[tokio::test]
    async fn after_a_burst_other_tasks_run_before_a_write_until_the_burst_is_forgotten() {
        let (mut connection, _far) = after_requests(3).await;
        let writing = tokio::spawn(async move {
            let mut ran_first = Vec::new();
            for _ in 0..4 {
                let other = tokio::spawn(async {});
                connection.write_all(b"answer").await.expect("room");
                ran_first.push(other.is_finished());
            }
            ran_first
        });
        assert_eq!(writing.await.expect("it is woken"), [true, true, false, false]);
    }
}
