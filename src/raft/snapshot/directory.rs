//! Stores a node's one current snapshot.
//!
//! `snapshot-N/` holds the files and `snapshot-N.meta` their list, the log position and the members. The meta file is
//! written last, by rename, after everything else is synced: a snapshot exists only with it. Directories without a meta
//! file are left over from a crash and are removed at start-up, as are all snapshots but the newest. `incoming/` has
//! the received part of a snapshot from another node.

use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use openraft::storage::Snapshot as RaftSnapshot;
use parking_lot::Mutex;
use quorate_core::model::{NodeId, Revision};
use quorate_io::atomic_file::{self, Access, Durability};
use quorate_runtime::{log_debug, log_warn};
use quorate_state_machine::apply::AppliedState;
use quorate_state_machine::codec;
use quorate_storage::store::{CheckpointStore, FileEntry, StoreError, await_removal};

use super::build;
use super::build::BuildStatus;
use super::files::SnapshotFiles;
use super::receiver::{IncomingDirectory, SnapshotProgress, SnapshotReceiver, SnapshotShortage};
use crate::disk::DamageStatus;
use crate::formats::SnapshotRecord;
use crate::openraft_types::{Snapshot, SnapshotMeta, meta_of};

const INCOMING: &str = "incoming";

pub(crate) struct SnapshotDirectory {
    root: PathBuf,
    incoming: IncomingDirectory,
    build_status: BuildStatus,
    damage: Arc<DamageStatus>,
    state: Mutex<DirectoryState>,
}

struct DirectoryState {
    current: Option<StoredSnapshot>,
    next: u64,
}

/// A state as files, with its description.
pub(crate) struct StateCheckpoint {
    /// The applied record in it.
    pub(crate) state: AppliedState,
    /// The oldest revision that is readable in it.
    pub(crate) oldest: Revision,
    pub(crate) files: SnapshotFiles,
}

#[derive(Clone)]
struct StoredSnapshot {
    number: u64,
    meta: SnapshotMeta,
    files: SnapshotFiles,
}

impl SnapshotDirectory {
    /// Opens or creates the directory, and removes what a crash left in it.
    pub(crate) fn open(root: &Path) -> io::Result<Self> {
        // Private, like the databases: other users may be able to enter the data directory.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(root)?;
        if let Some(parent) = root.parent() {
            File::open(parent)?.sync_all()?;
        }
        let damage = Arc::<DamageStatus>::default();
        let mut kept: Vec<StoredSnapshot> = Vec::new();
        let mut names = Vec::new();
        for entry in fs::read_dir(root)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if let Some(number) = name.strip_prefix("snapshot-").and_then(|rest| rest.strip_suffix(".meta")) {
                kept.push(read_meta(root, number, &damage)?);
            }
            names.push(name);
        }
        kept.sort_by_key(|one| (one.meta.last_log_id, one.number));
        let current = kept.pop();
        let keep = current.as_ref().map(|one| directory_name(one.number));
        for name in names {
            if name != INCOMING && keep.as_deref() != Some(name.strip_suffix(".meta").unwrap_or(&name)) {
                remove(&root.join(&name))?;
            }
        }
        let next = current.as_ref().map_or(1, |one| one.number + 1);
        let incoming = IncomingDirectory::new(root.join(INCOMING), Arc::clone(&damage));
        let state = Mutex::new(DirectoryState { current, next });
        Ok(Self { root: root.to_owned(), incoming, build_status: BuildStatus::default(), damage, state })
    }

    pub(crate) fn build_status(&self) -> &BuildStatus {
        &self.build_status
    }

    /// Whether this node has a damaged file, here or elsewhere.
    pub(crate) fn damage(&self) -> &DamageStatus {
        &self.damage
    }

    pub(crate) fn current(&self) -> Option<Snapshot> {
        let state = self.state.lock();
        state.current.as_ref().map(|kept| RaftSnapshot { meta: kept.meta.clone(), snapshot: kept.files.clone() })
    }

    /// Like [`SnapshotDirectory::build`], but refuses if the disk has no room for it.
    pub(crate) fn build_within_disk_space(&self, store: &dyn CheckpointStore) -> io::Result<Snapshot> {
        build::check_disk_space(&self.root, store.footprint().memtables)?;
        self.build(store)
    }

    /// Makes a snapshot of the current state of `store`. Its log position and members are read from the checkpoint
    /// itself: `store` may have advanced by then.
    pub(crate) fn build(&self, store: &dyn CheckpointStore) -> io::Result<Snapshot> {
        let (number, made) = self.make(store)?;
        let meta = meta_of(&made.state);
        self.keep(StoredSnapshot { number, meta, files: made.files })
    }

    /// Makes a snapshot even if the current one is as new, and waits until no files of earlier snapshots and backups are left.
    pub(crate) fn replace_all(&self, store: &dyn CheckpointStore) -> io::Result<()> {
        let first_new = directory_name(self.take_number());
        self.build_within_disk_space(store)?;
        let leftover = || -> io::Result<Option<PathBuf>> {
            let entries = fs::read_dir(&self.root)?.collect::<io::Result<Vec<_>>>()?;
            // Numbers have a fixed width, and `incoming` sorts before all of them.
            Ok(entries
                .iter()
                .find(|entry| entry.file_name().as_os_str() < OsStr::new(&first_new))
                .map(fs::DirEntry::path))
        };
        await_removal(|| leftover().map_err(|error| StoreError::Engine(error.to_string()))).map_err(io::Error::other)
    }

    /// Returns the current files of `store`, for other use than as a snapshot: they are removed with their last user,
    /// or at the next start. Refuses if the disk has no room for them.
    pub(crate) fn build_checkpoint(&self, store: &dyn CheckpointStore) -> io::Result<StateCheckpoint> {
        build::check_disk_space(&self.root, store.footprint().memtables)?;
        self.make(store).map(|(_, made)| made)
    }

    fn make(&self, store: &dyn CheckpointStore) -> io::Result<(u64, StateCheckpoint)> {
        let number = self.take_number();
        let path = self.root.join(directory_name(number));
        let last = self.current().map(|snapshot| snapshot.snapshot);
        let earlier = last.as_ref().map(|last| (last.path(), last.list()));
        let checkpoint = store.checkpoint_after(earlier, &path).map_err(|error| match self.damage.note(&error) {
            Some(damage) => io::Error::new(io::ErrorKind::InvalidData, damage.to_string()),
            None => io::Error::other(error),
        })?;
        log_debug!(path = %path.display(), read = checkpoint.hashed, "the state as files");
        let files = SnapshotFiles::new(path, checkpoint.files, Arc::clone(&self.damage));
        let state = match &checkpoint.applied {
            None => AppliedState::default(),
            Some(record) => codec::decode(record).map_err(|e| {
                io::Error::other(StoreError::Corrupt { location: "applied state of a checkpoint", what: e.to_string() })
            })?,
        };
        Ok((number, StateCheckpoint { state, oldest: checkpoint.oldest, files }))
    }

    /// How many bytes of each of these files this node already has, for a snapshot from another node.
    pub(crate) fn have(&self, files: &[FileEntry]) -> io::Result<Vec<u64>> {
        let own = self.current().map(|snapshot| snapshot.snapshot);
        self.incoming.have(files, own.as_ref())
    }

    /// Begins to receive a snapshot from another node, without the part that this node already has: `have` is the
    /// number of bytes of each file, or empty.
    pub(crate) fn receive(&self, files: Vec<FileEntry>, have: Vec<u64>) -> io::Result<SnapshotReceiver> {
        self.incoming.receive(files, have, self.root.join(directory_name(self.take_number())))
    }

    /// Whether a transfer has begun, perhaps before a restart, and its data is still here.
    pub(crate) fn has_received(&self) -> bool {
        self.incoming.exists()
    }

    /// Why this node refuses the snapshot of another node; `None` if its disk has room.
    pub(crate) fn shortage(&self) -> Option<SnapshotShortage> {
        self.incoming.shortage()
    }

    /// Removes the received data, once it is not needed any more.
    pub(crate) fn clear_received(&self) {
        if let Err(error) = self.incoming.clear() {
            log_warn!(%error, "the received files of a snapshot could not be removed");
        }
    }

    /// The received part of the snapshot that is arriving now.
    pub(crate) fn arrival(&self) -> Option<SnapshotProgress> {
        self.incoming.arrival()
    }

    /// The leader in whose name a snapshot is arriving, if data has come within `duration`.
    pub(crate) fn leader_heard_within(&self, duration: Duration) -> Option<NodeId> {
        self.incoming.leader_heard_within(duration)
    }

    /// Makes a received snapshot the current one.
    pub(crate) fn adopt(&self, meta: SnapshotMeta, files: SnapshotFiles) -> io::Result<SnapshotFiles> {
        let already = self.state.lock().current.as_ref().is_some_and(|kept| kept.files.path() == files.path());
        if !already {
            let number = number_of(files.path())?;
            self.keep(StoredSnapshot { number, meta, files: files.clone() })?;
        }
        Ok(files)
    }

    fn take_number(&self) -> u64 {
        let mut state = self.state.lock();
        state.next += 1;
        state.next - 1
    }

    fn keep(&self, kept: StoredSnapshot) -> io::Result<Snapshot> {
        if let Err(error) = write_meta(&self.root, &kept) {
            // The meta file must be removed before the files, since it declares them a snapshot.
            if remove(&self.root.join(meta_name(kept.number))).is_err() {
                kept.files.keep();
            }
            return Err(error);
        }
        kept.files.keep();
        let snapshot = RaftSnapshot { meta: kept.meta.clone(), snapshot: kept.files.clone() };
        let mut state = self.state.lock();
        let older = state.current.as_ref().is_none_or(|current| current.meta.last_log_id <= kept.meta.last_log_id);
        let retired = if older { state.current.replace(kept) } else { Some(kept) };
        drop(state);
        if let Some(retired) = retired {
            match remove(&self.root.join(meta_name(retired.number))) {
                Ok(()) => retired.files.retire(),
                Err(error) => {
                    log_warn!(path = %retired.files.path().display(), %error, "an old snapshot stays until the next start");
                }
            }
        }
        Ok(snapshot)
    }
}

fn directory_name(number: u64) -> String {
    format!("snapshot-{number:08}")
}

fn meta_name(number: u64) -> String {
    format!("{}.meta", directory_name(number))
}

fn number_of(path: &Path) -> io::Result<u64> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let number = name.strip_prefix("snapshot-").and_then(|digits| digits.parse().ok());
    number.ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("{} is not a snapshot directory", path.display()))
    })
}

fn read_meta(root: &Path, number: &str, damage: &Arc<DamageStatus>) -> io::Result<StoredSnapshot> {
    let path = root.join(format!("snapshot-{number}.meta"));
    let damaged =
        |what: String| io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged: {what}", path.display()));
    let number: u64 = number.parse().map_err(|_| damaged("not a snapshot number".into()))?;
    let (record, files): (SnapshotRecord, Vec<FileEntry>) =
        codec::decode(&fs::read(&path)?).map_err(|e| damaged(e.to_string()))?;
    let meta = record.into_meta().map_err(|e| damaged(e.to_string()))?;
    let files = SnapshotFiles::new(root.join(directory_name(number)), files, Arc::clone(damage));
    files.keep();
    Ok(StoredSnapshot { number, meta, files })
}

fn write_meta(root: &Path, kept: &StoredSnapshot) -> io::Result<()> {
    let temporary = root.join(format!("{}.tmp", directory_name(kept.number)));
    let bytes = codec::encode(&(SnapshotRecord::from(&kept.meta), kept.files.list()));
    let path = root.join(meta_name(kept.number));
    atomic_file::replace(&path, &temporary, &bytes, Access::Umask, Durability::ContentAndName)
}

fn remove(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
