//! The schema that names are generated from, with the comment and the line of each name. A compiled schema has no lines,
//! and a compiled OpenFGA model has no comments, so these come from the text.

use std::collections::BTreeMap;
use std::mem;
use std::path::{Path, PathBuf};

use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::Failure;
use quorate_core::model::{RelationName, TypeName};
use quorate_core::schema::openfga::Model;
use quorate_core::schema::{Schema, SchemaPart, spicedb};
use quorate_core::text_encoding::line_and_column;
use quorate_wire::authzed::v1::ReadSchemaRequest;

use super::comment;
use crate::schema_file::{self, LoadedSchema};
use crate::write::named;

/// How many apparent definitions of one type are tried; each try parses the schema.
const MAX_CANDIDATES: usize = 20;

pub(super) struct Source {
    pub(super) schema: Schema,
    /// The file, or what people call a source that is no file.
    pub(super) origin: PathBuf,
    loaded: LoadedSchema,
    /// By `type` or `type#member`.
    declarations: BTreeMap<String, Declaration>,
}

struct Declaration {
    comment: Vec<String>,
    /// The file and line, for the text of a model.
    place: Option<String>,
}

/// `document`, or `document#view`.
pub(super) fn full_name(object_type: &str, member: Option<&str>) -> String {
    member.map_or_else(|| object_type.to_owned(), |member| format!("{object_type}#{member}"))
}

impl Source {
    pub(super) fn from_file(file: &Path) -> Result<Self, Failure> {
        Self::new(schema_file::load(file)?, Path::new(named(file).as_ref()))
    }

    pub(super) async fn from_cluster(connection: &ConnectionArgs) -> Result<Self, Failure> {
        let cluster = connection.open(DEFAULT_TIMEOUT)?;
        let answer = cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await?;
        Self::new(LoadedSchema::of_text(answer.schema_text), Path::new("the active schema"))
    }

    fn new(loaded: LoadedSchema, origin: &Path) -> Result<Self, Failure> {
        let (_, schema) = loaded.compile().map_err(|failure| failure.at(origin.display()))?;
        let mut declarations = BTreeMap::new();
        let declaration = |text: &str| Declaration { comment: comment::of_schema(text), place: None };
        for (object_type, layout) in &schema.outline.definitions {
            declarations.insert(object_type.to_string(), declaration(&layout.comment));
            for (member, text) in &layout.members {
                declarations.insert(full_name(object_type.as_str(), Some(member.as_str())), declaration(text));
            }
        }
        if schema.outline.is_model {
            declarations.extend(model_declarations(&schema, origin, &loaded.text));
            declarations.extend(loaded.modules.iter().flat_map(|(file, text)| model_declarations(&schema, file, text)));
        }
        Ok(Self { schema, origin: origin.to_owned(), loaded, declarations })
    }

    /// The lines of the comment above a name.
    pub(super) fn comment(&self, full_name: &str) -> &[String] {
        self.declarations.get(full_name).map_or(&[], |declaration| &declaration.comment)
    }

    /// Where a name is defined, as `file:line`. This may parse the schema again.
    pub(super) fn place(&self, object_type: &TypeName, member: Option<&RelationName>) -> String {
        let declaration = self.declarations.get(&full_name(object_type.as_str(), member.map(RelationName::as_str)));
        if let Some(place) = declaration.and_then(|declaration| declaration.place.clone()) {
            return place;
        }
        let text = &self.loaded.text;
        let part = member.map(|member| SchemaPart { definition: object_type, member, leaf: None });
        let line = match (self.schema.outline.is_model, part) {
            (false, Some(part)) => spicedb::positions(text, &[part]).first().map(|position| position.line),
            (false, None) => definition_line(text, object_type.as_str()),
            (true, Some(part)) => Model::read(text).ok().and_then(|model| Some(model.position(part)?.1.line)),
            (true, None) => json_type_line(text, object_type.as_str()),
        };
        let Some(line) = line else { return self.origin.display().to_string() };
        match self.loaded.origin_of(line) {
            Some((file, line)) => format!("{}:{line}", self.origin.with_file_name(file).display()),
            None => format!("{}:{line}", self.origin.display()),
        }
    }
}

/// The line of `definition NAME`. A comment can have these words too, but there a stray character is no error.
fn definition_line(text: &str, name: &str) -> Option<usize> {
    let parts = text.match_indices(name).map(|(at, _)| (&text[..at], &text[at + name.len()..]));
    let candidates = parts.filter(|(before, after)| {
        before.trim_end().ends_with("definition") && after.starts_with(|c: char| c == '{' || c.is_whitespace())
    });
    let mut errors =
        candidates.take(MAX_CANDIDATES).map(|(before, after)| spicedb::parse(&format!("{before}!{after}")));
    errors.find_map(Result::err).map(|error| error.start.line)
}

/// The first line of a model's JSON that names the type.
fn json_type_line(text: &str, name: &str) -> Option<usize> {
    let quoted = serde_json::Value::from(name).to_string();
    let is_type = |at: &usize| text[..*at].trim_end().trim_end_matches(':').trim_end().ends_with("\"type\"");
    text.match_indices(&quoted).map(|(at, _)| at).find(is_type).map(|at| line_and_column(text, at).0)
}

/// The declarations in the text of a valid model or module, where each begins a line. JSON has none.
fn model_declarations(schema: &Schema, file: &Path, text: &str) -> Vec<(String, Declaration)> {
    let (mut found, mut above, mut object_type) = (Vec::new(), Vec::new(), "");
    for (at, line) in text.lines().enumerate() {
        if line.trim_start().starts_with('#') {
            above.push(line.trim_start().trim_start_matches('#'));
            continue;
        }
        let comment = comment::lines(mem::take(&mut above));
        let words = line.split(|c: char| c == ':' || c.is_whitespace()).filter(|word| !word.is_empty());
        let member = match words.take(3).collect::<Vec<_>>()[..] {
            ["condition", ..] => break,
            ["extend", "type", name] => {
                object_type = name;
                continue;
            }
            // A list of subjects may go on with a line such as `type with near]`.
            ["type", name, ..] if schema.definitions.contains_key(name) => {
                object_type = name;
                None
            }
            ["define", name, ..] => Some(name),
            _ => continue,
        };
        let place = Some(format!("{}:{}", file.display(), at + 1));
        found.push((full_name(object_type, member), Declaration { comment, place }));
    }
    found
}
