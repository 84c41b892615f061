//! Benchmarks the in-memory relationship graph with a million relationships: the memory per relationship, the speed of
//! loading and writing, and the cost of a look-up, a check and a list.
//!
//! `cargo bench --bench graph`, or with a part of a name behind `--`.

use std::hint::black_box;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use criterion::{BatchSize, Criterion, criterion_group, criterion_main};
use quorate_core::caveat::CaveatContext;
use quorate_core::enforcement::EnforcementPoint;
use quorate_core::engine::{
    BatchContext, Budget, CheckContext, LookupBudget, Plan, ResourceLookup, ResourceQuery, SubjectLookup, SubjectQuery,
    check,
};
use quorate_core::graph::{GraphRevision, GraphView, GraphWriter, RelationSet};
use quorate_core::model::{
    Decision, ObjectRef, RelationName, Revision, SubjectRef, TimestampMs, Tuple, TupleKey, TypeName,
};
use quorate_core::schema::spicedb;
use quorate_core::store::TupleReader;

const DOCUMENTS: u64 = 95_000;
const VIEWERS: u64 = 10;
const USERS: u64 = 20_000;
/// Viewers of the wide document, and documents that one user may view.
const WIDE: u64 = 1_000;
/// Queries that are asked again and again.
const FEW: usize = 64;
const GROUPS: u64 = 81;

const SCHEMA: &str = "
definition user {}
definition group { relation member: user | group#member }
definition folder { relation viewer: user }
definition doc {
    relation parent: folder
    relation viewer: user | group#member
    relation banned: user
    permission view = viewer + parent->viewer
    permission read = view - banned
}
";

fn object(object_type: &str, id: &str) -> ObjectRef {
    ObjectRef::new(object_type, id).expect("a valid name")
}

fn relation(name: &str) -> RelationName {
    RelationName::new(name).expect("a valid name")
}

fn subject(object_type: &str, id: &str, of: &str) -> SubjectRef {
    SubjectRef::new(object_type, id, of).expect("a valid name")
}

fn tuple(resource: ObjectRef, name: &str, subject: SubjectRef) -> Tuple {
    Tuple::unqualified(TupleKey { resource, relation: relation(name), subject })
}

fn document(number: u64) -> ObjectRef {
    object("doc", &format!("f{number:08}"))
}

/// A viewer of a document, or with `off` 1 a subject that is no viewer.
fn viewer(document: u64, viewer: u64, off: u64) -> SubjectRef {
    subject("user", &format!("u{:06}", (document * 7_919 + viewer * (USERS / VIEWERS) + off) % USERS), "")
}

/// All relationships in the order of a store: by resource.
fn tuples() -> Vec<Tuple> {
    let flat = (0..DOCUMENTS).flat_map(|number| {
        let viewers = (0..VIEWERS).map(move |at| tuple(document(number), "viewer", viewer(number, at, 0)));
        let folder = subject("folder", &format!("o{:06}", number % 9_973), "");
        viewers.chain([tuple(document(number), "parent", folder)])
    });
    let many = (0..WIDE).map(|at| tuple(object("doc", &format!("many{at:04}")), "viewer", subject("user", "many", "")));
    let wide = (0..WIDE).map(|at| tuple(object("doc", "wide"), "viewer", subject("user", &format!("w{at:04}"), "")));
    let inner = |at| subject("group", &format!("g{at:02}"), "member");
    let groups = (0..GROUPS).map(|at| tuple(object("group", "top"), "member", inner(at)));
    let ends = [
        tuple(object("group", "g80"), "member", subject("user", "deep", "")),
        tuple(object("doc", "hung"), "viewer", subject("group", "top", "member")),
    ];
    let mut all: Vec<Tuple> = flat.chain(many).chain(wide).chain(groups).chain(ends).collect();
    all.sort_by_cached_key(|tuple| tuple.key.to_string());
    all
}

struct World {
    writer: GraphWriter,
    reached: GraphRevision,
    plan: Plan,
    at: u64,
}

impl World {
    fn view(&self) -> GraphView {
        self.writer.graph().view(Revision::new(self.at)).expect("it is the latest")
    }

    fn publish(&mut self) {
        self.writer.publish(Revision::new(self.at));
        self.reached.advance(Revision::new(self.at));
    }
}

fn rate(count: usize, took: Duration) -> f64 {
    count as f64 / took.as_secs_f64() / 1e6
}

fn filled() -> World {
    let all = tuples();
    let reached = GraphRevision::default();
    let mut writer = GraphWriter::new(RelationSet::all(), reached.clone());
    let begin = Instant::now();
    for tuple in &all {
        writer.load(Revision::new(1), tuple).expect("there are numbers for them");
    }
    writer.pack();
    let took = begin.elapsed();
    let size = writer.size();
    let each = |bytes: usize| bytes as f64 / size.relationships as f64;
    println!(
        "{} relationships, {} ids: {:.1} bytes each, {:.1} with ids and their texts",
        size.relationships,
        size.ids,
        each(size.relationship_bytes),
        each(size.bytes),
    );
    println!("filled with {:.2} million/s", rate(all.len(), took));
    let schema = spicedb::parse(SCHEMA).expect("a valid schema");
    let mut world = World { writer, reached, plan: Plan::new(Arc::new(schema)), at: 1 };
    world.publish();
    world
}

fn benches(criterion: &mut Criterion) {
    let mut world = filled();
    let view = world.view();
    let mut numbers = (0..DOCUMENTS).cycle().step_by(7_919);
    let mut flat = |off| {
        let number = numbers.next().expect("it never ends");
        (document(number), viewer(number, number % VIEWERS, off))
    };
    let mut group = criterion.benchmark_group("graph");
    group.measurement_time(Duration::from_secs(2)).warm_up_time(Duration::from_millis(500)).sample_size(20);
    for (name, off) in [("probe, there", 0), ("probe, not there", 1)] {
        let viewer = relation("viewer");
        let key = |(resource, subject)| TupleKey { resource, relation: viewer.clone(), subject };
        group.bench_function(name, |b| {
            b.iter_batched_ref(
                || key(flat(off)),
                |key| assert_eq!(view.lookup(key).expect("it is held").is_some(), off == 0),
                BatchSize::LargeInput,
            );
        });
    }
    let viewer_relation = relation("viewer");
    group.bench_function("10 subjects", |b| {
        b.iter_batched_ref(
            || flat(0).0,
            |document| {
                let mut found = 0;
                let visit = &mut |row: quorate_core::store::SubjectRow<'_>| {
                    found += row.subject_id.len();
                    ControlFlow::Continue(())
                };
                view.subjects(document, &viewer_relation, visit).expect("it is held");
                assert!(found > 0);
            },
            BatchSize::LargeInput,
        );
    });
    let check_context = CheckContext::without_suspensions(TimestampMs(0), CaveatContext::new());
    let decide = |resource: &ObjectRef, permission: &RelationName, subject: &SubjectRef| {
        let outcome = check(&world.plan, &view, resource, permission, subject, &check_context, &Budget::default())
            .expect("it ends");
        outcome.decision == Decision::Allowed
    };
    for (name, permission, off) in
        [("check, direct", "view", 0), ("check, denied", "view", 1), ("check, but not banned", "read", 0)]
    {
        let permission = relation(permission);
        group.bench_function(name, |b| {
            b.iter_batched_ref(
                || flat(off),
                |(document, who)| assert_eq!(decide(document, &permission, who), off == 0),
                BatchSize::LargeInput,
            );
        });
    }
    // The same few queries again, whose data the processor's caches hold: what it computes, without waits for memory.
    let few: Vec<_> = (0..FEW).map(|_| flat(0)).collect();
    let key = |(resource, subject)| TupleKey { resource, relation: viewer_relation.clone(), subject };
    let keys: Vec<_> = few.iter().cloned().map(key).collect();
    let mut again = keys.iter().cycle();
    group.bench_function("probe, again", |b| {
        b.iter(|| assert!(view.lookup(again.next().expect("it never ends")).expect("it is held").is_some()));
    });
    let mut again = few.iter().cycle();
    let may_view = relation("view");
    group.bench_function("check, again", |b| {
        b.iter(|| {
            let (document, who) = again.next().expect("it never ends");
            assert!(decide(document, &may_view, who));
        });
    });
    let hung = object("doc", "hung");
    let deep = subject("user", "deep", "");
    let may_view = relation("view");
    group.bench_function("check, one of 81 groups", |b| {
        b.iter(|| assert!(decide(black_box(&hung), &may_view, &deep)));
    });
    // As an edge answers within a process: under a lease, which is checked before and after.
    let point = EnforcementPoint::new();
    let hour = Duration::from_secs(3600);
    let begun = Instant::now();
    point.advance(1);
    point.registered(1, hour);
    point.granted(point.renew(Duration::ZERO), Duration::ZERO);
    group.bench_function("answer of an enforcement point", |b| {
        b.iter_batched_ref(
            || flat(0),
            |(document, who)| {
                let ticket = point.begin(begun.elapsed()).expect("it has a lease");
                assert!(decide(document, &may_view, who) && point.may_answer(&ticket, begun.elapsed()));
            },
            BatchSize::LargeInput,
        );
    });
    group.bench_function("list of 1,000 resources", |b| b.iter(|| assert_eq!(resources(&world.plan, &view), WIDE)));
    group.bench_function("list of 1,000 subjects", |b| b.iter(|| assert_eq!(subjects(&world.plan, &view), WIDE)));
    drop(view);
    group.bench_function("write of one", |b| {
        b.iter(|| {
            world.at += 1;
            let number = world.at / 2 * 7_919 % DOCUMENTS;
            let at = Revision::new(world.at);
            let written = tuple(document(number), "viewer", viewer(number, 3, 1));
            if world.at.is_multiple_of(2) {
                world.writer.put(at, &written).expect("there are numbers for them");
            } else {
                world.writer.delete(at, &written.key);
            }
            world.publish();
        });
    });
    group.finish();
}

fn resources(plan: &Plan, view: &dyn TupleReader) -> u64 {
    let query = ResourceQuery {
        resource_type: TypeName::new("doc").expect("a valid name"),
        permission: relation("view"),
        subject: subject("user", "many", ""),
    };
    let check_context = CheckContext::without_suspensions(TimestampMs(0), CaveatContext::new());
    let begun = TimestampMs(1);
    let mut lookup =
        ResourceLookup::new(plan, query, check_context, begun, 0, LookupBudget::default()).expect("a valid query");
    let mut found = 0;
    while let Some(batch) = lookup.next_batch(plan, view, &BatchContext::default(), usize::MAX).expect("it ends") {
        found += batch.len() as u64;
    }
    found
}

fn subjects(plan: &Plan, view: &dyn TupleReader) -> u64 {
    let query = SubjectQuery {
        resource: object("doc", "wide"),
        permission: relation("view"),
        subject_type: TypeName::new("user").expect("a valid name"),
        subject_relation: None,
    };
    let mut lookup = SubjectLookup::new(
        plan,
        query,
        CheckContext::without_suspensions(TimestampMs(0), CaveatContext::new()),
        LookupBudget::default(),
    )
    .expect("a valid query");
    let mut found = 0;
    while let Some(batch) = lookup.next_batch(plan, view, &BatchContext::default()).expect("it ends") {
        found += batch.len() as u64;
    }
    found
}

criterion_group!(all, benches);
criterion_main!(all);
