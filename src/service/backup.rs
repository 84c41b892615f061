//! The types through which a node serves backups: the request, the stream of files, and the progress of continuous
//! backups.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use futures::stream::BoxStream;
use quorate_core::model::{Error, Revision, TimestampMs, millis};
use quorate_wire::quorate::v1 as wire;

use crate::{BackupTable, FullBackup};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupRequest {
    /// The hashes of files that the client has already.
    pub have: HashSet<[u8; 32]>,
    /// Whether a state that the node cannot confirm will do.
    pub allow_stale: bool,
}

/// A backup that is streamed to the client. Dropping it cancels the backup.
pub struct BackupStream {
    pub manifest: wire::BackupManifest,
    /// The bytes of the requested files, one after another. Ends after the last one, or after an error.
    pub chunks: BoxStream<'static, Result<Vec<u8>, Error>>,
}

/// How far the continuous backup to a location is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContinuousBackup {
    pub place: String,
    /// The last entry that can be restored from it; `None` while it has no usable full backup.
    pub through: Option<Revision>,
    /// For how long it may lack writes.
    pub lag: Duration,
    /// The entry of the last report.
    pub reported_at: Revision,
    /// Whether its process has ended in order.
    pub is_stopped: bool,
    /// The age of its last full backup, and the time between two by the schedule, if the cluster knows them.
    pub full: Option<(Duration, Duration)>,
}

impl ContinuousBackup {
    /// Those of `table`, at the time `now`.
    pub fn all(table: BackupTable, fulls: &BTreeMap<String, FullBackup>, now: TimestampMs) -> Vec<Self> {
        let each = table.into_iter().map(|(place, record)| {
            // Index 0 is the report that nothing can be restored any more.
            let progress = record.progress.filter(|progress| progress.through > Revision::ZERO);
            let full = fulls.get(&place).filter(|_| progress.is_some());
            Self {
                full: full.map(|it| {
                    (Duration::from_millis(now.0.abs_diff(it.taken.0)), Duration::from_millis(it.interval_ms))
                }),
                place,
                through: progress.map(|progress| progress.through),
                // A report from the future, by a clock that was wrong, must not look current.
                lag: Duration::from_millis(now.0.abs_diff(progress.map_or(record.since, |progress| progress.until).0)),
                reported_at: record.reported_at,
                is_stopped: record.process.is_none(),
            }
        });
        each.collect()
    }

    pub fn into_message(self) -> wire::ContinuousBackup {
        wire::ContinuousBackup {
            place: self.place,
            index: self.through.map_or(0, Revision::index),
            lag_ms: millis(self.lag),
            reported_index: self.reported_at.index(),
            stopped: self.is_stopped,
            full_backup_age_ms: self.full.map(|(age, _)| millis(age)),
        }
    }
}
