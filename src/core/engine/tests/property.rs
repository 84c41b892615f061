//! Compares the engine with the reference evaluator: random schemas, random tuples with cycles, caveats and
//! expirations, and every possible query, in a random context.
//!
//! If the reference has an answer, an answer of the engine must be the same, with the same missing parameters if it is
//! conditional. The engine may refuse to answer only if an exclusion is in a cycle with its right side or the answer
//! depends on a caveat that fails, and must refuse if the reference has no answer. Alone or in bulk, in any order, each
//! answer or refusal is the same. An explanation never shows an allowed node to depend on itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use proptest::sample::Index;

use super::attribute_property::reference_call;
use crate::caveat::{CaveatContext, ValueType};
use crate::engine::check::WalkTiming;
use crate::engine::lookup::World;
use crate::engine::reference_evaluator::{FAILED, ObjectMember, ReferenceEvaluator, Truth, TupleVerdict};
use crate::engine::testbed::{
    caveat, context, graph_view, in_graph, memory_view, object, relation_name, stored, type_name,
};
use crate::engine::{
    BatchContext, CancelToken, LookupBudget, Plan, ResourceLookup, ResourceQuery, SubjectLookup, SubjectQuery,
};
use crate::engine::{
    Budget, CheckContext, CheckError, CheckItem, CheckOutcome, Derivation, Explanation, ExplanationLimits, Step,
    Verdict, check, check_bulk, explain,
};
use crate::graph::RelationSet;
use crate::model::{
    CaveatName, CaveatUse, Decision, ObjectRef, Qualifiers, RelationName, Revision, SubjectRef, SuspendedSubjects,
    TimestampMs, Tuple, TupleKey, TypeName,
};
use crate::schema::{
    AllowedSubject, ArrowKind, Definition, ExclusionCycle, InvalidTuples, Member, Permission, Question, Relation,
    Rewrite, Schema, TypeRestriction, WildcardSubjects, stored_for,
};
use crate::store::{OverlayReader, TupleReader};

/// The relation that arrows follow comes first and never holds wildcards. Some names exist on one type only.
const TYPES: [(&str, &[&str]); 3] = [
    ("user", &[]),
    ("folder", &["parent", "viewer", "view", "edit", "own"]),
    ("group", &["parent", "viewer", "view", "manage"]),
];
const RELATIONS: usize = 2;
const TARGETS: [&str; 6] = ["parent", "viewer", "view", "edit", "own", "manage"];
pub(in crate::engine) const OBJECTS: [&str; 8] =
    ["user:tom", "user:amy", "user:bob", "folder:one", "folder:two", "folder:six", "group:aaa", "group:bbb"];

#[derive(Debug, Clone)]
enum RawRewrite {
    Nil,
    Itself,
    Written,
    Computed(Index),
    Arrow(Index, bool),
    Union(Vec<RawRewrite>),
    Intersection(Vec<RawRewrite>),
    Exclusion(Box<RawRewrite>, Box<RawRewrite>),
}

/// A kind of subject: which type, which of its members if any, and whether a wildcard.
type RawKind = (Index, Option<Index>, bool);

/// A tuple: resource, relation, one of the kinds allowed there, object; whether the kind is to be any other; and its
/// qualifiers.
type RawTuple = (Index, Index, Index, Index, Option<RawKind>, RawQualifiers);

#[derive(Debug, Clone)]
pub(in crate::engine) struct RawCase {
    allowed: Vec<Vec<RawKind>>,
    /// A rewrite for each permission, and what can be written under it.
    rewrites: Vec<(RawRewrite, Vec<RawKind>)>,
    /// Whether wildcards stand for usersets.
    with_usersets: bool,
    tuples: Vec<RawTuple>,
    pub(in crate::engine) context: RawContext,
}

fn raw_rewrite() -> impl Strategy<Value = RawRewrite> {
    let leaf = prop_oneof![
        1 => Just(RawRewrite::Nil),
        1 => Just(RawRewrite::Itself),
        3 => Just(RawRewrite::Written),
        8 => any::<Index>().prop_map(RawRewrite::Computed),
        8 => (any::<Index>(), prop::bool::weighted(0.3)).prop_map(|(target, all)| RawRewrite::Arrow(target, all)),
    ];
    leaf.prop_recursive(3, 8, 3, |inner| {
        prop_oneof![
            4 => prop::collection::vec(inner.clone(), 2..4).prop_map(RawRewrite::Union),
            2 => prop::collection::vec(inner.clone(), 2..4).prop_map(RawRewrite::Intersection),
            2 => (inner.clone(), inner).prop_map(|(a, b)| RawRewrite::Exclusion(Box::new(a), Box::new(b))),
        ]
    })
}

fn raw_kind() -> impl Strategy<Value = RawKind> {
    (any::<Index>(), prop::option::weighted(0.6, any::<Index>()), prop::bool::weighted(0.2))
}

fn raw_context(given: f64) -> impl Strategy<Value = RawContext> {
    (prop::option::weighted(given, any::<bool>()), prop::option::weighted(given, any::<bool>()))
}

pub(in crate::engine) fn raw_case() -> impl Strategy<Value = RawCase> {
    let index = any::<Index>;
    let qualifiers = (
        prop::option::weighted(0.4, (index(), raw_context(0.15))),
        prop::option::weighted(0.2, prop::bool::weighted(0.7)),
    );
    let tuple = (index(), index(), index(), index(), prop::option::weighted(0.05, raw_kind()), qualifiers);
    (
        prop::collection::vec(prop::collection::vec(raw_kind(), 0..3), 4),
        prop::collection::vec((raw_rewrite(), prop::collection::vec(raw_kind(), 0..3)), 5),
        any::<bool>(),
        prop::collection::vec(tuple, 0..24),
        raw_context(0.25),
    )
        .prop_map(|(allowed, rewrites, with_usersets, tuples, context)| RawCase {
            allowed,
            rewrites,
            with_usersets,
            tuples,
            context,
        })
}

fn pick<'a>(index: &Index, names: &[&'a str]) -> &'a str {
    names[index.index(names.len())]
}

fn kind((type_index, member, wildcard): &RawKind, wildcards: bool) -> AllowedSubject {
    let (name, members) = *type_index.get(&TYPES);
    match member {
        Some(member) if !members.is_empty() => {
            AllowedSubject::Userset(type_name(name), relation_name(pick(member, members)))
        }
        Some(_) | None if *wildcard && wildcards => AllowedSubject::Wildcard(type_name(name)),
        Some(_) | None => AllowedSubject::Direct(type_name(name)),
    }
}

fn rewrite(raw: &RawRewrite, members: &[&str]) -> Rewrite {
    let each = |operands: &[RawRewrite]| operands.iter().map(|operand| rewrite(operand, members)).collect();
    match raw {
        RawRewrite::Nil => Rewrite::Nil,
        RawRewrite::Itself => Rewrite::Itself,
        RawRewrite::Written => Rewrite::Written,
        RawRewrite::Computed(member) => Rewrite::Computed(relation_name(pick(member, members))),
        RawRewrite::Arrow(target, all) => Rewrite::Arrow {
            tupleset: relation_name("parent"),
            target: relation_name(pick(target, &TARGETS)),
            kind: if *all { ArrowKind::All } else { ArrowKind::Any },
        },
        RawRewrite::Union(operands) => Rewrite::Union(each(operands)),
        RawRewrite::Intersection(operands) => Rewrite::Intersection(each(operands)),
        RawRewrite::Exclusion(left, right) => {
            Rewrite::Exclusion(Box::new(rewrite(left, members)), Box::new(rewrite(right, members)))
        }
    }
}

pub(in crate::engine) fn schema(case: &RawCase) -> Schema {
    let mut relations = case.allowed.iter();
    let mut rewrites = case.rewrites.iter();
    let mut definitions = BTreeMap::new();
    for (name, names) in TYPES {
        let mut members = BTreeMap::new();
        for (position, member) in names.iter().enumerate() {
            let body = if position < RELATIONS {
                let kinds = relations.next().expect("one list of kinds a relation");
                // Chains, cycles and plain users are where the work is, so no schema is without them.
                Member::Relation(relation(if position == 0 { name } else { "user" }, kinds, position > 0))
            } else {
                let (raw, kinds) = rewrites.next().expect("one rewrite a permission");
                let rewrite = rewrite(raw, names);
                let is_written = rewrite.leaves().contains(&&Rewrite::Written);
                let written = is_written.then(|| relation("user", kinds, true));
                Member::Permission(Permission { rewrite, written })
            };
            members.insert(relation_name(member), body);
        }
        definitions.insert(type_name(name), Definition { name: type_name(name), members });
    }
    let caveats = CAVEATS.iter().map(|(name, parameters, expression)| {
        (CaveatName::new(name).unwrap(), caveat(name, &parameters.join(" "), expression))
    });
    let everyone = if case.with_usersets { WildcardSubjects::WithUsersets } else { WildcardSubjects::Objects };
    Schema { definitions, caveats: caveats.collect(), everyone, ..Schema::default() }
}

fn relation(sure: &str, kinds: &[RawKind], wildcards: bool) -> Relation {
    let drawn = kinds.iter().map(|raw| kind(raw, wildcards));
    let sure = AllowedSubject::Direct(type_name(sure));
    Relation::of(std::iter::once(sure).chain(drawn).map(TypeRestriction::plain).collect())
}

pub(in crate::engine) fn tuples(case: &RawCase, schema: &Schema) -> BTreeMap<TupleKey, RawQualifiers> {
    let resources: Vec<ObjectRef> =
        OBJECTS.iter().map(|text| object(text)).filter(|o| o.object_type.as_str() != "user").collect();
    let mut tuples = BTreeMap::new();
    for (resource, relation, allowed, subject, other, qualifiers) in &case.tuples {
        let resource = resource.get(&resources).clone();
        let members = &schema.definitions[&resource.object_type].members;
        let written = members.iter().filter_map(|(name, member)| Some((name.clone(), member.written()?)));
        let written: Vec<(RelationName, &Relation)> = written.collect();
        let (relation, body) = relation.get(&written).clone();
        let kind = other.as_ref().map_or_else(|| allowed.get(&body.allowed).subject.clone(), |other| kind(other, true));
        let of_type = |name: &TypeName| -> ObjectRef {
            let objects: Vec<ObjectRef> =
                OBJECTS.iter().map(|text| object(text)).filter(|o| o.object_type == *name).collect();
            subject.get(&objects).clone()
        };
        let subject = match &kind {
            AllowedSubject::Direct(name) => SubjectRef::direct(of_type(name)),
            AllowedSubject::Userset(name, member) => {
                SubjectRef { object: of_type(name), relation: Some(member.clone()) }
            }
            AllowedSubject::Wildcard(name) => SubjectRef::new(name.as_str(), "*", "").unwrap(),
        };
        tuples.insert(TupleKey { resource, relation, subject }, *qualifiers);
    }
    tuples
}

/// Every relation and permission of every object for every subject.
pub(super) fn queries(schema: &Schema, universe: &BTreeSet<ObjectRef>, context: &CaveatContext) -> Vec<CheckItem> {
    let spots: Vec<ObjectMember> = universe
        .iter()
        .flat_map(|object| {
            let members = schema.definitions[&object.object_type].members.iter();
            members.filter(|(_, member)| member.attribute().is_none()).map(|(name, _)| (object.clone(), name.clone()))
        })
        .collect();
    let usersets =
        spots.iter().map(|(object, name)| SubjectRef { object: object.clone(), relation: Some(name.clone()) });
    let subjects: Vec<SubjectRef> = universe.iter().cloned().map(SubjectRef::direct).chain(usersets).collect();
    let item = |(resource, permission): &ObjectMember, subject: &SubjectRef| CheckItem {
        resource: resource.clone(),
        permission: permission.clone(),
        subject: subject.clone(),
        context: context.clone(),
    };
    spots.iter().flat_map(|spot| subjects.iter().map(move |subject| item(spot, subject))).collect()
}

/// Whether a result agrees with the reference.
fn compare_with_reference(
    asked: &QueriedSchema,
    reference: &ReferenceEvaluator,
    item: &CheckItem,
    result: &Result<CheckOutcome, CheckError>,
) -> Result<(), String> {
    let spot = (item.resource.clone(), item.permission.clone());
    let truth = reference.truth(&spot, &item.subject);
    let stratified = reference.stratified(&spot);
    let fits = match result {
        Ok(outcome) => match (&outcome.decision, &truth) {
            (Decision::Allowed, Truth::True) | (Decision::Denied, Truth::False) => true,
            // With an exclusion in a cycle, the reference may be right about a value but not about all that it depends
            // on.
            (Decision::Conditional { missing }, Truth::Open(names)) => !stratified || names.iter().eq(missing),
            // If that is no error, nobody has what depends on itself.
            (decision, _) => {
                *decision != Decision::Allowed && !stratified && asked.schema.paradox == ExclusionCycle::Denied
            }
        },
        Err(CheckError::CycleThroughExclusion { .. }) => !stratified && asked.schema.paradox == ExclusionCycle::Refused,
        Err(CheckError::Caveat { .. }) => {
            matches!(&truth, Truth::Open(names) if !stratified || names.contains(FAILED))
        }
        Err(_) => false,
    };
    let query = format!("{}#{}@{} in {}", item.resource, item.permission, item.subject, item.context);
    if fits { Ok(()) } else { Err(format!("{query}: engine {result:?}, reference {truth:?}")) }
}

/// An explanation exists if an answer does, says the same, and never shows an allowed node to depend on itself.
fn verify_explanation(
    item: &CheckItem,
    result: &Result<CheckOutcome, CheckError>,
    explained: &Result<(CheckOutcome, Explanation), CheckError>,
) -> Result<(), String> {
    let (Ok(plain), Ok((outcome, explanation))) = (result, explained) else {
        return if result.is_err() && explained.is_err() {
            Ok(())
        } else {
            Err(format!("{explained:?}, not {result:?}"))
        };
    };
    let verdict = match &plain.decision {
        Decision::Allowed => Verdict::True,
        Decision::Denied => Verdict::False,
        Decision::Conditional { .. } => Verdict::Open,
    };
    if outcome.decision != plain.decision || explanation.root.verdict != verdict {
        return Err(format!("{outcome:?}, not {plain:?}"));
    }
    if explanation.truncated { Ok(()) } else { grounded(&explanation.root, &item.subject, &mut Vec::new()) }
}

/// Whether every path of an allowed derivation ends at a relationship that names the subject, or at the subject itself. A
/// permission may depend on what is written to it.
fn grounded(derivation: &Derivation, subject: &SubjectRef, path: &mut Vec<(ObjectMember, bool)>) -> Result<(), String> {
    let spot = ((derivation.resource.clone(), derivation.permission.clone()), derivation.is_relation);
    let itself = subject.object == derivation.resource && subject.relation.as_ref() == Some(&derivation.permission);
    if derivation.verdict != Verdict::True || itself {
        return Ok(());
    }
    if path.contains(&spot) {
        return Err(format!("{spot:?} rests on itself"));
    }
    if derivation.shown_before {
        return Ok(());
    }
    if derivation.is_relation && derivation.steps.is_empty() {
        return Err(format!("{spot:?} rests on nothing"));
    }
    path.push(spot);
    let is_value = |step: &Step| {
        step.tuple.as_ref().is_some_and(|it| ValueType::of_name(it.key.subject.object.object_type.as_str()).is_some())
    };
    let fails = |step: &Step| {
        step.call.as_ref().is_some_and(|it| it.verdict != Verdict::True)
            || step.tuple.as_ref().is_some_and(|it| it.verdict != Verdict::True)
            || step.derivation.as_ref().is_some_and(|it| it.verdict != Verdict::True)
            || (step.derivation.is_none()
                && step
                    .tuple
                    .as_ref()
                    .is_some_and(|it| it.key.subject.object.object_type != subject.object.object_type))
    };
    // Every step outside of exclusions must hold. A step that is excluded twice need not, like `c` in `a - ((b - c) - d)`,
    // but is followed if it does.
    let is_support = |step: &Step| step.exclusions == 0 || !(step.is_excluded() || fails(step));
    for step in derivation.steps.iter().filter(|step| is_support(step) && !is_value(step)) {
        if let Some(call) = step.call.as_ref().filter(|call| call.verdict != Verdict::True) {
            return Err(format!("{call:?} does not hold"));
        }
        match (&step.tuple, &step.derivation) {
            (Some(tuple), _) if tuple.verdict != Verdict::True => return Err(format!("{tuple:?} does not count")),
            (Some(tuple), None) if tuple.key.subject.object.object_type != subject.object.object_type => {
                return Err(format!("{tuple:?} names somebody else"));
            }
            (_, Some(below)) if below.verdict != Verdict::True => return Err(format!("{below:?} is not allowed")),
            (_, Some(below)) => grounded(below, subject, path)?,
            (_, None) => {}
        }
    }
    path.pop();
    Ok(())
}

/// Every query under one context, with the reference for it.
fn asked(
    schema: &QueriedSchema,
    tuples: &BTreeMap<TupleKey, RawQualifiers>,
    given: &RawContext,
) -> (ReferenceEvaluator, Vec<CheckItem>) {
    let universe: BTreeSet<ObjectRef> = OBJECTS.iter().map(|text| object(text)).collect();
    let held: Vec<(TupleKey, TupleVerdict)> =
        tuples.iter().filter_map(|(key, raw)| Some((key.clone(), holds(raw, given)?))).collect();
    let items = queries(&schema.schema, &universe, &context(&context_json(given)));
    (schema.reference(&held, &universe, given), items)
}

pub(in crate::engine) fn compare(
    schema: &QueriedSchema,
    tuples: &BTreeMap<TupleKey, RawQualifiers>,
    view: &dyn TupleReader,
    given: RawContext,
) -> Result<(), String> {
    let _timing = tuples.len().is_multiple_of(2).then(WalkTiming::at_once);
    let (reference, items) = asked(schema, tuples, &given);
    let (elsewhere, others) = asked(schema, tuples, &(None, None));
    let plan = schema.plan();
    let budget = Budget::default();
    let alone = |item: &CheckItem| {
        let check_context = CheckContext::without_suspensions(NOW, item.context.clone());
        check(&plan, view, &item.resource, &item.permission, &item.subject, &check_context, &budget)
    };
    for item in &items {
        let result = alone(item);
        compare_with_reference(schema, &reference, item, &result)?;
        let explained = explain(
            &plan,
            view,
            item,
            NOW.into(),
            &SuspendedSubjects::NONE,
            &budget,
            ExplanationLimits { nodes: 10_000, bytes: 1 << 20 },
        );
        verify_explanation(item, &result, &explained).map_err(|error| format!("{item:?}, explained: {error}"))?;
    }
    // Both contexts in one request, with each query before and after the others.
    let of_both =
        items.into_iter().map(|item| (&reference, item)).chain(others.into_iter().map(|item| (&elsewhere, item)));
    let answered = of_both.map(|(reference, item)| {
        let answer = alone(&item).ok().map(|outcome| outcome.decision);
        (reference, item, answer)
    });
    let mut answered: Vec<(&ReferenceEvaluator, CheckItem, Option<Decision>)> = answered.collect();
    for _ in 0..2 {
        let items: Vec<CheckItem> = answered.iter().map(|(_, item, _)| item.clone()).collect();
        for ((reference, item, alone), result) in
            answered.iter().zip(check_bulk(&plan, view, &items, NOW.into(), &SuspendedSubjects::NONE, &budget))
        {
            compare_with_reference(schema, reference, item, &result).map_err(|error| format!("in bulk, {error}"))?;
            if *alone != result.as_ref().ok().map(|outcome| outcome.decision.clone()) {
                return Err(format!("{item:?}: {result:?} in bulk, and {alone:?} alone"));
            }
        }
        answered.reverse();
    }
    Ok(())
}

/// Compares both lookups with the checks that [`compare`] has compared with the reference.
pub(in crate::engine) fn compare_lookups(
    schema: &QueriedSchema,
    view: &dyn TupleReader,
    given: &RawContext,
) -> Result<(), String> {
    let universe: BTreeSet<ObjectRef> = OBJECTS.iter().map(|text| object(text)).collect();
    let check_context = CheckContext::without_suspensions(NOW, context(&context_json(given)));
    let plan = schema.plan();
    let _timing = given.0.map(|_| WalkTiming::at_once());
    World { plan: &plan, view, check_context: &check_context, universe: &universe }.lookups_agree_with_checks()
}

/// The same relationships in the store in memory and in the graph.
pub(in crate::engine) fn views(
    tuples: &BTreeMap<TupleKey, RawQualifiers>,
) -> [(&'static str, Arc<dyn TupleReader>); 2] {
    let all = || tuples.iter().map(|(key, raw)| Tuple { key: key.clone(), qualifiers: qualifiers(raw) });
    [("store", stored(all())), ("graph", in_graph(all()))]
}

pub(in crate::engine) fn failed(
    backend: &str,
    error: &str,
    asked: &QueriedSchema,
    tuples: &BTreeMap<TupleKey, RawQualifiers>,
) -> TestCaseError {
    let shown = tuples.iter().map(|(key, raw)| {
        let strange = if asked.strange.contains(key) { " not accepted" } else { "" };
        format!("{key} {:?}{strange}", qualifiers(raw))
    });
    let schema = &asked.schema.definitions;
    let shown = shown.collect::<Vec<_>>();
    TestCaseError::fail(format!("{backend}: {error}\n{schema:#?}\n{shown:#?}"))
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_engine_agrees_with_the_reference(case in raw_case()) {
        let schema = schema(&case);
        let tuples = tuples(&case, &schema);
        let asked = QueriedSchema::in_force(schema);
        for (backend, view) in views(&tuples) {
            let compared = compare(&asked, &tuples, &*view, case.context);
            compared.map_err(|error| failed(backend, &error, &asked, &tuples))?;
        }
    }

    /// A version that is not active, and accepts some of what is stored.
    #[test]
    fn tuples_that_a_version_does_not_accept_grant_nothing_and_exclude(case in raw_case(), traits in raw_traits()) {
        let schema = schema(&case);
        let tuples = tuples(&case, &schema);
        let asked = QueriedSchema::beside(schema, &tuples, &traits);
        let [(backend, view), _] = views(&tuples);
        let compared = compare(&asked, &tuples, &*view, case.context);
        let compared = compared.and_then(|()| compare_lookups(&asked, &*view, &case.context));
        compared.map_err(|error| failed(backend, &error, &asked, &tuples))?;
    }

    #[test]
    fn the_lookups_agree_with_the_checks(case in raw_case()) {
        let schema = schema(&case);
        let tuples = tuples(&case, &schema);
        let asked = QueriedSchema::in_force(schema);
        for (backend, view) in views(&tuples) {
            let compared = compare_lookups(&asked, &*view, &case.context);
            compared.map_err(|error| failed(backend, &error, &asked, &tuples))?;
        }
    }
}

// The schema that is asked, and the one that the tuples were written under.

/// The traits that a relation accepts for an allowed kind: which caveat, and whether it expires.
pub(in crate::engine) type RawTraits = (Option<Index>, bool);

pub(in crate::engine) fn raw_traits() -> impl Strategy<Value = Vec<RawTraits>> {
    prop::collection::vec((prop::option::weighted(0.4, any::<Index>()), prop::bool::weighted(0.2)), 1..9)
}

fn written(member: &mut Member) -> Option<&mut Relation> {
    match member {
        Member::Relation(relation) => Some(relation),
        Member::Permission(permission) => permission.written.as_mut(),
    }
}

/// The schema that is asked, and the active one if that is another.
pub(in crate::engine) struct QueriedSchema {
    pub(in crate::engine) schema: Schema,
    current: Option<Schema>,
    /// The tuples that the schema does not accept.
    pub(in crate::engine) strange: BTreeSet<TupleKey>,
}

impl QueriedSchema {
    pub(in crate::engine) fn in_force(schema: Schema) -> Self {
        Self { schema, current: None, strange: BTreeSet::new() }
    }

    /// `schema` with other traits, which ignores what it does not accept.
    pub(in crate::engine) fn model(
        schema: Schema,
        tuples: &BTreeMap<TupleKey, RawQualifiers>,
        traits: &[RawTraits],
    ) -> Self {
        Self { current: None, ..Self::beside(schema, tuples, traits) }
    }

    /// `schema` with other traits, while another schema that allows all stored tuples is in force.
    pub(in crate::engine) fn beside(
        mut schema: Schema,
        tuples: &BTreeMap<TupleKey, RawQualifiers>,
        traits: &[RawTraits],
    ) -> Self {
        let mut traits = traits.iter().cycle();
        let members = schema.definitions.values_mut().flat_map(|definition| definition.members.values_mut());
        for member in members.filter(|member| member.attribute().is_none()) {
            for allowed in written(member).into_iter().flat_map(|relation| &mut relation.allowed) {
                let (caveat, expires) = traits.next().expect("there is one");
                allowed.caveat = caveat.as_ref().map(|name| CaveatName::new(name.get(&CAVEATS).0).unwrap());
                allowed.expires = *expires;
            }
        }
        let mut current = schema.clone();
        let mut strange = BTreeSet::new();
        for (key, raw) in tuples {
            let Qualifiers { caveat, expires_at } = qualifiers(raw);
            let caveat = caveat.map(|caveat| CaveatName::new(&caveat.name).unwrap());
            let subject = AllowedSubject::of(&key.subject).expect("no wildcard has a relation");
            let stored = TypeRestriction { subject, caveat, expires: expires_at.is_some() };
            let members = &mut current.definitions.get_mut(&key.resource.object_type).unwrap().members;
            let relation = members.get_mut(&key.relation).and_then(written).expect("it can be written to");
            let asked = schema.member(key.resource.object_type.as_str(), key.relation.as_str());
            if !asked.and_then(Member::written).expect("it can there, too").allows_exactly(&stored) {
                strange.insert(key.clone());
            }
            relation.allowed.push(stored);
        }
        Self { schema, current: Some(current), strange }
    }

    pub(in crate::engine) fn plan(&self) -> Plan {
        let schema = Arc::new(self.schema.clone());
        self.current.as_ref().map_or_else(|| Plan::new(Arc::clone(&schema)), |it| Plan::beside(Arc::clone(&schema), it))
    }

    pub(in crate::engine) fn reference(
        &self,
        tuples: &[(TupleKey, TupleVerdict)],
        universe: &BTreeSet<ObjectRef>,
        given: &RawContext,
    ) -> ReferenceEvaluator {
        let beside = self.current.as_ref().map(|_| &self.strange);
        let is_there = |(key, _): &&(TupleKey, TupleVerdict)| beside.is_some() || !self.strange.contains(key);
        let tuples: Vec<(TupleKey, TupleVerdict)> = tuples.iter().filter(is_there).cloned().collect();
        ReferenceEvaluator::new(&self.schema, &tuples, universe, beside, &|call, object, subject| {
            reference_call(call, object, subject, &tuples, given)
        })
    }
}

// Caveats and expirations of random tuples: as stored, and what the reference gets for them.

/// Caveats: a name, its parameters, and its expression.
pub(in crate::engine) const CAVEATS: [(&str, &[&str], &str); 4] = [
    ("if_aa", &["aa"], "aa"),
    ("if_bb", &["bb"], "bb"),
    ("if_both", &["aa", "bb"], "aa && bb"),
    ("fails", &["n"], "1 / n == 1"),
];

pub(in crate::engine) const NOW: TimestampMs = TimestampMs(1000);

/// A caveat with the values stored for `aa` and `bb`, and whether the tuple expires, and if so in time.
pub(in crate::engine) type RawQualifiers = (Option<(Index, RawContext)>, Option<bool>);

/// Values for `aa` and `bb`.
pub(in crate::engine) type RawContext = (Option<bool>, Option<bool>);

pub(in crate::engine) fn context_json((aa, bb): &RawContext) -> String {
    let part = |name: &str, value: Option<bool>| value.map(|value| format!("\"{name}\":{value}"));
    let parts: Vec<String> = [part("aa", *aa), part("bb", *bb)].into_iter().flatten().collect();
    format!("{{{}}}", parts.join(","))
}

pub(in crate::engine) fn qualifiers((caveat, expires): &RawQualifiers) -> Qualifiers {
    let caveat = caveat.as_ref().map(|(name, stored)| {
        let (name, _, _) = *name.get(&CAVEATS);
        let context_json = if name == "fails" { r#"{"n":0}"#.to_owned() } else { context_json(stored) };
        CaveatUse { name: name.to_owned(), context_json }
    });
    let expires_at = expires.map(|later| TimestampMs(NOW.0 + u64::from(later)));
    Qualifiers { caveat, expires_at }
}

/// What the reference gets for a tuple: `None` if it has expired.
pub(in crate::engine) fn holds((caveat, expires): &RawQualifiers, asked: &RawContext) -> Option<TupleVerdict> {
    if *expires == Some(false) {
        return None;
    }
    let Some((name, stored)) = caveat else { return Some(TupleVerdict::Yes) };
    let (_, parameters, _) = *name.get(&CAVEATS);
    let values = parameters.iter().map(|parameter| match *parameter {
        "aa" => (*parameter, stored.0.or(asked.0)),
        "bb" => (*parameter, stored.1.or(asked.1)),
        _ => (FAILED, None),
    });
    let values: Vec<(&str, Option<bool>)> = values.collect();
    if values.iter().any(|(_, value)| *value == Some(false)) {
        return Some(TupleVerdict::No);
    }
    let missing = values.iter().filter(|(_, value)| value.is_none()).map(|(name, _)| (*name).to_owned());
    let missing: BTreeSet<String> = missing.collect();
    Some(if missing.is_empty() { TupleVerdict::Yes } else { TupleVerdict::Open(missing) })
}

// Models, as in OpenFGA: tuples that they do not accept are ignored, on either side of an exclusion; a cycle through
// an exclusion denies instead of failing; and some relationships are sent with the query.

/// Each relationship as stored, as sent with the query, or both, where the stored one has other qualifiers.
fn overlaid(tuples: &BTreeMap<TupleKey, RawQualifiers>, from: &[u8]) -> Arc<dyn TupleReader> {
    let mut below = Vec::new();
    let mut above = Vec::new();
    for ((key, raw), backend) in tuples.iter().zip(from.iter().cycle()) {
        let tuple = Tuple { key: key.clone(), qualifiers: qualifiers(raw) };
        match backend % 3 {
            0 => below.push(tuple),
            1 => above.push(tuple),
            _ => {
                let expires_at = Some(TimestampMs(NOW.0 + u64::from(backend % 2)));
                below.push(Tuple { key: key.clone(), qualifiers: Qualifiers { caveat: None, expires_at } });
                above.push(tuple);
            }
        }
    }
    let below: Box<dyn TupleReader> = if from[0].is_multiple_of(2) {
        Box::new(memory_view(below))
    } else {
        Box::new(graph_view(RelationSet::all(), below))
    };
    Arc::new(OverlayReader::new(below, Revision::new(1), above))
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(64) })]

    #[test]
    fn a_model_decides_as_the_reference_does(
        case in raw_case(),
        traits in raw_traits(),
        from in prop::collection::vec(any::<u8>(), 1..24),
    ) {
        let mut schema = schema(&RawCase { with_usersets: false, ..case.clone() });
        (schema.invalid_tuples, schema.paradox) = (InvalidTuples::Ignored, ExclusionCycle::Denied);
        let tuples = tuples(&case, &schema);
        let asked = QueriedSchema::model(schema, &tuples, &traits);
        let view = overlaid(&tuples, &from);
        let compared = compare(&asked, &tuples, &*view, case.context);
        let compared = compared.and_then(|()| compare_lookups(&asked, &*view, &case.context));
        compared.map_err(|error| failed("overlay", &error, &asked, &tuples))?;
    }
}

// Tests that a graph with only the relations that some questions can depend on answers these like a complete one.

struct ScopedQueries<'a> {
    plan: &'a Plan,
    check_context: CheckContext,
}

impl ScopedQueries<'_> {
    /// Everything that can be looked up about `question` beginning with one object, in words.
    fn lookups(&self, view: &dyn TupleReader, question: &Question, object: &ObjectRef) -> String {
        let batch_context = BatchContext { now: NOW.into(), cancel_token: CancelToken::default(), until_seen: None };
        let permission = question.member.clone().expect("one is named");
        let asked = ResourceQuery {
            resource_type: question.definition.clone(),
            permission: permission.clone(),
            subject: SubjectRef::direct(object.clone()),
        };
        let bounds = LookupBudget::default;
        let mut text = String::new();
        match ResourceLookup::new(self.plan, asked, self.check_context.clone(), NOW, 0, bounds()) {
            Ok(mut lookup) => loop {
                let batch = lookup.next_batch(self.plan, view, &batch_context, usize::MAX);
                text += &format!("{batch:?}\n");
                if !matches!(batch, Ok(Some(_))) {
                    break;
                }
            },
            Err(error) => text += &format!("{error:?}\n"),
        }
        if object.object_type != question.definition {
            return text;
        }
        for subject_type in self.plan.schema().definitions.keys() {
            let asked = SubjectQuery {
                resource: object.clone(),
                permission: permission.clone(),
                subject_type: subject_type.clone(),
                subject_relation: None,
            };
            let Ok(mut lookup) = SubjectLookup::new(self.plan, asked, self.check_context.clone(), bounds()) else {
                continue;
            };
            loop {
                let batch = lookup.next_batch(self.plan, view, &batch_context);
                text += &format!("{batch:?}\n");
                if !matches!(batch, Ok(Some(_))) {
                    break;
                }
            }
        }
        text
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_relations_that_a_query_depends_on_suffice_to_answer_it(case in raw_case()) {
        let schema = schema(&case);
        let tuples = tuples(&case, &schema);
        compare_scoped(Arc::new(schema), &tuples, &case.context)?;
    }
}

pub(in crate::engine) fn compare_scoped(
    schema: Arc<Schema>,
    tuples: &BTreeMap<TupleKey, RawQualifiers>,
    given: &RawContext,
) -> Result<(), TestCaseError> {
    let all = || tuples.iter().map(|(key, raw)| Tuple { key: key.clone(), qualifiers: qualifiers(raw) });
    let plan = Plan::new(Arc::clone(&schema));
    let whole = in_graph(all());
    let budget = Budget::default();
    let universe: BTreeSet<ObjectRef> = OBJECTS.iter().map(|text| object(text)).collect();
    let asked = context(&context_json(given));
    let items = queries(&schema, &universe, &asked);
    let asking = ScopedQueries { plan: &plan, check_context: CheckContext::without_suspensions(NOW, asked) };
    for (definition, members) in schema.definitions.iter().map(|(name, definition)| (name, &definition.members)) {
        for member in members.keys() {
            let question = Question { definition: definition.clone(), member: Some(member.clone()) };
            let relations = stored_for(&schema, std::slice::from_ref(&question)).expect("the schema has it");
            let part = graph_view(RelationSet::Only(relations), all());
            for item in items.iter().filter(|item| question.covers(&item.resource.object_type, &item.permission)) {
                let ask = |view: &dyn TupleReader| {
                    let resource = &item.resource;
                    let permission = &item.permission;
                    check(&plan, view, resource, permission, &item.subject, &asking.check_context, &budget)
                };
                prop_assert_eq!(format!("{:?}", ask(&part)), format!("{:?}", ask(&*whole)), "{:?}", item);
            }
            for object in &universe {
                let views: [&dyn TupleReader; 2] = [&part, &*whole];
                let [own, expected] = views.map(|view| asking.lookups(view, &question, object));
                prop_assert_eq!(own, expected, "{} from {}", question, object);
            }
        }
    }
    Ok(())
}
