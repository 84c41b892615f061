//! A compiled SpiceDB schema or OpenFGA model with its source text, so that errors and warnings get a file and a line.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::model::Language;
use quorate_core::schema::openfga::{self, Model};
use quorate_core::schema::{Implication, Position, Schema, SchemaError, SchemaPart, spicedb};

use crate::schema_source::SchemaSource;
use crate::{Files, ValidationProblem};

/// A compiled schema, and its source.
#[derive(Debug)]
pub(crate) struct LoadedSchema {
    pub(crate) schema: Arc<Schema>,
    source: Source,
}

#[derive(Debug)]
enum Source {
    Spicedb(SchemaSource),
    Openfga(Model, ModelLocation),
}

/// Where the text of a model stands.
#[derive(Debug)]
pub(crate) enum ModelLocation {
    /// In this file, or in the modules that it lists.
    File(PathBuf),
    /// Inside of the validated file.
    Inline { first_line: usize, last_line: usize },
}

impl ModelLocation {
    /// The problem at `start` of the model's text, or of the text of `module`.
    pub(crate) fn problem(&self, module: Option<&str>, start: Position, message: &str) -> ValidationProblem {
        let problem = ValidationProblem::in_text("model", start, message);
        match self {
            Self::File(path) => {
                problem.with_file(module.map_or_else(|| path.clone(), |name| path.with_file_name(name)))
            }
            // A quoted text can have more lines than it occupies in the file.
            Self::Inline { first_line, last_line } => {
                ValidationProblem { line: Some((first_line + start.line - 1).clamp(1, *last_line)), ..problem }
            }
        }
    }
}

impl LoadedSchema {
    /// Compiles a schema in SpiceDB's language.
    pub(crate) fn compile(source: SchemaSource) -> Result<Self, ValidationProblem> {
        let schema = spicedb::parse(source.text()).map_err(|error| source.problem(error.start, &error.message))?;
        Ok(Self { schema: Arc::new(schema), source: Source::Spicedb(source) })
    }

    /// The schema that `model` was compiled to.
    pub(crate) fn from_model(schema: Schema, model: Model, location: ModelLocation) -> Self {
        Self { schema: Arc::new(schema), source: Source::Openfga(model, location) }
    }

    /// The schema in `text`, the content of `path`, with its imports.
    pub(crate) fn from_file(files: &dyn Files, path: &Path, text: &str) -> Result<Self, ValidationProblem> {
        Self::compile(SchemaSource::from_file(files, path, text)?)
    }

    pub(crate) fn language(&self) -> Language {
        match self.source {
            Source::Spicedb(_) => Language::Spicedb,
            Source::Openfga(..) => Language::Openfga,
        }
    }

    /// The schema as a node takes it: one text without imports or modules.
    pub(crate) fn text(&self) -> String {
        match &self.source {
            Source::Spicedb(source) => source.text().to_owned(),
            Source::Openfga(model, _) => model.to_json().to_string(),
        }
    }

    /// The warnings that need no proof.
    pub(crate) fn warnings_of_text(&self) -> Vec<ValidationProblem> {
        let Source::Spicedb(source) = &self.source else { return Vec::new() };
        let found = spicedb::warnings(source.text(), &self.schema);
        found.iter().map(|warning| source.problem(warning.start, &warning.message)).collect()
    }

    /// Puts each message at the place of its part.
    pub(crate) fn locate(&self, messages: Vec<(SchemaPart<'_>, String)>) -> Vec<ValidationProblem> {
        match &self.source {
            Source::Spicedb(source) => {
                let (parts, messages): (Vec<_>, Vec<_>) = messages.into_iter().unzip();
                let starts = spicedb::positions(source.text(), &parts);
                starts.into_iter().zip(messages).map(|(start, message)| source.problem(start, &message)).collect()
            }
            Source::Openfga(model, location) => {
                let located = messages.iter().filter_map(|(part, message)| Some((model.position(*part)?, message)));
                located.map(|((module, start), message)| location.problem(module, start, message)).collect()
            }
        }
    }

    /// Reads each of `claims` as `type: A => B`, in the language of the schema.
    pub(crate) fn implications(&self, claims: &[&str]) -> Vec<Result<Implication, SchemaError>> {
        match &self.source {
            Source::Spicedb(source) => spicedb::implications(source.text(), &self.schema, claims),
            Source::Openfga(..) => openfga::implications(&self.schema, claims),
        }
    }
}
