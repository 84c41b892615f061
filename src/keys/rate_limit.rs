//! Limits on the use of a node: requests per second, and concurrent requests.
//!
//! Requests per second are limited by a bucket that fills at that rate and holds a burst (GCRA). If it is empty, the
//! next request is refused with the time after which to retry.
//!
//! A change (a request that modifies data) counts against the limits like any request. But only other changes can cause
//! it to be refused: it may be a revocation, which reads must not block.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use governor::clock::{Clock as _, DefaultClock};
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limits. A limit that is not set does not apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RateLimits {
    /// Requests per second, on average.
    pub rate: Option<NonZeroU32>,
    /// Requests that may come at once after a pause; if not set, as many as in one second.
    pub burst: Option<NonZeroU32>,
    pub concurrent: Option<NonZeroU32>,
}

impl RateLimits {
    /// These limits, and those of `default` where they set none. A burst belongs to its rate.
    pub(super) fn or(self, default: Self) -> Self {
        let (rate, burst) = if self.rate.is_some() { (self.rate, self.burst) } else { (default.rate, default.burst) };
        Self { rate, burst, concurrent: self.concurrent.or(default.concurrent) }
    }
}

/// The limit that a request exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitExceeded {
    /// The rate. The client may retry after this time.
    Rate(Duration),
    /// The number of concurrent requests.
    Concurrency,
}

/// The current use of some [`RateLimits`].
#[derive(Debug)]
pub struct Usage {
    all: Counters,
    changes: Counters,
}

impl Usage {
    /// Creates the state without any use.
    pub fn new(rate_limits: RateLimits) -> Self {
        Self { all: Counters::new(rate_limits), changes: Counters::new(rate_limits) }
    }

    /// Reserves a place for one more concurrent request, until dropped; `None` if their number is not limited.
    pub fn permit(&self) -> Result<Option<OwnedSemaphorePermit>, LimitExceeded> {
        self.all.permit()
    }

    /// Like [`Self::permit`], for a request that may be a change.
    pub fn permit_as(&self, is_change: bool) -> Result<[Option<OwnedSemaphorePermit>; 2], LimitExceeded> {
        Ok(if is_change {
            [self.changes.permit()?, self.all.permit().unwrap_or_default()]
        } else {
            [self.all.permit()?, None]
        })
    }

    /// Counts one more request against the rate.
    pub fn count(&self) -> Result<(), LimitExceeded> {
        self.all.count()
    }

    /// Like [`Self::count`], for a request that may be a change.
    pub fn count_as(&self, is_change: bool) -> Result<(), LimitExceeded> {
        if !is_change {
            return self.all.count();
        }
        self.changes.count()?;
        self.all.count().or(Ok(()))
    }
}

#[derive(Debug)]
struct Counters {
    limiter: Option<DefaultDirectRateLimiter>,
    slots: Option<Arc<Semaphore>>,
}

impl Counters {
    fn new(rate_limits: RateLimits) -> Self {
        let quota = |rate| Quota::per_second(rate).allow_burst(rate_limits.burst.unwrap_or(rate));
        Self {
            limiter: rate_limits.rate.map(|rate| RateLimiter::direct(quota(rate))),
            slots: rate_limits.concurrent.map(|max_requests| Arc::new(Semaphore::new(max_requests.get() as usize))),
        }
    }

    fn permit(&self) -> Result<Option<OwnedSemaphorePermit>, LimitExceeded> {
        let permit = self.slots.as_ref().map(|slots| Arc::clone(slots).try_acquire_owned()).transpose();
        permit.map_err(|_| LimitExceeded::Concurrency)
    }

    fn count(&self) -> Result<(), LimitExceeded> {
        let Some(limiter) = &self.limiter else { return Ok(()) };
        limiter.check().map_err(|soon| LimitExceeded::Rate(soon.wait_time_from(DefaultClock::default().now())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_limit_applies_after_the_burst() {
        let rate_limits = RateLimits { rate: NonZeroU32::new(1), burst: NonZeroU32::new(3), concurrent: None };
        let usage = Usage::new(rate_limits);
        assert_eq!([usage.count(), usage.count(), usage.count()], [Ok(()); 3]);
        let Err(LimitExceeded::Rate(wait)) = usage.count() else { panic!("the bucket is empty") };
        assert!(wait > Duration::ZERO && wait <= Duration::from_secs(1), "{wait:?}");
        assert!(usage.permit().expect("not bounded").is_none());
        let free = Usage::new(RateLimits::default());
        assert!((0..10_000).all(|_| free.count().is_ok()));
    }

    #[test]
    fn reads_never_block_changes_but_changes_block_both() {
        let one = NonZeroU32::new(1);
        for (first_is_change, second_is_change) in [(false, true), (true, true), (true, false)] {
            let usage = Usage::new(RateLimits { rate: one, burst: one, concurrent: one });
            let _held = usage.permit_as(first_is_change).expect("room");
            usage.count_as(first_is_change).expect("the first");
            let admitted = (usage.permit_as(second_is_change).is_ok(), usage.count_as(second_is_change).is_ok());
            assert_eq!(admitted, (!first_is_change, !first_is_change));
        }
    }

    #[test]
    fn a_dropped_permit_frees_its_concurrency_slot() {
        let usage = Usage::new(RateLimits { concurrent: NonZeroU32::new(2), ..RateLimits::default() });
        let held = [usage.permit().expect("room"), usage.permit().expect("room")];
        assert_eq!(usage.permit().expect_err("full"), LimitExceeded::Concurrency);
        drop(held);
        usage.permit().expect("room again");
    }
}
