//! Durable storage of tuples, schemas and the changelog: key codecs and MVCC over RocksDB. It passes the same test
//! suite as the in-memory store.
//!
//! This module does not depend on Raft (an index is just a [`Revision`](quorate_core::model::Revision)) or on
//! permission evaluation.

mod checkpoint;
mod codec;
#[cfg(test)]
mod conformance;
#[cfg(any(test, feature = "testing"))]
pub mod crash_copy;
mod engine_health;
#[cfg(test)]
mod fuzz;
pub mod history_hashes;
pub mod intents;
mod requests;
mod rocks;
pub mod trail;

pub use checkpoint::{CheckpointInfo, CheckpointStore, FileEntry};
pub use engine_health::EngineHealth;
pub use quorate_core::store::{
    ChangeRecord, CommitObserver, CommittedChange, ExpiredChanges, ExpiredPage, ExpiringTuple, Footprint,
    KeyValueVisitor, KeyValues, MemoryBatch, MemoryStore, MemoryView, MetaKey, ModelBatch, Models, Overlay, Probe,
    ProbeHint, ReadView, RequestRecord, ScanOrder, StateBatch, StateStore, StorageTier, StoreCatalog, StoreChange,
    StoreError, StoredModel, StoredSchema, SubjectRow, TupleReader, TupleRow, TupleVersion, ViewMetadata, metadata_of,
};
use quorate_core::store::{revision_bounds, writer};
pub use requests::{RequestIndex, RequestPage};
pub use rocks::{
    Collector, FullCompaction, Inspection, RocksBatch, RocksStore, StoreOptions, await_removal, decode_tuple_key,
    inspect_checkpoint, rewrite_files, tuple_key, verify_checkpoint, verify_hash, verify_records, verify_table,
    verify_tables,
};
