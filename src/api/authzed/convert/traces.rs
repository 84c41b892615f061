//! Explanations as traces, in which SpiceDB describes how a check was resolved.
//!
//! A trace has no field for relationships. They are in `source`, each with the log index at which it was written.

use prost_types::value::Kind;
use prost_types::{Duration, Struct, Value};
use quorate_convert::{from_context, from_object, from_subject, from_timestamp};
use quorate_core::model::SubjectRef;
use quorate_service::{CaveatResult, Condition, Explained, Proof, Step, TupleProof, Verdict};
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::check_debug_trace::{PermissionType, Permissionship, Resolution, SubProblems};

/// The beginning of every source: clients show the part before the first colon as the origin of a trace.
const ORIGIN: &str = "quorate:";
const NOTE_DIVIDER: &str = "; ";

/// Converts the explanation of a check.
pub(super) fn to_debug_information(explained: Explained) -> wire::DebugInformation {
    let mut numbers = 0;
    let suspended =
        explained.explanation.suspended.map(|start| format!("{} is suspended since {start}", explained.subject));
    let mut check =
        to_trace(&explained.explanation.root, &explained.subject, suspended.into_iter().collect(), &mut numbers);
    check.duration = Some(Duration {
        seconds: i64::try_from(explained.took.as_secs()).unwrap_or(i64::MAX),
        nanos: i32::try_from(explained.took.subsec_nanos()).expect("below a thousand million"),
    });
    if explained.explanation.truncated {
        let divider = if check.source == ORIGIN { "" } else { NOTE_DIVIDER };
        check.source.push_str(divider);
        check.source.push_str("omitted, since the whole trace is too large");
    }
    wire::DebugInformation { check: Some(check), schema_used: explained.schema.to_string() }
}

/// Converts a proof. `led` has the relationships that led to it.
fn to_trace(proof: &Proof, subject: &SubjectRef, led: Vec<String>, numbers: &mut u32) -> wire::CheckDebugTrace {
    *numbers += 1;
    let number = *numbers;
    let mut traces = Vec::new();
    let mut notes = led;
    let mut expires_at = None;
    for step in &proof.steps {
        match step {
            Step { tuple, proof: Some(below), excluded, .. } => {
                let mut led: Vec<String> = tuple.iter().map(to_note).collect();
                if *excluded {
                    led.push("excludes".to_owned());
                }
                traces.push(to_trace(below, subject, led, numbers));
            }
            Step { tuple: Some(tuple), proof: None, .. } => {
                notes.push(to_note(tuple));
                expires_at = expires_at.max(tuple.expires_at);
            }
            Step { tuple: None, proof: None, call, excluded } => {
                let place = if *excluded { "unless " } else { "" };
                // A value may contain the divider.
                notes.extend(call.iter().map(|call| format!("{place}{call}").replace(NOTE_DIVIDER, ";\\u0020")));
            }
        }
    }
    if proof.shown_before {
        notes.push("shown before".to_owned());
    }
    let resolution = if traces.is_empty() {
        Resolution::WasCachedResult(false)
    } else {
        Resolution::SubProblems(SubProblems { traces })
    };
    wire::CheckDebugTrace {
        resource: Some(from_object(&proof.resource)),
        permission: proof.permission.to_string(),
        permission_type: if proof.is_relation { PermissionType::Relation } else { PermissionType::Permission }.into(),
        subject: Some(from_subject(subject)),
        result: to_result(proof).into(),
        // Clients read this field whenever the result is conditional.
        caveat_evaluation_info: proof.condition.as_ref().map(|it| to_caveat_info(it, proof.verdict)),
        duration: None,
        optional_expires_at: expires_at.map(from_timestamp),
        trace_operation_id: number.to_string(),
        source: format!("{ORIGIN}{}", notes.join(NOTE_DIVIDER)),
        resolution: Some(resolution),
    }
}

/// As in SpiceDB: if caveats were involved, the result is conditional, and the caveats' result is in another field.
fn to_result(proof: &Proof) -> Permissionship {
    match (&proof.condition, proof.verdict) {
        (Some(_), _) => Permissionship::ConditionalPermission,
        (None, Verdict::Open) => Permissionship::Unspecified,
        (None, Verdict::True) => Permissionship::HasPermission,
        (None, Verdict::False) => Permissionship::NoPermission,
    }
}

fn to_caveat_info(condition: &Condition, verdict: Verdict) -> wire::CaveatEvalInfo {
    use wire::caveat_eval_info::Result;
    let result = match verdict {
        Verdict::True => Result::True,
        Verdict::False => Result::False,
        Verdict::Open => Result::MissingSomeContext,
    };
    let missing_required_context = condition.missing.clone();
    wire::CaveatEvalInfo {
        expression: condition.expression.clone(),
        result: result.into(),
        context: Some(shallow(from_context(&condition.context))),
        partial_caveat_info: (verdict == Verdict::Open).then_some(wire::PartialCaveatInfo { missing_required_context }),
        caveat_name: condition.name.clone(),
    }
}

/// Removes values nested so deeply that clients could not decode the deepest trace with them.
fn shallow(mut context: Struct) -> Struct {
    const DEEPEST: usize = 4;
    context.fields.retain(|_, value| nesting(value) <= DEEPEST);
    context
}

fn nesting(value: &Value) -> usize {
    match &value.kind {
        Some(Kind::StructValue(object)) => 1 + object.fields.values().map(nesting).max().unwrap_or_default(),
        Some(Kind::ListValue(list)) => 1 + list.values.iter().map(nesting).max().unwrap_or_default(),
        Some(Kind::NullValue(_) | Kind::NumberValue(_) | Kind::StringValue(_) | Kind::BoolValue(_)) | None => 0,
    }
}

/// Describes a relationship: `document:a#viewer@user:b at 17`, with remarks.
fn to_note(tuple: &TupleProof) -> String {
    let mut note = format!("{} at {}", tuple.key, tuple.written_at);
    if tuple.expired {
        note.push_str(" (expired)");
    }
    match tuple.caveat.as_ref().map(|caveat| (&caveat.name, &caveat.result)) {
        None => {}
        Some((name, CaveatResult::True)) => note.push_str(&format!(" ({name}: true)")),
        Some((name, CaveatResult::False)) => note.push_str(&format!(" ({name}: false)")),
        Some((name, CaveatResult::Missing(names))) => note.push_str(&format!(" ({name}: needs {})", names.join(", "))),
        Some((name, CaveatResult::Failed(_))) => note.push_str(&format!(" ({name}: failed)")),
    }
    note
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use prost::Message as _;
    use quorate_core::caveat::CaveatContext;
    use quorate_core::model::limits;
    use quorate_core::model::{ObjectRef, RelationName, Revision, SubjectRef, TimestampMs, TupleKey};
    use quorate_service::{CaveatProof, Explanation};

    use super::*;

    fn proof(id: &str, permission: &str, verdict: Verdict, steps: Vec<Step>) -> Proof {
        Proof {
            resource: ObjectRef::new("document", id).expect("valid"),
            permission: RelationName::new(permission).expect("valid"),
            is_relation: permission == "viewer",
            verdict,
            condition: None,
            shown_before: false,
            steps,
        }
    }

    fn tuple(subject: &str, relation: &str, caveat: Option<CaveatResult>) -> TupleProof {
        TupleProof {
            key: TupleKey {
                resource: ObjectRef::new("document", "a").expect("valid"),
                relation: RelationName::new("viewer").expect("valid"),
                subject: SubjectRef::new("user", subject, relation).expect("valid"),
            },
            written_at: Revision::new(17),
            expires_at: Some(TimestampMs(2500)),
            expired: false,
            caveat: caveat.map(|result| CaveatProof {
                name: "here".into(),
                expression: "inside".into(),
                context: CaveatContext::new(),
                result,
            }),
            verdict: Verdict::True,
        }
    }

    #[test]
    fn the_deepest_trace_can_be_decoded_whatever_its_context_holds() {
        for levels in 0..12 {
            let json = format!(r#"{{"here":1,"deep":{}1{}}}"#, r#"{"a":"#.repeat(levels), "}".repeat(levels));
            let condition = Condition {
                name: "here".into(),
                expression: "inside".into(),
                context: CaveatContext::from_json_text(&json).expect("valid"),
                missing: Vec::new(),
            };
            let mut root = proof("a", "viewer", Verdict::True, Vec::new());
            root.condition = Some(condition);
            for _ in 1..limits::EXPLAIN_LEVELS {
                root = proof(
                    "a",
                    "view",
                    Verdict::True,
                    vec![Step { excluded: false, tuple: None, proof: Some(root), call: None }],
                );
            }
            let explained = Explained {
                subject: SubjectRef::new("user", "b", "").expect("valid"),
                explanation: Explanation { root, truncated: false, suspended: None },
                took: std::time::Duration::ZERO,
                schema: Arc::from(""),
            };
            let item = wire::CheckBulkPermissionsResponseItem {
                debug_trace: Some(to_debug_information(explained)),
                ..Default::default()
            };
            let response = wire::check_bulk_permissions_pair::Response::Item(item);
            let pair = wire::CheckBulkPermissionsPair { response: Some(response), ..Default::default() };
            let answer = wire::CheckBulkPermissionsResponse { pairs: vec![pair], ..Default::default() };
            let decoded = wire::CheckBulkPermissionsResponse::decode(answer.encode_to_vec().as_slice());
            assert_eq!(decoded.as_ref(), Ok(&answer), "{levels}");
        }
    }

    #[test]
    fn a_trace_says_what_it_rests_on_and_when_that_was_written() {
        let step = |tuple, proof| Step { excluded: false, tuple, proof, call: None };
        let leaf = step(Some(tuple("b", "", Some(CaveatResult::Missing(vec!["inside".into()])))), None);
        let friends = proof("f", "viewer", Verdict::False, Vec::new());
        let led = step(Some(tuple("c", "friend", None)), Some(friends));
        let mut viewer = proof("a", "viewer", Verdict::Open, vec![leaf, led]);
        viewer.condition = Some(Condition {
            name: "here".into(),
            expression: "inside".into(),
            context: CaveatContext::from_json_text(r#"{"n":1}"#).expect("valid"),
            missing: vec!["inside".into()],
        });
        let banned = proof("a", "banned", Verdict::True, Vec::new());
        let steps =
            vec![step(None, Some(viewer)), Step { excluded: true, tuple: None, proof: Some(banned), call: None }];
        let explained = Explained {
            subject: SubjectRef::new("user", "b", "").expect("valid"),
            explanation: Explanation {
                root: proof("a", "view", Verdict::False, steps),
                truncated: true,
                suspended: None,
            },
            took: std::time::Duration::from_millis(1500),
            schema: Arc::from("definition user {}"),
        };
        let information = to_debug_information(explained);
        assert_eq!(information.schema_used, "definition user {}");
        let root = information.check.expect("given");
        assert_eq!((root.result(), root.permission_type()), (Permissionship::NoPermission, PermissionType::Permission));
        assert_eq!(root.duration, Some(Duration { seconds: 1, nanos: 500_000_000 }));
        assert!(root.source.starts_with("quorate:omitted"), "{}", root.source);
        let Some(Resolution::SubProblems(problems)) = root.resolution else { panic!("has steps") };
        let [viewer, banned] = problems.traces.as_slice() else { panic!("two steps") };
        assert_eq!(viewer.source, "quorate:document:a#viewer@user:b at 17 (here: needs inside)");
        assert_eq!(viewer.result(), Permissionship::ConditionalPermission);
        assert_eq!(viewer.permission_type(), PermissionType::Relation);
        assert_eq!(viewer.optional_expires_at.as_ref().map(|at| at.seconds), Some(2));
        let info = viewer.caveat_evaluation_info.as_ref().expect("hangs on one");
        assert_eq!(info.result(), wire::caveat_eval_info::Result::MissingSomeContext);
        assert_eq!(info.partial_caveat_info.as_ref().expect("missing").missing_required_context, ["inside"]);
        assert!(info.context.as_ref().expect("given").fields.contains_key("n"));
        let Some(Resolution::SubProblems(problems)) = &viewer.resolution else { panic!("has a step") };
        assert_eq!(problems.traces[0].source, "quorate:document:a#viewer@user:c#friend at 17");
        assert_eq!(problems.traces[0].resolution, Some(Resolution::WasCachedResult(false)));
        assert_eq!(banned.source, "quorate:excludes");
        assert_ne!(viewer.trace_operation_id, banned.trace_operation_id);
    }
}
