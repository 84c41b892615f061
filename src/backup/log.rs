//! Writes and reads the Raft log that follows a full backup, as *segments*: objects that each hold consecutive entries.
//!
//! ```text
//! BACKUP/log/AFTER-HASH-LAST-HASH-UNTIL-BLAKE3[.age]
//! ```
//!
//! The name holds the index and history hash before and after the segment, the time up to which the log is complete,
//! and the object's hash. So one request writes a segment, and reading its metadata needs no decryption key. A segment
//! continues the one that ends at its starting index *and* hash. Two writers, or a repeated request, only make a branch
//! that is shorter.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::sync::Arc;

use age::DecryptError;

use crate::download::missing_key;
use crate::{Archive, BackupError, PrivateKeys, PublicKeys};

/// A position in one history of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub index: u64,
    /// The beginning of the hash chain after it.
    pub hash: u64,
}

/// An object with entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    /// The name of the backup whose log it is part of.
    pub backup: Arc<str>,
    pub after: Position,
    /// The position after them. A segment without entries only says until when there were none.
    pub end: Position,
    /// All writes that were acknowledged before this time are at or before `end`. In milliseconds since 1970.
    pub until_ms: u64,
    pub bytes: u64,
    pub(crate) is_encrypted: bool,
    /// Whether its entries are known to be unusable. Its name still shows how far the log went.
    pub(crate) is_damaged: bool,
    blake3: blake3::Hash,
}

impl Segment {
    pub(crate) fn path(&self) -> String {
        let Self { backup, after, end, until_ms, blake3, .. } = self;
        let [after, end] = [after, end].map(|Position { index, hash }| format!("{index:020}-{hash:016x}"));
        format!("{backup}/log/{after}-{end}-{until_ms}-{blake3}{}", if self.is_encrypted { ".age" } else { "" })
    }

    pub(crate) fn parse(backup: &Arc<str>, name: &str, bytes: u64) -> Option<Self> {
        let mut parts = name.strip_suffix(".age").unwrap_or(name).split('-');
        let mut position = || {
            Some(Position { index: parts.next()?.parse().ok()?, hash: u64::from_str_radix(parts.next()?, 16).ok()? })
        };
        let (after, end) = (position()?, position()?);
        let (until_ms, blake3) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let (is_encrypted, is_damaged) = (name.ends_with(".age"), bytes == 0 && after != end);
        let segment =
            Self { backup: Arc::clone(backup), after, end, until_ms, bytes, is_encrypted, is_damaged, blake3 };
        ((after.index < end.index || after == end) && parts.next().is_none()).then_some(segment)
    }

    /// The hash that its object should have, and the size that it has.
    pub(crate) fn content(&self) -> ([u8; 32], u64) {
        (*self.blake3.as_bytes(), self.bytes)
    }

    pub(crate) fn has_usable_entries(&self) -> bool {
        self.after != self.end && !self.is_damaged
    }
}

/// The segments that follow `start` and each other, as far as they go. `sorted` is in order of their beginnings.
pub(crate) fn link(start: Position, sorted: &[Segment]) -> Vec<&Segment> {
    let mut reached: BTreeMap<Position, &Segment> = BTreeMap::new();
    for segment in sorted.iter().filter(|segment| segment.has_usable_entries()) {
        if segment.after == start || reached.contains_key(&segment.after) {
            reached.insert(segment.end, segment);
        }
    }
    let last = reached.values().next_back().copied();
    let mut segments = Vec::from_iter(std::iter::successors(last, |later| reached.get(&later.after).copied()));
    segments.reverse();
    segments
}

impl Archive {
    /// Adds the entries from `after` to `end` to the log of the backup with this name, which is written with `keys`.
    pub(crate) async fn append(
        &self,
        backup: &str,
        keys: &PublicKeys,
        (after, end): (Position, Position),
        until_ms: u64,
        records: Vec<u8>,
    ) -> Result<(), BackupError> {
        let encrypt = |records: &[u8]| {
            let mut cipher = keys.encrypt(Vec::with_capacity(records.len()))?;
            cipher.write_all(records).and_then(|()| cipher.finish())
        };
        let is_encrypted = !keys.is_empty();
        let stored = if is_encrypted { encrypt(&records) } else { Ok(records) };
        let stored = stored.map_err(|error| BackupError::cannot("encrypt", "the log", error))?;
        let (bytes, blake3) = (stored.len() as u64, blake3::hash(&stored));
        let segment =
            Segment { backup: backup.into(), after, end, until_ms, bytes, is_encrypted, is_damaged: false, blake3 };
        self.put(&segment.path(), stored).await
    }

    /// Compares the object of a segment with its hash. That takes no key.
    pub async fn check_segment(&self, segment: &Segment) -> Result<(), BackupError> {
        self.stored_segment(segment).await.map(drop)
    }

    /// The entries of a segment. `encrypted_to` are the public keys of its backup, as far as they are known.
    pub(crate) async fn read_segment(
        &self,
        segment: &Segment,
        keys: &PrivateKeys,
        encrypted_to: &[String],
    ) -> Result<Vec<u8>, BackupError> {
        let stored = self.stored_segment(segment).await?;
        if !segment.is_encrypted {
            return Ok(stored);
        }
        let damaged = |what: String| self.damaged(&segment.path(), &what);
        let mut records = Vec::with_capacity(stored.len());
        let mut clear = keys.decrypt(stored.as_slice()).map_err(|error| match error {
            DecryptError::NoMatchingKeys => missing_key(&segment.backup, encrypted_to, keys),
            other => damaged(other.to_string()),
        })?;
        clear.read_to_end(&mut records).map_err(|error| damaged(error.to_string()))?;
        Ok(records)
    }

    async fn stored_segment(&self, segment: &Segment) -> Result<Vec<u8>, BackupError> {
        let path = segment.path();
        match self.get(&path, segment.bytes).await? {
            None => Err(self.damaged(&path, "it is missing")),
            Some(stored) if blake3::hash(&stored) == segment.blake3 => Ok(stored),
            Some(_) => Err(self.damaged(&path, "it does not match its hash")),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn at(index: u64) -> Position {
        Position { index, hash: index }
    }

    pub(crate) fn segment(after: Position, end: Position) -> Segment {
        let (backup, until_ms, blake3) = ("full".into(), 1_700_000_000_000, blake3::Hash::from_bytes([0xab; 32]));
        Segment { backup, after, end, until_ms, bytes: 1, is_encrypted: true, is_damaged: false, blake3 }
    }

    #[test]
    fn the_format_of_segment_names_is_stable() {
        let name = format!(
            "00000000000000000007-0000000000000007-00000000000000000026-000000000000001a-1700000000000-{}.age",
            "ab".repeat(32)
        );
        assert_eq!(segment(at(7), at(26)).path(), format!("full/log/{name}"));
        assert_eq!(Segment::parse(&"full".into(), &name, 1), Some(segment(at(7), at(26))));
        for other in ["", "notes", &name[..100], &name.replace("26-", "07-"), &name.replace(".age", "-1")] {
            assert_eq!(Segment::parse(&"full".into(), other, 1), None, "{other}");
        }
    }

    #[test]
    fn linking_segments_follows_the_longest_branch_with_matching_hashes() {
        let ends = |all: &[(Position, Position)]| {
            let all = Vec::from_iter(all.iter().map(|(after, end)| segment(*after, *end)));
            Vec::from_iter(link(at(7), &all).iter().map(|segment| segment.end.index))
        };
        assert_eq!(ends(&[(at(7), at(10)), (at(10), at(15)), (at(10), at(20)), (at(20), at(21))]), [10, 20, 21]);
        assert_eq!(ends(&[(at(7), at(10)), (at(10), at(15)), (at(20), at(21))]), [10, 15]);
        assert_eq!(ends(&[(at(7), at(10)), (Position { index: 10, hash: 0 }, at(30)), (at(10), at(10))]), [10]);
    }
}
