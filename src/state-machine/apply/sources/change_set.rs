//! Collects the effect of one command on the rows of a source (a database or topic whose rows a connector turns into
//! relationships). The whole effect is computed before anything is written, since it may exceed the limits of the
//! source.

use quorate_core::model::{RowName, RowVersion, SourceName, StoreId, Tuple, TupleUpdate, limits};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{StateBatch, StoreError};

use super::super::command_context::CommandContext;
use super::super::jobs::Stager;
use super::reference_counts::{CountedSource, ReferenceCounts};
use crate::FeatureLevel;
use crate::sources::{
    Phase, Row, RowChange, RowState, SourceBound, SourceCounts, SourceKey, SourceRefusal, SourceReport, SourceState,
};

/// A changed row: its name, its old state, and its new state.
type RowReplacement = (RowName, Option<Row>, Option<Row>);

fn given(row: &Option<Row>) -> &[Tuple] {
    row.as_ref().map_or(&[], |row| row.state.given())
}

/// The metadata of a source's writes.
pub(super) fn metadata_of(source: &SourceName) -> String {
    format!("{{\"source\":\"{source}\"}}")
}

/// A source while a command changes it.
pub(super) struct ChangeSet<'a> {
    pub(super) store: StoreId,
    pub(super) name: &'a SourceName,
    /// The state of the source, including its counts.
    pub(super) state: SourceState,
    owners: ReferenceCounts,
    rows: Vec<RowReplacement>,
    /// The updates to relationships that do not come from rows.
    pub(super) updates: Vec<TupleUpdate>,
    /// The open job of the source, which gets the changes of relationships.
    pub(super) stager: Option<&'a mut Stager>,
}

impl<'a> ChangeSet<'a> {
    /// Reads the source of this name, if it exists.
    pub(super) fn read<B: StateBatch>(
        batch: &mut B,
        store: StoreId,
        name: &'a SourceName,
    ) -> Result<Option<Self>, StoreError> {
        let Some(record) = batch.value(store, &SourceKey::Source(name).key())? else { return Ok(None) };
        Ok(Some(Self::of(store, name, SourceState::decode(&record)?)))
    }

    pub(super) fn of(store: StoreId, name: &'a SourceName, state: SourceState) -> Self {
        Self {
            store,
            name,
            state,
            owners: ReferenceCounts::default(),
            rows: Vec::new(),
            updates: Vec::new(),
            stager: None,
        }
    }

    /// Reads the known states of these rows, in their order. Also prefetches the relationships that they give.
    pub(super) fn rows<'b, B: StateBatch>(
        &self,
        batch: &mut B,
        names: impl Iterator<Item = &'b RowName>,
    ) -> Result<Vec<Option<Row>>, StoreError> {
        let found = self.read_rows(batch, names)?;
        self.prefetch(batch, found.iter().flat_map(given).collect())?;
        Ok(found)
    }

    /// The same for rows that `changes` replace, with the relationships before and after. Most updates in a database change no
    /// mapped column, and the relationships of such a row are never read.
    pub(super) fn rows_before<B: StateBatch>(
        &self,
        batch: &mut B,
        changes: &[RowChange],
    ) -> Result<Vec<Option<Row>>, StoreError> {
        let found = self.read_rows(batch, changes.iter().map(|change| &change.row))?;
        let differing = changes.iter().zip(&found).filter(|(change, row)| !change.state.tuples().eq(given(row)));
        self.prefetch(batch, differing.flat_map(|(change, row)| change.state.tuples().chain(given(row))).collect())?;
        Ok(found)
    }

    fn read_rows<'b, B: StateBatch>(
        &self,
        batch: &mut B,
        names: impl Iterator<Item = &'b RowName>,
    ) -> Result<Vec<Option<Row>>, StoreError> {
        let keys: Vec<Vec<u8>> = names.map(|row| SourceKey::Row(self.state.number, row).key()).collect();
        batch.prefetch_values(self.store, keys.clone())?;
        keys.iter().map(|key| batch.value(self.store, key)?.map(|record| Row::decode(&record)).transpose()).collect()
    }

    /// Reads what changes of these relationships will need, at once.
    fn prefetch<B: StateBatch>(&self, batch: &mut B, tuples: Vec<&Tuple>) -> Result<(), StoreError> {
        ReferenceCounts::fetch(batch, self.store, &self.state, tuples.iter().copied())?;
        match self.stager.as_deref().filter(|stager| stager.job.changes > 0) {
            Some(stager) => stager.fetch(batch, tuples.iter().map(|tuple| &tuple.key)),
            None => Ok(()),
        }
    }

    /// Whether a row state with this version is newer than the known one.
    pub(super) fn is_newer(&self, level: FeatureLevel, version: RowVersion, known: &Row) -> bool {
        if Mutant::OlderRowsWin.is_on() {
            return true;
        }
        // A sweep leaves a row's version in its tombstone. Only a later read of all rows may bring that version back.
        let stays_deleted =
            level >= FeatureLevel::LASTING_SWEEPS && !known.state.is_there() && self.state.phase != Phase::Sending;
        let again = (known.round < self.state.round && !stays_deleted) || known.state.is_unapplied();
        known.round < self.state.comparable_since || version > known.version || (version == known.version && again)
    }

    /// Replaces the state of a row, and changes its relationships accordingly.
    pub(super) fn replace<B: StateBatch>(
        &mut self,
        batch: &mut B,
        name: &RowName,
        before: Option<Row>,
        after: Option<Row>,
    ) -> Result<(), StoreError> {
        let source = CountedSource { store: self.store, state: &self.state, stager: self.stager.as_deref() };
        self.owners.change(batch, source, given(&before), given(&after))?;
        self.forget(name, before, after);
        Ok(())
    }

    /// Replaces the state of a row, but leaves its relationships as they are.
    pub(super) fn forget(&mut self, name: &RowName, before: Option<Row>, after: Option<Row>) {
        if before.is_none() && after.is_none() {
            return;
        }
        let round = self.state.round;
        // Counters saturate: a panic over a wrong count would stop every node, and again at each start.
        let counts = &mut self.state.counts;
        let is_unsent = |row: &Row| row.state.is_there() && row.round < round;
        if let Some(row) = &before {
            *counts.of(&row.state) = counts.of(&row.state).saturating_sub(1);
            counts.unsent = counts.unsent.saturating_sub(u64::from(is_unsent(row)));
        }
        if let Some(row) = &after {
            *counts.of(&row.state) = counts.of(&row.state).saturating_add(1);
            counts.unsent = counts.unsent.saturating_add(u64::from(is_unsent(row)));
        }
        self.rows.push((name.clone(), before, after));
    }

    /// The limit that the source would exceed now and did not exceed before.
    pub(super) fn too_many(&self, before: &SourceCounts) -> Option<SourceRefusal> {
        let parked = |counts: &SourceCounts| counts.unaccepted.saturating_add(counts.waiting);
        let dead = |counts: &SourceCounts| counts.failed.saturating_add(counts.retried);
        let now = &self.state.counts;
        let bounds = [
            (SourceBound::Parked, parked(now), parked(before), limits::PARKED_ROWS),
            (SourceBound::Dead, dead(now), dead(before), limits::DEAD_ROWS),
            (SourceBound::Tombstones, now.gone, before.gone, limits::DELETED_ROWS),
        ];
        let full = bounds.into_iter().find(|(_, now, before, limit)| now > limit && now > before);
        full.map(|(what, _, _, limit)| SourceRefusal::Full { what, limit })
    }

    /// Writes all changes, and reports the changed relationships to watchers.
    pub(super) fn write<B: StateBatch>(
        mut self,
        batch: &mut B,
        context: CommandContext<'_>,
        mut report: SourceReport,
    ) -> Result<SourceReport, StoreError> {
        let store = self.store;
        let number = self.state.number;
        report.rows = self.rows.len() as u64;
        for (name, before, after) in self.rows {
            let record = after.as_ref().map(Row::encode);
            batch.put_value(store, &SourceKey::Row(number, &name).key(), record.as_deref())?;
            let is_unapplied = |row: &Option<Row>| row.as_ref().is_some_and(|row| row.state.is_unapplied());
            if is_unapplied(&before) != is_unapplied(&after) {
                let mark = is_unapplied(&after).then_some(&[][..]);
                batch.put_value(store, &SourceKey::Unapplied(number, &name).key(), mark)?;
            }
            let gone = |row: &Option<Row>| match row {
                Some(Row { state: RowState::Gone { since }, .. }) => Some(*since),
                Some(_) | None => None,
            };
            let was = gone(&before);
            let is = gone(&after);
            if let Some(since) = was.filter(|_| was != is) {
                batch.put_value(store, &SourceKey::Deleted(number, since, &name).key(), None)?;
            }
            if let Some(since) = is.filter(|_| was != is) {
                batch.put_value(store, &SourceKey::Deleted(number, since, &name).key(), Some(&[]))?;
            }
        }
        self.updates.extend(self.owners.write(batch, store, &mut self.state, context, self.stager.as_deref_mut())?);
        if let Some(stager) = &mut self.stager {
            self.updates.append(&mut stager.written);
        }
        if !self.updates.is_empty() {
            batch.put_change(store, context.at, &context.change(self.updates, metadata_of(self.name)))?;
        }
        batch.put_value(store, &SourceKey::Source(self.name).key(), Some(&self.state.encode()))?;
        report.epoch = self.state.session.epoch;
        report.counts = self.state.counts;
        report.validated_by = self.state.validated_by;
        Ok(report)
    }
}
