//! Tests OpenFGA models as schemas: the use of a store with models by `quorate schema` and by clients of other
//! protocols.

use std::sync::Arc;

use quorate_core::model::{
    Decision, ErrorCode, IdempotencyKey, Language, ModelUlid, ObjectRef, RelationName, RolloutBy, RolloutShare,
    SubjectRef, TimestampMs, Tuple, TupleKey,
};
use quorate_state_machine::{OpenfgaChange, WriteModel};

use crate::openfga::{OpenfgaService, QueryOptions, Write};
use crate::testing::{TestNode, call};
use crate::{Call, CheckItem, OtherSchema, Services, WriteSchema};

const MODEL: &str = "model
  schema 1.1

type user

type doc
  relations
    define owner: [user]
    define viewer: [user] or owner
";

struct World {
    node: Arc<TestNode>,
    services: Arc<Services>,
    call: Call,
}

impl World {
    async fn new() -> Self {
        let (node, services) = TestNode::start();
        let store = services.openfga.create_store(call(), "Acme & Co".to_owned(), None).await.expect("new");
        let call = Call { store: store.id, language: Language::Openfga, ..call() };
        Self { node, services, call }
    }

    fn fga(&self) -> &OpenfgaService {
        &self.services.openfga
    }

    async fn write(&self, text: &str, key: &str) -> (ModelUlid, bool) {
        let new = WriteSchema { text: text.to_owned(), key: IdempotencyKey::new(key).ok() };
        let (written, model) = self.services.schemas.write_schema_or_model(self.call, new).await.expect("valid");
        (model.expect("the store has models"), written.replayed)
    }
}

fn key(relation: &str) -> TupleKey {
    TupleKey {
        resource: ObjectRef::kept("doc", "1").expect("valid"),
        relation: RelationName::kept(relation).expect("valid"),
        subject: SubjectRef::kept("user", "anne@example.org", "").expect("valid"),
    }
}

#[tokio::test]
async fn a_model_is_written_once_under_its_key_and_read_as_text() {
    let world = World::new().await;
    let (first, replayed) = world.write(MODEL, "k").await;
    assert!(!replayed);
    let (second, _) = world.write(&MODEL.replace("or owner", "but not owner"), "other").await;
    assert_eq!(world.write(MODEL, "k").await, (first, true));
    let reused = WriteSchema { text: MODEL.replace("owner", "author"), key: IdempotencyKey::new("k").ok() };
    let error = world.services.schemas.write_schema(world.call, reused).await.expect_err("another request");
    assert_eq!(error.code, ErrorCode::IdempotencyKeyReused);

    let listed = world.fga().list_models(world.call, None, 9).await.expect("there").items;
    assert_eq!(listed.iter().map(|model| model.id).collect::<Vec<_>>(), [second, first]);
    assert!(listed.iter().all(|model| model.schema.text.starts_with('{')), "{listed:?}");
    let read = world.services.schemas.read_schema(world.call).await.expect("there").text;
    assert_eq!(read.trim_end(), MODEL.replace("or owner", "but not owner").trim_end());

    let versions = world.services.versions.schema_versions(world.call, None, 0).await.expect("there").versions;
    assert_eq!(versions.iter().map(|version| version.model).collect::<Vec<_>>(), [Some(second), Some(first)]);
    let shown = world.services.versions.read_schema_version(world.call, versions[1].id).await.expect("there");
    assert_eq!(shown.trim_end(), MODEL.trim_end());
}

#[tokio::test]
async fn a_model_replaces_only_the_version_that_its_writer_saw() {
    let world = World::new().await;
    let World { node, services, call } = &world;
    let active = async || services.versions.schema_versions(*call, None, 1).await.expect("there").versions[0].id;
    let replace = async |key: &str, version| {
        let new = WriteSchema { text: MODEL.to_owned(), key: IdempotencyKey::new(key).ok() };
        let written = services.schemas.replace_schema(*call, new, version).await;
        written.map(|(receipt, model)| (model, receipt.replayed)).map_err(|error| error.code)
    };
    let (first, _) = replace("first", None).await.expect("there is no model yet");
    assert_eq!(replace("first", None).await, Ok((first, true)));
    assert_eq!(replace("second", None).await, Err(ErrorCode::PreconditionFailed));

    // The other model gets into the log between the validation and the proposal.
    let seen = active().await;
    let text = crate::schema_text::to_stored(MODEL.replace("or owner", "and owner")).expect("valid");
    let other = WriteModel { store: call.store, id: ModelUlid::new(TimestampMs(1), 1), text };
    node.others.lock().push_back(OpenfgaChange::WriteModel(other).into());
    assert_eq!(replace("third", Some(seen)).await, Err(ErrorCode::PreconditionFailed));
    assert!(services.schemas.read_schema(*call).await.expect("there").text.contains("and owner"));

    // A candidate changes nothing; during its rollout, two versions decide.
    let seen = active().await;
    let candidate =
        services.releases.keep_schema(*call, MODEL.replace("or owner", "but not owner")).await.expect("valid");
    let share = RolloutShare::new(100).expect("a share");
    services
        .releases
        .start_rollout(*call, candidate.version, RolloutBy::Subject, share)
        .await
        .expect("nothing is in the way");
    assert_eq!(replace("third", Some(seen)).await, Err(ErrorCode::WrongState));
    services.releases.finish_rollout(*call).await.expect("under way");
    assert_eq!(replace("third", Some(seen)).await, Err(ErrorCode::PreconditionFailed));
    replace("third", Some(active().await)).await.expect("it is the active one");
}

#[tokio::test]
async fn a_schema_in_the_other_language_gets_its_own_error() {
    const SCHEMA: &str = "definition user {}";
    let world = World::new().await;
    let broken = MODEL.replace("or owner", "or author");
    for (call, text, expected, message) in [
        (world.call, SCHEMA, ErrorCode::WrongState, "SpiceDB's language"),
        (call(), MODEL, ErrorCode::WrongState, "an OpenFGA model"),
        (world.call, "model\n  schema 1.1\ntype user\ntipe doc", ErrorCode::SchemaParse, "line 4"),
        (world.call, broken.as_str(), ErrorCode::SchemaType, "author"),
        (call(), "definition user {", ErrorCode::SchemaParse, ""),
    ] {
        for error in [
            world.services.schemas.write_schema(call, text.to_owned()).await.map(drop).expect_err(text),
            world.services.schemas.plan_schema(call, text.to_owned()).await.map(drop).expect_err(text),
            world.services.releases.keep_schema(call, text.to_owned()).await.map(drop).expect_err(text),
        ] {
            assert_eq!(error.code, expected, "{text}: {error}");
            assert!(error.message.contains(message), "{text}: {error}");
        }
    }
}

/// No relationship prevents a new model, and the plan names those that it no longer accepts.
#[tokio::test]
async fn a_plan_reports_the_tuples_that_a_new_model_would_ignore() {
    let world = World::new().await;
    world.write(MODEL, "k").await;
    let writes = ["owner", "viewer"].map(|relation| Tuple::unqualified(key(relation))).to_vec();
    world.fga().write(world.call, Write { writes, ..Write::default() }).await.expect("valid");
    let plan = |text: String| world.services.schemas.plan_schema(world.call, text);
    assert_eq!(plan(MODEL.to_owned()).await.expect("valid").changes, []);
    for (text, expected) in [
        (MODEL.replace("viewer: [user] or owner", "viewer: owner"), "`doc#viewer` no longer accepts relationships"),
        (MODEL.replace("viewer: [user]", "viewer: [doc]"), "`doc#viewer` no longer accepts `user`"),
        (MODEL.replace("    define viewer: [user] or owner\n", ""), "`doc#viewer` no longer accepts relationships"),
        (MODEL.split("type doc").next().unwrap_or_default().to_owned(), "the type `doc` no longer exists"),
    ] {
        let found = plan(text.clone()).await.expect("valid");
        assert!(found.obstacles.is_empty() && !found.changes.is_empty(), "{text}: {found:?}");
        let first = found.without_effect.first().expect("something is left behind");
        assert!(first.reason.contains(expected) && !first.examples.is_empty(), "{text}: {found:?}");
        world.services.schemas.write_schema(world.call, text).await.expect("nothing is in its way");
        world.services.schemas.write_schema(world.call, MODEL.to_owned()).await.expect("back again");
    }
    let with = |parameter: &str| format!("{MODEL}condition near({parameter}) {{\n  true\n}}\n");
    world.services.schemas.write_schema(world.call, with("at: int")).await.expect("valid");
    for (parameter, change) in [("to: int", "is gone"), ("at: string", "has another type")] {
        let found = plan(with(parameter)).await.expect("valid").without_effect;
        let expected = format!("parameter `at` of condition `near` {change}: ");
        assert!(found.len() == 1 && found[0].reason.starts_with(&expected), "{found:?}");
    }
    let unreadable = format!("{MODEL}condition old(age: duration) {{\n  age > duration(\"1d\")\n}}\n");
    let error = plan(unreadable).await.expect_err("it cannot be written either");
    assert!(error.message.contains("duration() cannot read"), "{error}");
}

#[tokio::test]
async fn a_candidate_is_compared_and_tried_but_decides_nothing() {
    let world = World::new().await;
    let (latest, _) = world.write(MODEL, "k").await;
    let writes = vec![Tuple::unqualified(key("owner"))];
    world.fga().write(world.call, Write { writes, ..Write::default() }).await.expect("valid");
    let strict = MODEL.replace(" or owner", "");
    let services = &world.services;
    let call = world.call;
    let kept = services.releases.keep_schema(call, strict.clone()).await.expect("valid").version;
    assert_eq!(services.releases.keep_schema(call, strict.clone()).await.expect("the same").version, kept);
    assert_eq!(services.versions.read_schema_version(call, kept).await.expect("kept").trim_end(), strict.trim_end());
    let active = services.versions.schema_versions(call, None, 0).await.expect("there").versions.remove(0);
    assert_eq!(active.model, Some(latest));
    let changes = services.versions.diff_schema_versions(call, active.id, kept).await.expect("both are there");
    assert!(!changes.is_empty());

    let view = || key("viewer");
    assert!(world.fga().check(call, QueryOptions::default(), view()).await.expect("answers").value);
    let TupleKey { resource, relation, subject } = view();
    let item = CheckItem { resource, permission: relation, subject, context: Default::default() };
    let consistency = crate::openfga::CONSISTENCY;
    let compared = services.shadows.compare_checks(call, &consistency, OtherSchema::Version(kept), vec![item]).await;
    let differences = compared.expect("both answer").differences;
    let answers = differences.iter().map(|(_, it)| (&it.answered, &it.tried)).next().expect("it would be denied");
    assert_eq!(answers.0.as_ref().expect("answers").decision, Decision::Allowed);
    assert_eq!(answers.1.as_ref().expect("answers").decision, Decision::Denied);
    let tried =
        services.shadows.start_shadow(call, OtherSchema::Version(kept), RolloutShare::WHOLE).await.expect("kept");
    assert_eq!(tried.name, kept.to_string());
    let error = services.releases.release_schema(call, kept).await.expect_err("requests name models");
    assert!(error.code == ErrorCode::WrongState && error.message.contains("OpenFGA models"), "{error}");
    services.releases.retire_schema(call, kept).await.expect("kept");
}

/// Requests that name a model get that one, and the rollout decides for all others.
#[tokio::test]
async fn a_candidate_is_rolled_out_and_becomes_the_latest_model() {
    let world = World::new().await;
    let services = &world.services;
    let call = world.call;
    let early = services.releases.keep_schema(call, MODEL.to_owned()).await.expect("valid").version;
    let error = services
        .releases
        .start_rollout(call, early, RolloutBy::Subject, RolloutShare::WHOLE)
        .await
        .expect_err("no model yet");
    assert_eq!(error.code, ErrorCode::SchemaNotFound);
    let (first, _) = world.write(MODEL, "k").await;
    let writes = |relation| Write { writes: vec![Tuple::unqualified(key(relation))], ..Write::default() };
    world.fga().write(call, writes("owner")).await.expect("valid");
    let strict = MODEL.replace(" or owner", "");
    let kept = services.releases.keep_schema(call, strict.clone()).await.expect("valid").version;
    services
        .releases
        .start_rollout(call, kept, RolloutBy::Subject, RolloutShare::WHOLE)
        .await
        .expect("nothing is in its way");

    let asked = || {
        vec![crate::openfga::CheckQuery { key: key("viewer"), contextual: Vec::new(), context: Default::default() }; 2]
    };
    let lists = || crate::ResourceQuery {
        resource_type: key("viewer").resource.object_type,
        permission: key("viewer").relation,
        subject: key("viewer").subject,
    };
    let views = async |model: Option<ModelUlid>| {
        let options = || QueryOptions { model, ..QueryOptions::default() };
        let one = world.fga().check(call, options(), key("viewer")).await.expect("answers").value;
        let many =
            world.fga().check_many(call, model, crate::openfga::CONSISTENCY, asked()).await.expect("answers").value;
        assert_eq!(many, [Ok(one), Ok(one)]);
        let mut found = world.fga().list_objects(call, options(), lists()).await.expect("answers").value;
        assert_eq!(found.recv().await.is_some_and(|batch| batch.is_ok_and(|ids| !ids.is_empty())), one);
        one
    };
    assert_eq!((views(None).await, views(Some(first)).await), (false, true));
    world.fga().write(call, writes("viewer")).await.expect("writes go on");
    assert!(views(None).await);
    services.releases.stop_rollout(call).await.expect("it runs");
    services.releases.start_rollout(call, kept, RolloutBy::Resource, RolloutShare::WHOLE).await.expect("again");
    services.releases.finish_rollout(call).await.expect("it runs");

    let versions = services.versions.schema_versions(call, None, 0).await.expect("there").versions;
    assert_eq!((versions[0].id, versions[1].model), (kept, Some(first)));
    let latest = world.fga().list_models(call, None, 1).await.expect("there").items.pop().expect("one");
    assert_eq!(Some(latest.id), versions[0].model);
    assert_eq!(services.schemas.read_schema(call).await.expect("there").text.trim_end(), strict.trim_end());
    assert!(views(Some(latest.id)).await);
}

#[tokio::test]
async fn lists_during_a_rollout_have_nothing_that_a_check_denies() {
    let world = World::new().await;
    let (services, call) = (&world.services, world.call);
    let (first, _) = world.write(MODEL, "k").await;
    let pair =
        |relation: &str, doc: usize, user: usize| crate::testing::key(&format!("doc:{doc}#{relation}@user:{user}"));
    let pairs = || (0..10).flat_map(|doc| (0..10).map(move |user| (doc, user)));
    // Both models allow the pairs with equal ids; only the first allows the others.
    let writes = pairs().map(|(doc, user)| pair(if doc == user { "viewer" } else { "owner" }, doc, user));
    let write = Write { writes: writes.map(Tuple::unqualified).collect(), ..Write::default() };
    world.fga().write(call, write).await.expect("valid");
    let strict = services.releases.keep_schema(call, MODEL.replace(" or owner", "")).await.expect("valid").version;
    let listed = async |model: Option<ModelUlid>, id: usize| {
        let options = || QueryOptions { model, ..QueryOptions::default() };
        let TupleKey { resource, relation, subject } = pair("viewer", id, id);
        let (resource_type, subject_type) = (resource.object_type.clone(), subject.object.object_type.clone());
        let objects = crate::ResourceQuery { resource_type, permission: relation.clone(), subject };
        let mut objects = world.fga().list_objects(call, options(), objects).await.expect("answers").value;
        let mut all = Vec::new();
        while let Some(batch) = objects.recv().await {
            all.extend(batch.expect("answers").iter().map(|doc| format!("{doc}#viewer@user:{id}")));
        }
        let users =
            quorate_core::engine::SubjectQuery { resource, permission: relation, subject_type, subject_relation: None };
        let users = world.fga().list_users(call, options(), users).await.expect("answers").value;
        all.extend(users.iter().map(|user| format!("doc:{id}#viewer@{user}")));
        all
    };
    for by in [RolloutBy::Subject, RolloutBy::Resource] {
        let share = RolloutShare::new(5_000).expect("a share");
        services.releases.start_rollout(call, strict, by, share).await.expect("nothing is in its way");
        let mut count = 0;
        for id in 0..10 {
            let found = listed(None, id).await;
            assert_eq!(found.iter().filter(|it| **it == format!("doc:{id}#viewer@user:{id}")).count(), 2);
            for text in &found {
                let checked = world.fga().check(call, QueryOptions::default(), crate::testing::key(text)).await;
                assert!(checked.expect("answers").value, "by {by:?}: {text}");
            }
            count += found.len();
            assert_eq!(listed(Some(first), id).await.len(), 20, "a named model decides alone");
        }
        assert!((21..200).contains(&count), "each model has a share: {count}");
        services.releases.stop_rollout(call).await.expect("it runs");
    }
}
