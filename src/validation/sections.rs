//! Splits a validation file, or a file of OpenFGA's tests, into the parts that an editor shows side by side.

use std::path::Path;

use quorate_core::model::Language;

use crate::yaml::{self, Node};
use crate::{OpenfgaFileKind, ValidationProblem, openfga};

/// The parts of a file. Nothing in them was validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sections {
    pub language: Language,
    /// The schema or the model, if it is in the file.
    pub schema: String,
    /// The file of the schema or the model, if it is not.
    pub schema_file: String,
    /// For SpiceDB, the relationships, one a line. For OpenFGA, the YAML of `tuples`, `tuple_file` and `tuple_files`.
    pub relationships: String,
    /// The YAML of everything else.
    pub assertions: String,
}

/// Splits `text`, the content of `path`.
pub fn sections(path: &Path, text: &str) -> Result<Sections, ValidationProblem> {
    yaml::read(text, |root| {
        let members = root.members("a validation file")?;
        let is_openfga = openfga::kind(path, text) == Some(OpenfgaFileKind::Tests)
            || members.iter().any(|(name, _)| ["model", "model_file"].contains(&name.text.as_str()));
        let language = if is_openfga { Language::Openfga } else { Language::Spicedb };
        let [mut schema, mut schema_file, mut relationships, mut assertions] = [const { String::new() }; 4];
        let lines: Vec<&str> = text.lines().collect();
        let starts: Option<Vec<usize>> = members.iter().map(|(name, _)| start_of(&lines, name)).collect();
        let starts = starts.filter(|starts| starts.is_sorted());
        for (index, (name, node)) in members.iter().enumerate() {
            // Keep the lines as they are written, with their comments. A file in another style, such as JSON, has no such lines.
            let written = || -> Result<String, ValidationProblem> {
                let Some(starts) = &starts else {
                    return Ok(format!("{}: {}\n", name.text, format!("{:#}", node.json()?).replace('\n', "\n  ")));
                };
                let end = starts.get(index + 1).copied().unwrap_or(lines.len());
                let own = lines[starts[index]..end].iter().filter(|line| line.trim_end() != "...");
                Ok(own.flat_map(|line| [*line, "\n"]).collect())
            };
            match (name.text.as_str(), language) {
                ("schema", Language::Spicedb) | ("model", Language::Openfga) => schema = text_of(*node, &name.text)?,
                ("schemaFile", Language::Spicedb) | ("model_file", Language::Openfga) => {
                    schema_file = text_of(*node, &name.text)?;
                }
                ("relationships", Language::Spicedb) if node.is_list() => {
                    for item in node.list("relationships")? {
                        relationships += &(item.text("a relationship")?.text + "\n");
                    }
                }
                ("relationships", Language::Spicedb) => relationships = text_of(*node, &name.text)?,
                ("tuples" | "tuple_file" | "tuple_files", Language::Openfga) => relationships += &written()?,
                _ => assertions += &written()?,
            }
        }
        Ok(Sections { language, schema, schema_file, relationships, assertions })
    })
}

fn text_of(node: Node<'_>, what: &str) -> Result<String, ValidationProblem> {
    if node.is_null() { Ok(String::new()) } else { Ok(node.text(what)?.text) }
}

/// The index of the first line of a member, with the comments above it; `None` unless its name begins a line.
fn start_of(lines: &[&str], name: &yaml::Text) -> Option<usize> {
    let own = name.line.checked_sub(1)?;
    lines.get(own).filter(|line| line.starts_with(&name.text))?;
    Some(own - lines[..own].iter().rev().take_while(|line| line.starts_with('#')).count())
}
