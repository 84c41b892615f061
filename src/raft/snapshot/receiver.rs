//! Receives a snapshot.
//!
//! Received data is stored under the checksums of the files, so that an interrupted transfer can resume, and a transfer
//! of a later snapshot brings only new files. `HASH` is a whole file, `HASH.part` the beginning of one. Nothing here is
//! trusted: a snapshot is verified as a whole before it is used, by the sender's hashes and by the checksums of its blocks.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::NodeId;
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_warn;
use quorate_storage::store::{FileEntry, verify_checkpoint, verify_tables};

use super::files::SnapshotFiles;
use crate::disk::{DamageStatus, space_of};

/// The received part of a snapshot from another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// The node that sends it; 0 if unknown.
    pub from: NodeId,
    pub bytes: u64,
    /// The number of all bytes.
    pub total: u64,
}

/// The disk has no room for the missing part of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node's disk is too small for the cluster's snapshot: it has {free_mib} MiB of free space, and needs at least \
     {needed_mib} MiB; make room, or enlarge the disk"
)]
pub struct SnapshotShortage {
    free_mib: u64,
    needed_mib: u64,
}

/// The state of a transfer when its last data arrived.
#[derive(Clone, Copy)]
struct Arrival {
    progress: SnapshotProgress,
    /// The leader in whose name the snapshot is sent.
    leader: NodeId,
    at: Instant,
}

#[derive(Clone)]
pub(super) struct IncomingDirectory {
    directory: PathBuf,
    /// The transfer that may write: the last one that began.
    turn: Arc<AtomicU64>,
    /// The current transfer.
    arrival: Arc<Mutex<Option<Arrival>>>,
    /// Whether the last snapshot was refused. The cause may be a file that this node contributed from its own.
    was_refused: Arc<AtomicBool>,
    /// The missing bytes of the last offered snapshot, if the disk had no room for them; otherwise 0.
    unfitting_bytes: Arc<AtomicU64>,
    damage: Arc<DamageStatus>,
}

impl IncomingDirectory {
    pub(super) fn new(directory: PathBuf, damage: Arc<DamageStatus>) -> Self {
        let (turn, arrival, was_refused, unfitting_bytes) = Default::default();
        Self { directory, turn, arrival, was_refused, unfitting_bytes, damage }
    }

    /// Whether a transfer has begun, perhaps before a restart, and its data has not been cleared.
    pub(super) fn exists(&self) -> bool {
        self.directory.exists()
    }

    /// Why the last offered snapshot was refused, for as long as the disk has no room for it.
    pub(super) fn shortage(&self) -> Option<SnapshotShortage> {
        self.shortage_for(self.unfitting_bytes.load(Ordering::Relaxed))
    }

    fn shortage_for(&self, bytes: u64) -> Option<SnapshotShortage> {
        if bytes == 0 {
            return None;
        }
        let free = space_of(&self.directory).ok().filter(|disk| disk.total_bytes > 0)?.free_bytes;
        (free < bytes).then(|| SnapshotShortage { free_mib: free >> 20, needed_mib: bytes.div_ceil(1 << 20) })
    }

    pub(super) fn arrival(&self) -> Option<SnapshotProgress> {
        self.arrival.lock().map(|arrival| arrival.progress)
    }

    pub(super) fn leader_heard_within(&self, duration: Duration) -> Option<NodeId> {
        let Arrival { leader, at, .. } = (*self.arrival.lock())?;
        (monotonic().saturating_duration_since(at) < duration).then_some(leader)
    }

    fn whole(&self, file: &FileEntry) -> PathBuf {
        self.directory.join(blake3::Hash::from_bytes(file.blake3).to_hex().as_str())
    }

    fn part(&self, file: &FileEntry) -> PathBuf {
        self.whole(file).with_extension("part")
    }

    /// How many bytes of each of these files are here, including those in `own`. Removes the data of other files.
    /// Refuses if the rest would fill the disk, which would stop this node.
    pub(super) fn have(&self, wanted: &[FileEntry], own: Option<&SnapshotFiles>) -> io::Result<Vec<u64>> {
        if Mutant::SnapshotStartsOver.is_on() {
            self.clear()?;
        }
        fs::create_dir_all(&self.directory)?;
        let needed: BTreeSet<PathBuf> = wanted.iter().flat_map(|file| [self.whole(file), self.part(file)]).collect();
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            if !needed.contains(&path) {
                fs::remove_file(path)?;
            }
        }
        let own = own.filter(|_| !self.was_refused.load(Ordering::Acquire));
        let mut begun = BTreeSet::new();
        let have = |file: &FileEntry| -> io::Result<u64> {
            let whole = self.whole(file);
            if let Some(own) = own
                && let Some(same) = own.list().iter().find(|one| one.blake3 == file.blake3 && one.bytes == file.bytes)
                && !whole.exists()
            {
                fs::hard_link(own.path().join(&same.name), &whole)?;
            }
            if whole.exists() {
                return Ok(file.bytes);
            }
            // Of several identical files, only one continues from the received part.
            if !begun.insert(file.blake3) {
                return Ok(0);
            }
            match fs::metadata(self.part(file)) {
                Ok(part) => Ok(part.len().min(file.bytes)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
                Err(error) => Err(error),
            }
        };
        let have = wanted.iter().map(have).collect::<io::Result<Vec<u64>>>()?;
        let missing = wanted.iter().zip(&have).map(|(file, have)| file.bytes - have).fold(0, u64::saturating_add);
        let shortage = self.shortage_for(missing);
        let before = self.unfitting_bytes.swap(shortage.map_or(0, |_| missing), Ordering::Relaxed);
        let Some(shortage) = shortage else { return Ok(have) };
        if before == 0 {
            log_warn!("{shortage}");
        }
        Err(io::Error::new(io::ErrorKind::StorageFull, shortage))
    }

    /// Receives `files` to make a snapshot in the directory `into`. `have` gives the number of bytes of each file that are
    /// already here; none if it is empty.
    pub(super) fn receive(
        &self,
        files: Vec<FileEntry>,
        mut have: Vec<u64>,
        into: PathBuf,
    ) -> io::Result<SnapshotReceiver> {
        if let Some(file) = files.iter().find(|file| !file.has_plain_name()) {
            return Err(invalid(format!("a snapshot may not hold a file named {:?}", file.name)));
        }
        have.resize(files.len(), 0);
        fs::create_dir_all(&self.directory)?;
        let turn = self.turn.fetch_add(1, Ordering::AcqRel) + 1;
        let bytes = have.iter().copied().fold(0, u64::saturating_add);
        let total = files.iter().map(|file| file.bytes).fold(0, u64::saturating_add);
        let publisher = ProgressPublisher {
            arrival: Arc::clone(&self.arrival),
            now: SnapshotProgress { from: NodeId::NONE, bytes, total },
            leader: NodeId::NONE,
        };
        publisher.publish_progress();
        Ok(SnapshotReceiver { incoming: self.clone(), turn, into, files, have, open: None, next: 0, publisher })
    }

    /// Removes all received data.
    pub(super) fn clear(&self) -> io::Result<()> {
        self.unfitting_bytes.store(0, Ordering::Relaxed);
        match fs::remove_dir_all(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

/// Publishes the progress of a transfer, until it ends.
struct ProgressPublisher {
    arrival: Arc<Mutex<Option<Arrival>>>,
    now: SnapshotProgress,
    leader: NodeId,
}

impl ProgressPublisher {
    fn publish_progress(&self) {
        *self.arrival.lock() = Some(Arrival { progress: self.now, leader: self.leader, at: monotonic() });
    }
}

impl Drop for ProgressPublisher {
    fn drop(&mut self) {
        *self.arrival.lock() = None;
    }
}

pub(crate) struct SnapshotReceiver {
    incoming: IncomingDirectory,
    turn: u64,
    into: PathBuf,
    files: Vec<FileEntry>,
    have: Vec<u64>,
    /// The file that is being received, and how much of it is missing.
    open: Option<(File, u64)>,
    /// The position of the next file.
    next: usize,
    publisher: ProgressPublisher,
}

impl SnapshotReceiver {
    pub(crate) fn sent_by(mut self, sender: NodeId, leader: NodeId) -> Self {
        (self.publisher.now.from, self.publisher.leader) = (sender, leader);
        self.publisher.publish_progress();
        self
    }

    /// Writes the next of the missing bytes, which are sent in the order of the list.
    pub(crate) fn write(&mut self, mut chunk: &[u8]) -> io::Result<()> {
        if self.incoming.turn.load(Ordering::Acquire) != self.turn {
            return Err(io::Error::other("this transfer of a snapshot was replaced by another one"));
        }
        self.publisher.now.bytes = self.publisher.now.bytes.saturating_add(chunk.len() as u64);
        self.publisher.publish_progress();
        while !chunk.is_empty() {
            if self.open.is_none() {
                self.open = Some(self.open_next()?);
            }
            let (file, left) = self.open.as_mut().expect("it was just opened");
            let take = usize::try_from(*left).unwrap_or(usize::MAX).min(chunk.len());
            file.write_all(&chunk[..take])?;
            *left -= take as u64;
            chunk = &chunk[take..];
            if *left == 0 {
                file.sync_all()?;
                self.open = None;
                let done = &self.files[self.next - 1];
                fs::rename(self.incoming.part(done), self.incoming.whole(done))?;
            }
        }
        Ok(())
    }

    fn open_next(&mut self) -> io::Result<(File, u64)> {
        self.skip_whole();
        let (Some(file), Some(have)) = (self.files.get(self.next), self.have.get(self.next)) else {
            return Err(invalid("a snapshot has more bytes than its list says".into()));
        };
        self.next += 1;
        let path = self.incoming.part(file);
        if *have == 0 {
            return Ok((File::create(path)?, file.bytes));
        }
        let open = OpenOptions::new().append(true).open(path)?;
        // Removes what an earlier transfer wrote after the sender asked for the sizes.
        open.set_len(*have)?;
        Ok((open, file.bytes - have))
    }

    fn skip_whole(&mut self) {
        while self.files.get(self.next).is_some_and(|file| self.have[self.next] >= file.bytes) {
            self.next += 1;
        }
    }

    /// Makes the snapshot from the received data, and checks sizes and checksums. Good data also stays as received:
    /// the transfer may still be interrupted before the snapshot is installed.
    pub(crate) fn finish(mut self) -> io::Result<SnapshotFiles> {
        self.skip_whole();
        if self.open.is_some() || self.next != self.files.len() {
            return Err(invalid("a snapshot ended before its last file".into()));
        }
        let made = self.assemble();
        self.incoming.was_refused.store(made.is_err(), Ordering::Release);
        if made.is_err() {
            // Best effort: start-up removes what is left over.
            let _ = fs::remove_dir_all(&self.into);
            // A damaged file must not count as already received.
            self.incoming.clear()?;
        }
        made?;
        Ok(SnapshotFiles::new(self.into, self.files, self.incoming.damage))
    }

    fn assemble(&self) -> io::Result<()> {
        fs::create_dir(&self.into)?;
        for file in &self.files {
            let path = self.into.join(&file.name);
            match file.bytes {
                0 => File::create_new(path)?.sync_all()?,
                _ => fs::hard_link(self.incoming.whole(file), path)?,
            }
        }
        File::open(&self.into)?.sync_all()?;
        verify_checkpoint(&self.into, &self.files).and_then(|()| verify_tables(&self.into)).map_err(io::Error::other)
    }
}

fn invalid(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &str, content: &[u8]) -> FileEntry {
        FileEntry { name: name.into(), bytes: content.len() as u64, blake3: *blake3::hash(content).as_bytes() }
    }

    #[test]
    fn received_bytes_of_a_snapshot_are_not_sent_again() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let files = vec![entry("a", b"first"), entry("none", b""), entry("b", b"second"), entry("c", b"second")];
        let incoming = IncomingDirectory::new(at("incoming"), Arc::default());
        assert_eq!(incoming.have(&files, None).unwrap(), [0, 0, 0, 0]);
        let mut cut = incoming.receive(files.clone(), vec![], at("cut")).unwrap();
        cut.write(b"firstsec").unwrap();
        drop(cut);

        // The binary may have been restarted in between.
        let incoming = IncomingDirectory::new(at("incoming"), Arc::default());
        let have = incoming.have(&files, None).unwrap();
        assert_eq!(have, [5, 0, 3, 0]);
        let mut rest = incoming.receive(files.clone(), have.clone(), at("rest")).unwrap();
        assert_eq!(incoming.arrival(), Some(SnapshotProgress { from: NodeId::NONE, bytes: 8, total: 17 }));
        let mut overtaken =
            incoming.receive(files.clone(), have, at("overtaken")).unwrap().sent_by(NodeId(3), NodeId(1));
        let error = rest.write(b"ond").expect_err("a later transfer writes now").to_string();
        assert!(error.contains("replaced by another one"), "{error}");
        overtaken.write(b"ond").unwrap();
        assert_eq!(incoming.arrival(), Some(SnapshotProgress { from: NodeId(3), bytes: 11, total: 17 }));
        assert_eq!(incoming.leader_heard_within(Duration::MAX), Some(NodeId(1)));
        assert_eq!(incoming.leader_heard_within(Duration::ZERO), None);
        drop(overtaken);
        assert_eq!(incoming.arrival(), None);
        assert_eq!(incoming.leader_heard_within(Duration::MAX), None);

        let later = vec![entry("b", b"second"), entry("d", b"new")];
        let have = incoming.have(&later, None).unwrap();
        assert_eq!(have, [6, 0], "a later snapshot has some of the files");
        let mut rest = incoming.receive(later.clone(), have, at("later")).unwrap();
        rest.write(b"new").unwrap();
        let made = rest.finish().unwrap();
        assert_eq!(fs::read(made.path().join("b")).unwrap(), b"second");
        assert_eq!(incoming.have(&later, None).unwrap(), [6, 3], "it may never be installed");
        incoming.clear().unwrap();

        // Files in the node's own snapshot need not be sent either.
        assert_eq!(incoming.have(&[entry("x", b"new"), entry("y", b"other")], Some(&made)).unwrap(), [3, 0]);
    }

    #[test]
    fn a_snapshot_that_would_fill_the_disk_is_refused_before_it_is_sent() {
        let dir = tempfile::tempdir().unwrap();
        let incoming = IncomingDirectory::new(dir.path().join("incoming"), Arc::default());
        let offer = |bytes| incoming.have(&[FileEntry { bytes, ..entry("a", b"") }], None);
        assert_eq!(offer(1 << 60).expect_err("no disk is so large").kind(), io::ErrorKind::StorageFull);
        assert_eq!(incoming.shortage().map(|shortage| shortage.needed_mib), Some(1 << 40));
        assert_eq!(offer(space_of(dir.path()).unwrap().free_bytes / 2).unwrap(), [0]);
        assert_eq!(incoming.shortage(), None);
    }

    /// An earlier version hashes a table file as it finds it.
    #[test]
    fn a_table_with_the_right_hash_and_wrong_blocks_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let content = [7; 200];
        let incoming = IncomingDirectory::new(dir.path().join("incoming"), Arc::default());
        let receive = |name: &str| {
            let mut receiver =
                incoming.receive(vec![entry("000009.sst", &content)], vec![], dir.path().join(name)).unwrap();
            receiver.write(&content).unwrap();
            receiver.finish()
        };
        let own = Mutant::UnverifiedTables.during(|| receive("unverified")).unwrap();
        let refused = receive("verified").expect_err("it is no table").to_string();
        assert!(refused.contains("damaged") && refused.contains("000009.sst"), "{refused}");
        assert_eq!(incoming.damage.get(), None, "the damage is the sender's");
        assert_eq!(incoming.have(own.list(), Some(&own)).unwrap(), [0], "its own files are not trusted either now");
    }

    #[test]
    fn a_beginning_that_is_damaged_is_sent_again() {
        let dir = tempfile::tempdir().unwrap();
        let files = vec![entry("a", b"content")];
        let incoming = IncomingDirectory::new(dir.path().join("incoming"), Arc::default());
        let mut cut = incoming.receive(files.clone(), vec![], dir.path().join("1")).unwrap();
        cut.write(b"CONT").unwrap();
        drop(cut);
        let have = incoming.have(&files, None).unwrap();
        let mut rest = incoming.receive(files.clone(), have, dir.path().join("2")).unwrap();
        rest.write(b"ent").unwrap();
        assert!(rest.finish().expect_err("it is damaged").to_string().contains("checksum"));
        assert!(!dir.path().join("2").exists());
        assert_eq!(incoming.have(&files, None).unwrap(), [0]);
    }
}
