//! Tests that a restored cluster is closed to applications until an operator opens it, and that a copy of a cluster cannot take
//! its backup location over.

use std::fs;
use std::time::Duration;

use quorate_wire::authzed::v1::WatchRequest;
use quorate_wire::authzed::v1::watch_service_client::WatchServiceClient;
use serde_json::json;
use tonic::{Code, Request, Status};

use crate::harness::{Cluster, KEY, Ran, SETTLE_LIMIT, eventually, filter, fully, minimize, run, run_at, touch};

const LIMIT: Duration = Duration::from_secs(60);
const TOM: &str = "document:plan#viewer@user:tom";
const CHECK: &str = "document:plan#view@user:tom";

async fn ran(cluster: &Cluster, node: usize, line: &str) -> Ran {
    run_at(cluster, node, &Vec::from_iter(line.split(' '))).await
}

async fn done(cluster: &Cluster, node: usize, line: &str) -> Ran {
    let ran = ran(cluster, node, line).await;
    assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
    ran
}

/// Replaces the data of the cluster's only node with the latest backup in `location`.
async fn restore(cluster: &mut Cluster, location: &str, more: &[&str]) -> Ran {
    let node = &mut cluster.nodes[0];
    node.kill();
    fs::remove_dir_all(&node.data).unwrap();
    let words = [&["restore", "--from", location, "--data-dir", node.data.to_str().unwrap()], more].concat();
    let restored = run(&words, LIMIT).await;
    assert_eq!(restored.code, Some(0), "{restored:?}");
    node.max_level = None;
    node.start().await;
    eventually("a write", SETTLE_LIMIT, async || cluster.client(0).write([touch("group:g#member@user:max")]).await)
        .await;
    restored
}

fn assert_closed(refusal: &Status) {
    assert!(refusal.code() == Code::Unavailable && refusal.message().contains("`quorate cluster open`"), "{refusal:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_answers_only_its_operator_until_it_is_opened() {
    let home = tempfile::tempdir().unwrap();
    let [location, later] = ["backups", "later"].map(|name| home.path().join(name).display().to_string());
    let mut cluster = Cluster::form(1).await;
    cluster.client(0).write([touch(TOM)]).await.unwrap();
    done(&cluster, 0, &format!("backup create --to {location}")).await;
    let restored = restore(&mut cluster, &location, &[]).await;
    assert!(restored.err.contains("`quorate cluster open`"), "{restored:?}");

    // The closing outlasts a restart, and reaches a new member with the snapshot.
    cluster.nodes[0].kill();
    cluster.nodes[0].start().await;
    cluster.leader().await;
    let joined = cluster.add_node().await;
    for node in [0, joined] {
        done(&cluster, node, "health").await;
        let client = cluster.client(node);
        for consistency in [fully(), minimize()] {
            assert_closed(&client.check(CHECK, consistency.clone()).await.expect_err("it is closed"));
            assert_closed(&client.read(filter("document"), consistency).await.expect_err("it is closed"));
        }
        let mut watches =
            WatchServiceClient::connect(format!("http://{}", cluster.nodes[node].client_address)).await.unwrap();
        let mut request = Request::new(WatchRequest::default());
        request.metadata_mut().insert("authorization", format!("Bearer {KEY}").parse().unwrap());
        request.metadata_mut().insert("x-quorate-interactive", "true".parse().unwrap());
        assert_closed(&watches.watch(request).await.expect_err("no watch passes"));
        done(&cluster, node, "permission check document:plan view user:tom").await;
        assert!(done(&cluster, node, "relationship read --all").await.out.contains(TOM));
        assert!(done(&cluster, node, "cluster status").await.out.contains("`quorate cluster open`"));
    }
    let status = ran(&cluster, 0, "cluster status --check --json").await;
    assert!(status.json()["closed"] == json!(true) && status.out.contains("CLUSTER_CLOSED"), "{status:?}");
    done(&cluster, joined, "subject suspend user:tom --reason phished").await;
    // A backup of a closed cluster answers queries about the past.
    let granted = cluster.client(0).write([touch(TOM)]).await.unwrap();
    done(&cluster, 0, &format!("backup create --to {later}")).await;
    let past = format!("relationship read --all --backup {later} --zookie {}", granted.token);
    assert!(done(&cluster, 0, &past).await.out.contains(TOM));

    assert_eq!(
        done(&cluster, joined, "cluster open --json").await.json(),
        json!({ "changed": true, "cluster_keys": [] })
    );
    assert_eq!(done(&cluster, 0, "cluster open --json").await.json(), json!({ "changed": false, "cluster_keys": [] }));
    for node in [0, joined] {
        assert!(!cluster.client(node).check(CHECK, minimize()).await.unwrap().allowed, "node {node}");
    }
    cluster.nodes[0].kill();
    cluster.nodes[0].start().await;
    eventually("it stays open", SETTLE_LIMIT, async || cluster.client(0).check(CHECK, fully()).await).await;
    assert!(!ran(&cluster, 0, "cluster status --json").await.out.contains("CLUSTER_CLOSED"));
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_raises_the_feature_level_unless_it_opens_the_cluster() {
    let home = tempfile::tempdir().unwrap();
    let location = home.path().join("backups").display().to_string();
    let mut cluster = Cluster::unstarted(1).await;
    cluster.nodes[0].max_level = Some(16);
    cluster.nodes[0].start().await;
    cluster.client(0).init().await.unwrap();
    cluster.client(0).write_schema(crate::harness::SCHEMA).await.unwrap();
    cluster.client(0).write([touch(TOM)]).await.unwrap();
    done(&cluster, 0, &format!("backup create --to {location}")).await;

    restore(&mut cluster, &location, &["--open"]).await;
    assert_eq!(cluster.status(0).await.feature_level, 16);
    assert!(cluster.client(0).check(CHECK, fully()).await.unwrap().allowed);
    assert_eq!(done(&cluster, 0, "cluster open --json").await.json(), json!({ "changed": false, "cluster_keys": [] }));

    restore(&mut cluster, &location, &[]).await;
    assert_eq!(cluster.status(0).await.feature_level, 17);
    assert_closed(&cluster.client(0).check(CHECK, fully()).await.expect_err("it is closed"));
    cluster.add_node().await;
    done(&cluster, 0, "cluster open").await;
    assert!(cluster.client(1).check(CHECK, fully()).await.unwrap().allowed);
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_backups_of_a_copy_do_not_take_the_location_over() {
    let home = tempfile::tempdir().unwrap();
    let location = home.path().join("backups").display().to_string();
    let create = format!("backup create --to {location}");
    let mut cluster = Cluster::form(1).await;
    let first = cluster.status(0).await.lineage;
    done(&cluster, 0, &create).await;
    let require_refusal = async |cluster: &Cluster, line: &str, current: &str| {
        let refused = ran(cluster, 0, line).await;
        assert!(
            refused.code == Some(1) && refused.err.contains(&format!("--replace-cluster {current}")),
            "{refused:?}"
        );
    };

    restore(&mut cluster, &location, &[]).await;
    let second = cluster.status(0).await.lineage;
    let replacing = format!("{create} --replace-cluster {first}");
    for line in [create.clone(), format!("{create} --stale"), format!("{create} --replace-cluster {second}")] {
        require_refusal(&cluster, &line, &first).await;
    }
    for line in [&replacing, &replacing, &create] {
        done(&cluster, 0, line).await;
    }

    // A copy gets the settings of the real cluster, with the flag that is left over.
    restore(&mut cluster, &location, &["--open"]).await;
    require_refusal(&cluster, &replacing, &second).await;
    let unrelated = Cluster::form_beside(&cluster, 1).await;
    let refused = ran(&unrelated, 0, &format!("{create} --replace-cluster {second}")).await;
    assert!(refused.code == Some(1) && refused.err.contains("was not restored from it"), "{refused:?}");
}
