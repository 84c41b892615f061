//! Tests a deletion by filter that runs in steps: each step begins where the previous one ended, and its cost depends
//! only on what it removes.

use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use super::feature_level::raise;
use super::*;

/// A step on a document, after the tuple of this subject.
pub(super) fn step(document: u8, limit: u64, after: Option<u8>) -> CommandBody {
    let CommandBody::DeleteTuples(delete) = delete(document, limit, true) else { unreachable!("it is a deletion") };
    CommandBody::DeleteStep(DeleteStep { delete, after: after.map(|subject| key(document, subject)) })
}

fn touch(subjects: &[u8]) -> CommandBody {
    write(1, vec![], subjects.iter().map(|subject| (UpdateKind::Touch, key(1, *subject))).collect())
}

#[test]
fn a_step_ends_at_its_limit_and_the_next_one_looks_only_behind_it() {
    let through = |count, subject| Outcome::DeletedThrough { count, last: key(1, subject) };
    let outcomes = outcomes(vec![
        schema(None, vec![]),
        touch(&[1, 2, 3, 4, 5]),
        step(1, 2, None),
        raise(4, &[]),
        step(1, 2, None),
        // One tuple before the point where the next step continues, and one after it.
        touch(&[1, 6]),
        step(1, 2, Some(2)),
        step(1, 2, Some(4)),
        step(1, 2, Some(6)),
        step(1, 2, None),
    ]);
    let expected = [
        Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::FIRST }),
        Outcome::Done,
        through(2, 2),
        Outcome::Done,
        through(2, 4),
        through(2, 6),
        Outcome::Deleted { count: 0, partial: false },
        Outcome::Deleted { count: 1, partial: false },
    ];
    assert_eq!(outcomes[2..], expected);
}

#[test]
fn a_deletion_step_also_removes_expired_tuples() {
    let log = [
        when(10, 1, schema(None, vec![])),
        when(10, 2, raise(4, &[])),
        when(10, 3, expiring(1, 20)),
        when(10, 4, touch(&[2, 4])),
        when(10, 5, expiring(3, 20)),
        when(10, 6, expiring(5, 20)),
        when(30, 7, step(1, 2, None)),
        when(30, 8, step(1, 2, Some(4))),
    ];
    let store = Arc::new(MemoryStore::new());
    let outcomes = outcomes_of(apply(&store, &log, 1));
    let expected =
        [Outcome::DeletedThrough { count: 2, last: key(1, 4) }, Outcome::Deleted { count: 0, partial: false }];
    assert_eq!(outcomes[6..], expected);
    assert_eq!(dump(&*store).tuples, []);
}

/// If each step began at the start, it would scan the traces of all earlier steps: the work would grow quadratically.
#[test]
fn a_deletion_step_does_not_rescan_removed_tuples() {
    const DOCUMENTS: u8 = 40;
    const SUBJECTS: u8 = 25;
    let all = |limit, after| {
        let CommandBody::DeleteStep(mut step) = step(0, limit, None) else { unreachable!("it is a step") };
        step.delete.filter = TupleFilter { resource_type: TypeName::new("document").ok(), ..TupleFilter::default() };
        CommandBody::DeleteStep(DeleteStep { after, ..step })
    };
    let (_dir, store) = rocks();
    let mut bodies = vec![schema(None, vec![]), raise(4, &[])];
    for document in 0..DOCUMENTS {
        let updates = (0..SUBJECTS).map(|subject| (UpdateKind::Touch, key(document, subject)));
        bodies.push(write(1, vec![], updates.collect()));
    }
    let log: Vec<_> = bodies.into_iter().zip(1..).map(|(body, index)| entry(index, body)).collect();
    apply(&store, &log, log.len());
    let mut after = None;
    let mut removed = 0;
    let mut passed = Vec::new();
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counted = PerfContext::default();
    loop {
        counted.reset();
        let next = entry(store.applied().index() + 1, all(u64::from(SUBJECTS), after));
        let outcome = outcomes_of(apply(&store, &[next], 1)).remove(0);
        passed.push(counted.metric(PerfMetric::NextOnMemtableCount));
        match outcome {
            Outcome::DeletedThrough { count, last } => (removed, after) = (removed + count, Some(last)),
            other => {
                assert_eq!(other, Outcome::Deleted { count: 0, partial: false });
                break;
            }
        }
    }
    set_perf_stats(PerfStatsLevel::Disable);
    assert_eq!(removed, u64::from(DOCUMENTS) * u64::from(SUBJECTS));
    assert!(passed[0] >= u64::from(SUBJECTS) - 1, "the count says nothing: {passed:?}");
    assert!(passed.iter().all(|rows| *rows <= 2 * passed[0]), "{passed:?}");
}
