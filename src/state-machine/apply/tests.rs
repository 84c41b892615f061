//! Tests the state machine on the in-memory store and on RocksDB: the same log gives the same outcomes, state and hash
//! chain, however the entries were batched, and each kind of command has its documented effect.

mod backups;
mod cluster_keys;
mod deletion;
mod enforcement_points;
mod expiration;
mod feature_level;
mod idempotency;
mod openfga;
mod prescan;
mod read_leases;
mod schema_versions;
mod settings;
mod shadows;
mod sources;
mod stores;
mod suspensions;
mod time_repair;

use std::ops::ControlFlow;
use std::sync::Arc;

use feature_level::{home, raise};
use proptest::prelude::*;
use quorate_core::model::{
    Counter, CounterName, Floor, IdempotencyKey, Locality, LocalityName, NodeId, ObjectRef, Precondition,
    PreconditionKind, Qualifiers, RelationName, Revision, SchemaReleases, StoreId, StoreRecord, SubjectRef,
    TimestampMs, Tuple, TupleFilter, TupleKey, TupleUpdate, TypeName, UpdateKind, limits,
};
use quorate_storage::store::{
    ChangeRecord, Collector, MemoryStore, MetaKey, RequestRecord, RocksStore, StateBatch, StateStore, StoreOptions,
    StoredModel, StoredSchema, TupleRow,
};
use settings::{count, floor, watermark};

use super::{AppliedState, Applier, Apply, ApplyError, ClusterSettings, FloorTable, RunningShadows, ShadowTable};
use crate::entry::{Entry, LogPosition, Members, Payload};
use crate::{
    Applied, ChangeCounter, Command, CommandBody, DeleteStep, DeleteTuples, FeatureLevel, KeyedRequest, NodeAddress,
    OpenfgaChange, Outcome, RaiseLevel, Refusal, RemoveExpired, SetFloors, SupportedLevels, WriteSchema, WriteTuples,
};

const STORE: StoreId = StoreId::DEFAULT;

fn key(resource: u8, subject: u8) -> TupleKey {
    TupleKey {
        resource: ObjectRef::new("document", &format!("d{resource}")).unwrap(),
        relation: RelationName::new("viewer").unwrap(),
        subject: SubjectRef::new("user", &format!("u{subject}"), "").unwrap(),
    }
}

fn on_document(resource: u8) -> TupleFilter {
    TupleFilter { resource_id: Some(key(resource, 0).resource.object_id), ..TupleFilter::default() }
}

fn entry(index: u64, body: CommandBody) -> Entry {
    // Leader times that go back and forth: apply must not care.
    let proposed_at = TimestampMs(1000 + index * 7 % 5);
    let command = Command::new(u128::from(index), proposed_at, Arc::new(body));
    Entry { position: LogPosition { term: 1, index }, payload: Payload::Command(command) }
}

fn write(schema: u64, preconditions: Vec<Precondition>, updates: Vec<(UpdateKind, TupleKey)>) -> CommandBody {
    let update = |(kind, key)| TupleUpdate { kind, tuple: Tuple::unqualified(key) };
    CommandBody::WriteTuples(WriteTuples {
        store: STORE,
        schema_revision: Revision::new(schema),
        preconditions,
        updates: updates.into_iter().map(update).collect(),
        metadata_json: String::new(),
        request: None,
    })
}

fn delete(resource: u8, limit: u64, allow_partial: bool) -> CommandBody {
    let filter = on_document(resource);
    let preconditions = Vec::new();
    let metadata_json = String::new();
    let request = None;
    CommandBody::DeleteTuples(DeleteTuples {
        store: STORE,
        preconditions,
        filter,
        limit,
        allow_partial,
        metadata_json,
        request,
    })
}

/// A change that was prescanned on an empty state, so that apply checks everything itself.
fn schema(replaces: Option<u64>, orphan_guards: Vec<TupleFilter>) -> CommandBody {
    schema_validated_at(0, 0, replaces, orphan_guards)
}

fn schema_validated_at(
    at: u64,
    expired_by: u64,
    replaces: Option<u64>,
    orphan_guards: Vec<TupleFilter>,
) -> CommandBody {
    let replaces = replaces.map(Revision::new);
    let text = "definition user {}".to_owned();
    let validated_at = Revision::new(at);
    let expired_by = TimestampMs(expired_by);
    CommandBody::WriteSchema(WriteSchema {
        store: STORE,
        replaces,
        orphan_guards,
        validated_at,
        expired_by,
        text,
        request: None,
    })
}

/// Everything a reader could see, and everything replicated beside it.
#[derive(Debug, PartialEq)]
struct Dump {
    tuples: Vec<TupleRow>,
    changes: Vec<(Revision, ChangeRecord)>,
    record: Option<Vec<u8>>,
    oldest: Revision,
    counters: Vec<Counter>,
    requests: Vec<(IdempotencyKey, RequestRecord)>,
    floors: FloorTable,
    settings: Option<Vec<u8>>,
    shadows: Option<Vec<u8>>,
    sources: Option<Vec<u8>>,
    key_values: Vec<(Vec<u8>, Vec<u8>)>,
    points: (Option<Vec<u8>>, Option<Vec<u8>>),
    read_leases: Option<Vec<u8>>,
    stores: (Option<Vec<u8>>, Vec<StoreRecord>),
    models: Vec<StoredModel>,
    releases: Option<Arc<SchemaReleases>>,
    /// The texts of the active schema, and of all kept ones.
    texts: Vec<Option<StoredSchema>>,
}

fn dump<S: StateStore>(store: &S) -> Dump {
    let mut tuples = Vec::new();
    let mut changes = Vec::new();
    let view = store.view(STORE, store.applied()).unwrap();
    let take = &mut |row| {
        tuples.push(row);
        ControlFlow::Continue(())
    };
    view.tuples().scan(&TupleFilter::default(), None, take).unwrap();
    let take = &mut |revision, change| {
        changes.push((revision, change));
        ControlFlow::Continue(())
    };
    store.changes(STORE, store.oldest(), store.applied(), take).unwrap();
    let counters = view.metadata().counters().unwrap();
    let releases = view.metadata().releases().unwrap();
    let kept = releases
        .iter()
        .flat_map(|releases| &releases.kept)
        .map(|kept| view.metadata().kept_schema(kept.kept_at).unwrap());
    let texts = std::iter::once(view.metadata().schema().unwrap()).chain(kept).collect();
    let mut requests = Vec::new();
    let mut batch = store.batch();
    let mut from = Revision::ZERO;
    while let Some((_, key, record)) = batch.oldest_request(from).unwrap() {
        from = Revision::new(record.at.index() + 1);
        requests.push((key, record));
    }
    let floors = FloorTable::read(store).unwrap();
    let mut key_values = Vec::new();
    let take = &mut |key: &[u8], value: &[u8]| {
        key_values.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    };
    store.kept(STORE, &[], &[u8::MAX], take).unwrap();
    Dump {
        tuples,
        changes,
        record: store.meta(MetaKey::Applied).unwrap(),
        oldest: store.oldest(),
        counters,
        requests,
        floors,
        settings: store.meta(MetaKey::Settings).unwrap(),
        shadows: store.meta(MetaKey::Shadows).unwrap(),
        sources: store.meta(MetaKey::Sources).unwrap(),
        key_values,
        points: (store.meta(MetaKey::Points).unwrap(), store.meta(MetaKey::UnawaitedPoints).unwrap()),
        read_leases: store.meta(MetaKey::ReadLeases).unwrap(),
        stores: (store.meta(MetaKey::Stores).unwrap(), store.list_stores(None, usize::MAX).unwrap()),
        models: view.metadata().models().list(Revision::new(u64::MAX), usize::MAX).unwrap(),
        releases,
        texts,
    }
}

/// Applies `log` to `store` in calls of `cut` entries.
fn apply<S: StateStore>(store: &Arc<S>, log: &[Entry], cut: usize) -> Vec<Applied> {
    // Some logs leave out what has no part in their test.
    let mut applier = Applier::open(Arc::clone(store)).unwrap().allowing_gaps();
    log.chunks(cut).flat_map(|entries| applier.apply(entries).unwrap()).collect()
}

fn outcomes_of(applied: Vec<Applied>) -> Vec<Outcome> {
    applied.into_iter().map(|applied| applied.outcome).collect()
}

fn rocks() -> (tempfile::TempDir, Arc<RocksStore>) {
    let dir = tempfile::tempdir().unwrap();
    let store = RocksStore::open(dir.path(), StoreOptions::default()).unwrap();
    (dir, Arc::new(store))
}

fn outcomes(bodies: Vec<CommandBody>) -> Vec<Outcome> {
    let log: Vec<_> = bodies.into_iter().zip(1..).map(|(body, index)| entry(index, body)).collect();
    let memory = Arc::new(MemoryStore::new());
    let (_dir, durable) = rocks();
    let applied = apply(&memory, &log, 1);
    assert_eq!(applied, apply(&durable, &log, log.len()));
    assert_eq!(dump(&*memory), dump(&*durable));
    outcomes_of(applied)
}

#[test]
fn entries_that_do_not_follow_the_last_one_are_not_applied() {
    let store = Arc::new(MemoryStore::new());
    let written = |index| entry(index, write(0, vec![], vec![]));
    apply(&store, &[written(5), written(6)], 2);
    for (entries, missing) in
        [(vec![written(8)], (8, 6)), (vec![written(7), written(9)], (9, 7)), (vec![written(6)], (6, 6))]
    {
        let error = Applier::open(Arc::clone(&store)).unwrap().apply(&entries).expect_err("entries are missing");
        assert!(matches!(error, ApplyError::Gap { index, last } if (index, last) == missing), "{error}");
        assert_eq!(store.applied(), Revision::new(6), "nothing is applied");
    }
}

#[test]
fn create_touch_and_delete_apply_and_a_refused_write_changes_nothing() {
    use UpdateKind::{Create, Delete, Touch};
    let outcomes = outcomes(vec![
        schema(None, vec![]),
        write(1, vec![], vec![(Create, key(1, 1)), (Touch, key(1, 2))]),
        write(1, vec![], vec![(Touch, key(1, 3)), (Create, key(1, 1))]),
        write(1, vec![], vec![(Delete, key(1, 1)), (Delete, key(9, 9))]),
        write(1, vec![], vec![(Create, key(1, 1))]),
        write(7, vec![], vec![(Touch, key(1, 4))]),
        delete(1, 10, false),
    ]);
    let expected = [
        Outcome::Done,
        Outcome::Done,
        Outcome::Refused(Refusal::AlreadyExists { key: key(1, 1) }),
        Outcome::Done,
        Outcome::Done,
        Outcome::Refused(Refusal::SchemaChanged { current: Some(Revision::new(1)) }),
        // The tuples of the refused writes are not among them.
        Outcome::Deleted { count: 2, partial: false },
    ];
    assert_eq!(outcomes, expected);
}

#[test]
fn preconditions_see_the_state_right_before_and_not_their_own_writes() {
    use PreconditionKind::{MustMatch, MustNotMatch};
    let condition = |kind, document| Precondition { kind, filter: on_document(document) };
    let touch = |document| vec![(UpdateKind::Touch, key(document, 1))];
    let outcomes = outcomes(vec![
        schema(None, vec![]),
        write(1, vec![condition(MustMatch, 1)], touch(1)),
        write(1, vec![], touch(1)),
        write(1, vec![condition(MustMatch, 1), condition(MustNotMatch, 2)], touch(2)),
        write(1, vec![condition(MustMatch, 1), condition(MustNotMatch, 2)], touch(3)),
    ]);
    let refused = |position| Outcome::Refused(Refusal::PreconditionFailed { position });
    assert_eq!(outcomes, [Outcome::Done, refused(0), Outcome::Done, Outcome::Done, refused(1)]);
}

/// A touch of a tuple of document 1 that expires.
fn expiring(subject: u8, at: u64) -> CommandBody {
    let qualifiers = Qualifiers { caveat: None, expires_at: Some(TimestampMs(at)) };
    let tuple = Tuple { key: key(1, subject), qualifiers };
    let CommandBody::WriteTuples(empty) = write(1, vec![], vec![]) else { unreachable!("it is a write") };
    CommandBody::WriteTuples(WriteTuples { updates: vec![TupleUpdate { kind: UpdateKind::Touch, tuple }], ..empty })
}

/// An entry with a leader's time.
fn when(proposed_at: u64, index: u64, body: CommandBody) -> Entry {
    let mut entry = entry(index, body);
    if let Payload::Command(command) = &mut entry.payload {
        command.proposed_at = TimestampMs(proposed_at);
    }
    entry
}

#[test]
fn a_limited_deletion_removes_live_tuples_before_expired_ones() {
    use UpdateKind::Touch;
    /// Limit, whether a partial deletion is allowed, and the outcome.
    type Case = (u64, bool, Outcome);
    let deleted = |count, partial| Outcome::Deleted { count, partial };
    let cases: [Case; 8] = [
        (1, false, Outcome::Refused(Refusal::TooManyDeletes { limit: 1 })),
        (2, false, deleted(2, true)),
        (3, false, deleted(3, true)),
        (4, false, deleted(4, false)),
        (9, false, deleted(4, false)),
        (1, true, deleted(1, true)),
        (3, true, deleted(3, true)),
        (4, true, deleted(4, false)),
    ];
    for (limit, allow_partial, expected) in cases {
        let log = [
            when(10, 1, schema(None, vec![])),
            when(10, 2, expiring(1, 20)),
            when(10, 3, expiring(2, 20)),
            when(10, 4, write(1, vec![], vec![(Touch, key(1, 3)), (Touch, key(1, 4))])),
            when(30, 5, delete(1, limit, allow_partial)),
        ];
        let store = Arc::new(MemoryStore::new());
        assert_eq!(apply(&store, &log, log.len())[4].outcome, expected, "{limit} {allow_partial}");
        if !allow_partial && limit == 2 {
            let left: Vec<_> = dump(&*store).tuples.into_iter().map(|row| row.tuple.key).collect();
            assert_eq!(left, [key(1, 1), key(1, 2)], "those that still say something are gone");
        }
    }
}

#[test]
fn at_the_first_level_an_expired_tuple_matches_no_precondition_but_blocks_a_create() {
    use PreconditionKind::{MustMatch, MustNotMatch};
    let condition = |kind| Precondition { kind, filter: on_document(1) };
    let touch = || vec![(UpdateKind::Touch, key(2, 1))];
    let log = [
        when(10, 1, schema(None, vec![])),
        when(10, 2, expiring(1, 20)),
        when(19, 3, write(1, vec![condition(MustMatch)], touch())),
        when(19, 4, schema(Some(1), vec![on_document(1)])),
        // The entry's own time counts, and the cluster's time does not go back when a later leader's clock is behind.
        when(20, 5, write(1, vec![condition(MustMatch)], touch())),
        when(3, 6, write(1, vec![condition(MustNotMatch)], touch())),
        when(3, 7, write(1, vec![], vec![(UpdateKind::Create, key(1, 1))])),
        when(3, 8, schema(Some(1), vec![on_document(1)])),
        when(3, 9, delete(1, 5, false)),
    ];
    let store = Arc::new(MemoryStore::new());
    let expected = [
        Outcome::Done,
        Outcome::Done,
        Outcome::Done,
        Outcome::Refused(Refusal::WouldOrphan { position: 0, example: key(1, 1) }),
        Outcome::Refused(Refusal::PreconditionFailed { position: 0 }),
        Outcome::Done,
        Outcome::Refused(Refusal::AlreadyExists { key: key(1, 1) }),
        Outcome::Done,
        Outcome::Deleted { count: 1, partial: false },
    ];
    assert_eq!(outcomes_of(apply(&store, &log, 1)), expected);
    let (_dir, durable) = rocks();
    assert_eq!(outcomes_of(apply(&durable, &log, log.len())), expected);
}

#[test]
fn deletion_by_filter_keeps_its_limit() {
    let touch = |subject| write(1, vec![], vec![(UpdateKind::Touch, key(1, subject))]);
    let outcomes = outcomes(vec![
        schema(None, vec![]),
        touch(1),
        touch(2),
        touch(3),
        delete(1, 2, false),
        delete(1, 2, true),
        delete(1, 2, true),
        delete(1, 2, false),
    ]);
    let expected = [
        Outcome::Refused(Refusal::TooManyDeletes { limit: 2 }),
        Outcome::Deleted { count: 2, partial: true },
        Outcome::Deleted { count: 1, partial: false },
        Outcome::Deleted { count: 0, partial: false },
    ];
    assert_eq!(outcomes[4..], expected);
}

#[test]
fn a_schema_replaces_only_the_one_it_was_validated_against_and_orphans_nothing() {
    let outcomes = outcomes(vec![
        schema(None, vec![]),
        schema(None, vec![]),
        write(1, vec![], vec![(UpdateKind::Touch, key(1, 1))]),
        schema(Some(1), vec![on_document(2), on_document(1)]),
        schema(Some(1), vec![on_document(2)]),
    ]);
    let expected = [
        Outcome::Done,
        Outcome::Refused(Refusal::SchemaChanged { current: Some(Revision::new(1)) }),
        Outcome::Done,
        Outcome::Refused(Refusal::WouldOrphan { position: 1, example: key(1, 1) }),
        Outcome::Done,
    ];
    assert_eq!(outcomes, expected);
}

#[test]
fn a_schema_write_checks_only_tuples_written_after_its_validation() {
    use UpdateKind::{Delete, Touch};
    let guards = || vec![on_document(2), on_document(1)];
    let outcomes = outcomes(vec![
        schema(None, vec![]),
        write(1, vec![], vec![(Touch, key(1, 1)), (Touch, key(2, 1)), (Touch, key(3, 1))]),
        write(1, vec![], vec![(Delete, key(2, 1))]),
        // Written and deleted again since: no conflict. Earlier tuples are for the proposer to check.
        schema_validated_at(2, 0, Some(1), guards()),
        write(4, vec![], vec![(Touch, key(1, 2)), (Touch, key(2, 2)), (Touch, key(3, 2))]),
        schema_validated_at(4, 0, Some(4), guards()),
        // A check of a future state, and one that is valid only at a later time.
        schema_validated_at(7, 0, Some(4), guards()),
        schema_validated_at(7, 9999, Some(4), guards()),
        schema_validated_at(8, 0, Some(4), guards()),
    ]);
    let refused = |r| Outcome::Refused(r);
    let outdated = Outcome::Refused(Refusal::ValidationOutdated);
    assert_eq!(outcomes[3], Outcome::Done);
    assert_eq!(outcomes[5], refused(Refusal::WouldOrphan { position: 0, example: key(2, 2) }));
    assert_eq!(outcomes[6..], [outdated.clone(), outdated, Outcome::Done]);
}

/// `body` with an idempotency key: with the same number, another body is another request.
fn keyed(mut body: CommandBody, number: u8) -> CommandBody {
    let digest = *blake3::hash(format!("{body:?}").as_bytes()).as_bytes();
    let key = IdempotencyKey::new(&format!("request {number}")).unwrap();
    let named = Some(KeyedRequest { key, digest });
    match &mut body {
        CommandBody::WriteTuples(write) => write.request = named,
        CommandBody::DeleteTuples(delete) | CommandBody::DeleteStep(DeleteStep { delete, .. }) => {
            delete.request = named;
        }
        CommandBody::DeleteObject(delete) => delete.request = named,
        CommandBody::WriteSchema(write) => write.request = named,
        CommandBody::ChangeCounter(change) => change.request = named,
        CommandBody::Modelled(OpenfgaChange::WriteTuples(write)) => write.request = named,
        CommandBody::Modelled(change @ OpenfgaChange::WriteModel(_)) => openfga::once(change, named),
        CommandBody::ChangeReleases(change) => schema_versions::once(change, named),
        CommandBody::AdmitNode(_)
        | CommandBody::AdvanceWatermark { .. }
        | CommandBody::SetFloors(_)
        | CommandBody::RaiseLevel(_)
        | CommandBody::SetLocality { .. }
        | CommandBody::SetHomeRegion { .. }
        | CommandBody::RepairTime(_)
        | CommandBody::OpenCluster
        | CommandBody::ChangeCopy(_)
        | CommandBody::ChangeKeys(_)
        | CommandBody::AnnounceMemberChange
        | CommandBody::ChangeBackups(_)
        | CommandBody::AlterStore(_)
        | CommandBody::ChangeReadLeases(_)
        | CommandBody::RemoveExpired(_)
        | CommandBody::CreateStore(_)
        | CommandBody::DeleteStore(_)
        | CommandBody::SetShadow(_)
        | CommandBody::ChangeSuspensions(_) | CommandBody::KeyedSuspensions { .. }
        | CommandBody::ChangePoints(_)
        | CommandBody::Ingest(_)
        | CommandBody::ChangeJob(_)
        | CommandBody::ChangeSource(_)
        | CommandBody::Modelled(_)
        // The found matches are not part of the request, and are tested separately.
        | CommandBody::Authored(_)
        | CommandBody::UndoTuples(_)
        | CommandBody::GuardedUndo(_)
        | CommandBody::SetTuples(_)
        | CommandBody::MoveTuples(_)
        | CommandBody::Prescanned(_) => {}
    }
    body
}

fn any_body() -> impl Strategy<Value = CommandBody> {
    (unkeyed_body(), prop::option::of(0..4u8)).prop_map(|(body, number)| match number {
        Some(number) => keyed(body, number),
        None => body,
    })
}

fn unkeyed_body() -> impl Strategy<Value = CommandBody> {
    let kind = prop_oneof![Just(UpdateKind::Create), Just(UpdateKind::Touch), Just(UpdateKind::Delete)];
    let updates = prop::collection::vec((kind, (0..4u8, 0..4u8).prop_map(|(r, s)| key(r, s))), 0..4);
    let condition = (any::<bool>(), 0..4u8).prop_map(|(must, document)| Precondition {
        kind: if must { PreconditionKind::MustMatch } else { PreconditionKind::MustNotMatch },
        filter: on_document(document),
    });
    let conditions = prop::collection::vec(condition, 0..2);
    prop_oneof![
        8 => (1..3u64, conditions, updates).prop_map(|(schema, conditions, updates)| write(schema, conditions, updates)),
        2 => (0..4u8, 0..4u64, any::<bool>()).prop_map(|(document, limit, partial)| delete(document, limit, partial)),
        2 => (0..4u8, 0..4u64, 0..4u8).prop_map(|(document, limit, after)| deletion::step(document, limit, Some(after))),
        1 => (prop::option::of(1..3u64), prop::collection::vec((0..4u8).prop_map(on_document), 0..2))
            .prop_map(|(replaces, guards)| schema(replaces, guards)),
        1 => (0..2u8, prop::option::of(0..4u8)).prop_map(|(name, filter)| count(&format!("counter_{name}"), filter)),
        1 => Just(CommandBody::AdmitNode(NodeAddress::default())),
        2 => (0..60u64).prop_map(watermark),
        1 => (0..4u64).prop_map(|replaces| floor(STORE, replaces, "payment")),
        1 => (1..=7u32).prop_map(|to| raise(to, &[])),
        2 => openfga::any(),
        2 => (0..4u8, 1000..1006u64).prop_map(|(subject, at)| expiring(subject, at)),
        1 => (0..4u8, 1000..1006u64).prop_map(|(subject, until)| expiration::remove(until, &[subject, 1])),
        1 => any::<bool>().prop_map(|somewhere| home(somewhere.then_some("north"))),
        1 => (0..3u8, 0..2u8).prop_map(|(number, name)| stores::create(number, ["a", "b"][usize::from(name)])),
        1 => (0..3u8).prop_map(stores::remove),
        1 => (1..3u32, any::<bool>()).prop_map(|(store, runs)| shadows::set(StoreId::new(store), runs)),
        1 => (1..3u32, 0..3u64, 0..5u8).prop_map(|(store, point, kind)| enforcement_points::any(StoreId::new(store), point, kind)),
        2 => release_change(),
        1 => sources::any_body(),
    ]
}

fn release_change() -> impl Strategy<Value = CommandBody> {
    let named = || (2..12u64, 0..2u8);
    prop_oneof![
        3 => (0..2u8).prop_map(schema_versions::keep),
        1 => named().prop_map(|(index, number)| schema_versions::release(index, number)),
        1 => named().prop_map(|(index, number)| schema_versions::retire(index, number)),
        2 => (named(), 1..12u64).prop_map(|((index, number), schema)| schema_versions::start(index, number, schema, vec![])),
        1 => (named(), any::<bool>()).prop_map(|((index, number), ends)| schema_versions::end(index, number, ends)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 2000, ..ProptestConfig::with_cases(48) })]

    #[test]
    fn the_same_log_gives_the_same_bytes(bodies in prop::collection::vec(any_body(), 1..40), cut in 1..9usize) {
        let bodies = std::iter::once(schema(None, vec![])).chain(bodies);
        let log: Vec<_> = bodies.zip(1..).map(|(body, index)| entry(index, body)).collect();
        let one = Arc::new(MemoryStore::new());
let many = Arc::new(MemoryStore::new());
        let (_dir, durable) = rocks();
        let expected = apply(&one, &log, 1);
        prop_assert_eq!(&expected, &apply(&many, &log, cut));
        prop_assert_eq!(&expected, &apply(&durable, &log, log.len()));
        let state = dump(&*one);
        prop_assert_eq!(&state, &dump(&*many));
        prop_assert_eq!(&state, &dump(&*durable));
    }

    #[test]
    fn the_size_of_a_store_is_the_number_of_its_tuples(bodies in prop::collection::vec(any_body(), 1..60), cut in 1..9usize) {
        let bodies = [raise(12, &[]), schema(None, vec![])].into_iter().chain(bodies);
        let log: Vec<_> = bodies.zip(1..).map(|(body, index)| entry(index, body)).collect();
        let store = Arc::new(MemoryStore::new());
        apply(&store, &log, cut);
        let size = crate::StoreSize::read(&*store, STORE).unwrap();
        prop_assert_eq!(size.relationships(), Some(dump(&*store).tuples.len() as u64));
    }
}
