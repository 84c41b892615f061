//! Serializes a request to a canonical JSON text, which is the same in all versions of Quorate. The digest of that text
//! lets any node recognize a repeated write, or the request that a cursor belongs to.
//!
//! Invariant: the field names and their order are defined here, and not taken from the core's types, which may change.
//! Fields that are added to requests later are omitted from the text when unset, so that older requests keep their
//! digest.

use std::collections::BTreeSet;

use quorate_core::model::{
    self, ObjectRef, PreconditionKind, RelationName, SourceName, StoreId, SubjectRelationFilter, SuspensionTerms,
    TupleFilter, UpdateKind,
};
use serde::Serialize;

use crate::{Consistency, Undo};

/// A write that its client may send again.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RepeatableWrite<'a> {
    Tuples {
        updates: &'a [model::TupleUpdate],
        preconditions: &'a [model::Precondition],
        metadata_json: &'a str,
    },
    /// A write that also deletes the other tuples that match the filter.
    Set {
        filter: &'a TupleFilter,
        updates: &'a [model::TupleUpdate],
        preconditions: &'a [model::Precondition],
        metadata_json: &'a str,
    },
    /// Deletion by filter. With a cursor, it continues an earlier one.
    Deletion {
        filter: &'a TupleFilter,
        preconditions: &'a [model::Precondition],
        limit: usize,
        allow_partial: bool,
        metadata_json: &'a str,
        cursor: Option<&'a str>,
    },
    /// Deletion of an object, written as `type:id`.
    ObjectDeletion {
        object: &'a str,
    },
    Schema {
        text: &'a str,
    },
    /// A schema that is kept beside the active one.
    Candidate {
        text: &'a str,
    },
    /// A counter of the relationships that match the filter; `None` removes it.
    Counter {
        name: &'a str,
        filter: Option<&'a TupleFilter>,
    },
    Suspend {
        all_stores: bool,
        subjects: &'a BTreeSet<ObjectRef>,
        terms: &'a SuspensionTerms,
    },
    Resume {
        all_stores: bool,
        subjects: &'a BTreeSet<ObjectRef>,
        origin: Option<&'a SourceName>,
    },
    /// One part of an undo.
    Undo(&'a Undo),
}

/// The parts of a read that must stay the same from page to page.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PagedRead<'a> {
    Read {
        consistency: &'a Consistency,
        filter: &'a TupleFilter,
        limit: usize,
    },
    /// A lookup of resources: their type, the permission, and the three names of the subject.
    Resources {
        names: [&'a str; 5],
        consistency: &'a Consistency,
        context: &'a str,
        limit: usize,
    },
    /// A lookup of subjects: the two names of the resource, the permission, and the subjects' type and relation.
    Subjects {
        names: [&'a str; 5],
        consistency: &'a Consistency,
        context: &'a str,
        wildcards: bool,
        limit: usize,
    },
    Export {
        filter: Option<&'a TupleFilter>,
    },
    /// The changes to objects of one type, or of all types.
    Changes {
        object_type: Option<&'a str>,
    },
    /// A deletion that continues an earlier one.
    Deletion {
        filter: &'a TupleFilter,
        limit: usize,
    },
}

impl RepeatableWrite<'_> {
    pub(crate) fn to_json(self) -> Vec<u8> {
        match self {
            Self::Tuples { updates, preconditions, metadata_json } => {
                let updates: Vec<_> = updates.iter().map(Update::from).collect();
                json(&("write", (updates, conditions(preconditions), metadata_json)))
            }
            Self::Set { filter, updates, preconditions, metadata_json } => {
                // A client may keep the subjects in a set, whose order differs from one attempt to the next.
                let mut updates: Vec<_> = updates.iter().collect();
                updates.sort_by(|a, b| a.tuple.key.cmp(&b.tuple.key));
                let updates: Vec<_> = updates.into_iter().map(Update::from).collect();
                json(&("set", (Filter::from(filter), updates, conditions(preconditions), metadata_json)))
            }
            Self::Deletion { filter, preconditions, limit, allow_partial, metadata_json, cursor } => {
                let conditions = conditions(preconditions);
                let asked = (Filter::from(filter), conditions, limit, allow_partial, metadata_json);
                match cursor {
                    None => json(&("delete", asked)),
                    Some(cursor) => json(&("delete", (asked, cursor))),
                }
            }
            Self::ObjectDeletion { object } => json(&("delete_object", object)),
            Self::Schema { text } => json(&("schema", text)),
            Self::Candidate { text } => json(&("candidate", text)),
            Self::Counter { name, filter } => json(&("counter", (name, filter.map(Filter::from)))),
            // A retry may have another API key.
            Self::Suspend { all_stores, subjects, terms: SuspensionTerms { origin, key: _, reason, until } } => {
                let origin = origin.as_ref().map(SourceName::as_str);
                json(&("suspend", (all_stores, sorted_names(subjects), origin, reason, until.map(|until| until.0))))
            }
            Self::Resume { all_stores, subjects, origin } => {
                json(&("resume", (all_stores, sorted_names(subjects), origin.map(SourceName::as_str))))
            }
            Self::Undo(Undo { zookie, operation, allows_new_access, cursor, dry_run: _, key: _ }) => {
                json(&("undo", (zookie, operation, allows_new_access, cursor)))
            }
        }
    }
}

fn sorted_names(subjects: &BTreeSet<ObjectRef>) -> BTreeSet<String> {
    subjects.iter().map(ToString::to_string).collect()
}

impl PagedRead<'_> {
    /// The text of a request to `store`.
    pub(crate) fn to_json(self, store: StoreId) -> Vec<u8> {
        let store = store.get();
        match self {
            Self::Read { consistency, filter, limit } => {
                json(&(store, Read { consistency: consistency.into(), filter: filter.into(), limit }))
            }
            Self::Resources { names, consistency, context, limit } => {
                let consistency = consistency.into();
                json(&(store, Resources { lookup_resources: names, consistency, context, limit }))
            }
            Self::Subjects { names, consistency, context, wildcards, limit } => {
                json(&(store, ("lookup_subjects", names, Freshness::from(consistency), context, wildcards, limit)))
            }
            Self::Export { filter } => json(&(store, Export { filter: filter.map(Filter::from) })),
            Self::Changes { object_type } => json(&(store, ("changes", object_type))),
            Self::Deletion { filter, limit } => json(&(store, ("delete", Filter::from(filter), limit))),
        }
    }
}

fn json(asked: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(asked).expect("a request is plain data with string keys")
}

#[derive(Serialize)]
struct Read<'a> {
    consistency: Freshness<'a>,
    filter: Filter<'a>,
    limit: usize,
}

#[derive(Serialize)]
struct Resources<'a> {
    lookup_resources: [&'a str; 5],
    consistency: Freshness<'a>,
    context: &'a str,
    limit: usize,
}

#[derive(Serialize)]
struct Export<'a> {
    #[serde(rename = "Export")]
    filter: Option<Filter<'a>>,
}

#[derive(Serialize)]
enum Freshness<'a> {
    MinimizeLatency,
    FullyConsistent,
    AtLeastAsFresh(&'a str),
    AtExactSnapshot(&'a str),
}

impl<'a> From<&'a Consistency> for Freshness<'a> {
    fn from(consistency: &'a Consistency) -> Self {
        match consistency {
            Consistency::MinimizeLatency => Self::MinimizeLatency,
            Consistency::FullyConsistent => Self::FullyConsistent,
            Consistency::AtLeastAsFresh(token) => Self::AtLeastAsFresh(token),
            Consistency::AtExactSnapshot(token) => Self::AtExactSnapshot(token),
        }
    }
}

#[derive(Serialize)]
struct Update<'a> {
    kind: &'static str,
    tuple: Tuple<'a>,
}

impl<'a> From<&'a model::TupleUpdate> for Update<'a> {
    fn from(model::TupleUpdate { kind, tuple }: &'a model::TupleUpdate) -> Self {
        let model::Tuple { key: model::TupleKey { resource, relation, subject }, qualifiers } = tuple;
        let model::SubjectRef { object, relation: of_subject } = subject;
        let model::Qualifiers { caveat, expires_at } = qualifiers;
        let subject = Subject { object: object.into(), relation: of_subject.as_ref().map(RelationName::as_str) };
        let caveat = caveat.as_ref().map(|model::CaveatUse { name, context_json }| Caveat { name, context_json });
        let kind = match kind {
            UpdateKind::Create | UpdateKind::CreateValue => "Create",
            UpdateKind::Touch | UpdateKind::TouchValue => "Touch",
            UpdateKind::Delete => "Delete",
        };
        let key = Key { resource: resource.into(), relation: relation.as_str(), subject };
        Self { kind, tuple: Tuple { key, qualifiers: Qualifiers { caveat, expires_at: expires_at.map(|at| at.0) } } }
    }
}

#[derive(Serialize)]
struct Tuple<'a> {
    key: Key<'a>,
    qualifiers: Qualifiers<'a>,
}

#[derive(Serialize)]
struct Key<'a> {
    resource: Object<'a>,
    relation: &'a str,
    subject: Subject<'a>,
}

#[derive(Serialize)]
struct Object<'a> {
    object_type: &'a str,
    object_id: &'a str,
}

impl<'a> From<&'a model::ObjectRef> for Object<'a> {
    fn from(model::ObjectRef { object_type, object_id }: &'a model::ObjectRef) -> Self {
        Self { object_type: object_type.as_str(), object_id: object_id.as_str() }
    }
}

#[derive(Serialize)]
struct Subject<'a> {
    object: Object<'a>,
    relation: Option<&'a str>,
}

#[derive(Serialize)]
struct Qualifiers<'a> {
    caveat: Option<Caveat<'a>>,
    expires_at: Option<u64>,
}

#[derive(Serialize)]
struct Caveat<'a> {
    name: &'a str,
    context_json: &'a str,
}

#[derive(Serialize)]
struct Condition<'a> {
    kind: &'static str,
    filter: Filter<'a>,
}

impl<'a> From<&'a model::Precondition> for Condition<'a> {
    fn from(model::Precondition { kind, filter }: &'a model::Precondition) -> Self {
        let kind = match kind {
            PreconditionKind::MustMatch => "MustMatch",
            PreconditionKind::MustNotMatch => "MustNotMatch",
        };
        Self { kind, filter: filter.into() }
    }
}

fn conditions(preconditions: &[model::Precondition]) -> Vec<Condition<'_>> {
    preconditions.iter().map(Condition::from).collect()
}

#[derive(Serialize)]
struct Filter<'a> {
    resource_type: Option<&'a str>,
    resource_id: Option<&'a str>,
    resource_id_prefix: Option<&'a str>,
    relation: Option<&'a str>,
    subject: Option<SubjectFilter<'a>>,
    traits: Option<Traits<'a>>,
}

impl<'a> From<&'a TupleFilter> for Filter<'a> {
    fn from(filter: &'a TupleFilter) -> Self {
        let TupleFilter { resource_type, resource_id, resource_id_prefix, relation, subject, traits } = filter;
        Self {
            resource_type: resource_type.as_ref().map(|name| name.as_str()),
            resource_id: resource_id.as_ref().map(|id| id.as_str()),
            resource_id_prefix: resource_id_prefix.as_deref(),
            relation: relation.as_ref().map(|name| name.as_str()),
            subject: subject.as_ref().map(SubjectFilter::from),
            traits: traits
                .as_ref()
                .map(|model::TraitFilter { caveat, expires }| Traits { caveat: caveat.as_deref(), expires: *expires }),
        }
    }
}

#[derive(Serialize)]
struct SubjectFilter<'a> {
    subject_type: &'a str,
    subject_id: Option<&'a str>,
    relation: SubjectRelation<'a>,
}

#[derive(Serialize)]
enum SubjectRelation<'a> {
    Any,
    Direct,
    Relation(&'a str),
    Concrete,
}

impl<'a> From<&'a model::SubjectFilter> for SubjectFilter<'a> {
    fn from(model::SubjectFilter { subject_type, subject_id, relation }: &'a model::SubjectFilter) -> Self {
        let relation = match relation {
            SubjectRelationFilter::Any => SubjectRelation::Any,
            SubjectRelationFilter::Direct => SubjectRelation::Direct,
            SubjectRelationFilter::Relation(name) => SubjectRelation::Relation(name.as_str()),
            SubjectRelationFilter::Concrete => SubjectRelation::Concrete,
        };
        Self { subject_type: subject_type.as_str(), subject_id: subject_id.as_ref().map(|id| id.as_str()), relation }
    }
}

#[derive(Serialize)]
struct Traits<'a> {
    caveat: Option<&'a str>,
    expires: bool,
}

#[cfg(test)]
mod tests;
