//! Checks that the harm of each fault stayed contained. A fault records conditions that had to hold while it ran, such
//! as that a copy of a node serves nothing ([`Expectation`](crate::history::Expectation)). A failed condition is a
//! violation, unless it is one that a concurrent fault or a mix of binary versions excuses.

use super::{Property, Record, Verdict};

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Contained);
    for fault in &record.faults {
        let is_alone = fault.is_alone(&record.faults);
        for expectation in fault.expectations() {
            if !expectation.held && expectation.only_alone && !is_alone {
                verdict.undecided += 1;
                continue;
            }
            verdict.expect(expectation.held, &[], || {
                let second = fault.from / 1_000_000_000;
                let name = fault.kind.name();
                format!("{name} of {:?} in second {second}: this did not hold: {}", fault.nodes, expectation.what)
            });
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::history::{Expectation, FaultRecord};
    use crate::synthetic_record;

    #[test]
    fn a_concurrent_fault_excuses_only_expectations_marked_alone() {
        let mut record = synthetic_record::clean(1, 1);
        let expectations = [Expectation::always("one", false), Expectation::alone("another", false)];
        record.faults[0].detail = json!({ (FaultRecord::EXPECTATIONS): expectations });
        assert_eq!(check(&record).violations, 2);
        record.faults.push(FaultRecord { detail: Value::Null, ..record.faults[0].clone() });
        assert_eq!((check(&record).violations, check(&record).undecided), (1, 1));
    }
}
