//! Configures RocksDB ("the engine") for the node's state: column families, filters, caches, the write-ahead log.
//! Contains no policy of the store.
//!
//! The state may lose its newest batches in a power cut, because the Raft log brings them back; it must never have a
//! hole, because then a replay of the log would start above it. Hence:
//! - Recovery is point in time: replay of the write-ahead log ends at the first damage and what follows is dropped, in
//!   that file and in later ones. The mode `TolerateCorruptedTailRecords`, which forgives a torn tail in *every* file,
//!   would carry on with the next file and leave a hole where the tail was. Refusing to open would turn every power cut
//!   into a rebuilt node.
//! - Damage that the engine does not recognize is cut off first: see `wal_repair`.
//! - Each write-ahead log names its predecessor and where that ended. So a tail lost at a record's boundary, which no
//!   checksum shows, ends the replay as well.
//! - Column families are flushed together, so what is in table files is a whole number of batches even without any log.

use quorate_runtime::config::buffer_size;
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, DBRecoveryMode, LogLevel, Options,
    SliceTransform,
};

use super::super::{ScanOrder, StoreError};
use super::keys;

/// A table file of tuples is compacted if it has this many deletions within [`DELETION_WINDOW`] consecutive entries. This
/// reclaims the space of collected history, and saves readers from skipping deletions.
const DELETIONS: usize = 512;
const DELETION_WINDOW: usize = 2048;
/// A table file of tuples is compacted if this part of all its entries are deletions.
const DELETED_PART: f64 = 0.5;

/// The size of the first level below the newest files. At this size, a compaction of the newest
/// rewrites about as much as they add: a full write buffer gives a file of some megabytes.
const LEVEL_BASE_BYTES: u64 = 32 << 20;

/// The newest files of tuples are compacted this many at a time, and those of the first level below them have this size, which
/// doubles from level to level. A compaction rewrites whole files, and one of the engine's usual 64 MiB has ten million tuples:
/// a load would spend more time on rewriting them than on its writes.
const NEWEST_TUPLE_FILES: i32 = 8;
const TUPLE_FILE_BYTES: u64 = 8 << 20;

/// The engine's settings for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreOptions {
    /// Memory for blocks, shared by all column families. Indexes and filters are not part of it.
    pub block_cache_bytes: usize,
    /// Memory for writes not yet in table files, all column families together. Briefly uses half as much again, while
    /// buffers are written to files.
    pub write_buffer_bytes: usize,
    /// Threads that flush and compact.
    pub background_jobs: u16,
    /// Keeps the write-ahead log in the process until [`RocksStore::sync`](super::RocksStore::sync): a killed process
    /// then loses what a power cut would. For tests.
    pub manual_wal_flush: bool,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            block_cache_bytes: buffer_size(256 << 20),
            write_buffer_bytes: buffer_size(64 << 20),
            background_jobs: 2,
            manual_wal_flush: false,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    TuplesByResource,
    TuplesBySubject,
    Schemas,
    Counters,
    Changelog,
    Meta,
    Requests,
    RequestOrder,
}

impl Family {
    pub(super) const ALL: [Self; 8] = [
        Self::TuplesByResource,
        Self::TuplesBySubject,
        Self::Schemas,
        Self::Counters,
        Self::Changelog,
        Self::Meta,
        Self::Requests,
        Self::RequestOrder,
    ];

    /// The name on disk.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::TuplesByResource => "tuples_by_resource",
            Self::TuplesBySubject => "tuples_by_subject",
            Self::Schemas => "schemas",
            Self::Counters => "counters",
            Self::Changelog => "changelog",
            Self::Meta => "meta",
            Self::Requests => "requests",
            Self::RequestOrder => "request_order",
        }
    }

    /// The family of tuples with keys in `order`.
    pub(super) fn of_tuples(order: ScanOrder) -> Self {
        match order {
            ScanOrder::ByResource => Self::TuplesByResource,
            ScanOrder::BySubject => Self::TuplesBySubject,
        }
    }

    fn options(self, store: &StoreOptions, cache: &Cache) -> Options {
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(cache);
        // Indexes and filters stay in memory, beside the cache: two to four bytes a tuple. In the cache, those of a
        // file with some million tuples would exceed a shard: each read would load them from the file again, and unpack
        // megabytes to find one key. Split into parts that fit, they would make each read a quarter slower.
        table.set_cache_index_and_filter_blocks(false);
        // The first read after a range deletion sorts all range deletions in the write buffer again.
        let mut options = Options::default()
            .get_options_from_string("memtable_max_range_deletions=500")
            .expect("the engine knows this option");
        options.set_write_buffer_size(store.write_buffer_bytes);
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_bottommost_compression_type(DBCompressionType::Zstd);
        options.set_max_bytes_for_level_base(LEVEL_BASE_BYTES);
        match self {
            Self::TuplesByResource | Self::TuplesBySubject => {
                // A batch is sorted. With this hint, the search for a key's place begins at the previous key of its store.
                options = options
                    .get_options_from_string("memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.4")
                    .expect("the engine knows this option");
                // A key ends in a version that readers do not know, so a filter over whole keys would never be used.
                table.set_bloom_filter(10.0, false);
                table.set_whole_key_filtering(false);
                options.set_prefix_extractor(SliceTransform::create(
                    keys::GROUP_RULE,
                    keys::group,
                    Some(keys::has_group),
                ));
                options.set_level_zero_file_num_compaction_trigger(NEWEST_TUPLE_FILES);
                options.set_target_file_size_base(TUPLE_FILE_BYTES);
                options.set_target_file_size_multiplier(2);
                // Ten bits or more for each tuple. Every write sets bits, so a larger filter only misses the CPU's cache.
                options.set_memtable_prefix_bloom_ratio(0.01);
                options.add_compact_on_deletion_collector_factory(DELETION_WINDOW, DELETIONS, DELETED_PART);
            }
            // Nearly every key that is looked up is new.
            Self::Requests => table.set_bloom_filter(10.0, false),
            // Expired entries are removed at the front, where each search for more begins.
            Self::Meta | Self::Changelog => {
                options.add_compact_on_deletion_collector_factory(DELETION_WINDOW, DELETIONS, DELETED_PART);
            }
            Self::Schemas | Self::Counters | Self::RequestOrder => {}
        }
        options.set_block_based_table_factory(&table);
        options
    }
}

/// A descriptor for every column family.
pub(super) fn families(store: &StoreOptions, cache: &Cache) -> Vec<ColumnFamilyDescriptor> {
    Family::ALL.map(|family| ColumnFamilyDescriptor::new(family.name(), family.options(store, cache))).into()
}

pub(super) fn database(store: &StoreOptions) -> Result<Options, StoreError> {
    // The binding has no setters for these. A file that takes its space in advance may take all that a disk has left.
    let mut options = Options::default()
        .get_options_from_string("track_and_verify_wals=true;allow_fallocate=false;max_manifest_space_amp_pct=0")
        .map_err(|e| StoreError::Engine(format!("the engine does not know an option: {e}")))?;
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_atomic_flush(true);
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_manual_wal_flush(store.manual_wal_flush);
    options.set_max_background_jobs(i32::from(store.background_jobs));
    options.set_db_write_buffer_size(store.write_buffer_bytes);
    options.set_max_total_wal_size(4 * store.write_buffer_bytes as u64);
    // Deleted ids must not outlive their table files. A MANIFEST that grows keeps the first and last key of each former file,
    // so each change writes a new one; and at the level `Info`, LOG has the keys between which a compaction runs.
    options.set_max_manifest_file_size(1);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(4 << 20);
    Ok(options)
}
