//! Validates schemas, SpiceDB's validation files and OpenFGA's tests, in memory and without a cluster: for `quorate
//! validate`, for the console's playground, and for the data of `quorate serve-testing`.
//!
//! Opens no file and starts no thread. Files that a text names come from [`Files`]; the caller provides a
//! stack of [`STACK_BYTES`].

mod assertions;
mod environment;
mod files;
#[cfg(test)]
mod fuzz;
mod openfga;
mod problem;
mod sandbox;
mod schema_source;
mod sections;
mod store_data;
#[cfg(test)]
mod tests;
pub mod text_format;
mod validation_file;
mod yaml;
mod yaml_tree;

use std::path::Path;

pub use environment::Environment;
pub use files::{FILE_BYTES, Files, SentFiles, TextFileError, read_text};
pub use openfga::{OpenfgaFileKind, kind as openfga_kind, model_text, tuples_of};
pub use problem::{ValidationProblem, expired_already};
use schema_source::SchemaSource;
pub use schema_source::{SchemaFileError, with_imports};
pub use sections::{Sections, sections};
pub use store_data::{StoreData, store_data};
use validation_file::ValidationFile;
pub use validation_file::{checks_of, relationships_of};

use crate::text_format::file_kind::FileKind;

/// The stack that a validation needs, since checks may nest deeply.
pub const STACK_BYTES: usize = 24 << 20;

/// The result of validating one file.
#[derive(Debug, Default)]
pub struct Report {
    /// What is wrong, sorted by line. The file is valid if there is nothing.
    pub problems: Vec<ValidationProblem>,
    /// What is valid, but probably not meant.
    pub warnings: Vec<ValidationProblem>,
    /// What was checked; `None` if a problem prevented that.
    pub counts: Option<Counts>,
}

/// The kind of a file, and how much of it was checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Counts {
    /// A schema or a model.
    Schema {
        /// Its types.
        definitions: usize,
    },
    /// A validation file.
    Validation {
        /// The checks under `assertions`.
        assertions: usize,
        /// The relations under `validation`.
        expectations: usize,
    },
    /// The tests of an OpenFGA model.
    Tests {
        /// The tests.
        tests: usize,
        /// Their checks.
        checks: usize,
        /// Their lists of objects and of users.
        lists: usize,
    },
}

impl From<ValidationProblem> for Report {
    fn from(problem: ValidationProblem) -> Self {
        Self { problems: vec![problem], ..Self::default() }
    }
}

/// Validates `text`, the content of the file at `path`.
#[must_use]
pub fn validate(environment: &Environment<'_>, path: &Path, text: &str) -> Report {
    let mut report = Report::default();
    match validate_into(environment, path, text, &mut report) {
        Ok(counts) => report.counts = Some(counts),
        Err(problem) => report.problems = vec![problem],
    }
    report.problems.sort_by_key(|problem| problem.line);
    report
}

/// Adds failed assertions and warnings to `report`. Fails with a problem that prevents the evaluation.
fn validate_into(
    environment: &Environment<'_>,
    path: &Path,
    text: &str,
    report: &mut Report,
) -> Result<Counts, ValidationProblem> {
    match openfga::kind(path, text) {
        Some(OpenfgaFileKind::Tests) => return openfga::run_tests(environment, path, text, report),
        Some(kind @ (OpenfgaFileKind::Model | OpenfgaFileKind::Module | OpenfgaFileKind::Modules)) => {
            return openfga::definitions(environment.files, kind, path, text)
                .map(|definitions| Counts::Schema { definitions });
        }
        None => {}
    }
    match FileKind::from_file(path, text) {
        Some(FileKind::Schema) => {
            let schema = SchemaSource::from_file(environment.files, path, text)?.compile(&mut report.warnings)?;
            match schema.definitions.len() {
                0 if schema.caveats.is_empty() => Err(ValidationProblem::whole("there is no definition in it")),
                definitions => Ok(Counts::Schema { definitions }),
            }
        }
        Some(FileKind::Relationships) => {
            Err(ValidationProblem::whole("it is a list of relationships, not a schema or a validation file"))
        }
        // JSON is valid YAML.
        Some(FileKind::Validation | FileKind::Json) | None => {
            assertions::run(environment, path, ValidationFile::parse(text)?, report)
        }
    }
}
