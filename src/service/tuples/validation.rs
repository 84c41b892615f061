//! Validation that tuple writes and deletions share: limits that need no stored data, checks of names against a schema,
//! and the errors for commands that the state machine refuses.

use quorate_core::model::{
    Error, ErrorCode, ObjectId, Precondition, PreconditionKind, SourceName, SubjectRelationFilter, TupleFilter,
    TupleKey, TypeRelation, limits,
};
use quorate_core::schema::Schema;

/// Refuses more checks than one request may have.
pub(crate) fn check_count(count: usize) -> Result<(), Error> {
    let max_allowed = limits::CHECKS_PER_BULK;
    if count <= max_allowed {
        return Ok(());
    }
    let message = format!("check count of {count} is greater than maximum allowed of {max_allowed}; split the request");
    Err(Error::new(ErrorCode::TooManyChecks, message)
        .with("check_count", count)
        .with("maximum_checks_allowed", max_allowed))
}

/// Checks that a client's `limit` is not above `max_allowed`.
pub(crate) fn check_limit(limit: usize, max_allowed: usize) -> Result<(), Error> {
    if limit > max_allowed {
        let message = format!("provided limit {limit} is greater than maximum allowed of {max_allowed}");
        return Err(Error::new(ErrorCode::LimitTooLarge, message)
            .with("limit_provided", limit)
            .with("maximum_limit_allowed", max_allowed));
    }
    Ok(())
}

/// Checks that a filter sets something, and does not set the resource id in two ways.
pub(crate) fn check_filter_shape(filter: &TupleFilter) -> Result<(), Error> {
    if filter.resource_id.is_some() && filter.resource_id_prefix.is_some() {
        const MESSAGE: &str =
            "the relationship filter provided is not valid: it has a resource id and an id prefix; use one";
        return Err(Error::new(ErrorCode::InvalidFilter, MESSAGE).with("filter", shown(filter)));
    }
    if filter.is_empty() {
        const MESSAGE: &str = "the relationship filter provided is not valid: it is empty; set at least one field";
        return Err(Error::new(ErrorCode::InvalidFilter, MESSAGE).with("filter", ""));
    }
    Ok(())
}

/// Refuses filters of changes that can match nothing: a wildcard with a relation. Reads just find nothing.
pub(super) fn check_subjects<'a>(filters: impl IntoIterator<Item = &'a TupleFilter>) -> Result<(), Error> {
    let impossible = |filter: &TupleFilter| {
        filter.subject.as_ref().is_some_and(|subject| {
            let is_wildcard = subject.subject_id.as_ref().is_some_and(ObjectId::is_wildcard);
            is_wildcard && matches!(subject.relation, SubjectRelationFilter::Relation(_))
        })
    };
    if filters.into_iter().any(impossible) {
        const MESSAGE: &str = "a wildcard has no relation, so nothing can match: omit the subject's relation";
        return Err(Error::new(ErrorCode::InvalidArgument, MESSAGE));
    }
    Ok(())
}

/// Checks the number of preconditions.
pub(super) fn check_precondition_count(preconditions: &[Precondition]) -> Result<(), Error> {
    let count = preconditions.len();
    let max_allowed = limits::PRECONDITIONS_PER_WRITE;
    if count > max_allowed {
        let message = format!(
            "precondition count of {count} is greater than maximum allowed of {max_allowed}; split the request"
        );
        return Err(Error::new(ErrorCode::TooManyPreconditions, message)
            .with("precondition_count", count)
            // SpiceDB uses this name here, too.
            .with("maximum_updates_allowed", max_allowed));
    }
    Ok(())
}

pub(super) fn check_precondition_filters(preconditions: &[Precondition]) -> Result<(), Error> {
    preconditions.iter().try_for_each(|precondition| check_filter_shape(&precondition.filter))
}

/// Checks the size of the metadata.
pub(crate) fn check_metadata(metadata_json: &str) -> Result<(), Error> {
    let bytes = metadata_json.len();
    let max_allowed = limits::TRANSACTION_METADATA_BYTES;
    if bytes > max_allowed {
        let message =
            format!("metadata size of {bytes} is greater than maximum allowed of {max_allowed}, in bytes of JSON");
        return Err(Error::new(ErrorCode::MetadataTooLarge, message)
            .with("metadata_byte_size", bytes)
            .with("maximum_allowed_metadata_byte_size", max_allowed));
    }
    Ok(())
}

/// Checks that every name in the preconditions exists.
pub(super) fn check_precondition_names(schema: &Schema, preconditions: &[Precondition]) -> Result<(), Error> {
    preconditions.iter().try_for_each(|precondition| schema.check_filter(&precondition.filter))
}

/// The error for a manual change to a relation that a source owns.
pub(crate) fn owned(relation: &TypeRelation, source: &SourceName) -> Error {
    let message =
        format!("nothing was changed: the source {source} writes {relation}; change its rows, or omit the relation");
    Error::new(ErrorCode::RelationOwned, message).with("source", source).with("relation", relation)
}

/// The error for a CREATE of a tuple that exists.
pub(crate) fn already_exists(key: &TupleKey) -> Error {
    let message = format!(
        "nothing was written: could not CREATE relationship `{key}`, as it already existed; use TOUCH to write it anyway"
    );
    Error::new(ErrorCode::AlreadyExists, message)
        .with("relationship", key)
        .with("resource_type", &key.resource.object_type)
        .with("resource_object_id", &key.resource.object_id)
        .with("resource_relation", &key.relation)
        .with("subject_type", &key.subject.object.object_type)
        .with("subject_object_id", &key.subject.object.object_id)
        .with("subject_relation", key.subject.relation.as_ref().map_or("", |relation| relation.as_str()))
}

/// The error for the precondition at `position`, which did not hold.
pub(crate) fn precondition_failed(position: u32, preconditions: &[Precondition]) -> Error {
    let found = usize::try_from(position).ok().and_then(|position| preconditions.get(position));
    let Some(Precondition { kind, filter }) = found else {
        return Error::new(ErrorCode::Internal, format!("there is no precondition at position {position}"));
    };
    let (operation, required, found) = match kind {
        PreconditionKind::MustMatch => ("OPERATION_MUST_MATCH", "a relationship", "there is none"),
        PreconditionKind::MustNotMatch => ("OPERATION_MUST_NOT_MATCH", "no relationship", "there is one"),
    };
    let message = format!(
        "nothing was changed: unable to satisfy write precondition {position}: it requires {required} \
         that matches `{}`, but {found}",
        shown(filter)
    );
    let mut error = Error::new(ErrorCode::PreconditionFailed, message).with("precondition_operation", operation);
    for (part, value) in parts(filter) {
        error.details.push((part.of_precondition, value));
    }
    error
}

/// The error for a deletion of more than one request may remove.
pub(super) fn too_many_deletes(limit: u64, filter: &TupleFilter) -> Error {
    let message = format!(
        "nothing was deleted: found more than {limit} relationships to be deleted and partial deletion was not requested; \
         allow partial deletions with a limit, and repeat until the answer is complete"
    );
    let mut error = Error::new(ErrorCode::TooManyDeletes, message).with("limit", limit);
    for (part, value) in parts(filter) {
        error.details.push((part.of_deletion, value));
    }
    error
}

/// The names of a part of a filter in errors.
struct PartName {
    of_filter: &'static str,
    of_precondition: &'static str,
    of_deletion: &'static str,
}

macro_rules! part {
    ($name:literal) => {
        PartName {
            of_filter: $name,
            of_precondition: concat!("precondition_", $name),
            of_deletion: concat!("filter_", $name),
        }
    };
}

/// A filter as errors show it.
fn shown(filter: &TupleFilter) -> String {
    parts(filter).iter().map(|(part, value)| format!("{}:{value:?}", part.of_filter)).collect::<Vec<_>>().join(" ")
}

/// The parts of a filter that are set.
fn parts(filter: &TupleFilter) -> Vec<(PartName, String)> {
    let TupleFilter { resource_type, resource_id, resource_id_prefix, relation, subject, traits: _ } = filter;
    let mut parts = Vec::new();
    let mut add = |name, value: Option<String>| parts.extend(value.map(|value| (name, value)));
    add(part!("resource_type"), resource_type.as_ref().map(ToString::to_string));
    add(part!("resource_id"), resource_id.as_ref().map(ToString::to_string));
    add(part!("resource_id_prefix"), resource_id_prefix.clone());
    add(part!("relation"), relation.as_ref().map(ToString::to_string));
    if let Some(subject) = subject {
        add(part!("subject_type"), Some(subject.subject_type.to_string()));
        add(part!("subject_id"), subject.subject_id.as_ref().map(ToString::to_string));
        if let SubjectRelationFilter::Relation(relation) = &subject.relation {
            add(part!("subject_relation"), Some(relation.to_string()));
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use quorate_core::model::RelationName;

    use super::*;

    /// A request can have a thousand, and can be a write or a deletion.
    #[test]
    fn the_error_of_a_failed_precondition_describes_its_filter() {
        let filter = TupleFilter {
            resource_id: ObjectId::new("a").ok(),
            relation: RelationName::new("owner").ok(),
            ..TupleFilter::default()
        };
        let cases = [
            (PreconditionKind::MustMatch, "a relationship", "there is none"),
            (PreconditionKind::MustNotMatch, "no relationship", "there is one"),
        ];
        for (kind, required, found) in cases {
            let error = precondition_failed(0, &[Precondition { kind, filter: filter.clone() }]);
            let asked = r#"`resource_id:"a" relation:"owner"`"#;
            let message = format!(
                "nothing was changed: unable to satisfy write precondition 0: it requires {required} \
                 that matches {asked}, but {found}"
            );
            assert_eq!(error.message, message);
            let names: Vec<_> = error.details.iter().map(|(name, _)| *name).collect();
            assert_eq!(names, ["precondition_operation", "precondition_resource_id", "precondition_relation"]);
        }
    }
}
