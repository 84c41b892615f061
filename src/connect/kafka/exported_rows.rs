//! Derives relationships from an export of the database behind Kafka topics, so that `verify` can compare the export
//! with the cluster. The exported rows get the key columns and column types that the connector has learned from the
//! messages, so that equal rows result in equal relationships.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::model::Tuple;
use serde_json::value::RawValue;

use super::tables::{Shape, stored_columns};
use crate::change::{Change, RowUpdate, RowVersion, State};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::mapping::{Mapping, RowError, TableMapping, TableName};
use crate::row::{Column, ColumnKind, ColumnValue, RowKey};
use crate::row_lookups::RowLookups;

/// All rows of a table.
pub struct ExportedTable {
    pub name: TableName,
    /// In milliseconds since 1970.
    pub exported_at: i64,
    pub columns: Vec<String>,
    /// Values that are missing at the end of a row are NULL.
    pub rows: Vec<Vec<ColumnValue>>,
}

impl ExportedTable {
    /// Adds a row that names its columns. Numbers keep all their digits.
    pub fn add_object(&mut self, row: &BTreeMap<String, Box<RawValue>>) {
        for name in row.keys() {
            if !self.columns.contains(name) {
                self.columns.push(name.clone());
            }
        }
        let value = |name: &String| {
            let json = row.get(name).map_or("null", |value| value.get());
            let text: Option<String> = serde_json::from_str(json).unwrap_or_else(|_| Some(json.to_owned()));
            text.map_or(ColumnValue::Null, ColumnValue::Text)
        };
        self.rows.push(self.columns.iter().map(value).collect());
    }

    /// The rows, as changes. `shape` is `None` if no message of the table has arrived.
    fn changes(
        &self,
        mapping: &Mapping,
        mapped: &TableMapping,
        shape: Option<Shape>,
    ) -> Result<Vec<RowUpdate>, String> {
        if self.rows.is_empty() {
            return Ok(Vec::new());
        }
        let Shape { columns: known, key } = shape.unwrap_or_default();
        let column = |name: &String| {
            let kind = known.iter().find(|known| known.name == *name).map_or(ColumnKind::Unknown, |known| known.kind);
            Column { name: name.clone(), kind }
        };
        let columns: Vec<Column> = self.columns.iter().map(column).collect();
        let table = Arc::new(
            mapping
                .bind(mapped, &columns)
                .map_err(|problems| problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))?,
        );
        let position = |name: &String| {
            self.columns.iter().position(|it| it == name).ok_or_else(|| format!("the key's column {name:?} is missing"))
        };
        // The key of a message may be one value without a name.
        let key: Vec<usize> =
            if key.is_empty() { vec![0] } else { key.iter().map(position).collect::<Result<_, _>>()? };
        let change = |row: &Vec<ColumnValue>| {
            let parts: Option<Vec<&str>> = key.iter().map(|at| row.get(*at)?.text()).collect();
            let key = RowKey::new(parts.ok_or("a row has no value in its key")?);
            let mut values = row.clone();
            values.resize(columns.len(), ColumnValue::Null);
            let state = State::Present { table: table.clone(), values };
            Ok(RowUpdate { table: self.name.clone(), key, change: Change { version: RowVersion::default(), state } })
        };
        self.rows.iter().map(change).collect()
    }
}

type DerivedRows = Vec<(RowKey, Result<Vec<Tuple>, RowError>)>;

/// The relationships of the rows of each mapped table.
pub(super) async fn derive_rows<C: ConnectorApi>(
    exported: &[ExportedTable],
    mapping: &Mapping,
    cluster: &C,
) -> Result<Vec<(String, DerivedRows)>, ConnectorError> {
    let shapes = stored_columns(cluster, mapping.source()).await?;
    let mut lookups = RowLookups::default();
    let mut tables = Vec::new();
    for mapped in mapping.tables() {
        let name = mapped.name.to_string();
        let table = exported
            .iter()
            .find(|table| table.name == mapped.name)
            .ok_or_else(|| ConnectorError::Setup(format!("the rows of {name} are missing: add --rows {name}=FILE")))?;
        let shape = shapes.iter().find(|row| row.key == name).and_then(Shape::read);
        let changes = table.changes(mapping, mapped, shape);
        let changes =
            changes.map_err(|why| ConnectorError::Setup(format!("the export of {name} does not fit: {why}")))?;
        if mapped.is_looked_up() {
            lookups.apply(changes.clone());
        }
        tables.push((name, changes));
    }
    let derive = |RowUpdate { key, change, .. }| {
        let State::Present { table, values } = change.state else { return None };
        Some((key, table.relationships(&lookups.resolve(&table, &values, &ColumnValue::Null).0)))
    };
    Ok(tables.into_iter().map(|(name, changes)| (name, changes.into_iter().filter_map(derive).collect())).collect())
}
