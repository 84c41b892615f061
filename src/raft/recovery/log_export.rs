//! Serves committed log entries to continuous backups, and records the progress that the backups report.
//!
//! ```text
//! length u32 | hash u64 | the record of an entry      for each entry; `hash` begins the hash chain after it
//! ```
//!
//! The hash chain is a running hash of all applied entries. Invariant: a reader gets entries only if it proves, by the
//! hash at its index, that it has followed the same history as this node.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use quorate_core::model::{Effect, Error, ErrorCode, Lineage, Revision, TimestampMs, limits};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::WallClock;
use quorate_state_machine::{
    BackupTable, ChangeBackups, CommandBody, Founding, FullBackup, Refusal, read_backups, read_full_backups,
};
use quorate_storage::store::{StateStore, history_hashes};

use crate::authors::authored;
use crate::fencing::Fencing;
use crate::log::LogStore;
use crate::log_retention::LogRetention;
use crate::openraft_types::{record_of, to_apply};
use crate::read_index::ReadIndex;
use crate::state_machine::AppliedTables;
use crate::{Fence, Propose as _, Proposer, blocking};

/// The bytes of entries in one answer, unless the first alone has more.
const PIECE_BYTES: usize = 8 << 20;

/// A place in one history of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryPosition {
    pub index: Revision,
    /// The beginning of the hash chain after it.
    pub hash: u64,
}

impl HistoryPosition {
    /// That of the state at `index` with this hash chain.
    pub fn new(index: Revision, chain: &[u8; 32]) -> Self {
        Self { index, hash: u64::from_be_bytes(*chain.first_chunk().expect("it has 32 bytes")) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogPiece {
    /// The entries; see the module's documentation.
    pub records: Vec<u8>,
    pub end: HistoryPosition,
    /// All writes that were acknowledged before this time are at or before `end`. It is the log's time there, and not this
    /// node's clock, which may be wrong. The reports of a backup advance it every few seconds.
    pub until: TimestampMs,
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

/// What a continuous backup must know of its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupOverview {
    pub lineage: Lineage,
    /// The restores and recoveries that led to the cluster.
    pub foundings: Vec<Founding>,
    /// The node's time, without jumps that it distrusts.
    pub now: TimestampMs,
    pub places: BackupTable,
    pub full_backups: BTreeMap<String, FullBackup>,
}

/// The part of a replica that serves continuous backups.
#[derive(Clone)]
pub struct LogExport {
    pub(crate) lineage: Lineage,
    pub(crate) log: LogStore,
    pub(crate) kept_log: Arc<LogRetention>,
    pub(crate) store: Arc<dyn StateStore>,
    pub(crate) tables: AppliedTables,
    pub(crate) read_index: ReadIndex,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) fencing: Arc<Fencing>,
    pub(crate) clock: Arc<dyn WallClock>,
}

impl LogExport {
    pub fn lineage(&self) -> Lineage {
        self.lineage
    }

    /// Waits until this node has all that was committed before the call, and returns the time of the call.
    async fn confirm(&self, deadline: Instant) -> Result<TimestampMs, Error> {
        if self.fencing.fence().borrow().is_some() {
            return Err(Fence::refusal().with_effect(Effect::None));
        }
        let now = self.clock.now();
        self.read_index
            .catch_up(&self.tables.applied, deadline)
            .await
            .map_err(|error| error.with_effect(Effect::None))?;
        Ok(now)
    }

    /// The cluster and its backups, with all that was committed before the call.
    pub async fn overview(&self, deadline: Instant) -> Result<BackupOverview, Error> {
        let now = self.confirm(deadline).await?;
        let foundings = Founding::read_all(&*self.store)?;
        let (places, full_backups) = (read_backups(&*self.store)?, read_full_backups(&*self.store)?);
        Ok(BackupOverview { lineage: self.lineage, foundings, now, places, full_backups })
    }

    /// Records the last full backup of a location, unless the cluster knows it already.
    pub async fn record_full(&self, place: String, full: FullBackup, deadline: Instant) -> Result<(), Error> {
        let is_known = read_full_backups(&*self.store)?.get(&place) == Some(&full);
        if !is_known {
            self.change(ChangeBackups::RecordFull { place, full }, deadline).await?;
        }
        Ok(())
    }

    /// Proposes `change`, and returns `false` if it is a report about a place that another process serves.
    pub async fn change(&self, change: ChangeBackups, deadline: Instant) -> Result<bool, Error> {
        self.confirm(deadline).await?;
        let body = authored(self.tables.settings().level, change.into());
        match self.proposer.propose(body, deadline).await?.outcome.refusal() {
            None => Ok(true),
            Some(Refusal::PointTaken) => Ok(false),
            Some(_) => {
                let limit = limits::BACKUP_LOCATIONS;
                let message =
                    format!("the cluster is backed up to {limit} locations already; see `quorate backup forget`");
                Err(Error::new(ErrorCode::WrongState, message).with_effect(Effect::None))
            }
        }
    }

    /// The entries after a position in the cluster `lineage`. They are kept for `reader` for a while. Without a position, only
    /// keeps the log from its end on.
    pub async fn read(
        &self,
        reader: u64,
        lineage: Lineage,
        after: Option<HistoryPosition>,
        deadline: Instant,
    ) -> Result<LogRead, Error> {
        self.confirm(deadline).await?;
        let applied = *self.tables.applied.borrow();
        let after = after.unwrap_or_else(|| HistoryPosition::new(applied.revision, &applied.chain));
        if lineage != self.lineage || after.index > applied.revision {
            return Ok(LogRead::Diverged);
        }
        self.kept_log.keep_for(reader, after.index.index());
        let export = self.clone();
        let read = blocking::run_blocking(move || export.piece(after, applied.revision, applied.cluster_time)).await;
        read.map_err(|error| Error::new(ErrorCode::Unavailable, format!("the log cannot be read: {error}")))
    }

    fn piece(&self, after: HistoryPosition, applied: Revision, log_time: TimestampMs) -> io::Result<LogRead> {
        match self.hash_at(after.index)? {
            None => return Ok(LogRead::Purged),
            Some(hash) if hash != after.hash => return Ok(LogRead::Diverged),
            Some(_) => {}
        }
        let first = after.index.index() + 1;
        let mut piece =
            LogPiece { records: Vec::new(), end: after, until: log_time, has_more: false, has_changes: false };
        if after.index == applied {
            return Ok(LogRead::Piece(piece));
        }
        let entries = self.log.read(first, applied.index() + 1, PIECE_BYTES)?;
        if entries.first().is_none_or(|entry| entry.log_id.index != first) {
            return Ok(LogRead::Purged);
        }
        let mut last_time = TimestampMs(0);
        for entry in entries {
            let index = Revision::new(entry.log_id.index);
            let Some(hash) = self.hash_at(index)? else { return Ok(LogRead::Purged) };
            piece.end = HistoryPosition { index, hash };
            let earlier_bytes = piece.records.len();
            let record = record_of(&entry);
            piece.records.extend(u32::try_from(record.len()).map_err(io::Error::other)?.to_be_bytes());
            piece.records.extend(hash.to_be_bytes());
            piece.records.extend_from_slice(&record);
            if Mutant::BackupSkipsEntry.is_on() && index.index().is_multiple_of(50) {
                piece.records.truncate(earlier_bytes);
            }
            let entry = to_apply(entry);
            let command = entry.command();
            piece.has_changes |=
                command.is_none_or(|command| !matches!(command.body.change(), CommandBody::ChangeBackups(_)));
            last_time = command.map_or(last_time, |command| command.proposed_at);
        }
        if piece.end.index < applied {
            (piece.has_more, piece.until) = (true, last_time.min(log_time));
        }
        Ok(LogRead::Piece(piece))
    }

    fn hash_at(&self, index: Revision) -> io::Result<Option<u64>> {
        if let Some(chain) = self.tables.hashes.hash_at(index.index()) {
            return Ok(Some(HistoryPosition::new(index, &chain).hash));
        }
        Ok(Some(history_hashes::get(&*self.store, index).map_err(io::Error::other)?).filter(|hash| *hash != 0))
    }
}

/// Splits the first entry off `records`: the hash after it, and its record. `None` if they end within it.
pub(super) fn split_record<'a>(records: &mut &'a [u8]) -> Option<(u64, &'a [u8])> {
    let (length, rest) = records.split_first_chunk()?;
    let (hash, rest) = rest.split_first_chunk()?;
    let (record, rest) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
    *records = rest;
    Some((u64::from_be_bytes(*hash), record))
}
