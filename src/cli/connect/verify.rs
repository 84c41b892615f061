//! `quorate connect verify`: compares the rows of a source (the database or topics that a connector reads) with the
//! rows that the cluster has stored for it. With `--repair`, it also repairs the differences of a PostgreSQL source.

use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::time::Duration;

use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::duration::parse_timeout;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, confirm, note};
use quorate_connect::cluster_api::ConnectorApi as _;
use quorate_connect::events::ConnectorEvent;
use quorate_connect::kafka::{self, DatabaseRows};
use quorate_connect::mapping::{Mapping, TableName};
use quorate_connect::postgres::{PostgresConnector, verify};
use quorate_connect::source_lease::SourceClaim;
use quorate_connect::verification::{Comparison, Difference};
use quorate_wire::quorate::v1::ListSourcesRequest;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::check::for_store;
use super::exported_rows;
use super::source_args::{Location, SourceArgs, failed, missing};
use crate::ConnectorClient;

const EXAMPLES: &str = "\
Examples:
  quorate connect verify crm.toml --source postgresql://quorate@db.internal/crm
  quorate connect verify crm.toml --source postgresql://quorate@db.internal/crm --repair
  quorate connect verify shop.toml --rows shop.staff=staff.csv

Compares while both sides change, and needs a connector that follows the source. The exit code is 1 if something differs. \
With --repair, all rows are read again; the source's connector pauses meanwhile, and continues afterwards.

A Kafka source is compared with the database behind its topics: name PostgreSQL with --source, or export the rows of any \
database. With --rows, --source may name the topics; rows that have changed since their export are then ignored.";

const KAFKA_REPAIR: &str = "to repair a Kafka source, have Debezium take a blocking snapshot of the tables that differ; see \
                            docs/integrate/kafka.md#repair";

/// The maximum number of differences that are printed.
const SHOWN: usize = 100;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Repair the differences
    #[arg(long)]
    repair: bool,
    /// With --repair: do not ask before more than 5 % of the rows are removed
    #[arg(long, requires = "repair")]
    yes: bool,
    /// Name of the replication slot, if `run` has one
    #[arg(long, value_name = "NAME")]
    slot: Option<String>,
    /// Name of the publication, if `run` has one
    #[arg(long, value_name = "NAME")]
    publication: Option<String>,
    /// For a Kafka source: all rows of a mapped table, as CSV or JSON lines; once for each table
    #[arg(long, value_name = "TABLE=FILE", value_parser = exported_rows::parse_argument)]
    rows: Vec<(TableName, PathBuf)>,
    /// For a Kafka source: how long a change may be on its way
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_timeout)]
    max_lag: Duration,
}

pub(super) async fn run(connection: &ConnectionArgs, args: VerifyArgs) -> Result<Exit, Failure> {
    let (mapping, location) = args.source.read()?;
    let rows = if args.rows.is_empty() {
        DatabaseRows::Postgres(location.ok_or_else(missing)?.database()?)
    } else {
        let tables =
            args.rows.iter().map(|(table, file)| exported_rows::read(table, file)).collect::<Result<_, _>>()?;
        let topics = if let Some(Location::Kafka(address)) = location { Some(address) } else { None };
        DatabaseRows::Exported { tables, topics }
    };
    let (mapping, _) = for_store(connection, mapping).await?;
    let cluster = ConnectorClient::open(connection)?;
    let listed = cluster.list(ListSourcesRequest { source: mapping.source().to_owned() }).await;
    let is_kafka = match listed {
        Ok(listed) => listed.sources.iter().any(kafka::is_kafka),
        Err(error) => return Err(failed(&error.into())),
    };
    if is_kafka {
        if args.repair {
            return Err(
                Failure::usage("--repair works only for a source that follows PostgreSQL directly").hint(KAFKA_REPAIR)
            );
        }
        let found = kafka::verify(&rows, &mapping, &cluster, args.max_lag).await.map_err(|trouble| failed(&trouble))?;
        show(connection.json, &found)?;
        if let Err(trouble) = kafka::record_verification(&cluster, &take_over(&mapping, "verify"), &found).await {
            note(format_args!("warning: `sources list` will not show this result: {trouble}"));
        }
        if found.differences.is_empty() {
            return Ok(Exit::Done);
        }
        note(KAFKA_REPAIR);
        return Ok(Exit::Failed);
    }
    let DatabaseRows::Postgres(address) = rows else {
        return Err(Failure::usage(format!("source {} follows no topics, so --rows does not apply", mapping.source())));
    };
    let found = verify(&address, &mapping, &cluster).await.map_err(|trouble| failed(&trouble))?;
    show(connection.json, &found)?;
    if found.differences.is_empty() {
        return Ok(Exit::Done);
    }
    if !args.repair {
        return Ok(Exit::Failed);
    }
    let gone = found.differences.iter().filter(|difference| difference.source.is_none()).count() as u64;
    let is_much = gone * 20 > found.rows + gone;
    if is_much && !args.yes && !may_remove(gone, found.rows + gone)? {
        return Ok(Exit::Failed);
    }
    let claim = take_over(&mapping, "repair");
    let VerifyArgs { slot, publication, .. } = args;
    let job = PostgresConnector {
        address,
        mapping,
        claim,
        slot,
        publication,
        reconcile: true,
        once: true,
        confirmed: is_much || args.yes,
        compares: false,
    };
    let on_event = |news: ConnectorEvent| note(news);
    job.follow(&cluster, &on_event, &CancellationToken::new()).await.map_err(|trouble| failed(&trouble))?;
    note("repaired");
    Ok(Exit::Done)
}

/// The claim with which this command takes the source from its connector.
fn take_over(mapping: &Mapping, purpose: &str) -> SourceClaim {
    let holder = format!("{purpose}:{:08x}", rand::random::<u32>());
    SourceClaim {
        source: mapping.source().to_owned(),
        holder,
        lapses_after: Duration::from_secs(10),
        take_over: true,
        max_silence_ms: None,
    }
}

fn show(json: bool, found: &Comparison) -> Result<(), Failure> {
    let mut output = Output::new();
    let count = found.differences.len();
    if json {
        for Difference { table, key, source, cluster } in &found.differences {
            output.json(&json!({ "table": table, "key": key, "source": source, "cluster": cluster }))?;
        }
        return output.flush();
    }
    let text = |given: &Option<String>| match given.as_deref() {
        None => "no such row".to_owned(),
        Some("") => "nothing".to_owned(),
        Some(given) => given.to_owned(),
    };
    for Difference { table, key, source, cluster } in found.differences.iter().take(SHOWN) {
        output.line(format_args!("{table} {key}"))?;
        output.line(format_args!("  source:  {}", text(source)))?;
        output.line(format_args!("  cluster: {}", text(cluster)))?;
    }
    let more = if found.has_more { " or more" } else { "" };
    output.line(format_args!("{} rows compared, {count}{more} differ", found.rows))?;
    output.flush()
}

fn may_remove(gone: u64, rows: u64) -> Result<bool, Failure> {
    note(format_args!("{gone} of {rows} rows are not in the source, and would lose their relationships"));
    if !io::stdin().is_terminal() {
        return Err(Failure::usage("nothing was repaired: confirmation needs a terminal")
            .hint("add --yes to remove them without confirmation"));
    }
    confirm("Remove?")
}
