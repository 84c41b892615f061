//! Estimates the memory that an item of a response stream takes while the item waits for the client to read it.

use quorate_core::engine::FoundSubject;
use quorate_core::model::{ObjectId, Tuple, TupleUpdate};

use crate::{ExportPage, PointEvent, ResourceWithCursor, TupleWithCursor, WatchEvent};

pub(crate) trait StreamItem {
    /// The least memory to charge before an item is made.
    const EXPECTED_BYTES: usize;

    fn bytes(&self) -> usize;
}

/// The memory of `items`, where each owns `owned` bytes.
fn bytes_of<T>(items: &[T], owned: impl Fn(&T) -> usize) -> usize {
    size_of_val(items) + items.iter().map(owned).sum::<usize>()
}

fn bytes_of_updates(updates: &[TupleUpdate]) -> usize {
    bytes_of(updates, |update| update.tuple.text_bytes())
}

impl StreamItem for Vec<TupleWithCursor> {
    const EXPECTED_BYTES: usize = 256 << 10;

    fn bytes(&self) -> usize {
        bytes_of(self, |item| item.tuple.text_bytes() + item.cursor.len())
    }
}

impl StreamItem for ExportPage {
    const EXPECTED_BYTES: usize = 2 << 20;

    fn bytes(&self) -> usize {
        bytes_of(&self.tuples, Tuple::text_bytes)
    }
}

impl StreamItem for Vec<ResourceWithCursor> {
    const EXPECTED_BYTES: usize = 64 << 10;

    fn bytes(&self) -> usize {
        bytes_of(self, |item| item.id.as_str().len() + item.cursor.len())
    }
}

impl StreamItem for Vec<FoundSubject> {
    const EXPECTED_BYTES: usize = 64 << 10;

    fn bytes(&self) -> usize {
        bytes_of(self, |item| item.id.as_str().len() + bytes_of(&item.excluded, |excluded| excluded.id.as_str().len()))
    }
}

impl StreamItem for Vec<ObjectId> {
    const EXPECTED_BYTES: usize = 64 << 10;

    fn bytes(&self) -> usize {
        bytes_of(self, |id| id.as_str().len())
    }
}

impl StreamItem for Vec<String> {
    const EXPECTED_BYTES: usize = 64 << 10;

    fn bytes(&self) -> usize {
        bytes_of(self, String::len)
    }
}

impl StreamItem for WatchEvent {
    /// A page of a snapshot.
    const EXPECTED_BYTES: usize = 256 << 10;

    fn bytes(&self) -> usize {
        match self {
            Self::Snapshot { updates } => bytes_of_updates(updates),
            Self::Tuples { updates, metadata_json, .. } => bytes_of_updates(updates) + metadata_json.len(),
            Self::Schema { .. } | Self::Checkpoint { .. } => 0,
        }
    }
}

impl StreamItem for PointEvent {
    const EXPECTED_BYTES: usize = 0;

    fn bytes(&self) -> usize {
        match self {
            Self::Relationships(rows) => bytes_of(rows, |row| row.tuple.text_bytes()),
            Self::Changes { updates, .. } => bytes_of_updates(updates),
            Self::Suspensions(update) => bytes_of(&update.subjects, |(subject, _)| subject.object_id.as_str().len()),
            // These are small, or share their memory with the node's state.
            Self::Following { .. }
            | Self::Schema(_)
            | Self::Loaded { .. }
            | Self::Modes(_)
            | Self::Floors(..)
            | Self::Progress { .. }
            | Self::Registered { .. }
            | Self::Granted { .. }
            | Self::Evicted { .. } => 0,
        }
    }
}
