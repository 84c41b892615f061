//! Warns of *assumptions* (rules about the data that proofs of invariants take for granted) that the relationships of
//! the same validation file violate: no proof covers such data.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::caveat::CaveatContext;
use quorate_core::engine::CheckItem;
use quorate_core::model::{Decision, ObjectId, ObjectRef, SubjectRef, Tuple};
use quorate_core::schema::{Implication, Schema};
use quorate_prover::{side_names, with_sides};

use crate::sandbox::Sandbox;
use crate::yaml::Text;
use crate::{Environment, ValidationProblem};

/// The pairs of an object and a subject that are tried for all assumptions together.
const MAX_PAIRS: usize = 100_000;

/// A warning for each assumption that does not hold for some objects that `tuples` name.
pub(super) fn broken_assumptions(
    environment: &Environment<'_>,
    schema: &Schema,
    assumptions: &[(&Text, Implication)],
    tuples: &[Tuple],
) -> Vec<ValidationProblem> {
    if assumptions.is_empty() || tuples.is_empty() {
        return Vec::new();
    }
    let mut sandbox =
        Sandbox::new(environment, Arc::new(with_sides(schema, assumptions.iter().map(|(_, claim)| claim))));
    // That is a problem of the file already.
    if sandbox.add(tuples.iter()).is_err() {
        return Vec::new();
    }
    let named = tuples.iter().flat_map(|Tuple { key, .. }| [&key.resource, &key.subject.object]);
    let (wildcards, objects): (BTreeSet<&ObjectRef>, BTreeSet<&ObjectRef>) =
        named.filter(|it| !schema.is_value_type(it.object_type.as_str())).partition(|it| it.object_id.is_wildcard());
    // A wildcard also grants to subjects that no relationship names.
    let stranger = |wildcard: &ObjectRef| {
        let ids = (1..).filter_map(|number| ObjectId::new(&format!("stranger{number}")).ok());
        ids.map(|object_id| ObjectRef { object_id, ..wildcard.clone() }).find(|it| !objects.contains(it))
    };
    let strangers: Vec<ObjectRef> = wildcards.into_iter().filter_map(stranger).collect();
    let subjects: Vec<&ObjectRef> = objects.iter().copied().chain(&strangers).collect();
    let asking = environment.proofs();
    let warning = |(number, (Text { line, text }, claim)): (usize, &(&Text, Implication))| {
        let breaks = |(resource, subject): &(&ObjectRef, &ObjectRef)| {
            let [premise, conclusion] = side_names(number).map(|permission| {
                let (resource, subject) = ((*resource).clone(), SubjectRef::direct((*subject).clone()));
                CheckItem { resource, permission, subject, context: CaveatContext::new() }
            });
            matches!(sandbox.check(&premise), Ok(Decision::Allowed))
                && matches!(sandbox.check(&conclusion), Ok(Decision::Denied))
        };
        let resources = objects.iter().filter(|object| object.object_type == claim.object_type);
        let pairs = resources.flat_map(|resource| subjects.iter().map(move |subject| (*resource, *subject)));
        let (resource, subject) =
            pairs.take(MAX_PAIRS / assumptions.len()).take_while(|_| asking.waits()).find(breaks)?;
        let subject = if strangers.contains(subject) {
            format!("a subject that only {}:* names", subject.object_type)
        } else {
            subject.to_string()
        };
        let message = format!(
            "assumption `{:.200}` does not hold for {subject} on {resource} in this file, so no proof covers such data",
            text.trim()
        );
        Some(ValidationProblem::at_line(*line, message))
    };
    assumptions.iter().enumerate().filter_map(warning).collect()
}
