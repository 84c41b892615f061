//! The stability mode: while the leader and a quorum are healthy, the term does not change, unless an operator asks for that.
//!
//! A run waits until the home region leads, gives all nodes the same narrow uplink, and then does what operators do every week.
//! The clients of the leader must see no failure meanwhile. Some runs end with the opposite case: a leader that becomes slow
//! while it sends a snapshot must hand over.

use std::time::Duration;

use futures::future::join_all;
use quorate_raft::MemberChange;
use quorate_runtime::clock::monotonic;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use crate::client::Clients;
use crate::links::LinkFault;
use crate::liveness::{self, DEADLINE, Layout};
use crate::run::World;
use crate::uplinks::Uplinks;
use crate::workload::{Ask, Query, grant};

/// The seeds from this one up to those of `member_changes` are runs of this mode.
pub const FIRST_SEED: u64 = 2_000_000_000_000;
pub const INVARIANT: &str = "a healthy leader stays";
/// The size of each write of an import.
pub const BATCH_BYTES: u64 = 30_000;
/// Time limit for a member to catch up: several times the longest transfer.
const CATCH_UP_MS: u64 = 600_000;
/// The time that the manual promises for a leader that becomes slow during a large transfer.
const HANDOVER_MS: u64 = 30_000;
/// How long writes may wait, by the manual, while a leader pauses its large transfers.
const PAUSE_MS: u64 = 4_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    /// All followers restart in turn. Then the link of one of them to the leader stalls for a moment.
    RollingRestart,
    /// A voter is down or cut off, and no connection is refused, as behind a proxy. The voter returns, and gets the leadership.
    Maintenance,
    Import,
    /// A member misses an import, and catches up from the log.
    ShortAbsence,
    /// The same with a snapshot.
    LongAbsence,
    Join,
    Replacement,
}

const OPERATIONS: [Operation; 7] = [
    Operation::RollingRestart,
    Operation::Maintenance,
    Operation::Import,
    Operation::ShortAbsence,
    Operation::LongAbsence,
    Operation::Join,
    Operation::Replacement,
];

/// Methods return `None` if the run has ended early, with a violation.
struct Run<'a> {
    world: &'a mut World,
    clients: Clients,
    home: Option<&'static str>,
    uplinks: Uplinks,
    /// The host of the leader, and its term.
    leader: usize,
    term: u64,
    /// Without writes, all logs are equally long, and any voter can win an election.
    is_idle: bool,
}

impl World {
    pub fn try_stability(&mut self, clients: &Clients) -> Option<()> {
        let layout = if self.net.random(|rng| rng.random_bool(0.15)) { Layout::AllDistant } else { Layout::Near };
        let operations: Vec<Operation> = self.net.random(|rng| {
            (0..1 + usize::from(rng.random_bool(0.2))).filter_map(|_| OPERATIONS.choose(rng).copied()).collect()
        });
        // One message in a hundred is usually late. A link that stalls as well is a bad link, for which a leader may hand over.
        self.net.conditions(|conditions| conditions.is_steady = operations.contains(&Operation::RollingRestart));
        let home = self.configure(layout)?;
        self.demand("the home region does not lead", |world| {
            let leader = world.leader().map(|leader| leader.node_id);
            let mut at_home = world.nodes.iter().filter(|node| home.is_none_or(|home| node.region == home));
            at_home.any(|node| node.status().is_some_and(|status| Some(status.node_id) == leader)) && world.is_calm()
        })?;
        let (leader, term) = (self.await_leader()?, self.leader()?.term);
        let (uplinks, is_idle) = self.net.random(|rng| {
            (Uplinks::new(rng.random_range(80_000..200_000), rng.random_range(30..150)), rng.random_bool(0.4))
        });
        self.net.conditions(|conditions| conditions.uplinks = Some(uplinks.clone()));
        let clients = Clients { deadline: DEADLINE, ..clients.clone() };
        let mut run = Run { world: self, clients, home, uplinks, leader, term, is_idle };
        for operation in operations {
            run.perform(operation)?;
        }
        if layout == Layout::Near && run.chance(0.1) {
            run.slow_down_during_snapshot()?;
        }
        Some(())
    }
}

impl Run<'_> {
    fn perform(&mut self, operation: Operation) -> Option<()> {
        let (member, voter) = (self.any_follower(self.world.nodes.len()), self.any_follower(self.world.voters));
        let seconds = if self.chance(0.06) { self.between(120, 180) } else { self.between(15, 30) };
        self.world
            .net
            .tell(|| format!("{operation:?}: member {member}, voter {voter}, {seconds} s, {:?}", self.uplinks));
        match operation {
            Operation::RollingRestart => self.restart_followers(voter)?,
            Operation::Maintenance => self.maintain(voter)?,
            Operation::Import => self.import_over_narrow_uplink(seconds)?,
            Operation::ShortAbsence => {
                self.world.nodes[member - 1].crash(false);
                self.load_quickly(seconds)?;
                self.start(member)?;
            }
            Operation::LongAbsence => {
                self.load_quickly(seconds)?;
                self.world.fall_behind(&self.clients, member, self.leader)?;
                self.await_catch_up(member)?;
            }
            Operation::Join => {
                self.load_quickly(seconds)?;
                let newcomer = self.world.nodes[member - 1].newcomer(self.world.nodes.len() + 1, self.chance(0.5));
                self.world.nodes.push(newcomer);
                self.start(self.world.nodes.len())?;
            }
            Operation::Replacement => {
                self.load_quickly(seconds)?;
                let voters: Vec<usize> = self.world.nodes.iter().filter(|it| it.voter).map(|it| it.id).collect();
                let node = &mut self.world.nodes[member - 1];
                node.crash(true);
                node.wipe();
                node.list_voters(voters);
                self.start(member)?;
            }
        }
        self.world.net.count("operations under one leader", 1);
        self.wait(6_000)
    }

    fn restart_followers(&mut self, stalled: usize) -> Option<()> {
        let leader = self.leader;
        for host in (1..=self.world.nodes.len()).filter(|host| *host != leader) {
            self.world.nodes[host - 1].crash(false);
            self.wait(self.between(100, 3_000))?;
            self.start(host)?;
        }
        self.cut(stalled, [leader], self.between(2_000, 4_000))
    }

    fn maintain(&mut self, voter: usize) -> Option<()> {
        let restarts = self.chance(0.7);
        if restarts {
            self.world.nodes[voter - 1].crash(false);
        }
        let others = (1..=self.world.nodes.len()).filter(|other| *other != voter);
        self.cut(voter, others, self.between(8_000, 16_000))?;
        if restarts { self.start(voter) } else { self.await_catch_up(voter) }?;
        if self.home.is_some_and(|home| self.world.nodes[voter - 1].region != home) {
            return Some(());
        }
        let replica = self.world.nodes[voter - 1].replica()?;
        let transfer = self.world.nodes[voter - 1].spawn(async move {
            let to = Some(replica.node_id());
            while replica
                .members()
                .change_members(MemberChange::TransferLeader { to }, monotonic() + DEADLINE)
                .await
                .is_err()
            {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        self.world.demand("the leadership cannot be transferred", |_| transfer.is_finished())?;
        (self.leader, self.term) = (voter, self.world.leader()?.term);
        Some(())
    }

    fn slow_down_during_snapshot(&mut self) -> Option<()> {
        self.load_quickly(60)?;
        let member = self.any_follower(self.world.nodes.len());
        self.world.fall_behind(&self.clients, member, self.leader)?;
        self.wait(self.between(0, 20_000))?;
        let (leader, delay) = (self.leader, self.between(60, 150));
        self.world.net.tell(|| format!("permanent fault: the messages of node {leader} take {delay} ms longer"));
        let links = (1..=self.world.nodes.len()).flat_map(|other| [(leader, other), (other, leader)]);
        self.world.net.conditions(|it| it.links.extend(links.map(|link| (link, LinkFault::Delay(delay, delay)))));
        if !self.world.until(HANDOVER_MS, &mut None, |world| world.leader().is_some_and(|it| it.term > self.term)) {
            let what = format!("node {leader} still leads, although its messages take {delay} ms longer");
            self.world.net.observe(|observer| observer.violation(liveness::INVARIANT, what));
        }
        self.world.net.count("leaders that became slow during a snapshot", 1);
        Some(())
    }

    /// Writes as much as an uplink carries in `seconds`. Only the importers have `deadline`.
    fn import(&mut self, seconds: u64, writers: u64, deadline: Duration) -> Option<()> {
        let batches = (seconds * self.uplinks.bytes_per_second).div_ceil(BATCH_BYTES * writers);
        let writers =
            (0..writers).map(|_| Clients { deadline, ..self.clients.clone() }.write_batches(self.leader, batches));
        let importing = self.world.spawn_client(join_all(writers));
        self.watch(CATCH_UP_MS, |_| importing.is_finished())
    }

    /// A write waits for the batches before it, and perhaps for a pause. With six followers, the batches alone can take 4.5 s.
    fn import_over_narrow_uplink(&mut self, seconds: u64) -> Option<()> {
        let (followers, writers) = (self.world.nodes.len() as u64 - 1, 2);
        let sending_ms = writers * followers * BATCH_BYTES * 1000 / self.uplinks.bytes_per_second;
        self.import(seconds / followers, writers, DEADLINE.max(Duration::from_millis(sending_ms + PAUSE_MS)))
    }

    /// An import over wide uplinks.
    fn load_quickly(&mut self, seconds: u64) -> Option<()> {
        self.world.net.conditions(|conditions| conditions.uplinks = None);
        self.import(seconds, 20, DEADLINE)?;
        self.world.net.conditions(|conditions| conditions.uplinks = Some(self.uplinks.clone()));
        Some(())
    }

    fn cut(&mut self, host: usize, others: impl IntoIterator<Item = usize>, ms: u64) -> Option<()> {
        let links = others.into_iter().flat_map(|other| [(host, other), (other, host)]);
        self.world.net.conditions(|conditions| conditions.cut.extend(links));
        self.wait(ms)?;
        self.world.net.conditions(|conditions| conditions.cut.clear());
        Some(())
    }

    fn start(&mut self, host: usize) -> Option<()> {
        self.world.nodes[host - 1].boot();
        self.await_catch_up(host)
    }

    fn await_catch_up(&mut self, host: usize) -> Option<()> {
        let (node_count, end) = (self.world.nodes.len(), self.world.net.observe(|observer| observer.highest()));
        self.watch(CATCH_UP_MS, |world| {
            let node = &world.nodes[host - 1];
            node.has_joined()
                && node.status().is_some_and(|it| it.applied.revision.index() >= end && it.members.len() == node_count)
        })
    }

    fn wait(&mut self, ms: u64) -> Option<()> {
        let end = self.world.net.now() + ms;
        self.watch(ms, |world| world.net.now() >= end)
    }

    /// Runs until `done`, in rounds of a write and a read at the leader. These must succeed, and no node may begin a term.
    fn watch(&mut self, limit_ms: u64, done: impl Fn(&World) -> bool) -> Option<()> {
        let end = self.world.net.now() + limit_ms;
        loop {
            let mut failures = Vec::new();
            if self.is_idle {
                self.world.wait(250);
            } else {
                let round = self.clients.clone().use_nodes(vec![self.leader], self.world.net.now() + 100);
                failures = self.world.run_client(round)?;
            }
            let statuses: Vec<_> = self.world.nodes.iter().filter_map(|node| node.status()).collect();
            if statuses.iter().any(|status| status.term > self.term) {
                let handover = statuses.into_iter().filter_map(|status| status.last_handover).min_by_key(|it| it.age);
                failures.push(format!("the term of node {} has ended; last handover: {handover:?}", self.leader));
            }
            if let Some(failure) = failures.pop() {
                self.world.net.observe(|observer| observer.violation(INVARIANT, failure));
                return None;
            }
            if done(self.world) {
                return Some(());
            }
            if self.world.net.now() > end {
                self.world.stuck("an operation does not end");
                return None;
            }
        }
    }

    /// One of the first `count` hosts, other than the leader's.
    fn any_follower(&self, count: usize) -> usize {
        (self.leader - 1 + self.between(1, count as u64) as usize) % count + 1
    }

    fn between(&self, least: u64, end: u64) -> u64 {
        self.world.net.random(|rng| rng.random_range(least..end))
    }

    fn chance(&self, probability: f64) -> bool {
        self.world.net.random(|rng| rng.random_bool(probability))
    }
}

impl Clients {
    /// Large metadata stands for the many relationships of an import, which would make a run slow.
    pub async fn write_batches(self, node: usize, count: u64) {
        for _ in 0..count {
            let op = self.number();
            let mut batch = grant(op, self.net.random(Query::any));
            if let Ask::Write(write) = &mut batch {
                write.metadata_json = format!("{{\"padding\":\"{}\"}}", "x".repeat(BATCH_BYTES as usize));
            }
            if let Err(code) = self.send_to(node, op, &batch).await {
                self.net.observe(|observer| observer.violation(INVARIANT, format!("an import ended with {code:?}")));
            }
        }
    }
}
