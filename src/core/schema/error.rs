//! Errors in a schema text, with their position. Independent of the schema language.

use crate::model::{Error, ErrorCode};
use crate::text_encoding::{ellipsize, line_and_column};

/// How many characters of a hostile token a message repeats.
const SHOWN_CHARS: usize = 80;
/// The most characters of the client's own text that an error repeats.
const SOURCE_CODE_CHARS: usize = 1000;

/// Which check a schema text failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SchemaErrorKind {
    /// The text does not follow the grammar or a naming rule, or it uses an unknown feature.
    Parse,
    /// The text follows the grammar, but its parts do not fit together.
    Type,
}

/// A line and a character within it, both counted from 1; a tab is one character.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    pub line: usize,
    pub column: usize,
}

/// The first error in a schema text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("schema error at line {}, column {}: {message}", start.line, start.column)]
pub struct SchemaError {
    pub kind: SchemaErrorKind,
    /// The first character of the faulty text.
    pub start: Position,
    /// The last character of the faulty text. For an unexpected token, the last character before it, as in SpiceDB.
    pub end: Position,
    /// The faulty piece of the text; may be empty.
    pub source_code: String,
    /// What is wrong, and what to do about it.
    pub message: String,
    /// For programs: the names that the message mentions.
    pub details: Vec<(&'static str, String)>,
}

impl SchemaError {
    /// A grammar error at byte `offset` of `text`.
    pub(super) fn parse(text: &str, offset: usize, message: impl Into<String>) -> Self {
        Self::at(SchemaErrorKind::Parse, text, offset, message.into())
    }

    /// A type error at byte `offset` of `text`.
    pub(super) fn type_check(text: &str, offset: usize, message: impl Into<String>) -> Self {
        Self::at(SchemaErrorKind::Type, text, offset, message.into())
    }

    /// Sets the end of the error (`end` is the first byte after it) and the faulty piece of text.
    pub(super) fn with_source(mut self, text: &str, end: usize, source_code: impl Into<String>) -> Self {
        let last = text.get(..end).and_then(|before| before.char_indices().next_back());
        self.end = last.map_or(self.start, |(last, _)| position(text, last));
        let source_code: String = source_code.into();
        self.source_code = ellipsize(&source_code, SOURCE_CODE_CHARS);
        self
    }

    /// Sets the names that the message mentions.
    pub(super) fn with_details(mut self, details: Vec<(&'static str, String)>) -> Self {
        self.details = details;
        self
    }

    fn at(kind: SchemaErrorKind, text: &str, offset: usize, message: String) -> Self {
        let start = position(text, offset);
        Self { kind, start, end: start, source_code: String::new(), message, details: Vec::new() }
    }
}

/// Counts lines here and not while parsing, so that only a text with errors or warnings pays for it.
pub(super) fn position(text: &str, offset: usize) -> Position {
    let (line, column) = line_and_column(text, offset);
    Position { line, column }
}

impl From<SchemaError> for Error {
    fn from(error: SchemaError) -> Self {
        let (code, positions) = match error.kind {
            // As in SpiceDB, the range of a parse error counts from 0 on the wire, and the position of a type error
            // from 1.
            SchemaErrorKind::Parse => (
                ErrorCode::SchemaParse,
                vec![
                    ("start_line_number", error.start.line - 1),
                    ("start_column_position", error.start.column - 1),
                    ("end_line_number", error.end.line - 1),
                    ("end_column_position", error.end.column - 1),
                ],
            ),
            SchemaErrorKind::Type => (
                ErrorCode::SchemaType,
                vec![("line_number", error.start.line), ("column_position", error.start.column)],
            ),
        };
        let Position { line, column } = error.start;
        let message = match error.kind {
            // Programs match on SpiceDB's words.
            SchemaErrorKind::Parse => {
                format!("parse error in `schema`, line {line}, column {column}: {}", error.message)
            }
            SchemaErrorKind::Type => error.to_string(),
        };
        let mut public = Self::new(code, message);
        public.details = positions.into_iter().map(|(name, value)| (name, value.to_string())).collect();
        public.details.push(("source_code", error.source_code));
        public.details.extend(error.details);
        public
    }
}

/// `text` in backticks, cut to what a person would read.
pub(super) fn quoted(text: &str) -> String {
    format!("`{}`", ellipsize(text, SHOWN_CHARS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_count_lines_and_characters_from_one() {
        let text = "ab\n\té→x";
        let at = |offset| {
            let start = SchemaError::parse(text, offset, "m").start;
            (start.line, start.column)
        };
        assert_eq!(at(0), (1, 1));
        assert_eq!(at(2), (1, 3));
        assert_eq!(at(3), (2, 1));
        assert_eq!(at(4), (2, 2));
        assert_eq!(at(text.len() - 1), (2, 4));
        assert_eq!(at(text.len()), (2, 5));
    }

    #[test]
    fn the_public_error_keeps_kind_and_position() {
        let error = Error::from(SchemaError::type_check("a\nbc", 3, "what is wrong"));
        assert_eq!(error.code, ErrorCode::SchemaType);
        assert!(error.message.contains("line 2, column 2"), "{error}");
        assert!(error.message.contains("what is wrong"), "{error}");
        let error = Error::from(SchemaError::parse("a\nbcd", 3, "m").with_source("a\nbcd", 5, "cd"));
        assert_eq!(error.code, ErrorCode::SchemaParse);
        let details: Vec<_> = error.details.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(
            details.join(" "),
            "start_line_number=1 start_column_position=1 end_line_number=1 end_column_position=2 source_code=cd"
        );
    }

    #[test]
    fn long_tokens_are_cut() {
        assert_eq!(quoted("abc"), "`abc`");
        assert_eq!(quoted(&"é".repeat(1000)).chars().count(), SHOWN_CHARS + 3);
    }
}
