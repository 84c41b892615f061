//! Checks: one question, or many at once. All questions of a request are answered from one view.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use quorate_consistency::{AnswerTypes, RaisedFloor, Zookie};
use quorate_core::engine::{self, Budget, CancelToken, CheckItem, Explanation, ExplanationLimits};
use quorate_core::model::{Decision, Error, ErrorCode, StoreId, SubjectRef, limits};
use quorate_runtime::clock::monotonic;
use quorate_runtime::mutants::Mutant;
use quorate_runtime::request_attributes::with_decisions;
use quorate_runtime::telemetry::{METRICS, part_of_trace};
use quorate_storage::store::StorageTier;

use crate::read_context::{QuestionState, ReadContext, SchemaChoice};
use crate::schema_cache::ReadySchema;
use crate::tuples::validation::check_count;
use crate::{Call, Consistency, Services, decision_log};

/// Items of a bulk check that are evaluated together, and can share intermediate results.
const ITEMS_AT_ONCE: usize = 256;
/// Parts of one bulk check that are evaluated at the same time.
const PARTS_AT_ONCE: usize = 4;

/// Budget of a check on a network thread: some hundred microseconds, and a small part of its stack.
const AT_ONCE_DEPTH: u32 = 64;
const AT_ONCE_STEPS: u64 = 128;
const AT_ONCE_CAVEAT_STEPS: u64 = 5_000;

/// Limit for the explanation of one check. A larger one is cut, and marked as such: the answer must fit a message.
const ROOM: ExplanationLimits = ExplanationLimits { nodes: 1000, bytes: limits::EXPLAIN_BYTES };
/// Nodes of all explanations of a bulk check together.
const EXPLAINED_NODES_OF_BULK: usize = 20_000;

/// Whether an answer includes its explanation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Explain {
    /// Only the answer.
    #[default]
    No,
    /// The answer and its explanation. Costs more than the answer.
    Yes,
}

impl From<bool> for Explain {
    fn from(explain: bool) -> Self {
        if explain { Self::Yes } else { Self::No }
    }
}

/// The answer to one question.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckAnswer {
    /// The decision, and its explanation if requested.
    pub answer: ItemAnswer,
    /// The state that the answer is based on.
    pub zookie: Zookie,
    /// The floor that made the request stricter.
    pub raised: Option<RaisedFloor>,
}

/// The answer to one item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ItemAnswer {
    /// The decision.
    pub decision: Decision,
    /// The explanation, if requested. In a box, so that a thousand answers without one are small.
    pub explained: Option<Box<Explained>>,
}

/// The explanation of a decision, and the schema that it is based on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explained {
    /// The subject of the question.
    pub subject: SubjectRef,
    /// The explanation.
    pub explanation: Explanation,
    /// How long decision and explanation took.
    pub took: Duration,
    /// The text of the schema.
    pub schema: Arc<str>,
}

/// The answers to many questions, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BulkCheckAnswer {
    /// The answers. An item that fails does not affect the others.
    pub answers: Vec<Result<ItemAnswer, Error>>,
    /// The state that all answers are based on.
    pub zookie: Zookie,
    /// The floor that made the request stricter.
    pub raised: Option<RaisedFloor>,
}

impl Services {
    /// Answers one question.
    pub async fn check(
        &self,
        call: Call,
        state: impl Into<QuestionState<'_>>,
        item: CheckItem,
        explain: Explain,
    ) -> Result<CheckAnswer, Error> {
        let call = if Mutant::ForeignStore.is_on() { Call { store: StoreId::DEFAULT, ..call } } else { call };
        let types = AnswerTypes::Type(&item.resource.object_type);
        let read_context = self.read_context_of_question(call, state.into(), types).await?;
        self.check_from(call, read_context, item, explain).await
    }

    /// Answers one question from a given basis.
    pub(crate) async fn check_from(
        &self,
        call: Call,
        read_context: ReadContext,
        item: CheckItem,
        explain: Explain,
    ) -> Result<CheckAnswer, Error> {
        let picked = self.pick(&read_context, &item);
        let zookie = read_context.zookie;
        let raised = read_context.raised.clone();
        let part = EvaluationContext(read_context);
        // Most checks take less time than handing them to another thread.
        if explain == Explain::No
            && self.pool.has_time()
            && monotonic() < call.deadline
            && let Some(decision) = part.at_once(&item)
        {
            METRICS.checks.inc();
            self.try_picked(picked, &decision);
            let unexplained = decision_log::note([(&item, Some(&decision))]);
            self.note_paths(call, &part.0, unexplained).await;
            return Ok(CheckAnswer { answer: ItemAnswer { decision, explained: None }, zookie, raised });
        }
        let recorded = with_decisions(|_| Box::new((part.0.clone(), item.clone())));
        let evaluate = move |cancel_token: &CancelToken| {
            let budget = Budget::on_behalf_of(cancel_token.clone());
            let ready = part.ready(part.version(&item))?;
            match explain {
                Explain::Yes => part.explained(&ready, &item, ROOM, &budget),
                Explain::No => {
                    let decision = part.decided(&ready, &item, StorageTier::Disk, &budget)?;
                    Ok(ItemAnswer { decision, explained: None })
                }
            }
        };
        let answer = self.pool.evaluate(call.deadline, evaluate).await?;
        METRICS.checks.inc();
        self.try_picked(picked, &answer.decision);
        if let Some((read_context, item)) = recorded.as_deref() {
            let unexplained = decision_log::note([(item, Some(&answer.decision))]);
            self.note_paths(call, read_context, unexplained).await;
        }
        Ok(CheckAnswer { answer, zookie, raised })
    }

    /// Answers one question about the latest state, whatever bound the request has. Call it before content is changed;
    /// keep the zookie with the content, and use it for the checks of its readers (Zanzibar, section 2.4.4).
    pub async fn check_content_change(&self, call: Call, item: CheckItem) -> Result<CheckAnswer, Error> {
        self.check(call, &Consistency::FullyConsistent, item, Explain::No).await
    }

    /// Answers many questions.
    pub async fn check_bulk(
        &self,
        call: Call,
        state: impl Into<QuestionState<'_>>,
        items: Vec<CheckItem>,
        explain: Explain,
    ) -> Result<BulkCheckAnswer, Error> {
        let state = state.into();
        let count = items.len();
        check_count(count)?;
        let types: BTreeSet<_> = items.iter().map(|item| &item.resource.object_type).collect();
        let scope = AnswerTypes::Types(types.into_iter().collect());
        let read_context = self.read_context_of_question(call, state, scope).await?;
        let room = match explain {
            Explain::No => None,
            Explain::Yes => {
                self.check_explained_schema(call, &read_context, count).await?;
                Some(ExplanationLimits {
                    nodes: (EXPLAINED_NODES_OF_BULK / count.max(1)).clamp(1, ROOM.nodes),
                    bytes: (limits::EXPLAIN_BULK_BYTES / count.max(1)).min(ROOM.bytes),
                })
            }
        };
        let at_once = if Mutant::MixedSnapshots.is_on() { 1 } else { ITEMS_AT_ONCE };
        let parts = (0..count).step_by(at_once).map(move |first| first..count.min(first + at_once));
        let items = Arc::new(items);
        let zookie = read_context.zookie;
        let raised = read_context.raised.clone();
        let read_context = &read_context;
        let items = &items;
        let answers: Vec<Result<ItemAnswer, Error>> = stream::iter(parts)
            .map(|places| async move {
                let part = EvaluationContext(if Mutant::MixedSnapshots.is_on() {
                    self.read_context_as_asked(call, state.consistency).await?
                } else {
                    read_context.clone()
                });
                let items = Arc::clone(items);
                let answer = move |cancel_token: &CancelToken| part.answers(&items[places], room, cancel_token);
                self.pool.evaluate(call.deadline, answer).await
            })
            .buffered(PARTS_AT_ONCE)
            .try_fold(Vec::with_capacity(count), |mut answers, part| async move {
                answers.extend(part);
                Ok(answers)
            })
            .await?;
        METRICS.checks.inc_by(answers.iter().filter(|answer| answer.is_ok()).count() as u64);
        self.try_some(read_context, items, &answers);
        self.note_paths(call, read_context, decision_log::note_all(items, &answers)).await;
        Ok(BulkCheckAnswer { answers, zookie, raised })
    }
}

impl Services {
    /// Limits the size of the answer: as in SpiceDB, each explanation contains the whole schema.
    async fn check_explained_schema(&self, call: Call, read_context: &ReadContext, count: usize) -> Result<(), Error> {
        let read_context = read_context.clone();
        let longest = move || {
            let rolled_out = read_context.rollout().map(|(_, version)| read_context.ready(version)).transpose()?;
            Ok(read_context.schema()?.text.len().max(rolled_out.map_or(0, |ready| ready.text.len())))
        };
        let bytes = self.pool.run(call.deadline, longest).await?;
        let most = limits::EXPLAIN_SCHEMA_BYTES;
        if bytes.saturating_mul(count) <= most {
            return Ok(());
        }
        let message = format!(
            "the answer would contain the schema of {bytes} bytes {count} times, but its limit is {most} bytes; ask for \
             traces of fewer checks at once"
        );
        Err(Error::new(ErrorCode::ResourceExhausted, message))
    }
}

/// The basis for one evaluation thread.
pub(crate) struct EvaluationContext(pub(super) ReadContext);

impl EvaluationContext {
    /// The version of the schema that judges `item`.
    pub(crate) fn version(&self, item: &CheckItem) -> SchemaChoice {
        self.0.version_of_check(&item.resource, &item.subject.object)
    }

    pub(crate) fn ready(&self, version: SchemaChoice) -> Result<Arc<ReadySchema>, Error> {
        #[cfg(feature = "mutants")]
        if Mutant::StaleSchema.is_on()
            && let Some(last) = self.0.last_schema()
        {
            return Ok(last);
        }
        self.0.ready(version)
    }

    /// The decision, if it needs next to no time, no disk, and little stack. All other cases, errors included, are left
    /// to the pool.
    fn at_once(&self, item: &CheckItem) -> Option<Decision> {
        let version = self.version(item);
        let ready =
            if Mutant::StaleSchema.is_on() { self.ready(version).ok()? } else { self.0.ready_at_hand(version)? };
        let budget = Budget {
            max_depth: AT_ONCE_DEPTH,
            max_steps: AT_ONCE_STEPS,
            max_caveat_steps: AT_ONCE_CAVEAT_STEPS,
            cancel_token: CancelToken::default(),
        };
        let decide =
            || part_of_trace!("evaluate").in_scope(|| self.decided(&ready, item, StorageTier::Memory, &budget));
        catch_unwind(AssertUnwindSafe(decide)).ok()?.ok()
    }

    pub(crate) fn decided(
        &self,
        ready: &ReadySchema,
        item: &CheckItem,
        reach: StorageTier,
        budget: &Budget,
    ) -> Result<Decision, Error> {
        #[cfg(feature = "mutants")]
        let question = item.clone();
        #[cfg(feature = "mutants")]
        if Mutant::CacheWithoutIndex.is_on()
            && let Some(known) = ready.decisions.lock().get(&question)
        {
            return Ok(known.clone());
        }
        let CheckItem { resource, permission, subject, context } = item;
        let check_context = self.0.check_context(context.clone());
        let tuples = self.0.view.reader(reach);
        let outcome = engine::check(&ready.plan, &*tuples, resource, permission, subject, &check_context, budget)?;
        #[cfg(feature = "mutants")]
        ready.decisions.lock().insert(question, outcome.decision.clone());
        Ok(outcome.decision)
    }

    /// Answers the items, with explanations if there is `room` for them.
    pub(crate) fn answers(
        &self,
        items: &[CheckItem],
        room: Option<ExplanationLimits>,
        cancel_token: &CancelToken,
    ) -> Result<Vec<Result<ItemAnswer, Error>>, Error> {
        let mut by_version: BTreeMap<SchemaChoice, Vec<usize>> = BTreeMap::new();
        for (place, item) in items.iter().enumerate() {
            by_version.entry(self.version(item)).or_default().push(place);
        }
        if let (Some((version, _)), true) = (by_version.first_key_value(), by_version.len() == 1) {
            return self.answers_by(*version, items, room, cancel_token);
        }
        // During a rollout, two versions apply.
        let mut answers: Vec<Option<Result<ItemAnswer, Error>>> = items.iter().map(|_| None).collect();
        for (version, places) in by_version {
            let own: Vec<CheckItem> = places.iter().map(|place| items[*place].clone()).collect();
            for (place, answer) in places.into_iter().zip(self.answers_by(version, &own, room, cancel_token)?) {
                answers[place] = Some(answer);
            }
        }
        Ok(answers.into_iter().map(|answer| answer.expect("each item has one version")).collect())
    }

    /// Answers items that are all judged by one version.
    fn answers_by(
        &self,
        version: SchemaChoice,
        items: &[CheckItem],
        room: Option<ExplanationLimits>,
        cancel_token: &CancelToken,
    ) -> Result<Vec<Result<ItemAnswer, Error>>, Error> {
        let ready = self.ready(version)?;
        let budget = Budget::on_behalf_of(cancel_token.clone());
        if let Some(room) = room {
            return Ok(items.iter().map(|item| self.explained(&ready, item, room, &budget)).collect());
        }
        let outcomes =
            engine::check_bulk(&ready.plan, &*self.0.view.tuples(), items, self.0.now, &self.0.suspended, &budget);
        Ok(outcomes
            .into_iter()
            .map(|outcome| Ok(ItemAnswer { decision: outcome?.decision, explained: None }))
            .collect())
    }

    pub(crate) fn explained(
        &self,
        ready: &ReadySchema,
        item: &CheckItem,
        room: ExplanationLimits,
        budget: &Budget,
    ) -> Result<ItemAnswer, Error> {
        let begin = Instant::now();
        let tuples = self.0.view.tuples();
        let (outcome, explanation) =
            engine::explain(&ready.plan, &*tuples, item, self.0.now, &self.0.suspended, budget, room)?;
        let subject = item.subject.clone();
        let schema = Arc::clone(&ready.text);
        let explained = Explained { subject, explanation, took: begin.elapsed(), schema };
        Ok(ItemAnswer { decision: outcome.decision, explained: Some(Box::new(explained)) })
    }
}

#[cfg(test)]
mod tests;
