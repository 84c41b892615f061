//! Stores the rows of a *reload* (a read of all topics from their beginning), so that nobody gets access on the way.
//!
//! Example: while no connector runs, Bob leaves a team, and then the team gets a document. A reload reads table by table, and
//! may find the document first. No order of tables is always safe, since leaving a banned team gives access.
//!
//! So only the rows that the cluster already has are stored as they are read. Rows that differ are *deferred*, and are stored
//! in one call at the end, together with the deletion of the rows that the reload has not seen. If one call is too small,
//! the changes that take access away go first. The first load has nothing to compare with, and defers nothing.
//!
//! A change that only takes access away is safe at any time, so it usually waits only for the end of its table.

use std::collections::{HashMap, HashSet};

use prost::Message as _;
use quorate_core::model::{SourceFindings, may_remove_rows};
use quorate_core::mutant::Mutant;
use quorate_wire::authzed::v1::{ObjectReference, Relationship};
use quorate_wire::quorate::v1::{self as wire, row_change::Change as Outcome};

use super::change_batches::Batch;
use super::held_rows::{HeldRows, Loss, Losses, RowId, add_loss, deletion};
use super::ingest::{RowUpdate, TopicIngester, row_digest};
use super::partition_merge::now;
use super::position::TopicsPosition;
use super::relation_effects::RelationEffects;
use super::tables::COLUMNS;
use crate::change::State;
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::ingest::Position;
use crate::mapping::TableName;
use crate::row_comparison::RowMatch;
use crate::row_relationships::{PREFERRED_CALL_ROWS, is_too_large, relationships_of, row_change};

/// Deferred rows are stored early once they take this much memory. Deletions that can give access still wait for the end.
const MAX_DEFERRED_BYTES: usize = 64 << 20;
/// The memory of a deferred row, apart from its values.
const DEFERRED_ROW_BYTES: usize = 256;

/// What a change can do to access. Deferred changes are stored in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Impact {
    /// A new ban, or a deleted grant.
    Denies,
    /// Such as a new member of a team that can be banned.
    MixedWrite,
    MixedDeletion,
    Grants,
    LiftsBan,
}

impl Impact {
    fn of_deletion(effects: &RelationEffects, stored: &wire::SourceRow) -> Self {
        let effect = effects.of_row(stored);
        match (effect.restricts, effect.grants) {
            (false, _) => Self::Denies,
            (true, true) => Self::MixedDeletion,
            (true, false) => Self::LiftsBan,
        }
    }

    /// `None` if the change need not be deferred.
    fn of_write(effects: &RelationEffects, wanted: &wire::RowChange, stored: Option<&wire::SourceRow>) -> Option<Self> {
        if RowMatch::compare(wanted, stored) == RowMatch::Same {
            return None;
        }
        let before = stored.map(|row| row.relationships.as_slice()).unwrap_or_default();
        let added = effects.of_relationships(relationships_of(wanted).filter(|new| !before.contains(new)));
        let removed =
            effects.of_relationships(before.iter().filter(|old| relationships_of(wanted).all(|new| new != *old)));
        match (added.grants || removed.restricts, added.restricts || removed.grants) {
            // The cluster limits failed and waiting rows, so new ones must not overtake the corrections of others.
            (false, false) if matches!(wanted.change, Some(Outcome::Fails(_) | Outcome::Waits(_))) => {
                Some(Self::Grants)
            }
            (false, false) => None,
            (false, true) => Some(Self::Denies),
            (true, true) => Some(Self::MixedWrite),
            (true, false) => Some(Self::Grants),
        }
    }

    fn waits_for_the_end(self) -> bool {
        matches!(self, Self::MixedDeletion | Self::LiftsBan)
    }
}

struct Deferred {
    impact: Impact,
    /// The order in which the changes were read.
    sequence: u64,
    update: RowUpdate,
    /// The objects of the relationships that a denial removes, or that another change adds.
    objects: Vec<ObjectPair>,
}

/// The digests of a relationship's resource and subject.
type ObjectPair = [u128; 2];

fn object_pair(relationship: &Relationship) -> Option<ObjectPair> {
    let digest = |object: &ObjectReference| row_digest(&object.object_type, &object.object_id);
    Some([digest(relationship.resource.as_ref()?), digest(relationship.subject.as_ref()?.object.as_ref()?)])
}

/// The state of a running reload. Rows are identified by [`row_digest`].
#[derive(Default)]
pub(super) struct Reload {
    /// Whether the cluster had rows at the start, and how many of those have not been seen yet, at most.
    pub(super) has_rows: bool,
    unseen_rows: u64,
    seen: HashSet<u128>,
    /// The stored copies of the rows in the current batch, by key.
    pub(super) stored: HashMap<String, wire::SourceRow>,
    /// The topics whose last snapshot is incomplete, and the stored rows that only such a snapshot suggests to be deleted.
    pub(super) snapshot_losses: Losses,
    pub(super) doubtful: HashSet<u128>,
    deferred: HashMap<u128, Deferred>,
    sequence: u64,
    deferred_bytes: usize,
    held: HeldRows,
}

impl Reload {
    /// `rows` is the number of stored rows, without the records of the tables' columns.
    pub(super) fn new(rows: u64) -> Self {
        Self { has_rows: rows > 0, unseen_rows: rows, ..Self::default() }
    }

    fn note_seen(&mut self, row: &wire::RowChange) {
        if self.has_rows && self.seen.insert(row_digest(&row.table, &row.key)) && self.stored.contains_key(&row.key) {
            self.unseen_rows = self.unseen_rows.saturating_sub(1);
        }
    }

    fn defer(&mut self, impact: Impact, update: RowUpdate, objects: Vec<ObjectPair>) {
        let row = row_digest(&update.0.to_string(), update.1.as_str());
        // A row comes twice if the encoding of its key has changed.
        if self.deferred.get(&row).is_none_or(|known| known.update.2.version <= update.2.version) {
            self.sequence += 1;
            self.deferred.insert(row, Deferred { impact, sequence: self.sequence, update, objects });
        }
    }
}

impl<C: ConnectorApi> TopicIngester<'_, C> {
    /// Stores or defers a batch of one table's rows. Returns their number.
    pub(super) async fn store_part(&mut self, reload: &mut Reload, mut batch: Batch) -> Result<u64, ConnectorError> {
        let changes = self.prepare(&mut batch).await?;
        let rows = changes.len() as u64;
        batch.beside.iter().filter(|row| row.table != COLUMNS).for_each(|row| reload.note_seen(row));
        let ready: Vec<RowUpdate> = changes.into_iter().filter_map(|update| self.compare(reload, update)).collect();
        reload.stored.clear();
        if !ready.is_empty() {
            self.changes(ready, Position::next_step).await?;
        }
        if Mutant::ReloadsGrantFirst.is_on() {
            reload.deferred_bytes = usize::MAX;
        }
        if reload.deferred_bytes > MAX_DEFERRED_BYTES {
            self.store_deferred(reload, |change| !change.impact.waits_for_the_end()).await?;
            reload.deferred_bytes = 0;
        }
        Ok(rows)
    }

    /// Defers a change if it affects access, and otherwise returns it.
    fn compare(&mut self, reload: &mut Reload, update: RowUpdate) -> Option<RowUpdate> {
        let (name, key, change) = &update;
        // A row that an unfinished snapshot has not reached has an earlier generation than the reload.
        let is_doubtful = change.version.commit < self.position.since && !matches!(change.state, State::Gone);
        if !reload.has_rows && !is_doubtful {
            return Some(update);
        }
        let effects = &self.source.effects;
        let wanted = row_change(name, key, change, &self.lookups);
        if is_doubtful {
            let relationships = relationships_of(&wanted).cloned().collect();
            let effect =
                effects.of_row(&wire::SourceRow { table: wanted.table.clone(), relationships, ..Default::default() });
            if !effect.restricts {
                // If the row was a ban, this message has lifted that ban.
                reload.doubtful.remove(&row_digest(&wanted.table, &wanted.key));
                return None;
            }
            reload.held.add((wanted.table.clone(), wanted.key.clone()), effect.grants);
        } else if reload.held.has_held_rows() {
            reload.held.release(&wanted.table, &wanted.key);
        }
        reload.note_seen(&wanted);
        let stored = reload.stored.get(&wanted.key);
        let impact = match &change.state {
            State::Gone => stored.map(|stored| Impact::of_deletion(effects, stored)),
            State::Present { .. } => Impact::of_write(effects, &wanted, stored),
        };
        let Some(impact) = impact.filter(|_| reload.has_rows && !is_too_large(&wanted)) else { return Some(update) };
        if !impact.waits_for_the_end() {
            reload.deferred_bytes += DEFERRED_ROW_BYTES + wanted.encoded_len();
        }
        if let State::Present { table, values } = &change.state {
            reload.deferred_bytes += size_of_val(values.as_slice());
            if table.is_looked_up() {
                self.lookups.offer(name, key, change);
            }
        }
        let before = stored.map(|row| row.relationships.as_slice()).unwrap_or_default();
        let objects = if impact == Impact::Denies {
            before
                .iter()
                .filter(|old| relationships_of(&wanted).all(|new| new != *old))
                .filter_map(object_pair)
                .collect()
        } else {
            relationships_of(&wanted).filter(|new| !before.contains(new)).filter_map(object_pair).collect()
        };
        reload.defer(impact, update, objects);
        None
    }

    /// Stores the deferred changes that are due, in as few calls as possible.
    async fn store_deferred(
        &mut self,
        reload: &mut Reload,
        is_due: impl Fn(&Deferred) -> bool,
    ) -> Result<(), ConnectorError> {
        let mut due: Vec<&Deferred> = reload.deferred.values().filter(|change| is_due(change)).collect();
        if due.is_empty() {
            return Ok(());
        }
        due.sort_by_key(|change| (change.impact, change.sequence));
        let updates: Vec<RowUpdate> = due.into_iter().map(|change| change.update.clone()).collect();
        self.changes(updates, Position::next_step).await?;
        reload.deferred.retain(|_, change| !is_due(change));
        Ok(())
    }

    /// Stores the bans and revocations of a table that has been read. A revocation stays deferred if its subject has a
    /// deferred grant: Bob keeps his access when the database deletes his row, and inserts it again with a new key.
    pub(super) async fn store_denials(&mut self, reload: &mut Reload, table: &TableName) -> Result<(), ConnectorError> {
        let granted: HashSet<u128> = reload
            .deferred
            .values()
            .filter(|change| change.impact != Impact::Denies)
            .flat_map(|change| change.objects.iter().map(|[_, subject]| *subject))
            .collect();
        let is_due = |change: &Deferred| {
            // Such a row may have been compared before the rows that it looks up were read.
            let is_uncertain = matches!(&change.update.2.state, State::Present { table, .. }
                if table.is_looked_up() && !table.lookups().is_empty());
            let is_replaced = change.objects.iter().any(|[_, subject]| granted.contains(subject));
            change.impact == Impact::Denies && change.update.0 == *table && !is_uncertain && !is_replaced
        };
        self.store_early(reload, is_due).await
    }

    /// Returns `result`. If the reload cannot end until somebody corrects rows, first stores the revocations so far, and the
    /// grants that replace them.
    pub(super) async fn revoke_if_stuck(
        &mut self,
        reload: &mut Reload,
        result: Result<(), ConnectorError>,
    ) -> Result<(), ConnectorError> {
        if matches!(result, Err(ConnectorError::Setup(_) | ConnectorError::Stuck(_))) {
            let revoked: HashSet<ObjectPair> = reload
                .deferred
                .values()
                .filter(|change| change.impact == Impact::Denies)
                .flat_map(|change| change.objects.iter().copied())
                .collect();
            let is_due = |change: &Deferred| {
                let replaces = !change.objects.is_empty() && change.objects.iter().all(|pair| revoked.contains(pair));
                change.impact <= Impact::MixedWrite || replaces
            };
            match self.store_deferred(reload, is_due).await {
                Err(ConnectorError::Stuck(_)) => self.store_early(reload, is_due).await?,
                stored => stored?,
            }
        }
        result
    }

    /// Stores deferred changes table by table, until the cluster refuses some. The others stay deferred.
    async fn store_early(
        &mut self,
        reload: &mut Reload,
        is_due: impl Fn(&Deferred) -> bool,
    ) -> Result<(), ConnectorError> {
        let mut due: Vec<&Deferred> = reload.deferred.values().filter(|change| is_due(change)).collect();
        due.sort_by_key(|change| change.sequence);
        let parts: Vec<&[&Deferred]> =
            due.chunk_by(|a, b| a.update.0 == b.update.0).flat_map(|table| table.chunks(PREFERRED_CALL_ROWS)).collect();
        let mut stored: HashSet<u64> = HashSet::new();
        for part in parts {
            let updates: Vec<RowUpdate> = part.iter().map(|change| change.update.clone()).collect();
            match self.changes(updates, Position::next_step).await {
                Err(ConnectorError::Stuck(_)) => break,
                result => result?,
            }
            stored.extend(part.iter().map(|change| change.sequence));
        }
        reload.deferred.retain(|_, change| !stored.contains(&change.sequence));
        Ok(())
    }

    /// Ends a reload at `position`: stores the deferred changes, and removes or holds the unseen rows.
    pub(super) async fn finish_reload(
        &mut self,
        mut reload: Reload,
        position: TopicsPosition,
    ) -> Result<(), ConnectorError> {
        let has_losses = !(self.source.losses.is_empty() && reload.snapshot_losses.is_empty());
        if has_losses && reload.unseen_rows > 0 {
            self.refresh_effects().await?;
        }
        for (topic, loss) in &reload.snapshot_losses {
            if !self.source.restrictions_in([topic]).is_empty() {
                add_loss(&mut self.source.losses, topic, *loss);
            }
        }
        if Mutant::UnseenBansAreDeleted.is_on() {
            self.source.losses.clear();
        }
        let losses = self.source.losses.iter().chain(&reload.snapshot_losses);
        self.lease.incomplete =
            self.source.restrictions_in(losses.filter(|(_, loss)| **loss != Loss::Unknown).map(|(topic, _)| topic));
        let (removed, can_resume) =
            if reload.unseen_rows > 0 { self.find_unseen(&mut reload).await? } else { (0, true) };
        let stored = self.store_deferred(&mut reload, |_| true).await;
        self.revoke_if_stuck(&mut reload, stored).await?;
        self.lease.findings = SourceFindings {
            compared_at: now(),
            compared_rows: self.row_count() + removed,
            differences: removed,
            ..SourceFindings::default()
        };
        self.source.reconcile.unseen_below = can_resume.then_some(position.since);
        self.source.reconcile.held_below = reload.held.tables().map(|table| (table.clone(), position.since)).collect();
        self.hold(reload.held, position).await
    }

    /// Holds the unseen rows that may be lost bans, and defers the deletion of the others unless they are too many. Returns the
    /// number of deletions, and whether a restarted connector can recognise all unseen rows by their versions.
    async fn find_unseen(&mut self, reload: &mut Reload) -> Result<(u64, bool), ConnectorError> {
        let since = self.position.since;
        let incomplete = self.source.restrictions_in(self.source.losses.keys());
        let mut others: Vec<(Impact, RowId)> = Vec::new();
        let (mut can_resume, mut cursor) = (true, Vec::new());
        // The deferred rows that the cluster does not have yet count among all rows.
        let mut all = self.row_count() + reload.deferred.len() as u64;
        loop {
            let page = self.page("", cursor).await?;
            for row in page.rows.into_iter().filter(|row| row.table != COLUMNS) {
                let digest = row_digest(&row.table, &row.key);
                all = all.saturating_sub(u64::from(reload.deferred.contains_key(&digest)));
                if reload.seen.contains(&digest) {
                    continue;
                }
                can_resume &= row.version < since;
                let may_exist = match self.source.loss_of(&row.table) {
                    Some(_) if Mutant::DeletedRowsAreHeld.is_on() => true,
                    Some((_, loss)) => !loss.is_of_snapshot() || reload.doubtful.contains(&digest),
                    // The rows of a table that is no longer mapped may have moved to a topic with a loss.
                    None => !self.source.topic_names.contains_key(&row.table),
                };
                let is_incomplete =
                    |(object_type, relation)| incomplete.contains(&wire::SourceRelation { object_type, relation });
                if may_exist && self.source.effects.relations(&row).into_iter().any(is_incomplete) {
                    self.join_held(reload, &row);
                    let grants = self.source.effects.of_row(&row).grants;
                    reload.held.add((row.table, row.key), grants);
                } else {
                    others.push((Impact::of_deletion(&self.source.effects, &row), (row.table, row.key)));
                }
            }
            self.send_heartbeat().await?;
            if page.cursor.is_empty() {
                break;
            }
            cursor = page.cursor;
        }
        let (are_few, mut removed) = (may_remove_rows(others.len() as u64, all), 0);
        for (impact, row) in others {
            let may_be_late = self.source.late.removals.contains_key(&row.0);
            match deletion(&row, since).filter(|_| are_few && !may_be_late) {
                Some(update) => {
                    reload.defer(impact, update, Vec::new());
                    removed += 1;
                }
                None => _ = reload.held.others.insert(row),
            }
        }
        Ok((removed, can_resume))
    }

    /// Lets a held row follow the rows that it looks up, which may have changed already.
    fn join_held(&mut self, reload: &mut Reload, row: &wire::SourceRow) {
        // If a version of another kind of connector were stored again, the row's next message could count as older.
        let Some(update) = self.source.joined_values(row).filter(|_| row.version < self.position.since) else { return };
        let wanted = row_change(&update.0, &update.1, &update.2, &self.lookups);
        match Impact::of_write(&self.source.effects, &wanted, Some(row)) {
            Some(impact) if relationships_of(&wanted).count() >= row.relationships.len() => {
                reload.defer(impact, update, Vec::new())
            }
            Some(_) | None => _ = self.lookups.apply(vec![update]),
        }
    }
}
