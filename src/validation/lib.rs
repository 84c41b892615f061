//! Validates schemas, SpiceDB's validation files and OpenFGA's tests, in memory and without a cluster: for `quorate
//! validate`, for the console's playground, and for the data of `quorate serve-testing`.
//!
//! Opens no file and starts no thread. Files that a text names come from [`Files`]; the caller provides a
//! stack of [`STACK_BYTES`](quorate_core::engine::STACK_BYTES).

mod assertions;
mod checks;
mod environment;
mod files;
#[cfg(test)]
mod fuzz;
mod loaded_schema;
mod openfga;
mod problem;
mod proofs;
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

pub use checks::ExplainedCheck;
pub use environment::Environment;
pub use files::{FILE_BYTES, Files, SentFiles, TextFileError, read_text};
use loaded_schema::LoadedSchema;
pub use openfga::{OpenfgaFileKind, kind as openfga_kind, model_text, tuples_of};
pub use problem::{Evidence, ValidationProblem, expired_already};
use proofs::Claims;
pub use proofs::{ClaimVerdict, ComparedMember, Counterexample, InvariantVerdict, Presence, SchemaComparison, compare};
use quorate_core::model::Tuple;
pub use schema_source::{SchemaFileError, with_imports};
pub use sections::{Sections, sections};
pub use store_data::{StoreData, StoreFile, store_data};
use validation_file::ValidationFile;
pub use validation_file::{checks_of, relationships_of};

use crate::text_format::file_kind::FileKind;
use crate::text_format::plain_values::spell_tuple;

/// The result of validating one file.
#[derive(Debug, Default)]
pub struct Report {
    /// What is wrong, sorted by line. The file is valid if there is nothing.
    pub problems: Vec<ValidationProblem>,
    /// What is valid, but probably not meant.
    pub warnings: Vec<ValidationProblem>,
    /// What was checked; `None` if a problem prevented that.
    pub counts: Option<Counts>,
    /// The valid invariants with their answers. Those that are not proved are among the problems too.
    pub invariants: Vec<InvariantVerdict>,
    /// The number of assumptions that they were decided under.
    pub assumptions: usize,
    /// The answer to [`Queries::check`], if the file can have relationships, and they and the schema are valid.
    pub check: Option<Result<ExplainedCheck, ValidationProblem>>,
    /// The answer to [`Queries::compare_with`], if the schema of the file is valid.
    pub comparison: Option<Result<SchemaComparison, ValidationProblem>>,
}

/// What is asked about a file, beside whether it is valid. No answer makes it invalid.
#[derive(Debug, Clone, Default)]
pub struct Queries {
    /// A check over its relationships, written as an assertion.
    pub check: Option<String>,
    /// The text of an earlier schema or model, to compare its own with.
    pub compare_with: Option<String>,
}

impl Queries {
    pub fn bytes(&self) -> usize {
        self.check.iter().chain(&self.compare_with).map(String::len).sum()
    }
}

/// The kind of a file, and how much of it was checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Counts {
    Schema {
        /// Its types.
        definitions: usize,
    },
    Validation {
        /// The checks under `assertions`.
        assertions: usize,
        /// The relations under `validation`.
        expectations: usize,
    },
    /// The tests of an OpenFGA model.
    Tests {
        tests: usize,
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
pub fn validate(environment: &Environment<'_>, path: &Path, text: &str) -> Report {
    validate_and_answer(environment, path, text, &Queries::default())
}

/// The same, with the answers to `queries`.
pub fn validate_and_answer(environment: &Environment<'_>, path: &Path, text: &str, queries: &Queries) -> Report {
    let mut report = Report::default();
    let Evaluated { loaded, claims, tuples, counts } =
        match evaluate(environment, path, text, queries.check.as_deref(), &mut report) {
            Ok(evaluated) => evaluated,
            Err(problem) => return problem.into(),
        };
    match counts {
        Ok(counts) => report.counts = Some(counts),
        Err(problem) => report.problems = vec![problem],
    }
    // Proofs need no relationships. They come last, since they can do with whatever time is left.
    proofs::decide_invariants(environment, &loaded, &claims, &tuples, &mut report);
    proofs::drop_silenced(environment, (path, text), &mut report.warnings);
    let old = queries.compare_with.as_deref();
    report.comparison = old.map(|old| proofs::compare_with_text(environment, old, &loaded.schema));
    if environment.in_time().is_ok() {
        report.warnings.splice(0..0, proofs::warnings(environment, &loaded, (path, text)));
    }
    report.problems.sort_by_key(|problem| problem.line);
    report
}

/// A file with a valid schema, after its assertions.
struct Evaluated {
    loaded: LoadedSchema,
    claims: Claims,
    tuples: Vec<Tuple>,
    /// What was checked, or the problem that prevented it.
    counts: Result<Counts, ValidationProblem>,
}

impl Evaluated {
    fn of_schema_alone(loaded: LoadedSchema) -> Self {
        let counts = Ok(Counts::Schema { definitions: loaded.schema.definitions.len() });
        Self { loaded, claims: Claims::default(), tuples: Vec::new(), counts }
    }
}

/// Adds failed assertions and the answer to `check` to `report`. Fails unless the file can be read, and has a valid schema.
fn evaluate(
    environment: &Environment<'_>,
    path: &Path,
    text: &str,
    check: Option<&str>,
    report: &mut Report,
) -> Result<Evaluated, ValidationProblem> {
    match openfga::kind(path, text) {
        Some(OpenfgaFileKind::Tests) => return openfga::run_tests(environment, path, text, check, report),
        Some(kind @ (OpenfgaFileKind::Model | OpenfgaFileKind::Module | OpenfgaFileKind::Modules)) => {
            return openfga::load_model(environment.files, kind, path, text).map(Evaluated::of_schema_alone);
        }
        None => {}
    }
    match FileKind::from_file(path, text) {
        Some(FileKind::Schema) => {
            let loaded = LoadedSchema::from_file(environment.files, path, text)?;
            if loaded.schema.definitions.is_empty() && loaded.schema.caveats.is_empty() {
                return Err(ValidationProblem::whole("there is no definition in it"));
            }
            Ok(Evaluated::of_schema_alone(loaded))
        }
        Some(FileKind::Relationships) => {
            Err(ValidationProblem::whole("it is a list of relationships, not a schema or a validation file"))
        }
        // JSON is valid YAML.
        Some(FileKind::Validation | FileKind::Json) | None => {
            let mut document = ValidationFile::parse(text)?;
            let missing = || ValidationProblem::whole("there is no schema; give `schema` or `schemaFile`");
            let loaded =
                LoadedSchema::compile(document.schema.take().ok_or_else(missing)?.load(environment.files, path)?)?;
            for (line, tuple) in &mut document.tuples {
                spell_tuple(&loaded.schema, tuple, None).map_err(|why| ValidationProblem::at_line(*line, why))?;
            }
            let counts = assertions::run(environment, &loaded.schema, &document, check, report);
            let tuples = document.tuples.into_iter().map(|(_, tuple)| tuple).collect();
            Ok(Evaluated { loaded, claims: document.claims, tuples, counts })
        }
    }
}
