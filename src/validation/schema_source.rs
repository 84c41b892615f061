//! Joins a SpiceDB schema and its imports into one text, and maps each line back to its file, for error messages.

use std::path::{Path, PathBuf};

use quorate_core::model::limits;
use quorate_core::schema::Position;
use quorate_core::schema::spicedb::{self, ImportError, Imported};

use crate::files::{folder_of, path_of, read_named};
use crate::text_format::file_kind::FileKind;
use crate::yaml::Text;
use crate::{Files, ValidationProblem};

/// Why a schema could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum SchemaFileError {
    /// One of several files is invalid.
    #[error(transparent)]
    Import(#[from] ImportError),
    #[error("{0}")]
    Unusable(String),
}

/// Joins `text`, the content of `file`, with its imports. Without imports, the result has no origins. `-` is standard input,
/// which cannot have any.
pub fn with_imports(files: &dyn Files, file: &Path, text: String) -> Result<Imported, SchemaFileError> {
    // A simple search is enough: an invalid schema is reported later, when it is parsed.
    if file == Path::new("-") || !text.contains("import") {
        return Ok(Imported { text, origins: Vec::new() });
    }
    let unnamed = || SchemaFileError::Unusable(format!("{} is not a valid name for a schema", file.display()));
    let name = file.file_name().and_then(|name| name.to_str()).ok_or_else(unnamed)?;
    let mut first = Some(text);
    let mut open = |path: &str| match first.take() {
        Some(text) => Ok(text),
        None => files.read_below(folder_of(file), path, limits::SCHEMA_BYTES).map_err(String::from),
    };
    let imported = spicedb::compile_imports(name, &mut open)?;
    if imported.text.len() > limits::SCHEMA_BYTES {
        return Err(SchemaFileError::Unusable("the schema with its imports is larger than 4 MiB".to_owned()));
    }
    Ok(imported)
}

/// The text of a schema, and its place.
#[derive(Debug)]
pub(crate) struct SchemaSource {
    joined: Imported,
    /// Its file, if that is not the validated one.
    file: Option<PathBuf>,
    /// The line of that file in which it begins.
    first_line: usize,
}

impl SchemaSource {
    /// A schema inside of the validated file. It imports nothing.
    pub(crate) fn inline(Text { line, text }: Text) -> Self {
        Self { joined: Imported { text, origins: Vec::new() }, file: None, first_line: line }
    }

    /// The schema in `text`, the content of `path`.
    pub(crate) fn from_file(files: &dyn Files, path: &Path, text: &str) -> Result<Self, ValidationProblem> {
        let joined = with_imports(files, path, text.to_owned()).map_err(|error| match error {
            SchemaFileError::Import(ImportError { file, error }) => {
                ValidationProblem::in_text("schema", error.start, &error.message).with_file(path.with_file_name(file))
            }
            SchemaFileError::Unusable(why) => ValidationProblem::whole(why).with_file(path.to_owned()),
        })?;
        Ok(Self { joined, file: Some(path.to_owned()), first_line: 1 })
    }

    /// The schema in the file that `schemaFile` names in the file at `path`.
    pub(crate) fn named(files: &dyn Files, path: &Path, name: &Text) -> Result<Self, ValidationProblem> {
        let refuse = |why: String| ValidationProblem::at_line(name.line, format!("schemaFile {:?}: {why}", name.text));
        let directory = folder_of(path);
        let text =
            read_named(files, directory, &name.text, limits::SCHEMA_BYTES).map_err(|error| refuse(error.into()))?;
        let file = path_of(directory, &name.text);
        match FileKind::from_file(&file, &text) {
            Some(FileKind::Schema) => Self::from_file(files, &file, &text),
            Some(_) | None => Err(refuse("it is not a schema".to_owned())),
        }
    }

    pub(crate) fn text(&self) -> &str {
        &self.joined.text
    }

    /// The problem at `start` of the text, in the file and the line that it comes from.
    pub(crate) fn problem(&self, start: Position, message: &str) -> ValidationProblem {
        let (file, line) = match (&self.file, self.joined.origin_of(start.line)) {
            (Some(path), Some((file, line))) => (Some(path.with_file_name(file)), line),
            (file, _) => (file.clone(), self.first_line + start.line - 1),
        };
        ValidationProblem { file, ..ValidationProblem::in_text("schema", Position { line, ..start }, message) }
    }
}
