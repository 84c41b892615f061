//! The Kafka connector's initial load: reads the topics from their beginning. Only the newest message of each row
//! counts: a relationship that was granted and later revoked must not reappear while the rest is read. So all topics
//! are read twice. The first pass also finds Debezium's snapshots, since a row that is missing from a later snapshot
//! has been deleted.
//!
//! A message that was consumed before never brings back a row that the cluster no longer has. The row's deletion may have
//! been in another partition, and Kafka compacts each partition by itself.
//!
//! Tables that can take access away are read first, so that no grant is ahead of its ban. `reload` stores the rows.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorate_core::mutant::Mutant;
use quorate_wire::quorate::v1 as wire;
use tokio_util::sync::CancellationToken;

use super::broker::{Broker, Offsets, PartitionConsumer};
use super::broker_state::BrokerState;
use super::change_batches::{BatchBuilder, Message};
use super::held_rows::Loss;
use super::ingest::{TopicIngester, row_digest};
use super::late_rows::{LateRows, QUIET_TIME_MS};
use super::message::{DecodedMessage, Decoder, RowEvent, SnapshotMarker};
use super::position::{Epochs, NO_EPOCH};
use super::relation_effects::RelationEffects;
use super::reload::Reload;
use super::skipped_deletions::SkippedDeletions;
use super::tables::Tables;
use crate::change::{Change, RowVersion, State};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::ingest::Source;
use crate::mapping::TableName;
use crate::row::RowKey;
use crate::row_comparison::RowMatch;
use crate::row_lookups::RowLookups;
use crate::row_relationships::{MAX_CALL_ROWS, PREFERRED_CALL_ROWS, row_change};

/// Older deletions are stored only if they are unread and the cluster has their row. After a crash,
/// Debezium repeats only minutes.
const REPLAY_WINDOW_MS: i64 = 24 * 3600 * 1000;
/// The version, within the generation before a reload, of a row that an unfinished snapshot has not reached: later than all
/// changes, with room for those of looked up rows.
const UNREACHED_PART: u64 = u64::MAX - (1 << 32);

/// The messages between two offsets of each partition.
pub(super) struct OffsetRange {
    log: PartitionConsumer,
    /// The current offset and the end of each partition.
    parts: BTreeMap<(String, usize), (i64, i64)>,
}

impl OffsetRange {
    pub(super) async fn new(broker: &Broker, from: &Offsets, to: &Offsets) -> Result<Self, ConnectorError> {
        let log = broker.log(from).await?;
        let end = |partition: &(String, usize)| to.get(partition).copied().unwrap_or_default();
        Ok(Self {
            log,
            parts: from.iter().map(|(partition, from)| (partition.clone(), (*from, end(partition)))).collect(),
        })
    }

    /// The next messages; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Message>>, ConnectorError> {
        if self.parts.values().all(|(at, end)| at >= end) {
            return Ok(None);
        }
        let before: Vec<i64> = self.parts.values().map(|(at, _)| *at).collect();
        for ((topic, partition), _) in self.parts.iter().filter(|(_, (at, end))| at >= end) {
            self.log.set_paused(topic, *partition, true).await;
        }
        let mut messages = self.log.next(true).await?;
        messages.retain(|message| {
            let Some((at, end)) = self.parts.get_mut(&(message.topic.clone(), message.partition)) else { return false };
            *at = message.offset + 1;
            message.offset < *end
        });
        for ((partition, (at, end)), before) in self.parts.iter_mut().zip(before) {
            if before >= *end {
                continue;
            }
            if messages.is_empty() {
                // The rest of a partition may consist of entries that consumers never receive.
                *at = (*at).max(self.log.position(&partition.0, partition.1).await.unwrap_or_default());
            }
            if *at > before {
                self.log.note_progress(partition);
            } else if messages.is_empty() {
                self.log.note_stall(partition)?;
            }
        }
        Ok(Some(messages))
    }
}

/// The newest message of each row of a topic.
#[derive(Default)]
struct NewestMessages {
    /// By a digest of the key: the time, the partition and the offset of the message.
    rows: HashMap<[u8; 16], (i64, usize, i64)>,
    /// When the table was last truncated: the time of the message, and the position and the time in the database's log.
    emptied: Option<(i64, Option<u64>, Option<i64>)>,
    /// When Debezium last read the whole table.
    read: i64,
    /// The same for the last snapshot that has the table's last row, and for the last one that has probably got that far.
    certainly_read: i64,
    probably_read: i64,
    /// The offset and the time of each partition's last message, and the time after which compaction last removed a message.
    last: BTreeMap<usize, (i64, i64)>,
    compacted: Option<i64>,
}

fn digest(key: &[u8]) -> [u8; 16] {
    let mut digest = [0; 16];
    digest.copy_from_slice(&blake3::hash(key).as_bytes()[..16]);
    digest
}

impl NewestMessages {
    fn note(&mut self, message: &Message) {
        let Message { partition, offset, time, .. } = message;
        let before_gap = self.last.insert(*partition, (*offset, *time)).filter(|(last, _)| last + 1 < *offset);
        self.compacted = self.compacted.max(before_gap.map(|(_, time)| time));
        let Some(key) = &message.key else {
            if let Some(DecodedMessage { row_event: RowEvent::Emptied, origin }) = event(message) {
                let (position, committed) = origin.map_or((None, None), |origin| (origin.position, origin.time));
                self.emptied = self.emptied.max(Some((*time, position, committed)));
            }
            return;
        };
        let newest = self.rows.entry(digest(key)).or_insert((*time, *partition, *offset));
        // A row moves to another partition if partitions are added.
        if newest.1 == *partition || newest.0 <= *time {
            *newest = (*time, *partition, *offset);
        }
    }

    /// Whether `message` is the newest message of its row.
    fn has(&self, message: &Message) -> bool {
        let Some(key) = &message.key else {
            return !matches!(event(message), Some(DecodedMessage { row_event: RowEvent::Emptied, .. }));
        };
        let newest = self.rows.get(&digest(key)).map(|(_, partition, offset)| (*partition, *offset));
        newest == Some((message.partition, message.offset))
    }

    /// Whether the row was gone later: the table was truncated, or Debezium did not find the row at the time `read`.
    fn is_void(&self, message: &Message, read: i64) -> bool {
        if message.time < read {
            return true;
        }
        let Some((time, position, _)) = self.emptied else { return false };
        match message.time.cmp(&time) {
            Ordering::Less => true,
            Ordering::Equal => {
                event(message).and_then(|event| event.origin).is_some_and(|origin| origin.position < position)
            }
            Ordering::Greater => false,
        }
    }
}

fn event(message: &Message) -> Option<DecodedMessage> {
    Decoder::default().value(&message.topic, message.value.as_ref()?).ok()?
}

/// Begins the reconcile. The consumed offsets that still mean something stay stored, in case the read is interrupted.
async fn begin<C: ConnectorApi>(
    found: &BrokerState,
    truncations: &Offsets,
    ingester: &mut TopicIngester<'_, C>,
) -> Result<(), ConnectorError> {
    let mut position = ingester.position.for_reload();
    for (name, (id, offsets)) in ingester.position.topics.iter().filter(|(name, (id, _))| found.has_topic(name, id)) {
        position.topics.entry(name.clone()).or_default().0.clone_from(id);
        for (at, next) in offsets.iter().enumerate() {
            let partition = (name.clone(), at);
            position.pass(name, at, *truncations.get(&partition).unwrap_or(next));
            let leader = found.leaders.get(&partition).copied().unwrap_or(NO_EPOCH);
            position.set_epochs(name, at, Epochs { leader, message: NO_EPOCH });
        }
    }
    ingester.source.reconcile.unseen_below = None;
    ingester.source.reconcile.must_resend = false;
    ingester.source.skipped = SkippedDeletions::default();
    // Rows that were late before are still expected. No row has a lower version than this one, so only the sweep is delayed.
    let expected = ingester.source.late.removals.keys().map(|table| (table.clone(), (0, 0)));
    ingester.source.late = LateRows::new(expected.collect());
    let stored = ingester.source.mark(&position).position;
    ingester.position = position;
    ingester.lease.begin_reconcile(stored).await
}

/// The topics in the order in which they are stored: bans before grants, and tables that have both in between.
fn load_order(tables: &Tables, effects: &RelationEffects) -> Vec<String> {
    tables.topics_by(|table| (!effects.can_restrict(table), effects.can_grant(table)))
}

/// Reads the rows of all topics. Returns `None` if it was stopped before the end.
pub(super) async fn read<C: ConnectorApi>(
    found: &BrokerState,
    truncations: &Offsets,
    builder: &mut BatchBuilder,
    ingester: &mut TopicIngester<'_, C>,
    stop: &CancellationToken,
) -> Result<Option<Reload>, ConnectorError> {
    let BrokerState { broker, topics, first, .. } = found;
    let time = found.time;
    let effects = &ingester.source.effects;
    let names = load_order(&builder.tables, effects);
    let mut restricting = topics.clone();
    restricting.retain(|name, _| builder.tables.name(name).is_some_and(|table| effects.can_restrict(table)));
    // These ends are read later than the others, so they include the ban that precedes any grant that is read.
    let (mut ends, mut leaders) = (found.last.clone(), found.leaders.clone());
    let (later_ends, later_leaders) = broker.ends(&restricting).await?;
    ends.extend(later_ends);
    leaders.extend(later_leaders);
    begin(found, truncations, ingester).await?;
    builder.position = ingester.position.clone();
    builder.tables.forget();
    builder.max_rows = PREFERRED_CALL_ROWS;
    builder.is_loading = true;
    let mut all: BTreeMap<&String, NewestMessages> =
        topics.keys().map(|topic| (topic, NewestMessages::default())).collect();
    let mut snapshots = DebeziumSnapshots::default();
    for ((name, at), leader) in &leaders {
        builder.position.set_epochs(name, *at, Epochs { leader: *leader, message: NO_EPOCH });
    }
    let mut span = OffsetRange::new(broker, first, &ends).await?;
    while let Some(messages) = span.next().await? {
        if stop.is_cancelled() {
            return Ok(None);
        }
        for message in &messages {
            all.get_mut(&message.topic).into_iter().for_each(|newest| newest.note(message));
            snapshots.note(message);
            let epochs = builder.position.epochs(&message.topic, message.partition);
            if message.epoch != epochs.message {
                builder.position.set_epochs(
                    &message.topic,
                    message.partition,
                    Epochs { message: message.epoch, ..epochs },
                );
            }
        }
        ingester.send_heartbeat().await?;
    }
    let mut reload = Reload::new(ingester.row_count().saturating_sub(ingester.source.bound.len() as u64));
    reload.snapshot_losses = topics.keys().filter_map(|name| Some((name.clone(), snapshots.loss(name)?))).collect();
    for (topic, loss) in ingester.source.losses.clone() {
        let Some(table) = builder.tables.name(&topic).filter(|_| !loss.is_of_snapshot()) else { continue };
        // Otherwise a ban in an intact topic would be lost with the row that it looks up.
        if ingester.source.effects.is_looked_up_by_restriction(&table.to_string()) {
            ingester.learn_values(table).await?;
        }
    }
    let has_rows = ingester.lease.counts().applied > 0;
    let may_be_late =
        |name: &&String| has_rows && builder.partitioned.contains(*name) && snapshots.is_recent(name, time);
    for table in restricting.keys().filter(may_be_late).filter_map(|name| builder.tables.name(name)) {
        // No row has a lower version, so only the sweep is delayed.
        ingester.source.late.delay_removal(table, RowVersion::default());
    }
    let mut topic_offsets = BTreeMap::new();
    let mut emptied = BTreeMap::new();
    let mut last_truncation = None;
    for name in names {
        let (Some(topic), Some(table)) = (topics.get(&name), builder.tables.name(&name).cloned()) else { continue };
        let mut newest = all.remove(&name).unwrap_or_default();
        newest.read = snapshots.since(&name);
        newest.certainly_read = snapshots.last_where(&name, |_, snapshot| snapshot.complete.contains(&name));
        newest.probably_read = snapshots
            .last_where(&name, |since, snapshot| snapshot.has_passed(&name, since) || newest.compacted >= Some(since));
        let from = first.iter().filter(|((of, _), _)| *of == name).map(|(at, first)| (at.clone(), *first)).collect();
        let span = OffsetRange::new(broker, &from, &ends).await?;
        let replays_since = i64::try_from(time).unwrap_or(i64::MAX) - REPLAY_WINDOW_MS;
        let mut load =
            TopicLoad { topic: &name, table, newest: &newest, replays_since, builder, ingester, reload: &mut reload };
        let loaded = load.read_all(span, stop).await;
        ingester.revoke_if_stuck(&mut reload, loaded).await?;
        if stop.is_cancelled() {
            return Ok(None);
        }
        if let Some((_, Some(position), committed)) = newest.emptied.filter(|(time, ..)| *time > newest.read) {
            last_truncation = last_truncation.max(committed);
            emptied.insert(name.clone(), position);
        }
        let next = |at| ends.get(&(name.clone(), at)).copied().unwrap_or_default();
        let next = (0..topic.partitions).map(next).collect();
        topic_offsets.insert(name, (topic.id.clone(), next));
    }
    builder.position.topics = topic_offsets;
    builder.position.time = time;
    builder.position.emptied = emptied;
    builder.position.order.note_time(last_truncation);
    builder.position.resume(snapshots.unfinished());
    builder.max_rows = MAX_CALL_ROWS;
    builder.forgets_before = i64::MIN;
    builder.is_loading = false;
    Ok(Some(reload))
}

/// The second pass over one topic.
struct TopicLoad<'l, 'c, C> {
    topic: &'l str,
    table: TableName,
    newest: &'l NewestMessages,
    /// Debezium may still repeat the messages since this time.
    replays_since: i64,
    builder: &'l mut BatchBuilder,
    ingester: &'l mut TopicIngester<'c, C>,
    reload: &'l mut Reload,
}

impl<C: ConnectorApi> TopicLoad<'_, '_, C> {
    async fn read_all(&mut self, mut span: OffsetRange, stop: &CancellationToken) -> Result<(), ConnectorError> {
        let mut rows = 0;
        while let Some(mut messages) = span.next().await? {
            messages.retain(|message| self.newest.has(message));
            let has_rows = self.reload.has_rows;
            let keys: Vec<Option<RowKey>> =
                messages.iter().map(|message| if has_rows { self.builder.row_key(message) } else { None }).collect();
            let texts: Vec<String> = keys.iter().flatten().map(|key| key.as_str().to_owned()).collect();
            let stored = self.ingester.stored_rows(&self.table.to_string(), &texts).await?;
            for (message, key) in messages.iter().zip(keys) {
                self.read(message, key.and_then(|key| stored.get(key.as_str()))).await?;
                if self.builder.is_full() {
                    self.store(&mut rows).await?;
                }
            }
            if stop.is_cancelled() {
                return Ok(());
            }
            self.ingester.send_heartbeat().await?;
        }
        self.store(&mut rows).await?;
        self.ingester.store_denials(self.reload, &self.table).await
    }

    async fn store(&mut self, rows: &mut u64) -> Result<(), ConnectorError> {
        *rows += self.ingester.store_part(self.reload, self.builder.take()).await?;
        (self.ingester.listener)(ConnectorEvent::Read { table: self.topic.to_owned(), rows: *rows });
        Ok(())
    }

    /// Handles the newest message of a row. `stored` is the cluster's copy of that row.
    async fn read(&mut self, message: &Message, stored: Option<&wire::SourceRow>) -> Result<(), ConnectorError> {
        let is_consumed = Some(message.offset) < self.ingester.position.next(self.topic, message.partition);
        self.builder.forgets_before = if stored.is_some() { i64::MIN } else { self.replays_since };
        if Mutant::DeletedRowsAreHeld.is_on() {
            self.builder.forgets_before = self.replays_since;
        }
        // The snapshot that lacked a held row may have been compacted since. Only a new message releases that row.
        let stays_held = is_consumed && stored.is_some_and(|row| self.ingester.source.reconcile.holds(row));
        if stays_held || self.newest.is_void(message, self.newest.read) {
            self.read_void(message, stored, is_consumed);
            return self.builder.learn(message).map_err(ConnectorError::Setup);
        }
        if is_consumed && self.is_outdated(message, stored).await? {
            (self.ingester.listener)(ConnectorEvent::Note(format!(
                "topic {} has old messages of rows that were deleted or changed since. These messages are ignored until their \
                 rows are sent again",
                self.topic
            )));
            return self.builder.learn(message).map_err(ConnectorError::Setup);
        }
        let is_old = !is_consumed && stored.is_some() && message.time < self.replays_since;
        if is_old && matches!(self.builder.row_state(message), Some(State::Gone)) {
            // The deletion gets an old version, since the row may have come back with another encoding of its key.
            self.read_void(message, stored, is_consumed);
        }
        self.builder.forgets_before = self.replays_since;
        self.reload.stored.extend(stored.map(|row| (row.key.clone(), row.clone())));
        self.builder.read(message).map_err(ConnectorError::Setup)
    }

    /// Handles a message that precedes a snapshot without its row, or a truncation. A deletion still counts. A ban that an
    /// unfinished snapshot has not reached yet is stored too, with an old version, so that the snapshot can still remove it.
    fn read_void(&mut self, message: &Message, stored: Option<&wire::SourceRow>, is_consumed: bool) {
        let is_unreached = !self.newest.is_void(message, self.newest.probably_read);
        if stored.is_none() && (is_consumed || !is_unreached) {
            return;
        }
        let state = self.builder.row_state(message);
        let is_deletion = matches!(state, Some(State::Gone));
        if let Some(row) = stored
            && !is_deletion
            && !self.newest.is_void(message, self.newest.certainly_read)
        {
            self.reload.doubtful.insert(row_digest(&row.table, &row.key));
            self.ingester.offer_to_joins(row);
        }
        if !is_consumed
            && (is_deletion || is_unreached)
            && let Some((key, state)) = self.builder.row_key(message).zip(state)
        {
            let part = if is_deletion { u64::MAX } else { UNREACHED_PART };
            let version = RowVersion { commit: self.ingester.position.since.saturating_sub(1), part };
            self.reload.stored.extend(stored.map(|row| (row.key.clone(), row.clone())));
            self.builder.add(message, key, Change { version, state });
        }
    }

    /// Whether a message that was consumed before was followed by a message that the topic has lost: the cluster no longer has
    /// the row, or after a truncation has another state of the row.
    async fn is_outdated(
        &mut self,
        message: &Message,
        stored: Option<&wire::SourceRow>,
    ) -> Result<bool, ConnectorError> {
        let Some(row) = stored else {
            let is_row = matches!(event(message), Some(DecodedMessage { row_event: RowEvent::Row(_), .. }));
            return Ok(is_row && self.builder.row_key(message).is_some());
        };
        if self.ingester.source.losses.get(self.topic) != Some(&Loss::Truncated) {
            return Ok(false);
        }
        let Some(state) = self.builder.row_state(message) else { return Ok(false) };
        let change = Change { version: RowVersion::default(), state };
        let mut changes = [(self.table.clone(), RowKey::stored(&row.key), change)];
        self.ingester.complete(&mut changes).await?;
        let [(table, key, change)] = changes;
        let wanted = row_change(&table, &key, &change, &RowLookups::default());
        // The cluster stores the values of linked rows, whose relationships also depend on other rows.
        Ok(if self.ingester.source.is_linked(&table) {
            wanted.content != row.content
        } else {
            RowMatch::compare(&wanted, Some(row)) == RowMatch::Different
        })
    }
}

// Debezium's snapshots in topics that are read from their beginning. Debezium takes one when it has missed changes, so a
// row is gone if its last message is older than the last snapshot of its table.

/// How the rows of a snapshot are marked: `first` and `last` begin longer markers.
const SNAPSHOT_MARKERS: [&str; 3] = [r#""snapshot":"true""#, r#""snapshot":"first"#, r#""snapshot":"last"#];
/// Rows that are closer together than this belong to one snapshot, since a restart of Debezium takes longer.
const MAX_SNAPSHOT_GAP_MS: i64 = 1_000;

/// All snapshots, by their position in the database's log.
#[derive(Debug, Default)]
pub(super) struct DebeziumSnapshots {
    known: HashMap<u64, TableSnapshots>,
    /// The offset after the last row of a snapshot in each partition, and its time. What follows it there need not be
    /// decoded.
    runs: HashMap<String, BTreeMap<usize, (i64, i64)>>,
}

#[derive(Debug, Default)]
struct TableSnapshots {
    /// The topics with rows of it, and the time of the first one, in milliseconds since 1970.
    topics: BTreeMap<String, i64>,
    /// Whether it read all tables, and finished.
    has_all: bool,
    has_ended: bool,
    /// The topics whose last row is there. The end of the snapshot may arrive in one topic before the rest of another.
    complete: BTreeSet<String>,
}

impl TableSnapshots {
    /// Whether Debezium has got beyond the table of `topic`, which it began at `since`.
    fn has_passed(&self, topic: &str, since: i64) -> bool {
        self.has_ended || self.complete.contains(topic) || self.topics.values().any(|other| *other > since)
    }
}

impl DebeziumSnapshots {
    /// Notes a message if it is a row of a snapshot.
    pub(super) fn note(&mut self, message: &Message) {
        let text = message.value.as_ref().and_then(|value| std::str::from_utf8(value).ok()).unwrap_or_default();
        let Some(marker) = SNAPSHOT_MARKERS.iter().position(|marker| text.contains(marker)) else { return };
        if !self.runs.contains_key(&message.topic) {
            self.runs.insert(message.topic.clone(), BTreeMap::new());
        }
        let run = self.runs.get_mut(&message.topic).expect("it is there");
        let before = run.insert(message.partition, (message.offset + 1, message.time));
        let goes_on = |(next, time)| next == message.offset && message.time - time < MAX_SNAPSHOT_GAP_MS;
        if marker > 0 || !before.is_some_and(goes_on) {
            self.decode(message);
        }
    }

    fn decode(&mut self, message: &Message) {
        let event = message.value.as_ref().and_then(|value| Decoder::default().value(&message.topic, value).ok()?);
        let Some((origin, position)) = event.and_then(|event| Some((event.origin?, event.origin?.position?))) else {
            return;
        };
        if matches!(origin.snapshot, SnapshotMarker::No | SnapshotMarker::Part) {
            return;
        }
        let known = self.known.entry(position).or_default();
        let since = known.topics.entry(message.topic.clone()).or_insert(message.time);
        *since = message.time.min(*since);
        if origin.snapshot != SnapshotMarker::Whole {
            known.complete.insert(message.topic.clone());
        }
        if origin.snapshot == SnapshotMarker::End {
            known.has_ended = true;
            known.has_all = origin.is_anew;
        }
    }

    /// The snapshots of a topic's table, each with its time.
    fn of(&self, topic: &str) -> impl Iterator<Item = (i64, &TableSnapshots)> {
        self.known.values().filter_map(move |known| {
            // Nothing is sent about empty tables.
            let of_all = || known.topics.values().min().filter(|_| known.has_all);
            Some((*known.topics.get(topic).or_else(of_all)?, known))
        })
    }

    /// The time of the last of these snapshots that `counts`.
    fn last_where(&self, topic: &str, counts: impl Fn(i64, &TableSnapshots) -> bool) -> i64 {
        self.of(topic).filter(|(since, known)| counts(*since, known)).map(|(since, _)| since).max().unwrap_or(i64::MIN)
    }

    /// The time of the last snapshot of a topic's table. Rows without a later message are gone.
    pub(super) fn since(&self, topic: &str) -> i64 {
        self.last_where(topic, |_, _| true)
    }

    /// Why that snapshot does not prove that they are gone, if it does not.
    fn loss(&self, topic: &str) -> Option<Loss> {
        let (_, last) =
            self.of(topic).max_by_key(|(since, _)| *since).filter(|(_, last)| !last.complete.contains(topic))?;
        Some(if last.topics.contains_key(topic) { Loss::UnfinishedSnapshot } else { Loss::NotInSnapshot })
    }

    /// Whether a topic got a row of a snapshot so shortly before `now` that rows of other partitions may still arrive.
    fn is_recent(&self, topic: &str, now: u64) -> bool {
        let mut runs = self.runs.get(topic).into_iter().flat_map(BTreeMap::values);
        runs.any(|(_, time)| now.saturating_sub(time.unsigned_abs()) < QUIET_TIME_MS)
    }

    /// The position of a snapshot whose last rows are still to come, and the topics with rows of it.
    pub(super) fn unfinished(&self) -> Option<(u64, impl Iterator<Item = &String>)> {
        let begun = |known: &TableSnapshots| known.topics.values().min().copied();
        let (position, last) = self.known.iter().max_by_key(|(_, known)| begun(known))?;
        Some((*position, last.topics.keys())).filter(|_| !last.has_ended || last.complete.len() < last.topics.len())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::mapping::Mapping;

    #[test]
    fn looked_up_tables_are_stored_first_then_bans_then_memberships_then_grants() {
        let text = r#"
            source = "crm"
            tables.a_grants.relationships = ["doc:1#viewer@user:{who}"]
            tables.b_members.relationships = ["doc:1#member@user:{who}"]
            tables.c_bans.relationships = ["doc:1#banned@user:{who -> e_users.login}"]
            tables.d_grants.relationships = ["doc:1#viewer@user:{who -> f_guests.login}"]
        "#;
        let mapping = Arc::new(Mapping::parse(text).expect("valid"));
        let effect = |(relation, grants, restricts): (&str, bool, bool)| {
            let relation = Some(wire::SourceRelation { object_type: "doc".to_owned(), relation: relation.to_owned() });
            wire::RelationEffect { relation, grants, restricts }
        };
        let effects = [("viewer", true, false), ("member", true, true), ("banned", false, true)].map(effect);
        let order = load_order(&Tables::new(&mapping, ""), &RelationEffects::new(&mapping, &effects));
        assert_eq!(order, ["e_users", "f_guests", "c_bans", "b_members", "a_grants", "d_grants"]);
    }

    fn row(topic: &str, partition: usize, offset: i64, time: i64, marker: &str, position: u64) -> Message {
        let source = format!(r#"{{"snapshot":"{marker}","lsn":{position},"sequence":"[null,\"{position}\"]"}}"#);
        let value = format!(r#"{{"op":"r","after":{{"id":{offset}}},"source":{source}}}"#).into_bytes();
        Message { topic: topic.to_owned(), partition, offset, epoch: 0, time, key: None, value: Some(value) }
    }

    #[test]
    fn the_last_snapshot_sets_the_cutoff_time_for_the_rows_of_each_topic() {
        let mut snapshots = DebeziumSnapshots::default();
        let unfinished = |snapshots: &DebeziumSnapshots| {
            snapshots.unfinished().map(|(position, topics)| (position, topics.cloned().collect::<Vec<_>>()))
        };
        assert_eq!((snapshots.since("a"), unfinished(&snapshots)), (i64::MIN, None));
        // Partitions are read one after another.
        for (partition, offset, time, marker, position) in [
            (1, 0, 1_010, "true", 100),
            (1, 1, 1_012, "true", 100),
            (1, 2, 9_003, "true", 500),
            (1, 3, 9_004, "false", 520),
            (0, 0, 1_000, "first", 100),
            (0, 1, 1_020, "last", 100),
            (0, 2, 9_001, "true", 500),
        ] {
            snapshots.note(&row("a", partition, offset, time, marker, position));
        }
        assert_eq!((snapshots.since("a"), snapshots.since("b")), (9_001, 1_000));
        assert_eq!(unfinished(&snapshots), Some((500, vec!["a".to_owned()])));
        snapshots.note(&row("b", 0, 0, 9_005, "last", 500));
        assert_eq!(["a", "b", "c"].map(|topic| snapshots.since(topic)), [9_001, 9_005, 9_001]);
        let losses = ["a", "b", "c"].map(|topic| snapshots.loss(topic));
        assert_eq!(losses, [Some(Loss::UnfinishedSnapshot), None, Some(Loss::NotInSnapshot)]);
        assert_eq!(unfinished(&snapshots), Some((500, vec!["a".to_owned(), "b".to_owned()])), "the rest of a is late");
        snapshots.note(&row("a", 0, 3, 9_004, "last_in_data_collection", 500));
        assert_eq!(unfinished(&snapshots), None);
        assert!(snapshots.is_recent("a", 10_000) && !snapshots.is_recent("a", 9_004 + QUIET_TIME_MS));
    }
}
