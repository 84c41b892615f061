//! A node of a Quorate cluster. Relationships (Zanzibar tuples) are replicated by Raft and kept in RocksDB on every
//! node; checks are answered from a view at one known log index.
//!
//! [`node`] starts the layers and stops them. Each layer is a crate of its own, which this library offers as a module.

pub mod node;

pub use quorate_api as api;
pub use quorate_audit as audit;
pub use quorate_consistency as consistency;
pub use quorate_core::{caveat, enforcement, engine, model, schema, text_encoding};
pub use quorate_raft as raft;
pub use quorate_runtime::{clock, config, request_attributes, security, telemetry};
pub use quorate_service as service;
pub use quorate_state_machine as state_machine;
pub use quorate_storage::{graph, store};
pub use quorate_validation::{self as validation, text_format};
pub use quorate_wire as wire;
