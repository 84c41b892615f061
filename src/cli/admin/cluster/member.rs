//! `quorate cluster promote`, `demote` and `remove`: changes to one member, by its id.

use std::time::Duration;

use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{note, print_answer};
use quorate_wire::quorate::v1::{DemoteRequest, PromoteRequest, RemoveRequest};
use serde_json::json;

pub(super) const PROMOTE_EXAMPLES: &str = "\
Examples:
  quorate cluster promote 4

Any node accepts this command. The learner gets its vote once it has caught up. Refused unless the leader reaches a \
majority of both the old and the new voters.

New nodes need no promotion: `quorate cluster join` makes them voters unless you add --learner.";

pub(super) const DEMOTE_EXAMPLES: &str = "\
Examples:
  quorate cluster demote 4

Any node accepts this command. The node keeps its data and still serves every read, but writes no longer wait for it, \
unless it holds a read lease. A leader first transfers leadership. Refused for the last voter, and unless the leader reaches a \
majority of both the old and the new voters.";

pub(super) const REMOVE_EXAMPLES: &str = "\
Examples:
  quorate cluster remove 4 --endpoint node-1:50051

Any other member accepts this command; the node to remove may be down. A removed node answers no requests, and its id is \
never used again. To use the machine again, move the data directory away and join as a new node. Refused unless the \
leader reaches a majority of both the old and the new voters.";

/// Long enough for a learner to catch up, or a leader to hand over.
const MEMBER_CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time after which a person begins to wonder.
const WAIT_NOTICE_AFTER: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
pub(super) struct MemberArgs {
    /// Id of the node, as `quorate cluster status` shows it
    #[arg(value_name = "NODE", value_parser = parse_node_id)]
    node: u64,
}

/// Parses the id of a node. The error explains where to find it, since people often try the node's name.
pub(super) fn parse_node_id(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(id) if id > 0 => Ok(id),
        _ => Err("it is the number in the column NODE of `quorate cluster status`".to_owned()),
    }
}

pub(super) async fn promote(connection: &ConnectionArgs, args: MemberArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(MEMBER_CHANGE_TIMEOUT)?;
    let node_id = args.node;
    let asked = cluster.write(async |node| node.cluster().promote(PromoteRequest { node_id }).await);
    let answer = await_with_notice(connection, asked).await?;
    done(connection, node_id, answer.changed, "has a vote")
}

pub(super) async fn demote(connection: &ConnectionArgs, args: MemberArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(MEMBER_CHANGE_TIMEOUT)?;
    let node_id = args.node;
    let asked = cluster.write(async |node| node.cluster().demote(DemoteRequest { node_id }).await);
    let answer = await_with_notice(connection, asked).await?;
    done(connection, node_id, answer.changed, "is a learner")
}

pub(super) async fn remove(connection: &ConnectionArgs, args: MemberArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(MEMBER_CHANGE_TIMEOUT)?;
    let node_id = args.node;
    let asked = cluster.write(async |node| node.cluster().remove(RemoveRequest { node_id }).await);
    let answer = await_with_notice(connection, asked).await?;
    done(connection, node_id, answer.changed, "is removed")
}

/// Waits for `answer`, and says so after a while: if there is no leader, the node waits for one until the time limit.
async fn await_with_notice<T>(connection: &ConnectionArgs, answer: impl Future<Output = T>) -> T {
    tokio::pin!(answer);
    if let Ok(answer) = tokio::time::timeout(WAIT_NOTICE_AFTER, &mut answer).await {
        return answer;
    }
    if !connection.json {
        note("still waiting; `quorate cluster status` shows whether there is a leader");
    }
    answer.await
}

fn done(connection: &ConnectionArgs, node_id: u64, changed: bool, what: &str) -> Result<Exit, Failure> {
    let already = if changed { "" } else { " already" };
    print_answer(
        connection.json,
        json!({ "node_id": node_id, "changed": changed }),
        format_args!("node {node_id} {what}{already}"),
    )
}
