//! Tests that the in-memory graph in front of the database changes no answer, whenever it is loaded and whatever
//! happens meanwhile.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use proptest::prelude::*;
use quorate_core::model::{
    CaveatUse, Language, ObjectRef, Qualifiers, RelationName, Revision, StoreId, StoreName, StoreRecord, StoreUlid,
    SubjectFilter, SubjectRef, TimestampMs, Tuple, TupleFilter, TupleKey, TupleUpdate, UpdateKind,
};

use super::Graphs;
use crate::store::{
    ChangeRecord, CheckpointStore, MemoryStore, Probe, ProbeHint, ReadView, RocksStore, StateBatch, StateStore,
    StoreChange, StoreError, StoreOptions, SubjectRow, TupleReader,
};

const OTHER: StoreId = StoreId::new(7);
const MAX_GRAPH_BYTES: usize = 64 << 20;

fn rev(index: u64) -> Revision {
    Revision::new(index)
}

struct GraphedStore<S> {
    state: S,
    graphs: Arc<Graphs>,
}

impl<S: StateStore> GraphedStore<S> {
    fn fill(&self, goes_on: &dyn Fn() -> bool) -> bool {
        self.graphs.fill_next(&self.state, goes_on).unwrap()
    }

    fn fill_all(&self) {
        while self.fill(&|| true) {}
    }

    fn view(&self, id: StoreId, at: Revision) -> Arc<dyn ReadView> {
        self.graphs.view_over(id, self.state.view(id, at).unwrap())
    }

    fn is_held(&self, id: StoreId) -> bool {
        self.graphs.view(id, self.state.applied()).is_some()
    }
}

fn graphed<S: StateStore>(state: S, bytes: usize) -> GraphedStore<S> {
    let graphs = Graphs::follow(&state, bytes, Box::new(|| ()));
    GraphedStore { state, graphs }
}

/// Relationships by number, close to one another.
fn key(number: usize) -> TupleKey {
    let subjects =
        [("user", "a", ""), ("user", "b", ""), ("user", "*", ""), ("team", "a", "member"), ("team", "b", "")];
    let resources = [("doc", "a"), ("doc", "b"), ("team", "a")];
    let relations = ["viewer", "member"];
    let (of, id, relation) = subjects[number % 5];
    let (resource_type, resource_id) = resources[number / 5 % 3];
    TupleKey {
        resource: ObjectRef::new(resource_type, resource_id).unwrap(),
        relation: RelationName::new(relations[number / 15 % 2]).unwrap(),
        subject: SubjectRef::new(of, id, relation).unwrap(),
    }
}

const KEYS: usize = 30;

/// One entry of the log: whether it is for the other store, and its changes: the number of a relationship, and how it
/// is written, or `None` to delete it.
type Entry = (bool, Vec<(usize, Option<u8>)>);

fn entry() -> impl Strategy<Value = Entry> {
    let change = (0..KEYS, prop::option::weighted(0.7, 0..3_u8));
    (prop::bool::weighted(0.2), prop::collection::vec(change, 0..8))
}

/// Applies entries as one batch, like the log: changes without effect are left out of the store and the changelog.
fn write<S: StateStore>(store: &S, entries: &[Entry]) {
    let mut at = store.applied();
    let mut batch = store.batch();
    for (elsewhere, changes) in entries {
        at = rev(at.index() + 1);
        let id = if *elsewhere { OTHER } else { StoreId::DEFAULT };
        let reports_at_once = at.index().is_multiple_of(3);
        let mut updates = Vec::new();
        for (number, way) in changes {
            let key = key(*number);
            let qualifiers = way.map(|way| Qualifiers {
                caveat: (way == 1).then(|| CaveatUse { name: "if_it".into(), context_json: String::new() }),
                expires_at: (way == 2).then_some(TimestampMs(5)),
            });
            if batch.lookup(id, &key).unwrap() == qualifiers {
                continue;
            }
            let (kind, tuple) = match qualifiers {
                Some(qualifiers) => (UpdateKind::Touch, Tuple { key, qualifiers }),
                None => (UpdateKind::Delete, Tuple::unqualified(key)),
            };
            match kind {
                _ if reports_at_once => {
                    let qualifiers = way.is_some().then_some(&tuple.qualifiers);
                    batch.put_unreported(id, at, &tuple.key, qualifiers, None).unwrap()
                }
                UpdateKind::Create | UpdateKind::Touch | UpdateKind::CreateValue | UpdateKind::TouchValue => {
                    batch.put(id, at, &tuple).unwrap()
                }
                UpdateKind::Delete if at.index().is_multiple_of(2) => batch.delete(id, at, &tuple.key).unwrap(),
                UpdateKind::Delete => batch.delete_all(id, at, vec![tuple.key.clone()]).unwrap(),
            }
            updates.push(TupleUpdate { kind, tuple });
        }
        let change = ChangeRecord { updates, ..ChangeRecord::default() };
        batch.put_change(id, at, &change).unwrap();
        if reports_at_once {
            batch.report(id, at, StoreChange::Updates(change.updates));
        }
    }
    batch.commit(at).unwrap();
}

/// All answers of a reader, whether the graph can give them or not.
fn answers(view: &dyn TupleReader) -> Vec<String> {
    let mut reported = Vec::new();
    let mut aims = HashMap::new();
    for key in (0..KEYS).map(key) {
        let found = view.lookup(&key).unwrap();
        let member = (key.resource.object_type.clone(), key.relation.clone(), key.subject.clone());
        let aim = aims.entry(member).or_insert(ProbeHint::Unknown);
        assert_eq!(view.probe(Probe::of(&key), aim).unwrap(), found, "{key} by {aim:?}");
        reported.push(format!("{key}: {found:?}"));
        let mut subjects = Vec::new();
        let visit = &mut |row: SubjectRow<'_>| {
            // Not all views have the id in memory.
            let SubjectRow { subject_type, subject_id, known_id, subject_relation, qualifiers } = row;
            assert!(known_id.is_none_or(|id| id.as_str() == subject_id), "{row:?}");
            subjects.push(format!("{subject_type}:{subject_id}#{subject_relation:?} {qualifiers:?}"));
            ControlFlow::Continue(())
        };
        view.subjects(&key.resource, &key.relation, visit).unwrap();
        reported.push(format!("{key}: {subjects:?}"));
        let on_type = TupleFilter { resource_type: Some(key.resource.object_type.clone()), ..TupleFilter::default() };
        let of_relation = TupleFilter { relation: Some(key.relation.clone()), ..on_type.clone() };
        let named = TupleFilter { subject: Some(SubjectFilter::exactly(&key.subject)), ..of_relation.clone() };
        let object = TupleFilter { resource_id: Some(key.resource.object_id.clone()), ..of_relation.clone() };
        for filter in [on_type, of_relation, named, object] {
            let mut rows = Vec::new();
            let visit = &mut |row| {
                rows.push(row);
                ControlFlow::Continue(())
            };
            view.scan(&filter, None, visit).unwrap();
            reported.push(format!("{filter:?}: {rows:?}"));
        }
    }
    reported
}

fn agree<S: StateStore>(store: &GraphedStore<S>) {
    for id in [StoreId::DEFAULT, OTHER] {
        for at in store.state.oldest().index()..=store.state.applied().index() {
            let expected = answers(&*store.state.view(id, rev(at)).unwrap().tuples());
            assert_eq!(answers(&*store.view(id, rev(at)).tuples()), expected, "at {at}");
        }
    }
}

/// Adds a second store.
fn begun<S: StateStore>(store: &S) -> StoreRecord {
    let other = StoreRecord {
        id: OTHER,
        ulid: StoreUlid::new(TimestampMs(1), 1),
        name: StoreName::new("other").unwrap(),
        label: String::new(),
        language: Language::Spicedb,
        created_at: rev(1),
    };
    let mut batch = store.batch();
    batch.put_store(&other).unwrap();
    batch.commit(rev(1)).unwrap();
    other
}

fn check(batches: &[Vec<Entry>], fill_at: usize, meanwhile: &[Vec<Entry>], bytes: usize) {
    let store = graphed(MemoryStore::new(), bytes);
    begun(&store.state);
    let later = RefCell::new(meanwhile.iter());
    for (number, entries) in batches.iter().enumerate() {
        write(&store.state, entries);
        if number == fill_at {
            store.graphs.fill_soon(StoreId::DEFAULT);
            store.graphs.fill_soon(OTHER);
            // Called between any two steps: what is written then must not be missed.
            let goes_on = || {
                if let Some(entries) = later.borrow_mut().next() {
                    write(&store.state, entries);
                }
                true
            };
            while store.fill(&goes_on) {}
            assert!(store.is_held(StoreId::DEFAULT) && store.is_held(OTHER));
        }
        agree(&store);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 16, ..ProptestConfig::default() })]

    #[test]
    fn the_graph_changes_no_answer(
        batches in prop::collection::vec(prop::collection::vec(entry(), 0..4), 1..5),
        meanwhile in prop::collection::vec(prop::collection::vec(entry(), 0..4), 0..6),
        fill_at in 0..5_usize,
    ) {
        check(&batches, fill_at, &meanwhile, MAX_GRAPH_BYTES);
    }
}

fn some(numbers: std::ops::Range<usize>) -> Vec<Entry> {
    numbers.map(|number| (number % 4 == 0, vec![(number % KEYS, Some(0))])).collect()
}

#[test]
fn tuples_beyond_the_graphs_budget_are_read_from_the_store() {
    let mut held = Vec::new();
    for bytes in [1 << 10, 20 << 10, 24 << 10, 28 << 10, 40 << 10] {
        let store = graphed(MemoryStore::new(), bytes);
        begun(&store.state);
        write(&store.state, &some(0..60));
        store.graphs.fill_soon(StoreId::DEFAULT);
        store.fill_all();
        agree(&store);
        write(&store.state, &some(7..50));
        agree(&store);
        store.fill_all();
        let [taken, relationships] = store.graphs.size();
        held.push(relationships);
        assert!(taken <= bytes);
    }
    assert!(held[0] == 0 && held[4] > 0, "{held:?}");
}

#[test]
fn a_graph_with_no_budget_holds_nothing() {
    let store = graphed(MemoryStore::new(), 0);
    begun(&store.state);
    write(&store.state, &some(0..30));
    store.graphs.fill_soon(StoreId::DEFAULT);
    agree(&store);
    assert!(!store.fill(&|| true));
    assert_eq!(store.graphs.size(), [0, 0]);
}

#[test]
fn a_cancelled_load_of_the_graph_is_abandoned() {
    let store = graphed(MemoryStore::new(), MAX_GRAPH_BYTES);
    begun(&store.state);
    write(&store.state, &some(0..30));
    store.graphs.fill_soon(StoreId::DEFAULT);
    assert!(!store.fill(&|| false));
    assert!(!store.is_held(StoreId::DEFAULT));
    store.fill_all();
    assert!(store.is_held(StoreId::DEFAULT));
}

#[test]
fn a_deleted_store_leaves_nothing() {
    let store = graphed(MemoryStore::new(), MAX_GRAPH_BYTES);
    let other = begun(&store.state);
    write(&store.state, &some(0..60));
    let held = |store: &GraphedStore<MemoryStore>| store.graphs.size()[1];
    for id in [StoreId::DEFAULT, OTHER] {
        store.graphs.fill_soon(id);
        store.fill_all();
    }
    let all = held(&store);
    let mut batch = store.state.batch();
    let at = rev(store.state.applied().index() + 1);
    batch.delete_store(at, &other).unwrap();
    batch.commit(at).unwrap();
    assert!(held(&store) < all && held(&store) > 0);
    // Asking for its graph again brings nothing back.
    drop(store.view(OTHER, at));
    store.fill_all();
    assert!(!store.is_held(OTHER) && store.is_held(StoreId::DEFAULT));
}

#[test]
fn the_memory_of_a_deleted_store_is_freed_without_waiting_for_another() {
    let (woken, told) = std::sync::mpsc::channel();
    let wake = Box::new(move || woken.send(()).unwrap());
    let state = MemoryStore::new();
    let store = GraphedStore { graphs: Graphs::follow(&state, MAX_GRAPH_BYTES, wake), state };
    let other = begun(&store.state);
    store.graphs.fill_soon(OTHER);
    store.fill_all();
    assert!(store.is_held(OTHER) && told.try_iter().count() > 0);
    let mut batch = store.state.batch();
    batch.delete_store(rev(2), &other).unwrap();
    batch.commit(rev(2)).unwrap();
    assert_eq!(told.try_iter().count(), 1);
}

/// A node that was away installs the state of one that is ahead.
#[test]
fn an_installed_snapshot_is_seen_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let open = |name: &str| RocksStore::open(&dir.path().join(name), StoreOptions::default()).unwrap();
    let store = graphed(open("here"), MAX_GRAPH_BYTES);
    let ahead = open("there");
    begun(&store.state);
    begun(&ahead);
    write(&store.state, &some(0..10));
    write(&ahead, &some(0..10));
    write(&ahead, &some(10..40));
    store.fill_all();
    agree(&store);
    store.fill_all();
    assert!(store.is_held(StoreId::DEFAULT));
    let before = store.view(StoreId::DEFAULT, store.state.applied());
    let shown = answers(&*before.tuples());
    let files = dir.path().join("files");
    ahead.checkpoint(&files).unwrap();
    store.state.install(&files).unwrap();
    assert!(!store.is_held(StoreId::DEFAULT));
    agree(&store);
    store.fill_all();
    assert!(store.is_held(StoreId::DEFAULT));
    agree(&store);
    write(&store.state, &some(5..25));
    agree(&store);
    assert_eq!(answers(&*before.tuples()), shown, "a view stays as it is");
    assert!(matches!(store.state.view(StoreId::DEFAULT, rev(9_999)), Err(StoreError::NotApplied { .. })));
}

#[test]
fn the_old_states_of_all_graphs_share_one_limit() {
    let store = graphed(MemoryStore::new(), MAX_GRAPH_BYTES);
    begun(&store.state);
    store.graphs.fill_soon(StoreId::DEFAULT);
    store.graphs.fill_soon(OTHER);
    store.fill_all();
    (0..10).for_each(|number| write(&store.state, &[(true, vec![(number, Some(0))])]));
    let held_states = || (1..=11).filter(|at| store.graphs.view(OTHER, rev(*at)).is_some()).count();
    assert_eq!(held_states(), 11);
    for number in 0..super::graphs::MAX_OLD_STATES {
        write(&store.state, &[(false, vec![(0, (number % 2 == 0).then_some(0))])]);
    }
    assert_eq!(held_states(), 1);
    let at = store.state.applied();
    assert!(store.is_held(OTHER) && store.graphs.view(StoreId::DEFAULT, rev(at.index() - 1)).is_some());
    for at in [rev(5), at] {
        assert_eq!(answers(&*store.view(OTHER, at).tuples()), answers(&*store.state.view(OTHER, at).unwrap().tuples()));
    }
}

#[test]
fn the_deleted_ids_of_one_store_do_not_displace_the_graph_of_another() {
    let store = graphed(MemoryStore::new(), 1 << 20);
    begun(&store.state);
    store.graphs.fill_soon(StoreId::DEFAULT);
    store.graphs.fill_soon(OTHER);
    store.fill_all();
    let write_new_id = |id: StoreId| {
        let at = rev(store.state.applied().index() + 1);
        let key = TupleKey { resource: ObjectRef::new("doc", &format!("{:0300}", at.index())).unwrap(), ..key(0) };
        let mut batch = store.state.batch();
        batch.put(id, at, &Tuple::unqualified(key.clone())).unwrap();
        if id == OTHER {
            batch.delete(id, at, &key).unwrap();
        }
        batch.commit(at).unwrap();
    };
    (0..2_000).for_each(|_| write_new_id(OTHER));
    assert!(store.is_held(OTHER));
    (0..1_500).for_each(|_| write_new_id(StoreId::DEFAULT));
    assert!(store.is_held(StoreId::DEFAULT) && !store.is_held(OTHER));
}

#[test]
fn a_graph_that_found_no_room_is_filled_once_there_is_room() {
    const BUDGET: usize = 1 << 20;
    let store = graphed(MemoryStore::new(), BUDGET);
    let other = begun(&store.state);
    store.graphs.fill_soon(OTHER);
    store.fill_all();
    let next = || rev(store.state.applied().index() + 1);
    while store.graphs.bytes() <= BUDGET / 8 * 7 {
        let at = next();
        let key = TupleKey { resource: ObjectRef::new("doc", &format!("{:0900}", at.index())).unwrap(), ..key(0) };
        let mut batch = store.state.batch();
        batch.put(OTHER, at, &Tuple::unqualified(key)).unwrap();
        batch.commit(at).unwrap();
    }
    write(&store.state, &[(false, vec![(0, Some(0))])]);
    store.graphs.fill_soon(StoreId::DEFAULT);
    store.fill_all();
    assert!(store.is_held(OTHER));
    let at = next();
    let mut batch = store.state.batch();
    batch.delete_store(at, &other).unwrap();
    batch.commit(at).unwrap();
    assert!(!store.is_held(StoreId::DEFAULT));
    store.fill_all();
    assert!(store.is_held(StoreId::DEFAULT) && !store.fill(&|| true));
}

/// Stores whose relationships have ids of 500 bytes, so that few ids fill a budget.
impl GraphedStore<MemoryStore> {
    fn create(&self, number: u8) -> StoreId {
        let at = rev(self.state.applied().index() + 1);
        let record = StoreRecord {
            id: StoreId::new(100 + u32::from(number)),
            ulid: StoreUlid::new(TimestampMs(1), number.into()),
            name: StoreName::new(&format!("tenant-{number}")).unwrap(),
            label: String::new(),
            language: Language::Spicedb,
            created_at: at,
        };
        let mut batch = self.state.batch();
        batch.put_store(&record).unwrap();
        batch.commit(at).unwrap();
        record.id
    }

    /// Gives `users` viewers to each of the documents `added`, and takes them from the documents `deleted`.
    fn replace(&self, id: StoreId, users: usize, added: Range<usize>, deleted: Range<usize>) {
        let keys = |documents: Range<usize>| {
            documents.flat_map(move |document| {
                (0..users).map(move |user| TupleKey {
                    resource: ObjectRef::new("doc", &format!("{document:0500}")).unwrap(),
                    subject: SubjectRef::new("user", &user.to_string(), "").unwrap(),
                    ..key(0)
                })
            })
        };
        let at = rev(self.state.applied().index() + 1);
        let mut batch = self.state.batch();
        keys(added).for_each(|key| batch.put(id, at, &Tuple::unqualified(key)).unwrap());
        keys(deleted).for_each(|key| batch.delete(id, at, &key).unwrap());
        batch.commit(at).unwrap();
    }

    fn fill_store(&self, id: StoreId) {
        self.graphs.fill_soon(id);
        self.fill_all();
    }
}

#[test]
fn dead_ids_keep_none_of_many_busy_stores_out_of_memory() {
    const BUDGET: usize = 2 << 20;
    // With several users, the live relationships share their ids, and outnumber the dead ones.
    for users in [1, 8] {
        let store = graphed(MemoryStore::new(), BUDGET);
        let ids: Vec<StoreId> = (1..=16).map(|number| store.create(number)).collect();
        for id in &ids {
            store.replace(*id, users, 0..40, 0..0);
            store.fill_store(*id);
        }
        // Together, the dead ids take twice the budget.
        for first in (0..540).step_by(20) {
            for id in &ids {
                store.replace(*id, users, first + 40..first + 60, first..first + 20);
                store.fill_all();
            }
            let [bytes, relationships] = store.graphs.size();
            assert_eq!(relationships, 16 * 40 * users, "after {first} documents with {users} users");
            assert!(bytes <= BUDGET && ids.iter().all(|id| store.is_held(*id)));
        }
    }
}

#[test]
fn a_new_store_gets_the_room_of_dead_ids_but_not_that_of_live_ones() {
    // The budget holds about 3,800 documents.
    for (live, dead, new, is_admitted) in [(500, 2_500, 1_000, true), (2_200, 600, 1_800, false)] {
        let store = graphed(MemoryStore::new(), 2 << 20);
        let (old, newcomer) = (store.create(1), store.create(2));
        store.fill_store(old);
        store.replace(old, 1, 0..live + dead, live..live + dead);
        store.replace(newcomer, 1, 0..new, 0..0);
        store.fill_store(newcomer);
        assert_eq!(store.graphs.size()[1], if is_admitted { live + new } else { live });
        assert!(store.is_held(old));
    }
}

#[test]
fn a_busy_graph_with_few_dead_ids_is_not_filled_again_for_another() {
    let store = graphed(MemoryStore::new(), 2 << 20);
    let (old, newcomer) = (store.create(1), store.create(2));
    store.fill_store(old);
    store.replace(old, 1, 0..2_500, 0..100);
    let before = store.state.applied();
    store.replace(newcomer, 1, 0..1_800, 0..0);
    store.fill_store(newcomer);
    assert_eq!(store.graphs.size()[1], 2_400);
    assert!(store.graphs.view(old, before).is_some(), "a new graph has no earlier state");
}
