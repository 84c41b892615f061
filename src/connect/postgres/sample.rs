//! A sample of a table's rows, on both sides of a condition. Reads only, and for a limited time.

use std::io;
use std::time::Duration;

use super::address::Address;
use super::connection::Connection;
use super::error::PostgresError;
use super::quoting::identifier;

/// A sample is drawn from this many times its size, so a large table is not sorted whole.
const POPULATION: usize = 100;
/// More characters than any id has.
const MAX_CELL_CHARACTERS: usize = 2_000;

#[derive(Debug)]
pub struct SampleQuery<'a> {
    /// `table` or `schema.table`.
    pub table: &'a str,
    /// The columns to read. In `d.folder_id`, `d` becomes the table's alias.
    pub columns: &'a [&'a str],
    /// SQL with the placeholders `$1`, `$2` and so on.
    pub condition: &'a str,
    pub parameters: &'a [String],
    /// The most rows on each side of the condition.
    pub rows: usize,
    pub timeout: Duration,
}

/// Whether the condition selects a row, and the row's columns as text.
pub type SampledRow = (bool, Vec<Option<String>>);

impl SampleQuery<'_> {
    pub async fn run(&self, address: &Address) -> Result<Vec<SampledRow>, PostgresError> {
        let mut connection = Connection::open(address, false).await?;
        // The server's own timeout comes first; this one is for a server that has stopped answering.
        let rows = tokio::time::timeout(3 * self.timeout, self.read(&mut connection)).await;
        connection.close().await;
        let silent =
            |_| PostgresError::Connection { address: address.to_string(), error: io::ErrorKind::TimedOut.into() };
        rows.map_err(silent)?
    }

    async fn read(&self, connection: &mut Connection) -> Result<Vec<SampledRow>, PostgresError> {
        let Self { table, columns, condition, rows, .. } = *self;
        let quoted = |name: &str| name.split('.').map(identifier).collect::<Vec<_>>().join(".");
        let qualifier = columns.iter().find_map(|name| name.rsplit_once('.')).map(|(qualifier, _)| qualifier);
        let alias = qualifier.filter(|it| !it.contains('.')).map(identifier).unwrap_or_default();
        let cells: Vec<String> =
            columns.iter().map(|name| format!("left({}::text, {MAX_CELL_CHARACTERS})", quoted(name))).collect();
        let (table, cells, population) = (quoted(table), cells.join(", "), POPULATION * rows);
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL statement_timeout";
        connection.query(&format!("{begin} = {}", self.timeout.as_millis())).await?;
        let parameters = [self.parameters.iter().cloned().map(Some).collect::<Vec<_>>()];
        let mut sample = Vec::new();
        for (is_selected, side) in [(true, ""), (false, " IS NOT TRUE")] {
            let all = format!("SELECT {cells} FROM {table} {alias} WHERE ({condition}){side} LIMIT {population}");
            let sql = format!("SELECT * FROM ({all}) population ORDER BY random() LIMIT {rows}");
            sample.extend(connection.run(&sql, &parameters).await?.into_iter().map(|row| (is_selected, row)));
        }
        Ok(sample)
    }
}
