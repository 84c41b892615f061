//! Tests how a failed call is classified: whether it is retried, and its message, hint and exit code.

use std::collections::HashMap;
use std::error::Error;
use std::time::Duration;

use quorate_client::Effect;
use tonic::{ConnectError, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::*;
use crate::idempotency_key::WriteKey;

fn answered(kind: CallKind, code: Code, reason: Option<&str>) -> CallError {
    let status = match reason {
        None => Status::new(code, "said"),
        Some(reason) => {
            let details = ErrorDetails::with_error_info(reason, "authzed.com", HashMap::new());
            Status::with_error_details(code, "said", details)
        }
    };
    CallError::new(kind, "a:1", status)
}

fn local(kind: CallKind, source: impl Error + Send + Sync + 'static) -> CallError {
    let status = Status::from_error(Box::new(source));
    CallError::new(kind, "a:1", status)
}

#[test]
fn a_write_is_sent_elsewhere_only_when_it_surely_had_no_effect() {
    let refused = || ConnectError(Box::new(std::io::Error::from(std::io::ErrorKind::ConnectionRefused)));
    let broken = || std::io::Error::from(std::io::ErrorKind::ConnectionReset);
    for (error, elsewhere) in [
        (local(CallKind::Write, refused()), true),
        (local(CallKind::Read, refused()), true),
        (local(CallKind::Write, std::io::Error::other("received fatal alert: CertificateRequired")), true),
        (local(CallKind::Write, std::io::Error::other("received fatal alert: InternalError")), false),
        (local(CallKind::Write, broken()), false),
        (local(CallKind::Read, broken()), true),
        (local(CallKind::KeyedWrite, broken()), true),
        (answered(CallKind::KeyedWrite, Code::DeadlineExceeded, Some("OUTCOME_UNKNOWN")), true),
        (answered(CallKind::KeyedWrite, Code::AlreadyExists, None), false),
        (answered(CallKind::Write, Code::Unavailable, Some("UNAVAILABLE")), true),
        (answered(CallKind::Write, Code::Unavailable, None), false),
        (answered(CallKind::KeyedWrite, Code::Unavailable, None), true),
        (answered(CallKind::Write, Code::DeadlineExceeded, Some("OUTCOME_UNKNOWN")), false),
        (answered(CallKind::Read, Code::PermissionDenied, None), false),
        (answered(CallKind::Write, Code::AlreadyExists, None), false),
    ] {
        assert_eq!(error.another_may_answer(), elsewhere, "{error:?}");
    }
}

#[test]
fn a_failure_claims_nothing_was_written_only_if_that_is_certain() {
    let refused = || ConnectError(Box::new(std::io::Error::from(std::io::ErrorKind::ConnectionRefused)));
    let broken = || std::io::Error::from(std::io::ErrorKind::ConnectionReset);
    for (error, is_certain) in [
        (local(CallKind::KeyedWrite, refused()), true),
        (CallError::silent(CallKind::KeyedWrite, "a:1", Duration::from_secs(1)), true),
        (answered(CallKind::KeyedWrite, Code::Unavailable, Some("UNAVAILABLE")), true),
        (answered(CallKind::KeyedWrite, Code::Unavailable, None), false),
        (answered(CallKind::KeyedWrite, Code::Unavailable, Some("OUTCOME_UNKNOWN")), false),
        (answered(CallKind::KeyedWrite, Code::DeadlineExceeded, None), false),
        (local(CallKind::KeyedWrite, broken()), false),
    ] {
        let text = format!("{error:?}");
        let failure = WriteKey::random().explain(error);
        assert_eq!(failure.message().starts_with("nothing was written: "), is_certain, "{text}");
        assert_eq!(failure.exit() == Exit::Unknown, !is_certain, "{text}");
    }
}

#[test]
fn a_connection_error_gives_its_cause() {
    let refused = || ConnectError(Box::new(std::io::Error::from(std::io::ErrorKind::ConnectionRefused)));
    for (error, expected) in [
        (local(CallKind::Read, refused()), Some("refused")),
        (
            local(CallKind::Read, std::io::Error::other("received fatal alert: CertificateExpired")),
            Some("CertificateExpired"),
        ),
        (answered(CallKind::Read, Code::Unavailable, None), None),
    ] {
        let why = error.no_connection();
        let is_told = why.as_ref().zip(expected).is_some_and(|(why, expected)| why.contains(expected));
        assert!(is_told || why.is_none() && expected.is_none(), "{why:?}");
    }
}

#[test]
fn a_server_that_closes_the_connection_may_be_no_node() {
    for (kind, is_nobody) in [(std::io::ErrorKind::BrokenPipe, true), (std::io::ErrorKind::TimedOut, false)] {
        let error = local(CallKind::Read, std::io::Error::from(kind));
        assert_eq!(error.reached_no_server(), is_nobody, "{error:?}");
        let failure = Failure::from(error);
        assert_eq!(failure.message().contains("closed the connection"), is_nobody, "{failure:?}");
    }
}

#[test]
fn a_port_of_another_service_is_reported_as_the_wrong_address() {
    let not_grpc = "protocol error: received message with invalid compression flag: 123";
    let status = || Status::new(Code::Internal, not_grpc);
    for (error, elsewhere, wrong) in [
        (answered(CallKind::Write, Code::Unimplemented, None), true, true),
        (answered(CallKind::Read, Code::Unimplemented, Some("UNSUPPORTED")), false, false),
        (CallError::new(CallKind::Read, "a:1", status()), true, true),
        // Whatever garbled the answer, the write may have taken effect before.
        (CallError::new(CallKind::Write, "a:1", status()), false, true),
        (answered(CallKind::Read, Code::Internal, None), false, false),
    ] {
        assert_eq!(error.another_may_answer(), elsewhere, "{error:?}");
        let failure = Failure::from(error);
        assert_eq!(failure.message().starts_with("a:1 is not the client address"), wrong, "{failure:?}");
    }
}

#[test]
fn an_unknown_outcome_exits_with_4_and_other_failures_with_1() {
    let broken = || std::io::Error::from(std::io::ErrorKind::ConnectionReset);
    let late = || tonic::TimeoutExpired(());
    for (error, exit) in [
        (answered(CallKind::Write, Code::DeadlineExceeded, Some("OUTCOME_UNKNOWN")), Exit::Unknown),
        (answered(CallKind::Write, Code::Unknown, Some("ERROR_REASON_OUTCOME_UNKNOWN")), Exit::Unknown),
        (answered(CallKind::Write, Code::DeadlineExceeded, None), Exit::Unknown),
        (answered(CallKind::Write, Code::DeadlineExceeded, Some("DEADLINE_EXCEEDED")), Exit::Failed),
        (answered(CallKind::Read, Code::DeadlineExceeded, None), Exit::Failed),
        (answered(CallKind::Write, Code::Unavailable, Some("UNAVAILABLE")), Exit::Failed),
        (answered(CallKind::Write, Code::Unavailable, None), Exit::Unknown),
        (answered(CallKind::Write, Code::Internal, None), Exit::Unknown),
        (answered(CallKind::Write, Code::Unknown, None), Exit::Unknown),
        (answered(CallKind::Write, Code::PermissionDenied, None), Exit::Failed),
        (answered(CallKind::Write, Code::Aborted, Some("ANOTHER_LEADS")), Exit::Failed),
        (local(CallKind::Write, broken()), Exit::Unknown),
        (local(CallKind::KeyedWrite, broken()), Exit::Unknown),
        (local(CallKind::Read, broken()), Exit::Failed),
        (local(CallKind::Write, late()), Exit::Unknown),
        (local(CallKind::Read, late()), Exit::Failed),
    ] {
        let text = format!("{error:?}");
        assert_eq!(Failure::from(error).exit(), exit, "{text}");
    }
}

#[test]
fn an_unknown_key_and_a_missing_scope_get_different_hints() {
    for (reason, words) in [(None, "does not know this key"), (Some("SCOPE_MISSING"), "a key with this scope")] {
        let hint = hint(Code::PermissionDenied, reason);
        assert!(hint.is_some_and(|hint| hint.contains(words)), "{hint:?}");
    }
}

#[test]
fn the_message_is_the_servers_with_its_reason() {
    let error = answered(CallKind::Read, Code::FailedPrecondition, Some("ERROR_REASON_UNKNOWN_DEFINITION"));
    assert_eq!(error.reason().as_deref(), Some("UNKNOWN_DEFINITION"));
    assert_eq!(Failure::from(error).message(), "said (UNKNOWN_DEFINITION)");
    let error = answered(CallKind::Read, Code::PermissionDenied, None);
    assert_eq!(Failure::from(error).message(), "said (PERMISSION_DENIED)");
}

#[test]
fn the_effect_is_read_from_the_details_and_never_from_the_words() {
    use quorate_core::model::{Error, ErrorCode};
    const NOTHING: &str = "nothing was written: why (UNAVAILABLE)";
    const BY_ATTEMPT: &str = "nothing was written by this attempt: why";
    for (message, stated, effect, printed) in [
        (BY_ATTEMPT, Some(Effect::None), Effect::None, NOTHING.to_owned()),
        ("other words", Some(Effect::None), Effect::None, "other words (UNAVAILABLE)".to_owned()),
        ("nothing was written: why", Some(Effect::Unknown), Effect::Unknown, NOTHING.to_owned()),
        ("why", Some(Effect::Partial), Effect::Partial, "why (UNAVAILABLE)".to_owned()),
        ("why", None, Effect::None, NOTHING.to_owned()),
    ] {
        let error = stated.into_iter().fold(Error::new(ErrorCode::Unavailable, message), Error::with_effect);
        let error = CallError::new(CallKind::Write, "a:1", quorate_convert::to_status(error));
        assert_eq!((error.effect(), error.another_may_answer()), (effect, effect == Effect::None), "{error:?}");
        let failure = WriteKey::random().explain(error);
        assert_eq!((failure.message(), failure.exit() == Exit::Unknown), (printed.as_str(), effect == Effect::Unknown));
    }
}
