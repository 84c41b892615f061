//! Tests what accumulates on a node with many tenants: leaked connections, large log entries and requests, and watches of quiet stores.

use std::time::Duration;

use futures::future::try_join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::harness::wire::authzed::{CheckPermissionRequest, RelationshipFilter, WatchRequest};
use crate::harness::{
    Cluster, KEY, SCHEMA, Settings, check_item, context, eventually, exchange, filter, fully, is_allowed, metric,
    run_at, touch, within,
};

const LIMIT: Duration = Duration::from_secs(90);

async fn start(flags: &[&str]) -> Cluster {
    let flags = [&["--metrics-listen=127.0.0.1:0"], flags].concat().into_iter().map(str::to_owned).collect();
    Cluster::form_with(1, Settings { gateway: true, flags, ..Settings::default() }).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaked_connections_keep_out_neither_operators_nor_probes_and_end_no_watch() {
    let cluster = start(&["--connections=12"]).await;
    let gateway = cluster.nodes[0].gateway_address();
    let mut watcher = cluster.client(0);
    let mut watch = watcher.watches.watch(WatchRequest::default()).await.unwrap().into_inner();
    let request = format!(
        "POST /v1/schema/read HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {KEY}\r\ncontent-length: 2\r\n\r\n{{}}"
    );
    let mut leaked = Vec::new();
    for _ in 0..20 {
        let (client, mut json) = (cluster.client(0), TcpStream::connect(&gateway).await.unwrap());
        client.check("document:plan#view@user:tom", fully()).await.expect("an idle connection yields");
        json.write_all(request.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        json.read_exact(&mut status).await.expect("an idle connection yields");
        assert_eq!(&status, b"HTTP/1.1 200");
        leaked.push((client, json));
    }
    assert_eq!(run_at(&cluster, 0, &["cluster", "clients"]).await.code, Some(0));
    let probe = exchange(&gateway, b"GET /healthz HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await.unwrap();
    assert!(probe.starts_with("HTTP/1.1 200"), "{probe}");
    let written = cluster.client(0).write([touch("document:plan#viewer@user:tom")]).await.unwrap();
    assert_eq!(within("the change", LIMIT, watch.message()).await.unwrap().unwrap().changes_through, Some(written));
    let displaced = "quorate_connections_ended_total{listener=\"gateway\",reason=\"displaced\"}";
    assert_eq!(metric(&cluster.nodes[0], displaced).await, 8.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_of_few_large_entries_is_purged_for_its_size() {
    let mut cluster = start(&["--keep-log-mib=16", "--request-timeout-ms=60000"]).await;
    let client = cluster.client(0);
    // A comment is cheap to validate, and this one cannot be compressed.
    let noise: String = (0..100_000).map(|_| format!("{:032x}", rand::random::<u128>())).collect();
    for round in 0..26 {
        client.write_schema(&format!("{SCHEMA}\n// {round} {noise}\n")).await.unwrap();
    }
    client.write([touch("document:plan#viewer@user:tom")]).await.unwrap();
    let node = &mut cluster.nodes[0];
    eventually("the log is purged", LIMIT, async || {
        let purged = metric(node, "quorate_log_position{position=\"purged\"}").await;
        let mib = metric(node, "quorate_store_bytes{part=\"log\"}").await / f64::from(1 << 20);
        if purged > 0.0 && mib <= 64.0 { Ok(()) } else { Err((purged, mib)) }
    })
    .await;
    node.kill();
    node.start().await;
    assert!(
        eventually("a check", LIMIT, async || client.check("document:plan#view@user:tom", fully()).await).await.allowed
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_of_a_quiet_store_outlives_the_history_that_other_stores_write() {
    let cluster = start(&["--history-retain-ms=1000", "--history-retain-entries=3"]).await;
    let position =
        async |name: &str| metric(&cluster.nodes[0], &format!("quorate_log_position{{position=\"{name}\"}}")).await;
    let mut client = cluster.client(0);
    let mut watch = client.watches.watch(WatchRequest::default()).await.unwrap().into_inner();
    let begun = position("applied").await;
    eventually("the start of the watch expires", LIMIT, async || {
        for command in [&["store", "create", "other"][..], &["store", "delete", "other", "--yes"]] {
            let ran = run_at(&cluster, 0, command).await;
            assert_eq!(ran.code, Some(0), "{ran:?}");
        }
        let oldest = position("oldest").await;
        if oldest > begun { Ok(()) } else { Err(oldest) }
    })
    .await;
    let written = client.write([touch("document:plan#viewer@user:tom")]).await.unwrap();
    assert_eq!(within("the change", LIMIT, watch.message()).await.unwrap().unwrap().changes_through, Some(written));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_requests_wait_for_memory_and_open_streams_keep_none_out() {
    let cluster = start(&["--memory-mib=256", "--request-timeout-ms=60000", "--evaluation-wait-ms=30000"]).await;
    let client = cluster.client(0);
    client.write([touch("document:plan#viewer@user:tom")]).await.unwrap();
    // Decoded, these watches together exceed the node's 32 MiB, and so do the checks.
    let long = RelationshipFilter { optional_resource_id: "x".repeat(1_000), ..filter("document") };
    let watch = WatchRequest { optional_relationship_filters: vec![long; 1_000], ..WatchRequest::default() };
    let watches = (0..12).map(async |_| client.watches.clone().watch(watch.clone()).await);
    let _open = try_join_all(watches).await.unwrap();
    let item = check_item("document:plan#view@user:tom");
    let check = CheckPermissionRequest {
        consistency: fully(),
        resource: item.resource,
        permission: item.permission,
        subject: item.subject,
        context: Some(context(&format!(r#"{{"note": "{}"}}"#, "x".repeat(1_400_000)))),
        with_tracing: false,
    };
    let checks = (0..12).map(async |_| client.permissions.clone().check_permission(check.clone()).await);
    for answer in try_join_all(checks).await.unwrap() {
        assert!(is_allowed(answer.into_inner().permissionship()));
    }
}
