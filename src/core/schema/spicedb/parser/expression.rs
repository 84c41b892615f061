//! Parses the expression of a permission in a SpiceDB schema, such as `viewer + parent->view`.
//!
//! Binding, tightest first: arrows, `+`, `&`, `-`. All associate to the left.

use super::super::ast::Expr;
use super::super::lexer::TokenKind;
use super::{Outcome, Parser};
use crate::model::{TypeName, limits};
use crate::schema::implication::FORM;
use crate::schema::{ArrowKind, SchemaError};

/// An expression and the height of its tree.
pub(super) struct Parsed {
    pub(super) expr: Expr,
    depth: usize,
    /// Whether it is a union without parentheses around it.
    is_bare_union: bool,
}

impl Parsed {
    fn new(expr: Expr, depth: usize) -> Self {
        Self { expr, depth, is_bare_union: false }
    }
}

impl Parser<'_> {
    /// `type: A => B`, up to the end of the text.
    pub(super) fn implication(mut self) -> Outcome<(TypeName, Expr, Expr)> {
        let object_type = self.type_name()?;
        if self.take(TokenKind::Colon)?.is_none() {
            return Err(self.wrong(format!("expected `:`; {FORM}")));
        }
        let premise = self.expression()?.expr;
        if !self.text[self.current.offset..].starts_with("=>") {
            return Err(self.unexpected("`=>`"));
        }
        self.expect(TokenKind::Equals)?;
        self.expect(TokenKind::Greater)?;
        let conclusion = self.expression()?.expr;
        self.take(TokenKind::Terminator)?;
        self.expect(TokenKind::End)?;
        // A claim that is read otherwise than it was meant could be proved, and nobody would look at it again.
        if let Some(offset) = self.mixed {
            let message = "`+` binds more tightly than `&` and `-`; add parentheses to say what is meant";
            return Err(SchemaError::parse(self.text, offset, message));
        }
        Ok((object_type, premise, conclusion))
    }

    /// `a - b - c` is `(a - b) - c`.
    pub(super) fn expression(&mut self) -> Outcome<Parsed> {
        let mut left = self.intersection()?;
        while let Some(operator) = self.take(TokenKind::Minus)? {
            let right = self.intersection()?;
            let depth = self.bounded(1 + left.depth.max(right.depth), operator.offset)?;
            self.note_mixed(&left, &right, operator.offset);
            left = Parsed::new(Expr::Exclusion(Box::new(left.expr), Box::new(right.expr)), depth);
        }
        Ok(left)
    }

    /// Notes the operator at `offset` if only the order of binding makes a union one of its operands.
    fn note_mixed(&mut self, left: &Parsed, right: &Parsed, offset: usize) {
        if left.is_bare_union || right.is_bare_union {
            self.mixed.get_or_insert(offset);
        }
    }

    fn intersection(&mut self) -> Outcome<Parsed> {
        let offset = self.current.offset;
        let mut operands = vec![self.union()?];
        while let Some(operator) = self.take(TokenKind::And)? {
            let right = self.union()?;
            self.note_mixed(&operands[operands.len() - 1], &right, operator.offset);
            operands.push(right);
        }
        self.combine(operands, offset, Expr::Intersection, |expr| {
            if let Expr::Intersection(inner) = expr { Ok(inner) } else { Err(expr) }
        })
    }

    fn union(&mut self) -> Outcome<Parsed> {
        let offset = self.current.offset;
        let mut operands = vec![self.operand()?];
        while self.take(TokenKind::Plus)?.is_some() {
            operands.push(self.operand()?);
        }
        let is_bare_union = operands.len() > 1;
        let dissolve = |expr| if let Expr::Union(inner) = expr { Ok(inner) } else { Err(expr) };
        Ok(Parsed { is_bare_union, ..self.combine(operands, offset, Expr::Union, dissolve)? })
    }

    /// Returns a single operand unchanged. Joins several to one node, and merges operands with the same operator into
    /// it.
    fn combine(
        &self,
        mut operands: Vec<Parsed>,
        offset: usize,
        build: fn(Vec<Expr>) -> Expr,
        dissolve: fn(Expr) -> Result<Vec<Expr>, Expr>,
    ) -> Outcome<Parsed> {
        if operands.len() == 1 {
            return Ok(operands.remove(0));
        }
        let depth = self.bounded(1 + operands.iter().map(|o| o.depth).max().unwrap_or(0), offset)?;
        let mut flat = Vec::with_capacity(operands.len());
        for operand in operands {
            match dissolve(operand.expr) {
                Ok(inner) => flat.extend(inner),
                Err(other) => flat.push(other),
            }
        }
        Ok(Parsed::new(build(flat), depth))
    }

    fn operand(&mut self) -> Outcome<Parsed> {
        if let Some(open) = self.take(TokenKind::LeftParen)? {
            self.nesting = self.bounded(self.nesting + 1, open.offset)?;
            let inner = self.expression()?;
            self.expect(TokenKind::RightParen)?;
            self.nesting -= 1;
            Ok(inner)
        } else if let Some(nil) = self.take(TokenKind::Nil)? {
            Ok(Parsed::new(Expr::Nil(nil.offset), 1))
        } else if let Some(itself) = self.take(TokenKind::Itself)? {
            Ok(Parsed::new(Expr::Itself(itself.offset), 1))
        } else if self.at(TokenKind::Identifier) {
            let expr = match self.call()? {
                Some(call) => call,
                None => self.name_or_arrow()?,
            };
            Ok(Parsed::new(expr, 1))
        } else {
            Err(self.unexpected("a relation, a permission, `nil` or `(`"))
        }
    }

    fn name_or_arrow(&mut self) -> Outcome<Expr> {
        let name = self.placed(Self::relation_name)?;
        let (kind, target) = if self.take(TokenKind::Arrow)?.is_some() {
            (ArrowKind::Any, self.relation_name()?)
        } else if self.take(TokenKind::Period)?.is_some() {
            let kind = match self.current.text {
                "any" => ArrowKind::Any,
                "all" => ArrowKind::All,
                _ => {
                    let mut error = self.unexpected("`any` or `all`");
                    error.message += "; to follow a relation, write `->` instead of `.`";
                    return Err(error);
                }
            };
            self.advance()?;
            self.expect(TokenKind::LeftParen)?;
            let target = self.relation_name()?;
            self.expect(TokenKind::RightParen)?;
            (kind, target)
        } else {
            return Ok(Expr::Name(name));
        };
        if self.at(TokenKind::Arrow) || self.at(TokenKind::Period) {
            let message = "nested arrows are not supported: define a permission for the inner arrow, and use that";
            return Err(SchemaError::parse(self.text, self.current.offset, message));
        }
        Ok(Expr::Arrow { tupleset: name, target, kind })
    }

    fn bounded(&self, depth: usize, offset: usize) -> Outcome<usize> {
        if depth <= limits::REWRITE_DEPTH {
            return Ok(depth);
        }
        let message = format!(
            "this expression is nested more than {} deep: split it into several permissions",
            limits::REWRITE_DEPTH
        );
        Err(SchemaError::parse(self.text, offset, message))
    }
}
