//! Creates files that only their owner may read, whatever the umask is: a store's data shows who may do what.
//! Also advises on files that belong to another user.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::{fs, io};

use quorate_core::model::data_directory::{IDENTITY, LOCK, LOG, SNAPSHOTS, STATE};

use quorate_io::atomic_file::{self, Access, Durability};

const OWNER_ONLY: u32 = 0o600;

/// Creates a file, and fails if it exists.
pub fn create_new(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(OWNER_ONLY).open(path)
}

/// Creates a file, and replaces one that an earlier command left there.
pub fn create(path: &Path) -> io::Result<File> {
    // An existing file would keep its permissions, and stay open in other processes.
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => create_new(path),
    }
}

/// Replaces the file at `path` atomically with `bytes`: readers see either the old content or the new one.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut fresh = path.as_os_str().to_owned();
    fresh.push(".new");
    atomic_file::replace(path, Path::new(&fresh), bytes, Access::OwnerOnly, Durability::Content)
}

/// Names the user of this process, if `message` passes on that the system has denied it access. In a container, that user has
/// only a number, which is not the one of the person who reads the message.
pub fn denied_user(message: &str) -> Option<String> {
    // RocksDB and other libraries pass on only the system's words.
    let own = message.contains("Permission denied").then(|| fs::metadata("/proc/self"))?.ok()?;
    Some(format!("this process runs with user id {} and group id {}, which need access", own.uid(), own.gid()))
}

// The owner of a node's data directory: whoever works on it as root leaves files that the node may not be able to use, since
// it runs as a user of its own.

const ROOT: u32 = 0;
/// What a node keeps in its data directory. A volume has files of its own, which belong to root.
const DATA_DIR_ENTRIES: [&str; 5] = [IDENTITY, LOCK, LOG, SNAPSHOTS, STATE];

/// What to do about files of root in a data directory of another user; `None` if there are none.
pub fn advice(data_dir: &Path) -> Option<String> {
    let owner = fs::metadata(data_dir).ok()?.uid();
    let is_left = |name: &str| has_files_of_root(&data_dir.join(name)).unwrap_or(false);
    (owner != ROOT && DATA_DIR_ENTRIES.into_iter().any(is_left)).then(|| {
        let dir = data_dir.display();
        format!(
            "some files in {dir} belong to root, but the directory to another user: before you start the node, run `chown -R \
             --reference={dir} {dir}`"
        )
    })
}

fn has_files_of_root(path: &Path) -> io::Result<bool> {
    let found = fs::symlink_metadata(path)?;
    if found.uid() == ROOT {
        return Ok(true);
    }
    if found.is_dir() {
        for entry in fs::read_dir(path)? {
            if has_files_of_root(&entry?.path())? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{PermissionsExt as _, chown};

    use super::*;

    #[test]
    fn created_files_are_owner_only_even_when_replacing_a_public_one() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file");
        let mode = || fs::metadata(&path).expect("it is there").permissions().mode() & 0o777;
        create(&path).expect("nothing is there");
        assert_eq!(mode(), OWNER_ONLY);
        create_new(&path).expect_err("it is there");
        fs::write(&path, "left").expect("writable");
        fs::set_permissions(&path, Permissions::from_mode(0o666)).expect("it is ours");
        create(&path).expect("it takes its place");
        assert_eq!((mode(), fs::read_to_string(&path).expect("text").as_str()), (OWNER_ONLY, ""));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_denied_access_names_the_user_of_the_process() {
        let own = tempfile::tempfile().unwrap().metadata().unwrap().uid();
        let said = denied_user(&format!("cannot create /backup: {}", io::Error::from_raw_os_error(13))).unwrap();
        assert!(said.contains(&format!("user id {own} ")), "{said}");
        assert_eq!(denied_user(&io::Error::from_raw_os_error(2).to_string()), None);
    }

    #[test]
    fn files_of_root_in_the_directory_of_another_user_are_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        for directory in ["log", "lost+found"] {
            fs::create_dir(dir.path().join(directory)).unwrap();
        }
        fs::write(log.join("CURRENT"), "").unwrap();
        assert_eq!(advice(dir.path()), None, "all belongs to one user");
        // Only root can give files away.
        if chown(dir.path(), Some(1), None).is_err() {
            return;
        }
        chown(&log, Some(1), None).unwrap();
        assert!(advice(dir.path()).is_some_and(|advice| advice.contains("chown -R")));
        chown(log.join("CURRENT"), Some(1), None).unwrap();
        assert_eq!(advice(dir.path()), None, "the rest is of the volume");
    }
}
