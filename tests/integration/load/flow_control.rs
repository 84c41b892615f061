//! Tests the flow control of bulk writes: they wait for the voters that are serving, and for no others. The pacing
//! itself is tested in `raft/flow_control.rs`.

use futures::future::join_all;

use crate::harness::{Client, Cluster, Fault, Settings, touch};

const WRITERS: usize = 8;
const TUPLES: usize = 500;
const NOT_AWAITED: &str = "bulk writes do not wait for a voter";

/// More at once than the leader proposes at once. None may fail.
async fn write_in_bulk(client: &Client, round: usize) {
    let writes = (0..WRITERS).map(|writer| {
        let tuples = (0..TUPLES).map(move |n| touch(&format!("document:d{round}-{writer}-{n}#viewer@user:tom")));
        client.write(tuples)
    });
    for written in join_all(writes).await {
        written.expect("a majority is up");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bulk_writes_outlast_a_transfer_and_a_frozen_voter() {
    // An election in between would make outcomes unknown.
    let flags = ["--election-timeout-min-ms=4000", "--election-timeout-max-ms=8000"].map(str::to_owned).to_vec();
    let cluster = Cluster::form_with(3, Settings { flags, ..Settings::default() }).await;
    let first = cluster.client(cluster.leader().await);
    let ((), transferred) = tokio::join!(write_in_bulk(&first, 0), first.transfer_leader(0));
    transferred.expect("all are healthy");

    let leader = cluster.leader().await;
    let frozen = cluster.others(&[leader])[0];
    cluster.nodes[frozen].inflict(Fault::Pause);
    for round in 1..3 {
        write_in_bulk(&cluster.client(leader), round).await;
    }
    cluster.nodes[leader].logs(NOT_AWAITED).await;
    cluster.nodes[frozen].inflict(Fault::Resume);
    cluster.assert_same_state().await;
}
