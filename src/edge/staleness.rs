//! Computes an upper bound on the staleness of an edge's replica, using only the edge's own clock.
//!
//! With each lease, the node sends a log index and an age: the index includes every write that was acknowledged longer
//! ago than that age. The edge knows when it asked for the lease, so once its replica has reached the index, it knows
//! the replica's maximum age. The delay of the response does not matter.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwapOption;

/// The most known indexes that the state has not reached yet. Leases are granted each second.
const MAX_PENDING_BOUNDS: usize = 16;

/// States at `index` or later have everything that was acknowledged before a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FreshnessBound {
    pub(crate) index: u64,
    /// The moment in nanoseconds by [`clock::now`](crate::clock::now); negative if it was before that clock began.
    as_of: i64,
}

impl FreshnessBound {
    /// `age` before `now`.
    pub(crate) fn new(index: u64, now: Duration, age: Duration) -> Self {
        Self { index, as_of: nanos(now).saturating_sub(nanos(age)) }
    }

    pub(crate) fn age(&self, now: Duration) -> Duration {
        Duration::from_nanos(u64::try_from(nanos(now).saturating_sub(self.as_of)).unwrap_or_default())
    }

    /// The moment by the time of day, for the next process.
    pub(crate) fn time(&self, now: Duration) -> SystemTime {
        SystemTime::now().checked_sub(self.age(now)).unwrap_or(SystemTime::UNIX_EPOCH)
    }
}

fn nanos(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

/// The age of the state that answers come from.
#[derive(Debug, Default)]
pub(crate) struct Staleness {
    known: ArcSwapOption<FreshnessBound>,
    /// Indexes that the state has not reached, in order.
    ahead: Mutex<VecDeque<FreshnessBound>>,
}

impl Staleness {
    /// Adds a known index and its moment, while the state is at `reached`.
    pub(crate) fn learn(&self, fresh: FreshnessBound, reached: u64) {
        let mut ahead = self.ahead.lock().unwrap_or_else(PoisonError::into_inner);
        if ahead.len() == MAX_PENDING_BOUNDS {
            // The oldest stay: a state that lags behind reaches them first.
            ahead.pop_back();
        }
        ahead.push_back(fresh);
        self.advance(&mut ahead, reached);
    }

    /// Notes that the state has reached this index.
    pub(crate) fn reach(&self, index: u64) {
        self.advance(&mut self.ahead.lock().unwrap_or_else(PoisonError::into_inner), index);
    }

    fn advance(&self, ahead: &mut VecDeque<FreshnessBound>, reached: u64) {
        let known = self.latest();
        let newest = ahead.iter().filter(|fresh| fresh.index <= reached).chain(&known).max_by_key(|fresh| fresh.as_of);
        if newest != known.as_ref() {
            self.known.store(newest.copied().map(std::sync::Arc::new));
        }
        ahead.retain(|fresh| fresh.index > reached);
    }

    /// The newest moment that the state is known to include.
    pub(crate) fn latest(&self) -> Option<FreshnessBound> {
        self.known.load().as_deref().copied()
    }

    /// The age of the state; `None` if it is unknown.
    pub(crate) fn get(&self, now: Duration) -> Option<Duration> {
        self.latest().map(|fresh| fresh.age(now))
    }

    /// Forgets everything about a state that is discarded.
    pub(crate) fn forget(&self) {
        self.ahead.lock().unwrap_or_else(PoisonError::into_inner).clear();
        self.known.store(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn staleness_follows_the_newest_bound_whose_index_was_reached() {
        let second = Duration::from_secs(1);
        let age = Staleness::default();
        let at = |index, now: u32, lag: u32| FreshnessBound::new(index, second * now, second * lag);
        assert_eq!(age.get(second * 9), None);
        age.learn(at(5, 10, 1), 4);
        age.learn(at(7, 11, 1), 4);
        assert_eq!(age.get(second * 12), None, "it is not there yet");
        age.reach(6);
        assert_eq!(age.get(second * 12), Some(second * 3));
        age.learn(at(6, 5, 0), 6);
        assert_eq!(age.get(second * 12), Some(second * 3), "what comes late takes nothing back");
        age.reach(7);
        assert_eq!(age.get(second * 12), Some(second * 2));
        assert_eq!(at(1, 2, 30).age(second * 3), second * 31, "older than the clock");
        age.forget();
        age.reach(9);
        assert_eq!(age.get(second * 12), None);
    }
}
