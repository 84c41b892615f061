//! Ensures that a store has one writer, and reports the changes of each commit to the store's observer, such as the
//! in-memory graph.
//!
//! Entries are applied one after the other, so a store never has two batches at a time. A second one is a bug of the
//! caller, and panics here rather than interleave with the first.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use super::{CommitObserver, CommittedChange, StoreChange};
use crate::model::{Revision, StoreId};

/// Taken by the open batch, or by the installation of a new state.
#[derive(Default)]
pub struct WriterSlot {
    taken: AtomicBool,
    observer: RwLock<Option<Arc<dyn CommitObserver>>>,
}

/// The right to write, released when dropped.
pub struct WriterPermit<'a> {
    slot: &'a WriterSlot,
    observer: Option<Arc<dyn CommitObserver>>,
    /// The changes of the batch; none without an observer.
    changes: Vec<CommittedChange>,
}

impl WriterSlot {
    /// Takes the right to write.
    ///
    /// # Panics
    /// When it is taken: two writers would see each other's half of the state.
    pub fn take(&self) -> WriterPermit<'_> {
        let taken = self.taken.swap(true, Ordering::Acquire);
        assert!(!taken, "a second writer began while a batch is open: writes to a store are serial");
        let observer = self.observer.read().unwrap_or_else(PoisonError::into_inner).clone();
        WriterPermit { slot: self, observer, changes: Vec::new() }
    }

    /// Reports every later commit to `observer`, which replaces an earlier one.
    pub fn observe(&self, observer: Arc<dyn CommitObserver>) {
        *self.observer.write().unwrap_or_else(PoisonError::into_inner) = Some(observer);
    }
}

impl WriterPermit<'_> {
    /// Notes a change of the open batch for the observer.
    pub fn note(&mut self, store: StoreId, at: Revision, change: StoreChange) {
        if self.observer.is_some() {
            self.changes.push(CommittedChange { store, at, change });
        }
    }

    /// Reports that the batch is committed, and made the state at `applied`.
    pub fn committed(mut self, applied: Revision) {
        if let Some(observer) = &self.observer {
            observer.committed(std::mem::take(&mut self.changes), applied);
        }
    }

    /// Reports that the whole state was replaced by the one at `applied`.
    pub fn replaced(self, applied: Revision) {
        if let Some(observer) = &self.observer {
            observer.replaced(applied);
        }
    }
}

impl Drop for WriterPermit<'_> {
    fn drop(&mut self) {
        self.slot.taken.store(false, Ordering::Release);
    }
}

impl fmt::Debug for WriterSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriterSlot").field("taken", &self.taken).finish_non_exhaustive()
    }
}

impl fmt::Debug for WriterPermit<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriterPermit").field("changes", &self.changes.len()).finish_non_exhaustive()
    }
}
