//! The storage traits for tuples, schemas and changes; and an in-memory backend, which the durable one is tested
//! against.
//!
//! This module depends neither on Raft (an index is just a [`Revision`](crate::model::Revision)) nor on evaluation.

mod contextual_tuples;
mod error;
mod interface;
mod memory;
mod memory_state;
mod memory_view;
mod probe;
pub mod revision_bounds;
mod stored_schema;
pub mod writer;

pub use contextual_tuples::{Overlay, OverlayReader};
pub use error::StoreError;
pub use interface::{
    ChangeRecord, CommitObserver, CommittedChange, DeletedTuples, ExpiredChanges, ExpiredPage, ExpiringTuple,
    Footprint, FormerTuple, KeyValueVisitor, KeyValues, MetaKey, ReadView, RequestRecord, ScanOrder, StateBatch,
    StateStore, StorageTier, StoreCatalog, StoreChange, SubjectRow, TupleReader, TupleRow, TupleVersion, ViewMetadata,
    metadata_of, time_of,
};
pub use memory::{MemoryBatch, MemoryStore};
pub use memory_state::MemoryState;
pub use memory_view::MemoryView;
pub use probe::{Probe, ProbeHint};
pub use stored_schema::{ModelBatch, Models, StoredModel, StoredSchema};
