//! Finds the values that a write of an attribute replaces, at a cost that does not depend on the earlier values.
//!
//! A counter that was set 100,000 times has 100,000 tombstones in the history, and a scan for its one value reads them all. So
//! the writer caches the undeleted tuples of each attribute whose scan was long.
//!
//! Invariant: an entry has exactly the tuples that a scan of the committed state finds, also expired ones. So the result of
//! applying a log entry never depends on what is cached. The invariant holds because:
//! - only the writer uses the cache, and each commit shows it every version that the batch wrote;
//! - the collector removes no undeleted tuple, except those of a deleted store, whose entries the deletion drops;
//! - the cache belongs to one database, so an installed snapshot begins with an empty cache.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use foldhash::HashMap;
use quorate_core::model::{StoreId, TupleKey};
use quorate_core::mutant::Mutant;

use super::super::{ScanOrder, StorageTier, StoreError};
use super::database::Database;
use super::keys::{self, Prefix};
use super::mvcc::{self, LATEST, ScanEnd, SeekRange, StoredVersion};
use super::options::Family;
use super::shared_iterator::SharedIterator;
use super::values;

const ORDER: ScanOrder = ScanOrder::ByResource;
/// An attribute with at most this many stored versions is not worth caching.
const SHORT_SCAN_ROWS: usize = if cfg!(test) { 4 } else { 32 };
/// The approximate limit of the cache's memory: about 15,000 attributes.
pub(super) const MAX_BYTES: usize = if cfg!(test) { 4 << 10 } else { 8 << 20 };
/// The memory of an entry beside its keys: its slot in the table, and a node of its set.
const ENTRY_BYTES: usize = 448;
/// The memory of a tuple beside its key.
const TUPLE_BYTES: usize = 48;

/// The keys of tuples without their versions, in the order of a scan.
type Tuples = BTreeSet<Vec<u8>>;

struct Entry {
    tuples: Tuples,
    /// The number of the last look-up that used the entry.
    last_use: u64,
}

fn tuple_bytes(tuple: &[u8]) -> usize {
    TUPLE_BYTES + tuple.len()
}

fn entry_bytes(attribute: &[u8], tuples: &Tuples) -> usize {
    ENTRY_BYTES + attribute.len() + tuples.iter().map(|tuple| tuple_bytes(tuple)).sum::<usize>()
}

#[derive(Default)]
pub(super) struct AttributeCache {
    /// By the key prefix of `resource#relation`.
    entries: HashMap<Vec<u8>, Entry>,
    bytes: usize,
    lookups: u64,
}

impl AttributeCache {
    /// See [`StateBatch::other_values`](super::super::StateBatch::other_values).
    pub(super) fn other_values(
        &mut self,
        db: &Database,
        store: StoreId,
        values: &mut dyn Iterator<Item = &TupleKey>,
    ) -> Result<Vec<TupleKey>, StoreError> {
        let mut shared = None;
        let mut others = Vec::new();
        for value in values {
            let attribute = keys::relation_prefix(store, &value.resource, &value.relation);
            let mut add_others = |tuples: &Tuples| -> Result<(), StoreError> {
                for tuple in tuples {
                    let key = keys::decode_names(ORDER, tuple)?.to_key(ORDER)?;
                    others.extend((key != *value).then_some(key));
                }
                Ok(())
            };
            self.lookups += 1;
            if let Some(entry) = self.entries.get_mut(attribute.bytes()) {
                entry.last_use = self.lookups;
                add_others(&entry.tuples)?;
                continue;
            }
            let shared = shared.get_or_insert_with(|| SharedIterator::new(db, ORDER, StorageTier::Disk));
            if let Some(tuples) = short_scan(shared, &attribute)? {
                add_others(&tuples)?;
                continue;
            }
            let tuples = full_scan(db, &attribute)?;
            add_others(&tuples)?;
            self.bytes += entry_bytes(attribute.bytes(), &tuples);
            self.entries.insert(attribute.bytes().to_vec(), Entry { tuples, last_use: self.lookups });
            self.evict();
        }
        Ok(others)
    }

    /// Follows a commit. `versions` are the keys by resource and the values that the batch wrote, in the order of writing.
    pub(super) fn follow<'a>(
        &mut self,
        versions: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<(), StoreError> {
        if self.entries.is_empty() {
            return Ok(());
        }
        for (key, value) in versions {
            let Some(Entry { tuples, .. }) = self.entries.get_mut(keys::group(key)) else { continue };
            let (tuple, _) = keys::split_version(ORDER, key)?;
            if values::decode_tuple(keys::keyspace(ORDER), value)?.is_none() {
                self.bytes -= tuples.take(tuple).map_or(0, |tuple| tuple_bytes(&tuple));
                continue;
            }
            if Mutant::AttributeCacheKeepsOneValue.is_on() {
                tuples.clear();
            }
            if tuples.insert(tuple.to_vec()) {
                self.bytes += tuple_bytes(tuple);
            }
        }
        self.evict();
        Ok(())
    }

    /// Drops the entries of a store.
    pub(super) fn forget(&mut self, store: StoreId) {
        let store = Prefix::new(store);
        for (attribute, entry) in self.entries.extract_if(|attribute, _| attribute.starts_with(store.bytes())) {
            self.bytes -= entry_bytes(&attribute, &entry.tuples);
        }
    }

    /// If the cache is over its limit, keeps the most recently used entries that fit into three quarters of the limit. So
    /// the entries are rarely sorted.
    fn evict(&mut self) {
        if self.bytes <= MAX_BYTES {
            return;
        }
        let mut entries: Vec<_> = self.entries.drain().collect();
        entries.sort_unstable_by_key(|(_, entry)| std::cmp::Reverse(entry.last_use));
        self.bytes = 0;
        for (attribute, entry) in entries {
            let bytes = self.bytes + entry_bytes(&attribute, &entry.tuples);
            if bytes <= MAX_BYTES / 4 * 3 {
                self.bytes = bytes;
                self.entries.insert(attribute, entry);
            }
        }
    }

    /// The memory of the entries, counted anew.
    #[cfg(test)]
    pub(super) fn counted_bytes(&self) -> usize {
        self.entries.iter().map(|(attribute, entry)| entry_bytes(attribute, &entry.tuples)).sum()
    }
}

/// A visitor that adds the undeleted tuples to `tuples`.
fn undeleted(tuples: &mut Tuples) -> impl FnMut(StoredVersion<'_>) -> Result<ControlFlow<()>, StoreError> {
    move |version| {
        if version.live()?.is_some() {
            tuples.insert(version.tuple.to_vec());
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// The tuples of an attribute, unless it has many versions. Versions that the collector has removed count too: the engine
/// reads its own tombstones until it has compacted them.
fn short_scan(shared: &mut SharedIterator<'_>, attribute: &Prefix) -> Result<Option<Tuples>, StoreError> {
    let mut tuples = Tuples::new();
    let end = shared.pass(attribute.bytes(), LATEST, attribute, SHORT_SCAN_ROWS, &mut undeleted(&mut tuples))?;
    Ok(matches!(end, ScanEnd::All).then_some(tuples))
}

fn full_scan(db: &Database, attribute: &Prefix) -> Result<Tuples, StoreError> {
    let mut tuples = Tuples::new();
    let mut iterator = mvcc::iterate(db, Family::TuplesByResource, attribute, SeekRange::OneGroup, StorageTier::Disk);
    iterator.seek(attribute.bytes());
    let end = mvcc::pass(&mut iterator, ORDER, LATEST, attribute, usize::MAX, &mut undeleted(&mut tuples))?;
    if let ScanEnd::Stuck { error, .. } = end { Err(error) } else { Ok(tuples) }
}
