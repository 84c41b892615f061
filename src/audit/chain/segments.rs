//! Writes hash-chained audit lines to a directory of files (*segments*) that are never renamed, and are removed by age.
//!
//! A file is named after the number of its first line. A new one begins at a size, and with each day in UTC.
//!
//! Invariant: a file is removed only after a line that says so is on the disk, and never the newest one.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use super::chained_file::ChainedFile;
use super::tail::Tail;

/// The time between two searches for expired files.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
const SECONDS_PER_DAY: u64 = 24 * 60 * 60;

/// Where a [`SegmentDirectory`] is, and what it keeps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentOptions {
    /// The directory. It is created if it does not exist.
    pub directory: PathBuf,
    /// The files are `NAME-000000000001.log` and so on.
    pub name: &'static str,
    /// The size from which the next lines begin a new file.
    pub max_bytes: u64,
    /// How long a file is kept after its last line was written; `None`: for ever.
    pub keep: Option<Duration>,
}

impl SegmentOptions {
    fn path(&self, first_line: u64) -> PathBuf {
        self.directory.join(format!("{}-{first_line:012}.log", self.name))
    }

    /// The numbers of the first lines of the files, ascending.
    fn first_lines(&self) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name();
            let digits =
                name.to_str().and_then(|name| name.strip_prefix(self.name)?.strip_prefix('-')?.strip_suffix(".log"));
            numbers.extend(digits.and_then(|digits| digits.parse::<u64>().ok()));
        }
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn sync_directory(&self) -> io::Result<()> {
        File::open(&self.directory)?.sync_all()
    }
}

/// The writer of a directory. Its calls block.
#[derive(Debug)]
pub struct SegmentDirectory {
    options: SegmentOptions,
    file: ChainedFile,
    /// The path of `file`.
    newest: PathBuf,
    last_line: Option<String>,
    expiry_at: Instant,
    /// The time by another clock than this machine's.
    second_clock: Option<SystemTime>,
}

impl SegmentDirectory {
    /// Opens the directory, to go on after its last whole line.
    pub fn open(options: SegmentOptions) -> io::Result<Self> {
        fs::create_dir_all(&options.directory)?;
        let mut first_lines = options.first_lines()?;
        let mut tail = Tail::default();
        first_lines.iter().rev().try_for_each(|first_line| tail.read(&options.path(*first_line)))?;
        let chain = tail.chain();
        // Files that somebody has emptied would get earlier lines than their names say, and later files would sort before them.
        let is_emptied = |first_line: &mut u64| {
            *first_line > chain.next.line && fs::metadata(options.path(*first_line)).is_ok_and(|file| file.len() == 0)
        };
        while let Some(first_line) = first_lines.pop_if(is_emptied) {
            fs::remove_file(options.path(first_line))?;
        }
        let newest = options.path(first_lines.pop().unwrap_or(1));
        let file = ChainedFile::open(&newest, chain, Tail::of_file(&newest)?.link().is_none())?;
        options.sync_directory()?;
        let last_line = tail.into_line();
        Ok(Self { options, file, newest, last_line, expiry_at: Instant::now(), second_clock: None })
    }

    /// Fails if the newest file was deleted, moved, replaced or shortened.
    fn check_newest_file(&self) -> io::Result<()> {
        let open = self.file.metadata()?;
        let is_open_file = |there: fs::Metadata| (there.dev(), there.ino()) == (open.dev(), open.ino());
        if open.len() >= self.file.known_bytes && fs::metadata(&self.newest).is_ok_and(is_open_file) {
            return Ok(());
        }
        Err(io::Error::other(format!("{} was deleted, moved or shortened while it was written", self.newest.display())))
    }

    /// The last whole line that the directory had when it was opened, with its field `chain`. A crash may have come between
    /// any two lines, also of one [`append`](Self::append).
    pub fn last_line(&self) -> Option<&str> {
        self.last_line.as_deref()
    }

    /// Writes lines to the operating system, all into one file. Each is a JSON object with `time` and `kind` and without
    /// `chain`, and ends with a line break.
    ///
    /// It fails, also without lines, if somebody has taken the last ones away. After an error, open the directory again.
    pub fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        self.check_newest_file()?;
        if lines.is_empty() {
            return Ok(());
        }
        let now = SystemTime::now();
        let metadata = self.file.metadata()?;
        let is_complete = metadata.len() >= self.options.max_bytes || day(metadata.modified()?) != day(now);
        if is_complete && metadata.len() > 0 {
            self.newest = self.options.path(self.file.chain.next.line);
            self.file.switch_to(&self.newest)?;
            self.options.sync_directory()?;
        }
        let expired = self.expired(self.second_clock.map_or(now, |time| time.min(now)))?;
        self.file.chain.next.kept_from = expired.last().copied();
        self.file.append(lines, Some(1))?;
        if let Some((_, removed)) = expired.split_last() {
            // The lines are written, so this must not fail the call. The next search finds the files again.
            let remove = |first_line: &u64| fs::remove_file(self.options.path(*first_line));
            if let Err(error) = self.sync().and_then(|()| removed.iter().try_for_each(remove)) {
                tracing::warn!(directory = %self.options.directory.display(), %error, "cannot remove expired audit files");
            }
        }
        Ok(())
    }

    /// From now on a file is removed only if it has also expired by `time`, so that one wrong clock removes nothing.
    pub fn set_second_clock(&mut self, time: SystemTime) {
        self.second_clock = Some(time);
    }

    /// Waits until the disk has all lines.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    /// The first lines of the expired files and of the one after them; empty if none has expired, or no search is due.
    fn expired(&mut self, now: SystemTime) -> io::Result<Vec<u64>> {
        let Some(keep) = self.options.keep.filter(|_| Instant::now() >= self.expiry_at) else { return Ok(Vec::new()) };
        self.expiry_at = Instant::now() + EXPIRY_INTERVAL;
        let mut first_lines = self.options.first_lines()?;
        let is_expired = |first_line: &&u64| {
            let written = fs::metadata(self.options.path(**first_line)).and_then(|file| file.modified());
            written.is_ok_and(|at| now.duration_since(at).is_ok_and(|age| age > keep))
        };
        let count = first_lines.iter().take_while(is_expired).count().min(first_lines.len().saturating_sub(1));
        first_lines.truncate(if count == 0 { 0 } else { count + 1 });
        Ok(first_lines)
    }
}

fn day(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs() / SECONDS_PER_DAY)
}
