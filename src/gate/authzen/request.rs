//! Parses the bodies of AuthZEN requests: JSON objects whose fields are read on demand, without a copy. Unknown fields are
//! ignored, as the protocol requires. Also maps actions to permissions.

use std::collections::BTreeMap;

use quorate_core::model::{IdEscaping, Language, RelationName};
use serde_json::{Map, Value};

use super::reply::Refusal;
use crate::id_encoding::IdEncoding;

/// An object in a request. The default is an empty one.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Fields<'a>(Option<&'a Map<String, Value>>);

#[derive(Debug, Clone, Copy)]
pub(super) struct Entity<'a> {
    pub(super) kind: &'a str,
    /// Empty if the entity is searched for.
    pub(super) id: &'a str,
    pub(super) properties: Fields<'a>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Action<'a> {
    pub(super) name: &'a str,
    pub(super) properties: Fields<'a>,
}

/// The requested part of the results.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Paging {
    pub(super) limit: Option<usize>,
    pub(super) token: Option<String>,
}

/// Parses a body, which must be a JSON object.
pub(super) fn parse(text: &[u8]) -> Result<Map<String, Value>, Refusal> {
    if text.trim_ascii().is_empty() {
        return Err(Refusal::malformed("the body is empty; send a JSON object"));
    }
    match serde_json::from_slice(text) {
        Ok(Value::Object(fields)) => Ok(fields),
        Ok(_) => Err(Refusal::malformed("the body must be a JSON object")),
        Err(error) => Err(Refusal::malformed(format!("the body is not JSON: {error}"))),
    }
}

impl<'a> Fields<'a> {
    pub(super) fn of(object: &'a Map<String, Value>) -> Self {
        Self(Some(object))
    }

    pub(super) fn members(self) -> impl Iterator<Item = (&'a String, &'a Value)> {
        self.0.into_iter().flatten()
    }

    pub(super) fn to_map(self) -> Map<String, Value> {
        self.0.cloned().unwrap_or_default()
    }

    /// The value of an optional field; `null` counts as missing.
    pub(super) fn get(self, name: &str) -> Option<&'a Value> {
        self.0?.get(name).filter(|value| !value.is_null())
    }

    /// An optional list; empty if it is missing.
    pub(super) fn list(self, name: &str) -> Result<&'a [Value], Refusal> {
        match self.get(name) {
            None => Ok(&[]),
            Some(Value::Array(items)) => Ok(items),
            Some(_) => Err(Refusal::malformed(format!("{name} must be a list"))),
        }
    }

    /// An optional object; empty if it is missing.
    pub(super) fn object(self, name: &str) -> Result<Self, Refusal> {
        match self.get(name) {
            None => Ok(Self::default()),
            Some(Value::Object(fields)) => Ok(Self::of(fields)),
            Some(_) => Err(Refusal::malformed(format!("{name} must be an object"))),
        }
    }

    /// The properties of a subject, a resource or an action, which is at `path`.
    fn properties(self, path: &str) -> Result<Self, Refusal> {
        self.object("properties").map_err(|_| Refusal::malformed(format!("{path}.properties must be an object")))
    }

    pub(super) fn text(self, path: &str, name: &str) -> Result<Option<&'a str>, Refusal> {
        match self.get(name) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.as_str())),
            Some(_) => Err(Refusal::malformed(format!("{path}.{name} must be a string"))),
        }
    }

    /// The subject or the resource of a request.
    pub(super) fn entity(self, name: &str) -> Result<Entity<'a>, Refusal> {
        let entity = self.kind(name)?;
        let id = self.object(name)?.text(name, "id")?;
        Ok(Entity { id: id.ok_or_else(|| missing(&format!("{name}.id")))?, ..entity })
    }

    /// The type of an entity that is searched for. Its id is ignored.
    pub(super) fn kind(self, name: &str) -> Result<Entity<'a>, Refusal> {
        let entity = self.needed(name)?;
        let kind = entity.text(name, "type")?.ok_or_else(|| missing(&format!("{name}.type")))?;
        Ok(Entity { kind, id: "", properties: entity.properties(name)? })
    }

    pub(super) fn action(self) -> Result<Action<'a>, Refusal> {
        let action = self.needed("action")?;
        let name = action.text("action", "name")?.ok_or_else(|| missing("action.name"))?;
        Ok(Action { name, properties: action.properties("action")? })
    }

    pub(super) fn context(self) -> Result<Self, Refusal> {
        self.object("context")
    }

    pub(super) fn paging(self) -> Result<Paging, Refusal> {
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
        let token = page.text("page", "token")?.filter(|token| !token.is_empty()).map(str::to_owned);
        Ok(Paging { limit: limit.filter(|limit| *limit > 0), token })
    }

    fn needed(self, name: &str) -> Result<Self, Refusal> {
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
        Self { named, id_escaping: IdEscaping::default() }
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
