//! Keeps the bans that Kafka may have lost, until they arrive again or an operator confirms their removal.
//!
//! Example: `view = viewer - banned`, and the table `bans` has rows for Bob and Eve. Both rows have versions of generation 4.
//!
//! 1. Somebody deletes the topic of `bans`. That is a [`Loss`]. Meanwhile, the database lifts Bob's ban.
//! 2. The connector *reloads* in generation 5: it reads all topics from their beginning. It finds neither ban, so both rows are *unseen*.
//! 3. A reload opens a *reconcile*, which ends with a *sweep* of all rows that were not sent again. That would let Eve in. So the
//!    connector *holds* both rows: it delays the sweep, and the source reports trouble. Later changes are applied as usual.
//! 4. The connector restarts. Its position has an [`OpenReconcile`], with `unseen_below: 5` and `held_below: {"public.bans": 5}`. So it
//!    finds both rows again by their versions, without a reload.
//! 5. Debezium takes a snapshot. Eve's row arrives with a later generation, and is no longer held.
//! 6. The operator runs `quorate connect sources confirm`. The connector removes Bob's row, the sweep runs, and the trouble ends.
//!
//! Two other holds need the other fields of [`OpenReconcile`]:
//!
//! - **A snapshot of all tables has no row of `bans`,** while the connector follows the topics. The cluster accepts a confirmation only
//!   during a reconcile, so the connector opens one without a reload. That cancels earlier confirmations. No row has been sent in this
//!   reconcile, so `must_resend` has the connector send all stored rows back to the cluster before the sweep.
//! - **Grants join `users`, and an incomplete snapshot has not reached Ann.** The sweep would remove Ann's row, but not update the grants
//!   that join her. So her row is held too, and `joined` names her table.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

use quorate_core::mutant::Mutant;
use quorate_wire::quorate::v1::{self as wire, row_change};
use serde::{Deserialize, Serialize};

use super::ingest::{TopicIngester, Topics};
use super::partition_merge::now;
use super::position::TopicsPosition;
use super::tables::COLUMNS;
use super::verdicts::{Absence, Fate, fate};
use super::version_order::Backdated;
use crate::change::{Change, RowUpdate, State};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::ingest::{Part, Position, Source, SweepProgress};
use crate::mapping::TableName;
use crate::row::RowKey;
use crate::row_relationships::{MAX_CALL_ROWS, PREFERRED_CALL_ROWS, calls, kept};

const CONFIRMATION_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The [`OpenReconcile::unseen_below`] of a reconcile without unseen rows: no generation is lower.
const NO_ROW_IS_UNSEEN: u64 = 0;

/// Why a topic may lack rows that its table has. A topic with several losses reports the first one in this list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Loss {
    Truncated,
    Expired,
    Replaced,
    Missing,
    UnfinishedSnapshot,
    NotInSnapshot,
    /// The stored rows came from another topic, or from another kind of connector.
    #[serde(other)]
    Unknown,
}

impl Loss {
    /// Whether the topic has all its messages, and only Debezium's last snapshot is incomplete.
    pub(super) fn is_of_snapshot(self) -> bool {
        matches!(self, Self::UnfinishedSnapshot | Self::NotInSnapshot)
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Truncated => "has lost its last messages, as after an unclean leader election",
            Self::Expired => "has lost its beginning",
            Self::Replaced => "was deleted and created again",
            Self::Missing => "was deleted, or not created yet",
            Self::UnfinishedSnapshot => "has an unfinished snapshot",
            Self::NotInSnapshot => "has no row of Debezium's last snapshot",
            Self::Unknown => "is not the topic that the stored rows came from",
        })
    }
}

/// The losses by topic.
pub(super) type Losses = BTreeMap<String, Loss>;

/// Records a loss. Lost messages take precedence over an incomplete snapshot, because they put more rows in doubt.
pub(super) fn add_loss(losses: &mut Losses, topic: &str, loss: Loss) {
    let known = losses.entry(topic.to_owned()).or_insert(loss);
    *known = std::cmp::min_by_key(loss, *known, |loss| (loss.is_of_snapshot(), *loss));
}

/// A table and a key, as the cluster stores them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RowId {
    pub(super) table: String,
    key: String,
}

impl RowId {
    pub(super) fn new(table: &str, key: &str) -> Self {
        Self { table: table.to_owned(), key: key.to_owned() }
    }

    pub(super) fn of(row: &wire::SourceRow) -> Self {
        Self::new(&row.table, &row.key)
    }
}

/// Which unseen rows of a table a reload has left in the joins of grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Joined {
    All,
    /// Not the rows that are gone, or have outdated values. Versions do not tell those from the others.
    Part,
}

/// What a restarted connector needs to continue a reconcile without a reload, which Kafka's retention may have made impossible.
/// Stored with the position. The numbers are *generations*, the leading parts of row versions (see `version_order`).
///
/// A connector that does not know this record reloads, and holds the rows again because of the stored [`Losses`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct OpenReconcile {
    /// Rows of earlier generations are unseen. `None` if a restart must reload: the reload has not ended, or some unseen rows
    /// have the versions of another kind of connector.
    pub(super) unseen_below: Option<u64>,
    /// By table: rows of earlier generations are held.
    pub(super) held_below: BTreeMap<String, u64>,
    /// The tables whose rows are held because grants join them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    joined: BTreeMap<String, Joined>,
    /// Whether the reconcile began without a reload, so that the rows which stay have not been sent again yet.
    pub(super) must_resend: bool,
    /// Only in positions that 1.6 and 1.7 stored: the true `unseen_below`, where that field has a value for a rollback to 1.5.
    #[serde(skip_serializing_if = "Option::is_none")]
    true_unseen_below: Option<u64>,
}

impl OpenReconcile {
    /// Gives a position that was just read its true `unseen_below`.
    pub(super) fn restore(&mut self) {
        self.unseen_below = self.true_unseen_below.take().or(self.unseen_below);
    }

    fn end_hold(&mut self) {
        self.held_below.clear();
        self.joined.clear();
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn holds(&self, row: &wire::SourceRow) -> bool {
        self.held_below.get(&row.table).is_some_and(|below| row.version < *below)
    }

    fn is_unseen(&self, row: &wire::SourceRow) -> bool {
        self.unseen_below.is_some_and(|below| row.version < below)
    }
}

/// What a restarted connector finds a stored row to be.
enum ResumedRow {
    /// A hidden row may be a deleted user, who must get no further grant, so no lookup finds the row.
    Held {
        is_hidden: bool,
    },
    /// Unseen, but not held.
    AwaitsSweep,
    Seen,
}

/// The unseen rows that wait for a confirmation.
#[derive(Default)]
pub(super) struct HeldRows {
    /// Held rows that only take access away, such as bans.
    restrictions: BTreeSet<RowId>,
    /// Held rows that also grant access, such as the members of a team that can be banned.
    mixed: BTreeSet<RowId>,
    /// Unseen rows that are not held, but were too many to remove without a confirmation.
    pub(super) others: BTreeSet<RowId>,
    /// When the cluster was last asked for a confirmation.
    polled: Option<Instant>,
    /// When the connector learned of the confirmation, in milliseconds since 1970.
    confirmed_at: Option<u64>,
}

impl HeldRows {
    pub(super) fn add(&mut self, row: RowId, grants: bool) {
        self.others.remove(&row);
        let rows = if grants { &mut self.mixed } else { &mut self.restrictions };
        rows.insert(row);
    }

    fn contains(&self, row: &wire::SourceRow) -> bool {
        let row = RowId::of(row);
        self.restrictions.contains(&row) || self.mixed.contains(&row)
    }

    pub(super) fn release(&mut self, table: &str, key: &str) {
        let row = RowId::new(table, key);
        for rows in [&mut self.restrictions, &mut self.mixed, &mut self.others] {
            rows.remove(&row);
        }
    }

    /// The table of each held row.
    pub(super) fn tables(&self) -> impl Iterator<Item = &String> {
        self.restrictions.iter().chain(&self.mixed).map(|row| &row.table)
    }

    pub(super) fn has_held_rows(&self) -> bool {
        self.tables().next().is_some()
    }

    /// The tables of the rows that are unseen, but not held.
    pub(super) fn tables_of_others(&self) -> impl Iterator<Item = &String> {
        let in_next_table = move |row: &&RowId| self.others.range(RowId::new(&format!("{}\0", row.table), "")..).next();
        std::iter::successors(self.others.first(), in_next_table).map(|row| &row.table)
    }

    fn has_others_in(&self, table: &str) -> bool {
        self.others.range(RowId::new(table, "")..).next().is_some_and(|row| row.table == table)
    }

    fn count(&self) -> u64 {
        (self.restrictions.len() + self.mixed.len() + self.others.len()) as u64
    }
}

/// A row to hold because a snapshot had no row of its table.
pub(super) struct MissedBySnapshot {
    pub(super) row: RowId,
    pub(super) grants: bool,
    /// The generation of the snapshot.
    pub(super) generation: u64,
}

/// The deletion of a row as of the start of `generation`. `None` for a table name that no mapping can have, as in JSON lines:
/// only the sweep removes such a row.
pub(super) fn deletion(RowId { table, key }: &RowId, generation: u64) -> Option<RowUpdate> {
    let table = TableName::parse(table).filter(|name| name.to_string() == *table)?;
    let version = Backdated::Deletion.before(generation);
    Some(RowUpdate { table, key: RowKey::stored(key), change: Change { version, state: State::Gone } })
}

/// The change that stores a row again exactly as it is.
fn unchanged(row: wire::SourceRow) -> wire::RowChange {
    let state = row.state();
    let wire::SourceRow { table, key, version, part, reason, relationships, content, .. } = row;
    // The markers of unknown values are among the stored relationships.
    let unknown = Some(wire::UnknownValues::default());
    let change = match state {
        wire::RowState::Applied | wire::RowState::ParkedForSchema | wire::RowState::Unspecified => {
            row_change::Change::Gives(wire::RowGives { relationships, failure: String::new(), unknown })
        }
        wire::RowState::Parked => row_change::Change::Waits(wire::RowWaits { reason, unknown }),
        wire::RowState::Dead | wire::RowState::Retry => {
            row_change::Change::Gives(wire::RowGives { relationships, failure: reason, unknown })
        }
    };
    wire::RowChange { table, key, version, part, change: Some(change), content }
}

impl Topics {
    /// The topic of `table` with its loss, if it has one.
    pub(super) fn loss_of(&self, table: &str) -> Option<(&String, &Loss)> {
        self.losses.get_key_value(self.topic_names.get(table)?)
    }

    /// Records the rows that the reload of the generation `since` holds, so that a restarted connector finds them again.
    pub(super) fn record_hold(&mut self, held: &HeldRows, since: u64) {
        self.reconcile.held_below = held.tables().map(|table| (table.clone(), since)).collect();
        let tables = self.reconcile.held_below.keys();
        self.reconcile.joined = tables
            .filter(|table| self.keeps_joins(table) && !self.effects.is_looked_up_by_restriction(table))
            .map(|table| (table.clone(), if held.has_others_in(table) { Joined::Part } else { Joined::All }))
            .collect();
    }

    /// Recognises a stored row by its version, after a restart.
    fn resumed(&self, row: &wire::SourceRow) -> ResumedRow {
        let joined = self.reconcile.joined.get(&row.table).copied();
        let is_unseen = self.reconcile.is_unseen(row);
        // A table can have both bans and grants. Unseen grants are left to the sweep, unless rows join them.
        let is_for_sweep = joined.is_none() && is_unseen && {
            let effect = self.effects.of_row(row);
            effect.grants && !effect.restricts
        };
        if self.reconcile.holds(row) && !is_for_sweep {
            let is_hidden = joined == Some(Joined::Part) && !self.effects.is_looked_up_by_restriction(&row.table);
            ResumedRow::Held { is_hidden }
        } else if is_unseen {
            ResumedRow::AwaitsSweep
        } else {
            ResumedRow::Seen
        }
    }

    /// The status of a source that holds rows.
    pub(super) fn hold_trouble(&self, position: &TopicsPosition) -> Option<String> {
        let held = self.held.as_ref()?;
        let table = held.tables().next()?;
        let cause = match self.loss_of(table).or_else(|| self.losses.iter().min_by_key(|(_, loss)| **loss)) {
            Some((topic, Loss::NotInSnapshot)) if position.snapshots.contains_key(topic) => {
                format!("topic {topic:.100} {}", Loss::UnfinishedSnapshot)
            }
            Some((topic, loss)) => format!("topic {topic:.100} {loss}"),
            None => format!("table {table:.100}"),
        };
        let pending = match held.mixed.len() + held.others.len() {
            0 => String::new(),
            rows => format!(". A revocation is pending for {rows} unseen rows that may grant access"),
        };
        let is_for_joins = self.keeps_joins(table) && self.effects.restrictions(table).next().is_none();
        let reason = if is_for_joins { "other rows join them" } else { "their removal can give access" };
        Some(format!(
            "{cause}: {} rows that were not seen are kept, because {reason}{pending}. Have Debezium \
             take a snapshot; to remove the rows that are still missing then, confirm the source {}",
            held.restrictions.len() + held.mixed.len(),
            self.name()
        ))
    }

    /// Whether rows wait for a confirmation, and all of them can only take access away.
    pub(super) fn holds_only_restrictions(&self) -> bool {
        self.held.as_ref().is_some_and(|held| held.mixed.is_empty() && held.others.is_empty())
            && !self.reconcile.held_below.keys().any(|table| self.effects.is_looked_up(table))
    }

    pub(super) fn is_held(&self, row: &wire::SourceRow) -> bool {
        self.held.as_ref().is_some_and(|held| held.contains(row))
    }

    /// Decides about a row that a snapshot or a truncation lacks in the stream. The caller removes the row if that is its fate.
    pub(super) fn settle_missing(&mut self, row: &wire::SourceRow, absence: Absence) -> Fate {
        let is_held = self.is_held(row);
        // A topic that has lost messages may have lost a part of this snapshot too.
        let may_be_lost = is_held && !self.loss_of(&row.table).is_some_and(|(_, loss)| loss.is_of_snapshot());
        let absence = if may_be_lost { Absence::MaybeLost } else { absence };
        let fate = fate(absence, is_held || self.effects.of_row(row).restricts);
        if fate == Fate::Remove {
            self.note_seen(&row.table, &row.key);
        }
        fate
    }

    /// Whether the rows of `table` that an incomplete snapshot has not reached stay in the joins of grants, too.
    pub(super) fn keeps_joins(&self, table: &str) -> bool {
        if Mutant::DoubtfulRowsLeaveJoins.is_on() {
            return false;
        }
        self.effects.is_looked_up(table) && self.loss_of(table).is_none_or(|(_, loss)| loss.is_of_snapshot())
    }

    /// The stored values of a held row that takes part in a join, so that a ban follows when its user's login changes.
    /// `None` if the row was stored under a mapping that used other columns: deriving it again could lift the ban.
    pub(super) fn joined_values(&self, row: &wire::SourceRow) -> Option<RowUpdate> {
        let update = self.stored(row)?;
        let State::Present { table, values } = &update.change.state else { return None };
        let stored = kept(&row.content);
        let is_complete = table.used(values).all(|(column, _)| stored.contains_key(column));
        (is_complete && self.is_linked(&update.table)).then_some(update)
    }
}

impl<C: ConnectorApi> TopicIngester<'_, C> {
    /// Stores `position`, and reports the held rows if there are any.
    pub(super) async fn hold(&mut self, held: HeldRows, position: TopicsPosition) -> Result<(), ConnectorError> {
        self.source.has_unseen_grants =
            held.others.iter().any(|row| !self.source.late.removals.contains_key(&row.table));
        if held.has_held_rows() {
            self.lease.findings.unconfirmed = held.count();
            self.source.held = Some(held);
        } else {
            self.source.reconcile.end_hold();
        }
        if let Some(trouble) = self.source.hold_trouble(&position) {
            (self.listener)(ConnectorEvent::Note(trouble));
        }
        self.sweeping = Some(SweepProgress::default());
        self.store(Vec::new(), position).await
    }

    /// Holds `rows` without a reload, and stores `position` in the same step.
    pub(super) async fn hold_missed(
        &mut self,
        rows: Vec<MissedBySnapshot>,
        position: TopicsPosition,
    ) -> Result<(), ConnectorError> {
        if self.sweeping.is_none() {
            self.source.reconcile = OpenReconcile { unseen_below: Some(NO_ROW_IS_UNSEEN), ..OpenReconcile::default() };
        }
        let mut held = self.source.held.take().unwrap_or_default();
        held.confirmed_at = None;
        for MissedBySnapshot { row, grants, generation } in rows {
            if self.source.reconcile.unseen_below.is_none() {
                // The unseen rows of the open reconcile cannot be told from those to send again.
                return Err(ConnectorError::Altered(format!("Debezium's snapshot has no row of {}", row.table)));
            }
            if let Some(topic) = self.source.topic_names.get(&row.table) {
                add_loss(&mut self.source.losses, topic, Loss::NotInSnapshot);
            }
            self.source.reconcile.held_below.insert(row.table.clone(), generation);
            held.add(row, grants);
        }
        self.source.reconcile.must_resend = true;
        self.source.resend_cursor.clear();
        self.lease.begin_reconcile(self.source.mark(&position).position).await?;
        self.hold(held, position).await
    }

    /// After a restart during a reconcile: finds the held rows again, and loads the joins of all rows that stay.
    pub(super) async fn resume_reconcile(&mut self) -> Result<(), ConnectorError> {
        if Mutant::HoldsAreForgotten.is_on() {
            self.source.reconcile.held_below.clear();
        }
        let (mut held, mut cursor) = (HeldRows::default(), Vec::new());
        loop {
            let page = self.page("", cursor).await?;
            let (mut joined, mut hidden) = (Vec::new(), Vec::new());
            for row in page.rows.into_iter().filter(|row| row.table != COLUMNS) {
                match self.source.resumed(&row) {
                    ResumedRow::Held { is_hidden } => {
                        let effect = self.source.effects.of_row(&row);
                        if is_hidden {
                            hidden.extend(self.source.stored(&row));
                        } else {
                            self.offer_to_joins(&row);
                        }
                        // Bans always follow their joins.
                        joined.extend(self.source.joined_values(&row).filter(|_| effect.restricts || !is_hidden));
                        held.add(RowId::of(&row), effect.grants);
                    }
                    ResumedRow::AwaitsSweep => _ = held.others.insert(RowId::of(&row)),
                    ResumedRow::Seen => {
                        joined.extend(self.source.stored(&row).filter(|it| self.source.is_linked(&it.table)))
                    }
                }
            }
            self.lookups.apply(joined);
            hidden.iter().for_each(|row| self.lookups.hide(&row.table, &row.key));
            if page.cursor.is_empty() {
                break;
            }
            cursor = page.cursor;
            self.lease.keep().await?;
        }
        self.source.resumed_at = now();
        self.lease.incomplete = self.source.restrictions_in(self.source.losses.keys());
        self.hold(held, self.position.clone()).await
    }

    /// Lets other rows look up the stored values of an unseen row. Otherwise a ban would be lost with the row of its user.
    pub(super) fn offer_to_joins(&mut self, row: &wire::SourceRow) {
        if self.source.effects.is_looked_up(&row.table)
            && let Some(RowUpdate { table, key, change }) = self.source.stored(row)
        {
            self.lookups.offer(&table, &key, &change);
        }
    }

    /// Ends the hold once all held rows have arrived again, or removes the unseen rows once an operator has confirmed that.
    /// All messages up to the time `read_to` are stored.
    pub(super) async fn review_held(&mut self, read_to: u64) -> Result<(), ConnectorError> {
        let Some(held) = &mut self.source.held else { return Ok(()) };
        self.lease.findings.unconfirmed = held.count();
        if held.has_held_rows() {
            let is_poll_due = held.polled.is_none_or(|polled| polled.elapsed() >= CONFIRMATION_POLL_INTERVAL);
            if is_poll_due && held.confirmed_at.is_none() {
                held.polled = Some(Instant::now());
                held.confirmed_at = self.lease.is_confirmed().await?.then(now);
            }
            // The snapshot that the operator took before the confirmation may still be unread.
            if held.confirmed_at.is_none_or(|confirmed_at| read_to < confirmed_at) || self.source.late.are_expected() {
                return Ok(());
            }
            // Grants go first, so that no grant outlasts its ban. Unlike the sweep, these deletions also update joined rows.
            let held_below = &self.source.reconcile.held_below;
            let delete =
                |row: &RowId| deletion(row, held_below.get(&row.table).copied().unwrap_or(self.position.since));
            let deletions: Vec<RowUpdate> =
                held.others.iter().chain(&held.mixed).chain(&held.restrictions).filter_map(delete).collect();
            self.lease.findings.differences += deletions.len() as u64;
            for deletions in deletions.chunks(MAX_CALL_ROWS) {
                self.changes_within_job(deletions.to_vec()).await?;
            }
        }
        self.source.held = None;
        self.source.reconcile.end_hold();
        self.lease.findings.unconfirmed = 0;
        self.store(Vec::new(), self.position.clone()).await
    }

    /// Sends the next page of stored rows back to the cluster, so that the sweep spares them. Their messages may have expired.
    pub(super) async fn resend_page(&mut self) -> Result<(), ConnectorError> {
        let page = self.page("", self.source.resend_cursor.clone()).await?;
        let rows: Vec<wire::RowChange> =
            page.rows.into_iter().filter(|row| !self.source.reconcile.is_unseen(row)).map(unchanged).collect();
        let calls: Vec<_> = rows.chunks(PREFERRED_CALL_ROWS).flat_map(|rows| calls(rows.to_vec())).collect();
        for call in calls {
            // `Self::store` would report the rows that have changed during the hold as repeated events.
            self.call(call, self.position.clone().next_step(), Part::Last).await?;
        }
        self.source.reconcile.must_resend = !page.cursor.is_empty();
        self.source.resend_cursor = page.cursor;
        Ok(())
    }
}
