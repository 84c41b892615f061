//! Coordinates the PostgreSQL connector's replication stream with its background comparison of all rows. Records the
//! rows that the stream has changed recently, so that a repair never replaces a newer state by an older one. Also
//! passes differing rows from the comparison to the connector's only writer, which repairs them in stream order.
//!
//! The comparison reads a page of rows while the stream runs, so the stream may be ahead when the rows are repaired:
//!
//! - Rows that the stream has changed since the page was begun are left alone.
//! - A transaction reaches the stream before others can see it, for as long as its commit waits for a standby. A page that
//!   lacks one that was streamed before it was begun shows rows as they were.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, oneshot};

use super::pgoutput::Lsn;
use crate::change::Change;
use crate::mapping::TableName;
use crate::row::RowKey;

/// The most changed rows, and transactions, that are remembered; with more, pages are read again later.
const MAX_JOURNAL_ENTRIES: usize = 1_000_000;

/// The record of a stream, shared with the comparison beside it.
#[derive(Debug, Clone, Default)]
pub(super) struct StreamJournal(Arc<Mutex<Journal>>, Arc<Notify>);

#[derive(Debug, Default)]
struct Journal {
    digests: RandomState,
    /// The rows that changed since the current page was begun, by digest.
    changed: HashSet<u64>,
    /// The tables that were truncated since then.
    emptied: HashSet<TableName>,
    /// Whether more rows changed than are remembered.
    is_full: bool,
    /// The streamed transactions that no snapshot has seen yet, by the numbers that the stream has for them.
    unseen: HashSet<u32>,
    /// Those of them that were streamed before the current page was begun.
    before: HashSet<u32>,
    /// The last one that was not remembered, if there were too many.
    forgotten: Option<u32>,
    /// Transactions that ran when this connector began: an earlier one may have read them from the stream.
    earlier: HashSet<u32>,
    /// Rows that wait for the writer.
    page: Option<SuspectRows>,
    scan_end: Option<ScanEnd>,
    /// The end of the server's log, as the server last said.
    server: Lsn,
    ended: Option<ComparisonSummary>,
}

/// Rows that seem to differ, as the database has them.
#[derive(Debug)]
pub(super) struct SuspectRows {
    pub(super) table: TableName,
    /// The rows; `None` if the database does not have one.
    pub(super) rows: Vec<(RowKey, Option<Change>)>,
    /// The rows can be compared once the stream has reached this position.
    pub(super) end: Lsn,
    /// How many rows this comparison has removed before.
    pub(super) removed: u64,
    /// Gets what became of them.
    pub(super) answer: oneshot::Sender<Repairs>,
}

/// The end of some scans, for which repairs may wait.
#[derive(Debug)]
pub(super) struct ScanEnd {
    /// The tables that were compared on request; `None` after a pass over all tables.
    pub(super) requested: Option<Vec<TableName>>,
    /// Gets `false` if repairs wait for another pass.
    pub(super) answer: oneshot::Sender<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Repairs {
    /// Rows that gave something else than they should, with those that should not be there.
    pub(super) differences: u64,
    /// Rows that should not be there.
    pub(super) removed: u64,
}

/// The result of a comparison of all rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct ComparisonSummary {
    pub(super) rows: u64,
    pub(super) repairs: Repairs,
}

/// Whether a page of rows includes the transactions that the stream has already delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PageState {
    /// It has all transactions that were streamed before the page was begun.
    Complete,
    /// It lacks one that others will see soon: the page has to be read again.
    Early,
    /// It lacks one that an earlier connector may have read. It may also just be open for a long time.
    Uncertain,
}

/// The transactions that a snapshot sees, as `pg_current_snapshot()` writes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct VisibleTransactions {
    /// The first one that had not begun, and those that ran; the stream has only this half of the numbers.
    next: u32,
    running: HashSet<u32>,
}

impl VisibleTransactions {
    /// Reads `10:20:10,14,15`.
    pub(super) fn read(text: &str) -> Option<Self> {
        let number = |text: &str| text.parse::<u64>().ok().map(|number| (number & u64::from(u32::MAX)) as u32);
        let mut parts = text.splitn(3, ':');
        let _ = parts.next()?;
        let next = number(parts.next()?)?;
        let running = parts.next()?;
        let running = running.split(',').filter(|text| !text.is_empty()).map(number).collect::<Option<_>>()?;
        Some(Self { next, running })
    }

    fn has(&self, transaction: u32) -> bool {
        // Transaction ids wrap around, and the ids in use are less than half of their range apart.
        let is_begun = self.next.wrapping_sub(transaction).wrapping_sub(1) < u32::MAX / 2;
        is_begun && !self.running.contains(&transaction)
    }

    /// Whether it has this one and all that began before.
    fn has_all_until(&self, transaction: u32) -> bool {
        self.has(transaction) && self.running.iter().all(|running| running.wrapping_sub(transaction) < u32::MAX / 2)
    }
}

impl StreamJournal {
    fn open(&self) -> MutexGuard<'_, Journal> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a message of the stream, before it is applied.
    pub(super) fn streamed(&self, message: &[u8]) {
        // A transaction begins: the positions and the time take 16 bytes.
        let Some((b'B', rest)) = message.split_first() else { return };
        let Some(number) = rest.get(16..20).and_then(|bytes| bytes.try_into().ok()) else { return };
        let mut journal = self.open();
        let number = u32::from_be_bytes(number);
        if journal.unseen.len() < MAX_JOURNAL_ENTRIES {
            journal.unseen.insert(number);
        } else {
            journal.forgotten = Some(number);
        }
    }

    /// Notes rows that are about to change.
    pub(super) fn changed<'r>(&self, rows: impl Iterator<Item = (&'r TableName, &'r RowKey)>) {
        let mut journal = self.open();
        for (table, key) in rows {
            let digest = journal.digests.hash_one((table, key));
            journal.changed.insert(digest);
        }
        if journal.changed.len() > MAX_JOURNAL_ENTRIES {
            journal.changed.clear();
            journal.is_full = true;
        }
    }

    /// Notes tables that are about to become empty.
    pub(super) fn emptied(&self, tables: &[TableName]) {
        self.open().emptied.extend(tables.iter().cloned());
    }

    /// Notes the transactions that run when a connector begins.
    pub(super) fn begins_with(&self, snapshot: &VisibleTransactions) {
        self.open().earlier.clone_from(&snapshot.running);
    }

    /// Begins a page: remembers what changes from now on.
    pub(super) fn begin(&self) {
        let mut journal = self.open();
        journal.changed.clear();
        journal.emptied.clear();
        journal.is_full = false;
        journal.before = journal.unseen.clone();
    }

    /// Whether a snapshot, taken after the page began, has the transactions that were streamed before the page.
    pub(super) fn page_state(&self, snapshot: &VisibleTransactions) -> PageState {
        let mut journal = self.open();
        // A transaction that is visible in one snapshot is visible in all later snapshots.
        journal.unseen.retain(|transaction| !snapshot.has(*transaction));
        journal.earlier.retain(|transaction| !snapshot.has(*transaction));
        journal.forgotten = journal.forgotten.filter(|last| !snapshot.has_all_until(*last));
        if journal.forgotten.is_some() || !journal.before.iter().all(|transaction| snapshot.has(*transaction)) {
            PageState::Early
        } else if !journal.earlier.is_empty() {
            PageState::Uncertain
        } else {
            PageState::Complete
        }
    }

    /// Removes the rows that the stream has changed since the page was begun.
    pub(super) fn retain_unchanged<S>(&self, table: &TableName, rows: &mut Vec<(RowKey, S)>) {
        let journal = self.open();
        let is_lost = journal.is_full || journal.emptied.contains(table);
        rows.retain(|(key, _)| !is_lost && !journal.changed.contains(&journal.digests.hash_one((table, key))));
    }

    pub(super) fn submit(&self, page: SuspectRows) {
        self.open().page = Some(page);
        self.1.notify_one();
    }

    /// Returns when rows were submitted.
    pub(super) async fn submitted(&self) {
        self.1.notified().await;
    }

    /// Whether submitted rows wait for the stream.
    pub(super) fn has_page(&self) -> bool {
        self.open().page.is_some()
    }

    /// The rows that can be compared at `position`.
    pub(super) fn take(&self, position: Lsn) -> Option<SuspectRows> {
        let mut journal = self.open();
        let is_due = journal.page.as_ref().is_some_and(|page| page.end <= position);
        if is_due { journal.page.take() } else { None }
    }

    /// Has the writer store the repairs that wait for these scans. Returns `false` if it has not.
    pub(super) async fn end_scans(&self, requested: Option<Vec<TableName>>) -> bool {
        let (answer, is_done) = oneshot::channel();
        self.open().scan_end = Some(ScanEnd { requested, answer });
        is_done.await.unwrap_or(false)
    }

    pub(super) fn take_scan_end(&self) -> Option<ScanEnd> {
        self.open().scan_end.take()
    }

    /// Notes how far the server's log is.
    pub(super) fn note_server(&self, end: Lsn) {
        let mut journal = self.open();
        journal.server = end.max(journal.server);
    }

    /// The end of the server's log, as far as known.
    pub(super) fn server(&self) -> Lsn {
        self.open().server
    }

    /// Notes that a comparison of all rows has ended.
    pub(super) fn end(&self, summary: ComparisonSummary) {
        self.open().ended = Some(summary);
    }

    /// The comparison that has ended since the last call.
    pub(super) fn take_ended(&self) -> Option<ComparisonSummary> {
        self.open().ended.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(transaction: u32) -> Vec<u8> {
        [&b"B"[..], &[0; 16], &transaction.to_be_bytes()].concat()
    }

    #[test]
    fn a_page_is_complete_only_if_it_sees_all_transactions_streamed_before_it() {
        let journal = StreamJournal::default();
        let snapshot = |text: &str| VisibleTransactions::read(text).expect("valid");
        for transaction in [7, 9] {
            journal.streamed(&begin(transaction));
        }
        journal.begin();
        journal.streamed(&begin(11));
        assert_eq!(journal.page_state(&snapshot("9:11:9")), PageState::Early, "9 waits for a standby");
        assert_eq!(journal.page_state(&snapshot("9:9:")), PageState::Early, "9 had not begun");
        let complete = PageState::Complete;
        let later = "11 came later, with rows that are left alone";
        assert_eq!(journal.page_state(&snapshot("10:12:10,11")), complete, "{later}");
        journal.begin();
        assert_eq!(journal.page_state(&snapshot("10:12:10,11")), PageState::Early);
        journal.begins_with(&snapshot("12:14:12"));
        assert_eq!(journal.page_state(&snapshot("12:14:12")), PageState::Uncertain);
        assert_eq!(journal.page_state(&snapshot("13:14:13")), complete);
        assert!(snapshot("9:14:9,13").has_all_until(8) && !snapshot("9:14:9,13").has_all_until(10));
        // The numbers of the stream begin again after four thousand million.
        let journal = StreamJournal::default();
        journal.streamed(&begin(u32::MAX));
        journal.begin();
        assert_eq!(journal.page_state(&snapshot("4294967298:4294967300:4294967298")), complete);
        assert_eq!(VisibleTransactions::read("1:2"), None);
    }

    #[test]
    fn rows_that_changed_since_are_left_alone() {
        let journal = StreamJournal::default();
        let table = |name: &str| TableName::parse(name).expect("a name");
        let key = RowKey::new(["1"]);
        let other = RowKey::new(["2"]);
        journal.changed([(&table("a"), &key)].into_iter());
        journal.begin();
        journal.changed([(&table("a"), &other)].into_iter());
        let left = |name: &str| {
            let mut rows = vec![(key.clone(), ()), (other.clone(), ())];
            journal.retain_unchanged(&table(name), &mut rows);
            rows.len()
        };
        assert_eq!((left("a"), left("b")), (1, 2));
        journal.emptied(&[table("b")]);
        assert_eq!((left("a"), left("b")), (1, 0));
    }

    #[test]
    fn suspect_rows_wait_until_the_stream_reaches_the_position_of_their_page() {
        let journal = StreamJournal::default();
        let (answer, _answered) = oneshot::channel();
        let table = TableName::parse("a").expect("a name");
        journal.submit(SuspectRows { table, rows: Vec::new(), end: 10, removed: 0, answer });
        assert!(journal.take(9).is_none() && journal.take(10).is_some() && journal.take(10).is_none());
    }
}
