//! Writes and reads the local files of a backup, and verifies their length and hash while doing so. A *repository* is a
//! directory of backups that share files.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use crate::{BackupError, Content, ErrorKind, StoredFile};

/// The number of bytes that are read at a time.
const PIECE_BYTES: usize = 1 << 20;

/// Wraps an I/O error with the action and the path.
pub(crate) fn failed<'a>(doing: &'a str, path: &'a Path) -> impl FnOnce(io::Error) -> BackupError + 'a {
    move |error| BackupError::new(format!("cannot {doing} {}: {error}", path.display()))
}

/// Makes the entries of a directory durable.
pub(crate) fn sync_directory(path: &Path) -> Result<(), BackupError> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(failed("sync", path))
}

/// Creates a file that only its owner can read, and fails if it exists.
pub(crate) fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)
}

/// A file that is being received. It is incomplete until [`IncomingFile::finish`].
pub struct IncomingFile {
    path: PathBuf,
    file: File,
    hash: blake3::Hasher,
    left: u64,
    expected: StoredFile,
}

impl IncomingFile {
    /// Creates the file at `path` that receives the bytes of `expected`.
    pub fn begin(path: PathBuf, expected: StoredFile) -> Result<Self, BackupError> {
        // What an interrupted attempt has left would keep its permissions.
        let _ = fs::remove_file(&path);
        let file = create(&path).map_err(failed("create", &path))?;
        Ok(Self { path, file, hash: blake3::Hasher::new(), left: expected.clear.bytes, expected })
    }

    /// The number of missing bytes.
    pub fn left(&self) -> u64 {
        self.left
    }

    /// Writes as much of `bytes` as belongs to this file, and returns the rest.
    pub fn write<'a>(&mut self, bytes: &'a [u8]) -> Result<&'a [u8], BackupError> {
        let take = usize::try_from(self.left).unwrap_or(usize::MAX).min(bytes.len());
        let (own, rest) = bytes.split_at(take);
        self.file.write_all(own).map_err(failed("write", &self.path))?;
        self.hash.update(own);
        self.left -= take as u64;
        Ok(rest)
    }

    /// Gives the file its final name, durably, if its content is as expected.
    pub fn finish(self, name: &Path) -> Result<(), BackupError> {
        if Content::of(&self.hash) != self.expected.clear {
            return Err(BackupError::new(format!(
                "{} was damaged on its way here, and was discarded",
                self.expected.name
            )));
        }
        self.file.sync_all().map_err(failed("sync", &self.path))?;
        fs::rename(&self.path, name).map_err(failed("rename to", name))?;
        name.parent().map_or(Ok(()), sync_directory)
    }
}

/// What to do about a backup that is not whole: in a disaster, and while the cluster runs.
const DAMAGED_HINT: &str = "`quorate backup verify` shows which backups are intact, and `quorate restore --at` restores one of \
                      them; a new backup from the same node fetches the file again if the node still has it";

/// Reads the object at `path` and passes its content to `take`. Fails if the content is not as `expected`.
pub(crate) fn read_checked(
    path: &Path,
    expected: &StoredFile,
    take: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> Result<(), BackupError> {
    let mut file = File::open(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            BackupError::new(format!("{} is missing", path.display())).hint(DAMAGED_HINT).of_kind(ErrorKind::Damaged)
        }
        _ => failed("read", path)(error),
    })?;
    let mut hash = blake3::Hasher::new();
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        let read = file.read(&mut piece).map_err(failed("read", path))?;
        if read == 0 {
            break;
        }
        hash.update(&piece[..read]);
        take(&piece[..read]).map_err(failed("copy", path))?;
    }
    if Content::of(&hash) != expected.clear {
        let message =
            format!("{} is damaged: its content differs from the {} that was backed up", path.display(), expected.name);
        return Err(BackupError::new(message).hint(DAMAGED_HINT).of_kind(ErrorKind::Damaged));
    }
    Ok(())
}
