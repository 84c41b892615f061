//! The commands by which continuous backups report to the cluster: which process writes to a *place* (a backup
//! location), and up to which log entry the place can be restored.

use quorate_core::model::{Revision, TimestampMs};
use serde::{Deserialize, Serialize};

/// What can be restored from a place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupProgress {
    /// The last entry.
    pub through: Revision,
    /// All writes that were acknowledged before this time are among the entries.
    pub until: TimestampMs,
}

/// The last full backup in a backup location.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullBackup {
    /// Its time.
    pub taken: TimestampMs,
    /// The time between two full backups, by the schedule.
    pub interval_ms: u64,
}

/// A change to the table of continuous backups. Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeBackups {
    /// Makes a process the active one of a place, or keeps it so.
    Report {
        place: String,
        /// The random number of the process.
        process: u64,
        /// The last report of another process, which has been silent since. Apply refuses if there is a later one.
        replaces: Revision,
        /// `None` leaves the progress as it is.
        progress: Option<BackupProgress>,
        /// Whether the process ends, so that another can go on at once.
        is_last: bool,
    },
    /// Removes a place from the table.
    Forget { place: String },
    /// Records the last full backup of a location that is in the table.
    RecordFull { place: String, full: FullBackup },
}
