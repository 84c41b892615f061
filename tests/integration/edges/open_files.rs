//! Tests an edge with more clients than its limit of open files allows.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::process::Edge;
use super::{QUERY, TUPLE, comes_to};
use crate::harness::{Cluster, SETTLE_LIMIT, eventually, touch, within};

const FILES: usize = 128;
const SPARE_FILES: usize = 64;
const CLIENTS: usize = FILES + 10;

/// Holds one connection, and counts it in `served` at its first answer. Goes on with requests if `stays`.
async fn client(address: String, key: &str, served: Arc<AtomicUsize>, stays: bool) {
    let mut stream = TcpStream::connect(address).await.expect("the system's queue has room");
    let request = format!("GET /livez HTTP/1.1\r\nhost: edge\r\nquorate-key: {key}\r\n\r\n");
    let mut ask = async || {
        stream.write_all(request.as_bytes()).await.expect("the connection stays open");
        assert!(stream.read(&mut [0; 4096]).await.expect("the connection stays open") > 0);
    };
    ask().await;
    served.fetch_add(1, Ordering::Relaxed);
    if stays {
        loop {
            // Often enough that the edge does not close the connection as idle.
            tokio::time::sleep(Duration::from_secs(1)).await;
            ask().await;
        }
    }
}

fn lower_limit(edge: &Edge) {
    let lowered =
        Command::new("prlimit").arg(format!("--pid={}", edge.pid())).arg(format!("--nofile={FILES}")).status();
    assert!(lowered.expect("util-linux has prlimit").success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_without_a_key_yield_to_a_client_with_one() {
    let cluster = Cluster::form(1).await;
    let edge = Edge::start(&cluster).await;
    lower_limit(&edge);
    let mut strangers = JoinSet::new();
    for _ in 0..CLIENTS {
        strangers.spawn(client(edge.address.clone(), "wrong", Arc::default(), true));
    }
    edge.logs("open files").await;
    let served = within("the client is served", SETTLE_LIMIT, edge.get("/metrics", "")).await;
    assert!(served.starts_with("HTTP/1.1 200 "), "{served}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_leave_an_edge_the_descriptors_to_reach_its_node() {
    let mut cluster = Cluster::form(1).await;
    let edge = Edge::start(&cluster).await;
    // This client has its connection before the others come.
    comes_to(&edge, QUERY, Ok(false)).await;
    lower_limit(&edge);

    let served = Arc::new(AtomicUsize::new(0));
    let mut staying = JoinSet::new();
    for _ in 0..CLIENTS {
        staying.spawn(client(edge.address.clone(), "asks", Arc::clone(&served), true));
    }
    edge.logs("open files").await;
    cluster.nodes[0].kill();
    cluster.nodes[0].start().await;
    eventually("the node takes a write", SETTLE_LIMIT, async || cluster.client(0).write([touch(TUPLE)]).await).await;
    comes_to(&edge, QUERY, Ok(true)).await;
    let accepted = served.load(Ordering::Relaxed);
    assert!((16..FILES - SPARE_FILES).contains(&accepted), "{accepted} clients were served");

    // A client that had to wait is served once others leave.
    let late = tokio::spawn(client(edge.address.clone(), "asks", served, false));
    staying.shutdown().await;
    within("the late client is served", SETTLE_LIMIT, late).await.expect("it got an answer");
}
