//! Checks that no node or edge (sidecar) panicked or exited unless the harness stopped it. Only a disk fault may end a
//! node, and only a start from an old copy of its data may get a node fenced (barred from voting and answering).
//! No fault excuses a wrong answer to a cluster key.

use super::{Property, Record, Verdict};
use crate::history::{FaultKind, Incident, IncidentKind};

/// How long after a fault of its disk a node may still end because of it.
const AFTERMATH_NS: u64 = 10_000_000_000;

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Processes);
    // Each sample is a node that was asked, and answered.
    verdict.opportunities = record.chain.len() as u64;
    for ending in record.settings.endings.iter().filter(|ending| !is_by_design(record, ending)) {
        let how = match ending.how {
            IncidentKind::Stopped => "ended by itself",
            IncidentKind::Panicked => "panicked",
            IncidentKind::Differed => "held something else than the cluster",
            IncidentKind::Fenced => "was fenced",
            IncidentKind::RejectedKey => "rejected a valid cluster key",
            IncidentKind::AcceptedRemovedKey => "accepted a removed cluster key",
        };
        let second = ending.time / 1_000_000_000;
        verdict.violation(&[], format!("node {} {how}, as seen in second {second}: {}", ending.node, ending.words));
    }
    verdict
}

fn is_by_design(record: &Record, ending: &Incident) -> bool {
    record.faults.iter().any(|fault| {
        let of_disk =
            matches!(fault.kind, FaultKind::DiskFull | FaultKind::Freeze | FaultKind::BitFlip | FaultKind::Damage);
        // Another fault of the node may follow at once, and hide the end for longer than the aftermath.
        let earliest = ending.time.saturating_sub(ending.unobserved);
        let meanwhile = fault.from <= ending.time && earliest <= fault.until.saturating_add(AFTERMATH_NS);
        let explains = match ending.how {
            IncidentKind::Stopped | IncidentKind::Panicked | IncidentKind::Differed => of_disk,
            IncidentKind::Fenced => fault.kind == FaultKind::OldImage,
            IncidentKind::RejectedKey | IncidentKind::AcceptedRemovedKey => false,
        };
        explains && meanwhile && fault.nodes.contains(&ending.node)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::history::FaultRecord;
    use crate::synthetic_record;

    #[test]
    fn only_harm_to_its_disk_excuses_a_node_that_ends() {
        let cases = [
            (FaultKind::DiskFull, 2, 20, IncidentKind::Stopped, 0),
            (FaultKind::Freeze, 2, 35, IncidentKind::Stopped, 0),
            (FaultKind::BitFlip, 2, 25, IncidentKind::Panicked, 0),
            (FaultKind::BitFlip, 2, 9, IncidentKind::Panicked, 1),
            (FaultKind::DiskFull, 2, 41, IncidentKind::Stopped, 1),
            (FaultKind::DiskFull, 1, 20, IncidentKind::Stopped, 1),
            (FaultKind::OldImage, 2, 20, IncidentKind::Fenced, 0),
            (FaultKind::OldImage, 2, 20, IncidentKind::Stopped, 1),
            (FaultKind::PowerCut, 2, 20, IncidentKind::Fenced, 1),
            (FaultKind::Pause, 2, 20, IncidentKind::Panicked, 1),
        ];
        for (kind, node, second, how, expected) in cases {
            let ns = |seconds: u64| seconds * 1_000_000_000;
            let mut record = synthetic_record::clean(1, 1);
            record.faults = vec![FaultRecord {
                kind,
                nodes: vec![2],
                leader: None,
                from: ns(10),
                until: ns(30),
                effective: Some(true),
                recovered_after: None,
                detail: Value::Null,
            }];
            let ending = Incident { time: ns(second), unobserved: 0, node, how, words: String::new() };
            record.settings.endings = vec![ending.clone()];
            assert_eq!(check(&record).violations, expected, "{kind:?} {node} {second} {how:?}");
            if second > 10 {
                record.settings.endings = vec![Incident { time: ns(second + 60), unobserved: ns(60), ..ending }];
                assert_eq!(check(&record).violations, expected, "seen late: {kind:?} {node} {second} {how:?}");
            }
        }
    }
}
