//! Invariant: after a suspension (a block that denies one subject everything) was acknowledged as enforced, every node
//! denies the subject or gives no answer, in every consistency mode and for every snapshot, while the suspension lasts.
//! An unresponsive node that the write waited out (by a timeout) is exempt if its clock is more than 5% slower than
//! that of the waiting node.

use std::collections::BTreeMap;

use crate::history::{Op, OperationResult, Verdict};
use crate::model::Model;
use crate::suspensions::EnforcedSuspension;

/// `rates` has, for each node, the milliseconds that its monotonic clock advances in a true second.
pub fn broken(
    history: &[Op],
    enforced: &[EnforcedSuspension],
    model: &Model,
    rates: &BTreeMap<usize, u64>,
) -> Vec<String> {
    let mut broken = Vec::new();
    for op in history {
        let OperationResult::Check { query, found: Ok((_, Verdict::Allowed | Verdict::Conditional)), .. } = &op.did
        else {
            continue;
        };
        let subject = query.item().subject.object;
        let before = enforced.iter().filter(|it| it.subject == subject && it.answered < op.seen.begun);
        for suspension in before.filter(|it| rates[&it.node] * 100 <= rates[&op.seen.node] * 105) {
            if (suspension.index..=op.seen.highest).all(|index| model.suspended.has(&subject, index)) {
                broken.push(format!("let in after {suspension:?}: {op:?}"));
            }
        }
    }
    broken
}
