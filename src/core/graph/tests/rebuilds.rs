//! Tests what a rebuild of the in-memory graph keeps and what it frees.

use super::{Fed, key, plain, qualifiers, rev};
use crate::graph::{GraphRevision, RelationSet, UsedIds};
use crate::model::Tuple;
use crate::store::{StoreError, TupleReader};

fn session(number: u64) -> Tuple {
    let key = key(&format!("session:{number:036}#owner@user:u{}", number % 3));
    Tuple { key, qualifiers: qualifiers((number % 4) as u8) }
}

#[test]
fn a_rebuilt_graph_has_only_the_ids_of_the_relationships_that_are_held() {
    let mut fed = Fed::new(RelationSet::all());
    let ban = plain("session:dropped#banned@user:eve");
    fed.writer.put(rev(1), &ban).unwrap();
    (0..1_000).for_each(|number| fed.writer.put(rev(1), &session(number)).unwrap());
    fed.publish(rev(1));
    assert_eq!(UsedIds::of(&fed.view(rev(1))).unused_bytes(), 0);

    (0..1_000)
        .filter(|number: &u64| !number.is_multiple_of(5))
        .for_each(|number| fed.writer.delete(rev(2), &session(number).key));
    fed.writer.narrow(rev(2), RelationSet::all().without(&ban.key.resource.object_type, &ban.key.relation));
    fed.publish(rev(2));
    let used = UsedIds::of(&fed.view(rev(2)));
    let reached = GraphRevision::default();
    assert!(used.rebuild(reached.clone(), || true).is_none());
    let mut rebuilt = Fed { writer: used.rebuild(reached.clone(), || false).unwrap(), reached };
    rebuilt.publish(rev(2));

    let (before, after) = (fed.writer.size(), rebuilt.writer.size());
    assert_eq!((before.ids, after.ids, after.relationships), (1_005, 203, 200));
    let freed = (before.bytes - before.relationship_bytes) - (after.bytes - after.relationship_bytes);
    assert!(freed.abs_diff(used.unused_bytes()) < freed / 10, "{freed}, not {}", used.unused_bytes());
    let view = rebuilt.view(rev(2));
    assert!(matches!(view.lookup(&ban.key), Err(StoreError::NotInMemory)));
    for number in 0..1_000_u64 {
        let Tuple { key, qualifiers } = session(number);
        assert_eq!(view.lookup(&key).unwrap(), number.is_multiple_of(5).then_some(qualifiers), "{key}");
    }
}
