//! The clocks of a node: the wall clock, which leaders stamp into commands, and monotonic time. Applying log entries
//! reads neither.

use std::time::{Duration, Instant};

use quorate_core::model::{TimeBounds, TimestampMs};
pub use quorate_io::wall_clock;

/// The clock whose time leaders stamp into commands.
pub trait WallClock: Send + Sync + 'static {
    /// The current time. It may go back: a caller that needs monotonic time takes the maximum of this and earlier
    /// results.
    fn now(&self) -> TimestampMs;

    /// The earliest and the latest that it may be now, for a clock that can doubt itself.
    fn bounds(&self) -> TimeBounds {
        self.now().into()
    }
}

#[derive(Debug, Clone, Copy)]
pub struct SystemClock;

impl WallClock for SystemClock {
    fn now(&self) -> TimestampMs {
        wall_clock()
    }
}

/// The monotonic clock of the current runtime. The runtime's timers use the same clock, so a deadline and its timer
/// never disagree.
pub fn monotonic() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// The shortest time that counts as sleep. A shorter difference is only the time between reading two clocks.
const MIN_SLEEP: Duration = Duration::from_millis(50);

/// A moment whose age includes the time that the machine slept. The monotonic clock stops during sleep, but a state
/// still ages.
///
/// If a host froze a virtual machine, possibly no clock inside shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BootInstant {
    at: Instant,
    slept: Duration,
}

impl BootInstant {
    pub fn now() -> Self {
        let slept = slept();
        Self { at: monotonic(), slept }
    }

    /// The time since this moment.
    pub fn age(self) -> Duration {
        self.age_after(slept())
    }

    /// The time since this moment, if the machine has slept for `slept` in total since its start.
    fn age_after(self, slept: Duration) -> Duration {
        let asleep = slept.saturating_sub(self.slept);
        let awake = monotonic().saturating_duration_since(self.at);
        if asleep < MIN_SLEEP { awake } else { awake + asleep }
    }

    /// The instant since which the machine has been awake for `awake`.
    #[cfg(any(test, feature = "testing"))]
    pub fn ago(awake: Duration) -> Self {
        let Self { at, slept } = Self::now();
        Self { at: at.checked_sub(awake).expect("the machine has run for so long"), slept }
    }
}

/// How long the machine has slept since it was started.
#[cfg(target_os = "linux")]
fn slept() -> Duration {
    use nix::time::{ClockId, clock_gettime};
    let read = |clock| clock_gettime(clock).map(Duration::from).unwrap_or_default();
    let since_start = read(ClockId::CLOCK_BOOTTIME);
    since_start.saturating_sub(read(ClockId::CLOCK_MONOTONIC))
}

/// Always zero: unknown on this platform.
#[cfg(not(target_os = "linux"))]
fn slept() -> Duration {
    Duration::ZERO
}

/// The CPU time that this thread has used; zero if the system does not say.
pub fn thread_cpu_time() -> Duration {
    nix::time::clock_gettime(nix::time::ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_of_a_boot_instant_includes_sleep() {
        let second = Duration::from_secs(1);
        let now = BootInstant::now();
        assert!(now.age() < second);
        assert!((5 * second..6 * second).contains(&BootInstant::ago(5 * second).age()));
        // Simulates that the machine slept between `now` and the reading of the age.
        let slept_since = |slept| BootInstant { slept: Duration::ZERO, ..now }.age_after(slept);
        assert!((7 * second..8 * second).contains(&slept_since(7 * second)));
        assert!(slept_since(MIN_SLEEP / 2) < second);
    }
}
