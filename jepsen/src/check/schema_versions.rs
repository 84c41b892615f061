//! Tracks, during the replay of the log, which schema version applies to which subjects or resources. A rollout (a
//! canary release) gives a share of them a second version. A "turn" is a change of the active schema or of a rollout.
//!
//! The log does not name the request behind a schema change. So an entry is the change acknowledged at its index, or
//! else a change with unknown outcome. Each unknown change explains one entry, and no entry that was known before the
//! change was sent. All possible results are kept until an acknowledged change decides between them.

use std::collections::{BTreeMap, BTreeSet};

use super::timeline::{Change, FirstSeen};
use crate::history::{Answer, Request, VersionChange};
use crate::oracle::{ActiveSchemas, Rollout, VERSIONS};

/// The schema versions that may apply at the current index of the replay.
pub(super) struct Schemas<'a> {
    /// More than one only if changes have unknown outcomes; none before the first schema, and after a contradiction.
    pub(super) active_schemas: BTreeSet<ActiveSchemas>,
    /// Versions by the names that the cluster gave them.
    names: BTreeMap<&'a str, usize>,
    acknowledged: BTreeMap<u64, Turn<'a>>,
    /// Changes of unknown outcome: when each was sent, its name, and what it does.
    unknown: Vec<(u64, &'a str, Turn<'a>)>,
    /// Those of them that are known to be in the log.
    used: BTreeSet<&'a str>,
    /// How many entries they explain.
    explained: usize,
    /// Index of the last entry.
    entered: u64,
}

/// A change of the active schema, or of a rollout.
#[derive(Debug, Clone, Copy)]
pub(super) enum Turn<'a> {
    /// This version is active for everybody.
    Schema(usize),
    /// A change of a rollout, with the version that the answer named, if there was an answer.
    Rollout(&'a VersionChange, Option<&'a str>),
}

/// Why an entry is impossible.
pub(super) enum Wrong {
    /// Nobody asked for it.
    Unasked,
    /// The change that was acknowledged there was impossible.
    Impossible(String),
}

impl<'a> Schemas<'a> {
    pub(super) fn of(changes: impl Iterator<Item = &'a Change<'a>>) -> Self {
        let active_schemas = BTreeSet::new();
        let used = BTreeSet::new();
        let names = BTreeMap::new();
        let acknowledged = BTreeMap::new();
        let mut schemas =
            Self { active_schemas, names, acknowledged, unknown: Vec::new(), used, explained: 0, entered: 0 };
        for change in changes {
            schemas.names.extend(kept_as(change));
            let Some(turn) = turn_of(change) else { continue };
            schemas.acknowledged.extend(change.acknowledged.iter().map(|index| (*index, turn)));
            if change.acknowledged.is_empty() && !change.failed() {
                schemas.unknown.push((change.start(), change.op, turn));
            }
        }
        schemas
    }

    /// The version with this name in the cluster.
    pub(super) fn named(&self, name: &str) -> Option<usize> {
        self.names.get(name).copied()
    }

    /// Applies an entry of the log that changes the active schema or a rollout.
    pub(super) fn enter(&mut self, index: u64, known: &FirstSeen) -> Result<(), Wrong> {
        self.entered = index;
        if let Some(turn) = self.acknowledged.get(&index).copied() {
            let made = self.made_by(turn);
            let is_possible = !made.is_empty() || self.active_schemas.is_empty();
            let before = std::mem::replace(&mut self.active_schemas, made);
            return if is_possible { Ok(()) } else { Err(Wrong::Impossible(format!("{turn:?}, after {before:?}"))) };
        }
        let begun: Vec<_> = self.unknown.iter().filter(|(sent, ..)| known.allows(index, *sent)).copied().collect();
        if begun.len() <= self.explained {
            return Err(Wrong::Unasked);
        }
        self.explained += 1;
        let left = begun.into_iter().filter(|(_, op, _)| !self.used.contains(op));
        let able: Vec<_> =
            left.map(|(_, op, turn)| (op, self.made_by(turn))).filter(|(_, made)| !made.is_empty()).collect();
        if able.is_empty() && !self.active_schemas.is_empty() {
            return Err(Wrong::Unasked);
        }
        if let [(op, _)] = able.as_slice() {
            self.used.insert(op);
        }
        self.active_schemas = able.into_iter().flat_map(|(_, made)| made).collect();
        Ok(())
    }

    /// Applies a change that was acknowledged at `index` and that the log does not name. Returns whether that is right:
    /// the log has a nameless entry there, or the schema was in force already.
    pub(super) fn acknowledge(&mut self, index: u64, turn: Turn) -> bool {
        if self.entered == index {
            return true;
        }
        let held = match turn {
            Turn::Schema(version) => self.active_schemas.contains(&ActiveSchemas::alone(version)),
            Turn::Rollout(..) => false,
        };
        self.active_schemas = self.made_by(turn);
        held
    }

    /// All possible results of a change.
    fn made_by(&self, turn: Turn) -> BTreeSet<ActiveSchemas> {
        match turn {
            Turn::Schema(version) if self.active_schemas.is_empty() => BTreeSet::from([ActiveSchemas::alone(version)]),
            Turn::Schema(_) | Turn::Rollout(..) => {
                self.active_schemas.iter().filter_map(|active_schemas| turn.make(active_schemas, &self.names)).collect()
            }
        }
    }

    /// Whether a change may be refused because of a rollout, or because there is none.
    pub(super) fn may_refuse(&self, request: &Request) -> bool {
        let is_right = |ActiveSchemas { rollout, .. }: &ActiveSchemas| match request {
            Request::Schema { .. } | Request::Version { change: VersionChange::Start { .. }, .. } => rollout.is_some(),
            Request::Version { change: VersionChange::Retire { name }, .. } => {
                rollout.as_ref().is_some_and(|rollout| rollout.name == *name)
            }
            Request::Version { change, .. } => change.is_of_rollout() && rollout.is_none(),
            Request::Write(_)
            | Request::Floors { .. }
            | Request::Suspension { .. }
            | Request::Check { .. }
            | Request::Pinned { .. }
            | Request::ContentCheck { .. }
            | Request::List { .. }
            | Request::Resources { .. }
            | Request::Subjects { .. }
            | Request::Expand { .. } => false,
        };
        self.active_schemas.is_empty() || self.active_schemas.iter().any(is_right)
    }
}

impl Turn<'_> {
    /// The result of this change on `active_schemas`; `None` if it is impossible.
    fn make(self, active_schemas: &ActiveSchemas, names: &BTreeMap<&str, usize>) -> Option<ActiveSchemas> {
        let in_force = active_schemas.in_force;
        let (change, named) = match self {
            Self::Schema(version) => return active_schemas.rollout.is_none().then(|| ActiveSchemas::alone(version)),
            Self::Rollout(change, named) => (change, named),
        };
        let under_way =
            || active_schemas.rollout.clone().filter(|rollout| named.is_none_or(|named| named == rollout.name));
        match change {
            VersionChange::Start { name, by, share } => {
                let version = *names.get(name.as_str())?;
                let rollout = Rollout { name: name.clone(), version, by: *by, share: *share };
                active_schemas.rollout.is_none().then_some(ActiveSchemas { in_force, rollout: Some(rollout) })
            }
            VersionChange::Step { share } => {
                Some(ActiveSchemas { in_force, rollout: Some(Rollout { share: *share, ..under_way()? }) })
            }
            VersionChange::Finish => Some(ActiveSchemas::alone(under_way()?.version)),
            VersionChange::Back => under_way().map(|_| ActiveSchemas::alone(in_force)),
            VersionChange::Keep { .. } | VersionChange::Release { .. } | VersionChange::Retire { .. } => None,
        }
    }
}

/// How a request changes the active schema or a rollout, if it does.
pub(super) fn turn_of<'a>(change: &Change<'a>) -> Option<Turn<'a>> {
    if let Some(version) = change.attempts.iter().find_map(|attempt| attempt.request.schema_version()) {
        return Some(Turn::Schema(version % VERSIONS));
    }
    let made = change.attempts.iter().find_map(|attempt| attempt.request.version_change())?;
    made.is_of_rollout().then(|| Turn::Rollout(made, named_by(change)))
}

/// The name that the cluster gave to a version that it keeps, and that version.
fn kept_as<'a>(change: &Change<'a>) -> Option<(&'a str, usize)> {
    let made = change.attempts.iter().find_map(|attempt| attempt.request.version_change())?;
    if let VersionChange::Keep { version } = made { Some((named_by(change)?, version % VERSIONS)) } else { None }
}

/// The version that the answer to a change names.
fn named_by<'a>(change: &Change<'a>) -> Option<&'a str> {
    let name = |answer: &'a Answer| if let Answer::Version { name, .. } = answer { Some(name.as_str()) } else { None };
    change.attempts.iter().filter_map(|attempt| attempt.answer()).find_map(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::{Property, Record, replay};
    use crate::history::{
        Failure, LogEntry, Mode, Operation, Outcome, ReadMetadata, Relationship, RolloutBy, Store, Update, Workload,
        Write,
    };
    use crate::synthetic_record;

    /// By this name, of 10,000 parts, amy is in the one with the number 179, and tom in that with 2,331.
    const NAME: &str = "41-6b04da1d";

    fn operation(second: u64, request: Request, outcome: Outcome) -> Operation {
        let start = second * 1_000_000_000;
        let end = second * 1_000_000_000 + 1_000;
        let workload = Workload::Schema;
        let store = Store::Default;
        Operation { index: second, process: second, workload, node: 1, store, start, end, request, outcome }
    }

    fn unknown() -> Outcome {
        Outcome::Info(Failure { reason: "gave-up".to_owned(), message: String::new() })
    }

    fn refused() -> Outcome {
        Outcome::Fail(Failure { reason: Failure::WRONG_STATE.to_owned(), message: String::new() })
    }

    fn schema(second: u64, version: usize, outcome: Outcome) -> Operation {
        operation(second, Request::Schema { op: format!("s{second}"), version }, outcome)
    }

    fn at(index: u64) -> Outcome {
        Outcome::Ok(Answer::Version { index, name: NAME.to_owned() })
    }

    fn turn(second: u64, change: VersionChange, outcome: Outcome) -> Operation {
        operation(second, Request::Version { op: format!("v{second}"), change }, outcome)
    }

    fn start(share: u32) -> VersionChange {
        VersionChange::Start { name: NAME.to_owned(), by: RolloutBy::Subject, share }
    }

    /// A schema that lets readers see a memo, of whom there are two, and another one that lets nobody, which is kept.
    fn begun() -> (Vec<Operation>, Vec<LogEntry>) {
        let readers = ["memo:m#reader@user:amy", "memo:m#reader@user:tom"];
        let updates = readers.map(|text| Update::Touch(Relationship::of(text))).to_vec();
        let logged = LogEntry { index: 12, op: Some("w".to_owned()), updates: updates.clone(), schema: false };
        let write = Write { op: "w".to_owned(), only_if: vec![], updates, idempotency_key: None, undoes: None };
        let operations = vec![
            schema(1, 0, Outcome::Ok(Answer::written(10))),
            operation(2, Request::Write(write), Outcome::Ok(Answer::written(12))),
            turn(3, VersionChange::Keep { version: 1 }, at(14)),
        ];
        (operations, vec![entry(10), logged])
    }

    fn entry(index: u64) -> LogEntry {
        LogEntry { index, op: None, updates: vec![], schema: true }
    }

    /// Whether amy and tom see the memo, as somebody was told in the last second.
    fn told(index: u64, allowed: [bool; 2]) -> Operation {
        let queries = ["memo:m#see@user:amy", "memo:m#see@user:tom"].map(Relationship::of).to_vec();
        let answer = Answer::Decided { index, beside: ReadMetadata::default(), allowed: allowed.to_vec() };
        operation(99, Request::Check { mode: Mode::Minimal, queries }, Outcome::Ok(answer))
    }

    /// How often versions were not as they should be, and how often the log was not.
    fn violations(changes: &[Operation], entries: &[u64], more: Operation) -> [u64; 2] {
        let (mut operations, mut log) = begun();
        operations.extend(changes.iter().cloned().chain([more]));
        log.extend(entries.iter().copied().map(entry));
        let record = Record { operations, log, watches: vec![], chain: vec![], ..synthetic_record::clean(1, 1) };
        let verdicts = replay::check(&record);
        [Property::Versions, Property::ExactlyOnce]
            .map(|property| verdicts.iter().filter(|part| part.property == property).map(|part| part.violations).sum())
    }

    #[test]
    fn each_answer_is_of_the_version_that_answered_at_its_index() {
        let steps = |last| {
            [
                turn(4, start(1_000), at(20)),
                turn(5, VersionChange::Step { share: 5_000 }, at(30)),
                turn(6, last, at(40)),
            ]
        };
        let finish = VersionChange::Finish;
        let back = VersionChange::Back;
        for (last, index, allowed, expected) in [
            (&finish, 19, [true, true], 0),
            (&finish, 20, [false, true], 0),
            (&finish, 29, [false, true], 0),
            (&finish, 30, [false, false], 0),
            (&finish, 45, [false, false], 0),
            (&back, 45, [true, true], 0),
            // Whoever belongs to a share is answered by the other version.
            (&finish, 25, [true, false], 2),
            // A step takes effect too late on some node, or too early.
            (&finish, 30, [false, true], 1),
            (&finish, 29, [false, false], 1),
            (&finish, 19, [false, true], 1),
            // It ended otherwise.
            (&back, 45, [false, false], 2),
        ] {
            let found = violations(&steps(last.clone()), &[20, 30, 40], told(index, allowed));
            assert_eq!(found, [expected, 0], "{last:?} at {index}: {allowed:?}");
        }
    }

    #[test]
    fn every_possible_result_of_an_unknown_rollout_change_is_accepted() {
        let step = || turn(5, VersionChange::Step { share: 5_000 }, unknown());
        let back = || turn(6, VersionChange::Back, unknown());
        let begun = || turn(4, start(1_000), at(20));
        let finished = || turn(7, VersionChange::Finish, at(40));
        type Case = (Vec<Operation>, &'static [u64], u64, [bool; 2], u64);
        let cases: Vec<Case> = vec![
            // It is in the log, and can be nothing else.
            (vec![begun(), step()], &[20, 30], 35, [false, false], 0),
            (vec![begun(), step()], &[20, 30], 35, [false, true], 1),
            // It is not.
            (vec![begun(), step()], &[20], 35, [false, true], 0),
            (vec![begun(), step()], &[20], 35, [false, false], 1),
            // Either of two is.
            (vec![begun(), step(), back()], &[20, 30], 35, [false, false], 0),
            (vec![begun(), step(), back()], &[20, 30], 35, [true, true], 0),
            // It cannot have been the one that ends it, since that was done later.
            (vec![begun(), step(), back(), finished()], &[20, 30, 40], 45, [false, false], 0),
        ];
        for (changes, entries, index, allowed, expected) in cases {
            let found = violations(&changes, entries, told(index, allowed));
            assert_eq!(found, [expected, 0], "{changes:?} at {index}: {allowed:?}");
        }
    }

    #[test]
    fn a_change_that_is_not_possible_or_lost_or_refused_without_need_is_found() {
        let seen = || told(13, [true, true]);
        let begun = || turn(4, start(1_000), at(20));
        let ended = || turn(5, VersionChange::Back, at(30));
        type Case = (&'static str, Vec<Operation>, &'static [u64], Operation, [u64; 2]);
        let cases: Vec<Case> = vec![
            (
                "twice at an end",
                vec![begun(), ended(), turn(6, VersionChange::Finish, at(40))],
                &[20, 30, 40],
                seen(),
                [1, 0],
            ),
            ("two at once", vec![begun(), turn(6, start(5_000), at(40))], &[20, 40], seen(), [1, 0]),
            (
                "a schema meanwhile",
                vec![begun(), schema(6, 2, Outcome::Ok(Answer::written(40)))],
                &[20, 40],
                seen(),
                [1, 0],
            ),
            ("a step that the log lacks", vec![begun(), ended()], &[20], seen(), [0, 1]),
            ("a step that nobody asked for", vec![begun()], &[20, 30], seen(), [0, 1]),
            ("a schema refused meanwhile", vec![begun()], &[20], schema(6, 2, refused()), [0, 0]),
            ("a schema refused before", vec![], &[], schema(6, 2, refused()), [1, 0]),
            ("a schema refused afterwards", vec![begun(), ended()], &[20, 30], schema(6, 2, refused()), [1, 0]),
            ("a step refused meanwhile", vec![begun()], &[20], turn(6, VersionChange::Finish, refused()), [1, 0]),
            (
                "a step refused afterwards",
                vec![begun(), ended()],
                &[20, 30],
                turn(6, VersionChange::Back, refused()),
                [0, 0],
            ),
        ];
        for (name, changes, entries, more, expected) in cases {
            assert_eq!(violations(&changes, entries, more), expected, "{name}");
        }
    }
}
