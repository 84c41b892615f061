//! Writes the Kafka connector's batches of row changes to the cluster, each with the offsets after it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use quorate_wire::quorate::v1 as wire;

use super::change_batches::Batch;
use super::held_rows::{HeldRows, IncompleteRead, Losses};
use super::late_rows::LateRows;
use super::position::TopicsPosition;
use super::relation_effects::RelationEffects;
use super::skipped_deletions::SkippedDeletions;
use crate::change::{Change, RowVersion};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::health::{Assessment, Health};
use crate::ingest::{self, Position, Source, SweepProgress};
use crate::mapping::{BoundTable, TableName};
use crate::row::RowKey;
use crate::row_relationships::{MAX_CALL_ROWS, stored};
use crate::source_lease::PositionUpdate;

/// The only writer of a topic's changes.
pub(super) type TopicIngester<'c, C> = ingest::Ingester<'c, C, Topics>;

pub(super) struct Topics {
    name: String,
    health: Health,
    linked: Vec<TableName>,
    /// The bound mappings of the tables, from the columns in their messages.
    pub(super) bound: BTreeMap<String, Arc<BoundTable>>,
    /// Whether everything before the position is stored, and not only a part of all rows.
    pub(super) is_whole: bool,
    /// The number of messages that are not stored yet.
    pub(super) behind: u64,
    /// When the last change was committed, in milliseconds since 1970.
    committed: Option<i64>,
    pub(super) effects: RelationEffects,
    /// During a reload that may not find all restrictions.
    pub(super) incomplete: Option<IncompleteRead>,
    pub(super) held: Option<HeldRows>,
    /// These three are stored with each position.
    pub(super) losses: Losses,
    pub(super) skipped: SkippedDeletions,
    pub(super) late: LateRows,
}

impl Topics {
    pub(super) fn new(
        name: &str,
        linked: Vec<TableName>,
        health: Health,
        effects: RelationEffects,
        position: &TopicsPosition,
    ) -> Self {
        Self {
            name: name.to_owned(),
            health,
            linked,
            bound: BTreeMap::new(),
            is_whole: false,
            behind: 0,
            committed: None,
            effects,
            incomplete: None,
            held: None,
            losses: position.losses.clone(),
            skipped: position.skipped.clone(),
            late: LateRows::new(position.delayed.clone()),
        }
    }

    /// Notes that a message about a row was read.
    fn note_seen(&mut self, table: &str, key: &str) {
        if let Some(read) = &mut self.incomplete {
            read.seen.insert(row_digest(table, key));
        }
        if let Some(held) = &mut self.held {
            held.release(table, key);
        }
        self.skipped.settle_row(table, key);
    }

    pub(super) fn holds(&self, row: &wire::SourceRow) -> bool {
        self.held.as_ref().is_some_and(|held| held.contains(row))
    }

    /// What an operator must look at, although all duties succeed.
    fn pending_work(&self) -> Option<String> {
        self.held.as_ref().map(|held| held.trouble(&self.name)).or_else(|| self.skipped.trouble())
    }
}

pub(super) fn row_digest(table: &str, key: &str) -> u128 {
    let hash = blake3::Hasher::new().update(table.as_bytes()).update(&[0]).update(key.as_bytes()).finalize();
    u128::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

pub(super) fn time_text(position: &TopicsPosition) -> String {
    let time = i64::try_from(position.time).ok().and_then(|time| Timestamp::from_millisecond(time).ok());
    time.filter(|_| position.time > 0).map(|time| time.to_string()).unwrap_or_default()
}

impl Source for Topics {
    type Position = TopicsPosition;

    const REPEATS: bool = true;

    fn name(&self) -> &str {
        &self.name
    }

    fn mark(&self, position: &TopicsPosition) -> PositionUpdate {
        let committed_at = self.committed.map(|time| prost_types::Timestamp {
            seconds: time.div_euclid(1_000),
            nanos: i32::try_from(time.rem_euclid(1_000) * 1_000_000).expect("below a thousand million"),
        });
        let Assessment { trouble, is_reliable } = self.health.assess();
        let trouble = if trouble.is_empty() { self.pending_work().unwrap_or_default() } else { trouble };
        let mut stored = position.clone();
        stored.losses.clone_from(&self.losses);
        stored.skipped = self.skipped.to_stored();
        stored.delayed.clone_from(&self.late.removals);
        let progress =
            wire::SourceProgress { position: time_text(position), committed_at, behind: self.behind, trouble };
        let complete_to =
            if self.is_whole && is_reliable && !self.late.are_expected() { position.complete_to } else { 0 };
        PositionUpdate {
            position: stored.to_bytes(),
            complete_to,
            settled_below: position.order.settled_below(),
            progress,
        }
    }

    fn swept_at(&self, position: &TopicsPosition) -> u64 {
        position.since.saturating_sub(1)
    }

    fn linked(&self) -> Vec<TableName> {
        self.linked.clone()
    }

    fn stored(&self, row: &wire::SourceRow) -> Option<(TableName, RowKey, Change)> {
        self.bound.get(&row.table).map(|table| stored(table, row))
    }
}

impl<C: ConnectorApi> TopicIngester<'_, C> {
    /// Stores a batch, or does other work that is due. `is_awaited` if a client waits for the time of the position.
    pub(super) async fn work(&mut self, batch: Batch, is_awaited: bool) -> Result<(), ConnectorError> {
        self.source.late.note_batch(batch.position.time, &batch.in_snapshot);
        if batch.messages > 0 || !batch.beside.is_empty() {
            self.batch(batch, false).await?;
        } else if (is_awaited && batch.position.complete_to > self.position.complete_to)
            || self.lease.silence() > self.lease.heartbeat()
        {
            self.store(Vec::new(), batch.position).await?;
        }
        if self.has_retries() {
            self.retry().await?;
        }
        self.remove_delayed().await?;
        self.review_held().await?;
        let may_sweep = self.source.held.is_none() && !self.source.late.are_expected();
        if may_sweep && self.sweeping.as_ref().is_some_and(SweepProgress::is_due) {
            self.sweep().await?;
        }
        if self.sweeping.is_none() && !self.source.losses.is_empty() {
            self.source.losses.clear();
            self.store(Vec::new(), self.position.clone()).await?;
        }
        self.report_unapplied();
        Ok(())
    }

    /// Stores a batch with the position after it, or as a part of all rows.
    pub(super) async fn batch(&mut self, batch: Batch, is_part: bool) -> Result<(), ConnectorError> {
        let Batch { changes, beside, renewed, unseen, in_snapshot, old_deletions, committed, position, bound, .. } =
            batch;
        let rows = changes.len();
        self.source.bound.extend(bound);
        self.source.committed = committed.or(self.source.committed);
        // Partly stored batches are read again after a crash, and their versions must not be used twice.
        self.position.order.clone_from(&position.order);
        for rows in beside.chunks(MAX_CALL_ROWS) {
            self.store(rows.to_vec(), self.position.clone().next_step()).await?;
        }
        let mut changes = changes.into_ordered();
        self.complete(&mut changes).await?;
        beside.iter().for_each(|row| self.source.note_seen(&row.table, &row.key));
        changes.iter().for_each(|(table, key, _)| self.source.note_seen(&table.to_string(), key.as_str()));
        if is_part {
            // Rows that a snapshot did not have are removed after all rows were read.
            self.changes(changes, Position::next_step).await?;
        } else if renewed.is_empty() && old_deletions.is_empty() {
            self.changes(changes, |_| position.clone()).await?;
        } else {
            self.changes(changes, Position::next_step).await?;
            self.renew(&renewed, &unseen, &in_snapshot).await?;
            self.note_skipped(old_deletions).await?;
            self.store(Vec::new(), position).await?;
        }
        if rows > 0 && !is_part {
            (self.listener)(ConnectorEvent::Stored { position: time_text(&self.position), rows, behind: 0 });
        }
        Ok(())
    }

    /// Removes the rows that a snapshot or a truncation has outdated, except held rows. That a table is empty because a
    /// snapshot had none of its rows is only a guess; so a reload holds the restrictions of these `unseen` tables. The
    /// restrictions of the tables `in_snapshot` wait for late rows.
    async fn renew(
        &mut self,
        renewed: &[(TableName, RowVersion)],
        unseen: &BTreeSet<TableName>,
        in_snapshot: &BTreeSet<TableName>,
    ) -> Result<(), ConnectorError> {
        let mut doubtful = None;
        for (table, version) in renewed {
            let (is_unseen, may_be_late) = (unseen.contains(table), in_snapshot.contains(table));
            let is_kept = |source: &Topics, row: &wire::SourceRow| {
                source.holds(row) || ((is_unseen || may_be_late) && source.effects.of_row(row).restricts)
            };
            let has_kept = self.empty_except(table, *version, is_kept).await?;
            if has_kept && is_unseen {
                doubtful = Some(table);
            } else if has_kept && may_be_late {
                self.source.late.delay_removal(table, *version);
            }
            self.source.skipped.settle_table(&table.to_string());
        }
        match doubtful {
            Some(table) => Err(ConnectorError::Altered(format!("Debezium's snapshot has no row of {table}"))),
            None => Ok(()),
        }
    }

    /// Remembers the rows that have outlasted their deletion. If Debezium only repeats events, their insertion follows.
    async fn note_skipped(&mut self, deletions: BTreeSet<(String, String)>) -> Result<(), ConnectorError> {
        let mut tables: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (table, key) in deletions {
            tables.entry(table).or_default().push(key);
        }
        for (table, keys) in tables {
            for key in self.stored_rows(&table, &keys).await?.keys() {
                self.source.skipped.add(&table, key);
            }
        }
        Ok(())
    }

    /// Sends a heartbeat to the cluster if one is due.
    pub(super) async fn send_heartbeat(&mut self) -> Result<(), ConnectorError> {
        if self.lease.silence() > self.lease.heartbeat() {
            self.store(Vec::new(), self.position.clone()).await?;
        }
        Ok(())
    }
}
