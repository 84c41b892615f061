//! The workload that changes a source table: a PostgreSQL table whose rows connectors turn into relationships. Rows
//! change constantly, while migrations rename and alter the table. Some changes never reach the replication stream, so
//! a connector must find them by comparison, and repair them in the order of the stream.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::RunContext;
use super::source::{AT_ONCE, ROWS, Source, append};
use crate::cluster::Postgres;
use crate::history::Row;

const PAUSE: Duration = Duration::from_millis(100);
/// How likely a migration comes before a change: every three seconds or so.
const MIGRATED: f64 = 0.04;
/// How many transactions can see what a migration did, before it is undone.
const MEANWHILE: usize = 10;
/// A transaction fails if it loses a deadlock against the locks of a connector.
const ATTEMPTS: usize = 5;

const TABLES: &str = "
CREATE SCHEMA attic;
CREATE TABLE badges (id text PRIMARY KEY, own text, shared text) PARTITION BY RANGE (id);
CREATE TABLE low PARTITION OF badges FOR VALUES FROM (MINVALUE) TO ('r2');
CREATE TABLE high PARTITION OF badges FOR VALUES FROM ('r2') TO (MAXVALUE);
CREATE PUBLICATION quorate_rows FOR TABLE badges WITH (publish_via_partition_root = true);
";
/// The first id of the partition `high`.
const FIRST_HIGH: &str = "r2";

/// A change of the table that is undone after a while.
struct Migration {
    up: &'static str,
    /// The name of the table meanwhile.
    table: &'static str,
    down: &'static str,
}

const MIGRATIONS: [Migration; 6] = [
    Migration { up: "ALTER TABLE badges RENAME TO away", table: "away", down: "ALTER TABLE away RENAME TO badges" },
    Migration {
        up: "ALTER TABLE badges SET SCHEMA attic",
        table: "attic.badges",
        down: "ALTER TABLE attic.badges SET SCHEMA public",
    },
    Migration {
        up: "ALTER TABLE badges ADD spare int DEFAULT 1",
        table: Row::TABLE,
        down: "ALTER TABLE badges DROP spare",
    },
    // Writes the table anew.
    Migration {
        up: "ALTER TABLE badges ALTER own TYPE varchar USING own || ''",
        table: Row::TABLE,
        down: "ALTER TABLE badges ALTER own TYPE text",
    },
    Migration {
        up: "ALTER TABLE badges REPLICA IDENTITY FULL; ALTER TABLE low REPLICA IDENTITY FULL; ALTER TABLE high REPLICA IDENTITY FULL",
        table: Row::TABLE,
        down: "ALTER TABLE badges REPLICA IDENTITY DEFAULT; ALTER TABLE low REPLICA IDENTITY DEFAULT; \
               ALTER TABLE high REPLICA IDENTITY DEFAULT",
    },
    Migration {
        up: "ALTER PUBLICATION quorate_rows SET (publish = 'insert')",
        table: Row::TABLE,
        down: "ALTER PUBLICATION quorate_rows SET (publish = 'insert, update, delete, truncate')",
    },
];

/// A source, its database, and the record of what was committed there.
pub struct SourceTable {
    source: Source,
    database: Arc<Postgres>,
    record: File,
}

impl SourceTable {
    /// Creates the table with its first rows.
    ///
    /// # Errors
    /// If the table or the record cannot be made.
    pub fn begin(database: Arc<Postgres>, folder: &Path, seed: u64) -> std::io::Result<Self> {
        database.sql(TABLES).map_err(std::io::Error::other)?;
        let mut table = Self { source: Source::new(seed), database, record: File::create(folder.join(Row::FILE))? };
        table.write(ROWS, |row| statement(Row::TABLE, row));
        Ok(table)
    }

    /// Changes rows until the load stops. Then the table is as it was made.
    pub async fn change(mut self, stage: RunContext) {
        while !stage.stop.is_cancelled() {
            if self.source.random.random_bool(MIGRATED) {
                self.migrate().await;
            }
            self.change_rows(Row::TABLE).await;
        }
    }

    async fn change_rows(&mut self, table: &str) {
        let rows = self.source.random.random_range(1..=AT_ONCE);
        self.write(rows, |row| statement(table, row));
        tokio::time::sleep(PAUSE).await;
    }

    async fn migrate(&mut self) {
        if self.source.random.random_bool(0.25) {
            return self.write(AT_ONCE, detached);
        }
        let Migration { up, table, down } = MIGRATIONS.choose(&mut self.source.random).expect("there are some");
        self.commit(up);
        for _ in 0..self.source.random.random_range(1..=MEANWHILE) {
            self.change_rows(table).await;
        }
        self.commit(down);
    }

    /// Commits so many new states together, each by its `sql`, and records them.
    fn write(&mut self, count: usize, sql: impl Fn(&Row) -> String) {
        let rows: Vec<Row> = (0..count).map(|_| self.source.newer()).collect();
        self.commit(&rows.iter().map(sql).collect::<String>());
        append(&self.record, &rows);
    }

    fn commit(&self, sql: &str) {
        let errors: Vec<_> = (0..ATTEMPTS).map_while(|_| self.database.sql(sql).err()).collect();
        assert!(errors.len() < ATTEMPTS, "{sql}: {errors:?}");
    }
}

/// Gives `row` its state in `table`.
fn statement(table: &str, row: &Row) -> String {
    let id = &row.key;
    if row.relationships.is_empty() {
        return format!("DELETE FROM {table} WHERE id = '{id}';\n");
    }
    let [own, shared] = [true, false].map(|is_own| {
        let given = row.relationships.iter().find(|given| (given.id == *id) == is_own);
        given.map_or("NULL".to_owned(), |given| format!("'{}'", given.subject.id))
    });
    format!(
        "INSERT INTO {table} (id, own, shared) VALUES ('{id}', {own}, {shared}) \
         ON CONFLICT (id) DO UPDATE SET own = {own}, shared = {shared};\n"
    )
}

/// Gives `row` its state while its partition is no part of the table.
fn detached(row: &Row) -> String {
    let (partition, from, to) = if row.key.as_str() < FIRST_HIGH {
        ("low", "MINVALUE".to_owned(), format!("'{FIRST_HIGH}'"))
    } else {
        ("high", format!("'{FIRST_HIGH}'"), "MAXVALUE".to_owned())
    };
    format!(
        "ALTER TABLE badges DETACH PARTITION {partition};\n{}\
         ALTER TABLE badges ATTACH PARTITION {partition} FOR VALUES FROM ({from}) TO ({to});\n",
        statement(partition, row)
    )
}
