//! Checks the rules that every storage backend has for revisions (log indexes): which revisions may be read, and at
//! which a batch may write. Does no I/O.

use super::StoreError;
use crate::model::Revision;

/// The revisions that a store can show. The oldest is never above the applied.
#[derive(Debug, Clone, Copy)]
pub struct ReadableRevisions {
    pub oldest: Revision,
    pub applied: Revision,
}

impl ReadableRevisions {
    /// Whether the state at `asked` can be shown.
    pub fn check(self, asked: Revision) -> Result<(), StoreError> {
        if asked > self.applied {
            Err(StoreError::NotApplied { asked, applied: self.applied })
        } else if asked < self.oldest {
            Err(StoreError::Expired { asked, oldest: self.oldest })
        } else {
            Ok(())
        }
    }
}

/// Checks the revisions at which a batch writes. They only grow: what a view may already show is never written again,
/// which is what makes views stable without a lock. Also tracks which revisions the batch expires.
#[derive(Debug)]
pub struct WriteOrder {
    base: Revision,
    last: Revision,
    oldest: Revision,
}

impl WriteOrder {
    /// Begins a batch on top of the present state.
    pub fn above(retained: ReadableRevisions) -> Self {
        Self { base: retained.applied, last: retained.applied, oldest: retained.oldest }
    }

    /// Records a write at `at`.
    ///
    /// # Panics
    /// When `at` is not above the applied state, or below an earlier write of the batch.
    pub fn note(&mut self, at: Revision) {
        assert!(at > self.base, "a write at revision {at}, but views may already show {}", self.base);
        assert!(at >= self.last, "a write at revision {at} after one at {}: batches are in log order", self.last);
        self.last = at;
    }

    /// Records that the revisions below `oldest` expire.
    pub fn expire_below(&mut self, oldest: Revision) {
        self.oldest = self.oldest.max(oldest);
    }

    /// The oldest revision that can be read once the batch is committed.
    pub fn oldest(&self) -> Revision {
        self.oldest
    }

    /// Checks the revision that the batch is committed as, and returns what can be read from then on.
    ///
    /// # Panics
    /// When it is below the applied state or a write of the batch, or is itself expired.
    pub fn finish(&self, applied: Revision) -> ReadableRevisions {
        assert!(applied >= self.last, "committed as revision {applied}, but it wrote at {}", self.last);
        assert!(self.oldest <= applied, "nothing below {} is kept, and the state is at {applied}", self.oldest);
        ReadableRevisions { oldest: self.oldest, applied }
    }
}
