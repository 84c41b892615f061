//! Answers OpenFGA's `Check` and `BatchCheck` under an authorization model.

use std::collections::{BTreeSet, HashMap};

use futures::future::{BoxFuture, join_all};
use quorate_consistency::AnswerTypes;
use quorate_core::engine::{CancelToken, CheckItem};
use quorate_core::model::{Decision, Error, ModelUlid, Rollout, Tuple, TupleKey, TypeName};
use quorate_runtime::telemetry::METRICS;

use super::error::NOT_EVALUATED;
use super::model_context::ModelContext;
use super::{CheckQuery, ModelAnswer, OpenfgaError, OpenfgaService, QueryOptions, validation};
use crate::backend::{PendingCheck, ReadPath};
use crate::check::decision_log;
use crate::evaluation::EvaluationContext;
use crate::{Call, Consistency, Explain, ItemAnswer};

/// The answers to many queries, in their order.
pub type CheckResults = Vec<Result<bool, OpenfgaError>>;

/// A query, and its position in the request.
type IndexedCheck = (usize, CheckItem);

/// The most evaluations of one batch at the same time, so that a large batch does not fill the pool's queue.
const CONCURRENT_GROUPS: usize = 50;

impl OpenfgaService {
    /// Whether a relationship holds, be it written or computed.
    pub fn check(
        &self,
        call: Call,
        options: QueryOptions,
        key: TupleKey,
    ) -> BoxFuture<'_, Result<ModelAnswer<bool>, OpenfgaError>> {
        Box::pin(async move {
            let pending = PendingCheck::default();
            let answer = self.read_and_evaluate(call, options, key, ReadPath::Check(&pending)).await;
            self.backend.when_stable(call, pending, answer).await
        })
    }

    async fn read_and_evaluate(
        &self,
        call: Call,
        options: QueryOptions,
        key: TupleKey,
        path: ReadPath<'_>,
    ) -> Result<ModelAnswer<bool>, OpenfgaError> {
        let QueryOptions { model, consistency, contextual, context } = options;
        let scope = AnswerTypes::Type(&key.resource.object_type);
        let model_context = self.model_context(call, &consistency, scope, model, path).await?;
        let is_in = |rollout: &Rollout| rollout.covers_check(&key.resource, &key.subject.object);
        let model_context = self.rolled_out(call, model_context, is_in).await?;
        validation::query(model_context.ready.schema(), &key)?;
        let model_context = model_context.with(contextual)?;
        let item = item(CheckQuery { key, contextual: Vec::new(), context });
        let ModelContext { read_context, model, .. } = model_context;
        let answer = self.checks.evaluate(call, read_context, item.clone(), Explain::No).await?;
        Ok(ModelAnswer { value: decided(&item, answer.answer.decision)?, model, zookie: answer.zookie })
    }

    /// Answers many queries from one state, in their order. One that fails does not affect the others.
    pub fn check_many(
        &self,
        call: Call,
        model: Option<ModelUlid>,
        consistency: Consistency,
        asked: Vec<CheckQuery>,
    ) -> BoxFuture<'_, Result<ModelAnswer<CheckResults>, OpenfgaError>> {
        Box::pin(async move {
            let pending = PendingCheck::default();
            let answer = self.check_many_by(call, model, consistency, asked, ReadPath::Check(&pending)).await;
            self.backend.when_stable(call, pending, answer).await
        })
    }

    async fn check_many_by(
        &self,
        call: Call,
        model: Option<ModelUlid>,
        consistency: Consistency,
        asked: Vec<CheckQuery>,
        path: ReadPath<'_>,
    ) -> Result<ModelAnswer<CheckResults>, OpenfgaError> {
        let types: BTreeSet<&TypeName> = asked.iter().map(|asked| &asked.key.resource.object_type).collect();
        let scope = AnswerTypes::Types(types.into_iter().collect());
        let model_context = self.model_context(call, &consistency, scope, model, path).await?;
        let rolled_out = self.rolled_out(call, model_context.clone(), |_| true).await?;
        let rollout = model_context
            .read_context
            .rollout()
            .map(|(rollout, _)| rollout)
            .filter(|_| rolled_out.by != model_context.by);
        // Queries with the same contextual relationships and the same model share intermediate results.
        let mut groups: Vec<(Vec<Tuple>, bool, Vec<IndexedCheck>)> = Vec::new();
        let mut group_of = HashMap::new();
        let mut answers: Vec<Option<Result<bool, OpenfgaError>>> = Vec::with_capacity(asked.len());
        for (index, mut asked) in asked.into_iter().enumerate() {
            let is_in = rollout.is_some_and(|it| it.covers_check(&asked.key.resource, &asked.key.subject.object));
            let chosen = if is_in { &rolled_out } else { &model_context };
            let fits = validation::query(chosen.ready.schema(), &asked.key);
            let is_asked = fits.is_ok();
            answers.push(fits.err().map(Err));
            if is_asked {
                let contextual = std::mem::take(&mut asked.contextual);
                let found = *group_of.entry((contextual, is_in)).or_insert_with_key(|(contextual, _)| {
                    groups.push((contextual.clone(), is_in, Vec::new()));
                    groups.len() - 1
                });
                groups[found].2.push((index, item(asked)));
            }
        }
        let groups = groups.into_iter().map(|(contextual, is_in, items)| {
            let model_context = if is_in { rolled_out.clone() } else { model_context.clone() }.with(contextual);
            async move {
                let (indexes, items): (Vec<usize>, Vec<CheckItem>) = items.into_iter().unzip();
                let answers = match model_context {
                    Ok(model_context) => self.check_group(call, model_context, items).await,
                    Err(problem) => vec![Err(problem); indexes.len()],
                };
                indexes.into_iter().zip(answers)
            }
        });
        let mut groups = groups.collect::<Vec<_>>().into_iter();
        while groups.len() > 0 {
            for (index, answer) in join_all(groups.by_ref().take(CONCURRENT_GROUPS)).await.into_iter().flatten() {
                answers[index] = Some(answer);
            }
        }
        let answers = answers.into_iter().map(|answer| answer.expect("each query is in one group or has a fault"));
        Ok(model_context.answer(answers.collect()))
    }

    async fn check_group(
        &self,
        call: Call,
        model_context: ModelContext,
        items: Vec<CheckItem>,
    ) -> Vec<Result<bool, OpenfgaError>> {
        let part = EvaluationContext(model_context.read_context.clone());
        let asked = items.clone();
        let answers = self
            .backend
            .pool
            .evaluate(call.deadline, move |cancel_token: &CancelToken| part.answers(&asked, None, cancel_token))
            .await;
        let answers = match answers {
            Ok(answers) => answers,
            Err(error) => return vec![Err(OpenfgaError::from(error)); items.len()],
        };
        METRICS.checks.inc_by(answers.iter().filter(|answer| answer.is_ok()).count() as u64);
        self.checks.note_paths(call, &model_context.read_context, decision_log::note_all(&items, &answers)).await;
        let to_bool = |(item, answer): (&CheckItem, Result<ItemAnswer, Error>)| decided(item, answer?.decision);
        items.iter().zip(answers).map(to_bool).collect()
    }
}

fn item(CheckQuery { key: TupleKey { resource, relation, subject }, contextual: _, context }: CheckQuery) -> CheckItem {
    CheckItem { resource, permission: relation, subject, context }
}

/// Converts a decision to yes or no. A missing parameter is an error, but only if the answer depends on it.
fn decided(item: &CheckItem, decision: Decision) -> Result<bool, OpenfgaError> {
    match decision {
        Decision::Allowed => Ok(true),
        Decision::Denied => Ok(false),
        Decision::Conditional { missing } => {
            let CheckItem { resource, permission, subject, .. } = item;
            Err(OpenfgaError::Validation(format!(
                "{NOT_EVALUATED}: tuple '{resource}#{permission}@{subject}' is missing context \
                 parameters '[{}]'",
                missing.join(" ")
            )))
        }
    }
}
