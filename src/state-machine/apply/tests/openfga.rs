//! Tests the commands for OpenFGA stores: writes depend on whether tuples exist, and are all or nothing.

use quorate_core::model::{Language, ModelUlid, StoreName, StoreRef, StoreUlid};
use quorate_storage::store::{ReadView, StoreCatalog};

use super::*;
use crate::{CreateStore, OpenfgaWrite, WriteModel};

fn id(number: u8) -> ModelUlid {
    ModelUlid::new(TimestampMs(1), number.into())
}

pub(super) fn model(number: u8) -> CommandBody {
    let text = format!("model {number}");
    CommandBody::Modelled(OpenfgaChange::WriteModel(WriteModel { store: STORE, id: id(number), text }))
}

/// The same model, written under a key.
pub(super) fn once(change: &mut OpenfgaChange, named: Option<KeyedRequest>) {
    let OpenfgaChange::WriteModel(write) = &*change else { return };
    let write = write.clone();
    if let Some(request) = named {
        *change = OpenfgaChange::WriteModelOnce { write, request };
    }
}

pub(super) fn strict(latest: Option<u64>, deletes: &[[u8; 2]], writes: &[[u8; 2]], ignores: bool) -> CommandBody {
    CommandBody::Modelled(OpenfgaChange::WriteTuples(OpenfgaWrite {
        store: STORE,
        latest: latest.map(Revision::new),
        deletes: deletes.iter().map(|[a, b]| key(*a, *b)).collect(),
        ignores_missing: ignores,
        writes: writes.iter().map(|[a, b]| Tuple::unqualified(key(*a, *b))).collect(),
        ignores_existing: ignores,
        request: None,
    }))
}

pub(super) fn any() -> impl Strategy<Value = CommandBody> {
    // The API refuses a write that names a tuple twice.
    let pair =
        || prop::collection::btree_set((0..4u8, 0..4u8).prop_map(|(a, b)| [a, b]), 0..3).prop_map(Vec::from_iter);
    prop_oneof![
        1 => (0..3u8).prop_map(model),
        3 => (prop::option::of(1..9u64), pair(), pair(), prop::bool::ANY).prop_map(|(latest, mut gone, new, ignores)| {
            gone.retain(|key| !new.contains(key));
            strict(latest, &gone, &new, ignores)
        }),
    ]
}

#[test]
fn a_strict_write_refuses_to_add_existing_or_delete_missing_tuples() {
    let refused = Outcome::Refused;
    let exists = |a, b| refused(Refusal::AlreadyExists { key: key(a, b) });
    let missing = |a, b| refused(Refusal::TupleMissing { key: key(a, b) });
    let CommandBody::Modelled(OpenfgaChange::WriteTuples(mut other)) = strict(None, &[], &[[1, 1]], true) else {
        unreachable!("it is one")
    };
    other.writes[0].qualifiers.expires_at = Some(TimestampMs(u64::MAX));
    let cases = [
        (model(1), refused(Refusal::WrongLevel { current: FeatureLevel::FIRST })),
        (raise(6, &[]), Outcome::Done),
        (model(1), Outcome::Done),
        (model(1), refused(Refusal::ModelExists)),
        (strict(Some(3), &[], &[[1, 1], [1, 2]], false), Outcome::Done),
        (strict(None, &[], &[[1, 3], [1, 1]], false), exists(1, 1)),
        (strict(None, &[[1, 3]], &[], false), missing(1, 3)),
        (strict(None, &[[1, 3]], &[[1, 1]], true), Outcome::Done),
        (CommandBody::Modelled(OpenfgaChange::WriteTuples(other)), refused(Refusal::TupleDiffers { key: key(1, 1) })),
        (strict(None, &[[1, 1]], &[[1, 3]], false), Outcome::Done),
        (model(2), Outcome::Done),
        (strict(Some(3), &[], &[[1, 4]], false), refused(Refusal::SchemaChanged { current: Some(Revision::new(11)) })),
        (strict(Some(11), &[], &[[1, 4]], false), Outcome::Done),
    ];
    let (bodies, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    assert_eq!(outcomes(bodies.clone()), expected);

    let log = bodies.into_iter().zip(1..).map(|(body, index)| entry(index, body));
    let store = Arc::new(MemoryStore::new());
    apply(&store, &log.collect::<Vec<_>>(), 4);
    let Dump { tuples, changes, models, .. } = dump(&*store);
    assert_eq!(tuples.iter().map(|row| row.tuple.key.clone()).collect::<Vec<_>>(), [key(1, 2), key(1, 3), key(1, 4)]);
    assert_eq!(models.iter().map(|model| model.id).collect::<Vec<_>>(), [id(2), id(1)]);
    let told: Vec<(u64, usize)> = changes.iter().map(|(at, change)| (at.index(), change.updates.len())).collect();
    assert_eq!(told, [(3, 0), (5, 2), (10, 2), (11, 0), (13, 1)], "what changed nothing is not told");
    assert!(changes.iter().all(|(_, change)| change.written_at().is_some_and(|at| at.0 >= 1000)));
}

/// Each repetition has another model, since the proposer gives it an id.
#[test]
fn a_model_is_written_once_under_its_key() {
    let named = |model: CommandBody, number: u8| {
        let request = KeyedRequest { key: IdempotencyKey::new("k").unwrap(), digest: [number; 32] };
        let CommandBody::Modelled(mut change) = model else { unreachable!("it is one") };
        once(&mut change, Some(request));
        CommandBody::Modelled(change)
    };
    let bodies = [
        raise(6, &[]),
        named(model(1), 1),
        raise(7, &[]),
        named(model(1), 1),
        named(model(2), 1),
        named(model(3), 2),
        model(3),
    ];
    let log: Vec<_> = bodies.into_iter().zip(1..).map(|(body, index)| entry(index, body)).collect();
    let store = Arc::new(MemoryStore::new());
    let applied = apply(&store, &log, 3);
    let repeated: Vec<bool> = applied.iter().map(|it| it.repeated).collect();
    assert_eq!(repeated, [false, false, false, false, true, false, false], "{applied:?}");
    assert_eq!(applied[4].revision, applied[3].revision);
    let outcomes = outcomes_of(applied);
    assert_eq!(outcomes[1], Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::new(6) }));
    assert_eq!(outcomes[5], Outcome::Refused(Refusal::KeyReused));
    assert_eq!(dump(&*store).models.iter().map(|model| model.id).collect::<Vec<_>>(), [id(3), id(1)]);
}

#[test]
fn stores_may_share_a_label_but_not_a_name() {
    let create = |number: u8, name: &str| {
        let ulid = StoreUlid::new(TimestampMs(1), number.into());
        let name = StoreName::new(name).unwrap();
        let create = CreateStore { ulid, name, language: Language::Openfga };
        CommandBody::Modelled(OpenfgaChange::CreateStore { create, label: "Acme & Co".into() })
    };
    let log: Vec<_> = [raise(6, &[]), create(1, "a"), create(2, "b"), create(3, "b")].into_iter().zip(1..).collect();
    let log: Vec<_> = log.into_iter().map(|(body, index)| entry(index, body)).collect();
    let (_dir, store) = rocks();
    let applied = outcomes_of(apply(&store, &log, 4));
    assert_eq!(applied[3], Outcome::Refused(Refusal::StoreExists));
    let stores = store.list_stores_by_id(None, 9).unwrap();
    assert_eq!(stores.iter().map(|store| store.label.as_str()).collect::<Vec<_>>(), ["Acme & Co"; 2]);
    assert_eq!(store.list_stores_by_id(Some(stores[0].ulid), 9).unwrap(), stores[1..]);
    let found = store.find_store(&StoreRef::Name(StoreName::new("b").unwrap())).unwrap();
    assert_eq!((found.as_ref(), store.store(stores[1].id).unwrap().as_ref()), (Some(&stores[1]), Some(&stores[1])));
}

/// From that level on, whoever writes, and whatever becomes of the changelog.
#[test]
fn a_store_with_models_knows_when_each_tuple_was_written() {
    // The first one after the default store.
    let store_id = StoreId::new(2);
    let create = CreateStore {
        ulid: StoreUlid::new(TimestampMs(1), 1),
        name: StoreName::new("a").unwrap(),
        language: Language::Openfga,
    };
    let create = CommandBody::Modelled(OpenfgaChange::CreateStore { create, label: String::new() });
    let model = WriteModel { store: store_id, id: id(1), text: "model".into() };
    let of_store = |body: CommandBody| match body {
        CommandBody::Modelled(OpenfgaChange::WriteTuples(write)) => OpenfgaWrite { store: store_id, ..write },
        other => unreachable!("{other:?}"),
    };
    let dated = |writes: &[[u8; 2]], times: &[Option<u64>]| {
        let write = of_store(strict(None, &[], writes, false));
        let times = times.iter().map(|time| time.map(TimestampMs)).collect();
        CommandBody::Modelled(OpenfgaChange::WriteDated { write, times })
    };
    // With metadata of its own, as other clients send them.
    let other = |text: &str| match write(4, vec![], vec![(UpdateKind::Touch, key(3, 1))]) {
        CommandBody::WriteTuples(write) => {
            CommandBody::WriteTuples(WriteTuples { store: store_id, metadata_json: text.into(), ..write })
        }
        other => unreachable!("{other:?}"),
    };
    let bodies = [
        raise(7, &[]),
        create,
        dated(&[[9, 9]], &[Some(1)]),
        CommandBody::Modelled(OpenfgaChange::WriteModel(model)),
        CommandBody::Modelled(OpenfgaChange::WriteTuples(of_store(strict(None, &[], &[[1, 1]], false)))),
        raise(8, &[]),
        CommandBody::Modelled(OpenfgaChange::WriteTuples(of_store(strict(None, &[], &[[2, 1], [2, 2]], false)))),
        other("{\"by\":1}"),
        dated(&[[4, 1], [4, 2], [4, 3]], &[Some(77), None, Some(u64::MAX)]),
        watermark(8),
        watermark(10),
    ];
    let log: Vec<_> = bodies.into_iter().zip(1..).map(|(body, index)| entry(index, body)).collect();
    let memory = Arc::new(MemoryStore::new());
    let (_dir, durable) = rocks();
    let outcomes = outcomes_of(apply(&memory, &log, 3));
    assert_eq!(outcomes, outcomes_of(apply(&durable, &log, 4)));
    assert_eq!(outcomes[2], Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::new(7) }));
    assert!(
        outcomes.iter().enumerate().all(|(at, outcome)| at == 2 || !matches!(outcome, Outcome::Refused(_))),
        "{outcomes:?}"
    );
    let mut collector = Collector::new(Arc::clone(&durable));
    while collector.step().unwrap() {}
    let time = |at: u64| (0..=at).map(|at| 1000 + at * 7 % 5).skip(1).max();
    let written = [(5, [1, 1], time(5)), (7, [2, 1], time(7)), (7, [2, 2], time(7)), (8, [3, 1], time(8))];
    let own = [(9, [4, 1], Some(77)), (9, [4, 2], time(9)), (9, [4, 3], time(9))];
    for (at, [resource, subject], expected) in written.into_iter().chain(own) {
        let of =
            |view: Arc<dyn ReadView>| view.metadata().write_time(&key(resource, subject), Revision::new(at)).unwrap();
        let found = (
            of(memory.view(store_id, memory.applied()).unwrap()),
            of(durable.view(store_id, durable.applied()).unwrap()),
        );
        let expected = expected.map(TimestampMs);
        assert_eq!(found, (expected, expected), "{resource} {subject}, written at {at}");
    }
}
