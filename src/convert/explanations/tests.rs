//! Explanations of the engine, in all forms, for keys with and without a binding, from a node and through an edge.

use std::time::Duration;

use proptest::bool::weighted;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost::Message as _;
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{
    CaveatResult, Condition, Derivation, ExplainedCall, ExplainedCaveat, ExplainedTuple, Explanation, Step, Verdict,
};
use quorate_core::model::{
    KeyBinding, ObjectRef, RelationName, Revision, SubjectRef, SuspensionStart, TimestampMs, TupleKey, TypeName, limits,
};
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::check_debug_trace::{PermissionType, Permissionship, Resolution};

use super::*;

const FORMS: [ExplanationForm; 3] = [ExplanationForm::Trace, ExplanationForm::Typed, ExplanationForm::Json];

/// The object and the relation of `type:id#relation`.
fn userset(text: &str) -> (ObjectRef, RelationName) {
    let (object, relation) = text.split_once('#').expect("a relation");
    let (object_type, id) = object.split_once(':').expect("an object");
    (ObjectRef::new(object_type, id).expect("valid"), RelationName::new(relation).expect("valid"))
}

fn derivation(query: &str, verdict: Verdict, steps: Vec<Step>) -> Derivation {
    let (resource, permission) = userset(query);
    let is_relation = permission.as_str() != "view";
    Derivation { resource, permission, is_relation, verdict, condition: None, shown_before: false, steps }
}

fn with_context(derivation: Derivation, json: &str) -> Derivation {
    let context = CaveatContext::from_json_text(json).expect("valid");
    let missing = if derivation.verdict == Verdict::Open { vec!["inside".into()] } else { Vec::new() };
    Derivation {
        condition: Some(Condition { name: "here".into(), expression: "inside".into(), context, missing }),
        ..derivation
    }
}

fn tuple(text: &str, result: Option<CaveatResult>) -> Option<ExplainedTuple> {
    let (resource, subject) = text.split_once('@').expect("a subject");
    let (resource, relation) = userset(resource);
    let (subject, subject_relation) = subject.split_once('#').unwrap_or((subject, ""));
    let (subject_type, id) = subject.split_once(':').expect("an object");
    let subject = SubjectRef::new(subject_type, id, subject_relation).expect("valid");
    let context = CaveatContext::from_json_text(r#"{"stored":"secret"}"#).expect("valid");
    Some(ExplainedTuple {
        key: TupleKey { resource, relation, subject },
        written_at: Revision::new(17),
        expires_at: Some(TimestampMs(2500)),
        expired: false,
        caveat: result.map(|result| ExplainedCaveat {
            name: "here".into(),
            expression: "inside".into(),
            context,
            result,
        }),
        verdict: Verdict::True,
    })
}

fn step(tuple: Option<ExplainedTuple>, derivation: Option<Derivation>) -> Step {
    Step { exclusions: 0, tuple, derivation, call: None }
}

fn call(text: &str, value: &str, exclusions: u32) -> Step {
    let result = Some(CaveatResult::False);
    let call = ExplainedCall { call: text.into(), values: vec![value.into()], result, verdict: Verdict::False };
    Step { exclusions, tuple: None, derivation: None, call: Some(call) }
}

fn whole(root: Derivation) -> Explanation {
    Explanation { root, truncated: false, suspended: None }
}

fn bound_to(types: &[&str]) -> KeyBinding {
    let types = types.iter().map(|name| TypeName::new(name).expect("valid")).collect();
    KeyBinding::new("the key docs", "read", Some(types), None)
}

/// What a node answers.
fn served(explanation: &Explanation, binding: &KeyBinding, form: ExplanationForm) -> wire::DebugInformation {
    let subject = SubjectRef::new("user", "b", "").expect("valid");
    let message = from_explanation(explanation, &subject, Duration::from_millis(1500));
    ExplanationRecipient { binding, form }.debug_information(message, "definition user {}".to_owned())
}

fn below(trace: &wire::CheckDebugTrace) -> &[wire::CheckDebugTrace] {
    match trace.resolution.as_ref().expect("given") {
        Resolution::SubProblems(problems) => &problems.traces,
        Resolution::WasCachedResult(_) => &[],
    }
}

/// The sources of all steps, in the order of the tree.
fn sources(trace: &wire::CheckDebugTrace) -> Vec<String> {
    std::iter::once(trace.source.clone()).chain(below(trace).iter().flat_map(sources)).collect()
}

/// The sources that a key with this binding gets. Asserts that no form has the word `secret`, and that an edge
/// answers as a node does.
fn redacted_sources(root: Derivation, binding: &KeyBinding) -> Vec<String> {
    let explanation = whole(root);
    let unbound = KeyBinding::unlimited();
    let has_secret = |debug: &wire::DebugInformation| {
        let decoded = typed_explanation(debug).map(|explanation| explanation.encode_to_vec()).unwrap_or_default();
        [debug.encode_to_vec(), decoded].concat().windows(6).any(|part| part == b"secret")
    };
    for form in FORMS {
        let from_node = served(&explanation, binding, form);
        assert!(has_secret(&served(&explanation, &unbound, form)) && !has_secret(&from_node), "{from_node:?}");
        let client = ExplanationRecipient { binding, form };
        for edge_key in [&unbound, binding] {
            assert_eq!(client.relay(served(&explanation, edge_key, client.upstream_form())), from_node);
        }
    }
    sources(&served(&explanation, binding, ExplanationForm::Trace).check.expect("given"))
}

#[test]
fn a_trace_names_its_relationships_and_when_they_were_written() {
    let leaf = step(tuple("document:a#viewer@user:b", Some(CaveatResult::Missing(vec!["inside".into()]))), None);
    let friends = derivation("user:c#friend", Verdict::False, Vec::new());
    let led = step(tuple("document:a#viewer@user:c#friend", None), Some(friends));
    let viewer = with_context(derivation("document:a#viewer", Verdict::Open, vec![leaf, led]), r#"{"n":1}"#);
    let banned = Step { exclusions: 1, ..step(None, Some(derivation("document:a#banned", Verdict::True, Vec::new()))) };
    let root = derivation("document:a#view", Verdict::False, vec![step(None, Some(viewer)), banned]);
    let information =
        served(&Explanation { truncated: true, ..whole(root) }, &KeyBinding::unlimited(), ExplanationForm::Trace);
    assert_eq!((information.schema_used.as_str(), typed_explanation(&information)), ("definition user {}", None));
    let root = information.check.expect("given");
    assert_eq!((root.result(), root.permission_type()), (Permissionship::NoPermission, PermissionType::Permission));
    assert_eq!(root.duration, Some(prost_types::Duration { seconds: 1, nanos: 500_000_000 }));
    let expected = [
        "quorate:omitted, since the whole trace is too large",
        "quorate:document:a#viewer@user:b at 17 (here: needs inside)",
        "quorate:document:a#viewer@user:c#friend at 17",
        "quorate:excludes",
    ];
    assert_eq!(sources(&root), expected);
    let [viewer, banned] = below(&root) else { panic!("two steps") };
    assert_eq!(viewer.result(), Permissionship::ConditionalPermission);
    assert_eq!(viewer.permission_type(), PermissionType::Relation);
    assert_eq!(viewer.optional_expires_at.as_ref().map(|at| at.seconds), Some(2));
    let info = viewer.caveat_evaluation_info.as_ref().expect("hangs on one");
    assert_eq!(info.result(), wire::caveat_eval_info::Result::MissingSomeContext);
    assert_eq!(info.partial_caveat_info.as_ref().expect("missing").missing_required_context, ["inside"]);
    assert!(info.context.as_ref().expect("given").fields.contains_key("n"));
    assert_eq!(below(viewer)[0].resolution, Some(Resolution::WasCachedResult(false)));
    assert_eq!([&root, viewer, banned].map(|trace| trace.trace_operation_id.as_str()), ["1", "2", "4"]);
}

#[test]
fn suspensions_calls_and_repetitions_have_their_notes() {
    let steps = vec![call("same(name)", "name is \"a; b\"", 1), call("late()", "now is 3", 2)];
    let root = Derivation { shown_before: true, ..derivation("document:a#view", Verdict::False, steps) };
    let suspended = Some(SuspensionStart { index: Revision::new(9), time: TimestampMs(61_500) });
    let trace =
        served(&Explanation { suspended, ..whole(root) }, &KeyBinding::unlimited(), ExplanationForm::Trace).check;
    let expected = "quorate:user:b is suspended since 1970-01-01T00:01:01Z (index 9); \
                    unless same(name): false (name is \"a;\\u0020b\"); late(): false (now is 3); shown before";
    assert_eq!(trace.expect("given").source, expected);
}

#[test]
fn the_deepest_proof_can_be_decoded_whatever_its_context_holds() {
    for levels in 0..12 {
        let json = format!(r#"{{"here":1,"deep":{}1{}}}"#, r#"{"a":"#.repeat(levels), "}".repeat(levels));
        let mut root = with_context(derivation("document:a#viewer", Verdict::True, Vec::new()), &json);
        for _ in 1..limits::EXPLAIN_LEVELS {
            root = derivation("document:a#view", Verdict::True, vec![step(None, Some(root))]);
        }
        let explanation = whole(root);
        assert!(typed_explanation(&served(&explanation, &KeyBinding::unlimited(), ExplanationForm::Typed)).is_some());
        assert!(served(&explanation, &KeyBinding::unlimited(), ExplanationForm::Json).check.is_some(), "{levels}");
        let debug_trace = Some(served(&explanation, &KeyBinding::unlimited(), ExplanationForm::Trace));
        let item = wire::CheckBulkPermissionsResponseItem { debug_trace, ..Default::default() };
        let response = wire::check_bulk_permissions_pair::Response::Item(item);
        let pair = wire::CheckBulkPermissionsPair { response: Some(response), ..Default::default() };
        let answer = wire::CheckBulkPermissionsResponse { pairs: vec![pair], ..Default::default() };
        let decoded = wire::CheckBulkPermissionsResponse::decode(answer.encode_to_vec().as_slice());
        assert_eq!(decoded.as_ref(), Ok(&answer), "{levels}");
    }
}

#[test]
fn attributes_of_the_subject_are_not_shown() {
    let steps = vec![
        step(tuple("user:ann#level@string:secret", None), None),
        step(tuple("record:r#level@int:3", Some(CaveatResult::True)), None),
        call("same(subject.level, level)", "subject.level is secret, level is 3", 0),
    ];
    let expected =
        "quorate:not shown to this key; record:r#level@int:3 at 17 (here: true); same(subject.level, level): false";
    assert_eq!(
        redacted_sources(derivation("record:r#view", Verdict::False, steps), &bound_to(&["record"])),
        [expected]
    );
}

#[test]
fn nothing_of_another_type_is_left() {
    let conditional = |query, steps| with_context(derivation(query, Verdict::True, steps), r#"{"limit":"secret"}"#);
    let back = derivation("document:secret#viewer", Verdict::True, Vec::new());
    let members = vec![
        step(tuple("group:eng#member@user:secret", None), None),
        step(tuple("group:eng#member@document:secret#viewer", None), Some(back)),
    ];
    let group = step(tuple("document:a#banned@group:eng#member", None), Some(conditional("group:eng#member", members)));
    let banned = conditional("document:a#banned", vec![Step { exclusions: 1, ..group }]);
    // The second mention has no steps, but repeats the condition, with the values of the group's relationships.
    let again = Derivation { shown_before: true, ..conditional("document:a#banned", Vec::new()) };
    let above_again = conditional("document:a#blocked", vec![step(None, Some(again))]);
    let root = conditional("document:a#view", vec![step(None, Some(banned)), step(None, Some(above_again))]);
    let group_notes = "quorate:document:a#banned@group:eng#member at 17; excludes; not shown to this key";
    let expected = ["quorate:", "quorate:", group_notes, "quorate:", "quorate:shown before"];
    assert_eq!(redacted_sources(root, &bound_to(&["document"])), expected);
}

#[test]
fn an_edge_passes_no_unredacted_trace_to_a_bound_key() {
    let viewer =
        derivation("document:a#viewer", Verdict::True, vec![step(tuple("document:a#viewer@user:b", None), None)]);
    let root = with_context(derivation("document:a#view", Verdict::True, vec![step(None, Some(viewer))]), r#"{"n":1}"#);
    let unbound = KeyBinding::unlimited();
    let trace = served(&whole(root), &unbound, ExplanationForm::Trace);
    for form in FORMS {
        assert_eq!(ExplanationRecipient { binding: &unbound, form }.relay(trace.clone()), trace);
        let relayed = ExplanationRecipient { binding: &bound_to(&["document"]), form }.relay(trace.clone());
        assert_eq!(relayed.check, None);
    }
}

#[test]
fn a_form_is_read_as_it_was_asked_for() {
    for form in FORMS {
        assert_eq!(ExplanationForm::from_metadata(form.request(wire::ReadSchemaRequest {}).metadata()), form);
    }
}

/// The shape of a derivation: which of its objects a key for documents may read.
#[derive(Debug, Clone)]
struct Shape {
    is_foreign: bool,
    has_condition: bool,
    steps: Vec<StepShape>,
}

#[derive(Debug, Clone)]
enum StepShape {
    Relationship { is_foreign: bool, below: Option<Shape> },
    Call,
}

fn shapes() -> impl Strategy<Value = Shape> {
    let shape = |(is_foreign, has_condition, steps)| Shape { is_foreign, has_condition, steps };
    let leaf = (weighted(0.3), any::<bool>(), Just(Vec::new())).prop_map(shape);
    leaf.prop_recursive(5, 40, 3, move |below| {
        let relationship = (weighted(0.2), prop::option::weighted(0.8, below))
            .prop_map(|(is_foreign, below)| StepShape::Relationship { is_foreign, below });
        let step = prop_oneof![6 => relationship, 1 => Just(StepShape::Call)];
        (weighted(0.2), any::<bool>(), prop::collection::vec(step, 0..4)).prop_map(shape)
    })
}

/// Makes a derivation of a shape, in which all that the key may not read has the word `secret`.
#[derive(Default)]
struct Marker {
    /// The relationships that the key may read.
    readable: Vec<String>,
}

impl Marker {
    /// The derivation, and whether its condition may repeat a value that the key may not read.
    fn derivation(&mut self, shape: &Shape, is_hidden: bool) -> (Derivation, bool) {
        let hides_steps = is_hidden || shape.is_foreign;
        let mut repeats_secret = hides_steps || (shape.steps.is_empty() && shape.has_condition);
        let mut steps = Vec::new();
        for step_shape in &shape.steps {
            let StepShape::Relationship { is_foreign, below } = step_shape else {
                repeats_secret = true;
                steps.push(call("same(subject.level)", "subject.level is secret", 0));
                continue;
            };
            let text = match (*is_foreign, hides_steps) {
                (true, _) => "group:secret#member@user:b".to_owned(),
                (false, true) => "document:secret#viewer@user:b".to_owned(),
                (false, false) => {
                    let text = format!("document:d{}#viewer@user:b", self.readable.len());
                    self.readable.push(text.clone());
                    text
                }
            };
            let below = below.as_ref().map(|below| self.derivation(below, hides_steps));
            repeats_secret |= *is_foreign || below.as_ref().is_some_and(|(_, repeats)| *repeats);
            steps.push(step(tuple(&text, None), below.map(|(derivation, _)| derivation)));
        }
        let object_type = if shape.is_foreign { "group" } else { "document" };
        let made =
            derivation(&format!("{object_type}:{}#view", if is_hidden { "secret" } else { "a" }), Verdict::True, steps);
        let context = if repeats_secret { r#"{"limit":"secret"}"# } else { r#"{"limit":1}"# };
        (if shape.has_condition { with_context(made, context) } else { made }, repeats_secret)
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn a_bound_key_gets_all_of_its_own_relationships_and_nothing_else(shape in shapes()) {
        let mut marker = Marker::default();
        let (below, _) = marker.derivation(&shape, false);
        // `redacted_sources` demands that there is something to hide.
        let steps = vec![step(None, Some(below)), step(tuple("user:b#level@string:secret", None), None)];
        let shown = redacted_sources(derivation("document:a#view", Verdict::True, steps), &bound_to(&["document"])).join("\n");
        for relationship in &marker.readable {
            prop_assert!(shown.contains(relationship), "{relationship} is missing in {shown}");
        }
    }
}
