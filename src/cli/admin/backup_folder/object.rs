//! Files whose content is verified while it is written to a repository or read from it.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use quorate::store::{FileEntry, verify_table};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::file_permissions;

/// The number of bytes that are read at a time.
const PIECE_BYTES: usize = 1 << 20;

/// Wraps an I/O error with the action and the path.
pub fn failed<'a>(doing: &'a str, path: &'a Path) -> impl FnOnce(io::Error) -> Failure + 'a {
    move |error| Failure::new(format!("cannot {doing} {}: {error}", path.display()))
}

/// Makes the entries of a folder durable.
pub fn sync_folder(path: &Path) -> Result<(), Failure> {
    File::open(path).and_then(|folder| folder.sync_all()).map_err(failed("sync", path))
}

/// Checks the blocks of `file` at `path`, if it is a table: its hash may have been taken when it was damaged already. Works in a
/// new folder inside `temporary`.
pub fn check_blocks(path: &Path, file: &FileEntry, temporary: &Path) -> Result<(), Failure> {
    if !file.name.ends_with(".sst") {
        return Ok(());
    }
    verify_table(path, &file.name, &temporary.join("blocks")).map_err(|error| Failure::new(error.to_string()))
}

/// A file that is being received. It is incomplete until [`IncomingFile::finish`].
pub struct IncomingFile {
    path: PathBuf,
    file: File,
    hash: blake3::Hasher,
    left: u64,
    expected: FileEntry,
}

impl IncomingFile {
    /// Creates the file at `path` that receives the bytes of `expected`.
    pub fn begin(path: PathBuf, expected: FileEntry) -> Result<Self, Failure> {
        let file = file_permissions::create(&path).map_err(failed("create", &path))?;
        Ok(Self { path, file, hash: blake3::Hasher::new(), left: expected.bytes, expected })
    }

    /// The number of missing bytes.
    pub fn left(&self) -> u64 {
        self.left
    }

    /// Writes as much of `bytes` as belongs to this file, and returns the rest.
    pub fn write<'a>(&mut self, bytes: &'a [u8]) -> Result<&'a [u8], Failure> {
        let take = usize::try_from(self.left).unwrap_or(usize::MAX).min(bytes.len());
        let (own, rest) = bytes.split_at(take);
        self.file.write_all(own).map_err(failed("write", &self.path))?;
        self.hash.update(own);
        self.left -= take as u64;
        Ok(rest)
    }

    /// Gives the file its final name, durably, if its content is as expected.
    pub fn finish(self, name: &Path) -> Result<(), Failure> {
        if self.left > 0 || *self.hash.finalize().as_bytes() != self.expected.blake3 {
            return Err(Failure::new(format!("{} was damaged on its way here, and was discarded", self.expected.name)));
        }
        self.file.sync_all().map_err(failed("sync", &self.path))?;
        fs::rename(&self.path, name).map_err(failed("rename to", name))?;
        name.parent().map_or(Ok(()), sync_folder)
    }
}

/// What to do about a backup that is not whole: in a disaster, and while the cluster runs.
const DAMAGED_HINT: &str = "`quorate backup verify` shows which backups are whole, and `quorate restore --at` restores one of \
                      them; a new backup from the same node fetches the file again if the node still has it";

/// Reads the object at `path` and passes its content to `take`. Fails if the content is not as `expected`.
pub fn read_checked(
    path: &Path,
    expected: &FileEntry,
    take: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> Result<(), Failure> {
    let mut file = File::open(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => Failure::new(format!("{} is missing", path.display())).hint(DAMAGED_HINT),
        _ => failed("read", path)(error),
    })?;
    let mut hash = blake3::Hasher::new();
    let mut bytes = 0;
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        let read = file.read(&mut piece).map_err(failed("read", path))?;
        if read == 0 {
            break;
        }
        bytes += read as u64;
        hash.update(&piece[..read]);
        take(&piece[..read]).map_err(failed("copy", path))?;
    }
    if bytes != expected.bytes || *hash.finalize().as_bytes() != expected.blake3 {
        let message =
            format!("{} is damaged: its content differs from the {} that was backed up", path.display(), expected.name);
        return Err(Failure::new(message).hint(DAMAGED_HINT));
    }
    Ok(())
}
