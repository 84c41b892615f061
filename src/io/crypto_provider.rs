//! Chooses the cryptography of all TLS connections.

use rustls::crypto::{CryptoProvider, ring};

/// The provider of the crate `ring`, which also signs tokens and SCRAM, so the binary has one library for cryptography.
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange; the provider that has one needs a second C library"
)]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}
