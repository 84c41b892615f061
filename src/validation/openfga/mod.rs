//! Validates OpenFGA models and their test files, with the same results as `fga model test`.

use std::path::Path;

pub use model_file::model_text;
use quorate_core::model::{Language, Tuple};
use test_file::TestFile;

use super::loaded_schema::{LoadedSchema, ModelLocation};
use super::store_data::{check_as_sent, each_once};
use super::{Environment, Evaluated, Files, Report, StoreData, ValidationProblem, yaml};

mod model_file;
mod test_file;
mod test_runner;
mod tuples;

/// Parses the tuples of a YAML list, or of a file with such a list under `tuples`, with their lines; `None` for any
/// other text.
pub fn tuples_of(text: &str) -> Option<Result<Vec<(usize, Tuple)>, ValidationProblem>> {
    let says = |line: &&str| !(line.trim().is_empty() || line.trim_start().starts_with('#') || line.starts_with("---"));
    let lines = text.trim_start_matches('\u{feff}').lines().filter(says);
    let is_list = lines.clone().next().is_some_and(|line| line.trim_start().starts_with('-'));
    let names = |name: &str| !is_list && lines.clone().any(|line| line.starts_with(name));
    if names("tuple_file:") || names("tuple_files:") {
        const ELSEWHERE: &str = "its tuples are in the files that `tuple_file` or `tuple_files` names; import these";
        return Some(Err(ValidationProblem::whole(ELSEWHERE)));
    }
    if !is_list && !names("tuples:") {
        return None;
    }
    let read = yaml::read(text, |root| {
        if is_list {
            return tuples::printed(root);
        }
        let found = root.members("a file with tuples")?.into_iter().find(|(name, _)| name.text == "tuples");
        found.map_or(Ok(Vec::new()), |(_, node)| tuples::printed(node))
    });
    Some(read.map(|found| found.into_iter().map(|it| (it.line, it.tuple)).collect()))
}

/// Loads and validates the model in a file of this kind.
pub(super) fn load_model(
    files: &dyn Files,
    kind: OpenfgaFileKind,
    path: &Path,
    text: &str,
) -> Result<LoadedSchema, ValidationProblem> {
    let model = model_file::from_text(files, kind, path, text)?;
    let schema = model_file::compile(&model, path)?;
    Ok(LoadedSchema::from_model(schema, model, ModelLocation::File(path.to_owned())))
}

/// Runs the tests in a file and `check`, and adds to `report`.
pub(super) fn run_tests(
    environment: &Environment<'_>,
    path: &Path,
    text: &str,
    check: Option<&str>,
    report: &mut Report,
) -> Result<Evaluated, ValidationProblem> {
    let document = TestFile::parse(environment, path, text)?;
    report.warnings.extend(document.tests.iter().flat_map(|test| &test.checks).flat_map(|it| it.warnings.clone()));
    let counts = test_runner::run(environment, &document, check, report);
    let tuples = document.tuples.into_iter().map(|located| located.tuple).collect();
    Ok(Evaluated { loaded: document.model, claims: document.claims, tuples, counts })
}

/// The store that a file describes: a model, and in a file of tests the tuples that all tests share.
pub(super) fn store_data(
    environment: &Environment<'_>,
    kind: OpenfgaFileKind,
    path: &Path,
    text: &str,
) -> Result<StoreData, ValidationProblem> {
    let file_name = path.file_name().unwrap_or_default().to_string_lossy();
    let stem = file_name.split('.').next().unwrap_or_default().to_owned();
    match kind {
        OpenfgaFileKind::Module => {
            Err(ValidationProblem::whole("it is one module; load fga.mod, which lists them all"))
        }
        OpenfgaFileKind::Model | OpenfgaFileKind::Modules => {
            let schema = model_text(environment.files, kind, path, text)?;
            Ok(StoreData { openfga_store: Some(stem), spicedb_store: None, schema, tuples: Vec::new() })
        }
        OpenfgaFileKind::Tests => {
            let TestFile { name, model, tuples, .. } = TestFile::parse(environment, path, text)?;
            for located in &tuples {
                check_as_sent(Language::Openfga, &model.schema, &located.tuple)
                    .map_err(|error| test_runner::refusal(located, &error))?;
            }
            let tuples = each_once(tuples.into_iter().map(|located| located.tuple));
            Ok(StoreData {
                openfga_store: Some(name.unwrap_or(stem)),
                spicedb_store: None,
                schema: model.text(),
                tuples,
            })
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenfgaFileKind {
    /// A model, as text or JSON.
    Model,
    /// A module: a part of a model.
    Module,
    /// `fga.mod`, which lists the modules of a model.
    Modules,
    /// YAML with a model, tuples and tests.
    Tests,
}

/// Detects the kind of a file from its name, or otherwise from its content.
pub fn kind(path: &Path, text: &str) -> Option<OpenfgaFileKind> {
    let name = path.file_name().map(|name| name.to_string_lossy().to_ascii_lowercase()).unwrap_or_default();
    if name == "fga.mod" {
        return Some(OpenfgaFileKind::Modules);
    }
    if name.ends_with(".fga.yaml") || name.ends_with(".fga.yml") {
        return Some(OpenfgaFileKind::Tests);
    }
    let mut lines = text.lines().map(|line| line.trim_start_matches('\u{feff}').trim());
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#')).unwrap_or_default();
    if first.starts_with("module ") {
        return Some(OpenfgaFileKind::Module);
    }
    let is_json = first.starts_with('{') && ["type_definitions", "typeDefinitions"].iter().any(|it| text.contains(it));
    if name.ends_with(".fga") || is_json || first.split_whitespace().next() == Some("model") {
        return Some(OpenfgaFileKind::Model);
    }
    let has = |name: &str| text.lines().any(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(':')));
    let has_any = |names: &[&str]| names.iter().any(|name| has(name));
    let has_model = has_any(&["model", "model_file"]);
    let has_parts = has_any(&["tests", "tuples", "tuple_file", "tuple_files"]);
    // Without a model it is still such a file, whose error then names what is missing.
    let is_spicedb = has_any(&["schema", "schemaFile", "relationships", "assertions", "validation"]);
    (has_model && has_any(&["tests", "invariants"]) || (has_model || has_parts) && !is_spicedb)
        .then_some(OpenfgaFileKind::Tests)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tuples_are_taken_from_files_that_have_them() {
        let tuple = "- {user: 'user:a', relation: r, object: 'doc:1'}";
        for (text, expected) in [
            (tuple.to_owned(), Some(1)),
            (format!("name: all\ntuples:\n{tuple}\n"), Some(1)),
            (
                "tuples:\n  - key: {user: 'user:a', relation: r, object: 'doc:1'}\n    timestamp: 2026-01-01\n"
                    .to_owned(),
                Some(1),
            ),
            (format!("tuple_file: more.yaml\ntuples:\n{tuple}\n"), Some(0)),
            (format!("  # indented\n  {tuple}\n"), Some(1)),
            ("- key: {user: 'user:a', relation: r, object: 'doc:1'}\n  condition: {name: c}\n".to_owned(), Some(0)),
            ("relationships: a".to_owned(), None),
        ] {
            let found = tuples_of(&text).map(|found| found.map_or(0, |tuples| tuples.len()));
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn the_file_kind_is_detected_by_name_or_content() {
        for (name, text, expected) in [
            ("a.fga", "modle", Some(OpenfgaFileKind::Model)),
            ("a.fga", "# core\nmodule core", Some(OpenfgaFileKind::Module)),
            ("deep/fga.mod", "schema: '1.2'", Some(OpenfgaFileKind::Modules)),
            ("a.fga.yaml", "", Some(OpenfgaFileKind::Tests)),
            ("store.yaml", "name: a\nmodel_file: a.fga\ntests: []", Some(OpenfgaFileKind::Tests)),
            ("tests.yaml", "name: a\ntests: []", Some(OpenfgaFileKind::Tests)),
            ("store.yaml", "model_file: a.fga\ntuples: []", Some(OpenfgaFileKind::Tests)),
            ("-", "\n# all\nmodel\n  schema 1.1", Some(OpenfgaFileKind::Model)),
            ("a.json", "{\"type_definitions\": []}", Some(OpenfgaFileKind::Model)),
            ("a.json", "{\"resource\": 1}", None),
            ("a.yaml", "schema: |-\n  definition model {}\ntests: 1", None),
            ("a.zed", "definition user {}", None),
        ] {
            assert_eq!(kind(Path::new(name), text), expected, "{name}: {text}");
        }
    }
}
