//! Reads the JSON of a model, in the form of OpenFGA's API. Field names may be in snake case or camel case, as in protocol
//! buffers. Unknown fields are ignored. `Model` takes a text in either form, JSON or the DSL.

use super::json::Node;
use super::model::{
    At, Condition, File, Model, Origin, Relation, Restriction, Subjects, TypeDefinition, Userset, is_json,
};
use super::read_dsl;
use crate::caveat::ParameterType;
use crate::model::limits;
use crate::schema::SchemaError;

/// Reads a text that is a whole model.
pub(super) fn read(text: &str) -> Result<Model, SchemaError> {
    let root = Node::read(text)?;
    let mut members = root.members("a model")?;
    // Answers of the API wrap the model in another object.
    if let Some((_, inner)) = members.iter().find(|(name, _)| is(name, "authorization_model")) {
        members = inner.members("a model")?;
    }
    let mut schema_version = None;
    let mut types = Vec::new();
    let mut conditions = Vec::new();
    for (name, node) in members {
        if is(&name, "schema_version") {
            schema_version = Some(node.text("the version")?);
        } else if is(&name, "type_definitions") {
            types = node.items("the type definitions")?.into_iter().map(type_definition).collect::<Result<_, _>>()?;
        } else if name == "conditions" {
            let all = node.members("the conditions")?.into_iter();
            conditions = all.map(|(key, node)| condition(key, node)).collect::<Result<_, _>>()?;
        }
    }
    // A model without a version counts as 1.1, the default from the time when there was only one version.
    let schema_version = schema_version.unwrap_or_else(|| At { value: "1.1".to_owned(), span: root.span() });
    Ok(Model { files: vec![File { name: None, text: text.to_owned() }], schema_version, types, conditions })
}

/// Whether `name` is `wanted`, in snake case or in camel case.
fn is(name: &str, wanted: &str) -> bool {
    let mut after_underscore = false;
    let camel = wanted.chars().filter_map(|c| match c {
        '_' => {
            after_underscore = true;
            None
        }
        c if std::mem::take(&mut after_underscore) => Some(c.to_ascii_uppercase()),
        c => Some(c),
    });
    name == wanted || name.chars().eq(camel)
}

/// The text of the member `wanted`. Empty if it is missing, since no valid name is empty.
fn text_of(members: &[(String, Node<'_>)], wanted: &str, whole: Node<'_>) -> Result<At<String>, SchemaError> {
    match members.iter().find(|(name, _)| is(name, wanted)) {
        Some((_, node)) => node.text(wanted),
        None => Ok(At { value: String::new(), span: whole.span() }),
    }
}

fn type_definition(node: Node<'_>) -> Result<TypeDefinition, SchemaError> {
    let members = node.members("a type definition")?;
    let name = text_of(&members, "type", node)?;
    let mut metadata = Vec::new();
    let mut origin = Origin::default();
    if let Some((_, node)) = members.iter().find(|(name, _)| name == "metadata") {
        let members = node.members("metadata")?;
        origin = origin_of(&members)?;
        if let Some((_, relations)) = members.iter().find(|(name, _)| name == "relations") {
            metadata = relations.members("the relations of metadata")?;
        }
    }
    let mut relations = Vec::new();
    if let Some((_, node)) = members.iter().find(|(name, _)| name == "relations") {
        for (relation, node) in node.members("relations")? {
            let about = metadata.iter().find(|(name, _)| *name == relation);
            let about = about.map(|(_, node)| node.members("the metadata of a relation")).transpose()?;
            let about = about.unwrap_or_default();
            let restrictions = match about.iter().find(|(name, _)| is(name, "directly_related_user_types")) {
                Some((_, list)) => list.items("the types")?.into_iter().map(restriction).collect::<Result<_, _>>()?,
                None => Vec::new(),
            };
            let name = At { value: relation, span: node.span() };
            relations.push(Relation { name, userset: userset(node, 1)?, restrictions, origin: origin_of(&about)? });
        }
    }
    Ok(TypeDefinition { name, relations, origin })
}

fn origin_of(members: &[(String, Node<'_>)]) -> Result<Origin, SchemaError> {
    let mut origin = Origin::default();
    for (name, node) in members {
        if name == "module" {
            origin.module = Some(node.text("the module")?.value).filter(|module| !module.is_empty());
        } else if is(name, "source_info") {
            let members = node.members("the source")?;
            if let Some((_, file)) = members.iter().find(|(name, _)| name == "file") {
                origin.file = Some(file.text("the file")?.value).filter(|file| !file.is_empty());
            }
        }
    }
    Ok(origin)
}

fn restriction(node: Node<'_>) -> Result<At<Restriction>, SchemaError> {
    let members = node.members("a type")?;
    let subject_type = text_of(&members, "type", node)?.value;
    let relation = text_of(&members, "relation", node)?.value;
    let condition = Some(text_of(&members, "condition", node)?.value).filter(|name| !name.is_empty());
    let everyone = members.iter().any(|(name, _)| name == "wildcard");
    let subjects = match (everyone, relation.is_empty()) {
        (true, false) => return Err(node.refuse("a type is allowed with `wildcard` or with `relation`, not with both")),
        (true, true) => Subjects::Everyone,
        (false, false) => Subjects::Userset(relation),
        (false, true) => Subjects::Objects,
    };
    Ok(At { value: Restriction { subject_type, subjects, condition }, span: node.span() })
}

/// Reads a userset that is nested `depth` operators deep.
fn userset(node: Node<'_>, depth: usize) -> Result<Userset, SchemaError> {
    if depth > limits::REWRITE_DEPTH {
        return Err(node.refuse(format!("the relation is nested more than {} levels deep", limits::REWRITE_DEPTH)));
    }
    let span = node.span();
    for (name, inner) in node.members("the definition of a relation")? {
        if name == "this" {
            return Ok(Userset::This(span));
        } else if is(&name, "computed_userset") {
            return Ok(Userset::Computed(relation_of(inner)?));
        } else if is(&name, "tuple_to_userset") {
            let members = inner.members("`tupleToUserset`")?;
            let part = |wanted: &str| {
                let found = members.iter().find(|(name, _)| is(name, wanted));
                found.map_or_else(|| Ok(At { value: String::new(), span }), |(_, node)| relation_of(*node))
            };
            return Ok(Userset::From { target: part("computed_userset")?, tupleset: part("tupleset")? });
        } else if name == "union" {
            return Ok(Userset::Union(children(inner, depth)?, span));
        } else if name == "intersection" {
            return Ok(Userset::Intersection(children(inner, depth)?, span));
        } else if name == "difference" {
            let members = inner.members("`difference`")?;
            let side = |wanted: &str| match members.iter().find(|(name, _)| name == wanted) {
                Some((_, node)) => userset(*node, depth + 1).map(Box::new),
                None => Err(inner.refuse(format!("`difference` lacks `{wanted}`"))),
            };
            return Ok(Userset::Difference(side("base")?, side("subtract")?));
        }
    }
    let known = "`this`, `computedUserset`, `tupleToUserset`, `union`, `intersection` or `difference`";
    Err(node.refuse(format!("the definition of a relation is one of {known}")))
}

fn children(node: Node<'_>, depth: usize) -> Result<Vec<Userset>, SchemaError> {
    let members = node.members("an operator")?;
    let Some((_, list)) = members.iter().find(|(name, _)| name == "child") else { return Ok(Vec::new()) };
    list.items("`child`")?.into_iter().map(|child| userset(child, depth + 1)).collect()
}

fn relation_of(node: Node<'_>) -> Result<At<String>, SchemaError> {
    text_of(&node.members("a relation")?, "relation", node)
}

fn condition(key: String, node: Node<'_>) -> Result<Condition, SchemaError> {
    let members = node.members("a condition")?;
    let parameters = match members.iter().find(|(name, _)| name == "parameters") {
        Some((_, all)) => {
            let of = |(name, node): (String, Node<'_>)| {
                Ok((At { value: name, span: node.span() }, parameter_type(node, 0)?))
            };
            all.members("the parameters")?.into_iter().map(of).collect::<Result<_, SchemaError>>()?
        }
        None => Vec::new(),
    };
    let origin = match members.iter().find(|(name, _)| name == "metadata") {
        Some((_, node)) => origin_of(&node.members("metadata")?)?,
        None => Origin::default(),
    };
    let name = text_of(&members, "name", node)?.value;
    let expression = text_of(&members, "expression", node)?;
    Ok(Condition { key: At { value: key, span: node.span() }, name, parameters, expression, origin })
}

fn parameter_type(node: Node<'_>, depth: usize) -> Result<ParameterType, SchemaError> {
    const BEGIN: &str = "TYPE_NAME_";
    if depth > ParameterType::MAX_NESTING {
        return Err(node.refuse("lists and maps are nested too deeply"));
    }
    let members = node.members("the type of a parameter")?;
    let At { value: name, span: _ } = text_of(&members, "type_name", node)?;
    let inner = match members.iter().find(|(name, _)| is(name, "generic_types")) {
        Some((_, list)) => list.items("the generic types")?,
        None => Vec::new(),
    };
    let inner = || match inner.as_slice() {
        [one] => parameter_type(*one, depth + 1).map(Box::new),
        _ => Err(node.refuse("a list or a map has one generic type")),
    };
    match name.strip_prefix(BEGIN) {
        Some("LIST") => Ok(ParameterType::List(inner()?)),
        Some("MAP") => Ok(ParameterType::Map(inner()?)),
        Some("BYTES") | None => {
            Err(node.refuse("the type of a parameter is missing, or not one that a condition can have"))
        }
        Some(name) => ParameterType::parse(&name.to_ascii_lowercase()).map_err(|error| node.refuse(error.to_string())),
    }
}

// Reads a model from either of its forms.

impl Model {
    /// Reads a model: JSON if it begins with a brace, otherwise text.
    pub fn read(text: &str) -> Result<Self, SchemaError> {
        if text.len() > limits::SCHEMA_BYTES {
            let message =
                format!("the model is {} bytes long, at most {} are allowed", text.len(), limits::SCHEMA_BYTES);
            return Err(SchemaError::parse(text, 0, message));
        }
        if is_json(text) { read(text) } else { read_dsl::read(text) }
    }
}
