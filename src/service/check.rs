//! Answers permission checks, single or in bulk. All checks of a request are answered from one view (read-only
//! snapshot).

pub(crate) mod decision_log;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use quorate_consistency::{AnswerTypes, RaisedFloor, Zookie};
use quorate_core::engine::{Budget, CancelToken, CheckItem, ExplanationLimits};
use quorate_core::model::{Error, ErrorCode, StoreId, limits};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_runtime::request_attributes::with_decisions;
use quorate_runtime::telemetry::METRICS;
use quorate_storage::store::StorageTier;

use crate::backend::{Backend, PendingCheck, QueryState, ReadContext, ReadPath};
use crate::evaluation::EvaluationContext;
use crate::tuples::validation::check_count;
use crate::{Call, Consistency, ItemAnswer, ShadowService};

/// Items of a bulk check that are evaluated together, and can share intermediate results.
const ITEMS_AT_ONCE: usize = 256;
/// Parts of one bulk check that are evaluated at the same time.
const PARTS_AT_ONCE: usize = 4;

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

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckAnswer {
    /// The decision, and its explanation if requested.
    pub answer: ItemAnswer,
    /// The state that the answer is based on.
    pub zookie: Zookie,
    /// The floor that made the request stricter.
    pub raised: Option<RaisedFloor>,
}

/// The answers to many queries, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BulkCheckAnswer {
    /// The answers. An item that fails does not affect the others.
    pub answers: Vec<Result<ItemAnswer, Error>>,
    /// The state that all answers are based on.
    pub zookie: Zookie,
    /// The floor that made the request stricter.
    pub raised: Option<RaisedFloor>,
}

/// Answers checks, one or many at once.
#[derive(Clone)]
pub struct CheckService {
    backend: Arc<Backend>,
    shadows: ShadowService,
}

impl CheckService {
    pub(crate) fn new(backend: &Arc<Backend>, shadows: &ShadowService) -> Self {
        Self { backend: Arc::clone(backend), shadows: shadows.clone() }
    }

    pub fn check<'a>(
        &'a self,
        call: Call,
        state: QueryState<'a>,
        item: CheckItem,
        explain: Explain,
    ) -> BoxFuture<'a, Result<CheckAnswer, Error>> {
        Box::pin(async move {
            let call = if Mutant::ForeignStore.is_on() { Call { store: StoreId::DEFAULT, ..call } } else { call };
            let pending = PendingCheck::default();
            let answer = self.read_and_evaluate(call, state, item, explain, ReadPath::Check(&pending)).await;
            self.backend.when_stable(call, pending, answer).await
        })
    }

    async fn read_and_evaluate(
        &self,
        call: Call,
        state: QueryState<'_>,
        item: CheckItem,
        explain: Explain,
        path: ReadPath<'_>,
    ) -> Result<CheckAnswer, Error> {
        let types = AnswerTypes::Type(&item.resource.object_type);
        let mut read_context = self.backend.context_for_permissions(call, state, types, path).await?;
        if !read_context.silent.is_empty() {
            read_context =
                Box::pin(self.after_gate(call, state, std::slice::from_ref(&item), read_context, path)).await?;
        }
        self.evaluate(call, read_context, item, explain).await
    }

    /// A newer read context, if the gate of a job refuses the checks in this one, and ends soon.
    async fn after_gate(
        &self,
        call: Call,
        state: QueryState<'_>,
        items: &[CheckItem],
        read_context: ReadContext,
        path: ReadPath<'_>,
    ) -> Result<ReadContext, Error> {
        if !self.backend.await_gate(call, &read_context, items).await? {
            return Ok(read_context);
        }
        let types: BTreeSet<_> = items.iter().map(|item| &item.resource.object_type).collect();
        self.backend.context_for_permissions(call, state, AnswerTypes::Types(types.into_iter().collect()), path).await
    }

    /// Answers one query from a given read context.
    pub(crate) async fn evaluate(
        &self,
        call: Call,
        read_context: ReadContext,
        item: CheckItem,
        explain: Explain,
    ) -> Result<CheckAnswer, Error> {
        let sample = self.shadows.sample(&read_context, &item);
        let zookie = read_context.zookie;
        let raised = read_context.raised.clone();
        let part = EvaluationContext(read_context);
        // Most checks take less time than handing them to another thread, also when the node is overloaded.
        if explain == Explain::No
            && self.backend.pool.has_threads()
            && monotonic() < call.deadline
            && let Some(decision) = part.decide_inline(&item)
        {
            METRICS.checks.inc();
            self.shadows.submit_sample(sample, &decision);
            let unexplained = decision_log::note_inline(&part, &item, &decision);
            self.note_paths(call, &part.0, unexplained).await;
            return Ok(CheckAnswer { answer: ItemAnswer { decision, explained: None }, zookie, raised });
        }
        let recorded = with_decisions(|_| Box::new((part.0.clone(), item.clone())));
        let evaluate = move |cancel_token: &CancelToken| {
            let budget = Budget::on_behalf_of(cancel_token.clone());
            let ready = part.ready(part.version(&item))?;
            match explain {
                Explain::Yes => part.explained(&ready, &item, ExplanationLimits::OF_ONE_CHECK, &budget),
                Explain::No => {
                    let decision = part.decided(&ready, &item, StorageTier::Disk, &budget)?;
                    Ok(ItemAnswer { decision, explained: None })
                }
            }
        };
        let answer = self.backend.pool.evaluate(call.deadline, evaluate).await?;
        METRICS.checks.inc();
        self.shadows.submit_sample(sample, &answer.decision);
        if let Some((read_context, item)) = recorded.as_deref() {
            let unexplained = decision_log::note([(item, Some(&answer.decision))]);
            self.note_paths(call, read_context, unexplained).await;
        }
        Ok(CheckAnswer { answer, zookie, raised })
    }

    /// Answers one query about the latest state, whatever bound the request has. Call it before content is changed;
    /// keep the zookie with the content, and use it for the checks of its readers (Zanzibar, section 2.4.4).
    ///
    /// It trusts no read lease, and its zookie is stable: no later linearizable read is older than the content.
    pub fn check_content_change(&self, call: Call, item: CheckItem) -> BoxFuture<'_, Result<CheckAnswer, Error>> {
        Box::pin(async move {
            let state = (&Consistency::FullyConsistent).into();
            let answer = self.read_and_evaluate(call, state, item, Explain::No, ReadPath::Leader).await;
            // Afterwards, when this node knows whether the store is a copy.
            crate::backend::refuse_content_change(&**self.backend.views()?, call.store)?;
            answer
        })
    }

    /// Answers many queries.
    pub fn check_bulk<'a>(
        &'a self,
        call: Call,
        state: QueryState<'a>,
        items: Vec<CheckItem>,
        explain: Explain,
    ) -> BoxFuture<'a, Result<BulkCheckAnswer, Error>> {
        Box::pin(async move {
            let pending = PendingCheck::default();
            let answer = self.read_and_evaluate_bulk(call, state, items, explain, ReadPath::Check(&pending)).await;
            self.backend.when_stable(call, pending, answer).await
        })
    }

    async fn read_and_evaluate_bulk(
        &self,
        call: Call,
        state: QueryState<'_>,
        items: Vec<CheckItem>,
        explain: Explain,
        path: ReadPath<'_>,
    ) -> Result<BulkCheckAnswer, Error> {
        let count = items.len();
        check_count(count)?;
        let types: BTreeSet<_> = items.iter().map(|item| &item.resource.object_type).collect();
        let scope = AnswerTypes::Types(types.into_iter().collect());
        let mut read_context = self.backend.context_for_permissions(call, state, scope, path).await?;
        if !read_context.silent.is_empty() {
            read_context = Box::pin(self.after_gate(call, state, &items, read_context, path)).await?;
        }
        let explanation_limits = match explain {
            Explain::No => None,
            Explain::Yes => {
                self.check_explained_schema(call, &read_context, count).await?;
                Some(ExplanationLimits {
                    nodes: (EXPLAINED_NODES_OF_BULK / count.max(1)).clamp(1, ExplanationLimits::OF_ONE_CHECK.nodes),
                    bytes: (limits::EXPLAIN_BULK_BYTES / count.max(1)).min(ExplanationLimits::OF_ONE_CHECK.bytes),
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
            .map(|indexes| async move {
                let mut part = EvaluationContext(read_context.clone());
                if Mutant::MixedSnapshots.is_on() {
                    part.0 = self.backend.context_without_floors(call, state.consistency).await?;
                }
                let items = Arc::clone(items);
                let answer =
                    move |cancel_token: &CancelToken| part.answers(&items[indexes], explanation_limits, cancel_token);
                self.backend.pool.evaluate(call.deadline, answer).await
            })
            .buffered(PARTS_AT_ONCE)
            .try_fold(Vec::with_capacity(count), |mut answers, part| async move {
                answers.extend(part);
                Ok(answers)
            })
            .await?;
        METRICS.checks.inc_by(answers.iter().filter(|answer| answer.is_ok()).count() as u64);
        self.shadows.sample_bulk(read_context, items, &answers);
        self.note_paths(call, read_context, decision_log::note_all(items, &answers)).await;
        Ok(BulkCheckAnswer { answers, zookie, raised })
    }

    /// Limits the size of the answer: as in SpiceDB, each explanation contains the whole schema.
    async fn check_explained_schema(&self, call: Call, read_context: &ReadContext, count: usize) -> Result<(), Error> {
        let read_context = read_context.clone();
        let longest = move || {
            let rolled_out = read_context.rollout().map(|(_, version)| read_context.ready(version)).transpose()?;
            Ok(read_context.schema()?.text.len().max(rolled_out.map_or(0, |ready| ready.text.len())))
        };
        let bytes = self.backend.pool.run(call.deadline, longest).await?;
        let max_bytes = limits::EXPLAIN_SCHEMA_BYTES;
        if bytes.saturating_mul(count) <= max_bytes {
            return Ok(());
        }
        let message = format!(
            "the answer would contain the schema of {bytes} bytes {count} times, but its limit is {max_bytes} bytes; ask for \
             traces of fewer checks at once"
        );
        Err(Error::new(ErrorCode::ResourceExhausted, message))
    }
}

#[cfg(test)]
mod tests;
