//! Notices a silent node from calls that their callers give up, as `tokio::time::timeout` does. Such a call ends before the failover
//! can leave the node, so without this every later call would begin there again.

use std::time::Duration;

use tokio::time::Instant;

/// How long callers must have waited in vain before their node is left. A call that is dropped at once says nothing about its node.
const MAX_WAIT: Duration = Duration::from_millis(200);

/// The time that abandoned calls have waited since the last answer. Calls that waited together count once.
#[derive(Debug, Default)]
pub(crate) struct AbandonedCalls {
    waited: Duration,
    last_end: Option<Instant>,
}

impl AbandonedCalls {
    pub(crate) fn note_answer(&mut self, now: Instant) {
        *self = Self { waited: Duration::ZERO, last_end: Some(now) };
    }

    /// Counts a call that was given up at `now`. Returns whether its node should be left.
    pub(crate) fn add(&mut self, begun: Instant, now: Instant) -> bool {
        let uncounted = self.last_end.replace(now).map_or(begun, |end| end.max(begun));
        self.waited += now.saturating_duration_since(uncounted);
        let is_silent = self.waited >= MAX_WAIT;
        if is_silent {
            self.waited = Duration::ZERO;
        }
        is_silent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_time_without_an_answer_counts_and_only_once() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut calls = AbandonedCalls::default();
        assert!((0..100).all(|_| !calls.add(at(0), at(5))), "a hundred calls that were dropped together");
        assert!((1..100).all(|second| !calls.add(at(second * 1000), at(second * 1000 + 1))), "dropped at once");
        calls.note_answer(at(100_000));
        assert!(!calls.add(at(200_000), at(200_150)));
        assert!(calls.add(at(300_000), at(300_050)), "two callers with little patience");
        assert!(!calls.add(at(400_000), at(400_150)), "the next node begins anew");
        assert!(calls.add(at(500_000), at(502_000)));
        calls.note_answer(at(601_990));
        assert!(!calls.add(at(600_000), at(602_000)), "a slow list at a node that answers other calls");
    }
}
