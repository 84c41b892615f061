//! Injects the slow-leader fault: delays the leader's packets, or pauses the leader again and again. The other voters
//! are a healthy quorum, so they must take over and serve.
//!
//! No other fault runs meanwhile, since it would excuse any failure. `check/availability.rs` checks the service.

use std::time::{Duration, Instant};

use serde_json::json;

use super::disks::{LOOK_EVERY, WELL, serves};
use super::injection::Injection;
use crate::history::{Expectation, FaultRecord};
use crate::workload::RunContext;

/// The guarantee.
const HANDOVER: Duration = Duration::from_secs(20);
/// Long enough after that to see the leadership return.
const LASTS: Duration = Duration::from_secs(30);
/// The delay of each packet from or to the leader.
const ONE_WAY: Duration = Duration::from_millis(150);
/// How long a leader is stopped, and how long it then runs.
const STOPPED: Duration = Duration::from_millis(400);
const RUNNING: Duration = Duration::from_millis(100);

/// Makes the leader distant, or else stops it again and again.
pub(super) async fn slow_leader(stage: &RunContext, is_distant: bool) -> Injection {
    let Some(network) = stage.cluster.network() else { return Injection::none("no network of its own") };
    let Ok(leader) = tokio::time::timeout(WELL, leader_of_healthy_voters(stage)).await else {
        return Injection::none("the voters were not well");
    };
    let (leaders, is_slowed) = if is_distant {
        let _distance = match network.distance(leader, ONE_WAY) {
            Ok(distance) => distance,
            Err(error) => return Injection::none(&error.to_string()),
        };
        (watch_leaders(stage).await, true)
    } else {
        let mut node = stage.cluster.node(leader).lock().await;
        let pauses = async {
            loop {
                node.pause();
                tokio::time::sleep(STOPPED).await;
                node.resume();
                tokio::time::sleep(RUNNING).await;
            }
        };
        let leaders = tokio::select! { leaders = watch_leaders(stage) => leaders, never = pauses => never };
        node.resume();
        (leaders, node.runs())
    };
    if stage.stop.is_cancelled() {
        return Injection { nodes: vec![leader], effective: Some(false), detail: json!({ "cut short": true }) };
    }
    // Between distant regions, no other quorum need be several times faster.
    let expectations = if stage.cluster.has_regions() { Vec::new() } else { expectations(leader, &leaders) };
    let how = if is_distant { "distant" } else { "stopped again and again" };
    let leaders: Vec<(u128, usize)> = leaders.iter().map(|(after, node)| (after.as_millis(), *node)).collect();
    let detail = json!({ "how": how, "leaders, after ms": leaders, (FaultRecord::EXPECTATIONS): expectations });
    Injection { nodes: vec![leader], effective: Some(is_slowed), detail }
}

async fn leader_of_healthy_voters(stage: &RunContext) -> usize {
    loop {
        let served = futures::future::join_all((1..=stage.cluster.voters()).map(|voter| serves(stage, voter))).await;
        match stage.cluster.leader().await {
            Some(leader) if !served.contains(&false) => return leader,
            _ => tokio::time::sleep(LOOK_EVERY).await,
        }
    }
}

/// The successive leaders during the fault, each with the time at which it was first seen.
async fn watch_leaders(stage: &RunContext) -> Vec<(Duration, usize)> {
    let (began, mut leaders) = (Instant::now(), Vec::new());
    while began.elapsed() < LASTS && !stage.stop.is_cancelled() {
        leaders.extend(stage.cluster.leader().await.map(|leader| (began.elapsed(), leader)));
        stage.wait(LOOK_EVERY).await;
    }
    leaders.dedup_by_key(|(_, leader)| *leader);
    leaders
}

fn expectations(slow: usize, leaders: &[(Duration, usize)]) -> Vec<Expectation> {
    let mut later = leaders.iter().skip_while(|(_, leader)| *leader == slow);
    let has_moved = later.next().is_some_and(|(after, _)| *after <= HANDOVER);
    vec![
        Expectation::alone("another voter leads within 20 seconds", has_moved),
        Expectation::alone("the slow node does not lead again", later.all(|(_, leader)| *leader != slow)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leadership_must_leave_in_time_and_for_good() {
        let held = |leaders: &[(u64, usize)]| -> Vec<bool> {
            let leaders: Vec<_> = leaders.iter().map(|(second, node)| (Duration::from_secs(*second), *node)).collect();
            expectations(1, &leaders).iter().map(|expectation| expectation.held).collect()
        };
        assert_eq!(held(&[(0, 1), (20, 2)]), [true, true]);
        assert_eq!(held(&[(0, 1)]), [false, true]);
        assert_eq!(held(&[(0, 1), (21, 2)]), [false, true]);
        assert_eq!(held(&[(0, 1), (9, 2), (25, 1)]), [true, false]);
    }
}
