//! Tests suspensions (blocks that deny a subject everything). Suspensions from different origins (an operator, or a
//! named system) add up, and each is ended only by its own origin or its time. A restarted node has the same
//! suspensions as a node that kept running.

use quorate_core::model::{SourceName, SuspensionHistory, SuspensionScope, SuspensionStatus, SuspensionTerms};

use super::stores::{create, remove};
use super::*;
use crate::{ChangeSuspensions, SuspensionChange};

const HERE: SuspensionScope = SuspensionScope::Store(STORE);

fn user(id: &str) -> ObjectRef {
    ObjectRef::new("user", id).unwrap()
}

fn change(scope: SuspensionScope, ids: &[&str], change: SuspensionChange) -> CommandBody {
    ChangeSuspensions { scope, subjects: ids.iter().map(|id| user(id)).collect(), change }.into()
}

/// The origin "" is an operator.
fn suspend(scope: SuspensionScope, ids: &[&str], origin: &str, until: Option<u64>) -> CommandBody {
    let origin = SourceName::new(origin).ok();
    let until = until.map(TimestampMs);
    let terms = SuspensionTerms { origin, key: "responder".into(), reason: "token stolen".into(), until };
    change(scope, ids, SuspensionChange::Suspend(Arc::new(terms)))
}

fn resume(scope: SuspensionScope, ids: &[&str], origin: &str) -> CommandBody {
    change(scope, ids, SuspensionChange::Resume { origin: SourceName::new(origin).ok() })
}

fn ended(count: u64) -> Outcome {
    Outcome::Deleted { count, partial: false }
}

/// Applies commands that must have these outcomes. Returns the suspensions as apply has them, and as a start reads them.
fn histories(cases: Vec<(CommandBody, Outcome)>) -> [Arc<SuspensionHistory>; 2] {
    let (bodies, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    assert_eq!(outcomes(bodies.clone()), expected);
    let log: Vec<_> = bodies.into_iter().zip(1..).map(|(body, index)| entry(index, body)).collect();
    let (_dir, store) = rocks();
    let mut applier = Applier::open(Arc::clone(&store)).unwrap();
    applier.apply(&log).unwrap();
    [Arc::clone(applier.suspensions()), Arc::clone(Applier::open(store).unwrap().suspensions())]
}

/// The entry since which a user is suspended in the state `at`.
fn since(history: &SuspensionHistory, store: StoreId, id: &str, at: u64) -> Option<u64> {
    match history.subjects(store, Revision::new(at), false).status(&user(id))? {
        SuspensionStatus::InState(start) => Some(start.index.index()),
        SuspensionStatus::AfterState(_) => unreachable!("nobody asked for that"),
    }
}

#[test]
fn a_suspension_ends_only_for_its_own_origin_and_scope() {
    let cases = vec![
        (raise(8, &[]), Outcome::Done),
        (suspend(HERE, &["tom"], "", None), Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::new(8) })),
        (raise(9, &[]), Outcome::Done),
        (suspend(HERE, &["tom"], "", None), Outcome::Done),
        (suspend(HERE, &["tom", "eve"], "scim", None), Outcome::Done),
        (suspend(HERE, &["tom"], "", Some(5000)), Outcome::Done),
        (resume(HERE, &["tom", "eve", "ada"], "scim"), ended(2)),
        (resume(SuspensionScope::AllStores, &["tom"], ""), ended(0)),
        (resume(HERE, &["tom"], ""), ended(1)),
    ];
    for history in histories(cases) {
        let tom = [3, 4, 6, 7, 8, 9].map(|at| since(&history, STORE, "tom", at));
        assert_eq!(tom, [None, Some(4), Some(4), Some(4), Some(4), None]);
        assert_eq!([4, 5, 7].map(|at| since(&history, STORE, "eve", at)), [None, Some(5), None]);
        assert_eq!((history.count_in_force(), history.timed().count()), (0, 0));
    }
}

#[test]
fn an_extension_shortens_no_suspension() {
    let extend = |ids: &[&str], until| {
        let until = Some(TimestampMs(until));
        let terms = SuspensionTerms { origin: None, key: "alarm".into(), reason: "many logins".into(), until };
        change(HERE, ids, SuspensionChange::Extend(Arc::new(terms)))
    };
    let cases = vec![
        (raise(9, &[]), Outcome::Done),
        (extend(&["tom"], 500), Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::new(9) })),
        (raise(10, &[]), Outcome::Done),
        (suspend(HERE, &["tom"], "", None), Outcome::Done),
        (suspend(HERE, &["eve"], "", Some(900)), Outcome::Done),
        (suspend(HERE, &["ada"], "", Some(100)), Outcome::Done),
        (extend(&["tom", "eve", "ada", "zoe"], 500), Outcome::Done),
    ];
    for history in histories(cases) {
        let end = |id| history.in_force(HERE, &user(id))[0].terms.until.map(|until| until.0);
        assert_eq!(["tom", "eve", "ada", "zoe"].map(end), [None, Some(900), Some(500), Some(500)]);
    }
}

#[test]
fn expiry_keeps_a_suspension_that_was_extended_meanwhile() {
    let expire = |until| change(HERE, &["tom", "eve"], SuspensionChange::Expire { until: TimestampMs(until) });
    let cases = vec![
        (raise(9, &[]), Outcome::Done),
        (suspend(HERE, &["tom", "eve"], "", Some(500)), Outcome::Done),
        (suspend(HERE, &["eve"], "", Some(9000)), Outcome::Done),
        (expire(499), ended(0)),
        (expire(500), ended(1)),
    ];
    for history in histories(cases) {
        assert_eq!(since(&history, STORE, "tom", 4), Some(2), "the time of the log is past its end, and ends nothing");
        assert_eq!((since(&history, STORE, "tom", 5), since(&history, STORE, "eve", 5)), (None, Some(2)));
        assert_eq!(ChangeSuspensions::due(&history, TimestampMs(8999)), None);
        assert_eq!(ChangeSuspensions::due(&history, TimestampMs(9000)).unwrap().subjects, [user("eve")].into());
    }
}

#[test]
fn suspensions_are_forgotten_with_old_history_or_with_their_store() {
    let second = StoreId::new(2);
    let third = StoreId::new(3);
    let cases = vec![
        (raise(9, &[]), Outcome::Done),
        (create(1, "acme"), Outcome::StoreCreated { store: second }),
        (suspend(SuspensionScope::Store(second), &["ada"], "", None), Outcome::Done),
        (suspend(SuspensionScope::AllStores, &["tom", "eve", "zoe"], "", None), Outcome::Done),
        (resume(SuspensionScope::AllStores, &["tom"], ""), ended(1)),
        (resume(SuspensionScope::AllStores, &["eve"], ""), ended(1)),
        (watermark(5), Outcome::Done),
        (remove(1), Outcome::Done),
        (suspend(SuspensionScope::Store(second), &["ada"], "", None), Outcome::Refused(Refusal::UnknownStore)),
        (create(2, "acme"), Outcome::StoreCreated { store: third }),
    ];
    for history in histories(cases) {
        assert_eq!((history.count_in_force(), history.count_ended(), history.complete_from), (1, 1, Revision::new(5)));
        assert_eq!(since(&history, STORE, "eve", 5), Some(4));
        assert_eq!((since(&history, third, "zoe", 10), since(&history, third, "ada", 10)), (Some(4), None));
    }
}

#[test]
fn a_call_that_would_exceed_the_limit_suspends_no_subject() {
    let store = Arc::new(MemoryStore::new());
    let ids: Vec<String> = (0..limits::SUSPENSIONS).map(|n| n.to_string()).collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    let of_source = suspend(HERE, &ids[..99_000], "hr", None);
    let bodies = [raise(9, &[]), suspend(HERE, &["tom"], "", None), suspend(HERE, &ids, "", None), of_source];
    let log: Vec<_> = bodies.into_iter().zip(1..).map(|(body, index)| entry(index, body)).collect();
    let refused = |limit| Outcome::Refused(Refusal::TooManySuspensions { limit });
    assert_eq!(outcomes_of(apply(&store, &log, 1)), [Outcome::Done, Outcome::Done, refused(100_000), refused(99_000)]);
    assert_eq!(Applier::open(store).unwrap().suspensions().count_in_force(), 1);
}
