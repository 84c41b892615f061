//! The trait `Decide`, through which AuthZEN and the gateway protocols get authorization decisions. A *decider*
//! implements it: a node with its services, or an edge (a sidecar) with the relationships that it holds.
//!
//! Invariant: only [`Decision::Allowed`] gives access. A query without an answer is a [`DecisionError`], which says
//! whether the query, the client, or the current situation is the reason; a protocol never turns any of them into an
//! allow.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use quorate_convert::{Consistency, RequiredFreshness, ZookieList};
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{CheckItem, ResourceQuery, SubjectQuery};
use quorate_core::model::{
    Decision, EnforcementMode, Error, ErrorCode, Language, ObjectId, ObjectRef, RelationName, TypeName,
};
use tonic::Code;

use crate::gate_decision::{GateDecision, OriginalRequest};

/// Answers queries about access.
pub trait Decide: Send + Sync {
    /// Whose decisions count at a gateway, for resources of a type: while an older system is being replaced, these may
    /// be its decisions. `subject` is `None` if the client is unknown.
    fn mode(&self, resource_type: &TypeName, subject: Option<&ObjectRef>) -> EnforcementMode {
        let _ = resource_type;
        let _ = subject;
        EnforcementMode::Enforce
    }

    /// The schema language of the store. It defines the valid names of objects, types and permissions.
    fn language(&self) -> Language {
        Language::Spicedb
    }

    /// Fails while [`Self::language`] is only a guess, since the decider loads. No id can be called wrong until then.
    fn require_language(&self) -> Result<(), DecisionError> {
        Ok(())
    }

    /// Learns the decision about a gateway's request, for the audit log.
    fn record_decision(&self, original: &OriginalRequest<'_>, decision: &GateDecision) {
        let _ = original;
        let _ = decision;
    }

    fn check(
        &self,
        query: CheckItem,
        asking: &QueryContext<'_>,
    ) -> impl Future<Output = Result<Answer, DecisionError>> + Send;

    /// Answers several queries from one state, in order. One without an answer does not affect the others.
    fn check_all(
        &self,
        queries: Vec<CheckItem>,
        asking: &QueryContext<'_>,
    ) -> impl Future<Output = Result<Answers, DecisionError>> + Send;

    /// Finds the objects of a type on which a subject has a permission.
    fn resources(
        &self,
        query: ResourceQuery,
        context: CaveatContext,
        page: Page,
        asking: &QueryContext<'_>,
    ) -> impl Future<Output = Result<FoundObjects, DecisionError>> + Send;

    /// Finds the objects of a type that have a permission on a resource.
    fn subjects(
        &self,
        query: SubjectQuery,
        context: CaveatContext,
        page: Page,
        asking: &QueryContext<'_>,
    ) -> impl Future<Output = Result<FoundObjects, DecisionError>> + Send;

    /// The permissions of a type by name, or its relations if it has no permissions. In OpenFGA's models, all relations:
    /// these have no separate permissions.
    fn permissions(
        &self,
        of: &TypeName,
        asking: &QueryContext<'_>,
    ) -> impl Future<Output = Result<Vec<RelationName>, DecisionError>> + Send;
}

impl<D: Decide> Decide for Arc<D> {
    fn mode(&self, resource_type: &TypeName, subject: Option<&ObjectRef>) -> EnforcementMode {
        D::mode(self, resource_type, subject)
    }

    fn language(&self) -> Language {
        D::language(self)
    }

    fn require_language(&self) -> Result<(), DecisionError> {
        D::require_language(self)
    }

    fn record_decision(&self, original: &OriginalRequest<'_>, decision: &GateDecision) {
        D::record_decision(self, original, decision);
    }

    async fn check(&self, query: CheckItem, asking: &QueryContext<'_>) -> Result<Answer, DecisionError> {
        D::check(self, query, asking).await
    }

    async fn check_all(&self, queries: Vec<CheckItem>, asking: &QueryContext<'_>) -> Result<Answers, DecisionError> {
        D::check_all(self, queries, asking).await
    }

    async fn resources(
        &self,
        query: ResourceQuery,
        context: CaveatContext,
        page: Page,
        asking: &QueryContext<'_>,
    ) -> Result<FoundObjects, DecisionError> {
        D::resources(self, query, context, page, asking).await
    }

    async fn subjects(
        &self,
        query: SubjectQuery,
        context: CaveatContext,
        page: Page,
        asking: &QueryContext<'_>,
    ) -> Result<FoundObjects, DecisionError> {
        D::subjects(self, query, context, page, asking).await
    }

    async fn permissions(&self, of: &TypeName, asking: &QueryContext<'_>) -> Result<Vec<RelationName>, DecisionError> {
        D::permissions(self, of, asking).await
    }
}

#[derive(Debug, Clone)]
pub struct QueryContext<'a> {
    /// The required freshness of the answer.
    pub freshness: Freshness,
    /// The headers of the request that the query comes from: for a gateway, those of the original request.
    pub headers: &'a HeaderMap,
}

/// The required freshness of an answer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Freshness {
    /// Any state that the decider has.
    #[default]
    Fast,
    /// At least the state of this zookie.
    AtLeast(String),
    /// A state with everything that was acknowledged before the query, and with that of this zookie.
    Full(Option<String>),
}

impl Freshness {
    pub fn consistency(&self) -> Consistency {
        match self {
            Self::Fast => Consistency::MinimizeLatency,
            Self::AtLeast(token) => Consistency::AtLeastAsFresh(token.clone()),
            Self::Full(_) => Consistency::FullyConsistent,
        }
    }

    /// All that a node must meet if it answers in the place of an edge: full consistency, and the zookies too.
    pub fn forwarded(&self) -> Result<RequiredFreshness, Error> {
        let zookies = match self {
            Self::AtLeast(token) | Self::Full(Some(token)) if !token.is_empty() => Some(ZookieList::decode(token)?),
            Self::Fast | Self::AtLeast(_) | Self::Full(_) => None,
        };
        let is_full = zookies.is_some();
        Ok(RequiredFreshness { consistency: self.consistency(), zookies, is_full, ..RequiredFreshness::default() })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub decision: Decision,
    /// The state that the answer comes from.
    pub zookie: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answers {
    /// One decision for each query, in order.
    pub decisions: Vec<Result<Decision, DecisionError>>,
    /// The state that all answers come from.
    pub zookie: String,
}

/// The requested part of a long answer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Page {
    /// The most results; `None` for the decider's own limit.
    pub limit: Option<usize>,
    /// The value of [`FoundObjects::next`] in the previous answer; the rest of the query must not change.
    pub token: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FoundObjects {
    /// Their ids. Does not include objects whose permission depends on a condition without values.
    pub ids: Vec<ObjectId>,
    /// If everybody of the type is found: the exceptions.
    pub everybody_but: Option<Vec<ObjectId>>,
    /// The token for the next page; `None` on the last page.
    pub next: Option<String>,
    /// The state that they were found in.
    pub zookie: String,
}

/// Why a query has no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DecisionError {
    /// The reason for programs.
    pub cause: Cause,
    /// The reason for people, and what to do about it.
    pub message: String,
    /// When the query may be repeated, if that is known.
    pub retry_after: Option<Duration>,
}

/// The kind of reason for a missing answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Cause {
    /// It names something unknown to the schema: no access.
    Unknown,
    /// A condition cannot take its values: no access. A search cannot tell what else would be found.
    Unfit,
    /// The query is invalid: for example, a value is too long, or a page does not exist.
    Malformed,
    NoStore,
    /// The client sent no credentials.
    Unauthenticated,
    /// The credentials are wrong, or do not allow this query.
    Forbidden,
    /// There are too many requests.
    Busy,
    /// No decision is possible now: the decider has not caught up, is fenced, has no majority, is too late, or failed.
    Unavailable,
}

impl DecisionError {
    /// A [`DecisionError`] with this cause.
    pub fn new(cause: Cause, message: impl Into<String>) -> Self {
        Self { cause, message: message.into(), retry_after: None }
    }

    /// A [`DecisionError`] for a decision that is not possible now.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(Cause::Unavailable, message)
    }
}

impl fmt::Display for DecisionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for DecisionError {}

impl From<Error> for DecisionError {
    fn from(error: Error) -> Self {
        Self { cause: Cause::from_code(error.code), message: error.message, retry_after: error.retry_after }
    }
}

impl Cause {
    /// The cause for an error's code.
    pub fn from_code(code: ErrorCode) -> Self {
        match code {
            ErrorCode::UnknownDefinition
            | ErrorCode::UnknownRelation
            | ErrorCode::NotAPermission
            | ErrorCode::InvalidSubjectType
            | ErrorCode::WildcardNotAllowed
            | ErrorCode::SchemaNotFound => Self::Unknown,
            ErrorCode::UnknownCaveat | ErrorCode::CaveatEvaluation | ErrorCode::CaveatParameterType => Self::Unfit,
            ErrorCode::InvalidArgument
            | ErrorCode::SchemaParse
            | ErrorCode::SchemaType
            | ErrorCode::SchemaInUse
            | ErrorCode::TooManyUpdates
            | ErrorCode::TooManyPreconditions
            | ErrorCode::TooManyChecks
            | ErrorCode::DuplicateUpdate
            | ErrorCode::CannotUpdatePermission
            | ErrorCode::InvalidFilter
            | ErrorCode::EmptyPrecondition
            | ErrorCode::LimitTooLarge
            | ErrorCode::TooManyDeletes
            | ErrorCode::InvalidCursor
            | ErrorCode::InvalidZookie
            | ErrorCode::ForeignZookie
            | ErrorCode::ZookieFromFuture
            | ErrorCode::RevisionExpired
            | ErrorCode::BelowFloor
            | ErrorCode::SubjectSuspended
            | ErrorCode::Unsupported
            | ErrorCode::MetadataTooLarge
            | ErrorCode::UnknownSchemaVersion
            | ErrorCode::RelationshipContextTooLarge
            | ErrorCode::CounterExists
            | ErrorCode::UnknownCounter
            | ErrorCode::PreconditionFailed
            | ErrorCode::AlreadyExists
            | ErrorCode::IdempotencyKeyReused
            | ErrorCode::UnknownNode
            | ErrorCode::StoreExists
            | ErrorCode::RelationOwned
            | ErrorCode::NotEnforced
            | ErrorCode::KeyExists
            | ErrorCode::UnknownKey
            | ErrorCode::UnknownJob
            | ErrorCode::UnknownSource => Self::Malformed,
            ErrorCode::UnknownStore => Self::NoStore,
            ErrorCode::Unauthenticated => Self::Unauthenticated,
            ErrorCode::PermissionDenied | ErrorCode::ScopeMissing => Self::Forbidden,
            ErrorCode::ResourceExhausted | ErrorCode::RateLimited => Self::Busy,
            ErrorCode::DepthExceeded
            | ErrorCode::Conflict
            | ErrorCode::WrongState
            | ErrorCode::Unavailable
            | ErrorCode::DeadlineExceeded
            | ErrorCode::OutcomeUnknown
            | ErrorCode::Internal
            | ErrorCode::NodeBehind
            | ErrorCode::MembersBusy
            | ErrorCode::QuorumAtRisk
            | ErrorCode::AnotherLeads
            | ErrorCode::StoreGone => Self::Unavailable,
        }
    }

    /// The cause for the status of a failed call: its code, and the reason in its details. The same as for the error that
    /// a node made the status from.
    pub fn from_status(code: Code, reason: &str) -> Self {
        match reason.strip_prefix("ERROR_REASON_").unwrap_or(reason) {
            "UNKNOWN_DEFINITION"
            | "UNKNOWN_RELATION_OR_PERMISSION"
            | "INVALID_SUBJECT_TYPE"
            | "WILDCARD_NOT_ALLOWED"
            | "SCHEMA_NOT_FOUND" => return Self::Unknown,
            "UNKNOWN_CAVEAT" | "CAVEAT_EVALUATION_ERROR" | "CAVEAT_PARAMETER_TYPE_ERROR" => return Self::Unfit,
            "UNKNOWN_STORE" => return Self::NoStore,
            "MAXIMUM_DEPTH_EXCEEDED" | "WRONG_STATE" => return Self::Unavailable,
            _ => {}
        }
        match code {
            Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::NotFound
            | Code::AlreadyExists
            | Code::Unimplemented => Self::Malformed,
            Code::Unauthenticated => Self::Unauthenticated,
            Code::PermissionDenied => Self::Forbidden,
            Code::ResourceExhausted => Self::Busy,
            // An answer without a decision is invalid.
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss => Self::Unavailable,
        }
    }
}
