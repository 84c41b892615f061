//! A base backup as its manifest describes it: a line with a checksum, then JSON. It is never encrypted, and names no object or
//! subject of any store. Pure, and safe for any input.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The start of the first line. The number is the version of the format; within it, unknown fields are ignored.
const HEADER: &str = "quorate backup 2 blake3 ";

/// A BLAKE3 hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Their length.
    pub bytes: u64,
    /// Their hash.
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
    /// Its name, without any folder.
    pub name: String,
    /// What the node has sent.
    pub clear: Content,
    /// What its object holds.
    pub stored: Content,
}

/// The state in a backup, and where it came from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseState {
    /// The lineage of the cluster.
    #[serde(with = "hexadecimal")]
    pub lineage: u64,
    /// The index of the state.
    pub index: u64,
    /// The term of the entry at that index.
    pub term: u64,
    /// The hash chain at that index.
    pub state_hash: Digest,
    /// The node that sent it.
    pub node_id: u64,
    /// The oldest index that can be read in it.
    pub oldest_index: u64,
    /// The version of that node.
    pub version: String,
    /// The time of the backup by the clock of its writer, in milliseconds since 1970.
    pub created_ms: i64,
    /// Whether the node could not confirm its state.
    pub stale: bool,
    /// Above 0 if it has a log: higher than that of every earlier base in its archive, whatever the clocks show.
    #[serde(default)]
    pub sequence: u64,
}

/// A complete backup of one state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// Its name, which is the prefix of its objects.
    pub name: String,
    /// Its state.
    pub state: BaseState,
    /// The public keys that it is encrypted for; none if it is in clear.
    pub encrypted_to: Vec<String>,
    /// Its files.
    pub files: Vec<StoredFile>,
}

impl Base {
    /// Whether reading its files takes a private key.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        !self.encrypted_to.is_empty()
    }

    /// The path of the object of one of its files.
    pub(crate) fn object(&self, file: &str) -> String {
        format!("{}/files/{file}{}", self.name, if self.is_encrypted() { ".age" } else { "" })
    }

    pub(crate) fn encode(&self) -> String {
        let body = serde_json::to_string_pretty(self).expect("numbers and texts are always JSON") + "\n";
        format!("{HEADER}{}\n{body}", blake3::hash(body.as_bytes()))
    }

    /// Parses the manifest of the backup `name`; otherwise returns what is wrong with it.
    pub(crate) fn decode(name: &str, bytes: &[u8]) -> Result<Self, String> {
        let text = std::str::from_utf8(bytes).map_err(|_| "it is not text")?;
        let (first, body) = text.split_once('\n').ok_or("it ends in its first line")?;
        let checksum = first.strip_prefix(HEADER).ok_or("this version does not know its format")?;
        if blake3::hash(body.as_bytes()).to_hex().as_str() != checksum {
            return Err("it does not match its checksum".to_owned());
        }
        let base: Self = serde_json::from_str(body).map_err(|error| error.to_string())?;
        if base.name != name || !name.starts_with(&name_prefix(&base.state)) {
            return Err(format!("it belongs to the backup {:?}", base.name));
        }
        let mut names = BTreeSet::new();
        if let Some(file) = base.files.iter().find(|file| !is_plain(&file.name) || !names.insert(file.name.clone())) {
            return Err(format!("{:?} is not a valid file name, or is listed twice", file.name));
        }
        Ok(base)
    }
}

/// What the names of all backups of a state begin with.
pub(crate) fn name_prefix(state: &BaseState) -> String {
    format!("{:016x}-{:020}-", state.lineage, state.index)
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

/// A lineage as all commands print it. Not every reader of JSON keeps 64 bits of a number.
mod hexadecimal {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(number: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{number:016x}"))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        u64::from_str_radix(&String::deserialize(deserializer)?, 16).map_err(D::Error::custom)
    }
}
