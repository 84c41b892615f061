//! Computes a compact summary of the data on one side of a migration, for `quorate migrate verify`: the number of
//! relationships of each type, and sums of the hashes of all relationships.
//!
//! The order of the relationships does not affect a sum. Two sides with equal sums have the same relationships, except
//! with a probability of one in 2^128.

use std::collections::BTreeMap;

use quorate_validation::text_format::relationship_syntax::{RelationshipText, wire_subject_to_text};
use quorate_wire::authzed::v1::Relationship;

/// The number of sums. Each covers a part of the relationships.
pub(super) const BUCKETS: usize = 1 << 14;

/// Formats a relationship as text. Relationships that are equal for checks have the same text.
pub(super) fn text(relationship: &Relationship) -> String {
    let mut relationship = relationship.clone();
    if let Some(at) = &mut relationship.optional_expires_at {
        // Truncate to milliseconds, the precision of Quorate.
        at.nanos = at.nanos.div_euclid(1_000_000) * 1_000_000;
    }
    if let Some(subject) = &mut relationship.subject
        && subject.optional_relation == "..."
    {
        subject.optional_relation.clear();
    }
    RelationshipText::from_wire(relationship).to_string()
}

/// Formats the subject of a relationship, which a check can ask about.
pub(super) fn subject_text(relationship: &Relationship) -> String {
    wire_subject_to_text(relationship.subject.clone().unwrap_or_default())
}

pub(super) fn hash(text: &str) -> u128 {
    let hash = blake3::hash(text.as_bytes());
    u128::from_be_bytes(hash.as_bytes()[..16].try_into().expect("a hash is longer than that"))
}

/// The bucket that a hash belongs to.
pub(super) fn bucket(hash: u128) -> usize {
    usize::try_from(hash % BUCKETS as u128).expect("below the number of buckets")
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Sum {
    count: u64,
    hashes: u128,
}

/// The summary of a side's data.
#[derive(Debug)]
pub(super) struct Fingerprint {
    counts: BTreeMap<String, u64>,
    sums: Vec<Sum>,
}

impl Fingerprint {
    pub(super) fn new() -> Self {
        Self { counts: BTreeMap::new(), sums: vec![Sum::default(); BUCKETS] }
    }

    /// Adds a relationship, and returns its hash.
    pub(super) fn add(&mut self, relationship: &Relationship) -> u128 {
        let hash = hash(&text(relationship));
        let sum = &mut self.sums[bucket(hash)];
        *sum = Sum { count: sum.count + 1, hashes: sum.hashes.wrapping_add(hash) };
        let name = relationship.resource.as_ref().map(|it| it.object_type.as_str()).unwrap_or_default();
        match self.counts.get_mut(name) {
            Some(count) => *count += 1,
            None => {
                self.counts.insert(name.to_owned(), 1);
            }
        }
        hash
    }

    /// The buckets in which the other side differs.
    pub(super) fn differing(&self, other: &Self) -> Vec<usize> {
        (0..BUCKETS).filter(|at| self.sums[*at] != other.sums[*at]).collect()
    }

    pub(super) fn count(&self) -> u64 {
        self.counts.values().sum()
    }

    pub(super) fn types(&self) -> impl Iterator<Item = &String> {
        self.counts.keys()
    }

    pub(super) fn count_of(&self, name: &str) -> u64 {
        self.counts.get(name).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use quorate_validation::text_format::relationship_syntax::{parse_tuple, relationship_to_wire};

    use super::*;

    fn fingerprint(texts: &[&str]) -> Fingerprint {
        let mut fingerprint = Fingerprint::new();
        for text in texts {
            fingerprint.add(&relationship_to_wire(&parse_tuple(text).expect("a relationship")));
        }
        fingerprint
    }

    #[test]
    fn the_fingerprint_depends_on_everything_but_order() {
        let one = "doc:1#viewer@user:a[cave:{\"x\":1}]";
        let two = "team:1#member@user:a";
        assert_eq!(fingerprint(&[one, two]).differing(&fingerprint(&[two, one])), [0usize; 0]);
        assert_eq!((fingerprint(&[one, two]).count(), fingerprint(&[one, two]).count_of("doc")), (2, 1));
        for other in [
            "doc:1#viewer@user:a[cave:{\"x\":2}]",
            "doc:1#viewer@user:a[cave]",
            "doc:1#viewer@user:a",
            "doc:1#viewer@user:a[cave:{\"x\":1}][expiration:2030-01-01T00:00:00Z]",
            "doc:1#viewer@user:a#member[cave:{\"x\":1}]",
        ] {
            assert!(!fingerprint(&[one, two]).differing(&fingerprint(&[other, two])).is_empty(), "{other}");
        }
        // One text twice must differ from another text twice.
        assert!(!fingerprint(&[one, one]).differing(&fingerprint(&[two, two])).is_empty());
        assert!(!fingerprint(&[one]).differing(&fingerprint(&[one, one])).is_empty());
    }

    #[test]
    fn equivalent_relationships_have_the_same_text() {
        let mut relationship = relationship_to_wire(&parse_tuple("doc:1#viewer@user:a").expect("a relationship"));
        let plain = text(&relationship);
        relationship.subject.as_mut().expect("one").optional_relation = "...".to_owned();
        assert_eq!(text(&relationship), plain);
        relationship.optional_expires_at = Some(prost_types::Timestamp { seconds: 9, nanos: 123_456_789 });
        assert!(text(&relationship).ends_with("[expiration:1970-01-01T00:00:09.123Z]"), "{}", text(&relationship));
    }
}
