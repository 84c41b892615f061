//! Test helpers for edges: builders of replication messages, and a simulated node.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_convert::{from_tuple, to_check_item, to_status};
use quorate_core::engine::CheckItem;
use quorate_core::model::{
    CaveatUse, Error, Language, ObjectRef, Qualifiers, RelationName, SubjectRef, TimestampMs, Tuple, TupleKey,
};
use quorate_wire::authzed::v1::RelationshipUpdate;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::quorate::v1::edge_service_server::{EdgeService, EdgeServiceServer};
use quorate_wire::quorate::v1::follow_request::Message as Asked;
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::*;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Endpoint, Server};
use tonic::{Request, Response, Status, Streaming};

use crate::cluster_client::ClusterEndpoints;
use crate::state_builder::{StateBuilder, StateBuilderError};

pub(crate) const LINEAGE: u64 = 7;
pub(crate) const SCHEMA: &str = "use expiration
    caveat at_work(here bool) { here }
    definition user {}
    definition team { relation member: user | team#member }
    definition document {
        relation viewer: user | team#member | user with at_work | user with expiration
        relation banned: user
        permission view = viewer - banned
    }";

/// `document:a#viewer@user:tom`, then optionally `with CAVEAT` and `until MILLISECONDS`.
pub(crate) fn tuple(text: &str) -> Tuple {
    let (text, until) = text.split_once(" until ").unwrap_or((text, ""));
    let (text, caveat) = text.split_once(" with ").unwrap_or((text, ""));
    let (left, right) = text.split_once('@').expect("a relationship");
    let (resource, relation) = left.split_once('#').expect("a relation");
    let (subject, subject_relation) = right.split_once('#').unwrap_or((right, ""));
    let split = |text: &str| text.split_once(':').map(|(a, b)| (a.to_owned(), b.to_owned())).expect("an object");
    let (resource_type, resource_id) = split(resource);
    let (subject_type, subject_id) = split(subject);
    let key = TupleKey {
        resource: ObjectRef::new(&resource_type, &resource_id).expect("valid"),
        relation: RelationName::new(relation).expect("valid"),
        subject: SubjectRef::new(&subject_type, &subject_id, subject_relation).expect("valid"),
    };
    let caveat = (!caveat.is_empty()).then(|| CaveatUse { name: caveat.to_owned(), context_json: String::new() });
    Tuple { key, qualifiers: Qualifiers { caveat, expires_at: until.parse().ok().map(TimestampMs) } }
}

/// The same as a check.
pub(crate) fn check_item(text: &str) -> CheckItem {
    let relationship = from_tuple(&tuple(text));
    let resource = relationship.resource;
    let subject = relationship.subject;
    to_check_item(Language::Spicedb, resource, &relationship.relation, subject, None).expect("valid")
}

pub(crate) fn following(continues: bool) -> Message {
    Message::Following(Following { lineage: LINEAGE, store: 1, continues })
}

/// `relations` as `type#relation`.
pub(crate) fn schema(index: u64, text: &str, relations: &[&str], reloads: bool) -> Message {
    let relation = |text: &&str| {
        let (resource_type, relation) = text.split_once('#').expect("a relation");
        FollowedRelation { resource_type: resource_type.to_owned(), relation: relation.to_owned() }
    };
    Message::Schema(FollowedSchema {
        index,
        written_at: 1,
        schema: text.to_owned(),
        language: "spicedb".to_owned(),
        reloads,
        relations: relations.iter().map(relation).collect(),
        ..FollowedSchema::default()
    })
}

/// A schema whose added relations follow.
pub(crate) fn addition(index: u64, text: &str, relations: &[&str]) -> Message {
    let Message::Schema(sent) = schema(index, text, relations, false) else { unreachable!("it is a schema") };
    Message::Schema(FollowedSchema { adds: true, ..sent })
}

pub(crate) const RELATIONS: [&str; 3] = ["document#viewer", "document#banned", "team#member"];

pub(crate) fn page(written_at: u64, tuples: &[&str]) -> Message {
    Message::Relationships(FollowedRelationships {
        relationships: tuples.iter().map(|text| from_tuple(&tuple(text))).collect(),
        written_at: vec![written_at; tuples.len()],
    })
}

pub(crate) fn loaded(index: u64) -> Message {
    Message::Loaded(Loaded { index, time_ms: 1000, history_hash: 0 })
}

/// Relationships, each after `+` or `-`.
pub(crate) fn changes(index: u64, updates: &[&str]) -> Message {
    let update = |text: &&str| {
        let (sign, text) = text.split_at(1);
        let operation = if sign == "+" { Operation::Touch } else { Operation::Delete };
        RelationshipUpdate { operation: operation.into(), relationship: Some(from_tuple(&tuple(text))) }
    };
    Message::Changes(FollowedChanges { index, updates: updates.iter().map(update).collect(), history_hash: 0 })
}

pub(crate) fn progress(index: u64) -> Message {
    Message::Progress(Progress { index, time_ms: 2000, history_hash: 0 })
}

/// Waits until something holds.
pub(crate) async fn until(mut holds: impl FnMut() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), wait).await.expect("it comes to hold");
}

/// Passes messages about the state to `builder`.
pub(crate) fn take(
    builder: &mut StateBuilder,
    messages: impl IntoIterator<Item = Message>,
) -> Result<(), StateBuilderError> {
    messages.into_iter().try_for_each(|message| match message {
        Message::Following(following) => builder.following(&following),
        Message::Schema(schema) => builder.schema(schema),
        Message::Relationships(page) => builder.relationships(page),
        Message::Loaded(loaded) => builder.loaded(&loaded),
        Message::Changes(changes) => builder.changes(changes),
        Message::Progress(progress) => builder.progress(&progress),
        Message::Modes(modes) => builder.modes(modes),
        Message::Floors(floors) => builder.floors(floors),
        Message::Suspensions(suspensions) => builder.suspensions(&suspensions),
        other => panic!("{other:?} is for the follower"),
    })
}

/// The node's side of one stream.
pub(crate) struct Stream {
    asked: Streaming<FollowRequest>,
    answers: mpsc::Sender<Result<FollowResponse, Status>>,
}

impl Stream {
    pub(crate) async fn say(&self, messages: impl IntoIterator<Item = Message>) {
        for message in messages {
            self.answers.send(Ok(FollowResponse { message: Some(message) })).await.expect("the edge listens");
        }
    }

    /// Sends a message to an edge that may have left.
    pub(crate) async fn say_if_heard(&self, message: Message) {
        let _ = self.answers.send(Ok(FollowResponse { message: Some(message) })).await;
    }

    /// The next message that `wanted` accepts; skips others.
    pub(crate) async fn hear<T>(&mut self, wanted: impl Fn(Asked) -> Option<T>) -> T {
        let heard = async {
            loop {
                let asked = self.asked.message().await.expect("no error").expect("the edge speaks");
                if let Some(found) = asked.message.and_then(&wanted) {
                    return found;
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(20), heard).await.expect("a message arrives")
    }

    /// Refuses the edge.
    pub(crate) async fn refuse(self, error: Error) {
        self.answers.send(Err(to_status(error))).await.expect("the edge listens");
    }

    /// Loads the documents of the tests, and registers the edge, which asks for its first lease.
    pub(crate) async fn begin(&mut self, index: u64, tuples: &[&str]) -> (FollowScope, RegisterPoint) {
        let scope = self.load(index, tuples).await;
        (scope, self.register(index).await)
    }

    /// Loads the documents of the tests.
    pub(crate) async fn load(&mut self, index: u64, tuples: &[&str]) -> FollowScope {
        let scope = self.hear(|asked| if let Asked::Scope(scope) = asked { Some(scope) } else { None }).await;
        let continues = scope.held.is_some();
        self.say([following(continues)]).await;
        self.say([schema(index, SCHEMA, &RELATIONS, !continues)]).await;
        if !continues {
            self.say([page(index, tuples)]).await;
        }
        self.say([loaded(index)]).await;
        scope
    }

    /// Registers the edge, with leases that no test outlives.
    pub(crate) async fn register(&mut self, index: u64) -> RegisterPoint {
        self.register_for(index, 60_000).await
    }

    pub(crate) async fn register_for(&mut self, index: u64, lease_ms: u32) -> RegisterPoint {
        let register = self.hear(|asked| if let Asked::Register(it) = asked { Some(it) } else { None }).await;
        let RegisterPoint { instance, max_staleness_ms, .. } = register;
        let registered = Registered { instance, registered_at: index, lease_ms, max_staleness_ms };
        self.say([Message::Registered(registered)]).await;
        register
    }

    /// Grants the next renewal, and reports any state as fresh.
    pub(crate) async fn grant(&mut self) {
        self.grant_fresh(1).await;
    }

    /// Grants the next renewal, and reports the state at `fresh_index` as fresh, under a ceiling that no test reaches.
    pub(crate) async fn grant_fresh(&mut self, fresh_index: u64) {
        self.grant_as(LeaseGranted { fresh_index, ceiling_ms: 3_600_000, ..LeaseGranted::default() }).await;
    }

    /// Grants the next renewal with this message.
    pub(crate) async fn grant_as(&mut self, granted: LeaseGranted) {
        let number = self.hear(|asked| if let Asked::Renew(renew) = asked { Some(renew.number) } else { None }).await;
        self.say([Message::Granted(LeaseGranted { number, ..granted })]).await;
    }
}

struct Scripted(mpsc::Sender<Stream>);

fn nobody_asks<T>() -> Result<T, Status> {
    Err(Status::unimplemented("no test asks for it"))
}

impl EdgeService for Scripted {
    type FollowStream = BoxStream<'static, Result<FollowResponse, Status>>;

    async fn follow(&self, request: Request<Streaming<FollowRequest>>) -> Result<Response<Self::FollowStream>, Status> {
        let (answers, given) = mpsc::channel(64);
        let stream = Stream { asked: request.into_inner(), answers };
        self.0.send(stream).await.map_err(|_| Status::unavailable("the test is over"))?;
        Ok(Response::new(ReceiverStream::new(given).boxed()))
    }

    async fn list_points(&self, _: Request<ListPointsRequest>) -> Result<Response<ListPointsResponse>, Status> {
        nobody_asks()
    }

    async fn remove_point(&self, _: Request<RemovePointRequest>) -> Result<Response<RemovePointResponse>, Status> {
        nobody_asks()
    }

    async fn set_point_mode(&self, _: Request<SetPointModeRequest>) -> Result<Response<SetPointModeResponse>, Status> {
        nobody_asks()
    }

    async fn wait_enforced(&self, _: Request<WaitEnforcedRequest>) -> Result<Response<WaitEnforcedResponse>, Status> {
        nobody_asks()
    }

    async fn digest_scope(&self, _: Request<DigestScopeRequest>) -> Result<Response<DigestScopeResponse>, Status> {
        nobody_asks()
    }
}

/// An address that accepts connections and never says anything, like a process that is stopped by a signal.
pub(crate) async fn frozen() -> (TcpListener, Endpoint) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it has one");
    (listener, Endpoint::from_shared(format!("http://{address}")).expect("valid"))
}

/// A simulated node. It ends with the test.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) endpoints: ClusterEndpoints,
    streams: Arc<Mutex<mpsc::Receiver<Stream>>>,
}

impl Node {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it has one");
        let (sender, streams) = mpsc::channel(4);
        let service = EdgeServiceServer::new(Scripted(sender));
        tokio::spawn(Server::builder().add_service(service).serve_with_incoming(TcpIncoming::from(listener)));
        let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("valid");
        let endpoints = ClusterEndpoints { nodes: vec![endpoint], authorization: None, store: None };
        Self { endpoints, streams: Arc::new(Mutex::new(streams)) }
    }

    /// The next stream that an edge opens.
    pub(crate) async fn stream(&self) -> Stream {
        let mut streams = self.streams.lock().await;
        let next = tokio::time::timeout(Duration::from_secs(20), streams.recv()).await;
        next.expect("the edge comes back").expect("the node runs")
    }
}
