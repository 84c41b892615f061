//! Creates RocksDB checkpoints (the whole database as files, to send to another node), and verifies such files against
//! their list.
//!
//! The revision is read from the checkpoint itself, not from the store beside it, which may have moved on meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rocksdb::checkpoint::Checkpoint;

use super::super::{CheckpointInfo, FileEntry, StoreError};
use super::database::{Database, engine, read_meta};
use super::durable_files;
use super::file_verification::{describe, scratch_beside, verify_table};
use super::instance::{open_meta, read_retained};
use super::keys::MetaRecord;
use super::options::StoreOptions;

const CHECKPOINT: &str = "checkpoint";

/// A checkpoint's directory, and the list of its files.
type EarlierCheckpoint<'a> = Option<(&'a Path, &'a [FileEntry])>;

/// Writes a checkpoint of `db` to the directory `into`, which must not exist. The directory is complete and durable when it
/// appears.
pub(super) fn create(
    db: &Database,
    store: &StoreOptions,
    earlier: EarlierCheckpoint<'_>,
    into: &Path,
) -> Result<CheckpointInfo, StoreError> {
    if into.exists() {
        return Err(StoreError::Engine(format!("{} exists: a checkpoint needs a new directory", into.display())));
    }
    let building = building_path(into)?;
    durable_files::remove_directory(&building)?;
    let made = build(db, store, earlier, &building, into);
    if made.is_err() {
        // An unfinished checkpoint wastes disk space, which may be short. If its removal fails now, the next start
        // removes it.
        let _ = durable_files::remove_directory(&building);
    }
    made
}

fn build(
    db: &Database,
    store: &StoreOptions,
    earlier: EarlierCheckpoint<'_>,
    building: &Path,
    into: &Path,
) -> Result<CheckpointInfo, StoreError> {
    Checkpoint::new(db).and_then(|checkpoint| checkpoint.create_checkpoint(building)).map_err(engine)?;
    let (retained, applied) = {
        let checkpoint = open_meta(building, store)?;
        (read_retained(&checkpoint)?, read_meta(&checkpoint, MetaRecord::Applied)?)
    };
    remove_diagnostics(building)?;
    let known = EarlierTables::new(earlier);
    let mut entries = Vec::new();
    let mut hashed = 0;
    for name in durable_files::names(building)? {
        let path = building.join(&name);
        if let Some(entry) = known.find(&path, &name) {
            entries.push(entry.clone());
            continue;
        }
        durable_files::sync_file(&path)?;
        let entry = describe(&path, name)?;
        // After the hash: the other way round, damage in between would get a hash that vouches for it.
        if entry.name.ends_with(".sst") {
            let live = db.path().join(&entry.name);
            verify_table(&path, &live.display().to_string(), &scratch_beside(building))?;
        }
        hashed += entry.bytes;
        entries.push(entry);
    }
    durable_files::sync_directory(building)?;
    durable_files::rename(building, into)?;
    Ok(CheckpointInfo { revision: retained.applied, oldest: retained.oldest, applied, files: entries, hashed })
}

/// The table files of an earlier checkpoint. They never change once they are written.
struct EarlierTables<'a> {
    dir: &'a Path,
    tables: BTreeMap<&'a str, &'a FileEntry>,
}

impl<'a> EarlierTables<'a> {
    fn new(earlier: EarlierCheckpoint<'a>) -> Self {
        let (dir, files) = earlier.unwrap_or((Path::new(""), &[]));
        let tables = files.iter().filter(|file| file.name.ends_with(".sst"));
        Self { dir, tables: tables.map(|file| (file.name.as_str(), file)).collect() }
    }

    /// The known entry for the file `name` at `path`, if both are the same file on disk. The name alone is no proof:
    /// after a snapshot is installed, the engine reuses file names. The inode is proof: the earlier checkpoint still
    /// holds the file, so no other file can have its inode.
    fn find(&self, path: &Path, name: &str) -> Option<&'a FileEntry> {
        let entry = *self.tables.get(name)?;
        let old = fs::metadata(self.dir.join(name)).ok()?;
        let new = fs::metadata(path).ok()?;
        let same = (old.dev(), old.ino(), entry.bytes) == (new.dev(), new.ino(), new.len());
        same.then_some(entry)
    }
}

/// Reads a single record of the checkpoint in `from`, without changing the directory.
pub(super) fn peek(store: &StoreOptions, from: &Path, record: MetaRecord) -> Result<Option<Vec<u8>>, StoreError> {
    let found = {
        let checkpoint = open_meta(from, store)?;
        read_meta(&checkpoint, record)
    };
    remove_diagnostics(from)?;
    found
}

fn building_path(into: &Path) -> Result<PathBuf, StoreError> {
    let mut name = into.file_name().map(ToOwned::to_owned).ok_or_else(|| {
        StoreError::Engine(format!("{} is not a valid name for a checkpoint: use a separate directory", into.display()))
    })?;
    name.push(".building");
    Ok(into.with_file_name(name))
}

/// Removes the engine's log for humans. Opening a database writes it, even read-only; it is no part of the state.
fn remove_diagnostics(directory: &Path) -> Result<(), StoreError> {
    for name in durable_files::names(directory)? {
        if name == "LOG" || name.starts_with("LOG.old.") {
            let path = directory.join(name);
            fs::remove_file(&path).map_err(durable_files::failed("remove", &path))?;
        }
    }
    Ok(())
}

/// Verifies that `dir` holds exactly `files`. The list comes from another node, so its names are not trusted.
pub fn verify_checkpoint(dir: &Path, files: &[FileEntry]) -> Result<(), StoreError> {
    let corrupt = |what: String| StoreError::Corrupt { location: CHECKPOINT, what };
    let mut listed = BTreeSet::new();
    for file in files {
        if !file.has_plain_name() {
            return Err(corrupt(format!("{:?} is not a valid file name", file.name)));
        }
        if !listed.insert(file.name.as_str()) {
            return Err(corrupt(format!("{} is listed twice", file.name)));
        }
        let path = dir.join(&file.name);
        if !fs::symlink_metadata(&path).is_ok_and(|found| found.is_file()) {
            return Err(corrupt(format!("{} is missing", file.name)));
        }
        if describe(&path, file.name.clone())? != *file {
            return Err(corrupt(format!("{} does not have the length or checksum with which it was sent", file.name)));
        }
    }
    // A stray write-ahead log or table file could change the content of the opened database.
    match durable_files::names(dir)?.into_iter().find(|name| !listed.contains(name.as_str())) {
        Some(stray) => Err(corrupt(format!("{stray} is not in the list"))),
        None => Ok(()),
    }
}

impl FileEntry {
    /// Whether the name is a plain file name, which cannot form another path.
    pub fn has_plain_name(&self) -> bool {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        !self.name.is_empty() && !self.name.starts_with('.') && self.name.bytes().all(plain)
    }
}
