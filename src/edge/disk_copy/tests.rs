//! Tests an edge's on-disk copy of its replica: copies that are complete, damaged, or made for other permissions.

use std::os::unix::fs::PermissionsExt as _;

use quorate_core::engine::Budget;
use quorate_core::model::Decision;

use super::*;
use crate::testing::{LINEAGE, RELATIONS, SCHEMA, check_item, following, loaded, page, schema};

fn fed(tuples: &[&str]) -> StateBuilder {
    let mut builder = StateBuilder::default();
    for message in [following(false), schema(5, SCHEMA, &RELATIONS, true), page(3, tuples), loaded(5)] {
        apply(&mut builder, message).expect("in order");
    }
    builder
}

#[test]
fn a_disk_copy_restores_the_state_and_only_its_owner_can_read_it() {
    let home = tempfile::tempdir().expect("a directory");
    let path = home.path().join("edge");
    let directory = DiskCopy::lock(&path, 11, false).expect("it is new");
    let questions = ["document#view".parse().expect("valid")];
    let head = CopyHeader { store: "", questions: &questions };
    assert!(directory.read(&head).expect("readable").is_none(), "there is none");
    let many: Vec<String> = (0..1_200).map(|n| format!("document:d{n}#viewer@user:tom")).collect();
    let mut tuples: Vec<&str> = many.iter().map(String::as_str).collect();
    tuples.extend(["document:a#viewer@user:amy with at_work", "document:a#viewer@user:bob until 7"]);
    let state = fed(&tuples).state().expect("whole");
    directory.write(&head, &state).expect("writable");
    for name in [COPY, INSTANCE] {
        let mode = fs::metadata(path.join(name)).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, OWNER_ONLY, "{name}");
    }
    assert_eq!(fs::metadata(&path).expect("it is there").permissions().mode() & 0o777, 0o700);

    let mut builder = directory.read(&head).expect("readable").expect("a copy");
    assert_eq!(builder.held().map(|(lineage, at)| (lineage, at.index())), Some((LINEAGE, 5)));
    let copy = builder.state().expect("whole");
    assert_eq!((copy.size.relationships, copy.time), (1_202, state.time));
    let decide = |text: &str| copy.check(&check_item(text), &Budget::default()).expect("an answer");
    assert_eq!(decide("document:d1199#view@user:tom"), Decision::Allowed);
    assert_eq!(decide("document:a#view@user:amy"), Decision::Conditional { missing: vec!["here".to_owned()] });
    assert_eq!(decide("document:a#view@user:bob"), Decision::Denied);

    let others = ["document".parse().expect("valid")];
    assert!(directory.read(&CopyHeader { store: "", questions: &others }).expect("readable").is_none());
    assert!(directory.read(&CopyHeader { store: "acme", questions: &questions }).expect("readable").is_none());
}

#[test]
fn a_damaged_disk_copy_is_not_loaded() {
    let home = tempfile::tempdir().expect("a directory");
    let directory = DiskCopy::lock(home.path(), 11, false).expect("it is free");
    let head = CopyHeader { store: "", questions: &[] };
    directory.write(&head, &fed(&["document:a#viewer@user:tom"]).state().expect("whole")).expect("writable");
    let good = fs::read(home.path().join(COPY)).expect("it is there");
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1;
        fs::write(home.path().join(COPY), &bad).expect("writable");
        assert!(!matches!(directory.read(&head), Ok(Some(_))), "byte {at}");
    }
    for length in [0, 3, good.len() / 2, good.len() - 1] {
        fs::write(home.path().join(COPY), &good[..length]).expect("writable");
        assert!(directory.read(&head).is_err(), "{length} bytes");
    }
}

#[test]
fn one_edge_locks_a_directory_and_learns_its_predecessor() {
    let home = tempfile::tempdir().expect("a directory");
    let first = DiskCopy::lock(home.path(), 11, false).expect("it is free");
    assert_eq!(first.predecessor, None);
    let error = DiskCopy::lock(home.path(), 12, false).expect_err("it is in use");
    assert_eq!(error.kind(), io::ErrorKind::ResourceBusy);
    drop(first);
    assert_eq!(
        DiskCopy::lock(home.path(), 13, true).expect("it is free").predecessor.and_then(Predecessor::ended),
        Some(11)
    );
    let after = DiskCopy::lock(home.path(), 14, false).expect("it is free");
    assert_eq!(after.predecessor, None, "others may still have leases of the one before");
}

#[test]
fn the_predecessor_from_a_copied_directory_is_unverified() {
    let [original, copy] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let _running = DiskCopy::lock(original.path(), 11, false).expect("it is free");
    // The second time over a directory that was in use.
    for instance in [12, 13] {
        for name in [INSTANCE, LOCK_IDENTITY] {
            fs::copy(original.path().join(name), copy.path().join(name)).expect("writable");
        }
        let found = DiskCopy::lock(copy.path(), instance, false).expect("it is free").predecessor;
        assert_eq!(found, Some(Predecessor { instance: 11, is_verified: false }));
    }
    // An earlier build records no identity.
    fs::write(copy.path().join(INSTANCE), "14\n").expect("writable");
    let found = DiskCopy::lock(copy.path(), 15, false).expect("it is free").predecessor;
    assert_eq!(found, Some(Predecessor { instance: 14, is_verified: false }));
}

#[test]
fn the_age_of_a_disk_copy_is_stored_and_removed() {
    let home = tempfile::tempdir().expect("a directory");
    let directory = DiskCopy::lock(home.path(), 11, false).expect("it is free");
    assert_eq!(directory.read_age(), None);
    let as_of = UNIX_EPOCH + Duration::from_millis(1_700_000_000_123);
    let copy_age = CopyAge { lineage: u64::MAX, index: 5, as_of, max_staleness: Duration::from_secs(60) };
    directory.write_age(Some(copy_age)).expect("writable");
    assert_eq!(directory.read_age(), Some(copy_age));
    fs::write(home.path().join(AGE), "7 5 17").expect("writable");
    assert_eq!(directory.read_age(), None, "half of one is none");
    for _ in 0..2 {
        directory.write_age(None).expect("removable");
    }
    assert!(!home.path().join(AGE).exists());
}
