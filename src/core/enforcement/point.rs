//! Decides whether an enforcement point (a process, such as an edge, that answers checks from its own copy of the data)
//! may answer. Tracks the point's lease, and the log indexes that running checks read, so that the point *confirms* an
//! index to the cluster only when no check uses older data. An *evicted* point has lost its registration, and allows
//! nothing.
//!
//! A check takes a [`CheckGuard`] when it begins, reads the newest view (a snapshot of the data), and calls
//! `may_answer` right before it returns "allowed". That takes some atomic operations; only renewals and new states take
//! a lock.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::mutant::Mutant;
use arc_swap::ArcSwap;

#[cfg(test)]
pub(super) mod image;

/// The most renewals that can await an answer. Answers to older ones are ignored.
const MAX_PENDING_RENEWALS: usize = 8;

/// Decides when an enforcement point may answer. Each process has one, from its start on.
///
/// Each `now` is the time since some fixed moment before the first call, by a clock that also runs while the machine
/// sleeps.
#[derive(Debug)]
pub struct EnforcementPoint {
    /// When the lease ends, in nanoseconds; 0 where there is none.
    lease_end: AtomicU64,
    /// No answer may be from a state before this index.
    from: AtomicU64,
    /// The index of `view`. After taking a view, a check compares the view's index with this one, in case the view was just
    /// replaced.
    newest: AtomicU64,
    view: ArcSwap<StateReaders>,
    rest: Mutex<RenewalState>,
}

/// The state at an index, and how many checks read it.
#[derive(Debug, Default)]
struct StateReaders {
    index: u64,
    running: AtomicUsize,
}

#[derive(Debug, Default)]
struct RenewalState {
    lease: Duration,
    /// Renewals that were sent, each with its time.
    renewals: VecDeque<(u64, Duration)>,
    /// The number of the last renewal.
    last: u64,
    /// Views that were replaced, on which checks may still run.
    older: Vec<Arc<StateReaders>>,
}

/// A running check. As long as the guard lives, the point confirms no index above the guard's.
#[derive(Debug)]
pub struct CheckGuard {
    view: Arc<StateReaders>,
}

impl CheckGuard {
    /// The check may read the state at this index, and any later one.
    pub fn index(&self) -> u64 {
        self.view.index
    }
}

impl Drop for CheckGuard {
    fn drop(&mut self) {
        self.view.running.fetch_sub(1, SeqCst);
    }
}

impl Default for EnforcementPoint {
    fn default() -> Self {
        Self::new()
    }
}

impl EnforcementPoint {
    /// Creates a point without a state. It has no lease, whatever a copy on a disk says.
    pub fn new() -> Self {
        let lease_end = if Mutant::LeaseBeforeStart.is_on() { u64::MAX } else { 0 };
        Self {
            lease_end: AtomicU64::new(lease_end),
            from: AtomicU64::new(0),
            newest: AtomicU64::new(0),
            view: ArcSwap::default(),
            rest: Mutex::default(),
        }
    }

    /// Records that the entry at `registered_at` registered the point, with leases that last for `lease`.
    pub fn registered(&self, registered_at: u64, lease: Duration) {
        if !Mutant::PointAnswersFromBefore.is_on() {
            self.from.fetch_max(registered_at, SeqCst);
        }
        self.rest().lease = lease;
    }

    /// Records that the cluster has evicted the point. It allows nothing until it is registered again and has a new
    /// lease.
    pub fn evicted(&self) {
        let mut rest = self.rest();
        rest.renewals.clear();
        self.lease_end.store(0, SeqCst);
    }

    /// Begins a renewal of the lease and returns its number. The renewal must be sent after this call.
    pub fn renew(&self, now: Duration) -> u64 {
        let mut rest = self.rest();
        rest.last += 1;
        if rest.renewals.len() == MAX_PENDING_RENEWALS {
            rest.renewals.pop_front();
        }
        let number = rest.last;
        rest.renewals.push_back((number, now));
        number
    }

    /// Records that a renewal was granted. The lease counts from when it was sent, which is returned; `None` for a
    /// renewal that is not awaited any more.
    pub fn granted(&self, number: u64, now: Duration) -> Option<Duration> {
        let lease = self.rest().lease;
        self.granted_for(number, lease, now)
    }

    /// Like [`EnforcementPoint::granted`], for a lease of length `lease`: a relay shortens the leases that it grants to end
    /// with its own.
    pub fn granted_for(&self, number: u64, lease: Duration, now: Duration) -> Option<Duration> {
        let mut rest = self.rest();
        let (_, sent) = rest.renewals.iter().find(|(sent, _)| *sent == number).copied()?;
        rest.renewals.retain(|(sent, _)| *sent > number);
        let begins = if Mutant::LeaseFromReply.is_on() { now } else { sent };
        self.lease_end.fetch_max(nanos(begins + lease), SeqCst);
        Some(sent)
    }

    /// Makes the state at `index` available to every check that begins from now on. Indexes never go back.
    pub fn advance(&self, index: u64) {
        let mut rest = self.rest();
        if index <= self.newest.load(SeqCst) {
            return;
        }
        let before = self.view.swap(Arc::new(StateReaders { index, running: AtomicUsize::new(0) }));
        self.newest.store(index, SeqCst);
        rest.older.push(before);
        rest.older.retain(|view| view.running.load(SeqCst) > 0);
    }

    /// The index of the newest state.
    pub fn newest(&self) -> u64 {
        self.newest.load(SeqCst)
    }

    /// The index that can be confirmed: no answer from now on is from a state before it. Grows with
    /// [`EnforcementPoint::advance`], and when the last check on an older state ends.
    pub fn confirmed(&self) -> u64 {
        let mut rest = self.rest();
        let newest = self.newest.load(SeqCst);
        if Mutant::PointConfirmsEarly.is_on() {
            return newest;
        }
        rest.older.retain(|view| view.running.load(SeqCst) > 0);
        rest.older.iter().map(|view| view.index).min().unwrap_or(newest)
    }

    /// Begins a check; `None` if the check could not answer, because there is no lease or no state that it may read.
    pub fn begin(&self, now: Duration) -> Option<CheckGuard> {
        if !self.has_lease(now) {
            return None;
        }
        loop {
            let view = self.view.load_full();
            view.running.fetch_add(1, SeqCst);
            let guard = CheckGuard { view };
            // If the view was replaced meanwhile, [`EnforcementPoint::advance`] may have missed this check, so the check begins
            // again.
            if guard.index() == self.newest.load(SeqCst) {
                return Some(guard).filter(|guard| guard.index() >= self.from.load(SeqCst));
            }
        }
    }

    /// Whether the check may answer now. If not, the point is *unavailable*, whatever the check has found. The guard must be
    /// kept until the answer is sent.
    pub fn may_answer(&self, guard: &CheckGuard, now: Duration) -> bool {
        if Mutant::LeaseLookedAtOnce.is_on() {
            return true;
        }
        self.has_lease(now) && guard.index() >= self.from.load(SeqCst)
    }

    /// How much of the lease is left.
    pub fn lease_left(&self, now: Duration) -> Duration {
        Duration::from_nanos(self.lease_end.load(SeqCst).saturating_sub(nanos(now)))
    }

    fn has_lease(&self, now: Duration) -> bool {
        let end = self.lease_end.load(SeqCst);
        if Mutant::LeaseWithoutEnd.is_on() {
            return end > 0;
        }
        nanos(now) < end
    }

    fn rest(&self) -> MutexGuard<'_, RenewalState> {
        self.rest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(3);

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// A point with a lease until 3100 ms, and the state at index 7.
    fn leased() -> EnforcementPoint {
        let point = EnforcementPoint::new();
        point.advance(7);
        point.registered(7, LEASE);
        let number = point.renew(at(100));
        point.granted(number, at(900));
        point
    }

    #[test]
    fn nothing_is_answered_before_there_is_a_lease_and_a_state() {
        let point = EnforcementPoint::new();
        point.advance(7);
        assert!(point.begin(at(1)).is_none(), "no lease");
        point.registered(8, LEASE);
        let number = point.renew(at(100));
        assert!(point.begin(at(101)).is_none(), "the renewal was only sent");
        point.granted(number + 1, at(102));
        assert!(point.begin(at(102)).is_none(), "nobody asked for that one");
        point.granted(number, at(103));
        assert!(point.begin(at(104)).is_none(), "the state is from before the registration");
        point.advance(8);
        assert_eq!(point.begin(at(105)).expect("both are there").index(), 8);
    }

    #[test]
    fn the_lease_counts_from_the_sending_and_ends() {
        let point = leased();
        let guard = point.begin(at(3000)).expect("leased");
        assert!(point.may_answer(&guard, at(3099)) && !point.may_answer(&guard, at(3100)));
        assert!(point.begin(at(3100)).is_none());
        assert_eq!(point.lease_left(at(3000)), at(100));
        let number = point.renew(at(3200));
        point.granted(number, at(3300));
        assert!(point.may_answer(&guard, at(3300)));
        point.evicted();
        assert!(!point.may_answer(&guard, at(3300)));
        point.granted(number, at(3301));
        assert!(point.begin(at(3301)).is_none(), "it was granted before");
    }

    #[test]
    fn an_index_is_confirmed_when_the_last_older_check_has_ended() {
        let point = leased();
        let first = point.begin(at(200));
        let second = point.begin(at(200));
        point.advance(9);
        let third = point.begin(at(200)).expect("leased");
        point.advance(12);
        point.advance(11);
        assert_eq!((point.confirmed(), third.index()), (7, 9));
        drop(first);
        assert_eq!(point.confirmed(), 7);
        drop(second);
        assert_eq!(point.confirmed(), 9);
        drop(third);
        assert_eq!(point.confirmed(), 12);
    }

    /// A check that begins on a view while that is replaced is either noticed, or begins again.
    #[test]
    fn no_check_is_overlooked() {
        let point = leased();
        let confirmed = AtomicU64::new(0);
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    while confirmed.load(SeqCst) < 2000 {
                        let before = confirmed.load(SeqCst);
                        let guard = point.begin(at(200)).expect("leased");
                        assert!(guard.index() >= before, "{} after {before} was confirmed", guard.index());
                    }
                });
            }
            for index in 8..=2000 {
                point.advance(index);
                confirmed.fetch_max(point.confirmed(), SeqCst);
            }
            confirmed.store(2000, SeqCst);
        });
    }
}
