//! Searches small data sets (*worlds*) with a SAT solver for the counterexample to a prover query that has the fewest
//! relationships. Keeps only counterexamples that the evaluation engine has confirmed.
//!
//! Example: for "`view` implies `edit`", the solver must make `view` true and `edit` false on the first document. Its
//! first solution may store five relationships. The search asks for fewer and fewer, until only
//! `document:d#viewer@user:ann` is left.

use std::cell::Cell;

use quorate_core::caveat::ValueType;
use quorate_core::model::TypeName;

use crate::budget::{Exhausted, Meter};
use crate::circuit::Lit;
use crate::formula::Formula;
use crate::proof_result::Example;
use crate::query::Query;
use crate::replay::{Candidate, Replay, Replayed};
use crate::subjects::SubjectKind;
use crate::system::Cone;
use crate::vocabulary::Tier;
use crate::world::{Object, Relationship, StoredContexts, Target, World};

/// How often the engine may reject a candidate before the search gives up.
const MAX_REJECTIONS: usize = 40;

#[derive(Clone, Copy)]
pub(crate) struct Search<'a> {
    pub(crate) query: &'a Query,
    /// The formulas of the query and of the assumptions, with all that they depend on.
    pub(crate) cone: &'a Cone<'a>,
    pub(crate) assumptions: &'a [Query],
    /// What the assumptions say of each object of a type.
    pub(crate) assumed: &'a [(TypeName, Formula)],
    pub(crate) replay: &'a Replay<'a>,
    /// The number of objects of each type.
    pub(crate) size: usize,
    /// Whether each relationship leads to an object with a higher number.
    pub(crate) is_acyclic: bool,
    /// Whether a member excludes itself. The circuit is then right only for data without cycles.
    pub(crate) has_paradox: bool,
    /// Set when a world is skipped because no parameter values gave its caveats the required results.
    pub(crate) lacks_values: &'a Cell<bool>,
}

impl Search<'_> {
    /// Replaces `best` by each smaller example for a subject of this kind. It stays valid if the steps run out.
    pub(crate) fn improve(
        &self,
        kind: &SubjectKind,
        best: &mut Option<Example>,
        contexts: &mut StoredContexts,
        meter: &mut Meter<'_>,
    ) -> Result<(), Exhausted> {
        // The resource is the first object of its type. A subject of the same type is a second object, or the resource
        // itself.
        let is_alike = kind.object_type == self.query.object_type && self.size > 1;
        for subject in [self.size - 1].into_iter().chain(is_alike.then_some(0)) {
            if best.as_ref().is_some_and(|it| it.relationships.is_empty()) {
                break;
            }
            let world = World::new(self.replay.schemas, self.size, self.is_acyclic, contexts);
            let mut attempt =
                Attempt { search: self, world, kind, subject, others: Vec::new(), counter: Vec::new(), rejections: 0 };
            attempt.run(best, meter)?;
            self.lacks_values.set(self.lacks_values.get() || attempt.world.lacks_values);
        }
        Ok(())
    }
}

struct Attempt<'a> {
    search: &'a Search<'a>,
    world: World<'a>,
    kind: &'a SubjectKind,
    /// The number of the subject's object.
    subject: usize,
    /// The other subjects for which the world obeys the assumptions.
    others: Vec<Object>,
    /// Literal `n` is true if more than `n` rows are stored. Empty until it is needed.
    counter: Vec<Lit>,
    rejections: usize,
}

/// A confirmed example, and which rows of the world it has.
struct Solution {
    example: Example,
    is_stored: Vec<bool>,
}

impl Solution {
    fn rows(&self) -> usize {
        self.is_stored.iter().filter(|it| **it).count()
    }
}

impl Attempt<'_> {
    fn run(&mut self, best: &mut Option<Example>, meter: &mut Meter<'_>) -> Result<(), Exhausted> {
        let query = self.search.query;
        let mut wanted = vec![(query.premise.formula, true)];
        wanted.extend(self.kind.is_known[query.conclusion.side].then_some((query.conclusion.formula, false)));
        self.require(&wanted, self.kind, self.subject, meter)?;
        for object in [(query.object_type.clone(), 0), (self.kind.object_type.clone(), self.subject)] {
            let exists = self.world.exists(object);
            self.world.circuit.require(vec![exists]);
        }
        let at_most = best.as_ref().map(|it| it.relationships.len() - 1);
        let Some(mut found) = self.solve(at_most, &[], meter)? else { return Ok(()) };
        let result = self.refine(&mut found, meter);
        if best.as_ref().is_none_or(|it| found.example.relationships.len() < it.relationships.len()) {
            *best = Some(found.example);
        }
        result
    }

    /// Demands values of formulas on the resource, and the assumptions on all objects, for one subject.
    fn require(
        &mut self,
        wanted: &[(Formula, bool)],
        kind: &SubjectKind,
        subject: usize,
        meter: &mut Meter<'_>,
    ) -> Result<(), Exhausted> {
        let Search { cone, assumed, size, .. } = *self.search;
        let on_resource = wanted.iter().map(|(formula, _)| (cone.index(*formula), 1));
        let roots: Vec<_> =
            on_resource.chain(assumed.iter().map(|(_, formula)| (cone.index(*formula), size))).collect();
        let values = self.world.evaluate(cone, &roots, kind, subject, meter)?;
        for (formula, holds) in wanted {
            let value = values[cone.index(*formula)][0];
            self.world.circuit.require(vec![if *holds { value } else { !value }]);
        }
        // An object that the example does not name does not exist, so no assumption asks for its relationships.
        let asks = self.world.exists((kind.object_type.clone(), subject));
        for (object_type, formula) in assumed {
            for (object, value) in values[cone.index(*formula)].iter().enumerate() {
                let exists = self.world.exists((object_type.clone(), object));
                self.world.circuit.require(vec![!asks, !exists, *value]);
            }
        }
        Ok(())
    }

    fn refine(&mut self, found: &mut Solution, meter: &mut Meter<'_>) -> Result<(), Exhausted> {
        // Leaving rows out is cheap, and keeps the counter narrow.
        loop {
            let is_smaller = self.world.circuit.input();
            let mut one_goes = vec![!is_smaller];
            let mut assumed = vec![is_smaller];
            for (row, is_stored) in self.world.rows.iter().zip(&found.is_stored) {
                if *is_stored { &mut one_goes } else { &mut assumed }.push(!row.is_stored);
            }
            self.world.circuit.require(one_goes);
            let Some(smaller) = self.solve(None, &assumed, meter)? else { break };
            *found = smaller;
        }
        while let Some(fewer) = found.rows().checked_sub(1) {
            let Some(smaller) = self.solve(Some(fewer), &[], meter)? else { break };
            *found = smaller;
        }
        // Among the smallest counterexamples, prefer those that are easy to read: without an unreadable attribute
        // value, a cycle within a type, a caveat or a wildcard.
        let blemishes: [fn(&Relationship) -> bool; 4] = [
            |it| matches!(&it.target, Target::Spelled(_, id) if id == ValueType::UNKNOWN_ID),
            leads_back,
            |it| !it.qualifiers.is_empty(),
            |it| matches!(&it.target, Target::Spelled(_, id) if id == "*"),
        ];
        let mut avoided = Vec::new();
        for is_blemish in blemishes {
            let rows = || self.world.rows.iter().zip(&found.is_stored).filter(|(row, _)| is_blemish(&row.relationship));
            let assumed: Vec<Lit> = rows().map(|(row, _)| !row.is_stored).chain(avoided.iter().copied()).collect();
            if rows().any(|(_, is_stored)| *is_stored) {
                match self.solve(Some(found.rows()), &assumed, meter)? {
                    Some(plainer) if plainer.example.relationships.len() <= found.example.relationships.len() => {
                        *found = plainer;
                    }
                    Some(_) | None => continue,
                }
            }
            avoided = assumed;
        }
        Ok(())
    }

    /// A confirmed example with at most so many rows, under `assumed`.
    fn solve(
        &mut self,
        at_most: Option<usize>,
        assumed: &[Lit],
        meter: &mut Meter<'_>,
    ) -> Result<Option<Solution>, Exhausted> {
        let Search { query, assumptions, replay, .. } = *self.search;
        loop {
            let mut assumed = assumed.to_vec();
            if let Some(at_most) = at_most.filter(|it| *it < self.world.rows.len()) {
                if at_most >= self.counter.len() {
                    let rows: Vec<Lit> = self.world.rows.iter().map(|row| row.is_stored).collect();
                    meter.spend(rows.len() * at_most)?;
                    self.counter = self.world.circuit.count(&rows, at_most + 2);
                }
                assumed.push(!self.counter[at_most]);
            }
            if !self.world.circuit.solve(&assumed, meter)? {
                return Ok(None);
            }
            let Some((relationships, context)) = self.world.data(meter)? else { continue };
            let resource = (query.object_type.clone(), 0);
            let subject = ((self.kind.object_type.clone(), self.subject), self.kind.relation.clone());
            let candidate = Candidate::new(replay.schemas, resource, subject, relationships, context);
            match replay.run(&candidate, query, assumptions, meter)? {
                Replayed::Confirmed => {
                    let is_stored = self.world.rows.iter().map(|row| self.world.circuit.is_true(row.is_stored));
                    return Ok(Some(Solution { example: candidate.example, is_stored: is_stored.collect() }));
                }
                Replayed::BreaksAssumption(other) if !self.others.contains(&other) => {
                    let object_type = other.0.clone();
                    let kind = SubjectKind { object_type, relation: None, tier: Tier::Objects, is_known: [true; 2] };
                    self.require(&[], &kind, other.1, meter)?;
                    self.others.push(other);
                    self.counter.clear();
                }
                Replayed::BreaksAssumption(_) | Replayed::Rejected => self.reject()?,
            }
        }
    }

    /// Forbids the last solution. If cycles are the likely cause, and it has happened often, forbids those too.
    fn reject(&mut self) -> Result<(), Exhausted> {
        let differs = self.world.choices().into_iter().map(|choice| !choice).collect();
        self.world.circuit.require(differs);
        self.rejections += 1;
        if self.search.has_paradox && self.rejections == MAX_REJECTIONS / 4 {
            for row in self.world.rows.iter().filter(|row| leads_back(&row.relationship)) {
                self.world.circuit.require(vec![!row.is_stored]);
            }
        }
        if self.rejections < MAX_REJECTIONS { Ok(()) } else { Err(Exhausted) }
    }
}

/// Each cycle within one type has such a relationship.
fn leads_back(relationship: &Relationship) -> bool {
    let (object_type, from) = &relationship.resource;
    matches!(&relationship.target, Target::Object((to_type, to), _) if to_type == object_type && to <= from)
}
