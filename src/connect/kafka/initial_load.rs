//! The Kafka connector's initial load: reads the topics from their beginning. Only the newest message of each row
//! counts: a relationship that was granted and later revoked must not reappear while the rest is read. So all topics
//! are read twice. The first pass also finds Debezium's snapshots, since a row that is missing from a later snapshot
//! has been deleted.
//!
//! A message that was consumed before never brings back a row that the cluster no longer has. The row's deletion may have
//! been in another partition, and Kafka compacts each partition by itself.
//!
//! Tables that can take access away are stored first, and their deletions last, so that no grant is ahead of its ban.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use tokio_util::sync::CancellationToken;

use super::broker::{Broker, Offsets, PartitionConsumer};
use super::broker_state::BrokerState;
use super::change_batches::{BatchBuilder, Message};
use super::held_rows::{Loss, add_loss};
use super::ingest::TopicIngester;
use super::late_rows::{LateRows, QUIET_TIME_MS};
use super::message::{DecodedMessage, Decoder, RowEvent, SnapshotMarker};
use super::position::{Epochs, NO_EPOCH};
use super::relation_effects::RelationEffects;
use super::skipped_deletions::SkippedDeletions;
use super::tables::Tables;
use crate::change::{Change, RowVersion};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::ingest::Source;
use crate::row::RowKey;
use crate::row_comparison::RowMatch;
use crate::row_lookups::RowLookups;
use crate::row_relationships::{MAX_CALL_ROWS, PREFERRED_CALL_ROWS, row_change};

/// Deletions older than this are not stored. After a crash, Debezium repeats only minutes.
const REPLAY_WINDOW_MS: i64 = 24 * 3600 * 1000;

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
}

fn digest(key: &[u8]) -> [u8; 16] {
    let mut digest = [0; 16];
    digest.copy_from_slice(&blake3::hash(key).as_bytes()[..16]);
    digest
}

impl NewestMessages {
    fn note(&mut self, message: &Message) {
        let Message { partition, offset, time, .. } = message;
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

    /// Whether the row was gone later: the table was truncated, or Debezium did not find the row when it read the table.
    fn is_void(&self, message: &Message) -> bool {
        if message.time < self.read {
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

/// Stores the rows of all topics. Returns false if it was stopped before the end.
pub(super) async fn read<C: ConnectorApi>(
    found: &BrokerState,
    truncations: &Offsets,
    builder: &mut BatchBuilder,
    ingester: &mut TopicIngester<'_, C>,
    listener: EventListener<'_>,
    stop: &CancellationToken,
) -> Result<bool, ConnectorError> {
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
    builder.forgets_before = i64::try_from(time).unwrap_or(i64::MAX) - REPLAY_WINDOW_MS;
    let mut all: BTreeMap<&String, NewestMessages> =
        topics.keys().map(|topic| (topic, NewestMessages::default())).collect();
    let mut snapshots = DebeziumSnapshots::default();
    for ((name, at), leader) in &leaders {
        builder.position.set_epochs(name, *at, Epochs { leader: *leader, message: NO_EPOCH });
    }
    let mut span = OffsetRange::new(broker, first, &ends).await?;
    while let Some(messages) = span.next().await? {
        if stop.is_cancelled() {
            return Ok(false);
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
    let mut losses = ingester.source.losses.clone();
    for name in topics.keys() {
        snapshots.loss(name).into_iter().for_each(|loss| add_loss(&mut losses, name, loss));
    }
    ingester.expect_losses(&losses, &builder.tables).await?;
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
        let Some(topic) = topics.get(&name) else { continue };
        builder.defers_deletions = restricting.contains_key(&name);
        let mut newest = all.remove(&name).unwrap_or_default();
        newest.read = snapshots.since(&name);
        let from = first.iter().filter(|((of, _), _)| *of == name).map(|(at, first)| (at.clone(), *first)).collect();
        let mut span = OffsetRange::new(broker, &from, &ends).await?;
        let mut rows = 0;
        while let Some(mut messages) = span.next().await? {
            messages.retain(|message| newest.has(message));
            let outdated = outdated_messages(&name, &messages, builder, ingester).await?;
            for (at, message) in messages.iter().enumerate() {
                let mut is_void = newest.is_void(message);
                if !is_void && outdated.contains(&at) {
                    is_void = true;
                    listener(ConnectorEvent::Note(format!(
                        "topic {name} has old messages of rows that were deleted or changed since. These messages are ignored \
                         until their rows are sent again"
                    )));
                }
                if is_void { builder.learn(message) } else { builder.read(message) }.map_err(ConnectorError::Setup)?;
                if builder.is_full() {
                    rows += part(builder, ingester).await?;
                    listener(ConnectorEvent::Read { table: name.clone(), rows });
                }
            }
            if stop.is_cancelled() {
                return Ok(false);
            }
            ingester.send_heartbeat().await?;
        }
        rows += part(builder, ingester).await?;
        listener(ConnectorEvent::Read { table: name.clone(), rows });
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
    builder.release_deletions();
    ingester.batch(builder.take(), false).await?;
    Ok(true)
}

/// The indexes of the `messages` that were consumed before, and were followed by a message that the topic has lost: the
/// cluster no longer has the row, or after a truncation has another state of the row.
async fn outdated_messages<C: ConnectorApi>(
    topic: &str,
    messages: &[Message],
    builder: &mut BatchBuilder,
    ingester: &TopicIngester<'_, C>,
) -> Result<BTreeSet<usize>, ConnectorError> {
    let mut outdated = BTreeSet::new();
    let Some(table) = builder.tables.name(topic).cloned() else { return Ok(outdated) };
    let is_truncated = ingester.source.losses.get(topic) == Some(&Loss::Truncated);
    let is_linked = ingester.source.linked().contains(&table);
    let mut consumed: Vec<(usize, RowKey)> = Vec::new();
    for (at, message) in messages.iter().enumerate() {
        if (is_truncated || message.value.is_some())
            && Some(message.offset) < ingester.position.next(topic, message.partition)
        {
            consumed.extend(builder.row_key(message).map(|key| (at, key)));
        }
    }
    let keys: Vec<String> = consumed.iter().map(|(_, key)| key.as_str().to_owned()).collect();
    let stored = ingester.stored_rows(&table.to_string(), &keys).await?;
    for (at, key) in consumed {
        let is_outdated = match stored.get(key.as_str()) {
            None => matches!(event(&messages[at]), Some(DecodedMessage { row_event: RowEvent::Row(_), .. })),
            Some(_) if !is_truncated => false,
            Some(row) => {
                let Some(state) = builder.row_state(&messages[at]) else { continue };
                let mut changes = [(table.clone(), key, Change { version: RowVersion::default(), state })];
                ingester.complete(&mut changes).await?;
                let [(_, key, change)] = changes;
                let wanted = row_change(&table, &key, &change, &RowLookups::default());
                // The cluster stores the values of linked rows, whose relationships also depend on other rows.
                if is_linked {
                    wanted.content != row.content
                } else {
                    RowMatch::compare(&wanted, Some(row)) == RowMatch::Different
                }
            }
        };
        outdated.extend(is_outdated.then_some(at));
    }
    Ok(outdated)
}

async fn part<C: ConnectorApi>(
    builder: &mut BatchBuilder,
    ingester: &mut TopicIngester<'_, C>,
) -> Result<u64, ConnectorError> {
    let batch = builder.take();
    let rows = batch.changes.len() as u64;
    if rows > 0 || !batch.beside.is_empty() {
        ingester.batch(batch, true).await?;
    }
    Ok(rows)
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

    /// The last snapshot of a topic's table, and its time.
    fn last(&self, topic: &str) -> Option<(i64, &TableSnapshots)> {
        let snapshots = self.known.values().filter_map(|known| {
            // Nothing is sent about empty tables.
            let of_all = || known.topics.values().min().filter(|_| known.has_all);
            Some((*known.topics.get(topic).or_else(of_all)?, known))
        });
        snapshots.max_by_key(|(since, _)| *since)
    }

    /// The time of the last snapshot of a topic's table. Rows without a later message are gone.
    pub(super) fn since(&self, topic: &str) -> i64 {
        self.last(topic).map_or(i64::MIN, |(since, _)| since)
    }

    /// Why that snapshot does not prove that they are gone, if it does not.
    fn loss(&self, topic: &str) -> Option<Loss> {
        let (_, last) = self.last(topic).filter(|(_, last)| !last.complete.contains(topic))?;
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

    use quorate_wire::quorate::v1 as wire;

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
