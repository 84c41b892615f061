//! Checks whether names and relationships fit a model. The order of the checks is that of OpenFGA, since it decides
//! which error a request with two faults gets.

use quorate_core::model::{ObjectRef, RelationName, SubjectRef, Tuple, TupleKey, TypeName};
use quorate_core::schema::{AllowedSubject, Member, Schema, TypeRestriction};

use super::OpenfgaError;
use super::error::with_condition_wording;

/// Whether the model has the type.
pub(super) fn object_type(schema: &Schema, name: &TypeName) -> Result<(), OpenfgaError> {
    if schema.definitions.contains_key(name) { Ok(()) } else { Err(OpenfgaError::TypeNotFound(name.clone())) }
}

/// The relation, if the model has the type, and the type has the relation.
pub(super) fn relation<'s>(schema: &'s Schema, of: &TypeName, name: &RelationName) -> Result<&'s Member, OpenfgaError> {
    object_type(schema, of)?;
    let missing = || OpenfgaError::RelationNotFound { object_type: of.clone(), relation: name.clone() };
    schema.member(of.as_str(), name.as_str()).ok_or_else(missing)
}

/// Whether the user can be in a query.
pub(super) fn user(schema: &Schema, user: &SubjectRef) -> Result<(), OpenfgaError> {
    if user.is_wildcard() && user.relation.is_some() {
        return Err(OpenfgaError::Validation("the 'user' field is malformed".to_owned()));
    }
    match &user.relation {
        None => object_type(schema, &user.object.object_type),
        Some(name) => relation(schema, &user.object.object_type, name).map(drop),
    }
}

/// Whether the object and the relation can be in a query.
pub(super) fn object(schema: &Schema, object: &ObjectRef, name: &RelationName) -> Result<(), OpenfgaError> {
    if object.object_id.is_wildcard() {
        return Err(OpenfgaError::Validation("the 'object' field cannot reference a typed wildcard".to_owned()));
    }
    relation(schema, &object.object_type, name).map(drop)
}

/// Whether a relationship can be checked.
pub(super) fn query(schema: &Schema, key: &TupleKey) -> Result<(), OpenfgaError> {
    let fits = user(schema, &key.subject).and_then(|()| object(schema, &key.resource, &key.relation));
    fits.map_err(|problem| OpenfgaError::Validation(format!("invalid relation: {problem}")))
}

/// Whether a relationship can be written.
pub(super) fn written(schema: &Schema, tuple: &Tuple) -> Result<(), OpenfgaError> {
    self::tuple(schema, tuple)?;
    let TupleKey { resource, relation, subject } = &tuple.key;
    if subject.object == *resource && subject.relation.as_ref() == Some(relation) {
        return Err(unfit(&tuple.key, "cannot write a tuple that is implicit".to_owned(), false));
    }
    Ok(())
}

/// Whether a relationship can be sent along with a query.
pub(super) fn tuple(schema: &Schema, tuple: &Tuple) -> Result<(), OpenfgaError> {
    let Tuple { key, qualifiers } = tuple;
    let allowed = allowed(schema, key).map_err(|cause| unfit(key, cause, false))?;
    condition(schema, tuple, &allowed).map_err(|cause| match &qualifiers.caveat {
        Some(caveat) => unfit(format!("{key} (condition {})", caveat.name), cause, true),
        None => unfit(key, cause, true),
    })
}

/// The error for a tuple that the model does not accept.
fn unfit(tuple: impl ToString, cause: String, by_condition: bool) -> OpenfgaError {
    OpenfgaError::InvalidTuple { tuple: tuple.to_string(), cause, by_condition }
}

/// What a relation allows for the kind of subject in the relationship.
fn allowed<'s>(schema: &'s Schema, key: &TupleKey) -> Result<Vec<&'s TypeRestriction>, String> {
    let TupleKey { resource, relation, subject } = key;
    user(schema, subject).and_then(|()| object(schema, resource, relation)).map_err(|problem| problem.to_string())?;
    let written = schema.member(resource.object_type.as_str(), relation.as_str()).and_then(Member::written);
    let kind = AllowedSubject::of(subject).ok_or("the 'user' field is malformed")?;
    let of_kind = written.into_iter().flat_map(|relation| &relation.allowed).filter(|it| it.subject == kind);
    let allowed: Vec<&TypeRestriction> = of_kind.collect();
    if !allowed.is_empty() {
        return Ok(allowed);
    }
    let label = format!("'{}#{relation}'", resource.object_type);
    Err(match &kind {
        AllowedSubject::Direct(name) => format!("type '{name}' is not an allowed type restriction for {label}"),
        AllowedSubject::Wildcard(name) => {
            format!("the typed wildcard '{name}:*' is not an allowed type restriction for {label}")
        }
        AllowedSubject::Userset(name, relation) => {
            format!("'{name}#{relation}' is not an allowed type restriction for {label}")
        }
    })
}

/// Whether the relationship has a condition that one of `allowed` requires, with a valid context.
fn condition(schema: &Schema, tuple: &Tuple, allowed: &[&TypeRestriction]) -> Result<(), String> {
    let with = |wanted: Option<&str>| allowed.iter().any(|it| it.caveat.as_ref().map(|name| name.as_str()) == wanted);
    match &tuple.qualifiers.caveat {
        None if !with(None) => return Err("condition is missing".to_owned()),
        None => {}
        Some(caveat) if !schema.caveats.contains_key(caveat.name.as_str()) => {
            return Err("undefined condition".to_owned());
        }
        Some(caveat) if !with(Some(&caveat.name)) => return Err("invalid condition for type restriction".to_owned()),
        Some(_) => {}
    }
    // The rest is the context, and an expiration, which the language does not have.
    schema.check_tuple(tuple).map_err(|error| with_condition_wording(&error.message))
}
