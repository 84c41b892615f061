//! Edges that may go on without their cluster, and that it tells to stop.

use tonic::Code;

use super::process::Edge;
use super::{QUESTION, TUPLE, comes_to, key_file_for_followers};
use crate::harness::{Cluster, KEY, SCHEMA, run_at};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_of_a_deleted_store_allows_nothing_nor_do_its_followers_or_its_successor() {
    const FLAGS: [&str; 6] = ["--client-key", "asks", "--store", "acme", "--max-staleness", "1h"];
    let mut cluster = Cluster::form(1).await;
    let address = cluster.nodes[0].client_address.clone();
    let home = tempfile::tempdir().expect("a folder");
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
    let (first, below, away_below, away) = tokio::join!(
        Edge::follow(&address, KEY, &FLAGS),
        Edge::follow(&relay.address, KEY, &FLAGS),
        Edge::follow(&relay.address, KEY, &FLAGS),
        Edge::follow(&address, KEY, &FLAGS),
    );
    let (first, away_below, away) = tokio::join!(first.stop(), away_below.stop(), away.stop());
    let with_copy = Edge::in_folder(first, &address, KEY, &FLAGS).await.ready().await;
    assert_eq!(with_copy.allows(QUESTION).await, Ok(true));

    must(&["store", "delete", "acme"]).await;
    let back_below = Edge::in_folder(away_below, &relay.address, KEY, &FLAGS).await;
    for edge in [&relay, &below, &with_copy, &back_below] {
        comes_to(edge, QUESTION, Err(Code::Unavailable)).await;
    }
    let told = with_copy.stop().await;

    // Another store with the same name.
    must(&["store", "create", "acme"]).await;
    must(&["schema", "write", &schema, "--store", "acme"]).await;
    let back = Edge::in_folder(away, &address, KEY, &FLAGS).await;
    for edge in [&relay, &below, &back] {
        comes_to(edge, QUESTION, Ok(false)).await;
    }

    cluster.nodes[0].kill();
    assert!(!told.path().join("copy/scope").exists(), "no process answers from the copy while the cluster is away");
}
