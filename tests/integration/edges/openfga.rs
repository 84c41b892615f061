//! Tests writes in OpenFGA's protocol that wait until every edge (a sidecar that answers checks) enforces them.

use serde_json::{Value, json};

use super::process::Edge;
use crate::harness::{Cluster, KEY, Proxy, SETTLE_LIMIT, Settings, eventually, exchange};

const QUERY: &str = "document:plan#view@user:tom";

/// Posts with `quorate-await`. Returns the whole answer.
async fn post(cluster: &Cluster, path: &str, awaited: &str, body: Value) -> String {
    let body = body.to_string();
    let request = format!(
        "POST {path} HTTP/1.1\r\nhost: node\r\nconnection: close\r\nauthorization: Bearer {KEY}\r\n\
         quorate-await: {awaited}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    exchange(&cluster.nodes[0].gateway_address(), request.as_bytes()).await.expect("it answers")
}

async fn enforce(cluster: &Cluster, path: &str, body: Value) -> Value {
    let answer = post(cluster, path, "enforced", body).await;
    let (head, body) = answer.split_once("\r\n\r\n").expect("an answer");
    assert!(head.starts_with("HTTP/1.1 20") && head.contains("quorate-enforced: true"), "{answer}");
    serde_json::from_str(body).expect("JSON")
}

/// A model in which those with `relation` may view.
fn model(relation: &str) -> Value {
    let users = json!({ "directly_related_user_types": [{ "type": "user" }] });
    let document = json!({
        "type": "document",
        "relations": { "viewer": { "this": {} }, "owner": { "this": {} }, "view": { "computedUserset": { "relation": relation } } },
        "metadata": { "relations": { "viewer": users, "owner": users } },
    });
    json!({ "schema_version": "1.1", "type_definitions": [{ "type": "user" }, document] })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_answer_of_an_edge_outlives_an_awaited_deletion_or_model() {
    let cluster = Cluster::form_with(1, Settings { gateway: true, ..Settings::default() }).await;
    let store = enforce(&cluster, "/stores", json!({ "name": "wiki" })).await["id"].as_str().expect("an id").to_owned();
    let write = format!("/stores/{store}/write");
    let models = format!("/stores/{store}/authorization-models");
    let tuples = json!({ "tuple_keys": [{ "user": "user:tom", "relation": "viewer", "object": "document:plan" }] });
    enforce(&cluster, &models, model("viewer")).await;
    for (path, revocation) in [(&write, json!({ "deletes": tuples })), (&models, model("owner"))] {
        enforce(&cluster, &write, json!({ "writes": tuples })).await;
        let cable = Proxy::to(&cluster.nodes[0].client_address).await;
        let edge = Edge::follow(&cable.address, KEY, &["--client-key", "asks", "--store", &store]).await;
        eventually("the edge allows", SETTLE_LIMIT, async || match edge.allows(QUERY).await {
            Ok(true) => Ok(()),
            other => Err(other),
        })
        .await;
        let refused = post(&cluster, path, "banana", revocation.clone()).await;
        assert!(refused.starts_with("HTTP/1.1 400"), "{refused}");
        cable.cut();
        enforce(&cluster, path, revocation).await;
        assert_ne!(edge.allows(QUERY).await, Ok(true), "{path}");
    }
}
