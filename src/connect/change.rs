//! Buffers the row changes that a connector has read. Keeps only the newest state of each row, until the changes are
//! sent to the cluster together.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use crate::mapping::{BoundTable, TableName};
use crate::row::{ColumnValue, RowKey};

/// Orders the states of a row: a later state has a greater version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct RowVersion {
    /// The position of the transaction's commit; for Kafka, the generation.
    pub commit: u64,
    /// The position of the change within it.
    pub part: u64,
}

/// The state of a row after its last change.
#[derive(Debug, Clone)]
pub struct Change {
    pub version: RowVersion,
    /// The row's state after the change.
    pub state: State,
}

/// The state of a row after a change.
#[derive(Debug, Clone)]
pub enum State {
    /// The row has these values, in the order of the table's columns.
    Present {
        /// The table's mapping, which derives relationships from the values.
        table: Arc<BoundTable>,
        values: Vec<ColumnValue>,
    },
    Gone,
}

impl Change {
    /// The upper bound of its size in bytes.
    fn bytes(&self) -> usize {
        match &self.state {
            State::Present { table, values } => table.max_bytes(values),
            State::Gone => 0,
        }
    }

    /// The memory that its values take.
    fn memory(&self) -> usize {
        match &self.state {
            State::Present { values, .. } => {
                values.iter().map(|value| size_of::<ColumnValue>() + value.text().map_or(0, str::len)).sum()
            }
            State::Gone => 0,
        }
    }
}

/// A row, and its new state.
#[derive(Debug, Clone)]
pub struct RowUpdate {
    pub table: TableName,
    pub key: RowKey,
    pub change: Change,
}

/// The last change of each row.
#[derive(Debug, Default)]
pub struct PendingChanges {
    rows: HashMap<(TableName, RowKey), Change>,
    bytes: usize,
    memory: usize,
}

impl PendingChanges {
    /// Adds a change. Ignores a change that is older than the known state of its row.
    pub fn add(&mut self, table: &TableName, key: RowKey, change: Change) {
        self.put((table.clone(), key), change);
    }

    fn put(&mut self, row_id: (TableName, RowKey), mut change: Change) {
        match self.rows.entry(row_id) {
            Entry::Vacant(row_id) => {
                self.bytes += change.bytes();
                self.memory += change.memory();
                row_id.insert(change);
            }
            Entry::Occupied(mut row_id) => {
                let before = row_id.get_mut();
                // Some sources send older changes again.
                if change.version < before.version {
                    return;
                }
                if let State::Present { table, values } = &mut change.state
                    && let State::Present { table: table_before, values: values_before } = &before.state
                {
                    table.fill(values, |name| {
                        let at = table_before.columns().iter().position(|column| column.name == name)?;
                        values_before.get(at)
                    });
                }
                self.bytes = self.bytes - before.bytes() + change.bytes();
                self.memory = self.memory - before.memory() + change.memory();
                *before = change;
            }
        }
    }

    pub fn append(&mut self, later: Self) {
        if self.rows.is_empty() {
            *self = later;
            return;
        }
        for (row_id, change) in later.rows {
            self.put(row_id, change);
        }
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// The most bytes that they take: relationships as the cluster counts them, and stored content.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The memory that their values take.
    pub fn memory(&self) -> usize {
        self.memory
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The changes in the order in which they happened.
    pub fn into_ordered(self) -> Vec<RowUpdate> {
        let mut ordered: Vec<_> =
            self.rows.into_iter().map(|((table, key), change)| RowUpdate { table, key, change }).collect();
        ordered.sort_by(|a, b| (a.change.version, &a.key).cmp(&(b.change.version, &b.key)));
        ordered
    }
}
