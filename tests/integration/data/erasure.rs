//! Erasure: one write deletes an object, and a compaction then removes its id from every node's disk and from new backups.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use ruzstd::decoding::StreamingDecoder;
use serde_json::{Value, json};

use crate::harness::{Cluster, KEY, SETTLE_LIMIT, Settings, eventually, filter, fully, http, run_at, touch};

/// Sorts after all other ids, so that it is the last key of table files, which the MANIFEST names.
const PERSON: &str = "user:zq7xKp3RvW93mTb5hYcN";
/// What is searched for. A table file omits the beginning that a key shares with the previous one.
const NEEDLE: &str = "xKp3RvW93mTb5hYcN";

fn short_history(flags: &[&str]) -> Settings {
    Settings {
        history: Some((1_000, 20)),
        flags: flags.iter().map(ToString::to_string).collect(),
        ..Settings::default()
    }
}

async fn must(cluster: &Cluster, args: &[&str]) -> Value {
    let ran = run_at(cluster, 0, &[args, &["--json"]].concat()).await;
    assert_eq!(ran.code, Some(0), "{args:?}: {ran:?}");
    ran.json()
}

/// Whether `bytes` have the id: as it is, in hexadecimal as in RocksDB's LOG, or in a zstd block. LZ4 leaves the first
/// occurrence in each block as it is.
fn has_id(bytes: &[u8]) -> bool {
    let has = |bytes: &[u8], text: &str| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    let hexadecimal: String = NEEDLE.bytes().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().concat();
    let frames = (0..bytes.len()).map(|at| &bytes[at..]).filter(|rest| rest.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]));
    let mut blocks = frames.filter_map(|frame| {
        let mut block = Vec::new();
        StreamingDecoder::new(frame).ok()?.read_to_end(&mut block).ok()?;
        Some(block)
    });
    has(bytes, NEEDLE) || has(bytes, &hexadecimal) || blocks.any(|block| has(&block, NEEDLE))
}

/// The files below `directory` that have the id. The ballast holds no data.
fn files_with_id(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let search = |path: PathBuf| match path.is_dir() {
        true => files_with_id(&path),
        false => Vec::from_iter(fs::read(&path).is_ok_and(|bytes| has_id(&bytes)).then_some(path)),
    };
    paths.filter(|path| !path.ends_with("ballast")).flat_map(search).collect()
}

async fn files_with_id_in_new_backup(cluster: &Cluster) -> Vec<PathBuf> {
    let location = tempfile::tempdir().unwrap();
    must(cluster, &["backup", "create", "--to", location.path().to_str().unwrap()]).await;
    files_with_id(location.path())
}

/// Writes the person among others, so that blocks are worth compressing.
async fn write_person(cluster: &Cluster) {
    let subjects = (0..200).map(|number| format!("user:other-{number}")).chain([PERSON.to_owned()]);
    cluster.client(0).write(subjects.map(|subject| touch(&format!("document:zz#viewer@{subject}")))).await.unwrap();
}

/// Writes 30 more relationships, and waits until the history of every node has passed all that came before.
async fn pass_history(cluster: &Cluster) {
    let index = cluster.assert_same_state().await;
    for number in 0..30 {
        cluster.client(0).write([touch(&format!("document:{number}#viewer@user:tom"))]).await.unwrap();
    }
    eventually("history has passed the deletion", SETTLE_LIMIT, async || {
        let statuses = cluster.statuses(&cluster.others(&[])).await;
        if statuses.iter().all(|(_, status)| status.oldest_index >= index) { Ok(()) } else { Err(statuses) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_removes_a_deleted_id_from_every_node_and_from_new_backups() {
    let mut cluster = Cluster::form_with(3, short_history(&[])).await;
    write_person(&cluster).await;
    cluster.assert_same_state().await;
    must(&cluster, &["cluster", "compact"]).await;
    let before = files_with_id(&cluster.nodes[0].data);
    for part in ["/log/", "/state/", "/snapshots/", ".sst", "MANIFEST"] {
        assert!(
            before.iter().any(|path| path.to_string_lossy().contains(part)),
            "the search misses {part}: {before:?}"
        );
    }
    assert!(!files_with_id_in_new_backup(&cluster).await.is_empty());

    let deleted = must(&cluster, &["relationship", "delete-object", PERSON, "--yes"]).await;
    let compact = ["cluster", "compact", "--zookie", deleted["zookie"].as_str().unwrap()];
    let early = run_at(&cluster, 0, &compact).await;
    assert!(early.code == Some(1) && early.err.contains("is in the history"), "{early:?}");
    pass_history(&cluster).await;
    // An idle node must replace a snapshot that is already as new as its state.
    cluster.client(0).snapshot().await.unwrap();

    cluster.nodes[2].kill();
    let partial = run_at(&cluster, 0, &[&compact[..], &["--json"]].concat()).await;
    let nodes = partial.json()["nodes"].as_array().unwrap().clone();
    let verified: Vec<bool> = nodes.iter().map(|node| node["compacted_index"].is_u64()).collect();
    assert_eq!((partial.code, verified), (Some(1), vec![true, true, false]), "{partial:?}");
    assert_eq!(files_with_id(&cluster.nodes[0].data), [""; 0].map(PathBuf::from));
    assert!(!files_with_id(&cluster.nodes[2].data).is_empty());

    cluster.nodes[2].start().await;
    cluster.assert_same_state().await;
    must(&cluster, &compact).await;
    let mut left: Vec<PathBuf> = cluster.nodes.iter().flat_map(|node| files_with_id(&node.data)).collect();
    left.extend(files_with_id_in_new_backup(&cluster).await);
    assert!(left.is_empty(), "{left:?}");
    cluster.nodes[0].kill();
    cluster.nodes[0].start().await;
    cluster.assert_same_state().await;
    assert_eq!(cluster.client(0).read(filter("document"), fully()).await.unwrap().0.len(), 230);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_removes_a_deleted_id_by_itself() {
    let cluster = Cluster::form_with(1, short_history(&["--compaction-interval-ms", "1000"])).await;
    write_person(&cluster).await;
    must(&cluster, &["relationship", "delete-object", PERSON, "--yes"]).await;
    assert!(!files_with_id_in_new_backup(&cluster).await.is_empty(), "the history has it");
    pass_history(&cluster).await;
    eventually("the id has left the disk", SETTLE_LIMIT, async || {
        // A backup comes last: a search of the data directory can miss a file that is replaced meanwhile.
        let mut left = files_with_id(&cluster.nodes[0].data);
        left.extend(files_with_id_in_new_backup(&cluster).await);
        if left.is_empty() { Ok(()) } else { Err(left) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_is_deleted_on_both_sides_in_one_write_that_can_be_undone() {
    let cluster = Cluster::form(1).await;
    let client = cluster.client(0);
    let stored = [
        "group:eng#member@user:eve",
        "document:plan#viewer@group:eng#member",
        "document:eng#viewer@user:*",
        "document:eng#banned@user:eve",
    ];
    client.write(stored.map(touch)).await.unwrap();
    let delete = async |more: &[&str]| {
        run_at(&cluster, 0, &[&["relationship", "delete-object", "--json"][..], more].concat()).await
    };
    for (args, code) in [(&["usr:eve", "--yes"][..], 1), (&["user:*", "--yes"][..], 2), (&["user:eve"][..], 2)] {
        assert_eq!(delete(args).await.code, Some(code), "{args:?}");
    }
    let planned = delete(&["user:eve", "--dry-run"]).await;
    assert_eq!(planned.json()["lifted_restrictions"], json!([{ "relation": "document#banned", "count": 1 }]));

    let once = ["group:eng", "--yes", "--idempotency-key", "k", "--await-enforced"];
    let deleted = delete(&once).await.json();
    assert_eq!((&deleted["deleted"], &deleted["lifted_restrictions"]), (&json!(2), &json!([])), "{deleted}");
    assert_eq!(client.read(filter("document"), fully()).await.unwrap().0.len(), 2);
    let undone = run_at(&cluster, 0, &["relationship", "undo", deleted["zookie"].as_str().unwrap(), "--yes"]).await;
    assert_eq!(undone.code, Some(0), "{undone:?}");
    assert_eq!(delete(&once).await.json()["zookie"], deleted["zookie"]);
    assert!(client.check("document:plan#view@user:eve", fully()).await.unwrap().allowed);

    let lifted = delete(&["user:eve", "--yes"]).await;
    assert!(lifted.err.contains("warning: document#banned can deny access"), "{lifted:?}");
    assert!(client.check("document:eng#view@user:eve", fully()).await.unwrap().allowed);
}

/// With the default of `history.retain_entries`, which these few writes never reach.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiet_cluster_forgets_an_id_and_keeps_a_polling_reader_of_changes() {
    let flags = vec!["--history-retain-ms=1000".to_owned()];
    let cluster = Cluster::form_with(1, Settings { gateway: true, flags, ..Settings::default() }).await;
    let gateway = cluster.nodes[0].gateway_address();
    let call = |path: &str, body: Value| {
        let (code, text) = http(&gateway, KEY, path, &body);
        assert!(code < 300, "{path}: {text}");
        serde_json::from_str::<Value>(&text).unwrap()
    };
    let store = call("/stores", json!({ "name": "idle" }))["id"].as_str().unwrap().to_owned();
    let poll = |token: &str| {
        let page = call(&format!("/stores/{store}/changes?continuation_token={token}"), Value::Null);
        page["continuation_token"].as_str().unwrap().to_owned()
    };
    let mut token = poll("");

    write_person(&cluster).await;
    must(&cluster, &["relationship", "delete-object", PERSON, "--yes"]).await;
    let erased = cluster.assert_same_state().await;
    eventually("history has passed the deletion", 3 * SETTLE_LIMIT, async || {
        token = poll(&token);
        let oldest = cluster.status(0).await.oldest_index;
        if oldest >= erased { Ok(()) } else { Err(oldest) }
    })
    .await;
    poll(&token);
    must(&cluster, &["cluster", "compact"]).await;
    assert_eq!(files_with_id_in_new_backup(&cluster).await, Vec::<PathBuf>::new());
}
