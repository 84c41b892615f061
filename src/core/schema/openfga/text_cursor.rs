//! The scanner of the parser for OpenFGA's DSL: a position in the text, in which spaces and line breaks are
//! significant.

use super::model::{At, TextRange};
use super::validate::{EXPRESSION, EXPRESSION_UNSUPPORTED};
use crate::schema::SchemaError;

/// Words that cannot be names. Other keywords, such as `model` and `type`, can.
const RESERVED: [&str; 11] =
    ["and", "or", "from", "relations", "define", "condition", "with", "in", "true", "false", "null"];

/// A position in a text without comments.
#[derive(Debug)]
pub(super) struct TextCursor<'t> {
    /// The original text, for errors.
    whole: &'t str,
    /// The text with blanks instead of comments, so that offsets stay the same.
    text: &'t str,
    file: usize,
    pub(super) at: usize,
}

/// Replaces comments by blanks. A comment begins with `#` at the beginning of a line or after a blank.
pub(super) fn without_comments(text: &str) -> String {
    let mut clean = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        let (line, ending) = line.strip_suffix('\n').map_or((line, ""), |line| (line, "\n"));
        let begins = line.len() - line.trim_start_matches([' ', '\t']).len();
        let comment = if line[begins..].starts_with('#') { Some(begins) } else { line.find(" #") };
        let kept = comment.unwrap_or(line.len());
        clean.push_str(&line[..kept]);
        clean.extend(std::iter::repeat_n(' ', line.len() - kept));
        clean.push_str(ending);
    }
    clean
}

/// Whether `name` is possible in the text of a model.
pub(super) fn is_word(name: &str) -> bool {
    !name.is_empty() && word_length(name) == name.len() && !RESERVED.contains(&name)
}

/// The length of the name at the beginning of `text`. A single `/`, `.` or `-` may separate parts of a name. A name
/// without `/` and `.` may contain `-` anywhere but at the beginning.
fn word_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    let is_part = |b: &u8| b.is_ascii_alphanumeric() || *b == b'_';
    if !bytes.first().is_some_and(|b| b.is_ascii_alphabetic() || *b == b'_') {
        return 0;
    }
    let plain = bytes.iter().take_while(|b| is_part(b) || **b == b'-').count();
    let mut end = 1;
    loop {
        let begin = end + usize::from(bytes.get(end).is_some_and(|b| b"/.-".contains(b)));
        let run = bytes[begin..].iter().take_while(|b| is_part(b)).count();
        if run == 0 {
            return end.max(plain);
        }
        end = begin + run;
    }
}

impl<'t> TextCursor<'t> {
    /// A cursor at the beginning of `text`, which is `whole` without its comments.
    pub(super) fn new(whole: &'t str, text: &'t str, file: usize) -> Self {
        Self { whole, text, file, at: 0 }
    }

    pub(super) fn rest(&self) -> &'t str {
        &self.text[self.at..]
    }

    /// The place from `start` to the cursor.
    pub(super) fn since(&self, start: usize) -> TextRange {
        TextRange { file: self.file, start, end: self.at }
    }

    /// Whether a comment was removed between `at` and the end of its line.
    pub(super) fn has_comment_after(&self, at: usize) -> bool {
        let Some(rest) = self.text.get(at..) else { return false };
        let end = at + rest.find('\n').unwrap_or(rest.len());
        self.text.get(at..end) != self.whole.get(at..end)
    }

    pub(super) fn refuse(&self, at: usize, message: impl Into<String>) -> SchemaError {
        SchemaError::parse(self.whole, at, message)
    }

    /// An error with what was expected and what was found.
    pub(super) fn unexpected(&self, expected: &str) -> SchemaError {
        let found = match self.rest().chars().next() {
            None => "the end of the text".to_owned(),
            Some('\n' | '\r') => "the end of the line".to_owned(),
            Some('#') if self.text[..self.at].ends_with('\t') => {
                "`#`, which begins a comment only after a space".to_owned()
            }
            Some(first) => match word_length(self.rest()) {
                0 => format!("`{}`", first.escape_debug()),
                length => format!("`{}`", self.rest()[..length].chars().take(80).collect::<String>()),
            },
        };
        let end = self.at + self.rest().chars().next().map_or(0, char::len_utf8);
        self.refuse(self.at, format!("expected {expected}, found {found}")).with_source(self.whole, end, "")
    }

    /// Skips blanks within the line. Returns whether there were any.
    pub(super) fn blanks(&mut self) -> bool {
        let length = self.rest().len() - self.rest().trim_start_matches([' ', '\t', '\u{c}']).len();
        self.at += length;
        length > 0
    }

    /// Skips blanks. Fails if there are none.
    pub(super) fn blank(&mut self) -> Result<(), SchemaError> {
        if self.blanks() { Ok(()) } else { Err(self.unexpected("a blank")) }
    }

    /// Skips the end of the line, empty lines after it and the indentation of the next one. Returns whether the line
    /// ended.
    pub(super) fn line_end(&mut self) -> bool {
        let spaces = self.rest().len() - self.rest().trim_start_matches([' ', '\t', '\u{c}', '\r', '\n']).len();
        let ends = self.rest()[..spaces].contains(['\r', '\n']);
        if ends {
            self.at += spaces;
        }
        ends
    }

    /// Skips blanks and line ends.
    pub(super) fn space(&mut self) {
        if !self.line_end() {
            self.blanks();
        }
    }

    /// Takes `symbol` if it is next.
    pub(super) fn take(&mut self, symbol: char) -> bool {
        let is_here = self.rest().starts_with(symbol);
        if is_here {
            self.at += symbol.len_utf8();
        }
        is_here
    }

    pub(super) fn expect(&mut self, symbol: char) -> Result<(), SchemaError> {
        if self.take(symbol) { Ok(()) } else { Err(self.unexpected(&format!("`{symbol}`"))) }
    }

    /// The next word; empty if there is none.
    pub(super) fn word(&self) -> &'t str {
        &self.rest()[..word_length(self.rest())]
    }

    /// Takes `word` if it is next.
    pub(super) fn take_word(&mut self, word: &str) -> bool {
        let is_here = self.word() == word;
        if is_here {
            self.at += word.len();
        }
        is_here
    }

    pub(super) fn expect_word(&mut self, word: &str) -> Result<(), SchemaError> {
        if self.take_word(word) { Ok(()) } else { Err(self.unexpected(&format!("`{word}`"))) }
    }

    /// Takes a name. `what` says what it names, for errors.
    pub(super) fn name(&mut self, what: &str) -> Result<At<String>, SchemaError> {
        let start = self.at;
        let word = self.word();
        if self.rest().starts_with(EXPRESSION) {
            return Err(self.refuse(start, EXPRESSION_UNSUPPORTED));
        }
        if word.is_empty() {
            return Err(self.unexpected(&format!("the name of {what}")));
        }
        if RESERVED.contains(&word) {
            return Err(self.refuse(start, format!("`{word}` is a reserved word; expected the name of {what}")));
        }
        self.at += word.len();
        Ok(At { value: word.to_owned(), span: self.since(start) })
    }
}
