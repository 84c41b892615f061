//! `quorate schema shadow`: tries another schema on a share of the live checks, or on checks from a file.
//! Also has what its commands share: the format of a shadow, the connections to all members, and the other schema.

use std::path::Path;
use std::time::Duration;

use clap::Subcommand;
use futures::future::join_all;
use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT, NodeClient};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{note, print_answer, print_line};
use quorate_core::model::{RolloutShare, SchemaVersionId};
use quorate_wire::quorate::v1::other_schema::Schema;
use quorate_wire::quorate::v1::{
    GetShadowRequest, GetShadowResponse, OtherSchema, Shadow, StartShadowRequest, StopShadowRequest,
};
use serde_json::{Value, json};
use tonic::{Response, Status};

use crate::schema_file;

mod check;
mod differences;
mod status;

#[derive(Debug, clap::Args)]
pub(super) struct ShadowArgs {
    #[command(subcommand)]
    command: ShadowCommand,
}

#[derive(Debug, Subcommand)]
enum ShadowCommand {
    /// Evaluate a share of all checks under another schema as well
    Start(StartArgs),
    /// Show how many answers would differ
    Status(status::StatusArgs),
    /// List checks whose answers would differ, with both explanations
    #[command(after_help = differences::EXAMPLES)]
    Differences,
    /// Stop the shadow
    #[command(after_help = STOP_EXAMPLES)]
    Stop,
    /// Evaluate checks from a file under both schemas
    Check(check::CheckArgs),
}

const START_EXAMPLES: &str = "\
Examples:
  quorate schema shadow start 58-03be77d0 --share 5%
  quorate schema shadow start next.zed --share 100%

Clients get the same answers as before, without delay: a busy node skips comparisons, and counts them. The shadow \
runs on all nodes, and survives restarts. A store has one shadow; starting another replaces it.";

const STOP_EXAMPLES: &str = "\
Examples:
  quorate schema shadow stop

This also discards the counts and the differences.";

#[derive(Debug, clap::Args)]
#[command(after_help = START_EXAMPLES)]
struct StartArgs {
    /// The other schema: a version from `schema versions`, or a file
    #[arg(value_name = "VERSION|FILE")]
    schema: String,
    /// Share of the checks
    #[arg(long, value_name = "PERCENT", default_value = "5%", value_parser = parse_share)]
    share: RolloutShare,
}

fn parse_share(text: &str) -> Result<RolloutShare, String> {
    let share = text.parse::<RolloutShare>().map_err(|error| error.message)?;
    if share == RolloutShare::NONE { Err("use `schema shadow stop` to stop a shadow".to_owned()) } else { Ok(share) }
}

pub(super) async fn run(connection: &ConnectionArgs, args: ShadowArgs) -> Result<Exit, Failure> {
    match args.command {
        ShadowCommand::Start(args) => start(connection, args).await,
        ShadowCommand::Status(args) => status::run(connection, args).await,
        ShadowCommand::Differences => differences::run(connection).await,
        ShadowCommand::Stop => stop(connection).await,
        ShadowCommand::Check(args) => check::run(connection, args).await,
    }
}

async fn start(connection: &ConnectionArgs, args: StartArgs) -> Result<Exit, Failure> {
    let schema = other_schema(&args.schema)?;
    let request = StartShadowRequest { schema: Some(schema), share: args.share.hundredths().into() };
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let answer = cluster.write(async |node| node.schema_shadows().start_shadow(request.clone()).await).await?;
    let shadow = answer.shadow.unwrap_or_default();
    print_answer(connection.json, to_json(&shadow), to_text(&shadow))
}

async fn stop(connection: &ConnectionArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let stopped = cluster.write(async |node| node.schema_shadows().stop_shadow(StopShadowRequest {}).await).await?;
    match (connection.json, &stopped.shadow) {
        (true, shadow) => print_line(json!({ "stopped": shadow.as_ref().map(to_json) }))?,
        (false, Some(shadow)) => print_line(format_args!("stopped the shadow of {}", shadow.name))?,
        (false, None) => print_line(NONE)?,
    }
    Ok(Exit::Done)
}

// A shadow as text and as JSON.

/// The message if there is no shadow.
pub(super) const NONE: &str = "no shadow is running";

/// The shadow on one line, for people.
pub(super) fn to_text(shadow: &Shadow) -> String {
    let Shadow { name, share, since } = shadow;
    format!("shadow of {name}, on {} of the checks, since index {since}", share_text(*share))
}

/// The shadow for programs.
pub(super) fn to_json(shadow: &Shadow) -> Value {
    json!({ "schema": shadow.name, "share": share_text(shadow.share), "since": shadow.since })
}

fn share_text(hundredths: u32) -> String {
    RolloutShare::new(hundredths).map_or_else(|| "more than all".to_owned(), |share| share.to_string())
}

// Asks every member separately, since each node counts only its own shadow checks.

/// Short, so that a member that does not answer does not delay the others.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);

/// The members of the cluster, as listed by the first node that answers.
pub(super) struct ShadowNodes {
    first: Connection,
    /// The answer of the first node.
    pub(super) response: GetShadowResponse,
    others: Vec<(u64, Result<Connection, Failure>)>,
}

impl ShadowNodes {
    pub(super) async fn find(connection: &ConnectionArgs) -> Result<Self, Failure> {
        let first = connection.open(DEFAULT_TIMEOUT)?;
        let response = first.read(async |node| node.schema_shadows().get_shadow(GetShadowRequest {}).await).await?;
        let others = response.nodes.iter().filter(|node| node.node_id != response.node_id);
        let others =
            others.map(|node| (node.node_id, connection.open_at(&node.client_address, MEMBER_TIMEOUT))).collect();
        Ok(Self { first, response, others })
    }

    /// Makes `call` on each member, and returns the answers by node id. Notes the members without an answer on standard
    /// error.
    pub(super) async fn ask<T, F, Answer>(&self, call: F) -> Vec<(u64, Option<T>)>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let call = &call;
        let first = async { (self.response.node_id, self.first.read(call).await.map_err(Failure::from)) };
        let others = self.others.iter().map(|(node_id, node)| async move {
            let answer = match node {
                Ok(node) => tokio::time::timeout(MEMBER_TIMEOUT, node.read(call)).await,
                Err(failure) => return (*node_id, Err(Failure::new(failure.message()))),
            };
            let answer = answer.map_err(|_| Failure::new("it did not answer in time"));
            (*node_id, answer.and_then(|answer| answer.map_err(Failure::from)))
        });
        let (first, others) = tokio::join!(first, join_all(others));
        let mut answers: Vec<_> = std::iter::once(first).chain(others).collect();
        answers.sort_by_key(|(node_id, _)| *node_id);
        let print_result = |(node_id, answer): (u64, Result<T, Failure>)| {
            let answer = answer.map_err(|failure| note(format_args!("node {node_id}: {}", failure.message())));
            (node_id, answer.ok())
        };
        answers.into_iter().map(print_result).collect()
    }
}

// The other schema, under which checks are tried.

/// Returns the version with this id, or otherwise the schema in the file of this name.
pub(super) fn other_schema(named: &str) -> Result<OtherSchema, Failure> {
    let (schema, name) = match named.parse::<SchemaVersionId>() {
        Ok(id) => (Schema::Version(id.to_string()), String::new()),
        Err(_) => {
            let file = Path::new(named);
            let name = file.file_name().map_or(named.into(), |name| name.to_string_lossy());
            (Schema::Text(schema_file::load(file)?.text), name.into_owned())
        }
    };
    Ok(OtherSchema { schema: Some(schema), name })
}
