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
use quorate_wire::metadata;
use tonic::{Request, Response, Status, Streaming};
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

/// Tells a node the size of the page, so that the node stops one result later, and keeps its walk for the next page. A limit would
/// bind the cursors to that size, but each page may have its own.
#[derive(Debug, Clone, Copy)]
pub struct SearchPage(Option<usize>);

impl SearchPage {
    /// Replaces whatever the client has sent under that name.
    pub fn add_to<M>(self, mut request: Request<M>) -> Request<M> {
        match self.0 {
            Some(size) => request.metadata_mut().insert(metadata::SEARCH_PAGE, size.into()),
            None => request.metadata_mut().remove(metadata::SEARCH_PAGE),
        };
        request
    }
}

impl Page {
    /// The number of results on a full page.
    pub fn max_results(&self) -> usize {
        self.limit.unwrap_or(MAX_PAGE_RESULTS).clamp(1, MAX_PAGE_RESULTS)
    }
}

impl PagedLookup<ResourceQuery> {
    /// Makes the page with `call`. The token is the cursor of the lookup.
    pub async fn resources<F>(
        self,
        call: impl FnOnce(LookupResourcesRequest, SearchPage) -> F,
    ) -> Result<FoundObjects, Status>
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
            optional_cursor: page.token.map(|token| Cursor { token }),
            ..LookupResourcesRequest::default()
        };
        let mut answers = call(message, SearchPage(Some(max_results))).await?.into_inner();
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
    /// Makes the page with `call`. A further page continues at the cursor in its token, unless a floor forbids that state: then
    /// the page is of a later one that meets the floor. Without a cursor, it repeats the lookup and skips the results already
    /// returned. The list must then begin with these results, or else their number does not tell where the page begins.
    pub async fn subjects<F>(
        self,
        call: impl Fn(LookupSubjectsRequest, SearchPage) -> F,
    ) -> Result<FoundObjects, Status>
    where
        F: Future<Output = Result<Response<Streaming<LookupSubjectsResponse>>, Status>>,
    {
        let Self { query, context, page, consistency } = self;
        let asked = format!("{}#{}@{} {context}", query.resource, query.permission, query.subject_type);
        let digest = format!("{:016x}", first_bytes(blake3::hash(asked.as_bytes())));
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
        let size = SearchPage(Some(page.max_results()));
        let skipped = start.as_ref().map_or(0, |start| start.skipped);
        let (mut answers, mut passed, has_cursors) = match start {
            None => {
                let answers = call(message, size).await?;
                let is_resumable = answers.metadata().contains_key(metadata::SEARCH_PAGE);
                (answers.into_inner(), PassedResults::new(is_resumable), is_resumable)
            }
            Some(start) => start.continue_list(message, size, &call).await?,
        };
        let mut found = FoundObjects::default();
        let mut cursor = None;
        for count in 0_usize.. {
            let Some(mut answer) = answers.message().await? else { break };
            found.zookie = answer.looked_up_at.take().unwrap_or_default().token;
            if count == page.max_results() {
                let until = skipped.saturating_add(count);
                let token = format!("{until}.{digest}.{:016x}.{}", passed.value(), found.zookie);
                let Cursor { token: cursor } = cursor.unwrap_or_default();
                found.next = Some(if passed.is_chained() { format!("{token}.{cursor}") } else { token });
                break;
            }
            passed.add(&answer);
            cursor = answer.after_result_cursor.filter(|_| has_cursors);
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
    before: u64,
    /// The state of the page before.
    state: ZedToken,
    /// The cursor after these results; empty once the search has left the state of its first page. `None` in a search that began
    /// while some node could not continue at a cursor.
    cursor: Option<String>,
}

impl PageStart {
    /// `None` unless the token belongs to the query with this digest.
    fn parse(token: &str, digest: &str) -> Option<Self> {
        let mut parts = token.splitn(5, '.');
        let (skipped, of, before) = (parts.next()?.parse().ok()?, parts.next()?, parts.next()?);
        let state = ZedToken { token: parts.next()?.to_owned() };
        let (before, cursor) = (u64::from_str_radix(before, 16).ok()?, parts.next().map(str::to_owned));
        (of == digest).then_some(Self { skipped, before, state, cursor })
    }

    /// The results from here on, those before, and whether later pages can use the cursors of these results.
    async fn continue_list<F>(
        self,
        message: LookupSubjectsRequest,
        size: SearchPage,
        call: &impl Fn(LookupSubjectsRequest, SearchPage) -> F,
    ) -> Result<(Streaming<LookupSubjectsResponse>, PassedResults, bool), Status>
    where
        F: Future<Output = Result<Response<Streaming<LookupSubjectsResponse>>, Status>>,
    {
        let mut passed = PassedResults::new(self.cursor.is_some());
        if let Some(token) = self.cursor.filter(|cursor| !cursor.is_empty()) {
            let at_cursor = LookupSubjectsRequest { optional_cursor: Some(Cursor { token }), ..message.clone() };
            match call(at_cursor, size).await {
                Err(status) if needs_later_state(&status) => {}
                answers => return Ok((answers?.into_inner(), PassedResults::Chained(self.before), true)),
            }
        }
        let at = |requirement: Requirement| LookupSubjectsRequest {
            consistency: Some(Consistency { requirement: Some(requirement) }),
            ..message.clone()
        };
        let exact = call(at(Requirement::AtExactSnapshot(self.state.clone())), SearchPage(None)).await;
        let answers = match exact {
            Err(status) if needs_later_state(&status) => {
                call(at(Requirement::AtLeastAsFresh(self.state)), SearchPage(None)).await?
            }
            answers => answers?,
        };
        let mut answers = answers.into_inner();
        for _ in 0..self.skipped {
            let Some(answer) = answers.message().await? else { break };
            passed.add(&answer);
        }
        if passed.value() != self.before {
            const MESSAGE: &str =
                "access on an earlier page has changed or expired; repeat the request without a token";
            return Err(to_status(Error::new(ErrorCode::Unavailable, MESSAGE)));
        }
        Ok((answers, passed, false))
    }
}

/// The digest of the results before a page.
enum PassedResults {
    /// For a token without a cursor: one hash of all results.
    Hashed(Box<blake3::Hasher>),
    /// Each result is hashed with the digest of those before it, so that a page needs only that digest.
    Chained(u64),
}

impl PassedResults {
    fn new(is_chained: bool) -> Self {
        if is_chained { Self::Chained(0) } else { Self::Hashed(Box::default()) }
    }

    fn is_chained(&self) -> bool {
        matches!(self, Self::Chained(_))
    }

    fn add(&mut self, answer: &LookupSubjectsResponse) {
        match self {
            Self::Hashed(hasher) => pass(hasher, answer),
            Self::Chained(before) => {
                let mut hasher = blake3::Hasher::new();
                pass(hasher.update(&before.to_be_bytes()), answer);
                *before = first_bytes(hasher.finalize());
            }
        }
    }

    fn value(&self) -> u64 {
        match self {
            Self::Hashed(hasher) => first_bytes(hasher.finalize()),
            Self::Chained(value) => *value,
        }
    }
}

fn foreign_token() -> Status {
    const MESSAGE: &str =
        "page.token belongs to another request; repeat the request that returned it, or start again without it";
    to_status(Error::new(ErrorCode::InvalidCursor, MESSAGE))
}

/// Whether a floor forbids the state of the page before. The request may also have a zookie that is newer than that state.
fn needs_later_state(status: &Status) -> bool {
    status.code() == tonic::Code::InvalidArgument
        || status.get_details_error_info().is_some_and(|info| info.reason == "BELOW_FLOOR")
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

/// The part of a hash that a token has.
fn first_bytes(hash: blake3::Hash) -> u64 {
    u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

fn id(text: &str) -> Result<ObjectId, Status> {
    ObjectId::kept(text).map_err(|error| to_status(Error::new(ErrorCode::Unavailable, error.to_string())))
}
