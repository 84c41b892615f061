//! Authentication and encryption of a node's connections. This module does not depend on the messages that they carry.
//! API keys are in the crate `quorate-keys`, and the limits on connections in `quorate-io`; edges use both too.

mod listener;
mod tls;

pub use listener::{Listener, ListenerSettings};
pub use quorate_io::{
    CertificateProblem, Connection, ConnectionHandle, ConnectionLimits, ConnectionOwner, MAX_UNAUTHENTICATED_CALLS,
    OpenCall, Pem, Role, TlsError, TlsFiles, Validity,
};
pub use quorate_keys::{
    CallRights, ClusterKeySource, Denied, Expiry, Grant, IssuerEntry, KEY_USE_FILE, KeyEntry, KeyEntryError,
    KeyFileError, KeyHolder, KeyUses, Keyring, KeyringError, LimitExceeded, PointQuota, RateLimits, RelationLimit,
    Scope, ScopeLimits, StreamEnd, TokenIdentity, Usage, certificate_credential, check_cluster_key_name,
    generate_cluster_secret,
};
pub use tls::{CertificateExpiry, Protocol, Tls};
