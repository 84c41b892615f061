//! `quorate schema write` and `read`. A write makes a schema active, stores it as a candidate (a version that is not in
//! use), or only shows what would change.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::IdempotencyKeyArgs;
use quorate_cli_common::output::{note, print_answer};
use quorate_cli_common::past::PastArgs;
use quorate_cli_common::write_record::ReasonArgs;
use quorate_wire::authzed::v1::{ReadSchemaRequest, WriteSchemaRequest};
use quorate_wire::quorate::v1::{KeepSchemaRequest, ReplaceSchemaRequest};
use serde_json::{Value, json};
use tonic::Response;

use self::lifted_bans::BanArgs;
use super::comparison::Comparison;
use super::requirement::RequirementArgs;
use super::version_state::print_version_state;
use super::{diff, large_stack, write_plan};
use crate::schema_file::{self, LoadedSchema};

pub(crate) mod lifted_bans;

/// The header of the answer with the id of the written model.
const MODEL: &str = "openfga-authorization-model-id";

/// How long a dry run waits for proofs that nobody requires.
const UNASKED_PROOFS: Duration = Duration::from_secs(1);

const WRITE_EXAMPLES: &str = "\
Examples:
  quorate schema write schema.zed
  quorate schema write model.fga --store acme             an OpenFGA model, or fga.mod with its modules
  quorate schema write --dry-run schema.zed
  quorate schema write --no-gains schema.zed              only if it is proved to allow nothing more
  quorate schema write --candidate schema.zed             prints the version
  cat schema.zed | quorate schema write -

This replaces the whole schema. It is refused if stored relationships would no longer fit, or if the file is empty. \
Imported files become part of the stored schema.

With --no-gains or --same, the write also fails if the active schema changes between the proof and the write. The key then needs \
the scope read too.

A store for OpenFGA models takes models instead: text (*.fga), JSON, or fga.mod. Each gets an id and is the latest from then on. \
Relationships that it does not accept stay, without effect. If one of them can deny, the model is refused without --lift-bans.";

#[derive(Debug, clap::Args)]
#[command(after_help = WRITE_EXAMPLES)]
pub(super) struct WriteArgs {
    /// Only show what would change; fail if there are conflicts, or if not all data could be checked
    #[arg(long)]
    dry_run: bool,
    /// Allow an empty schema
    #[arg(long)]
    allow_empty: bool,
    /// Store the schema as a candidate, without making it the active schema
    #[arg(long, conflicts_with_all = ["dry_run", "requirement"])]
    candidate: bool,
    #[command(flatten)]
    requirement: RequirementArgs,
    #[command(flatten)]
    bans: BanArgs,
    #[command(flatten)]
    reason: ReasonArgs,
    #[command(flatten)]
    key: IdempotencyKeyArgs,
    #[command(flatten)]
    awaits: AwaitArgs,
    /// File with the schema, with its imports; - is standard input
    file: PathBuf,
}

pub(super) async fn run(connection: &ConnectionArgs, args: WriteArgs) -> Result<Exit, Failure> {
    let source = schema_file::load(&args.file)?;
    let file = args.file.clone();
    let exit = write(connection, args, &source).await?;
    // Not before a failure: programs read that from standard error. The write is done, so nothing here may fail the command.
    for warning in large_stack::run(move || source.warnings(&file)).await.unwrap_or_default() {
        note(format_args!("warning: {warning}"));
    }
    Ok(exit)
}

async fn write(connection: &ConnectionArgs, args: WriteArgs, source: &LoadedSchema) -> Result<Exit, Failure> {
    if source.is_empty() && !args.allow_empty {
        return Err(Failure::usage(format!("{} has no definitions; the schema was not changed", named(&args.file)))
            .hint("add --allow-empty to write an empty schema"));
    }
    if args.dry_run {
        let plan = write_plan::ask(connection, source).await?;
        let refusal = plan.refusal();
        let limit = (!args.requirement.is_given()).then_some(UNASKED_PROOFS);
        let compared = Comparison::with_active(connection, source, limit).await;
        plan.print(connection.json, compared.as_ref())?;
        args.bans.check_write(connection, source).await?;
        return refusal.map_or_else(|| diff::conclude(&args.requirement, compared, connection.json), Err);
    }
    if args.requirement.is_given() {
        return write_if_proved(connection, args, source).await;
    }
    if !args.candidate {
        args.bans.check_write(connection, source).await?;
    }
    let connection = &args.awaits.ask(&args.reason.add_to(connection));
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let key = args.key.key();
    if args.candidate {
        let kept = cluster
            .write_once(&key, async |node| {
                node.schema_versions().keep_schema(KeepSchemaRequest { schema: source.text.clone() }).await
            })
            .await
            .map_err(|error| source.locate(key.explain(error)))?;
        return print_version_state(connection, args.awaits, kept.version, "kept as a candidate", &kept.zookie).await;
    }
    let (answer, model) = cluster
        .write_once(&key, async |node| {
            let request = WriteSchemaRequest { schema: source.text.clone() };
            node.schema().write_schema(request).await.map(with_model)
        })
        .await
        .map_err(|error| source.locate(key.explain(error)))?;
    let zookie = answer.written_at.unwrap_or_default().token;
    let (document, text) = receipt(model, &zookie);
    args.awaits.done(connection, &zookie, document, text).await
}

/// Proves what is required against the active version, and replaces that version and no other.
async fn write_if_proved(connection: &ConnectionArgs, args: WriteArgs, source: &LoadedSchema) -> Result<Exit, Failure> {
    let compared = Comparison::with_active(connection, source, None).await?;
    if let Err(failure) = args.requirement.check(&compared) {
        write_plan::ask(connection, source).await?.print(connection.json, Ok(&compared))?;
        return Err(failure.at("the schema was not changed"));
    }
    args.bans.check_write(connection, source).await?;
    let connection = &args.awaits.ask(&args.reason.add_to(connection));
    let key = args.key.key();
    let request =
        ReplaceSchemaRequest { schema: source.text.clone(), replaces: compared.version.clone().unwrap_or_default() };
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let answer = cluster
        .write_once(&key, async |node| node.schema_versions().replace_schema(request.clone()).await)
        .await
        .map_err(|error| source.locate(key.explain(error)))?;
    let (mut document, text) = receipt(Some(answer.model).filter(|model| !model.is_empty()), &answer.zookie);
    document["comparison"] = compared.json();
    let text = format!("the new schema {} (proved)\n{text}", args.requirement.claim());
    let exit = args.awaits.done(connection, &answer.zookie, document, text).await?;
    args.requirement.warn_of_idle_exceptions(&compared);
    Ok(exit)
}

/// What is printed after a write, for programs and for people.
fn receipt(model: Option<String>, zookie: &str) -> (Value, String) {
    let (document, what) = match model {
        Some(model) => (json!({ "model": model, "zookie": zookie }), format!("model {model}")),
        None => (json!({ "zookie": zookie }), "schema".to_owned()),
    };
    (document, format!("{what} written\nzookie: {zookie}"))
}

/// Adds the id of the written model to an answer. Only stores for OpenFGA models return one.
fn with_model<T>(response: Response<T>) -> Response<(T, Option<String>)> {
    let (metadata, message, extensions) = response.into_parts();
    let model = metadata.get(MODEL).and_then(|id| id.to_str().ok()).map(str::to_owned);
    Response::from_parts(metadata, (message, model), extensions)
}

pub(super) fn named(file: &Path) -> std::borrow::Cow<'_, str> {
    if file == Path::new("-") { "standard input".into() } else { file.to_string_lossy() }
}

// `quorate schema read`.

pub(super) const READ_EXAMPLES: &str = "\
Examples:
  quorate schema read
  quorate schema read > schema.zed
  quorate schema read --at 2026-12-01T10:00:00Z
  quorate schema read --store acme > model.fga            an OpenFGA model, as text";

pub(super) async fn read(connection: &ConnectionArgs, past: PastArgs) -> Result<Exit, Failure> {
    let connection = &past.ask(connection, None).await?;
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let answer = cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await?;
    let document = json!({ "schema": answer.schema_text, "zookie": answer.read_at.unwrap_or_default().token });
    print_answer(connection.json, document, answer.schema_text.trim_end())
}
