//! Tests edges (sidecars) that replicate from another edge: one stream from the cluster serves them all, and an awaited
//! revocation holds at each.

use std::fs;

use tonic::Code;

use super::process::Edge;
use super::{QUERY, TUPLE, enforce};
use crate::harness::{Cluster, Fault, KEY, SETTLE_LIMIT, delete, eventually, fully, run, touch, within};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_awaited_revocation_holds_at_a_downstream_edge_when_either_edge_fails() {
    let cluster = Cluster::form(3).await;
    let node = cluster.client(0);
    let address = cluster.nodes[0].client_address.clone();
    node.write([touch(TUPLE)]).await.expect("valid");
    // The key of the nodes is good for the upper edge, too, and there is one that is not good for edges.
    let keys = tempfile::tempdir().expect("a directory");
    let file = keys.path().join("keys.toml");
    let hash = blake3::hash(KEY.as_bytes()).to_hex();
    let entry = format!("[[key]]\nname = \"gateways\"\nhash = \"{hash}\"\nscopes = [\"edge\", \"read\"]\n");
    fs::write(&file, entry).expect("writable");
    let file = file.display().to_string();
    let created = run(&["key", "create", "reader", "--scope", "read", "--append-to", &file], SETTLE_LIMIT).await;
    assert_eq!(created.code, Some(0), "{created:?}");
    let reader = created.out.trim();
    let upper = Edge::follow(&address, KEY, &["--key-file", &file]).await;
    let either = format!("{},{address}", upper.address);
    let (first, second) = tokio::join!(
        Edge::follow(&either, KEY, &["--client-key", "asks"]),
        Edge::follow(&upper.address, KEY, &["--client-key", "asks"]),
    );
    let both = [&first, &second];
    for round in 0..3 {
        for (update, expected) in [(delete(TUPLE), false), (touch(TUPLE), true)] {
            enforce(&node, update).await;
            for edge in both {
                assert_eq!(edge.allows(QUERY).await, Ok(expected), "round {round}");
            }
        }
    }
    // What no edge can promise comes from a node.
    node.write([touch("document:plan#owner@user:bob")]).await.expect("valid");
    assert!(second.client.check("document:plan#edit@user:bob", fully()).await.expect("an answer").allowed);

    // The cluster sees the upper one, and whoever asks that one sees those behind it. The first may be either.
    let status = async |endpoint: &str, key: &str| {
        let ran = run(&["edge", "status", "--json", "--endpoint", endpoint, "--key", key], SETTLE_LIMIT).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.out.lines().count()
    };
    let above = status(&address, KEY).await;
    let below = status(&upper.address, reader).await;
    assert!(above + below == 3 && below >= 1, "{above} above, {below} below");
    let refused = Edge::in_directory(with_rules(), &upper.address, reader, &[]).await;
    eventually("the edge says why it cannot answer", SETTLE_LIMIT, async || {
        let log = refused.log();
        if log.contains("not ready: ") && log.contains("the key reader lacks the scope edge") {
            Ok(())
        } else {
            Err(log)
        }
    })
    .await;
    drop(refused);

    // A silent edge delays a write until its lease ends, and allows nothing after that.
    second.inflict(Fault::Pause);
    within("the write, for which nobody is waited", SETTLE_LIMIT, enforce(&node, delete(TUPLE))).await;
    second.inflict(Fault::Resume);
    let late = second.allows(QUERY).await;
    assert!(matches!(late, Ok(false) | Err(Code::Unavailable)), "{late:?}");
    assert_eq!(first.allows(QUERY).await, Ok(false));
    enforce(&node, touch(TUPLE)).await;

    // The same if the upper edge dies. An edge that knows a node resumes there.
    upper.inflict(Fault::Kill);
    within("a write after the upper one's death", SETTLE_LIMIT, enforce(&node, delete(TUPLE))).await;
    for edge in both {
        let after = edge.allows(QUERY).await;
        assert!(matches!(after, Ok(false) | Err(Code::Unavailable)), "{after:?}");
    }
    eventually("the edge follows the node", SETTLE_LIMIT, async || match first.allows(QUERY).await {
        Ok(false) => Ok(()),
        other => Err(format!("{other:?} {}", first.log())),
    })
    .await;
    enforce(&node, touch(TUPLE)).await;
    assert_eq!(first.allows(QUERY).await, Ok(true));
    eventually("the other one is of no use alone", SETTLE_LIMIT, async || match second.allows(QUERY).await {
        Err(Code::Unavailable) => Ok(()),
        other => Err(other),
    })
    .await;
}

/// The directory of an edge that has none yet.
fn with_rules() -> tempfile::TempDir {
    let home = tempfile::tempdir().expect("a directory");
    fs::write(home.path().join("rules.toml"), "").expect("writable");
    home
}
