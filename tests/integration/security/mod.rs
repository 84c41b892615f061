//! TLS, API keys, tokens, and the audit log.

mod audit;
mod audit_commands;
pub(crate) mod key_bindings;
mod tls;
pub(crate) mod tokens;
mod trail;
mod withdrawn_keys;
