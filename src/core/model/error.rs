//! The only error of the public interface. Each operation has an internal error type that is converted to this one, and
//! each front end maps [`ErrorCode`] to its protocol in one place.

use std::fmt;
use std::time::Duration;

/// What went wrong, as a closed set: front ends match it without a wildcard arm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorCode {
    InvalidArgument,
    /// The schema text does not parse.
    SchemaParse,
    /// The schema parses but is not valid.
    SchemaType,
    /// A schema change would orphan stored tuples.
    SchemaInUse,
    /// More updates than [`super::limits::UPDATES_PER_WRITE`].
    TooManyUpdates,
    /// More preconditions than [`super::limits::PRECONDITIONS_PER_WRITE`].
    TooManyPreconditions,
    /// More checks than [`super::limits::CHECKS_PER_BULK`].
    TooManyChecks,
    /// One tuple twice in a write.
    DuplicateUpdate,
    /// The relation does not allow this type of subject.
    InvalidSubjectType,
    /// A wildcard subject where one object is needed.
    WildcardNotAllowed,
    /// A tuple names a permission where a relation belongs.
    CannotUpdatePermission,
    /// A filter with no field, or with fields that exclude each other.
    InvalidFilter,
    /// A precondition without a filter.
    EmptyPrecondition,
    /// A limit above what is allowed.
    LimitTooLarge,
    /// A delete that would remove more than it may at once.
    TooManyDeletes,
    /// A cursor that is damaged or belongs to another request.
    InvalidCursor,
    /// A zookie that is damaged or was not made by this product.
    InvalidZookie,
    ForeignZookie,
    /// A zookie beyond the end of the log.
    ZookieFromFuture,
    /// A zookie older than the retained history.
    RevisionExpired,
    /// A request that asks for less than the floor of its type, and cannot be raised to it.
    BelowFloor,
    /// A request names a state from before the suspension of a subject that its answer would be about.
    SubjectSuspended,
    /// A feature that this version does not have.
    Unsupported,
    /// Transaction metadata that is too large.
    MetadataTooLarge,
    /// A type that the schema does not define.
    UnknownDefinition,
    /// A relation or permission that the schema does not define.
    UnknownRelation,
    /// A relation where a permission is asked for.
    NotAPermission,
    /// A caveat that the schema does not define.
    UnknownCaveat,
    /// The condition of a caveat could not be evaluated.
    CaveatEvaluation,
    /// A value in a caveat's context that its parameter does not accept.
    CaveatParameterType,
    /// The context stored with a relationship is too large.
    RelationshipContextTooLarge,
    /// A counter of this name exists.
    CounterExists,
    UnknownCounter,
    /// A precondition did not hold; nothing was written.
    PreconditionFailed,
    /// The evaluation used up its budget.
    DepthExceeded,
    /// A CREATE of a tuple that exists; nothing was written.
    AlreadyExists,
    /// No schema was ever written.
    SchemaNotFound,
    /// The schema never had this version, or history does not go back to it.
    UnknownSchemaVersion,
    /// Concurrent schema changes prevented the validation of the write; nothing was written.
    Conflict,
    /// The node is in the wrong state for the operation: it is a member but must not be one, or the reverse.
    WrongState,
    /// No credentials.
    Unauthenticated,
    /// Wrong credentials.
    PermissionDenied,
    /// Valid credentials that do not allow this operation.
    ScopeMissing,
    /// This node cannot serve now: not a member yet, no leader, or stopping. Nothing was done.
    Unavailable,
    /// The deadline passed before the answer was known. Nothing was written.
    DeadlineExceeded,
    /// A write was proposed, and whether it took effect is not known.
    OutcomeUnknown,
    /// The write is stored, but a node or an edge may still answer without it, and the client required otherwise.
    NotEnforced,
    /// A bound on concurrency or queue length was reached. Nothing was done.
    ResourceExhausted,
    /// Requests arrived faster than the allowed rate. Nothing was done.
    RateLimited,
    /// A bug or a failed disk.
    Internal,
    /// An idempotency key that was used for another request. Nothing was written.
    IdempotencyKeyReused,
    /// No member of the cluster has this id. Nothing was done.
    UnknownNode,
    /// A member does not answer the leader, or lacks too much of the log. Nothing was done.
    NodeBehind,
    /// Another change to the members is under way. Nothing was done.
    MembersBusy,
    /// A change to the members that would leave no majority that answers. Nothing was done.
    QuorumAtRisk,
    /// Leadership moved to another node than the one asked for.
    AnotherLeads,
    /// No store has this name or id, or the store was deleted.
    UnknownStore,
    /// The store was deleted after the request had found it. Another store may have its name now, so a retry can
    /// succeed.
    StoreGone,
    StoreExists,
    /// A source owns the relation, so nobody else can write or own it. Nothing was changed.
    RelationOwned,
    UnknownSource,
    /// The job never existed, was discarded, or is forgotten.
    UnknownJob,
    /// Another API key has the name or the secret.
    KeyExists,
    /// The cluster has no API key of this name.
    UnknownKey,
}

/// What a failed call has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Nothing, for certain.
    None,
    /// A part of the call took effect, and the rest did not.
    Partial,
    /// The call may or may not take effect, also after the error has arrived.
    Unknown,
}

impl Effect {
    /// The name of the detail of an error that holds its effect.
    pub const DETAIL: &'static str = "effect";
    /// The value of that detail for [`ErrorCode::NotEnforced`]: the whole write took effect. It has no variant, since programs
    /// match this enum exhaustively. They read it as [`Effect::Unknown`], and repeating the write is the right response.
    pub const STORED: &'static str = "stored";

    /// The value of that detail.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Partial => "partial",
            Self::Unknown => "unknown",
        }
    }

    /// Reads the value of that detail. A value of a later version promises nothing, so it is [`Effect::Unknown`].
    pub fn from_detail(value: &str) -> Self {
        [Self::None, Self::Partial].into_iter().find(|effect| effect.as_str() == value).unwrap_or(Self::Unknown)
    }
}

/// An error of the public interface: a code for programs, a message for people that says what to do, and named details.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    pub code: ErrorCode,
    /// For a person: what went wrong, and what to do about it.
    pub message: String,
    /// For a program: `ErrorInfo.metadata` on the wire.
    pub details: Vec<(&'static str, String)>,
    /// For a program: when to retry, if that is known. `RetryInfo` on the wire.
    pub retry_after: Option<Duration>,
}

impl Error {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), details: Vec::new(), retry_after: None }
    }

    /// Sets the time after which the client may retry.
    pub fn retry_after(mut self, wait: Duration) -> Self {
        self.retry_after = Some(wait);
        self
    }

    pub fn with(mut self, name: &'static str, value: impl fmt::Display) -> Self {
        self.details.push((name, value.to_string()));
        self
    }

    /// States what the failed call has changed, in place of an earlier statement. The message must say the same to a
    /// person: a front end adds such words only to an error that states no effect.
    pub fn with_effect(mut self, effect: Effect) -> Self {
        self.details.retain(|(name, _)| *name != Effect::DETAIL);
        self.with(Effect::DETAIL, effect.as_str())
    }

    /// What the failed call has changed, if the error states that. The code [`ErrorCode::OutcomeUnknown`] always does.
    pub fn effect(&self) -> Option<Effect> {
        if self.code == ErrorCode::OutcomeUnknown {
            return Some(Effect::Unknown);
        }
        self.details.iter().find(|(name, _)| *name == Effect::DETAIL).map(|(_, value)| Effect::from_detail(value))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

impl From<super::NameError> for Error {
    fn from(error: super::NameError) -> Self {
        // Programs match on SpiceDB's words, which differ between its versions.
        let message = if error.is_of_relationship() {
            format!("validation error: {error} (failed validation: value does not match regex pattern)")
        } else {
            error.to_string()
        };
        Self::new(ErrorCode::InvalidArgument, message)
    }
}
