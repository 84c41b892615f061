//! Encodes and decodes the *manifest* of a full backup: the list of its files, and the cluster and log index that they
//! come from. On disk, a manifest is a line with a checksum, then JSON: format 2 in an archive (whose backups share no
//! files), and format 1 in a repository (whose backups do). It is never encrypted, and names no object or subject of
//! any store. The code does no IO, and is safe for any input.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::model::{Lineage, NodeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Position;

/// The starts of the first line. Within format 2, unknown fields are ignored; format 1 refuses them.
const HEADER: &str = "quorate backup 2 blake3 ";
const SHARED_HEADER: &str = "quorate backup 1 blake3 ";
const PREDECESSORS_HEADER: &str = "quorate predecessors 1 blake3 ";

/// A BLAKE3 hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Digest(pub [u8; 32]);

impl TryFrom<String> for Digest {
    type Error = blake3::HexError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        blake3::Hash::from_hex(text).map(|hash| Self(hash.into()))
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> Self {
        blake3::Hash::from_bytes(digest.0).to_string()
    }
}

/// The length and the hash of some bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    pub bytes: u64,
    pub blake3: Digest,
}

impl Content {
    pub(crate) fn of(hasher: &blake3::Hasher) -> Self {
        Self { bytes: hasher.count(), blake3: Digest(hasher.finalize().into()) }
    }
}

/// A file of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// Its name, without any directory.
    pub name: String,
    /// What the node has sent.
    pub clear: Content,
    /// What its object holds.
    pub stored: Content,
}

impl StoredFile {
    pub fn unencrypted(name: String, bytes: u64, blake3: Digest) -> Self {
        Self { name, clear: Content { bytes, blake3 }, stored: Content { bytes, blake3 } }
    }

    /// Whether its name cannot form another path.
    pub fn has_plain_name(&self) -> bool {
        is_plain(&self.name)
    }
}

/// The state in a backup, and where it came from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateInfo {
    pub lineage: Lineage,
    pub index: u64,
    /// The term of the entry at that index.
    pub term: u64,
    /// The hash chain at that index.
    pub state_hash: Digest,
    /// The node that sent it.
    pub node_id: NodeId,
    /// The oldest index that can be read in it.
    pub oldest_index: u64,
    /// The version of that node.
    pub version: String,
    /// The time of the backup, in milliseconds since 1970.
    pub created_ms: i64,
    /// Whether the node could not confirm its state.
    pub stale: bool,
    /// Above 0 if it has a log, and then higher than that of every earlier backup in its archive: version 1.0 orders by it.
    #[serde(default)]
    pub sequence: u64,
}

impl StateInfo {
    /// Where its log begins.
    pub fn position(&self) -> Position {
        let hash = u64::from_be_bytes(*self.state_hash.0.first_chunk().expect("it has 32 bytes"));
        Position { index: self.index, hash }
    }

    /// Its time, like that of a log.
    pub fn created_ms(&self) -> u64 {
        u64::try_from(self.created_ms).unwrap_or_default()
    }

    /// Its name in a repository. In an archive, that is the beginning of its name.
    pub fn name(&self) -> String {
        format!("{}-{:020}", self.lineage, self.index)
    }
}

/// The clusters that a cluster was restored or recovered from, each with the time when it was replaced. A node of version 1.0
/// does not report that time.
pub type Ancestry = BTreeMap<Lineage, Option<u64>>;

/// What came before a backup, so that the planner needs no clock to put it in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessors {
    /// `None` if the node could not report it.
    pub ancestry: Option<Ancestry>,
    /// Backups that were in the location before it began, each with the last index that it had then.
    pub supersedes: BTreeMap<String, u64>,
}

impl Predecessors {
    /// The text of their own file, which they have in a repository.
    pub(crate) fn encode(&self) -> String {
        seal(PREDECESSORS_HEADER, self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        unseal(PREDECESSORS_HEADER, bytes)
    }
}

/// A complete backup of one state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Its name, which is the prefix of its objects.
    pub name: String,
    pub state: StateInfo,
    /// The public keys that it is encrypted for; none if it is unencrypted.
    pub encrypted_to: Vec<String>,
    pub files: Vec<StoredFile>,
    /// `None` if it is stale, or version 1.0 wrote it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predecessors: Option<Predecessors>,
}

impl Manifest {
    /// Whether reading its files takes a private key.
    pub fn is_encrypted(&self) -> bool {
        !self.encrypted_to.is_empty()
    }

    /// Whether a log follows it.
    pub fn is_continuous(&self) -> bool {
        self.state.sequence > 0
    }

    /// The total size of its files.
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.clear.bytes).fold(0, u64::saturating_add)
    }

    /// The path of the object of one of its files.
    pub(crate) fn object(&self, file: &str) -> String {
        format!("{}/files/{file}{}", self.name, if self.is_encrypted() { ".age" } else { "" })
    }

    pub(crate) fn encode(&self) -> String {
        seal(HEADER, self)
    }

    /// Parses the manifest of the backup `name`; otherwise returns what is wrong with it.
    pub(crate) fn decode(name: &str, bytes: &[u8]) -> Result<Self, String> {
        unseal::<Self>(HEADER, bytes)?.checked(name)
    }

    /// The text in format 1, which has neither the mark of a stale backup nor the predecessors.
    pub(crate) fn encode_shared(&self) -> String {
        let StateInfo { lineage, index, term, state_hash, node_id, oldest_index, version, created_ms, .. } =
            self.state.clone();
        let file =
            |it: &StoredFile| SharedFile { name: it.name.clone(), bytes: it.clear.bytes, blake3: it.clear.blake3 };
        let files = self.files.iter().map(file).collect();
        seal(
            SHARED_HEADER,
            &Shared { lineage, index, term, state_hash, node_id, oldest_index, version, created_ms, files },
        )
    }

    pub(crate) fn decode_shared(name: &str, bytes: &[u8], stale: bool) -> Result<Self, String> {
        let Shared { lineage, index, term, state_hash, node_id, oldest_index, version, created_ms, files } =
            unseal(SHARED_HEADER, bytes)?;
        let state = StateInfo {
            lineage,
            index,
            term,
            state_hash,
            node_id,
            oldest_index,
            version,
            created_ms,
            stale,
            sequence: 0,
        };
        let files = files.into_iter().map(|file| StoredFile::unencrypted(file.name, file.bytes, file.blake3)).collect();
        Self { name: state.name(), state, encrypted_to: Vec::new(), files, predecessors: None }.checked(name)
    }

    fn checked(self, name: &str) -> Result<Self, String> {
        if self.name != name || !name.starts_with(&self.state.name()) {
            return Err(format!("it belongs to the backup {:?}", self.name));
        }
        let mut names = BTreeSet::new();
        if let Some(file) = self.files.iter().find(|file| !file.has_plain_name() || !names.insert(file.name.clone())) {
            return Err(format!("{:?} is not a valid file name, or is listed twice", file.name));
        }
        Ok(self)
    }
}

/// A manifest in format 1.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Shared {
    lineage: Lineage,
    index: u64,
    term: u64,
    state_hash: Digest,
    node_id: NodeId,
    oldest_index: u64,
    version: String,
    created_ms: i64,
    files: Vec<SharedFile>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SharedFile {
    name: String,
    bytes: u64,
    blake3: Digest,
}

fn seal(header: &str, value: &impl Serialize) -> String {
    let body = serde_json::to_string_pretty(value).expect("numbers and strings are always JSON") + "\n";
    format!("{header}{}\n{body}", blake3::hash(body.as_bytes()))
}

fn unseal<T: DeserializeOwned>(header: &str, bytes: &[u8]) -> Result<T, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "it is not text")?;
    let (first, body) = text.split_once('\n').ok_or("it ends in its first line")?;
    let checksum = first.strip_prefix(header).ok_or("this version does not know its format")?;
    if blake3::hash(body.as_bytes()).to_hex().as_str() != checksum {
        return Err("it does not match its checksum".to_owned());
    }
    serde_json::from_str(body).map_err(|error| error.to_string())
}

/// Whether this has the form `LINEAGE-INDEX-WRITER`.
pub(crate) fn is_name(name: &str) -> bool {
    name.split('-').map(str::len).eq([16, 20, 16]) && name.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}

/// Whether a file name cannot form another path.
pub(crate) fn is_plain(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !name.is_empty() && !name.starts_with('.') && name.bytes().all(is_allowed)
}
