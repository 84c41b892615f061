//! The PostgreSQL connector's initial load: reads all rows from the snapshot at the start of a replication slot, while
//! later changes are streamed in parallel. So the server can keep discarding its WAL, however large the tables are and
//! however much is written.
//!
//! A change may therefore *overtake* its row, that is, arrive before the row is read. The change is newer, and wins.
//! The change waits for the row if it omits an unchanged value, and for other tables if the row's mapping looks up
//! values in them.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::connection::Connection;
use super::error::PostgresError;
use super::pgoutput::Lsn;
use super::replication_slot::ExportedSnapshot;
use super::tables::{Table, Tables};
use crate::change::{Change, RowUpdate, RowVersion, State};
use crate::events::{ConnectorEvent, EventListener};
use crate::mapping::TableName;
use crate::row::RowKey;
use crate::row_relationships::PREFERRED_CALL_ROWS;

/// How many parts of the rows are read ahead.
const READ_AHEAD: usize = 2;
/// The most rows whose changes are remembered. With more, the stream waits until a table is read.
const MAX_OVERTAKEN_ROWS: usize = 500_000;

/// Some rows as they were at the start of the slot.
pub(super) struct SnapshotRows {
    pub(super) table: TableName,
    pub(super) rows: Vec<RowUpdate>,
    /// Whether the table has no more.
    pub(super) is_last: bool,
}

/// The rows that are still being read.
pub(super) struct InitialLoad {
    reader: Connection,
    start: Lsn,
    rows: mpsc::Sender<SnapshotRows>,
}

impl InitialLoad {
    /// Begins to read a snapshot, whose rows arrive at the receiver. It ends after the last one.
    pub(super) async fn begin(
        ExportedSnapshot { start, mut reader }: ExportedSnapshot,
        tables: &Tables,
    ) -> Result<(Self, mpsc::Receiver<SnapshotRows>), PostgresError> {
        lock(&mut reader, tables).await?;
        let (rows, receiver) = mpsc::channel(READ_AHEAD);
        Ok((Self { reader, start, rows }, receiver))
    }

    pub(super) async fn read(mut self, tables: &Tables, listener: EventListener<'_>) -> Result<(), PostgresError> {
        for table in tables.iter() {
            self.reader.ask(&table.select()).await?;
            let mut read = 0;
            loop {
                let rows = self.next(table).await.map_err(|error| match error {
                    // Data exceptions, such as bytes that are no text.
                    PostgresError::Refused { ref code, .. } if code.starts_with("22") => PostgresError::Setup(format!(
                        "a row of {} cannot be read: {error}; correct that row",
                        table.name()
                    )),
                    error => error,
                })?;
                read += rows.len() as u64;
                let is_last = rows.len() < PREFERRED_CALL_ROWS;
                if !rows.is_empty() {
                    listener(ConnectorEvent::Read { table: table.name().to_string(), rows: read });
                }
                if self.rows.send(SnapshotRows { table: table.name().clone(), rows, is_last }).await.is_err() {
                    // The receiver is gone, so nobody would store further rows.
                    return Ok(());
                }
                if is_last {
                    break;
                }
            }
        }
        self.reader.close().await;
        Ok(())
    }

    /// The next rows of the query; fewer than usual at its end.
    async fn next(&mut self, table: &Table) -> Result<Vec<RowUpdate>, PostgresError> {
        // Newer than all changes in the snapshot, and older than all that follow; with room for further versions, when
        // a lookup changes what a row gives.
        let version = RowVersion { commit: self.start, part: u64::MAX / 2 };
        let mut rows = Vec::new();
        while rows.len() < PREFERRED_CALL_ROWS {
            match self.reader.row().await? {
                Some(row) => rows.push(table.change(row, version)?),
                None => break,
            }
        }
        Ok(rows)
    }
}

/// Locks all tables until the end of the transaction, so that none gets other files: a snapshot from before that sees no
/// rows there. Returns an error if that has happened since the snapshot.
async fn lock(reader: &mut Connection, tables: &Tables) -> Result<(), PostgresError> {
    for table in tables.iter() {
        // This locks partitions, too, and needs no other right than reading the rows does.
        reader.query(&format!("{} LIMIT 0", table.select())).await?;
    }
    let numbers: Vec<String> = tables.iter().map(|table| format!("({}::oid)", table.number())).collect();
    // The catalog's rows are those of the snapshot; the function says what is true now.
    let sql = format!(
        "WITH mapped (number) AS (VALUES {}) SELECT relname FROM pg_class WHERE relkind = 'r' AND oid IN \
         (SELECT number FROM mapped UNION ALL SELECT relid::oid FROM mapped, pg_partition_tree(number)) \
         AND relfilenode IS DISTINCT FROM pg_relation_filenode(oid) LIMIT 1",
        numbers.join(", ")
    );
    match reader.query(&sql).await?.first().and_then(|row| row.first()?.as_deref()) {
        Some(name) => Err(PostgresError::Altered(format!("{name} was rewritten when its rows were about to be read"))),
        None => Ok(()),
    }
}

/// The rows that changed before they were read.
#[derive(Debug, Default)]
pub(super) struct OvertakenRows {
    /// The tables that are not read to their end.
    tables: BTreeSet<TableName>,
    /// Where the rows of a table look something up.
    looked_up: BTreeMap<TableName, Vec<TableName>>,
    /// With the last change, if it waits.
    rows: HashMap<(TableName, RowKey), Option<Change>>,
    /// Cancelled once all rows are stored.
    are_all_stored: CancellationToken,
}

fn lacks_a_value(change: &Change) -> bool {
    matches!(&change.state, State::Present { table, values } if table.lacks_a_value(values))
}

/// Fills in the values that `change` lacks and `before` has.
fn fill(change: &mut Change, before: &Change) {
    if let State::Present { table, values } = &mut change.state
        && let State::Present { table: table_before, values: values_before } = &before.state
    {
        table.fill(values, |name| {
            let at = table_before.columns().iter().position(|column| column.name == name)?;
            values_before.get(at)
        });
    }
}

impl OvertakenRows {
    /// Begins without overtaken rows, while the rows of `tables` are read. `are_all_stored` is cancelled at the end.
    pub(super) fn new(tables: &Tables, are_all_stored: CancellationToken) -> Self {
        let looked_up = |table: &Table| (table.name().clone(), table.looked_up().cloned().collect());
        let looked_up = tables.iter().map(looked_up).collect();
        let tables = tables.iter().map(Table::name).cloned().collect();
        Self { tables, looked_up, rows: HashMap::new(), are_all_stored }
    }

    /// Whether the rows of all tables are stored.
    pub(super) fn are_stored(&self) -> bool {
        self.are_all_stored.is_cancelled()
    }

    /// Whether rows of some tables are still to be stored.
    pub(super) fn is_reading(&self) -> bool {
        !self.tables.is_empty()
    }

    /// Whether more changes can be remembered.
    pub(super) fn has_room(&self) -> bool {
        self.rows.len() < MAX_OVERTAKEN_ROWS
    }

    /// Remembers the rows that `changes` are of. Returns those that need not wait.
    pub(super) fn remember(&mut self, changes: Vec<RowUpdate>) -> Vec<RowUpdate> {
        if self.tables.is_empty() {
            return changes;
        }
        let mut ready = Vec::new();
        for RowUpdate { table, key, mut change } in changes {
            if !self.tables.contains(&table) {
                ready.push(RowUpdate { table, key, change });
                continue;
            }
            let looked_up = self.looked_up.get(&table).into_iter().flatten();
            let is_early = looked_up.into_iter().any(|other| self.tables.contains(other));
            let row_id = self.rows.entry((table.clone(), key.clone()));
            // What was stored since has the values of that time, unlike what was stored before.
            let is_stored = matches!(&row_id, Entry::Occupied(row_id) if row_id.get().is_none());
            if let Entry::Occupied(row_id) = &row_id
                && let Some(before) = row_id.get()
            {
                fill(&mut change, before);
            }
            if is_early || lacks_a_value(&change) && !is_stored {
                row_id.insert_entry(Some(change));
            } else {
                row_id.insert_entry(None);
                ready.push(RowUpdate { table, key, change });
            }
        }
        ready
    }

    /// What to store of rows that were read: the newer changes that waited for them, and those without a newer change.
    pub(super) fn replace(&mut self, rows: Vec<RowUpdate>) -> Vec<RowUpdate> {
        let newest = |RowUpdate { table, key, change: row }| {
            let row_id = (table, key);
            let row = match self.rows.get_mut(&row_id) {
                None => row,
                Some(waiting) => {
                    let mut change = waiting.take()?;
                    fill(&mut change, &row);
                    change
                }
            };
            Some(RowUpdate { table: row_id.0, key: row_id.1, change: row })
        };
        rows.into_iter().filter_map(newest).collect()
    }

    /// Forgets a table that was read to its end. Returns the changes that still wait: their rows were read before them.
    pub(super) fn take_waiting(&mut self, table: &TableName) -> Vec<RowUpdate> {
        self.tables.remove(table);
        let rows = self.rows.extract_if(|(of, _), _| of == table);
        rows.filter_map(|((table, key), waiting)| Some(RowUpdate { table, key, change: waiting? })).collect()
    }

    /// Rows were stored; perhaps all are.
    pub(super) fn end(&self) {
        if self.tables.is_empty() {
            self.are_all_stored.cancel();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::mapping::{BoundTable, Mapping};
    use crate::row::{Column, ColumnKind, ColumnValue};

    fn table() -> Arc<BoundTable> {
        let text = "source = \"a\"\n[tables.b]\nrelationships = [\"doc:{id}#own@usr:{who}\"]";
        let mapping = Mapping::parse(text).expect("valid");
        let columns = ["id", "who"].map(|name| Column { name: name.to_owned(), kind: ColumnKind::Text });
        Arc::new(mapping.bind(&mapping.tables()[0], &columns).expect("it fits"))
    }

    #[test]
    fn a_streamed_change_wins_over_a_snapshot_row_that_is_read_later() {
        let table = table();
        let change = |key: &str, commit: u64, who: Option<ColumnValue>| {
            let values = who.map(|who| vec![ColumnValue::Text(key.to_owned()), who]);
            let state = values.map_or(State::Gone, |values| State::Present { table: table.clone(), values });
            let change = Change { version: RowVersion { commit, part: 0 }, state };
            RowUpdate { table: table.name().clone(), key: RowKey::new([key]), change }
        };
        let who = |name: &str| Some(ColumnValue::Text(name.to_owned()));
        let shown = |changes: Vec<RowUpdate>| {
            let show = |RowUpdate { key, change, .. }| {
                let who = match &change.state {
                    State::Gone => "gone".to_owned(),
                    State::Present { values, .. } => values[1].text().unwrap_or("lacks").to_owned(),
                };
                format!("{key} {who} {}", change.version.commit)
            };
            changes.into_iter().map(show).collect::<Vec<_>>().join(", ")
        };
        let left_out = Some(ColumnValue::Unchanged);
        let mut rows = OvertakenRows { tables: BTreeSet::from([table.name().clone()]), ..OvertakenRows::default() };
        let first = vec![change("1", 10, None), change("2", 10, who("eve")), change("3", 10, left_out.clone())];
        assert_eq!(shown(rows.remember(first)), "1 gone 10, 2 eve 10");
        let again = vec![change("2", 11, left_out.clone()), change("4", 11, left_out.clone())];
        assert_eq!(shown(rows.remember(again)), "2 lacks 11", "its value was stored just before");
        let read = ["1", "2", "3", "5"].map(|key| change(key, 9, who("old")));
        assert_eq!(shown(rows.replace(read.into())), "3 old 10, 5 old 9");
        assert_eq!(shown(rows.take_waiting(table.name())), "4 lacks 11", "its row was read first, and is stored");
        assert_eq!(shown(rows.remember(vec![change("6", 12, left_out)])), "6 lacks 12");
        assert!(rows.rows.is_empty());

        // While the rows are read that its own look up, nothing of a table is stored, deletions included.
        let other = TableName::parse("other").expect("a name");
        rows.tables = BTreeSet::from([table.name().clone(), other.clone()]);
        rows.looked_up = BTreeMap::from([(table.name().clone(), vec![other.clone()])]);
        assert_eq!(shown(rows.remember(vec![change("1", 10, None), change("2", 10, who("eve"))])), "");
        assert!(rows.take_waiting(&other).is_empty());
        assert_eq!(shown(rows.replace(["1", "3"].map(|key| change(key, 9, who("old"))).into())), "1 gone 10, 3 old 9");
        assert_eq!(shown(rows.take_waiting(table.name())), "2 eve 10");
    }
}
