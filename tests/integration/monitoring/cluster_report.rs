//! Tests `quorate cluster report`: its archive has the members' diagnostics, and contains no API key or stored object
//! id.

use std::fs;
use std::process::Command;

use serde_json::Value;

use crate::harness::{Cluster, KEY, SETTLE_LIMIT, eventually, fully, run_at, touch};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_report_has_the_diagnostics_of_members_and_names_missing_ones() {
    let mut cluster = Cluster::form(3).await;
    let leader = cluster.leader().await;
    let (up, down) = (cluster.others(&[leader])[0], cluster.others(&[leader])[1]);
    let client = cluster.client(leader);
    eventually("a write", SETTLE_LIMIT, async || client.write([touch("document:merger#viewer@user:tom")]).await).await;
    eventually("a check", SETTLE_LIMIT, async || client.check("document:merger#view@user:tom", fully()).await).await;
    cluster.nodes[down].kill();

    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("report.tar.gz");
    let command = ["cluster", "report", archive.to_str().unwrap(), "--json"];
    let read = |name: &str| fs::read_to_string(directory.path().join("quorate-report").join(name)).expect(name);
    let ran = eventually("each node has taken a sample", SETTLE_LIMIT, async || {
        let _ = fs::remove_file(&archive);
        let ran = run_at(&cluster, leader, &command).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert!(
            Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(directory.path()).status().unwrap().success()
        );
        let has_sample = |index: usize| read(&format!("node-{}/last-hour.json", index + 1)).contains("memory_bytes");
        (has_sample(leader) && has_sample(up)).then_some(ran).ok_or("none yet")
    })
    .await;

    let status: Value = serde_json::from_str(&read("status.json")).unwrap();
    assert_ne!(status["problems"].as_array().unwrap().len(), 0, "{status}");
    assert!(read("versions.txt").contains(&format!("node-{}: {}", up + 1, status["version"].as_str().unwrap())));
    assert!(read("missing.txt").lines().all(|line| line.starts_with(&format!("node-{}", down + 1))));
    for index in [leader, up] {
        let of_node = |name: &str| read(&format!("node-{}/{name}", index + 1));
        assert!(of_node("settings.toml").contains(&cluster.nodes[index].peer_address));
        assert!(of_node("metrics.txt").contains("\nquorate_leader_known 1\n"));
        let samples: Value = serde_json::from_str(&of_node("last-hour.json")).unwrap();
        assert!(samples[0]["memory_bytes"].as_u64() > Some(0), "{samples}");
    }
    for name in ran.json()["files"].as_array().unwrap() {
        let text = read(name.as_str().unwrap());
        assert!(!text.contains(KEY) && !text.contains("merger"), "{name}: {text}");
    }

    let again = run_at(&cluster, leader, &command).await;
    assert!(again.code == Some(1) && format!("{}{}", again.out, again.err).contains("exists already"), "{again:?}");
}
