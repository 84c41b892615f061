//! Tests of setting and moving a relation, with writes of other clients between the plan and its entry.

use std::sync::Arc;

use quorate_consistency::Zookie;
use quorate_core::model::{
    Author, Error, ErrorCode, IdempotencyKey, Precondition, PreconditionKind, RelationName, Revision, TimestampMs,
    TupleFilter, TupleUpdate, TypeName, UpdateKind,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::RelationMove;
use quorate_raft::with_author;

use crate::testing::{TestNode, call, limits, update};
use crate::{
    Consistency, LoggedTuple, MoveRelation, MovedPage, ReadLog, Services, SetRelation, Undo, UndoResult, Undone,
    WriteReceipt, WriteTuples,
};

const SCHEMA: &str = "use expiration
    definition user {}
    definition org {
        relation member: user | user with expiration
        relation staff: user | user with expiration
        permission approve = member + staff
    }";

struct World {
    node: Arc<TestNode>,
    services: Arc<Services>,
    schema_revision: Revision,
}

fn updates(kind: UpdateKind, texts: &[&str]) -> Vec<TupleUpdate> {
    texts.iter().map(|text| update(kind, text)).collect()
}

fn by(key: &str) -> Author {
    Author { actor: Some(format!("{key}'s actor")), ..Author::new(key.to_owned(), String::new(), 0) }
}

fn members(names: &[&str]) -> SetRelation {
    let touch = |name: &&str| update(UpdateKind::Touch, &format!("org:a#member@user:{name}"));
    let key = touch(&"any").tuple.key;
    let write = WriteTuples { updates: names.iter().map(touch).collect(), ..WriteTuples::default() };
    SetRelation { resource: key.resource, relation: key.relation, write }
}

impl World {
    /// With `near_rows` 1, every set has a prescan.
    async fn new(near_rows: usize) -> Self {
        let (node, services) = TestNode::start_with(Services::new(limits()).with_near_rows(near_rows));
        let schema = services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        Self { node, services, schema_revision: schema.zookie.revision }
    }

    async fn write(&self, author: &str, updates: Vec<TupleUpdate>) -> Zookie {
        let write = self.services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() });
        with_author(by(author), write).await.expect("valid").zookie
    }

    /// Another client's write is applied right before the next proposal.
    fn meanwhile(&self, updates: Vec<TupleUpdate>) {
        let (store, schema_revision) = (call().store, self.schema_revision);
        let (preconditions, metadata_json, request) = Default::default();
        let write = quorate_state_machine::WriteTuples {
            store,
            schema_revision,
            preconditions,
            updates,
            metadata_json,
            request,
        };
        self.node.others.lock().push_back(write.into());
    }

    async fn log(&self) -> Vec<LoggedTuple> {
        let filter = TupleFilter { resource_type: TypeName::new("org").ok(), ..TupleFilter::default() };
        let mut read = ReadLog { consistency: Consistency::FullyConsistent, filter, cursor: None };
        let mut all = Vec::new();
        loop {
            let page = self.services.history.read_log(call(), read.clone()).await.expect("readable");
            all.extend(page.tuples);
            read.cursor = page.cursor;
            if read.cursor.is_none() {
                return all;
            }
        }
    }

    /// Each relationship, as `relation:name`.
    async fn stored(&self) -> String {
        let text = |LoggedTuple { tuple, .. }: &LoggedTuple| {
            format!("{}:{}", tuple.key.relation, tuple.key.subject.object.object_id)
        };
        self.log().await.iter().map(text).collect::<Vec<_>>().join(" ")
    }

    async fn set(&self, set: SetRelation) -> Result<WriteReceipt, Error> {
        with_author(by("app"), self.services.tuples.set_relation(call(), set)).await
    }

    /// One pass, with the sums of its pages.
    async fn move_all(&self, source: &str, target: &str) -> Result<MovedPage, Error> {
        let name = |name: &str| RelationName::new(name).expect("valid");
        let object_type = TypeName::new("org").expect("valid");
        let relations = RelationMove { object_type, source: name(source), targets: [name(target)].into() };
        let mut request = MoveRelation { relations, cursor: None, dry_run: false };
        let (mut moved, mut deferred, mut unmoved) = (0, 0, Vec::new());
        loop {
            let page = with_author(by("mover"), self.services.tuples.move_relation(call(), request.clone())).await?;
            (moved, deferred) = (moved + page.moved, deferred + page.deferred);
            unmoved.extend(page.unmoved);
            request.cursor = page.cursor;
            if request.cursor.is_none() {
                return Ok(MovedPage { moved, deferred, unmoved, cursor: None, zookie: page.zookie });
            }
        }
    }

    async fn undo(&self, zookie: Zookie) -> Result<Vec<Undone>, Error> {
        let undo = self.services.history.undo(call(), Undo { zookie: zookie.encode(), ..Undo::default() });
        Ok(with_author(by("operator"), undo).await?.tuples)
    }
}

#[tokio::test]
async fn a_set_deletes_subjects_that_were_written_after_its_plan() {
    for near_rows in [1, 1_000] {
        let world = World::new(near_rows).await;
        let before =
            ["org:a#member@user:ann", "org:a#member@user:bob", "org:a#member@user:cyd", "org:a#staff@user:ann"];
        world.write("hr", updates(UpdateKind::Touch, &before)).await;
        world.meanwhile(updates(UpdateKind::Touch, &["org:a#member@user:eve"]));
        world.set(members(&["bob", "dee"])).await.expect("valid");
        assert_eq!(world.stored().await, "member:bob member:dee staff:ann");
        world.set(members(&[])).await.expect("valid");
        assert_eq!(world.stored().await, "staff:ann");
    }
}

#[tokio::test]
async fn a_set_obeys_its_preconditions_and_its_idempotency_key() {
    let world = World::new(1_000).await;
    let keyed = |names: &[&str]| {
        let mut set = members(names);
        set.write.key = IdempotencyKey::new("k").ok();
        set
    };
    let first = world.set(keyed(&["ann", "bob"])).await.expect("valid");
    world.write("hr", updates(UpdateKind::Touch, &["org:a#member@user:cyd"])).await;
    assert_eq!(world.set(keyed(&["bob", "ann"])).await, Ok(WriteReceipt { replayed: true, ..first }));
    assert_eq!(world.set(keyed(&["ann"])).await.map_err(|error| error.code), Err(ErrorCode::IdempotencyKeyReused));
    let mut guarded = members(&["dee"]);
    guarded.write.preconditions = vec![Precondition { kind: PreconditionKind::MustNotMatch, filter: guarded.filter() }];
    assert_eq!(world.set(guarded).await.map_err(|error| error.code), Err(ErrorCode::PreconditionFailed));
    let computed = SetRelation { relation: RelationName::new("approve").expect("valid"), ..members(&[]) };
    assert!(world.set(computed).await.is_err(), "clearing a permission would look like a revocation");
    assert_eq!(world.stored().await, "member:ann member:bob member:cyd");
}

#[tokio::test]
async fn a_relation_of_a_thousand_subjects_can_be_set_and_a_larger_one_cannot() {
    let names: Vec<String> = (0..1_001).map(|number| format!("u{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    for near_rows in [1, 100_000] {
        let world = World::new(near_rows).await;
        assert_eq!(world.set(members(&names)).await.map_err(|error| error.code), Err(ErrorCode::TooManyUpdates));
        world.set(members(&names[..1_000])).await.expect("at the limit");
        world.set(members(&names[1..])).await.expect("at the limit, before and after");
        world.write("hr", members(&["more"]).write.updates).await;
        assert_eq!(world.set(members(&[])).await.map_err(|error| error.code), Err(ErrorCode::TooManyDeletes));
    }
}

#[tokio::test]
async fn an_undo_restores_no_subject_that_a_later_set_has_left_out() {
    let world = World::new(1_000).await;
    world.set(members(&["ann"])).await.expect("valid");
    let deletion = world.write("hr", updates(UpdateKind::Delete, &["org:a#member@user:ann"])).await;
    world.set(members(&["bob"])).await.expect("valid");
    let mistake = world.set(members(&["eve"])).await.expect("valid");
    world.undo(mistake.zookie).await.expect("valid");
    world.undo(deletion).await.expect("valid");
    assert_eq!(world.stored().await, "member:bob");
}

/// The relationships after a move, during whose first step Ann is revoked.
async fn move_beside_a_revocation() -> String {
    let world = World::new(1_000).await;
    world.write("hr", members(&["ann", "bob", "cyd", "dee", "eve"]).write.updates).await;
    world.meanwhile(updates(UpdateKind::Delete, &["org:a#member@user:ann", "org:a#staff@user:ann"]));
    for _ in 0..2 {
        world.move_all("member", "staff").await.expect("valid");
    }
    world.stored().await
}

#[test]
fn a_move_restores_nothing_that_was_revoked_after_its_plan() {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(move_beside_a_revocation())
    };
    assert_eq!(run(), "staff:bob staff:cyd staff:dee staff:eve");
    assert!(Mutant::MoveIgnoresLaterWrites.during(run).contains("staff:ann"));
}

#[tokio::test]
async fn a_move_keeps_the_first_author_and_replaces_nothing_in_the_target() {
    let world = World::new(1_000).await;
    let mut limited = update(UpdateKind::Touch, "org:a#staff@user:bob");
    limited.tuple.qualifiers.expires_at = Some(TimestampMs(32_000_000_000_000));
    world.write("hr", members(&["ann", "bob"]).write.updates).await;
    world.write("it", vec![limited.clone()]).await;
    let page = world.move_all("member", "staff").await.expect("valid");
    assert_eq!((page.moved, page.deferred, page.unmoved.len()), (1, 0, 1));
    assert_eq!(world.stored().await, "member:bob staff:ann staff:bob");
    assert_eq!(world.log().await[2].tuple, limited.tuple);

    world.move_all("staff", "member").await.expect("valid");
    let author = world.log().await.remove(0).record.expect("it has one").author;
    let original = author.moved_from.expect("it was moved");
    assert_eq!(
        (author.key.as_str(), original.key.as_str(), original.actor.as_deref()),
        ("mover", "hr", Some("hr's actor"))
    );
}

#[tokio::test]
async fn an_undo_says_that_a_moved_grant_remains_and_refuses_a_step() {
    let world = World::new(1_000).await;
    let grant = world.write("hr", members(&["ann"]).write.updates).await;
    let step = world.move_all("member", "staff").await.expect("valid").zookie;
    let undone = world.undo(grant).await.expect("valid");
    assert_eq!(
        undone.iter().map(|it| (&it.result, it.remains)).collect::<Vec<_>>(),
        [(&UndoResult::Moved(step.revision), true)]
    );
    assert!(world.undo(step).await.is_err_and(|error| error.message.contains("a step of a move")));
    assert_eq!(world.stored().await, "staff:ann");
}
