//! Checks that writes take effect exactly once: an acknowledged change is in the log once, at the index that its answer
//! names; a change that definitely failed is not in the log; and the log has no change that no client requested.
//!
//! An acknowledged write that changed nothing is not in the log. `replay.rs` checks that it had nothing to change.

use super::timeline::changes;
use super::{Property, Record, Verdict};

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::ExactlyOnce);
    let changes = changes(record);
    // A cluster that has lost nearly everything tells no log, but its nodes still say where their logs end.
    if let Some(end) = record.settings.longest_log {
        for (change, index) in changes.values().filter_map(|change| Some((change, *change.acknowledged.last()?))) {
            verdict.expect(index <= end, &change.operations(), || {
                format!("{} was acknowledged at {index}, and no node has a log beyond {end}", change.op)
            });
        }
    }
    let Some(log) = record.known_log() else { return verdict };
    for change in changes.values() {
        let op = change.op;
        let operations = change.operations();
        verdict.expect(change.logged.len() <= 1, &operations, || format!("{op} is in the log at {:?}", change.logged));
        verdict.expect(change.acknowledged.len() <= 1, &operations, || {
            format!("{op} was acknowledged at {:?}", change.acknowledged)
        });
        if let (Some(acknowledged), [logged, ..]) = (change.acknowledged.first(), change.logged.as_slice()) {
            verdict.expect(acknowledged == logged, &operations, || {
                format!("{op} was acknowledged at {acknowledged} and stands at {logged}")
            });
        }
        if change.failed() {
            verdict.expect(change.logged.is_empty(), &operations, || {
                format!("{op} failed for certain and stands at {:?}", change.logged)
            });
        }
    }
    for entry in log {
        // An entry without a name is a schema, or a removal of expired relationships.
        let Some(op) = entry.op.as_deref() else {
            let is_nameless = entry.schema || entry.is_removal();
            verdict.expect(is_nameless, &[], || format!("the entry at {} names no operation", entry.index));
            continue;
        };
        verdict.expect(entry.is_of_source() || changes.contains_key(op), &[], || {
            format!("the entry at {} names {op}, which nobody asked for", entry.index)
        });
    }
    verdict
}
