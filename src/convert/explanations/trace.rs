//! Converts the explanation of a check to a debug trace, the message in which SpiceDB describes how a check was
//! resolved.
//!
//! A trace has no field for relationships. They are notes in `source`, each with the log index at which it was written.

use quorate_wire::authzed::v1::caveat_eval_info::Result as ConditionResult;
use quorate_wire::authzed::v1::check_debug_trace::{PermissionType, Permissionship, Resolution, SubProblems};
use quorate_wire::authzed::v1::{CaveatEvalInfo, CheckDebugTrace, PartialCaveatInfo, SubjectReference};
use quorate_wire::quorate::v1::{Explanation, Proof, ProofCondition, Verdict};

use super::notes::{ExplanationOutline, NOTE_DIVIDER, Note};

/// The beginning of every source: clients show the part before the first colon as the origin of a trace.
const ORIGIN: &str = "quorate:";

/// The trace of an explanation; `None` if the message has no derivation.
pub(super) fn to_trace(explanation: &Explanation) -> Option<CheckDebugTrace> {
    let root = from_outline(&ExplanationOutline::from_explanation(explanation)?, explanation.subject.as_ref(), &mut 0);
    Some(CheckDebugTrace { duration: explanation.duration, ..root })
}

fn from_outline(
    outline: &ExplanationOutline<'_>,
    subject: Option<&SubjectReference>,
    last_id: &mut u32,
) -> CheckDebugTrace {
    *last_id += 1;
    let trace_operation_id = last_id.to_string();
    let proof = outline.proof;
    let traces: Vec<_> = outline.below.iter().map(|below| from_outline(below, subject, last_id)).collect();
    let resolution = if traces.is_empty() {
        Resolution::WasCachedResult(false)
    } else {
        Resolution::SubProblems(SubProblems { traces })
    };
    let leaves = proof.steps.iter().filter(|step| step.proof.is_none());
    let expirations = leaves.filter_map(|step| step.relationship.as_ref()?.relationship.as_ref()?.optional_expires_at);
    CheckDebugTrace {
        resource: proof.resource.clone(),
        permission: proof.permission.clone(),
        permission_type: if proof.is_relation { PermissionType::Relation } else { PermissionType::Permission }.into(),
        subject: subject.cloned(),
        result: to_result(proof).into(),
        // Clients read this field whenever the result is conditional.
        caveat_evaluation_info: proof.condition.as_ref().map(|condition| to_caveat_info(condition, proof.verdict())),
        duration: None,
        optional_expires_at: expirations.max_by_key(|time| (time.seconds, time.nanos)),
        trace_operation_id,
        source: to_source(&outline.notes),
        resolution: Some(resolution),
    }
}

fn to_source(notes: &[Note<'_>]) -> String {
    let texts: Vec<String> = notes.iter().map(Note::to_string).collect();
    format!("{ORIGIN}{}", texts.join(NOTE_DIVIDER))
}

/// As in SpiceDB: if caveats were involved, the result is conditional, and the caveats' result is in another field.
fn to_result(proof: &Proof) -> Permissionship {
    match (&proof.condition, proof.verdict()) {
        (Some(_), _) => Permissionship::ConditionalPermission,
        (None, Verdict::Open | Verdict::Unspecified) => Permissionship::Unspecified,
        (None, Verdict::True) => Permissionship::HasPermission,
        (None, Verdict::False) => Permissionship::NoPermission,
    }
}

fn to_caveat_info(condition: &ProofCondition, verdict: Verdict) -> CaveatEvalInfo {
    let result = match verdict {
        Verdict::True => ConditionResult::True,
        Verdict::False => ConditionResult::False,
        Verdict::Open | Verdict::Unspecified => ConditionResult::MissingSomeContext,
    };
    let missing = PartialCaveatInfo { missing_required_context: condition.missing.clone() };
    CaveatEvalInfo {
        expression: condition.expression.clone(),
        result: result.into(),
        context: condition.context.clone(),
        partial_caveat_info: (result == ConditionResult::MissingSomeContext).then_some(missing),
        caveat_name: condition.name.clone(),
    }
}
