//! Tests the stream from an in-memory node to enforcement points (processes that answer checks from their own
//! replicas).

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use quorate_core::model::{
    ErrorCode, Language, Lineage, ObjectRef, PointName, RelationName, Revision, SubjectRef, Tuple, TupleKey,
    TupleUpdate, UpdateKind,
};
use quorate_core::schema::Question;

use super::*;
use crate::testing::{LINEAGE, SCHEMA, TestNode, call, key, update};
use crate::{Call, FeatureLevel, Services, WriteTuples};

fn follow(question: &str, held: Option<PointPosition>) -> Follow {
    Follow {
        questions: vec![question.parse::<Question>().expect("valid")],
        held,
        bounds: PointLimits::default(),
        keeps_to_scope: false,
        knows_additions: false,
    }
}

async fn begin(services: &Arc<Services>, follow: Follow) -> PointStream {
    services.enforcement.follow(call(), follow, stream::pending().boxed()).await.expect("begins")
}

async fn next(events: &mut PointStream) -> PointEvent {
    events.recv().await.expect("goes on").expect("no error")
}

async fn write(services: &Services, kind: UpdateKind, text: &str) -> Revision {
    let updates = vec![update(kind, text)];
    let write = WriteTuples { updates, ..WriteTuples::default() };
    services.tuples.write_tuples(call(), write).await.expect("valid").zookie.revision
}

/// The relationships that are sent until the state is complete; and its index.
async fn loaded(events: &mut PointStream) -> (Vec<String>, Revision) {
    let mut told = Vec::new();
    loop {
        match next(events).await {
            PointEvent::Relationships(rows) => told.extend(rows.iter().map(|row| row.tuple.key.to_string())),
            PointEvent::Suspensions(_) => {}
            PointEvent::Loaded { index, .. } => return (told, index),
            other => panic!("not a part of a state: {other:?}"),
        }
    }
}

async fn schema(events: &mut PointStream) -> FollowedSchema {
    match next(events).await {
        PointEvent::Schema(schema) => schema,
        other => panic!("no schema: {other:?}"),
    }
}

/// The next message other than `Progress`.
async fn news(events: &mut PointStream) -> PointEvent {
    loop {
        let event = next(events).await;
        if !matches!(event, PointEvent::Progress { .. }) {
            return event;
        }
    }
}

const VIEWER: &str = "document:a#viewer@user:b";
const MEMBER: &str = "group:g#member@user:b";

#[tokio::test]
async fn a_point_receives_only_the_relationships_that_its_queries_need() {
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    for text in [VIEWER, MEMBER, "document:a#owner@user:c"] {
        write(&services, UpdateKind::Touch, text).await;
    }
    let mut events = begin(&services, follow("document#viewer", None)).await;
    let PointEvent::Following { lineage, continues, .. } = next(&mut events).await else { panic!("not the first") };
    assert_eq!((lineage.0, continues), (LINEAGE, false));
    let first = schema(&mut events).await;
    assert!(first.text.as_ref() == SCHEMA && first.reloads);
    let (told, index) = loaded(&mut events).await;
    assert_eq!((told, index), (vec![VIEWER.to_owned(), MEMBER.to_owned()], first.index));
    write(&services, UpdateKind::Touch, "document:b#owner@user:c").await;
    let at = write(&services, UpdateKind::Delete, MEMBER).await;
    let PointEvent::Changes { index, updates } = news(&mut events).await else { panic!("something changed") };
    assert_eq!((index, updates[0].kind, &updates[0].tuple.key), (at, UpdateKind::Delete, &key(MEMBER)));
}

#[tokio::test]
async fn a_point_follows_a_store_with_the_names_of_openfgas_models() {
    const MODEL: &str = "model
  schema 1.1
type user
type Document
  relations
    define Viewer: [user]
    define Editor: [user]
    define can-view: Viewer";
    let (_, services) = TestNode::start();
    let store = services.openfga.create_store(call(), "wiki".to_owned(), None).await.expect("new");
    let call = Call { store: store.id, language: Language::Openfga, ..call() };
    services.openfga.write_model(call, MODEL.to_owned(), None).await.expect("valid");
    let touch = |relation: &str| {
        let key = TupleKey {
            resource: ObjectRef::kept("Document", "a").expect("valid"),
            relation: RelationName::kept(relation).expect("valid"),
            subject: SubjectRef::kept("user", "ann@example.org", "").expect("valid"),
        };
        TupleUpdate { kind: UpdateKind::Touch, tuple: Tuple::unqualified(key) }
    };
    let write = WriteTuples { updates: ["Viewer", "Editor"].map(touch).into(), ..WriteTuples::default() };
    services.tuples.write_tuples(call, write).await.expect("valid");
    let words = stream::pending().boxed();
    let mut events = services.enforcement.follow(call, follow("Document#can-view", None), words).await.expect("begins");
    next(&mut events).await;
    assert_eq!(schema(&mut events).await.language, Language::Openfga);
    assert_eq!(loaded(&mut events).await.0, ["Document:a#Viewer@user:ann@example.org"]);
}

#[tokio::test]
async fn a_schema_that_needs_more_brings_everything_anew_and_another_one_does_not() {
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    write(&services, UpdateKind::Touch, "document:a#owner@user:c").await;
    write(&services, UpdateKind::Touch, VIEWER).await;
    let smaller = SCHEMA.replace("viewer + owner", "viewer");
    services.schemas.write_schema(call(), smaller.clone()).await.expect("valid");
    let mut events = begin(&services, follow("document#view", None)).await;
    next(&mut events).await;
    schema(&mut events).await;
    assert_eq!(loaded(&mut events).await.0, [VIEWER]);
    let commented = services.schemas.write_schema(call(), format!("{smaller} // the same")).await.expect("valid");
    let PointEvent::Schema(same) = news(&mut events).await else { panic!("the schema changed") };
    assert_eq!((same.index, same.reloads), (commented.zookie.revision, false));
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let PointEvent::Schema(larger) = news(&mut events).await else { panic!("the schema changed") };
    assert!(larger.reloads);
    assert_eq!(
        loaded(&mut events).await,
        (vec!["document:a#owner@user:c".to_owned(), VIEWER.to_owned()], larger.index)
    );
}

#[tokio::test]
async fn a_point_that_knows_additions_receives_only_the_added_relation_as_of_the_schema_change() {
    const OWNER: &str = "document:a#owner@user:c";
    let (_, services) = TestNode::start();
    let smaller = SCHEMA.replace("viewer + owner", "viewer");
    services.schemas.write_schema(call(), smaller).await.expect("valid");
    write(&services, UpdateKind::Touch, VIEWER).await;
    let index = write(&services, UpdateKind::Touch, OWNER).await;
    let added = services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid").zookie.revision;
    let revoked = write(&services, UpdateKind::Delete, OWNER).await;
    let held = PointPosition { lineage: Lineage(LINEAGE), index, history_hash: None };
    let mut events = begin(&services, Follow { knows_additions: true, ..follow("document#view", Some(held)) }).await;
    next(&mut events).await;
    schema(&mut events).await;
    assert_eq!(loaded(&mut events).await, (Vec::new(), index));
    let PointEvent::Schema(larger) = news(&mut events).await else { panic!("the schema changed") };
    assert_eq!((larger.index, larger.adds, larger.reloads), (added, true, false));
    assert_eq!(loaded(&mut events).await, (vec![OWNER.to_owned()], added));
    let PointEvent::Changes { index, updates } = news(&mut events).await else { panic!("the owner was revoked") };
    assert_eq!((index, updates), (revoked, vec![update(UpdateKind::Delete, OWNER)]));
}

#[tokio::test]
async fn a_point_resumes_from_its_state_of_this_cluster() {
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let index = write(&services, UpdateKind::Touch, VIEWER).await;
    let missed = write(&services, UpdateKind::Delete, VIEWER).await;
    for (lineage, expected) in [(Lineage(LINEAGE), true), (Lineage(LINEAGE + 1), false)] {
        let mut events =
            begin(&services, follow("document", Some(PointPosition { lineage, index, history_hash: None }))).await;
        let PointEvent::Following { continues, .. } = next(&mut events).await else { panic!("not the first") };
        assert_eq!((continues, schema(&mut events).await.reloads), (expected, !expected));
        let (told, at) = loaded(&mut events).await;
        assert_eq!((told.len(), at), (0, if expected { index } else { missed }));
        if expected {
            let PointEvent::Changes { index, .. } = news(&mut events).await else { panic!("it missed a change") };
            assert_eq!(index, missed);
        }
    }
}

#[tokio::test]
async fn a_point_discards_a_state_of_another_history() {
    let (node, services) = TestNode::start_at_first_level();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let below_the_level = write(&services, UpdateKind::Touch, MEMBER).await;
    node.raise(FeatureLevel::NEWEST);
    let index = write(&services, UpdateKind::Touch, VIEWER).await;
    let hash = services.watches.history_hash(index).expect("readable");
    for (index, history_hash, is_lost) in [
        (index, Some(hash), false),
        (index, None, false),
        (index, Some(hash ^ 1), true),
        (index, Some(0), true),
        (below_the_level, Some(0), false),
        (below_the_level, Some(hash), true),
    ] {
        let held = PointPosition { lineage: Lineage(LINEAGE), index, history_hash };
        let mut events = begin(&services, follow("document", Some(held))).await;
        let PointEvent::Following { continues, .. } = next(&mut events).await else { panic!("not the first") };
        let discards = matches!(next(&mut events).await, PointEvent::Evicted { discard: true, .. });
        assert_eq!((continues, discards), (!is_lost, is_lost), "{held:?}");
    }
}

#[tokio::test]
async fn following_is_limited_to_the_keys_types_and_registering_needs_a_cluster() {
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let of = |question: &str| {
        let types = Some(Arc::from([key(VIEWER).resource.object_type]));
        Follow { bounds: PointLimits { types, ..PointLimits::default() }, ..follow(question, None) }
    };
    let refused = services
        .enforcement
        .follow(call(), of("group#member"), stream::pending().boxed())
        .await
        .expect_err("another type");
    assert_eq!(refused.code, ErrorCode::ScopeMissing);
    let unknown = services
        .enforcement
        .follow(call(), follow("folder", None), stream::pending().boxed())
        .await
        .expect_err("no such type");
    assert_eq!(unknown.code, ErrorCode::SchemaType);
    let name = PointName::new("gate").expect("valid");
    let point = NewPoint {
        instance: 7,
        name,
        version: String::new(),
        successor_of: None,
        max_staleness: None,
        is_in_shadow_mode: false,
    };
    let words = stream::iter([Ok(PointMessage::Register(point))]).chain(stream::pending()).boxed();
    let mut events = services.enforcement.follow(call(), of("document#view"), words).await.expect("begins");
    let ended = loop {
        if let Err(error) = events.recv().await.expect("the last word comes before the end") {
            break error;
        }
    };
    assert_eq!(ended.code, ErrorCode::WrongState);
}

#[tokio::test]
async fn a_scope_digest_covers_the_relationships_of_a_point_at_one_index() {
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let index = write(&services, UpdateKind::Touch, VIEWER).await;
    write(&services, UpdateKind::Touch, MEMBER).await;
    let digest = async |question: &str, at| {
        let questions = follow(question, None).questions;
        services.enforcement.digest_scope(call(), questions, at, &PointLimits::default()).await.expect("readable")
    };
    let last = Revision::new(index.index() + 1);
    let before = digest("document", index).await;
    let after = digest("document", last).await;
    assert_eq!((before.relationships(), after.relationships()), (1, 2));
    assert_ne!(before.to_bytes(), after.to_bytes());
    assert_eq!(digest("group", last).await.relationships(), 1);
}
