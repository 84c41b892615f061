//! Tests that an awaited write (one that is acknowledged only once it is enforced everywhere) waits for nodes as well
//! as edges: for members that answer, for unresponsive ones, and for removed ones.

use std::time::{Duration, Instant};

use super::{QUERY, TUPLE, enforce};
use crate::harness::{Cluster, Fault, SETTLE_LIMIT, Settings, delete, eventually, minimize, run, run_at, touch};

const CEILING: Duration = Duration::from_secs(8);

/// Three nodes that have the relationship, and the positions of the leader and of a follower.
async fn cluster() -> (Cluster, usize, usize) {
    let max_staleness_ms = Some(CEILING.as_secs() * 1_000);
    let cluster = Cluster::form_with(3, Settings { max_staleness_ms, ..Settings::default() }).await;
    let leader = cluster.leader().await;
    let follower = cluster.others(&[leader])[0];
    enforce(&cluster.client(leader), touch(TUPLE)).await;
    (cluster, leader, follower)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_node_allows_after_an_awaited_revocation_and_a_silent_one_is_waited_out_once() {
    let (cluster, leader, follower) = cluster().await;
    let nodes = cluster.clients();
    for round in 0..20 {
        for (update, expected) in [(delete(TUPLE), false), (touch(TUPLE), true)] {
            enforce(&nodes[leader], update).await;
            let answer = nodes[follower].check(QUERY, minimize()).await.expect("an answer");
            assert_eq!(answer.allowed, expected, "round {round}");
        }
    }

    cluster.nodes[follower].inflict(Fault::Pause);
    let paused = Instant::now();
    let revoked = run_at(&cluster, leader, &["relationship", "delete", TUPLE, "--await-enforced"]).await;
    assert_eq!(revoked.code, Some(0), "{revoked:?}");
    assert!(revoked.err.contains(&format!("waiting for node {}", follower + 1)), "{revoked:?}");
    assert!(paused.elapsed() > CEILING / 2, "{:?}", paused.elapsed());
    for writer in cluster.others(&[follower]) {
        let begun = Instant::now();
        enforce(&nodes[writer], touch("document:other#viewer@user:tom")).await;
        assert!(begun.elapsed() < CEILING / 2, "it is waited out anew: {:?}", begun.elapsed());
    }
    cluster.nodes[follower].inflict(Fault::Resume);
    assert!(!nodes[follower].check(QUERY, minimize()).await.is_ok_and(|answer| answer.allowed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_removed_a_moment_ago_is_waited_out() {
    let (cluster, leader, removed) = cluster().await;
    cluster.nodes[removed].inflict(Fault::Pause);
    cluster.client(leader).remove(removed as u64 + 1).await.expect("a majority remains");
    let suspend = ["subject", "suspend", "user:tom", "--reason", "stolen", "--await-enforced"];
    let suspended = run_at(&cluster, leader, &suspend).await;
    assert_eq!(suspended.code, Some(0), "{suspended:?}");
    // It goes on, and nobody tells it anything.
    for other in cluster.others(&[removed]) {
        cluster.nodes[other].inflict(Fault::Pause);
    }
    cluster.nodes[removed].inflict(Fault::Resume);
    let answer = cluster.client(removed).check(QUERY, minimize()).await;
    assert!(!answer.is_ok_and(|answer| answer.allowed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_may_only_write_can_await_its_writes() {
    let keys = tempfile::tempdir().expect("a directory");
    let file = keys.path().join("keys.toml").display().to_string();
    let created = run(&["key", "create", "writer", "--scope", "write", "--append-to", &file], SETTLE_LIMIT).await;
    let audit = keys.path().join("audit.log").display().to_string();
    let flags = vec!["--key-file".to_owned(), file, "--audit-file".to_owned(), audit.clone()];
    let cluster = Cluster::form_with(1, Settings { flags, ..Settings::default() }).await;
    let connection = ["--endpoint", &cluster.nodes[0].client_address, "--key", created.out.trim()];
    let words = [&["relationship", "touch", TUPLE, "--await-enforced"][..], &connection[..]].concat();
    let written = run(&words, SETTLE_LIMIT).await;
    assert!(written.code == Some(0) && written.out.contains("is enforced on all nodes and edges"), "{written:?}");
    let lines = eventually("the write is in the audit log", SETTLE_LIMIT, async || {
        let lines = std::fs::read_to_string(&audit).unwrap_or_default();
        if lines.contains("WriteRelationships") { Ok(lines) } else { Err(lines) }
    })
    .await;
    assert!(!lines.contains("WaitEnforced"), "nothing was refused: {lines}");
}
