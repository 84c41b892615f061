//! Tests that a stream keeps no memory of messages that its client has read, and that a gauge shows the unread ones.

use std::ops::Range;

use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tonic::codec::CompressionEncoding;

use crate::harness::wire::authzed::{WatchRequest, ZedToken};
use crate::harness::{Client, Cluster, KEY, Node, SETTLE_LIMIT, Settings, eventually, metric, say, touch, within};

const WATCHES: usize = 21;
/// About the size of the message for [`write_much`].
const MESSAGE_BYTES: u64 = 1_000_000;

async fn write_much(client: &Client, name: &str) {
    client.write((0..500).map(|n| touch(&format!("document:{name}{n:01000}#viewer@user:{n:01000}")))).await.unwrap();
}

/// A node, and a token from before its first large write.
async fn start() -> (Cluster, ZedToken) {
    let flags = vec!["--metrics-listen=127.0.0.1:0".to_owned()];
    // Freed memory leaves the process at once.
    let purge = |_: usize, node: &mut Node| node.variables.push(("MIMALLOC_PURGE_DELAY", "0".into()));
    let cluster = Cluster::form_each(1, Settings { gateway: true, flags, ..Settings::default() }, purge).await;
    let token = cluster.client(0).write([touch("document:plan#viewer@user:tom")]).await.unwrap();
    write_much(&cluster.client(0), "a").await;
    (cluster, token)
}

/// `read` opens a watch, and returns the watch after its first message.
async fn assert_nothing_is_kept<W>(node: &Node, protocol: &str, read: impl AsyncFn() -> W) -> Vec<W> {
    let (mut watches, mut growths) = (Vec::new(), Vec::new());
    for _ in 0..WATCHES {
        let before = node.resident_bytes();
        watches.push(within("the large message", SETTLE_LIMIT, read()).await);
        growths.push(node.resident_bytes().saturating_sub(before));
    }
    // The median, because the first large message on each of the node's threads lets that thread's heap grow.
    growths.sort_unstable();
    let each = growths[WATCHES / 2];
    say(&format!("a watch over {protocol} keeps {each} bytes"));
    assert!(each < MESSAGE_BYTES * 2 / 3, "a watch over {protocol} keeps {each} bytes");
    watches
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_does_not_keep_the_buffer_of_its_largest_message() {
    let (cluster, token) = start().await;
    let (node, client) = (&cluster.nodes[0], cluster.client(0));
    let request = WatchRequest { optional_start_cursor: Some(token.clone()), ..Default::default() };
    // Watches stay open, so that later ones cannot reuse their memory.
    let mut open = Vec::new();
    let gzip = client.watches.clone().accept_compressed(CompressionEncoding::Gzip);
    for (protocol, watches) in [("gRPC", client.watches), ("gRPC with gzip", gzip)] {
        let read = async || {
            let mut watch = watches.clone().watch(request.clone()).await.unwrap().into_inner();
            assert_eq!(watch.message().await.unwrap().expect("a message").updates.len(), 500);
            watch
        };
        open.push(assert_nothing_is_kept(node, protocol, read).await);
    }
    let body = json!({ "optionalStartCursor": { "token": token.token } }).to_string();
    let head = format!("host: node\r\nauthorization: Bearer {KEY}\r\ncontent-length: {}", body.len());
    let read = async || {
        let mut socket = TcpStream::connect(node.gateway_address()).await.unwrap();
        socket.write_all(format!("POST /v1/watch HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
        let mut lines = BufReader::new(socket).lines();
        while (lines.next_line().await.unwrap().expect("a line").len() as u64) < MESSAGE_BYTES {}
        lines
    };
    assert_nothing_is_kept(node, "JSON", read).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_gauge_shows_unread_messages_until_they_are_read() {
    let (cluster, token) = start().await;
    let mut client = cluster.client(0);
    // Together more than the client's flow-control window.
    for name in ["b", "c"] {
        write_much(&client, name).await;
    }
    let held = async |expected: Range<u64>| {
        let bytes = metric(&cluster.nodes[0], "quorate_memory_held_bytes{budget=\"unread_answers\"}").await as u64;
        if expected.contains(&bytes) { Ok(()) } else { Err(bytes) }
    };
    let request = WatchRequest { optional_start_cursor: Some(token), ..Default::default() };
    let mut watch = client.watches.watch(request).await.unwrap().into_inner();
    eventually("a message is held", SETTLE_LIMIT, async || held(MESSAGE_BYTES..10 * MESSAGE_BYTES).await).await;
    for _ in 0..3 {
        watch.message().await.unwrap().expect("a message");
    }
    eventually("nothing is held", SETTLE_LIMIT, async || held(0..1).await).await;
}
