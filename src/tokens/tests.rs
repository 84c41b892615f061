//! Tokens signed by OpenSSL (`src/tokens/samples/`) and by keys made here.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

use crate::JwtSettings;
use crate::keys::{Keys, MAX_KEYS};
use crate::testing::Signer;
use crate::verify::{TokenFault, claims};

const JWKS: &[u8] = include_bytes!("samples/rsa.jwks.json");
const PEM: &[u8] = include_bytes!("samples/rsa.pem");
const RS256: &str = include_str!("samples/rs256.jwt");
const PS256: &str = include_str!("samples/ps256.jwt");
/// A time before the samples expire.
const NOW: u64 = 1_900_000_000;

fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn token(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let signed = format!("{}.{}", encode(header.to_string().as_bytes()), encode(claims.to_string().as_bytes()));
    format!("{signed}.{}", encode(&sign(signed.as_bytes())))
}

fn verified_subject(token: &str, keys: &Keys, settings: &JwtSettings) -> Result<Value, TokenFault> {
    claims(token, Some(keys), settings, NOW).map(|claims| claims["sub"].clone())
}

#[test]
fn rsa_keys_as_jwks_and_pem_verify_tokens_signed_by_openssl() {
    for keys in [JWKS, PEM] {
        let keys = Keys::read(keys).expect("one key");
        for token in [RS256, PS256] {
            assert_eq!(verified_subject(token, &keys, &JwtSettings::default()), Ok(json!("ann")));
            // One bit of the signed text, and one of the signature.
            for at in [30, token.len() - 30] {
                let mut forged = token.as_bytes().to_vec();
                forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
                let forged = String::from_utf8(forged).expect("ASCII");
                assert!(verified_subject(&forged, &keys, &JwtSettings::default()).is_err(), "{at}");
            }
        }
    }
}

#[test]
fn the_key_decides_by_which_algorithm_a_signature_is_verified() {
    let random = SystemRandom::new();
    let pair = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).expect("randomness");
    let pair =
        EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pair.as_ref(), &random).expect("its own form");
    let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
    let ec = json!({ "kty": "EC", "crv": "P-256", "kid": "ec", "x": encode(x), "y": encode(y) });
    let edwards = Ed25519KeyPair::generate_pkcs8(&random).expect("randomness");
    let edwards = Ed25519KeyPair::from_pkcs8(edwards.as_ref()).expect("its own form");
    let okp = json!({ "kty": "OKP", "crv": "Ed25519", "x": encode(edwards.public_key().as_ref()) });
    let keys = Keys::read(json!({ "keys": [ec, okp] }).to_string().as_bytes()).expect("two keys");
    let good = json!({ "sub": "ann", "exp": NOW + 60 });
    let by_ec = |message: &[u8]| pair.sign(&random, message).expect("randomness").as_ref().to_vec();
    let by_edwards = |message: &[u8]| edwards.sign(message).as_ref().to_vec();
    let settings = JwtSettings::default();
    let ann = Ok(json!("ann"));
    assert_eq!(verified_subject(&token(&json!({ "alg": "ES256" }), &good, by_ec), &keys, &settings), ann);
    assert_eq!(
        verified_subject(&token(&json!({ "alg": "EdDSA", "kid": "any" }), &good, by_edwards), &keys, &settings),
        ann
    );
    for header in [
        json!({ "alg": "none" }),
        json!({ "alg": "HS256" }),
        json!({ "alg": "ES384" }),
        json!({ "alg": "RS256" }),
        json!({ "alg": "ES256", "kid": "other" }),
    ] {
        assert_eq!(
            verified_subject(&token(&header, &good, by_ec), &keys, &settings),
            Err(TokenFault::Signature),
            "{header}"
        );
    }
    // A public key must not serve as a shared secret, whatever the token claims.
    let unsigned = token(&json!({ "alg": "none" }), &good, |_| Vec::new());
    assert_eq!(verified_subject(&unsigned, &keys, &settings), Err(TokenFault::Signature));
    let named = Keys::read(json!({ "keys": [ec] }).to_string().as_bytes()).expect("one key");
    let newer = token(&json!({ "alg": "ES256", "kid": "newer" }), &good, by_ec);
    assert_eq!(verified_subject(&newer, &named, &settings), Err(TokenFault::KeyId));
    let critical = token(&json!({ "alg": "ES256", "crit": ["b64"] }), &good, by_ec);
    assert_eq!(verified_subject(&critical, &keys, &settings), Err(TokenFault::Critical));
}

#[test]
fn a_key_verifies_only_with_its_declared_algorithm() {
    let signer = Signer::generate();
    let keys = |more: &Value| {
        let mut set: Value = serde_json::from_str(&signer.keys()).expect("JSON");
        for (name, value) in more.as_object().expect("an object") {
            set["keys"][0][name] = value.clone();
        }
        Keys::read(set.to_string().as_bytes())
    };
    let token = signer.token(&json!({ "sub": "ann" }));
    let settings = JwtSettings::default();
    for alg in ["EdDSA", "Ed25519"] {
        assert_eq!(
            verified_subject(&token, &keys(&json!({ "alg": alg })).expect("one key"), &settings),
            Ok(json!("ann"))
        );
    }
    for (more, fault) in [
        (json!({ "alg": "ES256" }), Some(TokenFault::Signature)),
        (json!({ "use": "enc" }), None),
        (json!({ "key_ops": ["sign"] }), None),
    ] {
        let found = keys(&more);
        assert_eq!(found.ok().map(|keys| verified_subject(&token, &keys, &settings)), fault.map(Err), "{more}");
    }
    // Keys in PEM do not say it, so the file can.
    let pem = Keys::read(PEM).expect("one key");
    let only = |algorithm: &str| JwtSettings { algorithm: Some(algorithm.to_owned()), ..JwtSettings::default() };
    assert_eq!(verified_subject(RS256, &pem, &only("RS256")), Ok(json!("ann")));
    assert_eq!(verified_subject(PS256, &pem, &only("RS256")), Err(TokenFault::Signature));
}

#[test]
fn a_token_for_another_purpose_can_be_refused() {
    let signer = Signer::generate();
    let keys = Keys::read(signer.keys().as_bytes()).expect("one key");
    let verify_type = |typ: Value, types: &[&str]| {
        let types = types.iter().map(|one| (*one).to_owned()).collect();
        let token = signer.token_with(&json!({ "alg": "EdDSA", "typ": typ }), &json!({ "sub": "ann" }));
        verified_subject(&token, &keys, &JwtSettings { types, ..JwtSettings::default() }).map(drop)
    };
    for typ in [json!("JWT"), json!("at+JWT"), json!("application/at+jwt"), json!(null)] {
        assert_eq!(verify_type(typ.clone(), &["jwt", "at+jwt"]), Ok(()), "{typ}");
    }
    assert_eq!(verify_type(json!("logout+jwt"), &["jwt", "at+jwt"]), Err(TokenFault::Type));
    assert_eq!(verify_type(json!("JWT"), &["at+jwt"]), Err(TokenFault::Type));
    assert_eq!(verify_type(json!("logout+jwt"), &[]), Ok(()));
}

#[test]
fn a_token_has_its_time_its_issuer_and_its_audience() {
    let settings = |issuer: Option<&str>, audience: Option<&str>| JwtSettings {
        issuer: issuer.map(str::to_owned),
        audience: audience.map(str::to_owned),
        ..JwtSettings::default()
    };
    let keys = Keys::read(PEM).expect("one key");
    let by = |settings: &JwtSettings| verified_subject(RS256, &keys, settings).map(drop);
    assert_eq!(by(&settings(Some("https://id.example"), Some("site"))), Ok(()));
    assert_eq!(by(&settings(Some("https://id.example/"), None)), Err(TokenFault::Issuer));
    assert_eq!(by(&settings(None, Some("sit"))), Err(TokenFault::Audience));
    let at = |body: Value| {
        let token = token(&json!({}), &body, |_| Vec::new());
        claims(&token, None, &JwtSettings::default(), NOW).map(drop)
    };
    // The gateway verified the signature, but the other conditions still apply.
    assert_eq!(at(json!({ "exp": NOW - 29 })), Ok(()));
    assert_eq!(at(json!({ "exp": NOW - 30 })), Err(TokenFault::Expired));
    assert_eq!(at(json!({ "exp": NOW + 60, "nbf": NOW + 31 })), Err(TokenFault::Early));
    assert_eq!(at(json!({ "sub": "ann" })), Err(TokenFault::Endless));
    assert_eq!(at(json!({ "exp": "soon" })), Err(TokenFault::Time));
    assert_eq!(at(json!({ "exp": NOW + 60, "more": "a".repeat(20_000) })), Err(TokenFault::Length));
    for odd in ["", ".", "..", "a.b.c", "e30.e30", "e30.W10."] {
        assert_eq!(claims(odd, None, &JwtSettings::default(), NOW), Err(TokenFault::Form), "{odd:.20}");
    }
}

#[test]
fn a_file_without_usable_keys_is_an_error() {
    let secret = br#"{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}"#;
    let truncated = &PEM[..200];
    for text in [&b""[..], b"hello", b"{", b"{}", br#"{"keys":[]}"#, secret, truncated] {
        assert!(Keys::read(text).is_err(), "{}", String::from_utf8_lossy(text));
    }
    for (label, hint) in [
        ("CERTIFICATE", "openssl x509"),
        ("PRIVATE KEY", "openssl pkey"),
        ("EC PRIVATE KEY", "openssl pkey"),
        ("RSA PUBLIC KEY", "openssl rsa"),
    ] {
        let text = format!("-----BEGIN {label}-----\nMAA=\n-----END {label}-----\n");
        let error = Keys::read(text.as_bytes()).expect_err(label).to_string();
        assert!(error.contains(hint), "{label}: {error}");
    }
}

#[test]
fn keys_may_be_saved_in_any_encoding_of_text() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("keys");
    for keys in [JWKS, PEM] {
        let text = std::str::from_utf8(keys).expect("ASCII");
        let wide: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [format!("\u{feff}{text}").into_bytes(), wide] {
            std::fs::write(&file, saved).expect("writable");
            assert_eq!(Keys::read_file(&file).expect("one key"), Keys::read(keys).expect("one key"));
        }
    }
    std::fs::write(&file, [b"M\xfcller\n".as_slice(), PEM].concat()).expect("writable");
    assert_eq!(Keys::read_file(&file).expect("one key"), Keys::read(PEM).expect("one key"));
}

#[test]
fn a_published_set_counts_without_a_usable_key() {
    let token = Signer::generate().token(&json!({ "sub": "ann" }));
    for text in [&br#"{"keys":[]}"#[..], br#"{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}"#] {
        let keys = Keys::read_published(text).expect("it is well-formed");
        assert_eq!(verified_subject(&token, &keys, &JwtSettings::default()), Err(TokenFault::KeyId));
    }
    for text in [&b""[..], b"<html>", b"{", br#"{"error":"busy"}"#] {
        assert!(Keys::read_published(text).is_err(), "{}", String::from_utf8_lossy(text));
    }
}

#[test]
fn every_key_of_a_large_set_counts_for_tokens_that_name_it() {
    let signers: Vec<Signer> = (0..=MAX_KEYS).map(|_| Signer::generate()).collect();
    let with_id = |(at, signer): (usize, &Signer)| {
        let mut key = serde_json::from_str::<Value>(&signer.keys()).expect("JSON")["keys"][0].clone();
        key["kid"] = json!(at.to_string());
        key
    };
    let set = json!({ "keys": signers.iter().enumerate().map(with_id).collect::<Vec<_>>() });
    let keys = Keys::read_published(set.to_string().as_bytes()).expect("it is well-formed");
    let verified = |header: Value| {
        let token = signers[MAX_KEYS].token_with(&header, &json!({ "sub": "ann" }));
        verified_subject(&token, &keys, &JwtSettings::default()).map(drop)
    };
    assert_eq!(verified(json!({ "alg": "EdDSA", "kid": MAX_KEYS.to_string() })), Ok(()));
    assert_eq!(verified(json!({ "alg": "EdDSA" })), Err(TokenFault::Signature), "the work for a token is bounded");
}
