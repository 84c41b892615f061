//! Measures the latencies between all voters: each voter probes each other voter five times a second, and the answer carries
//! the other voter's own measurements. So every voter knows every link (`latencies`).
//!
//! A probe is a status request with a payload. Versions up to 1.1 answer it with their status, which still gives a round trip.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_core::model::NodeId;
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_state_machine::codec;

use super::latencies::{FAILED, Latencies, LinkLatency, PERIODS, VoterReport};
use super::own_queue::OwnQueue;
use crate::disk_health::DiskHealth;
use crate::leader::LeaderWatch;
use crate::network::{MessageKind, Peers};
use crate::state_machine::{Raft, metrics_of};

pub(crate) const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const MIN_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
struct Probe {
    ended: Instant,
    round_trip: Duration,
    /// Whether a large transfer of this node was in flight when the probe was sent.
    is_loaded: bool,
}

/// The probes of one other voter.
struct Link {
    address: String,
    /// The probes of the window, oldest first.
    probes: VecDeque<Probe>,
    baseline: Option<Duration>,
    /// When an answer and the mean were last within the time limit of a heartbeat, or else when the probes began.
    timely_at: Instant,
    /// The number of the process that answered last.
    process: u64,
    report: Option<(Instant, VoterReport)>,
}

impl Link {
    fn new(address: String, now: Instant) -> Self {
        Self { address, probes: VecDeque::new(), baseline: None, timely_at: now, process: 0, report: None }
    }

    /// Starts a new window if the voter answers again after a downtime, which says nothing about its network now. The sign is
    /// a new process, or a timely answer after an outage of half the window.
    fn forget_downtime(&mut self, now: Instant, process: u64, is_timely: bool, timeout: Duration) {
        let has_restarted = std::mem::replace(&mut self.process, process) != process;
        // The last probe may have waited for the end of the outage.
        let mut outage = self.probes.iter().rev().skip(1).take_while(|probe| probe.round_trip == FAILED);
        let has_returned = is_timely && outage.any(|probe| now.duration_since(probe.ended) >= period(timeout) * 2);
        if (has_restarted || has_returned) && !Mutant::DowntimeCounts.is_on() {
            self.probes.clear();
        }
    }

    fn record(&mut self, probe: Probe, timeout: Duration) {
        let Probe { ended, round_trip, .. } = probe;
        self.probes.retain(|earlier| ended.duration_since(earlier.ended) < period(timeout) * PERIODS as u32);
        self.probes.push_back(probe);
        if round_trip != FAILED {
            self.baseline = Some(self.baseline.map_or(round_trip, |baseline| baseline.min(round_trip)));
        }
    }

    /// Old idle probes can excuse a link, but cannot prove it slow: the other voter may have been sending a snapshot then.
    fn own_queue(&self, now: Instant, timeout: Duration, limit: Duration) -> OwnQueue {
        let round_trips = |is_loaded, max_age| {
            let probes = self.probes.iter().filter(|probe| probe.is_loaded == is_loaded && now - probe.ended < max_age);
            probes.map(|probe| probe.round_trip.min(timeout)).collect()
        };
        let within = |max_age| OwnQueue::of(round_trips(true, Duration::MAX), round_trips(false, max_age), limit);
        match within(Duration::MAX) {
            OwnQueue::Absent => within(period(timeout) * 2),
            queue => queue,
        }
    }

    fn latency(&self, now: Instant, timeout: Duration) -> LinkLatency {
        let mut latency =
            LinkLatency { baseline: self.baseline, late_for: now.duration_since(self.timely_at), ..Default::default() };
        let (mut total, mut count) = (Duration::ZERO, 0);
        for Probe { ended, round_trip, .. } in &self.probes {
            let periods_ago = now.duration_since(*ended).div_duration_f64(period(timeout)) as usize;
            if let Some(slowest) = latency.slowest.get_mut(periods_ago) {
                *slowest = (*slowest).max(Some(*round_trip));
                latency.fastest = Some(latency.fastest.map_or(*round_trip, |fastest| fastest.min(*round_trip)));
                (total, count) = (total + timeout.min(*round_trip), count + 1);
            }
        }
        LinkLatency { mean: total.checked_div(count), ..latency }
    }
}

/// Long enough for every period to have a probe, also if all probes reach their `timeout`.
fn period(timeout: Duration) -> Duration {
    timeout * 3
}

pub(crate) struct Probes {
    raft: Raft,
    peers: Arc<Peers>,
    leader: LeaderWatch,
    disk: Arc<DiskHealth>,
    timeout: Duration,
    /// The limit of a leader in the home region. Voters outside have a longer one, by which such a leader would seem timely.
    heartbeat_limit: Duration,
    links: Mutex<BTreeMap<NodeId, Link>>,
}

impl Probes {
    /// `longest_silence` is the configured maximum election timeout. openraft's own timeouts differ between regions.
    pub(crate) fn new(
        raft: Raft,
        peers: Arc<Peers>,
        leader: LeaderWatch,
        disk: Arc<DiskHealth>,
        longest_silence: Duration,
        heartbeat_limit: Duration,
    ) -> Self {
        let timeout = (longest_silence / 2).max(MIN_PROBE_TIMEOUT);
        Self { raft, peers, leader, disk, timeout, heartbeat_limit, links: Mutex::default() }
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The length of each of the window's [`PERIODS`] periods.
    pub(crate) fn period(&self) -> Duration {
        period(self.timeout)
    }

    /// How long a probe counts.
    pub(crate) fn window(&self) -> Duration {
        self.period() * PERIODS as u32
    }

    /// This node's answer to a probe.
    pub(crate) fn report(&self) -> VoterReport {
        let now = monotonic();
        let links = self.links.lock().iter().map(|(id, link)| (*id, link.latency(now, self.timeout))).collect();
        VoterReport {
            links,
            follows: self.leader.followed().map(|(id, ..)| id),
            last_log_index: metrics_of(&self.raft).last_log_index.unwrap_or(0),
            has_slow_disk: !self.disk.is_prompt(now),
            abstains: self.peers.standing().obstacle(MessageKind::Vote).is_some(),
        }
    }

    /// The recent reports of all voters. Nothing is known while one set of voters replaces another.
    pub(crate) fn latencies(&self) -> Latencies {
        let Ok([voters]) = <[BTreeSet<NodeId>; 1]>::try_from(self.leader.voters()) else { return Latencies::default() };
        let own = (self.peers.node_id(), self.report());
        let (now, links) = (monotonic(), self.links.lock());
        let recent = links.iter().filter_map(|(id, link)| {
            let (_, report) = link.report.as_ref().filter(|(at, _)| now.duration_since(*at) < self.period())?;
            Some((*id, report.clone()))
        });
        Latencies { voters, reports: recent.chain([own]).collect() }
    }

    /// For each other voter, whether this node's own transfers delay its probes.
    pub(crate) fn own_queues(&self) -> BTreeMap<NodeId, OwnQueue> {
        let (now, links) = (monotonic(), self.links.lock());
        links.iter().map(|(id, link)| (*id, link.own_queue(now, self.timeout, self.heartbeat_limit))).collect()
    }

    /// Pauses this node's large transfers for a few probes.
    pub(crate) async fn measure_without_transfers(&self) {
        let _pause = self.peers.bulk_traffic.pause().await;
        tokio::time::sleep(PROBE_INTERVAL * 5).await;
    }

    /// The voters whose recent reports show that they lack entries which this node has purged.
    pub(crate) fn voters_that_need_snapshot(&self) -> Vec<NodeId> {
        let purged = metrics_of(&self.raft).purged.map_or(0, |purged| purged.index);
        let reports = self.latencies().reports.into_iter();
        reports.filter(|(_, report)| report.last_log_index < purged).map(|(id, _)| id).collect()
    }

    /// Probes the other voters while this node is a voter, for as long as the replica lives.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut leader = self.leader.clone();
        loop {
            let targets = self.targets();
            self.links.lock().retain(|id, link| targets.get(id) == Some(&link.address));
            let probing = join_all(targets.iter().map(|(id, address)| self.keep_probing(*id, address)));
            let changed = async {
                while leader.changed().await {
                    if self.targets() != targets {
                        return true;
                    }
                }
                false
            };
            let lives = tokio::select! {
                _ = probing, if !targets.is_empty() => true,
                lives = changed => lives,
            };
            if !lives {
                return;
            }
        }
    }

    fn targets(&self) -> BTreeMap<NodeId, String> {
        let mut voters: BTreeSet<NodeId> = self.leader.voters().into_iter().flatten().collect();
        if !voters.remove(&self.peers.node_id()) {
            voters.clear();
        }
        voters.into_iter().filter_map(|id| Some((id, self.leader.address_of(id)?.peer))).collect()
    }

    /// Never returns.
    async fn keep_probing(&self, voter: NodeId, address: &str) {
        loop {
            let sent = monotonic();
            let is_loaded = self.peers.bulk_traffic.is_in_flight() && !Mutant::OwnQueueCounts.is_on();
            let answer = self.peers.probe(address, voter, self.timeout).await;
            let now = monotonic();
            let report = answer.as_ref().ok().and_then(|reply| codec::decode::<VoterReport>(&reply.voter_report).ok());
            let counts = answer.is_ok() && report.as_ref().is_none_or(|report| !report.abstains);
            let round_trip = if counts { now.duration_since(sent) } else { FAILED };
            {
                let mut links = self.links.lock();
                let link = links.entry(voter).or_insert_with(|| Link::new(address.to_owned(), sent));
                let limit = self.heartbeat_limit;
                if counts && let Ok(reply) = &answer {
                    let process = reply.announcement.as_ref().map_or(0, |announced| announced.process);
                    link.forget_downtime(now, process, round_trip < limit, self.timeout);
                }
                link.record(Probe { ended: now, round_trip, is_loaded }, self.timeout);
                // With jitter, some answers of a leader are timely, but too few for it to commit or to hand over.
                if round_trip < limit && link.latency(now, self.timeout).mean < Some(limit) {
                    link.timely_at = now;
                }
                if answer.is_ok() {
                    link.report = report.filter(|_| counts).map(|report| (now, report));
                }
            }
            tokio::time::sleep_until((sent + PROBE_INTERVAL).into()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::election::latencies::Subject;
    use crate::handover::{HandoverReason, HandoverWait};

    /// Round trips in milliseconds, with how many of 1,000 probes took about so long. Measured on Linux, with a leader that loses
    /// 15% of its incoming packets: for the leader's probes, and for those of its followers.
    const FROM_LOSSY_LEADER: &[(u64, u32)] = &[(1, 815), (10, 22), (35, 45), (70, 44), (110, 11), (205, 47), (420, 16)];
    const TO_LOSSY_LEADER: &[(u64, u32)] = &[(1, 837), (10, 23), (35, 5), (110, 16), (205, 97), (420, 22)];
    const HEALTHY: &[(u64, u32)] = &[(1, 1000)];

    /// Whether node 1 of three hands over within 20 s of losing packets.
    fn lossy_leader_hands_over(seed: u64) -> bool {
        let (mut rng, start, ms) = (StdRng::seed_from_u64(seed), Instant::now(), Duration::from_millis);
        let (timeout, fault_at) = (MIN_PROBE_TIMEOUT, start + ms(12_000));
        // Each link has the time at which its next probe ends, and that probe's round trip.
        let pairs = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
        let mut links =
            pairs.map(|pair| (pair, Link::new(String::new(), start), start + ms(rng.random_range(1..200)), ms(1)));
        let mut wait = HandoverWait::default();
        (0..80).map(|check| fault_at + ms(250 * check)).any(|now| {
            let mut latencies = Latencies { voters: (1..=3).map(NodeId).collect(), ..Latencies::default() };
            for ((from, to), link, ends, round_trip) in &mut links {
                while *ends <= now {
                    link.record(Probe { ended: *ends, round_trip: *round_trip, is_loaded: false }, timeout);
                    let sent = *ends + PROBE_INTERVAL.saturating_sub(*round_trip);
                    let round_trips = match (*from, *to) {
                        (1, _) if sent >= fault_at => FROM_LOSSY_LEADER,
                        (_, 1) if sent >= fault_at => TO_LOSSY_LEADER,
                        _ => HEALTHY,
                    };
                    *round_trip = ms(round_trips.choose_weighted(&mut rng, |(_, count)| *count).unwrap().0);
                    *ends = sent + *round_trip;
                }
                let report = latencies.reports.entry(NodeId(*from)).or_default();
                report.links.insert(NodeId(*to), link.latency(now, timeout));
            }
            if latencies.better_leader(NodeId(1), Subject::Leader, &|_| true, &|_| true).is_none() {
                wait.found_none(now, period(timeout));
                return false;
            }
            wait.found(HandoverReason::SlowLeader, now) >= ms(2_000)
        })
    }

    #[test]
    fn a_leader_that_loses_packets_hands_over_in_time_although_its_probes_are_sometimes_fast() {
        let late: Vec<u64> = (0..1000).filter(|seed| !lossy_leader_hands_over(*seed)).collect();
        assert!(late.len() <= 2, "of 1,000 leaders, those with the seeds {late:?} were late");
    }

    #[test]
    fn only_recent_idle_probes_prove_a_loaded_link_slow() {
        let (start, ms, timeout) = (Instant::now(), Duration::from_millis, Duration::from_secs(1));
        let present = OwnQueue::Present { latency_without: ms(1) };
        // The round trips of the idle probes before a transfer, and of those in its pause.
        for (before, in_pause, expected) in [
            (1, None, present),
            (110, None, OwnQueue::Possible),
            (110, Some(1), present),
            (110, Some(110), OwnQueue::Absent),
        ] {
            let mut link = Link::new(String::new(), start);
            for at in (0..12_000).step_by(200) {
                let idle = if at < 2_000 { Some(before) } else { in_pause.filter(|_| at >= 11_000) };
                let round_trip = ms(idle.unwrap_or(110));
                link.record(Probe { ended: start + ms(at), round_trip, is_loaded: idle.is_none() }, timeout);
            }
            assert_eq!(link.own_queue(start + ms(12_000), timeout, ms(400)), expected, "{before}, {in_pause:?}");
        }
    }

    #[test]
    fn a_restart_or_a_long_outage_is_forgotten_but_a_flapping_link_is_not() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        for (outage, process, is_timely, is_forgotten) in
            [(2, 8, true, true), (9, 7, true, true), (4, 7, true, false), (9, 7, false, false)]
        {
            let mut link = Link { process: 7, ..Link::new(String::new(), start) };
            for at in 0..outage {
                link.record(Probe { ended: start + second * at, round_trip: FAILED, is_loaded: false }, second);
            }
            link.forget_downtime(start + second * outage, process, is_timely, second);
            assert_eq!(link.probes.is_empty(), is_forgotten, "{outage} s, process {process}, timely: {is_timely}");
        }
    }

    #[test]
    fn a_link_reports_the_slowest_probe_of_each_period_and_keeps_its_baseline() {
        let (start, ms, timeout) = (Instant::now(), Duration::from_millis, Duration::from_secs(1));
        let mut link = Link::new("a:1".to_owned(), start);
        for (at, round_trip) in [(0, ms(1)), (4_000, ms(9)), (5_000, ms(7)), (11_000, FAILED), (14_000, ms(8))] {
            link.record(Probe { ended: start + ms(at), round_trip, is_loaded: false }, timeout);
        }
        let latency = link.latency(start + ms(14_500), timeout);
        assert_eq!(latency.mean, Some(ms(256)));
        assert_eq!(latency.slowest, [Some(ms(8)), Some(FAILED), None, Some(ms(9))]);
        assert_eq!((latency.fastest, latency.baseline, link.probes.len()), (Some(ms(7)), Some(ms(1)), 4));
    }
}
