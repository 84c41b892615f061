//! Tokens of the SpiceDB schema language, made on demand.
//!
//! Invariants: every token lies inside the text and begins where its offset says; the lexer always moves forward, so a
//! text of `n` bytes gives at most `n + 1` tokens. A newline ends a statement only after a token that can end one. Some
//! words are keywords only after the text has enabled their feature.

use serde_json::Value as Json;

use super::features::{Feature, Features};
use crate::caveat::Dialect;
use crate::schema::SchemaError;
use crate::schema::caveat_text::{self, Extent};
use crate::text_encoding::look_alike;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenKind {
    Identifier,
    Definition,
    Caveat,
    Relation,
    Permission,
    Nil,
    With,
    /// `expiration`, where the feature is on.
    Expiration,
    /// `and`, where expiration is on.
    AndWord,
    /// `self`, where the feature is on.
    Itself,
    /// `typechecking`, where the feature is on.
    Typechecking,
    /// `partial`, where the feature is on.
    Partial,
    /// `import`, where the feature is on.
    Import,
    /// A text in quotes, on one line.
    Quoted,
    LeftBrace,
    RightBrace,
    LeftParen,
    RightParen,
    Pipe,
    Plus,
    Minus,
    And,
    Slash,
    Equals,
    Colon,
    Arrow,
    Hash,
    Period,
    Ellipsis,
    Star,
    Comma,
    Less,
    Greater,
    /// `;`, or a newline after a token that can end a statement.
    Terminator,
    End,
}

impl TokenKind {
    /// The name of the token in messages.
    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::Identifier => "a name",
            Self::Definition => "`definition`",
            Self::Caveat => "`caveat`",
            Self::Relation => "`relation`",
            Self::Permission => "`permission`",
            Self::Nil => "`nil`",
            Self::With => "`with`",
            Self::Expiration => "`expiration`",
            Self::AndWord => "`and`",
            Self::Itself => "`self`",
            Self::Typechecking => "`typechecking`",
            Self::Partial => "`partial`",
            Self::Import => "`import`",
            Self::Quoted => "a text in quotes",
            Self::LeftBrace => "`{`",
            Self::RightBrace => "`}`",
            Self::LeftParen => "`(`",
            Self::RightParen => "`)`",
            Self::Pipe => "`|`",
            Self::Plus => "`+`",
            Self::Minus => "`-`",
            Self::And => "`&`",
            Self::Slash => "`/`",
            Self::Equals => "`=`",
            Self::Colon => "`:`",
            Self::Arrow => "`->`",
            Self::Hash => "`#`",
            Self::Period => "`.`",
            Self::Ellipsis => "`...`",
            Self::Star => "`*`",
            Self::Comma => "`,`",
            Self::Less => "`<`",
            Self::Greater => "`>`",
            Self::Terminator => "the end of the statement",
            Self::End => "the end of the text",
        }
    }

    /// Whether a newline after this token ends the statement. Not after `...`, as in SpiceDB.
    fn can_end_statement(self) -> bool {
        match self {
            Self::Identifier
            | Self::Definition
            | Self::Caveat
            | Self::Relation
            | Self::Permission
            | Self::Nil
            | Self::With
            | Self::Expiration
            | Self::AndWord
            | Self::Itself
            | Self::Typechecking
            | Self::Partial
            | Self::Import
            | Self::RightBrace
            | Self::RightParen
            | Self::Star => true,
            Self::Quoted
            | Self::LeftBrace
            | Self::LeftParen
            | Self::Pipe
            | Self::Plus
            | Self::Minus
            | Self::And
            | Self::Slash
            | Self::Equals
            | Self::Colon
            | Self::Arrow
            | Self::Hash
            | Self::Period
            | Self::Ellipsis
            | Self::Comma
            | Self::Less
            | Self::Greater
            | Self::Terminator
            | Self::End => false,
        }
    }
}

/// A token and where it begins.
#[derive(Debug, Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) kind: TokenKind,
    pub(super) text: &'a str,
    pub(super) offset: usize,
}

/// Cuts a text into tokens.
#[derive(Debug, Clone)]
pub(super) struct Lexer<'a> {
    text: &'a str,
    offset: usize,
    /// The last returned token. It decides whether a newline ends the statement.
    last: TokenKind,
    /// The features that the text has enabled so far.
    features: Features,
    /// Where the comments before the last token begin and end.
    comments: Vec<(usize, usize)>,
    /// Whether a newline after `>` ends the statement, as after the type of an attribute.
    pub(super) greater_ends_statement: bool,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self {
            text,
            offset: 0,
            last: TokenKind::Terminator,
            features: Features::default(),
            comments: Vec::new(),
            greater_ends_statement: false,
        }
    }

    /// A lexer for a text that is no schema, but has the keywords of one.
    pub(super) fn with_features(text: &'a str, features: Features) -> Self {
        Self { features, ..Self::new(text) }
    }

    /// Enables `feature`: from the next token on, its words are keywords.
    pub(super) fn enable(&mut self, feature: Feature) {
        self.features.enable(feature);
    }

    pub(super) fn features(&self) -> Features {
        self.features
    }

    /// Takes the comments between the last token and the one before.
    pub(super) fn take_comments(&mut self) -> Vec<(usize, usize)> {
        std::mem::take(&mut self.comments)
    }

    /// Finds the beginning and the end of a caveat's expression. To be called right after the `{`; the next token is
    /// the `}` that closes the caveat.
    pub(super) fn expression(&mut self) -> Result<(usize, usize), SchemaError> {
        let begin = self.offset;
        let Extent { expression, close } = caveat_text::extent(&self.text[begin..])
            .map_err(|fault| SchemaError::parse(self.text, begin + fault.offset, fault.message(Dialect::Spicedb)))?;
        self.offset = begin + close;
        Ok((begin + expression.start, begin + expression.end))
    }

    /// Reads the constant that follows, if one does: a number, a text, a list or a map, as JSON writes them.
    pub(super) fn constant(&mut self) -> Result<Option<Json>, SchemaError> {
        let mut rest = &self.text[self.offset..];
        // Comments before a constant are skipped here, since no token is made of what follows them.
        loop {
            rest = rest.trim_start_matches([' ', '\t', '\n', '\r']);
            rest = match (rest.strip_prefix("//"), rest.strip_prefix("/*").and_then(|it| it.split_once("*/"))) {
                (Some(line), _) => line.trim_start_matches(|c| !matches!(c, '\n' | '\r')),
                (None, Some((_, after))) => after,
                (None, None) => break,
            };
        }
        let begin = self.text.len() - rest.len();
        let text = match rest.as_bytes().first() {
            Some(b'"' | b'[' | b'{') => rest,
            Some(b'-' | b'0'..=b'9') => rest.split(|c| !is_word(c) && !"+-.".contains(c)).next().unwrap_or(rest),
            Some(_) | None => return Ok(None),
        };
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<Json>();
        let Some(Ok(json)) = values.next() else {
            let message = r#"this is not a constant: write it as in JSON, like 3, -1.5, "text" or ["a", "b"]"#;
            return Err(SchemaError::parse(self.text, begin, message));
        };
        self.offset = begin + values.byte_offset();
        Ok(Some(json))
    }

    /// Says that a statement can end with the constant that was just read. Returns where the constant ends.
    pub(super) fn end_with_constant(&mut self) -> usize {
        self.last = TokenKind::Identifier;
        self.offset
    }

    fn ends_statement(&self) -> bool {
        self.last.can_end_statement() || (self.greater_ends_statement && self.last == TokenKind::Greater)
    }

    /// The next token; always [`TokenKind::End`] at the end of the text.
    pub(super) fn next_token(&mut self) -> Result<Token<'a>, SchemaError> {
        self.comments.clear();
        loop {
            let rest = &self.text[self.offset..];
            let Some(first) = rest.chars().next() else {
                return Ok(self.token(TokenKind::End, 0));
            };
            match first {
                ' ' | '\t' => self.offset += 1,
                '\n' | '\r' if self.ends_statement() => return Ok(self.token(TokenKind::Terminator, 1)),
                '\n' | '\r' => self.offset += 1,
                '/' if rest.starts_with("//") => self.comment(rest.find(['\n', '\r']).unwrap_or(rest.len())),
                '/' if rest.starts_with("/*") => self.skip_block_comment(rest)?,
                _ => return self.visible_token(first, rest),
            }
        }
    }

    fn skip_block_comment(&mut self, rest: &str) -> Result<(), SchemaError> {
        match rest[2..].find("*/") {
            Some(end) => {
                self.comment(2 + end + 2);
                Ok(())
            }
            None => Err(SchemaError::parse(self.text, self.offset, "this comment is never closed: expected `*/`")),
        }
    }

    fn comment(&mut self, length: usize) {
        self.comments.push((self.offset, self.offset + length));
        self.offset += length;
    }

    fn quoted(&mut self, quote: char, rest: &str) -> Result<(TokenKind, usize), SchemaError> {
        let inside = &rest[1..];
        match inside.find([quote, '\n', '\r']) {
            Some(end) if inside[end..].starts_with(quote) => Ok((TokenKind::Quoted, 1 + end + 1)),
            Some(_) | None => Err(SchemaError::parse(self.text, self.offset, "this quote is not closed on its line")),
        }
    }

    fn visible_token(&mut self, first: char, rest: &str) -> Result<Token<'a>, SchemaError> {
        let (kind, length) = match first {
            '{' => (TokenKind::LeftBrace, 1),
            '}' => (TokenKind::RightBrace, 1),
            '(' => (TokenKind::LeftParen, 1),
            ')' => (TokenKind::RightParen, 1),
            '|' => (TokenKind::Pipe, 1),
            '+' => (TokenKind::Plus, 1),
            '&' => (TokenKind::And, 1),
            '/' => (TokenKind::Slash, 1),
            '=' => (TokenKind::Equals, 1),
            ':' => (TokenKind::Colon, 1),
            ';' => (TokenKind::Terminator, 1),
            '#' => (TokenKind::Hash, 1),
            '*' => (TokenKind::Star, 1),
            ',' => (TokenKind::Comma, 1),
            '<' => (TokenKind::Less, 1),
            '>' => (TokenKind::Greater, 1),
            '"' | '\'' => self.quoted(first, rest)?,
            '-' if rest.starts_with("->") => (TokenKind::Arrow, 2),
            '-' => (TokenKind::Minus, 1),
            '.' if rest.starts_with("...") => (TokenKind::Ellipsis, 3),
            '.' => (TokenKind::Period, 1),
            letter if is_word(letter) => {
                let length = rest.find(|c| !is_word(c)).unwrap_or(rest.len());
                (word_kind(&rest[..length], self.features), length)
            }
            other => {
                let message = unexpected(other);
                return Err(SchemaError::parse(self.text, self.offset, message));
            }
        };
        Ok(self.token(kind, length))
    }

    fn token(&mut self, kind: TokenKind, length: usize) -> Token<'a> {
        let offset = self.offset;
        self.offset += length;
        self.last = kind;
        Token { kind, text: &self.text[offset..self.offset], offset }
    }
}

/// The message for a character that the language does not have. It says what to do, since some characters are
/// invisible.
fn unexpected(character: char) -> String {
    if character == '\u{feff}' {
        return "a byte-order mark (U+FEFF) is not part of a schema: remove it".to_owned();
    }
    look_alike(character)
        .unwrap_or_else(|| format!("unexpected character {character:?}: names consist of a-z, 0-9 and _"))
}

/// Accepts more characters than names may have, so that an invalid name is reported as a whole.
fn is_word(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

fn word_kind(word: &str, features: Features) -> TokenKind {
    match word {
        "expiration" if features.has(Feature::Expiration) => TokenKind::Expiration,
        "and" if features.has(Feature::Expiration) => TokenKind::AndWord,
        "self" if features.has(Feature::Itself) => TokenKind::Itself,
        "typechecking" if features.has(Feature::Typechecking) => TokenKind::Typechecking,
        "partial" if features.has(Feature::Partial) => TokenKind::Partial,
        "import" if features.has(Feature::Import) => TokenKind::Import,
        "definition" => TokenKind::Definition,
        "caveat" => TokenKind::Caveat,
        "relation" => TokenKind::Relation,
        "permission" => TokenKind::Permission,
        "nil" => TokenKind::Nil,
        "with" => TokenKind::With,
        _ => TokenKind::Identifier,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(text: &str) -> Vec<TokenKind> {
        let mut lexer = Lexer::new(text);
        let mut found = Vec::new();
        loop {
            let token = lexer.next_token().expect("a valid text");
            assert!(text[token.offset..].starts_with(token.text));
            found.push(token.kind);
            if token.kind == TokenKind::End {
                return found;
            }
        }
    }

    #[test]
    fn a_newline_ends_a_statement_only_where_one_can_end() {
        use TokenKind::{Colon, End, Identifier, Pipe, Relation, Star, Terminator};
        let cases: &[(&str, &[TokenKind])] = &[
            ("", &[End]),
            ("\n\r\n // c\n /* d\n */", &[End]),
            ("abc\n\n\ndef", &[Identifier, Terminator, Identifier, End]),
            ("abc // why\ndef", &[Identifier, Terminator, Identifier, End]),
            ("abc /* \n */ def", &[Identifier, Identifier, End]),
            (
                "relation abc:\n def |\n ghi:*\r\n",
                &[Relation, Identifier, Colon, Identifier, Pipe, Identifier, Colon, Star, Terminator, End],
            ),
            ("abc;\n", &[Identifier, Terminator, End]),
            ("...\n", &[TokenKind::Ellipsis, End]),
            (
                "a->b-c.d",
                &[
                    Identifier,
                    TokenKind::Arrow,
                    Identifier,
                    TokenKind::Minus,
                    Identifier,
                    TokenKind::Period,
                    Identifier,
                    End,
                ],
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(kinds(text), *expected, "{text:?}");
        }
    }

    #[test]
    fn an_invalid_token_is_reported_at_its_position() {
        for (text, column) in [("abc $", 5), ("é \"", 3), ("ab /* ", 4), ("ab\u{a0}", 3)] {
            let mut lexer = Lexer::new(text);
            let error = loop {
                match lexer.next_token() {
                    Ok(token) => assert_ne!(token.kind, TokenKind::End, "{text:?}"),
                    Err(error) => break error,
                }
            };
            assert_eq!((error.start.line, error.start.column), (1, column), "{text:?}");
        }
    }
}
