//! Keeps an upper bound on the revision of the last change, for each relation of each object, by resource and by
//! subject.
//!
//! The record is a table of revisions, of a fixed size. A change writes its revision into two slots that a hash chooses,
//! and the smaller of the two is the bound for that relation, as in a count-min sketch. So readers take no lock, and
//! nothing is ever evicted: when many relations change at once, they share slots, and more seem to have changed.

use std::hash::{BuildHasher as _, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::quality::FixedState;
use quorate_core::model::{ObjectId, RelationName, Revision, StoreId, Tuple, TupleKey, TypeName};

use super::ChangelogHeads;
use crate::store::{CommitObserver, CommittedChange, StateStore, StoreChange};

/// Half a megabyte. While 100 changed tuples are not stable, one read in 30,000 is taken for changed by mistake.
const SLOTS: usize = 1 << 16;
/// A commit of more tuples would fill most slots, so it counts as a change of everything, which costs apply nothing.
pub(super) const MAX_TUPLES_OF_COMMIT: usize = SLOTS / 4;

/// A set of tuples that is read as a whole, and changes with each of them.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) enum TupleRange<'a> {
    OfResource {
        resource_type: &'a TypeName,
        resource_id: &'a ObjectId,
        relation: &'a RelationName,
    },
    /// Those of one relation that name one object, be it as a subject or in a userset.
    OfSubject {
        resource_type: &'a TypeName,
        relation: &'a RelationName,
        subject_type: &'a TypeName,
        subject_id: &'a ObjectId,
    },
}

impl<'a> TupleRange<'a> {
    /// The two ranges that the tuple of `key` is in.
    fn around(TupleKey { resource, relation, subject }: &'a TupleKey) -> [Self; 2] {
        let resource_type = &resource.object_type;
        let subject_type = &subject.object.object_type;
        [
            Self::OfResource { resource_type, resource_id: &resource.object_id, relation },
            Self::OfSubject { resource_type, relation, subject_type, subject_id: &subject.object.object_id },
        ]
    }
}

/// When the parts of a node's state last changed. Apply writes it, and checks read it.
pub struct RecentChanges {
    slots: Box<[AtomicU64]>,
    /// The last entry that may have changed anything: not only tuples, or it is not known which.
    everything: AtomicU64,
    /// All changes up to this revision are recorded. Written last and read first, so it orders the other fields.
    through: AtomicU64,
    heads: Arc<ChangelogHeads>,
}

impl RecentChanges {
    /// Records the commits of `state` from now on, and passes them on to `next`, since a state has one observer. Nobody
    /// may write to `state` during this call.
    pub fn follow(state: &dyn StateStore, next: Option<Arc<dyn CommitObserver>>) -> Arc<Self> {
        let applied = state.applied().index();
        let slots = std::iter::repeat_with(AtomicU64::default).take(SLOTS).collect();
        let heads = Arc::new(ChangelogHeads::new(state.applied()));
        let record = Arc::new(Self { slots, everything: applied.into(), through: applied.into(), heads });
        state.observe(Arc::new(Recorder { record: Arc::clone(&record), next }));
        record
    }

    pub fn changelog_heads(&self) -> &Arc<ChangelogHeads> {
        &self.heads
    }

    /// Records that the entry at `at` may change more than tuples. Must be called before that entry is committed.
    pub fn note_change_of_everything(&self, at: Revision) {
        self.everything.fetch_max(at.index(), Ordering::Relaxed);
    }

    /// The last entry that concerns every read of the state at `revision`. It may be a later one than that.
    pub(super) fn last_change_of_everything(&self, revision: Revision) -> Revision {
        if self.through.load(Ordering::Acquire) < revision.index() {
            return revision;
        }
        Revision::new(self.everything.load(Ordering::Relaxed))
    }

    /// A revision after which no entry has named a tuple of `range`. Counts only together with
    /// [`Self::last_change_of_everything`], and after it.
    pub(super) fn last_change(&self, store: StoreId, range: TupleRange<'_>) -> Revision {
        let [first, second] = self.slots_of(store, range).map(|slot| slot.load(Ordering::Relaxed));
        Revision::new(first.min(second))
    }

    fn slots_of(&self, store: StoreId, range: TupleRange<'_>) -> [&AtomicU64; 2] {
        // A fixed seed, so that a simulation can be repeated. Names that are made to collide only cause waits.
        let hash = FixedState::default().hash_one((store, range));
        [hash, hash >> 32].map(|bits| &self.slots[bits as usize % SLOTS])
    }

    fn note(&self, CommittedChange { store, at, change }: &CommittedChange) {
        let note_key = |key: &TupleKey| {
            for slot in TupleRange::around(key).into_iter().flat_map(|range| self.slots_of(*store, range)) {
                slot.fetch_max(at.index(), Ordering::Relaxed);
            }
        };
        match change {
            StoreChange::Logged => {}
            StoreChange::Put(Tuple { key, .. }) | StoreChange::Delete(key) => note_key(key),
            StoreChange::Updates(updates) => updates.iter().for_each(|update| note_key(&update.tuple.key)),
            StoreChange::DeleteAll(keys) if keys.len() <= MAX_TUPLES_OF_COMMIT => keys.iter().for_each(note_key),
            StoreChange::DeleteAll(_) | StoreChange::DeleteStore => self.note_change_of_everything(*at),
        }
    }
}

/// Writes the commits of a state into the record.
struct Recorder {
    record: Arc<RecentChanges>,
    next: Option<Arc<dyn CommitObserver>>,
}

impl CommitObserver for Recorder {
    fn committed(&self, changes: Vec<CommittedChange>, applied: Revision) {
        self.record.heads.committed(&changes, applied);
        let tuples = |it: &CommittedChange| match &it.change {
            StoreChange::Updates(updates) => updates.len(),
            other => usize::from(*other != StoreChange::Logged),
        };
        if changes.iter().map(tuples).sum::<usize>() > MAX_TUPLES_OF_COMMIT {
            self.record.note_change_of_everything(applied);
        } else {
            changes.iter().for_each(|change| self.record.note(change));
        }
        self.record.through.store(applied.index(), Ordering::Release);
        if let Some(next) = &self.next {
            next.committed(changes, applied);
        }
    }

    fn replaced(&self, applied: Revision) {
        self.record.heads.replaced(applied);
        self.record.note_change_of_everything(applied);
        self.record.through.store(applied.index(), Ordering::Release);
        if let Some(next) = &self.next {
            next.replaced(applied);
        }
    }
}
