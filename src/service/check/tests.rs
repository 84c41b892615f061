//! Tests single and bulk checks, as the APIs request them.

use quorate_core::caveat::CaveatContext;
use quorate_core::model::{CaveatUse, Decision, Lineage, TimestampMs, UpdateKind};

use super::*;
use crate::testing::{LINEAGE, SCHEMA, TestNode, call, key, update};
use crate::{Services, WriteTuples, testing};

fn item(text: &str) -> CheckItem {
    let key = key(text);
    CheckItem {
        resource: key.resource,
        permission: key.relation,
        subject: key.subject,
        context: CaveatContext::default(),
    }
}

async fn with_tuples(texts: &[&str]) -> (Arc<TestNode>, Arc<Services>) {
    let (node, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    for text in texts {
        let updates = vec![update(UpdateKind::Touch, text)];
        services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");
    }
    (node, services)
}

#[tokio::test]
async fn an_answer_is_about_the_state_that_it_names() {
    let (node, services) = with_tuples(&["document:a#viewer@user:b"]).await;
    let at = |index| {
        let revision = quorate_core::model::Revision::new(index);
        Consistency::AtExactSnapshot(
            Zookie { lineage: Lineage(LINEAGE), shard: 0, revision, store: StoreId::DEFAULT }.encode(),
        )
    };
    let granted = node.applied().index();
    for (index, expected) in [(granted, Decision::Allowed), (granted - 1, Decision::Denied)] {
        let answer = services
            .checks
            .check(call(), (&at(index)).into(), item("document:a#view@user:b"), Explain::No)
            .await
            .expect("answers");
        assert_eq!((answer.answer.decision, answer.zookie.revision.index()), (expected, index));
    }
    let future =
        services.checks.check(call(), (&at(granted + 1)).into(), item("document:a#view@user:b"), Explain::No).await;
    assert_eq!(future.expect_err("not there yet").code, ErrorCode::ZookieFromFuture);
}

#[tokio::test]
async fn a_bulk_check_keeps_order_and_errors_apart() {
    let (_, services) = with_tuples(&["document:a#viewer@user:b", "document:a#owner@user:c"]).await;
    let mut items = vec![
        item("document:a#view@user:b"),
        item("document:a#absent@user:b"),
        item("document:a#owner@user:b"),
        item("folder:a#view@user:b"),
        item("document:a#view@user:c"),
        item("document:a#view@user:*"),
    ];
    let expected = [
        Ok(Decision::Allowed),
        Err(ErrorCode::UnknownRelation),
        Ok(Decision::Denied),
        Err(ErrorCode::UnknownDefinition),
        Ok(Decision::Allowed),
        Err(ErrorCode::WildcardNotAllowed),
    ];
    // More than one part.
    let rounds = ITEMS_AT_ONCE / items.len() + 2;
    items = items.iter().cycle().take(rounds * expected.len()).cloned().collect();
    let answer = services
        .checks
        .check_bulk(call(), (&Consistency::FullyConsistent).into(), items, Explain::No)
        .await
        .expect("answers");
    let found: Vec<_> =
        answer.answers.into_iter().map(|it| it.map(|it| it.decision).map_err(|error| error.code)).collect();
    assert_eq!(found, expected.iter().cycle().take(rounds * expected.len()).cloned().collect::<Vec<_>>());
}

#[tokio::test]
async fn a_bulk_check_is_bounded() {
    let (_, services) = with_tuples(&[]).await;
    let items = vec![item("document:a#view@user:b"); limits::CHECKS_PER_BULK + 1];
    let error = services
        .checks
        .check_bulk(call(), (&Consistency::default()).into(), items, Explain::No)
        .await
        .expect_err("too many");
    assert_eq!(error.code, ErrorCode::TooManyChecks);
    let none = services
        .checks
        .check_bulk(call(), (&Consistency::default()).into(), Vec::new(), Explain::No)
        .await
        .expect("nothing to answer");
    assert!(none.answers.is_empty());
}

#[tokio::test]
async fn a_node_that_is_no_member_answers_nothing() {
    let services = Services::new(testing::limits());
    let error = services
        .checks
        .check(call(), (&Consistency::default()).into(), item("document:a#view@user:b"), Explain::No)
        .await;
    assert_eq!(error.expect_err("no member").code, ErrorCode::Unavailable);
    assert!(!*services.readiness().borrow());
}

#[tokio::test]
async fn a_check_needs_a_name_that_the_schema_has() {
    let (_, services) = TestNode::start();
    let error = services
        .checks
        .check(call(), (&Consistency::default()).into(), item("document:a#view@user:b"), Explain::No)
        .await;
    assert_eq!(error.expect_err("no schema").code, ErrorCode::UnknownDefinition);
}

#[tokio::test]
async fn a_relationship_ends_when_either_clock_says_so() {
    let (node, services) = with_tuples(&[]).await;
    let ages = TimestampMs(32_503_680_000_000); // The year 3000.
    for (text, expires_at) in [("document:a#viewer@user:b", ages), ("document:a#viewer@user:c", TimestampMs(1))] {
        let mut update = update(UpdateKind::Touch, text);
        update.tuple.qualifiers.expires_at = Some(expires_at);
        node.put(update.tuple);
    }
    let mut decisions = Vec::new();
    for (cluster_time, subject) in [(0, "b"), (ages.0 - 1, "b"), (ages.0, "b"), (0, "c")] {
        *node.cluster_time.lock() = TimestampMs(cluster_time);
        let item = item(&format!("document:a#view@user:{subject}"));
        let one = services
            .checks
            .check(call(), (&Consistency::default()).into(), item.clone(), Explain::No)
            .await
            .expect("answers");
        let many = services.checks.check_bulk(call(), (&Consistency::default()).into(), vec![item], Explain::No).await;
        let many = many.expect("answers").answers.remove(0).expect("answers");
        assert_eq!(one.answer.decision, many.decision);
        decisions.push(one.answer.decision);
    }
    // The local clock stands between 1970 and 3000.
    assert_eq!(decisions, [Decision::Allowed, Decision::Allowed, Decision::Denied, Decision::Denied]);
}

#[tokio::test]
async fn an_explanation_names_the_relationships_and_the_schema() {
    let (node, services) = with_tuples(&["document:a#viewer@user:b"]).await;
    let written_at = node.applied();
    let consistency = Consistency::FullyConsistent;
    let one = services.checks.check(call(), (&consistency).into(), item("document:a#view@user:b"), Explain::Yes).await;
    let one = one.expect("answers").answer;
    assert_eq!(one.decision, Decision::Allowed);
    let explained = one.explained.expect("asked for");
    assert_eq!(&*explained.schema, SCHEMA);
    let viewer = explained.explanation.root.steps[0].derivation.as_ref().expect("the relation");
    assert_eq!(viewer.steps[0].tuple.as_ref().expect("the tuple").written_at, written_at);
    let items = vec![item("document:a#view@user:b"), item("document:a#gone@user:b")];
    let many =
        services.checks.check_bulk(call(), (&consistency).into(), items, Explain::Yes).await.expect("answers").answers;
    assert!(many[0].as_ref().expect("answered").explained.is_some());
    assert_eq!(many[1].as_ref().expect_err("no such").code, ErrorCode::UnknownRelation);
}

#[tokio::test]
async fn explanations_share_the_schema_and_are_bounded_by_it() {
    let (node, services) = TestNode::start();
    let schema = format!("{SCHEMA}\n// {}", "x".repeat(1 << 20));
    services.schemas.write_schema(call(), schema.clone()).await.expect("valid");
    let consistency = Consistency::FullyConsistent;
    let ask = |count| {
        let items = vec![item("document:a#view@user:b"); count];
        services.checks.check_bulk(call(), (&consistency).into(), items, Explain::Yes)
    };
    let answers = ask(7).await.expect("answers").answers;
    let texts: Vec<_> = answers.into_iter().map(|it| it.expect("answered").explained.expect("asked").schema).collect();
    assert!(texts.iter().all(|text| **text == schema && Arc::ptr_eq(text, &texts[0])));
    assert_eq!(ask(8).await.expect_err("too large").code, ErrorCode::ResourceExhausted);
    drop(node);
}

#[tokio::test]
async fn a_caveat_is_evaluated_in_the_context_of_its_item() {
    const CAVEATED: &str = "
        caveat inside(ip ipaddress) { ip.in_cidr('10.0.0.0/8') }
        definition user {}
        definition document {
            relation viewer: user with inside
            permission view = viewer
        }";
    let (node, services) = TestNode::start();
    services.schemas.write_schema(call(), CAVEATED.to_owned()).await.expect("valid");
    let mut update = update(UpdateKind::Touch, "document:a#viewer@user:b");
    update.tuple.qualifiers.caveat = Some(CaveatUse { name: "inside".to_owned(), context_json: String::new() });
    node.put(update.tuple);
    let in_context = |json: &str| CheckItem {
        context: CaveatContext::from_json_text(json).expect("valid"),
        ..item("document:a#view@user:b")
    };
    let contexts = ["{}", r#"{"ip":"10.1.2.3"}"#, r#"{"ip":"11.1.2.3"}"#, r#"{"ip":"here"}"#];
    let items: Vec<CheckItem> = contexts.iter().map(|json| in_context(json)).collect();
    let expected = [
        Ok(Decision::Conditional { missing: vec!["ip".to_owned()] }),
        Ok(Decision::Allowed),
        Ok(Decision::Denied),
        Err(ErrorCode::CaveatParameterType),
    ];
    let many =
        services.checks.check_bulk(call(), (&Consistency::FullyConsistent).into(), items.clone(), Explain::No).await;
    for ((item, expected), many) in items.into_iter().zip(expected).zip(many.expect("answers").answers) {
        assert_eq!(many.map(|it| it.decision).map_err(|error| error.code), expected);
        for explain in [Explain::No, Explain::Yes] {
            let one =
                services.checks.check(call(), (&Consistency::FullyConsistent).into(), item.clone(), explain).await;
            assert_eq!(one.map(|it| it.answer.decision).map_err(|error| error.code), expected);
        }
    }
}
