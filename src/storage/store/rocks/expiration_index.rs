//! The expiration index: tuples by expiration time, so that a search for expired tuples reads no others.
//!
//! An index entry names one version of a tuple, and is written with that version, among the *metadata records* (the
//! column family for metadata):
//!
//! ```text
//! among the metadata records   80 | milliseconds | key of the version, as in the tuples by resource
//! ```
//!
//! An entry is valid while its version is the newest of the tuple, and never again after that, since no version is
//! written twice. So stale entries can be removed at any time, without coordination: by the write that replaces a
//! version it has read, by the garbage collector together with the version, and by any scan that finds one. Only a
//! cluster that removes expired tuples has this index: for programs that do not know it, the database looks as before.
//!
//! Tuples older than the index are added step by step, in the order of tuples by resource. Tuples written meanwhile
//! have their entry already, and get the same one again.

use std::collections::BTreeMap;

use quorate_core::model::{Revision, StoreId, TimestampMs};
use rocksdb::{ReadOptions, WriteBatch};

use super::super::{ExpiredPage, ExpiringTuple, ScanOrder, StorageTier, StoreError};
use super::byte_list::ByteList;
use super::database::{engine, read_meta};
use super::instance::DatabaseInstance;
use super::keys::{self, MetaRecord};
use super::mvcc::{LATEST, RawIterator};
use super::options::Family;
use super::shared_iterator::SharedIterator;
use super::{store_catalog, values};

/// The first byte of all entries. It sorts them after all metadata records.
const ENTRIES: u8 = 0x80;
const MILLIS_BYTES: usize = 8;
const ORDER: ScanOrder = ScanOrder::ByResource;
/// Versions that one step reads for the index.
const STEP_VERSIONS: usize = if cfg!(test) { 7 } else { 4096 };

/// Progress of indexing older tuples, in [`MetaRecord::Expirations`]: `DONE` alone, or `IN_PROGRESS` before the last
/// tuple.
const DONE: u8 = 0;
const IN_PROGRESS: u8 = 1;

/// The progress record before the first older tuple is indexed.
pub(super) const INITIAL_PROGRESS: [u8; 1] = [IN_PROGRESS];

pub(super) fn entry(expires_at: TimestampMs, version: &[u8]) -> Vec<u8> {
    [&[ENTRIES], expires_at.0.to_be_bytes().as_slice(), version].concat()
}

fn entry_of(ExpiringTuple { expires_at, store, key, written_at }: &ExpiringTuple) -> Vec<u8> {
    entry(*expires_at, &keys::tuple_key(*store, ORDER, key, *written_at))
}

pub(super) fn decode_entry(entry: &[u8]) -> Result<ExpiringTuple, StoreError> {
    let parts = entry.split_first().and_then(|(_, rest)| rest.split_first_chunk::<MILLIS_BYTES>());
    let Some((millis, version)) = parts else {
        return Err(StoreError::Corrupt { location: "expirations", what: format!("a key of {} bytes", entry.len()) });
    };
    let expires_at = TimestampMs(u64::from_be_bytes(*millis));
    let (key, written_at) = keys::decode_tuple_key(ORDER, version)?;
    Ok(ExpiringTuple { expires_at, store: keys::store_of(version)?, key, written_at })
}

/// Whether a key among the metadata records is an entry of this index.
pub(super) fn is_entry(key: &[u8]) -> bool {
    key.first().is_some_and(|first| *first >= ENTRIES)
}

/// An iterator over entries that expire at or before `until`, starting at `from`. Starting earlier would mean skipping
/// all removed entries again.
fn entries<'a>(generation: &'a DatabaseInstance, from: Option<&[u8]>, until: TimestampMs) -> RawIterator<'a> {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    let end = until.0.checked_add(1).map_or(vec![ENTRIES + 1], |end| entry(TimestampMs(end), &[]));
    options.set_iterate_upper_bound(end);
    let mut iterator = generation.db().raw_iterator_cf_opt(generation.handle(Family::Meta), options);
    iterator.seek(from.unwrap_or(&[ENTRIES]));
    iterator
}

/// See [`StateStore::expired`](crate::store::StateStore::expired).
pub(super) fn expired(
    generation: &DatabaseInstance,
    after: Option<&ExpiringTuple>,
    until: TimestampMs,
    max_count: usize,
) -> Result<ExpiredPage, StoreError> {
    let after = after.map(entry_of);
    let mut iterator = entries(generation, after.as_deref(), until);
    let mut looked = Vec::new();
    let mut next = None;
    while let Some(key) = iterator.key() {
        if after.as_deref() != Some(key) {
            if looked.len() == max_count {
                next = looked.last().cloned();
                break;
            }
            looked.push(decode_entry(key)?);
        }
        iterator.next();
    }
    iterator.status().map_err(engine)?;
    let mut found = Vec::with_capacity(looked.len());
    let mut without_meaning = WriteBatch::default();
    for (it, is_newest) in looked.iter().zip(are_newest(generation, &looked)?) {
        if is_newest {
            found.push(it.clone());
        } else {
            without_meaning.delete_cf(generation.handle(Family::Meta), entry_of(it));
        }
    }
    if !without_meaning.is_empty() {
        generation.db().write(without_meaning).map_err(engine)?;
    }
    Ok(ExpiredPage { found, next })
}

/// See [`StateStore::count_expired`](crate::store::StateStore::count_expired). Stale entries count until they are found
/// and removed.
pub(super) fn count(
    generation: &DatabaseInstance,
    after: Option<&ExpiringTuple>,
    until: TimestampMs,
    max_count: usize,
) -> Result<usize, StoreError> {
    let after = after.map(entry_of);
    let mut iterator = entries(generation, after.as_deref(), until);
    let mut count = 0;
    while count < max_count
        && let Some(key) = iterator.key()
    {
        count += usize::from(after.as_deref() != Some(key));
        iterator.next();
    }
    iterator.status().map_err(engine).map(|()| count)
}

/// For each entry, whether it names the newest version of its tuple, in a store that exists.
fn are_newest(generation: &DatabaseInstance, looked: &[ExpiringTuple]) -> Result<Vec<bool>, StoreError> {
    let mut wanted = ByteList::default();
    for it in looked {
        wanted.push(|bytes| keys::append_tuple_key(bytes, it.store, ORDER, &it.key, LATEST));
    }
    let mut are_newest = vec![false; looked.len()];
    // Opened after the entries were read: a version that is not the newest here will never be the newest again.
    let mut seeker = SharedIterator::new(generation.db(), ORDER, StorageTier::Disk);
    seeker.newest_of_all(&wanted, &wanted.sorted(0..looked.len()), &mut |number, live| {
        let ExpiringTuple { expires_at, written_at, .. } = looked[number];
        are_newest[number] = live.is_some_and(|(at, it)| (at, it.expires_at) == (written_at, Some(expires_at)));
    })?;
    let mut deleted: BTreeMap<StoreId, bool> = BTreeMap::new();
    for (it, is_newest) in looked.iter().zip(&mut are_newest) {
        let is_deleted = match deleted.get(&it.store) {
            Some(known) => *known,
            None => {
                let found = store_catalog::is_deleted(generation, it.store)?;
                deleted.insert(it.store, found);
                found
            }
        };
        *is_newest &= !is_deleted;
    }
    Ok(are_newest)
}

/// Indexes a part of the tuples older than the index, and returns whether there may be more.
pub(super) fn backfill_step(generation: &DatabaseInstance) -> Result<bool, StoreError> {
    if !generation.indexes_expirations() {
        return Ok(false);
    }
    let progress = read_meta(generation.db(), MetaRecord::Expirations)?;
    let Some((&IN_PROGRESS, last)) = progress.as_deref().and_then(<[u8]>::split_first) else { return Ok(false) };
    let meta = generation.handle(Family::Meta);
    let mut options = ReadOptions::default();
    options.set_total_order_seek(true);
    options.fill_cache(false);
    let mut iterator = generation.db().raw_iterator_cf_opt(generation.handle(Family::of_tuples(ORDER)), options);
    if last.is_empty() {
        iterator.seek_to_first();
    } else {
        // The position after all versions of the tuple: none has index 0.
        iterator.seek(keys::versioned(last, Revision::ZERO));
    }
    let mut batch = WriteBatch::default();
    let mut tuple = last.to_vec();
    let mut passed = 0;
    while let Some((key, value)) = iterator.item() {
        let (of, _) = keys::split_version(ORDER, key)?;
        if of != tuple {
            if passed >= STEP_VERSIONS {
                break;
            }
            tuple.clear();
            tuple.extend_from_slice(of);
            let newest = values::decode_tuple(keys::keyspace(ORDER), value)?;
            if let Some(expires_at) = newest.and_then(|qualifiers| qualifiers.expires_at) {
                batch.put_cf(meta, entry(expires_at, key), []);
            }
        }
        passed += 1;
        iterator.next();
    }
    let more = iterator.valid();
    iterator.status().map_err(engine)?;
    let progress = if more { [&[IN_PROGRESS], tuple.as_slice()].concat() } else { vec![DONE] };
    batch.put_cf(meta, MetaRecord::Expirations.key(), progress);
    generation.db().write(batch).map_err(engine)?;
    Ok(more)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_core::model::{Qualifiers, Tuple};
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

    use super::*;
    use crate::store::conformance::{STORE, key, rev};
    use crate::store::rocks::{Collector, RocksStore, StoreOptions};
    use crate::store::{StateBatch, StateStore};

    #[test]
    fn the_bytes_are_as_documented() {
        let expiring = ExpiringTuple {
            expires_at: TimestampMs(0x0102),
            store: StoreId::new(3),
            key: key("doc:a#viewer@user:x"),
            written_at: rev(5),
        };
        let bytes = entry_of(&expiring);
        let version = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfa];
        let expected = [b"\x80\0\0\0\0\0\0\x01\x02\0\0\0\x03doc\0a\0viewer\0user\0x\0\0".as_slice(), &version].concat();
        assert_eq!(bytes, expected);
        assert_eq!(decode_entry(&bytes).unwrap(), expiring);
        assert!(is_entry(&bytes) && !is_entry(&MetaRecord::Expirations.key()));
        for cut in 0..bytes.len() {
            assert!(decode_entry(&bytes[..cut]).is_err(), "cut at {cut}");
        }
    }

    proptest! {
        #[test]
        fn decoding_an_index_entry_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            drop(decode_entry(&bytes));
        }
    }

    fn put(store: &RocksStore, at: u64, text: &str, expires_at: Option<u64>) {
        let qualifiers = Qualifiers { caveat: None, expires_at: expires_at.map(TimestampMs) };
        let mut batch = store.batch();
        batch.put(STORE, rev(at), &Tuple { key: key(text), qualifiers }).unwrap();
        batch.commit(rev(at)).unwrap();
    }

    /// The expired tuples, found part by part, and the number of entries.
    fn found(store: &RocksStore, max_count: usize) -> (Vec<(u64, String)>, usize) {
        let mut found = Vec::new();
        let mut after = None;
        loop {
            let part = store.expired(after.as_ref(), TimestampMs(u64::MAX), max_count).unwrap();
            found.extend(part.found.into_iter().map(|it| (it.expires_at.0, it.key.to_string())));
            after = part.next;
            if after.is_none() {
                return (found, store.count_expired(None, TimestampMs(u64::MAX), usize::MAX).unwrap());
            }
        }
    }

    #[test]
    fn older_tuples_are_indexed_in_steps_and_across_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let open = || RocksStore::open(dir.path(), StoreOptions::default()).unwrap();
        let store = open();
        let name = |n: u64| format!("doc:d{n:02}#viewer@user:x");
        let mut expected = Vec::new();
        for n in 0..40 {
            put(&store, 2 * n + 1, &name(n), Some(5));
            let expires_at = (n % 3 != 0).then_some(1000 - n);
            put(&store, 2 * n + 2, &name(n), expires_at);
            expected.extend(expires_at.map(|at| (at, name(n))));
        }
        expected.sort();
        assert_eq!(found(&store, 9), (vec![], 0), "there is no index yet");
        assert!(!backfill_step(&store.generation()).unwrap());
        let mut batch = store.batch();
        batch.index_expirations().unwrap();
        batch.commit(rev(81)).unwrap();
        assert!(backfill_step(&store.generation()).unwrap());
        drop(store);
        let store = open();
        // Written during indexing: a tuple that is already indexed, and one that is not yet.
        put(&store, 82, &name(1), Some(7));
        put(&store, 83, &name(38), None);
        expected.retain(|(_, text)| *text != name(1) && *text != name(38));
        expected.insert(0, (7, name(1)));
        let mut steps = 1;
        while backfill_step(&store.generation()).unwrap() {
            steps += 1;
        }
        assert!(steps > 5, "{steps}");
        for max_count in [1, 7, 1000] {
            assert_eq!(found(&store, max_count), (expected.clone(), expected.len()), "{max_count}");
        }
    }

    #[test]
    fn stale_index_entries_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let store = std::sync::Arc::new(RocksStore::open(dir.path(), StoreOptions::default()).unwrap());
        let mut batch = store.batch();
        batch.index_expirations().unwrap();
        batch.commit(rev(1)).unwrap();
        let text = "doc:a#viewer@user:x";
        for at in 2..12 {
            put(&store, at, text, Some(at));
        }
        let count = || store.count_expired(None, TimestampMs(u64::MAX), usize::MAX).unwrap();
        assert_eq!(count(), 10);
        assert_eq!(store.count_expired(None, TimestampMs(6), usize::MAX).unwrap(), 5);
        assert_eq!(store.count_expired(None, TimestampMs(6), 2).unwrap(), 2);
        // The collector visits only tuples with a change.
        let mut batch = store.batch();
        batch.delete(STORE, rev(12), &key(text)).unwrap();
        batch.put_change(STORE, rev(12), &crate::store::conformance::change(1, &[text])).unwrap();
        batch.commit(rev(12)).unwrap();
        let mut batch = store.batch();
        batch.expire_below(rev(13));
        batch.commit(rev(13)).unwrap();
        let mut collector = Collector::new(std::sync::Arc::clone(&store));
        while collector.step().unwrap() {}
        assert_eq!(count(), 0, "the collector took them along");
        put(&store, 14, text, Some(3));
        put(&store, 15, text, Some(4));
        assert_eq!(found(&store, 9), (vec![(4, text.to_owned())], 1));
    }

    #[test]
    fn a_write_removes_the_index_entry_of_a_version_that_it_has_read() {
        let dir = tempfile::tempdir().unwrap();
        let store = RocksStore::open(dir.path(), StoreOptions::default()).unwrap();
        let mut batch = store.batch();
        batch.index_expirations().unwrap();
        batch.commit(rev(1)).unwrap();
        let names = ["doc:a#viewer@user:x", "doc:b#viewer@user:x", "doc:c#viewer@user:x"];
        names.iter().zip(2..).for_each(|(name, at)| put(&store, at, name, Some(5)));
        let keys = names.map(key);
        let count = || store.count_expired(None, TimestampMs(u64::MAX), usize::MAX).unwrap();
        assert_eq!(count(), 3);
        let mut batch = store.batch();
        batch.fetch(&mut keys[..2].iter().map(|key| (STORE, key))).unwrap();
        batch.delete(STORE, rev(5), &keys[0]).unwrap();
        let qualifiers = Qualifiers { caveat: None, expires_at: Some(TimestampMs(6)) };
        batch.put(STORE, rev(5), &Tuple { key: keys[1].clone(), qualifiers }).unwrap();
        assert!(batch.lookup(STORE, &keys[2]).unwrap().is_some());
        batch.delete(STORE, rev(5), &keys[2]).unwrap();
        batch.commit(rev(5)).unwrap();
        assert_eq!((count(), found(&store, 9)), (1, (vec![(6, names[1].to_owned())], 1)));
    }

    /// A large removal searches repeatedly. If each search skipped all removed entries again, it would get slower and
    /// slower.
    #[test]
    fn a_resumed_search_does_not_rescan_removed_entries() {
        let dir = tempfile::tempdir().unwrap();
        let store = RocksStore::open(dir.path(), StoreOptions::default()).unwrap();
        let mut batch = store.batch();
        batch.index_expirations().unwrap();
        batch.commit(rev(1)).unwrap();
        let name = |n: u64| format!("doc:d{n}#viewer@user:x");
        (1..=60).for_each(|n| put(&store, n + 1, &name(n), Some(n)));
        let all = store.expired(None, TimestampMs(u64::MAX), 100).unwrap().found;
        (1..=50).for_each(|n| put(&store, n + 100, &name(n), None));
        let passed = |after: Option<&ExpiringTuple>| {
            set_perf_stats(PerfStatsLevel::EnableCount);
            let mut counted = PerfContext::default();
            counted.reset();
            let left = store.expired(after, TimestampMs(u64::MAX), 100).unwrap().found.len();
            let passed = counted.metric(PerfMetric::InternalDeleteSkippedCount);
            set_perf_stats(PerfStatsLevel::Disable);
            (left, passed)
        };
        assert_eq!(passed(None), (10, 0), "they are removed now");
        assert_eq!(passed(None), (10, 50), "the count says nothing");
        assert_eq!(passed(Some(&all[49])), (10, 1), "only the one that it goes on from");
    }
}
