//! Compares the engine with the reference evaluator, as [`property`](super::property) does, for schemas with
//! attributes. *Calls* (operands that attributes decide) replace and join the leaves of the random permissions, so they
//! stand in every position. An object has no value, one, two, or the *mark* that stands for a value that could not be
//! read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{RngSeed, TestRunner};

use super::property::{
    OBJECTS, QueriedSchema, RawCase, RawContext, RawQualifiers, compare, compare_lookups, compare_scoped, failed,
    raw_case, raw_traits, schema, tuples, views,
};
use crate::engine::reference_evaluator::{FAILED, TupleVerdict};
use crate::engine::testbed::{minus, tuple};
use crate::model::{ObjectRef, SubjectRef, TupleKey};
use crate::mutant::Mutant;
use crate::schema::{Argument, AttributeHolder, AttributeRef, Call, Member, Rewrite, Schema, spicedb};

/// Groups lack `open`, so some subjects cannot have it. The defaults are those of [`default`].
const DECLARATIONS: &str = "
    use attributes
    caveat at_least(have int, need int) { have >= need }
    caveat same(left int, right int) { left == right }
    caveat is_one(number int) { number == 1 }
    caveat alike(left bool, right bool) { left == right }
    caveat holds(numbers list<int>, number int) { number in numbers }
    caveat holds_one(numbers list<int>) { 1 in numbers }
    caveat lacks(numbers list<int>, number int) { !(number in numbers) }
    caveat is_short(numbers list<int>) { size(numbers) < 2 }
    caveat is_low(number int) { number in [0, 1] }
    caveat unless(flag bool, number int) { flag || number > 0 }
    caveat inverts(number int) { 1 / number == 1 }
    definition user {
        attribute level: int; attribute flag: bool; attribute tags: set<int>; attribute open: bool
        attribute rank: int = 1; attribute shown: bool = true; attribute labels: set<int> = []
    }
    definition group {
        attribute level: int; attribute flag: bool; attribute tags: set<int>
        attribute rank: int = 2; attribute shown: bool; attribute labels: set<int> = [1, 0]
    }
    definition folder {
        attribute level: int; attribute flag: bool; attribute tags: set<int>; attribute open: bool
        attribute rank: int = 0; attribute shown: bool = true; attribute labels: set<int> = [1]
        permission calls = flag + subject.flag + subject.open + at_least(subject.level, level) + at_least(level, 1) +
            at_least(subject.level, 1) + same(subject.level, level) + same(level, subject.level) + same(2, level) +
            same(subject.level, 0) + same(level, level) + is_one(level) + is_one(subject.level) + is_one(1) +
            alike(flag, subject.open) + alike(flag, false) + alike(subject.flag, false) + alike(flag, context.aa) +
            alike(context.bb, subject.flag) + holds(tags, subject.level) + holds(subject.tags, level) +
            unless(context.aa, level) + unless(context.bb, subject.level) + unless(subject.flag, level) + inverts(level) +
            shown + subject.shown + alike(shown, false) + same(subject.rank, rank) + at_least(subject.rank, level) +
            is_one(rank) + is_one(subject.rank) + holds(labels, subject.rank) + holds(subject.labels, rank) +
            holds(subject.labels, level) + holds([0, 2], level) + holds_one(tags) + holds_one(labels) +
            holds_one(subject.labels) + is_low(level) + is_low(subject.rank) +
            lacks(tags, subject.rank) + lacks(subject.labels, rank) + is_short(tags) + is_short(subject.labels) +
            has(level) + has(rank) + has(labels) + has(flag) + has(subject.rank) + has(subject.tags) + has(subject.open)
    }";

/// Random choices, which repeat when they are used up.
type Choices<'a> = &'a mut dyn Iterator<Item = usize>;

fn choose(choices: Choices<'_>, among: usize) -> usize {
    choices.next().expect("they repeat") % among
}

fn with_calls(rewrite: &Rewrite, calls: &[&Rewrite], choices: Choices<'_>) -> Rewrite {
    let mut each = |operands: &[Rewrite]| operands.iter().map(|it| with_calls(it, calls, choices)).collect::<Vec<_>>();
    let inner = match rewrite {
        Rewrite::Union(operands) => Rewrite::Union(each(operands)),
        Rewrite::Intersection(operands) => Rewrite::Intersection(each(operands)),
        Rewrite::Exclusion(left, right) => minus(with_calls(left, calls, choices), with_calls(right, calls, choices)),
        leaf => leaf.clone(),
    };
    let call = calls[choose(choices, calls.len())].clone();
    match choose(choices, 14) {
        0 | 1 => call,
        2 => Rewrite::Union(vec![inner, call]),
        3 => Rewrite::Intersection(vec![inner, call]),
        4 => Rewrite::Intersection(vec![call, inner]),
        5 => minus(inner, call),
        6 => minus(call, inner),
        _ => inner,
    }
}

/// The case with attributes, calls and values.
pub(super) fn world(case: &RawCase, choices: &[usize]) -> (Schema, BTreeMap<TupleKey, RawQualifiers>) {
    let choices: Choices<'_> = &mut choices.iter().copied().cycle();
    let mut schema = schema(case);
    let mut tuples = tuples(case, &schema);
    let declared = spicedb::parse(DECLARATIONS).unwrap();
    let Some(Member::Permission(calls)) = declared.member("folder", "calls") else { panic!("it is declared") };
    let calls = calls.rewrite.leaves();
    for member in schema.definitions.values_mut().flat_map(|definition| definition.members.values_mut()) {
        if let Member::Permission(permission) = member {
            permission.rewrite = with_calls(&permission.rewrite, &calls, choices);
        }
    }
    for (name, definition) in &declared.definitions {
        let attributes = definition.members.clone().into_iter().filter(|(_, member)| member.attribute().is_some());
        schema.definitions.entry(name.clone()).or_insert_with(|| definition.clone()).members.extend(attributes);
    }
    schema.caveats.extend(declared.caveats.clone());
    schema.outline.uses_attributes = true;
    for object in OBJECTS {
        let (object_type, _) = object.split_once(':').unwrap();
        for name in ["level", "flag", "tags", "open", "rank", "shown", "labels"] {
            let Some(of) = schema.attribute(object_type, name) else { continue };
            let values = if of.value.name() == "bool" { &["true", "true", "false"] } else { &["0", "1", "2"] };
            for _ in 0..[0, 0, 1, 1, 1, 1, 1, 2][choose(choices, 8)] + usize::from(of.is_set) * choose(choices, 2) {
                let value = if choose(choices, 10) == 0 { "=unknown" } else { values[choose(choices, 3)] };
                tuples.insert(tuple(&format!("{object}#{name}@{}:{value}", of.value)), (None, None));
            }
        }
    }
    (schema, tuples)
}

/// What [`DECLARATIONS`] gives an attribute where nothing is stored. A userset has no type here.
fn default(holder: Option<&str>, name: &str) -> Option<Vec<i64>> {
    match (holder, name) {
        (Some("user"), "labels") => Some(Vec::new()),
        (Some("group"), "labels") => Some(vec![0, 1]),
        (Some("group"), "rank") => Some(vec![2]),
        (Some("user"), "rank" | "shown") | (Some("folder"), "shown" | "labels") => Some(vec![1]),
        (Some("folder"), "rank") | (_, "flag" | "open" | "shown") => Some(vec![0]),
        _ => None,
    }
}

/// An argument in the reference. Bools are 0 and 1.
enum Given {
    Numbers(Vec<i64>),
    Missing(String),
}

/// What a call gives, without the code that reads values or evaluates caveats; `None` if it is unknown.
pub(in crate::engine) fn reference_call(
    call: &Call,
    object: &ObjectRef,
    subject: &SubjectRef,
    tuples: &[(TupleKey, TupleVerdict)],
    context: &RawContext,
) -> Option<TupleVerdict> {
    let number = |text: &str| text.parse().unwrap_or(i64::from(text == "true"));
    let holder = |read: &AttributeRef| match read.holder {
        AttributeHolder::Object => Some(object),
        AttributeHolder::Subject => subject.relation.is_none().then_some(&subject.object),
    };
    let stored = |read: &AttributeRef| {
        let own = tuples.iter().filter(|(key, _)| Some(&key.resource) == holder(read) && key.relation == read.name);
        let ids: Vec<&str> = own.map(|(key, _)| key.subject.object.object_id.as_str()).collect();
        let is_usable =
            !ids.contains(&"=unknown") && (ids.len() < 2 || ["tags", "labels"].contains(&read.name.as_str()));
        is_usable.then(|| ids.into_iter().map(number).collect::<Vec<i64>>())
    };
    let given = |argument: &Argument| match argument {
        Argument::Constant(json) => {
            let all = json.as_array().map_or(std::slice::from_ref(json), Vec::as_slice);
            Some(Given::Numbers(all.iter().map(|one| number(&one.to_string())).collect()))
        }
        Argument::Context(name) => Some(match if name == "aa" { context.0 } else { context.1 } {
            Some(flag) => Given::Numbers(vec![flag.into()]),
            None => Given::Missing(name.clone()),
        }),
        Argument::Attribute(read) => {
            let values = Some(stored(read)?).filter(|values| !values.is_empty());
            values
                .or_else(|| default(holder(read).map(|it| it.object_type.as_str()), read.name.as_str()))
                .map(Given::Numbers)
        }
    };
    let (name, arguments): (&str, Vec<Given>) = match call {
        Call::Flag(flag) => ("is_one", vec![given(&Argument::Attribute(flag.clone()))?]),
        Call::Has(read) => ("is_one", vec![Given::Numbers(vec![i64::from(!stored(read)?.is_empty())])]),
        Call::Caveat { name, arguments } => {
            (name.as_str(), arguments.iter().map(|(_, argument)| given(argument)).collect::<Option<_>>()?)
        }
    };
    let open = |name: &str| Some(TupleVerdict::Open(BTreeSet::from([name.to_owned()])));
    let holds = match (name, &arguments[..]) {
        ("unless", [_, Given::Numbers(number)]) if number[0] > 0 => true,
        (_, [Given::Missing(name), _] | [_, Given::Missing(name)]) => return open(name),
        ("inverts", [Given::Numbers(number)]) if number[0] == 0 => return open(FAILED),
        ("is_one" | "inverts", [Given::Numbers(number)]) | ("unless", [Given::Numbers(number), _]) => number[0] == 1,
        ("at_least", [Given::Numbers(have), Given::Numbers(need)]) => have[0] >= need[0],
        ("same" | "alike", [Given::Numbers(left), Given::Numbers(right)]) => left == right,
        ("holds", [Given::Numbers(list), Given::Numbers(number)]) => list.contains(&number[0]),
        ("lacks", [Given::Numbers(list), Given::Numbers(number)]) => !list.contains(&number[0]),
        ("is_short", [Given::Numbers(list)]) => list.len() < 2,
        ("holds_one", [Given::Numbers(list)]) => list.contains(&1),
        ("is_low", [Given::Numbers(number)]) => number[0] < 2,
        _ => panic!("{call} is not declared"),
    };
    Some(if holds { TupleVerdict::Yes } else { TupleVerdict::No })
}

pub(super) fn choices() -> impl Strategy<Value = Vec<usize>> {
    prop::collection::vec(0..7_000_usize, 61..200)
}

/// Few cases, since each asks everything. `PROPTEST_CASES` and `PROPTEST_RNG_SEED` ask for others.
pub(super) fn config(cases: u32) -> ProptestConfig {
    let given = ProptestConfig { failure_persistence: None, ..ProptestConfig::default() };
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { given.cases } else { cases };
    let rng_seed = if given.rng_seed == RngSeed::Random { RngSeed::Fixed(1) } else { given.rng_seed };
    ProptestConfig { cases, rng_seed, ..given }
}

#[test]
fn the_reference_catches_a_default_for_an_unusable_value() {
    let mut runner = TestRunner::deterministic();
    let is_caught = (0..200).any(|_| {
        let (case, choices) = (raw_case(), choices()).new_tree(&mut runner).expect("a case").current();
        let (schema, tuples) = world(&case, &choices);
        let (asked, [(_, view), _]) = (QueriedSchema::in_force(schema), views(&tuples));
        let agrees = || compare(&asked, &tuples, &*view, case.context).is_ok();
        !Mutant::DefaultForUnknown.during(agrees) && agrees()
    });
    assert!(is_caught);
}

proptest! {
    #![proptest_config(config(24))]

    #[test]
    fn the_engine_agrees_with_the_reference(case in raw_case(), choices in choices()) {
        let (schema, tuples) = world(&case, &choices);
        let asked = QueriedSchema::in_force(schema);
        let (backend, view) = &views(&tuples)[choices[0] % 2];
        compare(&asked, &tuples, &**view, case.context).map_err(|error| failed(backend, &error, &asked, &tuples))?;
    }

    #[test]
    fn the_lookups_agree_with_the_checks(case in raw_case(), choices in choices()) {
        let (schema, tuples) = world(&case, &choices);
        let asked = QueriedSchema::in_force(schema);
        for (backend, view) in views(&tuples) {
            compare_lookups(&asked, &*view, &case.context).map_err(|error| failed(backend, &error, &asked, &tuples))?;
        }
    }

    #[test]
    fn queries_agree_under_an_inactive_version(case in raw_case(), choices in choices(), traits in raw_traits()) {
        let (schema, tuples) = world(&case, &choices);
        let asked = QueriedSchema::beside(schema, &tuples, &traits);
        let [(backend, view), _] = views(&tuples);
        let compared = compare(&asked, &tuples, &*view, case.context);
        let compared = compared.and_then(|()| compare_lookups(&asked, &*view, &case.context));
        compared.map_err(|error| failed(backend, &error, &asked, &tuples))?;
    }

    #[test]
    fn the_relations_of_an_edge_are_enough(case in raw_case(), choices in choices()) {
        let (schema, tuples) = world(&case, &choices);
        compare_scoped(Arc::new(schema), &tuples, &case.context)?;
    }
}
