//! Tests an edge (a sidecar with a partial replica) in three difficult cases: it continues without the cluster, it must
//! meet a consistency that its replica cannot give, or the schema lacks a permission that the edge is configured to
//! answer.

use tonic::Code;

use super::process::Edge;
use super::{QUERY, TUPLE, enforce};
use crate::harness::{Cluster, KEY, SCHEMA, SETTLE_LIMIT, eventually, run_at, touch};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_with_max_staleness_keeps_answering_while_disconnected() {
    let mut cluster = Cluster::form(1).await;
    let node = cluster.client(0);
    let address = cluster.nodes[0].client_address.clone();
    node.write([touch(TUPLE)]).await.expect("valid");
    let flags = ["--client-key", "asks", "--max-staleness", "1h"];
    let edge = Edge::follow(&address, KEY, &flags).await;
    let said = enforce(&node, touch("document:other#viewer@user:tom")).await;
    let unawaited = said.get("quorate-unawaited-points").map(|names| names.to_str().expect("text").to_owned());
    assert_eq!(unawaited.as_deref(), Some("1: beside"), "{said:?}");
    let status = run_at(&cluster, 0, &["edge", "status", "--json"]).await.json();
    assert_eq!((status["state"].as_str(), status["max_staleness_ms"].as_u64()), (Some("unawaited"), Some(3_600_000)));

    // A floor demands what no edge can promise: a node answers, as long as there is one.
    let floor = async |what: &str| {
        let ran = run_at(&cluster, 0, &["floor", "set", what]).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    };
    let forwarded = async || {
        assert_eq!(edge.allows(QUERY).await, Ok(true));
        let metrics = edge.get("/metrics", "").await;
        let line = metrics.lines().find_map(|line| line.strip_prefix("quorate_edge_forwarded_total "));
        line.and_then(|count| count.parse::<u64>().ok()).expect("a count")
    };
    floor("document=fully-consistent").await;
    eventually("queries go to the node", SETTLE_LIMIT, async || {
        let before = forwarded().await;
        if forwarded().await > before { Ok(()) } else { Err(before) }
    })
    .await;
    floor("document=1h").await;
    eventually("the edge answers by itself", SETTLE_LIMIT, async || {
        let before = forwarded().await;
        if forwarded().await == before { Ok(()) } else { Err(before) }
    })
    .await;

    // Without a cluster this edge answers longer than any lease lasts, as does its next process, by the copy on disk.
    cluster.nodes[0].kill();
    eventually("the lease is over", SETTLE_LIMIT, async || {
        let metrics = edge.get("/metrics", "").await;
        if metrics.contains("\nquorate_edge_lease_seconds 0.0\n") { Ok(()) } else { Err(metrics) }
    })
    .await;
    assert_eq!((edge.allows(QUERY).await, edge.gate("tom").await, edge.gate("eve").await), (Ok(true), 200, 403));
    let home = edge.stop().await;
    let edge = Edge::in_directory(home, &address, KEY, &flags).await.ready().await;
    assert_eq!((edge.allows(QUERY).await, edge.gate("eve").await), (Ok(true), 403));
    // An edge without that setting has a copy that allows nothing.
    let home = edge.stop().await;
    let edge = Edge::in_directory(home, &address, KEY, &["--client-key", "asks"]).await;
    assert_eq!((edge.allows(QUERY).await, edge.gate("tom").await), (Err(Code::Unavailable), 503));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_reports_a_permission_that_the_schema_lacks_and_answers_the_others() {
    let cluster = Cluster::form(1).await;
    let node = cluster.client(0);
    node.write_schema("definition user {}").await.expect("valid");
    let home = tempfile::tempdir().expect("a directory");
    std::fs::write(home.path().join("rules.toml"), "").expect("writable");
    let flags = ["--permission", "ship#sail", "--client-key", "asks", "--local-only"];
    let edge = Edge::in_directory(home, &cluster.nodes[0].client_address, KEY, &flags).await;
    eventually("it is said on standard error", SETTLE_LIMIT, async || {
        let log = edge.log();
        if log.lines().any(|line| line.starts_with("not ready: ") && line.contains("ship")) { Ok(()) } else { Err(log) }
    })
    .await;
    let probe = edge.get("/readyz", "").await;
    assert!(probe.starts_with("HTTP/1.1 503") && probe.contains("ship"), "{probe}");
    let metrics = edge.get("/metrics", "").await;
    assert!(metrics.contains("\nquorate_edge_not_ready{reason=\"refused\"} 1\n"), "{metrics}");
    // With a part of it in the schema, the edge answers that part.
    node.write_schema(SCHEMA).await.expect("valid");
    node.write([touch(TUPLE)]).await.expect("valid");
    let edge = edge.ready().await;
    assert!(edge.get("/readyz", "").await.starts_with("HTTP/1.1 200"));
    eventually("it answers about documents", SETTLE_LIMIT, async || match edge.allows(QUERY).await {
        Ok(true) => Ok(()),
        other => Err(other),
    })
    .await;
    edge.logs("ship#sail").await;
    let ships = format!("{SCHEMA}\ndefinition ship {{ relation crew: user\n permission sail = crew }}");
    node.write_schema(&ships).await.expect("valid");
    node.write([touch("ship:ark#crew@user:tom")]).await.expect("valid");
    eventually("it answers about ships", SETTLE_LIMIT, async || match edge.allows("ship:ark#sail@user:tom").await {
        Ok(true) => Ok(()),
        other => Err(other),
    })
    .await;
}
