//! Reads the source of a migration (the system that is copied), through the calls of `authzed.api.v1` that every
//! SpiceDB has.
//!
//! This module only reads, and does not depend on how the data is used.
//! It also has the flags for the source, and explains its errors.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(super) use export::{ExportPosition, Page, Pages};
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, WatchEvents, WatchOptions, parse_endpoint, resuming_watch};
use quorate_cli_common::consistency::{exactly, fully_consistent};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::tls::TlsArgs;
use quorate_core::model::StoreRef;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsRequest, CheckBulkPermissionsRequestItem, CheckBulkPermissionsResponse,
    ReadRelationshipsRequest, ReadSchemaRequest, Relationship, RelationshipFilter, WatchKind, WatchRequest, ZedToken,
};
use tonic::Code;

mod export;

/// The time limit for a call with one answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for a stream. Afterwards, it is opened again at the same position.
const STREAM_TIMEOUT: Duration = Duration::from_secs(3600);

/// The newest state and its schema.
#[derive(Debug, Clone)]
pub(super) struct Head {
    pub(super) schema: Arc<str>,
    pub(super) token: String,
    /// When the state was requested. It is at least as new.
    pub(super) asked: Instant,
}

/// One side of a migration, for reading.
#[derive(Clone)]
pub(super) struct Source {
    calls: Arc<Connection>,
    streams: Arc<Connection>,
    /// The number of relationships, for progress bars, if it is known.
    pub(super) size: Option<u64>,
}

impl Source {
    /// Creates a source from a connection for calls with one answer, and one for streams.
    pub(super) fn from_connections(calls: Arc<Connection>, streams: Arc<Connection>) -> Self {
        Self { calls, streams, size: None }
    }

    /// The connection, for the calls that only Quorate has.
    pub(super) fn connection(&self) -> Connection {
        Connection::clone(&self.calls)
    }

    /// The same for streams.
    pub(super) fn streams(&self) -> Connection {
        Connection::clone(&self.streams)
    }

    /// Reads the newest schema and a token of the newest state; `None` if there is no schema.
    pub(super) async fn head(&self) -> Result<Option<Head>, CallError> {
        let asked = Instant::now();
        let call = self.calls.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await);
        match call.await {
            Ok(answer) => {
                let token = answer.read_at.unwrap_or_default().token;
                Ok(Some(Head { schema: answer.schema_text.into(), token, asked }))
            }
            Err(error) if error.is_not_found() && !lacks_store(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads all relationships of these types at exactly `token`, from `position` on.
    pub(super) fn export(&self, token: &str, types: &[String], position: Option<ExportPosition>) -> Pages {
        Pages::new(Arc::clone(&self.streams), token, types, position)
    }

    /// Watches the changes after `token`, transaction by transaction. `object_type` is a type that the schema of that state has.
    pub(super) fn watch(&self, token: &str, object_type: &str) -> WatchEvents {
        let kinds =
            [WatchKind::IncludeRelationshipUpdates, WatchKind::IncludeSchemaUpdates, WatchKind::IncludeCheckpoints];
        let request = WatchRequest {
            optional_start_cursor: Some(ZedToken { token: token.to_owned() }),
            optional_update_kinds: kinds.map(i32::from).to_vec(),
            ..WatchRequest::default()
        };
        let (source, object_type) = (self.clone(), object_type.to_owned());
        resuming_watch(WatchOptions::new(request), move |attempt| {
            let (source, object_type) = (source.clone(), object_type.clone());
            Box::pin(async move {
                let start = attempt.request.optional_start_cursor.clone().unwrap_or_default();
                match source.probe(&start.token, &object_type).await {
                    // The watch itself reports any other error that affects it.
                    Err(error) if error.code() == Code::OutOfRange || error.is_transient() => Err(error),
                    Ok(()) | Err(_) => source.streams.open_watch(attempt).await,
                }
            })
        })
    }

    /// Fails with OUT_OF_RANGE if the source no longer has the state of `token`. With some databases, SpiceDB would
    /// still start a watch, but silently omit the lost changes.
    pub(super) async fn probe(&self, token: &str, object_type: &str) -> Result<(), CallError> {
        let request = ReadRelationshipsRequest {
            consistency: Some(exactly(token)),
            relationship_filter: Some(RelationshipFilter {
                resource_type: object_type.to_owned(),
                ..RelationshipFilter::default()
            }),
            optional_limit: 1,
            optional_cursor: None,
        };
        match self.read(request, |_| ()).await {
            // The key may read the type, and the watch of a Quorate reports lost history itself.
            Err(error) if error.reason().as_deref() == Some("BELOW_FLOOR") => Ok(()),
            read => read,
        }
    }

    /// Finds relationships that match `filter` in the newest state, at most `limit`.
    pub(super) async fn find(&self, filter: RelationshipFilter, limit: u32) -> Result<Vec<Relationship>, CallError> {
        let request = ReadRelationshipsRequest {
            consistency: Some(fully_consistent()),
            relationship_filter: Some(filter),
            optional_limit: limit,
            optional_cursor: None,
        };
        let mut found = Vec::new();
        self.read(request, |relationship| found.push(relationship)).await?;
        Ok(found)
    }

    async fn read(
        &self,
        request: ReadRelationshipsRequest,
        mut each: impl FnMut(Relationship),
    ) -> Result<(), CallError> {
        let mut stream =
            self.calls.read(async |node| node.permissions().read_relationships(request.clone()).await).await?;
        while let Some(item) = stream.message().await.map_err(CallError::in_stream)? {
            each(item.relationship.unwrap_or_default());
        }
        Ok(())
    }

    /// Makes many checks in the newest state.
    pub(super) async fn check(
        &self,
        items: Vec<CheckBulkPermissionsRequestItem>,
    ) -> Result<CheckBulkPermissionsResponse, CallError> {
        let request = CheckBulkPermissionsRequest { consistency: Some(fully_consistent()), items, with_tracing: false };
        self.calls.read(async |node| node.permissions().check_bulk_permissions(request.clone()).await).await
    }
}

// The flags for the source of a migration.

/// The flags of the other side. Those of the cluster that is moved to are the ones of every command.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct SourceArgs {
    /// Servers to migrate from, separated by commas: https://HOST:PORT with TLS, http://HOST:PORT for another machine
    /// without TLS
    #[arg(long, env = "QUORATE_FROM", value_name = "HOST:PORT", value_parser = parse_endpoints, help_heading = "Source")]
    pub(crate) from: String,
    /// Preshared key of the source
    #[arg(long, env = "QUORATE_FROM_KEY", hide_env_values = true, value_name = "KEY", help_heading = "Source")]
    from_key: Option<String>,
    /// CA certificates to trust for the source, in PEM; uses TLS unless the address begins with http:// [default: the
    /// system's, for https://]
    #[arg(long, env = "QUORATE_FROM_CA", value_name = "FILE", help_heading = "Source")]
    from_ca: Option<PathBuf>,
    /// Certificate to present to the source, in PEM
    #[arg(
        long,
        env = "QUORATE_FROM_CERTIFICATE",
        value_name = "FILE",
        requires = "from_certificate_key",
        help_heading = "Source"
    )]
    from_certificate: Option<PathBuf>,
    /// Private key of that certificate, in PEM
    #[arg(
        long,
        env = "QUORATE_FROM_CERTIFICATE_KEY",
        value_name = "FILE",
        requires = "from_certificate",
        help_heading = "Source"
    )]
    from_certificate_key: Option<PathBuf>,
}

/// Checks each address of a list.
fn parse_endpoints(text: &str) -> Result<String, String> {
    Ok(text.split(',').map(parse_endpoint).collect::<Result<Vec<_>, _>>()?.join(","))
}

/// The store of a source that is a Quorate.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct SourceStoreArgs {
    /// Store to migrate from, if the source is a Quorate [default: that of its key]
    #[arg(long, env = "QUORATE_FROM_STORE", value_name = "STORE", help_heading = "Source")]
    from_store: Option<StoreRef>,
}

impl SourceArgs {
    /// Creates the source, without connecting yet.
    pub(crate) fn open(&self, store: &SourceStoreArgs) -> Result<Source, Failure> {
        let open = |timeout| -> Result<Arc<Connection>, Failure> {
            let connection = self.connect(timeout)?;
            let in_store = store.from_store.as_ref().map(|store| connection.in_store(&store.to_string()));
            Ok(Arc::new(in_store.unwrap_or(connection)))
        };
        Ok(Source::from_connections(open(CALL_TIMEOUT)?, open(STREAM_TIMEOUT)?))
    }

    /// Creates a connection to the source, for another protocol.
    pub(crate) fn connect(&self, timeout: Duration) -> Result<Connection, Failure> {
        let endpoints: Vec<String> = self.from.split(',').map(str::to_owned).collect();
        Connection::new(&endpoints, &self.trust(), self.from_key.as_deref(), timeout)
    }

    fn trust(&self) -> TlsArgs {
        TlsArgs::new(self.from_ca.clone(), self.from_certificate.clone(), self.from_certificate_key.clone())
    }
}

// Explains errors of the source. They come from another product, so the usual hints about Quorate would mislead.

fn lacks_store(error: &CallError) -> bool {
    error.reason().as_deref() == Some("UNKNOWN_STORE")
}

/// Explains `error`, which a call to the source at `endpoint` returned.
pub(crate) fn problem(endpoint: &str, error: CallError) -> Failure {
    let reached_no_server = error.reached_no_server();
    let code = error.code();
    let lacks_store = lacks_store(&error);
    let failure = Failure::from(error).at(format_args!("the source at {endpoint}"));
    match (reached_no_server, code) {
        (true, _) => failure.hint(
            "is it running, and is this its gRPC address? with TLS write --from https://HOST:PORT, and --from-ca for an \
             CA of your own",
        ),
        _ if lacks_store => failure.hint("check --from-store; if that store was deleted, its copy still grants access: delete \
            that, too"),
        (_, Code::Unauthenticated | Code::PermissionDenied) => {
            failure.hint("give the source's preshared key with --from-key or QUORATE_FROM_KEY")
        }
        (_, Code::OutOfRange) => failure.hint(
            "the source no longer has the history that this migration needs (see its `--datastore-gc-window`): start \
             again with --replace and another --state, and do not interrupt the migration for longer than that",
        ),
        (_, Code::Unimplemented) => {
            failure.hint("the source does not serve this call: is it a SpiceDB, and its gRPC address rather than its HTTP one?")
        }
        (_, Code::FailedPrecondition | Code::InvalidArgument) => failure.hint(
            "if this is about watching: the database below a SpiceDB must be set up for it (Postgres: \
             track_commit_timestamp=on; CockroachDB: kv.rangefeed.enabled)",
        ),
        _ => failure.hint("repeat the command to continue"),
    }
}
