//! Full compaction: rewrites all files of a database, so that no file keeps a record that was deleted before.
//!
//! RocksDB's binding reports no error of a compaction, and open iterators keep replaced files. So success is verified on
//! the directory: every write-ahead log and table file from before must be gone.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::model::Revision;
use rocksdb::{
    AsColumnFamilyRef, BottommostLevelCompaction, CompactOptions, DBWithThreadMode, FlushOptions, ThreadMode,
};

use super::super::{EngineHealth, StoreError};
use super::database::{engine, read_meta};
use super::instance::DatabaseInstance;
use super::keys::MetaRecord;
use super::options::Family;
use super::{RocksStore, durable_files};

/// How long a reader or a checkpoint may keep a replaced file, and how often that is checked.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);
const REMOVAL_INTERVAL: Duration = Duration::from_millis(20);

/// The full compaction of a state whose history is collected up to a revision.
pub struct FullCompaction {
    pub(super) store: Arc<RocksStore>,
    pub(super) generation: Arc<DatabaseInstance>,
    /// Afterwards, the state's files hold nothing that was deleted or replaced up to this revision.
    pub through: Revision,
}

impl FullCompaction {
    /// Takes as long as rewriting the whole state once or twice. Reads and writes continue meanwhile.
    pub fn run(&self) -> Result<(), StoreError> {
        let db = self.generation.db();
        let families = Family::ALL.map(|family| self.generation.handle(family));
        let missing = || StoreError::Corrupt { location: "meta", what: "the format is missing".to_owned() };
        let format = read_meta(db, MetaRecord::Format)?.ok_or_else(missing)?;
        let touch = || db.put_cf(self.generation.handle(Family::Meta), MetaRecord::Format.key(), &format);
        rewrite_files(db, &families, &touch)?;
        // The MANIFEST still has the first and last keys of the replaced files. Each flush starts a new one: see `options`.
        let manifests = files(db, |name| name.starts_with("MANIFEST-"))?;
        flush(db, &families, &touch)?;
        await_removal(|| Ok(manifests.iter().find(|path| path.exists()).cloned()))
    }

    /// Fails if the data directory has another state than the compacted one.
    pub fn verify_generation(&self) -> Result<(), StoreError> {
        const MESSAGE: &str = "a snapshot from another node has replaced the state, and files of both may be left";
        let is_alone = self.store.directory.generations()? == [self.generation.id()];
        if is_alone { Ok(()) } else { Err(StoreError::Engine(MESSAGE.to_owned())) }
    }

    /// Ends [`FullCompaction::run`] soon, with an error. Only for a node that stops: the database compacts no more.
    pub fn cancel(&self) {
        self.generation.db().cancel_all_background_work(false);
    }
}

/// Writes a record again as it is. A flush of empty memtables would keep the write-ahead log and the MANIFEST.
type Touch<'a> = &'a dyn Fn() -> Result<(), rocksdb::Error>;

/// Replaces all write-ahead logs and table files of `db`, which has these `families`.
pub fn rewrite_files<T: ThreadMode, F: AsColumnFamilyRef>(
    db: &DBWithThreadMode<T>,
    families: &[&F],
    touch: Touch<'_>,
) -> Result<(), StoreError> {
    let live = || -> Result<Vec<PathBuf>, StoreError> {
        let tables = db.live_files().map_err(engine)?;
        Ok(tables.iter().map(|table| db.path().join(table.name.trim_start_matches('/'))).collect())
    };
    let errors = EngineHealth::of(db).background_errors;
    let logs = files(db, |name| name.ends_with(".log"))?;
    flush(db, families, touch)?;
    let old_tables = live()?;
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    // A file that is only moved to the bottom level keeps its tombstones, which contain the deleted keys.
    options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    for family in families {
        db.compact_range_cf_opt(*family, None::<&[u8]>, None::<&[u8]>, &options);
    }
    if EngineHealth::of(db).background_errors > errors || live()?.iter().any(|table| old_tables.contains(table)) {
        let path = db.path().display();
        return Err(StoreError::Engine(format!("RocksDB did not rewrite all files in {path}; see the file LOG there")));
    }
    let tables = files(db, |name| name.ends_with(".sst"))?;
    await_removal(|| {
        let live = live()?;
        Ok(logs.iter().chain(&tables).find(|path| !live.contains(path) && path.exists()).cloned())
    })
}

fn flush<T: ThreadMode, F: AsColumnFamilyRef>(
    db: &DBWithThreadMode<T>,
    families: &[&F],
    touch: Touch<'_>,
) -> Result<(), StoreError> {
    touch().map_err(engine)?;
    // A new write-ahead log begins now. A power cut must not remove the end of the old one.
    db.flush_wal(true).map_err(engine)?;
    db.flush_cfs_opt(families, &FlushOptions::default()).map_err(engine)
}

fn files<T: ThreadMode>(db: &DBWithThreadMode<T>, is_wanted: fn(&str) -> bool) -> Result<Vec<PathBuf>, StoreError> {
    let names = durable_files::names(db.path())?;
    Ok(names.into_iter().filter(|name| is_wanted(name)).map(|name| db.path().join(name)).collect())
}

/// Waits until `leftover` finds no file any more.
pub fn await_removal(leftover: impl Fn() -> Result<Option<PathBuf>, StoreError>) -> Result<(), StoreError> {
    let began = Instant::now();
    while let Some(path) = leftover()? {
        if began.elapsed() >= REMOVAL_TIMEOUT {
            let user = "a long read, a backup or the transfer of a snapshot";
            return Err(StoreError::Engine(format!("{} is still in use by {user}; repeat later", path.display())));
        }
        std::thread::sleep(REMOVAL_INTERVAL);
    }
    Ok(())
}
