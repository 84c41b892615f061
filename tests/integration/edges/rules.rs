//! Tests an edge's diagnostics about its rules, which map a gateway's (a reverse proxy's) requests to checks: a rule
//! with a permission that the schema lacks, ambiguous headers from a gateway, and other spellings of paths and ids.

use std::fs;

use serde_json::Value;

use super::process::Edge;
use crate::harness::{Cluster, KEY, SCHEMA, SETTLE_LIMIT, eventually, exchange, run, touch};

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_spelling_needs_both_rules_and_both_checks_are_in_the_audit_log() {
    let cluster = Cluster::form(1).await;
    let grants = ["document:site#viewer@user:tom", "document:site#viewer@user:eve", "document:plan#viewer@user:tom"];
    cluster.client(0).write(grants.map(touch)).await.expect("valid");
    let home = tempfile::tempdir().expect("a directory");
    let (rules, audit) = (home.path().join("rules.toml"), home.path().join("audit.log"));
    let others = "[[rule]]\npath = \"/**\"\nresource = \"document:site\"\npermission = \"view\"\n";
    fs::write(&rules, format!("{RULES}{others}")).expect("writable");
    let flags = ["--audit-file", audit.to_str().expect("plain"), "--audit-types", "document"];
    let edge = Edge::in_directory(home, &cluster.nodes[0].client_address, KEY, &flags).await.ready().await;
    for (user, request, status, checks) in [
        ("tom", "GET /Documents/plan/", 200, "plan allowed, site allowed"),
        ("eve", "HEAD /documents/plan", 403, "plan denied"),
        ("ann", "GET /documents/site/", 403, "site denied"),
    ] {
        let (method, target) = request.split_once(' ').expect("two words");
        let headers = format!(
            "x-user: {user}\r\nx-request-id: {user}\r\nx-original-method: {method}\r\nx-original-uri: {target}\r\n"
        );
        let answer = edge.get("/auth", &headers).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{request}: {answer}");
        eventually("the audit log has the checks", SETTLE_LIMIT, async || {
            let log = fs::read_to_string(&audit).unwrap_or_default();
            let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let found = lines.filter(|line| line["request_id"] == user).filter_map(|line| {
                let id = line["what"]["check"].as_str()?.split([':', '#']).nth(1)?;
                Some(format!("{id} {}", line["answer"].as_str()?))
            });
            if found.collect::<Vec<_>>().join(", ") == checks { Ok(()) } else { Err(log.clone()) }
        })
        .await;
    }

    let refused = edge.get("/auth", "x-user: uid=tom\r\nx-original-method: GET\r\nx-original-uri: /\r\n").await;
    assert!(refused.starts_with("HTTP/1.1 403 ") && refused.contains("id_escaping"), "{refused}");
    edge.logs("id_escaping").await;

    let rules = rules.to_str().expect("plain");
    let ran =
        run(&["edge", "explain", "HEAD /documents/plan", "--rules", rules, "--header", "x-user: a=b"], SETTLE_LIMIT)
            .await;
    assert!(ran.out.contains("document:site#view") && ran.out.contains("document:plan#view"), "{ran:?}");
    assert!(ran.err.contains("id_escaping"), "{ran:?}");
}
