//! Tests that the in-memory graph distinguishes kinds of relationships (such as `doc#viewer@user`) with similar names.

use super::key;
use crate::graph::relationship_kinds::{RelationshipKinds, names_of};
use crate::store::Probe;

#[test]
fn kinds_with_similar_names_are_told_apart() {
    let keys = [
        "doc:a#viewer@user:b",
        "doc:a#viewer@user:b#viewer",
        "doc:a#view@user:b",
        "docs:a#viewer@user:b",
        "doc:a#viewer@users:b",
        "doc:a#viewer@use:b#rviewer",
        "user:a#viewer@doc:b",
    ]
    .map(key);
    let mut kinds = RelationshipKinds::default();
    let numbers = keys.each_ref().map(|key| {
        assert_eq!(kinds.find(names_of(Probe::of(key))), None, "{key}");
        kinds.add(key).unwrap()
    });
    for (key, number) in keys.iter().zip(numbers) {
        assert_eq!(kinds.find(names_of(Probe::of(key))), Some(number), "{key}");
        let called = numbers.iter().filter(|other| kinds.is_called(**other, names_of(Probe::of(key))));
        assert_eq!(called.count(), 1, "{key}");
    }
}
