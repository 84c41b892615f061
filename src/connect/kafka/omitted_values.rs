//! Finds the long values that the newest message of a row omits, when a topic is read from its beginning.
//!
//! Example: one update adds Eve to a document's list of blocked users, and the next one changes only the title. That message has a
//! placeholder for the list, and the list that the cluster has stored lacks Eve. So a reload puts the message aside, and reads the
//! topic a third time, for the last value before it. If the topic has none, the stored value counts.

use std::collections::HashMap;

use serde_json::Value as Json;

use super::change_batches::{BatchBuilder, Decoded, Message, is_deletion};
use super::column_types::is_placeholder;
use super::message::{DecodedMessage, Field, Row, RowEvent};
use super::verdicts::LaterEvent;
use crate::change::State;
use crate::row::ColumnValue;

/// The most bytes of values that wait for the newest message of their row. For further rows, the stored values count.
const MAX_WAITING_BYTES: usize = 256 << 20;

/// The newest message of a row, ready for its verdict.
pub(super) struct DecodedNewest {
    pub(super) message: Message,
    pub(super) decoded: Decoded,
    pub(super) later: Option<LaterEvent>,
}

struct IncompleteRow {
    /// Of the newest message.
    offset: i64,
    time: i64,
    later: Option<LaterEvent>,
    columns: Vec<OmittedColumn>,
}

struct OmittedColumn {
    field: Field,
    /// The last value so far, as JSON.
    value: Option<String>,
}

/// The rows of one topic that were put aside, by partition and key.
#[derive(Default)]
pub(super) struct OmittedValues {
    rows: HashMap<(usize, Vec<u8>), IncompleteRow>,
    /// The same rows by their key in the cluster, which several encodings of a message's key can share.
    by_row_key: HashMap<String, (usize, Vec<u8>)>,
    bytes: usize,
}

fn row_of(decoded: &Decoded) -> Option<&Row> {
    match decoded {
        Ok(Some(DecodedMessage { row_event: RowEvent::Row(row), .. })) => Some(row),
        Ok(_) | Err(_) => None,
    }
}

impl OmittedValues {
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// In the second pass: forgets a message that was put aside if `message` is a later one of the same row, with another encoding
    /// of the key. The third pass would otherwise apply the older message last.
    pub(super) fn forget_older(&mut self, builder: &mut BatchBuilder, message: &Message) {
        if self.rows.is_empty() {
            return;
        }
        let Some(id) = builder.row_key(message).and_then(|key| self.by_row_key.get(key.as_str())) else { return };
        if self.rows.get(id).is_some_and(|aside| id.0 == message.partition || aside.time <= message.time) {
            self.rows.remove(id);
        }
    }

    /// In the second pass: puts a message aside if it omits a value that the mapping reads. Returns whether it did.
    pub(super) fn put_aside(&mut self, builder: &mut BatchBuilder, newest: &DecodedNewest) -> bool {
        let DecodedNewest { message, decoded, later } = newest;
        let Some(row) = row_of(decoded).filter(|row| row.cells.iter().any(is_placeholder)) else { return false };
        let Some(State::Present { table, values }) = builder.row_state(&message.topic, decoded) else { return false };
        let columns: Vec<OmittedColumn> = table
            .used(&values)
            .filter(|(_, value)| **value == ColumnValue::Unchanged)
            .filter_map(|(name, _)| row.fields.iter().find(|field| field.name == name))
            .map(|field| OmittedColumn { field: field.clone(), value: None })
            .collect();
        let Some(key) = message.key.clone().filter(|_| !columns.is_empty()) else { return false };
        let id = (message.partition, key);
        self.by_row_key.extend(builder.row_key(message).map(|key| (key.as_str().to_owned(), id.clone())));
        self.rows.insert(id, IncompleteRow { offset: message.offset, time: message.time, later: *later, columns });
        true
    }

    /// In the third pass: notes the values of `message`, or returns it with those values if it was put aside. `is_removed` tells
    /// whether a truncation or a snapshot has followed a message.
    pub(super) fn complete(
        &mut self,
        builder: &mut BatchBuilder,
        message: Message,
        is_removed: impl FnOnce(&Message) -> bool,
    ) -> Option<DecodedNewest> {
        let id = (message.partition, message.key.clone()?);
        let incomplete = self.rows.get_mut(&id)?;
        let mut decoded = builder.decode(&message);
        if message.offset != incomplete.offset {
            let is_gone = is_deletion(&decoded) || is_removed(&message);
            for column in &mut incomplete.columns {
                // A field with another type does not count.
                let cell = row_of(&decoded)
                    .and_then(|row| row.cells.get(row.fields.iter().position(|it| *it == column.field)?));
                let cell = cell.filter(|_| !is_gone);
                if !cell.is_some_and(is_placeholder) {
                    self.bytes -= column.value.take().map_or(0, |value| value.len());
                    column.value = cell.map(Json::to_string).filter(|_| self.bytes < MAX_WAITING_BYTES);
                    self.bytes += column.value.as_ref().map_or(0, String::len);
                }
            }
            return None;
        }
        let IncompleteRow { later, columns, .. } = self.rows.remove(&id)?;
        for OmittedColumn { field, value } in columns {
            let Some(value) = value else { continue };
            self.bytes -= value.len();
            if let Ok(Some(DecodedMessage { row_event: RowEvent::Row(row), .. })) = &mut decoded
                && let Some(at) = row.fields.iter().position(|it| *it == field)
                && let Ok(value) = serde_json::from_str(&value)
            {
                row.cells[at] = value;
            }
        }
        Some(DecodedNewest { message, decoded, later })
    }
}
