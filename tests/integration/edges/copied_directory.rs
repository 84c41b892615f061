//! Tests that awaited writes keep waiting for a running edge (a sidecar) after a second edge starts in a copy of its
//! directory.

use super::process::Edge;
use super::{QUERY, TUPLE, enforce};
use crate::harness::wire::cluster::ListPointsRequest;
use crate::harness::{Client, Cluster, KEY, Proxy, SETTLE_LIMIT, copy_directory, delete, eventually, touch};

/// The entries that registered the points.
async fn registrations(node: &Client) -> Vec<u64> {
    let list = node.edges.clone().list_points(ListPointsRequest {}).await.expect("a list").into_inner();
    list.points.iter().map(|point| point.registered_at).collect()
}

async fn copy_of(edge: &Edge, endpoint: &str) -> Edge {
    let home = tempfile::tempdir().expect("a directory");
    copy_directory(edge.home.path(), home.path());
    Edge::in_directory(home, endpoint, KEY, &[]).await.ready().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_go_on_waiting_for_an_edge_whose_directory_was_copied() {
    let cluster = Cluster::form(1).await;
    let node = cluster.client(0);
    let address = &cluster.nodes[0].client_address;
    node.write([touch(TUPLE)]).await.expect("valid");
    let cable = Proxy::to(address).await;
    let first = Edge::follow(&cable.address, KEY, &[]).await;
    let original = registrations(&node).await[0];
    let _second = copy_of(&first, address).await;
    assert!(registrations(&node).await.contains(&original), "the copy has not taken its place");

    cable.cut();
    let _third = copy_of(&first, address).await;
    enforce(&node, delete(TUPLE)).await;
    assert_ne!(first.allows(QUERY).await, Ok(true));
    eventually("a predecessor that stays silent is removed", SETTLE_LIMIT, async || {
        let all = registrations(&node).await;
        if all.contains(&original) { Err(all) } else { Ok(()) }
    })
    .await;
}
