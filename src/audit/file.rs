//! Targets of audit lines: standard output, or a file of bounded size that other programs may move away.
//!
//! Invariant: the file contains a line whole or not at all, unless the system fails twice in a row. Then the next entry
//! begins on a new line. A rotation removes one old file at most, however often it fails.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Only the owner and its group can read the file.
const MODE: u32 = 0o640;

/// The target of audit lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuditTarget {
    /// The standard output of the process.
    Stdout,
    /// A file.
    File {
        /// The path of the file.
        path: PathBuf,
        /// The size in bytes at which a new file begins; 0: the file grows until another program moves it away.
        most_bytes: u64,
        /// The number of older files to keep, as `PATH.1` (the newest) and so on.
        keep: u32,
    },
}

/// An open target.
#[derive(Debug)]
pub(crate) enum FileSink {
    Stdout,
    File(LineFile),
}

impl FileSink {
    pub(crate) fn open(target: AuditTarget) -> io::Result<Self> {
        match target {
            AuditTarget::Stdout => Ok(Self::Stdout),
            AuditTarget::File { path, most_bytes, keep } => LineFile::open(path, most_bytes, keep).map(Self::File),
        }
    }

    /// Writes whole lines to the operating system.
    pub(crate) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        match self {
            Self::Stdout => {
                let mut out = io::stdout().lock();
                out.write_all(lines)?;
                out.flush()
            }
            Self::File(file) => file.append(lines),
        }
    }

    /// Opens the path again, because another program may have moved the open file away.
    pub(crate) fn reopen(&mut self) -> io::Result<()> {
        match self {
            Self::Stdout => Ok(()),
            Self::File(file) => file.reopen(),
        }
    }
}

/// A file of lines.
#[derive(Debug)]
pub(crate) struct LineFile {
    path: PathBuf,
    max_bytes: u64,
    keep: u32,
    file: File,
    /// Whether the file may end in an incomplete line.
    torn: bool,
}

fn open(path: &Path) -> io::Result<File> {
    // Opening a pipe would block until it has a reader, and so block all callers.
    if let Ok(there) = fs::metadata(path)
        && (there.is_dir() || there.file_type().is_fifo() || there.file_type().is_socket())
    {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a file"));
    }
    OpenOptions::new().append(true).create(true).mode(MODE).open(path)
}

impl LineFile {
    fn open(path: PathBuf, max_bytes: u64, keep: u32) -> io::Result<Self> {
        let file = open(&path).map_err(|error| {
            let remedy = if error.kind() == io::ErrorKind::NotFound { "; create its folder" } else { "" };
            io::Error::new(error.kind(), format!("{}: {error}{remedy}", path.display()))
        })?;
        // A process that was killed while writing may have left an incomplete line.
        let torn = ends_within_a_line(&path);
        Ok(Self { path, max_bytes, keep, file, torn })
    }

    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        let before = self.file.metadata()?.len();
        let grown = before.saturating_add(lines.len() as u64);
        if self.max_bytes > 0 && before > 0 && grown > self.max_bytes {
            self.rotate()?;
            return self.write(lines, 0);
        }
        self.write(lines, before)
    }

    fn write(&mut self, lines: &[u8], before: u64) -> io::Result<()> {
        let torn = std::mem::take(&mut self.torn) && before > 0;
        let written =
            if torn { self.file.write_all(&[b"\n".as_slice(), lines].concat()) } else { self.file.write_all(lines) };
        written.inspect_err(|_| {
            // The same lines will be written again, so a written part of them must be removed.
            self.torn = self.file.set_len(before).is_err() || torn;
        })
    }

    /// Makes the file the newest of the old ones, and begins a new one.
    ///
    /// The writer repeats a failed rotation until it succeeds, so an attempt must not cost an old file each time. The
    /// live file therefore moves first, to `PATH.0`, and old files move only to make room for that one.
    fn rotate(&mut self) -> io::Result<()> {
        if self.keep == 0 {
            fs::remove_file(&self.path)?;
        } else {
            // Finishes a rotation that failed, or whose process was killed.
            self.shift_old_files()?;
            fs::rename(&self.path, self.old_file(0))?;
            self.shift_old_files()?;
        }
        self.reopen()
    }

    /// Adds one to the numbers of the old files, from `PATH.0` up to the first free number. Without a free number, the
    /// oldest file is replaced. Does nothing if there is no `PATH.0`.
    fn shift_old_files(&self) -> io::Result<()> {
        let is_free = |number: &u32| {
            fs::symlink_metadata(self.old_file(*number)).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        };
        let free = (0..self.keep).find(is_free).unwrap_or(self.keep);
        (0..free).rev().try_for_each(|number| fs::rename(self.old_file(number), self.old_file(number + 1)))
    }

    fn old_file(&self, number: u32) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(format!(".{number}"));
        name.into()
    }

    fn reopen(&mut self) -> io::Result<()> {
        self.file = open(&self.path)?;
        self.torn = ends_within_a_line(&self.path);
        Ok(())
    }
}

/// Whether the file ends in an incomplete line; true if that is unknown, since an extra line break does no harm.
fn ends_within_a_line(path: &Path) -> bool {
    use std::io::{Read as _, Seek as _, SeekFrom};
    let last = || -> io::Result<Option<u8>> {
        let mut file = File::open(path)?;
        if file.metadata()?.len() == 0 {
            return Ok(None);
        }
        file.seek(SeekFrom::End(-1))?;
        let mut last = [0];
        file.read_exact(&mut last)?;
        Ok(Some(last[0]))
    };
    !matches!(last(), Ok(None | Some(b'\n')))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &Path, max_bytes: u64, keep: u32) -> LineFile {
        LineFile::open(path.to_owned(), max_bytes, keep).expect("the folder is writable")
    }

    fn text(path: &Path) -> String {
        fs::read_to_string(path).unwrap_or_default()
    }

    #[test]
    fn others_cannot_read_it() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("audit.log");
        file(&path, 0, 0).append(b"line\n").expect("room");
        let mode = fs::metadata(&path).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o137, 0, "{mode:o}");
    }

    #[test]
    fn old_files_make_place_and_the_oldest_goes() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("audit.log");
        let mut lines = file(&path, 8, 2);
        for number in 0..5 {
            lines.append(format!("line{number}\n").as_bytes()).expect("room");
        }
        let aged = |age: u32| text(&folder.path().join(format!("audit.log.{age}")));
        assert_eq!(
            (text(&path), aged(1), aged(2), aged(3)),
            ("line4\n".into(), "line3\n".into(), "line2\n".into(), "".into())
        );
        let mut alone = file(&path, 8, 0);
        alone.append(b"another line\n").expect("room");
        assert_eq!((text(&path), aged(1)), ("another line\n".into(), "line3\n".into()));
    }

    /// A full file with three old ones, whose texts are their numbers.
    fn full_file(folder: &Path) -> LineFile {
        let mut lines = file(&folder.join("audit.log"), 8, 3);
        for number in 1..=3 {
            fs::write(lines.old_file(number), number.to_string()).expect("writable");
        }
        lines.append(b"live\n").expect("room");
        lines
    }

    fn old_texts(lines: &LineFile) -> [String; 4] {
        [0, 1, 2, 3].map(|number| text(&lines.old_file(number)))
    }

    #[test]
    fn a_file_that_cannot_be_renamed_costs_no_old_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut lines = full_file(folder.path());
        let moved = folder.path().join("moved");
        fs::rename(&lines.path, &moved).expect("writable");
        for _ in 0..5 {
            lines.append(b"next\n").expect_err("nothing is at the path");
        }
        assert_eq!(old_texts(&lines), ["", "1", "2", "3"]);
        fs::rename(&moved, &lines.path).expect("writable");
        lines.append(b"next\n").expect("room");
        assert_eq!(old_texts(&lines), ["", "live\n", "1", "2"]);
    }

    #[test]
    fn a_rotation_that_failed_halfway_is_finished_by_the_next() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut lines = full_file(folder.path());
        // A file cannot replace a folder.
        let obstacle = lines.old_file(3);
        fs::remove_file(&obstacle).and_then(|()| fs::create_dir(&obstacle)).expect("writable");
        lines.append(b"next\n").expect_err("the old files cannot move");
        // The writer opens the path again after each failure.
        lines.reopen().and_then(|()| lines.append(b"next\n")).expect("the new file is empty");
        for _ in 0..5 {
            lines.reopen().and_then(|()| lines.append(b"last\n")).expect_err("the old files still cannot move");
        }
        assert_eq!(old_texts(&lines), ["live\n", "1", "2", ""]);
        fs::remove_dir(&obstacle).expect("writable");
        lines.append(b"last\n").expect("room");
        assert_eq!(old_texts(&lines), ["", "next\n", "live\n", "1"]);
        assert_eq!(text(&lines.path), "last\n");
    }

    #[test]
    fn a_file_that_was_moved_away_is_begun_anew_and_half_a_line_stays_alone() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("audit.log");
        let moved = folder.path().join("moved");
        fs::write(&path, "whole\nhal").expect("writable");
        let mut lines = file(&path, 0, 0);
        lines.append(b"next\n").expect("room");
        fs::rename(&path, &moved).expect("writable");
        lines.append(b"still there\n").expect("room");
        lines.reopen().expect("writable");
        lines.append(b"new\n").expect("room");
        assert_eq!((text(&moved), text(&path)), ("whole\nhal\nnext\nstill there\n".into(), "new\n".into()));
        open(folder.path()).expect_err("a folder is no file");
    }
}
