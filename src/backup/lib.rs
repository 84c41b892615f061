//! Backup and restore: the storage formats of backups, the planning of restores, and the process of a continuous
//! backup.
//!
//! The modules, from the top layer down: `continuous` (the process), `restore` → `plan` (what is restorable) →
//! `listing` → `location` → `archive` (a bucket or a directory), `repository` (a directory whose backups share files) →
//! `manifest`, `log`, `keys`.
//! This crate treats files and log entries as opaque bytes, and depends on no crate of a node.

mod address;
mod archive;
mod bucket;
mod continuous;
mod credentials;
mod download;
mod error;
mod keys;
mod listing;
mod local_file;
mod location;
mod log;
mod manifest;
mod plan;
mod repository;
mod restore;
#[cfg(test)]
mod simulation;
mod temporary_directory;
#[cfg(test)]
mod tests;
mod versioning;
mod writer;

pub use address::{Address, Bucket};
pub use archive::Archive;
pub use continuous::{
    Cluster, FullBackupStatus, LocationStatus, LogPiece, LogRead, Overview, Progress, Report, Schedule,
    run_continuously,
};
pub use error::{BackupError, ErrorKind};
pub use keys::{PrivateKeys, PublicKeys};
pub use listing::{Entry, Listing};
pub use local_file::IncomingFile;
pub use location::Location;
pub use log::{Position, Segment};
pub use manifest::{Ancestry, Content, Digest, Manifest, Predecessors, StateInfo, StoredFile};
pub use plan::{Plan, Planner, Range, Target};
pub use repository::{Access, Repository};
pub use restore::{RestoredState, restore};
pub use temporary_directory::TemporaryDirectory;
pub use writer::BackupWriter;
