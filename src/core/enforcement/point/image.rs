//! The lease state of an [`EnforcementPoint`] as a plain value (an *image*), which a model checker can copy and
//! compare. Every step of the model runs on a real `EnforcementPoint`.

use super::*;

/// The number of the one renewal that an image awaits at most.
pub(in crate::enforcement) const RENEWAL: u64 = 1;

/// A point with at most one renewal and one check under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::enforcement) struct PointImage {
    lease_end: u64,
    pub(in crate::enforcement) from: u64,
    pub(in crate::enforcement) newest: u64,
    /// When the renewal was sent.
    pub(in crate::enforcement) renewal: Option<Duration>,
    /// The index that the check reads.
    pub(in crate::enforcement) check: Option<u64>,
}

impl PointImage {
    /// A process that has just started, and found the state at `index` on its disk.
    pub(in crate::enforcement) fn start(index: u64) -> Self {
        let point = EnforcementPoint::new();
        point.advance(index);
        Self::of(&point, None)
    }

    fn of(point: &EnforcementPoint, check: Option<&CheckGuard>) -> Self {
        Self {
            lease_end: point.lease_end.load(SeqCst),
            from: point.from.load(SeqCst),
            newest: point.newest(),
            renewal: point.rest().renewals.back().map(|(_, sent)| *sent),
            check: check.map(CheckGuard::index),
        }
    }

    /// Runs `step` on the point and its check, and keeps what becomes of them.
    pub(in crate::enforcement) fn run<T>(
        &mut self,
        step: impl FnOnce(&EnforcementPoint, &mut Option<CheckGuard>) -> T,
    ) -> T {
        let readers = |index| Arc::new(StateReaders { index, running: AtomicUsize::new(0) });
        let view = readers(self.newest);
        let mut rest = RenewalState::default();
        rest.renewals.extend(self.renewal.map(|sent| (RENEWAL, sent)));
        let mut check = self.check.map(|index| {
            let read = if index == self.newest { Arc::clone(&view) } else { readers(index) };
            read.running.fetch_add(1, SeqCst);
            if index != self.newest {
                rest.older.push(Arc::clone(&read));
            }
            CheckGuard { view: read }
        });
        let point = EnforcementPoint {
            lease_end: AtomicU64::new(self.lease_end),
            from: AtomicU64::new(self.from),
            newest: AtomicU64::new(self.newest),
            view: ArcSwap::new(view),
            rest: Mutex::new(rest),
        };
        let result = step(&point, &mut check);
        *self = Self::of(&point, check.as_ref());
        result
    }

    /// Lets time pass under a clock that stays at `now`. Leases that have ended become equal.
    pub(in crate::enforcement) fn age(&mut self, by: Duration, lease: Duration, now: Duration) {
        let end = self.lease_end.saturating_sub(nanos(by));
        let ended = if Mutant::LeaseWithoutEnd.is_on() { u64::from(self.lease_end > 0) } else { 0 };
        self.lease_end = if end > nanos(now) { end } else { ended };
        let sent = self.renewal.map(|sent| sent.saturating_sub(by));
        self.renewal = sent.map(|sent| if sent + lease > now { sent } else { Duration::ZERO });
    }
}
