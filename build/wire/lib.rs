//! Tests that `src/wire/generated/` has exactly what `build.rs` generates. With `QUORATE_WRITE_WIRE` set, as by `make wire`, the
//! test writes the files that differ instead.

#![cfg(test)]

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::path::Path;

const GENERATED: &str = concat!(env!("OUT_DIR"), "/generated");
const COMMITTED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../src/wire/generated");

/// The contents of the files in `directory`, by name.
fn files(directory: &str) -> BTreeMap<OsString, Vec<u8>> {
    let entries = fs::read_dir(directory).unwrap_or_else(|error| panic!("{directory}: {error}"));
    let entries = entries.map(|entry| entry.expect("the directory is readable"));
    entries.map(|entry| (entry.file_name(), fs::read(entry.path()).expect("the file is readable"))).collect()
}

#[test]
fn the_committed_code_is_that_of_the_protocols() {
    let (generated, committed) = (files(GENERATED), files(COMMITTED));
    let names = generated.keys().chain(committed.keys());
    let stale: BTreeSet<_> = names.filter(|name| generated.get(*name) != committed.get(*name)).collect();
    if std::env::var_os("QUORATE_WRITE_WIRE").is_none() {
        assert!(stale.is_empty(), "stale files in src/wire/generated: {stale:?}. Run `make wire`, and commit them");
        return;
    }
    for name in stale {
        let path = Path::new(COMMITTED).join(name);
        let written = generated.get(name).map_or_else(|| fs::remove_file(&path), |content| fs::write(&path, content));
        written.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}
