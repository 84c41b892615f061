//! The OpenFGA modelling language: text or JSON to a [`Model`], a model to text, JSON or a [`Schema`].
//!
//! `read_dsl` reads the text form and `read_json` the JSON; `modules` joins several files; `names` and `validate` find
//! errors in a model, with `cycles` for cycles and for relations that nobody can have; `compile` makes the
//! representation; `write_dsl` and `write_json` write a model as the official transformer does.

mod compile;
mod cycles;
mod error;
mod implication;
mod json;
mod model;
mod modules;
mod names;
mod read_dsl;
mod read_json;
#[cfg(test)]
mod tests;
mod text_cursor;
mod validate;
mod write_dsl;
mod write_json;

pub use error::{ModelError, Unwritable};
pub use implication::implications;
pub use model::Model;
pub use modules::ModuleFile;

use super::{Schema, SchemaError};

/// Reads a model, as text or JSON, and validates it.
pub fn parse(text: &str) -> Result<Schema, SchemaError> {
    Model::read(text)?.compile().map_err(|error| *error.error)
}
