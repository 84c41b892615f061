//! Simulates local reads, in every fifth run: holders (nodes with a read lease) answer fully consistent reads without
//! the leader. In these runs the learners are a separate region, mostly far away, and clocks differ only as much as
//! leases allow.
//!
//! Random faults seldom hit the few milliseconds in which a lease rule matters, and a holder that writes stopped
//! waiting for gets no lease for seconds. So each of these runs begins with one scripted scenario, during which only
//! the clients of `registers.rs` work. Then leases are granted again, and the run continues like any other, with some
//! more kinds of faults.

use futures::FutureExt;
use quorate_raft::simulation::LoggedEntry;
use quorate_runtime::telemetry::METRICS;
use quorate_state_machine::{ChangeReadLeases, CommandBody};
use rand::RngExt;

use crate::client::Clients;
use crate::history::{Mode, Verdict};
use crate::invariants::linearizable_registers;
use crate::net::Conditions;
use crate::registers::Registers;
use crate::run::World;
use crate::workload::{Query, grant};

/// One of so many seeds has local reads.
pub const ONE_IN: u64 = 5;
/// By how many thousandths the fastest clock of such a run is faster than the slowest. The rest of the 3% that leases allow is
/// for the steps of the simulation.
pub const DRIFT: u64 = 25;
/// The region of the learners, and all regions.
const FAR: &str = "far";
pub const REGIONS: [&str; 3] = ["west", "east", FAR];
/// The longest that a holder may delay writes: 4.2 s, and two messages that are late.
const MAX_DELAY_MS: u64 = 4_200 + 400;
/// How long reads go on at a holder after writes have stopped waiting for it.
const AFTERMATH_MS: u64 = 700;
/// Time limit for whatever must happen without faults. A holder may be out for 10 s.
const LIMIT_MS: u64 = 30_000;

/// What happens to a holder. Where a rule of leases is named, a read would be stale without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// It is near, its clock is slower than the leader's, and it is cut off: the margin for drift.
    Silence,
    /// Its last grant takes long, and it is cut off: a lease counts from its request.
    LateGrant,
    /// It is cut off together with the leader: a majority confirms each grant.
    DeposedLeader,
    /// It is cut off, and the leader dies: a new leader waits for it.
    Election,
    /// The log reaches it later than its first grant: the floor of a lease.
    LateRegistration,
    /// The log does not reach it, while it goes on asking for leases.
    StalledLog,
    /// It is cut off, and removed from the cluster.
    Removal,
    /// It is cut off, and local reads end.
    SwitchOff,
    /// Its machine is frozen, and only the time of day shows that afterwards.
    Freeze,
}

impl Scenario {
    const ALL: [Self; 9] = [
        Self::Silence,
        Self::LateGrant,
        Self::DeposedLeader,
        Self::Election,
        Self::LateRegistration,
        Self::StalledLog,
        Self::Removal,
        Self::SwitchOff,
        Self::Freeze,
    ];

    /// `None` if the run of this seed has no local reads.
    pub fn of(seed: u64) -> Option<Self> {
        let place = usize::try_from(seed / ONE_IN % Self::ALL.len() as u64).expect("small");
        (seed.is_multiple_of(ONE_IN) && seed < crate::liveness::FIRST_SEED).then_some(Self::ALL[place])
    }
}

impl World {
    /// Gives the nodes their regions and distances, before they start. Returns the distance of the learners.
    pub fn place_nodes(&mut self, scenario: Scenario) -> u64 {
        let (is_far, is_east_far) = self.net.random(|rng| (rng.random_bool(0.8), rng.random_bool(0.4)));
        let (far, east) = match scenario {
            Scenario::Silence => (0, 0),
            Scenario::LateRegistration => (20, 0),
            _ => (75 * u64::from(is_far), 30 * u64::from(is_east_far)),
        };
        for node in &mut self.nodes {
            let is_learner = node.id > self.voters;
            if is_learner {
                node.region = FAR;
                self.net.set_distance(node.id, far);
            } else if node.region == "east" {
                self.net.set_distance(node.id, east);
            }
            // A lease also ends by the time of day, so it is the leader's clock that must be wrong.
            if scenario == Scenario::Silence {
                node.rate = if is_learner { 1000 } else { 1000 + DRIFT };
            }
        }
        far
    }

    /// Plays the scenario with the last node, which is `distance` away, and leaves local reads on; `None` if the cluster is
    /// stuck.
    pub fn begin_local_reads(&mut self, scenario: Scenario, distance: u64) -> Option<()> {
        let holder = self.nodes.len();
        if scenario == Scenario::LateRegistration {
            self.nodes[holder - 1].delay_log(400);
        }
        self.switch_local_reads(&[FAR])?;
        self.await_lease(holder)?;
        let calm = self.net.random(|rng| rng.random_range(500..1500));
        self.wait(calm);
        self.net.tell(|| format!("fault: {scenario:?} of node {holder}"));
        self.play(scenario, holder)?;
        self.net.count("scripted histories", 1);
        self.net.conditions(|conditions| *conditions = Conditions::default());
        self.net.set_distance(holder, distance);
        self.nodes[holder - 1].delay_log(0);

        // A region that is named anew gets its leases sooner than a holder that was given up.
        self.switch_local_reads(&[])?;
        self.wait(500);
        let named = |region: &&str| *region == FAR || self.net.random(|rng| rng.random_bool(0.3));
        let regions: Vec<&str> = REGIONS.into_iter().filter(named).collect();
        self.switch_local_reads(&regions)?;
        self.await_lease(holder)
    }

    /// Grants access while the log reaches the last node late, and asks that holder as soon as a voter shows the grant.
    pub fn overtake_holder(&mut self, clients: Clients) {
        let holder = self.nodes.len();
        self.nodes[holder - 1].delay_log(400);
        self.run_client(async move {
            let (op, query) = (clients.number(), Query { document: 0, user: 0, today: None });
            let checking = async {
                for _ in 0..100 {
                    if matches!(clients.check(Some(Mode::Full), query, 1).await, Ok((_, Verdict::Allowed))) {
                        break;
                    }
                }
                clients.check(Some(Mode::Full), query, holder).await
            };
            // The history has both outcomes.
            let _ = futures::future::join(clients.send(op, &grant(op, query)), checking).await;
        });
        self.nodes[holder - 1].delay_log(0);
    }

    fn play(&mut self, scenario: Scenario, holder: usize) -> Option<()> {
        match scenario {
            Scenario::Silence => {
                self.cut_off(&[holder]);
                self.expect_bounded_delay();
            }
            Scenario::LateGrant => {
                self.net.set_distance(holder, 350);
                self.wait(1_000);
                self.await_renewal(holder);
                self.cut_off(&[holder]);
                self.expect_bounded_delay();
            }
            Scenario::DeposedLeader => {
                let leader = self.await_leader()?;
                self.cut_off(&[holder, leader]);
                self.wait(7_000);
            }
            Scenario::Election => {
                let leader = self.await_leader()?;
                self.await_renewal(holder);
                self.cut_off(&[holder]);
                self.nodes[leader - 1].crash(false);
                self.wait(2_500);
                self.nodes[leader - 1].boot();
                self.wait(3_000);
            }
            Scenario::LateRegistration => {}
            Scenario::StalledLog => {
                self.nodes[holder - 1].delay_log(LIMIT_MS);
                self.expect_bounded_delay();
            }
            Scenario::Removal => {
                self.cut_off(&[holder]);
                self.remove(holder)?;
                self.expect_bounded_delay();
                self.net.conditions(|conditions| *conditions = Conditions::default());
                self.join_empty(holder);
            }
            Scenario::SwitchOff => {
                self.cut_off(&[holder]);
                self.switch_local_reads(&[])?;
                self.wait(AFTERMATH_MS);
            }
            Scenario::Freeze => {
                let frozen = self.net.now();
                self.cut_off(&[holder]);
                self.nodes[holder - 1].pause(true);
                self.expect_bounded_delay();
                self.nodes[holder - 1].thaw(self.net.now() - frozen);
                self.wait(AFTERMATH_MS);
                // The bounds on staleness trust its monotonic clock.
                self.nodes[holder - 1].crash(false);
                self.nodes[holder - 1].boot();
            }
        }
        Some(())
    }

    /// Cuts these nodes off from all others. Clients still reach them.
    fn cut_off(&self, side: &[usize]) {
        let others = (1..=self.nodes.len()).filter(|node| !side.contains(node));
        let ways = others.flat_map(|other| side.iter().flat_map(move |node| [(*node, other), (other, *node)]));
        self.net.conditions(|conditions| conditions.cut.extend(ways));
    }

    /// Runs until an entry that a silent holder lacks is stable, and a little longer.
    fn expect_bounded_delay(&mut self) {
        // Until what was on its way has arrived.
        self.wait(100);
        let lacked = self.net.observe(|observer| observer.highest()) + 1;
        self.until(LIMIT_MS, &mut None, |world| world.net.observe(|observer| observer.highest()) >= lacked);
        if !self.until(MAX_DELAY_MS, &mut None, |world| world.net.observe(|observer| observer.leases.stable) >= lacked)
        {
            let what = format!("entry {lacked} is not stable after {MAX_DELAY_MS} ms");
            self.net.observe(|observer| observer.violation("a holder delays writes once", what));
        }
        self.wait(AFTERMATH_MS);
    }

    /// Runs until `done`; `None`, and a violation, if that takes too long.
    pub fn demand(&mut self, otherwise: &str, done: impl Fn(&Self) -> bool) -> Option<()> {
        let is_done = self.until(LIMIT_MS, &mut None, done);
        if !is_done {
            self.stuck(otherwise);
        }
        is_done.then_some(())
    }

    fn end_of_lease(&self, holder: usize) -> Option<u64> {
        self.net.observe(|observer| observer.leases.end_of(holder))
    }

    fn await_lease(&mut self, holder: usize) -> Option<()> {
        self.demand("a node of a named region gets no lease", |world| world.end_of_lease(holder).is_some())
    }

    /// Runs until a grant has just arrived, if one does.
    fn await_renewal(&mut self, holder: usize) {
        let renewed = self.end_of_lease(holder).map(|ends| ends + 200);
        self.until(3_000, &mut None, |world| world.end_of_lease(holder) > renewed);
    }

    /// The host of the leader.
    pub fn await_leader(&mut self) -> Option<usize> {
        self.demand("nobody leads", |world| world.leader().is_some())?;
        let leader = self.leader()?.node_id;
        self.nodes.iter().find(|node| node.status().is_some_and(|status| status.node_id == leader)).map(|node| node.id)
    }

    /// Asks the first node to name these regions, and returns whether it has acknowledged that.
    pub fn try_switch(&mut self, regions: &[&str]) -> bool {
        let Some(switch) = self.nodes[0].switch_local_reads(regions) else { return false };
        self.until(LIMIT_MS, &mut None, |_| switch.is_finished());
        switch.now_or_never().is_some_and(|is_done| is_done.expect("the node has not crashed"))
    }

    pub fn switch_local_reads(&mut self, regions: &[&str]) -> Option<()> {
        let end = self.net.now() + LIMIT_MS;
        while !self.try_switch(regions) {
            if self.net.now() > end {
                self.stuck(&format!("local reads cannot be given to {regions:?}"));
                return None;
            }
            self.wait(100);
        }
        Some(())
    }

    /// Checks the registers, and counts what happened to leases.
    pub fn verify_local_reads(&self, registers: &Registers) {
        let registers = registers.all.lock();
        for what in linearizable_registers::broken(&registers) {
            self.net.observe(|observer| observer.violation("registers", what));
        }
        self.net.count("reads of registers", registers.iter().map(|register| register.reads.len() as u64).sum());
        self.net.count("reads under a lease", METRICS.local_reads.by_lease.get());
        self.net.count("leases that ran out", self.net.observe(|observer| observer.leases.ran_out));
        for LoggedEntry { command, .. } in self.net.observe(|observer| observer.committed()) {
            let Some(CommandBody::ChangeReadLeases(change)) = command.as_ref().map(|it| it.body.change()) else {
                continue;
            };
            let what = match change {
                ChangeReadLeases::SetRegions { .. } => "switches of local reads",
                ChangeReadLeases::Register { .. } => "holders registered",
                ChangeReadLeases::Release { .. } => "leases released",
                ChangeReadLeases::Evict { .. } => "holders given up",
            };
            self.net.count(what, 1);
        }
    }
}
