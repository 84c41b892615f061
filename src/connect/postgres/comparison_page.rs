//! Reads one page of a table's rows for the PostgreSQL connector's background comparison with the cluster. Each page is
//! read in its own short transaction, together with the WAL position and the visible transactions, which order the page
//! relative to the replication stream.
//!
//! The transaction locks the table before the snapshot of its rows, since a table that is rewritten is empty for older
//! snapshots. The transaction ends with the page, so that VACUUM never waits.

use super::catalog::key_index;
use super::connection::{Connection, Row};
use super::error::PostgresError;
use super::pgoutput::{Lsn, end_of_record, parse_lsn};
use super::quoting::{identifier, literal, table_identifier};
use super::statement::array;
use super::stream_journal::VisibleTransactions;
use super::tables::{Table, Tables};
use crate::mapping::TableName;

const LOG_END: &str =
    "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END";

struct KeyColumn {
    name: String,
    /// Its type, or that behind its domain.
    kind: String,
    /// Its place in the key of a row.
    index: usize,
}

pub(super) struct PageReader<'t> {
    table: &'t Table,
    /// What the table is called now, and the same as a query names it.
    name: TableName,
    from: String,
    /// In the order of the index, so that no page has to be sorted.
    key: Vec<KeyColumn>,
}

pub(super) struct Page {
    pub(super) rows: Vec<Row>,
    pub(super) visible: VisibleTransactions,
    /// The end of the server's log after they were read.
    pub(super) end: Lsn,
}

/// The transactions that are visible now.
pub(super) async fn visible(connection: &mut Connection) -> Result<VisibleTransactions, PostgresError> {
    let rows = connection.query("SELECT pg_current_snapshot()").await?;
    visible_in(rows.first())
}

/// The end of the server's log.
pub(super) async fn log_end(connection: &mut Connection) -> Result<Lsn, PostgresError> {
    let rows = connection.query(LOG_END).await?;
    end_in(rows.first())
}

fn visible_in(row: Option<&Row>) -> Result<VisibleTransactions, PostgresError> {
    let text = row.and_then(|row| row.first()?.as_deref());
    text.and_then(VisibleTransactions::read)
        .ok_or(PostgresError::Protocol("pg_current_snapshot() returned no valid snapshot"))
}

fn end_in(row: Option<&Row>) -> Result<Lsn, PostgresError> {
    let end = row.and_then(|row| row.first()?.as_deref()).and_then(parse_lsn);
    end.map(end_of_record).ok_or(PostgresError::Protocol("it does not say where its log ends"))
}

impl<'t> PageReader<'t> {
    /// Prepares to read `table`. Fails if it has another key than before.
    pub(super) async fn new(
        connection: &mut Connection,
        tables: &Tables,
        table: &'t Table,
    ) -> Result<Self, PostgresError> {
        let name = table.name();
        let order = tables.keys().remove(name).cloned().unwrap_or_default();
        let altered = || PostgresError::Altered(format!("the key of {name} was altered"));
        let sql = format!(
            "SELECT a.attname, format_type(b.oid, -1), c.relkind, n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
             JOIN pg_index i ON i.indexrelid = {} \
             CROSS JOIN LATERAL unnest((i.indkey::int2[])[0:i.indnkeyatts - 1]) WITH ORDINALITY k (number, place) \
             JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = k.number \
             CROSS JOIN LATERAL (WITH RECURSIVE base AS (SELECT oid, typbasetype FROM pg_type WHERE oid = a.atttypid \
             UNION ALL SELECT t.oid, t.typbasetype FROM base JOIN pg_type t ON t.oid = base.typbasetype) \
             SELECT oid FROM base WHERE typbasetype = 0) b \
             WHERE c.oid = {} ORDER BY k.place",
            key_index(),
            table.number()
        );
        // The table may have another name for a while.
        let mut key = Vec::new();
        let mut is_partitioned = false;
        let mut current_name = name.clone();
        for row in connection.query(&sql).await? {
            let texts = <[String; 5]>::try_from(row.into_iter().flatten().collect::<Vec<String>>());
            let Ok([name, kind, relation, schema, table]) = texts else { continue };
            current_name = TableName { schema, name: table };
            let index = order.iter().position(|column| *column == name).ok_or_else(altered)?;
            is_partitioned = relation == "p";
            key.push(KeyColumn { name, kind, index });
        }
        // Tables that inherit from this one are not a part of it; partitions are.
        let only = if is_partitioned { "" } else { "ONLY " };
        let from = format!("{only}{} t", table_identifier(&current_name));
        if key.is_empty() || key.len() < order.len() {
            Err(altered())
        } else {
            Ok(Self { table, name: current_name, from, key })
        }
    }

    pub(super) fn table(&self) -> &'t Table {
        self.table
    }

    pub(super) fn name(&self) -> &'t TableName {
        self.table.name()
    }

    /// The rows with these keys. With `is_settled`, only those that no other transaction is changing.
    pub(super) async fn rows(
        &self,
        connection: &mut Connection,
        keys: &[Vec<String>],
        is_settled: bool,
    ) -> Result<Page, PostgresError> {
        let column = |column: &KeyColumn| {
            let values = array(keys.iter().map(|key| key.get(column.index).map(String::as_str))).unwrap_or_default();
            format!("{}::{}[]", literal(&values), column.kind)
        };
        let values: Vec<String> = self.key.iter().map(column).collect();
        let names: Vec<String> = (0..self.key.len()).map(|at| format!("k{at}")).collect();
        let equal = |(at, column): (usize, &KeyColumn)| format!("t.{} = k.k{at}", identifier(&column.name));
        let equal: Vec<String> = self.key.iter().enumerate().map(equal).collect();
        let settled = if is_settled { " WHERE t.xmax = '0'::xid" } else { "" };
        let sql = format!(
            "{} JOIN unnest({}) k ({}) ON {}{settled}",
            self.table.select_from(&self.name),
            values.join(", "),
            names.join(", "),
            equal.join(" AND ")
        );
        self.read(connection, &sql).await
    }

    /// The keys of the `max_rows` rows that follow the one with the key `after`.
    pub(super) async fn keys(
        &self,
        connection: &mut Connection,
        after: Option<&[String]>,
        max_rows: usize,
    ) -> Result<Vec<Vec<String>>, PostgresError> {
        let names: Vec<String> = self.key.iter().map(|column| format!("t.{}", identifier(&column.name))).collect();
        let names = names.join(", ");
        let value = |column: &KeyColumn, key: &[String]| {
            format!("{}::{}", literal(key.get(column.index).map_or("", String::as_str)), column.kind)
        };
        let later = after.map_or_else(String::new, |key| {
            let values: Vec<String> = self.key.iter().map(|column| value(column, key)).collect();
            format!(" WHERE ({names}) > ({})", values.join(", "))
        });
        let sql = format!("SELECT {names} FROM {}{later} ORDER BY {names} LIMIT {max_rows}", self.from);
        let to_key = |row: Row| {
            let mut key = vec![String::new(); self.key.len()];
            for (column, value) in self.key.iter().zip(row) {
                key[column.index] = value.unwrap_or_default();
            }
            key
        };
        Ok(self.read(connection, &sql).await?.rows.into_iter().map(to_key).collect())
    }

    async fn read(&self, connection: &mut Connection, sql: &str) -> Result<Page, PostgresError> {
        // Each statement has a snapshot of its own. The third statement sees all that the second statement sees.
        // With the usual cost of the index, the planner scans up to millions of rows for the keys of each page.
        let sql = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY; SET LOCAL row_security = off; SET LOCAL random_page_cost = 0; \
             SELECT {} FROM {} LIMIT 0; SELECT pg_current_snapshot(); {sql}; {LOG_END}; COMMIT",
            identifier(&self.key[0].name),
            self.from
        );
        let mut rows = connection.query(&sql).await?;
        let end = end_in(rows.pop().as_ref())?;
        if rows.is_empty() {
            return Err(PostgresError::Protocol("pg_current_snapshot() returned no valid snapshot"));
        }
        let visible = visible_in(Some(&rows.remove(0)))?;
        Ok(Page { rows, visible, end })
    }
}
