//! The simulated cluster (*site*) of the backup simulation: a *ledger* (a list of log entries) with a hash chain. Also
//! has the restored state that checks that chain.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::model::Lineage;
use tokio::time::{Instant, sleep};

use super::bucket::Connection;
use super::say;
use crate::{
    Ancestry, BackupError, BackupWriter, Cluster, Digest, ErrorKind, LocationStatus, LogPiece, LogRead, Overview,
    Position, Progress, Report, RestoredState, StateInfo, Target,
};

const PIECE_ENTRIES: usize = 20;

/// An entry, and the state after it. Times are even, so that an odd one lies between entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) position: Position,
    pub(super) time_ms: u64,
    /// 0 for the report of a backup.
    change: u64,
}

impl Record {
    pub(super) const FIRST: Self = Self { position: Position { index: 0, hash: 1 }, time_ms: 0, change: 0 };

    fn next(self, time_ms: u64, change: u64) -> Self {
        let hash = (self.position.hash ^ change ^ time_ms).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
        Self { position: Position { index: self.position.index + 1, hash }, time_ms, change }
    }

    fn encode(&self) -> Vec<u8> {
        [self.position.index, self.position.hash, self.time_ms, self.change].map(u64::to_be_bytes).concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        let [index, hash, time_ms, change] =
            [0, 8, 16, 24].map(|at| u64::from_be_bytes(bytes[at..at + 8].try_into().unwrap()));
        Self { position: Position { index, hash }, time_ms, change }
    }
}

impl RestoredState for Record {
    fn position(&self) -> Position {
        self.position
    }

    fn time_ms(&self) -> u64 {
        self.time_ms
    }

    fn apply(&mut self, records: &[u8], target: Target<'_>) -> Result<bool, BackupError> {
        let start = self.position.index;
        for record in records.chunks(32).map(Self::decode).filter(|record| record.position.index >= start) {
            match target {
                _ if record.position == self.position => {}
                _ if record.position.index == start => return Err(BackupError::new("it has another history")),
                Target::Time(time) if time < record.time_ms => return Ok(false),
                Target::Index(_, index) if index < record.position.index => return Ok(false),
                _ if self.next(record.time_ms, record.change) == record => *self = record,
                _ => return Err(BackupError::new("it gives another state than the cluster had")),
            }
        }
        Ok(true)
    }
}

/// What the cluster knows about its backup.
#[derive(Debug, Clone, Default)]
pub(super) struct Status {
    pub(super) location: String,
    pub(super) process: Option<u64>,
    reported_index: u64,
    pub(super) progress: Progress,
}

/// A simulated cluster.
pub(super) struct Site {
    pub(super) id: Lineage,
    pub(super) ancestry: Ancestry,
    /// By index.
    pub(super) ledger: Vec<Record>,
    /// Entries up to this one can no longer be read.
    pub(super) purged: u64,
    pub(super) status: Status,
    pub(super) is_up: bool,
    /// The errors of the leader's clock, and of that of the node that backups ask.
    pub(super) skews_ms: [i64; 2],
    pub(super) epoch: Instant,
}

impl Site {
    pub(super) fn true_time_ms(&self) -> u64 {
        1_700_000_000_000 + 2 * (self.epoch.elapsed().as_millis() as u64 / 2)
    }

    pub(super) fn last(&self) -> Record {
        *self.ledger.last().unwrap()
    }

    pub(super) fn commit(&mut self, change: u64) -> Record {
        let time_ms = self.true_time_ms().saturating_add_signed(self.skews_ms[0]).max(self.last().time_ms);
        self.ledger.push(self.last().next(time_ms, change));
        self.last()
    }

    pub(super) fn state(&self) -> StateInfo {
        let Record { position: Position { index, hash }, time_ms, .. } = self.last();
        let state_hash = Digest([hash.to_be_bytes(); 4].concat().try_into().unwrap());
        StateInfo { lineage: self.id, index, state_hash, created_ms: time_ms as i64, ..crate::tests::state() }
    }
}

/// Writes the files of a full backup of `state`.
pub(super) async fn write_files(state: Record, writer: &mut BackupWriter) -> Result<(), BackupError> {
    for name in ["data", "state"] {
        writer.begin_file(name, 32)?;
        writer.write(&state.encode()).await?;
        writer.end_file().await?;
    }
    Ok(())
}

/// The machine of one backup process.
#[derive(Clone)]
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) site: Rc<RefCell<Site>>,
    pub(super) connection: Connection,
    /// The number with which its process last reported successfully.
    pub(super) process: Rc<RefCell<Option<u64>>>,
}

impl Machine {
    async fn call<T>(&self, answer: impl FnOnce(&mut Site) -> T) -> Result<T, BackupError> {
        let bucket = &self.connection.bucket;
        sleep(Duration::from_millis(1 + bucket.dice.below(20))).await;
        let unavailable = || BackupError::new("no node answers").of_kind(ErrorKind::Unavailable);
        let mut site = self.site.borrow_mut();
        let answer = if site.is_up { answer(&mut site) } else { return Err(unavailable()) };
        if bucket.dice.below(400) < bucket.weather.lock().failing_percent { Err(unavailable()) } else { Ok(answer) }
    }
}

impl Cluster for Machine {
    type Files = Record;

    async fn overview(&self) -> Result<Overview, BackupError> {
        self.call(|site| {
            let Status { location, process, reported_index, progress } = site.status.clone();
            let status =
                LocationStatus { location, index: progress.index, reported_index, is_stopped: process.is_none() };
            let now_ms = site.true_time_ms().saturating_add_signed(site.skews_ms[1]);
            Overview { cluster: site.id, ancestry: site.ancestry.clone(), now_ms, locations: vec![status] }
        })
        .await
    }

    async fn report(&self, report: Report) -> Result<bool, BackupError> {
        self.call(|site| {
            let (reported_index, last) = (site.commit(0).position.index, &site.status);
            if last.process.is_some_and(|active| active != report.process) && last.reported_index != report.replaces {
                return false;
            }
            let (process, progress) =
                ((!report.is_last).then_some(report.process), report.progress.unwrap_or(last.progress));
            site.status = Status { location: report.location, process, reported_index, progress };
            *self.process.borrow_mut() = process;
            true
        })
        .await
    }

    async fn forget(&self, _: &str) -> Result<(), BackupError> {
        unreachable!("the simulated location has only one name")
    }

    async fn read_log(&self, cluster: Lineage, _: u64, after: Option<Position>) -> Result<LogRead, BackupError> {
        self.call(|site| {
            let after = after.unwrap_or(site.last().position);
            let rest = site.ledger.get(after.index as usize..).filter(|rest| !rest.is_empty() && cluster == site.id);
            match rest {
                Some(_) if after.index < site.purged => LogRead::Purged,
                Some(rest) if rest[0].position == after => {
                    let piece = &rest[..rest.len().min(1 + PIECE_ENTRIES)];
                    let Record { position: end, time_ms: until_ms, .. } = piece[piece.len() - 1];
                    let records = piece[1..].iter().flat_map(Record::encode).collect();
                    let has_changes = piece[1..].iter().any(|record| record.change != 0);
                    LogRead::Piece(LogPiece { records, end, until_ms, has_more: piece.len() < rest.len(), has_changes })
                }
                Some(_) | None => LogRead::Diverged,
            }
        })
        .await
    }

    async fn snapshot(&self) -> Result<(StateInfo, Record), BackupError> {
        self.call(|site| (site.state(), site.last())).await
    }

    async fn copy(&self, state: Record, writer: &mut BackupWriter) -> Result<(), BackupError> {
        self.connection.line.lock().writing = writer.name().to_owned();
        sleep(Duration::from_millis(self.connection.bucket.dice.below(12_000))).await;
        write_files(state, writer).await
    }

    fn note(&self, line: &str) {
        self.connection.bucket.notes.lock().push(line.to_owned());
        say(self.site.borrow().epoch, format_args!("{}: {line}", self.name));
    }

    fn random(&self) -> u64 {
        self.connection.bucket.dice.below(u64::MAX)
    }
}
