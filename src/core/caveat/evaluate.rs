//! Evaluates a caveat's expression, in three-valued logic: true, false, or unknown because parameters are missing. As
//! in SpiceDB, operands are evaluated from the left, and the first failure decides; without
//! a failure, the result is the set of all missing parameters. In `&&` and `||`, an operand that decides the result has
//! precedence, then missing parameters, then failures. So an answer that is reached without a parameter holds for every
//! value of the parameter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::ast::Operator;
use super::regular_expression::Pattern;
use super::signatures::Function;
use super::typed_ast::{MapEntry, Node};
use super::value::{Value, lookup};
use super::{functions, operators};

/// The most work that one evaluation may do.
pub(super) const MAX_STEPS: u64 = 1_000_000;

/// The minimum cost of compiling a pattern during an evaluation.
const PATTERN_STEPS: u64 = 5_000;
/// The size of the compiled program that costs one step more.
const PATTERN_BYTES_PER_STEP: u64 = 16;

/// Why an expression has no value.
#[derive(Debug)]
pub(super) enum Stop {
    /// The indexes of parameters without a value.
    Missing(BTreeSet<usize>),
    /// The evaluation failed for this reason.
    Failed(String),
    /// The work exceeds the budget.
    Exhausted,
}

impl From<String> for Stop {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}

pub(super) type EvaluationResult = Result<Value, Stop>;

/// The missing parameters of several parts that are all needed.
#[derive(Default)]
pub(super) struct MissingParameters(BTreeSet<usize>);

impl MissingParameters {
    /// The value of a part, or `None` if parameters are missing. A failure is returned at once.
    pub(super) fn take<T>(&mut self, part: Result<T, Stop>) -> Result<Option<T>, Stop> {
        match part {
            Ok(value) => Ok(Some(value)),
            Err(Stop::Missing(names)) => {
                self.0.extend(names);
                Ok(None)
            }
            Err(stop) => Err(stop),
        }
    }

    /// Removes the missing parameters that were collected so far.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns `made`, the result of the parts, if nothing was missing.
    pub(super) fn all<T>(self, made: T) -> Result<T, Stop> {
        if self.0.is_empty() { Ok(made) } else { Err(Stop::Missing(self.0)) }
    }
}

pub(super) struct Evaluator<'a> {
    /// The values of the parameters, by index.
    parameters: &'a [Option<Value>],
    /// The values of the variables of the enclosing macros, the innermost last.
    pub(super) locals: Vec<Value>,
    /// Whether errors must not quote values.
    pub(super) hides_values: bool,
    steps: u64,
}

impl<'a> Evaluator<'a> {
    pub(super) fn new(parameters: &'a [Option<Value>], steps: u64) -> Self {
        Self { parameters, locals: Vec::new(), hides_values: false, steps }
    }

    pub(super) fn steps_left(&self) -> u64 {
        self.steps
    }

    /// Takes `steps` from the budget.
    pub(super) fn spend(&mut self, steps: u64) -> Result<(), Stop> {
        let left = self.steps.checked_sub(steps);
        self.steps = left.unwrap_or(0);
        if left.is_some() { Ok(()) } else { Err(Stop::Exhausted) }
    }

    pub(super) fn evaluate(&mut self, node: &Node) -> EvaluationResult {
        self.spend(1)?;
        match node {
            Node::Constant(value) => Ok(value.clone()),
            Node::Parameter(position) => {
                self.parameters[*position].clone().ok_or_else(|| Stop::Missing(BTreeSet::from([*position])))
            }
            Node::Local(position) => Ok(self.locals[*position].clone()),
            Node::Select { operand, field, optional } => self.select(operand, field, *optional),
            Node::Has { operand, field } => self.has(operand, field),
            Node::Index { operand, index, optional } => self.index(operand, index, *optional),
            Node::Operator { operator, operands } => self.operator(*operator, operands),
            Node::And(operands) => self.logical(operands, false),
            Node::Or(operands) => self.logical(operands, true),
            Node::Ternary(parts) => self.ternary(parts),
            Node::Call { function, args, takes_int } => self.call(*function, args, *takes_int),
            Node::Matches { text, pattern } => match self.evaluate(text)? {
                Value::String(text) => {
                    self.spend(pattern.cost(text.len()))?;
                    Ok(Value::Bool(pattern.is_match(&text)))
                }
                other => Err(Stop::Failed(functions::no_overload(Function::Matches, &[other]))),
            },
            Node::List(elements) => self.list(elements),
            Node::Map(entries) => self.map(entries),
            Node::Fold(fold) => self.fold(fold),
            Node::OptionalMap { target, body } => self.optional_map(target, body),
        }
    }

    /// Evaluates `&&` and `||`. `settles` is the value that decides the result.
    pub(super) fn logical(&mut self, operands: &[Node], settles: bool) -> EvaluationResult {
        let mut undecided = Ok(Value::Bool(!settles));
        for operand in operands {
            let next = self.evaluate(operand);
            undecided = either(undecided, next, settles);
            if decides(&undecided, settles) {
                break;
            }
        }
        undecided
    }

    fn ternary(&mut self, parts: &[Node; 3]) -> EvaluationResult {
        let [condition, yes, no] = parts;
        if self.condition(condition)? { self.evaluate(yes) } else { self.evaluate(no) }
    }

    /// Evaluates a condition that must have a value.
    pub(super) fn condition(&mut self, node: &Node) -> Result<bool, Stop> {
        match self.evaluate(node)? {
            Value::Bool(holds) => Ok(holds),
            other => Err(Stop::Failed(format!("a condition cannot be {}", other.type_name()))),
        }
    }

    /// Evaluates two operands that are both needed.
    fn both(&mut self, left: &Node, right: &Node) -> Result<(Value, Value), Stop> {
        match self.evaluate(left) {
            Ok(left) => Ok((left, self.evaluate(right)?)),
            Err(Stop::Missing(mut names)) => match self.evaluate(right) {
                Ok(_) => Err(Stop::Missing(names)),
                Err(Stop::Missing(more)) => {
                    names.extend(more);
                    Err(Stop::Missing(names))
                }
                Err(stop) => Err(stop),
            },
            Err(stop) => Err(stop),
        }
    }

    /// Evaluates the arguments of a call, which are all needed.
    fn arguments(&mut self, args: &[Node]) -> Result<Vec<Value>, Stop> {
        let mut needed = MissingParameters::default();
        let mut values = Vec::with_capacity(args.len());
        for arg in args {
            values.extend(needed.take(self.evaluate(arg))?);
        }
        needed.all(values)
    }

    fn operator(&mut self, operator: Operator, operands: &[Node]) -> EvaluationResult {
        match operands {
            [operand] => {
                let operand = self.evaluate(operand)?;
                Ok(operators::unary(operator, &operand)?)
            }
            [left, right] => {
                let (left, right) = self.both(left, right)?;
                let is_scalar = |v: &Value| {
                    !matches!(
                        v,
                        Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_) | Value::Optional(_)
                    )
                };
                if !(is_scalar(&left) && is_scalar(&right)) {
                    self.spend(operator_cost(operator, &left, &right))?;
                }
                Ok(operators::binary(operator, &left, &right)?)
            }
            _ => Err(Stop::Failed(format!("{} has one operand or two", operator.symbol()))),
        }
    }

    fn call(&mut self, function: Function, args: &[Node], takes_int: bool) -> EvaluationResult {
        if matches!(function, Function::OrOptional | Function::OrValue)
            && let [target, alternative] = args
        {
            return self.or_else(function, target, alternative);
        }
        let args = self.arguments(args)?;
        if let (Function::Matches, [Value::String(text), Value::String(pattern)]) = (function, &args[..]) {
            return self.matches(text, pattern);
        }
        let converts = matches!(
            function,
            Function::ToInt | Function::ToUint | Function::ToDouble | Function::ToString | Function::ToTimestamp
        );
        if takes_int && converts && matches!(args[..], [Value::Uint(_)]) {
            return Err(Stop::Failed(functions::no_overload(function, &args)));
        }
        self.spend(functions::cost(function, &args))?;
        let hidden = || format!("{}() fails on its arguments", function.name());
        functions::call(function, &args).map_err(|reason| self.failure(reason, hidden))
    }

    /// The failure for a `reason` that may quote a value.
    fn failure(&self, reason: String, without_values: impl FnOnce() -> String) -> Stop {
        Stop::Failed(if self.hides_values { without_values() } else { reason })
    }

    /// Evaluates `matches()` with a pattern that is not constant.
    fn matches(&mut self, text: &str, pattern: &str) -> EvaluationResult {
        self.spend(PATTERN_STEPS)?;
        let compiled = Pattern::compile(pattern, Pattern::MAX_COMPUTED_BYTES);
        let program_bytes = compiled.as_ref().map_or(Pattern::MAX_COMPUTED_BYTES, Pattern::program_bytes);
        self.spend(program_bytes as u64 / PATTERN_BYTES_PER_STEP)?;
        let compiled = compiled.map_err(|reason| self.failure(reason, || "a pattern is not valid".to_owned()))?;
        self.spend(compiled.cost(text.len()))?;
        Ok(Value::Bool(compiled.is_match(text)))
    }

    /// Evaluates `or` and `orValue`. The alternative is only evaluated if the optional is empty.
    fn or_else(&mut self, function: Function, target: &Node, alternative: &Node) -> EvaluationResult {
        match self.evaluate(target)? {
            Value::Optional(None) => self.evaluate(alternative),
            Value::Optional(Some(held)) if function == Function::OrValue => Ok(Value::clone(&held)),
            held @ Value::Optional(Some(_)) => Ok(held),
            other => Err(Stop::Failed(functions::no_overload(function, &[other]))),
        }
    }

    fn select(&mut self, operand: &Node, field: &Arc<str>, optional: bool) -> EvaluationResult {
        let operand = self.evaluate(operand)?;
        let key = Value::String(Arc::clone(field));
        self.look_up(operand, &key, optional)
    }

    fn index(&mut self, operand: &Node, index: &Node, optional: bool) -> EvaluationResult {
        let operand = self.evaluate(operand)?;
        let index = self.evaluate(index)?;
        self.look_up(operand, &index, optional)
    }

    /// Finds an element by field or index. The result is an optional if the operand is one or if `optional` is set.
    fn look_up(&mut self, operand: Value, key: &Value, optional: bool) -> EvaluationResult {
        self.spend(key.weight())?;
        match operand {
            Value::Optional(None) => Ok(Value::Optional(None)),
            Value::Optional(Some(held)) => optional_element(&held, key),
            operand if optional => optional_element(&operand, key),
            operand => match element(&operand, key)? {
                Some(found) => Ok(found.clone()),
                None => {
                    let kind = operand.type_name();
                    let reason = format!("the {kind} has no element {}", functions::shown(key));
                    Err(self.failure(reason, || format!("the {kind} has no element where the expression looks")))
                }
            },
        }
    }

    fn has(&mut self, operand: &Node, field: &Arc<str>) -> EvaluationResult {
        let key = Value::String(Arc::clone(field));
        let operand = match self.evaluate(operand)? {
            Value::Optional(None) => return Ok(Value::Bool(false)),
            Value::Optional(Some(held)) => Value::clone(&held),
            operand => operand,
        };
        self.spend(key.weight())?;
        match &operand {
            Value::Map(map) => Ok(Value::Bool(lookup(map, &key).is_some())),
            // As in SpiceDB: a list has elements, but a name cannot find one.
            Value::List(_) => Err(Stop::Failed("has() needs a map, not a list".to_owned())),
            _ => Ok(Value::Bool(false)),
        }
    }

    fn list(&mut self, elements: &[(Node, bool)]) -> EvaluationResult {
        let mut needed = MissingParameters::default();
        let mut values = Vec::with_capacity(elements.len());
        for (element, optional) in elements {
            if let Some(value) = needed.take(self.evaluate(element))? {
                values.extend(held(value, *optional)?);
            }
        }
        needed.all(Value::list(values))
    }

    fn map(&mut self, entries: &[MapEntry]) -> EvaluationResult {
        let mut needed = MissingParameters::default();
        let mut map = BTreeMap::new();
        for entry in entries {
            let key = needed.take(self.evaluate(&entry.key))?;
            let value = needed.take(self.evaluate(&entry.value))?;
            let (Some(key), Some(value)) = (key, value) else { continue };
            self.spend(key.weight())?;
            let Some(value) = held(value, entry.optional)? else { continue };
            let key = key.as_key().ok_or_else(|| format!("{} cannot be the key of a map", key.type_name()))?;
            map.insert(key, value); // Of one key twice, the last counts.
        }
        needed.all(Value::map(map))
    }

    fn optional_map(&mut self, target: &Node, body: &Node) -> EvaluationResult {
        match self.evaluate(target)? {
            Value::Optional(None) => Ok(Value::Optional(None)),
            Value::Optional(Some(held)) => {
                self.locals.push(Value::clone(&held));
                let mapped = self.evaluate(body);
                self.locals.pop();
                mapped.map(Value::some)
            }
            other => Err(Stop::Failed(format!("optMap needs an optional, not {}", other.type_name()))),
        }
    }
}

/// Whether `so_far` decides the result of a chain.
pub(super) fn decides(so_far: &EvaluationResult, settles: bool) -> bool {
    matches!(so_far, Err(Stop::Exhausted)) || matches!(so_far, Ok(Value::Bool(b)) if *b == settles)
}

/// Combines two operands of a chain. The value `settles` has precedence, then missing parameters, then failures.
pub(super) fn either(left: EvaluationResult, right: EvaluationResult, settles: bool) -> EvaluationResult {
    let left = bool_or_failure(left);
    let right = bool_or_failure(right);
    if decides(&left, settles) {
        return left;
    }
    match (left, right) {
        (_, right) if decides(&right, settles) => right,
        (Err(Stop::Missing(mut names)), Err(Stop::Missing(more))) => {
            names.extend(more);
            Err(Stop::Missing(names))
        }
        (missing @ Err(Stop::Missing(_)), _) | (_, missing @ Err(Stop::Missing(_))) => missing,
        (failed @ Err(_), _) | (_, failed @ Err(_)) => failed,
        (left, Ok(_)) => left,
    }
}

fn bool_or_failure(evaluated: EvaluationResult) -> EvaluationResult {
    match evaluated {
        Ok(Value::Bool(_)) | Err(_) => evaluated,
        Ok(other) => Err(Stop::Failed(format!("&& and || cannot be applied to {}", other.type_name()))),
    }
}

/// The value that an element adds to a literal: itself or, after `?`, the content of the optional.
fn held(value: Value, optional: bool) -> Result<Option<Value>, Stop> {
    match value {
        value if !optional => Ok(Some(value)),
        Value::Optional(held) => Ok(held.map(|held| Value::clone(&held))),
        other => Err(Stop::Failed(format!("expected an optional after ?, found {}", other.type_name()))),
    }
}

/// The element of a list or map that `key` finds, if there is one.
fn element<'v>(operand: &'v Value, key: &Value) -> Result<Option<&'v Value>, Stop> {
    match operand {
        Value::Map(map) => Ok(lookup(map, key)),
        Value::List(list) => match key.as_whole_number() {
            Some(index) => Ok(usize::try_from(index).ok().and_then(|index| list.get(index))),
            None => Err(Stop::Failed(format!("the index of a list cannot be {}", key.type_name()))),
        },
        other => Err(Stop::Failed(format!("{} has no elements", other.type_name()))),
    }
}

/// The element that `key` finds, as an optional. It is empty, not an error, if the operand cannot have elements.
fn optional_element(operand: &Value, key: &Value) -> EvaluationResult {
    let found = match operand {
        Value::Map(_) | Value::List(_) => element(operand, key)?,
        _ => None,
    };
    Ok(found.cloned().map_or(Value::Optional(None), Value::some))
}

fn operator_cost(operator: Operator, left: &Value, right: &Value) -> u64 {
    match operator {
        // The value is compared with each element of the list.
        Operator::In => match right {
            Value::List(list) => (1 + list.len() as u64).saturating_add(right.weight()),
            _ => left.weight(), // A key that is compared with a few others.
        },
        // The result is a copy of both.
        Operator::Add => match (left, right) {
            (Value::List(a), Value::List(b)) => (a.len() + b.len()) as u64,
            _ => left.weight().saturating_add(right.weight()),
        },
        // A comparison ends with the shorter operand.
        Operator::Equal
        | Operator::NotEqual
        | Operator::Less
        | Operator::LessEqual
        | Operator::Greater
        | Operator::GreaterEqual => left.weight().min(right.weight()),
        Operator::Subtract
        | Operator::Multiply
        | Operator::Divide
        | Operator::Remainder
        | Operator::Negate
        | Operator::Not => 1,
    }
}
