//! Authenticates tokens (JWT). Each token is verified once and then cached, so that it costs about as much as an API
//! key.
//!
//! Invariant: a cached token is accepted only while verifying it again would give the same result: until it expires,
//! while its issuer has the same keys, and while the issuers in the key file are unchanged. Tokens themselves are not
//! kept.

use std::path::Path;
use std::sync::Arc;

use ecow::{EcoString, eco_format};
use foldhash::HashMap;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use quorate_audit::{Credential, TokenHolder};
use quorate_core::model::{Error, ErrorCode};
use quorate_tokens::{IssuerKeys, JwtSettings, Keys, TokenFault, UnverifiedToken, token_type, verify_token};

use super::IssuerEntry;
use super::grants::{self, Rights};
use crate::key_use::{LastUse, now_s};
use crate::{Denied, KeyHolder, RateLimits, Scope, TokenIdentity, Usage, credentials, scope_limits};

/// The most tokens that are remembered. Others are verified again.
pub(super) const MAX_CACHED_TOKENS: usize = if cfg!(test) { 16 } else { 10_000 };
/// The longest subject: that of OpenID Connect.
const MAX_SUBJECT_BYTES: usize = 255;
/// The longest subject in the name of a holder, which must not be longer than that of a key.
const MAX_SUBJECT_BYTES_IN_NAME: usize = 80;

/// The end of a token's signature, by which it is found without hashing all of it.
type Fingerprint = [u8; 16];

/// The issuers of a key file, and their tokens that were verified.
#[derive(Default)]
pub(crate) struct TokenRing {
    issuers: Vec<Issuer>,
    remembered: RwLock<HashMap<Fingerprint, Arc<Verified>>>,
    /// The use of the limits, by the holder's name: a new token of a subject does not refill them.
    usages: Mutex<HashMap<EcoString, Arc<Usage>>>,
}

struct Issuer {
    entry: IssuerEntry,
    settings: JwtSettings,
    keys: KeySource,
    rate_limits: RateLimits,
    /// The name and the last use of each grant.
    last_uses: Vec<(String, Arc<LastUse>)>,
}

#[derive(Clone, PartialEq, Eq)]
enum KeySource {
    File(Arc<Keys>),
    Discovery(Arc<IssuerKeys>),
}

struct Verified {
    hash: blake3::Hash,
    /// The position of its issuer, and the keys that verified it.
    issuer: usize,
    keys: Arc<Keys>,
    /// The positions of its grants.
    grants: Vec<usize>,
    name: EcoString,
    identity: Arc<TokenIdentity>,
    holders: Vec<(Scope, KeyHolder)>,
}

impl Issuer {
    /// The issuer of an entry in a file in `directory`. It continues with the keys and the uses of those from `before`.
    fn new(entry: IssuerEntry, directory: &Path, default: RateLimits, before: &TokenRing) -> Result<Self, String> {
        let keys = match &entry.keys {
            Some(file) => {
                let file = directory.join(file);
                let unusable = |error| format!("the keys of the issuer {}, {}: {error}", entry.name, file.display());
                KeySource::File(Arc::new(Keys::read_file(&file).map_err(unusable)?))
            }
            None => KeySource::Discovery(IssuerKeys::new(entry.address(directory)?)),
        };
        let keys = before.issuers.iter().find(|it| it.keys == keys).map_or(keys, |it| it.keys.clone());
        let last_use = |name: String| {
            let known = before.last_uses().find(|(known, _)| *known == name).map(|(_, last_use)| Arc::clone(last_use));
            (name, known.unwrap_or_default())
        };
        let types = entry.token_types.as_ref().map(|all| all.iter().map(|one| token_type(one)).collect());
        let settings = JwtSettings {
            issuer: Some(entry.url.clone()),
            audience: Some(entry.audience.clone()),
            types: types.unwrap_or_else(JwtSettings::usual_types),
            ..JwtSettings::default()
        };
        let last_uses = entry.grants.iter().map(|grant| last_use(entry.as_key(grant).name)).collect();
        Ok(Self { settings, keys, rate_limits: entry.rate_limits(default), last_uses, entry })
    }

    /// What the files say about it.
    fn source(&self) -> (&IssuerEntry, &KeySource) {
        (&self.entry, &self.keys)
    }

    fn current_keys(&self, now_s: u64) -> Option<Arc<Keys>> {
        match &self.keys {
            KeySource::File(keys) => Some(Arc::clone(keys)),
            KeySource::Discovery(keys) => keys.current(now_s),
        }
    }
}

impl TokenRing {
    /// The ring for these entries of a file in `directory`; `None` if this one is it.
    pub(crate) fn changed(
        &self,
        entries: Vec<IssuerEntry>,
        directory: &Path,
        default: RateLimits,
    ) -> Result<Option<Self>, String> {
        let issuers = entries.into_iter().map(|entry| Issuer::new(entry, directory, default, self));
        let issuers = issuers.collect::<Result<Vec<_>, _>>()?;
        let is_same = issuers.iter().map(Issuer::source).eq(self.issuers.iter().map(Issuer::source));
        Ok((!is_same).then(|| Self { issuers, ..Self::default() }))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.issuers.is_empty()
    }

    /// The keys of the issuers that are discovered, with the issuers' names.
    pub(crate) fn discovered(&self) -> impl Iterator<Item = (&str, &Arc<IssuerKeys>)> {
        self.issuers.iter().filter_map(|issuer| match &issuer.keys {
            KeySource::File(_) => None,
            KeySource::Discovery(keys) => Some((issuer.entry.name.as_str(), keys)),
        })
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &IssuerEntry> {
        self.issuers.iter().map(|issuer| &issuer.entry)
    }

    /// The issuers, for the audit log.
    pub(crate) fn credentials(&self) -> Vec<Credential> {
        self.issuers
            .iter()
            .map(|issuer| credentials::issuer(&issuer.entry, issuer.current_keys(now_s()).as_deref()))
            .collect()
    }

    /// The last use of each grant, with its name.
    pub(crate) fn last_uses(&self) -> impl Iterator<Item = (&str, &Arc<LastUse>)> {
        self.issuers.iter().flat_map(|issuer| &issuer.last_uses).map(|(name, last_use)| (name.as_str(), last_use))
    }

    /// What to wait for before `token` is verified: the fetch of its issuer's keys, if a new key may have signed it.
    pub(crate) fn pending(&self, token: &str) -> Option<BoxFuture<'static, ()>> {
        if self.is_empty() || self.recall(token, now_s()).is_some() {
            return None;
        }
        let unverified = UnverifiedToken::read(token)?;
        let issuer = &self.issuers[self.issuer_of(&unverified)?];
        let KeySource::Discovery(keys) = &issuer.keys else { return None };
        let known = keys.current(now_s());
        match known.and_then(|known| verify_token(token, &known, &issuer.settings, now_s()).err()) {
            // A new key may have the id of the old one.
            Some(TokenFault::Signature) => Some(keys.fetch_for_new_key()?.boxed()),
            Some(_) | None => Some(keys.fetch_for(&unverified)?.boxed()),
        }
    }

    /// Checks that `token`, which has this hash, has the scope `needs`, and returns its holder.
    pub(crate) fn admit(&self, token: &str, hash: blake3::Hash, needs: Scope, now_s: u64) -> Result<KeyHolder, Denied> {
        let verified = match self.recall(token, now_s).filter(|known| known.hash == hash) {
            Some(known) => known,
            None => self.remember(token, self.verify(token, hash, now_s)?, now_s),
        };
        let last_uses = &self.issuers[verified.issuer].last_uses;
        verified.grants.iter().for_each(|at| last_uses[*at].1.note(now_s));
        let holder = verified.holders.iter().find(|(scope, _)| *scope == needs).map(|(_, holder)| holder.clone());
        holder.ok_or_else(|| Denied::TokenScope {
            name: verified.name.clone(),
            token: Arc::clone(&verified.identity),
            needs,
        })
    }

    /// The token with the same fingerprint, if it still counts.
    fn recall(&self, token: &str, now_s: u64) -> Option<Arc<Verified>> {
        let known = Arc::clone(self.remembered.read().get(token.as_bytes().last_chunk::<16>()?)?);
        let has_keys =
            self.issuers[known.issuer].current_keys(now_s).is_some_and(|keys| Arc::ptr_eq(&keys, &known.keys));
        (has_keys && now_s < known.identity.ends_at_s).then_some(known)
    }

    fn remember(&self, token: &str, verified: Verified, now_s: u64) -> Arc<Verified> {
        let verified = Arc::new(verified);
        let mut remembered = self.remembered.write();
        if remembered.len() >= MAX_CACHED_TOKENS {
            // Evicts many tokens at once, so that eviction is rare. The order of the table is random.
            let mut remaining = MAX_CACHED_TOKENS - MAX_CACHED_TOKENS / 8;
            remembered.retain(|_, known| {
                let stays = remaining > 0 && now_s < known.identity.ends_at_s;
                remaining -= usize::from(stays);
                stays
            });
            self.usages.lock().retain(|_, usage| Arc::strong_count(usage) > 1);
        }
        remembered.extend(token.as_bytes().last_chunk::<16>().map(|end| (*end, Arc::clone(&verified))));
        verified
    }

    fn issuer_of(&self, token: &UnverifiedToken) -> Option<usize> {
        self.issuers.iter().position(|issuer| token.issuer.as_ref() == Some(&issuer.entry.url))
    }

    fn verify(&self, token: &str, hash: blake3::Hash, now_s: u64) -> Result<Verified, Denied> {
        const OTHER: &str =
            "the token is from an issuer (iss) that the key file does not name; its `url` must be exactly that";
        let invalid = |why: &str| Denied::Token(Error::new(ErrorCode::Unauthenticated, why).with("token", "invalid"));
        let unverified = UnverifiedToken::read(token).filter(|_| !self.is_empty()).ok_or(Denied::Wrong)?;
        let at = self.issuer_of(&unverified).ok_or_else(|| invalid(OTHER))?;
        let issuer = &self.issuers[at];
        let entry = &self.issuers[at].entry;
        let keys = issuer.current_keys(now_s).ok_or_else(|| {
            let message = format!(
                "the token cannot be verified: the issuer {} has not been reached within a day; the log here says why",
                entry.name
            );
            Denied::Token(Error::new(ErrorCode::Unavailable, message).with("token", "unverified"))
        })?;
        let (claims, ends_at_s) = verify_token(token, &keys, &issuer.settings, now_s).map_err(|fault| match fault {
            TokenFault::Audience => invalid(&format!("{fault}: `aud` lacks {}", entry.audience)),
            other => invalid(&other.to_string()),
        })?;
        let claim = entry.subject_claim.as_deref().unwrap_or("sub");
        let subject = match <[String; 1]>::try_from(grants::values(&claims, claim)) {
            Ok([one]) if (1..=MAX_SUBJECT_BYTES).contains(&one.len()) && !one.contains(char::is_control) => one,
            Ok(_) | Err(_) => {
                return Err(invalid(&format!("the token has no subject ({claim}) of 1 to {MAX_SUBJECT_BYTES} bytes")));
            }
        };
        let name = eco_format!("token {} of {}", shortened(&subject), entry.name);
        let identity =
            Arc::new(TokenIdentity { holder: TokenHolder { issuer: entry.url.clone(), subject }, ends_at_s });
        let mut holder =
            KeyHolder { token: Some(Arc::clone(&identity)), ..KeyHolder::unbound(&name, issuer.rate_limits) };
        holder.usage = Arc::clone(self.usages.lock().entry(name.clone()).or_insert(holder.usage));
        let (grants, rights) = grants::rights(&entry.grants, &claims);
        let in_scope = |(scope, Rights { limits, sources }): (Scope, Rights)| {
            (scope, KeyHolder { sources: sources.map(Arc::from), ..scope_limits::limited(&holder, scope, limits) })
        };
        Ok(Verified {
            hash,
            issuer: at,
            keys,
            grants,
            name,
            identity,
            holders: rights.into_iter().map(in_scope).collect(),
        })
    }

    /// The number of remembered tokens, and of subjects whose use is counted.
    #[cfg(test)]
    pub(super) fn sizes(&self) -> (usize, usize) {
        (self.remembered.read().len(), self.usages.lock().len())
    }
}

/// A subject for a name. Different subjects stay different.
fn shortened(subject: &str) -> String {
    if subject.len() <= MAX_SUBJECT_BYTES_IN_NAME {
        return subject.to_owned();
    }
    let beginning = &subject[..subject.floor_char_boundary(MAX_SUBJECT_BYTES_IN_NAME - 32)];
    format!("{beginning}~{}", &blake3::hash(subject.as_bytes()).to_hex()[..32])
}
