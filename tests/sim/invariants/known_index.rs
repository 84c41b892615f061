//! Computes, for each moment of a run, the highest log index that an acknowledged write or a fully consistent check had
//! returned. The invariants use it as a floor: a lower bound on the index of the answer to a later request.

use crate::history::{Mode, Op, OperationResult};

/// The highest index that clients knew at each moment, from writes and from fully consistent answers.
pub struct Floors {
    /// Ends of operations, by the order of events and by the clock, each with the highest index until then.
    by_number: Vec<(u64, u64)>,
    by_ms: Vec<(u64, u64)>,
}

impl Floors {
    pub fn of(history: &[Op]) -> Self {
        Self::of_some(history.iter())
    }

    /// The same from writes alone.
    pub fn of_writes(history: &[Op]) -> Self {
        Self::of_some(history.iter().filter(|op| matches!(op.did, OperationResult::Change { .. })))
    }

    fn of_some<'a>(history: impl Iterator<Item = &'a Op>) -> Self {
        let known = |op: &Op| match &op.did {
            OperationResult::Change { outcome: Ok(acknowledged), .. } => Some(acknowledged.index),
            OperationResult::Check { mode: Mode::Full, found: Ok((index, _)), .. } => Some(*index),
            OperationResult::Change { .. } | OperationResult::Check { .. } => None,
        };
        let ended = history.filter_map(|op| Some((op.seen.ended, known(op)?)));
        let mut ended: Vec<_> = ended.collect();
        ended.sort_unstable();
        let mut highest = 0;
        let mut by_number = Vec::new();
        let mut by_ms = Vec::new();
        for (moment, index) in ended {
            highest = highest.max(index);
            by_number.push((moment.number, highest));
            by_ms.push((moment.ms, highest));
        }
        Self { by_number, by_ms }
    }

    pub fn before(&self, number: u64) -> u64 {
        let upto = self.by_number.partition_point(|(ended, _)| *ended < number);
        upto.checked_sub(1).map_or(0, |last| self.by_number[last].1)
    }

    pub fn by_clock(&self, ms: u64) -> u64 {
        let upto = self.by_ms.partition_point(|(ended, _)| *ended < ms);
        upto.checked_sub(1).map_or(0, |last| self.by_ms[last].1)
    }
}
