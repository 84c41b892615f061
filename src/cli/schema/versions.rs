//! `quorate schema versions`, `show`, `release` and `retire`: list, print, release and retire stored schema versions.

use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, print_answer, table};
use quorate_cli_common::write_record::{to_cells, to_json};
use quorate_core::model::SchemaVersionId;
use quorate_wire::quorate::v1::{
    DiffSchemaVersionsRequest, ListSchemaVersionsRequest, ReleaseSchemaRequest, RetireSchemaRequest, SchemaVersion,
};
use serde_json::json;

use super::change_line::ChangeLine;
use super::comparison::Comparison;
use super::rollout::to_text;
use super::version_state::{IN_FORCE, print_version_state};
use super::version_text::{compiled, text};

const EXAMPLES: &str = "\
Examples:
  quorate schema versions
  quorate schema versions --limit 5 --json                one document per line

The active version comes first, then earlier active ones, then candidates and released versions. A version can be \
read as long as it is kept, or history contains a state that used it.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct VersionsArgs {
    /// Maximum number of versions
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

pub(super) async fn run(connection: &ConnectionArgs, args: VersionsArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let mut versions = Vec::<SchemaVersion>::new();
    let mut left = args.limit.unwrap_or(u32::MAX);
    let mut kept = Vec::new();
    let mut rollout = None;
    while left > 0 {
        let before = versions.last().map(|last| last.id.clone()).unwrap_or_default();
        let page = cluster
            .read(async |node| {
                // A node limits the number to its maximum.
                let request = ListSchemaVersionsRequest { before: before.clone(), limit: left };
                node.schema_versions().list_schema_versions(request).await
            })
            .await?;
        (kept, rollout) = (page.kept, page.rollout);
        let page = page.versions;
        if page.is_empty() {
            break;
        }
        left = left.saturating_sub(u32::try_from(page.len()).unwrap_or(u32::MAX));
        versions.extend(page);
    }
    let active = versions.first().map(|version| version.id.clone());
    let max_versions = usize::try_from(left).unwrap_or(usize::MAX);
    let is_new = |kept: &SchemaVersion| versions.iter().all(|version| version.id != kept.id);
    let more: Vec<SchemaVersion> = kept.into_iter().filter(is_new).take(max_versions).collect();
    versions.extend(more);
    let rolled_out = |version: &SchemaVersion| rollout.as_ref().filter(|rollout| rollout.version == version.id);
    let state = |version: &SchemaVersion| {
        let states = [
            (active.as_ref() == Some(&version.id), IN_FORCE),
            (version.released, "released"),
            (version.candidate, "candidate"),
            (rolled_out(version).is_some(), "rollout"),
        ];
        states.into_iter().filter_map(|(is_in, name)| is_in.then_some(name)).collect::<Vec<_>>()
    };
    let mut output = Output::new();
    if connection.json {
        for version in &versions {
            let SchemaVersion { id, written_at, bytes, model, .. } = version;
            let mut document = json!({ "version": id, "index": written_at, "bytes": bytes, "state": state(version) });
            document["write"] = to_json(version.write.as_ref());
            if !model.is_empty() {
                document["model"] = json!(model);
            }
            output.json(&document)?;
        }
    } else if versions.is_empty() {
        output.line("no schema has been written yet")?;
    } else {
        let has_models = versions.iter().any(|version| !version.model.is_empty());
        let mut titles = vec!["VERSION", "BYTES"];
        titles.extend(has_models.then_some("MODEL").into_iter().chain(["STATE", "WRITTEN", "KEY", "REASON"]));
        let mut rows = table(&titles);
        for version in &versions {
            let part = rolled_out(version).map(|rollout| format!(" ({})", to_text(rollout))).unwrap_or_default();
            let mut row = vec![version.id.clone(), version.bytes.to_string()];
            row.extend(has_models.then(|| version.model.clone()));
            let states = state(version).into_iter().map(|name| if name == IN_FORCE { "active" } else { name });
            row.push(states.collect::<Vec<_>>().join(", ") + &part);
            row.extend(to_cells(None, version.write.as_ref()));
            rows.add_row(row);
        }
        output.table(&rows)?;
    }
    output.flush()?;
    Ok(Exit::Done)
}

const SHOW_EXAMPLES: &str = "\
Examples:
  quorate schema show 41-9f2c0a1b
  quorate schema show 41-9f2c0a1b > schema.zed && quorate schema write schema.zed        return to this version";

#[derive(Debug, clap::Args)]
#[command(after_help = SHOW_EXAMPLES)]
pub(super) struct ShowArgs {
    /// Version to print, as `schema versions` lists it
    #[arg(value_name = "VERSION")]
    id: String,
}

pub(super) async fn show(connection: &ConnectionArgs, args: ShowArgs) -> Result<Exit, Failure> {
    let schema = text(connection, &args.id).await?;
    print_answer(connection.json, json!({ "version": args.id, "schema": schema }), schema.trim_end())
}

/// The changes from one version to another, and their comparison or why there is none.
pub(super) async fn diff(
    connection: &ConnectionArgs,
    from: &str,
    to: &str,
) -> Result<(Vec<ChangeLine>, Result<Comparison, Failure>), Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let answer = cluster
        .read(async |node| {
            let request = DiffSchemaVersionsRequest { from: from.to_owned(), to: to.to_owned() };
            node.schema_versions().diff_schema_versions(request).await
        })
        .await?;
    let changes: Vec<ChangeLine> = answer.changes.iter().filter_map(ChangeLine::from_planned).collect();
    let compared = async {
        let old = compiled(connection, from).await?;
        Comparison::of(old, compiled(connection, to).await?, Some(from.to_owned())).await
    };
    Ok((changes, compared.await))
}

// `quorate schema release` and `quorate schema retire`.

const RELEASE_EXAMPLES: &str = "\
Examples:
  quorate schema release 41-9f2c0a1b
  quorate permission check document:plan view user:tom --schema-version 41-9f2c0a1b

From now on, requests can use this version, whichever one is active. It is kept until it is retired.";

#[derive(Debug, clap::Args)]
#[command(after_help = RELEASE_EXAMPLES)]
pub(super) struct ReleaseArgs {
    /// Version to release, as `schema versions` lists it
    #[arg(value_name = "VERSION")]
    id: SchemaVersionId,
}

pub(super) async fn release(connection: &ConnectionArgs, args: ReleaseArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let request = ReleaseSchemaRequest { version: args.id.to_string() };
    let released = cluster.write(async |node| node.schema_versions().release_schema(request.clone()).await);
    print_version_state(connection, AwaitArgs::NO_WAIT, args.id, "released", &released.await?.zookie).await
}

const RETIRE_EXAMPLES: &str = "\
Examples:
  quorate schema retire 41-9f2c0a1b

From now on, requests that name this version are refused on all nodes. The active schema does not change.";

#[derive(Debug, clap::Args)]
#[command(after_help = RETIRE_EXAMPLES)]
pub(super) struct RetireArgs {
    /// Version to retire, as `schema versions` lists it
    #[arg(value_name = "VERSION")]
    id: SchemaVersionId,
    #[command(flatten)]
    awaits: AwaitArgs,
}

pub(super) async fn retire(connection: &ConnectionArgs, args: RetireArgs) -> Result<Exit, Failure> {
    let connection = &args.awaits.ask(connection);
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let request = RetireSchemaRequest { version: args.id.to_string() };
    let retired = cluster.write(async |node| node.schema_versions().retire_schema(request.clone()).await);
    print_version_state(connection, args.awaits, args.id, "retired", &retired.await?.zookie).await
}
