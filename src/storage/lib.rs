//! The state of a node: durable in RocksDB ([`store`]), with indexes in memory in front of it ([`graph`]).
//!
//! Must not know Raft or evaluation.

pub mod graph;
pub mod store;
