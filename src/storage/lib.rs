//! Stores the data of a node: durable in RocksDB ([`store`]), with indexes in memory in front of it ([`graph`]), and
//! a record of what changed last ([`recent_changes`]).
//!
//! This crate does not depend on Raft or on permission evaluation.

pub mod graph;
pub mod recent_changes;
pub mod store;
