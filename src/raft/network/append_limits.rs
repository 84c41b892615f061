//! Estimates, from a follower's response times, how many bytes of the log may be in flight to that follower (the
//! *window*), and whether the follower is *near* (has a short round trip).
//!
//! Over a narrow or lossy link, large messages never arrive, and they delay heartbeats. So the bytes on their way to a node, in
//! one message or in several, adapt to what the link carries in about a second: they are halved after a message that took
//! longer or was lost, and doubled after a quick one.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::NodeId;

/// The largest limit: about what is read from the log at once.
pub(super) const MAX_APPEND_BYTES: usize = 2 << 20;
/// The limit of an unmeasured link. Over a narrow one, the largest message would break its stream, and still fill the uplink.
const FIRST_APPEND_BYTES: usize = 512 << 10;
/// The smallest limit: a message of this size arrives within seconds over any usable link.
const MIN_APPEND_BYTES: usize = 16 << 10;
/// A message that took longer was too large.
const SLOW_APPEND: Duration = Duration::from_secs(1);
/// A message that took no longer could have been larger.
const QUICK_APPEND: Duration = Duration::from_millis(250);

/// The time allowed for any message, however small: the other node's disk may be slow for a moment.
const BASE_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The additional time depends on the size: the slowest usable link, in bytes a second.
const MIN_BYTES_PER_SECOND: u64 = 32 << 10;

/// How long to wait for the answer to a message of this size. A broken connection is reported long before.
pub(super) fn answer_timeout(bytes: usize) -> Duration {
    BASE_ANSWER_TIMEOUT + Duration::from_millis(bytes as u64 * 1000 / MIN_BYTES_PER_SECOND)
}

/// How many bytes of the log may be on their way to each node.
#[derive(Debug, Default)]
pub(super) struct AppendSizeLimits {
    limits: Mutex<HashMap<NodeId, usize>>,
}

impl AppendSizeLimits {
    fn limit(&self, node_id: NodeId) -> Option<usize> {
        self.limits.lock().get(&node_id).copied()
    }

    /// The same, also for a node whose link has not shown a limit.
    pub(super) fn window(&self, node_id: NodeId) -> usize {
        self.limit(node_id).unwrap_or(FIRST_APPEND_BYTES)
    }

    /// Records that a message was answered after `took`, of which `round_trip` is the latency of the link. `bytes` are its own,
    /// and those that were on their way before it.
    pub(super) fn answered(&self, node_id: NodeId, bytes: usize, took: Duration, round_trip: Duration) {
        match took.saturating_sub(round_trip) {
            on_its_way if on_its_way > SLOW_APPEND => self.change(node_id, bytes, |limit| limit / 2),
            on_its_way if on_its_way <= QUICK_APPEND => self.change(node_id, bytes, |limit| limit * 2),
            _ => {}
        }
    }

    /// Records that such a message was not answered.
    pub(super) fn lost(&self, node_id: NodeId, bytes: usize) {
        self.change(node_id, bytes, |limit| limit / 2);
    }

    fn change(&self, node_id: NodeId, bytes: usize, next: impl Fn(usize) -> usize) {
        let mut limits = self.limits.lock();
        let limit = limits.get(&node_id).copied().unwrap_or(FIRST_APPEND_BYTES);
        // The fate of a small message does not depend on its size.
        if bytes <= limit / 2 {
            return;
        }
        limits.insert(node_id, next(limit).clamp(MIN_APPEND_BYTES, MAX_APPEND_BYTES));
    }
}

/// A node that answers within this time is near.
const NEAR: Duration = Duration::from_millis(5);
/// For how long one such answer counts. Disks delay many answers, but not every heartbeat of this time.
const STAYS_NEAR: Duration = Duration::from_secs(2);
/// Full load does delay them all, and overlapping appends would add to it. So a near node stays near while its appends are this
/// large. If it has really become distant, that shows when the load falls.
const BUSY_APPEND_BYTES: usize = 4 << 10;

/// The nodes that are near, each with the time of the last answer that showed it.
#[derive(Debug, Default)]
pub(super) struct NearNodes(Mutex<HashMap<NodeId, Instant>>);

impl NearNodes {
    /// Records that an append of this size, or a heartbeat, was answered at `now`, after `took`.
    pub(super) fn answered(&self, node_id: NodeId, bytes: usize, took: Duration, now: Instant) {
        if took < NEAR || (bytes >= BUSY_APPEND_BYTES && self.contains(node_id, now)) {
            self.0.lock().insert(node_id, now);
        }
    }

    pub(super) fn contains(&self, node_id: NodeId, now: Instant) -> bool {
        self.0.lock().get(&node_id).is_some_and(|shown| now < *shown + STAYS_NEAR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(7);
    const WAY: Duration = Duration::from_millis(300);

    #[test]
    fn messages_shrink_until_they_get_through_and_grow_again() {
        let batches = AppendSizeLimits::default();
        let answered = |bytes, after| batches.answered(NODE, bytes, WAY + after, WAY);
        for expected in [FIRST_APPEND_BYTES, 2 * FIRST_APPEND_BYTES, MAX_APPEND_BYTES, MAX_APPEND_BYTES] {
            assert_eq!(batches.window(NODE), expected);
            answered(expected, QUICK_APPEND);
        }
        batches.lost(NODE, MAX_APPEND_BYTES);
        assert_eq!(batches.limit(NODE), Some(MAX_APPEND_BYTES / 2));
        answered(MAX_APPEND_BYTES / 2, 2 * SLOW_APPEND);
        assert_eq!(batches.limit(NODE), Some(MAX_APPEND_BYTES / 4));
        for after in [QUICK_APPEND, 2 * SLOW_APPEND] {
            answered(100, after);
            assert_eq!(batches.limit(NODE), Some(MAX_APPEND_BYTES / 4), "a small one says nothing about large ones");
        }
        answered(MAX_APPEND_BYTES / 4, SLOW_APPEND);
        assert_eq!(batches.limit(NODE), Some(MAX_APPEND_BYTES / 4), "it is as large as it should be");
        for _ in 0..20 {
            batches.lost(NODE, batches.limit(NODE).unwrap());
        }
        assert_eq!((batches.limit(NODE), batches.limit(NODE.next())), (Some(MIN_APPEND_BYTES), None));
        for _ in 0..7 {
            answered(batches.window(NODE), QUICK_APPEND);
        }
        assert_eq!(batches.window(NODE), MAX_APPEND_BYTES);
    }

    #[test]
    fn a_node_is_near_while_some_of_its_answers_are_quick() {
        let near = NearNodes::default();
        let now = Instant::now();
        near.answered(NODE, 0, NEAR, now);
        assert!(!near.contains(NODE, now));
        near.answered(NODE, 0, NEAR / 2, now);
        near.answered(NODE, 0, WAY, now + STAYS_NEAR / 2);
        assert!(near.contains(NODE, now + STAYS_NEAR / 2), "one late answer is no distance");
        assert!(!near.contains(NODE, now + STAYS_NEAR) && !near.contains(NODE.next(), now));
    }

    #[test]
    fn load_makes_no_near_node_distant_and_no_distant_one_near() {
        let near = NearNodes::default();
        let mut now = Instant::now();
        near.answered(NODE, 0, NEAR / 2, now);
        for _ in 0..10 {
            now += STAYS_NEAR / 2;
            near.answered(NODE, BUSY_APPEND_BYTES, WAY, now);
            near.answered(NODE.next(), BUSY_APPEND_BYTES, WAY, now);
            assert!(near.contains(NODE, now) && !near.contains(NODE.next(), now));
        }
    }
}
