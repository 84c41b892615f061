//! The bounded queue of log lines, and the thread that writes them: no other thread blocks when the process that reads
//! the log is slow.
//!
//! Without a reader, the queue fills up. Then further lines are dropped until all earlier ones are written. So the log
//! has one gap instead of many, and a line says how long it is.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::metrics::METRICS;

/// The maximum size of all lines in the queue. A longer line can only be there alone.
const MAX_QUEUE_BYTES: usize = 4 << 20;
/// Time limit for the last lines when the process ends.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Lines on their way to the log.
#[derive(Debug)]
pub(super) struct LineQueue {
    state: Mutex<State>,
    /// Wakes the writer.
    filled: Condvar,
    /// Wakes those who wait until everything is written.
    written: Condvar,
}

#[derive(Debug)]
struct State {
    lines: VecDeque<Box<[u8]>>,
    bytes: usize,
    /// The number of lines dropped since the queue was full. Unless it is 0, the writer has work.
    dropped: u64,
    /// Whether the writer has work that is no longer in the queue.
    is_writing: bool,
}

impl State {
    fn is_busy(&self) -> bool {
        self.is_writing || !self.lines.is_empty()
    }
}

/// The next thing for the writer to do.
enum WriterTask {
    Write(Box<[u8]>),
    /// Report this number of dropped lines.
    Report(u64),
}

impl LineQueue {
    pub(super) const fn new() -> Self {
        let state = State { lines: VecDeque::new(), bytes: 0, dropped: 0, is_writing: false };
        Self { state: Mutex::new(state), filled: Condvar::new(), written: Condvar::new() }
    }

    fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        let is_full = !state.lines.is_empty() && state.bytes + line.len() > MAX_QUEUE_BYTES;
        if is_full || state.dropped > 0 {
            state.dropped += 1;
            METRICS.stderr_lines_lost.inc();
            return;
        }
        state.bytes += line.len();
        state.lines.push_back(line.into());
        self.filled.notify_one();
    }

    /// Writes lines to `log` for as long as the process lives. After a gap, calls `report` with the number of dropped
    /// lines.
    pub(super) fn write_to(&self, mut log: impl Write, report: impl Fn(u64)) {
        loop {
            match self.work() {
                // If the log cannot be written, there is nobody to tell.
                WriterTask::Write(line) => drop(log.write_all(&line)),
                WriterTask::Report(dropped) => report(dropped),
            }
        }
    }

    fn work(&self) -> WriterTask {
        let mut state = self.state.lock();
        loop {
            if let Some(line) = state.lines.pop_front() {
                state.bytes -= line.len();
                state.is_writing = true;
                return WriterTask::Write(line);
            }
            if state.dropped > 0 {
                return WriterTask::Report(std::mem::take(&mut state.dropped));
            }
            state.is_writing = false;
            self.written.notify_all();
            self.filled.wait(&mut state);
        }
    }

    /// Waits until all lines are written, for a bounded time.
    pub(super) fn finish(&self) {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        let mut state = self.state.lock();
        while state.is_busy() {
            if self.written.wait_until(&mut state, deadline).timed_out() {
                return;
            }
        }
    }
}

/// Each call of `write` is one line: `tracing` formats a line before it writes it.
impl Write for &LineQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use super::*;

    /// Takes nothing while the other end of the channel is there.
    struct Reader {
        hindered: mpsc::Receiver<()>,
        read: Arc<Mutex<Vec<u8>>>,
    }

    impl Write for Reader {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            // An error means that the other end has gone.
            let _ = self.hindered.recv();
            self.read.lock().extend(line);
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_blocked_log_has_one_gap_and_reports_the_number_of_dropped_lines() {
        static QUEUE: LineQueue = LineQueue::new();
        const LINES: usize = 20;
        let (hindrance, hindered) = mpsc::channel();
        let read = Arc::new(Mutex::new(Vec::new()));
        let reader = Reader { hindered, read: Arc::clone(&read) };
        let report = |dropped: u64| QUEUE.push(format!("{dropped} dropped\n").as_bytes());
        std::thread::spawn(move || QUEUE.write_to(reader, report));

        let lost = METRICS.stderr_lines_lost.get();
        let line = vec![b'x'; MAX_QUEUE_BYTES / 4];
        for _ in 0..LINES {
            QUEUE.push(&line);
        }
        // The gap lasts, even if the writer has made room.
        QUEUE.push(b"short\n");
        let lost = METRICS.stderr_lines_lost.get() - lost;
        let begin = Instant::now();
        QUEUE.finish();
        assert!(begin.elapsed() < 10 * FLUSH_TIMEOUT && read.lock().is_empty(), "nobody reads");

        // One call may not be enough on a busy machine.
        let finish = || {
            while QUEUE.state.lock().is_busy() {
                QUEUE.finish();
            }
        };
        drop(hindrance);
        finish();
        QUEUE.push(b"and on\n");
        finish();
        let read = read.lock();
        let kept = read.iter().take_while(|byte| **byte == b'x').count();
        // The writer may have taken one line out of the full queue.
        assert!([4, 5].contains(&(kept / line.len())), "{kept} bytes");
        let dropped = LINES + 1 - kept / line.len();
        assert_eq!(String::from_utf8_lossy(&read[kept..]), format!("{dropped} dropped\nand on\n"));
        assert_eq!(lost, dropped as u64);
    }

    #[test]
    fn a_line_that_is_longer_than_the_queue_is_written() {
        static QUEUE: LineQueue = LineQueue::new();
        let line = vec![b'x'; MAX_QUEUE_BYTES + 1];
        QUEUE.push(&line);
        assert!(matches!(QUEUE.work(), WriterTask::Write(taken) if *taken == *line));
    }
}
