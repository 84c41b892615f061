//! Counts the work of pages: of the first page of a long list, and of pages that go to three nodes in turn.

use std::ops::ControlFlow;
use std::sync::Arc;

use super::{resource_lookup, subject_lookup};
use crate::engine::lookup::*;
use crate::engine::testbed::{Fixture, SchemaText, any, computed, in_graph, minus, or, qualified};
use crate::model::{ObjectId, ObjectRef, Qualifiers, RelationName, TimestampMs, TupleFilter, TupleKey};
use crate::store::{StoreError, SubjectRow, TupleReader, TupleRow};

fn documents(tuples: impl IntoIterator<Item = String>) -> Fixture {
    let schema = SchemaText::with_users()
        .definition("group")
        .relation("member", "user group#member")
        .definition("folder")
        .relation("parent", "folder")
        .relation("viewer", "user")
        .permission("read", or([computed("viewer"), any("parent", "read")]))
        .definition("doc")
        .relation("parent", "folder")
        .relation("viewer", "user user:* group#member")
        .relation("banned", "user")
        .permission("read", or([computed("viewer"), any("parent", "read")]))
        .permission("view", minus(computed("read"), computed("banned")));
    let mut fixture = Fixture::new(schema, &[]);
    fixture.view = in_graph(tuples.into_iter().map(|text| qualified(&text)));
    fixture
}

/// The ways to the document `n` for tom: by name, as a public one, through a group, a folder, a subfolder and a chain of folders.
fn ways(n: usize) -> [Vec<String>; 6] {
    let top = "folder:f0#viewer@user:tom".to_owned();
    [
        vec![format!("doc:d{n}#viewer@user:tom")],
        vec![format!("doc:d{n}#viewer@user:*")],
        vec![format!("doc:d{n}#viewer@group:g{n}#member"), format!("group:g{n}#member@user:tom")],
        vec![format!("doc:d{n}#parent@folder:f0"), top.clone()],
        vec![format!("doc:d{n}#parent@folder:s{n}"), format!("folder:s{n}#parent@folder:f0"), top.clone()],
        vec![format!("doc:d{n}#parent@folder:f{n}"), format!("folder:f{}#parent@folder:f{n}", n + 1), top],
    ]
}

fn resource_page(fixture: &Fixture, lookup: &mut ResourceLookup, size: usize) -> Vec<FoundResource> {
    let (plan, view, context) = (&fixture.plan, &*fixture.view, BatchContext::default());
    let mut page = Vec::new();
    while page.len() < size
        && let Some(batch) = lookup.next_batch(plan, view, &context, size - page.len()).unwrap()
    {
        page.extend(batch);
    }
    page
}

fn subject_page(fixture: &Fixture, lookup: &mut SubjectLookup, size: usize) -> Vec<FoundSubject> {
    let (plan, view, context) = (&fixture.plan, &*fixture.view, BatchContext::default());
    let mut page = Vec::new();
    while page.len() < size
        && let Some(batch) = lookup.next_batch_up_to(plan, view, &context, size - page.len()).unwrap()
    {
        page.extend(batch);
    }
    page
}

fn documents_of_tom(fixture: &Fixture, position: u64, bounds: LookupBudget) -> ResourceLookup {
    resource_lookup(fixture, "doc#view@user:tom", &fixture.check_context, 0, position, bounds).unwrap()
}

#[test]
fn the_first_page_costs_the_same_in_a_list_of_any_length() {
    for way in 0..6 {
        let work = |length: usize| {
            let tuples: std::collections::BTreeSet<_> = (0..length).flat_map(|n| ways(n)[way].clone()).collect();
            let fixture = documents(tuples);
            let mut lookup = documents_of_tom(&fixture, 0, LookupBudget::default());
            assert_eq!(resource_page(&fixture, &mut lookup, 20).len(), 20);
            lookup.work() + lookup.seen_objects() as u64
        };
        let (short, long) = (work(200), work(2_000));
        assert!(short == long && long < 600, "way {way}: {short} and {long}");
    }
}

/// Ends each piece of a scan early, as a store with many deleted rows does.
struct SmallPieces(Arc<dyn TupleReader>);

impl TupleReader for SmallPieces {
    fn lookup(&self, key: &TupleKey) -> Result<Option<Qualifiers>, StoreError> {
        self.0.lookup(key)
    }

    fn subjects(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.0.subjects(resource, relation, visit)
    }

    fn scan_some(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError> {
        self.0.scan_some(filter, after, rows.min(7), visit)
    }
}

#[test]
fn the_order_does_not_depend_on_the_pieces_of_a_scan() {
    let tuples: std::collections::BTreeSet<_> = (0..1_000).flat_map(|n| ways(n)[n % 5].clone()).collect();
    let mut fixture = documents(tuples);
    let in_both_orders = |fixture: &Fixture| {
        [WalkOrder::BreadthFirst, WalkOrder::DepthFirst].map(|order| {
            let mut lookup = documents_of_tom(fixture, 0, LookupBudget::default()).in_order(&fixture.plan, order);
            resource_page(fixture, &mut lookup, usize::MAX)
        })
    };
    let usual = in_both_orders(&fixture);
    fixture.view = Arc::new(SmallPieces(Arc::clone(&fixture.view)));
    assert!(usual.iter().all(|found| found.len() == 1_000) && in_both_orders(&fixture) == usual);
}

const PAGE: usize = 10;

/// Tom's documents in pages that go to `nodes` in turn, and the work of all pages. Each page looks one result ahead.
fn resources_in_turn(fixture: &Fixture, nodes: usize) -> (Vec<FoundResource>, u64) {
    let mut kept: Vec<Option<ResourceLookup>> = (0..nodes).map(|_| None).collect();
    let (mut all, mut work) = (Vec::<FoundResource>::new(), 0);
    for node in (0..nodes).cycle() {
        let lookup = documents_of_tom(fixture, all.last().map_or(0, |last| last.position), LookupBudget::default());
        let mut lookup = kept[node].take().into_iter().fold(lookup, ResourceLookup::continuing);
        let before = lookup.work();
        let mut page = resource_page(fixture, &mut lookup, PAGE + 1);
        work += lookup.work() - before;
        let ahead = page.split_off(page.len().min(PAGE));
        all.extend(page);
        let Some(ahead) = ahead.first() else { break };
        lookup.put_back(ahead);
        kept[node] = Some(lookup);
    }
    (all, work)
}

/// The same for the subjects of a document. Everything expires at the time 100, which comes before the page `expiry`.
fn subjects_in_turn(fixture: &Fixture, nodes: usize, exceptions: bool, expiry: usize) -> (Vec<FoundSubject>, u64) {
    let mut kept: Vec<Option<SubjectLookup>> = (0..nodes).map(|_| None).collect();
    let (mut all, mut work) = (Vec::<FoundSubject>::new(), 0);
    for (number, node) in (0..nodes).cycle().enumerate() {
        let lookup = subject_lookup(fixture, "doc:d#view@user", LookupBudget::default()).unwrap();
        let lookup = lookup.collecting_exceptions(exceptions);
        let lookup = match all.last() {
            None => lookup,
            Some(FoundSubject { position: Some(at), .. }) => lookup.after_position(&fixture.plan, TimestampMs(0), *at),
            Some(last) => lookup.after_id(last.id.clone()),
        };
        let mut lookup = kept[node].take().into_iter().fold(lookup, SubjectLookup::continuing);
        let before = lookup.work();
        let later = BatchContext { now: TimestampMs(100 * u64::from(number >= expiry)).into(), ..Default::default() };
        let first = lookup.next_batch_up_to(&fixture.plan, &*fixture.view, &later, 1).unwrap();
        let mut page = first.unwrap_or_default();
        page.extend(subject_page(fixture, &mut lookup, PAGE + 1 - page.len()));
        work += lookup.work() - before;
        let ahead = page.split_off(page.len().min(PAGE));
        all.extend(page);
        let Some(ahead) = ahead.first() else { break };
        lookup.put_back(ahead);
        kept[node] = (!lookup.is_over()).then_some(lookup);
    }
    (all, work)
}

#[test]
fn each_of_three_nodes_walks_the_resources_once() {
    let bans = (0..1_000).step_by(7).map(|n| format!("doc:d{n}#banned@user:tom"));
    let tuples: std::collections::BTreeSet<_> = (0..1_000).flat_map(|n| ways(n)[n % 5].clone()).chain(bans).collect();
    let fixture = documents(tuples);
    let whole = resource_page(&fixture, &mut documents_of_tom(&fixture, 0, LookupBudget::default()), usize::MAX);
    let [(at_one, work_of_one), (at_three, work)] = [1, 3].map(|nodes| resources_in_turn(&fixture, nodes));
    assert!(whole.len() == 857 && at_one == whole && at_three == whole);
    assert!(work <= 3 * work_of_one, "{work} instead of {work_of_one}");
}

#[test]
fn each_of_three_nodes_walks_the_subjects_once() {
    let named = || {
        let viewers = (0..500).map(|n| format!("doc:d#viewer@user:u{n:03}"));
        viewers.chain((0..600).step_by(7).map(|n| format!("doc:d#banned@user:u{n:03}")))
    };
    for (wildcard, exceptions) in
        [(None, true), (Some("doc:d#viewer@user:*"), true), (Some("doc:d#viewer@user:*"), false)]
    {
        let fixture = documents(named().chain(wildcard.map(String::from)));
        let lookup = subject_lookup(&fixture, "doc:d#view@user", LookupBudget::default()).unwrap();
        let whole = subject_page(&fixture, &mut lookup.collecting_exceptions(exceptions), usize::MAX);
        let [(at_one, work_of_one), (at_three, work)] =
            [1, 3].map(|nodes| subjects_in_turn(&fixture, nodes, exceptions, usize::MAX));
        assert!(whole.len() >= 428 && at_one == whole && at_three == whole, "{wildcard:?} {exceptions}");
        assert!(work <= 3 * work_of_one, "{wildcard:?} {exceptions}: {work} instead of {work_of_one}");
    }

    // The first page has a wildcard. The other nodes begin their walks after it has expired.
    let fixture = documents(named().chain(["doc:d#viewer@user:* until 100".to_owned()]));
    let named = (0..500).filter(|n| n % 7 != 0).map(|n| ObjectId::new(&format!("u{n:03}")).unwrap());
    let found = subjects_in_turn(&fixture, 3, true, 1).0;
    assert!(found.into_iter().map(|found| found.id).eq(named));
}
