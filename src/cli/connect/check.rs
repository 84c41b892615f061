//! `quorate connect check`: shows which relationships a mapping (a connector's rules for turning rows into
//! relationships) would create from sample rows, and validates them against the store's schema. Also runs the test of a changed
//! mapping.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use indicatif::ProgressBar;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note, progress};
use quorate_cli_common::store_schema;
use quorate_connect::mapping::Mapping;
use quorate_connect::mapping_change::{TestEvent, TestListener, stored_sources};
use quorate_connect::postgres::PreviewError;
use quorate_connect::preview::Preview;
use quorate_connect::{kafka, postgres, scim};
use quorate_core::model::Tuple;
use quorate_core::schema::Schema;
use quorate_validation::text_format::relationship_syntax::{RelationshipText, relationship_to_wire};
use quorate_wire::authzed::v1::ReadSchemaRequest;
use quorate_wire::quorate::v1::Source;
use serde_json::json;

use super::scim::ScimArgs;
use super::source_args::{Location, SourceArgs, failed, invalid_mapping};
use crate::ConnectorClient;

const EXAMPLES: &str = "\
Examples:
  quorate connect check crm.toml
  quorate connect check crm.toml --source postgresql://quorate@db.internal/crm
  quorate connect check crm.toml --source kafka://quorate@broker.internal:9092/crm

Compares the mapping with the schema of the cluster. With --source, also compares the mapping with the database tables or the \
Kafka topics, and shows the relationships of ten rows of each. For SCIM, tries what Okta and Entra send. Writes nothing on \
either side.

If the cluster has the source with another mapping, also tests the change. For Kafka, that test reads all topics twice, and needs \
the scopes read and connect.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CheckArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Do not ask the cluster for its schema
    #[arg(long)]
    no_schema: bool,
}

pub(super) async fn run(connection: &ConnectionArgs, args: CheckArgs) -> Result<Exit, Failure> {
    let file = &args.source.mapping;
    let (mapping, location) = args.source.read()?;
    const WITHOUT: &str = "to check the mapping without the schema of a cluster, add --no-schema";
    let schema = if args.no_schema {
        None
    } else {
        Some(store_schema::read(connection).await.map_err(|failure| failure.hint(WITHOUT))?)
    };
    let (language, schema) = schema.unzip();
    let mapping = Arc::new(schema.iter().fold(mapping.in_language(language), Mapping::under_schema));
    let mut problems = schema.as_ref().map(|schema| mapping.validate(schema)).unwrap_or_default();
    let display = TestDisplay::default();
    let listener = |event| display.show(event);
    let seen = match location {
        None => None,
        Some(Location::Lines(lines)) => {
            note(format_args!("{} is only read by `quorate connect run`", lines.display()));
            None
        }
        Some(Location::Scim(settings)) => {
            let tables = scim::ScimTables::bind(&mapping).map_err(|problems| invalid_mapping(file, &problems))?;
            ScimArgs::default().endpoint(file, &settings)?;
            Some(scim::preview(&tables))
        }
        Some(Location::Kafka(address)) => {
            // A mapping with problems fails anyway, so it is not worth the long test.
            let asked =
                if problems.is_empty() { ask_cluster(connection, &args, &mapping, &listener).await? } else { None };
            let tested = match asked {
                Some((cluster, sources)) => kafka::test_change(&address, &mapping, &cluster, &sources, &listener).await,
                None => Ok(kafka::Tested::NotAll),
            };
            display.clear();
            let tested = tested.map_err(|trouble| failed(&trouble))?;
            Some(kafka::preview(&address, &mapping, tested).await.map_err(|trouble| failed(&trouble))?)
        }
        Some(Location::Postgres(address)) => {
            let asked = ask_cluster(connection, &args, &mapping, &listener).await?;
            let sources = asked.map(|(_, sources)| sources).unwrap_or_default();
            match postgres::preview(&address, &mapping, &sources, &listener).await {
                Ok(seen) => Some(seen),
                Err(PreviewError::Misfit(more)) => {
                    problems.extend(more);
                    None
                }
                Err(PreviewError::Postgres(error)) => return Err(Failure::new(error.to_string())),
            }
        }
    };
    if !problems.is_empty() {
        return Err(invalid_mapping(file, &problems));
    }
    let is_good = show(connection.json, &mapping, seen.as_ref(), schema.as_ref())?;
    Ok(if is_good { Exit::Done } else { Exit::Failed })
}

/// The cluster and its sources, for the test of a changed mapping; `None` with `--no-schema`, which needs no cluster.
async fn ask_cluster(
    connection: &ConnectionArgs,
    args: &CheckArgs,
    mapping: &Mapping,
    listener: TestListener<'_>,
) -> Result<Option<(ConnectorClient, Vec<Source>)>, Failure> {
    if args.no_schema {
        const WHAT: &str = "whether the mapping can replace a former one: with --no-schema, the cluster is not asked";
        listener(TestEvent::Untested(WHAT.to_owned()));
        return Ok(None);
    }
    let cluster = ConnectorClient::open(connection)?;
    let sources = stored_sources(&cluster, mapping.source(), listener).await;
    Ok(Some((cluster, sources)))
}

/// Shows the test of a changed mapping. The progress bar appears with the first progress.
#[derive(Default)]
struct TestDisplay(OnceLock<ProgressBar>);

impl TestDisplay {
    fn show(&self, event: TestEvent) {
        let text = match event {
            TestEvent::Progress { read, total } => {
                let bar = || progress(Some(total)).with_message("comparing the topics with the changed mapping");
                return self.0.get_or_init(bar).set_position(read);
            }
            TestEvent::Warning(warning) => format!("warning: {warning}"),
            TestEvent::Untested(what) => format!("note: could not test {what}"),
        };
        match self.0.get() {
            Some(bar) => bar.suspend(|| note(&text)),
            None => note(&text),
        }
    }

    fn clear(&self) {
        if let Some(bar) = self.0.get() {
            bar.finish_and_clear();
        }
    }
}

/// The mapping for the store, and its schema; `None` if it has none yet, the key may not read it, or nobody answers. Only
/// a mapping with values cannot do without: the schema says whether `string:{name}` is one.
pub(super) async fn for_store(
    connection: &ConnectionArgs,
    mapping: Mapping,
) -> Result<(Arc<Mapping>, Option<Schema>), Failure> {
    const NEEDED: &str = "a mapping whose subjects have types such as `int` or `string` needs to read the schema";
    match store_schema::read(connection).await {
        Ok((language, schema)) => {
            Ok((Arc::new(mapping.in_language(Some(language)).under_schema(&schema)), Some(schema)))
        }
        Err(failure) if mapping.has_values() => Err(failure.hint(NEEDED)),
        Err(_) => Ok((Arc::new(mapping), None)),
    }
}

/// Waits until a node answers a read of the schema, if only with a refusal.
pub(super) async fn await_cluster(connection: &ConnectionArgs) -> Result<(), Failure> {
    const PAUSE: Duration = Duration::from_secs(2);
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let mut is_noted = false;
    while let Err(error) = cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await
        && error.is_transient()
    {
        if !std::mem::replace(&mut is_noted, true) {
            note(format_args!("waiting for the cluster, to read the schema: {error}"));
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Prints the relationships of the sample rows. Returns false if one of them is invalid.
fn show(json: bool, mapping: &Mapping, seen: Option<&Preview>, schema: Option<&Schema>) -> Result<bool, Failure> {
    let mut output = Output::new();
    let mut is_good = true;
    for note_text in seen.iter().flat_map(|seen| &seen.notes) {
        note(format_args!("note: {note_text}"));
    }
    for table in seen.iter().flat_map(|seen| &seen.tables) {
        if !json {
            output.line(format_args!("{}: {} rows", table.table, table.rows.len()))?;
        }
        for (key, given) in &table.rows {
            let validated =
                given.clone().map_err(|error| error.to_string()).and_then(|tuples| validate_tuples(tuples, schema));
            is_good &= validated.is_ok();
            if json {
                let table = table.table.to_string();
                output.json(&match validated {
                    Ok(texts) => json!({ "table": table, "key": key.as_str(), "relationships": texts }),
                    Err(error) => json!({ "table": table, "key": key.as_str(), "error": error }),
                })?;
                continue;
            }
            match validated {
                Ok(texts) if texts.is_empty() => output.line(format_args!("  {key}: nothing"))?,
                Ok(texts) => output.line(format_args!("  {key}: {}", texts.join("  ")))?,
                Err(error) => output.line(format_args!("  {key}: error: {error}"))?,
            }
        }
    }
    if !json && seen.is_none() {
        let relations: Vec<String> = mapping.relations().iter().map(|(of, name)| format!("{of}#{name}")).collect();
        output.line(format_args!("{} gives {}", mapping.source(), relations.join(", ")))?;
    }
    output.flush()?;
    Ok(is_good)
}

fn validate_tuples(tuples: Vec<Tuple>, schema: Option<&Schema>) -> Result<Vec<String>, String> {
    for tuple in &tuples {
        schema
            .map_or(Ok(()), |schema| schema.check_tuple(tuple))
            .map_err(|error| format!("{}: {}", tuple.key, error.message))?;
    }
    Ok(tuples.iter().map(|tuple| RelationshipText::from_wire(relationship_to_wire(tuple)).to_string()).collect())
}
