//! Tests an identity provider's tokens at a node: the calls that their claims allow, a new signing key, a restart while
//! the provider is down, and streams that outlive a token.

use std::fs;
use std::path::Path;

use futures::future::join_all;
use serde_json::{Value, json};
use tonic::Code;

use crate::harness::http;
use crate::harness::wire::authzed::{ImportBulkRelationshipsRequest, WatchRequest};
use crate::harness::{
    Client, Cluster, Provider, SETTLE_LIMIT, Settings, eventually, fully, run, run_at, touch, within,
};
use crate::security::key_bindings::authzen_requests;

const CHECK: &str = "document:plan#view@user:tom";
const HOUR: u64 = 3600;

/// Writes a key file in which tokens with the scope `docs` read and write documents.
pub(crate) fn write_key_file(file: &Path, provider: &Provider, more: &str) {
    let text = format!(
        "[[issuer]]\nname = \"idp\"\nurl = {:?}\naudience = \"quorate\"\n{more}\n\
         [[issuer.grant]]\nclaims = {{ scope = \"docs\" }}\nscopes = [\"read\", \"write\"]\n\
         only.read.types = [\"document\"]\nonly.write.types = [\"document\"]\n",
        provider.url
    );
    fs::write(file, text).expect("writable");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_claims_are_enforced_through_key_rotation_and_a_provider_outage() {
    let home = tempfile::tempdir().unwrap();
    let provider = Provider::start(Some(home.path())).await;
    let file = home.path().join("keys.toml");
    let log = home.path().join("audit.log");
    write_key_file(&file, &provider, "ca = \"idp-ca.pem\"");
    let flags =
        ["--key-file", file.to_str().unwrap(), "--audit-file", log.to_str().unwrap()].map(str::to_owned).to_vec();
    let mut cluster = Cluster::form_with(1, Settings { gateway: true, flags, ..Settings::default() }).await;
    cluster.client(0).write_schema(crate::harness::SCHEMA).await.expect("valid");
    let address = cluster.nodes[0].client_address.clone();
    let gateway = cluster.nodes[0].gateway_address();
    let with = |token: &str| Client::with_key(&address, Some(token));
    let docs = || provider.token("shop", HOUR, json!({ "scope": "openid docs" }));

    let first = docs();
    with(&first).write([touch("document:plan#viewer@user:tom")]).await.expect("its own type");
    let refused = with(&first).write([touch("group:eng#member@user:tom")]).await.expect_err("another type");
    assert!(refused.message().starts_with("the token shop of idp has the scope write only for"), "{refused:?}");
    for (claims, code, name) in [
        (json!({ "scope": "other" }), Code::PermissionDenied, "forbidden"),
        (json!({ "scope": "docs", "aud": "shop" }), Code::Unauthenticated, "auth_failed_invalid_bearer_token"),
        (json!({ "scope": "docs", "cnf": { "jkt": "a" } }), Code::Unauthenticated, "auth_failed_invalid_bearer_token"),
    ] {
        let token = provider.token("shop", HOUR, claims);
        assert_eq!(with(&token).check(CHECK, fully()).await.expect_err(name).code(), code);
        let (status, text) = http(&gateway, &token, "/stores", &Value::Null);
        assert!(status == 401 && text.contains(name), "{status} {text}");
    }
    for (path, body) in authzen_requests("document") {
        assert_eq!(http(&gateway, &first, &path, &body).0, 200, "{path}");
    }
    let listed = run_at(&cluster, 0, &["key", "list", file.to_str().unwrap(), "--json"]).await.json();
    assert!(listed["name"] == "tokens of idp, scope=docs" && listed["last_used"].is_string(), "{listed}");

    // The provider signs with a new key at once. All calls wait for one fetch.
    let before = provider.fetches();
    provider.rotate();
    let second = docs();
    let client = with(&docs());
    let answers = join_all((0..20).map(|_| client.check(CHECK, fully()))).await;
    assert!(answers.iter().all(|answer| answer.as_ref().is_ok_and(|answer| answer.allowed)), "{answers:?}");
    let withdrawn = with(&first).check(CHECK, fully()).await.expect_err("its key is gone");
    assert_eq!((withdrawn.code(), provider.fetches()), (Code::Unauthenticated, before + 1), "{withdrawn:?}");

    // On a busy machine, a token may end before its call begins. Then a longer one is tried.
    let mut seconds = 1;
    let (mut changes, brief) = eventually("a watch begins", SETTLE_LIMIT, async || {
        seconds *= 2;
        let brief = with(&provider.token("shop", seconds, json!({ "scope": "docs" })));
        let request = WatchRequest { optional_object_types: vec!["document".to_owned()], ..WatchRequest::default() };
        brief.watches.clone().watch(request).await.map(|changes| (changes.into_inner(), brief))
    })
    .await;
    let mut permissions = brief.permissions.clone();
    let endless = permissions.import_bulk_relationships(futures::stream::pending::<ImportBulkRelationshipsRequest>());
    let (watched, imported) =
        within("the streams end", SETTLE_LIMIT, futures::future::join(changes.message(), endless)).await;
    let watched = watched.expect_err("it ends");
    let imported = imported.expect_err("it ends");
    assert_eq!(watched.code(), Code::Unauthenticated, "{watched:?}");
    assert!([watched, imported].iter().all(|ended| ended.message().contains("the token has expired")));

    let issuer = provider.url.clone();
    drop(provider);
    cluster.nodes[0].stop().await;
    cluster.nodes[0].start().await;
    eventually("the saved keys count", SETTLE_LIMIT, async || with(&second).check(CHECK, fully()).await).await;
    let recorded = fs::read_to_string(&log).unwrap();
    let found =
        run(&["audit", "search", log.to_str().unwrap(), "--token-subject", "shop", "--json"], SETTLE_LIMIT).await;
    let lines: Vec<Value> = found.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(["change", "refused"].iter().all(|kind| lines.iter().any(|line| line["kind"] == *kind)), "{found:?}");
    let holder = json!({ "issuer": issuer, "subject": "shop" });
    assert!(lines.iter().all(|line| line["key"].is_null() && line["token"] == holder), "{found:?}");
    for text in [cluster.nodes[0].log(), recorded] {
        assert!(!text.contains(&first) && !text.contains(&second), "a token in a log");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spiffe_bundle_gives_its_keys_for_tokens_and_a_file_without_any_gets_a_warning() {
    let home = tempfile::tempdir().unwrap();
    let provider = Provider::start(None).await;
    let url = format!("{}/keys", provider.url);
    let published = tokio::task::spawn_blocking(move || ureq::get(url).call()?.body_mut().read_to_string());
    let mut bundle: Value = serde_json::from_str(&published.await.unwrap().expect("it is served")).expect("JSON");
    let mut write_bundle = |usage: &str| {
        bundle["keys"][0]["use"] = usage.into();
        fs::write(home.path().join("bundle.json"), bundle.to_string()).expect("writable");
    };
    write_bundle("x509-svid");
    let file = home.path().join("keys.toml");
    write_key_file(&file, &provider, "keys = \"bundle.json\"");
    let flags = vec!["--key-file".to_owned(), file.display().to_string()];
    let cluster = Cluster::form_with(1, Settings { flags, ..Settings::default() }).await;
    cluster.client(0).write_schema(crate::harness::SCHEMA).await.expect("valid");
    let node = &cluster.nodes[0];
    let token = provider.token("spiffe://example.test/shop", HOUR, json!({ "scope": "docs" }));
    let client = Client::with_key(&node.client_address, Some(&token));

    let refused = client.check(CHECK, fully()).await.expect_err("that key signs certificates");
    assert_eq!(refused.code(), Code::Unauthenticated);
    eventually("the node warns", SETTLE_LIMIT, async || {
        let log = node.log();
        let warns = log.lines().any(|line| line.contains("has no usable key") && line.contains("bundle.json"));
        if warns { Ok(()) } else { Err(log) }
    })
    .await;
    write_bundle("jwt-svid");
    node.inflict(crate::harness::Fault::Hangup);
    eventually("the token works", SETTLE_LIMIT, async || client.check(CHECK, fully()).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_that_names_a_deleted_store_reaches_no_later_one_by_mistake() {
    let home = tempfile::tempdir().unwrap();
    let provider = Provider::start(None).await;
    let file = home.path().join("keys.toml");
    let tenants = "[[issuer.grant]]\nclaims = { scope = \"tenant\" }\nscopes = [\"read\"]\nstores_claim = \"org\"";
    write_key_file(&file, &provider, tenants);
    let flags = vec!["--key-file".to_owned(), file.display().to_string()];
    let cluster = Cluster::form_with(1, Settings { flags, ..Settings::default() }).await;
    for (line, is_done) in [
        ("store create acme", true),
        ("store delete acme --yes", true),
        ("store create acme", false),
        ("store create other", true),
        ("store create acme --reuse-name", true),
    ] {
        let ran = run_at(&cluster, 0, &line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!((ran.code == Some(0), ran.err.contains("stores from org")), (is_done, !is_done), "{line}: {ran:?}");
    }
}
