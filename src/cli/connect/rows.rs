//! `quorate connect sources rows`: lists the waiting and failed rows of a source (the database or topics that a
//! connector reads), with the reasons. On request, it also lists the rows without problems.

use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, table};
use quorate_validation::text_format::relationship_syntax::RelationshipText;
use quorate_wire::quorate::v1::{ReadSourceRowsRequest, RowState, SourceRow};
use serde_json::json;

use super::source_args::stored_table;

const EXAMPLES: &str = "\
Examples:
  quorate connect sources rows crm
  quorate connect sources rows crm --all --table public.members";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RowsArgs {
    /// Name of the source, as in its mapping
    #[arg(value_name = "NAME")]
    name: String,
    /// Also list rows without problems
    #[arg(long)]
    all: bool,
    /// Only rows of this table
    #[arg(long, value_name = "TABLE")]
    table: Option<String>,
}

pub(super) async fn run(cluster: &Connection, json: bool, args: RowsArgs) -> Result<Exit, Failure> {
    let mut request = ReadSourceRowsRequest {
        source: args.name,
        only_unapplied: !args.all,
        table: args.table.map(stored_table).unwrap_or_default(),
        ..ReadSourceRowsRequest::default()
    };
    let mut output = Output::new();
    loop {
        let page = cluster.read(async |node| node.connectors().read_source_rows(request.clone()).await).await?;
        if json {
            page.rows.into_iter().try_for_each(|row| output.json(&to_json(row)))?;
        } else if !page.rows.is_empty() {
            let mut rows = table(&["TABLE", "KEY", "STATE", "RELATIONSHIPS OR REASON"]);
            for row in page.rows {
                let given = relationships(&row).join("  ");
                let message = match row.state() {
                    _ if row.reason.is_empty() => given,
                    RowState::Dead | RowState::Retry if !given.is_empty() => {
                        format!("{}; it gives only {given}", row.reason)
                    }
                    _ => row.reason.clone(),
                };
                rows.add_row([row.table.clone(), row.key.clone(), state(&row).to_owned(), message]);
            }
            output.table(&rows)?;
        }
        if page.cursor.is_empty() || output.is_abandoned() {
            break;
        }
        request.cursor = page.cursor;
    }
    output.flush()?;
    Ok(Exit::Done)
}

fn relationships(row: &SourceRow) -> Vec<String> {
    row.relationships.iter().map(|given| RelationshipText::from_wire(given.clone()).to_string()).collect()
}

fn state(row: &SourceRow) -> &'static str {
    match row.state() {
        RowState::Unspecified => "unknown",
        RowState::Applied => "applied",
        RowState::ParkedForSchema => "waits for the schema",
        RowState::Parked => "waits",
        RowState::Dead => "failed",
        RowState::Retry => "will be retried",
    }
}

fn to_json(row: SourceRow) -> serde_json::Value {
    json!({
        "table": row.table,
        "key": row.key,
        "version": row.version,
        "state": state(&row),
        "reason": row.reason,
        "since": row.since.as_ref().map(ToString::to_string),
        "relationships": relationships(&row),
    })
}
