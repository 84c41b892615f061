//! Counts the work of every kind of list in a random [`Company`], and in one of four times the size. Work may grow at most twice as
//! fast as the data plus the answer.

use proptest::prelude::*;

use super::company::{ADMINISTRATOR, Company};
use super::{advance_resources, advance_subjects, resource_lookup, subject_lookup};
use crate::engine::check::WalkTiming;
use crate::engine::lookup::*;
use crate::engine::testbed::Fixture;
use crate::model::{Decision, ObjectId};

const TEAMS: usize = 24;
const GROWTH: usize = 4;
/// So much work for each relationship and result always counts as linear.
const LINEAR_WORK: f64 = 6.0;
/// The results on a page that continues the walk of the previous page, as on one node.
const PAGE: usize = 5;
/// The pages of a list whose every page repeats the walk, as on different nodes.
const REPEATED_WALKS: usize = 2;

const WHOLE: (usize, bool) = (usize::MAX, false);

type Answer = Vec<(ObjectId, Decision, Vec<ExcludedSubject>)>;

/// The batches of the service, scaled down to these sizes.
fn bounds(circuit_credit: i64) -> LookupBudget {
    LookupBudget { batch_results: 4, batch_reads: 400, circuit_credit, ..LookupBudget::default() }
}

/// The answer to a query of resources or subjects, read in pages of `limit`, and its work.
fn list(fixture: &Fixture, query: &str, (limit, keeps_walk): (usize, bool), bounds: LookupBudget) -> (Answer, u64) {
    let Fixture { plan, view, check_context, .. } = fixture;
    let (now, batch_context) = (check_context.now.earliest, BatchContext::default());
    let (mut answer, mut work, mut position) = (Answer::new(), 0, None);
    let (mut of_subjects, mut of_resources) = (None, None);
    loop {
        let end = answer.len().saturating_add(limit);
        if query.split('#').next().is_some_and(|resource| resource.contains(':')) {
            let lookup = subject_lookup(fixture, query, bounds).unwrap();
            let mut lookup = match (answer.last(), position) {
                (None, _) => lookup,
                (Some(_), Some(position)) => lookup.after_position(plan, now, position),
                (Some((id, ..)), None) => lookup.after_id(id.clone()),
            };
            if let Some(previous) = of_subjects.take() {
                lookup = lookup.continuing(previous);
            }
            let before = lookup.work();
            while answer.len() < end
                && let Some(batch) =
                    advance_subjects(&mut lookup, (plan, &**view), &batch_context, end - answer.len()).unwrap()
            {
                position = batch.last().map_or(position, |last| last.position);
                answer.extend(batch.into_iter().map(|found| (found.id, found.decision, found.excluded)));
            }
            work += lookup.work() - before;
            of_subjects = keeps_walk.then_some(lookup);
        } else {
            let mut lookup =
                resource_lookup(fixture, query, check_context, now.0, position.unwrap_or(0), bounds).unwrap();
            if let Some(previous) = of_resources.take() {
                lookup = lookup.continuing(previous);
            }
            let before = lookup.work();
            while answer.len() < end
                && let Some(batch) =
                    advance_resources(&mut lookup, (plan, &**view), &batch_context, end - answer.len()).unwrap()
            {
                position = batch.last().map(|last| last.position).or(position);
                answer.extend(batch.into_iter().map(|found| (found.id, found.decision, Vec::new())));
            }
            work += lookup.work() - before;
            of_resources = keeps_walk.then_some(lookup);
        }
        if answer.len() < end {
            return (answer, work);
        }
    }
}

/// The size of the data plus the answer, and the work of the list: whole, in small pages, and in pages that repeat the walk.
fn measure((fixture, relationships): &(Fixture, usize), query: &str, bounds: LookupBudget) -> (f64, [f64; 3]) {
    let (whole, work) = list(fixture, query, WHOLE, bounds);
    let in_pages = |pages: (usize, bool)| {
        let (paged, work) = list(fixture, query, pages, bounds);
        assert_eq!(paged, whole, "{query} in pages of {pages:?}");
        work as f64
    };
    let repeated = in_pages((whole.len() / REPEATED_WALKS + 1, false)) / REPEATED_WALKS as f64;
    ((relationships + whole.len()) as f64, [work as f64, in_pages((PAGE, true)), repeated])
}

fn queries(company: &Company) -> [String; 6] {
    let employee = format!("user:u{}-1", company.number("employee", 0, TEAMS));
    [
        "doc:all#view@user".to_owned(),
        ["org:acme#enter@user", "team:t0#access@user", "doc:d9#view@user"][company.number("subjects", 0, 3)].to_owned(),
        "doc:all#view@team#member".to_owned(),
        format!("doc#view@{ADMINISTRATOR}"),
        format!("{}@{employee}", ["doc#view", "folder#open", "team#access"][company.number("resources", 0, 3)]),
        "doc#view@team:t5#member".to_owned(),
    ]
}

pub(super) fn assert_circuits_agree_with_checks(seed: u64) {
    let company = Company { seed };
    let (fixture, _) = company.fixture(TEAMS);
    for query in queries(&company) {
        let [by_checks, by_circuit] =
            [i64::MIN, i64::MAX].map(|credit| list(&fixture, &query, WHOLE, bounds(credit)).0);
        assert_eq!(by_circuit, by_checks, "seed {seed}: {query} with {:?}", company.permissions());
    }
}

/// Returns the first list whose work grows too fast. Panics on a wrong answer.
///
/// Work grows faster while checks pay for a circuit, but that happens once. So a list fails only if it also grows too fast towards
/// a third size.
fn too_expensive(seed: u64, circuit_credit: i64) -> Option<String> {
    let company = Company { seed };
    let sizes = [TEAMS, GROWTH * TEAMS].map(|teams| company.fixture(teams));
    assert_circuits_agree_with_checks(seed);
    queries(&company).into_iter().find_map(|query| {
        let shown = format!("seed {seed}: {query} with {:?}", company.permissions());
        let measured = |size| measure(size, &query, bounds(circuit_credit));
        let is_too_fast = |(size, work): (f64, [f64; 3]), (larger_size, larger_work): (f64, [f64; 3])| {
            (0..3).any(|how| larger_work[how] > 2.0 * larger_size / size * work[how].max(LINEAR_WORK * size))
        };
        let [small, large] = sizes.each_ref().map(measured);
        let largest = is_too_fast(small, large)
            .then(|| measure(&company.fixture(GROWTH * GROWTH * TEAMS), &query, bounds(circuit_credit)))?;
        is_too_fast(large, largest).then(|| format!("from {small:?} over {large:?} to {largest:?}: {shown}"))
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn work_grows_with_the_data_and_the_answer(seed: u64) {
        prop_assert_eq!(too_expensive(seed, LookupBudget::default().circuit_credit), None);
    }
}

#[test]
fn checks_alone_grow_too_fast() {
    let _timing = WalkTiming::never();
    assert!((0..20).any(|seed| too_expensive(seed, i64::MIN).is_some()));
}
