//! Converts tuples, queries and pages between the messages of `openfga.v1` and the types of the services.

use std::fmt::Display;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE;
use prost_types::{Struct, Timestamp};
use quorate_convert::{from_json_text, to_context, to_json_text};
use quorate_core::caveat::CaveatContext;
use quorate_core::model::{
    CaveatUse, ObjectRef, Qualifiers, RelationName, SubjectFilter, SubjectRef, TimestampMs, Tuple, TupleFilter,
    TupleKey,
};
use quorate_service::openfga::{Change, ListPage, Tree, TreeBody};
use quorate_wire::openfga::v1 as wire;
use quorate_wire::openfga::v1::ErrorCode;
use quorate_wire::openfga::v1::userset_tree::{
    Computed, Difference, Leaf, Node, Nodes, TupleToUserset, Users, leaf, node,
};
use tonic::Status;

use super::error_codes::{from_error, refuse};
use super::names;

/// The status of an invalid request.
pub(super) fn invalid(message: impl Into<String>) -> Status {
    refuse(ErrorCode::ValidationError, message)
}

/// Converts a tuple to write, or a contextual one. `code` is the error for an invalid tuple, which differs between the
/// two.
pub(super) fn to_tuple(tuple: wire::TupleKey, code: ErrorCode) -> Result<Tuple, Status> {
    let wire::TupleKey { user, relation, object, condition } = tuple;
    let refused = |cause: String| refuse(code, format!("Invalid tuple '{object}#{relation}@{user}'. Reason: {cause}"));
    let key = names::key(&object, &relation, &user).map_err(|error| refused(error.to_string()))?;
    let caveat = condition.map(|condition| {
        let context_json = to_json_text(condition.context.as_ref().filter(|context| !context.fields.is_empty()));
        Ok::<_, Status>(CaveatUse { name: condition.name, context_json: context_json.map_err(from_error)? })
    });
    Ok(Tuple { key, qualifiers: Qualifiers { caveat: caveat.transpose()?, expires_at: None } })
}

/// Converts contextual tuples, which are valid for one request.
pub(super) fn to_contextual(tuples: Option<wire::ContextualTupleKeys>) -> Result<Vec<Tuple>, Status> {
    to_contextual_list(tuples.map(|tuples| tuples.tuple_keys).unwrap_or_default())
}

pub(super) fn to_contextual_list(tuples: Vec<wire::TupleKey>) -> Result<Vec<Tuple>, Status> {
    tuples.into_iter().map(|tuple| to_tuple(tuple, ErrorCode::InvalidTuple)).collect()
}

pub(super) fn to_request_context(context: Option<&Struct>) -> Result<CaveatContext, Status> {
    to_context(context).map_err(|error| invalid(format!("invalid context: {error}")))
}

pub(super) fn to_query(object: &str, relation: &str, user: &str) -> Result<TupleKey, Status> {
    names::key(object, relation, user).map_err(|error| invalid(format!("invalid relation: {error}")))
}

/// The filter of a read; without one, all tuples match.
pub(super) fn to_filter(asked: Option<wire::ReadRequestTupleKey>) -> Result<TupleFilter, Status> {
    const WIDE: &str = "the 'tuple_key' field was provided but the object type field is required and both the object id \
                        and user cannot be empty";
    let Some(wire::ReadRequestTupleKey { user, relation, object }) = asked else { return Ok(TupleFilter::default()) };
    if object.starts_with(':') || !object.contains(':') {
        return Err(invalid(WIDE));
    }
    let (resource_type, resource_id) = names::part(&object).map_err(|error| invalid(error.to_string()))?;
    if resource_id.is_none() && user.is_empty() {
        return Err(invalid(WIDE));
    }
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let relation = given(&relation).map(|relation| names::relation(&relation)).transpose();
    let subject = given(&user).map(|user| names::user(&user)).transpose();
    Ok(TupleFilter {
        resource_type: Some(resource_type),
        resource_id,
        relation: relation.map_err(|error| invalid(error.to_string()))?,
        subject: subject.map_err(|error| invalid(error.to_string()))?.as_ref().map(SubjectFilter::exactly),
        ..TupleFilter::default()
    })
}

pub(super) fn from_tuple(tuple: Tuple) -> wire::TupleKey {
    let Tuple { key: TupleKey { resource, relation, subject }, qualifiers } = tuple;
    let condition = qualifiers.caveat.map(|caveat| wire::RelationshipCondition {
        name: caveat.name,
        context: Some(from_json_text(&caveat.context_json).unwrap_or_default()),
    });
    wire::TupleKey {
        user: subject.to_string(),
        relation: relation.to_string(),
        object: resource.to_string(),
        condition,
    }
}

pub(super) fn from_time(TimestampMs(millis): TimestampMs) -> Timestamp {
    let nanos = (millis % 1_000) as i32 * 1_000_000;
    Timestamp { seconds: i64::try_from(millis / 1_000).unwrap_or(i64::MAX), nanos }
}

/// Converts a time to whole milliseconds. Times before 1970 become 0.
pub(super) fn to_time(time: Timestamp) -> TimestampMs {
    let millis = i128::from(time.seconds) * 1_000 + i128::from(time.nanos / 1_000_000);
    TimestampMs(u64::try_from(millis.max(0)).unwrap_or(u64::MAX))
}

pub(super) fn from_change(Change { tuple, deleted, at }: Change) -> wire::TupleChange {
    let operation = if deleted { wire::TupleOperation::Delete } else { wire::TupleOperation::Write };
    wire::TupleChange {
        tuple_key: Some(from_tuple(tuple)),
        operation: operation.into(),
        timestamp: Some(from_time(at)),
    }
}

/// Converts a user in the result of a list.
pub(super) fn from_user(SubjectRef { object, relation }: SubjectRef) -> wire::User {
    let r#type = object.object_type.to_string();
    let id = object.object_id.to_string();
    let user = match relation {
        Some(relation) => wire::user::User::Userset(wire::UsersetUser { r#type, id, relation: relation.to_string() }),
        None if object.object_id.is_wildcard() => wire::user::User::Wildcard(wire::TypedWildcard { r#type }),
        None => wire::user::User::Object(wire::Object { r#type, id }),
    };
    wire::User { user: Some(user) }
}

fn userset(object: &ObjectRef, relation: &RelationName) -> String {
    format!("{object}#{relation}")
}

/// Converts a tree of the users with a relation. Its depth is the nesting of the relation, which the schema limits.
pub(super) fn from_tree(tree: Tree) -> Node {
    let Tree { object, relation, body } = tree;
    let leaf = |value| node::Value::Leaf(Leaf { value: Some(value) });
    let nodes = |trees: Vec<Tree>| Nodes { nodes: trees.into_iter().map(from_tree).collect() };
    let value = match body {
        TreeBody::Users(users) => {
            leaf(leaf::Value::Users(Users { users: users.iter().map(ToString::to_string).collect() }))
        }
        TreeBody::Computed(computed) => leaf(leaf::Value::Computed(Computed { userset: userset(&object, &computed) })),
        TreeBody::From { tupleset, computed } => {
            let computed = computed.iter().map(|(object, relation)| Computed { userset: userset(object, relation) });
            let tupleset = userset(&object, &tupleset);
            leaf(leaf::Value::TupleToUserset(TupleToUserset { tupleset, computed: computed.collect() }))
        }
        TreeBody::Union(trees) => node::Value::Union(nodes(trees)),
        TreeBody::Intersection(trees) => node::Value::Intersection(nodes(trees)),
        TreeBody::Difference(sides) => {
            let (base, subtract) = *sides;
            let side = |tree| Some(Box::new(from_tree(tree)));
            node::Value::Difference(Box::new(Difference { base: side(base), subtract: side(subtract) }))
        }
    };
    Node { name: userset(&object, &relation), value: Some(value) }
}

// Paged lists. The continuation token is the id after which a page begins.

/// The default number of items of a page.
const DEFAULT_PAGE_SIZE: usize = 50;

/// The maximum number of items for a page.
pub(super) fn size(asked: Option<i32>) -> usize {
    asked.and_then(|size| usize::try_from(size).ok()).filter(|size| *size > 0).unwrap_or(DEFAULT_PAGE_SIZE)
}

/// The id after which the page begins.
pub(super) fn after<T>(token: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, Status> {
    if token.is_empty() {
        return Ok(None);
    }
    let id = BASE64_URL_SAFE.decode(token).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    match id.and_then(|id| parse(&id)) {
        Some(id) => Ok(Some(id)),
        None => Err(refuse(ErrorCode::InvalidContinuationToken, "Invalid continuation token")),
    }
}

/// The token for the rest of a list; empty if there is none.
pub(super) fn token<T, I: Display>(list: &ListPage<T>, id: impl Fn(&T) -> I) -> String {
    let last = list.items.last().filter(|_| list.more);
    last.map(|item| BASE64_URL_SAFE.encode(id(item).to_string())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_leads_behind_the_last_item_of_a_page() {
        let parse = |text: &str| text.parse::<u32>().ok();
        let list = |more| ListPage { items: vec![5, 7], more };
        assert_eq!(after(&token(&list(true), |item| *item), parse).expect("ours"), Some(7));
        assert_eq!(token(&list(false), |item| *item), "");
        assert_eq!(after("", parse).expect("the beginning"), None);
        for bad in ["x", "eA==", "-_"] {
            let refused = after(bad, parse).expect_err("not ours");
            assert_eq!(refused.message(), "Invalid continuation token", "{bad}");
        }
        assert_eq!((size(None), size(Some(7))), (50, 7));
    }
}
