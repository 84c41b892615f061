//! Checks requests that pin (name) a schema version. Such a request must be answered while the version is released, and
//! refused otherwise. A release or retirement takes effect at one log index on all nodes, and once acknowledged it
//! applies to all later requests.

use std::collections::BTreeMap;

use super::timeline::FirstSeen;
use super::{Record, Verdict};
use crate::history::{Answer, Failure, Mode, Operation, Outcome, Request, VersionChange};

/// For each version, the changes that release or retire it, in order. One client makes all of them.
pub(super) struct Pins<'a>(BTreeMap<&'a str, Vec<&'a Operation>>);

impl<'a> Pins<'a> {
    pub(super) fn of(record: &'a Record) -> Self {
        let mut pins: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
        for operation in record.operations.iter().filter(|operation| !matches!(operation.outcome, Outcome::Fail(_))) {
            if let Some(VersionChange::Release { name } | VersionChange::Retire { name }) =
                operation.request.version_change()
            {
                pins.entry(name).or_default().push(operation);
            }
        }
        Self(pins)
    }

    fn changes(&self, name: &str) -> impl Iterator<Item = &'a Operation> {
        self.0.get(name).into_iter().flatten().copied()
    }

    /// Whether a version is released at an index. `None` where that depends on a change of unknown outcome.
    fn is_released(&self, name: &str, index: u64, known: &FirstSeen) -> Option<bool> {
        if self.changes(name).any(|change| change.answer().is_none() && known.allows(index, change.start)) {
            return None;
        }
        let made = self.changes(name).filter(|change| change.answered_at().is_some_and(|made_at| made_at <= index));
        Some(made.max_by_key(|change| change.answered_at()).is_some_and(is_release))
    }

    /// Whether a version is released from before an operation began until it ended.
    pub(super) fn is_released_for(&self, name: &str, operation: &Operation) -> bool {
        let begun = || self.changes(name).filter(|change| change.start < operation.end);
        let is_last = |last: &Operation| is_release(last) && last.end < operation.start;
        begun().all(|change| change.answer().is_some()) && begun().last().is_some_and(is_last)
    }
}

fn is_release(change: &Operation) -> bool {
    matches!(change.request.version_change(), Some(VersionChange::Release { .. }))
}

/// Checks which requests were answered and which were refused.
pub(super) fn verify(verdict: &mut Verdict, record: &Record, known: &FirstSeen) {
    let pins = Pins::of(record);
    let mut texts: BTreeMap<&str, usize> = BTreeMap::new();
    for operation in &record.operations {
        let here = &[operation.index];
        if let (Some(VersionChange::Keep { version }), Some(Answer::Version { name, .. })) =
            (operation.request.version_change(), operation.answer())
        {
            let first = *texts.entry(name).or_insert(*version);
            verdict
                .expect(first == *version, here, || format!("{name} is the name of version {first} and of {version}"));
        }
        let Some(name) = operation.request.named_version() else { continue };
        match (&operation.request, &operation.outcome) {
            (Request::Pinned { .. }, Outcome::Ok(answer)) => {
                let Some(index) = answer.index() else { continue };
                if let Some(is_released) = pins.is_released(name, index, known) {
                    verdict.expect(is_released, here, || {
                        format!("node {} answered by {name} at {index}, where no request may name it", operation.node)
                    });
                }
            }
            (_, Outcome::Fail(failure)) if failure.reason == Failure::UNKNOWN_VERSION => {
                let is_wrong = match operation.request.mode() {
                    Some(Mode::Exact(token)) => pins.is_released(name, token.index, known) == Some(true),
                    Some(
                        Mode::Full | Mode::Fresh(_) | Mode::Stale(_) | Mode::Lag(_) | Mode::Minimal | Mode::Past(_),
                    )
                    | None => pins.is_released_for(name, operation),
                };
                verdict.expect(!is_wrong, here, || {
                    let node = operation.node;
                    let asked = operation.request.name();
                    format!("node {node} refused a {asked} that names {name}, which was released all the while")
                });
            }
            (_, Outcome::Ok(_) | Outcome::Fail(_) | Outcome::Info(_)) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::Property;
    use crate::history::{ReadMetadata, Relationship, Store, Token, Workload};
    use crate::synthetic_record;

    /// Something that a client does in some second, for half a second.
    fn operation(second: u64, request: Request, outcome: Outcome) -> Operation {
        let start = second * 1_000;
        let end = second * 1_000 + 500;
        let workload = Workload::Schema;
        let store = Store::Default;
        Operation { index: second, process: second, workload, node: 1, store, start, end, request, outcome }
    }

    fn changed(second: u64, change: VersionChange, index: Option<u64>) -> Operation {
        let unknown = Outcome::Info(Failure { reason: "gave-up".to_owned(), message: String::new() });
        let name = "9-a".to_owned();
        let outcome = index.map_or(unknown, |index| Outcome::Ok(Answer::Version { index, name }));
        operation(second, Request::Version { op: format!("v{second}"), change }, outcome)
    }

    fn violations(operations: Vec<Operation>) -> u64 {
        let record = Record { operations, ..synthetic_record::clean(1, 1) };
        let mut verdict = Verdict::new(Property::Versions);
        verify(&mut verdict, &record, &FirstSeen::of(&record.operations));
        verdict.violations
    }

    fn asked(second: u64, mode: Mode, answered_at: Option<u64>) -> Operation {
        let queries = vec![Relationship::of("memo:m#see@user:r")];
        let refused = Failure { reason: Failure::UNKNOWN_VERSION.to_owned(), message: String::new() };
        let decided = |index| Answer::Decided { index, beside: ReadMetadata::default(), allowed: vec![true] };
        let outcome = answered_at.map_or(Outcome::Fail(refused), |index| Outcome::Ok(decided(index)));
        operation(second, Request::Pinned { mode, version: "9-a".to_owned(), queries }, outcome)
    }

    #[test]
    fn a_pinned_request_must_be_answered_exactly_while_its_version_is_released() {
        let name = || "9-a".to_owned();
        // Kept at 9, released from 20 on in the second second, retired from 40 on in the sixth.
        let changes = || {
            vec![
                changed(1, VersionChange::Keep { version: 1 }, Some(9)),
                changed(2, VersionChange::Release { name: name() }, Some(20)),
                changed(6, VersionChange::Retire { name: name() }, Some(40)),
            ]
        };
        let exact = |index| Mode::Exact(Token { index, from: 1 });
        for (second, mode, answered_at, expected) in [
            (4, Mode::Minimal, Some(20), 0),
            (4, Mode::Minimal, Some(30), 0),
            (4, Mode::Minimal, Some(19), 1),
            (4, Mode::Minimal, None, 1),
            (4, exact(19), None, 0),
            (4, exact(20), None, 1),
            // A node that is behind may still be before the end.
            (8, Mode::Minimal, Some(39), 0),
            (8, Mode::Minimal, Some(40), 1),
            (8, Mode::Minimal, None, 0),
            (8, exact(39), None, 1),
            // While it is released, or retired, both can be right.
            (2, Mode::Full, None, 0),
            (6, Mode::Full, None, 0),
        ] {
            let operations = [changes(), vec![asked(second, mode, answered_at)]].concat();
            assert_eq!(violations(operations), expected, "{second} {mode:?} {answered_at:?}");
        }
    }

    #[test]
    fn a_retirement_of_unknown_outcome_excuses_only_later_refusals() {
        let name = || "9-a".to_owned();
        let changes = || {
            vec![
                changed(1, VersionChange::Release { name: name() }, Some(20)),
                // Somebody was answered with 30 before the other change was sent.
                asked(2, Mode::Minimal, Some(30)),
                changed(5, VersionChange::Retire { name: name() }, None),
            ]
        };
        for (second, mode, answered_at, expected) in [
            (7, Mode::Minimal, Some(50), 0),
            (7, Mode::Minimal, None, 0),
            (7, Mode::Exact(Token { index: 30, from: 2 }), None, 1),
            (7, Mode::Exact(Token { index: 31, from: 2 }), None, 0),
            (3, Mode::Minimal, None, 1),
        ] {
            let operations = [changes(), vec![asked(second, mode, answered_at)]].concat();
            assert_eq!(violations(operations), expected, "{second} {mode:?} {answered_at:?}");
        }
    }

    #[test]
    fn one_version_name_for_two_schemas_is_a_violation() {
        let kept = |second, version| changed(second, VersionChange::Keep { version }, Some(second));
        assert_eq!(violations(vec![kept(1, 2), kept(2, 2)]), 0);
        assert_eq!(violations(vec![kept(1, 2), kept(2, 3)]), 1);
    }
}
