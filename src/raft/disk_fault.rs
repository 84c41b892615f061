//! Classifies an error as a fault of the node's files (a damaged file, or denied access), even if the error has passed
//! through openraft.

use std::error::Error;
use std::io;

use openraft::RaftTypeConfig;
use openraft::errors::{ErrorSource, Fatal};
use quorate_state_machine::apply::ApplyError;
use quorate_storage::store::StoreError;

use crate::log::LogError;

/// A fault of a node's files that an operator can do something about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// A file is damaged or missing.
    Damaged,
    /// The system refuses access to a file.
    Denied,
}

impl DiskFault {
    pub(crate) fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        // RocksDB passes on only the system's words.
        let denied = || error.to_string().contains("Permission denied").then_some(Self::Denied);
        if let Some(error) = error.downcast_ref::<io::Error>() {
            return match error.kind() {
                io::ErrorKind::PermissionDenied => Some(Self::Denied),
                io::ErrorKind::InvalidData => Some(Self::Damaged),
                _ => Self::of(error.get_ref()?),
            };
        }
        if let Some(ApplyError::Store(error)) = error.downcast_ref() {
            return Self::of(error);
        }
        if let Some(LogError::Device(error) | LogError::Thread(error)) = error.downcast_ref() {
            return Self::of(error);
        }
        let is_damage = matches!(error.downcast_ref(), Some(StoreError::Corrupt { .. }))
            || error.downcast_ref().is_some_and(LogError::is_damage);
        is_damage.then_some(Self::Damaged).or_else(denied)
    }
}

/// What openraft keeps of an error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Cause {
    text: String,
    pub(crate) fault: Option<DiskFault>,
}

impl ErrorSource for Cause {
    fn from_error<E: Error + 'static>(error: &E) -> Self {
        Self { text: error.to_string(), fault: DiskFault::of(error) }
    }

    fn from_string(text: impl ToString) -> Self {
        Self { text: text.to_string(), fault: None }
    }
}

impl Cause {
    /// For a fault of the disk, this leaves out openraft's own account of what it was doing.
    pub(crate) fn of<C: RaftTypeConfig>(fatal: &Fatal<C>) -> Self {
        match fatal.source().and_then(|source| source.downcast_ref::<Self>()) {
            Some(cause) => cause.clone(),
            None if matches!(fatal, Fatal::Panicked) => Self::from_string("a part of it panicked; the log says where"),
            None => Self::from_string(fatal),
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::{ErrorSubject, ErrorVerb, StorageError};

    use super::*;
    use crate::ReplicaError;
    use crate::openraft_types::TypeConfig;

    fn stopped_by(error: io::Error) -> ReplicaError {
        let fault = StorageError::<TypeConfig>::from_io_error(ErrorSubject::LogIndex(7), ErrorVerb::Write, error);
        ReplicaError::Stopped(Cause::of(&Fatal::StorageError(fault)))
    }

    #[test]
    fn a_disk_fault_is_reported_without_openrafts_wording() {
        let full = "the log could not be synced: No space left on device";
        assert_eq!(stopped_by(io::Error::other(full)).to_string(), full);
        assert!(Cause::of(&Fatal::<TypeConfig>::Panicked).text.contains("panicked"));
    }

    #[test]
    fn a_fault_of_the_disk_is_known_by_its_type_behind_other_errors() {
        let corrupt = || StoreError::Corrupt { location: "a record", what: "too short".into() };
        assert_eq!(ReplicaError::Snapshots(io::Error::other(corrupt())).disk_fault(), Some(DiskFault::Damaged));
        for (error, fault) in [
            (io::Error::other(corrupt()), Some(DiskFault::Damaged)),
            (io::Error::other(ApplyError::Store(corrupt())), Some(DiskFault::Damaged)),
            (io::Error::other(LogError::Hole { index: 3 }), Some(DiskFault::Damaged)),
            (io::Error::other(LogError::Device(io::ErrorKind::PermissionDenied.into())), Some(DiskFault::Denied)),
            (io::Error::other(StoreError::Engine("IO error: Permission denied".into())), Some(DiskFault::Denied)),
            (io::Error::other(StoreError::Engine("cannot open /nothing is damaged".into())), None),
            (io::ErrorKind::StorageFull.into(), None),
        ] {
            let text = error.to_string();
            assert_eq!(stopped_by(error).disk_fault(), fault, "{text}");
        }
    }
}
