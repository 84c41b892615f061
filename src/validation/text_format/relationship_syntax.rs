//! Parses and formats objects, subjects and relationships (*references*) as text: `document:readme`,
//! `group:eng#member`, `document:readme#viewer@user:emil`. A relationship may be followed by a caveat and an
//! expiration: `[weekday:{"zone":"UTC"}][expiration:2030-01-01T00:00:00Z]`.

use std::fmt;

use prost_types::Timestamp;
use quorate_convert::{from_json_text, to_json_text};
use quorate_core::model::{
    CaveatName, CaveatUse, Language, NameError, ObjectRef, Qualifiers, RelationName, SubjectRef, TimestampMs, Tuple,
    TupleKey, TypeName,
};
use quorate_core::text_encoding::{ellipsize, escape_name, look_alike, unescape_name};
use quorate_wire::authzed::v1 as wire;
use serde_json::{Value, json};

use super::plain_values;

/// Why a text is not a reference. The message repeats the text and shows the form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    /// A part is missing or in the wrong place.
    #[error("{text:?} is not {what}; write it as {form}{}", look_alike_in(.text))]
    Form {
        /// The text, shortened.
        text: String,
        what: &'static str,
        /// The form of what was expected.
        form: &'static str,
    },
    /// A part is not a valid name.
    #[error("in {text:?}: {problem}{}", look_alike_in(.text))]
    Name {
        /// The text, shortened.
        text: String,
        /// Which part is invalid, and the rule.
        problem: NameError,
    },
    /// A value in quotes is not one of its type.
    #[error("in {text:?}: {problem}")]
    Value {
        /// The text, shortened.
        text: String,
        problem: String,
    },
    /// `document:*#viewer@…`.
    #[error("{text:?} has a wildcard as its resource; only a subject can be a wildcard")]
    WildcardResource {
        /// The text, shortened.
        text: String,
    },
    #[error(
        "in {text:?}: {problem}; write [caveat:{{\"name\":value}}] and [expiration:2030-01-01T00:00:00Z], in this order{}",
        look_alike_in(.text)
    )]
    Qualifier {
        /// The text, shortened.
        text: String,
        problem: &'static str,
    },
}

const OBJECT_FORM: &str = "type:id, for example document:readme";
const SUBJECT_FORM: &str = "type:id, type:* or type:id#relation, for example user:emil or group:eng#member";
const OBJECT_RELATION_FORM: &str = "type:id#relation, for example document:readme#viewer";
const RELATIONSHIP_FORM: &str = "resource#relation@subject, for example document:readme#viewer@user:emil";

/// Which naming rules apply to a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NamingRules {
    /// Those of any store: only the nodes know a store's schema language.
    Any,
    Spicedb,
}

/// Applies `make` with the naming rules of each language. If none accepts the name, the error is that of OpenFGA's
/// rules, which hold in every store.
pub fn in_any_language<T>(make: impl Fn(Language) -> Result<T, NameError>) -> Result<T, NameError> {
    make(Language::Spicedb).or_else(|_| make(Language::Openfga))
}

/// Parses `type:id`.
pub fn parse_object(text: &str) -> Result<ObjectRef, ReferenceError> {
    NamingRules::Any.object(text)
}

/// Parses `type:id`, `type:*` or `type:id#relation`.
pub fn parse_subject(text: &str) -> Result<SubjectRef, ReferenceError> {
    NamingRules::Any.subject(text)
}

/// Parses the name of a relation or permission.
pub fn parse_relation(text: &str) -> Result<RelationName, ReferenceError> {
    NamingRules::Any.relation(text, text)
}

pub fn parse_type(text: &str) -> Result<TypeName, ReferenceError> {
    NamingRules::Any.read(text, |language| TypeName::of(language, text))
}

/// Parses `type` or `type#relation`.
pub fn parse_subject_kind(text: &str) -> Result<(TypeName, Option<RelationName>), ReferenceError> {
    let (subject_type, relation) = match text.split_once('#') {
        None => (text, None),
        Some((subject_type, relation)) => (subject_type, Some(relation)),
    };
    let relation = relation.map(|relation| NamingRules::Any.relation(text, relation)).transpose()?;
    Ok((NamingRules::Any.read(text, |language| TypeName::of(language, subject_type))?, relation))
}

/// Parses `resource#relation@subject`, without a caveat or an expiration.
pub fn parse_relationship(text: &str) -> Result<TupleKey, ReferenceError> {
    NamingRules::Any.relationship(text)
}

/// Parses `resource#relation@subject[caveat:{context}][expiration:time]`; the parts in brackets are optional.
pub fn parse_tuple(text: &str) -> Result<Tuple, ReferenceError> {
    NamingRules::Any.tuple(text)
}

impl NamingRules {
    /// Parses a part of `text` with `make`.
    fn read<T>(self, text: &str, make: impl Fn(Language) -> Result<T, NameError>) -> Result<T, ReferenceError> {
        let made = match self {
            Self::Any => in_any_language(make),
            Self::Spicedb => make(Language::Spicedb),
        };
        made.map_err(|problem| ReferenceError::Name { text: shorten(text), problem })
    }

    fn relation(self, text: &str, name: &str) -> Result<RelationName, ReferenceError> {
        self.read(text, |language| RelationName::of(language, &unescape_name(name)))
    }

    fn object(self, text: &str) -> Result<ObjectRef, ReferenceError> {
        let name = unescape_name(text);
        let (object_type, id) = name.split_once(':').ok_or_else(|| form(text, "an object", OBJECT_FORM))?;
        let object = self.read(text, |language| ObjectRef::of(language, object_type, id))?;
        if object.object_id.is_wildcard() {
            return Err(ReferenceError::WildcardResource { text: shorten(text) });
        }
        Ok(object)
    }

    /// Parses `type:id`, `type:*`, `type:id#relation`, or the plain value of an attribute.
    pub fn subject(self, text: &str) -> Result<SubjectRef, ReferenceError> {
        let (of, value) = text.split_once(':').unwrap_or_default();
        let id = match plain_values::quoted_id(of, value) {
            Some(id) => id.map_err(|problem| ReferenceError::Value { text: shorten(text), problem })?,
            None => match self.named_subject(text) {
                Ok(subject) => return Ok(subject),
                Err(error) => plain_values::bare_id(of, value).ok_or(error)?,
            },
        };
        self.read(text, |language| SubjectRef::of(language, of, &id, ""))
    }

    fn named_subject(self, text: &str) -> Result<SubjectRef, ReferenceError> {
        let name = unescape_name(text);
        let (object, relation) = match name.split_once('#') {
            None => (&*name, ""),
            Some((_, "")) => return Err(form(text, "a subject", SUBJECT_FORM)),
            Some(parts) => parts,
        };
        let (object_type, id) = object.split_once(':').ok_or_else(|| form(text, "a subject", SUBJECT_FORM))?;
        self.read(text, |language| SubjectRef::of(language, object_type, id, relation))
    }

    /// Parses `type:id#relation`.
    pub fn object_relation(self, text: &str) -> Result<(ObjectRef, RelationName), ReferenceError> {
        let (object, relation) =
            text.split_once('#').ok_or_else(|| form(text, "a relation of an object", OBJECT_RELATION_FORM))?;
        Ok((self.object(object)?, self.relation(text, relation)?))
    }

    fn relationship(self, text: &str) -> Result<TupleKey, ReferenceError> {
        let bad_form = || form(text, "a relationship", RELATIONSHIP_FORM);
        // An id may contain an @, as in an address, but never a #.
        let (resource, rest) = text.split_once('#').ok_or_else(bad_form)?;
        let (relation, subject) = rest.split_once('@').ok_or_else(bad_form)?;
        let resource = self.object(resource)?;
        let relation = self.relation(text, relation)?;
        Ok(TupleKey { resource, relation, subject: self.subject(subject)? })
    }

    /// Parses `resource#relation@subject[caveat:{context}][expiration:time]`.
    pub fn tuple(self, text: &str) -> Result<Tuple, ReferenceError> {
        // The caveat and the expiration begin at the first bracket behind the resource, whose id may have some.
        let behind = text.find('#').unwrap_or(0);
        // So may a value in quotes.
        let subject = text[behind..].find('@').map(|at| behind + at + 1);
        let behind = subject.and_then(|at| Some(at + plain_values::quoted_length(&text[at..])?)).unwrap_or(behind);
        let (key, limits) = text.split_at(text[behind..].find('[').map_or(text.len(), |at| behind + at));
        let qualifier = |problem| ReferenceError::Qualifier { text: shorten(text), problem };
        Ok(Tuple { key: self.relationship(key)?, qualifiers: parse_qualifiers(limits).map_err(qualifier)? })
    }
}

/// Converts `document:readme viewer user:emil`, the form that `zed` prints and accepts, to the form used here; `None`
/// for any other text.
pub fn joined(text: &str) -> Option<String> {
    let is_object = |text: &str| text.split_once(':').is_some_and(|(name, id)| !name.is_empty() && !id.is_empty());
    let (resource, rest) = text.split_once(char::is_whitespace)?;
    let (relation, subject) = rest.trim_start().split_once(char::is_whitespace)?;
    let subject = subject.trim_start();
    let is_tuple =
        is_object(resource) && is_object(subject) && !resource.contains('#') && !relation.contains([':', '#', '@']);
    is_tuple.then(|| format!("{resource}#{relation}@{subject}"))
}

/// Converts an object to the wire format.
pub fn object_to_wire(object: &ObjectRef) -> wire::ObjectReference {
    wire::ObjectReference {
        object_type: object.object_type.as_str().to_owned(),
        object_id: object.object_id.as_str().to_owned(),
    }
}

/// Converts a subject to the wire format.
pub fn subject_to_wire(subject: &SubjectRef) -> wire::SubjectReference {
    wire::SubjectReference {
        object: Some(object_to_wire(&subject.object)),
        optional_relation: subject.relation.as_ref().map(|r| r.as_str().to_owned()).unwrap_or_default(),
    }
}

/// Converts a relationship to the wire format.
pub fn relationship_to_wire(tuple: &Tuple) -> wire::Relationship {
    let Tuple { key, qualifiers } = tuple;
    let caveat = |caveat: &CaveatUse| wire::ContextualizedCaveat {
        caveat_name: caveat.name.clone(),
        context: from_json_text(&caveat.context_json),
    };
    let time = |TimestampMs(millis): TimestampMs| Timestamp {
        seconds: i64::try_from(millis / 1000).unwrap_or(i64::MAX),
        nanos: i32::try_from(millis % 1000 * 1_000_000).expect("below a thousand million"),
    };
    wire::Relationship {
        resource: Some(object_to_wire(&key.resource)),
        relation: key.relation.as_str().to_owned(),
        subject: Some(subject_to_wire(&key.subject)),
        optional_caveat: qualifiers.caveat.as_ref().map(caveat),
        optional_expires_at: qualifiers.expires_at.map(time),
    }
}

/// Formats an object from a server; empty if it is missing.
pub fn wire_object_to_text(object: Option<wire::ObjectReference>) -> String {
    object.map(|it| format!("{}:{}", it.object_type, it.object_id)).unwrap_or_default()
}

/// Formats a subject from a server.
pub fn wire_subject_to_text(subject: wire::SubjectReference) -> String {
    let object = wire_object_to_text(subject.object);
    match subject.optional_relation.as_str() {
        "" | "..." => object,
        relation => format!("{object}#{relation}"),
    }
}

/// A relationship from a server, as texts. Missing parts are empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RelationshipText {
    /// `document:readme`.
    pub resource: String,
    /// `viewer`.
    pub relation: String,
    /// `user:emil`.
    pub subject: String,
    /// The caveat's name, and its context as JSON text, or an empty text.
    pub caveat: Option<(String, String)>,
    /// The time in the format of RFC 3339.
    pub expires_at: Option<String>,
}

impl RelationshipText {
    /// Formats the parts of a relationship.
    pub fn from_wire(relationship: wire::Relationship) -> Self {
        let caveat = relationship.optional_caveat.map(|caveat| {
            let context = caveat.context.filter(|context| !context.fields.is_empty());
            // A context that JSON cannot represent cannot be shown.
            (caveat.caveat_name, to_json_text(context.as_ref()).unwrap_or_default())
        });
        Self {
            resource: wire_object_to_text(relationship.resource),
            relation: relationship.relation,
            subject: wire_subject_to_text(relationship.subject.unwrap_or_default()),
            caveat,
            expires_at: relationship.optional_expires_at.map(|time| time.to_string()),
        }
    }

    /// Converts the relationship to JSON, without a missing caveat or expiration.
    pub fn into_json(self) -> Value {
        let mut json = json!({ "resource": self.resource, "relation": self.relation, "subject": self.subject });
        if let Some((name, context)) = self.caveat {
            let context: Value = serde_json::from_str(&context).unwrap_or(json!({}));
            json["caveat"] = json!({ "name": name, "context": context });
        }
        if let Some(time) = self.expires_at {
            json["expires_at"] = json!(time);
        }
        json
    }

    /// The caveat and the expiration in the format of [`parse_tuple`]; empty if there is neither.
    pub fn limits(&self) -> String {
        let caveat = match &self.caveat {
            None => String::new(),
            Some((name, context)) if context.is_empty() => format!("[{name}]"),
            Some((name, context)) => format!("[{name}:{context}]"),
        };
        let expiration = self.expires_at.as_ref().map(|time| format!("{EXPIRATION}{time}]"));
        caveat + &expiration.unwrap_or_default()
    }
}

impl fmt::Display for RelationshipText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [resource, relation, subject] = [&self.resource, &self.relation, &self.subject].map(|it| escape_name(it));
        write!(f, "{resource}#{relation}@{}{}", plain_values::shown(&subject), self.limits())
    }
}

fn form(text: &str, what: &'static str, form: &'static str) -> ReferenceError {
    ReferenceError::Form { text: shorten(text), what, form }
}

/// Names a character that only looks like the right one, as word processors and web pages leave it; empty without one.
pub fn look_alike_in(text: &str) -> String {
    text.chars().find_map(look_alike).map_or_else(String::new, |odd| format!("; there is {odd}"))
}

/// Shortens a text for an error message: a line of a wrong file can be long, and nobody reads more than its beginning.
fn shorten(text: &str) -> String {
    ellipsize(text, 120)
}

#[cfg(test)]
mod tests;

/// The start of the part with the expiration.
pub const EXPIRATION: &str = "[expiration:";

/// Parses `[caveat:{context}][expiration:time]`; both parts are optional.
pub fn parse_qualifiers(text: &str) -> Result<Qualifiers, &'static str> {
    const FORM: &str = "the part in brackets is not a caveat or an expiration";
    // Use the last match, and only if a time follows: the context of a caveat may contain any text.
    let is_time = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || b"TZtz:.+-".contains(&byte));
    let split = text.rfind(EXPIRATION).and_then(|at| {
        let time = text[at + EXPIRATION.len()..].strip_suffix(']')?;
        is_time(time).then_some((&text[..at], time))
    });
    let (caveat, expires_at) = match split {
        None => (text, None),
        Some((caveat, time)) => (caveat, Some(parse_time(time)?)),
    };
    if caveat.is_empty() {
        return Ok(Qualifiers { caveat: None, expires_at });
    }
    let inner = caveat.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).ok_or(FORM)?;
    let (name, context) = inner.split_once(':').map_or((inner, ""), |(name, context)| (name, context));
    // A caveat may be named `expiration`, but then its context must be an object.
    let was_to_end = name == "expiration" && !context.is_empty() && !context.contains([']', '{']);
    if was_to_end && expires_at.is_none() {
        return Ok(Qualifiers { caveat: None, expires_at: Some(parse_time(context)?) });
    }
    Ok(Qualifiers { caveat: Some(caveat_use(name, context)?), expires_at })
}

/// Creates a caveat from its name and its context, which is JSON text or empty.
pub fn caveat_use(name: &str, context: &str) -> Result<CaveatUse, &'static str> {
    let name = CaveatName::new(name).map_err(|_| "invalid name of a caveat")?.to_string();
    if !context.is_empty() && from_json_text(context).is_none() {
        return Err("the context of the caveat is not a JSON object");
    }
    Ok(CaveatUse { name, context_json: context.to_owned() })
}

/// Parses a time in the format of RFC 3339.
pub fn parse_time(text: &str) -> Result<TimestampMs, &'static str> {
    let time: Timestamp = text.parse().map_err(|_| "the expiration is not a time in RFC 3339 format")?;
    let millis = i128::from(time.seconds) * 1000 + i128::from(time.nanos / 1_000_000);
    u64::try_from(millis).map(TimestampMs).map_err(|_| "the expiration is before 1970")
}
