//! Tests `quorate bench --workload new-enemy`, which looks for checks that ignore a revocation (Zanzibar's "new enemy"
//! problem). Under faults, it must catch deliberate bugs that the chaos tests catch, and raise no false alarm.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::edges::process::Edge;
use crate::harness::{
    Cluster, Fault, KEY, Node, SETTLE_LIMIT, Settings, binary, eventually, metric, run_at, run_command,
};

const LIMIT: Duration = Duration::from_secs(180);
const STORE: &str = "quorate-new-enemy";

fn bench(cluster: &Cluster, flags: &[&str]) -> Command {
    let endpoints: Vec<&str> = cluster.nodes.iter().map(|node| node.client_address.as_str()).collect();
    let mut command = binary();
    command
        .args(["bench", "--workload", "new-enemy", "--json", "--endpoint", &endpoints.join(","), "--key", KEY])
        .args(flags);
    command
}

async fn has_store(cluster: &Cluster) -> bool {
    let listed = run_at(cluster, 0, &["store", "list"]).await;
    assert_eq!(listed.code, Some(0), "{listed:?}");
    listed.out.contains(STORE)
}

/// Waits until `node` has answered some more of the workload's checks.
async fn progress(node: &Node) {
    let before = metric(node, "quorate_checks_total").await;
    eventually("the workload runs", 3 * SETTLE_LIMIT, async || {
        let now = metric(node, "quorate_checks_total").await;
        if now >= before + 100.0 { Ok(()) } else { Err(now) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bugs_of_consistency_are_caught() {
    for (mutant, guarantees) in
        [("skip-wait", ["zookie", "content-change"]), ("local-token", ["full-consistency", "content-change"])]
    {
        let mutate = |_, node: &mut Node| node.variables.push(("QUORATE_MUTANT", mutant.into()));
        let cluster = Cluster::form_each(3, Settings::default(), mutate).await;
        let follower = &cluster.nodes[cluster.others(&[cluster.leader().await])[0]];
        // A follower that wakes up lags behind the checks that wait for it.
        let freezes = async {
            for fault in [Fault::Pause, Fault::Resume].into_iter().cycle() {
                follower.inflict(fault);
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
        };
        let ran = tokio::select! {
            ran = run_command(bench(&cluster, &["--seconds", "120", "--clients", "3"]), LIMIT) => ran,
            () = freezes => unreachable!("the faults never end"),
        };
        follower.inflict(Fault::Resume);
        assert!(ran.code == Some(1) && ran.err.contains("STALE_ALLOW"), "{mutant}: {ran:?}");
        let found = &ran.json()["stale_allow"];
        assert!(guarantees.iter().any(|name| found["guarantee"] == *name), "{mutant}: {found}");
        assert!(found["evidence"].to_string().contains("ALLOWED a check"), "{found}");
        assert!(!has_store(&cluster).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_and_killed_nodes_raise_no_alarm_and_ctrl_c_removes_the_store() {
    let flags = ["--metrics-listen", "127.0.0.1:0"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::form_with(3, Settings { flags, ..Settings::default() }).await;
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("rules.toml"), "subject = \"user:{header:x-user}\"\n").unwrap();
    let nodes: Vec<&str> = cluster.nodes.iter().map(|node| node.client_address.as_str()).collect();
    let edge = Edge::in_directory(home, &nodes.join(","), KEY, &["--store", STORE, "--permission", "doc#viewer"]).await;

    let ran = run_command(bench(&cluster, &["--seconds", "8", "--edge", &edge.address]), LIMIT).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    let endpoints = ran.json()["endpoints"].as_array().expect("a list").clone();
    let is_tested = |it: &Value| it["denied"].as_object().is_some_and(|denied| denied.len() == 4) && it["refused"] == 0;
    assert!(endpoints.len() == 4 && endpoints.iter().all(is_tested), "{ran:?}");
    assert!(!has_store(&cluster).await);

    let mut command = bench(&cluster, &["--seconds", "600", "--edge", &edge.address]);
    let (out, err) = (edge.home.path().join("bench.out"), edge.home.path().join("bench.err"));
    let create = |path| std::fs::File::create(path).unwrap();
    command.stdout(create(&out)).stderr(create(&err));
    let mut child = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
    for fault in [Fault::Pause, Fault::Kill] {
        let leader = cluster.leader().await;
        progress(&cluster.nodes[leader]).await;
        if fault == Fault::Kill {
            cluster.nodes[leader].kill();
        } else {
            cluster.nodes[leader].inflict(fault);
        }
        let next = cluster.leader_among(&cluster.others(&[leader])).await;
        progress(&cluster.nodes[next]).await;
        if fault == Fault::Kill {
            cluster.nodes[leader].start().await;
        } else {
            cluster.nodes[leader].inflict(Fault::Resume);
        }
        progress(&cluster.nodes[leader]).await;
    }
    let second = run_command(bench(&cluster, &[]), LIMIT).await;
    assert!(
        second.code == Some(1) && second.err.contains("needs a new store") && has_store(&cluster).await,
        "{second:?}"
    );

    Fault::Interrupt.inflict(child.id().expect("it runs"));
    let code = child.wait().await.unwrap().code();
    let [out, err] = [out, err].map(|path| std::fs::read_to_string(path).unwrap());
    let report: Value = serde_json::from_str(&out).expect("JSON");
    assert!(code == Some(130) && report["stale_allow"].is_null(), "{code:?} {out} {err}");
    let endpoints = report["endpoints"].as_array().expect("a list");
    assert!(endpoints.iter().all(|it| it["stale_denials"] == 0), "{out}");
    assert!(endpoints.iter().any(|it| it["unavailable"].as_u64() > Some(0)), "{out}");
    assert!(!has_store(&cluster).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_endpoint_fails_the_test_and_a_member_that_is_left_out_is_named() {
    let mut cluster = Cluster::form(3).await;
    let leader = cluster.leader().await;
    let others = cluster.others(&[leader]);
    let (silent, left_out) = (others[0], others[1]);
    let left_out_id = cluster.status(left_out).await.node_id;
    cluster.nodes[silent].kill();
    let silent = &cluster.nodes[silent].client_address;
    let endpoints = format!("{},{silent}", cluster.nodes[leader].client_address);
    let mut command = binary();
    command.args(["bench", "--workload", "new-enemy", "--json", "--seconds=2", "--key", KEY, "--endpoint", &endpoints]);
    let ran = run_command(command, LIMIT).await;
    assert!(ran.code == Some(1) && ran.err.contains("UNTESTED") && ran.err.contains(silent), "{ran:?}");
    let untested = &ran.json()["untested_members"];
    assert!(untested[0]["node_id"] == left_out_id && untested[1].is_null(), "{untested}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn real_users_and_stores_are_left_out_and_an_endpoint_that_only_refuses_fails_the_test() {
    let cluster = Cluster::form(1).await;
    let other = Cluster::form_beside(&cluster, 1).await;
    let run = async |line: &str| run_at(&cluster, 0, &line.split(' ').collect::<Vec<_>>()).await;
    for line in ["store create acme", "subject suspend user:bob --all-stores --reason stolen"] {
        assert_eq!(run(line).await.code, Some(0), "{line}");
    }
    let taken = run_command(bench(&cluster, &["--store", "acme"]), LIMIT).await;
    assert!(taken.err.contains("needs a new store") && !taken.err.contains("store delete"), "{taken:?}");

    // A stale denial would be reported first.
    let foreign = &other.nodes[0].client_address;
    let ran = run_command(bench(&cluster, &["--seconds", "4", "--endpoint", foreign]), LIMIT).await;
    assert!(ran.code == Some(1) && ran.err.contains(&format!("{foreign} refused the calls")), "{ran:?}");
}
