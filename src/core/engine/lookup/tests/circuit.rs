//! Tests the circuit of a lookup with shapes that the random companies lack, and how it meets pages, memory and time.

use super::{all_subjects, resource_lookup, subject_lookup};
use crate::engine::check::WalkTiming;
use crate::engine::lookup::*;
use crate::engine::testbed::{Fixture, and, any, computed, groups, in_graph, minus, qualified};
use crate::model::TimestampMs;

const TEAMS: usize = 400;
const PEOPLE: usize = 2 * TEAMS;
const VIEWERS: &str = "doc:plan#view@user";
const HOUR: u64 = 3_600_000;

type Links<'a> = &'a dyn Fn(usize) -> Vec<String>;

/// A document that its viewers may view if they are in its organization. `links` gives the relationships of each team.
fn company(links: impl Fn(usize) -> Vec<String>) -> Fixture {
    let schema = groups()
        .relation("direct", "user group#admitted")
        .relation("blocked", "user group#admitted")
        .permission("admitted", minus(computed("direct"), computed("blocked")))
        .definition("doc")
        .relation("org", "group")
        .relation("viewer", "group#member")
        .permission("view", and([computed("viewer"), any("org", "member")]));
    let of_team = |n| {
        let people = ["a", "b"].map(|who| format!("group:g{n}#member@user:{who}{n}"));
        people.into_iter().chain(links(n))
    };
    let texts = (0..TEAMS).flat_map(of_team).chain(["doc:plan#org@group:org".to_owned()]);
    Fixture { view: in_graph(texts.map(|text| qualified(&text))), ..Fixture::new(schema, &[]) }
}

fn in_org(team: usize) -> Vec<String> {
    vec![format!("doc:plan#viewer@group:g{team}#member"), format!("group:org#member@group:g{team}#member")]
}

/// The number of subjects, and the work for each.
fn cost(fixture: &Fixture, query: &str) -> (usize, u64) {
    let (mut lookup, mut found) = (subject_lookup(fixture, query, LookupBudget::default()).unwrap(), 0);
    while let Some(batch) = lookup.next_batch(&fixture.plan, &*fixture.view, &BatchContext::default()).unwrap() {
        found += batch.len();
    }
    (found, lookup.work() / found as u64)
}

#[test]
fn a_person_costs_little_however_the_teams_are_nested() {
    let next = |n: usize| format!("group:g{n}#member@group:g{}#member", (n + 1) % TEAMS);
    let shapes: [(&str, Links<'_>); 4] = [
        ("flat", &in_org),
        ("a chain", &|n| if n + 1 < TEAMS { vec![next(n)] } else { in_org(0) }),
        ("a ring", &|n| [in_org(n), vec![next(n)]].concat()),
        ("each contains all", &|n| [in_org(n), vec![format!("group:g{n}#member@group:org#member")]].concat()),
    ];
    for (shape, links) in shapes {
        let (found, work) = cost(&company(links), VIEWERS);
        assert!(found == PEOPLE && work < 30, "{shape}: {found} people, {work} for each");
    }
}

/// Every two teams contain each other, and the first of them blocks a person of the second.
#[test]
fn teams_that_can_block_teams_cost_little_too() {
    let fixture = company(|n| {
        let links = [("org", "direct", n), (&format!("g{n}"), "direct", n ^ 1)];
        let links = links.map(|(of, relation, to)| format!("group:{of}#{relation}@group:g{to}#admitted"));
        let blocked = (n % 2 == 0).then(|| format!("group:g{n}#blocked@user:a{n}"));
        links.into_iter().chain([format!("group:g{n}#direct@user:a{n}")]).chain(blocked).collect()
    });
    let (found, work) = cost(&fixture, "group:org#admitted@user");
    assert!(found == TEAMS / 2 && work < 120, "{found} people, {work} for each");
}

#[test]
fn a_first_page_reads_no_whole_circuit_and_a_long_list_is_charged_for_one() {
    let _timing = WalkTiming::never();
    let fixture = company(in_org);
    let sizes = [i64::MIN, LookupBudget::default().circuit_credit].map(|circuit_credit| {
        let bounds = LookupBudget { circuit_credit, ..LookupBudget::default() };
        let mut lookup = subject_lookup(&fixture, VIEWERS, bounds).unwrap();
        [2, 100].map(|limit| {
            let page = lookup.next_batch_up_to(&fixture.plan, &*fixture.view, &BatchContext::default(), limit);
            assert_eq!(page.unwrap().unwrap().len(), limit);
            (lookup.work(), lookup.seen_objects(), lookup.memory_bytes())
        })
    });
    let [[first_by_checks, by_checks], [first, long]] = sizes;
    assert_eq!(first, first_by_checks);
    assert!(
        long.0 < by_checks.0 / 2 && long.1 > by_checks.1 + PEOPLE && long.2 > by_checks.2 + 40 * PEOPLE,
        "{sizes:?}"
    );
}

/// The work of the first `limit` viewers: by checks alone, and with a circuit.
fn work_of_page(fixture: &Fixture, limit: usize) -> [u64; 2] {
    [i64::MIN, 0].map(|circuit_credit| {
        let bounds = LookupBudget { circuit_credit, batch_reads: u64::MAX, ..LookupBudget::default() };
        let mut lookup = subject_lookup(fixture, VIEWERS, bounds).unwrap();
        lookup.next_batch_up_to(&fixture.plan, &*fixture.view, &BatchContext::default(), limit).unwrap();
        lookup.work()
    })
}

/// Each check reads all teams of the organization. The circuit also reads their ten further people each.
#[test]
fn a_list_of_subjects_that_ends_early_costs_little_more_than_its_checks() {
    let _timing = WalkTiming::never();
    let with_viewers = |viewers: &dyn Fn(usize) -> Option<String>| {
        company(|n| {
            let people = (0..10).map(|person| format!("group:g{n}#member@user:p{n}-{person}"));
            people.chain([in_org(n).remove(1)]).chain(viewers(n)).collect()
        })
    };
    let everybody = with_viewers(&|n| Some(in_org(n).remove(0)));
    let one_team = with_viewers(&|n| (n == 0).then(|| in_org(n).remove(0)));
    let same_people = with_viewers(&|n| match n {
        0..100 => Some(format!("doc:plan#viewer@group:same{n}#member")),
        _ => Some(format!("group:same{}#member@user:a{}", n % 100, n / 100)),
    });
    let empty_groups = with_viewers(&|n| match n {
        0 => Some("doc:plan#viewer@group:a#member".to_owned()),
        1..9 => Some(format!("group:a#member@user:a{n}")),
        _ => Some(format!("doc:plan#viewer@group:empty{n}#member")),
    });
    for (fixture, limit) in [(&everybody, 10), (&one_team, 100), (&same_people, 100), (&empty_groups, 100)] {
        let [by_checks, short] = work_of_page(fixture, limit);
        assert!(short <= by_checks * 8 / 5, "{short} beside {by_checks}");
    }
}

/// One check reads all teams, and the other documents use its result. A batch may remember far less than a circuit would.
#[test]
fn a_short_list_of_resources_costs_no_more_than_its_checks() {
    let _timing = WalkTiming::never();
    let fixture = company(|n| {
        let links = [format!("doc:d{n}#viewer@group:g0#member"), format!("doc:d{n}#org@group:org")];
        in_org(n).into_iter().chain(links).collect()
    });
    let [by_checks, by_default] = [i64::MIN, -1].map(|circuit_credit| {
        let bounds = LookupBudget { circuit_credit, ..LookupBudget::default() };
        let mut lookup = resource_lookup(&fixture, "doc#view@user:a0", &fixture.check_context, 0, 0, bounds).unwrap();
        let batch_context = BatchContext { until_seen: Some(3 * TEAMS), ..BatchContext::default() };
        let found = lookup.next_batch(&fixture.plan, &*fixture.view, &batch_context, usize::MAX).unwrap().unwrap();
        (found.len(), lookup.work())
    });
    assert_eq!((by_default, by_checks.0), (by_checks, TEAMS + 1));
}

/// The limits suffice for the walk, but not for a circuit beside it.
#[test]
fn a_circuit_that_is_too_large_fails_no_lookup() {
    let bounds = LookupBudget { max_seen: PEOPLE, ..LookupBudget::default() };
    assert_eq!(all_subjects(&company(in_org), VIEWERS, bounds).unwrap().len(), PEOPLE);
}

/// The last team leaves the organization, or its person loses a membership of the organization, while the list is read.
#[test]
pub(super) fn what_expires_after_the_circuit_was_read_is_not_listed() {
    for ending in ["group:org#member@group:g99#member", "group:org#member@user:a99"] {
        for ends_at in [1_000, HOUR] {
            let fixture = company(|n| match n {
                99 => vec![in_org(n).remove(0), format!("{ending} until {ends_at}")],
                _ => in_org(n),
            });
            let mut lookup = subject_lookup(&fixture, VIEWERS, LookupBudget::default()).unwrap();
            let (mut batch_context, mut found) = (BatchContext::default(), 0);
            while let Some(batch) = lookup.next_batch(&fixture.plan, &*fixture.view, &batch_context).unwrap() {
                found += batch.len();
                batch_context.now = TimestampMs(ends_at).into();
            }
            assert_eq!(found, PEOPLE - 2, "{ending} until {ends_at}");
        }
    }
}
