//! The state of a node: durable in RocksDB ([`store`]), with indexes in memory in front of it ([`graph`]), and
//! a record of what changed last ([`recent_changes`]).
//!
//! Must not know Raft or evaluation.

pub mod graph;
pub mod recent_changes;
pub mod store;
