//! Tests which relations (the *scope*) and which revisions the in-memory graph holds, and when it drops them.

use std::ops::ControlFlow;

use super::{Fed, key, plain, qualifiers, rev};
use crate::graph::RelationSet;
use crate::model::{CaveatUse, Qualifiers, Tuple};
use crate::store::{StoreError, TupleReader};

#[test]
fn an_unloaded_relation_is_not_held_rather_than_empty() {
    let banned = key("doc:a#banned@user:eve");
    let mut fed = Fed::new(RelationSet::Only(
        [(banned.resource.object_type.clone(), key("doc:a#viewer@user:eve").relation)].into(),
    ));
    fed.writer.put(rev(1), &plain("doc:a#viewer@user:eve")).unwrap();
    fed.writer.put(rev(1), &plain("doc:a#banned@user:eve")).unwrap();
    fed.publish(rev(1));
    let view = fed.view(rev(1));
    assert!(view.lookup(&key("doc:a#viewer@user:eve")).unwrap().is_some());
    assert!(view.lookup(&key("doc:a#viewer@user:tom")).unwrap().is_none());
    assert!(matches!(view.lookup(&banned), Err(StoreError::NotInMemory)));
    // Neither is a relation that was never written.
    assert!(matches!(view.lookup(&key("team:a#member@user:eve")), Err(StoreError::NotInMemory)));
    let visit = &mut |_: crate::store::SubjectRow<'_>| -> ControlFlow<()> { panic!("it told of something") };
    assert!(matches!(view.subjects(&banned.resource, &banned.relation, visit), Err(StoreError::NotInMemory)));
}

#[test]
fn only_published_revisions_are_readable() {
    let mut fed = Fed::new(RelationSet::all());
    fed.writer.put(rev(5), &plain("doc:a#viewer@user:eve")).unwrap();
    fed.reached.advance(rev(5));
    assert!(matches!(fed.writer.graph().view(rev(5)), Err(StoreError::NotInMemory)));
    fed.publish(rev(7));
    for (index, is_held) in [(4, false), (5, false), (6, false), (7, true), (8, false)] {
        assert_eq!(fed.writer.graph().view(rev(index)).is_ok(), is_held, "{index}");
    }
    // What concerns other stores changes nothing here.
    fed.publish(rev(9));
    assert!(fed.writer.graph().view(rev(8)).is_ok() && fed.writer.graph().view(rev(9)).is_ok());
    // Two entries in a batch: the state between them was never there.
    fed.writer.put(rev(11), &plain("doc:a#viewer@user:tom")).unwrap();
    fed.writer.put(rev(13), &plain("doc:a#viewer@user:amy")).unwrap();
    fed.publish(rev(14));
    for (index, is_held) in [(7, true), (10, true), (11, false), (12, false), (13, true), (14, true), (15, false)] {
        assert_eq!(fed.writer.graph().view(rev(index)).is_ok(), is_held, "{index}");
    }
}

/// Otherwise it would show its last state at all later revisions.
#[test]
fn a_graph_without_a_writer_holds_nothing() {
    let mut fed = Fed::new(RelationSet::all());
    fed.writer.put(rev(1), &plain("doc:a#viewer@user:eve")).unwrap();
    fed.publish(rev(1));
    let graph = fed.writer.graph();
    let view = fed.view(rev(1));
    let Fed { writer, reached } = fed;
    drop(writer);
    reached.advance(rev(2));
    for index in [1, 2] {
        assert!(matches!(graph.view(rev(index)), Err(StoreError::NotInMemory)));
    }
    assert!(view.lookup(&key("doc:a#viewer@user:eve")).unwrap().is_some(), "a view stays as it is");
}

#[test]
fn a_graph_can_be_rebuilt_without_its_largest_relation() {
    let filled = |scope: RelationSet| {
        let mut fed = Fed::new(scope);
        for n in 0..500 {
            for who in [format!("user:u{}", n % 50), format!("team:t{}#member", n % 7)] {
                fed.writer.put(rev(1), &plain(&format!("doc:d{n}#viewer@{who}"))).unwrap();
            }
            let smaller =
                if n < 60 { format!("team:t{n}#member@user:u{n}") } else { format!("doc:d{n}#parent@doc:d0") };
            fed.writer.put(rev(1), &plain(&smaller)).unwrap();
        }
        fed.publish(rev(1));
        fed
    };
    let viewer = key("doc:d1#viewer@user:u1");
    let parent = key("doc:d70#parent@doc:d0");
    let member = key("team:t1#member@user:u1");
    let mut scope = Some(RelationSet::all());
    let mut held = Vec::new();
    while let Some(next) = scope {
        let fed = filled(next);
        let view = fed.view(rev(1));
        let is_held = |key| match view.lookup(key) {
            Ok(found) => found.is_some(),
            Err(error) => panic!("{error}"),
        };
        held.push((fed.writer.size().relationships, [&viewer, &parent, &member].map(|key| view.lookup(key).is_ok())));
        assert!(is_held(&member));
        scope = fed.writer.scope_without_largest();
    }
    assert_eq!(held, [(1500, [true, true, true]), (500, [false, true, true]), (60, [false, false, true])]);
}

#[test]
fn the_context_of_a_caveat_counts_for_as_long_as_it_is_held() {
    let mut fed = Fed::new(RelationSet::all());
    let mut bytes_with = |context: Option<usize>| {
        let caveat = context.map(|bytes| CaveatUse { name: "if_it".to_owned(), context_json: " ".repeat(bytes) });
        let qualifiers = Qualifiers { caveat, expires_at: None };
        fed.writer.put(rev(1), &Tuple { key: key("doc:a#viewer@user:eve"), qualifiers }).unwrap();
        fed.writer.size().bytes
    };
    let plain = bytes_with(None);
    let small = bytes_with(Some(0));
    assert!(plain < small);
    assert_eq!([20_000, 7].map(|bytes| bytes_with(Some(bytes))), [small + 20_000, small + 7]);
    assert_eq!(bytes_with(None), plain);
    bytes_with(Some(20_000));
    fed.writer.delete(rev(1), &key("doc:a#viewer@user:eve"));
    assert!(fed.writer.size().bytes <= plain);
}

#[test]
fn only_so_many_states_and_changes_are_kept() {
    let mut fed = Fed::new(RelationSet::all());
    let held = |fed: &Fed, last: u64| (1..=last).filter(|at| fed.writer.graph().view(rev(*at)).is_ok()).count();
    for at in 1..100 {
        fed.writer.put(rev(at), &plain(&format!("doc:d{at}#viewer@user:eve"))).unwrap();
        fed.publish(rev(at));
    }
    assert_eq!(held(&fed, 99), 32);
    for n in 0..5_000 {
        fed.writer.put(rev(100), &plain(&format!("doc:e{n}#viewer@user:eve"))).unwrap();
    }
    fed.publish(rev(100));
    assert_eq!(held(&fed, 100), 1, "a large change leaves nothing before it");
}

#[test]
fn every_relationship_of_a_partial_graph_can_be_visited() {
    let mut fed = Fed::new(RelationSet::all());
    let mut expected = std::collections::BTreeSet::new();
    for n in 0..50 {
        let tuple = Tuple { key: key(&format!("doc:d{n}#viewer@user:u{}", n % 7)), qualifiers: qualifiers(n % 4) };
        fed.writer.put(rev(u64::from(n) + 1), &tuple).unwrap();
        expected.insert((format!("{tuple:?}"), rev(u64::from(n) + 1)));
    }
    fed.publish(rev(60));
    let view = fed.view(rev(60));
    let mut found = std::collections::BTreeSet::new();
    view.all(&mut |row| {
        found.insert((format!("{:?}", row.tuple), row.written_at));
        ControlFlow::Continue(())
    });
    assert_eq!(found, expected);
    let mut visited = 0;
    view.all(&mut |_| {
        visited += 1;
        if visited == 3 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    assert_eq!(visited, 3);
}

#[test]
fn narrowing_the_scope_affects_only_later_revisions() {
    let mut fed = Fed::new(RelationSet::all());
    let viewer = key("doc:a#viewer@user:eve");
    let banned = key("doc:a#banned@user:eve");
    for text in ["doc:a#viewer@user:eve", "doc:a#banned@user:eve"] {
        fed.writer.put(rev(1), &plain(text)).unwrap();
    }
    fed.publish(rev(1));
    fed.writer
        .narrow(rev(2), RelationSet::Only([(viewer.resource.object_type.clone(), viewer.relation.clone())].into()));
    fed.writer.put(rev(2), &plain("doc:b#viewer@user:eve")).unwrap();
    fed.publish(rev(2));
    let before = fed.view(rev(1));
    let after = fed.view(rev(2));
    assert!(before.lookup(&banned).unwrap().is_some() && after.lookup(&viewer).unwrap().is_some());
    assert!(matches!(after.lookup(&banned), Err(StoreError::NotInMemory)));
    let mut visited = Vec::new();
    after.all(&mut |row| {
        visited.push(row.tuple.key.relation.to_string());
        ControlFlow::Continue(())
    });
    assert_eq!(visited, ["viewer", "viewer"]);
}
