//! Why a replica does not start, or stops by itself.

use openraft::errors::Fatal;
use quorate_storage::store::StoreError;

use crate::log::LogError;
use crate::openraft_types::TypeConfig;
use crate::{FeatureLevel, SupportedLevels};

/// Why a replica could not be opened or made.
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
    Snapshots(std::io::Error),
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
    use std::io;

    use openraft::{ErrorSubject, ErrorVerb, StorageError};

    use super::*;

    #[test]
    fn a_fault_of_the_disk_is_told_without_terms_of_the_library() {
        let full = io::Error::other("the log could not be synced: No space left on device");
        let fault = StorageError::from_io_error(ErrorSubject::LogIndex(7), ErrorVerb::Write, full);
        assert_eq!(cause_of(&Fatal::StorageError(fault)), "the log could not be synced: No space left on device");
        assert!(cause_of(&Fatal::Panicked).contains("panicked"));
    }
}
