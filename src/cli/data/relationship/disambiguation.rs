//! Which relationship a text names. In a store of OpenFGA's language, `doc:1#viewer@user:a[b]` is the user `a` with the
//! condition `b`, or a user whose id is `a[b]`. A deletion must not take one for the other.

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::consistency::fully_consistent;
use quorate_cli_common::failure::Failure;
use quorate_core::model::{CaveatUse, Language, Qualifiers, SubjectRef, Tuple, TupleKey};
use quorate_wire::authzed::v1::subject_filter::RelationFilter;
use quorate_wire::authzed::v1::{ReadRelationshipsRequest, Relationship, RelationshipFilter, SubjectFilter};
use tonic::Code;

/// The relationships that `tuples` name in their store.
pub(super) async fn disambiguate(connection: &ConnectionArgs, tuples: Vec<Tuple>) -> Result<Vec<Tuple>, Failure> {
    if tuples.iter().all(|tuple| with_brackets_in_id(tuple).is_none()) {
        return Ok(tuples);
    }
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let mut found = Vec::with_capacity(tuples.len());
    for tuple in tuples {
        let other = match with_brackets_in_id(&tuple) {
            Some(other) => (!is_conditional(&cluster, &tuple, &other).await?).then_some(other),
            None => None,
        };
        found.push(other.unwrap_or(tuple));
    }
    Ok(found)
}

/// The other reading of `tuple`, if its condition can be a part of the user's id.
fn with_brackets_in_id(tuple: &Tuple) -> Option<Tuple> {
    let Tuple { key: TupleKey { resource, relation, subject }, qualifiers } = tuple;
    let Qualifiers { caveat: Some(CaveatUse { name, context_json }), expires_at: None } = qualifiers else {
        return None;
    };
    // A context and an expiration contain a colon, which no id has.
    if !context_json.is_empty() || subject.relation.is_some() {
        return None;
    }
    let id = format!("{}[{name}]", subject.object.object_id);
    let subject = SubjectRef::of(Language::Openfga, subject.object.object_type.as_str(), &id, "").ok()?;
    let key = TupleKey { resource: resource.clone(), relation: relation.clone(), subject };
    Some(Tuple { key, qualifiers: Qualifiers::default() })
}

/// Whether the brackets of `tuple` are a condition, and not as in `other`.
async fn is_conditional(cluster: &Connection, tuple: &Tuple, other: &Tuple) -> Result<bool, Failure> {
    let stored = match first(cluster, only(&tuple.key)).await {
        Ok(stored) => stored,
        // A key that may only write finds out nothing.
        Err(error) if error.code() == Code::PermissionDenied => return Ok(true),
        Err(error) => return Err(error.into()),
    };
    let is_stored = stored.is_some();
    let stored = stored.and_then(|stored| stored.optional_caveat).map(|caveat| caveat.caveat_name);
    if stored.is_some() && stored == tuple.qualifiers.caveat.as_ref().map(|caveat| caveat.name.clone()) {
        return Ok(true);
    }
    // Only stores of OpenFGA's language accept such an id.
    match first(cluster, only(&other.key)).await {
        // If there is neither, this may repeat a deletion under its key: that must ask for the same as before.
        Ok(other) => Ok(!is_stored && other.is_none()),
        Err(error) if error.code() == Code::InvalidArgument => Ok(true),
        Err(error) => Err(error.into()),
    }
}

/// The first relationship that matches now.
pub(super) async fn first(cluster: &Connection, filter: RelationshipFilter) -> Result<Option<Relationship>, CallError> {
    let request = ReadRelationshipsRequest {
        consistency: Some(fully_consistent()),
        relationship_filter: Some(filter),
        optional_limit: 1,
        ..ReadRelationshipsRequest::default()
    };
    let found = cluster
        .read(async |node| node.permissions().read_relationships(request.clone()).await)
        .await?
        .message()
        .await
        .map_err(CallError::in_stream)?;
    Ok(found.and_then(|found| found.relationship))
}

/// Creates a filter that matches only this relationship.
pub(crate) fn only(key: &TupleKey) -> RelationshipFilter {
    let TupleKey { resource, relation, subject } = key;
    // Empty: only a subject without a relation.
    let relation_of_subject = subject.relation.as_ref().map(ToString::to_string).unwrap_or_default();
    RelationshipFilter {
        resource_type: resource.object_type.to_string(),
        optional_resource_id: resource.object_id.to_string(),
        optional_relation: relation.to_string(),
        optional_subject_filter: Some(SubjectFilter {
            subject_type: subject.object.object_type.to_string(),
            optional_subject_id: subject.object.object_id.to_string(),
            optional_relation: Some(RelationFilter { relation: relation_of_subject }),
        }),
        ..RelationshipFilter::default()
    }
}

#[cfg(test)]
mod tests {
    use quorate_validation::text_format::relationship_syntax::parse_tuple;

    use super::*;

    #[test]
    fn only_the_bare_name_of_a_condition_can_be_a_part_of_an_id() {
        for (text, other) in [
            ("doc:1#viewer@user:a[near]", Some("doc:1#viewer@user:a[near]")),
            ("doc:1#viewer@user:é[near]", Some("doc:1#viewer@user:é[near]")),
            ("doc:1#viewer@user:a", None),
            ("doc:1#viewer@user:a[near:{\"c\":1}]", None),
            ("doc:1#viewer@user:a[near][expiration:2030-01-01T00:00:00Z]", None),
            ("doc:1#viewer@user:a[expiration:2030-01-01T00:00:00Z]", None),
            ("doc:1#viewer@group:a#member[near]", None),
        ] {
            let read = with_brackets_in_id(&parse_tuple(text).expect("a relationship"));
            assert!(read.as_ref().is_none_or(|read| read.qualifiers == Qualifiers::default()), "{text}");
            assert_eq!(read.map(|read| read.key.to_string()).as_deref(), other, "{text}");
        }
    }
}
