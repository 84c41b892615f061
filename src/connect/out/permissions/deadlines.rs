//! Makes the SQL functions of permission tables fail once their rows may lack revocations, also while no output runs.
//!
//! Each function has a row in the table `deadlines`, which is committed together with the rows that it describes. The *deadline*
//! is the end of the output's maximum silence, or of that of a source which the permission reads, whichever comes first.

use std::time::{Duration, Instant};

use quorate_core::model::TimestampMs;

use super::tables::time;
use crate::postgres::{PositionTable, PostgresError};

/// The SQLSTATE after a deadline: `object_not_in_prerequisite_state`, as for closed tables.
const OUTDATED: &str = "55000";
const TABLE: &str = "deadlines";
/// The function that reads the table. That of every permission has an underscore.
const GUARD: &str = "fresh";

/// What the table says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Deadlines {
    /// The last time at which the tables lacked nothing.
    pub(super) current: Instant,
    pub(super) max_silence: Option<Duration>,
    /// The number of schema versions that the tables have rows for.
    pub(super) versions: usize,
    /// The name of each function, and from when and why a node would refuse its permission.
    pub(super) functions: Vec<(String, Option<(TimestampMs, String)>)>,
}

/// Creates the table, without rows, and the function that reads it. Whoever may use the schema may use both.
pub(super) async fn define(position_table: &mut PositionTable) -> Result<(), PostgresError> {
    let (table, guard) = (position_table.name(TABLE), position_table.name(GUARD));
    // A transaction with an older snapshot calls the newest function, which must not take one version's rows for all of them.
    let sql = format!(
        "CREATE TABLE IF NOT EXISTS {table} (name text PRIMARY KEY, versions int NOT NULL, current_at timestamptz NOT NULL, \
         until timestamptz, reason text); \
         DELETE FROM {table}; \
         CREATE OR REPLACE FUNCTION {guard}(text, int) RETURNS timestamptz LANGUAGE plpgsql STABLE PARALLEL SAFE AS $body$ \
         DECLARE d record; BEGIN SELECT * INTO d FROM {table} WHERE name = $1 AND versions <= $2; \
         IF NOT FOUND THEN RETURN NULL; END IF; \
         IF d.until <= statement_timestamp() THEN RAISE EXCEPTION USING ERRCODE = '{OUTDATED}', MESSAGE = d.reason; END IF; \
         RETURN least(d.current_at, now()); END $body$; \
         GRANT SELECT ON {table} TO PUBLIC; GRANT EXECUTE ON FUNCTION {guard}(text, int) TO PUBLIC"
    );
    position_table.define(&sql).await
}

/// An SQL expression that fails after the deadline of the function `name`. Until then, its value is the time up to which the rows
/// are current, or NULL for rows of more than `versions` schema versions. PostgreSQL evaluates it once for a statement.
pub(super) fn current_at(position_table: &PositionTable, name: &str, versions: usize) -> String {
    format!("(SELECT {}('{name}', {versions}))", position_table.name(GUARD))
}

impl Deadlines {
    /// Writes the table in the open transaction.
    pub(super) async fn write(&self, position_table: &mut PositionTable) -> Result<(), PostgresError> {
        let sql = format!(
            "INSERT INTO {} SELECT $1::text, $2::int, since, least(since + $4::interval, $6::timestamptz), \
             CASE WHEN $6::timestamptz <= coalesce(since + $4::interval, 'infinity') THEN $7::text ELSE $5::text END \
             FROM (SELECT clock_timestamp() - $3::interval AS since) known ON CONFLICT (name) DO UPDATE \
             SET current_at = excluded.current_at, until = excluded.until, reason = excluded.reason",
            position_table.name(TABLE)
        );
        let schema = position_table.schema();
        let interval = |duration: Duration| format!("{} milliseconds", duration.as_millis());
        let outdated = self.max_silence.map(|limit| {
            format!(
                "the permission tables in {schema} have exceeded their maximum silence of {limit:?}: revocations may be \
                 missing; start their output, or see its log"
            )
        });
        let row = |(name, refusal): &(String, Option<(TimestampMs, String)>)| {
            vec![
                Some(name.clone()),
                Some(self.versions.to_string()),
                Some(interval(self.current.elapsed())),
                self.max_silence.map(interval),
                outdated.clone(),
                time(refusal.as_ref().map(|(from, _)| *from)),
                refusal
                    .as_ref()
                    .map(|(_, why)| format!("by the last update of the permission tables in {schema}, {why}")),
            ]
        };
        let rows: Vec<_> = self.functions.iter().map(row).collect();
        position_table.run(&sql, &rows).await.map(drop)
    }
}
