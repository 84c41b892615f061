//! Stores the rows that the PostgreSQL connector's comparison has found different.
//!
//! A change that the stream has missed may have a grant in one table, and its ban in another. The comparison finds them minutes
//! apart, so only repairs that take access away are stored at once. The others are *deferred*, and stored as one job:
//!
//! - Tables were altered, and compared on request: once all of them are compared, since each scan began after the change.
//! - A regular pass may have read the bans just before the change. So another pass follows, until one finds nothing new.

use std::collections::{HashMap, HashSet};

use quorate_core::model::may_remove_rows;
use quorate_wire::quorate::v1 as wire;

use super::ingest::DatabaseIngester;
use super::position::DatabasePosition;
use super::stream_journal::{Repairs, ScanEnd, SuspectRows};
use crate::change::{Change, RowUpdate, RowVersion, State};
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::ConnectorEvent;
use crate::ingest::Position as _;
use crate::mapping::TableName;
use crate::relation_effects::RelationEffects;
use crate::row::RowKey;
use crate::row_comparison::RowMatch;
use crate::row_relationships::row_change;

/// The most repairs that are deferred. With more, all rows are read again, which is also faster.
const MAX_DEFERRED_ROWS: usize = 200_000;
/// The most passes that a repair waits for. Changes that the stream misses may never end.
const MAX_PASSES: u32 = 4;

type RowId = (TableName, RowKey);

/// The repairs that may give access.
#[derive(Debug, Default)]
pub(super) struct DeferredRepairs {
    /// What this pass has found. The stream has not changed these rows since.
    rows: HashMap<RowId, State>,
    /// The rows that the pass before has found, and the number of passes that have found any.
    known: HashSet<RowId>,
    passes: u32,
}

impl DeferredRepairs {
    /// Forgets the rows that the stream changes.
    pub(super) fn forget_rows(&mut self, changes: &[RowUpdate]) {
        if !self.rows.is_empty() {
            changes.iter().for_each(|row| _ = self.rows.remove(&(row.table.clone(), row.key.clone())));
        }
    }

    pub(super) fn forget_tables(&mut self, tables: &[TableName]) {
        self.rows.retain(|(table, _), _| !tables.contains(table));
    }

    /// The repairs that are due at the end of a pass; `None` if another pass must find them again.
    fn end_pass(&mut self) -> Option<HashMap<RowId, State>> {
        let Self { rows, known, passes } = std::mem::take(self);
        if passes + 1 >= MAX_PASSES || rows.keys().all(|row| known.contains(row)) {
            return Some(rows);
        }
        (self.known, self.passes) = (rows.into_keys().collect(), passes + 1);
        None
    }
}

fn is_gone(change: &Change) -> bool {
    matches!(change.state, State::Gone)
}

impl<C: ConnectorApi> DatabaseIngester<'_, C> {
    /// Newer than all that is stored, and older than all that follows; with room for rows that look the repaired ones up.
    fn repair_version(&self) -> RowVersion {
        RowVersion { commit: self.position.lsn, part: u64::MAX / 2 }
    }

    /// Repairs rows that the cluster does not have as the database has them. Those that were right when they were read are
    /// right at this position, too, unless the stream has changed them since.
    pub(super) async fn repair(&mut self, suspects: SuspectRows) -> Result<(), ConnectorError> {
        let SuspectRows { table, mut rows, removed, answer, .. } = suspects;
        self.source.journal.retain_unchanged(&table, &mut rows);
        let version = self.repair_version();
        let state = |change: Option<Change>| change.map_or(State::Gone, |change| change.state);
        let rows = rows.into_iter().map(|(key, change)| (key, Change { version, state: state(change) })).collect();
        let mut found = self.differing(&table, rows).await?;
        if self.sweeping.is_some() {
            // During a reconcile, the sweep removes the rows that are gone, if necessary after a confirmation.
            found.retain(|(_, _, change)| !is_gone(change));
        }
        let gone = found.iter().filter(|(_, _, change)| is_gone(change)).count() as u64;
        let wire::SourceCounts { applied, parked, dead, retries, .. } = *self.lease.counts();
        let all = applied + parked + dead + retries + removed;
        if gone > 0 && !may_remove_rows(removed + gone, all) {
            let gone = removed + gone;
            return Err(ConnectorError::Altered(format!(
                "{gone} or more of {all} rows are not in the database any more"
            )));
        }
        let differences = found.iter().filter(|(found, ..)| *found == RowMatch::Different).count() as u64;
        if differences > 0 {
            let message = format!("{table}: {differences} rows were not as in the database, and are repaired");
            (self.listener)(ConnectorEvent::Note(message));
            found = self.defer_grants(&table, found).await?;
        }
        let changes = found.into_iter().map(|(_, key, change)| RowUpdate { table: table.clone(), key, change });
        self.store_repairs(changes.collect()).await?;
        // Nobody waits for the result if the comparison has ended.
        let _ = answer.send(Repairs { differences, removed: gone });
        Ok(())
    }

    /// Defers the repairs that may give access, and returns the others.
    async fn defer_grants(
        &mut self,
        table: &TableName,
        found: Vec<(RowMatch, RowKey, Change)>,
    ) -> Result<Vec<(RowMatch, RowKey, Change)>, ConnectorError> {
        if !self.lease.stages_jobs() {
            return Ok(found);
        }
        let effects = RelationEffects::new(self.source.tables.mapping(), &self.lease.current_effects().await?);
        let keys: Vec<String> = found.iter().map(|(_, key, _)| key.as_str().to_owned()).collect();
        let stored = self.stored_rows(&table.to_string(), &keys).await?;
        let mut due = Vec::new();
        for (found, key, change) in found {
            let wanted = row_change(table, &key, &change, &self.lookups);
            if found == RowMatch::Different && effects.may_give_access(&wanted, stored.get(key.as_str())) {
                self.source.deferred.rows.insert((table.clone(), key), change.state);
            } else {
                self.source.deferred.rows.remove(&(table.clone(), key.clone()));
                due.push((found, key, change));
            }
        }
        if self.source.deferred.rows.len() > MAX_DEFERRED_ROWS {
            return Err(ConnectorError::Altered(format!("over {MAX_DEFERRED_ROWS} rows are not as in the database")));
        }
        Ok(due)
    }

    /// Stores the deferred repairs that are due at the end of some scans.
    pub(super) async fn end_scan(&mut self, ScanEnd { requested, answer }: ScanEnd) -> Result<(), ConnectorError> {
        let version = self.repair_version();
        let deferred = &mut self.source.deferred;
        let due = match requested {
            Some(tables) => Some(deferred.rows.extract_if(|(table, _), _| tables.contains(table)).collect()),
            None => deferred.end_pass(),
        };
        let is_done = due.is_some();
        let update = |((table, key), state)| RowUpdate { table, key, change: Change { version, state } };
        self.store_repairs(due.into_iter().flatten().map(update).collect()).await?;
        let _ = answer.send(is_done);
        Ok(())
    }

    async fn store_repairs(&mut self, changes: Vec<RowUpdate>) -> Result<(), ConnectorError> {
        if changes.is_empty() {
            return Ok(());
        }
        self.position.repairing = true;
        self.changes(changes, |position| DatabasePosition { repairing: false, ..position.next_step() }).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repairs_are_due_once_a_pass_finds_nothing_new_or_has_waited_long_enough() {
        let mut deferred = DeferredRepairs::default();
        let mut due_after = |keys: &[&str]| {
            let row = |key: &&str| ((TableName::parse("shares").expect("a name"), RowKey::new([*key])), State::Gone);
            deferred.rows.extend(keys.iter().map(row));
            deferred.end_pass().map(|rows| rows.len())
        };
        assert_eq!(due_after(&[]), Some(0));
        assert_eq!([due_after(&["a"]), due_after(&["a", "b"]), due_after(&["b"])], [None, None, Some(1)]);
        assert_eq!(["a", "b", "c", "d"].map(|key| due_after(&[key])), [None, None, None, Some(1)]);
    }
}
