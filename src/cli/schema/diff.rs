//! `quorate schema diff`: shows the changes between two schemas (files or stored versions), and which access they add
//! or remove.

use std::path::{Path, PathBuf};

use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note, print_line};
use quorate_convert::from_planned;
use quorate_core::model::SchemaVersionId;
use quorate_core::schema::diff;
use quorate_core::text_encoding::ShellCommand;
use serde_json::json;

use super::change_line::ChangeLine;
use super::comparison::{self, Comparison};
use super::requirement::RequirementArgs;
use super::{versions, write_plan};
use crate::schema_file;

const EXAMPLES: &str = "\
Examples:
  quorate schema diff schema.zed
  quorate schema diff --json schema.zed
  quorate schema diff model.fga --store acme              an OpenFGA model
  quorate schema diff old.zed new.zed                     two files; needs no cluster
  quorate schema diff old.zed new.zed --no-gains          for CI
  quorate schema diff 41-9f2c0a1b 58-03be77d0             two versions, as `schema versions` lists them

Below the changes, the output says for each permission whether it allows or denies more than in the older schema, for any \
data. Each result is proved, shown by a counterexample, without a counterexample up to a size, or not judged.

Nothing is written. The exit code is 1 if what --no-gains or --same requires is not proved. It is 0 even if there are conflicts; \
`schema write --dry-run` fails in that case.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct DiffArgs {
    /// File with the schema, with its imports (- is standard input); or the older of two files or versions
    #[arg(value_name = "FILE|VERSION")]
    file: PathBuf,
    /// The newer file or version
    #[arg(value_name = "FILE|VERSION")]
    to: Option<PathBuf>,
    #[command(flatten)]
    requirement: RequirementArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, args: DiffArgs) -> Result<Exit, Failure> {
    let Some(to) = &args.to else {
        let source = schema_file::load(&args.file)?;
        if source.is_empty() {
            note_empty(&args.file);
        }
        let plan = write_plan::ask(connection, &source).await?;
        let compared = Comparison::with_active(connection, &source, None).await;
        plan.print(connection.json, compared.as_ref())?;
        return conclude(&args.requirement, compared, connection.json);
    };
    let (changes, compared) = if are_files(&args.file, to)? {
        let (changes, comparison) = files(&args.file, to).await?;
        (changes, Ok(comparison))
    } else {
        versions::diff(connection, &args.file.to_string_lossy(), &to.to_string_lossy()).await?
    };
    let mut output = Output::new();
    if connection.json {
        output.json(&json!({
            "from": args.file.to_string_lossy(), "to": to.to_string_lossy(),
            "changes": changes.iter().map(ChangeLine::to_json).collect::<Vec<_>>(),
            "comparison": comparison::json(compared.as_ref()),
        }))?;
    } else {
        comparison::lines(&changes, compared.as_ref()).iter().try_for_each(|line| output.line(line))?;
    }
    output.flush()?;
    conclude(&args.requirement, compared, connection.json)
}

fn note_empty(file: &Path) {
    note(format_args!("{} is empty, it has no definitions: writing it would remove the whole schema", file.display()));
}

/// Only a requirement makes the comparison matter for the exit code.
pub(super) fn conclude(
    requirement: &RequirementArgs,
    compared: Result<Comparison, Failure>,
    as_json: bool,
) -> Result<Exit, Failure> {
    if requirement.is_given() {
        let comparison = compared?;
        requirement.check(&comparison)?;
        if !as_json {
            print_line(format_args!("the new schema {} (proved)", requirement.claim()))?;
        }
        requirement.warn_of_idle_exceptions(&comparison);
    }
    Ok(Exit::Done)
}

/// Whether two arguments name files, and not versions.
fn are_files(from: &Path, to: &Path) -> Result<bool, Failure> {
    let is_input = |path: &Path| path == Path::new("-");
    // No version has a period, so a mistyped file is reported as that, and no cluster is asked.
    let is_file = |path: &Path| is_input(path) || path.extension().is_some() || (path.exists() && !path.is_dir());
    let is_version = |path: &Path| !is_file(path) && path.to_string_lossy().parse::<SchemaVersionId>().is_ok();
    if is_input(from) && is_input(to) {
        return Err(Failure::usage("only one of the two schemas can come from standard input"));
    }
    let Some(file) = [from, to].into_iter().find(|path| is_file(path)) else { return Ok(false) };
    if is_version(from) || is_version(to) {
        let message = format!("{} is a file: compare two files, or two stored versions", file.display());
        return Err(Failure::usage(message).suggest(ShellCommand::new("schema diff").path(file), |diff| {
            format!("`{diff}` compares it with the active schema, and `schema show` prints a version")
        }));
    }
    Ok(true)
}

async fn files(from: &Path, to: &Path) -> Result<(Vec<ChangeLine>, Comparison), Failure> {
    let compile = |path: &Path| schema_file::load(path)?.compile().map_err(|failure| failure.at(path.display()));
    let (_, old) = compile(from)?;
    let (language, new) = compile(to)?;
    if new.definitions.is_empty() {
        note_empty(to);
    }
    let changes = diff(&old, &new).map_err(|error| Failure::new(error.message))?;
    let changes =
        changes.into_iter().filter_map(|change| ChangeLine::from_planned(&from_planned(change, language))).collect();
    Ok((changes, Comparison::of(old, new, None).await?))
}
