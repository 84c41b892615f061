//! Maintains the ballast: a placeholder file that reserves the disk space that a node needs for its next start.
//!
//! To open, each database writes what its write-ahead logs hold to table files, and only then removes the logs. So a node
//! that a full disk has stopped needs that much room to start again. The ballast follows the size of those logs, and
//! every start removes it first.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use quorate_runtime::log_debug;
use quorate_runtime::telemetry::DiskSpace;
use rustix::fs::{FallocateFlags, fallocate};

use super::scrub::{database_files, is_write_ahead_log};

const NAME: &str = "ballast";
/// How far it grows with the write-ahead logs: a database flushes when they have this size.
pub(super) const MAX_GROWTH_BYTES: u64 = 256 << 20;
/// The room beyond the write-ahead logs, for a node to work in after such a start: little while the disk is far from full,
/// since every copy of the data directory has it too.
const MIN_SLACK_BYTES: u64 = 4 << 20;
const MAX_SLACK_BYTES: u64 = 256 << 20;
/// The slack is at most one in so many bytes of the disk.
const SLACK_DIVISOR: u64 = 16;

/// Frees the space of the ballast in the data directory `dir`.
pub(crate) fn release_ballast(dir: &Path) {
    // If it cannot be removed, the databases have a better error.
    let _ = fs::remove_file(dir.join(NAME));
}

/// The ballast of a running node.
pub(super) struct Ballast {
    dir: PathBuf,
    bytes: u64,
    /// The free space at the last adjustment.
    adjusted_at: Option<u64>,
}

impl Ballast {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, bytes: 0, adjusted_at: None }
    }

    /// Adjusts the size, if the free space has changed much. `reserve` is the reserve of the disk, in bytes.
    pub(super) fn adjust(&mut self, disk: DiskSpace, reserve: u64) {
        let is_short = disk.free_bytes.saturating_add(self.bytes) < 2 * (reserve + MAX_SLACK_BYTES);
        let slack = (disk.total_bytes / SLACK_DIVISOR).min(if is_short { MAX_SLACK_BYTES } else { MIN_SLACK_BYTES });
        if self.adjusted_at.is_some_and(|free| free.abs_diff(disk.free_bytes) < slack.min(MIN_SLACK_BYTES) / 4) {
            return;
        }
        self.adjusted_at = Some(disk.free_bytes);
        let bytes = next_size(self.bytes, self.recovery_bytes(), slack, disk.free_bytes);
        if bytes != self.bytes {
            match self.resize(bytes) {
                Ok(()) => self.bytes = bytes,
                Err(error) => log_debug!(%error, "no disk space can be held back for the next start"),
            }
        }
    }

    /// The size of the write-ahead logs of the database that has more of them: they open one after the other.
    fn recovery_bytes(&self) -> u64 {
        let mut by_database = BTreeMap::<Option<PathBuf>, u64>::new();
        for path in database_files(&self.dir).filter(|path| is_write_ahead_log(path)) {
            let bytes = fs::metadata(&path).map_or(0, |found| found.len());
            *by_database.entry(path.parent().map(Path::to_owned)).or_default() += bytes;
        }
        by_database.into_values().max().unwrap_or(0)
    }

    fn resize(&self, bytes: u64) -> io::Result<()> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(self.dir.join(NAME))?;
        if bytes < self.bytes {
            return file.set_len(bytes);
        }
        if let Err(error) = fallocate(&file, FallocateFlags::empty(), 0, bytes) {
            // Some file systems keep what they found, which is all that was left.
            file.set_len(self.bytes)?;
            return Err(error.into());
        }
        Ok(())
    }
}

/// The next size of a ballast of `bytes`. It never takes the last of the `free` space, and gives none up for lack of it.
fn next_size(bytes: u64, recovery_bytes: u64, slack: u64, free: u64) -> u64 {
    let wanted = recovery_bytes + slack;
    if bytes < wanted {
        wanted.min(bytes.saturating_add(free.saturating_sub(slack / 2)))
    } else if bytes > wanted + slack {
        wanted
    } else {
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ballast_follows_the_size_of_the_write_ahead_logs_within_free_space() {
        // Its size, that of the logs, the free space, and its next size.
        for (bytes, logs, free, expected) in [
            (0, 30, 1000, 40),
            (40, 25, 1000, 40),
            (40, 5, 1000, 15),
            (40, 90, 25, 60),
            (40, 90, 3, 40),
            (40, 30, 0, 40),
        ] {
            assert_eq!(next_size(bytes, logs, 10, free), expected, "{bytes}, {logs}, {free}");
        }
    }
}
