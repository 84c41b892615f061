//! Which bases of a continuous backup are no longer needed. Single backups are their maker's business.
//!
//! Invariant: a base goes only if the clock *and* the number of later bases say so. So a clock that jumps ahead by a year removes
//! no more than one that is right.

use std::time::Duration;

use quorate_backup::BaseState;

use crate::backup_folder::position;

/// What the operator wants.
#[derive(Debug, Clone, Copy)]
pub(super) struct Schedule {
    /// How far back a restore must be possible.
    pub(super) keep: Duration,
    /// The time between two bases.
    pub(super) base_every: Duration,
}

impl Schedule {
    /// The names of what can be removed at the time `now_ms`, the oldest first.
    pub(super) fn spare<'a>(
        self,
        mut bases: Vec<(&'a str, &BaseState)>,
        unfinished: &'a [String],
        now_ms: u64,
    ) -> Vec<&'a str> {
        bases.retain(|(_, state)| state.sequence > 0);
        bases.sort_by_key(|(_, state)| state.sequence);
        // A base that came before its time, as after a gap, counts for less than a period. None comes exactly on time.
        let period = |pair: &[(&str, &BaseState)]| {
            let between = Duration::from_millis(pair[1].1.created_ms.abs_diff(pair[0].1.created_ms));
            self.base_every.min(between + between / 8)
        };
        let horizon = i128::from(now_ms) - i128::try_from(self.keep.as_millis()).unwrap_or(i128::MAX);
        let is_spare = |at: usize| {
            let (own, later) = (bases[at].1, &bases[at + 1..]);
            later.windows(2).map(period).sum::<Duration>() >= self.keep
                && later
                    .iter()
                    .any(|(_, later)| later.lineage == own.lineage && i128::from(later.created_ms) <= horizon)
        };
        let mut spare: Vec<&str> = (0..bases.len()).filter(|at| is_spare(*at)).map(|at| bases[at].0).collect();
        // What a killed writer has left. Nobody still writes a backup that two later bases have overtaken.
        let is_left = |name: &&'a str| {
            let overtakes = |(later, _): &&(&str, _)| {
                position(name).zip(position(later)).is_some_and(|(own, later)| own.0 == later.0 && own.1 < later.1)
            };
            bases.iter().filter(overtakes).count() >= 2
        };
        spare.extend(unfinished.iter().map(String::as_str).filter(is_left));
        spare
    }
}

#[cfg(test)]
mod tests {
    use quorate_backup::Digest;

    use super::*;

    const DAY: u64 = 86_400_000;

    /// The sequences of the spare ones among bases with these lineages and days, if two days are kept.
    fn spare(bases: &[(u64, u64)], today: u64) -> Vec<u64> {
        let state = |(sequence, &(lineage, day)): (u64, &(u64, u64))| BaseState {
            lineage,
            index: sequence,
            term: 1,
            state_hash: Digest([0; 32]),
            node_id: 1,
            oldest_index: 1,
            version: String::new(),
            created_ms: i64::try_from(day * DAY).unwrap(),
            stale: false,
            sequence,
        };
        let states: Vec<BaseState> = (0..).zip(bases).map(state).collect();
        let names: Vec<String> = states.iter().map(|state| format!("{}-{}", state.lineage, state.index)).collect();
        let schedule = Schedule { keep: Duration::from_millis(2 * DAY), base_every: Duration::from_millis(DAY) };
        let unfinished = ["1-0".to_owned(), "1-99".to_owned()];
        let spare = schedule.spare(names.iter().map(String::as_str).zip(&states).collect(), &unfinished, today * DAY);
        spare.iter().map(|name| position(name).unwrap().1).collect()
    }

    #[test]
    fn a_base_goes_when_a_later_one_covers_the_time_that_is_kept() {
        // The first is a single backup; the 0 at the end of the result is an unfinished one.
        let daily = [(1, 0), (1, 1), (1, 2), (1, 3), (1, 4), (1, 5)];
        assert_eq!(spare(&daily, 5), [1, 2, 0]);
        assert_eq!(spare(&daily, 4), [1, 0]);
        assert_eq!(spare(&daily, 1_000), [1, 2, 0], "a clock that has jumped removes no more");
        let hurried = [(1, 0), (1, 1), (1, 2), (1, 2), (1, 2), (1, 2), (1, 3)];
        assert_eq!(spare(&hurried, 1_000), [0], "nor if some bases came before their time");
        assert_eq!(spare(&daily[..2], 1_000), [0; 0]);
        let restored = [(1, 0), (1, 1), (2, 2), (2, 3), (2, 4), (2, 5), (2, 6)];
        assert_eq!(spare(&restored, 6), [2, 3], "the last of a lineage stays");
    }
}
