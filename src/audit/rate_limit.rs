//! A rate limit for audit lines that any caller can cause, such as refusals: a rate per second, a burst, and a count of
//! the suppressed lines.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering};

use governor::clock::{Clock, DefaultClock};
use governor::middleware::NoOpMiddleware;
use governor::state::{InMemoryState, NotKeyed};
use governor::{Quota, RateLimiter};

/// A burst has the lines of this many seconds.
const BURST_SECONDS: NonZeroU32 = NonZeroU32::new(10).expect("not zero");

/// The state of the rate limit.
pub(crate) struct LineRateLimit<C: Clock = DefaultClock> {
    /// `None` for a rate of 0, which admits no line.
    limiter: Option<RateLimiter<NotKeyed, InMemoryState, C, NoOpMiddleware<C::Instant>>>,
    suppressed: AtomicU64,
}

impl<C: Clock> LineRateLimit<C> {
    pub(crate) fn new(per_second: u32, clock: C) -> Self {
        let quota = |rate: NonZeroU32| Quota::per_second(rate).allow_burst(rate.saturating_mul(BURST_SECONDS));
        let limiter = NonZeroU32::new(per_second).map(|rate| RateLimiter::direct_with_clock(quota(rate), clock));
        Self { limiter, suppressed: AtomicU64::new(0) }
    }

    /// Asks for one more line. If allowed, returns the number of lines refused since the last allowed one.
    pub(crate) fn admit(&self) -> Option<u64> {
        if self.limiter.as_ref().is_some_and(|limiter| limiter.check().is_ok()) {
            return Some(self.suppressed.swap(0, Ordering::Relaxed));
        }
        self.suppressed.fetch_add(1, Ordering::Relaxed);
        None
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use governor::clock::FakeRelativeClock;

    use super::*;

    #[test]
    fn a_flood_leaves_a_few_lines_and_its_size() {
        let clock = FakeRelativeClock::default();
        let rate = LineRateLimit::new(10, clock.clone());
        let closed = LineRateLimit::new(0, clock.clone());
        let flood = || (0..10_000).filter_map(|_| rate.admit()).count();
        assert_eq!(flood(), 100);
        clock.advance(Duration::from_millis(200));
        assert_eq!([rate.admit(), rate.admit(), rate.admit()], [Some(9_900), Some(0), None]);
        clock.advance(Duration::from_secs(60));
        assert_eq!(flood(), 100, "a long pause earns no larger burst");
        assert_eq!(closed.admit(), None);
    }
}
