//! Adds to the error of a failed write its [`Effect`] (whether anything was written), in the details and in the
//! message. A missing leader, a limit, a deadline or a fault can end a write at any step, and the code that fails there
//! does not know that it serves a write.
//!
//! Invariant: the effect is `none`, and "nothing was written" is added, only if the reason of the error promises that, and
//! no part of the call took effect.

use http::HeaderMap;
use quorate_consistency::UNSTABLE_REVISION;
use quorate_core::model::Effect;
use quorate_runtime::request_attributes::noted;
use tonic::{Code, Status};
use tonic_types::{ErrorInfo, StatusExt as _};

use crate::headers::has_idempotency_key;
use crate::methods::Method;
use crate::response::code_in;

/// The number of a request among the attempts of Envoy, from 1. Istio sends it by default.
const ATTEMPT_COUNT: &str = "x-envoy-attempt-count";
/// How Linkerd's headers begin. Linkerd counts no attempts, and passes on the count of an Envoy before it.
const LINKERD: &str = "l5d-";
/// The headers that other proxies add, and how such headers begin.
const PROXY_HEADERS: [&str; 3] = ["via", "forwarded", "x-real-ip"];
const PROXY_PREFIXES: [&str; 2] = ["x-envoy-", "x-forwarded-"];

/// Whether a proxy may have sent this request before: the request shows signs of a proxy, and does not say that it is the
/// first attempt.
pub(crate) fn may_be_proxy_retry(headers: &HeaderMap) -> bool {
    let is_counted = headers.contains_key(ATTEMPT_COUNT);
    let is_of_proxy =
        |name: &str| PROXY_HEADERS.contains(&name) || PROXY_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    headers.get_all(ATTEMPT_COUNT).iter().any(|count| count != "1")
        || headers.keys().any(|name| name.as_str().starts_with(LINKERD) || (!is_counted && is_of_proxy(name.as_str())))
}

/// A call that writes to the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriteCall {
    /// With an idempotency key, an earlier attempt may have taken effect.
    may_be_repeated: bool,
    /// A proxy may have sent the write before. The client sees only this answer, and takes it for that of its only attempt.
    pub(crate) is_proxy_retry: bool,
}

impl WriteCall {
    /// The write that a request with these headers is; `None` for other calls. Changes of the cluster explain themselves.
    pub(crate) fn of(method: Option<&Method>, headers: &HeaderMap) -> Option<Self> {
        let is_write = method.is_some_and(Method::is_write);
        is_write.then(|| Self {
            may_be_repeated: has_idempotency_key(headers),
            is_proxy_retry: may_be_proxy_retry(headers),
        })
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

    /// The status with its effect; `None` if it needs no change. It has no metadata.
    pub(crate) fn explained(self, status: &Status) -> Option<Status> {
        let mut details = status.get_error_details();
        // OpenFGA's own errors stay as OpenFGA gives them.
        let mut info = details.error_info().filter(|info| info.domain != "openfga.dev")?.clone();
        if info.reason == "NOT_ENFORCED" {
            return None;
        }
        let has_changed_state = noted(|notes| notes.effect.is_some()).unwrap_or(false);
        let (effect, preface) = self.outcome(&info, has_changed_state);
        info.metadata.insert(Effect::DETAIL.to_owned(), effect.as_str().to_owned());
        details.set_error_info(info.reason, info.domain, info.metadata);
        Some(Status::with_error_details(status.code(), format!("{preface}{}", status.message()), details))
    }

    /// The effect, and the words to put before the message.
    fn outcome(self, info: &ErrorInfo, has_changed_state: bool) -> (Effect, &'static str) {
        const UNKNOWN: (Effect, &str) = (Effect::Unknown, "the outcome of the write is unknown: ");
        const AT_ANY_STEP: [&str; 4] = ["UNAVAILABLE", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED", "RATE_LIMITED"];
        let stated = info.metadata.get(Effect::DETAIL).map(|value| Effect::from_detail(value));
        match stated {
            _ if info.reason == "INTERNAL" => UNKNOWN,
            Some(effect @ (Effect::Partial | Effect::Unknown)) => (effect, ""),
            _ if self.is_proxy_retry && AT_ANY_STEP.contains(&info.reason.as_str()) => (
                Effect::Unknown,
                "the outcome of the write is unknown, since a proxy may have repeated it; at the last attempt: ",
            ),
            // It may be the earlier attempt itself that the holders of read leases lack.
            None if self.may_be_repeated && info.metadata.contains_key(UNSTABLE_REVISION) => UNKNOWN,
            None if AT_ANY_STEP.contains(&info.reason.as_str()) => match (has_changed_state, self.may_be_repeated) {
                (true, _) => UNKNOWN,
                (false, true) => (Effect::None, "nothing was written by this attempt: "),
                (false, false) => (Effect::None, "nothing was written: "),
            },
            // A refusal speaks only for its own step. Without an effect, clients would take it for the whole call's.
            Some(Effect::None) | None => (if has_changed_state { Effect::Partial } else { Effect::None }, ""),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use prost::Message as _;
    use quorate_convert::{stated_effect, to_status};
    use quorate_core::model::{Error, ErrorCode};
    use quorate_runtime::request_attributes::{note_effect, with_notes};
    use quorate_wire::google::rpc;

    use super::*;

    const TRANSIENT: [ErrorCode; 3] = [ErrorCode::Unavailable, ErrorCode::DeadlineExceeded, ErrorCode::RateLimited];

    fn error(code: ErrorCode) -> Error {
        Error::new(code, "why").with("name", "value").retry_after(Duration::from_secs(1))
    }

    #[track_caller]
    fn assert_explained(may_be_repeated: bool, error: Error, effect: Option<Effect>, preface: &str) {
        let before = to_status(error);
        let mut headers = before.clone().into_http::<()>().headers().clone();
        WriteCall { may_be_repeated, is_proxy_retry: false }.explain_answer(&mut headers);
        let after = Status::from_header_map(&headers).expect("a status");
        let unchanged = |status: &Status| {
            let mut info = status.get_details_error_info().expect("every error has one");
            let retry_delay = status.get_details_retry_info().and_then(|retry| retry.retry_delay);
            (status.code(), info.reason, info.domain, info.metadata.remove("name"), retry_delay)
        };
        assert_eq!(unchanged(&after), unchanged(&before));
        assert_eq!(rpc::Status::decode(after.details()).expect("valid").message, after.message());
        assert_eq!(stated_effect(&after), effect);
        assert_eq!(after.message(), format!("{preface}{}", before.message()));
    }

    #[test]
    fn a_write_that_changed_nothing_says_so() {
        for code in TRANSIENT {
            assert_explained(false, error(code), Some(Effect::None), "nothing was written: ");
            assert_explained(true, error(code), Some(Effect::None), "nothing was written by this attempt: ");
        }
        assert_explained(false, error(ErrorCode::InvalidArgument), Some(Effect::None), "");
    }

    #[test]
    fn a_repetition_that_waited_for_the_stable_index_in_vain_has_an_unknown_outcome() {
        let late = || error(ErrorCode::Unavailable).with(UNSTABLE_REVISION, 7);
        assert_explained(true, late(), Some(Effect::Unknown), "the outcome of the write is unknown: ");
        assert_explained(false, late(), Some(Effect::None), "nothing was written: ");
    }

    #[test]
    fn a_write_that_a_mesh_has_sent_before_has_an_unknown_outcome() {
        let call = WriteCall { may_be_repeated: true, is_proxy_retry: true };
        let effect = |code| stated_effect(&call.explained(&to_status(error(code))).expect("it has a reason"));
        assert_eq!(TRANSIENT.map(effect), [Some(Effect::Unknown); 3]);
        assert_eq!(effect(ErrorCode::InvalidArgument), Some(Effect::None));
    }

    #[test]
    fn only_a_request_without_a_proxy_or_with_a_count_of_one_is_a_first_attempt() {
        let cases: [(&[(&str, &str)], bool); 10] = [
            (&[("user-agent", "grpc-go"), ("x-request-id", "a"), ("viaduct", "a")], false),
            (&[(ATTEMPT_COUNT, "1"), ("x-envoy-internal", "true"), ("x-forwarded-proto", "http")], false),
            (&[(ATTEMPT_COUNT, "2")], true),
            (&[(ATTEMPT_COUNT, "1"), ("l5d-client-id", "app")], true),
            (&[("l5d-dst-canonical", "quorate")], true),
            (&[("x-envoy-expected-rq-timeout-ms", "15000")], true),
            (&[("x-forwarded-for", "192.0.2.1")], true),
            (&[("forwarded", "for=192.0.2.1")], true),
            (&[("x-real-ip", "192.0.2.1")], true),
            (&[("via", "1.1 Caddy")], true),
        ];
        for (given, expected) in cases {
            let mut headers = HeaderMap::new();
            for &(name, value) in given {
                headers.append(name, http::HeaderValue::from_static(value));
            }
            assert_eq!(may_be_proxy_retry(&headers), expected, "{given:?}");
        }
    }

    #[test]
    fn a_stated_effect_stays_and_gets_no_more_words() {
        for code in TRANSIENT {
            for effect in [Effect::None, Effect::Partial, Effect::Unknown] {
                assert_explained(false, error(code).with_effect(effect), Some(effect), "");
            }
        }
        assert_explained(false, error(ErrorCode::OutcomeUnknown), Some(Effect::Unknown), "");
    }

    #[tokio::test]
    async fn after_a_change_or_a_fault_the_effect_is_never_none() {
        const UNKNOWN: &str = "the outcome of the write is unknown: ";
        assert_explained(false, error(ErrorCode::Internal), Some(Effect::Unknown), UNKNOWN);
        assert_explained(
            false,
            error(ErrorCode::Internal).with_effect(Effect::Partial),
            Some(Effect::Unknown),
            UNKNOWN,
        );
        let after_a_change = async {
            note_effect(7, false);
            for code in TRANSIENT {
                assert_explained(false, error(code), Some(Effect::Unknown), UNKNOWN);
                assert_explained(false, error(code).with_effect(Effect::None), Some(Effect::Partial), "");
            }
            assert_explained(false, error(ErrorCode::InvalidArgument), Some(Effect::Partial), "");
        };
        with_notes(None, after_a_change).await;
    }
}
