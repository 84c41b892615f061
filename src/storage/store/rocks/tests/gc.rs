//! Tests the garbage collection of old versions: it changes no answer, removes everything that it can, tolerates
//! crashes and concurrent readers, and reclaims space.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use proptest::prelude::*;
use quorate_core::model::{Qualifiers, Revision, StoreId, TimestampMs, Tuple, TupleFilter, TupleUpdate, UpdateKind};
use rocksdb::WaitForCompactOptions;

use super::super::keys;
use super::super::values;
use super::{Family, RocksStore, bytes_of, copy_tree, crashes, flush, fresh, open, options};
use crate::store::conformance::equivalence::assert_agree;
use crate::store::conformance::histories::{Entry, entries, sample_entry, write_entry};
use crate::store::conformance::{STORE, all, changes, key, rev, scan};
use crate::store::rocks::{Collector, StoreOptions, inspect_checkpoint};
use crate::store::{
    ChangeRecord, CheckpointStore, ExpiredChanges, MemoryStore, ReadView, ScanOrder, StateBatch, StateStore, StoreError,
};

/// Collects until there is nothing left to do.
fn collect(collector: &mut Collector) {
    let mut steps = 0;
    while collector.step().unwrap() {
        steps += 1;
        assert!(steps < 100_000, "a collection ends");
    }
}

/// The model after `entries` of the sample history.
fn model(entries: u64) -> MemoryStore {
    let model = MemoryStore::new();
    (1..=entries).for_each(|n| write_entry(&model, &sample_entry(n)));
    model
}

fn write_sample(store: &RocksStore, through: u64) {
    (store.applied().index() + 1..=through).for_each(|n| write_entry(store, &sample_entry(n)));
}

/// Asserts that all remaining data is needed. At or below the oldest readable revision, there is at most one version of
/// each tuple, schema and set of counters, no tombstone, and no change.
fn assert_nothing_to_collect(store: &RocksStore) {
    let generation = store.generation();
    let oldest = store.oldest();
    let mut orders = Vec::new();
    for order in [ScanOrder::ByResource, ScanOrder::BySubject] {
        let family = generation.handle(Family::of_tuples(order));
        let mut kept = None;
        let mut found = Vec::new();
        for (key, value) in generation.db().iterator_cf(family, rocksdb::IteratorMode::Start).map(Result::unwrap) {
            let (tuple, at) = keys::split_version(order, &key).unwrap();
            let names = keys::decode_names(order, tuple).unwrap().to_key(order).unwrap();
            found.push((tuple[..4].to_vec(), names, at));
            if at <= oldest {
                assert_ne!(kept.as_deref(), Some(tuple), "two versions at or below {oldest}");
                assert!(values::decode_tuple("test", &value).unwrap().is_some(), "a tombstone at {at}, below {oldest}");
                kept = Some(tuple.to_vec());
            }
        }
        found.sort();
        orders.push(found);
    }
    assert_eq!(orders[0], orders[1], "both orders hold the same versions");
    for family in [Family::Schemas, Family::Counters] {
        let mut kept = None;
        for (key, _) in
            generation.db().iterator_cf(generation.handle(family), rocksdb::IteratorMode::Start).map(Result::unwrap)
        {
            let (tenant, at) = keys::split_version_key("test", &key).unwrap();
            assert!(at > oldest || kept != Some(tenant), "two {} at or below {oldest}", family.name());
            kept = if at <= oldest { Some(tenant) } else { kept };
        }
    }
    assert!(!store.changed_within(Revision::ZERO, oldest).unwrap(), "changes at or below {oldest}");
}

#[derive(Debug, Clone)]
enum Move {
    Write(Entry),
    Collect,
    Step,
    Flush,
    Reopen,
    /// Takes a view of the oldest revision, or drops the one taken last.
    Look(bool),
}

fn moves() -> impl Strategy<Value = Vec<Move>> {
    let between = prop_oneof![
        4 => Just(None),
        2 => Just(Some(Move::Collect)),
        2 => Just(Some(Move::Step)),
        1 => Just(Some(Move::Flush)),
        1 => Just(Some(Move::Reopen)),
        2 => any::<bool>().prop_map(|take| Some(Move::Look(take))),
    ];
    entries().prop_flat_map(move |entries| {
        let count = entries.len();
        (Just(entries), proptest::collection::vec(between.clone(), count)).prop_map(|(entries, between)| {
            let pairs = entries.into_iter().zip(between);
            pairs.flat_map(|(entry, between)| [Some(Move::Write(entry)), between]).flatten().collect()
        })
    })
}

/// A view, and the model's view, which must always be equal.
type Pair = (Arc<dyn ReadView>, Arc<dyn ReadView>);

fn assert_pair((expected, found): &Pair) {
    assert_eq!(scan(&**expected, &TupleFilter::default(), None), scan(&**found, &TupleFilter::default(), None));
    assert_eq!(expected.metadata().schema().unwrap(), found.metadata().schema().unwrap());
    assert_eq!(expected.metadata().counters().unwrap(), found.metadata().counters().unwrap());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, max_shrink_iters: 300, ..ProptestConfig::default() })]

    /// Whatever was collected, a store answers at every readable revision like its twin that keeps everything. So do
    /// all earlier views.
    #[test]
    fn collection_changes_no_answer(moves in moves()) {
        let model = MemoryStore::new();
        let (store, dir) = fresh();
        let mut store = Arc::new(store);
        let mut collector = Collector::new(Arc::clone(&store));
        let mut pairs: Vec<Pair> = Vec::new();
        for step in moves {
            match step {
                Move::Write(entry) => {
                    write_entry(&model, &entry);
                    write_entry(&*store, &entry);
                }
                Move::Collect => collect(&mut collector),
                Move::Step => drop(collector.step().unwrap()),
                Move::Flush => flush(&store),
                Move::Reopen => {
                    drop((collector, store));
                    pairs.clear();
                    store = Arc::new(open(dir.path()));
                    collector = Collector::new(Arc::clone(&store));
                }
                Move::Look(true) => {
                    let at = store.oldest();
                    pairs.push((model.view(STORE, at).unwrap(), store.view(STORE, at).unwrap()));
                }
                Move::Look(false) => drop(pairs.pop()),
            }
            pairs.iter().for_each(assert_pair);
        }
        assert_agree(&model, &*store);
        pairs.clear();
        collect(&mut collector);
        assert_agree(&model, &*store);
        assert_nothing_to_collect(&store);
        flush(&store);
        assert_agree(&model, &*store);
    }
}

#[test]
fn a_killed_process_goes_on_with_its_collection() {
    let (store, dir) = fresh();
    write_sample(&store, 120);
    let expected = model(120);
    let store = Arc::new(store);
    let mut collector = Collector::new(Arc::clone(&store));
    let mut images = 0;
    loop {
        let more = collector.step().unwrap();
        // The directory as the next process would find it after a crash.
        let image = tempfile::tempdir().unwrap();
        copy_tree(dir.path(), image.path());
        let found = Arc::new(open(image.path()));
        assert_agree(&expected, &*found);
        collect(&mut Collector::new(Arc::clone(&found)));
        assert_agree(&expected, &*found);
        assert_nothing_to_collect(&found);
        images += 1;
        if !more {
            assert_eq!(bytes_of(&found), bytes_of(&store));
            break;
        }
    }
    assert!(images > 5, "it took {images} steps");
}

/// After a crash, deletions and the oldest revision must be restored together, and a tombstone must not be lost before
/// the versions that it hides.
#[test]
fn a_write_ahead_log_torn_in_a_collection_leaves_an_earlier_whole_state() {
    let (store, dir) = fresh();
    write_sample(&store, 35);
    flush(&store);
    write_sample(&store, 45);
    let store = Arc::new(store);
    collect(&mut Collector::new(Arc::clone(&store)));
    write_sample(&store, 48);
    let image = tempfile::tempdir().unwrap();
    copy_tree(dir.path(), image.path());
    let log = crashes::logs(image.path()).pop().unwrap();
    let whole = std::fs::read(&log).unwrap();
    let mut sizes = std::collections::BTreeSet::new();
    for part in 0..=24 {
        let copy = tempfile::tempdir().unwrap();
        copy_tree(image.path(), copy.path());
        let torn = &whole[..whole.len() * part / 24];
        std::fs::write(copy.path().join("gen-000001").join(log.file_name().unwrap()), torn).unwrap();
        let found = Arc::new(open(copy.path()));
        assert_agree(&model(found.applied().index()), &*found);
        sizes.insert(bytes_of(&found).len());
        collect(&mut Collector::new(Arc::clone(&found)));
        assert_agree(&model(found.applied().index()), &*found);
        assert_nothing_to_collect(&found);
    }
    assert!(sizes.len() > 8, "{sizes:?}");
}

#[test]
fn a_power_cut_in_a_collection_leaves_an_earlier_whole_state() {
    let dir = tempfile::tempdir().unwrap();
    let options = StoreOptions { manual_wal_flush: true, ..options() };
    let store = Arc::new(RocksStore::open(dir.path(), options).unwrap());
    let mut collector = Collector::new(Arc::clone(&store));
    for round in 1..=6 {
        write_sample(&store, round * 20);
        store.sync().unwrap();
        // None of this is synced, so all of it is lost.
        collect(&mut collector);
        let copy = tempfile::tempdir().unwrap();
        copy_tree(dir.path(), copy.path());
        let found = open(copy.path());
        assert_eq!(found.applied().index(), round * 20);
        assert_agree(&model(round * 20), &found);
    }
}

#[test]
fn the_backlog_counts_what_is_not_collected_also_after_a_restart() {
    let (store, _dir) = fresh();
    let store = Arc::new(store);
    let write =
        |count: usize| (0..count).for_each(|n| write_entry(&*store, &Entry::Tuples(STORE, vec![(0, n % 2 == 0)])));
    write(40);
    let mut collector = Collector::new(Arc::clone(&store));
    collect(&mut collector);
    assert_eq!([0, 30].map(|releasable| collector.backlog(rev(releasable))), [0, 30], "no leader has released it");
    write_entry(&*store, &Entry::Expire(11));
    assert_eq!(collector.backlog(rev(0)), 30);
    collect(&mut collector);
    assert_eq!(collector.backlog(rev(30)), 0);

    write(40);
    write_entry(&*store, &Entry::Expire(2));
    let mut restarted = Collector::new(Arc::clone(&store));
    assert!(restarted.step().unwrap());
    assert_eq!(restarted.backlog(rev(0)), 80 - 30);
    collect(&mut restarted);
    assert_eq!(restarted.backlog(rev(0)), 0);
}

/// A reader that was delayed before its pin took effect is checked against the revisions that have expired meanwhile.
#[test]
fn a_reader_is_checked_after_it_pinned() {
    let (store, _dir) = fresh();
    (0..20).for_each(|n| write_entry(&store, &Entry::Tuples(STORE, vec![(n % 3, n % 2 == 0)])));
    let generation = store.generation();
    let pause = std::time::Duration::from_millis(300);
    std::thread::scope(|threads| {
        let stopped = generation.pins().stopped();
        let look = threads.spawn(|| store.view(STORE, rev(5)).map(drop));
        let list = threads.spawn(|| store.changes(STORE, rev(5), rev(9), &mut |_, _| ControlFlow::Continue(())));
        std::thread::sleep(pause);
        write_entry(&store, &Entry::Expire(3));
        drop(stopped);
        for reader in [look, list] {
            assert!(matches!(reader.join().unwrap(), Err(StoreError::Expired { .. })));
        }
    });
}

/// Reads repeatedly at the oldest revision until `stop`. Returns the number of successful reads.
fn read_the_oldest(store: &RocksStore, stop: &AtomicBool, read: impl Fn(Revision) -> Result<(), StoreError>) -> u64 {
    let mut count = 0;
    while !stop.load(Ordering::Acquire) {
        match read(store.oldest()) {
            Ok(()) => count += 1,
            Err(StoreError::Expired { .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }
    count
}

/// Reads the oldest revision while it advances and history below it is collected. Each way of reading has only one
/// reader: the pin of a second one would protect the first.
#[test]
fn a_reader_and_the_collector_never_cross() {
    let (store, _dir) = fresh();
    let store = Arc::new(store);
    let end = 1500;
    let entry = |n: u64| match n % 2 {
        0 => Entry::Tuples(STORE, vec![(0, n.is_multiple_of(4)), (1, n % 4 == 2), (2, n % 6 == 2)]),
        _ => Entry::Schema(STORE),
    };
    // The content of a revision does not depend on which revisions have expired.
    let model = MemoryStore::new();
    (1..=end).for_each(|n| write_entry(&model, &entry(n)));
    let look = |at| {
        let found = store.view(STORE, at)?;
        assert_pair(&(model.view(STORE, at).unwrap(), found));
        Ok(())
    };
    let list = |after: Revision| {
        let applied = store.applied();
        let mut found = Vec::new();
        store.changes(STORE, after, applied, &mut |at, _| {
            found.push(at);
            ControlFlow::Continue(())
        })?;
        let expected = changes(&model, STORE, after.index(), applied.index());
        assert!(expected.iter().map(|(at, _)| rev(*at)).eq(found), "changes after {after}");
        Ok(())
    };
    let stop = AtomicBool::new(false);
    std::thread::scope(|threads| {
        let looking = threads.spawn(|| read_the_oldest(&store, &stop, look));
        let listing = threads.spawn(|| read_the_oldest(&store, &stop, list));
        threads.spawn(|| {
            let mut collector = Collector::new(Arc::clone(&store));
            while !stop.load(Ordering::Acquire) {
                collect(&mut collector);
            }
        });
        for n in 1..=end {
            write_entry_and_expire(&store, &entry(n), rev(n));
        }
        stop.store(true, Ordering::Release);
        let read = (looking.join().unwrap(), listing.join().unwrap());
        assert!(read.0 > 10 && read.1 > 10, "{read:?}");
    });
}

/// Writes one entry of the log, and expires all but the last two revisions with it.
fn write_entry_and_expire(store: &RocksStore, entry: &Entry, at: Revision) {
    write_entry(store, entry);
    let mut batch = store.batch();
    batch.expire_below(rev(at.index().saturating_sub(2)));
    batch.commit(at).unwrap();
}

#[test]
fn garbage_collection_keeps_the_data_of_an_open_view() {
    let (store, _dir) = fresh();
    let store = Arc::new(store);
    let model = MemoryStore::new();
    let mut collector = Collector::new(Arc::clone(&store));
    for n in 1..=20 {
        write_entry(&*store, &Entry::Tuples(STORE, vec![(0, n % 2 == 0), (1, n % 2 == 1)]));
        write_entry(&model, &Entry::Tuples(STORE, vec![(0, n % 2 == 0), (1, n % 2 == 1)]));
    }
    let pair = (model.view(STORE, rev(5)).unwrap(), store.view(STORE, rev(5)).unwrap());
    write_entry(&*store, &Entry::Expire(3));
    collect(&mut collector);
    assert_pair(&pair);
    assert!(store.changed_within(rev(5), rev(18)).unwrap() && !store.changed_within(rev(0), rev(5)).unwrap());
    drop(pair);
    collect(&mut collector);
    assert!(!store.changed_within(rev(0), rev(18)).unwrap());
    assert_nothing_to_collect(&store);
}

#[test]
fn an_installed_checkpoint_brings_its_history_and_no_more() {
    let (source, _source_dir) = fresh();
    write_sample(&source, 100);
    let source = Arc::new(source);
    let mut half = Collector::new(Arc::clone(&source));
    (0..3).for_each(|_| assert!(half.step().unwrap(), "it is not done yet"));
    let sent = tempfile::tempdir().unwrap();
    let files = sent.path().join("checkpoint");
    source.checkpoint(&files).unwrap();

    // A store at the checkpoint's revision, but with more history collected.
    let (store, _dir) = fresh();
    write_sample(&store, 100);
    let store = Arc::new(store);
    let mut collector = Collector::new(Arc::clone(&store));
    collect(&mut collector);
    let before = store.view(STORE, store.oldest()).unwrap();
    let shown = all(&*before);
    store.install(&files).unwrap();
    assert_agree(&model(100), &*store);
    // The same collector continues in the new database, whatever its progress in the old one. The old view keeps the
    // old database.
    collect(&mut collector);
    assert_agree(&model(100), &*store);
    assert_nothing_to_collect(&store);
    assert_eq!(all(&*before), shown);
}

/// Bytes of all table files in use.
fn table_bytes(store: &RocksStore) -> u64 {
    let generation = store.generation();
    let of = |family| generation.db().property_int_value_cf(generation.handle(family), "rocksdb.live-sst-files-size");
    Family::ALL.into_iter().map(|family| of(family).unwrap().unwrap_or(0)).sum()
}

/// Writes tuple `n`, with another content in each round.
fn touched(n: u64, round: u64) -> TupleUpdate {
    let qualifiers = Qualifiers { caveat: None, expires_at: Some(TimestampMs(u64::MAX - round)) };
    let tuple = Tuple { key: key(&format!("doc:d{n}#viewer@user:u{n}")), qualifiers };
    TupleUpdate { kind: UpdateKind::Touch, tuple }
}

#[test]
fn collection_gives_space_back() {
    let write = |store: &RocksStore, rounds: u64| {
        for round in 0..rounds {
            let at = rev(store.applied().index() + 1);
            let mut batch = store.batch();
            let updates: Vec<_> = (0..2000).map(|n| touched(n, round)).collect();
            updates.iter().for_each(|update| batch.put(STORE, at, &update.tuple).unwrap());
            let change = ChangeRecord { updates, ..ChangeRecord::default() };
            batch.put_change(STORE, at, &change).unwrap();
            batch.commit(at).unwrap();
        }
        // Moved to the lowest level, like older data.
        flush(store);
        let generation = store.generation();
        let compact =
            |family| generation.db().compact_range_cf(generation.handle(family), None::<&[u8]>, None::<&[u8]>);
        Family::ALL.into_iter().for_each(compact);
    };
    // The buffer is large enough that the engine does not flush by itself.
    let options = StoreOptions { write_buffer_bytes: 64 << 20, ..options() };
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let [small, store] = dirs.each_ref().map(|dir| RocksStore::open(dir.path(), options.clone()).unwrap());
    write(&small, 1);
    write(&store, 40);
    let store = Arc::new(store);
    let needed = table_bytes(&small);
    let before = table_bytes(&store);
    assert!(before > 8 * needed, "{before} bytes, {needed} for the newest state");
    write_entry(&*store, &Entry::Expire(1));
    collect(&mut Collector::new(Arc::clone(&store)));
    store.generation().db().wait_for_compact(&WaitForCompactOptions::default()).unwrap();
    let after = table_bytes(&store);
    eprintln!("{before} bytes of tables, after the collection {after}, for the newest state alone {needed}");
    assert!(after < 2 * needed, "{before} bytes, then {after}, and {needed} for the newest state");
    assert_nothing_to_collect(&store);
    assert_eq!(all(&*store.view(STORE, store.applied()).unwrap()).len(), 2000);
    assert!(all(&*store.view(StoreId::new(9), store.applied()).unwrap()).is_empty());
}

#[test]
fn many_flushes_leave_few_files() {
    const FLUSHES: u64 = 200;
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(RocksStore::open(dir.path(), options()).unwrap());
    let mut collector = Collector::new(Arc::clone(&store));
    let files = |family: Family| {
        let of_family = |file: &rocksdb::LiveFile| file.column_family_name == family.name();
        store.generation().db().live_files().unwrap().iter().filter(|file| of_family(file)).count()
    };
    let mut max_count = 0;
    for n in 1..=FLUSHES {
        let mut batch = store.batch();
        let at = rev(n);
        let change = ChangeRecord { updates: vec![touched(n, n)], ..ChangeRecord::default() };
        batch.put_change(STORE, at, &change).unwrap();
        batch.commit(at).unwrap();
        flush(&store);
        store.generation().db().wait_for_compact(&WaitForCompactOptions::default()).unwrap();
        collect(&mut collector);
        max_count = max_count.max(files(Family::Changelog));
    }
    assert!(max_count <= 16, "{max_count} files of the changelog");
    assert_eq!(changes(&*store, STORE, 0, FLUSHES).len() as u64, FLUSHES);
}

/// Times of writes, before and after their changes are removed from the changelog, and for data that programs wrote
/// which did not keep them.
#[test]
fn the_time_of_a_write_outlives_its_history() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Arc::new(open(&dir.path().join("data")));
    let tuple = |at: u64| Tuple::unqualified(key(&format!("doc:a#viewer@user:u{at}")));
    // `viewer` of `doc:a`, touched at 1 s, 2 s and so on: the bytes of level 7.
    let old_change = |at: u64| {
        let names = format!("\x03doc\x01a\x06viewer\x04user\x02u{at}\0");
        format!("\x01\x07\x01\x01{names}\0\0\0\x16{{\"written_at_ms\":{at}000}}").into_bytes()
    };
    for at in 1..=3 {
        let mut batch = store.batch();
        batch.put(STORE, rev(at), &tuple(at)).unwrap();
        batch.commit(rev(at)).unwrap();
        let generation = store.generation();
        let disk_key = keys::change_key(STORE, rev(at));
        let version = keys::tuple_key(STORE, ScanOrder::ByResource, &tuple(at).key, rev(at));
        let written = generation.db().get_cf(generation.handle(Family::TuplesByResource), version).unwrap();
        assert_eq!(written.as_deref(), Some(&[1, 1][..]), "as before");
        generation.db().put_cf(generation.handle(Family::Changelog), disk_key, old_change(at)).unwrap();
    }
    let expire = |store: &RocksStore, oldest: u64, keeps_times: bool| {
        let mut batch = store.batch();
        let at = rev(store.applied().index() + 1);
        batch.expire_below(rev(oldest));
        if keeps_times {
            batch.keep_write_times().unwrap();
        }
        batch.commit(at).unwrap();
    };
    let times = |store: &RocksStore, all: &[u64]| {
        let view = store.view(STORE, store.applied()).unwrap();
        let time = |at: &u64| view.metadata().write_time(&tuple(*at).key, rev(*at)).unwrap().map(|time| time.0);
        all.iter().map(time).collect::<Vec<_>>()
    };
    assert_eq!(times(&store, &[1, 2, 3]), [Some(1_000), Some(2_000), Some(3_000)]);
    expire(&store, 1, false);
    assert_eq!(times(&store, &[1, 2, 3]), [None, Some(2_000), Some(3_000)]);
    expire(&store, 1, true);
    for (at, own) in [(6, 6_000), (7, 5)] {
        let mut batch = store.batch();
        batch.put_at_time(STORE, rev(at), &tuple(at), Some(TimestampMs(own))).unwrap();
        let updates = vec![TupleUpdate { kind: UpdateKind::Touch, tuple: tuple(at) }];
        let time = Some(TimestampMs(at * 1_000));
        batch.put_change(STORE, rev(at), &ChangeRecord { updates, time, ..ChangeRecord::default() }).unwrap();
        batch.commit(rev(at)).unwrap();
    }
    expire(&store, 7, true);
    let expected = [None, Some(2_000), Some(3_000), Some(6_000), Some(5)];
    for what in ["not collected", "collected", "reopened"] {
        assert_eq!(times(&store, &[1, 2, 3, 6, 7]), expected, "{what}");
        assert_eq!(store.expired_changes(STORE).unwrap(), ExpiredChanges::Until(TimestampMs(7_000)), "{what}");
        if what == "collected" {
            drop(store);
            store = Arc::new(open(&dir.path().join("data")));
        } else {
            collect(&mut Collector::new(Arc::clone(&store)));
            assert_nothing_to_collect(&store);
        }
    }
    let copy = dir.path().join("copy");
    store.checkpoint_after(None, &copy).unwrap();
    assert_eq!(inspect_checkpoint(&copy, &|_, _| ()).unwrap().relationships, 5, "both orders hold the same");
}

/// Steps and batches of the collector are small in tests, so the writes spread over several of each.
#[test]
fn the_record_of_a_write_lasts_as_long_as_one_of_its_tuples() {
    use rand::{RngExt as _, SeedableRng as _};
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(open(&dir.path().join("data")));
    let mut random = rand::rngs::StdRng::seed_from_u64(9);
    let mut standing = std::collections::BTreeMap::new();
    let author = |at: u64| quorate_core::model::Author::new("hr".into(), format!("ticket {at}"), at);
    for at in 1..=120 {
        let mut batch = store.batch();
        let mut updates = Vec::new();
        batch.keep_write_times().unwrap();
        for number in 0..12 {
            let tuple = Tuple::unqualified(key(&format!("doc:{number}#viewer@user:a")));
            let dice = random.random_range(0..8);
            if dice < 2 {
                batch.put(STORE, rev(at), &tuple).unwrap();
                standing.insert(number, at);
                updates.push(TupleUpdate { kind: UpdateKind::Touch, tuple });
            } else if dice == 2 && standing.remove(&number).is_some() {
                batch.delete(STORE, rev(at), &tuple.key).unwrap();
                updates.push(TupleUpdate { kind: UpdateKind::Delete, tuple });
            }
        }
        let time = Some(TimestampMs(at));
        let author_now = Some(author(at));
        batch
            .put_change(STORE, rev(at), &ChangeRecord { updates, time, author: author_now, ..ChangeRecord::default() })
            .unwrap();
        let collects = random.random_bool(0.25);
        if collects {
            batch.expire_below(rev(at));
        }
        batch.commit(rev(at)).unwrap();
        if !collects {
            continue;
        }
        collect(&mut Collector::new(Arc::clone(&store)));
        let view = store.view(STORE, rev(at)).unwrap();
        for earlier in 1..=at {
            let record = view.metadata().write_record(rev(earlier)).unwrap().map(|it| (it.time.0, it.author));
            let stands = standing.values().any(|written| *written == earlier);
            assert_eq!(record, stands.then(|| (earlier, author(earlier))), "the write at {earlier}, seen from {at}");
        }
        for (number, written) in &standing {
            let time = view.metadata().write_time(&key(&format!("doc:{number}#viewer@user:a")), rev(*written));
            assert_eq!(time.unwrap(), Some(TimestampMs(*written)));
        }
    }
}
