//! Injects membership changes under load: transfers leadership, demotes a voter and promotes it again, or removes a
//! member and replaces it.

use std::time::{Duration, Instant};

use serde_json::json;
use tonic::Code;

use super::injection::Injection;
use crate::cluster::Node;
use crate::workload::{Revocation, RunContext};

/// How long to try to give a vote back: without it the cluster stays smaller than planned.
const GIVING_BACK: Duration = Duration::from_secs(40);
/// The same for removing a member, and for joining its successor.
const REPLACING: Duration = Duration::from_secs(90);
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

/// The id of a node, if it answers.
pub(super) async fn id_of(stage: &RunContext, number: usize) -> Option<u64> {
    answering(stage, number, None).await.filter(|(found, _)| *found == number).map(|(_, id)| id)
}

/// Removes a member and replaces it. Most followers are suspended while they are removed and a user is shut out, and
/// are asked about the user before they can have heard of either.
pub(super) async fn replace(stage: &RunContext, victim: usize, leader: usize, luck: u64) -> Injection {
    let _members = stage.cluster.membership_lock().lock().await;
    let mut node = stage.cluster.node(victim).lock().await;
    let Some(id) = id_of(stage, victim).await else { return Injection::none("the node was not well") };
    let is_unaware = victim != leader && !(luck / 64).is_multiple_of(4);
    if is_unaware && let Some(mut revocation) = Revocation::prepare(stage).await {
        node.pause();
        // A failure is repeated below.
        let _ = stage.cluster.client(leader).remove(id).await;
        revocation.revoke(leader).await;
        node.resume();
        revocation.ask(victim).await;
    }
    let replaced = replace_node(stage, victim, id, &mut node).await;
    let effective = Some(replaced.is_ok());
    Injection { nodes: vec![victim], effective, detail: json!({ "unaware": is_unaware, "complaint": replaced.err() }) }
}

/// Removes the member with this id, and lets its node join with an empty folder. The caller holds the lock of the members.
pub(super) async fn replace_node(stage: &RunContext, number: usize, id: u64, node: &mut Node) -> Result<(), String> {
    let began = Instant::now();
    let mut asked = number;
    loop {
        asked = asked % stage.cluster.size() + 1;
        match stage.cluster.client(asked).remove(id).await {
            Ok(()) => break,
            // An attempt without an answer has removed it.
            Err(status) if status.code() == Code::NotFound => break,
            Err(status) if began.elapsed() > REPLACING => return Err(format!("remove: {}", status.message())),
            Err(_) => tokio::time::sleep(AGAIN).await,
        }
    }
    node.remove_data().map_err(|error| error.to_string())?;
    node.start().map_err(|error| error.to_string())?;
    let began = Instant::now();
    loop {
        match stage.cluster.join(number).await {
            Ok(()) => return Ok(()),
            Err(status) if began.elapsed() > REPLACING => return Err(format!("join: {}", status.message())),
            Err(_) => tokio::time::sleep(AGAIN).await,
        }
    }
}
