//! Lists the errors that a well-formed request may get during the faults of a chaos run, and reports any other error as
//! a violation.

use super::floors::above;
use super::{Record, Verdict};
use crate::history::{Failure, FaultKind, FaultRecord, Floors, Mode, Operation, Outcome, Request, Workload};

/// Nothing was done, or the outcome is unknown, for lack of nodes, time or room. The last two are the harness's own.
const ANY: [&str; 5] = ["UNAVAILABLE", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED", "gave-up", "never-completed"];
/// Further reasons that a change may fail for.
const OF_CHANGES: [&str; 2] = ["OUTCOME_UNKNOWN", "SERIALIZATION_FAILURE"];
/// Codes without a reason, which only the connection to a node makes.
const OF_THE_WAY: [&str; 4] = ["Unavailable", "Cancelled", "DeadlineExceeded", "ResourceExhausted"];
/// Codes that a broken connection makes too, if the message says so.
const OF_A_BROKEN_WAY: [&str; 2] = ["Unknown", "Internal"];
const BROKEN: [&str; 5] = ["transport error", "h2 protocol error", "connection", "EOF", "body"];
/// The reason where a node reads a damaged block.
const OF_DAMAGE: &str = "INTERNAL";

/// Reports every unexpected failure of `operations`, which are of the record.
pub(super) fn unexpected(verdict: &mut Verdict, record: &Record, operations: &[Operation]) {
    let floors = all_floors(record);
    for operation in operations {
        if let Outcome::Fail(failure) | Outcome::Info(failure) = &operation.outcome
            && !is_expected(failure, operation, &floors)
            && !is_of_damage(failure, operation, record)
        {
            let asked = operation.request.name();
            let node = operation.node;
            let what = format!("node {node} answered a {asked} with {}: {}", failure.reason, failure.message);
            verdict.violation(&[operation.index], what);
        }
    }
}

/// Whether a node with damaged tables may have had a part in the failure: any node may pass a request on to it.
fn is_of_damage(failure: &Failure, operation: &Operation, record: &Record) -> bool {
    let meanwhile = |fault: &FaultRecord| fault.from <= operation.end && operation.start <= fault.until;
    failure.reason == OF_DAMAGE && record.faults.iter().any(|fault| fault.kind == FaultKind::Damage && meanwhile(fault))
}

/// One floor for each type that ever had any.
fn all_floors(record: &Record) -> Floors {
    let requests = record.operations.iter().map(|operation| &operation.request);
    let asked =
        requests.filter_map(|asked| if let Request::Floors { floors, .. } = asked { Some(floors) } else { None });
    asked.flatten().map(|(kind, floor)| (kind.clone(), *floor)).collect()
}

fn is_expected(failure: &Failure, operation: &Operation, floors: &Floors) -> bool {
    let reason = failure.reason.as_str();
    if is_common(failure) {
        return true;
    }
    match &operation.request {
        Request::Write(write) => match reason {
            Failure::PRECONDITION => !write.only_if.is_empty(),
            Failure::KEY_REUSED => write.idempotency_key.is_some(),
            Failure::EXPIRED => write.undoes.is_some(),
            _ => OF_CHANGES.contains(&reason),
        },
        // The check of versions answers whether this reason was right.
        Request::Schema { .. } => OF_CHANGES.contains(&reason) || reason == Failure::WRONG_STATE,
        Request::Version { .. } => OF_CHANGES.contains(&reason) || failure.is_of_versions(),
        Request::Floors { .. } | Request::Suspension { .. } => OF_CHANGES.contains(&reason),
        Request::Check { mode, .. }
        | Request::Pinned { mode, .. }
        | Request::List { mode, .. }
        | Request::Resources { mode, .. }
        | Request::Subjects { mode, .. }
        | Request::Expand { mode, .. } => match (reason, mode) {
            (Failure::EXPIRED, Mode::Exact(_)) => true,
            // History may have ended, and the node's clock may be behind.
            (Failure::EXPIRED | Failure::INVALID, Mode::Past(_)) => true,
            // The check of suspensions checks whether this refusal was right.
            (Failure::SUSPENDED, Mode::Exact(_)) => operation.workload == Workload::Suspension,
            // The later pages are of the first page's state, and another node may have no history.
            (Failure::EXPIRED, _) => operation.request.is_paged(),
            // The checks of versions and of floors answer whether these refusals were right.
            (Failure::UNKNOWN_VERSION, _) => matches!(operation.request, Request::Pinned { .. }),
            (Failure::BELOW_FLOOR, _) => above(floors, operation).is_some(),
            (_, _) => false,
        },
        Request::ContentCheck { .. } => false,
    }
}

/// Whether a failure may end a watch.
pub(super) fn is_expected_of_watch(failure: &Failure, record: &Record) -> bool {
    let had_damage = || record.faults.iter().any(|fault| fault.kind == FaultKind::Damage);
    is_common(failure) || failure.reason == Failure::EXPIRED || (failure.reason == OF_DAMAGE && had_damage())
}

fn is_common(failure: &Failure) -> bool {
    let reason = failure.reason.as_str();
    let broken = || BROKEN.iter().any(|words| failure.message.contains(words));
    ANY.contains(&reason) || OF_THE_WAY.contains(&reason) || (OF_A_BROKEN_WAY.contains(&reason) && broken())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::Property;
    use crate::history::{Relationship, Store, Token, VersionChange, Write};
    use crate::synthetic_record;

    #[test]
    fn only_errors_that_faults_explain_are_allowed() {
        let queries = || vec![Relationship::of("document:d#view@user:u")];
        let check = |mode| Request::Check { mode, queries: queries() };
        let exact = Mode::Exact(Token { index: 3, from: 1 });
        let pinned = || {
            let version = "9-a".to_owned();
            Request::Pinned { mode: Mode::Full, version, queries: queries() }
        };
        let schema = || Request::Schema { op: "s".to_owned(), version: 1 };
        let step = || Request::Version { op: "v".to_owned(), change: VersionChange::Step { share: 1 } };
        let list = |page| Request::List { mode: Mode::Minimal, kind: "seat".to_owned(), id: None, page };
        let write = |only_if: Vec<Relationship>, key: Option<&str>| {
            let idempotency_key = key.map(str::to_owned);
            Request::Write(Write { op: "w".to_owned(), only_if, updates: vec![], idempotency_key, undoes: None })
        };
        let cases = [
            (check(Mode::Full), "UNAVAILABLE", "", 0),
            (check(Mode::Full), "UNKNOWN_DEFINITION", "", 1),
            (check(Mode::Full), "INTERNAL", "connection", 1),
            (check(Mode::Full), "Internal", "h2 protocol error: broken", 0),
            (check(Mode::Full), "Internal", "oh", 1),
            (check(Mode::Full), Failure::EXPIRED, "", 1),
            (check(Mode::Full), Failure::NONSENSE, "two states", 1),
            (check(exact), Failure::EXPIRED, "", 0),
            (check(exact), Failure::BELOW_FLOOR, "", 1),
            (list(Some(1)), Failure::EXPIRED, "", 0),
            (list(None), Failure::EXPIRED, "", 1),
            (check(exact), "ZOOKIE_FROM_FUTURE", "", 1),
            (write(vec![], None), "OUTCOME_UNKNOWN", "", 0),
            (write(vec![], None), Failure::PRECONDITION, "", 1),
            (write(queries(), None), Failure::PRECONDITION, "", 0),
            (write(vec![], None), Failure::KEY_REUSED, "", 1),
            (write(vec![], Some("k")), Failure::KEY_REUSED, "", 0),
            (Request::ContentCheck { query: queries().remove(0) }, Failure::EXPIRED, "", 1),
            (check(Mode::Full), Failure::UNKNOWN_VERSION, "", 1),
            (pinned(), Failure::UNKNOWN_VERSION, "", 0),
            (pinned(), Failure::WRONG_STATE, "", 1),
            (schema(), Failure::WRONG_STATE, "", 0),
            (schema(), Failure::UNKNOWN_VERSION, "", 1),
            (step(), Failure::WRONG_STATE, "", 0),
            (write(vec![], None), Failure::WRONG_STATE, "", 1),
        ];
        for (request, reason, message, expected) in cases {
            let failure = Failure { reason: reason.to_owned(), message: message.to_owned() };
            let what = format!("{request:?}: {failure:?}");
            let workload = Workload::Exact;
            let outcome = Outcome::Fail(failure);
            let store = Store::Default;
            let index = 9;
            let process = 1;
            let node = 1;
            let start = 1;
            let end = 2;
            let operation = Operation { index, process, workload, node, store, start, end, request, outcome };
            let record = Record { operations: vec![operation], ..synthetic_record::clean(1, 1) };
            let mut verdict = Verdict::new(Property::Answers);
            unexpected(&mut verdict, &record, &record.operations);
            assert_eq!(verdict.violations, expected, "{what}");
        }
    }
}
