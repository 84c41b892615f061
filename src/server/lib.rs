//! A node of a Quorate cluster. Relationships (Zanzibar tuples) are replicated by Raft and kept in RocksDB on every
//! node; checks are answered from a read-only snapshot at one known log index.
//!
//! [`node`] starts the layers and stops them. Each layer is a crate of its own.

pub mod node;
