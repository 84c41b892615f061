//! Evaluates a *world* (a small data set) under one schema, with the core's reference evaluator or with the engine, for
//! the prover's tests. An OpenFGA model ignores a relationship that it does not accept; in SpiceDB's language such a
//! relationship grants nothing, but still excludes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::caveat::{CaveatContext, CaveatOutcome, EvaluationError, ValueType};
use quorate_core::engine::reference_evaluator::{FAILED, ReferenceEvaluator, Truth, TupleVerdict};
use quorate_core::engine::{Budget, CheckContext, CheckError, Plan, check};
use quorate_core::model::{
    Decision, ObjectId, ObjectRef, RelationName, Revision, StoreId, SubjectRef, TimestampMs, Tuple, TupleKey,
};
use quorate_core::schema::{
    Argument, AttributeHolder, AttributeRef, AttributeType, Call, Definition, InvalidTuples, Member, Permission,
    Relation, Rewrite, Schema,
};
use quorate_core::store::{MemoryStore, StateBatch as _, StateStore as _};
use serde_json::Value as Json;

use super::generator::{member_mut, relation_name, rewrite_of};
use super::worlds::World;

/// The time of all checks: in 2033.
const NOW: TimestampMs = TimestampMs(2_000_000_000_000);

/// Whether a check can name `subject`. If not, the schema allows it nothing.
pub(super) fn defines(schema: &Schema, subject: &SubjectRef) -> bool {
    let definition = schema.definitions.get(&subject.object.object_type);
    definition.is_some_and(|it| subject.relation.as_ref().is_none_or(|name| it.members.contains_key(name)))
}

/// The value that the id of an attribute spells.
pub(super) fn json_of(of: ValueType, id: &str) -> Json {
    let plain = of.plain(id).expect("the id spells a value");
    match of {
        ValueType::Bool | ValueType::Int | ValueType::Uint | ValueType::Double => plain.parse().expect("it is JSON"),
        ValueType::String | ValueType::Timestamp | ValueType::Duration | ValueType::IpAddress => plain.into(),
    }
}

/// Whether `subject` has each expression on its object.
pub(super) fn truths(
    schema: &Schema,
    world: &World,
    subject: &SubjectRef,
    asked: &[(ObjectRef, &Rewrite)],
) -> Vec<Truth> {
    if !defines(schema, subject) {
        return vec![Truth::False; asked.len()];
    }
    // Where a check may name a wildcard, it has what an object has that no relationship names.
    let mut subject = subject.clone();
    if subject.is_wildcard() {
        subject.object.object_id = ObjectId::new("unnamed").expect("a valid id");
    }
    let mut extended = schema.clone();
    let mut spots = Vec::new();
    for (number, (object, rewrite)) in asked.iter().enumerate() {
        let name = match rewrite {
            Rewrite::Computed(name) => name.clone(),
            _ => {
                let first = asked.iter().position(|it| it.0.object_type == object.object_type && it.1 == *rewrite);
                let name = relation_name(&format!("asked{}", first.unwrap_or(number)));
                if let Some(definition) = extended.definitions.get_mut(&object.object_type) {
                    definition
                        .members
                        .insert(name.clone(), Member::Permission(Permission::computed((*rewrite).clone())));
                }
                name
            }
        };
        spots.push((object.clone(), name));
    }
    let mut tuples = Vec::new();
    let mut stale = BTreeSet::new();
    for tuple in world.relationships.iter().filter(|it| !it.qualifiers.expired(NOW)) {
        let TupleKey { resource, relation, .. } = &tuple.key;
        let mut key = tuple.key.clone();
        if schema.check_tuple(tuple).is_err() {
            let is_read = schema.member(resource.object_type.as_str(), relation.as_str()).is_some();
            if !is_read || schema.invalid_tuples == InvalidTuples::Ignored {
                continue;
            }
            key = make_readable(schema, &mut extended, key);
            stale.insert(key.clone());
        }
        tuples.push((key, tuple_verdict(schema, tuple, &world.context)));
    }
    let named = tuples.iter().flat_map(|(key, _)| [&key.resource, &key.subject.object]);
    let named = named.chain(asked.iter().map(|it| &it.0)).chain([&subject.object]);
    let universe: BTreeSet<ObjectRef> = named.filter(|it| !it.object_id.is_wildcard()).cloned().collect();
    let calls = |call: &Call, object: &ObjectRef, asking: &SubjectRef| {
        // The sets of different subjects do not depend on each other, so those of the others may be wrong.
        if *asking != subject {
            return Some(TupleVerdict::No);
        }
        if *call == everybody() {
            return Some(TupleVerdict::Yes);
        }
        Arguments { schema, tuples: &tuples, context: &world.context, object, subject: asking }.verdict(call)
    };
    let stale = Some(&stale).filter(|it| !it.is_empty());
    let reference = ReferenceEvaluator::new(&extended, &tuples, &universe, stale, &calls);
    spots.iter().map(|spot| reference.truth(spot, &subject)).collect()
}

/// The name of a permission, and of a call, that holds for every subject.
const EVERYBODY: &str = "every_subject";

fn everybody() -> Call {
    Call::Flag(AttributeRef { holder: AttributeHolder::Object, name: relation_name(EVERYBODY) })
}

/// Adds to `extended` what the reference evaluator needs to read a relationship that `schema` does not accept. Whatever it
/// leads to that the schema does not define, everybody has.
fn make_readable(schema: &Schema, extended: &mut Schema, mut key: TupleKey) -> TupleKey {
    if let Member::Permission(it @ Permission { written: None, .. }) =
        member_mut(extended, &key.resource.object_type, &key.relation)
    {
        it.rewrite = Rewrite::Union(vec![it.rewrite.clone(), Rewrite::Written]);
        it.written = Some(Relation::of(Vec::new()));
    }
    if defines(schema, &key.subject) {
        return key;
    }
    let name = key.subject.object.object_type.clone();
    let mut names = vec![relation_name(EVERYBODY)];
    if !schema.definitions.contains_key(&name) {
        let rewrites = schema.definitions[&key.resource.object_type].members.values().filter_map(rewrite_of);
        let target =
            |leaf: &Rewrite| if let Rewrite::Arrow { target, .. } = leaf { Some(target.clone()) } else { None };
        names.extend(rewrites.flat_map(Rewrite::leaves).filter_map(target));
    }
    let member = Member::Permission(Permission::computed(Rewrite::Call(Box::new(everybody()))));
    let definition = extended.definitions.entry(name.clone()).or_insert(Definition { name, members: BTreeMap::new() });
    definition.members.extend(names.into_iter().map(|it| (it, member.clone())));
    key.subject.relation = key.subject.relation.map(|_| relation_name(EVERYBODY));
    key
}

/// Whether the engine allows `subject` each member of its object, while `other` is the active schema.
pub(super) fn decisions(
    schema: &Arc<Schema>,
    other: &Schema,
    world: &World,
    subject: &SubjectRef,
    asked: &[(&ObjectRef, &RelationName)],
) -> Vec<bool> {
    let store = MemoryStore::new();
    let at = Revision::new(1);
    let mut batch = store.batch();
    // A schema in SpiceDB's language ignores only what has been deleted.
    let is_cleared = schema.invalid_tuples == InvalidTuples::Ignored && !schema.outline.is_model;
    for tuple in world.relationships.iter().filter(|it| !is_cleared || schema.check_tuple(it).is_ok()) {
        batch.put(StoreId::DEFAULT, at, tuple).expect("memory does not fail");
    }
    batch.commit(at).expect("memory does not fail");
    let view = store.read(StoreId::DEFAULT, at).expect("memory does not fail");
    let plan = if is_cleared {
        Plan::new(Arc::new(Schema { invalid_tuples: InvalidTuples::Never, ..Schema::clone(schema) }))
    } else {
        Plan::beside(Arc::clone(schema), other)
    };
    let context = CheckContext::without_suspensions(NOW, world.context.clone());
    let decide = |(resource, name): &(&ObjectRef, &RelationName)| match check(
        &plan,
        &view,
        resource,
        name,
        subject,
        &context,
        &Budget::default(),
    ) {
        Ok(outcome) => outcome.decision == Decision::Allowed,
        Err(CheckError::UnknownDefinition { .. } | CheckError::UnknownRelation { .. }) => false,
        Err(error) => panic!("{error}"),
    };
    asked.iter().map(decide).collect()
}

fn tuple_verdict(schema: &Schema, tuple: &Tuple, context: &CaveatContext) -> TupleVerdict {
    let Some(caveat) = &tuple.qualifiers.caveat else { return TupleVerdict::Yes };
    let Some(compiled) = schema.caveats.get(caveat.name.as_str()) else { return TupleVerdict::Yes };
    let stored = CaveatContext::from_json_text(&caveat.context_json).unwrap_or_default();
    verdict(compiled.evaluate_within(&stored, context, &mut 1_000_000))
}

fn verdict(outcome: Result<CaveatOutcome, EvaluationError>) -> TupleVerdict {
    match outcome {
        Ok(CaveatOutcome::True) => TupleVerdict::Yes,
        Ok(CaveatOutcome::False) => TupleVerdict::No,
        Ok(CaveatOutcome::Missing(names)) => TupleVerdict::Open(names),
        Err(_) => TupleVerdict::Open(BTreeSet::from([FAILED.to_owned()])),
    }
}

/// Where a call gets its values.
struct Arguments<'a> {
    schema: &'a Schema,
    tuples: &'a [(TupleKey, TupleVerdict)],
    context: &'a CaveatContext,
    object: &'a ObjectRef,
    subject: &'a SubjectRef,
}

impl Arguments<'_> {
    /// `None` if the call is unknown.
    fn verdict(&self, call: &Call) -> Option<TupleVerdict> {
        let (name, arguments) = match call {
            Call::Caveat { name, arguments } => (name, arguments),
            Call::Has(read) => {
                let Some(of) = self.declared(read).and_then(|it| it.1.attribute) else { return Some(TupleVerdict::No) };
                return if self.rows(read).is_empty() {
                    Some(TupleVerdict::No)
                } else {
                    self.stored(read, of).map(|_| TupleVerdict::Yes)
                };
            }
            Call::Flag(flag) => {
                let holds = self.stored(flag, AttributeType::BOOL)? == true;
                return Some(if holds { TupleVerdict::Yes } else { TupleVerdict::No });
            }
        };
        let caveat = &self.schema.caveats[name];
        let mut values = serde_json::Map::new();
        for (parameter, argument) in arguments {
            let value = match argument {
                Argument::Constant(json) => Some(json.clone()),
                Argument::Context(name) => self.context.get(name).cloned(),
                Argument::Attribute(read) => {
                    Some(self.stored(read, AttributeType::of_parameter(&caveat.parameters()[parameter])?)?)
                }
            };
            values.extend(value.map(|value| (parameter.clone(), value)));
        }
        let values = CaveatContext::from_map(values).expect("a small context");
        Some(verdict(caveat.evaluate_within(&values, &CaveatContext::new(), &mut 1_000_000)))
    }

    /// The object that has the attribute, and its declaration there.
    fn declared(&self, read: &AttributeRef) -> Option<(&ObjectRef, &Relation)> {
        let holder = match read.holder {
            AttributeHolder::Object => self.object,
            AttributeHolder::Subject => self.subject.relation.is_none().then_some(&self.subject.object)?,
        };
        let relation = self.schema.member(holder.object_type.as_str(), read.name.as_str())?.written()?;
        relation.attribute.map(|_| (holder, relation))
    }

    fn rows(&self, read: &AttributeRef) -> Vec<&ObjectRef> {
        let holder = self.declared(read).map(|it| it.0);
        let own = self.tuples.iter().filter(|(key, _)| Some(&key.resource) == holder && key.relation == read.name);
        own.map(|(key, _)| &key.subject.object).collect()
    }

    fn stored(&self, read: &AttributeRef, of: AttributeType) -> Option<Json> {
        let value = |it: &ObjectRef| {
            let id = it.object_id.as_str();
            (it.object_type.as_str() == of.value.name() && id != ValueType::UNKNOWN_ID).then(|| json_of(of.value, id))
        };
        let mut values: Vec<Json> = self.rows(read).into_iter().map(value).collect::<Option<_>>()?;
        values.sort_by_key(ToString::to_string);
        match values.len() {
            0 => match self.declared(read).and_then(|it| it.1.default.as_ref()) {
                Some(default) => Some(default.to_json()),
                None => (of == AttributeType::BOOL).then_some(Json::Bool(false)),
            },
            _ if of.is_set => Some(Json::Array(values)),
            1 => values.pop(),
            _ => None,
        }
    }
}
