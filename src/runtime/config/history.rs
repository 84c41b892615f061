//! The section `[history]` of a node's configuration: how long old snapshots stay readable, and how long expired
//! relationships are kept.

use super::section::section;
use super::{ConfigError, invalid};

section! {
    /// Retention of history. A state is kept if either of `retain_ms` and `retain_entries` demands it.
    #[derive(Debug)]
    HistorySection, HistoryOverrides, "history" {
        /// Time, in milliseconds, for which old states stay readable [default: 86400000]
        #[arg(value_name = "MS")]
        retain_ms: u64 = 86_400_000, "history-retain-ms", "QUORATE_HISTORY_RETAIN_MS";
        /// Number of newest states that stay readable regardless of their age [default: 100000]
        #[arg(value_name = "ENTRIES")]
        retain_entries: u64 = 100_000, "history-retain-entries", "QUORATE_HISTORY_RETAIN_ENTRIES";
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
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        for (key, ms) in [("history.retain_ms", self.retain_ms), ("history.expired_grace_ms", self.expired_grace_ms)] {
            if !(1_000..=31_622_400_000).contains(&ms) {
                return Err(invalid(key, format!("is {ms}; use 1000 (a second) to 31622400000 (a year)")));
            }
        }
        if !(1..=1_000_000_000_000).contains(&self.retain_entries) {
            return Err(invalid(
                "history.retain_entries",
                format!("is {}; use 1 to 1000000000000", self.retain_entries),
            ));
        }
        Ok(())
    }
}
