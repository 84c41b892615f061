//! `RocksStore`, the entry point of the durable storage: tracks which generation (database directory) is live, admits
//! one writer at a time, and has the operations on the whole database.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use quorate_core::model::{Revision, StoreId, StoreName, StoreRecord, StoreRef, StoreUlid, TimestampMs};
use quorate_runtime::log_info;
use rocksdb::{Cache, properties};

use super::super::writer::WriterSlot;
use super::super::{
    ChangeRecord, CheckpointInfo, CheckpointStore, CommitObserver, ExpiredChanges, ExpiredPage, ExpiringTuple,
    FileEntry, Footprint, KeyValueVisitor, KeyValues, MetaKey, ReadView, StateStore, StoreCatalog, StoreError,
};
use super::batch::{RocksBatch, meta_record};
use super::data_directory::{DataDirectory, GenerationId};
use super::database::{engine, read_meta};
use super::instance::DatabaseInstance;
use super::options::{Family, StoreOptions};
use super::view::RocksView;
use super::{changelog, checkpoint, expiration_index, key_values, store_catalog, write_times};

/// A store in a directory. A committed batch survives a crash of the process at once, and a power cut after
/// [`RocksStore::sync`] or a little later.
pub struct RocksStore {
    pub(super) live: RwLock<Arc<DatabaseInstance>>,
    pub(super) writer: WriterSlot,
    pub(super) directory: Arc<DataDirectory>,
    pub(super) options: StoreOptions,
    pub(super) cache: Cache,
}

impl RocksStore {
    /// Opens the store in `dir`, which is created if it is missing. Finishes or undoes any operation that a crash
    /// interrupted.
    pub fn open(dir: &Path, options: StoreOptions) -> Result<Self, StoreError> {
        let cache = Cache::new_lru_cache(options.block_cache_bytes);
        let directory = Arc::new(DataDirectory::open(dir)?);
        let generation = match directory.current()? {
            Some(id) => DatabaseInstance::open(&directory, id, &options, &cache)?,
            None => first_generation(&directory, &options, &cache)?,
        };
        let removed = directory.remove_leftovers(generation.id())?;
        log_info!(dir = %dir.display(), applied = %generation.applied(), removed, "opened the state");
        Ok(Self { live: RwLock::new(Arc::new(generation)), writer: WriterSlot::default(), directory, options, cache })
    }

    /// Opens the checkpoint in `dir`, which gains a lock file and nothing else. Every commit fails.
    pub fn open_checkpoint(dir: &Path, options: StoreOptions) -> Result<Self, StoreError> {
        let cache = Cache::new_lru_cache(options.block_cache_bytes);
        let directory = Arc::new(DataDirectory::open(dir)?);
        let generation = DatabaseInstance::read_only(&directory, dir, &options, &cache)?;
        Ok(Self { live: RwLock::new(Arc::new(generation)), writer: WriterSlot::default(), directory, options, cache })
    }

    /// The live generation. Each operation must read it only once, so that an install in between cannot mix two states.
    pub(super) fn generation(&self) -> Arc<DatabaseInstance> {
        Arc::clone(&self.live.read())
    }

    /// Makes all that was committed before the call survive a power cut, and returns the revision that is now safe.
    /// Entries of the log above it must be kept: they may be needed again.
    pub fn sync(&self) -> Result<Revision, StoreError> {
        let generation = self.generation();
        let applied = generation.applied();
        generation.db().flush_wal(true).map_err(engine)?;
        Ok(applied)
    }
}

/// The database of a directory without a pointer: a new one, or the one that a crash left just before the pointer was
/// written.
fn first_generation(
    directory: &Arc<DataDirectory>,
    options: &StoreOptions,
    cache: &Cache,
) -> Result<DatabaseInstance, StoreError> {
    let lost = |what: String| StoreError::Corrupt { location: "the data directory", what };
    let first = match directory.generations()?.as_slice() {
        [] => DatabaseInstance::create(directory, options, cache)?,
        [GenerationId::FIRST] => DatabaseInstance::open(directory, GenerationId::FIRST, options, cache)?,
        [_, ..] => {
            return Err(lost(
                "CURRENT is missing, but there is data: move the directory away, and join as a new node".into(),
            ));
        }
    };
    if first.applied() != Revision::ZERO {
        return Err(lost(format!("CURRENT is missing, but the data is at revision {}", first.applied())));
    }
    directory.write_pointer(first.id())?;
    directory.swap_pointer()?;
    Ok(first)
}

impl StoreCatalog for RocksStore {
    fn has_store(&self, store: StoreId) -> Result<bool, StoreError> {
        store_catalog::has(&self.generation(), store)
    }

    fn store(&self, store: StoreId) -> Result<Option<StoreRecord>, StoreError> {
        store_catalog::numbered_store(&self.generation(), store)
    }

    fn find_store(&self, called: &StoreRef) -> Result<Option<StoreRecord>, StoreError> {
        store_catalog::find(&self.generation(), called)
    }

    fn list_stores(&self, after: Option<&StoreName>, max_count: usize) -> Result<Vec<StoreRecord>, StoreError> {
        store_catalog::list(&self.generation(), after, max_count)
    }

    fn list_stores_by_id(&self, after: Option<StoreUlid>, max_count: usize) -> Result<Vec<StoreRecord>, StoreError> {
        store_catalog::list_by_id(&self.generation(), after, max_count)
    }

    fn deleted_stores(&self) -> Result<Vec<StoreId>, StoreError> {
        store_catalog::deleted(&self.generation(), self.applied(), usize::MAX)
    }
}

impl KeyValues for RocksStore {
    fn kept(&self, store: StoreId, from: &[u8], until: &[u8], visit: KeyValueVisitor<'_>) -> Result<(), StoreError> {
        key_values::visit(&self.generation(), store, from, until, visit)
    }

    fn stored_value(&self, store: StoreId, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        key_values::get(&self.generation(), &key_values::disk_key(store, key))
    }

    fn cached_value(&self, store: StoreId, key: u8) -> Result<Option<Vec<u8>>, StoreError> {
        let generation = self.generation();
        generation.values().get(&generation, key_values::disk_key(store, &[key]))
    }
}

impl StateStore for RocksStore {
    type Batch<'a> = RocksBatch<'a>;

    fn meta(&self, key: MetaKey) -> Result<Option<Vec<u8>>, StoreError> {
        read_meta(self.generation().db(), meta_record(key))
    }

    fn applied(&self) -> Revision {
        self.generation().applied()
    }

    fn oldest(&self) -> Revision {
        self.generation().retained().oldest
    }

    fn expired(
        &self,
        after: Option<&ExpiringTuple>,
        until: TimestampMs,
        max_count: usize,
    ) -> Result<ExpiredPage, StoreError> {
        expiration_index::expired(&self.generation(), after, until, max_count)
    }

    fn count_expired(
        &self,
        after: Option<&ExpiringTuple>,
        until: TimestampMs,
        max_count: usize,
    ) -> Result<usize, StoreError> {
        expiration_index::count(&self.generation(), after, until, max_count)
    }

    fn footprint(&self) -> Footprint {
        let generation = self.generation();
        let of = |family, name: &properties::PropName| {
            // A value that the engine does not know counts as zero: these figures are only for display.
            let value = generation.db().property_int_value_cf(generation.handle(family), name);
            value.ok().flatten().unwrap_or(0)
        };
        let all = |name| Family::ALL.map(|family| of(family, name)).iter().sum();
        Footprint {
            memtables: all(properties::CUR_SIZE_ALL_MEM_TABLES),
            // One cache for all families.
            block_cache: of(Family::TuplesByResource, properties::BLOCK_CACHE_USAGE),
            files: all(properties::TOTAL_SST_FILES_SIZE),
            pending_compaction: all(properties::ESTIMATE_PENDING_COMPACTION_BYTES),
            ..Footprint::default()
        }
    }

    fn view(&self, store: StoreId, revision: Revision) -> Result<Arc<dyn ReadView>, StoreError> {
        let generation = self.generation();
        // Pins the revision first and only then checks that it is readable, because of the collector: see `gc`.
        let view = RocksView::new(Arc::clone(&generation), store, revision);
        generation.retained().check(revision)?;
        Ok(Arc::new(view))
    }

    fn changes(
        &self,
        store: StoreId,
        after: Revision,
        through: Revision,
        visit: &mut dyn FnMut(Revision, ChangeRecord) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.changes_at(store, after, through, &|_| true, visit)
    }

    fn changes_at(
        &self,
        store: StoreId,
        after: Revision,
        through: Revision,
        wanted: &dyn Fn(Revision) -> bool,
        visit: &mut dyn FnMut(Revision, ChangeRecord) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let generation = self.generation();
        // As for a view, the pin keeps the records after `after`.
        let _pin = generation.pins().pin(after);
        let retained = generation.retained();
        retained.check(through)?;
        retained.check(after)?;
        if after >= through {
            return Ok(());
        }
        changelog::visit(generation.db(), store, after, through, wanted, visit)
    }

    fn expired_changes(&self, store: StoreId) -> Result<ExpiredChanges, StoreError> {
        write_times::expired_changes(&self.generation(), store)
    }

    fn changed_within(&self, after: Revision, through: Revision) -> Result<bool, StoreError> {
        changelog::changed_within(self.generation().db(), after, through)
    }

    fn observe(&self, observer: Arc<dyn CommitObserver>) {
        self.writer.observe(observer);
    }

    fn batch(&self) -> RocksBatch<'_> {
        let permit = self.writer.take();
        RocksBatch::new(self.generation(), permit)
    }
}

impl CheckpointStore for RocksStore {
    fn engine_health(&self) -> crate::store::EngineHealth {
        crate::store::EngineHealth::of(self.generation().db())
    }

    fn checkpoint_after(
        &self,
        earlier: Option<(&Path, &[FileEntry])>,
        into: &Path,
    ) -> Result<CheckpointInfo, StoreError> {
        checkpoint::create(self.generation().db(), &self.options, earlier, into)
    }

    fn install(&self, from: &Path) -> Result<(), StoreError> {
        self.replace_by(from)
    }

    fn peek(&self, from: &Path, key: MetaKey) -> Result<Option<Vec<u8>>, StoreError> {
        checkpoint::peek(&self.options, from, meta_record(key))
    }

    fn table_files(&self) -> Result<Vec<PathBuf>, StoreError> {
        let generation = self.generation();
        let files = generation.db().live_files().map_err(engine)?;
        Ok(files.iter().map(|file| generation.db().path().join(file.name.trim_start_matches('/'))).collect())
    }
}
