//! Tests the table of enforcement points (processes, such as edges, that writes wait for): a point is registered once,
//! is evicted (its lease is recorded as expired) only in the right Raft term, and is removed with its store.

use quorate_core::model::{EnforcementMode, PointName, RolloutShare, TypeEnforcementMode};

use super::stores::{create, remove};
use super::*;
use crate::{ChangePoints, PointChange, PointTable, RegisterPoint};

fn register(instance: u64, key: &str) -> RegisterPoint {
    RegisterPoint {
        instance,
        name: PointName::new("gate").unwrap(),
        version: "0.1.0".into(),
        questions: vec!["document#view".into()],
        lease_ms: 3000,
        successor_of: None,
        key: key.into(),
        max_points_of_key: 3,
    }
}

fn change(store: StoreId, change: PointChange) -> CommandBody {
    CommandBody::ChangePoints(ChangePoints { store, change })
}

/// Some change to the point `instance`.
pub(super) fn any(store: StoreId, instance: u64, kind: u8) -> CommandBody {
    // One of the first entries, which may have registered it.
    let successor_of = Some(instance + 1);
    let registered_at = Revision::new(instance + 2);
    change(
        store,
        match kind {
            0 => PointChange::Register(RegisterPoint { successor_of, ..register(instance, "edge") }),
            1 => PointChange::Evict { instance, registered_at, term: 1 },
            2 => set_mode("document", Some(EnforcementMode::Shadow)),
            3 => unawaited(instance, 60_000),
            _ => PointChange::Forget { instance, registered_at },
        },
    )
}

fn unawaited(instance: u64, max_staleness_ms: u64) -> PointChange {
    PointChange::RegisterUnawaited { register: register(instance, "edge"), max_staleness_ms }
}

fn set_mode(resource_type: &str, mode: Option<EnforcementMode>) -> PointChange {
    let setting = mode.map(|mode| TypeEnforcementMode { mode, share: RolloutShare::WHOLE });
    PointChange::SetMode { resource_type: TypeName::new(resource_type).unwrap(), setting }
}

fn registered(at: u64) -> Outcome {
    Outcome::PointRegistered { at: Revision::new(at) }
}

/// The points that writes wait for, after each entry; checks the outcomes of the entries.
fn follow(cases: Vec<(CommandBody, Outcome)>) -> Vec<Vec<u64>> {
    let (_dir, store) = rocks();
    let mut applier = Applier::open(Arc::clone(&store)).unwrap();
    let mut waited_for = Vec::new();
    for ((body, expected), index) in cases.into_iter().zip(1..) {
        let outcome = applier.apply(&[entry(index, body)]).unwrap().remove(0).outcome;
        assert_eq!(outcome, expected, "entry {index}");
        waited_for.push(applier.points().awaited().map(|(point, _)| point.instance).collect());
        assert_eq!(PointTable::read(&*store).unwrap(), **applier.points(), "the store has what is in memory");
    }
    waited_for
}

#[test]
fn a_point_is_waited_for_until_it_is_given_up_or_its_store_is_gone() {
    let first = STORE;
    let second = StoreId::new(2);
    let begin = |store, instance| change(store, PointChange::Register(register(instance, "edge")));
    let refused = |refusal| Outcome::Refused(refusal);
    let evict = |registered_at, term| {
        let registered_at = Revision::new(registered_at);
        change(first, PointChange::Evict { instance: 7, registered_at, term })
    };
    let forget = |store, registered_at| {
        change(store, PointChange::Forget { instance: 7, registered_at: Revision::new(registered_at) })
    };
    let waited_for = follow(vec![
        (begin(first, 7), refused(Refusal::WrongLevel { current: FeatureLevel::FIRST })),
        (raise(6, &[]), Outcome::Done),
        (create(1, "acme"), Outcome::StoreCreated { store: second }),
        (begin(first, 7), registered(4)),
        (begin(second, 8), registered(5)),
        (begin(first, 7), registered(4)),
        (begin(second, 7), refused(Refusal::PointTaken)),
        (evict(4, 9), refused(Refusal::TermPassed)),
        (evict(4, 1), Outcome::Done),
        (begin(first, 7), registered(10)),
        (evict(4, 1), Outcome::Done),
        (forget(first, 4), Outcome::Done),
        (forget(second, 10), Outcome::Done),
        (remove(1), Outcome::Done),
        (forget(first, 10), Outcome::Done),
    ]);
    let both: &[u64] = &[7, 8];
    let expected: [&[u64]; 12] = [&[7], both, both, both, both, &[8], both, both, both, both, &[7], &[]];
    assert_eq!(waited_for[3..], expected);
}

#[test]
fn no_write_waits_for_a_point_that_goes_on_without_the_cluster() {
    let begin = |instance| change(STORE, PointChange::Register(register(instance, "edge")));
    let forget = PointChange::Forget { instance: 1, registered_at: Revision::new(3) };
    let waited_for = follow(vec![
        (raise(6, &[]), Outcome::Done),
        (change(STORE, unawaited(1, 5)), Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::new(6) })),
        (begin(1), registered(3)),
        (raise(7, &[]), Outcome::Done),
        (begin(2), registered(5)),
        (change(STORE, unawaited(1, 5)), registered(3)),
        (change(STORE, unawaited(3, 5)), registered(7)),
        (change(STORE, forget), Outcome::Done),
        (begin(1), registered(9)),
    ]);
    let expected: [&[u64]; 7] = [&[1], &[1], &[1, 2], &[2], &[2], &[2], &[1, 2]];
    assert_eq!(waited_for[2..], expected);
}

#[test]
fn a_key_has_so_many_points_and_a_successor_takes_the_place_of_one() {
    let begin = |instance, key, successor_of| {
        change(STORE, PointChange::Register(RegisterPoint { successor_of, ..register(instance, key) }))
    };
    let full = Outcome::Refused(Refusal::TooManyPoints { limit: 3 });
    let waited_for = follow(vec![
        (raise(6, &[]), Outcome::Done),
        (begin(1, "edge", None), registered(2)),
        (begin(2, "edge", None), registered(3)),
        (begin(3, "edge", None), registered(4)),
        (begin(4, "edge", None), full.clone()),
        (begin(5, "other", Some(1)), registered(6)),
        (begin(4, "edge", Some(1)), registered(7)),
        (begin(6, "edge", Some(1)), full),
    ]);
    assert_eq!(waited_for[7], [2, 3, 4, 5], "nobody ends the point of another key");
}

#[test]
fn modes_change_at_an_entry_and_go_with_their_store() {
    let second = StoreId::new(2);
    let (_dir, store) = rocks();
    let mut applier = Applier::open(Arc::clone(&store)).unwrap();
    let mut seen = Vec::new();
    let bodies = [
        raise(6, &[]),
        create(1, "acme"),
        change(second, set_mode("document", Some(EnforcementMode::Shadow))),
        change(second, set_mode("folder", Some(EnforcementMode::Off))),
        change(second, set_mode("document", None)),
        remove(1),
    ];
    for (body, index) in bodies.into_iter().zip(1..) {
        applier.apply(&[entry(index, body)]).unwrap();
        let modes = applier.points().modes(second);
        seen.push(modes.map(|modes| (modes.since.index(), modes.by_type.len())));
        assert!(applier.points().modes(STORE).is_none());
    }
    assert_eq!(seen, [None, None, Some((3, 1)), Some((4, 2)), Some((5, 1)), None]);
}
