//! The gRPC handlers of `quorate.v1.SuspensionService`: suspend and resume subjects, and list suspensions.
//! A *suspension* denies one subject everything; its *origin* is the operator or system that made it.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_audit::{AnswerSummary, RequestSummary, SuspensionSummary};
use quorate_convert::{from_object, from_timestamp, to_timestamp};
use quorate_core::model::{Error, ErrorCode, Language, ObjectRef, Revision, SourceName, SuspensionTerms, limits};
use quorate_runtime::request_attributes::{note_answer, note_request};
use quorate_service::{Call, ListedSuspension, Services, SuspensionPosition};
use quorate_wire::authzed::v1::ObjectReference;
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::suspension_service_server::SuspensionService;
use tonic::{Request, Response, Status};

use crate::audit::summary::changed;
use crate::authzed::{call, fresh_call};
use crate::call_info::CallInfo;
use crate::headers::{self, awaits, idempotency_key, is_single_use, may_shorten};
use crate::key_binding::binding;
use crate::to_status;

const RESUME: &str = "quorate.v1.SuspensionService/Resume";

pub(crate) struct Suspensions {
    services: Arc<Services>,
}

impl Suspensions {
    pub(crate) fn new(services: Arc<Services>) -> Self {
        Self { services }
    }

    /// The call of a request about its store, or about all.
    async fn call<T: Sync>(&self, request: &Request<T>, all_stores: bool) -> Result<Call, Status> {
        const BOUND: &str = "the key is bound to stores, but the request is about all of them";
        match all_stores {
            false => call(&self.services, request).await,
            true if is_bound(request) => Err(to_status(Error::new(ErrorCode::ScopeMissing, BOUND))),
            // OpenFGA's rules accept the names of both languages.
            true => {
                let call = fresh_call(&self.services, request).await.map_err(to_status)?;
                Ok(Call { language: Language::Openfga, ..call })
            }
        }
    }
}

impl SuspensionService for Suspensions {
    async fn suspend(&self, request: Request<wire::SuspendRequest>) -> Result<Response<wire::SuspendResponse>, Status> {
        let asked = request.get_ref();
        let awaits = awaits(request.metadata())?;
        let given_key = idempotency_key(request.metadata())?;
        let (may_be_retry, may_shorten) = (given_key.is_some(), may_shorten(request.metadata())?);
        let call = self.call(&request, asked.all_stores).await?;
        let subject_ids = || asked.subjects.iter().map(|subject| subject.object_id.as_str());
        // A caller that sends `quorate-may-shorten` relies on the key: a late retry must not shorten a newer suspension.
        let remembered_key = given_key.filter(|key| may_shorten || is_single_use(key, subject_ids()));
        let subjects = to_subjects(call.language, &asked.subjects).map_err(to_status)?;
        let until = asked.until.map(to_timestamp).transpose().map_err(|_| {
            let message = "`until` is after the year 9999; leave it out if the suspension is not to end by itself";
            to_status(Error::new(ErrorCode::InvalidArgument, message))
        })?;
        let called = CallInfo::from_extensions(request.extensions()).map_err(to_status)?;
        let key = called.key.as_deref().unwrap_or_default().to_owned();
        let origin = to_origin(&request, &asked.origin).map_err(to_status)?;
        note_request(|| {
            let reason = asked.reason.chars().take(limits::SUSPENSION_REASON_BYTES).collect();
            let until = until.map(|until| from_timestamp(until).to_string());
            summary(&subjects, asked.all_stores, origin.as_ref(), Some(SuspensionSummary { reason, until }))
        });
        binding(&request)?.require_all(subjects.iter().map(|subject| &subject.object_type)).map_err(to_status)?;
        let terms = SuspensionTerms { origin, key, reason: asked.reason.clone(), until };
        let suspensions = &self.services.suspensions;
        let types = subjects.iter().map(|subject| subject.object_type.clone()).collect();
        // To shorten a suspension is to resume the subject earlier.
        let (shortened, answer) = if (!may_be_retry || may_shorten) && called.binding.require_call(RESUME).is_ok() {
            let mut shortened =
                suspensions.shortened_by(call, asked.all_stores, &subjects, &terms).await.map_err(to_status)?;
            let answer = suspensions.suspend(call, asked.all_stores, subjects, terms.clone(), remembered_key);
            let answer = answer.await.map_err(to_status)?;
            if answer.replayed {
                let at = answer.zookie.revision;
                shortened = suspensions.shortened_at(call, asked.all_stores, at, terms).await.map_err(to_status)?;
            }
            (shortened, answer)
        } else {
            let answer = suspensions.extend(call, asked.all_stores, subjects, terms, remembered_key);
            (Vec::new(), answer.await.map_err(to_status)?)
        };
        let unknown_types = suspensions.unknown_types(call, asked.all_stores, answer.zookie.revision, types).await;
        let message = wire::SuspendResponse {
            zookie: answer.zookie.encode(),
            unknown_subjects: answer.unknown.iter().map(from_object).collect(),
            longer_suspended: answer.longer.iter().map(from_object).collect(),
            shortened: shortened.iter().map(|listed| from_listed(listed, is_bound(&request))).collect(),
            unknown_types: unknown_types.iter().map(ToString::to_string).collect(),
        };
        awaits.wait_and_answer(&self.services, call, answer.zookie, headers::answer(message, answer.replayed)).await
    }

    async fn resume(&self, request: Request<wire::ResumeRequest>) -> Result<Response<wire::ResumeResponse>, Status> {
        let asked = request.get_ref();
        let awaits = awaits(request.metadata())?;
        let key = idempotency_key(request.metadata())?;
        let call = self.call(&request, asked.all_stores).await?;
        let subjects = to_subjects(call.language, &asked.subjects).map_err(to_status)?;
        let origin = to_origin(&request, &asked.origin).map_err(to_status)?;
        note_request(|| summary(&subjects, asked.all_stores, origin.as_ref(), None));
        binding(&request)?.require_all(subjects.iter().map(|subject| &subject.object_type)).map_err(to_status)?;
        let answer =
            self.services.suspensions.resume(call, asked.all_stores, subjects, origin, key).await.map_err(to_status)?;
        note_answer(|| AnswerSummary::Resumed { ended: answer.ended });
        let message = wire::ResumeResponse {
            zookie: answer.zookie.encode(),
            ended: u32::try_from(answer.ended).unwrap_or(u32::MAX),
            remaining: answer.remaining.iter().map(|listed| from_listed(listed, is_bound(&request))).collect(),
        };
        awaits.wait_and_answer(&self.services, call, answer.zookie, headers::answer(message, answer.replayed)).await
    }

    async fn list_suspensions(
        &self,
        request: Request<wire::ListSuspensionsRequest>,
    ) -> Result<Response<wire::ListSuspensionsResponse>, Status> {
        let asked = request.get_ref();
        let call = self.call(&request, asked.all_stores).await?;
        let after = to_position(&asked.page_token).map_err(to_status)?;
        let page =
            self.services.suspensions.list_suspensions(call, asked.all_stores, after).await.map_err(to_status)?;
        let last = page.last().filter(|_| page.len() == limits::SUSPENDED_PER_CALL).map(|last| &last.suspension);
        Ok(Response::new(wire::ListSuspensionsResponse {
            suspensions: page.iter().map(|listed| from_listed(listed, is_bound(&request))).collect(),
            next_page_token: last.map(|last| format!("{}:{}", last.from, last.subject)).unwrap_or_default(),
        }))
    }
}

/// Whether the key of a request is bound to stores, or unknown.
fn is_bound<T>(request: &Request<T>) -> bool {
    request.extensions().get::<CallInfo>().is_none_or(|called| called.bound.is_some())
}

/// The origin that a request names, if its key may act for it. A key that is bound to sources cannot act as an operator.
fn to_origin<T>(request: &Request<T>, name: &str) -> Result<Option<SourceName>, Error> {
    const BOUND: &str = "the key is bound to sources, so it can only suspend and resume with one of them as the origin";
    let origin = Some(name).filter(|name| !name.is_empty()).map(SourceName::new).transpose()?;
    let bound = CallInfo::from_extensions(request.extensions())?.sources.as_deref();
    if bound.is_some_and(|bound| origin.as_ref().is_none_or(|origin| !bound.contains(origin))) {
        return Err(Error::new(ErrorCode::ScopeMissing, BOUND));
    }
    Ok(origin)
}

fn to_subjects(language: Language, subjects: &[ObjectReference]) -> Result<BTreeSet<ObjectRef>, Error> {
    subjects.iter().map(|subject| Ok(ObjectRef::of(language, &subject.object_type, &subject.object_id)?)).collect()
}

fn to_position(token: &str) -> Result<Option<SuspensionPosition>, Error> {
    const MESSAGE: &str = "this is not a page token of this list; repeat the request without it";
    let read = || {
        let (from, subject) = token.split_once(':')?;
        let (object_type, id) = subject.split_once(':')?;
        Some((ObjectRef::kept(object_type, id).ok()?, Revision::new(from.parse().ok()?)))
    };
    if token.is_empty() {
        Ok(None)
    } else {
        read().map(Some).ok_or_else(|| Error::new(ErrorCode::InvalidCursor, MESSAGE))
    }
}

/// What the audit log has of both changes.
fn summary(
    subjects: &BTreeSet<ObjectRef>,
    all_stores: bool,
    origin: Option<&SourceName>,
    terms: Option<SuspensionSummary>,
) -> RequestSummary {
    let list = changed(subjects, ToString::to_string);
    let origin = origin.map(|origin| origin.as_str().to_owned());
    RequestSummary::Suspension { subjects: list.shown().to_vec(), size: list.size(), all_stores, origin, terms }
}

/// Converts a suspension. A key that `is_bound` to stores does not learn who suspended in all of them, nor why.
fn from_listed(ListedSuspension { suspension, store, actor }: &ListedSuspension, is_bound: bool) -> wire::Suspension {
    let SuspensionTerms { origin, key, reason, until } = &*suspension.terms;
    let shown = |text: &String| if is_bound && store.is_none() { String::new() } else { text.clone() };
    wire::Suspension {
        subject: Some(from_object(&suspension.subject)),
        store: store.as_ref().map(ToString::to_string).unwrap_or_default(),
        origin: origin.as_ref().map(ToString::to_string).unwrap_or_default(),
        key: shown(key),
        actor: actor.as_ref().map(shown).unwrap_or_default(),
        reason: shown(reason),
        since: Some(from_timestamp(suspension.start.time)),
        index: suspension.start.index.index(),
        until: until.map(from_timestamp),
    }
}
