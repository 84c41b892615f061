//! Stores the rows of a *reload* (a read of all topics from their beginning), so that nobody gets access on the way.
//!
//! Example: while no connector runs, Bob leaves a team, and then the team gets a document. A reload reads table by table, and
//! may find the document first. No order of tables is always safe, since leaving a banned team gives access. So rows that differ
//! from the cluster's are *deferred*, and their [`Impact`] decides when they are stored:
//!
//! | row | the topics say | impact | stored |
//! |---|---|---|---|
//! | Ann's membership | the same as the cluster | none | at once, so that the sweep spares the row |
//! | Tom's ban | the row is new | `Denies` | at the end of its table |
//! | Bob's membership | the row is deleted | `Denies` | at the end of its table |
//! | the team's document | the row is new | `Grants` | in the last call |
//! | Eve's ban | nothing, since compaction has dropped its tombstone | `LiftsBan` | in the last call, if [`fate`] allows that |
//!
//! If one call is too small for the last changes, they are stored in the order of their impacts. The first load has nothing to
//! compare with, and defers nothing.
//!
//! From feature level 17 on, the cluster also stages the whole reload as one job, and writes only revocations and bans early.
//!
//! An early revocation is safe, but it would lock Ann out if the database has only given her row a new key. So each place that stores
//! revocations early looks for the grant that replaces them, with its own rule: see [`Difference`].

use std::collections::{HashMap, HashSet};

use prost::Message as _;
use quorate_core::model::{SourceFindings, may_remove_rows};
use quorate_core::mutant::Mutant;
use quorate_wire::authzed::v1::{ObjectReference, Relationship};
use quorate_wire::quorate::v1::{self as wire, row_change::Change as Outcome};

use super::change_batches::Batch;
use super::held_rows::{HeldRows, Loss, Losses, RowId, add_loss, deletion};
use super::ingest::{TopicIngester, has_other_values, row_digest};
use super::partition_merge::now;
use super::position::TopicsPosition;
use super::tables::COLUMNS;
use super::verdicts::{Absence, Fate, fate};
use crate::change::{RowUpdate, State};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::ingest::Position;
use crate::mapping::TableName;
use crate::relation_effects::RelationEffects;
use crate::row_comparison::{RowMatch, text_of};
use crate::row_relationships::{PREFERRED_CALL_ROWS, is_too_large, relationships_of, row_change};

/// Deferred rows are stored early once they take this much memory. Deletions that can give access still wait for the end.
const MAX_DEFERRED_BYTES: usize = 64 << 20;
/// The memory of a deferred row, apart from its values.
const DEFERRED_ROW_BYTES: usize = 256;

/// The most deferred rows that are passed on together. In debug builds, `QUORATE_RELOAD_CALL_ROWS` lets a test reach the limit of
/// a call with a few rows.
fn rows_per_step() -> usize {
    let limit = std::env::var("QUORATE_RELOAD_CALL_ROWS").ok().filter(|_| cfg!(debug_assertions));
    limit.and_then(|rows| rows.parse().ok()).unwrap_or(usize::MAX).max(1)
}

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
        let [added, removed] = effects.of_difference(wanted, stored);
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
    difference: Difference,
}

/// The relationships that a change adds to those of its row, and removes from them.
///
/// Three rules pair a revocation with the grant that replaces it. The more a wrong pair would cost, the stricter is the rule:
///
/// | rule | compares | a pair means |
/// |---|---|---|
/// | [`Self::revokes_from`] | subjects | the revocation waits for the end of the reload |
/// | [`Self::only_regrants`] | resources and subjects | the grant is stored although the reload is stuck |
/// | [`Self::is_undone_by`] | whole relationships | the revocation is stored after all grants |
#[derive(Default)]
struct Difference {
    added: Box<[RelationshipDigest]>,
    removed: Box<[RelationshipDigest]>,
}

impl Difference {
    fn between(before: &[Relationship], after: &[&Relationship]) -> Self {
        Self {
            added: after.iter().filter(|new| !before.contains(new)).map(|new| RelationshipDigest::of(new)).collect(),
            removed: before.iter().filter(|old| !after.contains(old)).map(RelationshipDigest::of).collect(),
        }
    }

    /// Whether the change removes a relationship of one of `subjects`.
    fn revokes_from(&self, subjects: &HashSet<u128>) -> bool {
        self.removed.iter().any(|it| subjects.contains(&it.objects.subject))
    }

    /// Whether the change adds relationships, but only between objects that lose one in `revoked`.
    fn only_regrants(&self, revoked: &HashSet<ObjectPair>) -> bool {
        !self.added.is_empty() && self.added.iter().all(|it| revoked.contains(&it.objects))
    }

    /// Whether the change only removes relationships, and other changes have `added` all of them.
    fn is_undone_by(&self, added: &HashSet<u128>) -> bool {
        self.added.is_empty() && !self.removed.is_empty() && self.removed.iter().all(|it| added.contains(&it.whole))
    }
}

#[derive(Clone, Copy)]
struct RelationshipDigest {
    objects: ObjectPair,
    /// Of the whole relationship, with its relation, caveat and expiration.
    whole: u128,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct ObjectPair {
    resource: u128,
    subject: u128,
}

impl RelationshipDigest {
    fn of(relationship: &Relationship) -> Self {
        let digest =
            |object: Option<&ObjectReference>| object.map_or(0, |it| row_digest(&it.object_type, &it.object_id));
        let subject = relationship.subject.as_ref().and_then(|subject| subject.object.as_ref());
        Self {
            objects: ObjectPair { resource: digest(relationship.resource.as_ref()), subject: digest(subject) },
            whole: row_digest("", &text_of(std::iter::once(relationship))),
        }
    }
}

/// The cluster's copy of a row in the current batch.
pub(super) struct StoredRow {
    pub(super) row: wire::SourceRow,
    /// Whether the row's newest message was consumed before, so that the copy should match it.
    pub(super) is_consumed: bool,
}

/// A stored row that the reload has not seen, and need not hold.
struct UnseenRow {
    id: RowId,
    impact: Impact,
    difference: Difference,
    fate: Fate,
    /// The row itself, if grants still join it.
    joined: Option<Box<wire::SourceRow>>,
}

/// The state of a running reload. Rows are identified by [`row_digest`].
#[derive(Default)]
pub(super) struct Reload {
    /// Whether the cluster had rows at the start, and how many of those have not been seen yet, at most.
    pub(super) has_rows: bool,
    unseen_rows: u64,
    /// The rows whose message the reload has applied.
    seen: HashSet<u128>,
    /// The cluster's copies of the rows in the current batch, by key.
    pub(super) stored: HashMap<String, StoredRow>,
    /// The number of stored rows that did not match their consumed message.
    pub(super) repaired: u64,
    /// The topics whose last snapshot is incomplete.
    pub(super) snapshot_losses: Losses,
    pub(super) evidence: AbsenceEvidence,
    /// The changes that wait, the number of the last one, and the memory of those that may be stored early.
    deferred: HashMap<u128, Deferred>,
    sequence: u64,
    deferred_bytes: usize,
    /// The rows that will wait for a confirmation.
    held: HeldRows,
}

/// What the messages have told about stored rows that may stay unseen. That decides their [`Fate`] at the end of the reload.
#[derive(Default)]
pub(super) struct AbsenceEvidence {
    /// The rows that a TRUNCATE or a complete snapshot has removed.
    pub(super) removed: HashSet<u128>,
    /// The rows that only an incomplete snapshot suggests to be deleted.
    pub(super) doubtful: HashSet<u128>,
    /// The doubtful rows that grants still join.
    pub(super) joined: HashSet<u128>,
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

    fn defer(&mut self, impact: Impact, update: RowUpdate, difference: Difference) {
        let row = row_digest(&update.table.to_string(), update.key.as_str());
        // A row comes twice if the encoding of its key has changed.
        if self.deferred.get(&row).is_none_or(|known| known.update.change.version <= update.change.version) {
            self.sequence += 1;
            self.deferred.insert(row, Deferred { impact, sequence: self.sequence, update, difference });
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
        let RowUpdate { table: name, key, change } = &update;
        // Such a row has the version `Backdated::UnreachedRow`, of an earlier generation than the reload.
        let is_unreached = change.version.commit < self.position.since && !matches!(change.state, State::Gone);
        if !reload.has_rows && !is_unreached {
            return Some(update);
        }
        let effects = &self.source.effects;
        let wanted = row_change(name, key, change, &self.lookups);
        if is_unreached {
            let relationships = relationships_of(&wanted).cloned().collect();
            let effect =
                effects.of_row(&wire::SourceRow { table: wanted.table.clone(), relationships, ..Default::default() });
            let is_joined = reload.stored.contains_key(&wanted.key) && self.source.keeps_joins(&wanted.table);
            if !effect.restricts && !is_joined {
                // If the row was a ban, this message has lifted that ban.
                reload.evidence.doubtful.remove(&row_digest(&wanted.table, &wanted.key));
                return None;
            }
            reload.held.add(RowId::new(&wanted.table, &wanted.key), effect.grants);
        } else if reload.held.has_held_rows() {
            reload.held.release(&wanted.table, &wanted.key);
        }
        reload.note_seen(&wanted);
        let stored = reload.stored.get(&wanted.key);
        if stored.is_some_and(|it| it.is_consumed && has_other_values(&wanted, &it.row, self.source.is_linked(name))) {
            reload.repaired += 1;
        }
        let stored = stored.map(|stored| &stored.row);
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
        let difference = Difference::between(before, &Vec::from_iter(relationships_of(&wanted)));
        reload.defer(impact, update, difference);
        None
    }

    /// Stores the deferred changes that are due, in as few calls as possible.
    async fn store_deferred(
        &mut self,
        reload: &mut Reload,
        is_due: impl Fn(&Deferred) -> bool,
    ) -> Result<(), ConnectorError> {
        let mut due: Vec<&Deferred> = reload.deferred.values().filter(|change| is_due(change)).collect();
        let added: HashSet<u128> = due.iter().flat_map(|change| &change.difference.added).map(|it| it.whole).collect();
        // Once the rows that give the same relationships are stored, such a denial changes nothing. Earlier, it would lock out
        // the members of a team whose rows all get new keys.
        let is_undone = |change: &Deferred| {
            if Mutant::RowsShareNothing.is_on() {
                return false;
            }
            change.impact == Impact::Denies
                && change.difference.is_undone_by(&added)
                && !self.source.effects.is_looked_up(&change.update.table.to_string())
        };
        due.sort_by_cached_key(|change| (is_undone(change), change.impact, change.sequence));
        for step in due.chunks(rows_per_step()) {
            self.changes(step.iter().map(|change| change.update.clone()).collect(), Position::next_step).await?;
        }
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
            .flat_map(|change| change.difference.added.iter().map(|it| it.objects.subject))
            .collect();
        let is_due = |change: &Deferred| {
            // Such a row may have been compared before the rows that it looks up were read.
            let is_uncertain = matches!(&change.update.change.state, State::Present { table, .. }
                if table.is_looked_up() && !table.lookups().is_empty());
            let may_be_replaced = change.difference.revokes_from(&granted);
            change.impact == Impact::Denies && change.update.table == *table && !is_uncertain && !may_be_replaced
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
            self.source.load_mark = wire::JobMark::Beside;
            let revoked: HashSet<ObjectPair> = reload
                .deferred
                .values()
                .filter(|change| change.impact == Impact::Denies)
                .flat_map(|change| change.difference.removed.iter().map(|it| it.objects))
                .collect();
            let is_due =
                |change: &Deferred| change.impact <= Impact::MixedWrite || change.difference.only_regrants(&revoked);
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
        let parts: Vec<&[&Deferred]> = due
            .chunk_by(|a, b| a.update.table == b.update.table)
            .flat_map(|table| table.chunks(PREFERRED_CALL_ROWS))
            .collect();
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
            let is_joined = |(table, of): (&String, &String)| of == topic && self.source.effects.is_looked_up(table);
            if !self.source.restrictions_in([topic]).is_empty() || self.source.topic_names.iter().any(is_joined) {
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
        if reload.held.others.is_empty() && !self.source.late.are_expected() {
            // The job ends at once, so no revocation need be ahead of the grant that replaces it.
            self.source.load_mark = wire::JobMark::Continues;
        }
        let stored = self.store_deferred(&mut reload, |_| true).await;
        self.revoke_if_stuck(&mut reload, stored).await?;
        self.lease.findings = SourceFindings {
            compared_at: now(),
            compared_rows: self.row_count() + removed,
            differences: removed + reload.repaired,
            ..SourceFindings::default()
        };
        self.source.reconcile.unseen_below = can_resume.then_some(position.since);
        self.source.record_hold(&reload.held, position.since);
        self.hold(reload.held, position).await
    }

    /// Holds the unseen rows that may be lost bans, and defers the deletion of the others unless they are too many. Returns the
    /// number of deletions, and whether a restarted connector can recognise all unseen rows by their versions.
    async fn find_unseen(&mut self, reload: &mut Reload) -> Result<(u64, bool), ConnectorError> {
        let since = self.position.since;
        let incomplete = self.source.restrictions_in(self.source.losses.keys());
        let mut unseen: Vec<UnseenRow> = Vec::new();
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
                let fate = self.fate_of_unseen(reload, &row, &incomplete);
                if fate == Fate::Keep {
                    self.hold_unseen(reload, &row);
                    continue;
                }
                let impact = Impact::of_deletion(&self.source.effects, &row);
                let (id, difference) = (RowId::of(&row), Difference::between(&row.relationships, &[]));
                let joined = reload.evidence.joined.contains(&digest).then(|| Box::new(row));
                unseen.push(UnseenRow { id, impact, difference, fate, joined });
            }
            self.send_heartbeat().await?;
            if page.cursor.is_empty() {
                break;
            }
            cursor = page.cursor;
        }
        let unexplained = unseen.iter().filter(|row| row.fate != Fate::Remove).count();
        let (are_few, mut removed) = (may_remove_rows(unexplained as u64, all), 0);
        for UnseenRow { id, impact, difference, fate, joined } in unseen {
            let is_due = fate == Fate::Remove || (are_few && !self.source.late.removals.contains_key(&id.table));
            match (deletion(&id, since).filter(|_| is_due), joined) {
                (Some(update), _) => {
                    reload.defer(impact, update, difference);
                    removed += 1;
                }
                // The sweep would not update the rows that join this one.
                (None, Some(row)) => self.hold_unseen(reload, &row),
                (None, None) => _ = reload.held.others.insert(id),
            }
        }
        Ok((removed, can_resume))
    }

    /// `incomplete` are the restrictions that depend on a topic with a loss.
    fn fate_of_unseen(&self, reload: &Reload, row: &wire::SourceRow, incomplete: &[wire::SourceRelation]) -> Fate {
        let digest = row_digest(&row.table, &row.key);
        let may_be_lost = match self.source.loss_of(&row.table) {
            Some(_) if Mutant::DeletedRowsAreHeld.is_on() => true,
            Some((_, loss)) => !loss.is_of_snapshot() || reload.evidence.doubtful.contains(&digest),
            // The rows of a table that is no longer mapped may have moved to a topic with a loss.
            None => !self.source.topic_names.contains_key(&row.table),
        };
        if may_be_lost {
            let is_incomplete =
                |(object_type, relation)| incomplete.contains(&wire::SourceRelation { object_type, relation });
            return fate(Absence::MaybeLost, self.source.effects.relations(row).into_iter().any(is_incomplete));
        }
        let absence = if !reload.evidence.removed.contains(&digest) {
            Absence::Unexplained
        } else if self.source.late.removals.contains_key(&row.table) {
            Absence::RemovedUnlessLate
        } else {
            Absence::Removed
        };
        fate(absence, self.source.effects.of_row(row).restricts)
    }

    /// Holds a row, and lets it follow the rows that it looks up, which may have changed already.
    fn hold_unseen(&mut self, reload: &mut Reload, row: &wire::SourceRow) {
        reload.held.add(RowId::of(row), self.source.effects.of_row(row).grants);
        // If a version of another kind of connector were stored again, the row's next message could count as older.
        let Some(update) = self.source.joined_values(row).filter(|_| row.version < self.position.since) else { return };
        let RowUpdate { table, key, change } = &update;
        let wanted = row_change(table, key, change, &self.lookups);
        match Impact::of_write(&self.source.effects, &wanted, Some(row)) {
            Some(impact) if relationships_of(&wanted).count() >= row.relationships.len() => {
                reload.defer(impact, update, Difference::default())
            }
            Some(_) | None => _ = self.lookups.apply(vec![update]),
        }
    }
}
