//! Verifies the signature of a token, its validity period, its issuer and its audience.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
    RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512,
    RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde_json::{Map, Value};

use crate::keys::{Key, Keys, MAX_KEYS, Material};
use crate::{JwtSettings, token_type};

/// The greatest difference between the clocks of the signer and the verifier, in seconds.
pub(crate) const LEEWAY_S: u64 = 30;
/// The longest accepted token, in bytes.
const MAX_TOKEN_BYTES: usize = 16 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenFault {
    /// It is not three parts of Base64 with JSON.
    #[error("the token is not a JWT")]
    Form,
    /// It exceeds the limit of size.
    #[error("the token is longer than 16 KiB")]
    Length,
    /// Its `kid` names no known key.
    #[error(
        "no known key has the id of the token (kid); a new one may be missing in the key file, or not be fetched yet"
    )]
    KeyId,
    /// Its `alg` is not one of [`ALGORITHMS`].
    #[error("the token has an unsupported algorithm (alg); let its issuer sign with RSA, P-256, P-384 or Ed25519")]
    Algorithm,
    /// It has a `crit` header.
    #[error("the token requires an unsupported extension (crit)")]
    Critical,
    /// No known key verifies it.
    #[error("the token is not signed by a known key")]
    Signature,
    /// It lacks `exp`.
    #[error("the token has no expiration (exp)")]
    Endless,
    /// `exp` or `nbf` is not a number.
    #[error("the token has a time that is not a number (exp or nbf)")]
    Time,
    /// `exp` has passed.
    #[error("the token has expired")]
    Expired,
    /// `nbf` has not come yet.
    #[error("the token is not valid yet")]
    Early,
    /// `typ` is not an accepted type.
    #[error("the token is of another type (typ)")]
    Type,
    /// `iss` is not the required issuer.
    #[error("the token is from another issuer")]
    Issuer,
    /// `aud` lacks the required audience.
    #[error("the token is for another audience")]
    Audience,
    /// It has `cnf`, and nobody is known to verify the proof of possession.
    #[error("the token is bound to a key of its sender (cnf), which cannot be verified here; request a bearer token")]
    SenderConstrained,
}

/// What a token says about its signer. It only tells where to look for the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnverifiedToken {
    /// `iss`.
    pub issuer: Option<String>,
    /// `kid`.
    pub key_id: Option<String>,
}

impl UnverifiedToken {
    /// Reads a token; `None` if the text is none.
    pub fn read(token: &str) -> Option<Self> {
        let (signed, _) = token.rsplit_once('.').filter(|_| token.len() <= MAX_TOKEN_BYTES)?;
        let (header, payload) = signed.split_once('.')?;
        let text = |part: &str, name: &str| object(part).ok().map(|it| it.get(name)?.as_str().map(str::to_owned));
        Some(Self { key_id: text(header, "kid")?, issuer: text(payload, "iss")? })
    }
}

/// The claims of a token that one of `keys` has signed, and the time from which on it is refused; or why it is invalid at
/// `now_s`. Times are in seconds since 1970.
pub fn verify_token(
    token: &str,
    keys: &Keys,
    settings: &JwtSettings,
    now_s: u64,
) -> Result<(Map<String, Value>, u64), TokenFault> {
    let claims = claims(token, Some(keys), settings, now_s)?;
    let expires_s = claims.get("exp").and_then(Value::as_f64).unwrap_or_default().ceil() as u64;
    Ok((claims, expires_s.saturating_add(LEEWAY_S)))
}

/// The claims of `token` at `now`, in seconds. Without `keys`, the gateway has already verified the signature.
pub fn claims(
    token: &str,
    keys: Option<&Keys>,
    settings: &JwtSettings,
    now: u64,
) -> Result<Map<String, Value>, TokenFault> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(TokenFault::Length);
    }
    let (signed, signature) = token.rsplit_once('.').ok_or(TokenFault::Form)?;
    let (header, payload) = signed.split_once('.').ok_or(TokenFault::Form)?;
    if let Some(keys) = keys {
        let header = object(header)?;
        if header.contains_key("crit") {
            return Err(TokenFault::Critical);
        }
        let text = |name| header.get(name).and_then(Value::as_str);
        let is_type = |wanted: &String| text("typ").map_or_else(|| "jwt".to_owned(), token_type) == *wanted;
        if !settings.types.is_empty() && !settings.types.iter().any(is_type) {
            return Err(TokenFault::Type);
        }
        let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| TokenFault::Form)?;
        let algorithm = text("alg").ok_or(TokenFault::Form)?;
        let mut candidates = keys.keys.iter().filter(|key| key.is_meant_by(text("kid"))).take(MAX_KEYS).peekable();
        if candidates.peek().is_none() {
            return Err(if ALGORITHMS.contains(&algorithm) { TokenFault::KeyId } else { TokenFault::Algorithm });
        }
        let may_sign = |key: &&Key| {
            let only = key.algorithm.as_ref().or(settings.algorithm.as_ref());
            only.is_none_or(|only| modern(only) == modern(algorithm))
        };
        let is_by = |key: &Key| is_signed(&key.material, algorithm, signed.as_bytes(), &signature);
        if !candidates.filter(may_sign).any(is_by) {
            return Err(TokenFault::Signature);
        }
    }
    let claims = object(payload)?;
    validate_claims(&claims, settings, now)?;
    Ok(claims)
}

/// A claim by its name, or else by its path in nested objects, as in `realm_access.roles`. Names in a path may have dots.
pub fn find_claim<'c>(claims: &'c Map<String, Value>, name: &str) -> Option<&'c Value> {
    let within = |at: usize| find_claim(claims.get(&name[..at])?.as_object()?, &name[at + 1..]);
    claims.get(name).or_else(|| name.match_indices('.').map(|(at, _)| at).find_map(within))
}

fn object(part: &str) -> Result<Map<String, Value>, TokenFault> {
    let text = URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenFault::Form)?;
    serde_json::from_slice(&text).map_err(|_| TokenFault::Form)
}

fn validate_claims(claims: &Map<String, Value>, settings: &JwtSettings, now: u64) -> Result<(), TokenFault> {
    let time = |name: &str| claims.get(name).map(|time| time.as_f64().ok_or(TokenFault::Time)).transpose();
    let now = now as f64;
    let leeway = LEEWAY_S as f64;
    if now >= time("exp")?.ok_or(TokenFault::Endless)? + leeway {
        return Err(TokenFault::Expired);
    }
    if time("nbf")?.is_some_and(|begins| now + leeway < begins) {
        return Err(TokenFault::Early);
    }
    if settings.issuer.as_ref().is_some_and(|issuer| claims.get("iss").and_then(Value::as_str) != Some(issuer)) {
        return Err(TokenFault::Issuer);
    }
    let is_for = |audience: &String| match claims.get("aud") {
        Some(Value::String(one)) => one == audience,
        Some(Value::Array(all)) => all.iter().any(|one| one.as_str() == Some(audience)),
        _ => false,
    };
    if settings.audience.as_ref().is_some_and(|audience| !is_for(audience)) {
        return Err(TokenFault::Audience);
    }
    if !settings.possession_is_verified && claims.get("cnf").is_some_and(|binding| !binding.is_null()) {
        return Err(TokenFault::SenderConstrained);
    }
    Ok(())
}

/// The name of an algorithm. That of Ed25519 has changed (RFC 9864).
fn modern(algorithm: &str) -> &str {
    if algorithm == "EdDSA" { "Ed25519" } else { algorithm }
}

/// The algorithms that signatures can have.
pub const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA", "Ed25519"];

/// Whether a key has signed `message`, using one of the algorithms for that key.
fn is_signed(key: &Material, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
    let plain = |of: &'static dyn VerificationAlgorithm, key: &[u8]| {
        UnparsedPublicKey::new(of, key).verify(message, signature).is_ok()
    };
    match key {
        Material::Rsa { n, e } => {
            let parameters = match algorithm {
                "RS256" => &RSA_PKCS1_2048_8192_SHA256,
                "RS384" => &RSA_PKCS1_2048_8192_SHA384,
                "RS512" => &RSA_PKCS1_2048_8192_SHA512,
                "PS256" => &RSA_PSS_2048_8192_SHA256,
                "PS384" => &RSA_PSS_2048_8192_SHA384,
                "PS512" => &RSA_PSS_2048_8192_SHA512,
                _ => return false,
            };
            RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok()
        }
        Material::P256(point) => algorithm == "ES256" && plain(&ECDSA_P256_SHA256_FIXED, point),
        Material::P384(point) => algorithm == "ES384" && plain(&ECDSA_P384_SHA384_FIXED, point),
        Material::Ed25519(point) => ["EdDSA", "Ed25519"].contains(&algorithm) && plain(&ED25519, point),
    }
}
