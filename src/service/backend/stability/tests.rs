//! Tests which reads wait for the stable index (an index that every possible holder of a read lease has applied), and
//! which checks may answer earlier.

mod property;

use std::collections::BTreeSet;

use quorate_core::caveat::CaveatContext;
use quorate_core::model::{
    Decision, Floor, IdempotencyKey, Language, ObjectRef, StoreName, StoreRef, SuspensionTerms, TupleFilter, TupleKey,
    UpdateKind,
};
use quorate_core::mutant::Mutant;
use quorate_state_machine::CommandBody;

use super::*;
use crate::openfga::{CheckQuery, QueryOptions, Write};
use crate::testing::{SCHEMA, TestNode, call, key, limits, schema_change, update};
use crate::{
    CheckItem, Consistency, Explain, ExportTuples, LookupResources, LookupSubjects, ReadTuples, ResourceQuery,
    ServiceLimits, Services, SubjectQuery, WriteTuples,
};

const FULL: &Consistency = &Consistency::FullyConsistent;
const TOM: &str = "document:plan#view@user:tom";

/// A node that evaluates on the thread of the test, where its deliberate bugs are.
fn start() -> (Arc<TestNode>, Arc<Services>) {
    TestNode::start_with(Services::new(ServiceLimits { concurrent_evaluations: 0, ..limits() }))
}

/// Tom views the plan through a group, and that is stable.
async fn with_plan() -> (Arc<TestNode>, Arc<Services>) {
    let (node, services) = start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    touch(&services, "document:plan#viewer@group:eng#member").await;
    touch(&services, "group:eng#member@user:tom").await;
    node.hold_stable_index();
    (node, services)
}

async fn write(services: &Services, kind: UpdateKind, text: &str) -> Revision {
    let write = WriteTuples { updates: vec![update(kind, text)], ..WriteTuples::default() };
    services.tuples.write_tuples(call(), write).await.expect("valid").zookie.revision
}

async fn touch(services: &Services, text: &str) -> Revision {
    write(services, UpdateKind::Touch, text).await
}

fn item(text: &str) -> CheckItem {
    let TupleKey { resource, relation, subject } = key(text);
    CheckItem { resource, permission: relation, subject, context: CaveatContext::new() }
}

async fn check(services: &Services, consistency: &Consistency, text: &str) -> Result<Decision, Error> {
    Ok(services.checks.check(call(), consistency.into(), item(text), Explain::No).await?.answer.decision)
}

async fn suspend(services: &Services, user: &str) {
    let terms = SuspensionTerms { origin: None, key: "key".to_owned(), reason: "stolen".to_owned(), until: None };
    let subjects = BTreeSet::from([ObjectRef::new("user", user).expect("valid")]);
    services.suspensions.suspend(call(), false, subjects, terms, None).await.expect("valid");
}

/// Whether a call has ended in the wait for the stable index.
fn waits<T>(answer: Result<T, Error>) -> bool {
    answer.is_err_and(|error| unknown_outcome(error).code == ErrorCode::OutcomeUnknown)
}

fn block_on<T>(test: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(test)
}

#[tokio::test]
async fn a_check_waits_only_for_the_last_change_of_what_it_has_read() {
    let (node, services) = with_plan().await;
    let other = touch(&services, "document:other#viewer@user:tom").await;
    for explain in [Explain::No, Explain::Yes] {
        let answer = services.checks.check(call(), FULL.into(), item(TOM), explain).await.expect("it need not wait");
        assert_eq!((answer.answer.decision, answer.zookie.revision), (Decision::Allowed, other));
    }
    let bulk =
        |texts: [&str; 2]| services.checks.check_bulk(call(), FULL.into(), texts.map(item).to_vec(), Explain::No);
    bulk([TOM, "document:third#view@user:tom"]).await.expect("it need not wait");
    assert!(waits(bulk([TOM, "document:other#view@user:amy"]).await));

    let revoked = write(&services, UpdateKind::Delete, "group:eng#member@user:tom").await;
    touch(&services, "document:other#viewer@user:amy").await;
    assert!(waits(check(&services, FULL, TOM).await));
    assert_eq!(check(&services, &Consistency::MinimizeLatency, TOM).await, Ok(Decision::Denied));
    *node.holder_responds.lock() = true;
    assert_eq!(check(&services, FULL, TOM).await, Ok(Decision::Denied));
    assert_eq!(*node.stable.lock(), Some(revoked));
}

#[tokio::test]
async fn a_change_of_anything_but_relationships_concerns_every_check() {
    let (node, services) = with_plan().await;
    node.apply(CommandBody::AdvanceWatermark { oldest: Revision::new(2) });
    assert_eq!(check(&services, FULL, TOM).await, Ok(Decision::Allowed), "the release of history is no change");
    let change = quorate_state_machine::PointChange::Forget { instance: 1, registered_at: Revision::new(1) };
    assert!(
        !CommandBody::ChangePoints(quorate_state_machine::ChangePoints { store: call().store, change })
            .concerns_every_check()
    );

    node.apply(schema_change(&node, &SCHEMA.replace("permission view", "permission read")));
    assert!(waits(check(&services, FULL, TOM).await), "the error would show the new schema");
    node.apply(schema_change(&node, SCHEMA));

    node.hold_stable_index();
    suspend(&services, "amy").await;
    assert!(waits(check(&services, FULL, TOM).await));

    node.hold_stable_index();
    let name = StoreName::new("other").expect("valid");
    services.stores.create_store(call(), name, Language::Spicedb).await.expect("new");
    assert!(waits(check(&services, FULL, TOM).await));

    node.hold_stable_index();
    let floors = [(item(TOM).resource.object_type, Floor::FullyConsistent)].into();
    services.floors.set_floors(call(), Revision::ZERO, floors).await.expect("the first");
    assert!(waits(check(&services, &Consistency::MinimizeLatency, TOM).await), "a floor makes it linearizable");
    node.hold_stable_index();
    touch(&services, "document:other#viewer@user:tom").await;
    assert_eq!(check(&services, &Consistency::MinimizeLatency, TOM).await, Ok(Decision::Allowed));
}

/// Makes the reads of clients that are no checks, and says which of them have waited.
async fn other_reads(services: &Services) -> [bool; 7] {
    let CheckItem { resource, permission, subject, context } = item(TOM);
    let resource_type = resource.object_type.clone();
    let subject_type = subject.object.object_type.clone();
    let filter = TupleFilter { resource_type: Some(subject_type.clone()), ..TupleFilter::default() };
    let resources = LookupResources {
        consistency: FULL.clone(),
        query: ResourceQuery { resource_type, permission: permission.clone(), subject },
        context: context.clone(),
        limit: 0,
        cursor: None,
        contextual: Vec::new(),
    };
    let query = SubjectQuery {
        resource: resource.clone(),
        permission: permission.clone(),
        subject_type,
        subject_relation: None,
    };
    let subjects =
        LookupSubjects { consistency: FULL.clone(), query, context, wildcards: true, contextual: Vec::new() };
    let read = ReadTuples { consistency: FULL.clone(), filter, limit: 0, cursor: None };
    let export = ExportTuples { consistency: FULL.clone(), filter: None, page_tuples: 0, cursor: None };
    [
        waits(services.lookups.lookup_resources(call(), resources).await),
        waits(services.lookups.lookup_subjects(call(), subjects).await),
        waits(services.lookups.expand(call(), FULL.into(), resource, permission).await),
        waits(services.tuples.read_tuples(call(), read).await),
        waits(services.tuples.export_tuples(call(), export).await),
        waits(services.schemas.read_schema(call()).await),
        waits(services.schemas.reflect_schema(call(), FULL, Vec::new()).await),
    ]
}

#[test]
fn every_other_read_uses_the_lease_and_waits_for_its_revision() {
    let (node, services) = block_on(with_plan());
    assert_eq!(block_on(other_reads(&services)), [false; 7]);
    assert_eq!(*node.local_views.lock(), 7);
    block_on(touch(&services, "document:other#viewer@user:amy"));
    assert_eq!(block_on(other_reads(&services)), [true; 7]);
    assert_eq!(Mutant::ReadsDoNotWait.during(|| block_on(other_reads(&services))), [false; 7]);
}

#[tokio::test]
async fn content_change_checks_and_write_validation_ask_the_leader_and_wait() {
    let (node, services) = with_plan().await;
    let keyed = WriteTuples {
        updates: vec![update(UpdateKind::Touch, "document:other#owner@user:amy")],
        key: Some(IdempotencyKey::new("once").expect("valid")),
        ..WriteTuples::default()
    };
    let first = services.tuples.write_tuples(call(), keyed.clone()).await.expect("valid");
    assert!(waits(services.checks.check_content_change(call(), item(TOM)).await));
    assert!(waits(services.tuples.write_tuples(call(), WriteTuples::default()).await), "it has nothing to propose");

    // From now on the repetition is invalid, and is found by its key without a proposal.
    node.apply(schema_change(&node, &SCHEMA.replace("owner: user", "owner: group")));
    let proposed = node.applied();
    assert!(waits(services.tuples.write_tuples(call(), keyed.clone()).await));
    assert!(waits(services.tuples.write_tuples(call(), WriteTuples { key: None, ..keyed.clone() }).await), "a refusal");
    *node.holder_responds.lock() = true;
    let again = services.tuples.write_tuples(call(), keyed).await.expect("it took effect");
    assert_eq!((again.zookie, again.replayed), (first.zookie, true));
    assert_eq!((node.applied(), *node.local_views.lock()), (proposed, 0));
}

#[tokio::test]
async fn a_deleted_store_is_not_reported_before_its_deletion_is_stable() {
    let (node, services) = start();
    let name = StoreName::new("other").expect("valid");
    let store = services.stores.create_store(call(), name.clone(), Language::Spicedb).await.expect("new").store;
    node.hold_stable_index();
    let called = StoreRef::Name(name);
    services.stores.delete_store(call(), &called).await.expect("there");
    assert!(waits(services.stores.find_store(&called, call().deadline).await));
    assert!(waits(services.stores.list_stores(call(), None, 0).await));
    let call = Call { store: store.id, ..call() };
    for consistency in [FULL, &Consistency::MinimizeLatency] {
        assert!(waits(services.checks.check(call, consistency.into(), item(TOM), Explain::No).await));
    }
}

#[tokio::test]
async fn the_checks_of_openfga_wait_as_the_others_do() {
    const MODEL: &str = "model\n  schema 1.1\ntype user\ntype document\n  relations\n    define view: [user]";
    let (node, services) = start();
    let fga = &services.openfga;
    let store = fga.create_store(call(), "acme".to_owned(), None).await.expect("new");
    let call = Call { store: store.id, language: Language::Openfga, ..call() };
    fga.write_model(call, MODEL.to_owned(), None).await.expect("valid");
    node.hold_stable_index();
    let changed = "document:other#view@user:amy";
    let writes = vec![update(UpdateKind::Touch, changed).tuple];
    fga.write(call, Write { writes, ..Write::default() }).await.expect("valid");
    for (text, is_answered) in [(TOM, true), (changed, false)] {
        assert_eq!(fga.check(call, QueryOptions::default(), key(text)).await.is_ok(), is_answered);
        // Relationships that come along lie above the tracked view.
        let contextual = vec![update(UpdateKind::Touch, "document:third#view@user:eve").tuple];
        let asked = vec![CheckQuery { key: key(text), contextual, context: CaveatContext::new() }];
        assert_eq!(fga.check_many(call, None, FULL.clone(), asked).await.is_ok(), is_answered);
    }
    *node.holder_responds.lock() = true;
    assert!(fga.check(call, QueryOptions::default(), key(changed)).await.expect("it is stable now").value);
}
