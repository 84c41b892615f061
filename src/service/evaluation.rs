//! Evaluates checks on the calling thread, against one read context (snapshot, time and schema): with or without
//! explanations, one or many at once.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::engine::{self, Budget, CancelToken, CheckItem, Explanation, ExplanationLimits};
use quorate_core::model::{Decision, Error, ErrorCode, SubjectRef};
use quorate_core::mutant::Mutant;
use quorate_runtime::telemetry::part_of_trace;
use quorate_storage::store::StorageTier;

use crate::backend::{ReadContext, SchemaChoice};
use crate::mutants;
use crate::schema_cache::ReadySchema;

/// Budget of a check on a network thread: some hundred microseconds, and a small part of its stack.
const INLINE_DEPTH: u32 = 64;
const INLINE_STEPS: u64 = 128;
const INLINE_CAVEAT_STEPS: u64 = 5_000;

fn inline_budget() -> Budget {
    Budget {
        max_depth: INLINE_DEPTH,
        max_steps: INLINE_STEPS,
        max_caveat_steps: INLINE_CAVEAT_STEPS,
        cancel_token: CancelToken::default(),
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ItemAnswer {
    pub decision: Decision,
    /// The explanation, if requested. In a box, so that a thousand answers without one are small.
    pub explained: Option<Box<Explained>>,
}

/// The explanation of a decision, and the schema that it is based on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explained {
    pub subject: SubjectRef,
    pub explanation: Explanation,
    /// How long decision and explanation took.
    pub took: Duration,
    pub schema: Arc<str>,
}

/// A read context, for one evaluation thread.
pub(crate) struct EvaluationContext(pub(crate) ReadContext);

impl EvaluationContext {
    /// The version of the schema that evaluates `item`.
    pub(crate) fn version(&self, item: &CheckItem) -> SchemaChoice {
        self.0.version_of_check(&item.resource, &item.subject.object)
    }

    pub(crate) fn ready(&self, version: SchemaChoice) -> Result<Arc<ReadySchema>, Error> {
        if Mutant::StaleSchema.is_on()
            && let Some(last) = mutants::last_schema()
        {
            return Ok(last);
        }
        self.0.ready(version)
    }

    /// The decision, if it needs next to no time, no disk, and little stack. All other cases, errors included, are left
    /// to the pool; so are most checks of a permission whose data was not in memory lately.
    pub(crate) fn decide_inline(&self, item: &CheckItem) -> Option<Decision> {
        let version = self.version(item);
        let ready =
            if Mutant::StaleSchema.is_on() { self.ready(version).ok()? } else { self.0.cached_schema(version)? };
        let tries = ready.inline_tries.of(item);
        if !tries.is_worth_trying() {
            return None;
        }
        let budget = inline_budget();
        let decide =
            || part_of_trace!("evaluate").in_scope(|| self.decided(&ready, item, StorageTier::Memory, &budget));
        let decided = catch_unwind(AssertUnwindSafe(decide)).ok()?;
        match &decided {
            Ok(_) => tries.note_hit(),
            Err(error) if error.code == ErrorCode::Unavailable => tries.note_miss(),
            // Large or invalid checks say nothing about where the data is, and must not delay the others.
            Err(_) => {}
        }
        decided.ok()
    }

    /// The whole explanation of a check that was [decided inline](Self::decide_inline), if that needs as little.
    pub(crate) fn explain_inline(&self, item: &CheckItem, limits: ExplanationLimits) -> Option<Explanation> {
        let ready = self.0.cached_schema(self.version(item))?;
        let (tuples, budget) = (self.0.view.reader(StorageTier::Memory), inline_budget());
        let explain =
            || engine::explain(&ready.plan, &*tuples, item, self.0.time_bounds, &self.0.suspended, &budget, limits);
        let (_, explanation) = catch_unwind(AssertUnwindSafe(explain)).ok()?.ok()?;
        (!explanation.truncated).then_some(explanation)
    }

    /// Refuses an item that has no answer, whatever the relationships are.
    fn admit(&self, ready: &ReadySchema, item: &CheckItem) -> Result<(), Error> {
        engine::refuse_attribute(&ready.plan, item)?;
        self.0.silent.refuse(ready.schema(), &item.resource.object_type, &item.permission)
    }

    pub(crate) fn decided(
        &self,
        ready: &ReadySchema,
        item: &CheckItem,
        reach: StorageTier,
        budget: &Budget,
    ) -> Result<Decision, Error> {
        self.admit(ready, item)?;
        let CheckItem { resource, permission, subject, context } = item;
        let check_context = self.0.check_context(context.clone());
        let tuples = self.0.view.reader(reach);
        let outcome = engine::check(&ready.plan, &*tuples, resource, permission, subject, &check_context, budget)?;
        if Mutant::CacheWithoutIndex.is_on() {
            return Ok(mutants::first_decision(ready, item, outcome.decision));
        }
        Ok(outcome.decision)
    }

    /// Answers the items, with explanations if there are `limits` for them.
    pub(crate) fn answers(
        &self,
        items: &[CheckItem],
        limits: Option<ExplanationLimits>,
        cancel_token: &CancelToken,
    ) -> Result<Vec<Result<ItemAnswer, Error>>, Error> {
        let mut by_version: BTreeMap<SchemaChoice, Vec<usize>> = BTreeMap::new();
        for (index, item) in items.iter().enumerate() {
            by_version.entry(self.version(item)).or_default().push(index);
        }
        if let (Some((version, _)), true) = (by_version.first_key_value(), by_version.len() == 1) {
            return self.answers_by(*version, items, limits, cancel_token);
        }
        // During a rollout, two versions apply.
        let mut answers: Vec<Option<Result<ItemAnswer, Error>>> = items.iter().map(|_| None).collect();
        for (version, indexes) in by_version {
            let own: Vec<CheckItem> = indexes.iter().map(|index| items[*index].clone()).collect();
            for (index, answer) in indexes.into_iter().zip(self.answers_by(version, &own, limits, cancel_token)?) {
                answers[index] = Some(answer);
            }
        }
        Ok(answers.into_iter().map(|answer| answer.expect("each item has one version")).collect())
    }

    /// Answers items that are all evaluated under one version.
    fn answers_by(
        &self,
        version: SchemaChoice,
        items: &[CheckItem],
        limits: Option<ExplanationLimits>,
        cancel_token: &CancelToken,
    ) -> Result<Vec<Result<ItemAnswer, Error>>, Error> {
        let ready = self.ready(version)?;
        let budget = Budget::on_behalf_of(cancel_token.clone());
        if let Some(limits) = limits {
            return Ok(items.iter().map(|item| self.explained(&ready, item, limits, &budget)).collect());
        }
        let outcomes = engine::check_bulk(
            &ready.plan,
            &*self.0.view.tuples(),
            items,
            self.0.time_bounds,
            &self.0.suspended,
            &budget,
        );
        let answers = outcomes.into_iter().zip(items).map(|(outcome, item)| {
            self.admit(&ready, item)?;
            Ok(ItemAnswer { decision: outcome?.decision, explained: None })
        });
        Ok(answers.collect())
    }

    pub(crate) fn explained(
        &self,
        ready: &ReadySchema,
        item: &CheckItem,
        limits: ExplanationLimits,
        budget: &Budget,
    ) -> Result<ItemAnswer, Error> {
        self.admit(ready, item)?;
        let begin = Instant::now();
        let tuples = self.0.view.tuples();
        let (outcome, explanation) =
            engine::explain(&ready.plan, &*tuples, item, self.0.time_bounds, &self.0.suspended, budget, limits)?;
        let subject = item.subject.clone();
        let schema = Arc::clone(&ready.text);
        let explained = Explained { subject, explanation, took: begin.elapsed(), schema };
        Ok(ItemAnswer { decision: outcome.decision, explained: Some(Box::new(explained)) })
    }
}
