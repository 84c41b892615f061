//! Tests that an awaited revocation which some node or edge (a sidecar) does not enforce yet is never reported as a
//! success: in any protocol, and when a command is repeated.

use std::time::Duration;

use serde_json::{Value, json};
use tonic::{Code, Request};
use tonic_types::StatusExt as _;

use super::process::Edge;
use super::{QUERY, TUPLE};
use crate::harness::wire::authzed::{WriteRelationshipsRequest, ZedToken};
use crate::harness::{
    Cluster, Fault, KEY, Proxy, Ran, SCHEMA, SETTLE_LIMIT, Settings, at_least, delete, eventually, exchange, run_at,
    touch,
};

/// Runs a command whose words have no spaces.
async fn command(cluster: &Cluster, node: usize, line: &str) -> Ran {
    run_at(cluster, node, &line.split(' ').collect::<Vec<_>>()).await
}

/// Three nodes that may answer for ten minutes without the leader, and the positions of the leader and of a follower.
async fn cluster() -> (Cluster, usize, usize) {
    let settings = Settings { max_staleness_ms: Some(600_000), gateway: true, ..Settings::default() };
    let cluster = Cluster::form_with(3, settings).await;
    let leader = cluster.leader().await;
    let follower = cluster.others(&[leader])[0];
    (cluster, leader, follower)
}

/// Posts with `quorate-await: required` and a short deadline. Returns the head and the body of the answer.
async fn post(cluster: &Cluster, node: usize, path: &str, body: Value) -> (String, Value) {
    let body = body.to_string();
    let request = format!(
        "POST {path} HTTP/1.0\r\nauthorization: Bearer {KEY}\r\nquorate-await: required\r\ngrpc-timeout: 4S\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    let answer = exchange(&cluster.nodes[node].gateway_address(), request.as_bytes()).await.expect("it answers");
    let (head, body) = answer.split_once("\r\n\r\n").expect("an answer");
    (format!("{head}\r\n"), serde_json::from_str(body).expect("JSON"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_required_wait_that_is_not_met_fails_with_the_zookie_and_the_missing_node_in_every_protocol() {
    let directory = tempfile::tempdir().expect("a directory");
    let (cluster, leader, follower) = cluster().await;
    let client = cluster.client(leader);
    client.write([touch(TUPLE)]).await.expect("valid");
    let model = directory.path().join("model.fga");
    std::fs::write(&model, "model\n  schema 1.1\ntype user\ntype doc\n  relations\n    define viewer: [user]\n")
        .unwrap();
    let store = command(&cluster, leader, "store create wiki --language openfga").await.out.trim().to_owned();
    let written = command(&cluster, leader, &format!("schema write {} --store wiki", model.display())).await;
    assert_eq!(written.code, Some(0), "{written:?}");
    let revoke = async |timeout| {
        let mut request =
            Request::new(WriteRelationshipsRequest { updates: vec![delete(TUPLE)], ..Default::default() });
        request.metadata_mut().insert("quorate-await", "required".parse().expect("plain text"));
        request.metadata_mut().insert("quorate-idempotency-key", "leaver".parse().expect("plain text"));
        request.set_timeout(timeout);
        client.permissions.clone().write_relationships(request).await
    };

    cluster.nodes[follower].inflict(Fault::Pause);
    let missing = (follower + 1).to_string();
    let error = revoke(Duration::from_secs(4)).await.expect_err("a node is missing");
    let info = error.get_details_error_info().expect("details");
    assert_eq!((error.code(), info.reason.as_str()), (Code::FailedPrecondition, "NOT_ENFORCED"), "{error:?}");
    assert_eq!((info.metadata["effect"].as_str(), &info.metadata["missing_nodes"]), ("stored", &missing));
    let zookie = ZedToken { token: info.metadata["zookie"].clone() };
    assert!(error.message().starts_with("the write is stored") && error.message().contains(&zookie.token), "{error:?}");
    assert_eq!(error.metadata().get("quorate-zookie").expect("for clients that cannot read details"), &zookie.token);
    assert!(!client.check(QUERY, at_least(&zookie)).await.expect("an answer").allowed);

    let object = |of: &str, id: &str| json!({ "objectType": of, "objectId": id });
    let ban = json!({ "resource": object("document", "plan"), "relation": "banned", "subject": { "object": object("user", "eve") } });
    let tuples = json!([{ "user": "user:tom", "relation": "viewer", "object": "doc:plan" }]);
    let openfga = format!("/stores/{store}/write");
    let calls = [
        ("/v1/relationships/delete", json!({ "relationshipFilter": { "resourceType": "group" } })),
        ("/v1/relationships/importbulk", json!({ "relationships": [ban] })),
        ("/v1/schema/write", json!({ "schema": SCHEMA })),
        ("/quorate/v1/subjects/suspend", json!({ "subjects": [object("user", "eve")], "reason": "left" })),
        (openfga.as_str(), json!({ "deletes": { "tuple_keys": tuples, "on_missing": "ignore" } })),
    ];
    let cluster = &cluster;
    let answers = calls.map(async |(path, body)| (path, post(cluster, leader, path, body).await));
    for (path, (head, body)) in futures::future::join_all(answers).await {
        // OpenFGA's SDKs repeat a call after 429 and 5xx, and then report only the last error.
        assert_eq!(&head[9..12], "400", "{path}: {head}{body}");
        assert!(head.contains(&format!("quorate-missing-nodes: {missing}\r\n")), "{path}: {head}");
        let zookie = head.lines().find_map(|line| line.strip_prefix("quorate-zookie: ")).expect("a zookie");
        let message = body["message"].as_str().expect("a message");
        assert!(message.starts_with("the write is stored") && message.contains(zookie), "{path}: {message}");
        assert!(message.contains(&format!("missing nodes: {missing}")), "{path}: {message}");
    }

    cluster.nodes[follower].inflict(Fault::Resume);
    let repeated = revoke(SETTLE_LIMIT).await.expect("it has arrived");
    assert_eq!(repeated.into_inner().written_at, Some(zookie));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_command_waits_although_it_changes_nothing() {
    let (cluster, leader, follower) = cluster().await;
    let grant = cluster.client(leader).write([touch("document:plan#viewer@user:eve")]).await.expect("valid").token;
    cluster.client(leader).write([touch(TUPLE)]).await.expect("valid");
    let directory = tempfile::tempdir().expect("a directory");
    let mapping = directory.path().join("crm.toml");
    std::fs::write(&mapping, "source = \"crm\"\nrelations = [\"group#member\"]").expect("writable");
    cluster.nodes[follower].inflict(Fault::Pause);
    for first in [
        format!("connect sources register {}", mapping.display()),
        format!("relationship delete {TUPLE} --no-wait"),
        format!("relationship undo {grant} --yes --no-wait"),
    ] {
        let ran = command(&cluster, leader, &first).await;
        assert_eq!(ran.code, Some(0), "{first}: {ran:?}");
    }

    let repeated = [
        format!("relationship delete {TUPLE}"),
        "relationship delete --subject-type user --subject-id tom --resource-type document".to_owned(),
        "relationship delete --subject-type user --subject-id tom --skip-owned".to_owned(),
        // A source owns all that this can match, so nothing is sent.
        "relationship delete --resource-type group --skip-owned".to_owned(),
        format!("relationship undo {grant}"),
        "subject resume user:tom".to_owned(),
    ];
    let cluster = &cluster;
    let all = async |flags: &str| {
        let runs = repeated.iter().map(async |line| command(cluster, leader, &format!("{line} {flags}")).await);
        futures::future::join_all(runs).await
    };
    for (line, ran) in repeated.iter().zip(all("--await-enforced --json --timeout 4s").await) {
        assert_eq!((ran.code, &ran.json()["missing_nodes"]), (Some(1), &json!([follower + 1])), "{line}: {ran:?}");
    }
    cluster.nodes[follower].inflict(Fault::Resume);
    for (line, ran) in repeated.iter().zip(all("--await-enforced --json").await) {
        assert_eq!((ran.code, &ran.json()["enforced"]), (Some(0), &json!(true)), "{line}: {ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_change_in_all_stores_waits_for_the_edges_of_every_store() {
    let cluster = Cluster::form(1).await;
    let directory = tempfile::tempdir().expect("a directory");
    let schema = directory.path().join("schema.zed");
    std::fs::write(&schema, SCHEMA).expect("writable");
    for line in [
        "store create shop".to_owned(),
        format!("schema write {} --store shop", schema.display()),
        format!("relationship touch {TUPLE} --store shop"),
        "subject suspend user:tom --reason left --all-stores".to_owned(),
    ] {
        assert_eq!(command(&cluster, 0, &line).await.code, Some(0), "{line}");
    }
    let cable = Proxy::to(&cluster.nodes[0].client_address).await;
    let edge = Edge::follow(&cable.address, KEY, &["--client-key", "asks", "--store", "shop"]).await;
    eventually("the edge denies", SETTLE_LIMIT, async || edge.allows(QUERY).await.map(|it| assert!(!it))).await;
    cable.cut();
    assert_eq!(command(&cluster, 0, "subject resume user:tom --all-stores").await.code, Some(0));
    let again = command(&cluster, 0, "subject resume user:tom --all-stores --await-enforced").await;
    assert!(again.code == Some(0) && again.out.starts_with("0 suspensions ended"), "{again:?}");
    assert_ne!(edge.allows(QUERY).await, Ok(false), "it still answers by the state before");
}
