//! A temporary directory for the files of a backup while a command works on them. The files may be decrypted, so only
//! the owner can enter the directory. The next command removes the directories that killed commands left behind.

use std::fs::{self, File};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::BackupError;
use crate::local_file::failed;

const PREFIX: &str = "quorate-scratch-";
/// A younger directory may be about to be locked.
const MIN_AGE: Duration = Duration::from_secs(60);

/// A directory that is removed when this is dropped.
pub struct TemporaryDirectory {
    path: PathBuf,
    /// Shows that its command still runs.
    _lock: File,
}

impl TemporaryDirectory {
    /// Creates one in the system's temporary directory.
    pub fn create() -> Result<Self, BackupError> {
        Self::create_in(&std::env::temp_dir()).map_err(|error| error.hint("name a writable directory in TMPDIR"))
    }

    pub fn create_in(parent: &Path) -> Result<Self, BackupError> {
        let path = parent.join(format!("{PREFIX}{:016x}", rand::random::<u64>()));
        fs::DirBuilder::new().mode(0o700).create(&path).map_err(failed("create", &path))?;
        let lock = File::open(&path).map_err(failed("open", &path))?;
        // Where directories cannot be locked, none counts as abandoned.
        if let (Ok(()), Ok(own)) = (lock.try_lock(), lock.metadata()) {
            remove_abandoned(parent, own.uid());
        }
        Ok(Self { path, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        // A later command tries again.
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Removes the directories of `user` that no command holds, as far as that works.
fn remove_abandoned(parent: &Path, user: u32) {
    let is_old =
        |found: &fs::Metadata| found.modified().is_ok_and(|time| time.elapsed().is_ok_and(|age| age > MIN_AGE));
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        if entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes())
            && entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == user && is_old(&found))
            && File::open(entry.path()).is_ok_and(|directory| directory.try_lock().is_ok())
        {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn only_abandoned_temporary_directories_are_removed() {
        let home = tempfile::tempdir().unwrap();
        let held = TemporaryDirectory::create_in(home.path()).unwrap();
        let [left, young, foreign] =
            ["quorate-scratch-1", "quorate-scratch-2", "other"].map(|name| home.path().join(name));
        [&left, &young, &foreign].into_iter().try_for_each(fs::create_dir).unwrap();
        for path in [held.path(), &left, &foreign] {
            File::open(path).unwrap().set_modified(SystemTime::now() - 2 * MIN_AGE).unwrap();
        }
        let own = TemporaryDirectory::create_in(home.path()).unwrap().path().to_owned();
        assert_eq!([held.path(), &young, &foreign, &left, &own].map(Path::exists), [true, true, true, false, false]);
    }
}
