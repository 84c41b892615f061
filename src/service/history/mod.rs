//! The history of a store: who wrote what and why, and taking a write back.

mod attribute_values;
mod deletions;
mod influence;
mod log;
mod objections;
mod skipped_parts;
#[cfg(test)]
mod tests;
mod trail;
mod undo;

use std::sync::Arc;

pub use deletions::{Deletion, DeletionLog, ListDeleted};
pub use log::{LoggedTuple, ReadLog, TupleLog};
pub use trail::TrailPage;
pub use undo::{Undo, UndoAnswer, UndoResult};

use crate::backend::Backend;

/// Shows who wrote which relationship, and takes writes back.
pub struct HistoryService {
    backend: Arc<Backend>,
}

impl HistoryService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend) }
    }
}
