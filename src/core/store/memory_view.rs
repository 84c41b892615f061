//! Implements *views* (read-only snapshots of one store at one revision) for `MemoryStore`, the in-memory backend for
//! tests.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::{Arc, RwLock};

use super::memory_state::{MemoryState, SchemaText, Tenant, live_at, read};
use super::{
    Models, ReadView, RequestRecord, ScanOrder, StorageTier, StoreError, StoredSchema, SubjectRow, TupleReader,
    TupleRow, TupleVersion, ViewMetadata,
};
use crate::model::{
    Counter, IdempotencyKey, Language, ObjectRef, Qualifiers, RelationName, Revision, SchemaReleases, StoreId,
    SubjectRef, TimestampMs, Tuple, TupleFilter, TupleKey, WriteRecord,
};

/// A view of [`MemoryStore`](super::MemoryStore), which is its own reader. The lock is never held while a visitor runs,
/// which may read from the view again.
#[derive(Debug, Clone)]
pub struct MemoryView {
    pub(super) state: Arc<RwLock<MemoryState>>,
    pub(super) store: StoreId,
    pub(super) revision: Revision,
}

impl MemoryView {
    /// The result of `show` for the store, if it has data.
    pub(super) fn of_store<T>(&self, show: impl FnOnce(&Tenant) -> Option<T>) -> Option<T> {
        read(&self.state).stores.get(&self.store).and_then(show)
    }
}

pub(super) fn stored((revision, text): (&Revision, &SchemaText)) -> StoredSchema {
    let SchemaText { written_at, model, text } = text;
    let language = if model.is_some() { Language::Openfga } else { Language::Spicedb };
    StoredSchema { revision: *revision, written_at: *written_at, language, text: Arc::clone(text) }
}

impl ReadView for MemoryView {
    fn revision(&self) -> Revision {
        self.revision
    }

    fn reader(&self, _: StorageTier) -> Box<dyn TupleReader + '_> {
        Box::new(self.clone())
    }

    fn metadata(&self) -> &dyn ViewMetadata {
        self
    }
}

impl TupleReader for MemoryView {
    fn lookup(&self, key: &TupleKey) -> Result<Option<Qualifiers>, StoreError> {
        let state = read(&self.state);
        let versions = state.stores.get(&self.store).and_then(|tenant| tenant.versions(key));
        Ok(versions.and_then(|versions| live_at(versions, self.revision)).map(|(_, qualifiers)| qualifiers.clone()))
    }

    fn subjects(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let mut found: Vec<(SubjectRef, Qualifiers)> = Vec::new();
        if let Some(tenant) = read(&self.state).stores.get(&self.store)
            && let Some(subjects) = tenant.tuples.get(&(resource.clone(), relation.clone()))
        {
            for (subject, versions) in subjects {
                if let Some((_, qualifiers)) = live_at(versions, self.revision) {
                    found.push((subject.clone(), qualifiers.clone()));
                }
            }
        }
        for (subject, qualifiers) in &found {
            if visit(SubjectRow::of(subject, qualifiers)).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn scan_some(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        max_rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError> {
        let order = ScanOrder::for_filter(filter);
        let mut rows: Vec<TupleRow> = Vec::new();
        if let Some(tenant) = read(&self.state).stores.get(&self.store) {
            for ((resource, relation), subjects) in tenant.groups(order, filter) {
                for (subject, versions) in subjects {
                    let Some((written_at, qualifiers)) = live_at(versions, self.revision) else { continue };
                    let names = sort_key(order, resource, relation, subject);
                    if order.fixed(filter).zip(names).any(|(fixed, name)| fixed != name) {
                        continue;
                    }
                    let resource = resource.clone();
                    let relation = relation.clone();
                    let key = TupleKey { resource, relation, subject: subject.clone() };
                    rows.push(TupleRow { tuple: Tuple { key, qualifiers: qualifiers.clone() }, written_at });
                }
            }
        }
        rows.retain(|row| after.is_none_or(|after| order_of(order, &row.tuple.key) > order_of(order, after)));
        rows.sort_by(|a, b| order_of(order, &a.tuple.key).cmp(&order_of(order, &b.tuple.key)));
        let max_rows = max_rows.max(1);
        let last = rows.get(max_rows - 1).map(|row| row.tuple.key.clone()).filter(|_| rows.len() > max_rows);
        rows.truncate(max_rows);
        for row in rows {
            if filter.matches_qualified(&row.tuple.key, &row.tuple.qualifiers) && visit(row).is_break() {
                return Ok(None);
            }
        }
        Ok(last)
    }
}

impl ViewMetadata for MemoryView {
    fn write_time(&self, key: &TupleKey, at: Revision) -> Result<Option<TimestampMs>, StoreError> {
        let kept = |tenant: &Tenant| tenant.write_times.get(&(key.clone(), at)).copied();
        Ok(self.of_store(|tenant| kept(tenant).or_else(|| tenant.changes.get(&at)?.written_at())))
    }

    fn write_record(&self, at: Revision) -> Result<Option<WriteRecord>, StoreError> {
        let kept = |tenant: &Tenant| tenant.write_records.get(&at).cloned();
        Ok(self.of_store(|tenant| kept(tenant).or_else(|| tenant.changes.get(&at)?.write_record())))
    }

    fn last_change(&self, key: &TupleKey, at: Revision) -> Result<Option<TupleVersion>, StoreError> {
        Ok(self.of_store(|tenant| tenant.versions(key)?.range(..=at).next_back().map(|(at, it)| (*at, it.clone()))))
    }

    fn relation_changes(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        after: Revision,
    ) -> Result<BTreeSet<Revision>, StoreError> {
        let changes: Option<BTreeSet<Revision>> = self.of_store(|tenant| {
            let subjects = tenant.tuples.get(&(resource.clone(), relation.clone()))?;
            let all = subjects.values().flat_map(|versions| versions.keys().copied());
            Some(all.filter(|at| after < *at && *at <= self.revision).collect())
        });
        Ok(changes.unwrap_or_default())
    }

    fn schema(&self) -> Result<Option<StoredSchema>, StoreError> {
        Ok(self.of_store(|tenant| tenant.schemas.range(..=self.revision).next_back().map(stored)))
    }

    fn releases(&self) -> Result<Option<Arc<SchemaReleases>>, StoreError> {
        let newest =
            |tenant: &Tenant| tenant.releases.range(..=self.revision).next_back().map(|(_, it)| Arc::clone(it));
        Ok(self.of_store(newest))
    }

    fn kept_schema(&self, kept_at: Revision) -> Result<Option<StoredSchema>, StoreError> {
        Ok(self.of_store(|tenant| tenant.kept.get_key_value(&kept_at).map(stored)))
    }

    fn schema_revision(&self) -> Result<Option<Revision>, StoreError> {
        Ok(self.schema()?.map(|schema| schema.revision))
    }

    fn models(&self) -> &dyn Models {
        self
    }

    fn counters(&self) -> Result<Vec<Counter>, StoreError> {
        let newest = |tenant: &Tenant| tenant.counters.range(..=self.revision).next_back().map(|(_, it)| it.clone());
        Ok(self.of_store(newest).unwrap_or_default())
    }

    fn request(&self, key: &IdempotencyKey) -> Result<Option<RequestRecord>, StoreError> {
        let found = read(&self.state).requests.get(&(self.store, key.clone())).cloned();
        Ok(found.filter(|record| record.at <= self.revision))
    }
}

/// [`sort_key`] of a tuple.
fn order_of(order: ScanOrder, key: &TupleKey) -> [&str; 6] {
    sort_key(order, &key.resource, &key.relation, &key.subject)
}

/// The six names in the order that [`ScanOrder`] documents; a subject without a relation sorts first.
fn sort_key<'k>(
    order: ScanOrder,
    resource: &'k ObjectRef,
    relation: &'k RelationName,
    subject: &'k SubjectRef,
) -> [&'k str; 6] {
    let of_resource = (resource.object_type.as_str(), resource.object_id.as_str(), relation.as_str());
    let of_subject = (
        subject.object.object_type.as_str(),
        subject.object.object_id.as_str(),
        subject.relation.as_ref().map_or("", RelationName::as_str),
    );
    match order {
        ScanOrder::ByResource => {
            [of_resource.0, of_resource.1, of_resource.2, of_subject.0, of_subject.1, of_subject.2]
        }
        ScanOrder::BySubject => [of_subject.0, of_subject.1, of_subject.2, of_resource.0, of_resource.2, of_resource.1],
    }
}
