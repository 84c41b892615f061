//! The errors of the OpenFGA service, as finely as OpenFGA's clients distinguish them. Messages that those clients show
//! are the same as OpenFGA's.

use quorate_core::engine::CheckError;
use quorate_core::model::{
    Error, ErrorCode, ModelUlid, RelationName, StoreUlid, TimestampMs, TupleKey, TypeName, UtcTime,
};

/// The beginning of messages about a condition that cannot be evaluated.
pub(super) const NOT_EVALUATED: &str = "failed to evaluate relationship condition";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpenfgaError {
    /// No store of this language has the id.
    #[error("Store ID not found")]
    StoreNotFound,
    /// The store has no model of this id.
    #[error("Authorization Model '{0}' not found")]
    ModelNotFound(ModelUlid),
    /// The store has no model at all.
    #[error("No authorization models found for store '{0}'")]
    NoModel(StoreUlid),
    /// The model has no such type.
    #[error("type '{0}' not found")]
    TypeNotFound(TypeName),
    /// The type has no such relation.
    #[error("relation '{object_type}#{relation}' not found")]
    RelationNotFound { object_type: TypeName, relation: RelationName },
    /// A relationship that the model does not accept.
    #[error("Invalid tuple '{tuple}'. Reason: {cause}")]
    InvalidTuple {
        tuple: String,
        cause: String,
        /// Whether its condition is wrong.
        by_condition: bool,
    },
    /// Any other fault of the request; also a condition without a parameter that the answer depends on.
    #[error("{0}")]
    Validation(String),
    #[error("{0}")]
    InvalidModel(String),
    /// The answer takes more steps, or levels, than allowed.
    #[error("{0}")]
    TooComplex(String),
    /// A write has too many changes.
    #[error(
        "The number of write operations exceeds the allowed limit of {limit}; split the write, or raise \
         --openfga-max-tuples-per-write"
    )]
    TooMany { limit: usize },
    /// A write without anything to write.
    #[error("Invalid input. Make sure you provide at least one write, or at least one delete")]
    NothingToWrite,
    /// A relationship twice in one write.
    #[error("duplicate tuple in write: {}", shown(.0))]
    DuplicateTuple(TupleKey),
    /// A relationship to write already exists, or one to delete does not.
    #[error("{0}")]
    WriteFailed(String),
    /// A relationship to write already exists with another condition.
    #[error("{0}")]
    Conflict(String),
    /// A continuation token that is damaged, or of another list.
    #[error("Invalid continuation token")]
    InvalidCursor,
    /// A continuation token of changes that is older than history.
    #[error(
        "The continuation token has expired: changes since then are no longer kept. Ask without a token and without \
         start_time: the answers begin with all current tuples, which replace what you have"
    )]
    CursorExpired,
    /// A continuation token of changes to other types.
    #[error("The type in the querystring and the continuation token don't match")]
    CursorOfAnotherType,
    /// Changes are asked for from a time before 1970 on.
    #[error("Invalid start time")]
    InvalidStartTime,
    /// Changes are asked for from a time on since which some are no longer kept.
    #[error(
        "start_time is older than the kept history: changes up to {} are no longer kept. Ask without start_time: the \
         answers begin with all current tuples, which replace what you have", date(.until)
    )]
    StartExpired {
        /// When the last of them was made.
        until: TimestampMs,
    },
    /// An error that all APIs share.
    #[error(transparent)]
    Other(Error),
}

impl OpenfgaError {
    /// The error for deleting a relationship that does not exist. Its names may be invalid.
    pub fn missing(user: &str, relation: &str, object: &str) -> Self {
        let tuple = format!("user: '{user}', relation: '{relation}', object: '{object}'");
        Self::WriteFailed(format!("cannot delete a tuple which does not exist: {tuple}: {FAILED}"))
    }
}

fn date(time: &TimestampMs) -> String {
    UtcTime::from_millis(*time).map_or_else(|| format!("{} ms since 1970", time.0), |time| time.to_string())
}

/// The end of messages about a write that failed because of existing or missing relationships.
pub(super) const FAILED: &str = "tuple to be written already existed or the tuple to be deleted did not exist";

/// A relationship as messages about writes show it.
pub(super) fn shown(TupleKey { resource, relation, subject }: &TupleKey) -> String {
    format!("user: '{subject}', relation: '{relation}', object: '{resource}'")
}

/// Replaces the core's word "caveat" by "condition" in a message. It stands before any name that a client chose.
pub(super) fn with_condition_wording(message: &str) -> String {
    message.replacen("caveat ", "condition ", 1)
}

impl From<Error> for OpenfgaError {
    fn from(error: Error) -> Self {
        let is = |codes: &[ErrorCode]| codes.contains(&error.code);
        if is(&[ErrorCode::UnknownStore, ErrorCode::StoreGone]) {
            Self::StoreNotFound
        } else if is(&[ErrorCode::DepthExceeded]) {
            Self::TooComplex(error.message)
        } else if is(&[ErrorCode::CaveatEvaluation, ErrorCode::CaveatParameterType]) {
            Self::Validation(format!("{NOT_EVALUATED}: {}", with_condition_wording(&error.message)))
        } else if is(&[ErrorCode::InvalidCursor]) {
            Self::InvalidCursor
        } else {
            Self::Other(error)
        }
    }
}

/// For clients of the other protocols, which have fewer errors.
impl From<OpenfgaError> for Error {
    fn from(problem: OpenfgaError) -> Self {
        let code = match problem {
            OpenfgaError::Other(error) => return error,
            OpenfgaError::StoreNotFound => ErrorCode::UnknownStore,
            OpenfgaError::NoModel(_) => ErrorCode::SchemaNotFound,
            OpenfgaError::InvalidModel(_) => ErrorCode::SchemaType,
            OpenfgaError::TooComplex(_) => ErrorCode::DepthExceeded,
            OpenfgaError::Conflict(_) => ErrorCode::Conflict,
            OpenfgaError::InvalidCursor | OpenfgaError::CursorExpired => ErrorCode::InvalidCursor,
            _ => ErrorCode::InvalidArgument,
        };
        Self::new(code, problem.to_string())
    }
}

impl From<CheckError> for OpenfgaError {
    fn from(error: CheckError) -> Self {
        Error::from(error).into()
    }
}
