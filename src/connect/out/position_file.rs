//! Stores how far an output (a process that exports the cluster's changes) has got, if the target system cannot store
//! that position. The small file is replaced atomically, and only one process uses it at a time.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use quorate_io::atomic_file::{self, Access, Durability};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::ConnectorError;

const OWNER_ONLY: u32 = 0o600;

/// The file, locked by this process.
pub(super) struct PositionFile {
    path: PathBuf,
    _lock: File,
}

/// Appends `ending` to the file name of `path`.
pub(super) fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

/// Converts an error with the file at `path`.
pub(super) fn unusable(path: &Path) -> impl Fn(io::Error) -> ConnectorError + '_ {
    move |error| {
        let message = format!("cannot use {}: {error}", path.display());
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::Interrupted | io::ErrorKind::QuotaExceeded => {
                ConnectorError::Later(message)
            }
            _ => ConnectorError::Setup(message),
        }
    }
}

/// Reads the file at `path` without locking it; `None` if it does not exist.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, ConnectorError> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unusable(path)(error)),
    };
    serde_json::from_str(&text).map(Some).map_err(|error| {
        let path = path.display();
        ConnectorError::Setup(format!(
            "{path} does not contain a position: {error}; without the file, everything is written again"
        ))
    })
}

impl PositionFile {
    /// Locks the file, which need not exist yet, and reads it.
    pub(super) fn lock<T: DeserializeOwned>(path: &Path) -> Result<(Self, Option<T>), ConnectorError> {
        let lock = beside(path, ".lock");
        let mut options = OpenOptions::new();
        let opened = options.write(true).create(true).truncate(false).mode(OWNER_ONLY).open(&lock);
        let file = opened.map_err(unusable(&lock))?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => ConnectorError::target_locked(),
            TryLockError::Error(error) => unusable(&lock)(error),
        })?;
        Ok((Self { path: path.to_owned(), _lock: file }, read(path)?))
    }

    /// Replaces the content by `value`, and returns when it is on the disk.
    pub(super) fn put(&self, value: &impl Serialize) -> Result<(), ConnectorError> {
        let unfinished = beside(&self.path, ".unfinished");
        let text = serde_json::to_vec(value).expect("numbers and texts have a JSON");
        atomic_file::replace(&self.path, &unfinished, &text, Access::OwnerOnly, Durability::ContentAndName)
            .map_err(unusable(&self.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_file_is_locked_by_one_process_at_a_time() {
        let directory = tempfile::tempdir().expect("there is room");
        let path = directory.path().join("search.position");
        let (keep, nothing) = PositionFile::lock::<u32>(&path).expect("free");
        assert_eq!(nothing, None);
        keep.put(&7).expect("writable");
        assert!(matches!(PositionFile::lock::<u32>(&path), Err(ConnectorError::Held { .. })));
        assert_eq!(read::<u32>(&path), Ok(Some(7)));
        drop(keep);
        assert_eq!(PositionFile::lock::<u32>(&path).expect("free again").1, Some(7));
        fs::write(&path, "x").expect("writable");
        assert!(matches!(PositionFile::lock::<u32>(&path), Err(ConnectorError::Setup(_))));
    }
}
