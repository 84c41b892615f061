//! The keyring authenticates clients: it finds the rights of a presented API key or token (JWT).
//!
//! Only the hashes of keys are kept and compared here, so the duration of a search reveals no key.
//! Keys may also remain in the environment and the arguments of the process, which this module cannot change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use foldhash::HashMap;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use quorate_audit::Credential;
use quorate_core::model::{Error, StoreName, StoreRef};

use super::cluster_entry::CLUSTER_KEY_PREFIX;
use super::cluster_ring::ClusterRing;
use super::hashed_key::HashedKey;
use super::key_file::KeyFileError;
use super::key_use::now_s;
use super::tokens::TokenRing;
use super::{
    ClusterKeySource, Denied, Expiry, IssuerEntry, KeyEntry, KeyHolder, KeyUses, RateLimits, Scope, credentials,
    key_file,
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
    current: RwLock<Arc<LocalKeys>>,
    /// Only set on a node.
    cluster: OnceLock<ClusterRing>,
    tokens: RwLock<Arc<TokenRing>>,
    /// The holder for any key, if every key is accepted.
    anybody: Option<KeyHolder>,
    record: Mutex<UseRecord>,
}

/// The keys of the configuration and of the file.
struct LocalKeys {
    keys: Vec<HashedKey>,
    /// The position of each key, by its hash.
    positions: HashMap<[u8; 32], usize>,
    /// The digest of the keys and the issuers, once it was asked for.
    digest: OnceLock<[u8; 32]>,
}

impl LocalKeys {
    fn new(keys: Vec<HashedKey>) -> Arc<Self> {
        let positions = keys.iter().enumerate().map(|(at, known)| (*known.hash.as_bytes(), at)).collect();
        Arc::new(Self { keys, positions, digest: OnceLock::new() })
    }

    fn find(&self, hash: blake3::Hash) -> Option<&HashedKey> {
        self.positions.get(hash.as_bytes()).map(|at| &self.keys[*at])
    }

    fn iter(&self) -> impl Iterator<Item = &HashedKey> {
        self.keys.iter()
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
            current: RwLock::new(LocalKeys::new(fixed.clone())),
            cluster: OnceLock::new(),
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
        let hash = blake3::hash(key);
        self.fixed.iter().rfind(|known| known.hash == hash).map(|found| &*found.name)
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
        let is_new = tokens.is_some() || self.current.read().keys != known;
        // The issuers first, since the digest of the new keys covers them.
        if let Some(tokens) = tokens {
            *self.tokens.write() = Arc::new(tokens);
        }
        *self.current.write() = LocalKeys::new(known);
        Ok(is_new)
    }

    fn tokens(&self) -> Arc<TokenRing> {
        Arc::clone(&self.tokens.read())
    }

    /// Reads the file again, and returns whether it changed. After an error the previous keys stay in force. Also starts to
    /// fetch the keys of issuers, where that is due.
    pub fn reload(&self) -> Result<bool, KeyringError> {
        let read = self.read();
        self.cluster.get().into_iter().for_each(ClusterRing::forget_removed);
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
        let of_cluster = self.cluster.get().map(ClusterRing::point_limits).unwrap_or_default();
        self.current.read().iter().filter_map(HashedKey::point_limit).chain(of_cluster).collect()
    }

    /// How metrics show the key with this name: by its [id](KeyEntry::metrics_id), or else by its name. `None` if there is no
    /// such key.
    pub fn metrics_label(&self, name: &str) -> Option<String> {
        let current = Arc::clone(&self.current.read());
        let id = match current.iter().find(|known| known.name.as_str() == name) {
            Some(known) => known.entry.as_ref().and_then(KeyEntry::metrics_id),
            None => KeyEntry::from(&self.cluster.get()?.source.named(name).ok()??.key).metrics_id(),
        };
        Some(id.unwrap_or_else(|| name.to_owned()))
    }

    /// From now on, also admits the keys of the cluster. Call it after [`Self::keep_in`].
    pub fn attach_cluster(&self, source: Box<dyn ClusterKeySource>) {
        let earlier_uses = self.record.lock().saved.last_used.clone();
        let _ = self.cluster.set(ClusterRing::new(source, self.rate_limits, earlier_uses));
    }

    /// Whether the file or the configuration has a key of this name.
    pub fn has_local_name(&self, name: &str) -> bool {
        self.current.read().iter().any(|known| known.name.as_str() == name)
    }

    /// Whether the file or the configuration has a key with this hash.
    pub fn has_local_hash(&self, hash: [u8; 32]) -> bool {
        self.current.read().find(hash.into()).is_some()
    }

    /// A key or a grant of the file that is bound to a store by this name, or may be: a token's claim can have any name.
    pub fn file_key_for(&self, store: &StoreName) -> Option<String> {
        let (current, tokens, store) = (Arc::clone(&self.current.read()), self.tokens(), StoreRef::Name(store.clone()));
        let names_it = |entry: &KeyEntry| entry.named_stores().any(|named| *named == store);
        let mut keys = current.iter().filter_map(|known| known.entry.as_ref());
        let mut grants =
            tokens.entries().flat_map(|issuer| issuer.grants.iter().map(move |grant| (issuer.as_key(grant), grant)));
        let key = keys.find(|entry| names_it(entry)).map(|entry| format!("the key {}", entry.name));
        key.or_else(|| {
            grants.find(|(entry, grant)| grant.stores_claim.is_some() || names_it(entry)).map(|(entry, _)| entry.name)
        })
    }

    /// The first time at which a key of the file will expire.
    pub fn next_expiry(&self) -> Option<Expiry> {
        let current = Arc::clone(&self.current.read());
        current.iter().filter_map(|known| known.entry.as_ref()?.expires).filter(|expiry| !expiry.has_passed()).min()
    }

    /// A digest of all that the file and the configuration admit, in any order, and without the paths and proxies of this machine.
    /// A key that a person has invented can be guessed from it.
    pub fn digest(&self) -> [u8; 32] {
        let current = Arc::clone(&self.current.read());
        *current.digest.get_or_init(|| {
            let keys = current.iter().map(|known| serde_json::json!([known.hash.to_hex().as_str(), known.entry]));
            let tokens = self.tokens();
            let portable = |issuer: &IssuerEntry| IssuerEntry { keys: None, ca: None, proxy: None, ..issuer.clone() };
            let issuers = tokens.entries().map(|issuer| serde_json::json!(portable(issuer)));
            let mut lines: Vec<String> = keys.chain(issuers).map(|line| line.to_string()).collect();
            lines.sort_unstable();
            lines.dedup();
            *blake3::hash(lines.join("\n").as_bytes()).as_bytes()
        })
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

    /// What to wait for before [`Self::admit`], if `key` may be a cluster key that this node does not know yet, or must not decide
    /// about. If the wait fails, its error is the answer: the key may be valid.
    pub fn pending_in_cluster(&self, key: &str) -> Option<BoxFuture<'static, Result<(), Error>>> {
        let cluster = self.cluster_of(key)?;
        let presented = blake3::hash(key.as_bytes());
        cluster.pending(presented).filter(|_| self.current.read().find(presented).is_none())
    }

    fn cluster_of(&self, key: &str) -> Option<&ClusterRing> {
        self.cluster.get().filter(|_| key.starts_with(CLUSTER_KEY_PREFIX))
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
        match (current.find(presented), self.cluster_of(key)) {
            (Some(found), _) => found.admit(needs),
            (None, Some(cluster)) => cluster.admit(presented, needs),
            (None, None) => self.tokens().admit(key, presented, needs, now_s()),
        }
    }

    /// When each key was last presented, whether or not its call was admitted.
    pub fn uses(&self) -> KeyUses {
        let current = Arc::clone(&self.current.read());
        let last_used = current.iter().filter_map(|known| Some((known.name.to_string(), known.last_use.get()?)));
        let tokens = self.tokens();
        let of_grants = tokens.last_uses().filter_map(|(name, last_use)| Some((name.to_owned(), last_use.get()?)));
        let of_cluster = self.cluster.get().map(ClusterRing::uses).unwrap_or_default();
        KeyUses {
            observed_since: self.record.lock().saved.observed_since,
            last_used: of_cluster.into_iter().chain(last_used).chain(of_grants).collect(),
        }
    }

    /// Continues from the uses and the keys of issuers that are saved in `directory`, and saves further ones there.
    pub fn keep_in(&self, directory: &Path) {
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
        // The names of the configuration's keys do not last.
        if self.file.is_none() && self.cluster.get().is_none_or(|cluster| cluster.uses().is_empty()) {
            return;
        }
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

impl std::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Keyring({} keys)", self.current.read().keys.len())
    }
}

#[cfg(test)]
mod tests {
    use ecow::EcoString;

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
    fn a_key_works_until_its_expiry_and_each_right_changes_the_digest() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (key, entry) = KeyEntry::generate("reader", &[Scope::Read]);
        let ring = |more: &str| {
            std::fs::write(file.path(), entry.to_toml() + more).expect("writable");
            Keyring::new::<&str>(&[], Some(file.path().to_owned())).expect("one key")
        };
        let (lasting, ended) =
            (ring("expires = \"2999-01-01T00:00:00Z\""), ring("expires = \"2020-01-01T01:00:00+01\""));
        assert_eq!(admitted(&lasting, Some(&key), Scope::Read), Ok("reader".into()));
        let refused = Error::from(admitted(&ended, Some(&key), Scope::Read).expect_err("it has expired"));
        assert_eq!(refused.message, "the key reader expired at 2020-01-01T00:00:00Z; use a new key");
        assert_eq!([lasting.next_expiry().is_some(), ended.next_expiry().is_some()], [true, false]);
        assert_ne!(lasting.digest(), ended.digest());
        assert_eq!(ring("").digest(), ring("# a comment").digest());
    }

    #[test]
    fn no_key_appears_in_debug_output() {
        let shown = format!("{:?}", Keyring::new(&["secret"], None).expect("one key"));
        assert!(!shown.contains("secret") && !shown.contains(blake3::hash(b"secret").to_hex().as_str()), "{shown}");
    }
}
