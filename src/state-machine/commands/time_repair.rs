//! The command that sets the log's time (the latest timestamp in the Raft log) back, after wrong clocks have moved it
//! ahead.

use quorate_core::model::TimestampMs;
use serde::{Deserialize, Serialize};

/// The only way in which the log's time goes back, after wrong clocks have moved it ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairTime {
    /// The wrong time that the proposer found. Apply refuses if the log's time is earlier: it has been repaired since.
    pub from: TimestampMs,
    pub to: TimestampMs,
}
