//! Records, on the leader, when each node asked for a read index. A write that waits for an unresponsive node uses this
//! history to tell how stale that node's data must be.
//!
//! A node counts the age of its state from such a request. So the state of a node that lacks an entry is at least as
//! old as the node's last request for an index before that entry.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_core::model::{NodeId, Revision};

/// Requests within this time are recorded together, so a write may wait that much longer than it must.
const SPAN: Duration = Duration::from_millis(250);
/// The most spans of one node: over a minute. Older ones are merged.
const MAX_SPANS: usize = 256;
/// The most nodes that are told apart.
const MAX_NODES: usize = 1_024;

/// The requests that one node has received. Whatever is forgotten counts as later than it was.
#[derive(Debug, Default)]
pub(super) struct ReadIndexHistory {
    /// The last term in which this node led.
    term: Option<u64>,
    /// Until this time, any node may have been given any index: by an earlier leader, for example.
    complete_from: Duration,
    by_node: BTreeMap<NodeId, VecDeque<Requests>>,
}

/// Consecutive requests of one node.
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
            *self = Self { term: Some(term), complete_from: now, by_node: BTreeMap::new() };
        }
    }

    /// Records a request that has arrived, and is going to get `min_index` or a later one.
    pub(super) fn record(&mut self, node_id: NodeId, min_index: Revision, now: Duration) {
        if self.by_node.len() >= MAX_NODES {
            self.by_node.clear();
            self.complete_from = now;
        }
        let spans = self.by_node.entry(node_id).or_default();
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

    /// For how long the node has been given no index before `at`.
    pub(super) fn silence(&self, node_id: NodeId, at: Revision, now: Duration) -> Duration {
        let span = self.by_node.get(&node_id).and_then(|spans| spans.iter().rfind(|span| span.min_index < at));
        now.saturating_sub(span.map_or(Duration::ZERO, |span| span.last).max(self.complete_from))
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
            history.record(NodeId(3), Revision::new(index), second(time));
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
    fn a_forgotten_read_index_counts_as_later() {
        let mut history = ReadIndexHistory::default();
        for time in 1..=1_000 {
            history.record(NodeId(3), Revision::new(time), second(time));
        }
        assert_eq!(history.by_node[&NodeId(3)].len(), MAX_SPANS);
        assert_eq!(history.silence(NodeId(3), Revision::new(2), second(1_000)), second(255));
        assert_eq!(history.silence(NodeId(3), Revision::new(991), second(1_000)), second(10));
    }
}
