//! Failover, deadlines and retries of the client, against mock nodes on this machine.

mod calls;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use http::HeaderMap;
use parking_lot::Mutex;
use quorate_convert::to_status;
use quorate_core::model::{self, ErrorCode};
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{CheckPermissionResponse, ZedToken};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tonic::body::Body;
use tonic::server::{Grpc, NamedService};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::*;

const ZOOKIE: &str = "a zookie";

/// What a mock node does with one request.
#[derive(Clone)]
pub(crate) enum Reply {
    Succeed,
    Fail(Status),
    Hang,
    /// Succeeds once the other side has called `notify_one`.
    SucceedAfter(Arc<Notify>),
    /// A proxy's response, without a status of gRPC.
    Http(u16, &'static str),
}

/// A healthy node that gives its replies in order, and repeats the last one.
#[derive(Clone)]
pub(crate) struct MockNode {
    pub(crate) endpoint: String,
    replies: Arc<Mutex<VecDeque<Reply>>>,
    requests: Arc<Mutex<Vec<HeaderMap>>>,
}

impl MockNode {
    pub(crate) async fn start<const N: usize>(replies: [Reply; N]) -> Self {
        Self::start_at(frozen_node().await.0, replies)
    }

    fn start_at<const N: usize>(listener: TcpListener, replies: [Reply; N]) -> Self {
        let endpoint = listener.local_addr().unwrap().to_string();
        let node = Self { endpoint, replies: Arc::new(Mutex::new(replies.into())), requests: Arc::default() };
        let (_reporter, health) = tonic_health::server::health_reporter();
        let router = Server::builder().add_service(health).add_service(node.clone());
        tokio::spawn(router.serve_with_incoming(TcpIncoming::from(listener)));
        node
    }

    /// The header `name` of each request.
    fn received(&self, name: &str) -> Vec<String> {
        self.requests.lock().iter().map(|headers| headers[name].to_str().unwrap().to_owned()).collect()
    }
}

impl NamedService for MockNode {
    const NAME: &'static str = "authzed.api.v1.PermissionsService";
}

impl tower::Service<http::Request<Body>> for MockNode {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let mut headers = request.headers().clone();
        headers.insert("host", request.uri().host().unwrap().parse().unwrap());
        self.requests.lock().push(headers);
        let mut replies = self.replies.lock();
        let reply = if replies.len() > 1 { replies.pop_front() } else { replies.front().cloned() };
        if let Some(Reply::Http(code, text)) = reply {
            let response = http::Response::builder().status(code).body(Body::new(text.to_owned())).unwrap();
            return Box::pin(std::future::ready(Ok(response)));
        }
        let answer = tower::service_fn(move |_: Request<()>| respond(reply.clone()));
        Box::pin(async move {
            let mut grpc = Grpc::new(ProstCodec::<CheckPermissionResponse, ()>::default());
            Ok(grpc.unary(answer, request).await)
        })
    }
}

/// The answer to a check is also one to a write: both have the zookie in their first field.
async fn respond(reply: Option<Reply>) -> Result<Response<CheckPermissionResponse>, Status> {
    if let Some(Reply::SucceedAfter(signal)) = &reply {
        signal.notified().await;
    }
    match reply {
        None | Some(Reply::Succeed | Reply::SucceedAfter(_)) => Ok(Response::new(CheckPermissionResponse {
            checked_at: Some(ZedToken { token: ZOOKIE.to_owned() }),
            permissionship: Permissionship::HasPermission.into(),
            ..Default::default()
        })),
        Some(Reply::Fail(status)) => Err(status),
        Some(Reply::Hang | Reply::Http(..)) => std::future::pending().await,
    }
}

/// An address that accepts connections and never says anything, like a process that is stopped by a signal.
pub(crate) async fn frozen_node() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    (listener, endpoint)
}

fn fail(code: ErrorCode, effect: Effect) -> Reply {
    Reply::Fail(to_status(model::Error::new(code, "why").with_effect(effect)))
}

fn client<const N: usize>(endpoints: [&String; N], timeout: Duration) -> Client {
    Client::builder(endpoints).key("secret").store("shop").timeout(timeout).build().unwrap()
}

fn write() -> Write {
    Write::new().touch(&Object::new("document", "plan"), "viewer", &Object::new("user", "emil"))
}

fn check() -> Check {
    Check::new(&Object::new("document", "plan"), "view", &Object::new("user", "emil"))
}

const LONG: Duration = Duration::from_secs(30);
const KEY: &str = "quorate-idempotency-key";

#[tokio::test]
async fn a_call_passes_nodes_that_cannot_serve_it_and_the_next_one_begins_where_it_succeeded() {
    // Bound, so that no other test gets the port, but not listening.
    let stopped = tokio::net::TcpSocket::new_v4().unwrap();
    stopped.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let refusing = stopped.local_addr().unwrap().to_string();
    let (_listener, frozen) = frozen_node().await;
    let leaderless = MockNode::start([fail(ErrorCode::Unavailable, Effect::None)]).await;
    let healthy = MockNode::start([Reply::Succeed]).await;
    let client = client([&refusing, &frozen, &leaderless.endpoint, &healthy.endpoint], LONG);
    // In a task: the futures can be sent to another thread.
    let calls = tokio::spawn(async move { (client.write(&write()).await, client.check(&check()).await) });
    let (zookie, decision) = calls.await.unwrap();
    assert_eq!((zookie.unwrap().as_str(), decision.unwrap()), (ZOOKIE, Decision::Allowed));
    assert_eq!(leaderless.received("quorate-store"), ["shop"]);
    assert_eq!(healthy.received("authorization"), ["Bearer secret"; 2]);
}

#[tokio::test]
async fn a_frozen_node_does_not_use_up_a_short_timeout() {
    let (_listener, frozen) = frozen_node().await;
    let healthy = MockNode::start([Reply::Succeed]).await;
    let decision = client([&frozen, &healthy.endpoint], Duration::from_secs(1)).check(&check()).await;
    assert_eq!(decision.expect("the other one answers"), Decision::Allowed);
}

#[tokio::test]
async fn a_write_of_unknown_outcome_is_repeated_under_its_key() {
    let unknown = || fail(ErrorCode::OutcomeUnknown, Effect::Unknown);
    let node = MockNode::start([unknown(), unknown(), Reply::Succeed]).await;
    let client = client([&node.endpoint], LONG);
    for write in [write(), write(), write().idempotency_key("order-7")] {
        assert_eq!(client.write(&write).await.unwrap(), ZOOKIE);
    }
    let keys = node.received(KEY);
    assert_eq!(keys.len(), 5);
    assert!(keys[..3].iter().all(|key| *key == keys[0]) && keys[3] != keys[0] && keys[4] == "order-7", "{keys:?}");
}

#[tokio::test]
async fn a_refusal_is_final_and_says_nothing_about_an_earlier_attempt() {
    let exists = || fail(ErrorCode::AlreadyExists, Effect::None);
    let of_proxy = Reply::Fail(Status::unavailable("upstream reset"));
    for (first, effect, requests_to_second) in [
        (exists(), Effect::None, 0),
        (fail(ErrorCode::Unavailable, Effect::None), Effect::None, 1),
        (fail(ErrorCode::Unavailable, Effect::Unknown), Effect::Unknown, 1),
        (fail(ErrorCode::OutcomeUnknown, Effect::Unknown), Effect::Unknown, 1),
        (fail(ErrorCode::Internal, Effect::Unknown), Effect::Unknown, 0),
        (of_proxy, Effect::Unknown, 1),
    ] {
        let first = MockNode::start([first]).await;
        let second = MockNode::start([exists()]).await;
        let error = client([&first.endpoint, &second.endpoint], LONG).write(&write()).await.unwrap_err();
        assert_eq!((error.effect(), second.received(KEY).len()), (effect, requests_to_second), "{error:?}");
        if effect == Effect::None {
            assert_eq!((error.kind(), error.reason()), (ErrorKind::Refused, Some("ATTEMPT_TO_RECREATE_RELATIONSHIP")));
        }
    }
}

#[tokio::test]
async fn a_call_ends_at_its_deadline_and_reports_its_possible_effect() {
    const TIMEOUT: Duration = Duration::from_secs(1);
    let (_listener, frozen) = frozen_node().await;
    let hanging = MockNode::start([Reply::Hang]).await;
    let undecided = MockNode::start([fail(ErrorCode::OutcomeUnknown, Effect::Unknown)]).await;
    for (endpoint, kind, effect) in [
        (&frozen, ErrorKind::Unavailable, Effect::None),
        (&hanging.endpoint, ErrorKind::DeadlineExceeded, Effect::Unknown),
        (&undecided.endpoint, ErrorKind::DeadlineExceeded, Effect::Unknown),
    ] {
        let begun = Instant::now();
        let error = client([endpoint; 4], TIMEOUT).write(&write()).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (kind, effect), "{error:?}");
        assert!((TIMEOUT / 2..3 * TIMEOUT).contains(&begun.elapsed()), "{:?}", begun.elapsed());
    }
    assert_eq!(hanging.received("grpc-timeout").len(), 1);
    let error = client([&hanging.endpoint], TIMEOUT).check(&check()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::DeadlineExceeded, Effect::None), "{error:?}");
}

#[tokio::test]
async fn invalid_settings_and_input_are_refused_before_any_request() {
    let node = MockNode::start([Reply::Succeed]).await;
    let builder = || Client::builder([&node.endpoint]);
    for builder in [
        Client::builder(Vec::<String>::new()),
        Client::builder(["not an address"]),
        builder().key("a\nkey"),
        builder().store("not a name"),
        // A certificate asks for TLS, so it is read.
        builder().client_certificate("no certificate", "no key"),
    ] {
        assert_eq!(builder.build().unwrap_err().kind(), ErrorKind::InvalidInput);
    }
    let builder = builder().key("secret").timeout(Duration::MAX);
    let client = builder.clone().build().unwrap();
    assert!(!format!("{builder:?} {client:?}").contains("secret"));
    let error = client.write(&write().idempotency_key("")).await.unwrap_err();
    assert_eq!((error.kind(), error.effect(), node.received(KEY).len()), (ErrorKind::InvalidInput, Effect::None, 0));
    client.write(&write()).await.expect("a timeout may be as long as it likes");
}

#[test]
fn request_builders_produce_the_expected_messages() {
    let plan = Object::new("document", "plan");
    let staff = Subject::set(&Object::new("group", "staff"), "member");
    let updates = write().create(&plan, "editor", staff.clone()).delete(&plan, "viewer", staff).request.updates;
    let operations: Vec<_> = updates.iter().map(|update| update.operation()).collect();
    assert_eq!(operations, [Operation::Touch, Operation::Create, Operation::Delete]);
    let created = updates[1].relationship.clone().unwrap();
    assert_eq!((created.relation, created.subject.unwrap().optional_relation), ("editor".into(), "member".into()));
    let requirement = |check: Check| check.request.consistency.and_then(|consistency| consistency.requirement);
    assert_eq!(requirement(check()), None);
    assert_eq!(requirement(check().fully_consistent()), Some(Requirement::FullyConsistent(true)));
    let token = ZedToken { token: ZOOKIE.to_owned() };
    assert_eq!(requirement(check().at_least_as_fresh(ZOOKIE)), Some(Requirement::AtLeastAsFresh(token)));
}

#[tokio::test]
async fn an_awaited_write_that_is_not_enforced_fails_with_its_zookie_even_after_an_unknown_outcome() {
    let unsure = MockNode::start([fail(ErrorCode::OutcomeUnknown, Effect::Unknown)]).await;
    let late = model::Error::new(ErrorCode::NotEnforced, "why").with("zookie", ZOOKIE);
    let late = MockNode::start([Reply::Fail(to_status(late))]).await;
    let client = client([&unsure.endpoint, &late.endpoint], LONG).with_timeout(LONG);
    let error = client.write(&write().await_enforced()).await.unwrap_err();
    assert_eq!((error.kind(), error.zookie(), error.effect()), (ErrorKind::NotEnforced, Some(ZOOKIE), Effect::Unknown));
    assert_eq!(late.received("quorate-await"), ["required"]);
}

#[test]
fn the_timeout_of_an_overloaded_node_is_transient() {
    use crate::internal::{CallError, CallKind};
    for kind in [CallKind::Read, CallKind::Write, CallKind::KeyedWrite] {
        assert!(CallError::new(kind, "node:1", Status::cancelled("Timeout expired")).is_transient(), "{kind:?}");
    }
}

/// After a partition, TCP may send nothing on the old connection for minutes.
#[tokio::test]
async fn a_connection_that_stays_silent_is_replaced() {
    let node = MockNode::start([Reply::Succeed]).await;
    let (listener, _) = frozen_node().await;
    let name = format!("localhost:{}", listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        let _silent = listener.accept().await.unwrap();
        loop {
            let (mut near, _) = listener.accept().await.unwrap();
            let mut far = tokio::net::TcpStream::connect(&node.endpoint).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
        }
    });
    let client = client([&name], Duration::from_secs(1));
    let calls = async { while client.check(&check()).await.is_err() {} };
    tokio::time::timeout(LONG, calls).await.expect("a later call has a new connection");
}

#[test]
fn a_bulk_check_is_as_fresh_as_each_of_its_checks_requires() {
    let after = |zookie: &str| check().at_least_as_fresh(zookie);
    let full = || check().fully_consistent();
    let fast = || check().minimize_latency();
    // The mode in the message, and whether a header adds full consistency.
    for (checks, expected, is_full) in [
        (vec![check(), check()], check(), false),
        (vec![fast(), fast()], fast(), false),
        (vec![fast(), check()], full(), false),
        (vec![fast(), after("a"), after("a")], after("a"), false),
        (vec![check(), after("a"), after("a")], after("a"), true),
        (vec![after("a"), fast(), after("b")], after("a,b"), true),
        (vec![after("a"), full()], after("a"), true),
        (vec![check(), full()], full(), false),
    ] {
        let (request, has_header) = requests::bulk_request(&checks, true);
        assert_eq!((request.consistency, has_header), (expected.request.consistency, is_full), "{checks:?}");
    }
}

#[tokio::test]
async fn an_error_page_or_a_cut_response_of_a_proxy_is_retried() {
    let pages = [429, 500, 502, 503, 504].map(|code| Reply::Http(code, "<html></html>"));
    for of_proxy in pages.into_iter().chain([Reply::Http(200, ""), Reply::Http(200, "\0\0\0\0\x09half")]) {
        let without_servers = MockNode::start([of_proxy.clone()]).await;
        let error = client([&without_servers.endpoint], LONG).check(&check()).await.unwrap_err();
        assert_eq!((error.kind(), error.reason()), (ErrorKind::Unavailable, None), "{error:?}");
        assert_eq!(without_servers.received("host").len(), 5, "a read does not wait for its timeout");

        let proxy = MockNode::start([of_proxy.clone(), Reply::Succeed, of_proxy, Reply::Succeed]).await;
        let client = client([&proxy.endpoint], LONG);
        assert_eq!(client.check(&check()).await.unwrap(), Decision::Allowed);
        assert_eq!(client.write(&write()).await.unwrap(), ZOOKIE);
    }
}

#[tokio::test]
async fn a_read_is_retried_after_a_reset_by_a_proxy_but_not_after_a_fault_of_a_node() {
    let reset = Reply::Fail(Status::internal("RST_STREAM"));
    let node = MockNode::start([reset, Reply::Succeed, fail(ErrorCode::Internal, Effect::None)]).await;
    let client = client([&node.endpoint], LONG);
    assert_eq!(client.check(&check()).await.unwrap(), Decision::Allowed);
    assert_eq!(client.check(&check()).await.unwrap_err().kind(), ErrorKind::Internal);
    assert_eq!(node.received("host").len(), 3);
}

/// Shorter than the time in which probes find a silent node.
const SHORT: Duration = Duration::from_millis(2_900);

#[tokio::test]
async fn a_short_timeout_reaches_a_second_node_when_the_first_stops_answering() {
    let first = MockNode::start([Reply::Succeed, Reply::Hang]).await;
    let second = MockNode::start([Reply::Succeed]).await;
    let client = client([&first.endpoint, &second.endpoint], SHORT);
    for _ in 0..3 {
        client.write(&write()).await.unwrap();
    }
    assert_eq!(first.received(KEY)[1..], second.received(KEY)[..1]);
}

/// A node that is cut off from its cluster answers probes, and holds calls.
#[tokio::test]
async fn the_default_timeout_reaches_a_second_node_too() {
    let (cut_off, healthy) = (MockNode::start([Reply::Hang]).await, MockNode::start([Reply::Succeed]).await);
    let client = Client::builder([&cut_off.endpoint, &healthy.endpoint]).build().unwrap();
    for _ in 0..2 {
        assert_eq!(client.check(&check()).await.unwrap(), Decision::Allowed);
    }
    assert_eq!(cut_off.received("host").len(), 1);
}

#[tokio::test]
async fn calls_get_past_two_nodes_that_are_cut_off_together() {
    let (cut_off, beside) = (MockNode::start([Reply::Hang]).await, MockNode::start([Reply::Hang]).await);
    let healthy = MockNode::start([Reply::Succeed]).await;
    let client = client([&cut_off.endpoint, &beside.endpoint, &healthy.endpoint], SHORT);
    let answer = match client.check(&check()).await {
        Err(_) => client.check(&check()).await,
        answer => answer,
    };
    assert_eq!(answer.unwrap(), Decision::Allowed);
}

#[tokio::test]
async fn calls_that_their_callers_give_up_leave_a_silent_node() {
    let frozen = MockNode::start([Reply::Succeed, Reply::Hang]).await;
    let healthy = MockNode::start([Reply::Succeed]).await;
    let client = client([&frozen.endpoint, &healthy.endpoint], LONG);
    assert_eq!(client.check(&check()).await.unwrap(), Decision::Allowed);
    let calls =
        async { while tokio::time::timeout(Duration::from_millis(50), client.check(&check())).await.is_err() {} };
    tokio::time::timeout(LONG, calls).await.expect("a later call begins at the other node");
}

/// An awaited write waits for a node that is cut off. If the client moved to that node, it would be told what it has just revoked.
#[tokio::test]
async fn a_write_that_fails_or_is_dropped_leaves_the_client_at_its_node() {
    for (timeout, patience) in [(SHORT, LONG), (LONG, Duration::from_millis(400))] {
        let healthy = MockNode::start([Reply::Succeed, Reply::Hang]).await;
        let cut_off = MockNode::start([Reply::Hang]).await;
        let client = client([&healthy.endpoint, &cut_off.endpoint], LONG);
        assert_eq!(client.check(&check()).await.unwrap(), Decision::Allowed);
        let written =
            tokio::time::timeout(patience, client.with_timeout(timeout).write(&write().await_enforced())).await;
        assert!(!written.is_ok_and(|written| written.is_ok()));
        for node in [&healthy, &cut_off] {
            *node.replies.lock() = [Reply::Succeed].into();
        }
        assert_eq!(client.check(&check()).await.unwrap(), Decision::Allowed);
        let is_write = |headers: &HeaderMap| headers.contains_key("quorate-idempotency-key");
        assert!(cut_off.requests.lock().iter().all(is_write), "with a timeout of {timeout:?}");
    }
}

#[tokio::test]
async fn a_builder_can_be_used_inside_catch_unwind() {
    let builder = Client::builder(["127.0.0.1:1"]);
    assert!(std::panic::catch_unwind(|| builder.clone().build().is_ok()).unwrap());
    assert!(std::panic::catch_unwind(move || builder.build().is_ok()).unwrap());
}

#[tokio::test]
async fn a_call_that_is_dropped_at_once_moves_nothing() {
    let (near, far) = (MockNode::start([Reply::Succeed]).await, MockNode::start([Reply::Succeed]).await);
    let client = client([&near.endpoint, &far.endpoint], LONG);
    for _ in 0..3 {
        assert_eq!(client.check(&check()).await.unwrap(), Decision::Allowed);
        assert!(futures::FutureExt::now_or_never(client.check(&check())).is_none());
    }
    assert!(far.received("host").is_empty());
}

#[tokio::test]
async fn a_slow_attempt_still_succeeds_after_a_second_node_was_asked() {
    let beside = async |reply: Reply| {
        let signal = Arc::new(Notify::new());
        let slow = MockNode::start([Reply::SucceedAfter(Arc::clone(&signal))]).await;
        let second = MockNode::start([reply]).await;
        let client = client([&slow.endpoint, &second.endpoint], SHORT);
        let call = tokio::spawn(async move { client.check(&check()).await });
        while second.requests.lock().is_empty() && !call.is_finished() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        signal.notify_one();
        assert_eq!((call.await.unwrap().unwrap(), slow.received("host").len()), (Decision::Allowed, 1));
    };
    tokio::join!(beside(Reply::Hang), beside(fail(ErrorCode::UnknownDefinition, Effect::None)));
}

#[tokio::test]
async fn a_refusal_by_the_second_node_says_nothing_about_the_attempt_that_still_runs() {
    let first = MockNode::start([Reply::Hang]).await;
    let second = MockNode::start([fail(ErrorCode::AlreadyExists, Effect::None)]).await;
    let error = client([&first.endpoint, &second.endpoint], SHORT).write(&write()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::DeadlineExceeded, Effect::Unknown), "{error:?}");
}

#[tokio::test]
async fn a_node_that_answers_its_probe_late_is_asked_before_all_others_were_probed() {
    let ((distant, first), (frozen, second)) = (frozen_node().await, frozen_node().await);
    let last = MockNode::start([Reply::Succeed]).await;
    let client = client([&first, &second, &second, &second, &second, &last.endpoint], LONG);
    let call = tokio::spawn(async move { client.check(&check()).await });
    let _second_probe = frozen.accept().await.unwrap();
    let distant = MockNode::start_at(distant, [Reply::Succeed]);
    assert_eq!((call.await.unwrap().unwrap(), distant.received("host").len()), (Decision::Allowed, 1));
}

/// A proxy that fails every probe, and counts them.
#[derive(Clone, Default)]
struct BadGateway {
    probes: Arc<Mutex<usize>>,
}

impl BadGateway {
    /// Returns the endpoint of the proxy, whose other requests `node` answers.
    async fn before(&self, node: MockNode) -> String {
        let (listener, endpoint) = frozen_node().await;
        let router = Server::builder().add_service(self.clone()).add_service(node);
        tokio::spawn(router.serve_with_incoming(TcpIncoming::from(listener)));
        endpoint
    }
}

impl NamedService for BadGateway {
    const NAME: &'static str = "grpc.health.v1.Health";
}

impl tower::Service<http::Request<Body>> for BadGateway {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = std::future::Ready<Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Request<Body>) -> Self::Future {
        *self.probes.lock() += 1;
        std::future::ready(Ok(Status::unavailable("no healthy upstream").into_http()))
    }
}

#[tokio::test]
async fn a_frozen_node_leaves_time_for_a_proxy_that_has_failed_its_probe() {
    let proxy = BadGateway::default().before(MockNode::start([Reply::Succeed]).await).await;
    let (_frozen, frozen) = frozen_node().await;
    assert_eq!(client([&proxy, &frozen], Duration::from_secs(6)).write(&write()).await.unwrap(), ZOOKIE);
}

/// Behind round robin over a live and a dead server, a probe before each attempt would take every turn of the live one.
#[tokio::test]
async fn a_proxy_error_causes_no_probe_unless_a_write_has_another_endpoint() {
    let dead = || Reply::Http(503, "");
    let balancer = BadGateway::default();
    let only = balancer.before(MockNode::start([dead(), Reply::Succeed, dead(), Reply::Succeed]).await).await;
    let alone = client([&only], LONG);
    assert_eq!(alone.write(&write()).await.unwrap(), ZOOKIE);
    assert_eq!(alone.check(&check()).await.unwrap(), Decision::Allowed);
    assert_eq!(*balancer.probes.lock(), 1, "only before the first call");

    let (balancer, behind) = (BadGateway::default(), MockNode::start([dead()]).await);
    let failing = balancer.before(behind.clone()).await;
    let other = MockNode::start([fail(ErrorCode::UnknownDefinition, Effect::None)]).await;
    let client = client([&failing, &other.endpoint], LONG);
    for _ in 0..2 {
        client.check(&check()).await.unwrap_err();
    }
    assert_eq!((*balancer.probes.lock(), behind.received("host").len()), (1, 2));
    assert_eq!(client.write(&write()).await.unwrap_err().effect(), Effect::None);
    assert_eq!((*balancer.probes.lock(), behind.received("host").len()), (2, 2), "the write went elsewhere");
}

#[tokio::test]
async fn a_refusal_of_the_idempotency_key_ends_the_doubt_of_a_proxy_error() {
    let refusal = model::Error::new(ErrorCode::InvalidArgument, "why").with("metadata", KEY).with_effect(Effect::None);
    let proxy = MockNode::start([Reply::Http(502, ""), Reply::Fail(to_status(refusal))]).await;
    let error = client([&proxy.endpoint], LONG).write(&write()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Refused, Effect::None), "{error:?}");
}

/// Other systems have only one loopback address.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_name_with_several_addresses_is_several_nodes_and_is_resolved_again() {
    use quorate_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;

    let (frozen, _) = frozen_node().await;
    let port = frozen.local_addr().unwrap().port();
    let address = |last: u8| std::net::SocketAddr::from(([127, 0, 0, last], port));
    let listen = async |last: u8| TcpListener::bind(address(last)).await.unwrap();
    let leaderless = || fail(ErrorCode::Unavailable, Effect::None);
    MockNode::start_at(listen(202).await, [leaderless()]);
    let old = MockNode::start_at(listen(203).await, [Reply::Succeed, leaderless()]);
    let new = MockNode::start_at(listen(204).await, [Reply::Succeed]);
    let records = Arc::new(Mutex::new([1, 202, 203].map(address)));
    let published = Arc::clone(&records);
    let resolver = quorate_io::Resolver::with(Arc::new(move |_, done| {
        let found = published.lock().to_vec();
        tokio::spawn(async move { done(Ok(found)) });
        Ok(())
    }));
    let name = format!("http://nodes.test:{port}");
    let endpoint = tonic::transport::Endpoint::from_shared(name.clone()).unwrap();
    let nodes = nodes::Nodes::new(vec![(name, endpoint.into())], resolver).unwrap();
    let send = |attempt: internal::Attempt| async move {
        PermissionsServiceClient::new(attempt.channel).check_permission(check().request).await
    };
    nodes.call(internal::CallKind::Read, LONG, send).await.expect("the third address answers");
    *records.lock() = [202, 203, 204].map(address);
    nodes.call(internal::CallKind::Read, LONG, send).await.expect("the new address answers");
    assert_eq!([&old.received("host")[0], &new.received("host")[0]], ["nodes.test"; 2]);
}
