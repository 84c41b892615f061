//! Injects faults into edges (sidecars with a partial replica) and connectors (processes that import external data):
//! pauses, kills, partitions and wrong clocks. A relay is an edge that another edge replicates from. Whatever this
//! module stops, cuts off or gives a wrong time, it also restores.

use std::time::{Duration, Instant};

use serde_json::json;

use super::injection::Injection;
use super::processes;
use crate::cluster::{Network, SystemError};
use crate::history::{Mode, Outcome, Relationship, Request};
use crate::workload::{Revocation, RunContext};

/// Longer than the lease of an edge, and than others wait for a connector: then they go on without it.
const LONGER_THAN_A_LEASE: Duration = Duration::from_millis(4_500);
/// How long an edge may take to stop before it is killed.
const STOPPING: Duration = Duration::from_secs(5);
/// Offsets of an edge's clock, in seconds; every second one is 0. The clock stays wrong longer than the fault.
const WRONG_BY: [f64; 6] = [0.0, 3_600.0, 0.0, -90.0, 0.0, -86_400.0];
const WRONG_FOR: Duration = Duration::from_millis(1_500);

/// How long a fault waits for a connector that is at work.
const AT_WORK: Duration = Duration::from_secs(5);
const AGAIN: Duration = Duration::from_millis(200);
/// How much longer a node stays frozen while nobody has seen its edge at another one.
const LAST_LOOK: Duration = Duration::from_secs(3);

/// Time for a relay to find a node, and for the edge below to find the relay.
const IN_A_ROW: Duration = Duration::from_secs(2);
/// How long a relay stays at the edge that was cut off.
const DETOUR: Duration = Duration::from_millis(600);
/// How long a second edge may take to answer: less than a lease.
const SECOND_READY: Duration = Duration::from_secs(2);
/// How long history may take to end: a new leader first runs for as long as history lasts.
const HISTORY_ENDS: Duration = Duration::from_secs(25);

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProcessFault {
    /// The process is suspended.
    Pause,
    /// The process ends, and starts again.
    End,
    /// The host hears none of the others.
    Cut,
}

/// How an edge ends, and what it finds when it starts again.
struct End {
    /// Killed, and not asked to stop.
    is_killed: bool,
    /// Without the copy on its disk.
    forgets: bool,
}

pub(super) async fn edge(stage: &RunContext, harm: ProcessFault, lasts: Duration, luck: u64) -> Injection {
    let Some(victim) = pick(stage.cluster.edges(), luck) else { return Injection::none("there is no edge") };
    let off = WRONG_BY[chosen(luck / 64, WRONG_BY.len())];
    let clock = stage.cluster.clock(victim).filter(|_| off != 0.0);
    // If the clock cannot be set, the other fault happens all the same.
    let is_wrong = clock.is_some_and(|clock| clock.set(off).is_ok());
    let mut injected = match harm {
        ProcessFault::Pause => processes::pause(stage, victim, lasts.max(LONGER_THAN_A_LEASE)).await,
        ProcessFault::End => {
            let how = End { is_killed: (luck / 8).is_multiple_of(2), forgets: (luck / 16).is_multiple_of(3) };
            end(stage, victim, lasts, how).await
        }
        // One time in four it does not hear the others, but they hear it.
        ProcessFault::Cut => cut(stage, victim, lasts, !(luck / 8).is_multiple_of(4)).await,
    };
    if let Some(clock) = clock {
        stage.wait(WRONG_FOR).await;
        let is_right = clock.set(0.0).is_ok();
        let off = if is_wrong { off } else { 0.0 };
        injected.detail = json!({ "clock off by seconds": off, "right again": is_right, "else": injected.detail });
    }
    injected
}

/// Suspends the node that an edge follows. The fault has an effect if the edge goes on by another node meanwhile.
pub(super) async fn followed(stage: &RunContext, lasts: Duration, luck: u64) -> Injection {
    let followed: Vec<(usize, usize)> = stage.cluster.followed().await.into_iter().collect();
    let Some((edge, victim)) = followed.get(chosen(luck, followed.len())).copied() else {
        return Injection::none("no edge follows a node");
    };
    let mut node = stage.cluster.node(victim).lock().await;
    let ran = node.runs();
    node.pause();
    // One look at the end may fall into another fault, in which no node can say whom the edge follows.
    let moved = async {
        loop {
            match stage.cluster.followed().await.get(&edge) {
                Some(now) if *now != victim => return *now,
                _ => tokio::time::sleep(AGAIN).await,
            }
        }
    };
    let lasts = lasts.max(LONGER_THAN_A_LEASE);
    let (_, now) = tokio::join!(stage.wait(lasts), tokio::time::timeout(lasts + LAST_LOOK, moved));
    node.resume();
    let has_moved = now.is_ok();
    let now = now.as_ref().ok();
    let detail = json!({ "edge": edge, "then followed": now });
    Injection { nodes: vec![victim], effective: Some(ran && has_moved), detail }
}

/// Drops all packets between `host` and `others`.
fn isolate(network: &Network, host: usize, others: &[usize]) -> Result<(), SystemError> {
    network.cut(others, host)?;
    network.mute(host, others)
}

/// The result of a fault from those of its changes to the network.
fn of_changes(nodes: Vec<usize>, changes: Vec<Result<(), SystemError>>) -> Injection {
    let complaints: Vec<String> = changes.into_iter().filter_map(Result::err).map(|error| error.to_string()).collect();
    Injection { nodes, effective: Some(complaints.is_empty()), detail: json!({ "complaints": complaints }) }
}

/// Drives the relay from the nodes to the first edge, which was just cut off from them, and back. The edge that follows the
/// relay is cut off meanwhile, and is asked after a revocation that waited for all.
pub(super) async fn relay_move(stage: &RunContext, leader: usize, luck: u64) -> Injection {
    let Some(network) = stage.cluster.network() else { return Injection::none("no network of its own") };
    let first = stage.cluster.edges().start;
    let relay = first + 1;
    let lower = first + 2;
    let nodes: Vec<usize> = (1..=stage.cluster.size()).collect();
    let Some(mut revocation) = Revocation::prepare(stage).await else { return Injection::none("no write is accepted") };
    // Either of the two may follow the first edge by now.
    let mut changes = vec![network.reset(relay, &[first]), network.reset(lower, &[first])];
    stage.wait(IN_A_ROW).await;
    changes.push(isolate(network, first, &nodes));
    // The first edge must still have a lease when the relay arrives, and the lower one's must outlast it.
    stage.wait(Duration::from_millis(600 + luck % 900)).await;
    changes.push(isolate(network, lower, &[first, relay]));
    changes.push(network.reset(relay, &nodes));
    stage.wait(DETOUR).await;
    changes.push(network.reset(relay, &[first]));
    revocation.revoke(leader).await;
    revocation.ask(lower).await;
    changes.push(network.reset(relay, &[]));
    changes.push(network.reset(lower, &[]));
    changes.push(network.heal(first).map(drop));
    changes.push(network.heal(lower).map(drop));
    of_changes(vec![first, relay, lower], changes)
}

/// Cuts the first edge off, and starts a second one from a copy of its folder. The first is asked after a revocation that
/// waited for all.
pub(super) async fn edge_copy(stage: &RunContext, leader: usize) -> Injection {
    let Some(network) = stage.cluster.network() else { return Injection::none("no network of its own") };
    let victim = stage.cluster.edges().start;
    let edge = stage.cluster.node(victim).lock().await;
    let Some(mut revocation) = Revocation::prepare(stage).await else { return Injection::none("no write is accepted") };
    if let Err(error) = stage.cluster.copy_to_spare(edge.data()) {
        return Injection::none(&error.to_string());
    }
    let spare = match stage.cluster.start_spare_edge(leader, &edge) {
        Ok(spare) => spare,
        Err(error) => return Injection::none(&error.to_string()),
    };
    let nodes: Vec<usize> = (1..=stage.cluster.size()).collect();
    let mut changes = vec![isolate(network, victim, &nodes)];
    let client = spare.client(stage.cluster.lineage());
    let request = Request::Check { mode: Mode::Minimal, queries: vec![Relationship::of("document:d#view@user:u")] };
    let began = Instant::now();
    while began.elapsed() < SECOND_READY && !matches!(client.perform(&request, &[]).await, Outcome::Ok(_)) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    revocation.revoke(leader).await;
    revocation.ask(victim).await;
    changes.push(network.heal(victim).map(drop));
    of_changes(vec![victim], changes)
}

/// Keeps an edge suspended, or stopped with its copy, until history no longer has what it missed. A user is shut out meanwhile.
pub(super) async fn history_end(stage: &RunContext, luck: u64) -> Injection {
    let Some(victim) = pick(stage.cluster.edges(), luck) else { return Injection::none("there is no edge") };
    let mut edge = stage.cluster.node(victim).lock().await;
    let Some(mut revocation) = Revocation::prepare(stage).await else { return Injection::none("no write is accepted") };
    let is_stopped = (luck / 64).is_multiple_of(2);
    if is_stopped {
        edge.terminate();
    } else {
        edge.pause();
    }
    revocation.revoke(stage.cluster.leader().await.unwrap_or(1)).await;
    let missed = stage.cluster.statuses().await.iter().map(|(_, status)| status.applied).max().unwrap_or(u64::MAX);
    let began = Instant::now();
    let mut has_ended = false;
    while !has_ended && began.elapsed() < HISTORY_ENDS && !stage.stop.is_cancelled() {
        tokio::time::sleep(AGAIN).await;
        has_ended = stage.cluster.statuses().await.iter().any(|(_, status)| status.oldest > missed);
    }
    if is_stopped {
        edge.kill();
    }
    edge.resume();
    let is_back = edge.start().is_ok();
    drop(edge);
    for _ in 0..10 {
        stage.wait(AGAIN).await;
        revocation.ask(victim).await;
    }
    Injection { nodes: vec![victim], effective: Some(has_ended && is_back), detail: json!({ "stopped": is_stopped }) }
}

/// Hits the connector that is at work.
pub(super) async fn connector(stage: &RunContext, harm: ProcessFault, lasts: Duration) -> Injection {
    let Ok(victim) = tokio::time::timeout(AT_WORK, at_work(stage)).await else {
        return Injection::none("no connector is at work");
    };
    match harm {
        ProcessFault::Pause => processes::pause(stage, victim, lasts.max(LONGER_THAN_A_LEASE)).await,
        ProcessFault::End => processes::kill(stage, victim, lasts).await,
        ProcessFault::Cut => cut(stage, victim, lasts, true).await,
    }
}

/// Waits for a running connector that holds the source.
async fn at_work(stage: &RunContext) -> usize {
    loop {
        let holder = stage.cluster.stored().await.and_then(|stored| stored.holder);
        if let Some(holder) = holder.filter(|holder| stage.cluster.connectors().contains(holder))
            && stage.cluster.node(holder).lock().await.runs()
        {
            return holder;
        }
        tokio::time::sleep(AGAIN).await;
    }
}

fn chosen(luck: u64, of: usize) -> usize {
    usize::try_from(luck % of.max(1) as u64).unwrap_or_default()
}

fn pick(all: std::ops::Range<usize>, luck: u64) -> Option<usize> {
    all.clone().nth(chosen(luck, all.len()))
}

async fn end(stage: &RunContext, victim: usize, lasts: Duration, how: End) -> Injection {
    let mut edge = stage.cluster.node(victim).lock().await;
    let ran = edge.runs();
    if !how.is_killed {
        edge.terminate();
        let began = Instant::now();
        while edge.runs() && began.elapsed() < STOPPING {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    let in_time = !how.is_killed && !edge.runs();
    edge.kill();
    // There may be no copy yet.
    let forgot = how.forgets && std::fs::remove_dir_all(edge.data()).is_ok();
    stage.wait(lasts).await;
    let started = edge.start();
    let detail = json!({ "killed": how.is_killed, "stopped in time": in_time, "without its copy": forgot });
    Injection { nodes: vec![victim], effective: Some(ran && started.is_ok()), detail }
}

/// Drops what other hosts send to this one, and with `both_ways` also what it sends to them. Clients still reach it.
async fn cut(stage: &RunContext, victim: usize, lasts: Duration, both_ways: bool) -> Injection {
    let Some(network) = stage.cluster.network() else { return Injection::none("no network of its own") };
    let others: Vec<usize> = (1..stage.cluster.connectors().end).filter(|host| *host != victim).collect();
    let mut complaints: Vec<String> = Vec::new();
    complaints.extend(network.cut(&others, victim).err().map(|error| error.to_string()));
    if both_ways {
        complaints.extend(network.mute(victim, &others).err().map(|error| error.to_string()));
    }
    stage.wait(lasts.max(LONGER_THAN_A_LEASE)).await;
    // Retried once: a cut that stays would affect all that follows.
    let healed = network.heal(victim).or_else(|_| network.heal(victim));
    let packets = healed.as_ref().copied().unwrap_or_default();
    complaints.extend(healed.err().map(|error| error.to_string()));
    let detail = json!({ "both ways": both_ways, "packets dropped": packets, "complaints": complaints });
    Injection { nodes: vec![victim], effective: Some(packets > 0 && complaints.is_empty()), detail }
}
