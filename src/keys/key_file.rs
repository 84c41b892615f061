//! Reads and edits the key file, which lists each API key with its rights, and the issuers of JWTs (see `tokens/`). The
//! file has hashes in place of the keys themselves.
//!
//! Below, a source is a database or topic that a connector reads. A point (an enforcement point) is a process, such as
//! an edge, that answers checks next to an application.
//!
//! ```toml
//! [[key]]
//! name = "billing"
//! hash = "…64 hexadecimal digits…"
//! scopes = ["read"]
//! stores = ["acme"]  # by name or id; without it, all of them
//! sources = ["crm"]  # what it may connect; without it, all of them
//! types = ["document"] # that its enforcement points answer queries about; without it, all of them
//! points = 10        # enforcement points at the same time
//! rate = 500         # requests a second; with burst, and concurrent: all three may be left out
//! expires = "2030-01-01T00:00:00Z"
//! only.read.types = ["document"] # limits of single scopes: see `scope_limits.rs`
//! ```

use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_core::model::{SourceName, StoreRef, TypeName};
use quorate_core::text_encoding;
use quorate_io::atomic_file;
use serde::{Deserialize, Serialize};

use super::{Expiry, IssuerEntry, RateLimits, Scope, ScopeLimits, scope_limits, tokens};

/// The maximum number of keys. A file with more is probably not a key file.
const MAX_KEYS: usize = 10_000;
const MAX_NAME_BYTES: usize = 128;
/// The maximum number of stores, and of sources, that a key may be bound to. Each call searches them.
const MAX_STORES: usize = 100;
/// The highest valid rate, in requests per second.
const MAX_RATE: u32 = 1_000_000;
const METRICS_ID_DIGITS: usize = 10;

#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    /// The file cannot be replaced by a changed one.
    #[error("cannot change {}: {source}", path.display())]
    Unwritable { path: PathBuf, source: io::Error },
    /// The content of the file is invalid.
    #[error("{}: {problem}", path.display())]
    Malformed { path: PathBuf, problem: String },
}

/// Why a key file cannot have an entry, or a name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeyEntryError(String);

enum ChangeError {
    Io(io::Error),
    Malformed(String),
}

impl From<io::Error> for ChangeError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl ChangeError {
    fn in_file(self, path: &Path) -> KeyFileError {
        match self {
            Self::Io(source) => KeyFileError::Unwritable { path: path.to_owned(), source },
            Self::Malformed(problem) => KeyFileError::Malformed { path: path.to_owned(), problem },
        }
    }
}

/// The entry of one key in the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyEntry {
    /// The name of its holder, for humans.
    pub name: String,
    /// The key's hash, in hexadecimal.
    pub hash: String,
    pub scopes: Vec<Scope>,
    /// The stores that the key may access; if not set, all of them, and the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stores: Option<Vec<StoreRef>>,
    /// The sources of relationships that the key may connect; if not set, all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<Vec<SourceName>>,
    /// The resource types that the key's enforcement points decide about; if not set, all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub types: Option<Vec<TypeName>>,
    /// The maximum number of enforcement points registered with the key at the same time; if not set, the limit of the
    /// cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub points: Option<NonZeroU32>,
    /// Requests per second to each node; if not set, the limit for all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<NonZeroU32>,
    /// Requests that may come at once after a pause; if not set, as many as in one second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<NonZeroU32>,
    /// Concurrent requests on each node; if not set, the limit for all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrent: Option<NonZeroU32>,
    /// From this time on, the key is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Expiry>,
    /// The types, relations, stores and calls that single scopes are limited to.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub only: BTreeMap<Scope, ScopeLimits>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyFile {
    #[serde(default)]
    key: Vec<KeyEntry>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    issuer: Vec<IssuerEntry>,
}

/// The keys of a file with their hashes, and its issuers.
type Content = (Vec<(KeyEntry, blake3::Hash)>, Vec<IssuerEntry>);

impl IssuerEntry {
    pub fn list(path: &Path) -> Result<Vec<Self>, KeyFileError> {
        Ok(read_all(path)?.1)
    }
}

impl KeyEntry {
    /// Generates a key for `name`: returns the key itself, which is stored nowhere, and its entry for the file.
    ///
    /// The key has 256 random bits, so a plain hash reveals nothing about it. Keys chosen by humans must not be stored
    /// like this.
    pub fn generate(name: &str, scopes: &[Scope]) -> (String, Self) {
        let key = format!("quorate_{}", URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()));
        let entry = Self::of_key(name, &key, scopes);
        (key, entry)
    }

    /// The entry for a given key. The hash protects only a random key, so any other key must be one for experiments.
    pub fn of_key(name: &str, key: &str, scopes: &[Scope]) -> Self {
        Self {
            name: name.to_owned(),
            hash: blake3::hash(key.as_bytes()).to_hex().to_string(),
            scopes: scopes.to_vec(),
            stores: None,
            sources: None,
            types: None,
            points: None,
            rate: None,
            burst: None,
            concurrent: None,
            expires: None,
            only: BTreeMap::new(),
        }
    }

    /// The id by which metrics show a key that is limited to stores, since its name may be a tenant's; `None` for other keys,
    /// and for the grants of tokens. The id depends on the key's hash, so that nobody finds the name by trying names.
    pub fn metrics_id(&self) -> Option<String> {
        let is_limited = self.stores.is_some() || self.only.values().any(|limits| limits.stores.is_some());
        (is_limited && !self.hash.is_empty()).then(|| {
            let digest = blake3::hash(format!("metrics id {} {}", self.hash, self.name).as_bytes());
            digest.to_hex().as_str()[..METRICS_ID_DIGITS].to_owned()
        })
    }

    /// The entry as text for the file.
    pub fn to_toml(&self) -> String {
        toml::to_string(&KeyFile { key: vec![self.clone()], issuer: Vec::new() })
            .expect("plain values under string keys are always TOML")
    }

    /// Checks that a key file can have this entry.
    pub fn check(&self) -> Result<(), KeyEntryError> {
        parse(&self.to_toml()).map(drop).map_err(KeyEntryError)
    }

    /// Adds the entry to the key file at `path`, which must not have an entry of that name. Creates the file if it is
    /// missing.
    pub fn append_to(&self, path: &Path) -> Result<(), KeyFileError> {
        let added = atomic_file::edit_text(path, |text| {
            let gap = if text.trim_end().is_empty() { "" } else { "\n\n" };
            let new = format!("{}{gap}{}", text.trim_end(), self.to_toml());
            // Validates the old content first: otherwise the message would describe a file that does not exist.
            let known = parse(text).map_err(ChangeError::Malformed)?;
            if known.iter().any(|(entry, _)| entry.name == self.name) {
                let name = &self.name;
                let problem = format!("already has a key named {name}; to replace it, give the new key another name");
                return Err(ChangeError::Malformed(problem));
            }
            parse(&new).map_err(ChangeError::Malformed)?;
            Ok(new)
        });
        added.map_err(|error: ChangeError| error.in_file(path))
    }

    pub fn list(path: &Path) -> Result<Vec<Self>, KeyFileError> {
        Ok(read(path)?.into_iter().map(|(entry, _)| entry).collect())
    }

    /// Removes the entry of this name from the file at `path`, and changes nothing else. Returns the entry, and the
    /// number of entries left.
    pub fn remove(name: &str, path: &Path) -> Result<(Self, usize), KeyFileError> {
        // A missing file is an error, and must not be created.
        read(path)?;
        let mut removed = None;
        let changed = atomic_file::edit_text(path, |text| {
            let (entry, left, new) = without(text, name).map_err(ChangeError::Malformed)?;
            removed = Some((entry, left));
            Ok(new)
        });
        changed.map_err(|error: ChangeError| error.in_file(path))?;
        Ok(removed.expect("the file was changed, so there was an entry"))
    }

    /// The key's limits on each node; `default` applies where the entry sets none.
    pub fn rate_limits(&self, default: RateLimits) -> RateLimits {
        RateLimits { rate: self.rate, burst: self.burst, concurrent: self.concurrent }.or(default)
    }

    /// Whether `name` can be the name of a key.
    pub fn check_name(name: &str) -> Result<(), KeyEntryError> {
        let usable = name.bytes().all(|b| b.is_ascii_graphic());
        if usable && (1..=MAX_NAME_BYTES).contains(&name.len()) {
            return Ok(());
        }
        Err(KeyEntryError(format!(
            "{name:?} is not a valid name for a key: use 1 to {MAX_NAME_BYTES} visible ASCII characters, without spaces"
        )))
    }
}

/// The keys in the file at `path`.
fn read(path: &Path) -> Result<Vec<(KeyEntry, blake3::Hash)>, KeyFileError> {
    Ok(read_all(path)?.0)
}

/// Reads the file at `path`, and validates it as a whole.
pub(super) fn read_all(path: &Path) -> Result<Content, KeyFileError> {
    let text =
        text_encoding::from_file(path).map_err(|source| KeyFileError::Unreadable { path: path.to_owned(), source })?;
    parse_all(&text).map_err(|problem| KeyFileError::Malformed { path: path.to_owned(), problem })
}

/// The entry of this name, the number of other entries, and `text` without the entry.
fn without(text: &str, name: &str) -> Result<(KeyEntry, usize, String), String> {
    let mut entries: Vec<_> = parse(text)?.into_iter().map(|(entry, _)| entry).collect();
    let at = entries.iter().position(|entry| entry.name == name).ok_or_else(|| format!("has no key named {name}"))?;
    let mut document: toml_edit::DocumentMut = text.parse().map_err(|_| "is not a key file".to_owned())?;
    match document.get_mut("key") {
        Some(toml_edit::Item::ArrayOfTables(tables)) => {
            tables.remove(at);
        }
        Some(toml_edit::Item::Value(toml_edit::Value::Array(array))) => {
            array.remove(at);
        }
        _ => return Err("is not a key file".to_owned()),
    }
    let new = document.to_string();
    let entry = entries.remove(at);
    // Checks that no other key is lost.
    let (left, issuers) = parse_all(&new)?;
    if !left.iter().map(|(entry, _)| entry).eq(&entries) {
        return Err(format!("cannot be changed without touching other keys; remove {name} with an editor"));
    }
    // A node refuses a file without keys, and would keep accepting the removed one.
    if left.is_empty() && issuers.is_empty() {
        return Err(format!("has no other key than {name}, which is not removed; create another key first"));
    }
    Ok((entry, left.len(), new))
}

fn parse(text: &str) -> Result<Vec<(KeyEntry, blake3::Hash)>, String> {
    Ok(parse_all(text)?.0)
}

fn parse_all(text: &str) -> Result<Content, String> {
    let file: KeyFile = toml::from_str(text).map_err(|error| {
        let line = error.span().map(|span| text_encoding::line_and_column(text, span.start).0);
        // The parser's message quotes values, and one may be a key written there by mistake. The end of the message
        // names what was expected, and consists only of known names.
        let message = error.message();
        let missing = message.strip_prefix("missing field ").map(|field| format!(", {field} is missing"));
        let expected = || message.rsplit_once(", expected ").map(|(_, names)| format!(", expected {names}"));
        let why = missing.or_else(expected).unwrap_or_default();
        format!("is not a key file{}", line.map(|line| format!(": see line {line}{why}")).unwrap_or_default())
    })?;
    if file.key.len() > MAX_KEYS {
        return Err(format!("has {} keys, but the limit is {MAX_KEYS}", file.key.len()));
    }
    let mut known = Vec::with_capacity(file.key.len());
    for entry in file.key {
        KeyEntry::check_name(&entry.name).map_err(|error| error.0)?;
        let name = &entry.name;
        if known.iter().any(|(other, _): &(KeyEntry, _)| other.name == *name) {
            return Err(format!("has two keys named {name}; to replace a key, give the new key another name"));
        }
        check_rights(&entry)?;
        let hash = blake3::Hash::from_hex(&entry.hash)
            .map_err(|_| format!("has no hash for {name}; `quorate key create` prints one with a new key"))?;
        // The order of lines must not decide which of two entries applies.
        if let Some((other, _)) = known.iter().find(|(_, other)| *other == hash) {
            return Err(format!("gives {} and {name} the same key; create a separate key for each", other.name));
        }
        known.push((entry, hash));
    }
    tokens::check_all(&file.issuer)?;
    Ok((known, file.issuer))
}

pub(super) fn check_rights(entry: &KeyEntry) -> Result<(), String> {
    let name = &entry.name;
    if entry.scopes.is_empty() {
        return Err(format!(
            "gives {name} no scopes; use some of read, write, schema, admin, connect, edge, suspend, audit, backup"
        ));
    }
    if (entry.types.is_some() || entry.points.is_some()) && !entry.scopes.contains(&Scope::Edge) {
        return Err(format!("limits the enforcement points of {name}, which lacks the scope edge"));
    }
    if let Some(stores) = &entry.stores
        && !(1..=MAX_STORES).contains(&stores.len())
    {
        return Err(format!(
            "binds {name} to {} stores; name 1 to {MAX_STORES}, or leave `stores` out for all of them",
            stores.len()
        ));
    }
    if let Some(sources) = &entry.sources
        && !(1..=MAX_STORES).contains(&sources.len())
    {
        return Err(format!(
            "binds {name} to {} sources; name 1 to {MAX_STORES}, or leave `sources` out for all of them",
            sources.len()
        ));
    }
    scope_limits::check(name, &entry.only, &entry.scopes, entry.stores.as_deref())?;
    if entry.burst.is_some() && entry.rate.is_none() {
        return Err(format!("gives {name} a burst without a rate; add a rate"));
    }
    if entry.rate.is_some_and(|rate| rate.get() > MAX_RATE) {
        return Err(format!("gives {name} a rate above {MAX_RATE}; leave the rate out for no limit"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_entry_parses_and_does_not_contain_its_key() {
        let (key, entry) = KeyEntry::generate("billing", &[Scope::Read, Scope::Write]);
        let (other, _) = KeyEntry::generate("billing", &[Scope::Read]);
        assert!(key.starts_with("quorate_") && key.len() == 8 + 43 && key != other);
        let known = parse(&entry.to_toml()).expect("its own form");
        assert_eq!(known, [(entry.clone(), blake3::hash(key.as_bytes()))]);
        assert!(!entry.to_toml().contains(&key));
    }

    #[test]
    fn an_entry_is_added_to_a_good_file_only() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("keys.toml");
        let entry = |name: &str| KeyEntry::generate(name, &[Scope::Read]).1;
        entry("a").append_to(&path).expect("a new file");
        entry("b").append_to(&path).expect("a file of keys");
        let names = |known: Vec<(KeyEntry, _)>| known.into_iter().map(|(entry, _)| entry.name).collect::<Vec<_>>();
        assert_eq!(names(read(&path).expect("good")), ["a", "b"]);
        let before = std::fs::read_to_string(&path).expect("text");
        let error = entry("a").append_to(&path).expect_err("the name is taken").to_string();
        assert!(error.contains("already has a key named a;"), "{error}");
        assert_eq!(std::fs::read_to_string(&path).expect("text"), before);
        for damaged in ["nonsense", "[[key]]\nname = \"c\"\n"] {
            std::fs::write(&path, damaged).expect("writable");
            entry("d").append_to(&path).expect_err("no file of keys");
            assert_eq!(std::fs::read_to_string(&path).expect("text"), damaged);
        }
        std::fs::write(&path, "# ours\nkey = []").expect("writable");
        entry("d").append_to(&path).expect_err("an array that is closed");
    }

    #[test]
    fn removing_an_entry_keeps_the_rest_of_the_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("keys.toml");
        assert!(matches!(KeyEntry::remove("a", &path), Err(KeyFileError::Unreadable { .. })) && !path.exists());
        let entry = |name: &str| KeyEntry::generate(name, &[Scope::Read]).1.to_toml();
        let parts =
            ["# ours\n".to_owned() + &entry("a"), entry("b"), "# of the night shift\n".to_owned() + &entry("c")];
        std::fs::write(&path, parts.join("\n")).expect("writable");
        let (gone, left) = KeyEntry::remove("b", &path).expect("it is there");
        assert_eq!((gone.name.as_str(), left), ("b", 2));
        let text = std::fs::read_to_string(&path).expect("text");
        assert_eq!(text, [parts[0].as_str(), parts[2].as_str()].join("\n"));
        let error = KeyEntry::remove("b", &path).expect_err("it is gone").to_string();
        assert!(error.contains("no key named b"), "{error}");
        assert_eq!(std::fs::read_to_string(&path).expect("text"), text);
        let inline =
            |name: &str| format!("{{ name = \"{name}\", hash = \"{}\", scopes = [\"read\"] }}", name.repeat(64));
        std::fs::write(&path, format!("key = [{}, {}]", inline("d"), inline("e"))).expect("writable");
        assert_eq!(KeyEntry::remove("d", &path).expect("it is there").1, 1);
        let error = KeyEntry::remove("e", &path).expect_err("the last key").to_string();
        assert!(error.contains("create another key first"), "{error}");
        assert_eq!(KeyEntry::list(&path).expect("still a file of keys").len(), 1);
    }

    #[test]
    fn an_invalid_key_file_is_refused_without_showing_secrets() {
        let entry = |name: &str, hash: &str, scopes: &str| {
            format!("[[key]]\nname = {name:?}\nhash = {hash:?}\nscopes = {scopes}\n")
        };
        let good = "ab".repeat(32);
        let cases = [
            (entry("", &good, "[\"read\"]"), "not a valid name"),
            (entry("two words", &good, "[\"read\"]"), "not a valid name"),
            (entry("a", "secret", "[\"read\"]"), "no hash for a"),
            (entry("a", &good, "[]"), "no scopes"),
            (entry("a", &good, "[\"all\"]"), "see line 4, expected one of `read`"),
            ("[[key]]\nname = \"a\"\nscopes = [\"read\"]\n".to_owned(), "see line 1, `hash` is missing"),
            (entry("a", &good, "[\"read\"]") + "rate = 0\n", "see line 5"),
            (entry("a", &good, "[\"read\"]") + "burst = 5\n", "a burst without a rate"),
            (entry("a", &good, "[\"read\"]") + "stores = []\n", "binds a to 0 stores"),
            (entry("a", &good, "[\"read\"]") + "points = 3\n", "lacks the scope edge"),
            (entry("a", &good, "[\"read\"]") + "stores = [\"Acme Inc\"]\n", "see line 5"),
            (entry("a", &good, "[\"connect\"]") + "sources = []\n", "binds a to 0 sources"),
            (entry("a", &good, "[\"connect\"]") + "sources = [\"My CRM\"]\n", "see line 5"),
            (entry("a", &good, "[\"read\"]") + "only.write.types = [\"doc\"]\n", "which lacks that scope"),
            (entry("a", &good, "[\"read\"]") + "only.read.types = []\n", "to 0 types"),
            (entry("a", &good, "[\"read\"]") + "only.read = {}\n", "name types, stores or calls"),
            (entry("a", &good, "[\"read\"]") + "only.read.type = [\"doc\"]\n", "line 5, expected one of `types`"),
            (entry("a", &good, "[\"read\"]") + "only.raed.types = [\"doc\"]\n", "expected one of `read`"),
            (entry("a", &good, "[\"read\"]") + "only.read.calls = [\"Check*\"]\n", "no name like"),
            (entry("a", &good, "[\"read\"]") + "stores = [\"a\"]\nonly.read.stores = [\"b\"]\n", "not among"),
            (entry("a", &good, "[\"read\"]").repeat(2), "two keys"),
            (entry("a", &good, "[\"read\"]") + &entry("b", &good, "[\"admin\"]"), "a and b the same key"),
            (entry("a", &good, "[\"read\"]") + "expires = \"soon\"\n", "see line 5, expected one like"),
            (entry("a", &good, "[\"read\"]") + "only.read.relations = [\"org#member\"]\n", "only the scope write"),
            (entry("a", &good, "[\"write\"]") + "only.write.relations = []\n", "to 0 relations"),
            (entry("a", &good, "[\"write\"]") + "only.write.relations = [\"member\"]\n", "like org#member"),
            (
                entry("a", &good, "[\"write\"]") + "only.write = { types = [\"doc\"], relations = [\"org#member\"] }\n",
                "not among",
            ),
            ("[[keys]]".to_owned(), "see line 1, expected `key`"),
            ("key = \"secret\"".to_owned(), "see line 1"),
        ];
        for (text, words) in cases {
            let problem = parse(&text).expect_err(words);
            assert!(problem.contains(words) && !problem.contains("secret"), "{problem}");
        }
        assert_eq!(parse("").expect("empty"), []);
    }
}
