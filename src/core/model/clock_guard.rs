//! The time of day, guarded against jumps of the wall clock. Reads no clock: callers pass the readings.
//!
//! All wall clocks jump at once if they follow the same wrong server, so no majority can tell. The monotonic clock of a
//! process knows better how much time has passed. While the two disagree, the jump is *distrusted*, and the time goes on from
//! where it was, at the pace of the monotonic clock. The first reading of a process is believed: downtime is no jump.

use std::time::Duration;

use super::TimestampMs;

/// Both clocks at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReading {
    /// The monotonic clock, from any fixed origin. It must include the time that the machine slept.
    pub elapsed: Duration,
    pub wall: TimestampMs,
}

impl ClockReading {
    fn elapsed_ms(self) -> i64 {
        signed(self.elapsed.as_millis())
    }

    /// The difference of the clocks, which changes only when the wall clock is set.
    fn offset_ms(self) -> i64 {
        signed(self.wall.0.into()) - self.elapsed_ms()
    }
}

/// Milliseconds, so small that sums of a few cannot overflow.
fn signed(millis: u128) -> i64 {
    i64::try_from(millis).unwrap_or(i64::MAX).min(i64::MAX / 8)
}

/// A jump of the wall clock that is distrusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockJump {
    /// How far the wall clock is ahead of the trusted time; negative if it jumped back.
    pub ahead_ms: i64,
    /// How long it has stayed there.
    pub lasted: Duration,
}

/// A difference of the clocks, and when on the monotonic clock it was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Offset {
    millis: i64,
    since_ms: i64,
}

impl Offset {
    fn of(reading: ClockReading) -> Self {
        Self { millis: reading.offset_ms(), since_ms: reading.elapsed_ms() }
    }

    fn matches(self, reading: ClockReading) -> bool {
        self.millis.abs_diff(reading.offset_ms()) <= ClockGuard::TOLERANCE_MS
    }

    fn age(self, reading: ClockReading) -> Duration {
        Duration::from_millis(u64::try_from(reading.elapsed_ms() - self.since_ms).unwrap_or(0))
    }
}

/// Decides which time a process trusts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockGuard {
    /// What a jump is measured against.
    trusted: Offset,
    /// The offset of the last reading that was used, with the small steps since `trusted`. The distrust goes on from it.
    accepted_ms: i64,
    distrusted: Option<Offset>,
}

impl ClockGuard {
    /// A smaller step of the wall clock is no jump, and times that differ by less agree.
    pub const TOLERANCE_MS: u64 = 60_000;
    /// A jump that has lasted this long is followed.
    pub const DISTRUST_PERIOD: Duration = Duration::from_secs(3600);
    /// Readings of clocks that nobody sets differ by so much. They leave the guard as it is, so threads can share it.
    const JITTER_MS: u64 = 3;

    /// Trusts the wall clock as it is.
    pub fn new(reading: ClockReading) -> Self {
        Self { trusted: Offset::of(reading), accepted_ms: reading.offset_ms(), distrusted: None }
    }

    /// Goes on distrusting a `jump` that an earlier process found.
    pub fn distrusting(reading: ClockReading, jump: ClockJump) -> Self {
        let now = Offset::of(reading);
        let trusted = Offset { millis: now.millis.saturating_sub(jump.ahead_ms).min(i64::MAX / 4), ..now };
        let distrusted = Some(Offset { since_ms: now.since_ms - signed(jump.lasted.as_millis()), ..now });
        Self { trusted, accepted_ms: trusted.millis, distrusted }
    }

    /// Whether two times are the same, as far as clocks can be expected to be.
    pub fn agree(one: TimestampMs, other: TimestampMs) -> bool {
        one.0.abs_diff(other.0) <= Self::TOLERANCE_MS
    }

    /// Takes a reading, and returns the trusted time.
    pub fn observe(&mut self, reading: ClockReading) -> TimestampMs {
        // A small step is used, but becomes the trusted offset only once in a period: many could add up to any error.
        let standing = if self.trusted.matches(reading) {
            self.distrusted = None;
            if self.accepted_ms.abs_diff(reading.offset_ms()) > Self::JITTER_MS {
                self.accepted_ms = reading.offset_ms();
            }
            self.trusted
        } else {
            let distrusted = self.distrusted.filter(|distrusted| distrusted.matches(reading));
            *self.distrusted.insert(distrusted.unwrap_or(Offset::of(reading)))
        };
        if standing.age(reading) >= Self::DISTRUST_PERIOD {
            *self = Self::new(reading);
        }
        if self.distrusted.is_some() { self.expected(reading) } else { reading.wall }
    }

    /// Like [`Self::observe`], but follows a jump ahead that the cluster's time shows to be a correction: the wall clock now
    /// agrees with that time, or has left a time far before it, as after a start without a hardware clock.
    ///
    /// The cluster's time says nothing about a jump back: it stands still without writes, and the clock passes it again.
    pub fn observe_with_cluster_time(&mut self, reading: ClockReading, cluster_time: TimestampMs) -> TimestampMs {
        let time = self.observe(reading);
        let was_behind = time.0.saturating_add(2 * Self::TOLERANCE_MS) < cluster_time.0;
        if time < reading.wall && (was_behind || Self::agree(reading.wall, cluster_time)) {
            *self = Self::new(reading);
            return reading.wall;
        }
        time
    }

    /// The jump that is distrusted, after `reading` was observed.
    pub fn jump(&self, reading: ClockReading) -> Option<ClockJump> {
        let ahead_ms = reading.offset_ms().saturating_sub(self.accepted_ms);
        self.distrusted.map(|distrusted| ClockJump { ahead_ms, lasted: distrusted.age(reading) })
    }

    fn expected(&self, reading: ClockReading) -> TimestampMs {
        TimestampMs(u64::try_from(self.accepted_ms + reading.elapsed_ms()).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEARS: u64 = 100_000_000;

    fn reading(elapsed: u64, wall: u64) -> ClockReading {
        ClockReading { elapsed: Duration::from_secs(elapsed), wall: TimestampMs(wall * 1000) }
    }

    #[test]
    fn a_jump_is_followed_when_it_has_lasted_an_hour() {
        // The clocks in seconds, after a start at (0, 5000); and the trusted time after each.
        for (what, readings, expected) in [
            ("right clocks", &[(50, 5050), (90_000, 95_000)][..], &[5050, 95_000][..]),
            ("ahead, and back", &[(10, YEARS), (16, YEARS + 6), (17, 5017)], &[5010, 5016, 5017]),
            ("back, and ahead again", &[(10, 100), (16, 106), (17, 5017)], &[5010, 5016, 5017]),
            ("for good", &[(10, YEARS), (3609, YEARS + 3599), (3610, YEARS + 3600)], &[5010, 8609, YEARS + 3600]),
            ("another jump", &[(10, YEARS), (3600, 2 * YEARS), (3700, 2 * YEARS + 100)], &[5010, 8600, 8700]),
            ("the same one again", &[(10, YEARS), (20, 5020), (3700, YEARS + 3690)], &[5010, 5020, 8700]),
            ("small steps add up", &[(1, 5041), (2, 5082)], &[5041, 5042]),
            ("a correction, then a jump back", &[(10, 5006), (20, 4616), (30, 5026)], &[5006, 5016, 5026]),
            ("a correction, then a jump ahead", &[(10, 5014), (20, YEARS), (30, 5034)], &[5014, 5024, 5034]),
            ("but not over hours", &[(3600, 8640), (7200, 12_280)], &[8640, 12_280]),
        ] {
            let mut guard = ClockGuard::new(reading(0, 5000));
            let times: Vec<u64> =
                readings.iter().map(|(at, wall)| guard.observe(reading(*at, *wall)).0 / 1000).collect();
            assert_eq!(times, expected, "{what}");
        }
    }

    #[test]
    fn rounding_leaves_the_guard_as_it_is() {
        let mut guard = ClockGuard::new(reading(0, 5000));
        guard.observe(ClockReading { elapsed: Duration::from_secs(1), wall: TimestampMs(5_001_001) });
        assert_eq!(guard, ClockGuard::new(reading(0, 5000)));
    }

    #[test]
    fn the_time_of_the_cluster_shows_a_correction() {
        for (wall, cluster_time, expected) in [
            (YEARS, 4000, 5010),
            (YEARS, 5070, 5010),
            (9000, 8990, 9000),
            (YEARS, 9000, YEARS),
            (100, YEARS, 5010),
            (100, 100, 5010),
        ] {
            let mut guard = ClockGuard::new(reading(0, 5000));
            let time = guard.observe_with_cluster_time(reading(10, wall), TimestampMs(cluster_time * 1000));
            assert_eq!(time.0 / 1000, expected, "{wall} beside {cluster_time}");
        }
    }

    #[test]
    fn another_process_goes_on_distrusting() {
        let jump = ClockJump { ahead_ms: 1_000_000, lasted: Duration::from_secs(3000) };
        let mut guard = ClockGuard::distrusting(reading(0, 6000), jump);
        assert_eq!(guard.observe(reading(0, 6000)), TimestampMs(5_000_000));
        assert_eq!(guard.jump(reading(0, 6000)), Some(jump));
        assert_eq!(guard.observe(reading(600, 6600)), TimestampMs(6_600_000));
        assert_eq!(guard.jump(reading(600, 6600)), None);
    }
}
