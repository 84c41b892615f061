//! Tests that a node without its cluster ages out the connections of its clients, and that a starting node does not. Edges
//! and connectors continue, and a watch ends and can be resumed.

use std::fs::{self, File};
use std::io::Write as _;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

use crate::edges::process::Edge;
use crate::harness::wire::authzed::WatchRequest;
use crate::harness::{
    Client, Cluster, KEY, Proxy, SETTLE_LIMIT, Settings, binary, eventually, fully, relationship_text, run_at, touch,
    within,
};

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

/// Returns once one stream of the edge has lasted longer than any connection may. An edge also ends its stream when a busy machine
/// delays a ping, so this need not be the first stream.
async fn await_long_stream(edge: &Edge) {
    let (mut ended_before, mut since) = (String::new(), Instant::now());
    eventually("a stream of the edge outlasts the age of its connection", 2 * SETTLE_LIMIT, async || {
        let metrics = edge.get("/metrics", "").await;
        let ended =
            metrics.lines().find(|line| line.starts_with("quorate_edge_streams_ended_total ")).expect("a count");
        if ended != ended_before {
            (ended_before, since) = (ended.to_owned(), Instant::now());
        }
        if since.elapsed() > MAX_AGE + Duration::from_secs(1) { Ok(()) } else { Err(edge.log()) }
    })
    .await;
}

/// The node receives no log, but still reaches the leader, and passes leases on to an edge with `--max-staleness`. Without leases,
/// an edge ends its stream before the connection ages out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_an_edge_and_a_connector_lose_nothing_when_their_connections_age_out() {
    let mut cluster = Cluster::form_with(1, Settings { max_staleness_ms: Some(5000), ..Settings::default() }).await;
    let deaf = cluster.prepare_one_more();
    let cable =
        Proxy::of(TcpListener::bind("127.0.0.1:0").await.expect("a free port"), &cluster.nodes[deaf].peer_address);
    cluster.nodes[deaf].flags.extend(["--peer-advertise".to_owned(), cable.address.clone()]);
    cluster.nodes[deaf].start().await;
    cluster.client(deaf).join(vec![cluster.nodes[0].peer_address.clone()], true).await.expect("it joins");
    let address = &cluster.nodes[deaf].client_address;

    let edge = Edge::follow(address, KEY, &["--client-key", "asks", "--max-staleness", "1h"]).await;
    let watch_after = async |optional_start_cursor| {
        let request = WatchRequest { optional_start_cursor, ..WatchRequest::default() };
        cluster.client(deaf).watches.watch(request).await.expect("it begins").into_inner()
    };
    let mut watch = watch_after(None).await;
    let [mapping, source, log] = ["hr.toml", "changes.jsonl", "connector.log"].map(|name| edge.home.path().join(name));
    fs::write(&mapping, "source = \"hr\"\nrelations = [\"document#viewer\"]").expect("writable");
    let mut lines = File::create(&source).expect("writable");
    let mut command = binary();
    command.args(["connect", "run", "--endpoint", address, "--key", KEY]).arg(&mapping).arg("--source").arg(&source);
    command.stderr(File::create(&log).expect("writable"));
    let _connector = Command::from(command).kill_on_drop(true).spawn().expect("the binary starts");

    let viewer = |user: &str| format!("document:plan#viewer@user:{user}");
    let mut grant = |user: &str| {
        let line = serde_json::json!({ "key": user, "version": 1, "relationships": [viewer(user)] }).to_string();
        writeln!(lines, "{line}").expect("writable");
    };
    // The edge answers the first check from its replica, and forwards the second on another connection.
    let await_allowed = async |user: &str| {
        for consistency in [None, fully()] {
            eventually(user, SETTLE_LIMIT, async || {
                let answer = edge.client.check(&format!("document:plan#view@user:{user}"), consistency.clone()).await;
                let is_allowed = answer.as_ref().is_ok_and(|answer| answer.allowed);
                if is_allowed { Ok(()) } else { Err((answer, fs::read_to_string(&log))) }
            })
            .await;
        }
    };
    grant("before");
    await_allowed("before").await;
    let first = within("a change", SETTLE_LIMIT, watch.message()).await.expect("no error").expect("a message");

    cable.cut();
    cluster.client(0).write([touch("group:eng#member@user:tom")]).await.expect("the node lacks this entry");
    grant("during");
    let is_cut_off = async || if run_at(&cluster, deaf, &["health"]).await.code == Some(1) { Ok(()) } else { Err(()) };
    eventually("the node is not ready", SETTLE_LIMIT, is_cut_off).await;
    tokio::join!(time_of(await_go_away(address)), await_long_stream(&edge));
    let ended = within("the end of the watch", SETTLE_LIMIT, watch.message()).await.expect_err("the node is stale");
    assert_eq!(ended.code(), tonic::Code::Unavailable);
    cable.mend();
    grant("after");

    let users = ["before", "during", "after"];
    for user in users {
        await_allowed(user).await;
    }
    let mut watched: Vec<_> =
        first.updates.iter().flat_map(|update| &update.relationship).map(relationship_text).collect();
    let mut watch = watch_after(first.changes_through).await;
    while watched.len() < users.len() {
        let event =
            within("a change", SETTLE_LIMIT, watch.message()).await.expect("no error").expect("the watch continues");
        let changed = event.updates.iter().flat_map(|update| &update.relationship).map(relationship_text);
        watched.extend(changed.filter(|text| text.starts_with("document:")));
    }
    watched.sort();
    assert_eq!(watched, ["after", "before", "during"].map(viewer));
}
