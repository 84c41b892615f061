//! Updates the in-memory graph of relationships in log order. The only writer builds the next *state* (version of the
//! graph), and then publishes it to readers.

use std::borrow::Borrow;
use std::ops::ControlFlow;
use std::sync::Arc;

use smallvec::SmallVec;

use super::entry::{Entry, GraphFull};
use super::recent_states::{Graph, GraphRevision, GraphSize};
use super::state::{RelationSet, State};
use crate::model::{Revision, Tuple, TupleKey, TupleUpdate, UpdateKind};

/// The only writer of a graph.
pub struct GraphWriter {
    graph: Arc<Graph>,
    next: State,
    published: bool,
    /// What changed since the last state was published.
    changes: Option<Changes>,
}

#[derive(Clone, Copy)]
struct Changes {
    first: Revision,
    last: Revision,
    count: usize,
}

impl GraphWriter {
    /// Creates an empty graph for the relations in `scope`. Nothing can be read before it is published.
    pub fn new(scope: RelationSet, reached: GraphRevision) -> Self {
        Self::starting_with(State::new(scope), reached)
    }

    pub(super) fn starting_with(next: State, reached: GraphRevision) -> Self {
        let graph = Arc::new(Graph::new(reached));
        Self { graph, next, published: false, changes: None }
    }

    pub fn graph(&self) -> Arc<Graph> {
        Arc::clone(&self.graph)
    }

    /// Adds one of the relationships that are there from the start, written at `at`: much quicker than [`Self::put`]. All
    /// must come in the order of a store's scan by resource, each once, followed by [`Self::pack`] before anything else.
    pub fn load(&mut self, at: Revision, tuple: &Tuple) -> Result<(), GraphFull> {
        if self.next.scope.holds(&tuple.key.resource.object_type, &tuple.key.relation) {
            self.next.load(tuple, at)?;
            self.changed(at, 1);
        }
        Ok(())
    }

    /// Adds a relationship written at `at`. Ignores relationships outside of the scope.
    pub fn put(&mut self, at: Revision, tuple: &Tuple) -> Result<(), GraphFull> {
        self.put_all(at, std::iter::once(tuple))
    }

    /// Like [`Self::put`] or [`Self::delete`] for each of `updates`, in their order, which costs less than one by one.
    pub fn update_all(&mut self, at: Revision, updates: &[TupleUpdate]) -> Result<(), GraphFull> {
        let deletes = |update: &TupleUpdate| update.kind == UpdateKind::Delete;
        for run in updates.chunk_by(|a, b| deletes(a) == deletes(b)) {
            if deletes(&run[0]) {
                let keys: SmallVec<&TupleKey, 1> = run.iter().map(|update| &update.tuple.key).collect();
                self.delete_all(at, &keys);
            } else {
                self.put_all(at, run.iter().map(|update| &update.tuple))?;
            }
        }
        Ok(())
    }

    fn put_all<'a>(&mut self, at: Revision, tuples: impl Iterator<Item = &'a Tuple>) -> Result<(), GraphFull> {
        let scope = &self.next.scope;
        let held: SmallVec<&Tuple, 1> =
            tuples.filter(|tuple| scope.holds(&tuple.key.resource.object_type, &tuple.key.relation)).collect();
        if !held.is_empty() {
            self.next.put(&held, at)?;
            self.changed(at, held.len());
        }
        Ok(())
    }

    /// Removes a relationship deleted at `at`, if it exists.
    pub fn delete(&mut self, at: Revision, key: &TupleKey) {
        self.delete_all(at, std::slice::from_ref(key));
    }

    /// Like [`Self::delete`] for each of `keys`, which costs less than one by one.
    pub fn delete_all(&mut self, at: Revision, keys: &[impl Borrow<TupleKey>]) {
        let count = self.next.delete(keys);
        if count > 0 {
            self.changed(at, count);
        }
    }

    fn changed(&mut self, at: Revision, count: usize) {
        let changes = self.changes.get_or_insert(Changes { first: at, last: at, count: 0 });
        changes.last = changes.last.max(at);
        changes.count += count;
    }

    /// Publishes the next state, which can be read once [`GraphRevision::advance`](super::GraphRevision::advance) was called with `applied`. The first
    /// published state is that at `applied`; earlier ones cannot be read.
    pub fn publish(&mut self, applied: Revision) {
        let changes = self.changes.take();
        let (between, count) = match changes {
            Some(Changes { first, last, count }) if self.published => ((first, last), count),
            None if self.published => return,
            Some(Changes { first, .. }) => ((first.min(applied), applied), 0),
            None => ((applied, applied), 0),
        };
        self.published = true;
        self.graph.publish(between, count, self.next.clone());
    }

    /// The number of changes since the last published state.
    pub fn unpublished_changes(&self) -> usize {
        self.changes.map_or(0, |changes| changes.count)
    }

    /// Frees the states that no view at `revision` or later needs. Existing views stay valid.
    pub fn forget_before(&self, revision: Revision) {
        self.graph.forget_before(revision);
    }

    /// Ends the graph: from now on it holds nothing; existing views stay valid. This must happen before [`GraphRevision`]
    /// advances beyond what this writer received. Dropping the writer does the same.
    pub fn end(&self) {
        self.graph.end();
    }

    /// The size of the next state, published or not.
    pub fn size(&self) -> GraphSize {
        GraphSize::of(&self.next)
    }

    /// Packs the next state into less memory. The time grows with the size of the graph, so call it after filling one,
    /// and not for updates.
    pub fn pack(&mut self) {
        self.next.pack();
    }

    /// The scope without the relation that has the most relationships: for starting again with less when memory does
    /// not suffice. `None` if nothing would be left.
    pub fn scope_without_largest(&self) -> Option<RelationSet> {
        let kinds = &self.next.kinds;
        let mut counts = vec![(0_usize, None); kinds.len()];
        let mut count = |entry: &Entry| {
            let (count, kind) = &mut counts[usize::from(kinds.relation_of(entry.kind).0)];
            *count += 1;
            *kind = Some(entry.kind);
            ControlFlow::Continue(())
        };
        let _ = self.next.by_resource.walk(|_| false, &mut count);
        let _ = self.next.loaded.entries.iter().try_for_each(count);
        counts.retain(|(count, _)| *count > 0);
        let (_, largest) = counts.iter().max_by_key(|(count, _)| *count).filter(|_| counts.len() > 1)?;
        let largest = kinds.get((*largest)?);
        Some(self.next.scope.without(&largest.resource_type, &largest.relation))
    }

    /// Sets the scope from `at` on. Relationships outside of it stay in memory, but no view from `at` on shows them. They
    /// miss all changes, so a caller that widens the scope again must delete them.
    pub fn narrow(&mut self, at: Revision, scope: RelationSet) {
        self.next.scope = Arc::new(scope);
        self.changed(at, 1);
    }

    pub fn scope(&self) -> &RelationSet {
        &self.next.scope
    }
}

impl Drop for GraphWriter {
    fn drop(&mut self) {
        self.end();
    }
}
