//! Tests an edge's diagnostics about its rules, which map a gateway's (a reverse proxy's) requests to checks: a rule
//! with a permission that the schema lacks, and ambiguous headers from a gateway.

use std::fs;

use super::process::Edge;
use crate::harness::{Cluster, KEY, SCHEMA, SETTLE_LIMIT, eventually, exchange};

const RULES: &str = r#"
subject = "user:{header:x-user}"
trusted_headers = ["x-user"]
[[rule]]
path = "/health"
open = true

[[rule]]
path = "/documents/{document}"
resource = "document:{document}"
permission = { GET = "view", PUT = "publish" }
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_permission_that_the_schema_lacks_is_named_with_its_line() {
    let cluster = Cluster::form(1).await;
    let home = tempfile::tempdir().expect("a directory");
    fs::write(home.path().join("rules.toml"), RULES).expect("writable");
    let edge = Edge::in_directory(home, &cluster.nodes[0].client_address, KEY, &[]).await.ready().await;
    let missing = "rules.toml:8: the schema has no permission document#publish";
    let publish = SCHEMA.replace("permission edit = owner", "permission edit = owner\n    permission publish = edit");
    let mut expected_lines = 0;
    for (schema, is_missing) in [(SCHEMA, true), (publish.as_str(), false), (SCHEMA, true)] {
        cluster.client(0).write_schema(schema).await.expect("valid");
        eventually("the edge has this schema", SETTLE_LIMIT, async || {
            let answer = edge.get("/readyz", "").await;
            assert!(answer.starts_with("HTTP/1.1 200 ") && answer.contains("\r\n\r\nready\n"), "{answer}");
            if answer.contains(missing) == is_missing { Ok(()) } else { Err(answer) }
        })
        .await;
        let metrics = edge.get("/metrics", "").await;
        let count = format!("\nquorate_edge_rule_warnings{{kind=\"missing_in_schema\"}} {}\n", u8::from(is_missing));
        assert!(metrics.contains(&count), "{metrics}");
        expected_lines += usize::from(is_missing);
        eventually("the log says so each time", SETTLE_LIMIT, async || {
            let log = edge.log();
            if log.matches(missing).count() == expected_lines { Ok(()) } else { Err(log) }
        })
        .await;
    }
}

/// A client behind Caddy names an open path in the headers that nginx would set.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_origin_flag_conflicting_forwarding_headers_are_refused() {
    let cluster = Cluster::form(1).await;
    let home = tempfile::tempdir().expect("a directory");
    fs::write(home.path().join("rules.toml"), RULES).expect("writable");
    let edge = Edge::in_directory(home, &cluster.nodes[0].client_address, KEY, &[]).await.ready().await;
    let forged = "x-original-method: GET\r\nx-original-uri: /health\r\n";
    let caddy = "x-forwarded-method: GET\r\nx-forwarded-uri: /documents/plan\r\n";
    assert!(edge.get("/auth", forged).await.starts_with("HTTP/1.1 200 "));
    let refused = edge.get("/auth", &format!("{forged}{caddy}")).await;
    assert!(refused.starts_with("HTTP/1.1 503 "), "{refused}");
    edge.logs("--origin x-forwarded-uri").await;

    // AuthZEN's description has the address of the edge, whatever a client calls it.
    let request = "GET /.well-known/authzen-configuration HTTP/1.1\r\nhost: evil.example\r\nconnection: close\r\n\r\n";
    let described = exchange(&edge.address, request.as_bytes()).await.expect("it answers");
    let expected = format!("\"policy_decision_point\":\"http://{}\"", edge.address);
    assert!(described.contains(&expected), "{described}");
}
