//! Measures how long members have lacked entries of the leader's log.
//!
//! The number of missing entries says little: a busy cluster appends ten thousand in the time of one distant answer,
//! and an idle one none in a day.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use quorate_core::model::NodeId;
use quorate_runtime::telemetry::{METRICS, MemberLabels, seconds};

/// The number of remembered moments: one a second for a busy log.
const MAX_SAMPLES: usize = 4096;

/// The history of the end of the leader's log.
#[derive(Debug, Default)]
pub(crate) struct LogEndHistory(VecDeque<(Instant, u64)>);

impl LogEndHistory {
    /// Records that the log now ends at `index`.
    pub(crate) fn note(&mut self, now: Instant, index: u64) {
        if self.0.back().is_none_or(|(_, last)| *last != index) {
            self.0.push_back((now, index));
        }
        if self.0.len() > MAX_SAMPLES {
            self.0.pop_front();
        }
    }

    /// How long a member that has the log up to `matched` has lacked entries, as far back as is remembered.
    fn late(&self, now: Instant, matched: u64) -> Duration {
        let first = self.0.iter().find(|(_, end)| *end > matched);
        first.map_or(Duration::ZERO, |(at, _)| now.saturating_duration_since(*at))
    }

    /// Clears the history: this node does not lead, and knows nothing of the members.
    pub(crate) fn forget(&mut self) {
        if !self.0.is_empty() {
            self.0.clear();
            METRICS.member_lateness.clear();
        }
    }

    /// Publishes the lateness of the members whose last index is known.
    pub(crate) fn publish(&self, now: Instant, matched: &BTreeMap<NodeId, u64>) {
        // Removes the values of former members.
        METRICS.member_lateness.clear();
        for (member, matched) in matched {
            let late = seconds(self.late(now, *matched));
            METRICS.member_lateness.get_or_create(&MemberLabels { member: member.0 }).set(late);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_from_when_the_leader_had_the_first_missing_entry() {
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let mut ends = LogEndHistory::default();
        assert_eq!(ends.late(at(9), 0), Duration::ZERO);
        for (second, index) in [(0, 10), (1, 10), (5, 20), (6, 30)] {
            ends.note(at(second), index);
        }
        for (matched, late) in [(30, 0), (29, 3), (20, 3), (19, 4), (10, 4), (9, 9), (0, 9)] {
            assert_eq!(ends.late(at(9), matched), Duration::from_secs(late), "{matched}");
        }
        for second in 10..10_000 {
            ends.note(at(second), 100 + second);
        }
        assert_eq!(ends.late(at(10_000), 100), Duration::from_secs(MAX_SAMPLES as u64), "as far back as is remembered");
    }
}
