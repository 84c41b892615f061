//! The log behind a base, as objects that each hold consecutive entries.
//!
//! ```text
//! BASE/log/AFTER-HASH-LAST-HASH-UNTIL-BLAKE3[.age]
//! ```
//!
//! The name says all that is needed without a key, so one request writes a segment. A segment continues the one that ends at its
//! index *and* hash. Two writers, or a repeated request, only make a branch that is shorter.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};

use object_store::ObjectStoreExt as _;

use crate::{Archive, ArchiveError, Base, BaseState, PrivateKeys, PublicKeys};

/// The largest object that is read: more than the largest entry, with room for its encryption.
const MAX_SEGMENT_BYTES: u64 = 64 << 20;

/// A place in one history of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The last entry.
    pub index: u64,
    /// The beginning of the hash chain after it.
    pub hash: u64,
}

impl BaseState {
    /// Where its log begins.
    #[must_use]
    pub fn position(&self) -> Position {
        Position {
            index: self.index,
            hash: u64::from_be_bytes(*self.state_hash.0.first_chunk().expect("it has 32 bytes")),
        }
    }
}

/// An object with entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    /// The position before its entries.
    pub after: Position,
    /// The position after them. A segment without entries only says until when there were none.
    pub end: Position,
    /// All writes that were acknowledged before this time are at or before `end`. In milliseconds since 1970.
    pub until_ms: u64,
    /// The size of its object.
    pub bytes: u64,
    blake3: blake3::Hash,
}

impl Segment {
    fn path(&self, base: &str, is_encrypted: bool) -> String {
        let Self { after, end, until_ms, blake3, .. } = self;
        let [after, end] = [after, end].map(|Position { index, hash }| format!("{index:020}-{hash:016x}"));
        format!("{base}/log/{after}-{end}-{until_ms}-{blake3}{}", if is_encrypted { ".age" } else { "" })
    }

    fn parse(name: &str, bytes: u64) -> Option<Self> {
        let mut parts = name.strip_suffix(".age").unwrap_or(name).split('-');
        let mut position = || {
            Some(Position { index: parts.next()?.parse().ok()?, hash: u64::from_str_radix(parts.next()?, 16).ok()? })
        };
        let (after, end) = (position()?, position()?);
        let (until_ms, blake3) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        ((after.index < end.index || after == end) && parts.next().is_none()).then_some(Self {
            after,
            end,
            until_ms,
            bytes,
            blake3,
        })
    }
}

/// The log of a base.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Log {
    /// The segments that follow the base and each other, as far as they go.
    pub segments: Vec<Segment>,
    /// A later segment that they do not reach: one in between is lost.
    pub beyond_hole: Option<Segment>,
}

impl Log {
    fn link(start: Position, mut all: Vec<Segment>) -> Self {
        all.sort_by_key(|segment| (segment.after, segment.until_ms));
        let mut reached: BTreeMap<Position, Segment> = BTreeMap::new();
        for segment in all.iter().filter(|segment| segment.after != segment.end) {
            if segment.after == start || reached.contains_key(&segment.after) {
                reached.insert(segment.end, *segment);
            }
        }
        let last = reached.values().next_back().copied();
        let mut segments: Vec<Segment> =
            std::iter::successors(last, |later| reached.get(&later.after).copied()).collect();
        segments.reverse();
        let end = last.map_or(start, |last| last.end);
        segments.extend(all.iter().rfind(|empty| empty.after == end && empty.end == end));
        let beyond_hole =
            all.into_iter().filter(|segment| segment.end.index > end.index).max_by_key(|segment| segment.end);
        Self { segments, beyond_hole }
    }
}

impl Archive {
    /// Lists the log of a base.
    pub async fn log(&self, base: &Base) -> Result<Log, ArchiveError> {
        Ok(Log::link(base.state.position(), self.segments(&base.name).await?))
    }

    /// The segment that goes furthest under a prefix, which may lack its manifest.
    pub async fn last_segment(&self, name: &str) -> Result<Option<Segment>, ArchiveError> {
        Ok(self.segments(name).await?.into_iter().max_by_key(|segment| (segment.end, segment.until_ms)))
    }

    async fn segments(&self, name: &str) -> Result<Vec<Segment>, ArchiveError> {
        let objects = self.objects(&format!("{name}/log")).await?;
        Ok(objects.iter().filter_map(|object| Segment::parse(object.location.filename()?, object.size)).collect())
    }

    /// Adds the entries from `after` to `end` to the log of the base with this name, which is written with `keys`.
    pub async fn append(
        &self,
        base: &str,
        keys: &PublicKeys,
        (after, end): (Position, Position),
        until_ms: u64,
        records: Vec<u8>,
    ) -> Result<(), ArchiveError> {
        let encrypt = |records: &[u8]| {
            let mut cipher = keys.encrypt(Vec::with_capacity(records.len()))?;
            cipher.write_all(records).and_then(|()| cipher.finish())
        };
        let stored = if keys.is_empty() { Ok(records) } else { encrypt(&records) };
        let stored = stored.map_err(|error| ArchiveError::cannot("encrypt", "the log", error))?;
        let segment = Segment { after, end, until_ms, bytes: stored.len() as u64, blake3: blake3::hash(&stored) };
        self.put(&segment.path(base, !keys.is_empty()), stored).await
    }

    /// Compares the object of a segment with its hash. That takes no key.
    pub async fn check_segment(&self, base: &Base, segment: &Segment) -> Result<(), ArchiveError> {
        self.stored_segment(base, segment).await.map(drop)
    }

    /// The entries of a segment.
    pub async fn read_segment(
        &self,
        base: &Base,
        segment: &Segment,
        keys: &PrivateKeys,
    ) -> Result<Vec<u8>, ArchiveError> {
        let stored = self.stored_segment(base, segment).await?;
        if !base.is_encrypted() {
            return Ok(stored);
        }
        let damaged = |what: String| self.damaged(&segment.path(&base.name, true), &what);
        let mut records = Vec::with_capacity(stored.len());
        let mut clear = keys.decrypt(stored.as_slice()).map_err(|error| damaged(error.to_string()))?;
        clear.read_to_end(&mut records).map_err(|error| damaged(error.to_string()))?;
        Ok(records)
    }

    async fn stored_segment(&self, base: &Base, segment: &Segment) -> Result<Vec<u8>, ArchiveError> {
        let path = segment.path(&base.name, base.is_encrypted());
        let found = self.store.get(&path.as_str().into()).await.map_err(self.failed("read", &path))?;
        if found.meta.size > MAX_SEGMENT_BYTES {
            return Err(self.damaged(&path, &format!("it has {} bytes", found.meta.size)));
        }
        let stored = found.bytes().await.map_err(self.failed("read", &path))?;
        if blake3::hash(&stored) != segment.blake3 {
            return Err(self.damaged(&path, "it does not match its hash"));
        }
        Ok(stored.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64) -> Position {
        Position { index, hash: index }
    }

    fn segment(after: Position, end: Position) -> Segment {
        Segment { after, end, until_ms: 1_700_000_000_000, bytes: 1, blake3: blake3::Hash::from_bytes([0xab; 32]) }
    }

    #[test]
    fn the_name_is_read_as_it_was_first_written() {
        let name = format!(
            "00000000000000000007-0000000000000007-00000000000000000026-000000000000001a-1700000000000-{}.age",
            "ab".repeat(32)
        );
        assert_eq!(segment(at(7), at(26)).path("base", true), format!("base/log/{name}"));
        assert_eq!(Segment::parse(&name, 1), Some(segment(at(7), at(26))));
        for other in ["", "notes", &name[..100], &name.replace("26-", "07-"), &name.replace(".age", "-1")] {
            assert_eq!(Segment::parse(other, 1), None, "{other}");
        }
    }

    #[test]
    fn the_longest_branch_of_one_history_counts_and_a_hole_is_named() {
        let main = [segment(at(7), at(10)), segment(at(10), at(20)), segment(at(20), at(21))];
        let repeated = segment(at(10), at(15));
        let log = Log::link(at(7), vec![main[2], repeated, main[0], main[1]]);
        assert_eq!(log, Log { segments: main.to_vec(), beyond_hole: None });
        let log = Log::link(at(7), vec![main[0], repeated, main[2]]);
        assert_eq!(log, Log { segments: vec![main[0], repeated], beyond_hole: Some(main[2]) });
        let of_other_history = segment(Position { index: 10, hash: 0 }, at(30));
        assert_eq!(Log::link(at(7), vec![main[0], of_other_history]).segments, [main[0]]);
        let [idle, later] = [1, 2].map(|more| Segment { until_ms: main[0].until_ms + more, ..segment(at(10), at(10)) });
        assert_eq!(Log::link(at(7), vec![later, idle, main[0]]).segments, [main[0], later]);
        assert_eq!(Log::link(at(7), vec![idle, main[0], main[1]]).segments, main[..2]);
        assert_eq!(Log::link(at(7), Vec::new()), Log::default());
    }
}
