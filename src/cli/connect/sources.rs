//! `quorate connect sources`: registers, lists, changes and removes sources. A source is a database, Kafka topics, a
//! file or an identity provider whose rows a connector turns into relationships.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use jiff::Timestamp;
use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::max_silence::MaxSilence;
use quorate_cli_common::output::{Output, note, print_answer, print_line, table};
use quorate_connect::kafka::{self, Verification};
use quorate_connect::postgres::ServerLog;
use quorate_connect::scim;
use quorate_connect::source_registration::register;
use quorate_core::model::StoreRef;
use quorate_core::text_encoding::ShellCommand;
use quorate_wire::quorate::v1::{
    ConfirmSweepRequest, JobPhase, ListSourcesRequest, ReconcilePhase, RemoveSourceRequest, RetryRowsRequest,
    SetMaxSilenceRequest, Source, SourceCounts, SourceFindings, SourceProgress,
};
use serde_json::json;

use super::rows::{self, RowsArgs};
use super::source_args::{AddressArgs, Location, failed, read_mapping, stored_table};
use crate::ConnectorClient;

const LIST: &str = "\
Examples:
  quorate connect sources list
  quorate connect sources list --json      one document per line
  quorate connect sources list --source postgresql://quorate@db.internal/crm

BEHIND is the size of the log that is not stored yet. With --source, the value comes from the database; otherwise it is the \
connector's last report, and unknown while no connector runs.

Only the connector of a source can write the relations that the source owns.";

const CONFIRM: &str = "\
Examples:
  quorate connect sources confirm crm

After a full resync, a connector waits for confirmation before it removes more than 5 % of the known rows, or a ban that \
Kafka may have lost. This command confirms one such removal. For SCIM, the command declares that the identity provider has \
sent everything: whatever was not sent is removed.";

const LIMIT: &str = "\
Examples:
  quorate connect sources limit crm --max-silence 2h
  quorate connect sources limit crm --off
  quorate connect sources limit crm --clear

Once the cluster has not known the source to be current for that long, queries that depend on the source's relations fail \
with UNAVAILABLE, until the source has caught up. A quiet database is current.

The connector chooses that time with --max-silence. This command is for emergencies: what it sets overrides the connector's \
choice, until --clear.";

const RETRY: &str = "\
Examples:
  quorate connect sources retry crm
  quorate connect sources retry crm --table public.members --row 17";

const REMOVE: &str = "\
Examples:
  quorate connect sources remove crm
  quorate connect sources remove crm --keep-relationships

Stop its connector first. In the database, also drop its replication slot and publication; until then, the server keeps \
its log:
  SELECT pg_drop_replication_slot('quorate_crm'); DROP PUBLICATION quorate_crm;";

const REGISTER: &str = "\
Examples:
  quorate connect sources register crm.toml

Needs a key with the scope `schema`. Then a connector whose key has `read` and `connect` can write these relations, and \
nobody else can.";

#[derive(Debug, Subcommand)]
pub(super) enum SourcesCommand {
    /// Create a source, or change which relations it owns
    Register(RegisterArgs),
    /// List the sources and their progress
    #[command(after_help = LIST)]
    List(ListArgs),
    /// List rows that wait or failed, and why
    Rows(RowsArgs),
    /// Allow a source to remove many rows
    #[command(after_help = CONFIRM)]
    Confirm(NameArgs),
    /// Override the maximum silence of a source
    Limit(LimitArgs),
    /// Retry failed rows
    Retry(RetryArgs),
    /// Remove a source with its relationships
    Remove(RemoveArgs),
}

#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    address: AddressArgs,
}

#[derive(Debug, clap::Args)]
#[command(after_help = REGISTER)]
pub(super) struct RegisterArgs {
    /// Mapping file
    #[arg(value_name = "MAPPING")]
    mapping: PathBuf,
}

#[derive(Debug, clap::Args)]
pub(super) struct NameArgs {
    /// Name of the source, as in its mapping
    #[arg(value_name = "NAME")]
    name: String,
}

#[derive(Debug, clap::Args)]
#[command(after_help = LIMIT)]
pub(super) struct LimitArgs {
    #[command(flatten)]
    source: NameArgs,
    /// Maximum silence: 5s to 24h, or off
    #[arg(long, value_name = "DURATION|off", required_unless_present_any = ["off", "clear"])]
    max_silence: Option<MaxSilence>,
    /// Lift the limit
    #[arg(long, conflicts_with = "max_silence")]
    off: bool,
    /// Use the connector's choice again
    #[arg(long, conflicts_with_all = ["max_silence", "off"])]
    clear: bool,
}

#[derive(Debug, clap::Args)]
#[command(after_help = RETRY)]
pub(super) struct RetryArgs {
    #[command(flatten)]
    source: NameArgs,
    /// Only rows of this table
    #[arg(long, value_name = "TABLE")]
    table: Option<String>,
    /// Only the row with this key
    #[arg(long, value_name = "KEY", requires = "table")]
    row: Option<String>,
}

#[derive(Debug, clap::Args)]
#[command(after_help = REMOVE)]
pub(super) struct RemoveArgs {
    #[command(flatten)]
    source: NameArgs,
    /// Keep the relationships; any key with the scope write can then change them
    #[arg(long)]
    keep_relationships: bool,
    #[command(flatten)]
    awaits: AwaitArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, command: SourcesCommand) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    match command {
        SourcesCommand::Register(args) => register_mapping(connection, &args.mapping).await,
        SourcesCommand::List(args) => list(connection, &cluster, &args.address).await,
        SourcesCommand::Rows(args) => rows::run(&cluster, connection.json, args).await,
        SourcesCommand::Confirm(args) => confirm(&cluster, connection.json, args).await,
        SourcesCommand::Limit(args) => limit(&cluster, connection.json, args).await,
        SourcesCommand::Retry(args) => retry(&cluster, connection.json, args).await,
        SourcesCommand::Remove(args) => remove(connection, &cluster, args).await,
    }
}

async fn register_mapping(connection: &ConnectionArgs, file: &Path) -> Result<Exit, Failure> {
    let mapping = read_mapping(file)?;
    register(&ConnectorClient::open(connection)?, &mapping).await.map_err(|trouble| failed(&trouble))?;
    let relations: Vec<String> = mapping.relations().iter().map(|(of, name)| format!("{of}#{name}")).collect();
    print_answer(
        connection.json,
        json!({ "name": mapping.source(), "relations": relations }),
        format_args!("source {} owns {}", mapping.source(), relations.join(", ")),
    )
}

async fn list(connection: &ConnectionArgs, cluster: &Connection, address: &AddressArgs) -> Result<Exit, Failure> {
    let json = connection.json;
    let listed = cluster.read(async |node| node.connectors().list_sources(ListSourcesRequest::default()).await);
    let mut sources = listed.await?.sources;
    let log = server_log(address, &sources).await;
    let mut is_known = Vec::new();
    for source in &mut sources {
        let reported = log.as_ref().and_then(|log| log.behind(source));
        is_known.push(reported.is_some() || source.held);
        if let (Some(behind), Some(progress)) = (reported, &mut source.progress) {
            progress.behind = behind;
        }
    }
    let mut output = Output::new();
    if json {
        let documents =
            sources.iter().zip(&is_known).map(|(source, is_known)| to_json(source, *is_known, connection.store()));
        documents.into_iter().try_for_each(|document| output.json(&document))?;
    } else {
        let mut rows = table(&["NAME", "STATE", "POSITION", "BEHIND", "ROWS", "WAIT", "FAILED", "HOLDER"]);
        for (source, is_known) in sources.iter().zip(&is_known) {
            let SourceCounts { applied, parked, dead, .. } = source.counts.unwrap_or_default();
            let SourceProgress { position, behind, .. } = source.progress.clone().unwrap_or_default();
            let behind = if *is_known { behind.to_string() } else { "unknown".to_owned() };
            let [applied, parked, dead] = [applied, parked, dead].map(|number| number.to_string());
            let state = status(source).to_owned();
            rows.add_row([source.name.clone(), state, position, behind, applied, parked, dead, source.holder.clone()]);
        }
        output.table(&rows)?;
        for source in &sources {
            output.line(format_args!("source {} owns {}", source.name, relations(source).join(", ")))?;
        }
        for finding in sources.iter().flat_map(|source| findings(source, connection.store())) {
            output.line(finding)?;
        }
    }
    output.flush()?;
    for source in sources.iter().filter(|_| !json) {
        let trouble = source.progress.as_ref().map(|progress| progress.trouble.as_str()).unwrap_or_default();
        if !trouble.is_empty() {
            note(format_args!("{}: {trouble}", source.name));
        }
    }
    Ok(Exit::Done)
}

/// The log of the database that the user named, if a source follows one there.
async fn server_log(address: &AddressArgs, sources: &[Source]) -> Option<ServerLog> {
    if !sources.iter().any(|source| source.lineage.starts_with("postgresql ")) {
        return None;
    }
    // What is in the environment may be meant for another command.
    let Ok(Some(Location::Postgres(address))) = address.location() else { return None };
    match ServerLog::read(&address).await {
        Ok(log) => Some(log),
        Err(error) => {
            note(format_args!("the database does not say how far the sources are behind it: {error}"));
            None
        }
    }
}

/// What the connector of a source found out about it.
fn findings(source: &Source, store: Option<&StoreRef>) -> Vec<String> {
    let name = &source.name;
    let command = |words| ShellCommand::new(words).arg(name).store(store);
    let found = source.findings.unwrap_or_default();
    let mut lines = scim::describe(source, store);
    if let Some(at) = &found.compared_at {
        let SourceFindings { compared_rows, differences, .. } = found;
        lines.push(format!("source {name} was compared at {at}: {compared_rows} rows, {differences} repaired"));
    }
    if kafka::is_kafka(source) {
        lines.push(match kafka::last_verification(source) {
            Some(Verification { at, rows, differences }) => {
                format!(
                    "source {name} was verified against its database at {}: {rows} rows, {differences} differed",
                    time(at)
                )
            }
            None => format!("source {name} was never verified against its database: run quorate connect verify"),
        });
    }
    if matches!(status(source), "stopped" | "silent") && !source.lineage.starts_with("lines") {
        lines.push(format!("source {name} has no connector: start one with quorate connect run"));
    }
    if let Some(at) = &source.unavailable_at {
        let limit = Duration::from_millis(source.max_silence_ms);
        if source.unavailable {
            lines.push(format!(
                "source {name} exceeded its maximum silence of {limit:?} at {at}, so queries that depend on it fail; to lift the \
                 limit: {}",
 command("connect sources limit").arg("--off")
            ));
        } else if !source.max_silence_overridden {
            lines.push(format!("source {name} has {}", limit_text(source.max_silence_ms)));
        }
    }
    if let Some(job) = &source.job {
        lines.push(match job.phase() {
            JobPhase::Publishing => {
                let failing = if job.fails_queries { ", and queries that depend on them fail meanwhile" } else { "" };
                format!("source {name} is publishing a job: {} changes so far{failing}", job.published_changes)
            }
            JobPhase::Unspecified | JobPhase::Staging | JobPhase::Published | JobPhase::Discarded => {
                format!("source {name} has staged {} changes, which checks see once their job ends", job.staged_changes)
            }
        });
    }
    if source.max_silence_overridden {
        lines.push(format!(
            "source {name} has {} by an operator's decision, and its connector chose {}; to use that choice: {}",
            limit_text(source.max_silence_ms),
            limit_text(source.chosen_max_silence_ms),
            command("connect sources limit").arg("--clear")
        ));
    }
    if found.unconfirmed > 0 {
        let effect = if kafka::is_kafka(source) { "grant or restrict" } else { "grant" };
        lines.push(format!(
            "source {name} has {} rows no longer, which still {effect} access; to remove them: {}",
            found.unconfirmed,
            command("connect sources confirm")
        ));
    }
    lines
}

fn limit_text(max_silence_ms: u64) -> String {
    match max_silence_ms {
        0 => "no maximum silence".to_owned(),
        limit => format!("a maximum silence of {:?}", Duration::from_millis(limit)),
    }
}

/// A time in milliseconds since 1970, as text.
fn time(millis: u64) -> String {
    let time = i64::try_from(millis).ok().and_then(|millis| Timestamp::from_millisecond(millis).ok());
    time.unwrap_or_default().to_string()
}

/// The state for people: a problem, if there is one, or otherwise the progress.
fn status(source: &Source) -> &'static str {
    match &source.progress {
        Some(progress) if !progress.trouble.is_empty() => "in trouble",
        _ if source.held || source.removing => state(source),
        _ if source.holder.is_empty() => "stopped",
        _ => "silent",
    }
}

fn state(source: &Source) -> &'static str {
    if source.removing {
        return "removing";
    }
    if source.findings.is_some_and(|found| found.incomplete) {
        return "incomplete";
    }
    match source.phase() {
        ReconcilePhase::Unspecified => "unknown",
        ReconcilePhase::None => job_phase(source).unwrap_or("following"),
        ReconcilePhase::Due => "to be read",
        ReconcilePhase::Sending => "reading",
        ReconcilePhase::Sweeping => "removing rows",
    }
}

fn job_phase(source: &Source) -> Option<&'static str> {
    source.job.as_ref().map(|job| if job.phase() == JobPhase::Publishing { "publishing" } else { "staging" })
}

fn relations(source: &Source) -> Vec<String> {
    source.relations.iter().map(|relation| format!("{}#{}", relation.object_type, relation.relation)).collect()
}

fn to_json(source: &Source, is_known: bool, store: Option<&StoreRef>) -> serde_json::Value {
    let found = source.findings.unwrap_or_default();
    let counts = source.counts.unwrap_or_default();
    let progress = source.progress.clone().unwrap_or_default();
    let verified = kafka::last_verification(source);
    json!({
        "name": source.name,
        "state": state(source),
        "status": status(source),
        "relations": relations(source),
        "holder": source.holder,
        "held": source.held,
        "held_until": source.held_until.as_ref().map(ToString::to_string),
        "heard_at": source.heard_at.as_ref().map(ToString::to_string),
        "position": progress.position,
        "committed_at": progress.committed_at.as_ref().map(ToString::to_string),
        "behind": progress.behind,
        "behind_known": is_known,
        "trouble": progress.trouble,
        "rows": counts.applied,
        "waiting": counts.parked,
        "failed": counts.dead,
        "tombstones": counts.tombstones,
        "compared_at": found.compared_at.as_ref().map(ToString::to_string),
        "compared_rows": found.compared_rows,
        "differences": found.differences,
        "verified_at": verified.map(|verified| time(verified.at)),
        "verified_differences": verified.map(|verified| verified.differences),
        "unconfirmed": found.unconfirmed,
        "job": source.job.as_ref().map(|job| json!({
            "phase": job_phase(source),
            "staged_changes": job.staged_changes,
            "published_changes": job.published_changes,
            "fails_queries": job.fails_queries,
        })),
        "max_silence_ms": source.unavailable_at.is_some().then_some(source.max_silence_ms),
        "max_silence_overridden": source.max_silence_overridden,
        "chosen_max_silence_ms": (source.chosen_max_silence_ms > 0).then_some(source.chosen_max_silence_ms),
        "unavailable_at": source.unavailable_at.as_ref().map(ToString::to_string),
        "unavailable": source.unavailable,
        "notes": scim::describe(source, store),
        "zookie": source.zookie,
    })
}

async fn confirm(cluster: &Connection, json: bool, args: NameArgs) -> Result<Exit, Failure> {
    let confirmed = cluster
        .write(async |node| node.connectors().confirm_sweep(ConfirmSweepRequest { source: args.name.clone() }).await);
    if !confirmed.await?.confirmed {
        return Err(Failure::new(format!("source {} does not wait for confirmation", args.name)));
    }
    if json {
        print_line(json!({ "confirmed": args.name }))?;
    } else {
        print_line("confirmed")?;
    }
    Ok(Exit::Done)
}

async fn limit(cluster: &Connection, json: bool, args: LimitArgs) -> Result<Exit, Failure> {
    let name = args.source.name;
    let asked = args.max_silence.map_or(0, MaxSilence::millis);
    let request = SetMaxSilenceRequest { source: name.clone(), max_silence_ms: asked, clear: args.clear };
    let answer = cluster.write(async |node| node.connectors().set_max_silence(request.clone()).await).await?;
    let max_silence_ms = if args.clear { answer.max_silence_ms } else { asked };
    print_answer(
        json,
        json!({ "name": name, "max_silence_ms": (max_silence_ms > 0).then_some(max_silence_ms) }),
        format_args!("source {name} has {}", limit_text(max_silence_ms)),
    )
}

async fn retry(cluster: &Connection, json: bool, args: RetryArgs) -> Result<Exit, Failure> {
    let request = RetryRowsRequest {
        source: args.source.name,
        table: args.table.map(stored_table).unwrap_or_default(),
        key: args.row.unwrap_or_default(),
    };
    let tried = cluster.write(async |node| node.connectors().retry_rows(request.clone()).await).await?;
    if json {
        print_line(json!({ "applied": tried.applied, "handed_back": tried.handed_back }))?;
    } else {
        print_line(format_args!("{} rows applied, {} handed back to the connector", tried.applied, tried.handed_back))?;
    }
    Ok(Exit::Done)
}

async fn remove(connection: &ConnectionArgs, cluster: &Connection, args: RemoveArgs) -> Result<Exit, Failure> {
    let RemoveArgs { source, keep_relationships, awaits } = args;
    let mut removed = 0;
    let mut zookie = String::new();
    loop {
        let request = RemoveSourceRequest { source: source.name.clone(), keep_relationships };
        let step = cluster.write(async |node| node.connectors().remove_source(request.clone()).await).await?;
        removed += step.removed_rows;
        zookie = if step.zookie.is_empty() { zookie } else { step.zookie };
        if step.done {
            break;
        }
    }
    let document = json!({ "removed": source.name, "rows": removed, "zookie": zookie });
    let awaits = if zookie.is_empty() { AwaitArgs::NO_WAIT } else { awaits };
    awaits.done(connection, &zookie, document, format!("source {} removed, with {removed} rows", source.name)).await
}
