//! For an undo, computes how to reverse one change of a write: the tuples before the write, after it, and after the
//! undo. The unit is one tuple, or the value of a single-valued attribute, whichever tuple holds that value.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::model::{Revision, TimestampMs, Tuple, TupleKey, TupleUpdate, UpdateKind};
use quorate_storage::store::{ReadView, StoreError, TupleVersion};

use super::later_writes::{LaterWrites, previous};
use super::states::stored_values;
use super::undo_request::{UndoResult, Undone};

/// The tuples of one key, or of one single-valued attribute, at several times. Each list has at most one tuple, unless
/// an attribute has several values.
pub(super) struct Reversal {
    /// The updates of the write in this place.
    updates: Vec<TupleUpdate>,
    pub(super) is_single: bool,
    /// Before the write, unless it has expired by now.
    pub(super) before: Vec<Tuple>,
    /// As the write left it.
    pub(super) written: Vec<Tuple>,
    pub(super) current: Vec<Tuple>,
    /// After the undo.
    pub(super) target: Vec<Tuple>,
    /// Why `target` is not `before`.
    pub(super) obstacle: Option<UndoResult>,
    /// Whether a later write that counts has changed it.
    pub(super) is_changed_since: bool,
    /// The later step of a move that took it to other relations.
    pub(super) moved_at: Option<Revision>,
    /// Whether later entries, such as a first run of this undo, have already made it what it was before.
    is_reverted: bool,
    /// The undo that has taken back the write that `before` is from.
    pub(super) revoked_by: Option<Revision>,
    /// Whether access that the write gave remains after the undo.
    pub(super) remains: bool,
    /// Whether it is restored as a ban against a later revocation, although it may be a right.
    pub(super) is_contested: bool,
}

pub(super) struct ReversalReader<'a> {
    pub(super) before: &'a dyn ReadView,
    pub(super) view: &'a dyn ReadView,
    pub(super) later: &'a LaterWrites<'a>,
    pub(super) now: TimestampMs,
}

impl ReversalReader<'_> {
    /// The reversal of `updates` of the write at `at`, which are not empty; `None` if a later write of the operation decides.
    pub(super) fn read(
        &self,
        at: Revision,
        updates: Vec<TupleUpdate>,
        is_single: bool,
    ) -> Result<Option<Reversal>, StoreError> {
        let key = &updates[0].tuple.key;
        let mut keys: BTreeSet<TupleKey> = updates.iter().map(|update| update.tuple.key.clone()).collect();
        for view in [self.before, self.view].into_iter().filter(|_| is_single) {
            keys.extend(stored_values(&*view.tuples(), key)?.into_iter().map(|value| value.key));
        }
        let (metadata, since) = (self.view.metadata(), self.later.range.since);
        let mut versions = Vec::with_capacity(keys.len());
        for key in &keys {
            versions.push((key, metadata.versions(key, since, self.view.revision())?));
        }
        // The entries since the beginning of the range that have changed this place.
        let changes: BTreeSet<Revision> = if is_single {
            metadata.relation_changes(&key.resource, &key.relation, since)?
        } else {
            versions.iter().flat_map(|(_, all)| all).map(|(at, _)| *at).filter(|at| *at > since).collect()
        };
        let (mut is_changed_since, mut moved_at) = (false, None);
        for &later in changes.iter().filter(|later| **later > at) {
            if self.later.is_own(later)? {
                return Ok(None);
            }
            is_changed_since = is_changed_since || self.later.counts(later)?;
            moved_at = moved_at.or(self.is_moved_away(key, later)?.then_some(later));
        }
        let mut first = at;
        for &earlier in changes.range(..at).rev() {
            if self.later.is_own(earlier)? {
                first = earlier;
            } else if self.later.counts(earlier)? {
                break;
            }
        }
        let (mut before, origin) = state(&versions, previous(first));
        let (mut current, _) = state(&versions, self.view.revision());
        for tuples in [&mut before, &mut current] {
            tuples.retain(|tuple| !tuple.qualifiers.expired(self.now));
        }
        Ok(Some(Reversal {
            written: state(&versions, at).0,
            updates,
            is_single,
            is_reverted: current == before && changes.last().is_some_and(|last| *last > at),
            target: before.clone(),
            before,
            current,
            obstacle: None,
            is_changed_since,
            moved_at,
            revoked_by: self.later.undo_of(origin),
            remains: false,
            is_contested: false,
        }))
    }

    /// Whether the entry at `at` is a step of a move that deleted `key`.
    fn is_moved_away(&self, key: &TupleKey, at: Revision) -> Result<bool, StoreError> {
        let metadata = self.view.metadata();
        Ok(metadata.last_change(key, at)?.is_some_and(|(_, qualifiers)| qualifiers.is_none())
            && metadata.write_record(at)?.is_some_and(|record| record.author.moved_from.is_some()))
    }
}

/// The tuples that stood at a revision, and the last known entry that had changed any of their keys. The `versions` of each key
/// come newest first.
fn state(versions: &[(&TupleKey, Vec<TupleVersion>)], at: Revision) -> (Vec<Tuple>, Revision) {
    let mut tuples = Vec::new();
    let mut origin = Revision::ZERO;
    for (key, all) in versions {
        let Some((changed_at, qualifiers)) = all.iter().find(|(changed_at, _)| *changed_at <= at) else { continue };
        tuples.extend(qualifiers.clone().map(|qualifiers| Tuple { key: TupleKey::clone(key), qualifiers }));
        origin = origin.max(*changed_at);
    }
    (tuples, origin)
}

fn find<'t>(tuples: &'t [Tuple], key: &TupleKey) -> Option<&'t Tuple> {
    tuples.iter().find(|tuple| tuple.key == *key)
}

impl Reversal {
    pub(super) fn key(&self) -> &TupleKey {
        &self.updates[0].tuple.key
    }

    /// Whether what the write left is now in other relations, which the undo does not touch.
    pub(super) fn is_moved(&self) -> bool {
        matches!(self.obstacle, Some(UndoResult::Moved(_)))
    }

    pub(super) fn changes(&self) -> bool {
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

    /// The later write that speaks against the change: it deleted what is restored, or confirmed what is replaced.
    pub(super) fn revocation(
        &self,
        deleted: &BTreeMap<TupleKey, Revision>,
        touched: &BTreeMap<TupleKey, Revision>,
    ) -> Option<Revision> {
        let deletion = self.restored_keys().find_map(|key| deleted.get(key));
        let touch = self.replaced_keys().find_map(|key| touched.get(key));
        deletion.or(touch).copied().or(self.revoked_by)
    }

    /// Leaves what stands.
    pub(super) fn leave(&mut self, why: UndoResult) {
        self.target.clone_from(&self.current);
        self.obstacle = Some(why);
    }

    /// What becomes of each tuple: of those of the write, and of other values that go or still give access.
    pub(super) fn results(&self) -> Vec<Undone> {
        let others = self.before.iter().chain(self.current.iter().filter(|_| self.changes() || self.remains));
        let mut results: Vec<Undone> = Vec::new();
        for tuple in self.updates.iter().map(|update| &update.tuple).chain(others) {
            if results.iter().any(|undone| undone.tuple.key == tuple.key) {
                continue;
            }
            let [before, current, target] = [&self.before, &self.current, &self.target].map(|it| find(it, &tuple.key));
            let result = match (&self.obstacle, target) {
                (Some(moved @ UndoResult::Moved(_)), _) => moved.clone(),
                (_, Some(_)) if target != current => UndoResult::Restored,
                (_, None) if target != current => UndoResult::Deleted,
                (Some(obstacle), _) if before != current => obstacle.clone(),
                _ => UndoResult::AsBefore,
            };
            let remains =
                self.remains && (self.is_moved() || target != before) && (target.is_some() || self.target.is_empty());
            let remains = remains || (self.is_contested && result == UndoResult::Restored);
            results.push(Undone { tuple: before.unwrap_or(tuple).clone(), result, remains });
        }
        results
    }

    /// Updates that change nothing, where a later write or undo has done the work of this undo. Their intents keep an undo
    /// of that entry from bringing back what this one did.
    pub(super) fn idle_updates(&self) -> impl Iterator<Item = TupleUpdate> {
        let may_be_done = self.is_changed_since || self.is_reverted;
        self.updates.iter().filter(move |_| may_be_done).filter_map(|TupleUpdate { kind, tuple }| {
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
