//! The schema's types for attributes (stored values of objects) and for *calls*, the operands with which a permission
//! reads attributes: `public`, `has(deleted_at)` or `cleared(subject.clearance, level)`.

use serde_json::Value as Json;

use crate::caveat::ValueType;
use crate::model::{CaveatName, RelationName};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttributeType {
    pub value: ValueType,
    /// Whether it has several values, which reach a caveat as a sorted list.
    pub is_set: bool,
}

/// A part of a permission that attributes decide.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// `public`, `subject.admin`: an attribute of type `bool`, which stands for itself.
    Flag(AttributeRef),
    /// `has(deleted_at)`: whether a value is stored. A default is not stored; what is stored but unusable is unknown.
    Has(AttributeRef),
    /// `cleared(subject.clearance, level)`.
    Caveat {
        name: CaveatName,
        /// The name of each parameter with its argument, in the order of the text.
        arguments: Vec<(String, Argument)>,
    },
}

/// What a parameter gets in a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Argument {
    Attribute(AttributeRef),
    /// `context.name`: a value of the request.
    Context(String),
    Constant(Json),
}

/// An attribute as a permission names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttributeRef {
    pub holder: AttributeHolder,
    pub name: RelationName,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttributeHolder {
    /// The object whose definition has the permission.
    Object,
    /// The subject in the query. A userset has no attributes.
    Subject,
}
