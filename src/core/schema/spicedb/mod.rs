//! The SpiceDB schema language: text to [`Schema`](super::Schema).
//!
//! `lexer` makes tokens, `parser` a tree with positions, `partials` inserts shared members, `compile` makes the
//! `Schema` and compiles the expressions of caveats. `imports` joins several files to one text, for clients.

mod annotations;
mod ast;
mod compile;
mod features;
mod imports;
mod lexer;
mod parser;
mod partials;
mod portable;
#[cfg(test)]
mod tests;

pub use compile::{implications, parse, parse_without_validation, positions, warnings};
pub use imports::{ImportError, Imported, compile_imports};
pub use portable::{PortabilityError, portable};
