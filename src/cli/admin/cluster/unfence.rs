//! `quorate cluster unfence`: shows why a node is fenced (it neither votes nor answers), and lifts the fence on
//! request. Lifting the fence may lose acknowledged writes, so the command also shows the risk.

use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::print_answer;
use quorate_wire::quorate::v1::{UnfenceRequest, UnfenceResponse};
use serde_json::json;

const EXAMPLES: &str = "\
Examples:
  quorate cluster unfence --endpoint node-2:50051    only shows the risk
  quorate cluster unfence --endpoint node-2:50051 --accept-risk

A node is fenced if it is a copy of another, has lost log entries, or has diverged from the majority. Replacing the node is \
safe; lifting its fence is not. Use this if the cluster has no quorum without the node.

Send the command to the fenced node. Without --accept-risk, the exit code is 2 if the node is fenced.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct UnfenceArgs {
    /// Lift the fence, although acknowledged writes may be lost
    #[arg(long)]
    accept_risk: bool,
}

pub(super) async fn run(connection: &ConnectionArgs, args: UnfenceArgs) -> Result<Exit, Failure> {
    connection.require_one_endpoint()?;
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let request = UnfenceRequest { accept_risk: args.accept_risk };
    let UnfenceResponse { reason, risk, changed } =
        cluster.write(async |node| node.cluster().unfence(request).await).await?;
    let document = json!({ "reason": reason, "risk": risk, "changed": changed });
    if reason.is_empty() {
        return print_answer(connection.json, document, "this node is not fenced");
    }
    if changed {
        return print_answer(connection.json, document, format!("the fence is lifted\nat risk: {risk}"));
    }
    print_answer(
        connection.json,
        document,
        format!("this node is fenced: {reason}\nat risk without the fence: {risk}"),
    )?;
    Err(Failure::usage("nothing was changed: this needs --accept-risk"))
}
