//! Tests an edge with a simulated node.

use futures::FutureExt as _;
use quorate_convert::{Consistency, from_consistency};
use quorate_core::model::Decision;
use quorate_wire::quorate::v1::floor::Least;
use quorate_wire::quorate::v1::follow_request::Message as Asked;
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::{ConfirmIndex, Fenced, LeaseGranted, PointFloors, Progress};
use tokio::sync::Notify;
use tonic::{Response, Status};

use super::*;
use crate::clock;
use crate::cluster_client::Pace;
use crate::forwarding::{ForwardError, forwarded_consistency};
use crate::freshness::Freshness;
use crate::testing::{Node, RELATIONS, SCHEMA, changes, check_item, following, progress, schema, until};

fn settings(node: &Node) -> Settings {
    let questions = vec!["document#view".parse().expect("valid")];
    Settings { forwards: false, compare_one_in: 0, ..Settings::new("test", questions, node.endpoints.clone()) }
}

fn allows(edge: &Edge, text: &str) -> Result<bool, NoAnswer> {
    Ok(edge.check(&check_item(text))?.decision == Decision::Allowed)
}

#[tokio::test]
async fn an_edge_answers_once_loaded_and_leased_and_confirms_its_index() {
    let node = Node::start().await;
    let edge = Edge::connect(settings(&node)).expect("it begins");
    let mut stream = node.stream().await;
    stream.begin(5, &["document:a#viewer@user:tom"]).await;
    until(|| edge.zookie().is_some()).await;
    assert!(matches!(allows(&edge, "document:a#view@user:tom"), Err(NoAnswer::Unavailable)), "it has no lease");
    stream.grant().await;
    edge.ready().await;
    assert!(allows(&edge, "document:a#view@user:tom").expect("an answer"));
    assert!(matches!(allows(&edge, "ship:a#view@user:tom"), Err(NoAnswer::Wrong(_))));
    // Applications keep the tokens of a SpiceDB that they used before: a node answers those with full consistency.
    let spicedb = Freshness::AtLeast("GhUKEzE2OTM1NDA5NDAzNzMwNDU3Mjc=".to_owned());
    let asked = edge.shared.ask(&check_item("document:a#view@user:tom"), &spicedb).await;
    assert!(matches!(asked, Err(NoAnswer::NotFresh)), "{asked:?}");

    stream.say([changes(6, &["-document:a#viewer@user:tom"]), progress(8)]).await;
    let confirmed = stream.hear(|asked| match asked {
        Asked::Confirm(ConfirmIndex { confirmed }) if confirmed >= 8 => Some(confirmed),
        _ => None,
    });
    assert_eq!(confirmed.await, 8);
    assert!(!allows(&edge, "document:a#view@user:tom").expect("an answer"), "what is confirmed is in force");

    // Writes do not wait for an edge if they change only what it does not hold, so a node must answer from the latest
    // state.
    let token = || edge.zookie().expect("it has a state").encode();
    for less in [Consistency::MinimizeLatency, Consistency::AtLeastAsFresh(token())] {
        assert_eq!(forwarded_consistency(less), Some(from_consistency(Consistency::FullyConsistent)));
    }
    let exact = Consistency::AtExactSnapshot(token());
    assert_eq!(forwarded_consistency(exact.clone()), Some(from_consistency(exact)));

    stream.say([Message::Fenced(Fenced { reason: "a test".to_owned(), discard: false })]).await;
    let register = stream.register(9).await;
    assert!(matches!(allows(&edge, "document:a#view@user:tom"), Err(NoAnswer::Unavailable)), "it is fenced");
    assert_eq!(register.instance, edge.shared.instance);
    stream.grant().await;
    stream.say([progress(9)]).await;
    until(|| edge.is_ready()).await;
    let stopping = tokio::spawn(edge.stop());
    stream.hear(|asked| matches!(asked, Asked::Leave(_)).then_some(())).await;
    stopping.await.expect("it ends");
}

#[tokio::test]
async fn an_edge_answers_without_a_gap_when_its_node_falls_silent() {
    const LEASE_MS: u32 = 3_000;
    let one = Node::start().await;
    let other = Node::start().await;
    let mut settings = settings(&one);
    settings.ways.nodes.extend(other.endpoints.nodes.clone());
    let edge = Edge::connect(settings).expect("it begins");
    let (mut stream, next) = tokio::select! {
        stream = one.stream() => (stream, other),
        stream = other.stream() => (stream, one),
    };
    stream.load(5, &["document:a#viewer@user:tom"]).await;
    stream.register_for(5, LEASE_MS).await;
    stream.grant().await;
    edge.ready().await;

    // The node still sends changes, but reaches no leader.
    let unrenewed = async {
        for index in 6..16 {
            stream.say([progress(index)]).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        std::future::pending::<()>().await;
    };
    let renewed = async {
        let mut stream = next.stream().await;
        let scope = stream.load(30, &[]).await;
        assert!(scope.held.is_some(), "it continues");
        stream.register_for(30, LEASE_MS).await;
        assert!(edge.is_ready(), "the lease of the first node lasts");
        stream.grant().await;
        until(|| edge.shared.point.load().lease_left(clock::now()) > Duration::from_secs(2)).await;
        assert!(edge.is_ready());
    };
    tokio::select! {
        () = unrenewed => {}
        () = renewed => {}
    }
}

#[tokio::test]
async fn a_lease_does_not_let_an_edge_answer_from_a_state_beyond_the_ceiling() {
    const QUERY: &str = "document:a#view@user:tom";
    let old = LeaseGranted { fresh_index: 5, age_ms: 100_000, ceiling_ms: 90_000, ..LeaseGranted::default() };
    let hour = Some(Duration::from_secs(3_600));
    for (granted, max_staleness, answers) in [
        (old, None, false),
        (old, hour, true),
        (LeaseGranted { ceiling_ms: 900_000, ..old }, None, true),
        (LeaseGranted { ceiling_ms: 0, ..old }, None, false),
        (LeaseGranted { fresh_index: 0, age_ms: 0, ..old }, None, false),
        (LeaseGranted { fresh_index: 6, age_ms: 0, ..old }, None, false),
    ] {
        let node = Node::start().await;
        let edge = Edge::connect(Settings { max_staleness, ..settings(&node) }).expect("it begins");
        let mut stream = node.stream().await;
        stream.begin(5, &["document:a#viewer@user:tom"]).await;
        stream.grant_as(granted).await;
        until(|| !edge.shared.point.load().lease_left(clock::now()).is_zero()).await;
        let answer = allows(&edge, QUERY);
        let is_right = if answers { matches!(answer, Ok(true)) } else { matches!(answer, Err(NoAnswer::NotFresh)) };
        assert!(is_right && edge.is_ready() == answers, "{granted:?}, {max_staleness:?}: {answer:?}");
    }
}

#[tokio::test]
async fn an_edge_leaves_a_node_that_renews_its_lease_from_a_state_that_grows_old() {
    let one = Node::start().await;
    let other = Node::start().await;
    let mut settings = settings(&one);
    settings.ways.nodes.extend(other.endpoints.nodes.clone());
    let edge = Edge::connect(settings).expect("it begins");
    let (mut stream, next) = tokio::select! {
        stream = one.stream() => (stream, other),
        stream = other.stream() => (stream, one),
    };
    stream.begin(5, &["document:a#viewer@user:tom"]).await;
    let old = LeaseGranted { fresh_index: 5, age_ms: 600_000, ceiling_ms: 900_000, ..LeaseGranted::default() };
    stream.grant_as(old).await;
    edge.ready().await;
    // More grants than the edge has asked for: each would be a reason to stay.
    let granting = async {
        loop {
            stream.say_if_heard(Message::Granted(old)).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = granting => {}
        _ = next.stream() => assert!(edge.is_ready(), "it leaves before its state reaches the ceiling"),
    }
}

/// Forwards a query to a node that allows it after `meanwhile`.
async fn forwarded(edge: &Edge, meanwhile: impl Future<Output = ()>) -> Result<bool, ForwardError> {
    let asked = Arc::new(Notify::new());
    let answer = Arc::new(Notify::new());
    let heard = (Arc::clone(&asked), Arc::clone(&answer));
    let query = edge.shared.forward(NoAnswer::NotHeld, Default::default(), Pace::Edge, (), move |_, _| {
        let (asked, answer) = heard.clone();
        async move {
            asked.notify_one();
            answer.notified().await;
            Ok::<_, Status>(Response::new(true))
        }
        .boxed()
    });
    let meanwhile = async {
        asked.notified().await;
        meanwhile.await;
        answer.notify_one();
    };
    tokio::join!(query, meanwhile).0
}

#[tokio::test]
async fn an_answer_of_a_node_holds_up_confirmations_and_does_not_outlive_the_lease() {
    let node = Node::start().await;
    let edge = Edge::connect(Settings { forwards: true, ..settings(&node) }).expect("it begins");
    let mut stream = node.stream().await;
    stream.begin(5, &["document:a#viewer@user:tom"]).await;
    let unleased = edge.shared.forward(NoAnswer::NotFresh, Default::default(), Pace::Edge, (), |_, _| {
        async { Ok::<_, Status>(Response::new(true)) }.boxed()
    });
    assert!(matches!(unleased.await, Err(ForwardError::Here(_))), "it has no lease");
    stream.grant().await;
    edge.ready().await;

    let revoked = async {
        stream.say([changes(6, &["-document:a#viewer@user:tom"]), progress(6)]).await;
        until(|| edge.zookie().is_some_and(|zookie| zookie.revision.index() == 6)).await;
        assert_eq!(edge.shared.confirmed(), 5, "the node may have answered before the write");
    };
    assert!(forwarded(&edge, revoked).await.expect("it has a lease"));
    assert_eq!(edge.shared.confirmed(), 6);

    let fenced = async {
        stream.say([Message::Fenced(Fenced { reason: "a test".to_owned(), discard: false })]).await;
        until(|| !edge.is_ready()).await;
    };
    let late = forwarded(&edge, fenced).await;
    assert!(matches!(&late, Err(ForwardError::Here(error)) if error.code == ErrorCode::Unavailable), "{late:?}");
}

#[tokio::test]
async fn a_stream_that_ends_is_continued_and_the_lease_goes_on() {
    let node = Node::start().await;
    let edge = Edge::connect(settings(&node)).expect("it begins");
    let mut stream = node.stream().await;
    let (scope, first) = stream.begin(5, &["document:a#viewer@user:tom"]).await;
    assert!(scope.held.is_none());
    stream.grant().await;
    edge.ready().await;
    drop(stream);
    let mut stream = node.stream().await;
    assert!(allows(&edge, "document:a#view@user:tom").expect("an answer"), "its lease lasts");
    let (scope, again) = stream.begin(5, &[]).await;
    assert_eq!(scope.held.map(|held| held.index), Some(5));
    assert_eq!(first.instance, again.instance);
    stream.say([changes(6, &["+document:b#viewer@user:tom"])]).await;
    until(|| allows(&edge, "document:b#view@user:tom").expect("an answer")).await;
    // After a difference from the cluster, the whole state is discarded.
    edge.shared.handle_divergence("a test");
    assert!(matches!(allows(&edge, "document:b#view@user:tom"), Err(NoAnswer::Unavailable)));
    let (scope, _) = node.stream().await.begin(7, &[]).await;
    assert!(scope.held.is_none(), "all of it is loaded anew");
}

#[tokio::test]
async fn an_edge_serves_defined_permissions_while_the_schema_lacks_others() {
    let node = Node::start().await;
    let questions = vec!["document#view".parse().expect("valid"), "ship#sail".parse().expect("valid")];
    let edge = Edge::connect(Settings { questions, ..settings(&node) }).expect("it begins");
    let lacking = Error::new(ErrorCode::SchemaType, "there is no ship").with("definition_name", "ship");
    node.stream().await.refuse(lacking).await;
    let part = node.stream().await.load(5, &["document:a#viewer@user:tom"]).await;
    assert!(part.questions.len() == 1 && part.held.is_none(), "{part:?}");
    // A node sends the rest as soon as the schema has it.
    let mut stream = node.stream().await;
    let (whole, _) = stream.begin(5, &[]).await;
    assert_eq!((whole.questions.len(), whole.held.map(|held| held.index)), (2, Some(5)));
    stream.grant().await;
    edge.ready().await;
    assert!(allows(&edge, "document:a#view@user:tom").expect("an answer"));
}

#[tokio::test]
async fn a_copy_shortens_loading_and_answers_nothing_without_a_lease() {
    let node = Node::start().await;
    let home = tempfile::tempdir().expect("a directory");
    let settings = || Settings { folder: Some(home.path().to_owned()), ..settings(&node) };
    let edge = Edge::connect(settings()).expect("it begins");
    assert!(Edge::connect(settings()).is_err(), "the directory is in use");
    let mut stream = node.stream().await;
    let (_, first) = stream.begin(5, &["document:a#viewer@user:tom"]).await;
    stream.grant().await;
    edge.ready().await;
    edge.stop().await;

    let edge = Edge::connect(settings()).expect("the directory is free");
    let mut stream = node.stream().await;
    let (scope, second) = stream.begin(5, &[]).await;
    assert_eq!((scope.held.map(|held| held.index), second.successor_of), (Some(5), first.instance));
    until(|| edge.zookie().is_some()).await;
    assert!(matches!(allows(&edge, "document:a#view@user:tom"), Err(NoAnswer::Unavailable)), "it has no lease");
    stream.grant().await;
    edge.ready().await;
    assert!(allows(&edge, "document:a#view@user:tom").expect("an answer"));
}

#[tokio::test]
async fn an_edge_with_max_staleness_answers_from_a_recent_state_without_a_lease() {
    const QUERY: &str = "document:a#view@user:tom";
    let node = Node::start().await;
    let home = tempfile::tempdir().expect("a directory");
    let settings = |max_staleness| Settings { folder: Some(home.path().to_owned()), max_staleness, ..settings(&node) };
    let minute = Some(Duration::from_secs(60));
    let edge = Edge::connect(settings(minute)).expect("it begins");
    let mut stream = node.stream().await;
    stream.begin(5, &["document:a#viewer@user:tom"]).await;
    until(|| edge.zookie().is_some()).await;
    assert!(!edge.is_ready(), "how old its state is, nobody has said");
    stream.grant_fresh(5).await;
    edge.ready().await;
    edge.shared.point.load().evicted();
    assert!(allows(&edge, QUERY).expect("it needs no lease"));
    edge.stop().await;

    // The later edges receive no messages from a node.
    let edge = Edge::connect(settings(minute)).expect("the directory is free");
    edge.ready().await;
    assert!(allows(&edge, QUERY).expect("the copy is young"));
    edge.stop().await;
    for max_staleness in [Some(Duration::from_nanos(1)), None] {
        let edge = Edge::connect(settings(max_staleness)).expect("the directory is free");
        until(|| edge.zookie().is_some()).await;
        assert!(matches!(allows(&edge, QUERY), Err(NoAnswer::Unavailable)), "{max_staleness:?}");
        edge.stop().await;
    }
    let edge = Edge::connect(settings(minute)).expect("the directory is free");
    until(|| edge.zookie().is_some()).await;
    edge.shared.discard();
    edge.stop().await;
    assert!(!home.path().join("scope").exists(), "nobody goes on from what is wrong");
}

#[tokio::test]
async fn an_edge_goes_on_without_a_lease_only_while_the_cluster_has_not_rejected_it() {
    const QUERY: &str = "document:a#view@user:tom";
    let lacking = Error::new(ErrorCode::SchemaType, "there is no document").with("definition_name", "document");
    for (refusal, goes_on) in [
        (Error::new(ErrorCode::Unavailable, "no leader"), true),
        (Error::new(ErrorCode::RateLimited, "later"), true),
        (Error::new(ErrorCode::UnknownStore, "deleted"), false),
        (Error::new(ErrorCode::Unauthenticated, "removed"), false),
        (Error::new(ErrorCode::PermissionDenied, "unknown key"), false),
        (Error::new(ErrorCode::ScopeMissing, "narrowed"), false),
        (lacking, false),
    ] {
        let node = Node::start().await;
        let home = tempfile::tempdir().expect("a directory");
        let max_staleness = Some(Duration::from_secs(3_600));
        let settings = || Settings { folder: Some(home.path().to_owned()), max_staleness, ..settings(&node) };
        let edge = Edge::connect(settings()).expect("it begins");
        let mut stream = node.stream().await;
        stream.begin(5, &["document:a#viewer@user:tom"]).await;
        stream.grant_fresh(5).await;
        edge.ready().await;
        edge.stop().await;

        let edge = Edge::connect(settings()).expect("the directory is free");
        edge.ready().await;
        node.stream().await.refuse(refusal.clone()).await;
        let mut stream = node.stream().await;
        assert_eq!((allows(&edge, QUERY).is_ok(), edge.is_ready()), (goes_on, goes_on), "{refusal:?}");
        if !goes_on {
            until(|| !home.path().join("scope").exists()).await;
            stream.begin(3, &[]).await;
            stream.grant_fresh(3).await;
            edge.ready().await;
            assert!(!allows(&edge, QUERY).expect("it has loaded anew"), "{refusal:?}");
        }
    }
}

#[tokio::test]
async fn an_edge_proves_its_history_and_starts_over_if_the_cluster_went_back() {
    let told = Message::Fenced(Fenced { reason: "a test".to_owned(), discard: true });
    // A node of an earlier build only loads an older state.
    for second in [told, schema(3, SCHEMA, &RELATIONS, true)] {
        let node = Node::start().await;
        let edge = Edge::connect(settings(&node)).expect("it begins");
        let mut stream = node.stream().await;
        stream.begin(5, &["document:a#viewer@user:tom"]).await;
        stream.grant().await;
        stream.say([Message::Progress(Progress { index: 9, time_ms: 2000, history_hash: 99 })]).await;
        until(|| edge.is_ready() && edge.shared.confirmed() == 9).await;
        drop(stream);

        let mut stream = node.stream().await;
        let held = stream.hear(|asked| if let Asked::Scope(scope) = asked { scope.held } else { None }).await;
        assert_eq!((held.index, held.history_hash), (9, Some(99)));
        stream.say([following(false), second]).await;
        let mut stream = node.stream().await;
        assert!(matches!(allows(&edge, "document:a#view@user:tom"), Err(NoAnswer::Unavailable)));
        stream.begin(3, &[]).await;
        stream.grant().await;
        edge.ready().await;
        assert_eq!(edge.shared.confirmed(), 3, "it confirms no index of the lost history");
        assert!(!allows(&edge, "document:a#view@user:tom").expect("an answer"));
    }
}

#[tokio::test]
async fn an_edge_answers_only_if_it_meets_the_minimum_consistency_of_the_type() {
    let node = Node::start().await;
    let edge = Edge::connect(settings(&node)).expect("it begins");
    let mut stream = node.stream().await;
    stream.begin(5, &["document:a#viewer@user:tom"]).await;
    stream.grant_fresh(5).await;
    edge.ready().await;
    let floors = |object_type: &str, least| {
        let floor = quorate_wire::quorate::v1::Floor { object_type: object_type.to_owned(), least: Some(least) };
        [Message::Floors(PointFloors { index: 5, floors: vec![floor], ..PointFloors::default() })]
    };
    let within = |age: Duration| Least::MaxStaleness(age.try_into().expect("short"));
    let answers = |edge: &Edge| match allows(edge, "document:a#view@user:tom") {
        Ok(allowed) => allowed,
        Err(NoAnswer::BelowFloor(by)) => by.as_str() != "document",
        Err(other) => panic!("{other}"),
    };
    stream.say(floors("document", Least::FullyConsistent(true))).await;
    until(|| !answers(&edge)).await;
    stream.say(floors("document", within(Duration::from_secs(3600)))).await;
    until(|| answers(&edge)).await;
    stream.say(floors("document", within(Duration::from_millis(1)))).await;
    until(|| !answers(&edge)).await;
    stream.say(floors("team", Least::FullyConsistent(true))).await;
    until(|| answers(&edge)).await;
}
