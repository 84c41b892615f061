//! Suspends and resumes subjects, and lists suspensions. A *suspension* denies one subject everything, whatever its
//! relationships say. Queries get the suspensions with their read context (`backend/query_state.rs`).

mod sorted_list;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{
    Error, ErrorCode, IdempotencyKey, ObjectRef, Revision, SourceName, StoreId, StoreName, StoreRecord, SubjectFilter,
    SubjectRelationFilter, Suspension, SuspensionHistory, SuspensionScope, SuspensionTerms, TupleFilter, TypeName,
    escaped_object, limits, other_spelling, unescaped_object,
};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_state_machine::{ChangeSuspensions, CommandBody, KeyedRequest, SuspensionChange, TooManySuspensions};

use self::sorted_list::{PagedList, SortedList};
use crate::Call;
use crate::backend::{Backend, WriteReceipt, keyed, proposal_result};
use crate::request_digest::RepeatableWrite;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SuspendAnswer {
    /// The first state in which they are suspended on these terms.
    pub zookie: Zookie,
    /// Whether the request took effect when it was sent before.
    pub replayed: bool,
    /// Those that no relationship of the store names: they may be misspelled.
    pub unknown: Vec<ObjectRef>,
    /// Those that stay suspended for longer than was asked.
    pub longer: Vec<ObjectRef>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResumeAnswer {
    /// The first state without the suspensions.
    pub zookie: Zookie,
    /// Whether the request took effect when it was sent before.
    pub replayed: bool,
    /// The number of suspensions that ended.
    pub ended: u64,
    /// The first of their other suspensions.
    pub remaining: Vec<ListedSuspension>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedSuspension {
    pub suspension: Arc<Suspension>,
    /// The name of its store; `None` if it holds in all.
    pub store: Option<StoreName>,
    /// On whose behalf its key claimed to act.
    pub actor: Option<String>,
}

/// The position of a suspension in the list: its subject, and the entry that set its terms.
pub type SuspensionPosition = (ObjectRef, Revision);

/// Suspends and resumes subjects.
pub struct SuspensionService {
    backend: Arc<Backend>,
    paged_list: Arc<PagedList>,
}

impl SuspensionService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend), paged_list: Arc::default() }
    }

    /// Suspends `subjects` in the store of the call, or in all stores.
    pub fn suspend(
        &self,
        call: Call,
        all_stores: bool,
        subjects: BTreeSet<ObjectRef>,
        terms: SuspensionTerms,
        key: Option<IdempotencyKey>,
    ) -> BoxFuture<'_, Result<SuspendAnswer, Error>> {
        Box::pin(async move {
            let request = keyed(key, RepeatableWrite::Suspend { all_stores, subjects: &subjects, terms: &terms });
            self.check_terms(call, &terms, request.as_ref()).await?;
            let subjects = in_all_forms(all_stores, subjects)?;
            let change = SuspensionChange::Suspend(Arc::new(terms));
            let (receipt, _) = self.change_suspensions(call, all_stores, subjects.clone(), change, request).await?;
            Ok(self.answer(call, all_stores, subjects, receipt).await)
        })
    }

    /// Like [`Self::suspend`], for whoever may not resume: a suspension that lasts longer stays as it is.
    pub fn extend(
        &self,
        call: Call,
        all_stores: bool,
        subjects: BTreeSet<ObjectRef>,
        terms: SuspensionTerms,
        key: Option<IdempotencyKey>,
    ) -> BoxFuture<'_, Result<SuspendAnswer, Error>> {
        if terms.until.is_none() {
            return self.suspend(call, all_stores, subjects, terms, key);
        }
        Box::pin(async move {
            let request = keyed(key, RepeatableWrite::Suspend { all_stores, subjects: &subjects, terms: &terms });
            self.check_terms(call, &terms, request.as_ref()).await?;
            let subjects = in_all_forms(all_stores, subjects)?;
            let terms = Arc::new(terms);
            self.backend.read_context(call, Requirement::FullyConsistent).await?;
            let history = self.backend.views()?.suspensions();
            let scope = scope_of(call, all_stores);
            let lasts =
                |subject: &ObjectRef| history.in_force(scope, subject).iter().any(|it| it.terms.outlasts(&terms));
            let longer: Vec<ObjectRef> = subjects.iter().filter(|subject| lasts(subject)).cloned().collect();
            let change = SuspensionChange::Extend(Arc::clone(&terms));
            let (receipt, _) = self.change_suspensions(call, all_stores, subjects.clone(), change, request).await?;
            let answer = self.answer(call, all_stores, subjects, receipt).await;
            Ok(SuspendAnswer { longer, ..answer })
        })
    }

    /// The suspensions in force that [`Self::suspend`] would shorten with these arguments.
    pub fn shortened_by<'a>(
        &'a self,
        call: Call,
        all_stores: bool,
        subjects: &'a BTreeSet<ObjectRef>,
        terms: &'a SuspensionTerms,
    ) -> BoxFuture<'a, Result<Vec<ListedSuspension>, Error>> {
        Box::pin(async move {
            if terms.until.is_none() {
                return Ok(Vec::new());
            }
            let (subjects, terms) = (in_all_forms(all_stores, subjects.clone())?, terms.clone());
            let scope = scope_of(call, all_stores);
            let sort = move |history: &Arc<SuspensionHistory>, _: Option<StoreId>| {
                let in_force: Vec<_> = subjects.iter().flat_map(|subject| history.in_force(scope, subject)).collect();
                sorted_list::sorted(in_force.iter().filter(|it| it.terms.outlasts(&terms)))
            };
            self.suspensions(call, all_stores, Requirement::FullyConsistent, sort, None).await
        })
    }

    /// The suspensions that the entry `at` has shortened to `terms`, as far as history still has them.
    pub fn shortened_at(
        &self,
        call: Call,
        all_stores: bool,
        at: Revision,
        terms: SuspensionTerms,
    ) -> BoxFuture<'_, Result<Vec<ListedSuspension>, Error>> {
        let scope = scope_of(call, all_stores);
        let sort = move |history: &Arc<SuspensionHistory>, _: Option<StoreId>| {
            let ended = history.ended_after(Revision::new(at.index().saturating_sub(1)));
            sorted_list::sorted(
                ended.iter().filter(|it| it.scope == scope && it.to == Some(at) && it.terms.outlasts(&terms)),
            )
        };
        Box::pin(self.suspensions(call, all_stores, Requirement::AtLeastAsFresh(at), sort, None))
    }

    /// Those of `types` that the schema of the call's store does not define, or that of no store. It is only a warning about a
    /// suspension that took effect `at` this revision, so it is empty if the schemas cannot be read in time.
    pub fn unknown_types(
        &self,
        call: Call,
        all_stores: bool,
        at: Revision,
        types: BTreeSet<TypeName>,
    ) -> BoxFuture<'_, BTreeSet<TypeName>> {
        let call = Call { deadline: call.deadline.min(monotonic() + TYPE_SEARCH_TIMEOUT), ..call };
        Box::pin(async move { self.search_types(call, all_stores, at, types).await.unwrap_or_default() })
    }

    async fn search_types(
        &self,
        call: Call,
        all_stores: bool,
        at: Revision,
        mut types: BTreeSet<TypeName>,
    ) -> Result<BTreeSet<TypeName>, Error> {
        if !all_stores {
            return self.undefined_in(call, at, types).await;
        }
        // The list of stores lacks the default one.
        let mut stores = vec![StoreRecord::of_default()];
        let mut after = None;
        while !stores.is_empty() {
            for store in stores {
                types =
                    self.undefined_in(Call { store: store.id, language: store.language, ..call }, at, types).await?;
                if types.is_empty() {
                    return Ok(types);
                }
            }
            let views = Arc::clone(self.backend.views()?);
            let list = move || Ok(views.directory().list_stores(after.as_ref(), limits::STORES_PER_LIST)?);
            stores = self.backend.pool.run(call.deadline, list).await?;
            after = stores.last().map(|last| last.name.clone());
        }
        Ok(types)
    }

    /// Those of `types` that the schema of the call's store does not define.
    async fn undefined_in(
        &self,
        call: Call,
        at: Revision,
        mut types: BTreeSet<TypeName>,
    ) -> Result<BTreeSet<TypeName>, Error> {
        let read_context = self.backend.read_context(call, Requirement::AtLeastAsFresh(at)).await?;
        let search = move || {
            let ready = read_context.active_schema()?;
            types.retain(|name| !ready.schema().definitions.contains_key(name));
            Ok(types)
        };
        self.backend.pool.run(call.deadline, search).await
    }

    async fn check_terms(
        &self,
        call: Call,
        terms: &SuspensionTerms,
        request: Option<&KeyedRequest>,
    ) -> Result<(), Error> {
        const MESSAGE: &str =
            "nobody was suspended: the end of the suspension is in the past; name a later time, or none";
        check_reason(&terms.reason)?;
        // Not the log's time, which ends no suspension: it stays ahead after a wrong clock.
        let now = self.backend.views()?.clock_time();
        if terms.until.is_some_and(|until| until <= now) {
            // A repetition may arrive after the end, and still gets its first answer.
            self.backend.earlier_outcome(call, request, Error::new(ErrorCode::InvalidArgument, MESSAGE)).await?;
        }
        Ok(())
    }

    /// Never fails: the subjects are suspended, whatever becomes of this.
    async fn answer(
        &self,
        call: Call,
        all_stores: bool,
        subjects: BTreeSet<ObjectRef>,
        WriteReceipt { zookie, replayed }: WriteReceipt,
    ) -> SuspendAnswer {
        let unknown = if all_stores { None } else { self.unknown_subjects(call, zookie.revision, subjects).await.ok() };
        SuspendAnswer { zookie, replayed, unknown: unknown.unwrap_or_default(), longer: Vec::new() }
    }

    /// Ends the suspensions of `subjects` that `origin` has made for the store of the call, or for all stores.
    pub fn resume(
        &self,
        call: Call,
        all_stores: bool,
        subjects: BTreeSet<ObjectRef>,
        origin: Option<SourceName>,
        key: Option<IdempotencyKey>,
    ) -> BoxFuture<'_, Result<ResumeAnswer, Error>> {
        Box::pin(async move {
            let request =
                keyed(key, RepeatableWrite::Resume { all_stores, subjects: &subjects, origin: origin.as_ref() });
            let mut subjects = in_all_forms(all_stores, subjects)?;
            // A suspension under the other spelling of an id would still deny its subject.
            let others: Vec<ObjectRef> = subjects.iter().filter_map(other_spelling).map(|(_, other)| other).collect();
            subjects.extend(others);
            let change = SuspensionChange::Resume { origin };
            let (WriteReceipt { zookie, replayed }, ended) =
                self.change_suspensions(call, all_stores, subjects.clone(), change, request).await?;
            let sort = move |history: &Arc<SuspensionHistory>, store| {
                sorted_list::sorted(sorted_list::of_subjects(history, store, &subjects).iter())
            };
            let remaining =
                self.suspensions(call, all_stores, Requirement::AtLeastAsFresh(zookie.revision), sort, None).await;
            let remaining = remaining.map_err(|error| {
                let message = format!("the suspensions have ended, but it is unknown whether others remain: {error}");
                Error::new(ErrorCode::OutcomeUnknown, message)
            })?;
            Ok(ResumeAnswer { zookie, replayed, ended, remaining })
        })
    }

    /// A page of the suspensions that hold in the store of the call, or in any. If it is full, more may follow.
    pub fn list_suspensions(
        &self,
        call: Call,
        all_stores: bool,
        after: Option<SuspensionPosition>,
    ) -> BoxFuture<'_, Result<Vec<ListedSuspension>, Error>> {
        Box::pin(async move {
            let paged_list = Arc::clone(&self.paged_list);
            let sort = move |history: &Arc<SuspensionHistory>, store| paged_list.get_or_sort(history, store);
            let listed = self.suspensions(call, all_stores, Requirement::FullyConsistent, sort, after).await?;
            self.backend.await_stable_state(call.deadline).await?;
            Ok(listed)
        })
    }

    async fn change_suspensions(
        &self,
        call: Call,
        all_stores: bool,
        subjects: BTreeSet<ObjectRef>,
        change: SuspensionChange,
        request: Option<KeyedRequest>,
    ) -> Result<(WriteReceipt, u64), Error> {
        let change = ChangeSuspensions { scope: scope_of(call, all_stores), subjects, change };
        let command = match request.filter(|_| !Mutant::SuspensionKeysForgotten.is_on()) {
            Some(request) => CommandBody::KeyedSuspensions { change, request },
            None => change.into(),
        };
        let applied = self.backend.propose(call, command).await?;
        let result = proposal_result::<ChangeSuspensions>(applied)?;
        let ended = result.outcome.map_err(|TooManySuspensions { limit }| {
            let message = format!(
                "nobody was suspended: the limit of {limit} suspensions in all stores together is reached; delete the \
                 relationships of subjects that are gone for good, and resume them"
            );
            Error::new(ErrorCode::ResourceExhausted, message).with("limit", "suspensions")
        })?;
        Ok((self.backend.receipt(call.store, result.revision, result.repeated)?, ended))
    }

    /// A page of the list that `sort` gives for the store of the call, or for all stores.
    async fn suspensions(
        &self,
        call: Call,
        all_stores: bool,
        requirement: Requirement,
        sort: impl FnOnce(&Arc<SuspensionHistory>, Option<StoreId>) -> SortedList + Send + 'static,
        after: Option<SuspensionPosition>,
    ) -> Result<Vec<ListedSuspension>, Error> {
        self.backend.read_context(call, requirement).await?;
        let views = Arc::clone(self.backend.views()?);
        let list = move || {
            let sorted = sort(&views.suspensions(), (!all_stores).then_some(call.store));
            let first = after
                .map_or(0, |(subject, from)| sorted.partition_point(|it| (&it.subject, it.from) <= (&subject, from)));
            let mut listed = Vec::new();
            for suspension in &sorted[first..] {
                let store = match suspension.scope {
                    SuspensionScope::AllStores => None,
                    SuspensionScope::Store(StoreId::DEFAULT) => Some(StoreName::of_default()),
                    SuspensionScope::Store(store) => match views.directory().store(store)? {
                        Some(record) => Some(record.name),
                        // It was deleted just now.
                        None => continue,
                    },
                };
                let actor = quorate_state_machine::suspension_actor(views.key_values(), suspension)?;
                listed.push(ListedSuspension { suspension: Arc::clone(suspension), store, actor });
                if listed.len() == limits::SUSPENDED_PER_CALL {
                    break;
                }
            }
            Ok(listed)
        };
        self.backend.pool.run(call.deadline, list).await
    }

    /// The `subjects` that no relationship has as its subject or, as an attribute does, as its resource.
    async fn unknown_subjects(
        &self,
        call: Call,
        at: Revision,
        subjects: BTreeSet<ObjectRef>,
    ) -> Result<Vec<ObjectRef>, Error> {
        let view = self.backend.views()?.view(call.store, Requirement::AtLeastAsFresh(at), call.deadline).await?;
        let search = move || {
            let tuples = view.tuples();
            let mut unknown = Vec::new();
            for subject in subjects {
                let subject_type = subject.object_type.clone();
                let subject_id = Some(subject.object_id.clone());
                let named = SubjectFilter { subject_type, subject_id, relation: SubjectRelationFilter::Direct };
                let filter = TupleFilter { subject: Some(named), ..TupleFilter::default() };
                let own = TupleFilter {
                    resource_type: Some(subject.object_type.clone()),
                    resource_id: Some(subject.object_id.clone()),
                    ..TupleFilter::default()
                };
                // It has visited all only if there is none.
                if !tuples.scan_if_few(&filter, SEARCHED_ROWS, &mut |_| ControlFlow::Break(()))? {
                    continue;
                }
                let mut has_own = false;
                let rest = tuples.scan_some(&own, None, SEARCHED_ROWS, &mut |_| {
                    has_own = true;
                    ControlFlow::Break(())
                })?;
                if !has_own && rest.is_none() {
                    unknown.push(subject);
                }
            }
            Ok(unknown)
        };
        self.backend.pool.run(call.deadline, search).await
    }
}

/// Stored rows that are read to find a relationship of a subject.
const SEARCHED_ROWS: usize = 100;
/// The longest time by which the search for misspelled types delays the answer to a suspension.
const TYPE_SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

fn scope_of(call: Call, all_stores: bool) -> SuspensionScope {
    if all_stores { SuspensionScope::AllStores } else { SuspensionScope::Store(call.store) }
}

/// Checks the subjects of a request. For all stores, adds the names that they have in those with the other language.
fn in_all_forms(all_stores: bool, mut subjects: BTreeSet<ObjectRef>) -> Result<BTreeSet<ObjectRef>, Error> {
    check_subjects(&subjects)?;
    if all_stores {
        let other_form = |subject: &ObjectRef| escaped_object(subject).or_else(|| unescaped_object(subject));
        let others: Vec<ObjectRef> = subjects.iter().filter_map(other_form).collect();
        subjects.extend(others);
    }
    Ok(subjects)
}

fn check_subjects(subjects: &BTreeSet<ObjectRef>) -> Result<(), Error> {
    let count = subjects.len();
    let max_allowed = limits::SUSPENDED_PER_CALL;
    if !(1..=max_allowed).contains(&count) {
        return Err(Error::new(
            ErrorCode::InvalidArgument,
            format!("the request has {count} subjects; name 1 to {max_allowed}"),
        ));
    }
    match subjects.iter().find(|subject| subject.object_id.is_wildcard()) {
        Some(subject) => {
            let message = format!("`{subject}` is a wildcard; only single objects can be suspended");
            Err(Error::new(ErrorCode::WildcardNotAllowed, message))
        }
        None => Ok(()),
    }
}

fn check_reason(reason: &str) -> Result<(), Error> {
    let max_allowed = limits::SUSPENSION_REASON_BYTES;
    if reason.trim().is_empty() || reason.len() > max_allowed || reason.contains(char::is_control) {
        let message = format!("nobody was suspended: give a reason of 1 to {max_allowed} bytes, on one line");
        return Err(Error::new(ErrorCode::InvalidArgument, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
