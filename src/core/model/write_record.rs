//! The *write record*, which is stored beside the relationships of a write: its time, its API key and the caller's
//! reason.

use serde::{Deserialize, Serialize};

use super::TimestampMs;

/// Who asked for a write, and why.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Author {
    /// The name of the API key; empty for what the cluster does by itself.
    pub key: String,
    /// The reason that the caller gave; empty for none.
    pub reason: String,
    /// The number that the caller gave to all writes of one import or deletion; 0 for none.
    pub operation: u64,
}

impl Author {
    /// The operation of the writes that a migration copies from another system, whose no-op writes are unknown.
    pub const MOVE: u64 = u64::MAX;
    /// With that operation, a reason that begins so is the fencing token of one run of `quorate store move`.
    pub const MOVE_RUN_PREFIX: &str = "store-move:";
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteRecord {
    /// The cluster's time then.
    pub time: TimestampMs,
    /// Who asked for it, and why.
    pub author: Author,
}
