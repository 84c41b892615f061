//! Cuts a transaction that is too large for one step into parts, in the [order of a job](JobOrder): after no part does the copy
//! allow what neither the state before the transaction nor the state after it allows.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quorate_cli_common::failure::Failure;
use quorate_convert::to_stored_tuple;
use quorate_core::model::{TupleKey, limits};
use quorate_core::mutant::Mutant;
use quorate_core::schema::{JobOrder, NetChange, Pass, Schema};
use quorate_wire::authzed::v1::RelationshipUpdate;
use quorate_wire::authzed::v1::relationship_update::Operation;

/// The most bytes of a step. A node counts a context by its JSON text, which can be longer than its message.
const STEP_BYTES: usize = limits::IMPORT_ENTRY_BYTES / 2;

/// The size of some updates.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct StepSize {
    count: usize,
    bytes: usize,
}

impl StepSize {
    pub(super) fn with(self, updates: &[RelationshipUpdate]) -> Self {
        let bytes = |update: &RelationshipUpdate| {
            let caveat = update.relationship.as_ref().and_then(|it| it.optional_caveat.as_ref());
            // JSON escapes a byte with up to six.
            update.encoded_len() + 2 * caveat.map_or(0, |caveat| caveat.encoded_len())
        };
        Self { count: self.count + updates.len(), bytes: self.bytes + updates.iter().map(bytes).sum::<usize>() }
    }

    pub(super) fn fits(self, max_count: usize) -> bool {
        self.count <= max_count && self.bytes <= STEP_BYTES
    }
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Part {
    pub(super) updates: Vec<RelationshipUpdate>,
    /// The relations on which no answer may depend from this part on, until the last one.
    pub(super) gate: Vec<String>,
}

/// Collects groups of updates into parts, and cuts no group.
struct Parts {
    parts: Vec<Part>,
    last_size: StepSize,
    max_count: usize,
}

impl Parts {
    fn add(&mut self, group: Vec<RelationshipUpdate>, gate: &[String]) {
        if self.parts.is_empty() || !self.last_size.with(&group).fits(self.max_count) {
            self.parts.push(Part::default());
            self.last_size = StepSize::default();
        }
        self.last_size = self.last_size.with(&group);
        let last = self.parts.last_mut().expect("one was just added");
        last.updates.extend(group);
        if last.gate.is_empty() {
            last.gate = gate.to_vec();
        }
    }

    fn add_each(&mut self, updates: impl IntoIterator<Item = RelationshipUpdate>, gate: &[String]) {
        updates.into_iter().for_each(|update| self.add(vec![update], gate));
    }
}

/// Cuts updates whose order does not matter.
pub(super) fn in_any_order(updates: Vec<RelationshipUpdate>, max_count: usize) -> Vec<Part> {
    let mut parts = Parts { parts: Vec::new(), last_size: StepSize::default(), max_count };
    parts.add_each(updates, &[]);
    parts.parts
}

/// Cuts one transaction, which names no relationship twice. `schemas` are those that answer queries.
pub(super) fn in_safe_order(
    updates: Vec<RelationshipUpdate>,
    schemas: &[Schema],
    max_count: usize,
) -> Result<Vec<Part>, Failure> {
    if Mutant::CopySplitsInAnyOrder.is_on() {
        return Ok(in_any_order(updates, max_count));
    }
    let order = JobOrder::of(schemas);
    let (mut deletions, mut grants) = (Vec::new(), Vec::new());
    let mut restrictions = BTreeMap::<String, Vec<RelationshipUpdate>>::new();
    let (mut relations, mut is_by_subject, mut size) = (BTreeSet::new(), true, StepSize::default());
    for update in updates {
        let tuple = to_stored_tuple(update.relationship.clone().unwrap_or_default()).map_err(|error| {
            Failure::new(format!("the primary has sent an invalid relationship: {}", error.message))
        })?;
        // Only with a caveat or an expiration can a touch narrow a relationship that exists.
        let change = match update.operation() {
            Operation::Delete => NetChange::Delete,
            _ if tuple.qualifiers.is_empty() => NetChange::Add,
            _ => NetChange::Replace,
        };
        match order.pass(&tuple.key, change) {
            Pass::Deletions => deletions.push(update),
            Pass::Grants => grants.push(update),
            Pass::Restrictions => {
                let TupleKey { resource, relation, subject } = &tuple.key;
                is_by_subject &= order.is_of_one_subject(&tuple.key);
                relations.insert(format!("{}#{relation}", resource.object_type));
                size = size.with(std::slice::from_ref(&update));
                restrictions.entry(subject.object.to_string()).or_default().push(update);
            }
        }
    }
    let mut parts = Parts { parts: Vec::new(), last_size: StepSize::default(), max_count };
    parts.add_each(deletions, &[]);
    let groups = restrictions.values();
    if is_by_subject && groups.into_iter().all(|group| StepSize::default().with(group).fits(max_count)) {
        restrictions.into_values().for_each(|group| parts.add(group, &[]));
    } else if size.fits(max_count) {
        parts.add(restrictions.into_values().flatten().collect(), &[]);
    } else {
        parts.add_each(restrictions.into_values().flatten(), &Vec::from_iter(relations));
    }
    parts.add_each(grants, &[]);
    Ok(parts.parts)
}

#[cfg(test)]
mod tests {
    use quorate_core::schema::spicedb;
    use quorate_validation::text_format::relationship_syntax::{RelationshipText, parse_tuple, relationship_to_wire};

    use super::*;

    const SCHEMA: &str = "definition user {}
        definition team { relation member: user }
        definition doc {
            relation viewer: user
            relation banned: user | team#member
            permission view = viewer - banned
        }";

    /// Each part as its updates, where `-` deletes, and then its gate.
    fn cut(updates: &[&str]) -> Vec<String> {
        let update = |text: &&str| {
            let operation = if text.starts_with('-') { Operation::Delete } else { Operation::Touch };
            let tuple = parse_tuple(&format!("doc:{}", text.trim_start_matches('-'))).expect("a relationship");
            RelationshipUpdate { operation: operation.into(), relationship: Some(relationship_to_wire(&tuple)) }
        };
        let schema = spicedb::parse(SCHEMA).expect("valid");
        let parts = in_safe_order(updates.iter().map(update).collect(), &[schema], 2).expect("valid");
        let text = |update: RelationshipUpdate| {
            let sign = if update.operation() == Operation::Delete { "-" } else { "" };
            format!("{sign}{}", RelationshipText::from_wire(update.relationship.unwrap_or_default()))
                .replace("doc:", "")
        };
        let line = |part: Part| part.updates.into_iter().map(text).chain(part.gate).collect::<Vec<_>>().join(" ");
        parts.into_iter().map(line).collect()
    }

    #[test]
    fn a_ban_is_lifted_only_after_the_grant_that_it_has_covered_is_gone() {
        let updates = ["-a#banned@user:eve", "b#viewer@user:bob", "b#banned@user:bob", "-a#viewer@user:eve"];
        let expected = ["-a#viewer@user:eve b#banned@user:bob", "-a#banned@user:eve b#viewer@user:bob"];
        assert_eq!(cut(&updates), expected);
        assert_ne!(Mutant::CopySplitsInAnyOrder.during(|| cut(&updates)), expected);
    }

    #[test]
    fn restrictions_are_gated_only_if_they_can_be_neither_kept_together_nor_cut_between_subjects() {
        let teams = ["-a#banned@team:x#member", "a#banned@team:y#member", "a#banned@team:z#member"];
        assert_eq!(
            cut(&[teams[0], teams[1], "-a#viewer@user:eve"]),
            ["-a#viewer@user:eve".to_owned(), teams[..2].join(" ")]
        );
        assert_eq!(cut(&teams), [format!("{} doc#banned", teams[..2].join(" ")), format!("{} doc#banned", teams[2])]);
    }
}
