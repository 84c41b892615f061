//! `quorate validate`: checks schemas, and the assertions of validation files, in this process, without a server.

use std::path::{Path, PathBuf};

use file_search::files;
use percent_encoding::percent_decode_str;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note};
use quorate_cli_common::text_file::{self, Disk};
use quorate_io::wall_clock;
use quorate_validation::{Counts, Environment, FILE_BYTES, InvariantVerdict, Report, ValidationProblem, validate};
use serde_json::json;

use crate::large_stack;

mod file_search;

/// What to do about a file that is too long.
const TOO_LONG: &str = "keep only the relationships that its assertions need, or split it into files that share one \
                        `schemaFile` or `model_file`; to try a schema on all data of a cluster, use `quorate schema shadow`";

const EXAMPLES: &str = "\
Examples:
  quorate validate schema.zed
  quorate validate permissions.yaml
  quorate validate tests/*.yaml
  quorate validate permissions/ --json
  quorate validate model.fga store.fga.yaml

A validation file is YAML with `schema` (or `schemaFile`, a path relative to the file), `relationships`, `assertions` \
with the lists `assertTrue`, `assertFalse` and `assertCaveated`, and `validation`, which lists all subjects that have a \
relation or permission. `zed validate` and the SpiceDB playground use the same format. In directories, the command checks all \
validation files, and all schemas (*.zed) that no other schema imports.

OpenFGA models are checked as well: text (*.fga), JSON, and modules (fga.mod). So are their test files (*.fga.yaml), as \
`fga model test` does it.

`invariants` and `assumptions` are lists of `type: A => B`, such as `document: edit => view`. An invariant passes only if it \
is proved for all data under which the assumptions hold; a counterexample is printed as a test.

Warnings are about what is valid but probably a mistake. They go to standard error, and do not change the exit code.";

/// The arguments of `quorate validate`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct ValidateArgs {
    /// Schemas, validation files, and directories of them, as paths or file:// URLs; - is standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Print JSON, one line per file
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: ValidateArgs) -> Result<Exit, Failure> {
    large_stack::run(move || validate_all(&args)).await?
}

/// The path in an argument, which may be a URL, as for `zed validate`.
fn to_path(argument: &Path) -> Result<PathBuf, ValidationProblem> {
    match argument.to_str().and_then(|text| text.split_once("://")) {
        Some(("file", rest)) => {
            let path = rest.strip_prefix("localhost").filter(|path| path.starts_with('/')).unwrap_or(rest);
            Ok(percent_decode_str(path).decode_utf8_lossy().into_owned().into())
        }
        Some(("http" | "https", _)) => {
            Err(ValidationProblem::whole("only file:// URLs are read; download the file first".to_owned()))
        }
        Some(_) | None => Ok(argument.to_owned()),
    }
}

fn validate_all(args: &ValidateArgs) -> Result<Exit, Failure> {
    let mut output = Output::new();
    let mut failed = 0;
    let mut count = 0;
    let mut print_result = |path: &Path, report: Report| {
        count += 1;
        failed += usize::from(!report.problems.is_empty());
        if args.json { print_json(&mut output, path, &report) } else { print_text(&mut output, path, &report) }
    };
    for named in &args.files {
        match to_path(named).and_then(|path| files(&path)) {
            Ok(paths) => paths.iter().try_for_each(|path| print_result(path, validate_file(path)))?,
            Err(problem) => print_result(named, problem.into())?,
        }
    }
    output.flush()?;
    match failed {
        0 => Ok(Exit::Done),
        _ => Err(Failure::new(format!("{failed} of {count} files failed"))),
    }
}

/// Reads and validates one file.
fn validate_file(path: &Path) -> Report {
    match text_file::read(path, FILE_BYTES) {
        Ok(text) => validate(&Environment { files: &Disk, now: wall_clock(), cancel_token: None }, path, &text),
        Err(error) => {
            ValidationProblem::unreadable(error.advise_if_too_long(TOO_LONG), path, ValidationProblem::whole).into()
        }
    }
}

fn print_json(output: &mut Output, path: &Path, report: &Report) -> Result<(), Failure> {
    let Report { problems, warnings, counts, invariants, assumptions, .. } = report;
    let all = |problems: &[ValidationProblem]| problems.iter().map(|problem| problem.json(path)).collect::<Vec<_>>();
    let mut line = json!({
        "file": path.display().to_string(),
        "ok": problems.is_empty(),
        "problems": all(problems),
        "warnings": all(warnings),
    });
    match *counts {
        Some(Counts::Schema { definitions }) => line["definitions"] = json!(definitions),
        Some(Counts::Validation { assertions, expectations }) => {
            line["assertions"] = json!(assertions);
            line["expected_relations"] = json!(expectations);
        }
        Some(Counts::Tests { tests, checks, lists }) => {
            line["tests"] = json!(tests);
            line["checks"] = json!(checks);
            line["lists"] = json!(lists);
        }
        None => {}
    }
    if !invariants.is_empty() {
        line["invariants"] = invariants.iter().map(InvariantVerdict::json).collect();
        line["assumptions"] = json!(assumptions);
    }
    output.json(&line)
}

fn print_text(output: &mut Output, path: &Path, report: &Report) -> Result<(), Failure> {
    let Report { problems, warnings, counts, invariants, assumptions, .. } = report;
    for warning in warnings {
        // On a terminal, it stands behind the lines about earlier files.
        output.flush()?;
        note(format_args!("warning: {}", warning.at(path)));
    }
    for problem in problems {
        output.line(problem.at(path))?;
        problem.evidence_lines().iter().try_for_each(|line| output.line(format_args!("  {line}")))?;
    }
    let checked = match counts.filter(|_| problems.is_empty()) {
        Some(Counts::Schema { definitions }) => format!("{definitions} definitions"),
        Some(Counts::Validation { assertions, expectations }) => {
            format!("{assertions} assertions, {expectations} expected relations")
        }
        Some(Counts::Tests { tests, checks, lists }) => format!("{tests} tests, {checks} checks, {lists} lists"),
        None => return Ok(()),
    };
    let proved = match (invariants.len(), assumptions) {
        (0, _) => String::new(),
        (count, 0) => format!(", {count} invariants proved"),
        (count, _) => format!(", {count} invariants proved under {assumptions} assumptions"),
    };
    output.line(format_args!("{}: ok ({checked}{proved})", path.display()))
}
