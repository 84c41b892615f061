//! Tests the count of a store's relationships, and the limit on that count.

use tonic_types::StatusExt as _;

use crate::harness::wire::authzed::{ImportBulkRelationshipsRequest, ZedToken};
use crate::harness::{
    Cluster, SETTLE_LIMIT, Settings, delete, eventually, exactly, filter, fully, metric, relationship, run_at, touch,
};

/// The number of relationships in one transaction of a bulk import.
const ENTRY_TUPLES: usize = 20_000;

fn viewer(user: &str) -> String {
    format!("document:plan#viewer@user:{user}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_is_counted_and_over_its_limit_accepts_only_revoking_writes() {
    let settings = Settings { flags: vec!["--metrics-listen=127.0.0.1:0".into()], ..Settings::default() };
    let cluster = Cluster::form_with(1, settings).await;
    cluster.client(0).write(["ann", "bob", "eve"].map(|user| touch(&viewer(user)))).await.unwrap();
    let size = async |cluster: &Cluster| {
        run_at(cluster, 0, &["store", "show", "--json"]).await.json()["relationships"].as_u64()
    };
    let client = cluster.client(0);
    client.write([delete(&viewer("eve")), touch(&viewer("tom")), touch(&viewer("ann"))]).await.unwrap();
    assert_eq!(eventually("a count", SETTLE_LIMIT, async || size(&cluster).await.ok_or(())).await, 3);

    assert_eq!(run_at(&cluster, 0, &["store", "limit", "default", "4"]).await.code, Some(0));
    let refused = client.write([touch(&viewer("max")), touch(&viewer("kim"))]).await.unwrap_err();
    assert!(refused.code() == tonic::Code::ResourceExhausted && refused.message().contains("limit of 4"), "{refused}");
    client.write([touch(&viewer("max")), touch(&viewer("ann"))]).await.expect("one is new, and fits");
    client.write([touch(&viewer("max"))]).await.expect("it is there already");
    client.write([touch("document:plan#banned@user:bob")]).await.expect("a ban takes access away");
    client.write([touch(&viewer("kim"))]).await.unwrap_err();
    assert!(run_at(&cluster, 0, &["store", "list"]).await.out.contains("5 of 4"));
    let shown =
        metric(&cluster.nodes[0], &format!("quorate_store_relationships{{store=\"{}\"}}", "0".repeat(26))).await;
    assert_eq!(shown.to_string(), "5");
    assert_eq!(run_at(&cluster, 0, &["store", "limit", "default", "--none"]).await.code, Some(0));
    client.write([touch(&viewer("kim"))]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_that_stops_at_the_limit_says_how_much_it_wrote_and_how_to_undo_that() {
    let cluster = Cluster::form(1).await;
    let client = cluster.client(0);
    client.write([touch(&viewer("ann"))]).await.unwrap();
    assert_eq!(run_at(&cluster, 0, &["store", "limit", "default", "1"]).await.code, Some(0));
    let stored = async || client.read(filter("document"), fully()).await.unwrap().0.len();
    let undo = async |command: &str| {
        let words: Vec<&str> = command.split(' ').skip(1).chain(["--yes"]).collect();
        let undone = run_at(&cluster, 0, &words).await;
        assert_eq!((undone.code, stored().await), (Some(0), 1), "{undone:?}");
    };
    // Only the last line, or the last entry of a stream, can take access away, so only that one is written.
    let lines =
        |grants: usize| (0..grants).map(|n| viewer(&n.to_string())).chain(["document:a#banned@user:eve".to_owned()]);

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("grants.txt");
    std::fs::write(&file, lines(1500).collect::<Vec<_>>().join("\n")).unwrap();
    let ran = run_at(&cluster, 0, &["relationship", "import", file.to_str().unwrap(), "--json"]).await;
    let error: serde_json::Value = serde_json::from_str(ran.err.lines().last().unwrap()).expect("JSON");
    let error = &error["error"];
    assert_eq!((ran.code, error["relationships"].as_u64(), stored().await), (Some(1), Some(1), 2), "{ran:?}");
    assert!(!ran.err.contains("nothing was written") && ran.err.contains("1 relationship was written"), "{ran:?}");
    undo(error["undo"].as_str().expect("a command")).await;

    let import = async |lines: Vec<String>| {
        let request =
            ImportBulkRelationshipsRequest { relationships: lines.iter().map(|it| relationship(it)).collect() };
        client.permissions.clone().import_bulk_relationships(tokio_stream::iter([request])).await
    };
    let refused = import(lines(ENTRY_TUPLES + 2).collect()).await.unwrap_err();
    let details = refused.get_details_error_info().expect("details").metadata;
    assert_eq!((&*details["relationships_loaded"], &*details["relationships_written"]), ("0", "3"), "{refused:?}");
    assert!(!refused.message().contains("nothing was written"), "{refused:?}");
    undo(refused.message().rsplit('`').nth(1).expect("a command")).await;

    // A migration makes many writes too.
    let backup = directory.path().join("default.zedbackup").display().to_string();
    for line in [&["migrate", "to-backup", &backup][..], &["store", "create", "full"], &["store", "limit", "full", "0"]]
    {
        assert_eq!(run_at(&cluster, 0, line).await.code, Some(0), "{line:?}");
    }
    let ran = run_at(&cluster, 0, &["migrate", "from-backup", &backup, "--store", "full"]).await;
    assert!(ran.err.contains("limit of 0") && !ran.err.contains("nothing was written"), "the schema was: {ran:?}");

    // An import that succeeds has a zookie, also an empty one.
    assert_eq!(run_at(&cluster, 0, &["store", "limit", "default", "--none"]).await.code, Some(0));
    for lines in [vec![viewer("bob")], Vec::new()] {
        let answer = import(lines).await.unwrap();
        let token = answer.metadata().get("quorate-zookie").expect("a zookie").to_str().unwrap().to_owned();
        assert!(client.check("document:plan#view@user:bob", exactly(&ZedToken { token })).await.unwrap().allowed);
    }
}

/// If Eve is deleted after the stop, a `--skip` would pass over her ban, and write her grant.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_load_that_stops_among_its_grants_suggests_skip_only_if_no_relation_restricts() {
    let cluster = Cluster::form(1).await;
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let run = async |line: String| run_at(&cluster, 0, &line.split(' ').collect::<Vec<_>>()).await;
    let (file, schema) = (path("lines.txt"), path("schema.zed"));
    let grants: String = (0..1500).map(|n| viewer(&n.to_string()) + "\n").collect();
    std::fs::write(&file, format!("document:plan#banned@user:eve\n{grants}{}", viewer("eve"))).unwrap();
    for (store, view, may_skip) in [("bans", "viewer - banned", false), ("grants", "viewer", true)] {
        // The expiration makes the import a job under both schemas.
        let relations = "relation viewer: user | user with expiration\nrelation banned: user";
        let text = format!(
            "use expiration\ndefinition user {{}}\ndefinition document {{\n{relations}\npermission view = {view}\n}}"
        );
        std::fs::write(&schema, text).unwrap();
        let backup = path(store);
        for line in [
            format!("store create {store}"),
            format!("schema write {schema} --store {store}"),
            format!("store limit {store} 1250"),
        ] {
            assert_eq!(run(line).await.code, Some(0));
        }
        let stopped = run(format!("relationship import {file} --batch 100 --in-flight 1 --store {store}")).await;
        assert!(stopped.err.contains("limit of 1250") && stopped.err.contains("repeat the command"), "{stopped:?}");
        assert_eq!(stopped.err.contains("--skip"), may_skip, "{stopped:?}");

        for line in [
            format!("store limit {store} --none"),
            format!("relationship import {file} --store {store}"),
            format!("migrate to-backup {backup} --store {store}"),
            format!("relationship delete {} --store {store}", viewer("eve")),
            format!("store limit {store} 1501"),
        ] {
            assert_eq!(run(line).await.code, Some(0));
        }
        // Only the last batch has a new relationship.
        let stopped = run(format!("migrate from-backup {backup} --keep --store {store}")).await;
        assert!(stopped.err.contains("limit of 1501") && stopped.err.contains("instead of --replace"), "{stopped:?}");
        assert_eq!(stopped.err.contains("--skip"), may_skip, "{stopped:?}");
    }
}
