//! Tracks the columns of each table in the Kafka connector's mapping file, and binds the table's rules to these
//! columns. The types of columns are inferred from the messages and stored in the cluster, since they may be needed
//! before the next message shows them again.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_wire::quorate::v1::{self as wire, row_change};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::column_types::ValueFormat;
use super::message::{Field, Row};
use crate::change::{RowVersion, State};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::mapping::{BoundTable, Mapping, TableMapping, TableName};
use crate::row::{Column, ColumnKind, ColumnValue};

/// The table name under which columns are stored: no mapped table can have this name.
pub(super) const COLUMNS: &str = ".columns";
/// The most columns of a table, as in PostgreSQL.
const MAX_COLUMNS: usize = 1_600;

/// All mapped tables, by topic.
pub(super) struct Tables {
    mapping: Arc<Mapping>,
    tables: BTreeMap<String, Table>,
}

struct Table {
    at: usize,
    name: TableName,
    columns: Vec<Column>,
    bound: Option<Arc<BoundTable>>,
    /// Whether `bound` changed since it was last returned.
    is_new: bool,
    /// The columns of its key; empty for a single value without a name.
    key: Option<Vec<String>>,
    /// The columns that the cluster has stored.
    kept: Option<Shape>,
}

/// The columns that the mapping reads, and the key.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Shape {
    pub(super) columns: Vec<Column>,
    pub(super) key: Vec<String>,
}

/// The columns in the keys of each table's messages.
pub(crate) async fn message_keys<C: ConnectorApi>(
    cluster: &C,
    source: &str,
) -> Result<BTreeMap<String, Vec<String>>, ConnectorError> {
    let stored = stored_columns(cluster, source).await?;
    Ok(stored.iter().filter_map(|row| Some((row.key.clone(), Shape::read(row)?.key))).collect())
}

impl Shape {
    /// Decodes a row of [`stored_columns`].
    pub(super) fn read(row: &wire::SourceRow) -> Option<Self> {
        serde_json::from_slice(&row.content).ok()
    }
}

/// Reads the columns of the tables that the cluster has stored.
pub(super) async fn stored_columns<C: ConnectorApi>(
    cluster: &C,
    source: &str,
) -> Result<Vec<wire::SourceRow>, ConnectorError> {
    let mut request =
        wire::ReadSourceRowsRequest { source: source.to_owned(), table: COLUMNS.to_owned(), ..Default::default() };
    let mut rows = Vec::new();
    loop {
        let page = cluster.rows(request.clone()).await?;
        rows.extend(page.rows);
        if page.cursor.is_empty() {
            return Ok(rows);
        }
        request.cursor = page.cursor;
    }
}

/// The topic of a table: Debezium's name for it, or the name of the table itself if there is no prefix.
pub(super) fn topic(prefix: &str, table: &TableName) -> String {
    let name = match (prefix, table.schema.as_str()) {
        ("", "public") => table.name.clone(),
        ("", _) => table.to_string(),
        _ => format!("{prefix}.{table}"),
    };
    // Names of topics cannot have other characters.
    name.chars().map(|c| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '_' }).collect()
}

impl Tables {
    pub(super) fn new(mapping: &Arc<Mapping>, prefix: &str) -> Self {
        let table = |(at, table): (usize, &TableMapping)| {
            let name = table.name.clone();
            (
                topic(prefix, &name),
                Table { at, name, columns: Vec::new(), bound: None, is_new: false, key: None, kept: None },
            )
        };
        Self { mapping: mapping.clone(), tables: mapping.tables().iter().enumerate().map(table).collect() }
    }

    /// The topics. Tables that are looked up come first, so that the rows of the others need not wait.
    pub(super) fn topics(&self) -> Vec<String> {
        self.topics_by(|_| ())
    }

    /// The same, and apart from that in the order of `rank`.
    pub(super) fn topics_by<R: Ord>(&self, rank: impl Fn(&TableName) -> R) -> Vec<String> {
        let mut topics: Vec<(&String, &Table)> = self.tables.iter().collect();
        topics.sort_by_key(|(_, table)| (!self.mapping.tables()[table.at].is_looked_up(), rank(&table.name)));
        topics.into_iter().map(|(topic, _)| topic.clone()).collect()
    }

    pub(super) fn name(&self, topic: &str) -> Option<&TableName> {
        self.tables.get(topic).map(|table| &table.name)
    }

    /// The topic of each table, by the table's name.
    pub(super) fn topic_names(&self) -> BTreeMap<String, String> {
        self.tables.iter().map(|(topic, table)| (table.name.to_string(), topic.clone())).collect()
    }

    /// The tables whose rows have lookups, or are looked up.
    pub(super) fn linked(&self) -> Vec<TableName> {
        let tables = self.mapping.tables().iter();
        tables.filter(|table| table.is_looked_up() || table.looks_up()).map(|table| table.name.clone()).collect()
    }

    /// The state of a row of `topic`. An error says why the table cannot be followed.
    pub(super) fn state(&mut self, topic: &str, row: &Row) -> Result<State, String> {
        let Self { mapping, tables } = self;
        let table = tables.get_mut(topic).ok_or("the topic is not mapped")?;
        if !table.fits(row) {
            let columns = table.columns_with(row)?;
            if columns != table.columns || table.bound.is_none() {
                let bound = mapping.bind(&mapping.tables()[table.at], &columns).map_err(|problems| {
                    let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
                    format!(
                        "the mapping does not fit the messages of topic {topic}: {:.200}. Correct the mapping or the table, and \
                         have Debezium read the table again",
                        problems.join("; ")
                    )
                })?;
                table.columns = columns;
                table.bound = Some(Arc::new(bound));
                table.is_new = true;
            }
        }
        let bound = table.bound.clone().ok_or("the table has no columns")?;
        let value = |(at, column): (usize, &Column)| {
            // Columns and fields are usually in the same order. Unused values are not read.
            let is_it = |at: &usize| row.fields.get(*at).is_some_and(|field| field.name == column.name);
            let found = Some(at).filter(is_it).or_else(|| (0..row.fields.len()).find(is_it));
            match found.filter(|_| bound.uses(at)) {
                Some(found) => row.fields[found].form.read(&row.cells[found]),
                None => ColumnValue::Null,
            }
        };
        let values = bound.columns().iter().enumerate().map(value).collect();
        Ok(State::Present { table: bound.clone(), values })
    }

    /// Remembers the key columns of `topic`. Returns an error if they changed.
    pub(super) fn identify(&mut self, topic: &str, key: Vec<String>) -> Result<(), String> {
        let Some(table) = self.tables.get_mut(topic) else { return Ok(()) };
        match &table.key {
            Some(known) if *known == key => return Ok(()),
            Some(known) => {
                return Err(format!(
                    "the rows of topic {topic} had the key ({}) and have ({}) now, so earlier rows cannot be found \
                     again: delete the topic, and have Debezium read the table again",
                    known.join(", "),
                    key.join(", ")
                ));
            }
            None => {}
        }
        if self.mapping.tables()[table.at].is_looked_up() && key.len() > 1 {
            return Err(format!("{} has a key of several columns, so its rows cannot be looked up by one", table.name));
        }
        table.key = Some(key);
        Ok(())
    }

    /// The columns that the cluster has not stored yet, as changes to store.
    pub(super) fn unstored_columns(&mut self, mut version: impl FnMut() -> RowVersion) -> Vec<wire::RowChange> {
        let mut news = Vec::new();
        for table in self.tables.values_mut() {
            let (Some(bound), Some(key)) = (&table.bound, &table.key) else { continue };
            let used = |(at, column): (usize, &Column)| bound.uses(at).then(|| column.clone());
            let mut columns: Vec<Column> = bound.columns().iter().enumerate().filter_map(used).collect();
            columns.sort_by(|a, b| a.name.cmp(&b.name));
            let shape = Shape { columns, key: key.clone() };
            if table.kept.as_ref() == Some(&shape) {
                continue;
            }
            let version = version();
            news.push(wire::RowChange {
                table: COLUMNS.to_owned(),
                key: table.name.to_string(),
                version: version.commit,
                part: version.part,
                change: Some(row_change::Change::Gives(wire::RowGives::default())),
                content: serde_json::to_vec(&shape).expect("texts are always JSON"),
            });
            table.kept = Some(shape);
        }
        news
    }

    /// Loads the columns that the cluster has stored.
    pub(super) fn learn(&mut self, rows: &[wire::SourceRow]) {
        let Self { mapping, tables } = self;
        for row in rows {
            let Some(table) = tables.values_mut().find(|table| table.name.to_string() == row.key) else { continue };
            let Some(shape) = Shape::read(row) else { continue };
            table.bound = mapping.bind(&mapping.tables()[table.at], &shape.columns).ok().map(Arc::new);
            table.columns = shape.columns.clone();
            table.key = Some(shape.key.clone());
            table.kept = Some(shape);
            table.is_new = true;
        }
    }

    /// The bound mappings that changed since the last call.
    pub(super) fn bound(&mut self) -> Vec<(String, Arc<BoundTable>)> {
        let news = |table: &mut Table| {
            let is_new = std::mem::take(&mut table.is_new);
            is_new.then_some((table.name.to_string(), table.bound.clone()?))
        };
        self.tables.values_mut().filter_map(news).collect()
    }

    /// Has all known columns stored again, so that the sweep of an open reconcile spares them.
    pub(super) fn store_again(&mut self) {
        self.tables.values_mut().for_each(|table| table.kept = None);
    }

    /// Forgets which columns are stored and the keys, so that all are stored again.
    #[cfg(test)]
    pub(super) fn forget(&mut self) {
        for table in self.tables.values_mut() {
            table.kept = None;
            table.key = None;
        }
    }
}

impl Table {
    /// Whether `row` has exactly the known columns.
    fn fits(&self, row: &Row) -> bool {
        let is_known = |(column, (field, cell)): (&Column, (&Field, &Json))| {
            column.name == field.name && kind(column.kind, field, cell) == column.kind
        };
        self.columns.len() == row.fields.len()
            && self.columns.iter().zip(row.fields.iter().zip(&row.cells)).all(is_known)
    }

    /// The columns of `row`, combined with the known ones.
    fn columns_with(&self, row: &Row) -> Result<Vec<Column>, String> {
        let mut columns: Vec<Column> = if row.is_loose { self.columns.clone() } else { Vec::new() };
        for (field, cell) in row.fields.iter().zip(&row.cells) {
            let known = self.columns.iter().find(|column| column.name == field.name);
            let known = known.map_or(ColumnKind::Unknown, |column| column.kind);
            let column = Column { name: field.name.clone(), kind: kind(known, field, cell) };
            match columns.iter_mut().find(|known| known.name == column.name) {
                Some(known) => *known = column,
                None => columns.push(column),
            }
        }
        if columns.len() > MAX_COLUMNS {
            return Err(format!("the rows of {} have more than {MAX_COLUMNS} columns", self.name));
        }
        Ok(columns)
    }
}

/// The type of a column: from the schema, or else inferred from its values so far.
fn kind(known: ColumnKind, field: &Field, cell: &Json) -> ColumnKind {
    let found = field.form.kind(cell);
    if field.form != ValueFormat::Unknown {
        return found;
    }
    match (known, found) {
        (known, found) if known == found => known,
        (ColumnKind::Unknown, kind) | (kind, ColumnKind::Unknown) => kind,
        (ColumnKind::Int | ColumnKind::Double, ColumnKind::Int | ColumnKind::Double) => ColumnKind::Double,
        _ => ColumnKind::Text,
    }
}
