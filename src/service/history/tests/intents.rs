//! Tests that undo respects *intents* (records that a later write asked for something that was already so, such as the
//! deletion of an absent grant), and the limits of attributes.

use std::ops::ControlFlow;

use quorate_consistency::Requirement;
use quorate_core::model::{SubjectFilter, limits};
use quorate_core::mutant::Mutant;

use super::*;
use crate::DeleteTuples;

const RULES: &str = "use attributes
    use expiration
    caveat cleared(have int, need int) { have >= need }
    caveat same(one string, other string) { one == other }
    caveat among(one string, all list<string>) { one in all }
    definition user {
        attribute clearance: int
        attribute blocked: bool
        attribute admin: bool
        attribute team: string
        attribute regions: set<string>
        attribute embargoes: set<string>
    }
    definition group { relation member: user | group#member }
    definition club {
        relation member: user
        permission list = member
    }
    definition folder {
        relation banned: user
    }
    definition doc {
        relation parent: folder
        relation viewer: user | user with expiration | group#member
        relation banned: user | user with expiration | group#member | club#member
        relation pardoned: user
        attribute level: int
        attribute team: string
        permission view = (viewer + subject.admin) - (banned - pardoned) - parent->banned - subject.blocked
        permission read = cleared(subject.clearance, level) + same(subject.team, team)
        permission ship = among(team, subject.regions) - among(team, subject.embargoes)
    }";

/// `-` deletes, anything else touches.
pub(super) fn updates(texts: &str) -> Vec<TupleUpdate> {
    let of = |text: &str| match text.strip_prefix('-') {
        Some(rest) => update(UpdateKind::Delete, rest),
        None => update(UpdateKind::Touch, text),
    };
    texts.split_whitespace().map(of).collect()
}

fn of_subject(name: &str) -> TupleFilter {
    TupleFilter { subject: Some(SubjectFilter::exactly(&key(&tuple(name)).subject)), ..TupleFilter::default() }
}

pub(super) fn deletion(filter: TupleFilter) -> DeleteTuples {
    let preconditions = Vec::new();
    let metadata_json = String::new();
    DeleteTuples { filter, preconditions, limit: 0, allow_partial: false, cursor: None, metadata_json, key: None }
}

impl World {
    async fn with_rules(level: FeatureLevel) -> Self {
        let world = Self::at(level).await;
        world.services.schemas.write_schema(call(), RULES.to_owned()).await.expect("valid");
        world
    }

    pub(super) async fn stored(&self) -> Vec<String> {
        let view = self.services.backend.read_context(call(), Requirement::FullyConsistent).await.expect("there").view;
        let mut all = Vec::new();
        let read = view.tuples().scan(&TupleFilter::default(), None, &mut |row| {
            all.push(row.tuple.key.to_string());
            ControlFlow::Continue(())
        });
        read.expect("reads");
        all.sort();
        all
    }

    /// A write that another node proposes just before the next one of this node.
    async fn write_meanwhile(&self, updates: Vec<TupleUpdate>) {
        let view = self.services.backend.read_context(call(), Requirement::FullyConsistent).await.expect("there").view;
        let write = quorate_state_machine::WriteTuples {
            store: StoreId::DEFAULT,
            schema_revision: view.metadata().schema_revision().expect("reads").expect("there is one"),
            preconditions: Vec::new(),
            updates,
            metadata_json: String::new(),
            request: None,
        };
        self.node.others.lock().push_back(write.into());
    }
}

/// What stands before, the write to take back, later writes between commas, and what stands after the undo.
const CASES: &[[&str; 4]] = &[
    // A grant does not come back after a second revocation, and goes however often it was touched.
    ["doc:a#viewer@user:u", "-doc:a#viewer@user:u", "-doc:a#viewer@user:u", ""],
    ["doc:a#viewer@user:u", "-doc:a#viewer@user:u", "-doc:b#viewer@user:u", "doc:a#viewer@user:u"],
    ["", "doc:a#viewer@user:u", "doc:a#viewer@user:u", ""],
    // For bans it is the other way round, also behind an arrow; for exceptions from bans, once more.
    ["", "doc:a#banned@user:u", "doc:a#banned@user:u", "doc:a#banned@user:u"],
    ["doc:a#banned@user:u", "-doc:a#banned@user:u", "-doc:a#banned@user:u", "doc:a#banned@user:u"],
    ["", "folder:f#banned@user:u", "folder:f#banned@user:u", "folder:f#banned@user:u"],
    ["", "doc:a#pardoned@user:u", "doc:a#pardoned@user:u", ""],
    // A group is what it is used for.
    ["doc:a#viewer@group:g#member", "group:g#member@user:u", "group:g#member@user:u", "doc:a#viewer@group:g#member"],
    [
        "doc:a#banned@group:h#member group:h#member@group:g#member",
        "group:g#member@user:u",
        "group:g#member@user:u",
        "doc:a#banned@group:h#member group:g#member@user:u group:h#member@group:g#member",
    ],
    // A ban of the group does not keep a thief in it, whenever it was made.
    [
        "doc:a#viewer@group:g#member",
        "group:g#member@user:u",
        "doc:b#banned@group:g#member group:g#member@user:u",
        "doc:a#viewer@group:g#member doc:b#banned@group:g#member",
    ],
    [
        "doc:a#viewer@group:g#member doc:b#banned@group:g#member",
        "group:g#member@user:u",
        "group:g#member@user:u",
        "doc:a#viewer@group:g#member doc:b#banned@group:g#member",
    ],
    ["", "club:c#member@user:u", "doc:b#banned@club:c#member club:c#member@user:u", "doc:b#banned@club:c#member"],
    // But nobody leaves it whom that would let in, whatever rights it has: a later one, one of every group, one that its ban cancels.
    [
        "doc:b#banned@group:g#member doc:b#viewer@user:u",
        "group:g#member@user:u",
        "doc:a#viewer@group:g#member group:g#member@user:u",
        "doc:a#viewer@group:g#member doc:b#banned@group:g#member doc:b#viewer@user:u group:g#member@user:u",
    ],
    [
        "doc:b#banned@club:c#member doc:b#viewer@user:u",
        "club:c#member@user:u",
        "club:c#member@user:u",
        "club:c#member@user:u doc:b#banned@club:c#member doc:b#viewer@user:u",
    ],
    [
        "doc:a#banned@group:g#member doc:a#viewer@group:g#member doc:a#viewer@user:u",
        "group:g#member@user:u",
        "group:g#member@user:u",
        "doc:a#banned@group:g#member doc:a#viewer@group:g#member doc:a#viewer@user:u group:g#member@user:u",
    ],
    [
        "doc:a#viewer@group:g#member doc:b#banned@group:g#member doc:b#viewer@user:u",
        "group:g#member@user:u",
        "group:g#member@user:u",
        "doc:a#viewer@group:g#member doc:b#banned@group:g#member doc:b#viewer@user:u group:g#member@user:u",
    ],
    // The uses that the undo restores count too.
    [
        "doc:a#viewer@group:g#member doc:b#banned@group:g#member group:g#member@user:u",
        "-doc:a#viewer@group:g#member -group:g#member@user:u",
        "-group:g#member@user:u",
        "doc:a#viewer@group:g#member doc:b#banned@group:g#member",
    ],
    [
        "doc:b#banned@group:g#member group:g#member@user:u",
        "-doc:b#banned@group:g#member -group:g#member@user:u",
        "-group:g#member@user:u",
        "doc:b#banned@group:g#member group:g#member@user:u",
    ],
    // Flags.
    ["", "user:u#blocked@bool:true", "user:u#blocked@bool:true", "user:u#blocked@bool:true"],
    ["user:u#blocked@bool:false", "user:u#blocked@bool:true", "user:u#blocked@bool:true", "user:u#blocked@bool:true"],
    ["user:u#blocked@bool:true", "user:u#blocked@bool:false", "user:u#blocked@bool:false", "user:u#blocked@bool:true"],
    ["user:u#admin@bool:true", "user:u#admin@bool:false", "user:u#admin@bool:false", "user:u#admin@bool:false"],
    ["user:u#admin@bool:false", "user:u#admin@bool:true", "user:u#admin@bool:true", "user:u#admin@bool:false"],
    // Values that are compared by size return only in the direction that takes access; others go.
    ["user:u#clearance@int:5", "user:u#clearance@int:2", "user:u#clearance@int:2", "user:u#clearance@int:2"],
    ["user:u#clearance@int:2", "user:u#clearance@int:10", "user:u#clearance@int:10", "user:u#clearance@int:2"],
    ["doc:a#level@int:2", "doc:a#level@int:5", "doc:a#level@int:5", "doc:a#level@int:5"],
    ["doc:a#level@int:5", "doc:a#level@int:2", "doc:a#level@int:2", "doc:a#level@int:5"],
    ["user:u#team@string:a", "user:u#team@string:b", "user:u#team@string:b", ""],
    // A value that was replaced and then deleted.
    ["user:u#clearance@int:5", "user:u#clearance@int:2", "-user:u#clearance@int:2", ""],
    ["user:u#clearance@int:5", "-user:u#clearance@int:5", "user:u#clearance@int:2, -user:u#clearance@int:2", ""],
    // Sets.
    ["", "user:u#regions@string:eu", "user:u#regions@string:eu", ""],
    [
        "user:u#embargoes@string:us",
        "user:u#embargoes@string:eu",
        "user:u#embargoes@string:eu",
        "user:u#embargoes@string:eu user:u#embargoes@string:us",
    ],
    // An empty set is unknown, and excludes from everything: its first value gives access.
    ["", "user:u#embargoes@string:eu", "user:u#embargoes@string:eu", ""],
    ["user:u#embargoes@string:eu", "-user:u#embargoes@string:eu", "-user:u#embargoes@string:eu", ""],
    [
        "user:u#embargoes@string:eu user:u#embargoes@string:us",
        "-user:u#embargoes@string:eu -user:u#embargoes@string:us",
        "-user:u#embargoes@string:eu",
        "user:u#embargoes@string:eu user:u#embargoes@string:us",
    ],
];

#[tokio::test]
async fn a_write_that_changed_nothing_keeps_an_undo_from_giving_and_never_from_taking() {
    for case @ [before, wrong, later, expected] in CASES {
        let world = World::with_rules(FeatureLevel::INTENTS).await;
        world.write(updates(before)).await;
        let wrong = world.write(updates(wrong)).await;
        for write in later.split(',') {
            world.write(updates(write)).await;
        }
        world.undo(undo_of(wrong)).await.expect("it does what it can");
        assert_eq!(world.stored().await.join(" "), *expected, "{case:?}");
    }
}

#[tokio::test]
async fn an_undo_respects_intents_written_between_plan_and_apply() {
    for case @ [before, wrong, later, expected] in CASES.iter().filter(|case| !case[2].contains(',')) {
        let world = World::with_rules(FeatureLevel::NEWEST).await;
        world.write(updates(before)).await;
        let wrong = world.write(updates(wrong)).await;
        world.write_meanwhile(updates(later)).await;
        world.undo(undo_of(wrong)).await.expect("it does what it can");
        assert_eq!(world.stored().await.join(" "), *expected, "{case:?}");
    }
}

#[tokio::test]
async fn an_undo_without_effect_keeps_a_later_undo_from_granting() {
    // What stands before, two writes that are taken back in their order, and what stands then.
    for case @ [before, first, second, expected] in [
        ["", "doc:a#viewer@user:u", "-doc:a#viewer@user:u", ""],
        ["doc:a#banned@user:u", "-doc:a#banned@user:u", "doc:a#banned@user:u", "doc:a#banned@user:u"],
        ["user:u#clearance@int:2", "user:u#clearance@int:5", "-user:u#clearance@int:5", ""],
        ["user:u#clearance@int:2", "user:u#clearance@int:5", "user:u#clearance@int:2", "user:u#clearance@int:2"],
        // It never keeps the later one from taking access.
        ["doc:a#viewer@user:u", "-doc:a#viewer@user:u", "doc:a#viewer@user:u", ""],
        ["", "doc:a#banned@user:u", "-doc:a#banned@user:u", "doc:a#banned@user:u"],
    ] {
        let world = World::with_rules(FeatureLevel::INTENTS).await;
        world.write(updates(before)).await;
        let writes = [world.write(updates(first)).await, world.write(updates(second)).await];
        for write in writes {
            world.undo(undo_of(write)).await.expect("it does what it can");
        }
        assert_eq!(world.stored().await.join(" "), expected, "{case:?}");
    }

    let world = World::at(FeatureLevel::INTENTS).await;
    world.write([world.until("ada", 500)]).await;
    for write in [world.write([touch("ada")]).await, world.write([delete("ada")]).await] {
        world.undo(undo_of(write)).await.expect("it does what it can");
    }
    assert_eq!(world.stored().await, [""; 0], "the grant without an end was taken back");
}

#[tokio::test]
async fn an_expiration_that_was_touched_again_is_only_shortened() {
    let world = World::at(FeatureLevel::INTENTS).await;
    world.write([touch("ada"), world.until("bob", 500)]).await;
    let changes = [world.until("ada", 500), touch("bob")];
    let wrong = world.write(changes.clone()).await;
    let again = world.write(changes).await.revision;
    let expected = results([("ada", UndoResult::Contradicted(again)), ("bob", UndoResult::Restored)]);
    assert_eq!(world.undo(undo_of(wrong)).await, expected);
}

/// Who is an approver after a wrong deletion of all, two more revocations, and the undo; and whether intents were kept.
async fn after_revocations(level: FeatureLevel) -> (Vec<String>, bool) {
    let world = World::at(level).await;
    world.write([touch("ada"), touch("bob"), touch("tom")]).await;
    let wrong = world.services.tuples.delete_tuples(call(), deletion(payments())).await.expect("valid").zookie;
    world.write([delete("tom"), update(UpdateKind::Touch, "payment:6#clerk@user:bob")]).await;
    world.services.tuples.delete_tuples(call(), deletion(of_subject("bob"))).await.expect("valid");
    let answer = world.services.history.undo(call(), undo_of(wrong)).await.expect("valid");
    (world.approvers(call()).await, answer.has_intents)
}

#[tokio::test]
async fn intents_begin_with_their_level() {
    assert_eq!(after_revocations(FeatureLevel::INTENTS).await, (vec!["ada".to_owned()], true));
    let (approvers, has_intents) = after_revocations(FeatureLevel::PROVENANCE).await;
    assert_eq!((approvers.len(), has_intents), (3, false));

    let world = World::at(FeatureLevel::PROVENANCE).await;
    world.write([touch("ada"), touch("bob")]).await;
    let wrong = world.write([delete("ada"), delete("bob")]).await;
    world.node.raise(FeatureLevel::INTENTS);
    world.write([delete("bob")]).await;
    assert!(!world.services.history.undo(call(), undo_of(wrong)).await.expect("valid").has_intents);
    assert_eq!(world.approvers(call()).await, ["ada"], "the intents that exist count");
}

#[test]
fn an_undo_that_ignores_intents_is_caught() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let approvers = Mutant::UndoIgnoresIntents.during(|| {
        runtime.block_on(async {
            let world = World::at(FeatureLevel::INTENTS).await;
            world.write([touch("ada")]).await;
            let wrong = world.write([delete("ada")]).await;
            // Apply runs on this thread, which has the bug.
            world.write_meanwhile(vec![delete("ada")]).await;
            world.undo(undo_of(wrong)).await.expect("valid");
            world.approvers(call()).await
        })
    });
    assert_eq!(approvers, ["ada"]);
}

#[tokio::test]
async fn the_steps_of_a_deletion_do_not_block_each_others_undo() {
    for has_cursors in [true, false] {
        let world = World::at(FeatureLevel::INTENTS).await;
        let since = world.write(["ada", "bob", "cy"].map(touch)).await.encode();
        let mut request = DeleteTuples { limit: 1, allow_partial: true, ..deletion(payments()) };
        let mut steps = Vec::new();
        for _ in 0..4 {
            let step = world.services.tuples.delete_tuples(call(), request.clone());
            let answer = with_author(Author { operation: 7, ..Author::default() }, step).await.expect("valid");
            request.cursor = answer.cursor.filter(|_| has_cursors);
            steps.push(answer.zookie);
        }
        world.write([delete("cy")]).await;
        world.undo(undo_of(steps[0])).await.expect("valid");
        assert_eq!(
            world.approvers(call()).await.len(),
            usize::from(has_cursors),
            "a step covers what follows its cursor"
        );
        world.undo(Undo { operation: Some((7, since)), ..undo_of(steps[3]) }).await.expect("valid");
        assert_eq!(world.approvers(call()).await, ["ada", "bob"]);
    }
}

#[tokio::test]
async fn an_undo_obeys_the_limits_of_attributes() {
    let world = World::with_rules(FeatureLevel::NEWEST).await;
    let full: Vec<String> = (0..limits::VALUES_PER_SET).map(|n| format!("user:u#regions@string:r{n}")).collect();
    world.write(updates(&full.join(" "))).await;
    let swapped = world.write(updates("-user:u#regions@string:r0 user:u#regions@string:eu")).await;
    assert_eq!(
        world.undo(undo_of(swapped)).await,
        results([("eu", UndoResult::Deleted), ("r0", UndoResult::Restored)])
    );
    let wrong = world.write(updates("-user:u#regions@string:r1")).await;
    world.write(updates("user:u#regions@string:uk")).await;
    let found = world.undo(undo_of(wrong)).await.expect("it does what it can");
    assert!(matches!(&found[..], [(_, UndoResult::RefusedBySchema(why))] if why.contains("100 values")), "{found:?}");
    assert_eq!(world.stored().await.len(), limits::VALUES_PER_SET);

    let world = World::at(FeatureLevel::INTENTS).await;
    let schema = "use attributes\ndefinition doc { attribute tags: set<int> }";
    world.services.schemas.write_schema(call(), schema.to_owned()).await.expect("valid");
    world.write(updates("doc:a#tags@int:1 doc:a#tags@int:2 doc:b#tags@int:1 doc:b#tags@int:2")).await;
    let wrong = world.write(updates("-doc:a#tags@int:1 -doc:a#tags@int:2 -doc:b#tags@int:1")).await;
    world.services.schemas.write_schema(call(), schema.replace("set<int>", "int")).await.expect("valid");
    world.undo(undo_of(wrong)).await.expect("it does what it can");
    assert_eq!(world.stored().await, ["doc:b#tags@int:2"], "each can have only one value now");
}
