//! Converts the lookup and expand requests of `authzed.api.v1` to queries, and their results to messages.

use quorate_convert::{
    from_object, from_subject, to_consistency, to_permission, to_resource, to_resource_query, to_subject_query,
};
use quorate_core::model::{Error, Language, ObjectRef, RelationName, Tuple};
use quorate_service::{Consistency, ExpandAnswer, ExpandedBody, ExpandedTree, LookupResources, LookupSubjects};
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::algebraic_subject_set::Operation;
use quorate_wire::authzed::v1::permission_relationship_tree::TreeType;

use super::relationships::{to_limit, to_zed_token};

pub(in crate::authzed) fn to_expand(
    language: Language,
    request: wire::ExpandPermissionTreeRequest,
) -> Result<(Consistency, ObjectRef, RelationName), Error> {
    let consistency = to_consistency(request.consistency)?;
    Ok((consistency, to_resource(language, request.resource)?, to_permission(language, &request.permission)?))
}

/// A lookup of resources. Traces of lookups are not supported; that changes no answer.
pub(in crate::authzed) fn to_lookup_resources(
    language: Language,
    request: wire::LookupResourcesRequest,
    contextual: Vec<Tuple>,
) -> Result<LookupResources, Error> {
    let (query, context) = to_resource_query(language, &request)?;
    Ok(LookupResources {
        consistency: to_consistency(request.consistency)?,
        query,
        context,
        limit: to_limit(request.optional_limit),
        cursor: request.optional_cursor.map(|cursor| cursor.token),
        contextual,
    })
}

/// A lookup of subjects, with the limit and the cursor of its page.
pub(in crate::authzed) fn to_lookup_subjects(
    language: Language,
    request: wire::LookupSubjectsRequest,
    contextual: Vec<Tuple>,
) -> Result<(LookupSubjects, usize, Option<String>), Error> {
    let (query, context, wildcards) = to_subject_query(language, &request)?;
    let lookup =
        LookupSubjects { consistency: to_consistency(request.consistency)?, query, context, wildcards, contextual };
    Ok((lookup, to_limit(request.optional_concrete_limit), request.optional_cursor.map(|cursor| cursor.token)))
}

pub(in crate::authzed) fn from_expand(answer: ExpandAnswer) -> wire::ExpandPermissionTreeResponse {
    wire::ExpandPermissionTreeResponse {
        expanded_at: Some(to_zed_token(answer.zookie)),
        tree_root: Some(to_tree(answer.tree)),
    }
}

/// Converts a tree. The evaluator bounds its depth.
fn to_tree(tree: ExpandedTree) -> wire::PermissionRelationshipTree {
    let intermediate = |operation: Operation, children: Vec<ExpandedTree>| {
        TreeType::Intermediate(wire::AlgebraicSubjectSet {
            operation: operation.into(),
            children: children.into_iter().map(to_tree).collect(),
        })
    };
    let tree_type = match tree.body {
        ExpandedBody::Union(trees) => intermediate(Operation::Union, trees),
        ExpandedBody::Intersection(trees) => intermediate(Operation::Intersection, trees),
        ExpandedBody::Exclusion(trees) => intermediate(Operation::Exclusion, trees),
        ExpandedBody::Subjects(subjects) => {
            TreeType::Leaf(wire::DirectSubjectSet { subjects: subjects.iter().map(from_subject).collect() })
        }
    };
    wire::PermissionRelationshipTree {
        expanded_object: Some(from_object(&tree.object)),
        expanded_relation: tree.relation.to_string(),
        tree_type: Some(tree_type),
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use quorate_core::model::{ObjectRef, RelationName, SubjectRef, limits};

    use super::*;

    #[test]
    fn the_deepest_tree_can_be_decoded() {
        let node = |body| ExpandedTree {
            object: ObjectRef::new("document", "a").expect("valid"),
            relation: RelationName::new("view").expect("valid"),
            body,
        };
        let mut tree = node(ExpandedBody::Subjects(vec![SubjectRef::new("user", "b", "").expect("valid")]));
        for _ in 1..limits::EXPAND_LEVELS {
            tree = node(ExpandedBody::Union(vec![tree]));
        }
        let answer = wire::ExpandPermissionTreeResponse { expanded_at: None, tree_root: Some(to_tree(tree)) };
        let decoded = wire::ExpandPermissionTreeResponse::decode(answer.encode_to_vec().as_slice());
        assert_eq!(decoded.as_ref(), Ok(&answer));
    }
}
