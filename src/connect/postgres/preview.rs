//! A dry run of the PostgreSQL connector: shows the relationships that a mapping file would derive from some rows of
//! each table. Writes and alters nothing.

use std::sync::Arc;

use quorate_wire::quorate::v1 as wire;

use super::address::Address;
use super::catalog::validate_server;
use super::connection::Connection;
use super::error::{INSUFFICIENT_PRIVILEGE, PostgresError};
use super::publication::test_publication;
use super::replication_slot::{identify, own_name};
use super::tables::{MappingMismatch, Tables};
use crate::mapping::{Mapping, Problem};
use crate::mapping_change::{TestEvent, TestListener, refusal, with_other_mapping};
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

/// Reads some rows of each mapped table. If `sources` has the source with another mapping, also tests the change.
pub async fn preview(
    address: &Address,
    mapping: &Arc<Mapping>,
    sources: &[wire::Source],
    listener: TestListener<'_>,
) -> Result<Preview, PreviewError> {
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
    if with_other_mapping(sources, mapping.source(), &tables.digest()).is_some() {
        let server = identify(&mut connection).await?;
        let publication = own_name(mapping.source(), &server.system, &address.database, sources);
        match test_publication(&mut connection, &publication, true, mapping).await {
            Err(PostgresError::Setup(finding)) => listener(TestEvent::Warning(format!(
                "a connector with this database user and without --publication would exit, because {}",
                refusal(finding)
            ))),
            Err(error) if error.is(INSUFFICIENT_PRIVILEGE) => {
                listener(TestEvent::Untested(format!(
                    "whether publication {publication} has all mapped tables: {error}"
                )));
            }
            tested => tested?,
        }
    }
    connection.close().await;
    Ok(Preview { notes, tables: shown })
}
