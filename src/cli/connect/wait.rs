//! `quorate connect wait`: waits until the cluster has the changes of a source (the database or topics that a connector
//! reads) up to a PostgreSQL LSN or a Kafka time, and prints the zookie of that state.

use std::pin::pin;
use std::time::Duration;

use jiff::Timestamp;
use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{counted, note, print_answer};
use quorate_connect::postgres::{Lsn, end_of_record, parse_lsn};
use quorate_core::model::UtcTime;
use quorate_core::text_encoding::ShellCommand;
use quorate_wire::quorate::v1::{ListSourcesRequest, ReadSourceRowsRequest, RowState, WaitForSourceRequest};
use serde_json::json;

const EXAMPLES: &str = "\
Examples:
  quorate connect wait crm --lsn 0/16B3748
  quorate connect wait crm --time now

Ask PostgreSQL for the LSN right after the commit: SELECT pg_current_wal_insert_lsn(). A check with the printed \
zookie sees everything that was committed before; for Kafka, everything that the topics had at that time. Rows that \
failed, so that some or all of their relationships are missing, are named in a warning.";

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// A shorter wait needs no explanation.
const QUIET: Duration = Duration::from_secs(10);
/// The most failed rows that are named.
const MAX_NAMED_ROWS: usize = 20;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct WaitArgs {
    /// Name of the source, as in its mapping
    #[arg(value_name = "NAME")]
    name: String,
    /// Position in the log of PostgreSQL
    #[arg(long, value_name = "LSN", value_parser = read_lsn, required_unless_present = "time", conflicts_with = "time")]
    lsn: Option<Lsn>,
    /// Point in time, for Kafka topics, such as 2030-01-31T12:00:00Z, or now
    #[arg(long, value_name = "TIME", value_parser = read_time)]
    time: Option<u64>,
}

fn read_lsn(text: &str) -> Result<Lsn, String> {
    parse_lsn(text).map(end_of_record).ok_or_else(|| "write it as PostgreSQL does: 0/16B3748".to_owned())
}

/// Parses a time to milliseconds since 1970, the unit of the connector.
fn read_time(text: &str) -> Result<u64, String> {
    let time = if text == "now" { Some(Timestamp::now().into()) } else { UtcTime::parse(text) };
    time.and_then(UtcTime::millis)
        .map(|time| time.0)
        .ok_or_else(|| "write it as 2030-01-31T12:00:00Z, or as now".to_owned())
}

pub(super) async fn run(connection: &ConnectionArgs, args: WaitArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let (is_kafka, version) = match (args.lsn, args.time) {
        (Some(lsn), _) => (false, lsn),
        (None, time) => (true, time.unwrap_or_default()),
    };
    require_source_kind(&cluster, &args.name, is_kafka).await?;
    let request = WaitForSourceRequest { source: args.name.clone(), version, position_only: false };
    let mut answer = pin!(cluster.read(async |node| node.connectors().wait_for_source(request.clone()).await));
    let zookie = if let Ok(answer) = tokio::time::timeout(QUIET, &mut answer).await {
        answer
    } else {
        if !connection.json {
            note(format_args!(
                "waiting: no answer for source {} yet; `{}` shows its state",
                args.name,
                ShellCommand::new("connect sources list").store(connection.store())
            ));
        }
        answer.await
    };
    let zookie = zookie?.zookie;
    let mut answer = json!({ "zookie": zookie });
    let failed = failed_rows(connection, &cluster, &args.name).await;
    if !failed.is_empty() {
        answer["failed_rows"] = json!(failed);
    }
    print_answer(connection.json, answer, zookie)
}

/// Warns of the rows whose relationships the zookie lacks because they are unusable, and returns the first of them.
async fn failed_rows(connection: &ConnectionArgs, cluster: &Connection, source: &str) -> Vec<serde_json::Value> {
    let hint = format!("see `{}`", ShellCommand::new("connect sources rows").arg(source).store(connection.store()));
    let list = ListSourcesRequest { source: source.to_owned() };
    let listed = cluster.read(async |node| node.connectors().list_sources(list.clone()).await).await;
    let counts = listed.ok().and_then(|listed| listed.sources.first()?.counts).unwrap_or_default();
    let unapplied = counts.dead + counts.retries + counts.parked;
    if unapplied == 0 {
        return Vec::new();
    }
    let request = ReadSourceRowsRequest { source: source.to_owned(), only_unapplied: true, ..Default::default() };
    // A key that may wait need not be one that may see rows.
    let Ok(page) = cluster.read(async |node| node.connectors().read_source_rows(request.clone()).await).await else {
        note(format_args!("warning: {} not applied; {hint}", counted(unapplied, "row is", "rows are")));
        return Vec::new();
    };
    let mut rows = page.rows.into_iter().filter(|row| row.state() != RowState::Parked);
    let mut named = Vec::new();
    for row in rows.by_ref().take(MAX_NAMED_ROWS) {
        note(format_args!("warning: the row {} of {} is not applied in full: {}", row.key, row.table, row.reason));
        named.push(json!({ "table": row.table, "key": row.key, "reason": row.reason }));
    }
    if rows.next().is_some() || !page.cursor.is_empty() {
        note(format_args!("warning: further rows are not applied; {hint}"));
    }
    named
}

/// Fails if the position is for another kind of source: LSNs are for databases, times for topics.
async fn require_source_kind(cluster: &Connection, name: &str, is_kafka: bool) -> Result<(), Failure> {
    let request = ListSourcesRequest { source: name.to_owned() };
    let lineage = cluster
        .read(async |node| node.connectors().list_sources(request.clone()).await)
        .await?
        .sources
        .into_iter()
        .next()
        .map(|source| source.lineage)
        .unwrap_or_default();
    match (lineage.split(' ').next(), is_kafka) {
        (Some("kafka"), false) => Err(Failure::usage(format!("source {name} follows topics: use --time"))),
        (Some("lines"), _) => {
            Err(Failure::usage(format!("source {name} reads lines, which have no position to wait for"))
                .hint("`quorate connect run --once` ends when all lines are stored"))
        }
        (Some("postgresql"), true) => Err(Failure::usage(format!("source {name} follows a database: use --lsn"))),
        _ => Ok(()),
    }
}
