//! Parses, formats and explains single checks over the relationships of a validation file, such as
//! `document:1#view@user:emil`. Adds the deciding relationships to the report of a failed assertion.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{CheckItem, ExplainedTuple, Explanation, Step};
use quorate_core::model::{CaveatUse, Decision, ObjectRef, Qualifiers, RelationName, SubjectRef, Tuple, limits};

use crate::sandbox::Sandbox;
use crate::text_format::relationship_syntax::{NamingRules, RelationshipText, relationship_to_wire};
use crate::{Evidence, ValidationProblem};

/// The maximum number of relationships that are shown for one failed assertion.
const SHOWN_RELATIONSHIPS: usize = 20;

/// A check with its answer, and the reasons for that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExplainedCheck {
    pub subject: SubjectRef,
    pub decision: Decision,
    pub explanation: Explanation,
    /// How long both took.
    pub duration: Duration,
}

/// Parses `document:1#view@user:emil`, optionally followed by ` with {"hour": 9}`.
pub(crate) fn parse_check(rules: NamingRules, text: &str) -> Result<CheckItem, String> {
    let (query, context) = match text.trim().split_once(" with ") {
        None => (text.trim(), CaveatContext::new()),
        Some((query, json)) => {
            let context = CaveatContext::from_json_text(json.trim());
            (query.trim(), context.map_err(|error| format!("in {text:?}, after `with`: {error}"))?)
        }
    };
    let tuple = rules.tuple(query).map_err(|error| error.to_string())?;
    if !tuple.qualifiers.is_empty() {
        return Err(format!("{text:?} has a caveat or an expiration; an assertion can only have values, after `with`"));
    }
    let key = tuple.key;
    Ok(CheckItem { resource: key.resource, permission: key.relation, subject: key.subject, context })
}

/// The text that [`parse_check`] reads.
pub(crate) fn check_text(
    resource: &ObjectRef,
    name: &RelationName,
    subject: &SubjectRef,
    context: &CaveatContext,
) -> String {
    let with = if context.is_empty() { String::new() } else { format!(" with {}", context.to_json_text()) };
    format!("{resource}#{name}@{subject}{with}")
}

/// A relationship as a validation file has it.
pub(crate) fn relationship_text(tuple: &Tuple) -> String {
    RelationshipText::from_wire(relationship_to_wire(tuple)).to_string()
}

/// Answers and explains the check in `text`. `asking` chooses the subject that stands for the one of the text.
pub(crate) fn explain(
    sandbox: &Sandbox<'_>,
    rules: NamingRules,
    text: &str,
    asking: fn(&SubjectRef) -> SubjectRef,
) -> Result<ExplainedCheck, ValidationProblem> {
    let began = Instant::now();
    let mut item = parse_check(rules, text).map_err(ValidationProblem::whole)?;
    let subject = item.subject.clone();
    item.subject = asking(&subject);
    let (decision, explanation) = sandbox.explain(&item).map_err(|error| ValidationProblem::whole(error.message))?;
    Ok(ExplainedCheck { subject, decision, explanation, duration: began.elapsed() })
}

/// Adds `problem`, a failed assertion about `item`, to `problems`, with the relationships that decided it. A file may have any
/// number of failures, so only the first ones are explained.
pub(crate) fn add_failure(
    sandbox: &Sandbox<'_>,
    item: &CheckItem,
    check: Option<String>,
    problem: ValidationProblem,
    problems: &mut Vec<ValidationProblem>,
) {
    let explained = (problems.len() < limits::VALIDATION_PROBLEMS).then(|| sandbox.explain(item));
    problems.push(match explained {
        Some(Ok((_, explanation))) => problem.with_evidence(evidence(&explanation, check)),
        Some(Err(_)) | None => problem,
    });
}

fn evidence(explanation: &Explanation, check: Option<String>) -> Evidence {
    let mut found: Vec<(bool, &ExplainedTuple)> = Vec::new();
    let mut open: Vec<(bool, &Step)> = explanation.root.steps.iter().rev().map(|step| (false, step)).collect();
    while let Some((is_below_exclusion, step)) = open.pop() {
        let excludes = is_below_exclusion || step.exclusions > 0;
        found.extend(step.tuple.as_ref().map(|tuple| (excludes, tuple)));
        open.extend(
            step.derivation.iter().flat_map(|derivation| derivation.steps.iter().rev()).map(|step| (excludes, step)),
        );
    }
    // A ban must not be among those that are left out.
    if found.len() > SHOWN_RELATIONSHIPS {
        found.sort_by_key(|(excludes, _)| !excludes);
    }
    let mut seen = HashSet::new();
    found.retain(|&(_, tuple)| seen.insert(&tuple.key));
    let is_incomplete = explanation.truncated || found.len() > SHOWN_RELATIONSHIPS;
    let relationships = found.into_iter().take(SHOWN_RELATIONSHIPS).map(|(_, tuple)| examined(tuple)).collect();
    Evidence { check, relationships, is_incomplete, test: Vec::new() }
}

/// A caveat has only its name here, since an explanation mixes the stored values with those of the request.
fn examined(ExplainedTuple { key, caveat, expires_at, .. }: &ExplainedTuple) -> String {
    let caveat = caveat.as_ref().map(|caveat| CaveatUse { name: caveat.name.clone(), context_json: String::new() });
    relationship_text(&Tuple { key: key.clone(), qualifiers: Qualifiers { caveat, expires_at: *expires_at } })
}
