//! The order in which the net changes of a *job* (changes too many for one write) are written, so that no query allows what
//! neither the state before the job nor the state after it allows.
//!
//! ```text
//! 1. deletions in relations that never restrict     each state allows no more than the one before the job
//! 2. restrictions, and replaced qualifiers          at once, or subject by subject; otherwise queries must fail meanwhile
//! 3. additions in relations that never restrict     each state allows no more than the one after the job
//! ```

use super::{DependencyGraph, Schema, TypeMember};
use crate::model::{TupleKey, TypeRelation};
use crate::mutant::Mutant;

/// How the state after a job differs from the state before it, in one relationship.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetChange {
    Add,
    /// The relationship gets another caveat or expiration.
    Replace,
    Delete,
}

/// The passes, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pass {
    Deletions,
    Restrictions,
    Grants,
}

/// The order of changes under all versions of a schema that may evaluate a query.
#[derive(Debug)]
pub struct JobOrder<'a> {
    versions: Vec<(&'a Schema, DependencyGraph)>,
}

fn member_of(key: &TupleKey) -> TypeMember {
    (key.resource.object_type.clone(), key.relation.clone())
}

impl<'a> JobOrder<'a> {
    pub fn of(versions: impl IntoIterator<Item = &'a Schema>) -> Self {
        Self { versions: versions.into_iter().map(|schema| (schema, DependencyGraph::of(schema))).collect() }
    }

    pub fn pass(&self, key: &TupleKey, change: NetChange) -> Pass {
        if self.versions.iter().any(|(_, graph)| graph.may_restrict(key)) {
            return Pass::Restrictions;
        }
        match change {
            NetChange::Delete if Mutant::JobDeletesLast.is_on() => Pass::Grants,
            NetChange::Add if Mutant::JobGrantsFirst.is_on() => Pass::Deletions,
            NetChange::Delete => Pass::Deletions,
            NetChange::Replace => Pass::Restrictions,
            NetChange::Add => Pass::Grants,
        }
    }

    /// Whether only queries about its own subject read the relationship. If that holds for all changes of the second pass, the
    /// pass can be cut between subjects.
    pub fn is_of_one_subject(&self, key: &TupleKey) -> bool {
        key.subject.relation.is_none() && !key.subject.is_wildcard() && !self.is_read_for_anybody(&member_of(key))
    }

    /// Whether a relationship of this relation can take access away.
    pub fn may_restrict(&self, TypeRelation { object_type, relation }: &TypeRelation) -> bool {
        self.versions.iter().any(|(_, graph)| graph.possible_effect((object_type.clone(), relation.clone())).restricts)
    }

    /// Whether the relationships of this relation can take access away, and cannot give any.
    pub fn only_restricts(&self, of: &TypeRelation) -> bool {
        let member = (of.object_type.clone(), of.relation.clone());
        self.may_restrict(of) && !self.versions.iter().any(|(_, graph)| graph.possible_effect(member.clone()).grants)
    }

    /// Whether a member is an attribute or the left side of an arrow.
    pub fn is_read_for_anybody(&self, member: &TypeMember) -> bool {
        self.versions.iter().any(|(schema, graph)| {
            graph.is_tupleset(member) || schema.attribute(member.0.as_str(), member.1.as_str()).is_some()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Language, ObjectRef, RelationName, SubjectRef};

    const SCHEMA: &str = "use attributes
        definition user {}
        definition team { relation member: user }
        definition doc {
            attribute level: int
            relation viewer: user | team#member
            relation org: team
            relation banned: user | user:* | team#member
            permission view = viewer - (banned + org->member)
        }";

    fn key(object_type: &str, relation: &str, (of, id, members): (&str, &str, &str)) -> TupleKey {
        let (resource, subject) =
            (ObjectRef::new(object_type, "a").unwrap(), SubjectRef::new(of, id, members).unwrap());
        TupleKey { resource, relation: RelationName::new(relation).unwrap(), subject }
    }

    #[test]
    fn restrictions_come_between_deletions_and_grants() {
        let schema = crate::schema::read(Language::Spicedb, SCHEMA).unwrap();
        let order = JobOrder::of([&schema]);
        let bob = ("user", "bob", "");
        let passes = |key| [NetChange::Delete, NetChange::Replace, NetChange::Add].map(|it| order.pass(&key, it));
        assert_eq!(passes(key("doc", "viewer", bob)), [Pass::Deletions, Pass::Restrictions, Pass::Grants]);
        assert_eq!(passes(key("team", "member", bob)), [Pass::Restrictions; 3]);

        assert!(order.is_of_one_subject(&key("doc", "banned", bob)));
        for (relation, subject) in [
            ("banned", ("user", "*", "")),
            ("banned", ("team", "a", "member")),
            ("org", ("team", "a", "")),
            ("level", ("int", "1", "")),
        ] {
            assert!(!order.is_of_one_subject(&key("doc", relation, subject)), "{relation}: {subject:?}");
        }
    }
}
