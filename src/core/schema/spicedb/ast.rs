//! The syntax tree of a SpiceDB schema. Names are already valid, and carry their position in the text.

use std::ops::Range;

use super::features::Features;
use crate::model::{CaveatName, RelationName, TypeName};
use crate::schema::{Argument, ArrowKind, AttributeDefault, AttributeRef, AttributeType, TypeRestriction};

/// A value and its place in the text.
#[derive(Debug)]
pub(super) struct At<T> {
    pub(super) value: T,
    pub(super) span: Range<usize>,
}

#[derive(Debug)]
pub(super) struct File {
    pub(super) features: Features,
    pub(super) statements: Vec<Statement>,
    /// The first type with a prefix that an annotation names.
    pub(super) prefixed_annotation: Option<String>,
    /// The ends of the statements that nothing but the `}` of their block closes.
    pub(super) unterminated: Vec<usize>,
}

/// A top-level statement, except `use`.
#[derive(Debug)]
pub(super) struct Statement {
    pub(super) kind: StatementKind,
    /// From its first word to its end.
    pub(super) span: Range<usize>,
    /// The offset of the first comment before it; without comments, its own offset.
    pub(super) lead: usize,
}

#[derive(Debug)]
pub(super) enum StatementKind {
    Definition(TypeName, Block),
    /// Any word can name a partial.
    Partial(String, Block),
    Caveat(CaveatNode),
    Import(At<String>),
}

/// `{ … }` of a definition or a partial, with the comment before the whole.
#[derive(Debug)]
pub(super) struct Block {
    pub(super) comment: String,
    pub(super) items: Vec<Item>,
}

#[derive(Debug)]
pub(super) enum Item {
    Member(MemberNode),
    /// `...name`: the members of the partial of that name.
    Splice(At<String>),
}

/// `relation name: …`, `attribute name: …` or `permission name = …`.
#[derive(Debug)]
pub(super) struct MemberNode {
    /// The name, with the place of the whole member.
    pub(super) name: At<RelationName>,
    pub(super) comment: String,
    pub(super) body: MemberBody,
}

#[derive(Debug)]
pub(super) enum MemberBody {
    Relation(Vec<At<TypeRestriction>>),
    Attribute(AttributeType, Option<AttributeDefault>),
    Permission {
        /// `permission name: type | type = …`; types need not exist.
        annotation: Option<Vec<String>>,
        expr: Expr,
        /// The offset of a `-` or `&` that stands beside a `+` without parentheses.
        mixed: Option<usize>,
    },
}

/// `caveat name(parameter type, …) { expression }`.
#[derive(Debug)]
pub(super) struct CaveatNode {
    pub(super) name: CaveatName,
    pub(super) comment: String,
    pub(super) parameters: Vec<ParameterNode>,
    /// The place of the expression, without the space around it.
    pub(super) expression: Range<usize>,
}

#[derive(Debug)]
pub(super) struct ParameterNode {
    /// The name, with the place of name and type.
    pub(super) name: At<String>,
    /// As in the text, with one space behind each comma: `map<list<int>>`.
    pub(super) type_text: String,
}

/// The right side of a permission. Unions and intersections are flat: no operand has the same operator.
#[derive(Debug)]
pub(super) enum Expr {
    /// The offset of `nil`.
    Nil(usize),
    /// The offset of `self`.
    Itself(usize),
    Name(At<RelationName>),
    Arrow {
        tupleset: At<RelationName>,
        target: RelationName,
        kind: ArrowKind,
    },
    /// `subject.name`, with its offset.
    Flag(usize, AttributeRef),
    Call {
        caveat: At<CaveatName>,
        arguments: Vec<Argument>,
    },
    Union(Vec<Expr>),
    Intersection(Vec<Expr>),
    Exclusion(Box<Expr>, Box<Expr>),
}

impl Expr {
    /// How many relations, permissions and keywords it names.
    pub(super) fn size(&self) -> usize {
        let mut size = 0;
        let mut open = vec![self];
        while let Some(next) = open.pop() {
            match next {
                Self::Nil(_) | Self::Itself(_) | Self::Name(_) | Self::Arrow { .. } | Self::Flag(..) => size += 1,
                // Each use copies the arguments, and a constant can be long.
                Self::Call { arguments, .. } => {
                    size += arguments.iter().map(|argument| 1 + argument.to_string().len() / 16).sum::<usize>();
                }
                Self::Union(operands) | Self::Intersection(operands) => open.extend(operands),
                Self::Exclusion(base, removed) => open.extend([base.as_ref(), removed.as_ref()]),
            }
        }
        size
    }
}
