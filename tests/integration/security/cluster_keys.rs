//! Tests the API keys that the cluster stores, and the limits that keys of both kinds can have.

use std::fs;
use std::time::Duration;

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::Code;

use crate::harness::wire::authzed::WatchRequest;
use crate::harness::{
    Client, Cluster, Fault, KEY, Ran, SETTLE_LIMIT, Settings, eventually, fully, http, metric, minimize, run, touch,
    within,
};

const LIMIT: Duration = Duration::from_secs(60);
const TOM: &str = "document:plan#viewer@user:tom";
const CHECK: &str = "document:plan#view@user:tom";

async fn ran(cluster: &Cluster, key: &str, line: &str) -> Ran {
    let connection = ["--endpoint", &cluster.nodes[0].client_address, "--key", key];
    run(&Vec::from_iter(line.split(' ').chain(connection)), LIMIT).await
}

/// What a command prints that must succeed.
async fn done(cluster: &Cluster, key: &str, line: &str) -> String {
    let ran = ran(cluster, key, line).await;
    assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
    ran.out.trim().to_owned()
}

async fn refused(cluster: &Cluster, key: &str, line: &str, words: &str) {
    let ran = ran(cluster, key, line).await;
    assert!(ran.code != Some(0) && ran.err.contains(words), "{line}: {ran:?}");
}

async fn create(cluster: &Cluster, flags: &str) -> String {
    done(cluster, KEY, &format!("key create --cluster {flags}")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_key_works_at_no_node_and_a_stale_node_rejects_none() {
    let mut cluster = Cluster::form_with(1, Settings { max_staleness_ms: Some(3000), ..Settings::default() }).await;
    let learner = cluster.add_learner().await;
    let at_learner = |key: &str| Client::with_key(&cluster.nodes[learner].client_address, Some(key));
    let [kept, removed] =
        [create(&cluster, "kept --scope read").await, create(&cluster, "app --scope read,write").await];
    // A loaded machine may make a node stale, but never lets it reject the key.
    let accepted = async |key: &str| match at_learner(key).check(CHECK, minimize()).await {
        Err(status) if status.code() != Code::Unavailable => panic!("{status:?}"),
        answer => answer.map(drop),
    };
    eventually("the new key works", SETTLE_LIMIT, async || accepted(&removed).await).await;
    let mut watch =
        at_learner(&removed).watches.watch(WatchRequest::default()).await.expect("it may read").into_inner();

    cluster.nodes[learner].inflict(Fault::Pause);
    done(&cluster, KEY, "key remove app --cluster").await;
    cluster.client(0).write([touch(TOM)]).await.expect("valid");
    cluster.nodes[0].inflict(Fault::Pause);
    cluster.nodes[learner].inflict(Fault::Resume);
    for key in [&removed, &kept, &format!("{kept}x")] {
        let refusal = at_learner(key).check(CHECK, minimize()).await.expect_err("the node is stale");
        assert!(refusal.code() == Code::Unavailable && refusal.message().contains("cluster key"), "{refusal:?}");
    }
    within("the watch ends", SETTLE_LIMIT, watch.message()).await.expect_err("nothing more arrives");

    cluster.nodes[0].inflict(Fault::Resume);
    eventually("the other key works again", SETTLE_LIMIT, async || accepted(&kept).await).await;
    let rejection = async || match at_learner(&removed).check(CHECK, fully()).await.expect_err("it is removed") {
        status if status.code() == Code::PermissionDenied => Ok(()),
        status => Err(status),
    };
    eventually("the removed key is rejected", SETTLE_LIMIT, rejection).await;
    refused(&cluster, KEY, "key remove app --cluster", "no key named app").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_creates_the_key_of_a_tenant_which_goes_with_its_store() {
    let home = tempfile::tempdir().expect("a directory");
    let [file, audit] = ["keys.toml", "audit.log"].map(|name| home.path().join(name).display().to_string());
    run(&["key", "create", "old", "--scope", "read", "--store", "legacy", "--append-to", &file], LIMIT).await;
    let flags = ["--key-file", &file, "--audit-file", &audit].map(str::to_owned).to_vec();
    let cluster = Cluster::form_with(1, Settings { gateway: true, flags, ..Settings::default() }).await;
    let service = create(&cluster, "signup --scope admin,read").await;
    done(&cluster, &service, "store create acme").await;
    let secret = format!("quorate-cluster-{}", "hunter22".repeat(4));
    let request = json!({ "key": { "name": "acme-app", "scopes": ["read"], "stores": ["acme"] }, "secret": secret });
    let post = || http(&cluster.nodes[0].gateway_address(), &service, "/quorate/v1/keys/create", &request);
    assert_eq!([post().0, post().0], [200; 2], "a repetition succeeds");
    assert!(done(&cluster, &secret, "store show").await.contains("acme"));
    refused(&cluster, &secret, "store show --store default", "not bound to the store").await;
    refused(&cluster, &service, "key create w --cluster --scope write", "the scope write without limits").await;
    refused(&cluster, &service, "key create old --cluster --scope read", "this node's own keys").await;
    let limited = create(&cluster, "limited --scope admin,read --only-type read=document").await;
    refused(&cluster, &limited, "key create r --cluster --scope read", "the scope read without limits").await;

    let listed = ran(&cluster, KEY, "key list --cluster --store acme --json").await.json();
    assert_eq!((&listed["stores"], &listed["created"]["key"]), (&json!(["acme"]), &json!("signup")), "{listed}");
    assert!(listed["last_used"].is_string(), "{listed}");
    // A check whose headers are admitted before the removal, and whose body follows it.
    let [resource, user] = ["document", "user"].map(|of| json!({ "objectType": of, "objectId": "a" }));
    let check = json!({ "resource": resource, "permission": "view", "subject": { "object": user } });
    assert_eq!(http(&cluster.nodes[0].gateway_address(), &service, "/v1/permissions/check", &check).0, 200);
    let (check, mut answer) = (check.to_string(), String::new());
    let head = format!(
        "POST /v1/permissions/check HTTP/1.1\r\nhost: node\r\nauthorization: Bearer {service}\r\nconnection: close\r\n\
         expect: 100-continue\r\ncontent-length: {}\r\n\r\n",
        check.len()
    );
    let mut slow = TcpStream::connect(cluster.nodes[0].gateway_address()).await.expect("it listens");
    slow.write_all(head.as_bytes()).await.expect("open");
    slow.read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()]).await.expect("the body is asked for");
    assert_eq!(
        ran(&cluster, KEY, "key remove signup --cluster --json").await.json()["created_keys"],
        json!(["acme-app"])
    );
    slow.write_all(check.as_bytes()).await.expect("open");
    slow.read_to_string(&mut answer).await.expect("an answer");
    assert!(answer.starts_with("HTTP/1.1 401"), "{answer}");

    for line in ["store delete acme --yes", "store create acme", "store create legacy", "store delete legacy --yes"] {
        done(&cluster, KEY, line).await;
    }
    refused(&cluster, &secret, "store show --store acme", "the API key is not valid").await;
    refused(&cluster, KEY, "store create legacy", "the key old").await;
    done(&cluster, KEY, "store create legacy --reuse-name").await;

    let read = || fs::read_to_string(&audit).expect("readable");
    eventually("the audit log", SETTLE_LIMIT, async || {
        read().contains(r#""api_key":"acme-app""#).then_some(()).ok_or(())
    })
    .await;
    assert!(!read().contains("hunter22") && !cluster.nodes[0].log().contains("hunter22"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_can_be_limited_to_relations_to_backups_and_in_time() {
    let home = tempfile::tempdir().expect("a directory");
    let flags = vec!["--metrics-listen=127.0.0.1:0".to_owned()];
    let cluster = Cluster::form_with(1, Settings { gateway: true, flags, ..Settings::default() }).await;
    let schema = "definition user {} definition org { relation member: user\n relation admin: user }";
    cluster.client(0).write_schema(schema).await.expect("valid");
    let hr = create(&cluster, "hr --scope read,write --only-relation org#member --expires 2999-01-01T00:00:00Z").await;
    let [members, admins] = ["member", "admin"].map(|relation| {
        let file = home.path().join(relation);
        fs::write(&file, format!("org:a#{relation}@user:max\n")).expect("writable");
        format!("relationship import {}", file.display())
    });
    for line in [
        "relationship touch org:a#member@user:ann",
        &members,
        "relationship delete --resource-type org --relation member --yes",
    ] {
        done(&cluster, &hr, line).await;
    }
    done(&cluster, KEY, "relationship touch org:a#admin@user:boss").await;
    for line in [
        "relationship touch org:a#member@user:ann org:a#admin@user:ann",
        &admins,
        "relationship delete --resource-type org --yes",
        "relationship delete-object user:boss --yes",
    ] {
        refused(&cluster, &hr, line, "only for org#member").await;
    }
    assert_eq!(done(&cluster, KEY, "relationship read --resource-type org").await, "org:a#admin@user:boss");

    let backup = create(&cluster, "backup --scope backup").await;
    let location = home.path().join("backups");
    done(&cluster, &backup, &format!("backup create --to {}", location.display())).await;
    for line in ["store create other", "schema read", "key list --cluster", "cluster snapshot"] {
        refused(&cluster, &backup, line, "lacks the scope").await;
    }

    let next = async || metric(&cluster.nodes[0], r#"quorate_key_expiry_timestamp_seconds{kind="cluster"}"#).await;
    eventually("the metric", SETTLE_LIMIT, async || Some(next().await).filter(|at| *at > 3e10).ok_or(())).await;
    let brief = create(&cluster, "brief --scope read --expires 5s").await;
    let client = Client::with_key(&cluster.nodes[0].client_address, Some(&brief));
    let watch = async { client.watches.clone().watch(WatchRequest::default()).await?.into_inner().message().await };
    let ended = within("the key expires", SETTLE_LIMIT, watch).await.expect_err("nothing is written");
    assert!(ended.code() == Code::Unauthenticated && ended.message().contains("expired"), "{ended:?}");
    let refusal = client.status().await.expect_err("the key has expired");
    assert!(refusal.code() == Code::Unauthenticated && refusal.message().contains("expired at"), "{refusal:?}");
    assert!(ran(&cluster, KEY, "key list --cluster").await.err.contains("brief expired at"));
}
