//! A folder of backups in clear, which share their files.
//!
//! ```text
//! quorate-backups              marks the folder as a repository; locked while in use
//! objects/ab/abcd…             a file of some backup, under its BLAKE3 hash
//! backups/LINEAGE-INDEX.manifest
//! backups/LINEAGE-INDEX.stale  marks a backup whose node could not confirm its state; earlier versions refuse new fields
//! tmp/                         incomplete files
//! ```
//! Invariants: an object gets its name only when it is complete and durable, and then never changes; a manifest gets
//! its name only after all of its objects. An interrupted backup therefore leaves objects, which the next one uses, but
//! no manifest.
//!
//! Only the owner can read objects. All other files contain no data of a store, so anyone with access to the folder may
//! list the backups in it.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use quorate::store::FileEntry;
use quorate_backup::MARKER;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::file_permissions;
use quorate_io::atomic_file::{self, Durability};

use super::manifest::{self, Manifest};
use super::object::{IncomingFile, check_blocks, failed, read_checked, sync_folder};

const MARKER_TEXT: &str = "backups of quorate, format 1\n";
const OBJECTS: &str = "objects";
const BACKUPS: &str = "backups";
const TEMPORARY: &str = "tmp";
const ENDING: &str = ".manifest";
const STALE_ENDING: &str = ".stale";
const STALE_TEXT: &str = "the node could not confirm this state: it may lack writes from long before the backup\n";
/// The maximum size of a manifest.
const MANIFEST_BYTES: u64 = 512 << 20;

/// Whether other commands may use the folder at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Others may read.
    Shared,
    /// No others.
    Exclusive,
}

/// An open repository: a folder of backups.
pub struct Repository {
    path: PathBuf,
    /// Holds the lock until it is closed.
    _lock: File,
}

impl Repository {
    /// Opens the folder for a new backup. Creates a repository in a folder that is missing or empty.
    pub fn open_or_create(path: &Path) -> Result<Self, Failure> {
        fs::create_dir_all(path).map_err(failed("create", path))?;
        if !path.join(MARKER).exists() {
            let is_empty = fs::read_dir(path).map_err(failed("list", path))?.next().is_none();
            if !is_empty {
                let message = format!("{} is not empty and holds no backups; name another folder", path.display());
                return Err(Failure::new(message));
            }
            write_durably(&path.join(MARKER), MARKER_TEXT)?;
            path.canonicalize().ok().as_deref().and_then(Path::parent).map_or(Ok(()), sync_folder)?;
        }
        let repository = Self::open(path, Access::Exclusive)?;
        for folder in [OBJECTS, BACKUPS, TEMPORARY] {
            let folder = path.join(folder);
            fs::create_dir_all(&folder).map_err(failed("create", &folder))?;
        }
        sync_folder(path)?;
        repository.clear_temporary()?;
        Ok(repository)
    }

    /// Opens an existing repository.
    pub fn open(path: &Path, access: Access) -> Result<Self, Failure> {
        let marker = path.join(MARKER);
        let text = fs::read_to_string(&marker).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound if path.is_dir() => {
                Failure::new(format!("{} is not a folder for backups: it has no file {MARKER}", path.display()))
            }
            io::ErrorKind::NotFound => {
                let absent = Failure::new(format!("there is no folder {}", path.display()));
                match path.parent().filter(|parent| parent.join(MARKER).exists()) {
                    Some(parent) => {
                        absent.hint(format!("name the folder {}, and a backup in it with --at", parent.display()))
                    }
                    None => absent,
                }
            }
            _ => failed("read", &marker)(error),
        })?;
        if text != MARKER_TEXT {
            return Err(Failure::new(format!("{} was written by another version: {:?}", path.display(), text.trim())));
        }
        let mut options = OpenOptions::new();
        options.read(true).write(access == Access::Exclusive);
        let lock = options.open(&marker).map_err(failed("open", &marker))?;
        let locked = match access {
            Access::Shared => lock.try_lock_shared(),
            Access::Exclusive => lock.try_lock(),
        };
        match locked {
            Ok(()) => Ok(Self { path: path.to_owned(), _lock: lock }),
            Err(TryLockError::WouldBlock) => {
                Err(Failure::new(format!("another command is using {}; wait until it has ended", path.display())))
            }
            Err(TryLockError::Error(error)) => Err(failed("lock", &marker)(error)),
        }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The folder for incomplete files.
    pub fn temporary(&self) -> PathBuf {
        self.path.join(TEMPORARY)
    }

    fn clear_temporary(&self) -> Result<(), Failure> {
        let path = self.path.join(TEMPORARY);
        remove(&path)?;
        fs::create_dir(&path).map_err(failed("create", &path))
    }

    fn object(&self, hash: &[u8; 32]) -> PathBuf {
        let name = blake3::Hash::from_bytes(*hash).to_hex();
        self.path.join(OBJECTS).join(&name[..2]).join(name.as_str())
    }

    /// The size of the object, if it exists.
    pub fn object_bytes(&self, hash: &[u8; 32]) -> Option<u64> {
        fs::metadata(self.object(hash)).ok().filter(fs::Metadata::is_file).map(|found| found.len())
    }

    /// The existing objects, at most `max_objects` of them.
    pub fn objects(&self, max_objects: usize) -> Result<BTreeSet<[u8; 32]>, Failure> {
        let mut found = BTreeSet::new();
        for folder in names(&self.path.join(OBJECTS))? {
            for name in names(&self.path.join(OBJECTS).join(folder))? {
                if found.len() == max_objects {
                    return Ok(found);
                }
                if let Ok(hash) = manifest::hash(&name) {
                    found.insert(hash);
                }
            }
        }
        Ok(found)
    }

    /// Begins to receive an object.
    pub fn receive(&self, expected: FileEntry) -> Result<IncomingFile, Failure> {
        IncomingFile::begin(self.path.join(TEMPORARY).join("object"), expected)
    }

    /// Keeps an object that was received completely.
    pub fn keep(&self, object: IncomingFile, hash: &[u8; 32]) -> Result<(), Failure> {
        let path = self.object(hash);
        let folder = path.parent().expect("an object lies in a folder");
        if !folder.exists() {
            fs::create_dir_all(folder).map_err(failed("create", folder))?;
            sync_folder(&self.path.join(OBJECTS))?;
        }
        object.finish(&path)
    }

    /// Removes the file with this hash.
    pub fn remove_object(&self, hash: &[u8; 32]) -> Result<(), Failure> {
        remove(&self.object(hash))
    }

    /// Adds a backup. All of its objects must exist.
    pub fn add(&self, manifest: &Manifest) -> Result<(), Failure> {
        write_durably(&self.path.join(BACKUPS).join(manifest.name() + ENDING), &manifest.encode())
    }

    /// Adds a backup whose node could not confirm its state. Returns whether it is marked as stale: it is not if the same
    /// state was confirmed for an earlier backup, whose time it then keeps.
    pub fn add_stale(&self, manifest: &Manifest) -> Result<bool, Failure> {
        let name = manifest.name();
        match self.manifest(&name).ok().filter(|_| !self.is_stale(&name)) {
            Some(earlier) if earlier.backed_up == manifest.backed_up => {
                self.add(&Manifest { created_ms: earlier.created_ms, ..manifest.clone() }).map(|()| false)
            }
            Some(_) => Err(Failure::new(format!("the confirmed backup {name} has another state at the same index"))
                .hint("name another folder with --to")),
            None => {
                // The mark first: an interruption must not leave the backup without it.
                write_durably(&self.stale_mark(&name), STALE_TEXT)?;
                self.add(manifest).map(|()| true)
            }
        }
    }

    fn stale_mark(&self, name: &str) -> PathBuf {
        self.path.join(BACKUPS).join(name.to_owned() + STALE_ENDING)
    }

    /// Whether the backup may lack writes from long before it was made.
    pub fn is_stale(&self, name: &str) -> bool {
        self.stale_mark(name).try_exists().unwrap_or(true)
    }

    /// Removes the mark of a backup that is confirmed now, or gone.
    pub fn remove_stale_mark(&self, name: &str) -> Result<(), Failure> {
        remove(&self.stale_mark(name))
    }

    /// The names of the backups, in order of lineage and index.
    pub fn names(&self) -> Result<Vec<String>, Failure> {
        let mut found: Vec<String> = names(&self.path.join(BACKUPS))?;
        found.retain(|name| name.ends_with(ENDING));
        found.iter_mut().for_each(|name| name.truncate(name.len() - ENDING.len()));
        found.sort();
        Ok(found)
    }

    /// The manifest of a backup.
    pub fn manifest(&self, name: &str) -> Result<Manifest, Failure> {
        let path = self.path.join(BACKUPS).join(name.to_owned() + ENDING);
        let bytes = fs::metadata(&path).map_err(failed("read", &path))?.len();
        let damaged = |what: String| Failure::new(format!("{} is damaged: {what}", path.display()));
        if bytes > MANIFEST_BYTES {
            return Err(damaged(format!("it has {bytes} bytes")));
        }
        let text = fs::read(&path).map_err(failed("read", &path))?;
        let manifest = String::from_utf8(text).map_err(|_| "it is not text".to_owned());
        let manifest = manifest.and_then(|text| Manifest::decode(&text)).map_err(damaged)?;
        if manifest.name() == name {
            Ok(manifest)
        } else {
            Err(damaged(format!("it belongs to the backup {}", manifest.name())))
        }
    }

    /// Reads the manifests of all backups.
    pub fn manifests(&self) -> Result<Vec<Manifest>, Failure> {
        self.names()?.iter().map(|name| self.manifest(name)).collect()
    }

    /// Removes the manifest of a backup, but not its files.
    pub fn remove_manifest(&self, name: &str) -> Result<(), Failure> {
        remove(&self.path.join(BACKUPS).join(name.to_owned() + ENDING))?;
        sync_folder(&self.path.join(BACKUPS))?;
        self.remove_stale_mark(name)
    }

    /// Checks that the object of a file exists and is undamaged.
    pub fn check(&self, file: &FileEntry) -> Result<(), Failure> {
        read_checked(&self.object(&file.blake3), file, &mut |_| Ok(()))
    }

    /// Checks the blocks of a table file, whose hash may have been taken when it was damaged already. Works in a new folder
    /// inside `temporary`.
    pub fn check_blocks(&self, file: &FileEntry, temporary: &Path) -> Result<(), Failure> {
        check_blocks(&self.object(&file.blake3), file, temporary)
    }

    /// Copies a file of a backup to the folder `into`, and verifies its content.
    pub fn copy(&self, file: &FileEntry, into: &Path) -> Result<(), Failure> {
        let path = into.join(&file.name);
        let mut copy = file_permissions::create_new(&path).map_err(failed("create", &path))?;
        read_checked(&self.object(&file.blake3), file, &mut |piece| copy.write_all(piece))?;
        copy.sync_all().map_err(failed("sync", &path))
    }

    /// Shows a table file in the folder `into`, which may be on another disk, without reading it; copies any other file.
    pub fn show(&self, file: &FileEntry, into: &Path) -> Result<(), Failure> {
        if !file.name.ends_with(".sst") {
            return self.copy(file, into);
        }
        let object = self.object(&file.blake3);
        let path = into.join(&file.name);
        let object = object.canonicalize().map_err(failed("find", &object))?;
        std::os::unix::fs::symlink(object, &path).map_err(failed("create", &path))
    }
}

/// The names in a folder. Skips names that are not valid text, which this program never creates.
fn names(folder: &Path) -> Result<Vec<String>, Failure> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed("list", folder))? {
        found.extend(entry.map_err(failed("list", folder))?.file_name().into_string());
    }
    Ok(found)
}

/// Writes a file under a temporary name and renames it, so that it never exists incompletely.
fn write_durably(path: &Path, text: &str) -> Result<(), Failure> {
    let beside = path.with_extension("new");
    atomic_file::replace(path, &beside, text.as_bytes(), atomic_file::Access::Umask, Durability::Content)
        .map_err(failed("write", path))?;
    path.parent().map_or(Ok(()), sync_folder)
}

fn remove(path: &Path) -> Result<(), Failure> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove", path)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use quorate::raft::{BackupInfo, Lineage};
    use quorate_core::model::Revision;

    use super::*;
    use crate::backup_folder::Catalog;

    fn entry(name: &str, bytes: &[u8]) -> FileEntry {
        FileEntry { name: name.to_owned(), bytes: bytes.len() as u64, blake3: *blake3::hash(bytes).as_bytes() }
    }

    fn keep(repository: &Repository, file: &FileEntry, bytes: &[u8]) -> Result<(), Failure> {
        let mut object = repository.receive(file.clone())?;
        object.write(bytes)?;
        repository.keep(object, &file.blake3)
    }

    fn manifest(index: u64, files: Vec<FileEntry>) -> Manifest {
        let backed_up = BackupInfo { lineage: Lineage(7), revision: Revision::new(index), term: 1, chain: [0; 32] };
        Manifest { backed_up, node_id: 1, oldest: Revision::new(1), version: "0".to_owned(), created_ms: 0, files }
    }

    fn said<T: std::fmt::Debug>(failed: Result<T, Failure>) -> String {
        format!("{:?}", failed.unwrap_err())
    }

    #[test]
    fn an_object_is_kept_and_given_out_only_as_it_was_sent() {
        let home = tempfile::tempdir().unwrap();
        let repository = Repository::open_or_create(&home.path().join("backups")).unwrap();
        let file = entry("000001.sst", b"what was sent");
        for other in [&b"what was ment"[..], b"what was", b""] {
            keep(&repository, &file, other).unwrap_err();
            assert_eq!(repository.object_bytes(&file.blake3), None);
        }
        keep(&repository, &file, b"what was sent").unwrap();
        repository.check(&file).unwrap();
        for damaged in [&b"what was ment"[..], b"what was", b"what was sent, and more"] {
            fs::write(repository.object(&file.blake3), damaged).unwrap();
            assert!(said(repository.check(&file)).contains("damaged"));
            let into = tempfile::tempdir().unwrap();
            let refused = said(repository.copy(&file, into.path()));
            assert!(refused.contains("restore --at"), "who restores has no node to ask: {refused}");
        }
        repository.remove_object(&file.blake3).unwrap();
        assert!(said(repository.check(&file)).contains("missing"));
    }

    #[test]
    fn a_folder_that_is_not_there_is_not_called_one_of_something_else() {
        let home = tempfile::tempdir().unwrap();
        for (path, expected) in [
            (home.path().join("absent"), "there is no folder"),
            (home.path().to_owned(), "is not a folder for backups"),
        ] {
            let refused = said(Repository::open(&path, Access::Shared).map(drop));
            assert!(refused.contains(expected), "{refused}");
        }
    }

    #[test]
    fn a_manifest_under_the_name_of_another_is_damaged() {
        let home = tempfile::tempdir().unwrap();
        let repository = Repository::open_or_create(&home.path().join("backups")).unwrap();
        let one = manifest(5, Vec::new());
        let other = manifest(6, Vec::new());
        repository.add(&one).unwrap();
        assert_eq!(repository.manifest(&one.name()).unwrap(), one);
        let path = |of: &Manifest| repository.path.join(BACKUPS).join(of.name() + ENDING);
        fs::rename(path(&one), path(&other)).unwrap();
        assert!(said(repository.manifest(&other.name())).contains("damaged"));
    }

    #[test]
    fn the_default_is_the_newest_backup_that_is_not_stale() {
        let home = tempfile::tempdir().unwrap();
        let repository = Repository::open_or_create(&home.path().join("backups")).unwrap();
        let taken = |index, created_ms| Manifest { created_ms, ..manifest(index, Vec::new()) };
        let catalog = || Catalog::of_repository(&repository).unwrap();
        let pick = |at| catalog().pick(at).map(|backup| backup.manifest);
        assert!(repository.add_stale(&taken(3, 90)).unwrap());
        assert!(said(pick(None)).contains("only stale"));
        repository.add(&taken(5, 10)).unwrap();
        repository.add(&taken(6, 20)).unwrap();
        assert!(!repository.add_stale(&taken(5, 99)).unwrap(), "that state was confirmed before");
        assert_eq!((pick(None).unwrap(), pick(Some("3")).unwrap()), (taken(6, 20), taken(3, 90)));
        assert_eq!(catalog().later_stale(&taken(6, 20).name()), None);
        assert!(repository.add_stale(&taken(9, 95)).unwrap());
        assert_eq!(catalog().later_stale(&pick(None).unwrap().name()), Some(&*taken(9, 95).name()));

        let damage =
            |index| fs::write(repository.path.join(BACKUPS).join(taken(index, 0).name() + ENDING), "?").unwrap();
        damage(5);
        assert_eq!(pick(None).unwrap(), taken(6, 20));
        damage(7);
        assert!(said(pick(None)).contains("damaged"), "an older state must not take its place unasked");
    }

    #[test]
    fn who_works_in_it_keeps_the_others_out() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("backups");
        let held = Repository::open_or_create(&path).unwrap();
        for access in [Access::Shared, Access::Exclusive] {
            let failure = Repository::open(&path, access).err().expect("it is in use");
            assert!(failure.message().contains("another command is using"), "{access:?}: {failure:?}");
        }
        drop(held);
        let _reader = Repository::open(&path, Access::Shared).unwrap();
        Repository::open(&path, Access::Shared).unwrap();
        let failure = Repository::open(&path, Access::Exclusive).err().expect("somebody reads");
        assert!(failure.message().contains("another command is using"), "{failure:?}");
        let elsewhere = home.path().join("elsewhere");
        fs::create_dir(&elsewhere).unwrap();
        fs::write(elsewhere.join("file"), "").unwrap();
        let failure = Repository::open_or_create(&elsewhere).err().expect("it is not empty");
        assert!(failure.message().contains("is not empty"), "{failure:?}");
    }
}
