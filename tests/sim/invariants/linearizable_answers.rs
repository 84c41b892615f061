//! Invariant: answers are linearizable, even where the indexes in their zookies decrease. With local reads, a holder (a
//! node with a read lease) answers fully consistent checks by itself. A check may then name an index that a holder has
//! not applied, and a later check at that holder a lower one. So two rules replace "no lower than any earlier answer":
//!
//! 1. a check under a lease names at least the index of every write that was acknowledged when it began (`no_new_enemy.rs`);
//! 2. each fully consistent check is also right for the lowest index of all that began after it had ended (here).
//!
//! Proof: place each check at the lowest index among itself and all later checks. By rule 2 its answer is right there,
//! and by rule 1 that position is after every earlier write. These positions never decrease, and later writes have
//! higher indexes, so the positions give a linear order.

use crate::history::{Mode, Op, OperationResult};
use crate::model::Model;

/// The fully consistent checks after which another was answered at a lower index, each with the lowest such index.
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
