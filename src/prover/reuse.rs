//! Reuses the counterexample (*example*) of one prover query for other queries: unchanged, or with one more
//! relationship that leads to its resource.
//!
//! Example: `folder:f#editor@user:ann` shows that `folder#view` gains access. With `document:d#parent@folder:f` added,
//! it shows the same for a `document#view` that is defined as `parent->view`.
//!
//! A change near the root of a hierarchy reaches hundreds of permissions, each through one that has an example already. The
//! engine confirms such an example in a thousandth of the steps that a search would take.

use std::collections::VecDeque;

use foldhash::HashMap;
use quorate_core::model::{ObjectRef, TypeName};
use quorate_core::schema::AllowedSubject;

use crate::budget::{Exhausted, Meter};
use crate::formula::{Formula, Node};
use crate::interner::Interner;
use crate::proof_result::{Example, ProofResult};
use crate::prover::Prover;
use crate::query::Query;
use crate::replay::{Candidate, Replayed};
use crate::vocabulary::{LabelId, Tier};
use crate::world::{Relationship, Target, qualifiers};

/// After this many counterexamples of its own object type have failed for a query, no more of them are tried.
const MAX_MISSES: u8 = 8;

/// The queries that wait for an example.
pub(crate) struct Reuse<'q> {
    queries: &'q [Query],
    /// For each query that has no example yet: the first tier for which it has no proof.
    wanted: Vec<Option<Tier>>,
    misses: Vec<u8>,
    by_type: HashMap<&'q TypeName, Vec<usize>>,
    /// The queries that ask whether a formula holds of a neighbour, each with the label that leads there.
    by_neighbour: HashMap<Formula, Vec<(usize, LabelId)>>,
}

impl<'q> Reuse<'q> {
    /// Leaves out the queries for which the steps do not suffice.
    pub(crate) fn new(
        prover: &Prover<'_>,
        queries: &'q [Query],
        wanted: Vec<Option<Tier>>,
        meter: &mut Meter<'_>,
    ) -> Self {
        let misses = vec![0; queries.len()];
        let mut this = Self { queries, wanted, misses, by_type: HashMap::default(), by_neighbour: HashMap::default() };
        let formulas = &prover.system.formulas;
        for (index, query) in queries.iter().enumerate() {
            if this.wanted[index].is_none() || query.paradox().is_some() {
                continue;
            }
            let sides = [query.premise.formula, query.conclusion.formula];
            let Ok(parts) = formulas.parts(sides, |_| None, meter) else { break };
            this.by_type.entry(&query.object_type).or_default().push(index);
            for part in parts {
                if let Node::Any(label, variable) | Node::Every(label, variable) = formulas.node(part) {
                    this.by_neighbour.entry(prover.system.body(*variable)).or_default().push((index, *label));
                }
            }
        }
        this
    }

    /// Tries the counterexample of the query at `first` on the other queries, breadth first.
    pub(crate) fn spread(
        &mut self,
        prover: &mut Prover<'_>,
        first: usize,
        verdicts: &mut [ProofResult],
        meter: &mut Meter<'_>,
    ) -> Result<(), Exhausted> {
        self.wanted[first] = None;
        // Each query that has got an example, and whether no other had these relationships before.
        let mut served = VecDeque::from([(first, true)]);
        while let Some((source, is_new)) = served.pop_front() {
            let ProofResult::Example(example) = verdicts[source].clone() else { continue };
            let Query { object_type, premise, conclusion } = &self.queries[source];
            let alike = self.by_type.get(object_type).filter(|_| is_new).into_iter().flatten().map(|it| (*it, None));
            let leading =
                [premise, conclusion].into_iter().filter_map(|it| self.by_neighbour.get(&it.formula)).flatten();
            let tier = match &example.subject.relation {
                None => Tier::Objects,
                Some(name) => prover.translation.subjects.tier_of(&example.subject.object.object_type, name),
            };
            for (index, label) in alike.chain(leading.map(|(index, label)| (*index, Some(*label)))) {
                meter.spend(1)?;
                if self.wanted[index] != Some(tier) || (label.is_none() && self.misses[index] == MAX_MISSES) {
                    continue;
                }
                let Some(candidate) = candidate(prover, &example, label, meter)? else { continue };
                if prover.replay.run(&candidate, &self.queries[index], &prover.assumptions, meter)?
                    == Replayed::Confirmed
                {
                    verdicts[index] = candidate.example.after_proofs_below(tier);
                    self.wanted[index] = None;
                    served.push_back((index, label.is_some()));
                } else if label.is_none() {
                    self.misses[index] += 1;
                }
            }
        }
        Ok(())
    }
}

/// A copy of the counterexample. With a label, the copy has a new resource, with a relationship of that label to the
/// old resource; `None` if there can be no such relationship.
fn candidate(
    prover: &mut Prover<'_>,
    example: &Example,
    label: Option<LabelId>,
    meter: &mut Meter<'_>,
) -> Result<Option<Candidate>, Exhausted> {
    let schemas = prover.replay.schemas;
    let mut numbers = Interner::default();
    let mut object = |it: &ObjectRef| (it.object_type.clone(), numbers.intern(it.clone()) as usize + 1);
    let mut resource = object(&example.resource);
    let mut relationships = Vec::new();
    if let Some(label) = label.map(|it| prover.translation.vocabulary.label(it)) {
        let relation = match &label.kind.subject {
            AllowedSubject::Direct(of) if *of == resource.0 => None,
            AllowedSubject::Userset(of, name) if *of == resource.0 => Some(name.clone()),
            AllowedSubject::Direct(_) | AllowedSubject::Userset(..) | AllowedSubject::Wildcard(_) => return Ok(None),
        };
        let Some(qualifiers) = qualifiers(label, schemas, &mut prover.contexts, meter)? else { return Ok(None) };
        let target = Target::Object(resource, relation);
        resource = (label.object_type.clone(), 0);
        relationships.push(Relationship {
            resource: resource.clone(),
            relation: label.relation.clone(),
            target,
            qualifiers,
        });
    }
    for tuple in &example.relationships {
        let named = &tuple.key.subject;
        let of = &named.object.object_type;
        let target = if named.is_wildcard() || schemas.iter().any(|it| it.is_value_type(of.as_str())) {
            Target::Spelled(of.clone(), named.object.object_id.as_str().to_owned())
        } else {
            Target::Object(object(&named.object), named.relation.clone())
        };
        let relation = tuple.key.relation.clone();
        let qualifiers = tuple.qualifiers.clone();
        relationships.push(Relationship { resource: object(&tuple.key.resource), relation, target, qualifiers });
    }
    let subject = (object(&example.subject.object), example.subject.relation.clone());
    Ok(Some(Candidate::new(schemas, resource, subject, relationships, example.context.clone())))
}
