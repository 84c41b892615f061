//! The daily comparison of a Kafka source with its topics. It only reads, on a thread and with a Kafka client of its own, so the
//! stream goes on meanwhile. Only a difference that lasts starts a reload.
//!
//! 1. The comparison reads the topics twice up to the stored offsets, as a reload does: see `read_only_passes`.
//! 2. A stored row is a *suspect* if its newest message has other values, or deletes the row, or does not exist. A row that the
//!    cluster lacks is no suspect, because a reload would not restore it.
//! 3. The stream has gone on, so a suspect with a later message is dropped. The others get a minute for such a message.
//!
//! For a row with joins, only the stored values are compared. Deriving its relationships would take a second copy of all joins.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::model::SourceFindings;
use quorate_core::mutant::Mutant;
use quorate_wire::quorate::v1 as wire;
use tokio::sync::{mpsc, oneshot};

use super::address::Address;
use super::broker::{Offsets, PartitionEnd};
use super::broker_state::BrokerState;
use super::change_batches::{BatchBuilder, is_deletion};
use super::ingest::{TopicIngester, has_other_values, row_digest};
use super::message::Operation;
use super::newest_messages::KeyShare;
use super::offset_range::OffsetRange;
use super::partition_merge::now;
use super::position::TopicsPosition;
use super::read_only_passes::{Candidate, ReadOnlyPasses, SameRow, SecondPass};
use super::tables::{COLUMNS, Tables};
use super::verdicts::{Evidence, Verdict, judge};
use crate::change::{Change, RowVersion, State};
use crate::cluster_api::{ClusterResult, ConnectorApi};
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::mapping::{Mapping, TableName};
use crate::row_lookups::RowLookups;
use crate::row_relationships::{kept, row_change};

const INTERVAL_MS: u64 = 24 * 3600 * 1000;
/// The pause after a comparison that has failed, or was postponed.
const RETRY_PAUSE_MS: u64 = 3600 * 1000;
/// How long a difference must last, and how often the clock is read meanwhile.
const MIN_DIFFERENCE_AGE_MS: u64 = 60_000;
const CLOCK_INTERVAL_MS: u64 = 200;
/// Further suspects wait for the next day.
const MAX_SUSPECTS: usize = 100_000;
/// The stream's task decodes the answers, so they are small.
const ROWS_PER_READ: usize = 500;

/// A call that the stream's task makes for the comparison, since that task has the connection to the cluster.
pub(super) struct RowsCall {
    request: wire::ReadSourceRowsRequest,
    answer: oneshot::Sender<ClusterResult<wire::ReadSourceRowsResponse>>,
}

/// Makes the calls of comparisons, until it is dropped.
pub(super) async fn serve_calls<C: ConnectorApi>(cluster: &C, mut calls: mpsc::Receiver<RowsCall>) -> Infallible {
    while let Some(RowsCall { request, answer }) = calls.recv().await {
        // The comparison may have been abandoned.
        let _ = answer.send(cluster.rows(request).await);
    }
    std::future::pending().await
}

enum Outcome {
    /// This many rows were compared, and no difference has lasted.
    Equal(u64),
    /// The text names the difference.
    Differs(String),
    /// A topic has lost its beginning.
    Impossible,
}

/// Starts the comparisons, and acts on their outcomes. Dropping it ends a running comparison.
pub(super) struct DailyComparison {
    comparison: Comparison,
    /// In milliseconds since 1970.
    due_at: u64,
    running: Option<oneshot::Receiver<Result<Outcome, ConnectorError>>>,
}

impl DailyComparison {
    /// `compared_at` is the time of the last comparison or reload, or 0. The calls are for [`serve_calls`].
    pub(super) fn new(address: &Address, mapping: &Arc<Mapping>, compared_at: u64) -> (Self, mpsc::Receiver<RowsCall>) {
        let (calls, received) = mpsc::channel(1);
        let comparison = Comparison { address: address.clone(), mapping: mapping.clone(), calls };
        let since = if compared_at > 0 { compared_at } else { now() };
        let due_at = since.saturating_add(INTERVAL_MS);
        (Self { comparison, due_at, running: None }, received)
    }

    /// Called between the batches of the stream, and never waits. An error asks for a reload.
    pub(super) fn advance<C: ConnectorApi>(
        &mut self,
        ingester: &mut TopicIngester<'_, C>,
    ) -> Result<(), ConnectorError> {
        let note = |text: String| (ingester.listener)(ConnectorEvent::Note(text));
        // Rows that wait for their removal have no current message.
        if ingester.sweeping.is_some() || ingester.source.late.are_expected() {
            self.running = None;
            return Ok(());
        }
        let Some(running) = &mut self.running else {
            if now() >= self.due_at {
                note("comparing all topics with the cluster, as once a day".to_owned());
                self.running = Some(self.comparison.clone().spawn(ingester.position.clone()));
            }
            return Ok(());
        };
        let outcome = match running.try_recv() {
            Ok(outcome) => outcome,
            Err(oneshot::error::TryRecvError::Empty) => return Ok(()),
            Err(oneshot::error::TryRecvError::Closed) => Err(ConnectorError::Later("its thread has failed".to_owned())),
        };
        self.running = None;
        self.due_at = now() + INTERVAL_MS;
        match outcome {
            Ok(Outcome::Differs(difference)) => return Err(ConnectorError::Altered(difference)),
            Ok(Outcome::Equal(_)) if Mutant::ComparisonAlwaysReloads.is_on() => {
                return Err(ConnectorError::Altered("a day has passed".to_owned()));
            }
            Ok(Outcome::Equal(_)) if ingester.source.skipped.has_untracked() => {
                return Err(ConnectorError::Altered("too many deletions were skipped to track them".to_owned()));
            }
            Ok(Outcome::Equal(compared_rows)) => {
                note(format!("the comparison has found no difference in {compared_rows} rows"));
                ingester.lease.findings =
                    SourceFindings { compared_at: now(), compared_rows, ..SourceFindings::default() };
            }
            Ok(Outcome::Impossible) => {
                note("there is no comparison, because a topic has lost its beginning".to_owned())
            }
            Err(error) => {
                note(format!("the comparison begins again in an hour: {error}"));
                self.due_at = now() + RETRY_PAUSE_MS;
            }
        }
        Ok(())
    }
}

/// The keys of the suspects, by topic.
type Suspects = BTreeMap<String, BTreeSet<String>>;

#[derive(Clone)]
struct Comparison {
    address: Address,
    mapping: Arc<Mapping>,
    calls: mpsc::Sender<RowsCall>,
}

impl Comparison {
    /// Compares up to `position`, until the receiver is dropped. If the thread cannot start, the receiver is closed.
    fn spawn(self, position: TopicsPosition) -> oneshot::Receiver<Result<Outcome, ConnectorError>> {
        let (mut sender, receiver) = oneshot::channel();
        let _ = std::thread::Builder::new().name("comparison".to_owned()).spawn(move || {
            let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
            let outcome = runtime.block_on(async {
                tokio::select! {
                    outcome = Box::pin(self.run(&position)) => Some(outcome),
                    () = sender.closed() => None,
                }
            });
            if let Some(outcome) = outcome {
                let _ = sender.send(outcome);
            }
        });
        receiver
    }

    async fn run(&self, position: &TopicsPosition) -> Result<Outcome, ConnectorError> {
        let mut tables = Tables::new(&self.mapping, &self.address.prefix);
        self.scan(COLUMNS, |rows| tables.learn(&rows)).await?;
        let found = BrokerState::read(&self.address, &tables).await?;
        if !found.has_all_rows().await? {
            return Ok(Outcome::Impossible);
        }
        let mut builder = BatchBuilder::new(tables, TopicsPosition::default());
        let mut ends = found.next(position);
        let passes = ReadOnlyPasses { found: &found, ends: &ends, same_row: SameRow::ByStoredKey, on_read: &|_| () };
        let mut newest = passes.first(&mut builder).await?;
        let (mut suspects, mut rows) = (Suspects::new(), 0);
        for topic in builder.tables.topics() {
            let Some(table) = builder.tables.name(&topic).cloned() else { continue };
            let pass = passes.second(&topic, &mut newest).await?;
            let matching = self.matching_rows(&table, pass, &mut builder).await?;
            let room = MAX_SUSPECTS - suspects.values().map(BTreeSet::len).sum::<usize>();
            let (compared, keys) = self.other_rows(&table, newest.share, &matching, room).await?;
            rows += compared;
            suspects.insert(topic, keys);
        }
        if Mutant::ComparisonFindsNothing.is_on() {
            suspects.clear();
        }
        let mut has_snapshot = false;
        for must_wait in [false, true] {
            if suspects.values().all(BTreeSet::is_empty) {
                break;
            }
            if must_wait {
                wait_for_later_messages().await;
            }
            has_snapshot |= drop_changed(&found, &mut ends, &mut builder, &mut suspects).await?;
        }
        let Some((topic, key)) = suspects.iter().find_map(|(topic, keys)| Some((topic, keys.first()?))) else {
            return Ok(Outcome::Equal(rows));
        };
        if has_snapshot {
            return Err(ConnectorError::Later(
                "Debezium is taking a snapshot, which may repair the differences".to_owned(),
            ));
        }
        let count: usize = suspects.values().map(BTreeSet::len).sum();
        Ok(Outcome::Differs(format!(
            "{count} rows differ from their messages, such as the row {key:.40} of topic {topic}"
        )))
    }

    /// The second pass over a topic. Returns the digests of the stored rows that match their newest message.
    async fn matching_rows(
        &self,
        table: &TableName,
        mut pass: SecondPass<'_>,
        builder: &mut BatchBuilder,
    ) -> Result<HashSet<u64>, ConnectorError> {
        let (name, is_linked) = (table.to_string(), builder.tables.linked().contains(table));
        let mut matching = HashSet::new();
        while let Some(candidates) = pass.next(builder).await? {
            for candidates in candidates.chunks(ROWS_PER_READ) {
                let keys = candidates.iter().map(|candidate| candidate.key.as_str().to_owned()).collect();
                let request = wire::ReadSourceRowsRequest { table: name.clone(), keys, ..Default::default() };
                let stored = self.rows(request).await?.rows;
                let stored: HashMap<&str, &wire::SourceRow> =
                    stored.iter().map(|row| (row.key.as_str(), row)).collect();
                for candidate in candidates {
                    let key = candidate.key.as_str();
                    if stored.get(key).is_some_and(|row| is_match(builder, candidate, row, is_linked)) {
                        matching.insert(key_digest(key));
                    }
                }
            }
        }
        Ok(matching)
    }

    /// The number of a table's stored rows in `share`, and the keys of at most `max_keys` of those that are not `matching`.
    async fn other_rows(
        &self,
        table: &TableName,
        share: KeyShare,
        matching: &HashSet<u64>,
        max_keys: usize,
    ) -> Result<(u64, BTreeSet<String>), ConnectorError> {
        let (mut count, mut keys) = (0, BTreeSet::new());
        let note = |rows: Vec<wire::SourceRow>| {
            for row in rows.into_iter().filter(|row| share.has(row.key.as_bytes())) {
                count += 1;
                if keys.len() < max_keys && !matching.contains(&key_digest(&row.key)) {
                    keys.insert(row.key);
                }
            }
        };
        self.scan(&table.to_string(), note).await?;
        Ok((count, keys))
    }

    /// Passes all stored rows of `table` to `note`, page by page.
    async fn scan(&self, table: &str, mut note: impl FnMut(Vec<wire::SourceRow>)) -> Result<(), ConnectorError> {
        let mut request = wire::ReadSourceRowsRequest { table: table.to_owned(), ..Default::default() };
        loop {
            let page = self.rows(request.clone()).await?;
            note(page.rows);
            if page.cursor.is_empty() {
                return Ok(());
            }
            request.cursor = page.cursor;
        }
    }

    async fn rows(&self, request: wire::ReadSourceRowsRequest) -> Result<wire::ReadSourceRowsResponse, ConnectorError> {
        let source = self.mapping.source().to_owned();
        let request = wire::ReadSourceRowsRequest { source, limit: ROWS_PER_READ as u32, ..request };
        let (answer, answered) = oneshot::channel();
        // If nobody receives the call, `answered` fails.
        let _ = self.calls.send(RowsCall { request, answer }).await;
        Ok(answered.await.map_err(|_| ConnectorError::Later("the stream has ended".to_owned()))??)
    }
}

fn key_digest(key: &str) -> u64 {
    row_digest("", key) as u64
}

/// Whether `row` is what the stream should have stored for its newest message, as far as that message tells.
fn is_match(builder: &mut BatchBuilder, candidate: &Candidate, row: &wire::SourceRow, is_linked: bool) -> bool {
    let Candidate { message, key, later } = candidate;
    let decoded = builder.decode(message);
    let is_deletion = is_deletion(&decoded);
    let evidence = Evidence { is_deletion, is_consumed: true, is_stored: true, later: *later, ..Evidence::default() };
    match judge(evidence) {
        Verdict::Current | Verdict::Unreached | Verdict::Doubtful => {}
        Verdict::Deleted | Verdict::Removed | Verdict::Ignored => return false,
    }
    match builder.row_state(&message.topic, &decoded) {
        // An unreadable message is stored as a failure of its row.
        None => true,
        Some(State::Gone) => false,
        Some(State::Present { table, mut values }) => {
            if table.lacks_a_value(&values) {
                let kept = kept(&row.content);
                table.fill(&mut values, |column| kept.get(column));
            }
            // The stream may have had an omitted value from an earlier message.
            if table.lacks_a_value(&values) {
                return true;
            }
            let name = table.name().clone();
            let change = Change { version: RowVersion::default(), state: State::Present { table, values } };
            !has_other_values(&row_change(&name, key, &change, &RowLookups::default()), row, is_linked)
        }
    }
}

/// Waits by the wall clock, which also schedules the comparisons, but no longer if that clock is put back.
async fn wait_for_later_messages() {
    let until = now() + MIN_DIFFERENCE_AGE_MS;
    for _ in 0..MIN_DIFFERENCE_AGE_MS / CLOCK_INTERVAL_MS {
        if now() >= until {
            return;
        }
        tokio::time::sleep(Duration::from_millis(CLOCK_INTERVAL_MS)).await;
    }
}

/// Drops the suspects that a message after `from` concerns, and advances `from`. Returns whether there was a row of a snapshot.
async fn drop_changed(
    found: &BrokerState,
    from: &mut Offsets,
    builder: &mut BatchBuilder,
    suspects: &mut Suspects,
) -> Result<bool, ConnectorError> {
    let to = found.broker.offsets(&found.topics, PartitionEnd::Last).await?;
    let mut range = OffsetRange::new(&found.broker, from, &to).await?;
    let mut has_snapshot = false;
    while let Some(messages) = range.next().await? {
        for message in messages {
            let envelope = message.envelope();
            has_snapshot |= envelope.is_some_and(|envelope| envelope.is_in_snapshot());
            let Some(keys) = suspects.get_mut(&message.topic) else { continue };
            if envelope.is_some_and(|envelope| envelope.operation == Operation::Truncate) {
                keys.clear();
            }
            keys.remove(builder.stored_key(&message).as_str());
        }
    }
    *from = to;
    Ok(has_snapshot)
}
