//! Tests edges (sidecars with a partial replica) whose permission gains and loses a relation by schema changes.

use super::process::Edge;
use super::{QUERY, TUPLE, enforce, key_file_for_followers};
use crate::harness::{Cluster, KEY, SCHEMA, delete, touch};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relation_that_comes_back_has_its_current_relationships_at_each_level_and_after_a_restart() {
    const OWNER: &str = "document:plan#owner@user:bob";
    let cluster = Cluster::form(1).await;
    let node = cluster.client(0);
    let address = cluster.nodes[0].client_address.clone();
    // More than is sent without an acknowledgement.
    let long = "x".repeat(900);
    let others = (0..200).map(|number| touch(&format!("document:{long}{number}#owner@user:ada")));
    node.write([touch(TUPLE), touch(OWNER)].into_iter().chain(others)).await.expect("valid");
    let keys = tempfile::tempdir().expect("a directory");
    let file = key_file_for_followers(keys.path());
    let flags = ["--client-key", "asks", "--local-only"];
    let upper = Edge::follow(&address, KEY, &[&flags[..], &["--key-file", &file]].concat()).await;
    let (lower, away) = tokio::join!(Edge::follow(&upper.address, KEY, &flags), Edge::follow(&address, KEY, &flags));

    node.write_schema(&SCHEMA.replace("viewer + owner", "viewer")).await.expect("valid");
    enforce(&node, delete(OWNER)).await;
    let home = away.stop().await;
    node.write([touch("document:plan#owner@user:eve")]).await.expect("valid");
    node.write_schema(SCHEMA).await.expect("valid");
    enforce(&node, touch("document:other#viewer@user:tom")).await;
    let away = Edge::in_directory(home, &address, KEY, &flags).await.ready().await;
    let last = format!("document:{long}199#view@user:ada");
    for edge in [&upper, &lower, &away] {
        for (query, expected) in [
            (QUERY, true),
            ("document:plan#view@user:bob", false),
            ("document:plan#view@user:eve", true),
            (&last, true),
        ] {
            assert_eq!(edge.allows(query).await, Ok(expected), "{query}");
        }
        assert!(!edge.log().contains("out of order"), "{}", edge.log());
    }
}
