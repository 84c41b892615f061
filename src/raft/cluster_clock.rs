//! The time, as far as a majority of the voters agrees.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::TimestampMs;
use quorate_runtime::clock::{WallClock, monotonic};

use crate::leader::LeaderWatch;
use crate::network::Peers;
use crate::replica::Replica;

/// How far a leader's stamps may be ahead of the time by a majority. The largest stamp remains the cluster's time for
/// ever, so a clock that is years ahead must not get into the log. The majority's time is some seconds old, which must
/// not hold back a correct clock.
const AHEAD_MS: u64 = 60_000;
/// How long the majority's time is reused: every command needs a stamp.
const MAJORITY_TIME_LIFETIME: Duration = Duration::from_secs(1);

/// The time by a majority, and when it was computed.
#[derive(Clone, Copy)]
struct MajorityTime {
    at: Instant,
    time: TimestampMs,
}

impl MajorityTime {
    /// The latest stamp that it allows. The time also advances when no voter answers: what is proposed then may still
    /// be committed.
    fn bound(self, now: Instant) -> TimestampMs {
        let since = u64::try_from(now.saturating_duration_since(self.at).as_millis()).unwrap_or(u64::MAX);
        TimestampMs(self.time.0.saturating_add(since).saturating_add(AHEAD_MS))
    }
}

/// The clock of this node, and those of the voters.
pub(crate) struct ClusterClock {
    own: Arc<dyn WallClock>,
    peers: Arc<Peers>,
    leader: LeaderWatch,
    /// The time by a majority, as of when enough voters had last answered.
    noted: Mutex<Option<MajorityTime>>,
}

impl ClusterClock {
    /// Uses the clock of this node, and reports it to the others from now on.
    pub(crate) fn new(own: Arc<dyn WallClock>, peers: Arc<Peers>, leader: LeaderWatch) -> Self {
        peers.clocks().set_clock(Arc::clone(&own));
        Self { own, peers, leader, noted: Mutex::default() }
    }

    /// The latest time that a majority of the voters has reached; `None` if too few have reported theirs lately. Only a
    /// leader hears from all.
    pub(crate) fn confirmed(&self) -> Option<TimestampMs> {
        let me = self.peers.me().node_id;
        let own = self.own.now();
        let heard = self.peers.clocks().heard();
        majority(&self.leader.voters(), |id| if id == me { Some(own) } else { heard.get(&id).copied() })
    }

    /// The time that a leader stamps into a command: its own, within the bound if a majority has reported theirs. A
    /// newly elected leader has heard from a majority: with their votes. Older versions report no time, and set no
    /// bound.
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
fn majority(sets: &[BTreeSet<u64>], said: impl Fn(u64) -> Option<TimestampMs>) -> Option<TimestampMs> {
    let of_set = |voters: &BTreeSet<u64>| {
        let mut times: Vec<TimestampMs> = voters.iter().filter_map(|id| said(*id)).collect();
        times.sort_unstable();
        times.iter().nth_back(voters.len() / 2).copied()
    };
    let times: Option<Vec<TimestampMs>> = sets.iter().map(of_set).collect();
    times?.into_iter().min()
}

// The wall clocks of the members: each node sends its time with every message and every reply.
//
// These times are not exact, and must not be used where that matters: an answer is as old as the message that it
// answers.

/// How long a reported time is used, counted from the message that it answers. A leader hears from each member several
/// times a second.
const CURRENT: Duration = Duration::from_secs(10);

/// The clock of this node, and the last reported times of the others.
#[derive(Default)]
pub(crate) struct PeerClocks {
    own: OnceLock<Arc<dyn WallClock>>,
    heard: Mutex<BTreeMap<u64, (Instant, TimestampMs)>>,
}

impl PeerClocks {
    /// Sets the clock whose time this node reports. Only the first call counts.
    pub(crate) fn set_clock(&self, clock: Arc<dyn WallClock>) {
        let _ = self.own.set(clock);
    }

    /// The time that this node reports; 0 for none.
    pub(crate) fn reported_time(&self) -> u64 {
        self.own.get().map_or(0, |clock| clock.now().0)
    }

    /// Records the time that `node_id` reported in answer to a message sent at `asked`.
    pub(crate) fn record_answer(&self, node_id: u64, asked: Instant, said: u64) {
        let now = monotonic();
        let mut heard = self.heard.lock();
        // This bounds their number by the number of nodes contacted within that time.
        heard.retain(|_, (asked, _)| now.saturating_duration_since(*asked) < CURRENT);
        if said > 0 && heard.get(&node_id).is_none_or(|(known, _)| *known <= asked) {
            heard.insert(node_id, (asked, TimestampMs(said)));
        }
    }

    /// The recently reported times of the others.
    pub(crate) fn heard(&self) -> BTreeMap<u64, TimestampMs> {
        let now = monotonic();
        let heard = self.heard.lock();
        let current = heard.iter().filter(|(_, (asked, _))| now.saturating_duration_since(*asked) < CURRENT);
        current.map(|(node_id, (_, said))| (*node_id, *said)).collect()
    }
}

// Notices that the wall clock of this node differs from those of the other members. Relationships expire by it, and
// certificates are checked by it, so a wrong one denies access on this node alone.

/// Clocks may differ by this much, in milliseconds. Synchronised ones differ by far less.
const MAX_SKEW_MS: i64 = 10_000;

/// How far this node's clock is ahead of those of most others, in milliseconds; negative if it is behind them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClockSkew(i64);

impl fmt::Display for ClockSkew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.unsigned_abs() / 1_000;
        let direction = if self.0 > 0 { "ahead of" } else { "behind" };
        write!(
            f,
            "the clock of this machine is {seconds} s {direction} those of most other nodes: synchronise it (NTP), since \
             expiration and certificates depend on it"
        )
    }
}

/// Compares this node's clock with those of the others, given how far each is ahead. This clock is wrong if more than half of them say so.
/// Of two nodes, both say it: nobody knows whose clock is right.
fn find_skew(mut others: Vec<i64>) -> Option<ClockSkew> {
    others.sort_unstable();
    // More than half of the others are ahead by at least the first number, and by at most the second.
    let least = *others.get(others.len().checked_sub(1)? / 2)?;
    let max_count = *others.get(others.len() / 2)?;
    if least > MAX_SKEW_MS {
        return Some(ClockSkew(-least));
    }
    (max_count < -MAX_SKEW_MS).then_some(ClockSkew(-max_count))
}

impl Replica {
    /// Whether the clock of this node is wrong, as far as the others have answered.
    pub(crate) fn wrong_clock(&self) -> Option<ClockSkew> {
        find_skew(self.peers().clocks_ahead())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_bound_by_what_a_majority_said_and_the_time_since() {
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
        for (said, expected) in cases {
            let ids: BTreeSet<u64> = (1..=said.len() as u64).collect();
            let time = |id: u64| Some(said[id as usize - 1]).filter(|said| *said > 0).map(TimestampMs);
            assert_eq!(majority(&[ids], time), expected.map(TimestampMs), "{said:?}");
        }
        // While voters are replaced, a majority of each set counts.
        let sets = [BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5])];
        assert_eq!(majority(&sets, |id| Some(TimestampMs(id * 10))), Some(TimestampMs(20)));
        assert_eq!(majority(&sets, |id| (id < 4).then_some(TimestampMs(id))), None);
        assert_eq!(majority(&[], |_| Some(TimestampMs(1))), None);
    }

    #[test]
    fn the_last_answer_counts_until_it_is_old() {
        let clocks = PeerClocks::default();
        let now = monotonic();
        let ago = |seconds| now.checked_sub(Duration::from_secs(seconds)).expect("the machine has run for so long");
        for (node_id, asked, said) in [(1, ago(1), 500), (1, ago(2), 400), (2, ago(11), 600), (3, now, 0), (4, now, 7)]
        {
            clocks.record_answer(node_id, asked, said);
        }
        assert_eq!(clocks.heard(), BTreeMap::from([(1, TimestampMs(500)), (4, TimestampMs(7))]));
        assert_eq!(clocks.reported_time(), 0, "nobody has said which clock is this node's");
    }

    #[test]
    fn a_clock_is_wrong_if_most_others_say_so() {
        const HOUR: i64 = 3_600_000;
        for (others, expected) in [
            (&[MAX_SKEW_MS][..], None),
            (&[], None),
            (&[HOUR], Some(-HOUR)),
            (&[-HOUR], Some(HOUR)),
            (&[0, HOUR], None),
            (&[0, -HOUR], None),
            (&[-HOUR, HOUR], None),
            (&[HOUR + 5, HOUR], Some(-HOUR)),
            (&[-HOUR - 5, -HOUR], Some(HOUR)),
            (&[HOUR, 0, HOUR], Some(-HOUR)),
            (&[-HOUR, 0, -HOUR, 0], None),
            (&[-HOUR, 0, -HOUR, -HOUR], Some(HOUR)),
        ] {
            assert_eq!(find_skew(others.to_vec()), expected.map(ClockSkew), "{others:?}");
        }
    }

    #[test]
    fn it_says_in_which_direction() {
        assert!(ClockSkew(61_000).to_string().contains("is 61 s ahead of those"));
        assert!(ClockSkew(-61_000).to_string().contains("is 61 s behind those"));
    }
}
