//! Tests that a leader whose process is stopped again and again hands over, and that the operator can see why.

use std::time::Duration;

use crate::harness::wire::cluster::StatusResponse;
use crate::harness::{Cluster, Fault, Settings, metric, run_at, touch, within};

const LIMIT: Duration = Duration::from_secs(180);
/// Long enough to count as slow, and too short for a follower to start an election.
const STOPPED: Duration = Duration::from_millis(300);
const RUNNING: Duration = Duration::from_millis(50);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_leader_hands_over_and_reports_it_in_status_log_and_metric() {
    let flags = ["--metrics-listen", "127.0.0.1:0"].map(str::to_owned).to_vec();
    let cluster = Cluster::form_with(3, Settings { flags, ..Settings::default() }).await;
    let (slow, status) = within("a slow leader's handover", LIMIT, async {
        loop {
            // On a busy machine, an ordinary election may come first. The new leader is then slowed down instead.
            let leader = &cluster.nodes[cluster.leader().await];
            leader.inflict(Fault::Pause);
            tokio::time::sleep(STOPPED).await;
            leader.inflict(Fault::Resume);
            tokio::time::sleep(RUNNING).await;
            let mut statuses = cluster.statuses(&[0, 1, 2]).await.into_iter();
            let was_slow = |status: &StatusResponse| status.last_handover.iter().any(|it| it.reason == "slow_leader");
            if let Some(found) = statuses.find(|(_, status)| was_slow(status))
                && cluster.leader().await != found.0
            {
                return found;
            }
        }
    })
    .await;

    let handover = status.last_handover.unwrap();
    assert_eq!(handover.from_node_id, status.node_id);
    assert_ne!(handover.to_node_id, status.node_id);
    let node = &cluster.nodes[slow];
    node.logs(&format!("leadership moves: {}", handover.detail)).await;
    assert!(metric(node, "quorate_leader_handovers_total{reason=\"slow_leader\"}").await >= 1.0);
    let leader = cluster.leader().await;
    let shown = run_at(&cluster, leader, &["cluster", "status"]).await;
    assert!(shown.out.contains("last automatic handover"), "{shown:?}");
    cluster.client(slow).write([touch("document:plan#viewer@user:tom")]).await.unwrap();
    cluster.assert_same_state().await;
}
