//! Stores the Raft log in RocksDB (the implementation of `LogDevice` that nodes use), and runs the thread that frees
//! the disk space of purged entries.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use parking_lot::Mutex;
use quorate_runtime::config::buffer_size;
use quorate_runtime::log_warn;
use quorate_storage::store::{EngineHealth, rewrite_files};
use rocksdb::{
    BlockBasedOptions, ColumnFamilyDescriptor, CompactOptions, DB, DBCompressionType, DBRecoveryMode, LogLevel,
    Options, ReadOptions, WriteBatch,
};

use super::device::{Completion, EntryVisitor, LogChange, LogDevice, LogError, LogSpace};
use super::flusher::{Flusher, LogCounters};
use super::keys;
use super::sync_position::{SyncFile, SyncPosition};

/// On a smaller disk, files do not take their space in advance. That makes syncs cheaper, but in steps of 70 MB.
const MIN_PREALLOCATING_DISK_BYTES: u64 = 4 << 30;

/// A log database and the thread that syncs it.
pub(crate) struct RocksDevice {
    // Declared before the database handle that they share: the flusher finishes its last fsync, and the trimmer its
    // current work, before the database closes.
    flusher: Flusher,
    trimmer: Trimmer,
    db: Arc<DB>,
    /// The index after the last entry. It may be too low, but is never too high.
    end: Arc<AtomicU64>,
    /// The position that was synced before the database was opened.
    found: Option<SyncPosition>,
}

impl RocksDevice {
    /// Opens or creates the database in `dir`. One process at a time: RocksDB holds a lock file.
    pub(crate) fn open(dir: &Path, counters: Arc<LogCounters>) -> Result<Self, LogError> {
        let device = Self::open_remains(dir, counters)?;
        require_sync_file(&device.db, device.found.is_some())?;
        Ok(device)
    }

    /// As [`RocksDevice::open`], also if the record of the synced end is lost.
    pub(super) fn open_remains(dir: &Path, counters: Arc<LogCounters>) -> Result<Self, LogError> {
        std::fs::create_dir_all(dir)?;
        let (mark, found) = SyncFile::open(dir)?;
        // Recovers up to the first damage: a power cut leaves damage after the last synced write, in the last file or
        // in the one before. `synced` detects damage before that point. Without its record, as in a log of earlier
        // versions, any damage except a torn end may be a loss, and is refused.
        let recovery = match found {
            Some(_) => DBRecoveryMode::PointInTime,
            None => DBRecoveryMode::TolerateCorruptedTailRecords,
        };
        let preallocates = crate::disk::space_of(dir)?.total_bytes >= MIN_PREALLOCATING_DISK_BYTES;
        let db = Arc::new(DB::open_cf_descriptors(&options(recovery, preallocates)?, dir, families())?);
        let last = db.latest_sequence_number();
        let synced = found.map_or(0, |synced| synced.sequence);
        if last < synced {
            return Err(LogError::Lost { found: last, synced });
        }
        let end = Arc::new(AtomicU64::new(0));
        let flusher = Flusher::start(Arc::clone(&db), Arc::clone(&end), mark, counters).map_err(LogError::Thread)?;
        let trimmer = Trimmer { db: Arc::clone(&db), thread: Mutex::new(None) };
        let device = Self { flusher, trimmer, db, end, found };
        device.end.store(device.last_index()?.map_or(0, |last| last + 1), Ordering::Release);
        Ok(device)
    }

    fn last_index(&self) -> io::Result<Option<u64>> {
        let mut entries = self.entries(&keys::entry(0), &keys::entries_end());
        entries.seek_to_last();
        entries.status().map_err(io::Error::other)?;
        Ok(entries.key().and_then(keys::index_of))
    }

    fn family(&self, space: LogSpace) -> Arc<rocksdb::BoundColumnFamily<'_>> {
        let name = match space {
            LogSpace::Entries => keys::ENTRIES,
            LogSpace::Records => keys::META,
        };
        self.db.cf_handle(name).expect("the database was opened with all its column families")
    }

    fn entries(&self, from: &[u8], end: &[u8]) -> rocksdb::DBRawIterator<'_> {
        let mut options = ReadOptions::default();
        // Whoever needs an entry from a file reads it once.
        options.fill_cache(false);
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(end);
        self.db.raw_iterator_cf_opt(&self.family(LogSpace::Entries), options)
    }
}

/// Refuses a log that had a record of its synced end and has none now: a cut end would pass for a torn one.
fn require_sync_file(db: &DB, is_present: bool) -> Result<(), LogError> {
    let records = db.cf_handle(keys::META).expect("the database was opened with all its column families");
    let key = keys::record(keys::Record::HasSyncFile);
    match (db.get_cf(&records, key)?.is_some(), is_present) {
        (true, false) => Err(LogError::SyncFileLost),
        (false, true) => {
            db.put_cf(&records, key, b"")?;
            // Into a table file: the mark must not be in the write-ahead log whose loss it helps to find.
            db.flush_wal(true)?;
            Ok(db.flush_cf(&records)?)
        }
        (true, true) | (false, false) => Ok(()),
    }
}

impl LogDevice for RocksDevice {
    fn write(&self, changes: Vec<LogChange>) -> io::Result<()> {
        self.flusher.check()?;
        let mut batch = WriteBatch::default();
        let mut log_end = self.end.load(Ordering::Acquire);
        for change in &changes {
            match change {
                LogChange::Put { space, key, value } => {
                    batch.put_cf(&self.family(*space), key, value);
                    let index = keys::index_of(key).filter(|_| *space == LogSpace::Entries);
                    log_end = index.map_or(log_end, |index| index + 1);
                }
                LogChange::RemoveEntries { from, end } => {
                    batch.delete_range_cf(&self.family(LogSpace::Entries), from.as_slice(), end.as_slice());
                    let cut = keys::index_of(from).filter(|_| end.as_slice() >= keys::entries_end().as_slice());
                    log_end = cut.map_or(log_end, |cut| log_end.min(cut));
                }
            }
        }
        // A sync that begins in between must not count as covering more than it does.
        self.end.fetch_min(log_end, Ordering::AcqRel);
        self.db.write(batch).map_err(io::Error::other)?;
        self.end.store(log_end, Ordering::Release);
        Ok(())
    }

    fn sync(&self, done: Completion) {
        self.flusher.submit(done);
    }

    fn engine_health(&self) -> EngineHealth {
        EngineHealth::of(self.db.as_ref())
    }

    fn trim(&self, end: &[u8]) {
        self.trimmer.trim(end);
    }

    fn rewrite_files(&self) -> io::Result<()> {
        let (entries, records) = (self.family(LogSpace::Entries), self.family(LogSpace::Records));
        let touch = || self.db.put_cf(&records, keys::record(keys::Record::HasSyncFile), b"");
        rewrite_files(self.db.as_ref(), &[&entries, &records], &touch).map_err(io::Error::other)
    }

    fn get(&self, space: LogSpace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.db.get_cf(&self.family(space), key).map_err(io::Error::other)
    }

    fn scan(&self, from: &[u8], end: &[u8], visit: EntryVisitor<'_>) -> io::Result<()> {
        let mut entries = self.entries(from, end);
        entries.seek_to_first();
        while let Some((key, value)) = entries.item() {
            if visit(key, value).is_break() {
                return Ok(());
            }
            entries.next();
        }
        entries.status().map_err(io::Error::other)
    }

    fn table_files(&self) -> io::Result<Vec<PathBuf>> {
        let files = self.db.live_files().map_err(io::Error::other)?;
        Ok(files.iter().map(|file| self.db.path().join(file.name.trim_start_matches('/'))).collect())
    }

    fn synced_end(&self) -> Option<u64> {
        self.found.map(|synced| synced.end)
    }

    fn last(&self, from: &[u8], end: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let mut entries = self.entries(from, end);
        entries.seek_to_last();
        entries.status().map_err(io::Error::other)?;
        Ok(entries.value().map(<[u8]>::to_vec))
    }
}

/// Rewrites the files that hold removed entries. Entries removed by a marker stay on disk until their files are
/// rewritten, and the engine would do that by itself only after some more tens of megabytes.
struct Trimmer {
    db: Arc<DB>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Trimmer {
    /// Starts trimming, unless it is already running: the next call handles the entries that this call misses.
    fn trim(&self, end: &[u8]) {
        let mut thread = self.thread.lock();
        if thread.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return;
        }
        let db = Arc::clone(&self.db);
        let end = end.to_vec();
        let trim = move || {
            let mut options = CompactOptions::default();
            options.set_exclusive_manual_compaction(false);
            // A new write-ahead log begins now. A power cut must not remove the end of the old one.
            if let Err(error) = db.flush_wal(true) {
                log_warn!(%error, "purged entries stay in the files of the log, since the log cannot be synced");
                return;
            }
            if let Some(entries) = db.cf_handle(keys::ENTRIES) {
                db.compact_range_cf_opt(&entries, Some(keys::entry(0)), Some(end), &options);
            }
        };
        match std::thread::Builder::new().name("log-trim".into()).spawn(trim) {
            Ok(begun) => *thread = Some(begun),
            Err(error) => log_warn!(%error, "purged entries stay in the files of the log for now"),
        }
    }
}

impl Drop for Trimmer {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.get_mut().take() {
            // The next purge handles the entries that the cancelled trimming leaves.
            self.db.cancel_all_background_work(false);
            let _ = thread.join();
        }
    }
}

fn options(recovery: DBRecoveryMode, preallocates: bool) -> Result<Options, rocksdb::Error> {
    // Each write-ahead log names its predecessor and how far that went, so that a lost end at a record boundary also
    // ends the log. The binding has no setter for this option.
    let without_setters = format!("track_and_verify_wals=true;allow_fallocate={preallocates}");
    let mut options = Options::default().get_options_from_string(without_setters)?;
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    // Writes stay in memory until the flusher syncs them: unsynced writes are really lost after a kill, so every crash
    // test also tests durability.
    options.set_manual_wal_flush(true);
    options.set_wal_recovery_mode(recovery);
    options.set_recycle_log_file_num(0);
    // The write-ahead log is kept as long as some of its data is only in memory. The metadata records are few, and would
    // stay in memory until hundreds of megabytes of log had gathered, which would be kept, and read at each start.
    options.set_atomic_flush(true);
    options.set_max_total_wal_size(256 << 20);
    // At the level `Info`, RocksDB adds its statistics to the file LOG every ten minutes.
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(1 << 20);
    options.set_max_background_jobs(2);
    Ok(options)
}

fn families() -> Vec<ColumnFamilyDescriptor> {
    let mut entries = Options::default();
    entries.set_write_buffer_size(buffer_size(32 << 20));
    entries.set_compression_type(DBCompressionType::Lz4);
    let mut table = BlockBasedOptions::default();
    table.set_block_size(32 << 10);
    entries.set_block_based_table_factory(&table);
    let meta = Options::default();
    vec![ColumnFamilyDescriptor::new(keys::ENTRIES, entries), ColumnFamilyDescriptor::new(keys::META, meta)]
}

#[cfg(test)]
mod power_cuts;

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    fn bytes_below(dir: &Path) -> u64 {
        let files = std::fs::read_dir(dir).unwrap();
        files.filter_map(|file| file.unwrap().metadata().ok()).map(|metadata| metadata.len()).sum()
    }

    pub(super) fn open(dir: &Path) -> RocksDevice {
        RocksDevice::open(dir, Arc::default()).unwrap()
    }

    pub(super) fn synced(device: &RocksDevice) {
        let (sender, done) = std::sync::mpsc::channel();
        device.sync(Box::new(move |outcome| sender.send(outcome.is_ok()).unwrap()));
        assert!(done.recv().unwrap());
    }

    #[test]
    fn the_diagnostic_file_is_rotated_and_gets_no_routine_lines() {
        let dir = tempfile::tempdir().unwrap();
        let device = open(dir.path());
        device.rewrite_files().unwrap();
        drop(device);
        let text = std::fs::read_to_string(dir.path().join("LOG")).unwrap();
        assert!(text.contains("max_log_file_size: 1048576") && !text.contains("EVENT_LOG"), "{text}");
        let counted = crate::log_retention::size_of(dir.path());
        std::fs::write(dir.path().join("LOG.old.1"), text).unwrap();
        assert_eq!(crate::log_retention::size_of(dir.path()), counted, "it is no part of the log's budget");
    }

    /// Tests a log of earlier versions: its files did not name their predecessors, and no synced position was recorded.
    #[test]
    fn a_log_of_earlier_versions_is_taken_up() {
        let dir = tempfile::tempdir().unwrap();
        let mut before = Options::default();
        before.create_if_missing(true);
        before.create_missing_column_families(true);
        before.set_manual_wal_flush(true);
        for index in 0..3 {
            let db = DB::open_cf_descriptors(&before, dir.path(), families()).unwrap();
            db.put_cf(&db.cf_handle(keys::ENTRIES).unwrap(), keys::entry(index), b"entry").unwrap();
            db.flush_wal(true).unwrap();
        }
        for index in 3..6 {
            let device = open(dir.path());
            let put = LogChange::Put { space: LogSpace::Entries, key: keys::entry(index).to_vec(), value: vec![1] };
            device.write(vec![put]).unwrap();
            synced(&device);
        }
        let device = open(dir.path());
        assert_eq!((device.last_index().unwrap(), device.synced_end()), (Some(5), Some(6)));
    }

    #[test]
    fn a_purge_frees_disk_space_and_keeps_the_other_entries() {
        const MIB: usize = 1 << 20;
        let dir = tempfile::tempdir().unwrap();
        let device = open(dir.path());
        let value = |index: u64| -> Vec<u8> {
            let mut state = index + 1;
            // Data that does not compress.
            let next = |_| {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                state as u8
            };
            (0..MIB).map(next).collect()
        };
        for index in 0..100 {
            let put = |space, key: Vec<u8>| LogChange::Put { space, key, value: value(index) };
            let record = LogChange::Put { space: LogSpace::Records, key: b"a".to_vec(), value: vec![index as u8] };
            device.write(vec![put(LogSpace::Entries, keys::entry(index).to_vec()), record]).unwrap();
        }
        synced(&device);
        assert!(bytes_below(dir.path()) > 90 * MIB as u64);
        let end = keys::entry(97);
        let remove = LogChange::RemoveEntries { from: keys::entry(0).to_vec(), end: end.to_vec() };
        device.write(vec![remove]).unwrap();
        device.trim(&end);
        let begin = Instant::now();
        while bytes_below(dir.path()) > 8 * MIB as u64 {
            assert!(begin.elapsed() < Duration::from_secs(60), "{} bytes are left", bytes_below(dir.path()));
            std::thread::sleep(Duration::from_millis(10));
        }
        drop(device);
        let device = open(dir.path());
        for index in 96..100 {
            let found = device.get(LogSpace::Entries, &keys::entry(index)).unwrap();
            assert_eq!(found, (index > 96).then(|| value(index)), "{index}");
        }
        assert_eq!(device.get(LogSpace::Records, b"a").unwrap(), Some(vec![99]));
    }
}
