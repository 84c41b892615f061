//! Invariant: registers are linearizable, judged by requests and answers alone, without trusting any index or log. A
//! register is one user's access, which is changed in two steps: a grant, then a revocation.
//!
//! A register has one writer, so its states are in a known order: denied, allowed, denied. Each read is assigned the
//! earliest state that matches its answer and is no earlier than the steps and reads that had ended when the read
//! began. If that state needs a step that had not begun when the read ended, no valid order exists.

use crate::registers::{Read, Register};

pub fn broken(registers: &[Register]) -> Vec<String> {
    registers.iter().filter_map(first_wrong_read).collect()
}

fn first_wrong_read(Register { user, steps, reads }: &Register) -> Option<String> {
    // Reads are recorded as they end. A state is the number of steps before it.
    let mut states: Vec<(&Read, usize)> = Vec::new();
    for read in reads {
        let acknowledged = steps.iter().filter(|step| step.acknowledged.is_some_and(|at| at < read.seen.begun)).count();
        let earlier = states.iter().filter(|(other, _)| other.seen.ended < read.seen.begun);
        let shown = earlier.max_by_key(|(_, state)| *state).filter(|(_, state)| *state > acknowledged);
        let least = shown.map_or(acknowledged, |(_, state)| *state);
        let state = if (least == 1) == read.is_in { least } else { least + 1 };
        if state > steps.iter().filter(|step| step.begun < read.seen.ended).count() {
            let Read { seen, by, is_in } = read;
            return Some(format!("{user:?} with {steps:?}: {by:?} says {is_in} at {seen:?}, after {shown:?}"));
        }
        states.push((read, state));
    }
    None
}
