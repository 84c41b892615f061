//! Tests the creation and deletion of stores, and that nothing can be changed in a store that does not exist, once
//! the cluster is at the feature level that introduces stores.

mod copies;

use quorate_core::model::{Author, Language, StoreName, StoreRef, StoreUlid};
use quorate_storage::store::StoreCatalog;

use super::*;
use crate::{AlterStore, AuthoredChange, CreateStore, DeleteStore, StoreAlteration, StoreState, StoreStatus};

fn ulid(number: u8) -> StoreUlid {
    StoreUlid::new(TimestampMs(1), number.into())
}

pub(super) fn create(number: u8, name: &str) -> CommandBody {
    let name = StoreName::new(name).unwrap();
    CommandBody::CreateStore(CreateStore { ulid: ulid(number), name, language: Language::Spicedb })
}

pub(super) fn remove(number: u8) -> CommandBody {
    CommandBody::DeleteStore(DeleteStore { ulid: ulid(number) })
}

/// The schema of another store.
fn schema_in(store: StoreId) -> CommandBody {
    let CommandBody::WriteSchema(write) = schema(None, vec![]) else { unreachable!("it is a schema") };
    CommandBody::WriteSchema(WriteSchema { store, ..write })
}

#[test]
fn store_numbers_are_permanent_and_a_deleted_store_refuses_writes() {
    let [second, third] = [2, 3].map(StoreId::new);
    let created = |store| Outcome::StoreCreated { store };
    let refused = Outcome::Refused;
    let cases = [
        (create(1, "acme"), refused(Refusal::WrongLevel { current: FeatureLevel::FIRST })),
        // Below `FeatureLevel::STORES`, the state machine does not check whether a store exists.
        (schema_in(StoreId::new(9)), Outcome::Done),
        (raise(4, &[]), Outcome::Done),
        (create(1, "acme"), created(second)),
        (create(2, "acme"), refused(Refusal::StoreExists)),
        (create(1, "other"), refused(Refusal::StoreExists)),
        (create(3, "default"), refused(Refusal::StoreExists)),
        (schema_in(second), Outcome::Done),
        (floor(second, 0, "payment"), Outcome::Done),
        (keyed(schema_in(second), 2), refused(Refusal::SchemaChanged { current: Some(Revision::new(8)) })),
        (remove(1), Outcome::Done),
        (remove(1), refused(Refusal::UnknownStore)),
        (schema_in(second), refused(Refusal::UnknownStore)),
        (floor(second, 9, "payment"), refused(Refusal::UnknownStore)),
        (create(4, "acme"), created(third)),
        (create(5, "b"), created(StoreId::new(4))),
        (write(1, vec![], vec![]), refused(Refusal::SchemaChanged { current: None })),
    ];
    let (bodies, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    assert_eq!(outcomes(bodies.clone()), expected);

    let log: Vec<_> = bodies.into_iter().zip(1..).map(|(body, index)| entry(index, body)).collect();
    let (_dir, store) = rocks();
    apply(&store, &log, 3);
    let named = |name: &str| store.find_store(&StoreRef::Name(StoreName::new(name).unwrap())).unwrap();
    let acme = named("acme").expect("it was created again");
    let expected = StoreRecord {
        id: third,
        ulid: ulid(4),
        name: StoreName::new("acme").unwrap(),
        label: String::new(),
        language: Language::Spicedb,
        created_at: Revision::new(15),
    };
    assert_eq!(acme, expected);
    assert_eq!(*FloorTable::read(&*store).unwrap().of(second), Arc::default(), "they went with the store");
}

/// The requests of a deleted store are not remembered: a repetition is refused.
#[test]
fn a_repetition_is_not_answered_for_a_store_that_is_gone() {
    let of_second = keyed(schema_in(StoreId::new(2)), 1);
    let bodies = vec![raise(4, &[]), create(1, "acme"), of_second.clone(), of_second.clone(), remove(1), of_second];
    let found = outcomes(bodies);
    assert_eq!(found[2..4], [Outcome::Done, Outcome::Done]);
    assert_eq!(found[5], Outcome::Refused(Refusal::UnknownStore));
}

#[test]
fn a_read_only_store_takes_only_the_writes_of_its_migration_and_a_promoted_one_all_others() {
    let alter = |store, change| CommandBody::from(AlterStore { store, change });
    let read_only = |store| alter(store, StoreAlteration::MakeReadOnly { writer: "copier".to_owned() });
    let grant = || write(5, vec![], vec![(UpdateKind::Touch, key(1, 1))]);
    let refused = || Outcome::Refused(Refusal::StoreReadOnly { writer: "copier".to_owned() });
    let cases = [
        (read_only(STORE), Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::FIRST })),
        (raise(13, &[]), Outcome::Done),
        (alter(STORE, StoreAlteration::Promote), Outcome::Refused(Refusal::ValidationOutdated)),
        (read_only(STORE), Outcome::Done),
        (by("copier", Author::MOVE, schema(None, vec![])), Outcome::Done),
        (by("copier", Author::MOVE, grant()), Outcome::Done),
        (grant(), refused()),
        (by("copier", 0, grant()), refused()),
        (by("app", Author::MOVE, grant()), refused()),
        (by("app", 0, delete(1, 10, false)), refused()),
        (by("app", 0, schema(Some(5), vec![])), refused()),
        (by("app", 0, floor(STORE, 0, "payment")), Outcome::Done),
        (alter(STORE, StoreAlteration::Promote), Outcome::Done),
        (alter(STORE, StoreAlteration::Promote), Outcome::Done),
        (by("copier", Author::MOVE, grant()), Outcome::Refused(Refusal::StorePromoted)),
        (by("copier", 0, grant()), Outcome::Done),
        (create(1, "acme"), Outcome::StoreCreated { store: StoreId::new(2) }),
        (read_only(StoreId::new(2)), Outcome::Done),
        (remove(1), refused()),
        (grant(), Outcome::Done),
    ];
    assert_outcomes(cases.into());
}

fn by(key: &str, operation: u64, change: CommandBody) -> CommandBody {
    let author = Author::new(key.to_owned(), String::new(), operation);
    CommandBody::Authored(AuthoredChange { author, change: Box::new(change) })
}

fn assert_outcomes(cases: Vec<(CommandBody, Outcome)>) {
    let (bodies, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    let log: Vec<_> = bodies.into_iter().zip(1..).map(|(body, index)| entry(index, body)).collect();
    // The helper `outcomes` requires equal contents in the in-memory storage and in RocksDB, but only RocksDB keeps the
    // authors of writes in its key-value table. So this runs on RocksDB alone, entry by entry and then all at once.
    for cut in [1, log.len()] {
        let (_dir, store) = rocks();
        assert_eq!(outcomes_of(apply(&store, &log, cut)), expected);
    }
}

#[test]
fn read_only_stores_keep_their_bytes() {
    use crate::codec::encode;

    let writer = || "m".to_owned();
    assert_eq!(encode(&StoreAlteration::MakeReadOnly { writer: writer() }), b"\x02\x04\0\0\0\x01\0\0\0\0\0\0\0m");
    assert_eq!(encode(&StoreAlteration::Promote), b"\x02\x05\0\0\0");
    assert_eq!(encode(&crate::MigrationTarget { writer: writer(), is_promoted: true }), b"\x02\x01\0\0\0\0\0\0\0m\x01");
}

fn set_state(state: StoreState, version: u64) -> StoreAlteration {
    StoreAlteration::SetState(StoreStatus {
        state,
        peer: "p".to_owned(),
        version: Revision::new(version),
        run: String::new(),
    })
}

#[test]
fn a_moving_store_takes_no_write_of_a_client_and_no_delayed_step() {
    use StoreState::{Open, Paused, Receiving, Sealed};

    let set = |state, version| by("mover", 0, AlterStore { store: STORE, change: set_state(state, version) }.into());
    let grant = || write(2, vec![], vec![(UpdateKind::Touch, key(1, 1))]);
    let refused = |state| Outcome::Refused(Refusal::StoreNotOpen(state));
    assert_outcomes(vec![
        (raise(13, &[]), Outcome::Done),
        (schema(None, vec![]), Outcome::Done),
        (set(Sealed, 0), Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::new(13) })),
        (raise(14, &[]), Outcome::Done),
        // A store of an earlier level is open.
        (grant(), Outcome::Done),
        (set(Paused, 0), Outcome::Done),
        (by("mover", Author::MOVE, grant()), refused(Paused)),
        (set(Receiving, 6), Outcome::Done),
        (by("mover", Author::MOVE, grant()), Outcome::Done),
        (by("app", Author::MOVE, grant()), refused(Receiving)),
        (set(Receiving, 6), Outcome::Done),
        (set(Paused, 8), Outcome::Refused(Refusal::ValidationOutdated)),
        (set(Paused, 11), Outcome::Done),
        (by("mover", 0, floor(STORE, 0, "payment")), refused(Paused)),
        (set(Sealed, 13), Outcome::Done),
        (by("mover", Author::MOVE, grant()), refused(Sealed)),
        (set(Open, 15), Outcome::Done),
        (by("mover", Author::MOVE, grant()), Outcome::Refused(Refusal::StorePromoted)),
        (grant(), Outcome::Done),
    ]);
}

#[test]
fn a_later_run_of_a_move_fences_the_earlier_one() {
    use StoreState::{Open, Paused, Receiving};

    // The first letter of a run names its API key.
    let in_run = |run: &str, operation, change| {
        let author = Author::new(run[..1].to_owned(), format!("store-move:{run}"), operation);
        CommandBody::Authored(AuthoredChange { author, change: Box::new(change) })
    };
    let set =
        |run, state, version| in_run(run, 0, AlterStore { store: STORE, change: set_state(state, version) }.into());
    let grant = |run| in_run(run, Author::MOVE, write(2, vec![], vec![(UpdateKind::Touch, key(1, 1))]));
    let cases = |delayed: Outcome| {
        vec![
            (raise(14, &[]), Outcome::Done),
            (schema(None, vec![]), Outcome::Done),
            (set("a1", Receiving, 0), Outcome::Done),
            (grant("a1"), Outcome::Done),
            (set("a2", Receiving, 3), Outcome::Done),
            (set("a1", Receiving, 3), Outcome::Refused(Refusal::ValidationOutdated)),
            (grant("a1"), delayed.clone()),
            (grant("a2"), Outcome::Done),
            (set("a2", Paused, 5), Outcome::Done),
            (grant("a1"), delayed.clone()),
            (set("b3", Receiving, 9), Outcome::Done),
            (set("b3", Open, 11), Outcome::Done),
            (grant("a2"), delayed),
        ]
    };
    assert_outcomes(cases(Outcome::Refused(Refusal::MoveSuperseded)));
    quorate_core::mutant::Mutant::MoveUnfenced.during(|| assert_outcomes(cases(Outcome::Done)));
}

#[test]
fn the_states_of_stores_keep_their_bytes() {
    let bytes = b"\x02\x06\0\0\0\x03\0\0\0\x01\0\0\0\0\0\0\0p\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
    assert_eq!(crate::codec::encode(&set_state(StoreState::Sealed, 7)), bytes);
}
