//! Wraps a view (a read-only snapshot of one store), and finds the last log entry that changed any data that is read
//! through the wrapper.
//!
//! The wrapper lies above the graph in memory and the database alike, and below the relationships that come with a
//! request. A read that fits no [`TupleRange`] depends on every entry.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::model::{
    Counter, IdempotencyKey, ObjectRef, Qualifiers, RelationName, Revision, SchemaReleases, StoreId, SubjectFilter,
    TimestampMs, TupleFilter, TupleKey, TypeName, WriteRecord,
};
use quorate_core::mutant::Mutant;
use quorate_core::store::DeletedTuples;

use super::record::{RecentChanges, TupleRange};
use crate::store::{
    Models, Probe, ProbeHint, ReadView, RequestRecord, StorageTier, StoreError, StoredSchema, SubjectRow, TupleReader,
    TupleRow, TupleVersion, ViewMetadata,
};

/// A view that knows since when all that was read through it has been as it is.
pub struct TrackedView {
    base: Arc<dyn ReadView>,
    store: StoreId,
    record: Arc<RecentChanges>,
    /// The last entry that may have changed what was read so far; it may be later than the view.
    last_change: AtomicU64,
}

impl TrackedView {
    /// Tracks the reads of `base`, which shows `store` in the state that `record` follows.
    pub fn new(base: Arc<dyn ReadView>, store: StoreId, record: Arc<RecentChanges>) -> Self {
        let of_everything = record.last_change_of_everything(base.revision());
        let last_change = if Mutant::SchemaChangeUnnoticed.is_on() { 0 } else { of_everything.index() };
        Self { base, store, record, last_change: last_change.into() }
    }

    /// The view without the tracking.
    pub fn into_base(self) -> Arc<dyn ReadView> {
        self.base
    }

    /// All that was read so far is the same in each state from this revision to the view's.
    pub fn unchanged_since(&self) -> Revision {
        Revision::new(self.last_change.load(Ordering::Relaxed)).min(self.base.revision())
    }

    fn note_change(&self, at: Revision) {
        // Mostly only read: the threads of a bulk check share it.
        if at.index() > self.last_change.load(Ordering::Relaxed) {
            self.last_change.fetch_max(at.index(), Ordering::Relaxed);
        }
    }

    fn note(&self, range: TupleRange<'_>) {
        self.note_change(self.record.last_change(self.store, range));
    }

    fn note_relation(&self, resource: &ObjectRef, relation: &RelationName) {
        let ObjectRef { object_type: resource_type, object_id: resource_id } = resource;
        self.note(TupleRange::OfResource { resource_type, resource_id, relation });
    }

    fn note_filter(&self, filter: &TupleFilter) {
        match (&filter.resource_type, &filter.resource_id, &filter.relation, &filter.subject) {
            (Some(resource_type), Some(resource_id), Some(relation), _) => {
                self.note(TupleRange::OfResource { resource_type, resource_id, relation });
            }
            (
                Some(resource_type),
                _,
                Some(relation),
                Some(SubjectFilter { subject_type, subject_id: Some(id), .. }),
            ) => {
                if !Mutant::ReverseReadsUnnoticed.is_on() {
                    self.note(TupleRange::OfSubject { resource_type, relation, subject_type, subject_id: id });
                }
            }
            _ => self.note_change(self.base.revision()),
        }
    }

    /// The records that change with tuples, or with any entry.
    fn untracked(&self) -> &dyn ViewMetadata {
        self.note_change(self.base.revision());
        self.base.metadata()
    }
}

impl ReadView for TrackedView {
    fn revision(&self) -> Revision {
        self.base.revision()
    }

    fn reader(&self, tier: StorageTier) -> Box<dyn TupleReader + '_> {
        Box::new(TrackedReader { view: self, base: self.base.reader(tier) })
    }

    fn metadata(&self) -> &dyn ViewMetadata {
        self
    }
}

/// Schemas, their versions and models change only by entries that concern every read, and those count from the start.
impl ViewMetadata for TrackedView {
    fn schema(&self) -> Result<Option<StoredSchema>, StoreError> {
        self.base.metadata().schema()
    }

    fn schema_revision(&self) -> Result<Option<Revision>, StoreError> {
        self.base.metadata().schema_revision()
    }

    fn releases(&self) -> Result<Option<Arc<SchemaReleases>>, StoreError> {
        self.base.metadata().releases()
    }

    fn kept_schema(&self, kept_at: Revision) -> Result<Option<StoredSchema>, StoreError> {
        self.base.metadata().kept_schema(kept_at)
    }

    fn models(&self) -> &dyn Models {
        self.base.metadata().models()
    }

    fn write_time(&self, key: &TupleKey, at: Revision) -> Result<Option<TimestampMs>, StoreError> {
        self.untracked().write_time(key, at)
    }

    fn write_record(&self, at: Revision) -> Result<Option<WriteRecord>, StoreError> {
        self.untracked().write_record(at)
    }

    fn last_change(&self, key: &TupleKey, at: Revision) -> Result<Option<TupleVersion>, StoreError> {
        self.untracked().last_change(key, at)
    }

    fn versions(&self, key: &TupleKey, since: Revision, through: Revision) -> Result<Vec<TupleVersion>, StoreError> {
        self.untracked().versions(key, since, through)
    }

    fn relation_changes(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        after: Revision,
    ) -> Result<BTreeSet<Revision>, StoreError> {
        self.untracked().relation_changes(resource, relation, after)
    }

    fn deleted_tuples(&self, resource: &ObjectRef, max_versions: usize) -> Result<DeletedTuples, StoreError> {
        self.untracked().deleted_tuples(resource, max_versions)
    }

    fn counters(&self) -> Result<Vec<Counter>, StoreError> {
        self.untracked().counters()
    }

    fn request(&self, key: &IdempotencyKey) -> Result<Option<RequestRecord>, StoreError> {
        self.untracked().request(key)
    }
}

struct TrackedReader<'a> {
    view: &'a TrackedView,
    base: Box<dyn TupleReader + 'a>,
}

impl TupleReader for TrackedReader<'_> {
    fn lookup(&self, key: &TupleKey) -> Result<Option<Qualifiers>, StoreError> {
        self.view.note_relation(&key.resource, &key.relation);
        self.base.lookup(key)
    }

    fn probe(&self, probe: Probe<'_>, hint: &mut ProbeHint) -> Result<Option<Qualifiers>, StoreError> {
        let Probe { resource_type, resource_id, relation, subject: _ } = probe;
        self.view.note(TupleRange::OfResource { resource_type, resource_id, relation });
        self.base.probe(probe, hint)
    }

    fn subjects(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.view.note_relation(resource, relation);
        self.base.subjects(resource, relation, visit)
    }

    fn subjects_of_type(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        subject_type: &TypeName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.view.note_relation(resource, relation);
        self.base.subjects_of_type(resource, relation, subject_type, visit)
    }

    fn scan_lent(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(&TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError> {
        self.view.note_filter(filter);
        self.base.scan_lent(filter, after, rows, visit)
    }

    fn scan_some(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError> {
        self.view.note_filter(filter);
        self.base.scan_some(filter, after, rows, visit)
    }

    fn scan_if_few(
        &self,
        filter: &TupleFilter,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<bool, StoreError> {
        self.view.note_filter(filter);
        self.base.scan_if_few(filter, rows, visit)
    }
}
