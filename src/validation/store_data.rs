//! Reads schemas and relationships from files, as the initial data of the stores (tenants) of `quorate serve-testing`.
//! Assertions and tests in the files are not run.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_convert::to_tuple;
use quorate_core::model::{Error, Language, Qualifiers, StoreName, Tuple, TupleKey};
use quorate_core::schema::spicedb::{self, ImportError, Imported};
use quorate_core::schema::{Position, Schema};

use crate::schema_source::SchemaSource;
use crate::text_format::file_kind::FileKind;
use crate::text_format::line_reader::{Lines, Records};
use crate::text_format::plain_values::spell_tuple;
use crate::text_format::relationship_syntax::relationship_to_wire;
use crate::text_format::table::Table;
use crate::validation_file::{ValidationFile, expiration_warning};
use crate::{Environment, ValidationProblem, openfga};

/// A valid schema, and relationships that it allows, each once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreData {
    /// The name of a new store for an OpenFGA model.
    pub openfga_store: Option<String>,
    /// The name of a new store in SpiceDB's language. Without either name, the data are those of the default store.
    pub spicedb_store: Option<StoreName>,
    /// The schema or the model, as one text.
    pub schema: String,
    pub tuples: Vec<Tuple>,
}

/// A file with data of a store.
#[derive(Debug, Clone)]
pub struct StoreFile {
    pub store: Option<StoreName>,
    pub path: PathBuf,
    pub text: String,
}

/// Reads `files`. Each file of OpenFGA is a store of its own. All others that name the same store, or none, together are
/// one: their schemas are joined, and of relationships that differ only in caveat or expiration, the last one counts.
///
/// The error and the `warnings` always name their file.
pub fn store_data(
    environment: &Environment<'_>,
    files: &[StoreFile],
    warnings: &mut Vec<ValidationProblem>,
) -> Result<Vec<StoreData>, ValidationProblem> {
    let mut stores = Vec::new();
    let mut joined: BTreeMap<Option<&StoreName>, StoreParts<'_>> = BTreeMap::new();
    for StoreFile { store, path, text } in files {
        let namesakes = files.iter().filter(|other| store.is_some() && other.store == *store).count();
        let name = store.as_ref().filter(|name| name.as_str() != StoreName::DEFAULT);
        let read = match openfga::kind(path, text) {
            Some(_) if name != store.as_ref() => {
                Err(ValidationProblem::whole("the default store takes no OpenFGA model"))
            }
            Some(_) if namesakes > 1 => {
                Err(ValidationProblem::whole("a store for an OpenFGA model takes only one file"))
            }
            Some(kind) => openfga::store_data(environment, kind, path, text).map(|data| {
                stores.push(StoreData { openfga_store: name.map(StoreName::to_string).or(data.openfga_store), ..data });
            }),
            None => joined.entry(name).or_default().add(environment, path, text),
        };
        read.map_err(|problem| problem.in_file(path))?;
    }
    // Named stores come first: a model's store takes its name only if that is free.
    let mut named = Vec::new();
    for (name, parts) in joined {
        let data = StoreData { spicedb_store: name.cloned(), ..parts.finish(environment, warnings)? };
        if name.is_some() { named.push(data) } else { stores.push(data) }
    }
    Ok([named, stores].concat())
}

/// Checks `tuple` as a node does that is sent it: a file may have the names of either language, and a store takes only its own.
pub(crate) fn check_as_sent(language: Language, schema: &Schema, tuple: &Tuple) -> Result<(), Error> {
    to_tuple(language, Some(relationship_to_wire(tuple)))?;
    schema.check_tuple(tuple)
}

/// Of tuples with the same key, keeps the last one.
pub(crate) fn each_once(tuples: impl Iterator<Item = Tuple>) -> Vec<Tuple> {
    let mut by_key: BTreeMap<TupleKey, Qualifiers> = BTreeMap::new();
    by_key.extend(tuples.map(|tuple| (tuple.key, tuple.qualifiers)));
    by_key.into_iter().map(|(key, qualifiers)| Tuple { key, qualifiers }).collect()
}

/// The parts of a store in SpiceDB's language, each with the file that gave it.
#[derive(Default)]
struct StoreParts<'a> {
    schemas: Vec<(&'a Path, SchemaSource)>,
    tuples: Vec<(&'a Path, Vec<(usize, Tuple)>)>,
}

impl<'a> StoreParts<'a> {
    fn add(&mut self, environment: &Environment<'_>, path: &'a Path, text: &str) -> Result<(), ValidationProblem> {
        let is_table =
            path.extension().is_some_and(|ending| ["csv", "tsv"].iter().any(|it| ending.eq_ignore_ascii_case(it)));
        let (schema, tuples) = match FileKind::from_file(path, text) {
            Some(FileKind::Schema) => (Some(SchemaSource::from_file(environment.files, path, text)?), Vec::new()),
            _ if is_table => (None, all(Table::new(text.as_bytes(), 0))?),
            Some(FileKind::Relationships) => (None, all(Lines::<_, Tuple>::new(text.as_bytes(), 0))?),
            Some(FileKind::Validation | FileKind::Json) | None => {
                let ValidationFile { schema, tuples, .. } = ValidationFile::parse(text)?;
                (schema.map(|schema| schema.load(environment.files, path)).transpose()?, tuples)
            }
        };
        // Several files may name the same `schemaFile`.
        let is_new =
            |new: &SchemaSource| self.schemas.iter().all(|(_, known)| known.text().trim() != new.text().trim());
        if let Some(schema) = schema.filter(is_new) {
            self.schemas.push((path, schema));
        }
        self.tuples.push((path, tuples));
        Ok(())
    }

    fn finish(
        mut self,
        environment: &Environment<'_>,
        warnings: &mut Vec<ValidationProblem>,
    ) -> Result<StoreData, ValidationProblem> {
        if let ([], [(first, _), ..]) = (&self.schemas[..], &self.tuples[..]) {
            const MESSAGE: &str = "there is no schema; give `schema` or `schemaFile`, or load a schema's file too";
            return Err(ValidationProblem::whole(MESSAGE).in_file(first));
        }
        let (text, schema) = self.schema(warnings)?;
        for (path, tuples) in &mut self.tuples {
            for (line, tuple) in tuples.iter_mut() {
                spell_tuple(&schema, tuple, None)
                    .map_err(|why| ValidationProblem::at_line(*line, why).in_file(path))?;
                check_as_sent(Language::Spicedb, &schema, tuple).map_err(|error| {
                    let message = format!("relationship {}: {}", tuple.key, error.message);
                    ValidationProblem::at_line(*line, message).in_file(path)
                })?;
            }
            warnings.extend(expiration_warning(tuples, environment.now).map(|warning| warning.in_file(path)));
        }
        let tuples = each_once(self.tuples.into_iter().flat_map(|(_, tuples)| tuples).map(|(_, tuple)| tuple));
        Ok(StoreData { openfga_store: None, spicedb_store: None, schema: text, tuples })
    }

    fn schema(&self, warnings: &mut Vec<ValidationProblem>) -> Result<(String, Schema), ValidationProblem> {
        let source =
            |name: &str| name.strip_suffix(".zed").and_then(|index| self.schemas.get(index.parse::<usize>().ok()?));
        let problem = |name: &str, start: Position, message: &str| {
            let (path, schema) = source(name).unwrap_or(&self.schemas[0]);
            schema.problem(start, message).in_file(path)
        };
        let joined = if let [(_, only)] = self.schemas.as_slice() {
            Imported { text: only.text().to_owned(), origins: Vec::new() }
        } else {
            // As if one file imported them all: that moves the `use` lines of each to the top.
            let imports: String = (0..self.schemas.len()).map(|index| format!("import \"{index}.zed\"\n")).collect();
            let mut load = |name: &str| {
                Ok(source(name)
                    .map_or_else(|| format!("use import\n{imports}"), |(_, schema)| schema.text().to_owned()))
            };
            spicedb::compile_imports("all.zed", &mut load)
                .map_err(|ImportError { file, error }| problem(&file, error.start, &error.message))?
        };
        let located = |start: Position, message: &str| {
            let (name, line) = joined.origin_of(start.line).unwrap_or(("", start.line));
            problem(name, Position { line, ..start }, message)
        };
        let schema = spicedb::parse(&joined.text).map_err(|error| located(error.start, &error.message))?;
        warnings.extend(spicedb::warnings(&joined.text, &schema).iter().map(|it| located(it.start, &it.message)));
        Ok((joined.text, schema))
    }
}

/// All relationships of a file, with their lines.
pub(crate) fn all(mut records: impl Records<Item = Tuple>) -> Result<Vec<(usize, Tuple)>, ValidationProblem> {
    let as_line = |line: u64| usize::try_from(line).unwrap_or(usize::MAX);
    let mut found = Vec::new();
    loop {
        match records.next() {
            Ok(Some((line, tuple))) => found.push((as_line(line), tuple)),
            Ok(None) => return Ok(found),
            Err(error) => {
                // The message need not repeat the line.
                let line = error.line();
                let message = error.to_string();
                let message = message.strip_prefix(&format!("line {line}: ")).unwrap_or(&message);
                return Err(ValidationProblem::at_line(as_line(line), message));
            }
        }
    }
}
