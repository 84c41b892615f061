//! Implements each store's general-purpose key-value table in RocksDB. The tables share the column family of
//! idempotency records ("requests"), whose bloom filter suits both: most keys looked up there are new, and the filter
//! saves the read.
//!
//! ```text
//! ff ff ff ff | store | key      the value, encoded by its owner
//! ```
//!
//! No store has the highest number, so no request's key begins with it. Only a cluster at the feature level that
//! introduces sources (the data of connectors) has such entries. A column family of their own would keep earlier
//! versions from opening the database, whatever the level.

use std::collections::BTreeMap;

use foldhash::HashMap;
use parking_lot::RwLock;
use quorate_core::model::StoreId;
use rocksdb::{ReadOptions, WriteBatch};

use super::super::{KeyValueVisitor, StoreError};
use super::database::engine;
use super::instance::DatabaseInstance;
use super::options::Family;

const KEY_PREFIX: [u8; 4] = [u8::MAX; 4];
const FAMILY: Family = Family::Requests;
/// The length of a key on disk whose value may be cached.
const CACHED_KEY_BYTES: usize = KEY_PREFIX.len() + size_of::<StoreId>() + 1;
/// The most values in the cache: three for each store that a cluster may have.
const MAX_CACHED: usize = 3 * quorate_core::model::limits::STORES as usize;

/// The values of [`KeyValues::cached_value`](crate::store::KeyValues::cached_value), by their keys on disk. A snapshot that is
/// installed is another database, with a cache of its own.
#[derive(Default)]
pub(super) struct ValueCache(RwLock<HashMap<Vec<u8>, Option<Vec<u8>>>>);

impl ValueCache {
    pub(super) fn get(&self, generation: &DatabaseInstance, disk_key: Vec<u8>) -> Result<Option<Vec<u8>>, StoreError> {
        if let Some(known) = self.0.read().get(&disk_key) {
            return Ok(known.clone());
        }
        // Read under the lock: a write that this read misses updates the cache afterwards.
        let mut cached = self.0.write();
        let found = get(generation, &disk_key)?;
        if cached.len() >= MAX_CACHED {
            cached.clear();
        }
        cached.insert(disk_key, found.clone());
        Ok(found)
    }

    /// Must be called after `written` is in the database, but before it is published.
    pub(super) fn update(&self, written: BTreeMap<Vec<u8>, Option<Vec<u8>>>) {
        for (disk_key, value) in written.into_iter().filter(|(disk_key, _)| disk_key.len() == CACHED_KEY_BYTES) {
            if let Some(known) = self.0.write().get_mut(&disk_key) {
                *known = value;
            }
        }
    }

    /// Must be called after the table of a store was removed.
    pub(super) fn clear(&self) {
        self.0.write().clear();
    }
}

pub(super) fn disk_key(store: StoreId, key: &[u8]) -> Vec<u8> {
    let mut disk_key = Vec::with_capacity(KEY_PREFIX.len() + 4 + key.len());
    disk_key.extend_from_slice(&KEY_PREFIX);
    disk_key.extend_from_slice(&store.get().to_be_bytes());
    disk_key.extend_from_slice(key);
    disk_key
}

/// Whether a key among the requests belongs to a key-value table.
pub(super) fn is_entry(key: &[u8]) -> bool {
    key.starts_with(&KEY_PREFIX)
}

/// The value at `disk_key`.
pub(super) fn get(generation: &DatabaseInstance, disk_key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    generation.db().get_cf(generation.handle(FAMILY), disk_key).map_err(engine)
}

/// The value at each of `disk_keys`, which must be sorted.
pub(super) fn get_all(
    generation: &DatabaseInstance,
    disk_keys: &[Vec<u8>],
) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
    let found = generation.db().batched_multi_get_cf(generation.handle(FAMILY), disk_keys, true);
    found.into_iter().map(|value| Ok(value.map_err(engine)?.map(|value| value.to_vec()))).collect()
}

/// See [`KeyValues::kept`](crate::store::KeyValues::kept).
pub(super) fn visit(
    generation: &DatabaseInstance,
    store: StoreId,
    from: &[u8],
    until: &[u8],
    visit: KeyValueVisitor<'_>,
) -> Result<(), StoreError> {
    let from = disk_key(store, from);
    let in_front = disk_key(store, &[]).len();
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    options.set_iterate_upper_bound(disk_key(store, until));
    let mut iterator = generation.db().raw_iterator_cf_opt(generation.handle(FAMILY), options);
    iterator.seek(from);
    while let Some((key, value)) = iterator.item() {
        if visit(&key[in_front..], value).is_break() {
            return Ok(());
        }
        iterator.next();
    }
    iterator.status().map_err(engine)
}

/// Stores `value` at `disk_key`, or deletes the entry if `value` is `None`.
pub(super) fn put(generation: &DatabaseInstance, batch: &mut WriteBatch, disk_key: &[u8], value: Option<&[u8]>) {
    let family = generation.handle(FAMILY);
    match value {
        Some(value) => batch.put_cf(family, disk_key, value),
        None => batch.delete_cf(family, disk_key),
    }
}

/// Removes the key-value table of a deleted store. Writes nothing below the feature level that introduces these tables.
pub(super) fn remove_data(
    generation: &DatabaseInstance,
    batch: &mut WriteBatch,
    store: StoreId,
) -> Result<(), StoreError> {
    remove_range(generation, batch, store, &[], &[u8::MAX; 16])
}

/// Removes the entries of `store` in `from..until`. Writes nothing if there are none.
pub(super) fn remove_range(
    generation: &DatabaseInstance,
    batch: &mut WriteBatch,
    store: StoreId,
    from: &[u8],
    until: &[u8],
) -> Result<(), StoreError> {
    let mut any = false;
    visit(generation, store, from, until, &mut |_, _| {
        any = true;
        std::ops::ControlFlow::Break(())
    })?;
    if any {
        batch.delete_range_cf(generation.handle(FAMILY), disk_key(store, from), disk_key(store, until));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_core::model::Revision;

    use super::*;
    use crate::store::rocks::store_catalog;
    use crate::store::{CheckpointStore, KeyValues, RocksStore, StateBatch, StateStore, StoreOptions};

    #[test]
    fn a_cached_value_follows_commits_snapshots_and_removed_stores() {
        const STORE: StoreId = StoreId::new(7);
        let dir = tempfile::tempdir().unwrap();
        let [state, other] =
            ["a", "b"].map(|name| RocksStore::open(&dir.path().join(name), StoreOptions::default()).unwrap());
        let write = |state: &RocksStore, at: Option<u64>, values: &[Option<u8>]| {
            let mut batch = state.batch();
            for value in values {
                batch.put_value(STORE, b"N", value.as_ref().map(std::slice::from_ref)).unwrap();
                assert_eq!(batch.cached_value(STORE, b'N').unwrap(), value.map(|value| vec![value]));
            }
            if let Some(at) = at {
                batch.commit(Revision::new(at)).unwrap();
            }
        };
        let shown = || {
            let stored = state.stored_value(STORE, b"N").unwrap();
            assert_eq!(state.cached_value(STORE, b'N').unwrap(), stored);
            assert_eq!(state.batch().cached_value(STORE, b'N').unwrap(), stored);
            stored
        };
        assert_eq!(shown(), None);
        write(&state, Some(1), &[Some(1), None, Some(2)]);
        assert_eq!(shown(), Some(vec![2]));
        write(&state, None, &[Some(3)]);
        assert_eq!(shown(), Some(vec![2]), "the batch was dropped");
        write(&state, Some(2), &[None]);
        assert_eq!(shown(), None);

        write(&other, Some(3), &[Some(4)]);
        let checkpoint = dir.path().join("checkpoint");
        other.checkpoint_after(None, &checkpoint).unwrap();
        state.install(&checkpoint).unwrap();
        assert_eq!(shown(), Some(vec![4]));
        store_catalog::remove_data(&state.generation(), STORE).unwrap();
        assert_eq!(shown(), None);
    }

    #[test]
    fn the_bytes_are_as_documented() {
        let disk_key = disk_key(StoreId::new(7), b"sx");
        assert_eq!(disk_key, b"\xff\xff\xff\xff\0\0\0\x07sx");
        assert!(is_entry(&disk_key) && !is_entry(b"\xff\xff\xff\xfe\0\0\0\x07sx"));
    }
}
