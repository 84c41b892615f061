//! Tests automatic cluster formation: with `cluster.peers`, nodes form their cluster, join it and replace a member
//! whose volume was lost, all without an operator. They never form a second cluster.

use std::fs;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tonic::Response;
use tonic::transport::Endpoint;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::harness::wire::cluster::status_response::State;
use crate::harness::{Cluster, SCHEMA, SETTLE_LIMIT, eventually, fully, reason_of, run_at, touch, within};

const VOTERS: usize = 3;

/// Lists the first nodes as the voters, for the next processes of all nodes.
fn list_voters(cluster: &mut Cluster, form: bool) {
    let listed: Vec<&str> = cluster.nodes[..VOTERS].iter().map(|node| node.peer_address.as_str()).collect();
    let flags = vec![format!("--cluster-peers={}", listed.join(",")), format!("--cluster-form={form}")];
    cluster.nodes.iter_mut().for_each(|node| node.flags.clone_from(&flags));
}

fn lose_volume(cluster: &mut Cluster, index: usize) {
    cluster.nodes[index].kill();
    fs::remove_dir_all(&cluster.nodes[index].data).unwrap();
}

/// Waits until every node is a member, and the listed ones vote. Returns the ids, in the order of the nodes.
async fn whole(cluster: &Cluster) -> Vec<u64> {
    eventually("all nodes are members", 2 * SETTLE_LIMIT, async || {
        let statuses = cluster.statuses(&cluster.others(&[])).await;
        let ids: Vec<u64> = statuses.iter().map(|(_, status)| status.node_id).collect();
        let mut expected: Vec<(u64, bool)> = ids.iter().enumerate().map(|(index, id)| (*id, index < VOTERS)).collect();
        expected.sort_unstable();
        let agree = statuses.iter().all(|(_, status)| {
            status.members.iter().map(|member| (member.node_id, member.voter)).eq(expected.iter().copied())
        });
        if agree && ids.len() == cluster.nodes.len() { Ok(ids) } else { Err(statuses) }
    })
    .await
}

/// Waits until the node has logged this reason to wait since its log had `from` bytes, and checks that it does wait.
async fn waits(cluster: &Cluster, index: usize, from: usize, why: &str) {
    eventually(why, SETTLE_LIMIT, async || {
        let log = cluster.nodes[index].log().split_off(from);
        if log.contains(why) { Ok(()) } else { Err(log) }
    })
    .await;
    assert_eq!(cluster.status(index).await.state(), State::Waiting);
}

/// Starts an empty node, which must wait for this reason.
async fn start_waiting(cluster: &mut Cluster, index: usize, why: &str) {
    let from = cluster.nodes[index].log().len();
    cluster.nodes[index].start().await;
    waits(cluster, index, from, why).await;
}

async fn refuses_init(cluster: &Cluster, index: usize) {
    let refused = cluster.client(index).init().await.expect_err("a second cluster");
    assert_eq!(reason_of(&refused).as_deref(), Some("WRONG_STATE"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_form_a_cluster_and_replace_lost_volumes_while_a_majority_is_left() {
    let mut cluster = Cluster::unstarted(VOTERS + 1).await;
    list_voters(&mut cluster, true);
    cluster.nodes[1].start().await;
    let silent = format!("needs all listed nodes: {}", cluster.nodes[2].peer_address);
    start_waiting(&mut cluster, 0, &silent).await;
    refuses_init(&cluster, 0).await;
    cluster.nodes[2].start().await;
    cluster.nodes[3].start().await;
    let before = whole(&cluster).await;
    eventually("the highest feature level", SETTLE_LIMIT, async || {
        let status = cluster.status(0).await;
        if status.feature_level == status.highest_feature_level { Ok(()) } else { Err(status) }
    })
    .await;
    eventually("a schema", SETTLE_LIMIT, async || cluster.client(0).write_schema(SCHEMA).await).await;
    eventually("a write", SETTLE_LIMIT, async || {
        cluster.client(0).write([touch("document:kept#viewer@user:tom")]).await
    })
    .await;

    // The first, which still may form a cluster, and the learner.
    for index in [0, 3] {
        lose_volume(&mut cluster, index);
        cluster.nodes[index].start().await;
    }
    let after = whole(&cluster).await;
    assert_eq!(after[1..3], before[1..3]);
    for index in [0, 3] {
        assert!(!before.contains(&after[index]), "ids are never used again: {before:?}, {after:?}");
        let check = async || cluster.client(index).check("document:kept#view@user:tom", fully()).await;
        assert!(eventually("the new member answers", SETTLE_LIMIT, check).await.allowed);
    }

    // One voter of three cannot know what the others acknowledged.
    lose_volume(&mut cluster, 0);
    lose_volume(&mut cluster, 1);
    for index in [0, 1] {
        start_waiting(&mut cluster, index, "majority").await;
        refuses_init(&cluster, index).await;
    }
    let members = cluster.status(2).await.members;
    assert!(after.iter().all(|id| members.iter().any(|member| member.node_id == *id)), "{members:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_cluster_form_empty_nodes_wait_for_an_operator() {
    let mut cluster = Cluster::unstarted(VOTERS).await;
    list_voters(&mut cluster, false);
    cluster.nodes[1].start().await;
    cluster.nodes[2].start().await;
    start_waiting(&mut cluster, 0, "Restore a backup").await;
    waits(&cluster, 1, 0, "only the first").await;
    refuses_init(&cluster, 1).await;
    cluster.client(0).init().await.unwrap();
    assert_eq!(whole(&cluster).await[0], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_node_joins_neither_of_two_clusters() {
    let mut cluster = Cluster::unstarted(VOTERS).await;
    for index in [0, 1] {
        cluster.nodes[index].start().await;
        cluster.client(index).init().await.unwrap();
    }
    list_voters(&mut cluster, true);
    start_waiting(&mut cluster, 2, "different clusters").await;
    lose_volume(&mut cluster, 0);
    cluster.nodes[0].start().await;
    assert_eq!(whole(&cluster).await[1], 1, "the others have joined the cluster that is left");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_have_all_moved_find_each_other_by_the_list() {
    let mut cluster = Cluster::form(VOTERS).await;
    let lineage = cluster.status(0).await.lineage;
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    for index in 0..VOTERS {
        cluster.nodes[index].peer_address = cluster.spare_addresses().1;
    }
    list_voters(&mut cluster, false);
    for node in &mut cluster.nodes {
        node.flags.push(format!("--peer-listen={}", node.peer_address));
        node.start().await;
    }
    eventually("the new addresses are stored", SETTLE_LIMIT, async || {
        let status = cluster.status(0).await;
        let stored = status.members.iter().map(|member| &member.peer_address);
        if stored.eq(cluster.nodes.iter().map(|node| &node.peer_address)) { Ok(()) } else { Err(status) }
    })
    .await;
    eventually("a write", SETTLE_LIMIT, async || cluster.client(1).write([touch("document:a#viewer@user:tom")]).await)
        .await;
    assert_eq!(cluster.status(1).await.lineage, lineage);
}

/// An address that leads to `target`, as a DNS name does: a change of the target moves no open connection.
async fn alias(target: &Arc<Mutex<String>>) -> String {
    let (listener, target) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::clone(target));
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut from, _)) = listener.accept().await {
            let target = target.lock().clone();
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut from, &mut TcpStream::connect(target).await?).await
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_dns_name_joins_no_node_to_another_cluster_and_its_correction_heals() {
    let mut cluster = Cluster::unstarted(3).await;
    let (first, second, stranger) = (0, 1, 2);
    let peers: Vec<String> = cluster.nodes.iter().map(|node| node.peer_address.clone()).collect();
    cluster.nodes[stranger].start().await;
    cluster.client(stranger).init().await.unwrap();
    let targets = [stranger, second].map(|node| Arc::new(Mutex::new(peers[node].clone())));
    let names = [alias(&targets[first]).await, alias(&targets[second]).await];
    for (node, name) in cluster.nodes.iter_mut().zip(&names) {
        node.flags = vec![format!("--cluster-peers={}", names.join(",")), format!("--peer-advertise={name}")];
    }
    cluster.nodes[first].flags.push("--cluster-form=true".to_owned());
    start_waiting(&mut cluster, second, "does not list this node").await;
    assert_eq!(cluster.status(stranger).await.members.len(), 1);

    targets[first].lock().clone_from(&peers[first]);
    cluster.nodes[first].start().await;
    eventually("a write", SETTLE_LIMIT, async || cluster.client(second).write_schema(SCHEMA).await).await;
    eventually("the second node is ready", SETTLE_LIMIT, async || {
        let ran = run_at(&cluster, second, &["health"]).await;
        if ran.code == Some(0) { Ok(()) } else { Err(ran) }
    })
    .await;
    assert!(cluster.status(second).await.members.iter().all(|member| member.voter));

    // The address of the second node is reused while it restarts.
    targets[second].lock().clone_from(&peers[stranger]);
    let from = cluster.nodes[first].log().len();
    cluster.nodes[second].kill();
    cluster.nodes[second].start().await;
    eventually("the first node reaches the stranger", SETTLE_LIMIT, async || {
        let log = cluster.nodes[first].log().split_off(from);
        if log.contains("the message is from another cluster") { Ok(()) } else { Err(log) }
    })
    .await;
    targets[second].lock().clone_from(&peers[second]);
    // Only the first node's own connections can make it the leader.
    let leader = cluster.status(first).await.node_id;
    eventually("the first node leads both", SETTLE_LIMIT, async || {
        cluster.client(second).transfer_leader(leader).await?;
        cluster.client(first).write([touch("document:a#viewer@user:tom")]).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_replaces_its_lost_self_is_ready_only_with_its_vote() {
    let mut cluster = Cluster::unstarted(VOTERS).await;
    list_voters(&mut cluster, true);
    for node in &mut cluster.nodes {
        node.start().await;
    }
    whole(&cluster).await;
    lose_volume(&mut cluster, 2);
    cluster.nodes[2].start().await;
    // Without pauses: the node is a learner only for a moment.
    let mut health =
        HealthClient::new(Endpoint::new(format!("http://{}", cluster.nodes[2].client_address)).unwrap().connect_lazy());
    let is_ready = |answer: Response<HealthCheckResponse>| answer.get_ref().status() == ServingStatus::Serving;
    within("the new node is ready", 2 * SETTLE_LIMIT, async {
        while !health.check(HealthCheckRequest::default()).await.is_ok_and(is_ready) {}
    })
    .await;
    cluster.nodes[0].kill();
    eventually("two voters take a write", SETTLE_LIMIT, async || cluster.client(1).write_schema(SCHEMA).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_report_a_listed_node_of_another_cluster() {
    let mut cluster = Cluster::unstarted(VOTERS).await;
    for index in [0, 1] {
        cluster.nodes[index].start().await;
        cluster.client(index).init().await.unwrap();
        cluster.nodes[index].stop().await;
    }
    list_voters(&mut cluster, false);
    cluster.nodes[0].start().await;
    cluster.nodes[1].start().await;
    let other = format!("{} ({})", cluster.nodes[1].peer_address, cluster.status(1).await.lineage);
    let warns = async |cluster: &Cluster, expected: bool| {
        eventually("the status knows the listed nodes", SETTLE_LIMIT, async || {
            let warnings = cluster.status(0).await.warnings;
            if format!("{warnings:?}").contains(&other) == expected { Ok(()) } else { Err(warnings) }
        })
        .await;
    };
    warns(&cluster, true).await;
    lose_volume(&mut cluster, 1);
    cluster.nodes[1].start().await;
    warns(&cluster, false).await;
}
