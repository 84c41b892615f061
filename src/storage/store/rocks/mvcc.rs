//! MVCC reads: finds the newest version at or below a revision, of a tuple or of a value that a store has only one of,
//! such as its schema.

use std::ops::ControlFlow;

use quorate_core::model::{Counter, Qualifiers, Revision, StoreId, TupleKey};
use rocksdb::{DBRawIteratorWithThreadMode, ReadOptions, ReadTier};

use super::super::{ScanOrder, StorageTier, StoreError, TupleVersion, codec};
use super::database::{Database, handle, read_error};
use super::keys::{self, Prefix, TupleNames};
use super::options::Family;
use super::values;

/// Selects the newest version.
pub(super) const LATEST: Revision = Revision::new(u64::MAX);
/// The number of versions to skip one by one before a seek is cheaper.
const STEPS_BEFORE_SEEK: u32 = 8;

pub(super) type RawIterator<'a> = DBRawIteratorWithThreadMode<'a, Database>;

/// A callback for the version of each tuple that a revision shows.
pub(super) type Visit<'a> = dyn FnMut(StoredVersion<'_>) -> Result<ControlFlow<()>, StoreError> + 'a;

/// A version as it is stored, which may be a tombstone. A wide scan passes most versions without decoding them.
#[derive(Clone, Copy)]
pub(super) struct StoredVersion<'a> {
    pub(super) order: ScanOrder,
    /// The key without the version.
    pub(super) tuple: &'a [u8],
    pub(super) at: Revision,
    value: &'a [u8],
}

impl<'a> StoredVersion<'a> {
    /// The names and qualifiers of the tuple; `None` for a tombstone.
    pub(super) fn live(self) -> Result<Option<(TupleNames<'a>, Qualifiers)>, StoreError> {
        let Some(qualifiers) = values::decode_tuple(keys::keyspace(self.order), self.value)? else { return Ok(None) };
        Ok(Some((keys::decode_names(self.order, self.tuple)?, qualifiers)))
    }
}

/// The newest version of an existing tuple: its revision and qualifiers.
pub(super) type LiveVersion = (Revision, Qualifiers);

/// Whether the keys asked for lie in one group of the bloom filter, or in several.
#[derive(Clone, Copy)]
pub(super) enum SeekRange {
    OneGroup,
    Any,
}

/// The reason why [`pass`] stopped.
pub(super) enum ScanEnd {
    /// It reached the end.
    All,
    /// The visitor stopped it.
    Enough,
    /// It read the maximum number of rows, up to this tuple.
    Rows(Vec<u8>),
    /// The engine stopped with an error behind this tuple, or before the first one.
    Stuck { behind: Option<Vec<u8>>, error: StoreError },
}

fn read_options(span: SeekRange, reach: StorageTier) -> ReadOptions {
    let mut options = ReadOptions::default();
    if reach == StorageTier::Memory {
        options.set_read_tier(ReadTier::BlockCache);
    }
    match span {
        SeekRange::OneGroup => options.set_prefix_same_as_start(true),
        SeekRange::Any => options.set_total_order_seek(true),
    }
    options
}

/// An iterator over tuples: over the group of the last seek, or over all from there on. It stops after `max_skipped`
/// consecutive deletions.
pub(super) fn iterate_tuples(
    db: &Database,
    order: ScanOrder,
    span: SeekRange,
    max_skipped: u64,
    reach: StorageTier,
) -> RawIterator<'_> {
    let mut options = read_options(span, reach);
    options.set_max_skippable_internal_keys(max_skipped);
    db.raw_iterator_cf_opt(handle(db, Family::of_tuples(order)), options)
}

/// An iterator over the keys that begin with `within`.
pub(super) fn iterate<'a>(
    db: &'a Database,
    family: Family,
    within: &Prefix,
    span: SeekRange,
    reach: StorageTier,
) -> RawIterator<'a> {
    let mut options = read_options(span, reach);
    if let Some(end) = within.end() {
        options.set_iterate_upper_bound(end);
    }
    db.raw_iterator_cf_opt(handle(db, family), options)
}

/// The newest version of `key` at or below `revision`: one seek.
pub(super) fn newest(
    db: &Database,
    store: StoreId,
    key: &TupleKey,
    revision: Revision,
    reach: StorageTier,
) -> Result<Option<LiveVersion>, StoreError> {
    Ok(last_change(db, store, key, revision, reach)?.and_then(|(at, qualifiers)| Some((at, qualifiers?))))
}

/// Like [`newest`], but also finds a tombstone.
pub(super) fn last_change(
    db: &Database,
    store: StoreId,
    key: &TupleKey,
    revision: Revision,
    reach: StorageTier,
) -> Result<Option<TupleVersion>, StoreError> {
    let order = ScanOrder::ByResource;
    let tuple = keys::tuple_prefix(store, order, TupleNames::of(key));
    let mut iterator = iterate(db, Family::TuplesByResource, &tuple, SeekRange::OneGroup, reach);
    iterator.seek(keys::versioned(tuple.bytes(), revision));
    match iterator.item() {
        Some((key, value)) => {
            Ok(Some((keys::split_version(order, key)?.1, values::decode_tuple(keys::keyspace(order), value)?)))
        }
        None => iterator.status().map_err(read_error).map(|()| None),
    }
}

/// The versions of `key` up to `through`, newest first, down to the one that the state `since` shows: one seek.
pub(super) fn versions(
    db: &Database,
    store: StoreId,
    key: &TupleKey,
    since: Revision,
    through: Revision,
) -> Result<Vec<TupleVersion>, StoreError> {
    let order = ScanOrder::ByResource;
    let tuple = keys::tuple_prefix(store, order, TupleNames::of(key));
    let mut iterator = iterate(db, Family::TuplesByResource, &tuple, SeekRange::OneGroup, StorageTier::Disk);
    iterator.seek(keys::versioned(tuple.bytes(), through));
    let mut versions = Vec::new();
    while let Some((key, value)) = iterator.item() {
        let (_, at) = keys::split_version(order, key)?;
        versions.push((at, values::decode_tuple(keys::keyspace(order), value)?));
        if at <= since {
            return Ok(versions);
        }
        iterator.next();
    }
    iterator.status().map_err(read_error).map(|()| versions)
}

/// Decodes the tuple version written at `at`.
pub(super) fn live(order: ScanOrder, at: Revision, value: &[u8]) -> Result<Option<LiveVersion>, StoreError> {
    Ok(values::decode_tuple(keys::keyspace(order), value)?.map(|qualifiers| (at, qualifiers)))
}

/// The newest version at or below `revision`, in a family with one value per store.
pub(super) fn newest_version<T>(
    db: &Database,
    family: Family,
    store: StoreId,
    revision: Revision,
    read: impl FnOnce(Revision, &[u8]) -> Result<T, StoreError>,
) -> Result<Option<T>, StoreError> {
    let mut iterator = iterate(db, family, &Prefix::new(store), SeekRange::Any, StorageTier::Disk);
    iterator.seek(keys::version_key(store, revision));
    match iterator.item() {
        Some((key, value)) => keys::decode_version_key(family.name(), key).and_then(|at| read(at, value)).map(Some),
        None => iterator.status().map_err(read_error).map(|()| None),
    }
}

pub(super) fn newest_counters(db: &Database, store: StoreId, revision: Revision) -> Result<Vec<Counter>, StoreError> {
    let read = |_, value: &[u8]| codec::decode_counters(value);
    Ok(newest_version(db, Family::Counters, store, revision, read)?.unwrap_or_default())
}

/// Visits the versions at `revision` whose keys begin with `within`, from the current position of `iterator` on.
/// Stops behind a tuple when `rows` keys were read.
pub(super) fn pass(
    iterator: &mut RawIterator<'_>,
    order: ScanOrder,
    revision: Revision,
    within: &Prefix,
    rows: usize,
    visit: &mut Visit<'_>,
) -> Result<ScanEnd, StoreError> {
    let mut decided: Vec<u8> = Vec::new();
    let mut steps = 0;
    let mut passed = 0_usize;
    let mut last: Option<Vec<u8>> = None;
    while let Some((key, value)) = iterator.item() {
        // Not every iterator is bounded by `within`.
        if !key.starts_with(within.bytes()) {
            return Ok(ScanEnd::All);
        }
        let (tuple, at) = keys::split_version(order, key)?;
        if let Some(last) = last.take_if(|last| last.as_slice() != tuple) {
            return Ok(ScanEnd::Rows(last));
        }
        passed += 1;
        if passed >= rows && last.is_none() {
            last = Some(tuple.to_vec());
        }
        let target = if tuple == decided.as_slice() {
            // Older than the version that counts: go to the next tuple. No version has index 0.
            Revision::ZERO
        } else if at > revision {
            revision
        } else {
            if visit(StoredVersion { order, tuple, at, value })?.is_break() {
                return Ok(ScanEnd::Enough);
            }
            decided.clear();
            decided.extend_from_slice(tuple);
            steps = 0;
            iterator.next();
            continue;
        };
        steps += 1;
        if steps > STEPS_BEFORE_SEEK {
            let target = keys::versioned(tuple, target);
            steps = 0;
            iterator.seek(target);
        } else {
            iterator.next();
        }
    }
    Ok(match iterator.status() {
        Ok(()) => ScanEnd::All,
        Err(error) => {
            ScanEnd::Stuck { behind: Some(decided).filter(|tuple| !tuple.is_empty()), error: read_error(error) }
        }
    })
}
