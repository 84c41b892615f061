//! Says in the error of a write what became of it, where the cause alone does not: a node without a leader, a limit, a
//! deadline or a fault can end a write at any step, and the code that fails there does not know that it serves a write.
//!
//! Invariant: "nothing was written" is added only to errors whose reason promises that, and only if no part of the call
//! took effect.

use http::HeaderMap;
use prost::Message as _;
use quorate_runtime::request_attributes::noted;
use quorate_wire::google::rpc;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::headers::has_idempotency_key;
use crate::methods::Method;
use crate::response::code_in;

/// A call that writes to the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriteCall {
    /// With an idempotency key, an earlier attempt may have taken effect.
    may_be_repeated: bool,
}

impl WriteCall {
    /// The write that a request with these headers is; `None` for other calls. Changes of the cluster explain themselves.
    pub(crate) fn of(method: Option<&Method>, headers: &HeaderMap) -> Option<Self> {
        let is_write = method.is_some_and(|it| it.changes() && it.is_plain() && it.name != "CreateBackup");
        is_write.then(|| Self { may_be_repeated: has_idempotency_key(headers) })
    }

    /// Adds the outcome to the status in the headers of an answer, if it is that of a failure.
    pub(crate) fn explain_answer(self, headers: &mut HeaderMap) {
        if code_in(headers).is_some_and(|code| code != Code::Ok)
            && let Some(explained) = Status::from_header_map(headers).and_then(|status| self.explained(&status))
        {
            // After an error, the headers still have the first status.
            let _ = explained.add_header(headers);
        }
    }

    /// The status with the outcome; `None` if it needs none. It has no metadata.
    pub(crate) fn explained(self, status: &Status) -> Option<Status> {
        let has_effect = noted(|notes| notes.effect.is_some()).unwrap_or(false);
        let message = format!("{}: {}", self.outcome(status, has_effect)?, status.message());
        let details = rpc::Status { message: message.clone(), ..rpc::Status::decode(status.details()).ok()? };
        Some(Status::with_details(status.code(), message, details.encode_to_vec().into()))
    }

    fn outcome(self, status: &Status, has_effect: bool) -> Option<&'static str> {
        const UNKNOWN: &str = "the outcome of the write is unknown";
        let info = status.get_details_error_info()?;
        // An import says how far it came.
        let is_partly_loaded = info.metadata.get("relationships_loaded").is_some_and(|count| count != "0");
        match info.reason.as_str() {
            "INTERNAL" => Some(UNKNOWN),
            _ if is_partly_loaded || status.message().contains("nothing was ") => None,
            "UNAVAILABLE" | "DEADLINE_EXCEEDED" | "RESOURCE_EXHAUSTED" | "RATE_LIMITED" => Some(match has_effect {
                true => UNKNOWN,
                false if self.may_be_repeated => "nothing was written by this attempt",
                false => "nothing was written",
            }),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Error, ErrorCode};
    use quorate_runtime::request_attributes::{note_effect, with_notes};

    use super::*;
    use crate::to_status;

    fn explain(may_be_repeated: bool, error: Error) -> String {
        let before = to_status(error);
        let mut headers = before.clone().into_http::<()>().headers().clone();
        WriteCall { may_be_repeated }.explain_answer(&mut headers);
        let after = Status::from_header_map(&headers).expect("a status");
        let reason = |status: &Status| status.get_details_error_info().map(|info| info.reason);
        assert_eq!((after.code(), reason(&after)), (before.code(), reason(&before)));
        assert_eq!(rpc::Status::decode(after.details()).expect("valid").message, after.message());
        after.message().to_owned()
    }

    #[tokio::test]
    async fn only_a_write_without_any_effect_says_that_nothing_was_written() {
        let error = |code| Error::new(code, "why");
        for code in [ErrorCode::Unavailable, ErrorCode::DeadlineExceeded, ErrorCode::RateLimited] {
            assert_eq!(explain(false, error(code)), "nothing was written: why");
            assert_eq!(explain(true, error(code)), "nothing was written by this attempt: why");
            assert_eq!(explain(false, error(code).with("relationships_loaded", 7)), "why");
            let after_an_effect = async {
                note_effect(7, false);
                explain(false, error(code))
            };
            assert_eq!(with_notes(after_an_effect).await.0, "the outcome of the write is unknown: why");
        }
        assert!(explain(false, error(ErrorCode::Internal)).starts_with("the outcome of the write is unknown: "));
        assert_eq!(
            explain(false, Error::new(ErrorCode::Unavailable, "nothing was changed: a")),
            "nothing was changed: a"
        );
        for code in [ErrorCode::OutcomeUnknown, ErrorCode::InvalidArgument] {
            assert_eq!(explain(false, error(code)), "why");
        }
    }
}
