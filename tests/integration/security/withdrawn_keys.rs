//! Tests that withdrawn keys and grants stop working: the signing keys of a token issuer, and the keys and grants
//! behind streams that are already open.

use std::fs;
use std::path::Path;

use serde_json::json;
use tonic::Code;

use crate::edges::process::Edge;
use crate::harness::wire::authzed::WatchRequest;
use crate::harness::{Client, Cluster, Fault, KEY, Provider, SETTLE_LIMIT, Settings, eventually, fully, touch, within};
use crate::security::tokens::write_key_file;

const CHECK: &str = "document:plan#view@user:tom";

async fn cluster_with(file: &Path) -> Cluster {
    let flags = vec!["--key-file".to_owned(), file.display().to_string()];
    Cluster::form_with(1, Settings { flags, ..Settings::default() }).await
}

/// The entry of a key that is its own name.
fn entry(key: &str, rest: &str) -> String {
    format!("[[key]]\nname = \"{key}\"\nhash = \"{}\"\n{rest}\n", blake3::hash(key.as_bytes()).to_hex())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_issuer_can_reuse_an_id_and_withdraw_its_last_key() {
    let home = tempfile::tempdir().expect("a directory");
    let provider = Provider::start(None).await;
    let file = home.path().join("keys.toml");
    write_key_file(&file, &provider, "");
    let mut cluster = cluster_with(&file).await;
    let address = cluster.nodes[0].client_address.clone();
    let token = || provider.token("shop", 3600, json!({ "scope": "docs" }));
    let check = async |token: &str| Client::with_key(&address, Some(token)).check(CHECK, fully()).await;
    let first = token();
    eventually("the first key counts", SETTLE_LIMIT, async || check(&first).await).await;

    // Tokens cause one fetch in 30 seconds, which a restart forgets.
    cluster.nodes[0].stop().await;
    cluster.nodes[0].start().await;
    cluster.leader().await;
    provider.replace_key();
    let second = token();
    check(&second).await.expect("the new key is fetched at once");
    assert_eq!(check(&first).await.expect_err("its key is gone").code(), Code::Unauthenticated);

    cluster.nodes[0].stop().await;
    cluster.nodes[0].start().await;
    cluster.leader().await;
    check(&second).await.expect("its key was saved");
    provider.withdraw_all();
    provider.rotate();
    check(&token()).await.expect_err("its key is not published");
    assert_eq!(check(&second).await.expect_err("the set is empty").code(), Code::Unauthenticated);
    cluster.nodes[0].stop().await;
    cluster.nodes[0].start().await;
    cluster.leader().await;
    assert_eq!(check(&second).await.expect_err("the saved set is empty").code(), Code::Unauthenticated);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_ends_with_its_key_or_grant() {
    let home = tempfile::tempdir().expect("a directory");
    let provider = Provider::start(None).await;
    let file = home.path().join("keys.toml");
    write_key_file(&file, &provider, "");
    let issuer = fs::read_to_string(&file).expect("readable");
    let reads = "scopes = [\"read\"]";
    let kept = entry("kept", reads);
    fs::write(&file, format!("{kept}{}{}{issuer}", entry("stolen", reads), entry("narrowed", reads)))
        .expect("writable");
    let cluster = cluster_with(&file).await;
    let node = &cluster.nodes[0];
    let token = provider.token("shop", 3600, json!({ "scope": "docs" }));
    let mut watches = Vec::new();
    for key in ["stolen", "narrowed", token.as_str(), "kept"] {
        let request = WatchRequest { optional_object_types: vec!["document".to_owned()], ..WatchRequest::default() };
        let mut client = Client::with_key(&node.client_address, Some(key)).watches;
        watches.push(client.watch(request).await.expect(key).into_inner());
    }

    let narrowed = entry("narrowed", &format!("{reads}\nonly.read.types = [\"group\"]"));
    fs::write(&file, format!("{kept}{narrowed}{}", issuer.replace("\"docs\"", "\"other\""))).expect("writable");
    node.inflict(Fault::Hangup);
    let holder = Client::with_key(&node.client_address, Some(&token));
    eventually("the file is read", SETTLE_LIMIT, async || holder.check(CHECK, fully()).await.err().ok_or("admitted"))
        .await;
    cluster.client(0).write([touch("document:plan#viewer@user:tom")]).await.expect("valid");
    let mut of_kept = watches.pop().expect("there are four");
    for mut watch in watches {
        let ended = within("the watch ends", SETTLE_LIMIT, watch.message()).await.expect_err("nothing more arrives");
        assert!(ended.code() == Code::Unauthenticated && ended.message().contains("was removed"), "{ended:?}");
    }
    let change = within("the change arrives", SETTLE_LIMIT, of_kept.message()).await.expect("its key stays");
    assert_eq!(change.map(|change| change.updates.len()), Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_loses_its_stream_with_its_key_at_a_node_and_at_another_edge() {
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("keys.toml");
    let follows = "scopes = [\"edge\", \"read\"]";
    fs::write(&file, entry("kept", follows) + &entry("stolen", follows)).expect("writable");
    let cluster = cluster_with(&file).await;
    let node = &cluster.nodes[0];
    cluster.client(0).write([touch("document:plan#viewer@user:tom")]).await.expect("valid");
    let upper = Edge::follow(&node.client_address, KEY, &["--key-file", file.to_str().expect("text")]).await;
    let flags = ["--client-key", "asks"];
    let (at_node, at_edge) = tokio::join!(
        Edge::follow(&node.client_address, "stolen", &flags),
        Edge::follow(&upper.address, "stolen", &flags)
    );

    fs::write(&file, entry("kept", follows)).expect("writable");
    node.inflict(Fault::Hangup);
    upper.inflict(Fault::Hangup);
    for edge in [&at_node, &at_edge] {
        eventually("the edge answers no more", SETTLE_LIMIT, async || match edge.allows(CHECK).await {
            Err(Code::Unavailable) => Ok(()),
            other => Err(format!("{other:?} {}", edge.log())),
        })
        .await;
    }
}
