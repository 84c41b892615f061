//! Writes the PostgreSQL connector's batches of row changes to the cluster. As the connector's only writer, it also
//! stores the repairs from the background comparison, and runs the *sweep*, which removes stored rows that a new
//! snapshot lacks.

use quorate_core::model::may_remove_rows;
use quorate_io::wall_clock;
use quorate_wire::quorate::v1 as wire;

use super::change_batches::Batch;
use super::ddl_detection::DdlDetector;
use super::initial_load::{OvertakenRows, SnapshotRows};
use super::log_probes::LogProbes;
use super::pgoutput::{Lsn, lsn_text};
use super::position::DatabasePosition;
use super::stream_journal::{ComparisonSummary, Repairs, StreamJournal, SuspectRows};
use super::tables::{Table, Tables};
use crate::change::{Change, RowUpdate, RowVersion, State};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::health::{Assessment, Health};
use crate::ingest::{self, Position, Source, SweepProgress};
use crate::mapping::TableName;
use crate::row_comparison::RowMatch;
use crate::source_lease::PositionUpdate;

/// The seconds from 1970 to 2000: PostgreSQL counts time from 2000.
const EPOCH_SECONDS: i64 = 946_684_800;

/// The only writer of a database's changes.
pub(super) type DatabaseIngester<'c, C> = ingest::Ingester<'c, C, Database<'c>>;

pub(super) enum IngestStep {
    Batch(Batch),
    Rows(SnapshotRows),
    /// No relevant changes up to this position.
    Advance(Lsn),
    /// A part of the removal of rows that a snapshot did not have.
    Sweep,
    /// Rows to derive again.
    Retry,
    /// Rows that a comparison found different.
    Repair(SuspectRows),
    /// The report that the stored position has all changes from before this time of the cluster.
    Current(u64),
}

pub(super) struct Database<'c> {
    tables: &'c Tables,
    followed: &'c DdlDetector,
    /// The rows of a snapshot that is still being read, as far as they have changed since.
    pub(super) overtaken: OvertakenRows,
    /// Whether everything before the position is stored, and not only a part of a snapshot.
    pub(super) is_whole: bool,
    /// The last known end of the server's log.
    pub(super) server: Lsn,
    pub(super) health: Health,
    /// When the last change was committed, in microseconds since 2000.
    time: Option<i64>,
    /// What the comparison beside the stream has to know.
    pub(super) journal: StreamJournal,
    pub(super) probes: LogProbes,
}

impl<'c> Database<'c> {
    /// A database whose log is known to reach `server`.
    pub(super) fn new(tables: &'c Tables, followed: &'c DdlDetector, server: Lsn) -> Self {
        let overtaken = OvertakenRows::default();
        let journal = StreamJournal::default();
        Self {
            tables,
            followed,
            overtaken,
            is_whole: false,
            server,
            health: Health::default(),
            time: None,
            journal,
            probes: LogProbes::default(),
        }
    }

    /// What the catalog says of the tables.
    pub(super) fn followed(&self) -> &'c DdlDetector {
        self.followed
    }
}

impl Source for Database<'_> {
    type Position = DatabasePosition;

    const REPEATS: bool = false;

    fn name(&self) -> &str {
        self.tables.mapping().source()
    }

    fn mark(&self, position: &DatabasePosition) -> PositionUpdate {
        let committed_at = self.time.map(|time| prost_types::Timestamp {
            seconds: time.div_euclid(1_000_000) + EPOCH_SECONDS,
            nanos: i32::try_from(time.rem_euclid(1_000_000) * 1_000).expect("below a thousand million"),
        });
        let Assessment { trouble, is_reliable } = self.health.assess();
        let progress = wire::SourceProgress {
            position: lsn_text(position.lsn),
            committed_at,
            behind: self.server.saturating_sub(position.lsn),
            trouble: if trouble.is_empty() { self.followed.trouble() } else { trouble },
        };
        let complete_to = if self.is_whole && is_reliable { position.lsn } else { 0 };
        let bytes = DatabasePosition { catalog: self.followed.digest(), ..*position }.to_bytes();
        // Later changes commit here or after, and their versions are greater than their commits' positions.
        PositionUpdate { position: bytes, complete_to, settled_below: position.lsn + 1, progress }
    }

    fn swept_at(&self, position: &DatabasePosition) -> u64 {
        position.snapshot
    }

    fn linked(&self) -> Vec<TableName> {
        self.tables.iter().filter(|table| table.is_linked()).map(Table::name).cloned().collect()
    }

    fn stored(&self, row: &wire::SourceRow) -> Option<RowUpdate> {
        self.tables.stored(row)
    }
}

impl<C: ConnectorApi> DatabaseIngester<'_, C> {
    /// Begins to remove what is not there any more, once all rows of the snapshot are stored.
    pub(super) fn end_load(&mut self) {
        if !self.source.is_whole && self.source.overtaken.are_stored() {
            self.source.is_whole = true;
            self.sweeping = Some(SweepProgress::default());
            (self.listener)(ConnectorEvent::Following { from: lsn_text(self.position.lsn) });
        }
    }

    pub(super) async fn work(&mut self, work: IngestStep) -> Result<(), ConnectorError> {
        self.source.server = self.source.journal.server().max(self.source.server);
        if let Some(ComparisonSummary { rows, repairs }) = self.source.journal.take_ended() {
            let findings = &mut self.lease.findings;
            findings.compared_at = wall_clock().0;
            findings.compared_rows = rows;
            findings.differences = repairs.differences;
        }
        match work {
            IngestStep::Batch(batch) => self.batch(batch).await?,
            IngestStep::Rows(rows) => self.rows(rows).await?,
            IngestStep::Advance(end) => self.store(Vec::new(), self.position.at(end)).await?,
            IngestStep::Sweep => self.sweep().await?,
            IngestStep::Retry => self.retry().await?,
            IngestStep::Repair(rows) => self.repair(rows).await?,
            IngestStep::Current(time_ms) => {
                self.lease.current_at_ms = time_ms;
                self.store(Vec::new(), self.position).await?;
            }
        }
        self.report_unapplied();
        Ok(())
    }

    async fn rows(&mut self, SnapshotRows { table, rows, is_last }: SnapshotRows) -> Result<(), ConnectorError> {
        let mut rows = self.source.overtaken.replace(rows);
        if is_last {
            let mut waiting = self.source.overtaken.take_waiting(&table);
            self.complete(&mut waiting).await?;
            rows.extend(waiting);
        }
        if !rows.is_empty() {
            self.changes(rows, Position::next_step).await?;
        }
        self.source.overtaken.end();
        Ok(())
    }

    async fn batch(&mut self, batch: Batch) -> Result<(), ConnectorError> {
        let Batch { changes, emptied, end, time } = batch;
        let rows = changes.len();
        let changes = changes.into_ordered();
        self.source.journal.changed(changes.iter().map(|row| (&row.table, &row.key)));
        if let Some((tables, _)) = &emptied {
            self.source.journal.emptied(tables);
        }
        let mut changes = self.source.overtaken.remember(changes);
        self.complete(&mut changes).await?;
        self.source.time = Some(time);
        self.changes(changes, |position| end.map_or(position.next_step(), |end| position.at(end))).await?;
        if let Some((tables, version)) = emptied {
            for table in tables {
                self.empty(&table, version).await?;
            }
        }
        if rows > 0 {
            let behind = self.source.server.saturating_sub(self.position.lsn);
            (self.listener)(ConnectorEvent::Stored { position: lsn_text(self.position.lsn), rows, behind });
        }
        Ok(())
    }

    /// Repairs rows that the cluster does not have as the database has them. Those that were right when they were read are
    /// right at this position, too, unless the stream has changed them since.
    async fn repair(&mut self, suspects: SuspectRows) -> Result<(), ConnectorError> {
        let SuspectRows { table, mut rows, removed, answer, .. } = suspects;
        self.source.journal.retain_unchanged(&table, &mut rows);
        // Newer than all that is stored, and older than all that follows; with room for rows that look these up.
        let version = RowVersion { commit: self.position.lsn, part: u64::MAX / 2 };
        let state = |change: Option<Change>| change.map_or(State::Gone, |change| change.state);
        let rows = rows.into_iter().map(|(key, change)| (key, Change { version, state: state(change) })).collect();
        let mut found = self.differing(&table, rows).await?;
        let is_gone = |change: &Change| matches!(change.state, State::Gone);
        if self.sweeping.is_some() {
            // During a reconcile, the sweep removes the rows that are gone, if necessary after a confirmation.
            found.retain(|(_, _, change)| !is_gone(change));
        }
        let gone = found.iter().filter(|(_, _, change)| is_gone(change)).count() as u64;
        let wire::SourceCounts { applied, parked, dead, retries, .. } = *self.lease.counts();
        let all = applied + parked + dead + retries + removed;
        if gone > 0 && !may_remove_rows(removed + gone, all) {
            let gone = removed + gone;
            return Err(ConnectorError::Altered(format!(
                "{gone} or more of {all} rows are not in the database any more"
            )));
        }
        let differences = found.iter().filter(|(found, ..)| *found == RowMatch::Different).count() as u64;
        if differences > 0 {
            let message = format!("{table}: {differences} rows were not as in the database, and are repaired");
            (self.listener)(ConnectorEvent::Note(message));
        }
        if !found.is_empty() {
            let changes =
                found.into_iter().map(|(_, key, change)| RowUpdate { table: table.clone(), key, change }).collect();
            self.changes(changes, Position::next_step).await?;
        }
        // Nobody waits for the result if the comparison has ended.
        let _ = answer.send(Repairs { differences, removed: gone });
        Ok(())
    }
}
