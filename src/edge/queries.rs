//! Evaluates the checks and lookups that an edge's server receives. Unlike an in-process check, such a query may wait
//! for a newer state or run on a separate thread. If the edge cannot answer, the query may then go to a node.

use std::sync::Arc;
use std::time::Duration;

use quorate_audit::{resource_lookup, subject_lookup};
use quorate_convert::{Zookie, ZookieList};
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{
    BatchContext, Budget, CancelToken, CheckError, CheckItem, Explanation, FoundResource, FoundSubject, LookupBudget,
    LookupError, ResourceLookup, ResourceQuery, RolloutCheck, SubjectLookup, SubjectQuery,
};
use quorate_core::model::{Decision, Error, ObjectRef, RelationName, Revision, RolloutBy, TimeBounds, TypeName};
use quorate_core::store::StoreError;

use crate::answer::{Answer, NoAnswer};
use crate::call_record::{note_decisions, note_index};
use crate::freshness::Freshness;
use crate::shared::Shared;
use crate::state::State;

/// The longest list that an edge returns. Longer lists come from a node, which streams them.
pub(crate) const MAX_LIST_ITEMS: usize = 100_000;
/// The time limit for a query that takes a separate thread.
const EVALUATION_TIMEOUT: Duration = Duration::from_secs(5);
/// The most queries answered together on the calling thread; more take a separate thread.
const MAX_INLINE_CHECKS: usize = 16;

#[derive(Debug)]
pub(crate) struct ListResult<T> {
    pub(crate) all: Vec<T>,
    /// The state that it comes from.
    pub(crate) zookie: Zookie,
    /// The first state with the same relationships and schemas: only expirations can make a difference to the list since
    /// then.
    pub(crate) since: Zookie,
}

/// The answers to queries from one state.
struct Answers {
    decisions: Vec<Result<Decision, Error>>,
    /// For the audit log: why each was allowed, if its type is recorded. Empty without a log.
    explanations: Vec<Option<Explanation>>,
}

impl Shared {
    /// Waits for a state that is fresh enough. If it does not arrive in time, a node must answer.
    async fn await_state(&self, freshness: &Freshness) -> Result<(), NoAnswer> {
        let token = match freshness {
            Freshness::Fast => return Ok(()),
            Freshness::NodeOnly => return Err(NoAnswer::NotFresh),
            Freshness::AtLeast(token) => token,
        };
        // A node decides about tokens of SpiceDB or of another cluster: it may be set to refuse them.
        let zookies = ZookieList::decode(token).map_err(NoAnswer::Wrong)?;
        let wanted = zookies.sole().ok_or(NoAnswer::NotFresh)?;
        let lineage = self.state.load().as_ref().ok_or(NoAnswer::Unavailable)?.zookie.lineage;
        if wanted.lineage != lineage {
            return Err(NoAnswer::NotFresh);
        }
        let has_arrived = |index: &u64| Revision::new(*index) >= wanted.revision;
        // Most clients ask for a state that arrived long ago.
        if !has_arrived(&self.changed.borrow()) {
            let mut changed = self.changed.subscribe();
            // Boxed, as in `ask`.
            let waited = Box::pin(tokio::time::timeout(self.settings.patience, changed.wait_for(has_arrived)));
            if !matches!(waited.await, Ok(Ok(_))) {
                return Err(NoAnswer::NotFresh);
            }
        }
        let state = self.state.load();
        let lost = state.as_ref().and_then(|state| state.sent_floors.as_ref()).map_or(&[][..], |it| &it.lost_zookies);
        let is_lost = |Zookie { lineage, revision, .. }| {
            lost.iter()
                .any(|it| it.lineage == lineage.0 && it.after < revision.index() && revision.index() <= it.through)
        };
        if zookies.all().any(is_lost) { Err(NoAnswer::Wrong(Zookie::discarded())) } else { Ok(()) }
    }

    /// Answers one query. Rare paths are boxed: otherwise their futures would enlarge that of every query.
    pub(crate) async fn ask(self: &Arc<Self>, item: &CheckItem, freshness: &Freshness) -> Result<Answer, NoAnswer> {
        self.note_checks(std::slice::from_ref(item), false, freshness);
        self.await_state(freshness).await?;
        let (answer, explanations) = if self.records_all(item) {
            let (mut answers, zookie) = Box::pin(self.decide_all(Arc::new(vec![item.clone()]))).await?;
            let decision = answers.decisions.pop().ok_or(NoAnswer::Unavailable)?.map_err(NoAnswer::Wrong)?;
            (Answer { decision, zookie }, answers.explanations)
        } else {
            (self.decide(item).await?, Vec::new())
        };
        note_decisions([(item, Some(&answer.decision))], &explanations);
        note_index(answer.zookie);
        Ok(answer)
    }

    async fn decide(self: &Arc<Self>, item: &CheckItem) -> Result<Answer, NoAnswer> {
        match self.check_inline(item) {
            Err(NoAnswer::Large) => {}
            answered => return answered,
        }
        let shared = Arc::clone(self);
        let item = item.clone();
        let work = move |cancel_token: &CancelToken| shared.check(&item, &Budget::on_behalf_of(cancel_token.clone()));
        Box::pin(self.pool.run(EVALUATION_TIMEOUT, work)).await
    }

    /// Answers many queries from one state. An invalid query does not affect the others.
    pub(crate) async fn ask_all(
        self: &Arc<Self>,
        items: Arc<Vec<CheckItem>>,
        freshness: &Freshness,
    ) -> Result<(Vec<Result<Decision, Error>>, Zookie), NoAnswer> {
        self.note_checks(&items, true, freshness);
        self.await_state(freshness).await?;
        let (Answers { decisions, explanations }, zookie) = self.decide_all(Arc::clone(&items)).await?;
        note_decisions(items.iter().zip(decisions.iter().map(|decision| decision.as_ref().ok())), &explanations);
        note_index(zookie);
        Ok((decisions, zookie))
    }

    async fn decide_all(self: &Arc<Self>, items: Arc<Vec<CheckItem>>) -> Result<(Answers, Zookie), NoAnswer> {
        let each = |shared: &Self, items: &[CheckItem], budget: &Budget, is_first: bool| {
            shared.answer(|state, now| {
                shared.meets_floors(state, items.iter().map(|item| &item.resource.object_type))?;
                let answers = items.iter().map(|item| match state.check_at(now, item, budget) {
                    // If one query needs a node, all are sent there, since all answers must come from one state.
                    Err(error @ CheckError::Store(_)) => Err(error),
                    Err(error) if is_first && is_budget_exceeded(&error) => Err(error),
                    answered => Ok(state.refuse_silent_check(item).and(answered.map_err(Error::from))),
                });
                let decisions = answers.collect::<Result<Vec<_>, CheckError>>()?;
                let explained = |(item, decision): (&CheckItem, &Result<Decision, Error>)| {
                    let Some(decision) = decision.as_ref().ok().filter(|_| shared.records_all(item)) else {
                        return Ok(None);
                    };
                    shared.sample(item, decision, state);
                    match (*decision == Decision::Allowed).then(|| state.explain(now, item, budget)) {
                        Some(Err(error)) if is_first && is_budget_exceeded(&error) => Err(error),
                        // A path that cannot be found changes no answer.
                        found => Ok(found.and_then(Result::ok)),
                    }
                };
                let recorded = items.iter().zip(&decisions).take_while(|_| shared.audit_log().is_some());
                let explanations = recorded.map(explained).collect::<Result<Vec<_>, CheckError>>()?;
                Ok(Answers { decisions, explanations })
            })
        };
        if items.len() <= MAX_INLINE_CHECKS {
            match each(self, &items, &Self::inline_budget(), true) {
                Err(NoAnswer::Large) => {}
                answered => return answered,
            }
        }
        let shared = Arc::clone(self);
        let work =
            move |cancel_token: &CancelToken| each(&shared, &items, &Budget::on_behalf_of(cancel_token.clone()), false);
        self.pool.run(EVALUATION_TIMEOUT, work).await
    }

    /// All objects of a type on which a subject has a permission, unless there are more than `most`.
    pub(crate) async fn resources(
        self: &Arc<Self>,
        query: ResourceQuery,
        context: CaveatContext,
        most: usize,
        freshness: &Freshness,
    ) -> Result<ListResult<FoundResource>, NoAnswer> {
        self.note_lookup(|| resource_lookup(&query), freshness);
        let about = (query.resource_type.clone(), query.permission.clone(), query.subject.object.clone());
        self.list(about, (RolloutBy::Resource, most), freshness, move |state, now, cancel_token| {
            let check_context = state.check_context(now, context);
            let mut plan = state.plan_for_list(&query.subject.object);
            let mut divided = None;
            if let Some((rollout, plans)) = state.division(RolloutBy::Resource) {
                let check = RolloutCheck::of_resources(rollout, query.clone(), check_context.clone());
                let (walked, checking) = check.walked_and_checking(plans);
                (plan, divided) = (walked, Some((check, checking)));
            }
            let mut lookup = ResourceLookup::new(plan, query, check_context, now.earliest, 0, LookupBudget::default())?;
            gather(most, || {
                let batch_context = batch_context(state, now, cancel_token);
                match (lookup.next_batch(plan, &state.view, &batch_context, usize::MAX)?, &divided) {
                    (Some(found), Some((check, plan))) => {
                        check.apply(plan, &state.view, &batch_context, found).map(Some)
                    }
                    (found, _) => Ok(found),
                }
            })
        })
        .await
    }

    /// All subjects of a kind that have a permission on an object, unless there are more than `most`.
    pub(crate) async fn subjects(
        self: &Arc<Self>,
        query: SubjectQuery,
        context: CaveatContext,
        (returns_exceptions, most): (bool, usize),
        freshness: &Freshness,
    ) -> Result<ListResult<FoundSubject>, NoAnswer> {
        self.note_lookup(|| subject_lookup(&query), freshness);
        let about = (query.resource.object_type.clone(), query.permission.clone(), query.resource.clone());
        self.list(about, (RolloutBy::Subject, most), freshness, move |state, now, cancel_token| {
            let check_context = state.check_context(now, context);
            let mut plan = state.plan_for_list(&query.resource);
            let mut divided = None;
            if let Some((rollout, plans)) = state.division(RolloutBy::Subject) {
                let (query, context, walked_at) = (query.clone(), check_context.clone(), Some(now.earliest));
                let check =
                    RolloutCheck::of_subjects(rollout, query, context, (plans, &state.view), walked_at, cancel_token)?;
                let (walked, checking) = check.walked_and_checking(plans);
                (plan, divided) = (walked, Some((check, checking)));
            }
            let mut lookup = SubjectLookup::new(plan, query, check_context, LookupBudget::default())?
                .collecting_exceptions(returns_exceptions);
            gather(most, || {
                let batch_context = batch_context(state, now, cancel_token);
                match (lookup.next_batch(plan, &state.view, &batch_context)?, &divided) {
                    (Some(found), Some((check, plan))) => {
                        check.apply(plan, &state.view, &batch_context, found, returns_exceptions).map(Some)
                    }
                    (found, _) => Ok(found),
                }
            })
        })
        .await
    }

    async fn list<T: Send + 'static>(
        self: &Arc<Self>,
        (about, permission, asked_for): (TypeName, RelationName, ObjectRef),
        (listed, most): (RolloutBy, usize),
        freshness: &Freshness,
        lookup: impl FnOnce(&State, TimeBounds, &CancelToken) -> Result<Vec<T>, LookupError> + Send + 'static,
    ) -> Result<ListResult<T>, NoAnswer> {
        self.await_state(freshness).await?;
        let shared = Arc::clone(self);
        let work = move |cancel_token: &CancelToken| {
            // Separates errors of the lookup from errors of the edge.
            let ((found, since), zookie) = shared.answer(|state, now| {
                shared.meets_floors(state, [&about])?;
                let divided = state.division(listed).map(|(_, plans)| plans);
                let sole = [state.plan_for_list(&asked_for)];
                for plan in divided.as_ref().map_or(&sole[..], |plans| &plans[..]) {
                    state.refuse_silent(plan, &about, &permission).map_err(NoAnswer::Wrong)?;
                }
                Ok((lookup(state, now, cancel_token), state.since()))
            })?;
            match found {
                Ok(found) if found.len() > most => Err(NoAnswer::Large),
                Ok(all) => Ok(ListResult { all, zookie, since }),
                Err(LookupError::Store(StoreError::NotInMemory)) => Err(NoAnswer::NotHeld),
                Err(LookupError::Check(error)) => Err(error.into()),
                Err(error) => Err(NoAnswer::Wrong(error.into())),
            }
        };
        self.pool.run(EVALUATION_TIMEOUT, work).await.inspect(|found: &ListResult<T>| note_index(found.zookie))
    }
}

/// For a batch of a lookup that `began` then. Grants keep expiring during the lookup, but its state gets no more current.
fn batch_context(state: &State, began: TimeBounds, cancel_token: &CancelToken) -> BatchContext {
    let now = TimeBounds { earliest: began.earliest, latest: state.now().latest.max(began.latest) };
    BatchContext { now, cancel_token: cancel_token.clone(), until_seen: None }
}

fn is_budget_exceeded(error: &CheckError) -> bool {
    matches!(
        error,
        CheckError::DepthExceeded { .. } | CheckError::StepsExceeded { .. } | CheckError::CaveatStepsExceeded { .. }
    )
}

/// All batches of a lookup; stops when there are more than `most` results.
fn gather<T>(
    most: usize,
    mut next: impl FnMut() -> Result<Option<Vec<T>>, LookupError>,
) -> Result<Vec<T>, LookupError> {
    let mut all = Vec::new();
    while let Some(batch) = next()? {
        all.extend(batch);
        if all.len() > most {
            break;
        }
    }
    Ok(all)
}
