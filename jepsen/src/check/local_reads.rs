//! Checks linearizability in a run with local reads (fully consistent reads that a node answers under a read lease,
//! without asking the leader). The rules below replace the usual rule that indexes never contradict real time.
//!
//! A node with a read lease may lack what a weaker read has shown, and a check may name an index that such a node has not
//! applied yet. The *answers* are linearizable all the same, if:
//!
//! 1. a local read has an index no lower than that of any earlier write, or of any earlier fully consistent read that is no check;
//! 2. each linearizable check is also right for the lowest index of all linearizable reads that began after it had ended.
//!
//! Place each read at the lowest index of itself and of all those after it. By 2 its answer is right there, and by 1 that is
//! behind every earlier write. These places never go back, and later writes have higher indexes: so they give an order.
//!
//! A read on a node of another region, and a content check, keep the stricter rule: no lower than any earlier answer.

use serde::{Deserialize, Serialize};

use super::floors::{above, floors};
use super::{Record, Settings};
use crate::history::{Floor, Floors, Mode, Operation, Request};

/// The local reads of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalReads {
    /// The regions that had them at any time, counted from 1.
    pub regions: Vec<usize>,
    /// How many reads the nodes have reported as answered under a lease.
    pub reads_by_lease: u64,
    /// How often a node was seen to have lost a lease that it should have held.
    pub lost_leases: u64,
}

fn is_edge(settings: &Settings, node: usize) -> bool {
    node > settings.voters + settings.learners
}

fn is_check(request: &Request) -> bool {
    matches!(request, Request::Check { .. } | Request::Pinned { .. })
}

/// Whether `read` may have been answered under a lease. An edge passes such a read on to any node.
pub(super) fn may_be_local(settings: &Settings, read: &Operation) -> bool {
    let is_its_region = |region: &usize| (read.node - 1) % settings.regions.len().max(1) + 1 == *region;
    let may_hold =
        settings.local_reads.regions.iter().any(|region| is_edge(settings, read.node) || is_its_region(region));
    let is_raised = read.answer().and_then(|answer| answer.beside()).is_some_and(|beside| beside.raised.is_some());
    let asks_leader = matches!(read.request, Request::ContentCheck { .. });
    may_hold && !asks_leader && (read.request.mode() == Some(Mode::Full) || is_raised)
}

/// Whether the run has local reads, and every holder of a lease must have applied the index of this answer.
pub(super) fn is_stable(settings: &Settings, operation: &Operation) -> bool {
    let waits = operation.request.mode().is_none_or(|mode| mode == Mode::Full && !is_check(&operation.request));
    waits && !settings.local_reads.regions.is_empty() && !is_edge(settings, operation.node)
}

/// A linearizable check whose index is higher than that of a later linearizable read.
pub(super) struct EarlyAnswer<'a> {
    pub(super) check: &'a Operation,
    /// The lowest index of those reads, and the one that named it.
    pub(super) lowest: u64,
    pub(super) by: u64,
}

/// All such checks of one store, by `lowest`. None without local reads: then it is the later read that is wrong.
pub(super) fn early_answers(record: &Record) -> Vec<EarlyAnswer<'_>> {
    if record.settings.local_reads.regions.is_empty() {
        return Vec::new();
    }
    early_answers_under(record, floors(record))
}

/// The same for a part of a run with local reads, whose `floors` may have been set before that part.
pub(super) fn early_answers_under<'r>(record: &'r Record, floors: Option<&Floors>) -> Vec<EarlyAnswer<'r>> {
    let is_linearizable = |read: &&Operation| match read.request.mode() {
        Some(Mode::Full) => true,
        Some(Mode::Fresh(_) | Mode::Stale(_) | Mode::Lag(_) | Mode::Minimal) => {
            floors.and_then(|floors| above(floors, read)) == Some(Floor::Full)
        }
        Some(Mode::Exact(_) | Mode::Past(_)) | None => false,
    };
    let reads = || record.operations.iter().filter(is_linearizable);
    // Beginnings in order, each with the lowest index from there on and the operation that named it.
    let mut later: Vec<(u64, (u64, u64))> =
        reads().filter_map(|read| Some((read.start, (read.answered_at()?, read.index)))).collect();
    later.sort_unstable();
    let mut lowest = (u64::MAX, 0);
    for (_, named) in later.iter_mut().rev() {
        lowest = lowest.min(*named);
        *named = lowest;
    }
    let mut early = Vec::new();
    for check in reads().filter(|read| is_check(&read.request)) {
        let after = later.partition_point(|(start, _)| *start <= check.end);
        if let Some((_, (lowest, by))) = later.get(after).copied()
            && check.answered_at().is_some_and(|index| lowest < index)
        {
            early.push(EarlyAnswer { check, lowest, by });
        }
    }
    early.sort_by_key(|answer| answer.lowest);
    early
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::{Property, Validity, mutants_of, real_time_order, register, replay, verify};
    use crate::history::{
        Answer, Failure, LogEntry, Outcome, ReadMetadata, Relationship, Store, Update, Workload, Write,
    };
    use crate::synthetic_record;

    const OLD: &str = "register:r#value@value:old";
    const NEW: &str = "register:r#value@value:new";
    const OTHER: &str = "register:r#value@value:other";

    /// A read: its node, its kind, and the index of its answer. The register has one value from index 5, and another from 9.
    type Read = (usize, &'static str, u64);

    fn read((_, kind, index): Read) -> (Request, Answer) {
        let value = Relationship::of(if index < 9 { OLD } else { NEW });
        let beside = ReadMetadata::default();
        if kind == "list" {
            let answer = Answer::Listed { index: Some(index), beside, relationships: vec![value] };
            return (Request::list(Mode::Full, "register", Some("r")), answer);
        }
        let query = Relationship::of(if kind == "check of what stays" { OTHER } else { NEW });
        let answer = Answer::Decided { index, beside, allowed: vec![query == value] };
        let request = match kind {
            "content check" => Request::ContentCheck { query },
            "weak check" => Request::Check { mode: Mode::Minimal, queries: vec![query] },
            _ => Request::Check { mode: Mode::Full, queries: vec![query] },
        };
        (request, answer)
    }

    /// A record in which the reads follow each other, after the write of the new value. Nodes 2 and 3 may hold leases.
    fn record(is_acknowledged: bool, reads: &[Read]) -> Record {
        let [old, new] = [OLD, NEW].map(Relationship::of);
        let mut log = Vec::new();
        let mut steps = Vec::new();
        for (index, updates) in
            [(5, vec![Update::Touch(old.clone())]), (9, vec![Update::Delete(old), Update::Touch(new)])]
        {
            let op = format!("write {index}");
            log.push(LogEntry { index, op: Some(op.clone()), updates: updates.clone(), schema: false });
            let unknown = Outcome::Info(Failure { reason: "gave-up".to_owned(), message: String::new() });
            let outcome = if index == 5 || is_acknowledged { Outcome::Ok(Answer::written(index)) } else { unknown };
            let write = Write { op, only_if: vec![], updates, idempotency_key: None, undoes: None };
            steps.push((1, Request::Write(write), outcome));
        }
        log.insert(0, LogEntry { index: 2, op: None, updates: vec![], schema: true });
        steps.insert(0, (1, Request::Schema { op: "schema".to_owned(), version: 0 }, Outcome::Ok(Answer::written(2))));
        for one in reads {
            let (request, answer) = read(*one);
            steps.push((one.0, request, Outcome::Ok(answer)));
        }
        let operation = |(index, (node, request, outcome)): (u64, (usize, Request, Outcome))| {
            let (workload, store, start) = (Workload::Register, Store::Default, index * 10);
            Operation { index, process: index, workload, node, store, start, end: start + 1, request, outcome }
        };
        let operations = (1..).zip(steps).map(operation).collect();
        Record::new(synthetic_record::with_local_reads(1, 1).settings, operations, log)
    }

    fn breaks_real_time(record: &Record) -> bool {
        let verdicts = real_time_order::check(record).into_iter().chain(replay::check(record));
        verdicts.filter(|verdict| verdict.property == Property::RealTime).any(|verdict| verdict.violations > 0)
    }

    #[test]
    fn a_local_read_may_have_a_lower_index_if_answers_stay_linearizable() {
        // Whether the write is acknowledged; whether the indexes show a violation, and whether the search does.
        let cases: [(&str, bool, &[Read], [bool; 2]); 10] = [
            ("behind an acknowledged write", true, &[(2, "check", 8)], [true, true]),
            ("the same, with the right answer", true, &[(2, "check of what stays", 8)], [true, false]),
            ("behind a weaker read", false, &[(1, "weak check", 9), (2, "check", 8)], [false, false]),
            ("the same, without a lease", false, &[(2, "weak check", 9), (1, "check", 8)], [true, false]),
            ("the same, by a content check", false, &[(1, "weak check", 9), (2, "content check", 8)], [true, false]),
            ("behind an early answer", false, &[(1, "check of what stays", 9), (2, "list", 8)], [false, false]),
            ("behind a check that saw the write", false, &[(1, "check", 9), (2, "list", 8)], [true, true]),
            ("the same, later", false, &[(3, "check", 9), (1, "check", 10), (2, "check", 8)], [true, true]),
            ("behind a listing", false, &[(1, "list", 9), (2, "check", 8)], [true, true]),
            ("behind a content check", false, &[(1, "content check", 10), (2, "check", 9)], [true, false]),
        ];
        for (name, is_acknowledged, reads, expected) in cases {
            let mut record = record(is_acknowledged, reads);
            assert_eq!([breaks_real_time(&record), register::check(&record).violations > 0], expected, "{name}");
            record.settings.local_reads = LocalReads::default();
            assert!(breaks_real_time(&record), "{name}: without local reads, no index goes back");
        }
    }

    #[test]
    fn histories_of_local_reads_are_valid_only_with_local_reads_enabled() {
        let (mut early, mut invalid_without) = (0, 0);
        for seed in 0..40 {
            let mut record = synthetic_record::with_local_reads(seed, 60);
            let run_result = verify(&record);
            assert_eq!(run_result.valid, Validity::Valid, "seed {seed}: {:#?}", run_result.verdicts);
            early += early_answers(&record).len();
            record.settings.local_reads = LocalReads::default();
            invalid_without += usize::from(breaks_real_time(&record));
        }
        assert!(early >= 3 && invalid_without >= 10, "{early} early answers, {invalid_without} records");
    }

    #[test]
    fn checkers_reject_every_mutation_of_a_record_with_local_reads() {
        for seed in 1..4 {
            let record = synthetic_record::with_local_reads(seed, 12);
            for mutant in mutants_of(&record) {
                assert_eq!(verify(&mutant.tell(&record)).valid, Validity::Invalid, "seed {seed}: {mutant:?} passed");
            }
        }
    }
}
