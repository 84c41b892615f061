//! Appends lines to an audit file, and ends each with a *link*: the line's number and hashes in the hash chain.
//!
//! Invariant: the chain advances only with lines that are in the file. The bytes that a failed write leaves there are
//! either removed or taken into the chain.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use super::link::Chain;

/// Only the owner and its group can read the file.
const MODE: u32 = 0o640;

#[derive(Debug)]
pub(crate) struct ChainedFile {
    file: File,
    pub(crate) chain: Chain,
    /// Whether no chained line is in the file yet.
    pub(crate) is_new: bool,
    /// Its size as this writer has found or left it.
    pub(crate) known_bytes: u64,
    /// Whether it had a name when it was opened. One that is reached through `/dev/fd` need not.
    had_name: bool,
    /// Whether another writer had it open before this one.
    is_shared: bool,
    /// What a failed write could not take back.
    remnant: Option<Remnant>,
}

/// A write that failed halfway in a file that cannot be cut, such as one that may only be appended to.
#[derive(Debug)]
struct Remnant {
    /// The lines that it was for, without links.
    lines: Vec<u8>,
    /// The bytes that it has not written.
    rest: Vec<u8>,
}

fn open(path: &Path) -> io::Result<File> {
    // Opening a pipe would block until it has a reader, and so block all callers.
    if let Ok(there) = fs::metadata(path)
        && (there.is_dir() || there.file_type().is_fifo() || there.file_type().is_socket())
    {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a file"));
    }
    let mut options = OpenOptions::new();
    options.append(true).create(true).mode(MODE);
    // A process may be allowed to write its log, but not to read it.
    options.clone().read(true).open(path).or_else(|_| options.open(path))
}

impl ChainedFile {
    /// Opens a file to go on with `chain` there. `is_new`: it has no chained line.
    pub(crate) fn open(path: &Path, chain: Chain, is_new: bool) -> io::Result<Self> {
        Self::new(open(path)?, chain, is_new)
    }

    fn new(file: File, chain: Chain, is_new: bool) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let had_name = metadata.nlink() > 0;
        // Only a sign for other writers, so a failure does not matter.
        let is_shared = matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock));
        Ok(Self { file, chain, is_new, known_bytes: metadata.len(), had_name, is_shared, remnant: None })
    }

    /// Goes on in the file that is at `path` now.
    pub(crate) fn switch_to(&mut self, path: &Path) -> io::Result<()> {
        let file = open(path)?;
        let (old, new) = (self.file.metadata()?, file.metadata()?);
        if (old.dev(), old.ino()) != (new.dev(), new.ino()) {
            // After a power cut, the new file must not begin later than the old one ends. That the old one is beyond
            // help must not keep lines from the new one.
            drop(self.sync());
            *self = Self::new(file, self.chain, true)?;
        }
        Ok(())
    }

    /// Begins a chain of its own if another process writes this file: two writers of one chain would use each number twice.
    pub(crate) fn leave_shared_chain(&mut self) {
        if self.is_shared {
            self.chain = Chain::new();
            self.is_new = true;
        }
    }

    pub(crate) fn metadata(&self) -> io::Result<fs::Metadata> {
        self.file.metadata()
    }

    /// Whether the file has no name any more, so that nobody will read what is written to it.
    pub(crate) fn is_deleted(&self) -> io::Result<bool> {
        Ok(self.had_name && self.file.metadata()?.nlink() == 0)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Writes whole lines to the operating system. After an error, the next call must begin with the same lines.
    ///
    /// `kept_from` is for a line that opens the file, unless the chain has one of its own to state.
    pub(crate) fn append(&mut self, mut lines: &[u8], kept_from: Option<u64>) -> io::Result<()> {
        if let Some(remnant) = &mut self.remnant {
            write_draining(&self.file, &mut remnant.rest)?;
            lines = lines.strip_prefix(remnant.lines.as_slice()).unwrap_or(lines);
            self.remnant = None;
        }
        if lines.is_empty() {
            return Ok(());
        }
        let before = self.file.metadata()?.len();
        let mut chain = self.chain;
        // Another program may have emptied the file.
        chain.next.opens_file = self.is_new || before == 0;
        if chain.next.opens_file {
            chain.next.kept_from = chain.next.kept_from.or(kept_from);
        }
        let mut sealed = Vec::with_capacity(lines.len() * 3 / 2);
        if self.ends_within_a_line(before) {
            sealed.push(b'\n');
        }
        chain.seal(std::str::from_utf8(lines).map_err(io::Error::other)?, &mut sealed);
        let length = sealed.len();
        let written = write_draining(&self.file, &mut sealed);
        if written.is_err() {
            if sealed.len() == length || self.file.set_len(before).is_ok() {
                return written;
            }
            self.remnant = Some(Remnant { lines: lines.to_vec(), rest: sealed });
        }
        self.chain = chain;
        self.is_new = false;
        self.known_bytes = before + length as u64;
        written
    }

    /// Whether a writer was killed within the last line. If that is unknown, an extra line break does no harm.
    fn ends_within_a_line(&self, length: u64) -> bool {
        let mut last = [0];
        length > 0 && self.file.read_exact_at(&mut last, length - 1).map_or(self.is_new, |()| last[0] != b'\n')
    }
}

/// Writes bytes, and leaves those that an error has kept from the file.
fn write_draining(mut file: &File, bytes: &mut Vec<u8>) -> io::Result<()> {
    while !bytes.is_empty() {
        match file.write(bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => *bytes = bytes.split_off(written),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
