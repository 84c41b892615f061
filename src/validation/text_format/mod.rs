//! Parses and formats relationships as text: single references, files of lines, and tables. Also detects a file's kind.
//!
//! The caller provides the input; this module opens no file.

pub mod dates;
pub mod fields;
pub mod file_kind;
#[cfg(test)]
mod fuzz;
pub mod line_reader;
pub mod plain_values;
pub mod relationship_syntax;
pub mod subject_list;
pub mod table;
