//! Creates and writes an output's permission tables in the user's PostgreSQL, and the SQL functions through which
//! applications read them.
//!
//! All statements are idempotent.

use quorate_convert::from_timestamp;
use quorate_core::model::{Language, TimestampMs};
use quorate_core::mutant::Mutant;

use super::rows::{Grant, Membership, NEW_VERSION, RowBatch, SUSPENDED};
use super::table_plan::{TableKind, TablePlan, TablePlans};
use super::{deadlines, subject_check};
use crate::error::ConnectorError;
use crate::postgres::{FUNCTION_SIGNATURE, PositionTable, PostgresError, array};

const MEMBERS: &str = "members";
/// The longest name that PostgreSQL supports, less the suffixes added here.
const MAX_NAME_BYTES: usize = 55;

pub(super) struct Tables {
    names: Vec<String>,
    /// The number of rows in each table.
    rows: Vec<i64>,
    max_rows: u64,
    /// Whether to delete all rows that are not written now.
    is_whole: bool,
}

/// The name of the function for a permission: `document_view`. Its table has the suffix `_rows`.
pub fn function_name(table_plan: &TablePlan) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
    format!("{}_{}", table_plan.definition, table_plan.member).chars().map(plain).collect()
}

/// Checks that every permission gets its own table name.
pub(super) fn validate_names(table_plans: &[TablePlan]) -> Result<(), String> {
    let names: Vec<String> = table_plans.iter().map(function_name).collect();
    for (at, name) in names.iter().enumerate() {
        let definition = &table_plans[at].definition;
        let member = &table_plans[at].member;
        if name.len() > MAX_NAME_BYTES || name == MEMBERS || name == "position" {
            return Err(format!("{definition}#{member} cannot be a table: its name would be too long, or another's"));
        }
        if names[..at].contains(name) {
            return Err(format!("{definition}#{member} and another permission would both be the table {name}"));
        }
    }
    Ok(())
}

fn table(position_table: &PositionTable, name: &str) -> String {
    position_table.name(&format!("{name}_rows"))
}

pub(super) fn time(until: Option<TimestampMs>) -> Option<String> {
    until.map(|until| from_timestamp(until).to_string())
}

fn texts<'t>(values: impl IntoIterator<Item = &'t str>) -> Option<String> {
    array(values.into_iter().map(Some))
}

fn times(values: impl IntoIterator<Item = Option<TimestampMs>>) -> Option<String> {
    let values: Vec<Option<String>> = values.into_iter().map(time).collect();
    array(values.iter().map(Option::as_deref))
}

impl Tables {
    /// Creates the tables in an open transaction, in which all rows must be written. Drops tables of other permissions.
    /// `versions` has one or two schema versions, and `max_rows` holds for each.
    pub(super) async fn make(
        position_table: &mut PositionTable,
        versions: &[TablePlans],
        max_rows: u64,
        language: Language,
    ) -> Result<Self, PostgresError> {
        let names: Vec<String> = versions[0].all.iter().map(function_name).collect();
        let members = position_table.name(MEMBERS);
        position_table.define(&format!(
            "CREATE TABLE IF NOT EXISTS {members} (subject text NOT NULL, set text NOT NULL, conditional bool NOT NULL, \
             until timestamptz, PRIMARY KEY (subject, set)); \
             CREATE TEMP TABLE seen_members (subject text, set text) ON COMMIT DROP; \
             CREATE TEMP TABLE seen_objects (at int, object_id text) ON COMMIT DROP"
        ))
        .await?;
        let accepts = position_table.name(subject_check::NAME);
        position_table.define(&subject_check::definition(&accepts, language)).await?;
        deadlines::define(position_table).await?;
        for (of, name) in names.iter().enumerate() {
            let kinds: Vec<&TableKind> = versions.iter().map(|version| &version.all[of].kind).collect();
            let table = table(position_table, name);
            position_table.define(&format!(
                "CREATE TABLE IF NOT EXISTS {table} (object_id text NOT NULL, who text NOT NULL, standing text NOT NULL, \
                 until timestamptz, PRIMARY KEY (object_id, who, standing)); \
                 CREATE INDEX IF NOT EXISTS {} ON {table} (who, object_id); {}",
                index_name(name),
                function(position_table, name, &kinds)
            ))
            .await?;
        }
        let max_rows = max_rows.saturating_mul(versions.len() as u64);
        let tables = Self { rows: vec![0; names.len()], names, max_rows, is_whole: true };
        tables.drop_others(position_table).await?;
        Ok(tables)
    }

    async fn drop_others(&self, position_table: &mut PositionTable) -> Result<(), PostgresError> {
        let sql = "SELECT left(c.relname, -5) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
                   WHERE c.relkind = 'r' AND n.nspname = $1 AND c.relname LIKE '%\\_rows'";
        let found = position_table.run(sql, &[vec![Some(position_table.schema().to_owned())]]).await?;
        for name in found.into_iter().filter_map(|row| row.into_iter().next().flatten()) {
            if !self.names.contains(&name) {
                let function = position_table.name(&name);
                let table = table(position_table, &name);
                position_table
                    .define(&format!("DROP FUNCTION IF EXISTS {function}(text, bool); DROP TABLE {table}"))
                    .await?;
            }
        }
        Ok(())
    }

    /// Writes a part in the open transaction.
    pub(super) async fn write(
        &mut self,
        position_table: &mut PositionTable,
        part: &RowBatch,
    ) -> Result<usize, ConnectorError> {
        match part {
            RowBatch::Members { there, gone } => self.members(position_table, there, gone).await?,
            RowBatch::Objects { of, objects, grants } => {
                let objects = texts(objects.iter().map(String::as_str));
                if self.is_whole {
                    let sql = "INSERT INTO seen_objects SELECT $1::int, unnest($2::text[])";
                    position_table.run(sql, &[vec![Some(of.to_string()), objects.clone()]]).await?;
                }
                self.grants(position_table, *of, "t.object_id = ANY ($5::text[])", vec![objects], grants).await?;
            }
            RowBatch::Pairs { of, pairs, grants } => {
                let objects = texts(pairs.iter().map(|(object, _)| object.as_str()));
                let subjects = texts(pairs.iter().map(|(_, subject)| subject.as_str()));
                const PAIRS: &str = "(t.object_id, t.who) IN (SELECT * FROM unnest($5::text[], $6::text[]))";
                self.grants(position_table, *of, PAIRS, vec![objects, subjects], grants).await?;
            }
            RowBatch::Done => {}
        }
        Ok(match part {
            RowBatch::Members { there, gone } => there.len() + gone.len(),
            RowBatch::Objects { grants, .. } | RowBatch::Pairs { grants, .. } => grants.len(),
            RowBatch::Done => 0,
        })
    }

    async fn members(
        &self,
        position_table: &mut PositionTable,
        there: &[Membership],
        gone: &[(String, String)],
    ) -> Result<(), PostgresError> {
        let table = position_table.name(MEMBERS);
        let subjects = there.iter().map(|it| it.subject.as_str());
        let sets = there.iter().map(|it| it.set.as_str());
        let keys = vec![texts(subjects), texts(sets)];
        let conditional = texts(there.iter().map(|it| if it.is_conditional { "t" } else { "f" }));
        let until = times(there.iter().map(|it| it.until));
        if !there.is_empty() {
            let sql = format!(
                "INSERT INTO {table} AS t SELECT * FROM unnest($1::text[], $2::text[], $3::bool[], $4::timestamptz[]) \
                 ON CONFLICT (subject, set) DO UPDATE SET conditional = excluded.conditional, until = excluded.until \
                 WHERE (t.conditional, t.until) IS DISTINCT FROM (excluded.conditional, excluded.until)"
            );
            position_table.run(&sql, &[[keys.clone(), vec![conditional, until]].concat()]).await?;
            if self.is_whole {
                position_table
                    .run("INSERT INTO seen_members SELECT * FROM unnest($1::text[], $2::text[])", &[keys])
                    .await?;
            }
        }
        if !gone.is_empty() {
            let sets = gone.iter().map(|(set, _)| set.as_str());
            let subjects = gone.iter().map(|(_, who)| who.as_str());
            let keys = vec![texts(subjects), texts(sets)];
            let sql =
                format!("DELETE FROM {table} WHERE (subject, set) IN (SELECT * FROM unnest($1::text[], $2::text[]))");
            position_table.run(&sql, &[keys]).await?;
        }
        Ok(())
    }

    /// Replaces all rows that match `of_them` by `grants`.
    async fn grants(
        &mut self,
        position_table: &mut PositionTable,
        of: usize,
        of_them: &str,
        them: Vec<Option<String>>,
        grants: &[Grant],
    ) -> Result<(), ConnectorError> {
        let table = table(position_table, &self.names[of]);
        let sql = format!(
            "WITH told AS (SELECT * FROM unnest($1::text[], $2::text[], $3::text[], $4::timestamptz[]) \
             AS told (object_id, who, standing, until)), \
             gone AS (DELETE FROM {table} t WHERE {of_them} AND (t.object_id, t.who, t.standing) NOT IN \
             (SELECT object_id, who, standing FROM told) RETURNING 1), \
             put AS (INSERT INTO {table} AS t SELECT * FROM told ON CONFLICT (object_id, who, standing) \
             DO UPDATE SET until = excluded.until WHERE t.until IS DISTINCT FROM excluded.until RETURNING t.xmax = 0 AS is_new) \
             SELECT (SELECT count(*) FROM put WHERE is_new) - (SELECT count(*) FROM gone)"
        );
        let column = |of: fn(&Grant) -> &str| texts(grants.iter().map(of));
        let standings: Vec<String> = grants.iter().map(|it| it.grant_kind.text()).collect();
        let mut values =
            vec![column(|it| &it.object), column(|it| &it.who), texts(standings.iter().map(String::as_str))];
        values.push(times(grants.iter().map(|it| it.until)));
        values.extend(them);
        let counted = position_table.run(&sql, &[values]).await?;
        self.rows[of] += number(&counted);
        self.validate_size(of)
    }

    fn validate_size(&self, of: usize) -> Result<(), ConnectorError> {
        let name = &self.names[of];
        let rows = self.rows[of];
        let limit = self.max_rows;
        if u64::try_from(rows).is_ok_and(|rows| rows > limit) {
            return Err(ConnectorError::Setup(format!(
                "{name} would have more than {limit} rows; raise most_rows, or leave the permission out"
            )));
        }
        Ok(())
    }

    /// Ends a write. After a complete one, deletes the rows that were not written.
    pub(super) async fn finish(&mut self, position_table: &mut PositionTable) -> Result<(), ConnectorError> {
        if !std::mem::take(&mut self.is_whole) {
            return Ok(());
        }
        let members = position_table.name(MEMBERS);
        position_table
            .define(&format!(
                "ANALYZE seen_members; ANALYZE seen_objects; DELETE FROM {members} t WHERE NOT EXISTS \
             (SELECT FROM seen_members s WHERE (s.subject, s.set) = (t.subject, t.set)); ANALYZE {members}"
            ))
            .await?;
        for of in 0..self.names.len() {
            let table = table(position_table, &self.names[of]);
            position_table
                .define(&format!(
                    "DELETE FROM {table} t WHERE NOT EXISTS \
                 (SELECT FROM seen_objects s WHERE s.at = {of} AND s.object_id = t.object_id); ANALYZE {table}"
                ))
                .await?;
            self.rows[of] = number(&position_table.run(&format!("SELECT count(*) FROM {table}"), &[Vec::new()]).await?);
            self.validate_size(of)?;
        }
        Ok(())
    }
}

fn number(rows: &[Vec<Option<String>>]) -> i64 {
    rows.first().and_then(|row| row.first()?.as_deref()?.parse().ok()).unwrap_or_default()
}

fn index_name(name: &str) -> String {
    format!("\"{name}_who\"")
}

/// The statement that defines the SQL function `name`, which returns the ids of all objects on which a subject has the permission:
/// none, if it is suspended. `kinds` has one entry for each schema version, and all versions must allow. The body is simple enough
/// for the server to inline it.
fn function(position_table: &PositionTable, name: &str, kinds: &[&TableKind]) -> String {
    let (table, members) = (table(position_table, name), position_table.name(MEMBERS));
    let accepts = position_table.name(subject_check::NAME);
    let current_at = deadlines::current_at(position_table, name, kinds.len());
    let query = |subject: &str, kind: &TableKind| objects_query((&table, &members), &current_at, subject, kind);
    let body = match kinds {
        [active, new] => format!(
            "SELECT a.object_id FROM ({}) a WHERE '{NEW_VERSION}' || a.object_id IN ({})",
            query("$1", active),
            query(&format!("('{NEW_VERSION}' || $1)"), new)
        ),
        _ => query("$1", kinds[0]),
    };
    format!(
        "CREATE OR REPLACE FUNCTION {}{FUNCTION_SIGNATURE} LANGUAGE sql STABLE PARALLEL SAFE AS $body$ {body} \
         AND {accepts}($1) AND {current_at} IS NOT NULL \
         AND NOT EXISTS (SELECT FROM {members} s WHERE s.subject = $1 AND s.set = '{SUSPENDED}') $body$",
        position_table.name(name)
    )
}

/// The query for the objects of `subject` under one schema version. Grants end by the clock. A ban may have been renewed, so it ends
/// only by `current_at`.
fn objects_query((table, members): (&str, &str), current_at: &str, subject: &str, kind: &TableKind) -> String {
    let lasts = |of: &str| format!("({of}.until IS NULL OR {of}.until > now())");
    let current_at = if Mutant::TablesEndBansByClock.is_on() { "now()" } else { current_at };
    let ban_lasts = |of: &str| format!("({of}.until IS NULL OR {of}.until > {current_at})");
    let everyone = format!("split_part({subject}, ':', 1) || ':*'");
    match kind {
        TableKind::Sets => format!(
            "SELECT t.object_id FROM {table} t JOIN {members} m ON m.set = t.who WHERE m.subject IN ({subject}, {everyone}) \
             AND (t.standing = 'allowed' AND NOT m.conditional OR $2 AND t.standing IN ('allowed', 'conditional')) \
             AND {} AND {}",
            lasts("t"),
            lasts("m")
        ),
        // A ban that depends on a request's context counts, unless conditional results are wanted.
        TableKind::Exclusions(_) => format!(
            "SELECT t.object_id FROM {table} t JOIN {members} m ON m.set = t.who WHERE m.subject IN ({subject}, {everyone}) \
             AND (t.standing LIKE 'grant _' AND NOT m.conditional OR $2 AND t.standing LIKE '%grant _') AND {} AND {} \
             AND NOT EXISTS (SELECT FROM {table} x JOIN {members} b ON b.set = x.who WHERE b.subject IN ({subject}, {everyone}) \
             AND x.object_id = t.object_id AND right(x.standing, 1) = right(t.standing, 1) \
             AND (x.standing LIKE 'ban _' AND NOT b.conditional OR NOT $2 AND x.standing LIKE '%ban _') AND {} AND {})",
            lasts("t"),
            lasts("m"),
            ban_lasts("x"),
            ban_lasts("b")
        ),
        TableKind::Each { .. } => format!(
            "SELECT t.object_id FROM {table} t WHERE t.who IN ({subject}, {everyone}) AND {} \
             AND (t.standing = 'allowed' OR $2 AND t.standing = 'conditional') AND (t.who = {subject} OR NOT EXISTS \
             (SELECT FROM {table} x WHERE (x.object_id, x.who, x.standing) = (t.object_id, {subject}, 'excluded')))",
            lasts("t")
        ),
    }
}
