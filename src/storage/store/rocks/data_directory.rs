//! Manages the directory of the state database. Each database lives in a numbered subdirectory, a *generation*; a Raft
//! snapshot that is installed becomes the next generation.
//!
//! ```text
//! LOCK         held by the process that has the store open
//! CURRENT      names the live generation
//! gen-000001   a database
//! ```
//!
//! Invariants: `CURRENT` always names a whole database. Any other generation is left over from a crash, or kept for
//! readers from before an install, and is removed when the store is opened. The very first database is created under
//! another name, so a generation without `CURRENT` is a whole database too, and is never removed as a leftover.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::super::StoreError;
use super::durable_files::{failed, names, remove_directory, rename, sync_directory, write_file};

const CURRENT: &str = "CURRENT";
const NEXT_CURRENT: &str = "CURRENT.next";
const LOCK: &str = "LOCK";
const CREATING: &str = "creating";
const PREFIX: &str = "gen-";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GenerationId(u64);

impl GenerationId {
    pub(super) const FIRST: Self = Self(1);

    pub(super) fn next(self) -> Self {
        Self(self.0 + 1)
    }

    fn directory(self) -> String {
        format!("{PREFIX}{:06}", self.0)
    }

    fn parse(directory: &str) -> Option<Self> {
        let digits = directory.strip_prefix(PREFIX)?;
        let id = Self(digits.parse().ok()?);
        (id.directory() == directory).then_some(id)
    }
}

/// A data directory that this process has locked.
#[derive(Debug)]
pub(super) struct DataDirectory {
    path: PathBuf,
    /// Held for its lock, which ends when the file is closed.
    _lock: File,
}

impl DataDirectory {
    /// Locks the directory, and creates it if it is missing.
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        fs::create_dir_all(path).map_err(failed("create", path))?;
        let lock_path = path.join(LOCK);
        let lock = File::create(&lock_path).map_err(failed("create", &lock_path))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path: path.to_owned(), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(StoreError::Engine(format!(
                "{} is in use: stop the other process that has it open, or choose another directory",
                path.display()
            ))),
            Err(TryLockError::Error(e)) => Err(failed("lock", &lock_path)(e)),
        }
    }

    pub(super) fn generation(&self, id: GenerationId) -> PathBuf {
        self.path.join(id.directory())
    }

    /// The directory in which the first database is created.
    pub(super) fn creating(&self) -> PathBuf {
        self.path.join(CREATING)
    }

    /// Renames the created database to the first generation.
    pub(super) fn finish_creating(&self) -> Result<(), StoreError> {
        rename(&self.creating(), &self.generation(GenerationId::FIRST))
    }

    /// The live generation; `None` before the first.
    pub(super) fn current(&self) -> Result<Option<GenerationId>, StoreError> {
        let path = self.path.join(CURRENT);
        let text = match fs::read(&path) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(failed("read", &path)(e)),
        };
        match GenerationId::parse(text.trim_end()) {
            Some(id) => Ok(Some(id)),
            None => {
                Err(StoreError::Corrupt { location: "CURRENT", what: format!("{} names {text:?}", path.display()) })
            }
        }
    }

    /// Writes the next content of `CURRENT` to a file beside it.
    pub(super) fn write_pointer(&self, id: GenerationId) -> Result<(), StoreError> {
        write_file(&self.path.join(NEXT_CURRENT), format!("{}\n", id.directory()).as_bytes())
    }

    /// Atomically replaces `CURRENT` by the file from [`Self::write_pointer`].
    pub(super) fn swap_pointer(&self) -> Result<(), StoreError> {
        rename(&self.path.join(NEXT_CURRENT), &self.path.join(CURRENT))
    }

    /// All generations that have a directory, in order.
    pub(super) fn generations(&self) -> Result<Vec<GenerationId>, StoreError> {
        let names = names(&self.path)?;
        let mut found: Vec<GenerationId> = names.iter().filter_map(|name| GenerationId::parse(name)).collect();
        found.sort();
        Ok(found)
    }

    /// Makes the entries of this directory durable.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        sync_directory(&self.path)
    }

    /// Removes every generation except `live`, and returns the number removed.
    pub(super) fn remove_leftovers(&self, live: GenerationId) -> Result<usize, StoreError> {
        let left: Vec<_> = self.generations()?.into_iter().filter(|id| *id != live).collect();
        for id in &left {
            remove_directory(&self.generation(*id))?;
        }
        Ok(left.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_names_are_generations() {
        assert_eq!(GenerationId::parse("gen-000001"), Some(GenerationId::FIRST));
        assert_eq!(GenerationId::parse("gen-1234567"), Some(GenerationId(1_234_567)));
        for bad in ["gen-1", "gen-000001/..", "gen-", "gen-00000x", "000001", "", "gen-+00001"] {
            assert_eq!(GenerationId::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_directory_is_open_once() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDirectory::open(dir.path()).unwrap();
        assert!(DataDirectory::open(dir.path()).unwrap_err().to_string().contains("in use"));
        drop(first);
        DataDirectory::open(dir.path()).unwrap();
    }

    #[test]
    fn a_pointer_to_nonsense_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let directory = DataDirectory::open(dir.path()).unwrap();
        assert_eq!(directory.current().unwrap(), None);
        fs::write(dir.path().join(CURRENT), "../elsewhere\n").unwrap();
        assert!(matches!(directory.current(), Err(StoreError::Corrupt { location: "CURRENT", .. })));
    }
}
