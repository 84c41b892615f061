//! Decides up to which time expired relationships may be removed. A removal is irreversible, so a sudden jump of the
//! wall clocks is not trusted at once. This module reads no clock: callers pass the times.
//!
//! All clocks may jump at once if they follow the same server, and a cluster of one has only one clock. The monotonic
//! clock of a leader knows better how much time has passed. So a time that is ahead of the monotonic clock by more than
//! the grace period (the delay between expiry and removal) is trusted only after it has been ahead for that long: until
//! then the clocks can be corrected, and nothing is lost. That period is longer than the hour for which `node_clock`
//! distrusts (does not follow) a jump; and neither an operator nor a restart shortens it, since it counts from the time
//! in the log.

use std::time::Duration;

use quorate_core::model::{TimestampMs, millis};

/// Compares the wall-clock time that a majority reports with this process's monotonic clock.
#[derive(Debug)]
pub(crate) struct ClockTrust {
    grace: Duration,
    /// A correct time, and when it was read, since the process began.
    known: Option<(Duration, TimestampMs)>,
    /// The time since which the clocks are too far ahead.
    distrusted_since: Option<Duration>,
}

impl ClockTrust {
    /// Starts from the cluster's time at the start of the process, `begun`, if there is one.
    pub(crate) fn new(grace: Duration, begun: TimestampMs) -> Self {
        let known = (begun.0 > 0).then_some((Duration::ZERO, begun));
        Self { grace, known, distrusted_since: None }
    }

    /// Whether the clocks are too far ahead to be trusted.
    pub(crate) fn distrusts(&self) -> bool {
        self.distrusted_since.is_some()
    }

    /// Returns the time up to which expired tuples may be removed. The process has run for `elapsed`, and a majority
    /// reports `confirmed`.
    pub(crate) fn until(&mut self, elapsed: Duration, confirmed: TimestampMs) -> TimestampMs {
        let grace = millis(self.grace);
        let expected = self.known.map(|(at, time)| time.0.saturating_add(millis(elapsed.saturating_sub(at))));
        let believed = match expected {
            Some(expected) if confirmed.0 > expected.saturating_add(grace) => {
                let since = *self.distrusted_since.get_or_insert(elapsed);
                if elapsed.saturating_sub(since) < self.grace { Some(expected) } else { None }
            }
            // A time that is slightly ahead is used, but not stored as known: small steps could add up to any error.
            Some(expected) if confirmed.0 >= expected => {
                self.distrusted_since = None;
                Some(confirmed.0)
            }
            Some(_) | None => None,
        };
        let believed = believed.unwrap_or_else(|| {
            (self.known, self.distrusted_since) = (Some((elapsed, confirmed)), None);
            confirmed.0
        });
        TimestampMs(believed.saturating_sub(grace))
    }
}
