//! Tests the Raft log against power cuts while RocksDB switches to a new write-ahead log file, with damage at each
//! step: the log must open with all synced entries, and continue. If synced entries are missing, opening must report
//! the loss.

use std::fs;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};

use quorate_storage::store::crash_copy::copy_tree;

use super::super::storage::LogStore;
use super::tests::{open, synced};
use super::*;

/// The unit in which the engine reads its write-ahead log: a record that does not fit into the rest of one continues in
/// the next.
const BLOCK: u64 = 32 << 10;
const PAGE: usize = 4096;
/// The bytes that an entry takes in the write-ahead log beside its value.
const ENTRY_OVERHEAD_BYTES: u64 = 36;

fn append(device: &dyn LogDevice, index: u64, bytes: u64) {
    let space = LogSpace::Entries;
    let key = keys::entry(index).to_vec();
    let value = vec![index as u8 | 1; usize::try_from(bytes).unwrap()];
    device.write(vec![LogChange::Put { space, key, value }]).unwrap();
}

/// The write-ahead logs, oldest first.
fn wals(dir: &Path) -> Vec<PathBuf> {
    let mut found: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    found.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    found.sort();
    found
}

/// Appends entries from `index` on and passes each to the operating system, without a sync, until one ends at the end
/// of a block. Returns the end positions of the entries.
fn fill_block(device: &RocksDevice, dir: &Path, index: u64) -> Vec<usize> {
    let length = || fs::metadata(wals(dir).last().unwrap()).unwrap().len();
    let mut ends = Vec::new();
    for index in index.. {
        let rest = BLOCK - length() % BLOCK;
        let is_last = (200..2000).contains(&rest);
        append(device, index, if is_last { rest - ENTRY_OVERHEAD_BYTES } else { 200 + index * 37 % 500 });
        device.db.flush_wal(false).unwrap();
        ends.push(usize::try_from(length()).unwrap());
        if is_last {
            break;
        }
    }
    assert_eq!(length() % BLOCK, 0, "an entry takes {ENTRY_OVERHEAD_BYTES} bytes beside its value");
    ends
}

/// The indexes of a log's entries.
fn indexes(log: &LogStore) -> Vec<u64> {
    let mut found = Vec::new();
    let visit = &mut |key: &[u8], _: &[u8]| {
        found.push(keys::index_of(key).unwrap());
        ControlFlow::Continue(())
    };
    log.inner.device.scan(&keys::entry(0), &keys::entries_end(), visit).unwrap();
    found
}

#[test]
fn the_log_opens_with_its_unsynced_tail_in_any_state() {
    const SYNCED: u64 = 10;
    let dir = tempfile::tempdir().unwrap();
    let image = tempfile::tempdir().unwrap();
    let device = open(dir.path());
    (0..SYNCED).for_each(|index| append(&device, index, 300));
    synced(&device);
    let first = wals(dir.path()).pop().unwrap();
    let kept = usize::try_from(fs::metadata(&first).unwrap().len()).unwrap();
    let mut ends = Vec::new();
    for _ in 0..3 {
        ends.extend(fill_block(&device, dir.path(), SYNCED + ends.len() as u64));
    }
    let in_first = SYNCED + ends.len() as u64;
    copy_tree(dir.path(), image.path());
    // The engine begins another file, and the power fails before it has recorded that the first is no longer needed.
    device.db.flush_cf(&device.family(LogSpace::Entries)).unwrap();
    let in_both = in_first + 30;
    (in_first..in_both).for_each(|index| append(&device, index, 300));
    device.db.flush_wal(false).unwrap();
    let second = wals(dir.path()).pop().unwrap();
    assert_ne!(first, second);
    fs::copy(&second, image.path().join(second.file_name().unwrap())).unwrap();
    let whole = fs::read(image.path().join(first.file_name().unwrap())).unwrap();

    // How many entries the log has after a power cut that left `content` of the first file, and all of the second.
    let after = |what: &str, content: &[u8]| {
        let cut = tempfile::tempdir().unwrap();
        copy_tree(image.path(), cut.path());
        fs::write(cut.path().join(first.file_name().unwrap()), content).unwrap();
        let log = LogStore::open(cut.path()).unwrap_or_else(|error| panic!("{what}: {error}"));
        let found = indexes(&log);
        let end = found.len() as u64;
        assert!(end >= SYNCED && found.iter().copied().eq(0..end), "{what}: {found:?}");
        // The log continues from there, and new entries are kept.
        let (sender, done) = std::sync::mpsc::channel();
        append(&*log.inner.device, end, 300);
        log.inner.device.sync(Box::new(move |outcome| sender.send(outcome.is_ok()).unwrap()));
        assert!(done.recv().unwrap(), "{what}");
        drop(log);
        let log = LogStore::open(cut.path()).unwrap_or_else(|error| panic!("{what}, once more: {error}"));
        assert!(indexes(&log).into_iter().eq(0..=end), "{what}");
        end
    };
    assert_eq!(after("nothing is damaged", &whole), in_both);
    for (before, end) in ends.iter().enumerate().step_by(20) {
        assert_eq!(after(&format!("it ends with a record, at {end}"), &whole[..*end]), SYNCED + before as u64 + 1);
        assert_eq!(after(&format!("it ends in a record, before {end}"), &whole[..end - 9]), SYNCED + before as u64);
    }
    let without = |lost: Range<usize>| {
        let mut content = whole.clone();
        content[lost.clone()].fill(0);
        after(&format!("bytes {lost:?} did not reach the disk"), &content)
    };
    for page in (kept.next_multiple_of(PAGE)..whole.len()).step_by(2 * PAGE) {
        let before = ends.iter().filter(|end| **end <= page).count() as u64;
        assert_eq!(without(page..page + PAGE), SYNCED + before);
    }
    // Data after the end of a block can be read on its own, and no checksum shows that something before it is missing.
    assert_eq!(without(kept..usize::try_from(BLOCK).unwrap()), SYNCED);
}

/// Damaged entries may have been acknowledged: only a torn end certainly was not.
#[test]
fn a_damaged_log_without_a_sync_position_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let device = open(dir.path());
    (0..10).for_each(|index| append(&device, index, 300));
    synced(&device);
    drop(device);
    fs::remove_file(dir.path().join("SYNCED")).unwrap();
    let wal = wals(dir.path()).pop().unwrap();
    let whole = fs::read(&wal).unwrap();
    let value = whole.windows(100).position(|bytes| bytes == [5; 100]).expect("that of the fifth entry");
    let mut damaged = whole.clone();
    damaged[value] ^= 1;
    fs::write(&wal, damaged).unwrap();
    for _ in 0..2 {
        assert!(matches!(LogStore::open(dir.path()), Err(LogError::Engine(_))));
    }
    fs::write(&wal, &whole[..whole.len() - 9]).unwrap();
    assert!(indexes(&LogStore::open(dir.path()).unwrap()).into_iter().eq(0..9));
}

#[test]
fn a_log_that_has_lost_the_record_of_its_synced_end_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    for index in 0..2 {
        let device = open(dir.path());
        append(&device, index, 300);
        synced(&device);
    }
    fs::remove_file(dir.path().join("SYNCED")).unwrap();
    for wal in wals(dir.path()) {
        fs::write(wal, b"").unwrap();
    }
    for _ in 0..2 {
        assert!(matches!(LogStore::open(dir.path()), Err(LogError::SyncFileLost)));
    }
}

#[test]
fn opening_the_log_reports_lost_synced_entries() {
    let dir = tempfile::tempdir().unwrap();
    let device = open(dir.path());
    let ends = fill_block(&device, dir.path(), 0);
    let next = ends.len() as u64;
    append(&device, next, 300);
    synced(&device);
    drop(device);
    let wal = wals(dir.path()).pop().unwrap();
    let whole = fs::read(&wal).unwrap();
    let mut holed = whole.clone();
    holed[ends[9]..*ends.last().unwrap()].fill(0);
    for (content, is_holed) in [(&whole[..ends[9]], false), (&holed, true)] {
        let image = tempfile::tempdir().unwrap();
        copy_tree(dir.path(), image.path());
        fs::write(image.path().join(wal.file_name().unwrap()), content).unwrap();
        for time in ["first", "second"] {
            let refused = LogStore::open(image.path()).map(|_| ()).unwrap_err();
            let is_expected = match refused {
                LogError::Hole { index } => is_holed && index == next,
                LogError::Lost { .. } => !is_holed,
                _ => false,
            };
            assert!(is_expected, "the {time} time: {refused}");
        }
    }
}
