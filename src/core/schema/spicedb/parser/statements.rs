//! Parses the statements of a SpiceDB schema, with their bodies: `use`, `definition`, `caveat`, `partial` and `import`.

use super::super::ast::{
    At, Block, CaveatNode, Expr, File, Item, MemberBody, MemberNode, ParameterNode, Statement, StatementKind,
};
use super::super::features::Feature;
use super::super::lexer::TokenKind;
use super::{Outcome, Parser};
use crate::schema::error::quoted;
use crate::schema::{AllowedSubject, TypeRestriction};

impl Parser<'_> {
    pub(super) fn file(mut self) -> Outcome<File> {
        let mut statements: Vec<Statement> = Vec::new();
        // From here on, no feature can be enabled.
        let mut settled = false;
        while !self.at(TokenKind::End) {
            if self.take(TokenKind::Terminator)?.is_some() {
                continue;
            }
            if self.at(TokenKind::Identifier) && self.current.text == "use" {
                self.feature(settled)?;
                continue;
            }
            let comments = self.lexer.take_comments();
            let lead = comments.first().map_or(self.current.offset, |(start, _)| *start);
            let comment = self.doc(comments);
            let start = self.current.offset;
            let kind = match self.current.kind {
                TokenKind::Definition => {
                    settled = true;
                    self.advance()?;
                    StatementKind::Definition(self.type_name()?, self.block(comment)?)
                }
                TokenKind::Caveat => {
                    settled = true;
                    StatementKind::Caveat(self.caveat(comment)?)
                }
                TokenKind::Partial => {
                    self.advance()?;
                    StatementKind::Partial(self.path()?, self.block(comment)?)
                }
                TokenKind::Import => {
                    self.advance()?;
                    StatementKind::Import(self.import_path()?)
                }
                TokenKind::Identifier if Feature::begins_statement(self.current.text) => {
                    let word = self.current.text;
                    return Err(self.unexpected(&format!("`definition` or `caveat`, or `use {word}` before `{word}`")));
                }
                TokenKind::Identifier if self.is_validation_file() => {
                    const MESSAGE: &str = "this is a validation file: the schema is only the text under its `schema:`";
                    return Err(self.wrong(MESSAGE));
                }
                _ => return Err(self.unexpected("`definition` or `caveat`")),
            };
            statements.push(Statement { kind, span: start..self.end, lead });
        }
        let prefixed_annotation = self.prefixed_annotation;
        Ok(File { features: self.lexer.features(), statements, prefixed_annotation, unterminated: self.unterminated })
    }

    /// Whether the current word is a field of a validation file, as `zed validate` and this product read it.
    fn is_validation_file(&self) -> bool {
        let word = self.current.text;
        let names = ["schema", "schemaFile", "relationships", "assertions", "validation"];
        let after = &self.text[self.current.offset + word.len()..];
        names.contains(&word) && after.trim_start_matches([' ', '\t']).starts_with(':')
    }

    fn feature(&mut self, settled: bool) -> Outcome<()> {
        self.advance()?;
        let Some(feature) = Feature::from_word(self.current.text) else {
            let message =
                format!("unknown feature {}; a schema can use: {}", quoted(self.current.text.trim()), Feature::words());
            return Err(self.wrong(message));
        };
        if settled {
            return Err(self.wrong("`use` must come before all definitions and caveats"));
        }
        // The word itself is already read, so only later words become keywords.
        self.lexer.enable(feature);
        self.advance()?;
        Ok(())
    }

    fn import_path(&mut self) -> Outcome<At<String>> {
        let path = self.expect(TokenKind::Quoted)?;
        let value = path.text[1..path.text.len() - 1].to_owned();
        Ok(At { value, span: path.offset..self.end })
    }

    fn block(&mut self, comment: String) -> Outcome<Block> {
        self.expect(TokenKind::LeftBrace)?;
        let mut items = Vec::new();
        while self.take(TokenKind::RightBrace)?.is_none() {
            if self.at(TokenKind::Relation) {
                items.push(Item::Member(self.relation()?));
            } else if self.at(TokenKind::Permission) {
                items.push(Item::Member(self.permission()?));
            } else if self.current.text == "attribute" {
                items.push(Item::Member(self.attribute()?));
            } else if self.at(TokenKind::Ellipsis) {
                let start = self.advance()?.offset;
                let value = self.word()?;
                let span = start..self.end;
                self.statement_end()?;
                items.push(Item::Splice(At { value, span }));
            } else if self.take(TokenKind::Terminator)?.is_none() {
                return Err(self.unexpected("`relation`, `permission` or `}`"));
            }
        }
        Ok(Block { comment, items })
    }

    fn relation(&mut self) -> Outcome<MemberNode> {
        let comment = self.comment();
        let start = self.advance()?.offset;
        let name = self.declared_name()?;
        self.expect(TokenKind::Colon)?;
        let mut allowed = vec![self.placed(Self::allowed)?];
        while self.take(TokenKind::Pipe)?.is_some() {
            allowed.push(self.placed(Self::allowed)?);
        }
        let name = At { value: name, span: start..self.end };
        self.statement_end()?;
        Ok(MemberNode { name, comment, body: MemberBody::Relation(allowed) })
    }

    fn permission(&mut self) -> Outcome<MemberNode> {
        let comment = self.comment();
        let start = self.advance()?.offset;
        let name = self.declared_name()?;
        let annotation = if self.take(TokenKind::Colon)?.is_some() { Some(self.annotation()?) } else { None };
        self.expect(TokenKind::Equals)?;
        let expr: Expr = self.expression()?.expr;
        let mixed = self.mixed.take();
        let name = At { value: name, span: start..self.end };
        if self.at(TokenKind::LeftParen) && !self.has_attributes() {
            return Err(self.unexpected("the end of the statement, or `use attributes` before a call"));
        }
        if let Some(operator) = self.operator_of_others() {
            let found = quoted(self.current.text);
            return Err(self.wrong(format!("{found} is not an operator in a permission: write `{operator}`")));
        }
        self.statement_end()?;
        Ok(MemberNode { name, comment, body: MemberBody::Permission { annotation, expr, mixed } })
    }

    /// The operator of this language that the current token stands for, if the token is an operator of other languages.
    fn operator_of_others(&self) -> Option<char> {
        match self.current.text {
            "or" | "|" => Some('+'),
            "and" => Some('&'),
            "but" | "not" => Some('-'),
            _ => None,
        }
    }

    fn annotation(&mut self) -> Outcome<Vec<String>> {
        let mut types = vec![self.path()?];
        while self.take(TokenKind::Pipe)?.is_some() {
            types.push(self.path()?);
        }
        if self.prefixed_annotation.is_none() {
            self.prefixed_annotation = types.iter().find(|name| name.contains('/')).cloned();
        }
        Ok(types)
    }

    /// A statement also ends before `}`, so that a definition fits on one line.
    pub(super) fn statement_end(&mut self) -> Outcome<()> {
        if self.at(TokenKind::RightBrace) {
            self.unterminated.push(self.end);
            return Ok(());
        }
        if self.take(TokenKind::Terminator)?.is_some() {
            return Ok(());
        }
        Err(self.unexpected("the end of the statement (a new line or `;`)"))
    }

    fn allowed(&mut self) -> Outcome<TypeRestriction> {
        let subject_type = self.type_name()?;
        let subject = if self.take(TokenKind::Colon)?.is_some() {
            self.expect(TokenKind::Star)?;
            AllowedSubject::Wildcard(subject_type)
        } else if self.take(TokenKind::Hash)?.is_none() || self.take(TokenKind::Ellipsis)?.is_some() {
            AllowedSubject::Direct(subject_type)
        } else {
            AllowedSubject::Userset(subject_type, self.relation_name()?)
        };
        let mut allowed = TypeRestriction::plain(subject);
        if self.take(TokenKind::With)?.is_some() {
            if !self.at(TokenKind::Expiration) {
                allowed.caveat = Some(self.caveat_name()?);
                // Without `use expiration`, `and` is a name like any other.
                if self.at(TokenKind::Identifier) && self.current.text == "and" {
                    return Err(self.wrong("`and expiration` needs the line `use expiration` at the top of the schema"));
                }
                if self.take(TokenKind::AndWord)?.is_none() {
                    return Ok(allowed);
                }
            }
            self.expect(TokenKind::Expiration)?;
            allowed.expires = true;
            if self.at(TokenKind::AndWord) {
                return Err(
                    self.wrong("the caveat must come before the expiration: write `with <caveat> and expiration`")
                );
            }
        }
        Ok(allowed)
    }
}

// Caveats: their name, their parameters, and where their expression stands.

impl Parser<'_> {
    pub(super) fn caveat(&mut self, comment: String) -> Outcome<CaveatNode> {
        self.advance()?;
        let name = self.caveat_name()?;
        self.expect(TokenKind::LeftParen)?;
        let mut parameters = vec![self.parameter()?];
        while self.take(TokenKind::Comma)?.is_some() {
            parameters.push(self.parameter()?);
        }
        self.expect(TokenKind::RightParen)?;
        if !self.at(TokenKind::LeftBrace) {
            return Err(self.unexpected(TokenKind::LeftBrace.describe()));
        }
        // The expression is in another language, CEL, so its text is cut out before the lexer reads on.
        let (start, end) = self.lexer.expression()?;
        self.advance()?;
        if start == end {
            return Err(self.unexpected("the expression of the caveat"));
        }
        self.expect(TokenKind::RightBrace)?;
        Ok(CaveatNode { name, comment, parameters, expression: start..end })
    }

    fn parameter(&mut self) -> Outcome<ParameterNode> {
        let start = self.current.offset;
        let name = self.word()?;
        let type_text = self.parameter_type()?;
        Ok(ParameterNode { name: At { value: name, span: start..self.end }, type_text })
    }

    /// `name` or `name<type, …>`. Without recursion, since the depth of types is only checked later, by
    /// `ParameterType::parse`.
    pub(super) fn parameter_type(&mut self) -> Outcome<String> {
        let mut text = String::new();
        let mut open = 0_usize;
        loop {
            text.push_str(&self.word()?);
            if self.take(TokenKind::Less)?.is_some() {
                text.push('<');
                open += 1;
                continue;
            }
            // A type is complete: either the types around it end as well, or another type follows.
            while open > 0 && self.take(TokenKind::Comma)?.is_none() {
                self.expect(TokenKind::Greater)?;
                text.push('>');
                open -= 1;
            }
            if open == 0 {
                return Ok(text);
            }
            text.push_str(", ");
        }
    }
}
