//! The readers' side of the in-memory graph of relationships: keeps the latest *state* (an immutable version of the
//! graph) and a few before it, and returns a view (a read-only snapshot) at a given revision.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;

use super::state::State;
use super::view::GraphView;
use crate::model::Revision;
use crate::store::StoreError;

/// The most states that are kept, the latest included.
const MAX_STATES: usize = 32;
/// The most changes in the kept states: each change holds some pages that no later state has.
const MAX_CHANGES: usize = 2_000;

/// The revision that all graphs fed by one log have reached. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct GraphRevision(Arc<AtomicU64>);

impl GraphRevision {
    /// Records that every graph has received and published everything up to `revision`.
    pub fn advance(&self, revision: Revision) {
        self.0.store(revision.index(), Ordering::Release);
    }

    /// The revision that every graph has reached.
    pub fn revision(&self) -> Revision {
        Revision::new(self.0.load(Ordering::Acquire))
    }
}

/// The relationships of one store in memory, for readers. A [`GraphWriter`](super::GraphWriter) updates them.
pub struct Graph {
    reached: GraphRevision,
    /// From the oldest to the latest.
    states: ArcSwap<Vec<RecentState>>,
}

/// A state, valid from its last change until the next one.
#[derive(Clone)]
struct RecentState {
    /// The revision of the first change that this state has and the previous state lacks.
    changed_at: Revision,
    /// Its last change.
    from: Revision,
    changes: usize,
    state: Arc<State>,
}

impl Graph {
    pub(super) fn new(reached: GraphRevision) -> Self {
        Self { reached, states: ArcSwap::default() }
    }

    /// Returns a view at `revision`, or an error if none is held. Never blocks.
    pub fn view(&self, revision: Revision) -> Result<GraphView, StoreError> {
        // Checked before the states are loaded, so that they include all that was published up to `revision`.
        if revision > self.reached.revision() {
            return Err(StoreError::NotInMemory);
        }
        let states = self.states.load();
        let later = states.iter().rposition(|kept| kept.from <= revision).map(|at| states.split_at(at + 1));
        match later {
            // There is no state between the changes of one batch.
            Some((before, after)) if after.first().is_none_or(|next| revision < next.changed_at) => {
                let state = before.last().map(|kept| Arc::clone(&kept.state)).ok_or(StoreError::NotInMemory)?;
                Ok(GraphView::new(revision, state))
            }
            Some(_) | None => Err(StoreError::NotInMemory),
        }
    }

    /// Adds a state with `changes` changes between two revisions. The first state has all that exists, whenever it was
    /// written.
    pub(super) fn publish(&self, (changed_at, from): (Revision, Revision), changes: usize, state: State) {
        let states = self.states.load();
        let mut all = changes;
        let fits = |kept: &&RecentState| {
            all += kept.changes;
            all <= MAX_CHANGES
        };
        let mut next: Vec<RecentState> = states.iter().rev().take(MAX_STATES - 1).take_while(fits).cloned().collect();
        next.reverse();
        next.push(RecentState { changed_at, from, changes, state: Arc::new(state) });
        self.states.store(Arc::new(next));
    }

    /// Removes the states that no view at `revision` or later needs.
    pub(super) fn forget_before(&self, revision: Revision) {
        let states = self.states.load();
        if let Some(first @ 1..) = states.iter().rposition(|kept| kept.from <= revision) {
            self.states.store(Arc::new(states[first..].to_vec()));
        }
    }

    /// Removes all states.
    pub(super) fn end(&self) {
        self.states.store(Arc::default());
    }

    /// The approximate size of the latest state.
    pub fn size(&self) -> GraphSize {
        let states = self.states.load();
        states.last().map_or(GraphSize::default(), |kept| GraphSize::of(&kept.state))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GraphSize {
    /// Relationships, each counted once.
    pub relationships: usize,
    pub ids: usize,
    pub bytes: usize,
    /// The part of `bytes` for relationships, without ids and their texts.
    pub relationship_bytes: usize,
}

impl GraphSize {
    pub(super) fn of(state: &State) -> Self {
        Self {
            relationships: state.by_resource.len() + state.loaded.entries.len(),
            ids: state.ids.len(),
            bytes: state.bytes(),
            relationship_bytes: state.relationship_bytes(),
        }
    }
}
