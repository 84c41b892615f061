//! `quorate schema shadow check`: answers the checks in a file under the active schema and under another one, using
//! the cluster's data.

use std::path::{Path, PathBuf};

use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::consistency::{BatchConsistency, ConsistencyArgs};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::input_file;
use quorate_cli_common::output::{Output, note};
use quorate_cli_common::text_file;
use quorate_cli_data::permission::ContextArgs;
use quorate_convert::ExplanationForm;
use quorate_convert::from_json_text;
use quorate_core::model::TupleKey;
use quorate_validation as validation;
use quorate_validation::text_format::file_kind::FileKind;
use quorate_validation::text_format::line_reader::{Lines, Records as _};
use quorate_validation::text_format::relationship_syntax::{object_to_wire, subject_to_wire};
use quorate_wire::authzed::v1::CheckBulkPermissionsRequestItem;
use quorate_wire::quorate::v1::CheckUnderSchemaRequest;

use super::differences::print;
use crate::shadow::other_schema;

const EXAMPLES: &str = "\
Examples:
  quorate schema shadow check 58-03be77d0 --checks checks.txt
  quorate schema shadow check next.zed --checks permissions.yaml --consistency full

The file contains one check per line, as for `permission bulk`, or is a validation file: then its assertions are the checks. \
All answers are for the same revision, unless a floor forbids that.
Exit code 0: all answers are equal. 3: some differ. 1: neither schema can answer some of the checks, or the command failed.";

/// The maximum size of a file with checks.
const MAX_BYTES: usize = 64 << 20;
/// The number of checks in a request.
const CHECKS_PER_REQUEST: usize = 1000;
const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CheckArgs {
    /// The other schema: a version from `schema versions`, or a file
    #[arg(value_name = "VERSION|FILE")]
    schema: String,
    /// File with checks; - is standard input
    #[arg(long, value_name = "FILE")]
    checks: PathBuf,
    #[command(flatten)]
    context: ContextArgs,
    #[command(flatten)]
    consistency: ConsistencyArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, args: CheckArgs) -> Result<Exit, Failure> {
    let connection = &args.consistency.ask(connection).await?;
    let mut consistency = BatchConsistency::new(args.consistency.to_wire()?);
    let schema = other_schema(&args.schema)?;
    let checks = read(&args.checks, &args.context)?;
    if checks.is_empty() {
        return Err(Failure::usage(format!("there are no checks in {}", args.checks.display())));
    }
    let cluster = connection.open(TIMEOUT)?;
    let mut output = Output::new();
    let mut different = 0;
    let mut unanswered = 0;
    let mut zookie = String::new();
    for part in checks.chunks(CHECKS_PER_REQUEST) {
        let answer = loop {
            let request = CheckUnderSchemaRequest {
                schema: Some(schema.clone()),
                consistency: consistency.to_wire(),
                items: part.iter().map(|(_, item)| item.clone()).collect(),
            };
            let request = || consistency.request(ExplanationForm::Typed.request(request.clone()));
            let answer = cluster.read(async |node| node.schema_shadows().check_under_schema(request()).await).await;
            match answer.map_err(Failure::from) {
                Err(failure) if consistency.unpin(&failure) => {}
                answer => break answer?,
            }
        };
        for difference in &answer.differences {
            let line = part.get(difference.position as usize).map(|(line, _)| *line);
            print(&mut output, difference, line, connection.json)?;
        }
        different += answer.differences.len();
        unanswered += answer.unanswered;
        zookie = answer.zookie;
        consistency.pin(&zookie);
    }
    output.flush()?;
    let all = checks.len();
    note(format_args!(
        "{different} of {all} answers differ, {unanswered} checks failed under both schemas; zookie: {zookie}"
    ));
    Ok(match (different, unanswered) {
        (0, 0) => Exit::Done,
        (0, _) => Exit::Failed,
        (_, _) => Exit::Denied,
    })
}

/// Reads the checks in a file, with their lines.
fn read(path: &Path, context: &ContextArgs) -> Result<Vec<(u64, CheckBulkPermissionsRequestItem)>, Failure> {
    let (input, _) = input_file::open_bytes(path)?;
    let unusable = |problem: String| Failure::usage(format!("cannot use {}: {problem}", path.display()));
    let text = text_file::read_from(input, MAX_BYTES).map_err(|problem| unusable(problem.into()))?;
    match FileKind::from_text(&text) {
        Some(FileKind::Validation) => {
            let checks = validation::checks_of(&text).map_err(|problem| unusable(problem.in_words()))?;
            let item = |(line, item): (usize, quorate_core::engine::CheckItem)| {
                let own = from_json_text(&item.context.to_json_text()).filter(|context| !context.fields.is_empty());
                let item = CheckBulkPermissionsRequestItem {
                    resource: Some(object_to_wire(&item.resource)),
                    permission: item.permission.to_string(),
                    subject: Some(subject_to_wire(&item.subject)),
                    context: own.or_else(|| context.to_wire()),
                };
                (line as u64, item)
            };
            Ok(checks.into_iter().map(item).collect())
        }
        Some(other @ (FileKind::Schema | FileKind::Json)) => {
            Err(input_file::misplaced(other, path, "a list of checks"))
        }
        Some(FileKind::Relationships) | None => {
            let mut lines = Lines::<_, TupleKey>::new(text.as_bytes(), 0);
            let mut checks = Vec::new();
            while let Some((line, key)) = lines.next().map_err(|error| Failure::usage(error.to_string()))? {
                let item = CheckBulkPermissionsRequestItem {
                    resource: Some(object_to_wire(&key.resource)),
                    permission: key.relation.to_string(),
                    subject: Some(subject_to_wire(&key.subject)),
                    context: context.to_wire(),
                };
                checks.push((line, item));
            }
            Ok(checks)
        }
    }
}
