//! Tests the creation and installation of checkpoints, including interrupted installs and damaged or hostile files.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};

use rocksdb::IteratorMode;
use tempfile::TempDir;

use super::super::checkpoint_install::InstallStep;
use super::super::data_directory::GenerationId;
use super::super::options::Family;
use super::super::{RocksStore, inspect_checkpoint, verify_checkpoint};
use super::{assert_agree_at_the_end, copy_tree, fresh, generations, model, open};
use crate::store::conformance::equivalence::{assert_agree, write_sample};
use crate::store::conformance::{STORE, all, rev};
use crate::store::{CheckpointInfo, CheckpointStore, FileEntry, MetaKey, StateStore, StoreError};

/// A store at 30, and a checkpoint of another at 50.
fn checkpointed() -> (RocksStore, TempDir, TempDir, CheckpointInfo) {
    let (source, _source_dir) = fresh();
    write_sample(&source, 50);
    let sent = tempfile::tempdir().unwrap();
    let info = source.checkpoint(&sent.path().join("checkpoint")).unwrap();
    write_sample(&source, 55);
    let (store, dir) = fresh();
    write_sample(&store, 30);
    (store, dir, sent, info)
}

#[test]
fn a_checkpoint_is_the_state_at_its_revision() {
    let (store, dir, sent, info) = checkpointed();
    let files = sent.path().join("checkpoint");
    assert_eq!(info.revision, rev(50));
    verify_checkpoint(&files, &info.files).unwrap();
    assert_eq!(fs::read_dir(sent.path()).unwrap().count(), 1);
    assert!(store.checkpoint(&files).expect_err("an existing folder").to_string().contains("exists"));

    let before = store.view(STORE, rev(30)).unwrap();
    let shown = all(&*before);
    store.install(&files).unwrap();
    assert_agree(&model(50), &store);
    verify_checkpoint(&files, &info.files).unwrap();
    // The earlier view still shows the same, and its files are removed when it is dropped.
    assert_eq!(all(&*before), shown);
    assert_eq!(generations(dir.path()), ["gen-000001", "gen-000002"]);
    drop(before);
    assert_eq!(generations(dir.path()), ["gen-000002"]);

    write_sample(&store, 60);
    drop(store);
    let store = open(dir.path());
    assert_agree(&model(60), &store);
    assert!(matches!(store.install(&files), Err(StoreError::Corrupt { .. })), "an older checkpoint");
    assert_eq!(generations(dir.path()), ["gen-000002"]);
    assert_agree(&model(60), &store);
}

#[test]
fn a_checkpoint_while_batches_are_committed_is_whole() {
    let (store, _dir) = fresh();
    let target = tempfile::tempdir().unwrap();
    let taken = AtomicU64::new(0);
    let revisions = std::thread::scope(|scope| {
        scope.spawn(|| {
            while taken.load(Ordering::Relaxed) < 4 {
                write_sample(&store, store.applied().index() + 1);
            }
        });
        let mut revisions = Vec::new();
        for i in 0..4 {
            let files = target.path().join(format!("checkpoint-{i}"));
            let info = store.checkpoint(&files);
            taken.fetch_add(1, Ordering::Relaxed);
            revisions.push((info.unwrap().revision, files));
        }
        revisions
    });
    assert!(revisions.is_sorted() && revisions[0].0 < revisions[3].0, "the writer stood still");
    for (revision, files) in revisions {
        let (other, _other_dir) = fresh();
        other.install(&files).unwrap();
        assert_eq!(other.applied(), revision);
        assert_agree_at_the_end(&model(revision.index()), &other);
    }
}

#[test]
fn a_later_checkpoint_reads_only_the_files_that_are_new() {
    let (store, _dir) = fresh();
    write_sample(&store, 50);
    let sent = tempfile::tempdir().unwrap();
    let at = |name: &str| sent.path().join(name);
    let bytes = |files: &mut dyn Iterator<Item = &FileEntry>| files.map(|file| file.bytes).sum::<u64>();
    let first = store.checkpoint(&at("first")).unwrap();
    assert_eq!(first.hashed, bytes(&mut first.files.iter()));
    write_sample(&store, 51);
    let second = store.checkpoint_after(Some((&at("first"), &first.files)), &at("second")).unwrap();
    let was_there = |file: &&FileEntry| file.name.ends_with(".sst") && first.files.contains(file);
    assert!(second.files.iter().any(|file| was_there(&file)));
    assert_eq!(second.hashed, bytes(&mut second.files.iter().filter(|file| !was_there(file))));
    verify_checkpoint(&at("second"), &second.files).unwrap();

    // Files with the same names and sizes count as different if they are not the same file on disk.
    copy_tree(&at("first"), &at("other"));
    let other: Vec<_> = first.files.iter().map(|file| FileEntry { blake3: [0; 32], ..file.clone() }).collect();
    let third = store.checkpoint_after(Some((&at("other"), &other)), &at("third")).unwrap();
    assert_eq!(third.hashed, bytes(&mut third.files.iter()));
    verify_checkpoint(&at("third"), &third.files).unwrap();
}

#[test]
fn damaged_checkpoints_are_refused() {
    let (_store, _dir, sent, info) = checkpointed();
    let files = sent.path().join("checkpoint");
    let refused = |entries: &[FileEntry]| verify_checkpoint(&files, entries).unwrap_err().to_string();

    assert!(refused(&info.files[1..]).contains("not in the list"));
    let mut twice = info.files.clone();
    twice.push(info.files[0].clone());
    assert!(refused(&twice).contains("twice"));
    for name in ["../checkpoint/CURRENT", "/etc/passwd", "", ".", "..", "a/b", "a\\b", "a\0b"] {
        let mut hostile = info.files.clone();
        hostile[0].name = name.to_owned();
        assert!(refused(&hostile).contains("not a valid file name"), "{name:?}");
    }
    for file in &info.files {
        let path = files.join(&file.name);
        let content = fs::read(&path).unwrap();
        if let Some((last, rest)) = content.split_last() {
            fs::remove_file(&path).unwrap();
            fs::write(&path, [rest, &[last ^ 1]].concat()).unwrap();
            assert!(refused(&info.files).contains("checksum"), "{}", file.name);
        }
        fs::remove_file(&path).unwrap();
        assert!(refused(&info.files).contains("missing"), "{}", file.name);
        fs::write(&path, &content).unwrap();
    }
    verify_checkpoint(&files, &info.files).unwrap();
}

#[test]
fn a_crash_at_any_step_of_an_install_leaves_the_old_state_or_the_new() {
    use InstallStep::{DirectoryMade, FilesCopied, HandleSwapped, Opened, PointerSwapped, PointerWritten};
    for (stop, expected) in [
        (DirectoryMade, 30),
        (FilesCopied, 30),
        (Opened, 30),
        (PointerWritten, 30),
        (PointerSwapped, 50),
        (HandleSwapped, 50),
    ] {
        let (store, dir, sent, _info) = checkpointed();
        let files = sent.path().join("checkpoint");
        let next = GenerationId::FIRST.next();
        let crash = store.install_steps(&files, next, &mut |step| {
            if step == stop { Err(StoreError::Engine("crash".into())) } else { Ok(()) }
        });
        assert!(crash.is_err(), "{stop:?}");
        // The directory as the next process would find it after a crash, without any cleanup.
        let image = tempfile::tempdir().unwrap();
        copy_tree(dir.path(), image.path());
        let found = open(image.path());
        assert_agree(&model(expected), &found);
        assert_eq!(generations(image.path()).len(), 1, "{stop:?}");
        // The store must accept another install after that.
        found.install(&files).unwrap();
        write_sample(&found, 52);
        assert_agree(&model(52), &found);
    }
}

#[test]
fn a_failed_install_leaves_nothing_behind() {
    let (store, dir, _sent, _info) = checkpointed();
    let nonsense = tempfile::tempdir().unwrap();
    fs::write(nonsense.path().join("CURRENT"), "MANIFEST-000001\n").unwrap();
    assert!(store.install(nonsense.path()).is_err());
    let empty = tempfile::tempdir().unwrap();
    assert!(store.install(empty.path()).is_err());
    assert_eq!(generations(dir.path()), ["gen-000001"]);
    write_sample(&store, 31);
    assert_agree(&model(31), &store);
}

#[test]
fn an_inspection_reads_everything_and_compares_both_orders() {
    let (store, _dir) = fresh();
    write_sample(&store, 50);
    let sent = tempfile::tempdir().unwrap();
    store.checkpoint(&sent.path().join("whole")).unwrap();
    let reports = std::cell::RefCell::new(Vec::new());
    let found =
        inspect_checkpoint(&sent.path().join("whole"), &|read, all| reports.borrow_mut().push((read, all))).unwrap();
    let reports = reports.into_inner();
    let (first, all_at_first) = reports[0];
    let (last, all_at_last) = reports[reports.len() - 1];
    assert!(reports.is_sorted() && first == found.versions && all_at_first > 2 * first, "{reports:?}");
    assert!(last > 2 * first && last <= all_at_last, "{reports:?}");
    let live = all(&*store.view(STORE, rev(50)).unwrap()).len() as u64;
    assert_eq!((found.revision, found.oldest), (rev(50), store.oldest()));
    assert!(found.relationships >= live && found.versions > found.relationships, "{found:?} and {live} in one store");
    assert_eq!(found.applied, store.meta(MetaKey::Applied).unwrap());

    for family in [Family::TuplesByResource, Family::TuplesBySubject, Family::RequestOrder] {
        let (store, _dir) = fresh();
        write_sample(&store, 50);
        let generation = store.generation();
        let first = generation.db().iterator_cf(generation.handle(family), IteratorMode::Start).next();
        let (key, _) = first.expect("the sample has some of it").unwrap();
        generation.db().delete_cf(generation.handle(family), key).unwrap();
        let path = sent.path().join(family.name());
        store.checkpoint(&path).unwrap();
        assert!(matches!(inspect_checkpoint(&path, &|_, _| ()), Err(StoreError::Corrupt { .. })), "{family:?}");
    }
}
