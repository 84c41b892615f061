//! Tests jumps of the system clocks of all nodes. After a jump a node is in distrust: it allows only what is allowed at
//! both the old and the new time, until the clock returns or an operator confirms the jump. Also tests the repair of a
//! log that has a wrong time.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::edges::process::Edge;
use crate::harness::{
    Cluster, Fault, KEY, Ran, SETTLE_LIMIT, Settings, create, eventually, fully, metric, run_at, touch,
};

const SCHEMA: &str = "
use expiration
definition user {}
definition document {
    relation viewer: user | user with expiration
    relation banned: user with expiration
    permission view = viewer - banned
}";
const TWO_HOURS_MS: u64 = 2 * 3_600_000;
const THREE_YEARS_MS: u64 = 3 * 365 * 86_400_000;
/// Who may view while a jump of years is distrusted: ann's grant may have ended, and bob's ban may not.
const NOBODY: [&str; 0] = [];

/// The clocks of a cluster: a file for each, with the milliseconds by which it is ahead.
struct Clocks(TempDir);

impl Clocks {
    fn file(&self, node: usize) -> PathBuf {
        self.0.path().join(node.to_string())
    }

    fn set(&self, nodes: impl IntoIterator<Item = usize>, ahead_ms: u64) {
        for node in nodes {
            // By a rename, so that no node reads an empty file.
            std::fs::write(self.0.path().join("new"), ahead_ms.to_string()).unwrap();
            std::fs::rename(self.0.path().join("new"), self.file(node)).unwrap();
        }
    }
}

fn for_an_hour(relation: &str, user: &str) -> String {
    let end = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second()).unwrap() + Duration::from_secs(3600);
    format!("document:plan#{relation}@user:{user}[expiration:{end}]")
}

/// A cluster in which ann may view for an hour, bob is banned for an hour, and sue is suspended for a week.
async fn form(size: usize) -> (Cluster, Clocks) {
    let clocks = Clocks(tempfile::tempdir().unwrap());
    let flags = ["--metrics-listen", "127.0.0.1:0"].map(str::to_owned).to_vec();
    let cluster = Cluster::form_each(size, Settings { flags, ..Settings::default() }, |index, node| {
        node.variables.push(("QUORATE_CLOCK_AHEAD_FILE", clocks.file(index)));
    })
    .await;
    cluster.client(0).write_schema(SCHEMA).await.unwrap();
    let lasting = ["bob", "sue"].map(|user| touch(&format!("document:plan#viewer@user:{user}")));
    let ending = [for_an_hour("viewer", "ann"), for_an_hour("banned", "bob")].map(|text| touch(&text));
    cluster.client(0).write(lasting.into_iter().chain(ending)).await.unwrap();
    done(&cluster, "subject suspend user:sue --until 7d --reason test").await;
    (cluster, clocks)
}

async fn quorate(cluster: &Cluster, line: &str) -> Ran {
    run_at(cluster, cluster.nodes.len() - 1, &line.split(' ').collect::<Vec<_>>()).await
}

async fn done(cluster: &Cluster, line: &str) -> Ran {
    let ran = quorate(cluster, line).await;
    assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
    ran
}

async fn write(cluster: &Cluster) {
    eventually("a write", SETTLE_LIMIT, async || {
        cluster.client(0).write([touch("document:other#viewer@user:tom")]).await
    })
    .await;
}

/// Those of ann, bob and sue who may view, on `node`.
async fn viewers(cluster: &Cluster, node: usize) -> Vec<&'static str> {
    let mut viewers = Vec::new();
    for user in ["ann", "bob", "sue"] {
        let check = format!("document:plan#view@user:{user}");
        let answer =
            eventually("an answer", SETTLE_LIMIT, async || cluster.client(node).check(&check, fully()).await).await;
        viewers.extend(answer.allowed.then_some(user));
    }
    viewers
}

/// Waits until the warnings about time of every node are `expected`.
async fn all_warn(cluster: &Cluster, expected: &[&str]) {
    for node in 0..cluster.nodes.len() {
        eventually(&format!("node {node} warns of {expected:?}"), SETTLE_LIMIT, async || {
            let mut status = cluster.status(node).await;
            status.warning_codes.retain(|code| code == "CLOCK_JUMPED" || code == "LOG_TIME_AHEAD");
            if status.warning_codes == expected { Ok(()) } else { Err(status.warnings) }
        })
        .await;
    }
}

/// Waits until a metric of the first node is at least `min`.
async fn shows(cluster: &Cluster, name: &str, min: f64) {
    eventually(name, SETTLE_LIMIT, async || match metric(&cluster.nodes[0], name).await {
        value if value >= min => Ok(()),
        value => Err(value),
    })
    .await;
}

/// Lets all clocks jump ahead, and confirms that.
async fn follow_jump(cluster: &Cluster, clocks: &Clocks) -> Value {
    cluster.client(0).write([touch(&for_an_hour("viewer", "probe"))]).await.unwrap();
    clocks.set(0..cluster.nodes.len(), THREE_YEARS_MS);
    all_warn(cluster, &["CLOCK_JUMPED"]).await;
    let confirmed = done(cluster, "cluster confirm-time --json").await.json();
    eventually("all has ended", SETTLE_LIMIT, async || match viewers(cluster, 0).await {
        viewers if viewers == ["bob", "sue"] => Ok(()),
        viewers => Err(viewers),
    })
    .await;
    // A CREATE replaces only what has expired by the log's time.
    let replacing = async || cluster.client(0).write([create("document:plan#viewer@user:probe")]).await;
    eventually("the log has the time", SETTLE_LIMIT, replacing).await;
    confirmed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clocks_that_jump_and_come_back_leave_nothing_behind() {
    let (mut cluster, clocks) = form(3).await;
    clocks.set(0..3, THREE_YEARS_MS);
    all_warn(&cluster, &["CLOCK_JUMPED"]).await;
    let status = quorate(&cluster, "cluster status --check").await;
    assert!(format!("{}{}", status.out, status.err).contains("confirm-time"), "{status:?}");
    shows(&cluster, "quorate_clock_jump_seconds", 9e7).await;
    write(&cluster).await;
    // A restart does not turn the jump into downtime.
    for node in &mut cluster.nodes[0..3] {
        let file = node.data.join("clock-jump");
        eventually("the doubt is on disk", SETTLE_LIMIT, async || file.metadata()).await;
        node.kill();
        node.start().await;
    }
    write(&cluster).await;
    for node in 0..3 {
        assert_eq!(viewers(&cluster, node).await, NOBODY, "{}", cluster.nodes[node].log());
    }
    clocks.set(0..3, 0);
    all_warn(&cluster, &[]).await;
    write(&cluster).await;
    assert_eq!(viewers(&cluster, 1).await, ["ann"]);
    assert_eq!(done(&cluster, "cluster repair-time --json").await.json()["needed"], json!(false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_an_unconfirmed_jump_access_must_hold_at_both_times() {
    let (cluster, clocks) = form(1).await;
    cluster.client(0).write([touch("document:plan#viewer@user:tom")]).await.unwrap();
    clocks.set([0], 2 * 3_600_000);
    all_warn(&cluster, &["CLOCK_JUMPED"]).await;
    assert_eq!(viewers(&cluster, 0).await, NOBODY);
    let subjects = done(&cluster, "permission lookup-subjects document:plan view user").await.out;
    assert!(subjects.contains("tom") && !subjects.contains("ann") && !subjects.contains("bob"), "{subjects}");
    for (user, is_listed) in [("ann", false), ("bob", false), ("tom", true)] {
        let resources = done(&cluster, &format!("permission lookup-resources document view user:{user}")).await.out;
        assert_eq!(resources.contains("plan"), is_listed, "{user}: {resources}");
    }
    let refused = quorate(&cluster, "permission expand document:plan view --timeout 3s").await;
    assert!(refused.code != Some(0) && refused.err.contains("between the two times"), "{refused:?}");
    // Both times are before the end of the hour.
    clocks.set([0], 600_000);
    assert_eq!(viewers(&cluster, 0).await, ["ann"]);
    assert!(done(&cluster, "permission expand document:plan view").await.out.contains("ann"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_were_down_during_a_jump_adopt_the_distrust_of_one_that_saw_it() {
    let (mut cluster, clocks) = form(3).await;
    for node in [1, 2] {
        cluster.nodes[node].kill();
    }
    clocks.set(0..3, THREE_YEARS_MS);
    shows(&cluster, "quorate_clock_jump_seconds", 9e7).await;
    for node in [1, 2] {
        cluster.nodes[node].start().await;
    }
    write(&cluster).await;
    all_warn(&cluster, &["CLOCK_JUMPED"]).await;
    clocks.set(0..3, 0);
    all_warn(&cluster, &[]).await;
    assert_eq!(viewers(&cluster, 1).await, ["ann"]);
}

/// Waits until `node` distrusts a jump of its clock.
async fn doubts(cluster: &Cluster, node: usize) {
    eventually("a doubt", SETTLE_LIMIT, async || {
        let codes = cluster.status(node).await.warning_codes;
        if codes.iter().any(|code| code == "CLOCK_JUMPED") { Ok(()) } else { Err(codes) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clocks_that_are_set_back_after_the_boot_end_no_suspension() {
    let (mut cluster, clocks) = form(3).await;
    done(&cluster, "subject suspend user:sue --until 30m --reason test").await;
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    // Each is held until all clocks are right, so no leader sees a wrong one.
    for node in 0..3 {
        clocks.set([node], TWO_HOURS_MS);
        cluster.nodes[node].start().await;
        clocks.set([node], 0);
        doubts(&cluster, node).await;
        cluster.nodes[node].inflict(Fault::Pause);
    }
    cluster.nodes.iter().for_each(|node| node.inflict(Fault::Resume));
    write(&cluster).await;
    done(&cluster, "subject suspend user:tom --until 30m --reason test").await;
    // The end of this one shows that the leader has looked at the clocks.
    eventually("a short suspension", SETTLE_LIMIT, async || {
        let ran = quorate(&cluster, "subject suspend user:max --until 2s --reason test").await;
        if ran.code == Some(0) { Ok(()) } else { Err(ran) }
    })
    .await;
    let listed = eventually("it has ended", SETTLE_LIMIT, async || {
        let listed = done(&cluster, "subject list").await.out;
        if listed.contains("user:max") { Err(listed) } else { Ok(listed) }
    })
    .await;
    assert!(listed.contains("user:sue") && listed.contains("user:tom"), "{listed}");
    assert_eq!(viewers(&cluster, 0).await, NOBODY);
    let read = done(&cluster, "relationship read --all").await.out;
    assert!(read.contains("banned@user:bob"), "a ban that still holds is shown: {read}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_elected_before_ntp_sets_its_clock_ends_no_suspension() {
    let (mut cluster, clocks) = form(1).await;
    done(&cluster, "subject suspend user:sue --until 30m --reason test").await;
    cluster.nodes[0].kill();
    clocks.set([0], TWO_HOURS_MS);
    cluster.nodes[0].start().await;
    write(&cluster).await;
    // The leader looks at the clocks four times a second.
    let began = std::time::Instant::now();
    while began.elapsed() < std::time::Duration::from_secs(1) {
        assert!(done(&cluster, "subject list").await.out.contains("user:sue"));
    }
    clocks.set([0], 0);
    write(&cluster).await;
    assert!(done(&cluster, "subject list").await.out.contains("user:sue"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_time_in_the_log_refuses_no_suspension() {
    let (mut cluster, clocks) = form(1).await;
    cluster.nodes[0].kill();
    clocks.set([0], TWO_HOURS_MS);
    cluster.nodes[0].start().await;
    write(&cluster).await;
    clocks.set([0], 0);
    done(&cluster, "subject suspend user:bob --until 30m --reason test").await;
    assert_eq!(viewers(&cluster, 0).await, NOBODY);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_after_the_boot_of_one_node_sets_no_other_back() {
    let (mut cluster, clocks) = form(3).await;
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    // After ten minutes without power, the first clock is five minutes behind.
    clocks.set([0], 300_000);
    cluster.nodes[0].start().await;
    clocks.set(0..3, 600_000);
    doubts(&cluster, 0).await;
    for node in [1, 2] {
        cluster.nodes[node].start().await;
    }
    write(&cluster).await;
    all_warn(&cluster, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_follows_a_clock_that_agrees_with_a_cluster_without_distrusts() {
    let (cluster, clocks) = form(3).await;
    let (address, flags) = (&cluster.nodes[0].client_address, ["--client-key", "asks"]);
    let home = Edge::follow(address, KEY, &flags).await.stop().await;
    // The edge's clock is the fourth.
    std::os::unix::fs::symlink(clocks.file(3), home.path().join("clock")).unwrap();
    clocks.set([3], TWO_HOURS_MS);
    let edge = Edge::in_directory(home, address, KEY, &flags).await.ready().await;
    // Whether ann and bob may view, and the distrusted jump in hours, as a node says that the edge is not connected to.
    let settles_at = async |expected: (bool, bool, Option<i64>)| {
        eventually(&format!("the edge is at {expected:?}"), SETTLE_LIMIT, async || {
            let shown = done(&cluster, "edge status --json").await.out;
            let mut points = shown.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
            let jump = points.find_map(|point| point["clock_jump_ms"].as_f64()).map(|ms| (ms / 3.6e6).round() as i64);
            let (ann, bob) =
                (edge.allows("document:plan#view@user:ann").await, edge.allows("document:plan#view@user:bob").await);
            if (ann, bob, jump) == (Ok(expected.0), Ok(expected.1), expected.2) {
                Ok(())
            } else {
                Err((ann, bob, shown))
            }
        })
        .await;
    };
    settles_at((false, true, None)).await;
    clocks.set([3], 0);
    settles_at((true, false, None)).await;

    clocks.set(0..4, TWO_HOURS_MS);
    all_warn(&cluster, &["CLOCK_JUMPED"]).await;
    settles_at((false, false, Some(2))).await;
    done(&cluster, "cluster confirm-time").await;
    settles_at((false, true, None)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn downtime_is_no_jump() {
    let (mut cluster, clocks) = form(1).await;
    cluster.nodes[0].kill();
    clocks.set([0], 2 * 3_600_000);
    cluster.nodes[0].start().await;
    assert_eq!(viewers(&cluster, 0).await, ["bob"]);
    all_warn(&cluster, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_is_corrected_is_followed_at_once() {
    let (mut cluster, clocks) = form(3).await;
    let wrong = cluster.others(&[cluster.leader().await])[0];
    cluster.nodes[wrong].kill();
    clocks.set([wrong], THREE_YEARS_MS);
    cluster.nodes[wrong].start().await;
    assert_eq!(viewers(&cluster, wrong).await, ["bob"]);
    clocks.set([wrong], 0);
    all_warn(&cluster, &[]).await;
    assert_eq!(viewers(&cluster, wrong).await, ["ann"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_time_that_was_confirmed_is_repaired() {
    let (cluster, clocks) = form(3).await;
    let before = jiff::Timestamp::now();
    assert_eq!(follow_jump(&cluster, &clocks).await["confirmed"], json!([1, 2, 3]));

    clocks.set([2], 0);
    let refused = quorate(&cluster, "cluster repair-time").await;
    assert!(refused.code == Some(1) && refused.err.contains("synchronise the clocks"), "{refused:?}");
    clocks.set(0..3, 0);
    done(&cluster, "cluster confirm-time").await;
    // The comparison with the other clocks is up to ten seconds old.
    all_warn(&cluster, &["LOG_TIME_AHEAD"]).await;
    shows(&cluster, "quorate_log_time_ahead", 1.0).await;
    let planned = done(&cluster, "cluster repair-time --dry-run").await.out;
    for part in ["document:plan#viewer@user:ann[expiration:", "document:plan#banned@user:bob[", "2 relationships would"]
    {
        assert!(planned.contains(part), "{planned}");
    }
    assert_eq!(viewers(&cluster, 0).await, ["bob", "sue"]);

    assert_eq!(done(&cluster, "cluster repair-time --json").await.json()["changed"], json!(true));
    write(&cluster).await;
    for node in 0..3 {
        assert_eq!(viewers(&cluster, node).await, ["ann", "sue"], "a suspension that has ended stays so");
    }
    all_warn(&cluster, &[]).await;
    cluster.assert_same_state().await;
    let check = "permission check document:plan view user:ann --at";
    let across = quorate(&cluster, &format!("{check} {before}")).await;
    assert!(across.code == Some(1) && across.err.contains("repair"), "{across:?}");
    done(&cluster, &format!("{check} {}", jiff::Timestamp::now())).await;
}

/// A node with the deliberate bug does what the test above forbids: its clock alone brings back a grant that has ended.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_by_one_clock_is_caught() {
    let (mut cluster, clocks) = form(3).await;
    cluster.nodes[2].kill();
    cluster.nodes[2].variables.push(("QUORATE_MUTANT", "repair-by-one-clock".into()));
    cluster.nodes[2].start().await;
    follow_jump(&cluster, &clocks).await;
    clocks.set([2], 0);
    let repaired = done(&cluster, "cluster repair-time --json").await.json();
    assert_eq!((&repaired["changed"], &repaired["revived_count"]), (&json!(true), &json!(2)), "{repaired}");
}
