//! A compiled caveat, with which the rest of the product checks contexts and evaluates conditions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value as Json;
use smallvec::SmallVec;

use super::argument::{ArgumentValue, EqualitySide};
use super::ast::Operator;
use super::context::CaveatContext;
use super::dialect::Dialect;
use super::error::{CompileError, ContextError, EvaluationError};
use super::evaluate::{Evaluator, MAX_STEPS, Stop};
use super::formatter::canonical;
use super::json_values::{Integers, convert};
use super::parameter_type::ParameterType;
use super::parser::parse;
use super::type_checker::{CheckedExpr, check};
use super::typed_ast::Node;
use super::value::{Value, sum};
use crate::model::CaveatName;

/// The longest expression, in bytes.
pub const MAX_EXPRESSION_BYTES: usize = 100_000;
/// Converting parameters up to this weight costs no steps.
const FREE_CONTEXT_WEIGHT: u64 = 4_096;

/// A caveat whose expression was checked against its parameters. Two caveats are equal if they were made from the same
/// text.
pub struct Caveat {
    name: CaveatName,
    parameters: BTreeMap<String, ParameterType>,
    expression: String,
    dialect: Dialect,
    pub(super) node: Node,
    unused: Option<String>,
    bad_pattern: Option<CompileError>,
    unreadable: Option<CompileError>,
    pattern_bytes: usize,
}

/// The result of a caveat in a context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CaveatOutcome {
    /// The caveat holds, whatever the values of missing parameters are.
    True,
    /// The caveat does not hold, whatever the values of missing parameters are.
    False,
    /// The result depends on these parameters, which have no value. Once they have one, others may turn out to be
    /// needed.
    Missing(BTreeSet<String>),
}

impl Caveat {
    /// Compiles `expression`, which must be a bool. It need not use all parameters: see [`Caveat::unused_parameter`].
    pub fn compile(
        name: &CaveatName,
        parameters: &BTreeMap<String, ParameterType>,
        expression: &str,
    ) -> Result<Self, CompileError> {
        Self::compile_in(Dialect::Spicedb, name, parameters, expression)
    }

    /// Compiles `expression` by the rules of `dialect`.
    pub fn compile_in(
        dialect: Dialect,
        name: &CaveatName,
        parameters: &BTreeMap<String, ParameterType>,
        expression: &str,
    ) -> Result<Self, CompileError> {
        if parameters.is_empty() && dialect == Dialect::Spicedb {
            return Err(CompileError::whole(format!("caveat {name} has no parameters: add at least one")));
        }
        if expression.len() > MAX_EXPRESSION_BYTES {
            let length = expression.len();
            let message = format!("the expression has {length} bytes, at most {MAX_EXPRESSION_BYTES} are allowed");
            return Err(CompileError::whole(message));
        }
        let checked = check(&parse(expression)?, parameters, dialect)?;
        let CheckedExpr { node, unused, bad_pattern, unreadable, pattern_bytes } = checked;
        let name = name.clone();
        let parameters = parameters.clone();
        let expression = expression.to_owned();
        Ok(Self { name, parameters, expression, dialect, node, unused, bad_pattern, unreadable, pattern_bytes })
    }

    pub fn name(&self) -> &CaveatName {
        &self.name
    }

    pub fn parameters(&self) -> &BTreeMap<String, ParameterType> {
        &self.parameters
    }

    pub fn expression(&self) -> &str {
        &self.expression
    }

    /// The first parameter, by name, that the expression does not mention. A schema with an unused parameter cannot be written.
    pub fn unused_parameter(&self) -> Option<&str> {
        self.unused.as_deref()
    }

    /// The error of the first invalid constant pattern of `matches()`, which fails whenever it is reached. A schema with such a
    /// pattern cannot be written.
    pub fn bad_pattern(&self) -> Option<&CompileError> {
        self.bad_pattern.as_ref()
    }

    /// The error of the first constant that no evaluation can read, such as `duration("1d")`.
    pub fn unreadable_constant(&self) -> Option<&CompileError> {
        self.unreadable.as_ref()
    }

    /// The memory that the patterns take, roughly; far more than their text.
    pub fn pattern_bytes(&self) -> usize {
        self.pattern_bytes
    }

    /// The expression in the form that SpiceDB shows, however it was written.
    pub fn canonical_expression(&self) -> String {
        canonical(&parse(&self.expression).expect("it was parsed when the caveat was made"))
    }

    /// Checks a context that is to be stored with a relationship: it may only name parameters, with values of their
    /// types. An integer that may have been rounded passes, so that stored relationships can be copied and restored; its
    /// evaluation fails.
    pub fn check_context(&self, context: &CaveatContext) -> Result<(), ContextError> {
        for (name, value) in context.iter() {
            let Some(of) = self.parameters.get(name) else {
                let parameter = name.chars().take(80).collect();
                return Err(ContextError::UnknownParameter {
                    kind: self.dialect.noun(),
                    caveat: self.name.to_string(),
                    parameter,
                });
            };
            convert(self.dialect, Integers::Nearest, of, value).map_err(|reason| self.wrong_type(name, reason))?;
        }
        Ok(())
    }

    /// Whether a relationship with this stored context does not count. In OpenFGA, a later model can change the parameters
    /// of a condition, and then ignores relationships whose context no longer fits them.
    pub fn is_void(&self, stored: &CaveatContext) -> bool {
        self.dialect == Dialect::Openfga && self.check_context(stored).is_err()
    }

    /// Evaluates the caveat. A stored value takes precedence over one of the request. Values of the request that are
    /// not parameters of this caveat belong to other caveats and are ignored.
    ///
    /// Deducts the work from `steps`, at most a million. If it returns [`EvaluationError::TooExpensive`] and `steps` is
    /// zero, a larger budget might have sufficed.
    pub fn evaluate_within(
        &self,
        stored: &CaveatContext,
        request: &CaveatContext,
        steps: &mut u64,
    ) -> Result<CaveatOutcome, EvaluationError> {
        self.evaluate_with(Integers::Exact, stored, request, steps)
    }

    /// Like [`Caveat::evaluate_within`], for the columns of a row. They have not passed through a `Struct`, so a large double
    /// is no rounded integer.
    pub fn evaluate_row(&self, row: &CaveatContext, steps: &mut u64) -> Result<CaveatOutcome, EvaluationError> {
        self.evaluate_with(Integers::Nearest, row, &CaveatContext::new(), steps)
    }

    fn evaluate_with(
        &self,
        integers: Integers,
        stored: &CaveatContext,
        request: &CaveatContext,
        steps: &mut u64,
    ) -> Result<CaveatOutcome, EvaluationError> {
        if self.is_void(stored) {
            return Ok(CaveatOutcome::False);
        }
        let given = |name: &String| stored.get(name).or_else(|| request.get(name));
        let mut values = Vec::with_capacity(self.parameters.len());
        for (name, of) in &self.parameters {
            let value = given(name).map(|json| convert(self.dialect, integers, of, json)).transpose();
            let shown = |reason| stored.get(name).map_or(reason, |json| self.fault_of_stored(of, json).to_owned());
            values.push(value.map_err(|reason| self.wrong_type(name, shown(reason)))?);
        }
        // A large context is converted again for each relationship.
        let weight = sum(values.iter().flatten().map(Value::weight));
        *steps = steps.saturating_sub(weight.saturating_sub(FREE_CONTEXT_WEIGHT));
        if self.dialect == Dialect::Openfga && values.iter().any(Option::is_none) {
            let missing = self.parameters.keys().zip(&values).filter(|(_, value)| value.is_none());
            return Ok(CaveatOutcome::Missing(missing.map(|(name, _)| name.clone()).collect()));
        }
        self.run(&values, !stored.is_empty(), steps)
    }

    /// Why a stored value cannot be used, without quoting the value.
    fn fault_of_stored(&self, of: &ParameterType, json: &Json) -> &'static str {
        if convert(self.dialect, Integers::Nearest, of, json).is_err() {
            return "the value that is stored with the relationship has another type";
        }
        "the value that is stored with the relationship has an integer that may have been rounded, or is too large for its \
         type; write the relationship again, with the integer as a string"
    }

    /// Evaluates the caveat with an argument for each parameter, in the order of their names; `None` for a missing one.
    /// Deducts the work as [`Caveat::evaluate_within`] does.
    ///
    /// # Panics
    /// With fewer arguments than parameters.
    pub fn call(
        &self,
        arguments: impl IntoIterator<Item = Option<ArgumentValue>>,
        steps: &mut u64,
    ) -> Result<CaveatOutcome, EvaluationError> {
        let values: SmallVec<Option<Value>, 4> = arguments.into_iter().map(|it| it.map(|it| it.0)).collect();
        self.run(&values, true, steps)
    }

    /// The two sides, if the expression is a single `==` between parameters and constants.
    pub fn equality(&self) -> Option<[EqualitySide; 2]> {
        self.sides(Operator::Equal)
    }

    /// The element and the list, if the expression is a single `in` between parameters and constants.
    pub fn membership(&self) -> Option<[EqualitySide; 2]> {
        self.sides(Operator::In)
    }

    fn sides(&self, wanted: Operator) -> Option<[EqualitySide; 2]> {
        let Node::Operator { operator, operands } = &self.node else { return None };
        let constant = |node: &Node| if let Node::Constant(value) = node { Some(value.clone()) } else { None };
        let side = |node: &Node| {
            let value = match node {
                Node::Parameter(index) => return Some(EqualitySide::Parameter(*index)),
                Node::List(elements) => Value::list(elements.iter().map(|it| constant(&it.0)).collect::<Option<_>>()?),
                other => constant(other)?,
            };
            Some(EqualitySide::Constant(ArgumentValue(value)))
        };
        (*operator == wanted).then_some([side(operands.first()?)?, side(operands.get(1)?)?])
    }

    /// Whether a greater value of `parameter`, or a list with more elements, can only turn the result from false to true
    /// (`Some(true)`), or only from true to false. Known if the expression is a single `<`, `<=`, `>`, `>=` or `in`, or the
    /// negation of one.
    pub fn rises_with(&self, parameter: &str) -> Option<bool> {
        let (mut node, mut is_negated) = (&self.node, false);
        while let Node::Operator { operator: Operator::Not, operands } = node {
            (node, is_negated) = (operands.first()?, !is_negated);
        }
        let Node::Operator { operator, operands } = node else { return None };
        let index = self.parameters.keys().position(|name| name == parameter)?;
        let is_it = |node: &Node| match node {
            Node::Parameter(other) => Some(*other == index),
            Node::Constant(_) => Some(false),
            _ => None,
        };
        let is_left = is_it(operands.first()?)?;
        let is_right = is_it(operands.get(1)?)?;
        let rises = match operator {
            _ if is_left == is_right => return None,
            Operator::Greater | Operator::GreaterEqual => is_left,
            Operator::Less | Operator::LessEqual => is_right,
            Operator::In if is_right => true,
            _ => return None,
        };
        Some(rises != is_negated)
    }

    /// With `has_stored_values`, no error quotes a value: whoever asks may not be allowed to read where it is stored.
    fn run(
        &self,
        values: &[Option<Value>],
        has_stored_values: bool,
        steps: &mut u64,
    ) -> Result<CaveatOutcome, EvaluationError> {
        let kind = self.dialect.noun();
        let caveat = || self.name.to_string();
        let granted = MAX_STEPS.min(*steps);
        let mut evaluator = Evaluator::new(values, granted);
        evaluator.hides_values = has_stored_values;
        // Reading the values counts as work, too.
        let read = sum(values.iter().flatten().map(Value::weight));
        let evaluated = evaluator.spend(read).and_then(|()| evaluator.evaluate(&self.node));
        *steps -= granted - evaluator.steps_left();
        match evaluated {
            Ok(Value::Bool(true)) => Ok(CaveatOutcome::True),
            Ok(Value::Bool(false)) => Ok(CaveatOutcome::False),
            Ok(other) => {
                let reason = format!("the result is {}, not a bool", other.type_name());
                Err(EvaluationError::Failed { kind, caveat: caveat(), reason })
            }
            Err(Stop::Missing(indexes)) => {
                let names = self.parameters.keys().enumerate().filter(|(index, _)| indexes.contains(index));
                Ok(CaveatOutcome::Missing(names.map(|(_, name)| name.clone()).collect()))
            }
            Err(Stop::Failed(reason)) => Err(EvaluationError::Failed { kind, caveat: caveat(), reason }),
            Err(Stop::Exhausted) => Err(EvaluationError::TooExpensive { kind, caveat: caveat(), steps: MAX_STEPS }),
        }
    }

    fn wrong_type(&self, parameter: &str, reason: String) -> ContextError {
        ContextError::WrongType {
            kind: self.dialect.noun(),
            caveat: self.name.to_string(),
            parameter: parameter.to_owned(),
            reason,
        }
    }
}

impl PartialEq for Caveat {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
            && self.parameters == other.parameters
            && self.expression == other.expression
            && self.dialect == other.dialect
    }
}

impl Eq for Caveat {}

impl fmt::Debug for Caveat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Caveat");
        shown.field("name", &self.name).field("parameters", &self.parameters).field("expression", &self.expression);
        shown.finish_non_exhaustive()
    }
}
