//! Why a node does not serve.

use std::net::SocketAddr;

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
    /// The audit log cannot be opened.
    #[error("the audit log cannot be opened ({0}): see audit.file and audit.endpoint")]
    Audit(std::io::Error),
    /// An address is in use, or does not belong to this machine.
    #[error("cannot listen on {address} for {purpose}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The purpose of the listener.
        purpose: &'static str,
        /// The cause.
        source: std::io::Error,
    },
    /// The replica did not start.
    #[error("{0}")]
    Start(String),
    /// The replica stopped by itself, after a disk fault or a bug.
    #[error("the node stops, because it can no longer work safely: {0}")]
    Faulted(String),
    /// A listener failed.
    #[error("the {0} server ended: {1}")]
    Server(&'static str, String),
}
