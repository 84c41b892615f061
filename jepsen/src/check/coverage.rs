//! Counts what a chaos run exercised (writes, checks, effective faults and so on), and reports each count that is below
//! its threshold. A run with such a shortfall has tested too little to count as valid.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::floors::floors;
use super::local_reads::early_answers_under;
use super::{Property, Record, Verdict};
use crate::history::{Answer, Failure, FaultKind, FaultRecord, Floors, Mode, Operation, Outcome, Request, Workload};

/// Something that was seen too rarely.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    /// What was counted.
    pub what: String,
    /// How often it was seen.
    pub seen: u64,
    /// How often it must have been.
    pub needed: u64,
}

const CHECKS: &str = "checks";
const LOOKUPS: &str = "lookups";
const CHAINS: &str = "chains";
const WAITS: &str = "waits";
const WRITES: &str = "writes";
const WATCH_ENTRIES: &str = "watch entries";
const REPLAYS: &str = "replays";
const RAISED: &str = "raised reads";
const FLOOR_CHANGES: &str = "changes of floors";
const ROLLOUTS: &str = "steps of rollouts";
const PINNED: &str = "checks by a version that was named";
const CONDITIONAL: &str = "conditional answers";
const REMOVALS: &str = "expired relationships that were removed";
const LATE_PACKETS: &str = "packets between regions";
const READS_BY_LEASE: &str = "reads under a lease";
const EARLY_ANSWERS: &str = "checks that a later read went back behind";
const LOST_LEASES: &str = "read leases that ran out";
const ELSEWHERE: &str = "answers in another store";
const BY_LEARNERS: &str = "answers of learners";
const BY_EDGES: &str = "answers of edges";
const ENFORCED: &str = "revocations that waited for every edge";
const OF_SOURCE: &str = "changes by rows of a source";
const REPEATED: &str = "rows that the source said again";
const UNDOS: &str = "writes that were taken back";
const PAST: &str = "answers about the past";
const HISTORY_ENDED: &str = "reads and watches whose history had ended";
const FAULTS: &str = "faults";
const PARTITIONS: &str = "partitions";
const MINORITY: &str = "partitions with the leader in the minority";

/// Counts of operations. A run adds to them in batches, so that it need not read its history again.
#[derive(Debug, Default)]
pub struct OperationCounts {
    by_name: BTreeMap<&'static str, u64>,
    chains: BTreeSet<u64>,
    /// The floors that the run set at its start.
    floors: Option<Floors>,
}

impl OperationCounts {
    /// Adds the operations of `record`. Misses an early answer that only a read in another batch shows.
    pub fn add(&mut self, record: &Record) {
        let mut add = |what: &'static str, more: u64| *self.by_name.entry(what).or_default() += more;
        for operation in record.everywhere() {
            if let Outcome::Ok(answer) = &operation.outcome {
                let (what, count) = kind_of(&operation.request);
                add(what, count);
                add(ELSEWHERE, u64::from(!operation.store.is_default()));
                let is_of_edge = operation.node > record.settings.voters + record.settings.learners;
                add(BY_EDGES, u64::from(is_of_edge));
                add(BY_LEARNERS, u64::from(operation.node > record.settings.voters && !is_of_edge));
                let is_enforced = matches!(answer, Answer::Written { enforced: Some(true), .. });
                add(ENFORCED, u64::from(is_enforced && operation.request.write().is_some()));
                add(REPLAYS, u64::from(matches!(answer, Answer::Written { replayed: true, .. })));
                add(RAISED, u64::from(answer.beside().is_some_and(|beside| beside.raised.is_some())));
                add(CONDITIONAL, answer.beside().map_or(0, |beside| beside.conditional.len() as u64));
                add(WAITS, u64::from(has_waited(operation, answer)));
                add(UNDOS, u64::from(operation.request.write().is_some_and(|write| write.undoes.is_some())));
                add(PAST, u64::from(matches!(operation.request.mode(), Some(Mode::Past(_)))));
                self.chains.extend(chain_of(operation));
            }
            let has_ended = matches!(&operation.outcome, Outcome::Fail(failure) if failure.reason == Failure::EXPIRED);
            add(HISTORY_ENDED, u64::from(has_ended));
        }
        if !record.settings.local_reads.regions.is_empty() {
            self.floors = self.floors.take().or_else(|| floors(record).cloned());
            add(EARLY_ANSWERS, early_answers_under(record, self.floors.as_ref()).len() as u64);
        }
    }

    /// The main counts, for a line of progress.
    pub fn summary(&self) -> String {
        [WRITES, CHECKS].map(|what| format!("{} {what}", self.by_name.get(what).unwrap_or(&0))).join(", ")
    }
}

/// All counts, by name.
pub(super) fn counts(record: &Record) -> BTreeMap<String, u64> {
    let mut operations = OperationCounts::default();
    operations.add(record);
    counts_with(&operations, record)
}

/// The counts of `operations`, and of everything in `record` other than operations.
fn counts_with(operations: &OperationCounts, record: &Record) -> BTreeMap<String, u64> {
    let all = [
        WRITES,
        CHECKS,
        LOOKUPS,
        CHAINS,
        WAITS,
        WATCH_ENTRIES,
        REPLAYS,
        RAISED,
        FLOOR_CHANGES,
        ROLLOUTS,
        PINNED,
        CONDITIONAL,
        REMOVALS,
        LATE_PACKETS,
        ELSEWHERE,
        BY_LEARNERS,
        BY_EDGES,
        ENFORCED,
        OF_SOURCE,
        REPEATED,
        UNDOS,
        PAST,
        HISTORY_ENDED,
        FAULTS,
        PARTITIONS,
        MINORITY,
    ];
    let mut counts: BTreeMap<String, u64> = all.map(|what| (what.to_owned(), 0)).into();
    let mut add = |what: &str, more: u64| *counts.entry(what.to_owned()).or_default() += more;
    for (what, count) in &operations.by_name {
        add(what, *count);
    }
    let of_watches = record.watches.iter().flat_map(|session| &session.failures);
    add(HISTORY_ENDED, of_watches.filter(|failure| failure.reason == Failure::EXPIRED).count() as u64);
    add(CHAINS, operations.chains.len() as u64);
    let removed = record.log.iter().filter(|entry| entry.is_removal());
    add(REMOVALS, removed.map(|entry| entry.updates.len() as u64).sum());
    let of_source = record.log.iter().filter(|entry| entry.is_of_source());
    add(OF_SOURCE, of_source.map(|entry| entry.updates.len() as u64).sum());
    let states: BTreeSet<u64> = record.rows.iter().map(|row| row.version).collect();
    add(REPEATED, (record.rows.len() - states.len()) as u64);
    add(LATE_PACKETS, record.settings.late_packets);
    let local_reads = &record.settings.local_reads;
    if !local_reads.regions.is_empty() {
        add(READS_BY_LEASE, local_reads.reads_by_lease);
        add(LOST_LEASES, local_reads.lost_leases);
    }
    let at_work = record.watches.iter().filter(|session| !session.whole);
    add(WATCH_ENTRIES, at_work.map(|session| session.entries.len() as u64).sum());
    let bit = |fault: &&FaultRecord| fault.effective == Some(true);
    for fault in record.faults.iter().filter(bit) {
        add(FAULTS, 1);
        add(&format!("fault {}", fault.kind.name()), 1);
        add(PARTITIONS, u64::from(fault.kind.is_partition()));
        let led_apart = fault.leader.is_some_and(|leader| fault.nodes.contains(&leader));
        add(MINORITY, u64::from(fault.kind.makes_minority() && led_apart));
    }
    counts
}

fn kind_of(request: &Request) -> (&'static str, u64) {
    match request {
        Request::Write(_) => (WRITES, 1),
        Request::Schema { .. } => ("schema changes", 1),
        Request::Version { change, .. } if change.is_of_rollout() => (ROLLOUTS, 1),
        Request::Version { .. } => ("versions that were kept, released or retired", 1),
        Request::Floors { .. } => (FLOOR_CHANGES, 1),
        Request::Suspension { .. } => ("suspensions and resumptions", 1),
        Request::Check { queries, .. } => (CHECKS, queries.len() as u64),
        Request::Pinned { queries, .. } => (PINNED, queries.len() as u64),
        Request::ContentCheck { .. } => ("content checks", 1),
        Request::List { .. } => ("listings", 1),
        Request::Resources { .. } | Request::Subjects { .. } | Request::Expand { .. } => (LOOKUPS, 1),
    }
}

/// Whether the node had not yet applied the request's zookie.
fn has_waited(operation: &Operation, answer: &Answer) -> bool {
    match operation.request.mode() {
        Some(Mode::Fresh(token) | Mode::Exact(token)) => answer.applied().is_some_and(|applied| applied < token.index),
        Some(Mode::Full | Mode::Stale(_) | Mode::Lag(_) | Mode::Minimal | Mode::Past(_)) | None => false,
    }
}

/// The chain of a new-enemy workload that it ends, named by the operation that its zookie is from.
fn chain_of(operation: &Operation) -> Option<u64> {
    let is_enemy = matches!(operation.workload, Workload::EnemyA | Workload::EnemyB);
    let token = if let Some(Mode::Fresh(token)) = operation.request.mode() { Some(token.from) } else { None };
    token.filter(|_| is_enemy)
}

impl Thresholds {
    /// What a run that goes on has too little of: `operations`, the faults and leases of `so_far`, or entries that its watchers got: `watched`.
    /// Packets, expirations and rows follow the clock, and are known only at the end.
    pub fn missing_so_far(&self, operations: &OperationCounts, so_far: &Record, watched: u64) -> Vec<Shortfall> {
        let known = Self { removals: 0, of_source: 0, late_packets: 0, ..self.clone() };
        let mut counts = counts_with(operations, so_far);
        counts.insert(WATCH_ENTRIES.to_owned(), watched);
        known.shortfalls(&counts, &[])
    }

    /// The same, without what only faults bring.
    pub fn without_faults(&self) -> Self {
        Self {
            by_kind: BTreeMap::new(),
            faults: 0,
            partitions: 0,
            leader_in_minority: 0,
            lost_leases: 0,
            ..self.clone()
        }
    }

    /// What was seen too rarely.
    pub(super) fn shortfalls(&self, counts: &BTreeMap<String, u64>, verdicts: &[Verdict]) -> Vec<Shortfall> {
        let mut wanted: Vec<(String, u64)> = [
            (WRITES, self.writes),
            (CHECKS, self.checks),
            (LOOKUPS, self.lookups),
            (CHAINS, self.chains),
            (WAITS, self.waits),
            (WATCH_ENTRIES, self.watch_entries),
            (REPLAYS, self.replays),
            (RAISED, self.raised),
            (FLOOR_CHANGES, self.floor_changes),
            (ROLLOUTS, self.rollouts),
            (PINNED, self.pinned),
            (CONDITIONAL, self.conditional),
            (REMOVALS, self.removals),
            (LATE_PACKETS, self.late_packets),
            (READS_BY_LEASE, self.reads_by_lease),
            (EARLY_ANSWERS, self.early_answers),
            (LOST_LEASES, self.lost_leases),
            (ELSEWHERE, self.elsewhere),
            (BY_LEARNERS, self.by_learners),
            (BY_EDGES, self.by_edges),
            (ENFORCED, self.enforced),
            (OF_SOURCE, self.of_source),
            (UNDOS, self.undos),
            (PAST, self.past),
            (FAULTS, self.faults),
            (PARTITIONS, self.partitions),
            (MINORITY, self.leader_in_minority),
        ]
        .map(|(what, needed)| (what.to_owned(), needed))
        .into();
        wanted.extend(self.by_kind.iter().map(|(kind, needed)| (format!("fault {}", kind.name()), *needed)));
        let seen = wanted.into_iter().map(|(what, needed)| {
            let seen = counts.get(&what).copied().unwrap_or_default();
            (what, seen, needed)
        });
        let opportunities = verdicts.iter().map(|verdict| {
            let is_of_edges = [Property::Enforced, Property::Edges].contains(&verdict.property);
            // Only faults give these an opportunity, and those are demanded by kind.
            let is_of_faults = [Property::Backups, Property::Contained].contains(&verdict.property);
            // A trail that lacks anything is a violation.
            let is_absent = is_of_faults
                || verdict.property == Property::Trail
                || (is_of_edges && self.by_edges == 0)
                || (verdict.property == Property::Sources && self.of_source == 0);
            let needed = if verdict.property == Property::Footprint {
                self.footprints
            } else if is_absent {
                0
            } else {
                self.opportunities
            };
            (format!("opportunities of {}", verdict.property.name()), verdict.opportunities, needed)
        });
        seen.chain(opportunities)
            .filter(|(_, seen, needed)| seen < needed)
            .map(|(what, seen, needed)| Shortfall { what, seen, needed })
            .collect()
    }
}

// What a run must have seen before "no violation" means anything: no test may pass because nothing happened.

/// The least that a run must have seen. Zero asks for nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Thresholds {
    /// Acknowledged writes.
    pub writes: u64,
    /// Decisions.
    pub checks: u64,
    /// Lookups and expansions.
    pub lookups: u64,
    /// Whole chains of the two new-enemy workloads: a reader got an answer.
    pub chains: u64,
    /// Reads whose node had not yet applied their zookie when they arrived.
    pub waits: u64,
    /// Entries that watchers received during the run.
    pub watch_entries: u64,
    /// Repetitions under an idempotency key that were answered.
    pub replays: u64,
    /// Reads that a floor raised.
    pub raised: u64,
    /// Changes of floors that were acknowledged.
    #[serde(default)]
    pub floor_changes: u64,
    /// Steps of rollouts that were acknowledged, the first and the last of each included.
    #[serde(default)]
    pub rollouts: u64,
    /// Decisions by a version that the request named.
    #[serde(default)]
    pub pinned: u64,
    /// Decisions that were conditional, because a value was missing.
    #[serde(default)]
    pub conditional: u64,
    /// Expired relationships that were removed.
    #[serde(default)]
    pub removals: u64,
    /// Packets between regions that were delayed.
    #[serde(default)]
    pub late_packets: u64,
    /// Reads that nodes answered under a lease.
    #[serde(default)]
    pub reads_by_lease: u64,
    /// Checks that were answered before their index was stable, as the lower index of a later read shows.
    #[serde(default)]
    pub early_answers: u64,
    /// Read leases that ended while their nodes should have held one.
    #[serde(default)]
    pub lost_leases: u64,
    /// Answers in the store beside the default one.
    #[serde(default)]
    pub elsewhere: u64,
    /// Answers of learners.
    pub by_learners: u64,
    /// Answers of edges. With 0, there need not be any edges.
    #[serde(default)]
    pub by_edges: u64,
    /// Revocations that were answered as enforced by every edge.
    #[serde(default)]
    pub enforced: u64,
    /// Changes that rows of a source made. With 0, there need not be any connectors.
    #[serde(default)]
    pub of_source: u64,
    /// Undos that were acknowledged.
    #[serde(default)]
    pub undos: u64,
    /// Answers about an earlier time.
    #[serde(default)]
    pub past: u64,
    /// Opportunities to break each property, except for the footprint, which only a long-lived node can show.
    pub opportunities: u64,
    /// Comparisons that show whether a node that stayed up for long grew.
    #[serde(default)]
    pub footprints: u64,
    /// Faults that had an effect, of all kinds.
    pub faults: u64,
    /// Partitions that had an effect, of all kinds.
    #[serde(default)]
    pub partitions: u64,
    /// Partitions that had an effect, with the leader in the minority.
    #[serde(default)]
    pub leader_in_minority: u64,
    /// Faults that had an effect, by kind.
    pub by_kind: BTreeMap<FaultKind, u64>,
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::history::FaultKind;
    use crate::synthetic_record::clean;

    fn fault(kind: FaultKind, nodes: &[usize], effective: Option<bool>) -> FaultRecord {
        FaultRecord {
            kind,
            nodes: nodes.to_vec(),
            leader: Some(1),
            from: 0,
            until: 1,
            effective,
            recovered_after: None,
            detail: Value::Null,
        }
    }

    #[test]
    fn counting_in_batches_gives_the_counts_of_the_whole_record() {
        let record = clean(1, 25);
        let operations: Vec<Operation> = record.everywhere().cloned().collect();
        let mut counted = OperationCounts::default();
        for batch in operations.chunks(3) {
            counted.add(&Record::new(record.settings.clone(), batch.to_vec(), Vec::new()).divided(Vec::new()));
        }
        let whole = counts(&record);
        assert!(whole[WRITES] > 0 && whole[CHECKS] > 0, "{whole:?}");
        assert_eq!(counts_with(&counted, &record), whole);
    }

    #[test]
    fn coverage_counts_only_faults_that_had_an_effect() {
        let mut record = clean(1, 5);
        record.faults = vec![
            fault(FaultKind::LeaderAlone, &[1], Some(true)),
            fault(FaultKind::LeaderAlone, &[1], Some(false)),
            fault(FaultKind::Split, &[2, 3], Some(true)),
            // The leader is heard by a majority, though by less than all.
            fault(FaultKind::Ring, &[1, 2, 3], Some(true)),
            fault(FaultKind::Install, &[2], None),
            fault(FaultKind::Delay, &[1], Some(true)),
        ];
        let counts = counts(&record);
        for (what, count) in
            [("faults", 4), (PARTITIONS, 3), (MINORITY, 1), ("fault leader-alone", 1), ("fault delay", 1)]
        {
            assert_eq!(counts[what], count, "{what}");
        }
        let demanded = Thresholds {
            partitions: 3,
            leader_in_minority: 2,
            by_kind: [(FaultKind::Install, 1), (FaultKind::Delay, 1)].into(),
            ..Thresholds::default()
        };
        let short: Vec<String> = demanded.shortfalls(&counts, &[]).into_iter().map(|short| short.what).collect();
        assert_eq!(short, [MINORITY, "fault install"]);
    }
}
