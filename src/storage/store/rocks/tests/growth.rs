//! Tests that the work of scans and of the collector depends neither on earlier deletions nor on other stores. Work is
//! counted as the engine's comparisons of keys.

use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::model::{RelationName, StoreId, Tuple, TupleFilter, TupleKey, TupleUpdate, TypeName, UpdateKind};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use super::{RocksStore, fresh};
use crate::store::conformance::histories::{Entry, write_entry};
use crate::store::conformance::{STORE, key, rev, user_subjects};
use crate::store::rocks::Collector;
use crate::store::{ChangeRecord, ReadView, StateBatch, StateStore};

pub(super) fn comparisons(work: impl FnOnce()) -> u64 {
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut context = PerfContext::default();
    context.reset();
    work();
    context.metric(PerfMetric::UserKeyComparisonCount)
}

fn write(store: &RocksStore, kind: UpdateKind, keys: impl IntoIterator<Item = TupleKey>) {
    let at = rev(store.applied().index() + 1);
    let updates: Vec<_> = keys.into_iter().map(|key| TupleUpdate { kind, tuple: Tuple::unqualified(key) }).collect();
    let mut batch = store.batch();
    for TupleUpdate { tuple, .. } in &updates {
        if kind == UpdateKind::Delete {
            batch.delete(STORE, at, &tuple.key).unwrap();
        } else {
            batch.put(STORE, at, tuple).unwrap();
        }
    }
    batch.put_change(STORE, at, &ChangeRecord { updates, ..ChangeRecord::default() }).unwrap();
    batch.commit(at).unwrap();
}

/// Every fourth tuple is an owner.
fn numbered(number: usize) -> TupleKey {
    key(&format!("doc:{number:05}#{}@user:ann", if number.is_multiple_of(4) { "owner" } else { "viewer" }))
}

/// The filters for all viewers, by resource and by subject.
fn viewers() -> [TupleFilter; 2] {
    let filter = TupleFilter { relation: RelationName::new("viewer").ok(), ..TupleFilter::default() };
    [
        TupleFilter { resource_type: TypeName::new("doc").ok(), ..filter.clone() },
        TupleFilter { subject: Some(user_subjects()), ..filter },
    ]
}

/// The first `count` matches, read in pages of `rows`.
fn first_matches(view: &dyn ReadView, filter: &TupleFilter, count: usize, rows: usize) -> Vec<TupleKey> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let scanned = view.tuples().scan_some(filter, after.as_ref(), rows, &mut |row| {
            found.push(row.tuple.key);
            if found.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        after = scanned.unwrap();
        if after.is_none() {
            return found;
        }
    }
}

#[test]
fn a_deletion_in_batches_does_not_slow_down() {
    for filter in viewers() {
        let (store, _dir) = fresh();
        write(&store, UpdateKind::Touch, (0..8_000).map(numbered));
        let mut costs = Vec::new();
        for batch in 0..22 {
            let (view, mut found) = (store.view(STORE, store.applied()).unwrap(), Vec::new());
            costs.push(comparisons(|| found = first_matches(&*view, &filter, 300, 1_000)));
            assert_eq!(found.len(), if batch < 20 { 300 } else { 0 });
            write(&store, UpdateKind::Delete, found);
        }
        assert!(costs[19] < 3 * costs[1] && costs[21] < costs[0], "{costs:?}");
        let view = store.view(STORE, store.applied()).unwrap();
        let rest = view.tuples().scan_some(&filter, None, 1_000, &mut |_| ControlFlow::Continue(())).unwrap();
        assert!(rest.is_some(), "a caller still learns that the scan is long");
    }
}

/// The oracle is a scan without a limit of rows, which skips nothing.
#[test]
fn empty_ranges_hide_no_match_from_any_view() {
    for filter in viewers() {
        let mut random = StdRng::seed_from_u64(1);
        let (store, _dir) = fresh();
        let store = Arc::new(store);
        let mut collector = Collector::new(Arc::clone(&store));
        write(&store, UpdateKind::Touch, (0..1_200).map(numbered));
        let mut deleted = vec![numbered(1)];
        for _ in 0..400 {
            match random.random_range(0..10) {
                0..3 => {
                    let found = first_matches(&*store.view(STORE, store.applied()).unwrap(), &filter, 40, usize::MAX);
                    deleted.extend(found.clone());
                    write(&store, UpdateKind::Delete, found);
                }
                // The last one is often the end of a range.
                3 => write(&store, UpdateKind::Touch, deleted.iter().max().cloned()),
                4 => write(&store, UpdateKind::Touch, [deleted[random.random_range(0..deleted.len())].clone()]),
                5 => {
                    write_entry(&*store, &Entry::Expire(random.random_range(1..12)));
                    while collector.step().unwrap() {}
                }
                _ => {
                    let at = rev(store.applied().index().saturating_sub(random.random_range(0..3))).max(store.oldest());
                    let view = store.view(STORE, at).unwrap();
                    let found = first_matches(&*view, &filter, 5, random.random_range(200..1_000));
                    assert_eq!(found, first_matches(&*view, &filter, 5, usize::MAX), "at {at}");
                }
            }
        }
    }
}

#[test]
fn the_work_of_a_collection_is_proportional_to_the_stores() {
    let [few, many] = [40_u32, 400].map(|stores| {
        let (store, _dir) = fresh();
        for (tuple, id) in (0..2).flat_map(|tuple| (1..=stores).map(move |id| (tuple, id))) {
            write_entry(&store, &Entry::Tuples(StoreId::new(id), vec![(tuple, true)]));
        }
        write_entry(&store, &Entry::Expire(stores.into()));
        let store = Arc::new(store);
        let mut collector = Collector::new(Arc::clone(&store));
        let cost = comparisons(|| while collector.step().unwrap() {});
        assert!(!store.changed_within(rev(0), store.oldest()).unwrap());
        cost
    });
    assert!(many < 25 * few, "{few} comparisons for 40 stores, {many} for 400");
}
