//! Remembers what the leader had committed a moment ago. A member that has that much of the log has *caught up*.
//!
//! The number of missing entries says nothing: an import of gigabytes has only hundreds, and a busy cluster commits
//! thousands in the time of one distant answer.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The most samples within one moment.
const SAMPLES: u32 = 50;

/// Samples of the commit index, oldest first. A missing sample only makes the rule stricter.
#[derive(Debug, Default)]
pub(crate) struct RecentCommits(Mutex<VecDeque<(Instant, u64)>>);

impl RecentCommits {
    /// Records the commit index of `now`, and returns the earliest one that was recorded within the last `moment`.
    pub(super) fn observe(&self, now: Instant, committed: u64, moment: Duration) -> u64 {
        let mut samples = self.0.lock();
        samples.retain(|(at, _)| now.saturating_duration_since(*at) <= moment);
        if samples.back().is_none_or(|(at, _)| now.saturating_duration_since(*at) >= moment / SAMPLES) {
            samples.push_back((now, committed));
        }
        samples.front().map_or(committed, |(_, earlier)| *earlier)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_commits_of_the_last_moment_may_be_missing() {
        let (commits, begin) = (RecentCommits::default(), Instant::now());
        for (ms, committed, required) in
            [(0, 10, 10), (500, 90_000, 10), (1_000, 200_000, 10), (1_001, 200_001, 90_000), (9_000, 200_002, 200_002)]
        {
            let now = begin + Duration::from_millis(ms);
            assert_eq!(commits.observe(now, committed, Duration::from_secs(1)), required, "after {ms} ms");
        }
    }
}
