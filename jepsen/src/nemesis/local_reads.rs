//! Injects faults into local reads (fully consistent reads that a node answers under a read lease): partitions or
//! pauses a holder (a node with a lease), or turns local reads off for regions. Each fault restores what it changed.

use std::time::{Duration, Instant};

use serde_json::json;

use super::injection::Injection;
use super::{network, processes};
use crate::workload::RunContext;

/// Longer than a lease is waited out, so that writes go on while its holder is still away.
const SILENCE: Duration = Duration::from_secs(5);
/// The same after an election.
const SILENCE_WITH_LEADER: Duration = Duration::from_secs(8);
/// How long a fault waits for a node to hold a lease: one that was just given up gets none for some seconds.
const AWAITING_HOLDER: Duration = Duration::from_secs(10);
/// How long to try to give local reads back.
const GIVING_BACK: Duration = Duration::from_secs(40);
const AGAIN: Duration = Duration::from_millis(500);

/// Any node that holds a lease now.
async fn any_holder(stage: &RunContext, luck: u64) -> Option<usize> {
    let began = Instant::now();
    while began.elapsed() < AWAITING_HOLDER && !stage.stop.is_cancelled() {
        let holders = stage.cluster.holders().await;
        if !holders.is_empty() {
            return Some(holders[usize::try_from(luck % holders.len() as u64).unwrap_or_default()]);
        }
        stage.wait(AGAIN).await;
    }
    None
}

/// Cuts a holder off from the other nodes. `with_leader` leaves it the leader, which then must renew no lease.
pub(super) async fn cut_holder(stage: &RunContext, with_leader: bool, luck: u64) -> Injection {
    let Some(holder) = any_holder(stage, luck).await else { return Injection::none("no node held a lease") };
    let leader = if with_leader { stage.cluster.leader().await } else { None };
    let side: Vec<usize> = [holder].into_iter().chain(leader).collect();
    let rest: Vec<usize> = (1..=stage.cluster.size()).filter(|node| !side.contains(node)).collect();
    let lasts = if leader.is_some() { SILENCE_WITH_LEADER } else { SILENCE };
    network::partition(stage, &network::both_ways(&side, &rest), lasts, side).await
}

/// Suspends a holder. Reads wait in its sockets, and meet its lease first when it goes on.
pub(super) async fn pause_holder(stage: &RunContext, luck: u64) -> Injection {
    let Some(holder) = any_holder(stage, luck).await else { return Injection::none("no node held a lease") };
    processes::pause(stage, holder, SILENCE).await
}

/// Takes local reads from one region or from all, by a call to the node `asked`, and gives them back.
pub(super) async fn switch(stage: &RunContext, asked: usize, lasts: Duration, luck: u64) -> Injection {
    let all = stage.cluster.local_read_regions();
    let mut left = all.to_vec();
    match usize::try_from(luck / 64 % (2 * all.len() as u64)).unwrap_or_default() {
        one if one < all.len() => _ = left.remove(one),
        _ => left.clear(),
    }
    let mut complaints = Vec::new();
    let was_taken = set_regions(stage, asked, &left, &mut complaints).await;
    stage.wait(lasts).await;
    // Whatever became of the first change: without an answer it may have taken effect.
    let is_back = set_regions(stage, asked, all, &mut complaints).await;
    complaints.truncate(8);
    let detail = json!({ "regions that were left": left, "complaints": complaints });
    Injection { nodes: Vec::new(), effective: Some(was_taken && is_back), detail }
}

/// Asks one node after the other. Returns whether one has acknowledged it in time.
async fn set_regions(stage: &RunContext, mut asked: usize, regions: &[usize], complaints: &mut Vec<String>) -> bool {
    let began = Instant::now();
    while began.elapsed() < GIVING_BACK {
        let Err(status) = stage.cluster.client(asked).set_local_reads(regions).await else { return true };
        complaints.push(format!("{:?}: {}", status.code(), status.message()));
        asked = asked % stage.cluster.size() + 1;
        tokio::time::sleep(AGAIN).await;
    }
    false
}
