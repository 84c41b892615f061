//! The faults and their schedule. Each run chooses its own kinds and frequency of faults: a run with one kind of fault
//! finds bugs that a run with all kinds hides.

use std::collections::BTreeSet;

use quorate_raft::Role;
use rand::RngExt;

use crate::local_reads::REGIONS;
use crate::net::{Net, Vote};
use crate::node::Node;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Crash,
    Pause,
    CutOne,
    CutHalf,
    CutOneWay,
    CutPair,
    SlowNet,
    SlowDisk,
    /// The disks of all nodes but one, which is often the leader.
    SlowDisks,
    /// A node runs but refuses connections: the others assume that its process has ended.
    Refuse,
    Lossy,
    Clock,
    /// All wall clocks jump years ahead, and return.
    ClockJump,
    Snapshot,
    /// The leader is down for a while, and nodes that give a vote may lose power right after that.
    Election,
    /// Local reads go to other regions, or to none.
    Switch,
    /// A node starts again in another region.
    Move,
    /// Appends and snapshots reach a node late, while its other messages pass.
    LateLog,
    /// A node reports its stop, gives its lease back, and starts again. Meanwhile it may lack entries, and still gets requests.
    CleanRestart,
}

const KINDS: [Kind; 15] = [
    Kind::Crash,
    Kind::Pause,
    Kind::CutOne,
    Kind::CutHalf,
    Kind::CutOneWay,
    Kind::CutPair,
    Kind::SlowNet,
    Kind::SlowDisk,
    Kind::SlowDisks,
    Kind::Refuse,
    Kind::Lossy,
    Kind::Clock,
    Kind::ClockJump,
    Kind::Snapshot,
    Kind::Election,
];

/// The kinds that only runs with local reads have.
const KINDS_OF_LEASES: [Kind; 4] = [Kind::Switch, Kind::Move, Kind::LateLog, Kind::CleanRestart];

/// The action that ends a fault.
enum End {
    Boot(usize),
    Resume(usize),
    Mend(BTreeSet<(usize, usize)>),
    FastNet(usize),
    FastDisk(usize),
    Accept(usize),
    Lossless,
    ClocksReturn,
    PromptLog(usize),
    Restart(usize),
}

pub struct Faults {
    net: Net,
    kinds: Vec<Kind>,
    /// Longest time between two faults.
    hurry: u64,
    next: u64,
    ends: Vec<(u64, End)>,
    /// The time until which voters may lose power.
    voters_fail_until: u64,
    has_local_reads: bool,
}

impl Faults {
    pub fn new(net: Net, has_local_reads: bool) -> Self {
        let (kinds, hurry) = net.random(|rng| {
            let share = rng.random_range(0.2..1.0);
            let more = KINDS_OF_LEASES.into_iter().filter(|_| has_local_reads);
            let kinds: Vec<Kind> = KINDS.into_iter().chain(more).filter(|_| rng.random_bool(share)).collect();
            (kinds, rng.random_range(150..2000))
        });
        net.tell(|| format!("faults: {kinds:?}, every {hurry} ms at the latest"));
        let next = net.now();
        Self { net, kinds, hurry, next, ends: Vec::new(), voters_fail_until: 0, has_local_reads }
    }

    /// Frequent faults of nodes and links, for the time in which the feature level is raised.
    pub fn during_raise(net: Net) -> Self {
        let kinds = vec![Kind::Crash, Kind::Pause, Kind::CutOne, Kind::CutHalf, Kind::CutOneWay, Kind::Lossy];
        let next = net.now();
        Self { net, kinds, hurry: 400, next, ends: Vec::new(), voters_fail_until: 0, has_local_reads: false }
    }

    /// Begins and ends the faults that are due.
    pub fn step(&mut self, nodes: &mut [Node]) {
        let now = self.net.now();
        let (due, later): (Vec<_>, Vec<_>) = self.ends.drain(..).partition(|(at, _)| *at <= now);
        self.ends = later;
        for (_, end) in due {
            self.end(nodes, end);
        }
        for vote in self.net.take_votes() {
            if now < self.voters_fail_until && self.net.random(|rng| rng.random_bool(0.7)) {
                self.lose_vote(nodes, vote, now);
            }
        }
        if now >= self.next && !self.kinds.is_empty() {
            let (kind, pause) = self
                .net
                .random(|rng| (self.kinds[rng.random_range(0..self.kinds.len())], rng.random_range(20..=self.hurry)));
            self.next = now + pause;
            self.begin(nodes, kind, now);
        }
    }

    /// Ends all faults.
    pub fn heal(&mut self, nodes: &mut [Node]) {
        for (_, end) in std::mem::take(&mut self.ends) {
            self.end(nodes, end);
        }
        self.net.conditions(|conditions| *conditions = crate::net::Conditions::default());
        self.kinds.clear();
        self.voters_fail_until = 0;
    }

    /// The leader, half of the time; else any node. Holders of leases get a third of the faults first.
    fn victim(&self, nodes: &[Node]) -> usize {
        let now = self.net.now();
        let holders = self.net.observe(|observer| observer.leases.recent_holders(now));
        if !holders.is_empty() && self.net.random(|rng| rng.random_ratio(1, 3)) {
            return holders[self.net.random(|rng| rng.random_range(0..holders.len()))];
        }
        let leader = Self::leader(nodes);
        let (any, wants_leader) = self.net.random(|rng| (rng.random_range(1..=nodes.len()), rng.random_bool(0.5)));
        leader.filter(|_| wants_leader).unwrap_or(any)
    }

    fn leader(nodes: &[Node]) -> Option<usize> {
        let leads = |node: &&Node| node.status().is_some_and(|status| status.role == Role::Leader);
        nodes.iter().find(leads).map(|node| node.id)
    }

    fn begin(&mut self, nodes: &mut [Node], kind: Kind, now: u64) {
        let victim = self.victim(nodes);
        let lasts = self
            .net
            .random(|rng| if rng.random_bool(0.3) { rng.random_range(5..60) } else { rng.random_range(60..3000) });
        let outlasts_lease = self.has_local_reads && self.net.random(|rng| rng.random_bool(0.15));
        let lasts = if outlasts_lease { lasts + 3_000 } else { lasts };
        let count = nodes.len();
        let node = &mut nodes[victim - 1];
        self.net.tell(|| format!("fault: {kind:?} of node {victim} for {lasts} ms"));
        self.net.count("faults", 1);
        match kind {
            Kind::Crash if node.is_up() => {
                let power = self.net.random(|rng| rng.random_bool(0.5));
                node.crash(power);
                self.ends.push((now + lasts, End::Boot(victim)));
            }
            Kind::Pause if node.is_up() && !node.is_paused() => {
                node.pause(true);
                self.ends.push((now + lasts, End::Resume(victim)));
            }
            Kind::Crash | Kind::Pause => {}
            Kind::CutOne | Kind::CutHalf | Kind::CutOneWay | Kind::CutPair => {
                let ways = self.ways(kind, victim, count);
                self.net.conditions(|conditions| conditions.cut.extend(ways.iter().copied()));
                self.ends.push((now + lasts, End::Mend(ways)));
            }
            Kind::SlowNet => {
                self.net.conditions(|conditions| _ = conditions.slow.insert(victim));
                self.ends.push((now + lasts, End::FastNet(victim)));
            }
            Kind::SlowDisk => {
                self.net.conditions(|conditions| _ = conditions.stalled.insert(victim));
                self.ends.push((now + lasts, End::FastDisk(victim)));
            }
            Kind::SlowDisks => {
                for other in (1..=count).filter(|other| *other != victim) {
                    self.net.conditions(|conditions| _ = conditions.stalled.insert(other));
                    self.ends.push((now + lasts, End::FastDisk(other)));
                }
            }
            Kind::Refuse => {
                self.net.refuse(victim);
                self.ends.push((now + lasts, End::Accept(victim)));
            }
            Kind::Lossy => {
                let lost = self.net.random(|rng| rng.random_range(20..300));
                self.net.conditions(|conditions| conditions.lost = lost);
                self.ends.push((now + lasts, End::Lossless));
            }
            // A node whose clock was far off before may take the jump for a correction.
            Kind::Clock | Kind::ClockJump if self.ends.iter().any(|(_, end)| matches!(end, End::ClocksReturn)) => {}
            Kind::ClockJump if self.net.observe(|observer| observer.clocks.were_far_off()) => {}
            Kind::ClockJump => {
                nodes.iter().for_each(|node| node.jump_clock(now + lasts));
                self.net.count("clocks that jumped together", 1);
                self.ends.push((now + lasts, End::ClocksReturn));
            }
            Kind::Clock => {
                let widest = if self.net.random(|rng| rng.random_bool(0.8)) { 3_000 } else { 1_000_000 };
                let off = self.net.random(|rng| rng.random_range(-widest..widest));
                node.move_clock(off);
            }
            Kind::Snapshot => node.save(),
            Kind::Switch | Kind::Move | Kind::LateLog | Kind::CleanRestart => {
                self.disturb_leases(node, kind, now + lasts)
            }
            Kind::Election => {
                let leader = Self::leader(nodes).unwrap_or(victim);
                self.voters_fail_until = now + 3_000;
                if nodes[leader - 1].is_up() {
                    nodes[leader - 1].crash(true);
                    let back = self.net.random(|rng| rng.random_range(20..1500));
                    self.ends.push((now + back, End::Boot(leader)));
                }
            }
        }
    }

    /// Begins one of [`KINDS_OF_LEASES`], which lasts `until` then.
    fn disturb_leases(&mut self, node: &mut Node, kind: Kind, until: u64) {
        let Some(replica) = node.replica() else { return };
        match kind {
            Kind::Switch => {
                let regions: Vec<&str> =
                    self.net.random(|rng| REGIONS.into_iter().filter(|_| rng.random_bool(0.5)).collect());
                drop(node.switch_local_reads(&regions));
            }
            Kind::Move => {
                drop(replica);
                node.crash(false);
                node.region = REGIONS[self.net.random(|rng| rng.random_range(0..REGIONS.len()))];
                self.net.count("changes of region", 1);
                self.ends.push((until, End::Boot(node.id)));
            }
            Kind::LateLog => {
                node.delay_log(self.net.random(|rng| rng.random_range(50..2000)));
                self.ends.push((until, End::PromptLog(node.id)));
            }
            _ => {
                node.spawn(async move { tokio::join!(replica.points().report_stop(), replica.read_leases().resign()) });
                node.delay_log(self.net.random(|rng| rng.random_range(0..2000)));
                self.ends.push((until, End::PromptLog(node.id)));
                self.ends.push((until, End::Restart(node.id)));
            }
        }
    }

    /// Cuts a voter's power right after its answer, and restarts it while others may still ask it. The candidate gets
    /// the answer, but its messages do not pass: if the vote was lost, another candidate may win the same term with it.
    fn lose_vote(&mut self, nodes: &mut [Node], Vote { voter, candidate }: Vote, now: u64) {
        if !nodes[voter - 1].is_up() {
            return;
        }
        self.net.tell(|| format!("fault: node {voter} loses its power after it answered candidate {candidate}"));
        self.net.count("voters that lost power", 1);
        nodes[voter - 1].crash(true);
        let (down, silent) = self.net.random(|rng| (rng.random_range(2..40), rng.random_range(1500..3000)));
        self.ends.push((now + down, End::Boot(voter)));
        let others = (1..=nodes.len()).filter(|other| *other != candidate);
        let ways: BTreeSet<(usize, usize)> = others.map(|other| (candidate, other)).collect();
        self.net.conditions(|conditions| conditions.cut.extend(ways.iter().copied()));
        self.ends.push((now + silent, End::Mend(ways)));
    }

    /// The directed connections that a partition cuts. Clients mostly still reach their nodes.
    fn ways(&self, kind: Kind, victim: usize, count: usize) -> BTreeSet<(usize, usize)> {
        let others = (1..=count).filter(|other| *other != victim);
        match kind {
            Kind::CutOneWay => {
                let out = self.net.random(|rng| rng.random_bool(0.5));
                others.map(|other| if out { (victim, other) } else { (other, victim) }).collect()
            }
            Kind::CutPair => {
                let others: Vec<usize> = others.collect();
                let other = self.net.random(|rng| others[rng.random_range(0..others.len())]);
                BTreeSet::from([(victim, other), (other, victim)])
            }
            Kind::CutHalf => {
                let side: BTreeSet<usize> =
                    others.filter(|_| self.net.random(|rng| rng.random_bool(0.5))).chain([victim]).collect();
                let pairs = (1..=count).flat_map(|a| (1..=count).map(move |b| (a, b)));
                pairs.filter(|(a, b)| side.contains(a) != side.contains(b)).collect()
            }
            _ => {
                let clients = self.net.random(|rng| rng.random_bool(0.2)).then_some(crate::net::CLIENTS);
                others.chain(clients).flat_map(|other| [(victim, other), (other, victim)]).collect()
            }
        }
    }

    fn end(&self, nodes: &mut [Node], end: End) {
        match end {
            End::Boot(node) => nodes[node - 1].boot(),
            End::Resume(node) => nodes[node - 1].pause(false),
            End::Mend(ways) => self.net.conditions(|conditions| conditions.cut.retain(|way| !ways.contains(way))),
            End::FastNet(node) => self.net.conditions(|conditions| _ = conditions.slow.remove(&node)),
            End::FastDisk(node) => self.net.conditions(|conditions| _ = conditions.stalled.remove(&node)),
            End::Accept(node) => self.net.conditions(|conditions| _ = conditions.refusing.remove(&node)),
            End::ClocksReturn => nodes.iter().for_each(Node::return_clock),
            End::PromptLog(node) => nodes[node - 1].delay_log(0),
            End::Restart(node) if nodes[node - 1].is_up() => {
                nodes[node - 1].crash(false);
                nodes[node - 1].boot();
            }
            End::Restart(_) => {}
            End::Lossless => self.net.conditions(|conditions| conditions.lost = 0),
        }
    }
}
