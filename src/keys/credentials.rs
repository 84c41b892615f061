//! Describes API keys, token issuers and TLS certificates for the audit log, with fingerprints in place of secrets.
//!
//! Invariant: nothing here gives access, or helps to guess a key that a person has chosen.

use quorate_audit::{Credential, fingerprint};
use quorate_io::Certificate;
use quorate_tokens::Keys;
use ring::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::{IssuerEntry, KeyEntry};

/// The fields of an entry of the key file that are set, but for its name.
fn fields(entry: &impl Serialize) -> Map<String, Value> {
    let Ok(Value::Object(mut fields)) = serde_json::to_value(entry) else { return Map::new() };
    fields.retain(|name, value| name != "name" && !value.is_null());
    fields
}

/// A key; without an `entry`, one of the configuration, which has all rights.
pub(super) fn key(name: &str, entry: Option<&KeyEntry>) -> Credential {
    let Some(entry) = entry else { return Credential::new("key", name, json!({ "scopes": "all" })) };
    let mut details = fields(entry);
    details.remove("hash");
    details.insert("fingerprint".to_owned(), fingerprint(entry.hash.as_bytes()).into());
    Credential::new("key", name, details.into())
}

/// An issuer, with the keys that its tokens are verified with now.
pub(super) fn issuer(entry: &IssuerEntry, keys: Option<&Keys>) -> Credential {
    let mut details = fields(entry);
    // The address of a proxy may have a password.
    if let Some(proxy) = details.get_mut("proxy") {
        *proxy = true.into();
    }
    details.insert("signing_keys".to_owned(), json!(keys.map(|keys| fingerprint(&keys.material()))));
    Credential::new("issuer", &entry.name, details.into())
}

/// The certificates that a `listener` presents and trusts, each by its SHA-256, as `openssl x509 -fingerprint` has it.
pub fn certificate_credential(listener: &str, certificate: &Certificate) -> Credential {
    let sha256 = |certificate: &CertificateDer<'static>| {
        let bytes: Vec<String> =
            digest(&SHA256, certificate).as_ref().iter().map(|byte| format!("{byte:02X}")).collect();
        bytes.join(":")
    };
    let current = certificate.current();
    let chain: Vec<String> = current.chain.iter().map(sha256).collect();
    let authorities: Vec<String> = current.authorities.iter().flatten().map(sha256).collect();
    let file = certificate.files().certificate.display().to_string();
    Credential::new("certificate", listener, json!({ "file": file, "certificates": chain, "authorities": authorities }))
}
