//! Example tests of lookups of resources and subjects: results, paging, exclusions from wildcards, and limits.

pub(super) mod agreement;
mod circuit;
mod company;
mod growth_property;
mod mutants;
mod pages;
mod progress_property;
mod scale;

use std::time::{Duration, Instant};

use super::*;
use crate::engine::testbed::{
    Fixture, SchemaText, and, computed, groups, guarded_folders, minus, object, or, relation_name, subject, type_name,
};
use crate::engine::{CancelToken, CheckContext, CheckError, Plan};
use crate::model::{Decision, TimestampMs};
use crate::schema::Rewrite;
use crate::store::TupleReader;

pub(super) fn decision(decision: &Decision) -> String {
    match decision {
        Decision::Allowed => String::new(),
        Decision::Denied => panic!("a lookup never gives a denial"),
        Decision::Conditional { missing } => format!("?{}", missing.join(",")),
    }
}

/// `type#permission@subject`, continued after a position.
fn resource_lookup(
    bench: &Fixture,
    query: &str,
    check_context: &CheckContext,
    walked_at: u64,
    position: u64,
    bounds: LookupBudget,
) -> Result<ResourceLookup, LookupError> {
    let (left, asked) = query.split_once('@').unwrap();
    let (resource_type, permission) = left.split_once('#').unwrap();
    let query = ResourceQuery {
        resource_type: type_name(resource_type),
        permission: relation_name(permission),
        subject: subject(asked),
    };
    ResourceLookup::new(&bench.plan, query, check_context.clone(), TimestampMs(walked_at), position, bounds)
}

pub(super) fn all_resources(
    bench: &Fixture,
    query: &str,
    bounds: LookupBudget,
) -> Result<Vec<FoundResource>, LookupError> {
    let now = bench.check_context.now.earliest.0;
    let mut lookup = resource_lookup(bench, query, &bench.check_context, now, 0, bounds)?;
    let mut all = Vec::new();
    while let Some(batch) = lookup.next_batch(&bench.plan, &*bench.view, &BatchContext::default(), usize::MAX)? {
        all.extend(batch);
    }
    Ok(all)
}

/// The next batch of resources. Panics if the batch made no progress.
fn advance_resources(
    lookup: &mut ResourceLookup,
    (plan, view): (&Plan, &dyn TupleReader),
    batch_context: &BatchContext,
    limit: usize,
) -> Result<Option<Vec<FoundResource>>, LookupError> {
    let before = lookup.progress();
    let batch = lookup.next_batch(plan, view, batch_context, limit)?;
    assert!(batch.is_none() || lookup.progress() != before, "a batch made no progress, at {before:?}");
    Ok(batch)
}

/// The next batch of subjects. Panics if the batch made no progress.
fn advance_subjects(
    lookup: &mut SubjectLookup,
    (plan, view): (&Plan, &dyn TupleReader),
    batch_context: &BatchContext,
    limit: usize,
) -> Result<Option<Vec<FoundSubject>>, LookupError> {
    let before = lookup.progress();
    let batch = lookup.next_batch_up_to(plan, view, batch_context, limit)?;
    let is_empty = batch.as_ref().is_some_and(Vec::is_empty);
    assert!(!is_empty || lookup.progress() != before, "a batch made no progress, at {before:?}");
    Ok(batch)
}

fn resources(bench: &Fixture, query: &str) -> String {
    let found = all_resources(bench, query, LookupBudget::default()).unwrap();
    let mut shown: Vec<String> =
        found.iter().map(|found| format!("{}{}", found.id, decision(&found.decision))).collect();
    shown.sort();
    shown.join(" ")
}

/// `type:id#permission@type` or `…@type#relation`.
fn subject_lookup(bench: &Fixture, query: &str, bounds: LookupBudget) -> Result<SubjectLookup, LookupError> {
    let (left, asked) = query.split_once('@').unwrap();
    let (resource, permission) = left.split_once('#').unwrap();
    let (subject_type, relation) = asked.split_once('#').unwrap_or((asked, ""));
    let query = SubjectQuery {
        resource: object(resource),
        permission: relation_name(permission),
        subject_type: type_name(subject_type),
        subject_relation: (!relation.is_empty()).then(|| relation_name(relation)),
    };
    SubjectLookup::new(&bench.plan, query, bench.check_context.clone(), bounds)
}

pub(super) fn all_subjects(
    bench: &Fixture,
    query: &str,
    bounds: LookupBudget,
) -> Result<Vec<FoundSubject>, LookupError> {
    let mut lookup = subject_lookup(bench, query, bounds)?;
    let mut all = Vec::new();
    while let Some(batch) = lookup.next_batch(&bench.plan, &*bench.view, &BatchContext::default())? {
        all.extend(batch);
    }
    Ok(all)
}

fn subjects(bench: &Fixture, query: &str) -> String {
    let show = |found: &FoundSubject| {
        let excluded = found.excluded.iter().map(|excluded| match excluded.missing.as_slice() {
            [] => format!(" -{}", excluded.id),
            missing => format!(" -{}?{}", excluded.id, missing.join(",")),
        });
        format!("{}{}{}", found.id, decision(&found.decision), excluded.collect::<String>())
    };
    let found = all_subjects(bench, query, LookupBudget::default()).unwrap();
    let mut shown: Vec<String> = found.iter().map(show).collect();
    shown.sort();
    shown.join("; ")
}

fn documents() -> SchemaText {
    SchemaText::with_users()
        .caveat("ca", "aa", "aa")
        .caveat("cb", "bb", "bb")
        .definition("group")
        .relation("member", "user group#member")
        .definition("doc")
        .relation("pub", "user user:* group group#member")
        .relation("and", "user user:*")
        .relation("ban", "user user:*")
        .relation("one", "user")
        .permission("minus", minus(computed("pub"), computed("ban")))
        .permission("both", and([computed("pub"), computed("and")]))
        .permission("but", minus(computed("pub"), minus(computed("and"), computed("one"))))
        .permission("self_or", or([Rewrite::Itself, computed("one")]))
        .permission("again", or([minus(computed("pub"), computed("ban")), computed("one")]))
}

#[test]
fn resources_are_found_by_every_way_that_leads_to_them() {
    let bench = Fixture::new(
        documents(),
        &[
            "doc:all#pub@user:*",
            "doc:own#pub@user:tom",
            "doc:team#pub@group:core#member",
            "group:core#member@group:sub#member",
            "group:sub#member@user:tom",
            "doc:cond#pub@user:tom with cb",
            "doc:soon#pub@user:tom until 200",
            "doc:gone#pub@user:tom until 100",
            "doc:own#ban@user:tom with ca",
            "doc:all#ban@user:amy",
            "doc:group#pub@group:core",
        ],
    )
    .under(100, "{}");
    for (query, expected) in [
        ("doc#pub@user:tom", "all cond?bb own soon team"),
        ("doc#minus@user:tom", "all cond?bb own?aa soon team"),
        ("doc#minus@user:amy", ""),
        ("doc#pub@group:sub#member", "team"),
        ("doc#pub@group:core", "group"),
        ("group#member@group:sub#member", "core sub"),
        ("doc#self_or@doc:any", "any"),
        ("doc#minus@doc:own#minus", "own"),
        ("doc#minus@doc:own#pub", "own"),
        ("doc#one@group:core", ""),
    ] {
        assert_eq!(resources(&bench, query), expected, "{query}");
    }
    let bench = bench.under(100, r#"{"aa": true, "bb": true}"#);
    assert_eq!(resources(&bench, "doc#minus@user:tom"), "all cond soon team");
}

#[test]
fn pages_do_not_shift_when_a_relationship_expires_between_them() {
    let tuples = [
        "doc:aaa#pub@user:tom until 150",
        "doc:bbb#pub@user:tom",
        "doc:ccc#pub@user:tom until 150",
        "doc:ddd#pub@user:tom",
    ];
    let bench = Fixture::new(documents(), &tuples);
    let page = |now: u64, position: u64| {
        let check_context = CheckContext { now: TimestampMs(now).into(), ..CheckContext::default() };
        let lookup =
            resource_lookup(&bench, "doc#pub@user:tom", &check_context, 100, position, LookupBudget::default());
        lookup.unwrap().next_batch(&bench.plan, &*bench.view, &BatchContext::default(), usize::MAX).unwrap().unwrap()
    };
    let ids = |page: &[FoundResource]| page.iter().map(|found| found.id.to_string()).collect::<Vec<_>>().join(" ");
    let first = page(100, 0);
    assert_eq!(ids(&first), "aaa bbb ccc ddd");
    // Tuples that expired since the first page are not returned any more, and nothing else is skipped because of them.
    assert_eq!(ids(&page(150, 0)), "bbb ddd");
    assert_eq!(ids(&page(150, first[0].position)), "bbb ddd");
    assert_eq!(ids(&page(150, first[1].position)), "ddd");
}

/// Each expectation is what SpiceDB 1.54 returns, up to the order, and up to two things: a subject returned by name has
/// its whole answer here, but only the part granted by name there; and a name can be returned beside a wildcard that
/// covers it.
#[test]
fn a_wildcard_result_lists_its_excluded_subjects() {
    let cases: [(&[&str], &str, &str); 18] = [
        (&["doc:d#pub@user:*", "doc:d#ban@user:tom"], "minus", "* -tom"),
        (&["doc:d#pub@user:*", "doc:d#pub@user:tom"], "minus", "*; tom"),
        (&["doc:d#pub@user:*", "doc:d#pub@user:tom"], "both", ""),
        (
            &["doc:d#pub@user:*", "doc:d#pub@user:tom", "doc:d#ban@user:tom", "doc:d#ban@user:amy"],
            "minus",
            "* -amy -tom",
        ),
        (&["doc:d#pub@user:*", "doc:d#ban@user:tom with cb"], "minus", "* -tom?bb"),
        (&["doc:d#pub@user:*", "doc:d#pub@user:tom", "doc:d#ban@user:tom with cb"], "minus", "* -tom?bb; tom?bb"),
        (&["doc:d#pub@user:* with ca", "doc:d#ban@user:tom"], "minus", "*?aa -tom"),
        (&["doc:d#pub@user:* with ca", "doc:d#pub@user:tom"], "minus", "*?aa; tom"),
        (&["doc:d#pub@user:* with ca", "doc:d#ban@user:tom with cb"], "minus", "*?aa -tom?bb"),
        (&["doc:d#pub@user:*", "doc:d#and@user:*", "doc:d#and@user:tom"], "both", "*; tom"),
        (&["doc:d#pub@user:*", "doc:d#and@user:tom"], "both", "tom"),
        (&["doc:d#pub@user:* with ca", "doc:d#and@user:tom"], "both", "tom?aa"),
        (&["doc:d#pub@user:* with ca", "doc:d#and@user:* with cb", "doc:d#pub@user:tom"], "both", "*?aa,bb; tom?bb"),
        (&["doc:d#pub@user:*", "doc:d#and@user:*", "doc:d#one@user:tom"], "but", "tom"),
        (&["doc:d#one@user:tom", "doc:d#ban@user:*"], "again", "tom"),
        (&["doc:d#pub@user:*", "doc:d#ban@user:* with cb", "doc:d#ban@user:tom"], "minus", "*?bb -tom"),
        (&["doc:d#pub@user:*", "doc:d#ban@user:tom", "doc:d#one@user:tom"], "again", "*; tom"),
        (&["doc:d#pub@user:*", "doc:d#ban@user:tom", "doc:d#one@user:tom with ca"], "again", "* -tom?aa; tom?aa"),
    ];
    for (tuples, permission, expected) in cases {
        let bench = Fixture::new(documents(), tuples);
        assert_eq!(subjects(&bench, &format!("doc:d#{permission}@user")), expected, "{permission} of {tuples:?}");
    }
}

#[test]
fn subjects_can_be_usersets_and_objects_themselves() {
    let bench = Fixture::new(
        documents(),
        &[
            "doc:d#pub@group:core#member",
            "doc:d#pub@group:plain",
            "group:core#member@group:sub#member",
            "group:sub#member@user:tom",
            "group:sub#member@user:gone until 100",
        ],
    )
    .under(100, "{}");
    for (query, expected) in [
        ("doc:d#minus@user", "tom"),
        ("doc:d#minus@group#member", "core; sub"),
        ("doc:d#minus@group", "plain"),
        ("doc:d#minus@doc#minus", "d"),
        ("doc:d#minus@doc#pub", "d"),
        ("doc:d#self_or@doc", "d"),
        ("doc:none#minus@user", ""),
    ] {
        assert_eq!(subjects(&bench, query), expected, "{query}");
    }
}

#[test]
fn queries_that_cannot_be_asked_are_errors() {
    let bench = Fixture::new(documents(), &[]);
    let resources = |query| all_resources(&bench, query, LookupBudget::default()).unwrap_err();
    assert!(matches!(resources("doc#pub@user:*"), LookupError::WildcardSubject { .. }));
    assert!(matches!(resources("nil#pub@user:tom"), LookupError::Check(CheckError::UnknownDefinition { .. })));
    assert!(matches!(resources("doc#none@user:tom"), LookupError::Check(CheckError::UnknownRelation { .. })));
    assert!(matches!(resources("doc#pub@user:tom#none"), LookupError::Check(CheckError::UnknownRelation { .. })));
    let subjects = |query| all_subjects(&bench, query, LookupBudget::default()).unwrap_err();
    assert!(matches!(subjects("doc:d#none@user"), LookupError::Check(CheckError::UnknownRelation { .. })));
    assert!(matches!(subjects("doc:d#pub@nil"), LookupError::Check(CheckError::UnknownDefinition { .. })));
    assert!(matches!(subjects("doc:d#pub@user#none"), LookupError::Check(CheckError::UnknownRelation { .. })));
}

#[test]
fn a_lookup_fails_when_its_budget_is_spent() {
    let tuples: Vec<String> =
        (0..100).flat_map(|n| [format!("group:g{n}#member@user:tom"), format!("group:big#member@user:u{n}")]).collect();
    let bench = Fixture::large(groups(), tuples);
    let bounds = LookupBudget::default();
    let few_reads = LookupBudget { max_reads: 99, ..bounds };
    let few_seen = LookupBudget { max_seen: 50, ..bounds };
    let resources = |bounds| all_resources(&bench, "group#member@user:tom", bounds);
    let subjects = |bounds| all_subjects(&bench, "group:big#member@user", bounds);
    assert_eq!((resources(bounds).unwrap().len(), subjects(bounds).unwrap().len()), (100, 100));
    assert!(matches!(resources(few_reads), Err(LookupError::ReadsExceeded { max_reads: 99 })));
    assert!(matches!(subjects(few_reads), Err(LookupError::ReadsExceeded { max_reads: 99 })));
    assert!(matches!(resources(few_seen), Err(LookupError::SeenExceeded { max_seen: 50 })));
    assert!(matches!(subjects(few_seen), Err(LookupError::SeenExceeded { max_seen: 50 })));

    let excluded: Vec<String> = (0..3).map(|n| format!("doc:d#ban@user:u{n}")).collect();
    let mut tuples: Vec<&str> = excluded.iter().map(String::as_str).collect();
    tuples.push("doc:d#pub@user:*");
    let bench = Fixture::new(documents(), &tuples);
    let few_excluded = LookupBudget { max_excluded: 2, ..bounds };
    assert!(matches!(
        all_subjects(&bench, "doc:d#minus@user", few_excluded),
        Err(LookupError::ExcludedExceeded { max_excluded: 2 })
    ));
}

#[test]
fn a_lookup_omits_results_that_expire_between_batches() {
    let expiring = |text: &str, at: u64| crate::model::Tuple {
        key: crate::engine::testbed::tuple(text),
        qualifiers: crate::model::Qualifiers { expires_at: Some(TimestampMs(at)), ..Default::default() },
    };
    let mut bench = Fixture::new(documents(), &[]);
    bench.view = crate::engine::testbed::stored([
        expiring("doc:aaa#pub@user:tom", 200),
        expiring("doc:bbb#pub@user:tom", 300),
        expiring("doc:ccc#pub@user:tom", 200),
        // Everyone but amy has `minus` of it, until she is no longer banned; bob has it by name for a while.
        expiring("doc:ddd#pub@user:*", 300),
        expiring("doc:ddd#ban@user:amy", 200),
    ]);
    let bench = bench.under(100, "{}");
    let at =
        |now| BatchContext { now: TimestampMs(now).into(), cancel_token: CancelToken::default(), until_seen: None };
    let plan = &bench.plan;
    let view = &*bench.view;
    let mut lookup =
        resource_lookup(&bench, "doc#pub@user:tom", &bench.check_context, 100, 0, LookupBudget::default()).unwrap();
    let mut next = |now| {
        let batch = lookup.next_batch(plan, view, &at(now), 1).unwrap();
        batch.map(|found| found.iter().map(|found| found.id.to_string()).collect::<Vec<_>>().join(" "))
    };
    assert_eq!(next(199).as_deref(), Some("aaa"));
    // If the clock goes back, nothing expired comes back.
    assert_eq!((next(200).as_deref(), next(150)), (Some("bbb"), Some("ddd".to_owned())));

    let query = || SubjectQuery {
        resource: object("doc:ddd"),
        permission: relation_name("minus"),
        subject_type: type_name("user"),
        subject_relation: None,
    };
    let everyone = |times: &[u64]| {
        let bounds = LookupBudget { batch_reads: 1, ..LookupBudget::default() };
        let mut lookup = SubjectLookup::new(plan, query(), bench.check_context.clone(), bounds).unwrap();
        let mut all = Vec::new();
        let mut times = times.iter().copied();
        let mut now = times.next().unwrap();
        while let Some(batch) = lookup.next_batch(plan, view, &at(now)).unwrap() {
            all.extend(batch.into_iter().map(|found| {
                let excluded = found.excluded.iter().map(|excluded| format!("-{}", excluded.id));
                format!("{}{}", found.id, excluded.collect::<String>())
            }));
            now = times.next().unwrap_or(now);
        }
        all.join(" ")
    };
    assert_eq!(everyone(&[100]), "*-amy");
    assert_eq!(everyone(&[100, 100, 100, 200]), "*");
    for batches in 1..6 {
        let mut times = vec![100; batches];
        times.push(300);
        let found = everyone(&times);
        assert!(found.is_empty() || batches > 3 && found == "*-amy", "{batches}: {found}");
    }
}

#[test]
fn a_cancelled_lookup_stops_and_keeps_its_results_so_far() {
    let tuples: Vec<String> = (0..100).map(|n| format!("group:g{n}#member@user:tom")).collect();
    let bench = Fixture::large(groups(), tuples);
    let gone = CancelToken::until(Instant::now() + Duration::from_secs(60));
    gone.leave();
    let late = CancelToken::until(Instant::now());
    for cancel_token in [gone, late] {
        let batch_context = BatchContext { cancel_token, ..BatchContext::default() };
        let plan = &bench.plan;
        let view = &*bench.view;
        let bounds = LookupBudget::default();
        let resources = resource_lookup(&bench, "group#member@user:tom", &bench.check_context, 0, 0, bounds)
            .unwrap()
            .next_batch(plan, view, &batch_context, usize::MAX);
        assert!(matches!(resources, Err(LookupError::Check(CheckError::Abandoned))));
        let query = SubjectQuery {
            resource: object("group:g1"),
            permission: relation_name("member"),
            subject_type: type_name("user"),
            subject_relation: None,
        };
        let mut lookup = SubjectLookup::new(plan, query, bench.check_context.clone(), bounds).unwrap();
        let subjects =
            lookup.next_batch(plan, view, &batch_context).and_then(|_| lookup.next_batch(plan, view, &batch_context));
        assert!(matches!(subjects, Err(LookupError::Check(CheckError::Abandoned))));
    }
}

#[test]
fn a_brief_batch_is_the_beginning_of_the_whole_and_often_all_of_it() {
    for count in [0, 10, 300] {
        let tuples: Vec<String> = (0..count)
            .flat_map(|n| [format!("group:g{n}#member@user:tom"), format!("group:big#member@user:u{n}")])
            .collect();
        let bench = Fixture::large(groups(), tuples);
        let plan = &bench.plan;
        let view = &*bench.view;
        let batch_context = BatchContext::default();
        let brief_until = Some(Instant::now() + Duration::from_secs(60));
        let bounds = LookupBudget { brief_until, ..LookupBudget::default() };

        let query = "group#member@user:tom";
        let mut lookup = resource_lookup(&bench, query, &bench.check_context, 0, 0, bounds).unwrap();
        let mut found = lookup.next_batch(plan, view, &batch_context, usize::MAX).unwrap().unwrap_or_default();
        assert_eq!(lookup.is_over(), count < 100, "{count}");
        while !lookup.is_over() {
            found.extend(lookup.next_batch(plan, view, &batch_context, usize::MAX).unwrap().unwrap_or_default());
        }
        assert_eq!(found, all_resources(&bench, query, LookupBudget::default()).unwrap());

        let query = SubjectQuery {
            resource: object("group:big"),
            permission: relation_name("member"),
            subject_type: type_name("user"),
            subject_relation: None,
        };
        let mut lookup = SubjectLookup::new(plan, query, bench.check_context.clone(), bounds).unwrap();
        let mut found = lookup.next_batch(plan, view, &batch_context).unwrap().unwrap_or_default();
        assert_eq!(lookup.is_over(), count < 100, "{count}");
        while !lookup.is_over() {
            found.extend(lookup.next_batch(plan, view, &batch_context).unwrap().unwrap_or_default());
        }
        assert_eq!(found, all_subjects(&bench, "group:big#member@user", LookupBudget::default()).unwrap());
    }
}

#[test]
fn a_subject_excluded_on_one_path_is_found_on_another() {
    let tuples = [
        "folder:low#parent@folder:aaa",
        "folder:low#parent@folder:bbb",
        "folder:aaa#viewer@user:tom",
        "folder:aaa#viewer@user:eve",
        "folder:aaa#banned@user:tom",
        "folder:aaa#banned@user:eve",
        "folder:bbb#viewer@user:tom",
        "folder:bbb#viewer@user:amy",
    ];
    let bench = Fixture::new(guarded_folders(), &tuples);
    assert_eq!(subjects(&bench, "folder:low#view@user"), "amy; tom");
}
