//! Tests, on one node, how schema versions other than the active one are stored, released to clients and rolled out.

use quorate_core::model::{ObjectRef, TimestampMs, UpdateKind};

use super::*;
use crate::testing::{SCHEMA, TestNode, call, key, update};
use crate::{CheckItem, Consistency, Explain, Services, WriteTuples};

/// The schema where only owners view.
fn strict() -> String {
    SCHEMA.replace("viewer + owner", "owner")
}

async fn started() -> (Arc<TestNode>, Arc<Services>) {
    let (node, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    (node, services)
}

async fn touch(services: &Services, text: &str) -> Result<(), ErrorCode> {
    let updates = vec![update(UpdateKind::Touch, text)];
    let written = services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await;
    written.map(drop).map_err(|error| error.code)
}

fn item(text: &str) -> CheckItem {
    let key = key(text);
    CheckItem { resource: key.resource, permission: key.relation, subject: key.subject, context: Default::default() }
}

async fn views(services: &Services, call: Call, text: &str) -> Result<bool, Error> {
    let answer = services.checks.check(call, (&Consistency::FullyConsistent).into(), item(text), Explain::No).await?;
    let bulk = services
        .checks
        .check_bulk(call, (&Consistency::FullyConsistent).into(), vec![item(text); 2], Explain::No)
        .await?;
    let decisions: Vec<_> = bulk.answers.into_iter().map(|it| it.expect("answers").decision).collect();
    assert_eq!(decisions, vec![answer.answer.decision.clone(); 2]);
    Ok(answer.answer.decision == quorate_core::model::Decision::Allowed)
}

fn naming(version: SchemaVersionId) -> Call {
    Call { version: Some(version), ..call() }
}

#[tokio::test]
async fn a_candidate_decides_no_check_until_it_is_released() {
    let (node, services) = started().await;
    touch(&services, "document:a#viewer@user:b").await.expect("valid");
    let kept = services.releases.keep_schema(call(), strict()).await.expect("valid").version;
    assert_eq!(
        services.releases.keep_schema(call(), strict()).await.expect("kept").version,
        kept,
        "it is the same one"
    );
    let view = "document:a#view@user:b";
    assert!(views(&services, call(), view).await.expect("answers"));
    let refused = |answer: Result<bool, Error>| answer.expect_err("refused");
    let error = refused(views(&services, naming(kept), view).await);
    assert!(error.code == ErrorCode::UnknownSchemaVersion && error.message.contains("not released"), "{error}");

    let released = services.releases.release_schema(call(), kept).await.expect("kept");
    assert!(!views(&services, naming(kept), view).await.expect("released"));
    assert!(views(&services, call(), view).await.expect("answers"), "nobody else sees it");
    // It is not released in an earlier state, and a node that lags asks for the latest one.
    let before = Revision::new(released.zookie.revision.index() - 1);
    let exact = Consistency::AtExactSnapshot(Zookie { revision: before, ..released.zookie }.encode());
    let early = services.checks.check(naming(kept), (&exact).into(), item(view), Explain::No).await;
    assert_eq!(early.expect_err("later").code, ErrorCode::UnknownSchemaVersion);
    *node.lags_at.lock() = Some(before);
    services
        .checks
        .check(naming(kept), (&Consistency::MinimizeLatency).into(), item(view), Explain::No)
        .await
        .expect("released");
    *node.lags_at.lock() = None;

    services.releases.retire_schema(call(), kept).await.expect("released");
    let error = refused(views(&services, naming(kept), view).await);
    assert!(error.message.contains("retired at index"), "{error}");
    assert_eq!(
        services.releases.retire_schema(call(), kept).await.expect_err("gone").code,
        ErrorCode::UnknownSchemaVersion
    );
    // History still shows it, so it can be released again.
    assert_eq!(*services.versions.read_schema_version(call(), kept).await.expect("readable"), *strict());
    services.releases.release_schema(call(), kept).await.expect("readable");
    assert!(!views(&services, naming(kept), view).await.expect("released"));
}

#[tokio::test]
async fn a_formerly_active_version_can_be_released_and_outlives_history() {
    let (node, services) = started().await;
    touch(&services, "document:a#viewer@user:b").await.expect("valid");
    let first = services.versions.schema_versions(call(), None, 1).await.expect("there").versions[0].id;
    services.releases.release_schema(call(), first).await.expect("in force");
    services.schemas.write_schema(call(), strict()).await.expect("valid");
    node.apply(quorate_state_machine::CommandBody::AdvanceWatermark { oldest: node.applied() });
    assert!(views(&services, naming(first), "document:a#view@user:b").await.expect("released"));
    assert!(!views(&services, call(), "document:a#view@user:b").await.expect("answers"));
    let listed = services.versions.schema_versions(call(), None, 0).await.expect("there");
    assert_eq!(
        (listed.versions.len(), listed.kept.len(), listed.kept[0].id, listed.kept[0].released),
        (1, 1, first, true)
    );
    assert_eq!(*services.versions.read_schema_version(call(), first).await.expect("kept"), *SCHEMA);
}

#[tokio::test]
async fn a_rollout_divides_checks_and_lists_and_is_taken_back_by_one_entry() {
    let (_, services) = started().await;
    let users: Vec<String> = (0..40).map(|n| format!("u{n}")).collect();
    for user in &users {
        touch(&services, &format!("document:a#viewer@user:{user}")).await.expect("valid");
    }
    let version = services.releases.keep_schema(call(), strict()).await.expect("valid").version;
    let unknown = SchemaVersionId::new(Revision::new(1), "");
    let half: RolloutShare = "50%".parse().expect("valid");
    let start = |id| services.releases.start_rollout(call(), id, RolloutBy::Subject, half);
    assert_eq!(start(unknown).await.expect_err("unknown").code, ErrorCode::UnknownSchemaVersion);
    assert_eq!(services.releases.step_rollout(call(), half).await.expect_err("none").code, ErrorCode::WrongState);
    let started = start(version).await.expect("in order");
    assert_eq!(start(version).await.expect_err("under way").code, ErrorCode::WrongState);

    let (rollout, _) = services.releases.rollout(call()).await.expect("there");
    let rollout = rollout.expect("under way");
    assert_eq!((rollout.version, rollout.share, rollout.started_at), (version, half, started.zookie.revision));
    let has = |user: &str| rollout.has(&ObjectRef::new("user", user).expect("valid"));
    let items: Vec<CheckItem> = users.iter().map(|user| item(&format!("document:a#view@user:{user}"))).collect();
    let bulk = services
        .checks
        .check_bulk(call(), (&Consistency::FullyConsistent).into(), items, Explain::Yes)
        .await
        .expect("answers");
    for (user, answer) in users.iter().zip(bulk.answers) {
        let answer = answer.expect("answers");
        assert_eq!(answer.decision == quorate_core::model::Decision::Allowed, !has(user), "{user}");
        let shown = answer.explained.expect("asked for").schema;
        assert_eq!(*shown == *strict(), has(user), "{user}: the schema that decided");
    }
    assert!(users.iter().any(|user| has(user)) && users.iter().any(|user| !has(user)));

    // All writes must be valid under both schemas, and no other schema can be written meanwhile.
    let other = services.schemas.write_schema(call(), strict()).await.expect_err("under way");
    assert!(other.code == ErrorCode::WrongState && other.message.contains("rollout"), "{other}");
    assert_eq!(
        services.releases.retire_schema(call(), version).await.expect_err("under way").code,
        ErrorCode::WrongState
    );

    services.releases.step_rollout(call(), RolloutShare::WHOLE).await.expect("under way");
    assert!(!views(&services, call(), "document:a#view@user:u0").await.expect("answers"));
    services.releases.stop_rollout(call()).await.expect("under way");
    assert!(views(&services, call(), "document:a#view@user:u0").await.expect("answers"));
    assert_eq!(services.releases.stop_rollout(call()).await.expect_err("none").code, ErrorCode::WrongState);

    start(version).await.expect("in order");
    services.releases.finish_rollout(call()).await.expect("under way");
    assert!(!views(&services, call(), "document:a#view@user:u0").await.expect("answers"));
    let listed = services.versions.schema_versions(call(), None, 0).await.expect("there");
    assert_eq!((listed.versions[0].id, listed.versions.len(), listed.kept.len()), (version, 2, 0), "it keeps its name");
    assert_eq!(
        services.versions.schema_versions(call(), Some(version), 0).await.expect("there").versions,
        listed.versions[1..]
    );
    assert_eq!(*services.versions.read_schema_version(call(), version).await.expect("in force"), *strict());
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("nothing is under way");
    assert_eq!(*services.versions.read_schema_version(call(), version).await.expect("was in force"), *strict());
}

#[tokio::test]
async fn writes_during_a_rollout_are_good_under_both() {
    let (node, services) = started().await;
    let smaller = SCHEMA.replace("user | user:* | group#member", "user | group#member");
    let version = services.releases.keep_schema(call(), smaller).await.expect("valid").version;
    touch(&services, "document:a#viewer@user:*").await.expect("valid");
    let start = || services.releases.start_rollout(call(), version, RolloutBy::Resource, RolloutShare::NONE);
    assert_eq!(start().await.expect_err("in the way").code, ErrorCode::SchemaInUse);
    let updates = vec![update(UpdateKind::Delete, "document:a#viewer@user:*")];
    services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");

    // A write that was validated before the rollout began, but is applied after it, is validated again.
    let change = ReleaseChange::StartRollout(StartRollout {
        version,
        by: RolloutBy::Resource,
        share: RolloutShare::NONE,
        replaces: Some(Revision::new(1)),
        orphan_guards: Vec::new(),
        validated_at: node.applied(),
        expired_by: TimestampMs(0),
    });
    node.others.lock().push_back(ChangeReleases { store: call().store, change }.into());
    assert_eq!(touch(&services, "document:a#viewer@user:*").await, Err(ErrorCode::InvalidSubjectType));
    assert!(services.releases.rollout(call()).await.expect("there").0.is_some(), "it began meanwhile");
    assert_eq!(touch(&services, "document:a#viewer@user:b").await, Ok(()));
    services.releases.finish_rollout(call()).await.expect("nothing is in the way");
    assert_eq!(touch(&services, "document:a#viewer@user:*").await, Err(ErrorCode::InvalidSubjectType));
}
