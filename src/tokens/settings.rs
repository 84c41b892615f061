//! The `[jwt]` settings: the header or cookie that holds a token, and the signing keys, issuer and audience to require.

use std::path::PathBuf;

use http::HeaderName;
use http::header::AUTHORIZATION;

/// `[jwt]`: where to find tokens, and who must have signed them for whom.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtSettings {
    /// A file with public keys, as JWKS or PEM; relative to the mapping file.
    pub keys: Option<PathBuf>,
    /// Whether the keys are fetched from the issuer instead.
    pub discovery: bool,
    /// The required value of `iss`.
    pub issuer: Option<String>,
    /// A required value in `aud`.
    pub audience: Option<String>,
    /// The header with the token, which may follow `Bearer `.
    pub header: HeaderName,
    /// The cookie with the token, for requests without that header.
    pub cookie: Option<String>,
    /// The algorithm of keys that do not name theirs; `None` for each one that fits the kind of the key.
    pub algorithm: Option<String>,
    /// The accepted values of `typ`, in lower case; empty for any. A token without `typ` counts as `jwt`.
    pub types: Vec<String>,
    /// Whether the gateway or the application verifies the proof of possession of a sender-constrained token (`cnf`).
    pub possession_is_verified: bool,
}

impl Default for JwtSettings {
    fn default() -> Self {
        Self {
            keys: None,
            discovery: false,
            issuer: None,
            audience: None,
            header: AUTHORIZATION,
            cookie: None,
            algorithm: None,
            types: Vec::new(),
            possession_is_verified: false,
        }
    }
}

impl JwtSettings {
    /// The values of `typ` that tokens for access have.
    pub fn usual_types() -> Vec<String> {
        ["jwt", "at+jwt"].map(str::to_owned).to_vec()
    }
}

/// `typ` without the beginning that it may lack, in lower case (RFC 7515, section 4.1.9).
pub fn token_type(text: &str) -> String {
    let text = text.to_ascii_lowercase();
    text.strip_prefix("application/").map_or_else(|| text.clone(), str::to_owned)
}
