//! What the calls send, refuse and report. `tests/sdk` has their scenarios against real nodes.

use std::collections::{BTreeSet, HashSet};
use std::error::Error as _;
use std::io;
use std::time::SystemTime;

use super::*;
use crate::grpc::Code;
use crate::suspensions::{Resumption, Suspension};
use crate::watches::Watch;
use crate::{Context, ids};

const COUNT: &str = "x-quorate-relationship-count";

fn emil() -> Object {
    Object::new("user", "emil")
}

fn member(group: &str) -> Relationship {
    Relationship::new(&Object::new("group", group), "member", &emil())
}

/// For each request, whether it had more than 30 seconds.
fn were_patient(node: &MockNode) -> Vec<bool> {
    let is_long =
        |text: String| text.strip_suffix('u').is_some_and(|micros| micros.parse::<u64>().unwrap() > 30_000_000);
    node.received("grpc-timeout").into_iter().map(is_long).collect()
}

#[tokio::test]
async fn a_deletion_has_the_long_timeout_and_a_write_the_usual_one() {
    let node = MockNode::start([fail(ErrorCode::UnknownDefinition, Effect::None)]).await;
    let client = Client::builder([&node.endpoint]).build().unwrap();
    let pattern = Pattern::of_subject(&emil());
    client.delete_relationships(&pattern).await.unwrap_err();
    client.write(&write().await_enforced()).await.unwrap_err();
    client.with_timeout(Duration::from_secs(20)).delete_relationships(&pattern).await.unwrap_err();
    client.with_timeout(Duration::from_secs(90)).write(&write().await_enforced()).await.unwrap_err();
    assert_eq!(were_patient(&node), [true, false, false, true]);
    assert_eq!(node.received("quorate-await"), ["required"; 4]);
}

#[tokio::test]
async fn a_clone_has_its_own_metadata_and_knows_the_failed_node() {
    let failed = MockNode::start([fail(ErrorCode::Unavailable, Effect::None)]).await;
    let healthy = MockNode::start([Reply::Succeed]).await;
    let original = client([&failed.endpoint, &healthy.endpoint], LONG).with_metadata("traceparent", "first").unwrap();
    let clone = original.with_timeout(2 * LONG).with_store("tenant").unwrap().with_metadata("Traceparent", "second");
    for client in [&original, &clone.unwrap(), &original] {
        client.authorize(&check()).await.unwrap();
    }
    assert_eq!(healthy.received("quorate-store"), ["shop", "tenant", "shop"]);
    assert_eq!(healthy.received("traceparent"), ["first", "second", "first"]);
    assert_eq!(failed.received("host").len(), 1);
}

#[tokio::test]
async fn input_that_could_mean_something_else_is_refused_before_any_request() {
    let node = MockNode::start([Reply::Succeed]).await;
    let client = client([&node.endpoint], LONG);
    let mut errors = vec![client.with_store("").unwrap_err(), client.with_actor(" ").unwrap_err()];
    for name in
        ["Authorization", "quorate-store", "grpc-timeout", "quorate-relationship-bin", "quorate-watch-snapshot", ""]
    {
        errors.push(client.with_metadata(name, "value").unwrap_err());
    }
    errors.extend(["", "a\nb", "ü"].map(|value| client.with_metadata("traceparent", value).unwrap_err()));
    let keyed = client.with_metadata(KEY, "job-7").unwrap();
    errors.push(keyed.write(&write()).await.unwrap_err());
    errors.push(client.resume(&Resumption::new([&emil(), &Object::new("", "ann")])).await.unwrap_err());
    errors.push(client.suspend(&Suspension::new([&emil(), &Object::new("user", "*")], "why")).await.unwrap_err());
    for watch in [Watch::after(""), Watch::existing().types([""])] {
        errors.push(client.watch(&watch).await.unwrap_err());
    }
    let with = |groups: &[&str]| groups.iter().fold(check(), |check, group| check.relationships(&[member(group)]));
    for checks in [[with(&[]), with(&["a"])], [with(&["a"]), with(&[])], [with(&["a", "b"]), with(&["b"])]] {
        errors.push(client.check_bulk(&checks).await.unwrap_err());
    }
    for error in errors {
        assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None), "{error:?}");
    }
    assert!(node.requests.lock().is_empty());
}

#[tokio::test]
async fn the_id_star_never_means_everyone() {
    let node = MockNode::start([Reply::Succeed]).await;
    let client = client([&node.endpoint], LONG);
    let (plan, star) = (Object::new("document", "plan"), Object::new("user", "*"));
    let (query, grant) = (Check::new(&plan, "view", &star), [Relationship::new(&plan, "viewer", &star)]);
    let id = Column::new("id", ColumnType::Text);
    let errors = [
        client.write(&Write::new().touch(&plan, "viewer", &star).touch(&plan, "viewer", &emil())).await.err(),
        client.write(&Write::new().delete(&plan, "banned", grant[0].subject())).await.err(),
        client.write(&write().must_exist(Pattern::of_subject(&star))).await.err(),
        client.delete_relationships(&Pattern::resource(&plan).subject(&star)).await.err(),
        client.check(&query).await.err(),
        client.check(&check().relationships(&grant)).await.err(),
        client.explain(&query).await.err(),
        client.check_bulk(&[check(), query]).await.err(),
        client.lookup_resources(&ResourceLookup::new("document", "view", &star)).await.err(),
        client.lookup_subjects(&SubjectLookup::new(&plan, "view", "user").relationships(&grant)).await.err(),
        client.filter(&Filter::new("document", "view", &star, Dialect::Sqlite, id)).await.err(),
        "user:*".parse::<Subject>().err(),
    ];
    for (call, error) in errors.into_iter().enumerate() {
        assert!(error.is_some_and(|error| error.to_string().contains("Subject::everyone")), "call {call}");
    }
    assert!(node.requests.lock().is_empty());
    client.write(&Write::new().touch(&plan, "viewer", Subject::everyone("user"))).await.unwrap();
}

#[tokio::test]
async fn a_write_can_be_repeated_until_it_has_succeeded() {
    let (frozen, node) = (MockNode::start([Reply::Hang]).await, MockNode::start([Reply::Succeed]).await);
    let revocation = write().no_wait().idempotency_key("first");
    assert_eq!(client([&frozen.endpoint], SHORT).write(&revocation).await.unwrap_err().effect(), Effect::Unknown);
    let client = client([&node.endpoint], LONG);
    client.write(&revocation).await.unwrap();
    assert_eq!(client.write(&revocation).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    let revocation = revocation.idempotency_key("first");
    assert_eq!(client.write(&revocation).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    client.write(&revocation.idempotency_key("second")).await.unwrap();
    assert_eq!(node.received(KEY), ["first", "second"]);
}

#[tokio::test]
async fn a_hedge_carries_the_contextual_relationships_of_both_lists() {
    let (slow, second) = (MockNode::start([Reply::Hang]).await, MockNode::start([Reply::Succeed]).await);
    let check = check().relationships(&[member("a"), member("b")]).relationships(&[member("c")]);
    client([&slow.endpoint, &second.endpoint], SHORT).authorize(&check).await.unwrap();
    for node in [slow, second] {
        assert_eq!(node.requests.lock()[0].get_all("quorate-relationship-bin").iter().count(), 3);
        assert_eq!(Vec::from_iter(node.requests.lock()[0].get_all(COUNT)), ["3"]);
    }
}

#[tokio::test]
async fn a_query_without_contextual_relationships_announces_no_count() {
    let node = MockNode::start([Reply::Succeed]).await;
    client([&node.endpoint], LONG).authorize(&check().relationships(&[])).await.unwrap();
    assert!(!node.requests.lock()[0].contains_key(COUNT));
}

#[tokio::test]
async fn a_held_write_is_hedged_early_also_at_the_only_endpoint() {
    let (leader, second) = (MockNode::start([Reply::Hang]).await, MockNode::start([Reply::Succeed]).await);
    let balancer = MockNode::start([Reply::Hang, Reply::Succeed]).await;
    let (direct, balanced) =
        (client([&leader.endpoint, &second.endpoint], 20 * LONG), client([&balancer.endpoint], 20 * LONG));
    let revocation = write().await_enforced();
    let writes = futures::future::try_join(direct.write(&revocation), balanced.write(&revocation));
    tokio::time::timeout(4 * LONG, writes).await.expect("hedged before half of the time").unwrap();
    let keys = [leader, second, balancer].map(|node| node.received(KEY)).concat();
    assert_eq!(keys, [revocation.idempotency_key.as_str(); 4]);
}

#[tokio::test]
async fn a_clone_with_another_key_keeps_the_key_off_the_open_network() {
    let node = MockNode::start([Reply::Succeed]).await;
    let original = client([&node.endpoint], LONG);
    let renewed = original.with_key("renewed").unwrap();
    for client in [&renewed, &original] {
        client.authorize(&check()).await.unwrap();
    }
    assert_eq!(node.received("authorization"), ["Bearer renewed", "Bearer secret"]);
    assert_eq!(node.received("quorate-store"), ["shop"; 2]);
    assert!(!format!("{renewed:?}").contains("renewed"));
    assert_eq!(original.with_key("a\nkey").unwrap_err().kind(), ErrorKind::InvalidInput);
    // These clients make no call.
    let keyed =
        |endpoint: &str| Client::builder([node.endpoint.as_str(), endpoint]).build().unwrap().with_key("secret");
    assert_eq!(keyed("nodes.test:50051").unwrap_err().kind(), ErrorKind::InvalidInput);
    keyed("http://nodes.test:50051").expect("asked for explicitly");
}

#[tokio::test]
async fn an_error_has_the_code_and_the_source_of_its_call() {
    fn is_ordinary<T: Clone + Send + Sync + std::panic::UnwindSafe + std::panic::RefUnwindSafe>(_: &T) {}
    let error_of = async |reply| {
        let node = MockNode::start([reply]).await;
        client([&node.endpoint], SHORT).check(&check()).await.unwrap_err()
    };
    let refusal = error_of(fail(ErrorCode::AlreadyExists, Effect::None)).await;
    assert_eq!((refusal.kind(), refusal.code()), (ErrorKind::Refused, Some(Code::AlreadyExists)));
    assert!(refusal.source().unwrap().is::<Status>());
    is_ordinary(&refusal);
    assert_eq!(error_of(Reply::Hang).await.code(), Some(Code::DeadlineExceeded));

    let stopped = tokio::net::TcpSocket::new_v4().unwrap();
    stopped.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let client = client([&stopped.local_addr().unwrap().to_string()], LONG);
    let unreachable = client.check(&check()).await.unwrap_err();
    assert_eq!(unreachable.code(), Some(Code::Unavailable));
    let mut causes = std::iter::successors(unreachable.source(), |&cause| cause.source());
    let cause = causes.find_map(|cause| cause.downcast_ref::<io::Error>());
    assert_eq!(cause.map(io::Error::kind), Some(io::ErrorKind::ConnectionRefused));

    let invalid = client.with_store("").unwrap_err();
    assert!(invalid.code().is_none() && invalid.source().is_none());
}

#[test]
fn names_are_parsed_as_they_are_printed_and_sorted_by_their_parts() {
    let sorted = ["a:1", "a:1#member", "a:1#owner", "a:10", "a:2", "a:x:y@z", "a/b:1", "b:1"];
    let subjects: BTreeSet<Subject> = sorted.iter().rev().map(|text| text.parse().unwrap()).collect();
    assert_eq!(Vec::from_iter(subjects.iter().map(ToString::to_string)), sorted);
    assert!(subjects.iter().map(Subject::object).is_sorted());
    assert_eq!(HashSet::<Object>::from_iter(subjects.iter().map(Subject::object)).len(), 6);
    assert_eq!("user:emil".parse::<Subject>().unwrap(), Subject::from(&emil()));
    for text in ["", "user", "user:", ":emil", "user:emil#", "#member", "group:#member", "group:a#b#c", "a#b:c"] {
        assert_eq!(text.parse::<Subject>().unwrap_err().kind(), ErrorKind::InvalidInput, "{text}");
        assert_eq!(text.parse::<Object>().unwrap_err().kind(), ErrorKind::InvalidInput, "{text}");
    }
    "group:staff#member".parse::<Object>().expect_err("a set");
}

#[test]
fn the_key_of_a_relationship_ignores_the_caveat_and_the_expiration() {
    let limited = member("a").caveat("below", &Context::default()).expires_at(SystemTime::now());
    assert_eq!(limited.key(), (Object::new("group", "a"), "member".to_owned(), Subject::from(&emil())));
    assert!(limited != member("a") && limited.key() == member("a").key());
}

#[tokio::test]
async fn an_answer_without_an_explanation_is_an_error_even_if_it_allows() {
    let node = MockNode::start([Reply::Succeed]).await;
    assert_eq!(client([&node.endpoint], LONG).explain(&check()).await.unwrap_err().kind(), ErrorKind::Internal);
}

#[test]
fn a_relationship_and_an_id_are_read_as_they_were_made() {
    let (stored, end) = (Context::new([("most", 100)]).unwrap(), SystemTime::now());
    let staff = Subject::set(&Object::new("group", ids::escape_id("r&d=*")), "member");
    let made = Relationship::new(&emil(), "manager", staff).caveat("below", &stored).expires_at(end);
    assert_eq!(made.to_string(), "user:emil#manager@group:r=26d=3D=2A#member");
    assert_eq!(
        (made.caveat_name(), made.caveat_context(), made.expiration()),
        (Some("below"), Some(stored), Some(end))
    );
    assert_eq!(ids::unescape_id(made.subject().object().id()).as_deref(), Some("r&d=*"));
    assert_eq!((member("a").caveat_context(), member("a").subject().relation()), (None, None));
}

static EVENTS: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct EventWriter;

impl io::Write for EventWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        EVENTS.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A subscriber of this thread alone would miss the events that another test's thread has reached first.
#[tokio::test]
async fn each_retry_is_an_event_and_a_failed_node_is_reported_once() {
    tracing_subscriber::fmt().with_writer(|| EventWriter).with_ansi(false).init();
    let bad_gateway = || Reply::Http(502, "");
    let proxy = MockNode::start([bad_gateway(), bad_gateway(), Reply::Succeed]).await;
    let sealed = MockNode::start([fail(ErrorCode::Unavailable, Effect::None)]).await;
    let span = tracing::info_span!("observed");
    let client = client([&sealed.endpoint, &proxy.endpoint], LONG);
    tracing::Instrument::instrument(client.authorize(&check()), span).await.unwrap();
    let events = String::from_utf8(EVENTS.lock().clone()).unwrap();
    let count = |words: &str| {
        let words = format!("{words} endpoint={}", proxy.endpoint);
        events.lines().filter(|line| line.contains("observed") && line.contains(&words)).count()
    };
    assert_eq!(["a node has failed", "retrying a call", "a node serves calls again"].map(count), [1, 3, 1], "{events}");
}
