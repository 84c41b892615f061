//! The connector that imports relationships from a JSON Lines file, for any program that can write such a file:
//! `{"key":"7","version":17,"relationships":["document:a#viewer@user:b"]}`.
//!
//! Each line is the newest state of one row. The program that writes the file decides what a row is. Since lines have a
//! key and a version, they may be repeated and in any order. An empty list of relationships means that the row is
//! deleted.

mod reader;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::model::{RelationName, Tuple, TypeName};
use quorate_wire::quorate::v1::{self as wire, row_change};
use reader::{FilePosition, LineReader};
use serde::Deserialize;
use tokio_util::sync::CancellationToken;

use crate::cluster_api::ConnectorApi;
use crate::derived_row::{DerivedRow, UnusableAttribute};
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::mapping::{Mapping, RowError};
use crate::retry::{AttemptProgress, Connector, follow_with_retries};
use crate::row_relationships::{PREFERRED_CALL_ROWS, calls};
use crate::source_lease::{PositionUpdate, SourceClaim, SourceLease, SweepResult};
use crate::source_registration::Registration;

/// The table name under which the rows of lines are stored.
const TABLE: &str = "lines";

/// Reads a relationship as the command line writes it.
pub type Parse = fn(&str) -> Result<Tuple, String>;

/// The relations that lines may give.
type Relations = BTreeSet<(TypeName, RelationName)>;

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

/// The result of reading a file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReadSummary {
    pub lines: u64,
    /// Lines that were older than the stored state of their row.
    pub outdated: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    key: String,
    version: u64,
    relationships: Vec<String>,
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
        self.run(cluster, listener, stop).await.map(drop)
    }

    /// Stores the lines of the file, continuing where the last run ended.
    pub async fn run<C: ConnectorApi>(
        &self,
        cluster: &C,
        listener: EventListener<'_>,
        stop: &CancellationToken,
    ) -> Result<ReadSummary, ConnectorError> {
        self.run_again(cluster, listener, stop, &mut false).await
    }

    async fn run_again<C: ConnectorApi>(
        &self,
        cluster: &C,
        listener: EventListener<'_>,
        stop: &CancellationToken,
        is_registered: &mut bool,
    ) -> Result<ReadSummary, ConnectorError> {
        let registration = Registration::prepare(cluster, &self.mapping, is_registered).await?;
        let mapping = blake3::hash(self.mapping.canonical().as_bytes()).as_bytes().to_vec();
        let (lease, opened) = registration.open(cluster, &self.claim, mapping, "lines".to_owned()).await?;
        let mut session = Session { job: self, lease, listener, done: ReadSummary::default() };
        let ended = session.run(&opened, stop).await;
        let parked = session.lease.counts().parked;
        let dead = session.lease.counts().dead;
        if (parked, dead) != (0, 0) {
            listener(ConnectorEvent::Unapplied { source: self.mapping.source().to_owned(), parked, dead });
        }
        let Session { lease, done, .. } = session;
        lease.release().await;
        ended.map(|()| done)
    }

    /// The change of a row that a line describes. It may only give relationships of `relations`.
    fn change(&self, text: &str, relations: &Relations) -> Result<wire::RowChange, String> {
        let Line { key, version, relationships } = serde_json::from_str(text).map_err(|error| {
            format!("{error}; write {{\"key\":\"…\",\"version\":1,\"relationships\":[\"document:a#viewer@user:b\"]}}")
        })?;
        if key.is_empty() || key.len() > 1_000 || key.contains('\0') || version == 0 {
            return Err("a key has 1 to 1000 bytes, none of them zero, and a version is greater than 0".to_owned());
        }
        let is_mapped = |Tuple { key, .. }: &Tuple| {
            relations.iter().any(|known| (&known.0, &known.1) == (&key.resource.object_type, &key.relation))
        };
        let mut row = DerivedRow::default();
        for text in &relationships {
            match (self.parse)(text) {
                Ok(tuple) => row.made.push(tuple),
                Err(reason) => self.add_unreadable(text, RowError(reason), &mut row),
            }
        }
        if let Some(Tuple { key, .. }) = row.made.iter().find(|tuple| !row.has_failed() && !is_mapped(tuple)) {
            let of = &key.resource.object_type;
            return Err(format!("{of}#{} is not in the `relations` of the mapping; add it there", key.relation));
        }
        row.made.retain(is_mapped);
        row.uncertain.retain(is_mapped);
        let change =
            if relationships.is_empty() { row_change::Change::Gone(wire::RowGone {}) } else { row.into_change() };
        let table = TABLE.to_owned();
        Ok(wire::RowChange { table, key, version, part: 0, change: Some(change), content: Vec::new() })
    }

    /// Adds what can be told of a relationship that cannot be read: its attribute, or its names without the brackets.
    fn add_unreadable(&self, text: &str, error: RowError, row: &mut DerivedRow) {
        let (head, subject) = text.split_once('@').unwrap_or((text, ""));
        if let Ok(Tuple { key, .. }) = (self.parse)(&format!("{head}@bool:true"))
            && let Some(of) = self.mapping.attribute(&key.resource.object_type, &key.relation)
        {
            return row.fail_attribute(UnusableAttribute { holder: key.resource, name: key.relation, of }, error);
        }
        let bare = subject.split_once('[').and_then(|(subject, _)| (self.parse)(&format!("{head}@{subject}")).ok());
        row.uncertain.extend(bare);
        row.fail_relationship(error);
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
        // An invalid line stays invalid, so it ends the run, whatever was read before.
        self.run_again(cluster, listener, stop, &mut progress.is_registered).await.map(drop)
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
    done: ReadSummary,
}

impl<C: ConnectorApi> Session<'_, '_, C> {
    async fn run(&mut self, opened: &wire::SourceOpened, stop: &CancellationToken) -> Result<(), ConnectorError> {
        let is_due = is_due(opened);
        if lacks_rows(opened) && !self.job.is_full {
            let message = "rows may be missing for good: write all rows to a file, and read it with --full";
            return Err(ConnectorError::Setup(message.to_owned()));
        }
        let position =
            if is_due || self.job.is_full { FilePosition::default() } else { FilePosition::read(&opened.position) };
        let mut position = position.in_epoch(self.lease.epoch());
        // Opens the file before a reconcile can begin, which only the file's lines could complete.
        let mut reader =
            LineReader::open(&self.job.file, &mut position, self.job.follows).await.map_err(ConnectorError::Setup)?;
        if is_due || self.job.is_full {
            self.lease.begin_reconcile(position.next_step().to_bytes()).await?;
            position = position.next_step();
        }
        if (is_due || opened.phase() == wire::ReconcilePhase::Sweeping) && !self.job.is_full {
            self.sweep(stop).await?;
        }
        loop {
            let lines = tokio::select! {
                () = stop.cancelled() => return Ok(()),
                lines = reader.next(PREFERRED_CALL_ROWS) => {
                    lines.map_err(|text| ConnectorError::Setup(format!("{}: {text}", self.job.file.display())))?
                }
                () = tokio::time::sleep(self.lease.heartbeat()) => {
                    self.store(Vec::new(), &position).await?;
                    continue;
                }
            };
            if lines.is_empty() && self.job.follows {
                // A file that has replaced this one under its name may have further lines.
                reader = LineReader::open(&self.job.file, &mut position, true).await.map_err(ConnectorError::Setup)?;
                continue;
            }
            if lines.is_empty() {
                break;
            }
            self.lines(lines, &mut position).await?;
        }
        if self.job.is_full { self.sweep(stop).await } else { Ok(()) }
    }

    async fn lines(&mut self, lines: Vec<reader::Line>, position: &mut FilePosition) -> Result<(), ConnectorError> {
        // Keeps each row once, with the greatest version, wherever that line is.
        let mut rows: HashMap<String, wire::RowChange> = HashMap::new();
        let Some(end) = lines.last().map(|line| line.end) else { return Ok(()) };
        let relations = self.job.mapping.relations();
        for line in lines.iter().filter(|line| !line.text.is_empty()) {
            let change = self.job.change(&line.text, &relations).map_err(|text| {
                ConnectorError::Setup(format!("{}, line {}: {text}", self.job.file.display(), line.end.lines))
            })?;
            match rows.get(&change.key) {
                Some(other) if other.version >= change.version => {}
                _ => _ = rows.insert(change.key.clone(), change),
            }
        }
        let mut calls = calls(rows.into_values().collect());
        let last = calls.pop().unwrap_or_default();
        for call in calls {
            *position = position.next_step();
            self.store(call, position).await?;
        }
        *position = position.at(end);
        self.store(last, position).await?;
        self.done.lines += lines.len() as u64;
        (self.listener)(ConnectorEvent::Stored { position: position.to_string(), rows: lines.len(), behind: 0 });
        Ok(())
    }

    async fn store(&mut self, changes: Vec<wire::RowChange>, position: &FilePosition) -> Result<(), ConnectorError> {
        let progress = wire::SourceProgress { position: position.to_string(), ..wire::SourceProgress::default() };
        let mark = PositionUpdate { position: position.to_bytes(), progress, ..PositionUpdate::default() };
        self.done.outdated += self.lease.store(changes, mark).await?.outdated;
        Ok(())
    }

    /// Removes rows that were not sent again. If somebody must confirm it, waits for that.
    async fn sweep(&mut self, stop: &CancellationToken) -> Result<(), ConnectorError> {
        let mut cursor = Vec::new();
        let mut was_reported = false;
        while !stop.is_cancelled() {
            match self.lease.sweep(0, false, &mut cursor).await? {
                SweepResult::Done => return Ok(()),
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
