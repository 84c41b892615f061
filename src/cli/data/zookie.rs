//! `quorate zookie`: decodes zookies.

use clap::Subcommand;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::connection::DEFAULT_TIMEOUT;
use quorate_cli_common::consistency::bare_zookie;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::Output;
use quorate_convert::{Zookie, ZookieError};
use quorate_core::model::StoreId;
use quorate_wire::quorate::v1::{StatusRequest, StatusResponse};
use serde_json::{Value, json};

/// The arguments of `quorate zookie`.
#[derive(Debug, clap::Args)]
pub struct ZookieArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(subcommand)]
    command: ZookieCommand,
}

#[derive(Debug, Subcommand)]
enum ZookieCommand {
    /// Decode a zookie, and optionally compare it with a node's state
    Inspect(InspectArgs),
}

pub(super) async fn run(args: ZookieArgs) -> Result<Exit, Failure> {
    match args.command {
        ZookieCommand::Inspect(inspect) => self::inspect(&args.connection, &inspect).await,
    }
}

// `quorate zookie inspect`: decodes a zookie without a server, and can compare it with the state of a node.

const EXAMPLES: &str = "\
Examples:
  quorate zookie inspect AQECAwQFBgcICQoAAAAACwwNDiuVmO0
  quorate zookie inspect AQECAwQFBgcICQoAAAAACwwNDiuVmO0 --compare --endpoint node-2:50051

Without --compare, the command contacts no node. Exit codes: 5 the token is not a zookie, 6 it is damaged, 7 it comes \
from a newer version, 8 (with --compare) it belongs to another cluster.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct InspectArgs {
    /// The zookie, exactly as the response contained it
    token: String,
    /// Ask the node at --endpoint whether it belongs to the same cluster and has reached the zookie
    #[arg(long)]
    compare: bool,
}

pub(super) async fn inspect(connection: &ConnectionArgs, args: &InspectArgs) -> Result<Exit, Failure> {
    let decoded = Zookie::decode(bare_zookie(&args.token)).map_err(|error| undecodable(&error))?;
    let compared = if args.compare {
        let cluster = connection.open(DEFAULT_TIMEOUT)?;
        let status = cluster.read(async |node| node.cluster().status(StatusRequest {}).await).await?;
        Some((ZookieState::from_status(&decoded, &status), status))
    } else {
        None
    };
    let mut output = Output::new();
    if connection.json {
        output.json(&to_json(&decoded, compared.as_ref()))?;
    } else {
        output.line(format_args!("version  {}", decoded.version()))?;
        output.line(format_args!("lineage  {}", decoded.lineage))?;
        output.line(format_args!("shard    {}", decoded.shard))?;
        output.line(format_args!("index    {}", decoded.revision))?;
        if decoded.store != StoreId::DEFAULT {
            output.line(format_args!("store    {}", decoded.store))?;
        }
        if let Some((standing, status)) = &compared {
            output.line(standing.to_text(&decoded, status))?;
        }
    }
    output.flush()?;
    match compared {
        Some((ZookieState::Foreign, _)) => Ok(Exit::ForeignZookie),
        Some((ZookieState::Waiting, _)) => {
            Err(Failure::new("the node is not a member of any cluster, so there is nothing to compare with"))
        }
        Some((ZookieState::Expired | ZookieState::Reached | ZookieState::Behind | ZookieState::Unheard, _)) | None => {
            Ok(Exit::Done)
        }
    }
}

fn undecodable(error: &ZookieError) -> Failure {
    let exit = match error {
        ZookieError::NotAZookie | ZookieError::OfSpicedb => Exit::NotAZookie,
        ZookieError::Damaged => Exit::DamagedZookie,
        ZookieError::NewerVersion(_) | ZookieError::OfShard(_) => Exit::NewerZookie,
    };
    Failure::with_exit(exit, error.to_string())
}

/// The state of a node relative to a zookie.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ZookieState {
    /// The node is not a member of any cluster.
    Waiting,
    /// The zookie is of another cluster.
    Foreign,
    /// The node has applied the zookie's index, but no longer keeps that state: the zookie works as a lower bound, not
    /// for exact reads.
    Expired,
    /// The node has applied the zookie's index.
    Reached,
    /// The node knows that the index is committed, but has not applied it yet.
    Behind,
    /// The node does not know that this index is committed.
    Unheard,
}

impl ZookieState {
    fn from_status(zookie: &Zookie, status: &StatusResponse) -> Self {
        let index = zookie.revision.index();
        if status.lineage.is_empty() {
            Self::Waiting
        } else if status.lineage != zookie.lineage.to_string() {
            Self::Foreign
        } else if index < status.oldest_index {
            Self::Expired
        } else if index <= status.applied_index {
            Self::Reached
        } else if index <= status.committed_index {
            Self::Behind
        } else {
            Self::Unheard
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Foreign => "foreign",
            Self::Expired => "expired",
            Self::Reached => "reached",
            Self::Behind => "behind",
            Self::Unheard => "unheard",
        }
    }

    fn to_text(self, zookie: &Zookie, status: &StatusResponse) -> String {
        let node = status.node_id;
        let applied = status.applied_index;
        let committed = status.committed_index;
        let ahead = |of: u64| zookie.revision.index().saturating_sub(of);
        match self {
            Self::Waiting => "the node is new: it has not joined a cluster yet".to_owned(),
            Self::Foreign => format!("another cluster: node {node} belongs to {}", status.lineage),
            Self::Expired => format!(
                "reached, but too old: node {node} has history from {} on, so exact reads fail",
                status.oldest_index
            ),
            Self::Reached => {
                format!(
                    "reached: node {node} has applied {applied}, {} entries later",
                    applied - zookie.revision.index()
                )
            }
            Self::Behind => {
                format!("not yet: node {node} has applied {applied}, {} entries earlier", ahead(applied))
            }
            Self::Unheard => format!(
                "unknown: the last committed entry that node {node} knows is {committed}, {} entries earlier. Either the \
                 node is disconnected or behind, or the cluster lost data",
                ahead(committed)
            ),
        }
    }
}

fn to_json(zookie: &Zookie, compared: Option<&(ZookieState, StatusResponse)>) -> Value {
    let mut value = json!({
        "version": zookie.version(),
        "lineage": zookie.lineage.to_string(),
        "shard": zookie.shard,
        "index": zookie.revision.index(),
    });
    if zookie.store != StoreId::DEFAULT {
        value["store"] = json!(zookie.store.get());
    }
    if let Some((standing, status)) = compared {
        value["compared"] = json!({
            "standing": standing.name(),
            "node_id": status.node_id,
            "lineage": status.lineage,
            "applied_index": status.applied_index,
            "committed_index": status.committed_index,
            "oldest_index": status.oldest_index,
        });
    }
    value
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Lineage, Revision};

    use super::*;

    #[test]
    fn a_zookie_is_classified_against_the_status_of_a_node() {
        let zookie = Zookie { lineage: Lineage(0xab), shard: 0, revision: Revision::new(10), store: StoreId::DEFAULT };
        let status = |lineage: &str, applied_index, committed_index| StatusResponse {
            lineage: lineage.to_owned(),
            applied_index,
            committed_index,
            ..StatusResponse::default()
        };
        let own = "00000000000000ab";
        for (status, expected) in [
            (status("", 0, 0), ZookieState::Waiting),
            (status("00000000000000ac", 99, 99), ZookieState::Foreign),
            (status(own, 10, 10), ZookieState::Reached),
            (status(own, 12, 12), ZookieState::Reached),
            (StatusResponse { oldest_index: 10, ..status(own, 12, 12) }, ZookieState::Reached),
            (StatusResponse { oldest_index: 11, ..status(own, 12, 12) }, ZookieState::Expired),
            (status(own, 9, 10), ZookieState::Behind),
            (status(own, 9, 9), ZookieState::Unheard),
        ] {
            let found = ZookieState::from_status(&zookie, &status);
            assert_eq!(found, expected, "{status:?}");
            assert!(!found.to_text(&zookie, &status).is_empty());
        }
    }

    #[test]
    fn each_decoding_error_has_its_own_exit_code() {
        let good =
            Zookie { lineage: Lineage(7), shard: 0, revision: Revision::new(9), store: StoreId::DEFAULT }.encode();
        let damaged = format!("{}B{}", &good[..8], &good[9..]);
        for (token, exit) in [
            ("GhUKEzE2", Exit::NotAZookie),
            ("GgQKAjQy", Exit::NotAZookie),
            (damaged.as_str(), Exit::DamagedZookie),
            ("AwAAAAAA", Exit::NewerZookie),
        ] {
            assert_ne!(token, good);
            assert_eq!(undecodable(&Zookie::decode(token).unwrap_err()).exit(), exit, "{token}");
        }
    }
}
