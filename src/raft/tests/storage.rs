//! Tests crashes between the steps of append, vote, purge and apply, and of making and installing snapshots. Also runs
//! openraft's own storage suite.
//!
//! The log keeps unsynced data in the process, so a copy of its directory while it is open is what a power cut would
//! leave.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_std::LeaderId;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage, RaftStateMachine as _};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, StorageError};
use quorate_core::model::{Lineage, NodeId, NodeIdentity, TimestampMs};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::apply::{Applier, Apply};
use quorate_state_machine::{Command, CommandBody, FeatureLevel, NodeAddress, Outcome, SupportedLevels};
use quorate_storage::store::crash_copy::copy_tree;
use quorate_storage::store::{RocksStore, StateStore, StoreOptions};
use tempfile::TempDir;
use tokio::task::JoinHandle;

use crate::log::LogStore;
use crate::openraft_types::{Entry, LogId, TypeConfig, Vote, to_apply};
use crate::snapshot::SnapshotDirectory;
use crate::state_machine::StateMachine;
use crate::testing::quick_replica;
use crate::{Announcement, Connections, MemberChange, Propose, Replica, ReplicaOptions};

const NODE: NodeIdentity = NodeIdentity { lineage: Lineage(0xabc), node_id: NodeId::FIRST };

fn log_id(index: u64) -> LogId {
    LogId { leader_id: LeaderId::new(1, NodeId(1)).to_committed(), index }
}

fn entry(index: u64) -> Entry {
    let body = CommandBody::AdmitNode(NodeAddress::default());
    let command = Command::new(u128::from(index), TimestampMs(index), Arc::new(body));
    Entry { log_id: log_id(index), payload: EntryPayload::Normal(command) }
}

/// Appends; the returned task ends when the entries are reported as flushed.
async fn append(log: &mut LogStore, indexes: std::ops::RangeInclusive<u64>) -> JoinHandle<()> {
    let (done, flushed) = TypeConfig::oneshot();
    log.append(indexes.map(entry), IOFlushed::signal(done)).await.unwrap();
    tokio::spawn(async move { flushed.await.unwrap().unwrap() })
}

async fn indexes(log: &mut LogStore) -> Vec<u64> {
    log.try_get_log_entries(..).await.unwrap().iter().map(|entry| entry.log_id().index).collect()
}

/// The log as a power cut now would leave it.
fn cut(dir: &TempDir, name: &str) -> LogStore {
    let image = dir.path().join(name);
    copy_tree(&dir.path().join("log"), &image);
    LogStore::open(&image).unwrap()
}

fn open(dir: &TempDir) -> LogStore {
    LogStore::open(&dir.path().join("log")).unwrap()
}

#[tokio::test]
async fn flushed_entries_and_votes_survive_a_power_cut() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(&dir);
    let vote = Vote::new_committed(3, NodeId(1));
    log.save_vote(&vote).await.unwrap();
    append(&mut log, 0..=4).await.await.unwrap();
    let mut image = cut(&dir, "after");
    assert_eq!(indexes(&mut image).await, [0, 1, 2, 3, 4]);
    assert_eq!(image.read_vote().await.unwrap(), Some(vote));
}

#[tokio::test]
async fn a_log_after_a_power_cut_is_a_prefix_without_holes() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(&dir);
    let mut flushed = Vec::new();
    for round in 0..20 {
        flushed.push(append(&mut log, round * 5..=round * 5 + 4).await);
        tokio::task::yield_now().await;
        // Counted before the copy: entries reported by now must be in it.
        let reported = flushed.iter().take_while(|done| done.is_finished()).count() * 5;
        let found = indexes(&mut cut(&dir, &format!("cut-{round}"))).await;
        assert!(found.iter().copied().eq(0..found.len() as u64), "{found:?}");
        assert!(found.len() >= reported, "{} entries, {reported} reported", found.len());
    }
}

#[tokio::test]
async fn truncation_and_purge_reach_the_disk_in_order_with_later_appends() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(&dir);
    append(&mut log, 0..=9).await.await.unwrap();
    log.truncate_after(Some(log_id(6))).await.unwrap();
    assert_eq!(indexes(&mut cut(&dir, "truncated")).await, [0, 1, 2, 3, 4, 5, 6]);
    log.purge(log_id(2)).await.unwrap();
    // A purge is not synced by itself: a cut now shows the log before it, or after, and no mixture.
    let found = indexes(&mut cut(&dir, "purged")).await;
    assert!(found == (0..=6).collect::<Vec<_>>() || found == (3..=6).collect::<Vec<_>>(), "{found:?}");
    append(&mut log, 7..=8).await.await.unwrap();
    let mut image = cut(&dir, "after");
    assert_eq!(indexes(&mut image).await, [3, 4, 5, 6, 7, 8]);
    let state = image.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(log_id(2)), Some(log_id(8))));
}

/// openraft checks only in debug builds that a follower's entries have no gaps.
#[tokio::test]
async fn entries_that_do_not_follow_the_last_one_are_refused() {
    async fn refused(log: &mut LogStore, index: u64) -> String {
        let (done, _flushed) = TypeConfig::oneshot();
        let before = indexes(log).await;
        let refused = log.append([entry(index)], IOFlushed::signal(done)).await.expect_err("it does not follow");
        assert_eq!(indexes(log).await, before, "nothing is written");
        refused.to_string()
    }
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(&dir);
    append(&mut log, 0..=3).await.await.unwrap();
    assert!(refused(&mut log, 5).await.contains("entry 5 was to be appended, but the log ends before 4"));
    refused(&mut log, 3).await;
    drop(log);
    let mut log = open(&dir);
    refused(&mut log, 5).await;
    log.truncate_after(Some(log_id(1))).await.unwrap();
    refused(&mut log, 4).await;
    append(&mut log, 2..=4).await.await.unwrap();
    // After a snapshot, the log begins anew behind it.
    log.purge(log_id(9)).await.unwrap();
    refused(&mut log, 5).await;
    append(&mut log, 10..=10).await.await.unwrap();
    assert_eq!(indexes(&mut log).await, [10]);
}

#[tokio::test]
async fn only_the_first_commands_of_a_large_range_wait_in_memory_and_all_are_applied() {
    let large = |index| {
        let body = CommandBody::AdmitNode(NodeAddress { client: "x".repeat(1 << 20), peer: String::new() });
        let command = Command::new(u128::from(index), TimestampMs(index), Arc::new(body));
        Entry { log_id: log_id(index), payload: EntryPayload::Normal(command) }
    };
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(&dir);
    let (done, _flushed) = TypeConfig::oneshot();
    log.append((0..12).map(large), IOFlushed::signal(done)).await.unwrap();
    let read: Vec<Entry> = log.entries_stream(0..12).await.try_collect().await.unwrap();
    let with_command = read.iter().filter(|entry| matches!(entry.payload, EntryPayload::Normal(_)));
    assert_eq!((read.len(), with_command.count()), (12, 4));

    let snapshots = Arc::new(SnapshotDirectory::open(&dir.path().join("snapshots")).unwrap());
    let mut machine = StateMachine::open(state(&dir), snapshots, SupportedLevels::OURS).unwrap().reading(log.clone());
    let last = read[11].clone();
    machine.apply(futures::stream::iter(read.into_iter().map(|entry| Ok((entry, None))))).await.unwrap();
    assert_eq!(machine.watch().applied.borrow().cluster_time, TimestampMs(11), "the time of the last command");
    log.truncate_after(Some(log_id(10))).await.unwrap();
    assert!(log.complete(last).is_err(), "a missing command is not taken for a blank entry");
}

fn state(dir: &TempDir) -> Arc<RocksStore> {
    Arc::new(RocksStore::open(&dir.path().join("state"), StoreOptions::default()).unwrap())
}

fn apply(store: &Arc<RocksStore>, through: u64) {
    let entries: Vec<_> = (0..=through).map(entry).map(to_apply).collect();
    Applier::open(Arc::clone(store)).unwrap().apply(&entries).unwrap();
}

/// Entries are applied when a quorum has them, which may be before this node's own log is synced: after a power cut the
/// state can be ahead of the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_that_outran_the_log_is_taken_up() {
    let dir = tempfile::tempdir().unwrap();
    Replica::format(dir.path(), NODE, &StoreOptions::default()).await.unwrap();
    append(&mut open(&dir), 0..=3).await.await.unwrap();
    {
        let store = state(&dir);
        apply(&store, 2);
        SnapshotDirectory::open(&dir.path().join("snapshots")).unwrap().build(&*store).unwrap();
        apply_more(&store, 3..=9);
    }
    let replica = Replica::open(quick_replica(dir.path(), NODE), Arc::new(Connections::default())).await.unwrap();
    let begun = replica.raft.wait(Some(Duration::from_secs(10)));
    begun.metrics(|metrics| metrics.last_log_index == Some(9), "the log goes on after the state").await.unwrap();
    let status = replica.status();
    assert_eq!((status.applied.revision.index(), status.last_log, status.purged), (9, 9, 9));
    // The log is gone up to there, so a follower behind it needs a snapshot that reaches as far.
    assert_eq!(replica.snapshots.directory.current().unwrap().meta.last_log_id, Some(log_id(9)));
    replica.shutdown().await;
}

/// After a power cut, the state lacks the end of the log. The node may lead before it has applied that, and the entry that
/// raised the feature level is in it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_behind_the_log_does_not_lower_the_feature_level() {
    let options = |dir: &TempDir| {
        let announcement = Announcement { levels: SupportedLevels::supported_here(), ..Announcement::none() };
        ReplicaOptions { announcement, ..quick_replica(dir.path(), NODE) }
    };
    let deadline = || monotonic() + Duration::from_secs(30);
    let dir = tempfile::tempdir().unwrap();
    Replica::format(dir.path(), NODE, &StoreOptions::default()).await.unwrap();
    let replica = Replica::open(options(&dir), Arc::new(Connections::default())).await.unwrap();
    replica.bootstrap(NodeAddress::default()).await.unwrap();
    replica.read_index().get(deadline()).await.unwrap();
    let raise = MemberChange::RaiseLevel { to: FeatureLevel::LOCALITIES };
    assert!(replica.members.change_members(raise, deadline()).await.unwrap().changed);

    for by_operator in [true, false] {
        let image = tempfile::tempdir().unwrap();
        Replica::format(image.path(), NODE, &StoreOptions::default()).await.unwrap();
        fs::remove_dir_all(image.path().join("log")).unwrap();
        copy_tree(&dir.path().join("log"), &image.path().join("log"));
        let behind = Replica::open(options(&image), Arc::new(Connections::default())).await.unwrap();
        if by_operator {
            assert_eq!(behind.members.set_home_region(None, deadline()).await, Ok(false));
        } else {
            let set = CommandBody::SetHomeRegion { region: None };
            assert_eq!(behind.proposer().propose(set, deadline()).await.unwrap().outcome, Outcome::Done);
        }
        behind.shutdown().await;
    }
    replica.shutdown().await;
}

/// A crash after a received snapshot was kept and before the state was replaced by it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_ahead_of_the_state_is_installed_at_start() {
    let sender = tempfile::tempdir().unwrap();
    let dir = tempfile::tempdir().unwrap();
    Replica::format(sender.path(), NODE, &StoreOptions::default()).await.unwrap();
    let ahead = state(&sender);
    apply(&ahead, 7);
    let made = SnapshotDirectory::open(&sender.path().join("snapshots")).unwrap().build(&*ahead).unwrap();

    Replica::format(dir.path(), NODE, &StoreOptions::default()).await.unwrap();
    let directory = SnapshotDirectory::open(&dir.path().join("snapshots")).unwrap();
    let mut receiving = directory.receive(made.snapshot.list().to_vec(), vec![]).unwrap();
    for file in made.snapshot.list() {
        receiving.write(&fs::read(made.snapshot.path().join(&file.name)).unwrap()).unwrap();
    }
    directory.adopt(made.meta.clone(), receiving.finish().unwrap()).unwrap();
    drop(directory);

    let replica = Replica::open(quick_replica(dir.path(), NODE), Arc::new(Connections::default())).await.unwrap();
    assert_eq!(replica.status().applied.revision.index(), 7);
    assert_eq!(replica.store().applied(), ahead.applied());
    replica.shutdown().await;
}

#[test]
fn a_half_made_snapshot_is_cleared_and_the_newest_whole_one_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let store = state(&dir);
    let root = dir.path().join("snapshots");
    apply(&store, 3);
    let directory = SnapshotDirectory::open(&root).unwrap();
    let first = directory.build(&*store).unwrap();
    copy_tree(&root, &dir.path().join("older"));
    apply_more(&store, 4..=6);
    let second = directory.build(&*store).unwrap();
    assert!(first.meta.last_log_id < second.meta.last_log_id);
    drop((first, directory));
    // A crash before the older one was removed, one before the meta file was renamed, and one while files came in.
    copy_tree(&dir.path().join("older"), &root);
    fs::write(root.join("snapshot-00000007.tmp"), b"half").unwrap();
    fs::create_dir(root.join("snapshot-00000007")).unwrap();
    fs::create_dir(root.join("snapshot-00000008.building")).unwrap();

    let directory = SnapshotDirectory::open(&root).unwrap();
    assert_eq!(directory.current().unwrap().meta.last_log_id, second.meta.last_log_id);
    let mut left: Vec<_> =
        fs::read_dir(&root).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
    left.sort();
    assert_eq!(left, ["snapshot-00000002", "snapshot-00000002.meta"]);
}

fn apply_more(store: &Arc<RocksStore>, indexes: std::ops::RangeInclusive<u64>) {
    let entries: Vec<_> = indexes.map(entry).map(to_apply).collect();
    Applier::open(Arc::clone(store)).unwrap().apply(&entries).unwrap();
}

#[test]
fn a_snapshot_whose_bytes_differ_from_its_file_list_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = state(&dir);
    apply(&store, 3);
    let directory = SnapshotDirectory::open(&dir.path().join("snapshots")).unwrap();
    let made = directory.build(&*store).unwrap();
    let files = made.snapshot.list().to_vec();
    let all: Vec<u8> = files.iter().flat_map(|file| fs::read(made.snapshot.path().join(&file.name)).unwrap()).collect();
    let mut flipped = all.clone();
    flipped[all.len() / 2] ^= 1;
    const SHORT: &str = "ended before its last file";
    let cut = &all[..all.len() - 1];
    for (what, bytes, why) in
        [("flipped", flipped.as_slice(), "checksum"), ("short", cut, SHORT), ("nothing", &[], SHORT)]
    {
        let mut receiving = directory.receive(files.clone(), vec![]).unwrap();
        receiving.write(bytes).unwrap();
        let error = receiving.finish().expect_err(what).to_string();
        assert!(error.contains(why), "{what}: {error}");
    }
    let mut receiving = directory.receive(files.clone(), vec![]).unwrap();
    receiving.write(&all).unwrap();
    let error = receiving.write(&[0]).expect_err("more than the list says").to_string();
    assert!(error.contains("more bytes"), "{error}");
    drop(receiving);
    let mut named = files;
    named[0].name = "../outside".into();
    let error = directory.receive(named, vec![]).err().expect("a name that leaves the directory").to_string();
    assert!(error.contains("../outside"), "{error}");
    drop(made);
    directory.build(&*store).unwrap();
    assert!(directory.has_received(), "a local snapshot does not discard an interrupted transfer");
    directory.clear_received();
    let left = fs::read_dir(dir.path().join("snapshots")).unwrap().count();
    assert_eq!(
        left, 2,
        "what was refused leaves nothing behind but what the next transfer may need, and that not for long"
    );
}

// openraft's own storage suite on this log and this state machine.

struct TestStoreBuilder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for TestStoreBuilder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let log = LogStore::open(&dir.path().join("log")).expect("an empty log opens");
        let store = RocksStore::open(&dir.path().join("state"), StoreOptions::default()).expect("an empty store opens");
        let snapshots = SnapshotDirectory::open(&dir.path().join("snapshots")).expect("an empty directory opens");
        let store = Arc::new(store);
        let machine = StateMachine::open(Arc::clone(&store), Arc::new(snapshots), SupportedLevels::OURS)
            .and_then(|machine| machine.allowing_gaps(store))
            .expect("an empty state machine opens");
        Ok((dir, log, machine))
    }
}

#[test]
fn openrafts_storage_suite_passes() {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    runtime.block_on(Suite::test_all(TestStoreBuilder)).expect("every case of the suite holds");
}
