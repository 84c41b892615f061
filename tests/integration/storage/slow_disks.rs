//! Tests slow and stalled disks: the node reports them, reads continue, and a leader with such a disk is replaced.

use std::sync::atomic::{AtomicBool, Ordering};

use tempfile::TempDir;

use crate::harness::{Cluster, SCHEMA, SETTLE_LIMIT, Settings, eventually, fully, metric, run_at, touch};

const GRANT: &str = "document:plan#viewer@user:tom";
const CHECK: &str = "document:plan#view@user:tom";

/// The disks of a cluster: a file for each, with the milliseconds that an fsync of its log takes.
struct Disks(TempDir);

impl Disks {
    fn delay(&self, node: usize, millis: u64) {
        std::fs::write(self.0.path().join(node.to_string()), millis.to_string()).unwrap();
    }
}

/// Three nodes with a grant.
async fn form() -> (Cluster, Disks) {
    let disks = Disks(tempfile::tempdir().unwrap());
    let flags = ["--metrics-listen", "127.0.0.1:0"].map(str::to_owned).to_vec();
    let cluster = Cluster::form_each(3, Settings { flags, ..Settings::default() }, |index, node| {
        node.variables.push(("QUORATE_SYNC_DELAY_FILE", disks.0.path().join(index.to_string())));
    })
    .await;
    cluster.client(0).write_schema(SCHEMA).await.unwrap();
    cluster.client(0).write([touch(GRANT)]).await.unwrap();
    (cluster, disks)
}

async fn warns(cluster: &Cluster, node: usize, code: &str) -> bool {
    cluster.status(node).await.warning_codes.iter().any(|given| given == code)
}

/// Writes and reads until the followers have named their slow disks. No read may fail, and the leader must stay.
async fn reads_go_on(cluster: &Cluster, disks: &Disks) {
    let leader = cluster.leader().await;
    let term = cluster.status(leader).await.term;
    let followers = cluster.others(&[leader]);
    followers.iter().for_each(|follower| disks.delay(*follower, 1500));
    let done = AtomicBool::new(false);
    let writing = async {
        while !done.load(Ordering::Relaxed) {
            cluster.client(leader).write([touch(GRANT)]).await.expect("a write is only slow");
        }
    };
    let reading = async {
        eventually("both followers name their disks", SETTLE_LIMIT, async || {
            for node in 0..3 {
                assert!(cluster.client(node).check(CHECK, fully()).await.expect("a read needs no disk").allowed);
            }
            let named =
                warns(cluster, followers[0], "DISK_SLOW").await && warns(cluster, followers[1], "DISK_SLOW").await;
            if named { Ok(()) } else { Err("not yet") }
        })
        .await;
        done.store(true, Ordering::Relaxed);
    };
    tokio::join!(writing, reading);
    assert_eq!(cluster.status(leader).await.term, term, "{}", cluster.nodes[leader].log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_go_on_while_both_followers_have_slow_disks() {
    let (cluster, disks) = form().await;
    reads_go_on(&cluster, &disks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_stalls_names_it_and_is_replaced() {
    let (cluster, disks) = form().await;
    let stalled = cluster.leader().await;
    let others = cluster.others(&[stalled]);
    let node_id = cluster.status(stalled).await.node_id;
    disks.delay(stalled, 3_600_000);
    // The followers alone commit this, and the leader's fsync of it never ends.
    cluster.client(others[0]).write([touch(GRANT)]).await.unwrap();
    eventually("another node leads", SETTLE_LIMIT, async || match cluster.status(others[0]).await.leader_id {
        leader if leader == 0 || leader == node_id => Err(cluster.nodes[stalled].log()),
        _ => Ok(()),
    })
    .await;
    eventually("writes go on", SETTLE_LIMIT, async || cluster.client(others[1]).write([touch(GRANT)]).await).await;
    eventually("the node logs it", SETTLE_LIMIT, async || {
        let log = cluster.nodes[stalled].log();
        if log.contains("stalls: an fsync of the log has not ended") { Ok(()) } else { Err(log) }
    })
    .await;
    assert!(warns(&cluster, stalled, "DISK_STALLED").await);
    assert!(metric(&cluster.nodes[stalled], "quorate_disk_wait_seconds").await >= 3.0);
    let status = run_at(&cluster, others[0], &["cluster", "status", "--check"]).await;
    assert!(status.code != Some(0) && format!("{}{}", status.out, status.err).contains("stalls"), "{status:?}");

    disks.delay(stalled, 0);
    eventually("it follows again", SETTLE_LIMIT, async || cluster.client(stalled).check(CHECK, fully()).await).await;
    assert!(!warns(&cluster, stalled, "DISK_STALLED").await);
}
