//! Invariant: a schema write that names its predecessor is a compare-and-swap. The schema or model becomes active
//! directly after the named version, or not at all. The write fails that precondition only if another version has
//! become active since.

use std::collections::BTreeMap;

use quorate_core::model::ErrorCode;

use crate::history::{Op, OperationResult};
use crate::model::Model;

/// `predecessors` has, for each such change, the index of the version that it names. The store has no other changes than
/// those of its schema.
pub fn broken(history: &[Op], predecessors: &BTreeMap<u64, Option<u64>>, model: &Model) -> Vec<String> {
    let versions = || model.effects.iter().filter(|effect| effect.done);
    let in_force_before = |index: u64| versions().map(|effect| effect.index).rfind(|written| *written < index);
    let mut broken = Vec::new();
    for op in history {
        let OperationResult::Change { op: number, outcome, .. } = &op.did else { continue };
        let Some(named) = predecessors.get(number) else { continue };
        // Where the log says that it took effect, and where its answer does.
        let logged = versions().filter(|effect| effect.op == Some(*number)).map(|effect| effect.index);
        for index in logged.chain(outcome.ok().map(|acknowledged| acknowledged.index)) {
            let replaced = in_force_before(index);
            if replaced != *named {
                broken.push(format!("entry {index} replaces {replaced:?}, not {named:?}: {op:?}"));
            }
        }
        if *outcome == Err(ErrorCode::PreconditionFailed) && in_force_before(op.seen.highest + 1) == *named {
            broken.push(format!("{named:?} was in force all the time: {op:?}"));
        }
    }
    broken
}
