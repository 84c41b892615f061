//! Tests that the cost of a large lookup grows linearly with the data that it finds, not quadratically.

use super::{all_resources, all_subjects, decision, resource_lookup};
use crate::engine::CancelToken;
use crate::engine::check::WalkTiming;
use crate::engine::lookup::*;
use crate::engine::testbed::{
    Fixture, SchemaText, any, computed, groups, in_graph, minus, object, or, qualified, relation_name, type_name,
};
use crate::model::TimestampMs;

/// 100,000 documents in 1,000 folders; tom sees 10,000 through 100 folders of his group, and is banned from some.
#[test]
fn ten_thousand_of_a_hundred_thousand_are_found_without_a_look_at_the_others() {
    let schema = SchemaText::with_users()
        .definition("group")
        .relation("member", "user group#member")
        .definition("folder")
        .relation("viewer", "group#member")
        .definition("doc")
        .relation("folder", "folder")
        .relation("banned", "user")
        .permission("see", any("folder", "viewer"))
        .permission("view", minus(computed("see"), computed("banned")));
    let mut tuples = vec!["group:team#member@group:core#member".to_owned(), "group:core#member@user:tom".to_owned()];
    for folder in 0..1_000 {
        let group = if folder < 100 { "team" } else { "other" };
        tuples.push(format!("folder:f{folder}#viewer@group:{group}#member"));
        tuples.extend((0..100).map(|doc| format!("doc:d{folder}-{doc}#folder@folder:f{folder}")));
    }
    tuples.extend((0..50).map(|doc| format!("doc:d0-{doc}#banned@user:tom")));
    let bench = Fixture::large(schema, tuples);
    let bounds = LookupBudget { max_reads: 100_000, ..LookupBudget::default() };
    assert_eq!(all_resources(&bench, "doc#see@user:tom", bounds).unwrap().len(), 10_000);
    let found = all_resources(&bench, "doc#view@user:tom", bounds).unwrap();
    assert_eq!(found.len(), 9_950);
    assert!(found.is_sorted_by_key(|found| found.position));
}

/// Each answer rests on the one before it. If what it depends on were collected anew, the work would grow quadratically.
#[test]
fn conditions_along_a_chain_are_collected_once() {
    let length = 1_000;
    let schema = SchemaText::with_users()
        .caveat("ca", "aa", "aa")
        .definition("folder")
        .relation("parent", "folder")
        .relation("viewer", "user")
        .permission("view", or([computed("viewer"), any("parent", "view")]));
    let parents = (0..length).map(|n| qualified(&format!("folder:f{n}#parent@folder:f{}", n + 1)));
    let viewer = qualified(&format!("folder:f{length}#viewer@user:tom with ca"));
    let mut bench = Fixture::new(schema, &[]);
    bench.view = in_graph(parents.chain([viewer]));
    let bounds = LookupBudget { max_reads: 50 * length, ..LookupBudget::default() };
    let found = all_resources(&bench, "folder#view@user:tom", bounds).unwrap();
    assert_eq!(found.len() as u64, length + 1);
    assert!(found.iter().all(|found| decision(&found.decision) == "?aa"));
}

/// If each of these 3,000 were checked from the top, that would take 300 relationships each.
#[test]
fn a_subject_found_in_one_group_is_not_checked_in_all_groups() {
    let schema = groups()
        .definition("org")
        .relation("member", "group#member")
        .relation("suspended", "user")
        .permission("active", minus(computed("member"), computed("suspended")))
        .definition("door")
        .relation("org", "org")
        .relation("banned", "user")
        .permission("open", minus(any("org", "active"), computed("banned")));
    let mut tuples = ["door:main#org@org:acme", "door:main#banned@user:u8-8", "org:acme#suspended@user:u7-7"]
        .map(String::from)
        .to_vec();
    for group in 0..300 {
        tuples.push(format!("org:acme#member@group:g{group}#member"));
        tuples.extend((0..10).map(|user| format!("group:g{group}#member@user:u{group}-{user}")));
    }
    let bench = Fixture::large(schema, tuples);
    let bounds = LookupBudget { max_reads: 30_000, ..LookupBudget::default() };
    let cases: [(&str, &[&str]); 2] = [("org:acme#active@user", &["u7-7"]), ("door:main#open@user", &["u7-7", "u8-8"])];
    for (query, without) in cases {
        let found = all_subjects(&bench, query, bounds).unwrap();
        assert_eq!(found.len(), 3_000 - without.len(), "{query}");
        assert!(found.iter().all(|found| !without.contains(&found.id.as_str())), "{query}");
    }
}

/// The same where each membership ends some day: 300 groups of 10, of which the last one ends first.
#[test]
fn temporary_members_are_found_cheaply_until_they_expire() {
    let schema = groups().definition("org").relation("member", "group#member");
    let mut bench = Fixture::new(schema, &[]);
    bench.view = in_graph((0..300).flat_map(|group| {
        let ends = if group == 299 { 150 } else { 200 };
        let own =
            (0..10).map(move |user| qualified(&format!("group:g{group}#member@user:u{group}-{user} until {ends}")));
        own.chain([qualified(&format!("org:acme#member@group:g{group}#member"))])
    }));
    for (now, count) in [(100, 3_000), (150, 2_990), (200, 0)] {
        bench = bench.under(now, "{}");
        let bounds = LookupBudget { max_reads: 10_000, ..LookupBudget::default() };
        assert_eq!(all_subjects(&bench, "org:acme#member@user", bounds).unwrap().len(), count, "{now}");
    }
    let bench = bench.under(100, "{}");
    let query = SubjectQuery {
        resource: object("org:acme"),
        permission: relation_name("member"),
        subject_type: type_name("user"),
        subject_relation: None,
    };
    let mut lookup =
        SubjectLookup::new(&bench.plan, query, bench.check_context.clone(), LookupBudget::default()).unwrap();
    let mut found = 0;
    for now in [100, 199, 200, 200] {
        let batch_context =
            BatchContext { now: TimestampMs(now).into(), cancel_token: CancelToken::default(), until_seen: None };
        found += lookup.next_batch(&bench.plan, &*bench.view, &batch_context).unwrap().map_or(0, |batch| batch.len());
    }
    assert_eq!(found, 1_000, "a batch has 500, and the later ones come too late");
}

/// Whether tom sees the folder takes more than a batch may read, and the next batch knows nothing of it.
#[test]
fn a_folder_shared_by_many_results_is_not_read_for_each() {
    let _timing = WalkTiming::never();
    let schema = groups()
        .definition("folder")
        .relation("viewer", "group#member")
        .definition("doc")
        .relation("folder", "folder")
        .relation("banned", "user")
        .permission("view", minus(any("folder", "viewer"), computed("banned")));
    let mut tuples: Vec<String> = (0..400).map(|n| format!("folder:f#viewer@group:g{n}#member")).collect();
    tuples.push("group:g7#member@user:tom".to_owned());
    tuples.extend((0..400).map(|n| format!("doc:d{n}#folder@folder:f")));
    let bench = Fixture::large(schema, tuples);
    let bounds = LookupBudget { batch_reads: 100, max_reads: 20_000, ..LookupBudget::default() };
    assert_eq!(all_resources(&bench, "doc#view@user:tom", bounds).unwrap().len(), 400);
}

#[test]
fn expiring_grants_are_found_without_a_check() {
    let mut bench = Fixture::new(groups(), &[]);
    let granted = |n: u64| qualified(&format!("group:g{n}#member@user:tom until {}", 200 + n % 2));
    bench.view = in_graph((0..1_000).map(granted));
    // One for each group, and one for the groups that it is in.
    let bounds = LookupBudget { max_reads: 2_500, ..LookupBudget::default() };
    for (now, count) in [(100, 1_000), (200, 500), (201, 0)] {
        bench = bench.under(now, "{}");
        assert_eq!(all_resources(&bench, "group#member@user:tom", bounds).unwrap().len(), count, "{now}");
    }
}

/// Documents share the folders above them: what these depend on is not collected for each document.
#[test]
fn conditions_above_many_documents_are_collected_once() {
    let length = 200;
    let count = 1_000;
    let schema = SchemaText::with_users()
        .caveat("ca", "aa", "aa")
        .definition("folder")
        .relation("parent", "folder")
        .relation("viewer", "user")
        .permission("view", or([computed("viewer"), any("parent", "view")]))
        .definition("doc")
        .relation("folder", "folder")
        .permission("view", any("folder", "view"));
    let parents = (0..length).map(|n| qualified(&format!("folder:f{n}#parent@folder:f{}", n + 1)));
    let documents = (0..count).map(|n| qualified(&format!("doc:d{n}#folder@folder:f0")));
    let viewer = qualified(&format!("folder:f{length}#viewer@user:tom with ca"));
    let mut bench = Fixture::new(schema, &[]);
    bench.view = in_graph(parents.chain(documents).chain([viewer]));
    let bounds = LookupBudget { max_reads: 50_000, ..LookupBudget::default() };
    let found = all_resources(&bench, "doc#view@user:tom", bounds).unwrap();
    assert_eq!(found.len(), count);
    assert!(found.iter().all(|found| decision(&found.decision) == "?aa"));
}

/// Both walks pass 10,000 groups before their only result, and a default batch would take them all.
#[test]
fn a_batch_ends_at_the_memory_that_it_was_given() {
    let schema = groups().definition("org").relation("member", "group#member");
    let links = |n| [format!("org:acme#member@group:g{n}#member"), format!("group:g{n}#member@user:tom")];
    let bench = Fixture::large(schema, (0..10_000).flat_map(links).collect::<Vec<_>>());
    let (context, budget) = (&bench.check_context, LookupBudget::default());
    let mut resources = resource_lookup(&bench, "org#member@user:tom", context, 0, 0, budget).unwrap();
    let query = SubjectQuery {
        resource: object("org:acme"),
        permission: relation_name("member"),
        subject_type: type_name("user"),
        subject_relation: None,
    };
    let mut subjects = SubjectLookup::new(&bench.plan, query, context.clone(), budget).unwrap();
    let mut found = (0, 0);
    for most in (2_000..=14_000).step_by(2_000) {
        let batch_context = BatchContext { until_seen: Some(most), ..BatchContext::default() };
        found.0 +=
            resources.next_batch(&bench.plan, &*bench.view, &batch_context, 10).unwrap().map_or(0, |batch| batch.len());
        found.1 +=
            subjects.next_batch(&bench.plan, &*bench.view, &batch_context).unwrap().map_or(0, |batch| batch.len());
        // The last read can add 1,000 rows.
        assert!(resources.seen_objects().max(subjects.seen_objects()) < most + 1_000, "{most}");
    }
    assert_eq!((found, resources.is_over(), subjects.is_over()), ((1, 1), true, true));
}
