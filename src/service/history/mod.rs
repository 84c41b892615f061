//! The history of a store: who wrote which relationships and why, and the undo of a write.
//!
//! Example: a script deleted the ban of `user:eve` at index 40. `deletions` finds that write and its author, and `undo`
//! restores the ban. Had the script deleted a grant instead, `new_access` would first check that restoring the grant admits
//! nobody new.

mod batches;
mod deletions;
mod effects;
mod influence;
mod later_writes;
mod lifted_suspensions;
mod log;
mod new_access;
mod operation_start;
mod reversal;
mod states;
#[cfg(test)]
mod tests;
mod trail;
mod undo;
mod undo_changes;
mod undo_cursor;
mod undo_plan;
mod undo_request;

use std::sync::Arc;

pub use batches::Loss;
pub use deletions::{Deletion, DeletionLog, ListDeleted};
pub use log::{LoggedTuple, ReadLog, TupleLog};
pub use trail::TrailPage;
pub use undo_request::{Undo, UndoAnswer, UndoResult, Undone};

use self::undo_changes::UnfinishedWrite;
use crate::backend::Backend;

/// Shows who wrote which relationship, and takes writes back.
pub struct HistoryService {
    backend: Arc<Backend>,
    unfinished: Arc<UnfinishedWrite>,
}

impl HistoryService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend), unfinished: Arc::default() }
    }
}
