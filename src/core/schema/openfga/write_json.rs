//! Writes a model as JSON, in the form of OpenFGA's API.

use serde_json::{Map, Value, json};

use super::model::{Condition, Model, Origin, Relation, Restriction, Subjects, TypeDefinition, Userset};
use crate::caveat::ParameterType;

impl Model {
    /// The model as JSON. Omits what the official transformer omits.
    pub fn to_json(&self) -> Value {
        let types: Vec<Value> = self.types.iter().map(type_definition).collect();
        let mut model = json!({ "schema_version": self.schema_version.value, "type_definitions": types });
        let conditions: Map<String, Value> =
            self.conditions.iter().map(|it| (it.key.value.clone(), condition(it))).collect();
        if !conditions.is_empty() {
            model["conditions"] = Value::Object(conditions);
        }
        model
    }
}

fn type_definition(of: &TypeDefinition) -> Value {
    let mut value = json!({ "type": of.name.value });
    let relations: Map<String, Value> =
        of.relations.iter().map(|it| (it.name.value.clone(), userset(&it.userset))).collect();
    let about: Map<String, Value> = of.relations.iter().map(|it| (it.name.value.clone(), metadata(it))).collect();
    let mut metadata = with_origin(Map::new(), &of.origin);
    if !relations.is_empty() {
        value["relations"] = Value::Object(relations);
        metadata.insert("relations".to_owned(), Value::Object(about));
    }
    if !metadata.is_empty() {
        value["metadata"] = Value::Object(metadata);
    }
    value
}

fn metadata(relation: &Relation) -> Value {
    let types: Vec<Value> = relation.restrictions.iter().map(|it| restriction(&it.value)).collect();
    let mut metadata = with_origin(Map::new(), &relation.origin);
    if !types.is_empty() {
        metadata.insert("directly_related_user_types".to_owned(), Value::Array(types));
    }
    Value::Object(metadata)
}

fn with_origin(mut metadata: Map<String, Value>, origin: &Origin) -> Map<String, Value> {
    if let Some(module) = &origin.module {
        metadata.insert("module".to_owned(), json!(module));
    }
    if let Some(file) = &origin.file {
        metadata.insert("source_info".to_owned(), json!({ "file": file }));
    }
    metadata
}

fn restriction(restriction: &Restriction) -> Value {
    let mut value = json!({ "type": restriction.subject_type });
    match &restriction.subjects {
        Subjects::Objects => {}
        Subjects::Everyone => value["wildcard"] = json!({}),
        Subjects::Userset(relation) => value["relation"] = json!(relation),
    }
    if let Some(condition) = &restriction.condition {
        value["condition"] = json!(condition);
    }
    value
}

/// Reading limits the depth of a userset, which bounds the recursion.
fn userset(of: &Userset) -> Value {
    let all = |operands: &[Userset]| operands.iter().map(userset).collect::<Vec<_>>();
    match of {
        Userset::This(_) => json!({ "this": {} }),
        Userset::Computed(name) => json!({ "computedUserset": { "relation": name.value } }),
        Userset::From { target, tupleset } => json!({ "tupleToUserset": {
            "tupleset": { "relation": tupleset.value },
            "computedUserset": { "relation": target.value },
        } }),
        Userset::Union(operands, _) => json!({ "union": { "child": all(operands) } }),
        Userset::Intersection(operands, _) => json!({ "intersection": { "child": all(operands) } }),
        Userset::Difference(base, removed) => {
            json!({ "difference": { "base": userset(base), "subtract": userset(removed) } })
        }
    }
}

fn condition(of: &Condition) -> Value {
    let parameters: Map<String, Value> =
        of.parameters.iter().map(|(name, of)| (name.value.clone(), parameter_type(of))).collect();
    let mut value = json!({ "name": of.name, "expression": of.expression.value });
    if !parameters.is_empty() {
        value["parameters"] = Value::Object(parameters);
    }
    let metadata = with_origin(Map::new(), &of.origin);
    if !metadata.is_empty() {
        value["metadata"] = Value::Object(metadata);
    }
    value
}

fn parameter_type(of: &ParameterType) -> Value {
    match of {
        ParameterType::List(inner) => {
            json!({ "type_name": "TYPE_NAME_LIST", "generic_types": [parameter_type(inner)] })
        }
        ParameterType::Map(inner) => json!({ "type_name": "TYPE_NAME_MAP", "generic_types": [parameter_type(inner)] }),
        ParameterType::Any
        | ParameterType::Bool
        | ParameterType::String
        | ParameterType::Int
        | ParameterType::Uint
        | ParameterType::Double
        | ParameterType::Bytes
        | ParameterType::Duration
        | ParameterType::Timestamp
        | ParameterType::IpAddress => {
            json!({ "type_name": format!("TYPE_NAME_{}", of.to_string().to_ascii_uppercase()) })
        }
    }
}
