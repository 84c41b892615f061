//! Tests checks at their limits: budgets, depth on a real stack, many groups in cycles, and work that must not
//! multiply.

use std::sync::Arc;
use std::thread;

use crate::engine::check::WalkTiming;
use crate::engine::check::name_resolution::member;
use crate::engine::testbed::{
    Fixture, SchemaText, and, any, computed, groups, guarded_folders, or, relation_name, type_name,
};
use crate::engine::{Budget, CheckError, DEFAULT_MAX_DEPTH, Plan};

#[test]
fn the_budget_of_reads_ends_a_check_with_an_error() {
    let mut bench = Fixture::new(groups(), &["group:aaa#member@group:bbb#member", "group:bbb#member@user:tom"]);
    bench.budget = Budget { max_steps: 3, ..Budget::default() };
    bench.expect(&[("group:aaa#member@user:tom", true)]);
    bench.budget = Budget { max_steps: 2, ..Budget::default() };
    let result = bench.ask("group:aaa#member@user:tom");
    assert!(matches!(result, Err(CheckError::StepsExceeded { max_steps: 2 })), "{result:?}");
}

fn on_a_stack_of_16_mib<T: Send>(run: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| thread::Builder::new().stack_size(16 << 20).spawn_scoped(scope, run).unwrap().join().unwrap())
}

#[test]
fn a_chain_of_groups_may_be_of_any_length() {
    let length = 20_000;
    let mut tuples: Vec<String> = (0..length).map(|n| format!("group:g{n}#member@group:g{}#member", n + 1)).collect();
    tuples.push(format!("group:g{length}#member@user:tom"));
    let bench = Fixture::large(groups(), tuples);
    on_a_stack_of_16_mib(|| bench.expect(&[("group:g0#member@user:tom", true), ("group:g0#member@user:amy", false)]));
}

#[test]
fn nesting_is_answered_up_to_the_depth_budget_and_refused_beyond_it() {
    // Each folder costs three levels: the permission, the exclusion, and the union in it.
    let deepest = DEFAULT_MAX_DEPTH as usize / 3 - 1;
    assert!(deepest >= 1_000);
    let chain = |length: usize| {
        let mut tuples: Vec<String> = (0..length).map(|n| format!("folder:f{n}#parent@folder:f{}", n + 1)).collect();
        tuples.push(format!("folder:f{length}#viewer@user:tom"));
        Fixture::large(guarded_folders(), tuples)
    };
    on_a_stack_of_16_mib(|| {
        let bench = chain(deepest);
        bench.expect(&[("folder:f0#view@user:tom", true), ("folder:f0#view@user:amy", false)]);
        for subject in ["tom", "amy"] {
            let result = chain(deepest + 1).ask(&format!("folder:f0#view@user:{subject}"));
            assert!(matches!(result, Err(CheckError::DepthExceeded { .. })), "{result:?}");
        }
    });
}

#[test]
fn arrows_and_usersets_are_read_only_if_direct_look_ups_fail() {
    let schema = SchemaText::with_users()
        .definition("folder")
        .relation("viewer", "user")
        .definition("doc")
        .relation("parent", "folder")
        .relation("viewer", "user folder#viewer")
        .relation("editor", "user")
        .permission("view", or([any("parent", "viewer"), computed("viewer"), computed("editor")]));
    let named = ["doc:a#viewer@user:tom", "doc:a#editor@user:amy", "folder:f#viewer@user:eve"];
    let bench = Fixture::new(schema, &[&["doc:a#parent@folder:f"], named.as_slice()].concat());
    // Two look-ups on the document; then its parent, and a look-up there.
    for (who, cost) in [("tom", (true, 1)), ("amy", (true, 2)), ("eve", (true, 4)), ("bob", (false, 4))] {
        assert_eq!(bench.cost(&format!("doc:a#view@user:{who}")).unwrap(), cost, "{who}");
    }
}

/// 300 of a kind, each pointing at each other.
fn knot(kind: &str, relation: &str, suffix: &str) -> Vec<String> {
    let pairs = (0..300).flat_map(|a| (0..300).map(move |b| (a, b)));
    pairs.map(|(a, b)| format!("{kind}:k{a}#{relation}@{kind}:k{b}{suffix}")).collect()
}

#[test]
fn groups_that_all_contain_each_other_are_read_once() {
    let mut tuples = knot("group", "member", "#member");
    tuples.push("group:k299#member@user:tom".into());
    let bench = Fixture::large(groups(), tuples);
    bench.expect(&[("group:k0#member@user:tom", true), ("group:k0#member@user:amy", false)]);
    // Downwards: one look-up a group, one visit a membership.
    let _timing = WalkTiming::never();
    assert_eq!(bench.cost("group:k0#member@user:amy").unwrap(), (false, 300 + 300 * 300));
}

#[test]
fn dense_cycles_under_an_exclusion_are_read_a_few_times() {
    let mut tuples = knot("folder", "parent", "");
    tuples.extend((0..300).map(|n| format!("folder:k{n}#banned@user:eve")));
    tuples.extend(["folder:k299#viewer@user:tom".into(), "folder:k299#viewer@user:eve".into()]);
    let bench = Fixture::large(guarded_folders(), tuples);
    on_a_stack_of_16_mib(|| {
        for (who, expected) in [("tom", true), ("eve", false), ("amy", false)] {
            let (allowed, reads) = bench.cost(&format!("folder:k0#view@user:{who}")).unwrap();
            assert_eq!(allowed, expected, "{who}");
            assert!(reads < 5 * 300 * 300, "{who}: {reads} reads");
        }
    });
}

/// Each level asks twice for the level above, and an allowed operand in between must not remove the first answer: that
/// would double the work with each level.
#[test]
fn two_ways_up_at_every_level_do_not_double_the_work() {
    let way = |aside: &str| or([any("parent", "view"), and([computed(aside), computed("gate")])]);
    let schema = SchemaText::with_users()
        .definition("folder")
        .relation("parent", "folder")
        .relation("gate", "user")
        .relation("left", "user")
        .relation("right", "user")
        .relation("never", "user")
        .permission("view", and([way("left"), way("right"), or([computed("never"), any("parent", "view")])]));
    let length = 60;
    let mut tuples: Vec<String> = (0..length).map(|n| format!("folder:f{n}#parent@folder:f{}", n + 1)).collect();
    // The last folder leads back to the first, so that no denial on the way is final before the end.
    tuples.push(format!("folder:f{length}#parent@folder:f0"));
    for relation in ["gate", "left", "right"] {
        tuples.extend((0..=length).map(|n| format!("folder:f{n}#{relation}@user:tom")));
    }
    let bench = Fixture::large(schema, tuples);
    let (allowed, reads) = bench.cost("folder:f0#view@user:tom").unwrap();
    assert!(!allowed);
    assert!(reads < 20 * length, "{reads} reads");
}

#[test]
fn a_plan_is_shared_between_threads() {
    let bench = Arc::new(Fixture::new(groups(), &["group:aaa#member@user:tom"]));
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| bench.expect(&[("group:aaa#member@user:tom", true)]));
        }
    });
}

/// A hostile context may make one caveat cost a lot, on each of many tuples.
#[test]
fn caveats_share_one_budget() {
    let tuples: Vec<String> =
        (0..50).map(|n| format!("group:g#member@group:m{n}#member with some {{\"i\":{n}}}")).collect();
    let tuples: Vec<&str> = tuples.iter().map(String::as_str).collect();
    let schema = groups().caveat("some", "i j", "[1, 2, 3, 4, 5].exists(x, x * i == j)");
    let mut bench = Fixture::new(schema, &tuples).under(0, r#"{"j": -1}"#);
    assert_eq!(bench.decide("group:g#member@user:u").unwrap(), "denied");
    let steps = bench.outcome("group:g#member@user:u").unwrap().caveat_steps;
    assert!((50 * 20..50 * 100).contains(&steps), "{steps}");
    bench.budget.max_caveat_steps = steps + 1;
    assert_eq!(bench.decide("group:g#member@user:u").unwrap(), "denied");
    bench.budget.max_caveat_steps = steps / 2;
    let result = bench.decide("group:g#member@user:u");
    assert!(matches!(result, Err(CheckError::CaveatStepsExceeded { .. })), "{result:?}");
}

#[test]
fn a_relation_that_holds_many_usersets_reads_each_once() {
    let count = 20_000;
    let mut schema = SchemaText::with_users().definition("team");
    for n in 0..count {
        schema = schema.relation(&format!("rel{n}"), "user");
    }
    let usersets: Vec<String> = (0..count).map(|n| format!("team#rel{n}")).collect();
    let schema = schema.definition("doc").relation("viewer", &usersets.join(" "));
    let tuples = (0..count).map(|n| format!("doc:d#viewer@team:t#rel{n}"));
    let (allowed, reads) = Fixture::large(schema, tuples).cost("doc:d#viewer@user:tom").unwrap();
    assert!(!allowed);
    assert!(reads < 3 * count, "{reads} reads");
}

/// The relations that suffice for a permission are not collected along all of such a chain for each of its links.
#[test]
fn a_long_chain_of_permissions_is_planned_link_by_link() {
    let length = 10_000;
    let mut schema = SchemaText::with_users().definition("doc");
    for n in 0..length {
        let own = format!("own{n}");
        let next = format!("can{}", n + 1);
        schema = schema.relation(&own, "user").permission(&format!("can{n}"), or([computed(&own), computed(&next)]));
    }
    let schema = schema.relation(&format!("can{length}"), "user").done();
    let plan = Plan::new(schema);
    let members = plan.members_met_from(member(&plan, &type_name("doc"), &relation_name("can0")).unwrap());
    assert_eq!(members.len(), 2 * length + 1);
    assert!(members.iter().all(|id| plan.member(*id).relations.len() <= 8));
}
