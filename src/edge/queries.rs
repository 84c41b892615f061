//! Questions from other processes: they may wait for a newer state, use a separate thread, or be answered by a node.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_audit::{resource_lookup, subject_lookup};
use quorate_convert::{Zookie, ZookieError};
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{
    BatchContext, Budget, CancelToken, CheckError, CheckItem, Explanation, FoundResource, FoundSubject, LookupBudget,
    LookupError, ResourceLookup, ResourceQuestion, SubjectLookup, SubjectQuestion,
};
use quorate_core::model::{Decision, Error, ErrorCode, Revision, TypeName};
use quorate_core::store::StoreError;
use quorate_wire::authzed::v1::Consistency;
use quorate_wire::authzed::v1::consistency::Requirement;
use tokio::sync::{Semaphore, oneshot};

use crate::call_record::{note_decisions, note_index};
use crate::edge::Shared;
use crate::state::State;

/// The longest list that an edge returns. Longer lists come from a node, which streams them.
const LONGEST_LIST: usize = 100_000;
/// The time limit for a question that takes a separate thread.
const PATIENCE: Duration = Duration::from_secs(5);
/// The most questions answered together on the calling thread; more take a separate thread.
const FEW: usize = 16;

/// The required freshness of an answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Any state that the edge has.
    Fast,
    /// At least the state of this zookie, which may be of another cluster.
    AtLeast(String),
    /// A state that only a node can provide.
    OfNode,
}

impl Freshness {
    pub(crate) fn of(consistency: Option<&Consistency>) -> Self {
        match consistency.map(|consistency| &consistency.requirement) {
            None | Some(Some(Requirement::MinimizeLatency(true))) => Self::Fast,
            Some(Some(Requirement::AtLeastAsFresh(token))) => Self::AtLeast(token.token.clone()),
            // An invalid requirement is sent to a node, which rejects it.
            Some(
                None
                | Some(
                    Requirement::MinimizeLatency(false)
                    | Requirement::FullyConsistent(_)
                    | Requirement::AtExactSnapshot(_),
                ),
            ) => Self::OfNode,
        }
    }
}

/// A whole list.
#[derive(Debug)]
pub(crate) struct ListResult<T> {
    pub(crate) all: Vec<T>,
    /// The state that it comes from.
    pub(crate) zookie: Zookie,
    /// The first state with the same relationships and schemas: only expirations can make a difference to the list since
    /// then.
    pub(crate) since: Zookie,
}

/// The answers to questions from one state.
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
            Freshness::OfNode => return Err(NoAnswer::NotFresh),
            Freshness::AtLeast(token) => token,
        };
        let wanted = match Zookie::decode(token) {
            Ok(wanted) => wanted,
            // As on a node, it means full consistency.
            Err(ZookieError::OfSpicedb) => return Err(NoAnswer::NotFresh),
            Err(error) => return Err(NoAnswer::Wrong(error.into())),
        };
        let lineage = self.state.load().as_ref().ok_or(NoAnswer::Unavailable)?.zookie.lineage;
        if wanted.lineage != lineage {
            return Err(NoAnswer::NotFresh);
        }
        let has_arrived = |index: &u64| Revision::new(*index) >= wanted.revision;
        // Most clients ask for a state that arrived long ago.
        if has_arrived(&self.changed.borrow()) {
            return Ok(());
        }
        let mut changed = self.changed.subscribe();
        // Boxed, as in `ask`.
        match Box::pin(tokio::time::timeout(self.settings.patience, changed.wait_for(has_arrived))).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(NoAnswer::NotFresh),
        }
    }

    /// Answers one question. The future of every question has room for all that is not boxed, so what few need is.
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
        match self.check_at_once(item) {
            Err(NoAnswer::Large) => {}
            answered => return answered,
        }
        let shared = Arc::clone(self);
        let item = item.clone();
        let work = move |cancel_token: &CancelToken| shared.check(&item, &Budget::on_behalf_of(cancel_token.clone()));
        Box::pin(self.pool.run(PATIENCE, work)).await
    }

    /// Answers many questions from one state. An invalid question does not affect the others.
    pub(crate) async fn ask_all(
        self: &Arc<Self>,
        items: Vec<CheckItem>,
        freshness: &Freshness,
    ) -> Result<(Vec<Result<Decision, Error>>, Zookie), NoAnswer> {
        self.note_checks(&items, true, freshness);
        self.await_state(freshness).await?;
        let items = Arc::new(items);
        let (Answers { decisions, explanations }, zookie) = self.decide_all(Arc::clone(&items)).await?;
        note_decisions(items.iter().zip(decisions.iter().map(|decision| decision.as_ref().ok())), &explanations);
        note_index(zookie);
        Ok((decisions, zookie))
    }

    async fn decide_all(self: &Arc<Self>, items: Arc<Vec<CheckItem>>) -> Result<(Answers, Zookie), NoAnswer> {
        let each = |shared: &Self, items: &[CheckItem], budget: &Budget, is_first: bool| {
            shared.answer(|state| {
                shared.meets_floors(state, items.iter().map(|item| &item.resource.object_type))?;
                let answers = items.iter().map(|item| match state.check(item, budget) {
                    // If one question needs a node, all are sent there, since all answers must come from one state.
                    Err(error @ CheckError::Store(_)) => Err(error),
                    Err(error) if is_first && is_for_want_of_budget(&error) => Err(error),
                    answered => Ok(answered.map_err(Error::from)),
                });
                let decisions = answers.collect::<Result<Vec<_>, CheckError>>()?;
                let explained = |(item, decision): (&CheckItem, &Result<Decision, Error>)| {
                    let Some(decision) = decision.as_ref().ok().filter(|_| shared.records_all(item)) else {
                        return Ok(None);
                    };
                    shared.sample(item, decision, state);
                    match (*decision == Decision::Allowed).then(|| state.explain(item, budget)) {
                        Some(Err(error)) if is_first && is_for_want_of_budget(&error) => Err(error),
                        // A path that cannot be found changes no answer.
                        found => Ok(found.and_then(Result::ok)),
                    }
                };
                let recorded = items.iter().zip(&decisions).take_while(|_| shared.audit_log().is_some());
                let explanations = recorded.map(explained).collect::<Result<Vec<_>, CheckError>>()?;
                Ok(Answers { decisions, explanations })
            })
        };
        if items.len() <= FEW {
            match each(self, &items, &Self::at_once(), true) {
                Err(NoAnswer::Large) => {}
                answered => return answered,
            }
        }
        let shared = Arc::clone(self);
        let work =
            move |cancel_token: &CancelToken| each(&shared, &items, &Budget::on_behalf_of(cancel_token.clone()), false);
        self.pool.run(PATIENCE, work).await
    }

    /// All objects of a type on which a subject has a permission.
    pub(crate) async fn resources(
        self: &Arc<Self>,
        (question, context): (ResourceQuestion, CaveatContext),
        freshness: &Freshness,
    ) -> Result<ListResult<FoundResource>, NoAnswer> {
        self.note_lookup(|| resource_lookup(&question), freshness);
        let about = question.resource_type.clone();
        self.list(about, freshness, move |state, cancel_token| {
            let plan = state.plan_of_list(&question.subject.object);
            let check_context = state.check_context(context);
            let now = check_context.now;
            let mut lookup =
                ResourceLookup::new(plan, question.clone(), check_context, now, 0, LookupBudget::default())?;
            gather(|| {
                let turn = BatchContext { now: state.now(), cancel_token: cancel_token.clone() };
                lookup.next_batch(plan, &state.view, &turn, usize::MAX)
            })
        })
        .await
    }

    /// All subjects of a kind that have a permission on an object.
    pub(crate) async fn subjects(
        self: &Arc<Self>,
        question: SubjectQuestion,
        context: CaveatContext,
        freshness: &Freshness,
    ) -> Result<ListResult<FoundSubject>, NoAnswer> {
        self.note_lookup(|| subject_lookup(&question), freshness);
        let about = question.resource.object_type.clone();
        self.list(about, freshness, move |state, cancel_token| {
            let plan = state.plan_of_list(&question.resource);
            let check_context = state.check_context(context);
            let mut lookup = SubjectLookup::new(plan, question.clone(), check_context, LookupBudget::default())?;
            gather(|| {
                lookup.next_batch(
                    plan,
                    &state.view,
                    &BatchContext { now: state.now(), cancel_token: cancel_token.clone() },
                )
            })
        })
        .await
    }

    async fn list<T: Send + 'static>(
        self: &Arc<Self>,
        about: TypeName,
        freshness: &Freshness,
        look: impl FnOnce(&State, &CancelToken) -> Result<Vec<T>, LookupError> + Send + 'static,
    ) -> Result<ListResult<T>, NoAnswer> {
        self.await_state(freshness).await?;
        let shared = Arc::clone(self);
        let work = move |cancel_token: &CancelToken| {
            // Separates errors of the lookup from errors of the edge.
            let ((found, since), zookie) = shared.answer(|state| {
                shared.meets_floors(state, [&about])?;
                Ok((look(state, cancel_token), state.since()))
            })?;
            match found {
                Ok(found) if found.len() > LONGEST_LIST => Err(NoAnswer::Large),
                Ok(all) => Ok(ListResult { all, zookie, since }),
                Err(LookupError::Store(StoreError::NotInMemory)) => Err(NoAnswer::NotHeld),
                Err(LookupError::Check(error)) => Err(error.into()),
                Err(error) => Err(NoAnswer::Wrong(error.into())),
            }
        };
        self.pool.run(PATIENCE, work).await.inspect(|found: &ListResult<T>| note_index(found.zookie))
    }
}

fn is_for_want_of_budget(error: &CheckError) -> bool {
    matches!(
        error,
        CheckError::DepthExceeded { .. } | CheckError::StepsExceeded { .. } | CheckError::CaveatStepsExceeded { .. }
    )
}

/// All batches of a lookup; stops when there are too many results for an edge.
fn gather<T>(mut next: impl FnMut() -> Result<Option<Vec<T>>, LookupError>) -> Result<Vec<T>, LookupError> {
    let mut all = Vec::new();
    while let Some(batch) = next()? {
        all.extend(batch);
        if all.len() > LONGEST_LIST {
            break;
        }
    }
    Ok(all)
}

// The result of a question.

/// An answer, and the state that it comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The decision.
    pub decision: Decision,
    /// The state.
    pub zookie: Zookie,
}

/// Why an edge cannot answer a question. None of these means a denial, let alone an allow.
#[derive(Debug, thiserror::Error)]
pub enum NoAnswer {
    /// The edge may not answer now: it is loading, has no lease, or was fenced by the cluster.
    #[error("the edge cannot answer now, because it has no valid lease from the cluster; try again soon")]
    Unavailable,
    /// The edge does not hold all relationships that the answer depends on.
    #[error(
        "the edge does not have the data for this question; ask a node, or add the permission to the edge's \
             --question"
    )]
    NotHeld,
    /// The question requires a newer state than the edge has.
    #[error("the edge has no state that is fresh enough for this question; ask a node")]
    NotFresh,
    /// The floor of a type requires more than the edge can guarantee.
    #[error("objects of type `{0}` have a floor that the edge cannot guarantee now; ask a node")]
    BelowFloor(TypeName),
    /// The question takes more work than the calling thread should do.
    #[error("the question takes too much work to be answered at once")]
    Large,
    /// The question itself is invalid.
    #[error(transparent)]
    Wrong(Error),
}

impl From<NoAnswer> for Error {
    fn from(why: NoAnswer) -> Self {
        let message = why.to_string();
        match why {
            NoAnswer::Unavailable | NoAnswer::NotHeld | NoAnswer::NotFresh | NoAnswer::BelowFloor(_) => {
                Self::new(ErrorCode::Unavailable, message)
            }
            NoAnswer::Large => Self::new(ErrorCode::ResourceExhausted, message),
            NoAnswer::Wrong(error) => error,
        }
    }
}

impl From<CheckError> for NoAnswer {
    fn from(error: CheckError) -> Self {
        match error {
            CheckError::Store(StoreError::NotInMemory) => Self::NotHeld,
            CheckError::DepthExceeded { .. }
            | CheckError::StepsExceeded { .. }
            | CheckError::CaveatStepsExceeded { .. } => Self::Large,
            CheckError::UnknownDefinition { .. }
            | CheckError::UnknownRelation { .. }
            | CheckError::WildcardResource { .. }
            | CheckError::WildcardSubject { .. }
            | CheckError::SuspendedLater { .. }
            | CheckError::GivenUp
            | CheckError::CycleThroughExclusion { .. }
            | CheckError::Caveat(_)
            | CheckError::UnknownCaveat { .. }
            | CheckError::StoredContext { .. }
            | CheckError::Store(_) => Self::Wrong(error.into()),
        }
    }
}

// Threads for questions that take more work or stack than a network thread has. Their number is small, and a question
// is cancelled when its caller stops waiting.

/// The stack for the deepest question.
const STACK_BYTES: usize = 16 << 20;

pub(crate) struct ThreadPool {
    places: Arc<Semaphore>,
}

impl ThreadPool {
    pub(crate) fn new() -> Self {
        let places = thread::available_parallelism().map_or(1, usize::from);
        Self { places: Arc::new(Semaphore::new(places)) }
    }

    /// Runs `work` on a separate thread. If it does not finish within `patience`, there is no answer.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        patience: Duration,
        work: impl FnOnce(&CancelToken) -> Result<T, NoAnswer> + Send + 'static,
    ) -> Result<T, NoAnswer> {
        let cancel_token = CancelToken::until(Instant::now() + patience);
        let place = tokio::time::timeout(patience, Arc::clone(&self.places).acquire_owned()).await;
        let Ok(Ok(place)) = place else { return Err(NoAnswer::Large) };
        let (sender, receiver) = oneshot::channel();
        let leaves = CancelOnDrop(cancel_token.clone());
        let thread = thread::Builder::new().name("quorate-edge".to_owned()).stack_size(STACK_BYTES);
        let spawned = thread.spawn(move || {
            let done = catch_unwind(AssertUnwindSafe(|| work(&cancel_token))).unwrap_or(Err(NoAnswer::Unavailable));
            drop(place);
            // The caller may have stopped waiting.
            let _ = sender.send(done);
        });
        if let Err(error) = spawned {
            tracing::warn!(%error, "no thread could be started for a question");
            return Err(NoAnswer::Large);
        }
        let done = receiver.await.unwrap_or(Err(NoAnswer::Unavailable));
        drop(leaves);
        done
    }
}

/// Cancels the work when the future that waits for it is dropped.
struct CancelOnDrop(CancelToken);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.leave();
    }
}
