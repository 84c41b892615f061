//! Targets of audit lines: standard output, or a file of bounded size that other programs may move away or delete.
//!
//! A rotation renames the full file to `PATH.0`, and begins a new one. Its first line says which lines are kept. Only then
//! do the old files move up, and the oldest one goes last.
//!
//! Invariant: lines count as written only if their file had a name afterwards. A rotation that fails removes no file and
//! holds up no line: the live file grows until a later attempt succeeds.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::LOG_TARGET;
use crate::chain::{Chain, ChainedFile, Tail};

/// The time between two attempts to rotate.
const ROTATION_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The suffix of the oldest file while the others move.
const EXPIRED: &str = "expired";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuditTarget {
    /// The standard output of the process.
    Stdout,
    File {
        path: PathBuf,
        /// The size in bytes at which a new file begins; 0: the file grows until another program moves it away.
        most_bytes: u64,
        /// The number of older files to keep, as `PATH.1` (the newest) and so on.
        keep: u32,
    },
}

#[derive(Debug)]
pub(crate) enum FileSink {
    Stdout(Chain),
    File(Box<LineFile>),
}

impl FileSink {
    pub(crate) fn open(target: AuditTarget) -> io::Result<Self> {
        match target {
            AuditTarget::Stdout => {
                let mut chain = Chain::new();
                chain.next.opens_file = true;
                Ok(Self::Stdout(chain))
            }
            AuditTarget::File { path, most_bytes, keep } => {
                Ok(Self::File(Box::new(LineFile::open(path, most_bytes, keep)?)))
            }
        }
    }

    /// Writes whole lines to the operating system. Without lines, only replaces a file that was deleted.
    pub(crate) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        match self {
            Self::Stdout(_) if lines.is_empty() => Ok(()),
            Self::Stdout(chain) => {
                let mut advanced = *chain;
                let mut sealed = Vec::new();
                advanced.seal(&String::from_utf8_lossy(lines), &mut sealed);
                let mut out = io::stdout().lock();
                out.write_all(&sealed)?;
                out.flush()?;
                *chain = advanced;
                Ok(())
            }
            Self::File(file) => file.append(lines),
        }
    }

    /// Opens the path again, because another program may have moved the open file away.
    pub(crate) fn reopen(&mut self) -> io::Result<()> {
        match self {
            Self::Stdout(_) => Ok(()),
            Self::File(file) => file.reopen(),
        }
    }

    /// Whether a file was deleted while it was written, since the last call.
    pub(crate) fn take_deletion(&mut self) -> bool {
        match self {
            Self::Stdout(_) => false,
            Self::File(file) => std::mem::take(&mut file.was_deleted),
        }
    }
}

/// A file of lines, with its older ones.
#[derive(Debug)]
pub(crate) struct LineFile {
    path: PathBuf,
    max_bytes: u64,
    keep: u32,
    file: ChainedFile,
    /// Whether a full file waits as `PATH.0` for the old files to move.
    has_full_file: bool,
    /// When a rotation that has failed is tried again.
    retry_at: Option<Instant>,
    was_deleted: bool,
}

fn with_suffix(path: &Path, suffix: impl std::fmt::Display) -> PathBuf {
    let mut name = path.to_owned().into_os_string();
    name.push(format!(".{suffix}"));
    name.into()
}

fn is_absent(path: &Path) -> bool {
    fs::symlink_metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// Takes a file that is not there for one that has been renamed or removed.
fn unless_absent(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

impl LineFile {
    pub(crate) fn open(path: PathBuf, max_bytes: u64, keep: u32) -> io::Result<Self> {
        // Where the last line cannot be read, a new chain begins, which a verifier points out.
        let mut tail = Tail::of_file(&path).unwrap_or_default();
        let is_new = tail.link().is_none();
        // A rotation of our own gives up `PATH.0` only after a line is in the new file. So if that line is gone, `PATH.1`
        // is not the end of the chain, and to go on there would hide the loss.
        drop(tail.read(&with_suffix(&path, u32::from(max_bytes == 0))));
        let mut file = ChainedFile::open(&path, tail.chain(), is_new).map_err(|error| {
            let remedy = if error.kind() == io::ErrorKind::NotFound { "; create its directory" } else { "" };
            io::Error::new(error.kind(), format!("{}: {error}{remedy}", path.display()))
        })?;
        file.leave_shared_chain();
        let has_full_file = max_bytes > 0 && !is_absent(&with_suffix(&path, 0));
        Ok(Self { path, max_bytes, keep, file, has_full_file, retry_at: None, was_deleted: false })
    }

    pub(crate) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        if self.file.is_deleted()? {
            self.reopen()?;
        }
        if lines.is_empty() {
            return Ok(());
        }
        let length = self.file.metadata()?.len();
        let is_full = self.max_bytes > 0 && length > 0 && length.saturating_add(sealed_bytes(lines)) > self.max_bytes;
        if is_full && !self.file.is_new && !self.has_full_file && self.may_rotate() {
            self.rotation_step(Self::begin_file);
        }
        let shifts = self.has_full_file && self.may_rotate();
        if shifts {
            self.file.chain.next.kept_from = self.kept_after_shift();
        }
        self.file.append(lines, (self.max_bytes > 0).then_some(1))?;
        if self.file.is_deleted()? {
            return Err(io::Error::other("the file was deleted"));
        }
        if shifts {
            self.rotation_step(Self::shift_old_files);
        }
        Ok(())
    }

    pub(crate) fn reopen(&mut self) -> io::Result<()> {
        let is_deleted = self.file.is_deleted()?;
        self.file.switch_to(&self.path)?;
        if is_deleted {
            self.was_deleted = true;
            let file = self.path.display();
            tracing::error!(target: LOG_TARGET, %file, "the audit file was deleted with its lines; a new one begins");
        }
        Ok(())
    }

    fn may_rotate(&self) -> bool {
        self.retry_at.is_none_or(|at| Instant::now() >= at)
    }

    fn rotation_step(&mut self, step: fn(&mut Self) -> io::Result<()>) {
        let outcome = step(self);
        if let (Err(error), None) = (&outcome, self.retry_at) {
            let file = self.path.display();
            tracing::error!(target: LOG_TARGET, %file, %error, "the audit file cannot be rotated; it grows until it can be");
        }
        self.retry_at = outcome.is_err().then(|| Instant::now() + ROTATION_RETRY_INTERVAL);
    }

    fn begin_file(&mut self) -> io::Result<()> {
        let full = with_suffix(&self.path, 0);
        unless_absent(fs::rename(&self.path, &full))?;
        let begun = self.file.switch_to(&self.path);
        if begun.is_err() {
            // The lines still go to the full file, so it takes its name again.
            drop(fs::rename(&full, &self.path));
        }
        self.has_full_file = !is_absent(&full);
        begun
    }

    /// The first number that no old file has.
    fn free_number(&self) -> Option<u32> {
        (1..=self.keep).find(|number| is_absent(&with_suffix(&self.path, number)))
    }

    /// The number of the first line that is left once the old files have moved, if that removes lines of this chain.
    fn kept_after_shift(&self) -> Option<u64> {
        let oldest = match self.free_number() {
            None => with_suffix(&self.path, self.keep),
            Some(_) => with_suffix(&self.path, EXPIRED),
        };
        let tail = Tail::of_file(&oldest).ok()?;
        tail.link().filter(|link| link.id == self.file.chain.next.id).map(|link| link.line + 1)
    }

    /// Adds one to the numbers of the old files, from `PATH.0` up to the first free number. Without a free number, the
    /// oldest file goes. Goes on where an earlier attempt has failed.
    fn shift_old_files(&mut self) -> io::Result<()> {
        // The line that says what is removed must outlast a power cut if the removal does.
        self.file.sync()?;
        let old_file = |number: u32| with_suffix(&self.path, number);
        let expired = with_suffix(&self.path, EXPIRED);
        if !is_absent(&old_file(0)) {
            let free = match self.free_number() {
                Some(free) => free,
                None => fs::rename(old_file(self.keep), &expired).map(|()| self.keep)?,
            };
            (0..free).rev().try_for_each(|number| fs::rename(old_file(number), old_file(number + 1)))?;
        }
        unless_absent(fs::remove_file(expired))?;
        self.has_full_file = false;
        Ok(())
    }
}

/// The size of lines with their links, at most.
fn sealed_bytes(lines: &[u8]) -> u64 {
    const LINK_BYTES: usize = 160;
    (lines.len() + LINK_BYTES * lines.iter().filter(|byte| **byte == b'\n').count()) as u64
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// A file that is full with each line.
    fn file(directory: &Path, keep: u32) -> LineFile {
        LineFile::open(directory.join("audit.log"), 8, keep).expect("the directory is writable")
    }

    fn append(file: &mut LineFile, name: &str) {
        file.retry_at = None;
        file.append(format!("{{\"name\":\"{name}\"}}\n").as_bytes()).expect("room");
    }

    /// The names in the lines of a file, joined.
    fn names(path: &Path) -> String {
        let text = fs::read_to_string(path).unwrap_or_default();
        text.lines().map(|line| line.split('"').nth(3).unwrap_or(line)).collect()
    }

    /// The names in the live file, in `PATH.0` to `PATH.3`, and in the expired file.
    fn all_names(file: &LineFile) -> [String; 6] {
        ["", ".0", ".1", ".2", ".3", ".expired"]
            .map(|suffix| names(format!("{}{suffix}", file.path.display()).as_ref()))
    }

    #[test]
    fn others_cannot_read_it() {
        let directory = tempfile::tempdir().expect("a directory");
        let mode = file(directory.path(), 0).file.metadata().expect("it is there").permissions().mode();
        assert_eq!(mode & 0o137, 0, "{mode:o}");
    }

    #[test]
    fn old_files_make_place_and_the_oldest_goes() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut lines = file(directory.path(), 2);
        ["a", "b", "c", "d", "e"].into_iter().for_each(|name| append(&mut lines, name));
        assert_eq!(all_names(&lines), ["e", "", "d", "c", "", ""]);
        drop(lines);
        let mut alone = file(directory.path(), 0);
        append(&mut alone, "f");
        assert_eq!(all_names(&alone), ["f", "", "d", "c", "", ""]);
    }

    /// A full file with three old ones.
    fn full_file(directory: &Path) -> LineFile {
        let mut lines = file(directory, 3);
        ["a", "b", "c", "d"].into_iter().for_each(|name| append(&mut lines, name));
        lines
    }

    #[test]
    fn a_file_that_cannot_be_renamed_grows_and_costs_no_old_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut lines = full_file(directory.path());
        // A file cannot replace a directory.
        let obstacle = with_suffix(&lines.path, 0);
        fs::create_dir(&obstacle).expect("writable");
        ["e", "f", "g"].into_iter().for_each(|name| append(&mut lines, name));
        assert_eq!(all_names(&lines), ["defg", "", "c", "b", "a", ""]);
        fs::remove_dir(&obstacle).expect("writable");
        append(&mut lines, "h");
        assert_eq!(all_names(&lines), ["h", "", "defg", "c", "b", ""]);
    }

    #[test]
    fn old_files_that_cannot_move_all_stay_until_they_can() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut lines = full_file(directory.path());
        let obstacle = with_suffix(&lines.path, EXPIRED);
        fs::create_dir(&obstacle).expect("writable");
        ["e", "f", "g"].into_iter().for_each(|name| append(&mut lines, name));
        assert_eq!(all_names(&lines), ["efg", "d", "c", "b", "a", ""]);
        drop(lines);
        // As if the first file had moved, and the second had not.
        fs::remove_dir(&obstacle)
            .and_then(|()| fs::rename(directory.path().join("audit.log.3"), &obstacle))
            .expect("writable");
        let mut lines = file(directory.path(), 3);
        append(&mut lines, "h");
        assert_eq!(all_names(&lines), ["efgh", "", "d", "c", "b", ""]);
    }

    #[test]
    fn a_file_that_was_moved_away_is_begun_anew_and_half_a_line_stays_alone() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("audit.log");
        let moved = directory.path().join("moved");
        fs::write(&path, "whole\nhal").expect("writable");
        let mut lines = LineFile::open(path.clone(), 0, 0).expect("writable");
        append(&mut lines, "a");
        fs::rename(&path, &moved).expect("writable");
        append(&mut lines, "b");
        lines.reopen().expect("writable");
        append(&mut lines, "c");
        assert_eq!([names(&moved), names(&path)], ["wholehalab", "c"]);
        assert!(!lines.was_deleted);
        LineFile::open(directory.path().to_owned(), 0, 0).expect_err("a directory is no file");
    }

    #[test]
    fn no_line_goes_into_a_file_that_was_deleted() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = directory.path().join("home");
        fs::create_dir(&home).expect("writable");
        let mut lines = LineFile::open(home.join("audit.log"), 0, 0).expect("writable");
        append(&mut lines, "a");
        fs::remove_dir_all(&home).expect("writable");
        lines.append(b"{\"name\":\"b\"}\n").expect_err("there is no directory");
        fs::create_dir(&home).expect("writable");
        append(&mut lines, "b");
        assert!(names(&lines.path) == "b" && lines.was_deleted);
    }
}
