//! Polls the processes of a chaos run (nodes, edge sidecars and connectors), and records applied indexes, hashes of the
//! applied state, resource usage, unexpected exits and panics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use crate::check::LocalReads;
use crate::cluster::{LeaseStatus, Node, NodeStatus};
use crate::history::{ChainSample, Incident, IncidentKind, ResourceUsage};
use crate::workload::RunContext;

/// Pause between two looks.
const EVERY: Duration = Duration::from_millis(300);
/// Time between two measurements of a node, in nanoseconds.
const MEASURED_EVERY_NS: u64 = 2_000_000_000;
/// The most endings that are kept; more say nothing new.
const KEPT: usize = 1_000;
const PANIC: &str = "panicked";
/// What an edge logs when it finds a difference to the cluster.
const DIFFERS: &str = "the edge differs from the cluster";

/// What was seen so far.
#[derive(Default)]
pub(crate) struct Monitor {
    chain: Mutex<Vec<ChainSample>>,
    watched: Mutex<ProcessStatus>,
}

#[derive(Default)]
struct ProcessStatus {
    endings: Vec<Incident>,
    footprints: Vec<ResourceUsage>,
    nodes: Vec<LastLook>,
    /// The nodes that were fenced when they last answered.
    fenced: BTreeSet<usize>,
    /// What each node last said of its read lease.
    leases: BTreeMap<usize, LeaseStatus>,
    reads_by_lease: u64,
    lost_leases: u64,
}

#[derive(Clone, Copy, Default)]
struct LastLook {
    time: u64,
    was_down: bool,
    /// How far the log was read.
    read: u64,
}

impl Monitor {
    /// Monitors until the load stops.
    pub(crate) async fn stand(&self, stage: &RunContext) {
        while !stage.stop.is_cancelled() {
            self.keep(stage, stage.cluster.statuses().await);
            self.look(stage);
            tokio::time::sleep(EVERY).await;
        }
    }

    /// Looks at every process, except during a fault of it.
    pub(crate) fn look(&self, stage: &RunContext) {
        let mut watched = self.watched.lock().expect("nothing panics while it holds what was watched");
        let connectors = stage.cluster.connectors();
        for number in 1..connectors.end {
            if let Ok(mut node) = stage.cluster.node(number).try_lock() {
                // A connector ends if another one is at work.
                watched.note(stage.recorder.now(), number, &mut node, connectors.contains(&number));
                if number <= stage.cluster.size() {
                    watched.measure(stage.recorder.now(), number, &node);
                }
            }
        }
    }

    /// Keeps the statuses that nodes report.
    pub(crate) fn keep(&self, stage: &RunContext, statuses: Vec<(usize, NodeStatus)>) {
        let time = stage.recorder.now();
        let mut watched = self.watched.lock().expect("nothing panics while it holds what was watched");
        for (number, status) in &statuses {
            watched.note_fence(time, *number, status.is_fenced);
            if let Some(lease) = status.local_reads {
                watched.note_lease(*number, lease);
            }
        }
        drop(watched);
        let samples = statuses.into_iter().map(|(node, status)| ChainSample {
            time,
            node,
            applied: status.applied,
            hash: status.hash,
            term: status.term,
            leads: status.leads,
            snapshot: status.snapshot,
            purged: status.purged,
        });
        self.chain.lock().expect("nothing panics while it holds the chains").extend(samples);
    }

    /// The hash chains so far.
    pub(crate) fn chain(&self) -> Vec<ChainSample> {
        self.chain.lock().expect("nothing panics while it holds the chains").clone()
    }

    /// The memory and the open files of nodes so far.
    pub(crate) fn footprints(&self) -> Vec<ResourceUsage> {
        self.watched.lock().expect("nothing panics while it holds what was watched").footprints.clone()
    }

    /// What was seen of the local reads of these regions so far.
    pub(crate) fn local_reads(&self, regions: Vec<usize>) -> LocalReads {
        let watched = self.watched.lock().expect("nothing panics while it holds what was watched");
        LocalReads { regions, reads_by_lease: watched.reads_by_lease, lost_leases: watched.lost_leases }
    }

    /// The ends, panics and differences so far.
    pub(crate) fn endings(&self) -> Vec<Incident> {
        self.watched.lock().expect("nothing panics while it holds what was watched").endings.clone()
    }
}

impl ProcessStatus {
    fn measure(&mut self, time: u64, number: usize, node: &Node) {
        let newest = self.footprints.iter().rev().take_while(|last| last.time + MEASURED_EVERY_NS > time);
        if newest.into_iter().any(|last| last.node == number) {
            return;
        }
        let seen = node.footprint().map(|(process, resident_kib, files)| ResourceUsage {
            time,
            node: number,
            process,
            resident_kib,
            files,
        });
        self.footprints.extend(seen);
    }

    fn note_lease(&mut self, number: usize, lease: LeaseStatus) {
        let last = self.leases.insert(number, lease).unwrap_or_default();
        // A new process counts from 0.
        self.reads_by_lease += lease.reads.checked_sub(last.reads).unwrap_or(lease.reads);
        self.lost_leases += u64::from(last.is_held && lease.is_missing);
    }

    fn note_fence(&mut self, time: u64, number: usize, is_fenced: bool) {
        if !is_fenced {
            self.fenced.remove(&number);
        } else if self.fenced.insert(number) && self.endings.len() < KEPT {
            let words = "its log says why".to_owned();
            self.endings.push(Incident { time, unobserved: 0, node: number, how: IncidentKind::Fenced, words });
        }
    }

    fn note(&mut self, time: u64, number: usize, node: &mut Node, may_end: bool) {
        if self.nodes.len() < number {
            self.nodes.resize(number, LastLook::default());
        }
        let LastLook { time: looked, was_down, read } = self.nodes[number - 1];
        let unobserved = time.saturating_sub(looked);
        let (said, read) = node.lines_after(read);
        let is_down = !node.runs() && !node.is_retired() && !may_end;
        self.nodes[number - 1] = LastLook { time, was_down: is_down, read };
        let told = |line: &str| {
            let signs = [(PANIC, IncidentKind::Panicked), (DIFFERS, IncidentKind::Differed)];
            signs.into_iter().find(|(sign, _)| line.contains(*sign)).map(|(_, how)| (how, line.to_owned()))
        };
        let stopped = (is_down && !was_down).then(|| (IncidentKind::Stopped, node.last_words()));
        for (how, words) in said.lines().filter_map(told).chain(stopped) {
            if self.endings.len() < KEPT {
                self.endings.push(Incident { time, unobserved, node: number, how, words });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_reads_are_added_up_over_processes_and_a_lease_is_lost_once() {
        let mut watched = ProcessStatus::default();
        for (is_held, reads) in [(false, 0), (true, 30), (true, 50), (false, 60), (false, 0), (true, 5)] {
            watched.note_lease(2, LeaseStatus { is_held, is_missing: !is_held, reads });
        }
        assert_eq!((watched.reads_by_lease, watched.lost_leases), (65, 1));
    }

    #[test]
    fn an_end_is_noted_once_and_so_is_each_panic() {
        let logs = std::env::temp_dir().join(format!("quorate-lookout-{}", std::process::id()));
        let mut node = Node::for_test(&logs);
        let mut watched = ProcessStatus::default();
        let seen = |watched: &ProcessStatus| watched.endings.iter().map(|ending| ending.how).collect::<Vec<_>>();
        watched.note(1, 2, &mut node, false);
        assert_eq!(seen(&watched), [IncidentKind::Stopped], "it never ran");
        std::fs::write(logs.join("log"), "fine\nthread 'x' panicked at y\n").unwrap();
        for time in 2..4 {
            watched.note(time, 2, &mut node, false);
            assert_eq!(seen(&watched), [IncidentKind::Stopped, IncidentKind::Panicked]);
        }
        std::fs::remove_dir_all(logs).unwrap();
    }

    #[test]
    fn processes_are_told_apart_by_their_starts_whatever_ids_they_get() {
        let logs = std::env::temp_dir().join(format!("quorate-starts-{}", std::process::id()));
        let mut node = Node::for_test(&logs);
        let mut watched = ProcessStatus::default();
        for (turn, restarts) in (0..).zip([true, false, true, true]) {
            if restarts {
                node.kill();
            }
            node.start().unwrap();
            watched.measure(turn * MEASURED_EVERY_NS, 1, &node);
        }
        assert_eq!(watched.footprints.iter().map(|footprint| footprint.process).collect::<Vec<_>>(), [1, 1, 2, 3]);
        std::fs::remove_dir_all(logs).unwrap();
    }
}
