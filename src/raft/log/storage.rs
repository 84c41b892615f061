//! Implements openraft's log storage on a `LogDevice` (an ordered key-value store): opening, appending, truncating,
//! purging and reading.
//!
//! Invariants (`L` is the log on disk):
//! - `append` makes entries readable on return, and its callback runs only after an fsync that covers them.
//! - `save_vote` and `truncate_after` return only after an fsync that covers them, and go through the same queue as
//!   appends. Recording that a synced vote has won needs no fsync.
//! - Votes, appends, truncations and purges reach the write-ahead log in the order in which openraft asked for them, so
//!   that a crash keeps a prefix of that order.
//! - `L` has no holes: a truncation is one range, a purge writes its mark and its range in one batch, and entries that
//!   do not follow the last one are refused.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, ControlFlow, RangeBounds};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{Stream, TryStreamExt, stream};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, RaftLogReader};
use parking_lot::Mutex;
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_warn;
use quorate_state_machine::codec;
use quorate_state_machine::entry::LogPosition;
use serde::Serialize;
use tokio::sync::oneshot;

use super::device::{LogChange, LogDevice, LogError, LogSpace};
use super::entry_cache::EntryCache;
use super::flusher::LogCounters;
use super::keys;
use super::keys::Record;
use super::rocks::RocksDevice;
use crate::blocking;
use crate::fencing::Fence;
use crate::openraft_types::{Entry, LogId, TypeConfig, Vote, decode_entry, log_id_at, position_of, record_of};

/// Appends of so many bytes let other tasks continue on another thread: heartbeats must not wait for the disk.
const LARGE_APPEND: usize = 64 << 10;
/// An fsync that takes longer than this is late.
const LATE_SYNC: Duration = Duration::from_millis(50);

impl LogStore {
    /// Writes to the device. While an fsync is late, the engine may keep a writer waiting for it, so other tasks continue
    /// on another thread.
    fn write(&self, changes: Vec<LogChange>) -> io::Result<()> {
        let counters = &self.inner.counters;
        let write = || counters.writes.measure(|| self.inner.device.write(changes));
        if counters.syncs.waited(monotonic()) < LATE_SYNC { write() } else { blocking::run(write) }
    }

    /// Calls `done` after a sync that covers everything written so far.
    fn sync(&self, done: impl FnOnce(io::Result<()>) + Send + 'static) {
        let counters = self.counters();
        counters.syncs.begin(monotonic());
        self.inner.device.sync(Box::new(move |outcome| {
            counters.syncs.end(monotonic());
            done(outcome);
        }));
    }

    async fn write_synced(&self, changes: Vec<LogChange>) -> io::Result<()> {
        self.write(changes)?;
        let (done, synced) = oneshot::channel();
        // The receiver is gone only when the node is shutting down.
        self.sync(move |outcome| drop(done.send(outcome)));
        synced.await.map_err(|_| io::Error::other("the log was closed while it was being synced"))?
    }

    pub(super) async fn put_synced<T: Serialize>(&self, record: Record, value: &T) -> io::Result<()> {
        self.write_synced(vec![put_record(record, value)]).await
    }

    /// Turns an empty log into one that ended at `last` and was purged completely, on a node that has voted `vote`.
    /// Synced.
    pub(crate) async fn begin_after(&self, last: LogId, vote: Vote) -> io::Result<()> {
        let records = vec![
            put_record(Record::Purged, &position_of(last)),
            put_record(Record::Committed, &Some(position_of(last))),
            put_record(Record::Vote, &vote),
        ];
        self.write_synced(records).await?;
        *self.inner.vote.lock() = Some(vote);
        *self.inner.end.lock() = Some(last.index + 1);
        Ok(())
    }

    fn last_entry(&self) -> io::Result<Option<Entry>> {
        let Some(value) = self.inner.device.last(&keys::entry(0), &keys::entries_end())? else { return Ok(None) };
        decode_entry(&value)
            .map(Some)
            .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, format!("last entry: {e}")))
    }
}

pub(super) fn put_record<T: Serialize>(record: Record, value: &T) -> LogChange {
    LogChange::Put { space: LogSpace::Records, key: keys::record(record).to_vec(), value: codec::encode(value) }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let last_purged_log_id = self.record(Record::Purged, "purge mark").map_err(io::Error::other)?.map(log_id_at);
        let last_log_id = self.last_entry()?.map(|entry| entry.log_id()).or(last_purged_log_id);
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let known = *self.inner.vote.lock();
        // Recording that the candidate of this node's vote has won is no new promise, so it needs no fsync: if the
        // record is lost, the node has given the same vote and has heard nothing since. Entries of the new leader come
        // after this record on disk.
        if known.is_some_and(|known| vote.committed && known.leader_id == vote.leader_id) {
            self.write(vec![put_record(Record::Vote, vote)])?
        } else {
            self.put_synced(Record::Vote, vote).await?
        }
        // Published after the fsync: a reader never acts on a vote that a crash could undo.
        *self.inner.vote.lock() = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        *self.inner.committed.lock() = Some(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        if let Some(committed) = *self.inner.committed.lock() {
            return Ok(committed);
        }
        let committed: Option<Option<LogPosition>> =
            self.record(Record::Committed, "committed mark").map_err(io::Error::other)?;
        Ok(committed.flatten().map(log_id_at))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut changes = Vec::new();
        let mut appended = Vec::new();
        // The committed index is only a hint, which is not worth a write of its own.
        let committed = self.inner.committed.lock().take();
        changes.extend(committed.map(|committed| put_record(Record::Committed, &committed.map(position_of))));
        let mut end = *self.inner.end.lock();
        for entry in entries {
            let index = entry.log_id().index;
            if let Some(end) = end.filter(|end| *end != index) {
                return Err(damaged(format!("entry {index} was to be appended, but the log ends before {end}")));
            }
            end = Some(index + 1);
            let key = keys::entry(entry.log_id().index).to_vec();
            let value = record_of(&entry).into_owned();
            appended.push((entry, value.len()));
            changes.push(LogChange::Put { space: LogSpace::Entries, key, value });
        }
        // With much data, the engine may stop its writers until earlier data is on disk.
        let bytes: usize = appended.iter().map(|(_, bytes)| bytes).sum();
        if bytes < LARGE_APPEND {
            self.write(changes)?;
        } else {
            blocking::run(|| self.write(changes))?;
        }
        *self.inner.end.lock() = end;
        self.inner.counters.entries.fetch_add(appended.len() as u64, Ordering::Relaxed);
        self.inner.counters.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        let mut recent = self.inner.recent.lock();
        for (entry, bytes) in appended {
            recent.push(entry, bytes);
        }
        drop(recent);
        self.sync(move |outcome| callback.io_completed(outcome));
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let first = last_log_id.map_or(0, |id| id.index + 1);
        self.inner.recent.lock().truncate(first);
        {
            let mut end = self.inner.end.lock();
            *end = end.map(|end| end.min(first));
        }
        // Synced, though the case is rare: if another leader's entries came back after a crash, they would contradict a
        // snapshot that was installed meanwhile.
        self.write_synced(vec![remove(&keys::entry(first), &keys::entries_end())]).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.inner.recent.lock().purge(log_id.index);
        {
            let mut end = self.inner.end.lock();
            *end = (*end).max(Some(log_id.index + 1));
        }
        let mark = put_record(Record::Purged, &position_of(log_id));
        let end = keys::entry(log_id.index + 1);
        self.write(vec![mark, remove(&keys::entry(0), &end)])?;
        self.inner.device.trim(&end);
        Ok(())
    }
}

pub(super) fn remove(from: &[u8], end: &[u8]) -> LogChange {
    LogChange::RemoveEntries { from: from.to_vec(), end: end.to_vec() }
}

/// The log of one node. Cloning gives another handle to the same log.
#[derive(Clone)]
pub struct LogStore {
    pub(super) inner: Arc<SharedLog>,
}

pub(super) struct SharedLog {
    pub(super) device: Arc<dyn LogDevice>,
    pub(super) counters: Arc<LogCounters>,
    /// The vote as last written, so that readers need no look-up.
    pub(super) vote: Mutex<Option<Vote>>,
    /// The last entry known to be committed, if that is not written yet.
    pub(super) committed: Mutex<Option<Option<LogId>>>,
    /// The index of the next entry; `None` while the log never had one.
    pub(super) end: Mutex<Option<u64>>,
    /// The last entries. Changed together with the device, so that it never has entries that the log lacks.
    pub(super) recent: Mutex<EntryCache>,
}

impl LogStore {
    /// Opens or creates the log in `dir`. One process at a time.
    pub fn open(dir: &Path) -> Result<Self, LogError> {
        let counters = Arc::new(LogCounters::default());
        let device = RocksDevice::open(dir, Arc::clone(&counters))?;
        Self::over(Arc::new(device), counters)
    }

    /// Opens a log that [`LogStore::open`] refuses with [`LogError::SyncFileLost`], only to read it: a sync would write a
    /// new record of the synced end, and the log would pass for whole.
    pub(crate) fn open_remains(dir: &Path) -> Result<Self, LogError> {
        let counters = Arc::new(LogCounters::default());
        let device = RocksDevice::open_remains(dir, Arc::clone(&counters))?;
        Self::over(Arc::new(device), counters)
    }

    /// Opens the log on `device`, which counts its syncs in `counters`.
    pub(crate) fn over(device: Arc<dyn LogDevice>, counters: Arc<LogCounters>) -> Result<Self, LogError> {
        let inner = SharedLog {
            device,
            counters,
            vote: Mutex::new(None),
            committed: Mutex::default(),
            end: Mutex::default(),
            recent: Mutex::default(),
        };
        let store = Self { inner: Arc::new(inner) };
        *store.inner.vote.lock() = store.record(Record::Vote, "vote")?;
        *store.inner.end.lock() = store.end_at_hole()?;
        Ok(store)
    }

    /// Ends a log with a gap at that gap: a power cut removed entries that were not synced yet, but left some of the
    /// later ones. Refuses a log that lacks synced entries: a node that continued from it would acknowledge, by its
    /// last entry, entries that it does not have. Returns the index of the next entry, if the log ever had one.
    fn end_at_hole(&self) -> Result<Option<u64>, LogError> {
        let purged: Option<LogPosition> = self.record(Record::Purged, "purge mark")?;
        let mut expected = purged.map(|id| id.index + 1);
        let mut hole = None;
        self.inner.device.scan(&keys::entry(0), &keys::entries_end(), &mut |key, _| {
            let Some(index) = keys::index_of(key) else { return ControlFlow::Break(()) };
            if let Some(missing) = expected.filter(|expected| *expected != index) {
                hole = Some((missing, index));
                return ControlFlow::Break(());
            }
            expected = Some(index + 1);
            ControlFlow::Continue(())
        })?;
        let Some((missing, index)) = hole else { return Ok(expected) };
        if self.inner.device.synced_end().is_none_or(|end| missing < end) {
            return Err(LogError::Hole { index });
        }
        log_warn!(missing, index, "the log ends before entries that were not synced when the power failed");
        // The recorded committed index may name an entry that is removed.
        let hint = put_record(Record::Committed, &None::<LogPosition>);
        self.inner.device.write(vec![remove(&keys::entry(missing), &keys::entries_end()), hint])?;
        Ok(Some(missing))
    }

    /// Counters since the log was opened.
    pub fn counters(&self) -> Arc<LogCounters> {
        Arc::clone(&self.inner.counters)
    }

    /// The device, for as long as the log is open.
    pub(crate) fn device(&self) -> Weak<dyn LogDevice> {
        Arc::downgrade(&self.inner.device)
    }

    /// The identity of the log's owner, as the owner wrote it.
    pub fn identity(&self) -> Result<Option<Vec<u8>>, LogError> {
        self.record(Record::Identity, "identity")
    }

    /// Writes the identity of the log's owner, synced.
    pub async fn write_identity(&self, identity: &[u8]) -> Result<(), LogError> {
        Ok(self.put_synced(Record::Identity, &identity.to_vec()).await?)
    }

    /// Why the log's owner is fenced, if it is.
    pub(crate) fn fence(&self) -> Result<Option<Fence>, LogError> {
        Ok(self.record::<Option<Fence>>(Record::Fence, "fence")?.flatten())
    }

    /// Records or removes the fence, synced.
    pub(crate) async fn write_fence(&self, fence: Option<&Fence>) -> Result<(), LogError> {
        Ok(self.put_synced(Record::Fence, &fence).await?)
    }

    /// The last entry whose loss does not fence the log's owner: an operator accepted it, or a snapshot was about to
    /// replace it.
    pub(crate) fn waiver(&self) -> Result<Option<LogPosition>, LogError> {
        self.record(Record::Waiver, "waiver")
    }

    /// Lets the waiver reach at least to `entry`, synced.
    pub(crate) async fn extend_waiver(&self, entry: LogPosition) -> Result<(), LogError> {
        let waiver = self.waiver()?.map_or(entry, |waiver| waiver.max(entry));
        Ok(self.put_synced(Record::Waiver, &waiver).await?)
    }

    pub(super) fn record<T: serde::de::DeserializeOwned>(
        &self,
        record: Record,
        what: &'static str,
    ) -> Result<Option<T>, LogError> {
        let bytes = self.inner.device.get(LogSpace::Records, &keys::record(record))?;
        let decoded = bytes.map(|bytes| codec::decode(&bytes)).transpose();
        decoded.map_err(|source| LogError::Record { what, source })
    }
}

// Reading the log: by replication, by apply, and at start-up.

/// The size limit of a limited read, so that one replication message stays small.
const READ_BYTES: usize = 2 << 20;
/// How many reads of that size are kept in memory ahead of apply.
const PREFETCHED_PARTS: usize = 4;

impl LogStore {
    /// An entry of `entries_stream`, with its command if that was left out.
    pub(crate) fn complete(&self, entry: Entry) -> io::Result<Entry> {
        if !matches!(entry.payload, EntryPayload::Blank) {
            return Ok(entry);
        }
        let index = entry.log_id.index;
        let stored = self.read(index, index + 1, 0)?.pop().filter(|stored| stored.log_id == entry.log_id);
        stored.ok_or_else(|| damaged(format!("entry {index} is to be applied, but is gone")))
    }

    /// Entries of `from..end`, in order; stops before the first that would exceed `bytes`, but never before the very
    /// first.
    pub(crate) fn read(&self, from: u64, end: u64, bytes: usize) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.inner.recent.lock().read(from, end, bytes) {
            return Ok(entries);
        }
        let mut entries = Vec::new();
        let mut size = 0;
        let mut expected = None;
        let mut take = |key: &[u8], value: &[u8]| {
            let index = keys::index_of(key).ok_or_else(|| damaged("a key that is no index".into()))?;
            if !entries.is_empty() && value.len() > bytes.saturating_sub(size) {
                return Ok(ControlFlow::Break(()));
            }
            // The start of the range may have been purged; after its first entry a log has no gaps.
            if expected.is_some_and(|expected| expected != index) {
                return Err(damaged(format!("entry {index} follows a hole")));
            }
            expected = Some(index + 1);
            entries.push(decode_entry(value).map_err(|error| damaged(format!("entry {index}: {error}")))?);
            size += value.len();
            Ok(ControlFlow::Continue(()))
        };
        let mut failure = None;
        // Heartbeats must not wait for the disk.
        blocking::run(|| {
            self.inner.device.scan(&keys::entry(from), &keys::entry(end), &mut |key, value| {
                take(key, value).unwrap_or_else(|error| {
                    failure = Some(error);
                    ControlFlow::Break(())
                })
            })
        })?;
        failure.map_or(Ok(entries), Err)
    }
}

fn damaged(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the log is damaged: {what}"))
}

/// The first index of a range, and the one after its last.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (from, end)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (from, end) = bounds(&range);
        if from >= end { Ok(Vec::new()) } else { self.read(from, end, usize::MAX) }
    }

    /// Reads for apply. openraft collects the whole range before it applies any of it, and a node that catches up may have to
    /// apply far more than fits into memory. So the commands after the first parts are left out: their entries are blank, and
    /// apply reads them through [`LogStore::complete`].
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<Entry, io::Error>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (from, end) = bounds(&range);
        let parts = stream::try_unfold((self.clone(), from, 0), move |(log, from, parts_read)| async move {
            if from >= end {
                return Ok(None);
            }
            let mut part = log.read(from, end, READ_BYTES)?;
            let Some(last) = part.last() else { return Ok(None) };
            let next = last.log_id.index + 1;
            if parts_read >= PREFETCHED_PARTS {
                for entry in part.iter_mut().filter(|entry| matches!(entry.payload, EntryPayload::Normal(_))) {
                    entry.payload = EntryPayload::Blank;
                }
            }
            Ok::<_, io::Error>(Some((stream::iter(part.into_iter().map(Ok)), (log, next, parts_read + 1))))
        });
        Box::pin(parts.try_flatten())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let entries = if start >= end { Vec::new() } else { self.read(start, end, READ_BYTES)? };
        // A purge may overtake a replication task. openraft would send the rest of the range as if it began at `start`,
        // and the follower would stop at the gap; with nothing, it sends a heartbeat.
        Ok(if entries.first().is_some_and(|first| first.log_id.index == start) { entries } else { Vec::new() })
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(*self.inner.vote.lock())
    }
}

#[cfg(test)]
mod tests {
    use openraft::impls::leader_id_std::LeaderId;
    use openraft::vote::RaftLeaderId as _;
    use quorate_core::model::NodeId;

    use super::super::entry_cache::{MAX_BYTES, MAX_ENTRIES};
    use super::*;
    use crate::openraft_types::LogId;

    fn entry(index: u64) -> Entry {
        let log_id = LogId { leader_id: LeaderId::new(1, NodeId(1)).to_committed(), index };
        Entry { log_id, payload: EntryPayload::Blank }
    }

    fn indexes(recent: &EntryCache, from: u64, end: u64, bytes: usize) -> Option<Vec<u64>> {
        let read = recent.read(from, end, bytes)?;
        Some(read.iter().map(|entry| entry.log_id.index).collect())
    }

    fn of(range: std::ops::Range<u64>) -> EntryCache {
        let mut recent = EntryCache::default();
        for index in range {
            recent.push(entry(index), 10);
        }
        recent
    }

    #[test]
    fn the_entry_cache_misses_if_a_range_begins_before_it() {
        assert_eq!(indexes(&EntryCache::default(), 0, 9, 100), None);
        let recent = of(5..10);
        assert_eq!(indexes(&recent, 4, 9, 100), None);
        assert_eq!(indexes(&recent, 5, 9, 100), Some(vec![5, 6, 7, 8]));
        assert_eq!(indexes(&recent, 8, u64::MAX, 100), Some(vec![8, 9]));
        assert_eq!(indexes(&recent, 10, 20, 100), Some(vec![]), "the log ends before");
        assert_eq!(indexes(&recent, 5, 10, 11), Some(vec![5]), "one more would go past the bytes");
        assert_eq!(indexes(&recent, 5, 10, 20), Some(vec![5, 6]));
        assert_eq!(indexes(&recent, 5, 10, 0), Some(vec![5]), "never nothing where there is something");
    }

    #[test]
    fn the_entry_cache_follows_truncations_purges_and_gaps() {
        let mut recent = of(5..10);
        recent.truncate(8);
        assert_eq!(indexes(&recent, 5, 20, 100), Some(vec![5, 6, 7]));
        recent.push(entry(8), 10);
        recent.purge(6);
        assert_eq!(indexes(&recent, 6, 20, 100), None);
        assert_eq!(indexes(&recent, 7, 20, 100), Some(vec![7, 8]));
        recent.push(entry(20), 10);
        assert_eq!(indexes(&recent, 7, 30, 100), None, "what is in between is unknown");
        assert_eq!(indexes(&recent, 20, 30, 100), Some(vec![20]));
        recent.truncate(0);
        assert_eq!((indexes(&recent, 20, 30, 100), recent.bytes), (None, 0));
    }

    #[tokio::test]
    async fn replication_gets_nothing_of_a_range_whose_start_was_purged() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = LogStore::open(dir.path()).unwrap();
        let put = |index| {
            let value = record_of(&entry(index)).into_owned();
            LogChange::Put { space: LogSpace::Entries, key: keys::entry(index).to_vec(), value }
        };
        log.inner.device.write((0..10).map(put).collect()).unwrap();
        log.purge(entry(4).log_id).await.unwrap();
        assert!(log.limited_get_log_entries(3, 8).await.unwrap().is_empty());
        assert_eq!(log.limited_get_log_entries(5, 8).await.unwrap().len(), 3);
    }

    #[test]
    fn the_cache_of_entries_stays_within_its_limit() {
        let recent = of(0..2 * MAX_ENTRIES as u64);
        assert_eq!((recent.entries.len(), recent.bytes), (MAX_ENTRIES, 10 * MAX_ENTRIES));
        let mut recent = of(0..10);
        recent.push(entry(10), MAX_BYTES);
        assert_eq!(indexes(&recent, 9, 20, 100), None);
        assert_eq!(indexes(&recent, 10, 20, 100), Some(vec![10]));
        recent.push(entry(11), MAX_BYTES + 1);
        assert_eq!((recent.entries.len(), recent.bytes), (0, 0), "one that is too large for it is on disk");
        assert_eq!(indexes(&recent, 11, 20, 100), None);
    }
}
