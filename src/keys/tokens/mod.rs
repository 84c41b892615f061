//! Tokens (JWT) of identity providers in place of keys. `quorate-tokens` verifies them and fetches the issuers' keys,
//! as it does for gateways.
//!
//! `issuer_entry`: what the key file says about an issuer; `grants`: from claims to rights; `token_ring`: the admission.

mod grants;
mod issuer_entry;
#[cfg(test)]
mod tests;
mod token_ring;

pub(super) use issuer_entry::check_all;
pub use issuer_entry::{Grant, IssuerEntry};
pub(super) use token_ring::TokenRing;
