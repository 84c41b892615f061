//! Compares a database with what the cluster has stored of it, while both continue to change.
//!
//! Reads the database's rows as of one moment, and the cluster's once it has everything committed by then. Ignores rows
//! that changed since. A difference may have disappeared in the meantime, so it is checked again, and reported only if
//! it persists each time.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use quorate_wire::quorate::v1 as wire;

use super::address::Address;
use super::connection::Connection;
use super::error::PostgresError;
use super::pgoutput::{Lsn, end_of_record, parse_lsn};
use super::tables::{Table, Tables};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::mapping::Mapping;
use crate::row_comparison::{FAILED, RelationshipsText, text_of_row, text_of_tuples};

/// How often a difference is checked. The first pass keeps only digests of the rows.
const PASSES: usize = 3;
/// The most differences that are checked again; with more, something else is wrong.
const MAX_DIFFERENCES: usize = 10_000;
/// How many rows the cluster returns per call.
const PAGE_ROWS: u32 = 5_000;

#[derive(Debug, Default)]
pub struct Comparison {
    /// The number of rows in the database.
    pub rows: u64,
    /// Rows whose relationships differ from those in the cluster, by table and key.
    pub differences: Vec<Difference>,
    pub has_more: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Difference {
    pub table: String,
    pub key: String,
    /// The relationships of the row; `None` if the database has no such row.
    pub source: Option<String>,
    /// The relationships in the cluster; `None` if it has no such row.
    pub cluster: Option<String>,
}

/// The rows that differed in the last pass, by digests of their table and key.
type Suspects = HashMap<u64, Difference>;

/// Rows of the database: digests of their relationships, by digests of their table and key.
#[derive(Default)]
struct RowDigests {
    digests: HashMap<u64, u64>,
    /// Keys and relationships of suspects.
    texts: HashMap<u64, (String, RelationshipsText)>,
}

/// Makes digests with a random key, so that others cannot predict them.
#[derive(Default)]
struct Digests(RandomState);

impl Digests {
    fn name(&self, table: &str, key: &str) -> u64 {
        self.0.hash_one((table, key))
    }

    fn given(&self, given: &str) -> u64 {
        // Another version may give another reason for the same failure.
        self.0.hash_one(if given.starts_with(FAILED) { FAILED } else { given })
    }
}

struct ComparisonPass<'l> {
    suspects: Option<&'l Suspects>,
    digests: &'l Digests,
    /// Ignores rows that changed after this position.
    begun: Lsn,
}

impl ComparisonPass<'_> {
    fn is_wanted(&self, digest: u64) -> bool {
        self.suspects.is_none_or(|suspects| suspects.contains_key(&digest))
    }
}

/// Compares all mapped tables.
pub async fn verify<C: ConnectorApi>(
    address: &Address,
    mapping: &Arc<Mapping>,
    cluster: &C,
) -> Result<Comparison, ConnectorError> {
    let mut found = Comparison::default();
    let digests = Digests::default();
    let mut suspects: Option<Suspects> = None;
    for _ in 0..PASSES {
        let mut reader = Connection::open(address, false).await?;
        reader.disable_timeouts().await?;
        let look =
            ComparisonPass { suspects: suspects.as_ref(), digests: &digests, begun: position(&mut reader).await? };
        reader.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
        reader.query("SET LOCAL row_security = off").await?;
        let before = position(&mut reader).await?;
        let tables = Tables::read(&mut reader, mapping).await?;
        let mut differing = Suspects::new();
        let mut rows = 0;
        for table in tables.iter() {
            let select = table.select_with_lookups(&tables);
            let seen = read(&mut reader, &select, table, &look).await?;
            rows += seen.digests.len() as u64;
            let source = mapping.source().to_owned();
            let request = wire::WaitForSourceRequest { source, version: before, position_only: true };
            cluster.wait(request).await?;
            compare(cluster, mapping.source(), table, seen, &look, &mut differing).await?;
        }
        reader.close().await;
        if suspects.is_none() {
            found.rows = rows;
        }
        found.has_more = differing.len() >= MAX_DIFFERENCES;
        let is_done = differing.is_empty();
        suspects = Some(differing);
        if is_done {
            break;
        }
    }
    found.differences = suspects.unwrap_or_default().into_values().collect();
    found.differences.sort();
    Ok(found)
}

/// The end of the server's log, after this transaction's snapshot was taken.
async fn position(reader: &mut Connection) -> Result<Lsn, PostgresError> {
    let rows = reader.query("SELECT pg_current_wal_insert_lsn()").await?;
    let lsn = rows.first().and_then(|row| row.first()?.as_deref()).and_then(parse_lsn);
    lsn.map(end_of_record).ok_or(PostgresError::Protocol("it does not say where its log ends"))
}

/// Reads the relationships of the database's rows, by key.
async fn read(
    reader: &mut Connection,
    select: &str,
    table: &Table,
    look: &ComparisonPass<'_>,
) -> Result<RowDigests, PostgresError> {
    let name = table.name().to_string();
    let mut seen = RowDigests::default();
    reader.ask(select).await?;
    while let Some(row) = reader.row().await? {
        let (key, given) = table.derive_relationships(row)?;
        let digest = look.digests.name(&name, key.as_str());
        if !look.is_wanted(digest) {
            continue;
        }
        let given = given.map_or_else(|error| format!("{FAILED}{error}"), |tuples| text_of_tuples(&tuples));
        seen.digests.insert(digest, look.digests.given(&given));
        if look.suspects.is_some() {
            seen.texts.insert(digest, (key.as_str().to_owned(), given));
        }
    }
    Ok(seen)
}

/// Compares `seen` with the rows of the cluster, and adds the differences to `differing`.
async fn compare<C: ConnectorApi>(
    cluster: &C,
    source: &str,
    table: &Table,
    RowDigests { digests: mut seen, mut texts }: RowDigests,
    look: &ComparisonPass<'_>,
    differing: &mut Suspects,
) -> Result<(), ConnectorError> {
    let name = table.name().to_string();
    let mut note = |digest: u64, key: String, cluster: Option<RelationshipsText>| {
        if differing.len() < MAX_DIFFERENCES {
            // The first pass has no texts of the database; the next one will.
            let (key, source) = texts.remove(&digest).map_or((key, None), |(key, given)| (key, Some(given)));
            differing.insert(digest, Difference { table: name.clone(), key, source, cluster });
        }
    };
    let mut cursor = Vec::new();
    loop {
        let request = wire::ReadSourceRowsRequest {
            source: source.to_owned(),
            table: table.name().to_string(),
            cursor,
            limit: PAGE_ROWS,
            ..wire::ReadSourceRowsRequest::default()
        };
        let page = cluster.rows(request).await?;
        for row in page.rows {
            let digest = look.digests.name(&row.table, &row.key);
            if !look.is_wanted(digest) {
                continue;
            }
            let given = seen.remove(&digest);
            let stored = text_of_row(&row);
            if row.version <= look.begun && given != Some(look.digests.given(&stored)) {
                note(digest, row.key, Some(stored));
            }
        }
        if page.cursor.is_empty() {
            break;
        }
        cursor = page.cursor;
    }
    seen.into_keys().for_each(|digest| note(digest, String::new(), None));
    Ok(())
}
