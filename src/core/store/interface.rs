//! The traits that every storage backend implements: *views* (read-only snapshots at one revision) to read from, and
//! batches to write with. One conformance suite tests all backends. Beside the tuples, a backend holds a catalog of
//! stores (tenants), and a key-value table for each store.
//!
//! Invariants:
//! - A view at revision `r` shows exactly the effects of batches written at revisions ≤ `r`, whatever is written later.
//! - A batch is atomic: after a crash, all of it exists or nothing.
//! - Everything of one store id is invisible to every other.
//! - Revisions older than `oldest` are refused, whether their data still exists or not: the refusal depends on
//!   committed batches, and not on the progress of garbage collection.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::StoreError;
use super::probe::{Probe, ProbeHint};
use super::stored_schema::{ModelBatch, Models, StoredSchema};
use crate::model::{
    Author, Counter, IdempotencyKey, ObjectId, ObjectRef, Qualifiers, RelationName, Revision, SchemaReleases, StoreId,
    StoreName, StoreRecord, StoreRef, StoreUlid, SubjectRef, SubjectRelationFilter, TimestampMs, Tuple, TupleFilter,
    TupleKey, TupleUpdate, TypeName, WriteRecord,
};

/// One subject of a `resource#relation`, borrowed from the storage engine for the time of the visit.
#[derive(Debug, Clone, Copy)]
pub struct SubjectRow<'a> {
    pub subject_type: &'a str,
    /// The subject's id, or `*`.
    pub subject_id: &'a str,
    /// The same id, if the view has it in memory: to keep this one costs no allocation.
    pub known_id: Option<&'a ObjectId>,
    /// The subject's relation; `None` for the object itself.
    pub subject_relation: Option<&'a str>,
    pub qualifiers: &'a Qualifiers,
}

impl<'a> SubjectRow<'a> {
    /// The row of a subject in memory.
    pub fn of(SubjectRef { object, relation }: &'a SubjectRef, qualifiers: &'a Qualifiers) -> Self {
        Self {
            subject_type: object.object_type.as_str(),
            subject_id: object.object_id.as_str(),
            known_id: Some(&object.object_id),
            subject_relation: relation.as_ref().map(RelationName::as_str),
            qualifiers,
        }
    }
}

/// A tuple found by a scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TupleRow {
    pub tuple: Tuple,
    /// The revision that last wrote it.
    pub written_at: Revision,
}

/// A version of a tuple that a later write has deleted or replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormerTuple {
    pub tuple: Tuple,
    /// The revision of that write.
    pub ended_at: Revision,
    /// The qualifiers that it wrote; `None` for a deletion.
    pub successor: Option<Qualifiers>,
    /// Whether that write is the last change of the tuple.
    pub is_last: bool,
}

/// Versions of tuples that existed, and do not at the revision of a view.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeletedTuples {
    /// Those of one tuple come newest first.
    pub rows: Vec<FormerTuple>,
    /// Whether the search stopped before the end.
    pub is_truncated: bool,
}

/// The revision that changed a tuple, and its qualifiers from then on; none after a deletion.
pub type TupleVersion = (Revision, Option<Qualifiers>);

/// What a reader may wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StorageTier {
    /// Nothing: reading what is not in memory fails with [`StoreError::NotInMemory`], which says nothing about what is
    /// stored.
    Memory,
    Disk,
}

/// One store at one revision. Cheap to make, safe to keep for the length of a request.
pub trait ReadView: Send + Sync {
    /// The revision that every answer of this view is about.
    fn revision(&self) -> Revision;

    /// Reads the tuples, no further than `tier`. A reader reuses what earlier steps opened: make one for each
    /// evaluation, and drop it then.
    fn reader(&self, tier: StorageTier) -> Box<dyn TupleReader + '_>;

    /// A reader that may wait for the disk.
    fn tuples(&self) -> Box<dyn TupleReader + '_> {
        self.reader(StorageTier::Disk)
    }

    /// The schema and the other records beside the tuples.
    fn metadata(&self) -> &dyn ViewMetadata;
}

/// Reads the tuples of one store at one revision: all that an evaluation needs. Used on one thread at a time.
pub trait TupleReader: Send + Sync {
    /// The tuple's qualifiers, or `None` when it does not exist. One point look-up.
    fn lookup(&self, key: &TupleKey) -> Result<Option<Qualifiers>, StoreError>;

    /// Point look-up with a cursor: pass the same `hint` for all look-ups of one relation and subject with one reader.
    fn probe(&self, probe: Probe<'_>, hint: &mut ProbeHint) -> Result<Option<Qualifiers>, StoreError> {
        let _ = hint;
        self.lookup(&probe.to_key())
    }

    /// Visits the direct subjects of `resource#relation` in order of type, id and relation until `visit` breaks.
    fn subjects(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError>;

    /// The same for the subjects of one type.
    fn subjects_of_type(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        subject_type: &TypeName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.subjects(resource, relation, &mut |row| {
            if row.subject_type == subject_type.as_str() { visit(row) } else { ControlFlow::Continue(()) }
        })
    }

    /// Visits the tuples that match `filter`, in [`ScanOrder::for_filter`](super::ScanOrder::for_filter) order,
    /// strictly after `after` where it is given, until `visit` breaks. Cost follows the fixed prefix of the filter, not
    /// its result.
    fn scan(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.scan_some(filter, after, usize::MAX, visit).map(drop)
    }

    /// [`TupleReader::scan_some`], but lends each row instead of giving it away. A reader that has the names in memory
    /// then copies only those that differ from the row before.
    fn scan_lent(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(&TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError> {
        self.scan_some(filter, after, rows, &mut |row| visit(&row))
    }

    /// [`TupleReader::scan`], but stops after about `rows` stored rows, whether they match or not. Returns the tuple to
    /// continue after, which need not match; `None` at the end, and if `visit` broke.
    fn scan_some(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError>;

    /// Visits the tuples that match `filter`, if that is cheap. Returns whether it visited all of them: not if `visit`
    /// broke, if it would have to pass more than about `rows` stored rows, or if there are many deleted rows to skip.
    fn scan_if_few(
        &self,
        filter: &TupleFilter,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<bool, StoreError> {
        let mut all = true;
        let mut seen = 0;
        let more = self.scan_some(filter, None, rows, &mut |row| {
            seen += 1;
            all = seen <= rows && visit(row).is_continue();
            if all { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(all && more.is_none())
    }
}

/// What a store has beside its tuples, at the revision of a view.
pub trait ViewMetadata: Send + Sync {
    /// The time of the version of `key` that the entry at `at` wrote, if known: the time stored with the tuple, or else the
    /// time of its write. A view that does not show a whole store knows no times.
    fn write_time(&self, key: &TupleKey, at: Revision) -> Result<Option<TimestampMs>, StoreError> {
        let _ = (key, at);
        Ok(None)
    }

    /// The record of the write at `at`, if it has one. It is known while history has the write, and while a readable
    /// state has one of its tuples.
    fn write_record(&self, at: Revision) -> Result<Option<WriteRecord>, StoreError>;

    /// The last change of `key` at or below `at`, which must not be above the view's revision. A change that history no
    /// longer needs may be unknown, unless the caller has a view that shows it.
    fn last_change(&self, key: &TupleKey, at: Revision) -> Result<Option<TupleVersion>, StoreError>;

    /// The changes of `key` up to `through`, newest first, down to the one that the state `since` shows. They are known as for
    /// [`ViewMetadata::last_change`].
    fn versions(&self, key: &TupleKey, since: Revision, through: Revision) -> Result<Vec<TupleVersion>, StoreError> {
        let mut versions = Vec::new();
        let mut next = Some(through);
        while let Some(at) = next
            && let Some(version) = self.last_change(key, at)?
        {
            next = (version.0 > since).then(|| Revision::new(version.0.index() - 1));
            versions.push(version);
        }
        Ok(versions)
    }

    /// The revisions above `after` that wrote or deleted a tuple of `resource#relation`. As for
    /// [`ViewMetadata::last_change`], `after` must be readable, or shown by a view of the caller.
    fn relation_changes(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        after: Revision,
    ) -> Result<BTreeSet<Revision>, StoreError>;

    /// The former versions of the tuples of `resource` that history still has, among its first `max_versions` stored versions.
    fn deleted_tuples(&self, resource: &ObjectRef, max_versions: usize) -> Result<DeletedTuples, StoreError> {
        let _ = (resource, max_versions);
        Ok(DeletedTuples::default())
    }

    fn schema(&self) -> Result<Option<StoredSchema>, StoreError>;

    /// The revision that wrote the active schema. Does not copy its text.
    fn schema_revision(&self) -> Result<Option<Revision>, StoreError>;

    /// The schema versions of the store beside the active one; `None` if it never had any.
    fn releases(&self) -> Result<Option<Arc<SchemaReleases>>, StoreError>;

    /// The schema that was kept at `kept_at`, if [`ViewMetadata::releases`] lists one.
    fn kept_schema(&self, kept_at: Revision) -> Result<Option<StoredSchema>, StoreError>;

    /// The models of the store; none if its schema language has no models.
    fn models(&self) -> &dyn Models;

    /// The registered relationship counters, in order of their names.
    fn counters(&self) -> Result<Vec<Counter>, StoreError>;

    /// The record of the request under `key`, if it took effect at or below this revision. Records have no history: a
    /// forgotten one is gone from every view.
    fn request(&self, key: &IdempotencyKey) -> Result<Option<RequestRecord>, StoreError>;
}

/// One transaction in the changelog: what happened at one revision, in the order of the request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChangeRecord {
    /// The operation that asked for it.
    pub op_id: u128,
    /// The tuples that really changed: a touch that changed nothing and a delete of what was absent leave no trace.
    pub updates: Vec<TupleUpdate>,
    pub schema_changed: bool,
    /// The caller's metadata as JSON text; empty for none.
    pub metadata_json: String,
    /// The cluster's time then, in stores that keep the times of writes.
    pub time: Option<TimestampMs>,
    /// Who asked for it, from the feature level that keeps this. Only with a time.
    pub author: Option<Author>,
}

impl ChangeRecord {
    /// The approximate memory of the decoded record.
    pub fn memory_bytes(&self) -> usize {
        let texts: usize = self.updates.iter().map(|update| update.tuple.text_bytes()).sum();
        size_of::<Self>() + size_of_val(self.updates.as_slice()) + texts + self.metadata_json.len()
    }

    /// The record of the write, if it has one.
    pub fn write_record(&self) -> Option<WriteRecord> {
        Some(WriteRecord { time: self.time?, author: self.author.clone()? })
    }

    /// When the transaction happened, if known. Records from before [`ChangeRecord::time`] may have the time in their metadata.
    pub fn written_at(&self) -> Option<TimestampMs> {
        self.time.or_else(|| time_of(&self.metadata_json))
    }
}

/// The metadata that records the time of a write which has no metadata of its own.
pub fn metadata_of(time: TimestampMs) -> String {
    format!("{{\"written_at_ms\":{}}}", time.0)
}

/// Returns the time in the result of [`metadata_of`].
pub fn time_of(metadata_json: &str) -> Option<TimestampMs> {
    let number = metadata_json.strip_prefix("{\"written_at_ms\":")?.strip_suffix('}')?;
    number.parse().ok().map(TimestampMs)
}

/// What is known of the changes of a store that can no longer be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpiredChanges {
    /// The last of them was made at this time.
    Until(TimestampMs),
    /// There may be some, and nobody knows when they were made.
    Unknown,
}

/// A tuple that expires, as it was written last. Ordered by expiration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExpiringTuple {
    pub expires_at: TimestampMs,
    pub store: StoreId,
    pub key: TupleKey,
    /// The revision that last wrote it.
    pub written_at: Revision,
}

/// Some of the tuples that have expired.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExpiredPage {
    /// In order of expiration.
    pub found: Vec<ExpiringTuple>,
    /// The tuple to continue after, which need not be stored any more; `None` at the end.
    pub next: Option<ExpiringTuple>,
}

/// The record of a request that took effect, so that its repetition does not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRecord {
    /// The revision of its effect.
    pub at: Revision,
    /// The cluster's time then.
    pub time: TimestampMs,
    pub digest: [u8; 32],
    /// The outcome, as the Raft layer encodes it.
    pub outcome: Vec<u8>,
}

/// The single records beside the data, each written in the same batch as what it describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MetaKey {
    /// The last applied log id and the membership, as the Raft layer encodes them.
    Applied,
    /// Which cluster and node the data belongs to.
    Identity,
    /// Counters and settings of the cluster that are replicated.
    Cluster,
    /// The floors of all stores, as the Raft layer encodes them.
    Floors,
    /// The feature level and what else the cluster has settled about itself, as the Raft layer encodes it.
    Settings,
    /// How many stores there are and were, as the Raft layer encodes it.
    Stores,
    /// The schemas that checks are tried with, as the Raft layer encodes them.
    Shadows,
    /// The enforcement points, as the Raft layer encodes them.
    Points,
    /// Which relations belong to sources, as the Raft layer encodes it.
    Sources,
    /// The enforcement points that no write waits for, as the Raft layer encodes them.
    UnawaitedPoints,
    /// The regions with local reads and the holders of read leases, as the Raft layer encodes them.
    ReadLeases,
}

/// A durable state that one writer extends and many readers see.
pub trait StateStore: StoreCatalog + KeyValues + 'static {
    /// The batch that this store writes with.
    type Batch<'a>: StateBatch
    where
        Self: Sized + 'a;

    /// Reads a single record.
    fn meta(&self, key: MetaKey) -> Result<Option<Vec<u8>>, StoreError>;

    /// The revision of the last committed batch.
    fn applied(&self) -> Revision;

    /// The oldest revision that can still be read.
    fn oldest(&self) -> Revision;

    /// All of `store` at `revision`, which must lie in `oldest()..=applied()`.
    fn view(&self, store: StoreId, revision: Revision) -> Result<Arc<dyn ReadView>, StoreError>;

    /// Changelog records of `store` with revisions in `(after, through]`, in order, until `visit` breaks.
    fn changes(
        &self,
        store: StoreId,
        after: Revision,
        through: Revision,
        visit: &mut dyn FnMut(Revision, ChangeRecord) -> ControlFlow<()>,
    ) -> Result<(), StoreError>;

    /// Like [`StateStore::changes`], for the `wanted` revisions. The other records need not be decoded.
    fn changes_at(
        &self,
        store: StoreId,
        after: Revision,
        through: Revision,
        wanted: &dyn Fn(Revision) -> bool,
        visit: &mut dyn FnMut(Revision, ChangeRecord) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.changes(store, after, through, &mut |at, record| {
            if wanted(at) { visit(at, record) } else { ControlFlow::Continue(()) }
        })
    }

    /// What is known of the changes of `store` at or below [`StateStore::oldest`].
    fn expired_changes(&self, store: StoreId) -> Result<ExpiredChanges, StoreError>;

    /// Whether anything was changed, in any store, at a revision in `(after, through]` that the changelog still names.
    fn changed_within(&self, after: Revision, through: Revision) -> Result<bool, StoreError>;

    /// The tuples of all stores, in their latest state, that have expired at `until`, strictly after `after` where it
    /// is given. Examines at most `limit` of them. Tuples written since [`StateBatch::index_expirations`] are found at
    /// once, earlier ones a little later.
    fn expired(
        &self,
        after: Option<&ExpiringTuple>,
        until: TimestampMs,
        limit: usize,
    ) -> Result<ExpiredPage, StoreError>;

    /// The approximate number of those tuples, counted up to `limit`.
    fn count_expired(
        &self,
        after: Option<&ExpiringTuple>,
        until: TimestampMs,
        limit: usize,
    ) -> Result<usize, StoreError>;

    /// The memory and disk space that the store takes.
    fn footprint(&self) -> Footprint;

    /// Reports every later commit to `observer`, which replaces an earlier one.
    fn observe(&self, observer: Arc<dyn CommitObserver>);

    /// A new batch. There is one writer, so at most one batch at a time.
    fn batch(&self) -> Self::Batch<'_>
    where
        Self: Sized;
}

/// A change to the tuples of a store, or to the store itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedChange {
    pub store: StoreId,
    /// The revision that made the change.
    pub at: Revision,
    pub change: StoreChange,
}

/// What a [`CommittedChange`] is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreChange {
    Put(Tuple),
    Delete(TupleKey),
    DeleteAll(Arc<Vec<TupleKey>>),
    /// Writes and deletions, in their order.
    Updates(Vec<TupleUpdate>),
    /// The store was deleted, with all of its tuples.
    DeleteStore,
    /// The store's changelog got a record. The tuples of the record are reported separately.
    Logged,
}

/// Keeps something beside a store that follows from its tuples, such as the graph in memory.
pub trait CommitObserver: Send + Sync {
    /// A batch was committed, and made the state at revision `applied`. Called in the order of commits, before the next
    /// batch can begin.
    fn committed(&self, changes: Vec<CommittedChange>, applied: Revision);

    /// The whole state was replaced by another one, at revision `applied`.
    fn replaced(&self, applied: Revision);
}

/// Changes that become visible and durable together. Reads through a batch see its own writes. After an error, a batch must be
/// dropped.
pub trait StateBatch: ModelBatch {
    /// The tuple's latest qualifiers, this batch's writes included.
    fn lookup(&mut self, store: StoreId, key: &TupleKey) -> Result<Option<Qualifiers>, StoreError> {
        Ok(self.lookup_written(store, key)?.map(|(_, qualifiers)| qualifiers))
    }

    /// Like [`StateBatch::lookup`], with the revision that wrote the qualifiers.
    fn lookup_written(&mut self, store: StoreId, key: &TupleKey) -> Result<Option<(Revision, Qualifiers)>, StoreError>;

    /// The tuples that `values` replace as values of attributes: for each of them, the other tuples with its resource and
    /// relation, also expired ones, in the order of a scan. Reads the committed state, *without* this batch's writes.
    fn other_values(
        &mut self,
        store: StoreId,
        values: &mut dyn Iterator<Item = &TupleKey>,
    ) -> Result<Vec<TupleKey>, StoreError>;

    /// What the key-value table has under `key`, this batch's writes included.
    fn value(&mut self, store: StoreId, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Like [`StateBatch::value`], for a record that is read for every write: see [`KeyValues::cached_value`].
    fn cached_value(&mut self, store: StoreId, key: u8) -> Result<Option<Vec<u8>>, StoreError> {
        self.value(store, &[key])
    }

    /// Reads the values of `keys` from the key-value table ahead of their use, all at once, which costs less than one by one.
    /// Changes no answer.
    fn prefetch_values(&mut self, store: StoreId, keys: Vec<Vec<u8>>) -> Result<(), StoreError> {
        let _ = (store, keys);
        Ok(())
    }

    /// Stores `value` under `key` in the key-value table; `None` deletes the key.
    fn put_value(&mut self, store: StoreId, key: &[u8], value: Option<&[u8]>) -> Result<(), StoreError>;

    /// Reads tuples ahead of their look-ups, all at once, which costs less than one by one. Changes no answer.
    fn fetch(&mut self, keys: &mut dyn Iterator<Item = (StoreId, &TupleKey)>) -> Result<(), StoreError> {
        let _ = keys;
        Ok(())
    }

    /// The revision of the latest schema, this batch's writes included.
    fn schema_revision(&mut self, store: StoreId) -> Result<Option<Revision>, StoreError>;

    /// The schema versions beside the active one, this batch's writes included.
    fn releases(&mut self, store: StoreId) -> Result<Option<Arc<SchemaReleases>>, StoreError>;

    /// The relationship counters, this batch's writes included.
    fn counters(&mut self, store: StoreId) -> Result<Vec<Counter>, StoreError>;

    /// The record of the request under `key`, this batch's writes included.
    fn request(&mut self, store: StoreId, key: &IdempotencyKey) -> Result<Option<RequestRecord>, StoreError>;

    /// The remembered request with the lowest revision at or above `from`, of any store, this batch's writes included.
    /// If the caller knows that there is none below `from`, this skips the forgotten ones there.
    fn oldest_request(
        &mut self,
        from: Revision,
    ) -> Result<Option<(StoreId, IdempotencyKey, RequestRecord)>, StoreError>;

    fn put_store(&mut self, store: &StoreRecord) -> Result<(), StoreError>;

    fn rename_store(&mut self, store: &StoreRecord, name: &StoreName) -> Result<(), StoreError>;

    /// Deletes a store at `at`. It can no longer be written or found. Its data is removed gradually, once no revision
    /// below `at` can be read.
    fn delete_store(&mut self, at: Revision, store: &StoreRecord) -> Result<(), StoreError>;

    /// Writes a tuple at `at`.
    fn put(&mut self, store: StoreId, at: Revision, tuple: &Tuple) -> Result<(), StoreError> {
        self.put_at_time(store, at, tuple, None)
    }

    /// Like [`StateBatch::put`], and keeps the time of the write with the tuple, for [`ViewMetadata::write_time`].
    fn put_at_time(
        &mut self,
        store: StoreId,
        at: Revision,
        tuple: &Tuple,
        time: Option<TimestampMs>,
    ) -> Result<(), StoreError> {
        self.put_unreported(store, at, &tuple.key, Some(&tuple.qualifiers), time)?;
        self.report(store, at, StoreChange::Put(tuple.clone()));
        Ok(())
    }

    /// Removes a tuple at `at`; earlier revisions still show it.
    fn delete(&mut self, store: StoreId, at: Revision, key: &TupleKey) -> Result<(), StoreError> {
        self.put_unreported(store, at, key, None, None)?;
        self.report(store, at, StoreChange::Delete(key.clone()));
        Ok(())
    }

    /// Writes a tuple, or removes it if `qualifiers` is `None`. The caller must [report](StateBatch::report) the change: a
    /// caller that has a list of its changes anyway hands that list over, and no tuple is copied.
    fn put_unreported(
        &mut self,
        store: StoreId,
        at: Revision,
        key: &TupleKey,
        qualifiers: Option<&Qualifiers>,
        time: Option<TimestampMs>,
    ) -> Result<(), StoreError>;

    /// Notes a change of this batch for the [`CommitObserver`].
    fn report(&mut self, store: StoreId, at: Revision, change: StoreChange);

    /// Like [`StateBatch::delete`] for each of `keys`, which costs less than one by one.
    fn delete_all(&mut self, store: StoreId, at: Revision, keys: Vec<TupleKey>) -> Result<(), StoreError> {
        keys.iter().try_for_each(|key| self.delete(store, at, key))
    }

    /// Begins to index tuples by expiration, for [`StateStore::expired`]. Must be called once, before the first call of
    /// `expired`.
    fn index_expirations(&mut self) -> Result<(), StoreError>;

    /// Begins to keep the times of writes beyond their history: also of those that the changelog still has. Must be
    /// called once, before any tuple is written with its time.
    fn keep_write_times(&mut self) -> Result<(), StoreError>;

    /// Activates a schema at `at`, in the language of SpiceDB.
    fn put_schema(&mut self, store: StoreId, at: Revision, text: &str) -> Result<(), StoreError> {
        self.enforce_schema(store, at, at, text)
    }

    /// Like [`StateBatch::put_schema`], for a schema that the entry at `written_at` wrote.
    fn enforce_schema(
        &mut self,
        store: StoreId,
        at: Revision,
        written_at: Revision,
        text: &str,
    ) -> Result<(), StoreError>;

    /// Keeps a schema beside the active one, for as long as a readable state lists `at` among the kept schemas.
    fn keep_schema(&mut self, store: StoreId, at: Revision, written_at: Revision, text: &str)
    -> Result<(), StoreError>;

    /// Replaces the schema versions beside the active one at `at`; earlier revisions still show the old ones.
    fn put_releases(&mut self, store: StoreId, at: Revision, releases: &SchemaReleases) -> Result<(), StoreError>;

    /// Replaces the relationship counters at `at`; earlier revisions still show the old ones.
    fn put_counters(&mut self, store: StoreId, at: Revision, counters: &[Counter]) -> Result<(), StoreError>;

    /// Appends to the changelog at `at`.
    fn put_change(&mut self, store: StoreId, at: Revision, change: &ChangeRecord) -> Result<(), StoreError>;

    /// Keeps the record of a write without tuples, such as that of a schema, for as long as the store exists.
    fn put_write_record(&mut self, store: StoreId, at: Revision, record: &WriteRecord) -> Result<(), StoreError>;

    /// Remembers a request under `key`, and replaces an earlier record.
    fn put_request(&mut self, store: StoreId, key: &IdempotencyKey, record: &RequestRecord) -> Result<(), StoreError>;

    /// Forgets the request under `key`, if it is remembered.
    fn forget_request(&mut self, store: StoreId, key: &IdempotencyKey) -> Result<(), StoreError>;

    /// Expires every revision below `oldest`: from the commit on, reading them fails with [`StoreError::Expired`].
    /// Expired revisions never return.
    fn expire_below(&mut self, oldest: Revision);

    /// Writes a single record.
    fn put_meta(&mut self, key: MetaKey, value: &[u8]) -> Result<(), StoreError>;

    /// Makes everything visible at once, as the state at revision `applied`.
    fn commit(self, applied: Revision) -> Result<(), StoreError>;
}

// The list of stores. Unlike tuples, it has the latest state only: a deleted store is gone from every view.

/// The stores apart from the default one, which always exists and has no record.
pub trait StoreCatalog: Send + Sync {
    /// Whether there is a store of this number.
    fn has_store(&self, store: StoreId) -> Result<bool, StoreError>;

    fn store(&self, store: StoreId) -> Result<Option<StoreRecord>, StoreError>;

    /// The store with this name or id.
    fn find_store(&self, called: &StoreRef) -> Result<Option<StoreRecord>, StoreError>;

    /// Stores in order of their names, strictly after `after` where it is given; at most `limit` of them.
    fn list_stores(&self, after: Option<&StoreName>, limit: usize) -> Result<Vec<StoreRecord>, StoreError>;

    /// The same in order of their ids.
    fn list_stores_by_id(&self, after: Option<StoreUlid>, limit: usize) -> Result<Vec<StoreRecord>, StoreError>;

    /// The deleted stores whose data this node has not removed yet. A catalog that keeps no such list has none.
    fn deleted_stores(&self) -> Result<Vec<StoreId>, StoreError> {
        Ok(Vec::new())
    }
}

// The memory and disk space of a store, for monitoring.

/// The memory and disk space of a store, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Footprint {
    /// Writes that are in memory only, beside the log.
    pub memtables: u64,
    pub block_cache: u64,
    /// Files with tuples, history and all else.
    pub files: u64,
    /// What compaction has yet to rewrite.
    pub pending_compaction: u64,
    /// The graph in memory, beside the database.
    pub graph: u64,
    /// The number of relationships in that graph.
    pub graph_relationships: u64,
}

// The key-value table of a store: keys and values that commands keep beside the tuples. Unlike tuples, it has the latest state
// only.

/// A visitor of keys and their values.
pub type KeyValueVisitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// Reads the key-value tables of stores.
pub trait KeyValues: Send + Sync {
    /// Visits what `store` keeps under the keys in `from..until`, in their order, until `visit` breaks. Shows the state
    /// of one moment.
    fn kept(&self, store: StoreId, from: &[u8], until: &[u8], visit: KeyValueVisitor<'_>) -> Result<(), StoreError>;

    /// What `store` keeps under `key`.
    fn stored_value(&self, store: StoreId, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let behind = [key, &[0]].concat();
        let mut found = None;
        self.kept(store, key, &behind, &mut |_, value| {
            found = Some(value.to_vec());
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    /// Like [`KeyValues::stored_value`], for a small record that is read for every write and should stay in memory. Shows
    /// a commit by the time that [`StateStore::applied`] does, which may be later than other reads.
    fn cached_value(&self, store: StoreId, key: u8) -> Result<Option<Vec<u8>>, StoreError> {
        self.stored_value(store, &[key])
    }
}

// The two orders of tuples.

/// The order in which a scan yields tuples, which decides what a cursor means.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScanOrder {
    /// By resource type, resource id, relation, subject type, subject id, subject relation.
    ByResource,
    /// By subject type, subject id, subject relation, resource type, relation, resource id.
    BySubject,
}

impl ScanOrder {
    /// The order that answers `filter` with the narrower scan: by subject if the filter fixes the subject's object and
    /// not the resource's, or if it has a subject but no resource type.
    pub fn for_filter(filter: &TupleFilter) -> Self {
        let Some(subject) = &filter.subject else { return Self::ByResource };
        let resource_is_open = filter.resource_id.is_none() && filter.resource_id_prefix.is_none();
        let narrower = filter.resource_type.is_none() || (subject.subject_id.is_some() && resource_is_open);
        if narrower { Self::BySubject } else { Self::ByResource }
    }

    /// Compares two tuples in this order.
    pub fn compare(self, a: &TupleKey, b: &TupleKey) -> Ordering {
        self.names(a).cmp(&self.names(b))
    }

    fn names(self, TupleKey { resource, relation, subject }: &TupleKey) -> [&str; 6] {
        let resource_type = resource.object_type.as_str();
        let resource_id = resource.object_id.as_str();
        let subject_type = subject.object.object_type.as_str();
        let subject_id = subject.object.object_id.as_str();
        let relation = relation.as_str();
        let of_subject = subject.relation.as_ref().map_or("", RelationName::as_str);
        match self {
            Self::ByResource => [resource_type, resource_id, relation, subject_type, subject_id, of_subject],
            Self::BySubject => [subject_type, subject_id, of_subject, resource_type, relation, resource_id],
        }
    }

    /// The names that all tuples which `filter` can match begin with in this order. A subject without a relation has an
    /// empty one.
    pub fn fixed(self, filter: &TupleFilter) -> impl Iterator<Item = &str> {
        let subject = filter.subject.as_ref();
        let subject_type = subject.map(|s| s.subject_type.as_str());
        let subject_id = subject.and_then(|s| s.subject_id.as_ref()).map(|id| id.as_str());
        let subject_relation = subject.and_then(|s| match &s.relation {
            SubjectRelationFilter::Any => None,
            SubjectRelationFilter::Direct | SubjectRelationFilter::Concrete => Some(""),
            SubjectRelationFilter::Relation(name) => Some(name.as_str()),
        });
        let resource_type = filter.resource_type.as_ref().map(|name| name.as_str());
        let resource_id = filter.resource_id.as_ref().map(|id| id.as_str());
        let relation = filter.relation.as_ref().map(|name| name.as_str());
        let parts = match self {
            Self::ByResource => [resource_type, resource_id, relation, subject_type, subject_id, subject_relation],
            Self::BySubject => [subject_type, subject_id, subject_relation, resource_type, relation, resource_id],
        };
        parts.into_iter().map_while(|part| part)
    }
}
