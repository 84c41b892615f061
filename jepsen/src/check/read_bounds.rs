//! Computes the range of log indexes that a read may have been answered from: from the oldest that its consistency mode
//! (its "promise") allows, to the newest that can have existed when the read ended. An answer that names an index is
//! compared with the lower bound. An empty answer without an index must be right somewhere in the range.

use super::Record;
use super::floors::{above, floors};
use super::real_time_order::older;
use super::timeline::{Timeline, changes};
use crate::history::{Floor, Floors, Mode, Operation, Outcome, Workload};

/// What the bounds of a record's operations are computed from.
pub(super) struct Bounds<'a> {
    timeline: Timeline<'a>,
    floors: Option<&'a Floors>,
    ceiling_ms: u64,
    /// When changes were first sent, in order, each with the lowest index of it and of all that were sent later.
    later: Vec<(u64, u64)>,
}

impl<'a> Bounds<'a> {
    pub(super) fn of(record: &'a Record) -> Self {
        let changes = changes(record);
        let lowest = changes.values().filter_map(|change| Some((change.start(), change.indexes().pop_first()?)));
        let mut later: Vec<(u64, u64)> = lowest.collect();
        later.sort_unstable();
        let mut least = u64::MAX;
        for (_, index) in later.iter_mut().rev() {
            least = least.min(*index);
            *index = least;
        }
        let timeline = Timeline::of(record);
        let ceiling_ms = record.settings.ceiling_ms;
        Self { timeline, floors: floors(record), ceiling_ms, later }
    }

    /// The least index that the promise of a read and the floor of its type allow. `None` if it is not a read, or
    /// one that names a time.
    pub(super) fn least(&self, operation: &Operation) -> Option<u64> {
        let before = |ms: u64| self.timeline.before(older(operation.start, ms)).0;
        let owed = |ms: u64| self.timeline.owed_by(operation, older(operation.start, ms)).0;
        let asked = match operation.request.mode()? {
            Mode::Exact(token) => return Some(token.index),
            Mode::Past(_) => return None,
            Mode::Full => owed(0),
            Mode::Fresh(token) => token.index.max(owed(self.ceiling_ms)),
            Mode::Stale(ms) => owed(ms.min(self.ceiling_ms)),
            Mode::Lag(entries) => before(0).saturating_sub(entries).max(owed(self.ceiling_ms)),
            Mode::Minimal => owed(self.ceiling_ms),
        };
        let demanded = match self.floors.and_then(|floors| above(floors, operation)) {
            Some(Floor::Full) => owed(0),
            Some(Floor::Stale(ms)) => before(ms),
            None => 0,
        };
        Some(asked.max(demanded))
    }

    /// The first and the last possible index of an outcome that names none. `None` if it is neither read nor refused.
    pub(super) fn between(&self, operation: &Operation) -> Option<(u64, u64)> {
        // The audit comes after everything, and reads the final state.
        if operation.workload == Workload::Audit {
            return Some((u64::MAX, u64::MAX));
        }
        let least = match operation.outcome {
            // A change is refused by the latest state.
            Outcome::Fail(_) => self.timeline.before(operation.start).0,
            Outcome::Ok(_) | Outcome::Info(_) => self.least(operation)?,
        };
        if let Some(Mode::Exact(_)) = operation.request.mode() {
            return Some((least, least));
        }
        // A change sent only after the end of the read cannot be in its state, and nothing behind it in the log can.
        let after = self.later.partition_point(|(sent, _)| *sent <= operation.end);
        let most = self.later.get(after).map_or(u64::MAX, |(_, index)| index.saturating_sub(1));
        Some((least, most.max(least)))
    }
}
