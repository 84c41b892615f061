//! Records when the leader applied its most recent entries. The leader uses this to tell how long an entry has waited
//! for a holder (a node with a read lease) that has not applied the entry yet.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::model::Revision;

/// Entries within this time are recorded together, as if they were as old as the first of them.
const SPAN: Duration = Duration::from_millis(50);
/// The most spans: they cover more time than any entry waits for a holder.
const MAX_SPANS: usize = 128;

/// For each span, its beginning and its last entry.
#[derive(Debug, Default)]
pub(super) struct AppliedHistory(VecDeque<(Duration, Revision)>);

impl AppliedHistory {
    pub(super) fn record(&mut self, applied: Revision, now: Duration) {
        match self.0.back_mut() {
            Some((_, last)) if *last >= applied => {}
            Some((begun, last)) if now < *begun + SPAN => *last = applied,
            Some(_) | None => self.0.push_back((now, applied)),
        }
        if self.0.len() > MAX_SPANS {
            self.0.pop_front();
        }
    }

    /// The last entry that was applied at least `age` ago.
    pub(super) fn older_than(&self, age: Duration, now: Duration) -> Revision {
        self.0.iter().rfind(|(begun, _)| *begun + age <= now).map_or(Revision::ZERO, |(_, last)| *last)
    }

    /// How long ago the entry after `index` was applied; zero if there is none.
    pub(super) fn age_of_next(&self, index: Revision, now: Duration) -> Duration {
        self.0.iter().find(|(_, last)| *last > index).map_or(Duration::ZERO, |(begun, _)| now.saturating_sub(*begun))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_counts_as_no_younger_than_it_is() {
        let ms = Duration::from_millis;
        let mut history = AppliedHistory::default();
        for (index, time) in [(5, 0), (6, 40), (6, 500), (7, 600), (9, 1_500)] {
            history.record(Revision::new(index), ms(time));
        }
        let due = |now| history.older_than(ms(1_000), ms(now)).index();
        assert_eq!([999, 1_000, 1_599, 1_600, 9_000].map(due), [0, 6, 6, 7, 9]);
        let delay = |index| history.age_of_next(Revision::new(index), ms(2_000));
        assert_eq!([5, 6, 8, 9].map(delay), [2_000, 1_400, 500, 0].map(ms));
        for index in 10..1_000 {
            history.record(Revision::new(index), ms(1_000 * index));
        }
        assert_eq!(history.0.len(), MAX_SPANS);
    }
}
