//! Writes the Kafka connector's batches of row changes to the cluster, each with the offsets after it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use jiff::Timestamp;
use quorate_wire::quorate::v1 as wire;

use super::change_batches::Batch;
use super::held_rows::{HeldRows, Losses, MissedBySnapshot, OpenReconcile, RowId};
use super::late_rows::LateRows;
use super::partition_merge::now;
use super::position::TopicsPosition;
use super::skipped_deletions::SkippedDeletions;
use super::tables::Tables;
use super::verdicts::{Absence, Fate};
use crate::change::{RowUpdate, RowVersion};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::health::{Assessment, Health};
use crate::ingest::{self, Part, Position, Source, SweepProgress};
use crate::mapping::{BoundTable, TableName};
use crate::relation_effects::RelationEffects;
use crate::row_comparison::RowMatch;
use crate::row_relationships::{MAX_CALL_ROWS, stored};
use crate::source_lease::PositionUpdate;

/// The only writer of a topic's changes.
pub(super) type TopicIngester<'c, C> = ingest::Ingester<'c, C, Topics>;

pub(super) struct Topics {
    name: String,
    health: Health,
    linked: Vec<TableName>,
    /// The topic of each mapped table.
    pub(super) topic_names: BTreeMap<String, String>,
    /// The bound mappings of the tables, from the columns in their messages.
    pub(super) bound: BTreeMap<String, Arc<BoundTable>>,
    /// Whether everything before the position is stored, and not only a part of all rows.
    pub(super) is_whole: bool,
    /// The mark of the calls that store such a part.
    pub(super) load_mark: wire::JobMark,
    /// The mark of the job in whose middle the last batch ended.
    open_job: Option<wire::JobMark>,
    /// When this process opened the source, in milliseconds since 1970.
    began_at: u64,
    /// The number of messages that are not stored yet.
    pub(super) behind: u64,
    /// When the last change was committed, in milliseconds since 1970.
    committed: Option<i64>,
    pub(super) effects: RelationEffects,
    pub(super) held: Option<HeldRows>,
    /// Whether the sweep has other rows to remove than those that may be late.
    pub(super) has_unseen_grants: bool,
    /// Where `resend_page` continues.
    pub(super) resend_cursor: Vec<u8>,
    /// When this process took over an open reconcile. The sweep waits for the messages up to then, which may bring rows back.
    pub(super) resumed_at: u64,
    /// These four are stored with each position.
    pub(super) reconcile: OpenReconcile,
    pub(super) losses: Losses,
    pub(super) skipped: SkippedDeletions,
    pub(super) late: LateRows,
}

impl Topics {
    pub(super) fn new(
        name: &str,
        tables: &Tables,
        health: Health,
        effects: RelationEffects,
        position: &TopicsPosition,
    ) -> Self {
        Self {
            name: name.to_owned(),
            health,
            linked: tables.linked(),
            topic_names: tables.topic_names(),
            bound: BTreeMap::new(),
            is_whole: false,
            load_mark: wire::JobMark::Reloads,
            open_job: None,
            began_at: now(),
            behind: 0,
            committed: None,
            effects,
            held: None,
            has_unseen_grants: false,
            resend_cursor: Vec::new(),
            resumed_at: 0,
            reconcile: position.reconcile.clone(),
            losses: position.losses.clone(),
            skipped: position.skipped.clone(),
            late: LateRows::new(position.delayed.clone()),
        }
    }

    /// Notes that a message or a complete snapshot has told the state of a row.
    pub(super) fn note_seen(&mut self, table: &str, key: &str) {
        if let Some(held) = &mut self.held {
            held.release(table, key);
        }
        self.skipped.settle_row(table, key);
    }

    pub(super) fn is_linked(&self, table: &TableName) -> bool {
        self.linked.contains(table)
    }

    /// The relations that depend on one of `topics`, and can take access away.
    pub(super) fn restrictions_in<'t>(
        &self,
        topics: impl IntoIterator<Item = &'t String>,
    ) -> Vec<wire::SourceRelation> {
        let topics: BTreeSet<&String> = topics.into_iter().collect();
        let tables = self.topic_names.iter().filter(|(_, topic)| topics.contains(topic));
        let relations: BTreeSet<_> = tables.flat_map(|(table, _)| self.effects.restrictions(table)).cloned().collect();
        relations.into_iter().map(|(object_type, relation)| wire::SourceRelation { object_type, relation }).collect()
    }

    /// What an operator must look at, although all duties succeed.
    fn pending_work(&self, position: &TopicsPosition) -> Option<String> {
        self.hold_trouble(position).or_else(|| self.skipped.trouble())
    }
}

pub(super) fn row_digest(table: &str, key: &str) -> u128 {
    let hash = blake3::Hasher::new().update(table.as_bytes()).update(&[0]).update(key.as_bytes()).finalize();
    u128::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

/// Whether `stored` was derived from other values than `wanted`. The relationships of a linked row also depend on other rows, so
/// there only the values count, which the cluster stores for such rows.
pub(super) fn has_other_values(wanted: &wire::RowChange, stored: &wire::SourceRow, is_linked: bool) -> bool {
    if is_linked {
        wanted.content != stored.content
    } else {
        RowMatch::compare(wanted, Some(stored)) == RowMatch::Different
    }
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
        let trouble = if trouble.is_empty() { self.pending_work(position).unwrap_or_default() } else { trouble };
        let mut stored = position.clone();
        stored.losses.clone_from(&self.losses);
        stored.reconcile.clone_from(&self.reconcile);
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
            ..PositionUpdate::default()
        }
    }

    fn open_job(&self) -> Option<wire::JobMark> {
        if !self.is_whole {
            return Some(self.load_mark);
        }
        // A row whose removal waits for late rows may grant, as a member of a team that can be banned does.
        let grants = |table: &String| TableName::parse(table).is_some_and(|table| self.effects.can_grant(&table));
        self.open_job.or(self.late.removals.keys().any(grants).then_some(wire::JobMark::Reloads))
    }

    /// Bans that are kept hold nothing up, and neither do rows that are sent again.
    fn awaits_sweep(&self) -> bool {
        match &self.held {
            // A row that others only look up has left their joins already.
            Some(held) => held.tables_of_others().any(|table| {
                !self.topic_names.contains_key(table)
                    || TableName::parse(table).is_none_or(|table| self.effects.can_grant(&table))
            }),
            None => !self.reconcile.must_resend && (self.has_unseen_grants || !self.late.are_expected()),
        }
    }

    fn has_caught_up(&self, position: &TopicsPosition) -> bool {
        position.complete_to >= self.began_at
    }

    fn swept_at(&self, position: &TopicsPosition) -> u64 {
        position.since.saturating_sub(1)
    }

    fn linked(&self) -> Vec<TableName> {
        self.linked.clone()
    }

    fn stored(&self, row: &wire::SourceRow) -> Option<RowUpdate> {
        self.bound.get(&row.table).map(|table| stored(table, row))
    }
}

impl<C: ConnectorApi> TopicIngester<'_, C> {
    /// Stores a batch, or does other work that is due. `is_awaited` if a client waits for the time of the position.
    pub(super) async fn work(&mut self, batch: Batch, is_awaited: bool) -> Result<(), ConnectorError> {
        let read_to = batch.position.time;
        self.source.late.note_batch(read_to, &batch.in_snapshot);
        self.source.open_job = batch.open_job;
        if batch.messages > 0 || !batch.beside.is_empty() {
            self.batch(batch).await?;
        } else if ((is_awaited || self.resumes_job()) && batch.position.complete_to > self.position.complete_to)
            || self.lease.silence() > self.lease.heartbeat()
        {
            self.store(Vec::new(), batch.position).await?;
        }
        if self.has_retries() {
            self.retry().await?;
        }
        self.remove_delayed().await?;
        self.review_held(read_to).await?;
        let may_sweep =
            self.source.held.is_none() && !self.source.late.are_expected() && read_to >= self.source.resumed_at;
        if may_sweep && self.source.reconcile.must_resend {
            self.resend_page().await?;
        } else if may_sweep && self.sweeping.as_ref().is_some_and(SweepProgress::is_due) {
            self.sweep().await?;
        }
        if self.sweeping.is_none() && !(self.source.losses.is_empty() && self.source.reconcile.is_empty()) {
            self.source.losses.clear();
            self.source.reconcile = OpenReconcile::default();
            self.store(Vec::new(), self.position.clone()).await?;
        }
        self.end_job().await?;
        self.report_unapplied();
        Ok(())
    }

    /// Reports that the source was current at `reached_at`, up to which all messages are stored. `has_same_relations` rules out
    /// that the open reconcile also waits to remove relationships that no row gives.
    pub(super) async fn report_current(
        &mut self,
        reached_at: Option<Instant>,
        has_same_relations: bool,
    ) -> Result<(), ConnectorError> {
        let Some(at) = reached_at.filter(|_| self.lease.is_report_due()) else { return Ok(()) };
        let source = &self.source;
        let no_grant_is_missing = has_same_relations && source.holds_only_restrictions();
        let has_all_revocations = source.skipped.is_empty() && (self.sweeping.is_none() || no_grant_is_missing);
        if has_all_revocations && source.health.assess().is_reliable {
            self.lease.report_current(at, no_grant_is_missing).await?;
        }
        Ok(())
    }

    /// The number of stored rows.
    pub(super) fn row_count(&self) -> u64 {
        let wire::SourceCounts { applied, parked, dead, retries, .. } = *self.lease.counts();
        applied + parked + dead + retries
    }

    /// Must precede the removal of unseen rows: a schema change may have turned their relation into a ban.
    pub(super) async fn refresh_effects(&mut self) -> Result<(), ConnectorError> {
        let effects = self.lease.current_effects().await?;
        self.source.effects.update(&effects);
        Ok(())
    }

    /// Stores the columns and the unreadable rows of a batch. Returns its changes in order, with all their values.
    pub(super) async fn prepare(&mut self, batch: &mut Batch) -> Result<Vec<RowUpdate>, ConnectorError> {
        self.source.bound.extend(std::mem::take(&mut batch.bound));
        self.source.committed = batch.committed.or(self.source.committed);
        // Partly stored batches are read again after a crash, and their versions must not be used twice.
        self.position.order.clone_from(&batch.position.order);
        for rows in batch.beside.chunks(MAX_CALL_ROWS) {
            self.store_as(rows.to_vec(), self.position.clone().next_step(), Part::WithinJob).await?;
        }
        let mut changes = std::mem::take(&mut batch.changes).into_ordered();
        self.complete(&mut changes).await?;
        Ok(changes)
    }

    /// Stores a batch with the position after it.
    async fn batch(&mut self, mut batch: Batch) -> Result<(), ConnectorError> {
        if batch.renewed.iter().any(|(table, _)| batch.unseen.contains(table) || batch.in_snapshot.contains(table)) {
            self.refresh_effects().await?;
        }
        let changes = self.prepare(&mut batch).await?;
        let Batch { beside, renewed, unseen, in_snapshot, old_deletions, position, .. } = batch;
        let rows = changes.len();
        beside.iter().for_each(|row| self.source.note_seen(&row.table, &row.key));
        changes.iter().for_each(|row| self.source.note_seen(&row.table.to_string(), row.key.as_str()));
        if renewed.is_empty() && old_deletions.is_empty() {
            self.changes(changes, |_| position.clone()).await?;
        } else {
            self.changes_within_job(changes).await?;
            let missed = self.renew(&renewed, &unseen, &in_snapshot).await?;
            self.note_skipped(old_deletions).await?;
            if missed.is_empty() {
                self.store(Vec::new(), position).await?;
            } else {
                self.hold_missed(missed, position).await?;
            }
        }
        if rows > 0 {
            (self.listener)(ConnectorEvent::Stored { position: time_text(&self.position), rows, behind: 0 });
        }
        Ok(())
    }

    /// Removes the rows that a snapshot or a truncation has outdated. That a table is empty because a snapshot had none of
    /// its rows is only a guess; so the restrictions of these `unseen` tables stay, and are returned unless they are held
    /// already. The restrictions of the tables `in_snapshot` wait for late rows.
    async fn renew(
        &mut self,
        renewed: &[(TableName, RowVersion)],
        unseen: &BTreeSet<TableName>,
        in_snapshot: &BTreeSet<TableName>,
    ) -> Result<Vec<MissedBySnapshot>, ConnectorError> {
        let mut missed = Vec::new();
        for (table, version) in renewed {
            let absence = match table {
                table if unseen.contains(table) => Absence::TableNotInSnapshot,
                table if in_snapshot.contains(table) => Absence::RemovedUnlessLate,
                _ => Absence::Removed,
            };
            let is_kept = |source: &mut Topics, row: &wire::SourceRow| {
                let fate = source.settle_missing(row, absence);
                if fate == Fate::Keep && !source.is_held(row) {
                    let grants = source.effects.of_row(row).grants;
                    missed.push(MissedBySnapshot { row: RowId::of(row), grants, generation: version.commit });
                }
                fate != Fate::Remove
            };
            if self.empty_except(table, *version, is_kept).await? && absence == Absence::RemovedUnlessLate {
                self.source.late.delay_removal(table, *version);
            }
            self.source.skipped.settle_table(&table.to_string());
        }
        Ok(missed)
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
