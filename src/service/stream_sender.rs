//! The channel behind a streaming response: a bounded queue, with a slot that is reserved for the final error.
//!
//! Invariant: a stream ends without an error only if its writer said that it is complete. If it ends by an error, by
//! its deadline, by a reader that reads nothing or by a panic, the reader gets an error.
//!
//! Each item counts against the node's memory for unread answers, from before it is made until the reader asks for the next. A
//! stream whose client is over its share of that memory waits, as it does for a slow reader.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt as _};
use quorate_core::model::{Error, ErrorCode};
use quorate_runtime::clock::monotonic;
use quorate_runtime::sharing::{Claim, Client, FairLimit, count_refusal};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout, timeout_at};

use crate::answer_bytes::StreamItem;

/// The first and the longest pause of a stream that waits for memory. Waking all of them for each page that is read would cost more.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// The most memory that a stream waits for, so that it fits into the limit of any node.
const MAX_AWAITED_BYTES: usize = 4 << 20;

type Queued<T> = Result<(T, Claim), Error>;

/// The writing end of a stream, whose reader reads the items or disconnects.
#[derive(Debug)]
pub(crate) struct StreamSender<T> {
    items: mpsc::Sender<Queued<T>>,
    final_error: Option<mpsc::OwnedPermit<Queued<T>>>,
    limits: StreamLimits,
    client: Client,
    /// What the next item will probably take: as much as the last.
    expected_bytes: AtomicUsize,
}

/// The reading end of a stream. It ends after the last item, or after an error.
#[derive(Debug)]
pub struct StreamReceiver<T> {
    items: mpsc::Receiver<Queued<T>>,
    /// The memory of the item that is on its way to the client.
    sending: Option<Claim>,
}

impl<T> StreamReceiver<T> {
    pub async fn recv(&mut self) -> Option<Result<T, Error>> {
        self.next().await
    }

    /// Whether the writer has ended the stream.
    #[cfg(test)]
    pub(crate) fn is_closed(&self) -> bool {
        self.items.is_closed()
    }
}

impl<T> Stream for StreamReceiver<T> {
    type Item = Result<T, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        this.sending = None;
        let next = ready!(this.items.poll_recv(context));
        Poll::Ready(next.map(|next| {
            let (item, memory) = next?;
            this.sending = Some(memory);
            Ok(item)
        }))
    }
}

/// The limits of a stream.
#[derive(Debug, Clone)]
pub(crate) struct StreamLimits {
    /// When it must have ended; `None` if it may continue as long as it is read.
    pub(crate) deadline: Option<Instant>,
    /// A stream whose reader reads nothing for this long ends, since it retains old data.
    pub(crate) reader_timeout: Duration,
    /// What the reader can do after that.
    pub(crate) advice: &'static str,
    /// The node's memory for unread answers.
    pub(crate) unread: FairLimit,
}

/// Why a stream ends before it is complete; `None` when the reader has gone.
pub(crate) type StreamError = Option<Error>;

impl<T: StreamItem> StreamSender<T> {
    /// Creates both ends of a stream to the client of this task, in which at most `ahead` items wait for the reader.
    pub(crate) fn new(ahead: usize, limits: StreamLimits) -> (Self, StreamReceiver<T>) {
        let (items, reader) = mpsc::channel(ahead + 1);
        let final_error = Some(items.clone().try_reserve_owned().expect("a new channel has room"));
        let expected_bytes = AtomicUsize::new(T::EXPECTED_BYTES);
        let sender = Self { items, final_error, limits, client: Client::current(), expected_bytes };
        (sender, StreamReceiver { items: reader, sending: None })
    }

    /// Waits until there is room for one more item. What is computed after that is as fresh as it can be.
    pub(crate) async fn reserve(&self) -> Result<SendPermit<'_, T>, StreamError> {
        let stalled_at = monotonic() + self.limits.reader_timeout;
        let until = self.limits.deadline.map_or(stalled_at, |deadline| deadline.min(stalled_at));
        let mut memory = self.limits.unread.claim_for(self.client.clone());
        let mut pause = FIRST_PAUSE;
        loop {
            let slot = match timeout_at(until.into(), self.items.reserve()).await {
                Ok(Ok(slot)) => slot,
                Ok(Err(_)) => return Err(None),
                Err(_) => return Err(Some(self.timeout_error(until < stalled_at))),
            };
            // Only this slot and that of the final error are taken.
            let keeps_up = self.items.capacity() + 2 == self.items.max_capacity();
            if (T::EXPECTED_BYTES == 0 && keeps_up) || memory.try_grow(self.expected_bytes.load(Ordering::Relaxed)) {
                return Ok(SendPermit { slot, memory, expected_bytes: &self.expected_bytes });
            }
            drop(slot);
            if timeout_at(until.into(), sleep(pause)).await.is_err() {
                return Err(Some(self.memory_error()));
            }
            pause = LONGEST_PAUSE.min(2 * pause);
        }
    }

    /// A claim of nothing, for what the writer holds before it makes items of that.
    pub(crate) fn no_memory(&self) -> Claim {
        self.limits.unread.claim_for(self.client.clone())
    }

    /// Whether the stream's client could claim `bytes` now.
    pub(crate) fn has_memory(&self, bytes: usize) -> bool {
        self.limits.unread.admits(&self.client, bytes)
    }

    /// Waits until `bytes` are claimed. The writer must hold no other claim, or streams could wait for each other.
    pub(crate) async fn await_memory(&self, bytes: usize) -> Result<Claim, StreamError> {
        let (mut memory, mut pause) = (self.no_memory(), FIRST_PAUSE);
        let claim = async {
            while !memory.try_grow(bytes.min(MAX_AWAITED_BYTES)) {
                sleep(pause).await;
                pause = LONGEST_PAUSE.min(2 * pause);
            }
        };
        self.pause_until(claim).await?;
        memory.resize(bytes);
        Ok(memory)
    }

    /// Waits for `memory`, but no longer than for a reader.
    pub(crate) async fn pause_until<R>(&self, memory: impl Future<Output = R>) -> Result<R, StreamError> {
        tokio::select! {
            biased;
            waited = timeout(self.limits.reader_timeout, memory) => waited.map_err(|_| Some(self.memory_error())),
            ended = self.over() => Err(ended),
        }
    }

    /// Sends the first item, which is made already.
    pub(crate) fn send_first(&self, item: T) {
        let slot = self.items.try_reserve().expect("a new stream has a reader, and room");
        let memory = self.limits.unread.claim_for(self.client.clone());
        SendPermit { slot, memory, expected_bytes: &AtomicUsize::default() }.send(item);
    }

    fn memory_error(&self) -> Error {
        count_refusal(&self.client);
        let (who, advice) = (self.client.over_share(), self.limits.advice);
        let message = format!(
            "the stream is incomplete, because this node's memory for lookups or unread answers is full, and {who}; read or cancel \
             the other streams, and {advice}"
        );
        Error::new(ErrorCode::ResourceExhausted, message)
    }

    /// Waits for `work`, but only as long as there is a reader.
    pub(crate) async fn while_read<R>(&self, work: impl Future<Output = Result<R, Error>>) -> Result<R, StreamError> {
        tokio::select! {
            done = work => done.map_err(Some),
            () = self.items.closed() => Err(None),
        }
    }

    /// Returns when the reader has gone or the deadline has passed.
    pub(crate) async fn over(&self) -> StreamError {
        let deadline = async {
            match self.limits.deadline {
                Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = deadline => Some(self.timeout_error(true)),
            () = self.items.closed() => None,
        }
    }

    /// The deadline of a step that may take `timeout`.
    pub(crate) fn step(&self, timeout: Duration) -> Instant {
        let end = monotonic() + timeout;
        self.limits.deadline.map_or(end, |deadline| deadline.min(end))
    }

    /// Ends the stream: complete, or with the reason why it is not.
    pub(crate) fn end(mut self, ended: Result<(), StreamError>) {
        if let (Some(final_error), Err(Some(error))) = (self.final_error.take(), ended) {
            final_error.send(Err(error));
        }
    }

    fn timeout_error(&self, late: bool) -> Error {
        let StreamLimits { reader_timeout, advice, .. } = self.limits;
        if late {
            let message = format!("the stream is incomplete, because its deadline passed; {advice}");
            return Error::new(ErrorCode::DeadlineExceeded, message);
        }
        let message = format!(
            "the stream is incomplete, because nothing was read from it for {reader_timeout:?}; {advice}, and read faster"
        );
        Error::new(ErrorCode::ResourceExhausted, message)
    }
}

impl<T> Drop for StreamSender<T> {
    /// Sends an error if nobody ended the stream: the writer broke off.
    fn drop(&mut self) {
        if let Some(final_error) = self.final_error.take() {
            final_error.send(Err(Error::new(ErrorCode::Internal, "a stream ended before it was complete")));
        }
    }
}

pub(crate) struct SendPermit<'a, T> {
    slot: mpsc::Permit<'a, Queued<T>>,
    memory: Claim,
    expected_bytes: &'a AtomicUsize,
}

impl<T: StreamItem> SendPermit<'_, T> {
    pub(crate) fn send(mut self, item: T) {
        let bytes = item.bytes();
        self.memory.resize(bytes);
        self.expected_bytes.store(bytes.min(MAX_AWAITED_BYTES), Ordering::Relaxed);
        self.slot.send(Ok((item, self.memory)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_millis(20);
    const LONG: Duration = Duration::from_secs(20);

    impl StreamItem for usize {
        const EXPECTED_BYTES: usize = 10;

        fn bytes(&self) -> usize {
            10
        }
    }

    /// An item of a stream of changes.
    impl StreamItem for char {
        const EXPECTED_BYTES: usize = 0;

        fn bytes(&self) -> usize {
            10
        }
    }

    fn patient() -> StreamLimits {
        StreamLimits { deadline: None, reader_timeout: LONG, advice: "", unread: FairLimit::new(100) }
    }

    #[tokio::test(start_paused = true)]
    async fn unread_items_stop_the_streams_of_their_own_client_only() {
        let limits = patient();
        let stream_in =
            |store| Client::new(store, "app").serve(async { StreamSender::<usize>::new(50, limits.clone()) });
        let (leaked, mut reader) = stream_in("noisy").await;
        for item in 0..10 {
            leaked.reserve().await.expect("there is memory").send(item);
        }
        let error = leaked.reserve().await.err().flatten().expect("no memory comes free");
        assert!(error.code == ErrorCode::ResourceExhausted && error.message.contains("over its share"), "{error:?}");
        let (other, _) = &stream_in("quiet").await;
        drop(other.reserve().await.expect("below its share"));

        let changes = Client::new("noisy", "app").serve(async { StreamSender::<char>::new(50, limits.clone()) }).await;
        changes.0.reserve().await.expect("its reader keeps up").send('a');
        assert!(changes.0.reserve().await.is_err(), "its reader is behind");
        drop(changes);

        let read = async {
            sleep(LONG / 2).await;
            assert_eq!((reader.recv().await, limits.unread.held()), (Some(Ok(0)), 100), "it is being sent");
            assert_eq!(reader.recv().await, Some(Ok(1)));
        };
        assert!(tokio::join!(leaked.reserve(), read).0.is_ok());
        drop((leaked, reader));
        assert_eq!(limits.unread.held(), 0);
    }

    /// Writes `items`; the reader only reads when the stream has ended.
    async fn read_late(items: usize, limits: StreamLimits) -> Vec<Result<usize, ErrorCode>> {
        let (sender, mut reader) = StreamSender::new(2, limits);
        let write = async {
            for item in 0..items {
                sender.reserve().await?.send(item);
            }
            Ok(())
        };
        let ended = write.await;
        sender.end(ended);
        let mut read = Vec::new();
        while let Some(item) = reader.recv().await {
            read.push(item.map_err(|error| error.code));
        }
        read
    }

    #[tokio::test]
    async fn only_a_complete_stream_ends_without_an_error() {
        let now = Instant::now();
        let limits = |deadline: Option<Duration>, reader_timeout| StreamLimits {
            deadline: deadline.map(|after| now + after),
            reader_timeout,
            ..patient()
        };
        for (items, limits, last) in [
            (0, limits(None, SHORT), None),
            (2, limits(None, SHORT), None),
            (3, limits(None, SHORT), Some(ErrorCode::ResourceExhausted)),
            (3, limits(Some(LONG), SHORT), Some(ErrorCode::ResourceExhausted)),
            (3, limits(Some(SHORT), LONG), Some(ErrorCode::DeadlineExceeded)),
        ] {
            let mut expected: Vec<_> = (0..items.min(2)).map(Ok).collect();
            expected.extend(last.map(Err));
            assert_eq!(read_late(items, limits).await, expected);
        }
    }

    #[tokio::test]
    async fn a_writer_that_breaks_off_is_an_error() {
        let (sender, mut reader) = StreamSender::<usize>::new(1, patient());
        sender.reserve().await.expect("there is room").send(1);
        drop(sender);
        assert_eq!(reader.recv().await, Some(Ok(1)));
        assert_eq!(reader.recv().await.expect("a last word").expect_err("broke off").code, ErrorCode::Internal);
        assert_eq!(reader.recv().await, None);
    }

    #[tokio::test]
    async fn dropping_the_reader_ends_the_writers_waits() {
        let (sender, reader) = StreamSender::<usize>::new(1, patient());
        drop(reader);
        assert_eq!(sender.reserve().await.err(), Some(None));
        assert_eq!(sender.while_read(std::future::pending::<Result<(), Error>>()).await, Err(None));
        assert_eq!(sender.over().await, None);
    }
}
