//! Checks point-in-time reads: the answer must include every write of its object that ended before the requested time,
//! and no write that began after that time. `replay.rs` checks whether the answer is right at its log index.

use std::collections::BTreeMap;

use super::clocks::Clocks;
use super::new_enemy::queries_of;
use super::{Property, Record, Verdict};
use crate::history::{Mode, Operation, Update, Workload};

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Exact);
    let clocks = Clocks::of(record);
    let of_workload = || record.operations.iter().filter(|operation| operation.workload == Workload::Attribute);
    let has_changed_something = |index: &u64| record.log.binary_search_by_key(index, |entry| entry.index).is_ok();
    // The first update of each write is of its object.
    let mut writes: BTreeMap<&str, Vec<(&Operation, u64)>> = BTreeMap::new();
    for operation in of_workload() {
        let first = operation.request.write().and_then(|write| write.updates.first());
        let index = operation.answered_at().filter(has_changed_something);
        if let (Some(Update::Touch(changed) | Update::Delete(changed)), Some(index)) = (first, index) {
            writes.entry(&changed.id).or_default().push((operation, index));
        }
    }
    for read in of_workload() {
        let (Some(Mode::Past(time)), Some(index)) = (read.request.mode(), read.answered_at()) else { continue };
        let of_object = queries_of(&read.request).first().and_then(|query| writes.get(query.id.as_str()));
        for (write, written) in of_object.into_iter().flatten() {
            let (earliest, latest) = clocks.between(write.start, write.end);
            let operations = [write.index, read.index];
            if latest < time {
                verdict.expect(index >= *written, &operations, || {
                    format!("asked about {time}, answered at {index}, and {written} was written by {latest}")
                });
            }
            // A clock that returns from the past jumps ahead, which the log's time need not follow.
            if earliest > time && !clocks.were_behind(write.end) {
                verdict.expect(index < *written, &operations, || {
                    format!("asked about {time}, answered at {index}, and {written} was written after {earliest}")
                });
            }
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Answer, LogEntry, Outcome, ReadMetadata, Relationship, Request, Store, Write};
    use crate::synthetic_record;

    #[test]
    fn a_point_in_time_read_must_include_exactly_the_earlier_writes() {
        let mut record = synthetic_record::clean(1, 1);
        let operation = |second: u64, request, answer| Operation {
            index: second,
            process: 1,
            workload: Workload::Attribute,
            node: 1,
            store: Store::Default,
            start: second * 1_000_000_000,
            end: second * 1_000_000_000 + 1,
            request,
            outcome: Outcome::Ok(answer),
        };
        let reader = Relationship::of("record:r#reader@user:u");
        let updates = vec![Update::Touch(reader.clone())];
        record.log = vec![LogEntry { index: 10, op: Some("w".to_owned()), updates: updates.clone(), schema: false }];
        let write = Write { op: "w".to_owned(), only_if: vec![], updates, idempotency_key: None, undoes: None };
        for (second, index, violations) in [(1, 9, 0), (1, 10, 1), (2, 9, 0), (2, 10, 0), (3, 9, 1), (3, 10, 0)] {
            let mode = Mode::Past(record.settings.begun_ms + second * 1_000);
            let answer = Answer::Decided { index, beside: ReadMetadata::default(), allowed: vec![true] };
            record.operations = vec![
                operation(2, Request::Write(write.clone()), Answer::written(10)),
                operation(5, Request::Check { mode, queries: vec![reader.clone()] }, answer),
            ];
            assert_eq!(check(&record).violations, violations, "second {second}, index {index}");
        }
    }
}
