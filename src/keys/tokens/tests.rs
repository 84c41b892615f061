//! Tokens of an issuer whose keys are in a file, through the keyring.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{KeyPair, PKCS_ED25519, SigningKey as _};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::TokenRing;
use super::token_ring::MAX_CACHED_TOKENS;
use crate::key_use::now_s;
use crate::{Denied, IssuerEntry, KeyHolder, Keyring, LimitExceeded, RateLimits, Scope};

const ISSUER: &str =
    "[[issuer]]\nname = \"idp\"\nurl = \"https://idp.test\"\naudience = \"quorate\"\nkeys = \"idp.pem\"\n";
const READERS: &str = "[[issuer.grant]]\nclaims = { scope = \"read\" }\nscopes = [\"read\"]\n";

/// A key file with an issuer, and that issuer's private key.
struct Setup {
    directory: TempDir,
    signer: KeyPair,
    ring: Keyring,
}

fn new_signer(directory: &TempDir) -> KeyPair {
    let signer = KeyPair::generate_for(&PKCS_ED25519).expect("randomness");
    fs::write(directory.path().join("idp.pem"), signer.public_key_pem()).expect("writable");
    signer
}

impl Setup {
    fn new(text: &str) -> Result<Self, String> {
        let directory = tempfile::tempdir().expect("a directory");
        let signer = new_signer(&directory);
        let file = directory.path().join("keys.toml");
        fs::write(&file, text).expect("writable");
        let ring = Keyring::new::<&str>(&[], Some(file)).map_err(|error| error.to_string())?;
        Ok(Self { directory, signer, ring })
    }

    /// A valid token of `billing` for reading, with these claims changed.
    fn token(&self, changed: Value) -> String {
        let mut claims = json!({ "iss": "https://idp.test", "aud": "quorate", "sub": "billing", "scope": "read", "exp": now_s() + 3600 });
        claims.as_object_mut().expect("an object").extend(changed.as_object().cloned().expect("an object"));
        let signed = [json!({ "alg": "EdDSA" }), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.signer.sign(signed.as_bytes()).expect("it signs")))
    }

    fn admit(&self, changed: Value, needs: Scope) -> Result<KeyHolder, Denied> {
        self.ring.admit(Some(&self.token(changed)), needs)
    }
}

#[test]
fn only_a_signed_token_of_the_issuer_for_the_audience_counts() {
    let setup = Setup::new(&format!("{ISSUER}{READERS}")).expect("an issuer is enough");
    let holder = setup.admit(json!({ "aud": ["other", "quorate"] }), Scope::Read).expect("valid");
    assert_eq!(
        (holder.who().as_str(), holder.token.expect("it is one").holder.subject.as_str()),
        ("the token billing of idp", "billing")
    );
    for (changed, why) in [
        (json!({ "aud": "shop" }), "another audience"),
        (json!({ "aud": null }), "another audience"),
        (json!({ "iss": "https://idp.test/" }), "does not name"),
        (json!({ "exp": now_s() - 60 }), "expired"),
        (json!({ "cnf": { "jkt": "thumbprint" } }), "request a bearer token"),
        (json!({ "cnf": { "x5t#S256": "thumbprint" } }), "request a bearer token"),
        (json!({ "sub": ["a", "b"] }), "no subject"),
        (json!({ "sub": "a\nb" }), "no subject"),
    ] {
        let refused = setup.admit(changed, Scope::Read).expect_err(why);
        assert!(matches!(&refused, Denied::Token(error) if error.message.contains(why)), "{refused:?}");
    }
    setup.admit(json!({ "cnf": null, "act": { "cnf": {} } }), Scope::Read).expect("the token itself is not bound");
    assert!(matches!(setup.admit(json!({}), Scope::Write), Err(Denied::TokenScope { .. })));
    assert_eq!(setup.ring.admit(Some("a key"), Scope::Read).expect_err("unknown"), Denied::Wrong);
    // The signature of a remembered token, after other claims.
    let good = setup.token(json!({}));
    let wanted = setup.token(json!({ "sub": "root" }));
    setup.ring.admit(Some(&good), Scope::Read).expect("valid");
    let forged = format!("{}.{}", wanted.rsplit_once('.').expect("parts").0, good.rsplit_once('.').expect("parts").1);
    assert!(matches!(setup.ring.admit(Some(&forged), Scope::Read), Err(Denied::Token(_))));
    assert!(setup.ring.uses().last_used.contains_key("tokens of idp, scope=read"));
}

#[test]
fn a_remembered_token_ends_with_its_time_its_grant_and_its_key() {
    let setup = Setup::new(&format!("{ISSUER}{READERS}")).expect("valid");
    let file = setup.directory.path().join("keys.toml");
    let token = setup.token(json!({}));
    let admit = || setup.ring.admit(Some(&token), Scope::Read);
    let ends_at_s = admit().expect("valid").token.expect("it is one").ends_at_s;
    let entries = IssuerEntry::list(&file).expect("valid");
    let ring = TokenRing::default()
        .changed(entries, setup.directory.path(), RateLimits::default())
        .expect("valid")
        .expect("new");
    let at = |token: &str, now_s| ring.admit(token, blake3::hash(token.as_bytes()), Scope::Read, now_s).is_ok();
    assert_eq!([at(&token, now_s()), at(&token, ends_at_s - 1), at(&token, ends_at_s)], [true, true, false]);
    for number in 0..10 * MAX_CACHED_TOKENS {
        assert!(at(&setup.token(json!({ "sub": format!("{number:0>200}") })), now_s()));
        assert!(ring.sizes().0 <= MAX_CACHED_TOKENS && ring.sizes().1 <= MAX_CACHED_TOKENS + 1, "{:?}", ring.sizes());
    }

    assert!(!setup.ring.reload().expect("unchanged"));
    fs::write(&file, format!("{ISSUER}{}", READERS.replace("[\"read\"]", "[\"write\"]"))).expect("writable");
    assert!(setup.ring.reload().expect("valid") && admit().is_err());
    fs::write(&file, format!("{ISSUER}{READERS}")).expect("writable");
    assert!(setup.ring.reload().expect("valid") && admit().is_ok());
    new_signer(&setup.directory);
    assert!(setup.ring.reload().expect("valid") && admit().is_err());
}

#[test]
fn claims_give_scopes_stores_and_types_and_never_more_than_a_grant() {
    let grant =
        |claims: &str, rest: &str| format!("[[issuer.grant]]\nclaims = {{ {claims} }}\nscopes = [\"write\"]\n{rest}\n");
    let grants = [
        grant(r#"scope = "docs""#, "stores = [\"one\"]\nonly.write.types = [\"document\"]"),
        grant(r#"scope = "folders""#, "stores = [\"one\"]\nonly.write.types = [\"folder\"]"),
        grant(r#"scope = "pay""#, "stores = [\"two\"]\nonly.write.types = [\"payment\"]"),
        grant(r#""realm.roles" = "root", verified = "true""#, ""),
        grant(r#""access.authz.example.com.roles" = "root""#, ""),
        grant(r#"azp = "tenant""#, "stores_claim = \"org\""),
    ];
    let setup = Setup::new(&format!("{ISSUER}{}", grants.concat())).expect("valid");
    let list = |all: Option<Vec<String>>| all.map_or_else(|| "all".to_owned(), |all| all.join(","));
    for (claims, expected) in [
        (json!({ "scope": "openid docs" }), Some("document in one")),
        (json!({ "scope": ["folders", "docs"] }), Some("document,folder in one")),
        (json!({ "scope": "docs pay" }), Some("document in one")),
        (json!({ "scope": "docs", "realm": { "roles": ["root"] }, "verified": true }), Some("all in all")),
        (json!({ "realm": { "roles": ["root"] }, "verified": false }), None),
        (json!({ "access": { "authz.example.com": { "roles": ["root"] } } }), Some("all in all")),
        (json!({ "access": { "authz.example": { "roles": ["root"] } } }), None),
        (json!({ "scope": "docs2" }), None),
        (json!({ "azp": "tenant", "org": "acme" }), Some("all in acme")),
        (json!({ "azp": "my tenant", "org": "acme" }), None),
        (json!({ "azp": "tenant", "org": "No Store" }), None),
        (json!({ "azp": "tenant" }), None),
    ] {
        let rights = setup.admit(claims.clone(), Scope::Write).ok().map(|holder| {
            let types = holder.binding.types().map(|types| types.iter().map(ToString::to_string).collect());
            format!(
                "{} in {}",
                list(types),
                list(holder.stores.map(|all| all.iter().map(ToString::to_string).collect()))
            )
        });
        assert_eq!(rights.as_deref(), expected, "{claims}");
    }
}

#[test]
fn a_claim_within_a_claim_may_have_dots_in_its_name() {
    let grant = READERS.replace("scope = \"read\"", "\"resource_access.authz.example.com.roles\" = \"reader\"");
    let setup = Setup::new(&format!("{ISSUER}{grant}")).expect("valid");
    for (client, is_admitted) in [("authz.example.com", true), ("authz.example", false), ("authz", false)] {
        let claims = json!({ "resource_access": { (client): { "roles": ["reader"] } } });
        assert_eq!(setup.admit(claims, Scope::Read).is_ok(), is_admitted, "{client}");
    }
}

#[test]
fn an_issuer_can_be_limited_to_access_tokens() {
    for (types, is_admitted) in [("[\"at+jwt\"]", false), ("[\"application/at+jwt\", \"JWT\"]", true)] {
        let setup = Setup::new(&format!("{ISSUER}token_types = {types}\n{READERS}")).expect("valid");
        assert_eq!(setup.admit(json!({}), Scope::Read).is_ok(), is_admitted, "{types}");
    }
    assert!(Setup::new(&format!("{ISSUER}token_types = []\n{READERS}")).is_err(), "that would mean any");
}

#[test]
fn limits_are_those_of_a_subject_whatever_token_it_has() {
    let setup = Setup::new(&format!("{ISSUER}concurrent = 1\n{READERS}")).expect("valid");
    let permit = |claims| setup.admit(claims, Scope::Read).expect("valid").usage.permit();
    let _held = permit(json!({ "jti": 1 })).expect("the first");
    assert_eq!(permit(json!({ "jti": 2 })).expect_err("the same subject"), LimitExceeded::Concurrency);
    permit(json!({ "sub": "other" })).expect("another subject");
}

#[test]
fn an_unsafe_or_invalid_issuer_entry_is_refused() {
    let without_file = ISSUER.replace("keys = \"idp.pem\"\n", "");
    for (text, problem) in [
        (ISSUER.replace("audience = \"quorate\"\n", "") + READERS, "`audience` is missing"),
        (ISSUER.replace("\"quorate\"", "\"\"") + READERS, "an empty `url` or `audience`"),
        (ISSUER.replace("url = \"https://idp.test\"\n", "") + READERS, "`url` is missing"),
        (without_file.replace("https", "http") + READERS, "needs https"),
        (without_file.replace("idp.test", "idp.test:80443") + READERS, "from 1 to 65535"),
        (format!("{without_file}proxy = \"localhost:3128\"\n{READERS}"), "http://HOST:PORT"),
        (format!("{ISSUER}proxy = \"environment\"\n{READERS}"), "both `keys` and `proxy`"),
        (ISSUER.replace("idp.pem", "absent.pem") + READERS, "absent.pem"),
        (ISSUER.to_owned(), "0 grants"),
        (ISSUER.to_owned() + &READERS.replace("scope = \"read\"", ""), "without a claim"),
        (format!("{ISSUER}{READERS}stores = [\"a\"]\nstores_claim = \"b\"\n"), "use one of them"),
        (format!("{ISSUER}{READERS}only.write.types = [\"doc\"]\n"), "lacks that scope"),
        (format!("{ISSUER}{READERS}").repeat(2), "twice"),
    ] {
        let message = Setup::new(&text).err().expect(problem);
        assert!(message.contains(problem), "{message}");
    }
}
