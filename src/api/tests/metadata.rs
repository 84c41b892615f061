//! Tests every call with every name of Quorate's own metadata: a call must read or refuse each name that can matter to
//! it.

use std::collections::BTreeSet;

use http::HeaderMap;
use http_body_util::Full;
use quorate_wire::openfga::v1 as openfga;
use quorate_wire::openfga::v1::open_fga_service_client::OpenFgaServiceClient;
use tonic::body::Body;
use tonic::codegen::Bytes;
use tower::{Service as _, ServiceExt as _};

use super::*;
use crate::headers::{NAMES, Treatment};
use crate::methods::Method;

/// Makes a call with an empty message. Returns the words of its error, if the answer begins with one.
async fn error_of(server: &Server, call: &Method, name: &str, value: &str) -> String {
    let request = http::Request::post(format!("/{}", call.full_name)).header("content-type", "application/grpc");
    let request = request.header("authorization", format!("Bearer {KEY}")).header(format!("quorate-{name}"), value);
    let request = request.body(Body::new(Full::new(Bytes::from_static(&[0; 5])))).expect("a request");
    let mut channel = server.channel.clone();
    let answer = channel.ready().await.expect("it is open").call(request).await.expect("it answers");
    let headers: &HeaderMap = answer.headers();
    let message = headers.get("grpc-message").map_or(&[][..], |message| message.as_bytes());
    percent_encoding::percent_decode(message).decode_utf8_lossy().into_owned()
}

/// For the names that a handler reads: a value that it cannot understand, and words of its complaint.
fn nonsense(name: &str) -> Option<(&'static str, &'static str)> {
    Some(match name {
        "consistency" => ("banana", "quorate-consistency must be"),
        "zookie" => ("banana", "quorate-zookie:"),
        "max-staleness" | "max-lag" | "local-only" => ("banana", "the limit of staleness is invalid"),
        "await" => ("banana", "quorate-await must be"),
        "idempotency-key" => ("", "quorate-idempotency-key:"),
        "may-shorten" => ("banana", "quorate-may-shorten must be"),
        "write-times" => ("banana", "quorate-write-times:"),
        "schema-version" => ("banana", "version"),
        "relationship-bin" => ("/w", "quorate-relationship-bin:"),
        "at" => ("banana", "quorate-at:"),
        "past" => ("banana", "quorate-past:"),
        "reason" => ("%FF", "quorate-reason:"),
        "operation" => ("banana", "quorate-operation:"),
        "watch-snapshot" => ("banana", "quorate-watch-snapshot must be"),
        "keeps-to-scope" => ("banana", "quorate-keeps-to-scope has one value"),
        _ => return None,
    })
}

#[tokio::test]
async fn every_call_reads_or_refuses_every_name_that_can_matter_to_it() {
    let (_, server) = Server::member().await;
    let mut wrong = BTreeSet::new();
    for call in Method::all() {
        for (name, treatment) in NAMES {
            let (value, complaint) = nonsense(name).unwrap_or(("1", ""));
            let error = error_of(&server, call, name, value).await;
            let is_refused = error.starts_with(&format!("quorate-{name} is not supported by {};", call.name));
            let is_right = match treatment(call) {
                Treatment::Obeyed => !is_refused && error.contains(complaint),
                Treatment::Harmless => !is_refused,
                Treatment::Refused(_) => is_refused,
            };
            if !is_right {
                wrong.insert(format!("{} with {name}: {error}", call.full_name));
            }
        }
        assert!(error_of(&server, call, "awaits", "enforced").await.starts_with("no call knows"), "{call:?}");
        assert!(!error_of(&server, call, "past", "false").await.contains("quorate-past"), "{call:?}");
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn no_write_ignores_a_wait_or_a_key_and_no_query_a_schema_version() {
    let of = |wanted: &str, call| NAMES.iter().find(|(name, _)| *name == wanted).expect("it is known").1(call);
    for call in Method::all() {
        for name in ["await", "idempotency-key"] {
            assert_eq!(of(name, call) == Treatment::Harmless, !call.is_write(), "{name} with {call:?}");
        }
        for name in ["schema-version", "relationship-bin"] {
            assert!(call.checks.is_none() || of(name, call) != Treatment::Harmless, "{name} with {call:?}");
        }
        for name in ["consistency", "zookie", "max-staleness", "store", "reason", "actor"] {
            assert!(!matches!(of(name, call), Treatment::Refused(_)), "clients send {name} with all calls: {call:?}");
        }
    }
}

fn with<T>(message: T, name: &'static str, value: &str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(name, value.parse().expect("plain text"));
    request
}

#[tokio::test]
async fn a_request_of_openfga_names_one_store_and_a_new_store_is_enforced_at_once() {
    let (_, server) = Server::member().await;
    let mut client = OpenFgaServiceClient::with_interceptor(server.channel.clone(), WithKey(Some(KEY)));
    let mut ids = Vec::new();
    for name in ["one", "two"] {
        let request = with(openfga::CreateStoreRequest { name: name.to_owned() }, "quorate-await", "enforced");
        let created = client.create_store(request).await.expect("a new store");
        assert_eq!(created.metadata().get("quorate-enforced").expect("it was asked for"), "true");
        ids.push(created.into_inner().id);
    }
    let nameless = with(openfga::CreateStoreRequest::default(), "quorate-await", "enforced");
    assert!(!client.create_store(nameless).await.expect_err("no name").metadata().contains_key("quorate-enforced"));
    let read = |named: &str| {
        with(openfga::ReadRequest { store_id: ids[0].clone(), ..Default::default() }, "quorate-store", named)
    };
    client.read(read(&ids[0])).await.expect("both name the same store");
    let answer = client.read(read(&ids[1])).await.expect("the message decides");
    assert_eq!(answer.metadata().get("openfga-store-id").expect("every answer names its store"), &ids[0]);
    let get = with(openfga::GetStoreRequest { store_id: ids[0].clone() }, "quorate-store", &ids[1]);
    assert_eq!(client.get_store(get).await.expect("it only describes").into_inner().name, "one");
}
