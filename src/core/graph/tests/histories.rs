//! Applies random sequences of writes to the in-memory graph and to `MemoryStore`. At each revision, the graph must
//! agree with the store, or report that it does not hold the data.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use proptest::prelude::*;

use super::{Fed, key, qualifiers, rev};
use crate::graph::{GraphRevision, GraphView, RelationSet, UsedIds};
use crate::model::{
    ObjectRef, Qualifiers, RelationName, StoreId, SubjectFilter, SubjectRef, SubjectRelationFilter, TraitFilter, Tuple,
    TupleFilter, TupleKey, TypeName,
};
use crate::store::{MemoryStore, Probe, ProbeHint, StateBatch, StateStore, StoreError, TupleReader, TupleRow};

const STORE: StoreId = StoreId::DEFAULT;

/// All possible relationships. Types and both ends share ids, and groups have several kinds.
fn universe() -> Vec<TupleKey> {
    let subjects = ["user:a", "user:b", "user:ab", "user:*", "team:a", "team:a#member", "team:b#member", "user:c"];
    let resources = ["doc:a", "doc:b", "doc:ab", "team:b"];
    let relations = ["viewer", "banned", "member"];
    let of =
        |resource: &str| relations.map(|relation| subjects.map(|subject| format!("{resource}#{relation}@{subject}")));
    resources.into_iter().flat_map(of).flatten().map(|text| key(&text)).collect()
}

/// A write of a relationship by its number: `None` deletes it, a number chooses its qualifiers. `true` begins a
/// revision.
type Write = (prop::sample::Index, Option<u8>, bool);

fn history() -> impl Strategy<Value = Vec<Vec<Write>>> {
    let way = prop_oneof![2 => Just(None), 5 => Just(Some(0)), 1 => (1..4_u8).prop_map(Some)];
    let write = (any::<prop::sample::Index>(), way, any::<bool>());
    prop::collection::vec(prop::collection::vec(write, 0..40), 1..12)
}

fn scope() -> impl Strategy<Value = RelationSet> {
    let relation = |of: &str, name: &str| (TypeName::new(of).unwrap(), RelationName::new(name).unwrap());
    let some: BTreeSet<_> = [relation("doc", "banned"), relation("team", "member")].into();
    prop_oneof![3 => Just(RelationSet::all()), 1 => Just(RelationSet::AllBut(some.clone())), 1 => Just(RelationSet::Only(some))]
}

/// What is visited, or `None` where it is not held. Then nothing may have been visited.
fn held<T>(read: impl FnOnce(&mut Vec<T>) -> Result<(), StoreError>) -> Option<Vec<T>> {
    let mut found = Vec::new();
    match read(&mut found) {
        Ok(()) => Some(found),
        Err(StoreError::NotInMemory) => {
            assert!(found.is_empty(), "it said something of what it does not hold");
            None
        }
        Err(other) => panic!("{other}"),
    }
}

type Subject = (String, String, Option<String>, Qualifiers);

fn subjects(view: &dyn TupleReader, at: &TupleKey, of_type: Option<&TypeName>) -> Option<Vec<Subject>> {
    held(|found| {
        let visit = &mut |row: crate::store::SubjectRow<'_>| {
            let relation = row.subject_relation.map(str::to_owned);
            assert!(row.known_id.is_some_and(|id| id.as_str() == row.subject_id), "{row:?}");
            found.push((row.subject_type.to_owned(), row.subject_id.to_owned(), relation, row.qualifiers.clone()));
            ControlFlow::Continue(())
        };
        match of_type {
            Some(of_type) => view.subjects_of_type(&at.resource, &at.relation, of_type, visit),
            None => view.subjects(&at.resource, &at.relation, visit),
        }
    })
}

fn scanned(view: &dyn TupleReader, filter: &TupleFilter, after: Option<&TupleKey>) -> Option<Vec<TupleRow>> {
    held(|found| {
        view.scan(filter, after, &mut |row| {
            found.push(row);
            ControlFlow::Continue(())
        })
    })
}

/// The same, of rows that are lent.
fn lent(view: &dyn TupleReader, filter: &TupleFilter, after: Option<&TupleKey>) -> Option<Vec<TupleRow>> {
    held(|found| {
        let visit = &mut |row: &TupleRow| {
            found.push(row.clone());
            ControlFlow::Continue(())
        };
        view.scan_lent(filter, after, usize::MAX, visit).map(drop)
    })
}

/// The same, a few rows at a time.
fn in_pieces(view: &dyn TupleReader, filter: &TupleFilter, rows: usize) -> Vec<TupleRow> {
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let visit = &mut |row| {
            found.push(row);
            ControlFlow::Continue(())
        };
        after = view.scan_some(filter, after.as_ref(), rows, visit).unwrap();
        if after.is_none() {
            return found;
        }
    }
}

/// Filters of each kind that match a relationship, each with whether it fixes enough to be answered.
fn filters(TupleKey { resource, relation, subject }: &TupleKey) -> Vec<(TupleFilter, bool)> {
    let ObjectRef { object_type, object_id } = resource;
    let on_type = TupleFilter { resource_type: Some(object_type.clone()), ..TupleFilter::default() };
    let of_relation = TupleFilter { relation: Some(relation.clone()), ..on_type.clone() };
    let on_object = TupleFilter { resource_id: Some(object_id.clone()), ..of_relation.clone() };
    let exactly = SubjectFilter::exactly(subject);
    let with = |relation| SubjectFilter { relation, ..exactly.clone() };
    let concrete = with(SubjectRelationFilter::Concrete);
    let any = with(SubjectRelationFilter::Any);
    let of_type = SubjectFilter { subject_id: None, ..any.clone() };
    let naming = |filter: &TupleFilter, subject: &SubjectFilter| TupleFilter {
        subject: Some(subject.clone()),
        ..filter.clone()
    };
    let plain = TupleFilter { traits: Some(TraitFilter::default()), ..on_object.clone() };
    let prefix = TupleFilter { resource_id_prefix: Some("a".to_owned()), ..of_relation.clone() };
    vec![
        (naming(&on_object, &exactly), true),
        (naming(&on_object, &concrete), true),
        (naming(&on_object, &any), true),
        (naming(&on_object, &of_type), true),
        (naming(&of_relation, &exactly), true),
        (naming(&of_relation, &concrete), true),
        (naming(&on_object, &SubjectFilter { subject_id: None, ..exactly.clone() }), true),
        (naming(&on_object, &SubjectFilter { subject_id: None, ..concrete.clone() }), true),
        (naming(&TupleFilter { resource_id: None, ..plain.clone() }, &exactly), true),
        (plain, true),
        (on_object, true),
        (naming(&of_relation, &any), false),
        (naming(&of_relation, &of_type), false),
        (naming(&on_type, &exactly), false),
        (naming(&TupleFilter::default(), &exactly), false),
        (naming(&prefix, &exactly), false),
        (prefix, false),
        (of_relation, false),
        (on_type, false),
        (TupleFilter::default(), false),
    ]
}

fn agree(graph: &GraphView, scope: &RelationSet, store: &MemoryStore) {
    let model = store.read(STORE, graph.revision()).unwrap();
    let universe = universe();
    let mut asked = BTreeSet::new();
    let mut aims = BTreeMap::new();
    for (number, key) in universe.iter().enumerate() {
        let is_held = scope.holds(&key.resource.object_type, &key.relation);
        match graph.lookup(key) {
            Ok(found) => assert_eq!((found, true), (model.lookup(key).unwrap(), is_held), "{key}"),
            Err(error) => assert!(matches!(error, StoreError::NotInMemory) && !is_held, "{key}: {error}"),
        }
        // One resource after another, with what was found out about the relation and the subject.
        let aim = aims.entry((&key.resource.object_type, &key.relation, &key.subject)).or_insert(ProbeHint::Unknown);
        match graph.probe(Probe::of(key), aim) {
            Ok(found) => assert_eq!((found, true), (model.lookup(key).unwrap(), is_held), "{key} by {aim:?}"),
            Err(error) => assert!(matches!(error, StoreError::NotInMemory) && !is_held, "{key}: {error}"),
        }
        let SubjectRef { object, relation } = &key.subject;
        if asked.insert((key.resource.clone(), key.relation.clone())) {
            let of_type = Some(&object.object_type);
            for of_type in [None, of_type] {
                let expected = subjects(&model, key, of_type).filter(|_| is_held);
                assert_eq!(subjects(graph, key, of_type), expected, "{key} {of_type:?}");
            }
        }
        // Scans with each kind of filter: from the beginning, after the relationship itself, and after another one.
        if !(number + graph.revision().index() as usize).is_multiple_of(7) {
            continue;
        }
        for (filter, fixes_enough) in filters(key) {
            let after = &universe[(number * 31 + relation.iter().count()) % universe.len()];
            for after in [None, Some(key), Some(after)] {
                let expected = scanned(&model, &filter, after).filter(|_| is_held && fixes_enough);
                assert_eq!(scanned(graph, &filter, after), expected, "{filter:?} after {after:?}");
                assert_eq!(lent(graph, &filter, after), expected, "{filter:?} after {after:?}, lent");
            }
            if is_held && fixes_enough {
                let expected = scanned(&model, &filter, None).unwrap();
                assert_eq!(in_pieces(graph, &filter, 1 + number % 3), expected, "{filter:?} in pieces");
                let few =
                    |view: &dyn TupleReader| view.scan_if_few(&filter, 2, &mut |_| ControlFlow::Continue(())).unwrap();
                assert_eq!(few(graph), few(&model), "{filter:?}, if few");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 24, ..ProptestConfig::default() })]

    /// Compares views when they are made, again after all writes, and as rebuilt graphs.
    #[test]
    fn views_agree_with_the_store(history in history(), scope in scope(), fill in 0..4_usize, pack in any::<bool>()) {
        let store = MemoryStore::new();
let mut fed = Fed::new(scope.clone());
let universe = universe();
        let mut at = 1;
let mut views = Vec::new();
let mut firsts = None;
        for (number, writes) in history.iter().enumerate() {
            let mut batch = store.batch();
            let before = at;
            for (which, way, next) in writes {
                at += u64::from(*next);
                let key = which.get(&universe).clone();
                let now = way.map(qualifiers);
                // As the log is applied: what changes nothing is not written.
                if batch.lookup(STORE, &key).unwrap() == now {
                    continue;
                }
                match now {
                    Some(qualifiers) => {
                        let tuple = Tuple { key, qualifiers };
                        batch.put(STORE, rev(at), &tuple).unwrap();
                        fed.writer.put(rev(at), &tuple).unwrap();
                    }
                    None => {
                        batch.delete(STORE, rev(at), &key).unwrap();
                        fed.writer.delete(rev(at), &key);
                    }
                }
            }
            batch.commit(rev(at)).unwrap();
            if number < fill {
                at += 1;
                continue; // It is being filled: nothing can be read.
            }
            if pack && firsts.is_none() {
                // As a node fills it: from the store's own scan.
                fed = Fed::new(scope.clone());
                for row in scanned(&store.read(STORE, rev(at)).unwrap(), &TupleFilter::default(), None).unwrap() {
                    fed.writer.load(row.written_at, &row.tuple).unwrap();
                }
            }
            if pack {
                fed.writer.pack();
            }
            fed.publish(rev(at));
            firsts.get_or_insert(at);
            prop_assert!(fed.writer.graph().view(rev(at + 1)).is_err());
            // The latest is always held; an earlier one may be.
            agree(&fed.view(rev(at)), &scope, &store);
            for earlier in before..at {
                if let Ok(view) = fed.writer.graph().view(rev(earlier)) {
                    prop_assert!(firsts.is_some_and(|first| first <= earlier));
                    agree(&view, &scope, &store);
                }
            }
            views.push(fed.view(rev(at)));
            at += 1;
        }
        for view in &views {
            agree(view, &scope, &store);
            prop_assert!(fed.writer.graph().view(view.revision()).is_ok(), "some states are kept");
        }
        // The first view has the fewest relationships, and the last one the most ids of deleted ones.
        for view in [views.first(), views.last()].into_iter().flatten() {
            let reached = GraphRevision::default();
            let writer = UsedIds::of(view).rebuild(reached.clone(), || false).unwrap();
            let mut rebuilt = Fed { writer, reached };
            rebuilt.publish(view.revision());
            agree(&rebuilt.view(view.revision()), &scope, &store);
        }
    }
}
