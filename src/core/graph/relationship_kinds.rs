//! Numbers the *kinds* of relationships in the in-memory graph. A kind is a relationship without its two ids, such as
//! `document#viewer@user`. A store has only the few kinds that its schemas allow, so adding one copies the whole table.

use std::hash::BuildHasher;

use foldhash::HashMap;
use foldhash::fast::RandomState;

use super::entry::{GraphFull, KindId};
use crate::model::{RelationName, TupleKey, TypeName};
use crate::store::Probe;

/// `type#relation@type#relation`.
#[derive(Debug, Clone)]
pub(super) struct RelationshipKind {
    pub(super) resource_type: TypeName,
    pub(super) relation: RelationName,
    pub(super) subject_type: TypeName,
    pub(super) subject_relation: Option<RelationName>,
}

/// A relation of a type of resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RelationId(pub(super) u16);

/// All kinds seen so far, by number and by name.
#[derive(Debug, Clone, Default)]
pub(super) struct RelationshipKinds {
    hasher: RandomState,
    kinds: Vec<RelationshipKind>,
    /// The names of all kinds, each ended by a NUL byte, and where those of each kind begin. Searches compare these:
    /// the names in `kinds` lie beside reference counters, in cache lines that other threads write to.
    texts: Vec<u8>,
    begins: Vec<usize>,
    /// The relation of each kind. Kept apart from `kinds`, since every step of a search needs it.
    relations: Vec<RelationId>,
    /// Kinds, and below them relations, by the hash of their names.
    by_names: HashMap<u64, Vec<KindId>>,
    relations_by_names: HashMap<u64, Vec<(RelationId, KindId)>>,
    relation_count: u16,
}

type Names<'a> = (&'a str, &'a str, &'a str, &'a str);

impl RelationshipKind {
    /// Empty where the subject is an object itself.
    pub(super) fn subject_relation(&self) -> &str {
        self.subject_relation.as_ref().map_or("", RelationName::as_str)
    }

    fn names(&self) -> Names<'_> {
        (self.resource_type.as_str(), self.relation.as_str(), self.subject_type.as_str(), self.subject_relation())
    }

    fn of(TupleKey { resource, relation, subject }: &TupleKey) -> Self {
        Self {
            resource_type: resource.object_type.clone(),
            relation: relation.clone(),
            subject_type: subject.object.object_type.clone(),
            subject_relation: subject.relation.clone(),
        }
    }
}

/// The names of a relationship's kind.
pub(super) fn names_of(Probe { resource_type, relation, subject, .. }: Probe<'_>) -> Names<'_> {
    let subject_relation = subject.relation.as_ref().map_or("", RelationName::as_str);
    (resource_type.as_str(), relation.as_str(), subject.object.object_type.as_str(), subject_relation)
}

impl RelationshipKinds {
    pub(super) fn get(&self, kind: KindId) -> &RelationshipKind {
        &self.kinds[usize::from(kind.0)]
    }

    /// The number of kinds, which is never below that of relations.
    pub(super) fn len(&self) -> usize {
        self.kinds.len()
    }

    pub(super) fn relation_of(&self, kind: KindId) -> RelationId {
        self.relations[usize::from(kind.0)]
    }

    pub(super) fn find(&self, names: Names<'_>) -> Option<KindId> {
        let candidates = self.by_names.get(&self.hasher.hash_one(names))?;
        candidates.iter().copied().find(|kind| self.is_called(*kind, names))
    }

    pub(super) fn is_called(&self, kind: KindId, (resource, relation, subject, of_subject): Names<'_>) -> bool {
        let mut rest = &self.texts[self.begins[usize::from(kind.0)]..];
        [resource, relation, subject, of_subject].into_iter().all(|name| {
            let after = rest.strip_prefix(name.as_bytes()).and_then(|after| after.strip_prefix(b"\0"));
            rest = after.unwrap_or_default();
            after.is_some()
        })
    }

    pub(super) fn find_relation(&self, resource_type: &TypeName, relation: &RelationName) -> Option<RelationId> {
        let hash = self.hasher.hash_one((resource_type.as_str(), relation.as_str()));
        let is_it = |kind: &RelationshipKind| kind.resource_type == *resource_type && kind.relation == *relation;
        let candidates = self.relations_by_names.get(&hash)?;
        candidates.iter().find(|(_, kind)| is_it(self.get(*kind))).map(|(relation, _)| *relation)
    }

    /// Adds the kind of a relationship. It must be new.
    pub(super) fn add(&mut self, key: &TupleKey) -> Result<KindId, GraphFull> {
        let next = u16::try_from(self.kinds.len()).ok().filter(|next| *next < u16::MAX);
        let number = KindId(next.ok_or(GraphFull("kinds of relationships"))?);
        let kind = RelationshipKind::of(key);
        let relation = self.find_relation(&kind.resource_type, &kind.relation).unwrap_or_else(|| {
            let relation = RelationId(self.relation_count);
            self.relation_count += 1; // Never more than kinds.
            let hash = self.hasher.hash_one((kind.resource_type.as_str(), kind.relation.as_str()));
            self.relations_by_names.entry(hash).or_default().push((relation, number));
            relation
        });
        let names = kind.names();
        self.by_names.entry(self.hasher.hash_one(names)).or_default().push(number);
        self.begins.push(self.texts.len());
        for name in [names.0, names.1, names.2, names.3] {
            self.texts.extend_from_slice(name.as_bytes());
            self.texts.push(0);
        }
        self.relations.push(relation);
        self.kinds.push(kind);
        Ok(number)
    }
}
