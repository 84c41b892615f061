//! Provides a node's database at one log index as files for a full backup, and opens and verifies such files for a
//! restore.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use quorate_core::model::{Error, ErrorCode, Lineage, NodeId, Revision, SuspensionHistory};
use quorate_state_machine::apply::{AppliedState, ApplyError, ClusterSettings, read_suspensions};
use quorate_state_machine::{DeletedStore, FeatureLevel, FloorTable, codec};
use quorate_storage::store::{
    FileEntry, Inspection, MetaKey, RocksStore, StateStore, StoreCatalog as _, StoreError, StoreOptions,
    inspect_checkpoint,
};

use crate::replica::Replica;
use crate::replica_error::ReplicaError;
use crate::snapshot::SnapshotFiles;
use crate::{AppliedMark, blocking};

/// Why the files are not a valid backup, or no cluster can be founded from them.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The files cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The new databases cannot be written.
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    /// Its log cannot be applied.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// The new directory cannot be written.
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// The description that the files of a backup contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupInfo {
    pub lineage: Lineage,
    pub revision: Revision,
    /// The term of the entry at that index.
    pub term: u64,
    /// The hash chain at that index.
    pub chain: [u8; 32],
}

impl BackupInfo {
    pub(super) fn of(applied: Option<&[u8]>, identity: Option<&[u8]>) -> Result<(Self, AppliedState), StoreError> {
        let corrupt = |what: String| StoreError::Corrupt { location: "backup", what };
        let missing = || corrupt("it does not name the state that it contains".to_owned());
        let damaged = |error: codec::CodecError| corrupt(error.to_string());
        let applied: AppliedState = codec::decode(applied.ok_or_else(missing)?).map_err(damaged)?;
        let lineage: Lineage = codec::decode(identity.ok_or_else(missing)?).map_err(damaged)?;
        let last = applied.last.ok_or_else(missing)?;
        let revision = applied.revision();
        let term = last.term;
        Ok((Self { lineage, revision, term, chain: applied.chain }, applied))
    }

    pub(super) fn expect_equal(self, expected: Self) -> Result<(), StoreError> {
        let what = || format!("it contains {self:?}, but its list says {expected:?}");
        if self == expected { Ok(()) } else { Err(StoreError::Corrupt { location: "backup", what: what() }) }
    }
}

/// The state in the files of a backup, opened only to read it.
pub struct BackupState {
    pub store: Arc<RocksStore>,
    pub lineage: Lineage,
    pub applied: AppliedMark,
    pub level: FeatureLevel,
    /// Who was suspended in the states that the backup has.
    pub suspensions: Arc<SuspensionHistory>,
    pub floors: FloorTable,
    /// The deleted stores whose data it still has, in order of their deletions.
    pub deleted: Vec<DeletedStore>,
}

impl BackupState {
    /// Opens the files in `dir`, which must match `expected`.
    pub fn open(dir: &Path, expected: BackupInfo) -> Result<Self, StoreError> {
        let store = Arc::new(RocksStore::open_checkpoint(dir, StoreOptions::default())?);
        let (applied, identity) = (store.meta(MetaKey::Applied)?, store.meta(MetaKey::Identity)?);
        BackupInfo::of(applied.as_deref(), identity.as_deref())?.0.expect_equal(expected)?;
        Self::of(store)
    }

    pub(super) fn of(store: Arc<RocksStore>) -> Result<Self, StoreError> {
        let (applied, identity) = (store.meta(MetaKey::Applied)?, store.meta(MetaKey::Identity)?);
        let (BackupInfo { lineage, .. }, applied) = BackupInfo::of(applied.as_deref(), identity.as_deref())?;
        let level = ClusterSettings::read(&*store)?.level;
        let floors = FloorTable::read(&*store)?;
        let mut suspensions = read_suspensions(&*store)?;
        let mut deleted = Vec::new();
        for id in store.deleted_stores()? {
            deleted.extend(DeletedStore::read(&*store, id, &mut suspensions)?);
        }
        deleted.sort_by_key(|store| store.at);
        let suspensions = Arc::new(suspensions);
        Ok(Self { store, lineage, applied: AppliedMark::of(&applied), level, suspensions, floors, deleted })
    }
}

/// Reads the files in `dir` completely, and returns their description.
pub fn inspect_backup(dir: &Path, progress: &dyn Fn(u64, u64)) -> Result<(BackupInfo, Inspection), RestoreError> {
    let inspection = inspect_checkpoint(dir, progress)?;
    let (backed_up, _) = BackupInfo::of(inspection.applied.as_deref(), inspection.identity.as_deref())?;
    if backed_up.revision != inspection.revision {
        let what = format!("its log ends at {}, but its data at {}", backed_up.revision, inspection.revision);
        return Err(StoreError::Corrupt { location: "backup", what }.into());
    }
    Ok((backed_up, inspection))
}

// All of a node's state at one index, as files: the content of a backup.
//
// The files are hard links to those of the running store, so creating them delays neither apply nor reads; they use
// extra disk space only as the store replaces its own files.

/// A state as files. They are removed when this is dropped.
pub struct BackupFiles {
    pub lineage: Lineage,
    pub node_id: NodeId,
    pub revision: Revision,
    /// The term of the entry at that index.
    pub term: u64,
    /// The oldest revision that can be read in them.
    pub oldest: Revision,
    /// The hash chain at the index.
    pub chain: [u8; 32],
    files: SnapshotFiles,
}

impl BackupFiles {
    /// The files, sorted by name.
    pub fn list(&self) -> &[FileEntry] {
        self.files.list()
    }

    pub fn path(&self, file: &FileEntry) -> PathBuf {
        self.files.path().join(&file.name)
    }

    /// Reads a file again that was not as listed, and returns the error for the client: that of the damage, if it is one.
    pub async fn failure_of(&self, file: &FileEntry, cause: io::Error) -> Error {
        let (files, suspect) = (self.files.clone(), file.clone());
        let verifying = blocking::run_blocking(move || {
            files.verify_again(&suspect);
            Ok(files.damage().get())
        });
        match verifying.await {
            Ok(Some(damage)) => no_backup(damage),
            Ok(None) | Err(_) => Error::new(ErrorCode::Internal, format!("{} of the backup: {cause}", file.name)),
        }
    }
}

/// The error of a node that cannot make a backup, while another one may.
fn no_backup(why: impl std::fmt::Display) -> Error {
    Error::new(ErrorCode::Unavailable, format!("no backup was made: {why}"))
}

impl Replica {
    /// Waits until this node has all that was committed before the call. Otherwise, a restore of its state could bring back
    /// what was revoked long ago.
    pub async fn confirm_for_backup(&self, deadline: Instant) -> Result<(), Error> {
        // A fenced node that is the only voter in its own view would confirm itself.
        if let Some(fence) = self.fencing.fence().borrow().clone() {
            return Err(no_backup(format_args!("this node is fenced, so it takes `--stale`: {fence}")));
        }
        self.read_index().catch_up(&self.tables.applied, deadline).await.map_err(|error| {
            no_backup(format_args!(
                "node {} cannot confirm that its state is current ({}). Ask another node; if none can, `--stale` takes \
                 this state as it is",
                self.node_id(),
                error.message
            ))
        })
    }

    /// Returns the current state. Reads and verifies the files that the last snapshot did not have.
    pub async fn state_files(&self) -> Result<BackupFiles, Error> {
        if let Some(damage) = self.snapshots.directory.damage().get() {
            return Err(no_backup(damage));
        }
        let store = Arc::clone(&self.snapshots.checkpoints);
        let snapshots = Arc::clone(&self.snapshots.directory);
        let made = blocking::run_blocking(move || snapshots.build_checkpoint(&*store)).await.map_err(no_backup)?;
        let last =
            made.state.last.ok_or_else(|| no_backup("nothing is applied yet, so there is nothing to back up"))?;
        Ok(BackupFiles {
            lineage: self.lineage(),
            node_id: self.node_id(),
            revision: made.state.revision(),
            term: last.term,
            oldest: made.oldest,
            chain: made.state.chain,
            files: made.files,
        })
    }
}
