//! The result of a connector's dry run: a sample of rows, and the relationships that the mapping file would derive from
//! them.

use quorate_core::model::Tuple;

use crate::mapping::{RowError, TableName};
use crate::row::RowKey;

/// A sample of rows, and what they give.
#[derive(Debug)]
pub struct Preview {
    /// What may cause problems later.
    pub notes: Vec<String>,
    pub tables: Vec<TablePreview>,
}

/// A sample of a table's rows.
#[derive(Debug)]
pub struct TablePreview {
    pub table: TableName,
    /// Keys, and the relationships that the rows give, or why they give none.
    pub rows: Vec<(RowKey, Result<Vec<Tuple>, RowError>)>,
}
