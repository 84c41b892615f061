//! Detects whether commits keep up with proposals.
//!
//! Proposals that arrive faster than they commit wait in Raft, in order: if that continues, each write is slower than
//! the previous one, until the limit of writes in flight is reached. Proposals that commit late are the sign of this.
//! Proposals that do not commit at all are no sign, because there may be no leader at the moment, and they are served
//! once there is one.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A proposal that takes longer than this to be answered is late.
const MAX_LATENCY: Duration = Duration::from_millis(500);
/// A backlog exists once everything has been late for this long: after an election, waiting proposals are late, but
/// soon done.
const BACKLOG_DELAY: Duration = Duration::from_secs(1);
/// With at most this many proposals in flight, another proposal is always accepted: its latency shows whether the
/// backlog is gone.
const ALWAYS_ACCEPTED: usize = 64;

/// Tracks how late proposals are.
#[derive(Debug, Default)]
pub(crate) struct OverloadDetector {
    /// The end of the first proposal in the current, unbroken series of late ones.
    late_since: Mutex<Option<Instant>>,
}

impl OverloadDetector {
    /// Records that a proposal made at `proposed` is done.
    pub(crate) fn through(&self, proposed: Instant, now: Instant) {
        let mut late_since = self.late_since.lock();
        if now.saturating_duration_since(proposed) <= MAX_LATENCY {
            *late_since = None;
        } else {
            late_since.get_or_insert(now);
        }
    }

    /// Whether there is a backlog, with this many proposals in flight.
    pub(crate) fn has_backlog(&self, in_flight: usize, now: Instant) -> bool {
        in_flight > ALWAYS_ACCEPTED
            && self.late_since.lock().is_some_and(|since| now.saturating_duration_since(since) > BACKLOG_DELAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_exists_only_while_all_proposals_have_been_late_for_long() {
        let backlog = OverloadDetector::default();
        let begin = Instant::now();
        let at = |ms: u64| begin + Duration::from_millis(ms);
        assert!(!backlog.has_backlog(10_000, at(0)));
        // A burst after an election.
        backlog.through(at(0), at(2_000));
        backlog.through(at(100), at(2_100));
        assert!(!backlog.has_backlog(10_000, at(2_200)));
        backlog.through(at(2_150), at(2_250));
        assert!(!backlog.has_backlog(10_000, at(9_000)), "one of them was not late");
        // The lateness continues.
        backlog.through(at(9_000), at(9_600));
        backlog.through(at(9_900), at(10_500));
        assert!(!backlog.has_backlog(10_000, at(10_600)));
        assert!(backlog.has_backlog(10_000, at(10_601)) && !backlog.has_backlog(ALWAYS_ACCEPTED, at(10_601)));
        backlog.through(at(10_650), at(10_700));
        assert!(!backlog.has_backlog(10_000, at(10_700)));
    }
}
