//! The in-memory graph's encoding of a relationship: sixteen bytes of numbers, stored once by resource and once by
//! subject.

use crate::model::Revision;

/// The graph has no numbers left for ids, kinds of relationships or revisions, and cannot be used any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the graph in memory has no numbers left for {0}")]
pub struct GraphFull(pub(super) &'static str);

/// The number of an object's id, whatever its type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Id(pub(super) u32);

/// The number of a [`Kind`](super::relationship_kinds::RelationshipKind).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct KindId(pub(super) u16);

/// A relationship as indexed from one of its ends: its resource or its subject.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    /// The id at that end.
    pub(super) of: Id,
    /// The id at the other end.
    pub(super) with: Id,
    pub(super) kind: KindId,
    // The revision that wrote it and, in the lowest bit, whether it is qualified: 48 bits.
    high: u16,
    low: u32,
}

const _: () = assert!(size_of::<Entry>() == 16);

/// Identifies a relationship, always from the resource's end: the ids of the resource and the subject, and the kind.
pub(super) type EntryKey = (Id, Id, KindId);

impl Entry {
    /// The revision has 47 bits: ten thousand entries a second for four hundred years.
    pub(super) fn new((of, with, kind): EntryKey, written_at: Revision, qualified: bool) -> Result<Self, GraphFull> {
        if written_at.index() >= 1 << 47 {
            return Err(GraphFull("revisions"));
        }
        let stamp = (written_at.index() << 1) | u64::from(qualified);
        Ok(Self { of, with, kind, high: (stamp >> 32) as u16, low: stamp as u32 })
    }

    /// An entry to search for, which only identifies the relationship.
    pub(super) fn wanted((of, with, kind): EntryKey) -> Self {
        Self { of, with, kind, high: 0, low: 0 }
    }

    /// The same relationship from the other end.
    pub(super) fn turned(self) -> Self {
        Self { of: self.with, with: self.of, ..self }
    }

    pub(super) fn key(&self) -> EntryKey {
        (self.of, self.with, self.kind)
    }

    pub(super) fn written_at(&self) -> Revision {
        Revision::new(self.stamp() >> 1)
    }

    /// Whether the relationship has qualifiers, which are stored separately.
    pub(super) fn is_qualified(&self) -> bool {
        self.stamp() & 1 == 1
    }

    fn stamp(&self) -> u64 {
        (u64::from(self.high) << 32) | u64::from(self.low)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_keeps_its_revision_and_whether_it_is_qualified() {
        let key = (Id(u32::MAX), Id(1), KindId(u16::MAX));
        for (index, qualified) in [(0, false), (1, true), (u64::from(u32::MAX), false), ((1 << 47) - 1, true)] {
            let entry = Entry::new(key, Revision::new(index), qualified).unwrap();
            assert_eq!((entry.written_at().index(), entry.is_qualified()), (index, qualified));
            assert_eq!((entry.key(), entry.turned().turned().key()), (key, key));
            assert_eq!(entry.turned().written_at().index(), index);
        }
        assert!(Entry::new(key, Revision::new(1 << 47), false).is_err());
    }
}
