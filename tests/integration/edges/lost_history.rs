//! Tests that an edge (a sidecar) does not resume from its replica after the volumes of all nodes were reset to an
//! earlier time, which makes the cluster reuse indexes and terms.

use super::process::Edge;
use super::{QUERY, TUPLE, comes_to, enforce, key_file_for_followers};
use crate::harness::{Cluster, KEY, Proxy, copy_directory, delete, put_back, touch};

const LOST_GRANT: &str = "document:plan#viewer@user:max";
const LOST_QUERY: &str = "document:plan#view@user:max";
const ASKS: [&str; 2] = ["--client-key", "asks"];
const DISCARDS: &str = "part of the cluster's history";

async fn fill(cluster: &Cluster, count: usize) {
    for number in 0..count {
        cluster.client(0).write([touch(&format!("document:d{number}#viewer@user:bob"))]).await.expect("valid");
    }
}

async fn start(cluster: &mut Cluster) {
    cluster.nodes[0].start().await;
    cluster.leader().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_edge_goes_on_from_a_history_that_the_cluster_has_lost() {
    let mut cluster = Cluster::form(1).await;
    let address = cluster.nodes[0].client_address.clone();
    let home = tempfile::tempdir().expect("a directory");
    let image = home.path().join("image");
    let keys = key_file_for_followers(home.path());
    cluster.client(0).write([touch(TUPLE)]).await.expect("valid");
    let (relay, own) = tokio::join!(
        async { Edge::follow(&address, KEY, &["--key-file", &keys, "--client-key", "asks"]).await },
        Edge::follow(&address, KEY, &ASKS)
    );
    let own = own.stop().await;
    cluster.nodes[0].stop().await;
    copy_directory(&cluster.nodes[0].data, &image);
    start(&mut cluster).await;

    fill(&cluster, 5).await;
    enforce(&cluster.client(0), touch(LOST_GRANT)).await;
    let cable = Proxy::to(&address).await;
    let (unknown, below, stopped, ahead_below, stopped_below) = tokio::join!(
        Edge::follow(&cable.address, KEY, &ASKS),
        Edge::follow(&relay.address, KEY, &ASKS),
        Edge::follow(&address, KEY, &ASKS),
        Edge::follow(&relay.address, KEY, &ASKS),
        Edge::follow(&relay.address, KEY, &ASKS),
    );
    let (stopped, ahead_below, stopped_below) = tokio::join!(stopped.stop(), ahead_below.stop(), stopped_below.stop());
    let mutant = Edge::mutate(Edge::follow(&address, KEY, &ASKS).await.stop().await, "edge-proves-no-history");
    cable.cut();
    cluster.nodes[0].kill();
    put_back(&image, &cluster.nodes[0].data);
    start(&mut cluster).await;

    enforce(&cluster.client(0), delete(TUPLE)).await;
    for (name, edge) in [("relay", &relay), ("below", &below), ("unknown to the log", &unknown)] {
        assert_ne!(edge.allows(QUERY).await, Ok(true), "{name}");
    }
    for edge in [&relay, &below] {
        comes_to(edge, LOST_QUERY, Ok(false)).await;
    }
    let restart = async |home, source: &str, discards: bool| {
        let edge = Edge::in_directory(home, source, KEY, &ASKS).await.ready().await;
        assert_eq!((edge.allows(QUERY).await, edge.allows(LOST_QUERY).await), (Ok(false), Ok(false)));
        if discards {
            edge.logs(DISCARDS).await;
        }
        assert_eq!(edge.log().contains(DISCARDS), discards, "{}", edge.log());
    };
    restart(ahead_below, &relay.address, true).await;
    // The cluster passes the indexes of the copies.
    fill(&cluster, 25).await;
    tokio::join!(
        restart(stopped, &address, true),
        restart(stopped_below, &relay.address, true),
        restart(own, &address, false)
    );
    let mutant = Edge::in_directory(mutant, &address, KEY, &ASKS).await.ready().await;
    assert_eq!(mutant.allows(LOST_QUERY).await, Ok(true), "the bug shows: {}", mutant.log());
}
