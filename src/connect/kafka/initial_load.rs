//! Reads the topics of a Kafka source from their beginning, at first and in each *reload*. Only the newest message of each row
//! counts: a relationship that was granted and later revoked must not reappear while the rest is read.
//!
//! Example: the topic of `documents` has four messages.
//!
//! | offset | message |
//! |---|---|
//! | 0 | inserts document 1, which Bob may view |
//! | 1 | inserts document 2, with a long list of blocked users |
//! | 2 | deletes document 1 |
//! | 3 | changes the title of document 2, and has a placeholder for the unchanged list |
//!
//! 1. [`first_pass`] reads all topics, and notes in [`NewestMessages`] that the offsets 2 and 3 are the newest of their rows.
//! 2. [`TopicLoad::second_pass`] skips the offsets 0 and 1, so Bob's grant does not reappear. It has [`judge`] decide about the
//!    deletion, and puts the offset 3 aside.
//! 3. [`TopicLoad::third_pass`] runs only for a topic with such a message. It takes the list from the offset 1, and then has
//!    [`judge`] decide about the offset 3.
//!
//! A message that was consumed before never brings back a row that the cluster no longer has. The row's deletion may have
//! been in another partition, and Kafka compacts each partition by itself.
//!
//! Tables that can take access away are read first, so that no grant is ahead of its ban. `reload` stores the rows.

use std::collections::{BTreeMap, BTreeSet};

use quorate_wire::quorate::v1 as wire;
use tokio_util::sync::CancellationToken;

use super::broker::{LeaderEpochs, Offsets, Topic};
use super::broker_state::BrokerState;
use super::change_batches::{BatchBuilder, Decoded, Message, is_deletion};
use super::held_rows::Loss;
use super::ingest::{TopicIngester, has_other_values, row_digest};
use super::message::{DecodedMessage, RowEvent};
use super::newest_messages::{NewestMessages, TopicMessages};
use super::offset_range::OffsetRange;
use super::omitted_values::{DecodedNewest, OmittedValues};
use super::position::{Epochs, NO_EPOCH, TopicsPosition};
use super::reload::{Reload, StoredRow};
use super::skipped_deletions::SkippedDeletions;
use super::snapshots::DebeziumSnapshots;
use super::tables::Tables;
use super::verdicts::{Evidence, Verdict, judge};
use super::version_order::Backdated;
use crate::change::{Change, RowVersion, State};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::ingest::Source;
use crate::mapping::TableName;
use crate::relation_effects::RelationEffects;
use crate::row::RowKey;
use crate::row_lookups::RowLookups;
use crate::row_relationships::{kept, row_change};

/// Older deletions are stored only if they are unread and the cluster has their row. After a crash,
/// Debezium repeats only minutes.
const REPLAY_WINDOW_MS: i64 = 24 * 3600 * 1000;

/// Begins the reconcile. The consumed offsets that still mean something stay stored, in case the read is interrupted.
async fn begin<C: ConnectorApi>(
    found: &BrokerState,
    truncations: &Offsets,
    ingester: &mut TopicIngester<'_, C>,
) -> Result<(), ConnectorError> {
    let position = found.position_for_reload(&ingester.position, truncations);
    ingester.source.reconcile.unseen_below = None;
    ingester.source.reconcile.must_resend = false;
    ingester.source.skipped = SkippedDeletions::default();
    ingester.source.late = ingester.source.late.for_reload();
    let stored = ingester.source.mark(&position).position;
    ingester.position = position;
    ingester.lease.begin_reconcile(stored).await
}

/// The topics in the order in which they are stored: bans before grants, and tables that have both in between.
fn load_order(tables: &Tables, effects: &RelationEffects) -> Vec<String> {
    tables.topics_by(|table| (!effects.can_restrict(table), effects.can_grant(table)))
}

/// Reads the rows of all topics. Returns the reload, which is still to be finished, and the builder for the messages after it; `None`
/// if it was stopped before the end.
pub(super) async fn read<C: ConnectorApi>(
    found: &BrokerState,
    truncations: &Offsets,
    tables: Tables,
    ingester: &mut TopicIngester<'_, C>,
    stop: &CancellationToken,
) -> Result<Option<(Reload, BatchBuilder)>, ConnectorError> {
    let names = load_order(&tables, &ingester.source.effects);
    let restricting = restricting_topics(found, &tables, &ingester.source.effects);
    let extent = Extent::read(found, &restricting).await?;
    begin(found, truncations, ingester).await?;
    let Some((mut newest, position)) = first_pass(&extent, ingester, stop).await? else { return Ok(None) };
    let mut reload = prepare_for_losses(found, &tables, &newest.snapshots, ingester).await?;
    expect_late_rows(found, &tables, &restricting, &newest.snapshots, ingester);
    let replays_since = i64::try_from(found.time).unwrap_or(i64::MAX) - REPLAY_WINDOW_MS;
    let mut builder = BatchBuilder::for_reload(tables, position, found.partitioned(), replays_since);
    let mut start = StreamStart::default();
    for name in names {
        let (Some(topic), Some(table)) = (found.topics.get(&name), builder.tables.name(&name).cloned()) else {
            continue;
        };
        let mut messages = newest.take_topic(&name);
        let mut load = TopicLoad {
            topic: &name,
            table,
            newest: &mut messages,
            replays_since,
            rows: 0,
            builder: &mut builder,
            ingester,
            reload: &mut reload,
        };
        let loaded = load.read_all(&extent, stop).await;
        ingester.revoke_if_stuck(&mut reload, loaded).await?;
        if stop.is_cancelled() {
            return Ok(None);
        }
        start.note_topic(name, topic, &messages, &extent.ends);
    }
    start.write_to(&mut builder.position, found.time, &newest.snapshots);
    Ok(Some((reload, builder.into_stream())))
}

/// The topics whose rows can take access away.
fn restricting_topics(found: &BrokerState, tables: &Tables, effects: &RelationEffects) -> BTreeMap<String, Topic> {
    let mut topics = found.topics.clone();
    topics.retain(|name, _| tables.name(name).is_some_and(|table| effects.can_restrict(table)));
    topics
}

/// The messages that each pass reads: from the first offsets in `found` to `ends`.
struct Extent<'e> {
    found: &'e BrokerState,
    ends: Offsets,
    leaders: LeaderEpochs,
}

impl<'e> Extent<'e> {
    /// The ends of the `restricting` topics are read later than the others, so they include the ban that precedes any grant that is read.
    async fn read(found: &'e BrokerState, restricting: &BTreeMap<String, Topic>) -> Result<Self, ConnectorError> {
        let (mut ends, mut leaders) = (found.last.clone(), found.leaders.clone());
        let (later_ends, later_leaders) = found.broker.ends(restricting).await?;
        ends.extend(later_ends);
        leaders.extend(later_leaders);
        Ok(Self { found, ends, leaders })
    }

    async fn of_topic(&self, topic: &str) -> Result<OffsetRange, ConnectorError> {
        OffsetRange::of_topic(&self.found.broker, topic, &self.found.first, &self.ends).await
    }
}

/// Finds the newest message of each row. Also returns the reload's position, with the leader epochs at the ends of the partitions.
/// `None` if it was stopped.
async fn first_pass<C: ConnectorApi>(
    extent: &Extent<'_>,
    ingester: &mut TopicIngester<'_, C>,
    stop: &CancellationToken,
) -> Result<Option<(NewestMessages, TopicsPosition)>, ConnectorError> {
    let (mut newest, mut position) = (NewestMessages::default(), ingester.position.clone());
    for ((name, at), leader) in &extent.leaders {
        position.set_epochs(name, *at, Epochs { leader: *leader, message: NO_EPOCH });
    }
    let mut range = OffsetRange::new(&extent.found.broker, &extent.found.first, &extent.ends).await?;
    while let Some(messages) = range.next().await? {
        if stop.is_cancelled() {
            return Ok(None);
        }
        for message in &messages {
            newest.note(message);
            let epochs = position.epochs(&message.topic, message.partition);
            if message.epoch != epochs.message {
                position.set_epochs(&message.topic, message.partition, Epochs { message: message.epoch, ..epochs });
            }
        }
        ingester.send_heartbeat().await?;
    }
    Ok(Some((newest, position)))
}

/// Creates the reload, which must know the incomplete snapshots. If bans join a topic that has lost messages, loads that topic's
/// stored values: otherwise a ban in an intact topic would be lost with the row that it looks up.
async fn prepare_for_losses<C: ConnectorApi>(
    found: &BrokerState,
    tables: &Tables,
    snapshots: &DebeziumSnapshots,
    ingester: &mut TopicIngester<'_, C>,
) -> Result<Reload, ConnectorError> {
    let mut reload = Reload::new(ingester.row_count().saturating_sub(ingester.source.bound.len() as u64));
    reload.snapshot_losses =
        found.topics.keys().filter_map(|name| Some((name.clone(), snapshots.loss(name)?))).collect();
    for (topic, loss) in ingester.source.losses.clone() {
        let Some(table) = tables.name(&topic).filter(|_| !loss.is_of_snapshot()) else { continue };
        if ingester.source.effects.is_looked_up_by_restriction(&table.to_string()) {
            ingester.learn_values(table).await?;
        }
    }
    Ok(reload)
}

/// Delays the sweep if a snapshot of bans is so recent that its rows for other partitions may still arrive: see `late_rows`.
fn expect_late_rows<C: ConnectorApi>(
    found: &BrokerState,
    tables: &Tables,
    restricting: &BTreeMap<String, Topic>,
    snapshots: &DebeziumSnapshots,
    ingester: &mut TopicIngester<'_, C>,
) {
    let has_rows = ingester.lease.counts().applied > 0;
    let partitioned = found.partitioned();
    let may_be_late = |name: &&String| has_rows && partitioned.contains(*name) && snapshots.is_recent(name, found.time);
    for table in restricting.keys().filter(may_be_late).filter_map(|name| tables.name(name)) {
        ingester.source.late.delay_sweep(table);
    }
}

/// What the stream must know about the topics that the reload has read. The fields are those of [`TopicsPosition`].
#[derive(Default)]
struct StreamStart {
    topics: BTreeMap<String, (String, Vec<i64>)>,
    emptied: BTreeMap<String, u64>,
    deleted: BTreeMap<String, BTreeSet<usize>>,
    /// When the database committed the last TRUNCATE.
    last_truncation: Option<i64>,
}

impl StreamStart {
    fn note_topic(&mut self, name: String, topic: &Topic, messages: &TopicMessages, ends: &Offsets) {
        if let Some(truncation) = messages.truncation_after_snapshots()
            && let Some(position) = truncation.position
        {
            self.last_truncation = self.last_truncation.max(truncation.committed);
            self.emptied.insert(name.clone(), position);
        }
        let partitions = messages.partitions_before_a_tombstone();
        if !partitions.is_empty() {
            self.deleted.insert(name.clone(), partitions);
        }
        let next = |at| ends.get(&(name.clone(), at)).copied().unwrap_or_default();
        let next = (0..topic.partitions).map(next).collect();
        self.topics.insert(name, (topic.id.clone(), next));
    }

    /// The reload has read all messages up to `time`.
    fn write_to(self, position: &mut TopicsPosition, time: u64, snapshots: &DebeziumSnapshots) {
        position.topics = self.topics;
        position.time = time;
        position.emptied = self.emptied;
        position.deleted = self.deleted;
        position.order.note_time(self.last_truncation);
        position.resume(snapshots.unfinished());
    }
}

/// What the second pass over a topic leaves to the third.
#[derive(Default)]
struct PutAside {
    omitted: OmittedValues,
    /// The topic's last message with a row, once a message was put aside.
    last_row: Option<Message>,
}

/// The second and the third pass over one topic.
struct TopicLoad<'l, 'c, C> {
    topic: &'l str,
    table: TableName,
    newest: &'l mut TopicMessages,
    /// Debezium may still repeat the messages since this time.
    replays_since: i64,
    /// The number of rows so far, for the progress display.
    rows: u64,
    builder: &'l mut BatchBuilder,
    ingester: &'l mut TopicIngester<'c, C>,
    reload: &'l mut Reload,
}

impl<C: ConnectorApi> TopicLoad<'_, '_, C> {
    async fn read_all(&mut self, extent: &Extent<'_>, stop: &CancellationToken) -> Result<(), ConnectorError> {
        let PutAside { omitted, last_row } = self.second_pass(extent, stop).await?;
        if !omitted.is_empty() && !stop.is_cancelled() {
            self.third_pass(omitted, extent, stop).await?;
        }
        if stop.is_cancelled() {
            return Ok(());
        }
        if let Some(message) = last_row {
            // The third pass has read older rows, whose columns may have had other types.
            let decoded = self.builder.decode(&message);
            self.builder.row_state(self.topic, &decoded);
        }
        self.store().await?;
        self.ingester.store_denials(self.reload, &self.table).await
    }

    /// Handles the newest message of each row, but puts those aside that omit a long value.
    async fn second_pass(&mut self, extent: &Extent<'_>, stop: &CancellationToken) -> Result<PutAside, ConnectorError> {
        let mut aside = PutAside::default();
        // After a truncation of the topic, the cluster can have later values than the topic.
        let has_all_values = !self.is_truncated();
        let mut range = extent.of_topic(self.topic).await?;
        while let Some(messages) = range.next().await? {
            let mut newest = Vec::new();
            for message in messages {
                let Some(record) = self.newest.take(&message) else { continue };
                let (decoded, later) = (self.builder.decode(&message), self.newest.later_event(&message, &record));
                aside.omitted.forget_older(self.builder, &message);
                let next = DecodedNewest { message, decoded, later };
                let is_aside = has_all_values && aside.omitted.put_aside(self.builder, &next);
                if (is_aside || aside.last_row.is_some()) && !is_deletion(&next.decoded) {
                    aside.last_row = Some(next.message.clone());
                }
                if !is_aside {
                    newest.push(next);
                }
            }
            self.read_newest(newest).await?;
            if stop.is_cancelled() {
                break;
            }
            self.ingester.send_heartbeat().await?;
        }
        Ok(aside)
    }

    /// Handles the messages that were put aside, each with the last values before it.
    async fn third_pass(
        &mut self,
        mut omitted: OmittedValues,
        extent: &Extent<'_>,
        stop: &CancellationToken,
    ) -> Result<(), ConnectorError> {
        let mut range = extent.of_topic(self.topic).await?;
        while let Some(messages) = range.next().await? {
            let complete = |message| omitted.complete(self.builder, message, |it| self.newest.is_removed(it));
            let completed = messages.into_iter().filter_map(complete).collect();
            self.read_newest(completed).await?;
            if stop.is_cancelled() {
                break;
            }
            self.ingester.send_heartbeat().await?;
        }
        Ok(())
    }

    /// Whether the topic has lost its last messages.
    fn is_truncated(&self) -> bool {
        self.ingester.source.losses.get(self.topic) == Some(&Loss::Truncated)
    }

    async fn read_newest(&mut self, messages: Vec<DecodedNewest>) -> Result<(), ConnectorError> {
        let has_rows = self.reload.has_rows;
        let keys: Vec<Option<RowKey>> =
            messages.iter().map(|newest| if has_rows { self.builder.row_key(&newest.message) } else { None }).collect();
        let texts: Vec<String> = keys.iter().flatten().map(|key| key.as_str().to_owned()).collect();
        let stored = self.ingester.stored_rows(&self.table.to_string(), &texts).await?;
        for (newest, key) in messages.into_iter().zip(keys) {
            self.read(newest, key.and_then(|key| stored.get(key.as_str())))?;
            if self.builder.is_full() {
                self.store().await?;
            }
        }
        Ok(())
    }

    async fn store(&mut self) -> Result<(), ConnectorError> {
        self.rows += self.ingester.store_part(self.reload, self.builder.take()).await?;
        (self.ingester.listener)(ConnectorEvent::Read { table: self.topic.to_owned(), rows: self.rows });
        Ok(())
    }

    /// Handles the newest message of a row. `stored` is the cluster's copy of that row.
    fn read(&mut self, newest: DecodedNewest, stored: Option<&wire::SourceRow>) -> Result<(), ConnectorError> {
        let DecodedNewest { ref message, decoded, later } = newest;
        let is_consumed = self.ingester.position.has_consumed(message);
        let is_outdated = is_consumed && later.is_none() && self.is_outdated(message, &decoded, stored);
        let verdict = judge(Evidence {
            is_deletion: is_deletion(&decoded),
            is_old: message.time < self.replays_since,
            is_consumed,
            is_stored: stored.is_some(),
            is_held: stored.is_some_and(|row| self.ingester.source.reconcile.holds(row)),
            is_outdated,
            later,
        });
        if let Some(row) = stored {
            self.note_stored(row, &decoded, verdict, is_consumed);
        }
        match verdict {
            Verdict::Current => return self.builder.read_decoded(message, decoded).map_err(ConnectorError::Setup),
            Verdict::Deleted => self.add_before_reload(message, &decoded, Backdated::Deletion),
            Verdict::Unreached => self.add_before_reload(message, &decoded, Backdated::UnreachedRow),
            Verdict::Ignored if is_outdated => (self.ingester.listener)(ConnectorEvent::Note(format!(
                "topic {} has old messages of rows that were deleted or changed since. These messages are ignored until their \
                 rows are sent again",
                self.topic
            ))),
            Verdict::Doubtful | Verdict::Removed | Verdict::Ignored => {}
        }
        self.builder.learn(message, &decoded).map_err(ConnectorError::Setup)
    }

    /// Tells the reload what a verdict means for the cluster's copy of the row.
    fn note_stored(&mut self, row: &wire::SourceRow, decoded: &Decoded, verdict: Verdict, is_consumed: bool) {
        if matches!(verdict, Verdict::Current | Verdict::Deleted | Verdict::Unreached) {
            self.reload.stored.insert(row.key.clone(), StoredRow { row: row.clone(), is_consumed });
        }
        if verdict == Verdict::Removed {
            self.reload.evidence.removed.insert(row_digest(&row.table, &row.key));
        }
        if matches!(verdict, Verdict::Unreached | Verdict::Doubtful) {
            let digest = row_digest(&row.table, &row.key);
            self.reload.evidence.doubtful.insert(digest);
            // No grant may rely on values that the message has changed. An earlier reload may have consumed that message
            // without applying it.
            let stays_in_joins =
                self.ingester.source.keeps_joins(&row.table) && self.differs(decoded, row) == Some(false);
            if stays_in_joins {
                self.reload.evidence.joined.insert(digest);
            }
            if stays_in_joins || self.ingester.source.effects.is_looked_up_by_restriction(&row.table) {
                self.ingester.offer_to_joins(row);
            }
        }
    }

    /// Adds the change of a message with a version in the generation before the reload.
    fn add_before_reload(&mut self, message: &Message, decoded: &Decoded, kind: Backdated) {
        if let Some((key, state)) = self.builder.row_key(message).zip(self.builder.row_state(self.topic, decoded)) {
            let version = kind.before(self.ingester.position.since);
            self.builder.add_change(self.topic, key, Change { version, state });
        }
    }

    /// Whether a message that was consumed before was followed by a message that the topic has lost: the cluster no longer has
    /// the row, or after a truncation has another state of the row.
    fn is_outdated(&mut self, message: &Message, decoded: &Decoded, stored: Option<&wire::SourceRow>) -> bool {
        let Some(row) = stored else {
            let is_row = matches!(decoded, Ok(Some(DecodedMessage { row_event: RowEvent::Row(_), .. })));
            return is_row && self.builder.row_key(message).is_some();
        };
        self.is_truncated() && self.differs(decoded, row) == Some(true)
    }

    /// Whether a message has other values than the stored `row`. `None` if the message is unreadable, or does not fit the mapping.
    fn differs(&mut self, decoded: &Decoded, row: &wire::SourceRow) -> Option<bool> {
        let mut state = self.builder.row_state(self.topic, decoded)?;
        if let State::Present { table, values } = &mut state {
            let kept = kept(&row.content);
            table.fill(values, |column| kept.get(column));
        }
        let change = Change { version: RowVersion::default(), state };
        let wanted = row_change(&self.table, &RowKey::stored(&row.key), &change, &RowLookups::default());
        Some(has_other_values(&wanted, row, self.ingester.source.is_linked(&self.table)))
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
}
