//! The waiting rule of an overloaded node, for calls that wait for a turn (`turns.rs`) and for a thread (`fair_queue.rs`).
//!
//! Example: checks with a timeout of 1 s may wait for 800 ms. A burst that takes 700 ms is answered whole. If more checks keep arriving
//! than the node can answer, the oldest has soon waited for 400 ms. From then on the newest goes first, and is answered quickly, while
//! the excess is refused after 800 ms. Quicker refusals would only bring their clients back sooner.
//!
//! Refusing a bulk check or a list after its work has begun wastes that work. So once a line *stands* (has not emptied for long), it
//! admits only as many calls as it has lately served within a short wait (Little's law). A job with 100 workers keeps a line of lists
//! standing too, and loses nothing. So such a line refuses only after its lists have missed their deadlines.
//!
//! Invariant: changes leave a line in their order. A line reads no clock.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use quorate_core::mutant::Mutant;

/// A missed deadline outweighs so many served calls, so misses add up only if over a quarter of the calls are late.
const MISS_WEIGHT: u32 = 3;
/// So many misses in a row show an overload.
const OVERLOAD_MISSES: u32 = 8;
/// An overload ends after this multiple of the target wait without a refusal. A line needs some of that time to fill again.
const OVERLOAD_MEMORY_FACTOR: u32 = 4;

/// How long a call may wait in a [`Line`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// From then on, newer calls go first.
    overtaken_from: Option<Instant>,
    end: Option<Instant>,
}

impl Wait {
    /// For work that is never shed.
    pub(crate) const UNLIMITED: Self = Self { overtaken_from: None, end: None };

    /// The wait for a turn: 80% of the client's `timeout`. Without one, a read has the `default`, and a change no limit.
    pub fn for_turn(arrived: Instant, timeout: Option<Duration>, default: Duration, is_change: bool) -> Self {
        let percent = if Mutant::WaitEndsAtHalf.is_on() { 50 } else { 80 };
        let read = Self::of_read(arrived, timeout.unwrap_or(default) * percent / 100);
        match timeout {
            _ if !is_change => read,
            Some(_) if Mutant::WritesNeverExpire.is_on() => Self::UNLIMITED,
            Some(_) if Mutant::ChangesOvertake.is_on() => read,
            Some(_) => Self { overtaken_from: None, ..read },
            None if Mutant::AllWritesExpire.is_on() => Self { overtaken_from: None, ..read },
            None => Self::UNLIMITED,
        }
    }

    /// A read's wait for a thread. The `deadline` is at 90% of a short timeout, so a new call waits for 80% of that timeout. A call that
    /// has spent most of its time already, as on a zookie, can still get a free thread.
    pub(crate) fn for_thread(now: Instant, deadline: Instant, max_wait: Duration) -> Self {
        Self::of_read(now, max_wait.min(deadline.saturating_duration_since(now) * 8 / 9))
    }

    fn of_read(now: Instant, wait: Duration) -> Self {
        Self { overtaken_from: Some(now + wait / 2), end: Some(now + wait) }
    }

    pub fn end(self) -> Option<Instant> {
        self.end
    }

    fn is_over(self, now: Instant) -> bool {
        self.end.is_some_and(|end| end <= now)
    }
}

/// A call that leaves a [`Line`].
#[derive(Debug)]
pub struct Dequeued<T> {
    pub item: T,
    /// Whether its wait is over, so that it must not begin.
    pub is_late: bool,
}

/// The waiting calls of one client or connection.
pub(crate) struct Line<T> {
    items: VecDeque<(Wait, T)>,
    /// Since when calls have been waiting without a break.
    since: Option<Instant>,
    refused_at: Option<Instant>,
    /// The recent pace: so many calls were served since then.
    served: f64,
    served_since: Option<Instant>,
    /// The weight of recent misses, less the calls served since.
    miss_balance: u32,
    /// The last sign of an overload that began with missed deadlines.
    overloaded_at: Option<Instant>,
}

impl<T> Default for Line<T> {
    fn default() -> Self {
        Self {
            items: VecDeque::new(),
            since: None,
            refused_at: None,
            served: 0.0,
            served_since: None,
            miss_balance: 0,
            overloaded_at: None,
        }
    }
}

impl<T> Line<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(crate) fn push(&mut self, item: T, wait: Wait, now: Instant) {
        if self.items.is_empty() && self.refused_at.is_none() {
            (self.served, self.served_since) = (0.0, Some(now));
        }
        self.items.push_back((wait, item));
        self.since.get_or_insert(now);
    }

    pub(crate) fn pop(&mut self, now: Instant) -> Option<Dequeued<T>> {
        let oldest = self.items.front()?.0;
        let is_overtaken = oldest.overtaken_from.is_some_and(|from| from <= now) && !oldest.is_over(now);
        let is_overtaken = if Mutant::OldestAlwaysFirst.is_on() { false } else { is_overtaken };
        let (wait, item) = if is_overtaken { self.items.pop_back() } else { self.items.pop_front() }?;
        self.since = self.since.filter(|_| !self.items.is_empty());
        Some(Dequeued { item, is_late: wait.is_over(now) })
    }

    /// Whether the line has not emptied for `max_wait`, or has refused a call within that time: one empty moment ends no overload.
    pub(crate) fn stands(&self, now: Instant, max_wait: Duration) -> bool {
        let age = |at: Instant| now.saturating_duration_since(at);
        self.since.is_some_and(|since| age(since) > max_wait) || self.refused_at.is_some_and(|at| age(at) <= max_wait)
    }

    /// Whether a new call may begin. While the line stands, those that wait must be served within `target`, at the recent pace.
    /// For a `target` above `max_wait`, the line must have stood for that long.
    pub(crate) fn admits(&mut self, now: Instant, max_wait: Duration, target: Duration) -> bool {
        if Mutant::StandingLineAdmits.is_on() {
            return true;
        }
        let patience = max_wait.max(target);
        if !self.stands(now, patience) {
            self.refused_at = None;
            return true;
        }
        let age = now.saturating_duration_since(self.served_since.unwrap_or(now));
        let admits = self.items.len() as f64 * age.as_secs_f64() <= self.served * target.as_secs_f64();
        if age > 2 * patience {
            (self.served, self.served_since) = (self.served / 2.0, Some(now - age / 2));
        }
        if !admits {
            self.refused_at = Some(now);
        }
        admits
    }

    /// Like [`Self::admits`], but admits every call until calls have missed their deadlines.
    pub(crate) fn admits_until_missed(&mut self, now: Instant, max_wait: Duration, target: Duration) -> bool {
        let memory = max_wait.max(target) * OVERLOAD_MEMORY_FACTOR;
        if self.overloaded_at.is_none_or(|at| now.saturating_duration_since(at) > memory) {
            self.refused_at = None;
            return true;
        }
        let admits = self.admits(now, max_wait, target);
        if !admits {
            self.overloaded_at = Some(now);
        }
        admits
    }

    pub(crate) fn count_missed(&mut self, now: Instant) {
        self.miss_balance += MISS_WEIGHT;
        if self.miss_balance >= OVERLOAD_MISSES * MISS_WEIGHT {
            (self.miss_balance, self.overloaded_at) = (0, Some(now));
        }
    }

    pub(crate) fn count_served(&mut self) {
        self.served += 1.0;
        self.miss_balance = self.miss_balance.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests;
