//! For the undo of a write, finds the later writes, and decides which of them the undo must respect.
//!
//! Example: write A deletes a grant, write B deletes the grant again, and B is undone. An undo of A may now restore the grant:
//! neither B nor its undo counts any more, including their updates that changed nothing. So undoing writes newest first
//! restores the state before them. The cluster's removal of expired relationships never counts.
//!
//! An *intent* is the record that a write asked for something that was already so, as B did. An *operation* is a group
//! of writes that are undone together.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorate_core::model::{Author, Revision, StoreId, TimestampMs, TupleKey};
use quorate_core::mutant::Mutant;
use quorate_state_machine::{IntentSearch, TrailAction, TrailRecord};
use quorate_storage::store::intents::IntentKind;
use quorate_storage::store::{KeyValues, StoreError, ViewMetadata};

/// The entries on each side of a write among which other writes of its operation are looked for.
const OPERATION_SPAN: u64 = 100_000;

/// The writes to take back: the one in `(since, through]`, or all of an operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct UndoRange {
    pub(super) since: Revision,
    pub(super) through: Revision,
    pub(super) operation: Option<u64>,
}

impl UndoRange {
    /// Whether it has the entry at `at`, which is of this operation.
    pub(super) fn has(self, at: Revision, operation: u64) -> bool {
        self.since < at && at <= self.through && self.operation.is_none_or(|own| own == operation)
    }
}

pub(super) fn previous(at: Revision) -> Revision {
    Revision::new(at.index().saturating_sub(1))
}

pub(super) struct LaterWrites<'a> {
    pub(super) range: UndoRange,
    metadata: &'a dyn ViewMetadata,
    search: IntentSearch<'a>,
    /// The intents from this entry on are ignored.
    end: Option<Revision>,
    /// The writes that are taken back, each with its first undo.
    taken_back: BTreeMap<Revision, Revision>,
    /// Those of them that count all the same: an undo of theirs is taken back, and was only repeated before that.
    revived: BTreeSet<Revision>,
    /// The undos of writes after the beginning of the range, each with its write.
    undos: BTreeMap<Revision, Revision>,
}

impl<'a> LaterWrites<'a> {
    pub(super) fn read(
        range: UndoRange,
        store: StoreId,
        metadata: &'a dyn ViewMetadata,
        key_values: &'a dyn KeyValues,
        end: Option<Revision>,
    ) -> Result<Self, StoreError> {
        let search = IntentSearch { key_values, store, after: range.since };
        let (taken_back, revived, undos) = Default::default();
        let mut later = Self { range, metadata, search, end, taken_back, revived, undos };
        // The last undo of each write, and of any write of each operation.
        let mut last_undos: HashMap<Revision, Revision> = HashMap::new();
        let mut operations: HashMap<u64, Revision> = HashMap::new();
        // Newest first: an undo can be taken back too.
        for undo in search.undos()?.into_iter().rev().filter(|undo| end.is_none_or(|end| undo.at < end)) {
            if Mutant::UndosAreLaterChanges.is_on() {
                break;
            }
            if let Some(own_undo) = later.taken_back.get(&undo.at).or_else(|| operations.get(&undo.operation)) {
                if last_undos.get(&undo.of).is_some_and(|last| last < own_undo) {
                    later.revived.insert(undo.of);
                }
                continue;
            }
            if range.has(undo.at, undo.operation) {
                continue;
            }
            last_undos.entry(undo.of).or_insert(undo.at);
            later.taken_back.insert(undo.of, undo.at);
            if undo.of > range.since {
                later.undos.insert(undo.at, undo.of);
                if let Some(operation) = later.operation_of(undo.of)?.filter(|it| ![0, Author::MOVE].contains(it)) {
                    operations.entry(operation).or_insert(undo.at);
                }
            }
        }
        Ok(later)
    }

    /// `None` if the entry has no record, as one that changed nothing.
    fn operation_of(&self, at: Revision) -> Result<Option<u64>, StoreError> {
        Ok(self.metadata.write_record(at)?.map(|record| record.author.operation))
    }

    /// The first write of the operation of the write at `at`, if another of its writes up to `latest` is not taken back.
    pub(super) fn unfinished_operation(&self, at: Revision, latest: Revision) -> Result<Option<Revision>, StoreError> {
        let Some(operation) = self.operation_of(at)?.filter(|it| ![0, Author::MOVE].contains(it)) else {
            return Ok(None);
        };
        let around =
            at.index().saturating_sub(OPERATION_SPAN)..=latest.index().min(at.index().saturating_add(OPERATION_SPAN));
        for other in around.map(Revision::new).filter(|other| *other != at && self.undo_of(*other).is_none()) {
            if self.operation_of(other)? == Some(operation) {
                return Ok(Some(other.min(at)));
            }
        }
        Ok(None)
    }

    /// The last write of the range's operation that precedes the range, is no older than `not_before`, and is not taken back.
    pub(super) fn omitted_write(&self, not_before: TimestampMs) -> Result<Option<Revision>, StoreError> {
        let since = self.range.since.index();
        for at in (since.saturating_sub(OPERATION_SPAN)..=since).rev().map(Revision::new) {
            let Some(record) = self.metadata.write_record(at)? else { continue };
            if record.time < not_before {
                break;
            }
            if Some(record.author.operation) == self.range.operation && self.undo_of(at).is_none() {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    /// Whether the write at `at` is one of those to take back.
    pub(super) fn is_being_undone(&self, at: Revision) -> Result<bool, StoreError> {
        let UndoRange { since, through, operation } = self.range;
        Ok(since < at && at <= through && (operation.is_none() || operation == self.operation_of(at)?))
    }

    /// The undo that has taken back the write at `at`.
    pub(super) fn undo_of(&self, at: Revision) -> Option<Revision> {
        self.taken_back.get(&at).copied()
    }

    /// Whether the entry at `at` is an earlier part of this undo.
    pub(super) fn is_own_undo(&self, at: Revision) -> Result<bool, StoreError> {
        self.undos.get(&at).map_or(Ok(false), |of| self.is_being_undone(*of))
    }

    fn is_cancelled(&self, at: Revision) -> bool {
        (self.taken_back.contains_key(&at) && !self.revived.contains(&at)) || self.undos.contains_key(&at)
    }

    /// Whether the undo must respect the change at `at`, which is of another write.
    pub(super) fn must_respect(&self, at: Revision) -> Result<bool, StoreError> {
        if self.is_cancelled(at) {
            return Ok(false);
        }
        // Only a change without a key can be the cluster's own.
        if self.metadata.write_record(at)?.is_none_or(|record| !record.author.key.is_empty()) {
            return Ok(true);
        }
        let record = TrailRecord::read(self.search.key_values, previous(at), at, 1)?.pop();
        Ok(record.is_none_or(|(_, record)| record.action != TrailAction::Expire))
    }

    /// Those of `keys` for which a write after `after` asked in vain, each with the first such write that counts.
    pub(super) fn intents(
        &self,
        kind: IntentKind,
        keys: &BTreeSet<TupleKey>,
        after: Revision,
    ) -> Result<BTreeMap<TupleKey, Revision>, StoreError> {
        IntentSearch { after, ..self.search }.find(kind, keys, |at, operation| {
            // A write that changed nothing has no undo, and no intent says whether all of its operation was taken back.
            Ok(!(self.range.has(at, operation) || self.is_cancelled(at) || self.end.is_some_and(|end| at >= end)))
        })
    }
}
