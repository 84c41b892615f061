//! `quorate health`: asks one node, and reports the result as an exit code for container probes.

mod local_edge;
mod local_node;

use std::path::PathBuf;
use std::time::Duration;

use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::Output;
use quorate_wire::quorate::v1::StatusRequest;
use serde_json::json;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;

const EXAMPLES: &str = "\
Examples:
  quorate health                                           the node at --endpoint
  quorate health --local                                   the node or edge on this machine or in this container
  quorate health --local --config /etc/quorate.toml
  quorate health --live                                    whether the node runs, even if it is not ready

No key is needed. With a key, and without --local, the command also shows the node's warnings. --local uses the address \
from the node's configuration and does not verify its certificate, since nothing secret is sent and nothing leaves this \
machine. --local asks an edge instead if QUORATE_EDGE_LISTEN, QUORATE_EDGE_CONFIG or QUORATE_EDGE_QUESTIONS is set, and \
neither QUORATE_CONFIG nor QUORATE_CLIENT_LISTEN is.

Exit codes: 0 ready (with --live: it answers), 1 not ready, 2 no node answered, or the command line is wrong.";

/// Short, since a probe is repeated every few seconds.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The arguments of `quorate health`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct HealthArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Only check that the node answers, not that it is ready for requests
    #[arg(long)]
    live: bool,
    /// Check the node, test server or edge on this machine, at the address in its configuration file or QUORATE_ variables
    #[arg(long)]
    local: bool,
    /// Configuration file of that node
    #[arg(long, value_name = "FILE", requires = "local")]
    config: Option<PathBuf>,
}

pub(super) async fn run(args: HealthArgs) -> Result<Exit, Failure> {
    let limit = args.connection.timeout_or(TIMEOUT);
    let asked = async {
        if args.local {
            return local_node::ask(args.config.as_deref()).await;
        }
        args.connection.require_one_endpoint()?;
        let node = args.connection.open(limit)?;
        let answer = node.read(|node| async move { node.health().check(HealthCheckRequest::default()).await }).await;
        answer.map_err(|error| Failure::from(error).exiting(Exit::Unreachable))
    };
    let answer = tokio::time::timeout(limit, asked).await;
    let answer = answer.map_err(|_| Failure::with_exit(Exit::Unreachable, format!("no answer within {limit:?}")))??;
    let ready = answer.status() == ServingStatus::Serving;
    let warnings = if args.local { None } else { warnings(&args.connection, limit).await };
    let mut output = Output::new();
    if args.connection.json {
        let mut response = json!({ "live": true, "ready": ready });
        if let Some(warnings) = warnings {
            response["warnings"] = warnings.into();
        }
        output.json(&response)?;
    } else {
        output.line(if ready { "ready" } else { "not ready" })?;
        for warning in warnings.unwrap_or_default() {
            output.line(format_args!("warning: {warning}"))?;
        }
    }
    output.flush()?;
    Ok(if ready || args.live { Exit::Done } else { Exit::Failed })
}

/// The node's warnings for operators, which need a key. Failing to get them does not affect the health.
async fn warnings(connection: &ConnectionArgs, limit: Duration) -> Option<Vec<String>> {
    if !connection.has_key() {
        return None;
    }
    let node = connection.open(limit).ok()?;
    let asked = node.read(|node| async move { node.cluster().status(StatusRequest {}).await });
    Some(tokio::time::timeout(limit, asked).await.ok()?.ok()?.warnings)
}
