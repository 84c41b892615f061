//! Tests shadows (second schemas under which live checks are also evaluated): a store has at most one, the total is
//! limited, and a deleted store has none.

use quorate_core::model::{Language, RolloutShare};

use super::stores::{create, remove};
use super::*;
use crate::{SetShadow, ShadowDefinition};

pub(super) fn set(store: StoreId, runs: bool) -> CommandBody {
    let trial = runs.then(|| ShadowDefinition {
        name: "58-03be77d0".into(),
        language: Language::Spicedb,
        text: "definition user {}".into(),
        share: RolloutShare::WHOLE,
    });
    CommandBody::SetShadow(SetShadow { store, trial })
}

#[test]
fn a_store_has_one_shadow_and_loses_it_when_it_is_deleted() {
    let first = STORE;
    let second = StoreId::new(2);
    let cases = [
        (set(first, true), Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::FIRST })),
        (raise(5, &[]), Outcome::Done),
        (set(second, true), Outcome::Refused(Refusal::UnknownStore)),
        (create(1, "acme"), Outcome::StoreCreated { store: second }),
        (set(first, true), Outcome::Done),
        (set(second, true), Outcome::Done),
        (set(first, true), Outcome::Done),
        (remove(1), Outcome::Done),
        (set(first, false), Outcome::Done),
        (set(first, false), Outcome::Done),
    ];
    let (bodies, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    assert_eq!(outcomes(bodies.clone()), expected);

    let (_dir, store) = rocks();
    let mut applier = Applier::open(Arc::clone(&store)).unwrap();
    let running = RunningShadows::default();
    let mut runs = Vec::new();
    for (body, index) in bodies.into_iter().zip(1..) {
        applier.apply(&[entry(index, body)]).unwrap();
        running.follow(applier.shadows());
        runs.push([first, second].map(|store| running.of(store).map(|shadow| shadow.since.index())));
        let again = ShadowTable::read(&*store).unwrap();
        assert_eq!(again, **applier.shadows(), "the store has what is in memory");
    }
    let expected =
        [[Some(5), None], [Some(5), Some(6)], [Some(7), Some(6)], [Some(7), None], [None, None], [None, None]];
    assert_eq!((&runs[..4], &runs[4..]), (&[[None; 2]; 4][..], &expected[..]));
}

#[test]
fn shadows_are_limited_in_number_and_a_running_one_can_be_replaced() {
    let max_count = u32::try_from(limits::SHADOWS).unwrap();
    let created = (0..=max_count).map(|n| create(u8::try_from(n).unwrap(), &format!("store-{n}")));
    let numbers = (0..=max_count).map(|n| StoreId::new(n + 2));
    let mut bodies = vec![raise(5, &[])];
    bodies.extend(created.chain(numbers.map(|store| set(store, true))));
    bodies.extend([set(StoreId::new(2), true), set(StoreId::new(2), false), set(StoreId::new(max_count + 2), true)]);
    let found = outcomes(bodies);
    let refused = Outcome::Refused(Refusal::TooManyShadows { limit: u64::from(max_count) });
    assert_eq!(found[found.len() - 4..], [refused, Outcome::Done, Outcome::Done, Outcome::Done]);
}
