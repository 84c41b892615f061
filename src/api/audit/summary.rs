//! The content of a request, as recorded in the audit log. Long lists are truncated, with the number of omitted items.
//! Metadata are not recorded, and values of caveats only as far as the operator allows.

use quorate_audit::{NameSet, question_text as question, relationship_text};
pub(crate) use quorate_audit::{TruncatedList, resource_lookup as resources, subject_lookup as subjects};
use quorate_core::model::{
    Floor, IdempotencyKey, RolloutShare, SchemaVersionId, Tuple, TupleFilter, TupleUpdate, TypeName, UpdateKind,
};
use quorate_runtime::request_attributes::recording_policy;
use quorate_service::{CheckItem, DeleteTuples, WriteTuples};
use serde_json::{Value, json};

/// The maximum number of bytes of a text that the client chose.
const TEXT: usize = 256;

fn with(mut value: Value, more: &[(&str, Value)]) -> Value {
    if let Value::Object(fields) = &mut value {
        fields.extend(more.iter().filter(|(_, v)| !v.is_null()).map(|(name, v)| ((*name).to_owned(), v.clone())));
    }
    value
}

/// A relationship, with its qualifiers.
pub(crate) fn tuple(tuple: &Tuple) -> String {
    let policy = recording_policy();
    relationship_text(tuple, policy.as_ref().map_or(&NameSet::default(), |policy| &policy.caveat_values))
}

/// A question with contextual relationships.
pub(crate) fn with_contextual(question: Value, tuples: &[Tuple]) -> Value {
    let tuples =
        if tuples.is_empty() { Value::Null } else { TruncatedList::of(tuples, tuple).to_value("relationships") };
    with(question, &[("brought", tuples)])
}

fn idempotency(key: Option<&IdempotencyKey>) -> Value {
    key.map_or(Value::Null, |key| key.as_str().into())
}

fn count(items: usize) -> Value {
    if items == 0 { Value::Null } else { items.into() }
}

/// A write.
pub(crate) fn write(request: &WriteTuples) -> Value {
    let update = |TupleUpdate { kind, tuple: changed }: &TupleUpdate| {
        let kind = match kind {
            UpdateKind::Create | UpdateKind::CreateValue => "create",
            UpdateKind::Touch | UpdateKind::TouchValue => "touch",
            UpdateKind::Delete => "delete",
        };
        format!("{kind} {}", tuple(changed))
    };
    let value = TruncatedList::of(&request.updates, update).to_value("relationships");
    let preconditions = count(request.preconditions.len());
    let key = idempotency(request.key.as_ref());
    with(value, &[("preconditions", preconditions), ("idempotency_key", key)])
}

/// A deletion by filter.
pub(crate) fn delete(request: &DeleteTuples) -> Value {
    let preconditions = count(request.preconditions.len());
    let key = idempotency(request.key.as_ref());
    let value = json!({ "delete": filter(&request.filter) });
    with(value, &[("limit", count(request.limit)), ("preconditions", preconditions), ("idempotency_key", key)])
}

/// A filter, without the parts that are not set.
pub(crate) fn filter(filter: &TupleFilter) -> Value {
    fn without_nulls(value: Value) -> Value {
        match value {
            Value::Object(fields) => {
                let set = fields.into_iter().filter(|(_, value)| !value.is_null());
                Value::Object(set.map(|(name, value)| (name, without_nulls(value))).collect())
            }
            other => other,
        }
    }
    serde_json::to_value(filter).map_or(Value::Null, without_nulls)
}

/// A schema, by its digest.
pub(crate) fn schema(text: &str, key: Option<&IdempotencyKey>) -> Value {
    let digest = blake3::hash(text.as_bytes()).to_hex().to_string();
    let value = json!({ "schema": { "blake3": digest, "bytes": text.len() } });
    with(value, &[("idempotency_key", idempotency(key))])
}

/// A version of a schema, and the share of requests for it.
pub(crate) fn schema_version(version: Option<SchemaVersionId>, share: Option<RolloutShare>) -> Value {
    let text = |value: Option<String>| value.map_or(Value::Null, Value::from);
    let version = text(version.map(|it| it.to_string()));
    let share = text(share.map(|it| it.to_string()));
    with(json!({}), &[("schema_version", version), ("share", share)])
}

/// A change to a counter; without a filter it is unregistered.
pub(crate) fn counter(name: &str, counted: Option<&TupleFilter>, key: Option<&IdempotencyKey>) -> Value {
    let value = json!({ "counter": name });
    with(value, &[("filter", counted.map_or(Value::Null, filter)), ("idempotency_key", idempotency(key))])
}

/// The new set of all floors of the store.
pub(crate) fn floors<'a>(floors: impl Iterator<Item = (&'a TypeName, &'a Floor)>) -> Value {
    TruncatedList::of(floors, |(name, floor)| format!("{name}={floor}")).to_value("floors")
}

/// A join.
pub(crate) fn join(peers: &[String], learner: bool) -> Value {
    let peers = TruncatedList::of(peers, |peer| peer.chars().take(TEXT).collect());
    with(peers.to_value("peers"), &[("learner", learner.into())])
}

/// A check.
pub(crate) fn check(item: &CheckItem) -> Value {
    json!({ "check": question(item) })
}

/// Many checks.
pub(crate) fn checks(items: &[CheckItem]) -> Value {
    TruncatedList::of(items, question).to_value("checks")
}

/// A read.
pub(crate) fn read(of: &TupleFilter) -> Value {
    json!({ "read": filter(of) })
}

/// An export.
pub(crate) fn export(of: Option<&TupleFilter>) -> Value {
    json!({ "export": of.map_or_else(|| Value::from("everything"), filter) })
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{CaveatUse, ObjectRef, Qualifiers, RelationName, SubjectRef, TimestampMs, TupleKey};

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
        let value = write(&request);
        assert_eq!((&value["count"], &value["left_out"]), (&json!(1000), &json!(900)));
        assert_eq!(value["relationships"][99], "touch document:99#viewer@user:tom");
        assert!(value.get("preconditions").is_none() && value.get("idempotency_key").is_none());
    }

    #[test]
    fn what_qualifies_a_relationship_is_named_and_its_values_are_not_told() {
        let text = tuple(&relationship(1, Some("by_pin")));
        assert_eq!(text, "document:1#viewer@user:tom[by_pin][expires at 7 ms]");
        let long = TruncatedList::of([1, 2], |_| "x".repeat(quorate_audit::LIST_BYTES)).to_value("texts");
        assert_eq!((long["texts"].as_array().map(Vec::len), &long["left_out"]), (Some(1), &json!(1)));
    }

    #[test]
    fn a_filter_tells_what_is_set() {
        let set = TupleFilter { resource_type: TypeName::new("document").ok(), ..TupleFilter::default() };
        assert_eq!(filter(&set), json!({ "resource_type": "document" }));
    }

    #[test]
    fn of_a_check_and_a_schema_no_value_is_told() {
        let key = relationship(1, None).key;
        let item = CheckItem {
            resource: key.resource,
            permission: key.relation,
            subject: key.subject,
            context: quorate_core::caveat::CaveatContext::from_json_text(r#"{"pin":"1234"}"#).expect("a context"),
        };
        assert_eq!(check(&item), json!({ "check": "document:1#viewer@user:tom" }));
        let told = schema("definition secret {}", None).to_string();
        assert!(!told.contains("secret") && told.contains("\"bytes\":20"), "{told}");
    }
}
