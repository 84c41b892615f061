//! The cluster's nodes in the simulation of enforcement points (such as edges). The leader registers points, grants
//! their leases, acknowledges writes and *fences* (unregisters) silent points. Deposed leaders continue for a while.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{LEASE, MS, NODES, World, clock, long, rate};
use crate::enforcement::simulation::{Dice, Event, ProcessId, ToNode, ToPoint};
use crate::enforcement::{LeaseTable, PointReadiness, PointRegistration};
use crate::mutant::Mutant;

/// A state that the log leads to.
#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) index: u64,
    registered: BTreeMap<u64, PointRegistration>,
}

pub(super) struct Node {
    leases: LeaseTable,
    rate: u64,
    /// The term that it leads in, as it believes, and until when it does.
    leads: Option<(u64, u64)>,
    /// What it has applied; a deposed leader gets no further.
    applied: State,
}

impl Node {
    pub(super) fn new(dice: &mut Dice) -> Self {
        Self { leases: LeaseTable::default(), rate: rate(dice), leads: None, applied: State::default() }
    }

    fn leads_at(&self, now: u64) -> Option<u64> {
        self.leads.filter(|(_, until)| *until > now).map(|(term, _)| term)
    }
}

impl World {
    pub(super) fn elect(&mut self) {
        let believes_until = self.now + long(&mut self.dice);
        if let Some((_, until)) = &mut self.nodes[self.leader].leads {
            *until = believes_until;
        }
        self.term += 1;
        self.leader = self.dice.index(NODES);
        self.nodes[self.leader].leads = Some((self.term, u64::MAX));
        self.follow(self.leader);
        let next = 2_000 * MS + self.dice.below(14_000 * MS);
        self.after(next, Event::Elect);
    }

    /// The leader or, just as often, a deposed one that still believes that it leads.
    pub(super) fn believed_leader(&mut self) -> usize {
        let is_deposed = |node: &usize| *node != self.leader && self.nodes[*node].leads_at(self.now).is_some();
        let deposed: Vec<usize> = (0..NODES).filter(is_deposed).collect();
        if deposed.is_empty() || self.dice.one_in(2) {
            return self.leader;
        }
        deposed[self.dice.index(deposed.len())]
    }

    fn clock_of_node(&self, node: usize) -> Duration {
        clock(self.now, self.nodes[node].rate)
    }

    /// The node takes over what the log has, as far as it can know.
    fn follow(&mut self, node: usize) {
        let now = self.clock_of_node(node);
        if node == self.leader {
            self.nodes[node].applied = self.log.clone();
        }
        let Node { leases, applied, leads, .. } = &mut self.nodes[node];
        let term = leads.map_or(0, |(term, _)| term);
        leases.follow(term, applied.registered.values().copied(), now);
    }

    pub(super) fn at_node(&mut self, node: usize, who: ProcessId, what: ToNode) {
        match what {
            ToNode::Register { after } => self.register(who, after),
            ToNode::Renewal { at, number, confirmed } => {
                let confirmed = self.hears(who, confirmed);
                if self.nodes[node].leads_at(self.now).is_some() {
                    self.nodes[node].leases.confirm(who.instance, confirmed);
                    self.renewal(node, who, at, number);
                }
            }
            ToNode::Confirm(confirmed) => {
                let decides_by = self.hears(who, confirmed);
                self.nodes[node].leases.confirm(who.instance, decides_by);
            }
            ToNode::DecidesBy(index) => self.nodes[node].leases.confirm(who.instance, index),
        }
    }

    /// Registers a point, whichever node it asked, unless it is already registered in the log.
    fn register(&mut self, who: ProcessId, after: Option<u64>) {
        let known = self.log.registered.get(&who.instance).map(|known| known.at);
        let at = known.unwrap_or_else(|| {
            after.into_iter().for_each(|ended| _ = self.log.registered.remove(&ended));
            self.append()
        });
        self.log.registered.insert(who.instance, PointRegistration { instance: who.instance, at, lease: LEASE });
        self.send(Event::ToPoint(who, ToPoint::Registered(at)));
    }

    fn renewal(&mut self, node: usize, who: ProcessId, at: u64, number: u64) {
        self.follow(node);
        let arrived = self.clock_of_node(node);
        // A majority confirms this to the real leader only.
        let asked = Some(arrived).filter(|_| node == self.leader);
        let is_registered = self.log.registered.get(&who.instance).is_some_and(|known| known.at == at);
        if self.nodes[node].leases.grant(who.instance, at, arrived, asked) {
            self.send(Event::ToPoint(who, ToPoint::Granted(number, LEASE)));
        } else if node == self.leader && !is_registered {
            self.send(Event::ToPoint(who, ToPoint::Fenced));
        }
    }

    /// A node that believes that it leads answers the first write if no point is missing, and fences silent points.
    pub(super) fn look(&mut self, node: usize) {
        let (Some(term), false) = (self.nodes[node].leads_at(self.now), self.awaited.is_empty()) else { return };
        self.follow(node);
        let now = self.clock_of_node(node);
        let Node { leases, applied, .. } = &mut self.nodes[node];
        let Some(index) = self.awaited.first().copied().filter(|index| *index <= applied.index) else { return };
        let readiness = |point: &PointRegistration| (*point, leases.readiness(*point, index, now));
        let awaited: Vec<(PointRegistration, PointReadiness)> = applied.registered.values().map(readiness).collect();
        if awaited.iter().all(|(_, readiness)| *readiness == PointReadiness::Decides) {
            self.awaited.remove(&index);
            self.enforced = self.enforced.max(index);
            self.counts.enforced += 1;
        }
        for (point, _) in awaited.into_iter().filter(|(_, readiness)| *readiness == PointReadiness::Silent) {
            self.nodes[node].leases.fence(point.instance, point.at);
            self.send(Event::Fence(point, term));
        }
    }

    /// Adds the entry that fences a point to the leader's log. It is valid in the term in which the point was found
    /// silent, and for the registration that the point had then.
    pub(super) fn fence(&mut self, point: PointRegistration, term: u64) {
        let is_valid = term == self.term || Mutant::PointGivenUpLate.is_on();
        if is_valid && self.log.registered.get(&point.instance) == Some(&point) {
            self.log.registered.remove(&point.instance);
            self.append();
            self.counts.fenced += 1;
        }
    }
}
