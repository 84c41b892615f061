//! Converts the engine's explanation of a check (the steps that decided it) to a message of `quorate.v1`.

use std::time::Duration;

use prost_types::Value;
use prost_types::value::Kind;
use quorate_core::engine::{
    CaveatResult, Condition, Derivation, ExplainedCall, ExplainedTuple, Explanation, Step, Verdict,
};
use quorate_core::model::SubjectRef;
use quorate_wire::authzed::v1::{ContextualizedCaveat, Relationship};
use quorate_wire::quorate::v1 as wire;

use crate::json::from_context;
use crate::relationships::{from_object, from_subject, from_timestamp};

/// With values that are nested more deeply, clients could not decode the deepest explanation.
const MAX_VALUE_NESTING: usize = 4;

/// The message of the explanation of a check about `subject`, which took `duration`. Nothing in it is redacted yet.
pub fn from_explanation(explanation: &Explanation, subject: &SubjectRef, duration: Duration) -> wire::Explanation {
    wire::Explanation {
        subject: Some(from_subject(subject)),
        root: Some(from_derivation(&explanation.root)),
        truncated: explanation.truncated,
        suspended_at: explanation.suspended.map(|start| from_timestamp(start.time)),
        suspended_index: explanation.suspended.map_or(0, |start| start.index.index()),
        duration: duration.try_into().ok(),
    }
}

fn from_derivation(derivation: &Derivation) -> wire::Proof {
    wire::Proof {
        resource: Some(from_object(&derivation.resource)),
        permission: derivation.permission.to_string(),
        is_relation: derivation.is_relation,
        verdict: from_verdict(derivation.verdict).into(),
        condition: derivation.condition.as_ref().map(from_condition),
        shown_before: derivation.shown_before,
        steps: derivation.steps.iter().map(from_step).collect(),
        redacted: false,
    }
}

fn from_step(step: &Step) -> wire::ProofStep {
    wire::ProofStep {
        exclusions: step.exclusions,
        relationship: step.tuple.as_ref().map(from_explained_tuple),
        proof: step.derivation.as_ref().map(from_derivation),
        call: step.call.as_ref().map(from_call),
        redacted: false,
    }
}

fn from_explained_tuple(tuple: &ExplainedTuple) -> wire::RelationshipProof {
    let caveat = tuple.caveat.as_ref();
    let (result, missing) = from_result(caveat.map(|caveat| &caveat.result));
    let relationship = Relationship {
        resource: Some(from_object(&tuple.key.resource)),
        relation: tuple.key.relation.to_string(),
        subject: Some(from_subject(&tuple.key.subject)),
        optional_caveat: caveat.map(|caveat| ContextualizedCaveat { caveat_name: caveat.name.clone(), context: None }),
        optional_expires_at: tuple.expires_at.map(from_timestamp),
    };
    wire::RelationshipProof {
        relationship: Some(relationship),
        written_at: tuple.written_at.index(),
        expired: tuple.expired,
        result: result.into(),
        missing,
    }
}

fn from_call(call: &ExplainedCall) -> wire::CallProof {
    let (result, missing) = from_result(call.result.as_ref());
    wire::CallProof {
        call: call.call.clone(),
        values: call.values.clone(),
        result: result.into(),
        missing,
        verdict: from_verdict(call.verdict).into(),
    }
}

/// A result with the parameters that it lacks. The message of a failure is left out, since it may quote values.
fn from_result(result: Option<&CaveatResult>) -> (wire::CaveatResult, Vec<String>) {
    match result {
        None => (wire::CaveatResult::Unspecified, Vec::new()),
        Some(CaveatResult::True) => (wire::CaveatResult::True, Vec::new()),
        Some(CaveatResult::False) => (wire::CaveatResult::False, Vec::new()),
        Some(CaveatResult::Missing(names)) => (wire::CaveatResult::Missing, names.clone()),
        Some(CaveatResult::Failed(_)) => (wire::CaveatResult::Failed, Vec::new()),
    }
}

fn from_verdict(verdict: Verdict) -> wire::Verdict {
    match verdict {
        Verdict::True => wire::Verdict::True,
        Verdict::False => wire::Verdict::False,
        Verdict::Open => wire::Verdict::Open,
    }
}

fn from_condition(condition: &Condition) -> wire::ProofCondition {
    let mut context = from_context(&condition.context);
    context.fields.retain(|_, value| nesting(value) <= MAX_VALUE_NESTING);
    wire::ProofCondition {
        name: condition.name.clone(),
        expression: condition.expression.clone(),
        context: Some(context),
        missing: condition.missing.clone(),
    }
}

fn nesting(value: &Value) -> usize {
    match &value.kind {
        Some(Kind::StructValue(object)) => 1 + object.fields.values().map(nesting).max().unwrap_or_default(),
        Some(Kind::ListValue(list)) => 1 + list.values.iter().map(nesting).max().unwrap_or_default(),
        Some(Kind::NullValue(_) | Kind::NumberValue(_) | Kind::StringValue(_) | Kind::BoolValue(_)) | None => 0,
    }
}
