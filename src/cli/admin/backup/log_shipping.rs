//! Ships the committed log behind one base, a segment every few seconds.

use std::time::Duration;

use quorate_backup::{Archive, Position, PublicKeys};
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::note;
use quorate_wire::quorate::v1::read_log_response::Outcome;
use quorate_wire::quorate::v1::{BackupProgress, LogPosition, ReadLogRequest, ReadLogResponse};
use tokio::time::Instant;

use crate::backup_folder::failure;

/// With the time of one read and one write, this is what the loss of all nodes costs.
const INTERVAL: Duration = Duration::from_secs(3);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(500);
/// While the log has nothing but the reports of backups, a segment is written only this often.
const IDLE_INTERVAL: Duration = Duration::from_secs(9);
/// A failure that lasts is mentioned again after this long.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// Mentions failures that are followed by another attempt, without filling the output.
#[derive(Default)]
pub(super) struct Complaints(Option<Instant>);

impl Complaints {
    pub(super) fn failed(&mut self, doing: &str, failure: &Failure) {
        if self.0.is_none_or(|last| last.elapsed() >= REPEAT_INTERVAL) {
            self.0 = Some(Instant::now());
            note(format_args!("warning: cannot {doing}, and will try again: {}", failure.whole()));
        }
    }

    fn succeeded(&mut self, doing: &str) {
        if self.0.take().is_some() {
            note(format_args!("can {doing} again"));
        }
    }
}

/// Where the log comes from, and where it goes.
#[derive(Clone, Copy)]
pub(super) struct Route<'a> {
    pub(super) cluster: &'a Connection,
    pub(super) lineage: &'a str,
    pub(super) archive: &'a Archive,
    pub(super) keys: &'a PublicKeys,
}

impl Route<'_> {
    /// Reads the log after a position; without one, only has the node keep it for `reader` from now on.
    pub(super) async fn read(&self, reader: u64, after: Option<Position>) -> Result<ReadLogResponse, Failure> {
        let after = after.map(|Position { index, hash }| LogPosition { index, hash });
        let request = ReadLogRequest { lineage: self.lineage.to_owned(), after, reader };
        Ok(self.cluster.read(async |node| node.backups().read_log(request.clone()).await).await?)
    }
}

/// The end of the log of a base.
pub(super) struct LogCursor {
    /// The name of the base.
    pub(super) base: String,
    reader: u64,
    end: Position,
    written: Option<Instant>,
    complaints: Complaints,
}

enum Step {
    /// What can be restored now, and whether more is committed.
    Shipped(BackupProgress, bool),
    /// Why the log cannot go on.
    Ended(&'static str),
}

impl LogCursor {
    pub(super) fn new(base: String, reader: u64, end: Position) -> Self {
        Self { base, reader, end, written: None, complaints: Complaints::default() }
    }

    /// Ships entries and tells `shipped` of them, until the log cannot go on. Returns why not. May be cancelled at any time.
    pub(super) async fn follow(&mut self, route: Route<'_>, shipped: &dyn Fn(BackupProgress)) -> String {
        const DOING: &str = "ship the log";
        loop {
            let began = Instant::now();
            match self.step(route, false).await {
                Ok(Step::Ended(why)) => {
                    return format!("the log of {} ends at entry {}: {why}", self.base, self.end.index);
                }
                Ok(Step::Shipped(progress, has_more)) => {
                    self.complaints.succeeded(DOING);
                    shipped(progress);
                    if !has_more {
                        tokio::time::sleep_until(began + INTERVAL).await;
                    }
                }
                Err(failure) => {
                    self.complaints.failed(DOING, &failure);
                    tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
                }
            }
        }
    }

    /// Ships all that is committed, and the time until which that is all: for a process or a base that ends.
    pub(super) async fn drain(&mut self, route: Route<'_>) -> Result<BackupProgress, Failure> {
        loop {
            match self.step(route, true).await? {
                Step::Shipped(progress, false) => return Ok(progress),
                Step::Shipped(_, true) => {}
                Step::Ended(why) => return Err(Failure::new(why)),
            }
        }
    }

    async fn step(&mut self, route: Route<'_>, is_last: bool) -> Result<Step, Failure> {
        let answer = route.read(self.reader, Some(self.end)).await?;
        let end = match (answer.outcome(), answer.end) {
            (Outcome::Read, Some(LogPosition { index, hash })) => Position { index, hash },
            (Outcome::Purged, _) => return Ok(Step::Ended("the cluster no longer has the next one")),
            (Outcome::Diverged, _) => {
                return Ok(Step::Ended("the cluster has another history, as after volumes were set back"));
            }
            (Outcome::Read | Outcome::Unspecified, _) => {
                return Err(Failure::new("this version cannot read the node's answer"));
            }
        };
        let is_due =
            answer.has_changes || answer.has_more || self.written.is_none_or(|at| at.elapsed() >= IDLE_INTERVAL);
        if is_last || (end.index > self.end.index && is_due) {
            let written =
                route.archive.append(&self.base, route.keys, (self.end, end), answer.until_ms, answer.records);
            written.await.map_err(failure)?;
            (self.end, self.written) = (end, Some(Instant::now()));
        }
        Ok(Step::Shipped(BackupProgress { index: self.end.index, until_ms: answer.until_ms }, answer.has_more))
    }
}
