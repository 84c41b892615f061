//! Reads a sample of a PostgreSQL table: rows that match an SQL condition, rows that do not, and the types of the
//! columns. The command line uses the sample to verify a list filter. The queries are read-only, and have a time limit.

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
    /// Where to look for a table without a schema, if not where the user's settings say.
    pub search_path: Option<&'a str>,
    /// The columns to read. In `d.directory_id`, `d` becomes the table's alias.
    pub columns: &'a [&'a str],
    /// The most rows on each side of the condition.
    pub rows: usize,
    pub timeout: Duration,
}

/// Whether the condition selects a row, and the row's columns as text.
pub type SampledRow = (bool, Vec<Option<String>>);

/// What the catalog says about a column.
#[derive(Debug, Clone)]
pub struct CatalogColumn {
    /// As `CREATE TABLE` has it.
    pub declared_type: String,
    /// The name in `pg_type` of the type below all domains; `text` for all strings and enums, and `array` for all arrays.
    pub base_type: String,
    /// Whether it is a column of a table that allows NULL.
    pub is_nullable: bool,
}

const CATALOG: &str = "WITH RECURSIVE types AS (
        SELECT atttypid AS id, format_type(atttypid, atttypmod) AS declared,
            relkind IN ('r', 'p') AND NOT attnotnull AS nullable
        FROM pg_attribute JOIN pg_class ON pg_class.oid = attrelid WHERE attrelid = $1::text::regclass AND attname = $2::text
        UNION ALL
        SELECT typbasetype, declared, nullable AND NOT typnotnull FROM types JOIN pg_type ON oid = id WHERE typtype = 'd')
    SELECT declared, CASE WHEN typcategory IN ('S', 'E') THEN 'text' WHEN typcategory = 'A' THEN 'array' ELSE typname::text END,
        nullable
    FROM types JOIN pg_type ON oid = id WHERE typtype <> 'd'";

impl SampleQuery<'_> {
    /// The catalog's entry for each column; `None` if the table lacks the column.
    pub async fn catalog(&self, address: &Address) -> Result<Vec<Option<CatalogColumn>>, PostgresError> {
        let mut connection = Connection::open(address, false).await?;
        let read = async {
            self.begin(&mut connection).await?;
            let mut columns = Vec::new();
            for name in self.columns {
                let parameters = vec![Some(quoted(self.table)), name.rsplit('.').next().map(str::to_owned)];
                columns.push(match connection.run(CATALOG, &[parameters]).await?.pop().as_deref() {
                    Some([Some(declared), Some(base), Some(nullable)]) => Some(CatalogColumn {
                        declared_type: declared.clone(),
                        base_type: base.clone(),
                        is_nullable: nullable == "t",
                    }),
                    _ => None,
                });
            }
            Ok(columns)
        };
        let columns = self.in_time(address, read).await;
        connection.close().await;
        columns
    }

    /// The rows. `condition` has the placeholders `$1`, `$2` and so on.
    pub async fn run(
        &self,
        address: &Address,
        condition: &str,
        parameters: &[String],
    ) -> Result<Vec<SampledRow>, PostgresError> {
        let mut connection = Connection::open(address, false).await?;
        let rows = self.in_time(address, self.read(&mut connection, condition, parameters)).await;
        connection.close().await;
        rows
    }

    /// The server's own timeout comes first; this one is for a server that has stopped answering.
    async fn in_time<T>(
        &self,
        address: &Address,
        read: impl Future<Output = Result<T, PostgresError>>,
    ) -> Result<T, PostgresError> {
        let silent =
            |_| PostgresError::Connection { address: address.to_string(), error: io::ErrorKind::TimedOut.into() };
        tokio::time::timeout(3 * self.timeout, read).await.map_err(silent)?
    }

    async fn begin(&self, connection: &mut Connection) -> Result<(), PostgresError> {
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL statement_timeout";
        connection.query(&format!("{begin} = {}", self.timeout.as_millis())).await?;
        if let Some(path) = self.search_path {
            connection.run("SELECT set_config('search_path', $1, true)", &[vec![Some(path.to_owned())]]).await?;
        }
        Ok(())
    }

    async fn read(
        &self,
        connection: &mut Connection,
        condition: &str,
        parameters: &[String],
    ) -> Result<Vec<SampledRow>, PostgresError> {
        let Self { table, columns, rows, .. } = *self;
        let qualifier = columns.iter().find_map(|name| name.rsplit_once('.')).map(|(qualifier, _)| qualifier);
        let alias = qualifier.filter(|it| !it.contains('.')).map(identifier).unwrap_or_default();
        let cells: Vec<String> =
            columns.iter().map(|name| format!("left({}::text, {MAX_CELL_CHARACTERS})", quoted(name))).collect();
        let (table, cells, population) = (quoted(table), cells.join(", "), POPULATION * rows);
        self.begin(connection).await?;
        let parameters = [parameters.iter().cloned().map(Some).collect::<Vec<_>>()];
        let mut sample = Vec::new();
        for (is_selected, side) in [(true, ""), (false, " IS NOT TRUE")] {
            let all = format!("SELECT {cells} FROM {table} {alias} WHERE ({condition}){side} LIMIT {population}");
            let sql = format!("SELECT * FROM ({all}) population ORDER BY random() LIMIT {rows}");
            sample.extend(connection.run(&sql, &parameters).await?.into_iter().map(|row| (is_selected, row)));
        }
        Ok(sample)
    }
}

fn quoted(name: &str) -> String {
    name.split('.').map(identifier).collect::<Vec<_>>().join(".")
}
