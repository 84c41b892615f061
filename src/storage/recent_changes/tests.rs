//! Tests which log entries a `TrackedView` counts as changes to the tuples that were read through it.

use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::model::{
    ObjectRef, RelationName, Revision, StoreId, SubjectFilter, SubjectRef, Tuple, TupleFilter, TupleKey,
};

use super::record::MAX_TUPLES_OF_COMMIT;
use super::*;
use crate::store::{MemoryStore, Probe, ProbeHint, ReadView, StateBatch, StateStore, TupleReader};

const STORE: StoreId = StoreId::DEFAULT;

fn key(document: &str, relation: &str, user: &str) -> TupleKey {
    TupleKey {
        resource: ObjectRef::new("document", document).unwrap(),
        relation: RelationName::new(relation).unwrap(),
        subject: SubjectRef::new("user", user, "").unwrap(),
    }
}

/// Writes `keys` as the next entry, and returns its index.
fn put(state: &MemoryStore, store: StoreId, keys: impl IntoIterator<Item = TupleKey>) -> u64 {
    let at = Revision::new(state.applied().index() + 1);
    let mut batch = state.batch();
    keys.into_iter().for_each(|key| batch.put(store, at, &Tuple::unqualified(key)).unwrap());
    batch.commit(at).unwrap();
    at.index()
}

fn tracked(state: &MemoryStore, record: &Arc<RecentChanges>) -> TrackedView {
    TrackedView::new(state.view(STORE, state.applied()).unwrap(), STORE, Arc::clone(record))
}

fn since(view: &TrackedView, read: impl FnOnce(&dyn TupleReader)) -> u64 {
    read(&*view.tuples());
    view.unchanged_since().index()
}

fn look_up(key: TupleKey) -> impl FnOnce(&dyn TupleReader) {
    move |reader| drop(reader.lookup(&key).unwrap())
}

fn by_subject(key: &TupleKey) -> TupleFilter {
    TupleFilter {
        resource_type: Some(key.resource.object_type.clone()),
        relation: Some(key.relation.clone()),
        subject: Some(SubjectFilter::exactly(&key.subject)),
        ..TupleFilter::default()
    }
}

#[test]
fn every_way_to_read_depends_on_its_own_relation_and_on_no_other() {
    let state = MemoryStore::default();
    let record = RecentChanges::follow(&state, None);
    let of_plan = put(&state, STORE, [key("plan", "viewer", "amy")]);
    let of_tom = put(&state, STORE, [key("notes", "viewer", "tom")]);
    put(&state, STORE, [key("plan", "owner", "tom"), key("other", "viewer", "eve")]);
    let newest = put(&state, StoreId::new(2), [key("plan", "viewer", "tom")]);
    let since = |read: &dyn Fn(&dyn TupleReader)| since(&tracked(&state, &record), read);
    let asked = key("plan", "viewer", "tom");
    let TupleKey { resource, relation, subject } = &asked;

    assert_eq!(since(&|_| {}), 0);
    assert_eq!(since(&|it| drop(it.lookup(&asked))), of_plan);
    assert_eq!(since(&|it| drop(it.probe(Probe::of(&asked), &mut ProbeHint::Unknown))), of_plan);
    assert_eq!(since(&|it| drop(it.subjects(resource, relation, &mut |_| ControlFlow::Break(())))), of_plan);
    let user = &subject.object.object_type;
    let typed = since(&|it| drop(it.subjects_of_type(resource, relation, user, &mut |_| ControlFlow::Break(()))));
    assert_eq!(typed, of_plan);

    let reverse = by_subject(&asked);
    let forward = TupleFilter { resource_id: Some(resource.object_id.clone()), subject: None, ..reverse.clone() };
    let wide = [TupleFilter { subject: None, ..reverse.clone() }, TupleFilter { relation: None, ..forward.clone() }];
    for (filter, expected) in [(&forward, of_plan), (&reverse, of_tom), (&wide[0], newest), (&wide[1], newest)] {
        assert_eq!(since(&|it| drop(it.scan(filter, None, &mut |_| ControlFlow::Break(())))), expected);
        assert_eq!(since(&|it| drop(it.scan_lent(filter, None, 9, &mut |_| ControlFlow::Break(())))), expected);
        assert_eq!(since(&|it| drop(it.scan_if_few(filter, 9, &mut |_| ControlFlow::Break(())))), expected);
    }

    let view = tracked(&state, &record);
    view.metadata().schema().unwrap();
    assert_eq!(view.unchanged_since(), Revision::ZERO);
    view.metadata().last_change(&asked, view.revision()).unwrap();
    assert_eq!(view.unchanged_since().index(), newest);
}

#[test]
fn a_deletion_is_a_change_and_a_later_change_hides_no_earlier_one() {
    let state = MemoryStore::default();
    let record = RecentChanges::follow(&state, None);
    let plan = key("plan", "viewer", "amy");
    let deleted = Revision::new(put(&state, STORE, [plan.clone()]) + 1);
    let mut batch = state.batch();
    batch.delete(STORE, deleted, &plan).unwrap();
    batch.commit(deleted).unwrap();
    let shown = put(&state, STORE, []);
    assert_eq!(since(&tracked(&state, &record), look_up(plan.clone())), deleted.index());
    let view = tracked(&state, &record);
    put(&state, STORE, [plan.clone()]);
    assert_eq!(since(&view, look_up(plan)), shown);
}

#[test]
fn entries_without_a_record_concern_every_read() {
    let state = MemoryStore::default();
    let before_start = put(&state, STORE, [key("plan", "viewer", "amy")]);
    let record = RecentChanges::follow(&state, None);
    let untouched = || since(&tracked(&state, &record), look_up(key("untouched", "viewer", "tom")));
    put(&state, STORE, []);
    assert_eq!(untouched(), before_start);

    let many = put(&state, STORE, (0..=MAX_TUPLES_OF_COMMIT).map(|id| key(&id.to_string(), "viewer", "amy")));
    put(&state, STORE, []);
    assert_eq!(untouched(), many);

    // The record is no longer told of commits.
    RecentChanges::follow(&state, None);
    let untold = put(&state, STORE, []);
    assert_eq!(untouched(), untold);
}

#[test]
fn a_hundred_changes_of_other_documents_are_rarely_mistaken() {
    let state = MemoryStore::default();
    let record = RecentChanges::follow(&state, None);
    let of = |id: usize| key(&format!("d{id}"), "viewer", &format!("u{id}"));
    let stable = put(&state, STORE, (0..10_000).map(of));
    put(&state, STORE, (0..100).map(of));
    let mistaken = (100..10_000).filter(|id| since(&tracked(&state, &record), look_up(of(*id))) > stable).count();
    assert!(mistaken <= 5, "{mistaken}");
}
