//! The errors with which a replica (this node's Raft member) fails to start, or stops by itself.

use std::io;

use quorate_state_machine::{FeatureLevel, SupportedLevels};
use quorate_storage::store::StoreError;

use crate::disk_fault::{Cause, DiskFault};
use crate::log::LogError;

/// Why a replica could not be opened or made, or stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    #[error(transparent)]
    Log(#[from] LogError),
    /// The state database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("snapshots: {0}")]
    Snapshots(io::Error),
    /// The data belongs to another node.
    #[error(
        "{what} belongs to {found}, not to {expected}: the data of two nodes was mixed, or part of it was removed. Move \
         the whole data directory away, and join as a new node with an empty one"
    )]
    Foreign {
        what: &'static str,
        /// Its owner.
        found: String,
        /// The expected owner.
        expected: String,
    },
    /// The data is from a cluster at a level that this binary does not support.
    #[error(
        "the data is from a cluster at feature level {level}, but this version only supports {supported}: start the \
         previous version, or a newer one"
    )]
    Level {
        level: FeatureLevel,
        /// The levels that this binary supports.
        supported: SupportedLevels,
    },
    /// The Raft settings do not fit together.
    #[error("raft settings: {0}")]
    Settings(String),
    #[error("the replica could not start: {0}")]
    Start(Cause),
    /// openraft stopped, after a disk fault or a bug.
    #[error("{0}")]
    Stopped(Cause),
}

impl ReplicaError {
    /// What is wrong with the replica's files, if that is the cause.
    pub fn disk_fault(&self) -> Option<DiskFault> {
        match self {
            Self::Log(error) => DiskFault::of(error),
            Self::Store(error) => DiskFault::of(error),
            Self::Snapshots(error) => DiskFault::of(error),
            Self::Start(cause) | Self::Stopped(cause) => cause.fault,
            Self::Foreign { .. } | Self::Level { .. } | Self::Settings(_) => None,
        }
    }
}
