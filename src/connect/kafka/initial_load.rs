//! Reads the topics of a Kafka source from their beginning, at first and in each *reload*. Only the newest message of each row
//! counts: a relationship that was granted and later revoked must not reappear while the rest is read. So all topics are read
//! twice. The first pass fills [`NewestMessages`]. The second pass has [`judge`] decide about each of those messages.
//!
//! A message that was consumed before never brings back a row that the cluster no longer has. The row's deletion may have
//! been in another partition, and Kafka compacts each partition by itself.
//!
//! Tables that can take access away are read first, so that no grant is ahead of its ban. `reload` stores the rows.

use std::collections::BTreeMap;

use quorate_wire::quorate::v1 as wire;
use tokio_util::sync::CancellationToken;

use super::broker::Offsets;
use super::broker_state::BrokerState;
use super::change_batches::{BatchBuilder, Decoded, Message, is_deletion};
use super::held_rows::Loss;
use super::ingest::{TopicIngester, has_other_values, row_digest};
use super::late_rows::LateRows;
use super::message::{DecodedMessage, RowEvent};
use super::newest_messages::{NewestMessages, TopicMessages};
use super::offset_range::OffsetRange;
use super::omitted_values::{DecodedNewest, OmittedValues};
use super::position::{Epochs, NO_EPOCH};
use super::relation_effects::RelationEffects;
use super::reload::{Reload, StoredRow};
use super::skipped_deletions::SkippedDeletions;
use super::tables::Tables;
use super::verdicts::{Evidence, Verdict, judge};
use crate::change::{Change, RowVersion, State};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::ingest::Source;
use crate::mapping::TableName;
use crate::row::RowKey;
use crate::row_lookups::RowLookups;
use crate::row_relationships::{MAX_CALL_ROWS, PREFERRED_CALL_ROWS, kept, row_change};

/// Older deletions are stored only if they are unread and the cluster has their row. After a crash,
/// Debezium repeats only minutes.
const REPLAY_WINDOW_MS: i64 = 24 * 3600 * 1000;
/// The version, within the generation before a reload, of a row that an unfinished snapshot has not reached: later than all
/// changes, with room for those of looked up rows.
const UNREACHED_PART: u64 = u64::MAX - (1 << 32);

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
    let mut newest = NewestMessages::default();
    for ((name, at), leader) in &leaders {
        builder.position.set_epochs(name, *at, Epochs { leader: *leader, message: NO_EPOCH });
    }
    let mut span = OffsetRange::new(broker, first, &ends).await?;
    while let Some(messages) = span.next().await? {
        if stop.is_cancelled() {
            return Ok(None);
        }
        for message in &messages {
            newest.note(message);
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
    let snapshots = &newest.snapshots;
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
    let mut deleted = BTreeMap::new();
    let mut last_truncation = None;
    let replays_since = i64::try_from(time).unwrap_or(i64::MAX) - REPLAY_WINDOW_MS;
    builder.forgets_before = replays_since;
    for name in names {
        let (Some(topic), Some(table)) = (topics.get(&name), builder.tables.name(&name).cloned()) else { continue };
        let mut messages = newest.take_topic(&name);
        let mut load = TopicLoad {
            topic: &name,
            table,
            newest: &mut messages,
            replays_since,
            builder,
            ingester,
            reload: &mut reload,
        };
        let loaded = load.read_all(found, &ends, stop).await;
        ingester.revoke_if_stuck(&mut reload, loaded).await?;
        if stop.is_cancelled() {
            return Ok(None);
        }
        if let Some(truncation) = messages.truncation_after_snapshots()
            && let Some(position) = truncation.position
        {
            last_truncation = last_truncation.max(truncation.committed);
            emptied.insert(name.clone(), position);
        }
        let partitions = messages.partitions_before_a_tombstone();
        if !partitions.is_empty() {
            deleted.insert(name.clone(), partitions);
        }
        let next = |at| ends.get(&(name.clone(), at)).copied().unwrap_or_default();
        let next = (0..topic.partitions).map(next).collect();
        topic_offsets.insert(name, (topic.id.clone(), next));
    }
    builder.position.topics = topic_offsets;
    builder.position.time = time;
    builder.position.emptied = emptied;
    builder.position.deleted = deleted;
    builder.position.order.note_time(last_truncation);
    builder.position.resume(newest.snapshots.unfinished());
    builder.max_rows = MAX_CALL_ROWS;
    builder.forgets_before = i64::MIN;
    builder.is_loading = false;
    Ok(Some(reload))
}

/// The second pass over one topic.
struct TopicLoad<'l, 'c, C> {
    topic: &'l str,
    table: TableName,
    newest: &'l mut TopicMessages,
    /// Debezium may still repeat the messages since this time.
    replays_since: i64,
    builder: &'l mut BatchBuilder,
    ingester: &'l mut TopicIngester<'c, C>,
    reload: &'l mut Reload,
}

impl<C: ConnectorApi> TopicLoad<'_, '_, C> {
    async fn read_all(
        &mut self,
        found: &BrokerState,
        ends: &Offsets,
        stop: &CancellationToken,
    ) -> Result<(), ConnectorError> {
        let (mut rows, mut omitted) = (0, OmittedValues::default());
        // After a truncation of the topic, the cluster can have later values than the topic.
        let has_all_values = self.ingester.source.losses.get(self.topic) != Some(&Loss::Truncated);
        // The last row of the second pass, once a third pass may follow.
        let mut last_row = None;
        for is_third_pass in [false, true] {
            if is_third_pass && omitted.is_empty() {
                break;
            }
            let mut span = OffsetRange::of_topic(&found.broker, self.topic, &found.first, ends).await?;
            while let Some(messages) = span.next().await? {
                let mut newest = Vec::new();
                for message in messages {
                    if is_third_pass {
                        newest.extend(omitted.complete(self.builder, message, |it| self.newest.is_removed(it)));
                    } else if let Some(record) = self.newest.take(&message) {
                        let (decoded, later) =
                            (self.builder.decode(&message), self.newest.later_event(&message, &record));
                        omitted.forget_older(self.builder, &message);
                        let next = DecodedNewest { message, decoded, later };
                        let is_aside = has_all_values && omitted.put_aside(self.builder, &next);
                        if (is_aside || last_row.is_some()) && !is_deletion(&next.decoded) {
                            last_row = Some(next.message.clone());
                        }
                        if !is_aside {
                            newest.push(next);
                        }
                    }
                }
                self.read_newest(newest, &mut rows).await?;
                if stop.is_cancelled() {
                    return Ok(());
                }
                self.ingester.send_heartbeat().await?;
            }
        }
        if let Some(message) = last_row {
            // The third pass has read older rows, whose columns may have had other types.
            let decoded = self.builder.decode(&message);
            self.builder.row_state(self.topic, &decoded);
        }
        self.store(&mut rows).await?;
        self.ingester.store_denials(self.reload, &self.table).await
    }

    async fn read_newest(&mut self, messages: Vec<DecodedNewest>, rows: &mut u64) -> Result<(), ConnectorError> {
        let has_rows = self.reload.has_rows;
        let keys: Vec<Option<RowKey>> =
            messages.iter().map(|newest| if has_rows { self.builder.row_key(&newest.message) } else { None }).collect();
        let texts: Vec<String> = keys.iter().flatten().map(|key| key.as_str().to_owned()).collect();
        let stored = self.ingester.stored_rows(&self.table.to_string(), &texts).await?;
        for (newest, key) in messages.into_iter().zip(keys) {
            self.read(newest, key.and_then(|key| stored.get(key.as_str())))?;
            if self.builder.is_full() {
                self.store(rows).await?;
            }
        }
        Ok(())
    }

    async fn store(&mut self, rows: &mut u64) -> Result<(), ConnectorError> {
        *rows += self.ingester.store_part(self.reload, self.builder.take()).await?;
        (self.ingester.listener)(ConnectorEvent::Read { table: self.topic.to_owned(), rows: *rows });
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
            Verdict::Deleted => self.add_before_reload(message, &decoded, u64::MAX),
            Verdict::Unreached => self.add_before_reload(message, &decoded, UNREACHED_PART),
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
            self.reload.removed.insert(row_digest(&row.table, &row.key));
        }
        if matches!(verdict, Verdict::Unreached | Verdict::Doubtful) {
            let digest = row_digest(&row.table, &row.key);
            self.reload.doubtful.insert(digest);
            // No grant may rely on values that the message has changed. An earlier reload may have consumed that message
            // without applying it.
            let stays_in_joins =
                self.ingester.source.keeps_joins(&row.table) && self.differs(decoded, row) == Some(false);
            if stays_in_joins {
                self.reload.joined.insert(digest);
            }
            if stays_in_joins || self.ingester.source.effects.is_looked_up_by_restriction(&row.table) {
                self.ingester.offer_to_joins(row);
            }
        }
    }

    /// Adds the change of a message with a version in the generation before the reload.
    fn add_before_reload(&mut self, message: &Message, decoded: &Decoded, part: u64) {
        if let Some((key, state)) = self.builder.row_key(message).zip(self.builder.row_state(self.topic, decoded)) {
            let version = RowVersion { commit: self.ingester.position.since.saturating_sub(1), part };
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
        let is_truncated = self.ingester.source.losses.get(self.topic) == Some(&Loss::Truncated);
        is_truncated && self.differs(decoded, row) == Some(true)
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
