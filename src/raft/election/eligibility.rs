//! Checks whether this node could lead: how long the other voters take to answer, and how long a leader may wait for that. Of
//! the nodes that could lead, chooses the one that stands for election first.
//!
//! openraft reads its timeouts at the start and keeps them (`timeouts`). If a majority answers later than they allow,
//! a leader hears its followers but cannot count them: it commits nothing and confirms nothing. So each node measures
//! the round-trip times to the others, and reports a problem before that happens: to its operator, and to a leader that
//! would hand over to it.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use openraft::Config;
use quorate_core::model::NodeId;
use quorate_runtime::clock::monotonic;
use quorate_runtime::{log_info, log_warn};

use super::Elections;
use crate::network::RoundTrips;

/// Interval of the measurements, after the first ones.
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(10);
/// Interval of the first measurements, some of which open connections.
const INITIAL_MEASUREMENT_INTERVAL: Duration = Duration::from_secs(1);
const INITIAL_MEASUREMENTS: u32 = 6;
/// Time limit for a member to answer.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest round-trip time of a voter that a leader can count on. One twentieth is reserved for the work at both
/// ends.
fn limit(config: &Config) -> Duration {
    // An answer counts from the time its query was sent, and the next query is sent when the answer arrives.
    let limit = config.heartbeat_interval.min(config.election_timeout_max / 2);
    Duration::from_millis(limit) * 19 / 20
}

/// The settings for the shortest and longest silence before an election with which a voter at this distance counts.
fn settings_for(round_trip: Duration) -> (u64, u64) {
    let millis = u64::try_from(round_trip.as_millis()).unwrap_or(u64::MAX / 100);
    let shortest = (millis * 33 / 10).div_ceil(100) * 100;
    (shortest, shortest * 2)
}

/// Why a node could not lead: voters that are too far away.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ExcessiveLatency {
    /// The other voters that answer too late, with their round-trip times.
    voters: RoundTrips,
    limit: Duration,
    /// Whether the remaining voters are no majority.
    pub(crate) fatal: bool,
}

/// Checks whether `me` could lead `voters`. A voter that does not answer at all is not counted as distant.
fn excessive_latency(
    me: NodeId,
    voters: &BTreeSet<NodeId>,
    round_trips: &RoundTrips,
    limit: Duration,
) -> Option<ExcessiveLatency> {
    let late = round_trips.iter().filter(|(id, time)| **id != me && voters.contains(*id) && **time >= limit);
    let late: RoundTrips = late.map(|(id, time)| (*id, *time)).collect();
    let in_time = voters.len() - late.len();
    (!late.is_empty()).then(|| ExcessiveLatency { fatal: in_time * 2 <= voters.len(), voters: late, limit })
}

impl std::fmt::Display for ExcessiveLatency {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut who = String::new();
        for (id, time) in &self.voters {
            let comma = if who.is_empty() { "" } else { ", " };
            write!(who, "{comma}node {id} answers after {} ms", time.as_millis())?;
        }
        let (shortest, longest) = settings_for(self.voters.values().copied().max().unwrap_or_default());
        let so = if self.fatal { "so this node cannot lead" } else { "so a leader here cannot count on it" };
        write!(
            f,
            "{who}, but a leader needs answers within {} ms, {so}: set raft.election_timeout_min_ms to at least \
             {shortest} and raft.election_timeout_max_ms to at least {longest}, on every node",
            self.limit.as_millis()
        )
    }
}

impl Elections {
    /// Why this node could not lead, as far as was measured.
    pub(crate) fn too_far(&self) -> Option<ExcessiveLatency> {
        let voters: BTreeSet<NodeId> = self.leader.voters().into_iter().flatten().collect();
        let me = self.peers.node_id();
        let concerned = voters.contains(&me);
        concerned
            .then(|| excessive_latency(me, &voters, &self.peers.round_trips(), limit(self.raft.config())))
            .flatten()
    }

    /// Measures the round-trip times to the other members, for as long as the replica lives. Logs why this node could
    /// not lead, and that its clock is wrong.
    pub(crate) async fn measure_round_trips(self: Arc<Self>) {
        let mut leader = self.leader.clone();
        let mut reported = None;
        let mut measured = 0;
        let mut members = Vec::new();
        let mut distrusted = false;
        loop {
            if members != leader.members() {
                (members, measured) = (leader.members(), 0);
            }
            self.measure().await;
            let wrong_clock = self.peers.wrong_clock();
            if let Some(wrong) = wrong_clock.filter(|_| !distrusted) {
                log_warn!("{wrong}");
            }
            distrusted = wrong_clock.is_some();
            let found = self.too_far();
            measured += 1;
            if measured >= INITIAL_MEASUREMENTS && found.as_ref().map(|found| found.voters.len()) != reported {
                reported = found.as_ref().map(|found| found.voters.len());
                match found {
                    Some(found) => log_warn!("{found}"),
                    None => log_info!("all voters answer fast enough for a leader here"),
                }
            }
            let pause =
                if measured < INITIAL_MEASUREMENTS { INITIAL_MEASUREMENT_INTERVAL } else { MEASUREMENT_INTERVAL };
            if tokio::time::timeout(pause, leader.changed()).await == Ok(false) {
                return;
            }
        }
    }

    async fn measure(&self) {
        let others = self.peers.others();
        join_all(others.iter().map(|(id, address)| self.peers.measure(address, *id, MEASUREMENT_TIMEOUT))).await;
    }
}

// Chooses the node that stands for election first when the leader has fallen silent.
//
// openraft lets each voter wait for a random time, so that they do not all stand at once. If votes take about as long
// to arrive as those times differ, they collide anyway: each has voted for itself when another voter asks, and nobody wins. So
// one voter, the same in the view of all, stands before the others may. It first asks whether it would be elected,
// which does not disturb a leader that a majority hears; and if it fails, the others follow at random as usual.

/// The number of attempts of the first candidate during one silence. By then the other voters have had their turns, too.
const ATTEMPTS: u32 = 4;

/// The voter that stands first: the lowest id of those that may succeed `leader`.
fn first(
    voters: impl IntoIterator<Item = NodeId>,
    leader: NodeId,
    may_lead: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    voters.into_iter().filter(|id| *id != leader && may_lead(*id)).min()
}

impl Elections {
    /// The time at which this node stands first, if nothing is heard from the leader until then; and the pause between
    /// two attempts. `None` if another node stands first.
    fn first_candidacy(&self) -> Option<(Instant, Duration)> {
        let (leader, _) = self.leader.current()?;
        let voters = self.leader.voters().into_iter().flatten();
        let settings = self.tables.settings();
        let too_far = self.peers.cannot_lead();
        let may_lead = |id| settings.is_home(id) && !too_far.contains_key(&id);
        let is_first = first(voters, leader, may_lead) == Some(self.peers.node_id());
        let config = self.raft.config();
        let lease = config.election_timeout_max;
        let pause = config.election_timeout_min / 2;
        // After the lease, no node stays with the leader; openraft's own turns begin two pauses later.
        let turn = self.leader.heard_at() + Duration::from_millis(lease + pause);
        let is_near = self.too_far().is_none_or(|found| !found.fatal);
        (is_first && is_near && leader != self.peers.node_id()).then_some((turn, Duration::from_millis(pause)))
    }

    /// Stands for election first when this node is the first candidate, for as long as the replica lives.
    pub(crate) async fn run_first_candidacy(self: Arc<Self>) {
        let mut leader = self.leader.clone();
        let mut attempts = 0;
        loop {
            let turn = self.first_candidacy();
            let wait = match turn {
                Some((at, _)) if at > monotonic() => {
                    attempts = 0;
                    Some(at)
                }
                // The leader may be heard again.
                Some((_, pause)) if attempts == ATTEMPTS => Some(monotonic() + pause * ATTEMPTS),
                Some((_, pause)) => {
                    attempts += 1;
                    if self.raft.trigger().elect(true).await.is_err() {
                        return;
                    }
                    Some(monotonic() + pause)
                }
                None => None,
            };
            let changed = leader.changed();
            let lives = match wait {
                Some(at) => tokio::time::timeout_at(at.into(), changed).await.unwrap_or(true),
                None => changed.await,
            };
            if !lives {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Lineage, NodeIdentity};

    use super::*;
    use crate::election::timeouts;
    use crate::testing::quick_replica;

    fn limit_with(shortest: u64, longest: u64) -> Duration {
        let mut options =
            quick_replica(std::path::Path::new(""), NodeIdentity { lineage: Lineage(1), node_id: NodeId(1) });
        options.heartbeat = Duration::from_millis(100);
        options.election_timeout = (Duration::from_millis(shortest), Duration::from_millis(longest));
        limit(&timeouts::raft_config(&options, false).expect("a configuration that openraft takes"))
    }

    #[test]
    fn the_defaults_are_for_300_ms_and_what_is_proposed_for_more_is_enough() {
        assert!(limit_with(1000, 2000) > Duration::from_millis(310));
        for away in [100, 310, 400, 500, 1000, 5000] {
            let away = Duration::from_millis(away);
            let (shortest, longest) = settings_for(away);
            let limit = limit_with(shortest, longest);
            assert!(limit > away, "{away:?}: {shortest} and {longest} allow {limit:?}");
        }
    }

    #[test]
    fn a_leader_needs_a_majority_that_is_near() {
        let limit = Duration::from_millis(300);
        let voters = |count| (1..=count).map(NodeId).collect::<BTreeSet<NodeId>>();
        // How many voters, the round trips of those after the first in milliseconds (0: not known), and who is too far,
        // for whom.
        for (count, away, late, fatal) in [
            (3, &[10, 299][..], 0, false),
            (3, &[10, 300], 1, false),
            (3, &[400, 300], 2, true),
            (3, &[400, 0], 1, false),
            (2, &[300], 1, true),
            (4, &[10, 300, 300], 2, true),
            (5, &[10, 10, 300, 300], 2, false),
            (5, &[10, 300, 300, 300], 3, true),
            (3, &[10, 10, 400, 400], 0, false),
        ] {
            let known = (2..).zip(away).filter(|(_, time)| **time > 0);
            let known = known.map(|(id, time)| (NodeId(id), Duration::from_millis(*time))).collect();
            let found = excessive_latency(NodeId(1), &voters(count), &known, limit);
            assert_eq!(found.as_ref().map_or(0, |found| found.voters.len()), late, "{away:?}");
            assert_eq!(found.is_some_and(|found| found.fatal), fatal, "{away:?}");
        }
    }

    #[test]
    fn it_says_who_is_too_far_and_what_to_set() {
        let known = [(2, 410), (3, 20), (4, 350)].map(|(id, ms)| (NodeId(id), Duration::from_millis(ms))).into();
        let found =
            excessive_latency(NodeId(1), &BTreeSet::from([1, 2, 3, 4].map(NodeId)), &known, Duration::from_millis(316))
                .expect("two are too far");
        let text = found.to_string();
        for part in [
            "node 2 answers after 410 ms, node 4",
            "within 316 ms, so this node cannot lead",
            "min_ms to at least 1400 ",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn all_agree_on_who_is_first() {
        let anywhere = |_| true;
        assert_eq!(first([1, 2, 3].map(NodeId), NodeId(1), anywhere), Some(NodeId(2)));
        assert_eq!(first([3, 2, 1].map(NodeId), NodeId(2), anywhere), Some(NodeId(1)));
        assert_eq!(
            first([1, 2, 3].map(NodeId), NodeId(1), |id| id.0 > 2),
            Some(NodeId(3)),
            "the home region comes first"
        );
        assert_eq!(first([1].map(NodeId), NodeId(1), anywhere), None);
    }
}
