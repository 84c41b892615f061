//! Parses the syntax that `use attributes` adds to a SpiceDB schema: attributes and their defaults, `subject.name`, and
//! calls of caveats, such as `cleared(subject.clearance, level)`.
//!
//! `attribute`, `subject` and `context` are not keywords: they keep their meaning as names wherever they had one.

use serde_json::Value as Json;

use super::super::ast::{At, Expr, MemberBody, MemberNode};
use super::super::features::Feature;
use super::super::lexer::TokenKind;
use super::{Outcome, Parser};
use crate::caveat::ValueType;
use crate::schema::error::quoted;
use crate::schema::{Argument, AttributeDefault, AttributeHolder, AttributeRef, AttributeType};

impl Parser<'_> {
    pub(super) fn has_attributes(&self) -> bool {
        self.lexer.features().has(Feature::Attributes)
    }

    /// `attribute name: type`, perhaps with `= default`.
    pub(super) fn attribute(&mut self) -> Outcome<MemberNode> {
        if !self.has_attributes() {
            return Err(self.unexpected("`relation`, `permission` or `}`, or `use attributes` before `attribute`"));
        }
        let comment = self.comment();
        let start = self.advance()?.offset;
        let name = self.declared_name()?;
        self.expect(TokenKind::Colon)?;
        self.lexer.greater_ends_statement = true;
        let At { value: type_text, span } = self.placed(Self::parameter_type)?;
        self.lexer.greater_ends_statement = false;
        let Some(attribute) = AttributeType::parse(&type_text) else {
            let types = ValueType::ALL.map(ValueType::name).join(", ");
            let message =
                format!("{} is no type of an attribute: there are {types}, and set<…> of each", quoted(&type_text));
            return Err(self.refused(span, &type_text, message));
        };
        let default = if self.at(TokenKind::Equals) { Some(self.default(attribute)?) } else { None };
        let name = At { value: name, span: start..self.end };
        self.statement_end()?;
        Ok(MemberNode { name, comment, body: MemberBody::Attribute(attribute, default) })
    }

    /// The constant after the current token, which is `=`.
    fn default(&mut self, of: AttributeType) -> Outcome<AttributeDefault> {
        let start = self.current.offset;
        let json = if let Some(json) = self.lexer.constant()? {
            let end = self.lexer.end_with_constant();
            self.advance()?;
            self.end = end;
            json
        } else {
            self.advance()?;
            if !matches!(self.current.text, "true" | "false") {
                return Err(self.unexpected(r#"a constant as in JSON, like 3, true, "text" or []"#));
            }
            Json::Bool(self.advance()?.text == "true")
        };
        AttributeDefault::new(of, &json).map_err(|reason| {
            let message = format!("this is no default for an attribute of type `{of}`: {reason}");
            self.refused(start..self.end, &self.text[start..self.end], message)
        })
    }

    /// A call or `subject.name`, if one begins at the current name.
    pub(super) fn call(&mut self) -> Outcome<Option<Expr>> {
        if !self.has_attributes() {
            return Ok(None);
        }
        let offset = self.current.offset;
        let mut ahead = self.lexer.clone();
        let mut next = || ahead.next_token().ok().map(|token| (token.kind, token.text));
        match next() {
            Some((TokenKind::LeftParen | TokenKind::Slash, _)) => {}
            Some((TokenKind::Period, _)) if self.current.text == "subject" => {
                // A relation named `subject` can be on the left of an arrow.
                if matches!((next(), next()), (Some((_, "any" | "all")), Some((TokenKind::LeftParen, _)))) {
                    return Ok(None);
                }
                return Ok(Some(Expr::Flag(offset, self.attribute_ref()?)));
            }
            Some((TokenKind::Period, _)) if self.current.text == "context" => {
                if matches!(next(), Some((_, "any" | "all"))) {
                    return Ok(None);
                }
                return Err(self.wrong("a value of the request cannot stand for itself: pass it to a caveat"));
            }
            Some(_) | None => return Ok(None),
        }
        let caveat = self.placed(Self::caveat_name)?;
        if !self.at(TokenKind::LeftParen) {
            return Err(self.unexpected(TokenKind::LeftParen.describe()));
        }
        let mut arguments = vec![self.argument()?];
        while self.at(TokenKind::Comma) {
            arguments.push(self.argument()?);
        }
        self.expect(TokenKind::RightParen)?;
        Ok(Some(Expr::Call { caveat, arguments }))
    }

    /// The argument after the current token, which is `(` or `,`.
    fn argument(&mut self) -> Outcome<Argument> {
        // Constants are in another language, JSON, so they are cut out before the lexer reads on.
        let constant = self.lexer.constant()?;
        self.advance()?;
        if let Some(json) = constant {
            return Ok(Argument::Constant(json));
        }
        if self.at(TokenKind::Quoted) {
            return Err(self.wrong("a text stands in double quotes"));
        }
        if !self.at(TokenKind::Identifier) {
            return Err(self.unexpected("an attribute, `subject.name`, `context.name` or a constant"));
        }
        match self.current.text {
            word @ ("true" | "false") => {
                self.advance()?;
                Ok(Argument::Constant(Json::Bool(word == "true")))
            }
            "context" if self.is_before_period() => {
                self.advance()?;
                self.advance()?;
                // A value of the request may have any name, also that of a keyword.
                if !self.current.text.starts_with(|first: char| first == '_' || first.is_alphabetic()) {
                    return Err(self.unexpected(TokenKind::Identifier.describe()));
                }
                Ok(Argument::Context(self.advance()?.text.to_owned()))
            }
            _ => {
                let attribute = self.attribute_ref()?;
                if self.at(TokenKind::Arrow) || self.at(TokenKind::Period) {
                    const MESSAGE: &str = "a call reads attributes of its own object and of the subject only: write \
                                           `subject.name` for whoever asks, as in `member & is_admin(subject.role)`; for \
                                           another object, such as a parent, follow an arrow to a permission there that \
                                           reads the attribute and names who may have it";
                    return Err(self.wrong(MESSAGE));
                }
                Ok(Argument::Attribute(attribute))
            }
        }
    }

    /// `name` or `subject.name`.
    fn attribute_ref(&mut self) -> Outcome<AttributeRef> {
        let mut holder = AttributeHolder::Object;
        if self.current.text == "subject" && self.is_before_period() {
            self.advance()?;
            self.advance()?;
            holder = AttributeHolder::Subject;
        }
        Ok(AttributeRef { holder, name: self.relation_name()? })
    }

    fn is_before_period(&self) -> bool {
        self.lexer.clone().next_token().is_ok_and(|token| token.kind == TokenKind::Period)
    }
}
