//! Microbenchmarks of the layers below the API, each with its *floor* (a baseline that it cannot beat): checks and
//! lookups against RocksDB gets and seeks on as many keys, store batches against RocksDB batches, and the proposals of
//! one replica against an fsync. Also measures key encoding and an empty RPC.
//!
//! `cargo bench --bench engine`, or with a part of a name behind `--`. Data lies below the build directory: in a temporary
//! directory that lives in memory an fsync costs nothing.

mod baseline;
mod data;
mod evaluation;
mod keys;
mod log;
mod rpc;
mod storage;

use std::path::Path;

use criterion::{criterion_group, criterion_main};
use tempfile::TempDir;

criterion_group!(benches, evaluation::benches, keys::benches, storage::benches, log::benches, rpc::benches);
criterion_main!(benches);

/// A directory on the disk that the build is on.
fn directory() -> TempDir {
    let base = Path::new(env!("CARGO_TARGET_TMPDIR"));
    std::fs::create_dir_all(base).expect("the build directory is writable");
    TempDir::with_prefix_in("bench-", base).expect("the build directory is writable")
}
