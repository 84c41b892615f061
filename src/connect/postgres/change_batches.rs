//! Converts the messages of PostgreSQL's logical replication to row changes for the connector: transactions are
//! collected into batches, and each batch ends where a transaction ended. A transaction that is too large for one batch
//! comes in parts.
//!
//! No IO here: bytes in, batches out.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use quorate_core::mutant::Mutant;

use super::column_types::{LAST_BUILT_IN, bind, kind_named, kind_of};
use super::error::PostgresError;
use super::pgoutput::{Lsn, Message, OldRow, Relation, decode};
use crate::change::{Change, PendingChanges, RowVersion, State};
use crate::mapping::{BoundTable, Mapping, TableName};
use crate::row::{Column, ColumnKind, ColumnValue, RowKey};
use crate::row_relationships::{MAX_CALL_BYTES, PREFERRED_CALL_ROWS, max_call_rows};

/// The most memory that the rows of a batch take. A transaction with more, or with more rows than a call, comes in parts.
const MAX_BATCH_BYTES: usize = 32 << 20;
/// The most batches that wait. Nothing should be read until there are fewer.
const MAX_QUEUED_BATCHES: usize = 2;
/// The most rows of a transaction whose new keys are remembered.
const MAX_MOVED_KEYS: usize = 100_000;
/// The replication origin of our own transactions, which must not be read back.
pub(super) const ORIGIN: &str = "quorate";

/// The mapped tables, as the stream knows them: by the server's number, which a table keeps whatever its name is.
#[derive(Debug, Clone, Default)]
pub(super) struct FollowedTables {
    pub(super) tables: HashMap<u32, FollowedTable>,
    /// The kinds of their columns' types, by the server's numbers.
    pub(super) kinds: HashMap<u32, ColumnKind>,
}

#[derive(Debug, Clone)]
pub(super) struct FollowedTable {
    pub(super) name: TableName,
    /// The columns that identify its rows, in the order of the table.
    pub(super) key: Vec<String>,
}

impl FollowedTables {
    /// The table that `relation` describes; `None` if it is not mapped.
    fn find(&self, relation: &Relation) -> Option<&FollowedTable> {
        if Mutant::TablesByName.is_on() {
            return self.tables.values().find(|it| it.name.schema == relation.schema && it.name.name == relation.name);
        }
        self.tables.get(&relation.id)
    }
}

/// The changes up to a position.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) changes: PendingChanges,
    /// Tables that were truncated after these changes, and the version of that.
    pub(super) emptied: Option<(Vec<TableName>, RowVersion)>,
    /// The end of the last transaction; `None` in the middle of one.
    pub(super) end: Option<Lsn>,
    /// The time of that commit, in microseconds since 2000.
    pub(super) time: i64,
}

/// Reads the messages of one replication.
pub(super) struct BatchBuilder {
    mapping: Arc<Mapping>,
    followed: FollowedTables,
    /// The tables as they were described last, by the server's number; `None` for tables that are not mapped.
    tables: HashMap<u32, Option<Table>>,
    /// Whether a mapped table was described again, or another one has its name: something happened to it.
    is_redefined: bool,
    open: Option<Transaction>,
    ready: VecDeque<Batch>,
}

struct Table {
    name: TableName,
    bound: Arc<BoundTable>,
    /// The positions of the key columns.
    key: Vec<usize>,
}

#[derive(Default)]
struct Transaction {
    version: RowVersion,
    time: i64,
    is_ours: bool,
    changes: PendingChanges,
    /// Where whole rows are sent: the keys that rows got in place of others.
    moved: HashSet<(TableName, RowKey)>,
}

impl BatchBuilder {
    pub(super) fn new(mapping: Arc<Mapping>, followed: FollowedTables) -> Self {
        let tables = HashMap::new();
        let ready = VecDeque::new();
        Self { mapping, followed, tables, is_redefined: false, open: None, ready }
    }

    /// Whether something happened to a mapped table since the last call.
    pub(super) fn take_redefined(&mut self) -> bool {
        std::mem::take(&mut self.is_redefined)
    }

    /// Whether there is room to read more.
    pub(super) fn has_room(&self) -> bool {
        self.ready.len() < MAX_QUEUED_BATCHES
    }

    /// Whether everything read was taken as batches.
    pub(super) fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.open.is_none()
    }

    /// Whether there is a complete batch.
    pub(super) fn has_batch(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Whether the next batch truncates tables.
    pub(super) fn empties_next(&self) -> bool {
        self.ready.front().is_some_and(|batch| batch.emptied.is_some())
    }

    pub(super) fn take(&mut self) -> Option<Batch> {
        self.ready.pop_front()
    }

    /// Processes one message of the plugin.
    pub(super) fn read(&mut self, bytes: &[u8]) -> Result<(), PostgresError> {
        const OUTSIDE: PostgresError = PostgresError::Protocol("a change is in no transaction");
        match decode(bytes)? {
            Message::Begin { commit, time } => {
                // The commit's end is still unknown, but this is enough: a snapshot without the transaction starts at
                // `commit` or before, and one with it starts later.
                let version = RowVersion { commit: commit + 1, part: 0 };
                self.open = Some(Transaction { version, time, ..Transaction::default() });
            }
            Message::Commit { end } => {
                let transaction = self.open.take().ok_or(OUTSIDE)?;
                self.finish(transaction, end);
            }
            Message::Origin(name) => self.open.as_mut().ok_or(OUTSIDE)?.is_ours = name == ORIGIN,
            Message::Relation(relation) => {
                let table = self.table(&relation)?;
                let before = self.tables.insert(relation.id, table);
                let has_name = |table: &FollowedTable| {
                    (&table.name.schema, &table.name.name) == (&relation.schema, &relation.name)
                };
                self.is_redefined |= match before {
                    Some(before) => before.is_some(),
                    None => {
                        !self.followed.tables.contains_key(&relation.id) && self.followed.tables.values().any(has_name)
                    }
                };
            }
            Message::Type { id, name } => _ = self.followed.kinds.entry(id).or_insert_with(|| kind_named(&name)),
            Message::Insert { relation, new } => self.change(relation, None, Some(new))?,
            Message::Update { relation, old, new } => self.change(relation, old, Some(new))?,
            Message::Delete { relation, old } => self.change(relation, Some(old), None)?,
            Message::Truncate { relations } => self.empty(&relations)?,
            Message::Other => {}
        }
        Ok(())
    }

    fn finish(&mut self, Transaction { time, changes, .. }: Transaction, end: Lsn) {
        let last = self.ready.back_mut().filter(|last| last.end.is_some() && last.emptied.is_none());
        // Small transactions share a call, but must not become a job together.
        let fits = |last: &&mut Batch| {
            last.changes.len() + changes.len() <= PREFERRED_CALL_ROWS.min(max_call_rows())
                && last.changes.bytes() + changes.bytes() <= MAX_CALL_BYTES
        };
        if let Some(last) = last.filter(fits) {
            last.changes.append(changes);
            last.end = Some(end);
            last.time = time;
        } else {
            self.ready.push_back(Batch { changes, emptied: None, end: Some(end), time });
        }
    }

    /// The table as mapped from now on; `None` if it is not mapped.
    fn table(&self, relation: &Relation) -> Result<Option<Table>, PostgresError> {
        let Relation { identity, columns, .. } = relation;
        let Some(FollowedTable { name, key: wanted }) = self.followed.find(relation) else { return Ok(None) };
        let mapped = self.mapping.tables().iter().find(|table| table.name == *name);
        let mapped = mapped.ok_or(PostgresError::Protocol("a table is followed that is not mapped"))?;
        let kind = |type_id: u32| self.followed.kinds.get(&type_id).copied().unwrap_or_else(|| kind_of(type_id));
        let typed = columns.iter().map(|column| Column { name: column.name.clone(), kind: kind(column.type_id) });
        let domains: Vec<bool> = columns.iter().map(|column| column.type_id > LAST_BUILT_IN).collect();
        let bound = bind(&self.mapping, mapped, &typed.collect::<Vec<_>>(), &domains).map_err(|problems| {
            let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
            PostgresError::Altered(format!("{name} was altered, and the mapping did not fit: {}", problems.join("; ")))
        })?;
        let sent: Vec<&String> = columns.iter().filter(|column| column.is_key).map(|column| &column.name).collect();
        let key: Option<Vec<usize>> =
            wanted.iter().map(|part| columns.iter().position(|column| column.name == *part)).collect();
        let is_complete = wanted.iter().all(|part| sent.contains(&part));
        match key {
            // The identity may have more columns than the key. If it has none, since an index was dropped, the server takes no
            // updates and deletions, and insertions have all columns.
            Some(key) if !key.is_empty() && (*identity == b'f' || sent.is_empty() || is_complete) => {
                Ok(Some(Table { name: name.clone(), bound: Arc::new(bound), key }))
            }
            _ => Err(PostgresError::Altered(format!("the key of {name} was altered"))),
        }
    }

    fn change(
        &mut self,
        relation: u32,
        old: Option<OldRow>,
        new: Option<Vec<ColumnValue>>,
    ) -> Result<(), PostgresError> {
        const UNKNOWN: PostgresError = PostgresError::Protocol("a change is of an unknown table, or in no transaction");
        let (Some(table), Some(open)) = (self.tables.get(&relation), &mut self.open) else { return Err(UNKNOWN) };
        let Some(table) = table else { return Ok(()) };
        if open.is_ours {
            return Ok(());
        }
        let is_whole = matches!(old, Some(OldRow::Row(_)));
        let old = old.map(|(OldRow::Key(values) | OldRow::Row(values))| values);
        let old_key = old.as_ref().map(|old| table.key(old)).transpose()?;
        let Some(mut values) = new else {
            let key = old_key.ok_or(UNKNOWN)?;
            open.leave(&table.name, key)?;
            self.part();
            return Ok(());
        };
        table.complete(&mut values, old.as_deref())?;
        let key = table.key(&values)?;
        if let Some(old_key) = old_key.filter(|old_key| *old_key != key) {
            open.leave(&table.name, old_key)?;
            if is_whole {
                open.moved.insert((table.name.clone(), key.clone()));
            }
        }
        open.add(&table.name, key, State::Present { table: table.bound.clone(), values });
        self.part();
        Ok(())
    }

    fn empty(&mut self, relations: &[u32]) -> Result<(), PostgresError> {
        let mapped = relations.iter().filter_map(|relation| self.tables.get(relation)?.as_ref());
        let names: Vec<TableName> = mapped.map(|table| table.name.clone()).collect();
        let Some(open) = self.open.as_mut().filter(|open| !names.is_empty() && !open.is_ours) else { return Ok(()) };
        open.version.part += 1;
        let changes = std::mem::take(&mut open.changes);
        let version = open.version;
        let time = open.time;
        self.ready.push_back(Batch { changes, emptied: Some((names, version)), end: None, time });
        Ok(())
    }

    /// Makes a batch of the changes so far if the transaction is too large for one.
    fn part(&mut self) {
        let is_full =
            |open: &&mut Transaction| open.changes.len() > max_call_rows() || open.changes.memory() > MAX_BATCH_BYTES;
        if let Some(open) = self.open.as_mut().filter(is_full) {
            let changes = std::mem::take(&mut open.changes);
            let time = open.time;
            self.ready.push_back(Batch { changes, emptied: None, end: None, time });
        }
    }
}

impl Transaction {
    /// A row gives up its key. If the key is deferrable, another row may have taken it earlier and still have it: an
    /// identity of all columns does not say which row gave it up.
    fn leave(&mut self, table: &TableName, key: RowKey) -> Result<(), PostgresError> {
        let is_unclear = || self.moved.len() > MAX_MOVED_KEYS || self.moved.contains(&(table.clone(), key.clone()));
        if !self.moved.is_empty() && is_unclear() {
            return Err(PostgresError::Altered(format!("rows of {table} changed their keys, perhaps with each other")));
        }
        self.add(table, key, State::Gone);
        Ok(())
    }

    fn add(&mut self, table: &TableName, key: RowKey, state: State) {
        self.version.part += 1;
        self.changes.add(table, key, Change { version: self.version, state });
    }
}

impl Table {
    fn key(&self, values: &[ColumnValue]) -> Result<RowKey, PostgresError> {
        let parts =
            self.key.iter().map(|at| values.get(*at).and_then(ColumnValue::text)).collect::<Option<Vec<&str>>>();
        // Partitions have an identity of their own. An identity that lacks the key is explained before all rows are
        // read again.
        let lost = || PostgresError::Altered(format!("a row of {} was changed without saying its key", self.name));
        Ok(RowKey::new(parts.ok_or_else(lost)?))
    }

    /// Fills in omitted values from the old row, and drops unused values.
    fn complete(&self, values: &mut [ColumnValue], old: Option<&[ColumnValue]>) -> Result<(), PostgresError> {
        if values.len() != self.bound.columns().len() {
            return Err(PostgresError::Protocol("a row has other columns than its table"));
        }
        for (at, value) in values.iter_mut().enumerate() {
            let is_key = self.key.contains(&at);
            if !is_key && !self.bound.uses(at) {
                *value = ColumnValue::Null;
            } else if *value == ColumnValue::Unchanged
                && let Some(known @ ColumnValue::Text(_)) = old.and_then(|old| old.get(at))
            {
                *value = known.clone();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
