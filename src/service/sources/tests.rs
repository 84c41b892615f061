//! Tests the service for sources (databases, topics or files whose rows connectors turn into relationships), on a
//! single node.

mod marks;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_consistency::ViewSource;
use quorate_core::model::{
    Effect, RelationName, RowName, RowVersion, SourceFindings, StoreId, TimestampMs, Tuple, TypeName, UpdateKind,
};
use quorate_state_machine::FeatureLevel;
use quorate_storage::store::{KeyValueVisitor, KeyValues, StoreError};

use super::*;
use crate::testing::{SCHEMA, TestNode, call, key, update};
use crate::{DeleteTuples, Services, WriteTuples};

fn source() -> SourceName {
    SourceName::new("crm").expect("valid")
}

fn member() -> TypeRelation {
    let object_type = TypeName::new("group");
    let relation = RelationName::new("member");
    TypeRelation { object_type: object_type.expect("valid"), relation: relation.expect("valid") }
}

fn open(holder: &str) -> OpenRequest {
    OpenRequest {
        source: source(),
        holder: holder.into(),
        mapping: b"m".to_vec(),
        lineage: "pg".into(),
        relations: BTreeSet::from([member()]),
        hold_ms: 0,
        take_over: false,
    }
}

fn row(name: &str, version: u64, gives: &[&str]) -> RowChange {
    let tuples = gives.iter().map(|text| Tuple::unqualified(key(text))).collect();
    let row = RowName::new("members", name).expect("valid");
    RowChange {
        row,
        version: RowVersion { number: version, part: 0 },
        state: RowUpdate::Gives(tuples),
        content: vec![],
    }
}

fn rows(epoch: u64, from: &[u8], to: &[u8], changes: Vec<RowChange>) -> Ingest {
    Ingest {
        store: call().store,
        source: source(),
        session: SourceLeaseToken { epoch, holder: "one".into() },
        schema_revision: None,
        from: from.to_vec(),
        to: to.to_vec(),
        changes,
        progress: None,
        complete_to: 7,
        settled_below: 0,
    }
}

fn sweep(epoch: u64, cursor: Vec<u8>) -> SweepRequest {
    let session = SourceLeaseToken { epoch, holder: "one".into() };
    SweepRequest {
        source: source(),
        session,
        version: 9,
        share: 0,
        confirmed: false,
        cursor,
        incomplete: Vec::new(),
        job_continues: false,
    }
}

fn wait(version: u64) -> WaitForSource {
    WaitForSource { source: source(), version, position_only: false }
}

async fn begun(services: &Services) -> u64 {
    let registered = services.sources.register_source(call(), source(), BTreeSet::from([member()])).await.expect("new");
    assert!(registered.created && registered.changed);
    let OpenResult::Yes { epoch, phase: Phase::Due, reasons, .. } =
        services.sources.open_source(call(), open("one")).await.expect("new")
    else {
        panic!("nobody holds it")
    };
    assert_eq!(reasons, BTreeSet::from([ReconcileReason::New]));
    let session = SourceLeaseToken { epoch, holder: "one".into() };
    let begun = services.sources.begin_reconcile(call(), source(), session, b"0".to_vec()).await.expect("it is open");
    assert_eq!(begun, Ok(0));
    epoch
}

fn stored(ingested: IngestResult) -> (bool, SourceCounts) {
    match ingested {
        IngestResult::Stored { repeated, counts, .. } => (repeated, counts),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn rows_are_stored_once_and_wait_for_a_schema_that_accepts_them() {
    let (node, services) = TestNode::start();
    let unknown = services.sources.open_source(call(), open("one")).await.expect_err("it is not registered");
    assert_eq!(unknown.code, ErrorCode::UnknownSource);
    services.schemas.write_schema(call(), SCHEMA.replace("member: user", "member: group")).await.expect("valid");
    let epoch = begun(&services).await;

    let request = || rows(epoch, b"0", b"1", vec![row("a", 1, &["group:g#member@user:x", "group:g#member@user:x"])]);
    let (repeated, counts) = stored(services.sources.ingest(call(), request()).await.expect("in order"));
    assert_eq!((repeated, counts.applied, counts.unaccepted), (false, 0, 1));
    assert!(stored(services.sources.ingest(call(), request()).await.expect("in order")).0, "the same again");
    assert_eq!(
        services.sources.ingest(call(), rows(epoch, b"0", b"9", vec![])).await,
        Ok(IngestResult::Elsewhere(b"1".to_vec()))
    );
    let read = ReadRows { source: source(), only_unapplied: true, table: None, named: vec![], after: None, limit: 9 };
    let waits = services.sources.read_source_rows(call(), read.clone()).await.expect("there is one").rows;
    assert!(
        matches!(&waits[..], [(_, Row { state: RowState::Unaccepted { reason, .. }, .. })] if reason.contains("member"))
    );

    // The next request of the connector is enough.
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("nothing is in the way");
    let alive = services.sources.ingest(call(), rows(epoch, b"1", b"1", vec![])).await.expect("nothing is wrong");
    assert_eq!(
        (stored(alive).1.applied, services.sources.read_source_rows(call(), read).await.expect("none").rows),
        (1, vec![])
    );
    let zookie = services.sources.wait_for_source(call(), wait(7)).await.expect("it is complete");
    assert!(zookie.revision < node.applied());
    let late = Call { deadline: std::time::Instant::now() + Duration::from_millis(20), ..call() };
    let late = services.sources.wait_for_source(late, wait(8)).await.expect_err("nobody said so");
    assert_eq!(late.code, ErrorCode::DeadlineExceeded);
}

#[tokio::test]
async fn a_wait_ends_only_when_the_commit_is_stable() {
    let (node, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let epoch = begun(&services).await;
    node.hold_stable_index();
    let request = rows(epoch, b"0", b"1", vec![row("a", 1, &["group:g#member@user:x"])]);
    stored(services.sources.ingest(call(), request).await.expect("in order"));
    let late = services.sources.wait_for_source(call(), wait(7)).await.expect_err("a holder of a read lease lacks it");
    assert_eq!(late.code, ErrorCode::OutcomeUnknown);
    *node.holder_responds.lock() = true;
    let zookie = services.sources.wait_for_source(call(), wait(7)).await.expect("it is complete");
    assert_eq!(Some(zookie.revision), *node.stable.lock());
}

#[tokio::test]
async fn waiting_for_a_commit_includes_its_revocations() {
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let epoch = begun(&services).await;
    let all = || (0..20).map(|at| row(&at.to_string(), 1, &[&format!("group:g#member@user:u{at}")]));
    stored(services.sources.ingest(call(), rows(epoch, b"0", b"1", all().collect())).await.expect("in order"));
    let swept = async |cursor| services.sources.sweep(call(), sweep(epoch, cursor)).await.expect("an answer");
    assert!(matches!(swept(vec![]).await, SweepAnswer::Swept(swept) if swept.done));
    services.sources.wait_for_source(call(), wait(7)).await.expect("it is complete");

    // All rows come again, but for a half that the source does not have any more.
    let session = SourceLeaseToken { epoch, holder: "one".into() };
    let begun = services.sources.begin_reconcile(call(), source(), session, b"2".to_vec()).await.expect("it is open");
    assert_eq!(begun, Ok(20));
    let findings = SourceFindings { unconfirmed: 10, ..SourceFindings::default() }.within(b"{}".to_vec());
    let half = all().take(10).map(|row| RowChange { version: RowVersion { number: 2, part: 0 }, ..row }).collect();
    stored(services.sources.ingest(call(), rows(epoch, b"2", &findings, half)).await.expect("in order"));
    let SweepAnswer::Asks(asks) = swept(vec![]).await else { panic!("a half is much") };
    assert_eq!((asks.rows, asks.of_rows), (10, 20));
    let soon = || Call { deadline: std::time::Instant::now() + Duration::from_millis(20), ..call() };
    let late = services.sources.wait_for_source(soon(), wait(7)).await.expect_err("somebody is still in");
    assert!(late.code == ErrorCode::DeadlineExceeded && late.message.contains("10 rows"), "{late:?}");
    assert!(late.message.contains("sources confirm"), "{late:?}");
    let position = WaitForSource { position_only: true, ..wait(7) };
    services.sources.wait_for_source(call(), position).await.expect("a comparison needs no more");
    let summary = services.sources.list_sources(call(), None).await.expect("one").remove(0).state.findings();
    assert_eq!(summary.unconfirmed, 10);

    assert_eq!(services.sources.confirm_sweep(call(), source()).await, Ok(true));
    let mut cursor = Vec::new();
    let last = loop {
        let SweepAnswer::Swept(swept) = swept(cursor).await else { panic!("it was confirmed") };
        if swept.done {
            break Zookie::decode(&swept.zookie).expect("valid");
        }
        cursor = swept.cursor;
    };
    let zookie = services.sources.wait_for_source(call(), wait(7)).await.expect("nothing is missing");
    assert!(zookie.revision >= last.revision, "a check with it sees the removal");
}

#[tokio::test]
async fn only_a_source_writes_its_relations_and_the_refusal_names_it() {
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    begun(&services).await;
    let updates = vec![update(UpdateKind::Touch, "group:g#member@user:x")];
    let refused = services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await;
    let refused = refused.expect_err("it is the source's");
    assert!(refused.code == ErrorCode::RelationOwned && refused.message.contains("crm"), "{refused:?}");
    let foreign = rows(1, b"0", b"1", vec![row("a", 1, &["document:d#owner@user:x"])]);
    let foreign = services.sources.ingest(call(), foreign).await.expect_err("it is nobody's, and not the source's");
    assert!(foreign.code == ErrorCode::InvalidArgument && foreign.message.contains("document#owner"), "{foreign:?}");
    let taken = services
        .sources
        .register_source(call(), SourceName::new("hr").expect("valid"), BTreeSet::from([member()]))
        .await;
    assert_eq!(taken.expect_err("it has an owner").code, ErrorCode::RelationOwned);
}

#[tokio::test]
async fn one_connector_holds_a_source_until_it_is_silent_or_releases_it() {
    let (node, services) = TestNode::start();
    let epoch = begun(&services).await;
    let held = services.sources.open_source(call(), open("two")).await.expect("an answer");
    assert!(
        matches!(&held, OpenResult::HeldBy { holder, lapses_in } if holder == "one" && !lapses_in.is_zero()),
        "{held:?}"
    );
    *node.cluster_time.lock() = TimestampMs(quorate_runtime::clock::wall_clock().0 + 31_000);
    let taken = services.sources.open_source(call(), open("two")).await.expect("an answer");
    let OpenResult::Yes { epoch: newer, phase: Phase::Sending, .. } = taken else { panic!("{taken:?}") };
    assert_eq!(newer, epoch + 1);
    let lost = services.sources.ingest(call(), rows(epoch, b"0", b"1", vec![])).await.expect("an answer");
    assert_eq!(lost, IngestResult::Lost(SourceLeaseToken { epoch: newer, holder: "two".into() }));
    let session = SourceLeaseToken { epoch: newer, holder: "two".into() };
    assert_eq!(services.sources.release_source(call(), source(), session.clone()).await, Ok(true));
    assert_eq!(services.sources.release_source(call(), source(), session).await, Ok(false));
    assert!(matches!(services.sources.open_source(call(), open("one")).await, Ok(OpenResult::Yes { .. })));
}

#[tokio::test]
async fn a_reconcile_removes_stray_relationships_and_asks_before_removing_many() {
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    // Written before the source owned the relation.
    let old = ["a", "b"].map(|user| update(UpdateKind::Touch, &format!("group:g#member@user:{user}"))).to_vec();
    services.tuples.write_tuples(call(), WriteTuples { updates: old, ..WriteTuples::default() }).await.expect("valid");
    let epoch = begun(&services).await;
    let sent = vec![row("1", 1, &["group:g#member@user:a"]), row("2", 1, &["group:g#member@user:c"])];
    stored(services.sources.ingest(call(), rows(epoch, b"0", b"1", sent)).await.expect("in order"));
    let SweepAnswer::Asks(asks) = services.sources.sweep(call(), sweep(epoch, vec![])).await.expect("an answer") else {
        panic!("a third is much")
    };
    assert_eq!((asks.relationships, asks.of_relationships), (1, 3));
    assert_eq!(asks.examples, ["group:g#member@user:b"]);
    assert_eq!(services.sources.confirm_sweep(call(), source()).await, Ok(true));
    let mut cursor = Vec::new();
    let mut relationships = 0;
    loop {
        let swept = services.sources.sweep(call(), sweep(epoch, cursor)).await.expect("an answer");
        let SweepAnswer::Swept(swept) = swept else { panic!("{swept:?}") };
        relationships += swept.removed_relationships;
        if swept.done {
            break;
        }
        cursor = swept.cursor;
    }
    assert_eq!(relationships, 1);
    let [ListedSource { state, .. }] = &services.sources.list_sources(call(), None).await.expect("one")[..] else {
        panic!("there is one")
    };
    assert_eq!((state.phase, state.counts.applied), (Phase::Idle, 2));

    let removed = services.sources.remove_source(call(), source(), false).await.expect("it is there");
    assert!(removed.done && removed.rows == 2, "{removed:?}");
    let filter = quorate_core::model::TupleFilter { resource_type: Some(member().object_type), ..Default::default() };
    let preconditions = Vec::new();
    let metadata_json = String::new();
    let delete =
        DeleteTuples { filter, preconditions, limit: 0, allow_partial: false, cursor: None, metadata_json, key: None };
    assert_eq!(services.tuples.delete_tuples(call(), delete).await.expect("nobody owns it").count, 0);
}

#[tokio::test]
async fn strays_are_counted_in_the_state_after_the_job() {
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let updates = vec![update(UpdateKind::Touch, "group:g#member@user:tester")];
    services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");
    let epoch = begun(&services).await;
    let sent = (0..20).map(|n| row(&n.to_string(), 1, &[&format!("group:g#member@user:{n}")])).collect();
    let (load, remainders) = (rows(epoch, b"0", b"1", sent), RowRemainders::default());
    stored(
        services.sources.ingest_with_remainders(call(), load, remainders, JobMark::Reloads).await.expect("in order"),
    );
    let swept = services.sources.sweep(call(), sweep(epoch, vec![])).await.expect("an answer");
    assert!(matches!(swept, SweepAnswer::Swept(_)), "one of 21 is not much: {swept:?}");
}

#[tokio::test]
async fn a_limit_is_not_cleared_before_connectors_can_choose_one() {
    let (node, services) = TestNode::start_at_first_level();
    node.raise(FeatureLevel::OLDEST_SERVED);
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    begun(&services).await;
    let refusal = async |limit| services.sources.set_max_silence(call(), source(), limit).await.err().map(|it| it.code);
    assert_eq!([refusal(Some(60_000)).await, refusal(None).await], [None, Some(ErrorCode::WrongState)]);
    node.raise(FeatureLevel::CHOSEN_SILENCES);
    assert_eq!(refusal(None).await, None);
}

#[tokio::test]
async fn a_swept_row_comes_back_with_its_version_only_in_a_read_of_all_rows() {
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let epoch = begun(&services).await;
    let send = async |from: &[u8], to: &[u8]| {
        let sent = vec![row("1", 20, &["group:g#member@user:eve"])];
        stored(services.sources.ingest(call(), rows(epoch, from, to, sent)).await.expect("in order")).1.applied
    };
    let begin = async || {
        let session = SourceLeaseToken { epoch, holder: "one".into() };
        let begun = services.sources.begin_reconcile(call(), source(), session, b"0".to_vec()).await;
        assert!(matches!(begun, Ok(Ok(_))), "{begun:?}");
    };
    let finish = async || {
        let mut cursor = Vec::new();
        loop {
            match services.sources.sweep(call(), SweepRequest { confirmed: true, ..sweep(epoch, cursor) }).await {
                Ok(SweepAnswer::Swept(swept)) if swept.done => break,
                Ok(SweepAnswer::Swept(swept)) => cursor = swept.cursor,
                other => panic!("{other:?}"),
            }
        }
    };
    assert_eq!(send(b"0", b"1").await, 1);
    finish().await;
    for round in 0..2 {
        begin().await;
        finish().await;
        assert_eq!(send(b"0", b"1").await, 0, "a file of changes is read again after the export {round}");
    }
    begin().await;
    assert_eq!(send(b"0", b"1").await, 1, "the next export has the row");
}

#[tokio::test]
async fn a_connector_learns_its_bans_and_a_stray_ban_outlasts_an_incomplete_read() {
    const BANS: &str = "definition user {}
        definition group { relation member: user }
        definition document {
            relation viewer: user
            relation banned: group#member
            permission view = viewer - banned
        }";
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), BANS.to_owned()).await.expect("valid");
    let updates = vec![update(UpdateKind::Touch, "group:g#member@user:bob")];
    services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");
    begun(&services).await;
    let Ok(OpenResult::Yes { epoch, effects, .. }) = services.sources.open_source(call(), open("one")).await else {
        panic!("it is the holder")
    };
    assert!(effects[&member()].restricts && !effects[&member()].grants, "{effects:?}");
    let sent = (0..40).map(|at| row(&at.to_string(), 1, &[&format!("group:g#member@user:u{at}")])).collect();
    stored(services.sources.ingest(call(), rows(epoch, b"0", b"1", sent)).await.expect("in order"));
    let unread = quorate_wire::quorate::v1::SourceRelation { object_type: "group".into(), relation: "member".into() };
    let request = SweepRequest { incomplete: vec![unread], ..sweep(epoch, vec![]) };
    let answer = services.sources.sweep(call(), request).await.expect("an answer");
    assert!(matches!(&answer, SweepAnswer::Asks(asks) if asks.relationships == 1), "{answer:?}");
    let answer = services.sources.sweep(call(), sweep(epoch, vec![])).await.expect("an answer");
    assert!(matches!(answer, SweepAnswer::Swept(_)), "after a complete read, one of 41 is few: {answer:?}");
}

#[tokio::test]
async fn a_removal_that_fails_after_its_first_step_has_a_partial_effect() {
    let (node, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    services.sources.register_source(call(), source(), BTreeSet::from([member()])).await.expect("new");
    // Another client is ahead at each step, so the second step finds no source.
    let last_step = SourceChange::RemoveStep { rows: Vec::new(), others: Vec::new(), last: true };
    for change in [SourceChange::Remove { keep: false }, last_step] {
        node.others.lock().push_back(ChangeSource { store: call().store, source: source(), change }.into());
    }
    let error = services.sources.remove_source(call(), source(), false).await.expect_err("the source is gone");
    assert_eq!((error.code, error.effect()), (ErrorCode::UnknownSource, Some(Effect::Partial)));
}

#[tokio::test]
async fn rows_that_failed_are_handed_back_to_their_connector() {
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let epoch = begun(&services).await;
    let fails = RowChange { state: RowUpdate::Fails { reason: "é".repeat(400) }, ..row("a", 1, &[]) };
    let counts =
        stored(services.sources.ingest(call(), rows(epoch, b"0", b"1", vec![fails])).await.expect("in order")).1;
    assert_eq!(counts.failed, 1);
    let retry = |table: &str| services.sources.retry_rows(call(), source(), Some(table.to_owned()), None);
    assert_eq!(retry("other").await, Ok(RetryResult::default()));
    assert_eq!(retry("members").await, Ok(RetryResult { applied: 0, handed_back: 1 }));
    let alive = services.sources.ingest(call(), rows(epoch, b"1", b"1", vec![])).await.expect("nothing is wrong");
    assert_eq!(stored(alive).1.retried, 1);
    let again = rows(epoch, b"1", b"2", vec![row("a", 1, &["group:g#member@user:x"])]);
    assert_eq!(stored(services.sources.ingest(call(), again).await.expect("in order")).1.applied, 1);
    let twice = rows(epoch, b"2", b"3", vec![row("a", 2, &[]), row("a", 3, &[])]);
    assert_eq!(services.sources.ingest(call(), twice).await.expect_err("which one?").code, ErrorCode::InvalidArgument);
}

#[tokio::test]
async fn a_row_that_cannot_be_read_keeps_the_restrictions_that_it_gave() {
    const BANS: &str = "definition user {}
        definition group { relation member: user }
        definition document {
            relation viewer: user
            relation banned: group#member
            permission view = viewer - banned
        }";
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), BANS.to_owned()).await.expect("valid");
    let epoch = begun(&services).await;
    let first = rows(epoch, b"0", b"1", vec![row("a", 1, &["group:g#member@user:x"])]);
    stored(services.sources.ingest(call(), first).await.expect("in order"));
    let read = ReadRows { source: source(), only_unapplied: true, table: None, named: vec![], after: None, limit: 9 };
    for (version, was_read, from, to) in [(2, false, b"1", b"2"), (3, true, b"2", b"3")] {
        let fails = RowChange { state: RowUpdate::Fails { reason: "why".into() }, ..row("a", version, &[]) };
        let mut remainders = RowRemainders::default();
        remainders.insert(fails.row.clone(), RowRemainder { was_read, ..RowRemainder::default() });
        let ingest = rows(epoch, from, to, vec![fails]);
        let ingested = services
            .sources
            .ingest_with_remainders(call(), ingest, remainders, crate::JobMark::None)
            .await
            .expect("in order");
        assert_eq!(stored(ingested).1.failed, 1);
        let failed = services.sources.read_source_rows(call(), read.clone()).await.expect("there is one").rows;
        assert_eq!(failed[0].1.state.given().len(), usize::from(!was_read), "{failed:?}");
    }
}

/// Counts the records that are read.
struct CountedReads<'a>(&'a dyn KeyValues, AtomicUsize);

impl KeyValues for CountedReads<'_> {
    fn kept(&self, store: StoreId, from: &[u8], until: &[u8], visit: KeyValueVisitor<'_>) -> Result<(), StoreError> {
        self.0.kept(store, from, until, &mut |key, value| {
            self.1.fetch_add(1, Ordering::Relaxed);
            visit(key, value)
        })
    }
}

#[tokio::test]
async fn a_page_of_unapplied_rows_reads_only_its_own_rows() {
    const LIMIT: usize = 10;
    let (node, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.replace("member: user", "member: group")).await.expect("valid");
    let epoch = begun(&services).await;
    let name = |table, number: usize| RowName::new(table, &format!("{number:02}")).expect("valid");
    let names: Vec<_> = ["a", "ab", "b"].into_iter().flat_map(|table| (0..40).map(move |n| name(table, n))).collect();
    let change = |name: &RowName| RowChange { row: name.clone(), ..row("any", 1, &["group:g#member@user:x"]) };
    services.sources.ingest(call(), rows(epoch, b"0", b"1", names.iter().map(change).collect())).await.expect("valid");
    let key_values = CountedReads(ViewSource::key_values(&*node), AtomicUsize::new(0));
    let state = quorate_state_machine::find_source(&key_values, call().store, &source()).expect("readable");
    let number = state.expect("registered").number;
    let source_rows = quorate_state_machine::SourceRows { key_values: &key_values, store: call().store, number };
    for (table, expected) in [(None, &names[..]), (Some("a"), &names[..40]), (Some("ab"), &names[40..80])] {
        let mut found: Vec<RowName> = Vec::new();
        loop {
            let (table, after) = (table.map(str::to_owned), found.last().cloned());
            let read = ReadRows { source: source(), only_unapplied: true, table, named: vec![], after, limit: LIMIT };
            key_values.1.store(0, Ordering::Relaxed);
            let (page, more) = super::rows::unapplied(source_rows, &read).expect("readable");
            assert_eq!(key_values.1.load(Ordering::Relaxed) / LIMIT, 2, "a mark and a row for each, and one more mark");
            found.extend(page.into_iter().map(|(name, _)| name));
            if !more {
                break;
            }
        }
        assert_eq!(found, expected);
    }
}

#[tokio::test]
async fn the_tombstones_of_a_large_deletion_are_removed_after_the_call_that_settles_them() {
    const COUNT: u64 = 2_100;
    let (_node, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let epoch = begun(&services).await;
    let gone = |name: u64, version| RowChange { state: RowUpdate::Gone, ..row(&name.to_string(), version, &[]) };
    let left = async || {
        let state = services.sources.find_source(call(), Requirement::FullyConsistent, &source()).await;
        state.expect("registered").counts.gone
    };
    let deletion = (0..COUNT).map(|name| gone(name, 1)).collect();
    services.sources.ingest(call(), rows(epoch, b"0", b"1", deletion)).await.expect("valid");
    // The name of this row comes last, as its time does. The source may still repeat its deletion.
    let settling = Ingest { settled_below: 2, ..rows(epoch, b"1", b"2", vec![gone(9_999, 2)]) };
    services.sources.ingest(call(), settling).await.expect("valid");
    let removal = async {
        while left().await > 1 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), removal).await.expect("the removal needs no further call");
    assert_eq!(left().await, 1);

    while services.sources.has_cleanup_task(call(), &source()) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    services
        .sources
        .ingest(call(), Ingest { settled_below: 3, ..rows(epoch, b"2", b"3", vec![]) })
        .await
        .expect("valid");
    assert_eq!(left().await, 0, "a call removes a few tombstones itself");
}
