//! Tests disaster recovery with real databases: which log entries the new cluster keeps, which data remains and which
//! is new, and that the new cluster elects its own leader.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::impls::leader_id_std::LeaderId;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, Membership as Members};
use quorate_core::model::{Lineage, Locality, LocalityName, NodeId, NodeIdentity, Revision, TimestampMs};
use quorate_state_machine::InitialAccess::{Closed, Open};
use quorate_state_machine::apply::{AppliedState, Applier, Apply, ClusterSettings};
use quorate_state_machine::{
    ChangeReadLeases, Command, CommandBody, FeatureLevel, HolderTable, NodeAddress, RaiseLevel, SupportedLevels,
};
use quorate_storage::store::{CheckpointStore, RocksStore, StoreOptions};

use super::*;
use crate::log::LogStore;
use crate::openraft_types::{Entry, LogId, TypeConfig, Vote, position_of, to_apply};
use crate::replica::{log_dir, state_dir};
use crate::testing::quick_replica;
use crate::{Announcement, Connections, Fence, Replica, ReplicaOptions};

const OLD: NodeIdentity = NodeIdentity { lineage: Lineage(0xa), node_id: NodeId(3) };
const NEW: Lineage = Lineage(0xb);

fn log_id(term: u64, index: u64) -> LogId {
    LogId { leader_id: LeaderId::new(term, NodeId(1)).to_committed(), index }
}

fn address(node_id: u64) -> NodeAddress {
    NodeAddress { client: format!("c{node_id}:1"), peer: format!("p{node_id}:1") }
}

fn members(voters: &[u64], learners: &[u64]) -> EntryPayload<Command, Members<NodeId, NodeAddress>> {
    let nodes: BTreeMap<NodeId, NodeAddress> =
        voters.iter().chain(learners).map(|id| (NodeId(*id), address(*id))).collect();
    EntryPayload::Membership(Members::new(vec![voters.iter().copied().map(NodeId).collect()], nodes).unwrap())
}

fn admission(index: u64) -> EntryPayload<Command, Members<NodeId, NodeAddress>> {
    let body = CommandBody::AdmitNode(NodeAddress::default());
    EntryPayload::Normal(Command::new(u128::from(index), TimestampMs(index), Arc::new(body)))
}

/// Three voters, then admissions up to `last`.
fn entries(term: u64, last: u64) -> Vec<Entry> {
    let payload = |index| if index == 0 { members(&[1, 2, 3], &[]) } else { admission(index) };
    (0..=last).map(|index| Entry { log_id: log_id(term, index), payload: payload(index) }).collect()
}

/// A stopped node with this log, of which so many entries are applied.
async fn node(dir: &Path, log_entries: &[Entry], applied: usize) {
    Replica::format(dir, OLD, &StoreOptions::default()).await.unwrap();
    let mut log = LogStore::open(&log_dir(dir)).unwrap();
    let (done, flushed) = TypeConfig::oneshot();
    log.append(log_entries.to_vec(), IOFlushed::signal(done)).await.unwrap();
    flushed.await.unwrap().unwrap();
    log.save_vote(&Vote::new(9, NodeId(3))).await.unwrap();
    let state = Arc::new(RocksStore::open(&state_dir(dir), StoreOptions::default()).unwrap());
    Applier::open(state).unwrap().apply(&Vec::from_iter(log_entries[..applied].iter().cloned().map(to_apply))).unwrap();
}

async fn survivor(dir: &Path) -> Result<Survivor, SurvivorError> {
    Survivor::open(dir, OLD, StoreOptions::default()).await
}

fn state_in(dir: &Path) -> AppliedState {
    let state = Arc::new(RocksStore::open(&state_dir(dir), StoreOptions::default()).unwrap());
    Applier::open(state).unwrap().state().clone()
}

fn previous_in(dir: &Path) -> Vec<PreviousCluster> {
    previous_clusters(&RocksStore::open(&state_dir(dir), StoreOptions::default()).unwrap()).unwrap()
}

fn previous(lineage: Lineage, through: u64) -> PreviousCluster {
    PreviousCluster { lineage, through: Revision::new(through) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_keeps_zookies_only_through_the_last_known_commit() {
    let (dir, into) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    node(dir.path(), &entries(4, 10), 6).await;
    let survivor = survivor(dir.path()).await.unwrap();
    let fence = Some(Fence::HashDiffers { node_id: OLD.node_id, index: 4 });
    let diverged = SurvivalReport { fence, ..survivor.report().clone() };
    assert_eq!(diverged.zookies_kept_through(), Revision::ZERO);
    survivor.found(NEW, into.path(), Open, OldCluster::Abandoned).await.unwrap();
    assert_eq!(previous_in(into.path()), [previous(OLD.lineage, 5)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_whole_log_is_kept_and_the_members_are_one() {
    let dir = tempfile::tempdir().unwrap();
    let into = tempfile::tempdir().unwrap();
    node(dir.path(), &entries(4, 10), 6).await;
    let survivor = survivor(dir.path()).await.unwrap();
    let report = survivor.report().clone();
    assert_eq!((report.last, report.last_term), (Revision::new(10), 4));
    assert_eq!((report.committed, report.applied), (Revision::new(5), Revision::new(5)));
    assert_eq!(report.lost.iter().map(|member| member.node_id).collect::<Vec<_>>(), [1, 2].map(NodeId));
    assert_eq!(
        survivor.found(NEW, into.path(), Open, OldCluster::Abandoned).await.unwrap(),
        NodeIdentity { lineage: NEW, node_id: NodeId(3) }
    );

    let founded = state_in(into.path());
    assert_eq!(founded.last, Some(position_of(log_id(4, 10))));
    assert_eq!(founded.next_node_id, NodeId(2 + 10), "ten admissions, whatever became of them");
    assert_eq!(founded.retired, BTreeSet::from([1, 2].map(NodeId)));
    assert_eq!(founded.members.voters, [BTreeSet::from([NodeId(3)])]);
    assert_eq!(founded.members.nodes.get(&NodeId(3)), Some(&address(3)));
    // The old data is unchanged: entries that may never have been committed were not applied to it.
    assert_eq!(state_in(dir.path()).last, Some(position_of(log_id(4, 5))));
    assert_ne!(founded.chain, state_in(dir.path()).chain);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_regions_with_local_reads_stay_and_the_holders_do_not() {
    let (dir, into) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let far = LocalityName::new("far").unwrap();
    let bodies = [
        RaiseLevel { to: FeatureLevel::LOCAL_READS, members: [1, 2, 3].map(NodeId).into() }.into(),
        CommandBody::SetLocality { node_id: NodeId(2), locality: Locality { region: Some(far.clone()), zone: None } },
        ChangeReadLeases::SetRegions { regions: [far.clone()].into() }.into(),
        ChangeReadLeases::Register { instance: 7, node_id: NodeId(2), process: 8 }.into(),
    ];
    let mut log = entries(4, 0);
    log.extend((1..).zip(bodies).map(|(index, body)| {
        let payload = EntryPayload::Normal(Command::new(u128::from(index), TimestampMs(index), Arc::new(body)));
        Entry { log_id: log_id(4, index), payload }
    }));
    node(dir.path(), &log, log.len()).await;
    survivor(dir.path()).await.unwrap().found(NEW, into.path(), Open, OldCluster::Abandoned).await.unwrap();
    let table =
        |dir: &Path| HolderTable::read(&RocksStore::open(&state_dir(dir), StoreOptions::default()).unwrap()).unwrap();
    assert_eq!(table(dir.path()).holders.len(), 1);
    assert_eq!(table(into.path()), HolderTable { regions: [far].into(), holders: BTreeMap::new() });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_cluster_elects_its_node_in_a_later_term() {
    let dir = tempfile::tempdir().unwrap();
    let into = tempfile::tempdir().unwrap();
    node(dir.path(), &entries(4, 10), 11).await;
    let membership =
        survivor(dir.path()).await.unwrap().found(NEW, into.path(), Open, OldCluster::Abandoned).await.unwrap();
    let announcement = Announcement { levels: SupportedLevels::supported_here(), ..Announcement::none() };
    let options = ReplicaOptions { announcement, ..quick_replica(into.path(), membership) };
    let replica = Replica::open(options, Arc::new(Connections::default())).await.unwrap();
    replica.announce_address(address(7));
    let known = |metrics: &openraft::metrics::RaftMetrics<TypeConfig>| {
        metrics.membership_config.membership().get_node(&NodeId(3)) == Some(&address(7))
            && metrics.last_applied.is_some_and(|id| id.index >= 12)
    };
    let settled = replica.raft.wait(Some(Duration::from_secs(10))).metrics(known, "its address").await.unwrap();
    assert!(settled.current_term > 9, "above every term that it voted in");
    let status = replica.status();
    assert_eq!((status.lineage, status.leader), (NEW, Some(NodeId(3))));
    // A joining node gets the state by snapshot: there is no earlier log.
    assert!(status.snapshot >= 10 && status.purged >= 10, "{status:?}");
    replica.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_that_contradict_what_was_committed_are_left_out() {
    let dir = tempfile::tempdir().unwrap();
    let into = tempfile::tempdir().unwrap();
    let mut committed = entries(4, 3);
    committed.extend((4..=5).map(|index| Entry { log_id: log_id(6, index), payload: admission(index) }));
    node(dir.path(), &entries(4, 9), 0).await;
    {
        let state = Arc::new(RocksStore::open(&state_dir(dir.path()), StoreOptions::default()).unwrap());
        Applier::open(state).unwrap().apply(&Vec::from_iter(committed.into_iter().map(to_apply))).unwrap();
    }
    let survivor = survivor(dir.path()).await.unwrap();
    assert_eq!((survivor.report().last, survivor.report().contradicted), (Revision::new(5), 4));
    survivor.found(NEW, into.path(), Open, OldCluster::Abandoned).await.unwrap();
    assert_eq!(state_in(into.path()).last, Some(position_of(log_id(6, 5))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_cannot_stand_for_its_cluster_is_refused() {
    let alone = Entry { log_id: log_id(4, 1), payload: members(&[3], &[1]) };
    let gone = Entry { log_id: log_id(4, 1), payload: members(&[1, 2], &[]) };
    let learner = Entry { log_id: log_id(4, 1), payload: members(&[1, 2], &[3]) };
    let first = entries(4, 0);
    let found = |last: Entry, applied: usize| {
        let log = [first.clone(), vec![last]].concat();
        async move {
            let dir = tempfile::tempdir().unwrap();
            node(dir.path(), &log, applied).await;
            survivor(dir.path()).await?.require_loss()
        }
    };
    for applied in [1, 2] {
        assert!(matches!(found(alone.clone(), applied).await, Err(SurvivorError::NothingLost { .. })), "{applied}");
        assert!(matches!(found(gone.clone(), applied).await, Err(SurvivorError::NotAMember { .. })), "{applied}");
        found(learner.clone(), applied).await.unwrap();
    }
    assert!(matches!(found(learner, 0).await, Err(SurvivorError::Empty { .. })));

    let dir = tempfile::tempdir().unwrap();
    node(dir.path(), &entries(4, 9), 3).await;
    {
        let mut log = LogStore::open(&log_dir(dir.path())).unwrap();
        log.purge(log_id(4, 5)).await.unwrap();
        // A purge is not synced by itself.
        log.save_vote(&Vote::new(9, NodeId(3))).await.unwrap();
    }
    assert!(matches!(survivor(dir.path()).await, Err(SurvivorError::Gap { applied: 2, purged: 5, .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_knows_whose_zookies_it_keeps_and_gives_no_id_again() {
    let dir = tempfile::tempdir().unwrap();
    let sent = tempfile::tempdir().unwrap();
    let into = tempfile::tempdir().unwrap();
    node(dir.path(), &entries(4, 10), 11).await;
    let old = state_in(dir.path());
    let files = sent.path().join("files");
    let checkpoint = || {
        let state = RocksStore::open(&state_dir(dir.path()), StoreOptions::default()).unwrap();
        state.checkpoint(&files).unwrap();
    };
    checkpoint();
    let (reported, inspection) = inspect_backup(&files, &|_, _| ()).unwrap();
    assert_eq!((reported.lineage, reported.revision, reported.term), (OLD.lineage, Revision::new(10), 4));
    assert_eq!((reported.chain, inspection.relationships), (old.chain, 0));
    std::fs::remove_dir_all(&files).unwrap();

    checkpoint();
    let membership =
        Replay::open(&files, into.path(), reported).unwrap().found(NEW, BTreeSet::new(), None, Open).await.unwrap();
    assert_eq!(membership, NodeIdentity { lineage: NEW, node_id: old.next_node_id });
    let founded = state_in(into.path());
    assert_eq!(founded.retired, BTreeSet::from([1, 2, 3].map(NodeId)));
    assert_eq!(founded.next_node_id, old.next_node_id.next());
    assert_ne!(founded.chain, old.chain, "at the same index, and not the same history");
    assert_eq!(previous_in(into.path()), [previous(OLD.lineage, 10)]);

    // A backup that does not match the manifest is refused.
    let other = tempfile::tempdir().unwrap();
    checkpoint();
    assert!(Replay::open(&files, other.path(), BackupInfo { term: 5, ..reported }).is_err());

    // A restore of the restored cluster keeps the zookies of both, and none of a third cluster in the backup location.
    let again = tempfile::tempdir().unwrap();
    let files = sent.path().join("restored");
    RocksStore::open(&state_dir(into.path()), StoreOptions::default()).unwrap().checkpoint(&files).unwrap();
    let abandoned = Lineage(0xc);
    let in_location = BTreeSet::from([OLD.lineage, NEW, abandoned]);
    let expected = BackupInfo { lineage: NEW, chain: founded.chain, ..reported };
    Replay::open(&files, again.path(), expected).unwrap().found(Lineage(0xd), in_location, None, Open).await.unwrap();
    assert_eq!(previous_in(again.path()), [previous(abandoned, 0), previous(OLD.lineage, 10), previous(NEW, 10)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_closed_cluster_gets_the_level_that_earlier_versions_refuse() {
    let (dir, closed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let open_state = |dir: &Path| RocksStore::open(&state_dir(dir), StoreOptions::default()).unwrap();
    let settings = |dir: &Path| ClusterSettings::read(&open_state(dir)).map(|it| (it.level, it.is_closed)).unwrap();
    node(dir.path(), &entries(4, 10), 11).await;
    let open = tempfile::tempdir().unwrap();
    survivor(dir.path()).await.unwrap().found(NEW, open.path(), Open, OldCluster::Abandoned).await.unwrap();
    assert_eq!(settings(open.path()), (FeatureLevel::FIRST, false));

    survivor(dir.path()).await.unwrap().found(NEW, closed.path(), Closed, OldCluster::Abandoned).await.unwrap();
    assert_eq!(settings(closed.path()), (FeatureLevel::CLOSED_CLUSTERS, true));
    assert_eq!(state_in(closed.path()).last, Some(position_of(log_id(10, 11))), "above the term of its vote");
    assert_eq!(previous_in(closed.path()), [previous(OLD.lineage, 10)], "the old cluster had another entry 11");

    // The backup of a closed cluster gives whatever its restore asks for.
    for access in [Open, Closed] {
        let (sent, into) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let files = sent.path().join("files");
        open_state(closed.path()).checkpoint(&files).unwrap();
        let chain = state_in(closed.path()).chain;
        let expected = BackupInfo { lineage: NEW, revision: Revision::new(11), term: 10, chain };
        let replay = Replay::open(&files, into.path(), expected).unwrap();
        replay.found(Lineage(0xc), BTreeSet::new(), None, access).await.unwrap();
        assert_eq!(settings(into.path()), (FeatureLevel::CLOSED_CLUSTERS, access == Closed));
        assert_eq!(state_in(into.path()).revision(), Revision::new(11));
    }
}

#[test]
fn the_list_of_previous_clusters_is_bounded() {
    let one = |lineage| previous(Lineage(lineage), lineage);
    let full: Vec<PreviousCluster> = (1..).take(new_cluster::MAX_PREVIOUS_CLUSTERS).map(one).collect();
    let record = new_cluster::record(full.clone(), one(u64::MAX));
    let known: Vec<PreviousCluster> = quorate_state_machine::codec::decode(&record).unwrap();
    assert_eq!(known.split_last(), Some((&one(u64::MAX), &full[1..])));
}
