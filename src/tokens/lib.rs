//! Tokens (JWT) that identify the subject of a request, and the keys that must have signed them.
//!
//! The key determines the algorithms for a signature, never the token: otherwise, a token could name an algorithm that
//! anybody can satisfy. Shared secrets are not supported as keys. The rest of RFC 8725, which lists the usual mistakes,
//! holds too: one algorithm for a key that names it, no critical extensions, the issuer, the audience and the type.

mod discovery;
mod expiring_body;
mod issuer_keys;
mod keys;
mod settings;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod verify;

use std::time::{SystemTime, UNIX_EPOCH};

pub use discovery::{IssuerAddress, IssuerAddressError};
pub use expiring_body::{AdmissionCheck, Admitted, ExpiringBody};
pub use issuer_keys::{ISSUER_KEYS_DIRECTORY, IssuerKeys};
pub use keys::{Keys, KeysError};
pub use settings::{JwtSettings, token_type};
pub use verify::{ALGORITHMS, TokenFault, UnverifiedToken, claims, find_claim, verify_token};

/// The name by which filters of the log know this crate.
const LOG_TARGET: &str = "quorate_gate::jwt::issuer_keys";

/// The time in seconds since 1970.
pub fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}
