//! Tests expired tuples: from the feature level of expiration on, they are ignored, and are removed by a command, never
//! by a clock. Deletions are reported with the tuple's qualifiers (caveat and expiry).

use quorate_core::model::CaveatUse;

use super::feature_level::raise;
use super::*;

/// The features of this level are available from entry 2 on.
fn log_at(level: FeatureLevel, rest: Vec<Entry>) -> Vec<Entry> {
    let begin = [when(10, 1, schema(None, vec![])), when(10, 2, raise(level.number(), &[]))];
    begin.into_iter().chain(rest).collect()
}

/// The outcomes of `log` on both stores, whole and entry by entry; and the final state.
fn run(log: &[Entry]) -> (Vec<Outcome>, Dump) {
    let memory = Arc::new(MemoryStore::new());
    let (_dir, durable) = rocks();
    let applied = apply(&memory, log, 1);
    assert_eq!(applied, apply(&durable, log, log.len()));
    assert_eq!(dump(&*memory), dump(&*durable));
    (outcomes_of(applied), dump(&*memory))
}

fn create(subject: u8) -> CommandBody {
    write(1, vec![], vec![(UpdateKind::Create, key(1, subject))])
}

pub(super) fn remove(until: u64, subjects: &[u8]) -> CommandBody {
    let keys = subjects.iter().map(|subject| key(1, *subject)).collect();
    CommandBody::RemoveExpired(RemoveExpired { store: STORE, until: TimestampMs(until), keys })
}

fn until(at: u64) -> Qualifiers {
    Qualifiers { caveat: None, expires_at: Some(TimestampMs(at)) }
}

/// The deletions that were reported at an entry.
fn told(dump: &Dump, at: u64) -> Vec<(TupleKey, Qualifiers)> {
    let of_entry = dump.changes.iter().filter(|(revision, _)| revision.index() == at);
    let updates = of_entry.flat_map(|(_, change)| change.updates.iter());
    let deletions = updates.filter(|update| update.kind == UpdateKind::Delete);
    deletions.map(|update| (update.tuple.key.clone(), update.tuple.qualifiers.clone())).collect()
}

#[test]
fn a_create_replaces_an_expired_tuple_from_the_expiration_level_on() {
    let exists = Outcome::Refused(Refusal::AlreadyExists { key: key(1, 1) });
    for (level, over) in [(FeatureLevel::LOCALITIES, exists.clone()), (FeatureLevel::EXPIRATION, Outcome::Done)] {
        let rest = vec![when(10, 3, expiring(1, 20)), when(19, 4, create(1)), when(20, 5, create(1))];
        let (outcomes, left) = run(&log_at(level, rest));
        assert_eq!(outcomes[3..], [exists.clone(), over], "{level}");
        let qualifiers = &left.tuples[0].tuple.qualifiers;
        assert_eq!(qualifiers.expires_at.is_none(), level == FeatureLevel::EXPIRATION, "{level}");
        assert_eq!(told(&left, 5), [], "it was replaced, and not deleted");
    }
}

#[test]
fn remove_expired_deletes_only_named_expired_tuples_and_reports_each_once() {
    let removed = |count| Outcome::Deleted { count, partial: false };
    let log = log_at(
        FeatureLevel::EXPIRATION,
        vec![
            when(10, 3, expiring(1, 20)),
            when(10, 4, expiring(2, 30)),
            when(10, 5, expiring(3, 20)),
            when(10, 6, write(1, vec![], vec![(UpdateKind::Touch, key(1, 4))])),
            // The cluster's time is years ahead, and that removes nothing.
            when(9_999_999, 7, remove(19, &[1, 2, 3, 4, 5])),
            when(10, 8, expiring(3, 9_999_999_999)),
            when(10, 9, remove(20, &[1, 2, 3, 4, 5, 1])),
            when(10, 10, remove(20, &[1, 2, 3, 4, 5])),
            when(10, 11, remove(30, &[2])),
        ],
    );
    let (outcomes, left) = run(&log);
    assert_eq!(outcomes[6..], [removed(0), Outcome::Done, removed(1), removed(0), removed(1)]);
    assert_eq!((told(&left, 9), told(&left, 11)), (vec![(key(1, 1), until(20))], vec![(key(1, 2), until(30))]));
    assert_eq!(left.tuples.iter().map(|row| row.tuple.key.clone()).collect::<Vec<_>>(), [key(1, 3), key(1, 4)]);
    let below = run(&log_at(FeatureLevel::LOCALITIES, vec![when(10, 3, expiring(1, 5)), when(10, 4, remove(9, &[1]))]));
    assert_eq!(below.0[3], Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::LOCALITIES }));
}

#[test]
fn a_deletion_is_reported_with_its_qualifiers_from_the_expiration_level_on() {
    let caveat = CaveatUse { name: "on_call".into(), context_json: "{\"a\":1}".into() };
    let qualifiers = Qualifiers { caveat: Some(caveat), expires_at: Some(TimestampMs(99)) };
    let touch = |subject| {
        let tuple = Tuple { key: key(1, subject), qualifiers: qualifiers.clone() };
        let CommandBody::WriteTuples(empty) = write(1, vec![], vec![]) else { unreachable!("it is a write") };
        CommandBody::WriteTuples(WriteTuples { updates: vec![TupleUpdate { kind: UpdateKind::Touch, tuple }], ..empty })
    };
    for (level, expected) in
        [(FeatureLevel::LOCALITIES, Qualifiers::default()), (FeatureLevel::EXPIRATION, qualifiers.clone())]
    {
        let one = write(1, vec![], vec![(UpdateKind::Delete, key(1, 1))]);
        let rest =
            vec![when(10, 3, touch(1)), when(10, 4, touch(2)), when(10, 5, one), when(10, 6, delete(1, 9, false))];
        let (_, left) = run(&log_at(level, rest));
        assert_eq!(told(&left, 5), [(key(1, 1), expected.clone())], "{level}");
        assert_eq!(told(&left, 6), [(key(1, 2), expected)], "{level}");
    }
}

#[test]
fn a_deletion_by_filter_removes_expired_tuples_without_counting_them() {
    use UpdateKind::Touch;
    /// Limit, whether a partial deletion is allowed, the outcome, and how many tuples are left.
    type Case = (u64, bool, Outcome, usize);
    let deleted = |count, partial| Outcome::Deleted { count, partial };
    let cases: [Case; 5] = [
        (1, false, Outcome::Refused(Refusal::TooManyDeletes { limit: 1 }), 4),
        (2, false, deleted(2, false), 0),
        (9, false, deleted(2, false), 0),
        (1, true, deleted(1, true), 1),
        (2, true, deleted(2, false), 0),
    ];
    for (limit, allow_partial, expected, left) in cases {
        let rest = vec![
            when(10, 3, expiring(1, 20)),
            when(10, 4, expiring(2, 20)),
            when(10, 5, write(1, vec![], vec![(Touch, key(1, 3)), (Touch, key(1, 4))])),
            when(30, 6, delete(1, limit, allow_partial)),
        ];
        let (outcomes, dump) = run(&log_at(FeatureLevel::EXPIRATION, rest));
        assert_eq!((&outcomes[5], dump.tuples.len()), (&expected, left), "{limit} {allow_partial}");
    }
}
