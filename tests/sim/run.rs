//! One simulation run: forms a cluster, runs clients against it under faults, ends the faults, and checks the
//! invariants.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_consistency::Zookie;
use quorate_core::model::{ErrorCode, Language};
use quorate_raft::{Replica, ReplicaStatus, Role};
use quorate_state_machine::FeatureLevel;
use rand::RngExt;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use crate::client::{Clients, StoreActivity};
use crate::enforcement_points::EnforcedIndex;
use crate::faults::Faults;
use crate::feature_levels::level_of;
use crate::history::{Mode, Op, OperationResult, WallClocks};
use crate::invariants::{
    clock_jumps, exactly_once, expiration_grace, fences, linearizable_answers, monotonic_zookies, no_new_enemy,
    staleness, store_isolation, suspended_stay_out, watch_completeness,
};
use crate::local_reads::{DRIFT, Scenario};
use crate::model::Model;
use crate::net::{CLIENTS, Net, Packet};
use crate::node::{Node, Settings};
use crate::observer::Violation;
use crate::registers::Registers;
use crate::seeds::RunMode;
use crate::stores::ask_all;
use crate::trace::{Trace, Tracing};

/// How long the faults last, in milliseconds.
const FAULTS_MS: u64 = 8_000;
/// How long forming a cluster, and recovering from all faults, may take.
const FORMING_MS: u64 = 60_000;
pub const RECOVERY_MS: u64 = 60_000;
/// How long the nodes get to have the same log, before their disks are slowed down.
const SETTLING_MS: u64 = 2_000;
/// How long after a fault its failed probes can make a voter take over: their window of 12 seconds, and the takeover's patience.
const PROBE_MEMORY_MS: u64 = 15_000;
/// In one of so many runs, all nodes have `cluster.peers` from the beginning.
const LISTED_ONE_IN: u64 = 7;
/// In one of so many runs, names lead to the wrong hosts for a while.
const STALE_NAMES_ONE_IN: u64 = 9;
/// One of so many runs begins with bursts of writes.
const BURSTS_ONE_IN: u64 = 10;
/// The longest step of the simulation; the next delivery may make it shorter.
const STEP_MS: u64 = 5;

/// The result of a run.
pub struct Outcome {
    /// The hash of the trace, if it was requested.
    pub trace: Option<String>,
    pub violations: Vec<Violation>,
    pub report: String,
}

pub struct World {
    pub net: Net,
    pub nodes: Vec<Node>,
    /// Nodes of other clusters, which the observer does not see.
    pub outsiders: Vec<Node>,
    /// Whether DNS goes wrong after the faults.
    has_stale_names: bool,
    has_bursts: bool,
    /// How many of the nodes vote, from the first on.
    pub voters: usize,
    clients: Runtime,
    begun: tokio::time::Instant,
}

pub fn run(seed: u64, dir: &Path, tracing: Tracing) -> Outcome {
    let net = Net::new(seed, Trace::new(tracing));
    let scenario = Scenario::of(seed);
    let mode = RunMode::of(seed);
    let (voters, learners, settings) = net.random(|rng| {
        let settings = Settings {
            snapshot_after_entries: rng.random_range(15..200),
            keep_entries: if rng.random_bool(0.5) { 0 } else { rng.random_range(0..50) },
            old_until: match rng.random_range(0..10) {
                5..8 if scenario.is_none() && mode == RunMode::Safety => rng.random_range(2_000..12_000),
                _ => 0,
            },
            slowest_rate: scenario
                .map(|it| if it == Scenario::Silence || rng.random_bool(0.5) { 1000 } else { 1000 - DRIFT })
                .or((mode != RunMode::Safety).then_some(1000)),
        };
        (if rng.random_bool(0.75) { 3 } else { 5 }, rng.random_range(usize::from(scenario.is_some())..=2), settings)
    });
    net.tell(|| format!("{voters} voters, {learners} learners, {settings:?}"));
    let node = |id: usize| Node::new(id, id <= voters, net.clone(), dir.join(id.to_string()), settings);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let clients = runtime.expect("a runtime of one thread needs nothing");
    let begun = clients.block_on(async { tokio::time::Instant::now() });
    let nodes = (1..=voters + learners).map(node).collect();
    let has_stale_names = scenario.is_none() && seed % STALE_NAMES_ONE_IN == 2;
    let has_bursts = scenario.is_none() && seed % BURSTS_ONE_IN == 3;
    let mut world =
        World { net: net.clone(), voters, nodes, outsiders: Vec::new(), has_stale_names, has_bursts, clients, begun };
    if scenario.is_none() && seed % LISTED_ONE_IN == 1 {
        net.count("clusters that formed by themselves", 1);
        world.nodes.iter_mut().for_each(|node| node.list_voters(1..=voters));
    }
    world.run(scenario, mode, level_of(seed), settings.old_until);
    world.outcome()
}

impl World {
    /// Runs until `done`. Returns `false` if that takes longer than `ms`.
    pub fn until(&mut self, ms: u64, faults: &mut Option<Faults>, done: impl Fn(&Self) -> bool) -> bool {
        let end = self.net.now() + ms;
        while !done(self) {
            let now = self.net.now();
            if now >= end {
                return false;
            }
            let next = self.net.next_delivery().unwrap_or(u64::MAX).clamp(now + 1, now + STEP_MS);
            self.net.set_now(next);
            if let Some(faults) = faults {
                faults.step(&mut self.nodes);
            }
            let count = self.nodes.len();
            let first = self.net.random(|rng| rng.random_range(0..count));
            for at in (0..count).map(|turn| (first + turn) % count) {
                if self.nodes[at].is_due(STEP_MS) {
                    self.run_node(at);
                }
            }
            self.outsiders.iter_mut().filter(|node| node.is_due(STEP_MS)).for_each(Node::run);
            self.run_clients();
        }
        true
    }

    fn run_node(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.run();
        if let Some(status) = node.status() {
            let now = self.net.now();
            self.net.observe(|observer| observer.look(node.id, now, &status, node.log()));
            self.net.observe(|observer| observer.leases.look(node, now, &status));
            if !node.runs_from_image {
                fences::expect_none(&self.net, node.id, &status);
            }
        }
        if self.net.random(|rng| rng.random_bool(0.005)) {
            node.save();
        }
    }

    fn run_clients(&self) {
        let packets = self.net.due(CLIENTS);
        self.clients.block_on(async {
            for packet in packets {
                match packet {
                    Packet::Answer { call, answer } => self.net.answered(call, answer),
                    Packet::Event { stream, event } => self.net.streamed(stream, event),
                    Packet::Peer { .. }
                    | Packet::Snapshot { .. }
                    | Packet::SnapshotParts { .. }
                    | Packet::Client { .. }
                    | Packet::Frame(_) => {}
                }
            }
            tokio::time::sleep_until(self.begun + Duration::from_millis(self.net.now())).await;
        });
    }

    pub fn stuck(&self, what: &str) {
        let states: Vec<String> = self
            .nodes
            .iter()
            .map(|node| match node.status() {
                Some(status) => format!("{status:?}"),
                None => format!("node {} has no replica", node.id),
            })
            .collect();
        self.net.observe(|observer| observer.violation("liveness", format!("{what}: {}", states.join("; "))));
    }

    fn run(&mut self, scenario: Option<Scenario>, mode: RunMode, level: FeatureLevel, old_until: u64) {
        if mode != RunMode::Safety {
            self.assign_regions();
        }
        let placed = scenario.map(|scenario| (scenario, self.place_nodes(scenario)));
        for node in &mut self.nodes {
            node.boot();
        }
        if !self.until(FORMING_MS, &mut None, |world| world.nodes.iter().all(Node::has_joined)) {
            return self.stuck("the cluster was not formed");
        }
        let clients = Clients::new(self.net.clone(), self.nodes.len());
        if !self.raise_level(level, old_until, &clients) {
            return self.stuck("the feature level was not raised");
        }
        let writer = clients.clone();
        let schema = self.clients.spawn(async move { writer.begin().await });
        if !self.until(FORMING_MS, &mut None, |_| schema.is_finished()) {
            return self.stuck("no schema was written");
        }
        let first = self.clients.block_on(schema).expect("the client does not panic");
        match mode {
            RunMode::Liveness => return self.try_liveness(&clients).unwrap_or_default(),
            RunMode::Stability => return self.try_stability(&clients).unwrap_or_default(),
            RunMode::Membership => return self.try_member_change(&clients).unwrap_or_default(),
            RunMode::Keys => return self.try_cluster_keys(&clients).unwrap_or_default(),
            RunMode::Safety => {}
        }
        if self.has_bursts {
            self.until(SETTLING_MS, &mut None, |world| world.settled_members().is_some());
            if let Some(members) = self.settled_members() {
                self.write_in_bursts(clients.clone(), members);
            }
        }
        let Some((scenario, distance)) = placed else { return self.work_under_faults(clients, first, false) };
        let Some(registers) = self.run_client(Registers::open(clients.clone())) else { return };
        if self.begin_local_reads(scenario, distance).is_some() {
            self.overtake_holder(clients.clone());
            self.work_under_faults(clients, first, true);
        }
        self.verify_local_reads(&registers);
    }

    /// Starts all clients and the faults, heals the cluster, and checks the results. `first` is the token of the first schema.
    fn work_under_faults(&mut self, clients: Clients, first: Zookie, has_local_reads: bool) {
        let changes = self.net.random(|rng| rng.random_range(0.2..0.8));
        let count = self.net.random(|rng| rng.random_range(4..12));
        for _ in 0..count {
            self.clients.spawn(clients.clone().work(changes));
        }
        for (start, only) in [(Some(first), None), (None, None), (Some(first), Some("viewer"))] {
            self.clients.spawn(clients.clone().watch(start, only));
        }
        let stores = Arc::new(Mutex::new(vec![clients.clone()]));
        for (name, ends) in [("stays", false), ("ends", true)] {
            self.clients.spawn(clients.clone().work_on_new_store(name, ends, changes, Arc::clone(&stores)));
        }
        self.clients.spawn(clients.clone().renew_elsewhere(Arc::clone(&stores)));
        let replaced = Arc::new(Mutex::new(Vec::new()));
        for (name, language) in [("schemas", Language::Spicedb), ("models", Language::Openfga)] {
            self.clients.spawn(clients.clone().replace_elsewhere(name, language, Arc::clone(&replaced)));
        }
        self.clients.spawn(clients.clone().roll_out());
        self.clients.spawn(clients.clone().bring_rows());
        self.clients.spawn(clients.clone().suspend_some());
        let enforced = EnforcedIndex::default();
        let fastest = self.nodes.iter().map(|node| node.rate).max().unwrap_or(1000);
        for _ in 0..2 {
            self.clients.spawn(clients.clone().decide(Arc::clone(&enforced), fastest));
        }
        self.clients.spawn(clients.clone().await_points(enforced));
        let mut faults = Some(Faults::new(self.net.clone(), has_local_reads));
        self.until(FAULTS_MS, &mut faults, |_| false);
        if let Some(mut faults) = faults {
            faults.heal(&mut self.nodes);
        }
        if self.has_stale_names {
            self.confuse_names();
        }
        self.handle_volumes();
        clients.run_state.lock().stop = true;
        if !self.until(RECOVERY_MS, &mut None, |_| clients.run_state.lock().running == 0) {
            return self.stuck("clients wait for ever");
        }
        let stores = stores.lock().clone();
        let last = self.clients.spawn(ask_all(stores.clone()));
        if !self.until(RECOVERY_MS, &mut None, |_| last.is_finished()) {
            return self.stuck("a node does not answer after all faults");
        }
        let last = self.clients.block_on(last).expect("the client does not panic");
        let told = || stores.iter().flat_map(Clients::watched_through).collect::<Vec<u64>>();
        if !self.until(RECOVERY_MS, &mut None, |_| told().iter().all(|through| *through >= last)) {
            return self.stuck(&format!("watchers were told up to {:?}, not {last}", told()));
        }
        self.verify(&stores);
        replaced.lock().iter().for_each(Clients::verify_replacements);
        if self.net.random(|rng| rng.random_bool(0.25)) {
            self.slow_down_disks(clients);
        } else if self.net.random(|rng| rng.random_bool(0.4)) {
            self.until(SETTLING_MS, &mut None, |world| world.settled_members().is_some());
            if let Some(members) = self.settled_members() {
                self.repair_time(&clients, members);
            }
        } else if !has_local_reads && self.net.random(|rng| rng.random_bool(0.5)) {
            self.until(SETTLING_MS, &mut None, |world| world.settled_members().is_some());
            if let Some(members) = self.settled_members() {
                self.boot_with_wrong_clocks(&clients, members.into_iter().map(|(node, _)| node).collect());
            }
        }
    }

    pub fn spawn_client<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.clients.spawn(work)
    }

    /// Runs until a client has done its `work`, and returns the result; `None` if it never has.
    pub fn run_client<T: Send + 'static>(&mut self, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let working = self.clients.spawn(work);
        if !self.until(RECOVERY_MS, &mut None, |_| working.is_finished()) {
            self.stuck("a client waits for ever");
            return None;
        }
        Some(self.clients.block_on(working).expect("the client does not panic"))
    }

    /// The nodes that follow one leader and have its whole log, with the leader first; `None` unless all its members do.
    fn settled_members(&self) -> Option<Vec<(usize, Arc<Replica>)>> {
        let leader = self.nodes.iter().filter_map(Node::status).find(|status| status.role == Role::Leader)?;
        let is_settled = |status: ReplicaStatus| {
            status.leader == Some(leader.node_id) && status.term == leader.term && status.last_log == leader.last_log
        };
        let settled = self.nodes.iter().filter(|node| node.status().is_some_and(is_settled));
        let mut members: Vec<_> = settled.filter_map(|node| Some((node.id, node.replica()?))).collect();
        members.sort_by_key(|(_, replica)| replica.node_id() != leader.node_id);
        (members.len() == leader.members.len()).then_some(members)
    }

    fn slow_down_disks(&mut self, clients: Clients) {
        // An election does wait for disks, so no earlier fault may still cause one.
        self.until(PROBE_MEMORY_MS, &mut None, |_| false);
        self.until(SETTLING_MS, &mut None, |world| world.settled_members().is_some());
        let Some(members) = self.settled_members() else { return };
        let reading = self.clients.spawn(clients.read_beside_slow_disks(members));
        self.until(RECOVERY_MS, &mut None, |_| reading.is_finished());
    }

    pub fn verify(&self, stores: &[Clients]) {
        let (log, clocks) = self.net.observe(|observer| (observer.committed(), observer.clocks.clone()));
        for what in clock_jumps::broken(&log) {
            self.net.observe(|observer| observer.violation("a jump leaves nothing behind", what));
        }
        let histories: Vec<_> = stores
            .iter()
            .map(|of| (&of.store, of.activity.lock(), Model::replay(&log, clocks.clone(), &of.store)))
            .collect();
        for (_, activity, model) in &histories {
            self.verify_store(activity, model, &clocks);
        }
        let histories: Vec<_> =
            histories.iter().map(|(store, activity, model)| (*store, &*activity.history, model)).collect();
        for what in store_isolation::broken(&histories) {
            self.net.observe(|observer| observer.violation("stores apart", what));
        }
        self.net.count("stores created", stores.len() as u64 - 1);
        self.net.count("stores deleted", histories.iter().filter(|(.., model)| model.deleted.is_some()).count() as u64);
        self.net.count("terms", self.net.observe(|observer| observer.elections.terms()));
    }

    fn verify_store(&self, activity: &StoreActivity, model: &Model, clocks: &WallClocks) {
        let first_seen = self.net.observe(|observer| observer.first_seen());
        let history = &activity.history;
        let rates: BTreeMap<usize, u64> = self.nodes.iter().map(|node| (node.id, node.rate)).collect();
        let results = [
            ("the log is known", model.missing.iter().map(|index| format!("entry {index} was never seen")).collect()),
            ("no new enemy", no_new_enemy::broken(history, model)),
            ("linearizable answers", linearizable_answers::broken(history, model)),
            ("staleness", staleness::broken(history, &rates)),
            ("the suspended stay out", suspended_stay_out::broken(history, &activity.suspensions, model, &rates)),
            ("monotonic zookies", monotonic_zookies::broken(history)),
            ("watch completeness", watch_completeness::broken(&activity.watched, model)),
            ("exactly once", exactly_once::broken(history, model)),
            ("nothing too early", expiration_grace::broken(model, &first_seen, clocks, self.voters)),
        ];
        for (invariant, broken) in results {
            let broken: Vec<String> = broken;
            for what in broken {
                self.net.observe(|observer| observer.violation(invariant, what));
            }
        }
        let how_many = |what, which: &dyn Fn(&Op) -> bool| {
            self.net.count(what, history.iter().filter(|op| which(op)).count() as u64);
        };
        how_many("operations", &|_| true);
        how_many("answered", &|op| op.answered);
        how_many(
            "repetitions acknowledged",
            &|op| matches!(op.did, OperationResult::Change { outcome: Ok(acknowledged), .. } if acknowledged.replayed),
        );
        how_many("keys refused", &|op| {
            matches!(op.did, OperationResult::Change { outcome: Err(ErrorCode::IdempotencyKeyReused), .. })
        });
        how_many("bounded answers of learners", &|op| {
            let bounded =
                matches!(op.did, OperationResult::Check { mode: Mode::Within(_) | Mode::Latency, found: Ok(_), .. });
            bounded && op.seen.node > self.voters
        });
        how_many("answers that hang on time", &|op| match &op.did {
            OperationResult::Check { query, found: Ok((index, _)), .. } => model.hangs_on_time(query, *index, &op.seen),
            OperationResult::Check { .. } | OperationResult::Change { .. } => false,
        });
        how_many("checks ahead of a rollout", &|op| match &op.did {
            OperationResult::Check { query, found: Ok((index, _)), .. } => model.active_schemas.is_ahead(query, *index),
            OperationResult::Check { .. } | OperationResult::Change { .. } => false,
        });
        how_many(
            "early answers",
            &|op| matches!(op.did, OperationResult::Check { mode: Mode::Full, found: Ok((index, _)), .. } if index > op.seen.stable),
        );
        self.net.count("zookies that went back", linearizable_answers::overtaken(history).len() as u64);
        how_many("states refused for a suspension", &|op| {
            matches!(op.did, OperationResult::Check { found: Err(ErrorCode::SubjectSuspended), .. })
        });
        self.net.count("suspensions ended by time", model.suspended.expired);
        self.net.count("transactions", model.effects.iter().filter(|effect| effect.done).count() as u64);
        self.net.count("expired and removed", model.removals.iter().map(|(.., count)| count).sum());
        self.net.count("expired and created anew", model.replaced);
        self.net.count("expired and renewed before the removal", model.renewed);
        self.net.count("prescanned changes", model.prescanned);
        self.net.count("schemas", model.active_schemas.schemas());
        self.net.count("streams", activity.watched.iter().map(|watched| watched.streams).sum());
    }

    fn outcome(self) -> Outcome {
        let report: Vec<String> = self.net.counters().iter().map(|(what, count)| format!("{what}: {count}")).collect();
        Outcome {
            trace: self.net.trace_hash(),
            violations: self.net.observe(|observer| observer.violations()),
            report: report.join(", "),
        }
    }
}
