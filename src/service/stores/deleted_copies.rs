//! Keeps a restore from letting in a subject that was suspended in an earlier copy of the store, which is deleted now.
//!
//! While the original exists, it says who is suspended today, and the suspensions of its copies are only reported. Once the
//! original is deleted, a copy may have served in its place. The restored store then inherits the suspensions that were made in
//! that copy. It does not inherit those that the copy got from its own restore, since they may have ended at the original.
//! A later store with the original's id, as after a move away and back, is the original's successor: all its suspensions count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_consistency::ViewSource;
use quorate_core::model::{
    Error, ErrorCode, ObjectRef, Revision, StoreId, StoreName, StoreRecord, StoreRef, Suspension, SuspensionHistory,
    SuspensionScope, SuspensionTerms, TimestampMs, limits,
};
use quorate_state_machine::{ChangeSuspensions, DeletedCopy, DeletedStore, RestoredStore, SuspensionChange};

use super::{OriginalStore, StoreService};
use crate::Call;

/// The most deleted copies in an answer, and the most subjects of each.
const REPORTED: usize = 100;

/// The suspensions of a deleted copy that a restored store lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingSuspensions {
    /// The deleted copy, and the number of its suspensions that are missing.
    pub copy: DeletedCopy,
    /// The first of their subjects. Empty if history no longer has the copy; the suspensions may then be missing or not.
    pub subjects: Vec<ObjectRef>,
}

/// How a restored store differs from the deleted copies of its original.
#[derive(Default)]
struct Differences {
    is_original_deleted: bool,
    /// What the store must get, in the order in which the copies got it.
    inherited: Vec<Arc<Suspension>>,
    /// What the store does not get, the newest copy first.
    missing: Vec<MissingSuspensions>,
}

impl StoreService {
    /// Gives `restored` the suspensions that it inherits, if it is incomplete. Returns those that it lacks.
    pub(super) async fn inherit_suspensions(
        &self,
        call: Call,
        restored: &StoreRecord,
        original: &OriginalStore,
    ) -> Result<Vec<MissingSuspensions>, Error> {
        let (views, copied, store) = (Arc::clone(self.backend.views()?), original.clone(), restored.id);
        let Differences { is_original_deleted, inherited, missing } =
            self.backend.pool.run(call.deadline, move || compare(&*views, &copied, store)).await?;
        if !restored.is_incomplete() {
            return Ok(missing);
        }
        let is_needed = is_original_deleted && !original.without_later_suspensions;
        if let Some(MissingSuspensions { copy, .. }) = missing.iter().find(|it| is_needed && it.subjects.is_empty()) {
            let message = format!(
                "the store stays incomplete: subjects were suspended in its deleted copy {} ({}), and history no longer has \
                 them; restore that copy instead, or add --without-later-suspensions",
                copy.name, copy.ulid
            );
            return Err(Error::new(ErrorCode::WrongState, message));
        }
        for alike in inherited.chunk_by(|a, b| a.terms == b.terms) {
            let mut terms = SuspensionTerms::clone(&alike[0].terms);
            // The restored store has no primary that could end the suspension.
            if terms.is_of_primary() {
                terms.key.clear();
            }
            let change = SuspensionChange::Extend(Arc::new(terms));
            for part in alike.chunks(limits::SUSPENDED_PER_CALL) {
                let subjects = part.iter().map(|it| it.subject.clone()).collect();
                let command =
                    ChangeSuspensions { scope: SuspensionScope::Store(store), subjects, change: change.clone() };
                if let Some(refusal) = self.backend.propose(call, command.into()).await?.outcome.refusal() {
                    let message = format!(
                        "the store stays incomplete: the suspensions of a deleted copy were refused: {refusal:?}"
                    );
                    return Err(Error::new(ErrorCode::WrongState, message));
                }
            }
        }
        Ok(missing)
    }
}

/// A later store with the name of the original counts as a copy: earlier feature levels record no origin. Reads a disk.
fn compare(views: &dyn ViewSource, original: &OriginalStore, restored: StoreId) -> Result<Differences, Error> {
    let (state, present, now) = (views.key_values(), views.suspensions(), views.clock_time());
    let is_original_deleted = original.name.as_str() != StoreName::DEFAULT
        && views.directory().find_store(&StoreRef::Ulid(original.ulid))?.is_none();
    let is_missing = |old: &Suspension| {
        let end = |suspension: &Suspension| suspension.terms.until.unwrap_or(TimestampMs(u64::MAX));
        let in_force = present.in_force(SuspensionScope::Store(restored), &old.subject);
        let is_covered = in_force.iter().any(|it| it.terms.origin == old.terms.origin && end(it) >= end(old));
        old.to.is_none() && end(old) > now && !is_covered
    };
    let mut differences = Differences { is_original_deleted, ..Differences::default() };
    let mut found = BTreeMap::new();
    for copy in DeletedCopy::list(state, original.origin)? {
        found.insert(copy.ulid, MissingSuspensions { copy, subjects: Vec::new() });
    }
    // Ids are ordered by time. The original itself knows what became of the suspensions of its predecessors.
    found.retain(|ulid, _| *ulid > original.ulid);
    for id in views.directory().deleted_stores()? {
        let mut history = SuspensionHistory::default();
        let Some(DeletedStore { record, .. }) = DeletedStore::read(state, id, &mut history)? else { continue };
        let filled = RestoredStore::read(state, id)?;
        let is_copy = filled.is_some_and(|it| it.origin == original.origin) || record.name == original.name;
        let is_successor = record.ulid == original.ulid && record.created_at > original.created_at;
        if !(is_successor || is_copy && record.ulid > original.ulid) {
            continue;
        }
        let completed_at = filled.filter(|_| !is_successor).map_or(Revision::ZERO, |it| it.completed_at);
        let mut subjects = BTreeSet::new();
        for old in history.of_scope(SuspensionScope::Store(id)).filter(|old| is_missing(old)) {
            if is_original_deleted && old.from > completed_at {
                differences.inherited.push(Arc::clone(old));
            } else {
                subjects.insert(old.subject.clone());
            }
        }
        let copy = DeletedCopy { ulid: record.ulid, name: record.name, suspensions: subjects.len() as u64 };
        found.insert(record.ulid, MissingSuspensions { copy, subjects: subjects.into_iter().take(REPORTED).collect() });
    }
    differences.inherited.sort_by_key(|it| it.from);
    differences.missing = found.into_values().rev().filter(|it| it.copy.suspensions > 0).take(REPORTED).collect();
    Ok(differences)
}
