//! The state (`World`) and the transitions (`Step`) for model-checking the leases of enforcement points, such as edges.
//! A request and its answer are one step, unless the scenario delays them; a lost message is a step that is not taken.
//! To *evict* a point is to end its registration once its lease has expired; the *ceiling* is its maximum staleness.
//!
//! A lease lasts for one tick. The holder of a lease has a slow clock, and the process that waits for its end a fast
//! one; a relay (a point that serves other points) has both.

use std::time::Duration;

use super::{Hazard, Scenario};
use crate::enforcement::point::image::{PointImage, RENEWAL};
use crate::enforcement::{
    DeliveryState, LeaseTable, PointReadiness, PointRegistration, Predecessor, Relay, is_within_ceiling,
};
use crate::mutant::Mutant;

/// What all clocks say.
const NOW: Duration = Duration::from_secs(10);
const LEASE: Duration = Duration::from_secs(1);
/// A tick, by either kind of clock.
const SLOW_TICK: Duration = Duration::from_millis(990);
const FAST_TICK: Duration = Duration::from_millis(1_010);
/// The ceiling, in ticks.
const CEILING: u8 = 2;
/// The entries of the log. A registration has the index of the last of them.
const REGISTERED: u64 = 1;
const BEFORE: u64 = 2;
const REVOKED: u64 = 3;
const MAX_POINTS: usize = 3;

/// Whom a point follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Upstream {
    Cluster,
    Relay(usize),
}

/// What happens next. Numbers are positions of points.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Tick,
    /// A tick during which the machines of the points sleep.
    Sleep,
    Revoke,
    /// Another node leads.
    Elect,
    /// The same node leads in a new term.
    Reelect,
    /// The leader finds the point silent, and proposes to evict it.
    ProposeEviction(usize),
    /// That entry is committed.
    Evict,
    /// The point gets the revocation.
    Deliver(usize),
    /// Its node reads the revocation, and reports for it.
    ReadFor(usize),
    Confirm(usize),
    Register(usize),
    RegisterAtLaggingNode(usize),
    Renew(usize),
    RenewAtDeposed(usize),
    ReceiveGrant(usize),
    /// The point registers elsewhere. Until then it was only silent.
    Move(usize, Upstream),
    BeginCheck(usize),
    EndCheck(usize),
    Stop(usize),
    /// The point starts in the directory of the first one, which has ended.
    Restart(usize),
    /// The point starts in a copy of that directory.
    StartCopy(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    Unstarted,
    Running,
    Ended,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Point {
    phase: Phase,
    image: PointImage,
    relay: Relay,
    upstream: Upstream,
    /// The entry that registered it there, as far as it knows.
    registered_at: Option<u64>,
    /// The length of a lease that is on its way to it.
    grant: Option<Duration>,
    /// Until it has registered in the directory of the first point: whether that is no copy.
    holds_first_lock: Option<bool>,
    /// What its node knows of it.
    delivery: DeliveryState,
    /// The ticks since its state was known to be the latest.
    age: Option<u8>,
}

/// A node that leads, or believes so, with what it has applied.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Leader {
    term: u64,
    index: u64,
    /// The entries that registered the points.
    registered: [Option<u64>; MAX_POINTS],
    leases: LeaseTable,
}

/// An entry that evicts a point, and is not committed yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Eviction {
    point: usize,
    registered_at: u64,
    term: u64,
}

/// One state of the model.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct World {
    leader: Leader,
    deposed: Option<Leader>,
    eviction: Option<Eviction>,
    points: Vec<Point>,
    /// Whether the points hold what is revoked. If not, they ask a node about it.
    is_in_scope: bool,
    /// The ticks since the revocation, where the ceiling matters.
    since_revocation: u8,
    /// Whether a leader could have answered that the revocation is enforced.
    pub(super) is_enforced: bool,
    /// Whether a point could allow what was revoked, against a promise.
    pub(super) is_violated: bool,
}

fn registrations(registered: [Option<u64>; MAX_POINTS]) -> impl Iterator<Item = PointRegistration> {
    let registration = |(instance, at): (u64, Option<u64>)| Some(PointRegistration { instance, at: at?, lease: LEASE });
    (0_u64..).zip(registered).filter_map(registration)
}

impl Leader {
    fn follow(&mut self) {
        self.leases.follow(self.term, registrations(self.registered), NOW);
    }

    fn remove(&mut self, point: usize) {
        self.registered[point] = None;
        self.follow();
    }

    fn is_silent(&self, point: usize) -> bool {
        let mut all = registrations(self.registered);
        all.any(|it| it.instance == point as u64 && self.leases.readiness(it, REVOKED, NOW) == PointReadiness::Silent)
    }

    fn misses_nobody(&self) -> bool {
        let decides = |point| self.leases.readiness(point, REVOKED, NOW) == PointReadiness::Decides;
        self.index == REVOKED && registrations(self.registered).all(decides)
    }
}

impl Point {
    fn new(phase: Phase, upstream: Upstream) -> Self {
        let mut delivery = DeliveryState::from(BEFORE);
        delivery.confirm(BEFORE);
        Self {
            phase,
            image: PointImage::start(BEFORE),
            relay: Relay::default(),
            upstream,
            registered_at: None,
            grant: None,
            holds_first_lock: None,
            delivery,
            age: None,
        }
    }

    fn registered(&mut self, at: u64) {
        self.image.run(|point, _| point.registered(at, LEASE));
        self.relay.registered(at, NOW);
        self.registered_at = Some(at);
        self.holds_first_lock = None;
    }

    /// Begins another stream. What is under way on the last one is lost.
    fn turn_to(&mut self, upstream: Upstream) {
        self.upstream = upstream;
        self.grant = None;
        self.image.renewal = None;
    }

    fn evicted(&mut self) {
        self.image.run(|point, _| point.evicted());
        self.relay.evicted(NOW);
        self.registered_at = None;
    }

    fn receive_grant(&mut self) {
        if let Some(lease) = self.grant.take() {
            self.image.run(|point, _| point.granted_for(RENEWAL, lease, NOW));
        }
        self.image.renewal = None;
        self.image.age(Duration::ZERO, LEASE, NOW);
    }

    /// Nothing of a process that has ended matters any more.
    fn end(&mut self) {
        *self = Self::new(Phase::Ended, Upstream::Cluster);
    }

    fn lacks_revocation(&self) -> bool {
        self.phase != Phase::Ended && self.image.check.unwrap_or(self.image.newest) < REVOKED
    }

    /// Whether a check that runs, or begins now, could be answered from a state before the revocation.
    fn may_answer_stale(&self) -> bool {
        let mut image = self.image;
        self.phase == Phase::Running
            && self.lacks_revocation()
            && image.run(|point, running| {
                let begun = point.begin(NOW);
                running.iter().chain(&begun).any(|check| check.index() < REVOKED && point.may_answer(check, NOW))
            })
    }
}

impl World {
    /// All points are registered, have the state before the revocation, and no lease yet.
    pub(super) fn starts(scenario: &Scenario) -> Vec<Self> {
        let mut leader =
            Leader { term: 0, index: BEFORE, registered: [None; MAX_POINTS], leases: LeaseTable::default() };
        let mut points: Vec<Point> = Vec::new();
        for (position, upstreams) in scenario.upstreams.iter().enumerate() {
            if position > 0 && scenario.has(Hazard::Successor) {
                points.push(Point::new(Phase::Unstarted, upstreams[0]));
                continue;
            }
            let mut point = Point::new(Phase::Running, upstreams[0]);
            let at = match point.upstream {
                Upstream::Cluster => *leader.registered[position].insert(REGISTERED),
                Upstream::Relay(relay) => {
                    points[relay].relay.register(position as u64, REGISTERED, LEASE, NOW).expect("it is registered")
                }
            };
            point.registered(at);
            points.push(point);
        }
        leader.follow();
        let world = Self {
            leader,
            deposed: None,
            eviction: None,
            points,
            is_in_scope: true,
            since_revocation: 0,
            is_enforced: false,
            is_violated: false,
        };
        let out_of_scope = scenario.has(Hazard::PartialScope).then(|| Self { is_in_scope: false, ..world.clone() });
        [world].into_iter().chain(out_of_scope).collect()
    }

    /// Whether the search must go on from here: a point that has the revocation keeps it. Of three points only the lowest
    /// counts, and only until it is registered after the revocation: the rest is covered by the worlds of one and two.
    pub(super) fn is_open(&self) -> bool {
        match self.points.get(MAX_POINTS - 1) {
            Some(lowest) => lowest.lacks_revocation() && lowest.image.from < REVOKED,
            None => self.points.iter().any(Point::lacks_revocation),
        }
    }

    /// Adds the steps that can happen now.
    pub(super) fn steps(&self, scenario: &Scenario, steps: &mut Vec<Step>) {
        let mut add = |is_possible: bool, step: Step| steps.extend(is_possible.then_some(step));
        let is_revoked = self.leader.index == REVOKED;
        let may_elect = self.leader.term < scenario.elections;
        add(true, Step::Tick);
        add(scenario.has(Hazard::Sleep), Step::Sleep);
        add(!is_revoked, Step::Revoke);
        add(may_elect, Step::Elect);
        add(may_elect && scenario.has(Hazard::DeposedLeader), Step::Reelect);
        add(self.eviction.is_some(), Step::Evict);
        for (position, point) in self.points.iter().enumerate() {
            add(
                is_revoked && self.eviction.is_none() && self.leader.is_silent(position),
                Step::ProposeEviction(position),
            );
            add(point.phase == Phase::Unstarted, Step::Restart(position));
            add(point.phase == Phase::Unstarted, Step::StartCopy(position));
            add(is_revoked && scenario.has(Hazard::PartialScope), Step::ReadFor(position));
            if point.phase != Phase::Running {
                continue;
            }
            let is_checking = point.image.check.is_some();
            add(scenario.has(Hazard::SlowChecks) && !is_checking, Step::BeginCheck(position));
            add(is_checking, Step::EndCheck(position));
            add(point.grant.is_some(), Step::ReceiveGrant(position));
            add(scenario.has(Hazard::Stop), Step::Stop(position));
            for upstream in scenario.upstreams[position] {
                add(*upstream != point.upstream, Step::Move(position, *upstream));
            }
            let index_above = match point.upstream {
                Upstream::Cluster => self.leader.index,
                Upstream::Relay(relay) if self.points[relay].phase == Phase::Running => self.points[relay].image.newest,
                Upstream::Relay(_) => continue,
            };
            let is_registered = point.registered_at.is_some();
            let is_at_node = point.upstream == Upstream::Cluster;
            // A lagging node takes the first registration for valid, which matters only once that has ended.
            let may_lag = scenario.has(Hazard::LaggingNode) && self.leader.registered[position] != Some(REGISTERED);
            let is_cut_off = position == 0 && scenario.has(Hazard::FirstIsDeaf);
            let may_register = position > 0 || !scenario.has(Hazard::FirstStaysEvicted);
            let may_turn_to_node =
                scenario.upstreams[position].contains(&Upstream::Cluster) && !(is_registered && is_at_node);
            add(point.image.newest < index_above && !is_cut_off, Step::Deliver(position));
            add(!is_registered && may_register, Step::Register(position));
            add(may_turn_to_node && may_register && may_lag, Step::RegisterAtLaggingNode(position));
            add(is_registered && point.image.newest == REVOKED, Step::Confirm(position));
            add(is_registered, Step::Renew(position));
            add(is_registered && is_at_node && self.deposed.is_some(), Step::RenewAtDeposed(position));
        }
    }

    /// The world after a step; `None` if the step cannot be taken after all.
    pub(super) fn after(&self, scenario: &Scenario, step: Step) -> Option<Self> {
        let mut world = self.clone();
        world.take(scenario, step)?;
        world.is_enforced |= world.leader.misses_nobody() || world.deposed.as_ref().is_some_and(Leader::misses_nobody);
        world.is_violated = world.points.iter().any(|point| world.breaks_promise(point));
        Some(world)
    }

    fn breaks_promise(&self, point: &Point) -> bool {
        let seconds = |ticks: u8| Duration::from_secs(ticks.into());
        let is_overdue = self.since_revocation > CEILING && is_within_ceiling(point.age.map(seconds), seconds(CEILING));
        // Unless it is asked for the latest state, a node may be as far behind as the point.
        let depends_on_point = self.is_in_scope || Mutant::PointAsksWhoIsBehind.is_on();
        (self.is_enforced || is_overdue) && depends_on_point && point.may_answer_stale()
    }

    fn take(&mut self, scenario: &Scenario, step: Step) -> Option<()> {
        match step {
            Step::Tick => self.tick(scenario, SLOW_TICK),
            Step::Sleep => self.tick(scenario, if !Mutant::LeaseAsleep.is_on() { SLOW_TICK } else { Duration::ZERO }),
            Step::Revoke => self.leader.index = REVOKED,
            Step::Elect | Step::Reelect => {
                if step == Step::Elect {
                    self.deposed = scenario.has(Hazard::DeposedLeader).then(|| self.leader.clone());
                    self.leader.leases = LeaseTable::default();
                }
                self.leader.term += 1;
                self.leader.follow();
            }
            Step::ProposeEviction(point) => {
                let registered_at = self.leader.registered[point]?;
                self.leader.leases.evict(point as u64, registered_at);
                self.eviction = Some(Eviction { point, registered_at, term: self.leader.term });
                if !scenario.has(Hazard::DeposedLeader) {
                    self.evict();
                }
            }
            Step::Evict => self.evict(),
            Step::Deliver(point) => self.points[point].image.run(|point, _| point.advance(REVOKED)),
            Step::ReadFor(point) => {
                let delivery = &mut self.points[point].delivery;
                if self.is_in_scope {
                    delivery.concern(REVOKED);
                }
                delivery.read(REVOKED);
                self.leader.leases.confirm(point as u64, delivery.decides_by());
            }
            Step::Confirm(point) => self.confirm(point),
            Step::Register(point) => self.register(point)?,
            Step::RegisterAtLaggingNode(point) => {
                self.points[point].turn_to(Upstream::Cluster);
                self.points[point].registered(REGISTERED);
            }
            Step::Renew(point) => self.renew(scenario, point, false)?,
            Step::RenewAtDeposed(point) => self.renew(scenario, point, true)?,
            Step::ReceiveGrant(point) => self.points[point].receive_grant(),
            Step::Move(point, upstream) => {
                self.points[point].turn_to(upstream);
                self.register(point)?;
            }
            Step::BeginCheck(point) => self.points[point].image.run(|point, check| *check = point.begin(NOW)),
            Step::EndCheck(point) => self.points[point].image.check = None,
            Step::Stop(point) => self.stop(point),
            Step::Restart(point) | Step::StartCopy(point) => {
                let is_verified = matches!(step, Step::Restart(_));
                if is_verified {
                    self.points[0].end();
                }
                self.points[point].phase = Phase::Running;
                self.points[point].holds_first_lock = Some(is_verified);
            }
        }
        Some(())
    }

    /// Lets a tick pass, which is `of_points` by the clocks of leases.
    fn tick(&mut self, scenario: &Scenario, of_points: Duration) {
        let older = |ticks: u8| (ticks + 1).min(CEILING + 1);
        for leader in std::iter::once(&mut self.leader).chain(&mut self.deposed) {
            leader.leases.age(FAST_TICK, LEASE, NOW);
        }
        for point in self.points.iter_mut().filter(|point| point.phase == Phase::Running) {
            point.image.age(of_points, LEASE, NOW);
            point.relay.age(FAST_TICK, LEASE, NOW);
            point.age = point.age.map(older);
        }
        if scenario.has(Hazard::Unawaited) && self.leader.index == REVOKED {
            self.since_revocation = older(self.since_revocation);
        }
    }

    /// Applies the entry that evicts a point.
    fn evict(&mut self) {
        if let Some(Eviction { point, registered_at, term }) = self.eviction.take()
            && (term == self.leader.term || Mutant::PointGivenUpLate.is_on())
            && self.leader.registered[point] == Some(registered_at)
        {
            self.leader.remove(point);
        }
    }

    fn confirm(&mut self, position: usize) {
        let point = &mut self.points[position];
        let own = point.image.run(|point, _| point.confirmed());
        // Earlier indexes matter to no write.
        if point.relay.confirmed(own, NOW) < REVOKED {
            return;
        }
        let upstream = point.upstream;
        match upstream {
            Upstream::Cluster => {
                for leader in std::iter::once(&mut self.leader).chain(&mut self.deposed) {
                    leader.leases.confirm(position as u64, REVOKED);
                }
            }
            Upstream::Relay(relay) => self.points[relay].relay.confirm(position as u64, REVOKED),
        }
    }

    fn register(&mut self, position: usize) -> Option<()> {
        let upstream = self.points[position].upstream;
        let at = match upstream {
            Upstream::Cluster => {
                let predecessor = |is_verified| Predecessor { instance: 0, is_verified };
                if let Some(ended) =
                    self.points[position].holds_first_lock.map(predecessor).and_then(Predecessor::ended)
                {
                    self.leader.remove(ended as usize);
                }
                let at = *self.leader.registered[position].get_or_insert(self.leader.index);
                self.leader.follow();
                at
            }
            Upstream::Relay(relay) => {
                let above = &mut self.points[relay];
                above.relay.register(position as u64, above.image.newest, LEASE, NOW)?
            }
        };
        self.points[position].registered(at);
        Some(())
    }

    /// Sends a renewal. The grant of an earlier one is lost.
    fn renew(&mut self, scenario: &Scenario, position: usize, is_at_deposed: bool) -> Option<()> {
        let instance = position as u64;
        let at = self.points[position].registered_at?;
        let upstream = self.points[position].upstream;
        let (grant, is_evicted) = match upstream {
            // No majority confirms a deposed leader.
            Upstream::Cluster if is_at_deposed => {
                (self.deposed.as_mut()?.leases.grant(instance, at, NOW, None).then_some(LEASE), false)
            }
            Upstream::Cluster => {
                let is_granted = self.leader.leases.grant(instance, at, NOW, Some(NOW));
                (is_granted.then_some(LEASE), self.leader.registered[position] != Some(at))
            }
            Upstream::Relay(relay) => {
                let above = &mut self.points[relay];
                let own = above.image.run(|point, _| point.lease_left(NOW));
                (above.relay.grant(instance, at, own, NOW), !above.relay.is_registered(instance, at))
            }
        };
        let point = &mut self.points[position];
        point.image.renewal = None;
        point.grant = grant;
        if grant.is_none() {
            return is_evicted.then(|| point.evicted());
        }
        point.image.run(|point, _| point.renew(NOW));
        if !scenario.has(Hazard::SlowGrants) {
            point.receive_grant();
        }
        if scenario.has(Hazard::Unawaited) && point.image.newest == self.leader.index {
            point.age = Some(0);
        }
        Some(())
    }

    fn stop(&mut self, position: usize) {
        let point = &mut self.points[position];
        let upstream = point.upstream;
        let leaves = point.registered_at.is_some() && point.relay.is_alone(NOW);
        point.end();
        match upstream {
            Upstream::Cluster if leaves => self.leader.remove(position),
            Upstream::Relay(relay) if leaves => self.points[relay].relay.forget(position as u64, NOW),
            Upstream::Cluster | Upstream::Relay(_) => {}
        }
    }
}
