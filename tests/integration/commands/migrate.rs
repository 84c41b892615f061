//! Tests `quorate migrate` between two Quorate clusters, which speak SpiceDB's protocol. `tests/migrate` tests a real
//! SpiceDB.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;

use crate::harness::{
    Client, Cluster, KEY, Ran, SETTLE_LIMIT, Settings, at_least, binary, delete, eventually, filter, fully, reason_of,
    run_at, run_command, touch,
};

const LIMIT: Duration = Duration::from_secs(60);

/// Runs a `migrate` command from the one cluster to the other.
async fn migrate(source: &Cluster, here: &Cluster, args: &[&str]) -> Ran {
    let mut command = binary();
    command.arg("migrate").args(args);
    command.args(["--from", &source.nodes[0].client_address, "--from-key", KEY]);
    command.args(["--endpoint", &here.nodes[0].client_address, "--key", KEY]);
    run_command(command, LIMIT).await
}

/// Runs a `migrate` command that concerns one cluster.
async fn at(here: &Cluster, args: &[&str]) -> Ran {
    let mut command = binary();
    command.arg("migrate").args(args).args(["--endpoint", &here.nodes[0].client_address, "--key", KEY]);
    run_command(command, LIMIT).await
}

/// Puts a floor on a type: nobody may ask for one state of it any more.
async fn put_floor(here: &Cluster, floor: &str) {
    let ran = run_at(here, 0, &["floor", "set", floor]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

async fn content(client: &Client, object_type: &str) -> Vec<String> {
    let (mut texts, _) = client.read(filter(object_type), fully()).await.unwrap();
    texts.sort();
    texts
}

fn path(of: &Path) -> &str {
    of.to_str().expect("a test's folder has a plain name")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_copies_all_relationships_and_later_changes() {
    let source = Cluster::form(1).await;
    let here = Cluster::form_beside(&source, 1).await;
    let home = TempDir::new().unwrap();
    let state = home.path().join("state.json");
    for n in 0..25 {
        let updates = (0..100).map(|m| touch(&format!("document:{n}-{m}#viewer@user:u{m}")));
        source.client(0).write(updates).await.unwrap();
    }
    source
        .client(0)
        .write([touch("document:1#viewer@group:eng#member"), touch("document:1#viewer@user:*")])
        .await
        .unwrap();

    let args = ["from-spicedb", "--state", path(&state), "--json"];
    let ran = migrate(&source, &here, &args).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!((ran.json()["copied"].as_u64(), ran.json()["caught_up"].as_bool()), (Some(2502), Some(true)), "{ran:?}");
    assert_eq!(content(&here.client(0), "document").await, content(&source.client(0), "document").await);

    source.client(0).write([delete("document:1#viewer@user:*"), touch("document:2#owner@user:ada")]).await.unwrap();
    let ran = migrate(&source, &here, &["verify", "--settle", "1s", "--json"]).await;
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert_eq!(ran.json()["differences"]["only_source"][0], "document:2#owner@user:ada", "{ran:?}");
    let ran = migrate(&source, &here, &args).await;
    assert_eq!((ran.code, ran.json()["transactions"].as_u64()), (Some(0), Some(1)), "{ran:?}");
    put_floor(&source, "document=fully-consistent").await;
    put_floor(&here, "document=2s").await;
    let ran = migrate(&source, &here, &["verify"]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(ran.out.contains("relationships: the same") && ran.out.contains("checks: the same"), "{ran:?}");

    // A second migration does not go on top of the first one unasked.
    let other = home.path().join("other.json");
    let ran = migrate(&source, &here, &["from-spicedb", "--state", path(&other)]).await;
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert!(ran.err.contains("already has relationships") && !other.exists(), "{ran:?}");
    here.client(0).write([touch("document:stale#viewer@user:mallory")]).await.unwrap();
    let ran = migrate(&source, &here, &["from-spicedb", "--state", path(&other), "--replace"]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(content(&here.client(0), "document").await, content(&source.client(0), "document").await);
    // Nor into another cluster with the file of the first.
    let ran = migrate(&here, &source, &args).await;
    assert_eq!(ran.code, Some(2), "{ran:?}");
    assert!(ran.err.contains("another cluster"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_not_replaced_by_itself() {
    let here = Cluster::form(1).await;
    let home = TempDir::new().unwrap();
    let state = home.path().join("state.json");
    here.client(0).write([touch("document:1#viewer@user:tom")]).await.unwrap();
    for flag in ["--replace", "--keep"] {
        let ran = migrate(&here, &here, &["from-spicedb", "--state", path(&state), flag]).await;
        assert!(ran.code == Some(2) && ran.err.contains("is the cluster that this would write to"), "{ran:?}");
    }
    assert_eq!(content(&here.client(0), "document").await, ["document:1#viewer@user:tom"]);
    assert!(!state.exists(), "nothing has begun");
}

/// History that is no longer kept cannot be followed, and leaving it out would be a stale allow.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_fails_if_the_source_no_longer_has_the_history_to_follow() {
    let history = Settings { history: Some((1_000, 20)), ..Settings::default() };
    let source = Cluster::form_with(1, history).await;
    let here = Cluster::form_beside(&source, 1).await;
    let home = TempDir::new().unwrap();
    let state = home.path().join("state.json");
    source.client(0).write([touch("document:1#viewer@user:tom")]).await.unwrap();
    let begun = source.client(0).status().await.unwrap().applied_index;
    let args = ["from-spicedb", "--state", path(&state), "--patience", "2s"];
    let ran = migrate(&source, &here, &args).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    source.client(0).write([delete("document:1#viewer@user:tom")]).await.unwrap();
    eventually("the source has forgotten", SETTLE_LIMIT, async || {
        source.client(0).write([touch("document:2#viewer@user:tom")]).await.map_err(|error| error.to_string())?;
        let oldest = source.client(0).status().await.map_err(|error| error.to_string())?.oldest_index;
        if oldest > begun + 1 { Ok(()) } else { Err(format!("{oldest} of {begun}")) }
    })
    .await;
    let ran = migrate(&source, &here, &args).await;
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert!(ran.err.contains("--replace"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_are_loaded_and_written() {
    let here = Cluster::form(1).await;
    let home = TempDir::new().unwrap();
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/migrate/go.zedbackup");
    let ran = at(&here, &["from-backup", path(&file), "--json"]).await;
    assert_eq!((ran.code, ran.json()["relationships"].as_u64()), (Some(0), Some(308)), "{ran:?}");
    let expected = [
        "doc:plan#guest@user:eve[expiration:2100-01-02T03:04:05.678Z]",
        "doc:plan#guest@user:fay[on_tier:{\"tier\":1}][expiration:2100-01-02T03:04:05.678Z]",
        "doc:plan#viewer@user:ada[on_tier:{\"limits\":{\"a\":[1.5,null,\"x\"]},\"tier\":5}]",
        "doc:plan#viewer@user:bob[on_tier]",
        "doc:readme#viewer@team:eng#member",
        "doc:readme#viewer@user:*",
        "doc:readme#viewer@user:emil",
    ];
    let mut command = binary();
    command.args(["relationship", "read", "--resource-type", "doc", "--consistency", "full"]);
    command.args(["--endpoint", &here.nodes[0].client_address, "--key", KEY]);
    let read = run_command(command, LIMIT).await;
    let mut lines: Vec<&str> = read.out.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, expected, "{read:?}");

    put_floor(&here, "doc=fully-consistent").await;
    let copy = home.path().join("copy.zedbackup");
    let ran = at(&here, &["to-backup", path(&copy), "--json"]).await;
    assert_eq!((ran.code, ran.json()["relationships"].as_u64()), (Some(0), Some(308)), "{ran:?}");
    assert_eq!(std::fs::metadata(&copy).unwrap().permissions().mode() & 0o777, 0o600, "it holds everything");
    let ran = at(&here, &["to-backup", path(&copy)]).await;
    assert_eq!(ran.code, Some(2), "a backup is not written over: {ran:?}");
    let ran = at(&here, &["from-backup", path(&copy), "--replace", "--json"]).await;
    assert_eq!((ran.code, ran.json()["relationships"].as_u64()), (Some(0), Some(308)), "{ran:?}");

    // This one has several blocks, and the first ones are whole.
    let whole = std::fs::read(&file).unwrap();
    let cut = home.path().join("cut.zedbackup");
    std::fs::write(&cut, &whole[..whole.len() - 100]).unwrap();
    let ran = at(&here, &["from-backup", path(&cut), "--replace"]).await;
    assert!(ran.code == Some(2) && ran.err.contains("nothing was deleted"), "{ran:?}");
    assert_eq!(content(&here.client(0), "doc").await.len(), expected.len(), "only a whole backup replaces them");
    let whole = std::fs::read(&copy).unwrap();
    std::fs::write(&cut, &whole[..whole.len() - 100]).unwrap();
    let ran = at(&here, &["from-backup", path(&cut), "--keep"]).await;
    assert_eq!(ran.code, Some(2), "{ran:?}");
    std::fs::write(home.path().join("copy.zedbackup.lock"), "a cursor").unwrap();
    let ran = at(&here, &["from-backup", path(&copy), "--keep"]).await;
    assert!(ran.code == Some(2) && ran.err.contains("not complete"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_target_takes_only_the_migration_until_it_is_promoted() {
    let source = Cluster::form(1).await;
    let mut here = Cluster::form_beside(&source, 3).await;
    let home = TempDir::new().unwrap();
    let [state, schema, file] = ["state.json", "schema.zed", "relationships.txt"].map(|name| home.path().join(name));
    std::fs::write(&schema, format!("{}\ndefinition other {{}}", crate::harness::SCHEMA)).unwrap();
    std::fs::write(&file, "document:1#viewer@user:eve\n").unwrap();
    let args = ["from-spicedb", "--state", path(&state)];
    let run =
        async |here: &Cluster, node: usize, line: &str| run_at(here, node, &line.split(' ').collect::<Vec<_>>()).await;
    let done = |ran: Ran| assert_eq!(ran.code, Some(0), "{ran:?}");
    let refused = |ran: Ran, words: &str| assert!(ran.code == Some(1) && ran.err.contains(words), "{ran:?}");

    refused(run(&here, 0, "store promote default").await, "was never read-only");
    source.client(0).write([touch("document:1#viewer@user:tom")]).await.unwrap();
    done(run(&here, 0, "store read-only default --writer another").await);
    refused(migrate(&source, &here, &args).await, "with the key another");
    done(run(&here, 1, "store read-only default").await);
    done(migrate(&source, &here, &args).await);

    let leader = here.leader().await;
    here.nodes[leader].kill();
    here.leader_among(&here.others(&[leader])).await;
    here.nodes[leader].start().await;
    for node in 0..3 {
        for line in [
            "relationship touch document:1#viewer@user:eve",
            "relationship delete document:1#viewer@user:tom",
            &format!("relationship import {}", path(&file)),
            &format!("schema write {}", path(&schema)),
        ] {
            refused(run(&here, node, line).await, "the store is read-only");
        }
    }
    assert!(run(&here, 0, "store show --json").await.json()["only_writer"].is_string());
    done(run(&here, 2, "subject suspend user:ann --reason stolen").await);
    source.client(0).write([touch("document:2#viewer@user:tom")]).await.unwrap();
    done(migrate(&source, &here, &args).await);
    assert_eq!(content(&here.client(1), "document").await, content(&source.client(0), "document").await);

    // A migration that lags must not bring back what was revoked after the promotion.
    source.client(0).write([touch("document:3#viewer@user:tom")]).await.unwrap();
    done(run(&here, 2, "store promote default").await);
    here.client(1).write([delete("document:2#viewer@user:tom"), delete("document:3#viewer@user:tom")]).await.unwrap();
    refused(migrate(&source, &here, &args).await, "the store was promoted");
    assert_eq!(content(&here.client(0), "document").await, ["document:1#viewer@user:tom"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_copy_refuses_zookies_of_other_clusters_until_it_is_promoted() {
    use crate::harness::wire::authzed::ZedToken;

    const GRANT: &str = "document:1#viewer@user:tom";
    let source = Cluster::form(1).await;
    let here = Cluster::form_beside(&source, 1).await;
    let own = here.client(0).write([touch(GRANT)]).await.unwrap();
    let revocation = source.client(0).write([delete(GRANT)]).await.unwrap();
    let both = ZedToken { token: format!("{},{}", own.token, revocation.token) };
    let of_spicedb = ZedToken { token: "GhUKEzE2OTM1NDA5NDAzNzMwNDU3Mjc=".to_owned() };
    let check = async |zookie: &ZedToken| {
        let answer = here.client(0).check("document:1#view@user:tom", at_least(zookie)).await;
        answer.map(|answer| answer.allowed).map_err(|status| reason_of(&status).unwrap_or_default())
    };

    for (command, of_source) in [("read-only", Err("FOREIGN_ZOOKIE".to_owned())), ("promote", Ok(true))] {
        let ran = run_at(&here, 0, &["store", command, "default"]).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert_eq!(check(&revocation).await, of_source, "{command}");
        assert_eq!(check(&both).await, of_source, "{command}");
        assert_eq!(check(&own).await, Ok(true), "{command}");
        assert_eq!(check(&of_spicedb).await, Ok(true), "{command}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_target_refuses_the_writes_of_openfga_too() {
    use serde_json::{Value, json};

    use crate::harness::http;

    let gateway = Settings { gateway: true, ..Settings::default() };
    let here = Cluster::form_with(1, gateway).await;
    let source = Cluster::form_beside(&here, 1).await;
    let home = TempDir::new().unwrap();
    let model = home.path().join("model.fga");
    std::fs::write(&model, "model\n  schema 1.1\ntype user\ntype doc\n  relations\n    define viewer: [user]\n")
        .unwrap();
    let done = |ran: Ran| {
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.out
    };
    let store = done(run_at(&source, 0, &["store", "create", "acme", "--language", "openfga"]).await).trim().to_owned();
    done(run_at(&source, 0, &["schema", "write", path(&model), "--store", &store]).await);
    let from_openfga = ["from-openfga", "--state", path(home.path())];
    done(migrate(&source, &here, &from_openfga).await);
    done(run_at(&here, 0, &["store", "read-only", &store]).await);
    done(run_at(&source, 0, &["relationship", "touch", "doc:1#viewer@user:tom", "--store", &store]).await);
    done(migrate(&source, &here, &from_openfga).await);

    let post = |call: &str, body: &Value| {
        http(&here.nodes[0].gateway_address(), KEY, &format!("/stores/{store}/{call}"), body)
    };
    let tuple = |user: &str| json!({ "user": user, "relation": "viewer", "object": "doc:1" });
    assert!(post("check", &json!({ "tuple_key": tuple("user:tom") })).1.contains("true"));
    let grant = json!({ "writes": { "tuple_keys": [tuple("user:eve")] } });
    let model = json!({ "schema_version": "1.1", "type_definitions": [{ "type": "user" }] });
    for (code, text) in [post("write", &grant), post("authorization-models", &model)] {
        assert!(code == 400 && text.contains("the store is read-only"), "{code} {text}");
    }
    let deleted = run_at(&here, 0, &["store", "delete", &store, "--yes"]).await;
    assert!(deleted.code == Some(1) && deleted.err.contains("the store is read-only"), "{deleted:?}");
    done(run_at(&here, 0, &["store", "promote", &store]).await);
    assert_eq!(post("write", &grant).0, 200);
}
