//! Tests shadow tests (live checks evaluated again under a second schema): they find the differences, change no answer,
//! and are the same on every node.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::caveat::CaveatContext;
use quorate_core::model::{Language, StoreId, UpdateKind};
use quorate_state_machine::Shadow;

use super::stats::ShadowStats;
use super::*;
use crate::testing::{SCHEMA, TestNode, call, key, update};
use crate::{Consistency, Explain, Services, WriteTuples};

/// [`SCHEMA`] with two mistakes: viewers cannot view, but can edit.
const MISTAKEN: &str = "
    definition user {}
    definition group { relation member: user }
    definition document {
        relation owner: user
        relation viewer: user | user:* | group#member
        permission view = owner
        permission edit = owner + viewer
    }";

fn item(text: &str) -> CheckItem {
    let key = key(text);
    CheckItem { resource: key.resource, permission: key.relation, subject: key.subject, context: CaveatContext::new() }
}

fn mistaken() -> OtherSchema {
    OtherSchema::Text { name: "next.zed".to_owned(), text: MISTAKEN.to_owned() }
}

async fn started() -> (Arc<TestNode>, Arc<Services>) {
    let (node, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let updates = ["document:a#viewer@user:tom", "document:a#owner@user:amy"].map(|it| update(UpdateKind::Touch, it));
    let write = WriteTuples { updates: updates.to_vec(), ..WriteTuples::default() };
    services.tuples.write_tuples(call(), write).await.expect("valid");
    (node, services)
}

/// Asks until `least` checks were tried, and a difference was found if there is to be one: checks are dropped if there
/// is no time for them.
async fn found(services: &Services, asked: &[&str], least: u64, with_difference: bool) -> ShadowReport {
    loop {
        for text in asked {
            assert_eq!(decide(services, text).await, Decision::Allowed, "no answer depends on it");
        }
        let report = services.shadows.shadow_report(call()).await.expect("it answers");
        if report.compared >= least && (!with_difference || !report.differences.is_empty()) {
            return report;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn decide(services: &Services, text: &str) -> Decision {
    let answer = services.checks.check(call(), (&Consistency::FullyConsistent).into(), item(text), Explain::No).await;
    answer.expect("it answers").answer.decision
}

fn kinds(report: &ShadowReport) -> Vec<(String, DecisionChange)> {
    let kind = |one: &DifferenceCount| (format!("{}#{}", one.object_type, one.permission), one.would);
    report.differences.iter().map(kind).collect()
}

#[tokio::test]
async fn a_shadow_counts_and_explains_denials_without_changing_the_answer() {
    let (_, services) = started().await;
    assert_eq!(services.shadows.shadow_report(call()).await, Ok(ShadowReport::default()));
    let tried = services.shadows.start_shadow(call(), mistaken(), RolloutShare::WHOLE).await.expect("valid");
    let tom = "document:a#view@user:tom";
    let amy = "document:a#view@user:amy";
    let report = found(&services, &[tom, amy], 6, true).await;
    assert_eq!(report.tried.as_ref(), Some(&tried));
    assert_eq!(kinds(&report), [("document#view".to_owned(), DecisionChange::Deny)]);
    assert!(report.differences[0].checks < report.compared, "only what `tom` may");
    let differences = services.shadows.shadow_differences(call()).await.expect("it answers");
    let [difference] = &differences[..] else { panic!("the same check once: {differences:?}") };
    assert_eq!((&difference.item, difference.would), (&item(tom), DecisionChange::Deny));
    let now = difference.answered.as_ref().expect("an answer");
    let then = difference.tried.as_ref().expect("an answer");
    assert_eq!((&now.decision, &then.decision), (&Decision::Allowed, &Decision::Denied));
    let rests_on = |answer: &ItemAnswer| answer.explained.as_ref().map(|it| !it.explanation.root.steps.is_empty());
    assert_eq!(rests_on(now), Some(true), "the relationship that it rests on");

    assert_eq!(services.shadows.stop_shadow(call()).await, Ok(Some(tried)));
    assert_eq!(services.shadows.stop_shadow(call()).await, Ok(None));
    assert_eq!(decide(&services, tom).await, Decision::Allowed);
    assert_eq!(services.shadows.shadow_report(call()).await, Ok(ShadowReport::default()));
}

#[tokio::test]
async fn a_shadow_tries_each_item_of_a_bulk_check_except_failed_ones() {
    let (_, services) = started().await;
    services.shadows.start_shadow(call(), mistaken(), RolloutShare::WHOLE).await.expect("valid");
    let asked = ["document:a#view@user:tom", "document:a#absent@user:tom", "document:b#view@user:tom"];
    let items = asked.map(item).to_vec();
    loop {
        let bulk = services
            .checks
            .check_bulk(call(), (&Consistency::FullyConsistent).into(), items.clone(), Explain::No)
            .await;
        assert_eq!(bulk.expect("it answers").answers.iter().filter(|answer| answer.is_ok()).count(), 2);
        tokio::time::sleep(Duration::from_millis(20)).await;
        let report = services.shadows.shadow_report(call()).await.expect("it answers");
        if report.compared >= 2 {
            assert_eq!(kinds(&report), [("document#view".to_owned(), DecisionChange::Deny)]);
            return;
        }
    }
}

#[tokio::test]
async fn another_shadow_begins_anew_and_a_version_can_be_one() {
    let (_, services) = started().await;
    services.shadows.start_shadow(call(), mistaken(), RolloutShare::WHOLE).await.expect("valid");
    let asked = ["document:a#view@user:tom"];
    found(&services, &asked, 1, true).await;
    let versions = services.versions.schema_versions(call(), None, 0).await.expect("there").versions;
    let current = OtherSchema::Version(versions[0].id);
    let tried = services.shadows.start_shadow(call(), current, RolloutShare::WHOLE).await.expect("it is in force");
    assert_eq!(tried.name, versions[0].id.to_string());
    let report = found(&services, &asked, 1, false).await;
    assert_eq!((report.tried.as_ref(), kinds(&report)), (Some(&tried), vec![]));
}

#[tokio::test]
async fn an_invalid_shadow_is_refused_with_the_reason() {
    let (_, services) = TestNode::start();
    let start = |other, share| services.shadows.start_shadow(call(), other, share);
    assert_eq!(start(mistaken(), RolloutShare::NONE).await.expect_err("nothing").code, ErrorCode::InvalidArgument);
    let broken = OtherSchema::Text { name: String::new(), text: "definition".to_owned() };
    assert_eq!(start(broken, RolloutShare::WHOLE).await.expect_err("no schema").code, ErrorCode::SchemaParse);
}

#[tokio::test]
async fn checks_of_a_file_are_compared_at_one_revision() {
    let (_, services) = started().await;
    let asked = [
        "document:a#view@user:tom",
        "document:a#view@user:amy",
        "document:a#edit@user:tom",
        "document:a#viewer@user:tom",
        "document:a#absent@user:tom",
    ];
    let items = asked.map(item).to_vec();
    let compared = services.shadows.compare_checks(call(), &Consistency::FullyConsistent, mistaken(), items).await;
    let compared = compared.expect("it answers");
    let found: Vec<_> = compared.differences.iter().map(|(at, difference)| (*at, difference.would)).collect();
    assert_eq!(found, [(0, DecisionChange::Deny), (2, DecisionChange::Allow)], "`edit` is new");
    assert_eq!((compared.unanswered, compared.name.as_str()), (1, "next.zed"));
    assert!(compared.differences.iter().all(|(_, difference)| difference.zookie == compared.zookie));
    let many = vec![item(asked[0]); limits::CHECKS_PER_BULK + 1];
    let refused = services.shadows.compare_checks(call(), &Consistency::FullyConsistent, mistaken(), many).await;
    assert_eq!(refused.expect_err("too many").code, ErrorCode::TooManyChecks);
}

#[test]
fn a_part_is_taken_evenly_whatever_pattern_checks_come_in() {
    let node: Arc<dyn quorate_consistency::ViewSource> = Arc::new(TestNode::default());
    let of = |text: &str| {
        let trial = ShadowDefinition {
            name: String::new(),
            language: Language::Spicedb,
            text: String::new(),
            share: text.parse().expect("a share"),
        };
        ShadowStats::new(StoreId::DEFAULT, Arc::new(Shadow { since: Revision::new(1), trial }), Arc::downgrade(&node))
    };
    for (share, expected) in [("100%", 20_000), ("5%", 1_000), ("0.5%", 100)] {
        let stats = of(share);
        let taken: Vec<usize> = (0..20_000).filter(|_| stats.samples_next()).collect();
        assert!(taken.len().abs_diff(expected) <= 3, "{share}: {}", taken.len());
        // Every twentieth check is of another kind, and its part is the same.
        let of_a_kind = taken.iter().filter(|at| *at % 20 == 7).count();
        assert!(of_a_kind.abs_diff(expected / 20) <= 3, "{share}: {of_a_kind}");
    }
}

#[test]
fn answers_differ_only_if_a_client_would_notice() {
    use Decision::{Allowed, Denied};
    let open = |name: &str| Decision::Conditional { missing: vec![name.to_owned()] };
    let error = || Error::new(ErrorCode::UnknownRelation, "no such");
    let would =
        |a: Result<Decision, Error>, b: Result<Decision, Error>| DecisionChange::between(a.as_ref(), b.as_ref());
    for (answered, tried, expected) in [
        (Ok(Allowed), Ok(Allowed), None),
        (Ok(open("a")), Ok(open("b")), None),
        (Err(error()), Err(error()), None),
        (Ok(Allowed), Ok(Denied), Some(DecisionChange::Deny)),
        (Ok(open("a")), Ok(Denied), Some(DecisionChange::Deny)),
        (Ok(Denied), Ok(Allowed), Some(DecisionChange::Allow)),
        (Ok(open("a")), Ok(Allowed), Some(DecisionChange::Allow)),
        (Ok(Allowed), Ok(open("a")), Some(DecisionChange::Depend)),
        (Ok(Denied), Ok(open("a")), Some(DecisionChange::Depend)),
        (Ok(Denied), Err(error()), Some(DecisionChange::Fail)),
        (Err(error()), Ok(Allowed), Some(DecisionChange::Allow)),
    ] {
        let text = format!("{answered:?} {tried:?}");
        assert_eq!(would(answered, tried), expected, "{text}");
    }
}
