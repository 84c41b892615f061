//! The service that writes, deletes, reads, imports and exports tuples (relationships).

pub(super) mod attributes;
mod delete;
mod delete_object;
mod export;
#[cfg(test)]
mod fuzz;
mod import;
mod move_relation;
mod pages;
pub(super) mod prescan;
mod read;
mod set_relation;
#[cfg(test)]
mod tests;
pub(super) mod validation;
mod write;

use std::sync::Arc;

pub use delete::{DeleteAnswer, DeleteTuples};
pub use delete_object::DeletedObject;
pub use export::{ExportPage, ExportStream, ExportTuples};
pub use import::ImportAnswer;
pub use move_relation::{MoveRelation, MovedPage};
use quorate_core::model::limits;
use quorate_runtime::sharing::FairLimit;
pub(super) use read::scope;
pub use read::{ReadTuples, TupleStream, TupleWithCursor};
pub use set_relation::SetRelation;
pub use write::WriteTuples;

use crate::backend::Backend;

/// Apply reads this many stored rows in about a millisecond.
const NEAR_ROWS: usize = 1_000;

/// Writes, deletes, reads, imports and exports tuples.
pub struct TupleService {
    backend: Arc<Backend>,
    /// Stored rows that apply may read for one filter. Larger searches are prescans.
    pub(crate) near_rows: usize,
    /// A claim for each running import.
    imports: FairLimit,
}

impl TupleService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend), near_rows: NEAR_ROWS, imports: FairLimit::new(limits::CONCURRENT_IMPORTS) }
    }
}
