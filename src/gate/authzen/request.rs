//! Parses the bodies of AuthZEN requests: JSON objects whose fields are read on demand. Unknown fields are ignored, as
//! the protocol requires. Also converts their terms to queries: actions to permissions, properties to the context of
//! caveats.

use std::collections::BTreeMap;

use quorate_core::caveat::CaveatContext;
use quorate_core::engine::CheckItem;
use quorate_core::model::{IdEscaping, Language, NameError, ObjectRef, RelationName, SubjectRef, TypeName};
use serde_json::{Map, Value};

use super::reply::Refusal;
use crate::decide::{Cause, DecisionError};
use crate::id_encoding::IdEncoding;

#[derive(Debug, Clone)]
pub(super) struct Fields {
    fields: Map<String, Value>,
}

#[derive(Debug, Clone)]
pub(super) struct Entity {
    pub(super) kind: String,
    /// Empty if the entity is searched for.
    pub(super) id: String,
    pub(super) properties: Map<String, Value>,
}

#[derive(Debug, Clone)]
pub(super) struct Action {
    pub(super) name: String,
    pub(super) properties: Map<String, Value>,
}

/// The requested part of the results.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Paging {
    pub(super) limit: Option<usize>,
    pub(super) token: Option<String>,
}

impl Fields {
    /// Parses a JSON object.
    pub(super) fn read(text: &[u8]) -> Result<Self, Refusal> {
        if text.trim_ascii().is_empty() {
            return Err(Refusal::malformed("the body is empty; send a JSON object"));
        }
        match serde_json::from_slice(text) {
            Ok(Value::Object(fields)) => Ok(Self { fields }),
            Ok(_) => Err(Refusal::malformed("the body must be a JSON object")),
            Err(error) => Err(Refusal::malformed(format!("the body is not JSON: {error}"))),
        }
    }

    /// The value of an optional field; `null` counts as missing.
    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        self.fields.get(name).filter(|value| !value.is_null())
    }

    /// Adds the fields of `weaker` that are missing here. A field is never merged, only taken as a whole.
    pub(super) fn or(mut self, weaker: &Self) -> Self {
        for name in ["subject", "action", "resource", "context"] {
            if let (None, Some(value)) = (self.get(name), weaker.get(name)) {
                self.fields.insert(name.to_owned(), value.clone());
            }
        }
        self
    }

    pub(super) fn list(&self, name: &str) -> Result<Vec<Result<Self, Refusal>>, Refusal> {
        let item = |(at, item): (usize, &Value)| match item {
            Value::Object(fields) => Ok(Self { fields: fields.clone() }),
            _ => Err(Refusal::malformed(format!("{name}[{at}] must be an object"))),
        };
        match self.get(name) {
            None => Ok(Vec::new()),
            Some(Value::Array(items)) => Ok(items.iter().enumerate().map(item).collect()),
            Some(_) => Err(Refusal::malformed(format!("{name} must be a list"))),
        }
    }

    /// An optional object; empty if it is missing.
    pub(super) fn object(&self, name: &str) -> Result<Self, Refusal> {
        match self.get(name) {
            None => Ok(Self { fields: Map::new() }),
            Some(Value::Object(fields)) => Ok(Self { fields: fields.clone() }),
            Some(_) => Err(Refusal::malformed(format!("{name} must be an object"))),
        }
    }

    /// The properties of a subject, a resource or an action, which is at `path`.
    fn properties(&self, path: &str) -> Result<Map<String, Value>, Refusal> {
        let wrong = |_| Refusal::malformed(format!("{path}.properties must be an object"));
        self.object("properties").map(|properties| properties.fields).map_err(wrong)
    }

    pub(super) fn text(&self, path: &str, name: &str) -> Result<Option<String>, Refusal> {
        match self.get(name) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.clone())),
            Some(_) => Err(Refusal::malformed(format!("{path}.{name} must be a string"))),
        }
    }

    /// The subject or the resource of a request.
    pub(super) fn entity(&self, name: &str) -> Result<Entity, Refusal> {
        let entity = self.kind(name)?;
        let id = self.object(name)?.text(name, "id")?;
        Ok(Entity { id: id.ok_or_else(|| missing(&format!("{name}.id")))?, ..entity })
    }

    /// The type of an entity that is searched for. Its id is ignored.
    pub(super) fn kind(&self, name: &str) -> Result<Entity, Refusal> {
        let entity = self.needed(name)?;
        let kind = entity.text(name, "type")?.ok_or_else(|| missing(&format!("{name}.type")))?;
        Ok(Entity { kind, id: String::new(), properties: entity.properties(name)? })
    }

    pub(super) fn action(&self) -> Result<Action, Refusal> {
        let action = self.needed("action")?;
        let name = action.text("action", "name")?.ok_or_else(|| missing("action.name"))?;
        Ok(Action { name, properties: action.properties("action")? })
    }

    pub(super) fn context(&self) -> Result<Map<String, Value>, Refusal> {
        Ok(self.object("context")?.fields)
    }

    pub(super) fn paging(&self) -> Result<Paging, Refusal> {
        let page = self.object("page")?;
        let limit = match page.get("limit") {
            None => None,
            Some(limit) => {
                let limit = limit.as_u64().and_then(|limit| usize::try_from(limit).ok());
                Some(
                    limit
                        .ok_or_else(|| Refusal::malformed("page.limit must be a whole number that is not negative"))?,
                )
            }
        };
        // An empty token marks both the end of the results and the beginning.
        let token = page.text("page", "token")?.filter(|token| !token.is_empty());
        Ok(Paging { limit: limit.filter(|limit| *limit > 0), token })
    }

    fn needed(&self, name: &str) -> Result<Self, Refusal> {
        if self.get(name).is_none() { Err(missing(name)) } else { self.object(name) }
    }
}

fn missing(name: &str) -> Refusal {
    Refusal::malformed(format!("{name} is missing"))
}

// Maps the actions of AuthZEN to permissions.

/// The names of actions. An action that is not listed asks for the permission of its own name: in lower case, and with
/// `_` in place of characters that names of permissions cannot have, so that `GET` is `get` and `can-read` is
/// `can_read`. OpenFGA's relations can have these names. Also says how the ids of requests are escaped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Actions {
    named: BTreeMap<String, RelationName>,
    id_escaping: IdEscaping,
}

impl Actions {
    /// The given names, each with its permission.
    pub fn new(named: BTreeMap<String, RelationName>) -> Self {
        Self { named, id_escaping: IdEscaping::Minimal }
    }

    /// The same, with this variant for ids.
    pub fn with_id_escaping(self, id_escaping: IdEscaping) -> Self {
        Self { id_escaping, ..self }
    }

    /// How ids are converted for a store of this language.
    pub(crate) fn ids(&self, language: Language) -> IdEncoding {
        IdEncoding { language, escaping: self.id_escaping }
    }

    /// The permission for an action in a store of this language; `None` if no name is possible.
    pub fn permission(&self, language: Language, action: &str) -> Option<RelationName> {
        if let Some(permission) = self.named.get(action) {
            return Some(permission.clone());
        }
        if language == Language::Openfga {
            return RelationName::of(language, action).ok();
        }
        let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
        RelationName::new(action).or_else(|_| RelationName::new(&action.chars().map(plain).collect::<String>())).ok()
    }
}

// Converts the terms of the protocol to a query, and to the values for conditions.

/// Why the fields of an evaluation do not make a check.
#[derive(Debug)]
pub(super) enum EvaluationError {
    /// A field is missing or has the wrong form.
    Invalid(Refusal),
    /// The fields are valid, but name something that the store cannot have.
    Unanswerable(DecisionError),
}

/// The check in `fields`, for a store of this language.
pub(super) fn query(language: Language, actions: &Actions, fields: &Fields) -> Result<CheckItem, EvaluationError> {
    let subject = fields.entity("subject").map_err(EvaluationError::Invalid)?;
    let action = fields.action().map_err(EvaluationError::Invalid)?;
    let resource = fields.entity("resource").map_err(EvaluationError::Invalid)?;
    let context = fields.context().map_err(EvaluationError::Invalid)?;
    let item = || {
        Ok::<_, DecisionError>(CheckItem {
            resource: object(actions.ids(language), &resource)?,
            permission: permission(language, actions, &action)?,
            subject: SubjectRef::direct(object(actions.ids(language), &subject)?),
            context: check_context(language, [&subject.properties, &resource.properties, &action.properties], context)?,
        })
    };
    item().map_err(EvaluationError::Unanswerable)
}

pub(super) fn object(ids: IdEncoding, entity: &Entity) -> Result<ObjectRef, DecisionError> {
    let malformed = |error: NameError| DecisionError::new(Cause::Malformed, error.to_string());
    let object_id = ids.to_id(&entity.id).map_err(malformed)?;
    Ok(ObjectRef { object_type: object_type(ids.language, &entity.kind)?, object_id })
}

pub(super) fn object_type(language: Language, kind: &str) -> Result<TypeName, DecisionError> {
    TypeName::of(language, kind).map_err(|error| DecisionError::new(Cause::Unknown, error.to_string()))
}

pub(super) fn permission(
    language: Language,
    actions: &Actions,
    action: &Action,
) -> Result<RelationName, DecisionError> {
    actions.permission(language, &action.name).ok_or_else(|| {
        let name: String = action.name.chars().take(80).collect();
        DecisionError::new(Cause::Unknown, format!("{name:?} cannot be the name of a permission"))
    })
}

/// The values for conditions: the properties of subject, resource and action, and the context, as maps with these four
/// names that always exist. The values of the context are also available by their own names, unless a name is one of
/// these four.
///
/// For OpenFGA, a property of the subject is also available as `subject_department`, for example, unless the context
/// has that name.
pub(super) fn check_context(
    language: Language,
    [subject, resource, action]: [&Map<String, Value>; 3],
    context: Map<String, Value>,
) -> Result<CaveatContext, DecisionError> {
    let mut values = context.clone();
    if language == Language::Openfga {
        for (of, properties) in [("subject", subject), ("resource", resource), ("action", action)] {
            for (name, value) in properties {
                values.entry(format!("{of}_{name}")).or_insert_with(|| value.clone());
            }
        }
    }
    for (name, value) in [("subject", subject), ("resource", resource), ("action", action), ("context", &context)] {
        values.insert(name.to_owned(), Value::Object(value.clone()));
    }
    CaveatContext::from_map(values).map_err(|error| DecisionError::new(Cause::Malformed, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_action_asks_for_the_permission_of_its_name_unless_it_is_listed() {
        let view = RelationName::new("view").expect("valid");
        let actions = Actions::new(BTreeMap::from([("GET".to_owned(), view)]));
        for (action, permission) in [
            ("GET", Some("view")),
            ("get", Some("get")),
            ("POST", Some("post")),
            ("can_read", Some("can_read")),
            ("extend-loan", Some("extend_loan")),
            ("urn:read", Some("urn_read")),
            ("do", None),
            ("", None),
            ("read!", None),
        ] {
            let found = actions.permission(Language::Spicedb, action);
            assert_eq!(found.as_ref().map(RelationName::as_str), permission, "{action}");
        }
        for (action, permission) in
            [("GET", Some("view")), ("canRead", Some("canRead")), ("do", Some("do")), ("", None)]
        {
            let found = actions.permission(Language::Openfga, action);
            assert_eq!(found.as_ref().map(RelationName::as_str), permission, "{action}");
        }
    }
}
