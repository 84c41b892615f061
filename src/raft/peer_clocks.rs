//! Tracks the wall clocks of the other members: each node sends its time with every message and every reply.
//!
//! These times are not exact, and must not be used where that matters: an answer is as old as the message that it
//! answers.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::{ClockJump, NodeId, TimestampMs};
use quorate_runtime::clock::monotonic;
use quorate_wire::quorate::peer::Announcement;

use crate::node_clock::{ClockReport, NodeClock};

/// How long a reported time is used, counted from the message that it answers. A leader hears from each member several
/// times a second.
const CURRENT: Duration = Duration::from_secs(10);

/// The clock of this node, and the last reported times of the others.
#[derive(Default)]
pub(crate) struct PeerClocks {
    own: OnceLock<Arc<NodeClock>>,
    heard: Mutex<BTreeMap<NodeId, (Instant, TimestampMs)>>,
}

impl PeerClocks {
    /// Sets the clock whose time this node reports. Only the first call counts.
    pub(crate) fn set_clock(&self, clock: Arc<NodeClock>) {
        let _ = self.own.set(clock);
    }

    /// The time that this node reports; 0 for none.
    pub(crate) fn reported_time(&self) -> u64 {
        self.report().time.0
    }

    fn report(&self) -> ClockReport {
        self.own.get().map(|clock| clock.report()).unwrap_or_default()
    }

    /// `announcement` with the time of this node, and the jump that it distrusts.
    pub(crate) fn announce(&self, announcement: Announcement) -> Announcement {
        let ClockReport { time, jump } = self.report();
        Announcement {
            clock_ms: time.0,
            clock_jump_ms: jump.map_or(0, |jump| jump.ahead_ms),
            clock_jump_age_ms: jump.map_or(0, |jump| u64::try_from(jump.lasted.as_millis()).unwrap_or(u64::MAX)),
            ..announcement
        }
    }

    /// Passes on a jump that another member distrusts. Comes before the message is acted on, so no answer has the distrusted
    /// time.
    pub(crate) fn note_jump(&self, announcement: Option<&Announcement>) {
        if let Some(own) = self.own.get() {
            own.adopt_distrust(report_of(announcement));
        }
    }

    /// Records the time that `node_id` reported in answer to a message sent at `asked`.
    pub(crate) fn record_answer(&self, node_id: NodeId, asked: Instant, announcement: Option<&Announcement>) {
        let reported = report_of(announcement);
        let now = monotonic();
        let mut heard = self.heard.lock();
        // This bounds their number by the number of nodes contacted within that time.
        heard.retain(|_, (asked, _)| now.saturating_duration_since(*asked) < CURRENT);
        if reported.time.0 > 0 && heard.get(&node_id).is_none_or(|(known, _)| *known <= asked) {
            heard.insert(node_id, (asked, reported.earliest()));
        }
    }

    /// The recently reported times of the others; of one that distrusts a jump, the earlier of its two.
    pub(crate) fn heard(&self) -> BTreeMap<NodeId, TimestampMs> {
        let now = monotonic();
        let heard = self.heard.lock();
        let current = heard.iter().filter(|(_, (asked, _))| now.saturating_duration_since(*asked) < CURRENT);
        current.map(|(node_id, (_, reported))| (*node_id, *reported)).collect()
    }
}

fn report_of(announcement: Option<&Announcement>) -> ClockReport {
    let Some(reported) = announcement else { return ClockReport::default() };
    let jump =
        ClockJump { ahead_ms: reported.clock_jump_ms, lasted: Duration::from_millis(reported.clock_jump_age_ms) };
    ClockReport { time: TimestampMs(reported.clock_ms), jump: (jump.ahead_ms != 0).then_some(jump) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_answer_counts_until_it_is_old() {
        let clocks = PeerClocks::default();
        let now = monotonic();
        let ago = |seconds| now.checked_sub(Duration::from_secs(seconds)).expect("the machine has run for so long");
        for (node_id, asked, reported) in
            [(1, ago(1), 500), (1, ago(2), 400), (2, ago(11), 600), (3, now, 0), (4, now, 7)]
        {
            clocks.record_answer(
                NodeId(node_id),
                asked,
                Some(&Announcement { clock_ms: reported, ..Announcement::default() }),
            );
        }
        assert_eq!(clocks.heard(), BTreeMap::from([(NodeId(1), TimestampMs(500)), (NodeId(4), TimestampMs(7))]));
        assert_eq!(clocks.reported_time(), 0, "nobody has said which clock is this node's");
    }

    #[test]
    fn a_member_that_distrusts_a_jump_counts_with_its_earlier_time() {
        let clocks = PeerClocks::default();
        for (node_id, clock_jump_ms) in [(1, 300), (2, -300), (3, i64::MIN)] {
            let reported = Announcement { clock_ms: 500, clock_jump_ms, ..Announcement::default() };
            clocks.record_answer(NodeId(node_id), monotonic(), Some(&reported));
        }
        assert_eq!(Vec::from_iter(clocks.heard().into_values()), [500, 200, 0].map(TimestampMs));
    }
}
