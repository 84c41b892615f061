//! The PostgreSQL connector's anti-entropy scan: repeatedly compares all rows of the database with the cluster's
//! copies, in parallel with the replication stream. It repairs any change that the stream missed: see `repairs`.
//!
//! Each table is compared from both sides, page by page: the rows of the cluster are looked for in the database, which
//! finds those that are gone or differ; then the keys of the database are looked for in the cluster, which finds those
//! that are missing; those that the first side has met need no second look. Rows that seem to differ go to the task
//! that writes the stream's changes, which compares them again at its own position and repairs them there: see
//! [`StreamJournal`]. So a repair never restores a relationship that the stream has just deleted.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use quorate_wire::quorate::v1 as wire;
use tokio::sync::{oneshot, watch};

use super::address::Address;
use super::comparison_page::{PageReader, log_end, visible};
use super::comparison_requests::{ComparisonRequest, ComparisonRequests};
use super::connection::{Connection, Purpose};
use super::ddl_detection::DdlDetector;
use super::error::PostgresError;
use super::session::Session;
use super::stream_journal::{ComparisonSummary, PageState, Repairs, StreamJournal, SuspectRows};
use super::stream_server;
use super::tables::{Table, Tables};
use crate::change::{Change, RowVersion};
use crate::cluster_api::{ClusterError, ConnectorApi};
use crate::events::{ConnectorEvent, EventListener};
use crate::health::{Duty, Health};
use crate::row::RowKey;
use crate::row_comparison::RowMatch;
use crate::row_lookups::RowLookups;
use crate::row_relationships::row_change;
use crate::source_lease::ClusterTime;

/// The rows of a page. Where rows look something up, the writer compares all of them, so pages are smaller.
const PAGE_ROWS: usize = 2_000;
const LINKED_PAGE_ROWS: usize = 1_000;
/// The rows of a page of an urgent scan: the most that the cluster returns in one call.
const URGENT_PAGE_ROWS: usize = 10_000;
/// The most keys that the cluster takes in one call.
const MAX_KEYS_PER_CALL: usize = 1_000;
/// The most keys of a table that are remembered from the first side, eight bytes each. The cluster is asked for the others.
const MAX_KNOWN_KEYS: usize = 4 << 20;
const MAX_URGENT_KNOWN_KEYS: usize = 16 << 20;
/// The rows of one side that are read in a second: a million rows take less than ten minutes, and less than 2 % of a core.
const ROWS_PER_SECOND: u32 = 4_000;
/// The least time between the beginnings of two passes.
const MIN_PASS_INTERVAL: Duration = Duration::from_secs(5);
/// How often the server is asked how far its log is.
const LOG_END_INTERVAL: Duration = Duration::from_secs(1);
/// How often a page is read again that lacks a transaction, and the pause before.
const PAGE_ATTEMPTS: usize = 3;
const PAGE_RETRY_PAUSE: Duration = Duration::from_millis(100);
const ERROR_PAUSE: Duration = Duration::from_secs(2);

/// Why a page could not be compared. It is tried again.
#[derive(Debug, thiserror::Error)]
enum PageError {
    #[error(transparent)]
    Postgres(#[from] PostgresError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("the connector has stopped writing")]
    Over,
}

/// The comparison of a database that is followed.
pub(super) struct RowComparison<'c, C> {
    pub(super) address: &'c Address,
    pub(super) stream: &'c Session,
    pub(super) health: &'c Health,
    pub(super) tables: &'c Tables,
    pub(super) cluster: &'c C,
    pub(super) journal: StreamJournal,
    pub(super) requests: ComparisonRequests,
    pub(super) catalog: &'c DdlDetector,
    /// `None` while the source has no maximum silence.
    pub(super) cluster_time: watch::Receiver<Option<ClusterTime>>,
    /// Whether rows are compared at all; otherwise, only the end of the server's log is read.
    pub(super) is_on: bool,
    pub(super) listener: EventListener<'c>,
}

struct TableScan<'t> {
    table: &'t Table,
    side: ScanSide,
    known: KnownKeys,
    /// Who asked for it, if this is not a part of a regular pass.
    request: Option<ComparisonRequest>,
}

impl TableScan<'_> {
    fn duty(&self) -> Duty {
        Duty::Comparison { table: self.table.name().to_string(), was_altered: self.request.is_some() }
    }
}

/// The keys that the cluster had during a scan, as hashes. Each scan has another seed, so no collision lasts.
#[derive(Default)]
struct KnownKeys {
    hasher: RandomState,
    hashes: Vec<u64>,
}

impl KnownKeys {
    fn add(&mut self, key: &str, max_keys: usize) {
        if self.hashes.len() < max_keys {
            self.hashes.push(self.hasher.hash_one(key));
        }
    }

    /// Must come between the last key that is added and the first that is looked for.
    fn sort(&mut self) {
        self.hashes.sort_unstable();
    }

    fn contains(&self, key: &str) -> bool {
        self.hashes.binary_search(&self.hasher.hash_one(key)).is_ok()
    }
}

enum ScanSide {
    /// Through the rows of the cluster, from this cursor on.
    Cluster(Vec<u8>),
    /// Through the keys of the database, after this one.
    Database(Option<Vec<String>>),
}

/// What one pass leaves to the next.
#[derive(Default)]
struct Unfinished<'t> {
    failed: Vec<TableScan<'t>>,
    /// The requests whose tables are compared, and whose repairs wait for other requested tables.
    compared: Vec<ComparisonRequest>,
}

#[derive(Default)]
struct Pass {
    rows: u64,
    repairs: Repairs,
}

impl<'c, C: ConnectorApi> RowComparison<'c, C> {
    /// Compares until it is dropped.
    pub(super) async fn run(self) -> Infallible {
        let mut connection = None;
        let mut is_first = true;
        let mut unfinished = Unfinished::default();
        loop {
            let since = Instant::now();
            if (self.is_on || !self.requests.is_idle())
                && self.pass(&mut connection, &mut is_first, &mut unfinished).await
            {
                continue;
            }
            while since.elapsed() < MIN_PASS_INTERVAL && self.requests.is_idle() {
                tokio::time::sleep(LOG_END_INTERVAL).await;
                let end = async { log_end(self.connected(&mut connection, &mut is_first).await?).await }.await;
                match end {
                    Ok(end) => self.journal.note_server(end),
                    Err(error) => {
                        (self.listener)(ConnectorEvent::Note(format!("the lag cannot be measured: {error}")));
                        connection = None;
                    }
                }
            }
            // Standbys need the replication connection that was borrowed while the server had no other one.
            if let Some(borrowed) = connection.take_if(|open| open.purpose == Purpose::Replication) {
                borrowed.close().await;
            }
        }
    }

    /// Compares all tables once, and those first for which somebody asks. Other tables do not wait for the scans that have
    /// failed; those continue later at the same page, if necessary in the next pass. Returns whether repairs wait for another pass.
    async fn pass(
        &self,
        connection: &mut Option<Connection>,
        is_first: &mut bool,
        unfinished: &mut Unfinished<'c>,
    ) -> bool {
        let Unfinished { failed, compared: answered } = unfinished;
        let mut pass = Pass::default();
        let regular = |table| TableScan {
            table,
            side: ScanSide::Cluster(Vec::new()),
            known: KnownKeys::default(),
            request: None,
        };
        let mut scans: Vec<TableScan<'_>> =
            if self.is_on { self.tables.iter().map(regular).collect() } else { Vec::new() };
        // Tables that are looked up come first there, and the last one is taken first.
        scans.reverse();
        scans.retain(|scan| failed.iter().all(|failed| failed.duty() != scan.duty()));
        let is_whole = failed.is_empty();
        let mut retry_at = Instant::now();
        loop {
            if Instant::now() >= retry_at {
                scans.append(failed);
            }
            while let Some(request) = self.requests.take() {
                (self.listener)(ConnectorEvent::Note(format!("comparing {}: {}", request.table, request.reason)));
                let table = self.tables.iter().find(|table| *table.name() == request.table);
                let Some(scan) = table.map(|table| TableScan { request: Some(request), ..regular(table) }) else {
                    continue;
                };
                // The new request covers an earlier one that failed.
                let covered = failed.extract_if(.., |failed| failed.duty() == scan.duty());
                covered.filter_map(|failed| failed.request).for_each(ComparisonRequest::finish);
                scans.push(scan);
            }
            if !answered.is_empty() && scans.iter().chain(failed.iter()).all(|scan| scan.request.is_none()) {
                self.journal.end_scans(Some(answered.iter().map(|request| request.table.clone()).collect())).await;
                answered.drain(..).for_each(ComparisonRequest::finish);
            }
            let Some(scan) = scans.last_mut() else { break };
            let since = Instant::now();
            let duty = scan.duty();
            // The source is silent until such scans have ended, so they run at full speed.
            let is_urgent = scan.request.is_some() && self.catalog.has_gap() && self.cluster_time.borrow().is_some();
            self.health.begin(duty.clone(), None);
            let compared = match self.connected(connection, is_first).await {
                Ok(open) => self.page(open, scan, is_urgent, &mut pass).await,
                Err(error) => Err(error.into()),
            };
            match compared {
                Ok((rows, is_done)) => {
                    self.health.finish(&duty);
                    if !is_done {
                        // A small table must not wait for a large one.
                        let first = scans.iter().position(|scan| scan.request.is_some()).unwrap_or(0);
                        scans[first..].rotate_right(1);
                    } else if let Some(TableScan { request: Some(request), .. }) = scans.pop() {
                        answered.push(request);
                    }
                    let pace = Duration::from_secs(1) * u32::try_from(rows).unwrap_or(u32::MAX) / ROWS_PER_SECOND;
                    if !is_urgent {
                        tokio::time::sleep(pace.saturating_sub(since.elapsed())).await;
                    }
                }
                Err(error) => {
                    *connection = None;
                    self.health.fail(duty, &error, self.listener);
                    failed.extend(scans.pop());
                    tokio::time::sleep(ERROR_PAUSE).await;
                    retry_at = Instant::now() + MIN_PASS_INTERVAL;
                }
            }
        }
        if !(self.is_on && is_whole && failed.is_empty()) {
            return false;
        }
        // The next pass finds the deferred repairs again, and counts them.
        let is_done = self.journal.end_scans(None).await;
        if is_done {
            self.journal.end(ComparisonSummary { rows: pass.rows, repairs: pass.repairs });
        }
        !is_done
    }

    async fn connected<'o>(
        &self,
        connection: &'o mut Option<Connection>,
        is_first: &mut bool,
    ) -> Result<&'o mut Connection, PostgresError> {
        if connection.is_none() {
            // The rows of another server must not repair those of the stream.
            let mut open = stream_server::connect(self.address, self.stream).await?;
            // Values of keys stand in statements.
            open.query("SET standard_conforming_strings = on").await?;
            if *is_first {
                self.journal.begins_with(&visible(&mut open).await?);
                *is_first = false;
            }
            *connection = Some(open);
        }
        Ok(connection.as_mut().expect("it was opened"))
    }

    /// Compares the next page. Returns how many rows it had, and whether the table is done.
    async fn page(
        &self,
        connection: &mut Connection,
        scan: &mut TableScan<'_>,
        is_urgent: bool,
        pass: &mut Pass,
    ) -> Result<(usize, bool), PageError> {
        // The catalogue is read for each page: the table's key may have changed by now.
        let reader = PageReader::new(connection, self.tables, scan.table).await?;
        let (max_rows, max_keys, max_known_keys) = match scan.table.is_linked() {
            _ if is_urgent => (URGENT_PAGE_ROWS, URGENT_PAGE_ROWS, MAX_URGENT_KNOWN_KEYS),
            true => (LINKED_PAGE_ROWS, PAGE_ROWS, MAX_KNOWN_KEYS),
            false => (PAGE_ROWS, PAGE_ROWS, MAX_KNOWN_KEYS),
        };
        match &mut scan.side {
            ScanSide::Cluster(cursor) => {
                self.journal.begin();
                let request = wire::ReadSourceRowsRequest {
                    source: self.tables.mapping().source().to_owned(),
                    table: scan.table.name().to_string(),
                    cursor: cursor.clone(),
                    limit: u32::try_from(max_rows).unwrap_or(u32::MAX),
                    ..wire::ReadSourceRowsRequest::default()
                };
                let page = self.cluster.rows(request).await?;
                let rows = page.rows.len();
                page.rows.iter().for_each(|row| scan.known.add(&row.key, max_known_keys));
                let stored = page.rows.into_iter().map(|row| (RowKey::stored(&row.key), Some(row))).collect();
                self.compare_rows(connection, &reader, stored, pass).await?;
                pass.rows += rows as u64;
                scan.side = if page.cursor.is_empty() {
                    scan.known.sort();
                    ScanSide::Database(None)
                } else {
                    ScanSide::Cluster(page.cursor)
                };
                Ok((rows, false))
            }
            ScanSide::Database(after) => {
                let keys = reader.keys(connection, after.as_deref(), max_keys).await?;
                let missing = self.missing(&reader, &keys, &scan.known).await?;
                if !missing.is_empty() {
                    self.journal.begin();
                    pass.rows += missing.len() as u64;
                    self.compare_rows(connection, &reader, missing, pass).await?;
                }
                let rows = keys.len();
                let is_done = keys.len() < max_keys;
                *after = keys.into_iter().next_back();
                Ok((rows, is_done))
            }
        }
    }

    /// The keys that the cluster does not have.
    async fn missing(
        &self,
        reader: &PageReader<'_>,
        keys: &[Vec<String>],
        known: &KnownKeys,
    ) -> Result<Vec<(RowKey, Option<wire::SourceRow>)>, PageError> {
        let mut missing = Vec::new();
        let keys = keys.iter().map(|key| RowKey::new(key.iter().map(String::as_str)));
        let unknown: Vec<RowKey> = keys.filter(|key| !known.contains(key.as_str())).collect();
        for keys in unknown.chunks(MAX_KEYS_PER_CALL) {
            let request = wire::ReadSourceRowsRequest {
                source: self.tables.mapping().source().to_owned(),
                table: reader.name().to_string(),
                keys: keys.iter().map(|key| key.as_str().to_owned()).collect(),
                ..wire::ReadSourceRowsRequest::default()
            };
            let stored = self.cluster.rows(request).await?.rows;
            let stored: HashSet<&str> = stored.iter().map(|row| row.key.as_str()).collect();
            missing.extend(keys.iter().filter(|key| !stored.contains(key.as_str())).map(|key| (key.clone(), None)));
        }
        Ok(missing)
    }

    /// Reads these rows in the database, and has those repaired that differ from what is stored.
    async fn compare_rows(
        &self,
        connection: &mut Connection,
        reader: &PageReader<'_>,
        mut stored: Vec<(RowKey, Option<wire::SourceRow>)>,
        pass: &mut Pass,
    ) -> Result<(), PageError> {
        // Keys of more than 1,000 bytes are cut where they are stored, so nobody can look for them.
        let keys: Vec<Vec<String>> = stored.iter().filter_map(|(key, _)| key.parts()).collect();
        stored.retain(|(key, _)| key.parts().is_some());
        if keys.is_empty() {
            return Ok(());
        }
        let mut attempt = 0;
        let mut is_settled = false;
        let page = loop {
            let page = reader.rows(connection, &keys, is_settled).await?;
            self.journal.note_server(page.end);
            match self.journal.page_state(&page.visible) {
                PageState::Complete if !is_settled => break page,
                _ if is_settled => break page,
                PageState::Early if attempt < PAGE_ATTEMPTS => {
                    attempt += 1;
                    tokio::time::sleep(PAGE_RETRY_PAUSE).await;
                }
                // For now, only those rows count that no open transaction changes.
                PageState::Complete | PageState::Early | PageState::Uncertain => is_settled = true,
            }
        };
        let mut found = HashMap::new();
        for row in page.rows {
            // The writer gives the change the version of its own position.
            let update = reader.table().change(row, RowVersion::default())?;
            found.insert(update.key, update.change);
        }
        let mut rows: Vec<(RowKey, Option<Change>)> = Vec::new();
        for (key, row) in stored {
            let change = found.remove(&key);
            if self.may_differ(reader.table(), &key, change.as_ref(), row.as_ref(), is_settled) {
                rows.push((key, change));
            }
        }
        if rows.is_empty() {
            return Ok(());
        }
        let (answer, repaired) = oneshot::channel();
        let table = reader.name().clone();
        let removed = pass.repairs.removed;
        self.journal.submit(SuspectRows { table, rows, end: page.end, removed, answer });
        let repairs = repaired.await.map_err(|_| PageError::Over)?;
        pass.repairs.differences += repairs.differences;
        pass.repairs.removed += repairs.removed;
        Ok(())
    }

    /// Whether the writer should look at a row.
    fn may_differ(
        &self,
        table: &Table,
        key: &RowKey,
        change: Option<&Change>,
        stored: Option<&wire::SourceRow>,
        is_settled: bool,
    ) -> bool {
        match change {
            None => !is_settled && stored.is_some(),
            // Only the writer knows what the row finds in others.
            Some(_) if table.is_linked() => true,
            Some(change) => {
                let wanted = row_change(table.name(), key, change, &RowLookups::default());
                RowMatch::compare(&wanted, stored) != RowMatch::Same
            }
        }
    }
}
