//! Summarizes the content of a request for its line in the audit log. Long lists are truncated, with the number of
//! omitted items; the lists of writes continue in further lines.
//! Metadata are not recorded, and values of caveats only as far as the operator allows.

use std::fmt::Display;

use quorate_audit::{
    AdminRequest, ExportScope, FilterSummary, Lookup, NameSet, RequestSummary, SchemaDigest, query_text,
    relationship_text,
};
pub(crate) use quorate_audit::{TruncatedList, resource_lookup as resources, subject_lookup as subjects};
use quorate_core::model::{
    Floor, IdempotencyKey, RolloutShare, SchemaVersionId, Tuple, TupleFilter, TupleUpdate, TypeName, UpdateKind,
};
use quorate_runtime::request_attributes::{note_further_item, recording_policy};
use quorate_service::{CheckItem, DeleteTuples, SetRelation, Watch, WriteTuples};

/// The maximum length of the address of a peer, which the client chose.
const MAX_PEER_CHARACTERS: usize = 256;

pub(crate) fn tuple(tuple: &Tuple) -> String {
    let policy = recording_policy();
    relationship_text(tuple, policy.as_ref().map_or(&NameSet::default(), |policy| &policy.caveat_values))
}

/// Adds an item to the list of a change, or, if that has no room, to its further lines.
pub(crate) fn add_changed(list: &mut TruncatedList, item: impl Fn() -> String) {
    if !list.include(&item) {
        note_further_item(item);
    }
}

pub(crate) fn changed<T: Copy>(items: impl IntoIterator<Item = T>, text: impl Fn(T) -> String) -> TruncatedList {
    let mut list = TruncatedList::default();
    items.into_iter().for_each(|item| add_changed(&mut list, || text(item)));
    list
}

pub(crate) fn with_contextual(query: RequestSummary, tuples: &[Tuple]) -> RequestSummary {
    query.with_contextual(&TruncatedList::from_items(tuples, tuple))
}

fn key_text(key: Option<&IdempotencyKey>) -> Option<String> {
    key.map(|key| key.as_str().to_owned())
}

pub(crate) fn write(request: &WriteTuples) -> RequestSummary {
    write_or_set(request, None)
}

pub(crate) fn set(request: &SetRelation) -> RequestSummary {
    write_or_set(&request.write, Some(FilterSummary::from(&request.filter())))
}

fn write_or_set(request: &WriteTuples, set_relation: Option<FilterSummary>) -> RequestSummary {
    let update = |TupleUpdate { kind, tuple: updated }: &TupleUpdate| {
        let kind = match kind {
            UpdateKind::Create | UpdateKind::CreateValue => "create",
            UpdateKind::Touch | UpdateKind::TouchValue => "touch",
            UpdateKind::Delete => "delete",
        };
        format!("{kind} {}", tuple(updated))
    };
    let updates = changed(&request.updates, update);
    RequestSummary::Write {
        set_relation,
        relationships: updates.shown().to_vec(),
        size: updates.size(),
        preconditions: request.preconditions.len(),
        idempotency_key: key_text(request.key.as_ref()),
    }
}

pub(crate) fn delete(request: &DeleteTuples) -> RequestSummary {
    RequestSummary::Delete {
        delete: FilterSummary::from(&request.filter),
        limit: request.limit,
        preconditions: request.preconditions.len(),
        idempotency_key: key_text(request.key.as_ref()),
    }
}

pub(crate) fn schema(text: &str, key: Option<&IdempotencyKey>) -> AdminRequest {
    let schema = SchemaDigest { blake3: blake3::hash(text.as_bytes()).to_hex().to_string(), bytes: text.len() };
    AdminRequest::Schema { schema, idempotency_key: key_text(key) }
}

/// A version of a schema, and the share of requests for it.
pub(crate) fn schema_version(version: SchemaVersionId, share: Option<RolloutShare>) -> AdminRequest {
    AdminRequest::SchemaVersion { schema_version: version.to_string(), share: share.map(|share| share.to_string()) }
}

/// A change to a counter; without a filter it is unregistered.
pub(crate) fn counter(name: &str, filter: Option<&TupleFilter>, key: Option<&IdempotencyKey>) -> AdminRequest {
    let filter = filter.map(|filter| Box::new(filter.into()));
    AdminRequest::Counter { counter: name.to_owned(), filter, idempotency_key: key_text(key) }
}

/// The new set of all floors of the store.
pub(crate) fn floors<'a>(floors: impl Iterator<Item = (&'a TypeName, &'a Floor)>) -> AdminRequest {
    let floors = changed(floors, |(name, floor)| format!("{name}={floor}"));
    AdminRequest::Floors { floors: floors.shown().to_vec(), size: floors.size() }
}

pub(crate) fn join(peers: &[String], learner: bool) -> AdminRequest {
    let peers = TruncatedList::from_items(peers, |peer| peer.chars().take(MAX_PEER_CHARACTERS).collect());
    AdminRequest::Join { peers: peers.shown().to_vec(), size: peers.size(), learner }
}

pub(crate) fn check(item: &CheckItem) -> RequestSummary {
    RequestSummary::check(query_text(item))
}

pub(crate) fn checks(items: &[CheckItem]) -> RequestSummary {
    RequestSummary::checks(&TruncatedList::from_items(items, query_text))
}

pub(crate) fn expand(resource: &impl Display, permission: &impl Display) -> RequestSummary {
    Lookup::Expand { expand: format!("{resource}#{permission}") }.into()
}

pub(crate) fn read(filter: &TupleFilter) -> RequestSummary {
    RequestSummary::Read { read: filter.into() }
}

/// A watch, as a read of all that it may show.
pub(crate) fn watch(watch: &Watch) -> RequestSummary {
    match (&watch.filters[..], &watch.object_types[..]) {
        ([filter], _) => read(filter),
        (_, [only]) => read(&TupleFilter { resource_type: Some(only.clone()), ..TupleFilter::default() }),
        _ => read(&TupleFilter::default()),
    }
}

pub(crate) fn export(filter: Option<&TupleFilter>) -> RequestSummary {
    let export = filter.map_or(ExportScope::Everything, |filter| ExportScope::Filter(Box::new(filter.into())));
    RequestSummary::Export { export }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{CaveatUse, ObjectRef, Qualifiers, RelationName, SubjectRef, TimestampMs, TupleKey};
    use serde_json::json;

    use super::*;

    fn relationship(number: usize, caveat: Option<&str>) -> Tuple {
        let key = TupleKey {
            resource: ObjectRef::new("document", &number.to_string()).expect("valid"),
            relation: RelationName::new("viewer").expect("valid"),
            subject: SubjectRef::new("user", "tom", "").expect("valid"),
        };
        let secret = |name: &str| CaveatUse { name: name.to_owned(), context_json: r#"{"pin":"1234"}"#.to_owned() };
        let qualifiers = Qualifiers { caveat: caveat.map(secret), expires_at: caveat.map(|_| TimestampMs(7)) };
        Tuple { key, qualifiers }
    }

    #[test]
    fn a_long_write_is_counted_and_cut() {
        let update = |number| TupleUpdate { kind: UpdateKind::Touch, tuple: relationship(number, None) };
        let request = WriteTuples { updates: (0..1000).map(update).collect(), ..WriteTuples::default() };
        let value = json!(write(&request));
        assert_eq!((&value["count"], &value["left_out"]), (&json!(1000), &json!(900)));
        assert_eq!(value["relationships"][99], "touch document:99#viewer@user:tom");
        assert!(value.get("preconditions").is_none() && value.get("idempotency_key").is_none());
    }

    #[test]
    fn a_summary_names_caveat_and_expiration_but_no_caveat_values() {
        let text = tuple(&relationship(1, Some("by_pin")));
        assert_eq!(text, "document:1#viewer@user:tom[by_pin][expires at 7 ms]");
        let long = TruncatedList::from_items([1, 2], |_| "x".repeat(quorate_audit::LIST_BYTES));
        assert_eq!((long.shown().len(), long.size().left_out), (1, 1));
    }

    #[test]
    fn the_summary_of_a_filter_has_only_the_fields_that_are_set() {
        let set = TupleFilter { resource_type: TypeName::new("document").ok(), ..TupleFilter::default() };
        assert_eq!(json!(read(&set)), json!({ "read": { "resource_type": "document" } }));
    }

    #[test]
    fn summaries_omit_the_context_of_a_check_and_the_text_of_a_schema() {
        let key = relationship(1, None).key;
        let item = CheckItem {
            resource: key.resource,
            permission: key.relation,
            subject: key.subject,
            context: quorate_core::caveat::CaveatContext::from_json_text(r#"{"pin":"1234"}"#).expect("a context"),
        };
        assert_eq!(json!(check(&item)), json!({ "check": "document:1#viewer@user:tom" }));
        let told = json!(schema("definition secret {}", None)).to_string();
        assert!(!told.contains("secret") && told.contains("\"bytes\":20"), "{told}");
    }
}
