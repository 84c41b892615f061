//! A recursive descent parser for SpiceDB schemas, from tokens to the syntax tree. This file reads tokens and names;
//! statements (caveats among them), expressions and calls have their own files.
//!
//! Invariants: recursion is bounded by [`limits::REWRITE_DEPTH`](crate::model::limits::REWRITE_DEPTH), and so is the
//! depth of every returned expression. A hostile text cannot exhaust the stack here or in code that walks the result.

mod call;
mod expression;
mod statements;

use std::ops::Range;

use super::ast::{At, Expr, File};
use super::features::Features;
use super::lexer::{Lexer, Token, TokenKind};
use crate::model::{CaveatName, NameError, RelationName, TypeName};
use crate::schema::SchemaError;
use crate::schema::error::quoted;

pub(super) fn parse_text(text: &str) -> Result<File, SchemaError> {
    Parser::new(text, Lexer::new(text))?.file()
}

/// Reads `type: A => B`, with the features of the schema that it is about.
pub(super) fn parse_implication(text: &str, features: Features) -> Result<(TypeName, Expr, Expr), SchemaError> {
    Parser::new(text, Lexer::with_features(text, features))?.implication()
}

struct Parser<'a> {
    text: &'a str,
    lexer: Lexer<'a>,
    current: Token<'a>,
    /// Where the token before the current one ends.
    end: usize,
    /// The number of open parentheses.
    nesting: usize,
    /// The first type with a prefix that an annotation named.
    prefixed_annotation: Option<String>,
    /// The ends of the statements so far that nothing but a `}` closed.
    unterminated: Vec<usize>,
    /// The offset of a `-` or `&` in the current permission that stands beside a `+` without parentheses.
    mixed: Option<usize>,
}

type Outcome<T> = Result<T, SchemaError>;

impl<'a> Parser<'a> {
    fn new(text: &'a str, mut lexer: Lexer<'a>) -> Outcome<Self> {
        let current = lexer.next_token()?;
        Ok(Self {
            text,
            lexer,
            current,
            end: 0,
            nesting: 0,
            prefixed_annotation: None,
            unterminated: Vec::new(),
            mixed: None,
        })
    }

    /// The comments before the current token.
    fn comment(&mut self) -> String {
        let comments = self.lexer.take_comments();
        self.doc(comments)
    }

    /// Joins comments with line breaks, without the space around their lines.
    fn doc(&self, comments: Vec<(usize, usize)>) -> String {
        let trimmed = comments.into_iter().map(|(start, end)| {
            let lines = self.text[start..end].lines().map(str::trim);
            lines.collect::<Vec<_>>().join("\n")
        });
        trimmed.collect::<Vec<_>>().join("\n")
    }

    /// The result of `read`, with its place.
    fn placed<T>(&mut self, read: impl FnOnce(&mut Self) -> Outcome<T>) -> Outcome<At<T>> {
        let start = self.current.offset;
        let value = read(self)?;
        Ok(At { value, span: start..self.end })
    }

    fn type_name(&mut self) -> Outcome<TypeName> {
        let path = self.placed(Self::path)?;
        self.no_dash(path.span.start)?;
        self.valid(path, TypeName::new)
    }

    fn caveat_name(&mut self) -> Outcome<CaveatName> {
        let path = self.placed(Self::path)?;
        self.no_dash(path.span.start)?;
        self.valid(path, CaveatName::new)
    }

    /// The name of a relation or permission where it is declared.
    fn declared_name(&mut self) -> Outcome<RelationName> {
        let start = self.current.offset;
        let word = self.placed(Self::word)?;
        self.no_dash(start)?;
        self.valid(word, RelationName::new)
    }

    /// Refuses a name that continues with a dash, where no minus is possible. Otherwise the part before the dash could
    /// be accepted as the name.
    fn no_dash(&self, start: usize) -> Outcome<()> {
        if !self.at(TokenKind::Minus) || self.current.offset != self.end {
            return Ok(());
        }
        let is_part = |c: char| c == '_' || c == '-' || c == '/' || c.is_alphanumeric();
        let rest = &self.text[start..];
        let name = &rest[..rest.find(|c| !is_part(c)).unwrap_or(rest.len())];
        let message = format!(
            "{} has a dash, but names consist of a-z, 0-9 and _: write {}",
            quoted(name),
            quoted(&name.replace('-', "_"))
        );
        Err(self.refused(start..start + name.len(), name, message))
    }

    fn relation_name(&mut self) -> Outcome<RelationName> {
        let name = self.placed(Self::word)?;
        self.valid(name, RelationName::new)
    }

    fn valid<T>(&self, name: At<String>, check: fn(&str) -> Result<T, NameError>) -> Outcome<T> {
        check(&name.value).map_err(|error| self.refused(name.span, &name.value, error.to_string()))
    }

    /// Words with slashes between.
    fn path(&mut self) -> Outcome<String> {
        let mut path = self.word()?;
        while self.take(TokenKind::Slash)?.is_some() {
            path.push('/');
            path.push_str(&self.word()?);
        }
        Ok(path)
    }

    fn word(&mut self) -> Outcome<String> {
        Ok(self.expect(TokenKind::Identifier)?.text.to_owned())
    }

    fn at(&self, kind: TokenKind) -> bool {
        self.current.kind == kind
    }

    /// Takes the current token if it is of this kind.
    fn take(&mut self, kind: TokenKind) -> Outcome<Option<Token<'a>>> {
        if self.at(kind) { self.advance().map(Some) } else { Ok(None) }
    }

    fn expect(&mut self, kind: TokenKind) -> Outcome<Token<'a>> {
        if self.at(kind) { self.advance() } else { Err(self.unexpected(kind.describe())) }
    }

    /// Takes the current token and moves to the next one.
    fn advance(&mut self) -> Outcome<Token<'a>> {
        let next = self.lexer.next_token()?;
        self.end = self.current.offset + self.current.text.len();
        Ok(std::mem::replace(&mut self.current, next))
    }

    /// The error for an unexpected current token.
    fn unexpected(&self, expected: &str) -> SchemaError {
        let found = match self.current.text {
            "" => "the end of the text".to_owned(),
            "\n" | "\r" => "the end of the line".to_owned(),
            text => quoted(text),
        };
        let hint = if self.begins_comment() {
            "; comments begin with `//`"
        } else if self.continues_on_next_line() {
            "; a statement only continues on the next line if the line ends with an operator"
        } else {
            ""
        };
        self.wrong(format!("expected {expected}, found {found}{hint}"))
    }

    /// Whether a statement was meant to go on where its line ended: inside parentheses, or with an operator at the
    /// beginning of the next line.
    fn continues_on_next_line(&self) -> bool {
        if self.at(TokenKind::Terminator) {
            return self.nesting > 0 && self.current.text != ";";
        }
        let operators = [TokenKind::Plus, TokenKind::And, TokenKind::Minus, TokenKind::Pipe, TokenKind::Arrow];
        operators.contains(&self.current.kind) && self.line_before().trim().is_empty()
    }

    /// What stands before the current token on its line.
    fn line_before(&self) -> &str {
        self.text[..self.current.offset].rsplit('\n').next().unwrap_or_default()
    }

    /// Whether the current token begins a comment in other languages: `#` at the beginning of a line or after a
    /// statement.
    fn begins_comment(&self) -> bool {
        let line = self.line_before();
        self.at(TokenKind::Hash) && (line.trim().is_empty() || line.ends_with(char::is_whitespace))
    }

    /// An error at the current token. The reported range ends before the token, as in SpiceDB.
    fn wrong(&self, message: impl Into<String>) -> SchemaError {
        SchemaError::parse(self.text, self.current.offset, message).with_source(
            self.text,
            self.end,
            self.current.text.to_owned(),
        )
    }

    fn refused(&self, span: Range<usize>, source: &str, message: impl Into<String>) -> SchemaError {
        SchemaError::parse(self.text, span.start, message).with_source(self.text, span.end, source.to_owned())
    }
}
