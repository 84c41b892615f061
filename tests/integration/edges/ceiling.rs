//! Tests that an edge (a sidecar) respects the ceiling (the maximum staleness) behind a deaf node. A deaf node's peer
//! port is closed, but its outgoing connections work: it receives no log, yet can still pass leases on to edges.

use tokio::net::TcpListener;

use super::process::Edge;
use super::{QUERY, TUPLE, enforce};
use crate::harness::{Cluster, KEY, Proxy, SETTLE_LIMIT, Settings, delete, eventually, touch};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_behind_a_deaf_node_leaves_it_or_allows_nothing() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let advertised = listener.local_addr().expect("it has one").to_string();
    let mut cluster = Cluster::form_with(2, Settings { max_staleness_ms: Some(4_000), ..Settings::default() }).await;
    let deaf = cluster.prepare_one_more();
    let firewall = Proxy::of(listener, &cluster.nodes[deaf].peer_address);
    cluster.nodes[deaf].flags.extend(["--peer-advertise".to_owned(), advertised]);
    cluster.nodes[deaf].start().await;
    cluster.client(deaf).join(vec![cluster.nodes[0].peer_address.clone()], true).await.expect("it joins");
    let node = cluster.client(0);
    node.write([touch(TUPLE)]).await.expect("valid");

    // Both begin at that node: the other way of the first opens only afterwards.
    let (other_way, _) = cluster.spare_addresses();
    let behind = &cluster.nodes[deaf].client_address;
    let either = format!("{behind},{other_way}");
    let flags = ["--local-only"];
    let (moving, staying) = tokio::join!(Edge::follow(&either, KEY, &flags), Edge::follow(behind, KEY, &flags));
    let _way = Proxy::of(TcpListener::bind(&other_way).await.expect("it is spare"), &cluster.nodes[0].client_address);
    drop(firewall);
    eventually("the node gets no log", SETTLE_LIMIT, async || {
        node.write([touch("document:other#viewer@user:tom")]).await.expect("valid");
        let applied = [cluster.status(deaf).await.applied_index, cluster.status(0).await.applied_index];
        if applied[0] + 2 < applied[1] { Ok(()) } else { Err(applied) }
    })
    .await;

    node.write([delete(TUPLE)]).await.expect("valid");
    eventually("neither edge allows", SETTLE_LIMIT, async || {
        match (moving.allows(QUERY).await, staying.allows(QUERY).await) {
            (Ok(false), Err(tonic::Code::Unavailable)) => Ok(()),
            other => Err(other),
        }
    })
    .await;
    let ready = staying.get("/readyz", "").await;
    assert!(ready.starts_with("HTTP/1.1 503"), "{ready}");
    enforce(&node, touch(TUPLE)).await;
}
