//! Changes the leader and the voters under load. A vote that is taken here is given back here.

use std::time::{Duration, Instant};

use serde_json::json;

use super::injection::Injection;
use crate::workload::RunContext;

/// How long to try to give a vote back: without it the cluster stays smaller than planned.
const GIVING_BACK: Duration = Duration::from_secs(40);
const AGAIN: Duration = Duration::from_millis(500);

/// A node that answers and its id in the cluster: the wanted one if possible, and never `but`.
async fn answering(stage: &RunContext, wanted: usize, but: Option<usize>) -> Option<(usize, u64)> {
    let mut statuses = stage.cluster.statuses().await;
    statuses.retain(|(node, _)| Some(*node) != but);
    let found = statuses.iter().find(|(node, _)| *node == wanted).or(statuses.first());
    found.map(|(node, status)| (*node, status.id))
}

/// Makes the leader hand over. This had an effect if it led until then, and the other node after.
pub(super) async fn transfer(stage: &RunContext, leader: usize, wanted: usize) -> Injection {
    let Some((to, id)) = answering(stage, wanted, Some(leader)).await else {
        return Injection::none("no other node answers");
    };
    let asked = stage.cluster.client(leader).transfer(id).await;
    let (effective, complaint) = match asked {
        Ok((leads, already)) => (leads == id && !already, String::new()),
        Err(status) => (false, format!("{:?}: {}", status.code(), status.message())),
    };
    Injection { nodes: vec![leader, to], effective: Some(effective), detail: json!({ "complaint": complaint }) }
}

/// A voter loses its vote, serves as a learner for a while, and gets its vote back.
pub(super) async fn membership(stage: &RunContext, wanted: usize, asked: usize, lasts: Duration) -> Injection {
    let Some((victim, id)) = answering(stage, wanted, None).await else { return Injection::none("no node answers") };
    let demoted = stage.cluster.client(asked).demote(id).await;
    let mut complaints: Vec<String> = Vec::new();
    complaints
        .extend(demoted.as_ref().err().map(|status| format!("demote: {:?}: {}", status.code(), status.message())));
    stage.wait(lasts).await;
    // Tried whatever the answer to the demotion was: without an answer it may have taken effect.
    let began = Instant::now();
    let mut tries = 0_usize;
    let mut promoted = None;
    while promoted.is_none() && began.elapsed() < GIVING_BACK {
        let through = (asked + tries) % stage.cluster.size() + 1;
        tries += 1;
        match stage.cluster.client(through).promote(id).await {
            Ok(changed) => promoted = Some(changed),
            Err(status) => {
                complaints.push(format!("promote: {:?}: {}", status.code(), status.message()));
                tokio::time::sleep(AGAIN).await;
            }
        }
    }
    complaints.truncate(8);
    let effective = matches!(demoted, Ok(true)) && promoted == Some(true);
    Injection {
        nodes: vec![victim],
        effective: Some(effective),
        detail: json!({ "tries until it had its vote again": tries, "complaints": complaints }),
    }
}
