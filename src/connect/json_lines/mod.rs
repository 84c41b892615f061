//! The connector that imports relationships from a JSON Lines file, for any program that can write such a file:
//! `{"key":"7","version":17,"relationships":["document:a#viewer@user:b"]}`.
//!
//! Each line is the newest state of one row. The program that writes the file decides what a row is. Since lines have a
//! key and a version, they may be repeated and in any order. An empty list of relationships means that the row is
//! deleted. A file with all rows is one job; other lines do not show which of them belong together.

mod large_line;
mod line;
mod reader;
mod rewrite_detection;
mod shortened_rows;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use line::LineChange;
use quorate_core::model::Tuple;
use quorate_wire::quorate::v1 as wire;
use reader::{Line, LineReader, LineText};
use serde::Serialize;
use shortened_rows::ShortenedRows;
use tokio_util::sync::CancellationToken;

use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::mapping::Mapping;
use crate::retry::{AttemptProgress, Connector, follow_with_retries};
use crate::row_relationships::{PREFERRED_CALL_ROWS, calls};
use crate::source_lease::{PositionUpdate, REPORT_INTERVAL, SourceClaim, SourceLease, SweepResult};
use crate::source_registration::Registration;

/// The table name under which the rows of lines are stored.
const TABLE: &str = "lines";

/// Reads a relationship as the command line writes it.
pub type Parse = fn(&str) -> Result<Tuple, String>;

#[derive(Debug, Clone)]
pub struct JsonLinesConnector {
    /// The file; `-` is standard input.
    pub file: PathBuf,
    /// Which relations the lines may give.
    pub mapping: Arc<Mapping>,
    /// The claim of the process that reads them.
    pub claim: SourceClaim,
    /// Reads a relationship.
    pub parse: Parse,
    /// The file has all rows: rows that are not in it are removed.
    pub is_full: bool,
    /// Wait for more at the end of the file.
    pub follows: bool,
}

/// The position that is stored with rows. No run continues from it: it only differs for each call that stores rows.
#[derive(Debug, Clone, Copy, Serialize)]
struct Position {
    epoch: u64,
    call: u64,
    /// The number of the last line that is stored, for people.
    line: u64,
}

impl Position {
    fn to_bytes(self) -> Vec<u8> {
        serde_json::to_vec(&self).expect("numbers are always JSON")
    }

    fn text(self) -> String {
        format!("line {}", self.line)
    }
}

impl JsonLinesConnector {
    /// Stores the lines of the file. With `follows`, runs until `stop`, waits while another connector has the source,
    /// and continues after temporary failures. Standard input can be read only once, so its first failure is final.
    pub async fn follow<C: ConnectorApi>(
        self,
        cluster: &C,
        listener: EventListener<'_>,
        stop: &CancellationToken,
    ) -> Result<(), ConnectorError> {
        if self.follows && self.file != Path::new("-") {
            return follow_with_retries(self, None, cluster, listener, stop).await;
        }
        self.attempt(cluster, listener, stop, None, &mut AttemptProgress::default()).await
    }
}

impl Connector for JsonLinesConnector {
    fn claim(&mut self) -> &mut SourceClaim {
        &mut self.claim
    }

    async fn attempt<C: ConnectorApi>(
        &self,
        cluster: &C,
        listener: EventListener<'_>,
        stop: &CancellationToken,
        _again: Option<&str>,
        progress: &mut AttemptProgress,
    ) -> Result<(), ConnectorError> {
        let registration = Registration::prepare(cluster, &self.mapping, &mut progress.is_registered).await?;
        let mapping = blake3::hash(self.mapping.canonical().as_bytes()).as_bytes().to_vec();
        let (mut lease, opened) =
            registration.open(cluster, &self.claim, mapping, "lines".to_owned(), &mut progress.has_opened).await?;
        lease.listener = Some(listener);
        let position = Position { epoch: lease.epoch(), call: 0, line: 0 };
        let mut session = Session { job: self, lease, listener, position, shortened: ShortenedRows::default() };
        // An invalid line stays invalid, so it ends the run, whatever was read before.
        let ended = session.run(&opened, stop).await;
        let parked = session.lease.counts().parked;
        let dead = session.lease.counts().dead;
        if (parked, dead) != (0, 0) {
            listener(ConnectorEvent::Unapplied { source: self.mapping.source().to_owned(), parked, dead });
        }
        session.lease.release().await;
        ended
    }
}

/// Whether rows may be missing that no further line says: something changed since they were stored, or a run with all
/// rows was not finished.
fn lacks_rows(opened: &wire::SourceOpened) -> bool {
    let counts = opened.counts.unwrap_or_default();
    let is_empty = counts.applied + counts.parked + counts.dead + counts.retries == 0;
    is_due(opened) && !(is_empty && opened.reasons().all(|reason| reason == wire::ReconcileReason::New))
}

fn is_due(opened: &wire::SourceOpened) -> bool {
    matches!(opened.phase(), wire::ReconcilePhase::Due | wire::ReconcilePhase::Sending)
}

/// One run of the connector, while it holds the lease on the source.
struct Session<'j, 'c, C> {
    job: &'j JsonLinesConnector,
    lease: SourceLease<'c, C>,
    listener: EventListener<'j>,
    position: Position,
    shortened: ShortenedRows,
}

impl<C: ConnectorApi> Session<'_, '_, C> {
    async fn run(&mut self, opened: &wire::SourceOpened, stop: &CancellationToken) -> Result<(), ConnectorError> {
        let is_due = is_due(opened);
        if lacks_rows(opened) && !self.job.is_full {
            let message = "rows may be missing for good: write all rows to a file, and read it with --full";
            return Err(ConnectorError::Setup(message.to_owned()));
        }
        // Opens the file before a reconcile can begin, which only the file's lines could complete.
        let mut reader = LineReader::open(&self.job.file, self.job.follows).await.map_err(ConnectorError::Setup)?;
        if is_due || self.job.is_full {
            self.lease.begin_reconcile(self.position.to_bytes()).await?;
        }
        if (is_due || opened.phase() == wire::ReconcilePhase::Sweeping) && !self.job.is_full {
            self.sweep(stop).await?;
        } else if self.lease.has_job() && !self.job.is_full {
            // An earlier run has stored all rows, and died before their publication.
            self.store(Vec::new()).await?;
        }
        self.read_shortened_rows().await?;
        let mut retries = self.lease.counts().retries;
        loop {
            // Somebody has run `sources retry`, and only the file has the lines of those rows.
            if std::mem::replace(&mut retries, self.lease.counts().retries) < retries {
                reader.rewind().await;
            }
            if self.shortened.is_poll_due() {
                self.find_incomplete_row().await?;
            }
            let since = Instant::now();
            let lines = tokio::select! {
                // After a stop during the sweep, no line may end its job.
                biased;
                () = stop.cancelled() => return Ok(()),
                lines = reader.next(PREFERRED_CALL_ROWS) => lines,
                () = tokio::time::sleep(self.lease.heartbeat().min(REPORT_INTERVAL)) => {
                    self.idle(&reader, since).await?;
                    continue;
                }
            };
            let read = match lines.and_then(|lines| Ok((self.changes(&lines)?, lines))) {
                Ok((_, lines)) if lines.is_empty() => None,
                Ok(read) => Some(read),
                Err(_) if reader.is_overwritten().await => None,
                Err(text) => return Err(ConnectorError::Setup(format!("{}: {text}", self.job.file.display()))),
            };
            match read {
                Some((changes, lines)) => {
                    self.store_lines(changes, &lines).await?;
                    if self.lease.is_report_due()
                        && self.shortened.has_all_restrictions()
                        && let Ok(Some(at)) = reader.current_at(None).await
                    {
                        self.lease.report_current(at, false).await?;
                    }
                }
                // What is under the file's name now may have further lines.
                None if self.job.follows => {
                    reader = LineReader::open(&self.job.file, true).await.map_err(ConnectorError::Setup)?;
                }
                None => break,
            }
        }
        if self.job.is_full {
            self.sweep(stop).await?;
            self.read_shortened_rows().await?;
        }
        match reader.current_at(None).await {
            Ok(Some(at)) if !stop.is_cancelled() && self.shortened.has_all_restrictions() => {
                self.lease.report_last(at).await
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Renews the lease, and reports that the source is current, while no line has come `since` that time.
    async fn idle(&mut self, reader: &LineReader, since: Instant) -> Result<(), ConnectorError> {
        let current = if self.lease.has_max_silence() { reader.current_at(Some(since)).await } else { Ok(None) };
        let is_heartbeat_due = self.lease.silence() >= self.lease.heartbeat();
        match current {
            Err(trouble) if is_heartbeat_due => {
                (self.listener)(ConnectorEvent::Note(trouble.clone()));
                return self.lease.wait_for(trouble).await;
            }
            Ok(Some(at)) if self.shortened.has_all_restrictions() => self.lease.report_current(at, false).await?,
            Ok(_) | Err(_) => {}
        }
        if is_heartbeat_due { self.store(Vec::new()).await } else { Ok(()) }
    }

    /// The change of each row in `lines`: that with the greatest version, wherever its line is.
    fn changes(&self, lines: &[Line]) -> Result<Vec<LineChange>, String> {
        let mut rows: HashMap<String, LineChange> = HashMap::new();
        let relations = self.job.mapping.relations();
        for Line { text, number } in lines.iter().filter(|line| line.text != LineText::Whole(String::new())) {
            let row = self.job.change(text, &relations).map_err(|text| format!("line {number}: {text}"))?;
            if rows.get(&row.change.key).is_none_or(|other| other.change.version < row.change.version) {
                rows.insert(row.change.key.clone(), row);
            }
        }
        Ok(rows.into_values().collect())
    }

    async fn store_lines(&mut self, mut rows: Vec<LineChange>, lines: &[Line]) -> Result<(), ConnectorError> {
        self.shorten_large_rows(&mut rows).await?;
        let shortened_keys = self.shortened.keys_among(&rows);
        let mut calls = calls(rows.into_iter().map(|row| row.change).collect());
        let last = calls.pop().unwrap_or_default();
        for call in calls {
            self.store(call).await?;
        }
        self.position.line = lines.last().map_or(self.position.line, |line| line.number);
        self.store(last).await?;
        (self.listener)(ConnectorEvent::Stored { position: self.position.text(), rows: lines.len(), behind: 0 });
        self.update_shortened_rows(&shortened_keys).await
    }

    async fn store(&mut self, changes: Vec<wire::RowChange>) -> Result<(), ConnectorError> {
        self.store_as(changes, if self.job.is_full { wire::JobMark::Reloads } else { wire::JobMark::Ends }).await
    }

    async fn store_as(&mut self, changes: Vec<wire::RowChange>, job: wire::JobMark) -> Result<(), ConnectorError> {
        self.position.call += u64::from(!changes.is_empty());
        let (position, trouble) = (self.position.text(), self.shortened.trouble());
        let progress = wire::SourceProgress { position, trouble, ..wire::SourceProgress::default() };
        let mark = PositionUpdate { position: self.position.to_bytes(), progress, job, ..PositionUpdate::default() };
        self.lease.store(changes, mark).await.map(drop)
    }

    /// Removes rows that were not sent again, and ends the job. If somebody must confirm the removal, waits for that.
    async fn sweep(&mut self, stop: &CancellationToken) -> Result<(), ConnectorError> {
        let mut cursor = Vec::new();
        let mut was_reported = false;
        while !stop.is_cancelled() {
            match self.lease.sweep(0, false, &mut cursor).await? {
                SweepResult::Done => return self.store_as(Vec::new(), wire::JobMark::Ends).await,
                SweepResult::More => {}
                SweepResult::Asks(asks) => {
                    let is_first = !std::mem::replace(&mut was_reported, true);
                    if is_first {
                        (self.listener)(ConnectorEvent::Asks {
                            source: self.job.mapping.source().to_owned(),
                            rows: (asks.rows, asks.of_rows),
                            relationships: (asks.relationships, asks.of_relationships),
                            examples: asks.examples,
                        });
                    }
                    if is_first || self.lease.silence() > self.lease.heartbeat() {
                        self.lease.keep().await?;
                    }
                    tokio::select! {
                        () = stop.cancelled() => {}
                        () = tokio::time::sleep(Duration::from_secs(1)) => {}
                    }
                }
            }
        }
        Ok(())
    }
}
