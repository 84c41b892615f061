//! Tests failover from a silent node: its process is stopped by a signal, so its connections stay open but nothing is
//! answered. Edges (sidecars), and commands with several endpoints, continue at the other nodes.

use std::time::{Duration, Instant};

use super::process::Edge;
use super::{TUPLE, enforce};
use crate::harness::{
    Cluster, Fault, KEY, Ran, SETTLE_LIMIT, Settings, binary, eventually, run_at, run_command, touch,
};

/// Longer than a lease lasts and an election takes.
const SILENT: Duration = Duration::from_secs(6);
/// The time limit of a call. A command needs less, whichever node is silent.
const COMMAND_LIMIT: Duration = Duration::from_secs(10);

/// The position of the node that the only edge follows.
async fn followed(cluster: &Cluster) -> usize {
    let node = eventually("a node has an edge", SETTLE_LIMIT, async || {
        let status = run_at(cluster, 0, &["edge", "status", "--json"]).await;
        status.json()["node"].as_u64().filter(|node| *node > 0).ok_or(status)
    });
    usize::try_from(node.await).expect("it is small") - 1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_answers_without_a_gap_whichever_node_falls_silent() {
    let cluster = Cluster::form(3).await;
    cluster.client(0).write([touch(TUPLE)]).await.expect("valid");
    let edge = Edge::start(&cluster).await;
    // The node that the edge follows; then the leader, which may be another one; then one that does both.
    for case in ["followed", "leader", "both"] {
        let at = followed(&cluster).await;
        let leader = cluster.leader().await;
        if case == "both" && at != leader {
            let node_id = u64::try_from(at).expect("it is small") + 1;
            cluster.client(at).transfer_leader(node_id).await.expect("it is well");
        }
        let silent = if case == "leader" { leader } else { at };
        cluster.nodes[silent].inflict(Fault::Pause);
        let begun = Instant::now();
        let mut asked = 0;
        while begun.elapsed() < SILENT {
            let status = edge.gate("tom").await;
            assert_eq!(status, 200, "{case}: after {:?}: {}", begun.elapsed(), edge.get("/readyz", "").await);
            asked += 1;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(asked > 50, "{case}: {asked}");
        cluster.nodes[silent].inflict(Fault::Resume);
        // The next case begins with a cluster that is whole.
        cluster.assert_same_state().await;
    }
}

async fn command(endpoints: &str, words: &[&str]) -> Ran {
    let mut command = binary();
    command.args(words).args(["--endpoint", endpoints, "--key", KEY]);
    run_command(command, COMMAND_LIMIT).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_urgent_revocation_passes_while_the_first_endpoint_is_silent() {
    // The silent node is waited out, so the ceiling is part of the command's time.
    let cluster = Cluster::form_with(3, Settings { max_staleness_ms: Some(3_000), ..Settings::default() }).await;
    let edge = Edge::start(&cluster).await;
    for is_leader in [false, true] {
        enforce(&cluster.client(0), touch(TUPLE)).await;
        assert_eq!(edge.gate("tom").await, 200);
        let leader = cluster.leader().await;
        let silent = if is_leader { leader } else { cluster.others(&[leader])[0] };
        let order = [vec![silent], cluster.others(&[silent])].concat();
        let endpoints: Vec<&str> = order.iter().map(|at| cluster.nodes[*at].client_address.as_str()).collect();
        let endpoints = endpoints.join(",");
        cluster.nodes[silent].inflict(Fault::Pause);
        let revoked = command(&endpoints, &["relationship", "delete", TUPLE, "--await-enforced"]).await;
        assert!(revoked.code == Some(0) && revoked.out.starts_with("1 relationship deleted"), "{revoked:?}");
        assert!([403, 503].contains(&edge.gate("tom").await), "the edge is behind the write");
        let checked = command(&endpoints, &["permission", "check", "document:plan", "view", "user:tom"]).await;
        assert!(checked.code == Some(3) && checked.out.starts_with("denied"), "{checked:?}");
        // Nothing was sent to a node that is silent, so nothing is unknown.
        let alone =
            command(&cluster.nodes[silent].client_address, &["relationship", "touch", TUPLE, "--timeout", "2s"]);
        let alone = alone.await;
        assert!(alone.code == Some(1) && alone.err.contains("no node answers"), "{alone:?}");
        cluster.nodes[silent].inflict(Fault::Resume);
        cluster.assert_same_state().await;
        assert_eq!(edge.gate("tom").await, 403, "nothing was written later");
    }
}
