//! Builds one page of an AuthZEN search from the lookup calls of `authzed.api.v1`. A node calls its own services, and
//! an edge (a sidecar) calls a node. A *floor* is the minimum consistency level of an object type.
//!
//! Invariant: the pages of a search together are the result at one snapshot.

use quorate_convert::{from_context, from_object, from_subject, to_status};
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{ResourceQuery, SubjectQuery};
use quorate_core::model::{Error, ErrorCode, ObjectId};
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::{
    Consistency, Cursor, LookupPermissionship, LookupResourcesRequest, LookupResourcesResponse, LookupSubjectsRequest,
    LookupSubjectsResponse, ZedToken,
};
use tonic::{Response, Status, Streaming};
use tonic_types::StatusExt as _;

use crate::decide::{FoundObjects, Page};

/// The default and maximum number of results on a page.
const MAX_PAGE_RESULTS: usize = 1000;

#[derive(Debug, Clone)]
pub struct PagedLookup<Q> {
    pub query: Q,
    pub context: CaveatContext,
    pub page: Page,
    /// The consistency of the first page.
    pub consistency: Option<Consistency>,
}

impl Page {
    /// The number of results on a full page.
    pub fn max_results(&self) -> usize {
        self.limit.unwrap_or(MAX_PAGE_RESULTS).clamp(1, MAX_PAGE_RESULTS)
    }
}

impl PagedLookup<ResourceQuery> {
    /// Makes the page with `call`. The token is the cursor of the lookup.
    pub async fn resources<F>(self, call: impl FnOnce(LookupResourcesRequest) -> F) -> Result<FoundObjects, Status>
    where
        F: Future<Output = Result<Response<Streaming<LookupResourcesResponse>>, Status>>,
    {
        let Self { query, context, page, consistency } = self;
        let max_results = page.max_results();
        let message = LookupResourcesRequest {
            consistency,
            resource_object_type: query.resource_type.to_string(),
            permission: query.permission.to_string(),
            subject: Some(from_subject(&query.subject)),
            context: (!context.is_empty()).then(|| from_context(&context)),
            // A cursor is valid for one limit only, but here each page may have its own limit.
            optional_limit: 0,
            optional_cursor: page.token.map(|token| Cursor { token }),
            ..LookupResourcesRequest::default()
        };
        let mut answers = call(message).await?.into_inner();
        let mut found = FoundObjects::default();
        let mut last = None;
        for count in 0_usize.. {
            let Some(answer) = answers.message().await? else { break };
            if count == max_results {
                found.next = last;
                break;
            }
            if answer.permissionship() == LookupPermissionship::HasPermission {
                found.ids.push(id(&answer.resource_object_id)?);
            }
            last = answer.after_result_cursor.map(|cursor| cursor.token);
            found.zookie = answer.looked_up_at.unwrap_or_default().token;
        }
        Ok(found)
    }
}

impl PagedLookup<SubjectQuery> {
    /// Makes the page with `call`. These lookups have no pages of their own. So each further page repeats the lookup at
    /// the state of the page before, and skips the results already returned. A floor forbids that state: then the page is
    /// of a later one that meets the floor. Either list must begin with the results already returned, or else their number
    /// does not tell where the page begins.
    pub async fn subjects<F>(self, call: impl Fn(LookupSubjectsRequest) -> F) -> Result<FoundObjects, Status>
    where
        F: Future<Output = Result<Response<Streaming<LookupSubjectsResponse>>, Status>>,
    {
        let Self { query, context, page, consistency } = self;
        let asked = format!("{}#{}@{} {context}", query.resource, query.permission, query.subject_type);
        let digest = short_digest(blake3::hash(asked.as_bytes()));
        let start = page.token.as_deref().map(|token| PageStart::parse(token, &digest).ok_or_else(foreign_token));
        let start = start.transpose()?;
        let message = LookupSubjectsRequest {
            consistency,
            resource: Some(from_object(&query.resource)),
            permission: query.permission.to_string(),
            subject_object_type: query.subject_type.to_string(),
            optional_subject_relation: query.subject_relation.map(|name| name.to_string()).unwrap_or_default(),
            context: (!context.is_empty()).then(|| from_context(&context)),
            ..LookupSubjectsRequest::default()
        };
        let answers = match &start {
            None => call(message).await?,
            Some(start) => {
                let at = |requirement: Requirement| LookupSubjectsRequest {
                    consistency: Some(Consistency { requirement: Some(requirement) }),
                    ..message.clone()
                };
                let exact = call(at(Requirement::AtExactSnapshot(start.state.clone()))).await;
                match exact {
                    // The request may also have a zookie that is newer than the page before.
                    Err(status) if is_below_floor(&status) || status.code() == tonic::Code::InvalidArgument => {
                        call(at(Requirement::AtLeastAsFresh(start.state.clone()))).await?
                    }
                    answers => answers?,
                }
            }
        };
        let mut answers = answers.into_inner();
        let skipped = start.as_ref().map_or(0, |start| start.skipped);
        let mut passed = blake3::Hasher::new();
        for _ in 0..skipped {
            let Some(answer) = answers.message().await? else { break };
            pass(&mut passed, &answer);
        }
        if start.is_some_and(|start| short_digest(passed.finalize()) != start.before) {
            const MESSAGE: &str =
                "access on an earlier page has changed or expired; repeat the request without a token";
            return Err(to_status(Error::new(ErrorCode::Unavailable, MESSAGE)));
        }
        let mut found = FoundObjects::default();
        for count in 0_usize.. {
            let Some(answer) = answers.message().await? else { break };
            found.zookie = answer.looked_up_at.clone().unwrap_or_default().token;
            if count == page.max_results() {
                let until = skipped.saturating_add(count);
                let before = short_digest(passed.finalize());
                found.next = Some(format!("{until}.{digest}.{before}.{}", found.zookie));
                break;
            }
            pass(&mut passed, &answer);
            let Some(subject) = answer.subject else { continue };
            if subject.permissionship() != LookupPermissionship::HasPermission {
                continue;
            }
            let subject_id = id(&subject.subject_object_id)?;
            if subject_id.is_wildcard() {
                let but = answer.excluded_subjects.iter().map(|excluded| id(&excluded.subject_object_id));
                found.everybody_but = Some(but.collect::<Result<_, _>>()?);
            } else {
                found.ids.push(subject_id);
            }
        }
        Ok(found)
    }
}

/// Where a page of subjects begins, as its token says.
struct PageStart {
    /// The number of results on the pages before.
    skipped: usize,
    /// The digest of these results.
    before: String,
    /// The state of the page before.
    state: ZedToken,
}

impl PageStart {
    /// `None` unless the token belongs to the query with this digest.
    fn parse(token: &str, digest: &str) -> Option<Self> {
        let (skipped, rest) = token.split_once('.')?;
        let (of, rest) = rest.split_once('.')?;
        let (before, zookie) = rest.split_once('.')?;
        let state = ZedToken { token: zookie.to_owned() };
        (of == digest).then_some(Self { skipped: skipped.parse().ok()?, before: before.to_owned(), state })
    }
}

fn foreign_token() -> Status {
    const MESSAGE: &str =
        "page.token belongs to another request; repeat the request that returned it, or start again without it";
    to_status(Error::new(ErrorCode::InvalidCursor, MESSAGE))
}

fn is_below_floor(status: &Status) -> bool {
    status.get_details_error_info().is_some_and(|info| info.reason == "BELOW_FLOOR")
}

/// Adds a result to the digest of all before the next page. No id has one of the bytes that separate them.
fn pass(passed: &mut blake3::Hasher, answer: &LookupSubjectsResponse) {
    if let Some(subject) = &answer.subject {
        passed.update(subject.subject_object_id.as_bytes());
        if subject.permissionship() != LookupPermissionship::HasPermission {
            passed.update(&[1]);
        }
    }
    for excluded in &answer.excluded_subjects {
        passed.update(&[2]).update(excluded.subject_object_id.as_bytes());
    }
    passed.update(&[0]);
}

/// The form of a digest in a token.
fn short_digest(hash: blake3::Hash) -> String {
    hash.to_hex()[..16].to_owned()
}

fn id(text: &str) -> Result<ObjectId, Status> {
    ObjectId::kept(text).map_err(|error| to_status(Error::new(ErrorCode::Unavailable, error.to_string())))
}
