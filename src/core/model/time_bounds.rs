//! The current time as an interval, for evaluating expirations. It is one moment, except after a jump of the system
//! clock, while the node does not know whether the old or the new time is right.

use super::TimestampMs;

/// The earliest and the latest that it may be now. A relationship that expires in between may or may not count, so it grants
/// nothing, and still excludes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TimeBounds {
    /// What expires at this time or before has expired.
    pub earliest: TimestampMs,
    /// What expires after this time has not.
    pub latest: TimestampMs,
}

impl TimeBounds {
    /// From the earlier of two times to the later.
    pub fn between(one: TimestampMs, other: TimestampMs) -> Self {
        Self { earliest: one.min(other), latest: one.max(other) }
    }

    /// The same bounds, but neither is before that of `other`.
    pub fn at_least(self, other: Self) -> Self {
        Self { earliest: self.earliest.max(other.earliest), latest: self.latest.max(other.latest) }
    }

    pub fn is_exact(self) -> bool {
        self.earliest == self.latest
    }
}

impl From<TimestampMs> for TimeBounds {
    fn from(time: TimestampMs) -> Self {
        Self { earliest: time, latest: time }
    }
}
