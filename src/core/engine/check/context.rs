//! The input of a check besides its query: the time, the values of caveat parameters, and the suspended subjects, which
//! are denied everything.

use crate::caveat::CaveatContext;
use crate::model::{SuspendedSubjects, TimeBounds, TimestampMs};

/// The time and the context that relationships are evaluated with. The engine reads no clock.
#[derive(Debug, Clone)]
#[cfg_attr(test, derive(Default))]
pub struct CheckContext {
    /// The time that expirations are compared with.
    pub now: TimeBounds,
    /// Parameters of caveats. What is stored with a relationship takes precedence.
    pub context: CaveatContext,
    /// The subjects that are denied everything.
    pub suspended: SuspendedSubjects,
}

impl CheckContext {
    /// The context at `now` where there are no suspensions, such as in a file of tests.
    pub fn without_suspensions(now: TimestampMs, context: CaveatContext) -> Self {
        Self { now: now.into(), context, suspended: SuspendedSubjects::NONE }
    }
}
