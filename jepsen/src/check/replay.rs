//! Replays the log in the oracle (the harness's own reference evaluator), and compares every recorded answer with the
//! oracle's answer at the same log index.
//!
//! The state is built from the clients' requests, in the order of the log. The result is compared with the changes that
//! the log reports for each entry, so that neither hides a mistake of the other.

use std::collections::{BTreeMap, BTreeSet};

use super::allowed_errors::unexpected;
use super::answers::{Truth, Verdicts, who};
use super::clocks::Clocks;
use super::expiration::Removals;
use super::local_reads::{EarlyAnswer, early_answers};
use super::pinned_schemas;
use super::schema_versions::{Schemas, Wrong, turn_of};
use super::suspensions;
use super::timeline::{Change, FirstSeen, changes};
use super::unindexed_outcomes::UnindexedOutcome;
use super::{Property, Record, ReleasePeriod, Verdict};
use crate::history::{LogEntry, Operation, Update, Write};
use crate::oracle::State;

/// An event at one index of the log.
enum Replayed<'a> {
    Entry(&'a LogEntry),
    /// A write was acknowledged there, and the log of changes has no entry.
    Unlogged(&'a Change<'a>),
    /// A user was suspended there, or resumed.
    Suspension(&'a str, bool),
}

pub(super) fn check(record: &Record) -> Vec<Verdict> {
    let changes = changes(record);
    let mut replay = Replay {
        state: State::default(),
        schemas: Schemas::of(changes.values()),
        known: FirstSeen::of(&record.operations),
        clocks: Clocks::of(record),
        earlier_release: &record.settings.earlier_release,
        changes: &changes,
        doubtful: suspensions::doubtful(record),
        waiting: Vec::new(),
        verdicts: Verdicts::new(Property::Answers),
        of_edges: Verdicts::new(Property::Edges),
        nodes: record.settings.voters + record.settings.learners,
        real_time: Verdict::new(Property::RealTime),
        once: Verdict::new(Property::ExactlyOnce),
        watch: Verdict::new(Property::Watch),
        removals: Removals::of(record),
    };
    unexpected(&mut replay.verdicts.answers, record, &record.operations);
    unexpected(&mut replay.of_edges.answers, record, &record.edges);
    pinned_schemas::verify(&mut replay.verdicts.versions, record, &replay.known);
    let Some(log) = record.known_log() else { return replay.verdicts() };
    let mut steps: BTreeMap<u64, Vec<Replayed>> = BTreeMap::new();
    for entry in log {
        steps.entry(entry.index).or_default().push(Replayed::Entry(entry));
    }
    for change in changes.values() {
        for index in change.acknowledged.iter().filter(|index| !change.logged.contains(index)) {
            steps.entry(*index).or_default().push(Replayed::Unlogged(change));
        }
    }
    for (change, user, suspends) in suspensions::changes(record) {
        if let Some(index) = change.answered_at() {
            steps.entry(index).or_default().push(Replayed::Suspension(user, suspends));
        }
    }
    let all = record.operations.iter().chain(&record.edges);
    let mut answers: Vec<(u64, &Operation)> =
        all.filter_map(|operation| Some((operation.answered_at()?, operation))).collect();
    answers.sort_by_key(|(index, operation)| (*index, operation.index));
    let mut answers = answers.into_iter().peekable();
    let mut early = early_answers(record).into_iter().peekable();
    let mut unplaced = UnindexedOutcome::all(record).into_iter().peekable();
    for (index, steps) in steps {
        while let Some((_, operation)) = answers.next_if(|(at, _)| *at < index) {
            replay.verify(operation);
        }
        while let Some(answer) = early.next_if(|answer| answer.lowest < index) {
            replay.verify_early(&answer);
        }
        while let Some(outcome) = unplaced.next_if(|outcome| outcome.least < index) {
            replay.verify_unplaced(outcome);
        }
        replay.give_up(index);
        steps.iter().for_each(|step| replay.step(index, step));
        replay.try_again();
    }
    answers.for_each(|(_, operation)| replay.verify(operation));
    early.for_each(|answer| replay.verify_early(&answer));
    unplaced.for_each(|outcome| replay.verify_unplaced(outcome));
    replay.give_up(u64::MAX);
    std::mem::take(&mut replay.waiting).iter().for_each(|outcome| replay.object(outcome));
    replay.removals.leave(&replay.state, record);
    replay.verdicts()
}

struct Replay<'a> {
    state: State,
    schemas: Schemas<'a>,
    known: FirstSeen,
    clocks: Clocks,
    earlier_release: &'a [ReleasePeriod],
    changes: &'a BTreeMap<&'a str, Change<'a>>,
    /// Users whose suspension, or its end, has an unknown outcome.
    doubtful: BTreeSet<&'a str>,
    /// Outcomes without an index that were right in no state so far.
    waiting: Vec<UnindexedOutcome<'a>>,
    verdicts: Verdicts,
    /// Verdicts on edges. Their numbers are above those of the nodes.
    of_edges: Verdicts,
    nodes: usize,
    real_time: Verdict,
    once: Verdict,
    watch: Verdict,
    removals: Removals,
}

impl<'a> Replay<'a> {
    fn verdicts(self) -> Vec<Verdict> {
        let Self { verdicts, of_edges, real_time, once, watch, removals, .. } = self;
        let of_answers = [verdicts.answers, verdicts.versions, of_edges.answers, of_edges.versions];
        of_answers.into_iter().chain([real_time, once, watch, removals.verdict]).collect()
    }

    fn step(&mut self, index: u64, step: &Replayed) {
        match step {
            Replayed::Entry(entry) if entry.schema => self.schema_entry(entry),
            Replayed::Entry(entry) if entry.is_removal() => {
                self.removals.enter(&mut self.state, entry, self.known.at(index), &self.clocks);
            }
            Replayed::Entry(entry) => match entry.op.as_deref().and_then(|op| self.changes.get(op)) {
                Some(change) => self.write_entry(entry, change),
                // Nobody asked for it; `once` reports that as a violation.
                None => self.state.apply(&entry.updates),
            },
            Replayed::Unlogged(change) => self.unlogged(index, change),
            Replayed::Suspension(user, suspends) => self.state.suspend(user, *suspends),
        }
    }

    fn write_entry(&mut self, entry: &LogEntry, change: &Change) {
        let operations = change.operations();
        let Some(write) = write_of(change) else {
            self.once
                .violation(&operations, format!("the entry at {} is no write, and {} is one", entry.index, change.op));
            return;
        };
        self.once.expect(self.state.accepts(write), &operations, || {
            format!("{} took effect at {}, where its precondition does not hold", change.op, entry.index)
        });
        let effect = self.state.effect_of(&write.updates);
        self.watch.expect(as_set(&effect) == as_set(&entry.updates), &operations, || {
            format!("at {}, {} changes {effect:?}, and the log says {:?}", entry.index, change.op, entry.updates)
        });
        self.state.apply(&write.updates);
    }

    fn unlogged(&mut self, index: u64, change: &Change) {
        let operations = change.operations();
        let Some(write) = write_of(change) else {
            // A change of who is answered by which version has a nameless entry, unless the schema was in force already.
            let logged = !change.logged.is_empty();
            self.once.expect(!logged, &operations, || format!("{} is no write, and the log names it", change.op));
            let held = turn_of(change).is_none_or(|turn| self.schemas.acknowledge(index, turn));
            self.once.expect(held, &operations, || {
                format!("{} was acknowledged at {index}, and the log has no change of the schema there", change.op)
            });
            return;
        };
        let effect = self.state.effect_of(&write.updates);
        self.once.expect(effect.is_empty(), &operations, || {
            format!("{} was acknowledged at {index}, the log has nothing of it, and it changes {effect:?}", change.op)
        });
        self.once.expect(self.state.accepts(write), &operations, || {
            format!("{} was acknowledged at {index}, where its precondition does not hold", change.op)
        });
    }

    fn schema_entry(&mut self, entry: &LogEntry) {
        let index = entry.index;
        self.watch.expect(entry.updates.is_empty() && entry.op.is_none(), &[], || {
            format!("at {index} the schema changes, and the log has {:?} of {:?} there", entry.updates, entry.op)
        });
        match self.schemas.enter(index, &self.known) {
            Ok(()) => {}
            Err(Wrong::Unasked) => {
                self.once.violation(&[], format!("the schema changes at {index}, and nobody asked for that"));
            }
            Err(Wrong::Impossible(turn)) => {
                self.verdicts
                    .versions
                    .violation(&[], format!("acknowledged at {index}, where it is not possible: {turn}"));
            }
        }
    }

    fn truth(&self) -> Truth<'_> {
        Truth {
            state: &self.state,
            schemas: &self.schemas,
            clocks: &self.clocks,
            earlier_release: self.earlier_release,
        }
    }

    /// Whether the right answer is unknown, because it is about a user who may be suspended or not. Counts it then.
    fn is_doubtful(&mut self, operation: &Operation) -> bool {
        let is_doubtful = suspensions::user_of(operation).is_some_and(|user| self.doubtful.contains(user));
        self.verdicts.answers.undecided += u64::from(is_doubtful);
        is_doubtful
    }

    fn verify(&mut self, operation: &Operation) {
        if self.is_doubtful(operation) {
            return;
        }
        let Self { state, schemas, clocks, earlier_release, verdicts, of_edges, nodes, .. } = self;
        let verdicts = if operation.node > *nodes { of_edges } else { verdicts };
        Truth { state, schemas, clocks, earlier_release }.verify(verdicts, operation);
    }

    /// Checks that an answer is also right for the present state, from which a later read was answered.
    fn verify_early(&mut self, EarlyAnswer { check, lowest, by }: &EarlyAnswer) {
        if self.is_doubtful(check) {
            return;
        }
        let mut here = Verdicts::new(Property::RealTime);
        self.truth().verify(&mut here, check);
        self.real_time.undecided += here.answers.undecided;
        self.real_time.expect(here.answers.violations == 0, &[check.index, *by], || {
            format!("a later read was answered at {lowest}, which lacks what {} had shown", who(check))
        });
    }

    fn verify_unplaced(&mut self, outcome: UnindexedOutcome<'a>) {
        if self.is_doubtful(outcome.operation) {
            return;
        }
        if outcome.is_refusal() {
            self.verdicts.versions.opportunities += 1;
        } else {
            // First checks that it is an empty answer to its request at all.
            let before = self.verdicts.answers.violations;
            self.verify(outcome.operation);
            if self.verdicts.answers.violations > before {
                return;
            }
            self.verdicts.answers.opportunities += 1;
        }
        let wrong = self.still_wrong(outcome);
        self.waiting.extend(wrong);
    }

    fn try_again(&mut self) {
        let waiting = std::mem::take(&mut self.waiting);
        self.waiting = waiting.into_iter().filter_map(|outcome| self.still_wrong(outcome)).collect();
    }

    /// Reports the waiting outcomes that can only be of a state before `index`.
    fn give_up(&mut self, index: u64) {
        let (wrong, waiting) = std::mem::take(&mut self.waiting).into_iter().partition(|outcome| outcome.most < index);
        self.waiting = waiting;
        let wrong: Vec<UnindexedOutcome> = wrong;
        wrong.iter().for_each(|outcome| self.object(outcome));
    }

    fn object(&mut self, outcome: &UnindexedOutcome) {
        let Verdicts { answers, versions } = &mut self.verdicts;
        let verdict = if outcome.is_refusal() { versions } else { answers };
        verdict.violation(&[outcome.operation.index], outcome.wrong());
    }

    /// The outcome, unless it is right in this state, or may be right as far as the schema is known.
    fn still_wrong(&mut self, outcome: UnindexedOutcome<'a>) -> Option<UnindexedOutcome<'a>> {
        let request = &outcome.operation.request;
        if outcome.is_refusal() {
            return (!self.schemas.may_refuse(request)).then_some(outcome);
        }
        match self.truth().is_empty(request) {
            Some(true) => None,
            Some(false) => Some(outcome),
            None => {
                self.verdicts.answers.undecided += 1;
                None
            }
        }
    }
}

fn write_of<'a>(change: &Change<'a>) -> Option<&'a Write> {
    change.attempts.iter().find_map(|attempt| attempt.request.write())
}

fn as_set(updates: &[Update]) -> BTreeSet<String> {
    let text = |update: &Update| match update {
        Update::Touch(relationship) => format!("+{relationship}"),
        Update::Delete(relationship) => format!("-{relationship}"),
    };
    updates.iter().map(text).collect()
}
