//! Public keys, from a JSON Web Key Set or from PEM.

use std::path::Path;
use std::{fmt, io};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_core::text_encoding::{self, TextReader};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use spki::der::asn1::AnyRef;
use spki::der::{self, Decode as _, Reader as _};
use spki::{ObjectIdentifier, SubjectPublicKeyInfoRef};

use crate::LOG_TARGET;

/// The most keys that a token is tried with, and so the most in PEM, which has no ids.
pub(crate) const MAX_KEYS: usize = 100;
/// The most bytes in a file of public keys.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Keys that tokens may be signed with.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keys {
    pub(crate) keys: Vec<Key>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Key {
    /// `kid`.
    pub(crate) id: Option<String>,
    /// `alg`: the only algorithm that it may be used with.
    pub(crate) algorithm: Option<String>,
    pub(crate) material: Material,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Material {
    /// Modulus and exponent.
    Rsa {
        n: Vec<u8>,
        e: Vec<u8>,
    },
    /// A point, uncompressed.
    P256(Vec<u8>),
    /// A point, uncompressed.
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

/// Why keys cannot be read from a file.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    /// The file cannot be read.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The content is not a valid set of keys.
    #[error("{0}")]
    Form(String),
}

impl Keys {
    /// Reads a file in either format. A set may be empty: its issuer has withdrawn all keys.
    pub fn read_file(path: &Path) -> Result<Self, KeysError> {
        if std::fs::metadata(path)?.len() > MAX_FILE_BYTES {
            return Err(KeysError::Form(format!("the file is longer than {MAX_FILE_BYTES} bytes")));
        }
        let bytes = text_encoding::read_within_limit(path)?;
        let pem = quorate_io::separate_pem_blocks(&bytes);
        // PEM may have any bytes outside its blocks. No line of JSON begins as a block does.
        let keys = if pem.split(|byte| b"\r\n".contains(byte)).any(|line| line.starts_with(b"-----BEGIN ")) {
            Self::read(&pem)?
        } else {
            Self::read_published(io::read_to_string(TextReader::new(bytes.as_slice()))?.as_bytes())?
        };
        keys.warn_if_empty(&path.display());
        Ok(keys)
    }

    /// Warns if the file or issuer `origin` gave no key, since all its tokens are refused then.
    pub(crate) fn warn_if_empty(&self, origin: &dyn fmt::Display) {
        if self.keys.is_empty() {
            tracing::event!(
                target: LOG_TARGET, tracing::Level::WARN, %origin,
                "a key set has no usable key, so all its tokens are refused; a key must be RSA, P-256, P-384 or Ed25519, and \
                 its `use`, if any, `sig` or `jwt-svid`"
            );
        }
    }

    /// The public parts of all keys, whatever their order: other bytes mean other keys.
    pub fn material(&self) -> Vec<u8> {
        let bytes = |key: &Key| match &key.material {
            Material::Rsa { n, e } => [n.as_slice(), e.as_slice()].concat(),
            Material::P256(point) | Material::P384(point) | Material::Ed25519(point) => point.clone(),
        };
        let mut keys: Vec<Vec<u8>> = self.keys.iter().map(bytes).collect();
        keys.sort_unstable();
        keys.concat()
    }

    /// Reads what an issuer publishes. A well-formed set counts even if it has no usable key, or too many: refusing it
    /// would keep keys in use that the issuer has withdrawn.
    pub(crate) fn read_published(text: &[u8]) -> Result<Self, KeysError> {
        if !is_jwks(text) {
            return Self::read(text);
        }
        let keys = keys_from_jwks(text)?;
        if keys.len() > MAX_KEYS {
            let count = keys.len();
            tracing::event!(
                target: LOG_TARGET, tracing::Level::WARN, count, limit = MAX_KEYS,
                "a key set has more keys than a token is tried with; tokens must name theirs by `kid`"
            );
        }
        Ok(Self { keys })
    }

    /// Reads at least one key in either format.
    pub fn read(text: &[u8]) -> Result<Self, KeysError> {
        let form = |message: &str| KeysError::Form(message.to_owned());
        let keys = if is_jwks(text) {
            keys_from_jwks(text)?
        } else {
            let blocks = SubjectPublicKeyInfoDer::pem_slice_iter(text);
            let read = |block: Result<SubjectPublicKeyInfoDer<'static>, _>| {
                let block = block.map_err(|_| form("this is neither PEM nor a JSON Web Key Set"))?;
                key_from_der(&block).ok_or_else(|| form("a key is neither RSA, P-256, P-384 nor Ed25519"))
            };
            blocks.map(read).collect::<Result<Vec<_>, _>>()?
        };
        match keys.len() {
            0 => Err(form(none_in(text))),
            found if found > MAX_KEYS => {
                Err(KeysError::Form(format!("{found} keys are more than the limit of {MAX_KEYS}")))
            }
            _ => Ok(Self { keys }),
        }
    }

    /// Whether one of them may have signed a token that names this key.
    pub(crate) fn may_have(&self, id: Option<&str>) -> bool {
        self.keys.iter().any(|key| key.is_meant_by(id))
    }
}

impl Key {
    /// Whether a token with this `kid` means it. A key without an id matches every token, and the reverse.
    pub(crate) fn is_meant_by(&self, id: Option<&str>) -> bool {
        id.is_none_or(|id| self.id.as_ref().is_none_or(|own| own == id))
    }
}

fn is_jwks(text: &[u8]) -> bool {
    text.trim_ascii_start().starts_with(b"{")
}

/// Why a file has no keys.
fn none_in(text: &[u8]) -> &'static str {
    let has = |label: &str| text.windows(label.len()).any(|part| part == label.as_bytes());
    if has("-----BEGIN CERTIFICATE-----") {
        "this is a certificate; `openssl x509 -pubkey -noout -in FILE` prints its public key"
    } else if has("PRIVATE KEY-----") {
        "this is a private key, which only the signer needs; `openssl pkey -pubout -in FILE` prints the public one"
    } else if has("-----BEGIN RSA PUBLIC KEY-----") {
        "this key has the format PKCS #1; `openssl rsa -RSAPublicKey_in -pubout -in FILE` converts it"
    } else {
        "there is no public key of a kind that tokens are signed with (RSA, P-256, P-384, Ed25519)"
    }
}

/// The keys of a set that can verify signatures. Other keys are ignored.
fn keys_from_jwks(text: &[u8]) -> Result<Vec<Key>, KeysError> {
    let wrong = |error: &dyn fmt::Display| KeysError::Form(format!("this is not a JSON Web Key Set: {error}"));
    let set: Value = serde_json::from_slice(text).map_err(|error| wrong(&error))?;
    let keys = set.get("keys").and_then(Value::as_array).ok_or_else(|| wrong(&"it has no list `keys`"))?;
    Ok(keys.iter().filter(|key| verifies(key)).filter_map(key_from_jwk).collect())
}

/// Whether a key of a set is for signatures. Both members that can say so count (RFC 7517, section 4.3). A SPIFFE
/// trust bundle marks its keys for tokens `jwt-svid`.
fn verifies(key: &Value) -> bool {
    let is_for_signatures = key.get("use").is_none_or(|usage| usage == "sig" || usage == "jwt-svid");
    let operations = key.get("key_ops").and_then(Value::as_array);
    is_for_signatures && operations.is_none_or(|all| all.iter().any(|one| one == "verify"))
}

fn key_from_jwk(key: &Value) -> Option<Key> {
    let text = |name: &str| key.get(name).and_then(Value::as_str);
    let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
    let point = |size: usize| {
        let x = bytes("x")?;
        let y = bytes("y")?;
        (x.len() == size && y.len() == size).then(|| [&[4], &x[..], &y[..]].concat())
    };
    let material = match (text("kty")?, text("crv")) {
        ("RSA", _) => Material::Rsa { n: number(&bytes("n")?), e: number(&bytes("e")?) },
        ("EC", Some("P-256")) => Material::P256(point(32)?),
        ("EC", Some("P-384")) => Material::P384(point(48)?),
        ("OKP", Some("Ed25519")) => Material::Ed25519(bytes("x")?),
        _ => return None,
    };
    Some(Key { id: text("kid").map(str::to_owned), algorithm: text("alg").map(str::to_owned), material })
}

fn key_from_der(bytes: &[u8]) -> Option<Key> {
    const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
    const EC: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
    const P256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");
    const P384: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.34");
    const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");
    let info = SubjectPublicKeyInfoRef::from_der(bytes).ok()?;
    let key = info.subject_public_key.as_bytes()?;
    let material = match info.algorithm.oids().ok()? {
        (RSA, _) => rsa_from_der(key).ok()?,
        (EC, Some(P256)) => Material::P256(key.to_vec()),
        (EC, Some(P384)) => Material::P384(key.to_vec()),
        (ED25519, _) => Material::Ed25519(key.to_vec()),
        _ => return None,
    };
    Some(Key { id: None, algorithm: None, material })
}

/// Reads an `RSAPublicKey` (RFC 8017, appendix A.1.1).
fn rsa_from_der(bytes: &[u8]) -> der::Result<Material> {
    AnyRef::from_der(bytes)?.sequence(|fields| {
        let (n, e): (AnyRef<'_>, AnyRef<'_>) = (fields.decode()?, fields.decode()?);
        Ok(Material::Rsa { n: number(n.value()), e: number(e.value()) })
    })
}

/// The bytes of a positive number, without leading zeros.
fn number(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().copied().skip_while(|byte| *byte == 0).collect()
}
