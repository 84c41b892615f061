//! Records for the audit log which rows of a source (a database, topic or file that a connector reads) changed which
//! relationships.
//!
//! The changelog has the relationships that a log entry changed. Each is attributed to a row by the relationships that
//! the rows give now, and those that they gave before, which are read before the entry is proposed. What the entry has staged
//! for a job counts as changed. Nothing here fails a call.

use std::sync::Arc;

use foldhash::{HashMap, HashSet};
use quorate_audit::{ChangedRow, ChangedRows, LIST_BYTES, LIST_ITEMS, NameSet, RequestSummary, relationship_text};
use quorate_consistency::{ChangeSource, Requirement, ViewSource};
use quorate_core::model::{Error, Revision, RowName, SourceName, StoreId, TupleKey, TupleUpdate, UpdateKind};
use quorate_runtime::request_attributes::{note_parts, recording_policy};
use quorate_state_machine::{JobRecords, Outcome, SourceChange};

use super::{Ingest, RowChange, RowRemainder, RowRemainders, RowState, SourceService};
use crate::Call;

/// More entries than a publication gets in the moment after its end.
const RECORDS_OF_PUBLICATION: usize = 1_024;

/// The rows of an entry, and the relationships that each may change.
#[derive(Debug, Default)]
pub(super) struct EntryRows {
    names: Vec<RowName>,
    /// The place of a row that gives a relationship after the entry.
    gives: HashMap<TupleKey, usize>,
    /// The place of a row that gave it, or waited to give it, before.
    gave: HashMap<TupleKey, usize>,
    /// The relationships that no row gives, and that a sweep removes.
    strays: Vec<TupleKey>,
    /// Whether a job is open after the entry.
    is_staged: bool,
}

impl EntryRows {
    /// The rows of an ingest; `None` if the call is not recorded, or has no rows.
    pub(super) fn from_ingest(ingest: &Ingest, remainders: &RowRemainders) -> Option<Self> {
        recording_policy().filter(|_| !ingest.changes.is_empty())?;
        let mut rows = Self::default();
        for (index, change) in ingest.changes.iter().enumerate() {
            rows.names.push(change.row.clone());
            let remainder = remainders.get(&change.row).into_iter().flat_map(RowRemainder::tuples);
            rows.gives.extend(change.state.tuples().chain(remainder).map(|tuple| (tuple.key.clone(), index)));
        }
        Some(rows)
    }

    /// Adds the marks, and whatever else validation has added to the rows of an ingest.
    pub(super) fn add_marks(&mut self, validated: &[RowChange]) {
        for (index, change) in validated.iter().enumerate().filter(|(_, change)| change.state.is_partial()) {
            self.gives.extend(change.state.tuples().map(|tuple| (tuple.key.clone(), index)));
        }
    }

    /// The rows of another change; `None` if the call is not recorded, or the change leaves relationships alone.
    pub(super) fn from_change(change: &SourceChange) -> Option<Self> {
        recording_policy()?;
        let names = match change {
            SourceChange::Sweep(step) => &step.rows,
            SourceChange::Retry { accepted: rows, .. } | SourceChange::RemoveStep { rows, .. } => rows,
            SourceChange::Register { .. }
            | SourceChange::Open(_)
            | SourceChange::Release(_)
            | SourceChange::BeginReconcile { .. }
            | SourceChange::StartSweep { .. }
            | SourceChange::ConfirmSweep
            | SourceChange::Forget { .. }
            | SourceChange::SetMaxSilence { .. }
            | SourceChange::ChooseMaxSilence { .. }
            | SourceChange::ClearMaxSilence
            | SourceChange::Current { .. }
            | SourceChange::CurrentInReconcile { .. }
            | SourceChange::Remove { .. } => return None,
        };
        let strays = if let SourceChange::Sweep(step) = change { step.strays.clone() } else { Vec::new() };
        Some(Self { names: names.clone(), strays, ..Self::default() })
    }

    /// Notes whether the entry has left its changes to a job.
    pub(super) fn note_outcome(rows: &mut Option<Self>, outcome: &Outcome) {
        if let Some(rows) = rows {
            rows.is_staged = matches!(outcome, Outcome::SourceStaged(_));
        }
    }

    /// The changes that the entry at `revision` has staged for a job, which may be published meanwhile. Reads a disk.
    fn staged(
        &self,
        (views, changes): (&dyn ViewSource, &dyn ChangeSource),
        (store, source): (StoreId, &SourceName),
        revision: Revision,
    ) -> Result<Vec<TupleUpdate>, Error> {
        let mut keys: HashSet<&TupleKey> = self.gives.keys().chain(self.gave.keys()).chain(&self.strays).collect();
        let mut updates = Vec::new();
        if let Some(job) = views.jobs(store)?.unwrap_or_default().of_source(source) {
            let records = JobRecords { key_values: views.key_values(), store, job: job.id };
            for key in keys.clone() {
                let Some(change) = records.change(key)? else { continue };
                keys.remove(key);
                let kind = if change.is_deletion { UpdateKind::Delete } else { UpdateKind::Touch };
                updates.extend((change.staged_at == revision).then_some(TupleUpdate { kind, tuple: change.tuple }));
            }
        }
        // Only the source changes its relationships, and its next call comes after this one.
        for (_, record) in &changes.changes(store, revision, RECORDS_OF_PUBLICATION)?.records {
            updates.extend(record.updates.iter().filter(|update| keys.contains(&update.tuple.key)).cloned());
        }
        updates.sort_unstable_by(|a, b| a.tuple.key.cmp(&b.tuple.key));
        Ok(updates)
    }

    /// The row that caused an update; `None` for a relationship that no row gave.
    fn cause(&self, update: &TupleUpdate) -> Option<usize> {
        let gives = self.gives.get(&update.tuple.key);
        let gave = self.gave.get(&update.tuple.key);
        let row = if update.kind == UpdateKind::Delete { gave.or(gives) } else { gives.or(gave) };
        row.copied()
    }

    /// The updates by row, in parts that each fit into a line.
    fn parts(&self, updates: &[TupleUpdate], values: &NameSet) -> Vec<Vec<ChangedRow>> {
        let mut caused: Vec<_> = updates.iter().map(|update| (self.cause(update), update)).collect();
        caused.sort_by_key(|(row, _)| *row);
        let mut parts: Vec<Vec<ChangedRow>> = Vec::new();
        let mut items = 0;
        let mut bytes = 0;
        let mut last = None;
        for (row, update) in caused {
            let kind = if update.kind == UpdateKind::Delete { "delete" } else { "touch" };
            let text = format!("{kind} {}", relationship_text(&update.tuple, values));
            let name = row.map(|row| &self.names[row]);
            let size = text.len() + name.map_or(0, |name| name.as_str().len());
            if parts.is_empty() || items >= LIST_ITEMS || bytes + size > LIST_BYTES {
                parts.push(Vec::new());
                (items, bytes, last) = (0, 0, None);
            }
            (items, bytes) = (items + 1, bytes + size);
            let part = parts.last_mut().expect("there is one by now");
            let same_row = part.last_mut().filter(|_| last == Some(row));
            match same_row {
                Some(row) => row.relationships.push(text),
                None => {
                    let table = name.map(|name| name.table().to_owned());
                    let key = name.map(|name| name.key().to_owned());
                    part.push(ChangedRow { table, key, relationships: vec![text] });
                }
            }
            last = Some(row);
        }
        parts
    }
}

impl SourceService {
    /// Adds what the rows give before their entry. If that cannot be read, the lines lack rows, but no relationships.
    pub(super) async fn read_rows_before(&self, call: Call, source: &SourceName, rows: Option<&mut EntryRows>) {
        let Some(rows) = rows else { return };
        let names = rows.names.clone();
        let gave = async {
            let number = self.find_source(call, Requirement::FullyConsistent, source).await?.number;
            let views = Arc::clone(self.backend.views()?);
            let read = move || {
                let mut gave = HashMap::default();
                for (index, name) in names.iter().enumerate() {
                    let state = quorate_state_machine::find_row(views.key_values(), call.store, number, name)?
                        .map(|row| row.state);
                    gave.extend(state.iter().flat_map(RowState::given).map(|tuple| (tuple.key.clone(), index)));
                    if let Some(RowState::Unaccepted { tuples, .. }) = state {
                        gave.extend(tuples.into_iter().map(|tuple| (tuple.key, index)));
                    }
                }
                Ok(gave)
            };
            self.backend.pool.run(call.deadline, read).await
        };
        rows.gave = gave.await.unwrap_or_default();
    }

    /// Notes what the entry at `revision` has changed for these rows.
    pub(super) async fn note_rows(&self, call: Call, source: &SourceName, rows: Option<EntryRows>, revision: Revision) {
        let (Some(rows), Some(policy)) = (rows, recording_policy()) else { return };
        let parts = async {
            // The answer of the leader may come before this node has applied the entry.
            self.backend.views()?.view(call.store, Requirement::AtLeastAsFresh(revision), call.deadline).await?;
            let (views, changes, source) = (Arc::clone(self.backend.views()?), self.backend.changes()?, source.clone());
            let read = move || {
                let found = changes.changes(call.store, Revision::new(revision.index().saturating_sub(1)), 1)?;
                let record = found.records.iter().find(|(at, _)| *at == revision);
                let mut updates = record.map(|(_, record)| record.updates.clone()).unwrap_or_default();
                if rows.is_staged {
                    updates.extend(rows.staged((&*views, &*changes), (call.store, &source), revision)?);
                }
                Ok(rows.parts(&updates, &policy.caveat_values))
            };
            self.backend.pool.run(call.deadline, read).await
        };
        let parts: Result<Vec<Vec<ChangedRow>>, Error> = parts.await;
        let part =
            |rows| RequestSummary::Source { source: source.as_str().to_owned(), request: None, rows: Some(rows) };
        let parts = match parts {
            Ok(parts) => parts.into_iter().map(|changed| part(ChangedRows::Listed { changed })).collect(),
            Err(error) => vec![part(ChangedRows::LeftOut { left_out: error.message })],
        };
        note_parts(revision.index(), parts);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::update;

    #[test]
    fn each_update_is_in_one_part_with_its_row() {
        let mut updates: Vec<_> =
            (0..150).map(|id| update(UpdateKind::Touch, &format!("document:{id}#viewer@user:tom"))).collect();
        updates.push(update(UpdateKind::Delete, "document:old#viewer@user:tom"));
        updates.push(update(UpdateKind::Delete, "document:stray#viewer@user:tom"));
        let rows = EntryRows {
            names: ["1", "2"].map(|key| RowName::new("shares", key).expect("valid")).to_vec(),
            gives: updates[..150].iter().map(|update| (update.tuple.key.clone(), 1)).collect(),
            gave: [(updates[150].tuple.key.clone(), 0)].into_iter().collect(),
            ..EntryRows::default()
        };
        let parts = rows.parts(&updates, &NameSet::default());
        let shape = |row: &ChangedRow| json!([row.key, row.relationships.len()]);
        let shapes: Vec<Vec<_>> = parts.iter().map(|part| part.iter().map(shape).collect()).collect();
        assert_eq!(json!(shapes), json!([[[null, 1], ["1", 1], ["2", 98]], [["2", 52]]]));
        assert_eq!(parts[0][1].relationships[0], "delete document:old#viewer@user:tom");
    }
}
