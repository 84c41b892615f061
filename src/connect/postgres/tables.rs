//! The PostgreSQL tables that a connector's mapping file names: checks them against the mapping, builds the queries for
//! their rows, and rebuilds rows from the values that the cluster has stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::model::Tuple;
use quorate_wire::quorate::v1 as wire;

use super::catalog::{
    SourceTable, describe, explain_missing_table, find_nested_partition, find_unmapped_child, needs_generated_columns,
};
use super::change_batches::{FollowedTable, FollowedTables};
use super::column_types::bind;
use super::connection::{Connection, Row};
use super::error::PostgresError;
use super::quoting::{identifier, table_identifier};
use crate::change::{Change, RowUpdate, RowVersion, State};
use crate::mapping::{BoundLookup, BoundTable, Mapping, Problem, RowError, TableName};
use crate::row::{Column, ColumnKind, ColumnValue, RowKey};
use crate::row_relationships::stored;

pub(super) struct Tables {
    mapping: Arc<Mapping>,
    tables: Vec<Table>,
}

pub(super) struct Table {
    source: SourceTable,
    bound: Arc<BoundTable>,
    key: Vec<usize>,
}

/// Why a mapping does not fit a database.
pub(super) enum MappingMismatch {
    Problems(Vec<Problem>),
    Postgres(PostgresError),
}

impl From<PostgresError> for MappingMismatch {
    fn from(error: PostgresError) -> Self {
        Self::Postgres(error)
    }
}

impl From<MappingMismatch> for PostgresError {
    fn from(mismatch: MappingMismatch) -> Self {
        match mismatch {
            MappingMismatch::Postgres(error) => error,
            MappingMismatch::Problems(problems) => {
                let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
                Self::Setup(format!("the mapping does not fit the database: {}", problems.join("; ")))
            }
        }
    }
}

impl Tables {
    /// Checks `mapping` against the database.
    pub(super) async fn read(connection: &mut Connection, mapping: &Arc<Mapping>) -> Result<Self, MappingMismatch> {
        needs_generated_columns(connection, mapping).await?;
        Self::read_with_keys(connection, mapping, &BTreeMap::new()).await
    }

    /// The same for tables that Debezium replicates, with the columns in the keys of their messages.
    pub(super) async fn read_with_keys(
        connection: &mut Connection,
        mapping: &Arc<Mapping>,
        keys: &BTreeMap<String, Vec<String>>,
    ) -> Result<Self, MappingMismatch> {
        let mut tables = Vec::new();
        let mut problems = Vec::new();
        for mapped in mapping.tables() {
            let Some(source) = describe(connection, &mapped.name, keys.get(&mapped.name.to_string())).await? else {
                problems.push(mapping.missing_table(mapped, explain_missing_table(connection, &mapped.name).await?));
                continue;
            };
            match bind(mapping, mapped, &source.columns, &source.domains) {
                Err(more) => problems.extend(more.into_iter().map(|problem| source.explain(problem))),
                Ok(bound) => {
                    let at = |name: &String| source.columns.iter().position(|column| column.name == *name);
                    let key = source.key.iter().filter_map(at).collect();
                    tables.push(Table { source, bound: Arc::new(bound), key });
                }
            }
        }
        if !problems.is_empty() {
            return Err(MappingMismatch::Problems(problems));
        }
        if let Some(table) = tables.iter().find(|table| table.bound.is_looked_up() && table.key.len() != 1) {
            let name = table.name();
            return Err(PostgresError::Setup(format!(
                "{name} has a key of several columns, so its rows cannot be looked up by one: name a unique index of \
                 one column with ALTER TABLE {} REPLICA IDENTITY USING INDEX …",
                table_identifier(name)
            ))
            .into());
        }
        if let Some(message) = find_nested_partition(connection, mapping).await? {
            return Err(PostgresError::Setup(message).into());
        }
        if let Some(message) = find_unmapped_child(connection, mapping).await? {
            return Err(PostgresError::Setup(message).into());
        }
        if let Some((table, grant)) = tables.iter().find_map(|table| Some((table, table.missing_grant()?))) {
            let message = format!("the user may not read all of {}; run as an administrator: {grant}", table.name());
            return Err(PostgresError::Setup(message).into());
        }
        // Tables that are looked up come first, so that the rows of the others need not wait.
        tables.sort_by_key(|table| !table.bound.is_looked_up());
        Ok(Self { mapping: mapping.clone(), tables })
    }

    pub(super) fn mapping(&self) -> &Arc<Mapping> {
        &self.mapping
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Table> {
        self.tables.iter()
    }

    /// The columns that identify the rows of each table.
    pub(super) fn keys(&self) -> BTreeMap<&TableName, &Vec<String>> {
        self.tables.iter().map(|table| (&table.source.name, &table.source.key)).collect()
    }

    /// What the stream has to know of the tables.
    pub(super) fn followed(&self) -> FollowedTables {
        let followed = |Table { source, .. }: &Table| {
            (source.number, FollowedTable { name: source.name.clone(), key: source.key.clone() })
        };
        let kinds = self.tables.iter().flat_map(|table| &table.source.kinds);
        FollowedTables { tables: self.tables.iter().map(followed).collect(), kinds: kinds.copied().collect() }
    }

    /// Whether the mapped names refer to the same tables in `other`, with the same keys and the same columns, as far as the
    /// mapping reads them.
    pub(super) fn is_equivalent_to(&self, other: &Self) -> bool {
        let of = |Table { source, bound, key }: &Table| {
            let column = |at: usize| (source.columns[at].clone(), source.types[at]);
            let read = (0..source.columns.len()).filter(|at| bound.uses(*at) || key.contains(at)).map(column);
            (source.number, source.name.clone(), source.key.clone(), read.collect::<Vec<_>>())
        };
        self.tables.iter().map(of).eq(other.tables.iter().map(of))
    }

    /// Identifies everything that the relationships depend on: if it changes, they have to be derived again.
    pub(super) fn digest(&self) -> Vec<u8> {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.mapping.canonical().as_bytes());
        for (table, key) in self.keys() {
            hasher.update(format!("{table} {key:?}\n").as_bytes());
        }
        // Earlier versions read columns of these kinds as text, with all spaces.
        for Table { source, bound, .. } in &self.tables {
            for (at, (column, is_domain)) in source.columns.iter().zip(&source.domains).enumerate() {
                let is_other = match column.kind {
                    ColumnKind::Padded | ColumnKind::Caseless | ColumnKind::List(_) => true,
                    _ => *is_domain && column.kind != ColumnKind::Text,
                };
                if is_other && bound.uses(at) {
                    hasher.update(format!("{} {:?}\n", source.name, column.name).as_bytes());
                }
            }
            // Earlier versions took `null` for a value in these conditions.
            if bound.compares_with_null() {
                hasher.update(format!("{} null\n", source.name).as_bytes());
            }
        }
        hasher.finalize().as_bytes().to_vec()
    }

    /// Restores the row stored as `row`, as far as its values were stored; `None` if its table is not mapped.
    pub(super) fn stored(&self, row: &wire::SourceRow) -> Option<RowUpdate> {
        let table = self.tables.iter().find(|table| table.source.name.to_string() == row.table)?;
        Some(stored(&table.bound, row))
    }
}

impl Table {
    pub(super) fn name(&self) -> &TableName {
        &self.source.name
    }

    /// The server's number of the table.
    pub(super) fn number(&self) -> u32 {
        self.source.number
    }

    /// The numbers of the columns that are read.
    fn read_columns(&self) -> impl Iterator<Item = usize> {
        (0..self.source.columns.len()).filter(|at| self.bound.uses(*at) || self.key.contains(at))
    }

    /// The names of the columns that are read.
    pub(super) fn columns(&self) -> impl Iterator<Item = &str> {
        self.read_columns().map(|at| self.source.columns[at].name.as_str())
    }

    /// The GRANT statement that the user still needs to read the table's rows.
    fn missing_grant(&self) -> Option<&str> {
        self.read_columns().map(|at| self.source.grants[at].as_str()).find(|grant| !grant.is_empty())
    }

    /// The tables where its rows look something up.
    pub(super) fn looked_up(&self) -> impl Iterator<Item = &TableName> {
        self.bound.lookups().iter().map(|lookup| &lookup.table)
    }

    /// Whether its rows have lookups, or are looked up.
    pub(super) fn is_linked(&self) -> bool {
        self.bound.is_looked_up() || !self.bound.lookups().is_empty()
    }

    /// The query for all rows, with the used columns only.
    pub(super) fn select(&self) -> String {
        self.select_from(self.name())
    }

    /// The same query while the table is called `name`.
    pub(super) fn select_from(&self, name: &TableName) -> String {
        self.source.select(name, |column| self.bound.uses(column), &[], "")
    }

    /// The same query, with the values that rows look up in other tables.
    pub(super) fn select_with_lookups(&self, tables: &Tables) -> String {
        let mut lookups = Vec::new();
        let mut joins = String::new();
        for (at, BoundLookup { by, table, column }) in self.bound.lookups().iter().enumerate() {
            let other = tables.tables.iter().find(|other| other.source.name == *table);
            let Table { source: other, bound, .. } =
                other.expect("all tables are there, also those that are only looked up");
            let by = &self.source.columns[*by].name;
            let key = &other.key[0];
            let is_comparable = self.source.compares(by, other, key);
            // As text, a value of char(n) has no spaces at its end.
            let is_padded = |known: &Column| known.name == *column && known.kind == ColumnKind::Padded;
            let cast = if bound.columns().iter().any(is_padded) { "::text" } else { "" };
            let table = table_identifier(table);
            let wanted = identifier(column) + cast;
            let by = identifier(by);
            let key = identifier(key);
            if is_comparable {
                lookups.push(format!("(SELECT k.{wanted} FROM {table} k WHERE k.{key} = t.{by})"));
            } else {
                // An index cannot help here, but a join is fast without one. As `format` writes them, texts have all spaces.
                joins.push_str(&format!(
                    " LEFT JOIN {table} k{at} ON format('%s', k{at}.{key}) = format('%s', t.{by}) AND t.{by} IS NOT NULL"
                ));
                lookups.push(format!("k{at}.{wanted}"));
            }
        }
        self.source.select(self.name(), |column| self.bound.uses(column), &lookups, &joins)
    }

    fn values(&self, row: Row) -> Result<(RowKey, Vec<ColumnValue>), PostgresError> {
        const OTHER: PostgresError = PostgresError::Protocol("a row has other columns than its table");
        let values: Vec<ColumnValue> =
            row.into_iter().map(|value| value.map_or(ColumnValue::Null, ColumnValue::Text)).collect();
        let key = self.key.iter().map(|at| values.get(*at).and_then(ColumnValue::text)).collect::<Option<Vec<&str>>>();
        Ok((RowKey::new(key.ok_or(OTHER)?), values))
    }

    /// A row of [`Self::select`] as a change.
    pub(super) fn change(&self, row: Row, version: RowVersion) -> Result<RowUpdate, PostgresError> {
        let (key, values) = self.values(row)?;
        let state = State::Present { table: self.bound.clone(), values };
        Ok(RowUpdate { table: self.source.name.clone(), key, change: Change { version, state } })
    }

    /// The relationships of a row of [`Self::select_with_lookups`].
    pub(super) fn derive_relationships(
        &self,
        row: Row,
    ) -> Result<(RowKey, Result<Vec<Tuple>, RowError>), PostgresError> {
        let (key, values) = self.values(row)?;
        let given = self.bound.relationships(&values);
        Ok((key, given))
    }
}
