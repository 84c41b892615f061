//! Reads the machine's wall clock. Outside of release builds, a test can shift the clock through environment variables.

use std::ffi::OsString;
use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_core::model::{TimestampMs, millis};

/// The current time of the machine's clock.
pub fn wall_clock() -> TimestampMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let ahead = if cfg!(debug_assertions) { ahead_of_test() } else { 0 };
    TimestampMs(millis(since).saturating_add(ahead))
}

/// The offset by which a test gives a node a wrong clock: in `QUORATE_CLOCK_AHEAD_MS`, or, for a clock that jumps, in the
/// file that `QUORATE_CLOCK_AHEAD_FILE` names. Release builds ignore the variables.
fn ahead_of_test() -> u64 {
    static AHEAD: LazyLock<u64> = LazyLock::new(|| {
        let ahead = std::env::var("QUORATE_CLOCK_AHEAD_MS").ok();
        ahead.and_then(|ms| ms.parse().ok()).unwrap_or(0)
    });
    static FILE: LazyLock<Option<OsString>> = LazyLock::new(|| std::env::var_os("QUORATE_CLOCK_AHEAD_FILE"));
    FILE.as_ref().and_then(|file| std::fs::read_to_string(file).ok()?.parse().ok()).unwrap_or(*AHEAD)
}
