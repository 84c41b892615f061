//! Tests that the audit log is complete. Besides one line for each change, it has reasons, all items of long lists,
//! exports and queries about the past, starts and stops of the process, changes of keys, and a hash chain through all
//! lines.

use std::fs;
use std::path::Path;

use quorate_audit::ChainVerifier;
use serde_json::{Value, json};

use super::{LIMIT, TUPLE, last, lines};
use crate::harness::http;
use crate::harness::{Authority, Cluster, Fault, KEY, Provider, Ran, Settings, eventually, run, run_at, touch};
use crate::security::tokens::write_key_file;

/// A cluster of one node whose log samples no read.
async fn cluster(path: &Path, more: &[&str]) -> Cluster {
    let flags = ["--audit-file", path.to_str().unwrap(), "--audit-reads-sampled", "0"];
    let flags = flags.iter().chain(more).map(|flag| (*flag).to_owned()).collect();
    Cluster::form_with(1, Settings { gateway: true, flags, ..Settings::default() }).await
}

async fn done(cluster: &Cluster, args: &[&str]) -> Ran {
    let ran = run_at(cluster, 0, args).await;
    assert_eq!(ran.code, Some(0), "{args:?}: {ran:?}");
    ran
}

/// Waits for a line with these fields.
async fn line_with(path: &Path, expected: Value) -> Value {
    let has = |line: &Value| expected.as_object().unwrap().iter().all(|(name, value)| line[name] == *value);
    eventually(&expected.to_string(), LIMIT, async || lines(path).into_iter().find(has).ok_or_else(|| lines(path)))
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_has_its_reason_and_all_its_items_and_a_suspension_its_end() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.log");
    let cluster = cluster(&path, &[]).await;
    done(&cluster, &["relationship", "touch", TUPLE, "--reason", "joined finance, HR-1111"]).await;
    done(&cluster, &["relationship", "delete", TUPLE, "--reason", "dismissed, HR-2222 für immer"]).await;
    let reasons: Vec<Value> = lines(&path).into_iter().filter_map(|line| line.get("write_reason").cloned()).collect();
    assert_eq!(reasons, ["joined finance, HR-1111", "dismissed, HR-2222 für immer"]);

    let many: Vec<String> = (0..250).map(|number| format!("document:{number}#viewer@user:ann")).collect();
    let zookie = cluster.client(0).write(many.iter().map(|tuple| touch(tuple))).await.unwrap();
    done(&cluster, &["relationship", "undo", &zookie.token, "--yes"]).await;
    let file = path.to_str().unwrap();
    let found = run(&["audit", "search", file, "--kind", "change", "--resource", "document:249"], LIMIT).await;
    for kind in ["touch", "delete"] {
        assert!(found.out.contains(&format!("{kind} document:249#viewer@user:ann")), "{kind}: {found:?}");
    }
    assert!(!found.err.contains("too long"), "{found:?}");

    done(&cluster, &["subject", "suspend", "user:eve", "--reason", "stolen token", "--until", "3s"]).await;
    let ended = line_with(&path, json!({ "method": "quorate.v1.SuspensionService/Expire" })).await;
    assert_eq!(ended["what"]["subjects"], json!(["user:eve"]));
    assert!(ended["index"].as_u64() > last(&path, "/Suspend")["index"].as_u64(), "{ended}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exports_watches_backups_and_queries_about_the_past_are_never_sampled() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.log");
    let cluster = cluster(&path, &[]).await;
    let written = cluster.client(0).write([touch(TUPLE)]).await.unwrap();
    let gateway = cluster.nodes[0].gateway_address();
    let post = |route: &str, actor: &str, header: (&str, &str), body: &Value| {
        let request = ureq::post(format!("http://{gateway}{route}")).header("authorization", format!("Bearer {KEY}"));
        request.header("quorate-actor", actor).header(header.0, header.1).send(body.to_string()).expect(route);
    };
    let check = json!({
        "resource": { "objectType": "document", "objectId": "plan" }, "permission": "view",
        "subject": { "object": { "objectType": "user", "objectId": "tom" } },
    });
    let plain = ("x-request-id", "plain");
    post("/v1/permissions/check", "now", plain, &check);
    post("/v1/relationships/exportbulk", "export", plain, &json!({}));
    post("/v1/watch", "watch", ("quorate-watch-snapshot", "true"), &json!({}));
    let mut then = check.clone();
    then["consistency"] = json!({ "atExactSnapshot": { "token": written.token } });
    post("/v1/permissions/check", "past", ("quorate-past", "true"), &then);
    done(&cluster, &["relationship", "log", "document:plan", "--actor", "log"]).await;
    let backups = directory.path().join("backups");
    done(&cluster, &["backup", "create", "--to", backups.to_str().unwrap(), "--actor", "backup"]).await;
    let (_, created) = http(&gateway, KEY, "/stores", &json!({ "name": "fga" }));
    let store: Value = serde_json::from_str(&created).expect(&created);
    let changes = format!("/stores/{}/changes", store["id"].as_str().expect(&created));
    assert_eq!(http(&gateway, KEY, &changes, &Value::Null).0, 200);

    // At once: the answers come after the lines.
    assert_eq!(last(&path, "/ReadChanges")["store_name"], "fga");
    let all = lines(&path);
    let has_line = |actor: &str| all.iter().any(|line| line["actor"] == actor);
    let found = ["now", "export", "watch", "past", "log", "backup"].map(has_line);
    assert_eq!(found, [false, true, true, true, true, true], "{all:?}");
    assert_eq!(last(&path, "/CheckPermission")["answer"], "allowed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starts_stops_kills_and_changes_of_keys_have_lines_in_one_chain() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.log");
    let keys = directory.path().join("keys.toml");
    let file = keys.to_str().unwrap();
    run(&["key", "create", "first", "--scope", "read", "--append-to", file], LIMIT).await;
    let mut cluster = cluster(&path, &["--key-file", file]).await;
    line_with(&path, json!({ "kind": "process", "event": "credential_loaded", "type": "key", "name": "first" })).await;

    let key = run(&["key", "create", "backdoor", "--scope", "admin", "--append-to", file], LIMIT).await.out;
    let entries = fs::read_to_string(&keys).unwrap();
    cluster.nodes[0].inflict(Fault::Hangup);
    let added = line_with(&path, json!({ "event": "credential_added", "name": "backdoor" })).await;
    assert_eq!(added["details"]["scopes"], json!(["admin"]));
    run(&["key", "remove", "backdoor", "--from", file], LIMIT).await;
    cluster.nodes[0].inflict(Fault::Hangup);
    line_with(&path, json!({ "event": "credential_removed", "name": "backdoor" })).await;

    cluster.nodes[0].stop().await;
    cluster.nodes[0].start().await;
    eventually("a write", LIMIT, async || cluster.client(0).write([touch(TUPLE)]).await).await;
    cluster.nodes[0].kill();
    cluster.nodes[0].start().await;
    line_with(&path, json!({ "kind": "gap", "killed": true })).await;
    cluster.nodes[0].stop().await;
    let is_listed = |name: &&Value| ["start", "stop", "gap"].iter().any(|listed| name.as_str() == Some(*listed));
    let all = lines(&path);
    let events: Vec<&Value> =
        all.iter().map(|line| line.get("event").unwrap_or(&line["kind"])).filter(is_listed).collect();
    assert_eq!(json!(events), json!(["start", "stop", "start", "start", "gap", "stop"]));

    let text = fs::read_to_string(&path).unwrap();
    let mut secrets = entries.split('"').filter(|word| word.len() == 64).chain([key.trim(), KEY]);
    assert!(secrets.all(|secret| !text.contains(secret)), "a key or its hash in the audit log");
    let mut verifier = ChainVerifier::default();
    verifier.begin_file("audit.log");
    text.lines().for_each(|line| verifier.add_line(line));
    let report = verifier.finish();
    assert!(report.is_intact() && report.chains.len() == 1, "{report:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_issuers_and_certificates_have_lines() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    let path = home.join("audit.log");
    let provider = Provider::start(Some(home)).await;
    write_key_file(&home.join("keys.toml"), &provider, "ca = \"idp-ca.pem\"");
    let authority = Authority::new();
    authority.issue(home, "node");
    fs::write(home.join("peers.pem"), authority.pem()).unwrap();
    let flags = [
        ("--key-file", "keys.toml"),
        ("--peer-tls-certificate", "node.pem"),
        ("--peer-tls-key", "node.key"),
        ("--peer-tls-ca", "peers.pem"),
    ];
    let flags = flags.map(|(flag, name)| format!("{flag}={}", home.join(name).display()));
    let cluster = cluster(&path, &flags.each_ref().map(String::as_str)).await;
    let old = line_with(&path, json!({ "event": "credential_loaded", "type": "certificate", "name": "peer" })).await;
    line_with(&path, json!({ "event": "credential_loaded", "type": "issuer", "name": "idp" })).await;

    authority.issue(home, "node");
    let entries = fs::read_to_string(home.join("keys.toml")).unwrap();
    fs::write(home.join("keys.toml"), entries.replace("\"idp\"", "\"other\"")).unwrap();
    cluster.nodes[0].inflict(Fault::Hangup);
    let new = line_with(&path, json!({ "event": "credential_changed", "type": "certificate", "name": "peer" })).await;
    assert_ne!(new["details"]["certificates"], old["details"]["certificates"]);
    assert_eq!(new["details"]["authorities"], old["details"]["authorities"]);
    line_with(&path, json!({ "event": "credential_removed", "type": "issuer", "name": "idp" })).await;
    let added = line_with(&path, json!({ "event": "credential_added", "type": "issuer", "name": "other" })).await;
    assert_eq!(added["details"]["audience"], "quorate", "{added}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_confirmed_into_a_file_that_was_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path().join("home");
    fs::create_dir(&home).unwrap();
    let path = home.join("audit.log");
    let cluster = cluster(&path, &["--audit-required", "true"]).await;
    fs::remove_file(&path).unwrap();
    cluster.client(0).write([touch(TUPLE)]).await.unwrap();
    assert_eq!(last(&path, "/WriteRelationships")["outcome"], "done");
    line_with(&path, json!({ "event": "file_deleted" })).await;

    let away = directory.path().join("away");
    fs::rename(&home, &away).and_then(|()| fs::remove_dir_all(&away)).unwrap();
    cluster.client(0).write([touch(TUPLE)]).await.expect_err("no file can have its line");
}
