//! Records the position up to which the log was last synced, in a small file beside it.
//!
//! A power cut leaves the end of a log in any state: unsynced data may be partly there, with pages missing before
//! others that exist. Nothing was promised about that data, so the log ends at the first damage. Damage before that
//! point is a loss of promised data, and no node may continue from it. This file distinguishes the two cases.
//!
//! It is written after each sync, but synced itself only the first time and when the log was truncated. So after a
//! power cut it may be older than the log, but never claims too much.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The name of the file in the log's directory.
const NAME: &str = "SYNCED";

/// The position that a sync covered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct SyncPosition {
    /// The engine's number of the last write.
    pub(super) sequence: u64,
    /// The index after the last entry.
    pub(super) end: u64,
}

/// The size of a record: both numbers, and the beginning of their hash.
const RECORD_BYTES: usize = 24;
/// The number of slots. When all are used, a new record replaces the oldest. The file is never truncated: it would be
/// empty until the new record had reached the disk.
const SLOTS: usize = 170;

impl SyncPosition {
    fn encode(self) -> [u8; RECORD_BYTES] {
        let mut record = [0; RECORD_BYTES];
        record[..8].copy_from_slice(&self.sequence.to_be_bytes());
        record[8..16].copy_from_slice(&self.end.to_be_bytes());
        let hash = blake3::hash(&record[..16]);
        record[16..].copy_from_slice(&hash.as_bytes()[..8]);
        record
    }

    /// Decodes a record; `None` if a power cut damaged it.
    fn decode(record: &[u8]) -> Option<Self> {
        let number = |bytes: &[u8]| Some(u64::from_be_bytes(bytes.try_into().ok()?));
        let found = Self { sequence: number(record.get(..8)?)?, end: number(record.get(8..16)?)? };
        (found.encode() == record).then_some(found)
    }
}

/// The file, open to be written.
pub(super) struct SyncFile {
    file: File,
    /// The slot of the last record.
    slot: usize,
    last: SyncPosition,
}

impl SyncFile {
    /// Opens the file in the log's directory, and returns its last record; `None` if the file is new or damaged.
    pub(super) fn open(dir: &Path) -> io::Result<(Self, Option<SyncPosition>)> {
        let path = dir.join(NAME);
        let content = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            content => content?,
        };
        let slots = content.as_chunks::<RECORD_BYTES>().0.iter().enumerate();
        let records = slots.filter_map(|(slot, record)| Some((slot, SyncPosition::decode(record)?)));
        let (slot, found) = records.max_by_key(|(_, synced)| synced.sequence).unzip();
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
        if found.is_none() {
            File::open(dir)?.sync_all()?;
        }
        Ok((Self { file, slot: slot.unwrap_or(0), last: found.unwrap_or_default() }, found))
    }

    /// Records the position that a sync covered.
    pub(super) fn note(&mut self, synced: SyncPosition) -> io::Result<()> {
        // One record for each write number: so the highest number marks the last record.
        if synced.sequence != self.last.sequence {
            self.slot = (self.slot + 1) % SLOTS;
        }
        self.file.write_all_at(&synced.encode(), (self.slot * RECORD_BYTES) as u64)?;
        // Truncated entries must not be taken for lost ones when others follow. And without any record, damage by a
        // power cut would be taken for a loss.
        if synced.end < self.last.end || self.last == SyncPosition::default() {
            self.file.sync_data()?;
        }
        self.last = synced;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_whole_record_counts() {
        let dir = tempfile::tempdir().unwrap();
        let read = || SyncFile::open(dir.path()).unwrap().1;
        assert_eq!(read(), None);
        let path = dir.path().join(NAME);
        let (mut mark, _) = SyncFile::open(dir.path()).unwrap();
        let mut bytes = 0;
        for sequence in 1..400 {
            let synced = SyncPosition { sequence, end: sequence % 7 };
            mark.note(synced).unwrap();
            assert_eq!(read(), Some(synced));
            let before = std::mem::replace(&mut bytes, fs::metadata(&path).unwrap().len());
            let max_count = (SLOTS * RECORD_BYTES) as u64;
            assert!((before..=max_count).contains(&bytes), "{before} bytes, then {bytes}");
        }
        let corrected = SyncPosition { sequence: 399, end: 3 };
        mark.note(corrected).unwrap();
        assert_eq!(read(), Some(corrected));
        let mut damaged = fs::read(&path).unwrap();
        let at = damaged.windows(RECORD_BYTES).position(|record| record == corrected.encode()).unwrap();
        damaged[at] ^= 1;
        fs::write(&path, damaged).unwrap();
        assert_eq!(read(), Some(SyncPosition { sequence: 398, end: 398 % 7 }));
        let (mut mark, _) = SyncFile::open(dir.path()).unwrap();
        mark.note(SyncPosition { sequence: 2000, end: 9 }).unwrap();
        assert_eq!(read(), Some(SyncPosition { sequence: 2000, end: 9 }));
        fs::write(&path, [0; 100]).unwrap();
        assert_eq!(read(), None);
    }
}
