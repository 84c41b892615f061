//! Tests API keys with scopes: which calls each scope allows, over both protocols, and adding and removing keys while a
//! node runs.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::harness::wire::cluster::FillStoreRequest;
use crate::harness::wire::cluster::store_service_client::StoreServiceClient;
use crate::harness::{Client, Cluster, Fault, SCHEMA, Settings, eventually, fully, run, touch};

const LIMIT: Duration = Duration::from_secs(20);
const CHECK: &str = "document:plan#view@user:tom";
const TUPLE: &str = "document:plan#viewer@user:tom";

async fn create(file: &Path, name: &str, scopes: &str) -> String {
    let file = file.display().to_string();
    let ran = run(&["key", "create", name, "--scope", scopes, "--append-to", &file], LIMIT).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    ran.out.trim().to_owned()
}

/// Which of read, write, schema and admin calls are let through; the others are refused for the key's sake.
async fn good_for(client: &Client) -> Vec<&'static str> {
    let tried: [(&str, Result<(), Status>); 4] = [
        ("read", client.check(CHECK, fully()).await.map(drop)),
        ("write", client.write([touch(TUPLE)]).await.map(drop)),
        ("schema", client.write_schema(SCHEMA).await.map(drop)),
        ("admin", client.snapshot().await.map(drop)),
    ];
    let mut good = Vec::new();
    for (name, outcome) in tried {
        match outcome {
            Ok(()) => good.push(name),
            Err(status) => assert_eq!(status.code(), Code::PermissionDenied, "{name}: {status:?}"),
        }
    }
    good
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_is_good_for_its_scopes_and_can_be_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("keys.toml");
    let reader = create(&file, "reader", "read").await;
    let writer = create(&file, "writer", "write,schema").await;
    let flags = vec!["--key-file".to_owned(), file.display().to_string()];
    let cluster = Cluster::form_with(1, Settings { gateway: true, flags, ..Settings::default() }).await;
    let node = &cluster.nodes[0];
    let with = |key: &str| Client::with_key(&node.client_address, Some(key));
    assert_eq!(good_for(&cluster.client(0)).await, ["read", "write", "schema", "admin"]);
    assert_eq!(good_for(&with(&reader)).await, ["read"]);
    assert_eq!(good_for(&with(&writer)).await, ["write", "schema"]);
    let refused = with(&reader).write([touch(TUPLE)]).await.expect_err("it is for reading");
    assert!(refused.message().contains("reader") && refused.message().contains("write"), "{refused:?}");
    assert_eq!(refused.get_details_error_info().map(|info| info.reason).as_deref(), Some("SCOPE_MISSING"));

    // The gateway asks before it reads a body.
    let agent = ureq::Agent::config_builder().http_status_as_error(false).build().new_agent();
    let post = |key: &str, path: &str, body: &str| {
        let request = agent.post(format!("http://{}{path}", node.gateway_address()));
        let response = request.header("Authorization", format!("Bearer {key}")).send(body).expect("it answers");
        response.status().as_u16()
    };
    let schema = json!({ "schema": SCHEMA }).to_string();
    assert_eq!(post(&writer, "/v1/schema/write", &schema), 200);
    assert_eq!(post(&reader, "/v1/schema/write", "no JSON at all"), 403);
    assert_eq!(post(&reader, "/v1/schema/read", "{}"), 200);

    // A new key comes, the old one goes, and a file that is half written changes nothing.
    let log = |words: &str| node.log().matches(words).count();
    let told = async |words: &str| {
        let before = log(words);
        node.inflict(Fault::Hangup);
        eventually(words, LIMIT, async || if log(words) > before { Ok(()) } else { Err(node.log()) }).await;
    };
    let successor = create(&file, "successor", "read").await;
    told("new keys").await;
    assert_eq!(good_for(&with(&successor)).await, ["read"]);
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, &text[..text.len() / 2]).unwrap();
    told("the current keys stay in use").await;
    assert_eq!(good_for(&with(&reader)).await, ["read"]);
    let last = text.rfind("[[key]]").unwrap();
    std::fs::write(&file, &text[last..]).unwrap();
    told("new keys").await;
    assert_eq!(good_for(&with(&successor)).await, ["read"]);
    assert_eq!(good_for(&with(&reader)).await, [""; 0]);
    for key in [reader, writer, successor] {
        assert!(!node.log().contains(&key), "a key in the log");
    }
}

#[tokio::test]
async fn keys_are_listed_and_removed_and_never_shown() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("keys.toml");
    let file = path.display().to_string();
    let keys = [create(&path, "billing", "read").await, create(&path, "importer", "write,read").await];
    let hashes: Vec<String> = keys.iter().map(|key| blake3::hash(key.as_bytes()).to_hex().to_string()).collect();
    let listed = run(&["key", "list", &file], LIMIT).await;
    assert!(listed.code == Some(0) && listed.out.contains("importer  read,write"), "{listed:?}");
    let as_json = run(&["key", "list", &file, "--json"], LIMIT).await;
    assert_eq!(as_json.out.lines().count(), 2, "{as_json:?}");
    let removed = run(&["key", "remove", "billing", "--from", &file, "--json"], LIMIT).await;
    assert_eq!((removed.code, removed.json()["left"].as_u64()), (Some(0), Some(1)), "{removed:?}");
    for ran in [&listed, &as_json, &removed] {
        for secret in keys.iter().chain(&hashes) {
            assert!(!ran.out.contains(secret) && !ran.err.contains(secret), "{ran:?}");
        }
    }
    let again = run(&["key", "remove", "billing", "--from", &file, "--json"], LIMIT).await;
    assert!(again.code == Some(1) && again.err.starts_with("{\"error\":"), "{again:?}");
    let last = run(&["key", "remove", "importer", "--from", &file], LIMIT).await;
    assert!(last.code == Some(1) && last.err.contains("create another key first"), "{last:?}");
    let made = run(&["key", "create", "new", "--scope", "read", "--json", "--append-to", &file], LIMIT).await;
    assert!(
        made.json()["key"].as_str().is_some_and(|key| key.starts_with("quorate_")) && made.err.is_empty(),
        "{made:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scope_admin_alone_writes_no_records_into_a_store() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("keys.toml");
    let mut keys = Vec::new();
    for (scopes, is_refused) in [("admin", true), ("admin,write", true), ("admin,write,schema", false)] {
        keys.push((create(&file, &scopes.replace(',', "-"), scopes).await, is_refused));
    }
    let flags = vec!["--key-file".to_owned(), file.display().to_string()];
    let cluster = Cluster::form_with(1, Settings { flags, ..Settings::default() }).await;
    let mut stores = StoreServiceClient::connect(format!("http://{}", cluster.nodes[0].client_address)).await.unwrap();
    for (key, is_refused) in keys {
        let mut request = tonic::Request::new(FillStoreRequest { store: "absent".to_owned(), ..Default::default() });
        request.metadata_mut().insert("authorization", format!("Bearer {key}").parse().unwrap());
        let failed = stores.fill_store(request).await.expect_err("there is no such store");
        assert_eq!(failed.code() == Code::PermissionDenied, is_refused, "{failed:?}");
    }
}
