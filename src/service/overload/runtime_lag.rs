//! Detects overload of the network threads by their event-loop lag: a timer that fires late means overload.
//!
//! The timer fires when one of the threads polls for events, as it also does for messages. The timer runs only while
//! `has_time` keeps being called.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

const TIMER_INTERVAL: Duration = Duration::from_millis(5);
/// The tolerated delay: far less than a heartbeat may be late, and more than a short burst causes.
const LATE_TIMER: Duration = Duration::from_millis(20);

/// Measures whether the network threads have time.
#[derive(Debug)]
pub(crate) struct RuntimeLag {
    origin: Instant,
    /// When the timer fired last, in microseconds since `origin`.
    last: AtomicU64,
    /// Whether it was late then.
    late: AtomicBool,
    /// Whether `has_time` was called since.
    asked: AtomicBool,
    runs: AtomicBool,
}

impl Default for RuntimeLag {
    fn default() -> Self {
        let last = AtomicU64::new(0);
        let origin = Instant::now();
        Self { origin, last, late: AtomicBool::new(false), asked: AtomicBool::new(false), runs: AtomicBool::new(false) }
    }
}

impl RuntimeLag {
    /// Whether there is time now. Must be called on one of the network threads.
    pub(crate) fn has_time(self: &Arc<Self>) -> bool {
        if !self.asked.load(Ordering::Relaxed) {
            self.asked.store(true, Ordering::Relaxed);
        }
        if !self.runs.load(Ordering::Acquire) && !self.runs.swap(true, Ordering::AcqRel) {
            self.last.store(self.now(), Ordering::Relaxed);
            tokio::spawn(Arc::clone(self).watch());
        }
        !self.late.load(Ordering::Relaxed) && !is_late(self.now().saturating_sub(self.last.load(Ordering::Relaxed)))
    }

    async fn watch(self: Arc<Self>) {
        while self.asked.swap(false, Ordering::Relaxed) {
            let began = self.now();
            tokio::time::sleep(TIMER_INTERVAL).await;
            let now = self.now();
            self.late.store(is_late(now.saturating_sub(began)), Ordering::Relaxed);
            self.last.store(now, Ordering::Relaxed);
        }
        self.runs.store(false, Ordering::Release);
    }

    fn now(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX)
    }
}

/// Whether this is too long between two times that the timer fires.
fn is_late(micros: u64) -> bool {
    Duration::from_micros(micros) > TIMER_INTERVAL + LATE_TIMER
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks until the answer is `expected`; the test's time limit is that of the whole.
    async fn until(time: &Arc<RuntimeLag>, expected: bool) {
        while time.has_time() != expected {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    #[tokio::test]
    async fn a_thread_that_is_held_has_no_time_until_it_is_free_again() {
        let time = Arc::<RuntimeLag>::default();
        assert!(time.has_time());
        // The only thread is busy, which is noticed at once.
        let held = Instant::now();
        while held.elapsed() < TIMER_INTERVAL + LATE_TIMER + Duration::from_millis(5) {
            std::hint::spin_loop();
        }
        assert!(!time.has_time());
        until(&time, true).await;
        // The timer ends when nobody asks; the next call starts another.
        while time.runs.load(Ordering::Acquire) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert!(time.has_time() && time.runs.load(Ordering::Acquire));
    }
}
