//! Copies a view of the in-memory graph into a new graph, without the ids that no relationship uses any more. Relations
//! that the view does not hold are left out, too.
//!
//! Example: if only the ids 2, 5 and 6 are used, they become 0, 1 and 2. The numbers keep their order, so both trees
//! are copied entry by entry, and nothing is sorted.

use std::ops::ControlFlow;
use std::sync::Arc;

use super::entry::{Entry, Id, KindId};
use super::recent_states::GraphRevision;
use super::state::State;
use super::view::GraphView;
use super::writer::GraphWriter;

/// The ids that the relationships of a view use.
pub struct UsedIds {
    state: Arc<State>,
    /// By the number of a kind, whether the view holds its relation.
    is_held: Vec<bool>,
    /// By the number of an id.
    is_used: Vec<bool>,
}

impl UsedIds {
    /// Visits every relationship of `view`.
    pub fn of(view: &GraphView) -> Self {
        let state = Arc::clone(&view.state);
        let kinds = (0..=u16::MAX).take(state.kinds.len()).map(|number| state.kinds.get(KindId(number)));
        let is_held: Vec<bool> = kinds.map(|kind| state.scope.holds(&kind.resource_type, &kind.relation)).collect();
        let mut is_used = vec![false; state.ids.len()];
        let _ = state.by_resource.walk(
            |_| false,
            |entry| {
                if is_held[usize::from(entry.kind.0)] {
                    is_used[entry.of.0 as usize] = true;
                    is_used[entry.with.0 as usize] = true;
                }
                ControlFlow::Continue(())
            },
        );
        Self { state, is_held, is_used }
    }

    /// All ids in the order of their numbers, each with whether it is used.
    fn ids(&self) -> impl Iterator<Item = (Id, bool)> {
        (0..=u32::MAX).map(Id).zip(self.is_used.iter().copied())
    }

    /// Approximate bytes of the other ids, which [`Self::rebuild`] leaves out.
    pub fn unused_bytes(&self) -> usize {
        let ids = &self.state.ids;
        let [_, tables] = ids.bytes();
        let table_bytes_per_id = tables / ids.len().max(1);
        let unused = self.ids().filter(|(_, is_used)| !is_used);
        unused.map(|(id, _)| table_bytes_per_id + ids.text(id).heap_bytes()).sum()
    }

    /// A new graph with the scope and the relationships of the view, not yet published. `None` if `is_cancelled` ends
    /// the work.
    pub fn rebuild(&self, reached: GraphRevision, is_cancelled: impl Fn() -> bool) -> Option<GraphWriter> {
        let old = &*self.state;
        let mut new = State::new((*old.scope).clone());
        new.kinds = Arc::clone(&old.kinds);
        let mut numbers = vec![Id(0); self.is_used.len()];
        for (id, _) in self.ids().filter(|(_, is_used)| *is_used) {
            if is_cancelled() {
                return None;
            }
            numbers[id.0 as usize] = new.ids.number(old.ids.text(id)).expect("the old graph had room for more ids");
        }
        let renumbered = |entry: &Entry| {
            let mut entry = *entry;
            entry.of = numbers[entry.of.0 as usize];
            entry.with = numbers[entry.with.0 as usize];
            self.is_held[usize::from(entry.kind.0)].then_some(entry)
        };
        new.by_subject = old.by_subject.filter_map(renumbered);
        if is_cancelled() {
            return None;
        }
        let by_resource = old.by_resource.filter_map(|entry| {
            let copy = renumbered(entry)?;
            if copy.is_qualified() {
                new.qualify(copy.key(), old.qualifiers(entry));
            }
            Some(copy)
        });
        new.by_resource = by_resource;
        Some(GraphWriter::starting_with(new, reached))
    }
}
