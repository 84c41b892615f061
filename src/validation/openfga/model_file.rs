//! Loads an OpenFGA model from a file, or from the modules that `fga.mod` lists.

use std::path::{Path, PathBuf};

use quorate_core::model::limits;
use quorate_core::schema::openfga::{Model, ModuleFile};
use quorate_core::schema::{Schema, SchemaError};

use crate::files::{folder_of, path_of, read_named};
use crate::openfga::{OpenfgaFileKind, kind};
use crate::{Files, ValidationProblem, yaml};

/// Returns the model in a file of this kind, validated and as one text.
pub fn model_text(
    files: &dyn Files,
    kind: OpenfgaFileKind,
    path: &Path,
    text: &str,
) -> Result<String, ValidationProblem> {
    let model = from_text(files, kind, path, text)?;
    compile(&model, path)?;
    Ok(if kind == OpenfgaFileKind::Modules { model.to_json().to_string() } else { text.to_owned() })
}

/// Parses the model in a file of this kind.
pub(super) fn from_text(
    files: &dyn Files,
    kind: OpenfgaFileKind,
    path: &Path,
    text: &str,
) -> Result<Model, ValidationProblem> {
    if kind == OpenfgaFileKind::Modules {
        return modules(files, path, text);
    }
    Model::read(text).map_err(|error| wrong(&error))
}

/// Loads the model from a file that another one in `directory` names. Returns the path too.
pub(super) fn load(files: &dyn Files, directory: &Path, name: &str) -> Result<(Model, PathBuf), ValidationProblem> {
    let path = path_of(directory, name);
    let text = read_named(files, directory, name, limits::SCHEMA_BYTES)
        .map_err(|error| ValidationProblem::unreadable(error, &path, ValidationProblem::whole))?;
    let kind = kind(&path, &text).filter(|kind| shows(*kind, &text));
    let kind = kind.ok_or_else(|| ValidationProblem::whole("it is not a model"))?;
    let model = from_text(files, kind, &path, &text).map_err(|problem| problem.in_file(&path))?;
    Ok((model, path))
}

/// Whether `text` shows that it is a model of this kind, though perhaps a wrong one. The name of a file does not: it may be a
/// link to any other, which errors would quote.
fn shows(kind: OpenfgaFileKind, text: &str) -> bool {
    let begins = |start: &str| text.lines().any(|line| line.trim_start().starts_with(start));
    match kind {
        OpenfgaFileKind::Model | OpenfgaFileKind::Module => {
            ["schema 1", "type ", "module "].into_iter().any(begins)
                || ["type_definitions", "typeDefinitions"].iter().any(|name| text.contains(name))
        }
        OpenfgaFileKind::Modules => text.contains(".fga"),
        OpenfgaFileKind::Tests => false,
    }
}

pub(super) fn compile(model: &Model, path: &Path) -> Result<Schema, ValidationProblem> {
    model.compile_new().map_err(|error| {
        let problem = wrong(&error.error);
        match error.file {
            Some(file) => problem.with_file(path.with_file_name(file)),
            None => problem,
        }
    })
}

/// Converts an error in a model to a problem.
pub(super) fn wrong(error: &SchemaError) -> ValidationProblem {
    ValidationProblem::in_text("model", error.start, &error.message)
}

fn modules(files: &dyn Files, path: &Path, text: &str) -> Result<Model, ValidationProblem> {
    const NAMES: &str = "schema, contents";
    const VERSION: &str = "modules need schema version 1.2 in quotation marks: write schema: '1.2'";
    let mut schema = None;
    let mut contents = Vec::new();
    yaml::read(text, |root| {
        for (name, node) in root.members("fga.mod")? {
            match name.text.as_str() {
                // Without quotation marks, it is a number.
                "schema" => schema = Some(node.text("schema").map_err(|_| node.problem(VERSION))?),
                "contents" => {
                    for item in node.list("contents")? {
                        contents.push(item.text("the name of a module's file")?);
                    }
                }
                other => {
                    let message = format!("unknown name {other:?}; use {NAMES}");
                    return Err(ValidationProblem::at_line(name.line, message));
                }
            }
        }
        Ok(())
    })?;
    let schema = schema.ok_or_else(|| ValidationProblem::whole("`schema` is missing: write schema: '1.2'"))?;
    if schema.text != "1.2" {
        return Err(ValidationProblem::at_line(schema.line, VERSION));
    }
    if contents.is_empty() {
        return Err(ValidationProblem::whole("`contents` is missing: list the files of the modules"));
    }
    let directory = folder_of(path);
    let read = |file: yaml::Text| {
        let name = file.text.replace('\\', "/");
        let refuse = |why: String| ValidationProblem::at_line(file.line, format!("{name:?}: {why}"));
        if !name.ends_with(".fga") {
            return Err(refuse("the file of a module ends with .fga".to_owned()));
        }
        let text = files
            .read_below(directory, &name, limits::SCHEMA_BYTES)
            .map_err(|error| ValidationProblem::unreadable(error, &path_of(directory, &name), refuse))?;
        Ok(ModuleFile { name, text })
    };
    let mut found = Vec::new();
    let mut bytes = 0;
    for file in contents {
        let line = file.line;
        let module: ModuleFile = read(file)?;
        bytes += module.text.len();
        if bytes > limits::SCHEMA_BYTES {
            return Err(ValidationProblem::at_line(line, "the modules up to this one are larger than 4 MiB"));
        }
        found.push(module);
    }
    Model::join(&schema.text, found).map_err(|error| {
        let problem = wrong(&error.error);
        match error.file {
            Some(file) => problem.with_file(path_of(directory, &file)),
            None => problem,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SentFiles;

    #[test]
    fn a_version_is_quoted() {
        for version in ["1.2", "'1.1'"] {
            let problem = modules(&SentFiles::default(), Path::new("fga.mod"), &format!("schema: {version}\n"))
                .expect_err(version);
            assert!(
                problem.line == Some(1) && problem.message.contains("write schema: '1.2'"),
                "{version}: {problem:?}"
            );
        }
    }
}
