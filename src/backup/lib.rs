//! Where backups are kept: an *archive* in a bucket or a folder, whose objects are written once and may be encrypted.
//!
//! Reads downward: `archive` (the layout) → `writer`, `download`, `log` → `base` (the list of a backup's objects), `keys`,
//! `bucket` → `address`. Must not know what the files of a backup contain, nor any crate of a node.

mod address;
mod archive;
mod base;
mod bucket;
mod download;
mod error;
mod keys;
mod log;
#[cfg(test)]
mod tests;
mod writer;

pub use address::{Address, Bucket};
pub use archive::{Archive, MARKER};
pub use base::{Base, BaseState, Content, Digest, StoredFile};
pub use error::ArchiveError;
pub use keys::{PrivateKeys, PublicKeys};
pub use log::{Log, Position, Segment};
pub use writer::BaseWriter;
