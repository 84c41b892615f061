//! Tests a node's connection limits: connections that send no requests, or too many, exhaust neither its file
//! descriptors nor its memory, and block no other client.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tonic::Streaming;

use crate::harness::wire::authzed::{WatchRequest, WatchResponse};
use crate::harness::{
    Client, Cluster, KEY, Load, SETTLE_LIMIT, Settings, eventually, exchange, fully, metric, say, touch, within,
};

const CHECK: &str = "document:plan#view@user:tom";
const TUPLE: &str = "document:plan#viewer@user:tom";
const LIMIT: Duration = Duration::from_secs(20);

/// A busy machine keeps a heartbeat waiting for a moment. An election says something where it comes after seconds.
const PATIENT: [&str; 2] = ["--election-timeout-min-ms=4000", "--election-timeout-max-ms=8000"];

fn settings(flags: &[&str]) -> Settings {
    let flags = [&["--metrics-listen", "127.0.0.1:0"], &PATIENT[..], flags].concat();
    Settings { gateway: true, flags: flags.into_iter().map(str::to_owned).collect(), ..Settings::default() }
}

async fn begin_watch(client: &Client) -> Streaming<WatchResponse> {
    client.watches.clone().watch(WatchRequest::default()).await.expect("a watch begins").into_inner()
}

/// Connections that send nothing.
async fn silent(address: &str, count: usize) -> Vec<TcpStream> {
    let mut connections = Vec::with_capacity(count);
    for _ in 0..count {
        // One that the node ends at once is as good as one that it keeps.
        if let Ok(connection) = TcpStream::connect(address).await {
            connections.push(connection);
        }
    }
    connections
}

/// A client of gRPC's C library that is told of several nodes names all of them to each.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_names_several_nodes_is_answered() {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    let cluster = Cluster::form(1).await;
    let address = &cluster.nodes[0].client_address;
    for authority in [address.clone(), format!("{address},127.0.0.1:1"), format!("{address},[::1]:1")] {
        let mut fields = Vec::new();
        let path = "/grpc.health.v1.Health/Check";
        for (name, value) in [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", path),
            (":authority", &authority),
            ("te", "trailers"),
            ("content-type", "application/grpc"),
        ] {
            // Written out, and in no table: RFC 7541, 6.2.2.
            fields.push(0);
            for text in [name, value] {
                fields.push(u8::try_from(text.len()).expect("short"));
                fields.extend(text.as_bytes());
            }
        }
        let length = u8::try_from(fields.len()).expect("short");
        let request = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            &[0, 0, 0, 4, 0, 0, 0, 0, 0][..],
            &[0, 0, length, HEADERS, 4, 0, 0, 0, 1],
            &fields,
            &[0, 0, 5, 0, 1, 0, 0, 0, 1],
            &[0; 5],
        ];
        let mut stream = TcpStream::connect(address).await.expect("it listens");
        stream.write_all(&request.concat()).await.expect("it reads");
        // The first frame about the request: its answer, or that it is reset.
        let kind = within("an answer", LIMIT, async {
            loop {
                let mut head = [0; 9];
                stream.read_exact(&mut head).await.expect("the connection stays");
                let length = usize::from(head[1]) << 8 | usize::from(head[2]);
                stream.read_exact(&mut vec![0; length]).await.expect("the connection stays");
                if head[8] == 1 && [HEADERS, RESET].contains(&head[3]) {
                    break head[3];
                }
            }
        });
        assert_eq!(kind.await, HEADERS, "{authority}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_silent_connections_block_no_client() {
    const MOST: usize = 200;
    let cluster = Cluster::form_with(1, settings(&["--connections", "200"])).await;
    let node = &cluster.nodes[0];
    let files = node.open_files();
    let old = cluster.client(0);
    let mut watch = begin_watch(&old).await;
    let client = node.client_address.clone();
    let gateway = node.gateway_address();
    let metrics = node.metrics_address();
    let held = [silent(&client, 3_000).await, silent(&gateway, 1_000).await, silent(&metrics, 1_000).await];
    assert!(held.iter().map(Vec::len).sum::<usize>() > 4_500);

    // A client that had shown a key has kept its connection, and a new one with a key gets in, on each listener.
    let written = within("a write", LIMIT, cluster.client(0).write([touch(TUPLE)])).await.expect("a new client");
    let told = within("the watch", LIMIT, watch.message()).await.expect("the connection stays").expect("it goes on");
    assert_eq!(told.changes_through, Some(written));
    assert!(within("a check", LIMIT, old.check(CHECK, fully())).await.expect("the old client").allowed);
    let healthz = b"GET /healthz HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n";
    assert!(exchange(&gateway, healthz).await.expect("it is served").starts_with("HTTP/1.1 200"));

    let open = metric(node, "quorate_connections{listener=\"client\"}").await;
    let gave_way = metric(node, "quorate_connections_ended_total{listener=\"client\",reason=\"gave_way\"}").await;
    assert!(open <= MOST as f64, "{open} are open");
    assert!(gave_way >= (3_000 - MOST) as f64, "{gave_way} gave way");
    let more = node.open_files() - files;
    say(&format!("5000 silent connections: {open} held on the clients' listener, {more} more files open in the node"));
    assert!(more <= 2 * MOST + 128 + 50, "{more} more files are open");
    node.logs("there is no room for more connections").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn authenticated_connections_stay_and_one_beyond_the_limit_is_refused() {
    const MOST: usize = 12;
    let cluster = Cluster::form_with(1, settings(&["--connections", "12"])).await;
    let node = &cluster.nodes[0];
    let refused = "quorate_connections_ended_total{listener=\"client\",reason=\"full\"}";
    let mut held = Vec::new();
    // The connections with which the cluster was formed are going, or gone.
    eventually("all places are taken by those who have a key", LIMIT, async || {
        while metric(node, "quorate_connections{listener=\"client\"}").await < MOST as f64 {
            let client = cluster.client(0);
            held.push((begin_watch(&client).await, client));
        }
        if held.len() >= MOST { Ok(()) } else { Err(held.len()) }
    })
    .await;
    let before = metric(node, refused).await;
    let late = cluster.client(0);
    let error = within("an answer", LIMIT, late.check(CHECK, fully())).await.expect_err("there is no place");
    // Not an answer: the client reports a connection that was closed before either side sent anything.
    assert!(
        std::error::Error::source(&error).is_some_and(|source| source.is::<tonic::transport::Error>()),
        "{error:?}"
    );
    assert!(metric(node, refused).await > before);
    node.logs("connections are refused: there is no room for more").await;
    let written = held[1].1.write([touch("document:other#viewer@user:tom")]).await.expect("it has a connection");
    for (watch, _) in &mut held {
        loop {
            let told = within("the watch", LIMIT, watch.message()).await.expect("it stays").expect("it goes on");
            if told.changes_through.as_ref() == Some(&written) {
                break;
            }
        }
    }
    drop(held.pop());
    eventually("a place for the next one", LIMIT, async || late.check(CHECK, fully()).await).await;
}

/// How long the node keeps a connection on which one of `bytes` arrives from time to time.
async fn borne(address: &str, bytes: &'static [u8]) -> Duration {
    let mut connection = TcpStream::connect(address).await.expect("it listens");
    let began = Instant::now();
    let mut sent = 0;
    let mut answer = [0; 1024];
    loop {
        let next = tokio::time::sleep(Duration::from_millis(300));
        tokio::select! {
            read = connection.read(&mut answer) => match read {
                Ok(0) | Err(_) => return began.elapsed(),
                Ok(_) => {}
            },
            () = next => {
                let byte = bytes.get(sent).copied();
                sent += 1;
                if let Some(byte) = byte && connection.write_all(&[byte]).await.is_err() {
                    return began.elapsed();
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_and_slow_connections_are_closed_after_a_timeout() {
    let cluster = Cluster::form_with(1, settings(&[])).await;
    let node = &cluster.nodes[0];
    let client = node.client_address.clone();
    let gateway = node.gateway_address();
    let metrics = node.metrics_address();
    const SLOW: &[u8] = b"POST /v1/permissions/check HTTP/1.1\r\nhost: a-node-with-a-long-name.example\r\n";
    let all = futures::future::join_all([
        borne(&client, b""),
        borne(&client, b"PRI * HTTP/2.0"),
        borne(&gateway, b""),
        borne(&gateway, SLOW),
        borne(&metrics, b""),
        borne(&metrics, SLOW),
    ]);
    let began = Instant::now();
    let borne = within("the end of all connections", LIMIT, all).await;
    say(&format!("silent and slow connections were borne for {borne:.1?}, in all {:.1?}", began.elapsed()));
    assert!(borne.iter().all(|time| *time >= Duration::from_secs(4)), "{borne:?}");
    let silent = metric(node, "quorate_connections_ended_total{listener=\"gateway\",reason=\"silent\"}").await;
    assert_eq!(silent, 2.0);
    assert!(cluster.client(0).status().await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connections_to_the_peer_ports_cause_no_election() {
    let cluster = Cluster::form_with(3, settings(&[])).await;
    let leader = cluster.leader().await;
    let term = cluster.status(leader).await.term;
    let mut load = Load::start(&cluster.clients(), 1);
    load.progress(20).await;
    let mut held = Vec::new();
    for node in &cluster.nodes {
        // A busy machine opens them so slowly that the first are ended for their silence before the listener is full.
        let crowd = eventually("strangers give way", SETTLE_LIMIT, async || {
            let name = "quorate_connections_ended_total{listener=\"peer\",reason=\"gave_way\"}";
            let before = metric(node, name).await;
            let crowd = silent(&node.peer_address, 2_000).await;
            let given = metric(node, name).await - before;
            if given >= 900.0 { Ok(crowd) } else { Err(given) }
        });
        held.extend(crowd.await);
    }
    load.progress(50).await;
    load.stop().await;
    let status = cluster.status(leader).await;
    assert_eq!((status.term, cluster.leader().await), (term, leader), "strangers brought on an election");
    cluster.assert_same_state().await;
}

/// A request whose head tells the node enough to refuse it, with a body that is still coming.
fn refused_request(bytes: usize) -> Vec<u8> {
    let head = format!(
        "POST /v1/permissions/check HTTP/1.1\r\nhost: node\r\nauthorization: Bearer wrong-{KEY}\r\n\
         content-length: {bytes}\r\n\r\n"
    );
    [head.as_bytes(), &vec![b' '; bytes]].concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_client_gets_the_error_while_it_is_still_sending() {
    let cluster = Cluster::form_with(1, settings(&[])).await;
    let gateway = cluster.nodes[0].gateway_address();
    for bytes in [10, 100_000, 8 << 20] {
        let request = refused_request(bytes);
        for attempt in 0..5 {
            let answer: io::Result<String> = within("the answer", LIMIT, exchange(&gateway, &request)).await;
            let answer = answer.unwrap_or_else(|error| panic!("{bytes} bytes, attempt {attempt}: {error}"));
            assert!(answer.starts_with("HTTP/1.1 403") && answer.contains("invalid token"), "{bytes}: {answer}");
        }
    }
    // A client that asks first is told before it sends anything.
    let expects =
        b"POST /v1/permissions/check HTTP/1.1\r\nhost: node\r\nexpect: 100-continue\r\ncontent-length: 9\r\n\r\n";
    let answer = within("the answer", LIMIT, exchange(&gateway, expects)).await.expect("it is told");
    assert!(answer.starts_with("HTTP/1.1 401"), "{answer}");
    // A client that never stops is disconnected in the end.
    let mut endless = TcpStream::connect(&gateway).await.expect("it listens");
    let head = b"POST /v1/permissions/check HTTP/1.1\r\nhost: node\r\ncontent-length: 99999999999\r\n\r\n";
    endless.write_all(head).await.expect("it is taken");
    let piece = vec![b' '; 1 << 16];
    let ended = within("the end of the connection", SETTLE_LIMIT, async {
        let mut sent = 0_usize;
        while endless.write_all(&piece).await.is_ok() {
            sent += piece.len();
        }
        sent
    });
    let sent = ended.await;
    assert!(sent < 64 << 20, "{sent} bytes of a refused body were taken");
}
