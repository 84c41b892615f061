//! Connects to a cluster as a client: the flags that all such commands share, and the endpoints, which are tried in
//! order for as long as a call certainly had no effect.
//!
//! A frozen machine still accepts connections, and what is sent there stays without an answer. So nothing is sent to a
//! node that has not answered a question about its health.

use std::future::Future;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::{HeaderMap, HeaderValue};
use parking_lot::Mutex;
use quorate_audit::ACTOR;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use super::call_error::{CallError, Effect, came_too_late};
use super::failure::Failure;
use super::idempotency_key::WriteKey;
use super::output::note;
use super::past::PastQuestion;
use super::tls::{HTTP, HTTPS, TlsArgs};
use crate::model::{SchemaVersionId, StoreRef, limits};
use crate::wire::authzed::v1::experimental_service_client::ExperimentalServiceClient;
use crate::wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use crate::wire::authzed::v1::schema_service_client::SchemaServiceClient;
use crate::wire::authzed::v1::watch_service_client::WatchServiceClient;
use crate::wire::openfga::v1::open_fga_service_client::OpenFgaServiceClient;
use crate::wire::quorate::v1::backup_service_client::BackupServiceClient;
use crate::wire::quorate::v1::cluster_service_client::ClusterServiceClient;
use crate::wire::quorate::v1::connector_service_client::ConnectorServiceClient;
use crate::wire::quorate::v1::consistency_service_client::ConsistencyServiceClient;
use crate::wire::quorate::v1::edge_service_client::EdgeServiceClient;
use crate::wire::quorate::v1::history_service_client::HistoryServiceClient;
use crate::wire::quorate::v1::key_service_client::KeyServiceClient;
use crate::wire::quorate::v1::schema_plan_service_client::SchemaPlanServiceClient;
use crate::wire::quorate::v1::schema_shadow_service_client::SchemaShadowServiceClient;
use crate::wire::quorate::v1::schema_version_service_client::SchemaVersionServiceClient;
use crate::wire::quorate::v1::store_service_client::StoreServiceClient;
use crate::wire::quorate::v1::suspension_service_client::SuspensionServiceClient;

/// For commands that set no time limit of their own.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest message of a backup: the list of its files.
const BACKUP_BYTES: usize = 256 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node may take to answer about its health before the next endpoint is tried.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(1);
/// When nothing has arrived on a stream for so long, its connection is tested with a ping.
const PING_AFTER: Duration = Duration::from_secs(2);
/// The connection ends when a ping has no reply for so long.
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause before the nodes are asked again about a write with an idempotency key whose outcome is unknown.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// The longest time that a node allows for a stream.
const LONGEST_STREAM: Duration = Duration::from_secs(30 * 24 * 3600);
/// A watch sends a whole transaction in one message, and only SpiceDB's own settings limit its size.
const WATCH_MESSAGE_BYTES: usize = 256 << 20;

/// Where the cluster is, and how to talk to it.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct ConnectionArgs {
    /// Node to connect to: https://HOST:PORT with TLS, http://HOST:PORT for another machine without TLS; separate several
    /// with commas, and the first available one is used
    #[arg(
        long,
        global = true,
        env = "QUORATE_ENDPOINT",
        value_name = "HOST:PORT",
        default_value = "127.0.0.1:50051",
        value_delimiter = ',',
        value_parser = parse_endpoint,
        help_heading = "Connection"
    )]
    endpoint: Vec<String>,
    /// Bearer key of the cluster
    #[arg(
        long,
        global = true,
        env = "QUORATE_KEY",
        hide_env_values = true,
        value_name = "KEY",
        help_heading = "Connection"
    )]
    key: Option<String>,
    /// Store to use, by name or id [default: the store that the key is bound to, else `default`]
    #[arg(long, global = true, env = "QUORATE_STORE", value_name = "STORE", help_heading = "Connection")]
    store: Option<StoreRef>,
    /// Person or program on whose behalf you act, for the audit log
    #[arg(long, global = true, env = "QUORATE_ACTOR", value_name = "NAME", value_parser = parse_actor, help_heading = "Connection")]
    actor: Option<HeaderValue>,
    /// The released version of the schema that all calls name.
    #[arg(skip)]
    schema_version: Option<SchemaVersionId>,
    /// The metadata of the last answer to a write, if writes wait for the enforcement points.
    #[arg(skip)]
    awaited: Option<AnswerMetadata>,
    /// What all calls say about the past.
    #[arg(skip)]
    past: Option<Arc<PastQuestion>>,
    /// Further metadata of all calls.
    #[arg(skip)]
    more: MoreMetadata,
    #[command(flatten)]
    trust: TlsArgs,
    /// Time limit of a call: 500ms, 10s, 2m [default: 10s; more for long operations]
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_duration, help_heading = "Connection")]
    timeout: Option<Duration>,
    /// Print JSON: one document, or one per line for lists
    #[arg(long, global = true)]
    pub(super) json: bool,
}

impl ConnectionArgs {
    /// Returns the same flags with a released schema version, which all calls then name.
    pub(super) fn under(self, schema_version: Option<SchemaVersionId>) -> Self {
        Self { schema_version, ..self }
    }

    /// Returns the same flags for this store.
    pub(super) fn in_store(self, store: StoreRef) -> Self {
        Self { store: Some(store), ..self }
    }

    /// Returns the same flags, with calls that are about the past.
    pub(super) fn about_past(self, past: Arc<PastQuestion>) -> Self {
        Self { past: Some(past), ..self }
    }

    /// What all calls say about the past.
    pub(super) fn past(&self) -> Option<&PastQuestion> {
        self.past.as_deref()
    }

    /// Returns the same flags, with calls that have this metadata. `value` must be printable ASCII.
    pub(super) fn saying(&self, name: &'static str, value: &str) -> Self {
        let mut flags = self.clone();
        flags.more.push((name, value.parse().expect("it is printable ASCII")));
        flags
    }

    /// Returns the same flags for a server of this process.
    pub(super) fn redirected(&self, endpoint: String, key: String) -> Self {
        Self { endpoint: vec![endpoint], key: Some(key), trust: TlsArgs::default(), ..self.clone() }
    }

    /// The time limit of the whole command.
    pub(super) fn timeout_or(&self, default: Duration) -> Duration {
        self.timeout.unwrap_or(default)
    }

    /// Creates a connection to the cluster, without connecting yet. `default_timeout` applies if the user set no time
    /// limit.
    pub(super) fn open(&self, default_timeout: Duration) -> Result<Connection, Failure> {
        self.connect(&self.endpoint, self.timeout.unwrap_or(default_timeout))
    }

    /// Creates a connection for streams, which last for as long as they are read and the node reacts.
    pub(super) fn open_streams(&self) -> Result<Connection, Failure> {
        let key = self.key.as_deref();
        let node = |endpoint: &String| {
            let way = way(&self.trust, endpoint, key)?.http2_keep_alive_interval(PING_AFTER);
            Ok((endpoint.clone(), way.keep_alive_timeout(PING_TIMEOUT)))
        };
        let nodes = self.endpoint.iter().map(node).collect::<Result<_, Failure>>()?;
        Ok(Connection { has_streams: true, ..self.name_store(Connection::over(nodes, key, LONGEST_STREAM)?) })
    }

    /// Creates a separate connection for each endpoint.
    pub(super) fn open_each(&self, timeout: Duration) -> Result<Vec<Connection>, Failure> {
        self.endpoint.iter().map(|endpoint| self.connect(std::slice::from_ref(endpoint), timeout)).collect()
    }

    /// Creates a connection to another node, with the same flags.
    pub(super) fn open_at(&self, endpoint: &str, timeout: Duration) -> Result<Connection, Failure> {
        // Members list their addresses without a scheme, and all use the same one.
        let scheme =
            [HTTPS, HTTP].into_iter().find(|scheme| self.endpoint.iter().any(|given| given.starts_with(scheme)));
        let endpoint = format!("{}{endpoint}", scheme.filter(|_| !endpoint.contains("://")).unwrap_or_default());
        self.connect(&[endpoint], timeout)
    }

    fn connect(&self, endpoints: &[String], timeout: Duration) -> Result<Connection, Failure> {
        Ok(self.name_store(Connection::new(endpoints, &self.trust, self.key.as_deref(), timeout)?))
    }

    /// Returns the connection with the actor, the store, the schema version, the past and the wait that these flags name.
    fn name_store(&self, mut connection: Connection) -> Connection {
        for node in &mut connection.nodes {
            (node.client.stamp.past, node.client.stamp.more) = (self.past.clone(), self.more.clone());
            node.client.stamp.actor.clone_from(&self.actor);
        }
        let version = self.schema_version.map(|id| id.to_string().parse().expect("a version is plain text"));
        Connection { awaited: self.awaited.clone(), ..connection.about(self.store_metadata(), version) }
    }

    /// Returns the same flags, with writes that wait until every enforcement point applies them, as far as the server
    /// supports it.
    pub(super) fn awaiting(&self) -> Self {
        Self { awaited: Some(AnswerMetadata::default()), ..self.clone() }
    }

    /// The metadata of the last answer to a write that waits for enforcement points.
    pub(super) fn said(&self) -> Option<MetadataMap> {
        self.awaited.as_ref()?.lock().clone()
    }

    /// The store that the user named.
    pub(super) fn store(&self) -> Option<&StoreRef> {
        self.store.as_ref()
    }

    /// The store that the user named, as request metadata.
    pub(super) fn store_metadata(&self) -> Option<MetadataValue<Ascii>> {
        self.store.as_ref().map(|store| store.to_string().parse().expect("names and ids of stores are plain text"))
    }

    /// Notes that `what` covers all stores, if the user named one.
    pub(super) fn note_all_stores(&self, what: &str) {
        if let Some(store) = &self.store {
            note(format_args!("note: {what} covers all stores of the cluster, not only {store}"));
        }
    }

    /// Whether there is a key to send.
    pub(super) fn has_key(&self) -> bool {
        self.key.is_some()
    }

    /// The endpoints and the authorization of requests, for callers that make their own connections.
    pub(super) fn ways(&self) -> Result<(Vec<Endpoint>, Option<MetadataValue<Ascii>>), Failure> {
        let key = self.key.as_deref();
        let way = |endpoint: &String| way(&self.trust, endpoint, key);
        Ok((self.endpoint.iter().map(way).collect::<Result<_, _>>()?, key.map(authorization).transpose()?))
    }

    /// Fails unless exactly one endpoint is named, for commands that act on one node.
    pub(super) fn require_one_endpoint(&self) -> Result<(), Failure> {
        if self.endpoint.len() == 1 {
            return Ok(());
        }
        Err(Failure::usage("this command acts on one node; name it with --endpoint"))
    }
}

/// Names and values of metadata.
type MoreMetadata = Vec<(&'static str, MetadataValue<Ascii>)>;

/// The metadata of an answer, shared with the code that reads it later.
type AnswerMetadata = Arc<Mutex<Option<MetadataMap>>>;

/// The endpoints of one cluster. Cheap to share: connections are made once and kept.
pub(super) struct Connection {
    nodes: Vec<Node>,
    /// The node that answered last, which is asked first next time.
    preferred: AtomicUsize,
    /// The time limit of a call.
    timeout: Duration,
    /// Whether calls begin streams. A stream breaks long after its call was answered, so that answer says nothing about
    /// the node when the next one begins.
    has_streams: bool,
    /// See [`ConnectionArgs::awaiting`].
    awaited: Option<AnswerMetadata>,
}

/// An endpoint.
struct Node {
    endpoint: String,
    client: NodeClient,
    /// A connection of its own for questions about its health: on the other one, they would wait behind the data of a call.
    probe: Channel,
    /// Whether it has answered, and nothing that was sent since stayed without an answer.
    answers: AtomicBool,
}

/// Why nothing is sent to a node.
enum Absence {
    /// There is no connection.
    Unreachable(CallError),
    /// It accepts connections, and answers nothing.
    Silent,
}

impl Node {
    /// Makes sure that the node answers: before the first call, and after one without an answer, it is asked for its
    /// health.
    async fn meet(&self, effect: Effect, limit: Duration) -> Result<(), Absence> {
        if self.answers.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut health = HealthClient::new(self.client.channel.clone());
        let asked = tokio::time::timeout(limit, health.check(HealthCheckRequest::default())).await;
        if let Err(status) = asked.map_err(|_| Absence::Silent)? {
            let error = CallError::new(effect, &self.endpoint, status);
            if error.is_unsent() && !error.came_too_late() {
                return Err(Absence::Unreachable(error));
            }
            // Any other error is an answer, too: the call itself will meet it, and say what it means.
        }
        self.answers.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Returns once the node does not even answer about its health any more.
    async fn silence(&self) {
        loop {
            tokio::time::sleep(HEALTH_TIMEOUT).await;
            let mut health = HealthClient::new(self.probe.clone());
            if tokio::time::timeout(2 * HEALTH_TIMEOUT, health.check(HealthCheckRequest::default())).await.is_err() {
                return;
            }
        }
    }
}

/// What the nodes said that have not served a call.
#[derive(Default)]
struct Refusals {
    /// The endpoints that certainly received nothing.
    unsent: Vec<(String, CallError)>,
    /// The last answer with an error.
    answered: Option<CallError>,
    /// The first error that leaves open whether the call took effect.
    unknown: Option<CallError>,
}

/// One node: clients for its services, with the key and the deadline in every request.
#[derive(Clone)]
pub(super) struct NodeClient {
    channel: Channel,
    stamp: RequestHeaders,
}

type ChannelWithHeaders = InterceptedService<Channel, RequestHeaders>;
pub(super) type OpenfgaClient = OpenFgaServiceClient<ChannelWithHeaders>;

impl NodeClient {
    pub(super) fn permissions(self) -> PermissionsServiceClient<ChannelWithHeaders> {
        PermissionsServiceClient::with_interceptor(self.channel, self.stamp)
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(super) fn schema(self) -> SchemaServiceClient<ChannelWithHeaders> {
        SchemaServiceClient::with_interceptor(self.channel, self.stamp).max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    /// A client for earlier names of calls, for servers that know only those.
    pub(super) fn experimental(self) -> ExperimentalServiceClient<ChannelWithHeaders> {
        ExperimentalServiceClient::with_interceptor(self.channel, self.stamp)
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(super) fn watches(self) -> WatchServiceClient<ChannelWithHeaders> {
        WatchServiceClient::with_interceptor(self.channel, self.stamp).max_decoding_message_size(WATCH_MESSAGE_BYTES)
    }

    pub(super) fn openfga(self) -> OpenfgaClient {
        OpenFgaServiceClient::with_interceptor(self.channel, self.stamp)
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(super) fn schema_plans(self) -> SchemaPlanServiceClient<ChannelWithHeaders> {
        SchemaPlanServiceClient::with_interceptor(self.channel, self.stamp)
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(super) fn keys(self) -> KeyServiceClient<ChannelWithHeaders> {
        KeyServiceClient::with_interceptor(self.channel, self.stamp)
    }

    pub(super) fn stores(self) -> StoreServiceClient<ChannelWithHeaders> {
        StoreServiceClient::with_interceptor(self.channel, self.stamp)
    }

    pub(super) fn schema_versions(self) -> SchemaVersionServiceClient<ChannelWithHeaders> {
        SchemaVersionServiceClient::with_interceptor(self.channel, self.stamp)
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(super) fn schema_shadows(self) -> SchemaShadowServiceClient<ChannelWithHeaders> {
        SchemaShadowServiceClient::with_interceptor(self.channel, self.stamp)
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(super) fn consistency(self) -> ConsistencyServiceClient<ChannelWithHeaders> {
        ConsistencyServiceClient::with_interceptor(self.channel, self.stamp)
    }

    pub(super) fn history(self) -> HistoryServiceClient<ChannelWithHeaders> {
        HistoryServiceClient::with_interceptor(self.channel, self.stamp)
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(super) fn suspensions(self) -> SuspensionServiceClient<ChannelWithHeaders> {
        SuspensionServiceClient::with_interceptor(self.channel, self.stamp)
    }

    pub(super) fn edges(self) -> EdgeServiceClient<ChannelWithHeaders> {
        EdgeServiceClient::with_interceptor(self.channel, self.stamp)
    }

    pub(super) fn connectors(self) -> ConnectorServiceClient<ChannelWithHeaders> {
        ConnectorServiceClient::with_interceptor(self.channel, self.stamp)
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(super) fn backups(self) -> BackupServiceClient<ChannelWithHeaders> {
        BackupServiceClient::with_interceptor(self.channel, self.stamp).max_decoding_message_size(BACKUP_BYTES)
    }

    pub(super) fn health(self) -> HealthClient<ChannelWithHeaders> {
        HealthClient::with_interceptor(self.channel, self.stamp)
    }

    pub(super) fn cluster(self) -> ClusterServiceClient<ChannelWithHeaders> {
        ClusterServiceClient::with_interceptor(self.channel, self.stamp)
    }
}

/// Adds the cluster's key, the idempotency key, the store, the schema version and the deadline to a request.
#[derive(Clone)]
pub(super) struct RequestHeaders {
    authorization: Option<MetadataValue<Ascii>>,
    actor: Option<HeaderValue>,
    idempotency_key: Option<MetadataValue<Ascii>>,
    store: Option<MetadataValue<Ascii>>,
    schema_version: Option<MetadataValue<Ascii>>,
    past: Option<Arc<PastQuestion>>,
    more: MoreMetadata,
    /// Whether the answer waits for the enforcement points.
    awaits: bool,
    timeout: Duration,
}

impl Interceptor for RequestHeaders {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.authorization {
            request.metadata_mut().insert("authorization", value.clone());
        }
        if let Some(value) = &self.actor {
            let headers: &mut HeaderMap = request.metadata_mut().as_mut();
            headers.insert(ACTOR, value.clone());
        }
        if let Some(value) = &self.idempotency_key {
            request.metadata_mut().insert("quorate-idempotency-key", value.clone());
        }
        if let Some(value) = &self.store {
            request.metadata_mut().insert("quorate-store", value.clone());
        }
        if let Some(value) = &self.schema_version {
            request.metadata_mut().insert("quorate-schema-version", value.clone());
        }
        if let Some(past) = &self.past {
            past.add_to(request.metadata_mut());
        }
        for (name, value) in &self.more {
            request.metadata_mut().insert(*name, value.clone());
        }
        if self.awaits {
            request.metadata_mut().insert("quorate-await", MetadataValue::from_static("enforced"));
        }
        request.set_timeout(self.timeout);
        Ok(request)
    }
}

impl Refusals {
    /// The error that says the most. `silent` are endpoints that accept connections and answered nothing within `limit`.
    fn summary(mut self, effect: Effect, silent: impl Iterator<Item = String>, limit: Duration) -> CallError {
        // A node that answered knows more than one that could not be reached.
        if let Some(error) = self.unknown.or(self.answered) {
            return error;
        }
        self.unsent.extend(silent.map(|endpoint| {
            let error = CallError::silent(effect, &endpoint, limit);
            (endpoint, error)
        }));
        let (endpoints, errors): (Vec<String>, Vec<CallError>) = self.unsent.into_iter().unzip();
        let last = errors.into_iter().last().expect("there is a node, and every one that did not answer left an error");
        last.of_all(&endpoints)
    }
}

impl Connection {
    /// Creates a connection to a cluster that is reachable at any of `endpoints`.
    pub(super) fn new(
        endpoints: &[String],
        trust: &TlsArgs,
        key: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let node = |endpoint: &String| Ok((endpoint.clone(), way(trust, endpoint, key)?));
        Self::over(endpoints.iter().map(node).collect::<Result<_, Failure>>()?, key, timeout)
    }

    fn over(ways: Vec<(String, Endpoint)>, key: Option<&str>, timeout: Duration) -> Result<Self, Failure> {
        if ways.is_empty() {
            return Err(Failure::usage("no endpoint is named; give one with --endpoint"));
        }
        let stamp = RequestHeaders {
            authorization: key.map(authorization).transpose()?,
            actor: None,
            idempotency_key: None,
            store: None,
            schema_version: None,
            past: None,
            more: Vec::new(),
            awaits: false,
            timeout,
        };
        let node = |(endpoint, way): (String, Endpoint)| Node {
            endpoint,
            client: NodeClient { channel: way.connect_lazy(), stamp: stamp.clone() },
            probe: way.connect_lazy(),
            answers: AtomicBool::new(false),
        };
        let nodes = ways.into_iter().map(node).collect();
        Ok(Self { nodes, preferred: AtomicUsize::new(0), timeout, has_streams: false, awaited: None })
    }

    /// Returns the same connection, with all calls for this store and schema version.
    fn about(mut self, store: Option<MetadataValue<Ascii>>, schema_version: Option<MetadataValue<Ascii>>) -> Self {
        for node in &mut self.nodes {
            node.client.stamp.store.clone_from(&store);
            node.client.stamp.schema_version.clone_from(&schema_version);
        }
        self
    }

    /// Makes a call on the preferred node, then on the others in order, for as long as the call certainly had no effect
    /// or cannot take effect twice. A node that is silent before anything was sent to it comes last.
    pub(super) async fn call<T, F, Answer>(&self, effect: Effect, call: F) -> Result<T, CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let until = Instant::now() + self.timeout.min(DEFAULT_TIMEOUT);
        let mut refusals = Refusals::default();
        loop {
            let first = self.preferred.load(Ordering::Relaxed);
            let mut silent = Vec::new();
            for offset in 0..self.nodes.len() {
                let at = (first + offset) % self.nodes.len();
                match self.nodes[at].meet(effect, HEALTH_TIMEOUT.min(self.timeout)).await {
                    Ok(()) => {
                        if let ControlFlow::Break(ended) = self.ask(at, effect, &call, &mut refusals).await {
                            return ended;
                        }
                    }
                    Err(Absence::Unreachable(error)) => refusals.unsent.push((self.nodes[at].endpoint.clone(), error)),
                    Err(Absence::Silent) => silent.push(at),
                }
            }
            // Those that were silent may be far away, or busy.
            while !silent.is_empty() && refusals.unknown.is_none() {
                let (at, met) = self.first_to_react(&silent, effect, until).await;
                match met {
                    Ok(()) => {
                        if let ControlFlow::Break(ended) = self.ask(at, effect, &call, &mut refusals).await {
                            return ended;
                        }
                    }
                    Err(Absence::Unreachable(error)) => refusals.unsent.push((self.nodes[at].endpoint.clone(), error)),
                    Err(Absence::Silent) => break,
                }
                silent.retain(|other| *other != at);
            }
            // With its key, the write takes effect once. So a leader that fell silent is no reason to give up.
            let is_repeated = effect == Effect::KeyedWrite && refusals.unknown.is_some();
            if !is_repeated || Instant::now() + ASK_AGAIN >= until {
                let silent = silent.into_iter().map(|at| self.nodes[at].endpoint.clone());
                return Err(refusals.summary(effect, silent, self.timeout.min(DEFAULT_TIMEOUT)));
            }
            refusals = Refusals { unknown: refusals.unknown, ..Refusals::default() };
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }

    /// Makes a call on one node. Continues if another one may serve it.
    async fn ask<T, F, Answer>(
        &self,
        at: usize,
        effect: Effect,
        call: &F,
        refusals: &mut Refusals,
    ) -> ControlFlow<Result<T, CallError>>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let awaited = self.awaited.as_ref().filter(|_| !matches!(effect, Effect::Read));
        let node = &self.nodes[at];
        let mut session = node.client.clone();
        session.stamp.awaits = awaited.is_some();
        let answer = async {
            let answer = call(session.clone()).await;
            let past = node.client.stamp.past.as_deref();
            // Servers close old connections: SpiceDB after half a minute.
            let asks_again =
                |status: &Status| came_too_late(status) || past.is_some_and(|past| past.asks_again(status));
            let answer = if answer.as_ref().is_err_and(asks_again) { call(session).await } else { answer };
            match past {
                Some(past) => past.confirm(answer?),
                None => answer,
            }
        };
        // What may be sent twice does not wait for a node that fell silent meanwhile.
        let may_move = self.nodes.len() > 1 && effect != Effect::Write;
        let answer = tokio::select! {
            answer = answer => answer.map_err(|status| CallError::new(effect, &node.endpoint, status)),
            () = node.silence(), if may_move => Err(CallError::fell_silent(effect, &node.endpoint)),
        };
        let error = match answer {
            Ok(response) => {
                self.preferred.store(at, Ordering::Relaxed);
                node.answers.store(!self.has_streams, Ordering::Relaxed);
                if let Some(said) = awaited {
                    *said.lock() = Some(response.metadata().clone());
                }
                return ControlFlow::Break(Ok(response.into_inner()));
            }
            Err(error) => error,
        };
        if !error.is_answer() {
            node.answers.store(false, Ordering::Relaxed);
        }
        if !error.another_may_answer() {
            // A refusal by one node does not undo what another one may have done.
            return ControlFlow::Break(Err(refusals.unknown.take().unwrap_or(error)));
        }
        if error.outcome_unknown() {
            refusals.unknown.get_or_insert(error);
        } else if error.is_unsent() {
            refusals.unsent.push((node.endpoint.clone(), error));
        } else {
            refusals.answered = Some(error);
        }
        ControlFlow::Continue(())
    }

    /// The first of these nodes that answers or turns out to be unreachable; any of them if none does before `until`.
    async fn first_to_react(&self, nodes: &[usize], effect: Effect, until: Instant) -> (usize, Result<(), Absence>) {
        let left = until.saturating_duration_since(Instant::now());
        let meet = |at: usize| async move { (at, self.nodes[at].meet(effect, left).await) };
        let mut asked: FuturesUnordered<_> = nodes.iter().copied().map(meet).collect();
        asked.next().await.expect("at least one node is asked")
    }

    /// Makes a call that only reads.
    pub(super) async fn read<T, F, Answer>(&self, call: F) -> Result<T, CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.call(Effect::Read, call).await
    }

    /// Makes a call that writes.
    pub(super) async fn write<T, F, Answer>(&self, call: F) -> Result<T, CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.call(Effect::Write, call).await
    }

    /// Makes a call that writes with an idempotency key.
    pub(super) async fn write_once<T, F, Answer>(&self, key: &WriteKey, call: F) -> Result<T, CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let value = key.to_metadata();
        let keyed = |mut node: NodeClient| {
            node.stamp.idempotency_key = Some(value.clone());
            call(node)
        };
        self.call(Effect::KeyedWrite, keyed).await
    }
}

/// Waits for a node to begin a stream. A node that does not answer in time counts as unavailable, so that another one
/// is asked.
pub(super) async fn begun<T>(answer: impl Future<Output = Result<Response<T>, Status>>) -> Result<Response<T>, Status> {
    let answered = tokio::time::timeout(DEFAULT_TIMEOUT, answer).await;
    answered.unwrap_or_else(|_| Err(Status::unavailable("the node did not begin the stream in time")))
}

fn way(trust: &TlsArgs, endpoint: &str, key: Option<&str>) -> Result<Endpoint, Failure> {
    Ok(trust.endpoint(endpoint, key.is_some())?.connect_timeout(CONNECT_TIMEOUT).tcp_nodelay(true))
}

fn authorization(key: &str) -> Result<MetadataValue<Ascii>, Failure> {
    // A key from a file ends with a line break. Servers take a header with other characters than ASCII for none.
    let text = Some(format!("Bearer {}", key.trim_end())).filter(|text| text.is_ascii());
    let value: Option<MetadataValue<Ascii>> = text.and_then(|text| text.parse().ok());
    let mut value = value.ok_or_else(|| {
        Failure::usage("the key cannot be sent: it contains characters that are not allowed in a header")
    })?;
    value.set_sensitive(true);
    Ok(value)
}

/// `HOST:PORT`, `https://HOST:PORT` or `http://HOST:PORT`.
pub(super) fn parse_endpoint(text: &str) -> Result<String, String> {
    // Prefixes that gRPC's own clients use.
    const TARGETS: [&str; 3] = ["dns:///", "dns:", "ipv4:"];
    // A value from a file or from a list may be surrounded by white space.
    let text = text.trim().trim_end_matches('/');
    let text = TARGETS.iter().find_map(|target| text.strip_prefix(target)).unwrap_or(text);
    let address = [HTTPS, HTTP].into_iter().find_map(|scheme| text.strip_prefix(scheme)).unwrap_or(text);
    let is_host = |host: &str| {
        let is_v6 = host.starts_with('[') && host.ends_with(']');
        !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || c == '/' || c == ':' && !is_v6)
    };
    match address.rsplit_once(':') {
        Some((host, port)) if is_host(host) && port.parse::<u16>().is_ok() => Ok(text.to_owned()),
        _ => Err("write it as HOST:PORT or https://HOST:PORT, for example 127.0.0.1:50051 or [::1]:50051".to_owned()),
    }
}

fn parse_actor(text: &str) -> Result<HeaderValue, &'static str> {
    HeaderValue::from_bytes(text.trim().as_bytes()).map_err(|_| "write it on one line, without control characters")
}

/// `500ms`, `10s`, `2m`, `4h`.
pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    const RULE: &str = "write it with a unit: 500ms, 10s, 2m, 4h";
    let digits = text.find(|c: char| !c.is_ascii_digit()).ok_or(RULE)?;
    let count: u64 = text[..digits].parse().map_err(|_| RULE)?;
    let milliseconds = match &text[digits..] {
        "ms" => Some(count),
        "s" => count.checked_mul(1_000),
        "m" => count.checked_mul(60_000),
        "h" => count.checked_mul(3_600_000),
        _ => None,
    };
    match milliseconds {
        Some(ms @ 1..=86_400_000) => Ok(Duration::from_millis(ms)),
        Some(_) => Err("use 1ms to 24h".to_owned()),
        None => Err(RULE.to_owned()),
    }
}

#[cfg(test)]
mod tests;

// Streams of answers that may last as long as messages keep arriving.

/// The time limit sent to a server for a stream when the user set none. The server ends no stream before it.
pub(super) const NO_TIME_LIMIT: Duration = Duration::from_secs(30 * 24 * 3600);
/// A server that sends nothing for this long is gone or unreachable.
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Waits for `step`, which begins a stream or takes its next message. If nothing arrives in time, the error is
/// transient.
pub(super) async fn arriving<T>(step: impl Future<Output = Result<T, CallError>>) -> Result<T, CallError> {
    let silent =
        |_| Err(CallError::in_stream(Status::unavailable(format!("no data arrived for {STREAM_IDLE_TIMEOUT:?}"))));
    tokio::time::timeout(STREAM_IDLE_TIMEOUT, step).await.unwrap_or_else(silent)
}

#[cfg(test)]
mod idle_timeout_tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stream_ends_when_nothing_comes_and_not_before() {
        let message = async |after: Duration| {
            tokio::time::sleep(after).await;
            Ok(())
        };
        for _ in 0..100 {
            arriving(message(STREAM_IDLE_TIMEOUT - Duration::from_secs(1))).await.expect("it came");
        }
        let error = arriving(message(STREAM_IDLE_TIMEOUT + Duration::from_secs(1))).await.expect_err("nothing came");
        assert!(error.is_transient());
    }
}
