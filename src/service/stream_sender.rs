//! The channel behind a streaming response: a bounded queue, with a slot that is reserved for the final error.
//!
//! Invariant: a stream ends without an error only if its writer said that it is complete. If it ends by an error, by
//! its deadline, by a reader that reads nothing or by a panic, the reader gets an error.
//!
//! Each item is charged to the node's [`UnreadMemory`], until the reader asks for the next. While that memory is short, a stream does
//! not read ahead: it makes the next item only when its reader has taken everything.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures::{FutureExt as _, Stream, StreamExt as _};
use parking_lot::Mutex;
use quorate_core::engine::CancelToken;
use quorate_core::model::{Error, ErrorCode};
use quorate_runtime::clock::monotonic;
use quorate_runtime::sharing::{UnreadAnswer, UnreadBytes, UnreadMemory, count_refusal};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::answer_bytes::StreamItem;
use crate::overload::{EvaluationPool, Work};

/// The memory that a stream gets without waiting, if its reader has taken everything.
pub(crate) const FREE_BYTES: usize = 64 << 10;

type Queued<T> = Result<(T, UnreadBytes), Error>;

/// The writing end of a stream, whose reader reads the items or disconnects.
#[derive(Debug)]
pub(crate) struct StreamSender<T> {
    items: mpsc::Sender<Queued<T>>,
    /// The reader's end, from which the items of an evicted stream are dropped.
    queue: Weak<Mutex<mpsc::Receiver<Queued<T>>>>,
    final_error: Option<mpsc::OwnedPermit<Queued<T>>>,
    limits: StreamLimits,
    unread: UnreadAnswer,
    /// The size of the last item; the next will probably be as large.
    last_bytes: AtomicUsize,
    /// The queue of the steps before the first item, and that of later steps.
    pub(crate) first_queue: Work,
    pub(crate) later_queue: Work,
}

/// The reading end of a stream. It ends after the last item, or after an error.
#[derive(Debug)]
pub struct StreamReceiver<T> {
    items: Arc<Mutex<mpsc::Receiver<Queued<T>>>>,
    unread: UnreadAnswer,
    /// The memory of the item that is on its way to the client.
    sending: Option<UnreadBytes>,
}

impl<T> StreamReceiver<T> {
    pub async fn recv(&mut self) -> Option<Result<T, Error>> {
        self.next().await
    }

    /// Whether the writer has ended the stream.
    #[cfg(test)]
    pub(crate) fn is_closed(&self) -> bool {
        self.items.lock().is_closed()
    }
}

impl<T> Stream for StreamReceiver<T> {
    type Item = Result<T, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        this.sending = None;
        let next = ready!(this.items.lock().poll_recv(context));
        this.unread.note_read();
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
    pub(crate) unread: UnreadMemory,
}

/// Why a stream ends before it is complete; `None` when the reader has gone.
pub(crate) type StreamError = Option<Error>;

impl<T: StreamItem> StreamSender<T> {
    /// Creates both ends of a stream to the client of this task, in which at most `ahead` items wait for the reader.
    pub(crate) fn new(ahead: usize, limits: StreamLimits) -> (Self, StreamReceiver<T>) {
        let (items, reader) = mpsc::channel(ahead + 1);
        let final_error = Some(items.clone().try_reserve_owned().expect("a new channel has room"));
        let (reader, unread) = (Arc::new(Mutex::new(reader)), limits.unread.of_call());
        let queue = Arc::downgrade(&reader);
        let receiver = StreamReceiver { items: reader, unread: unread.clone(), sending: None };
        let (last_bytes, first_queue, later_queue) = (AtomicUsize::new(0), Work::Call, Work::Stream);
        (Self { items, queue, final_error, limits, unread, last_bytes, first_queue, later_queue }, receiver)
    }

    /// Waits until there is room for one more item. What is computed after that is as fresh as it can be.
    pub(crate) async fn reserve(&self) -> Result<SendSlot<'_, T>, StreamError> {
        let mut permit = self.reserve_slot().await?;
        if !permit.memory.try_read_ahead(T::EXPECTED_BYTES.max(self.last_bytes.load(Ordering::Relaxed))) {
            self.await_backlog(0).await?;
            permit.is_memory_short = true;
        }
        Ok(permit)
    }

    /// The same for an item whose memory the writer has already.
    pub(crate) async fn reserve_slot(&self) -> Result<SendSlot<'_, T>, StreamError> {
        let slot = match self.items.try_reserve() {
            Ok(slot) => slot,
            Err(_) => self.await_reader(self.items.reserve()).await?.map_err(|_| None)?,
        };
        Ok(self.slot(slot))
    }

    fn slot<'a>(&'a self, slot: mpsc::Permit<'a, Queued<T>>) -> SendSlot<'a, T> {
        SendSlot { slot, memory: self.no_memory(), is_memory_short: false, last_bytes: &self.last_bytes }
    }

    /// A charge of nothing, for what the writer holds before it makes items of that.
    pub(crate) fn no_memory(&self) -> UnreadBytes {
        self.unread.charge(0)
    }

    /// If more than `max_bytes` are unread, waits until the reader has taken everything. The writer must hold no memory.
    pub(crate) async fn await_backlog(&self, max_bytes: usize) -> Result<(), StreamError> {
        if self.unread.bytes() > max_bytes { self.await_reader(self.unread.emptied()).await } else { Ok(()) }
    }

    /// Waits until at least `bytes` are charged. The writer must hold no memory.
    pub(crate) async fn await_memory(&self, bytes: usize) -> Result<UnreadBytes, StreamError> {
        self.await_backlog(0).await?;
        if bytes <= FREE_BYTES {
            return Ok(self.unread.charge(FREE_BYTES));
        }
        // No time limit is needed: each answer ahead is either read or evicted.
        tokio::select! {
            biased;
            memory = self.unread.await_room(bytes) => Ok(memory),
            ended = self.over() => Err(ended),
        }
    }

    /// Waits for `done`, which depends on the reader.
    async fn await_reader<R>(&self, done: impl Future<Output = R>) -> Result<R, StreamError> {
        let StreamLimits { reader_timeout, advice, .. } = self.limits;
        let why = tokio::select! {
            biased;
            done = done => return Ok(done),
            ended = self.over() => return Err(ended),
            // Boxed, so that the futures of all streams stay small.
            () = self.unread.unread_for(reader_timeout).boxed() => format!("nothing was read from it for {reader_timeout:?}"),
            () = self.unread.evicted().boxed() => {
                self.drop_items();
                let who = self.unread.client().over_share();
                format!("it was not being read while this node's memory for unread answers was full, and {who}")
            }
        };
        let message = format!("the stream is incomplete, because {why}; {advice}, and read faster");
        Err(Some(Error::new(ErrorCode::ResourceExhausted, message)))
    }

    fn drop_items(&self) {
        if let Some(queue) = self.queue.upgrade() {
            let mut queue = queue.lock();
            while queue.try_recv().is_ok() {}
        }
    }

    /// Waits for the `memory` of a lookup, but no longer than for a reader.
    pub(crate) async fn pause_until<R>(&self, memory: impl Future<Output = R>) -> Result<R, StreamError> {
        tokio::select! {
            biased;
            waited = timeout(self.limits.reader_timeout, memory) => waited.map_err(|_| Some(self.memory_error())),
            ended = self.over() => Err(ended),
        }
    }

    /// Sends the first item, which is made already.
    pub(crate) fn send_first(&self, item: T) {
        self.slot(self.items.try_reserve().expect("a new stream has a reader, and room")).send(item);
    }

    fn memory_error(&self) -> Error {
        count_refusal(self.unread.client());
        let (who, advice) = (self.unread.client().over_share(), self.limits.advice);
        let message = format!(
            "the stream is incomplete, because this node's memory for lookups is full, and {who}; make fewer long lookups at \
             once, and {advice}"
        );
        Error::new(ErrorCode::ResourceExhausted, message)
    }

    /// Runs the next step of the stream on `pool`, for at most `timeout`, and only as long as there is a reader.
    pub(crate) async fn step<R, W>(&self, pool: &EvaluationPool, timeout: Duration, work: W) -> Result<R, StreamError>
    where
        R: Send + 'static,
        W: FnOnce(&CancelToken) -> Result<R, Error> + Send + 'static,
    {
        let end = monotonic() + timeout;
        let deadline = self.limits.deadline.map_or(end, |deadline| deadline.min(end));
        let queue = if self.last_bytes.load(Ordering::Relaxed) > 0 { self.later_queue } else { self.first_queue };
        self.while_read(pool.resume_evaluation(deadline, queue, work)).await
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
            () = deadline => Some(self.deadline_error()),
            () = self.items.closed() => None,
        }
    }

    /// Ends the stream: complete, or with the reason why it is not.
    pub(crate) fn end(mut self, ended: Result<(), StreamError>) {
        if let (Some(final_error), Err(Some(error))) = (self.final_error.take(), ended) {
            final_error.send(Err(error));
        }
    }

    fn deadline_error(&self) -> Error {
        let message = format!("the stream is incomplete, because its deadline passed; {}", self.limits.advice);
        Error::new(ErrorCode::DeadlineExceeded, message)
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

pub(crate) struct SendSlot<'a, T> {
    slot: mpsc::Permit<'a, Queued<T>>,
    memory: UnreadBytes,
    /// Whether the item should take no more than about [`FREE_BYTES`], if the writer has a choice.
    pub(crate) is_memory_short: bool,
    last_bytes: &'a AtomicUsize,
}

impl<T: StreamItem> SendSlot<'_, T> {
    pub(crate) fn send(mut self, item: T) {
        let bytes = item.bytes();
        self.memory.resize(bytes);
        self.last_bytes.store(bytes, Ordering::Relaxed);
        self.slot.send(Ok((item, self.memory)));
    }
}

#[cfg(test)]
mod tests {
    use quorate_runtime::sharing::Client;
    use tokio::time::sleep;

    use super::*;

    const SHORT: Duration = Duration::from_millis(20);
    const LONG: Duration = Duration::from_secs(20);

    impl StreamItem for usize {
        const EXPECTED_BYTES: usize = 10;

        fn bytes(&self) -> usize {
            10
        }
    }

    fn patient() -> StreamLimits {
        StreamLimits { deadline: None, reader_timeout: LONG, advice: "", unread: UnreadMemory::new(150) }
    }

    async fn stream_in(store: &str, limits: &StreamLimits) -> (StreamSender<usize>, StreamReceiver<usize>) {
        Client::new(store, "app").serve(async { StreamSender::new(50, limits.clone()) }).await
    }

    #[tokio::test(start_paused = true)]
    async fn unread_items_pause_no_stream_that_keeps_up() {
        let limits = patient();
        let (leaked, mut reader) = stream_in("noisy", &limits).await;
        for item in 0..10 {
            leaked.reserve().await.expect("there is memory").send(item);
        }
        assert!(leaked.reserve().now_or_never().is_none(), "it reads ahead no further");
        for (store, is_memory_short) in [("quiet", false), ("noisy", true)] {
            let (other, mut reader) = stream_in(store, &limits).await;
            for item in 0..20 {
                let permit = other.reserve().now_or_never().expect("its reader keeps up").expect("no error");
                assert_eq!(permit.is_memory_short, is_memory_short);
                permit.send(item);
                assert!(reader.recv().await == Some(Ok(item)) && reader.recv().now_or_never().is_none());
            }
        }
        assert_eq!((reader.recv().await, limits.unread.held()), (Some(Ok(0)), 100), "it is being sent");
        drop((leaked, reader));
        assert_eq!(limits.unread.held(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn under_pressure_an_unread_stream_ends_and_frees_its_queue_and_a_slow_one_does_not() {
        let limits = patient();
        let (hung, mut hung_reader) = stream_in("acme", &limits).await;
        let (slow, mut slow_reader) = stream_in("acme", &limits).await;
        for item in 0..5 {
            hung.reserve().await.expect("there is memory").send(item);
            slow.reserve().await.expect("there is memory").send(item);
        }
        let _others = limits.unread.open(Client::new("acme", "app")).charge(200);
        let read_slowly = async {
            for item in 0..5 {
                sleep(Duration::from_secs(2)).await;
                assert_eq!(slow_reader.recv().await, Some(Ok(item)));
            }
            assert!(slow_reader.recv().now_or_never().is_none());
        };
        let (hung_error, slow_error) = tokio::join!(
            hung.reserve().map(Result::err),
            futures::future::join(slow.reserve().map(Result::err), read_slowly).map(|(error, ())| error)
        );
        let error = hung_error.flatten().expect("it is evicted");
        assert!(error.code == ErrorCode::ResourceExhausted && error.message.contains("over its share"), "{error:?}");
        assert_eq!((slow_error, limits.unread.held()), (None, 200));
        hung.end(Err(Some(error.clone())));
        assert_eq!(hung_reader.recv().await, Some(Err(error)));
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
