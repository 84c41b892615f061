//! The section `[raft]` of a node's configuration: timing of elections and retention of the log.

use super::section::section;
use super::{ConfigError, invalid};

/// The minimum number of missed heartbeats before an election: one lost packet does not mean a failed leader.
const HEARTBEATS_PER_ELECTION: u64 = 3;
/// One TiB, in MiB.
const MAX_MIB: u64 = 1 << 20;

section! {
    /// Timing of elections and retention of the log.
    #[derive(Debug)]
    RaftSection, RaftOverrides, "raft" {
        /// Time between two heartbeats of the leader, in milliseconds [default: 100]
        #[arg(value_name = "MS")]
        heartbeat_ms: u64 = 100, "heartbeat-ms", "QUORATE_HEARTBEAT_MS";
        /// Minimum election timeout, in milliseconds; an election begins no sooner than halfway between this and the maximum
        /// [default: 1000]
        #[arg(value_name = "MS")]
        election_timeout_min_ms: u64 = 1000, "election-timeout-min-ms", "QUORATE_ELECTION_TIMEOUT_MIN_MS";
        /// Maximum election timeout: the longest time without a heartbeat before an election, in milliseconds [default: 2000]
        #[arg(value_name = "MS")]
        election_timeout_max_ms: u64 = 2000, "election-timeout-max-ms", "QUORATE_ELECTION_TIMEOUT_MAX_MS";
        /// Hand over the leadership when another voter reaches a quorum several times faster, or reaches more voters [default:
        /// true]
        #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        slow_leader_handover: bool = true, "slow-leader-handover", "QUORATE_SLOW_LEADER_HANDOVER";
        /// Log entries after which a node takes a snapshot [default: 50000]
        #[arg(value_name = "ENTRIES")]
        snapshot_after_entries: u64 = 50_000, "snapshot-after-entries", "QUORATE_SNAPSHOT_AFTER_ENTRIES";
        /// Log entries to keep after a snapshot, for nodes that are slightly behind [default: 10000]
        #[arg(value_name = "ENTRIES")]
        keep_entries: u64 = 10_000, "keep-entries", "QUORATE_KEEP_ENTRIES";
        /// Disk space, in MiB, that the log may use, also for nodes that are catching up [default: 2048]
        #[arg(value_name = "MIB")]
        keep_log_mib: u64 = 2_048, "keep-log-mib", "QUORATE_KEEP_LOG_MIB";
    }
}

impl RaftSection {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if !(10..=10_000).contains(&self.heartbeat_ms) {
            return Err(invalid("raft.heartbeat_ms", format!("is {}; use 10 to 10000", self.heartbeat_ms)));
        }
        let shortest = HEARTBEATS_PER_ELECTION * self.heartbeat_ms;
        if self.election_timeout_min_ms < shortest {
            let problem = format!(
                "is {}; use at least {shortest}, {HEARTBEATS_PER_ELECTION} times raft.heartbeat_ms, or one late heartbeat \
                 starts an election",
                self.election_timeout_min_ms
            );
            return Err(invalid("raft.election_timeout_min_ms", problem));
        }
        if self.election_timeout_max_ms <= self.election_timeout_min_ms || self.election_timeout_max_ms > 600_000 {
            let problem = format!(
                "is {}; use more than raft.election_timeout_min_ms ({}), so that nodes do not all stand for election at \
                 once, and at most 600000",
                self.election_timeout_max_ms, self.election_timeout_min_ms
            );
            return Err(invalid("raft.election_timeout_max_ms", problem));
        }
        if self.keep_log_mib > MAX_MIB {
            return Err(invalid("raft.keep_log_mib", format!("is {}; use at most {MAX_MIB}", self.keep_log_mib)));
        }
        if self.snapshot_after_entries == 0 {
            return Err(invalid("raft.snapshot_after_entries", "is 0; use at least 1"));
        }
        Ok(())
    }
}
