//! Tests checks under a schema version that is not the active one: a stored relationship that the version does not
//! accept grants nothing, but still excludes.

use crate::engine::Plan;
use crate::engine::testbed::{Fixture, SchemaText, any, computed, minus, or};

/// A bench that asks `schema`, where `current` is in force.
fn beside(schema: SchemaText, current: SchemaText, tuples: &[&str]) -> Fixture {
    let bench = Fixture::new(SchemaText::with_users(), tuples);
    Fixture { plan: Plan::beside(schema.done(), &current.done()), ..bench }
}

fn documents(viewer: &str, banned: &str) -> SchemaText {
    SchemaText::with_users()
        .definition("doc")
        .relation("viewer", viewer)
        .relation("banned", banned)
        .permission("view", minus(computed("viewer"), computed("banned")))
}

#[test]
fn another_kind_of_subject_grants_nothing_and_excludes_still() {
    let current = documents("user user:* team#member", "user user:* team#member")
        .definition("team")
        .relation("member", "user")
        .permission("everyone", computed("member"));
    let with_teams = |text: SchemaText| text.definition("team").relation("member", "user");
    let tuples = [
        "doc:a#viewer@user:tom",
        "doc:a#viewer@user:amy",
        "doc:a#viewer@team:x#member",
        "doc:a#banned@team:y#member",
        "team:x#member@user:kim",
        "team:y#member@user:amy",
        "doc:b#viewer@user:*",
        "doc:c#viewer@user:tom",
        "doc:c#banned@user:*",
    ];
    let cases =
        [("a", "tom", true), ("a", "amy", false), ("a", "kim", false), ("b", "tom", false), ("c", "tom", false)];
    // A version that knows teams finds out who is in one.
    let bench = beside(with_teams(documents("user", "user")), current, &tuples);
    for (document, who, expected) in cases {
        assert_eq!(bench.ask(&format!("doc:{document}#view@user:{who}")).unwrap(), expected, "{document} {who}");
    }
    assert!(!bench.ask("doc:a#viewer@team:x#member").unwrap());
    assert!(
        bench.ask("doc:a#banned@user:amy").is_ok_and(|banned| !banned),
        "asked for itself, it grants nothing either"
    );
}

#[test]
fn a_ban_through_a_type_that_the_version_lacks_excludes_everyone() {
    let current = documents("user team#member", "user team#member")
        .relation("parent", "doc drive")
        .permission("safe", minus(computed("viewer"), any("parent", "banned")))
        .definition("team")
        .relation("member", "user")
        .definition("drive")
        .relation("banned", "user");
    let old = documents("user", "user")
        .relation("parent", "doc")
        .permission("safe", minus(computed("viewer"), any("parent", "banned")));
    let tuples = [
        "doc:a#viewer@user:tom",
        "doc:b#viewer@user:tom",
        "doc:b#banned@team:x#member",
        "doc:c#viewer@user:tom",
        "doc:c#parent@drive:d",
        "doc:d#viewer@user:tom",
        "doc:d#parent@doc:a",
        "doc:e#viewer@team:x#member",
    ];
    let bench = beside(old, current, &tuples);
    bench.expect(&[
        ("doc:a#view@user:tom", true),
        ("doc:b#view@user:tom", false),
        ("doc:c#safe@user:tom", false),
        ("doc:c#view@user:tom", true),
        ("doc:d#safe@user:tom", true),
        ("doc:e#view@user:tom", false),
    ]);
    assert!(bench.ask("team:x#member@user:tom").is_err(), "the version has no such type");
}

#[test]
fn tuples_of_a_relation_that_became_a_permission_still_exclude() {
    let rule = || minus(computed("viewer"), computed("banned"));
    let with = |text: SchemaText| text.permission("view", rule());
    let base = || SchemaText::with_users().definition("doc").relation("viewer", "user").relation("blocked", "user");
    let current = with(base().relation("banned", "user"));
    let asked = with(base().permission("banned", or([computed("blocked"), computed("blocked")])));
    let tuples = ["doc:a#viewer@user:tom", "doc:a#viewer@user:amy", "doc:a#viewer@user:kim", "doc:a#banned@user:tom"];
    let tuples: Vec<&str> = tuples.into_iter().chain(["doc:a#blocked@user:amy"]).collect();
    beside(asked, current, &tuples).expect(&[
        ("doc:a#view@user:tom", false),
        ("doc:a#view@user:amy", false),
        ("doc:a#view@user:kim", true),
        ("doc:a#banned@user:tom", false),
    ]);
}

#[test]
fn a_version_that_accepts_all_is_evaluated_as_the_one_in_force() {
    let schema = || documents("user user:*", "user");
    let current = || documents("user", "user");
    assert!(!Plan::beside(schema().done(), &current().done()).is_beside());
    assert!(Plan::beside(current().done(), &schema().done()).is_beside());
}
