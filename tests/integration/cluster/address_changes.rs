//! Tests that a cluster recovers when several members change their addresses at once, so that no majority can commit a
//! new address before it is used.

use std::fs;
use std::time::Duration;

use crate::harness::{Cluster, SETTLE_LIMIT, Settings, delete, eventually, fully, run_at, touch, within};

const GRANT: &str = "document:plan#viewer@user:tom";
const CHECK: &str = "document:plan#view@user:tom";

/// A cluster that has revoked a grant, and the positions of its leader and its followers.
async fn prepare(size: usize) -> (Cluster, usize, Vec<usize>) {
    // Without this, a write that cannot be committed keeps its client waiting for long.
    let cluster = Cluster::form_with(size, Settings { request_timeout_ms: Some(3_000), ..Settings::default() }).await;
    for update in [touch(GRANT), delete(GRANT)] {
        eventually("a write", SETTLE_LIMIT, async || cluster.client(0).write([update.clone()]).await).await;
    }
    cluster.assert_same_state().await;
    let leader = cluster.leader().await;
    let followers = cluster.others(&[leader]);
    (cluster, leader, followers)
}

/// Kills the followers, and leaves the leader with an entry that only it has: it then votes for nobody else.
async fn strand_a_write(cluster: &mut Cluster, leader: usize, followers: &[usize]) {
    let client = cluster.client(leader);
    let applied = cluster.status(leader).await.applied_index;
    for &index in followers {
        cluster.nodes[index].kill();
    }
    client.write([touch("document:stranded#viewer@user:tom")]).await.expect_err("there is no majority");
    let status = cluster.status(leader).await;
    assert!(status.last_log_index > applied && status.last_log_index > status.committed_index, "{status:?}");
}

/// Gives each of these stopped nodes the directory of the next one.
fn rotate_directories(cluster: &Cluster, nodes: &[usize]) {
    let aside = cluster.nodes[nodes[0]].data.with_extension("aside");
    let mut free = aside.clone();
    for &index in nodes {
        let directory = cluster.nodes[index].data.clone();
        fs::rename(&directory, &free).unwrap();
        free = directory;
    }
    fs::rename(aside, free).unwrap();
}

/// Gives a stopped node addresses that no member knows.
fn readdress(cluster: &mut Cluster, index: usize) {
    let (client, peer) = cluster.spare_addresses();
    let node = &mut cluster.nodes[index];
    node.flags = vec![format!("--client-listen={client}"), format!("--peer-listen={peer}")];
    (node.client_address, node.peer_address) = (client, peer);
}

async fn start(cluster: &mut Cluster, nodes: &[usize]) {
    for &index in nodes {
        assert_eq!(cluster.nodes[index].start().await, "member");
    }
}

/// Waits until each running node knows all running ones where they are, and writes and answers.
async fn assert_healed(cluster: &Cluster) {
    let running: Vec<usize> = cluster.others(&[]).into_iter().filter(|index| cluster.nodes[*index].runs()).collect();
    for &index in &running {
        eventually("the new addresses are known", 2 * SETTLE_LIMIT, async || {
            let members = cluster.status(index).await.members;
            let is_known = |other: &usize| {
                let node = &cluster.nodes[*other];
                members
                    .iter()
                    .any(|it| it.peer_address == node.peer_address && it.client_address == node.client_address)
            };
            if running.iter().all(is_known) { Ok(()) } else { Err(format!("{members:?}")) }
        })
        .await;
        let client = cluster.client(index);
        eventually("a write", SETTLE_LIMIT, async || client.write([touch("document:new#viewer@user:tom")]).await).await;
        assert!(!eventually("an answer", SETTLE_LIMIT, async || client.check(CHECK, fully()).await).await.allowed);
    }
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_swap_their_volumes_under_a_leader_with_an_uncommitted_write() {
    let (mut cluster, leader, followers) = prepare(3).await;
    strand_a_write(&mut cluster, leader, &followers).await;
    rotate_directories(&cluster, &followers);
    start(&mut cluster, &followers).await;
    assert_healed(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_volumes_rotate_and_one_has_an_uncommitted_write() {
    let (mut cluster, leader, followers) = prepare(3).await;
    strand_a_write(&mut cluster, leader, &followers).await;
    assert!(cluster.nodes[leader].stop().await.success());
    rotate_directories(&cluster, &[0, 1, 2]);
    start(&mut cluster, &[0, 1, 2]).await;
    // Whatever it has learned or appended so far, the rest is done after a restart.
    cluster.nodes[1].kill();
    start(&mut cluster, &[1]).await;
    assert_healed(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_voter_changes_its_address_while_another_is_down_and_there_is_no_leader() {
    let (mut cluster, leader, followers) = prepare(3).await;
    strand_a_write(&mut cluster, leader, &followers).await;
    assert!(cluster.nodes[leader].stop().await.success());
    readdress(&mut cluster, followers[0]);
    start(&mut cluster, &[leader, followers[0]]).await;
    assert_healed(&cluster).await;
}

/// The one that stayed is no majority with any other, so those that moved must find each other through it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn four_of_five_move_with_their_leader() {
    let (mut cluster, leader, followers) = prepare(5).await;
    strand_a_write(&mut cluster, leader, &followers).await;
    assert!(cluster.nodes[leader].stop().await.success());
    for index in cluster.others(&[followers[0]]) {
        readdress(&mut cluster, index);
    }
    start(&mut cluster, &[0, 1, 2, 3, 4]).await;
    assert_healed(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_know_no_address_of_each_other_are_introduced_by_a_join() {
    let (mut cluster, leader, followers) = prepare(3).await;
    strand_a_write(&mut cluster, leader, &followers).await;
    assert!(cluster.nodes[leader].stop().await.success());
    for index in 0..3 {
        readdress(&mut cluster, index);
    }
    start(&mut cluster, &[0, 1, 2]).await;
    for index in [1, 2] {
        let (client, peers) = (cluster.client(index), vec![cluster.nodes[0].peer_address.clone()]);
        within("a join", Duration::from_secs(90), client.join(peers, false)).await.unwrap();
    }
    assert_healed(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_names_an_advertised_address_that_nobody_reaches() {
    let mut cluster = Cluster::form(1).await;
    let (nowhere, _) = cluster.spare_addresses();
    let new = cluster.prepare_one_more();
    cluster.nodes[new].flags.extend(["--peer-advertise".to_owned(), nowhere.clone()]);
    cluster.nodes[new].start().await;
    let join = ["cluster", "join", "--peer", &cluster.nodes[0].peer_address, "--timeout", "6s"];
    eventually("the cause", 2 * SETTLE_LIMIT, async || {
        let ran = run_at(&cluster, new, &join).await;
        if ran.err.contains(&format!("peer.advertise, {nowhere}")) { Ok(()) } else { Err(ran) }
    })
    .await;
}
