//! Answers are linearizable, also where zookies go back. With local reads, a check may name an index that a holder of a lease
//! has not applied, and a later check at that holder a lower one. So this takes the place of "no lower than any earlier
//! answer":
//!
//! 1. a check under a lease names at least the index of every write that was acknowledged when it began (`no_new_enemy.rs`);
//! 2. each fully consistent check is also right for the lowest index of all that began after it had ended (here).
//!
//! Place each check at the lowest index of itself and of all those after it. By 2 its answer is right there, and by 1 that is
//! behind every earlier write. These places never go back, and later writes have higher indexes: so they give an order.

use crate::history::{Mode, Op, OperationResult};
use crate::model::Model;

/// The fully consistent checks that a later one went back behind, each with the lowest index of those.
pub fn overtaken(history: &[Op]) -> Vec<(&Op, u64)> {
    let is_full = |op: &&Op| matches!(op.did, OperationResult::Check { mode: Mode::Full, .. });
    let checks: Vec<(&Op, u64)> = history.iter().filter(is_full).filter_map(|op| Some((op, op.index()?))).collect();
    // Beginnings in order, each with the lowest index from there on.
    let mut later: Vec<_> = checks.iter().map(|(op, index)| (op.seen.begun, *index)).collect();
    later.sort_unstable();
    let mut lowest = u64::MAX;
    for (_, index) in later.iter_mut().rev() {
        lowest = lowest.min(*index);
        *index = lowest;
    }
    let mut overtaken = Vec::new();
    for (op, index) in checks {
        let after = later.get(later.partition_point(|(begun, _)| *begun < op.seen.ended));
        overtaken.extend(after.filter(|(_, lowest)| *lowest < index).map(|(_, lowest)| (op, *lowest)));
    }
    overtaken
}

pub fn broken(history: &[Op], model: &Model) -> Vec<String> {
    let mut broken = Vec::new();
    for (op, lowest) in overtaken(history) {
        let OperationResult::Check { query, found: Ok((index, verdict)), .. } = &op.did else { continue };
        // The log's time is no change: the check keeps its own.
        let may_be = model.verdicts(query, lowest, model.times_of_check(*index, &op.seen));
        if !may_be.contains(verdict) {
            broken.push(format!("a later check was answered at {lowest}, where it is {may_be:?}: {op:?}"));
        }
    }
    broken
}
