//! The errors of checks and lookups, and their conversion to public error codes.

use crate::caveat::{ContextParseError, EvaluationError};
use crate::model::{Error, ErrorCode, ObjectId, ObjectRef, RelationName, SuspensionStart, TypeName};
use crate::store::StoreError;

/// Why a check has no answer. None of these may be read as a denial, let alone as an allow.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// The schema lacks the type of the resource or the subject.
    #[error("{}; check the spelling, or write a {noun} that defines it", no_definition(*.is_model, .name), noun = schema_noun(*.is_model))]
    UnknownDefinition {
        /// Whether the schema is a model of OpenFGA.
        is_model: bool,
        name: TypeName,
    },
    /// The type of the resource or the subject lacks the relation or permission.
    #[error(
        "{}; check the spelling, or add it to the {}",
        no_member(*.is_model, .definition, .name),
        schema_noun(*.is_model)
    )]
    UnknownRelation {
        /// Whether the schema is a model of OpenFGA.
        is_model: bool,
        definition: TypeName,
        name: RelationName,
    },
    /// The query names an attribute, and a subject that is not a value of it.
    #[error(
        "`{name}` is an attribute of `{definition}`, which only values can have; ask for a permission that uses it, or read \
         its relationships"
    )]
    AttributeAsPermission { definition: TypeName, name: RelationName },
    #[error("`{resource}` is a wildcard; a check needs the id of one resource")]
    WildcardResource { resource: ObjectRef },
    #[error("cannot perform check on wildcard subject `{subject}`; a check needs the id of one subject")]
    WildcardSubject { subject: ObjectRef },
    /// The answer would be about a subject that was suspended after the state of the query.
    #[error(
        "`{subject}` is suspended since {start}, and the request names an earlier state; ask again without the cursor \
         or the exact zookie"
    )]
    SuspendedLater {
        subject: ObjectRef,
        /// When its suspension began.
        start: SuspensionStart,
    },
    /// Permissions nest more deeply than the budget allows.
    #[error(
        "max depth exceeded: the check is nested more than {max_depth} levels deep; flatten the relationships, \
         or the recursive permission"
    )]
    DepthExceeded { max_depth: u32 },
    /// The check needs more tuples than the budget allows.
    #[error("the check would read more than {max_steps} relationships; narrow the permission, or split large groups")]
    StepsExceeded { max_steps: u64 },
    /// The caveats that the check meets take more work than the budget allows.
    #[error("evaluating the conditions would take more than {max_steps} steps; simplify them, or shorten the context")]
    CaveatStepsExceeded { max_steps: u64 },
    /// Nobody waits for the answer any more.
    #[error(
        "the evaluation stopped because its deadline passed or its caller disconnected; try again with a longer \
             deadline"
    )]
    Abandoned,
    /// A subject has the permission only if it does not have it: relationships form a cycle through an exclusion.
    #[error(
        "`{resource}#{permission}` depends on its own exclusion; remove the relationship that closes the cycle, or the \
         exclusion from the recursion"
    )]
    CycleThroughExclusion {
        resource: ObjectRef,
        /// The permission that contains it.
        permission: RelationName,
    },
    /// A caveat that the answer depends on cannot be evaluated.
    #[error(transparent)]
    Caveat(#[from] EvaluationError),
    /// A tuple names a caveat that the schema lacks. The schema guards should have prevented that.
    #[error("the answer depends on a relationship with the caveat `{name}`, which the schema does not define")]
    UnknownCaveat { name: String },
    /// The context stored with a tuple is invalid.
    #[error("the answer depends on a relationship whose context for caveat `{caveat}` cannot be read: {source}")]
    StoredContext { caveat: String, source: ContextParseError },
    #[error(transparent)]
    Store(#[from] StoreError),
}

// Programs match on SpiceDB's words for these errors.

fn no_definition(is_model: bool, name: &TypeName) -> String {
    if is_model {
        format!("the model does not define `{name}`")
    } else {
        format!("object definition `{name}` not found")
    }
}

fn no_member(is_model: bool, definition: &TypeName, name: &RelationName) -> String {
    if is_model {
        format!("`{definition}` has no relation `{name}`")
    } else {
        format!("relation/permission `{name}` not found under definition `{definition}`")
    }
}

fn schema_noun(is_model: bool) -> &'static str {
    if is_model { "model" } else { "schema" }
}

impl From<CheckError> for Error {
    fn from(error: CheckError) -> Self {
        let message = error.to_string();
        match error {
            CheckError::UnknownDefinition { name, .. } => {
                Self::new(ErrorCode::UnknownDefinition, message).with("definition_name", name)
            }
            CheckError::UnknownRelation { definition, name, .. } => Self::new(ErrorCode::UnknownRelation, message)
                .with("definition_name", definition)
                .with("relation_or_permission_name", name),
            CheckError::AttributeAsPermission { definition, name } => Self::new(ErrorCode::InvalidArgument, message)
                .with("definition_name", definition)
                .with("relation_or_permission_name", name),
            CheckError::WildcardResource { .. } => Self::new(ErrorCode::InvalidArgument, message),
            CheckError::WildcardSubject { .. } => {
                Self::new(ErrorCode::WildcardNotAllowed, message).with("field", "subject.object_id")
            }
            CheckError::SuspendedLater { subject, start } => Self::new(ErrorCode::SubjectSuspended, message)
                .with("subject", subject)
                .with("suspended_at", start.index),
            CheckError::DepthExceeded { max_depth } => {
                Self::new(ErrorCode::DepthExceeded, message).with("maximum_depth_allowed", max_depth)
            }
            CheckError::StepsExceeded { max_steps } | CheckError::CaveatStepsExceeded { max_steps } => {
                Self::new(ErrorCode::DepthExceeded, message).with("maximum_steps_allowed", max_steps)
            }
            CheckError::Abandoned => Self::new(ErrorCode::DeadlineExceeded, message),
            CheckError::CycleThroughExclusion { resource, permission } => {
                Self::new(ErrorCode::DepthExceeded, message).with("resource", resource).with("permission", permission)
            }
            CheckError::Caveat(error) => error.into(),
            CheckError::UnknownCaveat { .. } | CheckError::StoredContext { .. } => {
                Self::new(ErrorCode::Internal, message)
            }
            CheckError::Store(error) => error.into(),
        }
    }
}

// Why a lookup has no answer, or no more of it.

/// Why a lookup ended early. None of these may be read as the end of the results.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    /// A candidate cannot be checked, or a name is not in the schema.
    #[error(transparent)]
    Check(#[from] CheckError),
    #[error("cannot perform lookup resources on wildcard `{subject}`; a lookup needs the id of one subject")]
    WildcardSubject { subject: ObjectRef },
    /// The lookup needs more tuples than it may read.
    #[error("the lookup would read more than {max_reads} relationships; ask for a narrower permission")]
    ReadsExceeded { max_reads: u64 },
    /// The lookup meets more objects than it may remember.
    #[error("the lookup passes more than {max_seen} objects; ask for a narrower permission")]
    SeenExceeded { max_seen: usize },
    /// Everyone has the permission, except for too many subjects to name.
    #[error(
        "everyone has the permission except for more than {max_excluded} subjects, which is too many to name; check the \
         subjects in question one by one"
    )]
    ExcludedExceeded { max_excluded: usize },
    /// Whether something belongs to the results depends on missing parameters, and the caller needs a definite answer.
    #[error("whether `{found}` belongs to the list depends on missing context parameters: {}", missing.join(", "))]
    Undecided { found: ObjectId, missing: Vec<String> },
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<LookupError> for Error {
    fn from(error: LookupError) -> Self {
        let message = error.to_string();
        match error {
            LookupError::Check(error) => error.into(),
            LookupError::WildcardSubject { .. } => {
                Self::new(ErrorCode::WildcardNotAllowed, message).with("field", "subject_id")
            }
            LookupError::ReadsExceeded { max_reads } => {
                Self::new(ErrorCode::DepthExceeded, message).with("maximum_reads_allowed", max_reads)
            }
            LookupError::SeenExceeded { max_seen } => {
                Self::new(ErrorCode::DepthExceeded, message).with("maximum_objects_allowed", max_seen)
            }
            LookupError::ExcludedExceeded { max_excluded } => {
                Self::new(ErrorCode::DepthExceeded, message).with("maximum_excluded_allowed", max_excluded)
            }
            LookupError::Undecided { .. } => Self::new(ErrorCode::CaveatEvaluation, message),
            LookupError::Store(error) => error.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(error: CheckError) -> ErrorCode {
        Error::from(error).code
    }

    #[test]
    fn every_failure_keeps_its_public_code() {
        let resource = ObjectRef::new("doc", "one").unwrap();
        let relation = RelationName::new("view").unwrap();
        let name = resource.object_type.clone();
        assert_eq!(
            code(CheckError::UnknownDefinition { is_model: false, name: name.clone() }),
            ErrorCode::UnknownDefinition
        );
        let unknown = CheckError::UnknownRelation { is_model: false, definition: name, name: relation.clone() };
        assert_eq!(code(unknown), ErrorCode::UnknownRelation);
        assert_eq!(code(CheckError::WildcardResource { resource: resource.clone() }), ErrorCode::InvalidArgument);
        let wildcard = Error::from(CheckError::WildcardSubject { subject: resource.clone() });
        let field = ("field", "subject.object_id".to_owned()); // SpiceDB names it, too.
        assert_eq!((wildcard.code, wildcard.details), (ErrorCode::WildcardNotAllowed, vec![field]));
        assert_eq!(code(CheckError::DepthExceeded { max_depth: 1 }), ErrorCode::DepthExceeded);
        assert_eq!(code(CheckError::StepsExceeded { max_steps: 1 }), ErrorCode::DepthExceeded);
        assert_eq!(code(CheckError::CaveatStepsExceeded { max_steps: 1 }), ErrorCode::DepthExceeded);
        assert_eq!(code(CheckError::Abandoned), ErrorCode::DeadlineExceeded);
        let cycle = CheckError::CycleThroughExclusion { resource: resource.clone(), permission: relation.clone() };
        assert_eq!(code(cycle), ErrorCode::DepthExceeded);
        assert_eq!(code(CheckError::UnknownCaveat { name: "gone".into() }), ErrorCode::Internal);
        assert_eq!(code(CheckError::Store(StoreError::Engine("gone".into()))), ErrorCode::Internal);
    }
}
