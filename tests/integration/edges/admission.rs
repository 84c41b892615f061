//! Tests that a node and an edge with the same key file admit the same requests, over gRPC and AuthZEN. The table of requests names
//! each difference that must stay.

use std::fs;

use futures::future::join_all;
use serde_json::json;
use tonic::{Code, Request, Status};
use tonic_types::StatusExt as _;

use super::process::Edge;
use super::{QUERY, TUPLE};
use crate::harness::wire::authzed::{CheckPermissionRequest, LookupResourcesRequest};
use crate::harness::{
    Client, Cluster, Fault, KEY, SETTLE_LIMIT, Settings, check_item, eventually, exchange, reason_of, run, touch,
};
use crate::security::key_bindings::create;

/// The status over gRPC, and that of AuthZEN.
type Statuses = (Code, u16);
type Headers = Vec<(String, String)>;

const ANSWERED: Statuses = (Code::Ok, 200);
const NO_KEY: Statuses = (Code::Unauthenticated, 401);
const FORBIDDEN: Statuses = (Code::PermissionDenied, 403);
const INVALID: Statuses = (Code::InvalidArgument, 400);
/// Clients then ask a node.
const FOR_NODES: Statuses = (Code::Unimplemented, 400);

/// A node and an edge of the store `default`, with the same keys.
struct Fronts {
    cluster: Cluster,
    edge: Edge,
    /// The keys, in the order of their flags.
    keys: Vec<String>,
    home: tempfile::TempDir,
}

impl Fronts {
    async fn with_keys(of_keys: &[&str]) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let file = home.path().join("keys.toml");
        let mut keys = Vec::new();
        for flags in of_keys {
            keys.push(create(&file, flags).await);
        }
        let file = file.to_str().expect("plain");
        let flags = vec!["--key-file".to_owned(), file.to_owned()];
        let cluster = Cluster::form_with(1, Settings { gateway: true, flags, ..Settings::default() }).await;
        cluster.client(0).write([touch(TUPLE)]).await.expect("valid");
        let flags = ["--key-file", file, "--store", "default"];
        let edge = Edge::follow(&cluster.nodes[0].client_address, KEY, &flags).await;
        Self { cluster, edge, keys, home }
    }

    /// The addresses for gRPC and for HTTP: those of the node, and those of the edge.
    fn addresses(&self) -> [(String, String); 2] {
        let (node, edge) = (&self.cluster.nodes[0], &self.edge.address);
        [(node.client_address.clone(), node.gateway_address()), (edge.clone(), edge.clone())]
    }
}

fn headers(all: &[(&str, &str)]) -> Headers {
    all.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn bearer(key: &str) -> Headers {
    headers(&[("authorization", &format!("Bearer {key}"))])
}

async fn check(address: &str, headers: &Headers) -> Result<(), Status> {
    let item = check_item(QUERY);
    let (resource, permission, subject) = (item.resource, item.permission, item.subject);
    let mut request = Request::new(CheckPermissionRequest { resource, permission, subject, ..Default::default() });
    let metadata: &mut http::HeaderMap = request.metadata_mut().as_mut();
    for (name, value) in headers {
        metadata.append(name.parse::<http::HeaderName>().expect("a name"), value.parse().expect("plain"));
    }
    Client::with_key(address, None).permissions.check_permission(request).await.map(drop)
}

/// The status of the answer, and all of it in lower case.
async fn send(address: &str, line: &str, headers: &Headers, body: &str) -> (u16, String) {
    let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let length = body.len();
    let request =
        format!("{line} HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{body}");
    let answer = exchange(address, request.as_bytes()).await.expect("it answers");
    (answer.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status"), answer.to_lowercase())
}

/// An evaluation of AuthZEN at the endpoint below `base`.
async fn evaluate(address: &str, base: &str, more: &Headers) -> (u16, String) {
    let query = json!({
        "subject": { "type": "user", "id": "tom" },
        "action": { "name": "view" },
        "resource": { "type": "document", "id": "plan" },
    });
    let all = [headers(&[("content-type", "application/json")]), more.clone()].concat();
    send(address, &format!("POST {base}/access/v1/evaluation"), &all, &query.to_string()).await
}

/// A gateway's query about a request that may pass.
async fn gate(edge: &Edge, more: &[(&str, &str)]) -> u16 {
    let original = [("x-user", "tom"), ("x-original-method", "GET"), ("x-original-uri", "/documents/plan")];
    send(&edge.address, "GET /auth", &[headers(&original), headers(more)].concat(), "").await.0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_and_an_edge_admit_the_same_requests() {
    let fronts = Fronts::with_keys(&[
        "reader --scope read",
        "writer --scope write",
        "groups --scope read --only-type group",
        "lists --scope read --only-call LookupResources",
        "own --scope read --store default",
        "tenant --scope read --store acme",
        "both --scope read --store default --store acme",
    ])
    .await;
    let [reader, writer, groups, lists, own, tenant, both] = &fronts.keys[..] else { unreachable!("seven keys") };
    let with = |key: &str, more: &[(&str, &str)]| [bearer(key), headers(more)].concat();
    let reading = |name: &str, value: &str| with(reader, &[(name, value)]);
    let twice = |name: &str, value: &str| with(reader, &[(name, value); 2]);
    let same = [
        (bearer(reader), ANSWERED),
        (headers(&[("authorization", &format!("bEARER  {reader}"))]), ANSWERED),
        (Vec::new(), NO_KEY),
        (headers(&[("authorization", "Bearer")]), NO_KEY),
        (headers(&[("authorization", &format!("Basic {reader}"))]), NO_KEY),
        (bearer("unknown"), FORBIDDEN),
        (bearer(writer), FORBIDDEN),
        (bearer(groups), FORBIDDEN),
        (bearer(lists), FORBIDDEN),
        (bearer(own), ANSWERED),
        (with(tenant, &[("quorate-store", "default")]), FORBIDDEN),
        (reading("quorate-store", "default"), ANSWERED),
        (reading("quorate-store", "default, default"), INVALID),
        (reading("quorate-store", ""), INVALID),
        (twice("quorate-store", "default"), INVALID),
        (reading("quorate-actor", "ann"), ANSWERED),
        (reading("quorate-consistency", "full"), ANSWERED),
        (reading("quorate-consistency", "fast, full"), INVALID),
        (twice("quorate-consistency", "full"), INVALID),
        (reading("quorate-zookie", "damaged"), INVALID),
        (reading("quorate-await", "required, required"), ANSWERED),
        (reading("quorate-idempotency-key", "5f0c1c0e"), ANSWERED),
        (reading("quorate-reason", "a test"), ANSWERED),
        (reading("quorate-operation", "1f"), ANSWERED),
        (reading("quorate-may-shorten", "true"), ANSWERED),
        (reading("quorate-new-id", "01ARZ3NDEKTSV4RRFFQ69G5FAV"), ANSWERED),
        (reading("quorate-write-times", "1,2"), ANSWERED),
        (reading("quorate-watch-snapshot", "true"), ANSWERED),
        (reading("quorate-keeps-to-scope", "true"), ANSWERED),
        (reading("quorate-past", "false"), ANSWERED),
        (reading("quorate-local-only", "false"), ANSWERED),
        (reading("quorate-relationship-bin", ""), ANSWERED),
        (reading("x-quorate-relationship-count", "0"), ANSWERED),
        (reading("x-quorate-relationship-count", "1"), INVALID),
        (reading("x-padding", &"a".repeat(100 << 10)), ANSWERED),
        (with(reader, &[("x-padding", "a"); 500]), ANSWERED),
    ];
    let different = [
        ("only a gateway's requests have another's credentials", headers(&[("quorate-key", reader)]), NO_KEY, ANSWERED),
        ("an edge has one store, so a key for several need not choose", bearer(both), INVALID, ANSWERED),
        ("an edge cannot reach the store of a key", bearer(tenant), (Code::NotFound, 404), FORBIDDEN),
        ("an edge knows no other store", reading("quorate-store", "acme"), (Code::NotFound, 404), FOR_NODES),
        ("only a node knows the age of its state", reading("quorate-max-staleness", "1000s"), ANSWERED, FOR_NODES),
        ("only a node knows its lag", reading("quorate-max-lag", "1000"), ANSWERED, FOR_NODES),
        ("an edge has one version of the schema", reading("quorate-schema-version", "?"), INVALID, FOR_NODES),
        ("an edge takes no contextual relationships", reading("quorate-relationship-bin", "CgA"), INVALID, FOR_NODES),
        ("an edge has no history", reading("quorate-past", "true"), FORBIDDEN, FOR_NODES),
        ("a newer node may know the name", reading("quorate-later", "1"), INVALID, FOR_NODES),
    ];
    let same = same.into_iter().map(|(sent, expected)| ("no difference", sent, expected, expected));
    let mut wrong = Vec::new();
    for (why, sent, at_node, at_edge) in same.chain(different) {
        let prefix = |name: &str| if name.contains("quorate-") { "grpc-metadata-" } else { "" };
        let prefixed: Headers =
            sent.iter().map(|(name, value)| (format!("{}{name}", prefix(name)), value.clone())).collect();
        let mut found = Vec::new();
        let mut reasons = Vec::new();
        for (grpc, http) in fronts.addresses() {
            let refusal = check(&grpc, &sent).await.err();
            reasons.push(refusal.as_ref().and_then(reason_of));
            let code = refusal.map_or(Code::Ok, |status| status.code());
            found.push((code, evaluate(&http, "", &sent).await.0));
            found.push((code, evaluate(&http, "", &prefixed).await.0));
        }
        // AuthZEN has no queries about the past, whatever the key.
        let is_past = sent.contains(&("quorate-past".to_owned(), "true".to_owned()));
        let at_node = if is_past { (at_node.0, INVALID.1) } else { at_node };
        if found != [at_node, at_node, at_edge, at_edge] || (at_node == at_edge && reasons[0] != reasons[1]) {
            let shown: String = format!("{sent:?}").chars().take(200).collect();
            wrong.push(format!("{why}: {shown}: {found:?} {reasons:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");

    for (_, http) in fronts.addresses() {
        assert_eq!(evaluate(&http, "/stores/default", &bearer(reader)).await.0, 200);
        assert_eq!(evaluate(&http, "/stores/default", &reading("quorate-store", "default")).await.0, 400);
    }
    // The end user chooses the other headers of a gateway's query, and 403 would be a decision.
    for (sent, expected) in [
        (vec![("quorate-key", reader.as_str()), ("quorate-store", "acme"), ("grpc-metadata-quorate-at", "?")], 200),
        (vec![("grpc-metadata-quorate-key", reader.as_str())], 401),
        (vec![("quorate-key", writer.as_str())], 401),
        (vec![("quorate-key", "unknown"), ("content-type", "application/grpc")], 401),
    ] {
        assert_eq!(gate(&fronts.edge, &sent).await, expected, "{sent:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rate_of_a_key_holds_in_every_protocol_and_harms_no_other_call() {
    let fronts = Fronts::with_keys(&["slow --scope read --rate 1 --burst 3", "free --scope read"]).await;
    let [slow, free] = &fronts.keys[..] else { unreachable!("two keys") };
    for (grpc, http) in fronts.addresses() {
        for _ in 0..3 {
            check(&grpc, &bearer(slow)).await.expect("a call counts once against the burst");
        }
        let refused = eventually("the rate is used up", SETTLE_LIMIT, async || {
            check(&grpc, &bearer(slow)).await.err().ok_or("admitted")
        })
        .await;
        assert_eq!((refused.code(), reason_of(&refused).as_deref()), (Code::ResourceExhausted, Some("RATE_LIMITED")));
        assert!(
            refused.message().contains("the key slow") && refused.get_details_retry_info().is_some(),
            "{refused:?}"
        );
        eventually("AuthZEN is limited", SETTLE_LIMIT, async || {
            let (code, answer) = evaluate(&http, "", &bearer(slow)).await;
            if code == 429 && answer.contains("retry-after: 1") { Ok(()) } else { Err(answer) }
        })
        .await;
        check(&grpc, &bearer(free)).await.expect("another key");

        // More refusals than HTTP/2 allows errors on one connection.
        let client = Client::with_key(&grpc, Some(slow));
        for _ in 0..8 {
            let answers = join_all((0..200).map(|_| client.check(QUERY, None))).await;
            let mut refusals = answers.into_iter().filter_map(Result::err);
            assert!(refusals.all(|status| reason_of(&status).as_deref() == Some("RATE_LIMITED")));
        }
        eventually("the key may ask again", SETTLE_LIMIT, async || client.check(QUERY, None).await).await;
    }
    // An error of gRPC has the status 200, which would let the request pass.
    let of_stranger = [("quorate-key", slow.as_str()), ("content-type", "application/grpc")];
    eventually("a gateway is limited", SETTLE_LIMIT, async || {
        let code = gate(&fronts.edge, &of_stranger).await;
        if code == 429 { Ok(()) } else { Err(code) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unread_list_keeps_its_place_and_ends_with_its_key() {
    let fronts = Fronts::with_keys(&["one --scope read --concurrent 1", "other --scope read"]).await;
    let key = &fronts.keys[0];
    // More than the windows and buffers of a connection hold.
    for part in 0..8 {
        let tuple = |at: usize| touch(&format!("document:{}{part}-{at}#viewer@user:tom", "a".repeat(900)));
        fronts.cluster.client(0).write((0..1000).map(tuple)).await.expect("valid");
    }
    let item = check_item(QUERY);
    let lookup = LookupResourcesRequest {
        consistency: crate::harness::fully(),
        resource_object_type: "document".to_owned(),
        permission: item.permission,
        subject: item.subject,
        ..Default::default()
    };
    let mut lists = Vec::new();
    for (grpc, _) in fronts.addresses() {
        let mut client = Client::with_key(&grpc, Some(key)).permissions;
        lists.push(client.lookup_resources(lookup.clone()).await.expect("the only place").into_inner());
        let refused = check(&grpc, &bearer(key)).await.expect_err("the list has the place");
        assert!(refused.code() == Code::ResourceExhausted && refused.message().contains("the key one"), "{refused:?}");
    }
    let file = fronts.home.path().join("keys.toml");
    let text = fs::read_to_string(&file).expect("a file");
    fs::write(&file, &text[text.rfind("[[key]]").expect("two keys")..]).expect("writable");
    fronts.cluster.nodes[0].inflict(Fault::Hangup);
    fronts.edge.inflict(Fault::Hangup);
    for ((grpc, _), mut list) in fronts.addresses().into_iter().zip(lists) {
        eventually("the key is removed", SETTLE_LIMIT, async || match check(&grpc, &bearer(key)).await {
            Err(status) if status.code() == Code::PermissionDenied => Ok(()),
            other => Err(other),
        })
        .await;
        let ended = loop {
            match list.message().await {
                Ok(message) => assert!(message.is_some(), "the list outlived its key"),
                Err(status) => break status,
            }
        };
        assert!(ended.code() == Code::Unauthenticated && ended.message().contains("was removed"), "{ended:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_that_would_answer_anybody_on_the_network_does_not_start() {
    // No machine has this address, so an edge that may start fails to listen.
    let start = "edge run --permission document --endpoint 127.0.0.1:1 --key any --plaintext --listen 192.0.2.1:50201";
    for (flags, expected) in [
        ("", "anybody who reaches 192.0.2.1:50201"),
        (" --allow-anonymous", "cannot listen"),
        (" --client-key asks", "cannot listen"),
        (" --client-key asks --allow-anonymous", "contradicts"),
    ] {
        let line = format!("{start}{flags}");
        let ran = run(&line.split(' ').collect::<Vec<_>>(), SETTLE_LIMIT).await;
        assert!(ran.code != Some(0) && ran.err.contains(expected), "{flags}: {ran:?}");
    }
}
