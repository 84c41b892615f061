//! Tests awaited writes against fake enforcement points ("points": processes that answer checks next to an
//! application). The write is acknowledged once the points have it. An unresponsive point is fenced (its lease expires,
//! so it allows nothing), and this holds even if the leader dies.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::harness::wire::authzed::{RelationshipUpdate, WriteRelationshipsRequest, WriteSchemaRequest};
use crate::harness::wire::cluster::follow_request::Message as Word;
use crate::harness::wire::cluster::follow_response::Message as Told;
use crate::harness::wire::cluster::{
    ConfirmIndex, FollowRequest, FollowScope, ListPointsRequest, PointQuestion, RegisterPoint, RenewLease,
};
use crate::harness::{
    Client, Cluster, SCHEMA, SETTLE_LIMIT, Settings, delete, eventually, metric, run_at, touch, within,
};

const TUPLE: &str = "document:plan#viewer@user:tom";

/// What a point received, and whether it answers.
#[derive(Debug, Default)]
struct State {
    relationships: usize,
    /// The index up to which it has everything.
    index: u64,
    /// The index that it confirms.
    confirmed: u64,
    registered_at: u64,
    granted: u64,
    fenced: u64,
    speaks: bool,
    /// Whether it still uses the state that it has confirmed, as a point with a slow check does.
    holds_on: bool,
    /// Whether its process has ended.
    is_gone: bool,
}

/// An enforcement point that decides nothing, but sends all messages of one.
#[derive(Clone)]
struct Point(Arc<Mutex<State>>);

impl Point {
    /// A point with a lease, at this node, that answers a question such as `document#view`.
    async fn start(client: &Client, instance: u64, question: &str) -> Self {
        let point = Self(Arc::new(Mutex::new(State { speaks: true, ..State::default() })));
        let (words, said) = mpsc::channel(16);
        let (resource_type, permission) = question.split_once('#').expect("a query");
        let question = PointQuestion { resource_type: resource_type.to_owned(), permission: permission.to_owned() };
        let scope = FollowScope { questions: vec![question], knows_suspensions: true, ..FollowScope::default() };
        say(&words, Word::Scope(scope)).await;
        let mut request = Request::new(ReceiverStream::new(said));
        request.metadata_mut().insert("quorate-keeps-to-scope", "true".parse().expect("plain text"));
        let told = client.edges.clone().follow(request).await.expect("the node serves points");
        let mut told = told.into_inner();
        let of_task = point.clone();
        tokio::spawn(async move {
            let mut renewals = tokio::time::interval(Duration::from_millis(500));
            loop {
                tokio::select! {
                    told = told.message() => match told {
                        Ok(Some(told)) => of_task.hear(told.message.expect("it says something"), instance, &words).await,
                        Ok(None) | Err(_) => return,
                    },
                    _ = renewals.tick() => {
                        let (speaks, confirmed) = {
                            let state = of_task.0.lock();
                            if state.is_gone {
                                return;
                            }
                            (state.speaks && state.registered_at > 0, state.confirmed)
                        };
                        if speaks {
                            say(&words, Word::Renew(RenewLease { number: 1, confirmed, clock_jump_ms: 0 })).await;
                        }
                    }
                }
            }
        });
        point.until("it has a lease", |state| state.granted > 0).await;
        point
    }

    async fn hear(&self, told: Told, instance: u64, words: &mpsc::Sender<FollowRequest>) {
        let name = "gateway".to_owned();
        let register =
            || RegisterPoint { name: name.clone(), instance, version: "1".to_owned(), ..RegisterPoint::default() };
        let answer = {
            let mut state = self.0.lock();
            match told {
                Told::Following(_) | Told::Schema(_) | Told::Modes(_) | Told::Floors(_) | Told::Suspensions(_) => None,
                Told::Relationships(part) => {
                    state.relationships += part.relationships.len();
                    None
                }
                Told::Loaded(loaded) => {
                    (state.index, state.confirmed) = (loaded.index, loaded.index);
                    Some(Word::Register(register()))
                }
                Told::Changes(changes) => {
                    state.index = changes.index;
                    None
                }
                Told::Progress(progress) => {
                    state.index = progress.index;
                    if !state.holds_on {
                        state.confirmed = state.index;
                    }
                    Some(Word::Confirm(ConfirmIndex { confirmed: state.confirmed }))
                }
                Told::Registered(registered) => {
                    state.registered_at = registered.registered_at;
                    None
                }
                Told::Granted(_) => {
                    state.granted += 1;
                    None
                }
                Told::Fenced(_) => {
                    (state.fenced, state.registered_at) = (state.fenced + 1, 0);
                    Some(Word::Register(register()))
                }
            }
            .filter(|_| state.speaks)
        };
        if let Some(answer) = answer {
            say(words, answer).await;
        }
    }

    async fn until(&self, what: &str, reached: impl Fn(&State) -> bool) {
        eventually(what, SETTLE_LIMIT, async || {
            let state = self.0.lock();
            if reached(&state) { Ok(()) } else { Err(format!("{state:?}")) }
        })
        .await;
    }

    fn speak(&self, speaks: bool) {
        self.0.lock().speaks = speaks;
    }

    fn index(&self) -> u64 {
        self.0.lock().index
    }
}

async fn say(words: &mpsc::Sender<FollowRequest>, word: Word) {
    // A node that was killed listens no more.
    let _ = words.send(FollowRequest { message: Some(word) }).await;
}

/// A write that waits for the points, at most for this long. Returns the metadata of the answer, or of the error at the deadline.
async fn write(client: &Client, update: RelationshipUpdate, limit: Duration) -> MetadataMap {
    let mut request = Request::new(WriteRelationshipsRequest { updates: vec![update], ..Default::default() });
    request.metadata_mut().insert("quorate-await", "enforced".parse().expect("plain text"));
    request.set_timeout(limit);
    let answer = client.permissions.clone().write_relationships(request).await;
    let metadata = answer.as_ref().map_or_else(Status::metadata, Response::metadata).clone();
    assert_eq!(said(&metadata, "quorate-enforced"), Some(if answer.is_ok() { "true" } else { "false" }), "{answer:?}");
    metadata
}

fn said<'a>(metadata: &'a MetadataMap, name: &str) -> Option<&'a str> {
    metadata.get(name).map(|value| value.to_str().expect("plain text"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_refuses_a_point_that_ignores_suspensions() {
    let cluster = Cluster::form(1).await;
    let client = cluster.client(0);
    let question = PointQuestion { resource_type: "document".to_owned(), permission: "view".to_owned() };
    let scope = FollowScope { questions: vec![question], ..FollowScope::default() };
    let requests = tokio_stream::once(FollowRequest { message: Some(Word::Scope(scope)) });
    let refusal = client.edges.clone().follow(requests).await.expect_err("it would allow suspended subjects");
    assert_eq!(refusal.code(), tonic::Code::PermissionDenied);
    assert!(refusal.message().contains("upgrade it to 1.7.0"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_awaited_write_waits_for_live_enforcement_points_and_fences_silent_ones() {
    let mut cluster = Cluster::form(3).await;
    let leader = cluster.leader().await;
    let others = cluster.others(&[leader]);
    let near = cluster.client(others[0]);
    let far = cluster.client(others[1]);
    near.write([touch(TUPLE), touch("group:eng#member@user:ada")]).await.expect("valid");
    let point = Point::start(&near, 7, "document#view").await;
    assert_eq!(point.0.lock().relationships, 2, "groups are needed for an answer about documents");

    // Written at another node than the point speaks to.
    let before = point.index();
    let written = write(&far, delete(TUPLE), SETTLE_LIMIT).await;
    assert_eq!((said(&written, "quorate-enforced"), said(&written, "quorate-missing-points")), (Some("true"), None));
    assert!(point.index() > before, "the point knew of it before the answer came");
    let status = run_at(&cluster, others[1], &["edge", "status", "--json"]).await.json();
    assert_eq!((&status["name"], &status["state"]), (&"gateway".into(), &"enforcing".into()), "{status}");

    // A silent point delays a write, but not for ever. The write itself stays valid.
    point.speak(false);
    let written = write(&far, touch(TUPLE), Duration::from_millis(800)).await;
    assert_eq!(said(&written, "quorate-enforced"), Some("false"));
    assert_eq!(said(&written, "quorate-missing-points"), Some("1: gateway"));
    let zookie = said(&written, "quorate-zookie").expect("the write took effect");
    let waited = run_at(&cluster, leader, &["edge", "wait", zookie]).await;
    assert_eq!(waited.code, Some(0), "{waited:?}");
    let status = run_at(&cluster, leader, &["edge", "status", "--json"]).await.json();
    assert_eq!(status["state"], "fenced", "{status}");

    // The point is notified of that, registers again, and outlives the leader.
    let (granted, registered) = {
        let state = point.0.lock();
        (state.granted, state.registered_at)
    };
    point.speak(true);
    point.until("it has a lease again", |state| state.granted > granted && state.registered_at > registered).await;
    assert_eq!(point.0.lock().fenced, 1);
    cluster.nodes[leader].kill();
    let written = within("a write after the leader's death", SETTLE_LIMIT, async {
        cluster.leader_among(&others).await;
        write(&far, delete(TUPLE), SETTLE_LIMIT).await
    });
    assert_eq!(said(&written.await, "quorate-enforced"), Some("true"));
}

/// A point that still uses an old state, while it renews its lease, delays only changes to what it holds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_awaited_write_waits_only_for_the_enforcement_points_that_it_affects() {
    const MEMBER: &str = "group:eng#member@user:ada";
    let flags = ["--metrics-listen", "127.0.0.1:0"].map(str::to_owned).to_vec();
    let cluster = Cluster::form_with(3, Settings { flags, ..Settings::default() }).await;
    let leader = cluster.leader().await;
    let others = cluster.others(&[leader]);
    let near = cluster.client(others[0]);
    let far = cluster.client(others[1]);
    let point = Point::start(&near, 7, "group#member").await;
    point.0.lock().holds_on = true;
    let written = write(&far, touch(TUPLE), SETTLE_LIMIT).await;
    assert_eq!(said(&written, "quorate-enforced"), Some("true"));
    // Nor does a schema concern it that only has one more type.
    let schema = format!("{SCHEMA}definition robot {{}}\n");
    let mut request = Request::new(WriteSchemaRequest { schema });
    request.metadata_mut().insert("quorate-await", "enforced".parse().expect("plain text"));
    let written = near.schemas.clone().write_schema(request).await.expect("valid");
    assert_eq!(said(written.metadata(), "quorate-enforced"), Some("true"));
    let written = write(&far, touch(MEMBER), Duration::from_secs(2)).await;
    assert_eq!(said(&written, "quorate-missing-points"), Some("1: gateway"));
    point.0.lock().holds_on = false;
    let written = write(&far, delete(MEMBER), SETTLE_LIMIT).await;
    assert_eq!(said(&written, "quorate-enforced"), Some("true"));
    point.0.lock().is_gone = true;

    // Nobody waits for a point that has just gone, or it would be fenced. On a busy machine its lease may end before.
    for instance in 8..18 {
        let point = Point::start(&near, instance, "group#member").await;
        point.0.lock().is_gone = true;
        eventually("its connection ends", SETTLE_LIMIT, async || {
            let connected = metric(&cluster.nodes[others[0]], "quorate_points").await;
            if connected == 0.0 { Ok(()) } else { Err(format!("{connected} are connected")) }
        })
        .await;
        let written = write(&far, touch(TUPLE), SETTLE_LIMIT).await;
        assert_eq!(said(&written, "quorate-enforced"), Some("true"));
        let points = near.edges.clone().list_points(ListPointsRequest {}).await.expect("a list").into_inner().points;
        if points.iter().any(|point| point.instance == instance && !point.fenced) {
            return;
        }
    }
    panic!("every point that had gone was fenced by a write that did not concern it");
}
