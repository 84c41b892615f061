//! Evaluates given checks under the active schema and under another schema, all at one revision, and returns the
//! differences.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use quorate_consistency::{AnswerTypes, Zookie};
use quorate_core::engine::{self, Budget, CancelToken, CheckItem};
use quorate_core::model::{Decision, Error, ErrorCode};

use super::{DecisionChange, Difference, OtherSchema, ShadowService};
use crate::backend::{ReadContext, ReadPath, SchemaChoice};
use crate::evaluation::EvaluationContext;
use crate::schema_cache::ReadySchema;
use crate::tuples::validation::check_count;
use crate::{Call, Consistency, ItemAnswer};

/// Checks that are answered at once.
const AT_ONCE: usize = 256;
/// Differences that are explained; the others only have their answers.
const EXPLAINED: usize = 100;

/// What another schema would do with some checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Comparison {
    /// The name of the other schema.
    pub name: String,
    /// The checks that it would answer differently, each with its position among all.
    pub differences: Vec<(usize, Difference)>,
    /// The number of checks that neither schema can answer.
    pub unanswered: usize,
    /// The state that all answers are based on.
    pub zookie: Zookie,
}

impl ShadowService {
    /// Answers `items` by the active schema, and by `other`.
    pub fn compare_checks<'a>(
        &'a self,
        call: Call,
        consistency: &'a Consistency,
        other: OtherSchema,
        items: Vec<CheckItem>,
    ) -> BoxFuture<'a, Result<Comparison, Error>> {
        Box::pin(async move {
            check_count(items.len())?;
            let (name, other) = self.other_schema(call, other).await?;
            let types: BTreeSet<_> = items.iter().map(|item| &item.resource.object_type).collect();
            let scope = AnswerTypes::Types(types.into_iter().collect());
            let read_context =
                self.backend.context_for_permissions(call, consistency.into(), scope, ReadPath::Local).await?;
            let mut compared = Comparison { name, differences: Vec::new(), unanswered: 0, zookie: read_context.zookie };
            for (number, items) in items.chunks(AT_ONCE).enumerate() {
                let read_context = read_context.clone();
                let other = other.clone();
                let items = items.to_vec();
                let explained = EXPLAINED.saturating_sub(compared.differences.len());
                let compare =
                    move |cancel_token: &CancelToken| compare(read_context, &other, &items, explained, cancel_token);
                let (differences, unanswered) = self.backend.pool.evaluate(call.deadline, compare).await?;
                let first = number * AT_ONCE;
                compared.differences.extend(differences.into_iter().map(|(at, difference)| (first + at, difference)));
                compared.unanswered += unanswered;
            }
            Ok(compared)
        })
    }
}

/// The differences, the first of them explained, and the number of checks that neither schema can answer.
fn compare(
    read_context: ReadContext,
    other: &ReadySchema,
    items: &[CheckItem],
    explained: usize,
    cancel_token: &CancelToken,
) -> Result<(Vec<(usize, Difference)>, usize), Error> {
    let evaluation = EvaluationContext(read_context);
    let read_context = &evaluation.0;
    let budget = Budget::on_behalf_of(cancel_token.clone());
    let current = evaluation.ready(SchemaChoice::Active)?;
    let other = &other.beside(&current);
    let answers = decide(read_context, &current, items, &budget)?;
    let other_answers = decide(read_context, other, items, &budget)?;
    let mut differences = Vec::new();
    let mut unanswered = 0;
    for (at, (item, (answer, other_answer))) in items.iter().zip(answers.into_iter().zip(other_answers)).enumerate() {
        let Some(change) = DecisionChange::between(answer.as_ref(), other_answer.as_ref()) else {
            unanswered += usize::from(answer.is_err());
            continue;
        };
        let difference = if differences.len() < explained {
            Difference::explain(read_context, other, item.clone(), change, &budget)
        } else {
            let plain = |decision| ItemAnswer { decision, explained: None };
            let answered = answer.map(plain);
            let tried = other_answer.map(plain);
            Difference { would: change, item: item.clone(), answered, tried, zookie: read_context.zookie }
        };
        differences.push((at, difference));
    }
    Ok((differences, unanswered))
}

fn decide(
    read_context: &ReadContext,
    ready: &ReadySchema,
    items: &[CheckItem],
    budget: &Budget,
) -> Result<Vec<Result<Decision, Error>>, Error> {
    let ReadContext { view, time_bounds, suspended, .. } = read_context;
    let outcomes = engine::check_bulk(&ready.plan, &*view.tuples(), items, *time_bounds, suspended, budget).into_iter();
    let answers: Vec<Result<Decision, Error>> = outcomes.map(|outcome| Ok(outcome?.decision)).collect();
    // Running out of time is no difference.
    let mut errors = answers.iter().filter_map(|answer| answer.as_ref().err());
    let timeout = errors.find(|error| error.code == ErrorCode::DeadlineExceeded).cloned();
    timeout.map_or(Ok(answers), Err)
}
