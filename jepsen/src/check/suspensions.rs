//! Checks suspensions (blocks that deny one user everything) without relying on log indexes. Once a suspension is
//! acknowledged as enforced, no node and no edge (sidecar) may allow the user, in any kind of answer and at any
//! snapshot, until a request to resume the user begins.
//!
//! Each user is suspended once, and resumed at most once. `replay.rs` checks whether answers are right at their index.

use std::collections::{BTreeMap, BTreeSet};

use super::{Property, Record, Verdict};
use crate::history::{Answer, Failure, Operation, Outcome, Request, Workload};
use crate::oracle::members;

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Suspended);
    let of_kind = |wanted: bool| -> BTreeMap<&str, &Operation> {
        changes(record).filter(|(_, _, suspends)| *suspends == wanted).map(|(change, user, _)| (user, change)).collect()
    };
    let suspensions = of_kind(true);
    let resumptions = of_kind(false);
    for operation in record.operations.iter().chain(&record.edges) {
        let Some(user) = user_of(operation) else { continue };
        let suspension = suspensions.get(user).filter(|suspension| suspension.start < operation.end);
        let is_refused = matches!(&operation.outcome, Outcome::Fail(failure) if failure.reason == Failure::SUSPENDED);
        if is_refused && suspension.is_none() {
            verdict.violation(&[operation.index], format!("{user} is called suspended, and nobody had asked for that"));
        }
        let is_enforced = |suspension: &&&Operation| {
            suspension.end < operation.start
                && matches!(suspension.answer(), Some(Answer::Written { enforced: Some(true), .. }))
        };
        let Some(suspension) = suspension.filter(is_enforced) else { continue };
        let is_resumed = resumptions.get(user).is_some_and(|resumption| resumption.start < operation.end);
        if is_resumed || (operation.answer().is_none() && !is_refused) {
            continue;
        }
        let is_in = operation.answer().is_some_and(|answer| lets_in(&operation.request, answer, user));
        verdict.expect(!is_in, &[suspension.index, operation.index], || {
            let late = (operation.start - suspension.end) / 1_000_000;
            let asked = &operation.request;
            format!("{} lets {user} in, asked {late} ms after the suspension was enforced: {asked:?}", operation.node)
        });
    }
    verdict
}

/// All attempts to suspend or resume, each with its user, and whether it suspends.
pub(super) fn changes(record: &Record) -> impl Iterator<Item = (&Operation, &str, bool)> {
    record.operations.iter().filter_map(|operation| {
        let Request::Suspension { user, suspends } = &operation.request else { return None };
        Some((operation, user.as_str(), *suspends))
    })
}

/// The users for whom the indexes of the suspension are unknown: watches do not report suspensions.
pub(super) fn doubtful(record: &Record) -> BTreeSet<&str> {
    changes(record).filter(|(change, ..)| matches!(change.outcome, Outcome::Info(_))).map(|(_, user, _)| user).collect()
}

/// The user whom a read of the workload of suspensions is about. Each document is named after its user.
pub(super) fn user_of(operation: &Operation) -> Option<&str> {
    let user = match &operation.request {
        Request::Check { queries, .. } => &queries.first()?.id,
        Request::ContentCheck { query } => &query.id,
        Request::Resources { user: id, .. } | Request::Subjects { id, .. } | Request::Expand { id, .. } => id,
        Request::Write(_)
        | Request::Schema { .. }
        | Request::Version { .. }
        | Request::Floors { .. }
        | Request::Suspension { .. }
        | Request::Pinned { .. }
        | Request::List { .. } => return None,
    };
    (operation.workload == Workload::Suspension).then_some(user)
}

fn lets_in(request: &Request, answer: &Answer, user: &str) -> bool {
    match answer {
        // The first query is about the user.
        Answer::Decided { allowed, .. } => allowed.first() == Some(&true),
        Answer::Found { ids, .. } if matches!(request, Request::Resources { .. }) => !ids.is_empty(),
        Answer::Found { ids, .. } => ids.iter().any(|id| id == user),
        Answer::Expanded { tree, .. } => members(tree).contains(user),
        Answer::Written { .. } | Answer::Version { .. } | Answer::Listed { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Mode, ReadMetadata, Subject, Tree};
    use crate::synthetic_record;

    #[test]
    fn allowing_a_suspended_user_in_any_kind_of_answer_is_a_violation() {
        let record = synthetic_record::clean(1, 1);
        assert_eq!((check(&record).violations, check(&record).opportunities), (0, 3));
        let at = record.operations.iter().position(|operation| user_of(operation).is_some()).unwrap();
        let user = user_of(&record.operations[at]).unwrap().to_owned();
        let mode = Mode::Minimal;
        let text = str::to_owned;
        let beside = ReadMetadata::default;
        let kind = || text("document");
        let id = || user.clone();
        let permission = || text("view");
        let found = || Answer::Found { index: Some(1), beside: beside(), ids: vec![id()] };
        let tree =
            Tree::Leaf { kind: kind(), id: id(), relation: text("viewer"), subjects: vec![Subject::user(&user)] };
        for (request, answer) in [
            (
                record.operations[at].request.clone(),
                Answer::Decided { index: 1, beside: beside(), allowed: vec![true] },
            ),
            (Request::Resources { mode, kind: kind(), permission: permission(), user: id(), page: None }, found()),
            (Request::Subjects { mode, kind: kind(), id: id(), permission: permission() }, found()),
            (
                Request::Expand { mode, kind: kind(), id: id(), permission: permission() },
                Answer::Expanded { index: 1, beside: beside(), tree },
            ),
        ] {
            let mut record = record.clone();
            (record.operations[at].request, record.operations[at].outcome) = (request, Outcome::Ok(answer));
            assert_eq!(check(&record).violations, 1, "{:?}", record.operations[at]);
            for operation in &mut record.operations {
                if let Outcome::Ok(Answer::Written { enforced, .. }) = &mut operation.outcome {
                    *enforced = None;
                }
            }
            assert_eq!(check(&record).opportunities, 0, "a suspension that did not wait promises nothing");
        }
    }
}
