//! Reads and writes a *repository*: a directory of unencrypted one-off backups, which share their files. In the names
//! below, LINEAGE is the id of the cluster, and INDEX is the Raft log index of the backup.
//!
//! ```text
//! quorate-backups              marks the directory as a repository; locked while in use
//! objects/ab/abcd…             a file of some backup, under its BLAKE3 hash
//! backups/LINEAGE-INDEX.manifest
//! backups/LINEAGE-INDEX.stale  marks a backup whose node could not confirm its state; earlier versions refuse new fields
//! predecessors/LINEAGE-INDEX   what came before a backup, for the same reason not in its manifest
//! tmp/                         incomplete files
//! ```
//! Invariants: an object gets its name only when it is complete and durable, and then never changes; a manifest gets
//! its name only after all of its objects. An interrupted backup therefore leaves objects, which the next one uses, but
//! no manifest.
//!
//! Only the owner can read objects. All other files contain no data of a store, so anyone with access to the directory may
//! list the backups in it.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use quorate_io::atomic_file::{self, Durability};

use crate::archive::{MARKER, SHARED_FILES_TEXT as MARKER_TEXT, is_of_empty_volume};
use crate::local_file::{IncomingFile, create, failed, read_checked, sync_directory};
use crate::{BackupError, Digest, Entry, Listing, Manifest, Predecessors, StateInfo, StoredFile};

const PREDECESSORS: &str = "predecessors";
const OBJECTS: &str = "objects";
const BACKUPS: &str = "backups";
const TEMPORARY: &str = "tmp";
const ENDING: &str = ".manifest";
const STALE_ENDING: &str = ".stale";
const STALE_TEXT: &str = "the node could not confirm this state: it may lack writes from long before the backup\n";
/// The maximum size of a manifest.
const MANIFEST_BYTES: u64 = 512 << 20;

/// Whether other commands may use the directory at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Others may read.
    Shared,
    /// No others.
    Exclusive,
}

/// An open repository: a directory of backups.
pub struct Repository {
    path: PathBuf,
    /// Holds the lock until it is closed.
    _lock: Option<File>,
}

impl Repository {
    /// Opens the directory for a new backup. Creates a repository in a directory that is missing or empty.
    pub fn open_or_create(path: &Path) -> Result<Self, BackupError> {
        fs::create_dir_all(path).map_err(failed("create", path))?;
        if !path.join(MARKER).exists() {
            let is_empty = names(path)?.iter().all(|name| is_of_empty_volume(name));
            if !is_empty && !has_layout(path) {
                let message = format!("{} is not empty and holds no backups; name another directory", path.display());
                return Err(BackupError::new(message));
            }
            write_durably(&path.join(MARKER), MARKER_TEXT)?;
            path.canonicalize().ok().as_deref().and_then(Path::parent).map_or(Ok(()), sync_directory)?;
        }
        let repository = Self::open(path, Access::Exclusive)?;
        for directory in [OBJECTS, BACKUPS, PREDECESSORS, TEMPORARY] {
            let directory = path.join(directory);
            fs::create_dir_all(&directory).map_err(failed("create", &directory))?;
        }
        sync_directory(path)?;
        repository.clear_temporary()?;
        Ok(repository)
    }

    pub fn open(path: &Path, access: Access) -> Result<Self, BackupError> {
        let marker = path.join(MARKER);
        // A tool that removes old files takes the marker first. A reader may be unable to write it again.
        if !marker.exists() && has_layout(path) {
            match access {
                Access::Shared => return Ok(Self { path: path.to_owned(), _lock: None }),
                Access::Exclusive => write_durably(&marker, MARKER_TEXT)?,
            }
        }
        let text = fs::read_to_string(&marker).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound if path.is_dir() => {
                BackupError::new(format!("{} is not a backup location: it has no file {MARKER}", path.display()))
            }
            io::ErrorKind::NotFound => {
                let absent = BackupError::new(format!("there is no directory {}", path.display()));
                match path.parent().filter(|parent| parent.join(MARKER).exists()) {
                    Some(parent) => {
                        absent.hint(format!("name the directory {}, and a backup in it with --at", parent.display()))
                    }
                    None => absent,
                }
            }
            _ => failed("read", &marker)(error),
        })?;
        if text != MARKER_TEXT {
            return Err(BackupError::new(format!(
                "{} was written by another version: {:?}",
                path.display(),
                text.trim()
            )));
        }
        let mut options = OpenOptions::new();
        options.read(true).write(access == Access::Exclusive);
        let lock = options.open(&marker).map_err(failed("open", &marker))?;
        let locked = match access {
            Access::Shared => lock.try_lock_shared(),
            Access::Exclusive => lock.try_lock(),
        };
        match locked {
            Ok(()) => Ok(Self { path: path.to_owned(), _lock: Some(lock) }),
            Err(TryLockError::WouldBlock) => {
                Err(BackupError::new(format!("another command is using {}; wait until it has ended", path.display())))
            }
            Err(TryLockError::Error(error)) => Err(failed("lock", &marker)(error)),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory for incomplete files.
    pub fn temporary(&self) -> PathBuf {
        self.path.join(TEMPORARY)
    }

    fn clear_temporary(&self) -> Result<(), BackupError> {
        let path = self.path.join(TEMPORARY);
        remove(&path)?;
        fs::create_dir(&path).map_err(failed("create", &path))
    }

    pub fn object(&self, hash: &Digest) -> PathBuf {
        let name = String::from(*hash);
        self.path.join(OBJECTS).join(&name[..2]).join(name.as_str())
    }

    /// The existing objects, at most `max_objects` of them.
    pub fn objects(&self, max_objects: usize) -> Result<BTreeSet<Digest>, BackupError> {
        let mut found = BTreeSet::new();
        for directory in names(&self.path.join(OBJECTS))? {
            for name in names(&self.path.join(OBJECTS).join(directory))? {
                if found.len() == max_objects {
                    return Ok(found);
                }
                if let Ok(hash) = Digest::try_from(name) {
                    found.insert(hash);
                }
            }
        }
        Ok(found)
    }

    pub fn receive(&self, expected: StoredFile) -> Result<IncomingFile, BackupError> {
        IncomingFile::begin(self.path.join(TEMPORARY).join("object"), expected)
    }

    /// Keeps an object that was received completely.
    pub fn keep(&self, object: IncomingFile, hash: &Digest) -> Result<(), BackupError> {
        let path = self.object(hash);
        let directory = path.parent().expect("an object lies in a directory");
        if !directory.exists() {
            fs::create_dir_all(directory).map_err(failed("create", directory))?;
            sync_directory(&self.path.join(OBJECTS))?;
        }
        object.finish(&path)
    }

    /// Adds a backup. All of its objects must exist.
    pub fn add(&self, manifest: &Manifest) -> Result<(), BackupError> {
        if let Some(predecessors) = &manifest.predecessors {
            let write = |name: &str, mut predecessors: Predecessors| {
                predecessors.supersedes.remove(&manifest.name);
                write_durably(&self.path.join(PREDECESSORS).join(name), &predecessors.encode())
            };
            // After a rollback, a name can come a second time. What was said about the first backup does not hold for this one.
            for other in self.listing()?.manifests() {
                let outdated = other.predecessors.clone().filter(|it| it.supersedes.contains_key(&manifest.name));
                outdated.map_or(Ok(()), |outdated| write(&other.name, outdated))?;
            }
            write(&manifest.name, predecessors.clone())?;
        }
        write_durably(&self.path.join(BACKUPS).join(manifest.name.clone() + ENDING), &manifest.encode_shared())
    }

    /// Adds a backup whose node could not confirm its state. Returns whether it is marked as stale: it is not if the same
    /// state was confirmed for an earlier backup, whose time it then keeps.
    pub fn add_stale(&self, manifest: &Manifest) -> Result<bool, BackupError> {
        let name = manifest.name.clone();
        match self.manifest(&name).ok().filter(|earlier| !earlier.state.stale) {
            Some(earlier) if earlier.state.state_hash == manifest.state.state_hash => {
                let state = StateInfo { created_ms: earlier.state.created_ms, ..manifest.state.clone() };
                self.add(&Manifest { state, ..manifest.clone() }).map(|()| false)
            }
            Some(_) => {
                Err(BackupError::new(format!("the confirmed backup {name} has another state at the same index"))
                    .hint("name another directory with --to"))
            }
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
    pub fn remove_stale_mark(&self, name: &str) -> Result<(), BackupError> {
        remove(&self.stale_mark(name))
    }

    /// The names of the backups, in order of lineage and index.
    fn names(&self) -> Result<Vec<String>, BackupError> {
        let mut found: Vec<String> = names(&self.path.join(BACKUPS))?;
        found.retain(|name| name.ends_with(ENDING));
        found.iter_mut().for_each(|name| name.truncate(name.len() - ENDING.len()));
        found.sort();
        Ok(found)
    }

    /// Reads the manifests of its backups.
    pub fn listing(&self) -> Result<Listing, BackupError> {
        let entry = |name: String| {
            let (is_stale, manifest) = (self.is_stale(&name), self.manifest(&name).map(Some));
            Entry { is_stale, ..Entry::new(name, manifest, Vec::new()) }
        };
        Ok(Listing {
            location: self.path.display().to_string(),
            entries: self.names()?.into_iter().map(entry).collect(),
        })
    }

    fn manifest(&self, name: &str) -> Result<Manifest, BackupError> {
        let path = self.path.join(BACKUPS).join(name.to_owned() + ENDING);
        let manifest = read_decoded(&path, |bytes| Manifest::decode_shared(name, bytes, self.is_stale(name)))?;
        let path = self.path.join(PREDECESSORS).join(name);
        let has_predecessors = path.try_exists().map_err(failed("read", &path))?;
        let predecessors = has_predecessors.then(|| read_decoded(&path, Predecessors::decode)).transpose()?;
        Ok(Manifest { predecessors, ..manifest })
    }

    /// Removes a backup, and returns the number of files that no other one needs and that went with it.
    pub fn remove(&self, name: &str) -> Result<usize, BackupError> {
        // Read all manifests before removing anything: objects that a damaged manifest needs must stay.
        let mut needed = BTreeSet::new();
        for other in self.names()?.iter().filter(|other| *other != name) {
            needed.extend(self.manifest(other)?.files.iter().map(|file| file.clear.blake3));
        }
        remove(&self.path.join(BACKUPS).join(name.to_owned() + ENDING))?;
        sync_directory(&self.path.join(BACKUPS))?;
        remove(&self.path.join(PREDECESSORS).join(name))?;
        self.remove_stale_mark(name)?;
        let unused = Vec::from_iter(self.objects(usize::MAX)?.difference(&needed).copied());
        unused.iter().try_for_each(|hash| remove(&self.object(hash))).map(|()| unused.len())
    }

    /// Checks that the object of a file exists and is undamaged.
    pub fn check(&self, file: &StoredFile) -> Result<(), BackupError> {
        read_checked(&self.object(&file.clear.blake3), file, &mut |_| Ok(()))
    }

    /// Copies a file of a backup to the directory `into`, and verifies its content.
    pub fn copy(&self, file: &StoredFile, into: &Path) -> Result<(), BackupError> {
        let path = into.join(&file.name);
        let mut copy = create(&path).map_err(failed("create", &path))?;
        read_checked(&self.object(&file.clear.blake3), file, &mut |piece| copy.write_all(piece))?;
        copy.sync_all().map_err(failed("sync", &path))
    }

    /// Shows a table file in the directory `into`, which may be on another disk, without reading it; copies any other file.
    pub fn show(&self, file: &StoredFile, into: &Path) -> Result<(), BackupError> {
        if !file.name.ends_with(".sst") {
            return self.copy(file, into);
        }
        let object = self.object(&file.clear.blake3);
        let path = into.join(&file.name);
        let object = object.canonicalize().map_err(failed("find", &object))?;
        std::os::unix::fs::symlink(object, &path).map_err(failed("create", &path))
    }
}

fn has_layout(path: &Path) -> bool {
    [OBJECTS, BACKUPS].iter().all(|directory| path.join(directory).is_dir())
}

fn read_decoded<T>(path: &Path, decode: impl FnOnce(&[u8]) -> Result<T, String>) -> Result<T, BackupError> {
    let bytes = fs::metadata(path).map_err(failed("read", path))?.len();
    if bytes > MANIFEST_BYTES {
        return Err(BackupError::damaged(path.display(), format_args!("it has {bytes} bytes")));
    }
    decode(&fs::read(path).map_err(failed("read", path))?).map_err(|what| BackupError::damaged(path.display(), what))
}

/// The names in a directory. Skips names that are not valid text, which this binary never creates.
fn names(directory: &Path) -> Result<Vec<String>, BackupError> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed("list", directory))? {
        found.extend(entry.map_err(failed("list", directory))?.file_name().into_string());
    }
    Ok(found)
}

/// Writes a file under a temporary name and renames it, so that it never exists incompletely.
fn write_durably(path: &Path, text: &str) -> Result<(), BackupError> {
    let beside = path.with_extension("new");
    atomic_file::replace(path, &beside, text.as_bytes(), atomic_file::Access::Umask, Durability::Content)
        .map_err(failed("write", path))?;
    path.parent().map_or(Ok(()), sync_directory)
}

fn remove(path: &Path) -> Result<(), BackupError> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove", path)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Planner, Target};

    fn entry(name: &str, bytes: &[u8]) -> StoredFile {
        StoredFile::unencrypted(name.to_owned(), bytes.len() as u64, Digest(blake3::hash(bytes).into()))
    }

    fn keep(repository: &Repository, file: &StoredFile, bytes: &[u8]) -> Result<(), BackupError> {
        let mut object = repository.receive(file.clone())?;
        object.write(bytes)?;
        repository.keep(object, &file.clear.blake3)
    }

    fn manifest(index: u64, files: Vec<StoredFile>) -> Manifest {
        let state = StateInfo { index, ..crate::tests::state() };
        Manifest { name: state.name(), state, encrypted_to: Vec::new(), files, predecessors: None }
    }

    fn message<T: std::fmt::Debug>(failed: Result<T, BackupError>) -> String {
        format!("{:?}", failed.unwrap_err())
    }

    #[test]
    fn an_object_is_kept_and_given_out_only_as_it_was_sent() {
        let home = tempfile::tempdir().unwrap();
        let repository = Repository::open_or_create(&home.path().join("backups")).unwrap();
        let file = entry("000001.sst", b"what was sent");
        for other in [&b"what was ment"[..], b"what was", b""] {
            keep(&repository, &file, other).unwrap_err();
            assert!(!repository.object(&file.clear.blake3).exists());
        }
        keep(&repository, &file, b"what was sent").unwrap();
        repository.check(&file).unwrap();
        for damaged in [&b"what was ment"[..], b"what was", b"what was sent, and more"] {
            fs::write(repository.object(&file.clear.blake3), damaged).unwrap();
            assert!(message(repository.check(&file)).contains("damaged"));
            let into = tempfile::tempdir().unwrap();
            let refused = message(repository.copy(&file, into.path()));
            assert!(refused.contains("restore --at"), "who restores has no node to ask: {refused}");
        }
        fs::remove_file(repository.object(&file.clear.blake3)).unwrap();
        assert!(message(repository.check(&file)).contains("missing"));
    }

    #[test]
    fn a_missing_directory_and_a_non_repository_get_different_errors() {
        let home = tempfile::tempdir().unwrap();
        for (path, expected) in [
            (home.path().join("absent"), "there is no directory"),
            (home.path().to_owned(), "is not a backup location"),
        ] {
            let refused = message(Repository::open(&path, Access::Shared).map(drop));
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
        assert_eq!(repository.manifest(&one.name).unwrap(), one);
        let path = |of: &Manifest| repository.path.join(BACKUPS).join(of.name.clone() + ENDING);
        fs::rename(path(&one), path(&other)).unwrap();
        assert!(message(repository.manifest(&other.name)).contains("damaged"));
    }

    #[test]
    fn the_default_is_the_newest_backup_that_is_not_stale() {
        let home = tempfile::tempdir().unwrap();
        let repository = Repository::open_or_create(&home.path().join("backups")).unwrap();
        let taken = |index, created_ms| {
            let manifest = manifest(index, Vec::new());
            Manifest { state: StateInfo { created_ms, ..manifest.state.clone() }, ..manifest }
        };
        let pick = |target| Planner::new(&repository.listing().unwrap()).plan(target).map(|plan| plan.full.state.index);
        assert!(repository.add_stale(&taken(3, 90)).unwrap());
        assert!(message(pick(Target::Latest)).contains("only stale"));
        repository.add(&taken(5, 10)).unwrap();
        repository.add(&taken(6, 20)).unwrap();
        assert!(!repository.add_stale(&taken(5, 99)).unwrap(), "that state was confirmed before");
        assert!(repository.add_stale(&taken(9, 95)).unwrap());
        assert_eq!((pick(Target::Latest), pick(Target::Backup("3"))), (Ok(6), Ok(3)));

        let damage = |index| fs::write(repository.path.join(BACKUPS).join(taken(index, 0).name + ENDING), "?").unwrap();
        damage(5);
        assert_eq!(pick(Target::Latest), Ok(6));
        damage(7);
        assert!(message(pick(Target::Latest)).contains("damaged"), "an older state must not take its place unasked");
    }

    #[test]
    fn removal_keeps_shared_objects_and_opening_tolerates_lost_and_found_or_a_missing_marker() {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join("lost+found")).unwrap();
        let repository = Repository::open_or_create(home.path()).unwrap();
        let [old, shared, new] = ["old", "shared", "new"].map(|text| {
            let file = entry(text, text.as_bytes());
            keep(&repository, &file, text.as_bytes()).map(|()| file).unwrap()
        });
        let first = manifest(5, vec![old, shared.clone()]);
        let predecessors = Some(Predecessors {
            ancestry: Some([(quorate_core::model::Lineage(1), Some(7))].into()),
            supersedes: [].into(),
        });
        let second = Manifest { predecessors, ..manifest(6, vec![shared.clone(), new.clone()]) };
        [&first, &second].into_iter().try_for_each(|manifest| repository.add(manifest)).unwrap();
        assert_eq!(repository.remove(&first.name), Ok(1));
        assert_eq!(repository.objects(usize::MAX).unwrap(), BTreeSet::from([shared.clear.blake3, new.clear.blake3]));
        drop(repository);
        fs::remove_file(home.path().join(MARKER)).unwrap();
        let listing = Repository::open(home.path(), Access::Shared).unwrap().listing().unwrap();
        assert_eq!(Vec::from_iter(listing.manifests()), [&second]);
        Repository::open_or_create(home.path()).unwrap();
    }

    #[test]
    fn the_repository_lock_admits_one_writer_or_many_readers() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("backups");
        let held = Repository::open_or_create(&path).unwrap();
        for access in [Access::Shared, Access::Exclusive] {
            let failure = Repository::open(&path, access).err().expect("it is in use");
            assert!(failure.message.contains("another command is using"), "{access:?}: {failure:?}");
        }
        drop(held);
        let _reader = Repository::open(&path, Access::Shared).unwrap();
        Repository::open(&path, Access::Shared).unwrap();
        let failure = Repository::open(&path, Access::Exclusive).err().expect("somebody reads");
        assert!(failure.message.contains("another command is using"), "{failure:?}");
        let elsewhere = home.path().join("elsewhere");
        fs::create_dir(&elsewhere).unwrap();
        fs::write(elsewhere.join("file"), "").unwrap();
        let failure = Repository::open_or_create(&elsewhere).err().expect("it is not empty");
        assert!(failure.message.contains("is not empty"), "{failure:?}");
    }
}
