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

/// The stored rows that one [`InfluenceGraph`] reads at most, and at most for one step.
const MAX_ROWS: usize = 200_000;
const MAX_ROWS_PER_STEP: usize = 10_000;

/// What follows from more of a relation: another tuple, a greater value, or `true` in place of `false`.
pub(super) struct Influence {
    /// All that is computed from the relation, and the relation itself.
    pub(super) nodes: Vec<Dependent>,
    pub(super) permits: bool,
    pub(super) restricts: bool,
}

/// Where a walk begins: at one object, or at any.
type Start = (TypeMember, Option<ObjectId>);

/// A dependency graph that follows stored relationships, and remembers its walks.
pub(super) struct InfluenceGraph {
    graph: DependencyGraph,
    known: RefCell<HashMap<Start, Rc<Influence>>>,
    rows_read: Cell<usize>,
}

impl Deref for InfluenceGraph {
    type Target = DependencyGraph;

    fn deref(&self) -> &DependencyGraph {
        &self.graph
    }
}

impl InfluenceGraph {
    pub(super) fn of(schema: &Schema) -> Self {
        Self { graph: DependencyGraph::of(schema), known: RefCell::default(), rows_read: Cell::new(0) }
    }

    /// The influence of a member of one object, as the tuples of all `states` together connect it; without an object, by the
    /// schema alone. Every call must name the same states.
    pub(super) fn influence(
        &self,
        member: &TypeMember,
        id: Option<&ObjectId>,
        states: &[&dyn TupleReader],
    ) -> Result<Rc<Influence>, StoreError> {
        let start = (member.clone(), id.cloned());
        if let Some(known) = self.known.borrow().get(&start) {
            return Ok(Rc::clone(known));
        }
        let nodes = self.graph.dependents(member, id, |query| self.referrers(&query, states))?;
        let AccessEffect { grants: permits, restricts } = self.graph.effect_through(&nodes);
        let influence = Rc::new(Influence { nodes, permits, restricts });
        self.known.borrow_mut().insert(start, Rc::clone(&influence));
        Ok(influence)
    }

    /// The objects that `query` finds in any of the states; `None` if they are too many.
    fn referrers(
        &self,
        query: &ReferrerQuery<'_>,
        states: &[&dyn TupleReader],
    ) -> Result<Option<Vec<ObjectId>>, StoreError> {
        let rows_read = &self.rows_read;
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
                ControlFlow::Continue(())
            })?;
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
