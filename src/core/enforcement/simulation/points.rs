//! The simulated enforcement points (such as edges): they follow the cluster's changes, renew their leases, and answer
//! slow checks. Some follow a relay (another point) instead of a node, and each holds only a part of the relationships.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::{END, LEASE, MS, POINTS, World, clock, long, rate, within};
use crate::enforcement::simulation::{Dice, Event, ProcessId, ToNode, ToPoint};
use crate::enforcement::{CheckGuard, DeliveryState, EnforcementPoint, Relay};
use crate::mutant::Mutant;

pub(super) struct Process {
    pub(super) point: EnforcementPoint,
    /// What it knows of its downstream points.
    pub(super) relay: Relay,
    pub(super) instance: u64,
    /// The process before it, if it may report that one as ended.
    after: Option<u64>,
    /// The index of its state, which a restart finds on the disk.
    pub(super) index: u64,
    /// The entry that registered it, as far as it knows.
    registered: Option<u64>,
    checks: BTreeMap<u64, CheckGuard>,
    rate: u64,
    /// When its machine sleeps.
    pauses: Vec<Range<u64>>,
    /// When it hears nobody, and is heard by nobody.
    cuts: Vec<Range<u64>>,
    /// The same, with the time that it needs to read what it missed.
    behind: Vec<Range<u64>>,
}

impl Process {
    pub(super) fn new(dice: &mut Dice) -> Self {
        let pauses = spans(dice);
        let cuts = spans(dice);
        let behind = cuts.iter().map(|cut| cut.start..cut.end + dice.below(3_000 * MS)).collect();
        Self {
            point: EnforcementPoint::new(),
            relay: Relay::default(),
            instance: 0,
            after: None,
            index: 0,
            registered: None,
            checks: BTreeMap::new(),
            rate: rate(dice),
            pauses,
            cuts,
            behind,
        }
    }
}

/// Up to two, one after the other.
fn spans(dice: &mut Dice) -> Vec<Range<u64>> {
    let mut end = 0;
    let count = dice.below(3);
    let span = |_| {
        let start = end + 500 * MS + dice.below(END / 2);
        end = start + long(dice);
        start..end
    };
    (0..count).map(span).collect()
}

impl World {
    /// Starts a point's process, with what its disk has.
    pub(super) fn start(&mut self, point: usize) {
        let who = ProcessId { point, instance: self.number() };
        // Only a process with a directory of its own knows the one before it.
        let now = self.clock_of_point(point);
        let has_directory = self.dice.one_in(2);
        let process = &mut self.processes[point];
        process.after = Some(process.instance).filter(|_| has_directory && process.relay.is_alone(now));
        process.checks.clear();
        (process.point, process.relay) = (EnforcementPoint::new(), Relay::default());
        process.point.advance(process.index);
        (process.instance, process.registered) = (who.instance, None);
        let index = process.index;
        self.follows(who, index);
        self.after(0, Event::ToPoint(who, ToPoint::Renew));
        self.after(50 * MS, Event::ToPoint(who, ToPoint::Check));
    }

    pub(super) fn clock_of_point(&self, point: usize) -> Duration {
        let process = &self.processes[point];
        let slept: u64 = process.pauses.iter().map(|pause| self.now.min(pause.end).saturating_sub(pause.start)).sum();
        let counted = if !Mutant::LeaseAsleep.is_on() { self.now } else { self.now - slept };
        clock(counted, process.rate)
    }

    fn is_cut(&self, point: usize) -> bool {
        within(&self.processes[point].cuts, self.now).is_some()
    }

    pub(super) fn at_point(&mut self, who: ProcessId, what: ToPoint) {
        let process = &self.processes[who.point];
        if process.instance != who.instance {
            return;
        }
        let behind = Some(&process.behind).filter(|_| matches!(what, ToPoint::Progress(_)));
        let later = within(&process.pauses, self.now).or_else(|| within(behind?, self.now));
        if let Some(later) = later {
            return self.after(later - self.now, Event::ToPoint(who, what));
        }
        match what {
            ToPoint::Renew => {
                self.after(1_000 * MS, Event::ToPoint(who, what));
                self.ask(who);
            }
            ToPoint::Progress(index) => {
                let process = &mut self.processes[who.point];
                process.index = process.index.max(index);
                process.point.advance(index);
                self.pass_on(who.point, index);
                self.confirm(who);
            }
            ToPoint::Check => self.check(who),
            ToPoint::Answer(check) => self.answer(who, check),
            ToPoint::FromBelow(from, what) => self.on_downstream_message(who, from, what),
            // Lost on the way.
            ToPoint::Granted(..) | ToPoint::Registered(_) | ToPoint::Fenced if self.is_cut(who.point) => {}
            ToPoint::Granted(number, lease) => {
                let now = self.clock_of_point(who.point);
                let _ = self.processes[who.point].point.granted_for(number, lease, now);
            }
            ToPoint::Registered(at) => {
                let now = self.clock_of_point(who.point);
                let process = &mut self.processes[who.point];
                process.point.registered(at, LEASE);
                process.relay.registered(at, now);
                process.registered = Some(at);
                self.ask(who);
            }
            ToPoint::Fenced => {
                let now = self.clock_of_point(who.point);
                let process = &mut self.processes[who.point];
                process.point.fenced();
                process.relay.fenced(now);
                process.registered = None;
                self.ask(who);
            }
        }
    }

    /// Sends a message to a node that believes that it leads, or to the relay.
    fn say(&mut self, who: ProcessId, what: ToNode) {
        if self.is_cut(who.point) {
            return;
        }
        let to = match above(who.point) {
            Some(point) => {
                let above = ProcessId { point, instance: self.processes[point].instance };
                Event::ToPoint(above, ToPoint::FromBelow(who, what))
            }
            None => Event::ToNode(self.believed_leader(), who, what),
        };
        self.send(to);
    }

    /// The index that a point can confirm for itself and those below.
    fn confirmed(&mut self, point: usize) -> u64 {
        let now = self.clock_of_point(point);
        let process = &mut self.processes[point];
        process.relay.confirmed(process.point.confirmed(), now)
    }

    /// Asks for a lease, or to be registered first.
    fn ask(&mut self, who: ProcessId) {
        let now = self.clock_of_point(who.point);
        let confirmed = self.confirmed(who.point);
        let process = &self.processes[who.point];
        let what = match process.registered {
            Some(at) => ToNode::Renewal { at, number: process.point.renew(now), confirmed },
            None => ToNode::Register { after: process.after },
        };
        self.say(who, what);
    }

    pub(super) fn confirm(&mut self, who: ProcessId) {
        if !self.awaited.is_empty() {
            let confirmed = self.confirmed(who.point);
            self.say(who, ToNode::Confirm(confirmed));
        }
    }

    fn check(&mut self, who: ProcessId) {
        let next = MS + self.dice.below(40 * MS);
        let takes = self.dice.below(80 * MS);
        self.after(next, Event::ToPoint(who, ToPoint::Check));
        let now = self.clock_of_point(who.point);
        if let Some(guard) = self.processes[who.point].point.begin(now) {
            self.ask_a_node(who.point, &guard);
            let check = self.number();
            self.processes[who.point].checks.insert(check, guard);
            self.after(takes, Event::ToPoint(who, ToPoint::Answer(check)));
        }
    }

    fn answer(&mut self, who: ProcessId, check: u64) {
        let now = self.clock_of_point(who.point);
        let process = &mut self.processes[who.point];
        let Some(guard) = process.checks.remove(&check) else { return };
        if process.point.may_answer(&guard, now) && self.is_stale(who.point, guard.index()) {
            self.counts.stale += 1;
        }
        drop(guard);
        self.confirm(who);
    }
}

// Downstream points: they send to a relay and hear from it, instead of a node.

const RELAY: usize = 0;
/// The number of downstream points: the last ones.
const BELOW: usize = 2;

/// The relay of a point, if it does not follow a node.
pub(super) fn above(point: usize) -> Option<usize> {
    (point >= POINTS - BELOW).then_some(RELAY)
}

impl World {
    /// Handles a message from a downstream point at its relay.
    pub(super) fn on_downstream_message(&mut self, relay: ProcessId, from: ProcessId, what: ToNode) {
        let now = self.clock_of_point(relay.point);
        let process = &mut self.processes[relay.point];
        let answer = match what {
            ToNode::Register { after } => {
                after.into_iter().for_each(|ended| process.relay.forget(ended, now));
                process.relay.register(from.instance, process.index, LEASE, now).map(ToPoint::Registered)
            }
            ToNode::Renewal { at, number, confirmed } => {
                process.relay.confirm(from.instance, confirmed);
                let granted = process.relay.grant(from.instance, at, process.point.lease_left(now), now);
                let is_known = process.relay.is_registered(from.instance, at);
                granted.map(|lease| ToPoint::Granted(number, lease)).or((!is_known).then_some(ToPoint::Fenced))
            }
            ToNode::Confirm(confirmed) | ToNode::DecidesBy(confirmed) => {
                process.relay.confirm(from.instance, confirmed);
                None
            }
        };
        if let Some(answer) = answer {
            self.send(Event::ToPoint(from, answer));
        }
        self.confirm(relay);
    }

    /// Passes the state of a point on to its downstream points.
    pub(super) fn pass_on(&mut self, from: usize, index: u64) {
        for point in (0..POINTS).filter(|point| above(*point) == Some(from)) {
            let who = ProcessId { point, instance: self.processes[point].instance };
            self.send(Event::ToPoint(who, ToPoint::Progress(index)));
        }
    }
}

// Which point holds what: each write changes one part of the relationships, and every point lacks a part. The node
// that a point follows reads the log for it, also when the point is silent or its process has ended. The point asks a
// node about the part that it lacks.

/// The number of parts. All points hold the first one, and each point that follows a node lacks one of the others.
const PARTS: u64 = 4;

/// The part that a point lacks. Downstream points hold no more than their relay.
fn lacks(point: usize) -> u64 {
    above(point).unwrap_or(point) as u64 + 1
}

/// What is known of the parts.
#[derive(Default)]
pub(super) struct Parts {
    /// The part that each write changed, by its index.
    changed: BTreeMap<u64, u64>,
    /// What each process that follows a node was told, by its instance.
    told: BTreeMap<u64, PartDelivery>,
}

struct PartDelivery {
    who: ProcessId,
    told: DeliveryState,
    /// Up to here, the log was read for the point.
    read: u64,
    /// The last index that was reported for it.
    reported: u64,
}

impl Parts {
    /// The last write up to `index` that changed such a part.
    fn last(&self, index: u64, is_meant: impl Fn(u64) -> bool) -> u64 {
        let changed = self.changed.range(..=index).rev().find(|(_, part)| is_meant(**part));
        changed.map_or(0, |(index, _)| *index)
    }
}

impl World {
    /// Half of all writes concern everybody.
    pub(super) fn changes_some_part(&mut self, index: u64) {
        let part = if self.dice.one_in(2) { 0 } else { 1 + self.dice.below(PARTS - 1) };
        self.parts.changed.insert(index, part);
    }

    /// A process begins to follow, with the state at `index`.
    pub(super) fn follows(&mut self, who: ProcessId, index: u64) {
        if above(who.point).is_none() {
            self.parts
                .told
                .insert(who.instance, PartDelivery { who, told: DeliveryState::from(index), read: index, reported: 0 });
        }
    }

    /// Lets the nodes read on, and report to the leader by which states the points decide.
    pub(super) fn read_for_points(&mut self) {
        let mut news = Vec::new();
        for PartDelivery { who, told, read, reported } in self.parts.told.values_mut() {
            let new = self.parts.changed.range(*read + 1..);
            for (index, _) in new.filter(|(_, part)| **part != lacks(who.point)) {
                told.read(index - 1);
                told.concern(*index);
            }
            *read = self.log.index.max(*read);
            told.read(*read);
            if told.decides_by() > *reported {
                *reported = told.decides_by();
                news.push((*who, *reported));
            }
        }
        for (who, decides_by) in news {
            let node = self.believed_leader();
            self.send(Event::ToNode(node, who, ToNode::DecidesBy(decides_by)));
        }
    }

    /// The index that a point decides by after it has confirmed `confirmed`.
    pub(super) fn hears(&mut self, who: ProcessId, confirmed: u64) -> u64 {
        let Some(teller) = self.parts.told.get_mut(&who.instance) else { return confirmed };
        teller.told.confirm(confirmed);
        teller.told.decides_by()
    }

    /// Whether an answer from the state at `index`, about what the point holds, lacks an enforced write.
    pub(super) fn is_stale(&self, point: usize, index: u64) -> bool {
        index < self.parts.last(self.enforced, |part| part != lacks(point))
    }

    /// Asks a node about what the point lacks.
    pub(super) fn ask_a_node(&mut self, point: usize, guard: &CheckGuard) {
        let behind = self.log.index.saturating_sub(guard.index());
        // Any node that knows what the point knows may answer.
        let lag = if !Mutant::PointAsksWhoIsBehind.is_on() { 0 } else { self.dice.below(behind + 1) };
        if self.log.index - lag < self.parts.last(self.enforced, |part| part == lacks(point)) {
            self.counts.stale += 1;
        }
    }
}
