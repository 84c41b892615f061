//! The durable storage of a node's state: MVCC over RocksDB. See [`keys`] for the disk format, and [`view`] for why a
//! read at one revision needs no RocksDB snapshot.

mod attribute_cache;
mod batch;
mod byte_list;
mod changelog;
mod checkpoint;
mod checkpoint_install;
mod checkpoint_verification;
mod compaction;
mod data_directory;
mod database;
mod durable_files;
mod empty_ranges;
mod expiration_index;
mod file_verification;
mod full_compaction;
#[cfg(test)]
mod fuzz;
mod gc;
mod idempotency;
mod instance;
mod key_values;
mod keys;
mod mvcc;
mod openfga_models;
mod options;
mod pins;
mod schema_releases;
mod shared_iterator;
mod store;
mod store_cache;
mod store_catalog;
#[cfg(test)]
mod tests;
mod tuple_overlay;
mod values;
mod view;
mod wal_repair;
mod write_times;

pub use batch::RocksBatch;
pub use checkpoint::verify_checkpoint;
pub use checkpoint_verification::{Inspection, inspect_checkpoint};
pub(super) use file_verification::describe;
pub use file_verification::{verify_hash, verify_records, verify_table, verify_tables};
pub use full_compaction::{FullCompaction, await_removal, rewrite_files};
pub use gc::Collector;
pub use keys::{decode_tuple_key, tuple_key};
pub use options::StoreOptions;
pub use store::RocksStore;
