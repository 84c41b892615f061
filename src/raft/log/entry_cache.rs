//! Caches the last entries of the Raft log in memory, because replication to each follower and the state machine read
//! them again right after they were appended.

use std::collections::VecDeque;

use crate::openraft_types::Entry;

/// The maximum number of kept entries.
pub(super) const MAX_ENTRIES: usize = 4096;
/// The maximum size of their records, in bytes.
pub(super) const MAX_BYTES: usize = 4 << 20;

/// The last entries of a log, without a gap up to its end; empty at first.
#[derive(Default)]
pub(super) struct EntryCache {
    pub(super) entries: VecDeque<(Entry, usize)>,
    pub(super) bytes: usize,
}

impl EntryCache {
    /// Adds an appended `entry`, whose record has this many bytes.
    pub(super) fn push(&mut self, entry: Entry, bytes: usize) {
        if self.entries.back().is_some_and(|(last, _)| last.log_id.index + 1 != entry.log_id.index) {
            self.clear();
        }
        self.entries.push_back((entry, bytes));
        self.bytes += bytes;
        while self.entries.len() > MAX_ENTRIES || self.bytes > MAX_BYTES {
            self.drop_first();
        }
    }

    /// Removes the entries from `first` on, which were truncated.
    pub(super) fn truncate(&mut self, first: u64) {
        while self.entries.back().is_some_and(|(last, _)| last.log_id.index >= first) {
            let (_, bytes) = self.entries.pop_back().expect("there is a last one");
            self.bytes -= bytes;
        }
    }

    /// Removes the entries up to `last`, which were purged.
    pub(super) fn purge(&mut self, last: u64) {
        while self.entries.front().is_some_and(|(first, _)| first.log_id.index <= last) {
            self.drop_first();
        }
    }

    /// The entries of `from..end`, up to `bytes` but at least one; `None` if some may be on disk only.
    pub(super) fn read(&self, from: u64, end: u64, bytes: usize) -> Option<Vec<Entry>> {
        let first = self.entries.front()?.0.log_id.index;
        let at = usize::try_from(from.checked_sub(first)?).ok()?;
        let wanted = usize::try_from(end.saturating_sub(from)).unwrap_or(usize::MAX);
        let mut size = 0;
        let mut read = Vec::new();
        for (entry, length) in self.entries.iter().skip(at).take(wanted) {
            size += length;
            if size > bytes && !read.is_empty() {
                break;
            }
            read.push(entry.clone());
        }
        Some(read)
    }

    fn drop_first(&mut self) {
        if let Some((_, bytes)) = self.entries.pop_front() {
            self.bytes -= bytes;
        }
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}
