//! Tests which events make a node fence itself (stop voting and answering), and which events must not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::VoteRequest;
use openraft::vote::RaftLeaderId as _;
use quorate_core::model::{Lineage, NodeId, NodeIdentity};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::apply::RecentHashes;
use quorate_state_machine::entry::LogPosition;
use quorate_state_machine::{NodeAddress, codec};
use quorate_wire::quorate::peer::Reply;

use super::comparison::{Comparison, Progress, is_outvoted};
use super::{Fence, Standing};
use crate::network::{Acknowledgement, MessageKind};
use crate::openraft_types::{LogId, Vote, position_of};
use crate::testing::{Answers, lone_member, quick_replica};
use crate::{CallError, Replica, Role};

const LIMIT: Duration = Duration::from_secs(30);

fn log_id(term: u64, index: u64) -> LogId {
    LogId { leader_id: LeaderId::new(term, NodeId(1)).to_committed(), index }
}

/// Waits until a cluster of one has applied its first entries, and returns the last.
async fn settled(replica: &Replica) -> LogPosition {
    replica.read_index().get(monotonic() + LIMIT).await.unwrap();
    replica.applied().wait_for(|mark| mark.revision.index() >= 1).await.unwrap();
    replica.tables.hashes.newest().unwrap().position
}

#[test]
fn hashes_are_kept_for_consecutive_entries() {
    let hashes = RecentHashes::default();
    for index in [3, 4, 5] {
        hashes.record(Some(position_of(log_id(1, index))), [index as u8; 32]);
    }
    assert_eq!([2, 3, 5, 6].map(|index| hashes.hash_at(index)), [None, Some([3; 32]), Some([5; 32]), None]);
    hashes.record(Some(position_of(log_id(2, 9))), [9; 32]);
    assert_eq!([4, 9].map(|index| hashes.hash_at(index)), [None, Some([9; 32])], "a snapshot came between");
}

#[test]
fn only_a_majority_that_agrees_outvotes_a_node() {
    let outvoted = |hashes: &[(u64, u8)], voters: &[&[u64]]| {
        let hashes: BTreeMap<NodeId, [u8; 32]> = hashes.iter().map(|(id, hash)| (NodeId(*id), [*hash; 32])).collect();
        let voters: Vec<BTreeSet<NodeId>> =
            voters.iter().map(|set| set.iter().copied().map(NodeId).collect()).collect();
        is_outvoted([0; 32], &hashes, &voters)
    };
    assert!(outvoted(&[(2, 7), (3, 7)], &[&[1, 2, 3]]));
    assert!(outvoted(&[(2, 7)], &[&[2]]), "a learner of one voter");
    assert!(!outvoted(&[(2, 0), (3, 0)], &[&[1, 2, 3]]));
    assert!(!outvoted(&[(2, 7), (3, 8)], &[&[1, 2, 3]]), "all differ");
    assert!(!outvoted(&[(2, 7)], &[&[1, 2]]));
    assert!(!outvoted(&[(2, 7), (4, 7), (5, 7)], &[&[1, 2, 3]]), "learners do not count");
    assert!(!outvoted(&[(2, 7), (3, 7)], &[&[1, 2, 3], &[1, 2, 3, 4]]), "each half of a joint membership counts");
    assert!(!outvoted(&[(2, 7)], &[]));
}

#[test]
fn a_candidate_loses_if_it_lacks_what_a_member_has_applied() {
    let standing = Standing::new(None, None);
    let screened = |last: LogId| {
        let mut request = VoteRequest::new(Vote::new(9, NodeId(2)), Some(last));
        standing.screen_candidate(&mut request);
        request.last_log_id
    };
    assert_eq!(screened(log_id(1, 3)), Some(log_id(1, 3)));
    *standing.known_commit.lock() = Some(position_of(log_id(2, 5)));
    assert_eq!([log_id(2, 4), log_id(1, 8)].map(screened), [None, None]);
    for enough in [log_id(2, 5), log_id(3, 6)] {
        assert_eq!(screened(enough), Some(enough));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_synced_acknowledgement_of_this_term_fences() {
    let dir = tempfile::tempdir().unwrap();
    let (_server, replica) = lone_member(dir.path()).await;
    let last = settled(&replica).await;
    let missing = LogPosition { index: last.index + 1000, ..last };
    let claim = |leader_term, entry, is_synced| Some(Acknowledgement { leader_term, entry, is_synced });
    assert!(!replica.fencing.check_acknowledgement(claim(last.term, last, true)).await, "it has that entry");
    assert!(!replica.fencing.check_acknowledgement(claim(last.term - 1, missing, true)).await, "of an earlier leader");
    assert!(replica.fencing.check_acknowledgement(claim(last.term, missing, false)).await, "a snapshot is sent again");
    assert_eq!(replica.peers.standing().fence(), None);

    assert!(!replica.fencing.check_acknowledgement(claim(last.term, missing, true)).await);
    let fence = Some(Fence::LostEntries { node_id: NodeId(1), term: missing.term, index: missing.index });
    assert_eq!((replica.fencing.log.fence().unwrap(), replica.status().role), (fence.clone(), Role::Fenced));
    assert_eq!(replica.fencing.lift_fence().await.unwrap(), fence);
    assert!(
        replica.fencing.check_acknowledgement(claim(last.term, missing, true)).await,
        "the operator accepts that loss"
    );
    let more = LogPosition { index: missing.index + 1, ..missing };
    assert!(
        replica.fencing.check_acknowledgement(claim(last.term, more, true)).await,
        "another member remembers more of it"
    );
    assert_eq!((replica.peers.standing().fence(), replica.fencing.log.fence().unwrap()), (None, None));
    replica.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_applied_what_the_leader_lacks_keeps_it() {
    let dir = tempfile::tempdir().unwrap();
    let (_server, replica) = lone_member(dir.path()).await;
    let LogPosition { term, index } = settled(&replica).await;
    let leader = |term| Vote::new_committed(term, NodeId(2));
    replica
        .fencing
        .check_leader_completeness(leader(term + 1), &[log_id(term, index), log_id(term + 1, index + 50)])
        .await;
    replica.fencing.check_leader_completeness(leader(term - 1), &[log_id(term - 1, index + 50)]).await;
    assert_eq!(replica.peers.standing().fence(), None, "one has the entry, and the other was deposed");
    replica.fencing.check_leader_completeness(leader(term + 1), &[log_id(term + 1, index)]).await;
    let fence = replica.peers.standing().fence().unwrap();
    assert!(matches!(fence, Fence::LeaderLacksEntry { leader: NodeId(2), .. }), "{fence}");
    assert!(fence.to_string().contains("Keep its data directory"), "{fence}");
    replica.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_fences_itself_when_the_other_voters_agree_on_another_hash() {
    let dir = tempfile::tempdir().unwrap();
    let options = quick_replica(dir.path(), NodeIdentity { lineage: Lineage(7), node_id: NodeId(1) });
    Replica::format(dir.path(), options.membership, &options.store).await.unwrap();
    // Nodes 2 and 3 answer nothing but comparisons.
    let others = Answers(|_, address: String, envelope: quorate_wire::quorate::peer::Envelope| {
        let progress = Progress { applied: None, acknowledged: None, reported: None };
        let hash = Some([7; 32]);
        let answer =
            Comparison { progress, hash, needs_resend: false, membership: None, asker_address: None, durable: None };
        let reply = if envelope.kind == MessageKind::Compare as u32 {
            Ok(Reply { payload: codec::encode(&answer), ..Reply::default() })
        } else {
            Err(CallError::NotSent { address, reason: "nobody is there".into() })
        };
        std::future::ready(reply).boxed()
    });
    let replica = Replica::open(options, Arc::new(others)).await.unwrap();
    let members: BTreeMap<NodeId, NodeAddress> = (1..=3).map(|id| (NodeId(id), NodeAddress::default())).collect();
    replica.raft.initialize(members).await.unwrap();
    replica.tables.hashes.record(Some(position_of(log_id(0, 0))), [1; 32]);
    let mut fence = replica.fencing.fence();
    tokio::time::timeout(LIMIT, fence.wait_for(Option::is_some)).await.unwrap().unwrap();
    assert_eq!(replica.peers.standing().fence(), Some(Fence::HashDiffers { node_id: NodeId(1), index: 0 }));
    assert_eq!(*replica.peers.standing().differences.lock(), BTreeMap::from([(NodeId(2), 0), (NodeId(3), 0)]));
    replica.shutdown().await;
}
