//! The typed value of one argument of a caveat that a permission calls, such as `level` in `cleared(level)`. The value
//! comes from a stored attribute, from the request's context, or from a constant of the schema.

use std::cmp::Ordering;

use serde_json::Value as Json;

use super::attribute_value::ValueType;
use super::dialect::Dialect;
use super::json_values::{Integers, convert};
use super::parameter_type::ParameterType;
use super::value::{Value, compare_numbers};

/// The value of one argument. Cheap to copy.
#[derive(Debug, Clone)]
pub struct ArgumentValue(pub(super) Value);

/// One side of a caveat that is a single `==` or `in`.
#[derive(Debug, Clone)]
pub enum EqualitySide {
    /// A parameter, by its index in the order of names.
    Parameter(usize),
    /// A constant of the expression.
    Constant(ArgumentValue),
}

impl ArgumentValue {
    pub fn from_bool(flag: bool) -> Self {
        Self(Value::Bool(flag))
    }

    /// The value that `id` spells.
    pub fn from_id(of: ValueType, id: &str) -> Option<Self> {
        of.read(id).map(Self)
    }

    /// A sorted list of values of one type.
    pub fn from_set(values: impl IntoIterator<Item = Self>) -> Self {
        let mut values: Vec<Value> = values.into_iter().map(|value| value.0).collect();
        values.sort_by(order);
        Self(Value::list(values))
    }

    /// A value from the context of a request. The error says what was expected.
    pub(crate) fn from_context(of: &ParameterType, json: &Json) -> Result<Self, String> {
        convert(Dialect::Spicedb, Integers::Exact, of, json).map(Self)
    }

    /// A constant of a schema. Unlike a number of a context, a whole number has all its digits.
    pub(crate) fn from_constant(of: &ParameterType, json: &Json) -> Result<Self, String> {
        match (of, json) {
            (ParameterType::Int | ParameterType::Uint, Json::Number(number)) if !number.is_f64() => {
                convert(Dialect::Openfga, Integers::Nearest, of, &Json::String(number.to_string())).map(Self)
            }
            (ParameterType::List(inner), Json::Array(elements)) => {
                let elements = elements.iter().map(|element| Self::from_constant(inner, element).map(|it| it.0));
                Ok(Self(Value::list(elements.collect::<Result<_, _>>()?)))
            }
            _ => convert(Dialect::Openfga, Integers::Nearest, of, json).map(Self),
        }
    }

    pub fn as_bool(&self) -> Option<bool> {
        if let Value::Bool(flag) = self.0 { Some(flag) } else { None }
    }

    /// The elements of a list; any other value is its own only element.
    pub fn elements(&self) -> Vec<Self> {
        if let Value::List(list) = &self.0 { list.iter().cloned().map(Self).collect() } else { vec![self.clone()] }
    }

    /// The id that spells this value in an attribute of type `of`; `None` if no attribute of that type can have the value.
    pub fn spelling(&self, of: ValueType) -> Option<String> {
        of.spelling(&self.0)
    }
}

/// Orders two values of one [`ValueType`].
fn order(left: &Value, right: &Value) -> Ordering {
    match (left, right) {
        (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
        (Value::String(a), Value::String(b)) => a.cmp(b),
        (Value::Duration(a), Value::Duration(b)) => a.cmp(b),
        (Value::Timestamp(a), Value::Timestamp(b)) => a.nanos().cmp(&b.nanos()),
        (Value::Ip(a, _), Value::Ip(b, _)) => a.cmp(b),
        _ => compare_numbers(left, right).unwrap_or(Ordering::Equal),
    }
}
