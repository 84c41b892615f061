//! Tests the slots that edges (sidecars) use among the enforcement points of a cluster, while their pods are replaced.

use std::path::Path;

use tempfile::TempDir;

use super::key_file_for_followers;
use super::process::Edge;
use crate::harness::{Cluster, KEY, SETTLE_LIMIT, Settings, eventually, metric, run, run_at};

const STAYS: [&str; 2] = ["--max-staleness", "24h"];
const LEAVES: [&str; 3] = ["--max-staleness", "24h", "--leave-on-stop"];

fn has_copy(home: &TempDir) -> bool {
    home.path().join("copy/scope").exists()
}

/// A node, and a key that may register one edge.
async fn with_one_slot(directory: &Path) -> (Cluster, String) {
    let file = directory.join("pods.toml").display().to_string();
    let created =
        run(&["key", "create", "pods", "--scope=edge,read", "--points=1", "--append-to", &file], SETTLE_LIMIT).await;
    assert_eq!(created.code, Some(0), "{created:?}");
    let cluster = Cluster::form_with(
        1,
        Settings {
            flags: ["--key-file", &file, "--metrics-listen", "127.0.0.1:0"].map(str::to_owned).into(),
            ..Settings::default()
        },
    )
    .await;
    (cluster, created.out.trim().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_edge_keeps_its_slot_visibly_unless_it_leaves_for_good() {
    let keys = tempfile::tempdir().expect("a directory");
    let (cluster, key) = with_one_slot(keys.path()).await;
    let address = cluster.nodes[0].client_address.clone();
    let used = async || metric(&cluster.nodes[0], "quorate_point_slots_used{key=\"\"}").await;
    let is_problem =
        async || run_at(&cluster, 0, &["cluster", "status"]).await.err.contains("problem: new edges are refused");

    let edge = Edge::follow(&address, &key, &LEAVES).await;
    for name in ["quorate_point_slots_used{key=\"pods\"}", "quorate_point_slots_limit{key=\"pods\"}"] {
        assert_eq!(metric(&cluster.nodes[0], name).await, 1.0, "{name}");
    }
    assert!(!is_problem().await, "a key may have as many running edges as slots");
    assert!(!has_copy(&edge.stop().await));
    assert_eq!(used().await, 0.0);

    let home = Edge::follow(&address, &key, &STAYS).await.stop().await;
    assert!(has_copy(&home));
    eventually("the stopped edge is a problem", SETTLE_LIMIT, async || is_problem().await.then_some(()).ok_or("none"))
        .await;

    // The next process in the directory takes the slot over, and deletes the copy that it has found.
    let edge = Edge::in_directory(home, &address, &key, &LEAVES).await.ready().await;
    eventually("the slot is in use", SETTLE_LIMIT, async || (!is_problem().await).then_some(()).ok_or("a problem"))
        .await;
    assert!(!has_copy(&edge.stop().await));
    assert_eq!(used().await, 0.0);

    // Its follower may go on answering, so the cluster must go on naming the upper edge.
    let file = key_file_for_followers(keys.path());
    let upper = Edge::follow(&address, &key, &[&LEAVES[..], &["--key-file", &file]].concat()).await;
    let _lower = Edge::follow(&upper.address, KEY, &STAYS).await;
    assert!(has_copy(&upper.stop().await));
    assert_eq!(used().await, 1.0);
}
