//! Tests suspensions (blocks that deny a subject everything) on an in-memory node: their effect on queries, on earlier
//! snapshots, and on the stream to enforcement points such as sidecars.

use futures::{StreamExt as _, stream};
use quorate_core::caveat::CaveatContext;
use quorate_core::model::{Decision, Lineage, SuspensionUpdateKind, TimestampMs, UpdateKind};

use super::*;
use crate::testing::{LINEAGE, SCHEMA, TestNode, call, key, update};
use crate::{
    CheckItem, Consistency, Explain, Follow, LookupResources, PointEvent, PointLimits, PointPosition, PointStream,
    ResourceQuery, Services, WriteTuples,
};

async fn start() -> (Arc<TestNode>, Arc<Services>) {
    let (node, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    write(&services, "document:a#viewer@user:tom").await;
    write(&services, "document:b#viewer@user:*").await;
    (node, services)
}

async fn write(services: &Services, text: &str) -> Zookie {
    let write = WriteTuples { updates: vec![update(UpdateKind::Touch, text)], ..WriteTuples::default() };
    services.tuples.write_tuples(call(), write).await.expect("valid").zookie
}

fn users(ids: &[&str]) -> BTreeSet<ObjectRef> {
    ids.iter().map(|id| ObjectRef::new("user", id).expect("valid")).collect()
}

fn terms() -> SuspensionTerms {
    SuspensionTerms { origin: None, key: "responder".to_owned(), reason: "token stolen".to_owned(), until: None }
}

async fn suspend(services: &Services, id: &str) -> Zookie {
    services.suspensions.suspend(call(), false, users(&[id]), terms(), None).await.expect("valid").zookie
}

async fn resume(services: &Services, id: &str) -> Zookie {
    services.suspensions.resume(call(), false, users(&[id]), None, None).await.expect("valid").zookie
}

async fn check(services: &Services, at: Option<Zookie>, text: &str) -> Result<Decision, ErrorCode> {
    let asked = key(text);
    let item = CheckItem {
        resource: asked.resource,
        permission: asked.relation,
        subject: asked.subject,
        context: CaveatContext::new(),
    };
    let consistency = at.map_or(Consistency::FullyConsistent, |at| Consistency::AtExactSnapshot(at.encode()));
    let answer = services.checks.check(call(), (&consistency).into(), item, Explain::No).await;
    answer.map(|answer| answer.answer.decision).map_err(|error| error.code)
}

#[tokio::test]
async fn an_exact_state_has_its_own_answer_or_none() {
    const TOM: &str = "document:a#view@user:tom";
    let (node, services) = start().await;
    let before = write(&services, "document:c#viewer@user:ada").await;
    let during = suspend(&services, "tom").await;
    assert_eq!(check(&services, None, TOM).await, Ok(Decision::Denied));
    node.asked.lock().clear();
    assert_eq!(check(&services, Some(before), TOM).await, Err(ErrorCode::SubjectSuspended));
    assert!(node.asked.lock().contains(&Requirement::MinimizeLatency), "a node that is cut off has no answer");
    assert_eq!(check(&services, Some(before), "document:b#view@user:ada").await, Ok(Decision::Allowed));
    let after = resume(&services, "tom").await;
    for (at, expected) in [(before, Decision::Allowed), (during, Decision::Denied), (after, Decision::Allowed)] {
        assert_eq!(check(&services, Some(at), TOM).await, Ok(expected));
    }
}

#[tokio::test]
async fn a_later_page_is_refused() {
    let (_, services) = start().await;
    let asked = key("document:a#view@user:tom");
    let page = |cursor| LookupResources {
        consistency: Consistency::FullyConsistent,
        query: ResourceQuery {
            resource_type: asked.resource.object_type.clone(),
            permission: asked.relation.clone(),
            subject: asked.subject.clone(),
        },
        context: CaveatContext::new(),
        limit: 1,
        cursor,
        contextual: Vec::new(),
    };
    let mut first = services.lookups.lookup_resources(call(), page(None)).await.expect("valid").batches;
    let cursor = first.recv().await.expect("a batch").expect("no error").remove(0).cursor;
    suspend(&services, "tom").await;
    let refused = services.lookups.lookup_resources(call(), page(Some(cursor))).await.expect_err("he is suspended");
    assert_eq!(refused.code, ErrorCode::SubjectSuspended);
    assert_eq!(services.lookups.lookup_resources(call(), page(None)).await.expect("valid").batches.recv().await, None);
}

#[tokio::test]
async fn suspend_refuses_invalid_requests_and_reports_unknown_subjects() {
    let (_, services) = start().await;
    let because = |reason: &str| SuspensionTerms { reason: reason.to_owned(), ..terms() };
    for (ids, terms, expected) in [
        (&[][..], terms(), ErrorCode::InvalidArgument),
        (&["*"], terms(), ErrorCode::WildcardNotAllowed),
        (&["tom"], because(" "), ErrorCode::InvalidArgument),
        (&["tom"], because("two\nlines"), ErrorCode::InvalidArgument),
        (&["tom"], because(&"x".repeat(limits::SUSPENSION_REASON_BYTES + 1)), ErrorCode::InvalidArgument),
        (&["tom"], SuspensionTerms { until: Some(TimestampMs(1)), ..terms() }, ErrorCode::InvalidArgument),
    ] {
        assert_eq!(
            services.suspensions.suspend(call(), false, users(ids), terms, None).await.expect_err("invalid").code,
            expected
        );
    }
    let answer =
        services.suspensions.suspend(call(), false, users(&["tom", "tmo"]), terms(), None).await.expect("valid");
    assert_eq!(answer.unknown, Vec::from_iter(users(&["tmo"])));
}

#[tokio::test]
async fn suspensions_are_listed_in_pages_and_resume_reports_the_remaining_ones() {
    let (_, services) = start().await;
    let many = (0..limits::SUSPENDED_PER_CALL).map(|n| ObjectRef::new("user", &format!("a{n}")).expect("valid"));
    services.suspensions.suspend(call(), false, many.collect(), terms(), None).await.expect("valid");
    services.suspensions.suspend(call(), true, users(&["tom"]), terms(), None).await.expect("valid");
    suspend(&services, "tom").await;
    let first = services.suspensions.list_suspensions(call(), false, None).await.expect("a page");
    let last = &first[limits::SUSPENDED_PER_CALL - 1].suspension;
    let second = services
        .suspensions
        .list_suspensions(call(), false, Some((last.subject.clone(), last.from)))
        .await
        .expect("a page");
    assert_eq!(second.iter().map(|it| it.store.clone()).collect::<Vec<_>>(), [None, Some(StoreName::of_default())]);
    let answer = services.suspensions.resume(call(), false, users(&["tom"]), None, None).await.expect("valid");
    assert_eq!((answer.ended, &answer.remaining[..]), (1, &second[..1]));
}

async fn follow(services: &Arc<Services>, held: Option<Zookie>) -> PointStream {
    let follow = Follow {
        questions: vec!["document#view".parse().expect("valid")],
        held: held.map(|held| PointPosition { lineage: Lineage(LINEAGE), index: held.revision, history_hash: None }),
        bounds: PointLimits::default(),
        keeps_to_scope: true,
        knows_additions: false,
    };
    services.enforcement.follow(call(), follow, stream::pending().boxed()).await.expect("begins")
}

/// The next `count` messages that matter here, as text.
async fn told(events: &mut PointStream, count: usize) -> Vec<String> {
    let mut told = Vec::new();
    while told.len() < count {
        told.push(match events.recv().await.expect("goes on").expect("no error") {
            PointEvent::Suspensions(update) => {
                let kind = if update.kind == SuspensionUpdateKind::Change { "change" } else { "all" };
                let subjects = update.subjects.iter().map(|(subject, start)| format!(" {subject}={}", start.is_some()));
                format!("{kind}{}", subjects.collect::<String>())
            }
            PointEvent::Changes { .. } => "changes".to_owned(),
            PointEvent::Loaded { .. } => "loaded".to_owned(),
            _ => continue,
        });
    }
    told
}

#[tokio::test]
async fn a_point_receives_suspensions_in_the_order_of_the_log() {
    let (_, services) = start().await;
    let held = suspend(&services, "tom").await;
    suspend(&services, "eve").await;
    write(&services, "document:c#viewer@user:ada").await;
    resume(&services, "tom").await;
    let expected = ["all user:tom=true", "loaded", "change user:eve=true", "changes", "change user:tom=false"];
    assert_eq!(told(&mut follow(&services, Some(held)).await, 5).await, expected);
    let mut fresh = follow(&services, None).await;
    assert_eq!(told(&mut fresh, 2).await, ["all user:eve=true", "loaded"]);
}

#[tokio::test]
async fn extend_shortens_no_suspension() {
    let (_, services) = TestNode::start();
    let suspensions = &services.suspensions;
    suspensions.suspend(call(), false, users(&["tom"]), terms(), None).await.expect("valid");
    let until = Some(TimestampMs(quorate_runtime::clock::wall_clock().0 + 3_600_000));
    for ids in [&["tom"][..], &["eve", "tom"][..]] {
        let answer = suspensions.extend(call(), false, users(ids), SuspensionTerms { until, ..terms() }, None).await;
        assert_eq!(answer.expect("valid").longer, Vec::from_iter(users(&["tom"])));
    }
    let listed = suspensions.list_suspensions(call(), false, None).await.expect("readable");
    let ends: Vec<_> = listed.iter().map(|it| it.suspension.terms.until).collect();
    assert_eq!(ends, [until, None]);
}
