//! Converts errors of the OpenFGA service to gRPC statuses. OpenFGA has error numbers outside of gRPC's codes, which a
//! status cannot hold. So the number travels in internal metadata, and the code that writes the answer moves it to
//! where clients expect it.

use std::collections::HashMap;

use http::{HeaderMap, HeaderName};
use quorate_core::model::{Error, ErrorCode};
use quorate_core::text_encoding::abridge;
use quorate_service::openfga::OpenfgaError;
use quorate_wire::openfga::v1::{
    AuthErrorCode, ErrorCode as Input, InternalErrorCode as Internal, NotFoundErrorCode as Missing,
};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::number::ErrorNumber;
use crate::response::STATUS;
use crate::to_status;

/// The number that replaces the status's code.
const NUMBER: &str = "openfga-status";
static NUMBER_HEADER: HeaderName = HeaderName::from_static(NUMBER);
/// The number whose name clients get over HTTP, if it differs.
const HTTP_NUMBER: &str = "openfga-code";
static HTTP_NUMBER_HEADER: HeaderName = HeaderName::from_static(HTTP_NUMBER);
const DETAILS: &str = "grpc-status-details-bin";
const DOMAIN: &str = "openfga.dev";

/// Replaces the gRPC code of an error by its number. Also removes the details: they would contain another code, which
/// clients treat as corruption.
pub(crate) fn number_instead_of_code(trailers: &mut HeaderMap) {
    trailers.remove(&HTTP_NUMBER_HEADER);
    if let Some(number) = trailers.remove(&NUMBER_HEADER) {
        trailers.insert(STATUS, number);
        trailers.remove(DETAILS);
    }
}

/// The number of an error for clients over HTTP.
pub(crate) fn number_of(status: &Status) -> ErrorNumber {
    let metadata = |name: &str| status.metadata().get(name)?.to_str().ok().and_then(ErrorNumber::parse);
    let known = metadata(HTTP_NUMBER).or_else(|| metadata(NUMBER));
    known.unwrap_or_else(|| match status.code() {
        Code::Unauthenticated if is_of_token(status) => AuthErrorCode::AuthFailedInvalidBearerToken.into(),
        // For a missing or unknown key. A known key that lacks a scope gets another error.
        Code::Unauthenticated => AuthErrorCode::BearerTokenMissing.into(),
        Code::PermissionDenied if !is_scope(status) => AuthErrorCode::Unauthenticated.into(),
        code => code.into(),
    })
}

/// Whether the request could not be parsed as a message. Errors within a message have a number.
pub(crate) fn is_unread(status: &Status) -> bool {
    let is_numbered = [NUMBER, HTTP_NUMBER].iter().any(|name| status.metadata().contains_key(*name));
    status.code() == Code::InvalidArgument && !is_numbered
}

fn is_of_token(status: &Status) -> bool {
    status.get_details_error_info().is_some_and(|info| info.metadata.contains_key("token"))
}

fn is_scope(status: &Status) -> bool {
    status.get_details_error_info().is_some_and(|info| info.reason == "SCOPE_MISSING")
}

/// The status of a call that fails with this number.
pub(super) fn refuse(number: impl Into<ErrorNumber>, message: impl Into<String>) -> Status {
    let number = number.into();
    let details = ErrorDetails::with_error_info(number.shown().code, DOMAIN, HashMap::new());
    numbered(Status::with_error_details(number.counted_code(), abridge(message.into()), details), number)
}

fn numbered(mut status: Status, number: ErrorNumber) -> Status {
    if number.is_own() {
        status.metadata_mut().insert(NUMBER, number.to_string().parse().expect("digits"));
    }
    status
}

/// The status of a request with a malformed field. Over gRPC, all of them are INVALID_ARGUMENT.
pub(super) fn malformed(message: String, shown: Input) -> Status {
    let details = ErrorDetails::with_error_info(shown.as_str_name(), DOMAIN, HashMap::new());
    let mut status = Status::with_error_details(Code::InvalidArgument, abridge(message), details);
    status.metadata_mut().insert(HTTP_NUMBER, ErrorNumber::from(shown).to_string().parse().expect("digits"));
    status
}

/// The kind of request in which a problem with a name of the model was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// One query about one object: any problem with it is an error of the request.
    Query,
    /// A list, which has its own type and relation.
    List,
    Tree,
    Write,
}

impl RequestKind {
    /// The status of a call that failed.
    pub(super) fn refuse(self, problem: OpenfgaError) -> Status {
        let message = problem.to_string();
        let number: ErrorNumber = match problem {
            OpenfgaError::Other(error) => return from_error(error),
            OpenfgaError::TypeNotFound(_) if self == Self::List => Input::TypeNotFound.into(),
            OpenfgaError::RelationNotFound { .. } if self == Self::List => Input::RelationNotFound.into(),
            // A condition on a contextual tuple is checked like the rest of the query.
            OpenfgaError::InvalidTuple { by_condition, .. }
                if self == Self::Query || (self != Self::Write && !by_condition) =>
            {
                Input::InvalidTuple.into()
            }
            OpenfgaError::TypeNotFound(_)
            | OpenfgaError::RelationNotFound { .. }
            | OpenfgaError::InvalidTuple { .. }
            | OpenfgaError::Validation(_) => Input::ValidationError.into(),
            OpenfgaError::StoreNotFound => Missing::StoreIdNotFound.into(),
            OpenfgaError::ModelNotFound(_) => Input::AuthorizationModelNotFound.into(),
            OpenfgaError::NoModel(_) => Input::LatestAuthorizationModelNotFound.into(),
            OpenfgaError::InvalidModel(_) => Input::InvalidAuthorizationModel.into(),
            OpenfgaError::TooComplex(_) => Input::AuthorizationModelResolutionTooComplex.into(),
            OpenfgaError::TooMany { .. } => Input::ExceededEntityLimit.into(),
            OpenfgaError::NothingToWrite => Input::InvalidWriteInput.into(),
            OpenfgaError::DuplicateTuple(_) => Input::CannotAllowDuplicateTuplesInOneRequest.into(),
            OpenfgaError::WriteFailed(_) => Input::WriteFailedDueToInvalidInput.into(),
            OpenfgaError::Conflict(_) => ErrorNumber::CONFLICT,
            OpenfgaError::InvalidCursor | OpenfgaError::CursorExpired => Input::InvalidContinuationToken.into(),
            OpenfgaError::CursorOfAnotherType => Input::QueryStringTypeContinuationTokenMismatch.into(),
            OpenfgaError::InvalidStartTime | OpenfgaError::StartExpired { .. } => Input::InvalidStartTime.into(),
        };
        refuse(number, message)
    }
}

/// The status of an error that is common to all protocols.
pub(crate) fn from_error(error: Error) -> Status {
    let number = number_of_error(error.code);
    let known = to_status(error);
    let status = Status::with_details(number.counted_code(), known.message(), known.details().to_vec().into());
    numbered(status, number)
}

/// The number of a common error. Clients retry automatically on numbers above 4000, and on those of a busy or
/// unavailable server.
fn number_of_error(code: ErrorCode) -> ErrorNumber {
    match code {
        ErrorCode::InvalidArgument
        | ErrorCode::InvalidSubjectType
        | ErrorCode::WildcardNotAllowed
        | ErrorCode::CannotUpdatePermission
        | ErrorCode::InvalidFilter
        | ErrorCode::EmptyPrecondition
        | ErrorCode::InvalidZookie
        | ErrorCode::ForeignZookie
        | ErrorCode::ZookieFromFuture
        | ErrorCode::RevisionExpired
        | ErrorCode::BelowFloor
        | ErrorCode::SubjectSuspended
        | ErrorCode::UnknownCaveat
        | ErrorCode::CaveatEvaluation
        | ErrorCode::CaveatParameterType
        | ErrorCode::RelationshipContextTooLarge
        | ErrorCode::MetadataTooLarge
        | ErrorCode::IdempotencyKeyReused
        | ErrorCode::PreconditionFailed
        | ErrorCode::CounterExists
        | ErrorCode::UnknownCounter
        | ErrorCode::WrongState
        | ErrorCode::UnknownNode
        | ErrorCode::NodeBehind
        | ErrorCode::QuorumAtRisk
        | ErrorCode::KeyExists
        | ErrorCode::UnknownKey
        | ErrorCode::UnknownJob
        | ErrorCode::UnknownSource
        | ErrorCode::StoreExists => Input::ValidationError.into(),
        ErrorCode::SchemaParse | ErrorCode::SchemaType | ErrorCode::SchemaInUse => {
            Input::InvalidAuthorizationModel.into()
        }
        ErrorCode::TooManyUpdates
        | ErrorCode::TooManyPreconditions
        | ErrorCode::TooManyChecks
        | ErrorCode::TooManyDeletes
        | ErrorCode::LimitTooLarge => Input::ExceededEntityLimit.into(),
        ErrorCode::DuplicateUpdate => Input::CannotAllowDuplicateTuplesInOneRequest.into(),
        ErrorCode::InvalidCursor => Input::InvalidContinuationToken.into(),
        ErrorCode::UnknownDefinition => Input::TypeNotFound.into(),
        ErrorCode::UnknownRelation | ErrorCode::NotAPermission => Input::RelationNotFound.into(),
        ErrorCode::DepthExceeded => Input::AuthorizationModelResolutionTooComplex.into(),
        ErrorCode::AlreadyExists | ErrorCode::RelationOwned => Input::WriteFailedDueToInvalidInput.into(),
        ErrorCode::SchemaNotFound => Input::LatestAuthorizationModelNotFound.into(),
        ErrorCode::UnknownSchemaVersion => Input::AuthorizationModelNotFound.into(),
        // The same number as for a cancelled request: the client must not retry this automatically.
        ErrorCode::OutcomeUnknown | ErrorCode::NotEnforced => Input::Cancelled.into(),
        ErrorCode::Conflict | ErrorCode::MembersBusy | ErrorCode::AnotherLeads => ErrorNumber::CONFLICT,
        ErrorCode::Unauthenticated => AuthErrorCode::BearerTokenMissing.into(),
        ErrorCode::PermissionDenied => AuthErrorCode::Unauthenticated.into(),
        ErrorCode::ScopeMissing => AuthErrorCode::Forbidden.into(),
        ErrorCode::ResourceExhausted | ErrorCode::RateLimited => ErrorNumber::BUSY,
        ErrorCode::Unavailable | ErrorCode::StoreGone => ErrorNumber::UNAVAILABLE,
        ErrorCode::DeadlineExceeded => Internal::DeadlineExceeded.into(),
        ErrorCode::Internal => Internal::InternalError.into(),
        ErrorCode::Unsupported => Missing::Unimplemented.into(),
        ErrorCode::UnknownStore => Missing::StoreIdNotFound.into(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::TypeName;

    use super::*;

    fn trailers(status: &Status) -> HeaderMap {
        let mut trailers = status.clone().into_http::<()>().headers().clone();
        number_instead_of_code(&mut trailers);
        trailers
    }

    #[test]
    fn a_number_takes_the_place_of_the_code_and_leaves_no_details_that_contradict_it() {
        let status = RequestKind::List.refuse(OpenfgaError::TypeNotFound(TypeName::kept("a").expect("a name")));
        assert_eq!((status.code(), number_of(&status).shown().code), (Code::InvalidArgument, "type_not_found"));
        let trailers = trailers(&status);
        assert_eq!(trailers[STATUS], "2021");
        assert!(!trailers.contains_key(DETAILS) && !trailers.contains_key(NUMBER));
    }

    #[test]
    fn a_tuple_that_does_not_fit_has_the_code_of_where_it_was() {
        for (found_in, plain, by_condition) in [
            (RequestKind::Query, "invalid_tuple", "invalid_tuple"),
            (RequestKind::List, "invalid_tuple", "validation_error"),
            (RequestKind::Tree, "invalid_tuple", "validation_error"),
            (RequestKind::Write, "validation_error", "validation_error"),
        ] {
            for (by_condition, expected) in [(false, plain), (true, by_condition)] {
                let problem = OpenfgaError::InvalidTuple { tuple: String::new(), cause: String::new(), by_condition };
                assert_eq!(number_of(&found_in.refuse(problem)).shown().code, expected, "{found_in:?} {by_condition}");
            }
        }
    }

    #[test]
    fn a_code_of_grpc_stays_with_its_details() {
        let error = Error::new(ErrorCode::Unavailable, "no leader").retry_after(std::time::Duration::from_secs(1));
        let status = from_error(error);
        assert_eq!((status.code(), number_of(&status).shown().http.as_u16()), (Code::Unavailable, 500));
        let trailers = trailers(&status);
        assert_eq!(trailers[STATUS], "14");
        assert!(trailers.contains_key(DETAILS));
    }

    #[test]
    fn nothing_that_may_have_taken_effect_is_repeated_by_clients() {
        let unknown = number_of(&from_error(Error::new(ErrorCode::OutcomeUnknown, "?"))).shown();
        assert_eq!((unknown.code, unknown.http.as_u16()), ("cancelled", 400));
    }

    #[test]
    fn a_refused_key_gets_the_matching_error_code_of_openfga() {
        for (code, shown) in [
            (ErrorCode::Unauthenticated, "bearer_token_missing"),
            (ErrorCode::PermissionDenied, "unauthenticated"),
            (ErrorCode::ScopeMissing, "forbidden"),
        ] {
            // As from the key check, which runs before the protocol is known.
            let status = to_status(Error::new(code, "no"));
            let told = number_of(&status).shown();
            assert_eq!((told.code, told.http.as_u16()), (shown, 401));
        }
    }
}
