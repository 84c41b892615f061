//! The net difference between a copy and its source: at most one change for each tuple, and none for a tuple that is the same.

use std::collections::HashMap;

use prost_types::Timestamp;
use quorate_core::model::{self, CaveatUse, ObjectRef, Qualifiers, RelationName, SubjectRef, TypeRelation};
use quorate_core::schema::{NetChange, Schema};
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{ContextualizedCaveat, Relationship, RelationshipUpdate};
use quorate_wire::openfga::v1::{TupleChange, TupleKey, TupleOperation};

use super::tuple_hashes::{TupleHashes, about};

/// One change that the copy needs.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Change {
    pub(super) kind: NetChange,
    pub(super) tuple: TupleKey,
    /// When the tuple was written at the source.
    pub(super) time: Option<Timestamp>,
}

impl Change {
    /// The change that gives the copy `tuple`; `None` if `held` has it.
    pub(super) fn write(held: &TupleHashes, tuple: TupleKey, time: Option<Timestamp>) -> Option<Self> {
        let kind = if held.has_key(&tuple) { NetChange::Replace } else { NetChange::Add };
        (!held.has(&tuple)).then_some(Self { kind, tuple, time })
    }

    pub(super) fn delete(tuple: TupleKey) -> Self {
        Self { kind: NetChange::Delete, tuple: TupleKey { condition: None, ..tuple }, time: None }
    }

    /// The two changes by which OpenFGA's protocol replaces a tuple. One call cannot have both.
    pub(super) fn split(self) -> (Self, Self) {
        (Self::delete(self.tuple.clone()), Self { kind: NetChange::Add, ..self })
    }

    /// The same change in SpiceDB's protocol, in which a cluster stages it.
    pub(super) fn to_update(&self) -> Option<RelationshipUpdate> {
        let plain = quorate_convert::from_tuple(&model::Tuple::unqualified(key_of(&self.tuple)?));
        let condition = self.tuple.condition.clone();
        let optional_caveat = condition.map(|it| ContextualizedCaveat { caveat_name: it.name, context: it.context });
        let operation = if self.kind == NetChange::Delete { Operation::Delete } else { Operation::Touch };
        Some(RelationshipUpdate {
            operation: operation.into(),
            relationship: Some(Relationship { optional_caveat, ..plain }),
        })
    }
}

/// `None` for names that no model can have. The destination refuses those.
pub(super) fn key_of(TupleKey { user, relation, object, condition: _ }: &TupleKey) -> Option<model::TupleKey> {
    let (object_type, object_id) = object.split_once(':')?;
    let (subject, members) = user.split_once('#').unwrap_or((user, ""));
    let (subject_type, subject_id) = subject.split_once(':')?;
    Some(model::TupleKey {
        resource: ObjectRef::kept(object_type, object_id).ok()?,
        relation: RelationName::kept(relation).ok()?,
        subject: SubjectRef::kept(subject_type, subject_id, members).ok()?,
    })
}

pub(super) fn relation_of(key: &model::TupleKey) -> TypeRelation {
    TypeRelation { object_type: key.resource.object_type.clone(), relation: key.relation.clone() }
}

/// Whether a model has a place for the tuple, whatever its context is.
pub(super) fn accepts(schema: &Schema, tuple: &TupleKey) -> bool {
    let caveat = tuple.condition.as_ref().map(|it| CaveatUse { name: it.name.clone(), context_json: String::new() });
    let qualifiers = Qualifiers { caveat, expires_at: None };
    key_of(tuple).is_some_and(|key| schema.check_tuple(&model::Tuple { key, qualifiers }).is_ok())
}

/// The changes that bring a copy with the tuples `held` to the state after `changes`, in their order. Only the last change of
/// each tuple counts, so that revoked access never returns, not even for a moment. If `others_write`, a deletion is kept even
/// if `held` lacks the tuple.
pub(super) fn net_changes(held: &TupleHashes, changes: Vec<TupleChange>, others_write: bool) -> Vec<Change> {
    let hashes: Vec<Option<u128>> = changes.iter().map(|change| change.tuple_key.as_ref().map(about)).collect();
    let last: HashMap<Option<u128>, usize> = hashes.iter().copied().zip(0..).collect();
    let needed = |(at, change): (usize, TupleChange)| {
        let is_deleted = change.operation() == TupleOperation::Delete;
        let tuple = change.tuple_key.filter(|_| last[&hashes[at]] == at)?;
        if is_deleted {
            (others_write || held.has_key(&tuple)).then(|| Change::delete(tuple))
        } else {
            Change::write(held, tuple, change.timestamp)
        }
    };
    changes.into_iter().enumerate().filter_map(needed).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use quorate_wire::openfga::v1::RelationshipCondition;

    use super::*;

    /// `object#relation@user`, and the name of a condition after a space.
    pub(in crate::openfga) fn tuple(text: &str) -> TupleKey {
        let (text, condition) = text.split_once(' ').map_or((text, None), |(text, name)| (text, Some(name)));
        let (object, rest) = text.split_once('#').expect("a relation");
        let (relation, user) = rest.split_once('@').expect("a user");
        let condition = condition.map(|name| RelationshipCondition { name: name.to_owned(), context: None });
        TupleKey { user: user.to_owned(), relation: relation.to_owned(), object: object.to_owned(), condition }
    }

    #[test]
    fn only_the_last_change_of_a_tuple_counts_and_only_if_the_copy_needs_it() {
        let viewer = |user: &str| tuple(&format!("doc:1#viewer@user:{user}"));
        let mut held = TupleHashes::default();
        ["same", "narrowed", "gone"].iter().for_each(|user| held.add(&viewer(user)));
        let change = |text: &str| TupleChange {
            tuple_key: Some(viewer(text.trim_start_matches('-'))),
            operation: if text.starts_with('-') { TupleOperation::Delete } else { TupleOperation::Write }.into(),
            timestamp: None,
        };
        let changes = ["brief", "-same", "-narrowed", "new", "-brief", "same", "narrowed low", "-gone"].map(change);
        let net = |others_write| -> Vec<(NetChange, String)> {
            net_changes(&held, changes.to_vec(), others_write).into_iter().map(|it| (it.kind, it.tuple.user)).collect()
        };
        let expected =
            [(NetChange::Add, "user:new"), (NetChange::Replace, "user:narrowed"), (NetChange::Delete, "user:gone")];
        assert_eq!(net(false), expected.map(|(kind, user)| (kind, user.to_owned())));
        assert!(
            net(true).contains(&(NetChange::Delete, "user:brief".to_owned())),
            "somebody may have written it there"
        );
    }
}
