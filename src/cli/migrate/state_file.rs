//! The progress of a migration, in a small file, so that it can continue after any interruption.
//!
//! The file is replaced atomically and flushed, so it is always consistent. It may be slightly out of date: the writes
//! since then are repeated without an effect, because the key of each write is derived from its content.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_cli_common::failure::Failure;
use quorate_cli_common::file_permissions;
use quorate_cli_common::idempotency_key::random_idempotency_key;
use serde::{Deserialize, Serialize};

use super::source::ExportPosition;

/// The version of the file format.
const FORMAT: u32 = 1;
/// The maximum size: a state file has a schema and a few hundred bytes more.
const LONGEST_FILE: u64 = 16 << 20;
/// The shortest time between two saves during the migration.
const SAVE_EVERY: Duration = Duration::from_millis(200);

/// The content of the state file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MigrationProgress {
    format: u32,
    /// The source, as the user named it.
    pub(super) source: String,
    /// The lineage of the destination cluster.
    pub(super) destination: String,
    /// The id of the destination's store; empty in the files of 1.7.0.
    #[serde(default)]
    pub(super) store: String,
    /// Whether the destination keeps relationships that the source lacks.
    #[serde(default)]
    pub(super) keeps: bool,
    /// The schema of the source that was written to the destination.
    pub(super) schema: String,
    /// The token of the source's state that is copied.
    pub(super) start: String,
    /// Part of the pages' idempotency keys, so that a new copy of the same state is not skipped as a repetition.
    #[serde(default)]
    pub(super) salt: String,
    /// The position after the last written page; absent before the first one.
    #[serde(rename = "place")]
    pub(super) position: Option<ExportPosition>,
    pub(super) copied: u64,
    /// Changes up to this token are written; absent until the copy is complete.
    pub(super) through: Option<String>,
    pub(super) transactions: u64,
    /// The number of changes in them.
    pub(super) changes: u64,
}

impl MigrationProgress {
    /// Creates the state at the start of a migration.
    pub(super) fn new(source: &str, destination: &str, schema: &str, start: &str) -> Self {
        Self {
            format: FORMAT,
            source: source.to_owned(),
            destination: destination.to_owned(),
            store: String::new(),
            keeps: false,
            schema: schema.to_owned(),
            start: start.to_owned(),
            salt: random_idempotency_key().to_string(),
            position: None,
            copied: 0,
            through: None,
            transactions: 0,
            changes: 0,
        }
    }

    /// The same, for the destination's store with this id.
    pub(super) fn in_store(mut self, id: &str) -> Self {
        id.clone_into(&mut self.store);
        self
    }
}

/// The state file, locked for one migration at a time.
pub(super) struct StateFile {
    path: PathBuf,
    lock: PathBuf,
    _held: File,
    saved_at: Option<Instant>,
}

impl StateFile {
    /// Locks `path`, and reads the state that an earlier run left.
    pub(super) fn open(path: &Path) -> Result<(Self, Option<MigrationProgress>), Failure> {
        let problem =
            |what: &str, error: io::Error| Failure::usage(format!("cannot {what} {}: {error}", path.display()));
        let mut lock = path.as_os_str().to_owned();
        lock.push(".lock");
        let lock = PathBuf::from(lock);
        let held = OpenOptions::new().create(true).truncate(false).write(true).open(&lock);
        let held = held.map_err(|error| problem("lock", error))?;
        match held.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(Failure::usage(format!("another migration is using {}", path.display()))
                    .hint("wait for it, or choose another file with --state"));
            }
            Err(TryLockError::Error(error)) => return Err(problem("lock", error)),
        }
        let saved = match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(problem("read", error)),
            Ok(about) if about.len() > LONGEST_FILE => {
                return Err(Failure::usage(format!("{} is not the state file of a migration", path.display())));
            }
            Ok(_) => Some(parse(&fs::read(path).map_err(|error| problem("read", error))?, path)?),
        };
        Ok((Self { path: path.to_owned(), lock, _held: held, saved_at: None }, saved))
    }

    /// Saves `saved`, unless the last save was only a moment ago.
    pub(super) fn note(&mut self, saved: &MigrationProgress) -> Result<(), Failure> {
        if self.saved_at.is_some_and(|at| at.elapsed() < SAVE_EVERY) { Ok(()) } else { self.save(saved) }
    }

    /// Saves `saved` now.
    pub(super) fn save(&mut self, saved: &MigrationProgress) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(saved).expect("texts and numbers can be written as JSON");
        // The file must be private: it has the schema, and names of objects at the current position.
        file_permissions::replace(&self.path, text.as_bytes()).map_err(|error| {
            Failure::new(format!("cannot write {}: {error}", self.path.display()))
                .hint("free disk space or make the file writable, then repeat the command to continue")
        })?;
        self.saved_at = Some(Instant::now());
        Ok(())
    }
}

impl Drop for StateFile {
    fn drop(&mut self) {
        // Only for tidiness: if the lock file remains, the next run uses it.
        let _ = fs::remove_file(&self.lock);
    }
}

fn parse(bytes: &[u8], path: &Path) -> Result<MigrationProgress, Failure> {
    let path = path.display();
    let saved: MigrationProgress = serde_json::from_slice(bytes)
        .map_err(|error| Failure::usage(format!("{path} is not the state file of a migration: {error}")))?;
    if saved.format != FORMAT {
        return Err(Failure::usage(format!("{path} was written by another version of Quorate")));
    }
    Ok(saved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_file_keeps_progress_and_admits_one_run_at_a_time() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("state.json");
        let (mut file, found) = StateFile::open(&path).expect("free");
        assert_eq!(found, None);
        let mut saved = MigrationProgress::new("a:1", "0a", "schema", "t0");
        file.note(&saved).expect("writable");
        saved.copied = 7;
        file.note(&saved).expect("too soon");
        assert!(StateFile::open(&path).err().expect("held").message().contains("another migration"));
        drop(file);
        let (mut file, found) = StateFile::open(&path).expect("free again");
        assert_eq!(found.map(|found| found.copied), Some(0), "the second note came too soon");
        file.save(&saved).expect("writable");
        drop(file);
        assert_eq!(StateFile::open(&path).expect("free").1, Some(saved));
        let unsalted = r#"{"format": 1, "source": "a:1", "destination": "0a", "schema": "", "start": "t0", "place": null,
            "copied": 7, "through": null, "transactions": 0, "changes": 0}"#;
        assert_eq!(parse(unsalted.as_bytes(), &path).expect("a file of 1.2.0").salt, "");
        fs::write(&path, "{}").expect("writable");
        assert!(StateFile::open(&path).err().expect("no state").message().contains("not the state file"));
    }
}
