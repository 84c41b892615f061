//! `ServeError`: the reasons why a node fails to start, or stops by itself.

use std::error::Error;
use std::net::SocketAddr;
use std::{io, iter};

use quorate_raft::{DiskFault, ReplicaError};

use super::identity::IdentityError;
use super::secrets::SecretsError;

/// Why a node did not start, or stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] IdentityError),
    /// The clients' keys or the certificates cannot be loaded.
    #[error(transparent)]
    Secrets(#[from] SecretsError),
    #[error("the audit log cannot be opened ({0}): see audit.file and audit.endpoint")]
    Audit(io::Error),
    /// The directory of the trail of changes cannot be used.
    #[error("the trail of changes cannot be opened ({0}): see audit.changes")]
    Trail(io::Error),
    /// An address is in use, or does not belong to this machine.
    #[error("cannot listen on {address} for {purpose}: {source}")]
    Listen { address: SocketAddr, purpose: &'static str, source: io::Error },
    /// The replica did not start.
    #[error(transparent)]
    Replica(ReplicaError),
    /// Another part of the node did not start.
    #[error("{0}")]
    Start(String),
    /// The replica stopped by itself, after a disk fault or a bug.
    #[error("the node stops, because it can no longer work safely: {0}")]
    Faulted(ReplicaError),
    #[error("the {0} server ended: {1}")]
    Server(&'static str, String),
}

impl ServeError {
    /// What is wrong with the node's files, if that is the cause.
    pub fn disk_fault(&self) -> Option<DiskFault> {
        let is_denied = |error: &io::Error| error.kind() == io::ErrorKind::PermissionDenied;
        match self {
            Self::Replica(error) | Self::Faulted(error) => error.disk_fault(),
            Self::DataDir(IdentityError::Damaged { .. }) => Some(DiskFault::Damaged),
            Self::Audit(error) | Self::Trail(error) => is_denied(error).then_some(DiskFault::Denied),
            _ => iter::successors(self.source(), |&cause| cause.source())
                .filter_map(|cause| cause.downcast_ref::<io::Error>())
                .any(is_denied)
                .then_some(DiskFault::Denied),
        }
    }
}
