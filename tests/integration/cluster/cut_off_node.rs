//! Tests that a node without its cluster ages out the connections of its clients, and that a starting node does not.

use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::harness::{Client, Cluster, SETTLE_LIMIT, Settings, eventually, run_at, within};

/// The least and the most time that a connection lasts at a cut-off node.
const MIN_AGE: Duration = Duration::from_secs(8);
const MAX_AGE: Duration = Duration::from_secs(12);

/// Opens an HTTP/2 connection, and returns when the node sends a GOAWAY, which must be graceful.
async fn await_go_away(address: &str) {
    const GO_AWAY: u8 = 7;
    const PREFACE_AND_SETTINGS: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    stream.write_all(PREFACE_AND_SETTINGS).await.expect("it is open");
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.expect("a frame");
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        stream.read_exact(&mut payload).await.expect("its payload");
        if head[3] == GO_AWAY {
            assert_eq!(payload, [0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0], "every call may finish, and there is no error");
            return;
        }
    }
}

/// Makes requests on one HTTP/1.1 connection, until an answer says that the connection ends.
async fn await_close(address: &str) {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let mut requests = tokio::time::interval(Duration::from_millis(200));
    loop {
        requests.tick().await;
        stream.write_all(b"HEAD /readyz HTTP/1.1\r\nhost: node\r\n\r\n").await.expect("it is open");
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.expect("an answer"));
        }
        if String::from_utf8_lossy(&head).contains("connection: close") {
            return;
        }
    }
}

async fn time_of(connection: impl Future<Output = ()>) -> Duration {
    let opened = Instant::now();
    within("the end of a connection", SETTLE_LIMIT, connection).await;
    opened.elapsed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_quorum_ages_out_connections_and_still_answers() {
    let settings = Settings { gateway: true, max_staleness_ms: Some(2000), ..Settings::default() };
    let mut cluster = Cluster::form_with(2, settings).await;
    let learner = cluster.add_learner().await;
    let is_ready = async || if run_at(&cluster, 0, &["health"]).await.code == Some(0) { Ok(()) } else { Err(()) };
    eventually("the node has caught up", SETTLE_LIMIT, is_ready).await;
    cluster.nodes[1].kill();
    cluster.nodes[learner].kill();
    // Without a quorum, a leader confirms nothing. So the learner stays in its start.
    cluster.nodes[learner].start().await;

    let (cut_off, starting) = (&cluster.nodes[0], &cluster.nodes[learner]);
    let (gateway, starting_gateway) = (cut_off.gateway_address(), starting.gateway_address());
    let at_the_start = async {
        tokio::select! {
            () = await_go_away(&starting.client_address) => {}
            () = await_close(&starting_gateway) => {}
        }
    };
    let (grpc, http, at_the_start) = tokio::join!(
        time_of(await_go_away(&cut_off.client_address)),
        time_of(await_close(&gateway)),
        tokio::time::timeout(MAX_AGE + Duration::from_secs(1), at_the_start),
    );
    assert!(grpc >= MIN_AGE && http >= MIN_AGE, "{grpc:?}, {http:?}");
    at_the_start.expect_err("a start ages out nothing");

    Client::new(&cut_off.client_address).status().await.expect("a new connection gets its answer");
}
