//! The latencies between all voters, and which voter would be a better leader than a given one. Plain values, no I/O.
//!
//! Example: node 1 leads, and its round trips to nodes 2 and 3 take 300 ms. Nodes 2 and 3 are 1 ms apart. A leader waits for
//! its nearest quorum, so node 1 needs 300 ms and node 2 would need 1 ms: node 2 is the better leader.
//!
//! Voters are compared with each other, so a cluster in which all are slow keeps its leader. The evidence is a window of
//! [`PERIODS`] periods, and is read in favor of the leader. A link of a successor counts with its mean latency. A link of the
//! leader does so only if slow probes recur throughout the window, and otherwise counts with its fastest probe: so a hiccup
//! moves nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::model::NodeId;
use quorate_runtime::log_debug;
use serde::{Deserialize, Serialize};

pub(crate) const PERIODS: usize = 4;
/// The latency of a probe that got no answer.
pub(crate) const FAILED: Duration = Duration::MAX;
/// A leader that reaches its quorum faster than this is never slow.
const NEGLIGIBLE: Duration = Duration::from_millis(20);
/// Shorter delays of single probes are noise: any busy machine has them. A lost TCP packet costs 200 ms.
const SPIKE: Duration = Duration::from_millis(100);
/// How many times faster the quorum of a successor must be.
const SPEEDUP: u32 = 4;

/// What one voter has measured of its round trips to another one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LinkLatency {
    /// The slowest probe of each period, newest period first; `None` for a period without probes.
    pub(crate) slowest: [Option<Duration>; PERIODS],
    /// The mean of the window, in which a failed probe counts with its timeout.
    pub(crate) mean: Option<Duration>,
    /// The fastest probe of the window.
    pub(crate) fastest: Option<Duration>,
    /// The fastest probe since the process started.
    pub(crate) baseline: Option<Duration>,
    /// For how long no answer has arrived within the time limit of a heartbeat.
    pub(crate) late_for: Duration,
}

impl LinkLatency {
    /// The measurements of both ends together. The higher mean counts: the leader's probes share a connection with its
    /// heartbeats, which make TCP repair a lost packet sooner than for a write or a forwarded request.
    fn merge(self, other: Self) -> Self {
        let least = |one: Option<Duration>, other| one.into_iter().chain(other).min();
        Self {
            slowest: std::array::from_fn(|period| self.slowest[period].max(other.slowest[period])),
            mean: self.mean.max(other.mean),
            fastest: least(self.fastest, other.fastest),
            baseline: least(self.baseline, other.baseline),
            late_for: self.late_for.max(other.late_for),
        }
    }

    /// The latency that the first, the last and one more period have seen; `None` until the window is full. On a link that loses
    /// 15% of its packets, one period in twenty has no slow probe.
    fn sustained(&self) -> Option<Duration> {
        let [newest, newer, older, oldest] = self.slowest;
        Some(newest?.min(oldest?).min(newer?.max(older?)))
    }

    /// The slowest probe, leaving out the worst period if there are several; `None` without probes.
    fn typical(&self) -> Option<Duration> {
        let mut slowest = self.slowest;
        slowest.sort_unstable_by(|one, other| other.cmp(one));
        slowest[1].or(slowest[0])
    }

    /// Whether the link has been about as fast as ever during the whole window.
    fn is_healthy(&self) -> bool {
        self.sustained().is_some() && self.mean.is_some_and(|mean| mean < self.usual_limit())
    }

    /// Whether the link has failed, or has become slow. A limit near the timeout of probes would not do: a flapping link
    /// reaches it only now and then, and leadership would move at a random later time.
    fn is_degraded(&self, subject: Subject) -> bool {
        self.repeated(subject).is_some_and(|slowest| slowest >= SPIKE) && self.latency(subject) >= self.usual_limit()
    }

    fn usual_limit(&self) -> Duration {
        slower_than(self.baseline.unwrap_or_default())
    }

    /// The slowest probe, as far as it counts against `subject`; `None` while too little is known.
    fn repeated(&self, subject: Subject) -> Option<Duration> {
        match subject {
            Subject::Leader => self.sustained(),
            Subject::BusyLeader => self.sustained().and(self.fastest),
            Subject::Candidate => self.typical(),
        }
    }

    /// The latency that counts against `subject`.
    fn latency(&self, subject: Subject) -> Duration {
        let Some(repeated) = self.repeated(subject) else { return Duration::ZERO };
        let has_spikes = repeated >= SPIKE && subject != Subject::BusyLeader;
        let latency = if has_spikes { self.mean } else { self.fastest }.unwrap_or_default();
        match subject {
            Subject::Leader | Subject::BusyLeader => latency,
            Subject::Candidate => latency.saturating_add(latency / 4 + NEGLIGIBLE / 3),
        }
    }
}

/// The least latency that is clearly more than the `usual` one.
fn slower_than(usual: Duration) -> Duration {
    usual.saturating_mul(2).saturating_add(NEGLIGIBLE)
}

/// A voter's answer to a probe.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoterReport {
    pub(crate) links: BTreeMap<NodeId, LinkLatency>,
    /// The leader that the voter follows.
    pub(crate) follows: Option<NodeId>,
    pub(crate) last_log_index: u64,
    pub(crate) has_slow_disk: bool,
    /// Whether the node is fenced, or may not vote for another reason.
    pub(crate) abstains: bool,
}

/// How the latency of a possible leader's own links is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    Leader,
    /// A leader that sends so much that its probes may queue behind its own data. Any successor would have the same queues, so
    /// only its fastest probes count.
    BusyLeader,
    /// A voter that is about to get the leadership. It must be faster than a leader must be to stay, so that it does stay.
    Candidate,
}

/// Why another voter would be a better leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Advantage {
    /// The time to reach a quorum, from the leader and from the successor.
    FasterQuorum { leader: Duration, successor: Duration },
    /// The successor's link to this voter is healthy, and the leader's has failed or become slow.
    Reaches(NodeId),
}

/// The recent reports of the voters, including this node's own.
#[derive(Debug, Default)]
pub(crate) struct Latencies {
    pub(crate) voters: BTreeSet<NodeId>,
    /// Voters of version 1.1 and earlier send none.
    pub(crate) reports: BTreeMap<NodeId, VoterReport>,
}

impl Latencies {
    /// The voter that should lead instead of `leader`, if there is one. `can_lead` excludes successors.
    pub(crate) fn better_leader(
        &self,
        leader: NodeId,
        subject: Subject,
        is_home: &dyn Fn(NodeId) -> bool,
        can_lead: &dyn Fn(NodeId) -> bool,
    ) -> Option<(NodeId, Advantage)> {
        if let Some(faster) = self.faster_leader(leader, subject, is_home, can_lead) {
            return Some(faster);
        }
        let mut better = Vec::new();
        for successor in self.successors(leader, can_lead) {
            let Some(gained) = self.gained_voter(leader, subject, successor) else {
                log_debug!(%leader, %successor, "no successor: it reaches no voter that the leader misses");
                continue;
            };
            if self.faster_leader(successor, Subject::Candidate, is_home, can_lead).is_some() {
                log_debug!(%leader, %successor, "no successor: it would be a slow leader");
                continue;
            }
            // A candidate is refused even so: the successor's other links may recover, and the candidate would then leave again.
            if subject != Subject::Candidate && !self.misses_fewer(leader, subject, successor) {
                log_debug!(%leader, %successor, "no successor: it misses the leader, or as many voters as the leader");
                continue;
            }
            better.push((successor, Advantage::Reaches(gained)));
        }
        better.into_iter().min_by_key(|(id, _)| (!is_home(*id), *id))
    }

    /// A voter that `leader` misses, and that `successor` reaches well and several times faster. An overloaded voter is slow
    /// towards both.
    fn gained_voter(&self, leader: NodeId, subject: Subject, successor: NodeId) -> Option<NodeId> {
        self.others(leader).filter(|voter| *voter != successor).find(|voter| {
            let (current, next) = (self.link(leader, *voter), self.link(successor, *voter));
            current.is_degraded(subject) && next.is_healthy() && next.mean <= Some(current.latency(subject) / SPEEDUP)
        })
    }

    /// Whether fewer voters would stay out after a handover, so that handovers end. An overloaded leader is slow towards its
    /// successor too.
    fn misses_fewer(&self, leader: NodeId, subject: Subject, successor: NodeId) -> bool {
        let current = self.others(leader).filter(|voter| self.misses(leader, *voter, subject)).count();
        let next = self.others(successor).filter(|voter| !self.link(successor, *voter).is_healthy()).count();
        next < current && self.link(successor, leader).is_healthy()
    }

    /// The voter that would reach a quorum several times faster than `leader`.
    fn faster_leader(
        &self,
        leader: NodeId,
        subject: Subject,
        is_home: &dyn Fn(NodeId) -> bool,
        can_lead: &dyn Fn(NodeId) -> bool,
    ) -> Option<(NodeId, Advantage)> {
        let current = self.quorum_latency(leader, |id| self.link(leader, id).latency(subject));
        if current < NEGLIGIBLE {
            log_debug!(%leader, ?subject, ?current, "not slow: the time to reach a quorum is negligible");
            return None;
        }
        // The operator has accepted the usual distance of the home region.
        let usual = self.quorum_latency(leader, |id| self.link(leader, id).baseline.unwrap_or_default());
        let stays_home = is_home(leader) && current < slower_than(usual);
        let mut faster = Vec::new();
        for successor in self.successors(leader, can_lead) {
            if stays_home && !is_home(successor) {
                log_debug!(%leader, %successor, ?current, ?usual, "no successor: the home region is as fast as usual");
                continue;
            }
            let next = self.quorum_latency(successor, |voter| {
                self.link(successor, voter).mean.filter(|_| voter != leader).unwrap_or(FAILED)
            });
            if next > current / SPEEDUP {
                log_debug!(%leader, %successor, ?current, ?next, "no successor: its quorum is not several times faster");
                continue;
            }
            faster.push((successor, next));
        }
        let (id, successor) = faster.into_iter().min_by_key(|(id, latency)| (!is_home(*id), *latency, *id))?;
        Some((id, Advantage::FasterQuorum { leader: current, successor }))
    }

    /// The voter that should start an election, if a quorum has had no timely answer from `leader` for `duration`, and the
    /// members of that quorum do answer `me` in time.
    pub(crate) fn challenger(
        &self,
        me: NodeId,
        leader: NodeId,
        duration: Duration,
        is_home: &dyn Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let is_late = |from: NodeId, to: NodeId| {
            self.reports.get(&from).and_then(|report| report.links.get(&to)).map(|link| link.late_for >= duration)
        };
        let is_near = |id: NodeId| id == me || is_late(me, id) == Some(false);
        let quorum: Vec<NodeId> =
            self.others(leader).filter(|id| is_late(*id, leader) == Some(true) && is_near(*id)).collect();
        if quorum.len() * 2 <= self.voters.len() {
            return None;
        }
        let followers = quorum.iter().map(|id| (*id, &self.reports[id])).filter(|(_, it)| it.follows == Some(leader));
        let first = followers.max_by_key(|(id, report)| (report.last_log_index, is_home(*id), std::cmp::Reverse(*id)));
        first.map(|(id, _)| id)
    }

    /// Whether the link from a possible leader to another voter has failed, or has become slow.
    pub(crate) fn misses(&self, leader: NodeId, voter: NodeId, subject: Subject) -> bool {
        self.link(leader, voter).is_degraded(subject)
    }

    /// Lowers what both ends have measured of a link to `latency`.
    pub(crate) fn cap(&mut self, one: NodeId, other: NodeId, latency: Duration) {
        for (from, to) in [(one, other), (other, one)] {
            let Some(link) = self.reports.get_mut(&from).and_then(|report| report.links.get_mut(&to)) else { continue };
            for measured in link.slowest.iter_mut().chain([&mut link.mean, &mut link.fastest]).flatten() {
                *measured = latency.min(*measured);
            }
        }
    }

    pub(crate) fn has_slow_disk(&self, voter: NodeId) -> bool {
        self.reports.get(&voter).is_some_and(|report| report.has_slow_disk)
    }

    fn others(&self, node_id: NodeId) -> impl Iterator<Item = NodeId> {
        self.voters.iter().copied().filter(move |id| *id != node_id)
    }

    fn successors(&self, leader: NodeId, can_lead: &dyn Fn(NodeId) -> bool) -> impl Iterator<Item = NodeId> {
        self.others(leader).filter(move |id| self.reports.contains_key(id) && !self.has_slow_disk(*id) && can_lead(*id))
    }

    fn link(&self, one: NodeId, other: NodeId) -> LinkLatency {
        let measured = |from, to| self.reports.get(from).and_then(|report| report.links.get(to)).copied();
        measured(&one, &other).unwrap_or_default().merge(measured(&other, &one).unwrap_or_default())
    }

    /// The time in which `leader` hears from a quorum, if each other voter answers after `latency`.
    fn quorum_latency(&self, leader: NodeId, latency: impl Fn(NodeId) -> Duration) -> Duration {
        let mut latencies: Vec<Duration> = self.others(leader).map(latency).chain([Duration::ZERO]).collect();
        latencies.sort_unstable();
        latencies[latencies.len() / 2]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_ANSWER: u64 = u64::MAX;

    fn ms(millis: u64) -> Duration {
        if millis == NO_ANSWER { FAILED } else { Duration::from_millis(millis) }
    }

    /// A link with this baseline, fastest probe, and slowest probe of each period, in milliseconds.
    fn link(baseline: u64, fastest: u64, slowest: [u64; PERIODS]) -> LinkLatency {
        let late_for = if fastest > 400 { Duration::from_secs(12) } else { Duration::ZERO };
        // One probe of six is the slowest of its period, and a probe times out after a second.
        let mean = Some(ms((fastest.min(1000) * 20 + slowest.iter().map(|it| it.min(&1000)).sum::<u64>()) / 24));
        let slowest = slowest.map(|millis| Some(ms(millis)));
        LinkLatency { slowest, mean, fastest: Some(ms(fastest)), baseline: Some(ms(baseline)), late_for }
    }

    fn steady(millis: u64) -> LinkLatency {
        link(millis, millis, [millis + 2; PERIODS])
    }

    /// Voters that follow node 1. `link` gets the lower id first.
    fn cluster(count: u64, link: impl Fn(u64, u64) -> LinkLatency) -> Latencies {
        let report = |id: u64| VoterReport {
            links: (1..=count).filter(|to| *to != id).map(|to| (NodeId(to), link(id.min(to), id.max(to)))).collect(),
            follows: (id != 1).then_some(NodeId(1)),
            ..VoterReport::default()
        };
        Latencies {
            voters: (1..=count).map(NodeId).collect(),
            reports: (1..=count).map(|id| (NodeId(id), report(id))).collect(),
        }
    }

    /// Three voters, of which node 1 has these links.
    fn with_leader(links: LinkLatency) -> Latencies {
        cluster(3, |low, _| if low == 1 { links } else { steady(1) })
    }

    fn successor(latencies: &Latencies, subject: Subject, home: &[u64]) -> Option<u64> {
        let is_home = |id: NodeId| home.is_empty() || home.contains(&id.0);
        latencies.better_leader(NodeId(1), subject, &is_home, &|_| true).map(|(id, _)| id.0)
    }

    #[test]
    fn a_leader_that_is_distant_or_loses_packets_has_a_successor_also_outside_the_home_region() {
        for links in [
            link(1, 300, [302; 4]),
            link(1, 40, [42; 4]),
            link(1, 1, [210, 630, 205, 400]),
            link(1, 1, [420, 3, 630, 205]),
        ] {
            for home in [&[][..], &[1]] {
                assert_eq!(successor(&with_leader(links), Subject::Leader, home), Some(2), "{links:?}");
                assert_eq!(successor(&with_leader(links), Subject::Candidate, home), Some(2), "{links:?}");
            }
            assert_eq!(successor(&with_leader(links), Subject::Leader, &[1, 3]), Some(3), "{links:?}");
        }
    }

    #[test]
    fn a_short_hiccup_noise_or_a_window_that_is_not_full_moves_nothing() {
        let young = LinkLatency { slowest: [Some(ms(300)), Some(ms(300)), Some(ms(300)), None], ..steady(300) };
        let hiccups =
            [[900, 900, 900, 3], [3, 900, 900, 900], [900, 3, 3, 900], [80; 4]].map(|slowest| link(1, 1, slowest));
        for links in [steady(1), steady(15), young].into_iter().chain(hiccups) {
            assert_eq!(successor(&with_leader(links), Subject::Leader, &[]), None, "{links:?}");
        }
    }

    #[test]
    fn voters_that_are_all_distant_or_all_overloaded_keep_their_leader() {
        let distant = cluster(3, |low, high| steady([0, 0, 0, 150, 250, 60][(low + high) as usize]));
        let overloaded = cluster(3, |low, _| link(1, 1, if low == 1 { [400; 4] } else { [20, 250, 30, 220] }));
        for latencies in [distant, overloaded] {
            assert_eq!(successor(&latencies, Subject::Leader, &[]), None, "{latencies:?}");
        }
    }

    #[test]
    fn queues_behind_the_writes_of_a_busy_leader_do_not_count_but_its_distance_does() {
        assert_eq!(successor(&with_leader(link(1, 1, [500; 4])), Subject::BusyLeader, &[]), None);
        assert_eq!(successor(&with_leader(link(1, 300, [500; 4])), Subject::BusyLeader, &[]), Some(2));
    }

    #[test]
    fn a_home_region_that_is_as_fast_as_ever_keeps_and_gets_the_leadership() {
        let latencies = with_leader(link(150, 150, [170; 4]));
        assert_eq!(successor(&latencies, Subject::Leader, &[1]), None);
        assert_eq!(successor(&latencies, Subject::Candidate, &[1]), None);
        assert_eq!(successor(&latencies, Subject::Leader, &[]), Some(2));
    }

    #[test]
    fn a_slow_follower_moves_nothing_and_succeeds_no_slow_leader() {
        let slow = link(1, 300, [302; 4]);
        let with_slow = |count, ids: &[u64]| {
            cluster(count, |a, b| if ids.contains(&a) || ids.contains(&b) { slow } else { steady(1) })
        };
        assert_eq!(successor(&with_slow(3, &[2]), Subject::Leader, &[]), None);
        assert_eq!(successor(&with_slow(3, &[1, 2]), Subject::Leader, &[]), None, "no other quorum is faster");
        assert_eq!(successor(&with_slow(5, &[1, 2]), Subject::Leader, &[]), Some(3));
    }

    #[test]
    fn a_voter_with_a_slow_disk_or_without_a_report_is_no_successor() {
        let mut latencies = with_leader(steady(300));
        latencies.reports.entry(NodeId(2)).or_default().has_slow_disk = true;
        assert_eq!(successor(&latencies, Subject::Leader, &[]), Some(3));
        latencies.reports.remove(&NodeId(3));
        assert_eq!(successor(&latencies, Subject::Leader, &[]), None);
    }

    #[test]
    fn a_leader_that_misses_a_voter_hands_over_only_to_a_voter_that_misses_fewer() {
        let cut = link(1, NO_ANSWER, [NO_ANSWER; 4]);
        let without =
            |links: &[(u64, u64)], count| cluster(count, |a, b| if links.contains(&(a, b)) { cut } else { steady(1) });
        let found = without(&[(1, 2)], 3).better_leader(NodeId(1), Subject::Leader, &|id| id.0 == 1, &|_| true);
        assert_eq!(found, Some((NodeId(3), Advantage::Reaches(NodeId(2)))));
        assert_eq!(successor(&without(&[(1, 2), (2, 3)], 3), Subject::Leader, &[]), None, "node 2 is down");
        assert_eq!(successor(&without(&[(1, 2), (3, 4)], 4), Subject::Leader, &[]), None, "each voter misses one");
        assert_eq!(successor(&without(&[(1, 2), (3, 4)], 4), Subject::Candidate, &[]), Some(3));
    }

    #[test]
    fn a_leader_with_one_degraded_link_hands_over_but_not_for_a_voter_that_has_always_been_distant() {
        let with_link = |slow| cluster(3, |a, b| if (a, b) == (1, 2) { slow } else { steady(1) });
        for flapping in [link(1, 1, [NO_ANSWER, 900, NO_ANSWER, 950]), link(1, 120, [130; 4])] {
            assert_eq!(successor(&with_link(flapping), Subject::Leader, &[1]), Some(3), "{flapping:?}");
            assert_eq!(successor(&with_link(flapping), Subject::Candidate, &[1]), Some(3), "{flapping:?}");
        }
        for usual in [steady(150), link(1, 60, [70; 4]), link(1, 1, [110; 4])] {
            assert_eq!(successor(&with_link(usual), Subject::Leader, &[1]), None, "{usual:?}");
        }
        assert_eq!(successor(&with_link(link(1, 1, [900; 4])), Subject::BusyLeader, &[1]), None);
    }

    #[test]
    fn one_voter_challenges_a_leader_that_answers_a_connected_quorum_too_late() {
        let challenger =
            |latencies: &Latencies| latencies.challenger(NodeId(2), NodeId(1), Duration::from_secs(2), &|_| true);
        let mut latencies = with_leader(steady(500));
        assert_eq!(challenger(&latencies), Some(NodeId(2)));
        latencies.reports.entry(NodeId(3)).or_default().last_log_index = 1;
        assert_eq!(challenger(&latencies), Some(NodeId(3)), "only the longer log can win");
        assert_eq!(challenger(&with_leader(steady(300))), None);
        assert_eq!(challenger(&cluster(3, |_, _| steady(500))), None, "no other quorum is faster");
        assert_eq!(challenger(&cluster(3, |low, high| steady(if (low, high) == (1, 2) { 500 } else { 1 }))), None);
    }
}
