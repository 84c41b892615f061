//! `quorate cluster compact`: has one member after the other remove deleted data from its disk, and reports what each verified.

use std::time::Duration;

use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::print_line;
use quorate_convert::Zookie;
use quorate_wire::quorate::v1::{CompactRequest, Member, StatusRequest, StatusResponse};
use serde_json::json;

use super::member::parse_node_id;
use super::status::ask_a_member;

const EXAMPLES: &str = "\
Examples:
  quorate cluster compact
  quorate cluster compact --node 3

One member after the other rewrites its state, its log and its snapshot, and keeps serving meanwhile. Each needs free disk \
space for a copy of its state. What is still in the history stays: pass the zookie of a deletion as --zookie to verify that \
the deletion is covered. The command fails unless every member succeeds. Earlier backups, audit files and edges do not change.";

/// Long enough to rewrite terabytes.
const TIMEOUT: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CompactArgs {
    /// Fail unless what this write deleted is gone
    #[arg(long, value_name = "ZOOKIE", value_parser = Zookie::decode)]
    zookie: Option<Zookie>,
    /// Only this member
    #[arg(long, value_name = "NODE", value_parser = parse_node_id)]
    node: Option<u64>,
}

pub(super) async fn run(connection: &ConnectionArgs, args: CompactArgs) -> Result<Exit, Failure> {
    let (_, status) = ask_a_member(connection).await?;
    if args.zookie.is_some_and(|zookie| format!("{:016x}", zookie.lineage) != status.lineage) {
        return Err(Failure::with_exit(Exit::ForeignZookie, "nothing was compacted: the zookie is of another cluster"));
    }
    let needed = args.zookie.map_or(0, |zookie| zookie.revision.index());
    let oldest = status.oldest_index;
    if oldest < needed {
        let message =
            format!("nothing was compacted: the write at index {needed} is in the history, which begins at {oldest}");
        return Err(Failure::new(message)
            .hint("repeat the command once `history.retain_ms` and `history.retain_entries` have passed"));
    }
    let members = status.members.iter().filter(|member| args.node.is_none_or(|node| node == member.node_id));
    let mut nodes = Vec::new();
    let mut exit = Exit::Done;
    for member in members {
        let node_id = member.node_id;
        let compacted = compact(connection, &status, member).await.and_then(|index| match index >= needed {
            true => Ok(index),
            false => {
                Err(Failure::new(format!("compacted only up to index {index}: the node lags, or a read holds history")))
            }
        });
        let text = match compacted {
            Ok(index) => {
                nodes.push(json!({ "node_id": node_id, "compacted_index": index }));
                format!("what was deleted up to index {index} is gone from its databases and snapshots")
            }
            Err(failure) => {
                exit = Exit::Failed;
                nodes.push(json!({ "node_id": node_id, "error": failure.message() }));
                format!("NOT VERIFIED: {}", failure.message())
            }
        };
        if !connection.json {
            print_line(format_args!("node {node_id}: {text}"))?;
        }
    }
    if nodes.is_empty() {
        return Err(Failure::new("nothing was compacted: there is no such member").hint("see `quorate cluster status`"));
    }
    if connection.json {
        print_line(json!({ "nodes": nodes, "complete": exit == Exit::Done }))?;
    }
    Ok(exit)
}

/// Returns the index up to which `member` has verified that deleted data is gone.
async fn compact(connection: &ConnectionArgs, cluster: &StatusResponse, member: &Member) -> Result<u64, Failure> {
    let timeout = connection.timeout_or(TIMEOUT);
    let advertised = connection.open_at(&member.client_address, DEFAULT_TIMEOUT)?;
    let node = match identify(&advertised, cluster, member).await {
        Ok(()) => connection.open_at(&member.client_address, timeout)?,
        // The advertised address may be unreachable from here, as behind a forwarded port.
        Err(_) if member.node_id == cluster.node_id => connection.open(timeout)?,
        Err(failure) => return Err(failure),
    };
    let answer = node.write(async |node| node.cluster().compact(CompactRequest {}).await).await?;
    if answer.node_id != member.node_id {
        return Err(Failure::new(format!("node {} answered instead", answer.node_id)));
    }
    Ok(answer.compacted_index)
}

/// Fails unless `member` answers at `node`.
async fn identify(node: &Connection, cluster: &StatusResponse, member: &Member) -> Result<(), Failure> {
    let status = node.read(async |node| node.cluster().status(StatusRequest {}).await).await?;
    if status.node_id == member.node_id && status.lineage == cluster.lineage {
        return Ok(());
    }
    Err(Failure::new(format!("another node answers at {}", member.client_address)))
}
