//! Relationship filters: patterns that select tuples for reads, deletes and preconditions. A *counter* is a named
//! filter whose tuples are counted.

use serde::{Deserialize, Serialize};

use super::{CounterName, ObjectId, ObjectRef, Qualifiers, RelationName, SubjectRef, TupleKey, TypeName};

/// Selects tuples. Every field that is set must match; a filter without any field set matches all tuples of the store.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct TupleFilter {
    pub resource_type: Option<TypeName>,
    /// The resource's id. Excludes `resource_id_prefix`.
    pub resource_id: Option<ObjectId>,
    /// What the resource's id begins with.
    pub resource_id_prefix: Option<String>,
    pub relation: Option<RelationName>,
    pub subject: Option<SubjectFilter>,
    /// The caveat and expiration of the tuple. The last field, since it was added later: filters are part of log
    /// entries, whose encoding follows the order of fields. No release was made before it was added.
    pub traits: Option<TraitFilter>,
}

/// Selects tuples with exactly these traits, no more and no less. The caveat's context and the time of expiration do
/// not matter.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct TraitFilter {
    pub caveat: Option<String>,
    /// Whether there is an expiration, past or not.
    pub expires: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SubjectFilter {
    pub subject_type: TypeName,
    /// The subject's id; the wildcard id matches wildcard tuples only.
    pub subject_id: Option<ObjectId>,
    pub relation: SubjectRelationFilter,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum SubjectRelationFilter {
    #[default]
    Any,
    /// Only subjects that are objects themselves, or the wildcard of all of them.
    Direct,
    Relation(RelationName),
    /// Only subjects that are objects themselves, without the wildcard.
    Concrete,
}

impl TupleFilter {
    /// The filters for all tuples that name `object`: as their resource, and as their subject, with or without a relation.
    pub fn of_object(ObjectRef { object_type, object_id }: &ObjectRef) -> [Self; 2] {
        let subject = SubjectFilter {
            subject_type: object_type.clone(),
            subject_id: Some(object_id.clone()),
            relation: SubjectRelationFilter::Any,
        };
        [
            Self { resource_type: Some(object_type.clone()), resource_id: Some(object_id.clone()), ..Self::default() },
            Self { subject: Some(subject), ..Self::default() },
        ]
    }

    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the filter matches the tuple of `key` with these qualifiers.
    pub fn matches_qualified(&self, key: &TupleKey, qualifiers: &Qualifiers) -> bool {
        self.matches(key) && self.traits.as_ref().is_none_or(|traits| traits.matches(qualifiers))
    }

    /// Whether the filter matches `key`. Ignores the traits of the filter.
    pub fn matches(&self, key: &TupleKey) -> bool {
        self.resource_type.as_ref().is_none_or(|t| *t == key.resource.object_type)
            && self.resource_id.as_ref().is_none_or(|id| *id == key.resource.object_id)
            && self.resource_id_prefix.as_ref().is_none_or(|p| key.resource.object_id.as_str().starts_with(p))
            && self.relation.as_ref().is_none_or(|r| *r == key.relation)
            && self.subject.as_ref().is_none_or(|s| s.matches(key))
    }
}

impl TraitFilter {
    /// Whether the filter matches a tuple with these qualifiers.
    pub fn matches(&self, qualifiers: &Qualifiers) -> bool {
        let caveat = qualifiers.caveat.as_ref().map(|caveat| caveat.name.as_str());
        self.caveat.as_deref() == caveat && self.expires == qualifiers.expires_at.is_some()
    }
}

impl SubjectFilter {
    /// A filter for exactly one subject: an object, a wildcard, or a userset.
    pub fn exactly(subject: &SubjectRef) -> Self {
        let relation = match &subject.relation {
            None => SubjectRelationFilter::Direct,
            Some(relation) => SubjectRelationFilter::Relation(relation.clone()),
        };
        let object = &subject.object;
        Self { subject_type: object.object_type.clone(), subject_id: Some(object.object_id.clone()), relation }
    }

    fn matches(&self, key: &TupleKey) -> bool {
        let subject = &key.subject;
        let relation_fits = match &self.relation {
            SubjectRelationFilter::Any => true,
            SubjectRelationFilter::Direct => subject.relation.is_none(),
            SubjectRelationFilter::Relation(wanted) => subject.relation.as_ref() == Some(wanted),
            SubjectRelationFilter::Concrete => subject.relation.is_none() && !subject.is_wildcard(),
        };
        self.subject_type == subject.object.object_type
            && self.subject_id.as_ref().is_none_or(|id| *id == subject.object.object_id)
            && relation_fits
    }
}

// Counters of relationships: a name for a filter.

/// A named filter whose tuples are counted.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Counter {
    /// Unique within a store.
    pub name: CounterName,
    pub filter: TupleFilter,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{CaveatUse, ObjectRef, TimestampMs};

    #[test]
    fn subject_relations_tell_objects_wildcards_and_usersets_apart() {
        let relation = RelationName::new("member").expect("valid");
        let cases = [
            (SubjectRelationFilter::Any, [true, true, true]),
            (SubjectRelationFilter::Direct, [true, true, false]),
            (SubjectRelationFilter::Concrete, [true, false, false]),
            (SubjectRelationFilter::Relation(relation), [false, false, true]),
        ];
        for (relation, expected) in cases {
            let filter = TupleFilter {
                subject: Some(SubjectFilter {
                    subject_type: TypeName::new("team").expect("valid"),
                    subject_id: None,
                    relation,
                }),
                ..TupleFilter::default()
            };
            let found = [("a", ""), ("*", ""), ("a", "member")].map(|(id, relation)| {
                let key = TupleKey {
                    resource: ObjectRef::new("doc", "1").expect("valid"),
                    relation: RelationName::new("viewer").expect("valid"),
                    subject: SubjectRef::new("team", id, relation).expect("valid"),
                };
                filter.matches(&key)
            });
            assert_eq!(found, expected, "{filter:?}");
        }
    }

    #[test]
    fn traits_are_matched_exactly() {
        let qualifiers = |caveat: Option<&str>, expires: bool| Qualifiers {
            caveat: caveat.map(|name| CaveatUse { name: name.to_owned(), context_json: String::new() }),
            expires_at: expires.then_some(TimestampMs(5)),
        };
        let kinds = [(None, false), (Some("odd"), false), (Some("even"), false), (None, true), (Some("odd"), true)];
        for (caveat, expires) in kinds {
            let filter = TraitFilter { caveat: caveat.map(str::to_owned), expires };
            for (other, other_expires) in kinds {
                let found = filter.matches(&qualifiers(other, other_expires));
                assert_eq!(found, (caveat, expires) == (other, other_expires), "{filter:?} {other:?} {other_expires}");
            }
        }
    }
}
