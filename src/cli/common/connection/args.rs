//! The connection flags shared by all commands that talk to a cluster, and the code that opens a connection from them.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderValue};
use quorate_audit::ACTOR;
use quorate_client::internal::{Timeout, authorization, to_metadata};
use quorate_core::model::{SchemaVersionId, StoreRef};
use quorate_wire::metadata;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

use super::awaited_writes::{AwaitedWrites, WaitFor};
use super::calls::Connection;
use super::past_query::PastQuery;
use crate::duration::parse_timeout;
use crate::failure::Failure;
use crate::output::note;
use crate::past::BackupOpener;
use crate::tls::{GrpcEndpoint, HTTP, HTTPS, TlsArgs};

/// When nothing has arrived on a stream for so long, its connection is tested with a ping.
const PING_AFTER: Duration = Duration::from_secs(2);
/// The connection ends when a ping has no reply for so long.
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// The time limit of a wait for enforcement points and nodes: enough for a silent node and a change of leader.
pub const AWAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Where the cluster is, and how to talk to it.
#[derive(Debug, Clone, clap::Args)]
pub struct ConnectionArgs {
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
    /// API key, or a token (JWT)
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
    /// Person or service on whose behalf you act, for the audit log and the history
    #[arg(long, global = true, env = "QUORATE_ACTOR", value_name = "NAME", value_parser = parse_actor, help_heading = "Connection")]
    actor: Option<HeaderValue>,
    /// The released version of the schema that all calls name.
    #[arg(skip)]
    schema_version: Option<SchemaVersionId>,
    /// `None` if no write waits for the nodes and edges.
    #[arg(skip)]
    awaited: Option<AwaitedWrites>,
    /// The request metadata that selects a past state, for all calls.
    #[arg(skip)]
    past: Option<Arc<PastQuery>>,
    /// Starts the in-process server that answers calls with `--backup`.
    #[arg(skip)]
    pub backup_opener: Option<BackupOpener>,
    /// Further metadata of all calls.
    #[arg(skip)]
    metadata: Vec<(&'static str, MetadataValue<Ascii>)>,
    #[command(flatten)]
    trust: TlsArgs,
    /// Time limit of a call: 500ms, 10s, 2m [default: 10s; more for long operations]
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_timeout, help_heading = "Connection")]
    timeout: Option<Duration>,
    /// Print JSON: one document, or one per line for lists
    #[arg(long, global = true)]
    pub json: bool,
}

impl ConnectionArgs {
    /// Returns the same flags with a released schema version, which all calls then name.
    pub fn with_schema_version(self, schema_version: Option<SchemaVersionId>) -> Self {
        Self { schema_version, ..self }
    }

    /// Returns the same flags for this store.
    pub fn in_store(self, store: StoreRef) -> Self {
        Self { store: Some(store), ..self }
    }

    /// Returns the same flags, with calls that are about the past.
    pub fn about_past(self, past: Arc<PastQuery>) -> Self {
        Self { past: Some(past), ..self }
    }

    /// The request metadata that selects a past state, for all calls.
    pub fn past(&self) -> Option<&PastQuery> {
        self.past.as_deref()
    }

    /// Returns the same flags, with calls that have this metadata. `value` must be printable ASCII.
    pub fn with_metadata(&self, name: &'static str, value: &str) -> Self {
        let mut flags = self.clone();
        flags.metadata.push((name, to_metadata(&value)));
        flags
    }

    /// Returns the same flags for queries that a person has typed, which a closed cluster answers. Not for a command that passes
    /// its answers on to another system.
    pub fn interactive(&self) -> Self {
        self.with_metadata(metadata::INTERACTIVE, "true")
    }

    /// Returns the same flags for a server of this process.
    pub fn redirected(&self, endpoint: String, key: String) -> Self {
        Self { endpoint: vec![endpoint], key: Some(key), trust: TlsArgs::default(), ..self.clone() }
    }

    /// Returns the same flags for another cluster, which may have its own key.
    pub fn at_cluster(&self, endpoint: Vec<String>, key: Option<String>) -> Self {
        Self { endpoint, key: key.or_else(|| self.key.clone()), ..self.clone() }
    }

    /// The time limit of the whole command.
    pub fn timeout_or(&self, default: Duration) -> Duration {
        self.timeout.unwrap_or(default)
    }

    /// Creates a connection to the cluster, without connecting yet. `default_timeout` applies if the user set no time
    /// limit.
    pub fn open(&self, default_timeout: Duration) -> Result<Connection, Failure> {
        let mut connection = self.connect(&self.endpoint, self.timeout.unwrap_or(default_timeout))?;
        if let Some(awaited) = connection.awaited.as_mut().filter(|_| self.timeout.is_none()) {
            awaited.timeout = Some(default_timeout.max(AWAIT_TIMEOUT));
        }
        Ok(connection)
    }

    /// Creates a connection for one part of a command, with this time limit whatever the user set.
    pub fn open_for(&self, timeout: Duration) -> Result<Connection, Failure> {
        self.connect(&self.endpoint, timeout)
    }

    /// Creates a connection for streams, which last for as long as they are read and the node reacts.
    pub fn open_streams(&self) -> Result<Connection, Failure> {
        let key = self.key.as_deref();
        let mut nodes = Vec::new();
        for name in &self.endpoint {
            let mut node = self.trust.endpoint(name, key.is_some())?;
            node.endpoint = node.endpoint.http2_keep_alive_interval(PING_AFTER).keep_alive_timeout(PING_TIMEOUT);
            nodes.push((name.clone(), node));
        }
        Ok(self.apply_to(Connection::from_endpoints(nodes, key, Timeout::Streams)?))
    }

    /// Creates a separate connection for each endpoint.
    pub fn open_each(&self, timeout: Duration) -> Result<Vec<Connection>, Failure> {
        self.endpoint.iter().map(|endpoint| self.connect(std::slice::from_ref(endpoint), timeout)).collect()
    }

    /// Creates a connection to another node, with the same flags.
    pub fn open_at(&self, endpoint: &str, timeout: Duration) -> Result<Connection, Failure> {
        // Members list their addresses without a scheme, and all use the same one.
        let scheme =
            [HTTPS, HTTP].into_iter().find(|scheme| self.endpoint.iter().any(|given| given.starts_with(scheme)));
        let endpoint = format!("{}{endpoint}", scheme.filter(|_| !endpoint.contains("://")).unwrap_or_default());
        self.connect(&[endpoint], timeout)
    }

    fn connect(&self, endpoints: &[String], timeout: Duration) -> Result<Connection, Failure> {
        Ok(self.apply_to(Connection::new(endpoints, &self.trust, self.key.as_deref(), timeout)?))
    }

    /// Returns the connection with the actor, the store, the schema version, the past and the wait that these flags name.
    fn apply_to(&self, mut connection: Connection) -> Connection {
        if let Some(actor) = &self.actor {
            let headers: &mut HeaderMap = connection.metadata.as_mut();
            headers.insert(ACTOR, actor.clone());
        }
        let store = self.store_metadata().map(|store| (metadata::STORE, store));
        let version = self.schema_version.map(|id| (metadata::SCHEMA_VERSION, to_metadata(&id)));
        for (name, value) in store.into_iter().chain(version).chain(self.metadata.iter().cloned()) {
            connection.metadata.insert(name, value);
        }
        connection.past.clone_from(&self.past);
        connection.awaited.clone_from(&self.awaited);
        connection
    }

    /// Returns the same flags, for writes that are awaited.
    pub(crate) fn awaiting(&self, wait_for: WaitFor) -> Self {
        Self { awaited: Some(AwaitedWrites { wait_for, timeout: None, answer: Arc::default() }), ..self.clone() }
    }

    /// The metadata of the last answer to a write that waits for enforcement points.
    pub fn write_answer_metadata(&self) -> Option<MetadataMap> {
        self.awaited.as_ref()?.answer.lock().clone()
    }

    /// The store that the user named.
    pub fn store(&self) -> Option<&StoreRef> {
        self.store.as_ref()
    }

    /// Returns the same flags without the store.
    pub fn without_store(&self) -> Self {
        Self { store: None, ..self.clone() }
    }

    /// The store that the user named, as request metadata.
    pub fn store_metadata(&self) -> Option<MetadataValue<Ascii>> {
        self.store.as_ref().map(to_metadata)
    }

    /// Notes that `what` covers all stores, if the user named one.
    pub fn note_all_stores(&self, what: &str) {
        if let Some(store) = &self.store {
            note(format_args!("note: {what} covers all stores of the cluster, not only {store}"));
        }
    }

    /// Whether there is a key to send.
    pub fn has_key(&self) -> bool {
        self.key.is_some()
    }

    /// The endpoints as the user wrote them.
    pub fn endpoint_names(&self) -> &[String] {
        &self.endpoint
    }

    /// The endpoints and the authorization of requests, for callers that make their own connections.
    pub fn endpoints(&self) -> Result<(Vec<GrpcEndpoint>, Option<MetadataValue<Ascii>>), Failure> {
        let key = self.key.as_deref();
        let endpoint = |name: &String| self.trust.endpoint(name, key.is_some());
        Ok((self.endpoint.iter().map(endpoint).collect::<Result<_, _>>()?, key.map(authorization).transpose()?))
    }

    /// Fails unless exactly one endpoint is named, for commands that act on one node.
    pub fn require_one_endpoint(&self) -> Result<(), Failure> {
        if self.endpoint.len() == 1 {
            return Ok(());
        }
        Err(Failure::usage("this command acts on one node; name it with --endpoint"))
    }
}

/// `HOST:PORT`, `https://HOST:PORT` or `http://HOST:PORT`.
pub fn parse_endpoint(text: &str) -> Result<String, String> {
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
