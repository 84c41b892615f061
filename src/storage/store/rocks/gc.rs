//! Garbage collection of history: removes the MVCC versions that no readable revision shows any more. The collector
//! runs locally, in the background, and is no part of applying the log: no reader can see how far it is.
//!
//! Everything at or below a limit `l` can be removed if no view (read-only snapshot) at `l` or later shows it. For each
//! tuple, schema, set of counters and set of schema releases, these are the versions older than the newest one ≤ `l`,
//! and that one too if it is a tombstone. The changelog and the intents (records that a write asked for something that
//! was already so) can be removed up to `l`. OpenFGA models stay: requests may name them as long as the store exists.
//!
//! The changelog is both the work list and the record of progress. Each second version and each tombstone of a tuple
//! comes from a write in the changelog. A changelog record is removed in the same batch as the versions that it made
//! obsolete, or after them. So the collector finds interrupted work again after a crash, and repeating it removes
//! nothing more.
//!
//! # Why no reader misses removed versions
//!
//! `l` is the oldest readable revision or the oldest pin (a revision that a reader holds), whichever is lower, *and the
//! pins are read last*. A reader first pins its revision `r`, then asks whether `r` is readable. Suppose that it is,
//! and that the collector did not see the pin. Both take the lock on the pins, so the collector took it first, and what
//! the collector had read by then, the reader reads the same or newer: the oldest revision that it compared `r` with is
//! at least the one in `l`. So `l` ≤ `r`, and nothing that `r` shows is removed. A reader that briefly pins an
//! unreadable revision only delays the collector.
//!
//! # Why the writer is not disturbed
//!
//! A batch is written above `applied` ≥ `l`, at keys that the collector never touches. A version that the collector
//! writes again, with [its time](super::write_times), says the same to every reader. The writer reads the newest version of a
//! tuple through an iterator on one snapshot. A tombstone and all versions behind it are removed in one batch, and both
//! before and after that batch the tuple does not exist.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::model::{Qualifiers, Revision, StoreId, TimestampMs, TupleKey};
use quorate_runtime::log_debug;
use rocksdb::{CompactOptions, FlushOptions, WriteBatch};

use super::super::intents::{self, IntentKind};
use super::super::{ScanOrder, StorageTier, StoreError, codec, history_hashes, trail};
use super::compaction::merge_small_files;
use super::data_directory::GenerationId;
use super::database::engine;
use super::instance::DatabaseInstance;
use super::keys::{Prefix, TupleNames};
use super::mvcc::{RawIterator, SeekRange, iterate, iterate_tuples};
use super::options::Family;
use super::{
    FullCompaction, RocksStore, changelog, expiration_index, key_values, keys, schema_releases, store_catalog, values,
    write_times,
};

/// Changelog updates after which a step ends. A record is never split.
const STEP_UPDATES: usize = if cfg!(test) { 6 } else { 4096 };
/// Tuples whose versions are removed in one batch of the engine.
const BATCH_TUPLES: usize = if cfg!(test) { 3 } else { 1024 };
/// The maximum number of consecutive deletions that an iterator skips behind a tuple.
const MAX_SKIPPED_DELETIONS: u64 = 32;
/// The interval for merging small files, however much there is to remove.
const MERGE_EVERY: Duration = Duration::from_secs(15);
/// Removed records after which the engine has to reclaim their space.
const RECLAIM_AFTER: u64 = 20_000;
/// The most stores whose changelogs are compacted to reclaim space. The engine compacts the others in its own time.
const RECLAIMED_STORES: u64 = 16;
/// Fewer records are deleted one by one: a range deletion for each of many stores would slow every read of the changelog.
const MIN_RANGE_RECORDS: usize = if cfg!(test) { 3 } else { 256 };
/// Deleted stores whose data one step removes.
const STEP_STORES: usize = 32;

/// One pass over the changelogs of all stores, which may take many steps.
#[derive(Clone, Copy)]
struct Pass {
    limit: Revision,
    /// The key in the changelog at which the pass continues.
    cursor: (StoreId, Revision),
}

/// Collects the history of one store, step by step. Also adds tuples that are older than the expiration index to it.
pub struct Collector {
    store: Arc<RocksStore>,
    /// The database that the other fields refer to. An installed snapshot is another database.
    generation: Option<GenerationId>,
    /// The revision up to which history is collected.
    through: Revision,
    /// How far earlier processes, or the sender of a snapshot, had collected the changelog. Only for the backlog.
    inherited: Revision,
    /// Records removed since space was last reclaimed.
    removed: u64,
    /// The part of `removed` that each store had.
    emptied: BTreeMap<StoreId, u64>,
    pass: Option<Pass>,
    /// Whether a schema may be obsolete. To find out, the collector reads the schemas of all stores.
    has_old_schemas: bool,
    /// When small files were last merged.
    merged: Option<Instant>,
}

impl Collector {
    /// Creates the collector of `store`. A store has only one.
    pub fn new(store: Arc<RocksStore>) -> Self {
        Self {
            store,
            generation: None,
            through: Revision::ZERO,
            inherited: Revision::ZERO,
            removed: 0,
            emptied: BTreeMap::new(),
            pass: None,
            has_old_schemas: true,
            merged: None,
        }
    }

    /// Removes a part of the obsolete history, and returns whether there may be more. Takes a fraction of a second,
    /// except for a record with very many updates, for reclaiming space, and for merging small files, which happens
    /// when nothing is left to remove and every 15 seconds. After an error, the next step repeats the failed part.
    pub fn step(&mut self) -> Result<bool, StoreError> {
        let generation = self.store.generation();
        if self.generation != Some(generation.id()) {
            let oldest = generation.retained().oldest;
            let before_first = |first: Revision| oldest.min(Revision::new(first.index().saturating_sub(1)));
            let inherited = changelog::first_revision(generation.db())?.map_or(oldest, before_first);
            *self = Self { generation: Some(generation.id()), inherited, ..Self::new(Arc::clone(&self.store)) };
        }
        let more = expiration_index::backfill_step(&generation)? | self.collect(&generation)?;
        if !more || self.merged.is_none_or(|at| at.elapsed() >= MERGE_EVERY) {
            merge_small_files(&generation)?;
            self.merged = Some(Instant::now());
        }
        Ok(more)
    }

    /// The number of revisions whose history is not collected yet, among those that are unreadable or below `releasable`.
    pub fn backlog(&self, releasable: Revision) -> u64 {
        let limit = self.store.generation().retained().oldest.max(releasable);
        limit.index().saturating_sub(self.through.max(self.inherited).index())
    }

    /// The compaction that removes from the files what has been collected so far.
    pub fn full_compaction(&self) -> FullCompaction {
        let generation = self.store.generation();
        let through = if self.generation == Some(generation.id()) { self.through } else { Revision::ZERO };
        FullCompaction { store: Arc::clone(&self.store), generation, through }
    }

    fn collect(&mut self, generation: &DatabaseInstance) -> Result<bool, StoreError> {
        let Pass { limit, mut cursor } = self
            .pass
            .unwrap_or_else(|| Pass { limit: current_limit(generation), cursor: (StoreId::new(0), Revision::ZERO) });
        if limit <= self.through {
            return Ok(false);
        }
        if self.pass.is_none() && self.remove_deleted_stores(generation, limit)? {
            return Ok(true);
        }
        let mut updates = 0;
        while let Some(part) = collect_tuples(generation, Pass { limit, cursor })? {
            cursor = (part.store, part.end);
            self.pass = Some(Pass { limit, cursor });
            self.removed += part.removed;
            *self.emptied.entry(part.store).or_default() += part.removed;
            self.has_old_schemas |= part.has_schema;
            updates += part.updates;
            if updates >= STEP_UPDATES {
                return Ok(true);
            }
        }
        if self.has_old_schemas {
            self.removed += collect_versions(generation, Family::Schemas, limit)?;
            self.has_old_schemas = false;
        }
        self.removed += collect_versions(generation, Family::Counters, limit)?;
        if generation.has_releases() {
            self.removed += schema_releases::collect(generation.db(), limit)?;
        }
        collect_intents(generation, limit)?;
        self.through = limit;
        self.pass = None;
        if self.removed >= RECLAIM_AFTER {
            self.reclaim(generation)?;
        }
        Ok(current_limit(generation) > limit)
    }

    /// Removes the data of some stores that were deleted at or below `limit`. Returns whether there were any.
    fn remove_deleted_stores(&mut self, generation: &DatabaseInstance, limit: Revision) -> Result<bool, StoreError> {
        let stores = store_catalog::deleted(generation, limit, STEP_STORES)?;
        for store in &stores {
            store_catalog::remove_data(generation, *store)?;
            self.emptied.remove(store);
        }
        Ok(!stores.is_empty())
    }

    /// Makes the engine reclaim the space of removed records: deletions free nothing while they are only in memory. The
    /// engine itself compacts tuple files with many deletions. The emptied part of the changelog is one range, which is
    /// compacted here.
    fn reclaim(&mut self, generation: &DatabaseInstance) -> Result<(), StoreError> {
        let families = Family::ALL.map(|family| generation.handle(family));
        generation.db().flush_cfs_opt(&families, &FlushOptions::default()).map_err(engine)?;
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        let changelog = generation.handle(Family::Changelog);
        let emptied = std::mem::take(&mut self.emptied).into_iter();
        for (store, _) in emptied.filter(|(_, removed)| *removed >= self.removed / RECLAIMED_STORES) {
            let first = keys::change_key(store, Revision::ZERO);
            let last = keys::change_key(store, self.through);
            generation.db().compact_range_cf_opt(changelog, Some(first), Some(last), &options);
        }
        log_debug!(removed = self.removed, through = %self.through, "freed the disk space of old history");
        self.removed = 0;
        Ok(())
    }
}

/// The revision up to which history may be removed. The proof above depends on the order of the two reads.
fn current_limit(generation: &DatabaseInstance) -> Revision {
    let oldest = generation.retained().oldest;
    generation.pins().oldest().map_or(oldest, |pinned| pinned.min(oldest))
}

/// Removes the intents that entries up to `limit` left, their records for the trail, and the hashes of earlier states.
fn collect_intents(generation: &DatabaseInstance, limit: Revision) -> Result<(), StoreError> {
    let mut batch = WriteBatch::default();
    for kind in IntentKind::ALL {
        key_values::remove_range(
            generation,
            &mut batch,
            intents::TABLE,
            &kind.after(Revision::ZERO),
            &kind.after(limit),
        )?;
    }
    key_values::remove_range(
        generation,
        &mut batch,
        trail::TABLE,
        &trail::after(Revision::ZERO),
        &trail::after(limit),
    )?;
    let [first, kept] = [Revision::ZERO, limit].map(history_hashes::key);
    key_values::remove_range(generation, &mut batch, history_hashes::TABLE, &first, &kept)?;
    if batch.is_empty() { Ok(()) } else { generation.db().write(batch).map_err(engine) }
}

/// A collected part of the changelog.
struct CollectedPart {
    store: StoreId,
    /// The revision after its last record.
    end: Revision,
    /// A record without updates counts as one.
    updates: usize,
    removed: u64,
    has_schema: bool,
}

/// Takes the next changelog records of one store in a pass, removes the versions that they made obsolete, then the
/// records.
fn collect_tuples(
    generation: &DatabaseInstance,
    Pass { limit, cursor }: Pass,
) -> Result<Option<CollectedPart>, StoreError> {
    let changelog = generation.handle(Family::Changelog);
    let mut iterator = generation.db().raw_iterator_cf(changelog);
    iterator.seek(keys::change_key(cursor.0, cursor.1));
    let (store, first) = loop {
        let Some(key) = iterator.key() else { return iterator.status().map_err(engine).map(|()| None) };
        let (store, at) = keys::split_change_key(key)?;
        if at <= limit {
            break (store, at);
        }
        let Some(next) = Prefix::new(store).end() else { return Ok(None) };
        iterator.seek(next);
    };
    let mut part = CollectedPart { store, end: first, updates: 0, removed: 0, has_schema: false };
    let mut newest: BTreeMap<TupleKey, LastChange> = BTreeMap::new();
    let mut records = Vec::new();
    let mut time = None;
    let mut writes = write_times::CollectedWrites::default();
    while let Some((key, value)) = iterator.item() {
        let (of, at) = keys::split_change_key(key)?;
        if of != store || at > limit || part.updates >= STEP_UPDATES {
            break;
        }
        let record = codec::decode_change(value)?;
        time = record.written_at();
        writes.add(at, &record);
        let bare_time = time.filter(|_| record.author.is_none());
        part.updates += record.updates.len().max(1);
        part.has_schema |= record.schema_changed;
        for update in record.updates {
            newest.insert(update.tuple.key, LastChange { at, time: bare_time });
            if newest.len() >= BATCH_TUPLES {
                let mut batch = WriteBatch::default();
                part.removed += remove_versions(generation, store, std::mem::take(&mut newest), &mut batch)?;
                generation.db().write(batch).map_err(engine)?;
            }
        }
        part.removed += 1;
        part.end = Revision::new(at.index().saturating_add(1));
        records.push(at);
        iterator.next();
    }
    iterator.status().map_err(engine)?;
    let mut batch = WriteBatch::default();
    part.removed += remove_versions(generation, store, newest, &mut batch)?;
    if records.len() < MIN_RANGE_RECORDS {
        records.into_iter().for_each(|at| batch.delete_cf(changelog, keys::change_key(store, at)));
    } else {
        batch.delete_range_cf(changelog, keys::change_key(store, first), keys::change_key(store, part.end));
    }
    writes.keep(generation, &mut batch, store)?;
    write_times::note_removed(generation, &mut batch, store, time)?;
    generation.db().write(batch).map_err(engine)?;
    Ok(Some(part))
}

/// The last of the changes to a tuple that are removed from the changelog.
struct LastChange {
    at: Revision,
    /// Its time, unless the record of its write keeps that.
    time: Option<TimestampMs>,
}

/// Removes the versions of each tuple that are older than the given version. The given version is removed too if it is
/// a tombstone; otherwise it gets the time of the change. Returns the number removed. All versions of a tuple are
/// removed in one batch: without its tombstone, a hidden version would reappear.
fn remove_versions(
    generation: &DatabaseInstance,
    store: StoreId,
    newest: BTreeMap<TupleKey, LastChange>,
    batch: &mut WriteBatch,
) -> Result<u64, StoreError> {
    const ORDERS: [ScanOrder; 2] = [ScanOrder::ByResource, ScanOrder::BySubject];
    let mut removed = 0;
    let mut by_write = BTreeMap::<Revision, u64>::new();
    // One iterator for all tuples: opening one costs more than reading with it.
    let mut shared = iterate_tuples(
        generation.db(),
        ScanOrder::ByResource,
        SeekRange::OneGroup,
        MAX_SKIPPED_DELETIONS,
        StorageTier::Disk,
    );
    for (key, LastChange { at: newest, time }) in newest {
        // Both orders hold the same versions: they are written together and removed together.
        let [by_resource, by_subject] = ORDERS.map(|order| keys::tuple_prefix(store, order, TupleNames::of(&key)));
        let mut versions = versions_from(&mut shared, &by_resource, newest)?;
        if shared.status().is_err() {
            let mut own = iterate(
                generation.db(),
                Family::TuplesByResource,
                &by_resource,
                SeekRange::OneGroup,
                StorageTier::Disk,
            );
            versions = versions_from(&mut own, &by_resource, newest)?;
            own.status().map_err(engine)?;
        }
        for Version { at, qualifiers, written } in versions {
            let found = keys::versioned(by_resource.bytes(), at);
            let by_resource = generation.handle(Family::TuplesByResource);
            let by_subject = keys::versioned(by_subject.bytes(), at);
            if let Some(qualifiers) = qualifiers.as_ref().filter(|_| at == newest) {
                if let Some(value) = write_times::taken_over(generation, at, qualifiers, written, time)? {
                    batch.put_cf(by_resource, found, &value);
                    batch.put_cf(generation.handle(Family::TuplesBySubject), by_subject, value);
                }
            } else {
                if qualifiers.is_some() {
                    *by_write.entry(at).or_default() += 1;
                }
                if let Some(expires_at) = qualifiers.and_then(|qualifiers| qualifiers.expires_at)
                    && generation.indexes_expirations()
                {
                    batch.delete_cf(generation.handle(Family::Meta), expiration_index::entry(expires_at, &found));
                }
                batch.delete_cf(by_resource, found);
                batch.delete_cf(generation.handle(Family::TuplesBySubject), by_subject);
                removed += 1;
            }
        }
    }
    write_times::release(generation, batch, store, by_write)?;
    Ok(removed)
}

/// A version of a tuple; a tombstone has no qualifiers.
struct Version {
    at: Revision,
    qualifiers: Option<Qualifiers>,
    written: Option<TimestampMs>,
}

/// The versions of a tuple from `newest` on to the oldest. The iterator's status says whether these are all.
fn versions_from(iterator: &mut RawIterator<'_>, tuple: &Prefix, newest: Revision) -> Result<Vec<Version>, StoreError> {
    let mut versions = Vec::new();
    iterator.seek(keys::versioned(tuple.bytes(), newest));
    while let Some((found, value)) = iterator.item() {
        let (of, at) = keys::split_version(ScanOrder::ByResource, found)?;
        if of != tuple.bytes() {
            break;
        }
        let (qualifiers, written) = values::decode_version(keys::keyspace(ScanOrder::ByResource), value)?;
        versions.push(Version { at, qualifiers, written });
        iterator.next();
    }
    Ok(versions)
}

/// In a family with one value per store, removes the versions older than the newest one ≤ `limit`. Returns the number
/// removed.
fn collect_versions(generation: &DatabaseInstance, family: Family, limit: Revision) -> Result<u64, StoreError> {
    let mut removed = 0;
    let mut batch = WriteBatch::default();
    let mut kept = None;
    let mut iterator = generation.db().raw_iterator_cf(generation.handle(family));
    iterator.seek_to_first();
    while let Some((key, value)) = iterator.item() {
        let (store, at) = keys::split_version_key(family.name(), key)?;
        if at > limit {
            // Go to the newest version ≤ limit, or to the next store.
            iterator.seek(keys::version_key(store, limit));
            continue;
        }
        if kept == Some(store) && !(family == Family::Schemas && values::is_model(value)) {
            batch.delete_cf(generation.handle(family), key);
            removed += 1;
            if batch.len() >= BATCH_TUPLES {
                generation.db().write(std::mem::take(&mut batch)).map_err(engine)?;
            }
        }
        kept = Some(store);
        iterator.next();
    }
    iterator.status().map_err(engine)?;
    generation.db().write(batch).map_err(engine)?;
    Ok(removed)
}
