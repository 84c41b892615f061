//! Converts the terms of an AuthZEN request to queries: ids to objects, actions to permissions, and properties to the context of
//! caveats.
//!
//! Invariant: each term is converted once. The evaluations of a batch share the terms of the request, so the work for an evaluation
//! does not depend on their size.

use std::sync::LazyLock;

use quorate_core::caveat::CaveatContext;
use quorate_core::engine::CheckItem;
use quorate_core::model::{Language, NameError, ObjectRef, RelationName, SubjectRef, TypeName, limits};
use serde_json::{Map, Value};

use super::reply::Refusal;
use super::request::{Action, Actions, Entity, Fields};
use crate::check_messages::context_bytes;
use crate::decide::{Cause, DecisionError};
use crate::id_encoding::IdEncoding;

/// The names of the terms that have properties.
const ENTITIES: [&str; 3] = ["subject", "resource", "action"];
const CONTEXT: &str = "context";

/// The values of each of the [`ENTITIES`] if it has no properties, which is the usual case.
static WITHOUT_PROPERTIES: LazyLock<[(&str, Result<Values, DecisionError>); 3]> =
    LazyLock::new(|| ENTITIES.map(|name| (name, converted(Map::from_iter([(name.to_owned(), Map::new().into())])))));

/// Why the fields of an evaluation do not make a check.
#[derive(Debug)]
pub(super) enum EvaluationError {
    /// A field is missing or has the wrong form.
    Invalid(Refusal),
    /// The fields are valid, but name something that the store cannot have.
    Unanswerable(DecisionError),
}

/// Values for conditions, and their size in a message.
#[derive(Debug, Clone, Default)]
pub(super) struct Values {
    pub(super) context: CaveatContext,
    pub(super) bytes: usize,
}

/// A subject, an action, a resource or a context, converted.
struct Term<T> {
    name: Result<T, DecisionError>,
    values: Result<Values, DecisionError>,
}

/// The terms of a request, which stand in for those that an evaluation lacks.
pub(super) struct Terms<'a> {
    language: Language,
    actions: &'a Actions,
    subject: Result<Term<ObjectRef>, Refusal>,
    action: Result<Term<RelationName>, Refusal>,
    resource: Result<Term<ObjectRef>, Refusal>,
    context: Result<Term<()>, Refusal>,
}

impl<'a> Terms<'a> {
    /// Converts the terms in `fields`, for a store of this language.
    pub(super) fn new(language: Language, actions: &'a Actions, fields: Fields<'_>) -> Self {
        Self {
            language,
            actions,
            subject: entity_term(actions.ids(language), fields, "subject"),
            action: action_term(language, actions, fields),
            resource: entity_term(actions.ids(language), fields, "resource"),
            context: context_term(fields),
        }
    }

    /// The check of an evaluation with the fields `own`, and the size of its context. A term is never merged, only taken as a
    /// whole.
    pub(super) fn query(&self, own: Fields<'_>) -> Result<(CheckItem, usize), EvaluationError> {
        let ids = self.actions.ids(self.language);
        let subject = own.get("subject").map(|_| entity_term(ids, own, "subject"));
        let action = own.get("action").map(|_| action_term(self.language, self.actions, own));
        let resource = own.get("resource").map(|_| entity_term(ids, own, "resource"));
        let context = own.get(CONTEXT).map(|_| context_term(own));
        let subject = own_or_shared(subject.as_ref(), &self.subject)?;
        let action = own_or_shared(action.as_ref(), &self.action)?;
        let resource = own_or_shared(resource.as_ref(), &self.resource)?;
        let context = own_or_shared(context.as_ref(), &self.context)?;
        let query = || {
            let (object, permission) = (resource.name.clone()?, action.name.clone()?);
            let subject_ref = SubjectRef::direct(subject.name.clone()?);
            let Values { context, bytes } =
                joined([&context.values, &subject.values, &resource.values, &action.values])?;
            Ok::<_, DecisionError>((CheckItem { resource: object, permission, subject: subject_ref, context }, bytes))
        };
        query().map_err(EvaluationError::Unanswerable)
    }
}

fn own_or_shared<'t, T>(
    own: Option<&'t Result<Term<T>, Refusal>>,
    shared: &'t Result<Term<T>, Refusal>,
) -> Result<&'t Term<T>, EvaluationError> {
    own.unwrap_or(shared).as_ref().map_err(|refusal| EvaluationError::Invalid(refusal.clone()))
}

fn entity_term(ids: IdEncoding, fields: Fields<'_>, name: &str) -> Result<Term<ObjectRef>, Refusal> {
    let entity = fields.entity(name)?;
    Ok(Term { name: object(ids, &entity), values: property_values(ids.language, name, entity.properties) })
}

fn action_term(language: Language, actions: &Actions, fields: Fields<'_>) -> Result<Term<RelationName>, Refusal> {
    let action = fields.action()?;
    Ok(Term {
        name: permission(language, actions, &action),
        values: property_values(language, "action", action.properties),
    })
}

fn context_term(fields: Fields<'_>) -> Result<Term<()>, Refusal> {
    Ok(Term { name: Ok(()), values: context_values(fields.context()?) })
}

pub(super) fn object(ids: IdEncoding, entity: &Entity<'_>) -> Result<ObjectRef, DecisionError> {
    let malformed = |error: NameError| DecisionError::new(Cause::Malformed, error.to_string());
    let object_id = ids.to_id(entity.id).map_err(malformed)?;
    Ok(ObjectRef { object_type: object_type(ids.language, entity.kind)?, object_id })
}

pub(super) fn object_type(language: Language, kind: &str) -> Result<TypeName, DecisionError> {
    TypeName::of(language, kind).map_err(|error| DecisionError::new(Cause::Unknown, error.to_string()))
}

pub(super) fn permission(
    language: Language,
    actions: &Actions,
    action: &Action<'_>,
) -> Result<RelationName, DecisionError> {
    actions.permission(language, action.name).ok_or_else(|| {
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
    properties: [Fields<'_>; 3],
    context: Fields<'_>,
) -> Result<Values, DecisionError> {
    let [subject, resource, action] = [0, 1, 2].map(|at| property_values(language, ENTITIES[at], properties[at]));
    joined([&context_values(context), &subject, &resource, &action])
}

fn property_values(language: Language, of: &str, properties: Fields<'_>) -> Result<Values, DecisionError> {
    if properties.members().next().is_none()
        && let Some((_, shared)) = WITHOUT_PROPERTIES.iter().find(|(name, _)| *name == of)
    {
        return shared.clone();
    }
    let mut values = Map::new();
    if language == Language::Openfga {
        values.extend(properties.members().map(|(name, value)| (format!("{of}_{name}"), value.clone())));
    }
    values.insert(of.to_owned(), Value::Object(properties.to_map()));
    converted(values)
}

fn context_values(context: Fields<'_>) -> Result<Values, DecisionError> {
    let mut values = context.to_map();
    values.retain(|name, _| !ENTITIES.contains(&name.as_str()));
    values.insert(CONTEXT.to_owned(), Value::Object(context.to_map()));
    converted(values)
}

fn converted(values: Map<String, Value>) -> Result<Values, DecisionError> {
    let context =
        CaveatContext::from_map(values).map_err(|error| DecisionError::new(Cause::Malformed, error.to_string()))?;
    Ok(Values { bytes: context_bytes(&context), context })
}

/// Joins the values without copying them; the first with a name wins. Refuses more than a check may bring.
fn joined(parts: [&Result<Values, DecisionError>; 4]) -> Result<Values, DecisionError> {
    let mut all = Values::default();
    for part in parts {
        let Values { context, bytes } = part.as_ref().map_err(DecisionError::clone)?;
        all = Values { context: all.context.merge(context), bytes: all.bytes + bytes };
    }
    let (bytes, max_bytes) = (all.bytes, limits::REQUEST_CONTEXT_BYTES);
    if bytes > max_bytes {
        let message = format!(
            "the context has {bytes} bytes with all properties, but the limit is {max_bytes}; omit values that no caveat uses"
        );
        return Err(DecisionError::new(Cause::Malformed, message));
    }
    Ok(all)
}
