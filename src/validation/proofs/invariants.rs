//! Reads the `invariants` and `assumptions` of a validation file, and has the prover decide each invariant, such as
//! `document: edit => view`. An invariant that is not proved fails the validation, whatever the reason.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::engine::CheckItem;
use quorate_core::model::{Decision, Language, ObjectRef, RelationName, Tuple};
use quorate_core::schema::{Implication, Rewrite, Schema};
use quorate_prover::{Budget, Example, Vacuity, VacuityKind};
use serde_json::{Value, json};

use super::assumptions::broken_assumptions;
use super::counterexample::Answer;
use super::{ClaimVerdict, Counterexample};
use crate::loaded_schema::LoadedSchema;
use crate::sandbox::Sandbox;
use crate::yaml::{Node, Text};
use crate::{Environment, Evidence, Report, ValidationProblem};

/// The maximum number of items in each of the two lists.
const MAX_CLAIMS: usize = 1_000;

/// What a file says about all data, as it is written.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    pub(crate) invariants: Vec<Text>,
    pub(crate) assumptions: Vec<Text>,
}

impl Claims {
    /// The items of the list under the name `what`. Without quotation marks, YAML takes `type: A => B` for a mapping.
    pub(crate) fn list(node: Node<'_>, what: &str) -> Result<Vec<Text>, ValidationProblem> {
        let refuse = |item: Node<'_>| item.problem(format!("write each item of {what} as `type: A => B`"));
        let mut claims = Vec::new();
        for item in node.list(what)? {
            if let Ok(text) = item.text(what) {
                claims.push(text);
                continue;
            }
            for (name, sides) in
                item.members(what).ok().filter(|members| !members.is_empty()).ok_or_else(|| refuse(item))?
            {
                let sides = sides.text(what).map_err(|_| refuse(item))?;
                claims.push(Text { line: name.line, text: format!("{}: {}", name.text, sides.text) });
            }
        }
        if claims.len() > MAX_CLAIMS {
            return Err(node.problem(format!("there are more than {MAX_CLAIMS} {what}; split the file")));
        }
        Ok(claims)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvariantVerdict {
    /// Its line in the validated file.
    pub line: usize,
    /// `type: A => B`.
    pub text: String,
    pub verdict: ClaimVerdict,
}

impl InvariantVerdict {
    /// The invariant and its answer as JSON.
    pub fn json(&self) -> Value {
        let mut object = self.verdict.json();
        object["line"] = json!(self.line);
        object["text"] = json!(self.text);
        object
    }
}

/// Decides the invariants, and adds to `report`. `tuples` are the relationships of the file.
pub(crate) fn decide_invariants(
    environment: &Environment<'_>,
    loaded: &LoadedSchema,
    claims: &Claims,
    tuples: &[Tuple],
    report: &mut Report,
) {
    let assumptions = read(loaded, &claims.assumptions, "assumption", &mut report.problems);
    report.warnings.extend(broken_assumptions(environment, &loaded.schema, &assumptions, tuples));
    let invariants = read(loaded, &claims.invariants, "invariant", &mut report.problems);
    // Without one of the assumptions, examples would mislead.
    if invariants.is_empty() || assumptions.len() < claims.assumptions.len() {
        return;
    }
    report.assumptions = assumptions.len();
    let assumptions: Vec<Implication> = assumptions.into_iter().map(|(_, assumption)| assumption).collect();
    let (texts, invariants): (Vec<&Text>, Vec<Implication>) = invariants.into_iter().unzip();
    let budget = Budget::default().on_behalf_of(environment.proofs());
    let verdicts = quorate_prover::decide_invariants(&loaded.schema, &invariants, &assumptions, &budget).verdicts;
    let describing = environment.proofs();
    for ((Text { line, text }, invariant), verdict) in texts.into_iter().zip(&invariants).zip(verdicts) {
        let verdict = ClaimVerdict::from_verdict(verdict, |example| {
            let answers =
                if describing.waits() { answers(environment, &loaded.schema, invariant, &example) } else { Vec::new() };
            Counterexample::new(example, &loaded.schema, answers)
        });
        let text = text.trim().to_owned();
        let problem = ValidationProblem::at_line(*line, format!("invariant `{text}`: {}", verdict.in_words()));
        report.problems.extend(match &verdict {
            ClaimVerdict::Proved => None,
            ClaimVerdict::Example(example) => {
                Some(problem.with_evidence(Evidence { test: example.test(loaded.language()), ..Evidence::default() }))
            }
            ClaimVerdict::Bounded { .. } | ClaimVerdict::Undecided { .. } => Some(problem),
        });
        report.invariants.push(InvariantVerdict { line: *line, text, verdict });
    }
    let budget = Budget::for_warnings().on_behalf_of(environment.proofs());
    let vacuities = quorate_prover::vacuities(&loaded.schema, &invariants, &assumptions, &budget);
    let warning = |vacuity| vacuity_warning(vacuity, &claims.assumptions, &report.invariants, loaded.language());
    report.warnings.extend(vacuities.iter().filter_map(warning));
}

/// `None` for an invariant that is not proved, which is a problem already.
fn vacuity_warning(
    Vacuity { claim, part, kind }: &Vacuity,
    assumptions: &[Text],
    invariants: &[InvariantVerdict],
    language: Language,
) -> Option<ValidationProblem> {
    let nobody = format!("nobody can have `{:.200}`", part.to_text(language));
    let Some(index) = claim.checked_sub(assumptions.len()) else {
        let Text { line, text } = &assumptions[*claim];
        let message = format!(
            "assumption `{:.200}`: {nobody} while all assumptions hold, so no proof covers data in which somebody has; \
             correct those that contradict each other or the schema",
            text.trim()
        );
        return Some(ValidationProblem::at_line(*line, message));
    };
    let InvariantVerdict { line, text, verdict } = &invariants[index];
    let advice = if assumptions.is_empty() {
        "; correct it or the schema"
    } else {
        " while the assumptions hold; correct it or them"
    };
    let message = match kind {
        VacuityKind::NobodyCanHave => format!("invariant `{text:.200}` is proved only because {nobody}{advice}"),
        VacuityKind::NoCommonSubject => format!(
            "invariant `{text:.200}` says nothing about `{:.200}`: its operands share no type of subject; is an arrow missing?",
            part.to_text(language)
        ),
    };
    verdict.is_proved().then(|| ValidationProblem::at_line(*line, message))
}

/// The valid ones of `claims`. The others are added to `problems`.
fn read<'a>(
    loaded: &LoadedSchema,
    claims: &'a [Text],
    what: &str,
    problems: &mut Vec<ValidationProblem>,
) -> Vec<(&'a Text, Implication)> {
    if claims.is_empty() {
        return Vec::new();
    }
    let texts: Vec<&str> = claims.iter().map(|claim| claim.text.trim()).collect();
    let mut valid = Vec::new();
    for (claim, read) in claims.iter().zip(loaded.implications(&texts)) {
        match read {
            Ok(implication) => valid.push((claim, implication)),
            Err(error) => {
                let message =
                    format!("{what} `{:.200}`, character {}: {}", claim.text.trim(), error.start.column, error.message);
                problems.push(ValidationProblem::at_line(claim.line, message));
            }
        }
    }
    valid
}

/// What the schema answers in `example` for the relations and permissions that `invariant` names: on the resource itself, and
/// on each object that one of its arrows leads to.
fn answers(
    environment: &Environment<'_>,
    schema: &Arc<Schema>,
    invariant: &Implication,
    example: &Example,
) -> Vec<Answer> {
    let mut sandbox = Sandbox::new(environment, Arc::clone(schema));
    if sandbox.add(example.relationships.iter()).is_err() {
        return Vec::new();
    }
    let mut asked = Vec::new();
    for leaf in invariant.premise.leaves().into_iter().chain(invariant.conclusion.leaves()) {
        if let Rewrite::Computed(name) = leaf {
            asked.push((&example.resource, name));
        } else if let Rewrite::Arrow { tupleset, target, .. } = leaf {
            let keys = example.relationships.iter().map(|tuple| &tuple.key);
            let followed = keys.filter(|key| key.resource == example.resource && key.relation == *tupleset);
            asked.extend(followed.map(|key| (&key.subject.object, target)));
        }
    }
    let answer = |(object, name): (&ObjectRef, &RelationName)| {
        let item = CheckItem {
            resource: object.clone(),
            permission: name.clone(),
            subject: example.subject.clone(),
            context: example.context.clone(),
        };
        let is_allowed = match sandbox.check(&item).ok()? {
            Decision::Allowed => true,
            Decision::Denied => false,
            Decision::Conditional { .. } => return None,
        };
        Some(Answer { object: item.resource, name: item.permission, is_allowed })
    };
    let mut seen = BTreeSet::new();
    asked.into_iter().filter(|check| seen.insert(*check)).filter_map(answer).collect()
}
