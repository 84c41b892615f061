//! Implements a *view* on RocksDB: a read-only snapshot of one store at one revision. A view reads tuples by key, by
//! filter and in order, and the schema.
//!
//! A view holds no RocksDB snapshot, and needs none. Three facts make it stable:
//! 1. It is made for a revision `r` ≤ applied, and applied is published only after the batch that reached it is
//!    committed: every version ≤ `r` exists before the view does.
//! 2. A batch writes only above the applied revision that it began at (asserted in `revision_bounds`), so nothing ≤ `r` is ever
//!    written again. Later writes are > `r`, and are skipped.
//! 3. Only the collector of history removes versions, and it keeps those that a pin needs (see `gc`). An installed
//!    snapshot replaces the whole database, but a view keeps the database that it began with.
//!
//! So each call may open an iterator of its own at any time, and still see the same tuples. A [`RocksReader`] opens one
//! for many calls.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::model::{
    Counter, IdempotencyKey, ObjectRef, Qualifiers, RelationName, Revision, SchemaReleases, StoreId,
    SubjectRelationFilter, TimestampMs, Tuple, TupleFilter, TupleKey, TypeName, WriteRecord,
};
use quorate_core::store::{DeletedTuples, FormerTuple};

use super::super::{
    Models, ReadView, RequestRecord, ScanOrder, StorageTier, StoreError, StoredSchema, SubjectRow, TupleReader,
    TupleRow, TupleVersion, ViewMetadata,
};
use super::database::engine;
use super::empty_ranges::{self, EmptyRange};
use super::instance::DatabaseInstance;
use super::keys::{Prefix, TupleNames};
use super::mvcc::{ScanEnd, SeekRange, StoredVersion, Visit};
use super::options::Family;
use super::pins::Pin;
use super::shared_iterator::{SharedIterator, may_retry};
use super::{idempotency, keys, mvcc, schema_releases, values, write_times};

/// The state of one store at one revision.
pub(super) struct RocksView {
    generation: Arc<DatabaseInstance>,
    store: StoreId,
    pin: Pin,
}

impl RocksView {
    pub(super) fn new(generation: Arc<DatabaseInstance>, store: StoreId, revision: Revision) -> Self {
        let pin = generation.pins().pin(revision);
        Self { generation, store, pin }
    }

    pub(super) fn pinned_revision(&self) -> Revision {
        self.pin.revision()
    }

    pub(super) fn store(&self) -> StoreId {
        self.store
    }

    /// The key prefix of all tuples of `resource#relation`.
    fn group(&self, resource: &ObjectRef, relation: &RelationName) -> Prefix {
        keys::relation_prefix(self.store, resource, relation)
    }

    pub(super) fn generation(&self) -> &DatabaseInstance {
        &self.generation
    }

    /// Visits the versions at the view's revision whose keys begin with `within`, from `from` on. Stops behind a
    /// tuple when `rows` keys were read, and returns that tuple's key.
    fn walk(
        &self,
        order: ScanOrder,
        (within, span): (&Prefix, SeekRange),
        from: &[u8],
        rows: usize,
        reach: StorageTier,
        visit: &mut Visit<'_>,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let mut iterator = mvcc::iterate(self.generation.db(), Family::of_tuples(order), within, span, reach);
        iterator.seek(from);
        match mvcc::pass(&mut iterator, order, self.pin.revision(), within, rows, visit)? {
            ScanEnd::All | ScanEnd::Enough => Ok(None),
            ScanEnd::Rows(last) => Ok(Some(last)),
            ScanEnd::Stuck { error, .. } => Err(error),
        }
    }
}

impl ReadView for RocksView {
    fn revision(&self) -> Revision {
        self.pin.revision()
    }

    fn reader(&self, tier: StorageTier) -> Box<dyn TupleReader + '_> {
        Box::new(RocksReader::new(self, tier))
    }

    fn metadata(&self) -> &dyn ViewMetadata {
        self
    }
}

impl ViewMetadata for RocksView {
    fn write_time(&self, key: &TupleKey, at: Revision) -> Result<Option<TimestampMs>, StoreError> {
        write_times::of_version(&self.generation, self.store, key, at)
    }

    fn write_record(&self, at: Revision) -> Result<Option<WriteRecord>, StoreError> {
        write_times::of_write(&self.generation, self.store, at)
    }

    fn last_change(&self, key: &TupleKey, at: Revision) -> Result<Option<TupleVersion>, StoreError> {
        mvcc::last_change(self.generation.db(), self.store, key, at, StorageTier::Disk)
    }

    fn versions(&self, key: &TupleKey, since: Revision, through: Revision) -> Result<Vec<TupleVersion>, StoreError> {
        mvcc::versions(self.generation.db(), self.store, key, since, through)
    }

    fn relation_changes(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        after: Revision,
    ) -> Result<BTreeSet<Revision>, StoreError> {
        let group = self.group(resource, relation);
        let db = self.generation.db();
        let mut iterator = mvcc::iterate(db, Family::TuplesByResource, &group, SeekRange::OneGroup, StorageTier::Disk);
        iterator.seek(group.bytes());
        let mut changes = BTreeSet::new();
        while let Some(key) = iterator.key() {
            let (_, at) = keys::split_version(ScanOrder::ByResource, key)?;
            if after < at && at <= self.pin.revision() {
                changes.insert(at);
            }
            iterator.next();
        }
        iterator.status().map_err(engine)?;
        Ok(changes)
    }

    fn deleted_tuples(&self, resource: &ObjectRef, max_versions: usize) -> Result<DeletedTuples, StoreError> {
        const ORDER: ScanOrder = ScanOrder::ByResource;
        let within = Prefix::new(self.store).name(resource.object_type.as_str()).name(resource.object_id.as_str());
        let db = self.generation.db();
        let mut iterator = mvcc::iterate(db, Family::TuplesByResource, &within, SeekRange::Any, StorageTier::Disk);
        iterator.seek(within.bytes());
        let mut rows = Vec::new();
        // The versions of a tuple come newest first, so each but the first that the view shows was ended by the one before.
        let mut current: Vec<u8> = Vec::new();
        let mut later: Option<TupleVersion> = None;
        let mut is_last = true;
        for _ in 0..max_versions {
            let Some((key, value)) = iterator.item().filter(|(key, _)| key.starts_with(within.bytes())) else {
                return iterator.status().map_err(engine).map(|()| DeletedTuples { rows, is_truncated: false });
            };
            let (tuple, at) = keys::split_version(ORDER, key)?;
            if at <= self.pin.revision() {
                let qualifiers = values::decode_tuple(keys::keyspace(ORDER), value)?;
                let end = later.replace((at, qualifiers.clone()));
                if tuple != current.as_slice() {
                    tuple.clone_into(&mut current);
                    is_last = true;
                } else if let Some(((ended_at, successor), qualifiers)) = end.zip(qualifiers) {
                    let tuple = Tuple { key: keys::decode_tuple_key(ORDER, key)?.0, qualifiers };
                    rows.push(FormerTuple { tuple, ended_at, successor, is_last: std::mem::take(&mut is_last) });
                }
            }
            iterator.next();
        }
        Ok(DeletedTuples { rows, is_truncated: true })
    }

    fn schema(&self) -> Result<Option<StoredSchema>, StoreError> {
        let read = |at, value: &[u8]| values::decode_schema(value).map(|schema| schema.stored(at));
        mvcc::newest_version(self.generation.db(), Family::Schemas, self.store, self.pin.revision(), read)
    }

    fn schema_revision(&self) -> Result<Option<Revision>, StoreError> {
        let newest = self.generation.newest_schema(self.store)?;
        let at = self.pin.revision();
        if newest.is_none_or(|newest| newest <= at) {
            return Ok(newest);
        }
        mvcc::newest_version(self.generation.db(), Family::Schemas, self.store, at, |revision, _| Ok(revision))
    }

    fn releases(&self) -> Result<Option<Arc<SchemaReleases>>, StoreError> {
        let newest = self.generation.newest_releases(self.store)?;
        let revision = self.pin.revision();
        let shown = match newest {
            Some((at, _)) if at > revision => schema_releases::newest(self.generation.db(), self.store, revision)?,
            Some(_) | None => newest,
        };
        Ok(shown.map(|(_, releases)| releases))
    }

    fn kept_schema(&self, kept_at: Revision) -> Result<Option<StoredSchema>, StoreError> {
        schema_releases::text(self.generation.db(), self.store, kept_at)
    }

    fn models(&self) -> &dyn Models {
        self
    }

    fn counters(&self) -> Result<Vec<Counter>, StoreError> {
        mvcc::newest_counters(self.generation.db(), self.store, self.pin.revision())
    }

    fn request(&self, key: &IdempotencyKey) -> Result<Option<RequestRecord>, StoreError> {
        let found = idempotency::remembered(self.generation.db(), self.store, key)?;
        Ok(found.filter(|record| record.at <= self.pin.revision()))
    }
}

/// Reads one view, on one thread at a time, with one iterator for a whole evaluation.
///
/// The iterator shows the engine's snapshot from when it was opened. Everything in the view existed by then, and the
/// view's pin keeps it, so the iterator shows the same as one opened later.
struct RocksReader<'a> {
    view: &'a RocksView,
    reach: StorageTier,
    by_resource: IteratorSlot<'a>,
    by_subject: IteratorSlot<'a>,
}

/// The shared iterator, taken out while it is in use, so that a visitor can read through another one meanwhile.
type IteratorSlot<'a> = Mutex<Option<SharedIterator<'a>>>;

impl<'a> RocksReader<'a> {
    fn new(view: &'a RocksView, reach: StorageTier) -> Self {
        Self { view, reach, by_resource: Mutex::new(None), by_subject: Mutex::new(None) }
    }

    fn kept(&self, order: ScanOrder) -> &IteratorSlot<'a> {
        match order {
            ScanOrder::ByResource => &self.by_resource,
            ScanOrder::BySubject => &self.by_subject,
        }
    }

    fn take(&self, order: ScanOrder) -> SharedIterator<'a> {
        let kept = self.kept(order).lock().take();
        kept.unwrap_or_else(|| SharedIterator::new(self.view.generation().db(), order, self.reach))
    }

    fn keep(&self, seeker: SharedIterator<'a>) {
        let mut kept = self.kept(seeker.order()).lock();
        *kept = Some(seeker);
    }

    /// Like [`RocksView::walk`], but with the kept iterator where possible.
    fn walk(
        &self,
        order: ScanOrder,
        within: &Prefix,
        span: SeekRange,
        from: &[u8],
        rows: usize,
        visit: &mut Visit<'_>,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let SeekRange::OneGroup = span else {
            return self.view.walk(order, (within, span), from, rows, self.reach, visit);
        };
        let mut seeker = self.take(order);
        let passed = seeker.pass(from, self.view.revision(), within, rows, visit)?;
        self.keep(seeker);
        match passed {
            ScanEnd::All | ScanEnd::Enough => Ok(None),
            ScanEnd::Rows(last) => Ok(Some(last)),
            ScanEnd::Stuck { error, .. } if !may_retry(self.reach) => Err(error),
            ScanEnd::Stuck { behind, .. } => {
                let resume = behind.map(|tuple| keys::versioned(&tuple, Revision::ZERO));
                let from = resume.as_deref().unwrap_or(from);
                self.view.walk(order, (within, span), from, rows, self.reach, visit)
            }
        }
    }

    /// Like [`Self::walk`] over the matches of `filter`, but skips the filter's [`EmptyRange`], and extends that range.
    fn scan_page(
        &self,
        filter: &TupleFilter,
        (within, span): (&Prefix, SeekRange),
        from: &[u8],
        mut rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let order = ScanOrder::for_filter(filter);
        let ranges = self.view.generation().empty_ranges();
        let known = ranges.find(self.view, filter, from)?;
        if let Some(range) = known.as_ref().filter(|range| from < range.end.as_slice()) {
            // Skipped rows count: a prescan must learn that other nodes would have to read them.
            if range.rows >= rows {
                return Ok(Some(keys::split_version(order, &range.end)?.0.to_vec()));
            }
            rows -= range.rows;
        }
        let is_before_matches = Cell::new(known.is_some() || from == within.bytes());
        let mut on_match = |row: TupleRow| {
            is_before_matches.set(false);
            visit(row)
        };
        let mut on_version = matching(filter, &mut on_match);
        let (mut passed, mut last_passed) = (0, Vec::new());
        let from = known.as_ref().map_or(from, |range| range.end.as_slice());
        let last = self.walk(order, within, span, from, rows, &mut |version| {
            let flow = on_version(version)?;
            if is_before_matches.get() {
                passed += 1;
                version.tuple.clone_into(&mut last_passed);
            }
            Ok(flow)
        })?;
        if let Some(last) = last.as_ref().filter(|_| is_before_matches.get()) {
            (passed, last_passed) = (rows, last.clone());
        }
        let at = self.view.revision();
        let (since, rows) = known.map_or((at, passed), |range| (range.since, range.rows + passed));
        if passed > 0 && rows >= empty_ranges::MIN_ROWS {
            let end = keys::versioned(&last_passed, Revision::ZERO);
            ranges.set(self.view, filter, Some(EmptyRange { end, rows, since, at }));
        }
        Ok(last)
    }

    /// Visits the subjects of tuples whose keys begin with `within`, which must be at least a whole group prefix.
    fn rows(&self, within: &Prefix, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.walk(ScanOrder::ByResource, within, SeekRange::OneGroup, within.bytes(), usize::MAX, visit).map(drop)
    }
}

impl TupleReader for RocksReader<'_> {
    fn lookup(&self, key: &TupleKey) -> Result<Option<Qualifiers>, StoreError> {
        let mut seeker = self.take(ScanOrder::ByResource);
        let found = seeker.newest(self.view.store(), key, self.view.revision())?;
        self.keep(seeker);
        Ok(found.map(|(_, qualifiers)| qualifiers))
    }

    fn subjects(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.rows(&self.view.group(resource, relation), &mut subject_rows(visit))
    }

    fn subjects_of_type(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        subject_type: &TypeName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.rows(&self.view.group(resource, relation).name(subject_type.as_str()), &mut subject_rows(visit))
    }

    fn scan_some(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError> {
        let store = self.view.store();
        let order = ScanOrder::for_filter(filter);
        let (prefix, span) = narrowest(store, order, filter);
        // After every version of `after`: no version has index 0, so this is its last possible key.
        let resume = after.map(|key| keys::tuple_key(store, order, key, Revision::ZERO));
        let from = match &resume {
            Some(resume) if resume.as_slice() > prefix.bytes() => resume,
            Some(_) | None => prefix.bytes(),
        };
        if prefix.end().is_some_and(|end| *from >= *end) {
            return Ok(None);
        }
        let last = if self.reach == StorageTier::Disk && rows < usize::MAX {
            self.scan_page(filter, (&prefix, span), from, rows, visit)?
        } else {
            self.walk(order, &prefix, span, from, rows, &mut matching(filter, visit))?
        };
        last.map(|tuple| keys::decode_names(order, &tuple)?.to_key(order)).transpose()
    }

    fn scan_if_few(
        &self,
        filter: &TupleFilter,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<bool, StoreError> {
        let order = ScanOrder::for_filter(filter);
        let (prefix, SeekRange::OneGroup) = narrowest(self.view.store(), order, filter) else { return Ok(false) };
        let mut seeker = self.take(order);
        let visit = &mut matching(filter, visit);
        // If the iterator stops early, the caller can do without the result.
        let passed = seeker.pass(prefix.bytes(), self.view.revision(), &prefix, rows, visit)?;
        self.keep(seeker);
        Ok(matches!(passed, ScanEnd::All))
    }
}

/// Wraps a visitor of subjects as a visitor of tuples.
fn subject_rows(
    visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
) -> impl FnMut(StoredVersion<'_>) -> Result<ControlFlow<()>, StoreError> {
    move |version| {
        let Some((names, qualifiers)) = version.live()? else { return Ok(ControlFlow::Continue(())) };
        Ok(visit(SubjectRow {
            subject_type: names.subject_type,
            subject_id: names.subject_id,
            known_id: None,
            subject_relation: Some(names.subject_relation).filter(|name| !name.is_empty()),
            qualifiers: &qualifiers,
        }))
    }
}

// Tuples by filter: where those that match lie, and which of the tuples there match.

/// The longest common prefix, in `order`, of all keys that `filter` can match.
pub(super) fn narrowest(store: StoreId, order: ScanOrder, filter: &TupleFilter) -> (Prefix, SeekRange) {
    let mut prefix = Prefix::new(store);
    let mut count = 0;
    for part in order.fixed(filter) {
        prefix = prefix.name(part);
        count += 1;
    }
    if let (ScanOrder::ByResource, 1, Some(beginning)) = (order, count, &filter.resource_id_prefix) {
        prefix = prefix.beginning(beginning);
    }
    let span = if keys::has_group(prefix.bytes()) { SeekRange::OneGroup } else { SeekRange::Any };
    (prefix, span)
}

/// The checks of [`TupleFilter::matches`] on names, here on borrowed names, so that rows that do not match cost no
/// allocation.
fn matches(filter: &TupleFilter, names: TupleNames<'_>) -> bool {
    let is = |wanted: Option<&str>, name: &str| wanted.is_none_or(|wanted| wanted == name);
    let subject_fits = filter.subject.as_ref().is_none_or(|subject| {
        let relation_fits = match &subject.relation {
            SubjectRelationFilter::Any => true,
            SubjectRelationFilter::Direct => names.subject_relation.is_empty(),
            SubjectRelationFilter::Concrete => {
                names.subject_relation.is_empty() && names.subject_id != quorate_core::model::ObjectId::WILDCARD
            }
            SubjectRelationFilter::Relation(wanted) => wanted.as_str() == names.subject_relation,
        };
        subject.subject_type.as_str() == names.subject_type
            && is(subject.subject_id.as_ref().map(|id| id.as_str()), names.subject_id)
            && relation_fits
    });
    is(filter.resource_type.as_ref().map(|name| name.as_str()), names.resource_type)
        && is(filter.resource_id.as_ref().map(|id| id.as_str()), names.resource_id)
        && filter.resource_id_prefix.as_ref().is_none_or(|prefix| names.resource_id.starts_with(prefix.as_str()))
        && is(filter.relation.as_ref().map(|name| name.as_str()), names.relation)
        && subject_fits
}

/// Wraps `visit` so that it is called only for tuples that match `filter`.
pub(super) fn matching(
    filter: &TupleFilter,
    visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
) -> impl FnMut(StoredVersion<'_>) -> Result<ControlFlow<()>, StoreError> {
    move |version @ StoredVersion { order, tuple, at: written_at, .. }| {
        // A filter by type and relation passes all other relations of the type.
        if let Some(wanted) = &filter.relation
            && keys::relation_of(order, tuple).is_some_and(|relation| relation != wanted.as_str().as_bytes())
        {
            return Ok(ControlFlow::Continue(()));
        }
        let Some((names, qualifiers)) = version.live()? else { return Ok(ControlFlow::Continue(())) };
        let fits = matches(filter, names) && filter.traits.as_ref().is_none_or(|traits| traits.matches(&qualifiers));
        if !fits {
            return Ok(ControlFlow::Continue(()));
        }
        let tuple = Tuple { key: names.to_key(order)?, qualifiers };
        Ok(visit(TupleRow { tuple, written_at }))
    }
}
