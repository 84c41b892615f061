//! The limit of requests per second for all clients together. While the rate is used up, a client that has had less than its share
//! of the last second's requests is still admitted.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_runtime::security::{LimitExceeded, RateLimits, Usage};
use quorate_runtime::sharing::{Claim, Client, FairLimit};

#[derive(Debug)]
pub(super) struct NodeRate {
    usage: Usage,
    shares: FairLimit,
    /// The requests of the last second, oldest first.
    admitted: Mutex<VecDeque<(Instant, Claim)>>,
}

impl NodeRate {
    /// `None` if the rate is not limited.
    pub(super) fn new(limits: RateLimits) -> Option<Self> {
        let shares = FairLimit::new(limits.rate?.get() as usize);
        Some(Self { usage: Usage::new(limits), shares, admitted: Mutex::default() })
    }

    pub(super) fn count(&self, client: &Client) -> Result<(), LimitExceeded> {
        let now = Instant::now();
        let mut admitted = self.admitted.lock();
        while admitted.front().is_some_and(|(at, _)| now.saturating_duration_since(*at) >= Duration::from_secs(1)) {
            admitted.pop_front();
        }
        let claim = match self.usage.count_as(client.is_change) {
            Ok(()) => self.shares.force_claim(client.clone(), 1),
            Err(exceeded) => self.shares.try_borrow(client, 1).ok_or(exceeded)?,
        };
        admitted.push_back((now, claim));
        Ok(())
    }
}
