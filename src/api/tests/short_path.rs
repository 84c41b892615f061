//! Sends the same generated requests, valid and invalid, on the *short path* (the fast path for checks, in
//! `direct_routes.rs`) and through tonic: answers and audit lines must be equal.
//!
//! A timeout of more than an hour keeps a call off the short path, and changes nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use http::HeaderMap;
use http_body_util::{BodyExt as _, Full};
use prost::Message as _;
use quorate_audit::{AuditLog, AuditOptions, AuditPolicy};
use quorate_wire::openfga::v1 as openfga;
use quorate_wire::openfga::v1::open_fga_service_client::OpenFgaServiceClient;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use tonic::body::Body;
use tower::ServiceExt as _;

use super::*;
use crate::direct_routes::DirectRoutes;
use crate::methods::Method;

const CASES: usize = 600;
const MODEL: &str = "model\n  schema 1.1\ntype user\ntype document\n  relations\n    define viewer: [user]\n";
const STORE_ID: &str = "01G5JAVJ41T49E9TT3SKVS7X1J";

const METADATA: [(&str, &str); 16] = [
    ("authorization", "Bearer another key"),
    ("authorization", ""),
    ("grpc-accept-encoding", "identity, deflate, gzip"),
    ("grpc-encoding", "identity"),
    ("io.spicedb.requestversion", "1"),
    ("quorate-max-lag", "ten"),
    ("quorate-actor", "ann"),
    ("quorate-await", "enforced"),
    ("quorate-consistency", "full"),
    ("quorate-consistency", "soon"),
    ("quorate-idempotency-key", "once"),
    ("quorate-misspelled", "1"),
    ("quorate-past", "true"),
    ("quorate-reason", "a ticket"),
    ("quorate-store", "none"),
    ("quorate-zookie", "nonsense"),
];

#[derive(Debug)]
struct Case {
    path: String,
    metadata: Vec<(&'static str, &'static str)>,
    body: Vec<u8>,
}

impl Case {
    fn generate(random: &mut StdRng) -> Self {
        let mut pick = |choices: &[&'static str]| *choices.choose(random).expect("there are some");
        let resource = pick(&["document:1", "document:1", "document:1", "document:2", "folder:1", "document:a b"]);
        let user = pick(&["user:a", "user:a", "user:b", "user:c", "robot:a"]);
        let relation = pick(&["viewer", "viewer", "viewer", "viewer", "nothing"]);
        let (service, method) = pick(&[
            "authzed.api.v1.PermissionsService/CheckPermission",
            "authzed.api.v1.PermissionsService/CheckPermission",
            "authzed.api.v1.PermissionsService/WriteRelationships",
            "authzed.api.v1.PermissionsService/LookupResources",
            "authzed.api.v1.PermissionsService/LookupSubjects",
            "openfga.v1.OpenFGAService/Check",
            "openfga.v1.OpenFGAService/Write",
        ])
        .split_once('/')
        .expect("a path");
        let message = message(method, resource, relation, user);
        let length = u32::try_from(message.len()).expect("short").to_be_bytes();
        let mut body = [&[0], &length[..], &message[..]].concat();
        let at = random.random_range(0..body.len());
        match random.random_range(0..24) {
            0 => body.truncate(at),
            1 => body[at] = random.random(),
            2 => body[0] = 1,
            3 => body = body.repeat(2),
            4 => body.push(0),
            _ => {}
        }
        let count = random.random_range(0..3);
        let metadata = (0..count).map(|_| *METADATA.choose(random).expect("there are some")).collect();
        Self { path: format!("/{service}/{method}"), metadata, body }
    }

    fn request(&self, id: usize, timeout: &str) -> http::Request<Body> {
        let mut request = http::Request::post(&self.path)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("authorization", format!("Bearer {KEY}"))
            .header("grpc-timeout", timeout)
            .header("x-request-id", id)
            .body(Body::new(Full::from(self.body.clone())))
            .expect("valid");
        for (name, value) in &self.metadata {
            request.headers_mut().insert(*name, http::HeaderValue::from_static(value));
        }
        request
    }
}

fn message(method: &str, resource: &str, relation: &str, user: &str) -> Vec<u8> {
    let key =
        openfga::TupleKey { user: user.into(), relation: relation.into(), object: resource.into(), condition: None };
    match method {
        "CheckPermission" => check(resource, relation, user).encode_to_vec(),
        "WriteRelationships" => write(Operation::Create, resource, relation, user).encode_to_vec(),
        "LookupResources" => wire::LookupResourcesRequest {
            resource_object_type: object(resource).object_type,
            permission: relation.into(),
            subject: Some(subject(user)),
            ..Default::default()
        }
        .encode_to_vec(),
        "LookupSubjects" => wire::LookupSubjectsRequest {
            resource: Some(object(resource)),
            permission: relation.into(),
            subject_object_type: object(user).object_type,
            ..Default::default()
        }
        .encode_to_vec(),
        "ReadRelationships" => wire::ReadRelationshipsRequest {
            relationship_filter: Some(wire::RelationshipFilter {
                resource_type: object(resource).object_type,
                ..Default::default()
            }),
            ..Default::default()
        }
        .encode_to_vec(),
        "Check" => openfga::CheckRequest {
            store_id: STORE_ID.into(),
            tuple_key: Some(openfga::CheckRequestTupleKey {
                user: key.user,
                relation: key.relation,
                object: key.object,
            }),
            ..Default::default()
        }
        .encode_to_vec(),
        _ => openfga::WriteRequest {
            store_id: STORE_ID.into(),
            writes: Some(openfga::WriteRequestWrites { tuple_keys: vec![key], ..Default::default() }),
            ..Default::default()
        }
        .encode_to_vec(),
    }
}

/// A node with an audit log of all calls, and a store for each protocol.
struct Node {
    server: Server,
    audit_log: Arc<AuditLog>,
    audit_file: PathBuf,
    timeout: &'static str,
}

type Fields = BTreeMap<String, String>;

#[derive(Debug, PartialEq)]
struct Answer {
    headers: Fields,
    messages: Vec<Vec<u8>>,
    trailers: Fields,
}

impl Node {
    async fn start(audit_file: PathBuf, timeout: &'static str) -> Self {
        let (_, services) = TestNode::start();
        let policy = AuditPolicy { reads_sampled: 1, denied_per_second: 100_000, ..AuditPolicy::default() };
        let options = AuditOptions { policy, ..AuditOptions::of_file(audit_file.clone()) };
        let audit_log = Arc::new(AuditLog::open(options).expect("the directory is writable"));
        let api = ApiServices { services, cluster: Arc::new(TestAdmin), audit: Some(Arc::clone(&audit_log)) };
        let server = Server::serving(api, None).await;
        server.schema().write_schema(wire::WriteSchemaRequest { schema: SCHEMA.to_owned() }).await.expect("valid");
        let mut create = Request::new(openfga::CreateStoreRequest { name: "models".to_owned() });
        create.metadata_mut().insert("quorate-new-id", MetadataValue::from_static(STORE_ID));
        let mut client = OpenFgaServiceClient::with_interceptor(server.channel.clone(), WithKey(Some(KEY)));
        client.create_store(create).await.expect("a new store");
        let mut model = Request::new(wire::WriteSchemaRequest { schema: MODEL.to_owned() });
        model.metadata_mut().insert("quorate-store", MetadataValue::from_static(STORE_ID));
        server.schema().write_schema(model).await.expect("valid");
        Self { server, audit_log, audit_file, timeout }
    }

    async fn answer(&self, id: usize, case: &Case) -> Answer {
        let response = self.server.channel.clone().oneshot(case.request(id, self.timeout)).await.expect("an answer");
        let (head, body) = response.into_parts();
        let collected = body.collect().await.expect("whole");
        let trailers = collected.trailers().map(fields).unwrap_or_default();
        let messages = decompressed(&collected.to_bytes());
        let messages = messages.into_iter().map(|message| without_cursor(&case.path, message)).collect();
        Answer { headers: fields(&head.headers), messages, trailers }
    }

    /// The lines of the generated calls. Lines of refused keys are left out, because the log limits their rate.
    async fn audit_lines(&self) -> Vec<Value> {
        self.audit_log.flush().await;
        let text = std::fs::read_to_string(&self.audit_file).expect("a file");
        let mut lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        lines.retain(|line| line["kind"] != "refused" && line["request_id"].as_str().is_some_and(|id| id.len() < 8));
        for line in &mut lines {
            for varying in ["time", "peer", "chain"] {
                line[varying] = Value::from(line[varying].is_null());
            }
        }
        lines
    }
}

/// Without what differs between two nodes or moments, and with the details of an error in a fixed order.
fn fields(headers: &HeaderMap) -> Fields {
    let value = |name: &str, value: &http::HeaderValue| match name {
        "date" | "openfga-authorization-model-id" => String::new(),
        "grpc-status-details-bin" => {
            let info = Status::from_header_map(headers).and_then(|status| status.get_details_error_info());
            format!("{:?}", info.map(|info| (info.reason, info.domain, BTreeMap::from_iter(info.metadata))))
        }
        _ => String::from_utf8_lossy(value.as_bytes()).into_owned(),
    };
    headers.iter().map(|(name, text)| (name.to_string(), value(name.as_str(), text))).collect()
}

/// A cursor contains the time of its lookup.
fn without_cursor(path: &str, message: Vec<u8>) -> Vec<u8> {
    if path.ends_with("/LookupResources") {
        let found = wire::LookupResourcesResponse::decode(message.as_slice()).expect("a result");
        wire::LookupResourcesResponse { after_result_cursor: None, ..found }.encode_to_vec()
    } else if path.ends_with("/LookupSubjects") {
        let found = wire::LookupSubjectsResponse::decode(message.as_slice()).expect("a result");
        wire::LookupSubjectsResponse { after_result_cursor: None, ..found }.encode_to_vec()
    } else {
        message
    }
}

/// The messages of a body.
fn decompressed(mut body: &[u8]) -> Vec<Vec<u8>> {
    let mut plain = Vec::new();
    while let Some((&[is_compressed, a, b, c, d], rest)) = body.split_first_chunk::<5>() {
        let (sent, rest) = rest.split_at(u32::from_be_bytes([a, b, c, d]) as usize);
        let mut message = sent.to_vec();
        if is_compressed == 1 {
            message.clear();
            std::io::copy(&mut flate2::read::GzDecoder::new(sent), &mut message).expect("gzip");
        }
        plain.push(message);
        body = rest;
    }
    assert!(body.is_empty());
    plain
}

#[tokio::test]
async fn both_paths_give_the_same_answers_and_audit_lines() {
    let directory = tempfile::tempdir().expect("a directory");
    let short = Node::start(directory.path().join("short.log"), "1H").await;
    let general = Node::start(directory.path().join("general.log"), "2H").await;
    let mut random = StdRng::seed_from_u64(1);
    let (mut short_calls, mut outcomes) = (0, BTreeSet::new());
    for id in 0..CASES {
        let case = Case::generate(&mut random);
        let answer = short.answer(id, &case).await;
        assert_eq!(answer, general.answer(id, &case).await, "{case:?}");
        let last = if answer.trailers.is_empty() { &answer.headers } else { &answer.trailers };
        for fields in [&answer.headers, last] {
            assert_eq!(fields["x-request-id"], id.to_string(), "{case:?}");
        }
        let request = case.request(id, short.timeout);
        let method = Method::from_request(&request);
        short_calls += usize::from(method.is_some_and(|method| DirectRoutes::is_short(method, request.headers())));
        outcomes.insert((case.path, last["grpc-status"] == "0"));
    }
    assert!(short_calls > CASES * 9 / 10, "{short_calls}");
    assert_eq!(outcomes.len(), 12, "each call succeeds and fails: {outcomes:?}");
    let (lines, expected) = (short.audit_lines().await, general.audit_lines().await);
    assert!(lines.len() > CASES / 2 && lines.len() == expected.len(), "{} {}", lines.len(), expected.len());
    for (line, expected) in lines.iter().zip(&expected) {
        assert_eq!(line, expected);
    }
}

/// The one difference between the paths, which also shows that the timeouts above choose them.
#[tokio::test]
async fn the_answer_to_a_short_check_is_not_compressed() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path().join("audit.log"), "1H").await;
    let message = message("CheckPermission", "document:1", "view", "user:a");
    let case = Case {
        path: "/authzed.api.v1.PermissionsService/CheckPermission".to_owned(),
        metadata: vec![("grpc-accept-encoding", "gzip")],
        body: [&[0, 0, 0, 0, u8::try_from(message.len()).expect("short")], &message[..]].concat(),
    };
    for (timeout, is_compressed) in [("1H", 0), ("2H", 1)] {
        let response = node.server.channel.clone().oneshot(case.request(0, timeout)).await.expect("an answer");
        assert_eq!(response.headers()["grpc-encoding"], "gzip");
        assert_eq!(response.into_body().collect().await.expect("whole").to_bytes()[0], is_compressed, "{timeout}");
    }
}

#[tokio::test]
async fn the_answer_to_a_write_and_the_results_of_streams_are_not_compressed() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path().join("audit.log"), "1H").await;
    for method in ["WriteRelationships", "LookupResources", "LookupSubjects", "ReadRelationships"] {
        let message = message(method, "document:new", "viewer", "user:a");
        let case = Case {
            path: format!("/authzed.api.v1.PermissionsService/{method}"),
            metadata: vec![("grpc-accept-encoding", "gzip"), ("quorate-consistency", "full")],
            body: [&[0, 0, 0, 0, u8::try_from(message.len()).expect("short")], &message[..]].concat(),
        };
        let response = node.server.channel.clone().oneshot(case.request(0, "1H")).await.expect("an answer");
        let body = response.into_body().collect().await.expect("whole");
        assert_eq!(body.trailers().expect("an answer with messages")["grpc-status"], "0", "{method}");
        assert_eq!(body.to_bytes()[0], 0, "{method}");
    }
}
