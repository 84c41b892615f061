//! Computes the wall-clock time that a majority of the voters has reached, and the timestamp that a leader writes into
//! a command.
//!
//! This guards against a minority of wrong clocks. If all clocks jump at once, each node uses the earlier of two times:
//! its time without the jump, and its time with the jump (`node_clock`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::{NodeId, TimestampMs};
use quorate_runtime::clock::{WallClock as _, monotonic};

use crate::leader::LeaderWatch;
use crate::network::Peers;
use crate::node_clock::NodeClock;

/// How far the time in a command may be ahead of the majority's time. The latest time in any command remains the
/// cluster's time until a repair, so a clock that is years ahead must not get into the log. The margin is needed because the
/// majority's time is some seconds old, which must not hold back a correct clock.
const AHEAD_MS: u64 = 60_000;
/// How long the majority's time is reused, since every command needs it.
const MAJORITY_TIME_LIFETIME: Duration = Duration::from_secs(1);

/// The time by a majority, and when it was computed.
#[derive(Clone, Copy)]
struct MajorityTime {
    at: Instant,
    time: TimestampMs,
}

impl MajorityTime {
    /// The latest time that a command may carry. The bound also advances when no voter answers: a command that is
    /// proposed then may still be committed.
    fn bound(self, now: Instant) -> TimestampMs {
        let since = u64::try_from(now.saturating_duration_since(self.at).as_millis()).unwrap_or(u64::MAX);
        TimestampMs(self.time.0.saturating_add(since).saturating_add(AHEAD_MS))
    }
}

/// The clock of this node, and those of the voters.
pub(crate) struct ClusterClock {
    own: Arc<NodeClock>,
    peers: Arc<Peers>,
    leader: LeaderWatch,
    /// The time by a majority, as of when enough voters had last answered.
    noted: Mutex<Option<MajorityTime>>,
}

impl ClusterClock {
    /// Uses the clock of this node, and reports it to the others from now on.
    pub(crate) fn new(own: Arc<NodeClock>, peers: Arc<Peers>, leader: LeaderWatch) -> Self {
        peers.clocks().set_clock(Arc::clone(&own));
        Self { own, peers, leader, noted: Mutex::default() }
    }

    /// The latest time that a majority of the voters has reached; `None` if too few have reported theirs lately. Only a
    /// leader hears from all.
    pub(crate) fn confirmed(&self) -> Option<TimestampMs> {
        let me = self.peers.node_id();
        let own = self.own.now();
        let heard = self.peers.clocks().heard();
        majority(&self.leader.voters(), |id| if id == me { Some(own) } else { heard.get(&id).copied() })
    }

    /// The time that a leader writes into a command: its own, but within the bound if a majority has reported its
    /// times. A newly elected leader knows the times of a majority, which came with the votes. Older versions report no
    /// time, and set no bound.
    pub(crate) fn command_time(&self) -> TimestampMs {
        let own = self.own.now();
        let now = monotonic();
        let mut noted = self.noted.lock();
        if noted.is_none_or(|noted| now.saturating_duration_since(noted.at) >= MAJORITY_TIME_LIFETIME) {
            *noted = self.confirmed().map(|time| MajorityTime { at: now, time }).or(*noted);
        }
        noted.map_or(own, |noted| own.min(noted.bound(now)))
    }
}

/// The latest time that a majority of each set has reached.
fn majority(sets: &[BTreeSet<NodeId>], reported: impl Fn(NodeId) -> Option<TimestampMs>) -> Option<TimestampMs> {
    let of_set = |voters: &BTreeSet<NodeId>| {
        let mut times: Vec<TimestampMs> = voters.iter().filter_map(|id| reported(*id)).collect();
        times.sort_unstable();
        times.iter().nth_back(voters.len() / 2).copied()
    };
    let times: Option<Vec<TimestampMs>> = sets.iter().map(of_set).collect();
    times?.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_timestamp_is_bounded_by_the_majority_time_plus_elapsed_time() {
        let at = monotonic();
        let time = TimestampMs(5_000);
        let noted = MajorityTime { at, time };
        assert_eq!(noted.bound(at), TimestampMs(65_000));
        assert_eq!(noted.bound(at + Duration::from_secs(30)), TimestampMs(95_000));
    }

    #[test]
    fn no_minority_moves_the_time() {
        /// What the voters 1, 2 and so on say; 0 for nothing. Then what a majority confirms.
        type Case<'a> = (&'a [u64], Option<u64>);
        let cases: [Case<'_>; 9] = [
            (&[5], Some(5)),
            (&[5, 9000], Some(5)),
            (&[5, 9000, 6], Some(6)),
            (&[9000, 5, 0], Some(5)),
            (&[9000, 0, 0], None),
            (&[9000, 9000, 7, 6, 5], Some(7)),
            (&[9000, 9000, 5, 0, 0], Some(5)),
            (&[1, 1, 5, 6, 7], Some(5)),
            (&[], None),
        ];
        for (reported, expected) in cases {
            let ids: BTreeSet<NodeId> = (1..=reported.len() as u64).map(NodeId).collect();
            let time = |NodeId(id)| Some(reported[id as usize - 1]).filter(|reported| *reported > 0).map(TimestampMs);
            assert_eq!(majority(&[ids], time), expected.map(TimestampMs), "{reported:?}");
        }
        // While voters are replaced, a majority of each set counts.
        let sets = [[1, 2, 3], [3, 4, 5]].map(|set| BTreeSet::from(set.map(NodeId)));
        assert_eq!(majority(&sets, |NodeId(id)| Some(TimestampMs(id * 10))), Some(TimestampMs(20)));
        assert_eq!(majority(&sets, |NodeId(id)| (id < 4).then_some(TimestampMs(id))), None);
        assert_eq!(majority(&[], |_| Some(TimestampMs(1))), None);
    }
}
