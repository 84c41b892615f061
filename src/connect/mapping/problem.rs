//! Error reporting for a connector's mapping file: errors with their line and column, and strings that carry their
//! position in the file.

use std::fmt;
use std::ops::Range;

use quorate_core::text_encoding::line_and_column;

/// A problem in a mapping file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Counted from 1.
    pub line: usize,
    /// In characters, counted from 1.
    pub column: usize,
    /// What is wrong, and how to correct it.
    pub message: String,
    /// The column that the table lacks, if that is the problem.
    pub missing_column: Option<String>,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.line, self.column, self.message)
    }
}

/// A range of bytes in the text.
pub(super) type Span = Range<usize>;

/// A problem at an offset of the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(super) offset: usize,
    pub(super) message: String,
    missing_column: Option<String>,
}

impl Fault {
    pub(crate) fn new(offset: usize, message: impl Into<String>) -> Self {
        Self { offset, message: message.into(), missing_column: None }
    }

    /// Records that the problem is the lack of this column.
    pub(super) fn with_missing_column(self, name: &str) -> Self {
        Self { missing_column: Some(name.to_owned()), ..self }
    }

    /// Converts the offset to a line and a column of `text`.
    pub(crate) fn locate(self, text: &str) -> Problem {
        let (line, column) = line_and_column(text, self.offset);
        Problem { line, column, message: self.message, missing_column: self.missing_column }
    }
}

/// A string of the file, with its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Quoted {
    pub(super) value: String,
    /// The position of the value's first byte in the file.
    start: usize,
    /// Whether the file contains the value unchanged, without escapes.
    is_verbatim: bool,
}

impl Quoted {
    /// The string `value` that is written at `span`, which includes the quotes.
    pub(super) fn new(value: &str, span: &Span, text: &str) -> Self {
        let written = text.get(span.clone()).unwrap_or_default();
        // After one quote, or after three and perhaps a line break.
        let verbatim = written.get(1..).and_then(|inside| inside.find(value));
        let start = span.start + verbatim.map_or(0, |at| at + 1);
        Self { value: value.to_owned(), start, is_verbatim: verbatim.is_some() }
    }

    /// Another value at the same position.
    pub(super) fn with_value(&self, value: String) -> Self {
        Self { value, start: self.start, is_verbatim: false }
    }

    /// A problem at `offset` of the value.
    pub(super) fn fault(&self, offset: usize, message: impl Into<String>) -> Fault {
        Fault::new(if self.is_verbatim { self.start + offset } else { self.start }, message)
    }
}

/// Why the relationships of a row cannot be derived.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RowError(pub(crate) String);
