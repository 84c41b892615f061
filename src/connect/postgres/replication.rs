//! The PostgreSQL connector's streaming loop: reads changes from logical replication while earlier ones are written to
//! the cluster, and confirms the stored position to the server.

use std::future::Future;
use std::pin::Pin;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::change_batches::BatchBuilder;
use super::connection::{Connection, Message};
use super::error::PostgresError;
use super::ingest::{DatabaseIngester, IngestStep};
use super::initial_load::SnapshotRows;
use super::pgoutput::{Lsn, ReplicationMessage, confirmation};
use super::stream_journal::StreamJournal;
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::health::Duty;
use crate::ingest::SweepProgress;

/// The shortest interval between calls that store only a new position, while other tables make the server's log grow.
const MIN_ADVANCE_INTERVAL: Duration = Duration::from_millis(500);
/// The longest interval between confirmations to the server.
const MAX_CONFIRM_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Replication {
    connection: Connection,
    builder: BatchBuilder,
    journal: StreamJournal,
    /// The server has sent everything relevant before this position.
    sent: Lsn,
    /// Whether the server waits for a confirmation that this is stored, as it does when it shuts down.
    is_asked: bool,
    /// The rows of a snapshot, until all of them are stored.
    rows: Option<mpsc::Receiver<SnapshotRows>>,
    /// The next of them, and whether the last work was for them: the rows and their changes take turns.
    read: Option<SnapshotRows>,
    was_read: bool,
    until: Option<Lsn>,
    /// The position that the cluster has stored.
    stored: Lsn,
    /// The time of the last confirmation to the server.
    confirmed: Instant,
    /// When the server last said how far it is.
    heard: Instant,
    /// When the server last sent anything, or was not listened to.
    received: Instant,
}

/// A write to the cluster in progress. Hands the ingester back when it ends.
type UnderWay<'c, C> = Pin<Box<dyn Future<Output = (DatabaseIngester<'c, C>, Result<(), ConnectorError>)> + Send + 'c>>;

fn begin<'c, C: ConnectorApi>(mut ingester: DatabaseIngester<'c, C>, work: IngestStep) -> UnderWay<'c, C> {
    Box::pin(async move {
        let done = ingester.work(work).await;
        (ingester, done)
    })
}

impl Replication {
    /// A replication that began at `start`. It ends once everything before `until` is stored.
    pub(super) fn new(
        connection: Connection,
        builder: BatchBuilder,
        journal: StreamJournal,
        start: Lsn,
        until: Option<Lsn>,
    ) -> Self {
        let confirmed = Instant::now();
        let heard = Instant::now();
        let rows = None;
        let read = None;
        let was_read = false;
        let sent = start;
        let stored = start;
        let is_asked = false;
        let received = heard;
        Self {
            connection,
            builder,
            journal,
            sent,
            is_asked,
            rows,
            read,
            was_read,
            until,
            stored,
            confirmed,
            heard,
            received,
        }
    }

    /// Also stores `rows`, which are as they were at the start.
    pub(super) fn with_rows(self, rows: Option<mpsc::Receiver<SnapshotRows>>) -> Self {
        Self { rows, ..self }
    }

    /// Reads and stores changes at the same time. Returns after it is stopped and the work in progress is stored.
    pub(super) async fn run<'c, C: ConnectorApi>(
        mut self,
        ingester: DatabaseIngester<'c, C>,
        stop: &CancellationToken,
    ) -> Result<DatabaseIngester<'c, C>, ConnectorError> {
        let health = ingester.source.health.clone();
        let mut idle = Some(ingester);
        let mut under_way: Option<UnderWay<'c, C>> = None;
        let mut ticks = tokio::time::interval(Duration::from_millis(100));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            if !self.builder.has_room() {
                self.received = Instant::now();
            }
            // A new connection is no remedy for silence: a server that is busy with a large transaction would begin it again.
            health.renew(Duty::Stream, self.received);
            if let Some(mut ingester) = idle.take() {
                if stop.is_cancelled() || self.is_done(&ingester) {
                    self.confirm().await?;
                    self.connection.close().await;
                    return Ok(ingester);
                }
                ingester.source.server = self.sent.max(ingester.source.server);
                if self.builder.take_redefined() {
                    ingester.source.followed().poll_soon();
                }
                if self.is_asked && self.builder.is_empty() && self.sent <= ingester.position.lsn {
                    self.is_asked = false;
                    self.confirm().await?;
                }
                ingester.end_load();
                match self.next(&ingester) {
                    Some(work) => under_way = Some(begin(ingester, work)),
                    None => idle = Some(ingester),
                }
            }
            tokio::select! {
                biased;
                (ingester, done) = finished(&mut under_way) => {
                    under_way = None;
                    done?;
                    self.stored = ingester.position.lsn;
                    self.confirm().await?;
                    idle = Some(ingester);
                }
                // Before the changes, which may never end.
                rows = next_rows(&mut self.rows), if self.read.is_none() => match rows {
                    Some(rows) => self.read = Some(rows),
                    None => self.rows = None,
                },
                message = self.connection.message(), if self.builder.has_room() => {
                    message.and_then(|message| self.receive(message)).map_err(stream_failure)?;
                }
                () = self.journal.submitted() => {}
                // Also runs during long work: the server closes a connection that is silent for a minute.
                _ = ticks.tick() => if self.confirmed.elapsed() > MAX_CONFIRM_INTERVAL { self.confirm().await? },
            }
        }
    }

    fn is_done<C: ConnectorApi>(&self, ingester: &DatabaseIngester<'_, C>) -> bool {
        let is_complete = || {
            ingester.source.is_whole && ingester.sweeping.is_none() && ingester.source.followed().requests().is_idle()
        };
        self.until.is_some_and(|until| ingester.position.lsn >= until) && is_complete() && !ingester.lease.has_job()
    }

    fn next<C: ConnectorApi>(&mut self, ingester: &DatabaseIngester<'_, C>) -> Option<IngestStep> {
        if let Some(rows) = self.journal.take(ingester.position.lsn) {
            return Some(IngestStep::Repair(rows));
        }
        if let Some(end) = self.journal.take_scan_end() {
            return Some(IngestStep::EndScan(end));
        }
        if let Some(time_ms) = ingester.source.probes.take_reached(ingester.position.lsn)
            && !ingester.source.followed().has_gap()
            && ingester.source.health.assess().is_reliable
        {
            return Some(IngestStep::Current(time_ms));
        }
        // The changes of more rows are only remembered once some of the tables are read.
        let overtaken = &ingester.source.overtaken;
        // A table can be truncated only after it was read: its rows that still wait here are older, and go first.
        let is_early = self.builder.empties_next() && overtaken.is_reading();
        let has_batch = overtaken.has_room() && self.builder.has_batch() && !is_early;
        if let Some(rows) = self.read.take_if(|_| !self.was_read || !has_batch) {
            self.was_read = true;
            return Some(IngestStep::Rows(rows));
        }
        self.was_read = false;
        if has_batch {
            return self.builder.take().map(IngestStep::Batch);
        }
        let silence = ingester.lease.silence();
        if self.builder.is_empty() {
            let is_ahead = self.sent > ingester.position.lsn;
            let ends_silence =
                ingester.lease.has_max_silence() && self.journal.has_page() && ingester.source.followed().has_gap();
            if is_ahead && (self.is_asked || ends_silence || silence > MIN_ADVANCE_INTERVAL) {
                return Some(IngestStep::Advance(self.sent));
            }
        }
        if ingester.has_retries() {
            return Some(IngestStep::Retry);
        }
        if ingester.sweeping.as_ref().is_some_and(SweepProgress::is_due) {
            return Some(IngestStep::Sweep);
        }
        (silence > ingester.lease.heartbeat() && self.builder.is_empty())
            .then_some(IngestStep::Advance(ingester.position.lsn))
    }

    fn receive(&mut self, message: Message) -> Result<(), PostgresError> {
        self.received = Instant::now();
        match message.tag {
            b'd' => match ReplicationMessage::read(&message.body)? {
                ReplicationMessage::Data(data) => {
                    self.journal.streamed(data);
                    self.builder.read(data)?;
                }
                ReplicationMessage::KeepAlive { end, wants_answer } => {
                    self.heard = Instant::now();
                    self.sent = self.sent.max(end);
                    self.is_asked |= wants_answer;
                }
            },
            b'c' => {
                let error = std::io::Error::other("the server ended the replication");
                return Err(PostgresError::Connection { address: "the server".to_owned(), error });
            }
            _ => {}
        }
        Ok(())
    }

    async fn confirm(&mut self) -> Result<(), PostgresError> {
        self.confirmed = Instant::now();
        // While the server reads a long log without relevant changes, it does not say by itself how far it is.
        let asks = self.heard.elapsed() > MAX_CONFIRM_INTERVAL;
        self.connection.send(b'd', &confirmation(self.stored, asks)).await
    }
}

/// Classifies an error of the stream. The server decodes its log with the catalog of that time, so no repair helps against
/// what it refuses there: a publication that was missing then, bytes that are no text, a file of the log that is gone.
pub(super) fn stream_failure(error: PostgresError) -> ConnectorError {
    const UNDEFINED_FILE: &str = "58P01";
    match &error {
        PostgresError::Refused { .. } if !error.is_transient() || error.is(UNDEFINED_FILE) => {
            ConnectorError::Stuck(format!("the database cannot send its next change: {error}"))
        }
        // A lack of memory or disk space may pass, or come with one transaction.
        PostgresError::Refused { code, .. } if !code.starts_with("53") && !code.starts_with("58") => error.into(),
        PostgresError::Refused { .. } | PostgresError::Protocol(_) => {
            ConnectorError::Later(format!("{error}; if this repeats, restart the connector with --reconcile"))
        }
        PostgresError::Connection { .. }
        | PostgresError::Moved(_)
        | PostgresError::Superseded
        | PostgresError::CountsAsStandby
        | PostgresError::Setup(_)
        | PostgresError::Altered(_) => error.into(),
    }
}

/// The next rows of the snapshot; `None` after the last. Waits forever if none is read.
async fn next_rows(rows: &mut Option<mpsc::Receiver<SnapshotRows>>) -> Option<SnapshotRows> {
    match rows {
        Some(rows) => rows.recv().await,
        None => std::future::pending().await,
    }
}

/// Waits for the work in progress; forever if there is none.
async fn finished<'c, C>(
    under_way: &mut Option<UnderWay<'c, C>>,
) -> (DatabaseIngester<'c, C>, Result<(), ConnectorError>) {
    match under_way {
        Some(work) => work.await,
        None => std::future::pending().await,
    }
}
