//! The changelog as an undo reads it. A large write is taken back in many parts, but is decoded only once for each pass.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_consistency::{Change, ChangeSource};
use quorate_core::model::{Error, Revision, StoreId};
use quorate_storage::store::ChangeRecord;

use super::later_writes::previous;

/// The write in the middle of which the last part of an undo has ended. A node keeps one.
pub(super) type UnfinishedWrite = Mutex<Option<(StoreId, Change)>>;

pub(super) struct UndoChanges {
    pub(super) source: Arc<dyn ChangeSource>,
    pub(super) unfinished: Arc<UnfinishedWrite>,
}

impl UndoChanges {
    /// The first transaction of `store` after `after`.
    pub(super) fn next(&self, store: StoreId, after: Revision) -> Result<Option<Change>, Error> {
        let kept = self.unfinished.lock().clone().filter(|(of, (at, _))| *of == store && previous(*at) == after);
        match kept {
            Some((_, change)) => Ok(Some(change)),
            None => Ok(self.source.changes(store, after, 1)?.records.into_iter().next()),
        }
    }

    /// Keeps the write at `at` if it `has_more` for another part, and drops it otherwise.
    pub(super) fn keep(&self, store: StoreId, at: Revision, write: &Arc<ChangeRecord>, has_more: bool) {
        let mut kept = self.unfinished.lock();
        if has_more {
            *kept = Some((store, (at, Arc::clone(write))));
        } else {
            kept.take_if(|(of, (kept_at, _))| (*of, *kept_at) == (store, at));
        }
    }
}
