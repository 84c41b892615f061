//! Finds the permissions that depend on one relationship, under one version of the schema.
//!
//! Example: `folder:a#viewer@user:tom` influences `view` on that folder and on the documents in it. The schema's dependency
//! graph gives the permissions, and the stored relationships give the objects. If there are too many relationships to read,
//! every object counts as influenced.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ops::{ControlFlow, Deref};
use std::rc::Rc;

use quorate_core::model::{ObjectId, SubjectFilter, TupleFilter};
use quorate_core::schema::{AccessEffect, DependencyGraph, Dependent, ReferrerQuery, Schema, TypeMember};
use quorate_storage::store::{StoreError, TupleReader};

/// The stored rows that one [`InfluenceGraph`] reads at most for each kind of [`Walk`], and at most for one step.
const MAX_ROWS: usize = 200_000;
const MAX_ROWS_PER_STEP: usize = 10_000;

/// What follows from more of a relation: another tuple, a greater value, or `true` in place of `false`.
pub(super) struct Influence {
    /// All that is computed from the relation, and the relation itself.
    pub(super) nodes: Vec<Dependent>,
    pub(super) permits: bool,
    pub(super) restricts: bool,
    /// Whether [`Walk::Sampled`] may have left out nodes.
    pub(super) is_sample: bool,
}

/// Which stored relationships a walk follows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Walk {
    All,
    /// In a relation that cannot restrict, only the first. The others could not change `restricts`, so a group that views
    /// 100,000 documents is classified after a few rows.
    Sampled,
}

/// Where a walk begins: at one object, or at any.
type Start = (TypeMember, Option<ObjectId>);

/// A dependency graph that follows stored relationships, and remembers its walks.
pub(super) struct InfluenceGraph {
    graph: DependencyGraph,
    known: RefCell<HashMap<Start, Rc<Influence>>>,
    /// By [`Walk`], so that samples take nothing from the budget of exact walks.
    rows_read: [Cell<usize>; 2],
}

impl Deref for InfluenceGraph {
    type Target = DependencyGraph;

    fn deref(&self) -> &DependencyGraph {
        &self.graph
    }
}

impl InfluenceGraph {
    pub(super) fn of(schema: &Schema) -> Self {
        Self { graph: DependencyGraph::of(schema), known: RefCell::default(), rows_read: Default::default() }
    }

    /// The influence of a member of one object, as the tuples of all `states` together connect it; without an object, by the
    /// schema alone. Every call must name the same states.
    pub(super) fn influence(
        &self,
        member: &TypeMember,
        id: Option<&ObjectId>,
        states: &[&dyn TupleReader],
    ) -> Result<Rc<Influence>, StoreError> {
        self.walk(Walk::All, member, id, states)
    }

    /// Like [`Self::influence`], with a choice of the relationships to follow.
    pub(super) fn walk(
        &self,
        walk: Walk,
        member: &TypeMember,
        id: Option<&ObjectId>,
        states: &[&dyn TupleReader],
    ) -> Result<Rc<Influence>, StoreError> {
        let start = (member.clone(), id.cloned());
        if let Some(known) = self.known.borrow().get(&start).filter(|it| walk == Walk::Sampled || !it.is_sample) {
            return Ok(Rc::clone(known));
        }
        let mut is_sample = false;
        let nodes = self.graph.dependents(member, id, |query| {
            let relation = || (query.resource_type.clone(), query.relation.clone());
            let only_first = walk == Walk::Sampled && !self.influence(&relation(), None, states)?.restricts;
            let found = self.referrers(&query, walk, only_first, states)?;
            is_sample |= only_first && found.as_ref().is_some_and(|found| !found.is_empty());
            Ok::<_, StoreError>(found)
        })?;
        let AccessEffect { grants: permits, restricts } = self.graph.effect_through(&nodes);
        let influence = Rc::new(Influence { nodes, permits, restricts, is_sample });
        self.known.borrow_mut().insert(start, Rc::clone(&influence));
        Ok(influence)
    }

    /// The objects that `query` finds in any of the states; `None` if they are too many.
    fn referrers(
        &self,
        query: &ReferrerQuery<'_>,
        walk: Walk,
        only_first: bool,
        states: &[&dyn TupleReader],
    ) -> Result<Option<Vec<ObjectId>>, StoreError> {
        let rows_read = &self.rows_read[walk as usize];
        if rows_read.get() >= MAX_ROWS {
            return Ok(None);
        }
        let subject = SubjectFilter {
            subject_type: query.subject_type.clone(),
            subject_id: Some(query.subject_id.clone()),
            relation: query.subject_relation.clone(),
        };
        let filter = TupleFilter {
            resource_type: Some(query.resource_type.clone()),
            relation: Some(query.relation.clone()),
            subject: Some(subject),
            ..TupleFilter::default()
        };
        let mut found = Vec::new();
        // The latest state is scanned first. Otherwise the store would remember an empty range of the state before the write, and
        // each part of the undo would decode the whole write to learn whether that range is still empty.
        for tuples in states.iter().rev() {
            let mut in_state = Vec::new();
            let rest = tuples.scan_some(&filter, None, MAX_ROWS_PER_STEP, &mut |row| {
                in_state.push(row.tuple.key.resource.object_id);
                if only_first { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            if only_first && !in_state.is_empty() {
                found = in_state;
                break;
            }
            if rest.is_some() {
                rows_read.set(rows_read.get() + MAX_ROWS_PER_STEP);
                return Ok(None);
            }
            in_state.append(&mut found);
            found = in_state;
        }
        rows_read.set(rows_read.get() + found.len() + 1);
        Ok(Some(found))
    }
}

#[cfg(test)]
mod tests {
    use quorate_consistency::Requirement;
    use quorate_core::model::UpdateKind;

    use super::*;
    use crate::WriteTuples;
    use crate::testing::{TestNode, call, key, update};

    const SCHEMA: &str = "definition user {}
        definition group { relation member: user | group#member }
        definition folder {
            relation viewer: group#member
            relation barred: group#member
        }
        definition doc {
            relation parent: folder
            relation bar: folder
            permission view = parent->viewer - bar->barred
        }";

    #[tokio::test]
    async fn a_sampled_walk_reads_few_rows_and_misses_no_restriction() {
        let (_node, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let mut texts: Vec<String> = (0..300).map(|doc| format!("doc:{doc}#parent@folder:open")).collect();
        texts.extend(
            [
                "folder:open#viewer@group:viewers#member",
                "folder:open#viewer@group:both#member",
                "group:idle#member@group:both#member",
                "group:outer#member@group:both#member",
                "folder:empty#barred@group:outer#member",
                "folder:last#barred@group:outer#member",
                "doc:0#bar@folder:last",
            ]
            .map(str::to_owned),
        );
        let updates = texts.iter().map(|text| update(UpdateKind::Touch, text)).collect();
        services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");
        let latest = services.backend.read_context(call(), Requirement::FullyConsistent).await.expect("it is there");
        let (ready, tuples) = (latest.active_schema().expect("written"), latest.view.tuples());

        for (group, permits, restricts) in
            [("viewers", true, false), ("both", true, true), ("outer", false, true), ("idle", false, false)]
        {
            let membership = key(&format!("group:{group}#member@user:ann"));
            let member = (membership.resource.object_type, membership.relation);
            for walk in [Walk::All, Walk::Sampled] {
                let graph = InfluenceGraph::of(ready.schema());
                let found = graph.walk(walk, &member, Some(&membership.resource.object_id), &[&*tuples]).expect("read");
                assert_eq!((found.permits, found.restricts), (permits, restricts), "{group}");
                assert_eq!(found.is_sample, permits && walk == Walk::Sampled, "{group}");
                assert_eq!(graph.rows_read[walk as usize].get() > 300, permits && walk == Walk::All, "{group}");
                // Only a sample needs a second walk, which has its whole budget.
                let exact = graph.influence(&member, Some(&membership.resource.object_id), &[&*tuples]).expect("read");
                assert_eq!((exact.is_sample, Rc::ptr_eq(&exact, &found)), (false, !found.is_sample), "{group}");
            }
        }
    }
}
