//! Test helper that copies the directory of an open RocksDB database, as a crash at this moment would leave it.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// Copies the directory `from` with its content into `to`, and keeps other files there. Repeats until two copies in a row
/// have the same files, because the engine merges and removes files in threads of its own.
pub fn copy_tree(from: &Path, to: &Path) {
    let mut last = Vec::new();
    loop {
        let mut copied = Vec::new();
        let end = copy(from, to, &mut copied);
        if end.is_ok() && copied == last {
            return;
        }
        copied.iter().for_each(|(path, _)| fs::remove_file(path).unwrap());
        last = copied;
        if let Err(error) = end {
            assert!(error.kind() == io::ErrorKind::NotFound && from.is_dir(), "{}: {error}", from.display());
            last.clear();
        }
    }
}

/// Copies a directory, and adds each new file and its size to `copied`.
fn copy(from: &Path, to: &Path, copied: &mut Vec<(PathBuf, u64)>) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target, copied)?;
        } else {
            let size = fs::copy(entry.path(), &target)?;
            copied.push((target, size));
        }
    }
    Ok(())
}
