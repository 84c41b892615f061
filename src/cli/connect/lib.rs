//! `quorate connect`: keeps relationships in step with the rows of the user's own databases.
//!
//! The connectors are in the crate `quorate-connect`; this one has their command line and their connection to the
//! cluster.

// `println!` and `eprintln!` panic if nobody reads the output, which must not affect a command: see `output`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod check;
mod exported_rows;
mod max_silence;
mod out;
mod rows;
mod run;
mod scim;
mod source_args;
mod sources;
mod verify;
mod wait;

use std::time::{Duration, Instant};

use clap::Subcommand;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::command::{CommandFuture, Run};
use quorate_cli_common::connection::Connection;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::{id_spelling, store_schema};
use quorate_connect::cluster_api::{ClusterError, ClusterResult, ConnectorApi, ingest_bytes_if_large};
use quorate_connect::row_relationships::relationships_of;
use quorate_core::schema::Schema;
use quorate_wire::authzed::v1::ReadSchemaRequest;
use quorate_wire::quorate::v1;
use tonic::Code;

/// The arguments of `quorate connect`.
#[derive(Debug, clap::Args)]
pub struct ConnectArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(subcommand)]
    command: ConnectCommand,
}

#[derive(Debug, Subcommand)]
enum ConnectCommand {
    /// Show which relationships a mapping would create from a database
    Check(check::CheckArgs),
    /// Run a connector: sync relationships from a database (change data capture), Kafka, SCIM or a file
    Run(run::RunArgs),
    /// Compare the rows of a database with those in the cluster
    Verify(verify::VerifyArgs),
    /// Wait until the cluster has a commit of a database, and print the zookie for it
    Wait(wait::WaitArgs),
    /// List, repair and remove sources
    #[command(subcommand)]
    Sources(sources::SourcesCommand),
    /// Copy relationships and their changes to other systems
    #[command(subcommand)]
    Out(out::OutCommand),
}

async fn run(args: ConnectArgs) -> Result<Exit, Failure> {
    let connection = &args.connection;
    match args.command {
        ConnectCommand::Check(args) => check::run(connection, args).await,
        ConnectCommand::Run(args) => run::run(connection, args).await,
        ConnectCommand::Verify(args) => verify::run(connection, args).await,
        ConnectCommand::Wait(args) => wait::run(connection, args).await,
        ConnectCommand::Sources(command) => sources::run(connection, command).await,
        ConnectCommand::Out(command) => out::run(connection, command).await,
    }
}

impl Run for ConnectArgs {
    fn run(self) -> CommandFuture {
        Box::pin(run(self))
    }
}

// The calls of a connector, on the connection that all commands share.

/// Short, so that a source does not wait for a node that hangs: another one may answer. But not shorter than the
/// 4.2 s for which a holder of a read lease may delay a write.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A large `Ingest` that has timed out is sent again, with a further second for each of these parts of its size.
const INGEST_BYTES_PER_SECOND: usize = 64 << 10;

/// A cluster to which a connector writes, and the settings for connections to it that need a longer time limit.
struct ConnectorClient(Connection, ConnectionArgs);

impl ConnectorClient {
    fn open(connection: &ConnectionArgs) -> Result<Self, Failure> {
        Ok(Self(connection.open(CALL_TIMEOUT)?, connection.clone()))
    }
}

fn explain(error: CallError) -> ClusterError {
    let is_transient = error.is_transient();
    let is_denied = error.code() == Code::PermissionDenied;
    ClusterError { message: Failure::from(error).whole(), is_transient, is_denied }
}

/// The active schema of the store; an empty one if the store has none yet.
async fn active_schema(cluster: &Connection) -> ClusterResult<Schema> {
    let text = match cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await {
        Ok(answer) => answer.schema_text,
        Err(error) if error.reason().as_deref() == Some("SCHEMA_NOT_FOUND") => return Ok(Schema::default()),
        Err(error) => return Err(explain(error)),
    };
    store_schema::parse(&text).map(|(_, schema)| schema).map_err(|error| ClusterError {
        message: format!("the schema may need a newer version of this program: {error}"),
        is_transient: false,
        is_denied: false,
    })
}

/// Makes a call that may be repeated, whatever its outcome: each request names the state that it changes.
macro_rules! call {
    ($cluster:expr, $request:expr, $method:ident) => {
        $cluster.0.read(async |node| node.connectors().$method($request.clone()).await).await.map_err(explain)
    };
}

impl ConnectorApi for ConnectorClient {
    async fn schema(&self) -> ClusterResult<Schema> {
        active_schema(&self.0).await
    }

    async fn register(&self, request: v1::RegisterSourceRequest) -> ClusterResult<v1::RegisterSourceResponse> {
        call!(self, request, register_source)
    }

    async fn list(&self, request: v1::ListSourcesRequest) -> ClusterResult<v1::ListSourcesResponse> {
        call!(self, request, list_sources)
    }

    async fn open(&self, request: v1::OpenSourceRequest) -> ClusterResult<v1::OpenSourceResponse> {
        call!(self, request, open_source)
    }

    async fn release(&self, request: v1::ReleaseSourceRequest) -> ClusterResult<v1::ReleaseSourceResponse> {
        call!(self, request, release_source)
    }

    async fn ingest(&self, request: v1::IngestRequest) -> ClusterResult<v1::IngestResponse> {
        let warning = id_spelling::first_warning(request.changes.iter().flat_map(relationships_of));
        id_spelling::warn(&self.1, warning).await;
        let since = Instant::now();
        let answer = call!(self, request, ingest);
        if let Ok(answer) = &answer {
            max_silence::warn_unless_accepted(&request, answer);
        }
        let has_timed_out = answer.as_ref().is_err_and(|error| error.is_transient) && since.elapsed() >= CALL_TIMEOUT;
        let Some(bytes) = ingest_bytes_if_large(&request).filter(|_| has_timed_out) else { return answer };
        // Smaller calls would fit the time limit, but would not become visible together.
        let timeout = CALL_TIMEOUT + Duration::from_secs((bytes / INGEST_BYTES_PER_SECOND) as u64);
        let Ok(connection) = self.1.open(timeout) else { return answer };
        let patient = Self(connection, self.1.clone());
        call!(patient, request, ingest)
    }

    async fn begin_reconcile(&self, request: v1::BeginReconcileRequest) -> ClusterResult<v1::BeginReconcileResponse> {
        call!(self, request, begin_reconcile)
    }

    async fn sweep(&self, request: v1::SweepRequest) -> ClusterResult<v1::SweepResponse> {
        call!(self, request, sweep)
    }

    async fn rows(&self, request: v1::ReadSourceRowsRequest) -> ClusterResult<v1::ReadSourceRowsResponse> {
        call!(self, request, read_source_rows)
    }

    async fn wait(&self, request: v1::WaitForSourceRequest) -> ClusterResult<v1::WaitForSourceResponse> {
        call!(self, request, wait_for_source)
    }
}
