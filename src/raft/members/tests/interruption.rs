//! Tests that the next leader finishes changes to the members that a leader began, and that it can serve at once.
//!
//! Four replicas run in one process, with a network between them that loses the messages that a test selects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::{ChangeMembers, EntryPayload, Membership};
use parking_lot::Mutex;
use quorate_core::model::{Lineage, NodeId, NodeIdentity};
use quorate_state_machine::{NodeAddress, SupportedLevels, codec};
use quorate_wire::quorate::peer::peer_service_server::PeerService;
use quorate_wire::quorate::peer::{Envelope, Reply, SnapshotPart};
use tempfile::TempDir;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Request;

use crate::members::{JoinRequest, MemberChangeError};
use crate::state_machine::metrics_of;
use crate::testing::quick_replica;
use crate::{CallError, PeerServer, Replica, ReplicaOptions, Rpc, Transport};

const LIMIT: Duration = Duration::from_secs(30);

/// The network between all replicas.
#[derive(Default)]
struct Net {
    servers: Mutex<BTreeMap<String, PeerServer>>,
    /// This node reaches only this other one, and the answers are lost.
    muffled: Mutex<Option<(u64, String)>>,
    /// The node at this address reports that it has not applied the entries that it is asked about.
    applying: Mutex<Option<String>>,
    /// Whether log entries are lost. Heartbeats still arrive.
    loses_entries: Mutex<bool>,
    /// For a test without a failure, in which a busy machine must cause no election.
    election_timeout: Option<(Duration, Duration)>,
}

impl Transport for Arc<Net> {
    fn call(&self, rpc: Rpc, address: &str, envelope: Envelope) -> BoxFuture<'_, Result<Reply, CallError>> {
        let address = address.to_owned();
        let server = self.servers.lock().get(&address).cloned();
        let muffled = self.muffled.lock().clone().filter(|(from, _)| *from == envelope.from);
        let is_applying = self.applying.lock().as_ref() == Some(&address);
        let is_lost = *self.loses_entries.lock() && matches!(rpc, Rpc::Raft);
        async move {
            let gone = |why: &str| CallError::NotSent { address: address.clone(), reason: why.to_owned() };
            let server = server.ok_or_else(|| gone("nobody is there"))?;
            if is_lost || muffled.as_ref().is_some_and(|(_, only)| *only != address) {
                return Err(gone("it was lost"));
            }
            let request = Request::new(envelope);
            let reply = match rpc {
                Rpc::Heartbeat | Rpc::Raft | Rpc::Snapshot => PeerService::raft(&server, request).await,
                Rpc::Propose => server.propose(request).await,
                Rpc::ProposeMany => server.propose_many(request).await,
                Rpc::ReadIndex => server.read_index(request).await,
                Rpc::Admit => server.admit(request).await,
                Rpc::Promote => server.promote(request).await,
                Rpc::ChangeMembers => server.change_members(request).await,
                Rpc::Status => server.status(request).await,
                Rpc::Points if is_applying => return Ok(Reply { payload: codec::encode(&false), ..Reply::default() }),
                Rpc::Points => server.points(request).await,
            };
            if muffled.is_some() {
                return Err(CallError::Lost { address, reason: "the answer was lost".to_owned() });
            }
            reply.map(tonic::Response::into_inner).map_err(|status| CallError::from_status(address, &status))
        }
        .boxed()
    }

    fn send_snapshot(
        &self,
        address: &str,
        parts: ReceiverStream<SnapshotPart>,
    ) -> BoxFuture<'_, Result<Reply, CallError>> {
        let server = self.servers.lock().get(address).cloned();
        let address = address.to_owned();
        async move {
            let lost = |reason: &str| CallError::Lost { address: address.clone(), reason: reason.to_owned() };
            let taken = server.ok_or_else(|| lost("nobody is there"))?.take_snapshot(parts.map(Ok)).await;
            taken.map_err(|status| lost(status.message()))
        }
        .boxed()
    }
}

fn address(id: u64) -> NodeAddress {
    NodeAddress { client: format!("client-{id}:1"), peer: format!("node-{id}:1") }
}

async fn start(net: &Arc<Net>, dir: &TempDir, id: u64) -> Arc<Replica> {
    let dir = dir.path().join(id.to_string());
    let quick = quick_replica(&dir, NodeIdentity { lineage: Lineage(0xabc), node_id: NodeId(id) });
    let election_timeout = net.election_timeout.unwrap_or(quick.election_timeout);
    let options = ReplicaOptions { keep_entries: 1000, election_timeout, ..quick };
    Replica::format(&options.dir, options.membership, &options.store).await.unwrap();
    let replica = Replica::open(options, Arc::new(Arc::clone(net))).await.unwrap();
    let server = PeerServer::default();
    server.serve_for(Arc::clone(&replica));
    net.servers.lock().insert(address(id).peer, server);
    replica
}

/// The sets of voters that are in force together.
fn sets(replica: &Replica) -> Vec<BTreeSet<NodeId>> {
    metrics_of(&replica.raft).membership_config.membership().get_joint_config().clone()
}

async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + LIMIT;
    while !holds() {
        assert!(tokio::time::Instant::now() < deadline, "{what}: not within {LIMIT:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// The leader, and then two more voters and a learner.
async fn form(net: &Arc<Net>, dir: &TempDir) -> (Arc<Replica>, Vec<Arc<Replica>>) {
    let first = start(net, dir, 1).await;
    first.bootstrap(address(1)).await.unwrap();
    until("the first leads", || first.members.membership().leads).await;
    let mut others = Vec::new();
    for id in 2..=4 {
        others.push(start(net, dir, id).await);
        let joining =
            JoinRequest { node_id: NodeId(id), address: address(id), voter: id < 4, levels: SupportedLevels::OURS };
        first.members.promote_here(joining).await.unwrap();
    }
    (first, others)
}

/// Three voters and a learner. The first leads, begins `change` and dies when only the second has heard of it. With `is_joint`,
/// it begins as version 1.0 does.
async fn begun_and_left(change: ChangeMembers<NodeId, NodeAddress>, expected: &[u64], is_joint: bool) {
    let before = BTreeSet::from([1, 2, 3].map(NodeId));
    let wanted: BTreeSet<NodeId> = expected.iter().copied().map(NodeId).collect();
    let (net, dir) = (Arc::new(Net::default()), tempfile::tempdir().unwrap());
    let (first, others) = form(&net, &dir).await;
    until("all know of all", || others.iter().all(|r| sets(r) == [before.clone()])).await;

    *net.muffled.lock() = Some((1, address(2).peer));
    let raft = first.raft.clone();
    let nodes: BTreeMap<_, _> = (1..=4).map(|id| (NodeId(id), address(id))).collect();
    let joint = Membership::new(vec![before.clone(), wanted.clone()], nodes).unwrap();
    let begun = tokio::spawn(async move {
        if is_joint {
            raft.append_membership(joint, EntryPayload::Blank, []).await
        } else {
            raft.change_membership(change, true).await
        }
    });
    until("the second knows of it", || sets(&others[0]).last() == Some(&wanted)).await;
    assert_eq!(sets(&others[0]).len() == 2, is_joint);
    net.servers.lock().remove(&address(1).peer);
    first.shutdown().await;
    begun.abort();
    assert!(others[1..].iter().all(|r| sets(r) == [before.clone()]), "nobody else has heard of it");

    until("the change is finished", || others.iter().all(|r| sets(r).len() == 1 && sets(r)[0] == wanted)).await;
    assert!(others[0].members.membership().leads, "only the second could lead");
    for replica in others {
        replica.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_passes_over_a_voter_that_is_still_applying_its_log() {
    let net = Arc::new(Net { election_timeout: Some((LIMIT / 2, LIMIT)), ..Net::default() });
    let dir = tempfile::tempdir().unwrap();
    let (first, others) = form(&net, &dir).await;
    until("all have the log", || (2..=3).all(|id| first.members.membership().behind(NodeId(id)) == 0)).await;
    *net.applying.lock() = Some(address(2).peer);
    let refused = first.members.transfer_here(Some(NodeId(2))).await;
    assert!(matches!(refused, Err(MemberChangeError::CannotLead { .. })), "{refused:?}");
    assert_eq!(first.hand_over().await, Ok(Some(NodeId(3))));
    for replica in others.into_iter().chain([first]) {
        replica.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_leader_that_must_leave_hands_over_to_a_voter_that_is_still_applying_its_log() {
    for is_stopping in [true, false] {
        let net = Arc::new(Net { election_timeout: Some((LIMIT / 2, LIMIT)), ..Net::default() });
        let dir = tempfile::tempdir().unwrap();
        let (first, others) = form(&net, &dir).await;
        first.members.demote_member(NodeId(3)).await.unwrap();
        until("the voter has the log", || first.members.membership().behind(NodeId(2)) == 0).await;
        *net.applying.lock() = Some(address(2).peer);
        let refused = first.members.transfer_here(None).await;
        assert!(matches!(refused, Err(MemberChangeError::CannotLead { node_id: NodeId(2), .. })), "{refused:?}");
        if is_stopping {
            assert_eq!(first.hand_over().await, Ok(Some(NodeId(2))));
        } else {
            let passed_on = first.members.remove_member(NodeId(1)).await;
            assert!(matches!(passed_on, Err(MemberChangeError::NotLeader { .. })), "{passed_on:?}");
            until("the voter leads", || others[0].members.membership().leads).await;
        }
        for replica in others.into_iter().chain([first]) {
            replica.shutdown().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_waits_for_a_learner_that_falls_silent_while_it_catches_up() {
    let timeout = Duration::from_secs(2);
    let net = Arc::new(Net { election_timeout: Some((timeout, 2 * timeout)), ..Net::default() });
    let dir = tempfile::tempdir().unwrap();
    let (leader, learner, node_id) = (start(&net, &dir, 1).await, start(&net, &dir, 2).await, NodeId(2));
    leader.bootstrap(address(1)).await.unwrap();
    until("the first leads", || leader.members.membership().leads).await;
    let joining = JoinRequest { node_id, address: address(2), voter: false, levels: SupportedLevels::OURS };
    leader.members.promote_here(joining).await.unwrap();
    *net.loses_entries.lock() = true;
    let lost = leader.members.commit(ChangeMembers::AddNodes([(NodeId(3), address(3))].into())).await.unwrap();
    // openraft's metrics show a commit a moment later. Before that, the learner seems to lack nothing.
    until("the leader reports the commit", || leader.members.membership().recent_commit >= lost).await;
    until("the learner answers", || leader.members.membership().members[&node_id].answers).await;

    let server = net.servers.lock().remove(&address(2).peer).unwrap();
    let mut promotion = Box::pin(leader.members.promote_member(node_id));
    tokio::time::timeout(timeout * 3 / 2, &mut promotion).await.expect_err("the promotion still waits");
    *net.loses_entries.lock() = false;
    net.servers.lock().insert(address(2).peer, server);
    assert!(promotion.await.unwrap().changed);
    learner.shutdown().await;
    leader.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vote_that_was_half_given_is_given_by_the_next_leader() {
    for is_joint in [false, true] {
        begun_and_left(ChangeMembers::AddVoterIds(BTreeSet::from([4].map(NodeId))), &[1, 2, 3, 4], is_joint).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vote_that_was_half_taken_is_taken_by_the_next_leader() {
    for is_joint in [false, true] {
        begun_and_left(ChangeMembers::RemoveVoters(BTreeSet::from([1].map(NodeId))), &[2, 3], is_joint).await;
    }
}
