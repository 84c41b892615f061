//! Tests stores (one tenant's schema and relationships): creating, using and deleting them with the command line on any
//! node, and an API key that is limited to one store.

use std::fs;
use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use nix::pty::openpty;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{Cluster, KEY, Ran, SCHEMA, Settings, binary, run, run_at, within};

const LIMIT: Duration = Duration::from_secs(20);
const TUPLE: &str = "document:plan#viewer@user:tom";
const CHECK: [&str; 5] = ["permission", "check", "document:plan", "view", "user:tom"];
const ALLOWED: Option<i32> = Some(0);
const FAILED: Option<i32> = Some(1);
const DENIED: Option<i32> = Some(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_is_a_tenants_own_until_it_is_deleted() {
    let home = TempDir::new().unwrap();
    let keys = home.path().join("keys.toml");
    let schema = home.path().join("schema.zed");
    let keys = keys.display().to_string();
    let schema = schema.display().to_string();
    fs::write(&schema, SCHEMA).unwrap();
    let scopes = "read,write,schema,admin";
    let made = run(&["key", "create", "app", "--scope", scopes, "--store", "acme", "--append-to", &keys], LIMIT).await;
    assert_eq!(made.code, ALLOWED, "{made:?}");
    let tenant = made.out.trim();
    let flags = vec!["--key-file".to_owned(), keys.clone()];
    let cluster = Cluster::form_with(3, Settings { gateway: true, flags, ..Settings::default() }).await;
    let at = async |node, args: &[&str]| run_at(&cluster, node, args).await;
    let in_store = async |node, store: &str, args: &[&str]| at(node, &[args, &["--store", store]].concat()).await;
    let done = |ran: &Ran| assert_eq!(ran.code, ALLOWED, "{ran:?}");

    let created = at(0, &["store", "create", "acme", "--json"]).await;
    done(&created);
    let id = created.json()["id"].as_str().expect("it has one").to_owned();
    // Another node need not have heard of it yet.
    done(&in_store(1, "acme", &["schema", "write", &schema]).await);
    done(&in_store(2, &id, &["relationship", "touch", TUPLE]).await);
    let check = [&CHECK[..], &["--consistency", "full"]].concat();
    assert_eq!(in_store(0, "acme", &check).await.code, ALLOWED);
    assert_eq!(at(0, &check).await.code, DENIED, "the default store has no such relationship");
    let listed = at(1, &["store", "list"]).await;
    assert!(listed.out.contains(&id) && listed.out.contains("default"), "{listed:?}");

    // A key that is bound to it needs to name nothing, and can name nothing else.
    let by_tenant = async |args: &[&str]| {
        let there = ["--endpoint", cluster.nodes[2].client_address.as_str(), "--key", tenant];
        run(&[args, &there].concat(), LIMIT).await
    };
    assert_eq!(by_tenant(&["store", "show", "--json"]).await.json()["id"], json!(id));
    assert_eq!(by_tenant(&check).await.code, ALLOWED);
    for elsewhere in [&[&check[..], &["--store", "default"]].concat()[..], &["store", "list"], &["cluster", "status"]] {
        let refused = by_tenant(elsewhere).await;
        assert!(refused.code == FAILED && refused.err.contains("bound to"), "{refused:?}");
    }

    // The gateway takes the name as a header.
    let agent = ureq::Agent::config_builder().http_status_as_error(false).build().new_agent();
    let read = |store: &str| {
        let request = agent.post(format!("http://{}/v1/schema/read", cluster.nodes[0].gateway_address()));
        let request = request.header("Authorization", format!("Bearer {KEY}")).header("quorate-store", store);
        request.send("{}").expect("it answers").status().as_u16()
    };
    assert_eq!((read("acme"), read("other")), (200, 404));
    // OpenFGA's API gives stores names with spaces, by which people know them.
    for name in ["Acme Wiki", "plain"] {
        let create = agent.post(format!("http://{}/stores", cluster.nodes[0].gateway_address()));
        let create = create.header("Authorization", format!("Bearer {KEY}")).header("Content-Type", "application/json");
        assert_eq!(create.send(json!({ "name": name }).to_string()).expect("it answers").status().as_u16(), 201);
    }
    let listed = at(0, &["store", "list", "--json"]).await;
    let named = |line: &&str| line.contains(r#""display_name":"Acme Wiki""#);
    let wiki: Value = serde_json::from_str(listed.out.lines().find(named).expect("it is listed")).expect("JSON");
    let shown = in_store(0, wiki["name"].as_str().expect("it has one"), &["store", "show"]).await;
    assert!(shown.out.contains("display   Acme Wiki"), "{shown:?}");
    assert!(at(0, &["store", "list"]).await.out.contains("Acme Wiki"));
    assert_eq!(listed.out.matches("display_name").count(), 1, "the other one has its own name: {listed:?}");

    done(&at(1, &["store", "delete", "acme", "--yes"]).await);
    // That brings the node up to date.
    done(&at(0, &["store", "list"]).await);
    let gone = in_store(0, &id, &check).await;
    assert!(gone.code == FAILED && gone.err.contains(&id), "{gone:?}");
    done(&at(2, &["store", "create", "acme", "--reuse-name"]).await);
    let empty = in_store(0, "acme", &["schema", "read"]).await;
    assert!(empty.code == FAILED && empty.err.contains("no schema"), "another store has the name: {empty:?}");
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_person_confirms_the_deletion_of_a_store_and_a_script_does_not() {
    let cluster = Cluster::form(1).await;
    // The answer that is typed, the flags, whether a script captures the output, and whether the store is deleted.
    for (name, answer, flags, is_captured, is_deleted) in [
        ("kept", "n\n", &[][..], false, false),
        ("agreed", "y\n", &[][..], false, true),
        ("forced", "", &["--yes"][..], false, true),
        ("scripted", "", &[][..], true, false),
    ] {
        assert_eq!(run_at(&cluster, 0, &["store", "create", name]).await.code, ALLOWED);
        let terminal = openpty(None, None).expect("the system has pseudo-terminals");
        let screen = || Stdio::from(terminal.slave.try_clone().expect("a descriptor can be doubled"));
        let mut command = tokio::process::Command::from(binary());
        command
            .args(["store", "delete", name, "--endpoint", &cluster.nodes[0].client_address, "--key", KEY])
            .args(flags);
        command.stdin(screen()).stderr(screen()).stdout(if is_captured { Stdio::null() } else { screen() });
        let mut keyboard = fs::File::from(terminal.master.try_clone().expect("a descriptor can be doubled"));
        keyboard.write_all(answer.as_bytes()).expect("a terminal takes keys");
        let status = within(name, LIMIT, command.kill_on_drop(true).status()).await.expect("the binary starts");
        let is_listed = run_at(&cluster, 0, &["store", "list"]).await.out.contains(name);
        assert_eq!((status.success(), is_listed), (is_deleted, !is_deleted), "{name}");
    }
}
