//! Tests of the connections to other nodes.

mod stream;

use std::collections::HashMap;

use quorate_core::model::{Lineage, NodeId};
use tonic::transport::Endpoint;
use tonic_types::{ErrorDetails, StatusExt as _};

use super::*;

#[test]
fn status_codes_map_to_call_errors() {
    let reply = |code| CallError::from_status("a:1".to_owned(), &Status::new(code, "why"));
    let address = "a:1".to_owned();
    let reason = "why".to_owned();
    let refused = CallError::Refused { address: address.clone(), reason: reason.clone() };
    let not_understood = CallError::NotUnderstood { address: address.clone(), reason: reason.clone() };
    let lost = CallError::Lost { address, reason: reason.clone() };
    for (code, expected, is_refusal) in [
        (Code::FailedPrecondition, &refused, true),
        (Code::OutOfRange, &refused, true),
        (Code::Unimplemented, &not_understood, true),
        (Code::InvalidArgument, &not_understood, true),
        (Code::AlreadyExists, &CallError::AddressTaken { reason }, true),
        (Code::Unavailable, &lost, false),
        (Code::Unknown, &lost, false),
    ] {
        let found = reply(code);
        assert_eq!((&found, found.is_refusal()), (expected, is_refusal), "{code:?}");
    }
}

#[test]
fn a_status_from_a_proxy_is_not_taken_for_a_removal() {
    let reply = |status: &Status| CallError::from_status("a:1".to_owned(), status);
    let removal = NodeRemoval::new(Lineage(0xfeed), NodeId(3));
    assert_eq!(reply(&removal.to_status()), CallError::Removed { address: "a:1".to_owned(), removal });
    let who = [("lineage", "feed"), ("node_id", "3")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    let forbidden = ErrorDetails::with_error_info("FORBIDDEN", "proxy", HashMap::from(who));
    let proof = removal.to_status().details().to_vec();
    for status in [
        Status::permission_denied("node 3 was removed from the cluster"),
        Status::with_details(Code::PermissionDenied, "", b"\xff\x01nonsense".to_vec().into()),
        Status::with_details(Code::Unavailable, "", proof.into()),
        Status::with_error_details(Code::PermissionDenied, "", forbidden),
    ] {
        assert!(matches!(reply(&status), CallError::Lost { .. }), "{status:?}");
    }
}

fn connection(interrupted: bool) -> PeerConnection {
    let channel = Endpoint::from_static("http://127.0.0.1:1").connect_lazy();
    PeerConnection::new(TrafficClass::Control, (channel, Sockets::default()), interrupted)
}

#[tokio::test(start_paused = true)]
async fn silence_ends_a_connection_and_a_late_answer_does_not() {
    let connection = connection(false);
    let almost = MAX_SILENCE - Duration::from_millis(1);
    assert!(!connection.is_silent(), "nothing was asked");
    connection.asked();
    tokio::time::advance(almost).await;
    connection.asked();
    assert!(!connection.is_silent());
    connection.ended(true);
    tokio::time::advance(MAX_SILENCE).await;
    assert!(!connection.is_silent(), "nothing was asked since the answer");
    connection.asked();
    tokio::time::advance(almost).await;
    connection.asked();
    tokio::time::advance(Duration::from_millis(1)).await;
    assert!(connection.is_silent(), "the first of the queries counts");
}

#[tokio::test]
async fn a_connection_reports_the_first_answer_after_an_interruption() {
    let fresh = connection(false);
    assert!(!fresh.ended(true));
    assert!(!fresh.ended(false) && fresh.ended(true) && !fresh.ended(true));
    let replaced = connection(true);
    assert!(replaced.ended(true) && !replaced.ended(true));
}

#[test]
fn sockets_count_as_closed_when_the_last_one_is_dropped() {
    let sockets = Sockets::default();
    assert!(sockets.closed().now_or_never().is_some(), "there was none yet");
    let first = sockets.opened(());
    let second = sockets.opened(());
    drop(first);
    assert!(sockets.closed().now_or_never().is_none());
    drop(second);
    assert!(sockets.closed().now_or_never().is_some());
}
