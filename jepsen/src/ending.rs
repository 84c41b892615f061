//! The end of a chaos run: after the last fault, waits for the cluster to settle, queries every node once more, and reads the
//! logs. If a node takes no part in that, the logs are those of the other nodes.

use std::time::Duration;

use crate::cluster::NodeStatus;
use crate::history::{LogEntry, Store, Trail};
use crate::monitor::Monitor;
use crate::workload::{self, RunContext, tell_whole_log};

/// What is known of the cluster's final state.
pub(crate) struct Ending {
    /// `None` if no node has told the whole log.
    pub(crate) logs: Option<Logs>,
    /// The last index in the longest log of any node, if all nodes have reported theirs.
    pub(crate) longest_log: Option<u64>,
    /// What has failed. Without any failure, the final state is known on every node.
    pub(crate) failures: Vec<String>,
}

/// The logs of both stores, and at the end of a run the trails of the nodes.
#[derive(Default)]
pub(crate) struct Logs {
    pub(crate) here: Vec<LogEntry>,
    pub(crate) elsewhere: Vec<LogEntry>,
    pub(crate) trails: Vec<Trail>,
}

impl Logs {
    pub(crate) async fn told(stage: &RunContext, node: usize, through: u64) -> Result<Self, String> {
        let log_of = |store| tell_whole_log(stage, store, node, through);
        let (here, elsewhere) = tokio::try_join!(log_of(Store::Default), log_of(Store::Tenant))?;
        Ok(Self { here, elsewhere, trails: Vec::new() })
    }
}

/// Finds out as much as the cluster still tells. No client may be at work.
pub(crate) async fn find(stage: &RunContext, lookout: &Monitor, idle: Duration) -> Ending {
    let mut failures = Vec::new();
    let mut settled = query_all_nodes(stage, lookout, idle).await;
    if let Err(why) = settled {
        eprintln!("{why}\nlooking for a quorum that can tell the log");
        failures.push(why);
        settled = stage.cluster.settled_quorum().await.map_err(|error| error.to_string());
    }
    let logs = match settled {
        Ok(statuses) => read_logs(stage, &statuses, &mut failures).await,
        Err(why) => {
            failures.push(why);
            None
        }
    };
    let statuses = stage.cluster.statuses().await;
    let ends = statuses.iter().map(|(_, status)| status.last_logged.max(status.applied));
    let longest_log = ends.max().filter(|_| statuses.len() == stage.cluster.size());
    Ending { logs, longest_log, failures }
}

/// Waits until all nodes serve and agree, and nothing expired is left. Returns their statuses.
async fn query_all_nodes(
    stage: &RunContext,
    lookout: &Monitor,
    idle: Duration,
) -> Result<Vec<(usize, NodeStatus)>, String> {
    // Before nodes that ended are started again.
    lookout.look(stage);
    let mut all_run = Ok(());
    for number in 1..=stage.cluster.size() {
        let mut node = stage.cluster.node(number).lock().await;
        if !node.runs() {
            node.kill();
            all_run = all_run.and(node.start().map_err(|error| format!("node {number} does not start: {error}")));
        }
    }
    all_run?;
    at_rest(stage).await?;
    workload::idle(stage, 1, idle).await;
    workload::last_pass(stage).await?;
    let statuses = at_rest(stage).await?;
    lookout.keep(stage, statuses.clone());
    workload::audit(stage).await?;
    Ok(statuses)
}

/// The statuses of all nodes, once they have applied the same index.
async fn at_rest(stage: &RunContext) -> Result<Vec<(usize, NodeStatus)>, String> {
    let cluster = &stage.cluster;
    let error = match cluster.settled().await {
        Ok(statuses) => return Ok(statuses),
        Err(error) => error,
    };
    let mut words = format!("the cluster does not come to rest: {error}");
    for number in 1..=cluster.size() {
        let mut node = cluster.node(number).lock().await;
        if !node.runs() {
            words.push_str(&format!("\nnode {number} ended by itself:\n{}", node.last_words()));
        }
    }
    Err(words)
}

/// Asks each of the `settled` nodes for its logs, which the checker of watches compares. Returns the first logs that are whole.
async fn read_logs(stage: &RunContext, settled: &[(usize, NodeStatus)], failures: &mut Vec<String>) -> Option<Logs> {
    let through = settled.first()?.1.applied;
    let nodes: Vec<usize> = settled.iter().map(|(node, _)| *node).collect();
    let mut logs = None;
    for node in &nodes {
        match Logs::told(stage, *node, through).await {
            Ok(told) => logs = logs.or(Some(told)),
            Err(why) => failures.push(why),
        }
    }
    let mut logs = logs?;
    let entries = logs.here.iter().chain(&logs.elsewhere).map(|entry| entry.index);
    let newest = entries.filter(|index| *index <= through).max().unwrap_or_default();
    match stage.cluster.trails(&nodes, newest, through).await {
        Ok(trails) => logs.trails = trails,
        Err(error) => failures.push(format!("a trail cannot be read: {error}")),
    }
    Some(logs)
}
