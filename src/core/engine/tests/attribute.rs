//! Example tests of attributes (stored values of objects, which permissions compare): checks, lookups and their cost,
//! defaults, explanations and expansions.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::testbed::{Fixture, in_graph, object, qualified, relation_name, stored, subject, tuple, type_name};
use crate::engine::*;
use crate::model::{Decision, Error, ErrorCode, SuspendedSubjects, limits};
use crate::schema::{Schema, spicedb};
use crate::store::StoreError;

const DATA: [&str; 20] = [
    "user:ann#clearance@int:3",
    "user:ann#department@string:R=26D",
    "user:ann#admin@bool:true",
    "user:bob#clearance@int:1",
    "user:bob#department@string:R=26D",
    "user:eve#clearance@int:4",
    "user:eve#clearance@int:5",
    "team:red#clearance@int:9",
    "team:red#member@user:bob",
    "team:red#member@user:new",
    "doc:plan#reader@user:ann",
    "doc:plan#reader@user:eve",
    "doc:plan#reader@team:red#member",
    "doc:plan#level@int:2",
    "doc:plan#department@string:R=26D",
    "doc:memo#parent@doc:plan",
    "doc:memo#public@bool:true",
    "doc:bare#reader@user:ann",
    "doc:wide#reader@user:*",
    "doc:wide#level@int:3",
];

fn schema(top: &str) -> Schema {
    let text = format!(
        "use attributes
        caveat cleared(have int, need int) {{ have >= need }}
        caveat same(a string, b string) {{ a == b }}
        caveat sorted(numbers list<int>) {{ numbers == [-1, 9, 10] || size(numbers) >= 100 }}
        caveat among(one string, all list<string>) {{ one in all }}
        caveat is_secret(all list<string>) {{ \"secret\" in all }}
        definition user {{
            attribute clearance: int; attribute department: string; attribute admin: bool
            attribute units: set<string> = [\"guests\"]
        }}
        definition team {{ relation member: user; attribute clearance: int }}
        definition doc {{
            relation parent: doc
            relation reader: user | user:* | team#member
            relation listed: user
            attribute level: int
            attribute department: string
            attribute public: bool
            attribute numbers: set<int>
            attribute labels: set<string> = []
            attribute status: string = \"draft\"
            attribute shown: bool = true
            permission allowed = cleared(subject.clearance, level)
            permission top = {top}
        }}"
    );
    spicedb::parse(&text).unwrap_or_else(|error| panic!("{top}: {error}"))
}

fn bench_with(top: &str, more: &[String]) -> Fixture {
    let tuples = DATA.into_iter().chain(more.iter().map(String::as_str)).map(qualified);
    let check_context = CheckContext::default();
    let budget = Budget::default();
    Fixture { plan: Plan::new(Arc::new(schema(top))), view: stored(tuples), check_context, budget }
}

fn bench(top: &str) -> Fixture {
    bench_with(top, &[])
}

/// The users for whom `top` of a document is allowed.
fn who(bench: &Fixture, doc: &str) -> String {
    let users = ["ann", "bob", "eve", "new"].into_iter();
    users.filter(|user| bench.ask(&format!("doc:{doc}#top@user:{user}")).unwrap()).collect::<Vec<_>>().join(" ")
}

fn documents(bench: &Fixture, user: &str) -> Result<String, LookupError> {
    let resource_type = type_name("doc");
    let permission = relation_name("top");
    let query = ResourceQuery { resource_type, permission, subject: subject(&format!("user:{user}")) };
    let context = bench.check_context.clone();
    let bounds = LookupBudget::default();
    let mut lookup = ResourceLookup::new(&bench.plan, query, context, bench.check_context.now.earliest, 0, bounds)?;
    let mut all = Vec::new();
    while let Some(batch) = lookup.next_batch(&bench.plan, &*bench.view, &BatchContext::default(), usize::MAX)? {
        all.extend(batch.into_iter().map(|found| found.id.to_string()));
    }
    all.sort();
    // Stands for the objects that cannot be named.
    all.extend(lookup.is_of_known_objects().then(|| "…".to_owned()));
    Ok(all.join(" "))
}

fn users(bench: &Fixture, doc: &str) -> Result<String, LookupError> {
    let resource = object(&format!("doc:{doc}"));
    let permission = relation_name("top");
    let query = SubjectQuery { resource, permission, subject_type: type_name("user"), subject_relation: None };
    let mut lookup = SubjectLookup::new(&bench.plan, query, bench.check_context.clone(), LookupBudget::default())?;
    let mut all = Vec::new();
    while let Some(batch) = lookup.next_batch(&bench.plan, &*bench.view, &BatchContext::default())? {
        for found in batch {
            all.push(found.excluded.iter().fold(found.id.to_string(), |text, it| format!("{text}-{}", it.id)));
        }
    }
    all.sort();
    Ok(all.join(" "))
}

#[test]
fn a_call_compares_the_subject_of_the_query_behind_groups_and_arrows() {
    assert_eq!(who(&bench("reader & allowed & same(subject.department, department)"), "plan"), "ann");
    assert_eq!(who(&bench("parent->allowed"), "memo"), "ann");
    assert_eq!(who(&bench("reader + public"), "memo"), "ann bob eve new");
    assert_eq!(who(&bench(r#"same(subject.department, "R&D") & cleared(2, subject.clearance)"#), "none"), "bob");
}

#[test]
fn a_userset_has_no_attributes() {
    let bench = bench("allowed");
    bench.expect(&[("doc:plan#top@team:red", true), ("doc:plan#top@team:red#member", false)]);
    bench.expect(&[("doc:plan#top@user:bob", false), ("doc:plan#top@user:new", false)]);
}

#[test]
fn an_attribute_without_a_single_value_grants_nothing_and_still_excludes() {
    assert_eq!(who(&bench("reader & allowed"), "bare"), "");
    assert_eq!(who(&bench("reader - allowed"), "bare"), "");
    assert_eq!(who(&bench("reader - allowed"), "plan"), "bob");
    // Two exclusions do not turn the lack of a value into a grant.
    assert_eq!(who(&bench("reader - (reader - allowed)"), "plan"), "ann");
    assert_eq!(who(&bench("reader - subject.admin - public"), "plan"), "bob eve new");
    let torn = ["doc:plan#public@bool:true".to_owned(), "doc:plan#public@bool:false".to_owned()];
    assert_eq!(who(&bench_with("public", &torn), "plan"), "");
    assert_eq!(who(&bench_with("reader - public", &torn), "plan"), "");
}

#[test]
fn only_a_missing_value_of_the_request_makes_an_answer_conditional() {
    let asked = |json: &str, doc: &str| {
        bench("cleared(context.rank, level)").under(0, json).decide(&format!("doc:{doc}#top@user:bob"))
    };
    assert_eq!(asked("{}", "plan").unwrap(), "rank");
    assert_eq!(asked("{}", "bare").unwrap(), "denied");
    assert_eq!(asked(r#"{"rank":2}"#, "plan").unwrap(), "allowed");
    assert_eq!(asked(r#"{"rank":1,"have":9,"need":0,"level":0}"#, "plan").unwrap(), "denied");
    let error = Error::from(asked(r#"{"rank":"high"}"#, "plan").unwrap_err());
    assert!(error.code == ErrorCode::CaveatParameterType && error.message.contains("rank"), "{error}");
}

#[test]
fn a_set_reaches_its_caveat_as_a_sorted_list_of_limited_length() {
    let asked = |numbers: Vec<i64>| {
        let values: Vec<String> = numbers.iter().map(|number| format!("doc:plan#numbers@int:{number}")).collect();
        bench_with("sorted(numbers)", &values).ask("doc:plan#top@user:ann").unwrap()
    };
    let limit = limits::VALUES_PER_SET as i64;
    assert!(asked(vec![10, 9, -1]) && asked((0..limit).collect()));
    assert!(!asked(vec![9]) && !asked(Vec::new()) && !asked((0..=limit).collect()));
}

#[test]
fn a_version_with_another_type_does_not_read_the_values_of_the_active_one() {
    let text = "use attributes\ndefinition user {}\ndefinition doc {\nrelation reader: user\nattribute level: bool\n\
                permission top = reader - level\n}";
    let plan = Plan::beside(Arc::new(spicedb::parse(text).unwrap()), &schema("nil"));
    Fixture { plan, ..bench("nil") }.expect(&[("doc:plan#top@user:ann", false), ("doc:bare#top@user:ann", true)]);
}

#[test]
fn a_relation_or_an_index_leads_a_list_wherever_it_stands() {
    let cases = [
        ("allowed & reader", "plan wide"),
        ("cleared(subject.clearance, level) & (reader + public)", "plan wide"),
        ("public", "memo"),
        ("allowed & same(department, subject.department)", "plan"),
        (r#"same("R&D", department) + parent->top"#, "memo plan"),
        ("subject.admin & public", "memo"),
    ];
    for (top, expected) in cases {
        assert_eq!(documents(&bench(top), "ann").unwrap(), expected, "{top}");
    }
    let by_request = bench("same(department, context.unit)").under(0, r#"{"unit":"R&D"}"#);
    assert_eq!(documents(&by_request, "new").unwrap(), "plan");
    assert_eq!(documents(&bench("reader + subject.admin"), "bob").unwrap(), "plan wide");
}

#[test]
fn a_lookup_without_an_index_scans_the_known_objects_and_reports_it() {
    let cases = [
        ("listed + allowed", "ann", "plan wide …"),
        ("parent->allowed", "ann", "memo …"),
        ("reader + subject.admin", "ann", "bare memo plan wide …"),
        ("same(department, context.unit)", "ann", "plan …"),
        (r#"same(status, "draft") - reader"#, "ann", "memo …"),
        ("has(level)", "new", "plan wide …"),
        // Without a clearance, no object is worth a look.
        ("listed + allowed", "new", ""),
        (r#"same(status, "signed")"#, "ann", ""),
    ];
    for (top, user, expected) in cases {
        assert_eq!(documents(&bench(top), user).unwrap(), expected, "{top}");
    }
    // The parent is the resource of no relationship, and has its defaults all the same.
    let more = ["doc:child#parent@doc:blank", "doc:child#shown@bool:false"].map(String::from);
    assert_eq!(documents(&bench_with("shown + parent->top", &more), "ann").unwrap(), "bare child memo plan wide …");
    // A graph does not know all objects, so an edge passes the list on.
    let narrow = Fixture { view: in_graph(DATA.map(qualified)), ..bench("subject.admin") };
    assert!(matches!(documents(&narrow, "ann"), Err(LookupError::Store(StoreError::NotInMemory))));
    assert_eq!(documents(&narrow, "bob").unwrap(), "");
}

#[test]
fn a_list_of_known_objects_keeps_to_its_budget() {
    let bench = bench("subject.admin");
    let query = ResourceQuery {
        resource_type: type_name("doc"),
        permission: relation_name("top"),
        subject: subject("user:ann"),
    };
    let bounds = LookupBudget { max_reads: 8, ..LookupBudget::default() };
    let now = bench.check_context.now.earliest;
    let mut lookup = ResourceLookup::new(&bench.plan, query, bench.check_context.clone(), now, 0, bounds).unwrap();
    let first = lookup.next_batch(&bench.plan, &*bench.view, &BatchContext::default(), usize::MAX);
    assert!(matches!(first, Err(LookupError::ReadsExceeded { .. })), "{first:?}");
}

#[test]
fn a_value_in_a_set_leads_lists_in_both_directions() {
    let more = [
        "user:ann#units@string:R=26D",
        "user:ann#units@string:sales",
        "doc:bare#department@string:sales",
        "doc:wide#department@string:guests",
        "doc:memo#labels@string:secret",
        "doc:memo#labels@string:R=26D",
    ];
    // A graph has indexes, and nothing else.
    let narrow = |top: &str| Fixture { view: in_graph(DATA.into_iter().chain(more).map(qualified)), ..bench(top) };
    let cases = [
        ("among(department, subject.units)", "ann", "bare plan"),
        ("among(department, subject.units)", "new", "wide"),
        ("among(subject.department, labels)", "bob", "memo"),
        (r#"among(department, ["sales", "guests", "sales"])"#, "new", "bare wide"),
        ("is_secret(labels)", "new", "memo"),
        // The first operand cannot lead for her, and another can.
        ("(reader + subject.admin) & allowed & among(department, subject.units)", "ann", "plan"),
        ("shown & is_secret(labels)", "ann", "memo"),
    ];
    for (top, user, expected) in cases {
        assert_eq!(documents(&narrow(top), user).unwrap(), expected, "{top}");
    }
    let by_request = narrow("among(department, context.units)").under(0, r#"{"units":["sales"]}"#);
    assert_eq!(documents(&by_request, "new").unwrap(), "bare");
    assert_eq!(users(&narrow("among(department, subject.units)"), "plan").unwrap(), "ann");
    assert_eq!(users(&narrow("among(subject.department, labels)"), "memo").unwrap(), "ann bob");
    assert_eq!(
        users(&bench_with("among(department, subject.units)", &more.map(String::from)), "wide").unwrap(),
        "*-ann"
    );
}

#[test]
fn a_default_applies_only_where_nothing_is_stored() {
    let all = "ann bob eve new";
    let cases: [(&str, &[&str], &str); 11] = [
        ("reader - is_secret(labels)", &[], all),
        ("reader - is_secret(labels)", &["labels@string:secret"], ""),
        ("reader - is_secret(labels)", &["labels@string:=unknown"], ""),
        ("reader - is_secret(labels)", &["labels@string:open", "labels@string:=unknown"], ""),
        (r#"same(status, "draft")"#, &[], all),
        (r#"same(status, "draft")"#, &["status@string:signed"], ""),
        (r#"same(status, "draft")"#, &["status@string:draft", "status@string:signed"], ""),
        (r#"same(status, "draft")"#, &["status@string:=unknown"], ""),
        ("shown", &[], all),
        ("shown", &["shown@bool:false"], ""),
        ("shown", &["shown@bool:false", "shown@bool:true"], ""),
    ];
    for (top, values, expected) in cases {
        let more: Vec<String> = values.iter().map(|value| format!("doc:plan#{value}")).collect();
        assert_eq!(who(&bench_with(top, &more), "plan"), expected, "{top} {values:?}");
    }
    let of_subject = bench(r#"among("guests", subject.units)"#);
    of_subject.expect(&[("doc:plan#top@user:new", true), ("doc:plan#top@team:red", false)]);
    of_subject.expect(&[("doc:plan#top@team:red#member", false)]);
}

#[test]
fn has_tests_whether_a_value_is_stored() {
    // Whether it grants, and whether it excludes.
    let cases: [(&str, &[&str], [bool; 2]); 7] = [
        ("status", &[], [false, false]),
        ("status", &["string:draft"], [true, true]),
        ("status", &["string:draft", "string:signed"], [false, true]),
        ("status", &["string:=unknown"], [false, true]),
        ("labels", &[], [false, false]),
        ("labels", &["string:a", "string:b"], [true, true]),
        ("public", &["bool:false"], [true, true]),
    ];
    for (name, values, [grants, excludes]) in cases {
        let more: Vec<String> = values.iter().map(|value| format!("doc:bare#{name}@{value}")).collect();
        let asked = |top: String| bench_with(&top, &more).ask("doc:bare#top@user:ann").unwrap();
        assert_eq!(
            [asked(format!("has({name})")), !asked(format!("reader - has({name})"))],
            [grants, excludes],
            "{more:?}"
        );
    }
    assert_eq!(who(&bench("has(subject.clearance)"), "plan"), "ann bob");
    assert_eq!(users(&bench("reader - has(subject.clearance)"), "wide").unwrap(), "*-ann-bob-eve");
}

#[test]
fn everybodys_attribute_is_read_only_where_no_name_and_no_index_leads() {
    // A graph refuses to scan a whole relation.
    let narrow = |top: &str| Fixture { view: in_graph(DATA.map(qualified)), ..bench(top) };
    assert_eq!(users(&narrow("allowed & (reader + public)"), "plan").unwrap(), "ann");
    assert_eq!(users(&narrow("reader - allowed"), "plan").unwrap(), "bob");
    assert_eq!(users(&narrow("allowed & same(subject.department, department)"), "plan").unwrap(), "ann");
    assert_eq!(users(&narrow("subject.admin + public"), "memo").unwrap(), "* ann");
    assert!(users(&narrow("reader & allowed"), "wide").is_err());
    assert_eq!(users(&bench("reader & allowed"), "wide").unwrap(), "ann");
    assert_eq!(users(&bench("reader - allowed"), "wide").unwrap(), "bob");
    assert_eq!(users(&bench("public - subject.admin"), "memo").unwrap(), "*-ann");
}

#[test]
fn a_list_reads_the_attributes_of_its_subject_once() {
    let bench = bench("allowed");
    let item = |doc: &str| CheckItem {
        resource: object(doc),
        permission: relation_name("top"),
        subject: subject("user:ann"),
        context: bench.check_context.context.clone(),
    };
    let items = [item("doc:plan"), item("doc:wide")];
    let outcomes =
        check_bulk(&bench.plan, &*bench.view, &items, bench.check_context.now, &SuspendedSubjects::NONE, &bench.budget);
    let outcomes: Vec<_> = outcomes.into_iter().map(|it| it.map(|it| (it.decision, it.reads)).unwrap()).collect();
    assert_eq!(outcomes, [(Decision::Allowed, 2), (Decision::Allowed, 1)]);
}

#[test]
fn an_explanation_names_the_values() {
    let explained = |top: &str, query: &str| {
        let bench = bench_with(top, &["doc:wide#status@string:=unknown".to_owned()]);
        let key = tuple(query);
        let context = bench.check_context.context.clone();
        let item = CheckItem { resource: key.resource, permission: key.relation, subject: key.subject, context };
        let now = bench.check_context.now;
        let explanation_limits = ExplanationLimits { nodes: 100, bytes: 1 << 20 };
        let (_, explanation) =
            explain(&bench.plan, &*bench.view, &item, now, &SuspendedSubjects::NONE, &bench.budget, explanation_limits)
                .unwrap();
        let mut text = String::new();
        for step in &explanation.root.steps {
            step.tuple.iter().for_each(|tuple| writeln!(text, "{}", tuple.key).unwrap());
            step.call.iter().for_each(|call| writeln!(text, "{call}").unwrap());
        }
        text
    };
    assert_eq!(
        explained("cleared(subject.clearance, level)", "doc:plan#top@user:eve"),
        "user:eve#clearance@int:4\nuser:eve#clearance@int:5\ndoc:plan#level@int:2\ncleared(subject.clearance, level): \
         unknown, so it counts as false (subject.clearance has more than one value: 4, 5, level is 2)\n"
    );
    assert_eq!(
        explained("reader - same(subject.department, department)", "doc:bare#top@user:ann"),
        "user:ann#department@string:R=26D\nsame(subject.department, department): unknown, so it counts as true \
         (subject.department is \"R&D\", department is not stored)\n"
    );
    let draft = r#"same(status, "draft")"#;
    assert!(explained(draft, "doc:bare#top@user:ann").ends_with("true (status is \"draft\" by default)\n"));
    assert!(explained(draft, "doc:wide#top@user:ann").ends_with("false (status could not be read from its source)\n"));
    assert_eq!(explained("has(status)", "doc:bare#top@user:ann"), "has(status): false (status is not stored)\n");
}

#[test]
fn a_tree_leaves_calls_out() {
    let tree = |top: &str| {
        let bench = bench(top);
        let now = bench.check_context.now.earliest;
        let cancel_token = CancelToken::default();
        expand(
            &bench.plan,
            &*bench.view,
            &object("doc:bare"),
            &relation_name("top"),
            now,
            &SuspendedSubjects::NONE,
            &cancel_token,
        )
        .unwrap()
        .body
    };
    let ExpandedBody::Union(reader) = tree("reader") else { panic!("a permission shows an operator") };
    assert_eq!(tree("reader + public"), ExpandedBody::Union(reader.clone()));
    assert_eq!(tree("allowed & reader & (public + subject.admin)"), ExpandedBody::Intersection(reader.clone()));
    assert_eq!(tree("reader - public"), ExpandedBody::Exclusion(reader));
}

#[test]
#[ignore = "a measurement"]
fn the_cost_of_caveat_calls_in_the_engine() {
    let facts = ["reader@user:ann", "listed@user:ann", "level@int:3", "department@string:R=26D"];
    let facts: Vec<String> = (0..1000).flat_map(|id| facts.map(|fact| format!("doc:d{id}#{fact}"))).collect();
    let view = in_graph(DATA.into_iter().chain(facts.iter().map(String::as_str)).map(qualified));
    let one = "reader & cleared(subject.clearance, level)";
    let tops = ["reader", "reader & listed", one, &format!("{one} & same(subject.department, department)")];
    let mut variants = tops.map(|top| (top, Fixture { view: Arc::clone(&view), ..bench(top) }, [Duration::MAX; 2]));
    // The variants take turns, and the fastest round of each is the one that the machine has disturbed least.
    for _ in 0..200 {
        for (_, bench, [check, list]) in &mut variants {
            let begin = Instant::now();
            (0..100).for_each(|_| assert!(bench.ask("doc:d1#top@user:ann").unwrap()));
            let checked = Instant::now();
            assert!(documents(bench, "ann").unwrap().split(' ').count() >= 1000);
            (*check, *list) = (((checked - begin) / 100).min(*check), checked.elapsed().min(*list));
        }
    }
    for (top, _, [check, list]) in variants {
        println!("{top}: a check {check:?}, a list of 1,000 {list:?}");
    }
}
