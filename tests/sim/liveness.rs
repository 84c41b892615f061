//! The liveness mode: a healthy quorum serves, whatever stays wrong with the other nodes.
//!
//! The other runs heal all faults before they expect progress. A run of this mode has the usual faults first. Then it chooses a
//! quorum of voters, heals these and the links between them, and gives every other node a fault that never ends. From
//! [`RECOVERY_MS`] on, each write and each linearizable read at a member of the quorum must succeed, and the term must not
//! change. The idea is that of TigerBeetle's post "Simulation Testing For Liveness".

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use quorate_core::model::LocalityName;
use quorate_raft::Role;
use quorate_runtime::clock::monotonic;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::client::Clients;
use crate::faults::Faults;
use crate::history::Mode;
use crate::links::LinkFault;
use crate::local_reads::REGIONS;
use crate::net::Conditions;
use crate::run::World;
use crate::workload::{Query, grant};

/// The seeds from this one up to those of `stability` are runs of this mode.
pub const FIRST_SEED: u64 = 1_000_000_000_000;
pub const INVARIANT: &str = "a healthy quorum serves";
const USUAL_FAULTS_MS: u64 = 3_000;
/// The time that the manual promises.
const RECOVERY_MS: u64 = 20_000;
/// How long a snapshot takes to reach a member of the quorum: longer than a leader without a quorum sends at a time.
const SNAPSHOT_MS: u64 = 6_000;
/// The queue that the pacer of a real transfer allows.
const PACED_QUEUE_MS: u64 = 60;
/// A queue in which heartbeats are late. Three voters must finish a transfer even so. Of five, another would be elected meanwhile.
const FULL_QUEUE_MS: u64 = 1_200;
/// How long the cluster must then serve under one leader. Longer than the window of the probes.
const SERVING_MS: u64 = 15_000;
/// Long enough for the probes to forget the usual faults.
const CALM_MS: u64 = 15_000;
/// The default of `limits.request_timeout_ms`.
pub const DEADLINE: Duration = Duration::from_secs(5);
const CLIENT_PAUSE: Duration = Duration::from_millis(700);

/// A fault of a node outside the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Down,
    /// The node sends, but receives nothing.
    Deaf,
    /// The node receives, but nothing that it sends arrives.
    Mute,
    Isolated,
    Links(LinkFault),
    SlowDisk,
    /// The process runs and is stopped in turn, for so many milliseconds.
    Pauses {
        runs: u64,
        stopped: u64,
    },
}

impl Fault {
    fn any(rng: &mut StdRng) -> Self {
        let delay = if rng.random_bool(0.6) { rng.random_range(60..400) } else { rng.random_range(400..5_000) };
        match rng.random_range(0..13) {
            0 => Self::Down,
            1 => Self::Deaf,
            2 => Self::Mute,
            3 => Self::Isolated,
            4..7 => Self::Links(LinkFault::Delay(delay, delay)),
            7 => Self::Links(LinkFault::Delay(delay / 2, delay * 2)),
            8 => Self::Links(LinkFault::Loss(rng.random_range(15..40))),
            9 => Self::Links(LinkFault::Flapping {
                up: rng.random_range(100..2_000),
                down: rng.random_range(500..4_000),
            }),
            10 => Self::Links(LinkFault::narrow(rng.random_range(100..1_000), rng.random_range(200..3_000))),
            11 => Self::SlowDisk,
            _ => Self::Pauses { runs: rng.random_range(50..1_000), stopped: rng.random_range(300..4_000) },
        }
    }
}

/// The distances between the voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    Near,
    AllDistant,
    /// The home region has always been far from all other voters.
    DistantHome,
}

impl World {
    /// Gives each node a region, before the nodes start.
    pub fn assign_regions(&mut self) {
        for node in &mut self.nodes {
            node.region = REGIONS[node.id % REGIONS.len()];
        }
    }

    /// `None` if the run has ended early, with a violation.
    pub fn try_liveness(&mut self, clients: &Clients) -> Option<()> {
        let layout = self.net.random(|rng| match rng.random_range(0..10) {
            0 => Layout::AllDistant,
            1 => Layout::DistantHome,
            _ => Layout::Near,
        });
        let home = self.configure(layout)?;
        let has_local_reads = self.net.random(|rng| rng.random_bool(0.25));
        if has_local_reads {
            self.switch_local_reads(&REGIONS[..self.net.random(|rng| rng.random_range(1..=REGIONS.len()))])?;
        }
        self.work_through_usual_faults(clients)?;
        let clients = Clients { deadline: DEADLINE, ..clients.clone() };
        if layout != Layout::Near || self.net.random(|rng| rng.random_bool(0.1)) {
            self.expect_no_handover(&clients, home)?;
        } else {
            self.expect_healthy_quorum_to_serve(&clients, has_local_reads)?;
        }
        self.verify(&[clients]);
        Some(())
    }

    /// Sets the distances, and perhaps a home region, which is returned.
    pub fn configure(&mut self, layout: Layout) -> Option<Option<&'static str>> {
        self.demand("the members report no regions", |world| {
            let settings = world.leader().map(|leader| leader.settings);
            settings.is_some_and(|it| it.localities.len() == world.nodes.len())
        })?;
        let has_home = layout == Layout::DistantHome || self.net.random(|rng| rng.random_bool(0.6));
        let home = has_home.then(|| self.nodes[self.net.random(|rng| rng.random_range(0..self.voters))].region);
        self.net.tell(|| format!("{layout:?}, home region {home:?}"));
        for node in &self.nodes {
            let distance = match layout {
                Layout::AllDistant => self.net.random(|rng| rng.random_range(20..40)),
                Layout::DistantHome if Some(node.region) == home => 40,
                Layout::DistantHome | Layout::Near => 0,
            };
            self.net.set_distance(node.id, distance);
        }
        if let Some(region) = home {
            let replica = self.nodes[0].replica()?;
            let region = Some(LocalityName::new(region).expect("a name"));
            let setting = self.nodes[0].spawn(async move {
                while replica.members().set_home_region(region.clone(), monotonic() + DEADLINE).await.is_err() {
                    tokio::time::sleep(CLIENT_PAUSE).await;
                }
            });
            self.demand("no home region can be set", |_| setting.is_finished())?;
            self.wait(500);
        }
        // A node takes its election timeouts from the home region that it knows at its start, and forgets all distances.
        if layout != Layout::Near || self.net.random(|rng| rng.random_bool(0.7)) {
            for node in &mut self.nodes {
                node.crash(false);
                node.boot();
            }
            self.wait(100);
        }
        self.await_leader().map(|_| home)
    }

    fn work_through_usual_faults(&mut self, clients: &Clients) -> Option<()> {
        for _ in 0..2 {
            self.spawn_client(clients.clone().work(0.5));
        }
        let mut faults = Some(Faults::new(self.net.clone(), false));
        self.until(USUAL_FAULTS_MS, &mut faults, |_| false);
        faults?.heal(&mut self.nodes);
        clients.run_state.lock().stop = true;
        self.demand("clients wait for ever", |_| clients.run_state.lock().running == 0)?;
        self.run_client(clients.clone().ask_all()).map(drop)
    }

    /// Without a fault, leadership settles, in the home region if there is one, and stays.
    fn expect_no_handover(&mut self, clients: &Clients, home: Option<&str>) -> Option<()> {
        self.wait(CALM_MS + RECOVERY_MS);
        let voters: Vec<usize> = (1..=self.voters).collect();
        self.expect_service(clients, &voters, &BTreeMap::new())?;
        let leader = self.await_leader()?;
        if home.is_some_and(|home| self.nodes[leader - 1].region != home) {
            self.broken(format!("node {leader} leads, outside of the healthy home region"));
        }
        self.net.count("healthy clusters that kept their leader", 1);
        Some(())
    }

    fn expect_healthy_quorum_to_serve(&mut self, clients: &Clients, has_local_reads: bool) -> Option<()> {
        // Leadership may return to the home region meanwhile.
        self.wait(self.net.random(|rng| rng.random_range(1_000..CALM_MS)));
        let leader = self.await_leader()?;
        let mut quorum: Vec<usize> = (1..=self.voters).collect();
        self.net.random(|rng| {
            quorum.shuffle(rng);
            if rng.random_bool(0.75) {
                quorum.sort_by_key(|id| *id == leader);
            }
        });
        quorum.truncate(self.voters / 2 + 1);
        let lagging = quorum.iter().copied().find(|id| *id != leader);
        let mut recovery_ms = RECOVERY_MS;
        if let Some(lagging) = lagging.filter(|_| !has_local_reads && self.net.random(|rng| rng.random_bool(0.25))) {
            self.fall_behind(clients, lagging, leader)?;
            let queue_ms = if self.voters == 3 { FULL_QUEUE_MS } else { PACED_QUEUE_MS };
            self.net.conditions(|conditions| {
                conditions.snapshot_ms.insert(lagging, SNAPSHOT_MS);
                conditions.snapshot_queue_ms = queue_ms;
            });
            // Once from the faulty leader, and once from its successor.
            recovery_ms += 2 * SNAPSHOT_MS;
        }
        // Two voters that cannot reach each other, and a third that needs a snapshot, is the hardest case.
        let partial_chance = if recovery_ms > RECOVERY_MS { 0.6 } else { 0.25 };
        let faults = self.begin_permanent_faults(&quorum, partial_chance);
        let is_idle = self.net.random(|rng| rng.random_bool(0.3));
        let (clients, end) = (clients.clone(), self.net.now() + recovery_ms);
        if !is_idle {
            self.spawn_client(clients.clone().use_nodes(quorum.clone(), end - DEADLINE.as_millis() as u64));
        }
        self.run_with_pauses(&faults, |world| world.net.now() >= end);
        self.expect_service(&clients, &quorum, &faults)?;
        let leader = self.nodes[quorum[0] - 1].status()?.leader?;
        let host = self.nodes.iter().find(|node| node.status().is_some_and(|status| status.node_id == leader))?.id;
        if let Some(fault) = faults.get(&host).filter(|fault| **fault != Fault::SlowDisk) {
            self.broken(format!("node {host} still leads, with the fault {fault:?}"));
        }
        self.net.count("quorums that served beside permanent faults", 1);
        Some(())
    }

    /// Stops `node` until the others have purged the entries that it lacks, and starts it again.
    pub fn fall_behind(&mut self, clients: &Clients, node: usize, leader: usize) -> Option<()> {
        let lacks = self.nodes[node - 1].status()?.last_log + 1;
        self.nodes[node - 1].crash(false);
        let end = self.net.now() + 120_000;
        while self.nodes[..self.voters].iter().filter_map(|it| it.status()).any(|status| status.purged < lacks) {
            if self.net.now() > end {
                self.stuck("the log is never purged");
                return None;
            }
            let writes: Vec<_> = (0..20).map(|_| clients.clone().write_at(leader)).collect();
            self.run_client(join_all(writes))?;
            // The log is kept for a while for a member that has just stopped.
            self.wait(2_000);
        }
        self.nodes[node - 1].boot();
        self.net.count("members of a quorum that needed a snapshot", 1);
        Some(())
    }

    /// Returns the faults that concern all links of a node. With `partial_chance`, one has its fault on one link only.
    fn begin_permanent_faults(&mut self, quorum: &[usize], partial_chance: f64) -> BTreeMap<usize, Fault> {
        let count = self.nodes.len();
        let mut faults = BTreeMap::new();
        // With several such voters, each node may miss another one, and no leader could serve all.
        let mut may_be_partial = self.net.random(|rng| rng.random_bool(partial_chance));
        for node in (1..=count).filter(|node| !quorum.contains(node)) {
            let fault = self.net.random(Fault::any);
            let is_of_links = matches!(fault, Fault::Deaf | Fault::Mute | Fault::Isolated | Fault::Links(_));
            let others: BTreeSet<usize> = if is_of_links && std::mem::take(&mut may_be_partial) {
                self.net.random(|rng| quorum.choose(rng).copied().into_iter().collect())
            } else {
                faults.insert(node, fault);
                (1..=count).filter(|other| *other != node).collect()
            };
            self.net.tell(|| format!("permanent fault: {fault:?} of node {node}, towards {others:?}"));
            if fault == Fault::Down {
                self.nodes[node - 1].crash(false);
            }
            self.net.conditions(|conditions| others.iter().for_each(|other| impose(conditions, fault, node, *other)));
        }
        faults
    }

    fn run_with_pauses(&mut self, faults: &BTreeMap<usize, Fault>, done: impl Fn(&Self) -> bool) {
        while !done(self) {
            for (node, fault) in faults {
                if let Fault::Pauses { runs, stopped } = fault {
                    self.nodes[node - 1].pause(self.net.now() % (runs + stopped) >= *runs);
                }
            }
            self.until(25, &mut None, &done);
        }
    }

    /// Each request at `members` must succeed, in one term.
    fn expect_service(&mut self, clients: &Clients, members: &[usize], faults: &BTreeMap<usize, Fault>) -> Option<()> {
        let terms = |world: &Self| -> Vec<_> {
            members
                .iter()
                .map(|node| world.nodes[node - 1].status().map(|status| (status.term, status.leader)))
                .collect()
        };
        let before = terms(self);
        self.net.tell(|| format!("nodes {members:?} must serve from now on"));
        let failures = self.spawn_client(clients.clone().use_nodes(members.to_vec(), self.net.now() + SERVING_MS));
        self.run_with_pauses(faults, |_| failures.is_finished());
        if let Some(failure) = self.run_client(failures)?.expect("the client does not panic").first() {
            self.broken(format!("{failure}, beside {faults:?}"));
        }
        let leaders = self.nodes.iter().filter_map(|node| node.status()).filter(|status| status.role == Role::Leader);
        if terms(self) != before {
            let leaders: Vec<_> = leaders.map(|status| status.node_id).collect();
            self.broken(format!("leadership moved from {before:?} to {leaders:?}, beside {faults:?}"));
        }
        Some(())
    }

    fn broken(&self, what: String) {
        self.net.observe(|observer| observer.violation(INVARIANT, what));
    }
}

fn impose(conditions: &mut Conditions, fault: Fault, node: usize, other: usize) {
    let (outgoing, incoming) = ((node, other), (other, node));
    match fault {
        Fault::Deaf => conditions.cut.extend([incoming]),
        Fault::Mute => conditions.cut.extend([outgoing]),
        Fault::Isolated => conditions.cut.extend([incoming, outgoing]),
        Fault::Links(fault) => conditions.links.extend([(incoming, fault), (outgoing, fault)]),
        Fault::SlowDisk => conditions.stalled.extend([node]),
        Fault::Down | Fault::Pauses { .. } => {}
    }
}

impl Clients {
    pub async fn write_at(self, node: usize) -> Option<String> {
        let op = self.number();
        let outcome = self.send_to(node, op, &grant(op, self.net.random(Query::any))).await;
        outcome.err().map(|code| format!("a write at node {node} ended with {code:?}"))
    }

    /// Writes and reads at each of `nodes` until the time `end`, and returns the failures.
    pub async fn use_nodes(self, nodes: Vec<usize>, end: u64) -> Vec<String> {
        // Only writes may have a longer deadline.
        let reader = Self { deadline: self.deadline.min(DEADLINE), ..self.clone() };
        let use_node = async |node: usize| {
            let mut failures = Vec::new();
            while self.net.now() < end {
                failures.extend(self.clone().write_at(node).await);
                let read = reader.check(Some(Mode::Full), self.net.random(Query::any), node).await;
                failures.extend(read.err().map(|code| format!("a read at node {node} ended with {code:?}")));
                tokio::time::sleep(CLIENT_PAUSE).await;
            }
            failures
        };
        join_all(nodes.into_iter().map(&use_node)).await.concat()
    }
}
