//! Tests that garbage collection removes the data of a deleted store once no readable revision shows it, and leaves the
//! data of other stores.

use std::sync::Arc;

use quorate_core::model::{Qualifiers, StoreId, TimestampMs, Tuple};

use super::{Family, RocksStore, fresh};
use crate::store::conformance::writes::store as record;
use crate::store::conformance::{all, change, counter, key, rev};
use crate::store::rocks::Collector;
use crate::store::{StateBatch, StateStore, StoreCatalog};

const TUPLE: &str = "doc:a#viewer@user:x";

/// The number of a store's keys, in the column families whose keys begin with the store.
fn keys_of(store: &RocksStore, of: StoreId) -> usize {
    let generation = store.generation();
    let families =
        [Family::TuplesByResource, Family::TuplesBySubject, Family::Schemas, Family::Counters, Family::Changelog];
    let keys = families.into_iter().flat_map(|family| {
        let all = generation.db().iterator_cf(generation.handle(family), rocksdb::IteratorMode::Start);
        all.map(|pair| pair.unwrap().0).collect::<Vec<_>>()
    });
    keys.filter(|key| key.starts_with(&of.get().to_be_bytes())).count()
}

fn collect(collector: &mut Collector) {
    while collector.step().unwrap() {}
}

#[test]
fn the_data_of_a_deleted_store_goes_when_no_state_shows_it() {
    let (store, _dir) = fresh();
    let store = Arc::new(store);
    let [gone, stays] = [record(2, "gone", 1), record(3, "stays", 1)];
    let mut batch = store.batch();
    batch.index_expirations().unwrap();
    for new in [&gone, &stays] {
        batch.put_store(new).unwrap();
    }
    batch.commit(rev(1)).unwrap();
    for (at, id) in [(2, gone.id), (3, stays.id), (4, StoreId::DEFAULT)] {
        let mut batch = store.batch();
        let qualifiers = Qualifiers { caveat: None, expires_at: Some(TimestampMs(at)) };
        batch.put(id, rev(at), &Tuple { key: key(TUPLE), qualifiers }).unwrap();
        batch.put_schema(id, rev(at), "schema").unwrap();
        batch.put_counters(id, rev(at), &[counter("all")]).unwrap();
        batch.put_change(id, rev(at), &change(at.into(), &[TUPLE])).unwrap();
        batch.commit(rev(at)).unwrap();
    }
    let reader = store.view(gone.id, rev(4)).unwrap();
    let mut batch = store.batch();
    batch.delete_store(rev(5), &gone).unwrap();
    batch.put_change(gone.id, rev(5), &change(5, &[])).unwrap();
    batch.commit(rev(5)).unwrap();
    let expired = || -> Vec<StoreId> {
        let found = store.expired(None, TimestampMs(9), 9).unwrap().found;
        found.into_iter().map(|expiring| expiring.store).collect()
    };
    assert_eq!(expired(), [stays.id, StoreId::DEFAULT], "nobody may remove anything from it");

    let mut collector = Collector::new(Arc::clone(&store));
    collect(&mut collector);
    assert_eq!(keys_of(&store, gone.id), 6, "history shows it");
    let mut batch = store.batch();
    batch.expire_below(rev(5));
    batch.commit(rev(6)).unwrap();
    collect(&mut collector);
    assert_eq!((all(&*reader).len(), keys_of(&store, gone.id)), (1, 5), "somebody reads it");
    drop(reader);
    collect(&mut collector);
    assert_eq!(keys_of(&store, gone.id), 0);
    assert_eq!(store.generation().newest_schema(gone.id).unwrap(), None, "nothing stays in memory");
    for id in [stays.id, StoreId::DEFAULT] {
        assert_eq!(all(&*store.view(id, rev(6)).unwrap()), [TUPLE]);
        assert_eq!(keys_of(&store, id), 4, "all but the change");
    }
    assert_eq!(expired(), [stays.id, StoreId::DEFAULT]);
    assert!(store.has_store(stays.id).unwrap() && !store.has_store(gone.id).unwrap());
}
