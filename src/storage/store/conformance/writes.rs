//! Storage conformance cases for write batches, and for records other than tuples, such as OpenFGA models and the
//! catalog of stores.

use std::ops::ControlFlow;

use quorate_core::model::{
    Error, ErrorCode, Language, ModelUlid, Revision, StoreId, StoreName, StoreRecord, StoreRef, StoreUlid, TimestampMs,
    Tuple,
};

use super::{STORE, all, change, changes, keep, key, put, request, rev, write};
use crate::store::{MetaKey, ModelBatch, RequestRecord, StateBatch, StateStore, StoreError, StoredSchema};

pub(super) fn schemas_are_versions<S: StateStore>(store: &S) {
    for (at, text) in [(2, "first"), (5, "second")] {
        let mut batch = store.batch();
        batch.put_schema(STORE, rev(at), text).unwrap();
        assert_eq!(batch.schema_revision(STORE).unwrap(), Some(rev(at)));
        batch.commit(rev(at)).unwrap();
    }
    let schema = |at| store.view(STORE, rev(at)).unwrap().metadata().schema().unwrap();
    let language = Language::Spicedb;
    let stored =
        |at, text: &str| Some(StoredSchema { revision: rev(at), written_at: rev(at), language, text: text.into() });
    assert_eq!(schema(1), None);
    assert_eq!([schema(2), schema(4), schema(5)], [stored(2, "first"), stored(2, "first"), stored(5, "second")]);
    assert_eq!(store.batch().schema_revision(STORE).unwrap(), Some(rev(5)));
}

pub(super) fn releases_are_versions<S: StateStore>(store: &S) {
    const OTHER: StoreId = StoreId::new(2);
    assert_eq!(store.batch().releases(STORE).unwrap(), None);
    for at in [3, 5] {
        let mut batch = store.batch();
        keep(&mut batch, STORE, rev(at), 9);
        batch.commit(rev(at)).unwrap();
    }
    let mut batch = store.batch();
    batch.enforce_schema(STORE, rev(6), rev(1), "kept 3").unwrap();
    batch.commit(rev(6)).unwrap();
    let view = |at| store.view(STORE, rev(at)).unwrap();
    let kept = |at| -> Vec<u64> {
        let releases = view(at).metadata().releases().unwrap();
        releases.iter().flat_map(|releases| &releases.kept).map(|kept| kept.kept_at.index()).collect()
    };
    assert_eq!([kept(2), kept(3), kept(4), kept(6)], [vec![], vec![3], vec![3], vec![3, 5]]);
    let first = view(6).metadata().kept_schema(rev(3)).unwrap().unwrap();
    let enforced = view(6).metadata().schema().unwrap().unwrap();
    assert_eq!((first.revision, first.written_at, &*first.text), (rev(3), rev(1), "kept 3"));
    assert_eq!((enforced.revision, enforced.id()), (rev(6), first.id()), "it keeps its name");
    assert_eq!(view(6).metadata().releases().unwrap().unwrap().kept(first.id()).map(|kept| kept.kept_at), Some(rev(3)));
    assert_eq!(view(6).metadata().kept_schema(rev(4)).unwrap(), None);
    assert_eq!(store.view(OTHER, rev(6)).unwrap().metadata().releases().unwrap(), None);
}

pub(super) fn changes_in_order<S: StateStore>(store: &S) {
    for at in [1, 2, 4] {
        let mut batch = store.batch();
        batch.put_change(STORE, rev(at), &change(at.into(), &["doc:a#viewer@user:x", "doc:b#viewer@user:x"])).unwrap();
        batch.commit(rev(at)).unwrap();
    }
    store.batch().commit(rev(6)).unwrap();
    let at = |after, through| -> Vec<u64> { changes(store, STORE, after, through).iter().map(|(at, _)| *at).collect() };
    assert_eq!(at(0, 6), [1, 2, 4]);
    assert_eq!(at(1, 4), [2, 4]);
    assert_eq!(at(1, 3), [2]);
    assert_eq!(at(4, 6), Vec::<u64>::new());
    assert_eq!(at(4, 2), Vec::<u64>::new());
    assert_eq!(changes(store, STORE, 3, 4), [(4, change(4, &["doc:a#viewer@user:x", "doc:b#viewer@user:x"]))]);
}

pub(super) fn revisions_are_bounded<S: StateStore>(store: &S) {
    write(store, 4, &["doc:a#viewer@user:x"]);
    let above = |result: Result<(), StoreError>| match result {
        Err(StoreError::NotApplied { asked, applied }) => (asked, applied) == (rev(5), rev(4)),
        Ok(()) | Err(_) => false,
    };
    assert!(above(store.view(STORE, rev(5)).map(|_| ())));
    assert!(above(store.changes(STORE, rev(0), rev(5), &mut |_, _| ControlFlow::Continue(()))));
    assert!(above(store.changes(STORE, rev(5), rev(4), &mut |_, _| ControlFlow::Continue(()))));
    let error: Error = store.view(STORE, rev(5)).map(|_| ()).unwrap_err().into();
    assert_eq!(error.code, ErrorCode::Unavailable);
}

pub(super) fn history_expires<S: StateStore>(store: &S) {
    let tuple = "doc:a#viewer@user:x";
    for at in 1..=6 {
        write(store, at, &[if at % 2 == 1 { tuple } else { "-doc:a#viewer@user:x" }]);
    }
    let before = store.view(STORE, rev(3)).unwrap();
    let expire = |oldest, at| {
        let mut batch = store.batch();
        batch.expire_below(rev(oldest));
        batch.commit(rev(at)).unwrap();
    };
    assert_eq!(store.oldest(), Revision::ZERO);
    expire(5, 7);
    expire(2, 8);
    assert_eq!(store.oldest(), rev(5), "what is gone does not come back");
    let asked = |result: Result<(), StoreError>| match result {
        Err(error @ StoreError::Expired { .. }) => Error::from(error).code == ErrorCode::RevisionExpired,
        Ok(()) | Err(_) => false,
    };
    let mut nothing = |_, _| ControlFlow::Continue(());
    for at in 0..5 {
        assert!(asked(store.view(STORE, rev(at)).map(|_| ())), "a view at {at}");
        assert!(asked(store.changes(STORE, rev(at), rev(8), &mut nothing)), "changes after {at}");
    }
    for at in 5..=8 {
        assert_eq!(all(&*store.view(STORE, rev(at)).unwrap()).len(), usize::from(at == 5), "at {at}");
        store.changes(STORE, rev(at), rev(8), &mut nothing).unwrap();
    }
    assert_eq!(all(&*before), [tuple], "what is being read stays");
    // A dropped batch expires no revisions.
    let mut batch = store.batch();
    batch.expire_below(rev(8));
    drop(batch);
    assert_eq!(store.oldest(), rev(5));
}

pub(super) fn batch_reads_itself<S: StateStore>(store: &S) {
    write(store, 1, &["doc:a#viewer@user:x", "doc:b#viewer@user:x"]);
    let mut batch = store.batch();
    assert!(batch.lookup(STORE, &key("doc:a#viewer@user:x")).unwrap().is_some());
    batch.delete(STORE, rev(2), &key("doc:a#viewer@user:x")).unwrap();
    put(&mut batch, 2, &["doc:c#viewer@user:x"]);
    assert_eq!(batch.lookup(STORE, &key("doc:a#viewer@user:x")).unwrap(), None);
    assert!(batch.lookup(STORE, &key("doc:b#viewer@user:x")).unwrap().is_some());
    assert!(batch.lookup(STORE, &key("doc:c#viewer@user:x")).unwrap().is_some());
    put(&mut batch, 3, &["doc:a#viewer@user:x"]);
    assert!(batch.lookup(STORE, &key("doc:a#viewer@user:x")).unwrap().is_some());
    // Until the commit nobody else sees any of it.
    assert_eq!(store.applied(), rev(1));
    assert_eq!(all(&*store.view(STORE, rev(1)).unwrap()).len(), 2);
    batch.commit(rev(4)).unwrap();
    // One batch may hold several revisions, and each can be read by itself.
    let at = |at| all(&*store.view(STORE, rev(at)).unwrap());
    assert_eq!(at(1), ["doc:a#viewer@user:x", "doc:b#viewer@user:x"]);
    assert_eq!(at(2), ["doc:b#viewer@user:x", "doc:c#viewer@user:x"]);
    assert_eq!(at(3), ["doc:a#viewer@user:x", "doc:b#viewer@user:x", "doc:c#viewer@user:x"]);
    assert_eq!(at(4), at(3));
}

pub(super) fn batch_reads_many_deletions<S: StateStore>(store: &S) {
    let names = ["read", "unread", "fetched", "again", "stays"].map(|name| format!("doc:{name}#viewer@user:x"));
    let [read, unread, fetched, again, stays] = names.each_ref().map(|name| key(name));
    write(store, 1, &names.each_ref().map(String::as_str));
    let mut batch = store.batch();
    assert!(batch.lookup(STORE, &read).unwrap().is_some());
    batch.delete_all(STORE, rev(2), vec![unread.clone(), read.clone(), again.clone()]).unwrap();
    assert_eq!(batch.lookup(STORE, &read).unwrap(), None);
    batch.put(STORE, rev(3), &Tuple::unqualified(again.clone())).unwrap();
    assert_eq!(batch.lookup(STORE, &unread).unwrap(), None);
    batch.delete_all(STORE, rev(4), vec![fetched.clone()]).unwrap();
    batch.fetch(&mut [(STORE, &fetched), (STORE, &stays)].into_iter()).unwrap();
    let keys = [read, unread, fetched, again, stays];
    let in_batch = keys.each_ref().map(|key| batch.lookup(STORE, key).unwrap().is_some());
    batch.commit(rev(4)).unwrap();
    let shown = |at| {
        let view = store.view(STORE, rev(at)).unwrap();
        keys.each_ref().map(|key| view.tuples().lookup(key).unwrap().is_some())
    };
    assert_eq!([in_batch, shown(4)], [[false, false, false, true, true]; 2]);
    assert_eq!([shown(1), shown(2)], [[true; 5], [false, false, true, false, true]]);
}

pub(super) fn abandoned_batch<S: StateStore>(store: &S) {
    let mut batch = store.batch();
    put(&mut batch, 1, &["doc:a#viewer@user:x"]);
    batch.put_meta(MetaKey::Applied, b"never").unwrap();
    drop(batch);
    assert_eq!(store.applied(), Revision::ZERO);
    assert_eq!(store.meta(MetaKey::Applied).unwrap(), None);
    let mut batch = store.batch();
    assert_eq!(batch.lookup(STORE, &key("doc:a#viewer@user:x")).unwrap(), None);
    batch.commit(rev(1)).unwrap();
    assert!(all(&*store.view(STORE, rev(1)).unwrap()).is_empty());
}

pub(super) fn meta_is_replaced<S: StateStore>(store: &S) {
    for (i, value) in [b"one".as_slice(), b"", b"three"].into_iter().enumerate() {
        let mut batch = store.batch();
        batch.put_meta(MetaKey::Cluster, value).unwrap();
        batch.commit(rev(i as u64)).unwrap();
        assert_eq!(store.meta(MetaKey::Cluster).unwrap().as_deref(), Some(value));
        assert_eq!(store.meta(MetaKey::Identity).unwrap(), None);
    }
}

pub(super) fn requests_are_remembered<S: StateStore>(store: &S) {
    const OTHER: StoreId = StoreId::new(2);
    let [(one, first), (two, second), (three, third)] = [request(1, 3), request(2, 4), request(3, 4)];
    let mut batch = store.batch();
    assert_eq!(batch.oldest_request(Revision::ZERO).unwrap(), None);
    batch.put_request(OTHER, &one, &first).unwrap();
    batch.put_request(STORE, &two, &second).unwrap();
    // Within the batch as after it.
    assert_eq!(batch.request(OTHER, &one).unwrap(), Some(first.clone()));
    assert_eq!(batch.request(STORE, &one).unwrap(), None);
    assert_eq!(batch.oldest_request(rev(3)).unwrap(), Some((OTHER, one.clone(), first.clone())));
    batch.commit(rev(5)).unwrap();

    let at = |tenant, at| store.view(tenant, rev(at)).unwrap();
    assert_eq!(at(OTHER, 2).metadata().request(&one).unwrap(), None, "its effect came later");
    assert_eq!(at(OTHER, 3).metadata().request(&one).unwrap(), Some(first.clone()));
    assert_eq!(at(STORE, 5).metadata().request(&one).unwrap(), None);
    let mut batch = store.batch();
    assert_eq!(batch.oldest_request(Revision::ZERO).unwrap(), Some((OTHER, one.clone(), first)));
    assert_eq!(batch.oldest_request(rev(4)).unwrap(), Some((STORE, two.clone(), second.clone())));
    batch.forget_request(OTHER, &one).unwrap();
    batch.forget_request(OTHER, &three).unwrap();
    assert_eq!(batch.request(OTHER, &one).unwrap(), None);
    assert_eq!(batch.oldest_request(Revision::ZERO).unwrap(), Some((STORE, two.clone(), second)));
    let again = RequestRecord { at: rev(7), ..third };
    batch.put_request(STORE, &two, &again).unwrap();
    assert_eq!(batch.oldest_request(Revision::ZERO).unwrap(), Some((STORE, two.clone(), again.clone())));
    batch.commit(rev(7)).unwrap();

    let mut batch = store.batch();
    assert_eq!(batch.oldest_request(Revision::ZERO).unwrap(), Some((STORE, two.clone(), again.clone())));
    assert_eq!(batch.oldest_request(rev(8)).unwrap(), None);
    assert_eq!(batch.request(STORE, &two).unwrap(), Some(again));
    assert_eq!(batch.request(OTHER, &one).unwrap(), None);
}

// Cases on models: the newest is in force, and none is ever removed.

pub(super) fn models_stay<S: StateStore>(store: &S) {
    let id = |number: u64| ModelUlid::new(TimestampMs(9 - number), number.into());
    for at in [2, 5, 7] {
        let mut batch = store.batch();
        assert!(!batch.has_model(STORE, id(at)).unwrap());
        batch.put_model(STORE, rev(at), rev(at / 3), id(at), &format!("model {at}")).unwrap();
        assert!(batch.has_model(STORE, id(at)).unwrap());
        assert_eq!(batch.schema_revision(STORE).unwrap(), Some(rev(at)));
        batch.commit(rev(at)).unwrap();
    }
    let mut batch = store.batch();
    assert!(batch.has_model(STORE, id(2)).unwrap());
    batch.put_assertions(STORE, rev(8), id(2), b"asserted").unwrap();
    batch.expire_below(rev(6));
    batch.commit(rev(8)).unwrap();

    let view = |at| store.view(STORE, rev(at)).unwrap();
    let schema = view(6).metadata().schema().unwrap().unwrap();
    assert_eq!((&*schema.text, schema.revision, schema.language), ("model 5", rev(5), Language::Openfga));
    assert_eq!(schema.written_at, rev(1), "it can be older than its time in force");
    let listed = |at, before, max_count| -> Vec<ModelUlid> {
        view(at).metadata().models().list(before, max_count).unwrap().iter().map(|model| model.id).collect()
    };
    let all = Revision::new(u64::MAX);
    assert_eq!(listed(8, all, 9), [id(7), id(5), id(2)], "in the order of the log, whatever their times say");
    assert_eq!(
        (listed(8, all, 2), listed(8, rev(5), 9), listed(6, all, 9)),
        (vec![id(7), id(5)], vec![id(2)], vec![id(5), id(2)])
    );
    let now = view(8);
    let before = view(6);
    assert_eq!(now.metadata().models().find(id(7)).unwrap(), Some(rev(7)));
    assert_eq!(
        (before.metadata().models().find(id(7)).unwrap(), before.metadata().models().find(id(2)).unwrap()),
        (None, Some(rev(2)))
    );
    assert_eq!(now.metadata().models().assertions(id(2)).unwrap(), b"asserted");
    assert_eq!(now.metadata().models().assertions(id(5)).unwrap(), b"");
}

// Cases on the directory of stores.

pub(in crate::store) fn store(number: u32, name: &str, at: u64) -> StoreRecord {
    StoreRecord {
        id: StoreId::new(number),
        ulid: StoreUlid::new(TimestampMs(at), number.into()),
        name: StoreName::new(name).unwrap(),
        label: String::new(),
        language: Language::Spicedb,
        created_at: rev(at),
    }
}

pub(super) fn stores_are_found_until_they_are_deleted<S: StateStore>(to: &S) {
    let stores = [store(2, "bb", 1), store(3, "a", 2), store(4, "b", 3)];
    for new in &stores {
        let mut batch = to.batch();
        batch.put_store(new).unwrap();
        batch.commit(new.created_at).unwrap();
    }
    let named = |name: &str| to.find_store(&StoreRef::Name(StoreName::new(name).unwrap())).unwrap();
    let names = |after: Option<&str>, max_count| -> Vec<String> {
        let after = after.map(|name| StoreName::new(name).unwrap());
        to.list_stores(after.as_ref(), max_count).unwrap().iter().map(|store| store.name.to_string()).collect()
    };
    assert!(to.has_store(StoreId::DEFAULT).unwrap() && !to.has_store(StoreId::new(9)).unwrap());
    for known in &stores {
        assert!(to.has_store(known.id).unwrap());
        assert_eq!(to.find_store(&StoreRef::Ulid(known.ulid)).unwrap().as_ref(), Some(known));
        assert_eq!(named(known.name.as_str()).as_ref(), Some(known));
    }
    assert_eq!((named("default"), named("bbb")), (None, None));
    assert_eq!(names(None, 9), ["a", "b", "bb"]);
    assert_eq!(
        (names(None, 2), names(Some("b"), 9), names(Some("az"), 1)),
        (vec!["a".to_owned(), "b".to_owned()], vec!["bb".to_owned()], vec!["b".to_owned()],)
    );

    let [_, gone, _] = &stores;
    let mut batch = to.batch();
    batch.delete_store(rev(4), gone).unwrap();
    batch.commit(rev(4)).unwrap();
    assert!(!to.has_store(gone.id).unwrap());
    assert_eq!((to.find_store(&StoreRef::Ulid(gone.ulid)).unwrap(), named("a")), (None, None));
    let again = store(5, "a", 5);
    let mut batch = to.batch();
    batch.put_store(&again).unwrap();
    batch.put(again.id, rev(5), &quorate_core::model::Tuple::unqualified(key("doc:a#viewer@user:x"))).unwrap();
    batch.commit(rev(5)).unwrap();
    assert_eq!(named("a"), Some(again.clone()), "the name is free again");
    assert_eq!(names(None, 9), ["a", "b", "bb"]);
    assert_eq!(all(&*to.view(again.id, rev(5)).unwrap()).len(), 1);
}
