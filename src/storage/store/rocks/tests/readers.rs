//! Tests readers that use one RocksDB iterator for many look-ups, including their behaviour if that iterator stops
//! early.

use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::model::{RelationName, Tuple, TupleKey};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use super::super::options::Family;
use super::super::{Collector, RocksBatch, RocksStore, StoreOptions, keys};
use super::{flush, fresh, open, options};
use crate::store::conformance::{STORE, key, object, rev, subjects_of, write};
use crate::store::{ScanOrder, StateBatch, StateStore, StorageTier, StoreError, SubjectRow, TupleReader};

/// More consecutive deletions than any reader skips.
const GONE: usize = 300;

fn tuple(user: &str) -> String {
    format!("doc:a#viewer@user:{user}")
}

/// Live tuples at both ends of a group, with collected ones between them.
fn with_a_gap(store: &Arc<RocksStore>) {
    let gone: Vec<String> = (0..GONE).map(|n| tuple(&format!("m{n:03}"))).collect();
    let live = [tuple("a"), tuple("z"), "doc:b#viewer@user:a".to_owned()];
    write(&**store, 1, &gone.iter().chain(&live).map(String::as_str).collect::<Vec<_>>());
    let deleted: Vec<String> = gone.iter().map(|text| format!("-{text}")).collect();
    write(&**store, 2, &deleted.iter().map(String::as_str).collect::<Vec<_>>());
    let mut batch = store.batch();
    batch.expire_below(rev(2));
    batch.commit(rev(3)).unwrap();
    let mut collector = Collector::new(Arc::clone(store));
    while collector.step().unwrap() {}
}

#[test]
fn a_reader_skips_collected_tuples() {
    let (store, _dir) = fresh();
    let store = Arc::new(store);
    with_a_gap(&store);
    let view = store.view(STORE, rev(3)).unwrap();
    let reader = view.reader(StorageTier::Disk);
    for (user, is_there) in [("a", true), ("b", false), ("m000", false), ("m150", false), ("z", true), ("zz", false)] {
        assert_eq!(reader.lookup(&key(&tuple(user))).unwrap().is_some(), is_there, "{user}");
    }
    let names: Vec<String> = subjects_of(&*reader, "doc:a", "viewer").into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["user:a", "user:z"]);
    assert!(subjects_of(&*reader, "doc:a", "view").is_empty());
    assert_eq!(subjects_of(&*reader, "doc:b", "viewer").len(), 1);
    let mut batch = store.batch();
    let keys = [key(&tuple("z")), key(&tuple("m150"))];
    batch.fetch(&mut keys.iter().map(|key| (STORE, key))).unwrap();
    assert!(batch.lookup(STORE, &keys[0]).unwrap().is_some());
    assert!(batch.lookup(STORE, &keys[1]).unwrap().is_none());
}

#[test]
fn a_visitor_may_ask_its_reader_for_more() {
    let (store, _dir) = fresh();
    write(&store, 1, &["doc:a#viewer@user:a", "doc:a#viewer@user:b", "doc:b#viewer@user:c"]);
    let view = store.view(STORE, rev(1)).unwrap();
    let reader = view.reader(StorageTier::Disk);
    let mut seen = 0;
    let viewer = RelationName::new("viewer").unwrap();
    let visit = &mut |_: SubjectRow<'_>| {
        seen += subjects_of(&*reader, "doc:b", "viewer").len();
        ControlFlow::Continue(())
    };
    reader.subjects(&object("doc:a"), &viewer, visit).unwrap();
    assert_eq!(seen, 2);
}

/// The amount of data read to find one tuple does not grow with its file, even if almost nothing fits the cache.
#[test]
fn a_look_up_reads_a_few_blocks() {
    const TUPLES: u32 = 60_000;
    const LOOK_UPS: u32 = 100;
    /// The maximum of data read; indexes and filters are in memory.
    const MAX_BYTES: u64 = 24 << 10;
    let dir = tempfile::tempdir().unwrap();
    let tight = StoreOptions { block_cache_bytes: 64 << 10, write_buffer_bytes: 64 << 20, ..options() };
    let store = RocksStore::open(dir.path(), tight).unwrap();
    let tuple = |number: u32| key(&format!("doc:{number:08}#viewer@user:{}", number % 1000));
    let mut batch = store.batch();
    for number in 0..TUPLES {
        batch.put(STORE, rev(1), &Tuple::unqualified(tuple(number))).unwrap();
    }
    batch.commit(rev(1)).unwrap();
    flush(&store);
    let view = store.view(STORE, rev(1)).unwrap();
    let reader = view.reader(StorageTier::Disk);
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counted = PerfContext::default();
    counted.reset();
    for number in 0..LOOK_UPS {
        // Each tuple is far from the previous one, and some do not exist.
        let number = number * 7919 % TUPLES + if number % 10 == 0 { TUPLES } else { 0 };
        assert_eq!(reader.lookup(&tuple(number)).unwrap().is_some(), number < TUPLES, "{number}");
    }
    let read = counted.metric(PerfMetric::BlockReadByte) / u64::from(LOOK_UPS);
    set_perf_stats(PerfStatsLevel::Disable);
    assert!((1..=MAX_BYTES).contains(&read), "{read} bytes for each");
}

/// Fetches tuples, and returns how often that searched the memtable.
fn seeks_of_fetching(batch: &mut RocksBatch<'_>, keys: &[TupleKey]) -> u64 {
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counted = PerfContext::default();
    counted.reset();
    batch.fetch(&mut keys.iter().map(|key| (STORE, key))).unwrap();
    let seeks = counted.metric(PerfMetric::SeekOnMemtableCount);
    set_perf_stats(PerfStatsLevel::Disable);
    seeks
}

#[test]
fn new_tuples_of_one_resource_are_looked_up_together() {
    let (store, _dir) = fresh();
    let there = [tuple("m050"), tuple("z"), "doc:c#viewer@user:a".to_owned()];
    write(&store, 1, &there.each_ref().map(String::as_str));
    let new = (0..100).rev().flat_map(|n| [tuple(&format!("m{n:03}")), format!("doc:b#viewer@user:m{n:03}")]);
    let keys: Vec<_> = new.chain(there.clone()).map(|text| key(&text)).collect();
    let mut batch = store.batch();
    let seeks = seeks_of_fetching(&mut batch, &keys);
    // For this resource, one seek before the first existing tuple, one behind it, and one behind the next; one for each
    // of the other resources.
    assert!((1..=5).contains(&seeks), "{seeks}");
    for key in &keys {
        assert_eq!(batch.lookup(STORE, key).unwrap().is_some(), there.contains(&key.to_string()), "{key}");
    }
}

/// Those of an import, for example, whose resources are all new.
#[test]
fn new_tuples_side_by_side_are_looked_up_together_whatever_their_groups() {
    let (store, _dir) = fresh();
    write(&store, 1, &["doc:a#viewer@user:a", "doc:n5000#viewer@user:a", "doc:z#viewer@user:a"]);
    flush(&store);
    write(&store, 2, &["doc:n5000x#viewer@user:a"]);
    let keys: Vec<_> = (4_500..5_500).map(|n| key(&format!("doc:n{n}#viewer@user:a"))).collect();
    let mut batch = store.batch();
    let seeks = seeks_of_fetching(&mut batch, &keys);
    assert!((1..=3).contains(&seeks), "one before, between and behind the stored ones: {seeks}");
    for key in &keys {
        let is_there = key.resource.object_id.as_str() == "n5000";
        assert_eq!(batch.lookup(STORE, key).unwrap().is_some(), is_there, "{key}");
    }
}

/// However the wanted tuples lie among the stored, the deleted and the collected ones.
#[test]
fn looking_up_many_at_once_changes_no_answer() {
    let (store, _dir) = fresh();
    let store = Arc::new(store);
    with_a_gap(&store);
    let mut random = StdRng::seed_from_u64(7);
    let document = |n: u32| key(&format!("doc:n{n:04}#viewer@user:{}", n % 3));
    for at in 4..40 {
        let mut batch = store.batch();
        for _ in 0..30 {
            let key = document(random.random_range(0..3_000));
            if random.random_bool(0.3) {
                batch.delete(STORE, rev(at), &key).unwrap()
            } else {
                batch.put(STORE, rev(at), &Tuple::unqualified(key)).unwrap()
            }
        }
        batch.commit(rev(at)).unwrap();
        if at % 10 == 0 {
            flush(&store);
        }
    }
    for step in [1, 2, 7, 40] {
        for from in [0, 500, 2_900] {
            let documents = (0..400).map(|n| document(from + n * step));
            let gone = (0..GONE).map(|n| key(&tuple(&format!("m{n:03}"))));
            let keys: Vec<_> = documents.chain(gone).collect();
            let mut at_once = store.batch();
            at_once.fetch(&mut keys.iter().map(|key| (STORE, key))).unwrap();
            let found: Vec<_> = keys.iter().map(|key| at_once.lookup_written(STORE, key).unwrap()).collect();
            drop(at_once);
            let mut one_by_one = store.batch();
            for (key, found) in keys.iter().zip(found) {
                assert_eq!(found, one_by_one.lookup_written(STORE, key).unwrap(), "{key}, {step} apart");
            }
        }
    }
}

/// For a reader of memory only, data on disk gives neither a positive nor a negative answer.
#[test]
fn a_memory_only_reader_does_not_report_uncached_tuples_as_absent() {
    let (store, dir) = fresh();
    let text = "doc:a#viewer@user:a";
    write(&store, 1, &[text]);
    flush(&store);
    drop(store);
    let store = open(dir.path());
    let view = store.view(STORE, rev(1)).unwrap();
    let in_memory = view.reader(StorageTier::Memory);
    let viewer = RelationName::new("viewer").unwrap();
    let all = |reader: &dyn TupleReader| {
        let mut count = 0;
        let visit = &mut |_: SubjectRow<'_>| {
            count += 1;
            ControlFlow::Continue(())
        };
        reader.subjects(&object("doc:a"), &viewer, visit).map(|()| count)
    };
    assert!(matches!(in_memory.lookup(&key(text)), Err(StoreError::NotInMemory)));
    assert!(matches!(all(&*in_memory), Err(StoreError::NotInMemory)));
    // A reader that may wait loads the data into memory.
    assert!(view.tuples().lookup(&key(text)).unwrap().is_some());
    assert!(in_memory.lookup(&key(text)).unwrap().is_some());
    assert_eq!(all(&*in_memory).unwrap(), 1);
}

#[test]
fn a_miss_of_the_cache_costs_one_seek() {
    let (store, dir) = fresh();
    write(&store, 1, &[&tuple("a")]);
    flush(&store);
    drop(store);
    let store = open(dir.path());
    let view = store.view(STORE, rev(1)).unwrap();
    let in_memory = view.reader(StorageTier::Memory);
    let viewer = RelationName::new("viewer").unwrap();
    let look_up = || in_memory.lookup(&key(&tuple("a"))).map(drop);
    let list = || in_memory.subjects(&object("doc:a"), &viewer, &mut |_| ControlFlow::Continue(()));
    for read in [&look_up as &dyn Fn() -> Result<(), StoreError>, &list] {
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut counted = PerfContext::default();
        counted.reset();
        assert!(matches!(read(), Err(StoreError::NotInMemory)));
        // Each seek asks the bloom filter of the one table file.
        let seeks = counted.metric(PerfMetric::BloomSstHitCount);
        let blocks = counted.metric(PerfMetric::BlockReadCount);
        set_perf_stats(PerfStatsLevel::Disable);
        assert_eq!((seeks, blocks), (1, 0));
    }
}

#[test]
fn only_a_reader_that_may_wait_skips_many_deletions() {
    let (store, _dir) = fresh();
    write(&store, 1, &[&tuple("a"), &tuple("z")]);
    // As the collector leaves them, until a compaction.
    let generation = store.generation();
    for number in 0..GONE {
        let gone = keys::tuple_key(STORE, ScanOrder::ByResource, &key(&tuple(&format!("m{number:03}"))), rev(1));
        generation.db().delete_cf(generation.handle(Family::TuplesByResource), gone).unwrap();
    }
    let view = store.view(STORE, rev(1)).unwrap();
    let in_memory = view.reader(StorageTier::Memory);
    let viewer = RelationName::new("viewer").unwrap();
    let listed = in_memory.subjects(&object("doc:a"), &viewer, &mut |_| ControlFlow::Continue(()));
    assert!(matches!(listed, Err(StoreError::NotInMemory)), "a part of the list is not the list");
    assert!(matches!(in_memory.lookup(&key(&tuple("b"))), Err(StoreError::NotInMemory)));
    assert!(in_memory.lookup(&key(&tuple("z"))).unwrap().is_some());
    assert_eq!(subjects_of(&*view.tuples(), "doc:a", "viewer").len(), 2);
    assert!(view.tuples().lookup(&key(&tuple("b"))).unwrap().is_none());
}
