//! Log shipping for a continuous backup: uploads the committed Raft entries that follow one full backup, as
//! one *segment* (an object with consecutive entries) every few seconds.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{Cluster, Complaints, LogPiece, LogRead, Progress, Route};
use crate::{BackupError, Position};

/// With the time of one read and one upload, this is what the loss of all nodes costs.
const INTERVAL: Duration = Duration::from_secs(3);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(500);
/// While the log has nothing but the reports of backups, a segment is written only this often.
const IDLE_INTERVAL: Duration = Duration::from_secs(9);

pub(super) const DIVERGED: &str = "the cluster has another history, as after a rollback of its volumes";

/// The end of the log of a full backup.
pub(super) struct LogCursor {
    /// The name of the full backup.
    pub(super) backup: String,
    reader: u64,
    pub(super) end: Cell<Position>,
    written: Cell<Option<Instant>>,
}

enum Step {
    /// What can be restored now, and whether more is committed.
    Shipped(Progress, bool),
    /// Why the log cannot go on.
    Ended(&'static str),
}

impl LogCursor {
    pub(super) fn new(backup: String, reader: u64, end: Position) -> Self {
        Self { backup, reader, end: Cell::new(end), written: Cell::new(None) }
    }

    /// Ships entries and tells `shipped` of them, until the log cannot go on. Returns why not. May be cancelled at any time.
    pub(super) async fn follow(&self, route: &Route<'_, impl Cluster>, shipped: impl Fn(Progress)) -> String {
        const DOING: &str = "ship the log";
        let mut complaints = Complaints::default();
        loop {
            let began = Instant::now();
            let mut step = pin!(self.step(route, false));
            let outcome = loop {
                match timeout(INTERVAL, &mut step).await {
                    Ok(outcome) => break outcome,
                    Err(_) => {
                        let late =
                            format!("the cluster or the bucket has not answered for {} s", began.elapsed().as_secs());
                        complaints.failed(route.cluster, DOING, &BackupError::new(late));
                    }
                }
            };
            match outcome {
                Ok(Step::Ended(why)) => {
                    return format!("the log of {} ends at entry {}: {why}", self.backup, self.end.get().index);
                }
                Ok(Step::Shipped(progress, has_more)) => {
                    complaints.succeeded(route.cluster, DOING);
                    shipped(progress);
                    if !has_more {
                        sleep_until(began + INTERVAL).await;
                    }
                }
                Err(error) => {
                    // The cause of a slow failure must not be held back by the warning that it was slow.
                    if began.elapsed() >= INTERVAL {
                        complaints = Complaints::default();
                    }
                    complaints.failed(route.cluster, DOING, &error);
                    sleep(PAUSE_AFTER_FAILURE).await;
                }
            }
        }
    }

    /// Ships all that is committed, and the time until which that is all: for a process or a log that ends.
    pub(super) async fn drain(&self, route: &Route<'_, impl Cluster>) -> Result<Progress, BackupError> {
        loop {
            match self.step(route, true).await? {
                Step::Shipped(progress, false) => return Ok(progress),
                Step::Shipped(_, true) => {}
                Step::Ended(why) => return Err(BackupError::new(why)),
            }
        }
    }

    async fn step(&self, route: &Route<'_, impl Cluster>, is_last: bool) -> Result<Step, BackupError> {
        let after = self.end.get();
        let LogPiece { records, end, until_ms, has_more, has_changes } =
            match route.cluster.read_log(route.id, self.reader, Some(after)).await? {
                LogRead::Piece(piece) => piece,
                LogRead::Purged => return Ok(Step::Ended("the cluster no longer has the next one")),
                LogRead::Diverged => return Ok(Step::Ended(DIVERGED)),
            };
        let is_due = has_changes || has_more || self.written.get().is_none_or(|at| at.elapsed() >= IDLE_INTERVAL);
        if is_last || (end.index > after.index && is_due) {
            route.archive.append(&self.backup, route.keys, (after, end), until_ms, records).await?;
            self.end.set(end);
            self.written.set(Some(Instant::now()));
        }
        Ok(Step::Shipped(Progress { index: self.end.get().index, until_ms }, has_more))
    }
}
