//! The replicated log on its own RocksDB, with group commit.
//!
//! Modules, from caller to callee: `storage` (openraft's trait, with an `entry_cache` of the last entries) → `device`
//! (the key-value interface under the log) → `rocks` → `flusher` (one fsync for many writers) → `sync_position` (the
//! end of the synced log) → `keys`.

mod device;
mod entry_cache;
mod flusher;
mod keys;
mod rocks;
mod storage;
mod sync_position;

pub use device::{Completion, EntryVisitor, LogChange, LogDevice, LogError, LogSpace};
pub use flusher::LogCounters;
pub use storage::LogStore;
