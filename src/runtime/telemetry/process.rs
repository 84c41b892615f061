//! Reads the resource use of this process from `/proc`. Unknown values are zero.

use std::fs;
use std::time::Duration;

/// The unit of processor time in `/proc`, on every supported Linux.
const TICK: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct ProcessStats {
    pub(super) resident_bytes: i64,
    pub(super) open_files: i64,
    pub(super) time: Duration,
}

pub(super) fn observe() -> ProcessStats {
    let files = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
    let open_files = i64::try_from(files).unwrap_or(i64::MAX);
    ProcessStats { resident_bytes: resident_bytes(), open_files, time: processor_time() }
}

pub(super) fn resident_bytes() -> i64 {
    let resident = fs::read_to_string("/proc/self/status").ok().and_then(|text| resident_kilobytes(&text));
    resident.unwrap_or(0).saturating_mul(1024)
}

pub(super) fn processor_time() -> Duration {
    TICK * fs::read_to_string("/proc/self/stat").ok().and_then(|text| ticks(&text)).unwrap_or(0)
}

fn resident_kilobytes(status: &str) -> Option<i64> {
    let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

fn ticks(stat: &str) -> Option<u32> {
    // The process name may contain spaces and parentheses; the fields after it contain none.
    let fields: Vec<&str> = stat.rsplit(')').next()?.split_whitespace().collect();
    let field = |at: usize| fields.get(at)?.parse::<u32>().ok();
    field(11)?.checked_add(field(12)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resource_use_of_this_process_is_read() {
        let seen = observe();
        assert!(seen.resident_bytes > 1 << 20 && seen.open_files > 2, "{seen:?}");
        assert_eq!(ticks("12 (a ) b) S 1 2 3 4 5 6 7 8 9 10 20 5 0"), Some(25));
        assert_eq!(ticks("nonsense"), None);
    }
}
