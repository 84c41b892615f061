//! Tests that readers of the in-memory graph see whole, unchanged revisions while the writer continues.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{Fed, key, plain, rev};
use crate::graph::RelationSet;
use crate::store::TupleReader;

const TEAMS: u64 = 7;
const WRITES: u64 = 4_000;

/// At each revision somebody changes to the next team, so that a view which mixes two revisions shows them in none or
/// in two.
#[test]
fn readers_see_whole_revisions_while_the_writer_goes_on() {
    let member = |team: u64, who: u64| format!("team:t{}#member@user:u{who}", team % TEAMS);
    let mut fed = Fed::new(RelationSet::all());
    for who in 0..20 {
        fed.writer.put(rev(1), &plain(&member(1, who))).unwrap();
    }
    fed.publish(rev(1));
    let graph = fed.writer.graph();
    let reached = fed.reached.clone();
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let read = || {
            let mut seen = 0;
            while !is_over.load(Ordering::Acquire) {
                let at = reached.revision();
                // The state may be gone if this thread was slow to ask for it.
                let Ok(view) = graph.view(at) else { continue };
                seen += 1;
                for team in 0..TEAMS {
                    let found = view.lookup(&key(&member(team, 3))).unwrap().is_some();
                    assert_eq!(found, team == at.index() % TEAMS, "team {team} at {at}");
                }
                let group = key(&member(at.index(), 0));
                let mut members = 0;
                let visit = &mut |_: crate::store::SubjectRow<'_>| {
                    members += 1;
                    ControlFlow::Continue(())
                };
                view.subjects(&group.resource, &group.relation, visit).unwrap();
                assert_eq!(members, 20, "at {at}");
            }
            seen
        };
        let readers = [scope.spawn(read), scope.spawn(read)];
        for at in 2..WRITES {
            for who in 0..20 {
                fed.writer.delete(rev(at), &key(&member(at - 1, who)));
                fed.writer.put(rev(at), &plain(&member(at, who))).unwrap();
            }
            // Names that come while others look.
            fed.writer.put(rev(at), &plain(&format!("doc:d{at}#viewer@user:new{at}"))).unwrap();
            fed.publish(rev(at));
        }
        is_over.store(true, Ordering::Release);
        for reader in readers {
            assert!(reader.join().expect("no reader met a mixture") > 0);
        }
    });
}
