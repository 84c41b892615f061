//! The queue in which a client's calls wait for a turn (`turns.rs`) or for a thread (`fair_queue.rs`). It has two rules.
//!
//! **Adaptive LIFO** orders the calls. Example: checks with a timeout of 1 s may wait for 800 ms. A burst that takes 700 ms is answered
//! whole, oldest first. If more checks keep arriving than the node can answer, the oldest has soon waited for 400 ms. From then on the
//! newest goes first, and is answered quickly, while the excess is refused after 800 ms. Quicker refusals would only bring their clients
//! back sooner.
//!
//! **Little's law** admits bulk checks and lists, since refusing these after their decoding would waste that work. Example: a queue has
//! not been empty for a second, so it is *backlogged*. It has lately served 200 calls a second, and calls should wait for 50 ms. So it
//! admits a call only while at most 10 are waiting.
//!
//! Invariant: changes leave a queue in their order. A queue reads no clock.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use quorate_core::mutant::Mutant;

/// A call waits for at most this part of its timeout.
const WAIT_PERCENT: u32 = 80;
/// A call's deadline is at this part of a short timeout, so that the answer still reaches the client: see `src/api/deadline.rs`.
const DEADLINE_PERCENT: u32 = 90;
/// Once the oldest read has used this part of its wait, the newest goes first.
const LIFO_FROM_PERCENT: u32 = 50;
/// The service rate is an average over at most this multiple of the longest wait.
const RATE_WINDOW_FACTOR: u32 = 2;

/// How long a call may wait in a [`WaitQueue`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// From then on, newer calls go first.
    lifo_from: Option<Instant>,
    end: Option<Instant>,
}

impl Wait {
    /// For work that is never shed.
    pub(crate) const UNLIMITED: Self = Self { lifo_from: None, end: None };

    /// The wait for a turn. Without a `timeout` of its client, a read has the `default`, and a change has no limit.
    pub fn for_turn(arrived: Instant, timeout: Option<Duration>, default: Duration, is_change: bool) -> Self {
        let read = Self::of_read(arrived, timeout.unwrap_or(default) * WAIT_PERCENT / 100);
        match timeout {
            _ if !is_change => read,
            Some(_) if Mutant::WritesNeverExpire.is_on() => Self::UNLIMITED,
            Some(_) if Mutant::ChangesOvertake.is_on() => read,
            Some(_) => Self { lifo_from: None, ..read },
            None => Self::UNLIMITED,
        }
    }

    /// A read's wait for a thread: a part of the time that is left. So a call that has spent most of its timeout already, as on a
    /// zookie, can still get a free thread.
    pub(crate) fn for_thread(now: Instant, deadline: Instant, max_wait: Duration) -> Self {
        Self::of_read(now, max_wait.min(deadline.saturating_duration_since(now) * WAIT_PERCENT / DEADLINE_PERCENT))
    }

    fn of_read(now: Instant, wait: Duration) -> Self {
        Self { lifo_from: Some(now + wait * LIFO_FROM_PERCENT / 100), end: Some(now + wait) }
    }

    pub fn end(self) -> Option<Instant> {
        self.end
    }

    fn is_over(self, now: Instant) -> bool {
        self.end.is_some_and(|end| end <= now)
    }
}

/// A call that leaves a [`WaitQueue`].
#[derive(Debug)]
pub struct Dequeued<T> {
    pub item: T,
    /// Whether its wait is over, so that it must not begin.
    pub is_late: bool,
}

/// The waiting calls of one client or connection.
pub(crate) struct WaitQueue<T> {
    items: VecDeque<(Wait, T)>,
    /// Since when calls have been waiting without a break.
    nonempty_since: Option<Instant>,
    refused_at: Option<Instant>,
    /// The service rate: `served` calls have been served since `served_since`.
    served: f64,
    served_since: Option<Instant>,
}

impl<T> Default for WaitQueue<T> {
    fn default() -> Self {
        Self { items: VecDeque::new(), nonempty_since: None, refused_at: None, served: 0.0, served_since: None }
    }
}

impl<T> WaitQueue<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(crate) fn push(&mut self, item: T, wait: Wait, now: Instant) {
        if self.items.is_empty() && self.refused_at.is_none() {
            (self.served, self.served_since) = (0.0, Some(now));
        }
        self.items.push_back((wait, item));
        self.nonempty_since.get_or_insert(now);
    }

    pub(crate) fn pop(&mut self, now: Instant) -> Option<Dequeued<T>> {
        let oldest = self.items.front()?.0;
        let is_lifo = oldest.lifo_from.is_some_and(|from| from <= now) && !oldest.is_over(now);
        let (wait, item) = if is_lifo { self.items.pop_back() } else { self.items.pop_front() }?;
        self.nonempty_since = self.nonempty_since.filter(|_| !self.items.is_empty());
        Some(Dequeued { item, is_late: wait.is_over(now) })
    }

    /// Whether the queue has not emptied for `max_wait`, or has refused a call within that time: one empty moment ends no overload.
    pub(crate) fn is_backlogged(&self, now: Instant, max_wait: Duration) -> bool {
        let age = |at: Instant| now.saturating_duration_since(at);
        self.nonempty_since.is_some_and(|since| age(since) > max_wait)
            || self.refused_at.is_some_and(|at| age(at) <= max_wait)
    }

    /// Whether a new call may begin. A backlogged queue admits a call only if the expected wait, which is the queue's length divided by
    /// its service rate, is at most `target`.
    pub(crate) fn admits(&mut self, now: Instant, max_wait: Duration, target: Duration) -> bool {
        if !self.is_backlogged(now, max_wait) {
            self.refused_at = None;
            return true;
        }
        let age = now.saturating_duration_since(self.served_since.unwrap_or(now));
        let admits = self.items.len() as f64 * age.as_secs_f64() <= self.served * target.as_secs_f64();
        if age > RATE_WINDOW_FACTOR * max_wait {
            // Halving both keeps the rate, and gives newer calls more weight.
            (self.served, self.served_since) = (self.served / 2.0, Some(now - age / 2));
        }
        if !admits {
            self.refused_at = Some(now);
        }
        admits
    }

    pub(crate) fn count_served(&mut self) {
        self.served += 1.0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_backlogged_queue_admits_what_it_has_lately_served() {
        let (mut queue, start) = (WaitQueue::default(), Instant::now());
        let at = |ms: u64| start + Duration::from_millis(ms);
        (0..10).for_each(|_| queue.push((), Wait::UNLIMITED, start));
        assert!(queue.admits(at(900), SECOND, SECOND), "a burst");
        assert!(!queue.admits(at(1_100), SECOND, SECOND));
        (0..12).for_each(|_| queue.count_served());
        assert!(queue.admits(at(1_100), SECOND, SECOND), "ten workers whose calls take a second");
        while queue.pop(at(1_200)).is_some() {}
        assert!(queue.is_backlogged(at(2_000), SECOND), "one empty moment ends no overload");
        assert!(!queue.is_backlogged(at(2_200), SECOND));
    }
}
