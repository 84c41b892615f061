//! Invariant against Zanzibar's "new enemy" problem: an answer is right for the state that its zookie names, under the
//! schema of that state and at a time that its node may have had. That state is never older than the request demanded.
//!
//! | mode | the index named |
//! |---|---|
//! | fully consistent | at least that of every write and every fully consistent answer that had ended when it began |
//! | the same, on a node with a read lease | at least that of every such write; `linearizable_answers.rs` has the rest |
//! | at least as fresh | at least the token's |
//! | exact | the token's |
//!
//! The bounds on staleness are in `staleness.rs`.

use super::known_index::Floors;
use crate::history::{Mode, Op, OperationResult};
use crate::model::Model;

pub fn broken(history: &[Op], model: &Model) -> Vec<String> {
    let floors = Floors::of(history);
    let writes = Floors::of_writes(history);
    let mut broken = Vec::new();
    for op in history {
        let OperationResult::Check { mode, query, found: Ok((index, verdict)) } = &op.did else { continue };
        let least = match mode {
            Mode::Full if op.seen.had_lease => writes.before(op.seen.begun.number),
            Mode::Full => floors.before(op.seen.begun.number),
            Mode::AtLeast(token) | Mode::Exact(token) => *token,
            Mode::Within(_) | Mode::Lag(_) | Mode::Latency => 0,
        };
        if *index < least {
            broken.push(format!("{least} was demanded: {op:?}"));
        }
        if matches!(mode, Mode::Exact(token) if index != token) {
            broken.push(format!("not the exact state: {op:?}"));
        }
        let times = model.times_of_check(*index, &op.seen);
        let may_be = model.verdicts(query, *index, times);
        if !may_be.contains(verdict) {
            broken.push(format!("the state at {index} says {may_be:?} at {times:?}: {op:?}"));
        }
    }
    broken
}
