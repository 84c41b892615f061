//! Tests an edge between a simulated node and edges that follow it.

use std::time::Duration;

use quorate_convert::from_questions;
use quorate_core::model::Decision;
use quorate_gate::forward_auth::Origin;
use quorate_keys::Keyring;
use quorate_wire::authzed::v1::ObjectReference;
use quorate_wire::quorate::v1::edge_service_client::EdgeServiceClient;
use quorate_wire::quorate::v1::follow_request::Message as Word;
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::point_suspensions::Kind;
use quorate_wire::quorate::v1::{
    ConfirmIndex, Fenced, FollowRequest, FollowScope, HeldState, PointFloors, PointSuspensions, RegisterPoint,
    RenewLease, SuspendedSubject,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Endpoint;

use super::*;
use crate::answer::NoAnswer;
use crate::cluster_client::ClusterEndpoints;
use crate::edge::Edge;
use crate::not_ready::NotReadyReason;
use crate::server::{EdgeListener, EdgeServices, serve};
use crate::settings::Settings;
use crate::testing::{
    LINEAGE, Node, RELATIONS, SCHEMA, Stream, addition, changes, check_item, loaded, page, progress, until,
};

/// A keyring that lets edges with the key `edge` follow, for queries about documents.
fn keyring() -> Arc<Keyring> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let hash = blake3::hash(b"edge");
    let text = format!(
        "[[key]]\nname = \"edges\"\nhash = \"{hash}\"\nscopes = [\"read\", \"edge\"]\ntypes = [\"document\"]\n"
    );
    std::fs::write(file.path(), text).expect("writable");
    Arc::new(Keyring::new::<&str>(&[], Some(file.path().to_owned())).expect("one key"))
}

fn settings(question: &str, endpoints: ClusterEndpoints) -> Settings {
    let questions = vec![question.parse().expect("valid")];
    Settings { forwards: false, compare_one_in: 0, serves_edges: true, ..Settings::new("test", questions, endpoints) }
}

/// An edge that others can follow, and the parts that they need.
async fn serving(node: &Node) -> (Edge, Stream, ClusterEndpoints) {
    let edge = Edge::connect(settings("document#view", node.endpoints.clone())).expect("it begins");
    let mut stream = node.stream().await;
    stream.begin(5, &["document:a#viewer@user:tom", "document:a#viewer@team:x#member"]).await;
    stream.grant().await;
    edge.ready().await;
    let listening = EdgeListener::open("127.0.0.1:0".parse().expect("valid"), None, false).await.expect("a free port");
    let endpoint = Endpoint::from_shared(format!("http://{}", listening.address().expect("open"))).expect("valid");
    let front = EdgeServices {
        keys: Vec::new(),
        keyring: Some(keyring()),
        rules: None,
        origin: Origin::Original,
        allows_anonymous: false,
    };
    let served = edge.clone();
    tokio::spawn(async move { serve(&served, listening, &front).await });
    let authorization = Some("Bearer edge".parse().expect("plain"));
    (edge, stream, ClusterEndpoints { nodes: vec![endpoint], authorization, store: None })
}

fn allows(edge: &Edge, text: &str) -> Result<bool, NoAnswer> {
    Ok(edge.check(&check_item(text))?.decision == Decision::Allowed)
}

#[tokio::test]
async fn a_downstream_edge_answers_like_its_upstream_edge() {
    let node = Node::start().await;
    let (upper, mut stream, endpoints) = serving(&node).await;
    let lower = Edge::connect(settings("document#view", endpoints.clone())).expect("it begins");
    lower.ready().await;
    assert!(allows(&lower, "document:a#view@user:tom").expect("an answer"));
    assert_eq!(lower.zookie(), upper.zookie());
    let left = |edge: &Edge, now| edge.shared.point.load().lease_left(now);
    let now = clock::now();
    assert!(left(&lower, now) <= left(&upper, now), "its lease ends with the one above");

    stream.say([changes(6, &["-document:a#viewer@user:tom", "+team:x#member@user:amy"]), progress(7)]).await;
    let confirmed = stream.hear(|asked| match asked {
        Word::Confirm(ConfirmIndex { confirmed }) if confirmed >= 7 => Some(confirmed),
        _ => None,
    });
    assert_eq!(confirmed.await, 7);
    assert!(
        !allows(&lower, "document:a#view@user:tom").expect("an answer"),
        "what the upper one confirmed holds below"
    );
    assert!(allows(&lower, "document:a#view@user:amy").expect("an answer"));

    // Adds a third level below it, and tests wrong data.
    let status = upper.shared.downstream.registry().list(clock::now());
    assert_eq!((status.len(), status[0].instance, status[0].confirmed), (1, lower.shared.instance, 7));
    upper.shared.handle_divergence("a test");
    until(|| matches!(allows(&lower, "document:a#view@user:amy"), Err(NoAnswer::Unavailable))).await;
    let mut stream = node.stream().await;
    stream.begin(9, &["document:a#viewer@user:eve"]).await;
    stream.grant().await;
    until(|| allows(&lower, "document:a#view@user:eve").is_ok_and(|allowed| allowed)).await;
    assert!(!allows(&lower, "document:a#view@user:amy").expect("an answer"), "everything was loaded anew");
}

#[tokio::test]
async fn a_downstream_edge_is_limited_by_its_key_and_by_the_upstream_scope() {
    let node = Node::start().await;
    let (_upper, _stream, endpoints) = serving(&node).await;
    for (question, key, words) in [
        ("team#member", "edge", "does not allow enforcement points to answer for team"),
        ("document", "wrong", "invalid preshared key"),
        ("document#edit", "edge", "edit"),
    ] {
        let endpoints = ClusterEndpoints { authorization: format!("Bearer {key}").parse().ok(), ..endpoints.clone() };
        let lower = Edge::connect(settings(question, endpoints)).expect("it begins");
        let refused = lower.refused(None).await;
        assert!(refused.message.contains(words), "{question}: {refused}");
        assert_eq!(lower.obstacle().map(|obstacle| obstacle.kind), Some(NotReadyReason::Refused));
    }
}

/// A simulated edge.
struct Lower {
    words: mpsc::Sender<FollowRequest>,
    answers: Streaming<quorate_wire::quorate::v1::FollowResponse>,
}

impl Lower {
    async fn begin(endpoints: &ClusterEndpoints) -> Self {
        Self::begin_with(endpoints, FollowScope::default()).await
    }

    async fn begin_with(endpoints: &ClusterEndpoints, scope: FollowScope) -> Self {
        let mut client = EdgeServiceClient::new(endpoints.nodes[0].connect().await.expect("it listens"));
        let (words, requests) = mpsc::channel(8);
        let questions = from_questions(&["document#view".parse().expect("valid")]);
        let scope = FollowScope { questions, knows_suspensions: true, ..scope };
        words.send(FollowRequest { message: Some(Word::Scope(scope)) }).await.expect("there is room");
        let answers =
            client.follow(endpoints.request(ReceiverStream::new(requests))).await.expect("it may").into_inner();
        Self { words, answers }
    }

    async fn say(&self, word: Word) {
        self.words.send(FollowRequest { message: Some(word) }).await.expect("the edge listens");
    }

    async fn hear<T>(&mut self, wanted: impl Fn(Message) -> Option<T>) -> T {
        let heard = async {
            loop {
                let answer = self.answers.message().await.expect("no error").expect("it goes on");
                if let Some(found) = answer.message.and_then(&wanted) {
                    return found;
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(20), heard).await.expect("a message arrives")
    }
}

/// What a follower is sent up to the progress at `last`, without the settings.
async fn transcript(lower: &mut Lower, last: u64) -> Vec<String> {
    let mut lines = Vec::new();
    loop {
        lines.push(match lower.hear(Some).await {
            Message::Schema(it) if it.adds => format!("addition {}", it.index),
            Message::Schema(it) if it.reloads => format!("reload {}", it.index),
            Message::Schema(it) => format!("schema {} of {}", it.index, it.relations.len()),
            Message::Relationships(it) => format!("written at {:?}", it.written_at),
            Message::Changes(it) => format!("changes {}", it.index),
            Message::Loaded(it) => format!("loaded {}", it.index),
            Message::Progress(it) if it.index == last => return lines,
            _ => continue,
        });
    }
}

#[tokio::test]
async fn followers_receive_an_added_relation_as_of_the_schema_change_and_older_ones_reload() {
    let node = Node::start().await;
    let (upper, mut stream, endpoints) = serving(&node).await;
    let lower = Edge::connect(settings("document#view", endpoints.clone())).expect("it begins");
    lower.ready().await;
    let wider = SCHEMA.replace("viewer - banned", "(viewer - banned) - barred\n relation barred: user");
    let relations = [&RELATIONS[..], &["document#barred"]].concat();
    // A node that is ahead of the stream sends its newest floors at once.
    let floors = Message::Floors(PointFloors { index: 50, ..PointFloors::default() });
    stream.say([floors, addition(8, &wider, &relations), page(6, &["document:a#barred@user:tom"])]).await;
    let received = stream.hear(|asked| if let Word::Received(it) = asked { Some(it.batches) } else { None }).await;
    assert_eq!((received, upper.shared.confirmed()), (1, 5));
    assert!([&upper, &lower].iter().all(|edge| allows(edge, "document:a#view@user:tom").expect("an answer")));

    stream.say([loaded(8), progress(8)]).await;
    stream.hear(|asked| matches!(asked, Word::Confirm(ConfirmIndex { confirmed: 8 })).then_some(())).await;
    assert!([&upper, &lower].iter().all(|edge| !allows(edge, "document:a#view@user:tom").expect("an answer")));
    stream.say([changes(9, &["-document:a#barred@user:tom"]), progress(9)]).await;
    until(|| allows(&lower, "document:a#view@user:tom").expect("an answer")).await;

    let resume = async |index, knows_additions| {
        let held = Some(HeldState { lineage: LINEAGE, index, history_hash: None });
        Lower::begin_with(&endpoints, FollowScope { held, knows_additions, ..FollowScope::default() }).await
    };
    let (mut away, mut ahead, mut older) = (resume(5, true).await, resume(8, true).await, resume(5, false).await);
    let expected = ["schema 5 of 3", "loaded 5", "addition 8", "written at [6]", "loaded 8", "changes 9"];
    assert_eq!(transcript(&mut away, 9).await, expected);
    assert_eq!(transcript(&mut ahead, 9).await, ["schema 8 of 4", "loaded 8", "changes 9"]);
    older.hear(|answer| matches!(answer, Message::Schema(it) if it.reloads && it.index == 9).then_some(())).await;
    stream.say([progress(10)]).await;
    assert_eq!(transcript(&mut older, 10).await, ["written at [5, 5]", "loaded 9"]);
}

/// A message that says who is suspended at `index`, or whom that entry suspends and resumes.
fn suspensions(index: u64, kind: Kind, suspended: &[&str], resumed: &[&str]) -> Message {
    let user = |id: &&str| ObjectReference { object_type: "user".to_owned(), object_id: (*id).to_owned() };
    let suspended =
        suspended.iter().map(|id| SuspendedSubject { subject: Some(user(id)), index, time_ms: 1 }).collect();
    let resumed = resumed.iter().map(user).collect();
    Message::Suspensions(PointSuspensions { index, kind: kind.into(), suspended, resumed, history_hash: 0 })
}

#[tokio::test]
async fn a_follower_receives_suspensions() {
    let node = Node::start().await;
    let (upper, stream, endpoints) = serving(&node).await;
    stream.say([suspensions(5, Kind::LastPage, &[], &[]), progress(6)]).await;
    until(|| upper.zookie().is_some_and(|zookie| zookie.revision.index() == 6)).await;
    let told = |answer: Message| match answer {
        Message::Suspensions(it) => Some((it.kind(), it.suspended.len(), it.resumed.len())),
        _ => None,
    };
    let mut first = Lower::begin(&endpoints).await;
    assert_eq!(first.hear(told).await, (Kind::LastPage, 0, 0));

    stream.say([suspensions(7, Kind::Change, &["tom"], &[]), progress(7)]).await;
    assert_eq!(first.hear(told).await, (Kind::Change, 1, 0));
    assert!(!allows(&upper, "document:a#view@user:tom").expect("an answer"));
    let mut second = Lower::begin(&endpoints).await;
    assert_eq!(second.hear(told).await, (Kind::LastPage, 1, 0));

    stream.say([suspensions(8, Kind::Change, &[], &["tom"]), progress(8)]).await;
    for lower in [&mut first, &mut second] {
        assert_eq!(lower.hear(told).await, (Kind::Change, 0, 1));
    }
    assert!(allows(&upper, "document:a#view@user:tom").expect("an answer"));
}

#[tokio::test]
async fn a_follower_that_would_miss_bans_is_refused() {
    let node = Node::start().await;
    let (_upper, _stream, endpoints) = serving(&node).await;
    for (agent, knows_suspensions) in [("quorate/1.2.0", true), ("quorate/1.7.0", false)] {
        let endpoint = endpoints.nodes[0].clone().user_agent(agent).expect("valid");
        let mut client = EdgeServiceClient::new(endpoint.connect().await.expect("it listens"));
        let questions = from_questions(&["document#view".parse().expect("valid")]);
        let scope = FollowScope { questions, knows_suspensions, ..FollowScope::default() };
        let requests = tokio_stream::once(FollowRequest { message: Some(Word::Scope(scope)) });
        let refusal = client.follow(endpoints.request(requests)).await.expect_err("it would miss bans");
        assert_eq!(refusal.code(), tonic::Code::PermissionDenied, "{agent}");
        assert!(refusal.message().contains("upgrade it to 1.7.0"), "{agent}: {refusal}");
    }
}

#[tokio::test]
async fn an_index_is_confirmed_only_after_downstream_edges_confirm_it() {
    let node = Node::start().await;
    let (upper, mut stream, endpoints) = serving(&node).await;
    let mut lower = Lower::begin(&endpoints).await;
    lower.hear(|answer| matches!(answer, Message::Loaded(_)).then_some(())).await;
    let register = RegisterPoint { name: "lower".to_owned(), instance: 7, ..RegisterPoint::default() };
    lower.say(Word::Register(register)).await;
    let registered = lower.hear(|answer| if let Message::Registered(it) = answer { Some(it) } else { None }).await;
    assert_eq!((registered.registered_at, registered.lease_ms), (5, 30_000));
    lower.say(Word::Renew(RenewLease { number: 1, confirmed: 5, clock_jump_ms: 0 })).await;
    let granted = lower.hear(|answer| if let Message::Granted(it) = answer { Some(it) } else { None }).await;
    assert!(granted.lease_ms > registered.lease_ms && granted.lease_ms <= 60_000, "{granted:?}");

    stream.say([changes(6, &["-document:a#viewer@user:tom"]), progress(6)]).await;
    lower.hear(|answer| matches!(answer, Message::Progress(it) if it.index == 6).then_some(())).await;
    assert_eq!((upper.shared.point.load().confirmed(), upper.shared.confirmed()), (6, 5));
    lower.say(Word::Confirm(ConfirmIndex { confirmed: 6 })).await;
    stream.hear(|asked| matches!(asked, Word::Confirm(ConfirmIndex { confirmed: 6 })).then_some(())).await;

    // Writes wait for an edge that disconnected without leaving.
    drop(lower);
    stream.say([progress(7)]).await;
    until(|| upper.shared.point.load().confirmed() == 7).await;
    assert_eq!((upper.shared.confirmed(), upper.shared.downstream.has_no_leaseholder()), (6, false));

    // Also when the upper edge is evicted and registered anew, as by an edge above it: the lease of the lower one lasts.
    stream.say([Message::Fenced(Fenced { reason: "a test".to_owned(), discard: false })]).await;
    stream.register(7).await;
    stream.say([progress(8)]).await;
    until(|| upper.shared.point.load().confirmed() == 8).await;
    assert_eq!((upper.shared.confirmed(), upper.shared.downstream.has_no_leaseholder()), (6, false));
}
