//! A signer of tokens, for tests.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

/// Signs tokens, as an identity provider does.
pub struct Signer(Ed25519KeyPair);

impl Signer {
    /// A signer with a new key.
    pub fn generate() -> Self {
        let pair = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).expect("randomness");
        Self(Ed25519KeyPair::from_pkcs8(pair.as_ref()).expect("its own form"))
    }

    /// Its public key, as a JSON Web Key Set.
    pub fn keys(&self) -> String {
        let x = URL_SAFE_NO_PAD.encode(self.0.public_key().as_ref());
        json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "use": "sig", "x": x }] }).to_string()
    }

    /// A token with these claims that expires long after any test.
    pub fn token(&self, claims: &Value) -> String {
        self.token_with(&json!({ "alg": "EdDSA", "typ": "JWT" }), claims)
    }

    pub fn token_with(&self, header: &Value, claims: &Value) -> String {
        let mut claims = claims.clone();
        claims["exp"] = json!(4_000_000_000_u64);
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let signed = format!("{}.{}", part(header), part(&claims));
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.0.sign(signed.as_bytes())))
    }
}
