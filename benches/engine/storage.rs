//! Benchmarks writing batches of tuples to the store, as applying the Raft log does, against batches of plain keys.

use criterion::{BenchmarkId, Criterion, Throughput};
use quorate_core::model::{Revision, Tuple};
use quorate_storage::store::{RocksStore, StoreOptions};

use crate::baseline::Plain;
use crate::data::{object, put, tuple, user};
use crate::directory;

pub(crate) fn benches(criterion: &mut Criterion) {
    let directory = directory();
    let store = RocksStore::open(&directory.path().join("store"), StoreOptions::default()).expect("an empty directory");
    let plain = Plain::open(&directory.path().join("plain"), 0);
    let mut revision = 0;
    let mut number = 0;
    let mut group = criterion.benchmark_group("batch");
    for size in [1_u64, 100, 1000] {
        group.throughput(Throughput::Elements(size));
        group.bench_function(BenchmarkId::new("store", size), |b| {
            b.iter_batched(
                || {
                    revision += 1;
                    let next = |at: u64| tuple(object("doc", &format!("w{revision}-{at}")), "viewer", user("w"));
                    (Revision::new(revision), (0..size).map(next).collect::<Vec<Tuple>>())
                },
                |(revision, tuples)| put(&store, revision, &tuples),
                criterion::BatchSize::SmallInput,
            );
        });
        group.bench_function(BenchmarkId::new("rocksdb", size), |b| {
            b.iter(|| {
                plain.put(number..number + size);
                number += size;
            });
        });
    }
    group.finish();
}
