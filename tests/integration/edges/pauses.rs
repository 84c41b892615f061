//! Tests that connections stay open when a node or an edge (a sidecar) is paused while the deadlines of its calls pass.

use std::time::Duration;

use futures::future::join_all;

use super::process::Edge;
use super::{QUERY, TUPLE};
use crate::harness::{Client, Cluster, Fault, touch};

/// Gives up many checks during a pause, and expects an answer to one that was sent before them on the same connection.
async fn outlasts_a_pause(client: &Client, inflict: impl Fn(Fault)) {
    client.check(QUERY, None).await.expect("an answer");
    inflict(Fault::Pause);
    let hurried = async {
        let check = |_| tokio::time::timeout(Duration::from_millis(300), client.check(QUERY, None));
        assert!(join_all((0..150).map(check)).await.iter().all(Result::is_err), "it stands still");
        // The resets are sent by another task, which cannot be waited for.
        tokio::time::sleep(Duration::from_millis(200)).await;
        inflict(Fault::Resume);
    };
    let (patient, ()) = tokio::join!(client.check(QUERY, None), hurried);
    // On a slow machine, an edge's lease may have ended. An error of the connection has a source.
    if let Err(status) = patient {
        assert!(std::error::Error::source(&status).is_none() && status.message().contains("lease"), "{status:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deadlines_that_pass_during_a_pause_close_no_connection() {
    let cluster = Cluster::form(1).await;
    let node = cluster.client(0);
    node.write([touch(TUPLE)]).await.expect("valid");
    outlasts_a_pause(&node, |fault| cluster.nodes[0].inflict(fault)).await;
    let edge = Edge::start(&cluster).await;
    outlasts_a_pause(&edge.client, |fault| edge.inflict(fault)).await;
}
