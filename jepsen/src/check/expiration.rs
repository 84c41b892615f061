//! Checks the log entries in which the cluster removes expired relationships: each relationship is removed once, not
//! before its grace period is over, and by the end of the run.

use super::clocks::Clocks;
use super::{Property, Record, Verdict};
use crate::history::{LogEntry, Update, Workload};
use crate::oracle::State;

/// The type whose relationships all expire.
const ENDING: &str = "pass";

/// The check of removals.
pub(super) struct Removals {
    pub(super) verdict: Verdict,
    grace_ms: u64,
}

impl Removals {
    pub(super) fn of(record: &Record) -> Self {
        Self { verdict: Verdict::new(Property::Expiration), grace_ms: record.settings.expired_grace_ms }
    }

    /// Checks a removal in the log, and applies it to `state`. `known` is a moment at which somebody knew of it.
    pub(super) fn enter(&mut self, state: &mut State, entry: &LogEntry, known: Option<u64>, clocks: &Clocks) {
        let index = entry.index;
        let latest = known.map(|known| clocks.between(known, known).1);
        for update in &entry.updates {
            let (Update::Touch(gone) | Update::Delete(gone)) = update;
            // A renewed relationship has another expiration, and a removed one is not there.
            let is_there = state.effect_of(std::slice::from_ref(update)) == [update.clone()];
            self.verdict
                .expect(is_there, &[], || format!("{gone} was removed at {index}, where there is no such thing"));
            if let (Some(latest), Some(ends)) = (latest, gone.terms.time) {
                let due = ends + self.grace_ms;
                self.verdict.expect(due <= latest, &[], || {
                    format!("{gone} was removed at {index}, which was known {} ms before its time", due - latest)
                });
            }
            state.apply(std::slice::from_ref(update));
        }
    }

    /// Checks the state at the end of the log.
    pub(super) fn leave(&mut self, state: &State, record: &Record) {
        // Only the client that writes the last pass, which expires after all others, waits for removals. In an incomplete run,
        // that client may have failed.
        let mut audit = record.operations.iter().filter(|operation| operation.workload == Workload::Audit);
        if record.settings.incomplete.is_none() && audit.any(|operation| operation.request.write().is_some()) {
            let left = state.list(ENDING, None);
            self.verdict.expect(left.is_empty(), &[], || format!("never removed: {left:?}"));
        }
    }
}
