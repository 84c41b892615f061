//! Tests the behaviour that OpenFGA's clients rely on, and where it differs from the other APIs.

mod schema;

use std::sync::Arc;
use std::time::Duration;

use quorate_core::engine::{ResourceQuery, SubjectQuery};
use quorate_core::model::{
    CaveatUse, IdempotencyKey, Language, ObjectRef, Qualifiers, RelationName, Revision, StoreUlid, SubjectRef,
    TimestampMs, TupleFilter, TupleUpdate, TypeName, UpdateKind,
};
use quorate_state_machine::{CommandBody, FeatureLevel, OpenfgaChange, OpenfgaWrite};

use super::*;
use crate::testing::{TestNode, call};
use crate::{Call, Services, WriteTuples};

const MODEL: &str = "model
  schema 1.1
type user
type group
  relations
    define member: [user, group#member]
type doc
  relations
    define parent: [doc]
    define blocked: [user, group#member]
    define viewer: [user, user:*, group#member, user with near] or viewer from parent
    define can_view: viewer but not blocked
condition near(ip: ipaddress, net: string) {
  ip.in_cidr(net)
}";

fn key(text: &str) -> TupleKey {
    let (resource, rest) = text.split_once('#').unwrap();
    let (relation, user) = rest.split_once('@').unwrap();
    let (user, userset) = user.split_once('#').unwrap_or((user, ""));
    let (of, id) = resource.split_once(':').unwrap();
    let (user_type, user_id) = user.split_once(':').unwrap();
    TupleKey {
        resource: ObjectRef::kept(of, id).unwrap(),
        relation: RelationName::kept(relation).unwrap(),
        subject: SubjectRef::kept(user_type, user_id, userset).unwrap(),
    }
}

/// `doc:1#viewer@user:anne`, then optionally ` with CONDITION {CONTEXT}`.
fn tuple(text: &str) -> Tuple {
    let (text, caveat) = text.split_once(" with ").map_or((text, None), |(text, caveat)| (text, Some(caveat)));
    let caveat = caveat.map(|caveat| {
        let (name, context) = caveat.split_once(' ').unwrap_or((caveat, ""));
        CaveatUse { name: name.into(), context_json: context.into() }
    });
    Tuple { key: key(text), qualifiers: Qualifiers { caveat, expires_at: None } }
}

/// A node with a store that has a model.
struct World {
    node: Arc<TestNode>,
    services: Arc<Services>,
    call: Call,
    model: ModelUlid,
}

impl World {
    async fn new(model: &str) -> Self {
        Self::on(TestNode::start(), model).await
    }

    async fn on((node, services): (Arc<TestNode>, Arc<Services>), model: &str) -> Self {
        let store = services.openfga.create_store(call(), "Acme & Co".to_owned(), None).await.unwrap();
        let call = Call { store: store.id, language: Language::Openfga, ..call() };
        let model = services.openfga.write_model(call, model.to_owned(), None).await.unwrap().model;
        Self { node, services, call, model }
    }

    fn fga(&self) -> &OpenfgaService {
        &self.services.openfga
    }

    async fn change(&self, deletes: &[&str], writes: &[&str], ignores: bool) -> Result<(), OpenfgaError> {
        let deletes = deletes.iter().map(|text| key(text));
        let writes = writes.iter().map(|text| tuple(text));
        let write = Write {
            deletes: deletes.collect(),
            writes: writes.collect(),
            ignore_missing: ignores,
            ignore_existing: ignores,
            ..Write::default()
        };
        self.fga().write(self.call, write).await.map(drop)
    }

    async fn write(&self, writes: &[&str]) {
        self.change(&[], writes, false).await.unwrap();
    }

    async fn ask(&self, text: &str, options: QueryOptions) -> Result<bool, OpenfgaError> {
        self.fga().check(self.call, options, key(text)).await.map(|answer| answer.value)
    }

    async fn check(&self, text: &str) -> Result<bool, OpenfgaError> {
        self.ask(text, QueryOptions::default()).await
    }

    async fn changes(&self, cursor: &str, limit: usize) -> Page<Change> {
        let asked = ReadChanges { cursor: cursor.to_owned(), limit, ..ReadChanges::default() };
        self.fga().read_changes(self.call, asked).await.unwrap()
    }
}

fn with(contextual: &[&str], context: &str) -> QueryOptions {
    let contextual = contextual.iter().map(|text| tuple(text)).collect();
    QueryOptions { contextual, context: CaveatContext::from_json_text(context).unwrap(), ..QueryOptions::default() }
}

fn told(page: &Page<Change>) -> Vec<String> {
    let sign = |change: &Change| if change.deleted { "-" } else { "+" };
    page.items.iter().map(|change| format!("{}{}", sign(change), change.tuple.key)).collect()
}

#[tokio::test]
async fn a_duplicate_is_ignored_if_its_long_integer_is_stored_as_a_string() {
    const LEAVER: &str = "doc:1#viewer@user:leaver";
    let world = World::new(&MODEL.replace("net: string", "net: string, account: int")).await;
    let grant = |account: &str| tuple(&format!(r#"doc:1#viewer@user:anne with near {{"account":"{account}."}}"#));
    world.node.apply(CommandBody::Modelled(OpenfgaChange::WriteTuples(OpenfgaWrite {
        store: world.call.store,
        latest: None,
        deletes: Vec::new(),
        ignores_missing: false,
        writes: vec![grant("1790000000000000001"), tuple(LEAVER)],
        ignores_existing: false,
        request: None,
    })));
    let revoke_beside = |account: &str| Write {
        deletes: vec![key(LEAVER)],
        writes: vec![grant(account)],
        ignore_existing: true,
        key: Some(IdempotencyKey::new(account).unwrap()),
        ..Write::default()
    };
    let other = world.fga().write(world.call, revoke_beside("1790000000000000002")).await.map(drop);
    assert!(matches!(other, Err(OpenfgaError::Conflict(_))), "{other:?}");
    assert_eq!(world.check(LEAVER).await, Ok(true));
    for is_repeated in [false, true] {
        let (receipt, _) = world.fga().write(world.call, revoke_beside("1790000000000000001")).await.unwrap();
        assert_eq!((receipt.replayed, world.check(LEAVER).await), (is_repeated, Ok(false)));
    }
}

#[tokio::test]
async fn a_write_is_validated_against_the_model_and_the_stored_tuples() {
    const ANNE: &str = "doc:1#viewer@user:anne";
    let world = World::new(MODEL).await;
    assert_eq!(world.change(&[], &[], false).await, Err(OpenfgaError::NothingToWrite));
    assert_eq!(world.change(&[ANNE], &[ANNE], true).await, Err(OpenfgaError::DuplicateTuple(key(ANNE))));
    // The errors in order: relationships that the model does not accept, then duplicates, then too many changes.
    let unfit = "doc:1#none@user:anne";
    let refused = world.change(&[unfit], &[unfit], true).await;
    assert!(matches!(refused, Err(OpenfgaError::InvalidTuple { .. })), "{refused:?}");
    let many: Vec<String> = (0..=100).map(|at| format!("doc:{at}#viewer@user:anne")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let refused = world.change(&[], &many, true).await;
    assert_eq!(refused, Err(OpenfgaError::TooMany { limit: 100 }));
    let twice = world.change(&[many[0]], &many, true).await;
    assert_eq!(twice, Err(OpenfgaError::DuplicateTuple(key(many[0]))));
    let failed = |result: Result<(), OpenfgaError>, word: &str| match result {
        Err(OpenfgaError::WriteFailed(message)) => assert!(message.contains(word), "{message}"),
        other => panic!("{other:?}"),
    };
    failed(world.change(&[ANNE], &[], false).await, "cannot delete a tuple which does not exist: user: 'user:anne'");
    world.change(&[ANNE], &["doc:2#viewer@user:é*x|y"], true).await.unwrap();
    world.write(&[ANNE]).await;
    failed(world.change(&[], &["doc:3#viewer@user:bob", ANNE], false).await, "already exists");
    assert_eq!(world.check("doc:3#viewer@user:bob").await, Ok(false), "all or nothing");
    world.change(&[], &[ANNE], true).await.unwrap();
    let other = world.change(&[], &["doc:1#viewer@user:anne with near"], true).await;
    assert!(matches!(other, Err(OpenfgaError::Conflict(_))), "{other:?}");
    // Two texts of the same context are the same condition.
    world.change(&[ANNE], &["doc:4#viewer@user:bob with near {\"net\": \"::/0\"}"], false).await.unwrap();
    world.change(&[], &["doc:4#viewer@user:bob with near { \"net\":\"::/0\" }"], true).await.unwrap();

    for (text, cause) in [
        ("doc:1#viewer@group:x", "type 'group' is not an allowed type restriction for 'doc#viewer'"),
        ("doc:1#parent@doc:*", "the typed wildcard 'doc:*'"),
        ("doc:1#can_view@user:anne", "not an allowed"),
        ("doc:1#owner@user:anne", "relation 'doc#owner' not found"),
        ("file:1#owner@user:anne", "type 'file' not found"),
        ("group:x#member@group:x#member", "implicit"),
        ("doc:1#viewer@user:anne with far", "undefined condition"),
        ("doc:1#viewer@group:x#member with near", "invalid condition"),
        ("doc:1#viewer@user:anne with near {\"net\": 7}", "net"),
    ] {
        let refused = world.change(&[], &[text], true).await;
        let Err(OpenfgaError::InvalidTuple { cause: found, .. }) = &refused else { panic!("{text}: {refused:?}") };
        assert!(found.contains(cause) && !found.contains("caveat"), "{text}: {found}");
    }
    // The error shows the tuple's condition only if that is the fault.
    for (text, told) in [
        ("doc:1#none@user:anne with near", "doc:1#none@user:anne"),
        ("doc:1#viewer@user:anne with far", "doc:1#viewer@user:anne (condition far)"),
    ] {
        let refused = world.change(&[], &[text], true).await;
        assert!(matches!(&refused, Err(OpenfgaError::InvalidTuple { tuple, .. }) if tuple == told), "{refused:?}");
    }
}

#[tokio::test]
async fn a_query_names_a_model_or_takes_the_latest_on_any_node() {
    let world = World::new(MODEL).await;
    world.write(&["doc:1#viewer@user:anne", "doc:1#blocked@user:bob", "doc:1#viewer@user:bob"]).await;
    world.write(&["doc:2#viewer@user:anne with near {\"net\":\"10.0.0.0/8\"}"]).await;
    let before = world.node.applied();
    // The next one knows no condition, and allows nobody to be blocked.
    let later = "model\n  schema 1.1\ntype user\ntype group\ntype doc\n  relations\n    define parent: [doc]\n    define \
                 blocked: [group]\n    define viewer: [user] or viewer from parent\n    define can_view: viewer but not \
                 blocked";
    let later = world.fga().write_model(world.call, later.to_owned(), None).await.unwrap().model;
    *world.node.lags_at.lock() = Some(before);
    let named = |model| QueryOptions {
        model: Some(model),
        consistency: Consistency::MinimizeLatency,
        ..QueryOptions::default()
    };
    for (text, first, second) in [
        ("doc:1#can_view@user:anne", Ok(true), true),
        // Relationships that the model does not accept count on neither side.
        ("doc:1#can_view@user:bob", Ok(false), true),
        ("doc:2#viewer@user:anne", Err(()), false),
    ] {
        assert_eq!(world.ask(text, named(world.model)).await.map_err(drop), first, "{text}");
        assert_eq!(world.ask(text, named(later)).await, Ok(second), "{text}");
        assert_eq!(world.check(text).await, Ok(second), "{text}");
    }
    let latest = world.fga().check(world.call, QueryOptions::default(), key("doc:1#viewer@user:anne")).await.unwrap();
    assert_eq!(latest.model, later);
    // A write is validated by the latest as well, though this node does not know it.
    let refused = world.change(&[], &["doc:3#blocked@user:bob"], false).await;
    assert!(matches!(refused, Err(OpenfgaError::InvalidTuple { .. })), "{refused:?}");
    let unknown = ModelUlid::from_bytes([1; 16]);
    assert_eq!(world.ask("doc:1#viewer@user:a", named(unknown)).await, Err(OpenfgaError::ModelNotFound(unknown)));

    let list = |after, limit| world.fga().list_models(world.call, after, limit);
    let all = list(None, 9).await.unwrap();
    let first = list(None, 1).await.unwrap();
    let ids = |listed: &ListPage<quorate_storage::store::StoredModel>| {
        listed.items.iter().map(|it| it.id).collect::<Vec<_>>()
    };
    assert_eq!((ids(&all), all.more, ids(&first), first.more), (vec![later, world.model], false, vec![later], true));
    assert_eq!(ids(&list(Some(later), 9).await.unwrap()), [world.model]);
    let text = world.fga().read_model(world.call, world.model).await.unwrap().schema.text;
    let again = world.fga().write_model(world.call, format!(" {text}"), None).await.unwrap().model;
    assert_eq!(world.fga().read_model(world.call, again).await.unwrap().schema.text, format!(" {text}").into());
    let known = |text: &str| world.fga().write_model(world.call, text.to_owned(), Some(again));
    assert_eq!(known(&format!(" {text}")).await.unwrap().model, again);
    assert!(matches!(known(&text).await, Err(OpenfgaError::Conflict(_))));
    let invalid = world.fga().write_model(world.call, "{}".to_owned(), None).await;
    assert!(matches!(&invalid, Err(OpenfgaError::InvalidModel(told)) if !told.contains("line 1")), "{invalid:?}");
}

#[tokio::test]
async fn conditions_are_unknown_only_where_the_answer_hangs_on_them() {
    let world = World::new(MODEL).await;
    world.write(&["doc:1#viewer@user:anne with near {\"net\":\"10.0.0.0/8\"}", "doc:2#parent@doc:1"]).await;
    let anne = "doc:1#viewer@user:anne";
    let below = "doc:2#can_view@user:anne";
    for (context, expected) in [
        (r#"{"ip":"10.1.1.1"}"#, Some(true)),
        // The stored context takes precedence.
        (r#"{"ip":"192.0.2.1","net":"192.0.2.0/24"}"#, Some(false)),
        ("{}", None),
    ] {
        for text in [anne, below] {
            match (world.ask(text, with(&[], context)).await, expected) {
                (Ok(found), Some(expected)) => assert_eq!(found, expected, "{text} {context}"),
                (Err(OpenfgaError::Validation(message)), None) => assert!(message.contains("ip"), "{message}"),
                other => panic!("{text} {context}: {other:?}"),
            }
        }
    }
    assert_eq!(world.ask(below, with(&["doc:2#viewer@user:*"], "{}")).await, Ok(true));
    assert_eq!(world.ask(below, with(&["doc:2#blocked@user:anne"], "{}")).await, Ok(false));
    let query = ResourceQuery {
        resource_type: TypeName::kept("doc").unwrap(),
        permission: RelationName::kept("viewer").unwrap(),
        subject: key(anne).subject,
    };
    let listed = world.fga().list_objects(world.call, QueryOptions::default(), query).await.unwrap().value;
    let ended = collect(listed).await.expect_err("a list is whole or ends with an error");
    assert!(OpenfgaError::from(ended).to_string().contains("ip"));
}

async fn collect(mut batches: crate::StreamReceiver<Vec<String>>) -> Result<Vec<String>, quorate_core::model::Error> {
    let mut all = Vec::new();
    while let Some(batch) = batches.recv().await {
        all.extend(batch?);
    }
    all.sort();
    Ok(all)
}

#[tokio::test]
async fn relationships_come_along_with_every_query() {
    let world = World::new(MODEL).await;
    world.write(&["doc:1#viewer@group:a#member", "doc:2#parent@doc:1", "doc:3#viewer@user:bob"]).await;
    let options = || with(&["group:a#member@user:anne", "doc:3#viewer@group:a#member"], "{}");
    assert_eq!(world.check("doc:2#can_view@user:anne").await, Ok(false));
    assert_eq!(world.ask("doc:2#can_view@user:anne", options()).await, Ok(true));
    let bad = with(&["doc:3#viewer@group:a"], "{}");
    assert!(matches!(world.ask("doc:2#viewer@user:anne", bad).await, Err(OpenfgaError::InvalidTuple { .. })));
    // An implicit relationship cannot be written, but can be sent along.
    let implicit = with(&["group:b#member@group:b#member"], "{}");
    assert_eq!(world.ask("doc:2#viewer@user:anne", implicit).await, Ok(false));
    // Of two that differ in their condition alone, the first counts.
    let plain = "doc:9#viewer@user:anne";
    let near = "doc:9#viewer@user:anne with near";
    assert_eq!(world.ask(plain, with(&[plain, near], "{}")).await, Ok(true));
    assert!(matches!(world.ask(plain, with(&[near, plain], "{}")).await, Err(OpenfgaError::Validation(_))));

    let query = ResourceQuery {
        resource_type: TypeName::kept("doc").unwrap(),
        permission: RelationName::kept("can_view").unwrap(),
        subject: key("doc:1#viewer@user:anne").subject,
    };
    let listed = world.fga().list_objects(world.call, options(), query).await.unwrap();
    assert_eq!(collect(listed.value).await.unwrap(), ["doc:1", "doc:2", "doc:3"]);
    let query = SubjectQuery {
        resource: key("doc:3#viewer@user:a").resource,
        permission: RelationName::kept("viewer").unwrap(),
        subject_type: TypeName::kept("user").unwrap(),
        subject_relation: None,
    };
    let of_nothing = SubjectQuery { resource: key("doc:*#viewer@user:a").resource, ..query.clone() };
    assert_eq!(world.fga().list_users(world.call, options(), of_nothing.clone()).await.unwrap().value, []);
    let itself = key("doc:1#viewer@doc:*").subject;
    let itself = SubjectRef { relation: Some(of_nothing.permission.clone()), ..itself };
    let subject_type = itself.object.object_type.clone();
    let subject_relation = itself.relation.clone();
    let of_itself = SubjectQuery { subject_type, subject_relation, ..of_nothing };
    assert_eq!(world.fga().list_users(world.call, options(), of_itself).await.unwrap().value, [itself]);
    let mut users = world.fga().list_users(world.call, options(), query).await.unwrap().value;
    users.sort();
    assert_eq!(users.iter().map(ToString::to_string).collect::<Vec<_>>(), ["user:anne", "user:bob"]);
    let object = key("doc:3#viewer@user:a").resource;
    let relation = RelationName::kept("viewer").unwrap();
    let tree = world.fga().expand(world.call, options(), object, relation).await.unwrap().value;
    let TreeBody::Union(parts) = &tree.body else { panic!("{tree:?}") };
    let TreeBody::Users(users) = &parts[0].body else { panic!("{tree:?}") };
    assert_eq!(users.iter().map(ToString::to_string).collect::<Vec<_>>(), ["group:a#member", "user:bob"]);
    assert!(matches!(&parts[1].body, TreeBody::From { computed, .. } if computed.is_empty()), "{tree:?}");

    let asked = |text: &str, contextual: &[&str]| CheckQuery {
        key: key(text),
        contextual: contextual.iter().map(|text| tuple(text)).collect(),
        context: CaveatContext::new(),
    };
    let many = vec![
        asked("doc:3#viewer@user:bob", &[]),
        asked("doc:3#viewer@user:eve", &["doc:3#viewer@user:*"]),
        asked("doc:3#viewer@user:eve", &[]),
        asked("doc:3#none@user:eve", &[]),
        asked("doc:3#viewer@user:eve", &["doc:3#viewer@doc:1"]),
    ];
    let answers = world.fga().check_many(world.call, None, CONSISTENCY, many).await.unwrap().value;
    let answers: Vec<_> = answers.into_iter().map(|answer| answer.map_err(drop)).collect();
    assert_eq!(answers, [Ok(true), Ok(true), Ok(false), Err(()), Err(())]);
}

#[tokio::test]
async fn a_context_that_does_not_fit_a_later_model_has_no_effect() {
    let world = World::new(MODEL).await;
    world.write(&["doc:1#viewer@user:a with near {\"net\":\"10.0.0.0/8\"}", "doc:1#viewer@user:b with near"]).await;
    let near = "near(ip: ipaddress) {\n  ip.in_cidr('10.0.0.0/8')\n}";
    let later = format!("{}{near}", MODEL.split("near(").next().unwrap());
    world.fga().write_model(world.call, later, None).await.unwrap();
    let sent = || with(&[], "{\"ip\":\"10.1.2.3\"}");
    let found = (world.ask("doc:1#viewer@user:a", sent()).await, world.ask("doc:1#viewer@user:b", sent()).await);
    assert_eq!(found, (Ok(false), Ok(true)));
    let object = key("doc:1#viewer@user:a").resource;
    let relation = RelationName::kept("viewer").unwrap();
    let tree = world.fga().expand(world.call, QueryOptions::default(), object, relation).await.unwrap().value;
    let TreeBody::Union(parts) = &tree.body else { panic!("{tree:?}") };
    let TreeBody::Users(users) = &parts[0].body else { panic!("{tree:?}") };
    assert_eq!(users.iter().map(ToString::to_string).collect::<Vec<_>>(), ["user:b"]);
}

#[tokio::test]
async fn read_changes_has_no_gaps_from_any_start() {
    // The change log of this level has writes without a time.
    let (node, services) = TestNode::start_at_first_level();
    node.raise(FeatureLevel::LANGUAGES);
    let world = World::on((node, services), MODEL).await;
    let first = world.changes("", 9).await;
    assert!(first.items.is_empty() && !first.cursor.is_empty());
    assert_eq!(world.changes(&first.cursor, 9).await.cursor, first.cursor, "it stays while nothing happens");
    world.write(&["doc:1#viewer@user:a", "doc:1#viewer@user:b", "group:x#member@user:a"]).await;
    world.change(&["doc:1#viewer@user:a"], &["doc:2#viewer@user:c"], false).await.unwrap();
    let all = ["+doc:1#viewer@user:a", "+doc:1#viewer@user:b", "+group:x#member@user:a", "-doc:1#viewer@user:a"];
    let all: Vec<String> = all.into_iter().chain(["+doc:2#viewer@user:c"]).map(str::to_owned).collect();
    for begin in ["", first.cursor.as_str()] {
        let mut cursor = begin.to_owned();
        let mut found = Vec::new();
        while let page @ Page { items, .. } = &world.changes(&cursor, 2).await
            && !items.is_empty()
        {
            found.extend(told(page));
            cursor.clone_from(&page.cursor);
        }
        assert_eq!(found, all, "from {begin:?}");
    }
    let page = world.changes("", 9).await;
    assert!(page.items.iter().all(|change| change.at.0 > 0));
    let of_type = ReadChanges { object_type: TypeName::kept("group").ok(), limit: 9, ..ReadChanges::default() };
    assert_eq!(told(&world.fga().read_changes(world.call, of_type.clone()).await.unwrap()), all[2..3]);
    let of_group = world.fga().read_changes(world.call, of_type.clone()).await.unwrap().cursor;
    let other = ReadChanges { cursor: page.cursor.clone(), ..of_type };
    assert_eq!(world.fga().read_changes(world.call, other).await, Err(OpenfgaError::CursorOfAnotherType));
    let after = |cursor: &str| ReadChanges { cursor: cursor.to_owned(), limit: 9, ..ReadChanges::default() };
    assert_eq!(world.fga().read_changes(world.call, after(&of_group)).await, Err(OpenfgaError::CursorOfAnotherType));
    let elsewhere = world.fga().create_store(call(), "Other".to_owned(), None).await.unwrap();
    let elsewhere = Call { store: elsewhere.id, ..world.call };
    for cursor in [&page.cursor, &of_group] {
        assert_eq!(world.fga().read_changes(elsewhere, after(cursor)).await, Err(OpenfgaError::InvalidCursor));
    }

    // A write with metadata of its own has no time, but nobody who asks for what is new may miss it.
    let start = page.items.last().map(|change| TimestampMs(change.at.0 + 1));
    let since = || world.fga().read_changes(world.call, ReadChanges { start, limit: 9, ..ReadChanges::default() });
    assert_eq!(told(&since().await.unwrap()), Vec::<String>::new());
    let update = TupleUpdate { kind: UpdateKind::Touch, tuple: tuple("doc:9#viewer@user:z") };
    let write = WriteTuples { updates: vec![update], metadata_json: "{\"by\":1}".into(), ..WriteTuples::default() };
    world.services.tuples.write_tuples(world.call, write).await.unwrap();
    let page = since().await.unwrap();
    assert_eq!((told(&page), start), (vec!["+doc:9#viewer@user:z".to_owned()], Some(page.items[0].at)));
    world.change(&["doc:9#viewer@user:z"], &[], false).await.unwrap();

    // Once history has expired, a new reader gets the current relationships, and then what follows.
    let now = world.node.applied();
    world.node.apply(CommandBody::AdvanceWatermark { oldest: now });
    let one = world.changes("", 2).await;
    let gone = ReadChanges { cursor: first.cursor, limit: 9, ..ReadChanges::default() };
    assert_eq!(world.fga().read_changes(world.call, gone).await, Err(OpenfgaError::CursorExpired));
    world.write(&["doc:0#viewer@user:d"]).await;
    let two = world.changes(&one.cursor, 2).await;
    let three = world.changes(&two.cursor, 2).await;
    assert_eq!(told(&one), ["+doc:1#viewer@user:b", "+doc:2#viewer@user:c"]);
    assert_eq!(
        (told(&two), told(&three)),
        (vec!["+group:x#member@user:a".into()], vec!["+doc:0#viewer@user:d".into()])
    );
}

#[tokio::test]
async fn changes_since_a_time_do_not_reach_across_a_repair_of_the_time() {
    let world = World::new(MODEL).await;
    let since = |start: u64| {
        let asked = ReadChanges { start: Some(TimestampMs(start)), limit: 9, ..ReadChanges::default() };
        world.fga().read_changes(world.call, asked)
    };
    let to = TimestampMs(quorate_runtime::clock::wall_clock().0 + 86_400_000);
    let from = TimestampMs(to.0 + 86_400_000);
    *world.node.cluster_time.lock() = from;
    world.write(&["doc:1#viewer@user:a"]).await;
    *world.node.cluster_time.lock() = to;
    world.node.apply(CommandBody::RepairTime(quorate_state_machine::RepairTime { from, to }));
    *world.node.cluster_time.lock() = TimestampMs(to.0 + 10);
    world.write(&["doc:1#viewer@user:b"]).await;
    assert_eq!(told(&since(to.0 + 1).await.unwrap()), ["+doc:1#viewer@user:b"]);
    let refused = since(to.0 - 1).await.expect_err("it reaches across");
    assert!(refused.to_string().contains("repair"), "{refused}");
    assert_eq!(told(&world.changes("", 9).await).len(), 2, "without a time");
}

#[tokio::test]
async fn changes_since_a_time_are_all_there_or_refused() {
    let world = World::new(MODEL).await;
    let since = |start: u64| {
        let asked = ReadChanges { start: Some(TimestampMs(start)), limit: 9, ..ReadChanges::default() };
        world.fga().read_changes(world.call, asked)
    };
    let mut times = Vec::new();
    for user in ["a", "b", "c"] {
        world.write(&[&format!("doc:1#viewer@user:{user}")]).await;
        times.push(world.changes("", 9).await.items.last().expect("just written").at.0);
        // At another time.
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert_eq!(told(&since(0).await.unwrap()).len(), 3);
    let second = world.node.applied().index() - 1;
    world.node.apply(CommandBody::AdvanceWatermark { oldest: Revision::new(second) });
    assert_eq!(told(&since(times[1] + 1).await.unwrap()), ["+doc:1#viewer@user:c"]);
    for start in [0, times[0], times[1]] {
        let refused = since(start).await.expect_err("some are gone");
        assert_eq!(refused, OpenfgaError::StartExpired { until: TimestampMs(times[1]) });
        assert!(refused.to_string().contains("older than the kept history: changes up to 20"), "{refused}");
    }
    world.node.apply(CommandBody::AdvanceWatermark { oldest: world.node.applied() });
    assert_eq!(told(&since(times[2] + 1).await.unwrap()), [""; 0], "nothing has happened since");
    since(times[2]).await.expect_err("one is gone");
    assert_eq!(told(&world.changes("", 9).await).len(), 3, "without a time, all current tuples");
}

#[tokio::test]
async fn a_tuple_keeps_the_time_of_its_write() {
    let world = World::new(MODEL).await;
    world.write(&["doc:1#viewer@user:a"]).await;
    tokio::time::sleep(Duration::from_millis(2)).await;
    let writes = vec![tuple("doc:1#viewer@user:b"), tuple("doc:1#viewer@user:c")];
    let dated = |times| Write { writes: writes.clone(), times, ..Write::default() };
    let times = vec![Some(TimestampMs(77)), None];
    world.fga().write(world.call, dated(times)).await.unwrap();
    let update = TupleUpdate { kind: UpdateKind::Touch, tuple: tuple("doc:1#viewer@user:d") };
    let write = WriteTuples { updates: vec![update], metadata_json: "{\"by\":1}".into(), ..WriteTuples::default() };
    world.services.tuples.write_tuples(world.call, write).await.unwrap();
    let read = async || {
        let read = Read { consistency: CONSISTENCY, filter: TupleFilter::default(), cursor: String::new(), limit: 9 };
        world.fga().read(world.call, read).await.unwrap().items.into_iter().map(|(_, at)| at.0).collect::<Vec<_>>()
    };
    let first = read().await;
    let [a, b, c, d] = first[..] else { panic!("{first:?}") };
    assert!(b == 77 && a < c && c <= d, "{first:?}");
    let told = world.changes("", 99).await.items;
    assert_eq!((told[0].at.0, told.last().map(|last| last.at.0)), (a, Some(d)));
    world.node.apply(CommandBody::AdvanceWatermark { oldest: world.node.applied() });
    assert_eq!(read().await, first, "after its history has passed");
    let told: Vec<u64> = world.changes("", 9).await.items.iter().map(|change| change.at.0).collect();
    assert_eq!(told, first);
}

#[tokio::test]
async fn a_write_through_another_api_has_its_time_and_may_be_repeated() {
    let world = World::new(MODEL).await;
    let before = world.node.applied();
    let update = TupleUpdate { kind: UpdateKind::Touch, tuple: tuple("doc:1#viewer@user:a") };
    let write = WriteTuples { updates: vec![update], key: IdempotencyKey::new("k").ok(), ..WriteTuples::default() };
    let written = world.services.tuples.write_tuples(world.call, write.clone()).await.unwrap();
    let changes = world.services.backend.changes().unwrap().changes(world.call.store, before, 1).unwrap();
    assert!(changes.records[0].1.written_at().is_some(), "{:?}", changes.records[0]);
    // At another time.
    tokio::time::sleep(Duration::from_millis(2)).await;
    let repeated = world.services.tuples.write_tuples(world.call, write).await.unwrap();
    assert_eq!((written.replayed, repeated.replayed), (false, true));
}

#[tokio::test]
async fn a_read_goes_on_where_it_stopped() {
    let world = World::new(MODEL).await;
    world.write(&["doc:1#viewer@user:a", "doc:1#viewer@user:b", "doc:2#viewer@user:a", "group:x#member@user:a"]).await;
    let read = |cursor: String, limit| {
        let filter = TupleFilter { resource_type: TypeName::kept("doc").ok(), ..TupleFilter::default() };
        world.fga().read(world.call, Read { consistency: CONSISTENCY, filter, cursor, limit })
    };
    let one = read(String::new(), 2).await.unwrap();
    world.write(&["doc:1#viewer@user:c"]).await;
    let two = read(one.cursor.clone(), 2).await.unwrap();
    let keys = |page: &Page<(Tuple, TimestampMs)>| {
        page.items.iter().map(|(tuple, _)| tuple.key.to_string()).collect::<Vec<_>>()
    };
    assert_eq!((keys(&one).len(), keys(&two), two.cursor.as_str()), (2, vec!["doc:2#viewer@user:a".to_owned()], ""));
    world.node.apply(CommandBody::AdvanceWatermark { oldest: world.node.applied() });
    assert_eq!(keys(&read(one.cursor, 9).await.unwrap()), ["doc:1#viewer@user:c", "doc:2#viewer@user:a"]);
    assert!(one.items.iter().all(|(_, written)| written.0 > 0));
}

#[tokio::test]
async fn stores_and_assertions_are_kept_apart() {
    let world = World::new(MODEL).await;
    let fga = world.fga();
    for name in ["Acme & Co", "plain", "plain"] {
        fga.create_store(call(), name.to_owned(), None).await.unwrap();
    }
    let list = |name: Option<&str>, after, limit| {
        fga.list_stores(call(), ListStores { name: name.map(str::to_owned), after, limit })
    };
    let all = list(None, None, 9).await.unwrap();
    let mut names: Vec<&str> = all.items.iter().map(|store| store.name.as_str()).collect();
    names.sort_unstable();
    assert_eq!((names, all.more), (vec!["Acme & Co", "Acme & Co", "plain", "plain"], false));
    assert!(list(None, None, 3).await.unwrap().more);
    let plain = list(Some("plain"), None, 9).await.unwrap().items;
    assert_eq!(list(Some("plain"), Some(plain[0].ulid), 9).await.unwrap().items, plain[1..]);
    assert_eq!(fga.find_store(StoreUlid::DEFAULT, call().deadline).await, Err(OpenfgaError::StoreNotFound));
    let spicedb = world.services.schemas.write_schema(world.call, "definition user {}".to_owned()).await;
    spicedb.expect_err("a store has one language");

    let asked = |text| vec![CheckQuery { key: key(text), contextual: Vec::new(), context: CaveatContext::new() }];
    assert_eq!(fga.read_assertions(world.call, world.model).await, Ok(Vec::new()));
    let good = fga.write_assertions(world.call, world.model, &asked("doc:1#viewer@user:a"), b"all".to_vec()).await;
    assert!(good.is_ok_and(|zookie| zookie.revision > Revision::ZERO));
    let bad = fga.write_assertions(world.call, world.model, &asked("doc:1#none@user:a"), b"no".to_vec()).await;
    assert!(matches!(bad, Err(OpenfgaError::Validation(_))), "{bad:?}");
    assert_eq!(fga.read_assertions(world.call, world.model).await, Ok(b"all".to_vec()));
    let first = all.items[0].ulid;
    let again = fga.create_store(call(), all.items[0].name.clone(), Some(first)).await;
    assert_eq!(again.as_ref(), Ok(&all.items[0]));
    assert!(matches!(fga.create_store(call(), "other".to_owned(), Some(first)).await, Err(OpenfgaError::Conflict(_))));
    for _ in 0..2 {
        fga.delete_store(call(), first).await.unwrap();
    }
    assert_eq!(fga.find_store(all.items[0].ulid, call().deadline).await, Err(OpenfgaError::StoreNotFound));
}
