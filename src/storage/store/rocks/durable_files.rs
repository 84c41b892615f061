//! File and directory operations that sync, so that their changes survive a power cut. This module does not depend on
//! the files' content.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::{fs, io};

use super::super::StoreError;

/// Adds the operation and the path to an IO error.
pub(super) fn failed<'a>(doing: &'a str, path: &'a Path) -> impl FnOnce(io::Error) -> StoreError + 'a {
    move |e| StoreError::Engine(format!("cannot {doing} {}: {e}", path.display()))
}

/// Makes the entries of a directory durable.
pub(super) fn sync_directory(path: &Path) -> Result<(), StoreError> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(failed("sync", path))
}

/// Makes a file's content durable.
pub(super) fn sync_file(path: &Path) -> Result<(), StoreError> {
    File::open(path).and_then(|file| file.sync_all()).map_err(failed("sync", path))
}

/// Writes a file durably; its name is durable only after the directory is synced.
pub(super) fn write_file(path: &Path, content: &[u8]) -> Result<(), StoreError> {
    let write = || {
        let mut file = File::create(path)?;
        file.write_all(content)?;
        file.sync_all()
    };
    write().map_err(failed("write", path))
}

/// Renames a file durably, replacing any file with the new name.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), StoreError> {
    fs::rename(from, to).map_err(failed("rename to", to))?;
    match to.parent() {
        Some(directory) => sync_directory(directory),
        None => Ok(()),
    }
}

/// Removes a directory with its content. A missing directory is no error.
pub(super) fn remove_directory(path: &Path) -> Result<(), StoreError> {
    match fs::remove_dir_all(path) {
        Ok(()) => Ok(()),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(failed("remove", path)(e)),
    }
}

/// The names in a directory, sorted. A name that is not UTF-8 is foreign, and an error.
pub(super) fn names(directory: &Path) -> Result<Vec<String>, StoreError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed("list", directory))? {
        let name = entry.map_err(failed("list", directory))?.file_name();
        let text = name.into_string().map_err(|name| {
            StoreError::Engine(format!("{} contains an unexpected file: {name:?}", directory.display()))
        })?;
        names.push(text);
    }
    names.sort();
    Ok(names)
}
