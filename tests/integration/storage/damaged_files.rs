//! Tests that a node with a damaged file refuses to start, with the message that the runbook tells operators to look
//! for.

use std::fs;

use crate::harness::{Cluster, copy_directory, put_back};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_damaged_file_leads_to_the_runbook() {
    assert!(include_str!("../../../docs/runbook.md").contains("\n## A disk is corrupt\n"));
    let mut cluster = Cluster::form(1).await;
    cluster.client(0).snapshot().await.expect("it has a state");
    let node = &mut cluster.nodes[0];
    let aside = tempfile::tempdir().expect("a directory");
    node.stop().await;
    let whole = aside.path().join("whole");
    copy_directory(&node.data, &whole);
    let snapshots =
        fs::read_dir(node.data.join("snapshots")).expect("a directory").map(|entry| entry.expect("readable"));
    let meta = snapshots.map(|entry| entry.path()).find(|path| path.extension().is_some_and(|ending| ending == "meta"));
    let files = ["identity", "log/CURRENT", "state/CURRENT"].map(|name| node.data.join(name));
    for file in files.into_iter().chain([meta.expect("there is a snapshot")]) {
        fs::write(&file, b"\xfe\x13\xfe\x13").expect("writable");
        node.spawn();
        assert_eq!(node.ended().await.code(), Some(1), "{}", file.display());
        let log = node.log();
        let said = log.rsplit_once("error: ").map_or("", |(_, said)| said);
        assert!(said.contains(" is damaged") && said.contains("\"A disk is corrupt\""), "{}: {log}", file.display());
        put_back(&whole, &node.data);
    }
}
