//! The response types of AuthZEN's evaluations and searches: JSON with its zookie, or an HTTP error status with the
//! reason.

use std::time::Duration;

use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, Response, StatusCode};

use crate::decide::{Cause, DecisionError};

/// Why a request has no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) code: StatusCode,
    pub(super) message: String,
    pub(super) retry_after: Option<Duration>,
}

impl Refusal {
    /// The request does not conform to the protocol.
    pub(super) fn malformed(message: impl Into<String>) -> Self {
        Self { code: StatusCode::BAD_REQUEST, message: message.into(), retry_after: None }
    }

    pub(super) fn into_response(self) -> Response<String> {
        let mut response = Response::new(self.message);
        *response.status_mut() = self.code;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        if self.code == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if let Some(wait) = self.retry_after {
            let seconds = wait.as_millis().div_ceil(1_000);
            headers.insert(RETRY_AFTER, HeaderValue::from(u64::try_from(seconds).unwrap_or(u64::MAX)));
        }
        response
    }
}

impl From<DecisionError> for Refusal {
    fn from(DecisionError { cause, message, retry_after }: DecisionError) -> Self {
        Self { code: code(cause), message, retry_after }
    }
}

/// The HTTP status for a request that cannot be answered.
pub(super) fn code(cause: Cause) -> StatusCode {
    match cause {
        Cause::Unknown | Cause::Unfit | Cause::Malformed => StatusCode::BAD_REQUEST,
        Cause::NoStore => StatusCode::NOT_FOUND,
        Cause::Unauthenticated => StatusCode::UNAUTHORIZED,
        Cause::Forbidden => StatusCode::FORBIDDEN,
        Cause::Busy => StatusCode::TOO_MANY_REQUESTS,
        Cause::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// An answer, with the state that it comes from.
pub(super) struct Reply {
    pub(super) text: String,
    pub(super) zookie: String,
}

impl Reply {
    pub(super) fn new(answer: &impl serde::Serialize, zookie: String) -> Self {
        let text = serde_json::to_string(answer).expect("texts, numbers and lists of them are always JSON");
        Self { text, zookie }
    }
}
