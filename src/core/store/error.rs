//! The errors of reading and writing a store of relationships: storage failures, corruption and unavailable revisions.

use crate::model::{Error, ErrorCode, Revision};

/// Why a store could not answer. None of them is the caller's fault.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The storage engine failed. The node stops.
    #[error("storage engine: {0}")]
    Engine(String),
    /// A record does not decode: the disk is corrupt, or a codec has a bug. The node stops.
    #[error("the state is damaged: {location}: {what}")]
    Corrupt {
        /// Which keyspace.
        location: &'static str,
        what: String,
    },
    /// The data is not in memory, and the disk was not to be read: see [`StorageTier::Memory`](super::StorageTier::Memory).
    #[error("the data is not in memory")]
    NotInMemory,
    /// The revision is above what this store has applied.
    #[error("revision {asked} is above the applied revision {applied}")]
    NotApplied { asked: Revision, applied: Revision },
    /// The revision is below the retained history.
    #[error("revision {asked} is older than the retained history, which begins at {oldest}")]
    Expired { asked: Revision, oldest: Revision },
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        let code = match &error {
            StoreError::Engine(_) | StoreError::Corrupt { .. } => ErrorCode::Internal,
            StoreError::NotInMemory | StoreError::NotApplied { .. } => ErrorCode::Unavailable,
            StoreError::Expired { .. } => ErrorCode::RevisionExpired,
        };
        Self::new(code, error.to_string())
    }
}
