//! Tests the writer's cache of attributes: it finds exactly what a scan finds, its memory is bounded, and the work of a write
//! does not depend on the attribute's earlier values.

use std::sync::Arc;

use quorate_core::model::{
    Qualifiers, Revision, StoreId, TimestampMs, Tuple, TupleFilter, TupleKey, TupleUpdate, UpdateKind,
};
use quorate_core::mutant::Mutant;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::growth::comparisons;
use super::{RocksStore, flush, fresh};
use crate::store::conformance::histories::{Entry, write_entry};
use crate::store::conformance::writes::store as record;
use crate::store::conformance::{STORE, key, rev, scan};
use crate::store::rocks::Collector;
use crate::store::rocks::attribute_cache::MAX_BYTES;
use crate::store::{ChangeRecord, CheckpointStore, StateBatch, StateStore};

fn value(account: u32, value: u32) -> TupleKey {
    key(&format!("account:{account}#used@int:{value}"))
}

fn next(store: &RocksStore) -> Revision {
    rev(store.applied().index() + 1)
}

fn other_values(batch: &mut impl StateBatch, id: StoreId, of: &TupleKey) -> Vec<TupleKey> {
    batch.other_values(id, &mut std::iter::once(of)).unwrap()
}

/// The oracle: the same, by a scan of a view.
fn scanned(store: &RocksStore, id: StoreId, of: &TupleKey) -> Vec<TupleKey> {
    let filter = TupleFilter {
        resource_type: Some(of.resource.object_type.clone()),
        resource_id: Some(of.resource.object_id.clone()),
        relation: Some(of.relation.clone()),
        ..TupleFilter::default()
    };
    let rows = scan(&*store.view(id, store.applied()).unwrap(), &filter, None);
    rows.into_iter().map(|row| row.tuple.key).filter(|key| key != of).collect()
}

/// Puts the keys into the changelog, where the collector finds them.
fn log(batch: &mut impl StateBatch, id: StoreId, at: Revision, keys: Vec<TupleKey>) {
    let update = |key| TupleUpdate { kind: UpdateKind::Touch, tuple: Tuple::unqualified(key) };
    let updates = keys.into_iter().map(update).collect();
    batch.put_change(id, at, &ChangeRecord { updates, ..ChangeRecord::default() }).unwrap();
}

/// Sets an attribute, as the state machine does.
fn set(store: &RocksStore, id: StoreId, new: TupleKey) {
    let (at, mut batch) = (next(store), store.batch());
    let mut changed = other_values(&mut batch, id, &new);
    changed.iter().for_each(|old| batch.delete(id, at, old).unwrap());
    batch.put(id, at, &Tuple::unqualified(new.clone())).unwrap();
    changed.push(new);
    log(&mut batch, id, at, changed);
    batch.commit(at).unwrap();
}

fn collect_all(store: &Arc<RocksStore>) {
    write_entry(&**store, &Entry::Expire(1));
    let mut collector = Collector::new(Arc::clone(store));
    while collector.step().unwrap() {}
}

/// Writes and deletes values in every way that a batch has, so an attribute often has several. Some batches are abandoned.
fn write_randomly(store: &RocksStore, random: &mut StdRng, id: StoreId, account: u32) {
    let (mut at, mut batch) = (store.applied(), store.batch());
    for _ in 0..random.random_range(1..4) {
        at = rev(at.index() + 1);
        let keys: Vec<_> = (0..random.random_range(1..4)).map(|_| value(account, random.random_range(0..8))).collect();
        for key in keys.iter().cloned() {
            let expires_at = random.random_bool(0.3).then_some(TimestampMs(1));
            let qualifiers = Qualifiers { caveat: None, expires_at };
            match random.random_range(0..4) {
                0..2 => batch.put(id, at, &Tuple { key, qualifiers }).unwrap(),
                2 => batch.delete(id, at, &key).unwrap(),
                _ => batch.delete_all(id, at, vec![key]).unwrap(),
            }
        }
        if random.random_bool(0.3) {
            assert_eq!(other_values(&mut batch, id, &keys[0]), scanned(store, id, &keys[0]), "within a batch");
        }
        log(&mut batch, id, at, keys);
    }
    if random.random_bool(0.9) {
        batch.commit(at).unwrap();
    }
}

fn compare_with_scans(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let (store, _dir) = fresh();
    let store = Arc::new(store);
    for step in 0..500 {
        let id = StoreId::new(random.random_range(1..3));
        // More attributes than the cache holds, of which a few are busy.
        let accounts = if random.random_bool(0.7) { 2 } else { 12 };
        let account = random.random_range(0..accounts);
        match random.random_range(0..100) {
            0 => flush(&store),
            1 => collect_all(&store),
            2..30 => set(&store, id, value(account, random.random_range(0..8))),
            _ => write_randomly(&store, &mut random, id, account),
        }
        let asked = [value(account, random.random_range(0..8)), value(random.random_range(0..3), 0)];
        let expected: Vec<_> = asked.iter().flat_map(|key| scanned(&store, id, key)).collect();
        assert_eq!(store.batch().other_values(id, &mut asked.iter()).unwrap(), expected, "seed {seed}, step {step}");
        assert!(store.generation().attributes().counted_bytes() <= MAX_BYTES, "seed {seed}, step {step}");
    }
}

#[test]
fn the_cache_finds_what_a_scan_finds() {
    (0..4).for_each(compare_with_scans);
}

#[test]
#[should_panic(expected = "left == right")]
fn a_cache_that_keeps_one_value_is_caught() {
    Mutant::AttributeCacheKeepsOneValue.during(|| compare_with_scans(0));
}

#[test]
fn an_installed_snapshot_replaces_what_is_cached() {
    let [(store, _dir), (leader, _leader_dir)] = [fresh(), fresh()];
    (0..20).for_each(|number| set(&store, STORE, value(1, number)));
    (0..30).for_each(|number| set(&leader, STORE, value(1, number)));
    let sent = tempfile::tempdir().unwrap();
    leader.checkpoint(&sent.path().join("checkpoint")).unwrap();
    store.install(&sent.path().join("checkpoint")).unwrap();
    assert_eq!(other_values(&mut store.batch(), STORE, &value(1, 0)), [value(1, 29)]);
}

#[test]
fn a_deleted_store_leaves_the_cache() {
    let (store, _dir) = fresh();
    let gone = record(2, "gone", 1);
    (0..20).for_each(|number| set(&store, STORE, value(1, number)));
    let before = store.generation().attributes().counted_bytes();
    (0..20).for_each(|number| set(&store, gone.id, value(1, number)));
    assert!(store.generation().attributes().counted_bytes() > before);
    let (at, mut batch) = (next(&store), store.batch());
    batch.delete_store(at, &gone).unwrap();
    batch.commit(at).unwrap();
    assert_eq!(store.generation().attributes().counted_bytes(), before);
}

/// Other busy attributes pass through the cache meanwhile.
#[test]
fn a_write_costs_the_same_however_many_values_came_before() {
    let (store, _dir) = fresh();
    let mut costs = Vec::new();
    for number in 0..2_000 {
        costs.push(comparisons(|| set(&store, STORE, value(0, number))));
        set(&store, STORE, value(1 + number / 10, number));
    }
    let [early, late] = [&costs[10..110], &costs[1_900..]].map(|costs| costs.iter().sum::<u64>());
    // Searches in the engine's memory grow with the logarithm of its size.
    assert!(late < 3 * early, "{early} comparisons at first, then {late}");
}

/// The engine keeps its own tombstones of collected versions until it compacts them.
#[test]
fn collected_values_are_not_read_again_either() {
    let (store, _dir) = fresh();
    let store = Arc::new(store);
    let (at, mut batch) = (next(&store), store.batch());
    let earlier: Vec<_> = (0..1_000).map(|number| value(0, number)).collect();
    batch.delete_all(STORE, at, earlier.clone()).unwrap();
    log(&mut batch, STORE, at, earlier);
    batch.commit(at).unwrap();
    collect_all(&store);
    let [first, second] = [1, 2].map(|_| comparisons(|| drop(other_values(&mut store.batch(), STORE, &value(0, 0)))));
    assert!(first > 1_000 && second == 0, "{first} comparisons, then {second}");
}
