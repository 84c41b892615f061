//! Redacts the explanation of a check for an API key that is bound (limited) to some object types. Removes the steps at
//! objects of other types, the attributes of other types, and the values that repeat either.
//!
//! A derivation (a subtree of the explanation) at an object of another type keeps its verdict, and the relationship of the
//! key's own type that leads to it. Redaction works on protobuf messages, since an edge gets explanations from a node,
//! with the edge's own key. A part that names no type counts as of another type. The engine and the decoder of messages
//! bound the depth.

use quorate_core::model::KeyBinding;
use quorate_wire::authzed::v1::ObjectReference;
use quorate_wire::quorate::v1::{Explanation, Proof, ProofStep};

/// Leaves of `explanation` what `binding` admits.
pub(super) fn redact(explanation: &mut Explanation, binding: &KeyBinding) {
    if let Some(root) = explanation.root.as_mut().filter(|_| binding.types().is_some())
        && redact_proof(root, binding)
    {
        redact_copied_conditions(root);
    }
}

/// Returns whether anything was removed.
fn redact_proof(proof: &mut Proof, binding: &KeyBinding) -> bool {
    let mut is_redacted = !covers(binding, proof.resource.as_ref());
    if is_redacted {
        proof.steps.clear();
        proof.shown_before = false;
        proof.redacted = true;
    }
    for step in &mut proof.steps {
        is_redacted |= redact_step(step, binding);
    }
    if is_redacted {
        remove_values(proof);
    }
    is_redacted
}

/// Returns whether anything was removed.
fn redact_step(step: &mut ProofStep, binding: &KeyBinding) -> bool {
    let foreign = step.relationship.take_if(|examined| {
        !covers(binding, examined.relationship.as_ref().and_then(|relationship| relationship.resource.as_ref()))
    });
    step.redacted |= foreign.is_some();
    // The values of a call repeat attributes, those of the subject too.
    let had_values = step.call.as_mut().is_some_and(|call| !std::mem::take(&mut call.values).is_empty());
    let is_redacted_below = step.proof.as_mut().is_some_and(|proof| redact_proof(proof, binding));
    step.redacted || had_values || is_redacted_below
}

/// A derivation without steps, such as one that was shown before, has its condition from elsewhere in the explanation, perhaps
/// from removed steps. Removes the values of such conditions, and of those above them. Returns whether there were any.
fn redact_copied_conditions(proof: &mut Proof) -> bool {
    let mut has_copy = proof.steps.is_empty() && proof.condition.is_some();
    for below in proof.steps.iter_mut().filter_map(|step| step.proof.as_mut()) {
        has_copy |= redact_copied_conditions(below);
    }
    if has_copy {
        remove_values(proof);
    }
    has_copy
}

fn covers(binding: &KeyBinding, object: Option<&ObjectReference>) -> bool {
    object.is_some_and(|object| binding.covers(&object.object_type))
}

/// The context of a condition has the values that are stored with all relationships below the derivation.
fn remove_values(proof: &mut Proof) {
    if let Some(condition) = &mut proof.condition {
        condition.context = Some(prost_types::Struct::default());
    }
}
