//! Tests the restore planner with hand-written listings: backups of version 1.0, which the simulation does not write,
//! and the choices that users see.

use std::time::Duration;

use super::*;
use crate::log::tests::{at, segment};
use crate::{Digest, Predecessors, Schedule, StateInfo};

const DAY: u64 = 86_400_000;

/// A backup as version 1.0 wrote it, with a log that ends at each of `ends`. An entry takes a second.
fn old(cluster: u64, index: u64, sequence: u64, day: u64, ends: &[u64]) -> Entry {
    let state_hash = Digest([index.to_be_bytes(); 4].concat().try_into().unwrap());
    let created_ms = i64::try_from(day * DAY).unwrap();
    let state =
        StateInfo { lineage: Lineage(cluster), index, sequence, created_ms, state_hash, ..crate::tests::state() };
    let name = format!("{}-{day:08x}{sequence:08x}", state.name());
    let segments = std::iter::once(&index).chain(ends).zip(ends).map(|(after, end)| {
        let mut segment = segment(at(*after), at(*end));
        (segment.backup, segment.until_ms) = (name.as_str().into(), day * DAY + (end - index) * 1_000);
        segment
    });
    let manifest =
        Manifest { name: name.clone(), state, encrypted_to: Vec::new(), files: Vec::new(), predecessors: None };
    Entry::new(name.clone(), Ok(Some(manifest)), segments.collect())
}

fn listing(entries: &[Entry]) -> Listing {
    Listing { location: "gs://b".to_owned(), entries: entries.to_vec() }
}

/// `entries`, and `new` as this version writes it after them.
fn followed(entries: &[Entry], mut new: Entry, ancestors: &[u64]) -> Vec<Entry> {
    let manifest = new.manifest.as_mut().unwrap().as_mut().unwrap();
    let ancestry = Some(ancestors.iter().map(|id| (Lineage(*id), None)).collect());
    manifest.predecessors = Some(Predecessors::new(&listing(entries), &manifest.state, ancestry));
    [entries, &[new]].concat()
}

/// The cluster, the index of the full backup, and the end.
fn planned(entries: &[Entry], target: Target<'_>) -> Result<(u64, u64, u64), BackupError> {
    Planner::new(&listing(entries)).plan(target).map(|plan| (plan.cluster().0, plan.full.state.index, plan.end.index))
}

fn latest(entries: &[Entry]) -> Result<(u64, u64, u64), BackupError> {
    planned(entries, Target::Latest)
}

#[test]
fn the_planner_finds_the_latest_backup_after_a_sequence_number_reset() {
    assert_eq!(latest(&[old(1, 10, 3, 1, &[20]), old(1, 30, 1, 2, &[40])]), Ok((1, 30, 40)));
}

#[test]
fn a_restored_cluster_wins_or_both_are_named() {
    let mut entries = vec![old(9, 10, 1, 1, &[20]), old(2, 20, 2, 2, &[25])];
    assert_eq!(latest(&entries), Ok((2, 20, 25)));
    entries.push(old(9, 90, 3, 3, &[99]));
    let refused = latest(&entries).unwrap_err();
    assert_eq!(BTreeSet::from_iter(refused.alternatives), BTreeSet::from([(Lineage(2), 25), (Lineage(9), 99)]));
    let entries = followed(&entries, old(2, 30, 4, 0, &[]), &[9]);
    assert_eq!(latest(&entries), Ok((2, 30, 30)), "whatever its clock says");
    assert_eq!(planned(&entries, Target::Index(Lineage(9), 95)), Ok((9, 90, 99)));
    latest(&followed(&entries, old(3, 30, 5, 5, &[]), &[9])).expect_err("two were restored from the same cluster");
}

#[test]
fn a_location_changes_its_cluster_only_with_the_id_of_the_current_one() {
    let asks_for = |entries: &[Entry], cluster: u64, named: Option<u64>| {
        let ancestry = [(Lineage(9), Some(DAY)), (Lineage(2), Some(2 * DAY))].into();
        let refused =
            listing(entries).require_consent(Lineage(cluster), &ancestry, named.map(Lineage).as_slice()).err()?;
        assert_eq!(refused.kind, ErrorKind::OtherCluster);
        [9, 2]
            .into_iter()
            .find(|id| refused.hint.as_ref().unwrap().contains(&format!("--replace-cluster {}", Lineage(*id))))
    };
    assert_eq!([None, Some(9)].map(|named| asks_for(&[], 2, named)), [None, None], "an empty location");
    let first = [old(9, 10, 1, 1, &[20])];
    assert_eq!([None, Some(2), Some(9)].map(|named| asks_for(&first, 2, named)), [Some(9), Some(9), None]);
    let unfinished = [first[0].clone(), Entry { manifest: Ok(None), ..old(2, 20, 2, 2, &[]) }];
    assert_eq!(asks_for(&unfinished, 2, None), Some(9));

    let mut both = followed(&first, old(2, 20, 2, 2, &[25]), &[9]);
    assert_eq!([None, Some(9), Some(7)].map(|named| asks_for(&both, 2, named)), [None; 3]);
    // A copy of the second cluster gets its settings, with the leftover flag.
    assert_eq!([None, Some(9), Some(2)].map(|named| asks_for(&both, 3, named)), [Some(2), Some(2), None]);
    both[1].manifest = Err(BackupError::damaged("a manifest", "it is cut off"));
    assert_eq!([None, Some(9), Some(2)].map(|named| asks_for(&both, 3, named)), [Some(2), Some(2), None]);
}

#[test]
fn a_replaced_cluster_has_no_state_after_the_restore() {
    let replaced = DAY + 30_000;
    let mut entries = followed(&[old(9, 10, 1, 1, &[20, 100])], old(2, 25, 2, 2, &[26]), &[9]);
    let predecessors = entries[1].manifest.as_mut().unwrap().as_mut().unwrap().predecessors.as_mut().unwrap();
    predecessors.ancestry = Some([(Lineage(9), Some(replaced))].into());
    assert_eq!(planned(&entries, Target::Time(replaced)), Ok((9, 10, 100)));
    assert_eq!(
        planned(&entries, Target::Time(replaced + 1)),
        Ok((2, 25, 26)),
        "its state shows whether it is too late"
    );
    assert_eq!(planned(&entries, Target::Index(Lineage(9), 100)), Ok((9, 10, 100)));
    let ranges = Planner::new(&listing(&entries)).ranges();
    assert_eq!((ranges[0].until_ms, ranges[1].gap_after_ms), (replaced, Some(replaced)));
}

#[test]
fn the_planner_distinguishes_a_rollback_from_a_wrong_clock() {
    let before = [old(1, 10, 1, 5, &[50])];
    assert_eq!(latest(&followed(&before, old(1, 30, 2, 1, &[35]), &[])), Ok((1, 30, 35)));
    assert_eq!(latest(&[before[0].clone(), old(1, 30, 2, 6, &[35])]), Ok((1, 30, 35)));
    assert_eq!(latest(&[before[0].clone(), old(1, 30, 0, 300, &[])]), Ok((1, 10, 50)), "a laptop took the single one");
    assert_eq!(latest(&followed(&[old(1, 30, 0, 300, &[])], old(1, 40, 0, 1, &[]), &[])), Ok((1, 40, 40)));
    assert!(latest(&[old(1, 30, 0, 300, &[]), old(1, 40, 0, 1, &[])]).unwrap_err().message.contains("two histories"));
}

#[test]
fn the_previous_full_backup_and_both_logs_replace_a_damaged_one() {
    let damage = BackupError::damaged("a file", "it is missing");
    let last = old(1, 200, 2, 2, &[230, 260]);
    for broken in [
        Entry { damage: Some(damage.clone()), ..last.clone() },
        Entry { manifest: Err(damage.clone()), ..last.clone() },
        Entry { manifest: Ok(None), ..last.clone() },
    ] {
        let entries = [old(1, 100, 1, 1, &[160, 205]), broken.clone()];
        assert_eq!(latest(&entries), Ok((1, 100, 260)));
        assert_eq!(planned(&entries, Target::Index(Lineage(1), 210)), Ok((1, 100, 230)));
        assert_eq!(Planner::new(&listing(&entries)).ranges().len(), 1);
        assert_eq!(latest(&[old(1, 100, 1, 1, &[160]), broken]).unwrap_err().alternatives, [(Lineage(1), 160)]);
    }
    let unreadable = damage.of_kind(ErrorKind::Unavailable);
    assert_eq!(
        latest(&[old(1, 100, 1, 1, &[205]), Entry { manifest: Err(unreadable.clone()), ..last }]),
        Err(unreadable)
    );
}

#[test]
fn an_index_names_several_backups_only_if_they_have_one_state() {
    let entries = [old(1, 5, 0, 1, &[]), old(1, 5, 0, 2, &[]), old(1, 6, 0, 3, &[]), old(2, 6, 0, 4, &[])];
    let listing = listing(&entries);
    for at in ["5", "0000000000000001-00000000000000000005"] {
        assert_eq!(listing.named(at).unwrap(), &entries[1]);
        listing.only_name(at).expect_err("a removal must not choose");
    }
    assert_eq!(listing.named("6").unwrap_err().kind, ErrorKind::Usage);
    assert_eq!(listing.named(&entries[2].name).unwrap(), &entries[2]);
    assert!(listing.named("7").unwrap_err().message.contains("no backup at 7"));
}

#[test]
fn a_full_backup_expires_when_a_later_one_covers_the_retention_period() {
    // Backups by cluster and day, of which the first is a single one; and two unfinished ones, at the indexes 0 and 99.
    let expired = |backups: &[(u64, u64)], today: u64| {
        let mut entries =
            Vec::from_iter((0..).zip(backups).map(|(at, (cluster, day))| old(*cluster, at, at, *day, &[])));
        entries.extend([0, 99].map(|index| Entry { manifest: Ok(None), ..old(1, index, 9, 9, &[]) }));
        let schedule = Schedule { keep: Duration::from_millis(2 * DAY), full_every: Duration::from_millis(DAY) };
        let listing = listing(&entries);
        Vec::from_iter(
            schedule.expired(&listing, today * DAY).names.iter().map(|name| listing.entry(name).unwrap().index),
        )
    };
    let daily = [(1, 0), (1, 1), (1, 2), (1, 3), (1, 4), (1, 5)];
    assert_eq!(expired(&daily, 5), [1, 2, 0]);
    assert_eq!(expired(&daily, 4), [1, 0]);
    assert_eq!(expired(&daily, 1_000), [1, 2, 0], "a clock that has jumped removes no more");
    let hurried = [(1, 0), (1, 1), (1, 2), (1, 2), (1, 2), (1, 2), (1, 3)];
    assert_eq!(expired(&hurried, 1_000), [0], "nor if some came before their time");
    assert_eq!(expired(&daily[..2], 1_000), [0; 0]);
    assert_eq!(
        expired(&[(1, 0), (1, 1), (2, 2), (2, 3), (2, 4), (2, 5), (2, 6)], 6),
        [2, 3],
        "the last of a cluster stays"
    );
}

#[test]
fn retention_keeps_a_log_that_a_damaged_manifest_has_put_before_an_abandoned_backup() {
    let damage = BackupError::damaged("an object", "it does not match its hash");
    let before_rollback = [old(1, 50, 1, 1, &[95]), old(1, 100, 2, 2, &[150])];
    let mut entries = followed(&before_rollback, Entry { damage: Some(damage.clone()), ..old(1, 120, 4, 4, &[]) }, &[]);
    let schedule = Schedule { keep: Duration::ZERO, full_every: Duration::from_millis(DAY) };
    let expired = |entries: &[Entry]| schedule.expired(&listing(entries), 9 * DAY).names.len();
    assert_eq!(expired(&entries), 1, "the abandoned backup covers the first one");
    entries.push(Entry { manifest: Err(damage), ..old(1, 90, 3, 3, &[300]) });
    assert_eq!((latest(&entries), expired(&entries)), (Ok((1, 50, 300)), 0));
}
