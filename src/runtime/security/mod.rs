//! Authentication and encryption of a node's connections. This module does not depend on the messages that they carry.
//! API keys are in the crate `quorate-keys`, which edges use too.

mod connection;
mod connection_limits;
mod listener;
mod tls;

pub use connection::Connection;
pub use connection_limits::{ConnectionHandle, ConnectionLimits, ConnectionOwner, OpenCall};
pub use listener::{Listener, ListenerSettings};
pub use quorate_io::{CertificateProblem, Pem, Role, TlsError, TlsFiles, Validity};
pub use quorate_keys::{
    Denied, Grant, IssuerEntry, KEY_USE_FILE, KeyEntry, KeyEntryError, KeyFileError, KeyHolder, KeyUses, Keyring,
    KeyringError, LimitExceeded, PointQuota, RateLimits, Scope, ScopeLimits, TokenIdentity, Usage,
    certificate_credential,
};
pub use tls::{CertificateExpiry, Protocol, Tls};
