//! Model-checks read leases (which let a node answer linearizable reads locally) with stateright: no read under a lease
//! may miss a write that an answer has already shown. Each small scenario has one write, and runs the product's own
//! [`LeaseGrantor`], [`LeaseHolder`] and [`stable_index`]. Local reads begin switched off, and may be switched at any
//! time.
//!
//! The model has only two log indexes: before the write, and from the write on. Clocks stay at one value, and a
//! tick moves all recorded times back instead; a lease lasts for one tick by the holder's slow clock, and ends within it by
//! the leader's fast one, but for the margin. So there are finitely many states, and the search covers runs of any length.
//! A message that is lost is a step that is not taken. Answers are no steps: the write is shown as soon as any node may,
//! which is the worst case. Nor is an announcement of the stable index: what it lets another node show, its sender has shown.

use std::time::Duration;

use crate::mutant::Mutant;
use stateright::{Checker as _, Model, Property};

use super::{ClockReading, HolderRegistration, LeaseGrantor, LeaseHolder, stable_index};

/// A search that takes this many steps is too slow for every commit.
const MAX_STEPS: usize = 3_000_000;
const SAFE: &str = "no read misses what was shown";
const LOCAL: &str = "the write waits for a holder with a lease";
const REPORTED: &str = "the write is shown while a holder has a lease";
const EVICTED: &str = "the write is shown while an evicted holder lacks it";

const NOW: Duration = Duration::from_secs(20);
const CLOCKS: ClockReading = ClockReading { monotonic: NOW, time_of_day: NOW };
const SLOW_TICK: Duration = Duration::from_millis(2_970);
const FAST_TICK: Duration = Duration::from_millis(3_030);
const BEFORE: u64 = 1;
const WRITTEN: u64 = 2;
const MAX_INSTANCES: usize = 2;

/// What may happen in a world, besides lost messages, clocks that drift, and holders that release their leases at any time:
/// because they lead, stop, are removed, or have heard that their region is no longer named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hazard {
    /// Any time passes between a request, its confirmation, the decision and the arrival of the grant.
    SlowRenewals,
    /// A leader does not know that it was replaced, not even while it applies its successor's entries.
    DeposedLeader,
    /// The machine of a holder is frozen, and only its time of day shows it.
    Freeze,
    /// A holder crashes, and starts again from an earlier state.
    Crash,
    /// A registration is committed some time after it was proposed, and a new leader applies an eviction of the last one some time
    /// after its election.
    SlowLog,
    /// A flaw of apply: switching off forgets the holders.
    SwitchForgetsHolders,
    /// A flaw of apply: an eviction is valid in any term.
    EvictionInAnyTerm,
}

#[derive(Debug, Clone, Copy)]
struct Scenario {
    /// The processes that may hold leases: nodes, or a node and its copy.
    processes: usize,
    /// How often they register in all.
    registrations: usize,
    elections: u64,
    hazards: &'static [Hazard],
}

impl Scenario {
    fn has(&self, hazard: Hazard) -> bool {
        self.hazards.contains(&hazard)
    }
}

const LEADERS: Scenario =
    Scenario { processes: 1, registrations: 1, elections: 1, hazards: &[Hazard::DeposedLeader, Hazard::SlowRenewals] };
const TERMS: Scenario = Scenario { processes: 1, registrations: 2, elections: 2, hazards: &[Hazard::DeposedLeader] };
const RETURNS: Scenario =
    Scenario { processes: 1, registrations: 2, elections: 0, hazards: &[Hazard::SlowRenewals, Hazard::Crash] };
const FREEZES: Scenario =
    Scenario { processes: 1, registrations: 1, elections: 0, hazards: &[Hazard::SlowRenewals, Hazard::Freeze] };
const SLOW_LOG: Scenario =
    Scenario { processes: 1, registrations: 1, elections: 1, hazards: &[Hazard::SlowRenewals, Hazard::SlowLog] };
const TWO_HOLDERS: Scenario = Scenario { processes: 2, registrations: 2, elections: 1, hazards: &[] };

/// What happens next. Numbers are positions of processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Tick,
    Freeze,
    Switch,
    Write,
    /// Another node leads.
    Elect,
    /// The same node leads in a new term.
    Reelect,
    DeposedApplies,
    Apply(usize),
    Register(usize),
    /// That entry is committed.
    Enroll,
    Report(usize, Node),
    Ask(usize, Node),
    Confirm(usize),
    Decide(usize),
    Accept(usize),
    /// The holder drops its lease.
    Release(usize),
    /// The log forgets this instance, which no process has any more.
    Forget(usize),
    Crash(usize),
    /// The leader finds a holder silent, and proposes to evict it.
    ProposeEviction,
    /// That entry is committed.
    Evict,
    /// Another node leads, and has that entry in its log.
    ElectWithEviction,
    ApplyEviction,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Node {
    Leader,
    Deposed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    index: u64,
    /// By instance: the entries that registered the holders.
    registered: [Option<u64>; MAX_INSTANCES],
}

impl State {
    const EMPTY: Self = Self { index: BEFORE, registered: [None; MAX_INSTANCES] };

    fn holders(self) -> impl Iterator<Item = HolderRegistration> {
        (0..).zip(self.registered).filter_map(|(instance, at)| Some(HolderRegistration { instance, at: at? }))
    }
}

/// A node that leads, or believes so.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Leader {
    term: u64,
    state: State,
    grantor: LeaseGrantor,
}

impl Leader {
    fn follow(&mut self) {
        self.grantor.follow(self.term, self.state.holders(), NOW);
    }
}

/// A request for a lease, from its arrival until its grant has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Request {
    instance: u64,
    asked: ClockReading,
    arrived: Duration,
    /// The term of the leader that got it.
    term: u64,
    /// The commit index, once a majority has confirmed that leader.
    floor: Option<u64>,
    is_granted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Process {
    applied: u64,
    holder: LeaseHolder,
    request: Option<Request>,
}

impl Process {
    fn new() -> Self {
        Self { applied: BEFORE, holder: LeaseHolder::default(), request: None }
    }

    fn reads_locally(&self) -> bool {
        !self.holder.remainder(self.applied, CLOCKS).is_zero()
    }
}

/// One state of the model.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    /// Its state is what is committed.
    leader: Leader,
    deposed: Option<Leader>,
    processes: Vec<Process>,
    /// Whether the region of the processes is named.
    is_on: bool,
    registrations: usize,
    /// The instance whose registration is not committed yet.
    enrolling: Option<usize>,
    /// The instance that an entry of an earlier term evicts, which the leader has not applied yet.
    inherited_eviction: Option<u64>,
    /// An eviction that is not committed yet, with its term.
    eviction: Option<(HolderRegistration, u64)>,
    /// Whether an answer has shown the write.
    is_shown: bool,
}

fn slot(instance: u64) -> usize {
    usize::try_from(instance).expect("there are few")
}

impl World {
    fn new(scenario: &Scenario) -> Self {
        let mut leader = Leader { term: 1, state: State::EMPTY, grantor: LeaseGrantor::default() };
        leader.follow();
        let processes = vec![Process::new(); scenario.processes];
        Self {
            leader,
            deposed: None,
            processes,
            is_on: false,
            registrations: 0,
            enrolling: None,
            inherited_eviction: None,
            eviction: None,
            is_shown: false,
        }
    }

    fn leading(&mut self, node: Node) -> Option<&mut Leader> {
        match node {
            Node::Leader => Some(&mut self.leader),
            Node::Deposed => self.deposed.as_mut(),
        }
    }

    /// Lets a node that has applied `applied`, and knows `stable` as the stable index, answer the write and a read.
    fn answer(&mut self, applied: u64, stable: u64) {
        let may_answer = |rule: Mutant| applied == WRITTEN && (stable == WRITTEN || rule.is_on());
        self.is_shown |= may_answer(Mutant::WriteSkipsHolders) || may_answer(Mutant::ReadsDoNotWait);
    }

    /// After each step: lets the leaders answer, and makes states equal that differ only in what has no effect.
    fn settle(&mut self) {
        for node in [Node::Leader, Node::Deposed] {
            if let Some(Leader { state, grantor, .. }) = self.leading(node) {
                let (applied, stable) = (state.index, grantor.stable(state.index));
                self.answer(applied, stable);
            }
        }
        // Its times only say when it would evict, and it can commit nothing.
        if let Some(deposed) = &mut self.deposed {
            deposed.grantor.age(NOW, NOW);
        }
        self.eviction.take_if(|(holder, _)| self.leader.state.registered[slot(holder.instance)].is_none());
    }

    /// Whether a process lacks the write, or may come to lack it and get a lease.
    fn is_open(&self, scenario: &Scenario) -> bool {
        let may_return = scenario.has(Hazard::Crash) && self.registrations < scenario.registrations;
        may_return || self.processes.iter().any(|process| process.applied == BEFORE)
    }

    fn commit(&mut self, change: impl FnOnce(&mut State)) {
        change(&mut self.leader.state);
        self.leader.follow();
    }

    fn pass_time(&mut self, by: ClockReading) {
        self.leader.grantor.age(FAST_TICK, NOW);
        for process in &mut self.processes {
            process.holder.age(by, CLOCKS);
            // After two ticks it is as good as lost.
            process.request = process.request.filter(|request| request.arrived == NOW).map(|request| Request {
                asked: request.asked.before(by),
                arrived: NOW.saturating_sub(FAST_TICK),
                ..request
            });
        }
    }

    /// Takes a step; `None` if it is not possible now.
    fn take(&mut self, scenario: &Scenario, step: Step) -> Option<()> {
        let only_if = |is_possible: bool| is_possible.then_some(());
        match step {
            // A time of day that stands still must do no harm.
            Step::Tick if !scenario.has(Hazard::Freeze) => {
                self.pass_time(ClockReading { monotonic: SLOW_TICK, time_of_day: Duration::ZERO });
            }
            Step::Tick => self.pass_time(ClockReading { monotonic: SLOW_TICK, time_of_day: SLOW_TICK }),
            Step::Freeze => self.pass_time(ClockReading { monotonic: Duration::ZERO, time_of_day: SLOW_TICK }),
            Step::Switch => {
                self.is_on = !self.is_on;
                if scenario.has(Hazard::SwitchForgetsHolders) {
                    self.commit(|state| state.registered = [None; MAX_INSTANCES]);
                }
            }
            Step::Write => {
                only_if(self.inherited_eviction.is_none())?;
                self.commit(|state| state.index = WRITTEN);
            }
            Step::Elect | Step::Reelect => {
                only_if(self.leader.term <= scenario.elections)?;
                if step == Step::Elect {
                    self.deposed = scenario.has(Hazard::DeposedLeader).then_some(self.leader.clone());
                    self.leader.grantor = LeaseGrantor::default();
                }
                self.leader.term += 1;
                self.leader.follow();
            }
            Step::DeposedApplies => {
                let deposed = self.deposed.as_mut()?;
                deposed.state = self.leader.state;
                deposed.follow();
            }
            Step::Apply(at) => {
                let (process, state) = (&mut self.processes[at], self.leader.state);
                process.applied = state.index;
                let others = state.holders().filter(|holder| Some(holder.instance) != process.holder.instance());
                let stable = stable_index(state.index, others.map(|holder| holder.at));
                self.answer(state.index, stable);
            }
            Step::Register(at) => {
                let (process, new) = (&mut self.processes[at], self.registrations);
                only_if(self.is_on && new < scenario.registrations && process.holder.instance().is_none())?;
                process.holder = LeaseHolder::new(new as u64);
                self.registrations += 1;
                self.enrolling = Some(new);
                if !scenario.has(Hazard::SlowLog) {
                    self.take(scenario, Step::Enroll)?;
                }
            }
            Step::Enroll => {
                let new = self.enrolling.take()?;
                self.commit(|state| state.registered[new] = Some(state.index));
            }
            Step::Report(at, to) => {
                let Process { holder, applied, .. } = self.processes[at];
                self.leading(to)?.grantor.report(holder.instance()?, applied);
            }
            Step::Ask(at, to) => {
                let (instance, term) = (self.processes[at].holder.instance()?, self.leading(to)?.term);
                let request = Request { instance, asked: CLOCKS, arrived: NOW, term, floor: None, is_granted: false };
                self.processes[at].request = Some(request);
                if !scenario.has(Hazard::SlowRenewals) {
                    for step in [Step::Confirm(at), Step::Decide(at), Step::Accept(at)] {
                        self.take(scenario, step)?;
                    }
                }
            }
            Step::Confirm(at) => {
                let request = self.processes[at].request.as_mut()?;
                only_if(request.term == self.leader.term && request.floor.is_none())?;
                request.floor = Some(self.leader.state.index);
            }
            Step::Decide(at) => {
                only_if(self.inherited_eviction.is_none() || Mutant::ReadLeaseDespiteFence.is_on())?;
                let request = self.processes[at].request.as_mut().filter(|request| !request.is_granted)?;
                let deposed = self.deposed.as_mut().filter(|deposed| deposed.term == request.term);
                let leader = deposed.unwrap_or(&mut self.leader);
                let is_confirmed = request.floor.is_some() && leader.term == request.term;
                let committed = request.floor.unwrap_or(leader.state.index);
                // Refusing a holder that is behind only helps writes along.
                request.floor =
                    Some(leader.grantor.grant(request.instance, request.arrived, is_confirmed, committed, 0).ok()?);
                request.is_granted = true;
            }
            Step::Accept(at) => {
                let process = &mut self.processes[at];
                let request = process.request.take().filter(|request| request.is_granted)?;
                process.holder.accept(request.instance, request.floor?, request.asked, process.applied, CLOCKS);
            }
            Step::Release(at) => {
                self.processes[at].holder.release()?;
            }
            Step::Forget(instance) => {
                only_if(self.processes.iter().all(|process| process.holder.instance() != Some(instance as u64)))?;
                self.commit(|state| state.registered[instance] = None);
            }
            Step::Crash(at) => self.processes[at] = Process::new(),
            Step::ProposeEviction => {
                self.eviction = Some((self.leader.grantor.evict_silent(NOW).pop()?, self.leader.term))
            }
            Step::Evict => {
                let (holder, term) = self.eviction.take()?;
                if term == self.leader.term || scenario.has(Hazard::EvictionInAnyTerm) {
                    self.commit(|state| state.registered[slot(holder.instance)] = None);
                }
            }
            Step::ElectWithEviction => {
                let (holder, _) = self.eviction.take().filter(|(_, term)| *term == self.leader.term)?;
                self.inherited_eviction = Some(holder.instance);
                self.take(scenario, Step::Elect)?;
            }
            Step::ApplyEviction => {
                let instance = self.inherited_eviction.take()?;
                self.commit(|state| state.registered[slot(instance)] = None);
            }
        }
        Some(())
    }

    /// Whether the write was shown, and `holds` for a process that has applied `index`.
    fn after_showing(&self, index: u64, holds: fn(&Process) -> bool) -> bool {
        self.is_shown && self.processes.iter().any(|process| process.applied == index && holds(process))
    }
}

/// The protocol in one kind of world, perhaps without one of its rules.
struct Protocol {
    scenario: Scenario,
    dropped: Option<Mutant>,
}

impl Protocol {
    /// A rule is dropped for one thread, and the search has threads of its own.
    fn under_rules<T>(&self, run: impl FnOnce() -> T) -> T {
        match self.dropped {
            Some(rule) => rule.during(run),
            None => run(),
        }
    }
}

impl Model for Protocol {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![self.under_rules(|| World::new(&self.scenario))]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        use Step as S;
        if !world.is_open(&self.scenario) {
            return;
        }
        steps.extend((0..MAX_INSTANCES).map(S::Forget));
        steps.extend([
            S::Tick,
            S::Switch,
            S::Write,
            S::Elect,
            S::Reelect,
            S::DeposedApplies,
            S::ProposeEviction,
            S::Evict,
        ]);
        steps.extend(self.scenario.has(Hazard::Freeze).then_some(S::Freeze));
        if self.scenario.has(Hazard::SlowLog) {
            steps.extend([S::Enroll, S::ElectWithEviction, S::ApplyEviction]);
        }
        let leaders = [Node::Leader, Node::Deposed];
        for at in 0..self.scenario.processes {
            steps.extend([S::Apply, S::Register, S::Confirm, S::Decide, S::Accept, S::Release].map(|step| step(at)));
            steps.extend(leaders.into_iter().flat_map(|to| [S::Report(at, to), S::Ask(at, to)]));
            steps.extend(self.scenario.has(Hazard::Crash).then_some(S::Crash(at)));
        }
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        let mut next = world.clone();
        self.under_rules(|| next.take(&self.scenario, step).map(|()| next.settle()))?;
        (next != *world).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let safe = Property::<Self>::always(SAFE, |protocol, world| {
            !protocol.under_rules(|| world.after_showing(BEFORE, Process::reads_locally))
        });
        if self.dropped.is_some() {
            return vec![safe];
        }
        vec![
            safe,
            Property::<Self>::sometimes(LOCAL, |_, world| {
                world.leader.state.index == WRITTEN
                    && !world.is_shown
                    && world.processes.iter().any(Process::reads_locally)
            }),
            Property::<Self>::sometimes(REPORTED, |_, world| world.after_showing(WRITTEN, Process::reads_locally)),
            Property::<Self>::sometimes(EVICTED, |_, world| {
                world.leader.state.holders().next().is_none()
                    && world.after_showing(BEFORE, |process| process.holder.instance().is_some())
            }),
        ]
    }
}

/// A run in which a read under a lease misses what was shown; `None` if there is none.
fn counterexample(scenario: Scenario, dropped: Option<Mutant>) -> Option<Vec<Step>> {
    let search = Protocol { scenario, dropped }.checker().target_state_count(MAX_STEPS).spawn_bfs().join();
    let found = search.discovery(SAFE).map(stateright::Path::into_actions);
    println!("without {dropped:?}: {} states, {} steps: {found:?}", search.unique_state_count(), search.state_count());
    if found.is_none() {
        assert!(search.state_count() < MAX_STEPS, "the search of {scenario:?} was not complete");
        for reached in [LOCAL, REPORTED, EVICTED].into_iter().filter(|_| dropped.is_none()) {
            assert!(search.discovery(reached).is_some(), "in {scenario:?}, it never happens that {reached}");
        }
    }
    found
}

#[test]
fn no_read_is_stale_while_leaders_change() {
    assert_eq!([LEADERS, TERMS].map(|scenario| counterexample(scenario, None)), [None, None]);
}

#[test]
fn no_read_is_stale_at_a_holder_that_returns() {
    assert_eq!([RETURNS, FREEZES].map(|scenario| counterexample(scenario, None)), [None, None]);
}

#[test]
fn no_read_is_stale_at_one_of_two_holders() {
    assert_eq!(counterexample(TWO_HOLDERS, None), None);
}

#[test]
fn no_read_is_stale_while_the_log_is_slow() {
    assert_eq!(counterexample(SLOW_LOG, None), None);
}

#[test]
fn each_rule_that_is_dropped_has_a_counterexample() {
    let rules = Mutant::READ_LEASES.iter().copied();
    let needs_slow_log = [Mutant::ReadLeaseBeforeRegistration, Mutant::ReadLeaseDespiteFence];
    let scenario = |rule| if needs_slow_log.contains(&rule) { SLOW_LOG } else { LEADERS };
    let unneeded: Vec<_> = rules.filter(|rule| counterexample(scenario(*rule), Some(*rule)).is_none()).collect();
    assert_eq!(unneeded, [], "nothing shows that these are needed");
}

#[test]
fn holders_must_outlast_the_switch_and_evictions_must_end_with_their_term() {
    for hazards in [&[Hazard::SwitchForgetsHolders], &[Hazard::EvictionInAnyTerm]] {
        assert!(counterexample(Scenario { hazards, ..LEADERS }, None).is_some(), "{hazards:?}");
    }
}
