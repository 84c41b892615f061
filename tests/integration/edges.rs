//! Tests edges: sidecars that answer checks from a partial replica. Once an awaited revocation (a write that waits
//! until it is enforced everywhere) is acknowledged, no edge allows the revoked access, whatever happens to the edge or
//! the leader.

mod added_relations;
mod admission;
mod attributes;
mod audit;
mod awaited_nodes;
mod ceiling;
mod copied_directory;
mod disconnected;
mod downstream;
mod floors;
mod key_bindings;
mod lost_history;
mod open_files;
mod openfga;
mod pages;
mod pauses;
pub(crate) mod process;
mod rejected;
mod relay_window;
mod rules;
mod shadow;
mod silent_nodes;
mod slots;
mod suspensions;
mod tls;
mod tokens;
mod true_states;
mod unenforced;

use std::fs;
use std::path::Path;
use std::time::Duration;

use process::Edge;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request};

use crate::harness::wire::authzed::{RelationshipUpdate, WriteRelationshipsRequest};
use crate::harness::{Client, Cluster, Fault, KEY, SETTLE_LIMIT, at_least, delete, eventually, fully, touch, within};

const TUPLE: &str = "document:plan#viewer@user:tom";
const QUERY: &str = "document:plan#view@user:tom";

/// Writes, and returns when every edge decides by the write. Returns the metadata of the answer.
async fn enforce(client: &Client, update: RelationshipUpdate) -> MetadataMap {
    let mut request = Request::new(WriteRelationshipsRequest { updates: vec![update], ..Default::default() });
    request.metadata_mut().insert("quorate-await", "enforced".parse().expect("plain text"));
    request.set_timeout(SETTLE_LIMIT);
    let written = client.permissions.clone().write_relationships(request).await.expect("it is written");
    let said = written.metadata().get("quorate-enforced").map(|value| value.as_bytes().to_vec());
    assert_eq!(said.as_deref(), Some(&b"true"[..]), "{:?}", written.metadata());
    written.metadata().clone()
}

/// Writes a key file in `folder` by which [`KEY`] may follow an edge, and returns its path.
fn key_file_for_followers(directory: &Path) -> String {
    let file = directory.join("keys.toml");
    let hash = blake3::hash(KEY.as_bytes()).to_hex();
    fs::write(&file, format!("[[key]]\nname = \"edges\"\nhash = \"{hash}\"\nscopes = [\"edge\", \"read\"]\n"))
        .expect("writable");
    file.display().to_string()
}

/// Waits until `edge` gives this answer.
async fn comes_to(edge: &Edge, query: &str, expected: Result<bool, Code>) {
    eventually("the edge answers as expected", SETTLE_LIMIT, async || {
        let answer = edge.allows(query).await;
        if answer == expected { Ok(()) } else { Err(format!("{query}: {answer:?}\n{}", edge.log())) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_answer_of_an_edge_outlives_an_awaited_revocation() {
    let mut cluster = Cluster::form(3).await;
    let leader = cluster.leader().await;
    let others = cluster.others(&[leader]);
    let node = cluster.client(others[0]);
    node.write([touch(TUPLE), touch("document:plan#viewer@group:eng#member"), touch("group:eng#member@user:ada")])
        .await
        .expect("valid");
    let edge = Edge::start(&cluster).await;
    for (query, expected) in
        [(QUERY, true), ("document:plan#view@user:ada", true), ("document:plan#view@user:eve", false)]
    {
        assert_eq!(edge.allows(query).await, Ok(expected), "{query}");
    }
    assert_eq!([edge.gate("tom").await, edge.gate("eve").await], [200, 403]);
    assert_eq!(
        Client::with_key(&edge.address, None).check(QUERY, None).await.expect_err("no key").code(),
        Code::Unauthenticated
    );

    // Right after the answer to the write, everywhere.
    for _ in 0..3 {
        enforce(&node, delete(TUPLE)).await;
        assert_eq!((edge.allows(QUERY).await, edge.gate("tom").await), (Ok(false), 403));
        enforce(&node, touch(TUPLE)).await;
        assert_eq!((edge.allows(QUERY).await, edge.gate("tom").await), (Ok(true), 200));
    }
    // A zookie says how fresh an answer must be. An edge with an older copy, or without the relation, asks a node.
    let zookie = node.write([delete(TUPLE)]).await.expect("valid");
    let answer = edge.client.check(QUERY, at_least(&zookie)).await.expect("an answer");
    assert!(!answer.allowed);
    enforce(&node, touch(TUPLE)).await;
    assert!(edge.client.check(QUERY, fully()).await.expect("a node answers").allowed);
    assert_eq!(edge.allows("group:eng#member@user:ada").await, Ok(true));
    let zookie = node.write([touch("document:plan#owner@user:bob")]).await.expect("valid");
    assert!(edge.client.check("document:plan#edit@user:bob", at_least(&zookie)).await.expect("an answer").allowed);

    // Paused for longer than its lease, an edge delays the write no longer than that, and allows nothing afterwards.
    edge.inflict(Fault::Pause);
    within("the write, for which nobody is waited", SETTLE_LIMIT, enforce(&node, delete(TUPLE))).await;
    edge.inflict(Fault::Resume);
    let first = edge.allows(QUERY).await;
    assert!(matches!(first, Ok(false) | Err(Code::Unavailable)), "{first:?}");
    eventually("the edge answers again", SETTLE_LIMIT, async || match edge.allows(QUERY).await {
        Ok(false) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;

    // A new leader waits for edges that have a lease of the old one.
    enforce(&node, touch(TUPLE)).await;
    assert_eq!(edge.allows(QUERY).await, Ok(true));
    cluster.nodes[leader].kill();
    within("a write after the leader's death", SETTLE_LIMIT, async {
        cluster.leader_among(&others).await;
        enforce(&node, delete(TUPLE)).await;
    })
    .await;
    let after = edge.allows(QUERY).await;
    assert!(matches!(after, Ok(false) | Err(Code::Unavailable)), "{after:?}");

    // All that it answered and held was what the cluster answered and held at the same index.
    eventually("answers and states were compared", SETTLE_LIMIT, async || {
        let metrics = edge.get("/metrics", "").await;
        assert!(metrics.contains("\nquorate_edge_differences_total 0\n"), "{metrics}");
        let none = ["\nquorate_edge_compared_total 0\n", "\nquorate_edge_states_compared_total 0\n"];
        if none.iter().any(|line| metrics.contains(line)) { Err(metrics) } else { Ok(()) }
    })
    .await;
    // Nobody waits for an edge that has stopped.
    edge.inflict(Fault::Terminate);
    within("a write that waits for nobody", Duration::from_secs(10), enforce(&node, touch(TUPLE))).await;
}
