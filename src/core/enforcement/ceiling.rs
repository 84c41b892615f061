//! Tests whether an enforcement point (a process, such as an edge, that answers checks from its own copy of the data)
//! is within its maximum staleness, the *ceiling*. The point's lease only protects *awaited* writes, which wait for all
//! points. The ceiling limits how long the point may lack any other write.

use std::time::Duration;

use crate::mutant::Mutant;

/// Whether a point may answer from a state of this age. `None` is an unknown age, which may be any.
pub fn is_within_ceiling(age: Option<Duration>, ceiling: Duration) -> bool {
    if Mutant::EdgeWithoutCeiling.is_on() {
        return true;
    }
    age.is_some_and(|age| age <= ceiling)
}
