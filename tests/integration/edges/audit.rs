//! Tests the audit log of decisions: a node, an edge (a sidecar) and a gateway's requests to the edge produce lines of
//! the same format, and `quorate audit search` finds them.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tonic::{Code, Request};

use super::process::Edge;
use crate::harness::wire::authzed::{CheckBulkPermissionsRequest, CheckPermissionRequest, Consistency};
use crate::harness::{
    Client, Cluster, Fault, KEY, SETTLE_LIMIT, Settings, check_item, context, eventually, fully, run, run_at, touch,
};

const SCHEMA: &str = "
caveat small(amount int, pin string) { amount < 100 && pin == \"s3cret\" }
definition user {}
definition group { relation member: user }
definition document {
    relation viewer: user | group#member with small
    relation banned: user
    permission view = viewer - banned
}";

/// The flags for an audit log in `file` without a sample, and further ones.
fn flags(file: &Path, more: &[&str]) -> Vec<String> {
    let file = file.display().to_string();
    ["--audit-file", &file, "--audit-reads-sampled", "0"].iter().chain(more).map(|flag| (*flag).to_owned()).collect()
}

async fn edge(cluster: &Cluster, file: &Path, more: &[&str]) -> Edge {
    let flags = flags(file, more);
    let flags: Vec<&str> = flags.iter().map(String::as_str).chain(["--client-key", "asks"]).collect();
    Edge::follow(&cluster.nodes[0].client_address, KEY, &flags).await
}

fn lines(file: &Path) -> Vec<Value> {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// The lines of a request, once there are any. Those of one call are written together.
async fn lines_of(file: &Path, request_id: &str) -> Vec<Value> {
    eventually(request_id, SETTLE_LIMIT, async || {
        let found: Vec<Value> = lines(file).into_iter().filter(|line| line["request_id"] == request_id).collect();
        if found.is_empty() { Err(lines(file)) } else { Ok(found) }
    })
    .await
}

fn assert_has(line: &Value, expected: &Value) {
    for (name, value) in expected.as_object().expect("an object") {
        assert_eq!(&line[name], value, "{name} of {line}");
    }
}

fn named<T>(message: T, request_id: &str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("x-request-id", request_id.parse().expect("plain"));
    request.metadata_mut().insert("quorate-actor", "clerk".parse().expect("plain"));
    request
}

async fn check(client: &Client, request_id: &str, query: &str, consistency: Option<Consistency>) {
    let item = check_item(query);
    let message = CheckPermissionRequest {
        consistency,
        resource: item.resource,
        permission: item.permission,
        subject: item.subject,
        context: Some(context(r#"{"amount": 5, "pin": "s3cret"}"#)),
        with_tracing: false,
    };
    client.permissions.clone().check_permission(named(message, request_id)).await.expect("an answer");
}

async fn gate(edge: &Edge, request_id: &str, user: &str, target: &str) -> String {
    let request = format!("x-original-method: GET\r\nx-original-uri: {target}\r\nquorate-actor: forged\r\n");
    edge.get("/auth", &format!("x-user: {user}\r\nx-request-id: {request_id}\r\n{request}")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_edges_and_gateways_write_the_same_lines_and_a_search_finds_them() {
    const TOM: &str = "document:plan#view@user:tom";
    let directory = tempfile::tempdir().expect("a directory");
    let of_node = directory.path().join("node.log");
    let of_edge = directory.path().join("edge.log");
    let chosen = ["--audit-types", "document", "--audit-caveat-values", "amount"];
    let cluster = Cluster::form_with(1, Settings { flags: flags(&of_node, &chosen), ..Settings::default() }).await;
    let node = cluster.client(0);
    node.write_schema(SCHEMA).await.expect("valid");
    let grant = r#"document:plan#viewer@group:eng#member[small:{"pin":"s3cret"}]"#;
    let ran = run_at(&cluster, 0, &["relationship", "touch", grant, "--actor", "Zoë"]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    let granted = lines(&of_node).pop().expect("a line");
    assert_eq!(granted["actor"], "Zoë");
    node.write([touch("group:eng#member@user:tom"), touch("document:plan#viewer@user:ada")]).await.expect("valid");
    let joined = lines(&of_node).pop().expect("a line")["index"].clone();
    let edge = edge(&cluster, &of_edge, &chosen).await;

    let path = json!([
        {
            "relationship": "document:plan#viewer@group:eng#member", "written_at": granted["index"],
            "caveat": "small", "values": { "amount": 5 },
        },
        { "relationship": "group:eng#member@user:tom", "written_at": joined },
    ]);
    for (client, file, who) in [
        (&node, &of_node, json!({ "node": 1, "edge": null, "key": "client.keys[0]", "consistency": "full" })),
        (
            &edge.client,
            &of_edge,
            json!({ "node": null, "edge": "beside", "key": "client_key[0]", "consistency": "minimize" }),
        ),
    ] {
        check(client, "unrecorded", "group:eng#member@user:tom", None).await;
        check(client, "allowed", TOM, None).await;
        let [line] = &lines_of(file, "allowed").await[..] else { panic!("{:?}", lines(file)) };
        assert_has(line, &who);
        let expected = json!({
            "kind": "read", "actor": "clerk", "via": "grpc", "method": "authzed.api.v1.PermissionsService/CheckPermission",
            "what": { "check": TOM, "context": { "amount": 5 } }, "answer": "allowed",
            "selected": "type", "path": path, "path_incomplete": null, "outcome": "done", "code": "OK",
        });
        assert_has(line, &expected);
        assert!(line["index"].as_u64() >= joined.as_u64() && line["peer"].is_string(), "{line}");
        assert!(lines(file).iter().all(|line| line["request_id"] != "unrecorded"));

        let items = ["group:eng#member@user:tom", "group:eng#member@user:eve", "document:plan#view@user:ada"];
        let message = CheckBulkPermissionsRequest { items: items.map(check_item).to_vec(), ..Default::default() };
        client.permissions.clone().check_bulk_permissions(named(message, "bulk")).await.expect("answers");
        let [denied, own] = &lines_of(file, "bulk").await[..] else { panic!("{:?}", lines(file)) };
        assert_has(
            denied,
            &json!({ "selected": "denied", "what": { "count": 3, "checks": [items[1]], "left_out": 2 } }),
        );
        assert_eq!(own["path"][0]["relationship"], "document:plan#viewer@user:ada", "{own}");
    }

    // What a node answers for the edge has both lines, and that of the node has the path.
    check(&edge.client, "forwarded", TOM, fully()).await;
    let here = lines_of(&of_edge, "forwarded").await;
    let there = lines_of(&of_node, "forwarded").await;
    assert_has(&here[0], &json!({ "forwarded": true, "answer": "allowed", "index": there[0]["index"] }));
    assert_has(&there[0], &json!({ "actor": "clerk", "path": path }));

    for (id, user, target, code, expected) in [
        ("passes", "ada", "/documents/plan?token=s3cret", "200", json!({ "answer": "allowed", "selected": "type" })),
        ("stranger", "eve", "/documents/plan", "403", json!({ "answer": "denied", "path": null })),
        ("no-rule", "ada", "/admin", "403", json!({ "answer": "denied", "selected": "denied" })),
    ] {
        assert_eq!(gate(&edge, id, user, target).await.split(' ').nth(1), Some(code), "{id}");
        let line = &lines_of(&of_edge, id).await[0];
        assert_has(line, &expected);
        assert_has(line, &json!({ "via": "gateway", "method": "forward-auth", "key": "client_key[0]", "actor": null }));
        assert_eq!(line["what"]["request"]["path"].as_str(), target.split('?').next(), "{line}");
    }
    let stranger = Client::with_key(&edge.address, Some("wrong"));
    let refused =
        stranger.permissions.clone().check_permission(named(CheckPermissionRequest::default(), "no-key")).await;
    assert_eq!(refused.expect_err("a wrong key").code(), Code::PermissionDenied);
    assert_has(&lines_of(&of_edge, "no-key").await[0], &json!({ "kind": "refused", "key": null }));
    for file in [&of_node, &of_edge] {
        assert!(!fs::read_to_string(file).expect("a file").contains("s3cret"), "{:?}", lines(file));
    }

    let all = directory.path().to_str().expect("plain");
    let ran =
        run(&["audit", "search", all, "--resource", "document:plan", "--subject", "user:tom", "--json"], SETTLE_LIMIT)
            .await;
    let found: Vec<Value> = ran.out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let ids: Vec<&Value> = found.iter().map(|line| &line["request_id"]).collect();
    assert_eq!(json!(ids), json!(["allowed", "allowed", "forwarded", "forwarded"]), "{ran:?}");
    let ran =
        run(&["audit", "search", all, "--kind", "change", "--index", &granted["index"].to_string()], SETTLE_LIMIT)
            .await;
    assert!(
        ran.out.contains("for Zoë") && ran.out.contains("touch document:plan#viewer@group:eng#member[small]"),
        "{ran:?}"
    );
    let ran = run(&["audit", "search", all, &format!("{all}/absent"), "--subject", "user:eve"], SETTLE_LIMIT).await;
    assert!(ran.code == Some(1) && ran.err.contains("absent") && ran.out.contains("edge beside"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_cannot_be_written_stops_only_the_checks_that_require_it() {
    const QUERY: &str = "document:plan#view@user:tom";
    let directory = tempfile::tempdir().expect("a directory");
    let home = directory.path().join("home");
    let away = directory.path().join("away");
    fs::create_dir(&home).expect("writable");
    let required = ["--audit-types", "document", "--audit-checks-required", "true"];
    let settings = Settings { flags: flags(&home.join("node.log"), &required), ..Settings::default() };
    let cluster = Cluster::form_with(1, settings).await;
    let node = cluster.client(0);
    node.write([touch("document:plan#viewer@user:tom")]).await.expect("valid");
    let strict = edge(&cluster, &home.join("strict.log"), &required).await;
    let lenient = edge(&cluster, &home.join("lenient.log"), &required[..2]).await;
    let all_allow = async || {
        for (client, file) in [(&node, "node.log"), (&strict.client, "strict.log")] {
            eventually("it is allowed", SETTLE_LIMIT, async || client.check(QUERY, None).await).await;
            let is_its = |line: &Value| line["answer"] == "allowed";
            assert!(lines(&home.join(file)).iter().any(is_its), "the line comes before the answer");
        }
    };
    all_allow().await;

    fs::rename(&home, &away).expect("writable");
    cluster.nodes[0].inflict(Fault::Hangup);
    for edge in [&strict, &lenient] {
        edge.inflict(Fault::Hangup);
        eventually("the edge notices", SETTLE_LIMIT, async || {
            let metrics = edge.get("/metrics", "").await;
            if metrics.contains("\nquorate_edge_audit_failing 1\n") { Ok(()) } else { Err(metrics) }
        })
        .await;
    }
    let said = "the audit log cannot be written";
    eventually(said, SETTLE_LIMIT, async || cluster.nodes[0].log().contains(said).then_some(()).ok_or("not yet")).await;
    for client in [&node, &strict.client] {
        let refused = client.check(QUERY, None).await.expect_err("it has no line");
        assert!(refused.code() == Code::Unavailable && refused.message().contains("audit log"), "{refused:?}");
        assert!(!client.check("group:eng#member@user:tom", None).await.expect("another type").allowed);
    }
    assert_eq!([strict.gate("tom").await, lenient.gate("tom").await], [503, 200]);
    for (mode, expected) in [("shadow", 200), ("default", 503)] {
        let ran = run_at(&cluster, 0, &["edge", "mode", "document", mode, "--await-enforced"]).await;
        assert_eq!((ran.code, strict.gate("eve").await), (Some(0), expected), "where another system decides: {ran:?}");
    }

    fs::create_dir(&home).expect("writable");
    all_allow().await;
}
