//! Reads files with one relationship (or check) per line, with bounded memory.
//!
//! Blank lines and lines that begin with `//` or `#` are skipped. The lines before an invalid one are returned before
//! its error, so that the caller knows exactly how far it got.

use std::borrow::Cow;
use std::io::{self, BufRead, Read};
use std::marker::PhantomData;

use quorate_core::model::{Tuple, TupleKey};
use quorate_core::text_encoding::EncodingError;

use super::relationship_syntax::{ReferenceError, joined, parse_relationship, parse_tuple};

/// Longer than any relationship: two ids of 1024 bytes, two types of 128, two relations of 64, a caveat with a context
/// of 25,000 that JSON may escape, a time, and the separators.
pub const LONGEST_LINE: usize = 256 << 10;

/// Begins a line above and below a text in Markdown.
pub const FENCE: &str = "```";

/// A value that is parsed from one line of a file.
pub trait Line: Sized {
    fn parse(text: &str) -> Result<Self, ReferenceError>;
    fn key(&self) -> &TupleKey;
}

impl Line for TupleKey {
    fn parse(text: &str) -> Result<Self, ReferenceError> {
        let text = &*bare(text);
        parse_relationship(joined(text).as_deref().unwrap_or(text))
    }

    fn key(&self) -> &TupleKey {
        self
    }
}

impl Line for Tuple {
    fn parse(text: &str) -> Result<Self, ReferenceError> {
        let text = &*bare(text);
        parse_tuple(joined(text).as_deref().unwrap_or(text))
    }

    fn key(&self) -> &TupleKey {
        &self.key
    }
}

/// Removes what other programs put around a line: the dash of a list, and the quotes of a spreadsheet.
fn bare(text: &str) -> Cow<'_, str> {
    let text = text.strip_prefix("- ").map_or(text, str::trim_start);
    match text.strip_prefix('"').and_then(|text| text.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\"").into(),
        None => text.into(),
    }
}

/// The problem if `text` is valid up to a comment behind it. That is not read as one: `group:eng #member` may be mistyped.
pub fn comment_behind<T: Line>(text: &str) -> Option<String> {
    let comment = [" #", " //"].into_iter().filter_map(|sign| text.find(sign)).min();
    let is_valid = comment.is_some_and(|at| T::parse(text[..at].trim_end()).is_ok());
    is_valid.then(|| "there is a comment behind the relationship; put it on a line of its own".to_owned())
}

#[derive(Debug, thiserror::Error)]
pub enum LineError {
    /// The line is not a relationship.
    #[error("line {line}: {problem}")]
    Reference {
        /// Counted from 1.
        line: u64,
        problem: ReferenceError,
    },
    /// The record that begins in this line is not a relationship.
    #[error("line {line}: {problem}")]
    Record {
        /// Counted from 1.
        line: u64,
        problem: String,
    },
    /// The same, for a file without lines.
    #[error("relationship {number}: {problem}")]
    Numbered {
        /// Counted from 1.
        number: u64,
        problem: String,
    },
    /// The line is too long to be a relationship, or is not text.
    #[error("line {line}: it {problem}; is this a file with one relationship per line?")]
    Text {
        /// Counted from 1.
        line: u64,
        problem: &'static str,
    },
    /// The rest of the file is not text.
    #[error("{0}")]
    Encoding(EncodingError),
    #[error("line {line}: cannot read further: {source}")]
    Read {
        /// Counted from 1.
        line: u64,
        source: io::Error,
    },
    /// More lines were to be skipped than the file has.
    #[error("--skip {skip} is too large: the file has only {lines}; is this the same file?")]
    Shorter {
        /// The number of lines in the file.
        lines: u64,
        /// The number of lines to skip.
        skip: u64,
    },
}

impl LineError {
    /// Creates the error for `source`, which occurred while reading `line`.
    pub fn reading(line: u64, source: io::Error) -> Self {
        EncodingError::of(&source).map_or(Self::Read { line, source }, Self::Encoding)
    }

    /// The line, counted from 1.
    pub fn line(&self) -> u64 {
        match self {
            Self::Reference { line, .. }
            | Self::Record { line, .. }
            | Self::Text { line, .. }
            | Self::Read { line, .. } => *line,
            Self::Numbered { number, .. } => *number,
            Self::Encoding(fault) => fault.line,
            Self::Shorter { lines, .. } => lines + 1,
        }
    }
}

/// The records of a file, in order.
pub trait Records {
    type Item;
    /// Returns the next record and the line that it begins on; `None` at the end.
    fn next(&mut self) -> Result<Option<(u64, Self::Item)>, LineError>;
    /// The last line up to which all records have been returned.
    fn last_line(&self) -> u64;
    /// Approximate number of bytes read from the file.
    fn bytes(&self) -> u64;
}

impl<S: Records + ?Sized> Records for Box<S> {
    type Item = S::Item;

    fn next(&mut self) -> Result<Option<(u64, Self::Item)>, LineError> {
        (**self).next()
    }

    fn last_line(&self) -> u64 {
        (**self).last_line()
    }

    fn bytes(&self) -> u64 {
        (**self).bytes()
    }
}

/// Reads line number `line`, with its line break, into `buffer`, up to a limited length. Returns the number of bytes, 0
/// at the end.
pub fn read_line(input: &mut impl BufRead, buffer: &mut Vec<u8>, line: u64) -> Result<u64, LineError> {
    let before = buffer.len();
    let max_bytes = LONGEST_LINE as u64 + 1;
    let read = input.take(max_bytes).read_until(b'\n', buffer).map_err(|source| LineError::reading(line, source))?;
    if buffer.len() - before > LONGEST_LINE && buffer.last() != Some(&b'\n') {
        return Err(LineError::Text { line, problem: "is longer than any relationship" });
    }
    Ok(read as u64)
}

/// Whether a line is blank, a comment, or a fence around a text that was copied from Markdown.
pub fn is_comment(text: &str) -> bool {
    text.is_empty() || ["//", "#", FENCE].into_iter().any(|sign| text.starts_with(sign))
}

/// The parsed lines of an input.
pub struct Lines<R, T> {
    line_type: PhantomData<fn() -> T>,
    input: R,
    skip: u64,
    line: u64,
    bytes: u64,
    buffer: Vec<u8>,
}

impl<R: BufRead, T: Line> Lines<R, T> {
    /// Reads the lines after the first `skip`.
    pub fn new(input: R, skip: u64) -> Self {
        Self { line_type: PhantomData, input, skip, line: 0, bytes: 0, buffer: Vec::new() }
    }
}

impl<R: BufRead, T: Line> Records for Lines<R, T> {
    type Item = T;

    fn next(&mut self) -> Result<Option<(u64, T)>, LineError> {
        loop {
            self.buffer.clear();
            let line = self.line + 1;
            let read = read_line(&mut self.input, &mut self.buffer, line)?;
            if read == 0 {
                return Ok(None);
            }
            (self.line, self.bytes) = (line, self.bytes + read);
            if line <= self.skip {
                continue;
            }
            let text = std::str::from_utf8(&self.buffer)
                .map_err(|_| LineError::Text { line, problem: "is not UTF-8 text" })?
                .trim();
            if is_comment(text) {
                continue;
            }
            return match T::parse(text) {
                Ok(item) => Ok(Some((line, item))),
                Err(error) => Err(match comment_behind::<T>(text) {
                    Some(problem) => LineError::Record { line, problem },
                    None => LineError::Reference { line, problem: error },
                }),
            };
        }
    }

    fn last_line(&self) -> u64 {
        self.line
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}
