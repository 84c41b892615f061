//! TLS, API keys, tokens, other users of the machine, and the audit log.

mod audit;
mod audit_commands;
mod cluster_keys;
pub(crate) mod key_bindings;
mod other_users;
mod tls;
pub(crate) mod tokens;
mod trail;
mod withdrawn_keys;
