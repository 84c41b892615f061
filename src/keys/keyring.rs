//! The keyring authenticates clients: it finds the rights of a presented API key or token (JWT).
//!
//! Only the hashes of keys are kept here, and comparisons take constant time, so that their duration reveals no key.
//! Keys may also remain in the environment and the arguments of the process, which this module cannot change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ecow::EcoString;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use quorate_audit::Credential;

use super::key_file::KeyFileError;
use super::key_use::{LastUse, now_s};
use super::tokens::TokenRing;
use super::{
    Denied, KeyEntry, KeyHolder, KeyUses, PointQuota, RateLimits, Scope, Usage, credentials, key_file, scope_limits,
};

/// The target by which filters of the log know this file.
const LOG_TARGET: &str = "quorate::security::keyring";

/// The keys and tokens that clients may present, with their rights.
pub struct Keyring {
    /// Keys with all rights, fixed while the node runs.
    fixed: Vec<HashedKey>,
    file: Option<PathBuf>,
    /// The limits for keys that have none of their own.
    rate_limits: RateLimits,
    current: RwLock<Arc<[HashedKey]>>,
    tokens: RwLock<Arc<TokenRing>>,
    /// The holder for any key, if every key is accepted.
    anybody: Option<KeyHolder>,
    record: Mutex<UseRecord>,
}

#[derive(Clone)]
struct HashedKey {
    name: EcoString,
    hash: blake3::Hash,
    /// Its entry in the file; `None` for a fixed key.
    entry: Option<KeyEntry>,
    rate_limits: RateLimits,
    usage: Arc<Usage>,
    last_use: Arc<LastUse>,
    /// Its scopes, and its rights in each.
    holders: Vec<(Scope, KeyHolder)>,
}

impl HashedKey {
    fn fixed(name: &str, hash: blake3::Hash, rate_limits: RateLimits) -> Self {
        let holder = KeyHolder::unbound(name, rate_limits);
        let holders = Scope::ALL.map(|scope| (scope, holder.clone())).to_vec();
        Self {
            name: holder.name,
            hash,
            entry: None,
            rate_limits,
            usage: holder.usage,
            last_use: Arc::default(),
            holders,
        }
    }

    /// A key of the file. Reading the file again does not reset the use that the key had `before`.
    fn from_entry(entry: KeyEntry, hash: blake3::Hash, default: RateLimits, before: Option<&Self>) -> Self {
        let rate_limits = entry.rate_limits(default);
        let mut holder = KeyHolder {
            stores: entry.stores.clone().map(Arc::from),
            sources: entry.sources.clone().map(Arc::from),
            points: Arc::new(PointQuota { types: entry.types.clone().map(Arc::from), max_points: entry.points }),
            ..KeyHolder::unbound(&entry.name, rate_limits)
        };
        if let Some(before) = before.filter(|before| before.rate_limits == rate_limits) {
            holder.usage = Arc::clone(&before.usage);
        }
        let limits = |scope: &Scope| entry.only.get(scope).cloned().unwrap_or_default();
        let holders = entry.scopes.iter().map(|it| (*it, scope_limits::limited(&holder, *it, limits(it)))).collect();
        let last_use = before.map(|before| Arc::clone(&before.last_use)).unwrap_or_default();
        Self { name: holder.name, hash, entry: Some(entry), rate_limits, usage: holder.usage, last_use, holders }
    }
}

/// Compares only the content of the file, not the current use.
impl PartialEq for HashedKey {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash && self.entry == other.entry
    }
}

/// Where the last uses of keys, and the keys of issuers, are kept.
struct UseRecord {
    directory: Option<PathBuf>,
    /// What the file there has.
    saved: KeyUses,
}

impl UseRecord {
    fn begin() -> Mutex<Self> {
        Mutex::new(Self { directory: None, saved: KeyUses { observed_since: now_s(), last_used: BTreeMap::new() } })
    }
}

/// Why a set of keys is refused.
#[derive(Debug, thiserror::Error)]
pub enum KeyringError {
    /// There is no key, so nobody could authenticate.
    #[error("no key is configured; set client.keys or client.key_file")]
    NoKey,
    /// A key is empty, so everybody could authenticate.
    #[error("one of client.keys is empty; remove it or give it a value")]
    EmptyKey,
    /// A key of the file is also a fixed key, so its scopes would be ambiguous.
    #[error("client.key_file gives {0} a key that is also in client.keys; remove it from one of them")]
    Twice(String),
    #[error("client.key_file: {0}")]
    File(#[from] KeyFileError),
}

impl Keyring {
    /// Creates a keyring of `keys`, which have all rights, and of the keys in `file`.
    pub fn new<K: AsRef<str>>(keys: &[K], file: Option<PathBuf>) -> Result<Self, KeyringError> {
        Self::bounded(keys, file, RateLimits::default())
    }

    /// Like [`Self::new`], with `rate_limits` as the limits of each key whose entry in the file sets none.
    pub fn bounded<K: AsRef<str>>(
        keys: &[K],
        file: Option<PathBuf>,
        rate_limits: RateLimits,
    ) -> Result<Self, KeyringError> {
        if keys.iter().any(|key| key.as_ref().is_empty()) {
            return Err(KeyringError::EmptyKey);
        }
        let ring = Self { file, ..Self::of_setting("client.keys", keys, rate_limits) };
        ring.read()?;
        Ok(ring)
    }

    /// Creates a keyring without a file. Its keys have all rights, and are named by their position in `setting`:
    /// `client.keys[0]`.
    pub fn of_setting<K: AsRef<str>>(setting: &str, keys: &[K], rate_limits: RateLimits) -> Self {
        let hashed = |(at, key): (usize, &K)| {
            HashedKey::fixed(&format!("{setting}[{at}]"), blake3::hash(key.as_ref().as_bytes()), rate_limits)
        };
        let fixed: Vec<HashedKey> = keys.iter().enumerate().map(hashed).collect();
        Self {
            current: RwLock::new(fixed.clone().into()),
            fixed,
            file: None,
            rate_limits,
            tokens: RwLock::default(),
            anybody: None,
            record: UseRecord::begin(),
        }
    }

    /// Creates a keyring that accepts every key. For a server where a key gives access only to what its client sent.
    pub fn accepting_any_key() -> Self {
        let anybody = Some(KeyHolder::unbound("any key", RateLimits::default()));
        Self { anybody, ..Self::of_setting::<&str>("", &[], RateLimits::default()) }
    }

    /// The name of `key`, if it is one of the setting's keys. Takes no lock, and records no use.
    pub fn fixed_name(&self, key: &[u8]) -> Option<&str> {
        find(&self.fixed, blake3::hash(key)).map(|found| &*found.name)
    }

    /// Takes the keys and issuers of the file into use, and returns whether they changed.
    fn read(&self) -> Result<bool, KeyringError> {
        let mut known = self.fixed.clone();
        let mut tokens = None;
        let mut has_issuers = false;
        if let Some(file) = &self.file {
            let current = Arc::clone(&self.current.read());
            let (keys, issuers) = key_file::read_all(file)?;
            for (entry, hash) in keys {
                if self.fixed.iter().any(|fixed| fixed.hash == hash) {
                    return Err(KeyringError::Twice(entry.name));
                }
                let before = current.iter().find(|known| *known.name == *entry.name);
                known.push(HashedKey::from_entry(entry, hash, self.rate_limits, before));
            }
            has_issuers = !issuers.is_empty();
            let changed = self.tokens().changed(issuers, file.parent().unwrap_or(Path::new("")), self.rate_limits);
            tokens = changed.map_err(|problem| KeyFileError::Malformed { path: file.clone(), problem })?;
        }
        if known.is_empty() && !has_issuers {
            return Err(KeyringError::NoKey);
        }
        let is_new = tokens.is_some() || **self.current.read() != *known;
        *self.current.write() = known.into();
        if let Some(tokens) = tokens {
            *self.tokens.write() = Arc::new(tokens);
        }
        Ok(is_new)
    }

    fn tokens(&self) -> Arc<TokenRing> {
        Arc::clone(&self.tokens.read())
    }

    /// Reads the file again, and returns whether it changed. After an error the previous keys stay in force. Also starts to
    /// fetch the keys of issuers, where that is due.
    pub fn reload(&self) -> Result<bool, KeyringError> {
        let read = self.read();
        self.keep_issuer_keys();
        self.tokens().discovered().for_each(|(_, keys)| keys.refresh());
        read
    }

    /// The keys and issuers in force, for the audit log.
    pub fn credentials(&self) -> Vec<Credential> {
        let current = Arc::clone(&self.current.read());
        let mut all: Vec<Credential> =
            current.iter().map(|known| credentials::key(&known.name, known.entry.as_ref())).collect();
        all.extend(self.tokens().credentials());
        all
    }

    /// How many enforcement points each key may register, by the names of the keys that have such a limit.
    pub fn point_limits(&self) -> BTreeMap<String, usize> {
        let limit = |known: &HashedKey| {
            let limit = known.entry.as_ref()?.points?;
            Some((known.name.to_string(), limit.get() as usize))
        };
        self.current.read().iter().filter_map(limit).collect()
    }

    /// How metrics show the key with this name: by its [id](KeyEntry::metrics_id), or else by its name. `None` if there is no
    /// such key.
    pub fn metrics_label(&self, name: &str) -> Option<String> {
        let current = Arc::clone(&self.current.read());
        let known = current.iter().find(|known| known.name.as_str() == name)?;
        Some(known.entry.as_ref().and_then(KeyEntry::metrics_id).unwrap_or_else(|| name.to_owned()))
    }

    /// Whether keys can be removed while the process runs.
    pub fn has_file(&self) -> bool {
        self.file.is_some()
    }

    fn keep_issuer_keys(&self) {
        let Some(directory) = self.record.lock().directory.clone() else { return };
        self.tokens().discovered().for_each(|(_, keys)| keys.keep_in(&directory));
    }

    /// For each issuer whose keys are discovered, its name and when it last answered, in seconds since 1970.
    pub fn issuer_contacts(&self) -> Vec<(String, Option<u64>)> {
        self.tokens().discovered().map(|(name, keys)| (name.to_owned(), keys.fetched_at_s())).collect()
    }

    /// What to wait for before [`Self::admit`], if `key` is a token that is signed by a new key of its issuer.
    pub fn pending(&self, key: &str) -> Option<BoxFuture<'static, ()>> {
        // A token begins with `{` in base64. Most calls have a key, and should not pay for more.
        key.starts_with('e').then(|| self.tokens().pending(key))?
    }

    /// Checks that `key` has the scope `needs`, and returns its holder.
    pub fn admit(&self, key: Option<&str>, needs: Scope) -> Result<KeyHolder, Denied> {
        if let Some(anybody) = &self.anybody {
            return Ok(anybody.clone());
        }
        let Some(key) = key.filter(|key| !key.is_empty()) else {
            return Err(Denied::Missing);
        };
        let presented = blake3::hash(key.as_bytes());
        let current = Arc::clone(&self.current.read());
        let Some(found) = find(&current, presented) else { return self.tokens().admit(key, presented, needs, now_s()) };
        found.last_use.note(now_s());
        let holder = found.holders.iter().find(|(scope, _)| *scope == needs).map(|(_, holder)| holder.clone());
        holder.ok_or_else(|| Denied::Scope { name: found.name.clone(), needs })
    }

    /// When each key was last presented, whether or not its call was admitted.
    pub fn uses(&self) -> KeyUses {
        let current = Arc::clone(&self.current.read());
        let last_used = current.iter().filter_map(|known| Some((known.name.to_string(), known.last_use.get()?)));
        let tokens = self.tokens();
        let of_grants = tokens.last_uses().filter_map(|(name, last_use)| Some((name.to_owned(), last_use.get()?)));
        KeyUses {
            observed_since: self.record.lock().saved.observed_since,
            last_used: last_used.chain(of_grants).collect(),
        }
    }

    /// Continues from the uses and the keys of issuers that are saved in `directory`, and saves further ones there. Only keys
    /// of a file have names that last, so without one nothing is kept.
    pub fn keep_in(&self, directory: &Path) {
        if self.file.is_none() {
            return;
        }
        self.record.lock().directory = Some(directory.to_owned());
        self.keep_issuer_keys();
        let Some(saved) = KeyUses::read(directory) else { return };
        let current = Arc::clone(&self.current.read());
        let tokens = self.tokens();
        for (name, last_use) in current.iter().map(|known| (&*known.name, &known.last_use)).chain(tokens.last_uses()) {
            last_use.note(saved.last_used.get(name).copied().unwrap_or_default());
        }
        self.record.lock().saved = saved;
    }

    /// Saves the uses, if they have changed. A failure is logged: it must not stop anything.
    pub fn save_uses(&self) {
        let uses = self.uses();
        let Some(directory) =
            Some(self.record.lock()).filter(|it| it.saved != uses).and_then(|it| it.directory.clone())
        else {
            return;
        };
        match uses.write(&directory) {
            Ok(()) => self.record.lock().saved = uses,
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, folder = %directory.display(), "cannot save when keys were last \
                    used");
            }
        }
    }
}

/// Every hash is compared, and each comparison is in constant time.
fn find(keys: &[HashedKey], hash: blake3::Hash) -> Option<&HashedKey> {
    keys.iter().fold(None, |found, known| if known.hash == hash { Some(known) } else { found })
}

impl std::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Keyring({} keys)", self.current.read().len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KEY_USE_FILE, LimitExceeded};

    fn admitted(keyring: &Keyring, key: Option<&str>, needs: Scope) -> Result<EcoString, Denied> {
        keyring.admit(key, needs).map(|holder| holder.name)
    }

    #[test]
    fn the_keyring_admits_only_its_own_keys() {
        let keyring = Keyring::new(&["first", "second"], None).expect("two keys");
        let cases = [
            (Some("first"), Ok("client.keys[0]".into())),
            (Some("second"), Ok("client.keys[1]".into())),
            (Some("First"), Err(Denied::Wrong)),
            (Some("first "), Err(Denied::Wrong)),
            (Some(""), Err(Denied::Missing)),
            (None, Err(Denied::Missing)),
        ];
        for (key, expected) in cases {
            assert_eq!(admitted(&keyring, key, Scope::Admin), expected, "{key:?}");
        }
    }

    #[test]
    fn a_keyring_that_accepts_any_key_also_accepts_none() {
        for key in [Some("first"), Some(""), None] {
            assert_eq!(admitted(&Keyring::accepting_any_key(), key, Scope::Admin), Ok("any key".into()), "{key:?}");
        }
    }

    #[test]
    fn a_keyring_without_keys_or_with_an_empty_key_is_refused() {
        assert!(matches!(Keyring::new::<&str>(&[], None).expect_err("empty"), KeyringError::NoKey));
        assert!(matches!(Keyring::new(&["key", ""], None).expect_err("empty key"), KeyringError::EmptyKey));
    }

    #[test]
    fn a_key_of_the_file_is_good_for_its_scopes_until_it_is_taken_out() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (reader, entry) = KeyEntry::generate("reader", &[Scope::Read]);
        let (writer, other) = KeyEntry::generate("writer", &[Scope::Write, Scope::Schema]);
        std::fs::write(file.path(), entry.to_toml() + &other.to_toml()).expect("writable");
        let keyring = Keyring::new::<&str>(&[], Some(file.path().to_owned())).expect("two keys");
        assert_eq!(admitted(&keyring, Some(&reader), Scope::Read), Ok("reader".into()));
        assert_eq!(admitted(&keyring, Some(&writer), Scope::Schema), Ok("writer".into()));
        for needs in [Scope::Write, Scope::Schema, Scope::Admin] {
            let denied = Denied::Scope { name: "reader".into(), needs };
            assert_eq!(admitted(&keyring, Some(&reader), needs), Err(denied));
        }
        // The hash itself is not accepted as a key.
        assert_eq!(admitted(&keyring, Some(&entry.hash), Scope::Read), Err(Denied::Wrong));

        let both =
            Keyring::new(&["another", reader.as_str()], Some(file.path().to_owned())).expect_err("one key, two rights");
        assert!(matches!(&both, KeyringError::Twice(name) if name == "reader"), "{both}");

        assert!(!keyring.reload().expect("unchanged"));
        std::fs::write(file.path(), "nonsense").expect("writable");
        keyring.reload().expect_err("not a file of keys");
        assert_eq!(admitted(&keyring, Some(&reader), Scope::Read), Ok("reader".into()), "what was good stays");
        std::fs::write(file.path(), other.to_toml()).expect("writable");
        assert!(keyring.reload().expect("one key"));
        assert_eq!(admitted(&keyring, Some(&reader), Scope::Read), Err(Denied::Wrong));
        std::fs::write(file.path(), "").expect("writable");
        keyring.reload().expect_err("nobody could be let in");
    }

    #[test]
    fn reloading_an_unchanged_file_does_not_refill_rate_limits() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (key, entry) = KeyEntry::generate("reader", &[Scope::Read]);
        let write = |rate: &str| std::fs::write(file.path(), entry.to_toml() + rate).expect("writable");
        write("rate = 1\nburst = 2\n");
        let keyring = Keyring::new::<&str>(&[], Some(file.path().to_owned())).expect("one key");
        let usage = || keyring.admit(Some(&key), Scope::Read).expect("it is good").usage;
        assert_eq!([usage().count(), usage().count()], [Ok(()); 2]);
        assert!(!keyring.reload().expect("unchanged"));
        assert!(matches!(usage().count(), Err(LimitExceeded::Rate(_))), "a look at the file refilled the bucket");
        write("rate = 2\n");
        assert!(keyring.reload().expect("another rate"));
        assert_eq!(usage().count(), Ok(()));
    }

    #[test]
    fn a_key_is_bound_to_the_stores_of_its_entry_and_to_others_as_soon_as_the_file_says_so() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (key, entry) = KeyEntry::generate("tenant", &[Scope::Read]);
        let write = |stores: &str| std::fs::write(file.path(), entry.to_toml() + stores).expect("writable");
        write("stores = [\"acme\", \"00000000000000000000000000\"]\n");
        let keyring = Keyring::new(&["free"], Some(file.path().to_owned())).expect("two keys");
        let stores = |key: &str| -> Option<Vec<String>> {
            let holder = keyring.admit(Some(key), Scope::Read).expect("it is good");
            Some(holder.stores?.iter().map(ToString::to_string).collect())
        };
        assert_eq!(stores("free"), None);
        assert_eq!(stores(&key).expect("bound"), ["acme", "00000000000000000000000000"]);
        write("stores = [\"other\"]\n");
        assert!(keyring.reload().expect("another store"));
        assert_eq!(stores(&key).expect("bound"), ["other"]);
    }

    #[test]
    fn each_scope_has_its_own_limits_and_types_of_edges_limit_no_other_scope() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (key, entry) = KeyEntry::generate("gateway", &[Scope::Read, Scope::Write, Scope::Edge]);
        let write = |more: &str| std::fs::write(file.path(), entry.to_toml() + more).expect("writable");
        write("types = [\"document\", \"folder\"]\n");
        let keyring = Keyring::new::<&str>(&[], Some(file.path().to_owned())).expect("one key");
        let holder = |scope| keyring.admit(Some(&key), scope).expect("it has the scope");
        assert!(!holder(Scope::Read).binding.is_bound() && !holder(Scope::Write).binding.is_bound());
        write(
            "types = [\"document\", \"folder\"]\nonly.edge.types = [\"folder\", \"payment\"]\n\
             only.write = { types = [\"document\"], stores = [\"acme\"] }\n",
        );
        assert!(keyring.reload().expect("valid"));
        let read = holder(Scope::Read);
        let write = holder(Scope::Write);
        assert!(read.binding.covers("payment") && read.stores.is_none());
        assert!(write.binding.covers("document") && !write.binding.covers("payment") && write.stores.is_some());
        assert!(Arc::ptr_eq(&read.usage, &write.usage), "the rate is that of the key");
        assert_eq!(format!("{:?}", holder(Scope::Edge).points.types), "Some([folder])");
    }

    #[test]
    fn the_last_use_outlives_a_reload_and_a_restart() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("keys.toml");
        let [(key, used), (_, idle)] = ["used", "idle"].map(|name| KeyEntry::generate(name, &[Scope::Read]));
        std::fs::write(&file, used.to_toml() + &idle.to_toml()).expect("writable");
        let start = || {
            let keyring = Keyring::new::<&str>(&[], Some(file.clone())).expect("two keys");
            keyring.keep_in(directory.path());
            keyring
        };
        let before = now_s();
        let first = start();
        first.admit(Some(&key), Scope::Admin).expect_err("it lacks the scope, but somebody has it");
        first.reload().expect("valid");
        let uses = first.uses();
        assert!(uses.last_used.len() == 1 && (before..=now_s()).contains(&uses.last_used["used"]), "{uses:?}");
        first.save_uses();
        assert_eq!(start().uses(), uses);
        std::fs::write(directory.path().join(KEY_USE_FILE), "{").expect("writable");
        assert!(start().uses().last_used.is_empty());
    }

    #[test]
    fn no_key_appears_in_debug_output() {
        let shown = format!("{:?}", Keyring::new(&["secret"], None).expect("one key"));
        assert!(!shown.contains("secret") && !shown.contains(blake3::hash(b"secret").to_hex().as_str()), "{shown}");
    }
}
