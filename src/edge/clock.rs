//! The clocks of an edge: a monotonic clock for its lease, which includes the time that the machine sleeps, and the
//! wall clock for expirations. After the wall clock jumps, the edge *distrusts* the jump: it considers both the old and
//! the new time possible.
//!
//! If the host freezes a virtual machine, perhaps no clock inside notices it.

use std::ffi::OsString;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::{ArcSwap, ArcSwapOption};
use quorate_core::model::{ClockGuard, ClockReading, TimeBounds, TimestampMs, millis};
use quorate_core::mutant::Mutant;

/// The time since some moment before this process began.
#[cfg(target_os = "linux")]
pub(crate) fn now() -> Duration {
    use nix::time::{ClockId, clock_gettime};
    let clock = if Mutant::LeaseAsleep.is_on() { ClockId::CLOCK_MONOTONIC } else { ClockId::CLOCK_BOOTTIME };
    // If the clock fails, the lease counts as ended.
    clock_gettime(clock).map_or(Duration::MAX, Duration::from)
}

/// The same for systems without a clock that includes sleep: uses the time of day, which can only shorten a lease.
#[cfg(not(target_os = "linux"))]
pub(crate) fn now() -> Duration {
    use std::time::Instant;
    static BEGIN: LazyLock<(Instant, SystemTime)> = LazyLock::new(|| (Instant::now(), SystemTime::now()));
    let (instant, wall_time) = *BEGIN;
    let by_day = if Mutant::LeaseAsleep.is_on() { Duration::ZERO } else { wall_time.elapsed().unwrap_or_default() };
    instant.elapsed().max(by_day)
}

/// The time of day.
pub(crate) fn wall_time() -> TimestampMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let ahead = if cfg!(debug_assertions) { ahead_of_test() } else { None };
    TimestampMs(millis(since).saturating_add(ahead.unwrap_or(0)))
}

/// The milliseconds by which a test sets the clock ahead, as on a node. Release builds ignore the variable.
fn ahead_of_test() -> Option<u64> {
    static FILE: LazyLock<Option<OsString>> = LazyLock::new(|| std::env::var_os("QUORATE_CLOCK_AHEAD_FILE"));
    std::fs::read_to_string(FILE.as_ref()?).ok()?.parse().ok()
}

/// The time of day, with and without a jump that is distrusted, as on a node. `cluster_time` is that of the edge's state, and
/// shows whether a jump ahead is a correction.
pub(crate) fn time_bounds(cluster_time: TimestampMs) -> TimeBounds {
    with_guard(|guard, reading| {
        TimeBounds::between(guard.observe_with_cluster_time(reading, cluster_time), reading.wall)
    })
}

/// The jump that is distrusted, negative for one back; 0 for none.
pub(crate) fn distrusted_jump_ms() -> i64 {
    with_guard(|guard, reading| {
        guard.observe(reading);
        guard.jump(reading).map_or(0, |jump| jump.ahead_ms)
    })
}

/// What the cluster's clock showed with the last lease, beside this edge's monotonic clock.
static CLUSTER_CLOCK: ArcSwapOption<ClockReading> = ArcSwapOption::const_empty();

/// Takes the time that came with a lease, or 0 for none, and follows a jump to that time. Unlike the time of a state, it is
/// current, so it also shows a jump back to be a correction.
pub(crate) fn hear_cluster_clock(clock_ms: u64) {
    let heard = (clock_ms > 0).then(|| ClockReading { elapsed: now(), wall: TimestampMs(clock_ms) });
    CLUSTER_CLOCK.store(heard.map(Arc::new));
    let Some(heard) = heard else { return };
    with_guard(|guard, reading| {
        guard.observe(reading);
        if guard.jump(reading).is_some() && ClockGuard::agree(reading.wall, heard.wall) {
            *guard = ClockGuard::new(reading);
        }
    });
}

/// The cluster's current time, whatever this machine's clock shows; 0 if unknown. A relay sends this time with each lease.
pub(crate) fn cluster_clock_ms() -> u64 {
    let heard = CLUSTER_CLOCK.load();
    heard.as_ref().map_or(0, |heard| heard.wall.0.saturating_add(millis(now().saturating_sub(heard.elapsed))))
}

fn with_guard<T>(with: impl FnOnce(&mut ClockGuard, ClockReading) -> T) -> T {
    static GUARD: LazyLock<ArcSwap<ClockGuard>> =
        LazyLock::new(|| ArcSwap::from_pointee(ClockGuard::new(read_clocks())));
    let before = **GUARD.load();
    let reading = read_clocks();
    let mut guard = before;
    let result = with(&mut guard, reading);
    // Rare, so checks share no lock. Threads that race here have seen the same clocks.
    if guard != before {
        GUARD.store(Arc::new(guard));
        if let Some(jump) = guard.jump(reading) {
            let seconds = jump.ahead_ms / 1000;
            tracing::warn!(
                seconds,
                "the clock of this machine jumped; until it agrees with the cluster's, or for an hour, what expires between \
                 the two times grants nothing"
            );
        } else if before.jump(reading).is_some() {
            tracing::info!("this edge trusts its clock again");
        }
    }
    result
}

fn read_clocks() -> ClockReading {
    ClockReading { elapsed: now(), wall: wall_time() }
}
