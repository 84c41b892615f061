//! The harness's gRPC client for one node: sends requests, and converts the responses to the types of `history`.
//!
//! The details of an error tell a failure from an unknown outcome: an error that a node made carries a reason, and one
//! that a broken connection made does not. Without any connection nothing was sent, and nothing happened.

use std::time::Duration;

use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request as Rpc, Status};
use tonic_types::StatusExt as _;

use super::convert::{filter_of, object, update_from_wire, update_to_wire};
use super::wire::authzed::api::v1 as api;
use super::wire::authzed::api::v1::permissions_service_client::PermissionsServiceClient;
use super::wire::authzed::api::v1::schema_service_client::SchemaServiceClient;
use super::wire::authzed::api::v1::watch_service_client::WatchServiceClient;
use super::wire::quorate::v1::cluster_service_client::ClusterServiceClient;
use super::wire::quorate::v1::history_service_client::HistoryServiceClient;
use super::wire::quorate::v1::store_service_client::StoreServiceClient;
use super::wire::quorate::v1::suspension_service_client::SuspensionServiceClient;
use super::wire::quorate::v1::{
    CreateStoreRequest, InitRequest, JoinRequest, ResumeRequest, SnapshotRequest, SuspendRequest,
    UndoRelationshipsRequest,
};
use super::zookie::Zookie;
use crate::history::{Answer, Failure, LogEntry, Outcome, Relationship, Request, Update, Write};
use crate::oracle::Rules;

/// The bearer key of every cluster under test.
pub(super) const KEY: &str = "jepsen-key";
/// Deadline of a request, unless one of the next two applies.
const DEADLINE: Duration = Duration::from_millis(1200);
/// Deadline of a write that waits for edges: a silent edge delays it for the rest of its lease, and again after each
/// change of the leader.
const ENFORCING_DEADLINE: Duration = Duration::from_secs(10);
/// Deadline where speed does not matter. One listing may have all that an hour wrote, while the load goes on.
const LONG_DEADLINE: Duration = Duration::from_secs(90);
/// Deadlines grow by this many times the longest delay between nodes: a write is passed on to the leader and to a
/// majority, and each page of a listing may come from another node.
const WAYS: u32 = 10;
/// Time after the deadline at which a client gives up, whatever the node does.
const GRACE: Duration = Duration::from_millis(400);
const IDEMPOTENCY_KEY: &str = "quorate-idempotency-key";
const REPLAYED: &str = "quorate-replayed";
/// Header that makes a write wait until every edge decides by it.
const AWAIT: &str = "quorate-await";
const ENFORCED: &str = "quorate-enforced";
/// Reason of the error for a write that took effect, but that somebody may not decide by yet.
const NOT_ENFORCED: &str = "NOT_ENFORCED";
const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";
/// Metadata field with the name of a write.
const OP: &str = "op";
/// Metadata field with the name of the source whose rows made a change.
const SOURCE: &str = "source";
/// Header that names the store of a request.
const STORE: &str = "quorate-store";
/// Name of the store beside the default one.
const TENANT: &str = "tenant";

/// A client of one node. Connects at its first use, and again after the node was away.
#[derive(Debug, Clone)]
pub struct Client {
    pub(super) channel: Channel,
    pub(super) lineage: u64,
    /// Number of the store that it uses; 0 for the default one.
    store: u32,
    /// Time that a node has for one request.
    deadline: Duration,
    /// Whether writes wait until every edge decides by them.
    awaits: bool,
    /// Whether its linearizable reads name no consistency, and so rely on the default of the nodes.
    pub(super) relies_on_default: bool,
    /// How long it waits before the second page of a listing.
    pub(super) page_pause: Duration,
}

/// Why there is no answer.
pub(super) enum ClientError {
    /// An error that the node or the connection reported.
    Status(Status),
    /// An answer that a cluster must never give.
    Nonsense(String),
}

impl From<Status> for ClientError {
    fn from(status: Status) -> Self {
        Self::Status(status)
    }
}

/// An open watch.
pub struct WatchStream {
    stream: tonic::Streaming<api::WatchResponse>,
    state: Zookie,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchMessage {
    /// Something changed.
    Entry(LogEntry),
    /// All changes up to this index were reported.
    Through(u64),
    /// A message that no watch may send.
    Nonsense(String),
}

impl Client {
    pub(super) fn new(address: &str, lineage: u64) -> Self {
        let channel = Endpoint::from_shared(format!("http://{address}"))
            .expect("an address makes a URI")
            .connect_timeout(Duration::from_secs(1))
            .tcp_nodelay(true)
            .connect_lazy();
        Self {
            channel,
            lineage,
            store: 0,
            deadline: DEADLINE,
            awaits: false,
            relies_on_default: false,
            page_pause: Duration::ZERO,
        }
    }

    /// The same client, with a long deadline.
    pub fn patient(self) -> Self {
        Self { deadline: LONG_DEADLINE, ..self }
    }

    /// The same client, whose writes wait until every edge decides by them.
    pub fn enforcing(self) -> Self {
        Self { deadline: ENFORCING_DEADLINE, awaits: true, ..self }
    }

    /// The same client, whose linearizable reads name no consistency. Not for edges, which then answer from their replicas.
    pub fn relying_on_default(self) -> Self {
        Self { relies_on_default: true, ..self }
    }

    /// The same client, which waits so long before the second page of a listing.
    pub fn pausing(self, page_pause: Duration) -> Self {
        Self { page_pause, ..self }
    }

    /// The same client, for a cluster whose nodes are this far apart.
    pub(super) fn across(self, farthest: Duration) -> Self {
        Self { deadline: self.deadline + farthest * WAYS, ..self }
    }

    /// The same client, for the store beside the default one, which has this number.
    pub(super) fn of_tenant(self, store: u32) -> Self {
        Self { store, ..self }
    }

    /// A request with its deadline.
    pub(super) fn timed<T>(&self, message: T) -> Rpc<T> {
        let mut rpc = self.about(message);
        rpc.set_timeout(self.deadline);
        rpc
    }

    /// The same for a change, which waits for the edges if this client's do.
    fn awaited<T>(&self, message: T) -> Rpc<T> {
        let mut rpc = self.timed(message);
        if self.awaits {
            rpc.metadata_mut().insert(AWAIT, ascii("required"));
        }
        rpc
    }

    /// A request about this client's store.
    fn about<T>(&self, message: T) -> Rpc<T> {
        let mut rpc = Self::rpc(message);
        if self.store != 0 {
            rpc.metadata_mut().insert(STORE, ascii(TENANT));
        }
        rpc
    }

    /// Creates the store beside the default one. Returns its number.
    pub(super) async fn create_tenant(&self) -> Result<u32, Status> {
        let message = CreateStoreRequest { name: TENANT.to_owned(), ..CreateStoreRequest::default() };
        let created = StoreServiceClient::new(self.channel.clone()).create_store(Self::rpc(message)).await?;
        let zookie = Zookie::decode(&created.get_ref().zookie).filter(|zookie| zookie.store != 0);
        Ok(zookie.ok_or_else(|| Status::data_loss("a store without a number"))?.store)
    }

    pub(super) fn rpc<T>(message: T) -> Rpc<T> {
        let mut rpc = Rpc::new(message);
        rpc.metadata_mut().insert("authorization", format!("Bearer {KEY}").parse().expect("the key is plain text"));
        rpc
    }

    /// Sends a request and returns its outcome. Asks `nodes` for the pages after the first.
    pub async fn perform(&self, request: &Request, nodes: &[Self]) -> Outcome {
        let answered = async {
            match request {
                Request::Write(Write { undoes: Some(index), .. }) => self.undo(*index).await,
                Request::Write(write) => self.write(write).await,
                Request::Schema { version, .. } => self.write_schema(*version).await,
                Request::Floors { floors, replaces } => self.set_floors(floors, replaces.as_ref()).await,
                Request::Suspension { user, suspends } => self.suspend(user, *suspends).await,
                Request::Version { change, .. } => self.change_version(change).await,
                Request::Check { mode, queries } => self.check(*mode, queries, None).await,
                Request::Pinned { mode, version, queries } => self.check(*mode, queries, Some(version)).await,
                Request::ContentCheck { query } => self.content_check(query).await,
                Request::List { mode, kind, id, page } => self.list(*mode, kind, id.as_deref(), *page, nodes).await,
                Request::Resources { mode, kind, permission, user, page } => {
                    self.resources(*mode, kind, permission, user, *page, nodes).await
                }
                Request::Subjects { mode, kind, id, permission } => self.subjects(*mode, kind, id, permission).await,
                Request::Expand { mode, kind, id, permission } => self.expand(*mode, kind, id, permission).await,
            }
        };
        let result = tokio::time::timeout(self.deadline + self.page_pause + GRACE, answered).await;
        let changes = request.mode().is_none();
        let unclear = |reason: &str, message: String| {
            let failure = Failure { reason: reason.to_owned(), message };
            if changes { Outcome::Info(failure) } else { Outcome::Fail(failure) }
        };
        match result {
            Ok(Ok(answer)) => Outcome::Ok(answer),
            Ok(Err(ClientError::Status(status))) => match self.index_of_unenforced(&status) {
                Some(index) => Outcome::Ok(Answer::Written { index, replayed: false, enforced: Some(false) }),
                None => outcome_of(&status, changes),
            },
            Ok(Err(ClientError::Nonsense(what))) => unclear(Failure::NONSENSE, what),
            Err(_) => unclear("gave-up", String::new()),
        }
    }

    /// The index of the write, if the error says that it took effect and only the wait for its enforcement has failed.
    fn index_of_unenforced(&self, status: &Status) -> Option<u64> {
        let info = status.get_details_error_info().filter(|info| info.reason == NOT_ENFORCED)?;
        self.index(Some(&api::ZedToken { token: info.metadata.get("zookie")?.clone() })).ok()
    }

    async fn write(&self, write: &Write) -> Result<Answer, ClientError> {
        let field = prost_types::Value { kind: Some(prost_types::value::Kind::StringValue(write.op.clone())) };
        let metadata = prost_types::Struct { fields: [(OP.to_owned(), field)].into() };
        let must_match = |relationship: &Relationship| api::Precondition {
            operation: api::precondition::Operation::MustMatch.into(),
            filter: Some(filter_of(relationship)),
        };
        let message = api::WriteRelationshipsRequest {
            updates: write.updates.iter().map(update_to_wire).collect(),
            optional_preconditions: write.only_if.iter().map(must_match).collect(),
            optional_transaction_metadata: Some(metadata),
        };
        let mut rpc = self.awaited(message);
        if let Some(key) = &write.idempotency_key {
            rpc.metadata_mut().insert(IDEMPOTENCY_KEY, ascii(key));
        }
        let response = PermissionsServiceClient::new(self.channel.clone()).write_relationships(rpc).await?;
        let says = |name: &str| response.metadata().get(name).map(|value| value == "true");
        let replayed = says(REPLAYED).unwrap_or_default();
        let enforced = says(ENFORCED);
        Ok(Answer::Written { index: self.index(response.get_ref().written_at.as_ref())?, replayed, enforced })
    }

    async fn undo(&self, index: u64) -> Result<Answer, ClientError> {
        let message = UndoRelationshipsRequest { zookie: self.zookie(index).encode(), ..Default::default() };
        let mut history = HistoryServiceClient::new(self.channel.clone());
        let undone = history.undo_relationships(self.timed(message)).await?.into_inner();
        if !undone.cursor.is_empty() {
            return Err(ClientError::Nonsense("the undo of a small write has several parts".to_owned()));
        }
        Ok(Answer::written(self.index(Some(&api::ZedToken { token: undone.zookie }))?))
    }

    async fn suspend(&self, user: &str, suspends: bool) -> Result<Answer, ClientError> {
        let mut service = SuspensionServiceClient::new(self.channel.clone());
        let subjects = vec![object("user", user)];
        let response = if suspends {
            let message = SuspendRequest { subjects, reason: "a test".to_owned(), ..Default::default() };
            service.suspend(self.awaited(message)).await?.map(|answer| answer.zookie)
        } else {
            let message = ResumeRequest { subjects, ..Default::default() };
            service.resume(self.awaited(message)).await?.map(|answer| answer.zookie)
        };
        let enforced = response.metadata().get(ENFORCED).map(|value| value == "true");
        let index = self.index(Some(&api::ZedToken { token: response.into_inner() }))?;
        Ok(Answer::Written { index, replayed: false, enforced })
    }

    async fn write_schema(&self, version: usize) -> Result<Answer, ClientError> {
        let rpc = self.timed(api::WriteSchemaRequest { schema: Rules::version(version).text() });
        let response = SchemaServiceClient::new(self.channel.clone()).write_schema(rpc).await?;
        Ok(Answer::written(self.index(response.get_ref().written_at.as_ref())?))
    }

    pub(super) fn index(&self, token: Option<&api::ZedToken>) -> Result<u64, ClientError> {
        index_of(self.zookie(0), token).map_err(ClientError::Nonsense)
    }

    /// The zookie of a state.
    pub(super) fn zookie(&self, index: u64) -> Zookie {
        Zookie { lineage: self.lineage, index, store: self.store }
    }

    /// Begins to watch after an index.
    pub async fn watch(&self, after: u64) -> Result<WatchStream, Status> {
        let token = api::ZedToken { token: self.zookie(after).encode() };
        let message = api::WatchRequest {
            optional_start_cursor: Some(token),
            optional_update_kinds: vec![
                api::WatchKind::IncludeRelationshipUpdates.into(),
                api::WatchKind::IncludeSchemaUpdates.into(),
                api::WatchKind::IncludeCheckpoints.into(),
            ],
            ..Default::default()
        };
        let started = WatchServiceClient::new(self.channel.clone()).watch(self.about(message)).await?;
        Ok(WatchStream { stream: started.into_inner(), state: self.zookie(after) })
    }

    pub(super) async fn init(&self) -> Result<(), Status> {
        ClusterServiceClient::new(self.channel.clone()).init(Self::rpc(InitRequest {})).await.map(drop)
    }

    /// Joins a cluster, and waits until that is done.
    pub(super) async fn join(&self, peers: Vec<String>, learner: bool) -> Result<(), Status> {
        let mut admin = ClusterServiceClient::new(self.channel.clone());
        let mut stream = admin.join(Self::rpc(JoinRequest { peers, learner })).await?.into_inner();
        while stream.message().await?.is_some() {}
        Ok(())
    }

    /// Makes the node write a snapshot and purge its log.
    pub async fn snapshot(&self) -> Result<(), Status> {
        ClusterServiceClient::new(self.channel.clone()).snapshot(Self::rpc(SnapshotRequest {})).await.map(drop)
    }
}

impl WatchStream {
    /// The next message; `None` at the end of the stream.
    pub async fn next(&mut self) -> Result<Option<WatchMessage>, Status> {
        let Some(message) = self.stream.message().await? else { return Ok(None) };
        let index = match index_of(self.state, message.changes_through.as_ref()) {
            Ok(index) => index,
            Err(what) => return Ok(Some(WatchMessage::Nonsense(what))),
        };
        if message.is_checkpoint {
            return Ok(Some(WatchMessage::Through(index)));
        }
        let metadata = message.optional_transaction_metadata.unwrap_or_default();
        let text = |name: &str| match metadata.fields.get(name)?.kind.clone()? {
            prost_types::value::Kind::StringValue(text) => Some(text),
            _ => None,
        };
        let op = text(OP).or_else(|| Some(LogEntry::name_of_source(&text(SOURCE)?)));
        let updates: Option<Vec<Update>> = message.updates.iter().map(update_from_wire).collect();
        let Some(updates) = updates else {
            return Ok(Some(WatchMessage::Nonsense(format!("a change at {index} that nobody can read"))));
        };
        let op = op.or_else(|| name_of_undo(&updates));
        Ok(Some(WatchMessage::Entry(LogEntry { index, op, updates, schema: message.schema_updated })))
    }
}

/// The name of the undo that made the changes of a nameless entry, if they are of the type that is taken back.
fn name_of_undo(updates: &[Update]) -> Option<String> {
    let (Update::Touch(first) | Update::Delete(first)) = updates.first()?;
    (first.kind == Write::UNDONE_KIND).then(|| Write::name_of_undo(&first.id))
}

pub(super) fn ascii(text: &str) -> MetadataValue<Ascii> {
    text.parse().expect("names in this program are plain text")
}

/// The index that a token names. The token must be of the same store and cluster as `like`.
fn index_of(like: Zookie, token: Option<&api::ZedToken>) -> Result<u64, String> {
    let token = token.ok_or("an answer without a zookie")?;
    let zookie = Zookie::decode(&token.token).filter(|zookie| Zookie { index: like.index, ..*zookie } == like);
    zookie.map(|zookie| zookie.index).ok_or_else(|| format!("an odd zookie: {}", token.token))
}

fn reason_of(status: &Status) -> Option<String> {
    let info = status.get_details_error_info()?;
    Some(info.reason.strip_prefix("ERROR_REASON_").map_or(info.reason.clone(), str::to_owned))
}

/// An error in the terms of a history: the node's reason, or else the status code.
pub fn failure_of(status: &Status) -> Failure {
    let reason = reason_of(status).unwrap_or_else(|| format!("{:?}", status.code()));
    Failure { reason, message: status.message().chars().take(200).collect() }
}

fn outcome_of(status: &Status, changes: bool) -> Outcome {
    let reason = reason_of(status);
    let definite = reason.as_deref().is_some_and(|reason| reason != OUTCOME_UNKNOWN) || was_never_sent(status);
    let failure = failure_of(status);
    if definite || !changes { Outcome::Fail(failure) } else { Outcome::Info(failure) }
}

/// Whether the request was never sent, for lack of a connection.
fn was_never_sent(status: &Status) -> bool {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = std::error::Error::source(status);
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}
