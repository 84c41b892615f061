//! Checks availability in a chaos run. After an idle time, every node must accept a write and answer a fully consistent
//! check, and every edge (sidecar) must answer a check. While a leader is slow, the other voters must go on serving
//! writes and fully consistent reads.

use std::collections::BTreeMap;

use super::{Property, Record, Verdict};
use crate::history::{FaultKind, FaultRecord, Mode, Operation, Workload};

/// Time limit for a node without faults: longer than an election between distant regions.
const SERVED_WITHIN_NS: u64 = 10_000_000_000;
/// The longest time for which a member of a healthy quorum may not serve.
const QUORUM_SERVES_WITHIN_NS: u64 = 20_000_000_000;

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Served);
    // Each query has its own name for each node and each time, and is repeated until it is answered.
    let mut asked: BTreeMap<(String, usize), Vec<&Operation>> = BTreeMap::new();
    let operations = record.operations.iter().chain(&record.edges);
    for operation in operations.filter(|operation| operation.workload == Workload::Idle) {
        asked.entry((query(operation), operation.node)).or_default().push(operation);
    }
    for ((query, node), attempts) in &asked {
        let begun = attempts.iter().map(|attempt| attempt.start).min().unwrap_or_default();
        let served = attempts.iter().filter(|attempt| attempt.answer().is_some()).map(|attempt| attempt.end).min();
        let operations: Vec<u64> = attempts.iter().map(|attempt| attempt.index).collect();
        verdict.expect(served.is_some_and(|served| served - begun <= SERVED_WITHIN_NS), &operations, || {
            let after =
                served.map_or("never".to_owned(), |served| format!("after {} ms", (served - begun) / 1_000_000));
            format!("node {node}, which nobody disturbed, served a {query} {after}")
        });
    }
    for fault in record.faults.iter().filter(|fault| fault.kind == FaultKind::SlowLeader) {
        if fault.effective == Some(true) && fault.is_alone(&record.faults) {
            check_healthy_quorum(record, fault, &mut verdict);
        }
    }
    verdict
}

fn check_healthy_quorum(record: &Record, fault: &FaultRecord, verdict: &mut Verdict) {
    let during = record.everywhere().filter(|operation| fault.from <= operation.start && operation.end <= fault.until);
    // When each voter served each kind of request. A voter that was never asked proves nothing.
    let mut served: BTreeMap<(usize, &str), Vec<u64>> = BTreeMap::new();
    for operation in during.filter(|it| it.node <= record.settings.voters && !fault.nodes.contains(&it.node)) {
        let what = match (operation.request.write(), operation.request.mode()) {
            (Some(_), _) => "write",
            (None, Some(Mode::Full)) => "fully consistent read",
            (None, _) => continue,
        };
        let times = served.entry((operation.node, what)).or_insert_with(|| vec![fault.from, fault.until]);
        times.extend(operation.answer().map(|_| operation.end));
    }
    for ((node, what), mut times) in served {
        times.sort_unstable();
        let gap = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
        verdict.expect(gap <= QUORUM_SERVES_WITHIN_NS, &[], || {
            let (second, ms) = (fault.from / 1_000_000_000, gap / 1_000_000);
            format!("beside the slow leader of second {second}, the healthy node {node} served no {what} for {ms} ms")
        });
    }
}

/// The query, with a name that no other query has.
fn query(operation: &Operation) -> String {
    let name = operation.request.write().map(|write| write.op.clone());
    let name = name.or_else(|| super::new_enemy::queries_of(&operation.request).first().map(|asked| asked.id.clone()));
    format!("{} {}", operation.request.name(), name.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::synthetic_record;

    #[test]
    fn a_healthy_voter_must_serve_beside_a_slow_leader() {
        let mut record = synthetic_record::clean(1, 10);
        let last = record.operations.iter().filter(|it| it.answer().is_some()).map(|it| it.end).max().unwrap();
        let (kind, effective) = (FaultKind::SlowLeader, Some(true));
        let fault = FaultRecord { kind, nodes: vec![1], from: 0, until: last, effective, ..record.faults[0].clone() };
        record.faults.clear();
        let before = check(&record).opportunities;
        record.faults = vec![fault];
        assert!(check(&record).opportunities > before);
        assert_eq!(check(&record).violations, 0);
        record.faults[0].until += QUORUM_SERVES_WITHIN_NS + 1;
        assert_eq!(check(&record).violations, check(&record).opportunities - before, "nobody serves any more");
        record.faults.push(FaultRecord { kind: FaultKind::Kill, ..record.faults[0].clone() });
        assert_eq!(check(&record).violations, 0, "there may be no healthy quorum");
    }
}
