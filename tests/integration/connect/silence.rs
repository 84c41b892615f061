//! Tests the maximum silence of a source: how long a connector's database may go without being known to be current,
//! before queries that depend on it fail. Covers which failures count as silence, and which queries fail, on nodes and
//! on edges (sidecars).

use serde_json::{Value, json};
use tonic::{Code, Request};

use super::*;
use crate::edges::process::Edge;
use crate::harness::wire::cluster::{ListSourcesRequest, OpenSourceRequest, RegisterSourceRequest, SourceRelation};
use crate::harness::{Client, Fault, Proxy, exactly, exchange, metric, touch};

const VIEW: &str = "document:1#view@user:tom";
const AUDIT: &str = "document:1#audit@user:ada";
const EDGE: [&str; 5] = ["--client-key", "asks", "--permission", "document#audit", "--local-only"];

async fn limit(cluster: &Cluster, flags: &[&str]) -> Ran {
    run_at(cluster, 0, &[&["connect", "sources", "limit", "crm"][..], flags].concat()).await
}

async fn answers(clients: &[Client], check: &str, expected: bool) {
    for client in clients {
        eventually(check, SETTLE_LIMIT, async || match client.check(check, None).await {
            Ok(answer) if answer.allowed == expected => Ok(()),
            other => Err(other),
        })
        .await;
    }
}

async fn refuse(clients: &[Client]) {
    for client in clients {
        eventually("the check fails", SETTLE_LIMIT, async || match client.check(VIEW, None).await {
            Err(status) if status.code() == Code::Unavailable && status.message().contains("the source crm") => Ok(()),
            other => Err(other),
        })
        .await;
    }
}

/// Waits until the connector has extended the deadline by more than the limit.
async fn stays_current(client: &Client) {
    let deadline = async || {
        let listed = client.connectors.clone().list_sources(ListSourcesRequest::default()).await.unwrap();
        listed.into_inner().sources[0].unavailable_at.expect("it has a limit").seconds
    };
    let first = deadline().await;
    eventually("the source is current", SETTLE_LIMIT, async || {
        let now = deadline().await;
        if now > first + 5 { Ok(()) } else { Err(now - first) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiet_database_is_current_and_a_hanging_stream_or_a_dead_connector_is_silent() {
    let Some(mut bench) = Bench::new(3).await else { return };
    let permissions =
        "relation viewer: user\n relation auditor: user\n permission view = viewer\n permission audit = auditor";
    let client = bench.cluster.client(0);
    client.write_schema(&SCHEMA.replace("relation viewer: user", permissions)).await.unwrap();
    bench.postgres.sql("INSERT INTO grants VALUES (1, 1, 'tom')");
    let mut connector = bench.connector();
    bench.compare("the first rows").await;
    client.write([touch("document:1#auditor@user:ada")]).await.unwrap();
    let granted = client.check(VIEW, fully()).await.unwrap().at;
    let edge = Edge::follow(&bench.cluster.nodes[0].client_address, KEY, &EDGE).await;
    let mut clients = bench.cluster.clients();
    clients.push(edge.client.clone());
    assert_eq!(limit(&bench.cluster, &["--max-silence", "5s"]).await.code, Some(0));
    stays_current(&client).await;
    answers(&clients, VIEW, true).await;

    // The connector goes on sending heartbeats, and its connection stays open.
    let sender: u32 = bench.postgres.sql("SELECT active_pid FROM pg_replication_slots").parse().unwrap();
    Fault::Pause.inflict(sender);
    bench.postgres.sql("DELETE FROM grants");
    refuse(&clients).await;
    answers(&clients, AUDIT, true).await;
    assert_eq!(client.check(VIEW, exactly(&granted)).await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(metric(&bench.cluster.nodes[0], "quorate_sources_unavailable").await, 1.0);
    let status = run_at(&bench.cluster, 0, &["cluster", "status", "--json"]).await;
    assert!(status.out.contains("SOURCE_UNAVAILABLE"), "{status:?}");
    Fault::Resume.inflict(sender);
    for client in clients.iter().rev() {
        let first = eventually("it has caught up", SETTLE_LIMIT, async || client.check(VIEW, None).await).await;
        assert!(!first.allowed, "the first answer after the silence has the revocation");
    }
    eventually("an exact state is answered again", SETTLE_LIMIT, async || client.check(VIEW, exactly(&granted)).await)
        .await;

    // Neither a new leader nor a restart begins the limit anew, and an edge that was away learns that it was lifted.
    connector.kill().await.unwrap();
    refuse(&clients).await;
    let directory = edge.stop().await;
    let leader = bench.cluster.leader().await;
    bench.cluster.nodes[leader].kill();
    bench.cluster.nodes[leader].start().await;
    bench.cluster.leader().await;
    for client in bench.cluster.clients() {
        assert_eq!(client.check(VIEW, None).await.unwrap_err().code(), Code::Unavailable);
    }
    assert_eq!(limit(&bench.cluster, &["--off"]).await.code, Some(0));
    let cable = Proxy::to(&bench.cluster.nodes[0].client_address).await;
    let flags = [&EDGE[..], &["--max-staleness", "1h"]].concat();
    let edge = Edge::in_directory(directory, &cable.address, KEY, &flags).await.ready().await;
    clients[3] = edge.client.clone();
    answers(&clients, VIEW, false).await;

    // An edge that may answer without the cluster counts the silence itself.
    let _connector = bench.connector();
    assert_eq!(limit(&bench.cluster, &["--max-silence", "5s"]).await.code, Some(0));
    stays_current(&client).await;
    cable.cut();
    refuse(&clients[3..]).await;
    answers(&clients[3..], AUDIT, true).await;
    answers(&clients[..3], VIEW, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_whose_deletions_were_not_published_is_silent_until_its_rows_are_compared() {
    let Some(bench) = Bench::new(1).await else { return };
    let clients = bench.cluster.clients();
    let permissions = "relation viewer: user\n permission view = viewer";
    clients[0].write_schema(&SCHEMA.replace("relation viewer: user", permissions)).await.unwrap();
    // More than one page of an urgent comparison.
    bench
        .postgres
        .sql("INSERT INTO grants VALUES (1, 1, 'tom'); INSERT INTO folders SELECT generate_series(1000, 25000)");
    let _connector = bench.connector_with(&["--no-comparison", "--max-silence=5s"]);
    bench.compare("the first rows").await;
    stays_current(&clients[0]).await;
    answers(&clients, VIEW, true).await;

    // The lock holds up the comparison. The connector repairs its own publication, and so lists no trouble.
    let mut session = bench.postgres.psql().stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    writeln!(session.stdin.as_ref().unwrap(), "BEGIN; LOCK folders;").unwrap();
    let lock =
        "SELECT 1 FROM pg_locks WHERE relation = 'folders'::regclass AND mode = 'AccessExclusiveLock' AND granted";
    eventually("the table is locked", SETTLE_LIMIT, async || bench.postgres.sql(lock).parse::<u8>()).await;
    let publication = bench.postgres.sql("SELECT pubname FROM pg_publication");
    bench
        .postgres
        .sql(&format!("ALTER PUBLICATION {publication} SET (publish = 'insert, update'); DELETE FROM grants"));
    refuse(&clients).await;
    // Waiting closes the session's input.
    assert!(session.wait().unwrap().success());
    eventually("the rows are compared", SETTLE_LIMIT * 4, async || clients[0].check(VIEW, None).await).await;
    answers(&clients, VIEW, false).await;
}

/// Registers `crm` as the owner of `team#member`, and opens it as a connector of this kind would.
async fn open_source(client: &Client, store: &str, lineage: &str) {
    fn in_store<T>(store: &str, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("quorate-store", store.parse().unwrap());
        request
    }
    let relations = vec![SourceRelation { object_type: "team".into(), relation: "member".into() }];
    let register = RegisterSourceRequest { source: "crm".into(), relations };
    client.connectors.clone().register_source(in_store(store, register)).await.unwrap();
    let open =
        OpenSourceRequest { source: "crm".into(), holder: "one".into(), lineage: lineage.into(), ..Default::default() };
    client.connectors.clone().open_source(in_store(store, open)).await.unwrap();
}

async fn post(address: &str, key: &str, store: &str, path: &str, body: &Value) -> String {
    let body = body.to_string();
    let request = format!(
        "POST {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\nauthorization: Bearer {key}\r\nquorate-store: {store}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    exchange(address, request.as_bytes()).await.expect("it answers")
}

/// Each kind of query about a permission of `document`, with its path.
fn queries(store: &str, permission: &str) -> Vec<(String, Value)> {
    let resource = json!({ "objectType": "document", "objectId": "1" });
    let subject = json!({ "object": { "objectType": "user", "objectId": "tom" } });
    let check = json!({ "resource": resource, "permission": permission, "subject": subject });
    let explained = json!({ "resource": resource, "permission": permission, "subject": subject, "withTracing": true });
    let resources = json!({ "resourceObjectType": "document", "permission": permission, "subject": subject });
    let subjects = json!({ "resource": resource, "permission": permission, "subjectObjectType": "user" });
    let (document, tom) = (json!({ "type": "document", "id": "1" }), json!({ "type": "user", "id": "tom" }));
    let evaluation = json!({ "resource": document, "action": { "name": permission }, "subject": tom });
    let key = json!({ "object": "document:1", "relation": permission, "user": "user:tom" });
    let users = json!({ "object": document, "relation": permission, "user_filters": [{ "type": "user" }] });
    let queries = [
        ("/v1/permissions/checkbulk", json!({ "items": [check] })),
        ("/v1/permissions/check", check),
        ("/v1/permissions/check", explained),
        ("/v1/permissions/resources", resources.clone()),
        ("/v1/permissions/subjects", subjects),
        ("/v1/permissions/expand", json!({ "resource": resource, "permission": permission })),
        ("/quorate/v1/permissions/filter", resources),
        ("/access/v1/evaluations", json!({ "evaluations": [evaluation] })),
        ("/access/v1/evaluation", evaluation.clone()),
        ("/access/v1/search/resource", evaluation.clone()),
        ("/access/v1/search/subject", evaluation),
        ("/stores/ID/check", json!({ "tuple_key": key })),
        ("/stores/ID/batch-check", json!({ "checks": [{ "tuple_key": key, "correlation_id": "a" }] })),
        ("/stores/ID/expand", json!({ "tuple_key": { "object": "document:1", "relation": permission } })),
        ("/stores/ID/list-objects", json!({ "type": "document", "relation": permission, "user": "user:tom" })),
        ("/stores/ID/list-users", users),
    ];
    queries.into_iter().map(|(path, body)| (path.replace("ID", store), body)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_protocol_refuses_only_the_queries_that_depend_on_a_silent_source() {
    let cluster = Cluster::form_with(1, Settings { gateway: true, ..Settings::default() }).await;
    let (client, node) = (cluster.client(0), cluster.nodes[0].gateway_address());
    let created = run_at(&cluster, 0, &["store", "create", "wiki", "--language", "openfga", "--json"]).await.json();
    let store = created["id"].as_str().expect("an id");
    let home = TempDir::new().unwrap();
    let file = home.path().join("model.fga").display().to_string();
    let model = "model\n  schema 1.1\ntype user\ntype team\n  relations\n    define member: [user]\ntype document\n  \
        relations\n    \
                 define audit: [user]\n    define view: [team#member] or audit\n";
    std::fs::write(&file, model).unwrap();
    let written = run_at(&cluster, 0, &["schema", "write", &file, "--store", store]).await;
    assert_eq!(written.code, Some(0), "{written:?}");

    let five_seconds = ["--max-silence", "5s", "--store", store];
    open_source(&client, store, "").await;
    let refused = limit(&cluster, &five_seconds).await;
    assert!(refused.err.contains("no connector has opened the source"), "{refused:?}");
    open_source(&client, store, "a connector of the user's").await;
    let refused = limit(&cluster, &["--max-silence", "1s", "--store", store]).await;
    assert!(refused.err.contains("5s to 24h"), "{refused:?}");
    let flags = [&EDGE[..], &["--store", store]].concat();
    let edge = Edge::follow(&cluster.nodes[0].client_address, KEY, &flags).await;
    assert_eq!(limit(&cluster, &five_seconds).await.code, Some(0));
    refuse(std::slice::from_ref(&edge.client)).await;

    for (permission, depends) in [("view", true), ("audit", false)] {
        for (path, body) in queries(store, permission) {
            let places = [(node.as_str(), KEY), (edge.address.as_str(), "asks")];
            for (address, key) in places.into_iter().take(if path.starts_with("/access") { 2 } else { 1 }) {
                let answer = post(address, key, store, &path, &body).await;
                assert_eq!(answer.contains("the source crm"), depends, "{path} {permission}: {answer}");
                assert!(depends || answer.starts_with("HTTP/1.1 200"), "{path} {permission}: {answer}");
            }
        }
    }
    assert_eq!(edge.gate("tom").await, 503);
    client.write_schema(crate::harness::SCHEMA).await.unwrap();
    assert!(client.check(VIEW, fully()).await.is_ok(), "another store");
}
