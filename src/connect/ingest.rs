//! Writes a connector's row changes to the cluster. Each call stores the changes together with the position after them
//! in the source (the database or topics that the connector reads). Also runs the *sweep*: after a *reconcile* (a
//! reload of all rows), the sweep removes the stored rows that the reload did not find.
//!
//! Each call says whether more changes belong to it: see [`Ingester::job_mark`]. That follows from the connector's state alone,
//! so a heartbeat cannot end a job that is half stored.
//!
//! This module does not depend on the kind of source; the PostgreSQL and Kafka connectors each implement [`Source`].

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use quorate_core::model::limits;
use quorate_wire::quorate::v1 as wire;

use crate::change::{Change, RowUpdate, RowVersion, State};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::mapping::TableName;
use crate::row::RowKey;
use crate::row_comparison::RowMatch;
use crate::row_lookups::{Applied, RowLookups};
use crate::row_relationships::{calls, is_too_large, kept, limit_waiting, max_call_rows, row_change};
use crate::source_lease::{PositionUpdate, SourceLease, SweepResult};

/// The most rows that one call reads: by their keys, and from a whole table.
const MAX_KEYS_PER_READ: usize = 1_000;
const MAX_ROWS_PER_READ: u32 = 10_000;
/// The most rows that are listed as waiting for a missing row, in a source where no row can arrive late.
const MAX_WAITING_ROWS: usize = 1_000;
/// How often waiting rows are reported.
const UNAPPLIED_REPORT_INTERVAL: Duration = Duration::from_secs(600);
/// The pause between two attempts to derive rows again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The checkpoint of a source, which is stored with its rows.
pub(crate) trait Position: Clone + Send + Sync {
    /// The position after a part of changes that belong together, before the source's own next position.
    fn next_step(self) -> Self;

    /// Whether all rows with lookups are stored with the stored values of the rows that they look up.
    fn has_whole_joins(&self) -> bool;

    fn with_whole_joins(self, are_whole: bool) -> Self;
}

/// The parts of storing rows that depend on the kind of source.
pub(crate) trait Source: Send + Sync {
    type Position: Position;

    /// Whether it may send older states again, and changes of different rows in another order.
    const REPEATS: bool;

    /// The name of the source in the cluster.
    fn name(&self) -> &str;

    /// The mark to store with changes that end at `position`.
    fn mark(&self, position: &Self::Position) -> PositionUpdate;

    /// The mark of the next call, while a transaction or a load of all rows has more changes.
    fn open_job(&self) -> Option<wire::JobMark>;

    /// Whether other changes must wait for the sweep that is due.
    fn awaits_sweep(&self) -> bool {
        true
    }

    /// Whether `position` is behind all that an earlier connector can have read.
    fn has_caught_up(&self, position: &Self::Position) -> bool;

    /// The version as of which rows are deleted that a reconcile did not find.
    fn swept_at(&self, position: &Self::Position) -> u64;

    /// The tables whose rows have lookups, or are looked up.
    fn linked(&self) -> Vec<TableName>;

    /// Restores the row stored as `row`, as far as its values were stored; `None` if its table is not mapped.
    fn stored(&self, row: &wire::SourceRow) -> Option<RowUpdate>;
}

/// Stores the changes of a source.
pub(crate) struct Ingester<'c, C, S: Source> {
    pub(crate) lease: SourceLease<'c, C>,
    pub(crate) position: S::Position,
    pub(crate) source: S,
    /// The progress of removing rows that a reconcile did not find; `None` if all are removed.
    pub(crate) sweeping: Option<SweepProgress>,
    pub(crate) lookups: RowLookups,
    /// Whether any row has lookups.
    is_linked: bool,
    pub(crate) listener: EventListener<'c>,
    /// When rows were last derived again.
    retried: Option<Instant>,
    /// The number of failed rows at the last report, and its time.
    last_report: (u64, Option<Instant>),
    /// Whether the removal of any number of rows is confirmed.
    confirmed: bool,
    /// What an earlier connector has left half stored, until this one has caught up.
    interrupted: Interrupted,
}

#[derive(Debug, Clone, Copy, Default)]
struct Interrupted {
    job: bool,
    joins: bool,
}

/// The place of a call among those that belong together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// Further calls store rows of the same changes, or rows that look those up.
    WithinChanges,
    /// Further changes belong to these.
    WithinJob,
    /// Only the source's state can make the job go on.
    Last,
}

/// The progress of a sweep: the removal of the stored rows that a reload did not find.
#[derive(Debug, Default)]
pub(crate) struct SweepProgress {
    cursor: Vec<u8>,
    /// When somebody was last asked to confirm the removal.
    asked: Option<Instant>,
}

impl SweepProgress {
    /// Whether it should continue now. While it waits for a person, it need not ask all the time.
    pub(crate) fn is_due(&self) -> bool {
        self.asked.is_none_or(|asked| asked.elapsed().as_secs() >= 1)
    }
}

impl<'c, C: ConnectorApi, S: Source> Ingester<'c, C, S> {
    pub(crate) fn new(
        mut lease: SourceLease<'c, C>,
        position: S::Position,
        source: S,
        listener: EventListener<'c>,
        confirmed: bool,
    ) -> Self {
        lease.can_reload = true;
        lease.listener = Some(listener);
        let is_linked = !source.linked().is_empty();
        Self {
            lease,
            position,
            source,
            sweeping: None,
            lookups: if S::REPEATS { RowLookups::repeating() } else { RowLookups::default() },
            is_linked,
            listener,
            retried: None,
            last_report: (0, None),
            confirmed,
            interrupted: Interrupted::default(),
        }
    }

    /// Notes what an earlier connector has left half stored. Must precede the first call of a start without a reload.
    pub(crate) fn note_interruption(&mut self) {
        self.interrupted = Interrupted { job: self.lease.is_staging(), joins: !self.position.has_whole_joins() };
    }

    /// Takes that over, once the lookups are loaded.
    pub(crate) async fn resume(&mut self) -> Result<(), ConnectorError> {
        if self.interrupted.joins {
            self.lookups.doubt();
        }
        if self.interrupted.job && self.has_retries() {
            self.retry().await?;
        }
        self.end_job().await
    }

    /// Whether the job of an earlier connector is still open.
    pub(crate) fn resumes_job(&self) -> bool {
        self.interrupted.job
    }

    /// What the cluster is to do with the changes of a call that ends at `position`.
    fn job_mark(&self, position: &S::Position, part: Part) -> wire::JobMark {
        let awaits_sweep = self.sweeping.is_some() && self.source.awaits_sweep();
        let is_replayed = self.interrupted.job && !self.source.has_caught_up(position);
        match self.source.open_job() {
            // A person may take days, and revocations must not wait that long.
            _ if awaits_sweep && self.lease.findings.unconfirmed > 0 => wire::JobMark::Beside,
            Some(mark) => mark,
            None if part != Part::Last => wire::JobMark::Continues,
            None if awaits_sweep => wire::JobMark::Reloads,
            None if is_replayed => wire::JobMark::Continues,
            None => wire::JobMark::Ends,
        }
    }

    /// Ends the open job, if nothing more belongs to it.
    pub(crate) async fn end_job(&mut self) -> Result<(), ConnectorError> {
        if self.lease.has_job() && self.job_mark(&self.position, Part::Last) == wire::JobMark::Ends {
            self.store(Vec::new(), self.position.clone()).await?;
        }
        Ok(())
    }

    /// Reports waiting and failed rows from time to time; at once, if more have failed.
    pub(crate) fn report_unapplied(&mut self) {
        let parked = self.lease.counts().parked;
        let dead = self.lease.counts().dead;
        let (last_report, at) = self.last_report;
        if (parked, dead) != (0, 0)
            && (dead > last_report || at.is_none_or(|at| at.elapsed() > UNAPPLIED_REPORT_INTERVAL))
        {
            (self.listener)(ConnectorEvent::Unapplied { source: self.source.name().to_owned(), parked, dead });
            self.last_report = (dead, Some(Instant::now()));
        }
    }

    /// Fills in the unchanged values that the source omitted.
    pub(crate) async fn complete(&self, changes: &mut [RowUpdate]) -> Result<(), ConnectorError> {
        let mut lacking: BTreeMap<TableName, Vec<usize>> = BTreeMap::new();
        for (at, RowUpdate { table: name, change, .. }) in changes.iter().enumerate() {
            if matches!(&change.state, State::Present { table, values } if table.lacks_a_value(values)) {
                lacking.entry(name.clone()).or_default().push(at);
            }
        }
        for (name, row_ids) in lacking {
            let keys: Vec<String> = row_ids.iter().map(|at| changes[*at].key.as_str().to_owned()).collect();
            let stored = self.stored_rows(&name.to_string(), &keys).await?;
            for at in row_ids {
                let RowUpdate { key, change, .. } = &mut changes[at];
                let Some(row) = stored.get(key.as_str()) else { continue };
                let State::Present { table, values } = &mut change.state else { continue };
                let kept = kept(&row.content);
                table.fill(values, |column| kept.get(column));
            }
        }
        Ok(())
    }

    /// The rows of a table that the cluster does not have as the source has them.
    pub(crate) async fn differing(
        &self,
        table: &TableName,
        rows: Vec<(RowKey, Change)>,
    ) -> Result<Vec<(RowMatch, RowKey, Change)>, ConnectorError> {
        let mut found = Vec::new();
        let mut rows = rows.into_iter().peekable();
        while rows.peek().is_some() {
            let part: Vec<_> = rows.by_ref().take(MAX_KEYS_PER_READ).collect();
            let keys: Vec<String> = part.iter().map(|(key, _)| key.as_str().to_owned()).collect();
            let stored = self.stored_rows(&table.to_string(), &keys).await?;
            let compared = part.into_iter().map(|(key, change)| {
                let wanted = row_change(table, &key, &change, &self.lookups);
                (RowMatch::compare(&wanted, stored.get(key.as_str())), key, change)
            });
            found.extend(compared.filter(|(found, ..)| *found != RowMatch::Same));
        }
        Ok(found)
    }

    /// Stores changes, and those of rows that look them up, in as many calls as needed. The last call gets the position
    /// that `end` returns for the one before.
    pub(crate) async fn changes(
        &mut self,
        changes: Vec<RowUpdate>,
        end: impl Fn(S::Position) -> S::Position,
    ) -> Result<(), ConnectorError> {
        self.changes_as(changes, end, Part::Last).await
    }

    /// The same for changes to which further ones belong.
    pub(crate) async fn changes_within_job(&mut self, changes: Vec<RowUpdate>) -> Result<(), ConnectorError> {
        self.changes_as(changes, Position::next_step, Part::WithinJob).await
    }

    async fn changes_as(
        &mut self,
        changes: Vec<RowUpdate>,
        end: impl Fn(S::Position) -> S::Position,
        part: Part,
    ) -> Result<(), ConnectorError> {
        let Applied { changes, dependents } =
            if self.is_linked { self.lookups.apply(changes) } else { Applied { changes, dependents: Vec::new() } };
        // Unless rows of the source arrive late, those that look up a missing row must not pause it, however many they are.
        let waiting = usize::try_from(self.lease.counts().parked).unwrap_or(usize::MAX);
        let mut may_wait = if S::REPEATS { usize::MAX } else { MAX_WAITING_ROWS.saturating_sub(waiting) };
        let mut derived = self.derive(changes.into_iter(), &mut may_wait)?;
        // A million rows may look up one value, so only one call of them is derived ahead.
        let mut dependents = dependents.chunks(max_call_rows());
        loop {
            let rows = dependents.next().unwrap_or_default().iter().filter_map(|row| self.lookups.unpack(*row));
            derived.extend(self.derive(rows, &mut may_wait)?);
            let mut calls = calls(derived);
            derived = calls.pop().unwrap_or_default();
            for call in calls {
                self.store_as(call, self.position.clone().next_step(), Part::WithinChanges).await?;
            }
            if dependents.len() == 0 {
                return self.store_as(derived, end(self.position.clone()), part).await;
            }
        }
    }

    /// What the cluster stores for `rows`. Only `may_wait` more of them are listed as waiting.
    fn derive(
        &self,
        rows: impl Iterator<Item = RowUpdate>,
        may_wait: &mut usize,
    ) -> Result<Vec<wire::RowChange>, ConnectorError> {
        let mut derived: Vec<_> =
            rows.map(|row| row_change(&row.table, &row.key, &row.change, &self.lookups)).collect();
        if let Some(wire::RowChange { table, key, .. }) = derived.iter().find(|change| is_too_large(change)) {
            return Err(ConnectorError::Stuck(format!(
                "the row {key:.40} of {table} gives more than {} relationships: correct that row",
                limits::RELATIONSHIPS_PER_ROW
            )));
        }
        *may_wait = limit_waiting(&mut derived, *may_wait);
        Ok(derived)
    }

    /// Loads the stored lookups again, as of the position where this connector continues.
    pub(crate) async fn learn(&mut self) -> Result<(), ConnectorError> {
        for table in self.source.linked() {
            let mut cursor = Vec::new();
            loop {
                let page = self.page(&table.to_string(), cursor).await?;
                self.lookups.apply(page.rows.iter().filter_map(|row| self.source.stored(row)).collect());
                if page.cursor.is_empty() {
                    break;
                }
                cursor = page.cursor;
            }
        }
        Ok(())
    }

    /// Loads the stored values of a looked up table, for rows that a reload may not find.
    pub(crate) async fn learn_values(&mut self, table: &TableName) -> Result<(), ConnectorError> {
        let mut cursor = Vec::new();
        loop {
            let page = self.page(&table.to_string(), cursor).await?;
            for RowUpdate { table, key, change } in page.rows.iter().filter_map(|row| self.source.stored(row)) {
                self.lookups.offer(&table, &key, &change);
            }
            if page.cursor.is_empty() {
                return Ok(());
            }
            cursor = page.cursor;
        }
    }

    /// The stored rows of `table` that have one of `keys`, by key.
    pub(crate) async fn stored_rows(
        &self,
        table: &str,
        keys: &[String],
    ) -> Result<HashMap<String, wire::SourceRow>, ConnectorError> {
        let mut found = HashMap::new();
        for keys in keys.chunks(MAX_KEYS_PER_READ) {
            let (table, keys) = (table.to_owned(), keys.to_vec());
            let request = wire::ReadSourceRowsRequest { table, keys, limit: MAX_ROWS_PER_READ, ..Default::default() };
            found.extend(self.lease.rows(request).await?.rows.into_iter().map(|row| (row.key.clone(), row)));
        }
        Ok(found)
    }

    /// Reads a page of a table's stored rows; of all tables if `table` is empty.
    pub(crate) async fn page(
        &self,
        table: &str,
        cursor: Vec<u8>,
    ) -> Result<wire::ReadSourceRowsResponse, ConnectorError> {
        let table = table.to_owned();
        let request = wire::ReadSourceRowsRequest { table, cursor, limit: MAX_ROWS_PER_READ, ..Default::default() };
        self.lease.rows(request).await
    }

    pub(crate) async fn store(
        &mut self,
        changes: Vec<wire::RowChange>,
        position: S::Position,
    ) -> Result<(), ConnectorError> {
        self.store_as(changes, position, Part::Last).await
    }

    pub(crate) async fn store_as(
        &mut self,
        changes: Vec<wire::RowChange>,
        position: S::Position,
        part: Part,
    ) -> Result<(), ConnectorError> {
        let stored = self.call(changes, position, part).await?;
        if S::REPEATS && stored.outdated > 0 {
            const SKIPPED: &str = "events were skipped as repetitions. That is normal after a restart of Debezium; otherwise \
                                   run `quorate connect verify`";
            (self.listener)(ConnectorEvent::Note(SKIPPED.to_owned()));
        }
        Ok(())
    }

    /// Makes one call to the cluster.
    pub(crate) async fn call(
        &mut self,
        changes: Vec<wire::RowChange>,
        position: S::Position,
        part: Part,
    ) -> Result<wire::IngestStored, ConnectorError> {
        if self.source.has_caught_up(&position) {
            self.interrupted = Interrupted::default();
        }
        let position =
            position.with_whole_joins(self.is_linked && part != Part::WithinChanges && !self.interrupted.joins);
        let mark = PositionUpdate { job: self.job_mark(&position, part), ..self.source.mark(&position) };
        let stored = self.lease.store(changes, mark).await?;
        self.position = position;
        Ok(stored)
    }

    /// Removes the relationships of a table's rows whose state is older than `version`, in a job that the caller must end.
    pub(crate) async fn empty(&mut self, table: &TableName, version: RowVersion) -> Result<(), ConnectorError> {
        self.empty_except(table, version, |_, _| false).await.map(drop)
    }

    /// The same, but keeps the rows that `is_kept` accepts. Returns whether there were any.
    pub(crate) async fn empty_except(
        &mut self,
        table: &TableName,
        version: RowVersion,
        mut is_kept: impl FnMut(&mut S, &wire::SourceRow) -> bool,
    ) -> Result<bool, ConnectorError> {
        let (mut cursor, mut has_kept) = (Vec::new(), false);
        loop {
            let page = self.page(&table.to_string(), cursor).await?;
            let mut gone = Vec::new();
            for row in page.rows.iter().filter(|row| RowVersion { commit: row.version, part: row.part } < version) {
                if is_kept(&mut self.source, row) {
                    has_kept = true;
                } else {
                    let change = Change { version, state: State::Gone };
                    gone.push(RowUpdate { table: table.clone(), key: RowKey::stored(&row.key), change });
                }
            }
            if !gone.is_empty() {
                self.changes_within_job(gone).await?;
            }
            if page.cursor.is_empty() {
                return Ok(has_kept);
            }
            cursor = page.cursor;
        }
    }

    /// Removes a part of what a reconcile did not find.
    pub(crate) async fn sweep(&mut self) -> Result<(), ConnectorError> {
        let Some(sweeping) = &mut self.sweeping else { return Ok(()) };
        let version = self.source.swept_at(&self.position);
        match self.lease.sweep(version, self.confirmed, &mut sweeping.cursor).await? {
            SweepResult::Done => {
                self.sweeping = None;
                self.store(Vec::new(), self.position.clone()).await?;
            }
            SweepResult::More => sweeping.asked = None,
            SweepResult::Asks(asks) => {
                if sweeping.asked.is_none() {
                    (self.listener)(ConnectorEvent::Asks {
                        source: self.source.name().to_owned(),
                        rows: (asks.rows, asks.of_rows),
                        relationships: (asks.relationships, asks.of_relationships),
                        examples: asks.examples,
                    });
                }
                sweeping.asked = Some(Instant::now());
            }
        }
        Ok(())
    }

    /// Whether to derive rows again. Rows whose table is not mapped any more may keep asking for it, hence the pause.
    pub(crate) fn has_retries(&self) -> bool {
        self.lease.counts().retries > 0 && self.retried.is_none_or(|retried| retried.elapsed() > RETRY_PAUSE)
    }

    /// Derives the rows again for which somebody requested another try.
    pub(crate) async fn retry(&mut self) -> Result<(), ConnectorError> {
        self.retried = Some(Instant::now());
        let mut request =
            wire::ReadSourceRowsRequest { only_unapplied: true, limit: MAX_ROWS_PER_READ, ..Default::default() };
        loop {
            let page = self.lease.rows(request.clone()).await?;
            let handed_back = page.rows.iter().filter(|row| row.state() == wire::RowState::Retry);
            let again: Vec<_> = handed_back.filter_map(|row| self.source.stored(row)).collect();
            if !again.is_empty() {
                let part = if page.cursor.is_empty() { Part::Last } else { Part::WithinJob };
                self.changes_as(again, Position::next_step, part).await?;
            }
            if page.cursor.is_empty() {
                return self.end_job().await;
            }
            request.cursor = page.cursor;
        }
    }
}
