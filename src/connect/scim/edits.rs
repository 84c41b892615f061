//! The three operations of a SCIM PATCH request, and the functions that set an attribute in a user's or group's JSON
//! document.

use serde_json::{Map, Value};

use super::attributes::{Attribute, named};
use super::message::{ScimError, field, shown};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Add,
    Replace,
    Remove,
}

impl Operation {
    pub(super) fn read(operation: &Value) -> Result<Self, ScimError> {
        let name = field(operation, "op").and_then(Value::as_str).unwrap_or_default();
        match name.to_ascii_lowercase().as_str() {
            "add" => Ok(Self::Add),
            "replace" => Ok(Self::Replace),
            "remove" => Ok(Self::Remove),
            _ => {
                let detail = format!("op must be add, replace or remove, not {:?}", shown(name));
                Err(ScimError::invalid("invalidSyntax", detail))
            }
        }
    }
}

/// The value of a complex attribute, which is made if it has none.
pub(super) fn inner<'m>(object: &'m mut Map<String, Value>, attribute: &Attribute) -> &'m mut Map<String, Value> {
    let value = object.entry(attribute.name).or_insert_with(|| Map::new().into());
    value.as_object_mut().expect("only objects are stored for complex attributes")
}

/// Sets an attribute that is no list. The parts of a complex one that `value` does not name stay.
pub(super) fn set(object: &mut Map<String, Value>, attribute: &Attribute, value: &Value) -> Result<(), ScimError> {
    if let (Value::Object(parts), [_, ..]) = (value, attribute.parts()) {
        if !attribute.is_manager() {
            return merge(inner(object, attribute), attribute, value);
        }
        let says = |name: &str| parts.keys().any(|part| part.eq_ignore_ascii_case(name));
        if !parts.is_empty() && !says("value") && !says("$ref") && object.contains_key(attribute.name) {
            return Err(ScimError::invalid("invalidValue", "a manager needs its id as value, or a $ref"));
        }
    }
    match attribute.read_one(value)? {
        Some(value) => object.insert(attribute.name.to_owned(), value),
        None => object.remove(attribute.name),
    };
    Ok(())
}

/// Sets the parts of a complex `attribute` that `value` names.
pub(super) fn merge(object: &mut Map<String, Value>, attribute: &Attribute, value: &Value) -> Result<(), ScimError> {
    let values = value.as_object().into_iter().flatten();
    let mut known = values.filter_map(|(name, value)| Some((named(attribute.parts(), name)?, value)));
    known.try_for_each(|(part, value)| set(object, part, value))
}
