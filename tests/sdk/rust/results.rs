//! Spells results and errors as the Python package does.

use quorate_client::explanations::{Explanation, Proof, Step};
use quorate_client::suspensions::Suspended;
use quorate_client::watches::{Change, Update};
use quorate_client::{Decision, Error, ErrorKind, Object};
use serde_json::{Map, Value, json};

pub fn fields(error: Error) -> Value {
    let error_type = match (error.kind(), error.reason()) {
        (ErrorKind::Unavailable | ErrorKind::DeadlineExceeded, _) => "Unavailable",
        (ErrorKind::Denied, _) => "Denied",
        (ErrorKind::NotEnforced, _) => "NotEnforced",
        (ErrorKind::InvalidInput, _)
        | (ErrorKind::Refused, Some("INVALID_ARGUMENT" | "INVALID_FILTER" | "SCHEMA_PARSE_ERROR")) => "InvalidRequest",
        (ErrorKind::Refused, Some("INVALID_ZOOKIE")) => "ZookieRefused",
        (ErrorKind::Refused, Some("UNKNOWN_STORE")) => "NotFound",
        _ => "QuorateError",
    };
    let code = match error.kind() {
        ErrorKind::Unavailable => Some("UNAVAILABLE"),
        ErrorKind::DeadlineExceeded => Some("DEADLINE_EXCEEDED"),
        _ => None,
    };
    json!({
        "type": error_type,
        "code": code,
        "message": error.to_string(),
        "reason": error.reason(),
        "effect": error.effect().as_str(),
        "zookie": error.zookie(),
        "missing_context": error.missing_context(),
        "idempotency_key": error.idempotency_key(),
    })
}

pub fn suspended(result: &Suspended) -> Value {
    let names = |objects: &[Object]| objects.iter().map(ToString::to_string).collect::<Value>();
    json!({ "unknown_subjects": names(&result.unknown_subjects), "longer_suspended": names(&result.longer_suspended) })
}

pub fn change(change: &Change) -> Value {
    let updates = change.updates.iter().map(|update| match update {
        Update::Touch(relationship) => json!({ "operation": "touch", "relationship": relationship.to_string() }),
        Update::Delete(relationship) => json!({ "operation": "delete", "relationship": relationship.to_string() }),
    });
    json!({ "updates": updates.collect::<Value>(), "zookie": change.zookie })
}

pub fn explanation(explanation: &Explanation) -> Value {
    let missing = match &explanation.decision {
        Decision::Conditional { missing } => missing.as_slice(),
        Decision::Allowed | Decision::Denied => &[],
    };
    json!({
        "allowed": explanation.decision == Decision::Allowed,
        "missing_context": missing,
        "zookie": explanation.zookie,
        "root": proof(&explanation.root),
        "truncated": explanation.is_truncated,
        "redacted": explanation.is_redacted,
        "suspended_at": explanation.suspended_at.map(|time| prost_types::Timestamp::from(time).to_string()),
        "text": explanation.to_string(),
    })
}

fn proof(proof: &Proof) -> Value {
    json!({
        "resource": proof.resource.to_string(),
        "permission": proof.permission,
        "verdict": proof.verdict.to_string(),
        "condition": proof.condition,
        "context": proof.context.iter().map(|(name, value)| (name.to_owned(), value.clone())).collect::<Map<_, _>>(),
        "missing_context": proof.missing_context,
        "shown_before": proof.is_shown_before,
        "redacted": proof.is_redacted,
        "steps": proof.steps.iter().map(step).collect::<Value>(),
    })
}

fn step(step: &Step) -> Value {
    json!({
        "excludes": step.excludes,
        "relationship": step.relationship.as_ref().map(ToString::to_string),
        "expired": step.is_expired,
        "call": step.call,
        "values": step.values,
        "verdict": step.verdict.map(|verdict| verdict.to_string()),
        "missing_context": step.missing_context,
        "redacted": step.is_redacted,
        "proof": step.proof.as_ref().map(proof),
    })
}
