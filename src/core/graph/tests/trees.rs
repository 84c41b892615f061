//! Tests the in-memory graph's B-trees as they grow and shrink: one object's relationships across many leaves, and bulk
//! updates and deletions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use super::{Fed, key, plain, qualifiers, rev};
use crate::graph::RelationSet;
use crate::model::{Qualifiers, SubjectFilter, Tuple, TupleFilter, TupleKey, TupleUpdate, UpdateKind};
use crate::store::TupleReader;

/// Numbers below `count`, each once, in no order.
fn mixed(count: u64) -> impl Iterator<Item = u64> {
    (0..count).map(move |n| n * 7_919 % count)
}

fn viewers(view: &dyn TupleReader, of: &TupleKey) -> Vec<String> {
    let mut found = Vec::new();
    let visit = &mut |row: crate::store::SubjectRow<'_>| {
        found.push(row.subject_id.to_owned());
        ControlFlow::Continue(())
    };
    view.subjects(&of.resource, &of.relation, visit).unwrap();
    found
}

fn seen_by(view: &dyn TupleReader, who: &TupleKey) -> Vec<String> {
    let filter = TupleFilter {
        resource_type: Some(who.resource.object_type.clone()),
        relation: Some(who.relation.clone()),
        subject: Some(SubjectFilter::exactly(&who.subject)),
        ..TupleFilter::default()
    };
    let mut found = Vec::new();
    let visit = &mut |row: crate::store::TupleRow| {
        found.push(row.tuple.key.resource.object_id.as_str().to_owned());
        ControlFlow::Continue(())
    };
    view.scan(&filter, None, visit).unwrap();
    found
}

#[test]
fn wide_groups_stay_in_order_while_they_grow_and_shrink() {
    const COUNT: u64 = 2_000;
    let mut fed = Fed::new(RelationSet::all());
    let mut who = BTreeSet::new();
    let mut what = BTreeSet::new();
    let wide = key("doc:wide#viewer@user:x");
    let eve = key("doc:x#viewer@user:eve");
    let agree = |fed: &Fed, at: u64, who: &BTreeSet<String>, what: &BTreeSet<String>| {
        let view = fed.view(rev(at));
        assert_eq!(viewers(&view, &wide), who.iter().cloned().collect::<Vec<_>>());
        assert_eq!(seen_by(&view, &eve), what.iter().cloned().collect::<Vec<_>>());
        let there = who.iter().filter(|id| view.lookup(&key(&format!("doc:wide#viewer@user:{id}"))).unwrap().is_some());
        assert_eq!(there.count(), who.len());
        assert_eq!(fed.writer.size().relationships, who.len() + what.len());
    };
    let mut at = 1;
    for n in mixed(COUNT) {
        let id = format!("n{n}");
        fed.writer.put(rev(at), &plain(&format!("doc:wide#viewer@user:{id}"))).unwrap();
        fed.writer.put(rev(at), &plain(&format!("doc:{id}#viewer@user:eve"))).unwrap();
        who.insert(id.clone());
        what.insert(id);
        if n % 400 == 0 {
            fed.publish(rev(at));
            agree(&fed, at, &who, &what);
            at += 1;
        }
    }
    fed.publish(rev(at));
    let all = fed.view(rev(at));
    let full = fed.writer.size().relationship_bytes;
    at += 1;
    for n in mixed(COUNT).filter(|n| n % 10 != 3) {
        let id = format!("n{n}");
        fed.writer.delete(rev(at), &key(&format!("doc:wide#viewer@user:{id}")));
        fed.writer.delete(rev(at), &key(&format!("doc:{id}#viewer@user:eve")));
        fed.writer.delete(rev(at), &key(&format!("doc:{id}#viewer@user:nobody")));
        who.remove(&id);
        what.remove(&id);
        if n % 300 == 0 {
            fed.publish(rev(at));
            agree(&fed, at, &who, &what);
            at += 1;
        }
    }
    fed.publish(rev(at));
    agree(&fed, at, &who, &what);
    assert_eq!(viewers(&all, &wide).len(), COUNT as usize, "a view stays as it is");
    assert!(fed.writer.size().relationship_bytes * 2 < full, "what is deleted takes nothing");
    for id in &who {
        fed.writer.delete(rev(at + 1), &key(&format!("doc:wide#viewer@user:{id}")));
    }
    fed.publish(rev(at + 1));
    agree(&fed, at + 1, &BTreeSet::new(), &what);
}

#[test]
fn bulk_deletions_equal_single_deletions() {
    const COUNT: u64 = 1_500;
    let tuple = |n: u64| {
        let text = match n % 3 {
            0 => format!("doc:wide#viewer@user:n{n}"),
            1 => format!("doc:n{n}#viewer@user:eve"),
            _ => format!("doc:n{}#owner@user:n{}", n / 20, n % 20),
        };
        Tuple { key: key(&text), qualifiers: qualifiers((n % 4) as u8) }
    };
    let shown = |fed: &Fed, at: u64| {
        let view = fed.view(rev(at));
        let mut rows = Vec::new();
        view.all(&mut |row| {
            rows.push(row.tuple);
            ControlFlow::Continue(())
        });
        (rows, seen_by(&view, &tuple(1).key), fed.writer.size().relationships)
    };
    let [mut at_once, mut one_by_one] = [(); 2].map(|()| Fed::new(RelationSet::all()));
    for fed in [&mut at_once, &mut one_by_one] {
        mixed(COUNT).for_each(|n| fed.writer.put(rev(1), &tuple(n)).unwrap());
        fed.publish(rev(1));
    }
    let full = at_once.writer.size().relationship_bytes;
    // Some of each round were deleted before, some never existed, and some are named twice.
    let rounds: [fn(&u64) -> bool; 4] = [|n| n % 50 == 0, |n| (300..900).contains(n), |n| n % 7 != 0, |_| true];
    for (at, is_deleted) in (2..).zip(rounds) {
        let keys: Vec<TupleKey> = mixed(COUNT + 100).chain(0..10).filter(is_deleted).map(|n| tuple(n).key).collect();
        at_once.writer.delete_all(rev(at), &keys);
        keys.iter().for_each(|key| one_by_one.writer.delete(rev(at), key));
        at_once.publish(rev(at));
        one_by_one.publish(rev(at));
        assert_eq!(shown(&at_once, at), shown(&one_by_one, at), "at {at}");
        let view = at_once.view(rev(at));
        assert!(keys.iter().all(|key| view.lookup(key).unwrap().is_none()), "at {at}");
    }
    assert_eq!(at_once.writer.size().relationships, 0);
    assert!(at_once.writer.size().relationship_bytes * 10 < full, "what is deleted takes nothing");
    mixed(COUNT).for_each(|n| at_once.writer.put(rev(6), &tuple(n)).unwrap());
    at_once.publish(rev(6));
    let view = at_once.view(rev(6));
    assert!((0..COUNT).map(tuple).all(|tuple| view.lookup(&tuple.key).unwrap() == Some(tuple.qualifiers)));
}

#[test]
fn bulk_updates_equal_single_updates() {
    let tuple = |n: u64, way: u64| {
        let text = match n % 3 {
            0 => format!("doc:wide#viewer@user:n{n}"),
            1 => format!("doc:n{n}#viewer@user:eve"),
            _ => format!("doc:n{}#owner@user:n{}", n / 20, n % 20),
        };
        Tuple { key: key(&text), qualifiers: qualifiers((way % 4) as u8) }
    };
    let mut at_once = Fed::new(RelationSet::all());
    let mut expected: BTreeMap<TupleKey, Qualifiers> = BTreeMap::new();
    let mut states = Vec::new();
    // Each round names some relationships twice, with other qualifiers. Every so many updates are a deletion.
    let rounds = [(700, u64::MAX), (3, u64::MAX), (1_500, 400), (200, 2), (1_500, 1), (2_000, u64::MAX)];
    for (at, (count, deletes_every)) in (1..).zip(rounds) {
        let update = |(step, n): (u64, u64)| {
            let kind = if step.is_multiple_of(deletes_every) { UpdateKind::Delete } else { UpdateKind::Touch };
            TupleUpdate { kind, tuple: tuple(n, step / 3 + at) }
        };
        let updates: Vec<TupleUpdate> = (1..).zip(mixed(count).chain(0..count / 2)).map(update).collect();
        at_once.writer.update_all(rev(at), &updates).unwrap();
        at_once.publish(rev(at));
        for TupleUpdate { kind, tuple } in updates {
            expected.remove(&tuple.key);
            expected.extend((kind != UpdateKind::Delete).then_some((tuple.key, tuple.qualifiers)));
        }
        assert_eq!(at_once.writer.size().relationships, expected.len(), "at {at}");
        states.push((at_once.view(rev(at)), expected.clone()));
    }
    let [wide, eve] = [0, 1].map(|n| tuple(n, 0).key);
    for (view, expected) in states {
        for key in (0..2_000).map(|n| tuple(n, 0).key) {
            assert_eq!(view.lookup(&key).unwrap().as_ref(), expected.get(&key), "{key} at {}", view.revision());
        }
        let of_wide = expected.keys().filter(|key| key.resource == wide.resource);
        assert_eq!(
            viewers(&view, &wide),
            of_wide.map(|key| key.subject.object.object_id.to_string()).collect::<Vec<_>>()
        );
        let of_eve = expected.keys().filter(|key| key.subject == eve.subject);
        assert_eq!(seen_by(&view, &eve), of_eve.map(|key| key.resource.object_id.to_string()).collect::<Vec<_>>());
    }
}
