//! Keeps the time, author and reason of each tuple's write for as long as the tuple exists, even after the write has
//! left the changelog.
//!
//! This information is first in the changelog, and the garbage collector moves it elsewhere in the same batch that
//! removes the changelog record. So readers get the same answer before and after, and also on a node whose collector is
//! slower.
//!
//! - The [record](WriteRecord) of a write moves to the key-value table, with the number of its versions that remain. The
//!   collector counts them down in the batches that remove them, and removes the record with the last version.
//! - A write from before the feature level of records may have a bare time, which moves to its versions.
//! - A version may have a time of its own from the start, such as the one that it had in another system.
//!
//! The times of writes that had expired from history when [`keep`] was called are unknown, even where a record still
//! exists: other nodes may have removed theirs.
//!
//! ```text
//! among the metadata records                the last revision whose time is unknown u64
//! in the key-value table, under 00          milliseconds u64: the time of the last change that was removed from the changelog
//! in the key-value table, under 01 | index  the number of versions, and the record of the write
//! ```

use std::collections::BTreeMap;

use foldhash::HashMap;
use quorate_core::model::{Qualifiers, Revision, StoreId, TimestampMs, TupleKey, UpdateKind, WriteRecord};
use rocksdb::{ReadOptions, WriteBatch};

use super::super::{ChangeRecord, ExpiredChanges, ScanOrder, StoreError, codec};
use super::database::engine;
use super::instance::DatabaseInstance;
use super::keys::{self, MetaRecord, Prefix};
use super::options::Family;
use super::{key_values, values};

/// Where the key-value table has the time of the last removed change. Commands have keys that begin with a letter.
const LAST_REMOVED: &[u8] = &[0];
/// The first byte of the keys under which the key-value table has the records of writes.
const RECORDS: u8 = 1;
const LOCATION: &str = "records of writes";

/// Begins to keep times, at a state from which nothing up to `oldest` can be read.
pub(super) fn keep(generation: &DatabaseInstance, batch: &mut WriteBatch, oldest: Revision) {
    let meta = generation.handle(Family::Meta);
    batch.put_cf(meta, MetaRecord::WriteTimes.key(), values::encode_revision(oldest));
}

/// When the version of `key` at `at` was written, if that is known.
pub(super) fn of_version(
    generation: &DatabaseInstance,
    store: StoreId,
    key: &TupleKey,
    at: Revision,
) -> Result<Option<TimestampMs>, StoreError> {
    const ORDER: ScanOrder = ScanOrder::ByResource;
    let version = keys::tuple_key(store, ORDER, key, at);
    let own = || {
        let value = generation.db().get_cf(generation.handle(Family::of_tuples(ORDER)), &version).map_err(engine)?;
        let version = value.map(|value| values::decode_version(keys::keyspace(ORDER), &value)).transpose()?;
        Ok::<_, StoreError>(version.and_then(|(_, written)| written))
    };
    if let Some(written) = own()? {
        return Ok(Some(written));
    }
    if at <= generation.write_times().unwrap_or_else(|| generation.retained().oldest) {
        return Ok(None);
    }
    if let Some(record) = of_write(generation, store, at)? {
        return Ok(Some(record.time));
    }
    let record = generation.db().get_cf(generation.handle(Family::Changelog), keys::change_key(store, at));
    match record.map_err(engine)? {
        Some(record) => Ok(codec::decode_change(&record)?.written_at()),
        // The collector has moved the time from the changelog to the version in between.
        None => own(),
    }
}

/// The record of the write at `at`, if it has one. Looks in the order in which the collector moves it.
pub(super) fn of_write(
    generation: &DatabaseInstance,
    store: StoreId,
    at: Revision,
) -> Result<Option<WriteRecord>, StoreError> {
    let change = generation.db().get_pinned_cf(generation.handle(Family::Changelog), keys::change_key(store, at));
    if let Some(record) = change.map_err(engine)?.map(|it| codec::decode_write_record(&it)).transpose()?.flatten() {
        return Ok(Some(record));
    }
    Ok(kept(generation, store, at)?.map(|(_, record)| record))
}

fn key_of(store: StoreId, at: Revision) -> Vec<u8> {
    key_values::disk_key(store, &[&[RECORDS][..], &at.index().to_be_bytes()].concat())
}

/// The record in the key-value table, after the number of its versions.
fn kept(generation: &DatabaseInstance, store: StoreId, at: Revision) -> Result<Option<(u64, WriteRecord)>, StoreError> {
    key_values::get(generation, &key_of(store, at))?.map(|value| codec::decode(LOCATION, &value)).transpose()
}

/// Keeps the record of the write at `at` in the key-value table, until so many of its versions are removed.
pub(super) fn keep_record(
    generation: &DatabaseInstance,
    batch: &mut WriteBatch,
    store: StoreId,
    at: Revision,
    versions: u64,
    record: &WriteRecord,
) -> Result<(), StoreError> {
    key_values::put(generation, batch, &key_of(store, at), Some(&codec::encode(LOCATION, &(versions, record))?));
    Ok(())
}

/// Counts down the versions that `batch` removes, which are given by their writes. Call it once for each batch. A write
/// whose record has not moved yet is left alone: [`CollectedWrites`] counts only its remaining versions.
pub(super) fn release(
    generation: &DatabaseInstance,
    batch: &mut WriteBatch,
    store: StoreId,
    removed: BTreeMap<Revision, u64>,
) -> Result<(), StoreError> {
    for (at, count) in removed {
        match kept(generation, store, at)? {
            Some((versions, record)) if versions > count => {
                keep_record(generation, batch, store, at, versions - count, &record)?;
            }
            Some(_) => key_values::put(generation, batch, &key_of(store, at), None),
            None => {}
        }
    }
    Ok(())
}

/// The writes that one step of the collector removes from the changelog.
#[derive(Default)]
pub(super) struct CollectedWrites {
    records: BTreeMap<Revision, WriteRecord>,
    /// The tuples that exist after these writes, each with the revision of the last write to it.
    remaining: HashMap<TupleKey, Revision>,
}

impl CollectedWrites {
    pub(super) fn add(&mut self, at: Revision, change: &ChangeRecord) {
        self.records.extend(change.write_record().map(|record| (at, record)));
        if self.records.is_empty() {
            return;
        }
        for update in &change.updates {
            match update.kind {
                UpdateKind::Create | UpdateKind::Touch | UpdateKind::CreateValue | UpdateKind::TouchValue => {
                    self.remaining.insert(update.tuple.key.clone(), at)
                }
                UpdateKind::Delete => self.remaining.remove(&update.tuple.key),
            };
        }
    }

    /// Moves the records of the writes that still have versions to the key-value table.
    pub(super) fn keep(
        self,
        generation: &DatabaseInstance,
        batch: &mut WriteBatch,
        store: StoreId,
    ) -> Result<(), StoreError> {
        let mut versions: BTreeMap<Revision, u64> = BTreeMap::new();
        for at in self.remaining.into_values() {
            *versions.entry(at).or_default() += 1;
        }
        for (at, record) in self.records {
            if let Some(count) = versions.get(&at) {
                keep_record(generation, batch, store, at, *count, &record)?;
            }
        }
        Ok(())
    }
}

/// The value of a version that gets its time from the changelog, where `time` is that of the record at `at`; `None` if
/// it stays as it is.
pub(super) fn taken_over(
    generation: &DatabaseInstance,
    at: Revision,
    qualifiers: &Qualifiers,
    written: Option<TimestampMs>,
    time: Option<TimestampMs>,
) -> Result<Option<Vec<u8>>, StoreError> {
    let is_known = generation.write_times().is_some_and(|unknown| at > unknown);
    match time.filter(|_| is_known && written.is_none()) {
        Some(time) => values::encode_version(Some(qualifiers), Some(time)).map(Some),
        None => Ok(None),
    }
}

/// Records that the changelog of `store` loses its records up to a change of the time `last`.
pub(super) fn note_removed(
    generation: &DatabaseInstance,
    batch: &mut WriteBatch,
    store: StoreId,
    last: Option<TimestampMs>,
) -> Result<(), StoreError> {
    let disk_key = key_values::disk_key(store, LAST_REMOVED);
    let last = last.filter(|_| generation.write_times().is_some()).map(|TimestampMs(millis)| millis.to_be_bytes());
    if last.is_some() || key_values::get(generation, &disk_key)?.is_some() {
        key_values::put(generation, batch, &disk_key, last.as_ref().map(<[u8; 8]>::as_slice));
    }
    Ok(())
}

/// What is known of the changes of `store` that can no longer be read, whether their records exist or not.
pub(super) fn expired_changes(generation: &DatabaseInstance, store: StoreId) -> Result<ExpiredChanges, StoreError> {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(Prefix::new(store).bytes());
    let mut iterator = generation.db().raw_iterator_cf_opt(generation.handle(Family::Changelog), options);
    iterator.seek_for_prev(keys::change_key(store, generation.retained().oldest));
    let time = match iterator.item() {
        Some((key, value)) if key.starts_with(Prefix::new(store).bytes()) => codec::decode_change(value)?.written_at(),
        Some(_) | None => {
            iterator.status().map_err(engine)?;
            let noted = key_values::get(generation, &key_values::disk_key(store, LAST_REMOVED))?;
            noted.and_then(|noted| Some(TimestampMs(u64::from_be_bytes(noted.try_into().ok()?))))
        }
    };
    Ok(time.map_or(ExpiredChanges::Unknown, ExpiredChanges::Until))
}
