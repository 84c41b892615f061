//! Defines the SCIM attributes of users and groups that the connector stores, and parses their values. All others are
//! dropped, passwords among them.

use serde_json::{Map, Value};

use super::message::{ScimError, elements, field, shown};

/// The extension with departments and managers. Its attributes are those of a complex attribute of this name.
pub(super) const ENTERPRISE: &str = "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum ResourceKind {
    User,
    Group,
}

impl ResourceKind {
    pub(super) const ALL: [Self; 2] = [Self::User, Self::Group];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::User => "User",
            Self::Group => "Group",
        }
    }

    /// The last part of the address of all of them.
    pub(super) fn endpoint(self) -> &'static str {
        match self {
            Self::User => "Users",
            Self::Group => "Groups",
        }
    }

    pub(super) fn urn(self) -> &'static str {
        match self {
            Self::User => "urn:ietf:params:scim:schemas:core:2.0:User",
            Self::Group => "urn:ietf:params:scim:schemas:core:2.0:Group",
        }
    }

    pub(super) fn attributes(self) -> &'static [Attribute] {
        match self {
            Self::User => USER,
            Self::Group => GROUP,
        }
    }

    /// The attribute that each must have, and that no two may share.
    pub(super) fn name_attribute(self) -> &'static str {
        match self {
            Self::User => "userName",
            Self::Group => "displayName",
        }
    }
}

/// An attribute, or a part of a complex one.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Attribute {
    pub(super) name: &'static str,
    pub(super) value: ValueType,
    pub(super) is_list: bool,
}

/// The type of an attribute's values.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ValueType {
    /// A text whose case does not count.
    Text,
    /// A text whose case counts.
    Id,
    /// The address of a user or a group.
    Reference,
    /// The name of a role, whose case does not count. Entra may wrap it in JSON: see [`unwrapped_role`].
    Role,
    Time,
    Boolean,
    Complex(&'static [Attribute]),
}

const fn one(name: &'static str, value: ValueType) -> Attribute {
    Attribute { name, value, is_list: false }
}

const fn text(name: &'static str) -> Attribute {
    one(name, ValueType::Text)
}

const fn list(name: &'static str, parts: &'static [Attribute]) -> Attribute {
    Attribute { name, value: ValueType::Complex(parts), is_list: true }
}

const META: &[Attribute] =
    &[text("resourceType"), one("created", ValueType::Time), one("lastModified", ValueType::Time), text("version")];
const NAME: &[Attribute] = &[text("formatted"), text("familyName"), text("givenName"), text("middleName")];
const EMAIL: &[Attribute] = &[text("value"), text("display"), text("type"), one("primary", ValueType::Boolean)];
const ROLE: &[Attribute] =
    &[one("value", ValueType::Role), text("display"), text("type"), one("primary", ValueType::Boolean)];
const MANAGER: &[Attribute] = &[one("value", ValueType::Id)];
const MEMBER: &[Attribute] = &[one("value", ValueType::Id), one("$ref", ValueType::Reference), text("type")];
pub(super) const EMPLOYEE: &[Attribute] = &[
    text("employeeNumber"),
    text("costCenter"),
    text("organization"),
    text("division"),
    text("department"),
    one("manager", ValueType::Complex(MANAGER)),
];
const USER: &[Attribute] = &[
    one("id", ValueType::Id),
    one("externalId", ValueType::Id),
    one("meta", ValueType::Complex(META)),
    text("userName"),
    one("name", ValueType::Complex(NAME)),
    text("displayName"),
    text("title"),
    text("userType"),
    one("active", ValueType::Boolean),
    list("emails", EMAIL),
    list("roles", ROLE),
    one(ENTERPRISE, ValueType::Complex(EMPLOYEE)),
];
const GROUP: &[Attribute] = &[
    one("id", ValueType::Id),
    one("externalId", ValueType::Id),
    one("meta", ValueType::Complex(META)),
    text("displayName"),
    list("members", MEMBER),
];

/// The attribute of this name in any case.
pub(super) fn named(attributes: &'static [Attribute], name: &str) -> Option<&'static Attribute> {
    attributes.iter().find(|attribute| attribute.name.eq_ignore_ascii_case(name))
}

/// The name in a role that is a JSON object in a text, as Entra sends it in a PATCH without its flag `aadOptscim062020`.
/// `None` for a plain role. A role without a name keeps the whole text.
pub(super) fn unwrapped_role(text: &str) -> Option<String> {
    let role = serde_json::from_str(text).ok().filter(Value::is_object)?;
    Some(field(&role, "value").and_then(Value::as_str).filter(|name| !name.is_empty()).unwrap_or(text).to_owned())
}

/// The id in the address of a user or a group. The rest of the address depends on the connector that wrote it.
pub(super) fn referenced_id(address: &str) -> &str {
    address.trim_end_matches('/').rsplit('/').next().unwrap_or(address)
}

/// Whether an element of a list is to be removed in the way of SCIM 1.1, which some clients have kept.
pub(super) fn is_marked_deleted(element: &Value) -> bool {
    field(element, "operation").and_then(Value::as_str).is_some_and(|word| word.eq_ignore_ascii_case("delete"))
}

impl Attribute {
    /// A form of a value in which all its spellings are equal.
    pub(super) fn canonical(&self, text: &str) -> String {
        match self.value {
            ValueType::Text => text.to_lowercase(),
            ValueType::Role => unwrapped_role(text).as_deref().unwrap_or(text).to_lowercase(),
            ValueType::Reference => referenced_id(text).to_owned(),
            ValueType::Id | ValueType::Time | ValueType::Boolean | ValueType::Complex(_) => text.to_owned(),
        }
    }

    /// Its parts; none unless it is complex.
    pub(super) fn parts(&self) -> &'static [Self] {
        if let ValueType::Complex(parts) = self.value { parts } else { &[] }
    }

    /// Whether it names one other user. Only the id is stored, so its parts never change one by one.
    pub(super) fn is_manager(&self) -> bool {
        self.parts() == MANAGER
    }

    /// Whether only this server sets it. Providers send such attributes back as they got them.
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self.name, "id" | "meta")
    }

    /// Reads a value as it is stored; `None` if it assigns nothing.
    pub(super) fn read(&self, value: &Value) -> Result<Option<Value>, ScimError> {
        if !self.is_list {
            return self.read_one(value);
        }
        let elements = self.read_all(value)?;
        Ok((!elements.is_empty()).then_some(Value::Array(elements)))
    }

    /// Reads the elements of a list, without those that are marked as deleted. A single one may stand for the list.
    pub(super) fn read_all(&self, value: &Value) -> Result<Vec<Value>, ScimError> {
        let kept = elements(value).iter().filter(|element| !is_marked_deleted(element));
        kept.filter_map(|element| self.read_one(element).transpose()).collect()
    }

    /// Reads a single value, or one element of a list.
    pub(super) fn read_one(&self, value: &Value) -> Result<Option<Value>, ScimError> {
        let is = |text: &str, word: &str| text.eq_ignore_ascii_case(word);
        Ok(match (&self.value, value) {
            (_, Value::Null) => None,
            // Entra sends some single values in a list.
            (_, Value::Array(only)) if only.len() == 1 && !only[0].is_array() => self.read_one(&only[0])?,
            (ValueType::Boolean, Value::Bool(_)) => Some(value.clone()),
            // And booleans as texts.
            (ValueType::Boolean, Value::String(text)) if is(text, "true") || is(text, "false") => {
                Some(is(text, "true").into())
            }
            (
                ValueType::Text | ValueType::Id | ValueType::Reference | ValueType::Role | ValueType::Time,
                Value::String(text),
            ) => (!text.is_empty()).then(|| value.clone()),
            (ValueType::Text | ValueType::Id | ValueType::Role, Value::Number(number)) => {
                Some(number.to_string().into())
            }
            (ValueType::Complex(parts), Value::Object(_)) => {
                let object = Some(read_object(parts, value)?).filter(|object| !object.is_empty()).map(Value::Object);
                match field(value, "$ref").and_then(Value::as_str) {
                    Some(address) if self.is_manager() && object.is_none() => {
                        self.read_one(&referenced_id(address).into())?
                    }
                    Some(_) | None => object,
                }
            }
            // And a manager as nothing but its id.
            (ValueType::Complex(parts), Value::String(_)) if named(parts, "value").is_some() => {
                self.read_one(&serde_json::json!({ "value": value }))?
            }
            (expected, _) => return Err(self.wrong_type(expected, value)),
        })
    }

    fn wrong_type(&self, expected: &ValueType, value: &Value) -> ScimError {
        let expected = match expected {
            ValueType::Text | ValueType::Id | ValueType::Reference | ValueType::Role | ValueType::Time => "a string",
            ValueType::Boolean => "true or false",
            ValueType::Complex(_) => "an object",
        };
        ScimError::invalid(
            "invalidValue",
            format!("{} must be {expected}, not {}", self.name, shown(&value.to_string())),
        )
    }
}

/// Reads those of `attributes` that a provider can set from a JSON object.
pub(super) fn read_object(attributes: &[Attribute], object: &Value) -> Result<Map<String, Value>, ScimError> {
    let mut read = Map::new();
    for attribute in attributes.iter().filter(|attribute| !attribute.is_read_only()) {
        if let Some(value) = field(object, attribute.name).map(|value| attribute.read(value)).transpose()?.flatten() {
            read.insert(attribute.name.to_owned(), value);
        }
    }
    Ok(read)
}
