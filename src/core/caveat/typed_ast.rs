//! The type-checked tree of a caveat's expression, which the evaluator runs. Names are resolved to indexes, calls to
//! functions.

use std::sync::Arc;

use super::ast::{ComprehensionKind, Operator};
use super::regular_expression::Pattern;
use super::signatures::Function;
use super::value::Value;

#[derive(Debug)]
pub(super) enum Node {
    Constant(Value),
    /// A parameter, by its index in the order of names.
    Parameter(usize),
    /// A variable of a macro, by its index among the variables in scope.
    Local(usize),
    Select {
        operand: Box<Node>,
        field: Arc<str>,
        optional: bool,
    },
    Has {
        operand: Box<Node>,
        field: Arc<str>,
    },
    Index {
        operand: Box<Node>,
        index: Box<Node>,
        optional: bool,
    },
    Operator {
        operator: Operator,
        operands: Vec<Node>,
    },
    And(Vec<Node>),
    Or(Vec<Node>),
    Ternary(Box<[Node; 3]>),
    Call {
        function: Function,
        args: Vec<Node>,
        /// Whether the checker gave the first argument the type `int`. Its value may still be an unsigned parameter,
        /// which the conversions for `int` must refuse.
        takes_int: bool,
    },
    /// `matches()` with a constant pattern.
    Matches {
        text: Box<Node>,
        pattern: Arc<Pattern>,
    },
    List(Vec<(Node, bool)>),
    Map(Vec<MapEntry>),
    Fold(Box<ComprehensionNode>),
    OptionalMap {
        target: Box<Node>,
        body: Box<Node>,
    },
}

/// An entry of a map literal.
#[derive(Debug)]
pub(super) struct MapEntry {
    pub(super) key: Node,
    pub(super) value: Node,
    pub(super) optional: bool,
}

/// A macro that walks a list or a map; its variable is the innermost local.
#[derive(Debug)]
pub(super) struct ComprehensionNode {
    pub(super) kind: ComprehensionKind,
    pub(super) range: Node,
    pub(super) condition: Option<Node>,
    pub(super) transform: Option<Node>,
}
