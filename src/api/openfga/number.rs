//! The numbers of errors that clients of OpenFGA know: their names, and the HTTP codes that go with them.
//!
//! A number from 1000 on is OpenFGA's own. A lower one is a code of gRPC; over HTTP, the number of OpenFGA that means
//! the same is shown instead.

use http::StatusCode;
use quorate_wire::openfga::v1::{
    AuthErrorCode, ErrorCode, InternalErrorCode, NotFoundErrorCode, UnprocessableContentErrorCode,
};
use tonic::Code;

/// A code of gRPC, or a number of OpenFGA's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ErrorNumber(i32);

const FIRST_OWN: i32 = 1000;

impl ErrorNumber {
    pub(crate) const CONFLICT: Self = Self(Code::Aborted as i32);
    pub(crate) const BUSY: Self = Self(Code::ResourceExhausted as i32);
    pub(crate) const UNAVAILABLE: Self = Self(Code::Unavailable as i32);

    /// Parses a number from the text of a header.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        text.parse().ok().map(Self)
    }

    /// Whether the number is OpenFGA's own, not a code of gRPC.
    pub(crate) fn is_own(self) -> bool {
        self.0 >= FIRST_OWN
    }

    /// The gRPC code for the same kind of error.
    pub(crate) fn grpc_code(self) -> Code {
        match self.0 {
            ..FIRST_OWN => Code::from_i32(self.0),
            FIRST_OWN..2000 => Code::Unauthenticated,
            2000..3500 => Code::InvalidArgument,
            3500..4000 => Code::ResourceExhausted,
            4000..5000 => Code::Internal,
            5000.. => Code::NotFound,
        }
    }

    /// The code for metrics, traces and the audit log. OpenFGA calls a client's deadline an internal error, which would raise an alert.
    pub(crate) fn counted_code(self) -> Code {
        if self == InternalErrorCode::DeadlineExceeded.into() { Code::DeadlineExceeded } else { self.grpc_code() }
    }

    /// The error for clients over HTTP.
    pub(crate) fn shown(self) -> HttpError {
        if self == Self::CONFLICT {
            return HttpError { code: "Aborted", http: StatusCode::CONFLICT };
        }
        // After this answer, clients wait before they retry; after a server error, they would not wait long.
        if self == Self::BUSY {
            return HttpError {
                code: name(InternalErrorCode::ResourceExhausted.into()),
                http: StatusCode::TOO_MANY_REQUESTS,
            };
        }
        let own = if self.is_own() { self.0 } else { own_number(Code::from_i32(self.0)) };
        let http = match own {
            ..2000 => StatusCode::UNAUTHORIZED,
            2000..3500 => StatusCode::BAD_REQUEST,
            3500..4000 => StatusCode::UNPROCESSABLE_ENTITY,
            4000..5000 => StatusCode::INTERNAL_SERVER_ERROR,
            5000.. => StatusCode::NOT_FOUND,
        };
        HttpError { code: name(own), http }
    }
}

impl std::fmt::Display for ErrorNumber {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// An error over HTTP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HttpError {
    pub(crate) code: &'static str,
    pub(crate) http: StatusCode,
}

impl From<Code> for ErrorNumber {
    fn from(code: Code) -> Self {
        Self(code as i32)
    }
}

macro_rules! numbers {
    ($($table:ty),*) => {
        $(impl From<$table> for ErrorNumber {
            fn from(number: $table) -> Self {
                Self(number as i32)
            }
        })*

        /// The name of one of OpenFGA's numbers.
        fn name(number: i32) -> &'static str {
            $(if let Ok(known) = <$table>::try_from(number) {
                return known.as_str_name();
            })*
            InternalErrorCode::InternalError.as_str_name()
        }
    };
}

numbers!(AuthErrorCode, ErrorCode, UnprocessableContentErrorCode, InternalErrorCode, NotFoundErrorCode);

/// OpenFGA's number with the same meaning as a code of gRPC.
fn own_number(code: Code) -> i32 {
    match code {
        Code::InvalidArgument => ErrorCode::ValidationError.into(),
        Code::Cancelled => ErrorCode::Cancelled.into(),
        Code::Unauthenticated => AuthErrorCode::Unauthenticated.into(),
        Code::PermissionDenied => AuthErrorCode::Forbidden.into(),
        Code::NotFound => NotFoundErrorCode::UndefinedEndpoint.into(),
        Code::Unimplemented => NotFoundErrorCode::Unimplemented.into(),
        Code::DeadlineExceeded => InternalErrorCode::DeadlineExceeded.into(),
        Code::AlreadyExists => InternalErrorCode::AlreadyExists.into(),
        Code::ResourceExhausted => InternalErrorCode::ResourceExhausted.into(),
        Code::FailedPrecondition => InternalErrorCode::FailedPrecondition.into(),
        Code::Aborted => InternalErrorCode::Aborted.into(),
        // Only for messages that are too long: clients would repeat them after a server error.
        Code::OutOfRange => ErrorCode::ExceededEntityLimit.into(),
        Code::Unavailable => InternalErrorCode::Unavailable.into(),
        Code::DataLoss => InternalErrorCode::DataLoss.into(),
        Code::Ok | Code::Unknown | Code::Internal => InternalErrorCode::InternalError.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are in the format of OpenFGA's source.
    #[test]
    fn each_error_number_has_the_name_and_the_codes_of_openfga() {
        let cases: [(ErrorNumber, &str, u16, Code); 15] = [
            (AuthErrorCode::BearerTokenMissing.into(), "bearer_token_missing", 401, Code::Unauthenticated),
            (AuthErrorCode::Forbidden.into(), "forbidden", 401, Code::Unauthenticated),
            (ErrorCode::ValidationError.into(), "validation_error", 400, Code::InvalidArgument),
            (ErrorCode::TypeNotFound.into(), "type_not_found", 400, Code::InvalidArgument),
            (ErrorCode::InvalidStartTime.into(), "invalid_start_time", 400, Code::InvalidArgument),
            (
                UnprocessableContentErrorCode::ThrottledTimeoutError.into(),
                "throttled_timeout_error",
                422,
                Code::ResourceExhausted,
            ),
            (InternalErrorCode::DeadlineExceeded.into(), "deadline_exceeded", 500, Code::Internal),
            (NotFoundErrorCode::StoreIdNotFound.into(), "store_id_not_found", 404, Code::NotFound),
            (ErrorNumber::CONFLICT, "Aborted", 409, Code::Aborted),
            (ErrorNumber::UNAVAILABLE, "unavailable", 500, Code::Unavailable),
            (ErrorNumber::BUSY, "resource_exhausted", 429, Code::ResourceExhausted),
            (Code::InvalidArgument.into(), "validation_error", 400, Code::InvalidArgument),
            (Code::Unauthenticated.into(), "unauthenticated", 401, Code::Unauthenticated),
            (Code::Unimplemented.into(), "unimplemented", 404, Code::Unimplemented),
            (Code::OutOfRange.into(), "exceeded_entity_limit", 400, Code::OutOfRange),
        ];
        for (number, code, http, grpc) in cases {
            let shown = number.shown();
            assert_eq!((shown.code, shown.http.as_u16(), number.grpc_code()), (code, http, grpc), "{number}");
            assert_eq!(ErrorNumber::parse(&number.to_string()), Some(number));
        }
        assert_eq!(ErrorNumber(4999).shown().code, "internal_error", "a number that nobody has");
    }
}
