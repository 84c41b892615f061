//! The writer thread of one audit output (a file or a collector): takes the queued lines, writes them together, and
//! notifies the waiting callers.
//!
//! Lines that cannot be written are kept and retried until they can be; for a collector, after pauses that grow or that
//! the collector asks for. Meanwhile the queue fills up to its bound. A `gap` line tells the output how many lines it
//! has missed.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::Backoff;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::LOG_TARGET;
use crate::backlog::{Backlog, BacklogFile};
use crate::collector::Collector;
use crate::error::WriteError;
use crate::file::FileSink;
use crate::line::Gap;
use crate::metrics::OutputMetrics;
use crate::process_event::ProcessEvent;

/// The maximum number of entries that are taken from the queue at once.
const MAX_ENTRIES: usize = 1024;
/// The maximum size of one write. Collectors take messages of 4 MiB.
const MAX_BYTES_PER_WRITE: usize = 1 << 20;
/// How long lines that nobody waits for gather after a write. Waking this thread for each line would cost more than a check.
const GATHER_TIME: Duration = Duration::from_millis(1);
/// The time between two attempts to write the same lines. For a collector it doubles with each failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const COLLECTOR_BACKOFF: Backoff = Backoff::new(RETRY_INTERVAL, Duration::from_secs(8));
/// The longest pause that a collector gets when it asks for one.
const MAX_PAUSE: Duration = Duration::from_secs(3600);
/// The time between two updates of the backlog's file.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two `gap` lines.
const GAP_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two log messages about lost lines.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// An entry in the writer's queue.
pub(crate) enum Entry {
    /// The lines of one call, and the caller to notify, if one waits.
    Lines(Arc<[u8]>, Option<oneshot::Sender<bool>>),
    /// Only wakes the writer, so that it checks [`WriterStatus`].
    Wake,
    /// Notifies the caller when all earlier lines are written.
    Flush(oneshot::Sender<bool>),
}

pub(crate) enum Sink {
    File(FileSink),
    Collector(Box<Collector>),
}

impl Sink {
    /// The name in the log of the process.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::File(_) => "file",
            Self::Collector(_) => "collector",
        }
    }

    async fn write(&mut self, lines: &[u8], reopen: bool) -> Result<(), WriteError> {
        match self {
            Self::File(file) => {
                let reopened = if reopen { file.reopen() } else { Ok(()) };
                let written = reopened.and_then(|()| file.append(lines));
                written.map_err(|error| WriteError::Failed { why: error.to_string(), pause: None })
            }
            Self::Collector(_) if lines.is_empty() => Ok(()),
            Self::Collector(collector) => collector.send(lines).await,
        }
    }

    /// The pause after this many failures in a row. With jitter, so that all senders do not return to a collector at once.
    fn backoff(&self, failures: u32) -> Duration {
        match self {
            Self::File(_) => RETRY_INTERVAL,
            Self::Collector(_) => {
                COLLECTOR_BACKOFF.nth(failures.saturating_sub(1)).mul_f64(rand::random_range(0.8..1.2))
            }
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct WriterStatus {
    output: &'static str,
    metrics: OutputMetrics,
    pub(crate) failing: AtomicBool,
    /// Whether the writer must open the file again.
    pub(crate) reopen: AtomicBool,
    /// The size of the lines that wait.
    pub(crate) waiting_bytes: AtomicUsize,
    /// Their number.
    pub(crate) waiting_lines: AtomicU64,
    /// The calls with denials that got no line, and that no `gap` line has counted yet.
    pub(crate) suppressed: AtomicU64,
    /// The same for lost lines.
    lost: AtomicU64,
    /// Whether the process before was killed, and no `gap` line has said so yet.
    killed: AtomicBool,
    reported_at: Mutex<Option<Instant>>,
    backlog: Mutex<Option<BacklogFile>>,
    /// Ends a backoff, because somebody flushes.
    pub(crate) flush_begun: Notify,
    /// Ends the gathering of lines, because somebody waits for the writer.
    pub(crate) wait_begun: Notify,
}

impl WriterStatus {
    pub(crate) fn new(output: &'static str, metrics: OutputMetrics) -> Self {
        Self { output, metrics, ..Self::default() }
    }

    /// Sets `failing`, and logs only when it changes.
    pub(crate) fn set_failing(&self, failing: bool, why: &str) {
        if self.failing.swap(failing, Ordering::AcqRel) == failing {
            return;
        }
        self.metrics.failing.set(i64::from(failing));
        let output = self.output;
        if failing {
            tracing::error!(target: LOG_TARGET, output = output, %why, "the audit log cannot be written; lines wait in a \
                queue, and are lost once it is full");
        } else {
            tracing::info!(target: LOG_TARGET, output = output, "the audit log can be written again");
        }
    }

    pub(crate) fn count_lost(&self, lines: u64, why: &str) {
        self.lost.fetch_add(lines, Ordering::AcqRel);
        let lines = self.metrics.lost.inc_by(lines) + lines;
        let mut reported_at = self.reported_at.lock();
        if reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            *reported_at = Some(Instant::now());
            tracing::error!(target: LOG_TARGET, output = self.output, lines, "lines of the audit log were lost: {why}");
        }
    }

    /// Takes over what the last process in `directory` has not told this output, and keeps the same for the next one.
    pub(crate) fn keep_backlog_in(&self, directory: &Path) {
        match BacklogFile::open(directory, self.output) {
            Ok((file, left)) => {
                self.lost.fetch_add(left.lost, Ordering::AcqRel);
                self.suppressed.fetch_add(left.suppressed, Ordering::AcqRel);
                self.killed.store(left.is_open, Ordering::Release);
                *self.backlog.lock() = Some(file);
            }
            Err(error) => {
                let (output, directory) = (self.output, directory.display());
                tracing::warn!(target: LOG_TARGET, output = output, folder = %directory, %error, "what a restart loses is not \
                    counted");
            }
        }
    }

    /// Saves what the output has not got yet. The `last` call is that of a process that stops.
    pub(crate) fn save_backlog(&self, last: bool) {
        let mut file = self.backlog.lock();
        let Some(open) = file.as_mut() else { return };
        let backlog = Backlog {
            lost: self.waiting_lines.load(Ordering::Acquire).saturating_add(self.lost.load(Ordering::Acquire)),
            suppressed: self.suppressed.load(Ordering::Acquire),
            is_open: !last || self.killed.load(Ordering::Acquire),
        };
        // After a failure the file still says that its counts are not final.
        drop(open.save(backlog));
        if last {
            *file = None;
        }
    }

    /// Logs that the process ends before the writer has.
    pub(crate) fn log_unfinished(&self) {
        let output = self.output;
        let bytes = self.waiting_bytes.load(Ordering::Acquire);
        let lost_before = self.lost.load(Ordering::Acquire);
        tracing::error!(target: LOG_TARGET, output = output, bytes, lost_before, "the audit log could not be finished; its \
            last lines are lost");
    }
}

pub(crate) struct Writer {
    pub(crate) sink: Sink,
    pub(crate) queue: mpsc::Receiver<Entry>,
    pub(crate) status: Arc<WriterStatus>,
    /// The name of the process in `gap` lines.
    pub(crate) instance: String,
    /// The number of attempts that have failed in a row.
    pub(crate) failures: u32,
}

impl Writer {
    /// Writes until all senders are gone. Blocks its thread while a file does.
    pub(crate) async fn run(mut self) {
        let status = Arc::clone(&self.status);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(BACKLOG_INTERVAL).await;
                status.save_backlog(false);
            }
        });
        let mut entries = Vec::with_capacity(MAX_ENTRIES);
        let mut gap_at = Instant::now() + GAP_INTERVAL;
        loop {
            let taken = tokio::time::timeout_at(gap_at.into(), self.queue.recv_many(&mut entries, MAX_ENTRIES)).await;
            if taken == Ok(0) {
                return;
            }
            let mut lines = Vec::new();
            let mut waiting = Vec::new();
            let mut flushing = Vec::new();
            for entry in entries.drain(..) {
                match entry {
                    Entry::Lines(more, waiter) => {
                        lines.extend_from_slice(&more);
                        waiting.extend(waiter);
                    }
                    Entry::Wake => {}
                    Entry::Flush(waiter) => flushing.push(waiter),
                }
            }
            let is_awaited = !waiting.is_empty();
            let mut is_written = self.write(&lines, &mut waiting).await;
            notify(&mut waiting, is_written);
            if !flushing.is_empty() || Instant::now() >= gap_at {
                is_written &= self.write_gap().await;
                gap_at = Instant::now() + GAP_INTERVAL.max(self.sink.backoff(self.failures));
            }
            notify(&mut flushing, is_written);
            if !is_awaited && !lines.is_empty() && self.queue.len() < MAX_ENTRIES / 8 {
                let _ = tokio::time::timeout(GATHER_TIME, self.status.wait_begun.notified()).await;
            }
        }
    }

    /// Writes lines in parts, and returns whether all were taken. Callers do not wait for a second attempt.
    async fn write(&mut self, mut lines: &[u8], waiting: &mut Vec<oneshot::Sender<bool>>) -> bool {
        let mut is_written = true;
        // A collector that has rejected lines is failing until it takes some, which the next `gap` line tries.
        let mut is_due = !lines.is_empty() || self.status.reopen.load(Ordering::Acquire);
        let mut max_bytes = MAX_BYTES_PER_WRITE;
        while is_due && !(self.queue.is_closed() && self.status.failing.load(Ordering::Acquire)) {
            let (part, rest) = lines.split_at(whole_lines(lines, max_bytes));
            match self.attempt(part).await {
                Ok(()) => {}
                Err(WriteError::Rejected { lines, why }) => {
                    self.status.count_lost(lines, &format!("the collector rejected them: {why}"));
                    is_written = false;
                }
                Err(WriteError::TooLarge) => {
                    max_bytes = part.len() / 2;
                    continue;
                }
                Err(WriteError::Failed { pause, .. }) => {
                    notify(waiting, false);
                    self.back_off(pause).await;
                    continue;
                }
            }
            self.status.waiting_lines.fetch_sub(count_lines(part), Ordering::AcqRel);
            self.status.waiting_bytes.fetch_sub(part.len(), Ordering::AcqRel);
            lines = rest;
            is_due = !rest.is_empty();
        }
        is_written
    }

    /// Waits before the next attempt: for the `pause` that the output has asked for, and at least as usual.
    async fn back_off(&mut self, pause: Option<Duration>) {
        let pause = pause.unwrap_or_default().min(MAX_PAUSE);
        let rest = self.sink.backoff(self.failures).saturating_sub(pause);
        tokio::time::sleep(pause).await;
        // Either way, the time has come.
        let _ = tokio::time::timeout(rest, self.status.flush_begun.notified()).await;
    }

    async fn attempt(&mut self, lines: &[u8]) -> Result<(), WriteError> {
        let written = self.sink.write(lines, self.status.reopen.swap(false, Ordering::AcqRel)).await;
        match &written {
            Ok(()) => {
                self.failures = 0;
                self.status.set_failing(false, "");
            }
            Err(WriteError::TooLarge) => {}
            Err(WriteError::Failed { why, .. } | WriteError::Rejected { why, .. }) => {
                self.failures = self.failures.saturating_add(1);
                self.status.set_failing(true, why);
                // The directory may be restored without the file.
                self.status.reopen.store(matches!(self.sink, Sink::File(_)), Ordering::Release);
            }
        }
        written
    }

    /// Writes how much is missing, if anything is. Returns whether the output knows of all that it has missed.
    async fn write_gap(&mut self) -> bool {
        let lost = self.status.lost.load(Ordering::Acquire);
        let suppressed = self.status.suppressed.load(Ordering::Acquire);
        let killed = self.status.killed.load(Ordering::Acquire);
        // Without a line, this only ends the `failing` that a caller has set who did not wait for the last write.
        let line = if lost == 0 && suppressed == 0 && !killed {
            Vec::new()
        } else {
            Gap { instance: self.instance.clone(), lost, suppressed, killed }.to_bytes()
        };
        match self.attempt(&line).await {
            Ok(()) => {}
            Err(WriteError::Failed { pause: Some(pause), .. }) => {
                self.back_off(Some(pause)).await;
                return false;
            }
            Err(WriteError::Failed { .. } | WriteError::TooLarge | WriteError::Rejected { .. }) => return false,
        }
        self.status.lost.fetch_sub(lost, Ordering::AcqRel);
        self.status.suppressed.fetch_sub(suppressed, Ordering::AcqRel);
        self.status.killed.fetch_and(!killed, Ordering::AcqRel);
        let was_deleted = match &mut self.sink {
            Sink::File(file) => file.take_deletion(),
            Sink::Collector(_) => false,
        };
        if was_deleted {
            let line = ProcessEvent::FileDeleted.to_bytes(&self.instance);
            return self.attempt(&line).await.is_ok();
        }
        true
    }
}

fn notify(waiting: &mut Vec<oneshot::Sender<bool>>, is_written: bool) {
    for waiter in waiting.drain(..) {
        // An error means that the caller no longer waits.
        let _ = waiter.send(is_written);
    }
}

fn count_lines(lines: &[u8]) -> u64 {
    lines.iter().filter(|byte| **byte == b'\n').count() as u64
}

/// The length of the first lines that fit into `max_bytes`, and at least of the first one.
fn whole_lines(lines: &[u8], max_bytes: usize) -> usize {
    let Some((window, rest)) = lines.split_at_checked(max_bytes) else { return lines.len() };
    let is_break = |byte: &u8| *byte == b'\n';
    let last = window.iter().rposition(is_break).or_else(|| Some(max_bytes + rest.iter().position(is_break)?));
    last.map_or(lines.len(), |last| last + 1)
}
