//! Why a replica does not start, or stops by itself.

use std::io;

use openraft::errors::Fatal;
use quorate_storage::store::StoreError;

use crate::log::LogError;
use crate::openraft_types::TypeConfig;
use crate::{FeatureLevel, SupportedLevels};

/// Why a replica could not be opened or made, or stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// The log database failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The state database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The snapshot folder failed.
    #[error("snapshots: {0}")]
    Snapshots(io::Error),
    /// The data belongs to another node.
    #[error(
        "{what} belongs to {found}, not to {expected}: the data of two nodes was mixed, or part of it was removed. Move \
         the whole data folder away, and join as a new node with an empty one"
    )]
    Foreign {
        /// The part of the data.
        what: &'static str,
        /// Its owner.
        found: String,
        /// The expected owner.
        expected: String,
    },
    /// The data is from a cluster at a level that this program does not support.
    #[error(
        "the data is from a cluster at feature level {level}, but this version only supports {supported}: start the \
         previous version, or a newer one"
    )]
    Level {
        /// The cluster's level.
        level: FeatureLevel,
        /// The levels that this program supports.
        supported: SupportedLevels,
    },
    /// The Raft settings do not fit together.
    #[error("raft settings: {0}")]
    Settings(String),
    /// openraft refused to start.
    #[error("the replica could not start: {0}")]
    Start(String),
    /// openraft stopped, after a disk fault or a bug.
    #[error("{0}")]
    Stopped(String),
}

impl ReplicaError {
    /// What is wrong with the replica's files, if that is the cause.
    #[must_use]
    pub fn disk_fault(&self) -> Option<DiskFault> {
        match self {
            Self::Log(error) => error.disk_fault(),
            Self::Store(error) => DiskFault::of_store(error),
            Self::Snapshots(error) => DiskFault::of_io(error),
            Self::Start(text) | Self::Stopped(text) => DiskFault::in_text(text),
            Self::Foreign { .. } | Self::Level { .. } | Self::Settings(_) => None,
        }
    }
}

/// A fault of a node's files that an operator can do something about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// A file is damaged or missing.
    Damaged,
    /// The system refuses access to a file.
    Denied,
}

impl DiskFault {
    pub(crate) fn of_io(error: &io::Error) -> Option<Self> {
        match (error.kind(), error.get_ref()) {
            (io::ErrorKind::PermissionDenied, _) => Some(Self::Denied),
            (io::ErrorKind::InvalidData, _) => Some(Self::Damaged),
            (_, Some(cause)) => match cause.downcast_ref::<StoreError>() {
                Some(error) => Self::of_store(error),
                None => cause.downcast_ref::<LogError>()?.disk_fault(),
            },
            (_, None) => None,
        }
    }

    fn of_store(error: &StoreError) -> Option<Self> {
        match error {
            StoreError::Corrupt { .. } => Some(Self::Damaged),
            StoreError::Engine(text) => Self::in_text(text),
            _ => None,
        }
    }

    /// The fault that an error of RocksDB or openraft names. Both keep only the text of a cause, even where it was one
    /// of our errors.
    pub(crate) fn in_text(text: &str) -> Option<Self> {
        let damaged = text.contains(" is damaged").then_some(Self::Damaged);
        damaged.or(text.contains("Permission denied").then_some(Self::Denied))
    }
}

/// The cause of a fault in plain words. For a fault of the disk, this leaves out openraft's own account of what it was doing.
pub(crate) fn cause_of(fault: &Fatal<TypeConfig>) -> String {
    if *fault == Fatal::Panicked {
        return "a part of it panicked; the log says where".to_owned();
    }
    let text = fault.to_string();
    text.rsplit_once("std::io::error::Error: ").map_or(text.as_str(), |(_, cause)| cause).to_owned()
}

#[cfg(test)]
mod tests {
    use openraft::{ErrorSubject, ErrorVerb, StorageError};

    use super::*;

    #[test]
    fn a_fault_of_the_disk_is_told_without_terms_of_the_library() {
        let full = io::Error::other("the log could not be synced: No space left on device");
        let fault = StorageError::from_io_error(ErrorSubject::LogIndex(7), ErrorVerb::Write, full);
        assert_eq!(cause_of(&Fatal::StorageError(fault)), "the log could not be synced: No space left on device");
        assert!(cause_of(&Fatal::Panicked).contains("panicked"));
    }

    #[test]
    fn a_fault_of_the_disk_is_known_behind_other_errors() {
        let corrupt = || io::Error::other(StoreError::Corrupt { place: "a record", what: "too short".into() });
        let fatal =
            Fatal::StorageError(StorageError::from_io_error(ErrorSubject::LogIndex(7), ErrorVerb::Read, corrupt()));
        assert_eq!(ReplicaError::Stopped(cause_of(&fatal)).disk_fault(), Some(DiskFault::Damaged));
        assert_eq!(ReplicaError::Snapshots(corrupt()).disk_fault(), Some(DiskFault::Damaged));
        let of_kind = |kind: io::ErrorKind| ReplicaError::Snapshots(kind.into()).disk_fault();
        assert_eq!(of_kind(io::ErrorKind::PermissionDenied), Some(DiskFault::Denied));
        assert_eq!(of_kind(io::ErrorKind::StorageFull), None);
    }
}
