//! `quorate relationship import --dry-run`: reads a file, validates each relationship against the store's schema, and writes nothing.

use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{counted, note, print_line};
use quorate_cli_common::store_schema;
use quorate_convert::to_tuple;
use quorate_core::model::Language;
use quorate_core::schema::Schema;
use quorate_validation::text_format::line_reader::{LineError, Records as _};
use quorate_validation::text_format::relationship_syntax::relationship_to_wire;
use serde_json::json;

use super::expired::Expired;
use super::format::RelationshipFile;
use super::import_conflicts::{Conflict, WrittenRelations};

/// The file is read up to this many faults.
const MAX_FAULTS: usize = 100;

pub(super) async fn run(connection: &ConnectionArgs, file: RelationshipFile) -> Result<Exit, Failure> {
    let (language, schema) = store_schema::read(connection).await?;
    let unit = file.unit;
    let validated = tokio::task::spawn_blocking(move || validate(language, &schema, file)).await;
    let CheckSummary { mut valid, mut faults, expired, written } =
        validated.map_err(|error| Failure::new(format!("the file could not be read: {error}")))?;
    for Conflict { line, problem } in written.conflicts(connection).await?.into_iter().take(MAX_FAULTS - faults.len()) {
        faults.push(format!("{unit} {line}: {problem}"));
        valid = valid.saturating_sub(1);
    }
    expired.warn();
    if connection.json {
        print_line(json!({ "valid": valid, "faults": faults }))?;
    } else {
        faults.iter().for_each(note);
        print_line(format_args!(
            "{} can be imported; nothing was written",
            counted(valid, "relationship", "relationships")
        ))?;
    }
    match faults.len() {
        0 => Ok(Exit::Done),
        MAX_FAULTS => Err(Failure::usage(format!("stopped after {MAX_FAULTS} faults"))),
        count => Err(Failure::usage(format!("the file has {}", counted(count as u64, "fault", "faults")))),
    }
}

/// The number of valid relationships, those of them that have expired, and what is wrong with the others.
struct CheckSummary {
    valid: u64,
    expired: Expired,
    faults: Vec<String>,
    written: WrittenRelations,
}

fn validate(
    language: Language,
    schema: &Schema,
    RelationshipFile { mut records, unit, .. }: RelationshipFile,
) -> CheckSummary {
    let mut valid = 0;
    let mut expired = Expired::default();
    let mut faults = Vec::new();
    let mut written = WrittenRelations::default();
    while faults.len() < MAX_FAULTS {
        match records.next() {
            Ok(None) => break,
            Ok(Some((line, tuple))) => {
                // As a node receives it: a file may have the names of either language, and a store takes only its own.
                match to_tuple(language, Some(relationship_to_wire(&tuple)))
                    .and_then(|tuple| schema.check_tuple(&tuple))
                {
                    Ok(()) => {
                        valid += 1;
                        written.add(schema, line, &tuple.key);
                        expired.add(&[tuple]);
                    }
                    Err(error) => faults.push(format!("{unit} {line}: {error}")),
                }
            }
            Err(error) => {
                let fault = error.to_string();
                // A reader that has lost its place would repeat itself.
                if faults.last() == Some(&fault) {
                    break;
                }
                faults.push(fault);
                if !matches!(error, LineError::Reference { .. } | LineError::Record { .. } | LineError::Numbered { .. })
                {
                    break;
                }
            }
        }
    }
    CheckSummary { valid, expired, faults, written }
}
