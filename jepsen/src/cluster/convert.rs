//! Converts between the harness's `history` types and the protobuf messages of the API.

use prost_types::value::Kind;
use prost_types::{Struct, Timestamp, Value};

use super::wire::authzed::api::v1 as api;
use crate::history::{Qualifiers, Relationship, Subject, Tree, Update};

pub(super) fn object(kind: &str, id: &str) -> api::ObjectReference {
    api::ObjectReference { object_type: kind.to_owned(), object_id: id.to_owned() }
}

pub(super) fn subject_to_wire(subject: &Subject) -> api::SubjectReference {
    api::SubjectReference {
        object: Some(object(&subject.kind, &subject.id)),
        optional_relation: subject.relation.clone().unwrap_or_default(),
    }
}

fn subject_from_wire(subject: &api::SubjectReference) -> Option<Subject> {
    let object = subject.object.as_ref()?;
    Some(Subject {
        kind: object.object_type.clone(),
        id: object.object_id.clone(),
        relation: Some(subject.optional_relation.clone()).filter(|relation| !relation.is_empty()),
    })
}

pub(super) fn update_to_wire(update: &Update) -> api::RelationshipUpdate {
    let (Update::Touch(relationship) | Update::Delete(relationship)) = update;
    let operation = match update {
        Update::Touch(_) => api::relationship_update::Operation::Touch,
        Update::Delete(_) => api::relationship_update::Operation::Delete,
    };
    let relationship = api::Relationship {
        resource: Some(object(&relationship.kind, &relationship.id)),
        relation: relationship.relation.clone(),
        subject: Some(subject_to_wire(&relationship.subject)),
        optional_caveat: caveat_to_wire(relationship.terms),
        optional_expires_at: expiration_to_wire(relationship.terms),
    };
    api::RelationshipUpdate { operation: operation.into(), relationship: Some(relationship) }
}

/// `None` for what this harness never writes; a comparison then finds it missing.
pub(super) fn relationship_from_wire(relationship: &api::Relationship) -> Option<Relationship> {
    let resource = relationship.resource.as_ref()?;
    Some(Relationship {
        kind: resource.object_type.clone(),
        id: resource.object_id.clone(),
        relation: relationship.relation.clone(),
        subject: subject_from_wire(relationship.subject.as_ref()?)?,
        terms: from_wire(relationship)?,
    })
}

pub(super) fn update_from_wire(update: &api::RelationshipUpdate) -> Option<Update> {
    let relationship = relationship_from_wire(update.relationship.as_ref()?)?;
    Some(match update.operation() {
        api::relationship_update::Operation::Delete => Update::Delete(relationship),
        api::relationship_update::Operation::Create
        | api::relationship_update::Operation::Touch
        | api::relationship_update::Operation::Unspecified => Update::Touch(relationship),
    })
}

pub(super) fn filter_of(relationship: &Relationship) -> api::RelationshipFilter {
    let subject = &relationship.subject;
    let relation = subject.relation.clone().unwrap_or_default();
    api::RelationshipFilter {
        resource_type: relationship.kind.clone(),
        optional_resource_id: relationship.id.clone(),
        optional_relation: relationship.relation.clone(),
        optional_subject_filter: Some(api::SubjectFilter {
            subject_type: subject.kind.clone(),
            optional_subject_id: subject.id.clone(),
            optional_relation: Some(api::subject_filter::RelationFilter { relation }),
        }),
        ..Default::default()
    }
}

/// `None` for a tree that lacks a mandatory part.
pub(super) fn tree_from_wire(tree: &api::PermissionRelationshipTree) -> Option<Tree> {
    use api::algebraic_subject_set::Operation;
    use api::permission_relationship_tree::TreeType;
    let inner = match tree.tree_type.as_ref()? {
        TreeType::Leaf(leaf) => {
            let object = tree.expanded_object.as_ref()?;
            return Some(Tree::Leaf {
                kind: object.object_type.clone(),
                id: object.object_id.clone(),
                relation: tree.expanded_relation.clone(),
                subjects: leaf.subjects.iter().map(subject_from_wire).collect::<Option<Vec<Subject>>>()?,
            });
        }
        TreeType::Intermediate(inner) => inner,
    };
    let children = inner.children.iter().map(tree_from_wire).collect::<Option<Vec<Tree>>>()?;
    match inner.operation() {
        Operation::Union => Some(Tree::Union(children)),
        Operation::Intersection => Some(Tree::Intersection(children)),
        Operation::Exclusion => Some(Tree::Exclusion(children)),
        Operation::Unspecified => None,
    }
}

// Converts what relationships depend on: the one caveat of the test's schema, and an expiration.

const CAVEAT: &str = "enough";
/// Name of the value that is stored with a relationship.
const LEAST: &str = "least";
/// Name of the value that comes with a query.
const LEVEL: &str = "level";

fn context(name: &str, value: u32) -> Struct {
    Struct { fields: [(name.to_owned(), Value { kind: Some(Kind::NumberValue(f64::from(value))) })].into() }
}

/// The values that come with a query.
pub(super) fn given(asked: Qualifiers) -> Option<Struct> {
    asked.level.map(|level| context(LEVEL, level))
}

pub(super) fn caveat_to_wire(terms: Qualifiers) -> Option<api::ContextualizedCaveat> {
    let of = |least| api::ContextualizedCaveat { caveat_name: CAVEAT.to_owned(), context: Some(context(LEAST, least)) };
    terms.level.map(of)
}

pub(super) fn expiration_to_wire(terms: Qualifiers) -> Option<Timestamp> {
    let at = |ms: u64| Timestamp {
        seconds: i64::try_from(ms / 1000).unwrap_or(i64::MAX),
        // Less than 1000 times a million, which fits.
        nanos: i32::try_from(ms % 1000 * 1_000_000).unwrap_or_default(),
    };
    terms.time.map(at)
}

/// `None` for what this harness never writes.
pub(super) fn from_wire(relationship: &api::Relationship) -> Option<Qualifiers> {
    let mut terms = Qualifiers::default();
    if let Some(caveat) = &relationship.optional_caveat {
        let Some(Kind::NumberValue(least)) = caveat.context.as_ref()?.fields.get(LEAST)?.kind else { return None };
        // The harness writes only small whole numbers, so nothing is cut off.
        terms.level = (caveat.caveat_name == CAVEAT).then_some(least as u32);
        terms.level?;
    }
    if let Some(at) = &relationship.optional_expires_at {
        let seconds = u64::try_from(at.seconds).ok()?;
        let nanos = u64::try_from(at.nanos).ok()?;
        terms.time = Some(seconds * 1000 + nanos / 1_000_000);
    }
    Some(terms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qualifiers_round_trip_through_protobuf() {
        for (level, time) in [(None, None), (Some(3), None), (None, Some(1_767_225_600_123)), (Some(0), Some(999))] {
            let terms = Qualifiers { level, time };
            let sent = api::Relationship {
                optional_caveat: caveat_to_wire(terms),
                optional_expires_at: expiration_to_wire(terms),
                ..Default::default()
            };
            assert_eq!(from_wire(&sent), Some(terms));
        }
        let caveat = api::ContextualizedCaveat { caveat_name: "other".to_owned(), context: Some(context(LEAST, 1)) };
        assert_eq!(from_wire(&api::Relationship { optional_caveat: Some(caveat), ..Default::default() }), None);
    }
}
