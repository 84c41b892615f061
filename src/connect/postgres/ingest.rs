//! Writes the PostgreSQL connector's batches of row changes to the cluster. As the connector's only writer, it also
//! stores the repairs from the background comparison, and runs the *sweep*, which removes stored rows that a new
//! snapshot lacks.

use quorate_io::wall_clock;
use quorate_wire::quorate::v1 as wire;

use super::change_batches::Batch;
use super::ddl_detection::DdlDetector;
use super::initial_load::{OvertakenRows, SnapshotRows};
use super::log_probes::LogProbes;
use super::pgoutput::{Lsn, lsn_text};
use super::position::DatabasePosition;
use super::repairs::DeferredRepairs;
use super::stream_journal::{ComparisonSummary, ScanEnd, StreamJournal, SuspectRows};
use super::tables::{Table, Tables};
use crate::change::RowUpdate;
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::health::{Assessment, Health};
use crate::ingest::{self, Position, Source, SweepProgress};
use crate::mapping::TableName;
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
    /// The repairs that wait for the end of a comparison.
    EndScan(ScanEnd),
    /// The report that the stored position has all changes from before this time of the cluster.
    Current(u64),
}

pub(super) struct Database<'c> {
    pub(super) tables: &'c Tables,
    followed: &'c DdlDetector,
    /// The rows of a snapshot that is still being read, as far as they have changed since.
    pub(super) overtaken: OvertakenRows,
    /// Whether everything before the position is stored, and not only a part of a snapshot.
    pub(super) is_whole: bool,
    /// Whether the last batch ended in the middle of a transaction.
    is_in_transaction: bool,
    /// The end of the server's log when this connector began.
    began_at: Lsn,
    pub(super) deferred: DeferredRepairs,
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
            is_in_transaction: false,
            began_at: server,
            deferred: DeferredRepairs::default(),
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
        PositionUpdate { position: bytes, complete_to, settled_below: position.lsn + 1, progress, ..Default::default() }
    }

    fn open_job(&self) -> Option<wire::JobMark> {
        // Early deletions would deny everybody whose row a transaction deletes, and inserts again in a later part.
        if self.is_in_transaction {
            Some(wire::JobMark::Continues)
        } else {
            (!self.is_whole).then_some(wire::JobMark::Reloads)
        }
    }

    fn has_caught_up(&self, position: &DatabasePosition) -> bool {
        position.lsn >= self.began_at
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
            IngestStep::EndScan(end) => self.end_scan(end).await?,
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
        self.source.deferred.forget_rows(&changes);
        if let Some((tables, _)) = &emptied {
            self.source.journal.emptied(tables);
            self.source.deferred.forget_tables(tables);
        }
        self.source.is_in_transaction = end.is_none();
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
}
