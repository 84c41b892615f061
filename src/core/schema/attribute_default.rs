//! Parses and holds the default of an attribute in a schema: the value that the attribute has where nothing is stored.
//!
//! Invariant: a default could also be stored. So it has the limits of stored values, and one form however it is written.

use std::fmt;

use serde_json::Value as Json;

use super::AttributeType;
use crate::caveat::{ArgumentValue, ParameterType, ValueType};
use crate::model::{ObjectId, limits};

/// The constant behind the `=` of an attribute.
#[derive(Debug, Clone)]
pub struct AttributeDefault {
    of: AttributeType,
    ids: Vec<ObjectId>,
    value: ArgumentValue,
}

impl AttributeDefault {
    /// Reads a constant. The error says what was expected.
    pub fn new(of: AttributeType, json: &Json) -> Result<Self, String> {
        let element = of.value.parameter_type();
        let parameter = if of.is_set { ParameterType::List(Box::new(element)) } else { element };
        let mut ids = Vec::new();
        for value in ArgumentValue::from_constant(&parameter, json)?.elements() {
            let spelling = value.spelling(of.value).ok_or_else(|| format!("no `{}` has this value", of.value))?;
            let too_long = |_| format!("a value takes at most {} bytes when it is escaped", limits::OBJECT_ID_BYTES);
            ids.push(ObjectId::new(&spelling).map_err(too_long)?);
        }
        ids.sort();
        ids.dedup();
        if ids.len() > limits::VALUES_PER_SET {
            return Err(format!("a set has at most {} values", limits::VALUES_PER_SET));
        }
        let mut values = ids.iter().filter_map(|id| ArgumentValue::from_id(of.value, id.as_str()));
        let value = if of.is_set { Some(ArgumentValue::from_set(values)) } else { values.next() };
        let value = value.ok_or_else(|| format!("no `{}` has this value", of.value))?;
        Ok(Self { of, ids, value })
    }

    /// The ids that would store it, sorted; none for an empty set.
    pub fn ids(&self) -> &[ObjectId] {
        &self.ids
    }

    /// What a caveat gets.
    pub fn value(&self) -> ArgumentValue {
        self.value.clone()
    }

    /// The constant, as a schema or a context would have it.
    pub fn to_json(&self) -> Json {
        let of = self.of.value;
        let mut values = self.ids.iter().filter_map(|id| of.plain(id.as_str())).map(|plain| match of {
            ValueType::Bool | ValueType::Int | ValueType::Uint | ValueType::Double => {
                serde_json::from_str(&plain).unwrap_or(Json::String(plain))
            }
            ValueType::String | ValueType::Timestamp | ValueType::Duration | ValueType::IpAddress => {
                Json::String(plain)
            }
        });
        if self.of.is_set { values.collect() } else { values.next().unwrap_or_default() }
    }
}

impl PartialEq for AttributeDefault {
    fn eq(&self, other: &Self) -> bool {
        self.of == other.of && self.ids == other.ids
    }
}

impl Eq for AttributeDefault {}

/// As in the text of a schema.
impl fmt::Display for AttributeDefault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_json().fmt(f)
    }
}
