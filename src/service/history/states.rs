//! The three states that an undo compares: before the write, now, and as the undo would leave it.
//!
//! They can also show the tuples as if certain caveats failed, so that a comparison can try each outcome of each caveat.

use std::ops::ControlFlow;
use std::sync::Arc;

use foldhash::HashSet;
use parking_lot::Mutex;
use quorate_core::model::{
    CaveatUse, ObjectRef, Qualifiers, RelationName, SubjectRef, Tuple, TupleFilter, TupleKey, TypeName,
};
use quorate_core::store::OverlayReader;
use quorate_storage::store::{ReadView, StoreError, SubjectRow, TupleReader, TupleRow};

/// For each caveat that a reader has met, with its stored context, whether it is taken to hold.
pub(super) type Assumptions = Vec<(CaveatUse, bool)>;

/// The stored tuples with the resource and relation of `key`.
pub(super) fn stored_values(tuples: &dyn TupleReader, key: &TupleKey) -> Result<Vec<Tuple>, StoreError> {
    let mut values = Vec::new();
    tuples.subjects(&key.resource, &key.relation, &mut |row| {
        values.extend(
            key_of(&key.resource, &key.relation, row).map(|key| Tuple { key, qualifiers: row.qualifiers.clone() }),
        );
        ControlFlow::Continue(())
    })?;
    Ok(values)
}

fn key_of(resource: &ObjectRef, relation: &RelationName, row: SubjectRow<'_>) -> Option<TupleKey> {
    Some(TupleKey { resource: resource.clone(), relation: relation.clone(), subject: subject_of(row)? })
}

/// The subject of a stored row, whose names are valid.
pub(super) fn subject_of(row: SubjectRow<'_>) -> Option<SubjectRef> {
    SubjectRef::kept(row.subject_type, row.subject_id, row.subject_relation.unwrap_or_default()).ok()
}

pub(super) struct States<'a> {
    pub(super) before: State<'a>,
    pub(super) now: State<'a>,
    pub(super) planned: State<'a>,
}

impl<'a> States<'a> {
    /// `edits` are pairs of tuples that stand now, and those that the undo puts in their place.
    pub(super) fn new<'e>(
        before: &'a dyn ReadView,
        now: &'a dyn ReadView,
        edits: impl Iterator<Item = (&'e [Tuple], &'e [Tuple])>,
    ) -> Self {
        let assumptions = Arc::default();
        let state = |view: &'a dyn ReadView, added: Vec<Tuple>, removed: HashSet<TupleKey>| {
            let keys = added.iter().map(|tuple| &tuple.key).chain(&removed);
            let edited = keys.map(|key| (key.resource.clone(), key.relation.clone())).collect();
            let with_added = OverlayReader::new(view.tuples(), view.revision(), added);
            State { stored: view.tuples(), with_added, edited, removed, assumptions: Arc::clone(&assumptions) }
        };
        let mut added = Vec::new();
        let mut removed = HashSet::default();
        for (old, new) in edits.filter(|(old, new)| old != new) {
            removed.extend(old.iter().map(|it| it.key.clone()).filter(|key| new.iter().all(|it| it.key != *key)));
            added.extend_from_slice(new);
        }
        Self {
            before: state(before, Vec::new(), HashSet::default()),
            now: state(now, Vec::new(), HashSet::default()),
            planned: state(now, added, removed),
        }
    }

    /// From now on, all three hide the tuples whose caveats are taken to fail, and add the caveats that they meet as holding.
    /// `None` ends that. Returns what was assumed so far.
    pub(super) fn assume(&self, assumptions: Option<Assumptions>) -> Assumptions {
        std::mem::replace(&mut *self.now.assumptions.lock(), assumptions).unwrap_or_default()
    }
}

/// Stored tuples, with some added and some removed.
pub(super) struct State<'a> {
    stored: Box<dyn TupleReader + 'a>,
    with_added: OverlayReader<'a>,
    /// The relations in which it differs from `stored`, which is quicker to read.
    edited: HashSet<(ObjectRef, RelationName)>,
    removed: HashSet<TupleKey>,
    assumptions: Arc<Mutex<Option<Assumptions>>>,
}

impl State<'_> {
    fn holds(&self, qualifiers: &Qualifiers) -> bool {
        let Some(caveat) = &qualifiers.caveat else { return true };
        let mut assumptions = self.assumptions.lock();
        let Some(assumptions) = assumptions.as_mut() else { return true };
        assumptions.iter().find(|(met, _)| met == caveat).map(|(_, holds)| *holds).unwrap_or_else(|| {
            assumptions.push((caveat.clone(), true));
            true
        })
    }

    fn visit_subjects(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        subject_type: Option<&TypeName>,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let is_edited = self.edited.contains(&(resource.clone(), relation.clone()));
        let mut shown = |row: SubjectRow<'_>| {
            let is_removed =
                is_edited && key_of(resource, relation, row).is_some_and(|key| self.removed.contains(&key));
            if !is_removed && self.holds(row.qualifiers) { visit(row) } else { ControlFlow::Continue(()) }
        };
        let reader: &dyn TupleReader = if is_edited { &self.with_added } else { &*self.stored };
        match subject_type {
            Some(subject_type) => reader.subjects_of_type(resource, relation, subject_type, &mut shown),
            None => reader.subjects(resource, relation, &mut shown),
        }
    }
}

impl TupleReader for State<'_> {
    fn lookup(&self, key: &TupleKey) -> Result<Option<Qualifiers>, StoreError> {
        Ok(self.with_added.lookup(key)?.filter(|found| !self.removed.contains(key) && self.holds(found)))
    }

    fn subjects(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.visit_subjects(resource, relation, None, visit)
    }

    fn subjects_of_type(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        subject_type: &TypeName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.visit_subjects(resource, relation, Some(subject_type), visit)
    }

    fn scan_some(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError> {
        self.with_added.scan_some(filter, after, rows, &mut |row| {
            let is_shown = !self.removed.contains(&row.tuple.key) && self.holds(&row.tuple.qualifiers);
            if is_shown { visit(row) } else { ControlFlow::Continue(()) }
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::StoreId;
    use quorate_core::store::{MemoryStore, StateStore};

    use super::*;
    use crate::testing::key;

    #[test]
    fn the_planned_state_finds_the_tuples_of_one_relation_among_many_restored_ones() {
        let store = MemoryStore::default();
        let view = store.view(StoreId::DEFAULT, store.applied()).expect("readable");
        // Subjects of a type before that of the resource, and of a type behind it.
        let of_relation = |id: usize, relation: &str| {
            ["bot:b", "user:u"].map(|subject| Tuple::unqualified(key(&format!("doc:{id}#{relation}@{subject}"))))
        };
        let restored: Vec<Tuple> =
            (0..50).flat_map(|id| [of_relation(id, "owner"), of_relation(id, "viewer")]).flatten().collect();
        let states = States::new(&*view, &*view, [(&[][..], &restored[..])].into_iter());
        for wanted in restored.chunks(2) {
            assert_eq!(stored_values(&states.planned, &wanted[0].key).expect("readable"), wanted);
        }
    }
}
