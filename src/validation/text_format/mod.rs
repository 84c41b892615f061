//! Relationships as people and other programs write them: references, lines and tables; and which kind of file a text is.
//!
//! Reads what it is given, and opens no file.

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
