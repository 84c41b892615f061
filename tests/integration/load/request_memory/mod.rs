//! Tests that no request exhausts the memory of a node or an edge, that what can never fit is not told to retry, and that ordinary
//! large requests are answered.

mod requests;

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prost::bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType, skip_field};
use prost::{DecodeError, Message};
use quorate_core::model::limits;
use quorate_wire::RequestType;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use requests::{Growth, Method, field};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::edges::process::Edge;
use crate::harness::wire::authzed::{CheckBulkPermissionsRequest, ImportBulkRelationshipsRequest};
use crate::harness::{
    Cluster, Fault, KEY, Node, SETTLE_LIMIT, Settings, check_item, eventually, http, relationship, say, seed, touch,
    within,
};

/// The least memory of a node, and the quarter of it that one request may take.
const SMALL_MIB: u64 = 256;
const SMALL_LIMIT: usize = 64 << 20;
/// Room for the fields around the parts.
const LONGEST: usize = limits::MESSAGE_BYTES - 1_000;
const BULK: &str = "/authzed.api.v1.PermissionsService/CheckBulkPermissions";
const EVALUATIONS: &str = "/access/v1/evaluations";

const SCHEMA: &str = "
definition user {}
caveat is_member(subject map<any>, resource map<any>) { subject.groups[499].id == resource.group }
definition document {
    relation viewer: user | user with is_member
    permission view = viewer
}";

/// Watches the anonymous memory of a process, which is what a container's limit counts.
struct Peak(Arc<AtomicU64>);

fn anonymous_mib(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib =
        status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kib.map(|kib| kib >> 10)
}

impl Peak {
    /// Kills the process above `cap_mib`, as that limit does.
    fn of(pid: u32, cap_mib: u64) -> Self {
        let peak = Arc::new(AtomicU64::new(0));
        let watched = Arc::downgrade(&peak);
        std::thread::spawn(move || {
            while let (Some(peak), Some(mib)) = (watched.upgrade(), anonymous_mib(pid)) {
                peak.fetch_max(mib, Ordering::Relaxed);
                if mib > cap_mib {
                    return Fault::Kill.inflict(pid);
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        Self(peak)
    }

    fn mib(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A node or an edge.
struct Front {
    name: &'static str,
    channel: Channel,
    http: String,
    pid: u32,
    peak: Peak,
    cap_mib: u64,
}

/// An encoded message. As an answer, it ignores its fields.
#[derive(Debug, Default)]
struct Encoded(Vec<u8>);

impl Message for Encoded {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        buffer.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        kind: WireType,
        buffer: &mut impl Buf,
        at: DecodeContext,
    ) -> Result<(), DecodeError> {
        skip_field(kind, tag, buffer, at)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

impl Front {
    fn new(name: &'static str, grpc: &str, http: String, pid: u32, cap_mib: u64) -> Self {
        let channel = Endpoint::from_shared(format!("http://{grpc}")).expect("an address").connect_lazy();
        Self { name, channel, http, pid, peak: Peak::of(pid, cap_mib), cap_mib }
    }

    fn assert_within_cap(&self, what: &str) {
        assert!(self.peak.mib() <= self.cap_mib, "the {} took {} MiB for {what}", self.name, self.peak.mib());
        assert!(anonymous_mib(self.pid).is_some(), "the {} died of {what}", self.name);
    }

    /// The status with which the answer begins.
    async fn grpc(&self, path: &str, message: Vec<u8>) -> Status {
        let mut request = Request::new(tokio_stream::once(Encoded(message)));
        request.metadata_mut().insert("authorization", format!("Bearer {KEY}").parse().expect("plain text"));
        let mut client = tonic::client::Grpc::new(self.channel.clone());
        client.ready().await.expect("a channel");
        let codec = tonic_prost::ProstCodec::<Encoded, Encoded>::default();
        let answer =
            within(path, 4 * SETTLE_LIMIT, client.streaming(request, path.parse().expect("a path"), codec)).await;
        answer.err().unwrap_or_else(|| Status::ok(""))
    }

    /// The code and the text of the answer. Of a watch, only the code.
    async fn post(&self, path: &str, headers: &str, body: &str) -> (u16, String) {
        let exchange = async {
            let mut socket = TcpStream::connect(&self.http).await?;
            let head = format!(
                "POST {path} HTTP/1.1\r\nhost: front\r\nconnection: close\r\nauthorization: Bearer {KEY}\r\n{headers}\
                 content-type: application/json\r\ncontent-length: {}\r\n\r\n",
                body.len()
            );
            socket.write_all(head.as_bytes()).await?;
            socket.write_all(body.as_bytes()).await?;
            let mut answer = vec![0; "HTTP/1.1 200".len()];
            socket.read_exact(&mut answer).await?;
            if !path.ends_with("/watch") {
                socket.read_to_end(&mut answer).await?;
            }
            Ok::<_, std::io::Error>(String::from_utf8_lossy(&answer).into_owned())
        };
        let answer = within(path, 4 * SETTLE_LIMIT, exchange).await.unwrap_or_else(|error| panic!("{path}: {error}"));
        (answer[9..12].parse().expect("a code"), answer.split_once("\r\n\r\n").unwrap_or_default().1.to_owned())
    }

    async fn assert_survives_grpc(&self, path: &str, message: Vec<u8>, what: &str) -> Status {
        let status = self.grpc(path, message).await;
        self.assert_within_cap(what);
        let is_retried = [Code::ResourceExhausted, Code::DeadlineExceeded, Code::Internal].contains(&status.code());
        assert!(!is_retried && status.message().len() < 10_000, "{} at the {}: {status}", what, self.name);
        status
    }

    async fn assert_survives_json(&self, path: &str, body: &str, what: &str) -> u16 {
        let (code, text) = self.post(path, "", body).await;
        self.assert_within_cap(what);
        assert!(code != 429 && code < 500, "{what} at the {}: {code} {text:.300}", self.name);
        code
    }
}

/// A node and an edge that know of this much memory, and must stay within it.
async fn start(mib: u64) -> (Cluster, Edge, [Front; 2]) {
    let variables = [
        ("QUORATE_MEMORY_MIB", mib.to_string()),
        // Freed memory leaves the process at once.
        ("MIMALLOC_PURGE_DELAY", "0".to_owned()),
        ("QUORATE_EVALUATION_WAIT_MS", "60000".to_owned()),
        ("QUORATE_REQUEST_TIMEOUT_MS", "60000".to_owned()),
    ];
    let limit = |_: usize, node: &mut Node| {
        node.variables.extend(variables.iter().map(|(name, value)| (*name, value.into())));
    };
    let cluster = Cluster::form_each(1, Settings { gateway: true, ..Settings::default() }, limit).await;
    let (node, client) = (&cluster.nodes[0], cluster.client(0));
    client.write_schema(SCHEMA).await.expect("valid");
    let mut conditional = touch("document:secret#viewer@user:kim");
    let caveat =
        crate::harness::wire::authzed::ContextualizedCaveat { caveat_name: "is_member".to_owned(), context: None };
    conditional.relationship.as_mut().expect("it has one").optional_caveat = Some(caveat);
    client.write([touch("document:plan#viewer@user:ann"), conditional]).await.expect("valid");
    let edge = Edge::follow_with(&node.client_address, KEY, &["--client-key", KEY], &variables).await;
    let fronts = [
        Front::new("node", &node.client_address, node.gateway_address(), node.pid(), mib),
        Front::new("edge", &edge.address, edge.address.clone(), edge.pid(), mib),
    ];
    (cluster, edge, fronts)
}

/// The largest count of parts whose `size`, which is about linear in that count, stays below `limit`.
fn largest(limit: usize, size: impl Fn(usize) -> usize) -> usize {
    (limit - size(200)) / (size(400) - size(200)).div_ceil(200)
}

/// One way to grow by empty parts, and one by small parts, as far as the method has them.
fn chosen<'a>(method: &'a Method, random: &mut StdRng) -> Vec<&'a Growth> {
    method.growths.iter().filter_map(|growths| growths.choose(random)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_grpc_method_survives_its_largest_requests() {
    let mut random = StdRng::seed_from_u64(seed("the largest requests of gRPC"));
    let (_cluster, _edge, [node, edge]) = start(SMALL_MIB).await;
    let mut never_fit = 0;
    for method in requests::methods() {
        let path = method.path.as_str();
        let is_of_edge = ["PermissionsService", "EdgeService", ".KeyService"].iter().any(|name| path.contains(name));
        let fronts = if is_of_edge { vec![&node, &edge] } else { vec![&node] };
        let growths = chosen(&method, &mut random);
        let decoded = |message: &[u8]| RequestType::at(path).decoded_bytes(message, usize::MAX).expect("valid");
        let longest = |growth: &Growth| largest(LONGEST, |count| growth.protobuf(count).len());
        for (growth, front) in growths.iter().flat_map(|growth| fronts.iter().map(move |front| (growth, front))) {
            let what = format!("{path} with {growth:?}");
            let status = front.assert_survives_grpc(path, growth.protobuf(longest(growth)), &what).await;
            never_fit += usize::from(status.message().contains("limit of 64 MiB"));
        }
        // The largest that is decoded. That takes long, so only one kind of parts is tried.
        if let Some(growth) = growths.choose(&mut random) {
            let what = format!("{path} with as many {growth:?} as fit");
            let fitting = largest(SMALL_LIMIT, |count| decoded(&growth.protobuf(count))).min(longest(growth));
            for front in &fronts {
                let status = front.assert_survives_grpc(path, growth.protobuf(fitting), &what).await;
                assert!(!status.message().contains("limit of 64 MiB"), "{what}: {status}");
            }
        }
        for front in fronts.iter().filter(|_| growths.is_empty()) {
            front.assert_survives_grpc(path, field(method.text.0, &vec![b'!'; LONGEST]), path).await;
        }
    }
    assert!(never_fit > 40, "{never_fit}");
    say(&format!("the node took {} MiB, and the edge {} MiB", node.peak.mib(), edge.peak.mib()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_json_method_survives_its_largest_requests() {
    let mut random = StdRng::seed_from_u64(seed("the largest requests of JSON"));
    let (_cluster, _edge, [node, _]) = start(SMALL_MIB).await;
    let described: Value = serde_json::from_str(&http(&node.http, KEY, "/openapi.json", &Value::Null).1).expect("JSON");
    let described = described["paths"].as_object().expect("paths").iter();
    let mut paths: BTreeMap<String, String> = described
        .filter_map(|(path, it)| Some((it["post"]["operationId"].as_str()?.to_owned(), path.clone())))
        .collect();
    for (name, end) in [
        ("Write", "write"),
        ("Read", "read"),
        ("Check", "check"),
        ("BatchCheck", "batch-check"),
        ("Expand", "expand"),
        ("ListObjects", "list-objects"),
        ("StreamedListObjects", "streamed-list-objects"),
        ("ListUsers", "list-users"),
        ("WriteAuthorizationModel", "authorization-models"),
    ] {
        paths.insert(format!("OpenFGAService_{name}"), format!("/stores/01ARZ3NDEKTSV4RRFFQ69G5FAV/{end}"));
    }
    let mut refused = 0;
    for method in requests::methods() {
        let Some(path) = paths.get(&method.operation) else { continue };
        let growths = chosen(&method, &mut random);
        for growth in &growths {
            let what = format!("{path} with {growth:?}");
            let longest = largest(LONGEST, |count| growth.json(count).len());
            refused += usize::from(node.assert_survives_json(path, &growth.json(longest), &what).await == 400);
            node.assert_survives_json(path, &growth.json(10_000), &what).await;
        }
        if growths.is_empty() {
            node.assert_survives_json(path, &format!(r#"{{"{}":"{}"}}"#, method.text.1, "!".repeat(1 << 20)), path)
                .await;
        }
    }
    assert!(refused > 30, "{refused}");
    say(&format!("the node took {} MiB", node.peak.mib()));
}

/// A request of AuthZEN about Ann's view of the plan, with these further members in its subject, its resource and itself.
fn about_ann(subject: &str, resource: &str, more: &str) -> String {
    format!(
        r#"{{"subject":{{"type":"user","id":"ann"{subject}}},"action":{{"name":"view"}},
            "resource":{{"type":"document","id":"plan"{resource}}}{more}}}"#
    )
}

fn list(part: &str, count: usize) -> String {
    format!("[{}{part}]", format!("{part},").repeat(count - 1))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn authzen_gives_the_same_answers_to_the_largest_requests_at_nodes_and_edges() {
    let (_cluster, _edge, fronts) = start(SMALL_MIB).await;
    let all = format!(r#","evaluations":{}"#, list("{}", limits::CHECKS_PER_BULK));
    let values = |name: &str, part: &str, count: usize| format!(r#","{name}":{{"k":{}}}"#, list(part, count));
    let (small, text) = (r#"{"a":1}"#, format!("\"{}\"", "x".repeat(2_000)));
    let long_ids = about_ann("", "", &all).replace("ann", &"a".repeat(1_024)).replace("plan", &"p".repeat(1_024));
    let batches = [
        (
            "too many evaluations",
            about_ann("", "", &format!(r#","evaluations":{}"#, list("{}", LONGEST / 3 - 100))),
            400,
        ),
        ("a shared context", about_ann("", "", &(values("context", small, 100) + &all)), 200),
        ("a shared property", about_ann(&values("properties", &text, 1), "", &all), 200),
        ("a shared field that is ignored", about_ann(&values("ignored", small, 20_000), "", &all), 200),
        ("shared properties that are too large", about_ann("", &values("properties", &text, 500), &all), 400),
        ("shared long ids", long_ids, 200),
        ("a shared id that is too long", about_ann("", "", &all).replace("ann", &"a".repeat(4 << 20)), 200),
    ];
    let mut requests: Vec<_> =
        batches.into_iter().map(|(what, body, code)| (EVALUATIONS.to_owned(), what, body, code)).collect();
    for end in ["evaluation", "evaluations", "search/subject", "search/resource", "search/action"] {
        requests.extend(
            [
                ("empty parts", about_ann("", "", &values("ignored", "{}", LONGEST / 3 - 100)), 400),
                ("small parts", about_ann("", "", &values("context", small, LONGEST / 8 - 100)), 400),
                ("small parts that fit", about_ann("", "", &values("context", small, 15_000)), 200),
            ]
            .map(|(what, body, code)| (format!("/access/v1/{end}"), what, body, code)),
        );
    }
    for (path, what, body, expected) in &requests {
        for front in &fronts {
            let code = front.assert_survives_json(path, body, what).await;
            assert_eq!(code, *expected, "{what} for {path} at the {}", front.name);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_bulk_checks_wait_for_each_other_and_are_all_answered() {
    let (_cluster, _edge, fronts) = start(SMALL_MIB).await;
    let group = field(1, &field(5, &field(1, &[field(1, b"id"), field(2, &field(3, b"staff"))].concat())));
    let context = field(1, &[field(1, b"groups"), field(2, &field(6, &group.repeat(30)))].concat());
    let item = [check_item("document:plan#view@user:ann").encode_to_vec(), field(4, &context)].concat();
    let message = field(2, &item).repeat(1_000);
    for front in &fronts {
        for status in futures::future::join_all((0..6).map(|_| front.grpc(BULK, message.clone()))).await {
            assert_eq!(status.code(), Code::Ok, "at the {}: {status}", front.name);
        }
        front.assert_within_cap("six bulk checks at once");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_evaluations_for_a_subject_with_500_groups_take_little_memory() {
    let (cluster, _edge, fronts) = start(1_024).await;
    let batch = |count: usize, properties: Value| {
        let evaluation = |at: usize| {
            let group = if at.is_multiple_of(3) { "group-499" } else { "group-0" };
            json!({ "resource": { "type": "document", "id": "secret", "properties": { "group": group } } })
        };
        let subject = json!({ "type": "user", "id": "kim", "properties": properties });
        let evaluations: Vec<Value> = (0..count).map(evaluation).collect();
        let answers: Vec<Value> = (0..count).map(|at| json!({ "decision": at.is_multiple_of(3) })).collect();
        let body = json!({ "subject": subject, "action": { "name": "view" }, "evaluations": evaluations });
        (body.to_string(), json!({ "evaluations": answers }).to_string())
    };
    // A busy machine may miss the deadline of an edge.
    let is_answered = async |front: &Front, headers: &str, (body, expected): &(String, String)| {
        eventually("the batch is answered", 4 * SETTLE_LIMIT, async || {
            let (code, text) = front.post(EVALUATIONS, headers, body).await;
            assert!([200, 503].contains(&code), "at the {}: {code} {text:.300}", front.name);
            if text == *expected { Ok(()) } else { Err(format!("at the {}: {text:.300}", front.name)) }
        })
        .await;
    };
    let groups: Vec<Value> = (0..500).map(|at| json!({ "id": format!("group-{at}"), "role": "member" })).collect();
    let (mut body, expected) = batch(1_000, json!({ "groups": groups }));
    // Most evaluations need no condition: in a build for tests, each that does takes milliseconds.
    body = body.replace(r#""id":"secret","properties":{"group":"group-0"}"#, r#""id":"other""#);
    let ordinary = (body, expected);
    for front in &fronts {
        let before = anonymous_mib(front.pid).expect("it runs");
        is_answered(front, "", &ordinary).await;
        let growth = front.peak.mib().saturating_sub(before);
        say(&format!("the {} took {growth} MiB more", front.name));
        assert!(growth <= 64, "the {} took {growth} MiB more", front.name);
    }
    // With its copies, this batch is longer than a message, so the edge forwards it in parts. Writes come between them.
    let mut groups = vec![json!(0); 499];
    groups.push(json!({ "id": "group-499" }));
    let long = batch(9, json!({ "groups": groups, "token": "x".repeat(1_900_000) }));
    let writes = async {
        for number in 0..u64::MAX {
            cluster.client(0).write([touch(&format!("document:d{number}#viewer@user:ann"))]).await.expect("valid");
        }
    };
    tokio::select! {
        () = is_answered(&fronts[1], "quorate-consistency: full\r\n", &long) => {}
        () = writes => unreachable!("the writes have no end"),
    }
}

#[test]
fn the_longest_messages_of_ordinary_parts_fit() {
    let fits = |path: &str, part: Vec<u8>, count: usize| {
        let message = part.repeat(count.min(LONGEST / part.len()));
        let bytes = RequestType::at(path).decoded_bytes(&message, usize::MAX).expect("valid");
        assert!(bytes <= limits::REQUEST_MEMORY_BYTES, "{path}: {bytes}");
    };
    let import =
        ImportBulkRelationshipsRequest { relationships: vec![relationship("document:d123456#viewer@user:u123456")] };
    fits("/authzed.api.v1.PermissionsService/ImportBulkRelationships", import.encode_to_vec(), usize::MAX);
    let values: Vec<Vec<u8>> = (0..25)
        .map(|at| field(1, &[field(1, format!("name{at}").as_bytes()), field(2, &field(3, b"value"))].concat()))
        .collect();
    let mut item = check_item("document:plan#view@user:ann");
    item.context = Some(prost_types::Struct::decode(&values.concat()[..]).expect("valid"));
    fits(
        BULK,
        CheckBulkPermissionsRequest { items: vec![item], ..Default::default() }.encode_to_vec(),
        limits::CHECKS_PER_BULK,
    );
}
