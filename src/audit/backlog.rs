//! A small file that counts the audit lines that an output (a file or a collector) has not received yet. After a
//! restart, the next process reports them in a `gap` line, which counts missing lines.
//!
//! The file is overwritten in place, with one write of a fixed size, so that a kill cannot tear it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The directory of these files, within that of a process.
pub const BACKLOG_DIRECTORY: &str = "audit-backlog";
const RECORD_BYTES: usize = 128;

/// What an output would miss if its process ended now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Backlog {
    pub(crate) lost: u64,
    pub(crate) suppressed: u64,
    /// Whether the counts are not final. A process that is killed leaves them so.
    pub(crate) is_open: bool,
}

#[derive(Debug)]
pub(crate) struct BacklogFile {
    file: File,
    pub(crate) saved: Backlog,
}

impl BacklogFile {
    /// Opens the file of `output` in the directory of a process, and marks it as open. Returns what the last process left, too.
    pub(crate) fn open(directory: &Path, output: &str) -> io::Result<(Self, Backlog)> {
        let directory = directory.join(BACKLOG_DIRECTORY);
        fs::create_dir_all(&directory)?;
        let path = directory.join(format!("{output}.json"));
        let mut file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let unreadable = Backlog { is_open: !bytes.is_empty(), ..Backlog::default() };
        let left: Backlog = serde_json::from_slice(&bytes).unwrap_or(unreadable);
        let mut opened = Self { file, saved: Backlog::default() };
        opened.save(Backlog { is_open: true, ..left })?;
        opened.file.sync_data()?;
        Ok((opened, left))
    }

    pub(crate) fn save(&mut self, backlog: Backlog) -> io::Result<()> {
        if backlog != self.saved {
            let mut record = serde_json::to_vec(&backlog)?;
            record.resize(RECORD_BYTES, b' ');
            self.file.write_all_at(&record, 0)?;
            self.saved = backlog;
        }
        Ok(())
    }
}
