//! For an undo, computes how to reverse what a write did to one *cell*: a tuple key, or a single-valued attribute of an object,
//! whichever tuple has its value.
//!
//! Example: a write changed `level` from 1 to 2, and a later write set it to 3. Then `before` is 1, `written` is 2 and `current`
//! is 3. `target` begins as 1; the planner (`undo_plan.rs`) sees the later write, and keeps 3 with the obstacle `ChangedSince`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::model::{Revision, TimestampMs, Tuple, TupleKey, TupleUpdate, UpdateKind};
use quorate_storage::store::{ReadView, StoreError, TupleVersion};

use super::later_writes::{LaterWrites, previous};
use super::states::stored_values;
use super::undo_request::{UndoResult, Undone};

/// The tuples of one cell at four times. Each list has at most one tuple, unless an attribute once had several values.
pub(super) struct Reversal {
    /// The write's updates of this cell. Never empty.
    updates: Vec<TupleUpdate>,
    /// Whether the cell is a single-valued attribute.
    pub(super) is_single_valued: bool,
    /// Before the write, without tuples that have expired by now.
    pub(super) before: Vec<Tuple>,
    /// Right after the write.
    pub(super) written: Vec<Tuple>,
    /// Now, without expired tuples.
    pub(super) current: Vec<Tuple>,
    /// After the undo.
    pub(super) target: Vec<Tuple>,
    /// Why `target` differs from `before`.
    pub(super) obstacle: Option<UndoResult>,
    /// Whether a later write that the undo must respect has changed the cell.
    pub(super) is_changed_since: bool,
    /// The later step of a move that took the tuple to other relations.
    pub(super) moved_at: Option<Revision>,
    /// Whether later entries, such as a first run of this undo, have already restored `before`.
    is_reverted: bool,
    /// If the write that created `before` was itself undone: the revision of that undo.
    before_undone_at: Option<Revision>,
    /// Whether access that the write gave remains after the undo.
    pub(super) leaves_access: bool,
    /// Whether the undo restores the tuple although a later write revoked it. That happens to a tuple that can both exclude and
    /// grant: it is restored for its exclusion, and reported because of its grant.
    pub(super) overrides_revocation: bool,
}

pub(super) struct ReversalReader<'a> {
    /// The state before the writes that are undone.
    pub(super) earlier: &'a dyn ReadView,
    pub(super) latest: &'a dyn ReadView,
    pub(super) later: &'a LaterWrites<'a>,
    pub(super) now: TimestampMs,
}

impl ReversalReader<'_> {
    /// The reversal of the `updates` that the write at `at` made to one cell. `None` if a later write of the same operation
    /// changed the cell too: the cell is reversed once, with the last such write.
    pub(super) fn read(
        &self,
        at: Revision,
        updates: Vec<TupleUpdate>,
        is_single_valued: bool,
    ) -> Result<Option<Reversal>, StoreError> {
        let key = &updates[0].tuple.key;
        let mut keys: BTreeSet<TupleKey> = updates.iter().map(|update| update.tuple.key.clone()).collect();
        if is_single_valued {
            for view in [self.earlier, self.latest] {
                keys.extend(stored_values(&*view.tuples(), key)?.into_iter().map(|value| value.key));
            }
        }
        let (metadata, since) = (self.latest.metadata(), self.later.range.since);
        let mut versions = Vec::with_capacity(keys.len());
        for key in &keys {
            versions.push((key, metadata.versions(key, since, self.latest.revision())?));
        }
        // The entries since the beginning of the range that have changed the cell.
        let changes: BTreeSet<Revision> = if is_single_valued {
            metadata.relation_changes(&key.resource, &key.relation, since)?
        } else {
            versions.iter().flat_map(|(_, of_key)| of_key).map(|(at, _)| *at).filter(|at| *at > since).collect()
        };
        let (mut is_changed_since, mut moved_at) = (false, None);
        for &later in changes.iter().filter(|later| **later > at) {
            if self.later.is_being_undone(later)? {
                return Ok(None);
            }
            is_changed_since = is_changed_since || self.later.must_respect(later)?;
            moved_at = moved_at.or(self.is_moved_away(key, later)?.then_some(later));
        }
        let first_undone = self.first_undone_change(&changes, at)?;
        let (mut before, before_written_at) = tuples_at(&versions, previous(first_undone));
        let (mut current, _) = tuples_at(&versions, self.latest.revision());
        for tuples in [&mut before, &mut current] {
            tuples.retain(|tuple| !tuple.qualifiers.expired(self.now));
        }
        Ok(Some(Reversal {
            written: tuples_at(&versions, at).0,
            updates,
            is_single_valued,
            is_reverted: current == before && changes.last().is_some_and(|last| *last > at),
            target: before.clone(),
            before,
            current,
            obstacle: None,
            is_changed_since,
            moved_at,
            before_undone_at: self.later.undo_of(before_written_at),
            leaves_access: false,
            overrides_revocation: false,
        }))
    }

    /// Goes back from `at` through a cell's `changes`, as far as a write that the undo must respect. Returns the earliest change
    /// on the way that is being undone.
    fn first_undone_change(&self, changes: &BTreeSet<Revision>, at: Revision) -> Result<Revision, StoreError> {
        let mut first = at;
        for &earlier in changes.range(..at).rev() {
            if self.later.is_being_undone(earlier)? {
                first = earlier;
            } else if self.later.must_respect(earlier)? {
                break;
            }
        }
        Ok(first)
    }

    /// Whether the entry at `at` is a step of a move that deleted `key`.
    fn is_moved_away(&self, key: &TupleKey, at: Revision) -> Result<bool, StoreError> {
        let metadata = self.latest.metadata();
        Ok(metadata.last_change(key, at)?.is_some_and(|(_, qualifiers)| qualifiers.is_none())
            && metadata.write_record(at)?.is_some_and(|record| record.author.moved_from.is_some()))
    }
}

/// The tuples that existed at a revision, and the last known entry that had changed any of their keys. The `versions` of each key
/// come newest first.
fn tuples_at(versions: &[(&TupleKey, Vec<TupleVersion>)], at: Revision) -> (Vec<Tuple>, Revision) {
    let mut tuples = Vec::new();
    let mut last_change = Revision::ZERO;
    for (key, of_key) in versions {
        let Some((changed_at, qualifiers)) = of_key.iter().find(|(changed_at, _)| *changed_at <= at) else { continue };
        tuples.extend(qualifiers.clone().map(|qualifiers| Tuple { key: TupleKey::clone(key), qualifiers }));
        last_change = last_change.max(*changed_at);
    }
    (tuples, last_change)
}

fn find<'t>(tuples: &'t [Tuple], key: &TupleKey) -> Option<&'t Tuple> {
    tuples.iter().find(|tuple| tuple.key == *key)
}

impl Reversal {
    pub(super) fn key(&self) -> &TupleKey {
        &self.updates[0].tuple.key
    }

    /// Whether the written tuple is now in other relations, which the undo does not touch.
    pub(super) fn is_moved(&self) -> bool {
        matches!(self.obstacle, Some(UndoResult::Moved(_)))
    }

    pub(super) fn changes_cell(&self) -> bool {
        self.target != self.current
    }

    /// The tuples that the undo writes.
    pub(super) fn restored_keys(&self) -> impl Iterator<Item = &TupleKey> {
        self.target.iter().map(|tuple| &tuple.key)
    }

    /// The tuples that the undo replaces or deletes.
    pub(super) fn replaced_keys(&self) -> impl Iterator<Item = &TupleKey> {
        self.written.iter().chain(&self.current).map(|tuple| &tuple.key)
    }

    /// The later write that contradicts this reversal: it deleted a tuple that would be restored, touched one that would be
    /// replaced, or undid the write that created `before`.
    pub(super) fn contradicting_write(
        &self,
        deleted: &BTreeMap<TupleKey, Revision>,
        touched: &BTreeMap<TupleKey, Revision>,
    ) -> Option<Revision> {
        let deletion = self.restored_keys().find_map(|key| deleted.get(key));
        let touch = self.replaced_keys().find_map(|key| touched.get(key));
        deletion.or(touch).copied().or(self.before_undone_at)
    }

    /// Decides not to change the cell, for this reason.
    pub(super) fn keep_current(&mut self, why: UndoResult) {
        self.target.clone_from(&self.current);
        self.obstacle = Some(why);
    }

    /// The result for each tuple: those of the write, the values that they replaced, and present values that the undo deletes or
    /// that still give access.
    pub(super) fn results(&self) -> Vec<Undone> {
        let reported_current: &[Tuple] = if self.changes_cell() || self.leaves_access { &self.current } else { &[] };
        let mut results: Vec<Undone> = Vec::new();
        for tuple in self.updates.iter().map(|update| &update.tuple).chain(&self.before).chain(reported_current) {
            if results.iter().all(|undone| undone.tuple.key != tuple.key) {
                results.push(self.result_for(tuple));
            }
        }
        results
    }

    fn result_for(&self, tuple: &Tuple) -> Undone {
        let [before, current, target] =
            [&self.before, &self.current, &self.target].map(|tuples| find(tuples, &tuple.key));
        let result = match (&self.obstacle, target) {
            (Some(moved @ UndoResult::Moved(_)), _) => moved.clone(),
            (_, Some(_)) if target != current => UndoResult::Restored,
            (_, None) if target != current => UndoResult::Deleted,
            (Some(obstacle), _) if before != current => obstacle.clone(),
            _ => UndoResult::AsBefore,
        };
        // Remaining access is reported at the tuple that stays in the cell or, if none stays, at those that are missing.
        let is_unreversed = self.is_moved() || target != before;
        let represents_cell = target.is_some() || self.target.is_empty();
        let remains = (self.leaves_access && is_unreversed && represents_cell)
            || (self.overrides_revocation && result == UndoResult::Restored);
        Undone { tuple: before.unwrap_or(tuple).clone(), result, remains }
    }

    /// Updates that change nothing, where a later write or undo has done the work of this undo. They are recorded as
    /// intents (see `later_writes.rs`), so that an undo of that later entry does not bring back the write that is undone here.
    pub(super) fn intent_updates(&self) -> impl Iterator<Item = TupleUpdate> {
        let may_be_reverted = self.is_changed_since || self.is_reverted;
        self.updates.iter().filter(move |_| may_be_reverted).filter_map(|TupleUpdate { kind, tuple }| {
            match find(&self.current, &tuple.key) {
                None if *kind != UpdateKind::Delete => {
                    Some(TupleUpdate { kind: UpdateKind::Delete, tuple: Tuple::unqualified(tuple.key.clone()) })
                }
                Some(stored) if self.before.contains(stored) => {
                    Some(TupleUpdate { kind: UpdateKind::Touch, tuple: stored.clone() })
                }
                Some(_) | None => None,
            }
        })
    }
}
