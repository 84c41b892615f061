//! The bounded queue of audit lines for one output (a file or a collector), and its behaviour when full.
//!
//! A call whose line matters waits for a slot in the queue and for its line to be written, for a bounded time. Others
//! never wait, and reads may use only half of the queue. Lines that find no slot are lost, counted and reported.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::Kind;
use crate::error::AuditWriteFailed;
use crate::metrics::OutputMetrics;
use crate::writer::{Entry, Sink, Writer, WriterStatus};

/// The maximum number of calls whose lines wait in the queue.
pub(crate) const QUEUE_CALLS: usize = 4096;
/// The maximum number of those that are reads and refused calls.
pub(crate) const QUEUE_CALLS_READS: usize = QUEUE_CALLS / 2;
/// No more lines are taken while this many bytes wait, and no more of reads from half of it.
const QUEUE_BYTES: usize = 128 << 20;
/// Time limit for a call to wait for the writer.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// A reserved slot in the queue.
pub struct QueueSlot(mpsc::OwnedPermit<Entry>);

/// The encoded lines of one call.
pub(crate) struct CallLines {
    pub(crate) kind: Kind,
    pub(crate) count: u64,
    pub(crate) bytes: Arc<[u8]>,
}

/// The queue of an output. Its writer runs until this is dropped.
pub(crate) struct Queue {
    entries: mpsc::Sender<Entry>,
    pub(crate) status: Arc<WriterStatus>,
}

impl Queue {
    /// Starts the writer, on a thread of its own: neither a disk that hangs nor a busy server may hold up the other.
    pub(crate) fn start(sink: Sink, metrics: OutputMetrics, instance: &str) -> io::Result<Self> {
        let (entries, queue) = mpsc::channel(QUEUE_CALLS);
        let status = Arc::new(WriterStatus::new(sink.name(), metrics));
        let writer = Writer { sink, queue, status: Arc::clone(&status), instance: instance.to_owned(), failures: 0 };
        let (started, outcome) = std::sync::mpsc::channel();
        std::thread::Builder::new().name("audit".to_owned()).spawn(move || {
            // Made here, because a runtime must not be dropped within another one.
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    drop(started);
                    runtime.block_on(writer.run());
                }
                Err(error) => drop(started.send(error)),
            }
        })?;
        outcome.recv().map_or(Ok(Self { entries, status }), Err)
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.status.failing.load(Ordering::Acquire)
    }

    /// Reserves a slot; `None` if the queue has none. Fails instead if the line is `required`.
    pub(crate) async fn reserve(&self, required: bool) -> Result<Option<QueueSlot>, AuditWriteFailed> {
        let is_failing = self.is_failing();
        if required && is_failing {
            return Err(AuditWriteFailed);
        }
        let slot = match self.entries.clone().try_reserve_owned() {
            _ if self.status.waiting_bytes.load(Ordering::Acquire) >= QUEUE_BYTES => None,
            Ok(slot) => Some(slot),
            // While the writer is failing, waiting would only make things worse.
            Err(_) if is_failing => None,
            Err(_) => timeout(WRITE_TIMEOUT, self.entries.clone().reserve_owned()).await.ok().and_then(Result::ok),
        };
        match slot {
            None if required => {
                self.status.set_failing(true, "the queue is full");
                Err(AuditWriteFailed)
            }
            slot => Ok(slot.map(QueueSlot)),
        }
    }

    /// Writes lines, and waits until the output has them. If they are `required`, fails when that takes too long or is
    /// impossible; they may still be written later.
    pub(crate) async fn write(
        &self,
        slot: Option<QueueSlot>,
        lines: &CallLines,
        required: bool,
    ) -> Result<(), AuditWriteFailed> {
        let unwritten = if required { Err(AuditWriteFailed) } else { Ok(()) };
        let (waiter, written) = oneshot::channel();
        if !self.put(slot, lines, Some(waiter)) || (!required && self.is_failing()) {
            return unwritten;
        }
        self.status.wait_begun.notify_one();
        match timeout(WRITE_TIMEOUT, written).await {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false) | Err(_)) => unwritten,
            Err(_) => {
                self.status.set_failing(true, "the lines are not accepted in time");
                unwritten
            }
        }
    }

    /// Queues lines without waiting, or counts them as lost. Returns whether they are queued.
    pub(crate) fn put(
        &self,
        slot: Option<QueueSlot>,
        lines: &CallLines,
        waiter: Option<oneshot::Sender<bool>>,
    ) -> bool {
        let waiting = self.status.waiting_bytes.fetch_add(lines.bytes.len(), Ordering::AcqRel);
        self.status.waiting_lines.fetch_add(lines.count, Ordering::AcqRel);
        let is_half_full = waiting >= QUEUE_BYTES / 2 || self.entries.capacity() <= QUEUE_CALLS - QUEUE_CALLS_READS;
        let entry = Entry::Lines(Arc::clone(&lines.bytes), waiter);
        let sent = match slot {
            Some(QueueSlot(slot)) => {
                slot.send(entry);
                true
            }
            None if waiting >= QUEUE_BYTES || (lines.kind != Kind::Change && is_half_full) => false,
            None => self.entries.try_send(entry).is_ok(),
        };
        if !sent {
            self.status.waiting_bytes.fetch_sub(lines.bytes.len(), Ordering::AcqRel);
            self.status.waiting_lines.fetch_sub(lines.count, Ordering::AcqRel);
            self.status.count_lost(lines.count, "they arrive faster than they can be written");
        }
        sent
    }

    /// Opens the file's path again before the next line.
    pub(crate) fn reopen(&self) {
        self.status.reopen.store(true, Ordering::Release);
        match self.entries.try_send(Entry::Wake) {
            // A full queue keeps the writer awake, and without a writer there is nothing to wake.
            Ok(()) | Err(TrySendError::Full(_) | TrySendError::Closed(_)) => {}
        }
    }

    /// Waits until all earlier lines are written, for a bounded time.
    pub(crate) async fn flush(&self) {
        let (waiter, written) = oneshot::channel();
        self.status.flush_begun.notify_waiters();
        let flushed = async {
            self.entries.send(Entry::Flush(waiter)).await.ok()?;
            written.await.ok()
        };
        if timeout(WRITE_TIMEOUT, flushed).await != Ok(Some(true)) {
            self.status.log_unfinished();
        }
    }
}
