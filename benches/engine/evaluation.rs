//! Benchmarks checks and lookups over the RocksDB store, and verifies each answer.

use std::hint::black_box;

use criterion::{BenchmarkId, Criterion};
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{
    BatchContext, Budget, CheckContext, LookupBudget, ResourceLookup, ResourceQuery, SubjectLookup, SubjectQuery, check,
};
use quorate_core::model::{Decision, ObjectRef, SubjectRef, TimestampMs, TypeName};

use crate::baseline::Plain;
use crate::data::{DEEPEST, DOCUMENTS, VIEWERS, WIDE, World, flat_user, object, relation, user, world};
use crate::directory;

pub(crate) fn benches(criterion: &mut Criterion) {
    let directory = directory();
    let world = world(&directory.path().join("store"));
    let plain = Plain::open(&directory.path().join("plain"), DOCUMENTS * VIEWERS);

    let mut group = criterion.benchmark_group("floor");
    let mut numbers = (0..DOCUMENTS * VIEWERS).cycle().step_by(7919);
    let mut number = || numbers.next().expect("it never ends");
    group.bench_function("rocksdb get, hit", |b| b.iter(|| assert!(plain.get(number()))));
    group.bench_function("rocksdb get, miss", |b| b.iter(|| assert!(!plain.get_absent(number()))));
    group.bench_function("rocksdb seek", |b| b.iter(|| assert!(plain.seek(number()))));
    group.finish();

    checks(criterion, &world);
    lookups(criterion, &world);
}

fn decide(world: &World, resource: &ObjectRef, permission: &str, subject: &SubjectRef) -> bool {
    let circumstances = CheckContext::without_suspensions(TimestampMs(1), CaveatContext::new());
    let tuples = world.view.tuples();
    let permission = relation(permission);
    let budget = Budget::default();
    let outcome =
        check(&world.plan, &*tuples, resource, &permission, subject, &circumstances, &budget).expect("it ends");
    outcome.decision == Decision::Allowed
}

fn checks(criterion: &mut Criterion, world: &World) {
    let mut group = criterion.benchmark_group("check");
    let mut documents = (0..DOCUMENTS).cycle().step_by(7919);
    let mut flat = |off: u64| {
        let document = documents.next().expect("it never ends");
        (object("doc", &format!("f{document}")), user(&flat_user(document, document % VIEWERS, off)))
    };
    for (name, off) in [("direct viewer", 0), ("denied", 1)] {
        group.bench_function(name, |b| {
            b.iter_batched(
                || flat(off),
                |(document, who)| assert_eq!(decide(world, &document, "view", &who), off == 0),
                criterion::BatchSize::SmallInput,
            );
        });
    }
    for depth in [1, 4, 16, DEEPEST] {
        let document = object("doc", &format!("d{depth}"));
        let who = user("deep");
        group.bench_function(BenchmarkId::new("through groups", depth), |b| {
            b.iter(|| assert!(decide(world, black_box(&document), "view", &who)));
        });
    }
    for (name, document, permission, who, allowed) in [
        ("one of many viewers", "wide", "view", "wide7", true),
        ("intersection", "algebra", "edit", "insider", true),
        ("exclusion", "algebra", "read", "barred", false),
    ] {
        let document = object("doc", document);
        let who = user(who);
        group.bench_function(name, |b| {
            b.iter(|| assert_eq!(decide(world, black_box(&document), permission, &who), allowed));
        });
    }
    group.finish();
}

fn lookups(criterion: &mut Criterion, world: &World) {
    let mut group = criterion.benchmark_group("lookup");
    let type_name = |name: &str| TypeName::new(name).expect("a valid name");
    group.bench_function("1,000 resources", |b| {
        b.iter(|| {
            let query =
                ResourceQuery { resource_type: type_name("doc"), permission: relation("view"), subject: user("many") };
            let circumstances = CheckContext::without_suspensions(TimestampMs(0), CaveatContext::new());
            let bounds = LookupBudget::default();
            let begun = TimestampMs(1);
            let mut lookup =
                ResourceLookup::new(&world.plan, query, circumstances, begun, 0, bounds).expect("a valid query");
            let mut found = 0;
            while let Some(batch) = lookup
                .next_batch(&world.plan, &*world.view.tuples(), &BatchContext::default(), usize::MAX)
                .expect("it ends")
            {
                found += batch.len() as u64;
            }
            assert_eq!(found, WIDE);
        });
    });
    group.bench_function("1,000 subjects", |b| {
        b.iter(|| {
            let query = SubjectQuery {
                resource: object("doc", "wide"),
                permission: relation("view"),
                subject_type: type_name("user"),
                subject_relation: None,
            };
            let circumstances = CheckContext::without_suspensions(TimestampMs(0), CaveatContext::new());
            let bounds = LookupBudget::default();
            let mut lookup = SubjectLookup::new(&world.plan, query, circumstances, bounds).expect("a valid query");
            let mut found = 0;
            while let Some(batch) =
                lookup.next_batch(&world.plan, &*world.view.tuples(), &BatchContext::default()).expect("it ends")
            {
                found += batch.len() as u64;
            }
            assert_eq!(found, WIDE);
        });
    });
    group.finish();
}
