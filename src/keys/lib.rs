//! The keys and tokens that clients present to nodes and edges: the key file, the cluster's own keys, scopes, rate limits, when each key was last used,
//! and when the files are reloaded.
//!
//! This crate does not know which API calls exist.

mod admission;
mod cluster_entry;
mod cluster_ring;
mod credentials;
mod expiry;
mod hashed_key;
mod key_file;
mod key_holder;
mod key_use;
mod keyring;
mod rate_limit;
mod reload_timer;
mod scope;
mod scope_limits;
mod tokens;

pub use admission::{CallRights, StreamEnd};
pub use cluster_entry::{check_cluster_key_name, generate_cluster_secret};
pub use cluster_ring::ClusterKeySource;
pub use credentials::certificate_credential;
pub use expiry::Expiry;
pub use key_file::{KeyEntry, KeyEntryError, KeyFileError};
pub use key_holder::{Denied, KeyHolder, PointQuota, TokenIdentity};
pub use key_use::{KEY_USE_FILE, KeyUses};
pub use keyring::{Keyring, KeyringError};
pub use rate_limit::{LimitExceeded, RateLimits, Usage};
pub use reload_timer::ReloadTimer;
pub use scope::Scope;
pub use scope_limits::{RelationLimit, ScopeLimits};
pub use tokens::{Grant, IssuerEntry};
