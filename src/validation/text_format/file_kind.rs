//! Detects the kind of a text file by its first significant line, because people often give a command the wrong file.

use std::path::Path;

use super::line_reader::FENCE;
use super::relationship_syntax::joined;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    Schema,
    /// YAML with a schema, relationships and assertions.
    Validation,
    Relationships,
    Json,
}

/// The words that can begin a schema.
const SCHEMA_WORDS: [&str; 5] = ["definition", "caveat", "use", "partial", "import"];
/// The top-level names in a validation file.
pub const VALIDATION_NAMES: [&str; 7] =
    ["schema", "schemaFile", "relationships", "assertions", "validation", "invariants", "assumptions"];

impl FileKind {
    /// The kind of `text`, if its first significant line shows it.
    pub fn from_text(text: &str) -> Option<Self> {
        let mut finder = Finder::default();
        text.lines().find_map(|line| finder.significant(line)).and_then(Self::from_line)
    }

    /// The same, but a file named `*.zed` counts as a schema if the text shows nothing: its first word may be mistyped.
    pub fn from_file(path: &Path, text: &str) -> Option<Self> {
        let is_schema = path.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("zed"));
        Self::from_text(text).or(is_schema.then_some(Self::Schema))
    }

    pub fn from_line(line: &str) -> Option<Self> {
        let word = line.find(|c: char| !c.is_alphanumeric() && c != '_').map_or(line, |end| &line[..end]);
        let after = line[word.len()..].trim_start();
        // Object types can have these names too, also as a prefix: `schema:main#owner@user:ada`.
        let is_prefix = after.strip_prefix('/').is_some_and(|rest| rest.starts_with(char::is_alphanumeric));
        if SCHEMA_WORDS.contains(&word) && !after.starts_with(':') && !is_prefix {
            return Some(Self::Schema);
        }
        let value = after.strip_prefix(':');
        let is_name = value.is_some_and(|value| value.is_empty() || value.starts_with(char::is_whitespace));
        if VALIDATION_NAMES.contains(&word) && is_name {
            return Some(Self::Validation);
        }
        let is_json = line.starts_with('{') || line.strip_prefix('[').is_some_and(|rest| !rest.starts_with(is_bare));
        if is_json {
            return Some(Self::Json);
        }
        if joined(line).is_some() {
            return Some(Self::Relationships);
        }
        let (left, _) = line.split_once('@')?;
        let (resource, _) = left.split_once('#')?;
        resource.contains(':').then_some(Self::Relationships)
    }
}

/// Whether `c` can follow `[` at the start of a TOML table, but not at the start of a JSON array of relationships.
fn is_bare(c: char) -> bool {
    c.is_ascii_alphabetic() || c == '['
}

/// Looks for the first significant line.
#[derive(Debug, Default)]
pub struct Finder {
    in_comment: bool,
}

impl Finder {
    /// The line without its comments, unless the line is insignificant.
    pub fn significant<'a>(&mut self, line: &'a str) -> Option<&'a str> {
        let mut rest = line.trim_start_matches('\u{feff}').trim();
        loop {
            if self.in_comment {
                rest = rest.split_once("*/")?.1.trim_start();
                self.in_comment = false;
            }
            match rest.strip_prefix("/*") {
                Some(comment) => (self.in_comment, rest) = (true, comment),
                None => break,
            }
        }
        let says_nothing = rest.is_empty()
            || rest.starts_with("//")
            || rest.starts_with('#')
            || rest.starts_with(FENCE)
            || rest == "---"
            || rest.starts_with('%');
        (!says_nothing).then_some(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_that_says_something_tells_the_kind() {
        use FileKind::{Json, Relationships, Schema, Validation};
        for (text, expected) in [
            ("definition user {}", Some(Schema)),
            ("\u{feff}// schema: of docs\n/* relationships: none\n */ use expiration\n", Some(Schema)),
            ("caveat odd(num int) { num == 1 }", Some(Schema)),
            ("# tests\n---\nschema: |-\n  definition user {}", Some(Validation)),
            ("relationships: >-\n", Some(Validation)),
            ("schemaFile : a.zed", Some(Validation)),
            ("// readers\n\ndocument:1#viewer@user:ada", Some(Relationships)),
            ("use:1#viewer@user:ada", Some(Relationships)),
            ("schema:1#viewer@user:ada", Some(Relationships)),
            ("relationships:1 viewer user:ada", Some(Relationships)),
            ("definition/part:1#viewer@user:ada", Some(Relationships)),
            ("definition/* of people */ user {}", Some(Schema)),
            ("document:1 viewer user:ada", Some(Relationships)),
            ("```text\ndocument:1 viewer user:ada\n```", Some(Relationships)),
            ("{\"resource\":\"document:1\"}", Some(Json)),
            ("[\n{", Some(Json)),
            ("[client]\nkeys = []", None),
            ("schema", None),
            ("resource;relation;subject", None),
            ("/* never closed\ndefinition user {}", None),
            ("", None),
        ] {
            assert_eq!(FileKind::from_text(text), expected, "{text:?}");
        }
        assert_eq!(FileKind::from_file(Path::new("a.zed"), "defintion user {}"), Some(Schema));
        assert_eq!(FileKind::from_file(Path::new("a.zed"), "schema: x"), Some(Validation));
    }
}
