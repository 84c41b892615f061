//! Load shedding for the evaluation pool: decides how long the work of a client (a store and API key) may wait for a
//! thread.
//!
//! The queue is fair, so the work of a client below its share leaves it soon. A client whose queue empties now and then has room
//! for bursts: its work may wait for long. A client whose queue does not empty for that long is over its share, and the waiting
//! work only delays the client itself: from then on its work may wait for a tenth of the time, and what waited longer is shed (after
//! CoDel, RFC 8289, as adaptive queue timeouts use it). That lasts until nothing was refused for the time of a burst.
//!
//! Refusing a request costs a good part of answering it, once it was read and decoded. So such a client's requests are refused
//! before they are read, while it has more work waiting than was lately served in half of the allowed time (Little's law).

use std::time::{Duration, Instant};

/// The divisor of the allowed wait while a client is over its share.
const STANDING: u32 = 10;

/// The shortest time that work may wait, if it may wait for `burst` in a burst.
pub(crate) fn shortest_wait(burst: Duration) -> Duration {
    burst / STANDING
}

/// The waiting work of one client.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    waiting: usize,
    /// Since when work has been waiting without a break.
    since: Option<Instant>,
    refused_at: Option<Instant>,
    /// The start of the current period, which lasts for the shortest wait.
    period: Option<Instant>,
    /// The jobs that began in the previous period, and in the current one.
    served: [usize; 2],
}

impl Backlog {
    pub(crate) fn enter(&mut self, now: Instant) {
        self.waiting += 1;
        self.since.get_or_insert(now);
    }

    pub(crate) fn leave(&mut self) {
        self.waiting -= 1;
        self.since = self.since.filter(|_| self.waiting > 0);
    }

    fn is_over_share(&self, now: Instant, burst: Duration) -> bool {
        let age = |at: Instant| now.saturating_duration_since(at);
        self.since.is_some_and(|since| age(since) > burst) || self.refused_at.is_some_and(|at| age(at) <= burst)
    }

    /// How much longer work that has waited since `began` may wait; `None` if it is to be shed.
    pub(crate) fn time_left(&mut self, began: Instant, now: Instant, burst: Duration) -> Option<Duration> {
        let allowed = if self.is_over_share(now, burst) { shortest_wait(burst) } else { burst };
        let left = allowed.checked_sub(now.saturating_duration_since(began));
        if left.is_none() {
            self.refused_at = Some(now);
        }
        left
    }

    /// Counts a job that begins.
    pub(crate) fn serve(&mut self, now: Instant, burst: Duration) {
        self.advance(now, burst);
        self.served[1] += 1;
    }

    /// Whether a new request of the client may be read.
    pub(crate) fn admits(&mut self, now: Instant, burst: Duration) -> bool {
        self.advance(now, burst);
        let admits = !self.is_over_share(now, burst) || self.waiting <= self.served[0].max(self.served[1]) / 2;
        if !admits {
            self.refused_at = Some(now);
        }
        admits
    }

    fn advance(&mut self, now: Instant, burst: Duration) {
        let age = now.saturating_duration_since(*self.period.get_or_insert(now));
        if age >= shortest_wait(burst) {
            self.served = [if age < 2 * shortest_wait(burst) { self.served[1] } else { 0 }, 0];
            self.period = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const BURST: Duration = Duration::from_millis(1_000);

    #[test]
    fn a_burst_may_wait_and_a_queue_that_stands_may_not() {
        let mut backlog = Backlog::default();
        let begin = Instant::now();
        let at = |ms: u64| begin + Duration::from_millis(ms);
        backlog.enter(at(0));
        backlog.enter(at(10));
        assert_eq!(backlog.time_left(at(0), at(900), BURST), Some(BURST / 10), "a burst");
        assert!(backlog.admits(at(900), BURST));
        backlog.leave();
        assert_eq!(backlog.time_left(at(1_100), at(1_180), BURST), Some(BURST / 50), "the queue stands");
        assert_eq!(backlog.time_left(at(1_000), at(1_180), BURST), None);
        backlog.leave();
        assert!(backlog.admits(at(1_200), BURST), "nothing waits");
        assert_eq!(
            backlog.time_left(at(2_000), at(2_000), BURST),
            Some(BURST / 10),
            "one empty moment ends no overload"
        );
        assert_eq!(backlog.time_left(at(2_200), at(2_200), BURST), Some(BURST));
    }

    /// A thread serves one job in each millisecond, and several times as many arrive.
    #[test]
    fn under_constant_overload_the_excess_is_refused_before_it_is_read() {
        for arrivals in [2, 3, 10] {
            let (mut backlog, mut queue) = (Backlog::default(), VecDeque::new());
            let begin = Instant::now();
            for ms in 0..5_000 {
                let now = begin + Duration::from_millis(ms);
                for _ in 0..arrivals {
                    if backlog.admits(now, BURST) {
                        backlog.enter(now);
                        queue.push_back(now);
                    }
                }
                let is_settled = ms > 1_500;
                assert!(!is_settled || !queue.is_empty(), "the thread is idle at {ms} ms");
                while let Some(began) = queue.pop_front() {
                    backlog.leave();
                    assert!(!is_settled || now - began <= BURST / 16, "{:?} at {ms} ms", now - began);
                    if backlog.time_left(began, now, BURST).is_some() {
                        backlog.serve(now, BURST);
                        break;
                    }
                }
            }
        }
    }
}
