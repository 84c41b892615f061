//! Atomic replacement of a file: the new content is written under a temporary name and then renamed, so that readers see
//! either the old content or the new one. [`edit_text`] also keeps the owner and the permissions of a file that people
//! maintain.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use quorate_core::model::limits;
use quorate_core::text_encoding;

/// Who may read a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    OwnerOnly,
    /// Whoever the umask allows.
    Umask,
}

/// What survives a crash of the machine after a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// Nothing is synced: the file may be old, new or damaged.
    Unsynced,
    /// The content is synced before the rename: the file is whole, but may be the old one.
    Content,
    /// The directory is synced too: the file is the new one.
    ContentAndName,
}

/// A file under its temporary name. It is removed if it is dropped without a commit.
#[derive(Debug)]
pub struct AtomicFile {
    file: File,
    temporary: PathBuf,
    is_renamed: bool,
}

impl AtomicFile {
    /// Creates the file `temporary`, in place of one that a crash has left. Only one writer at a time may use that name.
    pub fn create(temporary: &Path, access: Access) -> io::Result<Self> {
        // An existing file would keep its permissions, and stay open in other processes.
        match fs::remove_file(temporary) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let mode = match access {
            Access::OwnerOnly => 0o600,
            Access::Umask => 0o666,
        };
        let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(temporary)?;
        Ok(Self { file, temporary: temporary.to_owned(), is_renamed: false })
    }

    /// Renames the file to `path`, replacing any file of that name.
    pub fn commit(mut self, path: &Path, durability: Durability) -> io::Result<()> {
        if durability != Durability::Unsynced {
            self.file.sync_all()?;
        }
        fs::rename(&self.temporary, path)?;
        self.is_renamed = true;
        if durability == Durability::ContentAndName {
            open_directory_of(path)?.sync_all()?;
        }
        Ok(())
    }

    fn copy_owner_and_mode(&self, old: &fs::Metadata) -> io::Result<()> {
        let new = self.file.metadata()?;
        if (old.uid(), old.gid()) != (new.uid(), new.gid()) {
            fchown(&self.file, Some(old.uid()), Some(old.gid())).map_err(|error| {
                io::Error::new(error.kind(), format!("it cannot stay with its owner: {error}; run this as the owner"))
            })?;
        }
        self.file.set_permissions(Permissions::from_mode(old.mode() & 0o7777))
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if !self.is_renamed {
            // The caller reports the first error. A leftover contains nothing that the real file would not.
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

/// Replaces the file `path` by one with `bytes`, which are written to `temporary` first.
pub fn replace(path: &Path, temporary: &Path, bytes: &[u8], access: Access, durability: Durability) -> io::Result<()> {
    let mut file = AtomicFile::create(temporary, access)?;
    file.write_all(bytes)?;
    file.commit(path, durability)
}

/// Durably replaces the text of the file `path` by the result of `edit`, in UTF-8, and keeps its owner and permissions. If
/// the file is missing, `edit` gets an empty text, and only the owner has access to the new file.
pub fn edit_text<E: From<io::Error>>(path: &Path, edit: impl FnOnce(&str) -> Result<String, E>) -> Result<(), E> {
    let (path, old) = match path.canonicalize() {
        Ok(path) => {
            let old = fs::metadata(&path)?;
            (path, Some(old))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => (path.to_owned(), None),
        Err(error) => return Err(error.into()),
    };
    let directory = open_directory_of(&path)?;
    // Without the lock, two concurrent edits could lose one of the changes. Errors are ignored, because not every file
    // system has such locks.
    let _ = directory.lock();
    let text = match old {
        Some(_) => text_encoding::from_file(&path)?,
        None => String::new(),
    };
    let new = edit(&text)?;
    if new.len() > limits::SETTINGS_FILE_BYTES {
        let message = format!("it would be longer than the limit of {} MiB", limits::SETTINGS_FILE_BYTES >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message).into());
    }
    let mut file = AtomicFile::create(&unused_name_beside(&path)?, Access::OwnerOnly)?;
    if let Some(old) = &old {
        file.copy_owner_and_mode(old)?;
    }
    file.write_all(new.as_bytes())?;
    Ok(file.commit(&path, Durability::ContentAndName)?)
}

fn open_directory_of(path: &Path) -> io::Result<File> {
    File::open(path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new(".")))
}

fn unused_name_beside(path: &Path) -> io::Result<PathBuf> {
    let name = path.file_name().ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "it names no file"))?;
    let mut hidden = OsString::from(".");
    hidden.push(name);
    hidden.push(format!(".{:016x}", rand::random::<u64>()));
    Ok(path.with_file_name(hidden))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("it exists").mode() & 0o7777
    }

    #[test]
    fn a_file_is_replaced_with_its_permissions_or_not_at_all() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file");
        let link = directory.path().join("link");
        let add = |path: &Path, word: &str| edit_text(path, |text| Ok::<_, io::Error>(format!("{text}{word}")));
        add(&path, "a").expect("a new file");
        assert_eq!((fs::read_to_string(&path).expect("text").as_str(), mode(&path)), ("a", 0o600));
        fs::set_permissions(&path, Permissions::from_mode(0o640)).expect("it is ours");
        std::os::unix::fs::symlink("file", &link).expect("linked");
        add(&link, "b").expect("a file that exists");
        assert!(link.is_symlink(), "what the link leads to is replaced");
        assert_eq!((fs::read_to_string(&path).expect("text").as_str(), mode(&path)), ("ab", 0o640));

        edit_text(&path, |_| Err(io::Error::other("no"))).expect_err("the edit fails");
        assert_eq!(fs::read_to_string(&path).expect("text"), "ab");
        // UTF-16, as some editors on Windows save it, and as nodes can read it.
        let wide: Vec<u8> = "\u{feff}one\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(&path, wide).expect("writable");
        add(&path, "two").expect("text");
        assert_eq!(fs::read_to_string(&path).expect("text"), "one\ntwo");
        fs::write(&path, b"\xff").expect("writable");
        add(&path, "c").expect_err("it cannot be read");
        assert_eq!(fs::read(&path).expect("bytes"), b"\xff");
        let names = fs::read_dir(directory.path()).expect("a directory").count();
        assert_eq!(names, 2, "nothing is left beside it");
    }

    #[test]
    fn a_leftover_passes_on_neither_its_content_nor_its_permissions() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file");
        let temporary = directory.path().join("file.tmp");
        fs::write(&temporary, "left by a crash").expect("writable");
        fs::set_permissions(&temporary, Permissions::from_mode(0o644)).expect("it is ours");
        replace(&path, &temporary, b"new", Access::OwnerOnly, Durability::ContentAndName).expect("writable");
        assert_eq!((fs::read_to_string(&path).expect("text").as_str(), mode(&path)), ("new", 0o600));
        assert!(!temporary.exists());
    }

    #[test]
    fn without_a_commit_nothing_is_left() {
        let directory = tempfile::tempdir().expect("a directory");
        let temporary = directory.path().join("file.tmp");
        AtomicFile::create(&temporary, Access::Umask).expect("writable").write_all(b"half").expect("room");
        assert!(!temporary.exists());
        let path = directory.path().join("missing/file");
        replace(&path, &temporary, b"whole", Access::Umask, Durability::Content)
            .expect_err("there is no such directory");
        assert!(!temporary.exists());
    }
}
