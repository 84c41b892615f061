//! Tests an identity provider's tokens at an edge (a sidecar), which discovers the provider's signing keys. The tokens
//! are those of the edge's own clients, and those of the users behind a gateway.

use std::fs;

use serde_json::json;
use tonic::Code;

use super::process::Edge;
use crate::harness::wire::authzed::LookupResourcesRequest;
use crate::harness::{Client, Cluster, KEY, Provider, SETTLE_LIMIT, check_item, eventually, touch};
use crate::security::tokens::write_key_file;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_and_users_are_known_by_tokens_also_after_a_new_key() {
    let home = tempfile::tempdir().expect("a directory");
    let provider = Provider::start(None).await;
    let file = home.path().join("keys.toml");
    write_key_file(&file, &provider, "");
    let rules = format!(
        "subject = \"user:{{jwt:sub}}\"\n[jwt]\ndiscovery = true\nissuer = {:?}\naudience = \"quorate\"\n\
         [[rule]]\npath = \"/documents/{{document}}\"\nresource = \"document:{{document}}\"\npermission = \"view\"\n",
        provider.url
    );
    fs::write(home.path().join("rules.toml"), rules).expect("writable");
    let cluster = Cluster::form(1).await;
    cluster.client(0).write([touch("document:plan#viewer@user:tom")]).await.expect("valid");
    let flags = ["--client-key", "asks", "--key-file", file.to_str().expect("plain")];
    let edge = Edge::in_directory(home, &cluster.nodes[0].client_address, KEY, &flags).await.ready().await;

    for _ in ["the first key", "a new key"] {
        let with = |claims| Client::with_key(&edge.address, Some(&provider.token("shop", 3600, claims)));
        let mut docs = with(json!({ "scope": "docs" }));
        assert!(docs.check("document:plan#view@user:tom", None).await.expect("its own type").allowed);
        let item = check_item("document:plan#view@user:tom");
        let resource_object_type = "document".to_owned();
        let permission = item.permission;
        let lookup =
            LookupResourcesRequest { resource_object_type, permission, subject: item.subject, ..Default::default() };
        let mut found = docs.permissions.lookup_resources(lookup).await.expect("its own type").into_inner();
        assert_eq!(found.message().await.expect("valid").map(|one| one.resource_object_id).as_deref(), Some("plan"));
        assert_eq!(found.message().await.expect("it ends well"), None);
        for (client, code, words) in [
            (docs, Code::PermissionDenied, "only for document"),
            (with(json!({})), Code::PermissionDenied, "no grant"),
            (with(json!({ "scope": "docs", "aud": "shop" })), Code::Unauthenticated, "another audience"),
        ] {
            let refused = client.check("group:eng#member@user:tom", None).await.expect_err(words);
            assert!(refused.code() == code && refused.message().contains(words), "{refused:?}");
        }
        for (user, expected) in [("tom", "HTTP/1.1 200 "), ("eve", "HTTP/1.1 403 ")] {
            let token = provider.token(user, 3600, json!({}));
            let headers = format!(
                "authorization: Bearer {token}\r\nx-original-method: GET\r\nx-original-uri: /documents/plan\r\n"
            );
            // A gateway's request waits for new keys only briefly.
            eventually(user, SETTLE_LIMIT, async || {
                let answer = edge.get("/auth", &headers).await;
                if answer.starts_with(expected) { Ok(()) } else { Err(answer) }
            })
            .await;
        }
        provider.rotate();
    }
}
