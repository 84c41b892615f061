//! Records, on the leader, when each node asked for a read index. A write that waits for an unresponsive node uses this
//! history to tell how stale that node's data must be.
//!
//! A node counts the age of its state from such a request. So the state of a node that lacks an entry is at least as
//! old as the node's last request for an index before that entry.
//!
//! The requests of a process that has reported its stop no longer count. That report may arrive late, when the node's next
//! process runs already, so each process has its own requests.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_core::model::{NodeId, Revision};

/// Requests within this time are recorded together, so a write may wait that much longer than it must.
const SPAN: Duration = Duration::from_millis(250);
/// The most spans of one process: over a minute. Older ones are merged.
const MAX_SPANS: usize = 256;
/// The most processes that are told apart.
const MAX_PROCESSES: usize = 1_024;

/// The requests that one node has received. Whatever is forgotten counts as later than it was.
#[derive(Debug, Default)]
pub(super) struct ReadIndexHistory {
    /// The last term in which this node led.
    term: Option<u64>,
    /// Until this time, an earlier leader may have given any node any index.
    elected_at: Duration,
    /// The requests until this time are forgotten.
    forgotten_at: Option<Duration>,
    by_process: BTreeMap<(NodeId, u64), VecDeque<Requests>>,
    stops: BTreeMap<NodeId, Stop>,
}

/// The last stop that a node has reported.
#[derive(Debug, Clone, Copy)]
struct Stop {
    process: u64,
    /// A term that had a leader by then. No leader of an earlier term has given an index to a later process.
    term: u64,
}

/// Consecutive requests of one process.
#[derive(Debug, Clone, Copy)]
struct Requests {
    /// None of them was given an earlier index.
    min_index: Revision,
    first: Duration,
    last: Duration,
}

impl ReadIndexHistory {
    /// Records that this node leads in `term`.
    pub(super) fn lead(&mut self, term: u64, now: Duration) {
        if self.term != Some(term) {
            (self.term, self.elected_at) = (Some(term), now);
        }
    }

    /// Records a request that has arrived, and is going to get `min_index` or a later one.
    pub(super) fn record(&mut self, node_id: NodeId, process: u64, min_index: Revision, now: Duration) {
        if self.stops.get(&node_id).is_some_and(|stop| stop.process == process) {
            return;
        }
        if self.by_process.len() >= MAX_PROCESSES {
            self.by_process.clear();
            self.stops.clear();
            self.forgotten_at = Some(now);
        }
        let spans = self.by_process.entry((node_id, process)).or_default();
        match spans.back_mut() {
            Some(span) if span.min_index == min_index || now < span.first + SPAN => span.last = now,
            Some(_) | None => spans.push_back(Requests { min_index, first: now, last: now }),
        }
        if spans.len() > MAX_SPANS
            && let Some(oldest) = spans.pop_front()
        {
            spans[0].min_index = oldest.min_index;
        }
    }

    /// Records that a process has given its last answer, while it knew the leader of `term`.
    pub(super) fn record_stop(&mut self, node_id: NodeId, process: u64, term: u64) {
        self.by_process.remove(&(node_id, process));
        self.stops.insert(node_id, Stop { process, term });
    }

    /// For how long the node has been given no index before `at`.
    pub(super) fn silence(&self, node_id: NodeId, at: Revision, now: Duration) -> Duration {
        let processes = self.by_process.range((node_id, 0)..=(node_id, u64::MAX));
        let last_requests =
            processes.filter_map(|(_, spans)| Some(spans.iter().rfind(|span| span.min_index < at)?.last));
        let has_stopped_since = self.stops.get(&node_id).is_some_and(|stop| Some(stop.term) == self.term);
        let by_earlier_leader = (!has_stopped_since).then_some(self.elected_at);
        let last = last_requests.chain(by_earlier_leader).chain(self.forgotten_at).max();
        last.map_or(Duration::MAX, |last| now.saturating_sub(last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn a_node_is_silent_since_it_was_last_given_an_index_before_the_write() {
        let mut history = ReadIndexHistory::default();
        history.lead(2, second(1));
        for (index, time) in [(5, 2), (5, 3), (7, 4), (9, 6)] {
            history.record(NodeId(3), 1, Revision::new(index), second(time));
        }
        history.lead(2, second(7));
        let silence =
            |history: &ReadIndexHistory, node, at| history.silence(NodeId(node), Revision::new(at), second(10));
        assert_eq!([5, 6, 7, 8, 100].map(|at| silence(&history, 3, at)), [9, 7, 7, 6, 4].map(second));
        assert_eq!(silence(&history, 4, 100), second(9), "an earlier leader may have answered it");
        history.lead(4, second(8));
        assert_eq!(silence(&history, 3, 6), second(2));
    }

    #[test]
    fn a_stop_counts_for_one_process_and_one_term() {
        let (node, index) = (NodeId(3), Revision::new(5));
        let silence = |history: &ReadIndexHistory| history.silence(node, Revision::new(9), second(10));
        let mut history = ReadIndexHistory::default();
        history.lead(2, second(1));
        history.record(node, 71, index, second(2));
        history.record_stop(node, 71, 2);
        history.record(node, 71, index, second(3));
        assert_eq!(silence(&history), Duration::MAX);

        history.record(node, 72, index, second(4));
        history.record_stop(node, 71, 2);
        assert_eq!(silence(&history), second(6), "a late report says nothing about the next process");

        history.record_stop(node, 72, 2);
        history.lead(4, second(8));
        assert_eq!(silence(&history), second(2), "the leader of term 3 may have answered another process");
    }

    #[test]
    fn a_forgotten_read_index_counts_as_later() {
        let mut history = ReadIndexHistory::default();
        for time in 1..=1_000 {
            history.record(NodeId(3), 1, Revision::new(time), second(time));
        }
        assert_eq!(history.by_process[&(NodeId(3), 1)].len(), MAX_SPANS);
        assert_eq!(history.silence(NodeId(3), Revision::new(2), second(1_000)), second(255));
        assert_eq!(history.silence(NodeId(3), Revision::new(991), second(1_000)), second(10));
    }
}
