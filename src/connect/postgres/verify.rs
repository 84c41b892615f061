//! Verifies a connector's work: reads a PostgreSQL database, and compares its rows with the relationships in the
//! cluster.
//!
//! Reads the database's rows as of one moment, and the cluster's once it has everything committed by then. Ignores rows
//! that changed since.

use std::convert::identity;
use std::sync::Arc;

use quorate_wire::quorate::v1 as wire;

use super::address::Address;
use super::comparison_page::log_end;
use super::connection::Connection;
use super::error::PostgresError;
use super::tables::{Table, Tables};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::kafka::message_keys;
use crate::mapping::Mapping;
use crate::row::RowKey;
use crate::verification::{Comparison, Verifier};

/// How often a difference is checked.
const PASSES: usize = 3;

/// Compares all mapped tables with a source that follows the database directly.
pub async fn verify<C: ConnectorApi>(
    address: &Address,
    mapping: &Arc<Mapping>,
    cluster: &C,
) -> Result<Comparison, ConnectorError> {
    let mut verifier = Verifier::default();
    for _ in 0..PASSES {
        let mut reader = Connection::open(address, false).await?;
        let begun = log_end(&mut reader).await?;
        begin(&mut reader).await?;
        let tables = Tables::read(&mut reader, mapping).await?;
        let before = log_end(&mut reader).await?;
        for table in tables.iter() {
            read(&mut reader, &tables, table, &mut verifier, |key| key.as_str().to_owned()).await?;
            let source = mapping.source().to_owned();
            cluster.wait(wire::WaitForSourceRequest { source, version: before, position_only: true }).await?;
            verifier.compare(cluster, mapping.source(), &table.name().to_string(), begun, identity).await?;
        }
        reader.close().await;
        if !verifier.end_pass() {
            break;
        }
    }
    verifier.finish()
}

/// Makes one pass for a source that gets the database's changes through Debezium, and so has none of its positions.
/// `spelling` converts the keys of both sides to one form.
pub(crate) async fn compare_behind_debezium<C: ConnectorApi>(
    address: &Address,
    mapping: &Arc<Mapping>,
    cluster: &C,
    verifier: &mut Verifier,
    spelling: fn(String) -> String,
) -> Result<(), ConnectorError> {
    let mut reader = Connection::open(address, false).await?;
    let keys = message_keys(cluster, mapping.source()).await?;
    begin(&mut reader).await?;
    let tables = Tables::read_with_keys(&mut reader, mapping, &keys).await?;
    for table in tables.iter() {
        let columns = tables.keys()[table.name()];
        // The keys of messages are sorted by the names of their columns.
        let sorted = |key: RowKey| {
            let Some(parts) = key.parts() else { return key.as_str().to_owned() };
            let mut parts: Vec<(&String, String)> = columns.iter().zip(parts).collect();
            parts.sort();
            spelling(RowKey::new(parts.iter().map(|(_, part)| part.as_str())).as_str().to_owned())
        };
        read(&mut reader, &tables, table, verifier, sorted).await?;
        verifier.compare(cluster, mapping.source(), &table.name().to_string(), u64::MAX, spelling).await?;
    }
    reader.close().await;
    Ok(())
}

/// Begins the transaction of a pass. The next query takes its snapshot.
async fn begin(reader: &mut Connection) -> Result<(), PostgresError> {
    reader.disable_timeouts().await?;
    reader.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
    reader.query("SET LOCAL row_security = off").await.map(drop)
}

/// Passes the relationships of a table's rows to `verifier`.
async fn read(
    reader: &mut Connection,
    tables: &Tables,
    table: &Table,
    verifier: &mut Verifier,
    key_text: impl Fn(RowKey) -> String,
) -> Result<(), PostgresError> {
    let name = table.name().to_string();
    reader.ask(&table.select_with_lookups(tables)).await?;
    while let Some(row) = reader.row().await? {
        let (key, given) = table.derive_relationships(row)?;
        verifier.add(&name, &key_text(key), &given);
    }
    Ok(())
}
