//! Tuples: write, delete, read, import, export.

pub(super) mod attributes;
mod delete;
#[cfg(test)]
mod fuzz;
mod import_export;
mod pages;
pub(super) mod prescan;
mod read;
#[cfg(test)]
mod tests;
pub(super) mod validation;
mod write;

pub use delete::{DeleteAnswer, DeleteTuples};
pub use import_export::{ExportPage, ExportStream, ExportTuples};
pub(super) use read::scope;
pub use read::{ReadTuples, TupleStream, TupleWithCursor};
pub use write::WriteTuples;
