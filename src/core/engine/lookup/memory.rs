//! Estimates the memory that the collections of a lookup hold between two batches.

use std::collections::VecDeque;

use crate::model::ObjectId;

/// A longer id is on the heap, behind a header.
const INLINE_ID_BYTES: usize = 15;
const ID_HEADER_BYTES: usize = 16;
/// So many ids of a table stand for all of them. A hash table's order is random.
const SAMPLED_IDS: usize = 32;

/// The memory of a hash table with room for `capacity` entries of `T`, and that of its `ids`. The table keeps an eighth of its slots
/// free, and has one more byte for each slot.
pub(super) fn table_bytes<'a, T>(capacity: usize, ids: impl ExactSizeIterator<Item = &'a ObjectId>) -> usize {
    let count = ids.len();
    let long_ids = ids.take(SAMPLED_IDS).map(|id| id.as_str().len()).filter(|bytes| *bytes > INLINE_ID_BYTES);
    let sampled_bytes: usize = long_ids.map(|bytes| ID_HEADER_BYTES + bytes).sum();
    capacity * 8 / 7 * (size_of::<T>() + 1) + sampled_bytes * count / count.clamp(1, SAMPLED_IDS)
}

/// The memory of a queue whose ids belong to a table.
pub(super) fn queue_bytes<T>(queue: &VecDeque<T>) -> usize {
    queue.capacity() * size_of::<T>()
}
