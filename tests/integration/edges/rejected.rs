//! Tests that an edge (a sidecar) which may keep answering while disconnected still stops when the cluster rejects it:
//! because its API key is invalid, or its store was deleted.

use tempfile::TempDir;
use tonic::Code;

use super::process::Edge;
use super::{QUERY, TUPLE, comes_to, key_file_for_followers};
use crate::harness::{Cluster, KEY, Proxy, SCHEMA, SETTLE_LIMIT, Settings, eventually, run, run_at, touch};

/// The directories of two edges that have written their copies. The second takes a rejection for an outage.
async fn sound_and_mutant(endpoint: &str, key: &str, flags: &[&str]) -> (TempDir, TempDir) {
    let stopped = async || Edge::follow(endpoint, key, flags).await.stop().await;
    let (sound, mutant) = tokio::join!(stopped(), stopped());
    (sound, Edge::mutate(mutant, "rejection-is-outage"))
}

/// Waits until a node has answered `edge` with these words, and returns the edge's answer to the query then.
async fn answer_after(edge: &Edge, words: &str) -> Result<bool, Code> {
    eventually(words, SETTLE_LIMIT, async || if edge.log().contains(words) { Ok(()) } else { Err(edge.log()) }).await;
    edge.allows(QUERY).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lacks_the_key_of_an_edge_stops_it_but_an_empty_node_does_not() {
    const FLAGS: [&str; 4] = ["--client-key", "asks", "--max-staleness", "1h"];
    let home = tempfile::tempdir().expect("a directory");
    let keys = home.path().join("keys.toml").display().to_string();
    let created = run(&["key", "create", "edges", "--scope", "edge,read", "--append-to", &keys], SETTLE_LIMIT).await;
    let key = created.out.trim();
    let mut cluster =
        Cluster::form_with(1, Settings { flags: vec!["--key-file".to_owned(), keys], ..Settings::default() }).await;
    cluster.client(0).write([touch(TUPLE)]).await.expect("valid");
    let node = &mut cluster.nodes[0];
    let (edge, mutant) = sound_and_mutant(&node.client_address, key, &FLAGS).await;
    let edge = Edge::in_directory(edge, &node.client_address, key, &FLAGS).await.ready().await;
    let mutant = Edge::in_directory(mutant, &node.client_address, key, &FLAGS).await.ready().await;

    node.stop().await;
    node.flags.clear();
    let kept = node.data.with_extension("kept");
    std::fs::rename(&node.data, &kept).expect("movable");
    assert_eq!(node.start().await, "waiting");
    assert_eq!(answer_after(&edge, "not a member of a cluster yet").await, Ok(true));
    assert!(edge.home.path().join("copy/scope").exists());

    node.stop().await;
    std::fs::remove_dir_all(&node.data).expect("removable");
    std::fs::rename(&kept, &node.data).expect("movable");
    assert_eq!(node.start().await, "member");
    assert_eq!(answer_after(&edge, "invalid preshared key").await, Err(Code::Unavailable));
    assert_eq!(answer_after(&mutant, "invalid preshared key").await, Ok(true), "the bug shows");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_of_a_deleted_store_allows_nothing_nor_do_its_followers_or_its_successor() {
    const FLAGS: [&str; 6] = ["--client-key", "asks", "--store", "acme", "--max-staleness", "1h"];
    let mut cluster = Cluster::form(1).await;
    let address = cluster.nodes[0].client_address.clone();
    let home = tempfile::tempdir().expect("a directory");
    let keys = key_file_for_followers(home.path());
    let schema = home.path().join("schema.zed").display().to_string();
    std::fs::write(&schema, SCHEMA).expect("writable");
    let must = async |args: &[&str]| {
        let ran = run_at(&cluster, 0, args).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    };
    must(&["store", "create", "acme"]).await;
    must(&["schema", "write", &schema, "--store", "acme"]).await;
    must(&["relationship", "touch", TUPLE, "--store", "acme"]).await;
    let relay = Edge::follow(&address, KEY, &[&FLAGS[..], &["--key-file", &keys]].concat()).await;
    let cable = Proxy::to(&address).await;
    let (cut_off, first, below, away_below, away) = tokio::join!(
        Edge::follow(&cable.address, KEY, &FLAGS[..4]),
        Edge::follow(&address, KEY, &FLAGS),
        Edge::follow(&relay.address, KEY, &FLAGS),
        Edge::follow(&relay.address, KEY, &FLAGS),
        Edge::follow(&address, KEY, &FLAGS),
    );
    let (first, away_below, away) = tokio::join!(first.stop(), away_below.stop(), away.stop());
    let with_copy = Edge::in_directory(first, &address, KEY, &FLAGS).await.ready().await;
    assert_eq!(with_copy.allows(QUERY).await, Ok(true));
    let (sound, mutant) = sound_and_mutant(&address, KEY, &FLAGS).await;

    comes_to(&cut_off, QUERY, Ok(true)).await;
    cable.cut();
    must(&["store", "delete", "acme", "--yes"]).await;
    assert_ne!(cut_off.allows(QUERY).await, Ok(true), "the command has waited for the end of its lease");
    // These were away, so only the refusal of their streams tells them.
    for (home, answer) in [(sound, Err(Code::Unavailable)), (mutant, Ok(true))] {
        let edge = Edge::in_directory(home, &address, KEY, &FLAGS).await;
        assert_eq!(answer_after(&edge, "(NotFound)").await, answer);
    }
    let back_below = Edge::in_directory(away_below, &relay.address, KEY, &FLAGS).await;
    for edge in [&relay, &below, &with_copy, &back_below] {
        comes_to(edge, QUERY, Err(Code::Unavailable)).await;
    }
    let told = with_copy.stop().await;

    // Another store with the same name.
    must(&["store", "create", "acme"]).await;
    must(&["schema", "write", &schema, "--store", "acme"]).await;
    let back = Edge::in_directory(away, &address, KEY, &FLAGS).await;
    for edge in [&relay, &below, &back] {
        comes_to(edge, QUERY, Ok(false)).await;
    }

    cluster.nodes[0].kill();
    assert!(!told.path().join("copy/scope").exists(), "no process answers from the copy while the cluster is away");
}
