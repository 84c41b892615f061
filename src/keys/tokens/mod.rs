//! Tokens (JWT) of identity providers in place of keys. `quorate-tokens` verifies them and fetches the issuers' keys,
//! as it does for gateways.
//!
//! `issuer_entry` is an issuer's entry in the key file, `grants` turns claims into rights, and `token_ring`
//! authenticates and caches tokens.

mod grants;
mod issuer_entry;
#[cfg(test)]
mod tests;
mod token_ring;

pub(super) use issuer_entry::check_all;
pub use issuer_entry::{Grant, IssuerEntry};
pub(super) use token_ring::TokenRing;
