//! The files of one snapshot.
//!
//! A directory that a newer snapshot replaced is removed once its last reader is done, so that a slow follower can finish.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_runtime::log_warn;
use quorate_storage::store::{FileEntry, verify_hash, verify_table};

use crate::disk::DamageStatus;

/// A snapshot's directory and its list of files. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SnapshotFiles {
    directory: Arc<Directory>,
    pub(super) files: Arc<[FileEntry]>,
    /// That of the node which has the files.
    damage: Arc<DamageStatus>,
}

#[derive(Debug)]
struct Directory {
    path: PathBuf,
    obsolete: AtomicBool,
}

impl Drop for Directory {
    fn drop(&mut self) {
        if self.obsolete.load(Ordering::Acquire)
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            log_warn!(path = %self.path.display(), %error, "an old snapshot could not be removed");
        }
    }
}

impl SnapshotFiles {
    /// Creates the handle of a directory that is removed with its last user, until [`SnapshotFiles::keep`] is called.
    pub(super) fn new(path: PathBuf, files: Vec<FileEntry>, damage: Arc<DamageStatus>) -> Self {
        let directory = Directory { path, obsolete: AtomicBool::new(true) };
        Self { directory: Arc::new(directory), files: files.into(), damage }
    }

    pub(crate) fn none() -> Self {
        let files = Self::new(PathBuf::new(), Vec::new(), Arc::default());
        files.keep();
        files
    }

    /// Keeps the directory after its last user.
    pub(super) fn keep(&self) {
        self.directory.obsolete.store(false, Ordering::Release);
    }

    pub(crate) fn path(&self) -> &Path {
        &self.directory.path
    }

    pub(crate) fn list(&self) -> &[FileEntry] {
        &self.files
    }

    /// Whether the node that has these files has a damaged one, here or elsewhere.
    pub(crate) fn damage(&self) -> &DamageStatus {
        &self.damage
    }

    /// Reads a file again, since its receiver did not get what the list says. If it is damaged here, records that.
    pub(crate) fn verify_again(&self, file: &FileEntry) {
        let path = self.path().join(&file.name);
        // Several transfers of one snapshot can fail at the same time.
        let scratch = self.path().with_extension(format!("verify-{:x}", rand::random::<u64>()));
        let blocks = || match file.name.ends_with(".sst") {
            true => verify_table(&path, &path.display().to_string(), &scratch),
            false => Ok(()),
        };
        if let Err(error) = verify_hash(&path, file).and_then(|()| blocks())
            && self.damage.note(&error).is_none()
        {
            log_warn!(%error, "a file of a snapshot could not be read again");
        }
    }

    /// Removes the directory once nobody uses it any more.
    pub(super) fn retire(&self) {
        self.directory.obsolete.store(true, Ordering::Release);
    }
}
