//! The outcome of a check: its decision and its cost.

use crate::engine::budget::CAVEAT_STEPS_PER_READ;
use crate::model::{Decision, TimestampMs};

/// The answer, and what it cost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckOutcome {
    pub decision: Decision,
    /// Tuples looked up or visited.
    pub reads: u64,
    /// Steps that evaluations of caveats took.
    pub caveat_steps: u64,
    /// Relations and permissions of objects that were evaluated; none when the answer was known from an earlier item.
    pub evaluated: u64,
    /// The earliest expiration among what the answer depends on; the answer cannot change before that. `None` if
    /// nothing expires.
    pub holds_until: Option<TimestampMs>,
}

impl CheckOutcome {
    /// The total cost, in tuples.
    pub(in crate::engine) fn work(&self) -> u64 {
        self.reads + self.caveat_steps / CAVEAT_STEPS_PER_READ
    }
}
