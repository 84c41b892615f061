//! A dry run of the PostgreSQL connector: shows the relationships that a mapping file would derive from some rows of
//! each table. Writes and alters nothing.

use std::sync::Arc;

use super::address::Address;
use super::catalog::validate_server;
use super::connection::Connection;
use super::error::PostgresError;
use super::tables::{MappingMismatch, Tables};
use crate::mapping::{Mapping, Problem};
use crate::preview::{Preview, TablePreview};

/// How many rows of each table are read.
const SAMPLE_ROWS: usize = 10;

#[derive(Debug, thiserror::Error)]
pub enum PreviewError {
    #[error("the mapping does not fit the database")]
    Misfit(Vec<Problem>),
    /// The database cannot be read or followed.
    #[error(transparent)]
    Postgres(#[from] PostgresError),
}

impl From<MappingMismatch> for PreviewError {
    fn from(misfit: MappingMismatch) -> Self {
        match misfit {
            MappingMismatch::Problems(problems) => Self::Misfit(problems),
            MappingMismatch::Postgres(error) => Self::Postgres(error),
        }
    }
}

/// Reads some rows of each mapped table.
pub async fn preview(address: &Address, mapping: &Arc<Mapping>) -> Result<Preview, PreviewError> {
    // Uses the kind of connection that following needs, so that its permission is tested, too.
    let mut connection = Connection::open(address, true).await?;
    let notes = validate_server(&mut connection).await?;
    let tables = Tables::read(&mut connection, mapping).await?;
    // Rows that the user may not see would be missing silently; this makes the query fail, as when all rows are read.
    connection.query("SET row_security = off").await?;
    let mut shown = Vec::new();
    for table in tables.iter() {
        let found = connection.query(&format!("{} LIMIT {SAMPLE_ROWS}", table.select_with_lookups(&tables))).await?;
        let rows = found.into_iter().map(|row| table.derive_relationships(row)).collect::<Result<_, _>>()?;
        shown.push(TablePreview { table: table.name().clone(), rows });
    }
    connection.close().await;
    Ok(Preview { notes, tables: shown })
}
