//! The process of a continuous backup, which takes full backups and uploads the Raft log after them. `lease` decides
//! whether the process is active or a standby, `keeper` is the active process's main loop, `shipping` copies the log,
//! `catalog` lists the recent backups, and `retention` removes old ones. These modules reach the cluster only through the trait
//! [`Cluster`].

mod catalog;
mod keeper;
mod lease;
mod retention;
mod shipping;

use std::time::Duration;

use quorate_core::model::Lineage;
use tokio::time::Instant;

use self::catalog::Catalog;
pub use self::lease::run_continuously;
pub use self::retention::Schedule;
use crate::{Ancestry, Archive, BackupError, BackupWriter, Position, PublicKeys, StateInfo};

/// A failure that lasts is mentioned again after this long.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// What can be restored from a backup location. Index 0 means nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    pub index: u64,
    /// All writes that were acknowledged before this time are among the entries.
    pub until_ms: u64,
}

/// The last full backup in a location.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FullBackupStatus {
    pub taken_ms: u64,
    /// The time between two, by the schedule.
    pub interval: Duration,
}

/// What the cluster knows about a backup location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocationStatus {
    pub location: String,
    /// The last entry that can be restored from it.
    pub index: u64,
    /// The entry of the last report.
    pub reported_index: u64,
    /// Whether the process that made this report has ended in order.
    pub is_stopped: bool,
}

/// What a backup must know about its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overview {
    pub cluster: Lineage,
    pub ancestry: Ancestry,
    /// The time of the node that answered.
    pub now_ms: u64,
    pub locations: Vec<LocationStatus>,
}

/// Makes a process the active one of a location, or keeps it so.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    pub location: String,
    /// The cluster that is backed up. Another one refuses.
    pub cluster: Lineage,
    /// The random number of the process.
    pub process: u64,
    /// To take over from another process: the index of its last report.
    pub replaces: u64,
    /// `None` leaves the progress as it is.
    pub progress: Option<Progress>,
    /// `None` leaves that as it is.
    pub full_backup: Option<FullBackupStatus>,
    /// Whether the process ends.
    pub is_last: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogPiece {
    pub records: Vec<u8>,
    pub end: Position,
    /// All writes that were acknowledged before this time are at or before `end`.
    pub until_ms: u64,
    /// Whether more is committed already.
    pub has_more: bool,
    /// Whether any entry is something else than the report of a backup.
    pub has_changes: bool,
}

/// What a reader of the log gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogRead {
    /// The next entries, if there are any.
    Piece(LogPiece),
    /// The node no longer has the next entry.
    Purged,
    /// The cluster has another history, or is another cluster.
    Diverged,
}

/// All that the process uses besides the backup location. A call that may succeed later fails as
/// [`Unavailable`](crate::ErrorKind::Unavailable).
#[expect(async_fn_in_trait, reason = "the process runs on one thread")]
pub trait Cluster {
    /// The files of a state, not yet copied.
    type Files;

    async fn overview(&self) -> Result<Overview, BackupError>;

    /// Returns whether the process is the active one.
    async fn report(&self, report: Report) -> Result<bool, BackupError>;

    /// Removes a location from the cluster's status.
    async fn forget(&self, location: &str) -> Result<(), BackupError>;

    /// Reads the log after a position; without one, only has the node keep the log for `reader` from now on.
    async fn read_log(&self, cluster: Lineage, reader: u64, after: Option<Position>) -> Result<LogRead, BackupError>;

    /// A state with everything that was committed before the call.
    async fn snapshot(&self) -> Result<(StateInfo, Self::Files), BackupError>;

    /// Passes all `files` to `writer`.
    async fn copy(&self, files: Self::Files, writer: &mut BackupWriter) -> Result<(), BackupError>;

    /// Tells the operator something.
    fn note(&self, line: &str);

    fn random(&self) -> u64;
}

/// Where the data comes from, and where it goes.
struct Route<'a, C> {
    cluster: &'a C,
    id: Lineage,
    archive: &'a Archive,
    catalog: &'a Catalog<'a>,
    keys: &'a PublicKeys,
}

/// Mentions failures that are followed by another attempt, without filling the output.
#[derive(Default)]
struct Complaints(Option<Instant>);

impl Complaints {
    fn failed(&mut self, cluster: &impl Cluster, doing: &str, error: &BackupError) {
        if self.0.is_none_or(|last| last.elapsed() >= REPEAT_INTERVAL) {
            self.0 = Some(Instant::now());
            let hint = error.hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
            cluster.note(&format!("warning: cannot {doing}, and will try again: {error}{hint}"));
        }
    }

    fn succeeded(&mut self, cluster: &impl Cluster, doing: &str) {
        if self.0.take().is_some() {
            cluster.note(&format!("can {doing} again"));
        }
    }
}
