//! Tests queries about a past time, the log of relationships, and undo, on a node whose clock the tests set.

mod intents;
mod repetitions;
mod rules;

use std::sync::Arc;

use quorate_consistency::Zookie;
use quorate_core::caveat::CaveatContext;
use quorate_core::model::{
    Author, Decision, Error, ErrorCode, Floor, Revision, SourceName, StoreId, SuspensionTerms, TimestampMs,
    TupleFilter, TupleUpdate, TypeName, TypeRelation, UpdateKind,
};
use quorate_runtime::clock::wall_clock;
use quorate_state_machine::{CommandBody, FeatureLevel, UndoTuples};

use super::*;
use crate::testing::{TestNode, call, key, update};
use crate::{
    Call, CheckItem, Consistency, Explain, LookupSubjects, Past, ReadTuples, Services, SubjectQuery, WriteTuples,
    with_author,
};

const SCHEMA: &str = "use expiration
    definition user {}
    definition payment {
        relation approver: user | user with expiration
        relation clerk: user
        permission approve = approver
    }";

struct World {
    node: Arc<TestNode>,
    services: Arc<Services>,
    /// Later than any real time of the test.
    start: u64,
}

fn tuple(name: &str) -> String {
    format!("payment:5#approver@user:{name}")
}

fn touch(name: &str) -> TupleUpdate {
    update(UpdateKind::Touch, &tuple(name))
}

fn delete(name: &str) -> TupleUpdate {
    update(UpdateKind::Delete, &tuple(name))
}

fn payments() -> TupleFilter {
    TupleFilter { resource_type: TypeName::new("payment").ok(), ..TupleFilter::default() }
}

impl World {
    async fn new() -> Self {
        Self::at(FeatureLevel::NEWEST).await
    }

    /// A world whose writes keep only the records of `level`, as older writes do.
    async fn at(level: FeatureLevel) -> Self {
        let (node, services) = TestNode::start_at_first_level();
        let world = Self { node, services, start: wall_clock().0 + 86_400_000 };
        world.set_clock(0);
        world.node.raise(level);
        world.services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        world
    }

    fn time(&self, millis: u64) -> TimestampMs {
        TimestampMs(self.start + millis)
    }

    fn set_clock(&self, millis: u64) {
        *self.node.cluster_time.lock() = self.time(millis);
    }

    fn until(&self, name: &str, millis: u64) -> TupleUpdate {
        let mut update = touch(name);
        update.tuple.qualifiers.expires_at = Some(self.time(millis));
        update
    }

    async fn write_as(&self, author: Author, updates: Vec<TupleUpdate>) -> Result<Zookie, Error> {
        let write = self.services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() });
        Ok(with_author(author, write).await?.zookie)
    }

    async fn write(&self, updates: impl IntoIterator<Item = TupleUpdate>) -> Zookie {
        self.write_as(Author::default(), updates.into_iter().collect()).await.expect("valid")
    }

    /// Writes without an author, as a cluster below [`FeatureLevel::PROVENANCE`] did.
    async fn write_unrecorded(&self, update: TupleUpdate) -> Zookie {
        let write = WriteTuples { updates: vec![update], ..WriteTuples::default() };
        self.services.tuples.write_tuples(call(), write).await.expect("valid").zookie
    }

    fn call_at(&self, millis: u64, is_declared: bool) -> Call {
        Call { past: Past { at: Some(self.time(millis)), is_declared }, ..call() }
    }

    async fn check(&self, call: Call, consistency: &Consistency, name: &str) -> Result<bool, ErrorCode> {
        let asked = key(&format!("payment:5#approve@user:{name}"));
        let item = CheckItem {
            resource: asked.resource,
            permission: asked.relation,
            subject: asked.subject,
            context: CaveatContext::new(),
        };
        let answer = self
            .services
            .checks
            .check(call, consistency.into(), item, Explain::No)
            .await
            .map_err(|error| error.code)?;
        Ok(answer.answer.decision == Decision::Allowed)
    }

    async fn log(&self, call: Call) -> Vec<LoggedTuple> {
        let mut all = Vec::new();
        let mut cursor = None;
        loop {
            let read = ReadLog { consistency: Consistency::FullyConsistent, filter: payments(), cursor };
            let page = self.services.history.read_log(call, read).await.expect("readable");
            all.extend(page.tuples);
            cursor = page.cursor;
            if cursor.is_none() {
                return all;
            }
        }
    }

    /// The approvers by the log, once a read and a lookup have named the same.
    async fn approvers(&self, call: Call) -> Vec<String> {
        let name = |tuple: &quorate_core::model::Tuple| tuple.key.subject.object.object_id.to_string();
        let logged: Vec<String> = self.log(call).await.iter().map(|logged| name(&logged.tuple)).collect();
        let consistency = Consistency::FullyConsistent;
        let mut read = Vec::new();
        let mut found = Vec::new();
        let request = ReadTuples { consistency: consistency.clone(), filter: payments(), limit: 0, cursor: None };
        let mut pages = self.services.tuples.read_tuples(call, request).await.expect("readable").pages;
        while let Some(page) = pages.recv().await {
            read.extend(page.expect("readable").iter().map(|row| name(&row.tuple)));
        }
        let asked = key("payment:5#approve@user:any");
        let query = SubjectQuery {
            resource: asked.resource,
            permission: asked.relation,
            subject_type: asked.subject.object.object_type,
            subject_relation: None,
        };
        let lookup = LookupSubjects {
            consistency,
            query,
            context: CaveatContext::new(),
            wildcards: true,
            contextual: Vec::new(),
        };
        let mut batches = self.services.lookups.lookup_subjects(call, lookup).await.expect("readable").batches;
        while let Some(batch) = batches.recv().await {
            found.extend(batch.expect("readable").iter().map(|subject| subject.id.to_string()));
        }
        found.sort();
        assert_eq!((&read, &found), (&logged, &logged));
        logged
    }

    /// Takes all parts back, and returns what became of each subject, in the order of their names.
    async fn undo(&self, mut undo: Undo) -> Result<Vec<(String, UndoResult)>, ErrorCode> {
        let mut results = Vec::new();
        loop {
            let part = with_author(Author::default(), self.services.history.undo(call(), undo.clone())).await;
            let part = part.map_err(|error| error.code)?;
            results.extend(
                part.tuples.into_iter().map(|it| (it.tuple.key.subject.object.object_id.to_string(), it.result)),
            );
            undo.cursor = part.cursor;
            if undo.cursor.is_none() {
                results.sort_by(|(one, _), (other, _)| one.cmp(other));
                return Ok(results);
            }
        }
    }
}

fn undo_of(zookie: Zookie) -> Undo {
    Undo { zookie: zookie.encode(), ..Undo::default() }
}

fn results<const N: usize>(expected: [(&str, UndoResult); N]) -> Result<Vec<(String, UndoResult)>, ErrorCode> {
    Ok(expected.into_iter().map(|(name, result)| (name.to_owned(), result)).collect())
}

#[tokio::test]
async fn a_query_by_time_sees_the_state_and_the_expirations_at_that_time() {
    let world = World::new().await;
    for (millis, updates) in [
        (10, vec![touch("ada")]),
        (20, vec![world.until("bob", 35)]),
        (20, vec![touch("cy")]),
        (30, vec![delete("ada")]),
        (40, vec![touch("ada"), delete("cy")]),
    ] {
        world.set_clock(millis);
        world.write(updates).await;
        // Entries without a change lie in between.
        world.write([delete("nobody")]).await;
    }
    world.set_clock(50);
    for millis in 0..=50 {
        let expected: &[&str] = match millis {
            0..10 => &[],
            10..20 | 40.. => &["ada"],
            20..30 => &["ada", "bob", "cy"],
            30..35 => &["bob", "cy"],
            35..40 => &["cy"],
        };
        let call = world.call_at(millis, false);
        assert_eq!(world.approvers(call).await, expected, "at {millis}");
        assert_eq!(
            world.check(call, &Consistency::default(), "bob").await,
            Ok(expected.contains(&"bob")),
            "at {millis}"
        );
    }
    assert_eq!(
        world.check(world.call_at(51, false), &Consistency::default(), "ada").await,
        Err(ErrorCode::InvalidArgument)
    );
}

#[tokio::test]
async fn a_time_whose_state_is_unknown_gets_no_other_state() {
    let world = World::at(FeatureLevel::WRITE_TIMES).await;
    let check = async |millis| world.check(world.call_at(millis, false), &Consistency::default(), "ada").await;
    world.write_unrecorded(touch("ada")).await;
    assert_eq!(check(0).await, Err(ErrorCode::WrongState));
    world.set_clock(10);
    world.node.raise(FeatureLevel::PROVENANCE);
    world.set_clock(20);
    let deleted = world.write([delete("ada")]).await;
    world.set_clock(30);
    world.write([touch("ada")]).await;
    assert_eq!(
        [check(9).await, check(10).await, check(20).await],
        [Err(ErrorCode::RevisionExpired), Ok(true), Ok(false)]
    );
    world.node.apply(CommandBody::AdvanceWatermark { oldest: deleted.revision });
    assert_eq!(
        [check(19).await, check(29).await, check(30).await],
        [Err(ErrorCode::RevisionExpired), Ok(false), Ok(true)]
    );
}

#[tokio::test]
async fn only_a_declared_query_about_one_state_is_exempt_from_floors() {
    let world = World::new().await;
    let floors = [(TypeName::new("payment").expect("valid"), Floor::FullyConsistent)].into();
    world.services.floors.set_floors(call(), Revision::ZERO, floors).await.expect("the first");
    let granted = world.write([touch("ada")]).await.encode();
    world.set_clock(10);
    let revoked = world.write([delete("ada")]).await.encode();
    let declared = Call { past: Past { at: None, is_declared: true }, ..call() };
    let any = Consistency::default();
    let exact = Consistency::AtExactSnapshot(granted.clone());
    for (call, consistency, expected) in [
        (call(), &exact, Err(ErrorCode::BelowFloor)),
        (world.call_at(5, false), &any, Err(ErrorCode::BelowFloor)),
        (world.call_at(5, true), &any, Ok(true)),
        (world.call_at(5, true), &exact, Ok(true)),
        (declared, &exact, Ok(true)),
        (declared, &any, Err(ErrorCode::InvalidArgument)),
        (declared, &Consistency::AtLeastAsFresh(granted), Err(ErrorCode::InvalidArgument)),
        (world.call_at(5, true), &Consistency::AtExactSnapshot(revoked), Err(ErrorCode::InvalidArgument)),
    ] {
        assert_eq!(world.check(call, consistency, "ada").await, expected, "{:?} {consistency:?}", call.past);
    }
}

#[tokio::test]
async fn writes_have_records_from_their_level_on() {
    let world = World::at(FeatureLevel::WRITE_TIMES).await;
    let hr = |reason: &str| Author::new("hr".into(), reason.into(), 0);
    let old = world.write_unrecorded(touch("ada")).await;
    world.node.raise(FeatureLevel::PROVENANCE);
    world.set_clock(10);
    world.write_as(hr("ticket 7"), vec![touch("ada"), touch("bob"), touch("cy")]).await.expect("valid");
    let log = world.log(call()).await;
    let records: Vec<_> = log.into_iter().map(|logged| logged.record.map(|it| (it.time, it.author))).collect();
    let recorded = Some((world.time(10), hr("ticket 7")));
    assert_eq!(records, [None, recorded.clone(), recorded], "a touch that changes nothing gives nothing");

    let changed = SCHEMA.replace("= approver", "= approver + clerk");
    with_author(hr("clerks too"), world.services.schemas.write_schema(call(), changed)).await.expect("valid");
    let versions = world.services.versions.schema_versions(call(), None, 0).await.expect("readable").versions;
    let records: Vec<_> = versions.into_iter().map(|version| version.record.map(|it| (it.time, it.author))).collect();
    assert_eq!(records, [Some((world.time(10), hr("clerks too"))), None]);
    assert_eq!(
        world.undo(undo_of(old)).await,
        results([("ada", UndoResult::Deleted)]),
        "an old write is taken back too"
    );
}

#[tokio::test]
async fn an_undo_does_not_override_later_changes() {
    use UndoResult::{AsBefore, ChangedSince, Deleted, Restored};
    let world = World::at(FeatureLevel::PROVENANCE).await;
    world.write([touch("ada"), touch("bob"), touch("cy"), world.until("dan", 900), world.until("eve", 5)]).await;
    let wrong = [delete("ada"), delete("bob"), delete("cy"), touch("dan"), delete("eve"), touch("fay"), touch("gus")];
    let wrong = world.write(wrong).await;
    world.write([touch("bob"), touch("cy"), world.until("gus", 900)]).await;
    // Revoked on purpose: it looks as the wrong write left it, and must not come back.
    world.write([delete("bob")]).await;
    world.set_clock(10);
    let expected = results([
        ("ada", Restored),
        ("bob", ChangedSince),
        ("cy", AsBefore),
        ("dan", Restored),
        ("eve", AsBefore),
        ("fay", Deleted),
        ("gus", ChangedSince),
    ]);
    let applied = world.node.applied();
    assert_eq!(world.undo(Undo { dry_run: true, ..undo_of(wrong) }).await, expected);
    assert_eq!(world.node.applied(), applied);
    assert_eq!(world.undo(undo_of(wrong)).await, expected);
    assert_eq!(world.approvers(call()).await, ["ada", "cy", "dan", "gus"]);
    let dan = world.log(call()).await.remove(2);
    assert_eq!(dan.tuple.qualifiers.expires_at, Some(world.time(900)));
    assert_eq!(dan.record.expect("recorded").author.reason, format!("undo of the write at index {}", wrong.revision));
    let applied = world.node.applied();
    world.undo(undo_of(wrong)).await.expect("it may be repeated");
    assert_eq!(world.node.applied(), applied);

    let nothing = world.write([delete("nobody")]).await;
    assert_eq!(world.undo(undo_of(nothing)).await, Err(ErrorCode::InvalidArgument));
    assert_eq!(world.undo(undo_of(Zookie { store: StoreId::new(2), ..wrong })).await, Err(ErrorCode::InvalidZookie));
    world.node.apply(CommandBody::AdvanceWatermark { oldest: wrong.revision });
    assert_eq!(world.undo(undo_of(wrong)).await, Err(ErrorCode::RevisionExpired));
}

#[tokio::test]
async fn a_change_between_plan_and_apply_is_not_overwritten() {
    let world = World::at(FeatureLevel::PROVENANCE).await;
    let wrong = world.write([touch("ada"), touch("bob")]).await;
    let schema_revision = Revision::new(wrong.revision.index() - 1);
    let write = |updates| quorate_state_machine::WriteTuples {
        store: StoreId::DEFAULT,
        schema_revision,
        preconditions: Vec::new(),
        updates,
        metadata_json: String::new(),
        request: None,
    };
    world.node.others.lock().push_back(write(vec![world.until("bob", 900)]).into());
    let expected = results([("ada", UndoResult::Deleted), ("bob", UndoResult::ChangedSince)]);
    assert_eq!(world.undo(undo_of(wrong)).await, expected);
    assert_eq!(world.approvers(call()).await, ["bob"]);

    // Nodes differ in what they still know of a deletion that has left history.
    let revoked = world.write([delete("bob")]).await.revision;
    world.node.apply(CommandBody::AdvanceWatermark { oldest: revoked });
    world
        .node
        .apply(UndoTuples { of: wrong.revision, planned_at: wrong.revision, write: write(vec![touch("bob")]) }.into());
    assert!(world.approvers(call()).await.is_empty());
}

#[tokio::test]
async fn an_undo_restores_nothing_that_the_schema_refuses() {
    let world = World::new().await;
    world.write([world.until("ada", 900), touch("bob")]).await;
    let wrong = world.write([delete("ada"), delete("bob")]).await;
    world.services.schemas.write_schema(call(), SCHEMA.replace(" | user with expiration", "")).await.expect("unused");
    let found = world.undo(undo_of(wrong)).await.expect("it does what it can");
    assert!(matches!(found[..], [(_, UndoResult::RefusedBySchema(_)), (_, UndoResult::Restored)]), "{found:?}");
    assert_eq!(world.approvers(call()).await, ["bob"]);
}

#[tokio::test]
async fn the_writes_of_an_operation_are_taken_back_as_one_and_no_others() {
    let world = World::at(FeatureLevel::PROVENANCE).await;
    let import =
        async |updates| world.write_as(Author { operation: 7, ..Author::default() }, updates).await.expect("valid");
    let since = world.write([touch("ada"), touch("bob")]).await.encode();
    import(vec![world.until("ada", 800), touch("cy")]).await;
    for update in [delete("bob"), touch("dan"), touch("eve")] {
        world.write([update]).await;
    }
    let last = import(vec![world.until("ada", 900), touch("bob")]).await;
    let found = world.undo(Undo { operation: Some((7, since)), ..undo_of(last) }).await;
    assert_eq!(
        found,
        results([("ada", UndoResult::Restored), ("bob", UndoResult::Deleted), ("cy", UndoResult::Deleted)])
    );
    assert_eq!(world.approvers(call()).await, ["ada", "dan", "eve"]);
    assert_eq!(world.log(call()).await[0].tuple.qualifiers.expires_at, None);
}

#[tokio::test]
async fn the_undo_of_an_operation_finds_its_beginning_or_fails() {
    let world = World::new().await;
    let import =
        async |updates| world.write_as(Author { operation: 7, ..Author::default() }, updates).await.expect("valid");
    world.write([touch("ada")]).await;
    let first = import(vec![touch("bob"), touch("cy"), touch("dan"), touch("eve")]).await;
    world.write([touch("fay")]).await;
    let last = import(vec![touch("gus")]).await;
    let undo = |operation, since: &str| Undo { operation: Some((operation, since.to_owned())), ..undo_of(last) };
    assert!(world.undo(undo(7, &first.encode())).await.is_err(), "the beginning is too late");
    assert!(world.undo(undo(8, "")).await.is_err(), "there is no such operation");
    let later = world.write([touch("hal")]).await;
    let after_the_end = Undo { operation: Some((7, last.encode())), ..undo_of(later) };
    assert!(world.undo(after_the_end).await.is_err(), "the beginning follows the last write");
    assert_eq!(world.approvers(call()).await.len(), 8);
    assert_eq!(world.undo(undo(7, "")).await.expect("valid").len(), 5);
    assert_eq!(world.approvers(call()).await, ["ada", "fay", "hal"]);
}

#[tokio::test]
async fn a_later_run_with_the_same_operation_can_be_undone_alone() {
    let world = World::new().await;
    let import = async |name| {
        world.write_as(Author { operation: 7, ..Author::default() }, vec![touch(name)]).await.expect("valid")
    };
    let since = import("ada").await.encode();
    world.set_clock(3_600_000);
    let last = import("bob").await;
    world.undo(Undo { operation: Some((7, since)), ..undo_of(last) }).await.expect("valid");
    assert_eq!(world.approvers(call()).await, ["ada"]);
}

#[tokio::test]
async fn a_query_by_time_sees_the_suspensions_at_that_time() {
    let world = World::new().await;
    let check = async |millis| world.check(world.call_at(millis, true), &Consistency::default(), "ada").await;
    world.write([touch("ada")]).await;
    let ada = || [key(&tuple("ada")).subject.object].into();
    let terms = SuspensionTerms { origin: None, key: "responder".into(), reason: "token stolen".into(), until: None };
    world.set_clock(10);
    let suspended = world.services.suspensions.suspend(call(), false, ada(), terms, None).await.expect("valid").zookie;
    world.set_clock(20);
    world.services.suspensions.resume(call(), false, ada(), None, None).await.expect("valid");
    assert_eq!([check(9).await, check(10).await, check(19).await, check(20).await], [true, false, false, true].map(Ok));
    world.node.apply(CommandBody::AdvanceWatermark { oldest: suspended.revision });
    assert_eq!([check(9).await, check(10).await], [Err(ErrorCode::RevisionExpired), Ok(false)]);
}

#[tokio::test]
async fn an_undo_skips_relations_that_a_source_owns() {
    let world = World::new().await;
    let wrong = world.write([touch("ada"), update(UpdateKind::Touch, "payment:5#clerk@user:bob")]).await;
    let source = SourceName::new("crm").expect("valid");
    let clerk = key("payment:5#clerk@user:bob");
    let owned = TypeRelation { object_type: clerk.resource.object_type, relation: clerk.relation };
    world.services.sources.register_source(call(), source.clone(), [owned].into()).await.expect("valid");
    let expected = results([("ada", UndoResult::Deleted), ("bob", UndoResult::OwnedBySource(source))]);
    assert_eq!(world.undo(undo_of(wrong)).await, expected);
    assert_eq!(world.log(call()).await.len(), 1);
}

#[tokio::test]
async fn an_undo_replaces_no_value_that_an_attribute_got_meanwhile() {
    let world = World::at(FeatureLevel::PROVENANCE).await;
    let schema = format!("use attributes\n{}", SCHEMA.replace("relation clerk: user", "attribute amount: int"));
    let schema_revision = world.services.schemas.write_schema(call(), schema).await.expect("valid").zookie.revision;
    let amount = |kind, value: u32| update(kind, &format!("payment:5#amount@int:{value}"));
    world.write([amount(UpdateKind::Touch, 1)]).await;
    let wrong = world.write([amount(UpdateKind::Delete, 1)]).await;
    let meanwhile = quorate_state_machine::WriteTuples {
        store: StoreId::DEFAULT,
        schema_revision,
        preconditions: Vec::new(),
        updates: vec![amount(UpdateKind::TouchValue, 2)],
        metadata_json: String::new(),
        request: None,
    };
    world.node.others.lock().push_back(meanwhile.into());
    assert_eq!(world.undo(undo_of(wrong)).await, results([("1", UndoResult::ChangedSince)]));
}

#[tokio::test]
async fn an_undo_brings_back_the_value_that_a_write_replaced_unless_another_has_followed() {
    let world = World::at(FeatureLevel::ATTRIBUTES).await;
    let schema = "use attributes\ndefinition doc { attribute level: int }";
    world.services.schemas.write_schema(call(), schema.to_owned()).await.expect("valid");
    let level = |value: u8| [update(UpdateKind::Touch, &format!("doc:a#level@int:{value}"))];
    world.write(level(1)).await;
    let second = world.write(level(2)).await;
    let undone = world.undo(undo_of(second)).await;
    assert_eq!(undone, results([("1", UndoResult::Restored), ("2", UndoResult::Deleted)]));

    let third = world.write(level(3)).await;
    world.write(level(4)).await;
    let undone = world.undo(undo_of(third)).await;
    assert_eq!(
        undone,
        results([("1", UndoResult::ChangedSince), ("3", UndoResult::AsBefore), ("4", UndoResult::ChangedSince)])
    );
}
