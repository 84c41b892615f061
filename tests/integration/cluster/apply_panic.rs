//! Follows the runbook's "Every node stops at the same entry", with a deliberate bug that panics in apply.

use crate::harness::{Cluster, SETTLE_LIMIT, Settings, delete, eventually, filter, fully, run, run_at, touch};

const TOM: &str = "document:plan#viewer@user:tom";
const ANN: &str = "document:memo#viewer@user:ann";

async fn documents(cluster: &Cluster) -> Vec<String> {
    eventually("a read", SETTLE_LIMIT, async || cluster.client(0).read(filter("document"), fully()).await).await.0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_panic_in_apply_no_revocation_is_lost_unnoticed() {
    let home = tempfile::tempdir().expect("there is room");
    let [backup, changes] = ["backup", "changes"].map(|name| home.path().join(name).display().to_string());
    let settings = Settings { flags: vec!["--audit-changes".to_owned(), changes.clone()], ..Settings::default() };
    let mut cluster =
        Cluster::form_each(1, settings, |_, node| node.variables.push(("QUORATE_MUTANT", "apply-panics".into()))).await;
    cluster.client(0).write([touch(TOM), touch(ANN)]).await.unwrap();
    assert_eq!(run_at(&cluster, 0, &["backup", "create", "--to", &backup]).await.code, Some(0));
    cluster.client(0).write([delete(TOM)]).await.unwrap();
    let finds_revocation = async || {
        let found = run(&["audit", "search", &changes, "--kind", "change", "--since", "1h"], SETTLE_LIMIT).await;
        if found.out.contains(&format!("delete {TOM}")) { Ok(()) } else { Err(found) }
    };
    eventually("the change log", SETTLE_LIMIT, &finds_revocation).await;

    let fatal = run_at(&cluster, 0, &["relationship", "delete", "--resource-type", "document", "--yes"]).await;
    assert!(fatal.err.contains("OUTCOME_UNKNOWN"), "{fatal:?}");
    let node = &mut cluster.nodes[0];
    assert!(!node.ended().await.success());
    node.spawn();
    assert!(!node.ended().await.success());
    assert!(node.log().matches("panicked at src/state-machine/").count() >= 2, "{}", node.log());

    // With the bug, a restore serves again. It lacks the revocation, which the change log has.
    let (data, kept) = (node.data.clone(), node.data.with_extension("kept"));
    std::fs::rename(&data, &kept).expect("it is ours");
    let restored =
        run(&["restore", "--open", "--from", &backup, "--data-dir", &data.display().to_string()], SETTLE_LIMIT).await;
    assert_eq!(restored.code, Some(0), "{restored:?}");
    node.flags.clear();
    node.start().await;
    assert_eq!(documents(&cluster).await, [ANN, TOM]);
    finds_revocation().await.unwrap();

    // Without the bug, the kept directory has everything, and the fatal entry takes effect.
    let node = &mut cluster.nodes[0];
    node.kill();
    std::fs::remove_dir_all(&data).and_then(|()| std::fs::rename(&kept, &data)).expect("it is ours");
    node.variables.clear();
    node.start().await;
    assert_eq!(documents(&cluster).await, [""; 0]);
}
