//! One open RocksDB database of the node's state: opens it, holds its applied revision and caches, and removes its
//! directory once the database is replaced and unused.
//!
//! Invariant: `applied` is published only after the batch that reached it is committed, so every batch up to a
//! published `applied` is complete.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard, RwLock};
use quorate_core::model::{Revision, StoreId};
use quorate_runtime::log_warn;
use rocksdb::{Cache, ColumnFamily};

use super::super::StoreError;
use super::super::revision_bounds::ReadableRevisions;
use super::attribute_cache::AttributeCache;
use super::data_directory::{DataDirectory, GenerationId};
use super::database::{Database, engine, handle, read_meta, write_times_unknown_through};
use super::empty_ranges::EmptyRanges;
use super::key_values::ValueCache;
use super::keys::MetaRecord;
use super::mvcc::LATEST;
use super::options::{Family, StoreOptions};
use super::pins::Pins;
use super::store_cache::StoreCache;
use super::tuple_overlay::TupleOverlay;
use super::{durable_files, mvcc, options, schema_releases, values, wal_repair};

/// The format of the whole database: keys, values, column families. A newer format is refused.
const FORMAT: u32 = 1;

/// Returns the readable revisions of a database. Refuses a database that a later version wrote.
pub(super) fn read_retained(db: &Database) -> Result<ReadableRevisions, StoreError> {
    let missing = |what: &str| StoreError::Corrupt { location: "meta", what: format!("{what} is missing") };
    let format = read_meta(db, MetaRecord::Format)?.ok_or_else(|| missing("the format"))?;
    let format = values::decode_format(&format)?;
    if format != FORMAT {
        return Err(StoreError::Engine(format!(
            "the data has format {format}, but this version reads format {FORMAT}: use the version that wrote it"
        )));
    }
    let revision = |meta, what| values::decode_revision(&read_meta(db, meta)?.ok_or_else(|| missing(what))?);
    Ok(ReadableRevisions {
        oldest: revision(MetaRecord::OldestRevision, "the oldest revision")?,
        applied: revision(MetaRecord::AppliedRevision, "the applied revision")?,
    })
}

/// An open database in its generation's directory.
pub(super) struct DatabaseInstance {
    /// Closed before the directory is released: fields are dropped in order.
    db: Database,
    applied: AtomicU64,
    oldest: AtomicU64,
    /// Whether tuples are indexed by expiration time.
    expirations: AtomicBool,
    /// The last revision whose time is unknown; the highest number while no times are kept.
    write_times: AtomicU64,
    pins: Arc<Pins>,
    /// The revision of each store's newest schema, cached on first use, because every check needs it.
    schemas: RwLock<HashMap<StoreId, Revision>>,
    /// Whether any store ever had schema releases.
    has_releases: AtomicBool,
    /// The newest schema releases of each store, cached on first use.
    releases: RwLock<HashMap<StoreId, Option<schema_releases::DatedReleases>>>,
    /// The cache of stores that were looked up.
    stores: StoreCache,
    values: ValueCache,
    empty_ranges: EmptyRanges,
    /// Only the writer uses it.
    attributes: Mutex<AttributeCache>,
    /// The empty overlay of the last batch, for its buffers.
    spare_overlay: Mutex<TupleOverlay>,
    files: InstanceFiles,
}

struct InstanceFiles {
    id: GenerationId,
    directory: Arc<DataDirectory>,
    retired: AtomicBool,
}

impl Drop for InstanceFiles {
    fn drop(&mut self) {
        if self.retired.load(Ordering::Acquire) {
            // What cannot be removed now is removed when the store is opened next.
            if let Err(error) = durable_files::remove_directory(&self.directory.generation(self.id)) {
                log_warn!(%error, "the files of a replaced generation stay until the next start");
            }
        }
    }
}

impl DatabaseInstance {
    /// Creates the first database of an empty data directory.
    pub(super) fn create(
        directory: &Arc<DataDirectory>,
        store: &StoreOptions,
        cache: &Cache,
    ) -> Result<Self, StoreError> {
        let path = directory.creating();
        durable_files::remove_directory(&path)?;
        let db = open_database(&path, store, cache)?;
        let mut batch = rocksdb::WriteBatch::default();
        let meta = handle(&db, Family::Meta);
        batch.put_cf(meta, MetaRecord::Format.key(), values::encode_format(FORMAT));
        batch.put_cf(meta, MetaRecord::AppliedRevision.key(), values::encode_revision(Revision::ZERO));
        batch.put_cf(meta, MetaRecord::OldestRevision.key(), values::encode_revision(Revision::ZERO));
        db.write(batch).map_err(engine)?;
        // Flushed to a table file, so that these records survive any damage to the write-ahead log.
        db.flush_cf(meta).map_err(engine)?;
        drop(db);
        directory.finish_creating()?;
        Self::open(directory, GenerationId::FIRST, store, cache)
    }

    /// Opens the database of a generation.
    pub(super) fn open(
        directory: &Arc<DataDirectory>,
        id: GenerationId,
        store: &StoreOptions,
        cache: &Cache,
    ) -> Result<Self, StoreError> {
        let path = directory.generation(id);
        if !path.join("CURRENT").is_file() {
            let what = format!("{} contains no database", path.display());
            return Err(StoreError::Corrupt { location: "the data directory", what });
        }
        Self::from_database(open_database(&path, store, cache)?, directory, id)
    }

    /// Opens the files of a checkpoint in `path`, only to read them.
    pub(super) fn read_only(
        directory: &Arc<DataDirectory>,
        path: &Path,
        store: &StoreOptions,
        cache: &Cache,
    ) -> Result<Self, StoreError> {
        Self::from_database(open_read_only(path, store, cache)?, directory, GenerationId::FIRST)
    }

    fn from_database(db: Database, directory: &Arc<DataDirectory>, id: GenerationId) -> Result<Self, StoreError> {
        let ReadableRevisions { oldest, applied } = read_retained(&db)?;
        let oldest = AtomicU64::new(oldest.index());
        let applied = AtomicU64::new(applied.index());
        let expirations = AtomicBool::new(read_meta(&db, MetaRecord::Expirations)?.is_some());
        let write_times = AtomicU64::new(write_times_unknown_through(&db)?.unwrap_or(LATEST).index());
        let has_releases = AtomicBool::new(schema_releases::any(&db)?);
        let files = InstanceFiles { id, directory: Arc::clone(directory), retired: AtomicBool::new(false) };
        let pins = Arc::default();
        let schemas = RwLock::default();
        let releases = RwLock::default();
        let stores = StoreCache::default();
        let (values, spare_overlay) = Default::default();
        Ok(Self {
            db,
            applied,
            oldest,
            expirations,
            write_times,
            pins,
            schemas,
            has_releases,
            releases,
            stores,
            values,
            empty_ranges: EmptyRanges::default(),
            attributes: Mutex::default(),
            spare_overlay,
            files,
        })
    }

    pub(super) fn id(&self) -> GenerationId {
        self.files.id
    }

    pub(super) fn db(&self) -> &Database {
        &self.db
    }

    pub(super) fn handle(&self, family: Family) -> &ColumnFamily {
        handle(&self.db, family)
    }

    pub(super) fn pins(&self) -> &Arc<Pins> {
        &self.pins
    }

    pub(super) fn applied(&self) -> Revision {
        Revision::new(self.applied.load(Ordering::Acquire))
    }

    /// Makes committed revisions visible to readers.
    pub(super) fn publish(&self, retained: ReadableRevisions) {
        // Stored in the reverse order of reading, so that no reader sees `oldest` above `applied`.
        self.applied.store(retained.applied.index(), Ordering::Release);
        self.oldest.store(retained.oldest.index(), Ordering::Release);
    }

    /// Whether new tuples are indexed by expiration time.
    pub(super) fn indexes_expirations(&self) -> bool {
        self.expirations.load(Ordering::Acquire)
    }

    /// Starts to index new tuples by expiration time.
    pub(super) fn index_expirations(&self) {
        self.expirations.store(true, Ordering::Release);
    }

    /// The last revision whose time is unknown, if the times of writes are kept.
    pub(super) fn write_times(&self) -> Option<Revision> {
        Some(Revision::new(self.write_times.load(Ordering::Acquire))).filter(|through| *through != LATEST)
    }

    /// Starts to keep the times of writes, except for those up to `unknown`.
    pub(super) fn keep_write_times(&self, unknown: Revision) {
        self.write_times.store(unknown.index(), Ordering::Release);
    }

    /// The cache of stores that were looked up.
    pub(super) fn stores(&self) -> &StoreCache {
        &self.stores
    }

    pub(super) fn values(&self) -> &ValueCache {
        &self.values
    }

    pub(super) fn empty_ranges(&self) -> &EmptyRanges {
        &self.empty_ranges
    }

    pub(super) fn attributes(&self) -> MutexGuard<'_, AttributeCache> {
        self.attributes.lock()
    }

    pub(super) fn spare_overlay(&self) -> MutexGuard<'_, TupleOverlay> {
        self.spare_overlay.lock()
    }

    /// The revision of the newest schema of `store`. It may be newer than the published revision.
    pub(super) fn newest_schema(&self, store: StoreId) -> Result<Option<Revision>, StoreError> {
        if let Some(known) = self.schemas.read().get(&store) {
            return Ok(Some(*known));
        }
        let found = mvcc::newest_version(&self.db, Family::Schemas, store, LATEST, |at, _| Ok(at))?;
        // A schema written since the read is in the cache already, and wins.
        Ok(found.map(|found| self.note_schema(store, found)))
    }

    /// Notes that a schema was or will be written at `at`, and returns the newest schema's revision. Must be called
    /// before the write is published.
    pub(super) fn note_schema(&self, store: StoreId, at: Revision) -> Revision {
        let mut schemas = self.schemas.write();
        let newest = schemas.entry(store).or_insert(at);
        *newest = at.max(*newest);
        *newest
    }

    /// Whether any store ever had schema releases.
    pub(super) fn has_releases(&self) -> bool {
        self.has_releases.load(Ordering::Acquire)
    }

    /// The newest schema releases of `store`. They may be newer than the published revision.
    pub(super) fn newest_releases(&self, store: StoreId) -> Result<Option<schema_releases::DatedReleases>, StoreError> {
        if !self.has_releases() {
            return Ok(None);
        }
        if let Some(known) = self.releases.read().get(&store) {
            return Ok(known.clone());
        }
        let found = schema_releases::newest(&self.db, store, LATEST)?;
        // Releases written since the read are in the cache already, and win.
        Ok(self.releases.write().entry(store).or_insert(found).clone())
    }

    /// Notes that a store's schema releases were or will be replaced. Must be called before the write is published.
    pub(super) fn note_releases(&self, store: StoreId, newest: schema_releases::DatedReleases) {
        self.releases.write().insert(store, Some(newest));
        self.has_releases.store(true, Ordering::Release);
    }

    /// Drops what is cached about the schemas of a store whose data is removed.
    pub(super) fn forget_schemas(&self, store: StoreId) {
        self.schemas.write().remove(&store);
        self.releases.write().remove(&store);
    }

    pub(super) fn retained(&self) -> ReadableRevisions {
        let oldest = Revision::new(self.oldest.load(Ordering::Acquire));
        ReadableRevisions { oldest, applied: self.applied() }
    }

    /// Marks the files for removal, which happens when the last view is dropped.
    pub(super) fn retire(&self) {
        self.files.retired.store(true, Ordering::Release);
    }
}

fn open_database(path: &Path, store: &StoreOptions, cache: &Cache) -> Result<Database, StoreError> {
    wal_repair::end_at_holes(path)?;
    Database::open_cf_descriptors(&options::database(store)?, path, options::families(store, cache)).map_err(unopened)
}

/// Converts an error of opening a database: a file that the database names and that is missing counts as damage, too.
fn unopened(error: rocksdb::Error) -> StoreError {
    match engine(error) {
        StoreError::Engine(what) if what.contains("No such file") => {
            StoreError::Corrupt { location: "the database files", what }
        }
        other => other,
    }
}

/// Opens only the metadata records of a database, without changing it. The other families would load the indexes and filters
/// of all their files, beside those of the live database.
pub(super) fn open_meta(path: &Path, store: &StoreOptions) -> Result<Database, StoreError> {
    Database::open_cf_for_read_only(&options::database(store)?, path, [Family::Meta.name()], false).map_err(engine)
}

/// Opens a database without changing it.
pub(super) fn open_read_only(path: &Path, store: &StoreOptions, cache: &Cache) -> Result<Database, StoreError> {
    let families = options::families(store, cache);
    Database::open_cf_descriptors_read_only(&options::database(store)?, path, families, false).map_err(engine)
}
