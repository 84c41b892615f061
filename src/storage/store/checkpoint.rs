//! Checkpoints: the interface of stores that copy their whole state as files, and the description of such a copy. The
//! in-memory store implements the interface with a single file.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_core::model::Revision;
use quorate_core::store::MemoryState;
use serde::{Deserialize, Serialize};

use super::rocks::describe;
use super::{MemoryStore, MetaKey, StateStore, StoreError, codec};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointInfo {
    pub revision: Revision,
    pub oldest: Revision,
    /// The [`MetaKey::Applied`](MetaKey::Applied) record.
    pub applied: Option<Vec<u8>>,
    /// The files, sorted by name.
    pub files: Vec<FileEntry>,
    /// Bytes that were read to compute hashes.
    pub hashed: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEntry {
    pub name: String,
    pub bytes: u64,
    /// The BLAKE3 hash of the content.
    pub blake3: [u8; 32],
}

/// A store that can copy its whole state as files.
pub trait CheckpointStore: StateStore {
    /// The write stalls and the errors of the database under the store, if there is one.
    fn engine_health(&self) -> super::EngineHealth {
        super::EngineHealth::default()
    }

    /// Writes the whole state as files to the new directory `into`, on the same file system for cheap links. The directory is
    /// complete and durable when it appears. A damaged file fails it with [`StoreError::Corrupt`].
    fn checkpoint(&self, into: &Path) -> Result<CheckpointInfo, StoreError> {
        self.checkpoint_after(None, into)
    }

    /// Like [`Self::checkpoint`], but does not read again the files that `earlier` shares. `earlier` is the unchanged
    /// directory of a created or verified checkpoint, and the list of its files.
    fn checkpoint_after(
        &self,
        earlier: Option<(&Path, &[FileEntry])>,
        into: &Path,
    ) -> Result<CheckpointInfo, StoreError>;

    /// Replaces the whole state by the checkpoint in `from`, whose files stay where they are. Existing views keep their
    /// content.
    ///
    /// The files must have passed [`verify_checkpoint`](super::verify_checkpoint) and [`verify_tables`](super::verify_tables).
    /// A checkpoint older than the applied state is refused: readable revisions must not vanish.
    fn install(&self, from: &Path) -> Result<(), StoreError>;

    /// Reads a single record of the checkpoint in `from`, without changing its files.
    fn peek(&self, from: &Path, key: MetaKey) -> Result<Option<Vec<u8>>, StoreError>;

    /// The table files that the state consists of now.
    fn table_files(&self) -> Result<Vec<PathBuf>, StoreError> {
        Ok(Vec::new())
    }
}

// Checkpoints of the in-memory store, each a single file.

const FILE: &str = "state";

fn failed(error: std::io::Error) -> StoreError {
    StoreError::Engine(error.to_string())
}

fn load(from: &Path) -> Result<MemoryState, StoreError> {
    codec::decode("checkpoint", &fs::read(from.join(FILE)).map_err(failed)?)
}

impl CheckpointStore for MemoryStore {
    fn checkpoint_after(&self, _: Option<(&Path, &[FileEntry])>, into: &Path) -> Result<CheckpointInfo, StoreError> {
        self.with_state(|state| {
            fs::create_dir(into).map_err(failed)?;
            let path = into.join(FILE);
            fs::write(&path, codec::encode("checkpoint", state)?).map_err(failed)?;
            let file = describe(&path, FILE.to_owned())?;
            let revision = state.applied();
            let oldest = state.oldest();
            let hashed = file.bytes;
            let applied = state.meta(MetaKey::Applied).map(<[u8]>::to_vec);
            Ok(CheckpointInfo { revision, oldest, applied, files: vec![file], hashed })
        })
    }

    fn install(&self, from: &Path) -> Result<(), StoreError> {
        self.replace(load(from)?)
    }

    fn peek(&self, from: &Path, key: MetaKey) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(load(from)?.meta(key).map(<[u8]>::to_vec))
    }
}
