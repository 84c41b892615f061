//! Reads the definitions of the tables in a connector's mapping file from PostgreSQL's catalog, and checks that
//! replicating them is safe. A publication makes updates fail in a table without a key, so this is checked before a
//! publication is created.

use super::address::IS_STANDBY;
use super::column_types::kind_named;
use super::connection::{APPLICATION_NAME, Connection, Row};
use super::error::PostgresError;
use super::quoting::{identifier, literal, table_identifier};
use crate::mapping::{Mapping, Problem, TableName};
use crate::row::{Column, ColumnKind};

/// A table as the database describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SourceTable {
    pub(super) name: TableName,
    /// The server's number of the table, which it keeps under any name.
    pub(super) number: u32,
    pub(super) columns: Vec<Column>,
    /// The kinds of their types, by the server's numbers.
    pub(super) kinds: Vec<(u32, ColumnKind)>,
    /// The server's numbers of their types; of a domain, that of the type behind it. 0 for the types of extensions.
    pub(super) types: Vec<u32>,
    /// Which of them have a domain as their type.
    pub(super) domains: Vec<bool>,
    /// For each column, the statement that lets the user read it; empty if it may.
    pub(super) grants: Vec<String>,
    /// The columns that the server computes, and does not report.
    generated: Vec<String>,
    /// The columns that identify a row, in the order of the table.
    pub(super) key: Vec<String>,
    is_partitioned: bool,
}

/// The oldest version with partitions in publications and a limit for slots.
const MIN_SERVER_VERSION: u32 = 130_000;
/// The first version that writes what replication needs as soon as there is a logical slot.
const AUTOMATIC_WAL_LEVEL_VERSION: u32 = 190_000;
/// The first version that refuses updates while a replica identity has a generated column that is not published.
pub(super) const GENERATED_COLUMNS_VERSION: u32 = 180_000;
/// The columns of an index `i` that belong to its key, without those that it only includes.
const KEY_COLUMNS: &str = "(i.indkey::int2[])[0:i.indnkeyatts - 1]";

pub(super) fn text(row: &Row, at: usize) -> &str {
    row.get(at).and_then(Option::as_deref).unwrap_or_default()
}

async fn setting(connection: &mut Connection, name: &str) -> Result<String, PostgresError> {
    let rows = connection.query(&format!("SHOW {name}")).await?;
    Ok(rows.first().map(|row| text(row, 0).to_owned()).unwrap_or_default())
}

pub(super) async fn server_version(connection: &mut Connection) -> Result<u32, PostgresError> {
    Ok(setting(connection, "server_version_num").await?.parse().unwrap_or_default())
}

/// Checks whether the server can be followed at all. Returns notes about risks of its set-up.
pub(super) async fn validate_server(connection: &mut Connection) -> Result<Vec<String>, PostgresError> {
    let version = server_version(connection).await?;
    if version < MIN_SERVER_VERSION {
        return Err(PostgresError::Setup("PostgreSQL 13 or later is needed".to_owned()));
    }
    if !is_enough(&setting(connection, "wal_level").await?, version) {
        let message = "the server does not support logical replication: set wal_level = logical, and restart it";
        return Err(PostgresError::Setup(message.to_owned()));
    }
    validate_standby_names(connection).await?;
    let mut notes = Vec::new();
    if setting(connection, "max_slot_wal_keep_size").await? == "-1" {
        notes.push(
            "the server keeps its log for as long as no connector runs, until its disk is full: set \
             max_slot_wal_keep_size, for example to 10GB"
                .to_owned(),
        );
    }
    if connection.is_true(IS_STANDBY).await? {
        notes.push(
            "the server is a standby. With cascading replication, the connector cannot see whether a server upstream has lost the \
             primary, so revocations could be missing unnoticed: follow the primary, or a standby that is connected to it"
                .to_owned(),
        );
    }
    Ok(notes)
}

/// Fails if the server takes a connector's confirmations for those of a synchronous standby. A server that is a standby itself
/// ignores the setting.
pub(super) async fn validate_standby_names(connection: &mut Connection) -> Result<(), PostgresError> {
    let rows =
        connection.query("SELECT current_setting('synchronous_standby_names') WHERE NOT pg_is_in_recovery()").await?;
    if rows.first().is_some_and(|row| counts_as_standby(text(row, 0))) {
        Err(PostgresError::CountsAsStandby)
    } else {
        Ok(())
    }
}

/// Whether the setting `synchronous_standby_names` matches a connector. A client cannot opt out: the server skips only
/// those that confirm nothing, and would keep its log for them forever.
fn counts_as_standby(names: &str) -> bool {
    let mut names = names.split([',', '(', ')']).map(|name| name.trim().trim_matches('"'));
    names.any(|name| name == "*" || name.eq_ignore_ascii_case(APPLICATION_NAME))
}

/// Whether a server of this version can have logical slots with this `wal_level`.
fn is_enough(wal_level: &str, version: u32) -> bool {
    wal_level == "logical" || wal_level == "replica" && version >= AUTOMATIC_WAL_LEVEL_VERSION
}

/// The table, if there is one. If Debezium replicates it, `message_key` identifies its rows, whatever its replica identity is.
pub(super) async fn describe(
    connection: &mut Connection,
    name: &TableName,
    message_key: Option<&Vec<String>>,
) -> Result<Option<SourceTable>, PostgresError> {
    let rows = connection.query(&description(name)).await?;
    let (generated, rows): (Vec<Row>, Vec<Row>) = rows.into_iter().partition(|row| text(row, 8) == "t");
    let Some(first) = rows.first() else { return Ok(None) };
    let number = |row: &Row, at: usize| text(row, at).parse::<u32>().unwrap_or_default();
    let column = |row: &Row| Column { name: text(row, 0).to_owned(), kind: kind_named(text(row, 12)) };
    let columns: Vec<Column> = rows.iter().map(column).collect();
    let kinds = rows.iter().zip(&columns).map(|(row, column)| (number(row, 11), column.kind)).collect();
    let key: Vec<String> = rows.iter().filter(|row| text(row, 4) == "t").map(|row| text(row, 0).to_owned()).collect();
    let identity = RowIdentity {
        setting: text(first, 2),
        is_logged: text(first, 5) != "u",
        has_primary_key: text(first, 6) == "t",
        is_deferrable: text(first, 13) == "t",
        has_unique_index: text(first, 14) == "t",
        has_key: !key.is_empty(),
        generated: generated.iter().find(|row| text(row, 4) == "t").map(|row| text(row, 0)),
    };
    let is_column = |name: &String| columns.iter().any(|column| column.name == *name);
    let message_key = message_key.filter(|key| !key.is_empty() && key.iter().all(is_column));
    if message_key.is_none() {
        identity.validate(name).map_err(PostgresError::Setup)?;
    }
    let is_partitioned = text(first, 3) == "p";
    if is_partitioned
        && message_key.is_none()
        && let Some(partition) = partition_without_key(connection, name, &key).await?
    {
        let identity = if text(first, 2) == "d" { "DEFAULT" } else { "FULL" };
        return Err(PostgresError::Setup(format!(
            "the log would not say which row of the partition {partition} changes, since its REPLICA IDENTITY lacks a column \
             of {name}'s: run ALTER TABLE {partition} REPLICA IDENTITY {identity}"
        )));
    }
    Ok(Some(SourceTable {
        name: name.clone(),
        number: number(first, 10),
        columns,
        kinds,
        types: rows.iter().map(|row| number(row, 1)).collect(),
        domains: rows.iter().map(|row| text(row, 7) == "t").collect(),
        grants: rows.iter().map(|row| text(row, 9).to_owned()).collect(),
        generated: generated.iter().map(|row| text(row, 0).to_owned()).collect(),
        key: message_key.cloned().unwrap_or(key),
        is_partitioned,
    }))
}

/// The query for the `relid` of the tables that `roots` selects, and of all their partitions. Unlike `pg_partition_tree`, it
/// locks no table, so a long migration does not hold up the check of the catalog.
fn partition_tree(roots: &str) -> String {
    format!(
        "(WITH RECURSIVE tree (relid) AS ({roots} UNION SELECT inhrelid FROM tree JOIN pg_inherits ON inhparent = relid \
         JOIN pg_class child ON child.oid = inhrelid WHERE child.relispartition) TABLE tree)"
    )
}

/// Whether an index `i` tells all rows from each other.
fn unique_index() -> String {
    format!(
        "i.indisunique AND i.indimmediate AND i.indisvalid AND i.indpred IS NULL AND i.indexprs IS NULL AND NOT EXISTS \
         (SELECT FROM pg_attribute u WHERE u.attrelid = i.indrelid AND u.attnum = ANY ({KEY_COLUMNS}) AND NOT u.attnotnull)"
    )
}

/// The number of the index whose columns are the key of the table `c` of `pg_class`. A primary key that is deferrable does
/// not identify rows in the server's log. If whole rows do, a unique index is as good as a primary key: the one with the
/// fewest columns, whatever its name is.
pub(super) fn key_index() -> String {
    format!(
        "(SELECT i.indexrelid FROM pg_index i WHERE i.indrelid = c.oid AND CASE c.relreplident \
         WHEN 'i' THEN i.indisreplident WHEN 'f' THEN i.indisprimary OR {} ELSE i.indisprimary AND i.indimmediate END \
         ORDER BY i.indisprimary DESC, i.indnkeyatts, i.indkey::text LIMIT 1)",
        unique_index()
    )
}

/// The query for the columns of a table, with what [`describe`] needs of each.
fn description(table: &TableName) -> String {
    let unique = unique_index();
    let key_index = key_index();
    let named = |of: &str| {
        format!(
            "CASE WHEN {of}.typnamespace = 'pg_catalog'::regnamespace OR {of}.typname = 'citext' \
             THEN {of}.typname::text ELSE '' END"
        )
    };
    let own = named("b");
    let element = named("e");
    format!(
        "SELECT a.attname, CASE WHEN b.oid < 16384 OR b.typtype = 'e' THEN b.oid ELSE 0 END, c.relreplident, c.relkind, \
         coalesce(a.attnum = ANY (k.columns), false), \
         c.relpersistence, EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisprimary), \
         b.oid <> a.atttypid, a.attgenerated <> '', \
         CASE WHEN NOT has_schema_privilege(n.oid, 'USAGE') \
         THEN format('GRANT USAGE ON SCHEMA %I TO %I', n.nspname, current_user) \
         WHEN NOT has_column_privilege(c.oid, a.attnum, 'SELECT') \
         THEN format('GRANT SELECT ON %I.%I TO %I', n.nspname, c.relname, current_user) \
         WHEN row_security_active(c.oid) THEN format('ALTER ROLE %I BYPASSRLS', current_user) END, \
         c.oid, a.atttypid, CASE WHEN b.typinput = 'pg_catalog.array_in'::regproc THEN '[]' || (SELECT {element} \
         FROM pg_type e WHERE e.oid = b.typelem) ELSE {own} END, \
         EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisprimary AND NOT i.indimmediate), \
         EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND {unique}) \
         FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid \
         CROSS JOIN LATERAL (WITH RECURSIVE base AS (SELECT oid, typbasetype FROM pg_type WHERE oid = a.atttypid \
         UNION ALL SELECT t.oid, t.typbasetype FROM base JOIN pg_type t ON t.oid = base.typbasetype) \
         SELECT t.* FROM base JOIN pg_type t ON t.oid = base.oid WHERE base.typbasetype = 0) b \
         LEFT JOIN LATERAL (SELECT {KEY_COLUMNS} AS columns FROM pg_index i WHERE i.indexrelid = {key_index}) k ON true \
         WHERE n.nspname = {} AND c.relname = {} AND c.relkind IN ('r', 'p') \
         AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum",
        literal(&table.schema),
        literal(&table.name)
    )
}

/// How the server's log identifies the rows of a table.
struct RowIdentity<'t> {
    /// `d` for the primary key, `i` for an index, `f` for all columns, `n` for nothing.
    setting: &'t str,
    is_logged: bool,
    has_primary_key: bool,
    /// Whether the primary key is deferrable.
    is_deferrable: bool,
    /// Whether a unique index has no rows without a value, so that it tells all rows from each other.
    has_unique_index: bool,
    /// Whether any columns identify a row.
    has_key: bool,
    /// A generated column among those that do.
    generated: Option<&'t str>,
}

impl RowIdentity<'_> {
    /// Why `table` cannot be published without harm, and what to do.
    fn validate(&self, table: &TableName) -> Result<(), String> {
        let alter = format!("ALTER TABLE {}", table_identifier(table));
        if let Some(column) = self.generated {
            return Err(format!(
                "the server does not report the generated column {column:?} of {table}, so it cannot identify rows: name a \
                 unique index without it with {alter} REPLICA IDENTITY USING INDEX …"
            ));
        }
        // Migrations replace indexes. An identity of whole rows goes on working then, and so do the application's updates.
        let full = format!("run {alter} REPLICA IDENTITY FULL");
        let better = if self.has_primary_key && !self.is_deferrable {
            format!("run {alter} REPLICA IDENTITY DEFAULT")
        } else if self.has_primary_key || self.has_unique_index {
            full.clone()
        } else {
            "add a primary key".to_owned()
        };
        Err(match self.setting {
            _ if !self.is_logged => {
                format!("{table} is unlogged, so the server does not report its changes: run {alter} SET LOGGED")
            }
            "n" => {
                format!("{table} has REPLICA IDENTITY NOTHING, so its updates fail once they are published: {better}")
            }
            _ if self.has_key => return Ok(()),
            "i" => format!(
                "the index that was the REPLICA IDENTITY of {table} is gone, so its updates and deletions fail: {better}"
            ),
            "f" => format!("{table} has no primary key, so its rows cannot be told from each other: add one"),
            _ if self.is_deferrable => {
                format!("the primary key of {table} is deferrable, so its updates fail once they are published: {full}")
            }
            _ if self.has_unique_index => format!(
                "{table} has no primary key, so its updates fail once they are published: add one; or, since it has a unique \
                 index, {full}"
            ),
            _ => format!("{table} has no primary key, so its updates fail once they are published: add one"),
        })
    }
}

/// A partition whose own identity lacks a column of `key`. Partitions do not inherit it from their table.
async fn partition_without_key(
    connection: &mut Connection,
    table: &TableName,
    key: &[String],
) -> Result<Option<String>, PostgresError> {
    let tree = partition_tree("SELECT c.oid");
    let names: Vec<String> = key.iter().map(|column| literal(column)).collect();
    let sql = format!(
        "SELECT format('%I.%I', m.nspname, p.relname) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
         CROSS JOIN LATERAL {tree} t JOIN pg_class p ON p.oid = t.relid \
         JOIN pg_namespace m ON m.oid = p.relnamespace \
         WHERE n.nspname = {} AND c.relname = {} AND p.relkind = 'r' AND p.relreplident <> 'f' \
         AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = p.oid \
         AND CASE p.relreplident WHEN 'i' THEN i.indisreplident WHEN 'd' THEN i.indisprimary AND i.indimmediate \
         ELSE false END AND {} = (SELECT count(*) FROM pg_attribute a WHERE a.attrelid = p.oid AND a.attname IN ({}) \
         AND a.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1]))) ORDER BY 1 LIMIT 1",
        literal(&table.schema),
        literal(&table.name),
        key.len(),
        names.join(", ")
    );
    Ok(connection.query(&sql).await?.first().map(|row| text(row, 0).to_owned()))
}

/// The beginning of a query in which `mapped` has the `oid` and the `name` of each mapped table.
pub(super) fn with_mapped(mapping: &Mapping) -> String {
    let names = mapping.tables().iter().map(|table| {
        let name = &table.name;
        format!("({}, {})", literal(&name.schema), literal(&name.name))
    });
    format!(
        "WITH mapped AS (SELECT c.oid, n.nspname || '.' || c.relname AS name FROM pg_class c \
         JOIN pg_namespace n ON n.oid = c.relnamespace WHERE (n.nspname, c.relname) IN ({}))",
        names.collect::<Vec<_>>().join(", ")
    )
}

/// Whether updates of the mapped tables work only if their publication has stored generated columns. Fails for a virtual one
/// in a replica identity, which no publication can have. Each partition has an identity of its own.
pub(super) async fn needs_generated_columns(
    connection: &mut Connection,
    mapping: &Mapping,
) -> Result<bool, PostgresError> {
    if server_version(connection).await? < GENERATED_COLUMNS_VERSION {
        return Ok(false);
    }
    let tree = partition_tree("SELECT oid FROM mapped");
    let sql = format!(
        "{} SELECT a.attgenerated, c.oid::regclass, a.attname FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid \
         WHERE c.oid IN {tree} \
         AND c.relkind = 'r' AND a.attgenerated <> '' AND NOT a.attisdropped AND (c.relreplident = 'f' OR EXISTS \
         (SELECT FROM pg_index i WHERE i.indexrelid = {} AND a.attnum = ANY ({KEY_COLUMNS}))) ORDER BY 1 DESC LIMIT 1",
        with_mapped(mapping),
        key_index()
    );
    match connection.query(&sql).await?.first().map(|row| [0, 1, 2].map(|at| text(row, at))) {
        Some(["v", table, column]) => Err(PostgresError::Setup(format!(
            "the REPLICA IDENTITY of {table} has the virtual generated column {column:?}, so its updates and deletions fail \
             once they are published: make the column STORED, or, with a primary key, run ALTER TABLE {table} REPLICA \
             IDENTITY DEFAULT"
        ))),
        found => Ok(found.is_some()),
    }
}

/// Says which table inherits from a mapped one and is not mapped, if any does: queries of the parent return its rows, but
/// the server reports its changes as those of a table of its own.
pub(super) async fn find_unmapped_child(
    connection: &mut Connection,
    mapping: &Mapping,
) -> Result<Option<String>, PostgresError> {
    let sql = format!(
        "{} SELECT n.nspname || '.' || c.relname, parent.name FROM mapped parent JOIN pg_inherits i ON i.inhparent = parent.oid \
         JOIN pg_class c ON c.oid = i.inhrelid JOIN pg_namespace n ON n.oid = c.relnamespace \
         WHERE NOT c.relispartition AND c.relpersistence <> 't' AND c.oid NOT IN (SELECT oid FROM mapped) ORDER BY 1, 2 LIMIT 1",
        with_mapped(mapping)
    );
    Ok(connection.query(&sql).await?.first().map(|row| {
        let (child, parent) = (text(row, 0), text(row, 1));
        format!(
            "{child} inherits from {parent}, and its rows would be missing: give it a primary key, add [tables.{child:?}] with \
             the same relationships to the mapping, and restart the connector"
        )
    }))
}

/// Says which mapped table is a partition of another one, if any is: its changes come as those of the whole table.
pub(super) async fn find_nested_partition(
    connection: &mut Connection,
    mapping: &Mapping,
) -> Result<Option<String>, PostgresError> {
    let sql = format!(
        "{} SELECT part.name, whole.name FROM mapped part CROSS JOIN LATERAL pg_partition_ancestors(part.oid) a \
         JOIN mapped whole ON whole.oid = a.relid WHERE whole.oid <> part.oid ORDER BY 1, 2 LIMIT 1",
        with_mapped(mapping)
    );
    let found = connection.query(&sql).await?;
    Ok(found.first().map(|row| {
        let part = text(row, 0);
        let whole = text(row, 1);
        format!("{part} is a partition of {whole}, and the server reports its changes there: map only one of them")
    }))
}

/// Says why there is no table `name` to follow, and which one may be meant.
pub(super) async fn explain_missing_table(
    connection: &mut Connection,
    name: &TableName,
) -> Result<String, PostgresError> {
    let sql = format!(
        "SELECT n.nspname, c.relname, c.relkind FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
         WHERE lower(c.relname) = lower({}) AND c.relkind IN ('r', 'p', 'v', 'm', 'f') \
         AND n.nspname NOT IN ('pg_catalog', 'information_schema') ORDER BY 1, 2 LIMIT 5",
        literal(&name.name)
    );
    let found = connection.query(&sql).await?;
    let is_table = |row: &Row| ["r", "p"].contains(&text(row, 2));
    let is_it = |row: &Row| text(row, 0) == name.schema && text(row, 1) == name.name;
    if found.iter().any(|row| is_it(row) && !is_table(row)) {
        return Ok(format!(
            "{name} is a view or a foreign table, whose changes are not reported; map the tables behind it"
        ));
    }
    let others = found.iter().filter(|row| is_table(row)).map(|row| format!("{}.{}", text(row, 0), text(row, 1)));
    let others: Vec<String> = others.collect();
    Ok(if others.is_empty() {
        format!("the source has no table {name}; write a schema other than public in front of it")
    } else {
        format!("the source has no table {name}; there is {}", others.join(", "))
    })
}

impl SourceTable {
    /// Whether a column here and a column of `other`, both by their names, are equal for the server exactly where their
    /// texts are, which a connector compares.
    pub(super) fn compares(&self, column: &str, other: &Self, with: &str) -> bool {
        // Whole numbers; and text with varchar.
        const ALIKE: [&[u32]; 2] = [&[20, 21, 23], &[25, 1043]];
        // Fractions, since 1 is also 1.0; char(n), which is equal in any length; and what only an extension knows.
        const UNLIKE: [u32; 5] = [700, 701, 1700, 1042, 0];
        let type_of = |table: &Self, name: &str| {
            let at = table.columns.iter().position(|column| column.name == name)?;
            table.types.get(at).copied()
        };
        let (Some(one), Some(two)) = (type_of(self, column), type_of(other, with)) else { return true };
        one == two && !UNLIKE.contains(&one) || ALIKE.iter().any(|alike| alike.contains(&one) && alike.contains(&two))
    }

    /// Adds to a problem with a generated column why it does not exist for a connector.
    pub(super) fn explain(&self, mut problem: Problem) -> Problem {
        if problem.missing_column.as_ref().is_some_and(|column| self.generated.contains(column)) {
            problem.message.push_str("; the server does not report generated columns");
        }
        problem
    }

    /// The query for all rows of the table, which is called `name` now: NULL for columns that `is_wanted` rejects, and `more`
    /// expressions about the row `t`, and about the tables that `joins` add.
    pub(super) fn select(
        &self,
        name: &TableName,
        is_wanted: impl Fn(usize) -> bool,
        more: &[String],
        joins: &str,
    ) -> String {
        let column = |(at, column): (usize, &Column)| {
            let is_wanted = is_wanted(at) || self.key.contains(&column.name);
            if is_wanted { format!("t.{}", identifier(&column.name)) } else { "NULL".to_owned() }
        };
        let columns: Vec<String> = self.columns.iter().enumerate().map(column).chain(more.iter().cloned()).collect();
        // Child tables are mapped separately; partitions belong to their table.
        let only = if self.is_partitioned { "" } else { "ONLY " };
        format!("SELECT {} FROM {only}{} t{joins}", columns.join(", "), table_identifier(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_published_only_if_its_updates_go_on_working() {
        let table = TableName::parse("staff").expect("a name");
        let identity = |setting: &'static str| RowIdentity {
            setting,
            is_logged: true,
            has_primary_key: true,
            is_deferrable: false,
            has_unique_index: true,
            has_key: false,
            generated: None,
        };
        for identity in [
            RowIdentity { has_key: true, ..identity("d") },
            RowIdentity { has_key: true, has_primary_key: false, ..identity("i") },
            RowIdentity { has_key: true, has_primary_key: false, ..identity("f") },
        ] {
            assert_eq!(identity.validate(&table), Ok(()));
        }
        let keyless = |setting| RowIdentity { has_primary_key: false, ..identity(setting) };
        let bare = |setting| RowIdentity { has_unique_index: false, ..keyless(setting) };
        for (identity, message) in [
            (RowIdentity { is_deferrable: true, ..identity("d") }, "is deferrable"),
            (keyless("d"), "REPLICA IDENTITY FULL"),
            (bare("d"), "published: add one"),
            (bare("f"), "told from each other"),
            (identity("n"), "REPLICA IDENTITY DEFAULT"),
            // A migration has dropped the index, with a primary key in its place or without.
            (
                identity("i"),
                "is gone, so its updates and deletions fail: run ALTER TABLE \"public\".\"staff\" REPLICA IDENTITY DEFAULT",
            ),
            (keyless("i"), "REPLICA IDENTITY FULL"),
            (bare("i"), "fail: add a primary key"),
            (RowIdentity { is_logged: false, has_key: true, ..identity("d") }, "\"public\".\"staff\" SET LOGGED"),
            (RowIdentity { has_key: true, generated: Some("slug"), ..identity("d") }, "\"slug\""),
        ] {
            let why = identity.validate(&table).expect_err(message);
            assert!(why.contains(message), "{why}");
        }
    }

    #[test]
    fn a_connector_knows_when_it_counts_as_a_standby() {
        for names in ["*", "ANY 1 (*)", "FIRST 2 (a,\"*\")", "a, Quorate", "2 (a,\n*)"] {
            assert!(counts_as_standby(names), "{names}");
        }
        for names in ["", "ANY 1 (a, b)", "quorate_standby", "\"quorate east\""] {
            assert!(!counts_as_standby(names), "{names}");
        }
    }

    #[test]
    fn a_new_server_needs_no_setting() {
        let servers = [("replica", 180_002), ("replica", 190_000), ("logical", 130_000), ("minimal", 190_000)];
        assert_eq!(servers.map(|(level, version)| is_enough(level, version)), [false, true, true, false]);
    }
}
