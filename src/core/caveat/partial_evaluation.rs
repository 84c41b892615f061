//! Partially evaluates a caveat, for database filters: some parameters are left *open* (without a value), and the
//! result is a formula over them. For example, `level <= clearance` with `clearance` = 3 becomes `level <= 3`. This
//! works only if the remaining expression compares open parameters with known values.
//!
//! A caveat can be true, false or unknown, so "not true" is not "false": the caller asks for one result, and the
//! formula says when the caveat has that result. A part that lacks context or fails has neither result, whatever the
//! open parameters are.

use std::collections::BTreeSet;

use super::argument::ArgumentValue;
use super::ast::Operator;
use super::compiled_caveat::Caveat;
use super::evaluate::{Evaluator, MAX_STEPS, Stop};
use super::operators::binary;
use super::typed_ast::Node;
use super::value::Value;

/// The most comparisons of one formula. The condition of `?:` counts twice, so their number could double with each level.
const MAX_COMPARISONS: usize = 256;

/// What a parameter gets.
#[derive(Debug, Clone)]
pub(crate) enum PartialArgument {
    Known(ArgumentValue),
    /// The request lacks it.
    Missing,
    /// It is left open. Comparisons also say whether they hold for this default.
    Open(Option<ArgumentValue>),
}

/// How an open parameter, on the left, is compared.
#[derive(Debug, Clone)]
pub(crate) enum ValueTest {
    Among(Vec<ArgumentValue>),
    Below(ArgumentValue),
    Above(ArgumentValue),
}

/// A condition on the open parameters.
#[derive(Debug)]
pub(crate) enum Formula {
    Constant(bool),
    /// All parts must hold if `is_all`, else one.
    Junction {
        is_all: bool,
        parts: Vec<Formula>,
    },
    /// The test of the parameter at `index` has the result `wanted`.
    Test {
        index: usize,
        test: ValueTest,
        wanted: bool,
        holds_by_default: bool,
    },
}

/// What is left of a caveat.
#[derive(Debug)]
pub(crate) struct PartialResult {
    pub(crate) formula: Formula,
    /// If a part has no result: the places of the missing parameters, of which a failure has none.
    pub(crate) undecided: Option<BTreeSet<usize>>,
}

impl Caveat {
    /// When the caveat results in `wanted`; `None` if that takes more than comparisons. There is an argument for each
    /// parameter, in the order of their names.
    pub(crate) fn partially(&self, arguments: &[PartialArgument], wanted: bool) -> Option<PartialResult> {
        let known = |argument: &PartialArgument| match argument {
            PartialArgument::Known(value) => Some(value.0.clone()),
            PartialArgument::Missing | PartialArgument::Open(_) => None,
        };
        let values: Vec<Option<Value>> = arguments.iter().map(known).collect();
        let evaluator = Evaluator::new(&values, MAX_STEPS);
        let mut partial = PartialEvaluator { arguments, evaluator, undecided: None, comparisons: 0 };
        let formula = partial.when(&self.node, wanted)?;
        Some(PartialResult { formula, undecided: partial.undecided })
    }
}

struct PartialEvaluator<'a> {
    arguments: &'a [PartialArgument],
    evaluator: Evaluator<'a>,
    undecided: Option<BTreeSet<usize>>,
    comparisons: usize,
}

enum PartialValue {
    Known(Value),
    /// The evaluation fails, or a parameter is missing.
    Undefined,
    /// The value depends on an open parameter.
    Open,
}

impl PartialEvaluator<'_> {
    fn when(&mut self, node: &Node, wanted: bool) -> Option<Formula> {
        match node {
            Node::And(operands) | Node::Or(operands) => {
                let parts = operands.iter().map(|operand| self.when(operand, wanted)).collect::<Option<_>>()?;
                Some(Formula::Junction { is_all: matches!(node, Node::And(_)) == wanted, parts })
            }
            Node::Operator { operator: Operator::Not, operands } => self.when(operands.first()?, !wanted),
            Node::Ternary(parts) => {
                let [condition, yes, no] = &**parts;
                let mut branch = |taken, result| {
                    let parts = vec![self.when(condition, taken)?, self.when(result, wanted)?];
                    Some(Formula::Junction { is_all: true, parts })
                };
                Some(Formula::Junction { is_all: false, parts: vec![branch(true, yes)?, branch(false, no)?] })
            }
            _ => self.leaf(node, wanted),
        }
    }

    fn leaf(&mut self, node: &Node, wanted: bool) -> Option<Formula> {
        self.comparisons += 1;
        if self.comparisons > MAX_COMPARISONS {
            return None;
        }
        if let Some(index) = self.open(node) {
            return self.compare(index, Operator::Equal, Value::Bool(true), wanted);
        }
        if let Node::Operator { operator, operands } = node
            && let [left, right] = &operands[..]
        {
            let sides = match (self.open(left), self.open(right)) {
                (Some(index), None) => Some((index, *operator, right)),
                (None, Some(index)) => Some((index, mirrored(*operator)?, left)),
                (Some(_), Some(_)) | (None, None) => None,
            };
            if let Some((index, operator, other)) = sides {
                return match self.value(other) {
                    PartialValue::Known(value) => self.compare(index, operator, value, wanted),
                    PartialValue::Undefined => Some(Formula::Constant(false)),
                    PartialValue::Open => None,
                };
            }
        }
        match self.value(node) {
            PartialValue::Known(Value::Bool(result)) => Some(Formula::Constant(result == wanted)),
            PartialValue::Known(_) | PartialValue::Open => None,
            PartialValue::Undefined => Some(Formula::Constant(false)),
        }
    }

    /// The index of the open parameter that `node` is.
    fn open(&self, node: &Node) -> Option<usize> {
        if let Node::Parameter(index) = node { Some(*index).filter(|index| self.is_open(*index)) } else { None }
    }

    fn is_open(&self, index: usize) -> bool {
        matches!(self.arguments[index], PartialArgument::Open(_))
    }

    fn value(&mut self, node: &Node) -> PartialValue {
        let missing = match self.evaluator.evaluate(node) {
            Ok(value) => return PartialValue::Known(value),
            Err(Stop::Missing(indexes)) if !indexes.iter().any(|index| self.is_open(*index)) => indexes,
            Err(Stop::Failed(_)) => BTreeSet::new(),
            Err(Stop::Missing(_) | Stop::Exhausted) => return PartialValue::Open,
        };
        self.undecided.get_or_insert_default().extend(missing);
        PartialValue::Undefined
    }

    fn compare(&self, index: usize, operator: Operator, value: Value, wanted: bool) -> Option<Formula> {
        let holds_by_default = match &self.arguments[index] {
            PartialArgument::Open(Some(default)) => {
                matches!(binary(operator, &default.0, &value).ok()?, Value::Bool(result) if result == wanted)
            }
            PartialArgument::Open(None) | PartialArgument::Known(_) | PartialArgument::Missing => false,
        };
        let (test, wanted) = match (operator, value) {
            (Operator::In, Value::List(list)) => {
                (ValueTest::Among(list.iter().cloned().map(ArgumentValue).collect()), wanted)
            }
            (Operator::Equal, value) => (ValueTest::Among(vec![ArgumentValue(value)]), wanted),
            (Operator::NotEqual, value) => (ValueTest::Among(vec![ArgumentValue(value)]), !wanted),
            (Operator::Less, value) => (ValueTest::Below(ArgumentValue(value)), wanted),
            (Operator::GreaterEqual, value) => (ValueTest::Below(ArgumentValue(value)), !wanted),
            (Operator::Greater, value) => (ValueTest::Above(ArgumentValue(value)), wanted),
            (Operator::LessEqual, value) => (ValueTest::Above(ArgumentValue(value)), !wanted),
            _ => return None,
        };
        Some(Formula::Test { index, test, wanted, holds_by_default })
    }
}

/// The comparison that says the same with its sides exchanged.
fn mirrored(operator: Operator) -> Option<Operator> {
    match operator {
        Operator::Equal | Operator::NotEqual => Some(operator),
        Operator::Less => Some(Operator::Greater),
        Operator::LessEqual => Some(Operator::GreaterEqual),
        Operator::Greater => Some(Operator::Less),
        Operator::GreaterEqual => Some(Operator::LessEqual),
        _ => None,
    }
}
