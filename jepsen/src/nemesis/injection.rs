//! Chooses the target nodes of a scheduled fault, and calls the function that injects the fault. `Injection` is the
//! result, and `luck` is the random number behind the choices.

use std::time::Duration;

use serde_json::{Value, json};

use super::edges_and_connectors::ProcessFault;
use super::schedule::Step;
use super::{disks, edges_and_connectors, local_reads, members, network, processes, slow_leader, volumes};
use crate::history::FaultKind;
use crate::workload::RunContext;

/// The result of a fault.
pub(super) struct Injection {
    pub(super) nodes: Vec<usize>,
    pub(super) effective: Option<bool>,
    pub(super) detail: Value,
}

impl Injection {
    pub(super) fn none(why: &str) -> Self {
        Self { nodes: vec![], effective: Some(false), detail: json!({ "skipped": why }) }
    }
}

/// Shorter than this, a pause is over before anybody notices.
const LONGER_THAN_AN_ELECTION: Duration = Duration::from_millis(2_500);

pub(super) async fn inflict(stage: &RunContext, step: Step, leader: Option<usize>, luck: u64) -> Injection {
    let size = stage.cluster.size();
    let some_node = usize::try_from(luck % size as u64).unwrap_or_default() + 1;
    if leader.is_none() && is_about_the_leader(step.kind) {
        return Injection::none("no leader was known");
    }
    let led = leader.unwrap_or(some_node);
    let follower = if some_node == led { some_node % size + 1 } else { some_node };
    let victim = if step.on_leader { led } else { follower };
    // Another node with a vote, for what learners cannot do.
    let others = (stage.cluster.voters() - 1).max(1);
    let voter = (led + usize::try_from(luck % others as u64).unwrap_or_default()) % stage.cluster.voters() + 1;
    let all: Vec<usize> = (1..=size).collect();
    let rest = |of: &[usize]| all.iter().copied().filter(|node| !of.contains(node)).collect::<Vec<usize>>();
    let shuffled = network::shuffled(size, luck);
    match step.kind {
        FaultKind::Kill => processes::kill(stage, victim, step.lasts).await,
        FaultKind::Pause => processes::pause(stage, victim, step.lasts.max(LONGER_THAN_AN_ELECTION)).await,
        FaultKind::Restart => processes::restart(stage, victim).await,
        FaultKind::Rolling => processes::rolling(stage, &shuffled).await,
        FaultKind::ClockJump => processes::clock_jump(stage, &all).await,
        FaultKind::Clock => {
            let mut drifted = processes::lock_clocks(stage).await;
            let victims = if step.on_leader { vec![led] } else { shuffled[..size.div_ceil(2)].to_vec() };
            let voters = victims.iter().filter(|victim| **victim <= stage.cluster.voters()).count();
            let carries_on = !step.is_last && 2 * voters > stage.cluster.voters();
            let wrong = processes::ClockFault::new(luck, carries_on);
            if matches!(wrong, processes::ClockFault::Drift(_)) {
                drifted.clone_from(&victims);
            }
            processes::clock(stage, &victims, step.lasts, wrong).await
        }
        FaultKind::Transfer => members::transfer(stage, led, voter).await,
        FaultKind::Membership => {
            let _members = stage.cluster.membership_lock().lock().await;
            members::membership(stage, if step.on_leader { led } else { voter }, some_node, step.lasts).await
        }
        FaultKind::Snapshot => disks::snapshot(stage, victim).await,
        FaultKind::Install => disks::install(stage, follower).await,
        FaultKind::PowerCut => disks::power_cut(stage, if step.on_leader { &all } else { &shuffled[..1] }).await,
        FaultKind::Freeze => disks::freeze(stage, victim, step.lasts).await,
        FaultKind::DiskFull => disks::disk_full(stage, victim, step.lasts).await,
        FaultKind::BitFlip => disks::bit_flip(stage, victim, step.lasts, luck).await,
        FaultKind::SlowDisk => disks::slow_disk(stage, led, step.on_leader).await,
        FaultKind::SlowLeader => slow_leader::slow_leader(stage, step.on_leader).await,
        FaultKind::Replace => members::replace(stage, victim, led, luck).await,
        FaultKind::Damage => volumes::damage(stage, victim, step, luck).await,
        FaultKind::NodeCopy => volumes::copy(stage, victim, step.lasts).await,
        FaultKind::OldImage => volumes::old_image(stage, follower).await,
        FaultKind::Backup => volumes::backup(stage, victim, luck).await,
        FaultKind::Deaf => network::deaf(stage, led, follower).await,
        FaultKind::HolderCut => local_reads::cut_holder(stage, step.on_leader, luck).await,
        FaultKind::HolderPause => local_reads::pause_holder(stage, luck).await,
        FaultKind::LocalReads => local_reads::switch(stage, some_node, step.lasts, luck).await,
        FaultKind::LeaderAlone => {
            let cuts = network::both_ways(&[led], &rest(&[led]));
            network::partition(stage, &cuts, step.lasts, vec![led]).await
        }
        FaultKind::Split => {
            let minority: Vec<usize> = (0..(size - 1) / 2).map(|n| (victim - 1 + n) % size + 1).collect();
            let cuts = network::both_ways(&minority, &rest(&minority));
            network::partition(stage, &cuts, step.lasts, minority).await
        }
        FaultKind::OneWay => {
            let cuts: Vec<(usize, usize)> = rest(&[victim]).iter().map(|other| (*other, victim)).collect();
            network::partition(stage, &cuts, step.lasts, vec![victim]).await
        }
        // Drops what the leader sends to the node, which still hears the others and serves clients.
        FaultKind::Lagging => network::partition(stage, &[(led, follower)], step.lasts, vec![follower]).await,
        FaultKind::Bridge => network::partition(stage, &network::bridge(&shuffled), step.lasts, all).await,
        FaultKind::Ring => network::partition(stage, &network::ring(&shuffled), step.lasts, all).await,
        FaultKind::Swizzle => network::swizzle(stage, &shuffled, step.lasts, luck).await,
        FaultKind::Flapping => {
            let cuts = network::both_ways(&[victim], &rest(&[victim]));
            network::flapping(stage, &cuts, step.lasts, victim).await
        }
        FaultKind::Loss => network::loss(stage, &all, step.lasts).await,
        FaultKind::Delay => network::delay(stage, all, step.lasts).await,
        FaultKind::EdgePause => edges_and_connectors::edge(stage, ProcessFault::Pause, step.lasts, luck).await,
        FaultKind::EdgeKill => edges_and_connectors::edge(stage, ProcessFault::End, step.lasts, luck).await,
        FaultKind::EdgeCut => edges_and_connectors::edge(stage, ProcessFault::Cut, step.lasts, luck).await,
        FaultKind::FollowedPause => edges_and_connectors::followed(stage, step.lasts, luck).await,
        FaultKind::RelayMove => edges_and_connectors::relay_move(stage, led, luck).await,
        FaultKind::EdgeCopy => edges_and_connectors::edge_copy(stage, led).await,
        FaultKind::HistoryEnd => edges_and_connectors::history_end(stage, luck).await,
        FaultKind::ConnectorPause => edges_and_connectors::connector(stage, ProcessFault::Pause, step.lasts).await,
        FaultKind::ConnectorKill => edges_and_connectors::connector(stage, ProcessFault::End, step.lasts).await,
        FaultKind::ConnectorCut => edges_and_connectors::connector(stage, ProcessFault::Cut, step.lasts).await,
    }
}

/// Whether the fault makes sense only with a known leader.
fn is_about_the_leader(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::LeaderAlone | FaultKind::Lagging | FaultKind::SlowDisk)
}
