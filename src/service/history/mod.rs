//! The history of a store: questions about its past, who wrote what and why, and taking a write back.

mod authors;
mod log;
mod past;
#[cfg(test)]
mod tests;
mod undo;

pub use authors::with_author;
pub use log::{LoggedTuple, ReadLog, TupleLog};
pub use past::Past;
pub use undo::{Undo, UndoAnswer, UndoResult};
