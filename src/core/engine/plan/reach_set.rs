//! Sets of *members* (relations and permissions), and a cache of the *reach* of each kind of subject: the members that
//! such a subject can have at all under the schema. `reachability.rs` computes the sets.

use std::sync::OnceLock;

use super::ids::{MemberId, SubjectKind};

/// A set of members.
#[derive(Debug)]
pub(in crate::engine) struct ReachSet {
    words: Box<[u64]>,
}

impl ReachSet {
    pub(super) fn empty(members: usize) -> Self {
        Self { words: vec![0; members.div_ceil(64)].into() }
    }

    pub(in crate::engine) fn contains(&self, member: MemberId) -> bool {
        self.words[member.index() / 64] >> (member.index() % 64) & 1 == 1
    }

    /// Whether `member` is new.
    pub(super) fn insert(&mut self, member: MemberId) -> bool {
        let new = !self.contains(member);
        self.words[member.index() / 64] |= 1 << (member.index() % 64);
        new
    }
}

/// The reach of every kind of subject, each computed when it is first asked for.
#[derive(Debug)]
pub(super) struct Reachability {
    /// For each member, those that refer to it.
    dependents: Vec<Vec<MemberId>>,
    /// By type, then by member.
    sets: Box<[OnceLock<ReachSet>]>,
    types: usize,
}

impl Reachability {
    pub(super) fn new(types: usize, dependents: Vec<Vec<MemberId>>) -> Self {
        let sets = (0..types + dependents.len()).map(|_| OnceLock::new()).collect();
        Self { dependents, sets, types }
    }

    /// Where the set of a kind is kept.
    pub(super) fn set(&self, kind: SubjectKind) -> &OnceLock<ReachSet> {
        match kind {
            SubjectKind::Object(object_type) => &self.sets[object_type.index()],
            SubjectKind::Userset(member) => &self.sets[self.types + member.index()],
        }
    }

    /// The members that refer to `member`.
    pub(super) fn dependents(&self, member: MemberId) -> &[MemberId] {
        &self.dependents[member.index()]
    }
}
