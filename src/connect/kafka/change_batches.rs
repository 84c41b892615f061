//! Converts Kafka messages to row changes for the connector, and collects the changes into batches, each with the
//! offsets after it. Does no IO. A *generation* is the leading part of a row's version, and increases with each
//! Debezium snapshot (see `version_order`).

use std::collections::BTreeSet;

use std::sync::Arc;

use quorate_wire::quorate::v1::{self as wire, row_change};

use super::message::{DecodedMessage, Decoder, Envelope, Origin, RowEvent, SnapshotMarker};
use super::position::TopicsPosition;
use super::tables::Tables;
use crate::change::{Change, PendingChanges, RowVersion, State};
use crate::mapping::{BoundTable, TableName};
use crate::row::RowKey;
use crate::row_relationships::{MAX_CALL_BYTES, PREFERRED_CALL_ROWS, max_call_rows};

#[derive(Debug, Clone)]
pub(super) struct Message {
    pub(super) topic: String,
    pub(super) partition: usize,
    pub(super) offset: i64,
    /// The epoch of the leader that appended it.
    pub(super) epoch: i32,
    /// When it was sent, in milliseconds since 1970.
    pub(super) time: i64,
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
}

impl Message {
    pub(super) fn envelope(&self) -> Option<Envelope> {
        Envelope::read(self.value.as_ref()?)
    }

    /// Adds the place of this message to a problem.
    fn locate(&self, problem: &str) -> String {
        format!("topic {}, partition {}, offset {}: {problem}", self.topic, self.partition, self.offset)
    }
}

/// The decoded value of a message, `None` for a tombstone, or why the value is unreadable.
pub(super) type Decoded = Result<Option<DecodedMessage>, String>;

pub(super) fn is_deletion(decoded: &Decoded) -> bool {
    matches!(decoded, Ok(None | Some(DecodedMessage { row_event: RowEvent::Gone, .. })))
}

/// The changes up to a position.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) changes: PendingChanges,
    /// Failures of unreadable rows, and the columns of tables: stored in addition to the changes.
    pub(super) beside: Vec<wire::RowChange>,
    /// Tables whose rows are deleted if they are older than the version.
    pub(super) renewed: Vec<(TableName, RowVersion)>,
    /// Those of the renewed tables that only seem to be empty, because a snapshot had none of their rows.
    pub(super) unseen: BTreeSet<TableName>,
    /// The tables with rows of a snapshot in this batch, if their topics have several partitions.
    pub(super) in_snapshot: BTreeSet<TableName>,
    /// The rows whose last event is a deletion that may be ignored as a repetition.
    pub(super) old_deletions: BTreeSet<(String, String)>,
    /// When the database committed the last change, in milliseconds since 1970.
    pub(super) committed: Option<i64>,
    pub(super) messages: usize,
    /// See [`BatchBuilder::open_job`].
    pub(super) open_job: Option<wire::JobMark>,
    pub(super) position: TopicsPosition,
    /// Tables whose columns became known or changed.
    pub(super) bound: Vec<(String, Arc<BoundTable>)>,
}

/// Which messages a builder gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// All messages, in their order.
    Stream,
    /// Only the newest message of each row, topic by topic. Old snapshots among them begin no generation, or what was read before
    /// them would lose against changes that Debezium repeats.
    Reload {
        /// Deletions sent before this time are ignored: the cluster lacks these rows, and they are not sent again.
        replays_since: i64,
    },
}

pub(super) struct BatchBuilder {
    pub(super) tables: Tables,
    /// The position after all messages that were read.
    pub(super) position: TopicsPosition,
    /// Set if the next messages belong to the same transaction or snapshot as those that were read.
    pub(super) open_job: Option<wire::JobMark>,
    /// Whether the last row was one of a snapshot, but not its last one.
    pub(super) is_in_snapshot: bool,
    decoder: Decoder,
    batch: Batch,
    mode: Mode,
    /// The topics whose last row of the current snapshot has arrived.
    complete_topics: BTreeSet<String>,
    /// The topics with several partitions.
    partitioned: BTreeSet<String>,
}

impl BatchBuilder {
    pub(super) fn new(tables: Tables, position: TopicsPosition) -> Self {
        Self {
            tables,
            position,
            open_job: None,
            is_in_snapshot: false,
            decoder: Decoder::default(),
            batch: Batch::default(),
            mode: Mode::Stream,
            complete_topics: BTreeSet::new(),
            partitioned: BTreeSet::new(),
        }
    }

    /// `partitioned` are the topics with several partitions.
    pub(super) fn for_stream(tables: Tables, position: TopicsPosition, partitioned: BTreeSet<String>) -> Self {
        Self { partitioned, ..Self::new(tables, position) }
    }

    /// Debezium may still repeat the messages since the time `replays_since`.
    pub(super) fn for_reload(
        tables: Tables,
        position: TopicsPosition,
        partitioned: BTreeSet<String>,
        replays_since: i64,
    ) -> Self {
        Self { mode: Mode::Reload { replays_since }, ..Self::for_stream(tables, position, partitioned) }
    }

    /// The builder for the messages after a reload, with the columns and the snapshots that the reload has seen.
    pub(super) fn into_stream(self) -> Self {
        Self { mode: Mode::Stream, is_in_snapshot: false, ..self }
    }

    fn is_reloading(&self) -> bool {
        self.mode != Mode::Stream
    }

    /// Whether the batch should be stored before more is read.
    pub(super) fn is_full(&self) -> bool {
        self.is_full_times(1)
    }

    pub(super) fn is_half_full(&self) -> bool {
        self.is_full_times(2)
    }

    fn is_full_times(&self, factor: usize) -> bool {
        let Batch { changes, beside, .. } = &self.batch;
        let max_rows = if self.is_reloading() { PREFERRED_CALL_ROWS } else { max_call_rows() };
        factor * (changes.len() + beside.len()) >= max_rows || factor * changes.bytes() >= MAX_CALL_BYTES
    }

    /// The changes since the last call.
    pub(super) fn take(&mut self) -> Batch {
        let mut batch = std::mem::take(&mut self.batch);
        let Self { tables, position, .. } = self;
        batch.beside.extend(tables.unstored_columns(|| position.order.beside()));
        batch.bound = tables.bound();
        batch.position = self.position.clone();
        batch.open_job = self.open_job;
        batch
    }

    pub(super) fn decode(&mut self, message: &Message) -> Decoded {
        message.value.as_ref().map_or(Ok(None), |value| self.decoder.value(&message.topic, value))
    }

    /// Processes one message. An error says why the source cannot be followed.
    pub(super) fn read(&mut self, message: &Message) -> Result<(), String> {
        let decoded = self.decode(message);
        self.read_decoded(message, decoded)
    }

    pub(super) fn read_decoded(&mut self, message: &Message, decoded: Decoded) -> Result<(), String> {
        let Message { topic, partition, offset, .. } = message;
        self.batch.messages += 1;
        let event = match decoded {
            Ok(event) => event,
            Err(reason) => {
                self.fail(message, &reason);
                self.position.pass(topic, *partition, offset + 1);
                return Ok(());
            }
        };
        let at = |problem: String| message.locate(&problem);
        match event {
            Some(event) => self.event(message, event).map_err(at)?,
            None => self.tombstone(message).map_err(at)?,
        }
        self.position.pass(topic, *partition, offset + 1);
        Ok(())
    }

    /// Learns the columns of a table from a row that is gone. Such a row need not fit the mapping of today.
    pub(super) fn learn(&mut self, message: &Message, decoded: &Decoded) -> Result<(), String> {
        if matches!(self.row_state(&message.topic, decoded), Some(State::Present { .. })) {
            self.key(message)?;
        }
        Ok(())
    }

    /// The row of a message, if its key is readable.
    pub(super) fn row_key(&mut self, message: &Message) -> Option<RowKey> {
        self.decoder.key(&message.topic, message.key.as_deref()?).ok().map(|(key, _)| key)
    }

    /// The key under which the cluster stores a message: that of its row, or else the message's position.
    pub(super) fn stored_key(&mut self, message: &Message) -> RowKey {
        let Message { topic, partition, offset, .. } = message;
        self.row_key(message).unwrap_or_else(|| RowKey::new([format!("{topic}/{partition}/{offset}").as_str()]))
    }

    /// The state of the row after a message, if the message is readable and fits the mapping.
    pub(super) fn row_state(&mut self, topic: &str, decoded: &Decoded) -> Option<State> {
        match decoded.as_ref().ok()?.as_ref().map(|event| &event.row_event) {
            None | Some(RowEvent::Gone) => Some(State::Gone),
            Some(RowEvent::Row(row)) => self.tables.state(topic, row).ok(),
            Some(RowEvent::Emptied | RowEvent::Nothing) => None,
        }
    }

    /// The error of [`Self::read`], if a message has a row whose columns do not fit the mapping.
    pub(super) fn misfit(&mut self, message: &Message) -> Option<String> {
        let RowEvent::Row(row) = self.decode(message).ok()??.row_event else { return None };
        self.tables.state(&message.topic, &row).err().map(|problem| message.locate(&problem))
    }

    fn event(&mut self, message: &Message, DecodedMessage { row_event, origin }: DecodedMessage) -> Result<(), String> {
        let topic = message.topic.as_str();
        if let Some(reached) = origin.as_ref().and_then(|origin| self.position.order.log_reached_by(origin)) {
            // A truncation beyond the end of the log was in the log of another server.
            self.position.emptied.retain(|_, at| *at <= reached);
        }
        let state = match row_event {
            RowEvent::Nothing => return Ok(()),
            RowEvent::Emptied => {
                let version = self.position.order.version(topic, message.partition, origin.as_ref());
                if let Some(position) = origin.and_then(|origin| origin.position) {
                    self.position.emptied.insert(topic.to_owned(), position);
                }
                self.renew(topic, version);
                return Ok(());
            }
            RowEvent::Gone => State::Gone,
            RowEvent::Row(row) => self.tables.state(topic, &row)?,
        };
        let key = self.key(message)?;
        self.is_in_snapshot =
            origin.is_some_and(|origin| matches!(origin.snapshot, SnapshotMarker::Whole | SnapshotMarker::Last));
        self.follows_deletion(message, matches!(state, State::Gone));
        let is_void = origin.as_ref().is_some_and(|origin| self.is_void(topic, origin));
        let version = match origin.map(|origin| origin.snapshot) {
            Some(SnapshotMarker::Whole | SnapshotMarker::Last | SnapshotMarker::End) if self.is_reloading() => {
                self.position.order.snapshot_version()
            }
            _ => self.position.order.version(topic, message.partition, origin.as_ref()),
        };
        let is_old = is_void || self.position.order.is_behind(version);
        self.note_deletion(topic, &key, is_old && !self.is_reloading() && matches!(state, State::Gone));
        if !is_void {
            self.add(message, key, Change { version, state });
        }
        if let Some(origin) = origin {
            self.batch.committed = self.batch.committed.max(origin.time);
            self.snapshot(topic, &origin, version);
        }
        Ok(())
    }

    fn note_deletion(&mut self, topic: &str, key: &RowKey, is_old_deletion: bool) {
        let known = &mut self.batch.old_deletions;
        let Some(table) = self.tables.name(topic).filter(|_| is_old_deletion || !known.is_empty()) else { return };
        let row = (table.to_string(), key.as_str().to_owned());
        if is_old_deletion {
            known.insert(row);
        } else {
            known.remove(&row);
        }
    }

    /// Handles a message with a key only: the row is deleted. Usually, the previous message has already reported that.
    fn tombstone(&mut self, message: &Message) -> Result<(), String> {
        let key = self.key(message)?;
        // A reload reads either a deletion or its tombstone.
        if self.is_reloading() || !self.follows_deletion(message, false) {
            let version = self.position.order.latest();
            self.add(message, key, Change { version, state: State::Gone });
        }
        Ok(())
    }

    /// Whether the partition's last message was a deletion; notes whether this one `is_deletion`.
    fn follows_deletion(&mut self, Message { topic, partition, .. }: &Message, is_deletion: bool) -> bool {
        let deleted = &mut self.position.deleted;
        if is_deletion {
            return !deleted.entry(topic.clone()).or_default().insert(*partition);
        }
        let Some(partitions) = deleted.get_mut(topic) else { return false };
        let follows = partitions.remove(partition);
        if partitions.is_empty() {
            deleted.remove(topic);
        }
        follows
    }

    fn key(&mut self, message: &Message) -> Result<RowKey, String> {
        const NONE: &str = "the message has no key, so its row is unknown: give the table a primary key, or set \
                            message.key.columns in Debezium; then delete the topic, and have Debezium read the table again";
        let key = message.key.as_deref().ok_or(NONE)?;
        let (key, names) = self.decoder.key(&message.topic, key)?;
        self.tables.identify(&message.topic, names)?;
        Ok(key)
    }

    fn add(&mut self, message: &Message, key: RowKey, change: Change) {
        let is_old = matches!(self.mode, Mode::Reload { replays_since } if message.time < replays_since);
        let is_forgotten = is_old && matches!(change.state, State::Gone);
        if !is_forgotten {
            self.add_change(&message.topic, key, change);
        }
    }

    pub(super) fn add_change(&mut self, topic: &str, key: RowKey, change: Change) {
        if let Some(table) = self.tables.name(topic) {
            self.batch.changes.add(table, key, change);
        }
    }

    /// Whether a row's state is older than the last truncation of its table.
    fn is_void(&mut self, topic: &str, origin: &Origin) -> bool {
        let emptied = &mut self.position.emptied;
        match origin.snapshot {
            SnapshotMarker::Part => _ = emptied.remove(topic),
            // The log may have been reset before this snapshot: then later positions cannot be compared with earlier
            // ones any more.
            SnapshotMarker::Whole | SnapshotMarker::Last | SnapshotMarker::End
                if !self.position.order.reads(origin) =>
            {
                emptied.retain(|_, at| !origin.is_anew && Some(*at) <= origin.position);
            }
            SnapshotMarker::Whole | SnapshotMarker::Last | SnapshotMarker::End | SnapshotMarker::No => {}
        }
        let emptied = emptied.get(topic);
        emptied.is_some_and(|emptied| origin.position.is_some_and(|position| position < *emptied))
    }

    /// Deletes the rows that a snapshot did not have: Debezium takes one when it has missed changes.
    fn snapshot(&mut self, topic: &str, origin: &Origin, version: RowVersion) {
        if matches!(origin.snapshot, SnapshotMarker::No | SnapshotMarker::Part) {
            return;
        }
        if let Some(table) = self.tables.name(topic)
            && self.partitioned.contains(topic)
            && !self.batch.in_snapshot.contains(table)
        {
            self.batch.in_snapshot.insert(table.clone());
        }
        let read_at = origin.position.unwrap_or_default();
        let snapshots = &mut self.position.snapshots;
        // What remains of earlier ones was not finished.
        snapshots.retain(|_, (_, at)| *at == read_at);
        self.complete_topics.retain(|topic| snapshots.contains_key(topic));
        let (since, _) = *snapshots.entry(topic.to_owned()).or_insert((version.commit, read_at));
        if origin.snapshot == SnapshotMarker::Whole {
            return;
        }
        self.renew(topic, RowVersion { commit: since, part: 0 });
        self.complete_topics.insert(topic.to_owned());
        if origin.snapshot == SnapshotMarker::End {
            let read = self.position.snapshots.clone();
            // The rest of a table may arrive after the end, and must not delete the rows that came before.
            self.position.snapshots.retain(|topic, _| !self.complete_topics.contains(topic));
            // Nothing is sent about empty tables.
            let is_empty = |topic: &String| origin.is_anew && !read.contains_key(topic);
            for topic in self.tables.topics().iter().filter(|topic| is_empty(topic)) {
                self.renew(topic, RowVersion { part: 0, ..version });
                self.batch.unseen.extend(self.tables.name(topic).cloned());
            }
        }
    }

    /// Marks the rows of `topic` as deleted that are older than `version`.
    fn renew(&mut self, topic: &str, version: RowVersion) {
        if let Some(table) = self.tables.name(topic) {
            self.batch.unseen.remove(table);
            self.batch.renewed.push((table.clone(), version));
        }
    }

    /// Records an unreadable message as a failure of its row, or else of its position.
    fn fail(&mut self, message: &Message, reason: &str) {
        let Message { topic, partition, offset, .. } = message;
        let Some(table) = self.tables.name(topic).map(ToString::to_string) else { return };
        let key = self.stored_key(message);
        let reason = format!("partition {partition}, offset {offset}: {reason}");
        let RowVersion { commit, part } = self.position.order.latest();
        let change = Some(row_change::Change::Fails(wire::RowFails { reason, ..wire::RowFails::default() }));
        let failed =
            wire::RowChange { table, key: key.as_str().to_owned(), version: commit, part, change, content: Vec::new() };
        // A call may contain each row only once.
        let is_it = |row: &&mut wire::RowChange| (&row.table, &row.key) == (&failed.table, &failed.key);
        match self.batch.beside.iter_mut().find(is_it) {
            Some(row) => *row = failed,
            None => self.batch.beside.push(failed),
        }
    }
}

#[cfg(test)]
mod tests;
