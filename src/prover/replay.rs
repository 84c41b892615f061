//! Confirms a counterexample of the schema prover: gives its objects readable names, such as `user:ann`, and runs its
//! checks in the real evaluation engine.

use std::cell::OnceCell;
use std::sync::Arc;

use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{self, CheckContext, CheckError, Plan};
use quorate_core::model::{
    Decision, ObjectId, ObjectRef, RelationName, Revision, StoreId, SubjectRef, TimestampMs, Tuple, TupleKey, TypeName,
};
use quorate_core::schema::{InvalidTuples, Schema};
use quorate_core::store::{MemoryStore, OverlayReader, TupleReader};

use crate::budget::{Exhausted, Meter};
use crate::proof_result::Example;
use crate::query::Query;
use crate::subjects::is_person;
use crate::vocabulary::Side;
use crate::world::{Object, Relationship, Target};

const STEPS_PER_CHECK: usize = 50;
/// Lower than the engine's own depth limit, which relies on the large stacks of a node's evaluation threads.
const MAX_DEPTH: u32 = 250;
/// The engine also evaluates calls that no formula has, because they cannot decide anything.
const MAX_CAVEAT_STEPS: u64 = 200_000;
const CAVEAT_STEPS_PER_STEP: u64 = 4;
const PEOPLE: [&str; 4] = ["ann", "bob", "cai", "dee"];

/// An example that the engine has not seen yet.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) example: Example,
    /// The objects that it names.
    objects: Vec<(Object, ObjectRef)>,
}

impl Candidate {
    /// Orders the relationships from the resource outwards, and names each object when it first appears.
    pub(crate) fn new(
        schemas: [&Schema; 2],
        resource: Object,
        subject: (Object, Option<RelationName>),
        mut relationships: Vec<Relationship>,
        context: CaveatContext,
    ) -> Self {
        let mut names = Names { schemas, objects: Vec::new() };
        // Names are given in order. A subject that is a person is named first, so that it is `ann`; otherwise the resource is.
        if is_person(schemas, &subject.0.0) {
            names.of(&subject.0);
        }
        relationships.sort_by(|one, other| one.relation.cmp(&other.relation));
        let mut order = vec![resource.clone()];
        let mut tuples = Vec::new();
        for next in 0.. {
            let Some(from) = order.get(next).or(relationships.first().map(|it| &it.resource)).cloned() else { break };
            let resource = names.of(&from);
            for Relationship { relation, target, qualifiers, .. } in
                relationships.extract_if(.., |it| it.resource == from)
            {
                let subject = match target {
                    Target::Object(object, relation) => {
                        order.push(object.clone());
                        SubjectRef { object: names.of(&object), relation }
                    }
                    Target::Spelled(object_type, id) => SubjectRef::direct(object_ref(&object_type, &id)),
                };
                tuples.push(Tuple { key: TupleKey { resource: resource.clone(), relation, subject }, qualifiers });
            }
        }
        let example = Example {
            resource: names.of(&resource),
            subject: SubjectRef { object: names.of(&subject.0), relation: subject.1 },
            relationships: tuples,
            context,
            is_only_for_unaccepted_usersets: false,
            is_open_for_objects: false,
            is_after_deletions: false,
        };
        Self { example, objects: names.objects }
    }
}

struct Names<'a> {
    schemas: [&'a Schema; 2],
    objects: Vec<(Object, ObjectRef)>,
}

impl Names<'_> {
    /// `user:ann`, `user:bob`; `folder:f`, `folder:f2`.
    fn of(&mut self, object: &Object) -> ObjectRef {
        if let Some((_, name)) = self.objects.iter().find(|(known, _)| known == object) {
            return name.clone();
        }
        let object_type = &object.0;
        let earlier = self.objects.iter().filter(|(known, _)| known.0 == *object_type).count();
        let last_part = object_type.as_str().rsplit('/').next().unwrap_or_default();
        let letter = last_part.chars().find(char::is_ascii_alphabetic).unwrap_or('x');
        let id = match PEOPLE.get(earlier).filter(|_| is_person(self.schemas, object_type)) {
            Some(person) => (*person).to_owned(),
            None if earlier == 0 => letter.to_string(),
            None => format!("{letter}{}", earlier + 1),
        };
        self.objects.push((object.clone(), object_ref(object_type, &id)));
        object_ref(object_type, &id)
    }
}

fn object_ref(object_type: &TypeName, id: &str) -> ObjectRef {
    ObjectRef {
        object_type: object_type.clone(),
        object_id: ObjectId::kept(id).expect("a name, `*` or a spelled value"),
    }
}

/// What the engine says of a candidate.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Replayed {
    Confirmed,
    Rejected,
    /// It is an example, but an assumption does not hold for this other subject.
    BreaksAssumption(Object),
}

/// The engine's answer to one check.
struct Checked {
    /// `None` if the check is conditional or fails.
    is_allowed: Option<bool>,
    caveat_steps: u64,
}

/// The engine, for two schemas.
pub(crate) struct Replay<'a> {
    pub(crate) schemas: [&'a Schema; 2],
    plans: [OnceCell<Plan>; 2],
}

impl<'a> Replay<'a> {
    pub(crate) fn new(schemas: [&'a Schema; 2]) -> Self {
        Self { schemas, plans: Default::default() }
    }

    pub(crate) fn run(
        &self,
        candidate: &Candidate,
        query: &Query,
        assumptions: &[Query],
        meter: &mut Meter<'_>,
    ) -> Result<Replayed, Exhausted> {
        let Example { resource, subject, relationships, context, .. } = &candidate.example;
        meter.spend(STEPS_PER_CHECK * (1 + relationships.len()))?;
        if !relationships.iter().all(|tuple| self.schemas.iter().any(|schema| schema.check_tuple(tuple).is_ok())) {
            return Ok(Replayed::Rejected);
        }
        let views = self.schemas.map(|schema| {
            let empty =
                MemoryStore::new().read(StoreId::DEFAULT, Revision::ZERO).expect("a new store is at revision zero");
            let is_read =
                |it: &&Tuple| schema.invalid_tuples != InvalidTuples::Ignored || schema.check_tuple(it).is_ok();
            OverlayReader::new(Box::new(empty), Revision::ZERO, relationships.iter().filter(is_read).cloned())
        });
        let context = CheckContext::without_suspensions(TimestampMs(0), context.clone());
        let mut is_broken = |query: &Query, resource: &ObjectRef, subject: &SubjectRef| {
            meter.spend(2 * STEPS_PER_CHECK)?;
            let [premise, conclusion] = [&query.premise, &query.conclusion]
                .map(|it| self.check(it.side, &views[it.side], resource, &it.name, subject, &context));
            meter.spend(((premise.caveat_steps + conclusion.caveat_steps) / CAVEAT_STEPS_PER_STEP) as usize)?;
            Ok(match (premise.is_allowed, conclusion.is_allowed) {
                (Some(false), _) | (_, Some(true)) => Some(false),
                (Some(true), Some(false)) => Some(true),
                (None, _) | (_, None) => None,
            })
        };
        if is_broken(query, resource, subject)? != Some(true) {
            return Ok(Replayed::Rejected);
        }
        let others = candidate.objects.iter().map(|(object, name)| (Some(object), SubjectRef::direct(name.clone())));
        for (other, subject) in [(None, subject.clone())].into_iter().chain(others) {
            for assumption in assumptions {
                for (_, resource) in candidate.objects.iter().filter(|(object, _)| object.0 == assumption.object_type) {
                    if is_broken(assumption, resource, &subject)? != Some(false) {
                        return Ok(other.cloned().map_or(Replayed::Rejected, Replayed::BreaksAssumption));
                    }
                }
            }
        }
        Ok(Replayed::Confirmed)
    }

    /// Runs one check. It is denied if the schema does not define one of its names.
    fn check(
        &self,
        side: Side,
        view: &dyn TupleReader,
        resource: &ObjectRef,
        name: &RelationName,
        subject: &SubjectRef,
        context: &CheckContext,
    ) -> Checked {
        let schema = self.schemas[side];
        if schema.attribute(resource.object_type.as_str(), name.as_str()).is_some() {
            return Checked { is_allowed: Some(false), caveat_steps: 0 };
        }
        let plan = self.plans[side].get_or_init(|| {
            if schema.invalid_tuples == InvalidTuples::Ignored && !schema.outline.is_model {
                // This schema describes the time after the deletions, so its data has no invalid relationships to
                // ignore.
                return Plan::new(Arc::new(Schema { invalid_tuples: InvalidTuples::Never, ..schema.clone() }));
            }
            Plan::beside(Arc::new(schema.clone()), self.schemas[1 - side])
        });
        let budget =
            engine::Budget { max_depth: MAX_DEPTH, max_caveat_steps: MAX_CAVEAT_STEPS, ..engine::Budget::default() };
        let (is_allowed, caveat_steps) = match engine::check(plan, view, resource, name, subject, context, &budget) {
            Ok(outcome) => match outcome.decision {
                Decision::Allowed => (Some(true), outcome.caveat_steps),
                Decision::Denied => (Some(false), outcome.caveat_steps),
                Decision::Conditional { .. } => (None, outcome.caveat_steps),
            },
            Err(CheckError::UnknownDefinition { .. } | CheckError::UnknownRelation { .. }) => (Some(false), 0),
            Err(CheckError::CaveatStepsExceeded { max_steps }) => (None, max_steps),
            Err(_) => (None, 0),
        };
        Checked { is_allowed, caveat_steps }
    }
}
