//! Tests suspensions (blocks that deny one subject everything) at edges (sidecars). An awaited suspension holds at each
//! edge, at an edge behind another, and at a gateway. An edge's replica on disk keeps suspensions too.

use tonic::Code;

use super::process::Edge;
use super::{QUERY, TUPLE};
use crate::harness::{Cluster, Fault, KEY, SETTLE_LIMIT, eventually, run, run_at, touch};

async fn subject(cluster: &Cluster, words: &[&str]) {
    let ran = run_at(cluster, 0, &[&["subject"], words, &["--await-enforced"]].concat()).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

/// What a command prints that asks `edge` for a list.
async fn listed(edge: &Edge, words: &[&str]) -> String {
    let ran =
        run(&[&["permission"], words, &["--endpoint", &edge.address, "--key", "asks"]].concat(), SETTLE_LIMIT).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    ran.out
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_awaited_suspension_holds_at_every_edge_and_gateway() {
    let cluster = Cluster::form(1).await;
    let address = cluster.nodes[0].client_address.clone();
    cluster.client(0).write([touch(TUPLE), touch("document:plan#viewer@user:ada")]).await.expect("valid");
    // One is in the first state of an edge, the other comes as a change.
    subject(&cluster, &["suspend", "user:ada", "--reason", "left", "--all-stores"]).await;
    let keys = tempfile::tempdir().expect("a directory");
    let file = keys.path().join("keys.toml").display().to_string();
    let created = run(&["key", "create", "lower", "--scope", "edge,read", "--append-to", &file], SETTLE_LIMIT).await;
    let flags = ["--key-file", &file, "--client-key", "asks", "--compare-one-in", "1"];
    let upper = Edge::follow(&address, KEY, &flags).await;
    let lower = Edge::follow(&upper.address, created.out.trim(), &["--client-key", "asks"]).await;

    for _ in 0..2 {
        subject(&cluster, &["suspend", "user:tom", "--reason", "token stolen"]).await;
        for edge in [&upper, &lower] {
            assert_eq!(
                (edge.allows(QUERY).await, edge.gate("tom").await, edge.gate("ada").await),
                (Ok(false), 403, 403)
            );
            assert!(!listed(edge, &["lookup-resources", "document", "view", "user:tom"]).await.contains("plan"));
            assert!(!listed(edge, &["lookup-subjects", "document:plan", "view", "user"]).await.contains("tom"));
        }
        subject(&cluster, &["resume", "user:tom"]).await;
        for edge in [&upper, &lower] {
            assert_eq!(
                (edge.allows(QUERY).await, edge.gate("tom").await, edge.gate("ada").await),
                (Ok(true), 200, 403)
            );
            assert!(listed(edge, &["lookup-resources", "document", "view", "user:tom"]).await.contains("plan"));
            assert!(listed(edge, &["lookup-subjects", "document:plan", "view", "user"]).await.contains("tom"));
        }
    }
    let metrics = upper.get("/metrics", "").await;
    assert!(metrics.contains("\nquorate_edge_differences_total 0\n"), "{metrics}");

    // A silent edge is waited out, and lets nobody in afterwards.
    lower.inflict(Fault::Pause);
    subject(&cluster, &["suspend", "user:tom", "--reason", "token stolen"]).await;
    lower.inflict(Fault::Resume);
    let late = lower.allows(QUERY).await;
    assert!(matches!(late, Ok(false) | Err(Code::Unavailable)), "{late:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_that_restarts_from_its_disk_still_denies_suspended_subjects() {
    let mut cluster = Cluster::form(1).await;
    let address = cluster.nodes[0].client_address.clone();
    cluster.client(0).write([touch(TUPLE), touch("document:plan#viewer@user:ada")]).await.expect("valid");
    let flags = ["--client-key", "asks", "--max-staleness", "1h"];
    let edge = Edge::follow(&address, KEY, &flags).await;
    subject(&cluster, &["suspend", "user:tom", "--reason", "token stolen"]).await;
    eventually("the edge, for which nobody waits, knows it", SETTLE_LIMIT, async || match edge.allows(QUERY).await {
        Ok(false) => Ok(()),
        other => Err(other),
    })
    .await;
    let home = edge.stop().await;
    cluster.nodes[0].kill();
    let edge = Edge::in_directory(home, &address, KEY, &flags).await.ready().await;
    assert_eq!([edge.gate("tom").await, edge.gate("ada").await], [403, 200]);
}
