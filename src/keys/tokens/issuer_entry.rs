//! The key file's entry for an issuer of tokens (JWT), with its grants: rules that give rights to tokens by their
//! claims.
//!
//! ```toml
//! [[issuer]]
//! name = "okta"
//! url = "https://acme.okta.com/oauth2/default"   # what `iss` says
//! audience = "api://quorate"                     # what `aud` says
//!
//! [[issuer.grant]]
//! claims = { scp = "documents.write" }
//! scopes = ["read", "write"]
//! only.write.types = ["document"]
//! ```

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use quorate_core::model::{SourceName, StoreRef};
use quorate_io::Proxy;
use quorate_tokens::IssuerAddress;
use serde::{Deserialize, Serialize};

use crate::{KeyEntry, RateLimits, Scope, ScopeLimits, key_file};

const MAX_ISSUERS: usize = 20;
/// Each new token is compared with all of them.
const MAX_GRANTS: usize = 1_000;
const MAX_NAME_BYTES: usize = 32;

/// An issuer whose tokens are accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IssuerEntry {
    /// Its name in messages and lists.
    pub name: String,
    /// The required value of `iss`, and where its keys are discovered.
    pub url: String,
    /// A required value in `aud`.
    pub audience: String,
    /// A file with its public keys, in place of discovery; relative to the key file.
    pub keys: Option<PathBuf>,
    /// The CAs for its certificate, in place of the system's; relative to the key file.
    pub ca: Option<PathBuf>,
    /// The proxy through which its keys are discovered: an address, or `environment`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// The claim that names the holder of a token; if not set, `sub`.
    pub subject_claim: Option<String>,
    /// The accepted values of `typ`; if not set, `JWT` and `at+jwt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_types: Option<Vec<String>>,
    /// Requests per second of each subject to each node; if not set, the limit for all keys.
    pub rate: Option<NonZeroU32>,
    /// Requests that may come at once after a pause.
    pub burst: Option<NonZeroU32>,
    /// Concurrent requests of each subject on each node; if not set, the limit for all keys.
    pub concurrent: Option<NonZeroU32>,
    #[serde(default, rename = "grant")]
    pub grants: Vec<Grant>,
}

/// The rights of tokens that have some claims.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// The values that a token must have, by the name of the claim.
    pub claims: BTreeMap<String, String>,
    /// As for a key.
    pub scopes: Vec<Scope>,
    /// As for a key.
    pub stores: Option<Vec<StoreRef>>,
    /// The claim that names the stores, in place of `stores`.
    pub stores_claim: Option<String>,
    /// As for a key.
    pub sources: Option<Vec<SourceName>>,
    /// As for a key.
    #[serde(default)]
    pub only: BTreeMap<Scope, ScopeLimits>,
}

impl IssuerEntry {
    /// One of its grants as the entry of a key with the same rights. Its name has spaces, so no key has it.
    pub fn as_key(&self, grant: &Grant) -> KeyEntry {
        let claims = grant.claims.iter().map(|(name, value)| format!(", {name}={value}"));
        let stores = grant.stores_claim.iter().map(|claim| format!(", stores from {claim}"));
        KeyEntry {
            name: format!("tokens of {}{}", self.name, claims.chain(stores).collect::<String>()),
            hash: String::new(),
            scopes: grant.scopes.clone(),
            stores: grant.stores.clone(),
            sources: grant.sources.clone(),
            types: None,
            points: None,
            rate: self.rate,
            burst: self.burst,
            concurrent: self.concurrent,
            expires: None,
            only: grant.only.clone(),
        }
    }

    /// The limits of each subject on each node; `default` applies where the entry sets none.
    pub(super) fn rate_limits(&self, default: RateLimits) -> RateLimits {
        RateLimits { rate: self.rate, burst: self.burst, concurrent: self.concurrent }.or(default)
    }

    /// Where the keys are discovered, for a key file in `directory`.
    pub(super) fn address(&self, directory: &Path) -> Result<IssuerAddress, String> {
        let proxy = self.proxy.as_deref().map(str::parse::<Proxy>).transpose().map_err(|error| error.to_string())?;
        let ca = self.ca.as_ref().map(|file| directory.join(file));
        Ok(IssuerAddress::new(&self.url, ca).map_err(|error| error.to_string())?.with_proxy(proxy))
    }

    fn check(&self) -> Result<(), String> {
        let Self { name, url, audience, grants, .. } = self;
        if KeyEntry::check_name(name).is_err() || name.len() > MAX_NAME_BYTES {
            return Err(format!("has an issuer whose name is not 1 to {MAX_NAME_BYTES} visible ASCII characters"));
        }
        if url.is_empty() || audience.is_empty() {
            return Err(format!(
                "gives the issuer {name} an empty `url` or `audience`; write what its tokens for Quorate say"
            ));
        }
        if self.token_types.as_ref().is_some_and(Vec::is_empty) {
            return Err(format!(
                "gives the issuer {name} no `token_types`; name one such as \"at+jwt\", or omit the list"
            ));
        }
        if self.keys.is_none() {
            self.address(Path::new("")).map_err(|problem| format!("cannot discover the keys of {name}: {problem}"))?;
        } else if self.proxy.is_some() {
            return Err(format!(
                "gives the issuer {name} both `keys` and `proxy`, which is for discovery; use one of them"
            ));
        }
        if !(1..=MAX_GRANTS).contains(&grants.len()) {
            return Err(format!(
                "gives the issuer {name} {} grants; write 1 to {MAX_GRANTS} [[issuer.grant]]",
                grants.len()
            ));
        }
        for grant in grants {
            // Some issuers, such as Google, give everybody a token for any audience.
            if grant.claims.is_empty() || grant.claims.values().any(String::is_empty) {
                return Err(format!("has a grant of {name} without a claim and its value; say which tokens it is for"));
            }
            let names_stores = grant.stores.is_some() || grant.only.values().any(|limits| limits.stores.is_some());
            if grant.stores_claim.is_some() && names_stores {
                return Err(format!("has a grant of {name} with both `stores` and `stores_claim`; use one of them"));
            }
            key_file::check_rights(&self.as_key(grant))?;
        }
        Ok(())
    }
}

/// Checks the issuers of a file.
pub(crate) fn check_all(issuers: &[IssuerEntry]) -> Result<(), String> {
    if issuers.len() > MAX_ISSUERS {
        return Err(format!("has {} issuers, but the limit is {MAX_ISSUERS}", issuers.len()));
    }
    for (at, issuer) in issuers.iter().enumerate() {
        issuer.check()?;
        if issuers[..at].iter().any(|other| other.name == issuer.name || other.url == issuer.url) {
            return Err(format!(
                "has the name or the `url` of the issuer {} twice; give one entry several grants",
                issuer.name
            ));
        }
    }
    Ok(())
}
