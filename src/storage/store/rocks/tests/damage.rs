//! Tests that each damaged RocksDB file is detected, and that no checkpoint includes one.

use std::fs;
use std::path::Path;

use quorate_core::mutant::Mutant;

use super::super::options::Family;
use super::super::{RocksStore, StoreOptions, verify_records, verify_table, verify_tables};
use super::{flush, options};
use crate::store::conformance::equivalence::write_sample;
use crate::store::{CheckpointStore, StoreCatalog as _, StoreError};

/// A store with the sample in memory: so no flush or compaction replaces its files behind the test's back.
fn sample(dir: &Path) -> RocksStore {
    let store = RocksStore::open(dir, StoreOptions { write_buffer_bytes: 64 << 20, ..options() }).unwrap();
    for family in Family::ALL {
        let generation = store.generation();
        generation.db().set_options_cf(generation.handle(family), &[("disable_auto_compactions", "true")]).unwrap();
    }
    write_sample(&store, 50);
    store
}

fn flip(path: &Path, at: usize) {
    let mut content = fs::read(path).unwrap();
    content[at] ^= 4;
    fs::write(path, content).unwrap();
}

/// A compaction that meets a damaged file stops the node, and each scrape of the metrics lists the stores.
#[test]
fn a_list_of_stores_has_no_file_rewritten() {
    let dir = tempfile::tempdir().unwrap();
    let store = sample(dir.path());
    flush(&store);
    let generation = store.generation();
    let (db, tuples) = (generation.db(), generation.handle(Family::TuplesByResource));
    let pending = || db.property_int_value_cf(tuples, rocksdb::properties::COMPACTION_PENDING).unwrap();
    store.list_stores(None, 10).unwrap();
    assert_eq!(pending(), Some(0));
    drop(db.snapshot());
    assert_eq!(pending(), Some(1), "the control: the release of a snapshot does");
}

#[test]
fn a_damaged_table_is_named_and_gets_into_no_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let store = sample(dir.path());
    flush(&store);
    let aside = tempfile::tempdir().unwrap();
    let scratch = aside.path().join("scratch");
    let tables = store.table_files().unwrap();
    assert!(tables.len() >= 4, "{tables:?}");
    for table in &tables {
        verify_table(table, "it", &scratch).unwrap();
        let length = fs::read(table).unwrap().len();
        // The first block of data, and the number that ends each table file.
        for at in [5, length - 1] {
            flip(table, at);
            let found = verify_table(table, "that one", &scratch).unwrap_err();
            assert!(matches!(&found, StoreError::Corrupt { what, .. } if what.starts_with("that one: ")), "{found}");
            assert!(!found.to_string().contains("scratch"), "{found}");
            flip(table, at);
        }
    }
    assert!(!scratch.exists());

    // One that opening the checkpoint does not read anyway.
    let live = store.generation().db().live_files().unwrap();
    let of_tuples = live.iter().find(|file| file.column_family_name == Family::TuplesByResource.name()).unwrap();
    let name = of_tuples.name.trim_start_matches('/');
    flip(tables.iter().find(|table| table.ends_with(name)).unwrap(), 5);
    let refused = store.checkpoint(&aside.path().join("refused")).unwrap_err();
    assert!(matches!(&refused, StoreError::Corrupt { what, .. } if what.contains(name)), "{refused}");
    assert_eq!(fs::read_dir(aside.path()).unwrap().count(), 0);

    // Without the verification it is accepted; then whoever takes it in must find the damage.
    let accepted = aside.path().join("accepted");
    Mutant::UnverifiedTables.during(|| store.checkpoint(&accepted)).unwrap();
    assert!(matches!(verify_tables(&accepted), Err(StoreError::Corrupt { .. })));
}

#[test]
fn blocks_of_deleted_and_replaced_keys_are_read_too() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = rocksdb::Options::default();
    options.create_if_missing(true);
    let db = rocksdb::DB::open_cf(&options, dir.path().join("db"), ["default"]).unwrap();
    // Views keep what a flush would drop.
    let mut views = Vec::new();
    let noise = || -> Vec<u8> { (0..1000).map(|_| rand::random()).collect() };
    for n in 0..100_u8 {
        db.put([1], noise()).unwrap();
        db.put([2, n], noise()).unwrap();
        views.push(db.snapshot());
    }
    db.delete_range_cf(&db.cf_handle("default").unwrap(), [2], [3]).unwrap();
    db.flush().unwrap();
    let table = dir.path().join("db").join(db.live_files().unwrap()[0].name.trim_start_matches('/'));
    let scratch = dir.path().join("scratch");
    verify_table(&table, "it", &scratch).unwrap();
    for at in (10_000..200_000).step_by(20_000) {
        flip(&table, at);
        assert!(matches!(verify_table(&table, "it", &scratch), Err(StoreError::Corrupt { .. })), "{at}");
        flip(&table, at);
    }
}

#[test]
fn records_may_end_anywhere_and_must_match_their_checksums() {
    let dir = tempfile::tempdir().unwrap();
    let store = sample(dir.path());
    store.sync().unwrap();
    let directory = store.generation().db().path().to_owned();
    let aside = tempfile::tempdir().unwrap();
    let copy = aside.path().join("copy");
    let mut seen = 0;
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_name().unwrap().to_str().unwrap();
        let content = fs::read(&path).unwrap_or_default();
        if !(name.ends_with(".log") || name.starts_with("MANIFEST-")) || content.is_empty() {
            continue;
        }
        seen += 1;
        for length in [3, content.len() / 2, content.len() - 1, content.len()] {
            fs::write(&copy, &content[..length]).unwrap();
            verify_records(&copy).unwrap();
        }
        flip(&copy, 7);
        assert!(matches!(verify_records(&copy), Err(StoreError::Corrupt { .. })), "{name}");
    }
    assert!(seen >= 2);
}
