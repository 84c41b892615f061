//! The section `[history]` of a node's configuration: how long old snapshots stay readable, and how long expired
//! relationships are kept.

use std::num::ParseIntError;
use std::time::Duration;

use super::section::section;
use super::{ConfigError, invalid};

/// The newest states that stay readable unless `retain_entries` is set, and for how many times `retain_ms` at most. With the
/// default of a day and a weekly compaction, erased data leaves a quiet node within a month.
const DEFAULT_RETAINED_ENTRIES: u64 = 100_000;
const DEFAULT_MAX_AGE_FACTOR: u64 = 20;

/// `None` if not set. An alias, since clap gives `Option<Option<_>>` a meaning of its own.
type OptionalCount = Option<u64>;

fn parse_count(text: &str) -> Result<OptionalCount, ParseIntError> {
    text.parse().map(Some)
}

section! {
    /// Retention of history. A state is kept if either of `retain_ms` and `retain_entries` demands it.
    #[derive(Debug)]
    HistorySection, HistoryOverrides, "history" {
        /// Time, in milliseconds, for which old states stay readable [default: 86400000]
        #[arg(value_name = "MS")]
        retain_ms: u64 = 86_400_000, "history-retain-ms", "QUORATE_HISTORY_RETAIN_MS";
        /// Number of newest states that stay readable regardless of their age [default: 100000, but for at most twenty times
        /// history.retain_ms]
        #[arg(value_name = "ENTRIES", value_parser = parse_count)]
        retain_entries: OptionalCount = None, "history-retain-entries", "QUORATE_HISTORY_RETAIN_ENTRIES";
        /// Remove expired relationships [default: true]
        #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        remove_expired: bool = true, "history-remove-expired", "QUORATE_HISTORY_REMOVE_EXPIRED";
        /// Time, in milliseconds, after which expired relationships are removed; clocks may be wrong by this much [default:
        /// 86400000]
        #[arg(value_name = "MS")]
        expired_grace_ms: u64 = 86_400_000, "history-expired-grace-ms", "QUORATE_HISTORY_EXPIRED_GRACE_MS";
    }
}

impl HistorySection {
    /// The number of newest states that stay readable after `retain_ms`, up to [`Self::max_age`].
    pub fn retained_entries(&self) -> u64 {
        self.retain_entries.unwrap_or(DEFAULT_RETAINED_ENTRIES)
    }

    /// The age at which history ends, however few entries follow; `None` if `retain_entries` is set.
    pub fn max_age(&self) -> Option<Duration> {
        let max_age = Duration::from_millis(self.retain_ms.saturating_mul(DEFAULT_MAX_AGE_FACTOR));
        self.retain_entries.is_none().then_some(max_age)
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        for (key, ms) in [("history.retain_ms", self.retain_ms), ("history.expired_grace_ms", self.expired_grace_ms)] {
            if !(1_000..=31_622_400_000).contains(&ms) {
                return Err(invalid(key, format!("is {ms}; use 1000 (a second) to 31622400000 (a year)")));
            }
        }
        if !(1..=1_000_000_000_000).contains(&self.retained_entries()) {
            return Err(invalid(
                "history.retain_entries",
                format!("is {}; use 1 to 1000000000000", self.retained_entries()),
            ));
        }
        Ok(())
    }
}
